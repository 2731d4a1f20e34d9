//! Tests of the acceptance algorithm.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, DnType, DnValue, ExtendedKeyUsagePurpose,
    GeneralSubtree, IsCa, KeyUsagePurpose, NameConstraints, SanType, date_time_ymd,
};
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::sign::{CertifiedKey, SingleCertAndKey};

use super::connect;
use crate::tls::files::Certificates;
use crate::tls::fixture::{Adjust, Authority, Identity};
use crate::tls::policy::{PeerRole, Policy, Rules, SubjectRule};
use crate::tls::verifier::configurations;
use crate::tls::{Session, Thumbprint, Tls};

fn der(bytes: &[u8]) -> CertificateDer<'static> {
    CertificateDer::from(bytes.to_vec())
}

fn policy(rules: Rules, trusted: &[&Authority]) -> Policy {
    let roots = trusted.iter().map(|authority| der(&authority.der)).collect();
    Policy::with_system_roots(rules, &Certificates { roots, ..Certificates::default() }, Vec::new)
}

fn judge(policy: &Policy, peer: &Identity, role: PeerRole) -> Result<&'static str, String> {
    let now = UnixTime::since_unix_epoch(Duration::from_secs(1_800_000_000));
    policy.judge(&der(&peer.der), &[], role, now)
}

fn pinned(peers: [Option<&Identity>; 2]) -> Rules {
    let thumbprints = peers.map(|peer| peer.map(|peer| Thumbprint::sha1(&peer.der)));
    Rules { thumbprints: thumbprints.into(), ..Rules::default() }
}

/// Thumbprint A or B, and a trusted chain where that is asked for. A refusal names the
/// certificate [TLS-17] [TLS-20] [TLS-21] [TLS-33] [HARD-710].
#[test]
fn thumbprints_are_accepted() {
    let (authority, foreign) = (Authority::new("root"), Authority::new("foreign"));
    let (a, b, c) = (authority.issue("a"), authority.issue("b"), authority.issue("c"));
    let stolen = foreign.issue("a");
    let both = policy(pinned([Some(&a), Some(&b)]), &[&authority]);
    assert_eq!(judge(&both, &a, PeerRole::Client), Ok("thumbprint A"));
    assert_eq!(judge(&both, &b, PeerRole::Server), Ok("thumbprint B"));
    let error = judge(&both, &c, PeerRole::Client).unwrap_err();
    assert!(error.contains(&c.thumbprint()) && error.contains("\"c\""), "{error}");
    // Only B is configured: what A was does not count.
    judge(&policy(pinned([None, Some(&b)]), &[&authority]), &a, PeerRole::Client).unwrap_err();

    let untrusted = pinned([Some(&stolen), None]);
    assert!(
        judge(&policy(untrusted.clone(), &[&authority]), &stolen, PeerRole::Client)
            .unwrap_err()
            .contains("chain")
    );
    let lenient = Rules { validate_chain: false, ..untrusted };
    judge(&policy(lenient, &[&authority]), &stolen, PeerRole::Client).unwrap();
    let long = Rules { thumbprints: vec![Some(Thumbprint::sha256(&a.der)), None], ..Rules::default() };
    judge(&policy(long, &[&authority]), &a, PeerRole::Client).unwrap();
}

/// The subject counts only together with the signature of a listed
/// issuer [TLS-17] [TLS-18] [HARD-711] [HARD-714].
#[test]
fn subjects_need_their_issuer() {
    let (authority, impostor) = (Authority::new("root"), Authority::new("root"));
    let (member, forged, other) =
        (authority.issue("member"), impostor.issue("member"), authority.issue("Member"));
    let rule = SubjectRule { subject: "member".to_owned(), issuers: vec![Thumbprint::sha1(&authority.der)] };
    for consider_thumbprints in [true, false] {
        for (slot, name) in [(0, "subject A"), (1, "subject B")] {
            let mut subjects = vec![None, None];
            subjects[slot] = Some(rule.clone());
            let rules = Rules { subjects, validate_chain: false, consider_thumbprints, ..Rules::default() };
            let policy = policy(rules, &[&authority, &impostor]);
            assert_eq!(judge(&policy, &member, PeerRole::Client), Ok(name));
            judge(&policy, &forged, PeerRole::Client).unwrap_err();
            judge(&policy, &other, PeerRole::Client).unwrap_err();
        }
    }
    // Without the switch the thumbprint alone is not enough.
    let rules = Rules { consider_thumbprints: false, ..pinned([Some(&member), None]) };
    judge(&policy(rules, &[&authority]), &member, PeerRole::Client).unwrap_err();
}

