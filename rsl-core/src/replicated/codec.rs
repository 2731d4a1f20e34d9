//! How commands and answers become bytes.

use std::io::{self, Write};

/// Converts commands and answers to and from bytes. Every version of the service must be able to decode the
/// commands of earlier versions, because those commands remain in the log. A command that an earlier version
/// cannot decode must declare a [required version](super::Application::required_version).
///
/// The library implements it for `()`, `bool`, the integers of fixed width, `String`, `Vec<u8>`, `Option` and
/// `Result`. For your own `serde` types, [`json_codec!`](crate::json_codec) implements it in one line. A type
/// of another crate needs a newtype:
///
/// ```
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Names(Vec<String>);
/// rsl_core::json_codec!(Names);
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be a command or an answer, because it has no `Codec`",
    note = "for a type of your own, derive `Serialize` and `Deserialize`, and add `rsl_core::json_codec!(TheType);`",
    note = "for any other type, do that with a newtype, such as `struct Wrapper({Self});`"
)]
pub trait Codec: Sized + Send + 'static {
    /// Writes the bytes of the value.
    ///
    /// # Errors
    /// When the value cannot be encoded. Such a command is not replicated.
    fn encode(&self, into: &mut dyn Write) -> io::Result<()>;

    /// Reads the value from exactly these bytes.
    ///
    /// # Errors
    /// When the bytes are not a valid value. Such a command is not replicated. If a replica with another
    /// version of the service cannot read a committed command, it stops, because the other members have
    /// applied that command. Fail rather than ignore a part of a command. Otherwise this member would
    /// continue with a different state.
    fn decode(bytes: &[u8]) -> io::Result<Self>;

    /// Like `decode`. Also returns true if it is certain that nothing was dropped, so that `check_whole` is
    /// not needed.
    #[doc(hidden)]
    fn decode_watched(bytes: &[u8]) -> io::Result<(Self, bool)> {
        Self::decode(bytes).map(|value| (value, false))
    }

    /// Checks that `bytes`, the encoding of this command, can be decoded back. Returns the suffix (the seal)
    /// to append to `bytes` in the log.
    #[doc(hidden)]
    fn seal(&self, bytes: &[u8], _wants_seal: bool) -> io::Result<&'static [u8]> {
        Self::decode(bytes).map(|_| &[][..])
    }

    /// Checks that decoding a command from the log has dropped nothing that was in its bytes.
    #[doc(hidden)]
    fn check_whole(&self, _bytes: &[u8]) -> io::Result<()> {
        Ok(())
    }

    /// Returns the names of the values in `bytes`, from which this command was decoded, that it has no field
    /// for. It leaves out those that are zero or empty, or are listed as removed.
    #[doc(hidden)]
    fn values_without_a_field(&self, _bytes: &[u8]) -> Vec<String> {
        Vec::new()
    }

    /// Adds the field at which `decode` has failed to its error.
    #[doc(hidden)]
    #[must_use]
    fn locate_error(_bytes: &[u8], error: io::Error) -> io::Error {
        error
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

    fn seal(&self, _: &[u8], _: bool) -> io::Result<&'static [u8]> {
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

impl Codec for bool {
    fn encode(&self, into: &mut dyn Write) -> io::Result<()> {
        into.write_all(&[u8::from(*self)])
    }

    fn decode(bytes: &[u8]) -> io::Result<bool> {
        match bytes {
            [0] => Ok(false),
            [1] => Ok(true),
            _ => Err(io::Error::new(io::ErrorKind::InvalidData, "a bool is the byte 0 or 1")),
        }
    }
}

macro_rules! little_endian_codec {
    ($($integer:ty),+) => {$(
        impl Codec for $integer {
            #[inline]
            fn encode(&self, into: &mut dyn Write) -> io::Result<()> {
                into.write_all(&self.to_le_bytes())
            }

            fn decode(bytes: &[u8]) -> io::Result<$integer> {
                bytes.try_into().map(<$integer>::from_le_bytes).map_err(io::Error::other)
            }
        }
    )+};
}

// `usize` and `isize` are left out, because their width may differ between the members.
little_endian_codec!(u8, u16, u32, u64, u128, i8, i16, i32, i64, i128);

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

    fn decode_watched(bytes: &[u8]) -> io::Result<(Option<T>, bool)> {
        match bytes {
            [1, value @ ..] => T::decode_watched(value).map(|(value, is_whole)| (Some(value), is_whole)),
            _ => Self::decode(bytes).map(|none| (none, true)),
        }
    }

    fn seal(&self, bytes: &[u8], wants_seal: bool) -> io::Result<&'static [u8]> {
        self.as_ref().map_or(Ok(&[]), |value| value.seal(&bytes[1..], wants_seal))
    }

    fn check_whole(&self, bytes: &[u8]) -> io::Result<()> {
        self.as_ref().map_or(Ok(()), |value| value.check_whole(&bytes[1..]))
    }

    fn values_without_a_field(&self, bytes: &[u8]) -> Vec<String> {
        self.as_ref().map_or_else(Vec::new, |value| value.values_without_a_field(&bytes[1..]))
    }

    fn locate_error(bytes: &[u8], error: io::Error) -> io::Error {
        T::locate_error(bytes.get(1..).unwrap_or_default(), error)
    }
}

