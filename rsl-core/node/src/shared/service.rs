//! The state that a `Replicated` shares with its node's event loop. The loop compares this state with the
//! other members' reports.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use parking_lot::Mutex;

use super::{ApplyTotals, ExecutionRecord, MajorityClock, UnknownValues};
use crate::format::{Repair, Repairs, Unfinished};
use crate::service_data::{Kind, Position, Time};
use crate::state_check::Applied;
use crate::types::{Decree, Instant};
use crate::wire::Vote;

/// The properties that an application declares to the library.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traits {
    /// The application is told the time before each batch, and has an alarm.
    pub keeps_time: bool,
    /// The application offers a digest of its state.
    pub has_digest: bool,
    /// Identifies the algorithm that computes the digest. It is 0 if the service computes its own digest. The
    /// library's helper types for states have a different number for each algorithm that a release has used.
    /// Digests are compared only if this number is equal [V7-60].
    pub digest_scheme: u32,
    /// The highest version of the set that the application can run.
    pub version: u32,
    /// The version that has last changed the digest on purpose, as the build itself declares it [V7-58].
    pub digest_changed_in: u32,
    /// The application's commands are not JSON, and equal commands may have their bytes in another
    /// order [V7-61].
    pub has_unordered_commands: bool,
}

/// The settings for the checks of an application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checks {
    /// A checkpoint of a state in memory is published only after a fresh object has loaded it.
    pub proves_checkpoints: bool,
    /// The version of the set must not rise above this one.
    pub max_set_version: Option<u32>,
    /// The version of a set that has begun rises only on an operator's order.
    pub awaits_order: bool,
    /// The memory that this process can spare for idempotency keys, if that is less than `key_memory`.
    pub key_share: Option<u64>,
    /// The member has no application, and neither takes nor judges a digest [V7-72].
    pub is_witness: bool,
}

impl Default for Checks {
    fn default() -> Checks {
        Checks {
            proves_checkpoints: true,
            max_set_version: None,
            awaits_order: false,
            key_share: None,
            is_witness: false,
        }
    }
}

/// The node's shared state for a `Replicated` application. It stays empty for any other application.
#[derive(Debug, Default)]
pub struct ServiceState {
    checks: OnceLock<Checks>,
    pub(crate) traits: OnceLock<Traits>,
    pub(crate) applied: Mutex<Applied>,
    pub(crate) apply_totals: Mutex<ApplyTotals>,
    /// The majority's clock. `None` while too few clocks are known.
    pub(crate) clock: Mutex<Option<MajorityClock>>,
    /// The repairs that an operator has ordered, as stored in `repairs.dat`.
    pub(crate) repairs: Mutex<Repairs>,
    pub(crate) execution_record: ExecutionRecord,
    /// Why the last load has failed.
    pub(crate) load_error: Mutex<Option<String>>,
    /// Set if the last load has failed because a newer build has saved the state.
    pub(crate) load_of_newer_build: Mutex<Option<String>>,
    pub(crate) unknown_values: Mutex<UnknownValues>,
    /// Set if the replica has started without a state, because its application has refused the checkpoint
    /// [HARD-374].
    pub(crate) refusal: OnceLock<()>,
    /// The lowest version of the service among the other members that this replica is connected to.
    pub(crate) lowest_version: Mutex<Option<u32>>,
    /// This build is newer than the set, whose version rises only on an order that nobody has given.
    pub(crate) is_upgrade_pending: AtomicBool,
    /// The lowest `max_set_version` that another member has last reported.
    pub(crate) max_set_version_of_others: Mutex<Option<u32>>,
    /// Makes the event loop send reports at once. It is set, for example, when a digest is ready or a
    /// checkpoint needs a digest.
    pub(crate) wants_evaluation: AtomicBool,
    /// True if this member, while it is primary, may leave the computation of digests to the
    /// secondaries [V7-65].
    pub(crate) may_delegate: AtomicBool,
    /// True if enough voters with a usable state are running to agree on a digest with this member.
    pub(crate) can_be_judged: AtomicBool,
    /// The state has been unchecked for much longer than the members need to agree on a digest.
    pub(crate) is_check_overdue: AtomicBool,
    /// Commands up to this decree are not checked for unknown fields. The value comes from the local log or
    /// from a peer's report [V7-85].
    readable_through: AtomicU64,
    /// As primary, this member saves checkpoints itself, because it cannot use the other members'
    /// checkpoints.
    pub(crate) saves_itself: AtomicBool,
    /// The version of a newer build that changed the state that was last copied from another member, or 0.
    /// The store records it with the copy. Otherwise the copy would pass for the work of this build, and
    /// could outvote a member that was never upgraded [V7-63].
    pub(crate) copy_applied_by: AtomicU32,
    /// The error from saving or verifying this member's last checkpoint.
    pub(crate) failed_save: Mutex<Option<String>>,
    /// Set if saving has failed at every peer from which the primary could copy a checkpoint.
    pub(crate) failed_save_of_others: Mutex<Option<String>>,
    /// The setting `compress` is on, and every member can load such a checkpoint [V7-75].
    pub(crate) compresses: AtomicBool,
    /// This member or another one compresses its checkpoints.
    pub(crate) set_compresses: AtomicBool,
    is_abandoned: AtomicBool,
}

