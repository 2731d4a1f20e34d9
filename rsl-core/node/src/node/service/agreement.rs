//! Tracks whether this member's state has matched a digest recorded in the log, and decides when to ask for another digest [V7-58].

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Service;
use super::recording::digest_kind;
use super::rollout::offers_checkpoints;
use crate::node::context::Context;
use crate::node::peers::Peers;
use crate::shared::{Applied, MIN_DIGEST_PAUSE};
use crate::types::{Decree, Instant, MemberId};

/// A member that has had no primary for this long saves its first checkpoint without waiting for an agreed digest.
const FIRST_AGREEMENT_TIMEOUT: Duration = Duration::from_secs(3);

/// Tracks whether an agreed digest has confirmed the state that this replica restored at startup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Confirmation {
    /// The member is still catching up.
    #[default]
    Early,
    /// The member needs an agreed digest that covers the commands up to this decree.
    Awaits(Decree),
    Given,
}

/// Whether this member runs a higher application version than the one that the set has agreed on.
fn is_newer(cx: &Context, applied: &Applied) -> bool {
    Some(applied.rules.version) < cx.state.service.traits.get().map(|traits| traits.version)
}

impl Service {
    /// Returns a decree if this member needs a digest to be computed after that decree, even if the set is idle.
    ///
    /// The member needs a digest after each checkpoint, so that it can verify the checkpoint after a restart. A member that has skipped a
    /// digest also needs a new one, and requests it after the minimum interval between digests.
    pub(super) fn wanted_digest(&self, cx: &Context, applied: &Applied) -> Option<Decree> {
        applied.reproduced()?;
        // A rolling upgrade waits until a digest confirms this member's state. Request a new digest if commands have been applied since the
        // digest taken at startup.
        let unconfirmed = match self.confirmation {
            Confirmation::Awaits(needed) if self.is_unconfirmed && is_newer(cx, applied) => {
                Some(needed).filter(|needed| applied.checked_at < applied.changed_at.min(*needed))
            }
            Confirmation::Early | Confirmation::Awaits(_) | Confirmation::Given => None,
        };
        let missing = applied.left_out.max(unconfirmed).filter(|_| self.rest.has_lasted(MIN_DIGEST_PAUSE));
        let saved = cx.files.current_checkpoint().filter(|_| !cx.state.stored.is_on());
        saved.max(applied.to_cover).max(missing).max(self.judging.wanted_digest()).max(self.delegation.owed())
    }

    /// Checks whether the state that this member has loaded and replayed matches a digest that the set has agreed on. Also checks whether
    /// the set is able to agree on a digest at all.
    pub(super) fn watch_confirmation(&mut self, cx: &Context, peers: Peers<'_>, now: Instant) {
        let shared = &cx.state.service;
        let (reproduced, changed_at, last_delegated) = {
            let applied = shared.applied.lock();
            (applied.reproduced(), applied.changed_at, applied.last_delegated)
        };
        let progress = &cx.state.progress;
        let is_served = cx.core.unready(now).is_none();
        self.served_at = self.served_at.filter(|_| !is_served).or(Some(now));
        if self.confirmation == Confirmation::Early && is_served {
            self.confirmation = Confirmation::Awaits(cx.core.accepted());
        }
        let is_given = match self.confirmation {
            Confirmation::Early => false,
            Confirmation::Awaits(needed) => {
                progress.finished() >= needed && reproduced >= Some(needed.min(changed_at))
            }
            Confirmation::Given => true,
        };
        if is_given {
            self.confirmation = Confirmation::Given;
        }
        // The set may never agree on a digest if some member runs an earlier release, has no digest, or computes it differently.
        let is_like_own = |report| {
            digest_kind(report).zip(shared.digest_kind()).is_some_and(|(other, own)| own.is_like(other))
        };
        // While a member leaves the computation of digests to the secondaries, its own state goes unchecked. Such a member must still be
        // compared with the voters that run the same build, even if other members compute their digests differently [V7-65].
        let awaits_check = last_delegated > reproduced && shared.can_be_judged.load(Ordering::Relaxed);
        let gives_none = |member: &MemberId| {
            peers.links.is_earlier_release(*member)
                || self.report_of(*member).is_some_and(|report| !is_like_own(report) && !awaits_check)
        };
        // New members cannot help to form a majority until they have a first checkpoint. If the set is stalled for that reason, it cannot
        // agree on a digest either.
        let is_first_needed = cx.files.current_checkpoint().is_none()
            && cx.state.configuration.lock().number > 1
            && self.served_at.is_some_and(|at| now.since(at) >= FIRST_AGREEMENT_TIMEOUT);
        let cannot_agree = is_first_needed || self.connected.iter().any(gives_none);
        shared.cannot_agree.store(cannot_agree, Ordering::Relaxed);
        self.is_unconfirmed = !is_given && shared.digest_kind().is_some() && !cannot_agree;
    }

    /// Returns a message for the operator while this upgraded member has yet to match an agreed digest. A rolling upgrade must wait for
    /// that.
    pub(crate) fn awaited_confirmation(&self, cx: &Context) -> Option<String> {
        (self.is_unconfirmed && is_newer(cx, &cx.state.service.applied.lock())).then(|| {
            "its build is newer than the set, and has yet to reproduce an agreed digest of the state \
             (see docs/RECOVERY.md#a-state-contradicts-the-log)"
                .to_owned()
        })
    }

    /// Checks the members from which the primary could copy a checkpoint. If all of them have failed to save one, stores the error, so that
    /// a caller that waits for a checkpoint can give up.
    pub(super) fn note_failed_saves(&self, cx: &Context) {
        let reports = self.present.iter().filter_map(|member| Some((member, self.report_of(*member)?)));
        let reports = reports.filter(|(_, report)| offers_checkpoints(report));
        let failures: Option<Vec<_>> =
            reports.map(|(member, report)| Some((member, report.failed_proof.as_ref()?))).collect();
        let first = failures.and_then(|failures| failures.first().copied());
        *cx.state.service.failed_save_of_others.lock() =
            first.map(|(member, why)| format!("at member {member}, {}", String::from_utf8_lossy(why)));
    }
}
