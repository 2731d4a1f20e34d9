//! Checkpoints: when to save or copy one, and when to start another log file.

use std::collections::VecDeque;
use std::time::Duration;

use super::core::{Engine, Role};
use super::effect::{Apply, FetchId, SaveRequest};
use super::input::{FetchOutcome, SaveOutcome};
use super::prng::Prng;
use super::timers::is_due;
use super::{CheckpointInfo, Parameters, Recovered};
use crate::types::{Ballot, Configuration, Decree, Instant};
use crate::wire::LogRange;
use std::net::SocketAddrV4;

/// The pause after a failed save [HARD-361].
const SAVE_RETRY: Duration = Duration::from_secs(60);
/// The randomization of the time until the first checkpoint, and until each later one, in percent [XFER-32].
const FIRST_CHECKPOINT_PERCENT: u32 = 50;
const NEXT_CHECKPOINT_PERCENT: u32 = 20;
/// The longest pause after failed copies. The first pause is one query interval, and each further one is twice
/// as long [HARD-390].
const COPY_PAUSE: Duration = Duration::from_secs(60);
/// A primary saves a checkpoint itself when it has failed to copy one this often, and has more log files than
/// this [HARD-390].
const COPY_ATTEMPTS: u32 = 3;
const MAX_LOGS: usize = 10;

/// A checkpoint to save.
#[derive(Clone, Copy, Debug)]
struct PendingSave {
    /// Save the state after this decree or a later one.
    at: Decree,
    /// The application requested it. An election does not cancel it [XFER-40].
    requested: bool,
}

/// What the engine knows about checkpoints.
#[derive(Debug)]
pub(super) struct Checkpointing {
    /// The newest usable checkpoint (CK in the specification).
    current: Option<CheckpointInfo>,
    /// The application allows saving [XFER-39].
    allowed: bool,
    /// The save that is due, if any.
    pending: Option<PendingSave>,
    /// An operator wants a checkpoint of this decree or a later one, saved here.
    wished: Option<Decree>,
    /// A checkpoint only names the state on this member's disk, so a primary saves its own.
    pub(super) are_local: bool,
    /// A secondary saves only when the primary says that it is its turn, and whether it has.
    pub(super) takes_turns: bool,
    pub(super) has_turn: bool,
    /// The oldest save runs beside the execution.
    pub(super) is_aside: bool,
    /// The saves that the application is working on, in order.
    saving: VecDeque<Decree>,
    /// The application has executed this decree, and waits for `Save` or `Release`.
    held_at: Option<Decree>,
    /// After a failed save: no other one before this time.
    retry_at: Option<Instant>,
    /// This primary wants to copy a checkpoint of this decree or a later one from a secondary.
    copy_at: Option<Decree>,
    /// When to ask the secondaries for a checkpoint to copy (Tcp in the specification).
    query_at: Option<Instant>,
    /// The transfer that copies it.
    copying: Option<FetchId>,
    /// The number of failed copies in a row.
    copy_failures: u32,
    /// The source of the last copy. It is avoided after a failure.
    copy_source: Option<SocketAddrV4>,
    /// No copy starts before this time.
    copy_after: Instant,
    /// When the next time-based checkpoint is due.
    due_at: Option<Instant>,
}

impl Checkpointing {
    pub(super) fn new(
        settings: &Parameters,
        disk: &Recovered,
        prng: &mut Prng,
        now: Instant,
    ) -> Checkpointing {
        let due_at = next_due(settings, FIRST_CHECKPOINT_PERCENT, prng, now).map(|due| {
            let earlier = due - disk.checkpoint_lag;
            if earlier > now { earlier } else { due }
        });
        Checkpointing {
            current: disk.checkpoint,
            allowed: true,
            pending: None,
            wished: None,
            are_local: false,
            takes_turns: false,
            has_turn: false,
            is_aside: false,
            saving: VecDeque::new(),
            held_at: None,
            retry_at: None,
            copy_at: None,
            query_at: None,
            copying: None,
            copy_failures: 0,
            copy_source: None,
            copy_after: now,
            due_at,
        }
    }

    /// The decree and the size of the newest checkpoint, 0 if there is none.
    pub(super) fn current(&self) -> (Decree, u64) {
        self.current.map_or((Decree::ZERO, 0), |checkpoint| (checkpoint.decree, checkpoint.size))
    }

