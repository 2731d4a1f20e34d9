//! Decides which digest (hash of the state) the primary writes to the log, where every member compares its
//! own with it [V7-58]. The voters report their digests, and the primary takes the first of these that
//! exists:
//!
//! 1. The digest of the member whose state an operator has chosen.
//! 2. The digest of a majority, unless a voter with an older build has not confirmed it. Two upgraded members
//!    with the same bug must not outvote the one that still runs the old build.
//! 3. The differing digest of that older build, as an *objection*. It halts the upgrade.
//!
//! A witness has no digest, so the majority is one of the full voters. A set with a witness can serve without
//! that majority, and has two more cases [V7-74]:
//!
//! 4. A *tie*, if the running full voters differ.
//! 5. The primary's digest, if nobody opposes it, and the others have been awaited for long enough.
//!
//! A service without digests gets another record, `Kind::Readable`. It says up to which decree the commands
//! are no longer checked for unknown fields [V7-85].

use std::collections::BTreeSet;

use crate::node::context::Context;
use crate::node::peers::Peers;
use crate::node::service::Service;
use crate::service_data::{Basis, DigestRecord, Kind};
use crate::state_check::{Applied, DigestKind};
use crate::types::{Decree, RareBranch};
use crate::wire::{Checked, ServiceReport, StateReport};

/// A running voting member that computes digests, and whose state is not known to be wrong.
#[derive(Clone, Copy, Debug)]
struct Voter<'a> {
    kind: DigestKind,
    /// The newest version of the service that has applied commands to this voter's state.
    build: u32,
    is_chosen: bool,
    digests: &'a [(Decree, u64)],
}

/// How the sender of a report computes its digest. `None` if the sender gives no digest.
pub(in crate::node::service) fn digest_kind(report: &ServiceReport) -> Option<DigestKind> {
    let state = report.state.as_ref()?;
    // Only a member with a digest fills in this field.
    report.reproduced?;
    Some(DigestKind { version: report.version, since: state.digest_since, scheme: state.digest_scheme })
}

impl<'a> Voter<'a> {
    /// Returns `None` for a member that has no digest, or whose state is known to be wrong.
    fn new(kind: Option<DigestKind>, state: &StateReport, digests: &'a [(Decree, u64)]) -> Option<Voter<'a>> {
        let kind = kind?;
        if !state.is_sound {
            return None;
        }
        // Raise `since` to the set's version, which every member runs at least. Otherwise a member whose
        // own `since` is higher would ignore the record.
        let kind = DigestKind { since: kind.since.max(state.set_version), ..kind };
        Some(Voter { kind, build: kind.version.max(state.applied_by), is_chosen: state.is_chosen, digests })
    }

    fn digest_at(&self, decree: Decree) -> Option<u64> {
        self.digests.iter().find(|(at, _)| *at == decree).map(|(_, digest)| *digest)
    }

    fn record(&self, decree: Decree, basis: Basis) -> Option<DigestRecord> {
        let DigestKind { since, scheme, .. } = self.kind;
        Some(DigestRecord { decree, digest: self.digest_at(decree)?, since, scheme, basis })
    }

    fn has_computed(&self, record: DigestRecord) -> bool {
        self.kind.scheme == record.scheme && self.digest_at(record.decree) == Some(record.digest)
    }
}

/// The information about the voting members that is used to choose which digest to write to the log.
#[derive(Debug)]
struct Voters<'a> {
    sound: Vec<Voter<'a>>,
    majority: usize,
    /// The application version to assume for connected voters that have not reported theirs yet. This is the
    /// set's version, because their builds may be that old. `None` if all connected voters have reported.
    unreported_version: Option<u32>,
    /// Set if the set has a voting witness, and the log has no open dispute.
    witnessed: Option<Witnessed<'a>>,
}

/// What decides in a set with a witness, if no majority of the full voters does.
#[derive(Clone, Copy, Debug)]
struct Witnessed<'a> {
    primary: Voter<'a>,
    /// The lowest number of full voters in a majority of all voters.
    fewest: usize,
    /// The state of a running voter contradicts the log. Too few members may have agreed on that digest.
    has_contradicted_voter: bool,
    is_over_waiting: bool,
}

