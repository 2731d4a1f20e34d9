//! Tests of the secret file.

use rustls::pki_types::UnixTime;

use super::*;
use crate::tls::fixture::{OTHER_SECRET, SECRET, pinned, with_secrets};

/// The certificate that `tls` presents.
fn certificate_of(tls: &Tls) -> Vec<u8> {
    let (client, _) = tls.configurations().unwrap();
    let key = client.client_auth_cert_resolver.resolve(&[], &[rustls::SignatureScheme::ED25519]).unwrap();
    key.cert[0].to_vec()
}

fn refusal_of(content: impl AsRef<[u8]>) -> String {
    let place = Place::new();
    place.write("secret", content);
    let tls = Tls::plain();
    let error = tls.set_secret_file(&place.0.join("secret")).unwrap_err();
    assert!(tls.is_refusing());
    error.to_string()
}

/// Members of all releases must derive these bytes [TLS-39].
#[test]
fn the_certificate_of_a_secret_never_changes() {
    let expected = concat!(
        "3081f23081a5a003020102020101300506032b657030153113301106035504030c0a72736c207365637265743020170d",
        "3730303130313030303030305a180f39393939313233313233353935395a30153113301106035504030c0a72736c2073",
        "6563726574302a300506032b6570032100cf7893b0ad7419e2b707e9378ed1b02cd9d9a80b0a4fb6d928bbccc144bba9",
        "6aa318301630140603551d11040d300b860972736c3a61646d696e300506032b65700341007e0d77fea53906b7a1fcdb",
        "d793c3e682bba18511ac354f76a11f98ed55b45588727197855fcf1108744b1cab84358a8d6cd8c352275ff4544580dd",
        "aeefe68702",
    );
    assert_eq!(hex::encode(certificate_of(&with_secrets(SECRET).0)), expected);
}

/// [TLS-38]
#[test]
fn a_secret_counts_however_it_was_saved() {
    let (clean, _kept) = with_secrets(SECRET);
    let (second, _also) = with_secrets(format!("{OTHER_SECRET}\n{SECRET}"));
    let text = format!("{SECRET}\n{OTHER_SECRET}\n");
    let utf16 = |unit: fn(u16) -> [u8; 2]| {
        format!("\u{feff}{text}").encode_utf16().flat_map(unit).collect::<Vec<u8>>()
    };
    let mut forms =
        vec![utf16(u16::to_le_bytes), utf16(u16::to_be_bytes), utf16(u16::to_le_bytes).split_off(2)];
    let ends = ["\n", "\r\n", "\r", "\n\n", " \n\t", "\u{a0}\n", "\r\n\u{feff}"];
    forms.extend(ends.map(|end| format!("\u{feff}{end}{}", text.replace('\n', end)).into()));
    for form in forms {
        let (saved, _place) = with_secrets(&form);
        assert_eq!(certificate_of(&saved), certificate_of(&clean), "{form:?}");
        connect(&second, &saved).unwrap();
    }
}

/// The error names the line, and shows none of it [TLS-38].
#[test]
fn a_line_that_is_no_secret_is_refused() {
    with_secrets(&OTHER_SECRET[..32]);
    for (content, cause) in [
        (String::new(), "it has no secret"),
        ("\u{feff} \r\n\n".to_owned(), "it has no secret"),
        (OTHER_SECRET[..31].to_owned(), "line 1 has 31 characters"),
        (format!("{SECRET}\r\n\r\n{}", &OTHER_SECRET[..24]), "line 3 has 24 characters"),
        (format!("{SECRET}\n# {OTHER_SECRET}"), "line 2 has a character"),
        (format!("\"{SECRET}\""), "line 1 has a character"),
        (format!("SECRET={OTHER_SECRET}"), "line 1 has a character"),
        (format!("{SECRET} {OTHER_SECRET}"), "line 1 has a character"),
        ("-----BEGIN OPENSSH PRIVATE KEY-----".to_owned(), "line 1 has a character"),
        (format!("Shared secret of the orders set in production\n{SECRET}"), "line 1 has a character"),
        ("No value found at secret/data/orders/rsl".to_owned(), "line 1 has a character"),
        ("=".repeat(40), "line 1 has a character"),
        (format!("{SECRET}\n").repeat(2000), "more than 65536 bytes"),
    ] {
        let error = refusal_of(&content);
        assert!(error.starts_with("secret_file: ") && error.contains(cause), "{error}");
        assert!(!error.contains(&SECRET[..12]) && !error.contains(&OTHER_SECRET[..12]), "{error}");
    }
    assert!(refusal_of([0xc3; 32]).contains("line 1 has a character"));
    for secret in
        [SECRET, OTHER_SECRET, &format!("{SECRET}\n{OTHER_SECRET}"), "/q1Zx7Lw0/TnB5vK8mYc3RfHj2sDg9Ue"]
    {
        let error = Tls::plain().set_secret_file(secret.as_ref()).unwrap_err().to_string();
        assert!(
            error.starts_with("secret_file: the file cannot be read") && error.contains("not shown"),
            "{error}"
        );
        assert!(!error.contains(&secret[..12]), "{error}");
    }
    let path = "/run/secrets/orders/production/missing";
    assert!(Tls::plain().set_secret_file(path.as_ref()).unwrap_err().to_string().contains("missing"));
    let missing = Place::new().0.join("missing");
    assert!(Tls::plain().set_secret_file(&missing).unwrap_err().to_string().contains("missing"));
}

