//! Groups of threads and tasks whose end can be awaited.

use std::io;
use std::sync::Arc;

use parking_lot::{Condvar, Mutex};

use super::{Priority, ThreadSpawner};
use crate::threads::{Task, Workers, catch_panic};

/// A group of threads that can be joined together.
#[derive(Clone, Debug, Default)]
pub(crate) struct ThreadGroup(Arc<Count>);

#[derive(Debug, Default)]
struct Count {
    running: Mutex<usize>,
    ended: Condvar,
}

/// Keeps one running thread counted in its group.
#[derive(Debug)]
pub(crate) struct Membership(Arc<Count>);

impl Drop for Membership {
    fn drop(&mut self) {
        *self.0.running.lock() -= 1;
        self.0.ended.notify_all();
    }
}

/// The body of a task, and the guard that keeps the task counted in its `ThreadGroup`.
struct GroupTask<B, P> {
    name: &'static str,
    body: B,
    on_panic: Option<P>,
    /// This field is dropped last, so that the group counts the task until its body has been dropped.
    _membership: Membership,
}

impl<B: FnMut() -> bool, P: FnOnce(String)> GroupTask<B, P> {
    fn run(&mut self) -> bool {
        // If the body panics, this value stays, and the task ends.
        let mut has_ended = true;
        let outcome = catch_panic(self.name, || has_ended = (self.body)());
        if let Err(text) = outcome
            && let Some(on_panic) = self.on_panic.take()
        {
            on_panic(text);
        }
        has_ended
    }
}

impl ThreadGroup {
    /// Starts a thread in the group. If `body` panics, the thread ends and `on_panic` gets the message.
    pub(crate) fn spawn(
        &self,
        spawner: &dyn ThreadSpawner,
        name: &str,
        priority: Priority,
        body: impl FnOnce() + Send + 'static,
        on_panic: impl FnOnce(String) + Send + 'static,
    ) -> io::Result<()> {
        let membership = self.register_thread();
        let name_in_report = name.to_owned();
        spawner.spawn(
            name,
            priority,
            Box::new(move || {
                // The closure owns this guard, so the group stops counting the thread after `body` ends, or
                // if the thread never runs.
                let _membership = membership;
                if let Err(text) = catch_panic(&name_in_report, body) {
                    on_panic(text);
                }
            }),
        )
    }

    /// Creates a task that counts as a thread of the group until it has ended. `body` returns whether the
    /// task has ended.
    pub(crate) fn task(
        &self,
        workers: &Arc<Workers>,
        name: &'static str,
        body: impl FnMut() -> bool + Send + 'static,
        on_panic: impl FnOnce(String) + Send + 'static,
    ) -> Arc<Task> {
        let mut task =
            GroupTask { name, body, on_panic: Some(on_panic), _membership: self.register_thread() };
        Task::new(workers, move || task.run())
    }

    /// Adds one to the group's count of running threads, until the returned guard is dropped.
    pub(crate) fn register_thread(&self) -> Membership {
        *self.0.running.lock() += 1;
        Membership(Arc::clone(&self.0))
    }

    /// Like [`join`](Self::join), but stops waiting when `gives_up` returns true.
    pub(crate) fn join_unless(&self, gives_up: impl Fn() -> bool) {
        let mut running = self.0.running.lock();
        while *running > 0 && !gives_up() {
            self.0.ended.wait_for(&mut running, std::time::Duration::from_millis(100));
        }
    }

    /// Waits until all threads of the group have ended.
    pub(crate) fn join(&self) {
        let mut running = self.0.running.lock();
        while *running > 0 {
            self.0.ended.wait(&mut running);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::NativeThreads;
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
