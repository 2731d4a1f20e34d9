//! The order in which the application executes decrees, saves its state and is notified.
//!
//! The event loop queues jobs with `submit`. The execution thread asks `next` for its next step, and the
//! callback thread takes the notifications that have become *due*, which means that all earlier jobs are
//! done. A *gap* is a decree that could not be executed. All later decrees are then abandoned.

mod invariants;

use std::collections::VecDeque;

use super::notification::{Notification, aborts};
use crate::engine::{Apply, ChangeToken, Command, Fate, RequestToken, SaveRequest, Write};
use crate::shared::{Cookie, NodeState, Refused};
use crate::types::{Decree, Instant};
use crate::wire::Vote;

/// While the replica is fetching log entries, it postpones the execution of the newest ones, up to this many
/// bytes.
const READ_AHEAD_BYTES: u64 = 4 << 20;

#[derive(Debug)]
enum Job {
    /// Execute the next decree. `since` is the time at which the decree was queued.
    Execute {
        vote: Vote,
        tokens: Vec<RequestToken>,
        change: Option<ChangeToken>,
        since: Instant,
    },
    /// Execute these decrees. Their votes are in the log [PROTO-135].
    ReadBack {
        first: Decree,
        last: Decree,
    },
    /// Wait until the callback thread has delivered this notification.
    Notify(Notification),
    PrimaryRecovered,
    StateCopied(Decree),
}

impl Job {
    const fn is_decree(&self) -> bool {
        matches!(self, Job::Execute { .. } | Job::ReadBack { .. })
    }
}

/// One piece of work for [`Executor::perform`](crate::execution::Executor::perform).
#[derive(Debug)]
pub enum Step {
    /// Execute the next decree.
    Execute {
        /// The chosen vote.
        vote: Vote,
        /// One token for each request, if any of the requests was submitted at this replica.
        tokens: Vec<RequestToken>,
        /// The token of a change of the members that was submitted at this replica.
        change: Option<ChangeToken>,
        /// When the decree entered the queue.
        since: Instant,
    },
    /// Give up a decree that cannot be executed. Abort its requests and its membership change, if they were
    /// submitted at this replica.
    Abandon(Vec<RequestToken>, Option<ChangeToken>),
    /// Read the votes of this range of decrees, both ends included, from the log.
    ReadBack(Decree, Decree),
    /// Save a checkpoint. The second field is the log entry that follows the checkpoint, if the queue has
    /// that entry.
    Save(SaveRequest, Option<NextVote>),
    /// Call NotifyPrimaryRecovered.
    PrimaryRecovered,
    /// Call StateCopied.
    StateCopied(Decree),
}

/// The first vote in the queue.
#[derive(Debug)]
pub enum NextVote {
    /// The vote is in memory.
    Known(Vote),
    /// The vote has to be read from the log.
    OnDisk,
}

/// What the execution thread does next.
#[derive(Debug)]
pub enum Due {
    /// The thread performs this step.
    Step(Step),
    /// The thread copies the state from another member, see
    /// [`Executor::state_request`](crate::execution::Executor::state_request).
    CopyState,
    /// Notifications are ready. The execution thread wakes the callback thread, and then asks the queue for
    /// work again.
    Notifications,
    /// The thread waits for a change of the queue.
    Nothing,
    /// The thread ends.
    End,
}

/// The thread that is currently performing a step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Performer {
    #[default]
    Nobody,
    ExecutionThread,
    Loop,
}

