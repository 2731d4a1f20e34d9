//! Decides when waiting requests go to the engine. Only one decree is voted on at a time, and requests that arrive
//! meanwhile wait for the next one.
//!
//! A client with one request in flight sends the next request when it receives an answer. The next vote therefore
//! waits briefly for these clients. Without that wait half of them would always miss the vote, and every request
//! would wait for two votes. If the clients do not return within the time of a vote, the wait is soon skipped.
//!
//! Where several votes may be in flight, requests that arrive during a vote need not wait for its end. That helps if the vote
//! mostly waits for the network. If it mostly waits for the disk, the next one would only wait there too, and more votes cost
//! more writes.

use std::time::Duration;

use super::admission::Admission;
use crate::engine::Command;
use crate::types::Instant;

/// If the engine reports no result of a vote for four times the duration of the last one, within these limits, the
/// engine gets the waiting requests anyway: it has its own queue.
const PATIENCE: (Duration, Duration) = (Duration::from_millis(5), Duration::from_secs(1));

/// The longest wait for returning clients, however slow the last vote was.
const LONGEST_WAIT: Duration = Duration::from_millis(50);

/// The maximum number of consecutive votes after which the wait is skipped.
const LONGEST_REST: u32 = 1024;

/// At most this many votes begin in the time of one.
const MOST_OVERLAPS: u32 = 128;
/// Votes overlap if they take this many times longer than a write to the log.
const NETWORK_BOUND: u32 = 4;

/// The state for the loop of one replica.
#[derive(Debug)]
pub(super) struct BatchDelay {
    phase: Phase,
    /// The number of requests in the current or last vote.
    sent: usize,
    /// The duration of the last vote.
    vote: Duration,
    /// The number of further votes after which the wait is skipped.
    rest: u32,
    /// The value of `rest` after the next wait that fails.
    next_rest: u32,
    /// Several votes may be in flight.
    is_pipelining: bool,
    /// The usual duration of a write to the log.
    write: Duration,
    /// When the last requests were sent.
    sent_at: Instant,
    /// The next vote may begin during the present one, as soon as there is a request.
    is_open: bool,
    /// How many of the last votes began during another one, at most 8.
    overlaps: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// No request waits. The first one is sent at once.
    Idle,
    /// Requests wait and are sent at once.
    Due,
    /// A vote with requests is in progress.
    Voting { until: Instant },
    /// The vote was chosen, and its clients are receiving their answers.
    Returning { wanted: usize, until: Instant },
}

impl Default for BatchDelay {
    fn default() -> BatchDelay {
        BatchDelay {
            phase: Phase::Idle,
            sent: 0,
            vote: Duration::ZERO,
            rest: 0,
            next_rest: 1,
            is_pipelining: false,
            write: Duration::ZERO,
            sent_at: Instant::default(),
            is_open: false,
            overlaps: 0,
        }
    }
}

impl BatchDelay {
    /// Returns the commands for the engine, and the waiting time of the first request.
    pub(super) fn take(
        &mut self,
        now: Instant,
        is_leading: bool,
        admission: &Admission,
    ) -> (Vec<Command>, Option<Duration>) {
        match self.phase {
            Phase::Voting { until } if is_leading && now < until => {
                if !self.may_overlap() || now < self.next_at() {
                    return (Vec::new(), None);
                }
                // From now on, a request wakes the loop.
                self.is_open = admission.want(1) == 0;
                if self.is_open {
                    return (Vec::new(), None);
                }
                self.overlaps = (self.overlaps + 2).min(8);
            }
            Phase::Returning { wanted, until } if is_leading => {
                // The last of these requests wakes the loop.
                let came = admission.want(wanted) >= wanted;
                if !came && now < until {
                    return (Vec::new(), None);
                }
                self.learn(came && now < until);
            }
            _ => {}
        }
        self.phase = Phase::Idle;
        // A request that arrives after the check below wakes the loop.
        admission.want(1);
        let (commands, since) = admission.take();
        let count = |command: &Command| match command {
            Command::Replicate(requests) => requests.len(),
            _ => 1,
        };
        self.sent = commands.iter().map(count).sum();
        (self.sent_at, self.is_open) = (now, false);
        if is_leading && self.sent > 0 {
            self.phase = Phase::Voting { until: now + (4 * self.vote).clamp(PATIENCE.0, PATIENCE.1) };
            // The loop needs no wake-up before the vote is chosen.
            admission.want(usize::MAX);
        }
        (commands, since)
    }

    /// Whether several votes may be in flight.
    pub(super) const fn set_pipelining(&mut self, yes: bool) {
        self.is_pipelining = yes;
    }

    /// Whether the next requests are likely to arrive during the present vote.
    pub(super) const fn overlaps(&self) -> bool {
        self.overlaps > 0
    }

    /// The log has written a batch in this time.
    pub(super) fn written(&mut self, took: Duration) {
        // Every disk stalls now and then. One stall must not make requests wait for a whole vote.
        self.write = if self.write.is_zero() { took } else { took.min(self.write + self.write / 4) };
    }

