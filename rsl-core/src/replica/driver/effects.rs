//! Performs the effects of the engine, and what waits for the log.

use super::identity::IdentityState;
use super::{Driver, Turned};
use crate::engine::{
    Apply, Consensus, Destination, Effect, Fate, Input, Output, Question, Role, StopReason, Write,
};
use crate::format::Record;
use crate::replica::apply::CallbackTask;
use crate::replica::commit::Batch;
use crate::replica::shared::{Cookie, Written};
use crate::storage::LogWriteError;
use crate::types::{Configuration, Decree, Instant, MemberId};
use crate::wire::Message;

/// The remaining work of a turn after its messages are sent.
#[derive(Default)]
struct Rest {
    applies: Vec<Apply>,
    /// The application hears of a bootstrap or a demotion before it is asked for addresses, or whether it may become primary.
    later: Vec<CallbackTask>,
    batch: Batch,
    /// The lowest decree of a vote in the batch.
    first_vote: Option<Decree>,
    clean_up: bool,
    stop: Option<StopReason>,
}

impl<C: Consensus> Driver<C> {
    /// Ends forwarded requests that have no answer. Returns the number of the last announcement, if any is needed.
    pub(super) fn give_back(&self, mut writes: Vec<(Write, Fate)>) -> Option<u64> {
        writes.retain(|(write, fate)| {
            self.shared.admission.release(1, write.payload.len() as u64);
            !self.machine.abort_at_once((*fate).into(), Cookie(write.token.0))
        });
        self.shared.execution.give_back(writes)
    }

    /// Performs the effects of one turn.
    pub(super) fn perform(&mut self, now: Instant, output: Output) -> Turned {
        let mut rest = Rest::default();
        for effect in output.effects {
            self.perform_one(now, effect, &mut rest);
        }
        self.net.flush(now, &mut self.events);
        if let Some(through) = rest.batch.through {
            self.appends.submitted(through, rest.first_vote, &self.shared.progress);
            rest.batch.progress = output.progress;
        }
        if !rest.applies.is_empty()
            && let Some(last) = self.shared.execution.submit(&self.shared, rest.applies)
        {
            self.callback_task(CallbackTask::Announce(last));
        }
        if let Some(last) = self.give_back(output.returned) {
            self.callback_task(CallbackTask::Announce(last));
        }
        rest.later.into_iter().for_each(|task| self.callback_task(task));
        if rest.clean_up {
            self.transfers.clean_up();
        }
        let batch = Some(rest.batch).filter(|batch| !batch.is_empty());
        Turned { batch, is_urgent: self.batch_delay.overlaps(), stop: rest.stop }
    }

    /// Handles batches that have become durable: sends the messages that waited for them, and tells the engine in the
    /// next turn.
    pub(super) fn logged(&mut self, result: Result<Written, LogWriteError>) -> Result<(), StopReason> {
        let written = result.map_err(|error| {
            tracing::error!(%error, "the log cannot be written: the replica stops");
            StopReason::LogFailed(error.to_string())
        })?;
        if let Some((request, written)) = written.members {
            self.persisting = false;
            if written {
                self.files.set_checkpoint(request.at);
                *self.shared.configuration.lock() = request.configuration.clone();
            }
            self.inputs.push(Input::MembersPersisted { members: request.configuration.members, written });
        }
        let Some(through) = written.through else { return Ok(()) };
        let Some(released) = self.appends.written(through, &self.shared.progress) else { return Ok(()) };
        let now = self.shared.clock.now();
        self.batch_delay.written(written.took);
        if self.shared.stored.is_on() {
            self.shared.execution.logged();
        }
        for (to, message) in released {
            self.send(now, to, &message);
        }
        self.net.flush(now, &mut self.events);
        self.inputs.push(Input::Appended { through });
        Ok(())
    }

