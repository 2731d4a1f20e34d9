//! Decides when a replica saves or copies a checkpoint, and when it starts another log file.
//!
//! The cycle is: a log file fills up or a timer expires, the next vote starts a new file, and a checkpoint of
//! the decree before that file lets the older files be deleted. A secondary *saves* the checkpoint, which
//! usually pauses its application, so the secondaries take turns (`turns.rs`). A primary *copies* it from a
//! secondary instead (`copying.rs`), and so does a witness in every role. `offers.rs` says which files the
//! other members may fetch.
//!
//! A client request can ask for a checkpoint too. The application then *pauses* after that request's decree,
//! until the engine tells it to save or releases it.

mod copying;
mod offers;
mod replay;
mod turns;

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use super::context::{Context, Role, is_due};
use super::effect::{Apply, FetchId, SaveRequest};
use super::emitter::Emitter;
use super::input::SaveOutcome;
use super::membership::Membership;
use super::prng::Prng;
use super::recovered::{CheckpointInfo, Recovered};
use super::settings::Parameters;
use super::subscription::Subscription;
use super::window::LogWindow;
use crate::types::{Ballot, Decree, Instant};
use crate::wire::LogRange;

/// The delay before retrying after a checkpoint could not be saved [HARD-361].
const SAVE_RETRY: Duration = Duration::from_secs(60);
/// The random jitter of the time until a timed checkpoint: for the first after a start, and for later
/// ones [XFER-32].
const FIRST_JITTER_PERCENT: u32 = 50;
const LATER_JITTER_PERCENT: u32 = 20;
/// A primary saves a checkpoint itself once `COPY_ATTEMPTS` copies have failed and it has more than
/// `MAX_LOG_FILES` log files [HARD-390].
const COPY_ATTEMPTS: u32 = 3;
const MAX_LOG_FILES: usize = 10;

/// A checkpoint to save.
#[derive(Clone, Copy, Debug)]
struct PendingSave {
    /// Save the state after this decree or a later one.
    decree: Decree,
    /// The application requested this checkpoint, so an election does not cancel it [XFER-40].
    is_explicit: bool,
}

/// What the engine knows about checkpoints.
#[derive(Debug)]
pub(super) struct Checkpointing {
    /// The newest usable checkpoint (CK in the specification).
    newest: Option<CheckpointInfo>,
    /// The free space on the disk, as last reported.
    free_space: u64,
    /// When the next time-based checkpoint is due.
    timed_checkpoint_at: Option<Instant>,
    /// The time in `apply` until the newest checkpoint was adopted.
    applied_at_newest: Duration,

    // The saves that are wanted.
    /// The save that the engine has scheduled, or that the application has requested.
    pending: Option<PendingSave>,
    /// The node or an operator has ordered this replica to save a checkpoint of this decree or a later one.
    ordered: Option<Decree>,
    /// The decree after which the application has paused, until it receives `Apply::Save` or
    /// `Apply::Release`.
    paused_after: Option<Decree>,
    /// The application allows saving [XFER-39].
    is_saving_allowed: bool,
    /// After a failed save, no other save starts before this time.
    retry_save_at: Option<Instant>,

    // The saves that are running.
    /// The decrees of the checkpoints that the application is saving, oldest first.
    saving: VecDeque<Decree>,
    /// When the oldest running save began.
    saving_since: Instant,
    /// Whether the oldest running save is in the background, so that the application continues to execute.
    saves_in_background: bool,
    /// The duration of the last successful save.
    last_save_duration: Duration,

    // A secondary's turn to save (`turns.rs`).
    /// Whether the primary has given this secondary permission to save a checkpoint.
    has_turn: bool,
    /// Set when this secondary has finished saving a checkpoint, and must give the primary's permission back.
    /// Otherwise a member that always has a checkpoint due would keep the others from saving theirs.
    gives_turn_back: bool,
    /// Since when this member has learned the votes of a working primary only from other members.
    cut_off_since: Option<Instant>,
    /// This member is cut off, and may begin the save that is due.
    takes_turn: bool,
    /// Since when an operator waits for `ordered`.
    operator_waits_since: Option<Instant>,
    /// When the application was last seen to make progress, to save, or to be idle.
    progress_at: Instant,
    /// The last executed decree as of `progress_at`.
    progress_decree: Decree,

