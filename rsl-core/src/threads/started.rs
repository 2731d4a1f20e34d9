//! The threads that the library has started, so that a process can wait for their end before it unmaps the library.

use std::io;
use std::thread::{self, Builder, JoinHandle};

use parking_lot::Mutex;

static STARTED: Mutex<Vec<JoinHandle<()>>> = Mutex::new(Vec::new());

/// Starts a thread that [`join_finished`] knows.
pub(crate) fn spawn(builder: Builder, body: impl FnOnce() + Send + 'static) -> io::Result<()> {
    // A new thread may end and be waited for before this one continues.
    let mut started = STARTED.lock();
    started.retain(|thread| !thread.is_finished());
    started.push(builder.spawn(body)?);
    Ok(())
}

/// Joins the threads whose work is done. Returns the names of the others, without the calling one.
pub(crate) fn join_finished() -> Vec<String> {
    let mut started = STARTED.lock();
    let finished: Vec<_> = started.extract_if(.., |thread| thread.is_finished()).collect();
    let others = started.iter().map(JoinHandle::thread).filter(|other| other.id() != thread::current().id());
    let left = others.map(|thread| thread.name().unwrap_or_default().to_owned()).collect();
    drop(started);
    // A panic was reported where it happened.
    finished.into_iter().for_each(|thread| drop(thread.join()));
    left
}