    /// Whether a vote may begin during the present one.
    fn may_overlap(&self) -> bool {
        self.is_pipelining && self.vote > NETWORK_BOUND * self.write
    }

    /// The shortest time between two votes that overlap. More votes would only wait for the disk.
    fn interval(&self) -> Duration {
        (self.vote / MOST_OVERLAPS).max(self.write)
    }

    /// When the next vote may begin during the present one.
    fn next_at(&self) -> Instant {
        self.sent_at + self.interval()
    }

    /// Records whether the clients returned in time. A failed wait costs more than a successful one gains, so it must
    /// be rare.
    fn learn(&mut self, came: bool) {
        if came {
            self.next_rest = (self.next_rest / 2).max(1);
        } else {
            self.rest = self.next_rest;
            self.next_rest = (self.next_rest * 4).min(LONGEST_REST);
        }
    }

    /// Reports that the engine's vote was chosen after the duration `vote`.
    pub(super) fn voted(&mut self, now: Instant, vote: Duration, admission: &Admission) {
        if !matches!(self.phase, Phase::Voting { .. }) {
            return;
        }
        self.vote = vote;
        self.overlaps = self.overlaps.saturating_sub(1);
        let waiting = admission.want(1);
        let all = self.sent.saturating_add(waiting);
        // Some clients may be slow or may send nothing more.
        let wanted = all - all / 8;
        // If requests arrive independently of the answers, enough of them arrive within three quarters of the last
        // vote's duration. If nearly all waiting requests were in the last vote, their clients wait for answers and
        // get more time.
        let patience = if waiting <= self.sent / 4 { vote } else { vote * 5 / 8 }.min(LONGEST_WAIT);
        let patience = if self.may_overlap() { patience.min(self.interval()) } else { patience };
        let waits = self.rest == 0 && waiting < wanted && all > 1;
        self.phase = if waits && admission.want(wanted) < wanted {
            Phase::Returning { wanted, until: now + patience }
        } else if waits || waiting > 0 {
            Phase::Due
        } else {
            Phase::Idle
        };
        self.rest = self.rest.saturating_sub(1);
    }

    /// When the waiting requests must be checked again without any other event.
    pub(super) fn deadline(&self) -> Option<Instant> {
        match self.phase {
            Phase::Idle => None,
            Phase::Due => Some(Instant(0)),
            Phase::Voting { until } if self.may_overlap() && !self.is_open => Some(until.min(self.next_at())),
            Phase::Voting { until } | Phase::Returning { until, .. } => Some(until),
        }
    }
}

#[cfg(all(test, not(rsl_loom)))]
mod tests {
    use super::*;
    use crate::replica::{Cookie, Grouping};

    /// A loop whose votes take a millisecond, and its clients.
    struct Fixture {
        batch_delay: BatchDelay,
        admission: Admission,
        now: Instant,
    }

    impl Fixture {
        fn new() -> Fixture {
            let admission = Admission::new(1 << 20, 4096);
            admission.open();
            Fixture { batch_delay: BatchDelay::default(), admission, now: Instant(0) }
        }

        fn submit(&self, count: usize) {
            for _ in 0..count {
                self.admission.submit(bytes::Bytes::from_static(b"x"), Cookie(1), Grouping::Batched).unwrap();
            }
        }

        /// The number of requests sent after that time.
        fn take(&mut self, micros: u64) -> usize {
            self.now = self.now + Duration::from_micros(micros);
            let (commands, _) = self.batch_delay.take(self.now, true, &self.admission);
            commands
                .iter()
                .map(|command| match command {
                    Command::Replicate(requests) => requests.len(),
                    other => panic!("unexpected {other:?}"),
                })
                .sum()
        }

        /// Completes the vote after `meanwhile` further requests were submitted.
        fn pass(&mut self, meanwhile: usize) {
            self.submit(meanwhile);
            assert_eq!(self.take(1000), 0, "one decree is in flight");
            self.batch_delay.voted(self.now, Duration::from_millis(1), &self.admission);
        }
    }

    /// Four clients are in two votes at first, and share one vote from then on. A slow client misses a vote once.
    #[test]
    fn clients_share_a_vote() {
        let mut fixture = Fixture::new();
        fixture.submit(2);
        assert!(fixture.admission.is_due());
        assert_eq!(fixture.take(0), 2);
        fixture.pass(2);
        fixture.submit(1);
        assert!(!fixture.admission.is_due(), "the loop can sleep on");
        assert_eq!(fixture.take(100), 0);
        fixture.submit(1);
        assert!(fixture.admission.is_due());
        assert_eq!(fixture.take(100), 4);
        for _ in 0..10 {
            fixture.pass(0);
            fixture.submit(4);
            assert_eq!(fixture.take(900), 4, "where all were in the last vote there is more time");
        }
        fixture.pass(0);
        fixture.submit(3);
        assert_eq!(fixture.batch_delay.deadline(), Some(fixture.now + Duration::from_millis(1)));
        assert_eq!(fixture.take(1000), 3);
        // Then the wait is skipped: the slow client is in the next vote, and the others are in the one after it.
        fixture.pass(1);
        assert_eq!(fixture.batch_delay.deadline(), Some(Instant(0)));
        assert_eq!(fixture.take(0), 1);
    }

