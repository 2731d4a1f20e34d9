//! Examines a checkpoint file, even a damaged one: header fields, next vote and body blocks.
//!
//! Fields are reported as stored. Other modules decide how a replica would treat them.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::path::Path;

use bytes::Bytes;
use rsl_core::types::{Ballot, Decree, ProtocolVersion};
use rsl_core_protocol::format::{
    BLOCK_CHECKSUM, BodyError, BodyLayout, HeaderFields, HeaderPrefix, PAGE, SavedFields, header_len,
    round_to_page, unverified_next_vote,
};
use rsl_core_protocol::wire::codec::Reader;
use rsl_core_protocol::wire::{Checksum, DecodeError, RawHeader, Vote, message_checksum};
use rsl_core_storage::StoredPosition;

use super::app::Payload;
use super::compressed::unpacked_len;
use super::log::{ChecksumState, count_garbage_in_ids, kind};
use super::store;

/// Headers above this many bytes are not read.
const LARGEST_HEADER: u64 = 256 << 20;
/// The read size in bytes for checksumming a block.
const READ_SIZE: u64 = 1 << 20;

/// A checkpoint file.
#[derive(Debug)]
pub struct Checkpoint {
    /// Size of the file.
    pub size: u64,
    /// The format version. It and the header length make up the first six bytes.
    pub version: ProtocolVersion,
    /// The header length stored in the file. In versions 1 and 2 this is the length of the next
    /// vote.
    pub said_length: u32,
    /// The fields that version 3 added.
    pub fields: Option<HeaderFields>,
    /// Where the next vote starts.
    pub vote_offset: u64,
    /// The next vote, or what is wrong with it.
    pub next_vote: Result<NextVote, VoteError>,
}

/// The vote in a header.
#[derive(Debug)]
pub struct NextVote {
    /// Its header.
    pub raw: RawHeader,
    /// The vote.
    pub vote: Vote,
    /// Whether its checksum is valid.
    pub checksum: ChecksumState,
    /// The number of non-zero bytes after the terminators of its ids.
    pub garbage_in_ids: u64,
    /// The offset of the body, as readers compute it from the decoded header [STOR-32].
    pub header_len: u64,
    /// Whether the padding that rounds the vote's length up to whole pages is zero.
    pub padding_zero: bool,
    /// The range of undefined bytes between that padding and the body [STOR-34].
    pub tail: Range<u64>,
    /// The number of non-zero bytes in `tail`.
    pub tail_nonzero: u64,
}

/// What is wrong with the vote in a header.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VoteError {
    /// The message is not a vote.
    #[error("a {0} in place of the next vote")]
    Kind(String),
    /// It does not decode.
    #[error("the next vote does not decode: {0}")]
    Malformed(#[from] DecodeError),
}

/// Why the header cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum HeaderError {
    /// An I/O error.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The file is shorter than a page.
    #[error("the file has {0} bytes, a header has at least {PAGE}")]
    TooShort(u64),
    /// The version is not a checkpoint version.
    #[error("unknown version {0}")]
    UnknownVersion(u16),
    /// The header length is zero or too large.
    #[error("the header has an impossible length of {0} bytes")]
    BadLength(u32),
    /// The header is longer than the file.
    #[error("the header has {said} bytes, the file ends after {size}")]
    CutOff {
        /// The header's length, in whole pages.
        said: u64,
        /// Size of the file.
        size: u64,
    },
    /// A field does not decode.
    #[error("header: {0}")]
    Field(#[from] DecodeError),
}

