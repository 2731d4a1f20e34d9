//! Writing checkpoints: saving the replica's own state, copying a peer's checkpoint, and publishing the file
//! under its final name [STOR-49].

mod receive;

use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::checkpoint_reader::{CheckpointError, CheckpointReader};
use super::directory::Directory;
use super::disk::{DiskFile, WAITING_REQUESTS};
use super::guard::LegacyBarrier;
use super::rewrite::is_made;
use super::write_back::{SYNC_INTERVAL, WriteBack};
use crate::engine::CheckpointInfo;
use crate::format::{
    BodyLayout, CheckpointHeader, FileName, HeaderEncodeError, HeaderError, Promise, copy_mark,
};
use crate::types::{Ballot, Configuration, Decree, MemberId, ProtocolVersion};
use crate::wire::{Checksum, EncodeError, Vote};
pub(super) use receive::{begin_copy, finish_copy};

/// The contents of a new checkpoint, except the application's state.
#[derive(Clone, Debug)]
pub struct NewCheckpoint {
    /// The member id of the replica that writes the checkpoint.
    pub member: MemberId,
    /// The protocol version of the header [STOR-39]. It is raised if the log entry stored in the header needs
    /// a higher version [HARD-42].
    pub version: ProtocolVersion,
    /// The last decree that the state contains.
    pub executed: Decree,
    /// The log entry for the first decree after the checkpoint [STOR-48].
    pub next_vote: Vote,
    /// The highest ballot promised or accepted [STOR-40].
    pub promised: Ballot,
    /// The set's configuration at the checkpoint's decree.
    pub configuration: Configuration,
    /// Whether the checkpoint contains application state. Only the checkpoint written when a new set is
    /// bootstrapped has none [STOR-52].
    pub state_saved: bool,
}

impl NewCheckpoint {
    fn header(self) -> Result<CheckpointHeader, EncodeError> {
        let next_vote = with_checksum(self.next_vote)?;
        let version = CheckpointHeader::version_for(self.version, &next_vote);
        Ok(CheckpointHeader {
            version,
            member: self.member,
            executed: self.executed,
            promised: self.promised.max(next_vote.ballot()),
            configuration: version.has_configuration().then_some(self.configuration),
            // A header without the flag always counts as having a state.
            state_saved: self.state_saved || !version.has_extended_checkpoint_header(),
            // `CheckpointWriter::complete` sets the size.
            size: 0,
            block_size: CheckpointHeader::block_size_for(version),
            next_vote,
        })
    }
}

/// Adds a checksum to a log entry that has none. The placeholder entry that begins a configuration may arrive
/// without a checksum, but the entry stored in a checkpoint's header must have one [HARD-44].
fn with_checksum(vote: Vote) -> Result<Vote, EncodeError> {
    if vote.header().checksum != 0 {
        return Ok(vote);
    }
    vote.repropose(*vote.header(), vote.cookie().clone())
}

