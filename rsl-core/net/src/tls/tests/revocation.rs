//! Tests of revocation lists in a directory.

use data_encoding::BASE64_MIME;
use rcgen::RevocationReason::{CertificateHold, KeyCompromise, RemoveFromCrl};
use rustls::pki_types::UnixTime;

use super::*;
use crate::tls::fixture::Adjust;

/// The certificates of a server and of its peer.
struct Fixture {
    root: Authority,
    middle: Authority,
    own: Identity,
    peer: Identity,
}

impl Fixture {
    fn new() -> Fixture {
        let root = Authority::new("root");
        let middle = root.delegate("middle", |_| {});
        Fixture { own: root.issue("own"), peer: middle.issue("peer"), root, middle }
    }

    /// The server knows the intermediate authority only from the peer.
    fn server(&self, files: &[(&str, &[u8])]) -> (Tls, Place) {
        let place = Place::new();
        place.write("own.pem", self.own.both() + &self.root.pem);
        files.iter().for_each(|(name, bytes)| place.write(name, bytes));
        (settings(&place, [&self.own.thumbprint(), &self.peer.thumbprint()], true), place)
    }

    fn client(&self) -> (Tls, Place) {
        let place = Place::new();
        place.write("peer.pem", self.peer.both() + &self.middle.pem);
        (settings(&place, [&self.peer.thumbprint(), &self.own.thumbprint()], false), place)
    }

    /// Empty if the peer is accepted.
    fn refusal_by(&self, server: &Tls) -> String {
        let (client, _kept) = self.client();
        connect(&client, server).err().map(|error| error.to_string()).unwrap_or_default()
    }

    #[track_caller]
    fn expect(&self, files: &[(&str, &[u8])], reason: &str) {
        let refusal = self.refusal_by(&self.server(files).0);
        let names: Vec<&str> = files.iter().map(|(name, _)| *name).collect();
        assert!(
            refusal.contains(reason) && refusal.is_empty() == reason.is_empty(),
            "{names:?}: {refusal:?}"
        );
    }
}

fn pem(list: &[u8]) -> String {
    format!(
        "-----BEGIN X509 CRL-----\n{}-----END X509 CRL-----\n",
        BASE64_MIME.encode(list).replace('\r', "")
    )
}

/// A list counts in every form, under every name, and beside every other list [TLS-19].
#[test]
fn revoked_certificates_are_refused() {
    let set = Fixture::new();
    let (old, new) = (set.middle.list(1, &[]), set.middle.list(2, &[(&set.peer.der, KeyCompromise)]));
    set.expect(&[], "");
    set.expect(&[("ca.crl", &old), ("crlnumber", b"02\n"), ("._ca.crl", b"\0\x05\x16\x07")], "");
    for name in ["ca.crl", "CA+.CRL", "ca.der", "list.cer", "1a2b3c4d.r0", "crl", "ca.crl.new"] {
        set.expect(&[(name, &new)], "is revoked");
        set.expect(&[(name, pem(&new).as_bytes())], "is revoked");
    }
    for (first, second) in [(&old, &new), (&new, &old)] {
        set.expect(&[("1.crl", first), ("2.crl", second)], "is revoked");
        set.expect(&[("both.crl", &[&first[..], second].concat())], "is revoked");
    }
    for bundle in as_people_save_it(&format!("{}{}{}", set.root.pem, pem(&old), pem(&new))) {
        set.expect(&[("bundle.pem", &bundle)], "is revoked");
    }
    set.expect(&[("1.crl", &new), ("2.crl", &set.middle.list(3, &[]))], "is revoked");
    set.expect(
        &[("root.crl", &set.root.list(1, &[(&set.middle.der, KeyCompromise)]))],
        "middle\" is revoked",
    );
    set.expect(&[("other.crl", &Authority::new("other").revoke(&set.peer))], "");

    let (server, _place) = set.server(&[("ca.crl", &new), ("damaged.crl", b"")]);
    server.set_thumbprints(Some(&set.own.thumbprint()), Some(&set.peer.thumbprint()), true, false).unwrap();
    assert_eq!(set.refusal_by(&server), "", "revocation is not checked");
}

