//! Wakes the consumers of a work queue.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use parking_lot::{Condvar, MutexGuard};

use super::Task;

/// The result of asking a queue for its next piece of work.
#[derive(Debug, PartialEq, Eq)]
pub enum Next<T> {
    /// The next piece of work from the queue.
    Work(T),
    /// There is no work now. Only a worker task gets this result, and the task runs again after the next
    /// signal.
    Nothing,
    /// No work will follow.
    End,
}

/// Wakes the consumers of a work queue. The consumers are either dedicated threads or
/// [`Workers`](super::Workers) tasks. A thread blocks on this signal while the queue is empty, whereas a task
/// returns and is scheduled again.
#[derive(Debug, Default)]
pub struct Signal {
    changed: Condvar,
    tasks: OnceLock<Vec<Arc<Task>>>,
    /// Whether the waiting thread polls for work instead of sleeping.
    polls: AtomicBool,
}

impl Signal {
    /// Makes `tasks` the consumers of the queue, instead of dedicated threads.
    pub fn attach(&self, tasks: Vec<Arc<Task>>) {
        assert!(self.tasks.set(tasks).is_ok(), "a queue gets its tasks once");
        self.notify_all();
    }

    /// Whether worker tasks serve the queue, in place of dedicated threads.
    pub fn has_tasks(&self) -> bool {
        self.tasks.get().is_some()
    }

    /// Sets whether the waiting thread polls for work continuously instead of sleeping.
    pub fn set_polling(&self, yes: bool) {
        self.polls.store(yes, Ordering::Relaxed);
    }

    /// Wakes one thread or task.
    pub fn notify_one(&self) {
        match self.tasks.get() {
            // Wake the tasks in order, and stop at the first task that was not running. A task that is woken
            // while running checks the queue once more.
            Some(tasks) => {
                for task in tasks {
                    let was_not_running = task.wake();
                    if was_not_running {
                        break;
                    }
                }
            }
            None => {
                self.changed.notify_one();
            }
        }
    }

    /// Wakes all threads or tasks.
    pub fn notify_all(&self) {
        match self.tasks.get() {
            Some(tasks) => {
                for task in tasks {
                    task.wake();
                }
            }
            None => {
                self.changed.notify_all();
            }
        }
    }

    /// Waits for a signal. In a worker task, returns false at once. The task must then return, and runs again
    /// after the next signal.
    pub fn wait<T>(&self, queue: &mut MutexGuard<'_, T>) -> bool {
        let is_thread = self.tasks.get().is_none();
        if is_thread && self.polls.load(Ordering::Relaxed) {
            MutexGuard::unlocked(queue, std::thread::yield_now);
        } else if is_thread {
            self.changed.wait(queue);
        }
        is_thread
    }

    /// Like [`wait`](Self::wait), but with the deadline `at`.
    pub fn wait_until<T>(&self, queue: &mut MutexGuard<'_, T>, at: Instant) -> bool {
        match self.tasks.get() {
            Some(tasks) => {
                if let Some(task) = tasks.first() {
                    task.wake_at(at);
                }
                false
            }
            None => {
                self.changed.wait_until(queue, at);
                true
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use parking_lot::Mutex;

    use super::*;

    /// A thread that polls looks into its queue again without a signal.
    #[test]
    fn polling_needs_no_signal() {
        let (sender, receiver) = mpsc::channel();
        std::thread::spawn(move || {
            let signal = Signal::default();
            signal.set_polling(true);
            sender.send(signal.wait(&mut Mutex::new(()).lock()))
        });
        assert_eq!(receiver.recv_timeout(Duration::from_secs(60)), Ok(true));
    }
}
