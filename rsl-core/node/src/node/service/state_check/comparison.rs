//! Finds the members whose answers or state differ from this replica's [V7-49].
//!
//! Only members with the same version of the application are compared. This module reports that states
//! differ, but takes no action. The digests in the log decide which state is wrong [V7-58].
//!
//! Answers are compared by running checksums, and states by *digests*, which are hashes of the whole state. A
//! `Span` is a range of commands that contains a differing answer. An *incarnation* identifies one process.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::recording::digest_kind;
use crate::format::Subject;
use crate::node::context::Context;
use crate::node::service::Service;
use crate::state_check::{
    Applied, Decrees, Difference, Differences, Finding, MAJORITY_TIMEOUT, Span, span_of,
};
use crate::types::{CommandPosition, Decree, Instant, MemberId, MemberSet};
use crate::wire::ServiceReport;

type Reports<'a> = BTreeMap<MemberId, &'a ServiceReport>;

#[derive(Debug, Default)]
pub(in crate::node::service) struct Comparison {
    answers: Differences,
    /// The range of commands that contains the first differing answer, keyed by the peer's member id and
    /// incarnation.
    spans: BTreeMap<(MemberId, u64), Span>,
    /// The members whose state differs.
    states: BTreeMap<MemberId, Divergence>,
}

/// A difference between another member's state and this one, as it was first detected.
#[derive(Clone, Copy, Debug)]
struct Divergence {
    /// The range of decrees in which the states have diverged.
    decrees: Decrees,
    found_at: Instant,
}

fn digest_at(digests: &[(Decree, u64)], decree: Decree) -> Option<u64> {
    digests.iter().find(|(at, _)| *at == decree).map(|(_, digest)| *digest)
}

/// Two members' different digests at the newest decree for which both have one.
struct Mismatch {
    decree: Decree,
    mine: u64,
    theirs: u64,
    /// The range of decrees in which the states have diverged.
    diverged_in: Decrees,
}

/// Compares two lists of digests. Returns `None` if the newest common digests are equal, or there are none.
fn find_mismatch(own: &[(Decree, u64)], other: &[(Decree, u64)]) -> Option<Mismatch> {
    let mut newest_unequal = None;
    let mut oldest_unequal = Decree::ZERO;
    let mut newest_equal = Decree::ZERO;
    // Walk backwards until the digests are equal.
    for &(decree, mine) in own.iter().rev() {
        let Some(theirs) = digest_at(other, decree) else { continue };
        if mine == theirs {
            newest_equal = decree;
            break;
        }
        newest_unequal.get_or_insert((decree, mine, theirs));
        oldest_unequal = decree;
    }
    let (decree, mine, theirs) = newest_unequal?;
    Some(Mismatch { decree, mine, theirs, diverged_in: (newest_equal.next(), oldest_unequal) })
}

impl Comparison {
    pub(in crate::node::service) fn has_differences(&self) -> bool {
        !self.spans.is_empty() || !self.states.is_empty()
    }

    /// The commands among which `member` has first answered differently, whatever its incarnation.
    pub(in crate::node::service) fn span_of(&self, member: MemberId) -> Option<Span> {
        self.spans.range((member, 0)..=(member, u64::MAX)).next().map(|(_, span)| *span)
    }

    /// Compares the other members' answer checksums with this replica's. Each exchange of per-command
    /// checksums narrows the range that contains the first difference.
    fn compare_answers(
        &mut self,
        now: Instant,
        applied: &Applied,
        members: &MemberSet,
        reports: &Reports<'_>,
    ) {
        self.answers.forget_others(members);
        for member in members.nodes.iter().map(|node| node.id) {
            let report = if applied.lacks_answers { None } else { reports.get(&member) };
            // Without a report, the empty sample makes `answers` forget the member.
            let (incarnation, sample) =
                report.map(|report| (report.incarnation, report.answers.clone())).unwrap_or_default();
            self.answers.hear(now, member, incarnation, sample);
        }
        self.answers.compare(now, |decree| applied.answers.after(decree));

        let previous_spans = std::mem::take(&mut self.spans);
        for (&member, report) in reports {
            if report.answers.is_empty() {
                continue;
            }
            let key = (member, report.incarnation);
            let from_decrees = self.answers.of(member).map(span_of);
            let from_commands = applied.command_checksums.narrow(&report.command_checksums);
            let candidates = [from_decrees, previous_spans.get(&key).copied(), from_commands];
            // Each candidate contains a difference. The one that ends first leads to the earliest difference.
            // Of those that end together, the shortest is best.
            let best = candidates.into_iter().flatten().min_by_key(|(from, to)| (*to, Reverse(*from)));
            if let Some(span) = best {
                self.spans.insert(key, span);
            }
        }
    }