/// Only a later list of the same issuer ends a hold [TLS-19].
#[test]
fn a_hold_can_end() {
    let set = Fixture::new();
    let hold = set.middle.list(2, &[(&set.peer.der, CertificateHold)]);
    set.expect(&[("a.crl", &hold), ("b.crl", &set.middle.list(1, &[]))], "is revoked");
    set.expect(&[("a.crl", &hold), ("b.crl", &set.root.list(3, &[]))], "is revoked");
    set.expect(&[("a.crl", &hold), ("b.crl", &set.middle.list(3, &[]))], "");
    set.expect(&[("a.crl", &hold), ("b.crl", &set.middle.list(3, &[(&set.peer.der, RemoveFromCrl)]))], "");
}

/// [TLS-19]
#[test]
fn an_unusable_list_accepts_nobody() {
    let set = Fixture::new();
    let list = set.middle.list(1, &[]);
    let (text, mut flipped) = (pem(&list), list.clone());
    *flipped.last_mut().unwrap() ^= 1;
    let namesake = set.root.delegate("middle", |_| {});
    let of_namesake = namesake.list(1, &[]);
    for file in [
        ("ca.crl", &b""[..]),
        ("ca.crl", b"<html>Not found</html>"),
        ("crl.pem", b""),
        ("ca.crl", set.root.pem.as_bytes()),
        ("ca.crl", &list[..list.len() - 1]),
        ("ca.der", &list[..list.len() / 2]),
        ("ca.crl", &flipped),
        ("ca.crl", &of_namesake),
        ("ca.pem", &text.as_bytes()[..text.len() / 2]),
        ("ca.pem", format!("{text}{}", &text[5..]).as_bytes()),
        ("ca.pem", text.replacen("\nM", "\n?", 1).as_bytes()),
    ] {
        set.expect(&[file, ("good.crl", &list)], "a revocation list cannot be used");
    }
    set.expect(&[("ca.crl", &of_namesake), ("earlier key.pem", namesake.pem.as_bytes())], "");
}

/// [TLS-19]
#[test]
fn a_list_needs_an_issuer_that_may_sign_lists() {
    let cases: [(Adjust, &str); 2] = [
        (|with| with.key_usages = vec![rcgen::KeyUsagePurpose::KeyCertSign], "lacks cRLSign"),
        (|with| with.key_usages.clear(), ""),
    ];
    for (adjust, reason) in cases {
        let mut set = Fixture::new();
        set.middle = set.root.delegate("middle", adjust);
        set.peer = set.middle.issue("peer");
        set.expect(&[], "");
        set.expect(&[("ca.crl", &set.middle.list(1, &[]))], reason);
        set.expect(&[("ca.crl", &set.middle.revoke(&set.peer))], "is revoked");
    }
}

/// A list takes effect while the replica runs, also when the own certificate has gone at the same
/// time [TLS-37].
#[test]
fn lists_are_read_again() {
    let set = Fixture::new();
    let (server, place) = set.server(&[]);
    let refusal = || {
        server.refresh(UnixTime::now());
        set.refusal_by(&server)
    };
    place.write("ca.crl", "");
    assert!(refusal().contains("ca.crl"));
    place.write("ca.crl", set.middle.list(1, &[]));
    assert_eq!(refusal(), "");
    let list = set.middle.revoke(&set.peer);
    for name in ["any.pem", "revoked.bin", "revocations"] {
        for content in [&list[..], b"", &list, &list[..list.len() / 2], b"<html>Not found</html>"] {
            place.write(name, content);
            assert!(refusal().contains("is revoked"), "also when {name} has lost its list");
        }
        std::fs::remove_file(place.0.join(name)).unwrap();
        assert_eq!(refusal(), "");
    }
    place.write("own.pem", "");
    assert_eq!(refusal(), "", "the earlier certificate stays");
    place.write("ca.crl", set.middle.revoke(&set.peer));
    assert!(refusal().contains("is revoked"));
}

/// A connection after [`Tls::stop_watching`] does not use what was read before [TLS-37].
#[test]
fn watching_resumes_with_a_connection() {
    let set = Fixture::new();
    let (server, place) = set.server(&[]);
    server.stop_watching();
    place.write("ca.crl", set.middle.revoke(&set.peer));
    assert!(set.refusal_by(&server).contains("is revoked"));
}

