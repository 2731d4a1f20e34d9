//! Reading a checkpoint: its header, and its state as a stream that verifies every block.

use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use super::disk::{Disk, DiskFile, OpenMode};
use super::header_check::check_fields;
use crate::format::{
    BLOCK_CHECKSUM, BLOCK_SIZE, BodyError, BodyLayout, CheckpointHeader, HeaderError, PAGE, read_exact_at,
};
use crate::types::Decree;
use crate::wire::{DecodeError, checksum};

/// Why a checkpoint file cannot be used. A starting replica then tries the next older checkpoint.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CheckpointError {
    /// Reading the file failed.
    #[error("reading failed: {0}")]
    Io(#[from] io::Error),
    /// The header is not valid [STOR-37].
    #[error(transparent)]
    Header(#[from] HeaderError),
    /// The file is too short for its body, or its last block is too short [STOR-45].
    #[error(transparent)]
    Body(#[from] BodyError),
    /// The size of the file differs from the size in its header [STOR-45].
    #[error("the file has {found} bytes, its header says {expected}")]
    Size {
        /// The file size that the header states.
        expected: u64,
        /// The size of the file.
        found: u64,
    },
    /// The decree in the header differs from the decree in the file name [HARD-48].
    #[error("the file holds the state after decree {found}, not {expected}")]
    Decree {
        /// The decree in the file name, or the decree that was requested from another member.
        expected: Decree,
        /// The decree in the header.
        found: Decree,
    },
    /// The log entry in the checkpoint's header is not for the decree that follows the
    /// checkpoint [HARD-47] [HARD-48].
    #[error("the next vote is for decree {found}, not {expected}")]
    NextVote {
        /// The checkpoint's decree plus one.
        expected: Decree,
        /// The decree of the log entry in the checkpoint's header.
        found: Decree,
    },
    /// A header field contradicts the log entry in the header, the rest of the file, or another
    /// checkpoint [HARD-68].
    #[error("the {field} in its header is wrong: {why}")]
    Field {
        /// The name of the wrong field.
        field: &'static str,
        /// A description of the contradiction.
        why: String,
    },
    /// A block's checksum is wrong [STOR-46].
    #[error("the block at offset {offset} is damaged")]
    Block {
        /// Where the block starts in the file.
        offset: u64,
    },
}

impl CheckpointError {
    /// Returns the id of the `HARD` clause in the specification that requires this error. There is such a
    /// clause only if the legacy library would accept the file or crash on it.
    #[must_use]
    pub(crate) const fn clause(&self) -> Option<&'static str> {
        match self {
            CheckpointError::Decree { .. } | CheckpointError::NextVote { .. } => Some("HARD-48"),
            CheckpointError::Field { .. } => Some("HARD-68"),
            // In protocol versions 1 and 2, the header's length is the length of the log entry that the
            // header stores.
            CheckpointError::Header(
                HeaderError::Length(_) | HeaderError::Decode(DecodeError::BadLength(_)),
            ) => Some("HARD-38"),
            CheckpointError::Header(HeaderError::Body(BodyError::BlockSize(_)))
            | CheckpointError::Body(BodyError::BlockSize(_)) => Some("HARD-54"),
            CheckpointError::Header(HeaderError::Decode(DecodeError::TrailingBytes(_))) => Some("HARD-9"),
            CheckpointError::Header(HeaderError::Decode(DecodeError::HostNameTooLong(_))) => Some("HARD-10"),
            CheckpointError::Io(_)
            | CheckpointError::Header(_)
            | CheckpointError::Body(_)
            | CheckpointError::Size { .. }
            | CheckpointError::Block { .. } => None,
        }
    }

    /// Returns the file offset of the damaged block, if that is what a read has failed on.
    fn damaged_block_offset(error: &io::Error) -> Option<u64> {
        error.get_ref().and_then(|inner| inner.downcast_ref::<DamagedBlock>()).map(|block| block.0)
    }
}

/// The error that a read returns at a damaged block (legacy: error 23).
#[derive(Debug, thiserror::Error)]
#[error("the checkpoint block at offset {0} is damaged")]
struct DamagedBlock(u64);

/// The application's state in a checkpoint file. Reads return the data in order, without block checksums.
/// They return `Ok(0)` at the end and `InvalidData` at a damaged block [STOR-75].
pub struct CheckpointReader {
    file: Arc<dyn DiskFile>,
    header: CheckpointHeader,
    /// The value of the header's length field.
    stated_header_length: u64,
    layout: BodyLayout,
    file_size: u64,
    /// The size of the application's state. Like `position`, it counts neither the header nor checksums.
    length: u64,
    position: u64,
    /// The most recently read block. `block_at` is the offset of its first data byte.
    block: Vec<u8>,
    block_at: u64,
    failed: bool,
}

impl std::fmt::Debug for CheckpointReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CheckpointReader")
            .field("executed", &self.header.executed)
            .field("length", &self.length)
            .field("position", &self.position)
            .finish_non_exhaustive()
    }
}

