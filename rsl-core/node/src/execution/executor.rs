//! Delivers committed log entries and notifications to the application.

use std::sync::Arc;

use super::{ExecutionDisk, ExecutionDriver, Host, SnapshotSave};
use crate::engine::{ChangeToken, Event, RequestToken, StopReason};
use crate::shared::{Cookie, NodeState, Notification, Refused, Step};
use crate::types::{Configuration, Decree, Instant};
use crate::wire::Vote;

/// Committed log entries that are no longer in memory are read from disk in chunks of this many
/// bytes [PROTO-135].
const READ_BACK_BYTES: u64 = 1 << 20;

/// Calls the application of a node.
#[derive(Clone, Copy)]
pub struct Executor<'a> {
    /// The state that the node's threads share.
    pub state: &'a NodeState,
    /// The node's application.
    pub host: &'a dyn Host,
    /// The interface through which the executor reaches the node's other threads.
    pub driver: &'a dyn ExecutionDriver,
}

/// The result of a step, for the driver.
pub enum Performed {
    /// The driver has nothing more to do.
    Done,
    /// For the statistics: a decree was executed. The values are its number of requests, and when it was
    /// queued.
    Executed(u32, Instant),
    /// For the statistics: this many bytes were read back from the log.
    ReadBack(u64),
    /// The save continues in the background. Another thread must pass this value to
    /// [`Executor::save_snapshot`].
    Snapshot(Box<SnapshotSave>),
}