/// With validation the certificate must be valid now and made for the role of its owner [TLS-10] [HARD-712].
#[test]
fn time_and_purpose_are_checked() {
    let authority = Authority::new("root");
    let expired = authority.issue_with("old", |parameters| {
        parameters.not_before = date_time_ymd(2001, 1, 1);
        parameters.not_after = date_time_ymd(2002, 1, 1);
    });
    let server = authority.issue_with("server", |parameters| {
        parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    });
    let strict = policy(pinned([Some(&expired), Some(&server)]), &[&authority]);
    judge(&strict, &expired, PeerRole::Server).unwrap_err();
    judge(&strict, &server, PeerRole::Server).unwrap();
    judge(&strict, &server, PeerRole::Client).unwrap_err();
    let lenient = Rules { validate_chain: false, ..strict.rules.clone() };
    judge(&policy(lenient, &[&authority]), &expired, PeerRole::Server).unwrap();
}

/// The thumbprint of a certificate is no secret: its owner proves that it has the private key [TLS-16].
#[test]
fn a_copied_certificate_is_useless() {
    let authority = Authority::new("root");
    let (own, member, thief) = (authority.issue("own"), authority.issue("member"), authority.issue("thief"));
    let (ours, _place) = crate::tls::fixture::pinned(&own, &member);
    let key = PrivateKeyDer::from_pem_slice(thief.key.as_bytes()).unwrap();
    let stolen = CertifiedKey::new(vec![der(&member.der)], any_supported_type(&key).unwrap());
    let lenient = Rules { validate_chain: false, ..pinned([Some(&own), None]) };
    let (client, server) = configurations(
        Arc::new(stolen),
        crate::tls::policy::Peers::Certified(Arc::new(policy(lenient, &[]))),
    )
    .unwrap();
    let theirs = Tls::custom(client, server);
    let member_key = PrivateKeyDer::from_pem_slice(member.key.as_bytes()).unwrap();
    let certificate = member.der.clone();
    let (member, _also) = crate::tls::fixture::pinned(&member, &own);
    for (client, server, works) in [(&member, &ours, true), (&theirs, &ours, false), (&ours, &theirs, false)]
    {
        assert_eq!(connect(client, server).is_ok(), works);
    }
    // TLS 1.2 signs in another way.
    for (key, works) in [(&member_key, true), (&key, false)] {
        let shown = CertifiedKey::new(vec![der(&certificate)], any_supported_type(key).unwrap());
        let provider = Arc::clone(ours.configurations().unwrap().1.crypto_provider());
        let server = rustls::ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS12])
            .unwrap()
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(shown)));
        let old = Tls::custom(ours.configurations().unwrap().0, Arc::new(server));
        assert_eq!(connect(&ours, &old).is_ok(), works);
    }
}

/// Names play no role, so none is sent [TLS-14].
#[test]
fn no_server_name_is_sent() {
    let authority = Authority::new("root");
    let own = authority.issue("own");
    let (tls, _place) = crate::tls::fixture::pinned(&own, &own);
    let address = SocketAddr::new(Ipv4Addr::LOCALHOST.into(), 1);
    let mut hello = Vec::new();
    Session::client(&tls, address).unwrap().unwrap().flush(&mut hello).unwrap();
    let mut acceptor = rustls::server::Acceptor::default();
    acceptor.read_tls(&mut &hello[..]).unwrap();
    let accepted = acceptor.accept().map_err(|(error, _)| error).unwrap().unwrap();
    assert_eq!(accepted.client_hello().server_name(), None);
}

/// A subject is found in every string type, and its issuer among the roots of the system [TLS-17] [TLS-18].
#[test]
fn subjects_have_any_string_type() {
    let authority = Authority::new("root");
    let forms: [(Adjust, &str); 5] = [
        (|with| name(with, DnValue::BmpString("m\u{fc}_set".try_into().unwrap())), "m\u{fc}_set"),
        (|with| name(with, DnValue::UniversalString("m\u{fc}_set".try_into().unwrap())), "m\u{fc}_set"),
        (|with| name(with, DnValue::TeletexString("my_set".try_into().unwrap())), "my_set"),
        (|with| name(with, DnValue::Ia5String("my_set".try_into().unwrap())), "my_set"),
        (|with| name(with, DnValue::PrintableString("my set".try_into().unwrap())), "my set"),
    ];
    fn name(parameters: &mut CertificateParams, value: DnValue) {
        parameters.distinguished_name.push(DnType::CommonName, value);
    }
    for ((adjust, subject), validate_chain) in forms.into_iter().zip([true, false].into_iter().cycle()) {
        let member = authority.issue_with("", adjust);
        let rule =
            SubjectRule { subject: subject.to_owned(), issuers: vec![Thumbprint::sha1(&authority.der)] };
        let rules = Rules { subjects: vec![Some(rule), None], validate_chain, ..Rules::default() };
        let error = judge(&policy(rules.clone(), &[]), &member, PeerRole::Client).unwrap_err();
        assert!(error.contains("no listed issuer"), "{error}");
        let policy = Policy::with_system_roots(rules, &Certificates::default(), || vec![der(&authority.der)]);
        assert_eq!(judge(&policy, &member, PeerRole::Client), Ok("subject A"));
    }
}

fn unknown(parameters: &mut CertificateParams) {
    let mut extension = CustomExtension::from_oid_content(&[1, 2, 3, 4], vec![5, 0]);
    extension.set_criticality(true);
    parameters.custom_extensions.push(extension);
}

