//! Performs the actions that the node requests in a turn, such as sending a message or applying a decree.
//!
//! The loop must not block, so an action that touches the disk or the application is handed to another
//! thread. Its result comes back through the mailbox.

use std::mem;
use std::sync::Arc;

use super::wake_ups::LONG_DECREE;
use super::{Driver, TurnOutcome, brief_poll};
use crate::engine::{Apply, Destination, Engine, Question, Role};
use crate::node::files::check_directory;
use crate::node::{Action, Observation};
use crate::replica::apply::CallbackTask;
use crate::replica::shared::{Cookie, LoopMessage};
use crate::types::{Configuration, Instant};
use crate::wire::{Kind, Message};

impl Driver {
    /// Performs the node's pending actions. A log write and a stop must come last, so they are returned for
    /// the caller to perform.
    pub(super) fn perform(&mut self, now: Instant) -> TurnOutcome {
        let mut actions = mem::take(&mut self.actions);
        let mut outcome = TurnOutcome::default();
        // Actions are large, so they stay in their list.
        for action in &mut actions {
            self.perform_one(now, action, &mut outcome);
            if outcome.stop.is_some() {
                break;
            }
        }
        actions.clear();
        self.actions = actions;
        outcome
    }

    fn perform_one(&mut self, now: Instant, action: &mut Action, outcome: &mut TurnOutcome) {
        match *action {
            Action::CheckDirectory => self.check_directory(),
            Action::StoreIdentity => self.store_identity(),
            Action::Announce(ref announced) => {
                let (announcement, greeting) = &**announced;
                self.announcement = Some(*announcement);
                if let Err(error) = self.net.announce(*announcement, greeting) {
                    tracing::error!(%error, "cannot encode the announcement of this replica: its peers do not learn its identity");
                }
            }
            Action::Peers(ref configuration) => self.enter_configuration(configuration),
            Action::Send(to, ref message) => self.send(now, to, message),
            Action::Disconnect(connection) => self.net.disconnect(connection),
            Action::Redial(member) => self.net.redial(now, member, &mut self.events),
            Action::Flush => self.net.flush(now, &mut self.events),
            Action::Apply(ref mut work) => self.apply(now, mem::take(work)),
            Action::GiveBack(ref mut writes) => {
                // These forwarded writes have failed. Those that the application cannot abort on this thread
                // stay in the list, and go to the callback thread.
                writes.retain(|(write, fate)| {
                    self.shared.counters.write_refused((*fate).into());
                    let is_aborted = self.machine.try_abort_on_loop((*fate).into(), Cookie(write.token.0));
                    !is_aborted
                });
                let last_notification =
                    self.shared.execution.change(|order, _| order.give_back(mem::take(writes)));
                self.notify(last_notification);
            }
            Action::Ask(question, ref ask) => {
                let from = match ask {
                    Question::AcceptMessage { from, .. } => self.members.node(*from),
                    Question::CanBecomePrimary => None,
                };
                self.callback_task(CallbackTask::Ask { question, ask: ask.clone(), from });
            }
            // With this setting, the callback thread makes the first look-ups of new peers.
            Action::Resolve if self.shared.config.legacy_main_thread => {
                self.callback_task(CallbackTask::Resolve)
            }
            // There is nothing to do, because the resolver thread has already begun to look up the new peers.
            Action::Resolve => {}
            Action::ReadIndex(last, decree) => {
                self.shared.reads.set_read_index(last, decree);
                self.read_poll.expect();
            }
            Action::BootstrapEnded(ref token, result) => self.callers.end_bootstrap(token, result),
            Action::Fetch(fetch, from, ref request, kind) => {
                let member = self.net.member_at(from);
                let lanes = self.net.lanes_to(from);
                self.transfers.start(fetch, from, member, lanes, Message::clone(request), kind);
            }
            Action::CancelFetch(fetch) => self.transfers.cancel(fetch),
            Action::CleanUp => self.transfers.clean_up(),
            Action::Scrub => self.transfers.scrub(),
            Action::Write { ref mut batch, is_urgent } => {
                assert!(outcome.batch.is_none(), "a turn has one batch");
                outcome.batch = Some(mem::take(batch));
                outcome.is_urgent = is_urgent;
            }
            Action::Observe(ref observation) => self.observe(observation),
            Action::Stop(ref reason) => outcome.stop = Some(reason.clone()),
        }
    }

    /// Switches the network and the resolver to the peers of a configuration.
    fn enter_configuration(&mut self, configuration: &Configuration) {
        self.shared.resolved.lock().clear();
        // After a restart in place, the earlier addresses serve until the new look-ups have finished.
        for found in self.members.inherited(configuration) {
            self.shared.mailbox.post(LoopMessage::Resolved(found));
        }
        let resolves_in_callbacks = self.shared.config.legacy_main_thread;
        self.members.enter(configuration.clone(), &mut self.net, resolves_in_callbacks);
    }