impl Voters<'_> {
    /// The record for the newest digest that is ready to be written to the log. Only decrees above `after`
    /// are considered.
    fn newest_record(&self, after: Decree) -> Option<DigestRecord> {
        let all = self.sound.iter().flat_map(|voter| voter.digests).map(|(decree, _)| *decree);
        let decrees: BTreeSet<Decree> = all.filter(|decree| *decree > after).collect();
        let chosen: Vec<&Voter<'_>> = self.sound.iter().filter(|voter| voter.is_chosen).collect();
        decrees.into_iter().rev().find_map(|decree| match chosen[..] {
            [] => self
                .agreed(decree)
                .or_else(|| self.objection(decree))
                .or_else(|| self.without_majority(decree)),
            [only] => only.record(decree, Basis::Operator),
            // Operators have marked the states of several members as correct. Write no digest to the log
            // until only one choice remains.
            _ => None,
        })
    }

    /// A tie or an unopposed digest at this decree.
    fn without_majority(&self, decree: Decree) -> Option<DigestRecord> {
        let Witnessed { primary, fewest, has_contradicted_voter, is_over_waiting } = self.witnessed?;
        let record = primary.record(decree, Basis::Majority)?;
        let comparable = || self.sound.iter().filter(|voter| voter.kind.is_like(primary.kind));
        let holders = || comparable().filter(|voter| voter.has_computed(record));
        let awaited = comparable().filter(|voter| voter.digest_at(decree).is_none()).count();
        let is_opposed = has_contradicted_voter || holders().count() + awaited < comparable().count();
        if is_opposed {
            // A digest that is still on its way may complete a majority.
            return (awaited == 0 || is_over_waiting).then(|| {
                RareBranch::DigestsTied.reached();
                DigestRecord { basis: Basis::Tie, ..record }
            });
        }
        if !is_over_waiting || holders().count() < fewest || self.awaits_older_build(record, primary.kind) {
            return None;
        }
        RareBranch::DigestUnopposed.reached();
        Some(DigestRecord { since: holders().map(|voter| voter.kind.since).max()?, ..record })
    }

    /// The version of the oldest build that has computed the digest in `record`.
    fn oldest_build_with(&self, record: DigestRecord) -> Option<u32> {
        self.sound.iter().filter(|voter| voter.has_computed(record)).map(|voter| voter.build).min()
    }

    /// The digest that a majority has at this decree, provided that every running voter with an older build
    /// has the same digest.
    fn agreed(&self, decree: Decree) -> Option<DigestRecord> {
        for candidate in &self.sound {
            let Some(record) = candidate.record(decree, Basis::Majority) else { continue };
            let holders = || self.sound.iter().filter(|voter| voter.has_computed(record));
            if holders().count() >= self.majority && !self.awaits_older_build(record, candidate.kind) {
                let since = holders().map(|voter| voter.kind.since).max()?;
                return Some(DigestRecord { since, ..record });
            }
        }
        None
    }

    /// Whether some voter may run an older build than all that have computed `record`. A voter whose digests
    /// cannot be compared with those of `kind` does not count.
    fn awaits_older_build(&self, record: DigestRecord, kind: DigestKind) -> bool {
        let Some(oldest_holder) = self.oldest_build_with(record) else { return false };
        let is_older = |voter: &Voter<'_>| voter.build < oldest_holder && voter.kind.is_like(kind);
        self.sound.iter().any(is_older)
            || self.unreported_version.is_some_and(|version| version < oldest_holder)
    }

    /// Looks for a voter whose digest differs from a digest that only newer builds have computed. If there
    /// are such voters, returns the digest of the one with the oldest build. Returns `None` until all digests
    /// have arrived, because a missing digest might still complete a majority.
    fn objection(&self, decree: Decree) -> Option<DigestRecord> {
        let record_of = |voter: &Voter<'_>| voter.record(decree, Basis::OlderBuild(voter.build));
        let have_all_arrived =
            self.unreported_version.is_none() && self.sound.iter().all(|voter| record_of(voter).is_some());
        if !have_all_arrived {
            return None;
        }

        // A digest whose oldest holder is newer than `voter` cannot be the digest of `voter`.
        let is_contradicted_by = |voter: &Voter<'_>, other: &Voter<'_>| {
            let oldest_holder = record_of(other).and_then(|record| self.oldest_build_with(record));
            other.kind.is_like(voter.kind) && oldest_holder > Some(voter.build)
        };
        let objectors =
            self.sound.iter().filter(|voter| self.sound.iter().any(|other| is_contradicted_by(voter, other)));
        record_of(objectors.min_by_key(|voter| voter.build)?)
    }
}