/// The job queue between the event loop and the application. Jobs run in order, with two exceptions.
/// Checkpoint saves run first [XFER-33] [XFER-35]. If the replica becomes primary, the application is
/// notified before any further decree is executed [PROTO-129].
#[derive(Debug, Default)]
pub struct ExecutionOrder {
    jobs: VecDeque<Job>,
    /// The thread that is performing the current step. At most one step runs at a time.
    performer: Performer,
    /// The size of the votes in `jobs`. If it exceeds the limit, further votes stay on disk [PROTO-134].
    bytes: u64,
    limit: u64,
    /// The last decree that was queued. Invariant: it never falls.
    newest: Decree,
    /// Checkpoints to save. Each is saved directly after its decree, before other jobs.
    saves: Vec<SaveRequest>,
    /// A snapshot is being written. The next save waits, so that the engine gets the results in order.
    is_saving_snapshot: bool,
    /// The executed decree that asked for a checkpoint. Execution waits until the engine sends `Save` or
    /// `Release` for that decree.
    awaits_save_decision: Option<Decree>,
    /// Whether execution is paused until this replica's promotion to primary is announced or
    /// cancelled [PROTO-129].
    awaits_promotion: bool,
    /// True while log entries are being fetched from another member. Execution then stays behind the fetch,
    /// because a later entry may say that a command in an earlier entry must be skipped [V7-52].
    reads_ahead: bool,
    /// Whether a decree was skipped or has failed. No later decree is executed then.
    has_gap: bool,
    /// True if the most recently queued role change makes this replica primary.
    is_primary: bool,
    /// Whether the loop has ended. No job then waits for a decision of the engine.
    is_engine_gone: bool,
    /// Whether the thread ends after the queued jobs.
    is_stopping: bool,
    /// Whether the execution thread has ended. After a panic it ends before its jobs are done.
    has_ended: bool,
    /// The commands that the request queue accepted, but that did not reach the engine before it stopped.
    unsubmitted: Vec<Command>,
    /// The notifications that are due. The callback thread takes them.
    due_notifications: Vec<Notification>,
    /// The numbers of notifications that were queued, that have become due, and that were delivered.
    /// Execution waits until all due notifications are delivered.
    queued_count: u64,
    due_count: u64,
    delivered_count: u64,
    /// Whether the application has received `PrimaryRecovered` since this replica last became primary.
    is_recovered: bool,
}

impl ExecutionOrder {
    pub(crate) fn new(limit: u64) -> ExecutionOrder {
        ExecutionOrder { limit, ..ExecutionOrder::default() }
    }

    /// Queues the jobs from one loop iteration, and opens or closes the request queue when the role changes.
    /// Returns the number of the last notification among these jobs, if there is any.
    pub fn submit(
        &mut self,
        state: &NodeState,
        now: Instant,
        work: impl IntoIterator<Item = Apply>,
    ) -> Option<u64> {
        let before = self.queued_count;
        for apply in work {
            match apply {
                Apply::Execute { vote, tokens, change } => {
                    assert!(vote.decree() >= self.newest, "decrees are queued in order [PROTO-138]");
                    self.newest = vote.decree();
                    state.progress.add_pending(1);
                    let is_logged = state.progress.is_logged(vote.decree());
                    self.push_vote(vote, tokens, change, now, is_logged);
                }
                Apply::Abort { token, reason } => {
                    self.notify(Notification::Abort(Cookie(token.0), reason.into()))
                }
                Apply::AbortChange { token, reason } => {
                    self.notify(Notification::AbortChange(Cookie(token.0), reason.into()));
                }
                Apply::Hold(hold) => self.awaits_promotion = hold,
                Apply::Status { is_primary: true } => {
                    state.request_queue.open();
                    self.promoted();
                }
                Apply::Status { is_primary: false } => self.demoted(state),
                Apply::PrimaryRecovered => self.jobs.push_back(Job::PrimaryRecovered),
                Apply::StateCopied { decree } => self.state_copied(decree),
                Apply::MembersPersisted => {
                    self.notify(Notification::StateSaved(Decree::ZERO));
                    self.notify(Notification::ConfigurationChanged(Cookie::NONE));
                }
                Apply::Save(request) => {
                    self.note_save_decision(request.at);
                    self.saves.push(request);
                }
                Apply::Release { decree } => self.note_save_decision(decree),
            }
        }
        (self.queued_count > before).then_some(self.queued_count)
    }

