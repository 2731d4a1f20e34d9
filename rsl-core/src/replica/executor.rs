//! The execution thread: calls the application for everything that must happen in order.

use std::collections::VecDeque;
use std::io;
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;

use super::shared::Shared;
use super::{Cookie, Execution, Refused, StateMachine};
use crate::engine::{
    AbortReason, Apply, ChangeToken, Command, Input, RequestToken, Role, SaveOutcome, SaveRequest,
};
use crate::storage::SaveAnswer;
use crate::threads::{Next, Signal};
use crate::types::{Configuration, Decree, Instant};
use crate::wire::Vote;

/// Chosen votes that were left on disk are read in portions of this size [PROTO-135].
const READ_BACK: u64 = 1 << 20;

/// The disk operations that the execution thread needs.
pub(super) trait ExecutionDisk: Send {
    /// Saves a checkpoint with `next_vote` in its header. `write` makes the application write its state. When
    /// this returns `Saved::Done`, the file is verified and durable under its final name.
    fn save(
        &mut self,
        request: &SaveRequest,
        next_vote: &Vote,
        write: &mut dyn FnMut(&mut dyn Write) -> SaveAnswer,
    ) -> Saved;

    /// Reads the votes of consecutive decrees from `first` to at most `last`. Returns at least one vote, and about
    /// `bytes` bytes of votes if there are more. If the log contains several votes for a decree, the last one counts.
    fn read_votes(&mut self, first: Decree, last: Decree, bytes: u64) -> io::Result<Vec<Vote>>;

    /// The path of the checkpoint of a decree.
    fn checkpoint_path(&self, decree: Decree) -> PathBuf;
}

/// The result of saving a checkpoint.
#[derive(Debug)]
pub(super) enum Saved {
    /// The checkpoint is saved.
    Done {
        /// Its size in bytes.
        size: u64,
    },
    /// The application declined.
    Refused,
    /// The state could not be written or verified. The implementation has reported the error [HARD-361] [HARD-362].
    Failed,
}

/// A job for the execution thread.
#[derive(Debug)]
enum Job {
    /// Execute the next decree. It has waited since `since`.
    Execute { vote: Vote, tokens: Vec<RequestToken>, change: Option<ChangeToken>, since: Instant },
    /// Execute these decrees. Their votes are in the log [PROTO-135].
    ReadBack { first: Decree, last: Decree },
    /// Abort a request.
    Abort { token: RequestToken, why: Refused },
    /// Abort a configuration change.
    AbortChange { token: ChangeToken, why: Refused },
    /// Call NotifyStatus.
    Status(bool),
    /// Call NotifyPrimaryRecovered.
    PrimaryRecovered,
    /// Call StateCopied.
    StateCopied(Decree),
    /// Call StateSaved and NotifyConfigurationChanged for a bootstrap.
    MembersPersisted,
}

impl Job {
    /// Whether the job executes a decree.
    const fn is_decree(&self) -> bool {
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
    /// The executed decree that asked for a checkpoint. The thread waits until `Save` or `Release` names it.
    asked: Option<Decree>,
    /// Whether the thread must start no further decree until the promotion is announced or cancelled [PROTO-129].
    hold: bool,
    /// Whether this replica is primary after all queued jobs.
    primary: bool,
    /// Whether the thread ends after the queued jobs.
    stopping: bool,
}

/// The queue between the loop and the execution thread. Jobs run in order, with two exceptions: saves come first
/// [XFER-33] [XFER-35], and a promotion is announced before further decrees [PROTO-129].
#[derive(Debug)]
pub(super) struct ExecutionQueue {
    queue: Mutex<Queue>,
    pub(super) changed: Signal,
    /// If the votes in memory exceed this size, further votes stay on disk [PROTO-134].
    limit: u64,
}

impl ExecutionQueue {
    pub(super) fn new(limit: u64) -> ExecutionQueue {
        ExecutionQueue { queue: Mutex::default(), changed: Signal::default(), limit }
    }

