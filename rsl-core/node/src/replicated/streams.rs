//! The streams of an application's `save` and `load`. They fail when the replica ends, so that a shutdown
//! does not wait for a whole save or load.
//!
//! An application may swallow the error of a stream, as a `BufWriter` does when it is dropped. The `save` or
//! `load` still counts as failed.

use std::io::{self, Read, Write};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::service_data::compression;
use crate::shared::ServiceState;

pub(super) struct Watched<'a, T> {
    stream: T,
    service: &'a ServiceState,
    failure: Option<io::Error>,
}

impl<'a, T> Watched<'a, T> {
    pub(super) const fn new(stream: T, service: &'a ServiceState) -> Watched<'a, T> {
        Watched { stream, service, failure: None }
    }

    fn attempt<R>(&mut self, call: impl FnOnce(&mut T) -> io::Result<R>) -> io::Result<R> {
        let result = if self.service.is_abandoned() {
            Err(io::Error::other("the replica ends"))
        } else {
            call(&mut self.stream)
        };
        if let Err(error) = &result
            && error.kind() != io::ErrorKind::Interrupted
        {
            self.failure.get_or_insert_with(|| io::Error::new(error.kind(), error.to_string()));
        }
        result
    }

    /// Returns the application's `result`, or the stream's error if the application has swallowed that error.
    pub(super) fn finish(self, result: io::Result<()>) -> io::Result<()> {
        result.and(self.failure.map_or(Ok(()), Err))
    }
}

impl<T: Read> Read for Watched<'_, T> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.attempt(|stream| stream.read(into))
    }
}

impl<T: Write> Write for Watched<'_, T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.attempt(|stream| stream.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.attempt(Write::flush)
    }
}

/// The parts of the running replica that are needed to save the state.
#[derive(Clone, Default)]
pub(super) struct Saver {
    pub(super) service: Arc<ServiceState>,
    /// Whether checkpoints are written by the application's `save`. False for a state on disk.
    pub(super) makes_checkpoints: bool,
}

impl Saver {
    /// Records the result of the application's `save`, so that a caller waiting for a checkpoint gets the
    /// error.
    pub(super) fn note(&self, error: Option<&io::Error>) {
        if self.makes_checkpoints {
            *self.service.failed_save.lock() = error.map(|error| format!("`save` fails: {error}"));
        }
    }

    pub(super) fn compresses(&self) -> bool {
        self.service.compresses.load(Ordering::Relaxed)
    }

    /// Calls the application's `save`, and [remembers](Self::note) whether it failed. A failure of the stream
    /// `into` is not blamed on the application.
    pub(super) fn save(
        &self,
        into: &mut dyn Write,
        compresses: bool,
        save: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<()> {
        let watched_save = |into: &mut dyn Write| {
            let mut into = Watched::new(into, &self.service);
            let saved = save(&mut into);
            if into.failure.is_none() {
                self.note(saved.as_ref().err());
            }
            into.finish(saved)
        };
        if compresses { compression::write(into, watched_save) } else { watched_save(into) }
    }
}
