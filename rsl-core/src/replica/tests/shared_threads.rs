//! Replicas that share threads and a journal: what happens to one concerns no other.

use std::sync::Arc;
use std::time::Duration;

use super::super::testing::{Event, Recorder, TestDirectory, wait_for};
use super::lifecycle::replicate;
use crate::engine::StopReason;
use crate::format::JOURNAL_FILE;
use crate::replica::{Replica, StartError};
use crate::runtime::{Runtime, Sharing};
use crate::settings::Setup;
use crate::types::{MemberSet, Node, ProtocolVersion};

/// More replicas than there are threads for callbacks.
const COUNT: u16 = 12;

/// The only member of its set, with the journal of `place`.
fn sole_member(place: &TestDirectory, number: u16) -> Setup {
    let (id, rsl_port) = (number.to_string().parse().unwrap(), 21_000 + 2 * number);
    let node = Node { id, rsl_port, ..place.node(0) };
    let config = place.config().member_id_in_working_dir(true).build().unwrap();
    let members = MemberSet { nodes: vec![node.clone()], ..MemberSet::default() };
    Setup::new(config, ProtocolVersion::V6, node).members(members).journal(place.path().join("journal"))
}

fn start(setup: Setup) -> Result<(Replica, Arc<Recorder>), StartError> {
    let recorder = Arc::new(Recorder::default());
    Ok((Replica::start(setup, Arc::clone(&recorder) as _)?, recorder))
}

/// A runtime has its own metrics and journal. Closing it ends its replicas and threads, and leaves another
/// one working.
#[test]
fn runtimes_share_nothing() {
    let (place, other_place) = (TestDirectory::new(), TestDirectory::new());
    let (runtime, other) = (Runtime::new(Sharing::All), Runtime::new(Sharing::All));
    let (replica, recorder) = start(sole_member(&place, 71).runtime(&runtime)).unwrap();
    let (survivor, survivor_events) = start(sole_member(&other_place, 72).runtime(&other)).unwrap();
    let executed = |events: &[Event]| events.iter().any(|event| matches!(event, Event::Executed(..)));
    wait_for(&recorder, |events| events.contains(&Event::Recovered));
    replicate(&replica, b"request", 1).unwrap();
    wait_for(&recorder, executed);
    let text = runtime.metrics_text();
    assert!(text.contains("\"71\"") && !text.contains("\"72\""), "{text}");
    assert!(start(sole_member(&place, 73).runtime(&other)).is_err(), "the journal is locked");

    assert_eq!(runtime.close(Duration::from_secs(60)), Ok(()));
    assert_eq!(replica.wait(), Some(StopReason::Unloaded));
    assert!(matches!(start(sole_member(&place, 71).runtime(&runtime)), Err(StartError::Closed)));
    wait_for(&survivor_events, |events| events.contains(&Event::Recovered));
    replicate(&survivor, b"request", 1).unwrap();
    wait_for(&survivor_events, executed);
    let (_moved, recorder) = start(sole_member(&place, 71).runtime(&other)).unwrap();
    wait_for(&recorder, executed);
    assert_eq!(other.close(Duration::from_secs(60)), Ok(()));
}

/// Callbacks that hang, or panic, and a replica that ends leave the others as they are. After an orderly end,
/// no directory needs the journal.
#[test]
fn replicas_do_not_disturb_each_other() {
    let place = TestDirectory::new();
    let start = |number| start(sole_member(&place, number)).unwrap();
    let replicas: Vec<(Replica, Arc<Recorder>)> = (0..COUNT).map(start).collect();
    replicas.iter().for_each(|(_, recorder)| wait_for(recorder, |events| events.contains(&Event::Recovered)));
    let executed = |cookie| move |event: &Event| matches!(event, Event::Executed(_, _, of) if *of == cookie);
    let (hanging, others) = replicas.split_at(replicas.len() - 3);
    for (replica, recorder) in hanging {
        recorder.block();
        replicate(replica, b"block", 1).unwrap();
    }
    let [(first, first_events), (second, _), (third, _)] = others else { panic!("three are left") };
    replicate(second, b"panic", 1).unwrap();
    assert!(matches!(second.wait(), Some(StopReason::Panicked(why)) if why.contains("asked to panic")));
    third.unload();
    for cookie in 1..=50 {
        replicate(first, b"request", cookie).unwrap();
        wait_for(first_events, |events| events.iter().any(executed(cookie)));
    }
    for (replica, recorder) in hanging {
        recorder.unblock();
        wait_for(recorder, |events| events.iter().any(executed(1)));
        replica.unload();
    }
    first.unload();
    // The replica that panicked may need it.
    let needs_journal = |number: &u16| place.path().join(number.to_string()).join(JOURNAL_FILE).exists();
    assert!((0..COUNT).filter(needs_journal).all(|number| number == COUNT - 2));
    let (again, recorder) = start(0);
    wait_for(&recorder, |events| events.iter().any(|event| matches!(event, Event::Executed(..))));
    again.unload();
}