impl CheckpointReader {
    /// Opens a file and validates its header and size. Blocks are verified when they are read [STOR-46].
    ///
    /// # Errors
    /// When the file is not a valid checkpoint.
    pub fn open(disk: &dyn Disk, path: &Path) -> Result<CheckpointReader, CheckpointError> {
        CheckpointReader::new(disk.open(path, OpenMode::Read)?)
    }

    /// Like [`open`](Self::open), for a file that is already open.
    ///
    /// # Errors
    /// When the file is not a valid checkpoint.
    pub fn new(file: Arc<dyn DiskFile>) -> Result<CheckpointReader, CheckpointError> {
        let file_size = file.size()?;
        let (header, stated_header_length) = read_header(&*file, file_size)?;
        let layout = header.layout()?;
        // Only files with blocks state their size in the header. A raw body extends to the end of the
        // file [STOR-47].
        if layout.has_blocks() && header.size != file_size {
            return Err(CheckpointError::Size { expected: header.size, found: file_size });
        }
        let length = layout.data_len(file_size)?;
        Ok(CheckpointReader {
            file,
            header,
            stated_header_length,
            layout,
            file_size,
            length,
            position: 0,
            block: Vec::new(),
            block_at: 0,
            failed: false,
        })
    }

    /// Checks that this is the checkpoint of `decree` [HARD-47] [HARD-48], and that no header field
    /// contradicts the rest of the file [HARD-68].
    ///
    /// # Errors
    /// When the header or the next vote has another decree, or a field is wrong.
    pub fn expect_decree(&self, decree: Decree) -> Result<(), CheckpointError> {
        check_decree(&self.header, decree)?;
        let needed = self.header.encoded_len();
        if self.stated_header_length != needed {
            let why = format!("it is {}, the fields take {needed}", self.stated_header_length);
            return Err(CheckpointError::Field { field: "header length", why });
        }
        check_fields(&self.header, self.file_size - needed)?;
        // Damage that zeroes the block size would make the checksums in the body pass for state.
        let denies_blocks = self.header.version.has_checkpoint_blocks() && !self.layout.has_blocks();
        if denies_blocks && self.starts_with_a_block()? {
            let why = "it says that there are no blocks, but the body has them".to_owned();
            return Err(CheckpointError::Field { field: "block size", why });
        }
        Ok(())
    }

    /// For a checkpoint whose header says that the body has no blocks: returns whether the body nevertheless
    /// starts with a block of the usual size and a valid checksum.
    fn starts_with_a_block(&self) -> Result<bool, CheckpointError> {
        let length = self.length.min(BLOCK_SIZE.into());
        if length <= BLOCK_CHECKSUM {
            return Ok(false);
        }
        let mut bytes = vec![0; usize::try_from(length).map_err(io::Error::other)?];
        read_exact_at(&*self.file, self.layout.start(), &mut bytes)?;
        let stored = bytes.split_off(bytes.len() - 8);
        Ok(checksum(&bytes).to_le_bytes() == stored[..])
    }

    /// The header.
    #[must_use]
    pub const fn header(&self) -> &CheckpointHeader {
        &self.header
    }

    /// Size of the file in bytes.
    #[must_use]
    pub const fn file_size(&self) -> u64 {
        self.file_size
    }

    /// Returns the size of the application state in bytes [STOR-76].
    #[must_use]
    pub const fn len(&self) -> u64 {
        self.length
    }

    /// The number of bytes of application state in each block. `None` if the file has no blocks.
    #[must_use]
    pub const fn block_len(&self) -> Option<u64> {
        self.layout.block_data()
    }

