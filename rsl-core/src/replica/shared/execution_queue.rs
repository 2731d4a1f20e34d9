//! The queue between the loop and the threads that call the application in order.

use std::collections::VecDeque;

use parking_lot::Mutex;

use super::announcement::{Announcement, aborts};
use super::result::Refused;
use super::run::Shared;
use crate::engine::{Apply, ChangeToken, Fate, RequestToken, SaveRequest, Write};
use crate::threads::{Next, Signal};
use crate::types::{Decree, Instant};
use crate::wire::Vote;

/// A job for the execution thread.
#[derive(Debug)]
pub(crate) enum Job {
    /// Execute the next decree. It has waited since `since`.
    Execute { vote: Vote, tokens: Vec<RequestToken>, change: Option<ChangeToken>, since: Instant },
    /// Execute these decrees. Their votes are in the log [PROTO-135].
    ReadBack { first: Decree, last: Decree },
    /// Wait until the callback thread has announced this.
    Announce(Announcement),
    /// Call NotifyPrimaryRecovered.
    PrimaryRecovered,
    /// Call StateCopied.
    StateCopied(Decree),
}

impl Job {
    /// Whether the job executes a decree.
    pub(crate) const fn is_decree(&self) -> bool {
        matches!(self, Job::Execute { .. } | Job::ReadBack { .. })
    }
}

#[derive(Debug, Default)]
struct Queue {
    jobs: VecDeque<Job>,
    /// The size of the votes in `jobs`.
    bytes: u64,
    /// Checkpoints to save. Each is saved directly after its decree, before other jobs.
    saves: Vec<SaveRequest>,
    /// The executed decree that asked for a checkpoint. The next one waits until `Save` or `Release` names it.
    asked: Option<Decree>,
    /// Whether the thread must start no further decree until the promotion is announced or cancelled [PROTO-129].
    hold: bool,
    /// Whether this replica is primary after all queued jobs.
    primary: bool,
    /// Whether the loop has ended. Nothing waits for the engine's word then.
    is_engine_gone: bool,
    /// Whether the thread ends after the queued jobs.
    stopping: bool,
    /// Whether it has ended. That is early after a panic.
    has_ended: bool,
    /// The announcements whose turn it is. The callback thread takes them.
    due: Vec<Announcement>,
    /// How many announcements were queued, have become due, and were made. Execution waits while one is due.
    queued: u64,
    reached: u64,
    announced: u64,
    /// Whether the application has been told that this term's recovery is over.
    is_recovered: bool,
}

/// The queue between the loop and the execution thread. Jobs run in order, with two exceptions: saves come first
/// [XFER-33] [XFER-35], and a promotion is announced before further decrees [PROTO-129].
#[derive(Debug)]
pub(crate) struct ExecutionQueue {
    queue: Mutex<Queue>,
    pub(crate) changed: Signal,
    /// Wakes the callback thread when announcements are due.
    pub(crate) due: Signal,
    /// If the votes in memory exceed this size, further votes stay on disk [PROTO-134].
    limit: u64,
}

impl ExecutionQueue {
    pub(crate) fn new(limit: u64) -> ExecutionQueue {
        ExecutionQueue { queue: Mutex::default(), changed: Signal::default(), due: Signal::default(), limit }
    }

    /// Adds the jobs of a turn. Also opens or closes the admission when the role changes. If there are announcements among
    /// them, returns the number of the last one.
    pub(crate) fn submit(&self, shared: &Shared, work: impl IntoIterator<Item = Apply>) -> Option<u64> {
        let now = shared.clock.now();
        let mut queue = self.queue.lock();
        let before = queue.queued;
        for apply in work {
            match apply {
                Apply::Execute { vote, tokens, change } => {
                    shared.progress.add_pending(1);
                    // A vote that is not in the log yet is in memory anyway.
                    let limit = if shared.progress.is_logged(vote.decree()) { self.limit } else { u64::MAX };
                    queue.push_vote(vote, tokens, change, now, limit);
                }
                Apply::Abort { token, reason } => {
                    queue.announce(Announcement::Abort { token, why: reason.into() });
                }
                Apply::AbortChange { token, reason } => {
                    queue.announce(Announcement::AbortChange { token, why: reason.into() });
                }
                Apply::Hold(hold) => queue.hold = hold,
                Apply::Status { is_primary: true } => {
                    shared.admission.open();
                    queue.promoted();
                }
                Apply::Status { is_primary: false } => {
                    // Requests are refused from here on. Those that did not reach the engine are aborted like the
                    // others, before the notification [API-80] [API-105].
                    for command in shared.admission.close() {
                        aborts(command, Refused::NotPrimary)
                            .into_iter()
                            .for_each(|abort| queue.announce(abort));
                    }
                    queue.primary = false;
                    queue.is_recovered = false;
                    shared.progress.demoted();
                    queue.announce(Announcement::Status(false));
                }
                Apply::PrimaryRecovered => queue.jobs.push_back(Job::PrimaryRecovered),
                Apply::StateCopied { decree } => queue.state_copied(decree),
                Apply::MembersPersisted => queue.announce(Announcement::MembersPersisted),
                Apply::Save(request) => {
                    queue.answered(request.at);
                    queue.saves.push(request);
                }
                Apply::Release { decree } => queue.answered(decree),
            }
        }
        let last = (queue.queued > before).then_some(queue.queued);
        drop(queue);
        self.changed.notify_one();
        last
    }

