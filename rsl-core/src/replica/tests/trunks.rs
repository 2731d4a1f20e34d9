//! Sets whose members share trunks, as if they ran in three processes.

use std::sync::Arc;
use std::time::Duration;

use test_support::until;

use super::super::testing::{Event, Recorder, TestDirectory};
use super::lifecycle::replicate;
use crate::net::trunk::{FEWEST_REPLICAS, Trunks};
use crate::replica::Replica;
use crate::settings::Setup;
use crate::types::{MemberSet, Node, ProtocolVersion};

type Set = [(Replica, Arc<Recorder>); 3];

fn start(place: &TestDirectory, processes: &[Arc<Trunks>; 3], set: u16) -> Set {
    let node = |member: u8| {
        let id = format!("{set}-{member}").parse().unwrap();
        Node { id, rsl_port: 21_000 + 2 * set, ..place.node(member.into()) }
    };
    [0, 1, 2].map(|member| {
        let config = place.config().member_id_in_working_dir(true).election_delay(Duration::from_secs(40));
        let members = MemberSet { nodes: (0..3).map(node).collect(), ..MemberSet::default() };
        let mut setup = Setup::new(config.build().unwrap(), ProtocolVersion::V6, node(member));
        setup.trunks = Some(Arc::clone(&processes[usize::from(member)]));
        let recorder = Arc::new(Recorder::default());
        let setup = setup.members(members).shared_threads(true);
        (Replica::start(setup, Arc::clone(&recorder) as _).unwrap(), recorder)
    })
}

/// The requests that a replica has executed, with their decrees.
fn history(recorder: &Recorder) -> Vec<(u64, Vec<u8>)> {
    let executed = |event| match event {
        Event::Executed(decree, request, _) => Some((decree, request)),
        _ => None,
    };
    recorder.events().into_iter().filter_map(executed).collect()
}

/// Submits a request to the primary, if there is one.
fn submit(set: &Set, request: &'static [u8]) {
    for (replica, _) in set {
        // The others refuse it.
        let _ = replicate(replica, request, 1);
    }
}

/// The sets continue when their trunks break under load, and all members execute the same. No trunk outlasts
/// them [V7-28].
#[test]
fn sets_outlive_their_trunks() {
    let (place, processes) = (TestDirectory::new(), [(); 3].map(|()| Trunks::new().unwrap()));
    let sets: Vec<Set> = (0..).take(FEWEST_REPLICAS).map(|set| start(&place, &processes, set)).collect();
    let everywhere = |request: &'static [u8]| {
        until(|| {
            let has = |(_, recorder): &(_, Arc<Recorder>)| {
                history(recorder).iter().any(|(_, known)| known == request)
            };
            sets.iter().filter(|set| !set.iter().all(has)).map(|set| submit(set, request)).count() == 0
        });
    };
    everywhere(b"first");
    let total =
        |of: fn((usize, usize)) -> usize| processes.iter().map(|trunks| of(trunks.counts())).sum::<usize>();
    // Each primary has a connection to two others, and a lane has two ends.
    until(|| total(|(_, lanes)| lanes) >= 4 * sets.len());
    assert!(total(|(trunks, _)| trunks) <= 2 * 6, "one from each process to each other one");
    for trunks in &processes {
        for _ in 0..20 {
            sets.iter().for_each(|set| submit(set, b"meanwhile"));
        }
        trunks.cut();
    }
    everywhere(b"last");
    for set in &sets {
        set.iter().for_each(|(replica, _)| replica.unload());
        let histories = set.each_ref().map(|(_, recorder)| history(recorder));
        let shortest = histories.iter().map(Vec::len).min().unwrap();
        assert!(histories.iter().all(|history| history[..shortest] == histories[0][..shortest]));
    }
    drop(sets);
    until(|| total(|(trunks, _)| trunks) == 0);
}