    /// Queues work for the application, and arranges for a thread to do it.
    fn apply(&mut self, now: Instant, work: Vec<Apply>) {
        if let Some(Apply::Execute { vote, .. }) = work.last()
            && self.node.is_primary()
            && brief_poll::has_few_clients(vote.request_count())
        {
            self.request_poll.expect();
        }
        let is_awaited = !self.can_wait(&work);
        let last_notification = self.shared.order.lock().submit(&self.shared, now, work);
        if self.executes_on_loop && !self.has_ended {
            self.has_unexecuted_decrees = true;
        } else if self.wake_ups.should_wake_for_work(now, is_awaited) {
            self.shared.execution.changed.notify_one();
        }
        self.notify(last_notification);
    }

    /// Whether `work` may wait for a later wake-up of the execution thread. That is so only at a running
    /// secondary, for short, plain decrees that no caller or watcher waits for.
    fn can_wait(&self, work: &[Apply]) -> bool {
        let is_running_secondary = self.node.role() == Role::Secondary && !self.has_ended;
        if !is_running_secondary || work.is_empty() {
            return false;
        }
        let is_short_and_without_caller = |apply: &Apply| {
            matches!(apply, Apply::Execute { vote, tokens, change: None, .. }
                if tokens.is_empty() && vote.request_count() < LONG_DECREE)
        };
        work.iter().all(is_short_and_without_caller) && !self.machine.is_watched()
    }

    fn observe(&self, observation: &Observation) {
        match *observation {
            Observation::Role(role) => {
                // The counter leaves out planned elections, such as those of a handover.
                if role == Role::Preparing && !self.node.engine().is_some_and(Engine::is_election_planned) {
                    self.shared.counters.election();
                }
                self.shared.reads.wake();
                self.machine.leader_may_have_changed();
            }
            Observation::Primary(member) => {
                *self.shared.current_primary.lock() = self.members.node(member);
                self.machine.leader_may_have_changed();
            }
            Observation::Queued(waited) => self.shared.counters.queued(waited),
            Observation::Voted(took) => self.shared.counters.voted(took),
            Observation::Report(_) | Observation::Stranger(_) => {}
        }
    }

    fn send(&mut self, now: Instant, to: Destination, message: &Message) {
        // The answer to a query on the learn port goes to the thread that serves that connection.
        if let Destination::Connection(connection) = to
            && let Some(asker) = self.callers.learn_queries.remove(&connection)
        {
            match message.encode_announcing(self.announcement.as_ref()) {
                // A failed send is ignored, because the caller may have stopped waiting.
                Ok(bytes) => drop(asker.send(bytes)),
                Err(error) => tracing::error!(%error, "a status cannot be encoded"),
            }
            return;
        }

        // A consistent read needs no disk access, so most of its latency would come from this thread going to
        // sleep and waking up.
        if matches!(message.kind(), Kind::ReadIndexQuery | Kind::ReadIndexResponse) {
            self.read_poll.expect();
        }
        // The requests may be this member's or forwarded ones. Either kind ends up in a vote.
        if matches!(message, Message::Vote(_)) {
            self.request_poll.arrived(now);
        }
        self.shared.counters.sent(match to {
            Destination::AllPeers => self.members.others() as u64,
            Destination::Peer(_) | Destination::Connection(_) => 1,
        });
        if let Err(error) = self.net.send(now, to, message) {
            tracing::error!(?to, kind = %message.kind(), %error, "a message cannot be encoded");
        }
    }

    /// Writes the identity file on a separate thread, because the loop never waits for the disk.
    #[cold]
    fn store_identity(&self) {
        let files = Arc::clone(&self.files);
        let shared = Arc::clone(&self.shared);
        let body = move || shared.mailbox.post(LoopMessage::Identity(files.write_identity()));
        if let Err(error) = self.transfers.spawn("identity", body) {
            self.shared.mailbox.post(LoopMessage::Identity(Err(crate::limits::explain_thread(error))));
        }
    }

    /// Checks the member directory on a separate thread. If there is no thread, the result is `None`.
    #[cold]
    fn check_directory(&self) {
        let files = Arc::clone(&self.files);
        let shared = Arc::clone(&self.shared);
        let body = move || {
            shared.mailbox.post(LoopMessage::DirectoryChecked(Some(check_directory(&files, &shared))))
        };
        if self.transfers.spawn("files", body).is_err() {
            self.shared.mailbox.post(LoopMessage::DirectoryChecked(None));
        }
    }

    /// Tells the callback thread to deliver the notifications up to number `last`. After the loop has ended,
    /// the thread that ends the replica delivers them instead.
    fn notify(&self, last: Option<u64>) {
        if !self.has_ended
            && let Some(last) = last
        {
            self.callback_task(CallbackTask::Notify(last));
        }
    }

    pub(super) fn callback_task(&self, callback_task: CallbackTask) {
        // A failed send is ignored. It means that the callback thread has panicked, and that panic stops the
        // loop too.
        let _ = self.callback_tasks.send(callback_task);
    }
}
