//! The facts with which this member's state is checked: its log position, the checksums of its answers, and
//! its digests (hashes of the state). The thread that applies commands records them, and the event loop
//! compares them with those of the other members [V7-58].
//!
//! The primary puts a *digest request* into the log. A member that executes it computes a digest, skips it to
//! save time, or, as the primary, *delegates* it to the secondaries. The primary later *records* the
//! majority's digest in the log. A state is *checked* once it has matched a recorded digest.

use std::collections::VecDeque;
use std::time::Duration;

use super::{Agreement, Checksums, CommandChecksums};
use crate::service_data::{Rules, Time};
use crate::types::Decree;
use crate::wire::Checked;

/// The number of newest digests that a member reports.
pub(crate) const MAX_DIGESTS: usize = 8;

/// How many older digests a member keeps in addition. It needs its own digest when the agreed one for that
/// decree arrives in the log, which in an overloaded set can be many digests later.
const MAX_EARLIER_DIGESTS: usize = 1024;

/// After computing a digest, a member skips optional digests for a while. The pause is the duration of that
/// computation times this factor.
pub(crate) const MIN_DIGEST_PAUSE: u32 = 10;

/// A digest counts as cheap if it takes at most this long, because clients do not notice it. The primary
/// computes a cheap digest itself instead of leaving it to the secondaries. A member with a state on disk
/// recomputes a cheap digest when the set becomes idle.
pub(crate) const QUICK_DIGEST: Duration = Duration::from_millis(20);

/// What the application has done so far.
#[derive(Debug, Default)]
pub(crate) struct Applied {
    // The position of the state.
    /// The last decree whose commands the state contains.
    pub(crate) decree: Decree,
    /// The time of the set at `decree`.
    pub(crate) time: Time,
    /// The set's version and its skipped commands at `decree`.
    pub(crate) rules: Rules,
    /// The last decree that may have changed the state.
    pub(crate) changed_at: Decree,
    /// True if, since startup, the replica has applied a command that is flagged to be checked for unknown
    /// fields.
    pub(crate) has_sealed_command: bool,

    // The checksums of the answers.
    /// The running checksum at the ends of decrees.
    pub(crate) answers: Checksums,
    /// The running checksum after each recent command.
    pub(crate) command_checksums: CommandChecksums,
    /// The checksum of the decree that is being executed. It is added to `answers` when that decree ends.
    pub(crate) answers_of_decree: u64,
    /// The answers cannot be encoded, so there are no checksums of them.
    pub(crate) lacks_answers: bool,

    // The digest requests, and what this member did with them.
    /// The decree of the last digest request.
    pub(crate) digest_requested_at: Decree,
    /// The application has applied a batch since that request.
    pub(crate) has_new_commands: bool,
    /// The decree of the last request that this member has finished with, whatever the outcome. It is lower
    /// than `digest_requested_at` while a digest is being computed.
    pub(crate) digest_handled_at: Decree,
    /// The decree of the last digest that this member skipped. Cleared when it begins a later digest.
    pub(crate) skipped_digest: Option<Decree>,
    /// The decree of the last request, if this member has delegated it [V7-65].
    pub(crate) delegated: Option<Decree>,
    /// Like `delegated`, but kept when later requests are not delegated. Nobody may copy the state until it
    /// has matched a digest after this decree.
    pub(crate) last_delegated: Option<Decree>,

    // The digests that this member has computed.
    /// The newest `MAX_DIGESTS` digests, oldest first.
    pub(crate) digests: VecDeque<(Decree, u64)>,
    /// The digests before those.
    pub(crate) earlier_digests: VecDeque<(Decree, u64)>,
    /// The number of times that the application was asked for a digest.
    pub(crate) digest_count: u64,
    /// How long the last digest took.
    pub(crate) digest_took: Duration,
    /// Why the last digest has failed.
    pub(crate) failed_digest: Option<String>,

    // The check of the state.
    /// The results of comparing this member's digests with the recorded ones.
    pub(crate) agreement: Agreement,
    /// The last chosen decree when the member first followed a serving set with this state.
    pub(crate) joined_at: Option<Decree>,
    /// The last decree up to `joined_at` that may have changed the state. The member is ready once it has
    /// matched a digest of this decree or a later one, which covers all that it has loaded, replayed and
    /// fetched.
    pub(crate) must_match_from: Decree,
    /// The other members compute digests differently or not at all, so no recorded digest can be expected to
    /// check this state.
    pub(crate) is_incomparable: bool,

    // The checkpoints that depend on the check.
    /// The set is stalled until its new members get a first checkpoint. It cannot record a digest meanwhile,
    /// so that checkpoint is published unchecked.
    pub(crate) owes_first_checkpoint: bool,
    /// The highest decree at which a checkpoint or a state transfer had to wait for a recorded digest.
    pub(crate) awaits_digest_after: Option<Decree>,
    /// The decree of the newest checkpoint that this member has refused because a newer build saved it. The
    /// member must supersede it, or the next upgrade would load the state of the withdrawn build [V7-63].
    pub(crate) withdrawn_checkpoint: Decree,
}

