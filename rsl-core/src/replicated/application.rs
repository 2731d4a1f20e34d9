//! What a service implements.

use std::io::{self, Read, Write};
use std::time::SystemTime;

use super::Snapshot;

/// A state that is replicated. All members apply the same commands in the same order, so that the state and the command
/// alone decide the result: no clock, no random number, no file.
pub trait Application: Send + Sync + 'static {
    /// What changes the state.
    type Command: Codec;
    /// What a write returns.
    type Answer: Codec;

    /// Applies a command. A panic ends every member, again at each start: an invalid command needs an answer that says so.
    fn apply(&mut self, command: Self::Command) -> Self::Answer;

    /// Writes the state to a checkpoint. No command is applied meanwhile, but reads are answered.
    ///
    /// # Errors
    /// Then there is no checkpoint, and the replica tries again later.
    fn save(&self, into: &mut dyn Write) -> io::Result<()>;

    /// Reads what [`save`](Self::save) has written into an application that was just created.
    ///
    /// # Errors
    /// Then an older checkpoint is loaded.
    fn load(&mut self, from: &mut dyn Read) -> io::Result<()>;

    /// Hands out the present state, for instance a clone, to be written like [`save`](Self::save) on another thread. Commands are
    /// applied meanwhile. Without it, a member that saves applies nothing and cannot lead.
    fn snapshot(&self) -> Option<Snapshot> {
        None
    }

    /// An application that implements [`Timed`] returns `Some(self)`. Its requests then carry a time, which releases without
    /// [`Timed`] cannot read.
    fn timed(&mut self) -> Option<&mut dyn Timed> {
        None
    }
}

/// An [`Application`] with a clock that all members agree on.
pub trait Timed {
    /// Tells the time of the commands that follow, of which there may be none. It is the latest time at which a member has submitted
    /// a request so far, so it never goes back.
    fn advance(&mut self, now: SystemTime);

    /// When [`advance`](Self::advance) should be called next at the latest, for instance to end a lease. It is asked after each batch
    /// of commands. Without a leader the call comes late.
    fn alarm(&self) -> Option<SystemTime>;
}

/// How commands and answers become bytes. Members with an earlier version of the service have to read the commands of a
/// later one during an upgrade.
///
/// For types of `serde`, one line implements it: [`json_codec!`](crate::json_codec).
pub trait Codec: Sized + Send + 'static {
    /// Writes the bytes of the value.
    ///
    /// # Errors
    /// When the value has no such form. A command is not replicated then.
    fn encode(&self, into: &mut dyn Write) -> io::Result<()>;

    /// Reads the value from exactly these bytes.
    ///
    /// # Errors
    /// When they are none. Then the command is not replicated. A replica with another version of the service that cannot read it
    /// ends, because the others have applied it.
    fn decode(bytes: &[u8]) -> io::Result<Self>;
}

impl Codec for () {
    fn encode(&self, _: &mut dyn Write) -> io::Result<()> {
        Ok(())
    }

    fn decode(_: &[u8]) -> io::Result<()> {
        Ok(())
    }
}

impl Codec for Vec<u8> {
    fn encode(&self, into: &mut dyn Write) -> io::Result<()> {
        into.write_all(self)
    }

    fn decode(bytes: &[u8]) -> io::Result<Vec<u8>> {
        Ok(bytes.to_vec())
    }
}

impl Codec for String {
    fn encode(&self, into: &mut dyn Write) -> io::Result<()> {
        into.write_all(self.as_bytes())
    }

    fn decode(bytes: &[u8]) -> io::Result<String> {
        String::from_utf8(bytes.to_vec()).map_err(io::Error::other)
    }
}

impl Codec for u64 {
    fn encode(&self, into: &mut dyn Write) -> io::Result<()> {
        into.write_all(&self.to_le_bytes())
    }

    fn decode(bytes: &[u8]) -> io::Result<u64> {
        bytes.try_into().map(u64::from_le_bytes).map_err(io::Error::other)
    }
}

impl<T: Codec> Codec for Option<T> {
    fn encode(&self, into: &mut dyn Write) -> io::Result<()> {
        into.write_all(&[self.is_some().into()])?;
        self.as_ref().map_or(Ok(()), |value| value.encode(into))
    }

    fn decode(bytes: &[u8]) -> io::Result<Option<T>> {
        match bytes {
            [0] => Ok(None),
            [1, value @ ..] => T::decode(value).map(Some),
            _ => Err(io::ErrorKind::InvalidData.into()),
        }
    }
}

/// Implements [`Codec`](crate::replicated::Codec) with JSON for types that implement `Serialize` and `Deserialize`. The calling
/// crate needs `serde_json`.
#[macro_export]
macro_rules! json_codec {
    ($($type:ty),+ $(,)?) => {$(
        impl $crate::replicated::Codec for $type {
            fn encode(&self, into: &mut dyn ::std::io::Write) -> ::std::io::Result<()> {
                ::serde_json::to_writer(into, self).map_err(::std::io::Error::other)
            }

            fn decode(bytes: &[u8]) -> ::std::io::Result<Self> {
                ::serde_json::from_slice(bytes).map_err(::std::io::Error::other)
            }
        }
    )+};
}