    /// Adds the jobs of a turn. Also opens or closes the admission when the role changes.
    pub(super) fn submit(&self, shared: &Shared, work: impl IntoIterator<Item = Apply>) {
        let now = shared.clock.now();
        let mut queue = self.queue.lock();
        for apply in work {
            match apply {
                Apply::Execute { vote, tokens, change } => {
                    shared.progress.add_pending(1);
                    // A vote that is not in the log yet is in memory anyway.
                    let limit = if shared.progress.is_logged(vote.decree()) { self.limit } else { u64::MAX };
                    queue.push_vote(vote, tokens, change, now, limit);
                }
                Apply::Abort { token, reason } => {
                    queue.jobs.push_back(Job::Abort { token, why: reason.into() });
                }
                Apply::AbortChange { token, reason } => {
                    queue.jobs.push_back(Job::AbortChange { token, why: reason.into() });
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
                        queue.jobs.extend(aborts(command, Refused::NotPrimary));
                    }
                    queue.primary = false;
                    shared.progress.demoted();
                    queue.jobs.push_back(Job::Status(false));
                }
                Apply::PrimaryRecovered => queue.jobs.push_back(Job::PrimaryRecovered),
                Apply::StateCopied { decree } => queue.state_copied(decree),
                Apply::MembersPersisted => queue.jobs.push_back(Job::MembersPersisted),
                Apply::Save(request) => {
                    queue.answered(request.at);
                    queue.saves.push(request);
                }
                Apply::Release { decree } => queue.answered(decree),
            }
        }
        drop(queue);
        self.changed.notify_one();
    }

    /// Ends the thread after the queued jobs.
    pub(super) fn stop(&self) {
        self.queue.lock().stopping = true;
        self.changed.notify_one();
    }

    /// The number of waiting jobs.
    #[cfg(test)]
    pub(super) fn queued(&self) -> usize {
        self.queue.lock().jobs.len()
    }

    /// Records that `decree` asked for a checkpoint. The thread then waits until `Save` or `Release` names it.
    fn ask(&self, decree: Decree) {
        self.queue.lock().asked = Some(decree);
    }