/// A root has limits too. One whose key is here must say that it is an authority [TLS-36].
#[test]
fn roots_keep_their_limits() {
    let validate = |adjust: Adjust, middle: &str, is_own: bool| {
        let root = Authority::with("root", adjust);
        let middle = root.delegate(middle, |_| {});
        let peer = middle.issue("peer");
        let mut known = Certificates { intermediates: vec![der(&middle.der)], ..Certificates::default() };
        if is_own { &mut known.own_roots } else { &mut known.roots }.push(der(&root.der));
        judge(
            &Policy::with_system_roots(pinned([Some(&peer), None]), &known, Vec::new),
            &peer,
            PeerRole::Client,
        )
    };
    let no_intermediate: Adjust = |with| with.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    let refused: [(Adjust, &str); 5] = [
        (|with| with.is_ca = IsCa::ExplicitNoCa, "may not issue"),
        (no_intermediate, "may not issue"),
        (|with| with.key_usages = vec![KeyUsagePurpose::CrlSign], "may not issue"),
        (|with| with.not_after = date_time_ymd(2002, 1, 1), "is valid from"),
        (|with| with.extended_key_usages = vec![ExtendedKeyUsagePurpose::CodeSigning], "role"),
    ];
    for is_own in [false, true] {
        validate(|with| with.is_ca = IsCa::Ca(BasicConstraints::Constrained(1)), "middle", is_own).unwrap();
        validate(no_intermediate, "root", is_own).expect("a new key of the root is no intermediate");
        validate(unknown, "middle", is_own).unwrap();
        assert_eq!(validate(|with| with.is_ca = IsCa::NoCa, "middle", is_own).is_ok(), !is_own);
        for (adjust, reason) in refused {
            let error = validate(adjust, "middle", is_own).unwrap_err();
            assert!(error.contains(reason), "{reason}: {error}");
        }
    }
}

/// Only an authority issues certificates, and only within its limits [TLS-36].
#[test]
fn issuers_keep_their_limits() {
    let root = Authority::new("root");
    let validate = |adjust: Adjust, leaf: Adjust| {
        let upper = root.delegate("upper", adjust);
        let lower = upper.delegate("lower", |_| {});
        let peer = lower.issue_with("peer", leaf);
        let sent = [der(&upper.der), der(b"no certificate"), der(&lower.der)];
        policy(pinned([Some(&peer), None]), &[&root]).judge(
            &der(&peer.der),
            &sent,
            PeerRole::Client,
            UnixTime::now(),
        )
    };
    let inside: Adjust =
        |with| with.subject_alt_names = vec![SanType::DnsName("a.example".try_into().unwrap())];
    fn permit(parameters: &mut CertificateParams, name: &str) {
        let permitted_subtrees = vec![GeneralSubtree::DnsName(name.to_owned())];
        parameters.name_constraints =
            Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
    }
    validate(|with| with.is_ca = IsCa::Ca(BasicConstraints::Constrained(1)), inside).unwrap();
    validate(|with| permit(with, "example"), inside).unwrap();
    validate(|_| {}, |with| with.is_ca = IsCa::Ca(BasicConstraints::Unconstrained)).unwrap();
    validate(|_| {}, |with| with.extended_key_usages = vec![ExtendedKeyUsagePurpose::Any]).unwrap();
    assert!(validate(|_| {}, unknown).unwrap_err().contains("critical extension 1.2.3.4"));
    let refused: [(Adjust, &str); 9] = [
        (|with| with.is_ca = IsCa::NoCa, "may not issue"),
        (|with| with.is_ca = IsCa::ExplicitNoCa, "may not issue"),
        (|with| with.is_ca = IsCa::Ca(BasicConstraints::Constrained(0)), "may not issue"),
        (|with| with.key_usages = vec![KeyUsagePurpose::CrlSign], "may not issue"),
        (|with| with.not_after = date_time_ymd(2002, 1, 1), "is valid from"),
        (|with| with.not_before = date_time_ymd(3000, 1, 1), "is valid from"),
        (|with| with.extended_key_usages = vec![ExtendedKeyUsagePurpose::CodeSigning], "role"),
        (|with| permit(with, "other"), "name constraints"),
        (unknown, "critical extension"),
    ];
    for (adjust, reason) in refused {
        let error = validate(adjust, inside).unwrap_err();
        assert!(error.contains(reason), "{reason}: {error}");
    }
}

/// A peer gains nothing by sending a root of its own, even one with the name of the trusted root [TLS-36].
#[test]
fn a_sent_root_is_not_trusted() {
    let (root, impostor) = (Authority::new("root"), Authority::new("root"));
    let peer = impostor.issue("peer");
    let policy = policy(pinned([Some(&peer), None]), &[&root]);
    let sent = vec![der(&impostor.der); 100];
    let error = policy.judge(&der(&peer.der), &sent, PeerRole::Client, UnixTime::now()).unwrap_err();
    assert!(error.contains("is not trusted here"), "{error}");
}
