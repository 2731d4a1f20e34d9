//! Models how a legacy replica opens and loads a checkpoint file [STOR-37] [STOR-45].

use std::io;
use std::path::Path;

use legacy_model::restart::Loaded;
use rsl_core::types::MAX_MEMBER_SET_COOKIE;
use rsl_core_protocol::format::{PAGE, round_to_page};
use rsl_core_protocol::wire::{DecodeError, Vote};

use crate::tool::inspect::app::Payload;
use crate::tool::inspect::checkpoint::{BodyReader, Checkpoint, HeaderError, VoteError, blocks};
use crate::tool::inspect::dir::WorkingDir;
use crate::tool::inspect::log::ChecksumState;

/// Legacy cannot allocate memory for a vote longer than this [HARD-8].
const LARGEST_VOTE: u32 = 0xFFFF_F000;

/// Why a checkpoint is not loaded: legacy skips it, legacy crashes on it, or this tool cannot read it.
pub(super) enum Refusal {
    Refused(String),
    Dies(String),
    Io(io::Error),
}

impl From<io::Error> for Refusal {
    fn from(error: io::Error) -> Self {
        Refusal::Io(error)
    }
}

/// Whether any checkpoint looks like the reference host's. If so, it is known which bodies the
/// application accepts.
pub(crate) fn is_host_directory(dir: &WorkingDir) -> io::Result<bool> {
    for &decree in dir.checkpoints.iter().rev() {
        let path = dir.checkpoint(decree);
        if let Ok(checkpoint) = Checkpoint::open(&path)
            && let Ok(next) = &checkpoint.next_vote
            && checkpoint.state_saved()
        {
            let body = BodyReader::open(&path, next.header_len, checkpoint.block_size())?;
            if Payload::read(body)? != Payload::Foreign {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Opens and loads a checkpoint as a legacy replica would. Only the reference host is known to refuse some
/// states.
pub(super) fn open_checkpoint(path: &Path, is_reference_host: bool) -> Result<Loaded, Refusal> {
    let refused = |why: String| Refusal::Refused(why);
    let checkpoint = match Checkpoint::open(path) {
        Ok(checkpoint) => checkpoint,
        Err(HeaderError::Io(error)) if error.kind() == io::ErrorKind::NotFound || path.is_dir() => {
            return Err(refused("there is no such file".into()));
        }
        Err(HeaderError::Io(error)) => return Err(Refusal::Io(error)),
        Err(error @ HeaderError::BadLength(_)) if overruns_page_buffer(path)? => {
            return Err(Refusal::Dies(format!("{error}, and legacy reads past its buffer")));
        }
        Err(HeaderError::Field(error)) if crashes_legacy(&error) => {
            return Err(Refusal::Dies(format!("asserts: {error}")));
        }
        Err(error) => return Err(refused(error.to_string())),
    };
    let next = match &checkpoint.next_vote {
        Ok(next) => next,
        // Legacy decodes the vote before it verifies the checksum.
        Err(VoteError::Malformed(error)) if crashes_legacy(error) => {
            return Err(Refusal::Dies(format!("asserts: next vote: {error}")));
        }
        Err(error) => return Err(refused(error.to_string())),
    };
    if next.vote.link().is_some() {
        return Err(refused("the next vote is of version 7, which legacy does not read".into()));
    }
    let members = checkpoint.fields.as_ref().map(|fields| &fields.configuration.members);
    if has_long_cookie(&next.vote) || members.is_some_and(|set| set.cookie.len() > MAX_MEMBER_SET_COOKIE) {
        return Err(refused("a member set with a cookie that legacy does not read".into()));
    }
    if next.checksum != ChecksumState::Ok {
        return Err(refused("the next vote has a wrong checksum".into()));
    }
    let max_ballot = checkpoint.max_ballot().unwrap_or_default();
    if max_ballot < next.vote.ballot() {
        return Err(refused(format!(
            "max ballot {max_ballot} is below the next vote's {}",
            next.vote.ballot()
        )));
    }
    let block_size = checkpoint.block_size();
    if let Some(saved) = checkpoint.saved().filter(|saved| saved.block_size > 0) {
        if !u64::from(block_size).is_multiple_of(PAGE) {
            return Err(Refusal::Dies(format!("asserts: blocks of {block_size} bytes")));
        }
        if saved.size != checkpoint.size {
            return Err(refused(format!(
                "the file has {} bytes, the header says {}",
                checkpoint.size, saved.size
            )));
        }
        // A block must be longer than its checksum of eight bytes.
        let last_block_len = checkpoint.size.wrapping_sub(next.header_len) % u64::from(block_size);
        if (1..=8).contains(&last_block_len) {
            return Err(refused(format!("the last block has {last_block_len} bytes")));
        }
    }
    if checkpoint.state_saved() {
        if block_size > 0 && blocks(path, next.header_len, block_size)?.iter().any(|block| !block.checksum_ok)
        {
            return Err(refused("a block has a wrong checksum".into()));
        }
        let payload = Payload::read(BodyReader::open(path, next.header_len, block_size)?)?;
        match payload {
            Payload::DamagedHost(why) if is_reference_host => {
                return Err(refused(format!("the application refuses it: {why}")));
            }
            Payload::Foreign if is_reference_host => {
                return Err(refused("the application refuses it".into()));
            }
            Payload::Host(_) | Payload::DamagedHost(_) | Payload::Foreign => {}
        }
    }
    Ok(Loaded {
        next: next.vote.position(),
        max_ballot,
        configuration: checkpoint
            .fields
            .as_ref()
            .map(|fields| (fields.configuration.number, fields.configuration.members.nodes.len())),
        next_len: round_to_page(next.vote.encoded().len() as u64),
    })
}

/// Whether the file is longer than one page. If the header length rounds to zero, legacy reads the
/// extra bytes into a one-page buffer.
fn overruns_page_buffer(path: &Path) -> io::Result<bool> {
    Ok(path.metadata()?.len() > PAGE)
}

/// Whether this decoding error is an assertion failure in legacy [HARD-8] [HARD-9] [HARD-10].
pub(super) fn crashes_legacy(error: &DecodeError) -> bool {
    match error {
        DecodeError::TrailingBytes(_) | DecodeError::HostNameTooLong(_) => true,
        DecodeError::BadLength(length) => *length > LARGEST_VOTE,
        _ => false,
    }
}

/// Whether a vote proposes a member set that legacy's readers reject [HARD-11].
pub(super) fn has_long_cookie(vote: &Vote) -> bool {
    vote.reconfiguration().is_some_and(|members| members.cookie.len() > MAX_MEMBER_SET_COOKIE)
}