impl ServiceState {
    /// Whether the application is a `Replicated`.
    pub(crate) fn is_on(&self) -> bool {
        self.traits.get().is_some()
    }

    /// Whether this process is a witness.
    pub fn is_witness(&self) -> bool {
        self.checks().is_witness
    }

    /// Records that the program has asked the replica to shut down. A `Replicated` then drops its backlog and
    /// cancels any save or load, because a restart does not need them. An application with callbacks finishes
    /// its work, as in the legacy library [PROTO-170].
    pub fn abandon(&self) {
        self.is_abandoned.store(true, Ordering::SeqCst);
    }

    /// Returns true if the application is a `Replicated`, and [`abandon`](Self::abandon) has cancelled its
    /// remaining work.
    pub fn is_abandoned(&self) -> bool {
        self.is_abandoned.load(Ordering::SeqCst) && self.is_on()
    }

    /// Stores the settings. Called before the start.
    pub fn configure(&self, checks: Checks) {
        self.checks.get_or_init(|| checks);
    }

    pub(crate) fn checks(&self) -> Checks {
        self.checks.get().copied().unwrap_or_default()
    }

    /// The lowest setting `max_set_version` of any member, as far as this one knows [V7-82].
    pub(crate) fn max_set_version(&self) -> Option<u32> {
        self.checks().max_set_version.into_iter().chain(*self.max_set_version_of_others.lock()).min()
    }

    pub(crate) fn is_upgrade_pending(&self) -> bool {
        self.is_upgrade_pending.load(Ordering::Relaxed)
    }

    /// Whether only an operator can let the set rise to the version of this build.
    pub(crate) fn is_version_held(&self) -> bool {
        let Some(traits) = self.traits.get() else { return false };
        let is_below_own = |max: u32| max.max(self.applied.lock().rules.version) < traits.version;
        self.is_upgrade_pending() || self.max_set_version().is_some_and(is_below_own)
    }

    /// Whether the version [is held](Self::is_version_held), and this member's state has risen as far as it
    /// may.
    pub(crate) fn is_version_at_its_hold(&self) -> bool {
        let version = self.applied.lock().rules.version;
        let is_at_maximum = self.max_set_version().is_some_and(|max| max <= version);
        self.is_upgrade_pending() || (self.is_version_held() && is_at_maximum)
    }

    /// The command in which the application has failed, once the replica has ended for that.
    pub fn failed_in(&self) -> Option<Unfinished> {
        self.execution_record.failed_in()
    }

    /// Returns the decree up to which commands are not checked for unknown fields.
    pub fn readable_through(&self) -> Decree {
        Decree(self.readable_through.load(Ordering::Relaxed))
    }

