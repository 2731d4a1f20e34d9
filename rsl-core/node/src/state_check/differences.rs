//! Finds the members whose running checksum differs from this replica's, and decides by majority who is
//! right [V7-47].
//!
//! Each peer sends a *sample*: the values of its running checksum after some decrees. `hear` stores it,
//! `compare` finds the range of decrees (`Decrees`, both ends included) in which the peer agrees or differs,
//! and `judge` counts the members on each side.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Comparison, Decrees, Difference, compare, samples_differ};
use crate::engine::Limits;
use crate::types::{Decree, Instant, MemberId, MemberSet};

/// When members differ, this is how long to wait for a majority to agree with either side. After that, the
/// difference is reported as undecided.
pub(crate) const MAJORITY_TIMEOUT: Duration = Duration::from_secs(2);
/// The operator is no longer told about a diverged member once that member has been silent for this long.
/// Running members resend their checksums at a shorter interval.
const SAMPLE_LIFETIME: Duration = Duration::from_secs(15);

/// What this replica knows about a peer's current process.
#[derive(Debug)]
struct Peer {
    /// The random id of the process.
    incarnation: u64,
    heard_at: Instant,
    sample: Vec<(Decree, u64)>,
    /// The range of decrees in which the peer agrees with this replica.
    same: Option<Decrees>,
    different: Option<Divergence>,
}

/// A known difference between a peer and this replica.
#[derive(Clone, Copy, Debug)]
struct Divergence {
    /// The range that contains the difference. It can only shrink.
    decrees: Decrees,
    found_at: Instant,
}

