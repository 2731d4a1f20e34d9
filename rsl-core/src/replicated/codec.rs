//! How commands and answers become bytes.

use std::io::{self, Write};

/// How commands and answers become bytes. Every version of the service has to read the commands of the earlier ones, which are in its
/// log. A command that an earlier version cannot read needs a [version](super::Application::required_version).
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
    /// ends, because the others have applied it. So fail rather than ignore a part: this member would continue with another state.
    fn decode(bytes: &[u8]) -> io::Result<Self>;

    /// Checks that the bytes of a new command can be read again. Returns what follows them in the log.
    #[doc(hidden)]
    fn seal_command(bytes: &[u8]) -> io::Result<&'static [u8]> {
        Self::decode(bytes).map(|_| &[][..])
    }

    /// Reads a command of the log.
    #[doc(hidden)]
    fn decode_command(bytes: &[u8]) -> io::Result<Self> {
        Self::decode(bytes)
    }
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

    fn seal_command(_: &[u8]) -> io::Result<&'static [u8]> {
        Ok(&[])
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

    fn seal_command(bytes: &[u8]) -> io::Result<&'static [u8]> {
        bytes.strip_prefix(&[1]).map_or_else(|| Self::decode(bytes).map(|_| &[][..]), T::seal_command)
    }

    fn decode_command(bytes: &[u8]) -> io::Result<Option<T>> {
        bytes
            .strip_prefix(&[1])
            .map_or_else(|| Self::decode(bytes), |value| T::decode_command(value).map(Some))
    }
}

/// Implements [`Codec`](crate::replicated::Codec) with JSON for types that implement `Serialize` and `Deserialize`. The calling
/// crate needs `serde_json`.
///
/// A member ends at a command with a field that its type would ignore, unless that is `null`. To retire a field, leave it in the type
/// as an `Option` with `#[serde(skip_serializing_if = "Option::is_none")]`, and write `None`: the log still has commands with it.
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

            fn seal_command(bytes: &[u8]) -> ::std::io::Result<&'static [u8]> {
                $crate::replicated::json::seal::<Self>(bytes)
            }

            fn decode_command(bytes: &[u8]) -> ::std::io::Result<Self> {
                $crate::replicated::json::decode_whole(bytes)
            }
        }
    )+};
}