/// Only a revocation that the issuer has signed ends an open connection, in either direction [TLS-40].
#[test]
fn a_revoked_certificate_loses_its_connections_and_a_damaged_list_cuts_none() {
    let set = Fixture::new();
    let (peer, _kept) = set.client();
    let revoked = set.middle.revoke(&set.peer);
    let mut bad_signature = revoked.clone();
    *bad_signature.last_mut().unwrap() ^= 1;
    let of_middle = set.root.list(1, &[(&set.middle.der, KeyCompromise)]);
    let of_other = set.middle.revoke(&set.middle.issue("other"));
    let cases: [(&[&[u8]], bool); 9] = [
        (&[&revoked], true),
        (&[&of_middle], true),
        (&[&set.middle.list(1, &[(&set.peer.der, CertificateHold)])], true),
        (&[b"", &bad_signature, &revoked], true),
        (&[&of_other], false),
        (&[b""], false),
        (&[&revoked[..revoked.len() / 2]], false),
        (&[&bad_signature], false),
        (&[&Authority::new("middle").revoke(&set.peer)], false),
    ];
    for (case, (lists, ends)) in cases.into_iter().enumerate() {
        let (member, place) = set.server(&[]);
        let (mut inbound, mut outbound) = (Link::open(&peer, &member), Link::open(&member, &peer));
        let mut handshaking = Link::new(&peer, &member);
        for (number, list) in lists.iter().enumerate() {
            place.write(&format!("{number}.crl"), list);
        }
        member.refresh(UnixTime::now());
        let expected =
            if ends { format!("certificate {} is revoked", set.peer.thumbprint()) } else { String::new() };
        for error in [&inbound.errors()[1], &outbound.errors()[0], &handshaking.errors()[1]] {
            assert_eq!(*error, expected, "case {case}");
        }
    }
}

/// An expired certificate keeps its connections until it is revoked [TLS-40].
#[test]
fn an_expiry_ends_no_connection() {
    let mut set = Fixture::new();
    let expired: Adjust = |with| with.not_after = rcgen::date_time_ymd(2001, 1, 1);
    set.middle = set.root.delegate("middle", expired);
    set.peer = set.middle.issue_with("peer", expired);
    let ((member, place), (peer, _kept)) = (set.server(&[]), set.client());
    let validate = |yes| {
        member.set_thumbprints(Some(&set.own.thumbprint()), Some(&set.peer.thumbprint()), yes, yes).unwrap();
    };
    validate(false);
    let mut link = Link::open(&peer, &member);
    place.write("ca.crl", set.middle.list(1, &[]));
    validate(true);
    assert!(set.refusal_by(&member).contains("is valid from"));
    assert_eq!(link.errors(), ["", ""]);
    place.write("ca.crl", set.middle.revoke(&set.peer));
    member.refresh(UnixTime::now());
    assert!(link.errors()[1].contains("is revoked"));
}

/// A list counts without the validation of chains, and even if no issuer is known [TLS-20] [TLS-40].
#[test]
fn a_list_revokes_a_pinned_certificate() {
    let set = Fixture::new();
    let (peer, _kept) = set.client();
    for (list, refusal, ends) in [
        (set.middle.revoke(&set.peer), "is revoked", true),
        (set.root.list(1, &[(&set.middle.der, KeyCompromise)]), "is revoked", true),
        (set.middle.revoke(&set.middle.issue("other")), "", false),
        (Vec::new(), "a revocation list cannot be used", false),
    ] {
        let (member, place) = crate::tls::fixture::pinned(&set.own, &set.peer);
        member
            .set_thumbprints(Some(&set.own.thumbprint()), Some(&set.peer.thumbprint()), false, true)
            .unwrap();
        let mut link = Link::open(&peer, &member);
        place.write("ca.crl", list);
        member.refresh(UnixTime::now());
        let said = set.refusal_by(&member);
        assert!(said.contains(refusal) && said.is_empty() == refusal.is_empty(), "{said:?}");
        assert_eq!(link.errors()[1].contains("is revoked"), ends);
    }
}
