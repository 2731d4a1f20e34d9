//! Notes in the directory which command the application has not finished, so that an operator can skip it [V7-52].
//!
//! A panic or an error is noted when it happens. An application may also take the whole process with it. For that, a start marks the
//! directory while it executes its log. If the next start finds the mark, it notes each command before it is applied.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::format::{COMMAND_FILE, Unfinished};
use crate::storage::{Disk, DiskFile, OpenMode, read_unfinished};
use crate::types::Decree;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Mode {
    /// The start is over, or the failure is noted.
    #[default]
    Off,
    /// The start has executed nothing yet.
    Unmarked,
    Marked,
    /// The last start has not got through its log. What it has named stays until this decree.
    Tracing(Decree),
}

#[derive(Default)]
pub(crate) struct Breadcrumb {
    directory: Option<(Arc<dyn Disk>, PathBuf)>,
    file: Option<Arc<dyn DiskFile>>,
    mode: Mode,
}

impl fmt::Debug for Breadcrumb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.mode.fmt(f)
    }
}

impl Breadcrumb {
    /// Reads what the last run has left.
    pub(crate) fn open(disk: &Arc<dyn Disk>, directory: &Path) -> Breadcrumb {
        let found = read_unfinished(&**disk, directory).ok().flatten();
        if let Some((unfinished, why)) = &found {
            tracing::warn!(
                why,
                "the last run has ended in {unfinished} (see docs/RECOVERY.md, \"A poison command\")"
            );
        }
        let mode = match disk.open(&directory.join(COMMAND_FILE), OpenMode::Read) {
            Ok(_) => Mode::Tracing(found.map_or(Decree::ZERO, |(unfinished, _)| unfinished.decree)),
            Err(_) => Mode::Unmarked,
        };
        Breadcrumb { directory: Some((Arc::clone(disk), directory.to_owned())), file: None, mode }
    }

    /// The application is about to get a batch. Returns whether [`note`](Self::note) has to follow its steps.
    pub(crate) fn begin(&mut self, decree: Decree) -> bool {
        match self.mode {
            Mode::Unmarked => {
                self.mode = Mode::Marked;
                self.note(None);
                false
            }
            Mode::Tracing(from) if decree >= from => {
                self.note(Some(Unfinished { decree, index: None }));
                true
            }
            Mode::Off | Mode::Marked | Mode::Tracing(_) => false,
        }
    }

    pub(crate) fn note(&mut self, unfinished: Option<Unfinished>) {
        if self.mode != Mode::Off {
            self.write(&Unfinished::line(unfinished), false);
        }
    }

    /// The application has finished a batch whose steps were noted.
    pub(crate) fn finish(&mut self) {
        let Mode::Tracing(from) = std::mem::replace(&mut self.mode, Mode::Off) else { return };
        // A power failure must not bring back the word that this member has not applied the command.
        self.write(&Unfinished::line(None), from > Decree::ZERO);
        self.mode = Mode::Tracing(Decree::ZERO);
    }

    /// The application has failed.
    pub(crate) fn fail(&mut self, unfinished: Unfinished, why: &str) {
        let why: String = why.chars().take(4096).collect();
        self.write(&format!("{}{why}\n", Unfinished::line(Some(unfinished))), true);
        (self.mode, self.file) = (Mode::Off, None);
    }

    /// Removes the mark, unless the command that it names is still to come. The start has executed its log up to `executed`.
    pub(crate) fn end_start(&mut self, executed: Decree) {
        if self.mode == Mode::Off || matches!(self.mode, Mode::Tracing(from) if executed < from) {
            return;
        }
        let was_marked = self.mode != Mode::Unmarked;
        (self.mode, self.file) = (Mode::Off, None);
        if let Some((disk, directory)) = self.directory.as_ref().filter(|_| was_marked) {
            // A mark that stays only makes the next start slower.
            let _ = disk.remove(&directory.join(COMMAND_FILE));
        }
    }

    /// Nothing depends on the file but an operator's command, which is refused without it.
    fn write(&mut self, text: &str, is_durable: bool) {
        if let Err(error) = self.try_write(text, is_durable) {
            tracing::debug!(%error, "{COMMAND_FILE} cannot be written");
        }
    }

    fn try_write(&mut self, text: &str, is_durable: bool) -> io::Result<()> {
        let Some((disk, directory)) = &self.directory else { return Ok(()) };
        let file = match &self.file {
            Some(file) => file,
            None => {
                let path = directory.join(COMMAND_FILE);
                let file =
                    disk.open(&path, OpenMode::Write).or_else(|_| disk.open(&path, OpenMode::Create))?;
                file.set_len(text.len() as u64)?;
                self.file.insert(file)
            }
        };
        file.write_at(0, text.as_bytes())?;
        if is_durable { file.sync().and_then(|()| disk.sync_dir(directory)) } else { Ok(()) }
    }
}
