//! Detects whether another program or an operator has changed a directory since this library last started
//! there, and corrects the files that are now out of date [V7-48].
//!
//! Until a set uses pipelining, a replica records each new highest ballot in its identity file before it logs
//! that ballot. A higher ballot in the log therefore proves that another program wrote the log.
//!
//! This check misses a program that runs without raising the ballot, so only the progress file relies on it.
//! In a directory where a legacy program may run, the set's identity is provisional, and the other facts in
//! the identity file are valid only for one specific checkpoint.
//!
//! The *progress file* records how far the log has reached, so a stale one would be mistaken for a loss of
//! data. The *identity file* holds the set's identity, and what this replica knows of the other members.

use std::fmt;
use std::io;
use std::path::Path;

use super::identity::{IdentityAtStart, read_record};
use super::progress::{LastWriter, last_writer, vouch};
use crate::checkpoint_reader::{CheckpointError, CheckpointReader, read_header};
use crate::directory::{Directory, Listing, read_promise};
use crate::disk::{Disk, OpenMode};
use crate::format::{
    DirectoryRecord, FileName, LEGACY_GUARD_FILE, LogScanner, PROGRESS_FILE, PROMISE_FILE, Past, Progress,
    Promise, Step, VOUCH_FILE, copy_mark, read_exact_at,
};
use crate::rewrite::is_made;
use crate::types::{Ballot, Decree, SetClaim, SetProposal};
use crate::wire::Checksum;

/// The number of bytes at the start and at the end of a checkpoint file that go into the file's fingerprint.
const FINGERPRINT_BYTES: usize = 4096;

/// The name of a marker file that an old directory may have in `Temp`. It says nothing to a replica.
pub const SIGN_FILE: &str = "rsl.ours";
/// The name of a marker directory beside [`SIGN_FILE`].
pub const SIGN_DIRECTORY: &str = "rsl.signed";

/// A reason why this library's files in a directory are stale. The `Display` text says how a starting replica
/// corrects them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Takeover {
    /// An earlier release of this library has run in this directory. It kept the files up to date, except for
    /// the members' generation numbers. A member's generation rises whenever that member regains its right to
    /// vote.
    EarlierRelease,
    /// A legacy program has run in this directory. Meanwhile an operator may have replaced the logs and
    /// checkpoints, and the members may have agreed on a different set identity.
    Legacy,
    /// An operator has created the checkpoint of this decree with a tool, and no replica has started from it
    /// yet.
    MadeCheckpoint(Decree),
    /// The newest checkpoint differs from the checkpoint recorded in the identity file, and a legacy program
    /// may have run here.
    OtherCheckpoint,
}

impl fmt::Display for Takeover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Takeover::EarlierRelease => f.write_str(
                "an earlier release has run in this directory: the start forgets what it knew of the other members' directories",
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
            Takeover::OtherCheckpoint => f.write_str(
                "this library has no record of the newest checkpoint: the start begins the hash of the history there, and forgets what \
                 it knew of the other members' directories",
            ),
        }
    }
}

