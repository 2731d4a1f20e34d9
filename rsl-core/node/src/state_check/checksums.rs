//! A running checksum of the committed entries, or of their answers [V7-47].
//!
//! Members may start the checksum at different decrees, so they compare how much it grows between two
//! decrees. The growth is equal if they executed the same entries. All members keep samples at the same
//! decrees: every recent decree, and for older history only the multiples of increasing powers of two.

use std::collections::VecDeque;

use crate::types::Decree;

/// The number of checksums that are kept in each group (level). Checksums are grouped by the number of
/// trailing zero bits of their decree.
const SUMS_PER_LEVEL: usize = 32;
/// The approximate number of checksums in a sample, chosen so that the message fits into one Ethernet frame.
const SAMPLE_SIZE: usize = 64;

/// The values of the running checksum after some of the executed decrees.
#[derive(Debug, Default)]
pub(crate) struct Checksums {
    /// The decree after which the running checksum was 0.
    first: Decree,
    last: Decree,
    /// The running checksum after the decree `last`.
    sum: u64,
    /// The kept checksums, grouped by the number of trailing zero bits of their decree. Each group is in
    /// ascending order.
    levels: Vec<VecDeque<(Decree, u64)>>,
}

/// The result of comparing the checksums of two members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Comparison {
    /// The two members agree in all decrees of this range.
    Same(Decree, Decree),
    /// The members differ in at least one decree of this range.
    Different(Decree, Decree),
}

impl Checksums {
    /// Begins a new running checksum, because the state after `decree` was loaded.
    pub(crate) fn restart(&mut self, decree: Decree) {
        *self = Checksums { first: decree, last: decree, sum: 0, levels: Vec::new() };
    }

    /// Rebuilds the running checksum from saved samples. The first sample's checksum must be 0.
    pub(crate) fn resume(sums: &[(Decree, u64)]) -> Checksums {
        let mut checksums = Checksums::default();
        checksums.restart(sums.first().map_or(Decree::ZERO, |(decree, _)| *decree));
        for (decree, sum) in sums.iter().skip(1) {
            checksums.keep(*decree, *sum);
        }
        checksums
    }

    /// Adds the next decree, with its checksum. After a gap, the sum begins anew. Returns the new running
    /// checksum.
    pub(crate) fn add(&mut self, decree: Decree, checksum: u64) -> u64 {
        if decree.follows(self.last) {
            self.keep(decree, self.sum.wrapping_add(term(decree, checksum)));
        } else if decree > self.last {
            self.restart(decree);
        }
        self.sum
    }

    fn keep(&mut self, decree: Decree, sum: u64) {
        self.last = decree;
        self.sum = sum;
        let level = decree.0.trailing_zeros() as usize;
        if self.levels.len() <= level {
            self.levels.resize_with(level + 1, VecDeque::new);
        }
        let kept = &mut self.levels[level];
        if kept.len() == SUMS_PER_LEVEL {
            kept.pop_front();
        }
        kept.push_back((decree, sum));
    }

    /// The decree after which the running checksum was 0.
    pub(crate) const fn first(&self) -> Decree {
        self.first
    }

    /// The last decree that the running checksum covers.
    pub(crate) const fn last(&self) -> Decree {
        self.last
    }

    /// The checksums to send to another member, in order of decree: the initial checksum, and the oldest and
    /// the newest few of each group in `levels`.
    pub(crate) fn sample(&self) -> Vec<(Decree, u64)> {
        self.sample_of(SAMPLE_SIZE)
    }

    /// Like [`sample`](Self::sample), but returns about `size` checksums. The oldest and the newest checksum
    /// of each group in `levels` are always included.
    pub(crate) fn sample_of(&self, size: usize) -> Vec<(Decree, u64)> {
        let levels = || self.levels.iter().filter(|kept| !kept.is_empty());
        // One place of each level is for its oldest checksum.
        let newest_per_level = (size / levels().count().max(1)).max(2) - 1;
        let mut sums = vec![(self.first, 0)];
        sums.extend(levels().flat_map(|kept| kept.iter().rev().take(newest_per_level).chain(kept.front())));
        sums.sort_unstable();
        sums.dedup();
        sums
    }

