//! Saves, loads and checks a state for [`serde_state!`](crate::serde_state) [V7-60].
//!
//! A state is saved as JSON whenever JSON restores it exactly, and otherwise as CBOR. The macro passes in the
//! `serde_json` functions; the module [`json`](super::json) explains why.
//!
//! | module | what it does |
//! |---|---|
//! | `macros` | Defines `serde_state!`. |
//! | `digest`, `hashes`, `std_types` | Hash a state, and find the format that it needs. |
//! | `write`, `read` | Encode and decode CBOR. |
//! | `load`, `watched`, `names` | Load a state, and find the saved values for which it has no field. |
//! | `plain` | Uses `watched` to see that the decoding of a command has dropped nothing. |
//! | `copy` | Saves a state into memory, as a snapshot. |

mod copy;
mod digest;
mod hashes;
mod load;
mod macros;
mod names;
mod plain;
mod read;
mod std_types;
#[cfg(test)]
mod tests;
mod watched;
mod write;

use std::io::{self, BufReader, BufWriter, Read, Write};
use std::{fmt, panic, thread};

use byteorder::{LE, WriteBytesExt as _};
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use self::copy::copy;
use self::digest::{Format, Survey};
pub use self::load::{Kept, Loader, locate, replace};
pub use self::macros::{NotTimed, Traits};
pub use self::plain::decode_watched;
use super::StoreResult;

/// The version of the digest algorithm; see [`StateDigest::scheme`](super::StateDigest::scheme). A log can
/// also hold digests of version 0, which are never compared with these.
pub const SCHEME: u32 = 2;

/// The first bytes of a state that is saved as CBOR. The nesting depth of the state follows them.
const MAGIC: &[u8; 8] = b"RSLCBOR1";
/// The maximum nesting depth of a saved state. A deeper state could overflow an ordinary stack when it is
/// dropped.
const MAX_DEPTH: u32 = 4096;
/// The greatest nesting depth that `serde_json` reads. An ordinary stack is enough for this depth.
const JSON_DEPTH: u32 = 127;
/// The bytes of stack that are provided for each level of a deeper state.
const STACK_PER_LEVEL: usize = 32 << 10;
/// The size of the largest initial state that is checked at startup. The limit is needed because the check
/// holds three copies of the state in memory.
const MAX_CHECKED_BYTES: usize = 1 << 20;

