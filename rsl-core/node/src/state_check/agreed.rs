//! Compares this member's state with the digests in the log. Only this comparison decides whether a state is
//! wrong [V7-58].
//!
//! A *digest* is a hash of the application's state after a decree. A digest in the log *binds* the builds
//! that compute digests in the same way, and the others ignore it. If a bound member has another digest, the
//! result is a `Verdict`:
//!
//! - Against the digest of a majority or of an operator's choice, the member stops serving.
//! - Against the digest of an older build (an *objection*), nobody knows yet which is right. The newer build
//!   keeps serving, but is not ready.
//! - A *tie* says only that the full voters beside a witness differ, so no state is compared with it.

use crate::service_data::{Basis, DigestRecord};
use crate::types::{Decree, RareBranch};

/// How a build computes the digest of its state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct DigestKind {
    /// `version` is the service version of this build. `since` is the oldest service version that computes
    /// the same digest.
    pub(crate) version: u32,
    pub(crate) since: u32,
    /// See [`Traits::digest_scheme`](crate::replicated::Traits::digest_scheme).
    pub(crate) scheme: u32,
}

impl DigestKind {
    /// Whether both builds give equal digests for equal states.
    pub(crate) fn is_like(self, other: DigestKind) -> bool {
        self.scheme == other.scheme && self.since.max(other.since) <= self.version.min(other.version)
    }

    /// Whether this build computes its digest in the same way as the log's digest `record`, and must
    /// therefore match it.
    pub(crate) fn is_bound_by(self, record: DigestRecord) -> bool {
        self.scheme == record.scheme && (self.since..=self.version).contains(&record.since)
    }
}

/// A mismatch between this member's state and a digest in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Verdict {
    pub(crate) record: DigestRecord,
    /// If true, the member neither serves clients nor leads. If false, its digest only differs from an older
    /// build's, and the member keeps serving but reports that it is not ready.
    pub(crate) stops: bool,
}

/// Whether a member has to compute a requested digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DigestNeed {
    /// The log has a digest of that decree, with which the state must be compared.
    Required,
    /// The member may skip or delegate the digest to save time.
    Optional,
    /// The member replays a part of the log that a later digest covers.
    Useless,
}

/// The stored result of comparing a state on disk with the digests in the log. A state in memory needs none,
/// because replaying the log repeats the comparison.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct StoredVerdict {
    /// The value of [`Agreement::applied_by`] if it exceeds the version of the set, and otherwise 0.
    pub(crate) applied_by: u32,
    /// The digest in the log by which the stored state is judged, if there is one.
    pub(crate) record: Option<DigestRecord>,
    /// The state has already failed to match `record`. Otherwise that comparison is left to the next start,
    /// and the next batch removes `record` because it may change the state.
    pub(crate) is_contradicted: bool,
    /// See [`Agreement::is_certain`].
    pub(crate) is_certain: bool,
}

/// The results of comparing the state with the digests in the log, since the state was loaded.
#[derive(Debug, Default)]
pub(crate) struct Agreement {
    /// How this build computes its digest. `None` if the application has no digest.
    pub(crate) kind: Option<DigestKind>,

    // What the log says. Execution may not have reached the decree of `expected` or `objection` yet.
    /// The newest digest in the log that a majority or an operator has declared correct.
    expected: Option<DigestRecord>,
    /// A digest later than `expected`, from an older build that disagrees with a newer build, or a tie.
    objection: Option<DigestRecord>,
    /// The decree of the newest digest that was found in the log at startup. The replay takes no digests
    /// before that decree.
    newest_at_start: Decree,

    // How far the comparisons have come.
    /// The decree of the last digest in the log that execution has passed, with or without a comparison.
    last_seen: Decree,
    /// The last digest with which the state was compared, whatever the result.
    last_compared: Option<DigestRecord>,
    /// The decree of the last digest of a majority or an operator that the state has matched.
    pub(crate) last_matched: Decree,
    /// Like `last_matched`, but a digest that does not bind this build counts as well.
    pub(crate) last_matched_or_exempt: Decree,
    /// The last objection that the state has matched, unless this build is newer than the objector's.
    matched_objection: Option<DigestRecord>,
    /// Some comparison has succeeded, even if only with an objection. This decides `is_certain`.
    has_ever_matched: bool,

