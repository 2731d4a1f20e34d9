//! Checkpoints: when to save or copy one, and when to start another log file.

mod copying;

use std::collections::VecDeque;
use std::net::SocketAddrV4;
use std::time::Duration;

use super::context::{Context, Role, is_due};
use super::effect::{Apply, Destination, FetchId, SaveRequest};
use super::emitter::Emitter;
use super::input::SaveOutcome;
use super::membership::Membership;
use super::prng::Prng;
use super::recovered::{CheckpointInfo, Recovered};
use super::settings::Parameters;
use super::subscription::Subscription;
use super::window::LogWindow;
use crate::types::{Ballot, Decree, Instant, RareBranch};
use crate::wire::LogRange;

/// The delay before retrying after a checkpoint could not be saved [HARD-361].
const SAVE_RETRY: Duration = Duration::from_secs(60);
/// A secondary gives up its permission to save a checkpoint if it is not saving and its execution has made no
/// progress for this long. It also does so if a write to its log takes this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Secondaries take turns saving checkpoints. A secondary gives up its turn once its save has exceeded both
/// this time and twice the duration of its last successful save. The save itself continues.
const SAVE_TIMEOUT: Duration = Duration::from_secs(300);
/// How long an operator's order waits for the turn, which a member with a hung save may hold [XFER-57].
const ORDER_TIMEOUT: Duration = Duration::from_secs(5);
/// The random jitter, in percent, of the time until the first checkpoint. `NEXT_CHECKPOINT_PERCENT` applies
/// to later checkpoints [XFER-32].
const FIRST_CHECKPOINT_PERCENT: u32 = 50;
const NEXT_CHECKPOINT_PERCENT: u32 = 20;
/// The maximum backoff after failed checkpoint copies. The backoff starts at one query interval, and doubles
/// after each failure [HARD-390].
const COPY_PAUSE: Duration = Duration::from_secs(60);
/// A primary saves a checkpoint itself once `COPY_ATTEMPTS` copies have failed and it has more than
/// `MAX_LOGS` log files [HARD-390].
const COPY_ATTEMPTS: u32 = 3;
const MAX_LOGS: usize = 10;

/// A checkpoint to save.
#[derive(Clone, Copy, Debug)]
struct PendingSave {
    /// Save the state after this decree or a later one.
    at: Decree,
    /// The application requested this checkpoint, so an election does not cancel it [XFER-40].
    requested: bool,
}

