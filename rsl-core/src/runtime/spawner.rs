//! Ways to create the threads that run callbacks.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::thread::Builder;

use super::Runtime;
use super::service_threads::service_thread;
use crate::threads::{Threads, Workers};

/// The priority of a thread, with the numbers of the legacy `ThreadPriority` [API-51].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i32)]
pub enum Priority {
    /// The priority of most threads.
    Normal = 0,
    /// The priority of the thread that runs the callbacks in which the consensus protocol asks the
    /// application for a decision.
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

/// Creates native threads which belong to the default runtime. It ignores priorities.
#[derive(Clone, Copy, Debug, Default)]
pub struct NativeThreads;

impl ThreadSpawner for NativeThreads {
    fn spawn(&self, name: &str, _priority: Priority, body: Box<dyn FnOnce() + Send>) -> io::Result<()> {
        Runtime::process().resources.threads.start(service_thread(name), body)
    }
}

/// Like [`NativeThreads`], with a stack of the given number of bytes.
#[derive(Clone, Copy, Debug)]
pub struct ThreadsWithStack(pub usize);

impl ThreadSpawner for ThreadsWithStack {
    fn spawn(&self, name: &str, _priority: Priority, body: Box<dyn FnOnce() + Send>) -> io::Result<()> {
        Runtime::process()
            .resources
            .threads
            .start(Builder::new().name(name.to_owned()).stack_size(self.0), body)
    }
}

/// Starts a new thread of the runtime for each `body`.
impl ThreadSpawner for Threads {
    fn spawn(&self, name: &str, _priority: Priority, body: Box<dyn FnOnce() + Send>) -> io::Result<()> {
        self.start(service_thread(name), body)
    }
}

/// Runs each `body` on the worker threads that replicas share.
impl ThreadSpawner for Arc<Workers> {
    fn spawn(&self, _name: &str, _priority: Priority, body: Box<dyn FnOnce() + Send>) -> io::Result<()> {
        self.run(body)
    }
}
