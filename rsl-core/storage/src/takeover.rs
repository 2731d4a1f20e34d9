//! What has happened to a directory since this library has last started there, and which of our own files that outdates [V7-48].
//!
//! Every program deletes the files in `Temp` at its start, and leaves directories there alone [STOR-3]. This library keeps one of each.
//! The directory without the file shows that another program has started; a `Temp` that was emptied or not copied shows nothing.

use std::fmt;
use std::io;
use std::path::Path;
use std::time::Duration;

use super::checkpoint_reader::{CheckpointError, CheckpointReader, read_header};
use super::directory::{Directory, Listing, read_promise};
use super::disk::{Disk, OpenMode};
use super::identity::{IdentityAtStart, read_record};
use super::progress::{is_by_earlier_release, vouch};
use super::rewrite::is_made;
use crate::format::{
    DirectoryRecord, FileName, LEGACY_GUARD_FILE, PROGRESS_FILE, PROMISE_FILE, Past, Progress, Promise,
    TEMP_DIRECTORY, VOUCH_FILE, copy_mark,
};
use crate::types::{Ballot, Decree, SetClaim, SetProposal};

/// The names of the file and the directory in `Temp`.
pub const SIGN_FILE: &str = "rsl.ours";
/// See [`SIGN_FILE`].
pub const SIGN_DIRECTORY: &str = "rsl.signed";

/// This library writes to the log for at most a quarter of a second, plus the time of a write, after it has written the progress file.
const LAG: Duration = Duration::from_millis(500);

/// Why some of this library's files in a directory are out of date. The text form says what a start does about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Takeover {
    /// An earlier release has run, which keeps everything up but the generations of the directories; or a program that has written nothing.
    EarlierRelease,
    /// A legacy program has run. Its operator may have replaced the history, and the members may have agreed on another identity.
    Legacy,
    /// An operator has made this checkpoint, and no replica has started from it yet.
    MadeCheckpoint(Decree),
}

impl fmt::Display for Takeover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Takeover::EarlierRelease => f.write_str(
                "an earlier release has run in this directory, or the files in Temp were deleted: the start forgets what it knew of the other members' directories",
            ),
            Takeover::Legacy => f.write_str(
                "a legacy program has run in this directory: the start takes its logs and checkpoints as they are, and learns the \
                 identity of the set from the other members",
            ),
            Takeover::MadeCheckpoint(decree) => write!(
                f,
                "{} was made with SaveCheckpoint: the start takes it as the operator's word, and gives up any later decree that no \
                 running member has",
                FileName::Checkpoint(*decree)
            ),
        }
    }
}

impl Takeover {
    /// Examines a directory. Only reads.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn find(disk: &dyn Disk, dir: &Path) -> io::Result<Vec<Takeover>> {
        let listing = Listing::read(disk, dir)?;
        let mut found = Vec::new();
        if signs(disk, dir)? == (false, true) {
            // No legacy program starts beside the guard.
            let is_ours = listing.has(LEGACY_GUARD_FILE)
                || !has_outrun_progress(&listing)
                || is_by_earlier_release(disk, dir)?;
            found.push(if is_ours { Takeover::EarlierRelease } else { Takeover::Legacy });
        }
        let is_continued = |made: &Decree| {
            listing.logs.iter().any(|log| log > made && listing.size(FileName::Log(*log)) > 0)
        };
        // The backup of a store has such a header too. A restored set waits for all its members.
        let is_restored = || matches!(IdentityAtStart::read(disk, dir), IdentityAtStart::NewSet(_));
        let made = unmarked_made_checkpoint(disk, dir, &listing)?.filter(|_| !is_restored());
        let is_whole = |made: &Decree| {
            let opened = CheckpointReader::open(disk, &dir.join(FileName::Checkpoint(*made).to_string()));
            opened.and_then(|mut reader| reader.verify_rest()).is_ok()
        };
        found.extend(made.filter(|made| !is_continued(made) && is_whole(made)).map(Takeover::MadeCheckpoint));
        Ok(found)
    }

    /// Whether the progress file is void.
    #[must_use]
    pub fn voids_progress(self) -> bool {
        self != Takeover::EarlierRelease
    }

    fn correct(self, record: &mut DirectoryRecord) {
        record.members.clear();
        if self.voids_progress() {
            record.past = Past::default();
        }
        if let Takeover::MadeCheckpoint(made) = self {
            // `is_made` has seen this ballot number in its header.
            record.past.founded_at = Some((made.next(), 1));
        }
        if let (Takeover::Legacy, Some(set)) = (self, record.identity.claim.settled) {
            // As a proposal it comes back, unless the others have settled on another identity.
            let proposal = Some(SetProposal { ballot: Ballot::EMPTY, set, accepted: true });
            record.identity = record.identity.claiming(SetClaim { settled: None, proposal }, 0);
        }
    }
}

