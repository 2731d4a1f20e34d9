//! Creates checkpoint files, or changes their member list or version, while no replica uses them [STOR-71].

use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::checkpoint_reader::{CheckpointError, CheckpointReader};
use super::directory::{Listing, parent};
use super::disk::{Disk, DiskFile, OpenMode};
use super::header_check::{different_bits, intent_mark};
use super::history::{checksum_of, require_equal, wrong_result};
use super::log_update::{LogUpdateError, with_members};
use super::write_back::WriteBack;
use crate::format::{BodyLayout, CheckpointHeader, FileName, HeaderEncodeError};
use crate::types::{Ballot, Configuration, Decree, MemberId, MemberSet, MemberSetError, ProtocolVersion};
use crate::wire::{Checksum, EncodeError, Header, Vote, VoteContent, checksum};

/// The size of the write buffer, in bytes, for a checkpoint body that is not divided into blocks.
const RAW_BUFFER: u64 = 1 << 20;

/// Why a checkpoint file cannot be created or changed. An existing file stays unchanged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RewriteError {
    /// Reading or writing failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The file is not a usable checkpoint.
    #[error("{}: {error}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// Why the checkpoint cannot be read.
        error: CheckpointError,
    },
    /// The header cannot be encoded.
    #[error(transparent)]
    Encode(#[from] HeaderEncodeError),
    /// The member list is not valid in the checkpoint's protocol version.
    #[error(transparent)]
    Members(#[from] MemberSetError),
    /// No member list was given, but checkpoints of version 3 and later need one.
    #[error("members are needed from version 3 on")]
    NoMembers,
    /// Files of versions 1 and 2 contain no members.
    #[error("the file has a version below 3 and holds no members")]
    TooOld,
    /// No replica can have a checkpoint of this decree.
    #[error("decree {0} cannot have a checkpoint")]
    Decree(Decree),
}

impl From<EncodeError> for RewriteError {
    fn from(error: EncodeError) -> Self {
        RewriteError::Encode(error.into())
    }
}

/// A writer for a new checkpoint file, to which the caller writes the application state. The header is
/// written last, so that an incomplete file is never a valid checkpoint. Dropping an unfinished writer
/// removes the file [HARD-536].
pub struct CheckpointRewrite {
    disk: Arc<dyn Disk>,
    file: Arc<dyn DiskFile>,
    write_back: WriteBack,
    path: PathBuf,
    header: CheckpointHeader,
    layout: BodyLayout,
    /// The data of the block that is being filled.
    block: Vec<u8>,
    /// The size of the file so far, including the space for the header.
    size: u64,
    /// The checksum of the application state that has been written so far.
    state: Checksum,
    finished: bool,
}

impl std::fmt::Debug for CheckpointRewrite {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CheckpointRewrite").field("path", &self.path).finish_non_exhaustive()
    }
}