impl Checkpoint {
    /// Reads the header.
    ///
    /// # Errors
    /// When the file has no readable header.
    pub fn open(path: &Path) -> Result<Checkpoint, HeaderError> {
        let mut file = File::open(path)?;
        let size = file.metadata()?.len();
        if size < PAGE {
            return Err(HeaderError::TooShort(size));
        }
        let HeaderPrefix { version, length: said_length } =
            HeaderPrefix::decode(&read_range(&mut file, 0..PAGE)?).map_err(|error| match error {
                DecodeError::UnknownVersion(number) => HeaderError::UnknownVersion(number),
                error => HeaderError::Field(error),
            })?;
        let padded_len = round_to_page(said_length.into());
        if said_length == 0 || padded_len > u64::from(u32::MAX) {
            return Err(HeaderError::BadLength(said_length));
        }
        if padded_len > size {
            return Err(HeaderError::CutOff { said: padded_len, size });
        }
        if padded_len > LARGEST_HEADER {
            return Err(HeaderError::BadLength(said_length));
        }
        let bytes = read_range(&mut file, 0..padded_len)?;
        // Decode only the bytes within the stored header length.
        let header = bytes.slice(..said_length as usize);
        let mut reader = Reader::new(&header);
        let fields = HeaderFields::read(&mut reader, version).map_err(with_shown_name)?;
        let vote_offset = reader.offset() as u64;
        let next_vote = NextVote::read(&reader.rest(), &bytes, vote_offset);
        Ok(Checkpoint { size, version, said_length, fields, vote_offset, next_vote })
    }

    /// The last decree included in the state, according to the file's contents [STOR-38].
    #[must_use]
    pub fn decree(&self) -> Option<Decree> {
        match &self.fields {
            Some(fields) => Some(fields.executed),
            None => self.next_vote.as_ref().ok().map(|next| next.vote.decree().previous()),
        }
    }

    /// The highest ballot promised or accepted, according to the file [STOR-38].
    #[must_use]
    pub fn max_ballot(&self) -> Option<Ballot> {
        match &self.fields {
            Some(fields) => Some(fields.promised),
            None => self.next_vote.as_ref().ok().map(|next| next.vote.ballot()),
        }
    }

    /// Whether the body holds state.
    #[must_use]
    pub fn state_saved(&self) -> bool {
        self.saved().is_none_or(|saved| saved.state_saved != 0)
    }

    /// The block size in bytes, including the checksum, or 0 for a raw body.
    #[must_use]
    pub fn block_size(&self) -> u32 {
        self.saved().map_or(0, |saved| saved.block_size)
    }

    /// The fields of version 4 and later.
    #[must_use]
    pub fn saved(&self) -> Option<&SavedFields> {
        self.fields.as_ref()?.saved.as_ref()
    }
}

/// Names a field that is cut off as the JSON output names it.
fn with_shown_name(mut error: DecodeError) -> DecodeError {
    if let DecodeError::Truncated { what, .. } = &mut error {
        *what = match *what {
            "state flag" => "state saved",
            "file size" => "size",
            "block size" => "checksum block size",
            same => same,
        };
    }
    error
}

impl NextVote {
    /// Examines the next vote. `after_fields` is the header from the vote on. `bytes` is the
    /// whole header, padded to whole pages.
    fn read(after_fields: &Bytes, bytes: &Bytes, offset: u64) -> Result<NextVote, VoteError> {
        let (raw, vote) = unverified_next_vote(after_fields).map_err(|error| match error {
            DecodeError::UnknownId(id) => VoteError::Kind(kind(id)),
            error => VoteError::Malformed(error),
        })?;
        let length = u64::from(raw.length);
        let header_len = header_len(offset, &vote);
        let tail_start = offset + round_to_page(length);
        let tail = tail_start..header_len.max(tail_start);
        let count_nonzero = |range: Range<u64>| {
            let clamp = |offset: u64| usize::try_from(offset).unwrap_or(usize::MAX).min(bytes.len());
            let part = bytes.get(clamp(range.start)..clamp(range.end)).unwrap_or_default();
            part.iter().filter(|&&byte| byte != 0).count()
        };
        Ok(NextVote {
            checksum: ChecksumState::of(raw.header.checksum, message_checksum(vote.encoded())),
            garbage_in_ids: count_garbage_in_ids(vote.encoded(), &raw),
            padding_zero: count_nonzero(offset + length..tail_start) == 0,
            tail_nonzero: count_nonzero(tail.clone()) as u64,
            raw,
            vote,
            header_len,
            tail,
        })
    }
}

/// A block of a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Block {
    /// Where it starts in the file.
    pub offset: u64,
    /// The number of data bytes, excluding the checksum.
    pub data_len: u64,
    /// Whether the stored checksum matches the data.
    pub checksum_ok: bool,
}