    // The mismatch, if there is one, and what is to blame for it.
    /// The digest in the log that the state has failed to match.
    contradicted: Option<DigestRecord>,
    /// True if the state matched one digest in the log and then, with the same build, failed to match a later
    /// one. The fault is then in the state, not in the digest function.
    is_certain: bool,
    /// True if the digest mismatch was loaded from the store at startup. A previous build's digest function
    /// may then be the cause.
    is_inherited: bool,
    /// The highest service version that has applied commands since the state last matched a digest. A state
    /// on disk persists this value, so that after a rollback the older build is not blamed for the newer
    /// build's errors.
    pub(crate) applied_by: u32,

    // An operator's choice.
    /// An operator has chosen this state as correct. While that choice lasts, a mismatch with a recorded
    /// digest is ignored.
    pub(crate) is_chosen: bool,
    /// A checkpoint is needed at this decree or later. An operator declared the state at this decree correct,
    /// and a replay might not reproduce that state.
    pub(crate) to_save: Decree,
}

impl Agreement {
    pub(crate) fn new(kind: Option<DigestKind>) -> Agreement {
        Agreement { kind, applied_by: kind.map_or(0, |kind| kind.version), ..Agreement::default() }
    }

    fn is_bound_by(&self, record: DigestRecord) -> bool {
        self.kind.is_some_and(|kind| kind.is_bound_by(record))
    }

    fn newest_expected(&self) -> Decree {
        self.objection.or(self.expected).map_or(Decree::ZERO, |record| record.decree)
    }

    /// The decree of the newest digest that the log is known to have.
    pub(crate) fn newest(&self) -> Decree {
        self.last_seen.max(self.newest_expected())
    }

    /// Returns the newest digest in the log that a majority or an operator has declared correct. Returns
    /// `None` if that digest was logged before startup, or belongs to a decree after `applied`.
    pub(crate) fn decided(&self, applied: Decree) -> Option<u64> {
        self.expected
            .filter(|record| self.newest_at_start < record.decree && record.decree <= applied)
            .map(|record| record.digest)
    }

    /// Whether the log has an objection or a tie, and neither a majority nor an operator has decided since
    /// which digest is correct.
    pub(crate) const fn is_disputed(&self) -> bool {
        self.objection.is_some()
    }

    /// Whether that dispute is a tie.
    pub(crate) fn is_tied(&self) -> bool {
        self.objection.is_some_and(|record| record.basis == Basis::Tie)
    }

    /// Whether this state is on the older build's side of the open objection. The objection may be this
    /// member's own digest, so the state must also have matched a deciding digest since it was loaded.
    pub(crate) fn upholds_objection(&self) -> bool {
        let is_proved = self.last_matched > Decree::ZERO && self.contradicted.is_none();
        is_proved && self.is_disputed() && self.matched_objection == self.objection
    }

    /// The version of a newer build that changed this state before a rollback, unless the state has matched a
    /// digest since.
    pub(crate) fn withdrawn_build(&self) -> Option<u32> {
        (self.applied_by > self.kind?.version).then_some(self.applied_by)
    }

    pub(crate) fn verdict(&self) -> Option<Verdict> {
        let record = self.contradicted?;
        if self.is_chosen {
            return None;
        }
        // A mismatch with an older build's digest does not stop a newer build. If this build is not newer,
        // the mismatch comes from a newer build that wrote the store and was then rolled back. In that case
        // the member stops.
        let is_newer_build = match record.basis {
            Basis::OlderBuild(older) => self.kind.is_some_and(|kind| kind.version > older),
            Basis::Majority | Basis::Operator | Basis::Tie => false,
        };
        Some(Verdict { record, stops: !is_newer_build })
    }

    /// Registers a digest from the log, for comparison with the state. The state may not have reached the
    /// digest's decree yet. If the log has two digests for one decree, only the first counts.
    pub(crate) fn expect(&mut self, record: DigestRecord) {
        if record.decree <= self.newest_expected() || !self.is_bound_by(record) {
            return;
        }
        match record.basis {
            Basis::OlderBuild(_) | Basis::Tie => self.objection = Some(record),
            Basis::Majority | Basis::Operator => {
                self.expected = Some(record);
                self.objection = None;
            }
        }
    }