/// The decree for the next `Kind::Readable` record of a service without digests, if one is due.
///
/// A new build may remove a field that old commands in the log still contain, and must still be able to
/// replay them. So a command is not checked for unknown fields once a majority has restarted since it was
/// logged. Until then, an unknown field means that the member's build is outdated.
fn due_readable<'a>(
    cx: &Context,
    applied: &Applied,
    own_state: &StateReport,
    reports: impl Iterator<Item = &'a ServiceReport>,
    majority: usize,
) -> Option<Decree> {
    let mut starts: Vec<Decree> =
        reports.filter_map(|report| report.state.as_ref()).map(|state| state.started_after).collect();
    starts.push(own_state.started_after);
    starts.sort_unstable();
    // A majority has found this decree in its log at its start.
    let restarted_after = starts.into_iter().nth_back(majority - 1)?;
    let through = restarted_after.min(applied.decree);
    // Only a service without versions checks its commands for unknown fields.
    let has_no_versions = cx.state.service.traits.get()?.version == 0;
    let is_due = has_no_versions && applied.has_sealed_command && through > own_state.readable_through;
    is_due.then_some(through)
}

impl Service {
    /// Returns the `Kind::Digest` or `Kind::Readable` request that the primary should add to the log next, if
    /// any.
    pub(in crate::node::service) fn due_record(
        &self,
        cx: &Context,
        peers: Peers<'_>,
        applied: &Applied,
    ) -> Option<Kind> {
        let own = cx.settings.engine.member;
        let own_state = self.state_report(cx, applied);
        let voter_ids = || cx.members.full_voters().map(|node| node.id);
        let majority = voter_ids().count() / 2 + 1;
        let reports = || voter_ids().filter_map(|member| self.report_of(member));
        if !applied.has_digest() {
            return due_readable(cx, applied, &own_state, reports(), majority).map(Kind::Readable);
        }

        let own_digests = Vec::from_iter(applied.digests.iter().copied());
        let own_kind = if applied.failed_digest.is_none() { applied.agreement.kind } else { None };
        let own_voter = Voter::new(own_kind, &own_state, &own_digests);
        let other_voters = reports()
            .filter(|report| report.failed_digest.is_none())
            .filter_map(|report| Voter::new(digest_kind(report), report.state.as_ref()?, &report.digests));
        // A voter that has yet to join is not awaited. It needs a checkpoint first, which needs this record.
        let can_report = |member| self.connected.contains(&member) && !peers.links.has_yet_to_join(member);
        let has_not_reported =
            |member| member != own && can_report(member) && self.report_of(member).is_none();
        let all_voters = cx.members.voters().count();
        let witnesses = all_voters - voter_ids().count();
        let may_stand_in = witnesses > 0 && !applied.agreement.is_disputed();
        let witnessed = own_voter.filter(|_| may_stand_in).map(|primary| Witnessed {
            primary,
            fewest: (all_voters / 2 + 1).saturating_sub(witnesses),
            has_contradicted_voter: reports().any(|report| report.checked == Some(Checked::Contradicted)),
            is_over_waiting: self.solitude.is_over_waiting(),
        });
        let voters = Voters {
            sound: other_voters.chain(own_voter).collect(),
            majority,
            witnessed,
            unreported_version: voter_ids().any(has_not_reported).then_some(applied.rules.version),
        };
        voters.newest_record(applied.agreement.newest()).map(Kind::Digest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const X: &[(Decree, u64)] = &[(Decree(5), 7)];
    const Y: &[(Decree, u64)] = &[(Decree(5), 8)];

    const fn voter(version: u32, digests: &[(Decree, u64)]) -> Voter<'_> {
        Voter { kind: DigestKind { version, since: 0, scheme: 0 }, build: version, is_chosen: false, digests }
    }

    /// The digest that a set of three records when only these voters run.
    fn recorded(sound: &[Voter<'_>], unreported_version: Option<u32>) -> Option<(u64, Basis)> {
        let voters = Voters { sound: sound.to_vec(), majority: 2, unreported_version, witnessed: None };
        assert_eq!(voters.newest_record(Decree(5)), None);
        voters.newest_record(Decree(4)).map(|record| (record.digest, record.basis))
    }

    /// [V7-58]
    #[test]
    fn a_majority_decides_unless_an_older_build_has_another_digest() {
        let (agreed, objection) = (Some((8, Basis::Majority)), Some((7, Basis::OlderBuild(1))));
        let other_digest = Voter { kind: DigestKind { version: 2, since: 2, scheme: 0 }, ..voter(2, Y) };
        let rolled_back = Voter { build: 2, ..voter(1, Y) };
        for (voters, record) in [
            (&[voter(1, Y), voter(1, Y)][..], agreed),
            (&[voter(1, Y)], None),
            (&[voter(1, X), voter(1, Y)], None),
            (&[voter(2, Y), voter(2, Y)], agreed),
            (&[voter(1, Y), voter(2, Y), voter(2, X)], agreed),
            (&[voter(1, X), voter(1, Y), voter(2, Y)], agreed),
            (&[voter(1, X), voter(2, Y), voter(2, Y)], objection),
            (&[voter(1, X), voter(2, Y)], objection),
            (&[voter(1, X), rolled_back, rolled_back], objection),
            (&[voter(1, &[]), voter(2, Y), voter(2, Y)], None),
            (&[voter(1, X), voter(1, &[]), voter(2, Y)], None),
            (&[voter(1, X), other_digest, other_digest], agreed),
            (&[voter(1, X), other_digest], None),
        ] {
            assert_eq!(recorded(voters, None), record, "{voters:?}");
        }
        assert_eq!([1, 2].map(|unknown| recorded(&[voter(2, Y); 2], Some(unknown))), [None, agreed]);
    }

    /// The record of the first of `sound`, as the primary of a set with `full` full voters and one witness.
    fn recorded_beside_witness(
        full: usize,
        sound: &[Voter<'_>],
        has_contradicted_voter: bool,
        is_over_waiting: bool,
    ) -> Option<Basis> {
        let witnessed =
            Some(Witnessed { primary: sound[0], fewest: full / 2, has_contradicted_voter, is_over_waiting });
        let voters =
            Voters { sound: sound.to_vec(), majority: full / 2 + 1, unreported_version: None, witnessed };
        voters.newest_record(Decree(4)).map(|record| record.basis)
    }

    /// [V7-74]
    #[test]
    fn beside_a_witness_a_digest_counts_if_nobody_opposes_it_in_time() {
        let (agreed, tie) = (Some(Basis::Majority), Some(Basis::Tie));
        let (x, y, awaited) = (voter(1, X), voter(1, Y), voter(1, &[]));
        // The results are those at once, and after the wait for the others.
        for (full, sound, expected) in [
            (2, &[x, x][..], [agreed, agreed]),
            (2, &[x], [None, agreed]),
            (2, &[x, awaited], [None, agreed]),
            (2, &[x, y], [tie, tie]),
            (2, &[voter(2, Y), x], [Some(Basis::OlderBuild(1)); 2]),
            (2, &[voter(2, Y), awaited], [None, None]),
            (4, &[x, x], [None, agreed]),
            (4, &[x], [None, None]),
            (4, &[x, x, y, y], [tie, tie]),
            (4, &[x, x, y, awaited], [None, tie]),
            (4, &[y, x, x, x], [agreed, agreed]),
        ] {
            let found = [false, true].map(|is_over| recorded_beside_witness(full, sound, false, is_over));
            assert_eq!(found, expected, "{sound:?}");
        }
        assert_eq!(recorded_beside_witness(2, &[x], true, true), tie);
        assert_eq!(recorded_beside_witness(4, &[x, x, x], true, false), agreed);
    }

    /// [V7-58]
    #[test]
    fn the_chosen_member_outranks_a_majority() {
        let chosen = |digests| Voter { is_chosen: true, ..voter(2, digests) };
        assert_eq!(recorded(&[chosen(X), voter(1, Y), voter(1, Y)], None), Some((7, Basis::Operator)));
        assert_eq!(recorded(&[chosen(&[]), voter(1, Y), voter(1, Y)], None), None);
        assert_eq!(recorded(&[chosen(X), chosen(Y), voter(1, Y)], None), None);
    }
}