/// Lists the blocks of a body that starts at `start`, in order [STOR-42]. Omits a last block that
/// is too short for a checksum.
///
/// # Errors
/// When the file cannot be read.
pub fn blocks(path: &Path, start: u64, block_size: u32) -> io::Result<Vec<Block>> {
    let mut file = File::open(path)?;
    let size = file.metadata()?.len();
    let block_len = u64::from(block_size);
    let mut found = Vec::new();
    let mut offset = start;
    // Each iteration consumes file bytes, so the file size bounds the loop.
    while block_len > BLOCK_CHECKSUM && offset + BLOCK_CHECKSUM < size {
        let end = (offset + block_len).min(size);
        let mut sum = Checksum::new();
        let mut position = offset;
        while position < end - BLOCK_CHECKSUM {
            let piece_end = (position + READ_SIZE).min(end - BLOCK_CHECKSUM);
            sum.update(&read_range(&mut file, position..piece_end)?);
            position = piece_end;
        }
        let stored = read_range(&mut file, end - BLOCK_CHECKSUM..end)?;
        let stored = stored.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes));
        found.push(Block {
            offset,
            data_len: end - BLOCK_CHECKSUM - offset,
            checksum_ok: sum.value() == stored,
        });
        offset = end;
    }
    Ok(found)
}

/// Reads the data of a body, skipping the block checksums.
#[derive(Debug)]
pub struct BodyReader {
    file: File,
    position: u64,
    size: u64,
    start: u64,
    /// The block size in bytes, including the checksum, or `None` for a raw body.
    block_len: Option<u64>,
}

impl BodyReader {
    /// Opens the body that starts at `start`.
    ///
    /// # Errors
    /// When the file cannot be opened.
    pub fn open(path: &Path, start: u64, block_size: u32) -> io::Result<BodyReader> {
        let file = File::open(path)?;
        let size = file.metadata()?.len();
        let block_len = (u64::from(block_size) > BLOCK_CHECKSUM).then_some(block_size.into());
        Ok(BodyReader { file, position: start, size, start, block_len })
    }

    /// Bytes of data in the body [STOR-45] [STOR-47].
    #[must_use]
    pub fn data_len(&self) -> u64 {
        let total = self.size.saturating_sub(self.start);
        match self.block_len {
            None => total,
            Some(block_len) => {
                total / block_len * (block_len - BLOCK_CHECKSUM)
                    + (total % block_len).saturating_sub(BLOCK_CHECKSUM)
            }
        }
    }

    /// The number of data bytes from `position` to the end of its block, or of a raw body.
    fn data_left_in_block(&self, position: u64) -> u64 {
        let Some(block_len) = self.block_len else { return self.size.saturating_sub(position) };
        let block_start = self.start + (position - self.start) / block_len * block_len;
        let block_end = (block_start + block_len).min(self.size);
        block_end.saturating_sub(BLOCK_CHECKSUM).saturating_sub(position)
    }
}

impl Read for BodyReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.data_left_in_block(self.position) == 0 && self.block_len.is_some() {
            // At the end of a block's data, skip the checksum.
            self.position = self.position.saturating_add(BLOCK_CHECKSUM).min(self.size).max(self.start);
        }
        let available = self.data_left_in_block(self.position);
        let length = buffer.len().min(usize::try_from(available).unwrap_or(usize::MAX));
        self.file.seek(SeekFrom::Start(self.position))?;
        let read = self.file.read(&mut buffer[..length])?;
        self.position += read as u64;
        Ok(read)
    }
}

fn read_range(file: &mut File, range: Range<u64>) -> io::Result<Bytes> {
    let length = usize::try_from(range.end - range.start).map_err(io::Error::other)?;
    let mut bytes = vec![0; length];
    file.seek(SeekFrom::Start(range.start))?;
    file.read_exact(&mut bytes)?;
    Ok(bytes.into())
}

/// A checkpoint file with its body, and everything that is wrong with it.
#[derive(Debug)]
pub struct CheckpointView {
    /// Size of the file.
    pub size: u64,
    /// The header, if it can be read.
    pub checkpoint: Option<Checkpoint>,
    /// The blocks of the body, or `None` if the format has none.
    pub blocks: Option<Vec<Block>>,
    /// The application data in the body.
    pub payload: Option<Payload>,
    /// The position of a state on disk, if the body only points to one.
    pub store: Option<StoredPosition>,
    /// The size of the service's own bytes, if the body has them compressed and undamaged.
    pub unpacked_len: Option<u64>,
    /// What is wrong, one line each.
    pub problems: Vec<String>,
}

