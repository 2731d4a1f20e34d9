//! The invariants of a node as a whole, and the calls that check those of its parts.
//!
//! The library never checks them by itself. The simulator and this project's tests do, after every turn.
//! Other threads may run meanwhile, so an invariant that spans two of their values reads them under one lock,
//! or in an order in which no change can break it.

use super::context::Context;
use super::{Action, ReplicaNode};
use crate::engine::{Event, Role};
use crate::types::{Decree, Instant, MemberId, SetId};
use crate::wire::Message;

/// A copy of the values that may change in only one direction while a replica runs.
#[derive(Clone, Copy, Debug)]
pub(super) struct Snapshot {
    executed: Decree,
    passed: Decree,
    checkpoint: Option<Decree>,
    generation: u64,
    set: Option<SetId>,
    may_change_set: bool,
    has_diverged: bool,
    /// It is read after `executed`, because execution begins as soon as the state has arrived.
    lacks_state: bool,
    is_writing_metadata: bool,
}

impl Snapshot {
    fn of(node: &ReplicaNode) -> Snapshot {
        let identity = &node.member.identity;
        let state = &node.cx.state;
        Snapshot {
            executed: state.progress.executed(),
            passed: state.progress.passed(),
            checkpoint: node.cx.files.current_checkpoint(),
            generation: identity.generations.own(),
            set: identity.machine.settled(),
            may_change_set: identity.may_change_set(),
            has_diverged: state.differs(),
            lacks_state: state.progress.lacks_state(),
            is_writing_metadata: node.cx.metadata.is_unwritten(),
        }
    }

    fn check_after(&self, before: &Snapshot) {
        assert!(self.executed >= before.executed, "the executed decree never falls [PROTO-138]");
        assert!(self.passed >= before.passed, "the published chosen decree never falls [PROTO-138]");
        assert!(self.checkpoint >= before.checkpoint, "the current checkpoint never falls [XFER-5]");
        assert!(self.has_diverged || !before.has_diverged, "only a restart ends a divergence [V7-47]");
        assert!(before.lacks_state || !self.lacks_state, "only a restart drops the state [V7-50]");
        let has_executed = self.executed != before.executed;
        assert!(!self.lacks_state || !has_executed, "nothing is executed without a state [XFER-52]");
        let has_left_set = before.set.is_some() && self.set != before.set;
        assert!(!has_left_set || before.may_change_set, "a settled identity never changes [V7-26]");
        assert!(has_left_set || self.generation >= before.generation, "generations never fall [V7-46]");
        if !self.is_writing_metadata {
            assert!(self.generation <= before.generation, "a generation is durable before it votes [V7-46]");
            assert!(self.has_diverged == before.has_diverged, "a divergence is durable at once [V7-47]");
        }
    }
}

impl ReplicaNode {
    /// Checks the node directly after a turn. `now` and `actions` are the results of that turn.
    ///
    /// # Panics
    /// If an invariant is broken.
    #[doc(hidden)]
    pub fn check_invariants(&mut self, now: Instant, actions: &[Action]) {
        // While the first members are being persisted, a turn does nothing.
        if self.dispatcher.is_persisting {
            return;
        }
        let snapshot = Snapshot::of(self);
        if let Some(before) = self.last_checked.replace(snapshot) {
            snapshot.check_after(&before);
        }
        let ReplicaNode { cx, member, dispatcher, .. } = &*self;
        check_actions(cx, actions);
        check_published(cx);
        dispatcher.appends.check_invariants(&cx.state.progress);
        dispatcher.batch_delay.check_invariants(now, &cx.state.request_queue);
        cx.metadata.check_invariants(&cx.core);
        cx.lag.check_invariants(cx.core.passed(), cx.state.progress.finished());
        cx.absences.check_invariants(now);
        member.check_invariants(cx, now);
        cx.files.check_invariants();
        cx.state.check_invariants();
        let checkpoint = snapshot.checkpoint.unwrap_or_default();
        cx.state.history.lock().check_invariants(cx.state.progress.finished(), cx.core.passed(), checkpoint);
    }
}

fn check_actions(cx: &Context, actions: &[Action]) {
    let mut has_written = false;
    for (index, action) in actions.iter().enumerate() {
        match action {
            Action::Send(_, message) => {
                assert!(!cx.metadata.is_unwritten(), "no message leaves before the metadata [HARD-395]");
                assert!(!has_written, "no message waits for the write of its own turn to begin [DEC-11]");
                // An acknowledgement of an earlier ballot may be of a vote that is being replaced.
                if let Message::VoteAccepted(header) = message
                    && header.ballot == cx.core.promised()
                {
                    let is_durable = cx.state.progress.is_logged(header.decree);
                    assert!(is_durable, "only a durable vote is acknowledged [PROTO-27]");
                }
            }
            Action::Write { .. } => has_written = true,
            Action::Stop(_) => assert!(index + 1 == actions.len(), "no action follows the stop"),
            _ => {}
        }
    }
}

/// Compares what the other threads see with the engine.
fn check_published(cx: &Context) {
    let Context { core, state, .. } = cx;
    let progress = &state.progress;
    assert!(progress.passed() <= core.passed(), "only chosen decrees are published [API-103]");
    assert!(progress.version() == core.version(), "the published version is the engine's");
    if progress.is_leading() {
        let leads = core.role() == Role::Primary || core.is_primary();
        assert!(leads, "only a primary appears as one [V7-42]");
        assert!(!progress.lacks_state(), "a replica without a state never appears as primary [V7-52]");
        assert!(!progress.is_refuted(), "a state that contradicts the log does not lead [V7-58]");
    }
    if progress.lease().is_some() {
        assert!(core.role() == Role::Primary, "only a primary has a lease [V7-36]");
        assert!(progress.passed() == core.passed(), "a lease covers all chosen decrees [V7-36]");
    }
    assert!(!state.differs() || cx.is_withdrawing(), "a diverged replica neither votes nor leads [V7-47]");
    if state.offers_state() {
        let offered = *state.stored.promised.lock();
        assert!(offered.is_none() || !core.must_relearn(), "a source in doubt names no promise [XFER-52]");
        assert!(offered <= Some(core.promised()), "a source names only a ballot that it has promised");
    }
}

impl Context {
    /// Whether the engine has stopped voting and leading, or does so in the next turn.
    pub(super) fn is_withdrawing(&self) -> bool {
        self.core.role() == Role::Inactive || self.events.iter().any(|event| matches!(event, Event::Differs))
    }

    /// Whether the engine has entered a configuration since the start.
    pub(super) fn has_members(&self) -> bool {
        !self.members.nodes.is_empty()
    }

    pub(super) fn are_members<'a>(&self, ids: impl IntoIterator<Item = &'a MemberId>) -> bool {
        ids.into_iter().all(|id| self.members.contains(*id))
    }
}