impl Peer {
    fn agrees_in(&self, (first, last): Decrees) -> bool {
        self.different.is_none() && self.same.is_some_and(|(from, to)| from <= first && last <= to)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Differences {
    peers: BTreeMap<MemberId, Peer>,
}

impl Differences {
    /// Makes room in `peers` for `caller`. Non-members are tracked too, because this replica may have missed
    /// a membership change.
    pub(crate) fn make_room(&mut self, caller: MemberId, members: &MemberSet, limits: &Limits) {
        // A replica that is known to differ is the last to be forgotten.
        let worth = |peer: &Peer| (peer.different.is_some(), peer.heard_at);
        limits.make_room(&mut self.peers, caller, |other| members.contains(other), worth);
    }

    /// Forgets the replicas that are not among these members.
    pub(crate) fn forget_others(&mut self, members: &MemberSet) {
        self.peers.retain(|member, _| members.contains(*member));
    }

    /// Stores a peer's newest checksums. Earlier results are kept only if they concern the same process.
    pub(crate) fn hear(
        &mut self,
        now: Instant,
        member: MemberId,
        incarnation: u64,
        sample: Vec<(Decree, u64)>,
    ) {
        let known = self.peers.remove(&member).filter(|known| known.incarnation == incarnation);
        // The sender sends no checksums if it has diverged and stopped. It alerts the operator about that
        // itself.
        if sample.is_empty() {
            return;
        }
        let (same, different) = known.map_or((None, None), |known| (known.same, known.different));
        self.peers.insert(member, Peer { incarnation, heard_at: now, sample, same, different });
    }

    /// Drops the peers' checksums after a membership change, except for members that are known to differ.
    /// A peer's `Summary::checksums` reach back only to the last such change.
    pub(crate) fn forget_checksums(&mut self, members: &MemberSet) {
        self.peers.retain(|member, peer| peer.different.is_some() && members.contains(*member));
    }

    /// Returns the range of decrees in which `member` is known to differ from this replica.
    pub(crate) fn of(&self, member: MemberId) -> Option<Decrees> {
        Some(self.peers.get(&member)?.different?.decrees)
    }

    /// Like [`of`](Self::of), but only for one process of the member.
    pub(crate) fn of_process(&self, member: MemberId, incarnation: u64) -> Option<Decrees> {
        Some(self.peers.get(&member).filter(|peer| peer.incarnation == incarnation)?.different?.decrees)
    }

    /// Returns the history hashes that one peer has reported. Only lists that contain a hash for `decree`
    /// qualify, and the list that starts earliest is chosen. The result is empty if no list qualifies, or if
    /// another qualifying list contradicts the chosen one.
    pub(crate) fn peer_history_with(&self, decree: Decree) -> Vec<(Decree, u64)> {
        // A list is complete only if it includes the initial hash, which is 0.
        let qualifies = |sample: &&Vec<(Decree, u64)>| {
            matches!(sample.first(), Some((_, 0))) && sample.iter().any(|(at, _)| *at == decree)
        };
        let samples = || self.peers.values().map(|peer| &peer.sample).filter(qualifies);
        let Some(longest) = samples().min_by_key(|sample| sample.first().map(|(start, _)| *start)) else {
            return Vec::new();
        };
        if samples().any(|other| samples_differ(longest, other)) { Vec::new() } else { longest.clone() }
    }

    /// Compares this replica's checksums with those that the other members last sent. This replica may have
    /// executed more decrees since their checksums arrived.
    pub(crate) fn compare(&mut self, now: Instant, own: impl Fn(Decree) -> Option<u64>) {
        for peer in self.peers.values_mut() {
            // If a range of decrees is already known to contain a difference, only checksums that start
            // before the range can narrow it. Checksums that start later may miss the first differing decree.
            let begins_before = |first| peer.sample.iter().any(|(at, _)| *at < first && own(*at).is_some());
            match (compare(&own, &peer.sample), &mut peer.different) {
                (Some(Comparison::Same(first, last)), None) => {
                    let (from, to) = peer.same.unwrap_or((first, last));
                    peer.same = Some((from.min(first), to.max(last)));
                }
                (Some(Comparison::Different(first, last)), None) => {
                    peer.different = Some(Divergence { decrees: (first, last), found_at: now })
                }
                (Some(Comparison::Different(first, last)), Some(known)) => {
                    let (known_first, known_last) = known.decrees;
                    if begins_before(known_first) {
                        let narrowed_first = first.max(known_first).min(known_last);
                        let narrowed_last = last.min(known_last).max(known_first);
                        known.decrees = (narrowed_first, narrowed_last);
                    }
                }
                _ => {}
            }
        }
    }

    /// Returns the most serious difference between this replica and another member, and which side is wrong.
    pub(crate) fn judge(&self, now: Instant, own: MemberId, members: &MemberSet) -> Option<Difference> {
        let is_recent = |peer: &&Peer| now.since(peer.heard_at) < SAMPLE_LIFETIME;
        let divergence_of = |member: MemberId| self.peers.get(&member).filter(is_recent)?.different;
        let differing = || members.nodes.iter().filter_map(|node| Some((node.id, divergence_of(node.id)?)));

        // This replica is wrong if the members that differ from it agree with each other and are a majority.
        let is_of_majority = |one: MemberId| {
            let agrees = |other| !samples_differ(&self.peers[&one].sample, &self.peers[&other].sample);
            members.has_majority(|other| divergence_of(other).is_some() && agrees(other))
        };
        let refuting = differing().filter(|(member, _)| is_of_majority(*member));
        if let Some(decrees) =
            refuting.map(|(_, divergence)| divergence.decrees).min_by_key(|(_, last)| *last)
        {
            return Some(Difference::Own(decrees));
        }

        // Otherwise the peer is wrong, if a majority agrees with this replica in the disputed decrees.
        let judge = |(other, Divergence { decrees, found_at }): (MemberId, Divergence)| {
            let agrees =
                |member| member == own || self.peers.get(&member).is_some_and(|peer| peer.agrees_in(decrees));
            if members.has_majority(agrees) {
                Some(Difference::Theirs(other, decrees))
            } else if now.since(found_at) >= MAJORITY_TIMEOUT {
                Some(Difference::Undecided(other, decrees))
            } else {
                None
            }
        };
        // An undecided difference is the more serious one, because this replica may be wrong.
        differing().filter_map(judge).max_by_key(|found| matches!(found, Difference::Undecided(..)))
    }

    pub(crate) fn check_invariants(&self) {
        for Divergence { decrees: (first, last), .. } in self.peers.values().filter_map(|peer| peer.different)
        {
            assert!(first <= last, "a difference never ends before it begins [V7-25]");
        }
    }
}

#[cfg(all(test, not(rsl_loom)))]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::state_check::Checksums;
    use crate::types::Node;

    const FIFTH: Decrees = (Decree(5), Decree(5));

    /// A member that has executed eight decrees, with `fifth` in the fifth.
    fn executed(fifth: u64) -> Checksums {
        let mut checksums = Checksums::default();
        for decree in 1..=8 {
            checksums.add(Decree(decree), if decree == 5 { fifth } else { decree });
        }
        checksums
    }

    fn id(place: usize) -> MemberId {
        place.to_string().parse().unwrap()
    }

    fn members(count: usize) -> MemberSet {
        let (ip, host_name) = (Ipv4Addr::LOCALHOST, bytes::Bytes::new);
        let node = |place| Node {
            id: id(place),
            ip,
            rsl_port: 1,
            learn_port: 2,
            app_port: 0,
            host_name: host_name(),
        };
        MemberSet { nodes: (0..count).map(node).collect(), ..MemberSet::default() }
    }

    /// What member 0 of `count` concludes after `waited`. The first members have executed `fifths`, and the
    /// others are silent.
    fn judged(count: usize, fifths: &[u64], waited: Duration) -> Option<Difference> {
        let (mut differences, now, members) = (Differences::default(), Instant(0), members(count));
        for (place, fifth) in fifths.iter().enumerate().skip(1) {
            differences.hear(now, id(place), 1, executed(*fifth).sample());
        }
        differences.compare(now, |decree| executed(fifths[0]).after(decree));
        differences.judge(now + waited, id(0), &members)
    }

    /// Removed members that still call neither displace a member nor keep one out [V7-47].
    #[test]
    fn members_are_compared_however_many_others_have_called() {
        let (mut differences, members) = (Differences::default(), members(3));
        for (time, place) in (0..).zip([1].into_iter().chain(10..300).chain([2])) {
            let sample = executed(if [2, 10].contains(&place) { 9 } else { 7 }).sample();
            differences.make_room(id(place), &members, &Limits::DEFAULT);
            differences.hear(Instant(time), id(place), 1, sample);
            differences.compare(Instant(time), |decree| executed(7).after(decree));
        }
        assert_eq!(differences.judge(Instant(300), id(0), &members), Some(Difference::Theirs(id(2), FIFTH)));
        assert_eq!(differences.peers.len(), 2 + Limits::DEFAULT.non_members);
        assert!(differences.peers.contains_key(&id(299)), "the newest caller has a place");
        assert_eq!(differences.of(id(10)), Some(FIFTH), "a known difference is dropped last");
        differences.forget_others(&members);
        assert_eq!(differences.peers.keys().collect::<Vec<_>>(), [&id(1), &id(2)]);
    }

    /// [V7-47]
    #[test]
    fn only_a_majority_decides_who_differs() {
        assert_eq!(judged(3, &[7, 7, 7], MAJORITY_TIMEOUT), None);
        assert_eq!(judged(3, &[7, 7, 9], Duration::ZERO), Some(Difference::Theirs(id(2), FIFTH)));
        assert_eq!(judged(3, &[9, 7, 7], Duration::ZERO), Some(Difference::Own(FIFTH)));
        assert_eq!(judged(3, &[7, 9], Duration::ZERO), None);
        assert_eq!(judged(3, &[7, 9], MAJORITY_TIMEOUT), Some(Difference::Undecided(id(1), FIFTH)));
        assert!(matches!(judged(3, &[7, 8, 9], MAJORITY_TIMEOUT), Some(Difference::Undecided(_, FIFTH))));
        assert!(matches!(judged(5, &[7, 7, 9, 9], MAJORITY_TIMEOUT), Some(Difference::Undecided(_, FIFTH))));
    }
}