/// [TLS-38]
#[test]
fn both_sides_name_a_wrong_secret() {
    let ((old, _a), (new, _b)) = (with_secrets(SECRET), with_secrets(OTHER_SECRET));
    let (new_and_old, _c) = with_secrets(format!("{OTHER_SECRET}\n{SECRET}"));
    let own = Authority::new("root").issue("own");
    let (certified, _d) = pinned(&own, &own);
    for (client, server, causes) in [
        (&old, &new, ["has another secret", "refused the secret"]),
        (&new_and_old, &old, ["refused the secret", "has another secret"]),
        (&old, &certified, ["has a TLS certificate, but secret_file", "refused the TLS handshake"]),
        (&certified, &old, ["of \"rsl secret\" matches no", "refused the secret"]),
    ] {
        let mut link = Link::new(client, server);
        let errors = link.errors();
        assert!(errors.iter().zip(causes).all(|(error, cause)| error.contains(cause)), "{errors:?}");
    }
    assert!(!format!("{old:?}").contains(&SECRET[..12]));
}

/// Any two members connect at every step of the manual, and only a removed line ends a
/// connection [TLS-38] [TLS-40].
#[test]
fn a_secret_is_replaced_one_member_at_a_time() {
    let members = [with_secrets(SECRET), with_secrets(SECRET)];
    let [(a, _), (b, _)] = &members;
    let mut first = Link::open(a, b);
    let steps =
        [format!("{SECRET}\n{OTHER_SECRET}"), format!("{OTHER_SECRET}\n{SECRET}"), OTHER_SECRET.into()];
    for content in steps {
        assert_eq!(first.errors(), ["", ""]);
        for (tls, place) in &members {
            place.write("secret", &content);
            tls.refresh(UnixTime::now());
            connect(a, b).and_then(|()| connect(b, a)).unwrap();
        }
    }
    assert_eq!(first.errors(), ["the peer's secret was removed from secret_file"; 2]);
    connect(&with_secrets(SECRET).0, a).unwrap_err();
}

/// A file that is mounted alone stays readable after the host has replaced it [TLS-38].
#[cfg(target_os = "linux")]
#[test]
fn a_deleted_secret_file_is_a_flaw() {
    let (_, place) = with_secrets(SECRET);
    let file = std::fs::File::open(place.0.join("secret")).unwrap();
    let member = Tls::plain();
    member
        .set_secret_file(format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&file)).as_ref())
        .unwrap();
    member.refresh(UnixTime::now());
    assert!(!member.is_flawed());
    std::fs::remove_file(place.0.join("secret")).unwrap();
    member.refresh(UnixTime::now());
    assert!(member.is_flawed() && member.has_secret());
}

/// [TLS-38]
#[test]
fn a_secret_allows_only_tls_1_3() {
    let (member, _kept) = with_secrets(SECRET);
    let (client, server) = member.configurations().unwrap();
    let provider = std::sync::Arc::clone(client.crypto_provider());
    let old = rustls::ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS12]);
    let old = old.unwrap().with_root_certificates(rustls::RootCertStore::empty()).with_no_client_auth();
    let errors = Link::new(&Tls::custom(old.into(), server), &member).errors();
    assert!(errors[0].contains("ProtocolVersion") && errors[1].contains("incompatible"), "{errors:?}");
}

/// [TLS-38]
#[test]
fn a_damaged_secret_file_changes_nothing() {
    let ((member, place), (peer, _kept)) = (with_secrets(SECRET), with_secrets(SECRET));
    let mut link = Link::open(&peer, &member);
    let damaged = [String::new(), SECRET[..20].to_owned(), format!("{OTHER_SECRET}\nshort")];
    for content in damaged.map(Some).into_iter().chain([None]) {
        match content {
            Some(content) => place.write("secret", content),
            None => std::fs::remove_file(place.0.join("secret")).unwrap(),
        }
        member.refresh(UnixTime::now());
        assert!(member.is_flawed());
        assert_eq!(link.errors(), ["", ""]);
        connect(&peer, &member).unwrap();
    }
    place.write("secret", SECRET);
    member.refresh(UnixTime::now());
    assert!(!member.is_flawed() && member.certificate_expires().is_none());
}

/// [TLS-38]
#[test]
fn a_secret_and_certificates_exclude_each_other() {
    let own = Authority::new("root").issue("own");
    let ((certified, _kept), (secret, place)) = (pinned(&own, &own), with_secrets(SECRET));
    certified.set_secret_file(&place.0.join("secret")).unwrap_err();
    secret.set_thumbprints(Some(&own.thumbprint()), None, false, false).unwrap_err();
    secret.set_thumbprints(None, None, false, false).unwrap_err();
    assert!(certified.is_enabled() && !certified.has_secret() && secret.has_secret());
}
