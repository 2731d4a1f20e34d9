//! Model tests of the request queue with loom: every interleaving of its lock and atomics for a few threads.
//!
//! `cargo xtask sanitize` runs these tests with `--cfg rsl_loom`.

use loom::thread;

use super::*;

/// Loom's lock with the interface of the production lock.
#[derive(Debug)]
pub(super) struct Mutex<T>(loom::sync::Mutex<T>);

impl<T> Mutex<T> {
    pub(super) fn new(value: T) -> Self {
        Mutex(loom::sync::Mutex::new(value))
    }

    pub(super) fn lock(&self) -> loom::sync::MutexGuard<'_, T> {
        self.0.lock().unwrap()
    }
}

/// A limit that allows three requests.
const LIMIT: u64 = 3 * (1 + OVERHEAD);

fn queue() -> Arc<RequestQueue> {
    Arc::new(RequestQueue::new(LIMIT, 4096))
}

fn submit(queue: &RequestQueue, cookie: u64, grouping: Grouping) -> Result<(), Refused> {
    queue.submit(Bytes::from_static(b"x"), Cookie(cookie), grouping)
}

/// The cookies of requests and changes, in order.
fn cookies(commands: Vec<Command>) -> Vec<u64> {
    let cookie = |command| match command {
        Command::Replicate(requests) => requests.into_iter().map(|request| request.token.0).collect(),
        Command::ChangeConfiguration { token, .. } => vec![token.0],
        other => panic!("unexpected {other:?}"),
    };
    commands.into_iter().flat_map(cookie).collect()
}

/// A thread that submits these requests in order and returns the accepted ones.
fn submitter(queue: &Arc<RequestQueue>, requests: &'static [u64]) -> thread::JoinHandle<Vec<u64>> {
    let queue = Arc::clone(queue);
    thread::spawn(move || {
        requests.iter().copied().filter(|&cookie| submit(&queue, cookie, Grouping::Batched).is_ok()).collect()
    })
}

/// Two threads submit while a loop takes requests, is demoted and promoted again. Every accepted request is
/// returned once, in the order of its thread, and no refused one is [PROTO-97] [PROTO-100].
#[test]
fn what_is_accepted_comes_out_once() {
    loom::model(|| {
        let queue = queue();
        queue.open();
        let threads = [submitter(&queue, &[1, 2]), submitter(&queue, &[11])];
        let mut out = cookies(queue.take().commands);
        out.extend(cookies(queue.close()));
        queue.open();
        let accepted = threads.map(|thread| thread.join().unwrap());
        out.extend(cookies(queue.take().commands));
        for accepted in &accepted {
            let of_thread: Vec<u64> = out.iter().copied().filter(|c| accepted.contains(c)).collect();
            assert_eq!(&of_thread, accepted);
        }
        assert_eq!(out.len(), accepted.iter().map(Vec::len).sum::<usize>());
    });
}

/// After a demotion or a shutdown no request is accepted, even if its submission had
/// begun [API-80] [API-105].
#[test]
fn nothing_is_accepted_behind_the_end() {
    loom::model(|| {
        let queue = queue();
        queue.open();
        let threads = [submitter(&queue, &[1]), submitter(&queue, &[11])];
        let mut out = cookies(queue.shut_down());
        // All later requests are refused.
        assert!(submit(&queue, 21, Grouping::Batched).is_err());
        queue.open();
        let accepted: Vec<u64> = threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect();
        assert!(queue.take().commands.is_empty());
        out.sort_unstable();
        let mut accepted = accepted;
        accepted.sort_unstable();
        assert_eq!(out, accepted);
    });
}

/// If two threads submit a last request, one succeeds, and no request follows it [API-74] [PROTO-99].
#[test]
fn one_is_the_last() {
    loom::model(|| {
        let queue = queue();
        queue.open();
        let last = |cookie| {
            let queue = Arc::clone(&queue);
            thread::spawn(move || submit(&queue, cookie, Grouping::LastDecree).is_ok())
        };
        let threads = [last(1), last(2)];
        let batched = submit(&queue, 3, Grouping::Batched).is_ok();
        let accepted = threads.map(|thread| thread.join().unwrap());
        assert_eq!(accepted.iter().filter(|&&ok| ok).count(), 1);
        let out = cookies(queue.take().commands);
        assert_eq!(out.last(), Some(if accepted[0] { &1 } else { &2 }));
        assert_eq!(out.len(), 1 + usize::from(batched));
        assert!(queue.is_draining());
    });
}

/// Threads submit while requests are executed. The limit holds, and the count is exact at the end [HARD-315].
#[test]
fn the_bound_holds() {
    loom::model(|| {
        let queue = queue();
        queue.open();
        let threads = [submitter(&queue, &[1, 2]), submitter(&queue, &[11, 12])];
        let mut executed = 0;
        for _ in 0..2 {
            let taken = cookies(queue.take().commands);
            assert!(queue.queued.load(Ordering::Relaxed) <= LIMIT);
            taken.iter().for_each(|_| queue.release(1, 1));
            executed += taken.len();
        }
        let accepted: usize = threads.into_iter().map(|thread| thread.join().unwrap().len()).sum();
        let rest = cookies(queue.take().commands);
        assert_eq!(accepted, executed + rest.len());
        assert!(accepted >= 3);
        rest.iter().for_each(|_| queue.release(1, 1));
        assert_eq!(queue.queued.load(Ordering::Relaxed), 0);
    });
}

/// The loop finds no request and goes to sleep. The next submitter must wake it.
#[test]
fn no_request_is_slept_through() {
    loom::model(|| {
        let queue = queue();
        queue.open();
        let thread = submitter(&queue, &[1, 2]);
        let seen = queue.count_and_wake_at(2);
        assert_eq!(thread.join().unwrap(), [1, 2]);
        assert!(seen >= 2 || queue.is_due());
    });
}

/// A configuration change keeps its place after the earlier requests of its thread [PROTO-101] [API-90].
#[test]
fn a_change_keeps_its_place() {
    loom::model(|| {
        let queue = queue();
        queue.open();
        let other = submitter(&queue, &[11]);
        let changer = {
            let queue = Arc::clone(&queue);
            thread::spawn(move || {
                submit(&queue, 1, Grouping::Batched).unwrap();
                queue.change(Arc::default(), ProtocolVersion::V6, Cookie(2)).unwrap();
                submit(&queue, 3, Grouping::Batched).unwrap();
            })
        };
        let mut out = cookies(queue.take().commands);
        changer.join().unwrap();
        assert_eq!(other.join().unwrap(), [11]);
        out.extend(cookies(queue.take().commands));
        out.retain(|&cookie| cookie != 11);
        assert_eq!(out, [1, 2, 3]);
    });
}
