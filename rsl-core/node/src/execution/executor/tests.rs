//! Tests of the entries that are read back from the log, and of the state that other members can copy.

use std::cell::RefCell;
use std::io::{self, Write};
use std::path::Path;

use super::*;
use crate::engine::{SaveOutcome, SaveRequest};
use crate::execution::{Recipient, Snapshot};
use crate::files::Saved;
use crate::shared::{CallbackLock, RequestQueue};
use crate::storage::{CheckpointReader, SaveAnswer, StoredPosition};
use crate::types::{Ballot, MemberId, ProtocolVersion, SetId};
use crate::wire::admin::{Answer, Request};
use crate::wire::{Header, VoteContent};

/// A host whose log has one entry, and that records why its replica was stopped.
struct Machine(Vote, RefCell<Option<StopReason>>);

#[rustfmt::skip]
impl Host for Machine {
    fn load(&self, _: Option<(&mut CheckpointReader, &Path)>) -> bool { unreachable!() }
    fn execute(&self, _: &Vote, _: &mut dyn FnMut() -> Cookie) -> bool { unreachable!() }
    fn stored_position(&self) -> io::Result<Option<StoredPosition>> { unreachable!() }
    fn save(&self, _: &mut dyn Write) -> SaveAnswer { unreachable!() }
    fn snapshot(&self) -> io::Result<Option<Snapshot>> { Ok(None) }
    fn notify(&self, _: Notification) {}
}

#[rustfmt::skip]
impl ExecutionDriver for Machine {
    fn post(&self, _: Event, _: bool) {}
    fn is_running(&self) -> bool { true }
    fn stop(&self, reason: StopReason) { self.1.replace(Some(reason)); }
    fn finished(&self, _: &Vote) {}
}

#[rustfmt::skip]
impl ExecutionDisk for Machine {
    fn save(&self, _: &SaveRequest, _: &Vote, _: &mut dyn FnMut(&mut dyn Write) -> SaveAnswer) -> Saved { unreachable!() }
    fn read_votes(&self, _: Decree, _: Decree, _: u64) -> io::Result<Vec<Vote>> { Ok(vec![self.0.clone()]) }
}

/// [V7-47]
#[test]
fn an_entry_that_was_not_committed_ends_the_replica() {
    let header = Header::new(ProtocolVersion::V6, MemberId::from_number(1), Decree(1), 1, Ballot::EMPTY);
    let vote = |text: &'static str| {
        Vote::new(header, &VoteContent { requests: vec![text.into()], ..VoteContent::default() })
    };
    let state = NodeState::new(RequestQueue::new(1, 1), 0, CallbackLock::default());
    state.history.lock().add(&vote("committed").unwrap());
    let host = Machine(vote("replaced").unwrap(), RefCell::default());
    let executor = Executor { state: &state, host: &host, driver: &host };
    executor.perform(Step::ReadBack(Decree(1), Decree(1)), &host, Instant(0));
    assert!(matches!(host.1.take(), Some(StopReason::LogFailed(why)) if why.contains("another entry")));
}

#[test]
fn a_new_request_in_a_decree_that_the_store_has_ends_the_replica() {
    let header = Header::new(ProtocolVersion::V6, MemberId::from_number(1), Decree(1), 1, Ballot::EMPTY);
    let content = VoteContent { requests: vec!["new".into()], ..VoteContent::default() };
    let vote = Vote::new(header, &content).unwrap();
    let host = Machine(vote.clone(), RefCell::default());
    let state = NodeState::new(RequestQueue::new(1, 1), 0, CallbackLock::default());
    state.stored.turn_on();
    state.stored.skip_through(Decree(1));
    let step = Step::Execute { vote, tokens: vec![RequestToken(7)], change: None, since: Instant(0) };
    Executor { state: &state, host: &host, driver: &host }.perform(step, &host, Instant(0));
    let reason = host.1.take();
    assert!(matches!(reason, Some(StopReason::ApplicationFailed(why)) if why.contains("ahead of the log")));
}

