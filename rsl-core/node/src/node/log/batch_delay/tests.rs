//! When requests leave for the engine.

use bytes::Bytes;

use super::*;
use crate::shared::{Cookie, Grouping};

/// A loop whose votes take a millisecond, and its clients.
struct Fixture {
    batch_delay: BatchDelay,
    request_queue: RequestQueue,
    now: Instant,
}

impl Fixture {
    fn new() -> Fixture {
        let request_queue = RequestQueue::new(1 << 20, 4096);
        request_queue.open();
        Fixture { batch_delay: BatchDelay::default(), request_queue, now: Instant(0) }
    }

    fn submit(&self, count: usize) {
        for _ in 0..count {
            self.request_queue.submit(bytes::Bytes::from_static(b"x"), Cookie(1), Grouping::Batched).unwrap();
        }
    }

    /// Advances the time by `micros`, and returns the number of requests that are then sent.
    fn take(&mut self, micros: u64) -> usize {
        self.now = self.now + Duration::from_micros(micros);
        self.batch_delay
            .take(self.now, Role::Primary, &self.request_queue)
            .commands
            .iter()
            .map(|command| match command {
                Command::Replicate(requests) => requests.len(),
                other => panic!("unexpected {other:?}"),
            })
            .sum()
    }

    /// Completes the vote that has just begun.
    fn chosen_after(&mut self, millis: u64) {
        self.now = self.now + Duration::from_millis(millis);
        self.batch_delay.voted(self.now, Duration::from_millis(millis), &self.request_queue);
    }

    /// Completes the vote after `meanwhile` further requests were submitted.
    fn pass(&mut self, meanwhile: usize) {
        self.submit(meanwhile);
        assert_eq!(self.take(1000), 0, "one decree is in flight");
        self.batch_delay.voted(self.now, Duration::from_millis(1), &self.request_queue);
    }
}

