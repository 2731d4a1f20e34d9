//! The input and output that every consensus core needs: requests, finished writes, and the state that other
//! threads read.
//!
//! The regular node and the legacy node share this dispatcher. It never calls the core. The handling of the
//! core's effects is in `effects.rs`.

use std::sync::Arc;

use super::log::{Appends, BatchDelay};
use super::readiness::Lag;
use super::right_to_vote::DirectoryMetadata;
use super::{Action, NodeEvent, Observation, Written};
use crate::engine::{
    Answer, CheckpointInfo, Command, Effect, Event, FetchOutcome, Limits, Output, Parameters, Question, Role,
    SaveOutcome, Status, StopReason,
};
use crate::files::Files;
use crate::shared::{NodeState, Taken, Writes};
use crate::storage::LogWriteError;
use crate::types::{Ballot, Decree, Instant, MemberId, ProtocolVersion};

/// The state of the consensus core that other threads see after each turn of the loop.
pub(super) struct CoreState {
    pub(super) role: Role,
    pub(super) version: ProtocolVersion,
    pub(super) promised: Ballot,
    pub(super) passed: Decree,
    pub(super) is_pipelining: bool,
}

#[derive(Debug)]
pub(super) struct Dispatcher {
    pub(super) own: MemberId,
    pub(super) limits: Limits,
    pub(super) state: Arc<NodeState>,
    pub(super) files: Arc<Files>,
    pub(super) appends: Appends,
    pub(super) batch_delay: BatchDelay,
    /// The first decree that other members can fetch from the logs, as last reported to the engine.
    serves_from: Option<Decree>,
    /// A buffer for the output of the consensus core. It is empty between iterations of the event loop, and
    /// is kept to reuse its memory.
    pub(super) output: Output,
    /// The primary, as last reported to the driver. `None` before the first report.
    pub(super) primary: Option<MemberId>,
    /// True while the initial members are being persisted. No messages are read meanwhile: the engine would
    /// reject incoming log entries, and the replica would then have to copy a checkpoint.
    pub(super) is_persisting: bool,
}

impl Dispatcher {
    pub(super) fn new(settings: &Parameters, state: &Arc<NodeState>, files: &Arc<Files>) -> Dispatcher {
        Dispatcher {
            own: settings.member,
            limits: settings.limits,
            state: Arc::clone(state),
            files: Arc::clone(files),
            appends: Appends::new(settings.limits),
            batch_delay: BatchDelay::default(),
            serves_from: None,
            output: Output::default(),
            primary: None,
            is_persisting: false,
        }
    }

    /// Lets other replicas copy the new checkpoint, if this event reports one [XFER-27].
    pub(super) fn note_checkpoint(&self, event: &NodeEvent) {
        if let NodeEvent::Engine(event) = event
            && let Some(decree) = checkpoint_in(event)
        {
            self.files.set_checkpoint(decree);
        }
    }

    /// Releases the messages that have waited for these batches. Returns whether more of the log has become
    /// durable.
    pub(super) fn written(
        &mut self,
        written: Written,
        metadata: &mut DirectoryMetadata,
        events: &mut Vec<Event>,
        actions: &mut Vec<Action>,
    ) -> bool {
        if let Some((request, is_persisted)) = written.members {
            self.is_persisting = false;
            if is_persisted {
                self.files.set_checkpoint(request.at);
                *self.state.configuration.lock() = request.configuration.clone();
            }
            events.push(Event::MembersPersisted {
                members: request.configuration.members,
                written: is_persisted,
            });
        }
        metadata.written(written.metadata_writes);

        let Some(through) = written.through else { return false };
        let has_advanced = self.appends.written(through, &self.state.progress);
        if !has_advanced {
            return false;
        }
        self.batch_delay.written(written.took);
        if self.state.stored.is_on() {
            // A state on disk applies a decree only after its vote is durable. An empty `Apply` wakes the
            // execution, which may be waiting for that.
            actions.push(Action::Apply(Vec::new()));
        }
        self.appends.outbox.release(through, |to, message| actions.push(Action::Send(to, message)));
        actions.push(Action::Flush);
        events.push(Event::Appended { through });
        true
    }

    /// Tells the engine the first decree that other members can still fetch from the logs. That decree
    /// changes when old logs are deleted in the background. Only a replica with a state on disk reports
    /// it [XFER-54].
    pub(super) fn note_served_logs(&mut self, events: &mut Vec<Event>) {
        let first = if self.state.stored.is_on() { self.files.index().first_served() } else { None };
        if first != self.serves_from {
            self.serves_from = first;
            if let Some(first) = first {
                events.insert(0, Event::ServesFrom(first));
            }
        }
    }

