//! Notices that the objects of a factory share their data. A proof would then overwrite the state that executes [V7-59].
//!
//! An object that has got neither a checkpoint nor a command must still save what the first object has saved at the start.

use std::io::{self, Write};

use super::Application;
use super::proof::caught;

/// The length of what an object saves, and a hash of those bytes. It ignores their order, which may differ between two hash tables.
#[derive(Debug, Default, PartialEq, Eq)]
struct Content {
    length: usize,
    hash: u64,
}

struct Measuring {
    content: Content,
    limit: usize,
}

impl Write for Measuring {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Content { length, hash } = &mut self.content;
        *length += bytes.len();
        if *length > self.limit {
            return Err(io::Error::other("it is not empty"));
        }
        for byte in bytes.iter().map(|byte| u64::from(*byte)) {
            *hash = hash.wrapping_add(((byte * byte) << 32) + byte);
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Content {
    fn of(application: &impl Application, limit: usize) -> Content {
        let mut into = Measuring { content: Content::default(), limit };
        // An error is ignored: a save that fails does so in the same way each time, so the results stay comparable.
        let _ = caught(|| application.save(&mut into));
        into.content
    }
}

pub(super) struct SharingCheck<A> {
    empty: Content,
    /// An unused object that stays until a digest shows that the state has changed without it. Until then, even a constructor might clear
    /// shared data.
    unused: Option<A>,
    has_first: bool,
}

impl<A: Application> SharingCheck<A> {
    /// Call it before a second object is made.
    pub(super) fn new(first: &A) -> SharingCheck<A> {
        SharingCheck { empty: Content::of(first, usize::MAX), unused: None, has_first: false }
    }

    fn is_empty(&self, application: &A) -> bool {
        Content::of(application, self.empty.length) == self.empty
    }

    /// Takes the object that a load has replaced.
    pub(super) fn take_replaced(&mut self, replaced: A) {
        if !std::mem::replace(&mut self.has_first, true) {
            self.unused = Some(replaced);
        }
    }

    /// Ends the unused object if the state, which has this digest, has changed without it.
    pub(super) fn note_digest(&mut self, of_state: u64) {
        let is_separate = |unused: &A| {
            self.is_empty(unused) && caught(|| unused.digest()).is_ok_and(|digest| digest != of_state)
        };
        if self.unused.as_ref().is_some_and(is_separate) {
            self.unused = None;
        }
    }

    /// A new object for a proof, or the failure of the factory. `None` if the objects share their data.
    pub(super) fn fresh_object(&mut self, create: &dyn Fn() -> A) -> Option<io::Result<A>> {
        if self.unused.as_ref().is_some_and(|unused| !self.is_empty(unused)) {
            return None;
        }
        match caught(|| Ok(create())) {
            Ok(fresh) if !self.is_empty(&fresh) => {
                self.unused = Some(fresh);
                None
            }
            fresh => Some(fresh),
        }
    }
}