    // A primary's copy (`copying.rs`).
    /// As primary, this replica saves its checkpoints instead of copying them [V7-63].
    saves_itself: bool,
    /// This primary wants to copy a checkpoint of this decree or a later one from a secondary.
    copy_decree: Option<Decree>,
    /// The decree of the oldest open request for a copy. Later requests change only `copy_decree`. Valid
    /// while `copy_decree` is set.
    oldest_copy_decree: Decree,
    /// When to ask the secondaries for a checkpoint to copy (the specification calls this timer `Tcp`).
    copy_query_at: Option<Instant>,
    /// The id of the running copy.
    copy_fetch: Option<FetchId>,
    /// The number of failed copies in a row.
    copy_failures: u32,
    /// The address that the last checkpoint was requested from. After a failed copy, other sources are
    /// preferred.
    copy_source: Option<SocketAddr>,
    /// The earliest time at which the next copy may start.
    copy_not_before: Instant,

    // What the other members may fetch in place of the newest files (`offers.rs`).
    /// Set if a member that runs an older build may be unable to load the newest checkpoint [V7-63].
    offer_for_older_builds: Option<LogRange>,
    /// Set if the newest checkpoint or a log is damaged [XFER-56].
    offer_despite_damage: Option<LogRange>,
}

impl Checkpointing {
    pub(super) fn new(
        settings: &Parameters,
        disk: &Recovered,
        prng: &mut Prng,
        now: Instant,
    ) -> Checkpointing {
        // The time that had passed since the last checkpoint before the restart counts too, unless the next
        // checkpoint would then be overdue already [XFER-32].
        let mut timed_checkpoint_at = next_timed_checkpoint(settings, FIRST_JITTER_PERCENT, prng, now);
        if let Some(time) = timed_checkpoint_at
            && time - disk.checkpoint_lag > now
        {
            timed_checkpoint_at = Some(time - disk.checkpoint_lag);
        }

        Checkpointing {
            newest: disk.checkpoint,
            free_space: u64::MAX,
            timed_checkpoint_at,
            applied_at_newest: Duration::ZERO,
            pending: None,
            ordered: None,
            paused_after: None,
            is_saving_allowed: true,
            retry_save_at: None,
            saving: VecDeque::new(),
            saving_since: now,
            saves_in_background: false,
            last_save_duration: Duration::ZERO,
            has_turn: false,
            gives_turn_back: false,
            cut_off_since: None,
            takes_turn: false,
            operator_waits_since: None,
            progress_at: now,
            progress_decree: disk.executed,
            saves_itself: false,
            copy_decree: None,
            oldest_copy_decree: Decree::ZERO,
            copy_query_at: None,
            copy_fetch: None,
            copy_failures: 0,
            copy_source: None,
            copy_not_before: now,
            offer_for_older_builds: None,
            offer_despite_damage: None,
        }
    }

    /// The decree of the newest checkpoint, or 0 if there is none.
    pub(super) fn newest_decree(&self) -> Decree {
        self.newest.map_or(Decree::ZERO, |checkpoint| checkpoint.decree)
    }

    /// The size of the newest checkpoint, or 0 if there is none.
    pub(super) fn newest_size(&self) -> u64 {
        self.newest.map_or(0, |checkpoint| checkpoint.size)
    }

    /// Whether this replica has a checkpoint. The checkpoint that stores the first member set counts,
    /// although it has no application state.
    pub(super) const fn exists(&self) -> bool {
        self.newest.is_some()
    }

    /// Records a request for a checkpoint at `decree` or later. Automatic checkpoints are not affected.
    pub(super) fn order(&mut self, cx: &Context, decree: Decree) {
        if self.newest_decree() >= decree {
            return;
        }
        if cx.settings.is_witness {
            self.schedule_copy(cx, decree);
        } else if self.is_saving_allowed {
            self.ordered = Some(decree);
        }
    }

    /// Like [`order`](Self::order), for an operator, whose order waits only briefly for its turn.
    pub(super) fn order_for_operator(&mut self, cx: &Context, decree: Decree) {
        self.order(cx, decree);
        if self.ordered.is_none() {
            // The checkpoint exists already, or saving is not allowed.
            self.operator_waits_since = None;
        } else if self.operator_waits_since.is_none() {
            self.operator_waits_since = Some(cx.now);
        }
    }

    pub(super) const fn set_allowed(&mut self, allowed: bool) {
        self.is_saving_allowed = allowed;
    }

