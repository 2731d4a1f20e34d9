//! Keeps a running checksum of the application's answers, with one value for each recent command. Two members
//! compare these values to find the first command that got different answers [V7-49].

use std::collections::VecDeque;

use crate::engine::Limits;
use crate::service_data::Position;
use crate::types::Decree;

/// The number of intervals into which a sample of checksums divides a range of commands. With 64, two members
/// need three exchanges of samples to narrow a difference down to one command.
pub(crate) const SAMPLE_PARTS: usize = 64;

/// The commands after the first position, up to and including the second.
pub(crate) type Span = (Position, Position);

/// The position after all commands of a decree.
const fn end_of(decree: Decree) -> Position {
    Position { decree, index: u32::MAX }
}

/// Returns the span of all commands in the decrees from `first` to `last`, inclusive.
pub(crate) const fn span_of((first, last): (Decree, Decree)) -> Span {
    (end_of(first.previous()), end_of(last))
}

/// A command's decree and index, and the running checksum after it. A [`Position`] would add padding.
#[derive(Clone, Copy, Debug)]
struct Entry {
    decree: Decree,
    index: u32,
    sum: u32,
}

impl Entry {
    const fn position(self) -> Position {
        Position { decree: self.decree, index: self.index }
    }
}

#[derive(Debug, Default)]
pub(crate) struct CommandChecksums {
    /// The checksums, in order of position. The first entry only marks where the covered range begins.
    entries: VecDeque<Entry>,
    /// The last decree whose commands have all been added.
    reached: Decree,
    limits: Limits,
}

impl CommandChecksums {
    pub(crate) const fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
    }

    pub(crate) fn restart(&mut self, decree: Decree) {
        self.entries.clear();
        self.entries.push_back(Entry { decree, index: u32::MAX, sum: 0 });
        self.reached = decree;
    }

    /// Adds commands of `decree`, each with its index and the checksum of its answer.
    pub(crate) fn add(&mut self, decree: Decree, commands: impl ExactSizeIterator<Item = (u32, u32)>) {
        let limit = self.limits.answer_checksums;
        let mut sum = self.entries.back().map_or(0, |last| last.sum);
        // Make room first, or a full table would double its memory.
        self.keep_newest(limit.saturating_sub(commands.len()));
        self.entries.extend(commands.map(|(index, checksum)| {
            sum = sum.wrapping_add(checksum);
            Entry { decree, index, sum }
        }));
        self.keep_newest(limit);
    }

    fn keep_newest(&mut self, count: usize) {
        if self.entries.len() > count {
            self.entries.drain(..self.entries.len() - count);
        }
    }

    pub(crate) const fn reach(&mut self, decree: Decree) {
        self.reached = decree;
    }

    /// Returns the number of checksums at or before `position`.
    fn count(&self, position: Position) -> usize {
        self.entries.partition_point(|entry| entry.position() <= position)
    }

    /// The running checksum after the commands up to `position`. `None` outside of the covered range.
    fn after(&self, position: Position) -> Option<u32> {
        let last = self.count(position).checked_sub(1)?;
        if position.decree > self.reached {
            return None;
        }
        Some(self.entries[last].sum)
    }

    /// The running checksums at both ends of a span and at equal steps between them. Empty if the checksums
    /// for any part of the span are not available.
    pub(crate) fn sample(&self, (from, to): Span) -> Vec<(Position, u32)> {
        let first = self.count(from);
        let end = self.count(to);
        let steps = (first..end).step_by(end.saturating_sub(first).div_ceil(SAMPLE_PARTS).max(1));
        let between = steps.map(|place| self.entries[place].position()).filter(|position| *position < to);
        let all = [from].into_iter().chain(between).chain([to]);
        all.map(|position| Some((position, self.after(position)?))).collect::<Option<_>>().unwrap_or_default()
    }

    /// Compares another member's checksums with this member's, and returns the first span in which the
    /// answers differ.
    pub(crate) fn narrow(&self, theirs: &[(Position, u32)]) -> Option<Span> {
        // The difference between the two sums stays constant while the answers agree.
        let offset = |position, their_sum| Some(self.after(position)?.wrapping_sub(their_sum));
        for pair in theirs.windows(2) {
            let (from, sum_at_from) = pair[0];
            let (to, sum_at_to) = pair[1];
            if from >= to {
                break;
            }
            if offset(from, sum_at_from)? != offset(to, sum_at_to)? {
                return Some((from, to));
            }
        }
        None
    }

    /// Returns the command's position if the span contains exactly one command.
    pub(crate) fn only(&self, (from, to): Span) -> Option<Position> {
        let first = self.count(from);
        (first > 0 && self.count(to) == first + 1).then(|| self.entries[first].position())
    }

    pub(super) fn check_invariants(&self) {
        let newest = self.entries.iter().rev().take(2).map(|entry| entry.position());
        assert!(
            newest.is_sorted_by(|later, earlier| earlier < later),
            "each command is answered once [V7-49]"
        );
    }
}

