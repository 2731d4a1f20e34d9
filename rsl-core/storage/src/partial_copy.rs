//! Resumes an interrupted copy of a checkpoint [XFER-55].
//!
//! The received bytes stay in `Temp`, also across a restart. The source sends a checksum to show that its
//! file begins with the same bytes, because the checkpoints of two members may differ although they hold the
//! same state.

use std::io::{self, Read};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::path::PathBuf;

use super::checkpoint_reader::read_header;
use super::checkpoint_writer::{
    CopyRequest, MAX_UNCONFIRMED, PublishError, TempFile, begin_copy, finish_copy,
};
use super::directory::Directory;
use super::disk::{DiskFile, OpenMode};
use crate::engine::CheckpointInfo;
use crate::format::{CheckpointHeader, TEMP_DIRECTORY, read_exact_at};
use crate::types::Decree;
use crate::wire::Checksum;

/// The first bytes of a resumed transfer. No checkpoint begins with these bytes.
const MAGIC: [u8; 8] = *b"RSLRESUM";
/// When a copy resumes, the sender's checksum covers this many bytes before the resume offset. The block
/// checksums may not cover these bytes, because the last received block may be incomplete.
const OVERLAP: u64 = 4096;
/// The size of the checksum at the end of each block.
const BLOCK_CHECKSUM_SIZE: u64 = 8;

/// A checkpoint that was copied only in part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartialCopy {
    /// The learn port that the checkpoint comes from. The file's name has room only for IPv4, so the IP
    /// address of an IPv6 source is 0.0.0.0.
    pub source: SocketAddrV4,
    /// The decree of the checkpoint.
    pub decree: Decree,
    /// The size of the complete file.
    pub size: u64,
    /// The number of bytes after the header that have arrived.
    pub offset: u64,
}

/// Parses the address of the source from a file name in `Temp`. `None` if the file is not a partial copy.
pub(super) fn source_in(name: &str) -> Option<SocketAddrV4> {
    name.strip_prefix("Copy-")?.strip_suffix(".tmp")?.replace('-', ":").parse().ok()
}