    /// Aborts forwarded requests. Returns the number of the last announcement, if there are any.
    pub(crate) fn give_back(&self, writes: Vec<(Write, Fate)>) -> Option<u64> {
        let mut queue = (!writes.is_empty()).then(|| self.queue.lock())?;
        for (write, fate) in writes {
            queue.announce(Announcement::Abort { token: write.token, why: fate.into() });
        }
        self.changed.notify_one();
        Some(queue.queued)
    }

    /// Further votes are in the log.
    pub(crate) fn logged(&self) {
        drop(self.queue.lock());
        self.changed.notify_one();
    }

    /// For the callback thread: waits until announcements are due, and lets `announce` make them, until that with the number
    /// `last` is made. A task returns false when it has to wait.
    pub(crate) fn announce(&self, last: u64, mut announce: impl FnMut(Vec<Announcement>)) -> bool {
        let mut queue = self.queue.lock();
        while queue.announced < last {
            if queue.has_ended {
                queue.reach_all();
            }
            if !queue.due.is_empty() {
                let (due, reached) = (std::mem::take(&mut queue.due), queue.reached);
                drop(queue);
                announce(due);
                self.queue.lock().announced = reached;
                self.changed.notify_one();
                queue = self.queue.lock();
            } else if !self.due.wait(&mut queue) {
                return false;
            }
        }
        true
    }

    /// The announcements that are left when the execution thread has ended.
    pub(crate) fn take_announcements(&self) -> Vec<Announcement> {
        let mut queue = self.queue.lock();
        queue.reach_all();
        std::mem::take(&mut queue.due)
    }

    /// The execution thread has ended. Announcements do not wait for it any more.
    pub(crate) fn ended(&self) {
        self.queue.lock().has_ended = true;
        self.due.notify_one();
    }

    /// The application has been told that the recovery of the primary is over.
    pub(crate) fn recovered(&self) {
        let mut queue = self.queue.lock();
        queue.is_recovered = queue.primary;
    }

    /// Whether the application has heard all about its role, which is that of a primary or not.
    pub(crate) fn is_told(&self, is_primary: bool) -> bool {
        let queue = self.queue.lock();
        queue.announced == queue.queued && (queue.is_recovered || !is_primary)
    }

    /// Puts votes from the log in front of all other jobs. `rest`: the decrees after them that are still only there.
    pub(crate) fn read_back(&self, votes: Vec<Vote>, rest: Option<(Decree, Decree)>, since: Instant) {
        let mut queue = self.queue.lock();
        if let Some((first, last)) = rest {
            queue.jobs.push_front(Job::ReadBack { first, last });
        }
        for vote in votes.into_iter().rev() {
            queue.bytes += vote.encoded().len() as u64;
            queue.jobs.push_front(Job::Execute { vote, tokens: Vec::new(), change: None, since });
        }
    }

    /// The loop has ended. Execution goes on to the announcements that come before the end of the replica.
    pub(crate) fn engine_gone(&self) {
        self.queue.lock().is_engine_gone = true;
        self.changed.notify_one();
    }

    /// Ends the thread after the queued jobs.
    pub(crate) fn stop(&self) {
        self.queue.lock().stopping = true;
        self.changed.notify_one();
    }

    /// The number of waiting jobs.
    #[cfg(test)]
    pub(crate) fn queued(&self) -> usize {
        self.queue.lock().jobs.len()
    }

    /// Records that `decree` asked for a checkpoint. The thread then waits until `Save` or `Release` names it.
    pub(crate) fn ask(&self, decree: Decree) {
        self.queue.lock().asked = Some(decree);
    }