#[cfg(all(test, not(rsl_loom)))]
mod tests {
    use super::*;

    /// A member that has applied 100 commands in each of the decrees after `first` up to 2,000, and answers
    /// otherwise from `wrong` on.
    fn checksums(first: u64, wrong: Option<Position>) -> CommandChecksums {
        let mut checksums = CommandChecksums::default();
        checksums.restart(Decree(first));
        for decree in (first + 1..=2000).map(Decree) {
            let is_wrong = |index| wrong.is_some_and(|wrong| Position { decree, index } >= wrong);
            checksums.add(decree, (0..100).map(|index| (index, index + u32::from(is_wrong(index)))));
            checksums.reach(decree);
        }
        checksums
    }

    /// [V7-49]
    #[test]
    fn a_difference_before_the_kept_commands_gets_no_position() {
        let wrong = Position { decree: Decree(1990), index: 5 };
        let (mut sound, odd) = (checksums(0, None), checksums(0, Some(wrong)));
        let whole = odd.sample(span_of((wrong.decree, Decree(2000))));
        assert!(sound.narrow(&whole).is_some());
        sound.limits.answer_checksums = 500;
        sound.add(Decree(2001), [(0, 0)].into_iter());
        assert_eq!((sound.entries.len(), sound.narrow(&whole)), (500, None));
    }

    #[test]
    fn a_batch_above_the_limit_leaves_its_newest_sums() {
        let mut checksums = CommandChecksums::default();
        checksums.limits.answer_checksums = 3;
        checksums.restart(Decree(1));
        checksums.add(Decree(2), [(0, 100)].into_iter());
        checksums.add(Decree(3), (0..5).map(|index| (index, 1)));
        let kept: Vec<_> = checksums.entries.iter().map(|entry| (entry.index, entry.sum)).collect();
        assert_eq!(kept, [(2, 103), (3, 104), (4, 105)]);
    }

    /// [V7-49]
    #[test]
    fn three_exchanges_find_the_first_command_that_differs() {
        let sound = checksums(0, None);
        for (decree, index) in [(8, 0), (8, 1), (977, 63), (2000, 99)] {
            let wrong = Position { decree: Decree(decree), index };
            let (odd, mut span) = (checksums(7, Some(wrong)), span_of((Decree(8), Decree(2000))));
            for (sender, receiver) in [(&sound, &odd), (&odd, &sound), (&sound, &odd)] {
                let sample = sender.sample(span);
                assert!(sample.len() <= SAMPLE_PARTS + 2);
                span = receiver.narrow(&sample).unwrap();
            }
            assert_eq!([sound.only(span), odd.only(span)], [Some(wrong); 2]);
            assert_eq!(odd.sample(span_of((Decree(7), Decree(9)))), []);
        }
        assert_eq!(sound.narrow(&checksums(7, None).sample(span_of((Decree(8), Decree(2000))))), None);
    }
}