    /// The running checksum after `decree`, if it is still kept.
    pub(crate) fn after(&self, decree: Decree) -> Option<u64> {
        if decree == self.first {
            return Some(0);
        }
        let kept = self.levels.get(decree.0.trailing_zeros() as usize)?;
        kept.binary_search_by_key(&decree, |(decree, _)| *decree).ok().map(|place| kept[place].1)
    }

    pub(super) fn check_invariants(&self) {
        assert!(self.after(self.last) == Some(self.sum), "the newest checksum can be compared [V7-47]");
    }
}

/// The amount that a decree adds to the running checksum. The multiplier is odd and depends on the decree, so
/// reordering the entries changes the sum.
pub(super) const fn term(decree: Decree, checksum: u64) -> u64 {
    (checksum ^ checksum >> 32).wrapping_mul(decree.0.wrapping_mul(0x9E37_79B9_7F4A_7C15) << 1 | 1)
}

/// Compares this replica's checksums with another member's. Returns `None` unless both have checksums for at
/// least two common decrees.
pub(crate) fn compare(own: impl Fn(Decree) -> Option<u64>, theirs: &[(Decree, u64)]) -> Option<Comparison> {
    // The two sums may have begun at different decrees. Their difference stays constant while they agree.
    let mut common =
        theirs.iter().filter_map(|(decree, sum)| Some((*decree, own(*decree)?.wrapping_sub(*sum))));
    let (first, offset) = common.next()?;
    let mut last = first;
    for (decree, later_offset) in common {
        if decree <= last {
            // The sample is not in ascending order, so it is invalid.
            return None;
        }
        if later_offset != offset {
            return Some(Comparison::Different(last.next(), decree));
        }
        last = decree;
    }
    (last > first).then(|| Comparison::Same(first.next(), last))
}

/// Whether the checksum samples of two members show that the members have diverged.
#[must_use]
pub fn samples_differ(one: &[(Decree, u64)], other: &[(Decree, u64)]) -> bool {
    let own = |decree| one.binary_search_by_key(&decree, |(at, _)| *at).ok().map(|place| one[place].1);
    matches!(compare(own, other), Some(Comparison::Different(..)))
}

#[cfg(all(test, not(rsl_loom)))]
mod tests {
    use super::*;

    /// A member that has started after `first`, and has executed up to `last`, with other requests in the
    /// decree `wrong`.
    fn member(first: u64, last: u64, wrong: u64) -> Checksums {
        let mut checksums = Checksums::default();
        checksums.restart(Decree(first));
        for decree in first + 1..=last {
            checksums.add(Decree(decree), decree * 7 + u64::from(decree == wrong));
        }
        checksums
    }

    /// [V7-47]
    #[test]
    fn members_with_other_starts_and_ends_find_the_decrees_that_differ() {
        let compare = |own: &Checksums, other: &Checksums| compare(|at| own.after(at), &other.sample());
        assert_eq!(
            compare(&member(0, 40, 0), &member(7, 40, 0)),
            Some(Comparison::Same(Decree(8), Decree(40)))
        );
        assert_eq!(
            compare(&member(0, 40, 0), &member(7, 40, 40)),
            Some(Comparison::Different(Decree(40), Decree(40)))
        );
        assert_eq!(compare(&member(0, 40, 0), &member(40, 90, 50)), None);
        for (first, last, wrong) in
            [(0, 100_000, 1), (1234, 100_000, 9000), (77, 99_000, 98_990), (0, 100_900, 99_000)]
        {
            let (sound, odd) = (member(0, 100_000, 0), member(first, last, wrong));
            let named = |found| matches!(found, Some(Comparison::Different(from, to)) if (from.0..=to.0).contains(&wrong));
            assert!(named(compare(&sound, &odd)) || named(compare(&odd, &sound)), "{first} {last} {wrong}");
            assert!(matches!(compare(&sound, &member(first, last, 0)), Some(Comparison::Same(..))));
            assert!(odd.sample().len() <= SAMPLE_SIZE + 1);
        }
    }

    #[test]
    fn the_order_of_the_requests_counts() {
        let (mut one, mut other) = (Checksums::default(), Checksums::default());
        for (decree, first, second) in [(1, 5, 6), (2, 6, 5)] {
            one.add(Decree(decree), first);
            other.add(Decree(decree), second);
        }
        assert_ne!(one.sum, other.sum);
    }
}