    /// Handles the loss of the primary role by closing the request queue. Requests that have not reached the
    /// engine are aborted too, before the application is notified of the demotion [API-80] [API-105].
    fn demoted(&mut self, state: &NodeState) {
        for abort in aborts(state.request_queue.close(), Refused::NotPrimary) {
            self.notify(abort);
        }
        self.is_primary = false;
        self.is_recovered = false;
        state.progress.demoted();
        self.notify(Notification::Status(false));
    }

    /// Records whether votes are being fetched. The caller must wake the execution thread afterwards.
    pub(crate) const fn set_reading_ahead(&mut self, yes: bool) {
        self.reads_ahead = yes;
    }

    /// Queues abort notifications for forwarded requests. Returns the sequence number of the last
    /// notification, or `None` if there are no requests.
    pub fn give_back(&mut self, writes: Vec<(Write, Fate)>) -> Option<u64> {
        let before = self.queued_count;
        for (write, fate) in writes {
            self.notify(Notification::Abort(Cookie(write.token.0), fate.into()));
        }
        (self.queued_count > before).then_some(self.queued_count)
    }

    /// Decides what the execution thread does next. The thread calls this after it has finished its last
    /// step.
    pub fn next(&mut self, state: &NodeState) -> Due {
        if self.performer == Performer::Loop {
            return Due::Nothing;
        }
        let due = self.decide(state);
        self.check_invariants();
        self.performer =
            if matches!(due, Due::Nothing) { Performer::Nobody } else { Performer::ExecutionThread };
        due
    }

    fn check_invariants(&self) {
        assert!(self.delivered_count <= self.due_count, "a notification is delivered only when it is due");
        assert!(self.due_count <= self.queued_count, "only queued notifications become due");
        assert!(self.bytes == 0 || !self.jobs.is_empty(), "only queued votes count against the limit");
    }

    /// Lets the loop perform the next step, if that step only executes requests on a state in memory and the
    /// execution thread is idle. The loop must call [`take_back`](Self::take_back) afterwards.
    pub fn lend(&mut self, state: &NodeState) -> Option<Step> {
        let is_plain =
            matches!(self.jobs.front(), Some(Job::Execute { vote, .. }) if vote.reconfiguration().is_none());
        if self.performer != Performer::Nobody || !is_plain || self.has_work_besides_jobs(state) {
            return None;
        }
        // The event loop must not block. Execution may wait for a store, for the file `execution.txt`, or for
        // the end of a transfer without a snapshot.
        let may_block =
            state.stored.is_on() || state.service.execution_record.is_watching() || state.stored.is_sending();
        if may_block {
            return None;
        }
        // The first queued job is next in line, but `decide` may still hold it back.
        let Due::Step(step) = self.decide(state) else { return None };
        self.performer = Performer::Loop;
        Some(step)
    }

    /// Ends a step that the event loop has performed after [`lend`](Self::lend). If the step did not
    /// complete, no further decree is executed.
    pub fn take_back(&mut self, is_whole: bool) {
        assert_eq!(self.performer, Performer::Loop, "only a lent step comes back");
        self.performer = Performer::Nobody;
        self.has_gap |= !is_whole;
    }

    /// Whether the execution thread may have something to do.
    #[must_use]
    pub fn has_work(&self, state: &NodeState) -> bool {
        !self.jobs.is_empty() || self.has_work_besides_jobs(state)
    }

    fn has_work_besides_jobs(&self, state: &NodeState) -> bool {
        !self.saves.is_empty() || !self.has_loop() || state.progress.lacks_state()
    }