impl CheckpointView {
    /// Reads the whole file and verifies all block checksums. `name` is the decree in the file
    /// name, if there is one.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn read(path: &Path, name: Option<u64>) -> io::Result<CheckpointView> {
        let mut view = CheckpointView {
            size: path.metadata()?.len(),
            checkpoint: None,
            blocks: None,
            payload: None,
            store: store::pointer_in(path),
            unpacked_len: None,
            problems: Vec::new(),
        };
        let checkpoint = match Checkpoint::open(path) {
            Ok(checkpoint) => checkpoint,
            Err(HeaderError::Io(error)) => return Err(error),
            Err(error) => {
                view.problems.push(error.to_string());
                return Ok(view);
            }
        };
        view.problems = checkpoint.problems(name);
        if let Ok(next) = &checkpoint.next_vote {
            let block_size = checkpoint.block_size();
            if BodyLayout::new(next.header_len, block_size).is_ok_and(|layout| layout.has_blocks()) {
                view.blocks = Some(blocks(path, next.header_len, block_size)?);
            }
            if checkpoint.state_saved() {
                view.payload = Some(Payload::read(BodyReader::open(path, next.header_len, block_size)?)?);
                match unpacked_len(BodyReader::open(path, next.header_len, block_size)?) {
                    Ok(len) => view.unpacked_len = len,
                    Err(why) => view.problems.push(why),
                }
            }
        }
        for block in view.blocks.iter().flatten().filter(|block| !block.checksum_ok) {
            view.problems.push(format!(
                "the block at {} ({} bytes of data) has a wrong checksum",
                block.offset, block.data_len
            ));
        }
        if let Some(Payload::DamagedHost(why)) = &view.payload {
            view.problems.push(format!("the state looks like that of the reference host, but {why}"));
        }
        view.checkpoint = Some(checkpoint);
        Ok(view)
    }
}

impl Checkpoint {
    /// What is wrong with the header, or with the size of the file.
    fn problems(&self, name: Option<u64>) -> Vec<String> {
        let mut problems = Vec::new();
        let next = match &self.next_vote {
            Ok(next) => next,
            Err(error) => {
                problems.push(format!("at {}: {error}", self.vote_offset));
                return problems;
            }
        };
        if next.checksum != ChecksumState::Ok {
            problems.push(format!("at {}: the next vote has a wrong checksum", self.vote_offset));
        }
        if let Some(decree) = self.decree() {
            if name.is_some_and(|name| name != decree.0) {
                problems
                    .push(format!("its name does not agree with its contents, the state of decree {decree}"));
            }
            if !next.vote.decree().follows(decree) {
                problems
                    .push(format!("next vote {} after the state of decree {decree}", next.vote.position()));
            }
        }
        if let Some(ballot) = self.max_ballot().filter(|&ballot| ballot < next.vote.ballot()) {
            problems.push(format!("max ballot {ballot} is below the next vote's {}", next.vote.ballot()));
        }
        if round_to_page(self.said_length.into()) != next.header_len {
            problems
                .push(format!("header length {} where {} was computed", self.said_length, next.header_len));
        }
        if next.header_len > self.size {
            problems
                .push(format!("the file ends at {}, within the header of {}", self.size, next.header_len));
        }
        if let Some(saved) = self.saved() {
            match BodyLayout::new(next.header_len, saved.block_size) {
                Err(_) => problems.push(format!("blocks of {} bytes", saved.block_size)),
                Ok(layout) if layout.has_blocks() && saved.size != self.size => {
                    problems
                        .push(format!("the file has {} bytes, the header says {}", self.size, saved.size));
                }
                Ok(layout) if matches!(layout.data_len(self.size), Err(BodyError::ShortBlock(_))) => {
                    problems.push("the last block is too short for its checksum".into());
                }
                Ok(_) => {}
            }
        }
        problems
    }
}
