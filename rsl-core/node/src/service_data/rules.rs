//! The service version that a set uses, and the commands that the set has skipped. Both are part of the
//! replicated state.

use std::io::{self, Read, Write};

use byteorder::{LE, ReadBytesExt as _, WriteBytesExt as _};
use rsl_core_protocol::types::Decree;
use rsl_core_storage::SAVED_BY;

use super::keys::{Keys, ReadKeys};
use super::{Clients, Position, Time, compression};

/// Begins the checkpoint section that holds the `Rules` and precedes the table of clients. The section is
/// left out if the `Rules` have their default value.
const MAGIC: &[u8; 8] = b"RSLAPP04";

/// The part of the replicated state, outside the application, that decides how commands are applied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    /// The version of the set: the highest version of the service that all members have run.
    pub version: u32,
    /// The commands that were skipped on an operator's order, in ascending order.
    pub skipped: Vec<Position>,
}

impl Rules {
    /// Writes the `Rules` at the beginning of a checkpoint. Writes nothing if they have the default value.
    pub fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        if *self == Rules::default() {
            return Ok(());
        }
        into.write_all(MAGIC)?;
        into.write_u32::<LE>(self.version)?;
        into.write_u64::<LE>(self.skipped.len() as u64)?;
        for position in &self.skipped {
            into.write_u64::<LE>(position.decree.0)?;
            into.write_u32::<LE>(position.index)?;
        }
        Ok(())
    }

    /// Like [`save`](Self::save), but also writes the version `build` if it is newer than the set's version.
    /// Older builds then refuse to load the state. `is_compressed` describes the service's bytes.
    pub(crate) fn save_as(&self, build: u32, is_compressed: bool, into: &mut dyn Write) -> io::Result<()> {
        if build > self.version {
            into.write_all(SAVED_BY)?;
            into.write_u32::<LE>(build)?;
        }
        if is_compressed {
            into.write_all(compression::MAGIC)?;
        }
        self.save(into)
    }

    /// Reads the `Rules` at the start of a checkpoint, and also returns whether the service's bytes are
    /// compressed, and a reader for the rest. `build` is this build's version of the service.
    fn load(from: &mut dyn Read, build: u32) -> io::Result<(Rules, bool, impl Read)> {
        let mut magic = vec![0; MAGIC.len()];
        let mut rules = Rules::default();
        let mut saved_by = 0;
        from.read_exact(&mut magic)?;
        if magic == SAVED_BY {
            saved_by = from.read_u32::<LE>()?;
            from.read_exact(&mut magic)?;
        }
        let is_compressed = magic == compression::MAGIC;
        if is_compressed {
            from.read_exact(&mut magic)?;
        }
        if magic == MAGIC {
            magic.clear();
            rules.version = from.read_u32::<LE>()?;
            for _ in 0..from.read_u64::<LE>()? {
                rules
                    .skipped
                    .push(Position { decree: Decree(from.read_u64::<LE>()?), index: from.read_u32::<LE>()? });
            }
        }
        TooOld::check(rules.version, build)?;
        if saved_by > build {
            return Err(io::Error::other(OfNewerBuild { saved_by, build }));
        }
        // Unless `magic` began the rules, it belongs to the next section and is read again.
        Ok((rules, is_compressed, io::Cursor::new(magic).chain(from)))
    }
}

/// The part of a checkpoint that precedes the state of the application.
#[derive(Debug)]
pub struct SavedHead {
    /// The version of the set, and the skipped commands.
    pub rules: Rules,
    /// The clients and the idempotency keys.
    pub clients: Clients,
    /// The time of the set.
    pub time: Time,
    /// Whether the state of the application is compressed [V7-75].
    pub is_compressed: bool,
}

impl SavedHead {
    /// Reads the head of a checkpoint. Fails if the state is too new for version `build` of the service.
    pub fn load(build: u32, from: &mut dyn Read) -> io::Result<SavedHead> {
        SavedHead::load_with(Keys::load, build, from)
    }

    /// Reads the head of a checkpoint of any version, and leaves out the idempotency keys. Their table can be
    /// large, and building it takes much longer than reading it.
    pub(crate) fn load_without_keys(from: &mut dyn Read) -> io::Result<SavedHead> {
        SavedHead::load_with(Keys::skip, u32::MAX, from)
    }