impl Takeover {
    /// Returns the reasons, if any, why this library's files in `dir` are stale. No file is modified.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn find(disk: &dyn Disk, dir: &Path) -> io::Result<Vec<Takeover>> {
        let listing = Listing::read(disk, dir)?;
        let mut found = Vec::new();
        match last_writer(disk, dir)? {
            LastWriter::Early => found.push(Takeover::EarlierRelease),
            // Look for signs of a legacy program only if `LEGACY_GUARD_FILE` is absent, because that file
            // prevents such a program from starting.
            LastWriter::This
                if !listing.has(LEGACY_GUARD_FILE) && has_foreign_ballot(disk, dir, &listing) =>
            {
                found.push(Takeover::Legacy)
            }
            LastWriter::This | LastWriter::Unknown => {}
        }
        if let Some(decree) = unmarked_made_checkpoint(disk, dir, &listing)?
            && is_new_starting_point(disk, dir, &listing, decree)
        {
            found.push(Takeover::MadeCheckpoint(decree));
        }
        // The reasons that void the progress file also drop all that `OtherCheckpoint` would drop.
        let is_progress_void = found.iter().any(|takeover| takeover.voids_progress());
        if !is_progress_void && expects_other_checkpoint(disk, dir, &listing) {
            found.push(Takeover::OtherCheckpoint);
        }
        Ok(found)
    }

    /// Whether this kind of outside change to the directory invalidates the progress file.
    #[must_use]
    pub(crate) fn voids_progress(self) -> bool {
        matches!(self, Takeover::Legacy | Takeover::MadeCheckpoint(_))
    }

    /// Removes from the identity file's contents what this change to the directory has made unreliable.
    fn correct(self, record: &mut DirectoryRecord) {
        // The generations of the other members are out of date after every kind of change.
        record.members.clear();
        if self == Takeover::Legacy {
            record.is_provisional = true;
        }
        if self == Takeover::OtherCheckpoint {
            record.past.history.clear();
            // The other members may have returned to the legacy library too.
            record.past.releases.clear();
        }
        if self.voids_progress() {
            // Keep the highest ballot. If the replica crashes before it deletes the progress file, it needs
            // that ballot to detect again that another program has used the directory.
            let highest_ballot = record.past.highest_ballot;
            record.past = Past::default();
            record.past.highest_ballot = highest_ballot;
        }
        if let Takeover::MadeCheckpoint(made) = self {
            // A new set starts from the vote in the checkpoint's header. `is_made` has checked its ballot.
            let ballot_number = 1;
            record.past.founded_at = Some((made.next(), ballot_number));
        }
        if let (Takeover::Legacy, Some(set)) = (self, record.identity.claim.settled) {
            // Treat the set's identity as only proposed, and no longer as agreed. The members will agree on
            // it again, unless they have meanwhile agreed on another identity.
            let proposal = Some(SetProposal { ballot: Ballot::EMPTY, set, accepted: true });
            let no_settling_time = 0;
            record.identity =
                record.identity.claiming(SetClaim { settled: None, proposal }, no_settling_time);
        }
    }
}

/// Whether an operator wants the replica to start from the checkpoint of `decree`, which a tool has made.
/// That checkpoint must be intact, and no log may continue from it.
fn is_new_starting_point(disk: &dyn Disk, dir: &Path, listing: &Listing, decree: Decree) -> bool {
    // Skip a directory that was restored from a backup, because a restored set must wait for all its members.
    // The identity file is needed to detect this case. By its header alone, the backup of a state on disk
    // looks like a checkpoint that an operator created.
    let is_restored = matches!(IdentityAtStart::read(disk, dir), IdentityAtStart::NewSet(_));
    let is_continued = listing.logs.iter().any(|log| *log > decree && listing.size(FileName::Log(*log)) > 0);
    if is_restored || is_continued {
        return false;
    }
    let opened = CheckpointReader::open(disk, &dir.join(FileName::Checkpoint(decree).to_string()));
    opened.and_then(|mut reader| reader.verify_rest()).is_ok()
}

/// Whether the identity file is provisional, and holds the fingerprint of another checkpoint than the newest.
fn expects_other_checkpoint(disk: &dyn Disk, dir: &Path, listing: &Listing) -> bool {
    let Ok(Some(record)) = read_record(disk, dir) else { return false };
    let newest = listing.checkpoints.last().copied();
    record.is_provisional && record.checkpoint != checkpoint_fingerprint(disk, dir, newest)
}

/// Returns a fingerprint that distinguishes checkpoints of the same decree, or 0 if the checkpoint is missing
/// or unreadable. The fingerprint covers the file's size and its first and last bytes. Those bytes include
/// the next vote and the checksum of the last block.
#[must_use]
pub fn checkpoint_fingerprint(disk: &dyn Disk, dir: &Path, decree: Option<Decree>) -> u64 {
    let read = |decree| -> io::Result<u64> {
        let file = disk.open(&dir.join(FileName::Checkpoint(decree).to_string()), OpenMode::Read)?;
        let size = file.size()?;
        let mut sample =
            vec![0; usize::try_from(size).map_or(FINGERPRINT_BYTES, |size| size.min(FINGERPRINT_BYTES))];
        let mut sum = Checksum::new();
        sum.update(&size.to_le_bytes());
        for offset in [0, size - sample.len() as u64] {
            read_exact_at(&*file, offset, &mut sample)?;
            // Reverse the bytes before checksumming them. In file order, a block and its stored checksum
            // would cancel each other out in `sum`.
            sample.reverse();
            sum.update(&sample);
        }
        Ok(sum.value())
    };
    decree.and_then(|decree| read(decree).ok()).unwrap_or(0)
}

/// Returns whether the newest log contains a ballot above every ballot that this library has recorded.
/// Another program must then have written the log. Returns false if a file cannot be read.
fn has_foreign_ballot(disk: &dyn Disk, dir: &Path, listing: &Listing) -> bool {
    find_foreign_ballot(disk, dir, listing).is_some()
}

