//! Verifies a checkpoint of a state in memory: a fresh object loads it, and must then have the digest of the
//! saved state [V7-59].
//!
//! This trial load is called a *proof*. It finds a field that `save` or `load` forgets while the log that
//! could restore the field still exists.

use std::io::{self, Read};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use crate::execution::Proof;
use crate::replicated::ByteApplication;
use crate::replicated::machine::Ended;
use crate::service_data::{Clients, SavedHead};

/// Describes whether several instances of the application's state may exist at once, and whether they may
/// share data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Objects {
    /// The program expects only one state object to exist at a time, so checkpoints are not verified by
    /// loading them into a second object.
    #[default]
    OneAtATime,
    /// The application's factory is a closure with captured data, so the state objects that it creates may
    /// share that data.
    MayShare,
    /// The factory closure captures no data that the objects could share.
    Separate,
}

/// Calls the application, and turns its panic into an error.
pub(crate) fn caught<T>(call: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    catch_unwind(AssertUnwindSafe(call))
        .unwrap_or_else(|payload| Err(io::Error::other(Ended::of_panic(&*payload))))
}

/// Creates the check that verifies a checkpoint of a state. `expected` is the state's digest, if it has one.
pub(crate) fn proof<A: ByteApplication + 'static>(
    create: Arc<dyn Fn() -> A + Send + Sync>,
    expected: io::Result<Option<u64>>,
    objects: Objects,
) -> Proof {
    let run = move |from: &mut dyn Read| {
        let expected = expected.map_err(|error| format!("the digest of the state fails: {error}"))?;
        let load = || {
            let mut head = SavedHead::load_without_keys(from)?;
            // The table of clients can be large too, and the proof does not need it.
            head.clients = Clients::default();
            let mut fresh = create();
            head.read_state(from, |from| fresh.load(from))?;
            fresh.loaded(head.rules.version);
            let found = expected.map(|_| fresh.digest()).transpose();
            fresh.discard();
            found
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
