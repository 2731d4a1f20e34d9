//! The files with which an operator repairs the application of a `Replicated`. `execution.txt` records how
//! far the application has executed the log. `repairs.dat` records orders to skip a command or to copy
//! another member's state. Legacy directories do not have these files.

use std::fmt;

use bytes::{BufMut, Bytes, BytesMut};

use crate::types::{CommandPosition, Decree, MemberId, ProtocolVersion};
use crate::wire::codec::{Reader, put_member_id};
use crate::wire::{DecodeError, checksum};

/// The file that stores the [`Repairs`] that operators have ordered.
pub const REPAIRS_FILE: &str = "repairs.dat";
/// The text file that records how far the application has executed the log. See [`ExecutionNote`].
pub const EXECUTION_FILE: &str = "execution.txt";
/// The maximum number of skipped commands that `repairs.dat` lists. The file keeps the newest ones. The
/// application's state remembers all skipped commands.
pub const MAX_SKIPS: usize = 32;

const MAGIC: &[u8; 8] = b"RSLREPR1";
const LAYOUT: ProtocolVersion = ProtocolVersion::V6;

/// A repair that an operator has ordered. Until the repair is done, the replica starts without the state of
/// its application.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Repair {
    /// Copy the application's state from the given member.
    TakeState(MemberId),
    /// Skip a command as soon as all members have agreed to skip it. If a member has already applied the
    /// command, copy that member's state instead.
    Skip {
        /// The position of the command to skip.
        position: CommandPosition,
        /// The members that, while they are down, need not agree to skip the command. They have not reached
        /// the command, or no longer exist.
        without: Vec<MemberId>,
    },
}

/// The repairs of the application's state that operators have ordered for one member directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Repairs {
    /// The commands that the members have agreed to skip, in ascending order.
    pub skips: Vec<CommandPosition>,
    /// The repair that has been requested but not yet completed.
    pub pending: Option<Repair>,
}

impl Repairs {
    /// Adds commands that the members have agreed to skip. Returns whether that has changed anything.
    pub fn add_skips(&mut self, skips: &[CommandPosition]) -> bool {
        let mut all = [&self.skips, skips].concat();
        all.sort_unstable();
        all.dedup();
        all.drain(..all.len().saturating_sub(MAX_SKIPS));
        let has_changed = all != self.skips;
        self.skips = all;
        has_changed
    }

    /// Returns the `Repairs` for a new set that keeps the commands before `end`. Orders to skip commands from
    /// `end` on are dropped, because the new set's own commands will reuse those positions.
    #[must_use]
    pub fn before(&self, end: CommandPosition) -> Repairs {
        Repairs { skips: self.skips.iter().copied().filter(|skip| *skip < end).collect(), pending: None }
    }

    /// The bytes of the file.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::from(&MAGIC[..]);
        let put_member = |member: &MemberId, out: &mut BytesMut| {
            put_member_id(*member, LAYOUT, out).expect("version 6 can encode every id")
        };
        out.put_u64_le(self.skips.len() as u64);
        for skip in &self.skips {
            put_position(*skip, &mut out);
        }
        match &self.pending {
            None => out.put_u8(0),
            Some(Repair::TakeState(source)) => {
                out.put_u8(1);
                put_member(source, &mut out);
            }
            Some(Repair::Skip { position, without }) => {
                out.put_u8(2);
                put_position(*position, &mut out);
                out.put_u64_le(without.len() as u64);
                for member in without.iter() {
                    put_member(member, &mut out);
                }
            }
        }
        let sum = checksum(&out);
        out.put_u64_le(sum);
        out.freeze()
    }

    /// Decodes the file. Returns `None` if the file is damaged or has the format of a later release.
    #[must_use]
    pub fn decode(bytes: &Bytes) -> Option<Repairs> {
        let (fields, sum) = bytes.split_last_chunk::<8>()?;
        let after_magic = fields.strip_prefix(MAGIC)?;
        if checksum(fields).to_le_bytes() != *sum {
            return None;
        }
        Repairs::read(&mut Reader::new(&bytes.slice_ref(after_magic))).ok()
    }

    fn read(from: &mut Reader<'_>) -> Result<Repairs, DecodeError> {
        let skips =
            (0..from.u64("number of skips")?).map(|_| read_position(from)).collect::<Result<_, _>>()?;
        let pending = match from.u8("kind of repair")? {
            0 => None,
            1 => Some(Repair::TakeState(from.member_id(LAYOUT)?)),
            2 => Some(Repair::Skip {
                position: read_position(from)?,
                without: (0..from.u64("number of members")?)
                    .map(|_| from.member_id(LAYOUT))
                    .collect::<Result<_, _>>()?,
            }),
            other => return Err(DecodeError::UnknownId(other.into())),
        };
        Ok(Repairs { skips, pending })
    }
}

fn put_position(position: CommandPosition, out: &mut BytesMut) {
    out.put_u64_le(position.decree.0);
    out.put_u32_le(position.index);
}

fn read_position(from: &mut Reader<'_>) -> Result<CommandPosition, DecodeError> {
    Ok(CommandPosition { decree: Decree(from.u64("decree")?), index: from.u32("index")? })
}

