//! Says which checkpoint and which part of the log the other members may fetch from this replica.
//!
//! Normally this *offer* is the newest checkpoint and all logs. The node overrides it in two cases: if some
//! of these files are damaged [XFER-56], and if a member that runs an older build may be unable to load the
//! newest checkpoint [V7-63].

use super::Checkpointing;
use crate::engine::context::{Context, Role};
use crate::engine::proposer::Proposer;
use crate::types::Decree;
use crate::wire::LogRange;

impl Checkpointing {
    /// The newest checkpoint and the whole log.
    pub(in crate::engine) fn log_range(&self, cx: &Context) -> LogRange {
        LogRange {
            min_decree_in_log: cx.log.min_decree(),
            checkpointed_decree: self.newest_decree(),
            checkpoint_size: self.newest_size(),
        }
    }

    /// Like [`log_range`](Self::log_range), without the files that are known to be damaged.
    fn intact_range(&self, cx: &Context) -> LogRange {
        self.offer_despite_damage.unwrap_or_else(|| self.log_range(cx))
    }

    pub(in crate::engine) const fn set_offer_for_older_builds(&mut self, offered: Option<LogRange>) {
        self.offer_for_older_builds = offered;
    }

    /// Returns the range of the log and the checkpoint that other members may fetch from this replica.
    pub(in crate::engine) fn offered(&self, cx: &Context) -> LogRange {
        let intact = self.intact_range(cx);
        let Some(offered) = self.offer_for_older_builds else { return intact };
        LogRange { min_decree_in_log: offered.min_decree_in_log.min(intact.min_decree_in_log), ..offered }
    }

    /// Like [`offered`](Self::offered), but falls back to the newest checkpoint if none is offered. A new
    /// member needs a checkpoint to start.
    pub(in crate::engine) fn offered_to_newcomer(&self, cx: &Context) -> LogRange {
        let offered = self.offered(cx);
        if offered.checkpointed_decree > Decree::ZERO {
            return offered;
        }
        LogRange { min_decree_in_log: offered.min_decree_in_log, ..self.intact_range(cx) }
    }

    /// Whether the newest checkpoint is damaged.
    pub(super) fn newest_is_damaged(&self) -> bool {
        let Some(offer) = self.offer_despite_damage else { return false };
        let offers_no_checkpoint = offer.checkpoint_size == 0;
        offer.checkpointed_decree < self.newest_decree() || offers_no_checkpoint
    }

    /// Sets what this replica offers in place of damaged files. If the newest checkpoint is among them, also
    /// requests a new one.
    pub(in crate::engine) fn set_offer_despite_damage(
        &mut self,
        cx: &Context,
        proposer: &Proposer,
        offer: Option<LogRange>,
    ) {
        self.offer_despite_damage = offer;
        if !self.newest_is_damaged() {
            return;
        }
        // A primary that prepares again must not save, because its state may hold uncommitted
        // changes [V7-42]. Any other candidate saves: it may need the vote of the member that waits for
        // this checkpoint.
        if cx.role == Role::Preparing && proposer.is_primary() {
            return;
        }

        // A replacement of the same decree is enough. Asking for a later one could fail, because a set
        // without a majority commits nothing.
        let decree = self.newest_decree().max(Decree(1));
        if !self.copies_checkpoints(cx) {
            self.ordered.get_or_insert(decree);
        } else if self.copy_decree.is_none() {
            self.schedule_copy(cx, decree);
        }
    }
}
