//! Tests of the choice of the own certificate.

use std::time::{Duration, UNIX_EPOCH};

use rcgen::date_time_ymd;
use rustls::pki_types::UnixTime;
use test_support::until;

use super::*;

fn start_of(year: i32) -> u64 {
    date_time_ymd(year, 1, 1).unix_timestamp().try_into().unwrap()
}

/// When the certificate ends that is shown at this time.
fn shown_at(tls: &Tls, seconds: u64) -> u64 {
    tls.stop_watching();
    tls.refresh(UnixTime::since_unix_epoch(Duration::from_secs(seconds)));
    tls.certificate_expires().unwrap().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

/// A directory with certificates of the subject "member" that end in 2100 and in 2200. The second one starts in 2090.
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

/// The certificate of thumbprint A is shown until just before it ends, although no file changes [TLS-9] [TLS-11] [TLS-37].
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

/// The successor of a certificate with a thumbprint may have a listed subject instead, beside it or in its file [TLS-11].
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
