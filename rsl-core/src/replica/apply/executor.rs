//! The execution thread: calls the application for everything that must happen in order.

use std::io;
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;

use super::state_copy::copy_state;
use crate::engine::{ChangeToken, RequestToken, Role, SaveRequest};
use crate::replica::api::StateMachine;
use crate::replica::files::{Files, Saved};
use crate::replica::shared::{Cookie, Job, Refused, Shared, Step};
use crate::storage::SaveAnswer;
use crate::threads::Next;
use crate::types::{Configuration, Decree};
use crate::wire::Vote;

/// Chosen votes that were left on disk are read in portions of this size [PROTO-135].
const READ_BACK: u64 = 1 << 20;

/// The disk operations that the execution thread needs.
pub(crate) trait ExecutionDisk: Send {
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

    /// The files, for other threads and for copies of a state.
    fn files(&self) -> Option<&Arc<Files>> {
        None
    }
}

impl ExecutionDisk for Arc<Files> {
    fn save(
        &mut self,
        request: &SaveRequest,
        next_vote: &Vote,
        write: &mut dyn FnMut(&mut dyn Write) -> SaveAnswer,
    ) -> Saved {
        Files::save(self, request, next_vote, write)
    }

    fn read_votes(&mut self, first: Decree, last: Decree, bytes: u64) -> io::Result<Vec<Vote>> {
        let mut votes = self.index().read_votes(first, bytes).map_err(io::Error::other)?;
        votes.retain(|vote| vote.decree() <= last);
        Ok(votes)
    }

    fn checkpoint_path(&self, decree: Decree) -> PathBuf {
        Files::checkpoint_path(self, decree)
    }

    fn files(&self) -> Option<&Arc<Files>> {
        Some(self)
    }
}

/// The execution thread.
pub(crate) struct Executor<D: ExecutionDisk> {
    pub(super) shared: Arc<Shared>,
    pub(super) machine: Arc<dyn StateMachine>,
    pub(super) disk: D,
    /// Whether a decree was skipped or has failed. No later decree is executed then.
    pub(super) gap: bool,
    /// The thread that writes a snapshot.
    pub(super) saving: Option<JoinHandle<()>>,
}

impl<D: ExecutionDisk> Drop for Executor<D> {
    fn drop(&mut self) {
        self.shared.execution.ended();
        self.join_save();
    }
}

impl<D: ExecutionDisk> Executor<D> {
    pub(crate) fn new(shared: Arc<Shared>, machine: Arc<dyn StateMachine>, disk: D) -> Executor<D> {
        Executor { shared, machine, disk, gap: false, saving: None }
    }

    /// Runs until the queue is stopped and empty. A task returns false when it has to wait.
    pub(crate) fn run(&mut self) -> bool {
        let shared = Arc::clone(&self.shared);
        let queue = &shared.execution;
        if let Some(files) = self.disk.files().filter(|_| shared.progress.lacks_state() && !self.gap) {
            copy_state(&shared, &*self.machine, files);
            self.gap = shared.progress.lacks_state();
        }
        // A restart refuses a state on disk that is ahead of the log.
        let may_run = |decree| !shared.stored.is_on() || shared.progress.is_logged(decree);
        loop {
            let step = match queue.next(shared.progress.executed(), may_run) {
                Next::Work(step) => step,
                Next::Nothing => return false,
                Next::End => {
                    self.join_save();
                    return true;
                }
            };
            self.gap |= shared.failure().is_some()
                || matches!(&step, Step::Job(Job::Execute { vote, .. }) | Step::Last(Job::Execute { vote, .. }) if !may_run(vote.decree()));
            match step {
                Step::Save(request, next) => self.save(request, next),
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
            let (_guard, _inside) = self.shared.callbacks.exclusive();
            for token in tokens.into_iter().filter(|token| *token != RequestToken::OTHER) {
                self.machine.abort_request(Refused::ShuttingDown, Cookie(token.0));
            }
            if let Some(token) = change.filter(is_of_application) {
                self.machine.abort_change_configuration(Refused::ShuttingDown, Cookie(token.0));
            }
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
            Job::Announce(_) => unreachable!("the queue keeps announcements for the callback thread"),
            Job::PrimaryRecovered => {
                let (_guard, _inside) = self.shared.callbacks.exclusive();
                // The notification is skipped if the replica has lost leadership meanwhile [API-79].
                if self.shared.admission.is_open() {
                    self.machine.notify_primary_recovered();
                    self.shared.execution.recovered();
                }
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
        if shared.failure().is_some() {
            return;
        }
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
        self.shared.execution.read_back(votes, (reached < last).then(|| (reached.next(), last)), now);
    }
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
pub(crate) fn execute_requests(
    shared: &Shared,
    machine: &dyn StateMachine,
    vote: &Vote,
    tokens: Vec<RequestToken>,
) -> bool {
    let (decree, executed) = (vote.decree(), shared.progress.executed());
    assert!(decree.follows(executed), "decree {decree} cannot be executed after {executed}");
    assert!(tokens.is_empty() || tokens.len() == vote.request_count() as usize, "one token per request");
    shared.progress.set_executed(decree);
    if vote.request_count() == 0 || decree <= shared.stored.skips_through() {
        assert!(tokens.is_empty(), "a request of this run is chosen after the state that the run began with");
        return false;
    }
    let own = tokens.iter().zip(vote.request_slices()).filter(|(token, _)| **token != RequestToken::OTHER);
    let (count, len) = own.fold((0, 0), |(count, sum), (_, request)| (count + 1, sum + request.len() as u64));
    shared.admission.release(count, len);
    let mut tokens = tokens.into_iter();
    let mut cookie = || {
        tokens
            .next()
            .filter(|token| *token != RequestToken::OTHER)
            .map_or(Cookie::NONE, |token| Cookie(token.0))
    };
    shared
        .stored
        .execute(decree, || machine.execute_decree(vote, &mut cookie, &|| shared.failure().is_some()))
}

fn is_of_application(token: &ChangeToken) -> bool {
    Cookie(token.0) != Cookie::OPERATOR
}

/// Applies an executed reconfiguration. The application sees the new configuration inside the notification and
/// afterwards [API-93].
pub(crate) fn change_configuration(
    shared: &Shared,
    machine: &dyn StateMachine,
    configuration: Configuration,
    change: Option<ChangeToken>,
) {
    *shared.configuration.lock() = configuration;
    machine.notify_configuration_changed(
        change.filter(is_of_application).map_or(Cookie::NONE, |token| Cookie(token.0)),
    );
}
