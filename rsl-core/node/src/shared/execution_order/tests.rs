//! Tests of what execution waits for.

use super::*;
use crate::shared::{CallbackLock, RequestQueue};
use crate::types::{Ballot, MemberId, ProtocolVersion};
use crate::wire::{Header, VoteContent};

/// The other members can commit an entry before the primary's own log has it [PROTO-25].
#[test]
fn only_a_state_on_disk_waits_for_the_own_log() {
    let header = Header::new(ProtocolVersion::V6, MemberId::from_number(1), Decree(1), 1, Ballot::EMPTY);
    let vote = Vote::new(header, &VoteContent::default()).unwrap();
    for is_on_disk in [false, true] {
        let state = NodeState::new(RequestQueue::new(1, 1), 0, CallbackLock::default());
        is_on_disk.then(|| state.stored.turn_on());
        state.progress.set_unlogged(Some(Decree(1)));
        let mut order = ExecutionOrder::new(u64::MAX);
        order.submit(
            &state,
            Instant(0),
            [Apply::Execute { vote: vote.clone(), tokens: Vec::new(), change: None }],
        );
        if is_on_disk {
            assert!(matches!(order.next(&state), Due::Nothing));
            state.progress.set_unlogged(None);
        }
        assert!(matches!(order.next(&state), Due::Step(_)));
    }
}

/// [PROTO-136]
#[test]
fn no_decree_follows_one_that_a_dead_execution_thread_has_left() {
    let execute = |decree| {
        let header =
            Header::new(ProtocolVersion::V6, MemberId::from_number(1), Decree(decree), 1, Ballot::EMPTY);
        let vote = Vote::new(header, &VoteContent::default()).unwrap();
        [Apply::Execute { vote, tokens: Vec::new(), change: None }]
    };
    let state = NodeState::new(RequestQueue::new(1, 1), 0, CallbackLock::default());
    let mut order = ExecutionOrder::new(u64::MAX);
    order.submit(&state, Instant(0), execute(1));
    order.ended();
    order.take_due();
    order.check_jobs(&state);
    order.submit(&state, Instant(0), execute(2));
    assert!(matches!(order.lend(&state), Some(Step::Abandon(..))));
}