impl Executor<'_> {
    /// Performs a step that `ExecutionOrder` has returned.
    pub fn perform(&self, step: Step, disk: &dyn ExecutionDisk, now: Instant) -> Performed {
        match step {
            Step::Execute { vote, tokens, change, since } => {
                self.execute(&vote, tokens, change);
                return Performed::Executed(vote.request_count(), since);
            }
            Step::ReadBack(first, last) => return self.read_back(first, last, disk, now),
            Step::Save(request, next) => return self.save(request, next, disk),
            Step::Abandon(tokens, change) => self.abandon(tokens, change),
            Step::PrimaryRecovered => {
                let _lock = self.state.callbacks.exclusive();
                // The notification is skipped if the replica has lost leadership meanwhile [API-79].
                if self.state.request_queue.is_open() {
                    self.host.notify(Notification::PrimaryRecovered);
                    self.state.order.lock().recovered();
                }
            }
            Step::StateCopied(decree) => self.deliver([Notification::StateCopied(decree)]),
        }
        Performed::Done
    }

    /// Delivers all notifications while holding the callback lock. A fast read that takes the same lock
    /// therefore cannot run between a role change and the aborts of requests that the change causes.
    pub fn deliver(&self, notifications: impl IntoIterator<Item = Notification>) {
        let _lock = self.state.callbacks.exclusive();
        for notification in notifications {
            if !matches!(notification, Notification::AbortChange(Cookie::OPERATOR, _)) {
                self.host.notify(notification);
            }
            if notification == Notification::Status(false) {
                self.state.progress.told_demotion();
            }
        }
    }

    /// Ends the replica, because the application cannot continue.
    pub fn fail(&self, why: String) {
        if let Some(reason) = self.state.note_failure(why) {
            self.driver.stop(reason);
        }
    }

    fn abandon(&self, tokens: Vec<RequestToken>, change: Option<ChangeToken>) {
        let own = tokens.into_iter().filter(|token| *token != RequestToken::OTHER);
        let aborts = own.map(|token| Notification::Abort(Cookie(token.0), Refused::ShuttingDown));
        let change = change.map(|token| Notification::AbortChange(Cookie(token.0), Refused::ShuttingDown));
        self.deliver(aborts.chain(change));
    }

    /// Whether the state on disk has `decree` already. The highest decree stands for a missing state.
    fn store_has(&self, decree: Decree) -> bool {
        (decree..Decree(u64::MAX)).contains(&self.state.stored.skips_through())
    }

    fn execute(&self, vote: &Vote, tokens: Vec<RequestToken>, change: Option<ChangeToken>) {
        let state = self.state;
        let decree = vote.decree();
        // After `rsl vouch`, the set can give a new request a decree that it has lost and the store has not.
        if !tokens.is_empty() && self.store_has(decree) {
            self.fail(format!(
                "the state is ahead of the log, and has other requests for decree {decree}. Keep that state, \
                 because it may have requests that nobody else has (see docs/RECOVERY.md#a-refused-store)"
            ));
            return self.abandon(tokens, change);
        }
        let save_state = self.execute_vote(vote, tokens, change);
        state.progress.remove_pending(1);
        if state.failure().is_some() {
            return;
        }
        assert_eq!(state.progress.executed(), decree, "one decree is executed at a time");
        state.progress.set_finished(decree);
        self.driver.finished(vote);
        state.finish(decree);
        if save_state {
            state.order.lock().await_save_decision(decree);
        }
        // The event is urgent only if the engine waits for it: for a checkpoint, for credit, or in an
        // election.
        let is_urgent = save_state || state.progress.awaits_credit() || !state.progress.is_stable();
        self.driver.post(Event::Executed { decree, save_state }, is_urgent);
    }

    /// Passes one decree to the application. Returns whether a request asked for a
    /// checkpoint [PROTO-136] [PROTO-137].
    fn execute_vote(&self, vote: &Vote, tokens: Vec<RequestToken>, change: Option<ChangeToken>) -> bool {
        let decree = vote.decree();
        if decree == self.state.progress.executed() {
            assert!(tokens.is_empty() && change.is_none(), "requests are executed once");
            return false;
        }
        let _lock = self.state.callbacks.exclusive();
        let save_state = self.execute_requests(vote, tokens);
        if let Some(members) = vote.reconfiguration() {
            let number = self.state.configuration.lock().number.saturating_add(1);
            let members = Arc::clone(members);
            self.change_configuration(
                Configuration { number, initial_decree: decree.next(), members },
                change,
            );
        }
        save_state
    }

    /// Executes the requests of the next decree. The sequence number advances before the first request.
    pub(super) fn execute_requests(&self, vote: &Vote, tokens: Vec<RequestToken>) -> bool {
        let state = self.state;
        let decree = vote.decree();
        // A replica that replays or catches up may never accept an entry of version 7 as its newest.
        if vote.link().is_some() {
            state.progress.note_pipelined();
        }
        let executed = state.progress.executed();
        assert!(decree.follows(executed), "decree {decree} cannot be executed after {executed}");
        assert!(tokens.is_empty() || tokens.len() == vote.request_count() as usize, "one token per request");
        state.progress.set_executed(decree);
        if vote.request_count() == 0 || decree <= state.stored.skips_through() {
            assert!(
                tokens.is_empty(),
                "a request of this run is chosen after the state that the run began with"
            );
            return false;
        }

        // The requests that were submitted here stop counting against the limit of the queue.
        let mut own_count = 0;
        let mut own_bytes = 0;
        for (token, request) in tokens.iter().zip(vote.request_slices()) {
            if *token != RequestToken::OTHER {
                own_count += 1;
                own_bytes += request.len() as u64;
            }
        }
        state.request_queue.release(own_count, own_bytes);

        let mut tokens = tokens.into_iter();
        let mut cookie = || {
            let own = tokens.next().filter(|token| *token != RequestToken::OTHER);
            own.map_or(Cookie::NONE, |token| Cookie(token.0))
        };
        state.stored.execute(decree, || self.host.execute(vote, &mut cookie))
    }

    /// Applies an executed reconfiguration. The application sees the new configuration inside the
    /// notification and afterwards [API-93].
    pub(super) fn change_configuration(&self, configuration: Configuration, change: Option<ChangeToken>) {
        *self.state.configuration.lock() = configuration;
        let cookie = change.map(|token| Cookie(token.0)).filter(|cookie| *cookie != Cookie::OPERATOR);
        self.host.notify(Notification::ConfigurationChanged(cookie.unwrap_or(Cookie::NONE)));
    }

    /// Reads a portion of votes from the log. The replica stops if a vote is unreadable or differs from the
    /// committed one: the log is damaged then, so the promises in it cannot be trusted [HARD-376] [V7-47].
    fn read_back(&self, first: Decree, last: Decree, disk: &dyn ExecutionDisk, now: Instant) -> Performed {
        let votes = match self.read_verified(first, last, disk) {
            Ok(votes) => votes,
            Err(why) => {
                self.state.order.lock().note_gap();
                tracing::error!(decree = first.0, why, "a chosen vote cannot be read from the log");
                self.driver
                    .stop(StopReason::LogFailed(format!("the vote of decree {first} cannot be read: {why}")));
                return Performed::Done;
            }
        };
        let bytes = votes.iter().map(|vote| vote.encoded().len() as u64).sum();
        let reached = votes.last().map_or(first, Vote::decree);
        let unread = if reached < last { Some((reached.next(), last)) } else { None };
        self.state.order.lock().read_back(votes, unread, now);
        Performed::ReadBack(bytes)
    }

    /// Reads a portion of votes that begins at `first`, and checks them against the hash of the history.
    fn read_verified(
        &self,
        first: Decree,
        last: Decree,
        disk: &dyn ExecutionDisk,
    ) -> Result<Vec<Vote>, String> {
        let votes = disk.read_votes(first, last, READ_BACK_BYTES).map_err(|error| error.to_string())?;
        if votes.first().map(Vote::decree) != Some(first) {
            return Err("the vote is not in the log".to_owned());
        }
        let is_other = |vote: &&Vote| self.state.history.lock().contradicts(vote);
        if let Some(other) = votes.iter().find(is_other).map(Vote::decree) {
            return Err(format!("the log has another entry than was committed in decree {other}"));
        }
        Ok(votes)
    }
}

#[cfg(all(test, not(rsl_loom)))]
mod tests;
