//! Tests of the choice of the own certificate.

use std::time::{Duration, UNIX_EPOCH};

use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, SanType, date_time_ymd};
use rustls::pki_types::UnixTime;
use test_support::until;

use super::*;
use crate::tls::Mode;
use crate::types::MemberId;

fn start_of(year: i32) -> u64 {
    date_time_ymd(year, 1, 1).unix_timestamp().try_into().unwrap()
}

/// When the certificate ends that is shown at this time.
fn shown_at(tls: &Tls, seconds: u64) -> u64 {
    tls.stop_watching();
    tls.refresh(UnixTime::since_unix_epoch(Duration::from_secs(seconds)));
    // `certificate_expires` would refresh again, by the real time, if the refresh above has been slow.
    let Mode::Tls { expires, .. } = *tls.mode() else { panic!("TLS is not in use") };
    expires.unwrap().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

/// A directory with certificates of the subject "member" that end in 2100 and in 2200. The second one starts
/// in 2090.
fn old_and_new(authority: &Authority) -> (Place, Identity, Identity) {
    let old = authority.issue_with("member", |with| with.not_after = date_time_ymd(2100, 1, 1));
    let new = authority.issue_with("member", |with| {
        (with.not_before, with.not_after) = (date_time_ymd(2090, 1, 1), date_time_ymd(2200, 1, 1));
    });
    let place = Place::new();
    place.write("1.pem", old.both() + &authority.pem);
    place.write("2.pem", new.both());
    (place, old, new)
}

/// The certificate of thumbprint A is shown until just before it ends, although no file
/// changes [TLS-9] [TLS-11] [TLS-37].
#[test]
fn the_successor_takes_over_in_time() {
    let authority = Authority::new("root");
    let (place, old, new) = old_and_new(&authority);
    let (first, second) = (start_of(2100), start_of(2200));
    for validate in [true, false] {
        let tls = settings(&place, [&old.thumbprint(), &new.thumbprint()], validate);
        assert_eq!(shown_at(&tls, first - 60), first);
        assert_eq!(shown_at(&tls, first - 6), second);
        assert_eq!(shown_at(&tls, first + 1), second);
        assert_eq!(shown_at(&tls, second - 6), second);
        let reversed = settings(&place, [&new.thumbprint(), &old.thumbprint()], validate);
        assert_eq!(shown_at(&reversed, start_of(2089)), first, "A is not valid yet");
        assert_eq!(shown_at(&reversed, start_of(2091)), second);
    }
    let tls = settings(&place, [&authority.issue("elsewhere").thumbprint(), &old.thumbprint()], true);
    assert_eq!(shown_at(&tls, first + 1), first, "there is no other");
}

/// Of one subject, the certificate that ends last is shown, if peers accept it [TLS-11] [DEC-8].
#[test]
fn a_subject_shows_its_latest_certificate() {
    let authority = Authority::new("root");
    let (place, _, new) = old_and_new(&authority);
    place.write("0.pem", Authority::new("not listed").issue("member").both());
    let tls = Tls::plain();
    tls.set_source(place.source()).unwrap();
    tls.set_subjects(Some(("member", &authority.thumbprint())), None, true).unwrap();
    assert_eq!(shown_at(&tls, start_of(2089)), start_of(2100));
    assert_eq!(shown_at(&tls, start_of(2091)), start_of(2200));
    place.write("ca.crl", authority.revoke(&new));
    assert_eq!(shown_at(&tls, start_of(2091)), start_of(2100));
    tls.set_thumbprints(None, None, false, false).unwrap();
    assert_eq!(shown_at(&tls, start_of(2201)), start_of(2200), "an expired one is better than a refused one");
}

/// The successor of a certificate with a thumbprint may have a listed subject instead, beside it or in its
/// file [TLS-11].
#[test]
fn a_subject_succeeds_a_thumbprint() {
    let authority = Authority::new("root");
    for name in ["2.pem", "1.pem"] {
        let (place, old, new) = old_and_new(&authority);
        std::fs::remove_file(place.0.join("2.pem")).unwrap();
        let tls = settings(&place, [&old.thumbprint(); 2], true);
        tls.set_subjects(Some(("member", &authority.thumbprint())), None, true).unwrap();
        place.write(name, new.both());
        assert_eq!(shown_at(&tls, start_of(2099)), start_of(2100));
        assert_eq!(shown_at(&tls, start_of(2101)), start_of(2200));
    }
}

/// A directory that is missing for a while changes nothing, and is read when it is back [TLS-37].
#[test]
fn a_failure_is_not_final() {
    let (place, old, new) = old_and_new(&Authority::new("root"));
    std::fs::remove_file(place.0.join("2.pem")).unwrap();
    let tls = settings(&place, [&old.thumbprint(), &new.thumbprint()], false);
    std::fs::remove_dir_all(&place.0).unwrap();
    assert_eq!(shown_at(&tls, start_of(2101)), start_of(2100));
    std::fs::create_dir(&place.0).unwrap();
    place.write("2.pem", &new.pem);
    assert_eq!(shown_at(&tls, start_of(2101)), start_of(2100), "the key is missing");
    place.write("2.key", &new.key);
    assert_eq!(shown_at(&tls, start_of(2101)), start_of(2200));
}

/// Nobody has to call for a refresh [TLS-37].
#[test]
fn a_thread_watches_the_source() {
    let (place, old, _) = old_and_new(&Authority::new("root"));
    let preferred = Authority::new("root").issue("preferred");
    let tls = settings(&place, [&preferred.thumbprint(), &old.thumbprint()], false);
    let before = tls.certificate_expires();
    place.write("3.pem", preferred.both());
    until(|| tls.certificate_expires() != before);
}

fn until_2100(with: &mut CertificateParams) {
    with.not_after = date_time_ymd(2100, 1, 1);
}

fn only_for_servers(with: &mut CertificateParams) {
    with.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
}

/// Settings that accept the subject "member" from these issuers. Only the first is in the directory.
fn by_subject(own: &Identity, issuers: &[&Authority]) -> (Tls, Place) {
    let place = Place::new();
    place.write("own.pem", own.both());
    place.write("ca.pem", &issuers[0].pem);
    let listed: Vec<String> = issuers.iter().map(|issuer| issuer.thumbprint()).collect();
    let tls = Tls::plain();
    tls.set_source(place.source()).unwrap();
    tls.set_subjects(Some(("member", &listed.join(";"))), None, true).unwrap();
    (tls, place)
}

fn shown_now(tls: &Tls) -> u64 {
    shown_at(tls, UnixTime::now().as_secs())
}

/// [TLS-37]
#[test]
fn a_flawed_renewal_does_not_replace_what_works() {
    let authority = Authority::new("root");
    let unlisted = Authority::new("root");
    let early = authority.issue_with("member", |with| with.not_before = date_time_ymd(2090, 1, 1));
    for (name, content) in [
        ("own.pem", authority.issue_with("member", only_for_servers).both()),
        ("own.pem", unlisted.issue("member").both()),
        ("own.pem", early.both()),
        ("own.pem", String::new()),
        ("ca.pem", unlisted.pem.clone()),
        ("ca.pem", String::new()),
    ] {
        let (tls, place) = by_subject(&authority.issue_with("member", until_2100), &[&authority]);
        place.write(name, content);
        assert_eq!(shown_now(&tls), start_of(2100));
        assert!(tls.is_flawed());
        connect(&tls, &tls).unwrap();

        place.write("own.pem", authority.issue("member").both());
        place.write("ca.pem", &authority.pem);
        assert!(shown_now(&tls) > start_of(2100) && !tls.is_flawed());
    }
}

/// [TLS-37]
#[test]
fn a_renewal_that_comes_early_is_taken_when_it_is_valid() {
    let authority = Authority::new("root");
    let (_, old, new) = old_and_new(&authority);
    let (tls, place) = by_subject(&old, &[&authority]);
    place.write("own.pem", new.both());
    assert_eq!(shown_at(&tls, start_of(2090) - 1), start_of(2100));
    assert_eq!(shown_at(&tls, start_of(2090)), start_of(2200));
    assert!(!tls.is_flawed());
}

/// [TLS-19] [TLS-37]
#[test]
fn authorities_and_revocations_apply_beside_a_flawed_renewal() {
    let authority = Authority::new("root");
    let next = Authority::new("next");
    let own = authority.issue_with("member", until_2100);
    let (tls, place) = by_subject(&own, &[&authority, &next]);
    let accepts = |peer: &Identity| {
        tls.refresh(UnixTime::now());
        connect(&crate::tls::fixture::pinned(peer, &own).0, &tls).is_ok()
    };
    place.write("own.pem", authority.issue_with("member", only_for_servers).both());
    let newcomer = next.issue("member");
    assert!(!accepts(&newcomer));
    place.write("next.pem", &next.pem);
    assert!(accepts(&newcomer));
    place.write("next.pem", "");
    assert!(!accepts(&newcomer), "only the authorities from before the flaw are kept");

    let stolen = authority.issue("member");
    tls.set_subjects(Some(("member", &authority.thumbprint())), None, true).unwrap();
    assert!(accepts(&stolen), "this call names no other certificate");
    place.write("ca.crl", "");
    assert!(!accepts(&own));
    place.write("ca.crl", authority.revoke(&stolen));
    assert!(accepts(&own) && !accepts(&stolen));
    place.write("ca.crl", authority.revoke(&own));
    assert!(shown_now(&tls) > start_of(2100) && tls.is_flawed(), "a revoked certificate is not kept");
}

/// The steps of the manual [TLS-37].
#[test]
fn an_authority_is_replaced() {
    let old = Authority::new("root");
    let new = Authority::new("root");
    let [first, second, left_out] = [(); 3].map(|()| by_subject(&old.issue("member"), &[&old, &new]));
    for (name, content) in
        [("new.pem", new.pem.clone()), ("own.pem", new.issue("member").both()), ("ca.pem", String::new())]
    {
        for (tls, place) in [&first, &second] {
            place.write(name, &content);
            tls.refresh(UnixTime::now());
            assert!(!tls.is_flawed());
            connect(&first.0, &second.0).unwrap();
        }
    }
    left_out.1.write("new.pem", &new.pem);
    left_out.0.refresh(UnixTime::now());
    connect(&left_out.0, &first.0).unwrap_err();
}

/// [TLS-37]
#[test]
fn a_renewal_has_to_name_the_running_members() {
    let authority = Authority::new("root");
    let own = authority.issue_with("member", |with| {
        until_2100(with);
        with.subject_alt_names.push(SanType::URI("rsl:member:1".try_into().unwrap()));
    });
    let (tls, place) = by_subject(&own, &[&authority]);
    tls.set_member_names(true);
    let member = tls.register(MemberId::from_number(1));
    place.write("own.pem", authority.issue("member").both());
    assert_eq!(shown_now(&tls), start_of(2100));
    drop(member);
    assert!(shown_now(&tls) > start_of(2100));
}

/// [TLS-11]
#[test]
fn a_named_certificate_outranks_a_subject_while_it_is_valid_and_not_revoked() {
    let authority = Authority::new("root");
    let old = authority.issue("member");
    let named = authority.issue_with("not listed", until_2100);
    let (tls, place) = by_subject(&old, &[&authority]);
    place.write("named.pem", named.both());
    tls.set_subjects(Some(("member", &authority.thumbprint())), None, false).unwrap();
    let end_of_old = shown_now(&tls);
    tls.set_thumbprints(Some(&named.thumbprint()), Some(&old.thumbprint()), true, true).unwrap();
    assert_eq!(shown_now(&tls), end_of_old, "B is the fallback for A");
    tls.set_thumbprints(Some(&named.thumbprint()), None, true, true).unwrap();
    assert_eq!(shown_now(&tls), start_of(2100));
    assert_eq!(shown_at(&tls, start_of(2100) - 6), end_of_old);
    assert_eq!(shown_at(&tls, start_of(2099)), start_of(2100), "a reload does not undo the call");
    place.write("ca.crl", authority.revoke(&named));
    assert_eq!(shown_now(&tls), end_of_old);
}
