//! Lets a primary copy a checkpoint from another member, because saving its own would pause its application
//! and so its clients. The primary polls the members' status until one has a checkpoint that is new enough,
//! and then fetches it in the background. A witness does the same, because it has no state to save [V7-72].

use std::net::SocketAddr;
use std::time::Duration;

use super::{Checkpointing, PendingSave};
use crate::engine::context::{Context, Role};
use crate::engine::effect::{Destination, FetchId};
use crate::engine::emitter::Emitter;
use crate::engine::input::FetchOutcome;
use crate::engine::recovered::CheckpointInfo;
use crate::types::{Decree, RareBranch};
use crate::wire::LogRange;

/// The maximum backoff after failed checkpoint copies. The backoff starts at one query interval, and doubles
/// after each failure [HARD-390].
const MAX_COPY_BACKOFF: Duration = Duration::from_secs(60);

impl Checkpointing {
    pub(in crate::engine) const fn copy_decree(&self) -> Option<Decree> {
        self.copy_decree
    }

    pub(in crate::engine) fn set_saves_itself(&mut self, cx: &Context, saves_itself: bool) {
        self.saves_itself = saves_itself;
        if saves_itself && let Some(decree) = self.copy_decree.take() {
            // This turns the wanted copy into a save.
            self.want_checkpoint(cx, decree);
        }
    }

    /// Whether this primary copies checkpoints instead of saving them. If the application keeps its state on
    /// disk, a checkpoint is useful only to the member that saved it, so the primary saves its own.
    pub(super) fn copies_checkpoints(&self, cx: &Context) -> bool {
        let must_save_itself = cx.decides_alone() || cx.settings.stores_state || self.saves_itself;
        cx.settings.is_witness || (cx.role == Role::Primary && !must_save_itself)
    }

    /// Requests a checkpoint at `decree`. A primary copies it from another member, so that its own
    /// execution need not pause. Any other replica saves the checkpoint itself.
    pub(in crate::engine) fn want_checkpoint(&mut self, cx: &Context, decree: Decree) {
        if self.copies_checkpoints(cx) {
            // Shorten the retry delay if there is no checkpoint yet, because a new member may be waiting for
            // one.
            if !self.exists() {
                self.copy_not_before = self.copy_not_before.min(cx.now + cx.election_delay);
            }
            self.schedule_copy(cx, decree);
        } else if self.newest_decree() < decree {
            self.pending = Some(PendingSave { decree, is_explicit: true });
        }
    }

    pub(super) fn schedule_copy(&mut self, cx: &Context, decree: Decree) {
        if self.copy_decree.is_none() {
            self.oldest_copy_decree = decree;
        }
        self.copy_decree = Some(decree);
        self.copy_query_at = Some(cx.now.max(self.copy_not_before));
    }

    /// Asks the other members for their status, to find a checkpoint to copy. A full member that is not
    /// primary any more gives the copy up [PROTO-176].
    pub(super) fn query_for_copy(&mut self, cx: &Context, out: &mut Emitter) {
        let copies = cx.role == Role::Primary || (cx.settings.is_witness && cx.role != Role::Inactive);
        if !copies || self.copy_decree.is_none() {
            self.copy_decree = None;
            self.copy_query_at = None;
            return;
        }
        if cx.now >= self.copy_not_before + cx.settings.checkpoint_query_interval {
            // No other member has replied, so allow another copy from the source that was tried last.
            self.copy_source = None;
        }
        out.query_status(cx, Destination::AllPeers);
        self.copy_query_at = Some(cx.now + cx.settings.checkpoint_query_interval);
    }

    /// Handles the offer `log` in a peer's status answer. If it has the wanted checkpoint, begins to copy it
    /// in the background [XFER-9] [XFER-30].
    pub(in crate::engine) fn copy_wanted_checkpoint(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        from: SocketAddr,
        log: &LogRange,
    ) {
        let Some(newest_request) = self.copy_decree else { return };
        // Accept a checkpoint that satisfies only the oldest open request. Waiting for the newest would never
        // end if requests arrive faster than the secondaries save.
        let oldest_request = self.oldest_copy_decree.max(self.newest_decree().next());
        let is_new_enough = log.checkpointed_decree >= newest_request.min(oldest_request);
        // After a failure, wait, and then prefer another source.
        let backs_off = cx.now < self.copy_not_before || self.copy_source == Some(from);
        // A witness needs a checkpoint that its own log continues, and may lag the member that has it.
        let is_continued = cx.role == Role::Secondary && log.checkpointed_decree < cx.passed;
        if cx.settings.is_witness && !is_continued {
            return;
        }
        if is_new_enough && !backs_off && self.copy_fetch.is_none() {
            self.copy_query_at = None;
            self.copy_source = Some(from);
            self.copy_fetch = Some(out.fetch_checkpoint(cx, from, log));
        }
    }

    /// Handles the end of the transfer `fetch`. Returns the checkpoint if `fetch` is the running checkpoint
    /// copy and has succeeded.
    pub(in crate::engine) fn end_copy(
        &mut self,
        cx: &Context,
        fetch: FetchId,
        outcome: FetchOutcome,
    ) -> Option<CheckpointInfo> {
        if self.copy_fetch != Some(fetch) {
            return None;
        }
        self.copy_fetch = None;

        // Clear the request even if the copy failed. The next vote schedules a retry, which waits until
        // `copy_not_before`.
        let wanted = self.copy_decree.take();
        if let FetchOutcome::CheckpointCopied { decree, size } = outcome {
            // A request that arrived meanwhile may need a later checkpoint than this one.
            if let Some(wanted) = wanted
                && wanted > decree
                && self.copies_checkpoints(cx)
            {
                self.schedule_copy(cx, wanted);
            }
            if cx.settings.is_witness {
                RareBranch::WitnessCopied.reached();
            }
            self.copy_failures = 0;
            self.copy_source = None;
            Some(CheckpointInfo { decree, size })
        } else {
            let backoff = cx.settings.checkpoint_query_interval * (1 << self.copy_failures.min(6));
            self.copy_not_before = cx.now + backoff.min(MAX_COPY_BACKOFF);
            self.copy_failures = self.copy_failures.saturating_add(1);
            None
        }
    }
}
