//! The creation of threads, and waiting for their end.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::Builder;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use super::journal_thread;
use crate::threads::{Task, Workers, catch_panic, event_loop, join_finished, spawn};

/// The priority of a thread, with the numbers of the legacy `ThreadPriority` [API-51].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i32)]
pub enum Priority {
    /// Most threads.
    Normal = 0,
    /// The thread that answers consensus questions.
    Highest = 3,
}

/// Creates the threads that run callbacks [DEC-22]. The library creates all other threads itself.
pub trait ThreadSpawner: Send + Sync + fmt::Debug {
    /// Runs `body` exactly once on another thread. The thread must do nothing else until `body` returns.
    ///
    /// # Errors
    /// When no thread can be created. The start of the replica then fails.
    fn spawn(&self, name: &str, priority: Priority, body: Box<dyn FnOnce() + Send>) -> io::Result<()>;
}

/// Creates native threads and ignores priorities.
#[derive(Clone, Copy, Debug, Default)]
pub struct NativeThreads;

impl ThreadSpawner for NativeThreads {
    fn spawn(&self, name: &str, _priority: Priority, body: Box<dyn FnOnce() + Send>) -> io::Result<()> {
        spawn(Builder::new().name(name.to_owned()), body)
    }
}

/// Like [`NativeThreads`], with a stack of so many bytes.
#[derive(Clone, Copy, Debug)]
pub struct ThreadsWithStack(pub usize);

impl ThreadSpawner for ThreadsWithStack {
    fn spawn(&self, name: &str, _priority: Priority, body: Box<dyn FnOnce() + Send>) -> io::Result<()> {
        spawn(Builder::new().name(name.to_owned()).stack_size(self.0), body)
    }
}

/// Ends the threads that replicas share, and waits until no thread of the library is left, so that it can be unmapped [API-55].
/// Call it after the last replica has ended. Later replicas start the threads again.
///
/// # Errors
/// The names of the threads that still run after `timeout`: those of a replica, or one that waits for a disk.
pub fn end_idle_threads(timeout: Duration) -> Result<(), Vec<String>> {
    let begun = Instant::now();
    loop {
        Workers::dismiss_all();
        event_loop::dismiss();
        journal_thread::dismiss();
        let left = join_finished();
        if left.is_empty() {
            return Ok(());
        }
        if begun.elapsed() >= timeout {
            return Err(left);
        }
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// Uses the threads that replicas share, and ignores priorities.
#[derive(Clone, Copy, Debug)]
pub(super) struct SharedThreads(pub(super) &'static Workers);

impl ThreadSpawner for SharedThreads {
    fn spawn(&self, _name: &str, _priority: Priority, body: Box<dyn FnOnce() + Send>) -> io::Result<()> {
        self.0.run(body)
    }
}

/// The number of replicas of a process that have threads of their own, unless the setup says otherwise. One replica is
/// fastest that way, and many are with shared threads.
const OWN_THREADS: usize = 1;

static WITH_OWN_THREADS: AtomicUsize = AtomicUsize::new(0);

/// Counts a replica that has threads of its own.
#[derive(Debug)]
pub(super) struct OwnThreads(());

impl OwnThreads {
    /// `None` if the replica has to share: because `shared` says so, or because enough others have their own.
    pub(super) fn take(shared: Option<bool>) -> Option<OwnThreads> {
        let before = WITH_OWN_THREADS.fetch_add(1, Ordering::Relaxed);
        let own = OwnThreads(());
        // The tokens of an event loop need 64 bits.
        let shares = usize::BITS >= u64::BITS && shared.unwrap_or(before >= OWN_THREADS);
        (!shares).then_some(own)
    }
}

impl Drop for OwnThreads {
    fn drop(&mut self) {
        WITH_OWN_THREADS.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A group of threads that can be joined together.
#[derive(Clone, Debug, Default)]
pub(super) struct ThreadGroup(Arc<Count>);

#[derive(Debug, Default)]
struct Count {
    running: Mutex<usize>,
    ended: Condvar,
}

/// Keeps one running thread counted in its group.
#[derive(Debug)]
pub(super) struct Membership(Arc<Count>);

impl Drop for Membership {
    fn drop(&mut self) {
        *self.0.running.lock() -= 1;
        self.0.ended.notify_all();
    }
}

/// The body of a task, and its place in a group.
struct Counted<B, P> {
    name: &'static str,
    body: B,
    panicked: Option<P>,
    /// This is dropped last.
    _membership: Membership,
}

impl<B: FnMut() -> bool, P: FnOnce(String)> Counted<B, P> {
    fn run(&mut self) -> bool {
        let mut has_ended = true;
        if let Err(text) = catch_panic(self.name, || has_ended = (self.body)())
            && let Some(panicked) = self.panicked.take()
        {
            panicked(text);
        }
        has_ended
    }
}

impl ThreadGroup {
    /// Starts a thread in the group. If `body` panics, the thread ends and `panicked` gets the message.
    pub(super) fn spawn(
        &self,
        spawner: &dyn ThreadSpawner,
        name: &str,
        priority: Priority,
        body: impl FnOnce() + Send + 'static,
        panicked: impl FnOnce(String) + Send + 'static,
    ) -> io::Result<()> {
        let membership = self.join_in();
        let name_in_report = name.to_owned();
        spawner.spawn(
            name,
            priority,
            Box::new(move || {
                // This is dropped last, even if the thread never runs.
                let _membership = membership;
                if let Err(text) = catch_panic(&name_in_report, body) {
                    panicked(text);
                }
            }),
        )
    }

    /// Creates a task that counts as a thread of the group until it has ended. `body` returns whether it has.
    pub(super) fn task(
        &self,
        workers: &'static Workers,
        name: &'static str,
        body: impl FnMut() -> bool + Send + 'static,
        panicked: impl FnOnce(String) + Send + 'static,
    ) -> Arc<Task> {
        let mut counted = Counted { name, body, panicked: Some(panicked), _membership: self.join_in() };
        Task::new(workers, move || counted.run())
    }

    /// Counts something as a thread of the group until the result is dropped.
    pub(super) fn join_in(&self) -> Membership {
        *self.0.running.lock() += 1;
        Membership(Arc::clone(&self.0))
    }

    /// Waits until all threads of the group have ended.
    pub(super) fn join(&self) {
        let mut running = self.0.running.lock();
        while *running > 0 {
            self.0.ended.wait(&mut running);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    /// A panic ends the thread and is reported.
    #[test]
    fn a_panic_ends_the_thread_and_is_reported() {
        let group = ThreadGroup::default();
        let (sender, receiver) = mpsc::channel();
        group
            .spawn(
                &NativeThreads,
                "test",
                Priority::Normal,
                || panic!("on purpose"),
                move |text| sender.send(text).unwrap(),
            )
            .unwrap();
        group.join();
        assert_eq!(receiver.recv().unwrap(), "thread test panicked: on purpose");
    }

    /// If a spawner drops the body without running it, no caller waits forever.
    #[test]
    fn a_refused_thread_is_not_waited_for() {
        #[derive(Debug)]
        struct Refuses;
        impl ThreadSpawner for Refuses {
            fn spawn(&self, _: &str, _: Priority, _: Box<dyn FnOnce() + Send>) -> io::Result<()> {
                Err(io::ErrorKind::WouldBlock.into())
            }
        }
        let group = ThreadGroup::default();
        assert!(group.spawn(&Refuses, "x", Priority::Normal, || (), |_| ()).is_err());
        group.join();
    }
}
