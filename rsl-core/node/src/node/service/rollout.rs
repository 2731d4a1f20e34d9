//! Keeps older builds from receiving the checkpoints and states of a newer build, until the version of the
//! set has risen [V7-63].
//!
//! During a rolling upgrade of the service, the set keeps the old version until all members run the new
//! build. An old build cannot load what a new one saves. So an upgraded member offers its last old checkpoint
//! instead of its newest, and a primary without a suitable source saves its own checkpoints. That lasts until
//! an operator ends the [hold](super::hold) of the version.

use std::sync::atomic::Ordering;

use super::Service;
use crate::engine::Event;
use crate::node::context::Context;
use crate::types::MemberId;
use crate::wire::{LogRange, ServiceReport};

#[derive(Debug, Default)]
pub(super) struct Rollout {
    /// The last `Event::Offers` and `Event::SavesItself`, so that only changes are sent to the engine.
    offered: Option<LogRange>,
    saves_itself: bool,
}

/// Returns whether other members may copy new checkpoints from the sender of `report`.
pub(super) fn offers_checkpoints(report: &ServiceReport) -> bool {
    report.state.as_ref().is_none_or(|state| state.is_sound && report.version <= state.set_version)
}

impl Service {
    /// Tells the engine which checkpoint to offer, and whether this member must save its own as primary.
    pub(super) fn watch_rollout(&mut self, cx: &mut Context) {
        let Some(own) = cx.state.service.traits.get().map(|traits| traits.version) else { return };
        cx.files.keep_way_back(cx.state.service.way_back());
        let offered = cx.files.offered();
        if self.rollout.offered != offered {
            self.rollout.offered = offered;
            cx.events.insert(0, Event::Offers(offered));
        }
        // The primary saves checkpoints itself if no peer offers any, or if a peer runs a newer build. A
        // newer peer may offer a checkpoint that this build cannot load.
        let reports = || self.connected.iter().map(|member| self.report_of(*member));
        // A peer without a report is assumed to be a source, and so is one that may connect later. Beside a
        // witness, the set can serve for weeks without one.
        let has_source = if cx.members.has_voting_witness() {
            self.solitude.expects_checkpoints()
        } else {
            self.connected.is_empty() || reports().any(|report| report.is_none_or(offers_checkpoints))
        };
        let saves_itself = !has_source || reports().flatten().any(|report| report.version > own);
        cx.state.service.saves_itself.store(saves_itself, Ordering::Relaxed);
        if self.rollout.saves_itself != saves_itself {
            self.rollout.saves_itself = saves_itself;
            cx.events.insert(0, Event::SavesItself(saves_itself));
        }
    }

    /// Returns whether this replica may try to load the state of `member`. It may not if that member is known
    /// to run a build that is newer than both this build and the set's version. If this build is older than
    /// the set's version, the load is still attempted, and its failure stops the replica.
    pub(crate) fn can_load_state_of(&self, cx: &Context, member: MemberId) -> bool {
        let own = cx.state.service.traits.get().map_or(0, |traits| traits.version);
        let Some(report) = self.report_of(member) else { return true };
        let Some(state) = &report.state else { return true };
        report.version <= own.max(state.set_version)
    }

    /// Whether `member` says that it can return to the earlier build. The rollback of any other member may
    /// leave it unable to start, and so cost the set its majority.
    pub(super) fn has_way_back(&self, member: MemberId) -> bool {
        self.report_of(member).is_some_and(|report| report.has_way_back == Some(true))
    }

    /// The peers that have a usable state.
    pub(super) fn sources(&self) -> impl Iterator<Item = MemberId> {
        self.present
            .iter()
            .copied()
            .filter(|member| self.state_of(*member).is_some_and(|state| state.is_sound))
    }

    /// Returns true if some peers have a usable state, but each of them runs a newer build whose state this
    /// member cannot load.
    pub(super) fn has_only_newer_sources(&self, cx: &Context) -> bool {
        self.sources().next().is_some() && !self.sources().any(|member| self.can_load_state_of(cx, member))
    }

    /// The invariants of a rollout. `own` is the version of this build.
    pub(super) fn check_rollout(&self, cx: &Context, own: u32) {
        self.check_hold(cx);
        // A state that was loaded since the last evaluation may have another version.
        let is_newer = own > cx.state.service.applied.lock().rules.version;
        let is_evaluated = !cx.state.service.wants_evaluation.load(Ordering::Relaxed);
        if is_newer && is_evaluated {
            assert!(cx.files.keeps_way_back(), "a newer build keeps the files for a rollback [V7-63]");
        }
        for (member, _) in self.heard.iter().filter(|(_, heard)| heard.report.version > own) {
            let is_present = self.present.contains(member);
            assert!(
                !is_present || self.rollout.saves_itself,
                "no checkpoint of a newer build is copied [V7-63]"
            );
        }
    }
}