    /// Returns the position of the first command that the members answered differently, if it is known.
    fn first_differing_command(&self, difference: Difference, applied: &Applied) -> Option<CommandPosition> {
        let span = match difference {
            Difference::Theirs(member, _) | Difference::Undecided(member, _) => self.span_of(member),
            Difference::Own(_) | Difference::Verdict { .. } => {
                self.spans.values().copied().min_by_key(|(_, to)| *to)
            }
        };
        applied.command_checksums.only(span?)
    }

    /// Compares digests with each peer, at the newest decree for which both have a digest. Returns the most
    /// serious difference. Returns `None` if a majority disagrees with this replica, because the log will
    /// soon record the majority's digest.
    fn compare_states(
        &mut self,
        now: Instant,
        own: MemberId,
        digests: &[(Decree, u64)],
        members: &MemberSet,
        reports: &Reports<'_>,
    ) -> Option<Difference> {
        let mut found = Vec::new();
        let previous_states = std::mem::take(&mut self.states);
        for (&member, report) in reports {
            let Some(Mismatch { decree, mine, theirs, diverged_in }) =
                find_mismatch(digests, &report.digests)
            else {
                continue;
            };
            let divergence = previous_states
                .get(&member)
                .copied()
                .unwrap_or(Divergence { decrees: diverged_in, found_at: now });
            self.states.insert(member, divergence);

            let Divergence { decrees, found_at } = divergence;
            let digest_of = |member| {
                if member == own { Some(mine) } else { digest_at(&reports.get(&member)?.digests, decree) }
            };
            if members.has_majority(|member| digest_of(member) == Some(theirs)) {
                // This replica is in the minority, which the digest in the log will show.
                return None;
            }
            if members.has_majority(|member| digest_of(member) == Some(mine)) {
                found.push(Difference::Theirs(member, decrees));
            } else if now.since(found_at) >= MAJORITY_TIMEOUT {
                found.push(Difference::Undecided(member, decrees));
            }
        }
        // An undecided difference is the more serious one, because this replica may be wrong.
        found.into_iter().max_by_key(|found| matches!(found, Difference::Undecided(..)))
    }

    pub(in crate::node::service) fn check_invariants(&self) {
        assert!(self.spans.values().all(|(from, to)| from < to), "answers differ in a command [V7-49]");
        let has_decrees = |Divergence { decrees: (first, last), .. }: &Divergence| first <= last;
        assert!(self.states.values().all(has_decrees), "states diverge in a decree [V7-49]");
        self.answers.check_invariants();
    }
}

impl Service {
    /// Drops the answers and digests of the members that have executed other requests. They differ for that
    /// reason, and no later report of such a member is accepted. Beside a witness, the remaining full member
    /// would have no majority against them.
    pub(crate) fn forget_results_of_other_logs(&mut self, histories: &Differences) {
        for (member, heard) in &mut self.heard {
            if histories.of(*member).is_some() {
                heard.report.answers.clear();
                heard.report.digests.clear();
            }
        }
    }

