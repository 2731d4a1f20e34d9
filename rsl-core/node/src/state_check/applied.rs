//! The facts with which this member's state is checked: its log position, the checksums of its answers, and
//! its digests (hashes of the state). The thread that applies commands records them, and the event loop
//! compares them with those of the other members [V7-58].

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
    /// The last decree whose commands the state contains. The next two fields hold the state's time and
    /// `Rules` at that decree.
    pub(crate) decree: Decree,
    pub(crate) time: Time,
    pub(crate) rules: Rules,
    /// The running checksum of the answers. `answers` holds its values at the ends of decrees, and
    /// `command_checksums` holds its value after each recent command.
    pub(crate) answers: Checksums,
    pub(crate) command_checksums: CommandChecksums,
    /// The checksum of the answers in the present decree.
    pub(crate) of_decree: u64,
    /// The answers cannot be encoded, so there are no checksums of them.
    pub(crate) lacks_answers: bool,
    /// The newest digests.
    pub(crate) digests: VecDeque<(Decree, u64)>,
    /// The digests before those.
    pub(crate) earlier_digests: VecDeque<(Decree, u64)>,
    /// `digest_count` is the number of times that the application was asked for a digest. `digest_took` is
    /// how long the last digest took.
    pub(crate) digest_count: u64,
    pub(crate) digest_took: Duration,
    /// The decree of the last completed digest request, whether the digest succeeded, failed or was skipped.
    pub(crate) ended_check: Decree,
    /// The decree of the last digest that this member skipped. Cleared when the member computes a later
    /// digest. A digest in progress does not count as skipped.
    pub(crate) left_out: Option<Decree>,
    /// The decree of the last digest that this member delegated to the secondaries. Cleared when the member
    /// computes a later digest itself [V7-65].
    pub(crate) delegated: Option<Decree>,
    /// The decree of the last digest that this member left to the secondaries to compute. Unlike `delegated`,
    /// it is not cleared by a later digest.
    pub(crate) last_delegated: Option<Decree>,
    /// The application has applied a batch since the members last took a digest.
    pub(crate) has_new_commands: bool,
    /// The last decree that contained a digest request.
    pub(crate) checked_at: Decree,
    /// The last decree that may have changed the state.
    pub(crate) changed_at: Decree,
    /// The last chosen decree when the member first followed a serving set with this state.
    pub(crate) joined_at: Option<Decree>,
    /// The last decree up to `joined_at` that may have changed the state. The member is ready once it has
    /// matched a digest of this decree or a later one, which covers all that it has loaded, replayed and
    /// fetched.
    pub(crate) to_check: Decree,
    /// The members cannot be expected to agree on a digest of this member's kind.
    pub(crate) is_incomparable: bool,
    /// Why the last digest has failed.
    pub(crate) failed_digest: Option<String>,
    /// The set is stalled until its new members get a first checkpoint, so it cannot agree on a digest for
    /// it.
    pub(crate) owes_first_checkpoint: bool,
    /// True if, since startup, the replica has applied a command that is flagged to be checked for unknown
    /// fields.
    pub(crate) has_sealed_command: bool,
    pub(crate) agreement: Agreement,
    /// The highest decree at which a checkpoint or a state transfer had to wait for the members to agree on a
    /// digest.
    pub(crate) to_cover: Option<Decree>,
    /// The decree of the newest checkpoint that this member has refused because a newer build saved it. The
    /// member must supersede it, or the next upgrade would load the state of the withdrawn build [V7-63].
    pub(crate) withdrawn: Decree,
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

    /// Returns the newest decree at which the state matched a digest in the log, or `None` if the application
    /// provides no digest.
    pub(crate) fn reproduced(&self) -> Option<Decree> {
        let agreement = &self.agreement;
        let is_void = agreement.verdict().is_some() || self.failed_digest.is_some();
        agreement.kind.is_some().then_some(if is_void { Decree::ZERO } else { agreement.reproduced })
    }

    /// The result of the check, counting only the digests of `decree` or later [V7-58].
    pub(crate) fn checked_from(&self, decree: Decree) -> Checked {
        let agreement = &self.agreement;
        if agreement.kind.is_none() {
            Checked::NoDigest
        } else if agreement.verdict().is_some() {
            Checked::Contradicted
        } else if self.failed_digest.is_some() && agreement.matched < decree.max(Decree(1)) {
            Checked::Unchecked
        } else if agreement.matched >= decree {
            Checked::Matched
        } else if self.is_incomparable || agreement.reproduced >= decree {
            Checked::NotComparable
        } else {
            Checked::Unchecked
        }
    }

    /// The result of the check that a member must pass after its start (see `to_check`).
    pub(crate) fn checked(&self) -> Checked {
        self.checked_from(self.to_check)
    }

    /// The decree of the last digest that this member left to the secondaries to compute, if that digest is
    /// not in the log yet.
    pub(crate) fn unrecorded(&self) -> Option<Decree> {
        self.delegated.filter(|decree| *decree > self.agreement.newest())
    }

    /// Restarts the answer checksums after `decree`, because this process did not compute the earlier
    /// answers.
    pub(crate) fn restart(&mut self, decree: Decree) {
        self.answers.restart(decree);
        self.command_checksums.restart(decree);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
