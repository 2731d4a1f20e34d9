//! Keeps a state that may be wrong from spreading, or from replacing good files.
//!
//! A state is *checked* once its hash has matched a digest that the members have agreed on in the log.
//! Publishing a checkpoint and giving the state to another member wait for that. The files for a rollback
//! stay while builds disagree.

use std::sync::atomic::Ordering;

use super::service::{ServiceState, Traits};
use crate::state_check::{DigestKind, Verdict};
use crate::types::Decree;
use crate::wire::Checked;

impl ServiceState {
    /// How this build computes its digest. `None` if it has none.
    pub(crate) fn digest_kind(&self) -> Option<DigestKind> {
        let Traits { version, digest_scheme: scheme, digest_changed_in, .. } =
            *self.traits.get().filter(|traits| traits.has_digest)?;
        let since = digest_changed_in.min(version);
        Some(DigestKind { version, since, scheme })
    }

    /// Returns the mismatch between the state and a digest in the log, if there is one.
    pub(crate) fn verdict(&self) -> Option<Verdict> {
        self.applied.lock().agreement.verdict()
    }

    /// Returns the set's version while a rollback to that version must remain possible, and `None`
    /// otherwise [V7-63].
    pub(crate) fn way_back(&self) -> Option<u32> {
        let own = self.traits.get()?.version;
        let applied = self.applied.lock();
        (own > applied.rules.version || applied.agreement.is_disputed()).then_some(applied.rules.version)
    }

    /// Returns whether the checkpoint at `decree` may be published. Normally the members must first agree on
    /// a later digest, and this member's state must match it. This call requests such a digest. The digest
    /// detects a build that diverges, and lets a restarted member verify the checkpoint [V7-58].
    pub(crate) fn may_publish(&self, decree: Decree) -> bool {
        let mut applied = self.applied.lock();
        let checked = applied.checked_from(decree.next());
        let is_allowed = checked.counts() || (checked == Checked::Unchecked && applied.owes_first_checkpoint);
        if !is_allowed && applied.awaits_digest_after < Some(decree) {
            applied.awaits_digest_after = Some(decree);
            self.wants_evaluation.store(true, Ordering::Relaxed);
        }
        is_allowed
    }

    /// Returns whether another member may copy the live state, and whether the set may rely on this state
    /// alone. A wrong state and its copy could outvote a correct member, so both wait for the check. The
    /// exception is a set that cannot agree on a digest, because it may need that very copy to get a
    /// majority [V7-58].
    pub(crate) fn may_give_state(&self) -> bool {
        let expects_check =
            self.can_be_judged.load(Ordering::Relaxed) && !self.is_check_overdue.load(Ordering::Relaxed);
        self.is_checked_since_delegation() && (!expects_check || self.applied.lock().checked().counts())
    }

    /// Whether the state has matched a digest since this member last delegated one to the secondaries. If
    /// not, this call requests such a digest [V7-65].
    pub(crate) fn is_checked_since_delegation(&self) -> bool {
        let delegated = self.applied.lock().last_delegated;
        !self.can_be_judged.load(Ordering::Relaxed) || delegated.is_none_or(|decree| self.may_publish(decree))
    }

    /// Whether an older and a newer build have different digests, and neither a majority nor an operator has
    /// decided yet which is correct.
    pub fn is_disputed(&self) -> bool {
        self.applied.lock().agreement.is_disputed()
    }
}