/// `Ok` has the bytes of `Some`, and `Err(())` those of `None`. So an `Option<T>` can become a
/// `Result<T, ()>` in a later version of a service.
impl<T: Codec, E: Codec> Codec for Result<T, E> {
    fn encode(&self, into: &mut dyn Write) -> io::Result<()> {
        into.write_all(&[self.is_ok().into()])?;
        match self {
            Ok(value) => value.encode(into),
            Err(error) => error.encode(into),
        }
    }

    fn decode(bytes: &[u8]) -> io::Result<Self> {
        match bytes {
            [1, value @ ..] => T::decode(value).map(Ok),
            [0, error @ ..] => E::decode(error).map(Err),
            _ => Err(io::Error::new(io::ErrorKind::InvalidData, "a result begins with the byte 0 or 1")),
        }
    }

    fn decode_watched(bytes: &[u8]) -> io::Result<(Self, bool)> {
        match bytes {
            [1, value @ ..] => T::decode_watched(value).map(|(value, is_whole)| (Ok(value), is_whole)),
            [0, error @ ..] => E::decode_watched(error).map(|(error, is_whole)| (Err(error), is_whole)),
            _ => Self::decode(bytes).map(|result| (result, false)),
        }
    }

    fn seal(&self, bytes: &[u8], wants_seal: bool) -> io::Result<&'static [u8]> {
        match self {
            Ok(value) => value.seal(&bytes[1..], wants_seal),
            Err(error) => error.seal(&bytes[1..], wants_seal),
        }
    }

    fn check_whole(&self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Ok(value) => value.check_whole(&bytes[1..]),
            Err(error) => error.check_whole(&bytes[1..]),
        }
    }

    fn values_without_a_field(&self, bytes: &[u8]) -> Vec<String> {
        match self {
            Ok(value) => value.values_without_a_field(&bytes[1..]),
            Err(error) => error.values_without_a_field(&bytes[1..]),
        }
    }

    fn locate_error(bytes: &[u8], failure: io::Error) -> io::Error {
        match bytes {
            [1, value @ ..] => T::locate_error(value, failure),
            [0, error @ ..] => E::locate_error(error, failure),
            _ => failure,
        }
    }
}

/// Implements [`Codec`](crate::replicated::Codec) with JSON for types that implement `Serialize` and
/// `Deserialize`. The calling crate needs `serde_json`.
///
/// A write is refused if its command would decode to a different value, as an infinite number does. If the
/// service declares no [versions](crate::replicated::Application::service_version), a member stops rather
/// than ignore an unknown field of a new command, unless that field is `null`.
///
/// A service with versions looks for values without a field in the commands of its earlier versions. Such a
/// value stops a build that [has changed its
/// digest](crate::replicated::Application::digest_changed_in_service_version), unless it is zero, `false`,
/// empty or `null`, or `removed` lists its name. `"note"` means that name everywhere in the command, and
/// `"lines.note"` only inside `lines`. A call with this list takes one type.
///
/// ```
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Order {
///     item: String,
/// }
/// rsl_core::json_codec!(Order, removed: ["trace"]);
/// ```
#[macro_export]
macro_rules! json_codec {
    ($type:ty, removed: [$($removed:expr),* $(,)?] $(,)?) => {
        impl $crate::replicated::Codec for $type {
            fn encode(&self, into: &mut dyn ::std::io::Write) -> ::std::io::Result<()> {
                let mut pieces = $crate::replicated::json::Pieces::new(into);
                ::serde_json::to_writer(&mut pieces, self).map_err(::std::io::Error::other)?;
                ::std::io::Write::flush(&mut pieces).map_err(::std::io::Error::other)
            }

            fn decode(bytes: &[u8]) -> ::std::io::Result<Self> {
                // One check of the whole text is faster than one for each name and string. Other bytes may
                // still decode, because a skipped value is not checked.
                ::std::str::from_utf8(bytes)
                    .map_or_else(|_| ::serde_json::from_slice(bytes), ::serde_json::from_str)
                    .map_err(::std::io::Error::other)
            }

            fn decode_watched(bytes: &[u8]) -> ::std::io::Result<(Self, bool)> {
                let ::std::result::Result::Ok(text) = ::std::str::from_utf8(bytes) else {
                    return <Self as $crate::replicated::Codec>::decode(bytes).map(|value| (value, false));
                };
                let mut from = ::serde_json::Deserializer::from_str(text);
                let decoded = $crate::replicated::saved::decode_watched(&mut from);
                decoded.and_then(|decoded| from.end().map(|()| decoded)).map_err(::std::io::Error::other)
            }

            fn seal(&self, bytes: &[u8], wants_seal: bool) -> ::std::io::Result<&'static [u8]> {
                $crate::replicated::json::seal(self, bytes, wants_seal)
            }

            fn check_whole(&self, bytes: &[u8]) -> ::std::io::Result<()> {
                $crate::replicated::json::check_whole(self, bytes, |bytes| {
                    ::serde_json::from_slice::<::serde_json::Value>(bytes).ok()
                })
            }

            fn values_without_a_field(&self, bytes: &[u8]) -> ::std::vec::Vec<::std::string::String> {
                $crate::replicated::json::dropped_values(self, bytes, &[$($removed),*])
            }

            fn locate_error(bytes: &[u8], error: ::std::io::Error) -> ::std::io::Error {
                let mut from = ::serde_json::Deserializer::from_slice(bytes);
                $crate::replicated::saved::locate::<Self>(&mut from, error)
            }
        }
    };
    ($($type:ty),+ $(,)?) => {$(
        $crate::json_codec!($type, removed: []);
    )+};
}
