//! `rsl backup` writes a backup, which is a checkpoint file with an arbitrary name. A new backup replaces the old one only after it is
//! verified and durable.

use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::Arc;

use crate::directory::parent;
use crate::rewrite::publish;
use crate::types::{Decree, MemberSet, ProtocolVersion};
use crate::{CheckpointReader, CheckpointRewrite, Disk, DiskFile, OpenMode, made_header};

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
            let (mut piece, mut offset) = (Vec::new(), 0);
            while checkpoint.take(1 << 20).read_to_end(&mut piece)? > 0 {
                file.write_at(offset, &piece)?;
                offset += piece.len() as u64;
                piece.clear();
            }
            file.sync()
        })
    }

    /// Writes a backup of the application's state after `decree`. The backup's header gets the configuration number `number` and the member
    /// list `members`.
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
        self.replace(|_, temporary| {
            let mut file = CheckpointRewrite::create(Arc::clone(self.disk), header, temporary)?;
            state(&mut file)?;
            file.finish()
        })
    }

    /// Writes a temporary file, verifies it, and renames it to the backup's path. `write` must fill and sync the file. Returns the decree
    /// of the backup.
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
            Ok(state.header().executed)
        };
        let decree = fill().inspect_err(|_| drop(self.disk.remove(&temporary)))?;
        publish(self.disk, &temporary, self.path).map(|()| decree)
    }
}

/// A stream that fails if it ends early. In checkpoints of versions 1 and 2, a truncation could not be detected otherwise.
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