    /// Remembers the decree of the newest digest that is in the log at startup. Called after the replica has
    /// scanned its log for digests.
    pub(crate) fn begin_replay(&mut self) {
        self.newest_at_start = self.newest_expected();
    }

    /// Returns whether to compute the digest at `decree`.
    ///
    /// A loaded state must be checked once, so its first comparison is required. A digest delays execution,
    /// so later ones are optional, and are compared only if the member has taken them. An objection is always
    /// compared, because the result decides whether this member is ready [V7-58].
    pub(crate) fn needs_digest(&self, decree: Decree) -> DigestNeed {
        let is_of = |record: Option<DigestRecord>| record.is_some_and(|record| record.decree == decree);
        let is_first_comparison = is_of(self.expected) && self.last_compared.is_none();
        if (is_of(self.objection) && !self.is_tied()) || is_first_comparison {
            DigestNeed::Required
        } else if decree <= self.newest_at_start {
            DigestNeed::Useless
        } else {
            DigestNeed::Optional
        }
    }

    /// Compares a newly computed digest of the state with the log's digest for the same decree, if the log's
    /// digest is already known.
    pub(crate) fn take_digest(&mut self, decree: Decree, digest: u64) {
        if let Some(record) =
            [self.expected, self.objection].into_iter().flatten().find(|record| record.decree == decree)
        {
            self.compare(record, digest);
        }
    }

    /// Handles a digest in the log when execution reaches it. `digest` is this member's own digest at
    /// `record.decree`, if this member has computed one.
    pub(crate) fn execute(&mut self, record: DigestRecord, digest: Option<u64>) {
        if record.decree <= self.last_seen {
            return;
        }
        self.last_seen = record.decree;
        self.expect(record);
        if self.is_bound_by(record) {
            if let Some(digest) = digest {
                self.compare(record, digest);
            }
            return;
        }
        // This build need not match the digest, so it is exempt. An objection decides nothing, and does not
        // count.
        if record.basis.decides() {
            self.last_matched_or_exempt = self.last_matched_or_exempt.max(record.decree);
        }
    }

    fn compare(&mut self, record: DigestRecord, digest: u64) {
        if record.basis == Basis::Tie || self.last_compared.is_some_and(|last| last.decree > record.decree) {
            return;
        }
        let previous = self.last_compared.replace(record);
        let is_match = digest == record.digest;
        self.has_ever_matched |= is_match;
        // After the first mismatch, `is_certain` keeps its value.
        if self.contradicted.is_none() {
            self.is_certain = self.has_ever_matched;
        }
        match record.basis {
            // An objection counts only against a state that a newer build has changed.
            Basis::OlderBuild(older) => {
                if !is_match && self.applied_by > older {
                    self.contradicted.get_or_insert(record);
                }
                if is_match && self.applied_by <= older {
                    self.matched_objection = Some(record);
                }
            }
            Basis::Tie => {}
            Basis::Majority | Basis::Operator if is_match => self.note_match(record, previous),
            Basis::Majority | Basis::Operator => {
                if previous.is_none() {
                    RareBranch::LoadRefuted.reached();
                }
                self.note_mismatch(record);
            }
        }
    }

    /// `previous` is the digest with which the state was compared before `record`.
    fn note_match(&mut self, record: DigestRecord, previous: Option<DigestRecord>) {
        self.last_matched = record.decree;
        self.last_matched_or_exempt = self.last_matched_or_exempt.max(record.decree);
        self.applied_by = self.kind.map_or(0, |kind| kind.version);

        let is_operators_choice = record.basis == Basis::Operator;
        // One choice produces a series of digests. Only the first needs a checkpoint, or one that ends a
        // mismatch.
        let repeats_choice = previous.is_some_and(|previous| previous.basis == Basis::Operator);
        if is_operators_choice && (self.contradicted.is_some() || !repeats_choice) {
            self.to_save = record.decree;
        }
        // A later match with a majority does not end a mismatch that this process has found itself.
        if is_operators_choice || self.is_inherited {
            self.contradicted = None;
        }
    }