/// Why a checkpoint could not be saved or copied. No part of the file remains, and the replica keeps running,
/// unlike after a failed write to the log [HARD-362].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PublishError {
    /// The disk or the source of the copy failed.
    #[error("writing the checkpoint failed: {0}")]
    Io(#[from] io::Error),
    /// The header cannot be encoded.
    #[error(transparent)]
    Encode(#[from] HeaderEncodeError),
    /// Verification of the written or received file failed [HARD-45] [HARD-46].
    #[error(transparent)]
    Verify(#[from] CheckpointError),
    /// The source sent fewer bytes than it announced [STOR-53].
    #[error("the copy ends after {received} of {expected} bytes")]
    Short {
        /// The announced size, or the size in the header.
        expected: u64,
        /// The number of bytes received, including the header.
        received: u64,
    },
    /// The file size that the sender announced differs from the size in the checkpoint's header [HARD-47].
    #[error("{announced} bytes were announced, the header says {header}")]
    Announced {
        /// The file size that the sending member announced in its status.
        announced: u64,
        /// The file size that the header states.
        header: u64,
    },
    /// The file size is unknown, so a truncated copy could not be detected [HARD-391].
    #[error("neither the header nor the source says how long the checkpoint is")]
    UnknownSize,
    /// The source sent more bytes than it announced [HARD-391].
    #[error("the copy continues after the {announced} announced bytes")]
    Long {
        /// The file size that the sending member announced in its status.
        announced: u64,
    },
}

impl From<EncodeError> for PublishError {
    fn from(error: EncodeError) -> Self {
        PublishError::Encode(error.into())
    }
}

impl From<HeaderError> for PublishError {
    fn from(error: HeaderError) -> Self {
        PublishError::Verify(error.into())
    }
}

/// How many bytes at the end of a growing file may lack a successful sync: those of the running sync, and
/// those that were written meanwhile.
pub(super) const MAX_UNCONFIRMED: u64 = 2 * (WAITING_REQUESTS as u64 + 2) * SYNC_INTERVAL;

/// A temporary checkpoint file in the `Temp` directory. It is deleted on drop, unless it has been given its
/// final name [HARD-381].
pub(super) struct TempFile<'a> {
    directory: &'a Directory,
    path: PathBuf,
    file: Arc<dyn DiskFile>,
    write_back: WriteBack,
    /// Whether a partly received file is kept, so that an interrupted transfer can be resumed.
    is_resumable: bool,
    /// Whether the file is kept when this value is dropped, because it has its final name or is needed later.
    is_kept_on_drop: bool,
}

impl<'a> TempFile<'a> {
    pub(super) fn resumable(
        directory: &'a Directory,
        path: PathBuf,
        file: Arc<dyn DiskFile>,
    ) -> TempFile<'a> {
        TempFile {
            directory,
            path,
            file,
            write_back: WriteBack::default(),
            is_resumable: true,
            is_kept_on_drop: false,
        }
    }

    pub(super) fn new(directory: &'a Directory) -> io::Result<TempFile<'a>> {
        let (path, file) = directory.new_temp()?;
        Ok(TempFile {
            directory,
            path,
            file,
            write_back: WriteBack::default(),
            is_resumable: false,
            is_kept_on_drop: false,
        })
    }

    fn write_at(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.write_back.write_at(&*self.file, offset, bytes)
    }

    /// Keeps a copy that has broken off, if it can be resumed. It cannot after a failed sync, because the
    /// next attempt would read the lost bytes from the cache and take them for durable [XFER-59].
    fn keep_for_resuming(mut self) {
        let has_begun_sync = self.write_back.has_begun_sync();
        self.is_kept_on_drop = self.is_resumable && (!has_begun_sync || self.file.sync().is_ok());
    }

    /// Syncs the file, verifies every block, and renames the file durably to its final
    /// name [HARD-45] [HARD-50] [HARD-363]. An existing file of that name stays if it verifies, unless
    /// another build has saved it during an upgrade. Otherwise it is replaced [STOR-49] [HARD-49] [V7-63].
    fn publish(mut self, decree: Decree, promised: Ballot) -> Result<CheckpointInfo, PublishError> {
        self.file.sync()?;
        let mut reader = CheckpointReader::new(Arc::clone(&self.file))?;
        reader.expect_decree(decree)?;
        reader.verify_rest()?;
        let size = reader.file_size();
        if reader.header().promised < promised {
            // Headers of versions 1 and 2 have no field for the promise. It must be durable elsewhere before
            // older logs are deleted [HARD-41] [HARD-370].
            self.directory.remember(Promise { promised, relearn: None })?;
        }
        if is_made(reader.header()) {
            // This checkpoint was created by a tool. Mark it as copied from another member. Otherwise the
            // replica would later assume that an operator had placed the file in this directory [V7-48].
            self.directory.replace(&copy_mark(decree), &[])?;
        }
        // If a legacy program must not start from this checkpoint, the guard file precedes the rename.
        let bars_legacy = LegacyBarrier::in_checkpoint(&mut reader)?.is_some();
        drop(reader);
        let name = self.directory.file(FileName::Checkpoint(decree));
        let size = match verify(self.directory, decree) {
            Ok(existing_size) if !self.replaces_other_build(&name) => existing_size,
            Ok(_) | Err(_) => {
                let rename = || self.directory.disk.rename(&self.path, &name);
                if bars_legacy { self.directory.guarded(rename) } else { rename() }?;
                self.is_kept_on_drop = true;
                size
            }
        };
        // An existing file needs this sync as well: an earlier process may have renamed it without one.
        self.directory.disk.sync_dir(self.directory.path())?;
        if !bars_legacy && let Err(error) = self.directory.try_update_guard() {
            // The checkpoint is published all the same, and the next start corrects the guard.
            tracing::warn!(%error, "cannot update the guard against legacy programs");
        }
        Ok(CheckpointInfo { decree, size })
    }

    /// Whether the checkpoint at `path` was saved during an upgrade, by another build than this file names.
    fn replaces_other_build(&self, path: &Path) -> bool {
        let existing =
            CheckpointReader::open(&*self.directory.disk, path).map(state_prefix).unwrap_or_default();
        existing.starts_with(SAVED_BY)
            && CheckpointReader::new(Arc::clone(&self.file)).is_ok_and(|new| state_prefix(new) != existing)
    }
}

/// Marks an application state that was saved during an upgrade, while the service's build was newer than the
/// set's version. The state begins with this prefix, followed by the build's version number [V7-63].
pub const SAVED_BY: &[u8; 8] = b"RSLAPP06";

/// Reads the first bytes of a state: enough for [`SAVED_BY`] and the version number.
pub(super) fn state_prefix(state: CheckpointReader) -> Vec<u8> {
    let mut bytes = Vec::new();
    // Ignore read errors: an unreadable state counts as a state without the `SAVED_BY` prefix.
    let _ = state.take(SAVED_BY.len() as u64 + 4).read_to_end(&mut bytes);
    bytes
}

/// Verifies the complete checkpoint of `decree` under its final name. Returns the file's size.
fn verify(directory: &Directory, decree: Decree) -> Result<u64, CheckpointError> {
    let path = directory.file(FileName::Checkpoint(decree));
    let mut reader = CheckpointReader::open(&*directory.disk, &path)?;
    reader.expect_decree(decree)?;
    reader.verify_rest()?;
    Ok(reader.file_size())
}

impl Drop for TempFile<'_> {
    fn drop(&mut self) {
        if !self.is_kept_on_drop {
            // A file that cannot be deleted here is deleted at the next start [STOR-3].
            let _ = self.directory.disk.try_remove(&self.path);
        }
    }
}

