//! An application that calls `Replica::fail`.

use super::super::testing::Event;
use super::three::TestCluster;
use crate::engine::StopReason;
use crate::replica::{Cookie, Refused};
use crate::types::ProtocolVersion;

/// One that fails in a restart in place ends its replica as at any other time. One that fails in a request
/// gets nothing further of that decree.
#[test]
fn a_failure_of_the_application_ends_its_replica() {
    let cluster =
        TestCluster::set_up(ProtocolVersion::V6, |config| config, |setup| setup.reload_in_place(true));
    let failed = Some(StopReason::ApplicationFailed("asked to fail".to_owned()));
    let first = cluster.settle(b"before", 1);
    let (replica, recorder) = &cluster.replicas[first];
    recorder.fail_soon();
    replica.relinquish_primary();
    assert_eq!(replica.wait(), failed);

    let (replica, recorder) = &cluster.replicas[cluster.serve(b"between", 2, Some(first))];
    recorder.fail_soon();
    replica.shared().submit_writes(vec![("a".into(), Cookie(3)), ("b".into(), Cookie(4))], None).unwrap();
    assert_eq!(replica.wait(), failed);
    let events = recorder.events();
    let last = events.iter().position(|event| matches!(event, Event::Executed(_, _, 3))).unwrap();
    assert!(events[last..].contains(&Event::Aborted(Refused::ShuttingDown.code(), 4)), "{events:?}");
    assert!(!events[last..].contains(&Event::After), "{events:?}");
}