    /// Whether there is one. The first member set makes one without state.
    pub(super) const fn exists(&self) -> bool {
        self.current.is_some()
    }

    /// An operator wants a checkpoint of this decree or a later one. It has no effect on those that become due by themselves.
    pub(super) fn want(&mut self, at: Decree) {
        if self.current().0 < at && self.allowed {
            self.wished = Some(at);
        }
    }

    pub(super) const fn allow(&mut self, allowed: bool) {
        self.allowed = allowed;
    }

    pub(super) fn save_at(&self) -> Option<Decree> {
        self.pending.map(|pending| pending.at)
    }

    pub(super) const fn copy_at(&self) -> Option<Decree> {
        self.copy_at
    }

    /// The lowest decree for the pending checkpoint, if one may be saved now.
    fn wanted_save(&self, now: Instant) -> Option<Decree> {
        let waits = self.retry_at.is_some_and(|at| now < at);
        self.save_at().into_iter().chain(self.wished).min().filter(|_| self.allowed && !waits)
    }

    pub(super) fn is_saving(&self) -> bool {
        !self.saving.is_empty()
    }

    /// Whether the application executes nothing at present, because it saves.
    pub(super) fn stops_execution(&self) -> bool {
        self.saving.len() > usize::from(self.is_aside)
    }

    /// Adopts checkpoint 0, which persists the first member set. Its size is unknown in this run [XFER-8].
    pub(super) fn install_first(&mut self) {
        self.current.get_or_insert(CheckpointInfo { decree: Decree::ZERO, size: 0 });
    }

    /// An election cancels a pending save, unless the application requested it [XFER-40].
    pub(super) fn cancel_automatic_save(&mut self) {
        self.pending.take_if(|pending| !pending.requested);
    }

    /// A request asked for a checkpoint after `decree`. The application waits there [XFER-35].
    pub(super) fn request_at(&mut self, decree: Decree) {
        self.pending = Some(PendingSave { at: decree, requested: true });
        self.held_at = Some(decree);
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let retry = self.save_at().or(self.wished).and(self.retry_at);
        [self.query_at, retry].into_iter().flatten().min()
    }
}

fn next_due(settings: &Parameters, percent: u32, prng: &mut Prng, now: Instant) -> Option<Instant> {
    let interval = settings.max_checkpoint_interval;
    (!interval.is_zero()).then(|| now + prng.randomize_duration(interval, percent, interval))
}

impl Engine {
    /// The other members save the state after this decree. A primary copies that checkpoint, so that it need not stop for a
    /// save. Any other replica saves its own.
    pub(super) fn want_copy(&mut self, at: Decree) {
        if self.copies_checkpoints() {
            self.checkpoints.copy_at = Some(at);
            self.checkpoints.query_at = Some(self.now.max(self.checkpoints.copy_after));
        } else if self.checkpoints.current().0 < at {
            self.checkpoints.pending = Some(PendingSave { at, requested: true });
        }
    }

    fn copies_checkpoints(&self) -> bool {
        self.role == Role::Primary && !self.decides_alone() && !self.checkpoints.are_local
    }

    /// Whether this replica saves a checkpoint, or would if it were its turn.
    pub(super) fn wants_turn(&self) -> bool {
        let is_due = self.checkpoints.wanted_save(self.now).is_some_and(|at| at <= self.passed);
        self.checkpoints.takes_turns && (is_due || self.checkpoints.is_saving())
    }

    /// Without a primary nobody begins, so that somebody can stand for election. A request's checkpoint is taken at its decree.
    fn waits_for_turn(&self) -> bool {
        let has_turn = self.checkpoints.has_turn && self.last_pulse().is_some();
        let is_free = self.role == Role::Primary
            || self.primary_gives_no_pulses()
            || !self.version.has_primary_cookie();
        self.checkpoints.takes_turns && !has_turn && !is_free && self.checkpoints.held_at.is_none()
    }

    /// Whether something here waits for a further vote, even an empty one.
    pub(super) fn needs_vote(&self) -> bool {
        let by_time = !self.settings.max_checkpoint_interval.is_zero();
        let saves = self.checkpoints.wanted_save(self.now).is_some()
            && !self.checkpoints.is_saving()
            && !self.waits_for_turn();
        by_time || saves || self.log.is_full()
    }