/// A checkpoint that is removed when this is dropped.
pub struct TemporaryCheckpoint<'a> {
    /// The reader for the checkpoint's contents.
    pub reader: CheckpointReader,
    temp_file: TempFile<'a>,
}

impl TemporaryCheckpoint<'_> {
    /// The path of the file.
    #[must_use]
    pub fn path(&self) -> &std::path::Path {
        &self.temp_file.path
    }

    /// The open file.
    #[must_use]
    pub fn file(&self) -> Arc<dyn DiskFile> {
        Arc::clone(&self.temp_file.file)
    }
}

/// A complete checkpoint in the `Temp` directory. Another thread may read it and give it its final name. If
/// this value is dropped, the file is deleted at the next start [STOR-3].
pub struct UnpublishedCheckpoint {
    path: PathBuf,
    file: Arc<dyn DiskFile>,
    decree: Decree,
    promised: Ballot,
}

impl UnpublishedCheckpoint {
    /// Opens the checkpoint for reading.
    ///
    /// # Errors
    /// Like [`CheckpointReader::new`].
    pub fn reader(&self) -> Result<CheckpointReader, PublishError> {
        Ok(CheckpointReader::new(Arc::clone(&self.file))?)
    }

    /// Publishes the checkpoint like [`CheckpointWriter::finish`].
    ///
    /// # Errors
    /// Like [`CheckpointWriter::finish`].
    pub fn publish(self, directory: &Directory) -> Result<CheckpointInfo, PublishError> {
        let decree = self.decree;
        let promised = self.promised;
        self.into_temp_file(directory).publish(decree, promised)
    }

    /// Deletes the checkpoint.
    pub fn discard(self, directory: &Directory) {
        drop(self.into_temp_file(directory));
    }

    fn into_temp_file(self, directory: &Directory) -> TempFile<'_> {
        TempFile {
            directory,
            path: self.path,
            file: self.file,
            write_back: WriteBack::default(),
            is_resumable: false,
            is_kept_on_drop: false,
        }
    }
}

/// How many bytes are buffered before a write, if the checkpoint's body is not divided into blocks.
const RAW_BUFFER: u64 = 1024 * 1024;

/// Writes the application's state to a new checkpoint. If the writer is dropped without
/// [`finish`](Self::finish), no file remains [STOR-50].
pub struct CheckpointWriter<'a> {
    temp_file: TempFile<'a>,
    header: CheckpointHeader,
    layout: BodyLayout,
    /// The promise that must be durable with the checkpoint, even if the header has no field for it.
    promised: Ballot,
    /// The data of the block that is being filled.
    block: Vec<u8>,
    sum: Checksum,
    /// The file offset of the block that is being filled.
    offset: u64,
    /// The first failed write. It also fails the completion, in case the application has ignored it.
    error: Option<io::ErrorKind>,
}

impl std::fmt::Debug for CheckpointWriter<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CheckpointWriter")
            .field("executed", &self.header.executed)
            .field("offset", &self.offset)
            .finish_non_exhaustive()
    }
}