    pub(super) fn pending_decree(&self) -> Option<Decree> {
        self.pending.map(|pending| pending.decree)
    }

    /// Returns the lowest decree for which a checkpoint is requested. Returns `None` while saving is disabled
    /// or waits for a retry.
    fn wanted_save(&self, now: Instant) -> Option<Decree> {
        let awaits_retry = self.retry_save_at.is_some_and(|retry_at| now < retry_at);
        if !self.is_saving_allowed || awaits_retry {
            return None;
        }
        match (self.pending_decree(), self.ordered) {
            (Some(pending), Some(ordered)) => Some(pending.min(ordered)),
            (pending, ordered) => pending.or(ordered),
        }
    }

    pub(super) fn is_saving(&self) -> bool {
        !self.saving.is_empty()
    }

    /// Returns true if saving a checkpoint currently blocks the application's execution.
    pub(super) fn stops_execution(&self) -> bool {
        // Only the oldest save can run in the background.
        let background_saves = usize::from(self.saves_in_background);
        self.saving.len() > background_saves
    }

    /// Adopts checkpoint 0, which persists the first member set. Its size is unknown until the replica
    /// restarts [XFER-8].
    pub(super) fn adopt_first(&mut self) {
        self.newest.get_or_insert(CheckpointInfo { decree: Decree::ZERO, size: 0 });
    }

    /// Cancels a pending save because of an election, unless the application requested that save [XFER-40].
    pub(super) fn cancel_automatic_save(&mut self) {
        self.pending.take_if(|pending| !pending.is_explicit);
        self.end_cut();
    }

    /// Schedules a checkpoint after `decree`, because a client request asked for one. The application pauses
    /// after that decree [XFER-35].
    pub(super) fn on_client_request(&mut self, decree: Decree) {
        self.pending = Some(PendingSave { decree, is_explicit: true });
        self.paused_after = Some(decree);
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let wants_save = self.pending.is_some() || self.ordered.is_some();
        let retry_at = if wants_save { self.retry_save_at } else { None };
        [self.copy_query_at, retry_at].into_iter().flatten().min()
    }

    /// Turns a pending or ordered save into a copy when this replica becomes primary. A save on the primary
    /// would block the whole set until it ends, and its state may hold uncommitted changes. A caller that
    /// needs this very replica to save repeats its order [XFER-40].
    pub(super) fn on_promotion(&mut self, cx: &Context) {
        if !self.copies_checkpoints(cx) {
            return;
        }

        let mut to_copy = self.ordered.take();
        // A pending save becomes a copy only if it was still waiting for its turn.
        let has_begun = self.paused_after.is_some() || self.is_saving();
        if cx.settings.takes_turns_to_save() && !has_begun {
            to_copy = to_copy.max(self.pending_decree());
            self.pending = None;
        }
        if let Some(decree) = to_copy {
            self.want_checkpoint(cx, decree);
        }
    }

    pub(super) const fn on_save_in_background(&mut self) {
        self.saves_in_background = true;
    }

    /// Returns true if the primary must propose another vote, even an empty one, so that a checkpoint or a
    /// new log file can start.
    pub(super) fn needs_vote(&self, cx: &Context, subscription: &Subscription) -> bool {
        // A timed checkpoint begins with a new log file, which only a vote can start.
        let has_timed_checkpoints = !cx.settings.max_checkpoint_interval.is_zero();
        let can_start_save =
            self.wanted_save(cx.now).is_some() && !self.is_saving() && !self.waits_for_turn(cx, subscription);
        // Each log file is named after a decree, and the names must ascend. The current file may be named
        // after an uncommitted vote of an earlier term. In that case, the next decree may be too low to serve
        // as the name of a new file.
        let can_start_log = cx.log.is_full() && cx.log.may_start_file(cx.accepted.decree().next());
        has_timed_checkpoints || can_start_save || can_start_log
    }

    /// Whether the vote for `decree` starts another log file. `accepted` is the decree of the vote before
    /// it [XFER-28].
    pub(super) fn new_log_is_due(&self, cx: &Context, decree: Decree, accepted: Decree) -> bool {
        // Decree 1 never starts a new log file. Otherwise this replica would no longer serve decree 0 after a
        // restart, and a legacy member that is still at decree 0 could not catch up [HARD-397].
        if decree == Decree(1) {
            return false;
        }
        // A vote that repeats or replaces a decree stays in the current file.
        if !decree.follows(accepted) || !cx.log.may_start_file(decree) {
            return false;
        }

        // The timer starts a file only once the checkpoint for the previous file exists.
        cx.log.is_full() || (is_due(self.timed_checkpoint_at, cx.now) && self.covers_earlier_logs(cx))
    }

