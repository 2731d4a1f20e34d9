//! Turns the effects of the engine into actions, in the order that the contract of [`Effect`] requires:
//!
//! 1. Send the messages that depend on no durable log record. A new entry is thus sent before the local write
//!    starts [DEC-11].
//! 2. Pass the committed decrees to the application, and then the queries that must follow those decrees.
//! 3. Write all log records of this loop iteration, with a single sync.
//!
//! The other messages wait in the outbox until that write has finished. All messages wait until the
//! [metadata](DirectoryMetadata) is durable.

use std::mem;

use super::dispatcher::Dispatcher;
use super::right_to_vote::DirectoryMetadata;
use super::{Action, Batch, Observation};
use crate::engine::{Apply, Effect, Question, Role, Status, StopReason};
use crate::format::Record;
use crate::types::{Decree, Instant, MemberId};

/// The work that an iteration of the event loop defers until its messages have been sent.
#[derive(Default)]
pub(super) struct DeferredEffects {
    applies: Vec<Apply>,
    /// The `Resolve` and `CanBecomePrimary` actions. They are deferred, because the application must first be
    /// notified of a bootstrap or a demotion.
    after_applies: Vec<Action>,
    batch: Batch,
    /// The lowest decree of a vote in the batch.
    first_vote: Option<Decree>,
    clean_up: bool,
    stop: Option<StopReason>,
}

impl Dispatcher {
    /// Appends the actions that were deferred. The node calls this after it has flushed its outgoing
    /// messages.
    pub(super) fn order_deferred(
        &mut self,
        now: Instant,
        mut deferred: DeferredEffects,
        metadata: &mut DirectoryMetadata,
        actions: &mut Vec<Action>,
    ) {
        deferred.batch.metadata_writes = metadata.take_due();
        if let Some(through) = deferred.batch.through {
            self.appends.submitted(through, deferred.first_vote, &self.state.progress);
        }
        deferred.batch.progress = self.appends.progress_for_batch(self.output.progress.take());
        if !self.output.returned.is_empty() {
            self.batch_delay.forwards_ended(now, &self.state.request_queue);
        }
        if !deferred.applies.is_empty() {
            actions.push(Action::Apply(deferred.applies));
        }
        self.give_back(actions);
        actions.append(&mut deferred.after_applies);
        if deferred.clean_up {
            actions.push(Action::CleanUp);
        }
        if !deferred.batch.is_empty() {
            actions.push(Action::Write { batch: deferred.batch, is_urgent: self.batch_delay.overlaps() });
        }
        if let Some(reason) = deferred.stop {
            actions.push(Action::Stop(reason));
        }
        metadata.hold(actions);
    }

    /// Turns an effect into an action, or adds it to `deferred`. `role` and `status` describe the consensus
    /// core after it has produced the effect.
    pub(super) fn order_effect(
        &mut self,
        now: Instant,
        effect: Effect,
        role: Role,
        status: impl FnOnce() -> Status,
        deferred: &mut DeferredEffects,
        actions: &mut Vec<Action>,
    ) {
        match effect {
            Effect::Send { to, message, after } => {
                if let Some((to, message)) = self.appends.outbox.submit(to, message, after) {
                    actions.push(Action::Send(to, message));
                }
            }
            Effect::Append { seq, record, new_log } => {
                match &record {
                    Record::Vote(vote) => {
                        // Track the lowest decree, because in protocol version 7 a vote may replace earlier
                        // entries.
                        let decree = vote.decree();
                        deferred.first_vote =
                            Some(deferred.first_vote.map_or(decree, |first| first.min(decree)));

                        // If this replica has just stepped down, do not report it as primary, even if it
                        // still logs an entry with its own ballot.
                        let owner = vote.ballot().member;
                        let has_stepped_down = owner == self.own && role != Role::Primary;
                        self.hint_primary(if has_stepped_down { MemberId::EMPTY } else { owner }, actions);
                    }
                    // The next configuration starts without a primary [PROTO-126].
                    Record::Decision(_) => self.hint_primary(MemberId::EMPTY, actions),
                    Record::Prepare(_) => {}
                }
                deferred.batch.through = Some(seq);
                deferred.batch.records.push((record, new_log));
            }
            Effect::Disconnect(connection) => actions.push(Action::Disconnect(connection)),
            Effect::Peers(configuration) => {
                actions.push(Action::Peers(configuration));
                // Report the primary again, because the owner of the newest ballot may have joined or left
                // the set [PROTO-126].
                self.primary = None;
                self.hint_primary(status().current_primary.unwrap_or(MemberId::EMPTY), actions);
                deferred.after_applies.push(Action::Resolve);
            }
            Effect::PersistMembers(request) => {
                self.is_persisting = true;
                deferred.batch.members = Some(Box::new(request));
            }
            Effect::BootstrapEnded { token, result } => actions.push(Action::BootstrapEnded(token, result)),
            Effect::Ask { question, ask: ask @ Question::CanBecomePrimary } => {
                deferred.after_applies.push(Action::Ask(question, ask))
            }
            Effect::Ask { question, ask } => actions.push(Action::Ask(question, ask)),
            Effect::Apply(apply) => {
                if let Apply::Execute { vote, tokens, .. } = &apply {
                    // At a secondary, an entry has tokens if it contains requests that were forwarded from
                    // here.
                    let has_own_requests = !tokens.is_empty();
                    if has_own_requests {
                        self.batch_delay.forwards_ended(now, &self.state.request_queue);
                    }
                    self.state.progress.set_passed(vote.decree());
                    self.state.history.lock().add(vote);
                }
                deferred.applies.push(apply);
            }
            Effect::Fetch { fetch, from, request, kind } => {
                actions.push(Action::Fetch(fetch, from, Box::new(request), kind))
            }
            Effect::CancelFetch(fetch) => actions.push(Action::CancelFetch(fetch)),
            Effect::CleanUp { serve_from } => {
                self.files.index().trim(serve_from);
                let checkpoint = self.files.current_checkpoint().unwrap_or_default();
                let oldest_needed = serve_from.min(checkpoint).min(self.state.progress.finished());
                self.state.history.lock().trim(oldest_needed, &self.limits);
                deferred.clean_up = true;
            }
            // The write must follow the log write `after`. That order holds without a check, because batches
            // are written in order, and each batch writes its log records before the number of the defunct
            // configuration.
            Effect::PersistDefunct { through, after: _ } => deferred.batch.defunct = Some(through),
            Effect::Voted { decree: _, took } => {
                self.batch_delay.voted(now, took, &self.state.request_queue);
                actions.push(Action::Observe(Observation::Voted(took)));
            }
            Effect::Report(report) => actions.push(Action::Observe(Observation::Report(report))),
            Effect::Stop(reason) => deferred.stop = Some(reason),
        }
    }

    /// Aborts the forwarded requests that the engine has returned without an answer.
    pub(super) fn give_back(&mut self, actions: &mut Vec<Action>) {
        if !self.output.returned.is_empty() {
            let writes = mem::take(&mut self.output.returned);
            let bytes = writes.iter().map(|(write, _)| write.payload.len() as u64).sum();
            self.state.request_queue.release(writes.len() as u64, bytes);
            actions.push(Action::GiveBack(writes));
        }
    }

    /// Tells the driver which member is probably primary, unless it knows that already.
    pub(super) fn hint_primary(&mut self, primary: MemberId, actions: &mut Vec<Action>) {
        if self.primary.replace(primary) != Some(primary) {
            actions.push(Action::Observe(Observation::Primary(primary)));
        }
    }
}