impl<'a> CheckpointWriter<'a> {
    /// Creates a file in `Temp` and reserves space for the header.
    ///
    /// # Errors
    /// When the disk fails or the header cannot be encoded.
    pub fn new(directory: &'a Directory, new: NewCheckpoint) -> Result<CheckpointWriter<'a>, PublishError> {
        let promised = new.promised;
        let header = new.header()?;
        // Encode the header now, so that an invalid header fails before the whole state is written.
        header.encode()?;
        let layout = header.layout().map_err(CheckpointError::from)?;
        let temp_file = TempFile::new(directory)?;
        temp_file.file.set_len(layout.start())?;
        Ok(CheckpointWriter {
            temp_file,
            offset: layout.start(),
            header,
            layout,
            promised,
            block: Vec::new(),
            sum: Checksum::new(),
            error: None,
        })
    }

    /// The version of the header.
    #[must_use]
    pub(crate) const fn version(&self) -> ProtocolVersion {
        self.header.version
    }

    /// Completes the file and publishes it as `N.codex`. This writes the header, syncs and verifies the file,
    /// renames it, and syncs the directory.
    ///
    /// # Errors
    /// When one of these steps or an earlier write fails. Then no checkpoint is published.
    pub fn finish(mut self) -> Result<CheckpointInfo, PublishError> {
        self.complete()?;
        self.temp_file.publish(self.header.executed, self.promised)
    }

    /// Completes the file like [`finish`](Self::finish), but leaves the final sync, the verification and the
    /// rename for later.
    ///
    /// # Errors
    /// When completing the file fails, or an earlier write has failed.
    pub fn finish_later(mut self) -> Result<UnpublishedCheckpoint, PublishError> {
        self.complete()?;
        self.temp_file.is_kept_on_drop = true;
        Ok(UnpublishedCheckpoint {
            path: self.temp_file.path.clone(),
            file: Arc::clone(&self.temp_file.file),
            decree: self.header.executed,
            promised: self.promised,
        })
    }

    /// Completes the file, and leaves it in `Temp` to be read once.
    ///
    /// # Errors
    /// When completing the file fails, or an earlier write has failed.
    pub fn finish_temporary(mut self) -> Result<TemporaryCheckpoint<'a>, PublishError> {
        self.complete()?;
        Ok(TemporaryCheckpoint {
            reader: CheckpointReader::new(Arc::clone(&self.temp_file.file))?,
            temp_file: self.temp_file,
        })
    }

    fn complete(&mut self) -> Result<(), PublishError> {
        if let Some(kind) = self.error {
            return Err(io::Error::from(kind).into());
        }
        self.write_block()?;
        if self.header.version.has_extended_checkpoint_header() {
            self.header.size = self.offset;
        }
        self.temp_file.file.set_len(self.offset)?;
        Ok(self.temp_file.file.write_at(0, &self.header.encode()?)?)
    }

    /// The number of bytes to buffer before a write: the data of one block.
    fn block_capacity(&self) -> usize {
        usize::try_from(self.layout.block_data().unwrap_or(RAW_BUFFER)).unwrap_or(usize::MAX)
    }

    fn write_block(&mut self) -> io::Result<()> {
        if self.block.is_empty() {
            return Ok(());
        }
        if self.layout.has_blocks() {
            self.block.extend_from_slice(&self.sum.value().to_le_bytes());
        }
        self.temp_file.write_at(self.offset, &self.block)?;
        self.offset += self.block.len() as u64;
        self.block.clear();
        self.sum = Checksum::new();
        Ok(())
    }

    fn write_some(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = bytes.len().min(self.block_capacity() - self.block.len());
        self.block.extend_from_slice(&bytes[..count]);
        self.sum.update(&bytes[..count]);
        if self.block.len() == self.block_capacity() {
            self.write_block()?;
        }
        Ok(count)
    }
}

impl Write for CheckpointWriter<'_> {
    /// Accepts writes of any size. The resulting file does not depend on how the data is split into
    /// writes [STOR-78].
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Some(kind) = self.error {
            return Err(kind.into());
        }
        self.write_some(bytes).inspect_err(|error| self.error = Some(error.kind()))
    }

    /// Does nothing: [`CheckpointWriter::finish`] makes the file durable.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The checkpoint to copy.
#[derive(Clone, Copy, Debug)]
pub struct CopyRequest {
    /// The decree of the requested checkpoint.
    pub decree: Decree,
    /// The announced file size. 0 means unknown, which is allowed only for checkpoint 0 [HARD-47].
    pub size: u64,
    /// The ballot that this member has promised. If the promised ballot in the copied checkpoint's header is
    /// lower, it is raised to this value [STOR-53].
    pub promised: Ballot,
    /// The longest accepted header. Derive it from the message limit [HARD-38].
    pub max_header: u64,
}

/// Copies a checkpoint from another member's learn port and gives it its final name [STOR-53] [XFER-23]. The
/// reader handles timeouts: any read error ends the copy.
///
/// # Errors
/// When the source fails or sends other data than requested, or the disk fails. No part of the file remains.
pub fn copy_checkpoint(
    directory: &Directory,
    request: CopyRequest,
    source: &mut dyn Read,
) -> Result<CheckpointInfo, PublishError> {
    let (header, expected) = begin_copy(source, request)?;
    finish_copy(TempFile::new(directory)?, &header, header.encoded_len(), expected, request, source)
}
