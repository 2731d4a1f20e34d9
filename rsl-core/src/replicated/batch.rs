//! The batch of commands that the application applies for one decree.

use std::cell::Cell;
use std::fmt;
use std::marker::PhantomData;
use std::time::SystemTime;

use super::request::{check_values, decode, decode_whole};
use super::state::Typed;
use super::{Codec, Notes, Position};
use crate::node::replicated as untyped;

/// A group of commands that are applied together. Every member sees the same batches with the same
/// timestamps. A batch that only advances the time has no commands.
pub struct Batch<'a, Command, Answer> {
    pub(super) untyped: untyped::Batch<'a, Typed<Answer>>,
    pub(super) command: PhantomData<Command>,
}

impl<Command, Answer> fmt::Debug for Batch<'_, Command, Answer> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Batch").field("decree", &self.untyped.decree()).finish_non_exhaustive()
    }
}

impl<Command: Codec, Answer: Codec> Batch<'_, Command, Answer> {
    /// The [version](super::Application::service_version) of the set.
    #[must_use]
    pub const fn version(&self) -> u32 {
        self.untyped.version()
    }

    /// Returns the batch's timestamp, which is the same at all members. It is the latest submission time of
    /// any request so far, according to the clocks of a majority. It never decreases, unless an operator
    /// resets it.
    #[must_use]
    pub fn time(&self) -> SystemTime {
        self.untyped.time().system()
    }

    /// Calls `apply` for each command. Returns the [`Notes`] that the application must store in the same
    /// transaction as the effects of the commands.
    ///
    /// # Errors
    /// The first error that `apply` returns.
    pub fn run<E>(self, mut apply: impl FnMut(Command, Position) -> Result<Answer, E>) -> Result<Notes, E> {
        let decode = if self.untyped.is_trusted() { decode } else { decode_whole };
        let value_check = self.untyped.value_check();
        self.run_bytes(|bytes, at| {
            let command = decode(bytes);
            if let Some(check) = &value_check {
                check_values(&command, bytes, check);
            }
            apply(command, at)
        })
    }
}

impl<Command, Answer: Codec> Batch<'_, Command, Answer> {
    pub(super) fn run_bytes<E>(
        self,
        mut apply: impl FnMut(&[u8], Position) -> Result<Answer, E>,
    ) -> Result<Notes, E> {
        let time = self.untyped.time().system();
        let version = self.untyped.version();
        let _restore = RestoreApplying(APPLYING.get());
        self.untyped.run(|command, position| {
            APPLYING.set(Some(Applying { position, time, version }));
            apply(command, position).map(Typed)
        })
    }
}

/// The context of the command that is being applied. It is the same at all members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Applying {
    /// The position of the command in the log.
    pub position: Position,
    /// The time of the command's batch. It is the latest submission time of any request so far, according to
    /// the clocks of a majority.
    pub time: SystemTime,
    /// The [version](super::Application::service_version) of the set.
    pub version: u32,
}

thread_local! {
    static APPLYING: Cell<Option<Applying>> = const { Cell::new(None) };
}

impl Applying {
    /// Describes the command that this thread is applying. `None` outside of
    /// [`apply`](super::Application::apply).
    #[must_use]
    pub fn current() -> Option<Applying> {
        APPLYING.get()
    }

    /// Creates a context for a unit test, which passes it to [`run`](Self::run). Its position and its version
    /// are zero until the test assigns them.
    #[must_use]
    pub fn at(time: SystemTime) -> Applying {
        Applying { position: Position::default(), time, version: 0 }
    }

    /// Calls `apply` with this context as the [current](Self::current) one, so that a unit test needs no set.
    /// The test itself calls [`advance`](super::Timed::advance) and
    /// [`use_set_version`](super::Application::use_set_version), if its state has them.
    ///
    /// ```
    /// # use std::time::{Duration, SystemTime};
    /// # use rsl_core::replicated::{Application, Applying};
    /// #[derive(Default, serde::Serialize, serde::Deserialize)]
    /// struct Visits(Vec<SystemTime>);
    ///
    /// impl Application for Visits {
    ///     type Command = ();
    ///     type Answer = ();
    ///     fn apply(&mut self, (): ()) {
    ///         self.0.push(Applying::current().expect("inside apply").time);
    ///     }
    ///     rsl_core::serde_state!(Visits);
    /// }
    ///
    /// let mut visits = Visits::default();
    /// let noon = SystemTime::UNIX_EPOCH + Duration::from_hours(12);
    /// Applying::at(noon).run(|| visits.apply(()));
    /// assert_eq!(visits.0, [noon]);
    /// ```
    pub fn run<R>(self, apply: impl FnOnce() -> R) -> R {
        let _restore = RestoreApplying(APPLYING.replace(Some(self)));
        apply()
    }
}

/// Restores the value that `APPLYING` had before, even after a panic.
struct RestoreApplying(Option<Applying>);

impl Drop for RestoreApplying {
    fn drop(&mut self) {
        APPLYING.set(self.0);
    }
}
