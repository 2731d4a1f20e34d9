//! `rsl backup` writes a backup, which is a checkpoint file with an arbitrary name. A new backup replaces the
//! old one only after it is verified and durable.

use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::Arc;

use crate::directory::parent;
use crate::format::CheckpointHeader;
use crate::rewrite::publish;
use crate::types::{Decree, MemberSet, ProtocolVersion};
use crate::{CheckpointReader, CheckpointRewrite, Disk, DiskFile, OpenMode, WriteBack, made_header};

/// The member id in the header of a backup from `rsl backup --unchecked`. The mark uses an existing field, so
/// that every release can restore the file.
const UNCHECKED_MARK: &str = "RSLunchecked";

/// How many bytes of a checkpoint are received at a time.
const PIECE_LEN: u32 = 256 << 10;

/// Whether `rsl backup --unchecked` has written the file with this header [XFER-57].
#[must_use]
pub fn is_unchecked(header: &CheckpointHeader) -> bool {
    header.member.as_bytes() == UNCHECKED_MARK.as_bytes()
}

/// Checks that an unchecked backup at `path` would replace nothing.
///
/// # Errors
/// When a file is there, or may be.
pub fn require_new_file(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    match disk.open(path, OpenMode::Read) {
        Ok(_) => Err(io::Error::other("it exists, and an unchecked backup replaces no file: name a new one")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

/// The stage that the writing of a new backup file has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The file is still empty.
    Empty,
    /// The file is completely written.
    Written,
}

/// Where a backup goes.
pub struct BackupFile<'a> {
    /// The disk.
    pub disk: &'a Arc<dyn Disk>,
    /// The final path of the backup. The data is first written to a temporary file in the same directory.
    pub path: &'a Path,
    /// Makes the temporary file name unique, because several backups may run at once.
    pub random: u64,
    /// Sets the permissions of the new file.
    pub protect: &'a dyn Fn(&Path, Stage) -> io::Result<()>,
}

impl BackupFile<'_> {
    /// Writes the bytes of a checkpoint. Returns the decree of the state.
    ///
    /// # Errors
    /// When the checkpoint is incomplete or damaged, or cannot be written. Any earlier backup is then kept.
    pub fn write_checkpoint(self, checkpoint: &mut dyn Read) -> io::Result<Decree> {
        self.replace(|file, _| {
            let mut piece = Vec::with_capacity(PIECE_LEN as usize);
            let mut write_back = WriteBack::default();
            let mut offset = 0;
            while checkpoint.take(PIECE_LEN.into()).read_to_end(&mut piece)? > 0 {
                write_back.write_at(file, offset, &piece)?;
                offset += piece.len() as u64;
                piece.clear();
            }
            file.sync()
        })
    }

    /// Writes a backup of the application's state after `decree`. The backup's header gets the configuration
    /// number `number` and the member list `members`.
    ///
    /// # Errors
    /// Like [`write_checkpoint`](Self::write_checkpoint).
    pub fn write_state(
        self,
        decree: Decree,
        number: u32,
        members: MemberSet,
        state: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<Decree> {
        let header =
            made_header(ProtocolVersion::V6, decree, number, Some(members)).map_err(io::Error::other)?;
        self.write_with_header(header, state)
    }

    /// Like [`write_state`](Self::write_state), but marks the backup as unchecked.
    ///
    /// # Errors
    /// Also when the file exists.
    pub fn write_unchecked(
        self,
        decree: Decree,
        number: u32,
        members: MemberSet,
        state: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<Decree> {
        let mut header =
            made_header(ProtocolVersion::V6, decree, number, Some(members)).map_err(io::Error::other)?;
        header.member = UNCHECKED_MARK.parse().map_err(io::Error::other)?;
        self.write_with_header(header, state)
    }

    fn write_with_header(
        self,
        header: CheckpointHeader,
        state: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<Decree> {
        self.replace(|_, temporary| {
            let mut file = CheckpointRewrite::create(Arc::clone(self.disk), header, temporary)?;
            state(&mut file)?;
            file.finish()
        })
    }

    /// Writes a temporary file, verifies it, and renames it to the backup's path. `write` must fill and sync
    /// the file. Returns the decree of the backup.
    fn replace(&self, write: impl FnOnce(&dyn DiskFile, &Path) -> io::Result<()>) -> io::Result<Decree> {
        let temporary = parent(self.path).join(format!("rsl-backup-{:016x}.tmp", self.random));
        let file = self.disk.open(&temporary, OpenMode::Create)?;
        let fill = || -> io::Result<Decree> {
            (self.protect)(&temporary, Stage::Empty)?;
            write(&*file, &temporary)?;
            (self.protect)(&temporary, Stage::Written)?;
            // Reading verifies the checksums. The checkpoint may have been damaged since it was saved.
            let mut state = CheckpointReader::new(file).map_err(io::Error::other)?;
            io::copy(&mut state, &mut io::sink())?;
            if is_unchecked(state.header()) {
                require_new_file(&**self.disk, self.path)?;
            }
            Ok(state.header().executed)
        };
        let decree = fill().inspect_err(|_| drop(self.disk.remove(&temporary)))?;
        publish(self.disk, &temporary, self.path).map(|()| decree)
    }
}

/// A stream that fails if it ends early. In checkpoints of versions 1 and 2, a truncation could not be
/// detected otherwise.
#[derive(Debug)]
pub struct Exactly<R>(pub io::Take<R>);

impl<R: Read> Read for Exactly<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match self.0.read(into)? {
            0 if self.0.limit() > 0 && !into.is_empty() => {
                Err(io::Error::other("the member has ended the copy early"))
            }
            count => Ok(count),
        }
    }
}