    /// Chooses the next work, in this order of priority: copying a missing state, a save, the notifications
    /// at the front of the queue, and the first job.
    fn decide(&mut self, state: &NodeState) -> Due {
        if !self.has_loop() {
            self.stop_waiting_for_engine();
        }
        self.has_gap |= state.failure().is_some() || state.service.is_abandoned();
        if state.progress.lacks_state() && !self.has_gap {
            if self.has_loop() {
                return Due::CopyState;
            }
            // No copy can arrive any more, so the queued decrees are abandoned below.
            self.has_gap = true;
        }

        let awaits_delivery = self.delivered_count < self.due_count && !self.is_stopping;
        let executed = state.progress.executed();
        let due_save = self.saves.iter().position(|save| save.at <= executed);
        if !awaits_delivery && let Some(index) = due_save {
            if self.is_saving_snapshot {
                return Due::Nothing;
            }
            return Due::Step(Step::Save(self.saves.remove(index), self.next_vote()));
        }
        if self.make_front_due() {
            return Due::Notifications;
        }

        // Hold back decrees only. Holding back a notification could deadlock: the engine's checkpoint
        // decision may depend on a callback that is queued after the notification.
        let holds_decrees =
            self.awaits_promotion || self.awaits_save_decision.is_some() || self.is_close_to_fetch();
        let is_held = holds_decrees && self.jobs.front().is_some_and(Job::is_decree);
        let is_ahead_of_log = self.would_get_ahead_of_log(state);
        let awaits_log = is_ahead_of_log && self.has_loop();
        let must_wait = is_held || awaits_log || awaits_delivery;
        if !must_wait && let Some(job) = self.jobs.pop_front() {
            // Without the loop, the vote will never reach the log.
            self.has_gap |= is_ahead_of_log;
            return Due::Step(self.step_for(job));
        }
        if self.is_stopping { Due::End } else { Due::Nothing }
    }

    /// Drops the waits and the saves that need the engine, which has ended.
    fn stop_waiting_for_engine(&mut self) {
        self.awaits_promotion = false;
        self.awaits_save_decision = None;
        // If a fetch of log entries was interrupted, the next entry might have been an instruction to skip a
        // queued command. The queued decrees are therefore not executed until the replica restarts.
        if self.reads_ahead {
            self.reads_ahead = false;
            self.has_gap = true;
        }
        self.saves.clear();
    }

    fn next_vote(&self) -> Option<NextVote> {
        self.jobs.iter().find(|job| job.is_decree()).map(|job| match job {
            Job::Execute { vote, .. } => NextVote::Known(vote.clone()),
            _ => NextVote::OnDisk,
        })
    }

    /// Whether execution must wait in order to stay behind a running fetch (see `reads_ahead`).
    fn is_close_to_fetch(&self) -> bool {
        // The queue does not grow without limit for this purpose.
        let has_long_backlog = self.bytes >= self.limit.min(READ_AHEAD_BYTES)
            || matches!(self.jobs.back(), Some(Job::ReadBack { .. }));
        self.reads_ahead && !has_long_backlog
    }

    /// Whether the next job would bring a state on disk ahead of the log. The replica would refuse to restart
    /// with such a state.
    fn would_get_ahead_of_log(&self, state: &NodeState) -> bool {
        let Some(Job::Execute { vote, .. }) = self.jobs.front() else { return false };
        state.stored.is_on() && !state.progress.is_logged(vote.decree())
    }

    fn step_for(&mut self, job: Job) -> Step {
        match job {
            Job::Execute { vote, tokens, change, since } => {
                self.bytes -= vote.encoded().len() as u64;
                if self.has_gap {
                    Step::Abandon(tokens, change)
                } else {
                    Step::Execute { vote, tokens, change, since }
                }
            }
            Job::ReadBack { first, last } => {
                // During shutdown, votes that are only on disk are not executed, nor are the decrees after
                // them [HARD-349].
                self.has_gap |= self.is_stopping;
                if self.has_gap { Step::Abandon(Vec::new(), None) } else { Step::ReadBack(first, last) }
            }
            Job::PrimaryRecovered if self.has_gap => Step::Abandon(Vec::new(), None),
            Job::PrimaryRecovered => Step::PrimaryRecovered,
            Job::StateCopied(decree) => Step::StateCopied(decree),
            Job::Notify(_) => unreachable!("notifications at the front have become due"),
        }
    }