    fn load_with(read_keys: ReadKeys, build: u32, from: &mut dyn Read) -> io::Result<SavedHead> {
        let (rules, is_compressed, mut rest) = Rules::load(from, build)?;
        Clients::load_with(read_keys, &mut rest).map(|(clients, time)| SavedHead {
            rules,
            clients,
            time,
            is_compressed,
        })
    }

    /// Lets `load` read what the application has saved. `rest` is the checkpoint after this head.
    pub fn read_state<T>(
        &self,
        rest: &mut dyn Read,
        load: impl FnOnce(&mut dyn Read) -> io::Result<T>,
    ) -> io::Result<T> {
        if self.is_compressed { compression::read(rest, load) } else { load(rest) }
    }
}

/// Reads the head of a checkpoint of any version, for a caller that does not need the application's state.
pub fn load_head(from: &mut dyn Read) -> io::Result<(Rules, Clients, Time)> {
    SavedHead::load(u32::MAX, from).map(|head| (head.rules, head.clients, head.time))
}

/// The version of the build that has saved this state, if that version was higher than the set's at the time.
/// Otherwise 0.
pub fn saved_by(from: &mut dyn Read) -> io::Result<u32> {
    let mut magic = Vec::new();
    from.take(SAVED_BY.len() as u64).read_to_end(&mut magic)?;
    if magic == SAVED_BY { from.read_u32::<LE>() } else { Ok(0) }
}

/// A newer build has saved the state before the version of the set rose.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error(
    "a newer build, of version {saved_by}, has saved it during an upgrade, and this member has version {build}"
)]
pub(crate) struct OfNewerBuild {
    saved_by: u32,
    build: u32,
}

impl OfNewerBuild {
    pub(crate) fn is(error: &io::Error) -> bool {
        error.get_ref().is_some_and(|error| error.is::<OfNewerBuild>())
    }
}

/// The set has a version that the application of this member does not know.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error(
    "the set has version {set} of its service, and this member has version {own}: start it with version {set} or a later one \
     (see docs/RECOVERY.md#a-member-is-too-old)"
)]
pub(crate) struct TooOld {
    set: u32,
    own: u32,
}

impl TooOld {
    pub(crate) fn check(set: u32, own: u32) -> io::Result<()> {
        if set > own { Err(io::Error::other(TooOld { set, own })) } else { Ok(()) }
    }

    pub(crate) fn is(error: &io::Error) -> bool {
        error.get_ref().is_some_and(|error| error.is::<TooOld>())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// [V7-53]
    #[test]
    fn only_rules_that_say_something_change_a_checkpoint() {
        let skipped = vec![Position { decree: Decree(2), index: 3 }];
        for (rules, head) in [
            (Rules::default(), &b""[..]),
            (
                Rules { version: 7, skipped },
                b"RSLAPP04\x07\0\0\0\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x03\0\0\0",
            ),
        ] {
            let mut bytes = Vec::new();
            rules.save(&mut bytes).unwrap();
            assert_eq!(bytes, head);
            bytes.extend(b"RSLAPP01 and more");
            let mut from = &bytes[..];
            let (loaded, _, rest) = Rules::load(&mut from, 7).unwrap();
            assert_eq!((loaded, &*io::read_to_string(rest).unwrap()), (rules, "RSLAPP01 and more"));
        }
    }

    /// [V7-63]
    #[test]
    fn an_older_build_refuses_what_a_newer_one_has_saved_during_an_upgrade() {
        let saved = |build| {
            let mut bytes = Vec::new();
            Rules { version: 1, skipped: Vec::new() }
                .save_as(build, false, &mut bytes)
                .map(|()| bytes)
                .unwrap()
        };
        assert_eq!(saved(2), [&b"RSLAPP06\x02\0\0\0"[..], &saved(1)].concat());
        assert_eq!([1, 2].map(|build| saved_by(&mut &saved(build)[..]).unwrap()), [0, 2]);
        let refusal = |build| Rules::load(&mut &saved(2)[..], build).err().map(|error| TooOld::is(&error));
        assert_eq!([0, 1, 2].map(refusal), [Some(true), Some(false), None]);
    }
}
