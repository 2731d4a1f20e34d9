//! Notes in the directory how far the application has come and which command it has not finished, so that an operator can skip that
//! command and no applied one [V7-52].
//!
//! A panic or an error is noted when it happens. An application may also take the whole process with it. For that, a start says in the
//! note that it executes its log. If the next start finds that word, it notes each command before it is applied.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use crate::format::{EXECUTION_FILE, ExecutionNote, Unfinished};
use crate::storage::{Disk, DiskFile, OpenMode, read_execution};
use crate::types::{Decree, Instant};

/// The last applied decree is written at most this often.
const INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Breadcrumb {
    directory: Option<(Arc<dyn Disk>, PathBuf)>,
    file: Option<Arc<dyn DiskFile>>,
    /// It is written but for `applied`, which follows at `write_at` or at the end.
    note: ExecutionNote,
    write_at: Instant,
    /// This start has not got through its log yet.
    is_starting: bool,
    /// Nor had the last one, so each command is noted. What that has named stays until its decree.
    is_tracing: bool,
}

impl fmt::Debug for Breadcrumb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.note.fmt(f)
    }
}

impl Breadcrumb {
    /// Reads what the last run has left.
    pub(crate) fn open(disk: &Arc<dyn Disk>, directory: &Path) -> Breadcrumb {
        let note = read_execution(&**disk, directory).unwrap_or_default();
        if let Some(unfinished) = note.unfinished {
            tracing::warn!(
                // A command that has ended the whole process leaves no reason.
                why = (!note.why.is_empty()).then_some(note.why.as_str()),
                "the last run has ended in {unfinished} (see docs/RECOVERY.md#a-poison-command)"
            );
        }
        Breadcrumb {
            directory: Some((Arc::clone(disk), directory.to_owned())),
            is_starting: true,
            is_tracing: note.is_starting || note.unfinished.is_some(),
            note,
            ..Breadcrumb::default()
        }
    }

    /// Whether the command that the note names is still to come after this decree.
    fn names_later(&self, decree: Decree) -> bool {
        self.note.unfinished.is_some_and(|unfinished| unfinished.decree > decree)
    }

    /// The application is about to get a batch. Returns whether each of its commands has to be [noted](Self::note).
    pub(crate) fn begin(&mut self, decree: Decree) -> bool {
        if self.is_starting && !self.note.is_starting {
            self.note.is_starting = true;
            self.write(false);
        }
        self.is_tracing && !self.names_later(decree)
    }

    pub(crate) fn note(&mut self, unfinished: Unfinished) {
        // The reason of the last run stays until this one knows better.
        if self.note.unfinished.replace(unfinished) != Some(unfinished) {
            self.note.why.clear();
            self.write(false);
        }
    }

    /// The application has applied the batch of a decree.
    pub(crate) fn finish(&mut self, decree: Decree, now: Instant) {
        let is_new = decree > self.note.applied;
        self.note.applied = self.note.applied.max(decree);
        let was_named = !self.names_later(decree) && self.note.unfinished.take().is_some();
        if was_named {
            self.note.why.clear();
        }
        if was_named || (is_new && now >= self.write_at) {
            self.write_at = now + INTERVAL;
            self.write(false);
        }
    }

    /// A start finds the state at this decree. If that was copied, it may have the command that the note names, which cannot be skipped then.
    pub(crate) fn pass(&mut self, decree: Decree) {
        if let Some(named) = self.note.unfinished.filter(|named| named.decree <= decree) {
            self.note =
                ExecutionNote { applied: self.note.applied.max(named.decree), ..ExecutionNote::default() };
            self.write(true);
        }
    }

    /// The application has failed.
    pub(crate) fn fail(&mut self, unfinished: Unfinished, why: &str) {
        (self.note.unfinished, self.note.why) = (Some(unfinished), why.chars().take(4096).collect());
        self.write(true);
        self.directory = None;
    }

    /// The start has executed its log up to `executed`. It is over unless the command that the note names is still to come.
    pub(crate) fn end_start(&mut self, executed: Decree) {
        if !self.is_starting || self.names_later(executed) {
            return;
        }
        // A power failure must not bring back the word that this member has not applied a command.
        let is_durable = std::mem::take(&mut self.is_tracing);
        self.is_starting = false;
        if self.note.is_starting || self.note.unfinished.is_some() {
            self.note = ExecutionNote { applied: self.note.applied, ..ExecutionNote::default() };
            self.write(is_durable);
        }
    }

    /// The run ends in good order.
    pub(crate) fn close(&mut self) {
        if self.file.is_some() {
            self.write(false);
        }
        (self.directory, self.file) = (None, None);
    }

    /// Nothing depends on the file but an operator's command, which is refused without it.
    fn write(&mut self, is_durable: bool) {
        if let Err(error) = self.try_write(is_durable) {
            tracing::debug!(%error, "{EXECUTION_FILE} cannot be written");
        }
    }

    fn try_write(&mut self, is_durable: bool) -> io::Result<()> {
        let (Some((disk, directory)), text) = (&self.directory, self.note.encode()) else { return Ok(()) };
        let file = match &self.file {
            Some(file) => file,
            None => {
                let path = directory.join(EXECUTION_FILE);
                self.file.insert(
                    disk.open(&path, OpenMode::Write).or_else(|_| disk.open(&path, OpenMode::Create))?,
                )
            }
        };
        file.write_at(0, text.as_bytes())?;
        if file.size()? > text.len() as u64 {
            file.set_len(text.len() as u64)?;
        }
        if is_durable { file.sync().and_then(|()| disk.sync_dir(directory)) } else { Ok(()) }
    }
}