    fn perform_one(&mut self, now: Instant, effect: Effect, rest: &mut Rest) {
        match effect {
            Effect::Send { to, message, after } => {
                if let Some((to, message)) = self.appends.outbox.submit(to, message, after) {
                    self.send(now, to, &message);
                }
            }
            Effect::Append { seq, record, new_log } => {
                match &record {
                    Record::Vote(vote) => {
                        // A linked vote may replace earlier ones.
                        let decree = vote.decree();
                        rest.first_vote = Some(rest.first_vote.map_or(decree, |first| first.min(decree)));
                        self.set_primary(vote.ballot().member);
                    }
                    // The next configuration starts without a primary [PROTO-126].
                    Record::Decision(_) => self.set_primary(MemberId::EMPTY),
                    Record::Prepare(_) => {}
                }
                rest.batch.through = Some(seq);
                rest.batch.records.push((record, new_log));
            }
            Effect::Disconnect(connection) => self.net.disconnect(connection),
            Effect::Peers(configuration) => {
                self.set_peers(configuration);
                rest.later.extend(self.shared.config.legacy_main_thread.then_some(CallbackTask::Resolve));
            }
            Effect::PersistMembers(request) => {
                self.persisting = true;
                rest.batch.members = Some(request);
            }
            Effect::BootstrapEnded { token, result } => self.callers.end_bootstrap(&token, result),
            Effect::Ask { question, ask } => {
                let from = match &ask {
                    Question::AcceptMessage { from, .. } => self.members.node(*from),
                    Question::CanBecomePrimary => None,
                };
                let is_candidacy = matches!(ask, Question::CanBecomePrimary);
                let task = CallbackTask::Ask { question, ask, from };
                if is_candidacy { rest.later.push(task) } else { self.callback_task(task) }
            }
            Effect::Apply(apply) => {
                if let Apply::Execute { vote, .. } = &apply {
                    self.shared.progress.set_passed(vote.decree());
                }
                rest.applies.push(apply);
            }
            Effect::Fetch { fetch, from, request, kind } => {
                let source = (from, self.net.member_at(from), self.net.lanes_to(from));
                self.transfers.start(fetch, source, request, kind);
            }
            Effect::CancelFetch(fetch) => self.transfers.cancel(fetch),
            Effect::CleanUp { serve_from } => {
                self.files.index().trim(serve_from);
                rest.clean_up = true;
            }
            // Batches are written in order, and this number is written after the records of its batch. Therefore
            // `after` needs no check.
            Effect::PersistDefunct { through, after: _ } => rest.batch.defunct = Some(through),
            Effect::Voted { decree: _, took } => {
                self.shared.counters.voted(took);
                self.batch_delay.voted(now, took, &self.shared.admission);
            }
            Effect::Report(report) => self.reports.tell(now, &report),
            Effect::Stop(reason) => rest.stop = Some(reason),
        }
    }

    pub(super) fn send(&mut self, now: Instant, to: Destination, message: &Message) {
        if let Destination::Connection(connection) = to
            && let Some(asker) = self.callers.learn_queries.remove(&connection)
        {
            match message.encode_announcing(self.identity.as_ref().map(IdentityState::announcement)) {
                // The caller may have given up.
                Ok(bytes) => drop(asker.send(bytes)),
                Err(error) => tracing::error!(%error, "a status cannot be encoded"),
            }
            return;
        }
        self.shared.counters.sent(match to {
            Destination::AllPeers => self.members.others() as u64,
            Destination::Peer(_) | Destination::Connection(_) => 1,
        });
        if let Err(error) = self.net.send(now, to, message) {
            tracing::error!(?to, id = ?message.id(), %error, "a message cannot be encoded");
        }
    }

    pub(super) fn callback_task(&self, callback_task: CallbackTask) {
        // Only a panic ends the callback thread before the loop, and a panic also ends the loop.
        let _ = self.callback_tasks.send(callback_task);
    }

    fn set_primary(&self, owner: MemberId) {
        // Its own vote of the turn in which it stepped down does not make it the primary again.
        let is_primary = owner != self.shared.node.id || self.engine.role() == Role::Primary;
        let owner = if is_primary { owner } else { MemberId::EMPTY };
        let mut primary = self.shared.current_primary.lock();
        if primary.as_ref().map_or(MemberId::EMPTY, |node| node.id) != owner {
            *primary = self.members.node(owner);
        }
    }

    fn set_peers(&mut self, configuration: Configuration) {
        self.shared.resolved.lock().clear();
        if let Some(identity) = &mut self.identity {
            identity.enter(&configuration);
        }
        self.members.enter(configuration, &mut self.net, self.shared.config.legacy_main_thread);
        // The owner of the newest ballot may have become a member, or may have left the set [PROTO-126].
        let owner = self.engine.status().current_primary;
        *self.shared.current_primary.lock() = owner.and_then(|id| self.members.node(id));
        self.inputs.push(Input::Links(self.net.links()));
    }
}