    /// Compares this replica with the other members. Returns the most serious difference between their
    /// answers to commands, and the most serious difference between their states.
    pub(crate) fn compare(&mut self, cx: &Context, now: Instant) -> Vec<Finding> {
        let shared = &cx.state.service;
        let Some(traits) = shared.traits.get() else {
            return Vec::new();
        };
        if cx.state.progress.lacks_state() || cx.settings.engine.is_witness {
            return Vec::new();
        }
        let own = cx.settings.engine.member;
        let members = &cx.members;
        let reports = self.heard.iter().map(|(member, heard)| (*member, &heard.report));
        let mut reports: Reports<'_> =
            reports.filter(|(_, report)| report.version == traits.version).collect();
        let skips = shared.repairs.lock().skips.clone();
        let verdict = self.verdict_finding(cx);
        let comparison = &mut self.comparison;
        let applied = &mut *shared.applied.lock();

        comparison.compare_answers(now, applied, members, &reports);
        let of_answers = comparison.answers.judge(now, own, members).map(|difference| Finding {
            first: comparison.first_differing_command(difference, applied),
            stops: cx.settings.stop_if_answers_differ,
            ..Finding::of(Subject::Answers, difference)
        });

        // A member that was offline may have applied a command that an operator later told the other members
        // to skip [V7-52].
        let missed_skip =
            skips.iter().find(|skip| skip.decree <= applied.decree && !applied.rules.skipped.contains(skip));
        let of_missed_skip =
            missed_skip.map(|skip| Finding::of(Subject::State, Difference::Own((skip.decree, skip.decree))));

        // Digests can be compared only between builds that compute them in the same way.
        reports.retain(|_, report| {
            let kinds = digest_kind(report).zip(shared.digest_kind());
            kinds.is_some_and(|(their_kind, own_kind)| own_kind.is_like(their_kind))
        });
        let own_digests = applied.digests.make_contiguous();
        let digest_difference = comparison.compare_states(now, own, own_digests, members, &reports);
        let of_digests = digest_difference.map(|difference| Finding {
            has_witness: members.has_voting_witness(),
            ..Finding::of(Subject::State, difference)
        });

        let of_state = of_missed_skip.or(verdict).or(of_digests);
        [of_answers, of_state].into_iter().flatten().collect()
    }
}

#[cfg(all(test, not(rsl_loom)))]
mod tests {
    use std::net::Ipv4Addr;
    use std::time::Duration;

    use super::*;
    use crate::types::Node;

    fn id(place: usize) -> MemberId {
        MemberId::from_number(place as u64 + 1)
    }

    /// What the first of three members concludes from their digests after the decrees 10, 20 and so on. 0 is
    /// a digest that was left out.
    fn judged(digests: [&[u64]; 3], waited: Duration) -> Option<Difference> {
        let node = |place| Node {
            id: id(place),
            ip: Ipv4Addr::LOCALHOST,
            rsl_port: 1,
            learn_port: 2,
            app_port: 0,
            host_name: bytes::Bytes::new(),
        };
        let members = MemberSet { nodes: (0..3).map(node).collect(), ..MemberSet::default() };
        let all = digests.map(|digests| {
            let mut report = ServiceReport::default();
            report.digests.extend(
                (1..)
                    .map(|at| Decree(10 * at))
                    .zip(digests.iter().copied())
                    .filter(|(_, digest)| *digest > 0),
            );
            report
        });
        let (reports, mut comparison) = ([(id(1), &all[1]), (id(2), &all[2])].into(), Comparison::default());
        comparison.compare_states(Instant(0), id(0), &all[0].digests, &members, &reports);
        comparison.compare_states(Instant(0) + waited, id(0), &all[0].digests, &members, &reports)
    }

    /// [V7-49]
    #[test]
    fn different_states_are_reported_and_never_stop_a_member() {
        let (second, at_once) = ((Decree(11), Decree(20)), Duration::ZERO);
        assert_eq!(judged([&[1, 2, 3], &[1, 2], &[0, 0, 3]], MAJORITY_TIMEOUT), None);
        assert_eq!(judged([&[1, 8, 9], &[1, 2, 3], &[1, 2, 3]], MAJORITY_TIMEOUT), None);
        assert_eq!(judged([&[1, 2], &[1, 2], &[1, 8]], at_once), Some(Difference::Theirs(id(2), second)));
        assert_eq!(judged([&[1, 8], &[1, 2], &[1]], at_once), None);
        assert_eq!(
            judged([&[1, 8], &[1, 2], &[1]], MAJORITY_TIMEOUT),
            Some(Difference::Undecided(id(1), second))
        );
        assert!(matches!(
            judged([&[1, 7], &[1, 8], &[1, 9]], MAJORITY_TIMEOUT),
            Some(Difference::Undecided(..))
        ));
        // A later command has overwritten what differed.
        assert_eq!(judged([&[1, 8, 3], &[1, 2, 3], &[1, 2, 3]], MAJORITY_TIMEOUT), None);
    }
}
