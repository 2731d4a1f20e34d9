//! The queue of reads, with a progress that the test sets.

use super::*;
use crate::engine::Role;
use crate::replica::api::answer_read;
use crate::replica::testing::{Event, Recorder, wait_for};

const NO_WAIT: Duration = Duration::ZERO;
const LONG: Duration = Duration::from_secs(60);

fn reads(threshold: u32) -> (Arc<Progress>, FastReads) {
    let progress = Arc::new(Progress::default());
    progress.set_executed(Decree(10));
    let config = Config::builder("d").fast_read_threshold(threshold).max_message_size(ByteSize::mib(1));
    (Arc::clone(&progress), FastReads::new(&config.build().unwrap(), ByteSize::mib(2), progress))
}

fn submit(reads: &FastReads, at: u64, cookie: u64, timeout: Duration) -> Result<(), Refused> {
    reads.submit(Decree(at), Bytes::from_static(b"r"), Cookie(cookie), timeout)
}

/// All results of the call [PROTO-179] [API-75] [SCN-47] [HARD-562] [HARD-312] [HARD-563].
#[test]
fn reads_too_far_ahead_are_refused_at_once() {
    let (progress, reads) = reads(5);
    assert_eq!(submit(&reads, 10, 1, NO_WAIT), Ok(()));
    assert_eq!(submit(&reads, 9, 1, NO_WAIT), Ok(()));
    assert_eq!(submit(&reads, 11, 1, NO_WAIT), Err(Refused::FastReadStale));
    assert_eq!(submit(&reads, 15, 1, LONG), Ok(()));
    assert_eq!(submit(&reads, 16, 1, LONG), Err(Refused::FastReadStale));
    assert_eq!(submit(&reads, 1 << 63, 1, LONG), Err(Refused::FastReadStale));
    assert_eq!(submit(&reads, u64::MAX, 1, LONG), Ok(()));
    progress.set_saving(true);
    assert_eq!(submit(&reads, 11, 1, LONG), Err(Refused::FastReadStale));
    assert_eq!(submit(&reads, 10, 1, LONG), Ok(()));
    let empty = reads.submit(Decree(1), Bytes::new(), Cookie(1), LONG);
    assert_eq!(empty, Err(Refused::InvalidParameter));
    reads.close();
    assert_eq!(submit(&reads, 10, 1, LONG), Err(Refused::ShuttingDown));
}

/// Reads of all kinds share one limit, and every way out of the queue releases their space [DEC-16].
#[test]
fn a_full_queue_refuses_reads() {
    let (progress, reads) = reads(5);
    let payload = |len| Bytes::from(vec![0; len]);
    let of = |at, len, timeout| reads.submit(Decree(at), payload(len), Cookie(1), timeout);
    let consistent = |len| ReadCompletion::Callback { payload: payload(len), cookie: Cookie(1) };
    let take = |count| (0..count).for_each(|_| assert!(matches!(reads.next(), Next::Work(_))));
    assert_eq!(of(10, (2 << 20) + 1, LONG), Err(Refused::InvalidParameter));
    assert_eq!(of(10, 2 << 20, LONG), Ok(()), "above the message limit");
    assert_eq!(of(10, 1, LONG), Err(Refused::QueueFull));
    assert_eq!(reads.admits(Decree(11), 1, LONG), Err(Refused::QueueFull));
    assert_eq!(reads.submit_consistent(consistent(1), LONG), Err(Refused::QueueFull));
    take(1);

    // They leave at their deadlines, when their decree is found, and when it is executed.
    of(15, 100, Duration::from_nanos(1)).unwrap();
    of(11, 100, LONG).unwrap();
    reads.submit_consistent(ReadCompletion::Call(Box::new(drop)), LONG).unwrap();
    reads.set_read_index(reads.submit_consistent(consistent(100), LONG).unwrap(), Decree(0));
    reads.set_read_index(reads.submit_consistent(consistent(100), LONG).unwrap(), Decree(11));
    reads.set_read_index(reads.submit_consistent(consistent(100), NO_WAIT).unwrap(), Decree(12));
    reads.submit_consistent(consistent(100), NO_WAIT).unwrap();
    progress.set_executed(Decree(11));
    progress.set_finished(Decree(11));
    reads.executed(Decree(11));
    take(6);
    assert_eq!(reads.queue.lock().deadline(), None);
    let tiny = (0..).take_while(|_| of(10, 1, LONG).is_ok()).count();
    assert_eq!(tiny as u64, (2 << 20) / charged_size(1));
}

/// With the default threshold no read waits [PROTO-179].
#[test]
fn without_threshold_nothing_waits() {
    let (_, reads) = reads(0);
    assert_eq!(submit(&reads, 11, 1, LONG), Err(Refused::FastReadStale));
    assert_eq!(submit(&reads, 10, 1, NO_WAIT), Ok(()));
}

/// A read runs when its decree is executed. It is aborted as stale at its deadline, or when a secondary
/// saves a checkpoint. The remaining reads are aborted at the end, so each read ends
/// once [PROTO-180] [PROTO-181] [API-76] [SCN-47].
#[test]
fn each_read_ends_once() {
    let (progress, reads) = reads(100);
    let (reads, recorder) = (Arc::new(reads), Arc::new(Recorder::default()));
    let threads: Vec<_> = (0..2)
        .map(|_| {
            let (reads, recorder) = (Arc::clone(&reads), Arc::clone(&recorder));
            let answer = move |request: Option<&[u8]>, cookie| answer_read(&*recorder, request, cookie);
            std::thread::spawn(move || reads.run(&CallbackLock::default(), true, answer))
        })
        .collect();
    assert_eq!(submit(&reads, 12, 1, LONG), Ok(()));
    assert_eq!(submit(&reads, 50, 2, Duration::from_millis(20)), Ok(()));
    assert_eq!(submit(&reads, 10, 3, NO_WAIT), Ok(()));
    wait_for(&recorder, |events| events.len() == 2);
    progress.set_executed(Decree(12));
    reads.executed(Decree(12));
    wait_for(&recorder, |events| events.len() == 3);
    assert_eq!(submit(&reads, 60, 4, LONG), Ok(()));
    progress.set_role(Role::Primary);
    progress.set_saving(true);
    reads.wake();
    progress.set_role(Role::Secondary);
    reads.wake();
    wait_for(&recorder, |events| events.len() == 4);
    progress.set_saving(false);
    assert_eq!(submit(&reads, 60, 5, LONG), Ok(()));
    reads.close();
    threads.into_iter().for_each(|thread| assert!(thread.join().unwrap()));
    assert_eq!(reads.drain(), [Cookie(5)]);
    let mut events = recorder.events();
    events.sort();
    assert_eq!(
        events,
        [
            Event::FastRead(1),
            Event::FastRead(3),
            Event::Aborted(Refused::FastReadStale.code(), 2),
            Event::Aborted(Refused::FastReadStale.code(), 4),
        ]
    );
}