/// The command or batch that the application has begun to apply, and has not finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unfinished {
    /// The decree of the batch.
    pub decree: Decree,
    /// The index of the command in the batch. `None` for the work after the commands, such as the commit of a
    /// transaction.
    pub index: Option<u32>,
}

impl Unfinished {
    /// Returns true if the command at `position` may be the reason why the application did not finish
    /// applying this command or batch.
    #[must_use]
    pub fn covers(self, position: CommandPosition) -> bool {
        self.decree == position.decree && self.index.is_none_or(|index| index == position.index)
    }
}

/// How far the application has executed the log. The file is overwritten in place and seldom synced, so it
/// may be outdated. Outdated contents must never cause a command to be skipped.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExecutionNote {
    /// A decree that the application has applied completely, before or after the last restart.
    pub applied: Decree,
    /// True while the replica replays its log at startup. It remains true if the process ends during the
    /// replay.
    pub is_starting: bool,
    /// The last command or batch that the application started to apply. `None` if the application finished
    /// applying it.
    pub unfinished: Option<Unfinished>,
    /// The error message, if the application failed while it applied the command or batch in `unfinished`.
    pub why: String,
}

impl ExecutionNote {
    /// The text of the file. Its length is constant while `why` is empty, so that the file can be overwritten
    /// in place.
    #[must_use]
    pub fn encode(&self) -> String {
        let unfinished = match self.unfinished {
            Some(Unfinished { decree, index: Some(index) }) => format!("{decree}.{index}"),
            Some(Unfinished { decree, index: None }) => decree.to_string(),
            None => String::new(),
        };
        let applied = self.applied.0;
        let starting = u8::from(self.is_starting);
        format!("applied {applied:<20}\nstarting {starting}\nunfinished {unfinished:31}\n{}", self.why)
    }

    /// Reads the file. A damaged field counts as absent.
    #[must_use]
    pub fn parse(text: &str) -> ExecutionNote {
        let mut lines = text.splitn(4, '\n');
        let mut next_field =
            |name: &str| lines.next().and_then(|line| line.strip_prefix(name)).unwrap_or_default().trim();
        let applied = next_field("applied").parse().ok().map(Decree);
        let is_starting = next_field("starting") == "1";
        let position = next_field("unfinished");
        let unfinished = match position.parse() {
            Ok(CommandPosition { decree, index }) => Some(Unfinished { decree, index: Some(index) }),
            Err(_) => position.parse().ok().map(|decree| Unfinished { decree: Decree(decree), index: None }),
        };
        let why = next_field("").to_owned();
        match applied {
            Some(applied) => ExecutionNote { applied, is_starting, unfinished, why },
            None => ExecutionNote::default(),
        }
    }
}

impl fmt::Display for Unfinished {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.index {
            Some(index) => write!(f, "the command at position {}.{index}", self.decree),
            None => write!(f, "the batch of decree {}", self.decree),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(decree: u64) -> CommandPosition {
        CommandPosition { decree: Decree(decree), index: 3 }
    }

    #[test]
    fn repairs_come_back_whole_or_not_at_all() {
        let member = MemberId::from_number(2);
        let skip = Repair::Skip { position: at(9), without: vec![member] };
        for pending in [None, Some(Repair::TakeState(member)), Some(skip)] {
            let repairs = Repairs { skips: vec![at(1), at(5)], pending };
            let bytes = repairs.encode();
            assert_eq!(Repairs::decode(&bytes).as_ref(), Some(&repairs));
            for place in 0..bytes.len() {
                let mut damaged = bytes.to_vec();
                damaged[place] ^= 1;
                assert_eq!(
                    [Repairs::decode(&damaged.into()), Repairs::decode(&bytes.slice(..place))],
                    [None, None]
                );
            }
            assert_eq!(repairs.before(at(5)), Repairs { skips: vec![at(1)], pending: None });
        }
    }

    #[test]
    fn the_newest_skips_are_kept_and_older_ones_are_no_news() {
        let (mut repairs, all) = (Repairs::default(), Vec::from_iter((1..=40).map(at)));
        assert!(repairs.add_skips(&all));
        assert!(!repairs.add_skips(&all[..20]));
        assert_eq!(repairs.skips, all[40 - MAX_SKIPS..]);
    }

    #[test]
    fn every_note_overwrites_every_other() {
        let at = |index| Some(Unfinished { decree: Decree(u64::MAX), index });
        for unfinished in [None, at(None), at(Some(u32::MAX))] {
            let mut note = ExecutionNote {
                applied: Decree(u64::MAX),
                is_starting: true,
                unfinished,
                why: String::new(),
            };
            assert_eq!(note.encode().len(), ExecutionNote::default().encode().len());
            note.why = "two\nlines".to_owned();
            assert_eq!(ExecutionNote::parse(&note.encode().replace('\n', "\r\n")).unfinished, unfinished);
            assert_eq!(ExecutionNote::parse(&note.encode()), note);
            assert_eq!(ExecutionNote::parse(&note.encode()[1..]), ExecutionNote::default());
        }
    }
}
