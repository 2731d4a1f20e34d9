//! The traits that a service implements.

use std::io::{self, Read, Write};
use std::time::SystemTime;

use super::{Codec, Snapshot, StoreResult};

/// The replicated state of a service. All members apply the same commands in the same order. Each result must
/// depend only on the state and the command, and never on a clock, a random number or a file.
pub trait Application: Send + Sync + 'static {
    /// The type of the commands that change the state.
    type Command: Codec;
    /// The type of the result that a write returns.
    type Answer: Codec;

    /// Applies a command. A panic stops every member, and recurs at each restart, until the service is fixed
    /// or an operator makes the set skip the command. So reject an invalid command by returning an answer
    /// that reports the error, such as a `Result`. [`Applying::current`](super::Applying::current) has the
    /// position, the time and the version.
    fn apply(&mut self, command: Self::Command) -> Self::Answer;

    /// Writes the state to a checkpoint. No command is applied meanwhile, but reads are answered.
    ///
    /// # Errors
    /// After an error there is no new checkpoint, and the replica tries again later.
    fn save(&self, into: &mut dyn Write) -> io::Result<()>;

    /// Saves the state, and returns its digest if `serde_state!` has computed it along the way.
    #[doc(hidden)]
    fn save_with_digest(&self, into: &mut dyn Write) -> io::Result<Option<u64>> {
        self.save(into).map(|()| None)
    }

    /// Restores the state from the bytes that [`save`](Self::save) wrote. `self` is a newly created
    /// application. The member also calls `load` on a temporary application, to verify each checkpoint that
    /// it has saved.
    ///
    /// # Errors
    /// After an error, an older checkpoint is loaded.
    fn load(&mut self, from: &mut dyn Read) -> io::Result<()>;

    /// Returns a snapshot of the current state, such as a clone. Another thread saves it in the format of
    /// [`save`](Self::save), while further commands are applied. Without a snapshot, a member applies nothing
    /// and cannot lead while it saves.
    fn snapshot(&self) -> Option<Snapshot> {
        None
    }

    /// The snapshot, and the digest of the state if `serde_state!` has computed it along the way.
    #[doc(hidden)]
    fn snapshot_with_digest(&self) -> Option<(Snapshot, Option<u64>)> {
        Some((self.snapshot()?, None))
    }

    /// Return `Some(self)` if the application implements [`Timed`]. With
    /// [`serde_state!`](crate::serde_state), the start fails if it does and this returns `None`.
    fn timed(&mut self) -> Option<&mut dyn Timed> {
        None
    }

    /// An application that implements [`StateDigest`] returns `Some(self)`.
    fn state_digest(&self) -> Option<&dyn StateDigest> {
        None
    }

    /// Returns the version of this build of the service. Raise it whenever the effect, the answer or the
    /// encoding of a command changes. The set also has a version, which starts at 0 and rises once all
    /// members run a higher version. From then on, a member whose version is below that of the set cannot
    /// run.
    fn service_version(&self) -> u32 {
        0
    }

    /// Returns the service version that has last changed the [digest](StateDigest) on purpose. Later builds
    /// return the same number, until one changes the digest again. The build then ignores the digests of
    /// lower versions.
    ///
    /// No digest checks how such a build reads the commands of those versions. So it stops at one that has a
    /// value without a field, unless [`json_codec!`](crate::json_codec) lists that value as removed.
    fn digest_changed_in_service_version(&self) -> u32 {
        0
    }

    /// Returns the lowest service version that `command` needs. Until the set reaches that version, a write
    /// of the command fails with [`WriteError::TooEarly`](super::WriteError::TooEarly).
    fn required_version(command: &Self::Command) -> u32
    where
        Self: Sized,
    {
        let _ = command;
        0
    }

    /// Tells the application the version of the set, after a load and before each batch of commands. An
    /// existing command must keep its old meaning until the set reaches the version that changes it, because
    /// the other members and the log rely on the old meaning.
    fn use_set_version(&mut self, version: u32) {
        let _ = version;
    }

    /// Returns an error message if a state helper such as `serde_state!` can never load this type. The
    /// library calls this on the first application object, before any command is applied.
    #[doc(hidden)]
    fn flaw_of_type(&self) -> Option<String> {
        None
    }

    /// True if `serde_state!` has seen that the type implements [`Timed`].
    #[doc(hidden)]
    fn implements_timed(&self) -> bool {
        false
    }
}

/// An [`Application`] with a clock that all members agree on. The library calls these methods only if
/// [`Application::timed`] returns `Some(self)`.
pub trait Timed {
    /// Advances the application's clock to `now`, before the commands of a batch are applied. The batch may
    /// be empty. `now` is the latest submission time of any request so far, according to the clocks of a
    /// majority. It never decreases, unless an operator resets it.
    fn advance(&mut self, now: SystemTime);

    /// The latest time at which [`advance`](Self::advance) should next be called, for instance to end a
    /// lease. The library calls `alarm` after each batch of commands. While the set has no leader, `advance`
    /// is delayed.
    fn alarm(&self) -> Option<SystemTime>;
}

/// A state that can be compared with the states of the other members. A member stops serving if its state
/// contradicts a digest in the log.
pub trait StateDigest {
    /// Returns a hash of everything that the commands have changed in the state. The hash must not depend on
    /// anything else, such as the order of a `HashMap`, the layout of a file, or the [`Notes`](super::Notes).
    /// The log stores the digest, and later builds must compute the same digest for the same commands, unless
    /// they [declare a change](Application::digest_changed_in_service_version). So avoid `DefaultHasher`,
    /// which may change with the compiler.
    ///
    /// While there are writes, the library calls this every two seconds, or less often if the calls would
    /// take more than 1% of the time. No command is applied during the call, so an application with a large
    /// state should update its digest incrementally in `apply`. Never save such a digest, but recompute it in
    /// `load` from the loaded data. Otherwise the verification of a checkpoint cannot detect that `save` has
    /// lost data.
    ///
    /// # Errors
    /// After an error, this digest is skipped, and the member continues.
    fn digest(&self) -> StoreResult<u64>;

    /// Identifies which of the library's digest algorithms is used. 0 if the service computes the digest
    /// itself.
    #[doc(hidden)]
    fn scheme(&self) -> u32 {
        0
    }
}