    /// Returns the file offset at which the application state begins.
    #[must_use]
    pub const fn header_len(&self) -> u64 {
        self.layout.start()
    }

    /// Whether the application state is empty.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.length == 0
    }

    /// Whether a read has failed. If so, the loaded state must not be used, even if the application accepted
    /// it.
    #[must_use]
    pub const fn has_failed(&self) -> bool {
        self.failed
    }

    /// Reads the rest of the state and verifies each block.
    ///
    /// # Errors
    /// [`CheckpointError::Block`] with the first damaged block.
    pub fn verify_rest(&mut self) -> Result<(), CheckpointError> {
        let mut buffer = vec![0; 256 * 1024];
        loop {
            match self.read(&mut buffer) {
                Ok(0) => return Ok(()),
                Ok(_) => {}
                Err(error) => {
                    let block = CheckpointError::damaged_block_offset(&error);
                    return Err(
                        block.map_or(CheckpointError::Io(error), |offset| CheckpointError::Block { offset })
                    );
                }
            }
        }
    }

    fn read_some(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if into.is_empty() || self.position >= self.length {
            return Ok(0);
        }
        let Some(block) = self.layout.block_at(self.position, self.length) else {
            // The body has no blocks, so there is nothing to verify.
            let count = usize::try_from(self.length - self.position).unwrap_or(usize::MAX).min(into.len());
            let offset = self.layout.start() + self.position;
            read_exact_at(&*self.file, offset, &mut into[..count])?;
            self.position += count as u64;
            return Ok(count);
        };
        if self.block.is_empty() || self.block_at != block.data_offset {
            self.block.clear();
            let with_checksum = usize::try_from(block.length + BLOCK_CHECKSUM).map_err(io::Error::other)?;
            let mut bytes = std::mem::take(&mut self.block);
            bytes.resize(with_checksum, 0);
            read_exact_at(&*self.file, block.file_offset, &mut bytes)?;
            let stored = bytes.split_off(with_checksum - 8);
            if checksum(&bytes).to_le_bytes() != stored[..] {
                return Err(io::Error::new(io::ErrorKind::InvalidData, DamagedBlock(block.file_offset)));
            }
            self.block = bytes;
            self.block_at = block.data_offset;
        }
        let offset_in_block = usize::try_from(self.position - self.block_at).map_err(io::Error::other)?;
        let unread = &self.block[offset_in_block..];
        let count = unread.len().min(into.len());
        into[..count].copy_from_slice(&unread[..count]);
        self.position += count as u64;
        Ok(count)
    }
}

impl Read for CheckpointReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.read_some(into).inspect_err(|_| self.failed = true)
    }
}

impl Seek for CheckpointReader {
    /// A position beyond the end of the state is allowed. A read from there returns no bytes [HARD-56].
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let target = match to {
            SeekFrom::Start(position) => Some(position),
            SeekFrom::Current(delta) => self.position.checked_add_signed(delta),
            SeekFrom::End(delta) => self.length.checked_add_signed(delta),
        };
        self.position = target.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.position)
    }
}

/// Reads and decodes a checkpoint header. Also returns the value of the header's length field, which must not
/// exceed the file size `size` [HARD-38].
pub(super) fn read_header(
    file: &dyn DiskFile,
    size: u64,
) -> Result<(CheckpointHeader, u64), CheckpointError> {
    let read = |length: u64| -> Result<Bytes, CheckpointError> {
        let mut bytes = vec![0; usize::try_from(length).map_err(io::Error::other)?];
        read_exact_at(file, 0, &mut bytes)?;
        Ok(bytes.into())
    };
    let length = CheckpointHeader::length_from(&read(size.min(PAGE))?, size)?;
    Ok((CheckpointHeader::decode(&read(length)?)?, length))
}

pub(super) fn check_decree(header: &CheckpointHeader, decree: Decree) -> Result<(), CheckpointError> {
    if header.executed != decree {
        return Err(CheckpointError::Decree { expected: decree, found: header.executed });
    }
    let next = header.next_vote.decree();
    if !next.follows(decree) {
        return Err(CheckpointError::NextVote { expected: decree.next(), found: next });
    }
    Ok(())
}