    fn note_mismatch(&mut self, record: DigestRecord) {
        // Keep the first mismatch with a majority, because it is closest to where the state diverged.
        let keeps_first = record.basis == Basis::Majority
            && self.contradicted.is_some_and(|first| first.basis == Basis::Majority);
        if !keeps_first {
            self.contradicted = Some(record);
        }
        self.is_inherited = false;
    }

    /// The digest comparison result that a state on disk must store with each batch.
    pub(crate) fn to_store(&self, set_version: u32) -> StoredVerdict {
        StoredVerdict {
            applied_by: if self.applied_by > set_version { self.applied_by } else { 0 },
            record: self.contradicted,
            is_contradicted: self.contradicted.is_some(),
            is_certain: self.contradicted.is_some() && self.is_certain,
        }
    }

    /// Returns a digest from the log that should match the state at decree `applied`. The digest must not be
    /// older than `changed_at`, the decree of the last command.
    pub(crate) fn covering(&self, changed_at: Decree, applied: Decree) -> Option<DigestRecord> {
        if self.contradicted.is_some() {
            return None;
        }
        self.expected.filter(|record| (changed_at..=applied).contains(&record.decree))
    }

    /// Restores the result of the digest comparison that a state on disk has saved. Returns the decree of a
    /// digest in the log that the loaded state must match, if any.
    pub(crate) fn resume(&mut self, stored: StoredVerdict) -> Option<Decree> {
        self.applied_by = self.applied_by.max(stored.applied_by);
        // A new way to compute the digest does not repair a state.
        let record = stored.record.filter(|record| stored.is_certain || self.is_bound_by(*record))?;
        if stored.is_contradicted {
            self.contradicted = Some(record);
            self.is_inherited = true;
            self.is_certain = stored.is_certain;
            return None;
        }
        self.expect(record);
        Some(record.decree)
    }