    /// Takes the notifications that are ready for the callback thread. Also returns the sequence number of
    /// the last one, which the thread passes to [`delivered`](Self::delivered) afterwards.
    pub fn take_due(&mut self) -> Option<(Vec<Notification>, u64)> {
        if self.has_ended {
            self.make_all_due();
        }
        if self.due_notifications.is_empty() {
            return None;
        }
        Some((std::mem::take(&mut self.due_notifications), self.due_count))
    }

    /// Records that the application has received the notifications up to this number.
    pub const fn delivered(&mut self, last: u64) {
        assert!(last >= self.delivered_count, "notifications are delivered in order");
        self.delivered_count = last;
    }

    /// Whether the application has received the notification with this number.
    #[must_use]
    pub const fn is_delivered(&self, number: u64) -> bool {
        self.delivered_count >= number
    }

    /// Whether the application has received all notifications. If `is_primary` is true, it must also have
    /// received `PrimaryRecovered`.
    #[must_use]
    pub const fn is_told(&self, is_primary: bool) -> bool {
        self.delivered_count == self.queued_count && (self.is_recovered || !is_primary)
    }

    /// The number of waiting jobs.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.jobs.len()
    }

    /// Records that the event loop has ended. Execution continues, so that the notifications queued before
    /// the stop are still delivered.
    pub fn engine_gone(&mut self, state: &NodeState) {
        state.progress.set_lease(None);
        self.is_engine_gone = true;
    }

    /// Refuses further requests, and ends the execution thread after the queued jobs.
    pub fn stop(&mut self, state: &NodeState) {
        self.unsubmitted.extend(state.request_queue.shut_down());
        self.is_stopping = true;
    }

    /// Records that the execution thread has ended, so that notifications do not wait for it.
    pub const fn ended(&mut self) {
        self.has_ended = true;
    }

    /// Returns the notifications that remain after the execution thread has ended. Adds an `Abort`
    /// notification for each request that has not reached the engine [PROTO-168].
    pub fn take_last(&mut self, state: &NodeState) -> Vec<Notification> {
        self.make_all_due();
        let mut notifications = std::mem::take(&mut self.due_notifications);
        notifications.extend(aborts(std::mem::take(&mut self.unsubmitted), Refused::ShuttingDown));
        let unsent = state.request_queue.take_writes().into_iter();
        notifications
            .extend(unsent.map(|write| Notification::Abort(Cookie(write.token.0), Refused::NotForwarded)));
        notifications
    }

    /// Records that the application has received the `PrimaryRecovered` notification.
    pub(crate) const fn recovered(&mut self) {
        self.is_recovered = self.is_primary;
    }

    /// Queues votes from the log before all other jobs. `unread` is the range of later decrees that are still
    /// only on disk.
    pub(crate) fn read_back(&mut self, votes: Vec<Vote>, unread: Option<(Decree, Decree)>, since: Instant) {
        if let Some((first, last)) = unread {
            self.jobs.push_front(Job::ReadBack { first, last });
        }
        for vote in votes.into_iter().rev() {
            self.bytes += vote.encoded().len() as u64;
            self.jobs.push_front(Job::Execute { vote, tokens: Vec::new(), change: None, since });
        }
    }

    /// Records that a decree cannot be executed, so that no later decree is executed either.
    pub(crate) const fn note_gap(&mut self) {
        self.has_gap = true;
    }

    pub(crate) const fn has_gap(&self) -> bool {
        self.has_gap
    }

    pub(crate) const fn has_loop(&self) -> bool {
        !self.is_stopping && !self.is_engine_gone
    }

    /// Returns true if no decree can be executed during the current save, because execution has stopped or a
    /// second save is queued.
    #[must_use]
    pub fn stands_at_save(&self) -> bool {
        !self.saves.is_empty() || !self.has_loop() || self.has_gap
    }

    pub(crate) const fn set_saving_snapshot(&mut self, yes: bool) {
        self.is_saving_snapshot = yes;
    }

    /// Records that the application asked for a checkpoint while executing `decree`. The execution thread
    /// then waits until the engine replies with `Save` or `Release` for that decree.
    pub(crate) const fn await_save_decision(&mut self, decree: Decree) {
        self.awaits_save_decision = Some(decree);
    }

    fn notify(&mut self, notification: Notification) {
        self.queued_count += 1;
        self.jobs.push_back(Job::Notify(notification));
    }

    /// Marks the notifications at the front of the queue as due. Returns whether there were any.
    fn make_front_due(&mut self) -> bool {
        let before = self.due_count;
        while let Some(Job::Notify(next)) = self.jobs.pop_front_if(|job| matches!(job, Job::Notify(_))) {
            self.due_notifications.push(next);
            self.due_count += 1;
        }
        self.due_count > before
    }

    /// Makes all notifications due, and drops all other jobs.
    fn make_all_due(&mut self) {
        // After a panic of the execution thread, the loop may still run for a moment, and must not execute a
        // later decree.
        self.has_gap |= self.jobs.iter().any(Job::is_decree);
        self.jobs.retain(|job| matches!(job, Job::Notify(_)));
        self.bytes = 0;
        self.make_front_due();
    }

    /// Keeps the vote in memory, or records that it must be read from the log. The log is used if the memory
    /// limit is reached or the previous vote is not in memory either. Votes with tokens and votes of a
    /// primary always stay in memory [PROTO-134] [HARD-335].
    fn push_vote(
        &mut self,
        vote: Vote,
        tokens: Vec<RequestToken>,
        change: Option<ChangeToken>,
        since: Instant,
        is_logged: bool,
    ) {
        let decree = vote.decree();
        // The memory limit does not apply to a vote that is not in the log yet, because that vote is in
        // memory anyway.
        let limit = if is_logged { self.limit } else { u64::MAX };
        let is_limited = limit < u64::MAX;
        let has_local_caller = !tokens.is_empty() || change.is_some();
        if !has_local_caller && !self.is_primary {
            match self.jobs.back_mut() {
                Some(Job::ReadBack { last, .. }) if decree.follows(*last) && is_limited => {
                    *last = decree;
                    return;
                }
                _ if self.bytes >= limit => {
                    self.jobs.push_back(Job::ReadBack { first: decree, last: decree });
                    return;
                }
                _ => {}
            }
        }
        self.bytes += vote.encoded().len() as u64;
        self.jobs.push_back(Job::Execute { vote, tokens, change, since });
    }

    /// Queues the notification that this replica has become primary. It goes before the waiting decrees, but
    /// after the jobs that end this replica's previous term as primary.
    fn promoted(&mut self) {
        self.awaits_promotion = false;
        self.is_primary = true;
        let index = self.jobs.iter().rposition(|job| !job.is_decree()).map_or(0, |last| last + 1);
        self.queued_count += 1;
        self.jobs.insert(index, Job::Notify(Notification::Status(true)));
    }

    /// Handles the engine's decision about a decree that asked for a checkpoint.
    fn note_save_decision(&mut self, decree: Decree) {
        if self.awaits_save_decision == Some(decree) {
            self.awaits_save_decision = None;
        }
    }

    /// Adds a StateCopied notification. If two are pending, only the newer one is delivered [XFER-25].
    fn state_copied(&mut self, decree: Decree) {
        self.jobs.retain(|job| !matches!(job, Job::StateCopied(_)));
        self.jobs.push_back(Job::StateCopied(decree));
    }
}

#[cfg(all(test, not(rsl_loom)))]
mod tests;
