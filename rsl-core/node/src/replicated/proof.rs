//! Proves a checkpoint of a state in memory: a fresh object loads it, and must then have the digest of the saved state [V7-59].

use std::io::{self, Read, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use rsl_core_protocol::wire::Checksum;

use super::machine::Ended;
use super::{Application, load_head};
use crate::execution::Proof;

/// What is known about the objects that a program makes for its state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Objects {
    /// The program expects only one object at a time, so its checkpoints get no proof.
    #[default]
    OneAtATime,
    /// The factory captures data, which all objects may share.
    MayShare,
    /// The factory captures nothing.
    Separate,
}

/// Calls the application, and turns its panic into an error.
pub(super) fn caught<T>(call: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    catch_unwind(AssertUnwindSafe(call))
        .unwrap_or_else(|payload| Err(io::Error::other(Ended::of_panic(&*payload))))
}

/// The length and the checksum of what an object saves.
pub(super) struct Print {
    length: usize,
    limit: usize,
    sum: Checksum,
}

impl Write for Print {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.length += bytes.len();
        self.sum.update(bytes);
        if self.length > self.limit { Err(io::Error::other("it is not empty")) } else { Ok(bytes.len()) }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Print {
    pub(super) fn of(application: &impl Application, limit: usize) -> Print {
        let mut print = Print { length: 0, limit, sum: Checksum::new() };
        // An error is ignored: a save that fails does so in the same way each time, so the results stay comparable.
        let _ = caught(|| application.save(&mut print));
        print
    }
}

/// The first object of a process, which never gets a checkpoint or a command. If it changes anyway, the objects share their state, and
/// loading one of them would overwrite the others.
pub(super) struct Witness<A> {
    /// `None` while the first object is still the live state, before a loaded object has replaced it.
    pub(super) application: Option<A>,
    pub(super) empty: Print,
}

impl<A: Application> Witness<A> {
    pub(super) fn has_changed(&self) -> bool {
        let now = self.application.as_ref().map(|first| Print::of(first, self.empty.length));
        now.is_some_and(|now| (now.length, now.sum.value()) != (self.empty.length, self.empty.sum.value()))
    }
}

/// Makes the proof for a state. `expected` is the state's digest, if it has one.
pub(super) fn proof<A: Application + 'static>(
    create: Arc<dyn Fn() -> A + Send + Sync>,
    expected: Option<u64>,
    objects: Objects,
) -> Proof {
    let run = move |from: &mut dyn Read| {
        let load = || {
            let (version, mut fresh) = (load_head(from)?.0.version, create());
            fresh.load(from)?;
            fresh.loaded(version);
            expected.map(|_| fresh.digest()).transpose()
        };
        match caught(load) {
            Ok(found) if found == expected => Ok(()),
            Ok(_) => {
                Err("the state that `load` makes of what `save` has written has another digest".to_owned())
            }
            Err(error) => Err(format!("`load` fails on what `save` has written: {error}")),
        }
    };
    Proof { run: Box::new(run), needs_no_pause: objects == Objects::Separate }
}