    /// Waits for the next step after the decree `executed`.
    fn next(&self, executed: Decree) -> Next<Step> {
        let mut queue = self.queue.lock();
        loop {
            if queue.stopping {
                queue.hold = false;
                queue.asked = None;
                queue.saves.clear();
            }
            if let Some(due) = queue.saves.iter().position(|save| save.at <= executed) {
                let save = queue.saves.remove(due);
                let next = queue.jobs.iter().find(|job| job.is_decree()).map(|job| match job {
                    Job::Execute { vote, .. } => NextVote::Known(vote.clone()),
                    _ => NextVote::OnDisk,
                });
                return Next::Work(Step::Save(save, next));
            }
            let held = queue.hold && queue.jobs.front().is_some_and(Job::is_decree);
            if !held
                && queue.asked.is_none()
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
        self.jobs.insert(at, Job::Status(true));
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

impl From<AbortReason> for Refused {
    fn from(reason: AbortReason) -> Refused {
        match reason {
            AbortReason::NotPrimary => Refused::NotPrimary,
            AbortReason::ShuttingDown => Refused::ShuttingDown,
        }
    }
}

/// The abort jobs for a command that did not reach the engine.
fn aborts(command: Command, why: Refused) -> Vec<Job> {
    match command {
        Command::Replicate(requests) => {
            requests.into_iter().map(|request| Job::Abort { token: request.token, why }).collect()
        }
        Command::ChangeConfiguration { token, .. } => vec![Job::AbortChange { token, why }],
        // No application call waits for the other commands.
        _ => Vec::new(),
    }
}

/// The next step of the execution thread.
#[derive(Debug)]
enum Step {
    /// Save a checkpoint. The second value is the next vote, if the queue knows it.
    Save(SaveRequest, Option<NextVote>),
    /// The next job.
    Job(Job),
    /// A job while the replica ends.
    Last(Job),
}

/// The first vote in the queue.
#[derive(Debug)]
enum NextVote {
    Known(Vote),
    OnDisk,
}

/// The execution thread.
pub(super) struct Executor<D> {
    shared: Arc<Shared>,
    machine: Arc<dyn StateMachine>,
    disk: D,
    /// Whether a decree was skipped. No later decree is executed then.
    gap: bool,
}

impl<D: ExecutionDisk> Executor<D> {
    pub(super) fn new(shared: Arc<Shared>, machine: Arc<dyn StateMachine>, disk: D) -> Executor<D> {
        Executor { shared, machine, disk, gap: false }
    }

    /// Runs until the queue is stopped and empty. Role changes that were queued before the end are still announced,
    /// so that the application gets no cookie of a term that it does not know [API-105]. A task returns false when it has
    /// to wait.
    pub(super) fn run(&mut self) -> bool {
        let shared = Arc::clone(&self.shared);
        let queue = &shared.execution;
        loop {
            let step = match queue.next(shared.progress.executed()) {
                Next::Work(step) => step,
                Next::Nothing => return false,
                Next::End => return true,
            };
            match step {
                Step::Save(request, next) => self.save(&request, next),
                Step::Job(job) if self.gap && job.is_decree() => self.abandon(job),
                Step::Job(job) => self.perform(job),
                // Votes that are only on disk are not executed during the end, nor are the decrees after them
                // [HARD-349].
                Step::Last(job @ Job::ReadBack { .. }) => {
                    self.gap = true;
                    self.abandon(job);
                }
                Step::Last(job) if self.gap && job.is_decree() => self.abandon(job),
                Step::Last(job) => self.perform(job),
            }
        }
    }

    /// Drops a decree that cannot be executed, because an earlier one was skipped.
    fn abandon(&self, job: Job) {
        if let Job::Execute { tokens, change, .. } = job {
            tokens.into_iter().for_each(|token| self.abort(token, Refused::ShuttingDown));
            change.into_iter().for_each(|token| self.abort_change(token, Refused::ShuttingDown));
        }
    }

    fn perform(&mut self, job: Job) {
        match job {
            Job::Execute { vote, tokens, change, since } => {
                let started = self.shared.clock.now();
                self.execute(&vote, tokens, change);
                let took = self.shared.clock.now().since(started);
                self.shared.counters.executed(vote.request_count(), started.since(since), took);
            }
            Job::ReadBack { first, last } => self.read_back(first, last),
            Job::Abort { token, why } => self.abort(token, why),
            Job::AbortChange { token, why } => self.abort_change(token, why),
            Job::Status(is_primary) => {
                let (_guard, _inside) = self.shared.callbacks.exclusive();
                self.machine.notify_status(is_primary);
                if !is_primary {
                    self.shared.progress.told_demotion();
                }
            }
            Job::PrimaryRecovered => {
                let (_guard, _inside) = self.shared.callbacks.exclusive();
                // The notification is skipped if the replica has lost leadership meanwhile [API-79].
                if self.shared.admission.is_open() {
                    self.machine.notify_primary_recovered();
                }
            }
            Job::MembersPersisted => {
                let path = self.disk.checkpoint_path(Decree::ZERO);
                {
                    let (_guard, _inside) = self.shared.callbacks.shared();
                    self.machine.state_saved(Decree::ZERO, &path);
                }
                let (_guard, _inside) = self.shared.callbacks.exclusive();
                self.machine.notify_configuration_changed(Cookie::NONE);
            }
            Job::StateCopied(decree) => {
                let path = self.disk.checkpoint_path(decree);
                let (_guard, _inside) = self.shared.callbacks.exclusive();
                self.machine.state_copied(decree, Some(&path), Cookie::NONE);
            }
        }
    }

    fn execute(&self, vote: &Vote, tokens: Vec<RequestToken>, change: Option<ChangeToken>) {
        let shared = &self.shared;
        let save_state = execute_vote(shared, &*self.machine, vote, tokens, change);
        shared.progress.remove_pending(1);
        let decree = vote.decree();
        shared.reads.executed(decree);
        if save_state {
            shared.execution.ask(decree);
        }
        // The engine waits for progress only if it needs a checkpoint or an election.
        let urgent = save_state || !matches!(shared.progress.role(), Role::Primary | Role::Secondary);
        shared.mailbox.executed(decree, save_state, urgent);
    }

    /// Executes votes from the log in portions. If a vote cannot be read, the replica ends: the log is damaged, so
    /// its promises cannot be trusted [HARD-376].
    fn read_back(&mut self, first: Decree, last: Decree) {
        let started = self.shared.clock.now();
        let read = self.disk.read_votes(first, last, READ_BACK).map_err(|error| error.to_string());
        let starts_right = |votes: &Vec<Vote>| votes.first().is_some_and(|vote| vote.decree() == first);
        let votes = match read {
            Ok(votes) if starts_right(&votes) => votes,
            other => {
                let why = other.err().unwrap_or_else(|| "the vote is not in the log".to_owned());
                self.gap = true;
                return self.shared.log_unreadable(first, &why);
            }
        };
        let bytes = votes.iter().map(|vote| vote.encoded().len() as u64).sum();
        let now = self.shared.clock.now();
        self.shared.counters.log_read(bytes, now.since(started));
        let reached = votes.last().map_or(first, Vote::decree);
        let mut queue = self.shared.execution.queue.lock();
        if reached < last {
            queue.jobs.push_front(Job::ReadBack { first: reached.next(), last });
        }
        for vote in votes.into_iter().rev() {
            queue.bytes += vote.encoded().len() as u64;
            queue.jobs.push_front(Job::Execute { vote, tokens: Vec::new(), change: None, since: now });
        }
    }

    fn abort(&self, token: RequestToken, why: Refused) {
        abort_request(&self.shared, &*self.machine, token, why);
    }

    fn abort_change(&self, token: ChangeToken, why: Refused) {
        abort_change(&self.shared, &*self.machine, token, why);
    }

    /// Saves a checkpoint. Fast reads may run meanwhile, but no decree is executed [XFER-36] [XFER-37].
    fn save(&mut self, request: &SaveRequest, head: Option<NextVote>) {
        let shared = Arc::clone(&self.shared);
        shared.progress.set_saving(true);
        shared.reads.wake();
        let outcome = match self.next_vote(request, head) {
            Ok(next_vote) => self.save_with(request, &next_vote),
            Err(error) => {
                tracing::error!(at = request.at.0, %error, "cannot save a checkpoint");
                SaveOutcome::Failed
            }
        };
        shared.progress.set_saving(false);
        shared.reads.wake();
        shared.mailbox.input(Input::Saved(outcome));
    }

    /// The vote for the checkpoint's header. It must have the decree after the state [XFER-34] [PROTO-24].
    fn next_vote(&mut self, request: &SaveRequest, head: Option<NextVote>) -> io::Result<Vote> {
        let executed = self.shared.progress.executed();
        if request.at != executed {
            // The name of such a file would not match its contents.
            return Err(io::Error::other(format!("the state is at decree {executed} already")));
        }
        let next = request.at.next();
        let vote = match (&request.next_vote, head) {
            (Some(vote), _) => Some(vote.clone()),
            (None, Some(NextVote::Known(vote))) => Some(vote),
            (None, Some(NextVote::OnDisk)) => self.disk.read_votes(next, next, 0)?.into_iter().next(),
            (None, None) => None,
        };
        vote.filter(|vote| vote.decree() == next)
            .ok_or_else(|| io::Error::other(format!("the vote of decree {next} is not known")))
    }

    fn save_with(&mut self, request: &SaveRequest, next_vote: &Vote) -> SaveOutcome {
        let (_guard, _inside) = self.shared.callbacks.shared();
        let machine = &self.machine;
        match self.disk.save(request, next_vote, &mut |writer| machine.save_state(writer)) {
            Saved::Done { size } => {
                machine.state_saved(request.at, &self.disk.checkpoint_path(request.at));
                SaveOutcome::Done { decree: request.at, size }
            }
            Saved::Refused => SaveOutcome::Refused,
            Saved::Failed => SaveOutcome::Failed,
        }
    }
}

/// Aborts the requests that were accepted before the end but did not reach the engine.
pub(super) fn abort_late(shared: &Shared, machine: &dyn StateMachine, command: Command) {
    for job in aborts(command, Refused::ShuttingDown) {
        match job {
            Job::Abort { token, why } => abort_request(shared, machine, token, why),
            Job::AbortChange { token, why } => abort_change(shared, machine, token, why),
            _ => {}
        }
    }
}

fn abort_request(shared: &Shared, machine: &dyn StateMachine, token: RequestToken, why: Refused) {
    let (_guard, _inside) = shared.callbacks.exclusive();
    machine.abort_request(why, Cookie(token.0));
}

fn abort_change(shared: &Shared, machine: &dyn StateMachine, token: ChangeToken, why: Refused) {
    let (_guard, _inside) = shared.callbacks.exclusive();
    machine.abort_change_configuration(why, Cookie(token.0));
}

/// Passes one decree to the application [PROTO-136] [PROTO-137]. Returns whether a request asked for a checkpoint.
fn execute_vote(
    shared: &Shared,
    machine: &dyn StateMachine,
    vote: &Vote,
    tokens: Vec<RequestToken>,
    change: Option<ChangeToken>,
) -> bool {
    let decree = vote.decree();
    if decree == shared.progress.executed() {
        assert!(tokens.is_empty() && change.is_none(), "requests are executed once");
        return false;
    }
    let (_guard, _inside) = shared.callbacks.exclusive();
    let save_state = execute_requests(shared, machine, vote, tokens);
    if let Some(members) = vote.reconfiguration() {
        let number = shared.configuration.lock().number.saturating_add(1);
        let members = Arc::clone(members);
        let configuration = Configuration { number, initial_decree: decree.next(), members };
        change_configuration(shared, machine, configuration, change);
    }
    save_state
}

/// Executes the requests of the next decree. The sequence number advances before the first request. The restart also
/// uses this function, without tokens.
pub(super) fn execute_requests(
    shared: &Shared,
    machine: &dyn StateMachine,
    vote: &Vote,
    tokens: Vec<RequestToken>,
) -> bool {
    let (decree, executed) = (vote.decree(), shared.progress.executed());
    assert!(decree.follows(executed), "decree {decree} cannot be executed after {executed}");
    assert!(tokens.is_empty() || tokens.len() == vote.request_count() as usize, "one token per request");
    shared.progress.set_executed(decree);
    if vote.request_count() == 0 {
        return false;
    }
    let mut save_state = false;
    machine.before_execute();
    let mut tokens = tokens.into_iter();
    for request in vote.requests() {
        let token = tokens.next();
        let cookie = token.as_ref().map_or(Cookie::NONE, |token| Cookie(token.0));
        let mut execution = Execution::new(decree, cookie);
        machine.execute(&request, &mut execution);
        save_state |= execution.wants_save();
        if token.is_some() {
            shared.admission.executed(request.len() as u64);
        }
    }
    machine.after_execute();
    save_state
}

/// Applies an executed reconfiguration. The application sees the new configuration inside the notification and
/// afterwards [API-93].
pub(super) fn change_configuration(
    shared: &Shared,
    machine: &dyn StateMachine,
    configuration: Configuration,
    change: Option<ChangeToken>,
) {
    *shared.configuration.lock() = configuration;
    machine.notify_configuration_changed(change.map_or(Cookie::NONE, |token| Cookie(token.0)));
}
