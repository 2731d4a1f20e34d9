//! Creates a new replica set from the surviving directories of an old set: `rsl recover` and
//! `rsl convert --members`.
//!
//! Recovery modifies no existing record. It appends the records that a newly elected primary would log to
//! change the members. So the links between votes stay valid, and the new configuration number invalidates
//! all old promises, even on legacy members.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::checkpoint_reader::CheckpointReader;
use super::directory::{Directory, Listing};
use super::disk::{Disk, OpenMode};
use super::history::{History, open_log, owner, require_equal, wrong_result};
use super::plan::PlannedStart;
use crate::format::{FileName, Record, copy_mark, read_exact_at};
use crate::types::{Ballot, Decree, MemberId, MemberSet, Node, ProtocolVersion};
use crate::wire::{EncodeError, Header, Link, Vote, VoteContent};

/// The number of bytes that are copied at a time.
const PIECE: usize = 1024 * 1024;

/// A surviving member directory of an old set, from which a replica could start.
#[derive(Debug)]
pub struct Survivor {
    path: PathBuf,
    history: History,
}

impl Survivor {
    /// Reads a directory as a starting replica would. For `usable`, see [`plan()`](super::plan()).
    ///
    /// # Errors
    /// When no replica would start there, or a journal has records that the logs lack.
    pub(crate) fn examine(
        disk: &Arc<dyn Disk>,
        path: &Path,
        usable: &mut dyn FnMut(&mut CheckpointReader) -> bool,
    ) -> io::Result<Survivor> {
        if super::journal::missing_from_logs(&**disk, path)? > 0 {
            return Err(io::Error::other("the newest records are only in the journal"));
        }
        let member = owner(&**disk, path);
        // The files do not record whether the log was preallocated with zeroes, so try to read it first as an
        // ordinary log and then as a preallocated one.
        let history = History::read(disk, path, member, usable)
            .or_else(|error| History::read_over_zeroes(disk, path, member, usable).map_err(|_| error))?;
        Ok(Survivor { path: path.to_owned(), history })
    }

    /// The directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The state that a replica would start with in this directory.
    #[must_use]
    pub const fn start(&self) -> &PlannedStart {
        &self.history.start
    }

    /// Selects the surviving member directory that holds every chosen vote found in any of `survivors`.
    ///
    /// Executed decrees are always chosen. So a directory qualifies if it has the highest executed decree, or
    /// if its votes continue from the state at that decree. All qualifying directories are in the same
    /// configuration, so their ballots can be compared. The one with the newest vote wins, as in an
    /// election [V7-16].
    #[must_use]
    pub(crate) fn best(survivors: &[Survivor]) -> Option<&Survivor> {
        let highest_executed = survivors.iter().map(|survivor| survivor.start().executed).max()?;
        let next = highest_executed.next();
        // The votes that are known to follow the most advanced state.
        let mut successors: Vec<&Vote> = Vec::new();
        for survivor in survivors.iter().filter(|survivor| survivor.start().executed == highest_executed) {
            // Prefer the next vote stored in the checkpoint. If the checkpoint was copied from another
            // member, the log may hold a stale vote from a deposed primary instead.
            let history = &survivor.history;
            let in_checkpoint = history.saved_next.as_ref().filter(|vote| vote.decree() == next);
            successors.extend(in_checkpoint.or(history.vote_at(next)));
        }
        // Two votes with the same link follow the same history.
        let continues =
            |vote: &Vote| vote.is_linked() && successors.iter().any(|known| known.link() == vote.link());
        let has_all_chosen = |survivor: &&Survivor| {
            survivor.start().executed == highest_executed
                || survivor.history.vote_at(next).is_some_and(continues)
        };
        survivors.iter().filter(has_all_chosen).max_by_key(|survivor| {
            let PlannedStart { accepted, relearn, .. } = survivor.start();
            // Between equal votes, prefer a directory that has lost nothing.
            let is_fully_replayed = survivor.history.incomplete_replay().is_none();
            let has_no_recorded_loss = relearn.is_none();
            (accepted.ballot(), accepted.decree(), is_fully_replayed, has_no_recorded_loss)
        })
    }