/// Four clients are in two votes at first, and share one vote from then on. A slow client misses a vote once.
#[test]
fn clients_share_a_vote() {
    let mut fixture = Fixture::new();
    fixture.submit(2);
    assert!(fixture.request_queue.is_due());
    assert_eq!(fixture.take(0), 2);
    fixture.pass(2);
    fixture.submit(1);
    assert!(!fixture.request_queue.is_due(), "the loop can sleep on");
    assert_eq!(fixture.take(100), 0);
    fixture.submit(1);
    assert!(fixture.request_queue.is_due());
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

/// A configuration change or a request to relinquish is sent with the requests before it, as soon as the vote
/// is chosen. The same holds for a last decree. After a vote that hung, the wait for clients stays short.
#[test]
fn what_is_not_a_request_is_not_kept_waiting() {
    for last in 0..3 {
        let mut fixture = Fixture::new();
        fixture.submit(1);
        assert_eq!(fixture.take(0), 1);
        fixture.submit(1);
        match last {
            0 => fixture
                .request_queue
                .change(Default::default(), crate::types::ProtocolVersion::V6, Cookie(2))
                .unwrap(),
            1 => assert!(fixture.request_queue.relinquish()),
            _ => {
                let last = bytes::Bytes::from_static(b"x");
                fixture.request_queue.submit(last, Cookie(1), Grouping::LastDecree).unwrap();
            }
        }
        fixture.pass(0);
        assert_eq!(fixture.batch_delay.deadline(), Some(Instant(0)), "{last}");
        assert!(
            !fixture.batch_delay.take(fixture.now, Role::Primary, &fixture.request_queue).commands.is_empty()
        );
    }
    let mut fixture = Fixture::new();
    fixture.submit(8);
    assert_eq!(fixture.take(0), 8);
    fixture.batch_delay.voted(fixture.now, Duration::from_secs(60), &fixture.request_queue);
    assert_eq!(fixture.batch_delay.deadline(), Some(fixture.now + MAX_CLIENT_WAIT));
}

/// A single request is sent at once, also after a pause.
#[test]
fn a_single_request_goes_out_at_once() {
    let mut fixture = Fixture::new();
    for pause in [0, 10, 5000, 1_000_000] {
        assert_eq!(fixture.take(pause), 0);
        assert_eq!(fixture.batch_delay.deadline(), None);
        fixture.submit(1);
        assert!(fixture.request_queue.is_due());
        assert_eq!(fixture.take(0), 1);
        fixture.pass(0);
    }
}

/// A vote takes 16 ms, and a log write about half a millisecond. With several votes in flight, requests wait
/// for two writes at most, also after a stall of the disk. If the disk takes most of the time, they wait for
/// the vote.
#[test]
fn votes_overlap_where_the_network_is_slow() {
    for (is_pipelining, write, waits) in [(true, 425, 1000), (true, 5000, 16_000), (false, 425, 16_000)] {
        let mut fixture = Fixture::new();
        fixture.batch_delay.set_pipelining(is_pipelining);
        fixture.batch_delay.written(Duration::from_micros(write));
        fixture.batch_delay.written(Duration::from_millis(15));
        fixture.submit(1);
        assert_eq!(fixture.take(0), 1);
        fixture.chosen_after(16);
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
            assert!(fixture.request_queue.is_due());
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
    let Taken { commands, .. } =
        fixture.batch_delay.take(fixture.now, Role::Initializing, &fixture.request_queue);
    assert_eq!(commands.len(), 1);
    assert_eq!(fixture.batch_delay.deadline(), None);
}

/// One slow vote on a fast network does not make the next votes overlap, but many slow votes do.
#[test]
fn a_stall_is_not_a_slow_network() {
    for (slow_votes, overlapping) in [(1, 0), (20, 1)] {
        let mut fixture = Fixture::new();
        fixture.batch_delay.set_pipelining(true);
        fixture.batch_delay.written(Duration::from_micros(700));
        for millis in [1].into_iter().chain(vec![20; slow_votes]) {
            fixture.submit(1);
            assert_eq!(fixture.take(0), 1);
            fixture.chosen_after(millis);
        }
        fixture.submit(1);
        assert_eq!(fixture.take(0), 1);
        fixture.submit(1);
        assert_eq!(fixture.take(1500), overlapping);
    }
}

/// With several votes in flight, requests that fill a long vote are sent at once.
#[test]
fn long_votes_overlap() {
    for is_pipelining in [true, false] {
        let mut fixture = Fixture { request_queue: RequestQueue::new(1 << 24, 1 << 20), ..Fixture::new() };
        fixture.request_queue.open();
        fixture.batch_delay.set_pipelining(is_pipelining);
        for leaving in [1, 0, if is_pipelining { 2 } else { 0 }] {
            fixture
                .request_queue
                .submit(vec![1; FULL_VOTE_BYTES / 2].into(), Cookie(1), Grouping::Batched)
                .unwrap();
            assert_eq!(fixture.request_queue.is_due(), leaving > 0);
            assert_eq!(fixture.take(10), leaving);
        }
    }
}

/// A primary whose votes take 8 ms, and may follow each other after 1 ms.
fn far_primary() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.batch_delay.set_pipelining(true);
    fixture.batch_delay.written(Duration::from_micros(500));
    fixture.submit(1);
    assert_eq!(fixture.take(0), 1);
    fixture.chosen_after(8);
    fixture
}

/// While the other members stall, requests gather for one vote. Otherwise each of many votes would cost them
/// a sync.
#[test]
fn an_overdue_vote_holds_the_next_ones_back() {
    let mut fixture = far_primary();
    let mut each_millisecond = || {
        fixture.submit(1);
        fixture.take(1000)
    };
    let sent: Vec<usize> = (0..20).map(|_| each_millisecond()).collect();
    assert_eq!(sent, [vec![1; 11], vec![0; 9]].concat(), "the usual 8 ms, and a quarter more");
    fixture.submit(1);
    assert!(!fixture.request_queue.is_due(), "the loop can sleep on");
    assert!(fixture.batch_delay.deadline() > Some(fixture.now + Duration::from_millis(10)));
    // The vote that began 9 ms ago is the newest.
    fixture.batch_delay.voted(fixture.now, Duration::from_millis(9), &fixture.request_queue);
    assert_eq!(fixture.take(0), 10);
}

/// The end of a vote neither hastens nor delays the start of the next vote.
#[test]
fn overlapping_votes_keep_their_pace() {
    let mut fixture = far_primary();
    for _ in 0..8 {
        fixture.submit(1);
        assert_eq!(fixture.take(1100), 1);
    }
    fixture.submit(3);
    assert_eq!(fixture.take(300), 0);
    fixture.batch_delay.voted(fixture.now, Duration::from_millis(8), &fixture.request_queue);
    assert_eq!(fixture.batch_delay.deadline(), Some(fixture.now + Duration::from_micros(700)));
    assert_eq!((fixture.take(699), fixture.take(1)), (0, 3));
}

/// The votes of a lost term hold nothing back in the next one.
#[test]
fn votes_of_an_earlier_term_are_not_overdue() {
    let mut fixture = far_primary();
    fixture.submit(1);
    assert_eq!(fixture.take(0), 1);
    fixture.batch_delay.take(fixture.now, Role::Initializing, &fixture.request_queue);
    for pause in [1_000_000, 1000] {
        fixture.submit(1);
        assert_eq!(fixture.take(pause), 1);
    }
}

/// The clients of a secondary share a batch too, and none waits long for a primary that does not answer.
#[test]
fn forwarded_requests_are_batched() {
    let Fixture { mut batch_delay, request_queue, .. } = Fixture::new();
    let at = |micros| Instant(0) + Duration::from_micros(micros);
    let forward = |count| {
        for _ in 0..count {
            let (payload, token) = (Bytes::from_static(b"x"), crate::engine::RequestToken(1));
            request_queue
                .write(crate::engine::Write { payload, token, until: Some(at(1_000_000)) }, None)
                .unwrap();
        }
        request_queue.is_due()
    };
    let taken = |batch_delay: &mut BatchDelay, micros| {
        batch_delay.take(at(micros), Role::Secondary, &request_queue).writes.writes.len()
    };
    assert!(forward(2));
    assert_eq!((taken(&mut batch_delay, 0), taken(&mut batch_delay, 1)), (2, 0));
    assert!(!forward(2), "a batch is on its way");
    batch_delay.forwards_ended(at(1000), &request_queue);
    assert_eq!((forward(1), taken(&mut batch_delay, 1100)), (false, 0));
    assert_eq!((forward(1), taken(&mut batch_delay, 1200)), (true, 4));
    forward(1);
    assert_eq!(batch_delay.deadline(), Some(at(6200)));
    assert_eq!(taken(&mut batch_delay, 6200), 1);
}
