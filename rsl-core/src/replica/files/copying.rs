//! Copies a state from a member, and runs each of the [`Attempts`] on its own thread. This module is used by
//! replicas and by `rsl backup`.

use std::sync::Arc;
use std::thread::{self, Scope, ScopedJoinHandle};
use std::time::Duration;
use std::{io, panic};

use crate::node::Attempts;
use crate::node::files::Watch;
use crate::types::Instant;

/// The pause between two polls of the running copy attempts.
const ATTEMPT_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A function that requests the state from a source, and reads the response through [`Watch::reader`].
type Fetch<'a, S, T> = &'a (dyn Fn(S, &Watch) -> io::Result<T> + Sync);

/// A copy in progress, which tries sources of type `S` until one returns a `T`. Dropping this value cancels
/// all attempts.
pub struct Copying<'scope, 'env, S: Copy + PartialEq, T> {
    scope: &'scope Scope<'scope, 'env>,
    fetch: Fetch<'env, S, T>,
    attempts: Attempts<S>,
    threads: Vec<(S, ScopedJoinHandle<'scope, io::Result<T>>)>,
    begun: std::time::Instant,
}

impl<S: Copy + PartialEq, T> std::fmt::Debug for Copying<'_, '_, S, T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Copying")
    }
}

impl<'scope, 'env, S: Copy + PartialEq + Send, T: Send> Copying<'scope, 'env, S, T> {
    /// Prepares a copy whose attempts call `fetch` on threads of `scope`. `timeout` is the receive timeout.
    pub fn new(scope: &'scope Scope<'scope, 'env>, timeout: Duration, fetch: Fetch<'env, S, T>) -> Self {
        let attempts = Attempts::new(timeout);
        let begun = std::time::Instant::now();
        Copying { scope, fetch, attempts, threads: Vec::new(), begun }
    }

    /// Returns the source and the result of a finished attempt. Otherwise starts the next attempt if one is
    /// due, sleeps briefly, and returns `None`. `sources` supplies the sources for each new round of
    /// attempts.
    pub fn poll(&mut self, sources: impl FnOnce() -> Vec<S>) -> Option<(S, io::Result<T>)> {
        if let Some(index) = self.threads.iter().position(|(_, thread)| thread.is_finished()) {
            let (source, thread) = self.threads.remove(index);
            let result = thread.join().unwrap_or_else(|payload| panic::resume_unwind(payload));
            if result.is_ok() {
                // The other attempts are not needed.
                self.attempts.give_up();
            }
            return Some((source, result));
        }

        if let Some((source, watch)) = self.attempts.poll(Instant(0) + self.begun.elapsed(), sources) {
            let fetch = self.fetch;
            let span = tracing::Span::current();
            let attempt_watch = Arc::clone(&watch);
            // Mark only a failed attempt as ended. A successful attempt counts as running until `poll`
            // returns its result, so that no other source is tried meanwhile.
            let attempt =
                move || span.in_scope(|| fetch(source, &attempt_watch)).inspect_err(|_| attempt_watch.end());
            match thread::Builder::new().name("rsl transfer".to_owned()).spawn_scoped(self.scope, attempt) {
                Ok(thread) => self.threads.push((source, thread)),
                Err(error) => {
                    watch.end();
                    return Some((source, Err(error)));
                }
            }
        }
        thread::sleep(ATTEMPT_POLL_INTERVAL);
        None
    }

    /// Returns the time since any attempt last made progress.
    #[must_use]
    pub fn standstill(&self) -> Duration {
        self.attempts.standstill(Instant(0) + self.begun.elapsed())
    }

    /// Returns true if no copy attempt is running.
    #[must_use]
    pub const fn is_idle(&self) -> bool {
        self.threads.is_empty()
    }
}

impl<S: Copy + PartialEq, T> Drop for Copying<'_, '_, S, T> {
    fn drop(&mut self) {
        self.attempts.give_up();
    }
}