    /// The files so far are damaged. The next vote starts another log, and a checkpoint for it is due then: a restart needs none of
    /// the others.
    pub(super) const fn want_new_files(&mut self) {
        self.log.end_file();
    }

    /// Starts a new log file with the vote for `decree` if the current file is full or a checkpoint is due.
    /// Returns its name [XFER-28] [STOR-23].
    pub(super) fn start_log_if_due(&mut self, decree: Decree, accepted: Decree) -> Option<Decree> {
        let checkpointed = self.checkpoints.current().0;
        let by_time = is_due(self.checkpoints.due_at, self.now)
            && self.log.newest_first_vote().is_some_and(|first| checkpointed.next() >= first);
        if !decree.follows(accepted) || !self.log.may_start(decree) || !(self.log.is_full() || by_time) {
            return None;
        }
        if decree == Decree(1) {
            // A restart would not serve decree 0 any more, and a legacy member that is still there could not learn [HARD-397].
            return None;
        }
        let settings = &self.settings;
        let limit = self.prng.randomize(
            settings.max_log_len,
            settings.log_len_randomize_percent,
            settings.max_log_len,
        );
        self.log.rotate(decree, limit);
        Some(decree)
    }

    /// When a log file starts after the newest checkpoint, another checkpoint is due: a secondary saves one, a
    /// primary copies one [XFER-29].
    pub(super) fn start_checkpoint_if_due(&mut self) {
        let Some(first) = self.log.newest_first_vote() else { return };
        let wanted = self.checkpoints.pending.is_some() || self.checkpoints.copy_at.is_some();
        if first <= self.checkpoints.current().0.next() || wanted || self.role == Role::Preparing {
            return;
        }
        let at = first.previous();
        let in_vain = self.checkpoints.copy_failures >= COPY_ATTEMPTS && self.log.files().count() > MAX_LOGS;
        if self.copies_checkpoints() && !in_vain {
            self.checkpoints.copy_at = Some(at);
            self.checkpoints.query_at = Some(self.now.max(self.checkpoints.copy_after));
        } else {
            self.checkpoints.pending = Some(PendingSave { at, requested: false });
        }
    }

    /// Tells the application to save the pending checkpoint, as soon as the vote after its state is durable
    /// here [XFER-33] [XFER-34]. If its present state is not to be saved, lets an application that waits continue.
    pub(super) fn request_save(&mut self) {
        if self.stopped {
            return;
        }
        let wanted = self.checkpoints.wanted_save(self.now);
        // The application has to continue before it can save a later state.
        if let Some(decree) = self.checkpoints.held_at.take_if(|held| wanted.is_none_or(|at| at > *held)) {
            self.apply(Apply::Release { decree });
        }
        if !self.save_is_due() || !self.log.all_durable() {
            return;
        }
        let at = self.state_to_save();
        let next_vote = if at == self.passed {
            let Some(next) = self.vote_at(at.next()) else { return };
            Some(next.clone())
        } else {
            None
        };
        let next_version = next_vote.as_ref().map_or(self.version, |vote| vote.version());
        let request = SaveRequest {
            at,
            next_vote,
            promised: self.promised,
            version: self.version.max(next_version),
            configuration: self.configuration_of_state(at),
        };
        assert!(self.promised >= request.next_vote.as_ref().map_or(Ballot::EMPTY, |vote| vote.ballot()));
        self.checkpoints.held_at = None;
        self.checkpoints.retry_at = None;
        self.checkpoints.saving.push_back(at);
        self.apply(Apply::Save(request));
    }

    /// The next checkpoint holds the state after this decree.
    fn state_to_save(&self) -> Decree {
        self.checkpoints.held_at.unwrap_or(self.passed)
    }

    /// A checkpoint has to be saved as soon as the log is durable.
    pub(super) fn save_is_due(&self) -> bool {
        let busy = self.checkpoints.is_saving() && self.checkpoints.held_at.is_none();
        let wanted = self.checkpoints.wanted_save(self.now);
        !busy && wanted.is_some_and(|wanted| self.state_to_save() >= wanted) && !self.waits_for_turn()
    }

    /// A checkpoint is due and the vote after its state is accepted, but the log is not durable up to that
    /// vote.
    pub(super) fn save_waits_for_log(&self) -> bool {
        !self.log.all_durable() && self.accepted.decree() > self.state_to_save() && self.save_is_due()
    }

