//! A thread that writes log lines, so that no other thread waits for a disk or pipe that hangs.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// The maximum number of waiting lines.
const MAX_QUEUED_LINES: usize = 4096;
/// If no line arrives for this long, the writing thread reports `LogWork::Idle`.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

/// One event for the thread that writes the diagnostic log.
#[derive(Debug)]
pub enum LogWork<T> {
    /// A line, and the number of lines before it that were lost because the queue was full.
    Line(T, u64),
    /// No line arrived for a second, so buffered lines can be flushed.
    Idle,
}

/// Writes lines on a separate thread. After this is dropped, the thread writes the remaining lines and ends.
#[derive(Debug)]
pub struct LogThread<T> {
    queue: Mutex<Queue<T>>,
    progress: Arc<Progress>,
    thread: JoinHandle<()>,
    /// The id of the process in which the thread runs.
    process: u32,
}

#[derive(Debug)]
struct Queue<T> {
    /// Sends each line with the number of lines that were lost just before it.
    sender: SyncSender<(T, u64)>,
    /// The number of lines that have been queued in total.
    sent: u64,
    /// The number of lines that did not fit in the queue since the last one that did.
    lost: u64,
}

#[derive(Debug, Default)]
struct Progress {
    written: Mutex<u64>,
    changed: Condvar,
    /// Whether a caller has timed out waiting for its line, and no line has been written since.
    hangs: AtomicBool,
}

impl<T: Send + 'static> LogThread<T> {
    /// Starts the thread, which calls `write` for each `LogWork` event.
    ///
    /// # Errors
    /// When the system cannot create the thread.
    pub fn start(write: impl FnMut(LogWork<T>) + Send + 'static) -> io::Result<Self> {
        let (sender, lines) = sync_channel(MAX_QUEUED_LINES);
        let progress = Arc::new(Progress::default());
        let thread_progress = Arc::clone(&progress);
        let thread = Builder::new().name("rsl log lines".into()).spawn(move || {
            run(&lines, &thread_progress, write);
            // Increment the count of written lines once more, to signal that `run` has returned and has
            // dropped the `write` closure. Dropping the closure may block, so `join` waits for this signal
            // with a timeout.
            *thread_progress.written.lock() += 1;
            thread_progress.changed.notify_all();
        })?;
        Ok(LogThread {
            queue: Mutex::new(Queue { sender, sent: 0, lost: 0 }),
            progress,
            thread,
            process: std::process::id(),
        })
    }

    /// Whether this process is a child of `fork`, and the thread runs only in its parent. The thread may have
    /// held any of the locks at that moment, so the other methods then do nothing.
    #[must_use]
    pub fn is_inherited(&self) -> bool {
        self.process != std::process::id()
    }

    /// Queues a line and waits until it is written, for at most `patience`. Does not wait if an earlier write
    /// is already stuck.
    pub fn write(&self, line: T, patience: Duration) {
        if self.is_inherited() {
            return;
        }
        let number = {
            let mut queue = self.queue.lock();
            if queue.sender.try_send((line, queue.lost)).is_err() {
                queue.lost += 1;
                return;
            }
            queue.lost = 0;
            queue.sent += 1;
            queue.sent
        };
        if !patience.is_zero() && !self.progress.hangs.load(Ordering::Relaxed) {
            self.progress.wait(number, patience);
        }
    }

    /// Waits until all queued lines are written, for at most `patience`.
    pub fn finish(&self, patience: Duration) {
        if self.is_inherited() {
            return;
        }
        let sent = self.queue.lock().sent;
        self.progress.wait(sent, patience);
    }

    /// Writes the queued lines and joins the thread. If that takes longer than `patience`, the thread ends by
    /// itself later.
    pub fn join(self, patience: Duration) {
        if self.is_inherited() {
            // Even dropping the handle would detach a thread that does not exist here.
            return std::mem::forget(self);
        }
        let Queue { sender, sent, .. } = self.queue.into_inner();
        drop(sender);
        // The thread counts its own end as one more written line.
        let has_ended = self.progress.wait(sent + 1, patience);
        if has_ended {
            // If the thread has panicked, it has already printed the panic.
            let _ = self.thread.join();
        }
    }
}

impl Progress {
    /// Waits until `number` lines have been written in total, for at most `patience`. Returns false on a
    /// timeout.
    fn wait(&self, number: u64, patience: Duration) -> bool {
        let mut written = self.written.lock();
        let has_timed_out =
            self.changed.wait_while_for(&mut written, |written| *written < number, patience).timed_out();
        if has_timed_out {
            self.hangs.store(true, Ordering::Relaxed);
        }
        !has_timed_out
    }
}

fn run<T>(lines: &Receiver<(T, u64)>, progress: &Progress, mut write: impl FnMut(LogWork<T>)) {
    loop {
        match lines.recv_timeout(IDLE_TIMEOUT) {
            Ok((line, lost)) => {
                // Catch a panic, so that only this line is lost. The panic hook has already printed it.
                let _ = catch_unwind(AssertUnwindSafe(|| write(LogWork::Line(line, lost))));
                *progress.written.lock() += 1;
                progress.hangs.store(false, Ordering::Relaxed);
                progress.changed.notify_all();
            }
            Err(RecvTimeoutError::Timeout) => drop(catch_unwind(AssertUnwindSafe(|| write(LogWork::Idle)))),
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::{TryRecvError, channel};

    /// After `join` the writer is gone, unless it hangs [API-55].
    #[test]
    fn join_waits_for_the_end_but_not_for_ever() {
        let (seen, all) = channel();
        let log =
            LogThread::start(move |work| seen.send(matches!(work, LogWork::Line((), 0))).unwrap()).unwrap();
        log.write((), Duration::ZERO);
        log.join(Duration::MAX);
        assert_eq!(all.try_iter().filter(|is_line| *is_line).count(), 1);
        assert_eq!(all.try_recv(), Err(TryRecvError::Disconnected));

        let (_release, held) = channel::<()>();
        let log = LogThread::start(move |_| held.recv().unwrap_or_default()).unwrap();
        log.write((), Duration::ZERO);
        log.join(Duration::from_millis(10));
    }

    /// A writer that hangs delays its callers only briefly. Lines that do not fit in the queue are counted
    /// [HARD-581].
    #[test]
    fn nobody_waits_for_a_writer_that_hangs() {
        let (release, held) = channel::<()>();
        let (seen, all) = channel();
        let log = LogThread::start(move |work| {
            if let LogWork::Line(line, lost) = work {
                // This blocks until the other end is dropped.
                let _ = held.recv();
                seen.send((line, lost)).unwrap();
            }
        })
        .unwrap();
        let count = MAX_QUEUED_LINES as u64 + 10;
        log.write(0, Duration::from_millis(20));
        // After one caller has waited in vain, no caller waits, however patient it is.
        let caller = std::thread::spawn(move || {
            for line in 1..count {
                log.write(line, Duration::from_secs(3600));
            }
            log
        });
        test_support::until(|| caller.is_finished());
        let log = caller.join().unwrap();
        drop(release);
        log.finish(Duration::from_secs(60));
        log.write(count, Duration::from_secs(60));
        drop(log);
        let all: Vec<(u64, u64)> = all.iter().collect();
        let (last, lost) = all[all.len() - 1];
        assert_eq!((last, all.len() as u64 - 1 + lost), (count, count));
        assert!(lost > 0 && all[..all.len() - 1].iter().all(|(_, lost)| *lost == 0));
    }
}