    /// Returns the reason, if any, why a new set with `members` cannot be created from this directory.
    #[must_use]
    pub fn problem(&self, members: &[Node]) -> Option<String> {
        let set = MemberSet { nodes: members.to_vec(), ..MemberSet::default() };
        let unusable = set.verify(self.history.version.unwrap_or(ProtocolVersion::V6)).err();
        self.history.incomplete_replay().or(unusable.map(|error| error.to_string()))
    }

    /// Creates the directory `to` for a member of a new set, and verifies it as a starting replica would. The
    /// result is the same for all members. Every vote in this surviving directory is treated as committed,
    /// and one extra decree changes the members. Files of versions 1 and 2 hold no member list, so for them
    /// the list must be supplied at startup.
    ///
    /// # Errors
    /// When the disk fails, the verification fails, or (as `InvalidInput`) [`problem`](Self::problem) finds a
    /// problem.
    pub(crate) fn make_member(&self, disk: &Arc<dyn Disk>, to: &Path, members: &[Node]) -> io::Result<()> {
        if let Some(problem) = self.problem(members) {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, problem));
        }
        let directory = Directory::open(Arc::clone(disk), to).map_err(io::Error::other)?;
        if Listing::read(&**disk, to)?.history().next().is_some() {
            return Err(io::Error::new(
                io::ErrorKind::AlreadyExists,
                format!("{} has a history", to.display()),
            ));
        }
        self.copy_into(&directory)?;
        let (recovered, mut log) = open_log(&directory, MemberId::EMPTY, self.history.version)?;
        let records = match self.history.version {
            // Only version 3 and later can log a change of the members.
            Some(version) if version.has_configuration() => self
                .reconfiguration_records(members, version, recovered.promised)
                .map_err(io::Error::other)?,
            _ => Vec::new(),
        };
        log.without_zeroes();
        for record in &records {
            log.append(record, None).map_err(io::Error::other)?;
        }
        log.flush().map_err(io::Error::other)?;
        log.close()?;
        directory.forget_loss()?;

        let changed_at = records.last().map(|decision| decision.position().decree);
        self.check(disk, to, members, changed_at).map_err(wrong_result)
    }

    /// Durably copies the files that a starting replica reads. The promise and progress files are left out,
    /// because they concern the old members. Those members are gone, and a replica that waited for them would
    /// never vote.
    fn copy_into(&self, directory: &Directory) -> io::Result<()> {
        let start = self.start();
        let checkpoint = start.checkpoint.map(|info| (FileName::Checkpoint(info.decree), info.size));
        let logs = start.logs.iter().map(|log| (FileName::Log(log.name), log.len));
        let mut piece = vec![0; PIECE];
        for (name, length) in checkpoint.into_iter().chain(logs) {
            let from = directory.disk.open(&self.path.join(name.to_string()), OpenMode::Read)?;
            let to = directory.disk.open(&directory.file(name), OpenMode::Create)?;
            for offset in (0..length).step_by(PIECE) {
                let piece = &mut piece[..usize::try_from(length - offset).unwrap_or(PIECE).min(PIECE)];
                read_exact_at(&*from, offset, piece)?;
                to.write_at(offset, piece)?;
            }
            to.sync()?;
        }
        // Mark the checkpoint as copied from another member. Every member then replays the directory in the
        // same way, whether or not the checkpoint's header has that member's id [V7-21].
        if let Some(checkpoint) = start.checkpoint {
            directory.replace(&copy_mark(checkpoint.decree), &[])?;
        }
        directory.disk.sync_dir(directory.path())
    }

    /// Builds the records that a new primary would log to commit the pending votes and then change the
    /// members. The records use a ballot higher than `promised`.
    fn reconfiguration_records(
        &self,
        members: &[Node],
        version: ProtocolVersion,
        promised: Ballot,
    ) -> Result<Vec<Record>, EncodeError> {
        let PlannedStart { accepted, voting_configuration, .. } = self.start();
        let owner = members.first().map_or(MemberId::EMPTY, |node| node.id);
        let mut ballot = Ballot::new(promised.max(accepted.ballot()).id.saturating_add(1), owner);
        let mut number = voting_configuration.number.max(accepted.header().configuration);
        // The payload of a linked vote names the last chosen decree.
        let header = |decree: Decree, number, ballot, is_linked: bool| Header {
            payload: if is_linked { decree.previous().0 } else { 0 },
            ..Header::new(version, owner, decree, number, ballot)
        };
        let decision = |vote: &Vote| {
            Record::Decision(Header::new(
                version,
                owner,
                vote.decree(),
                vote.header().configuration,
                vote.ballot(),
            ))
        };
        // 1. Propose the newest accepted vote again under the new ballot.
        let reproposal_header = header(accepted.decree(), number, ballot, accepted.is_linked());
        let is_placeholder = accepted.ballot() == Ballot::EMPTY;
        let mut last = if is_placeholder {
            Vote::new(reproposal_header, &VoteContent::default())?
        } else {
            accepted.repropose(reproposal_header, accepted.cookie().clone())?
        };
        let mut records = vec![Record::Vote(last.clone())];
        let mut cookie = voting_configuration.members.cookie.clone();
        // 2. If that vote is a reconfiguration, decide it, and begin its configuration with an empty vote.
        if let Some(proposed) = accepted.reconfiguration() {
            cookie = proposed.cookie.clone();
            records.push(decision(&last));
            // Add 2 to the ballot number, because the Decision record has already raised the promised ballot
            // by 1 [PROTO-73].
            number = number.saturating_add(1);
            ballot = Ballot::new(ballot.id.saturating_add(2), owner);
            let unlinked_header = Header::new(version, owner, last.decree().next(), number, ballot);
            last = Vote::new(unlinked_header, &VoteContent::default())?;
            records.push(Record::Vote(last.clone()));
        }
        // 3. Propose and decide the change to the new members.
        let link = if last.link().is_some() { Some(Link::to(&last)) } else { None };
        let set = Arc::new(MemberSet { nodes: members.to_vec(), cookie });
        let content = VoteContent { reconfiguration: Some(set), ..VoteContent::default() };
        let change =
            Vote::with_link(header(last.decree().next(), number, ballot, link.is_some()), &content, link)?;
        let decided = decision(&change);
        records.extend([Record::Vote(change), decided]);
        Ok(records)
    }

    /// Verifies a new directory by reading it as a starting replica would. `changed_at` is the decree of the
    /// appended membership change, if any.
    fn check(
        &self,
        disk: &Arc<dyn Disk>,
        dir: &Path,
        members: &[Node],
        changed_at: Option<Decree>,
    ) -> io::Result<()> {
        let written = History::of_new_member(disk, dir, MemberId::EMPTY)?;
        let Some(decree) = changed_at else { return written.require_same_as(&self.history) };
        require_equal("the last executed decree", written.start.executed, decree)?;
        require_members(&written.start.voting_configuration.members, members)?;
        written.require_contents_of(&self.history)
    }
}

/// Fails unless `found` has exactly the members in `expected`. Compares each member's id, IP address and
/// packet port. The other stored ports are ignored, because they depend on the version of the file.
pub(super) fn require_members(found: &MemberSet, expected: &[Node]) -> io::Result<()> {
    let named =
        |nodes: &[Node]| -> Vec<_> { nodes.iter().map(|node| (node.id, node.ip, node.rsl_port)).collect() };
    require_equal("the list of members", named(&found.nodes), named(expected))
}