/// Whether a log or checkpoint was written well after the progress file. This library keeps that up with the log, so a file that is
/// missing in `Temp` is not the only evidence.
fn has_outrun_progress(listing: &Listing) -> bool {
    let progress = listing.entries.iter().find(|entry| entry.name == PROGRESS_FILE);
    let history = listing.entries.iter().filter(|entry| FileName::parse(&entry.name).is_some());
    progress
        .zip(history.map(|entry| entry.modified).max())
        .is_some_and(|(progress, written)| written > progress.modified + LAG)
}

/// Whether `Temp` has the file, and the directory.
fn signs(disk: &dyn Disk, dir: &Path) -> io::Result<(bool, bool)> {
    let entries = match disk.list(&dir.join(TEMP_DIRECTORY)) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            Vec::new()
        }
        listed => listed?,
    };
    let has = |name| entries.iter().any(|entry| entry.name == name);
    Ok((has(SIGN_FILE), has(SIGN_DIRECTORY)))
}

/// The newest checkpoint, if a tool has made it. A replica marks it as a copy when it first has it, so it counts once.
fn unmarked_made_checkpoint(disk: &dyn Disk, dir: &Path, listing: &Listing) -> io::Result<Option<Decree>> {
    let Some(&decree) = listing.checkpoints.last().filter(|decree| !listing.has(&copy_mark(**decree))) else {
        return Ok(None);
    };
    // The start reports a checkpoint that cannot be read.
    let header = disk
        .open(&dir.join(FileName::Checkpoint(decree).to_string()), OpenMode::Read)
        .map_err(CheckpointError::from)
        .and_then(|file| read_header(&*file, file.size()?));
    Ok(header.is_ok_and(|(header, _)| is_made(&header)).then_some(decree))
}

impl Directory {
    /// Corrects this library's files at the start of a replica, and returns why. After a crash the next start finds the same.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn take_over(&self) -> io::Result<Vec<Takeover>> {
        let (disk, dir) = (&*self.disk, self.path());
        let found = Takeover::find(disk, dir)?;
        for takeover in &found {
            // The start deals with a damaged file.
            if let Ok(Some(mut record)) = read_record(disk, dir) {
                takeover.correct(&mut record);
                self.write_record(&record)?;
            }
            match takeover {
                Takeover::EarlierRelease => {}
                Takeover::Legacy => self.remove_durably(PROGRESS_FILE)?,
                // In an empty directory it may only seed a wiped member, which has to ask the others as usual.
                Takeover::MadeCheckpoint(_) if self.progress()? == Progress::default() => {}
                Takeover::MadeCheckpoint(_) => self.forget_loss().and_then(|()| vouch(disk, dir))?,
            }
        }
        if let Some(made) = unmarked_made_checkpoint(disk, dir, &Listing::read(disk, dir)?)? {
            self.replace(&copy_mark(made), &[])?;
        }
        // A full disk may refuse the first signs. Without the directory, they only show nothing.
        self.sign().or_else(|error| if signs(disk, dir)? == (false, true) { Err(error) } else { Ok(()) })?;
        Ok(found)
    }

    /// The directory is a copy from another member. Nothing that it says about that member's right to vote counts for this one.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn disown(&self) -> io::Result<()> {
        self.remove_durably(VOUCH_FILE)?;
        self.replace(PROGRESS_FILE, &self.progress()?.without_newest().encode())?;
        let promised = read_promise(&*self.disk, self.path()).unwrap_or_default().promised;
        let lost = Promise { promised, relearn: Some(Promise::all_lost(0)) };
        self.guarded(|| self.replace(PROMISE_FILE, &lost.encode()))
    }

    fn sign(&self) -> io::Result<()> {
        let (disk, temp) = (&*self.disk, self.path().join(TEMP_DIRECTORY));
        let (has_file, has_directory) = signs(disk, self.path())?;
        if !has_file {
            disk.open(&temp.join(SIGN_FILE), OpenMode::Create)?;
        }
        if !has_file || !has_directory {
            disk.sync_dir(&temp)?;
            disk.create_dir(&temp.join(SIGN_DIRECTORY))?;
            disk.sync_dir(&temp)?;
        }
        Ok(())
    }

    /// Empties `Temp` as the legacy library does, for its model.
    ///
    /// # Errors
    /// When the disk fails.
    #[doc(hidden)]
    pub fn start_as_legacy(&self) -> io::Result<()> {
        let temp = self.path().join(TEMP_DIRECTORY);
        match self.disk.remove(&temp.join(SIGN_FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| self.disk.sync_dir(&temp)),
        }
    }
}