    /// Waits for the next step after the decree `executed`. A decree waits until it `may_run`, or the loop has ended.
    pub(crate) fn next(&self, executed: Decree, may_run: impl Fn(Decree) -> bool) -> Next<Step> {
        let mut queue = self.queue.lock();
        loop {
            if queue.stopping || queue.is_engine_gone {
                queue.hold = false;
                queue.asked = None;
                queue.saves.clear();
            }
            let is_announcing = queue.announced < queue.reached && !queue.stopping;
            if !is_announcing && let Some(due) = queue.saves.iter().position(|save| save.at <= executed) {
                let save = queue.saves.remove(due);
                let next = queue.jobs.iter().find(|job| job.is_decree()).map(|job| match job {
                    Job::Execute { vote, .. } => NextVote::Known(vote.clone()),
                    _ => NextVote::OnDisk,
                });
                return Next::Work(Step::Save(save, next));
            }
            if queue.reach() {
                self.due.notify_one();
                continue;
            }
            // Only decrees wait for the engine. Its word on a checkpoint may need a question that follows an announcement.
            let waits = queue.hold || queue.asked.is_some();
            let is_early =
                matches!(queue.jobs.front(), Some(Job::Execute { vote, .. }) if !may_run(vote.decree()));
            let has_loop = !queue.stopping && !queue.is_engine_gone;
            let held = (waits && queue.jobs.front().is_some_and(Job::is_decree)) || (is_early && has_loop);
            if !held
                && !is_announcing
                && let Some(job) = queue.jobs.pop_front()
            {
                if let Job::Execute { vote, .. } = &job {
                    queue.bytes -= vote.encoded().len() as u64;
                }
                return Next::Work(if queue.stopping { Step::Last(job) } else { Step::Job(job) });
            }
            if queue.stopping {
                return Next::End;
            }
            if !self.changed.wait(&mut queue) {
                return Next::Nothing;
            }
        }
    }
}

impl Queue {
    fn announce(&mut self, announcement: Announcement) {
        self.queued += 1;
        self.jobs.push_back(Job::Announce(announcement));
    }

    /// Makes the announcements at the front due. Returns whether there were any.
    fn reach(&mut self) -> bool {
        let before = self.reached;
        while let Some(Job::Announce(next)) = self.jobs.pop_front_if(|job| matches!(job, Job::Announce(_))) {
            self.due.push(next);
            self.reached += 1;
        }
        self.reached > before
    }

    /// Makes all announcements due, and drops the jobs that nobody will do.
    fn reach_all(&mut self) {
        self.jobs.retain(|job| matches!(job, Job::Announce(_)));
        self.reach();
    }

    /// Keeps the vote in memory, or records that it must be read from the log. The log is used if the memory limit is
    /// reached or the previous vote is not in memory either. Votes with tokens and votes of a primary always stay in
    /// memory [PROTO-134] [HARD-335].
    fn push_vote(
        &mut self,
        vote: Vote,
        tokens: Vec<RequestToken>,
        change: Option<ChangeToken>,
        since: Instant,
        limit: u64,
    ) {
        let decree = vote.decree();
        if tokens.is_empty() && change.is_none() && !self.primary {
            match self.jobs.back_mut() {
                Some(Job::ReadBack { last, .. }) if decree.follows(*last) && limit < u64::MAX => {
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

    /// Announces the promotion before the waiting decrees, but after the jobs that end an earlier term.
    fn promoted(&mut self) {
        self.hold = false;
        self.primary = true;
        let at = self.jobs.iter().rposition(|job| !job.is_decree()).map_or(0, |last| last + 1);
        self.queued += 1;
        self.jobs.insert(at, Job::Announce(Announcement::Status(true)));
    }

    /// Handles the engine's decision about a decree that asked for a checkpoint.
    fn answered(&mut self, decree: Decree) {
        self.asked.take_if(|asked| *asked == decree);
    }

    /// Adds a StateCopied notification. If two are pending, only the newer one is delivered [XFER-25].
    fn state_copied(&mut self, decree: Decree) {
        self.jobs.retain(|job| !matches!(job, Job::StateCopied(_)));
        self.jobs.push_back(Job::StateCopied(decree));
    }
}

/// The next step of the execution thread.
#[derive(Debug)]
pub(crate) enum Step {
    /// Save a checkpoint. The second value is the next vote, if the queue knows it.
    Save(SaveRequest, Option<NextVote>),
    /// The next job.
    Job(Job),
    /// A job while the replica ends.
    Last(Job),
}

/// The first vote in the queue.
#[derive(Debug)]
pub(crate) enum NextVote {
    Known(Vote),
    OnDisk,
}
