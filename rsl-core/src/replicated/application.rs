//! What a service implements.

use std::io::{self, Read, Write};
use std::time::SystemTime;

use super::{Codec, Snapshot, StoreResult};

/// A state that is replicated. All members apply the same commands in the same order, so that the state and the command
/// alone decide the result: no clock, no random number, no file.
pub trait Application: Send + Sync + 'static {
    /// The type of the commands that change the state.
    type Command: Codec;
    /// The type of the result that a write returns.
    type Answer: Codec;

    /// Applies a command. A panic stops every member, and recurs at each restart, until the service is fixed or an operator makes the set
    /// skip the command. An invalid command needs an answer that says so. [`Applying::current`](super::Applying::current) has the position,
    /// the time and the version.
    fn apply(&mut self, command: Self::Command) -> Self::Answer;

    /// Writes the state to a checkpoint. No command is applied meanwhile, but reads are answered.
    ///
    /// # Errors
    /// After an error there is no new checkpoint, and the replica tries again later.
    fn save(&self, into: &mut dyn Write) -> io::Result<()>;

    /// Reads what [`save`](Self::save) has written into an application that was just created. The member also calls `load` on a temporary
    /// application, to verify each checkpoint that it has saved.
    ///
    /// # Errors
    /// After an error, an older checkpoint is loaded.
    fn load(&mut self, from: &mut dyn Read) -> io::Result<()>;

    /// Returns a snapshot of the current state, such as a clone. Another thread saves it in the format of [`save`](Self::save), while
    /// further commands are applied. Without a snapshot, a member applies nothing and cannot lead while it saves.
    fn snapshot(&self) -> Option<Snapshot> {
        None
    }

    /// An application that implements [`Timed`] returns `Some(self)`. Its requests then carry a time, which releases without
    /// [`Timed`] cannot read.
    fn timed(&mut self) -> Option<&mut dyn Timed> {
        None
    }

    /// An application that implements [`StateDigest`] returns `Some(self)`.
    fn state_digest(&self) -> Option<&dyn StateDigest> {
        None
    }

    /// The version of this build of the service. Raise it with each change of what commands do, answer or look like. The version of the set
    /// begins at 0, and rises when all members have a higher version. From then on, a member with a lower version cannot run.
    fn service_version(&self) -> u32 {
        0
    }

    /// The version of the set that a command needs. Until the set reaches that version, a write of the command fails with
    /// [`WriteError::TooEarly`](super::WriteError::TooEarly).
    fn required_version(command: &Self::Command) -> u32
    where
        Self: Sized,
    {
        let _ = command;
        0
    }

    /// Tells the application the version of the set, after a load and before each batch of commands. An existing command must keep its old
    /// meaning until the set reaches the version that changes it, because the other members and the log rely on the old meaning.
    fn use_set_version(&mut self, version: u32) {
        let _ = version;
    }

    /// Returns an error message if a state helper such as `json_state!` can never load this type. The library calls this on the first
    /// application object, before any command is applied.
    #[doc(hidden)]
    fn flaw_of_type(&self) -> Option<String> {
        None
    }
}

/// An [`Application`] with a clock that all members agree on.
pub trait Timed {
    /// Advances the application's clock to `now`, before the commands of a batch are applied. The batch may be empty. `now` is the latest
    /// submission time of any request so far, according to the clocks of a majority. It never decreases, unless an operator resets it.
    fn advance(&mut self, now: SystemTime);

    /// The latest time at which [`advance`](Self::advance) should next be called, for instance to end a lease. The library calls `alarm`
    /// after each batch of commands. While the set has no leader, `advance` is delayed.
    fn alarm(&self) -> Option<SystemTime>;
}

/// A state that can be compared with the states of the other members. A member stops serving if its state contradicts a digest in the log.
pub trait StateDigest {
    /// A hash of everything that the commands have changed in the state. It must depend on nothing else, such as the order of a `HashMap`,
    /// the layout of a file, or the [`Notes`](super::Notes). The log stores the digest, and later builds must compute the same digest for
    /// the same commands, unless the setting `digest_since_version` says otherwise. So avoid `DefaultHasher`, which may change with the
    /// compiler.
    ///
    /// The digest is computed every two seconds while there are writes, or so rarely that it takes a hundredth of the time. No command is
    /// applied meanwhile, so a large state should keep its digest up to date in `apply`. Never save such a running digest: let `load`
    /// compute it again from the loaded data, or the verification of a checkpoint cannot notice what `save` has lost.
    ///
    /// # Errors
    /// After an error, this digest is left out, and the member continues.
    fn digest(&self) -> StoreResult<u64>;

    /// Identifies which of the library's digest algorithms is used. 0 if the service computes the digest itself.
    #[doc(hidden)]
    fn scheme(&self) -> u32 {
        0
    }
}