    pub(crate) fn note_readable(&self, through: Decree) {
        self.readable_through.fetch_max(through.0, Ordering::Relaxed);
    }

    /// Whether the commands of this decree need no check for unknown fields [V7-85].
    pub(crate) fn is_readable(&self, decree: Decree) -> bool {
        // If the service has no digest, a decree that failed before the restart is always checked for unknown
        // fields again. Without a digest, nothing else would detect that this member ignores a field.
        let stays_failed = || {
            self.execution_record.has_failed_at(decree)
                && !self.traits.get().is_some_and(|traits| traits.has_digest)
        };
        self.execution_record.has_applied(decree) || (decree <= self.readable_through() && !stays_failed())
    }

    /// Returns the application's error if a failed save keeps the leader from getting a checkpoint.
    /// `is_alone` is true if the leader is the only voter.
    pub fn failed_save(&self, is_alone: bool) -> Option<String> {
        let saves_here = is_alone || self.saves_itself.load(Ordering::Relaxed);
        if saves_here { &self.failed_save } else { &self.failed_save_of_others }.lock().clone()
    }

    pub(crate) fn attach(&self, traits: Traits) {
        self.traits.get_or_init(|| traits);
    }

    /// Returns the timestamp for a new request, or `None` while too few clocks are known. `own` is the local
    /// wall-clock time at `now`.
    pub fn time(&self, own: Time, now: Instant) -> Option<Time> {
        self.clock.lock().map(|clock| clock.time_for_request(own, now))
    }

    /// Whether the replica may give its checkpoints to others. It may not while it replaces its state with
    /// another member's.
    pub(crate) fn serves_checkpoints(&self) -> bool {
        !matches!(self.repairs.lock().pending, Some(Repair::TakeState(_)))
    }

    /// Returns the lowest decree that a state copied from another member must have reached. While a `Skip`
    /// repair is pending, the copy must be past the failing command. Otherwise the replica would fail at that
    /// command again.
    pub(crate) fn needed_decree(&self) -> Decree {
        match self.repairs.lock().pending {
            Some(Repair::Skip { position, .. }) => position.decree,
            _ => Decree::ZERO,
        }
    }

    /// Scans a committed entry for `Skip`, `Digest` and `Readable` requests. They refer to earlier decrees,
    /// so they are read ahead of execution. Returns true if the entry has a new `Skip` request [V7-52].
    pub(crate) fn read_ahead(&self, vote: &Vote) -> bool {
        if !self.is_on() {
            return false;
        }
        let mut skips = Vec::new();
        for kind in vote.request_slices().filter_map(Kind::about_the_past) {
            match kind {
                Kind::Skip(position) => skips.push(position),
                kind => self.note_record(kind),
            }
        }
        !skips.is_empty() && self.repairs.lock().add_skips(&skips)
    }

    /// Registers a `Kind::Digest` or `Kind::Readable` request that was found in the log.
    pub(crate) fn note_record(&self, kind: Kind) {
        match kind {
            Kind::Digest(record) => {
                self.applied.lock().agreement.expect(record);
                if record.basis.decides() {
                    self.note_readable(record.decree);
                }
            }
            Kind::Readable(through) => self.note_readable(through),
            _ => {}
        }
    }

    /// The commands of this decree that are skipped.
    pub(crate) fn skips_in(&self, decree: Decree) -> Vec<Position> {
        self.repairs.lock().skips.iter().copied().filter(|skip| skip.decree == decree).collect()
    }

    /// Updates the answer checksums after `decree` is executed. `is_given` is false if the decree was not
    /// passed to the application, because the state already included that decree.
    pub(crate) fn finish(&self, decree: Decree, is_given: bool) {
        if !self.is_on() {
            return;
        }
        let applied = &mut *self.applied.lock();
        if is_given {
            applied.answers.add(decree, std::mem::take(&mut applied.answers_of_decree));
            applied.command_checksums.reach(decree);
        } else {
            applied.restart_answers(decree);
        }
    }
}

