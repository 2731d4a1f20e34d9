//! The order in which the completion thread runs the calls that are ready.
//!
//! That is the order of their arrival, until the reads or the writes have kept the others waiting for a
//! *turn*. From then on both get equal time, each in its own order. So a flood of slow reads cannot delay the
//! answer to a write beyond its timeout, and slow callbacks of writes cannot starve the reads.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// By how much the time of one kind of call may exceed that of the other. A call is never interrupted.
const TURN: Duration = Duration::from_millis(5);
/// After this many calls, the thread attends to its timers and to the replica's tasks.
const CALLS_PER_ROUND: usize = 128;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A call that has an effect.
    Write,
    /// A call that only reads or waits.
    Read,
    /// The wait for the replica's end. A process may exit after it, so it passes no earlier call.
    End,
}

struct Queue<Call> {
    /// Each call has the number of its arrival.
    calls: VecDeque<(u64, Call)>,
    /// The time that these calls have taken while the others were waiting.
    used: Duration,
}

impl<Call> Queue<Call> {
    const fn new() -> Queue<Call> {
        Queue { calls: VecDeque::new(), used: Duration::ZERO }
    }

    fn first_arrival(&self) -> Option<u64> {
        self.calls.front().map(|(number, _)| *number)
    }
}

pub(super) struct Turns<Call> {
    writes: Queue<Call>,
    reads: Queue<Call>,
    ends: Queue<Call>,
    arrivals: u64,
}

impl<Call> Turns<Call> {
    pub(super) const fn new() -> Turns<Call> {
        Turns { writes: Queue::new(), reads: Queue::new(), ends: Queue::new(), arrivals: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.writes.calls.is_empty() && self.reads.calls.is_empty() && self.ends.calls.is_empty()
    }

    const fn queue(&mut self, kind: Kind) -> &mut Queue<Call> {
        match kind {
            Kind::Write => &mut self.writes,
            Kind::Read => &mut self.reads,
            Kind::End => &mut self.ends,
        }
    }

    pub(super) fn push(&mut self, kind: Kind, call: Call) {
        if self.is_empty() {
            self.writes.used = Duration::ZERO;
            self.reads.used = Duration::ZERO;
        }
        self.arrivals += 1;
        let number = self.arrivals;
        self.queue(kind).calls.push_back((number, call));
    }

    /// The kind of the next call, and whether calls of the other kind wait.
    fn next(&self) -> Option<(Kind, bool)> {
        let (writes, reads) = (&self.writes, &self.reads);
        let fronts = (writes.first_arrival(), reads.first_arrival());
        if let Some(end) = self.ends.first_arrival()
            && fronts.0.into_iter().chain(fronts.1).all(|other| end < other)
        {
            return Some((Kind::End, false));
        }
        let kind = match fronts {
            (None, None) => return None,
            (Some(_), None) => return Some((Kind::Write, false)),
            (None, Some(_)) => return Some((Kind::Read, false)),
            _ if reads.used > writes.used + TURN => Kind::Write,
            _ if writes.used > reads.used + TURN => Kind::Read,
            (Some(write), Some(read)) if write < read => Kind::Write,
            (Some(_), Some(_)) => Kind::Read,
        };
        Some((kind, true))
    }

    /// Runs calls for about a turn, or until none is left.
    pub(super) fn run_round(&mut self, now: impl Fn() -> Instant, mut run: impl FnMut(Call)) {
        let mut round = Duration::ZERO;
        // The end of one timed call is the beginning of the next, which saves reading the clock.
        let mut ended_at = None;
        for _ in 0..CALLS_PER_ROUND {
            let Some((kind, do_others_wait)) = self.next() else { return };
            let queue = self.queue(kind);
            let Some((_, call)) = queue.calls.pop_front() else { return };
            // Writes alone are not timed, because the clock would cost a good part of a quick callback.
            if kind == Kind::Write && !do_others_wait {
                run(call);
                ended_at = None;
                continue;
            }
            let began_at = ended_at.unwrap_or_else(&now);
            run(call);
            let took = *ended_at.insert(now()) - began_at;
            if do_others_wait {
                queue.used += took;
            }
            round += took;
            if round >= TURN {
                break;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Queues calls that take these milliseconds, and returns the order in which they run. A capital letter
    /// is a write, and a full stop waits for the end.
    fn order(calls: &str, write_takes: u64, read_takes: u64) -> String {
        let mut turns = Turns::new();
        for call in calls.chars() {
            let kind = match call {
                '.' => Kind::End,
                'A'..='Z' => Kind::Write,
                _ => Kind::Read,
            };
            turns.push(kind, call);
        }
        let clock = Cell::new(Instant::now());
        let mut order = String::new();
        let mut run = |call: char| {
            order.push(call);
            let takes = if call.is_uppercase() { write_takes } else { read_takes };
            clock.set(clock.get() + Duration::from_millis(takes));
        };
        while !turns.is_empty() {
            turns.run_round(|| clock.get(), &mut run);
        }
        order
    }

    #[test]
    fn quick_calls_run_in_the_order_of_their_arrival() {
        assert_eq!(order("abACcdBe", 0, 1), "abACcdBe");
    }

    #[test]
    fn writes_pass_slow_reads() {
        assert_eq!(order("abcdefgABCD", 0, 4), "abABCDcdefg");
    }

    #[test]
    fn reads_pass_slow_writes() {
        assert_eq!(order("ABCDEFGabcd", 4, 0), "ABabcdCDEFG");
    }

    #[test]
    fn the_end_passes_no_earlier_call() {
        assert_eq!(order("ABCD.Ea", 4, 0), "ABaCD.E");
        assert_eq!(order("abcd.eA", 0, 4), "abAcd.e");
    }

    #[test]
    fn slow_reads_and_writes_get_equal_time() {
        assert_eq!(order("abcdefABCDEF", 10, 20), "aABbCDcEFdef");
    }
}