/// Execution may be unable to reach the store's decree until the recipient has a state and votes [XFER-24].
#[test]
fn a_restarted_member_offers_a_store_that_is_ahead_of_its_execution() {
    let header = Header::new(ProtocolVersion::V6, MemberId::from_number(1), Decree(9), 1, Ballot::EMPTY);
    let host = Machine(Vote::new(header, &VoteContent::default()).unwrap(), RefCell::default());
    let state = NodeState::new(RequestQueue::new(1, 1), 0, CallbackLock::default());
    state.stored.turn_on();
    state.stored.skip_through(Decree(9));
    state.progress.set_executed(Decree(8));
    let offered = |at_least| {
        let executor = Executor { state: &state, host: &host, driver: &host };
        executor.whole_state(Recipient::Member(Decree(at_least))).ok().map(|whole| whole.decree)
    };
    assert_eq!([8, 9, 10].map(offered), [Some(Decree(9)), Some(Decree(9)), None]);
}

/// A replica of another set can have taken over the address of a member [V7-45].
#[test]
fn a_state_is_given_only_within_its_set() {
    let header = Header::new(ProtocolVersion::V6, MemberId::from_number(1), Decree(1), 1, Ballot::EMPTY);
    let host = Machine(Vote::new(header, &VoteContent::default()).unwrap(), RefCell::default());
    let state = NodeState::new(RequestQueue::new(1, 1), 0, CallbackLock::default());
    let executor = Executor { state: &state, host: &host, driver: &host };
    let [ours, theirs] = [[1; 16], [2; 16]].map(|bytes| SetId::from_bytes(bytes).unwrap());
    let request = Request::CopyWithin { set: ours, at_least: Decree(1), pause_ms: 500, is_spare: false };
    let refusal_by_member_of = |set| {
        *state.set_identity.lock() = set;
        executor.refuse_member(&request)
    };
    let refusal = Some(Answer::Failed("it belongs to another set".to_owned()));
    assert_eq!(refusal_by_member_of(Some(ours)), None);
    assert_eq!(refusal_by_member_of(Some(theirs)), refusal);
    assert_eq!(refusal_by_member_of(None), refusal);
}

/// A driver that records how the saves have ended.
#[derive(Default)]
struct Outcomes(RefCell<Vec<SaveOutcome>>);

#[rustfmt::skip]
impl ExecutionDriver for Outcomes {
    fn post(&self, event: Event, _: bool) { if let Event::Saved(outcome) = event { self.0.borrow_mut().push(outcome) } }
    fn is_running(&self) -> bool { true }
    fn stop(&self, _: StopReason) { unreachable!() }
    fn finished(&self, _: &Vote) { unreachable!() }
}

/// A failed save raises an alert, and an unload within a batch is no reason for one [XFER-34].
#[test]
fn a_save_after_an_incomplete_decree_is_no_failure() {
    let header = Header::new(ProtocolVersion::V6, MemberId::from_number(1), Decree(1), 1, Ballot::EMPTY);
    let host = Machine(Vote::new(header, &VoteContent::default()).unwrap(), RefCell::default());
    let state = NodeState::new(RequestQueue::new(1, 1), 0, CallbackLock::default());
    let driver = Outcomes::default();
    let save = || {
        let request = SaveRequest {
            at: Decree::ZERO,
            next_vote: None,
            promised: Ballot::EMPTY,
            version: ProtocolVersion::V6,
            configuration: state.configuration.lock().clone(),
        };
        let step = Step::Save(request, None);
        Executor { state: &state, host: &host, driver: &driver }.perform(step, &host, Instant(0));
    };
    // Nobody knows the next vote, which is a failure in a replica that continues.
    save();
    state.order.lock().note_gap();
    save();
    assert_eq!(driver.0.take(), [SaveOutcome::Failed, SaveOutcome::Refused]);
}