impl Applied {
    /// The digest of the state after this decree, if this member has taken it lately.
    pub(crate) fn digest_at(&self, decree: Decree) -> Option<u64> {
        let mut kept = self.digests.iter().chain(&self.earlier_digests);
        kept.find(|(at, _)| *at == decree).map(|(_, digest)| *digest)
    }

    /// Keeps a new digest, and compares it with the log's if that is known already.
    pub(crate) fn add_digest(&mut self, decree: Decree, digest: u64) {
        self.digests.push_back((decree, digest));
        self.agreement.take_digest(decree, digest);
        if self.digests.len() > MAX_DIGESTS {
            self.earlier_digests.extend(self.digests.pop_front());
        }
        if self.earlier_digests.len() > MAX_EARLIER_DIGESTS {
            self.earlier_digests.pop_front();
        }
    }

    /// The newest decree at which the state has reproduced a recorded digest, or `None` if the application
    /// provides no digest. After a mismatch or a failed digest, earlier matches do not count, and the result
    /// is decree 0.
    pub(crate) fn reproduced(&self) -> Option<Decree> {
        if !self.has_digest() {
            return None;
        }
        let is_in_doubt = self.agreement.verdict().is_some() || self.failed_digest.is_some();
        Some(if is_in_doubt { Decree::ZERO } else { self.agreement.last_matched_or_exempt })
    }

    /// Whether the application can compute a digest.
    pub(crate) const fn has_digest(&self) -> bool {
        self.agreement.kind.is_some()
    }

    /// The result of the check, counting only the digests of `decree` or later [V7-58].
    pub(crate) fn checked_from(&self, decree: Decree) -> Checked {
        let agreement = &self.agreement;
        if !self.has_digest() {
            return Checked::NoDigest;
        }
        if agreement.verdict().is_some() {
            return Checked::Contradicted;
        }

        // Decree 0 is the empty state, which passes without any match.
        let passes = agreement.last_matched >= decree;
        if self.failed_digest.is_some() {
            // If the digest fails, only a real match counts, and the exemptions below do not apply.
            let has_any_match = agreement.last_matched > Decree::ZERO;
            return if passes && has_any_match { Checked::Matched } else { Checked::Unchecked };
        }
        if passes {
            return Checked::Matched;
        }

        // Unlike `matched`, `reproduced` includes the digests that this build is not required to match.
        let is_recorded_in_other_way = agreement.last_matched_or_exempt >= decree;
        if self.is_incomparable || is_recorded_in_other_way {
            Checked::NotComparable
        } else {
            Checked::Unchecked
        }
    }

    /// The result of the check that a member must pass after its start.
    pub(crate) fn checked(&self) -> Checked {
        self.checked_from(self.must_match_from)
    }

    /// The decree of the delegated digest, while the log has no record of it.
    pub(crate) fn unrecorded_delegation(&self) -> Option<Decree> {
        self.delegated.filter(|decree| *decree > self.agreement.newest())
    }

    /// Restarts the answer checksums after `decree`, because this process did not compute the earlier
    /// answers.
    pub(crate) fn restart_answers(&mut self, decree: Decree) {
        // A store that has caught up from the logs leaves the answers of decrees that were never finished.
        self.answers_of_decree = 0;
        self.answers.restart(decree);
        self.command_checksums.restart(decree);
    }

    pub(crate) fn check_invariants(&self) {
        assert!(self.must_match_from <= self.decree, "a digest of the present state can check it [V7-58]");
        assert!(self.digest_handled_at <= self.decree, "a digest follows its request [V7-49]");
        assert!(self.digests.len() <= MAX_DIGESTS, "a report has room for the newest digests [V7-49]");
        assert!(self.earlier_digests.len() <= MAX_EARLIER_DIGESTS, "older digests keep their limit [V7-58]");
        let decrees = self.earlier_digests.back().into_iter().chain(&self.digests).map(|(decree, _)| *decree);
        assert!(decrees.is_sorted_by(|one, next| one < next), "each decree has one digest, in order");
        let newest = self.digests.back().map(|(decree, _)| *decree);
        assert!(newest <= Some(self.decree), "no digest is of a later state than the present one");
        if self.delegated.is_some() {
            assert!(newest < self.delegated, "a delegated digest is not taken [V7-65]");
            assert!(self.last_delegated == self.delegated, "a delegation delays copies of the state [V7-65]");
        }
        self.agreement.check_invariants(self.decree);
        self.answers.check_invariants();
        self.command_checksums.check_invariants();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// [XFER-60]
    #[test]
    fn a_load_forgets_the_answers_of_unfinished_decrees() {
        let mut applied = Applied { answers_of_decree: 7, ..Applied::default() };
        applied.restart_answers(Decree(9));
        assert_eq!(applied.answers_of_decree, 0);
    }

    /// [V7-58]
    #[test]
    fn a_digest_is_kept_for_a_record_that_a_backlog_delays() {
        let mut applied = Applied::default();
        for decree in 1..=2000 {
            applied.add_digest(Decree(decree), decree + 7);
        }
        assert_eq!(applied.digests.len(), MAX_DIGESTS);
        assert_eq!(applied.digest_at(Decree(1000)), Some(1007));
        assert_eq!(applied.digest_at(Decree(900)), None);
    }
}