/// Prepares the sender to resume a checkpoint transfer at `offset` in the body. Returns a 16-byte preamble,
/// and the file offset from which to continue. The preamble is sent in place of the bytes that the receiver
/// already has.
///
/// # Errors
/// When the checkpoint is not divided into blocks, is too short, or cannot be read.
pub fn continuation(file: &dyn DiskFile, offset: u64) -> io::Result<([u8; 16], u64)> {
    let (header, _) = read_header(file, file.size()?).map_err(io::Error::other)?;
    let body_start = header.encoded_len();
    let block_size = u64::from(header.block_size);
    let body_size = header.size.saturating_sub(body_start);
    let has_blocks = block_size >= BLOCK_CHECKSUM_SIZE;
    if !has_blocks || offset > body_size {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    let mut sum = Checksum::new();
    sum.update([header.executed.0, body_size, block_size, offset].map(u64::to_le_bytes).as_flattened());
    let mut hash_bytes_before = |end: u64, length: u64| -> io::Result<()> {
        let mut bytes = vec![0; usize::try_from(length).unwrap_or_default()];
        read_exact_at(file, body_start + end - length, &mut bytes)?;
        sum.update(&bytes);
        Ok(())
    };
    // Each complete block ends with its checksum, which stands for the whole block.
    for block_count in 1..=offset / block_size {
        hash_bytes_before(block_count * block_size, BLOCK_CHECKSUM_SIZE)?;
    }
    hash_bytes_before(offset, offset.min(OVERLAP))?;

    let mut preamble = [0; 16];
    preamble.copy_from_slice([MAGIC, sum.value().to_le_bytes()].as_flattened());
    Ok((preamble, body_start + offset))
}

impl Directory {
    fn partial_path(&self, source: SocketAddrV4) -> PathBuf {
        self.path().join(TEMP_DIRECTORY).join(format!("Copy-{}-{}.tmp", source.ip(), source.port()))
    }

    fn partial_sources(&self) -> Vec<SocketAddrV4> {
        let entries = self.disk.list(&self.path().join(TEMP_DIRECTORY)).unwrap_or_default();
        entries.iter().filter_map(|entry| source_in(&entry.name)).collect()
    }

    /// Returns the partly copied checkpoint, if one exists and can be read.
    #[must_use]
    pub fn partial_copy(&self) -> Option<PartialCopy> {
        let source = *self.partial_sources().first()?;
        let file = self.disk.open(&self.partial_path(source), OpenMode::Read).ok()?;
        let length = file.size().ok()?;
        let (header, _) = read_header(&*file, length).ok()?;
        if length <= header.encoded_len() || length > header.size {
            return None;
        }
        let offset = length - header.encoded_len();
        Some(PartialCopy { source, decree: header.executed, size: header.size, offset })
    }

    /// Deletes the partial copy. A file that cannot be deleted now is deleted before the next copy.
    pub fn drop_partial_copy(&self) {
        for source in self.partial_sources() {
            drop(self.disk.try_remove(&self.partial_path(source)));
        }
    }

    /// Like [`copy_checkpoint`](super::copy_checkpoint), but keeps the received bytes if the stream is
    /// interrupted. `stream` may begin at the end of an earlier [partial copy](Self::partial_copy). Only one
    /// such call may run at a time.
    ///
    /// # Errors
    /// Like [`copy_checkpoint`](super::copy_checkpoint).
    pub fn copy_resumably(
        &self,
        source: SocketAddr,
        request: CopyRequest,
        stream: &mut dyn Read,
    ) -> Result<CheckpointInfo, PublishError> {
        let source = match source {
            SocketAddr::V4(source) => source,
            SocketAddr::V6(source) => SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, source.port()),
        };
        let mut first = Vec::new();
        stream.take(MAGIC.len() as u64).read_to_end(&mut first)?;
        if first != MAGIC {
            // The source sends the file from its beginning.
            let stream = &mut first.as_slice().chain(stream);
            let (header, expected) = begin_copy(stream, request)?;
            self.drop_partial_copy();
            let path = self.partial_path(source);
            // A copy can be resumed only if the checkpoint is divided into blocks, which are needed to
            // compare it with the source. If the `Temp` directory is missing, `TempFile::new` creates it.
            let file =
                if header.block_size > 0 { self.disk.open(&path, OpenMode::Create).ok() } else { None };
            let temp_file = match file {
                Some(file) => TempFile::resumable(self, path, file),
                None => TempFile::new(self)?,
            };
            return finish_copy(temp_file, &header, header.encoded_len(), expected, request, stream);
        }

        // The source continues the partial copy.
        let mut source_checksum = [0; 8];
        stream.read_exact(&mut source_checksum)?;
        let resumed = self.reopen(source, request, source_checksum).inspect_err(|_| self.drop_partial_copy());
        let (temp_file, header, position) = resumed?;
        finish_copy(temp_file, &header, position, Some(header.size), request, stream)
    }

    /// Opens the partial copy, and checks it against the source's checksum. Returns the file, its
    /// header, and the file offset at which the copy continues.
    fn reopen(
        &self,
        source: SocketAddrV4,
        request: CopyRequest,
        source_checksum: [u8; 8],
    ) -> io::Result<(TempFile<'_>, CheckpointHeader, u64)> {
        let mismatch = || {
            io::Error::other("the checkpoint of this source differs from the part that has arrived before")
        };
        let partial =
            self.partial_copy().filter(|partial| partial.decree == request.decree).ok_or_else(mismatch)?;
        let path = self.partial_path(source);
        // Another member may continue the copy. The checksum below shows whether its file is the same.
        if partial.source != source {
            self.disk.rename(&self.partial_path(partial.source), &path)?;
        }
        let file = self.disk.open(&path, OpenMode::Write)?;
        let (own_preamble, position) = continuation(&*file, partial.offset)?;
        let (mut header, _) = read_header(&*file, position).map_err(io::Error::other)?;
        header.raise_promised(request.promised);
        if !own_preamble.ends_with(&source_checksum) {
            return Err(mismatch());
        }
        // The last attempt may have been killed before it learned that a sync had failed [HARD-63].
        file.rewrite(position.saturating_sub(MAX_UNCONFIRMED))?;
        Ok((TempFile::resumable(self, path, file), header, position))
    }
}