impl CheckpointRewrite {
    /// Starts writing a checkpoint at `path`, and overwrites any existing file there.
    ///
    /// # Errors
    /// When the device fails, or the header has an impossible layout.
    pub fn create(
        disk: Arc<dyn Disk>,
        header: CheckpointHeader,
        path: &Path,
    ) -> io::Result<CheckpointRewrite> {
        let layout = header.layout().map_err(io::Error::other)?;
        let file = match disk.open(path, OpenMode::Create) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                let file = disk.open(path, OpenMode::Write)?;
                file.set_len(0)?;
                file
            }
            result => result?,
        };
        file.set_len(layout.start())?;
        let path = path.to_owned();
        let block = Vec::new();
        let size = layout.start();
        Ok(CheckpointRewrite {
            disk,
            file,
            write_back: WriteBack::default(),
            path,
            header,
            layout,
            block,
            size,
            state: Checksum::new(),
            finished: false,
        })
    }

    /// Creates a file with the header of the open checkpoint `like`.
    ///
    /// # Errors
    /// Like [`create`](Self::create).
    pub fn like(disk: Arc<dyn Disk>, like: &CheckpointReader, path: &Path) -> io::Result<CheckpointRewrite> {
        CheckpointRewrite::create(disk, like.header().clone(), path)
    }

    /// The path of the file.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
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
            let mut sum = Checksum::new();
            sum.update(&self.block);
            self.block.extend_from_slice(&sum.value().to_le_bytes());
        }
        self.write_back.write_at(&*self.file, self.size, &self.block)?;
        self.size += self.block.len() as u64;
        self.block.clear();
        Ok(())
    }

    /// Writes and syncs the rest of the state, and then the header. Finally verifies the file by reading it
    /// as a starting replica would.
    ///
    /// # Errors
    /// When the device fails, or the data read back differs from the data written. The file is then not a
    /// valid checkpoint.
    pub fn finish(&mut self) -> io::Result<()> {
        self.write_block()?;
        if self.header.version.has_extended_checkpoint_header() {
            self.header.size = self.size;
        }
        self.file.sync()?;
        let header = self.header.encode().map_err(io::Error::other)?;
        self.file.write_at(0, &header)?;
        self.file.sync()?;
        self.check(&header).map_err(wrong_result)?;
        self.finished = true;
        Ok(())
    }

    fn check(&self, header: &[u8]) -> io::Result<()> {
        let mut reader = CheckpointReader::new(Arc::clone(&self.file)).map_err(io::Error::other)?;
        let found = reader.header().encode().map_err(io::Error::other)?;
        require_equal("the checksum of the header", checksum(&found), checksum(header))?;
        require_equal("the checksum of the state", checksum_of(&mut reader)?.value(), self.state.value())
    }
}