    /// Ten requests arrive at random times during each vote. Almost no vote waits for more.
    #[test]
    fn others_are_not_kept_waiting() {
        let mut fixture = Fixture::new();
        fixture.submit(10);
        assert_eq!(fixture.take(0), 10);
        let mut waited = 0;
        for _ in 0..1000 {
            fixture.pass(10);
            let mut sent = fixture.take(0);
            while sent == 0 {
                waited += 1;
                fixture.submit(1);
                sent = fixture.take(100);
            }
        }
        assert!(waited < 50, "{waited}");
    }

    /// A configuration change or a request to relinquish is sent with the requests before it, as soon as the vote is
    /// chosen. The same holds for a last decree. After a vote that hung, the wait for clients stays short.
    #[test]
    fn what_is_not_a_request_is_not_kept_waiting() {
        for last in 0..3 {
            let mut fixture = Fixture::new();
            fixture.submit(1);
            assert_eq!(fixture.take(0), 1);
            fixture.submit(1);
            match last {
                0 => fixture.admission.change(Default::default(), Cookie(2)).unwrap(),
                1 => assert!(fixture.admission.relinquish()),
                _ => {
                    let last = bytes::Bytes::from_static(b"x");
                    fixture.admission.submit(last, Cookie(1), Grouping::LastDecree).unwrap();
                }
            }
            fixture.pass(0);
            assert_eq!(fixture.batch_delay.deadline(), Some(Instant(0)), "{last}");
            assert!(!fixture.batch_delay.take(fixture.now, true, &fixture.admission).0.is_empty());
        }
        let mut fixture = Fixture::new();
        fixture.submit(8);
        assert_eq!(fixture.take(0), 8);
        fixture.batch_delay.voted(fixture.now, Duration::from_secs(60), &fixture.admission);
        assert_eq!(fixture.batch_delay.deadline(), Some(fixture.now + LONGEST_WAIT));
    }

    /// A single request is sent at once, also after a pause.
    #[test]
    fn a_single_request_goes_out_at_once() {
        let mut fixture = Fixture::new();
        for pause in [0, 10, 5000, 1_000_000] {
            assert_eq!(fixture.take(pause), 0);
            assert_eq!(fixture.batch_delay.deadline(), None);
            fixture.submit(1);
            assert!(fixture.admission.is_due());
            assert_eq!(fixture.take(0), 1);
            fixture.pass(0);
        }
    }

    /// Votes take 16 ms, and the log one. With several votes in flight, requests wait for one write at most, also after a
    /// stall of the disk. If the disk takes most of the time, they wait for the vote.
    #[test]
    fn votes_overlap_where_the_network_is_slow() {
        for (is_pipelining, write, waits) in [(true, 800, 1000), (true, 4000, 16_000), (false, 800, 16_000)] {
            let mut fixture = Fixture::new();
            fixture.batch_delay.set_pipelining(is_pipelining);
            fixture.batch_delay.written(Duration::from_micros(write));
            fixture.batch_delay.written(Duration::from_millis(15));
            fixture.submit(1);
            assert_eq!(fixture.take(0), 1);
            fixture.batch_delay.voted(fixture.now, Duration::from_millis(16), &fixture.admission);
            fixture.submit(1);
            assert_eq!(fixture.take(0), 1);
            fixture.submit(1);
            assert_eq!(fixture.take(900), 0, "{write}");
            let next = fixture.take(100);
            assert_eq!(next, usize::from(waits == 1000), "{write}");
            assert_eq!(fixture.batch_delay.overlaps(), next == 1);
            if next == 1 {
                // The next request comes later and need not wait.
                assert_eq!(fixture.take(2000), 0);
                fixture.submit(1);
                assert!(fixture.admission.is_due());
                assert_eq!(fixture.take(1), 1);
            }
        }
    }

    /// The engine has its own queue for votes that do not finish. A replica that is no longer primary gives all
    /// requests to the engine, which refuses them.
    #[test]
    fn nothing_waits_for_ever() {
        let mut fixture = Fixture::new();
        fixture.submit(1);
        assert_eq!(fixture.take(0), 1);
        fixture.submit(5);
        assert_eq!(fixture.take(4999), 0);
        assert_eq!(fixture.take(1), 5);
        fixture.submit(1);
        let (commands, _) = fixture.batch_delay.take(fixture.now, false, &fixture.admission);
        assert_eq!(commands.len(), 1);
        assert_eq!(fixture.batch_delay.deadline(), None);
    }
}