    /// `applied` is the decree of the state.
    pub(super) fn check_invariants(&self, applied: Decree) {
        for record in [self.expected, self.objection].into_iter().flatten() {
            assert!(self.is_bound_by(record), "only a digest that binds this build is compared [V7-58]");
        }
        assert!(
            self.expected.is_none_or(|record| record.basis.decides()),
            "an objection decides nothing [V7-58]"
        );
        if let Some((decided, objection)) = self.expected.zip(self.objection) {
            assert!(decided.decree < objection.decree, "a deciding digest ends an earlier objection [V7-58]");
        }
        let compared = self.last_compared.map_or(Decree::ZERO, |record| record.decree);
        assert!(self.last_matched <= compared, "only a comparison yields a match [V7-58]");
        assert!(compared <= applied, "a state is compared only at decrees that it has reached [V7-58]");
        assert!(self.last_matched <= self.last_matched_or_exempt, "a match counts as reproduced [V7-58]");
        let build = self.kind.map_or(0, |kind| kind.version);
        assert!(self.applied_by >= build, "the state counts as the work of the newest build [V7-58]");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RIGHT: u64 = 7;
    const WRONG: u64 = 8;

    fn build(version: u32) -> Agreement {
        Agreement::new(Some(DigestKind { version, since: 0, scheme: 0 }))
    }

    fn record(decree: u64, basis: Basis) -> DigestRecord {
        DigestRecord { decree: Decree(decree), digest: RIGHT, basis, ..DigestRecord::default() }
    }

    fn stops(agreement: &Agreement) -> Option<bool> {
        agreement.verdict().map(|verdict| verdict.stops)
    }

    fn restarted(agreement: &Agreement, version: u32) -> Agreement {
        let mut next = build(version);
        assert_eq!(next.resume(agreement.to_store(1)), None);
        next
    }

    /// [V7-58]
    #[test]
    fn a_digest_in_the_log_binds_every_version_that_computes_it() {
        let kind = |version, since, scheme| DigestKind { version, since, scheme };
        let of = |since, scheme| DigestRecord { since, scheme, ..record(1, Basis::Majority) };
        assert!(kind(1, 0, 0).is_bound_by(of(0, 0)) && kind(3, 2, 0).is_bound_by(of(2, 0)));
        assert!(!kind(1, 0, 0).is_bound_by(of(2, 0)) && !kind(2, 2, 0).is_bound_by(of(0, 0)));
        assert!(!kind(1, 0, 1).is_bound_by(of(0, 0)));
        assert!(kind(1, 0, 0).is_like(kind(2, 0, 0)) && !kind(1, 0, 0).is_like(kind(2, 2, 0)));
    }

    /// [V7-58]
    #[test]
    fn only_an_operator_lifts_a_verdict_within_a_run() {
        let mut member = build(1);
        member.execute(record(10, Basis::Majority), Some(WRONG));
        member.execute(record(20, Basis::Majority), Some(RIGHT));
        assert_eq!((stops(&member), member.to_save), (Some(true), Decree::ZERO));
        member.execute(record(30, Basis::Operator), Some(RIGHT));
        member.execute(record(40, Basis::Operator), Some(RIGHT));
        assert_eq!((stops(&member), member.to_save), (None, Decree(30)));
    }

    /// [V7-58]
    #[test]
    fn a_store_that_a_withdrawn_build_has_spoiled_does_not_serve() {
        let objection = record(10, Basis::OlderBuild(1));
        let (mut newer, mut older) = (build(2), build(1));
        let mut early = restarted(&newer, 1);
        for member in [&mut newer, &mut older, &mut early] {
            member.execute(objection, Some(WRONG));
        }
        assert_eq!([&newer, &older, &early].map(stops), [Some(false), None, Some(true)]);
        assert_eq!([2, 1].map(|version| stops(&restarted(&newer, version))), [Some(false), Some(true)]);
        // The digest of the withdrawn build may have been at fault, and not its state.
        let mut back = restarted(&newer, 1);
        back.execute(record(20, Basis::Majority), Some(RIGHT));
        assert_eq!((stops(&back), back.applied_by), (None, 1));
    }

    /// [V7-58]
    #[test]
    fn only_a_proved_state_of_the_older_build_upholds_an_objection() {
        for (version, agreed, own, upholds) in [
            (1, Some(RIGHT), RIGHT, true),
            (1, None, RIGHT, false),
            (1, Some(WRONG), RIGHT, false),
            (1, Some(RIGHT), WRONG, false),
            (2, Some(RIGHT), RIGHT, false),
        ] {
            let mut member = build(version);
            member.execute(record(10, Basis::Majority), agreed);
            member.execute(record(20, Basis::OlderBuild(1)), Some(own));
            assert_eq!(member.upholds_objection(), upholds);
            member.execute(record(30, Basis::Majority), None);
            assert!(!member.upholds_objection());
        }
    }

    /// [V7-58]
    #[test]
    fn a_start_checks_a_store_that_a_digest_still_covers() {
        let mut member = build(1);
        member.execute(record(10, Basis::Majority), None);
        for (changed_at, covered) in [(10, Some(Decree(10))), (11, None)] {
            let stored = StoredVerdict {
                record: member.covering(Decree(changed_at), Decree(12)),
                ..member.to_store(1)
            };
            assert_eq!(build(1).resume(stored), covered);
        }
    }

    /// [V7-58]
    #[test]
    fn a_new_kind_of_digest_lifts_only_a_verdict_that_the_digest_may_have_caused() {
        for (first, stays) in [(RIGHT, true), (WRONG, false)] {
            let mut member = build(2);
            member.execute(record(10, Basis::Majority), Some(first));
            member.execute(record(20, Basis::Majority), Some(WRONG));
            let mut next = Agreement::new(Some(DigestKind { version: 3, since: 3, scheme: 0 }));
            next.resume(restarted(&member, 2).to_store(1));
            assert_eq!(next.verdict().is_some(), stays);
        }
    }

    #[test]
    fn records_come_back_whole_or_not_at_all() {
        for (basis, scheme) in
            [(Basis::Majority, 0), (Basis::Majority, 1), (Basis::OlderBuild(3), 0), (Basis::Operator, 0)]
        {
            let record = DigestRecord { since: 2, scheme, ..record(9, basis) };
            let bytes = record.encode();
            assert_eq!(
                [DigestRecord::decode(&bytes), DigestRecord::decode(&bytes[1..])],
                [Some(record), None]
            );
        }
    }
}