impl Write for CheckpointRewrite {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = bytes.len().min(self.block_capacity() - self.block.len());
        self.block.extend_from_slice(&bytes[..count]);
        self.state.update(&bytes[..count]);
        if self.block.len() == self.block_capacity() {
            self.write_block()?;
        }
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for CheckpointRewrite {
    fn drop(&mut self) {
        if !self.finished {
            // Ignore a failure to remove the file. `drop` cannot return an error, and a file without a header
            // cannot be mistaken for a checkpoint.
            let _ = self.disk.remove(&self.path);
        }
    }
}

/// Creates the checkpoint `<dir>/<executed>.codex` with the configuration number `number`. `fill` writes the
/// application state. The file gets its final name only when it is complete [STOR-71] [HARD-60].
///
/// # Errors
/// When members are missing or cannot be used, or the disk or `fill` fails. Then no file is created.
pub fn make_checkpoint(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    version: ProtocolVersion,
    executed: Decree,
    number: u32,
    members: Option<MemberSet>,
    fill: &mut dyn FnMut(&mut CheckpointRewrite) -> Result<(), RewriteError>,
) -> Result<(), RewriteError> {
    let path = dir.join(FileName::Checkpoint(executed).to_string());
    replace(disk, &path, made_header(version, executed, number, members)?, |file| fill(file))
}

/// The header of a checkpoint that [`make_checkpoint`] writes.
///
/// # Errors
/// When the decree or the members cannot be used.
pub fn made_header(
    version: ProtocolVersion,
    executed: Decree,
    number: u32,
    members: Option<MemberSet>,
) -> Result<CheckpointHeader, RewriteError> {
    // Checkpoint 0 stands for the initial state, and the highest decree leaves none for the next vote.
    if executed == Decree::ZERO || executed == Decree(u64::MAX) {
        return Err(RewriteError::Decree(executed));
    }
    // The header names the members from version 3 on.
    let has_member_list = version.has_configuration();
    if has_member_list && members.is_none() {
        return Err(RewriteError::NoMembers);
    }
    if has_member_list && let Some(members) = members.as_ref() {
        members.verify(version)?;
    }
    let members = Arc::new(members.unwrap_or_default());
    let first_member = match members.nodes.first() {
        Some(node) if has_member_list => node.id,
        _ => MemberId::EMPTY,
    };
    // `is_made` recognizes the header by this ballot.
    let ballot = Ballot { id: 1, member: first_member };
    let next = Header::new(version, first_member, executed.next(), number, ballot);
    Ok(CheckpointHeader {
        version,
        member: first_member,
        executed,
        promised: ballot,
        configuration: has_member_list.then_some(Configuration { number, initial_decree: executed, members }),
        state_saved: true,
        size: 0,
        block_size: CheckpointHeader::block_size_for(version),
        next_vote: Vote::new(next, &VoteContent::default())?,
    })
}

/// Returns whether a tool created this header with [`made_header`]. Such a header has ballot 1 at the start
/// of a configuration. A replica's own checkpoint always has a higher ballot after a membership change.
pub(super) fn is_made(header: &CheckpointHeader) -> bool {
    let executed = header.executed;
    let ballot = header.next_vote.ballot();
    let begins_configuration = match &header.configuration {
        Some(configuration) => configuration.initial_decree == executed,
        // Versions 1 and 2 store no configuration, and there the sign is a ballot without a member.
        None => ballot.member.is_empty(),
    };
    // Exclude decree 1, because a normally bootstrapped set also starts a configuration at that decree.
    executed > Decree(1) && ballot.id == 1 && begins_configuration
}

/// Returns a copy of the checkpoint header `old` with its member list replaced. If `version` is given, the
/// version is replaced too. The next vote stays unchanged [STOR-72] [STOR-73].
///
/// # Errors
/// When the members, or the ids in the header, cannot be used in that version.
pub(crate) fn changed_header(
    old: &CheckpointHeader,
    version: Option<ProtocolVersion>,
    members: MemberSet,
) -> Result<CheckpointHeader, RewriteError> {
    let mut header = old.clone();
    let version = match version {
        Some(version) => version,
        None if header.version.has_configuration() => header.version,
        None => return Err(RewriteError::TooOld),
    };
    members.verify(version)?;
    let members = Arc::new(members);
    header.configuration = Some(match header.configuration.take() {
        Some(configuration) => Configuration { members, ..configuration },
        // The old header has version 1 or 2, whose sets never leave their first configuration.
        None => Configuration { number: 1, initial_decree: Decree::ZERO, members },
    });
    header.version = version;
    if !version.has_extended_checkpoint_header() {
        // A checkpoint of protocol version 3 is not divided into blocks [HARD-538] [HARD-55].
        header.block_size = 0;
        header.size = 0;
    }
    // Encode the header only to check that the new version can hold it.
    header.encode()?;
    Ok(header)
}

/// Replaces the members in a checkpoint file, and its version if `version` is given. The state and the next
/// vote stay unchanged [API-43] [HARD-538].
///
/// # Errors
/// Like [`changed_header`], and when the disk fails. Then the file stays unchanged.
pub fn change_checkpoint(
    disk: &Arc<dyn Disk>,
    path: &Path,
    version: Option<ProtocolVersion>,
    members: MemberSet,
) -> Result<(), RewriteError> {
    rewrite(disk, path, path, version, members, PendingChange::Keep)
}

/// Like [`change_checkpoint`], but for a new replica set. If the checkpoint's next vote is a reconfiguration,
/// the members in that vote are replaced too. Otherwise a replica that started from the file would propose
/// the old members again.
///
/// # Errors
/// Like [`change_checkpoint`].
pub(crate) fn change_set(
    disk: &Arc<dyn Disk>,
    path: &Path,
    version: Option<ProtocolVersion>,
    members: MemberSet,
) -> Result<(), RewriteError> {
    rewrite(disk, path, path, version, members, PendingChange::ToNewMembers)
}

/// How a rewrite treats a pending reconfiguration in the checkpoint's header.
#[derive(Clone, Copy)]
pub(super) enum PendingChange {
    Keep,
    /// Makes it propose the new members.
    ToNewMembers,
    /// Replaces the pending reconfiguration in the checkpoint's header with an empty vote.
    Drop,
}

/// Copies the checkpoint at `path` to `target`, replacing its member list with `members`.
pub(super) fn rewrite(
    disk: &Arc<dyn Disk>,
    path: &Path,
    target: &Path,
    version: Option<ProtocolVersion>,
    members: MemberSet,
    pending: PendingChange,
) -> Result<(), RewriteError> {
    let unreadable = |error| RewriteError::Unreadable { path: path.to_owned(), error };
    let mut reader = CheckpointReader::open(&**disk, path).map_err(unreadable)?;
    let mut header = changed_header(reader.header(), version, members.clone())?;
    let next = &header.next_vote;
    match pending {
        // No reconfiguration is pending.
        _ if next.reconfiguration().is_none() => {}
        PendingChange::Keep => {}
        PendingChange::ToNewMembers => {
            header.next_vote = with_members(next, &members).map_err(|error| match error {
                LogUpdateError::Members { error, .. } => RewriteError::Members(error),
                other => RewriteError::Io(io::Error::other(other)),
            })?;
        }
        PendingChange::Drop => {
            let empty = VoteContent { cookie: next.cookie().clone(), ..VoteContent::default() };
            header.next_vote = Vote::with_link(*next.header(), &empty, next.link())?;
        }
    }
    mark_intent(&**disk, parent(target), &header)?;
    // The closure owns the source file and closes it on return, because Windows may refuse to replace an open
    // file.
    replace(disk, target, header, move |file| {
        let mut buffer = vec![0; 1 << 20];
        loop {
            match reader.read(&mut buffer) {
                Ok(0) => return Ok(()),
                Ok(count) => file.write_all(&buffer[..count])?,
                Err(error) => return Err(unreadable(CheckpointError::Io(error))),
            }
        }
    })
}

/// Writes a marker file if the member list in `header` differs from another checkpoint's list in exactly one
/// bit. The marker tells a starting replica that the difference is intended, and is not damage [HARD-68].
fn mark_intent(disk: &dyn Disk, directory: &Path, header: &CheckpointHeader) -> io::Result<()> {
    let open = |decree| CheckpointReader::open(disk, &directory.join(Listing::checkpoint_name(decree))).ok();
    let mut others = Listing::read(disk, directory)?.checkpoints.into_iter().filter_map(open);
    let differs_in_one_bit = others.any(|other| different_bits(header, other.header()) == 1);
    let Some(name) = intent_mark(header) else { return Ok(()) };
    if !differs_in_one_bit {
        return Ok(());
    }
    match disk.open(&directory.join(name), OpenMode::Create) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => disk.sync_dir(directory),
    }
}

/// Writes `<path>.tmp` and renames it when it is complete [API-43] [HARD-60].
fn replace(
    disk: &Arc<dyn Disk>,
    path: &Path,
    header: CheckpointHeader,
    fill: impl FnOnce(&mut CheckpointRewrite) -> Result<(), RewriteError>,
) -> Result<(), RewriteError> {
    let temporary = with_suffix(path, ".tmp");
    let mut file = CheckpointRewrite::create(Arc::clone(disk), header, &temporary)?;
    fill(&mut file)?;
    file.finish()?;
    drop(file);
    publish(disk, &temporary, path)?;
    Ok(())
}

/// Returns `path` with `suffix` appended.
pub(super) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut longer = path.as_os_str().to_owned();
    longer.push(suffix);
    PathBuf::from(longer)
}

/// Renames a complete file durably. If that fails, the file is removed.
pub(super) fn publish(disk: &Arc<dyn Disk>, temporary: &Path, path: &Path) -> io::Result<()> {
    disk.rename(temporary, path).inspect_err(|_| {
        // Ignore a failure to remove the file. A leftover `.tmp` file is never mistaken for a log or a
        // checkpoint.
        let _ = disk.remove(temporary);
    })?;
    disk.sync_dir(parent(path))
}