/// The `serde_json` functions that read and write one type.
#[derive(Debug)]
pub struct Json<T> {
    /// Writes a value as JSON.
    pub write: fn(&mut BufWriter<&mut dyn Write>, &T) -> io::Result<()>,
    /// Parses JSON bytes into a new value.
    pub parse: fn(&[u8]) -> io::Result<T>,
    /// Passes a deserializer of JSON to [`Loader::read`].
    pub read: fn(BufReader<&mut dyn Read>, &mut Loader<'_, T>) -> io::Result<()>,
    /// Like `read`, for JSON in memory, which takes half the time.
    pub read_slice: fn(&[u8], &mut Loader<'_, T>) -> io::Result<()>,
}

#[derive(Debug)]
struct Error {
    why: String,
    /// The path to the value that caused the error, as field names. Only the outermost four are kept.
    fields: Vec<&'static str>,
}

impl Error {
    fn in_field(mut self, name: &'static str) -> Error {
        self.fields.insert(0, name);
        self.fields.truncate(4);
        self
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.fields.is_empty() {
            write!(f, "in the field `{}`: ", self.fields.join("."))?;
        }
        f.write_str(&self.why)
    }
}

impl std::error::Error for Error {}

impl serde::ser::Error for Error {
    fn custom<T: fmt::Display>(why: T) -> Error {
        Error { why: why.to_string(), fields: Vec::new() }
    }
}

impl serde::de::Error for Error {
    fn custom<T: fmt::Display>(why: T) -> Error {
        serde::ser::Error::custom(why)
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Error {
        serde::ser::Error::custom(error)
    }
}

/// Runs `body` once, on a thread whose stack is large enough for `depth` levels of recursion.
///
/// This function is not generic, so that a program compiles the code for threads once, and not for each type
/// of state. A `body` that has a result stores it in a variable of the caller.
fn with_stack(depth: u32, body: &mut (dyn FnMut() -> Result<(), Error> + Send)) -> io::Result<()> {
    thread::scope(|scope| {
        let builder = thread::Builder::new().name("rsl deep state".to_owned());
        let worker = builder.stack_size(depth as usize * STACK_PER_LEVEL).spawn_scoped(scope, body)?;
        worker.join().unwrap_or_else(|cause| panic::resume_unwind(cause)).map_err(io::Error::other)
    })
}

/// Finds a state's digest, format and depth. A deep state needs a second pass on a larger stack.
fn survey(state: &(impl Serialize + Sync)) -> io::Result<Survey> {
    let mut survey = Survey::of(state, JSON_DEPTH).map_err(io::Error::other)?;
    if survey.too_deep_field.is_some() {
        with_stack(MAX_DEPTH, &mut || {
            survey = Survey::of(state, MAX_DEPTH)?;
            Ok(())
        })?;
    }
    Ok(survey)
}

/// The digest of a state. It leaves out values that are nested too deeply to be saved.
///
/// # Errors
/// When the state's `Serialize` fails.
pub fn digest(state: &(impl Serialize + Sync)) -> StoreResult<u64> {
    Ok(survey(state)?.hash)
}

/// Writes a state.
///
/// # Errors
/// When the state is too deep, or its `Serialize` or the writer fails.
pub fn save<T: Serialize + Sync>(state: &T, into: &mut dyn Write, json: &Json<T>) -> io::Result<()> {
    save_with_digest(state, into, json).map(drop)
}

/// Writes a state, and returns its digest.
///
/// # Errors
/// Like [`save`].
pub fn save_with_digest<T: Serialize + Sync>(
    state: &T,
    into: &mut dyn Write,
    json: &Json<T>,
) -> io::Result<u64> {
    let Survey { hash, format, depth, too_deep_field } = survey(state)?;
    if let Some(field) = too_deep_field {
        return Err(io::Error::other(format!(
            "the field `{field}` is nested more than {MAX_DEPTH} levels deep: keep its nodes in a map, and let them name each other by key"
        )));
    }

    let mut into = BufWriter::new(into);
    let is_json_exact = || match format {
        Format::Json => true,
        Format::JsonIfVerified => survives_json(state, json),
        Format::Cbor => false,
    };
    if depth <= JSON_DEPTH && is_json_exact() {
        (json.write)(&mut into, state)?;
        into.flush()?;
        return Ok(hash);
    }

    into.write_all(MAGIC)?;
    into.write_u32::<LE>(depth)?;
    if depth <= JSON_DEPTH {
        write::write(state, &mut into).map_err(io::Error::other)?;
    } else {
        // A deep state is serialized on a thread with a larger stack. `into` cannot move to that thread, so
        // buffer the bytes.
        let mut bytes = Vec::new();
        with_stack(depth, &mut || write::write(state, &mut bytes))?;
        into.write_all(&bytes)?;
    }
    into.flush()?;
    Ok(hash)
}

/// Whether the JSON of `state` can be parsed again.
fn survives_json<T>(state: &T, json: &Json<T>) -> bool {
    let mut bytes = Vec::new();
    let written = (json.write)(&mut BufWriter::new(&mut bytes), state);
    written.is_ok() && (json.parse)(&bytes).is_ok()
}

/// Tests with the initial state whether checkpoints of this type can be loaded at all. Returns the reason if
/// they cannot.
pub fn flaw<T: Serialize + DeserializeOwned + Sync>(initial: &T, json: &Json<T>) -> Option<String> {
    let describe = |why: io::Error, advice: &str| {
        format!(
            "the library cannot save and load the initial {}: {why}. No checkpoint will work, so {advice} (see docs/SERVICES.md#types-in-rust)",
            std::any::type_name::<T>()
        )
    };

    let mut bytes = vec![0; MAX_CHECKED_BYTES];
    let mut unused = &mut bytes[..];
    let saved = save(initial, &mut unused, json);
    let length = MAX_CHECKED_BYTES - unused.len();

    // Only a small state in JSON is checked. A large one fills the buffer, so its failed save is no flaw.
    let is_too_large = length == MAX_CHECKED_BYTES;
    let is_cbor = bytes.starts_with(MAGIC);
    if is_too_large || is_cbor {
        return None;
    }
    if let Err(why) = saved {
        return Some(describe(why, "repair its `Serialize`"));
    }
    if let Err(why) = check_loads_unchanged(initial, &bytes[..length], json) {
        let advice = "let `Deserialize` read all that `Serialize` writes, and give a field that is not written `#[serde(default)]`";
        return Some(describe(why, advice));
    }
    None
}

/// Checks that the JSON `saved` loads as a state with the digest of `original`.
fn check_loads_unchanged<T: Serialize + Sync>(original: &T, saved: &[u8], json: &Json<T>) -> io::Result<()> {
    let loaded = (json.parse)(saved)?;
    if survey(&loaded)?.hash != survey(original)?.hash {
        return Err(io::Error::other("it comes back as another value"));
    }
    Ok(())
}