fn find_foreign_ballot(disk: &dyn Disk, dir: &Path, listing: &Listing) -> Option<Ballot> {
    let open = |name: FileName| disk.open(&dir.join(name.to_string()), OpenMode::Read).ok();
    let record = read_record(disk, dir).ok()??;
    let recorded = record.past.highest_ballot?;
    let promise = read_promise(disk, dir).ok()?;
    let mut highest_known = recorded.max(promise.promised.id);
    if let Some(newest) = listing.checkpoints.last() {
        // If the checkpoint was copied from another member, its ballots are no sign of another program. A
        // replica logs those ballots itself when it starts from that checkpoint.
        let file = open(FileName::Checkpoint(*newest))?;
        let (header, _) = read_header(&*file, file.size().ok()?).ok()?;
        if header.member != record.identity.member {
            highest_known = highest_known.max(header.promised.id).max(header.next_vote.ballot().id);
        }
    }

    let mut logs = listing.logs.iter().map(|log| FileName::Log(*log));
    let newest_log = open(logs.rfind(|log| listing.size(*log) > 0)?)?;
    let mut scanner = LogScanner::new(&*newest_log).ok()?.without_copies();
    while let Step::Record { record, .. } = scanner.step().ok()? {
        let ballot = record.position().ballot;
        if ballot.id > highest_known {
            return Some(ballot);
        }
    }
    None
}

/// Returns the decree of the newest checkpoint if a tool created that checkpoint and no replica has seen it
/// yet. A replica marks such a checkpoint as a copy on first sight, so it is reported only once.
fn unmarked_made_checkpoint(disk: &dyn Disk, dir: &Path, listing: &Listing) -> io::Result<Option<Decree>> {
    let Some(&decree) = listing.checkpoints.last() else { return Ok(None) };
    if listing.has(&copy_mark(decree)) {
        return Ok(None);
    }
    // An unreadable checkpoint is reported later during startup.
    let header = disk
        .open(&dir.join(FileName::Checkpoint(decree).to_string()), OpenMode::Read)
        .map_err(CheckpointError::from)
        .and_then(|file| read_header(&*file, file.size()?));
    let is_made_by_tool = header.is_ok_and(|(header, _)| is_made(&header));
    Ok(if is_made_by_tool { Some(decree) } else { None })
}

impl Directory {
    /// Corrects this library's out-of-date files at startup, and returns why they were out of date. If a
    /// crash interrupts the call, the next call finds the same reasons.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn take_over(&self) -> io::Result<Vec<Takeover>> {
        let disk = &*self.disk;
        let dir = self.path();
        let found = Takeover::find(disk, dir)?;
        for takeover in &found {
            // A damaged identity file is handled elsewhere during startup.
            if let Ok(Some(mut record)) = read_record(disk, dir) {
                takeover.correct(&mut record);
                // The corrected facts hold for the newest checkpoint. After `EarlierRelease`, the old
                // fingerprint stays, so that a different checkpoint is still found as `OtherCheckpoint`.
                if record.is_provisional && *takeover != Takeover::EarlierRelease {
                    let newest = Listing::read(disk, dir)?.checkpoints.last().copied();
                    record.checkpoint = checkpoint_fingerprint(disk, dir, newest);
                }
                self.write_record(&record)?;
            }
            match takeover {
                Takeover::EarlierRelease | Takeover::OtherCheckpoint => {}
                Takeover::Legacy => self.remove_durably(PROGRESS_FILE)?,
                // Do not vouch for a member whose progress file is missing or records nothing. Its disk may
                // have been wiped, and the checkpoint may have been placed there only as a starting point.
                // Such a member must ask the other members before it votes, as usual.
                Takeover::MadeCheckpoint(_) if self.progress()? == Progress::default() => {}
                // The operator wants this member to vote with the checkpoint, whatever it has lost.
                Takeover::MadeCheckpoint(_) => {
                    self.forget_loss()?;
                    vouch(disk, dir)?;
                }
            }
        }
        // Mark the checkpoint last, because `find` no longer reports it afterwards.
        if let Some(made) = unmarked_made_checkpoint(disk, dir, &Listing::read(disk, dir)?)? {
            self.replace(&copy_mark(made), &[])?;
        }
        Ok(found)
    }

    /// Marks the log as incomplete in a directory that was copied from another member, so that this member
    /// does not inherit the other member's right to vote.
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
}