/// What the engine knows about checkpoints.
#[derive(Debug)]
pub(super) struct Checkpointing {
    /// The newest usable checkpoint (CK in the specification).
    current: Option<CheckpointInfo>,
    /// The checkpoint and log range that this replica offers to the other members in place of its newest
    /// checkpoint (`current`) [V7-63].
    offered: Option<LogRange>,
    /// What this replica offers because `current` or a log is damaged [XFER-56].
    substitute: Option<LogRange>,
    /// As primary, this replica saves its checkpoints instead of copying them [V7-63].
    saves_itself: bool,
    /// The application allows saving [XFER-39].
    allowed: bool,
    /// The checkpoint that is due to be saved, if any.
    pending: Option<PendingSave>,
    /// The node or an operator has ordered this replica to save a checkpoint of this decree or a later one.
    ordered: Option<Decree>,
    /// Since when an operator waits for `ordered`.
    awaited_since: Option<Instant>,
    /// Whether the primary has given this secondary permission to save a checkpoint.
    has_turn: bool,
    /// Set when this secondary has finished saving a checkpoint, and must give the primary's permission back.
    /// Otherwise a member that always has a checkpoint due would keep the others from saving theirs.
    gives_turn_back: bool,
    /// The last executed decree, and the last time at which the application was making progress, saving or
    /// idle.
    progress: (Decree, Instant),
    /// Whether the oldest running checkpoint save is in the background, so that the application continues to
    /// execute.
    is_aside: bool,
    /// The decrees of the checkpoints that the application is saving, oldest first.
    saving: VecDeque<Decree>,
    /// When the oldest running checkpoint save began.
    saving_since: Instant,
    /// The duration of the last successful save.
    last_save: Duration,
    /// The decree after which the application has paused, until it receives `Apply::Save` or
    /// `Apply::Release`.
    held_at: Option<Decree>,
    /// After a failed save, no other save starts before this time.
    retry_at: Option<Instant>,
    /// This primary wants to copy a checkpoint of this decree or a later one from a secondary.
    copy_at: Option<Decree>,
    /// The decree of the oldest open request for a copy. Later requests change only `copy_at`. Valid while
    /// `copy_at` is set.
    first_copy_at: Decree,
    /// When to ask the secondaries for a checkpoint to copy (the specification calls this timer `Tcp`).
    query_at: Option<Instant>,
    /// The id of the running fetch, if a checkpoint is being copied from another member as `copy_at`
    /// requests.
    copying: Option<FetchId>,
    /// The number of failed copies in a row.
    copy_failures: u32,
    /// The address that the last checkpoint was requested from. After a failed copy, other sources are
    /// preferred.
    copy_source: Option<SocketAddrV4>,
    /// The earliest time at which the next copy of a checkpoint may start.
    copy_after: Instant,
    /// The free space on the disk, as last reported.
    free_space: u64,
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
        // The time that had passed since the last checkpoint before the restart counts too [XFER-32].
        let due_at = next_due(settings, FIRST_CHECKPOINT_PERCENT, prng, now).map(|due| {
            let earlier = due - disk.checkpoint_lag;
            if earlier > now { earlier } else { due }
        });
        Checkpointing {
            current: disk.checkpoint,
            offered: None,
            substitute: None,
            saves_itself: false,
            allowed: true,
            pending: None,
            ordered: None,
            awaited_since: None,
            has_turn: false,
            gives_turn_back: false,
            progress: (disk.executed, now),
            is_aside: false,
            saving: VecDeque::new(),
            saving_since: now,
            last_save: Duration::ZERO,
            held_at: None,
            retry_at: None,
            copy_at: None,
            first_copy_at: Decree::ZERO,
            query_at: None,
            copying: None,
            copy_failures: 0,
            copy_source: None,
            copy_after: now,
            free_space: u64::MAX,
            due_at,
        }
    }

    /// The decree and the size of the newest checkpoint, 0 if there is none.
    pub(super) fn current(&self) -> (Decree, u64) {
        self.current.map_or((Decree::ZERO, 0), |checkpoint| (checkpoint.decree, checkpoint.size))
    }

    /// Whether this replica has a checkpoint. The checkpoint that stores the first member set counts,
    /// although it has no application state.
    pub(super) const fn exists(&self) -> bool {
        self.current.is_some()
    }

    /// Records a request for a checkpoint at decree `at` or later. Automatic checkpoints are not affected.
    pub(super) fn want(&mut self, at: Decree) {
        if self.current().0 < at && self.allowed {
            self.ordered = Some(at);
        }
    }

    /// Like [`want`](Self::want), for an operator.
    pub(super) fn order(&mut self, cx: &Context, at: Decree) {
        self.want(at);
        self.awaited_since = self.ordered.and(self.awaited_since.or(Some(cx.now)));
    }

    /// Whether the newest checkpoint is damaged.
    fn is_withdrawn(&self) -> bool {
        self.substitute
            .is_some_and(|offer| offer.checkpointed_decree < self.current().0 || offer.checkpoint_size == 0)
    }

    /// Sets what this replica offers in place of damaged files. If the newest checkpoint is among them, also
    /// requests a new one.
    pub(super) fn substitute(&mut self, cx: &Context, offer: Option<LogRange>) {
        self.substitute = offer;
        // A candidate may be a primary whose state holds uncommitted changes [V7-42].
        if !self.is_withdrawn() || cx.role == Role::Preparing {
            return;
        }
        // The same decree is enough, and a set without a majority has no later one.
        let at = self.current().0.max(Decree(1));
        if !self.copies_checkpoints(cx) {
            self.ordered.get_or_insert(at);
        } else if self.copy_at.is_none() {
            self.schedule_copy(cx, at);
        }
    }

    pub(super) const fn allow(&mut self, allowed: bool) {
        self.allowed = allowed;
    }

    pub(super) fn save_at(&self) -> Option<Decree> {
        self.pending.map(|pending| pending.at)
    }

    /// Returns the lowest decree for which a checkpoint is requested. Returns `None` while saving is disabled
    /// or waits for a retry.
    fn wanted_save(&self, now: Instant) -> Option<Decree> {
        let waits = self.retry_at.is_some_and(|at| now < at);
        if self.allowed && !waits { self.save_at().into_iter().chain(self.ordered).min() } else { None }
    }

    pub(super) fn is_saving(&self) -> bool {
        !self.saving.is_empty()
    }

    /// Returns true if saving a checkpoint currently blocks the application's execution.
    pub(super) fn stops_execution(&self) -> bool {
        self.saving.len() > usize::from(self.is_aside)
    }

    /// Adopts checkpoint 0, which persists the first member set. Its size is unknown until the replica
    /// restarts [XFER-8].
    pub(super) fn install_first(&mut self) {
        self.current.get_or_insert(CheckpointInfo { decree: Decree::ZERO, size: 0 });
    }

    /// Cancels a pending save because of an election, unless the application requested that save [XFER-40].
    pub(super) fn cancel_automatic_save(&mut self) {
        self.pending.take_if(|pending| !pending.requested);
    }

    /// Schedules a checkpoint after `decree`, because a client request asked for one. The application pauses
    /// after that decree [XFER-35].
    pub(super) fn request_at(&mut self, decree: Decree) {
        self.pending = Some(PendingSave { at: decree, requested: true });
        self.held_at = Some(decree);
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let retry = self.save_at().or(self.ordered).and(self.retry_at);
        [self.query_at, retry].into_iter().flatten().min()
    }

    pub(super) fn log_range(&self, cx: &Context) -> LogRange {
        let (checkpointed_decree, checkpoint_size) = self.current();
        LogRange { min_decree_in_log: cx.log.min_decree(), checkpointed_decree, checkpoint_size }
    }

    /// Like [`log_range`](Self::log_range), without the files that are known to be damaged.
    fn intact_range(&self, cx: &Context) -> LogRange {
        self.substitute.unwrap_or_else(|| self.log_range(cx))
    }

    pub(super) const fn offer(&mut self, offered: Option<LogRange>) {
        self.offered = offered;
    }

    /// Returns the range of the log and the checkpoint that other members may fetch from this replica.
    pub(super) fn offered(&self, cx: &Context) -> LogRange {
        let own = self.intact_range(cx);
        self.offered.map_or(own, |offered| LogRange {
            min_decree_in_log: offered.min_decree_in_log.min(own.min_decree_in_log),
            ..offered
        })
    }

    /// Like [`offered`](Self::offered), but falls back to the newest checkpoint if none is offered. A new
    /// member needs a checkpoint to start.
    pub(super) fn offered_to_newcomer(&self, cx: &Context) -> LogRange {
        let offered = self.offered(cx);
        if offered.checkpointed_decree > Decree::ZERO {
            return offered;
        }
        LogRange { min_decree_in_log: offered.min_decree_in_log, ..self.intact_range(cx) }
    }

    /// Turns a pending or ordered save into a copy when this replica becomes primary. A save on the primary
    /// would block the whole set until it ends, and its state may hold uncommitted changes. A caller that
    /// needs this very replica to save repeats its order [XFER-40].
    pub(super) fn on_promotion(&mut self, cx: &Context) {
        if !self.copies_checkpoints(cx) {
            return;
        }
        let awaited_turn = cx.settings.takes_turns_to_save() && self.held_at.is_none() && !self.is_saving();
        let pending = self.pending.take_if(|_| awaited_turn).map(|pending| pending.at);
        if let Some(at) = pending.max(self.ordered.take()) {
            self.want_copy(cx, at);
        }
    }

    pub(super) const fn on_saves_aside(&mut self) {
        self.is_aside = true;
    }

    /// Records whether the primary's heartbeat allows this replica to save a checkpoint. Returns true if this
    /// replica is either saving a checkpoint or waiting for permission to do so.
    pub(super) fn on_turn_to_save(&mut self, cx: &Context, has_turn: bool) -> bool {
        let gives_back = std::mem::take(&mut self.gives_turn_back);
        // Only a heartbeat ends an operator's wait, so nobody saves out of turn while an election is needed.
        self.awaited_since = self.ordered.and(self.awaited_since);
        let has_waited = self.awaited_since.is_some_and(|since| cx.now.since(since) >= ORDER_TIMEOUT);
        if has_waited && !has_turn && !self.is_saving() {
            RareBranch::SavedOutOfTurn.reached();
        }
        self.has_turn = (has_turn || has_waited) && !gives_back;
        let is_due = !gives_back && self.wanted_save(cx.now).is_some_and(|at| at <= cx.passed);
        // An application that is saving or has nothing to execute does not count as hung.
        let is_inside_save = !self.is_aside && self.saving.front().is_some_and(|at| *at <= cx.executed);
        if is_inside_save || cx.execution_is_idle() || cx.executed != self.progress.0 {
            self.progress = (cx.executed, cx.now);
        }
        // Members take turns saving checkpoints. Without these timeouts, a member whose application or disk
        // hangs would keep its turn for ever, and no member could delete its logs.
        let is_overdue =
            self.is_saving() && cx.now.since(self.saving_since) >= SAVE_TIMEOUT.max(2 * self.last_save);
        let disk_hangs =
            cx.log.first_pending().is_some_and(|(_, since)| cx.now.since(since) >= STALL_TIMEOUT);
        let hangs = is_overdue || disk_hangs || cx.now.since(self.progress.1) >= STALL_TIMEOUT;
        cx.settings.takes_turns_to_save() && (is_due || self.is_saving()) && !hangs
    }

    /// Returns true if this member must wait for the primary's permission to save a checkpoint. Members also
    /// wait while there is no primary, so that saving does not keep them all from starting an election. A
    /// checkpoint that a request triggers needs no permission, because the state must be saved at exactly
    /// that decree.
    fn waits_for_turn(&self, cx: &Context, subscription: &Subscription) -> bool {
        let has_turn = self.has_turn && subscription.last_heartbeat(cx).is_some();
        // A member without an intact checkpoint needs no permission from the primary, because an election may
        // be impossible until another member has copied one.
        let is_first =
            (!self.exists() || self.is_withdrawn()) && self.ordered.is_some() && cx.role != Role::Secondary;
        // The permission comes with a heartbeat, which not every primary sends and version 1 cannot carry.
        let is_free = cx.role == Role::Primary
            || is_first
            || subscription.primary_gives_no_heartbeats(cx)
            || !cx.version.has_primary_cookie();
        cx.settings.takes_turns_to_save() && !has_turn && !is_free && self.held_at.is_none()
    }

    /// Returns true if the primary must propose another vote, even an empty one, so that a checkpoint or a
    /// new log file can start.
    pub(super) fn needs_vote(&self, cx: &Context, subscription: &Subscription) -> bool {
        let by_time = !cx.settings.max_checkpoint_interval.is_zero();
        let saves =
            self.wanted_save(cx.now).is_some() && !self.is_saving() && !self.waits_for_turn(cx, subscription);
        // Each log file is named after a decree, and the names must ascend. The current file may be named
        // after an uncommitted vote of an earlier term. In that case, the next decree may be too low to serve
        // as the name of a new file.
        by_time || saves || (cx.log.is_full() && cx.log.may_start(cx.accepted.decree().next()))
    }

    /// Whether the vote for `decree` starts another log file [XFER-28].
    pub(super) fn new_log_is_due(&self, cx: &Context, decree: Decree, accepted: Decree) -> bool {
        let checkpointed = self.current().0;
        let by_time = is_due(self.due_at, cx.now)
            && cx.log.newest_first_vote().is_some_and(|first| checkpointed.next() >= first);
        if !decree.follows(accepted) || !cx.log.may_start(decree) || !(cx.log.is_full() || by_time) {
            return false;
        }
        // Decree 1 never starts a new log file. Otherwise this replica would no longer serve decree 0 after a
        // restart, and a legacy member that is still at decree 0 could not catch up [HARD-397].
        decree != Decree(1)
    }

    pub(super) const fn set_free_space(&mut self, bytes: u64) {
        self.free_space = bytes;
    }

    /// Whether a damaged log or checkpoint still waits for the checkpoint that replaces it.
    pub(super) fn is_replacing_files(&self, cx: &Context) -> bool {
        self.current().0.next() < cx.log.renewed_from() || self.is_withdrawn()
    }

    /// Returns true if the checkpoint should be postponed, because too little was logged between the last
    /// checkpoint and decree `first`. Postponing requires enough disk space for both a checkpoint and a
    /// longer log [V7-64].
    fn is_too_early(&self, cx: &Context, first: Decree) -> bool {
        let (decree, size) = self.current();
        cx.settings.spaces_checkpoints
            && !cx.settings.stores_state
            && self.free_space / 2 > size
            && cx.log.len_between(decree.next(), first) < size / 2
            && !self.is_replacing_files(cx)
            && !is_due(self.due_at, cx.now)
    }

    /// Schedules a checkpoint if a new log file has started since the last checkpoint. A secondary saves its
    /// own checkpoint, whereas a primary copies one from another member [XFER-29].
    pub(super) fn start_if_due(&mut self, cx: &Context) {
        let Some(first) = cx.log.newest_first_vote() else { return };
        let wanted = self.pending.is_some() || self.copy_at.is_some();
        if first <= self.current().0.next()
            || wanted
            || cx.role == Role::Preparing
            || self.is_too_early(cx, first)
        {
            return;
        }
        let at = first.previous();
        let in_vain = self.copy_failures >= COPY_ATTEMPTS && cx.log.files().count() > MAX_LOGS;
        if self.copies_checkpoints(cx) && !in_vain {
            self.schedule_copy(cx, at);
        } else {
            self.pending = Some(PendingSave { at, requested: false });
        }
    }

    /// Tells the application to save the pending checkpoint, once the log entry after the checkpoint is
    /// durable [XFER-33] [XFER-34]. Resumes the application if it has paused at a decree that needs no
    /// checkpoint.
    pub(super) fn request_save(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        membership: &Membership,
        window: &LogWindow,
        subscription: &Subscription,
    ) {
        if cx.stopped {
            return;
        }
        let wanted = self.wanted_save(cx.now);
        // The application pauses after a request that asks for a checkpoint. End the pause, unless a save of
        // that state still has to be ordered. If the engine ordered that save before the request was
        // executed, the application has already resumed.
        let is_over = |held: &mut Decree| wanted.is_none_or(|at| at > *held) || self.saving.contains(held);
        if let Some(decree) = self.held_at.take_if(is_over) {
            out.apply(Apply::Release { decree });
        }
        if !self.save_is_due(cx, subscription) || !cx.log.all_durable() {
            return;
        }
        let at = self.state_to_save(cx);
        // The checkpoint includes the vote after `at`. If that is committed, the driver has it already.
        let next_vote = if at == cx.passed {
            let Some(next) = window.vote_at(cx, at.next()) else { return };
            Some(next.clone())
        } else {
            None
        };
        let next_version = next_vote.as_ref().map_or(cx.version, |vote| vote.version());
        let request = SaveRequest {
            at,
            next_vote,
            promised: cx.promised,
            version: cx.version.max(next_version),
            configuration: membership.configuration_of_state(at),
        };
        assert!(cx.promised >= request.next_vote.as_ref().map_or(Ballot::EMPTY, |vote| vote.ballot()));
        self.held_at = None;
        self.retry_at = None;
        if !self.is_saving() {
            self.saving_since = cx.now;
        }
        self.saving.push_back(at);
        out.apply(Apply::Save(request));
    }

    /// The next checkpoint holds the state after this decree.
    fn state_to_save(&self, cx: &Context) -> Decree {
        self.held_at.unwrap_or(cx.passed)
    }

    /// Returns true if a checkpoint must be saved as soon as the log is durable.
    pub(super) fn save_is_due(&self, cx: &Context, subscription: &Subscription) -> bool {
        let busy = self.is_saving() && self.held_at.is_none();
        let wanted = self.wanted_save(cx.now);
        !busy
            && wanted.is_some_and(|wanted| self.state_to_save(cx) >= wanted)
            && !self.waits_for_turn(cx, subscription)
    }

    /// Returns true if a due checkpoint waits only for pending log writes to become durable.
    pub(super) fn save_waits_for_log(&self, cx: &Context, subscription: &Subscription) -> bool {
        !cx.log.all_durable()
            && cx.accepted.decree() > self.state_to_save(cx)
            && self.save_is_due(cx, subscription)
    }

    /// Handles the end of the oldest running save. Returns the new checkpoint if the save succeeded.
    pub(super) fn end_save(&mut self, cx: &Context, outcome: SaveOutcome) -> Option<CheckpointInfo> {
        self.saving.pop_front();
        let began = std::mem::replace(&mut self.saving_since, cx.now);
        self.is_aside = false;
        self.gives_turn_back = std::mem::take(&mut self.has_turn);
        match outcome {
            SaveOutcome::Done { decree, size } => {
                self.last_save = cx.now.since(began);
                self.pending.take_if(|pending| pending.at <= decree);
                return Some(CheckpointInfo { decree, size });
            }
            SaveOutcome::Refused => {
                self.allowed = false;
                self.ordered = None;
            }
            SaveOutcome::Failed => self.retry_at = Some(cx.now + SAVE_RETRY),
        }
        None
    }

    /// Makes the durable `checkpoint` the current checkpoint, unless the current one is newer.
    pub(super) fn adopt(&mut self, cx: &Context, prng: &mut Prng, checkpoint: CheckpointInfo) {
        if self.current.is_none_or(|current| checkpoint.decree > current.decree) {
            self.current = Some(checkpoint);
            self.due_at = next_due(&cx.settings, NEXT_CHECKPOINT_PERCENT, prng, cx.now);
        }
        if checkpoint.decree == self.current().0 && self.substitute.take().is_some() {
            // The file may have replaced a damaged one of another size.
            self.current = Some(checkpoint);
        }
        self.ordered.take_if(|at| *at <= checkpoint.decree);
    }

    /// Runs two timers: the retry delay after a failed save, and the query timer (which the specification
    /// calls `Tcp`). When the query timer fires, a primary asks the other members for a checkpoint to
    /// copy [PROTO-176].
    pub(super) fn run_timer(&mut self, cx: &Context, out: &mut Emitter) {
        // Clear an expired retry time. The save may still wait for something else, and a deadline in the past
        // would make the event loop spin.
        self.retry_at.take_if(|at| *at <= cx.now);
        if !is_due(self.query_at, cx.now) {
            return;
        }
        if cx.role == Role::Primary && self.copy_at.is_some() {
            if cx.now >= self.copy_after + cx.settings.checkpoint_query_interval {
                // No other member has replied, so allow another copy from the source that was tried last.
                self.copy_source = None;
            }
            out.query_status(cx, Destination::AllPeers);
            self.query_at = Some(cx.now + cx.settings.checkpoint_query_interval);
        } else {
            self.copy_at = None;
            self.query_at = None;
        }
    }
}

fn next_due(settings: &Parameters, percent: u32, prng: &mut Prng, now: Instant) -> Option<Instant> {
    let interval = settings.max_checkpoint_interval;
    (!interval.is_zero()).then(|| now + prng.randomize_duration(interval, percent, interval))
}