    /// Moves the commands whose batching delay is over from their queue to `events`, and returns the writes.
    pub(super) fn add_requests(
        &mut self,
        now: Instant,
        role: Role,
        is_pipelining: bool,
        events: &mut Vec<Event>,
        actions: &mut Vec<Action>,
    ) -> Writes {
        let request_queue = &self.state.request_queue;
        self.batch_delay.set_pipelining(is_pipelining && role == Role::Primary);
        let Taken { commands, writes, since } = self.batch_delay.take(now, role, request_queue);
        for command in commands {
            events.push(Event::Command(command));
        }
        if let Some(since) = since {
            actions.push(Action::Observe(Observation::Queued(now.since(since))));
        }
        writes
    }

    /// Publishes the result of an event loop iteration to other threads. If a lease has ended, the threads
    /// see that before any message from this iteration is sent.
    pub(super) fn publish(
        &mut self,
        now: Instant,
        core: &CoreState,
        lag: &mut Lag,
        actions: &mut Vec<Action>,
    ) {
        let progress = &self.state.progress;
        let was_primary = progress.is_leading();
        let role = core.role;
        let lease = self.output.lease.take();
        if lease.is_some() {
            // Publish the committed decree before the lease, so that a reader that sees the lease also sees
            // all decrees committed before the lease began.
            progress.set_passed(core.passed);
        }
        progress.set_lease(lease);
        if let Some((last_read, decree)) = self.output.reads.take() {
            actions.push(Action::ReadIndex(last_read, decree));
        }

        lag.note(now, progress.is_stable(), core.passed, progress.finished());
        progress.set_version(core.version);
        progress.set_pipelining(core.is_pipelining);
        let has_role_changed = progress.set_role(role);
        if has_role_changed {
            tracing::info!(?role, "role");
            let own = self.own;
            let has_stepped_down = was_primary && core.promised.member == own;
            if has_stepped_down && self.primary == Some(own) {
                // Clear the reported primary. This replica has stepped down by itself, so there is no log
                // entry from a new primary that would update the value [PROTO-126].
                self.hint_primary(MemberId::EMPTY, actions);
            }
            actions.push(Action::Observe(Observation::Role(role)));
        }
    }

    /// Publishes the values that are needed to send or receive a copy of the state. `promised` is `None`
    /// while the member may have lost promises.
    pub(super) fn publish_for_copies(&self, promised: Option<Ballot>, status: impl FnOnce() -> Status) {
        if self.state.offers_state() {
            *self.state.stored.promised.lock() = promised;
        }
        if self.state.progress.lacks_state() {
            *self.state.stored.accepted.lock() = status().accepted;
        }
    }

    /// Answers the core's `AcceptMessage` queries with yes, without calling the application, so that
    /// acknowledgements wait only for the log write. Returns the answers as events, or `None` if there was no
    /// query.
    pub(super) fn accept_messages(&mut self) -> Option<Vec<Event>> {
        let mut answers = Vec::new();
        self.output.effects.retain(|effect| {
            let Effect::Ask { question, ask: Question::AcceptMessage { .. } } = effect else {
                return true;
            };
            answers.push(Event::Answered { question: *question, answer: Answer::Accept(true) });
            false
        });
        if answers.is_empty() { None } else { Some(answers) }
    }

    /// Aborts the requests that the core has accepted, and drops the core's other effects. Called after the
    /// core has run for the last time [PROTO-168].
    pub(super) fn end(&mut self, actions: &mut Vec<Action>) {
        let applies = self.output.effects.drain(..).filter_map(|effect| match effect {
            Effect::Apply(apply) => Some(apply),
            _ => None,
        });
        actions.push(Action::Apply(applies.collect()));
        self.give_back(actions);
    }
}

/// The decree of the new checkpoint that this event reports.
pub(super) const fn checkpoint_in(event: &Event) -> Option<Decree> {
    match event {
        Event::Saved(SaveOutcome::Done { decree, .. })
        | Event::Command(Command::InstallCheckpoint(CheckpointInfo { decree, .. }))
        | Event::FetchEnded { outcome: FetchOutcome::CheckpointCopied { decree, .. }, .. } => Some(*decree),
        _ => None,
    }
}

/// Whether the core needs the state of the connections together with this event.
pub(super) const fn needs_links(event: &NodeEvent) -> bool {
    matches!(
        event,
        NodeEvent::Resolved(..)
            | NodeEvent::Engine(
                Event::Closed(_) | Event::HandOver(_) | Event::HandOverForRestart(_) | Event::Traffic(_)
            )
    )
}

/// Reports a failed write, and returns the action that stops the replica.
pub(super) fn log_failed(error: &LogWriteError) -> Action {
    tracing::error!(%error, see = "docs/RECOVERY.md#a-disk-is-full", "the log cannot be written: the replica stops");
    Action::Stop(StopReason::LogFailed(error.to_string()))
}

/// Returns the core's final events: the pending commands, followed by `Stop`. The commands are kept because
/// their callers need a reply.
pub(super) fn last_events(mut events: Vec<Event>, reason: &StopReason) -> Vec<Event> {
    events.retain(|event| matches!(event, Event::Command(_)));
    events.push(Event::Command(Command::Stop(reason.clone())));
    events
}