    /// Whether the newest checkpoint covers all decrees before the current log file.
    fn covers_earlier_logs(&self, cx: &Context) -> bool {
        cx.log.first_vote_of_newest_file().is_some_and(|first| self.newest_decree().next() >= first)
    }

    pub(super) const fn set_free_space(&mut self, bytes: u64) {
        self.free_space = bytes;
    }

    /// Whether a damaged log or checkpoint still waits for the checkpoint that replaces it.
    pub(super) fn is_replacing_files(&self, cx: &Context) -> bool {
        let needs_damaged_log = self.newest_decree().next() < cx.log.first_file_after_damage();
        needs_damaged_log || self.newest_is_damaged()
    }

    /// Returns true if the checkpoint should be postponed, because the log between the last checkpoint and
    /// decree `new_log_start` has less than half that checkpoint's size. Postponing requires free disk space
    /// for two checkpoints [V7-64]. A witness waits for the whole size, because its copies cross a link.
    fn has_too_little_log(&self, cx: &Context, new_log_start: Decree) -> bool {
        if !cx.settings.spaces_checkpoints || cx.settings.stores_state {
            return false;
        }
        if self.is_replacing_files(cx) || is_due(self.timed_checkpoint_at, cx.now) {
            return false;
        }
        let has_disk_space = self.free_space / 2 > self.newest_size();
        let enough_log = if cx.settings.is_witness { self.newest_size() } else { self.newest_size() / 2 };
        has_disk_space && cx.log.len_between(self.newest_decree().next(), new_log_start) < enough_log
    }

    /// Schedules a checkpoint if a new log file has started since the last checkpoint. A secondary saves its
    /// own checkpoint, whereas a primary copies one from another member [XFER-29].
    pub(super) fn schedule_if_due(&mut self, cx: &Context) {
        let Some(new_log_start) = cx.log.first_vote_of_newest_file() else { return };
        let is_scheduled = self.pending.is_some() || self.copy_decree.is_some();
        if self.covers_earlier_logs(cx) || is_scheduled {
            return;
        }
        // A candidate does not know yet whether it will have to save or to copy.
        if cx.role == Role::Preparing || self.has_too_little_log(cx, new_log_start) {
            return;
        }

        let decree = new_log_start.previous();
        let copies_keep_failing =
            self.copy_failures >= COPY_ATTEMPTS && cx.log.files().count() > MAX_LOG_FILES;
        if cx.settings.is_witness || (self.copies_checkpoints(cx) && !copies_keep_failing) {
            self.schedule_copy(cx, decree);
        } else {
            self.pending = Some(PendingSave { decree, is_explicit: false });
        }
    }

    /// Tells the application to save the pending checkpoint, once the log entry after the checkpoint is
    /// durable [XFER-33] [XFER-34]. Resumes the application if it has paused at a decree that needs no
    /// checkpoint.
    pub(super) fn start_save_if_due(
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
        self.end_needless_pause(cx, out);
        if !self.save_is_due(cx, subscription) || !cx.log.all_durable() {
            return;
        }

        let decree = self.state_to_save(cx);
        // The checkpoint includes the vote after `decree`. If that is committed, the driver has it already.
        let next_vote = if decree == cx.passed {
            let Some(next) = window.vote_at(cx, decree.next()) else { return };
            Some(next.clone())
        } else {
            None
        };
        let next_version = next_vote.as_ref().map_or(cx.version, |vote| vote.version());
        let request = SaveRequest {
            at: decree,
            next_vote,
            promised: cx.promised,
            version: cx.version.max(next_version),
            configuration: membership.configuration_of_state(decree),
        };
        assert!(cx.promised >= request.next_vote.as_ref().map_or(Ballot::EMPTY, |vote| vote.ballot()));

        self.paused_after = None;
        self.retry_save_at = None;
        self.takes_turn = false;
        if !self.is_saving() {
            self.saving_since = cx.now;
        }
        self.saving.push_back(decree);
        out.apply(Apply::Save(request));
    }

