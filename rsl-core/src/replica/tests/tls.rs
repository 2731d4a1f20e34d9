//! Replicas with TLS under load.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::super::testing::{Event, Recorder, TestDirectory, wait_for};
use super::three::TestCluster;
use crate::net::tls::Tls;
use crate::net::tls::fixture::{Authority, Place};
use crate::replica::{Cookie, Grouping, Replica};
use crate::settings::Setup;
use crate::types::{MemberSet, ProtocolVersion};

/// Certificates are replaced member by member under load, and connections with the old one end. The primary
/// stays, and every request is executed [TLS-1] [TLS-24].
#[test]
fn certificates_are_rotated_without_an_election() {
    let authority = Authority::new("root");
    let (old, new) = (authority.issue("old"), authority.issue("new"));
    let (a, b) = (old.thumbprint(), new.thumbprint());
    let directory = TestDirectory::new();
    let nodes: Vec<_> = (0..3).map(|index| directory.node(index)).collect();
    let members = MemberSet { nodes: nodes.clone(), ..MemberSet::default() };
    let mut cluster = TestCluster { replicas: Vec::new(), place: directory };
    let settings: Vec<(Tls, Place)> = (0..3).map(|_| (Tls::plain(), Place::new())).collect();
    for (node, (tls, place)) in nodes.into_iter().zip(&settings) {
        place.write("old.pem", old.both());
        tls.set_source(place.source()).unwrap();
        tls.set_thumbprints(Some(&a), None, false, false).unwrap();
        tls.set_end_refused(true);
        let config = cluster.place.config().election_delay(Duration::from_secs(40)).build().unwrap();
        let setup = Setup::new(config, ProtocolVersion::V6, node).members(members.clone()).tls(tls.clone());
        let recorder = Arc::new(Recorder::default());
        let replica = Replica::start(setup, Arc::clone(&recorder) as _).unwrap();
        cluster.replicas.push((replica, recorder));
    }
    let primary = cluster.settle(b"before", 1_000_000);
    let (replica, recorder) = &cluster.replicas[primary];
    let promised = replica.status().unwrap().promised;
    let done = AtomicBool::new(false);
    let requests = std::thread::scope(|scope| {
        let load = scope.spawn(|| {
            let mut count = 0;
            while !done.load(Ordering::Relaxed) {
                count += 1;
                replica.replicate(&b"request"[..], Cookie(count), Grouping::Batched).unwrap();
                std::thread::sleep(Duration::from_millis(1));
            }
            count
        });
        let steps = [(Some(&a), Some(&b)), (Some(&b), Some(&a)), (Some(&b), None)];
        for (step, (first, second)) in steps.into_iter().enumerate() {
            for (tls, place) in &settings {
                if step == 1 {
                    place.write("new.pem", new.both());
                }
                let [first, second] = [first, second].map(|thumbprint| thumbprint.map(String::as_str));
                tls.set_thumbprints(first, second, false, false).unwrap();
                std::thread::sleep(Duration::from_millis(200));
            }
        }
        done.store(true, Ordering::Relaxed);
        load.join().unwrap()
    });
    let executed = |events: &[Event]| {
        events.iter().filter(|event| matches!(event, Event::Executed(_, _, 1..=999_999))).count() as u64
    };
    wait_for(recorder, |events| executed(events) == requests);
    assert!(requests > 100 && replica.is_primary());
    assert_eq!(replica.status().unwrap().promised, promised, "no election");
    cluster.unload();
}