#[cfg(all(test, not(rsl_loom)))]
mod tests {
    use super::*;
    use crate::service_data::DigestRecord;
    use crate::state_check::{Agreement, DigestKind};
    use crate::wire::Checked;

    /// A state that only one build computes must not get into a checkpoint [V7-58].
    #[test]
    fn a_checkpoint_waits_until_the_state_matches_a_later_digest() {
        let agreed = 7;
        for own in [agreed, 8] {
            let service = ServiceState::default();
            service.applied.lock().agreement = Agreement::new(Some(DigestKind::default()));
            assert!(!service.may_publish(Decree(10)));
            assert_eq!(
                service.applied.lock().awaits_digest_after,
                Some(Decree(10)),
                "the member asks for a digest"
            );
            let record = DigestRecord { decree: Decree(11), digest: agreed, ..DigestRecord::default() };
            service.applied.lock().agreement.execute(record, Some(own));
            assert_eq!(service.may_publish(Decree(10)), own == agreed);
        }
    }

    fn loaded_at(decree: u64) -> Applied {
        let agreement = Agreement::new(Some(DigestKind::default()));
        Applied { agreement, must_match_from: Decree(decree), ..Applied::default() }
    }

    /// [V7-58]
    #[test]
    fn only_a_comparison_makes_a_state_matched() {
        use Checked::{Contradicted, Matched, NotComparable, Unchecked};
        assert_eq!(Applied::default().checked(), Checked::NoDigest);
        // The results are: at first, beside builds with another digest, and when a later digest has failed
        // too.
        for (decree, scheme, own, expected) in [
            (9, 0, Some(7), [Unchecked, NotComparable, Unchecked]),
            (10, 0, None, [Unchecked, NotComparable, Unchecked]),
            (10, 1, Some(8), [NotComparable, NotComparable, Unchecked]),
            (10, 0, Some(7), [Matched; 3]),
            (10, 0, Some(8), [Contradicted; 3]),
        ] {
            let mut applied = loaded_at(10);
            let record =
                DigestRecord { decree: Decree(decree), digest: 7, scheme, ..DigestRecord::default() };
            applied.agreement.execute(record, own);
            assert_eq!(applied.checked(), expected[0]);
            applied.is_incomparable = true;
            assert_eq!(applied.checked(), expected[1]);
            applied.failed_digest = Some("no such column".to_owned());
            assert_eq!(applied.checked(), expected[2]);
            assert_eq!(applied.reproduced(), Some(Decree::ZERO));
        }
    }

    /// [V7-58]
    #[test]
    fn the_first_checkpoint_of_a_stalled_set_leaves_the_state_unchecked() {
        for failed_digest in [None, Some("no such column".to_owned())] {
            let applied = Applied { owes_first_checkpoint: true, failed_digest, ..loaded_at(10) };
            let service = ServiceState { applied: applied.into(), ..ServiceState::default() };
            assert!(service.may_publish(Decree(10)));
            assert_eq!(service.applied.lock().checked(), Checked::Unchecked);
            let record = DigestRecord { decree: Decree(10), digest: 7, ..DigestRecord::default() };
            service.applied.lock().agreement.execute(record, Some(8));
            assert!(!service.may_publish(Decree(10)), "a contradicted state is never published");
        }
    }

    /// [V7-58]
    #[test]
    fn an_unchecked_state_is_copied_only_where_no_digest_can_be_agreed() {
        for (has_judges, is_overdue, may) in [(true, false, false), (false, false, true), (true, true, true)]
        {
            let service = ServiceState { applied: loaded_at(10).into(), ..ServiceState::default() };
            service.can_be_judged.store(has_judges, Ordering::Relaxed);
            service.is_check_overdue.store(is_overdue, Ordering::Relaxed);
            assert_eq!(service.may_give_state(), may);
        }
    }
}
