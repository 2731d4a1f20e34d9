//! Makes the secondaries save their checkpoints one at a time, because a save pauses the application.
//!
//! The primary's heartbeat gives one secondary the *turn*, which is the permission to save. Each secondary
//! answers whether it wants the turn. It gives the turn back when its save has ended, or seems to hang.
//! A member that is cut off from a working primary gets no heartbeat, and takes the turn itself.

use std::time::Duration;

use super::Checkpointing;
use crate::engine::context::{Context, Role};
use crate::engine::subscription::Subscription;
use crate::types::{ProtocolVersion, RareBranch};

/// A secondary gives up its permission to save a checkpoint if it is not saving and its execution has made no
/// progress for this long. It also does so if a write to its log takes this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Secondaries take turns saving checkpoints. A secondary gives up its turn once its save has exceeded both
/// this time and twice the duration of its last successful save. The save itself continues.
const SAVE_TIMEOUT: Duration = Duration::from_secs(300);
/// How long an operator's order waits for the turn, which a member with a hung save may hold [XFER-57].
const ORDER_TIMEOUT: Duration = Duration::from_secs(5);
/// A member counts as cut off when only the others have heard a primary for this long, or for an election
/// delay if that is longer [XFER-63].
const CUT_TIMEOUT: Duration = Duration::from_secs(5);

impl Checkpointing {
    /// Records the end of a fetch during which no vote came from a primary. `others_heard_ago` is the
    /// shortest time since another member had heard one, when the fetch began. While they do, no election is
    /// needed, and the log of this member grows [XFER-63].
    pub(in crate::engine) fn on_fetch_without_primary(&mut self, cx: &Context, others_heard_ago: Duration) {
        if others_heard_ago >= cx.election_delay {
            return;
        }
        let since = *self.cut_off_since.get_or_insert(cx.now);
        if cx.now.since(since) >= CUT_TIMEOUT.max(cx.election_delay) {
            self.takes_turn = self.has_save_due(cx) && !self.is_saving();
        }
    }

    /// Called when this member hears a primary, or stands for election.
    pub(in crate::engine) const fn end_cut(&mut self) {
        self.cut_off_since = None;
        self.takes_turn = false;
    }

    fn has_save_due(&self, cx: &Context) -> bool {
        self.wanted_save(cx.now).is_some_and(|decree| decree <= cx.passed)
    }

    /// Records whether the primary's heartbeat allows this replica to save a checkpoint. Returns true if this
    /// replica wants the turn, because it is saving a checkpoint or has one due.
    pub(in crate::engine) fn on_turn_to_save(&mut self, cx: &Context, is_granted: bool) -> bool {
        self.end_cut();
        // Only a heartbeat ends an operator's wait, so nobody saves out of turn while an election is needed.
        if self.ordered.is_none() {
            self.operator_waits_since = None;
        }
        let order_timed_out =
            self.operator_waits_since.is_some_and(|since| cx.now.since(since) >= ORDER_TIMEOUT);
        if order_timed_out && !is_granted && !self.is_saving() {
            RareBranch::SavedOutOfTurn.reached();
        }

        let gives_turn_back = std::mem::take(&mut self.gives_turn_back);
        self.has_turn = (is_granted || order_timed_out) && !gives_turn_back;
        self.track_progress(cx);

        let asks_for_next_turn = self.has_save_due(cx) && !gives_turn_back;
        let needs_turn = asks_for_next_turn || self.is_saving();
        cx.settings.takes_turns_to_save() && needs_turn && !self.is_stalled(cx)
    }

    /// Updates `progress_at`. An application that is saving or has nothing to execute does not count as hung.
    fn track_progress(&mut self, cx: &Context) {
        let is_blocked_by_save =
            !self.saves_in_background && self.saving.front().is_some_and(|decree| *decree <= cx.executed);
        if is_blocked_by_save || cx.execution_is_idle() || cx.executed != self.progress_decree {
            self.progress_decree = cx.executed;
            self.progress_at = cx.now;
        }
    }

    /// Whether this member's save, disk or application hangs. Such a member must give up its turn. Otherwise
    /// it would keep the turn for ever, and no member could delete its logs.
    fn is_stalled(&self, cx: &Context) -> bool {
        let save_timeout = SAVE_TIMEOUT.max(2 * self.last_save_duration);
        let save_hangs = self.is_saving() && cx.now.since(self.saving_since) >= save_timeout;
        let disk_hangs = cx.log.pending_since().is_some_and(|since| cx.now.since(since) >= STALL_TIMEOUT);
        let execution_hangs = cx.now.since(self.progress_at) >= STALL_TIMEOUT;
        save_hangs || disk_hangs || execution_hangs
    }

    /// Returns true if this member must wait for the primary's permission to save a checkpoint. Members also
    /// wait while there is no primary, so that saving does not keep them all from starting an election.
    pub(super) fn waits_for_turn(&self, cx: &Context, subscription: &Subscription) -> bool {
        if !cx.settings.takes_turns_to_save() || cx.role == Role::Primary || self.takes_turn {
            return false;
        }
        // A checkpoint that a request triggers needs no permission, because the state must be saved at
        // exactly that decree.
        if self.paused_after.is_some() {
            return false;
        }
        // The permission comes with a heartbeat, which not every primary sends and version 1 cannot carry.
        if subscription.primary_gives_no_heartbeats(cx) || cx.version < ProtocolVersion::V2 {
            return false;
        }
        // A member that follows no primary may carry out an order at once if it has no intact checkpoint. An
        // election may be impossible until another member has copied one from it.
        let lacks_checkpoint = !self.exists() || self.newest_is_damaged();
        let follows_primary = cx.role == Role::Secondary;
        if lacks_checkpoint && self.ordered.is_some() && !follows_primary {
            return false;
        }

        let has_turn_in_this_term = self.has_turn && subscription.last_heartbeat(cx).is_some();
        !has_turn_in_this_term
    }
}