    /// The configuration that belongs to the state after `decree`.
    fn configuration_of_state(&self, decree: Decree) -> Configuration {
        let states = self.membership.state_configurations.iter().rev();
        let mut reached = states.filter(|state| state.initial_decree <= decree.next());
        reached.next().unwrap_or_else(|| self.state_configuration()).clone()
    }

    pub(super) fn on_saved(&mut self, outcome: SaveOutcome) {
        self.checkpoints.saving.pop_front();
        (self.checkpoints.is_aside, self.checkpoints.has_turn) = (false, false);
        match outcome {
            SaveOutcome::Done { decree, size } => {
                self.checkpoints.pending.take_if(|pending| pending.at <= decree);
                self.install_checkpoint(CheckpointInfo { decree, size });
            }
            SaveOutcome::Refused => (self.checkpoints.allowed, self.checkpoints.wished) = (false, None),
            SaveOutcome::Failed => self.checkpoints.retry_at = Some(self.now + SAVE_RETRY),
        }
    }

    /// Adopts a checkpoint that is durable under its final name, and drops the log files that it replaces
    /// [XFER-41] [XFER-42].
    pub(super) fn install_checkpoint(&mut self, checkpoint: CheckpointInfo) {
        if self.checkpoints.current.is_none_or(|current| checkpoint.decree > current.decree) {
            self.checkpoints.current = Some(checkpoint);
            self.checkpoints.due_at =
                next_due(&self.settings, NEXT_CHECKPOINT_PERCENT, &mut self.prng, self.now);
        }
        self.checkpoints.wished.take_if(|at| *at <= checkpoint.decree);
        self.trim_logs();
    }

    /// Ends the pause after a failed save, and runs the timer Tcp: a primary asks the others for a checkpoint to copy [PROTO-176].
    pub(super) fn run_checkpoint_timer(&mut self) {
        // The save may have to wait for something else. A deadline in the past would keep the loop busy until then.
        self.checkpoints.retry_at.take_if(|at| *at <= self.now);
        if !is_due(self.checkpoints.query_at, self.now) {
            return;
        }
        if self.role == Role::Primary && self.checkpoints.copy_at.is_some() {
            if self.now >= self.checkpoints.copy_after + self.settings.checkpoint_query_interval {
                // No other source has answered, so the last one may be used again.
                self.checkpoints.copy_source = None;
            }
            self.query_status();
            self.checkpoints.query_at = Some(self.now + self.settings.checkpoint_query_interval);
        } else {
            self.checkpoints.copy_at = None;
            self.checkpoints.query_at = None;
        }
    }

    /// Copies a wanted checkpoint from a peer in the background [XFER-9] [XFER-30].
    pub(super) fn copy_wanted_checkpoint(&mut self, from: SocketAddrV4, log: &LogRange) {
        let wanted = self.checkpoints.copy_at.is_some_and(|at| log.checkpointed_decree >= at);
        // After a failure, wait, and then prefer another source.
        let pauses = self.now < self.checkpoints.copy_after || self.checkpoints.copy_source == Some(from);
        if wanted && !pauses && self.checkpoints.copying.is_none() {
            self.checkpoints.query_at = None;
            self.checkpoints.copy_source = Some(from);
            self.checkpoints.copying = Some(self.fetch_checkpoint(from, log));
        }
    }

    pub(super) fn on_background_copy_ended(&mut self, fetch: FetchId, outcome: FetchOutcome) {
        if self.checkpoints.copying.take_if(|copying| *copying == fetch).is_none() {
            return;
        }
        // After a failure, the next vote requests the copy again, and `copy_after` delays it.
        self.checkpoints.copy_at = None;
        if let FetchOutcome::CheckpointCopied { decree, size } = outcome {
            self.checkpoints.copy_failures = 0;
            self.checkpoints.copy_source = None;
            self.install_checkpoint(CheckpointInfo { decree, size });
            self.apply(Apply::StateCopied { decree });
        } else {
            let pause =
                self.settings.checkpoint_query_interval * (1 << self.checkpoints.copy_failures.min(6));
            self.checkpoints.copy_after = self.now + pause.min(COPY_PAUSE);
            self.checkpoints.copy_failures = self.checkpoints.copy_failures.saturating_add(1);
        }
    }
}