    /// Releases an application that has paused for a checkpoint, if the engine will send no `Apply::Save` for
    /// that state: either no save is wanted any more, or the save of that decree is running already.
    fn end_needless_pause(&mut self, cx: &Context, out: &mut Emitter) {
        let Some(decree) = self.paused_after else { return };
        let is_wanted = self.wanted_save(cx.now).is_some_and(|wanted| wanted <= decree);
        if !is_wanted || self.saving.contains(&decree) {
            self.paused_after = None;
            out.apply(Apply::Release { decree });
        }
    }

    /// The next checkpoint holds the state after this decree.
    fn state_to_save(&self, cx: &Context) -> Decree {
        self.paused_after.unwrap_or(cx.passed)
    }

    /// Returns true if a checkpoint must be saved as soon as the log is durable.
    pub(super) fn save_is_due(&self, cx: &Context, subscription: &Subscription) -> bool {
        // Only a save for which the application has paused may start while another one is running.
        if self.is_saving() && self.paused_after.is_none() {
            return false;
        }
        let Some(wanted) = self.wanted_save(cx.now) else { return false };
        self.state_to_save(cx) >= wanted && !self.waits_for_turn(cx, subscription)
    }

    /// Returns true if a due checkpoint waits only for pending log writes to become durable.
    pub(super) fn save_waits_for_log(&self, cx: &Context, subscription: &Subscription) -> bool {
        let has_next_vote = cx.accepted.decree() > self.state_to_save(cx);
        !cx.log.all_durable() && has_next_vote && self.save_is_due(cx, subscription)
    }

    /// Handles the end of the oldest running save. Returns the new checkpoint if the save succeeded.
    pub(super) fn end_save(&mut self, cx: &Context, outcome: SaveOutcome) -> Option<CheckpointInfo> {
        self.saving.pop_front();
        let duration = cx.now.since(self.saving_since);
        // The next save, if one is queued, begins now.
        self.saving_since = cx.now;
        self.saves_in_background = false;
        self.gives_turn_back = self.has_turn;
        self.has_turn = false;

        match outcome {
            SaveOutcome::Done { decree, size } => {
                self.last_save_duration = duration;
                self.pending.take_if(|pending| pending.decree <= decree);
                Some(CheckpointInfo { decree, size })
            }
            SaveOutcome::Refused => {
                self.is_saving_allowed = false;
                self.ordered = None;
                None
            }
            SaveOutcome::Failed => {
                self.retry_save_at = Some(cx.now + SAVE_RETRY);
                None
            }
        }
    }

    /// Records that `checkpoint` is durable. It becomes the newest one, unless a later one exists.
    pub(super) fn adopt(&mut self, cx: &Context, prng: &mut Prng, checkpoint: CheckpointInfo) {
        let is_newer = self.newest.is_none_or(|newest| checkpoint.decree > newest.decree);
        if is_newer {
            self.newest = Some(checkpoint);
            self.applied_at_newest = cx.apply_time.all;
            self.timed_checkpoint_at =
                next_timed_checkpoint(&cx.settings, LATER_JITTER_PERCENT, prng, cx.now);
        }

        let replaces_damaged_files =
            checkpoint.decree == self.newest_decree() && self.offer_despite_damage.is_some();
        if replaces_damaged_files {
            self.offer_despite_damage = None;
            // The file may have replaced a damaged one of another size.
            self.newest = Some(checkpoint);
        }

        self.ordered.take_if(|ordered| *ordered <= checkpoint.decree);
    }

    /// Runs two timers: the retry delay after a failed save, and a primary's search for a checkpoint to copy.
    pub(super) fn run_timer(&mut self, cx: &Context, out: &mut Emitter) {
        // Clear an expired retry time. The save may still wait for something else, and a deadline in the past
        // would make the event loop spin.
        if is_due(self.retry_save_at, cx.now) {
            self.retry_save_at = None;
        }

        if is_due(self.copy_query_at, cx.now) {
            self.query_for_copy(cx, out);
        }
    }
}

/// Draws the time of the next timed checkpoint. `None` if timed checkpoints are disabled.
fn next_timed_checkpoint(
    settings: &Parameters,
    jitter_percent: u32,
    prng: &mut Prng,
    now: Instant,
) -> Option<Instant> {
    let interval = settings.max_checkpoint_interval;
    if interval.is_zero() {
        return None;
    }
    Some(now + prng.randomize_duration(interval, jitter_percent, interval))
}
