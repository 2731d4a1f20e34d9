//! Implements `rsl convert`, which changes the files of a stopped replica so that they work with another
//! protocol version, with other members, or with the legacy library.
//!
//! `plan` reads the directory, and lists the changes and the problems. `perform` makes the changes, and then
//! checks that a replica would start with the same history as before. With other members, the directory
//! begins a *new set*, which gets an identity of its own.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::checkpoint_reader::CheckpointReader;
use super::directory::{Directory, LOSS_FILES, Listing};
use super::disk::{Disk, OpenMode};
use super::guard::LegacyBarrier;
use super::history::{History, must_learn, open_log, owner, require_equal, wrong_result};
use super::journal::{missing_from_logs, read_journal_mark, recover_from_journal};
use super::log_update::{LogUpdateError, cut_log, log_end, update_log};
use super::new_set::require_members;
use super::rewrite::{change_checkpoint, change_set, changed_header};
use super::right_to_vote::identity::{
    checksum_of_ids, difference, read_identity, read_lineage, write_lineage,
};
use super::right_to_vote::progress::read_progress;
use crate::format::{
    DEFUNCT_FILE, FileName, IDENTITY_FILE, JOURNAL_FILE, LEGACY_GUARD_FILE, Lineage, LogScanner,
    PROGRESS_FILE, Record, Step, Tail,
};
use crate::types::{Ballot, Decree, MemberId, MemberSet, Node, ProtocolVersion, SetId};
use crate::wire::{Header, Prepare, PrimaryCookie, Vote, checksum};

/// What is to be changed in a directory.
#[non_exhaustive]
pub struct Conversion<'a> {
    pub(super) disk: &'a Arc<dyn Disk>,
    pub(super) dir: &'a Path,
    /// Whether to truncate every log after its last record.
    pub truncate: bool,
    /// If set, the directory is converted for a new set that starts with these members.
    pub members: Option<Vec<Node>>,
    /// The protocol version to convert the checkpoints to.
    pub checkpoint_version: Option<ProtocolVersion>,
    /// Replacement member lists for reconfigurations in the log. Each list comes with the decree of its
    /// reconfiguration.
    pub log_members: Vec<(Decree, Vec<Node>)>,
}

impl fmt::Debug for Conversion<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Conversion").field("dir", &self.dir).finish_non_exhaustive()
    }
}

/// One change that a conversion makes to a file.
#[derive(Debug)]
enum Change {
    /// Truncates a log at the offset `at`. `tail` describes the removed bytes for the operator.
    Cut { log: Decree, at: u64, bytes: u64, tail: &'static str },
    /// Rewrites a checkpoint with these members, and in the version `to` if that is set.
    Checkpoint { decree: Decree, from: ProtocolVersion, to: Option<ProtocolVersion>, members: MemberSet },
    /// Replaces the members in a log's reconfigurations. `votes` is their number.
    Log { log: Decree, votes: usize },
    /// Writes a first record to the log that follows the checkpoint.
    FirstRecord(Decree),
    /// Removes a file that applies only to the old set.
    RemoveOldSetFile(&'static str),
    /// Replaces the identity of the old set with that of the new set.
    NewSet(Lineage),
    /// Removes the guard file, which keeps a legacy program from starting.
    RemoveGuard,
    /// Copies the journal's records into the logs, and detaches the directory from the journal.
    DetachJournal,
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Change::Cut { log, at, bytes, tail } => {
                write!(f, "{}: {bytes} bytes of {tail} cut at {at}", FileName::Log(*log))
            }
            Change::Checkpoint { decree, from, to, members } => {
                let name = FileName::Checkpoint(*decree);
                let count = members.nodes.len();
                write!(f, "{name}: version {from} to {}, {count} members", to.unwrap_or(*from))
            }
            Change::Log { log, votes } => {
                write!(f, "{}: members of {votes} reconfiguration votes", FileName::Log(*log))
            }
            Change::DetachJournal => {
                write!(f, "{JOURNAL_FILE}: removed, the logs have all records of the journal")
            }
            Change::RemoveGuard => write!(f, "{LEGACY_GUARD_FILE}: removed, a legacy replica may start here"),
            Change::FirstRecord(log) => write!(f, "{}: started", FileName::Log(*log)),
            Change::NewSet(lineage) => {
                write!(f, "{IDENTITY_FILE}: replaced, the directory begins the new set {}", lineage.set)
            }
            Change::RemoveOldSetFile(name) => write!(f, "{name}: removed, the directory begins a new set"),
        }
    }
}

/// The changes that a [`Conversion`] will make, and any problems that prevent the conversion.
#[derive(Debug, Default)]
pub struct ConversionPlan {
    changes: Vec<Change>,
    /// The replacement member list for each reconfiguration in the log, by decree.
    reconfigurations: BTreeMap<Decree, MemberSet>,
    /// The state and the log entries that a replica would restore before the conversion. `None` if the
    /// conversion only detaches the directory from its journal.
    before: Option<History>,
    /// What prevents the conversion, one line for each problem.
    pub problems: Vec<String>,
}

impl ConversionPlan {
    /// Describes the planned changes, one line for each.
    #[must_use]
    pub fn changes(&self) -> Vec<String> {
        self.changes.iter().map(ToString::to_string).collect()
    }
}

impl<'a> Conversion<'a> {
    /// Creates a conversion with no options set. It only moves entries from the journal to the logs, so that
    /// the directory no longer needs the journal.
    #[must_use]
    pub fn new(disk: &'a Arc<dyn Disk>, dir: &'a Path) -> Conversion<'a> {
        Conversion {
            disk,
            dir,
            truncate: false,
            members: None,
            checkpoint_version: None,
            log_members: Vec::new(),
        }
    }

    /// Checks all files and returns the changes that the conversion would make. Writes nothing.
    ///
    /// # Errors
    /// When the disk fails.
    pub(crate) fn plan(&self) -> io::Result<ConversionPlan> {
        let mut plan = ConversionPlan::default();
        if read_journal_mark(&**self.disk, self.dir)?.is_some() {
            // Detach the journal first. Otherwise a replica that starts later would repeat the journal's
            // writes in logs that have changed.
            plan.changes.push(Change::DetachJournal);
            if self.changes_history() && missing_from_logs(&**self.disk, self.dir)? > 0 {
                plan.problems.push("the newest records are only in the journal".to_owned());
            }
        }
        let listing = Listing::read(&**self.disk, self.dir)?;
        // Remove the guard file, which keeps legacy programs from starting, only if it is known to be
        // unnecessary. If any file cannot be read, the guard file stays.
        if listing.has(LEGACY_GUARD_FILE) && matches!(LegacyBarrier::find(&**self.disk, self.dir), Ok(None)) {
            plan.changes.push(Change::RemoveGuard);
        }
        if !self.changes_history() {
            return Ok(plan);
        }
        let history = match History::of_owner(self.disk, self.dir) {
            Ok(history) => history,
            Err(error) => {
                return Ok(ConversionPlan {
                    problems: vec![format!("this library does not start: {error}")],
                    ..plan
                });
            }
        };
        if self.truncate {
            for log in &listing.logs {
                self.plan_cut(*log, &mut plan);
            }
            self.check_for_lost_votes(&history, &mut plan)?;
        }
        let replaces_members = self.begins_new_set() || !self.log_members.is_empty();
        if replaces_members {
            let is_read = |log: Decree| history.start.logs.iter().any(|file| file.name == log);
            self.plan_log_members(&listing.logs, &is_read, &mut plan)?;
        }
        if self.begins_new_set() || self.checkpoint_version.is_some() {
            for decree in &listing.checkpoints {
                self.plan_checkpoint(*decree, &mut plan);
            }
        }
        if let Some(members) = &self.members {
            self.plan_new_set(members, &history, &listing, &mut plan);
        }
        // A new set begins without the files that record a loss, and a rewritten log without its damaged end.
        // The member would then vote at once, in place of one that has the lost entries [HARD-395].
        if replaces_members && plan.problems.is_empty() && must_learn(self.disk, self.dir)? {
            plan.problems.push(
                "this member may lack log entries that it has acknowledged: move its directory aside, and let it \
                 copy the data from the others (see docs/RECOVERY.md#a-member-has-moved). If no other directory \
                 can be converted, use `rsl recover`"
                    .to_owned(),
            );
        }
        plan.before = Some(history);
        Ok(plan)
    }

    /// Refuses a truncation if log entries are missing. Afterwards, a legacy replica would not notice the
    /// loss and would vote.
    fn check_for_lost_votes(&self, history: &History, plan: &mut ConversionPlan) -> io::Result<()> {
        let last_decree = history.start.accepted.decree();
        let reached = read_progress(&**self.disk, self.dir)?.chosen;
        // A new set has a stricter check.
        if !self.begins_new_set() && last_decree < reached {
            plan.problems.push(format!(
                "the logs end at decree {last_decree}, but have reached beyond {reached} ({PROGRESS_FILE}): let this library learn the rest"
            ));
        }
        Ok(())
    }

    /// Plans the changes with which the directory begins a new set of `members`.
    fn plan_new_set(
        &self,
        members: &[Node],
        history: &History,
        listing: &Listing,
        plan: &mut ConversionPlan,
    ) {
        // With a checkpoint, the list is checked against the version of that file.
        if listing.checkpoints.is_empty() {
            let set = MemberSet { nodes: members.to_vec(), ..MemberSet::default() };
            let unusable = set.verify(history.version.unwrap_or(ProtocolVersion::V6)).err();
            plan.problems.extend(unusable.map(|error| error.to_string()));
        }

        let last_decree = history.start.accepted.decree();
        // Without a record after the checkpoint, a starting replica would conclude that its logs are lost,
        // and wait for the other members.
        if history.lacks_record() {
            plan.changes.push(Change::FirstRecord(last_decree));
        }

        // Give the new set an identity, or remove the identity file if the old set had none.
        match self.new_lineage(members, last_decree) {
            Some(lineage) => plan.changes.push(Change::NewSet(lineage)),
            None if listing.has(IDENTITY_FILE) => plan.changes.push(Change::RemoveOldSetFile(IDENTITY_FILE)),
            None => {}
        }
        for name in [DEFUNCT_FILE].into_iter().chain(LOSS_FILES) {
            if listing.has(name) {
                plan.changes.push(Change::RemoveOldSetFile(name));
            }
        }

        // A member that has diverged from the majority cannot begin a new set.
        plan.problems.extend(difference(&**self.disk, self.dir));
        if plan.problems.is_empty() {
            plan.problems.extend(history.incomplete_replay());
        }
    }

    /// Returns the lineage of the new set: its identity, and the sets that it was derived from. All member
    /// directories of the old set give the same result. Returns `None` if the old set has no identity. The
    /// new members then agree on an identity, as those of a legacy set do.
    fn new_lineage(&self, members: &[Node], fork: Decree) -> Option<Lineage> {
        let mut old = read_lineage(&**self.disk, self.dir).ok().flatten()?;
        let is_unused = read_identity(&**self.disk, self.dir).is_ok_and(|identity| identity.is_none());
        // If no replica has started since the last conversion, go back to the set's previous identity first.
        // Repeating a conversion then derives the same new identity.
        if is_unused && let Some(last) = old.forks.pop() {
            old.set = last.parent;
        }
        let parent = old.set.to_bytes();
        let set = SetId::derived(checksum(&parent), checksum_of_ids(&parent, members));
        Some(old.fork(set, fork))
    }

    const fn begins_new_set(&self) -> bool {
        self.members.is_some()
    }

    /// Whether the conversion does more than detach the directory from its journal.
    pub(super) fn changes_history(&self) -> bool {
        self.truncate
            || self.begins_new_set()
            || self.checkpoint_version.is_some()
            || !self.log_members.is_empty()
    }

    fn path(&self, name: FileName) -> PathBuf {
        self.dir.join(name.to_string())
    }

    fn plan_cut(&self, log: Decree, plan: &mut ConversionPlan) {
        let end = match log_end(&**self.disk, &self.path(FileName::Log(log))) {
            Ok(end) => end,
            Err(error) => return plan.problems.push(error.to_string()),
        };
        let tail = match &end.tail {
            Tail::Clean => return,
            Tail::Zeros => "zeroes",
            Tail::PartialPage { .. } => "a part of a page",
            Tail::Torn(_) | Tail::Headless => "a torn record",
            Tail::Damaged(record) => {
                let name = FileName::Log(log);
                let decree = record.header.decree;
                return plan.problems.push(format!(
                    "{name} at {}: the last record (decree {decree}) is complete but damaged; it may have been acknowledged",
                    end.offset
                ));
            }
        };
        plan.changes.push(Change::Cut { log, at: end.offset, bytes: end.size - end.offset, tail });
    }

    /// Plans to replace the members in logged reconfigurations, which would otherwise bring the old members
    /// back when they are replayed. `is_read` selects the logs that a restarting replica reads. Damage in
    /// other logs is ignored.
    fn plan_log_members(
        &self,
        logs: &[Decree],
        is_read: &dyn Fn(Decree) -> bool,
        plan: &mut ConversionPlan,
    ) -> io::Result<()> {
        for &log in logs {
            let ignores_damage = self.log_members.is_empty() && !is_read(log);
            self.plan_members_in_log(log, ignores_damage, plan)?;
        }
        for (decree, _) in &self.log_members {
            if !plan.reconfigurations.contains_key(decree) {
                plan.problems.push(format!("no log has a reconfiguration at decree {decree}"));
            }
        }
        Ok(())
    }

    /// Plans the replacements in one log. With `ignores_damage`, a damaged log is left as it is.
    fn plan_members_in_log(
        &self,
        log: Decree,
        ignores_damage: bool,
        plan: &mut ConversionPlan,
    ) -> io::Result<()> {
        let path = self.path(FileName::Log(log));
        let file = self.disk.open(&path, OpenMode::Read)?;
        let mut scanner = LogScanner::new(&*file)?;
        let mut changed_votes = 0;
        loop {
            let vote = match scanner.step() {
                Ok(Step::Record { record: Record::Vote(vote), .. }) => vote,
                Ok(Step::Record { .. }) => continue,
                Ok(Step::End(_)) => break,
                Err(_) if ignores_damage => return Ok(()),
                Err(fault) => {
                    plan.problems.push(format!("{}: {fault}", FileName::Log(log)));
                    break;
                }
            };
            let Some(members) = self.replacement_members(&vote) else { continue };
            let decree = vote.decree();
            if let Err(error) = members.verify(vote.version()) {
                plan.problems.push(format!("decree {decree}: {error}"));
            }
            plan.reconfigurations.insert(decree, members);
            changed_votes += 1;
        }
        if changed_votes > 0 {
            plan.changes.push(Change::Log { log, votes: changed_votes });
            // Rewriting this log would fail later if records follow a damaged part. Report the problem now,
            // before any file is changed.
            if let Err(error @ LogUpdateError::RecordsFollow { .. }) = log_end(&**self.disk, &path) {
                plan.problems.push(error.to_string());
            }
        }
        Ok(())
    }

    /// Returns the members that `vote` must get, or `None` if it is no reconfiguration or stays as it is. A
    /// list that the operator has given for this decree takes precedence over the members of a new set.
    fn replacement_members(&self, vote: &Vote) -> Option<MemberSet> {
        let old = vote.reconfiguration()?;
        if let Some((_, nodes)) = self.log_members.iter().find(|(decree, _)| *decree == vote.decree()) {
            return Some(old.succeeded_by(nodes.clone()));
        }
        let new = old.succeeded_by(self.members.clone()?);
        if new == **old { None } else { Some(new) }
    }

    fn plan_checkpoint(&self, decree: Decree, plan: &mut ConversionPlan) {
        let path = self.path(FileName::Checkpoint(decree));
        let reader = CheckpointReader::open(&**self.disk, &path).and_then(|mut reader| {
            reader.expect_decree(decree)?;
            reader.verify_rest()?;
            Ok(reader)
        });
        let reader = match reader {
            Ok(reader) => reader,
            Err(error) => return plan.problems.push(format!("{}: {error}", FileName::Checkpoint(decree))),
        };
        let header = reader.header();
        let stored_members = header.configuration.as_ref().map(|configuration| &configuration.members);
        let old = stored_members.map(|stored| MemberSet::clone(stored)).unwrap_or_default();
        let members = match &self.members {
            Some(list) => old.succeeded_by(list.clone()),
            None => old,
        };
        // Versions 4, 5 and 6 share one layout, so a file is lowered only to a version with another layout.
        let to = self.checkpoint_version.filter(|target| {
            let changes_layout = target.has_checkpoint_blocks() != header.version.has_checkpoint_blocks();
            changes_layout || header.version < *target
        });
        // The vote in the header may be a reconfiguration, whose members must be replaced too.
        let changes_next_vote = match (header.next_vote.reconfiguration(), &self.members) {
            (Some(proposed), Some(list)) => proposed.succeeded_by(list.clone()) != **proposed,
            _ => false,
        };
        let changes_members = stored_members.is_none_or(|stored| **stored != members);
        let needs_rewrite = to.is_some() || changes_next_vote || changes_members;
        match changed_header(header, to, members.clone()) {
            Err(error) => plan.problems.push(format!("{}: {error}", FileName::Checkpoint(decree))),
            Ok(_) if needs_rewrite => {
                plan.changes.push(Change::Checkpoint { decree, from: header.version, to, members })
            }
            Ok(_) => {}
        }
    }

    /// Makes the planned changes, then checks the result by reading the directory as a starting replica
    /// would. The caller holds the lock of the directory.
    ///
    /// # Errors
    /// When the disk fails, or a replica would not start with the expected history.
    pub(crate) fn perform(&self, plan: &ConversionPlan) -> io::Result<()> {
        let disk = &**self.disk;
        let directory =
            Directory::locked_by_caller(Arc::clone(self.disk), self.dir).map_err(io::Error::other)?;
        let member = owner(disk, self.dir);
        for change in &plan.changes {
            match change {
                Change::Cut { log, .. } => {
                    cut_log(disk, &self.path(FileName::Log(*log))).map_err(io::Error::other)?;
                }
                Change::Log { log, .. } => {
                    update_log(self.disk, self.dir, *log, &plan.reconfigurations)
                        .map_err(io::Error::other)?;
                }
                Change::FirstRecord(_) => {
                    let version = plan.before.as_ref().and_then(|before| before.version);
                    self.write_first_record(&directory, member, version)?;
                }
                Change::DetachJournal => recover_from_journal(disk, self.dir)?,
                // The legacy guard file and the files that record a data loss are handled after all other
                // changes.
                Change::RemoveGuard => {}
                Change::RemoveOldSetFile(name) if LOSS_FILES.contains(name) => {}
                Change::RemoveOldSetFile(name) => disk.remove(&self.dir.join(name))?,
                Change::NewSet(lineage) => write_lineage(self.disk, self.dir, lineage)?,
                Change::Checkpoint { decree, to, members, .. } => {
                    let path = self.path(FileName::Checkpoint(*decree));
                    let change = if self.begins_new_set() { change_set } else { change_checkpoint };
                    change(self.disk, &path, *to, members.clone()).map_err(io::Error::other)?;
                }
            }
            disk.sync_dir(self.dir)?;
        }
        if History::of_owner(self.disk, self.dir).is_ok_and(|history| history.start.relearn.is_none()) {
            // In an old directory, `relearn` may be set in the promise file even after the replica has
            // fetched its missing log entries. Clear the field, because it would otherwise keep a legacy
            // program from starting.
            directory.finish_relearning()?;
        }
        // Remove the old set's progress and promise only after all other changes, because the replica may
        // still start in that set after an interruption.
        if self.begins_new_set() {
            // This updates the guard file too.
            directory.forget_loss()?;
        } else {
            directory.update_guard()?;
        }
        self.check(plan).map_err(wrong_result)
    }

    /// Writes the log entry in the checkpoint's header as the first record of the log. If that entry is only
    /// a placeholder with the empty ballot, logs a promise instead.
    fn write_first_record(
        &self,
        directory: &Directory,
        member: MemberId,
        version: Option<ProtocolVersion>,
    ) -> io::Result<()> {
        // Opening the log already writes the checkpoint's vote, unless that is a placeholder.
        let (recovered, mut log) = open_log(directory, member, version)?;
        if let Some(version) = version
            && let Some(node) = self.members.iter().flatten().next()
            && recovered.accepted.ballot() == Ballot::EMPTY
        {
            let ballot = Ballot::new(recovered.promised.id.saturating_add(1), node.id);
            let header = Header::new(
                version,
                node.id,
                recovered.accepted.decree(),
                recovered.voting_configuration.number,
                ballot,
            );
            let promise = Record::Prepare(Prepare { header, cookie: PrimaryCookie::new() });
            log.append(&promise, None).and_then(|()| log.flush()).map_err(io::Error::other)?;
        }
        log.close()
    }

    /// Verifies that a replica would start with the same history as before, and with the new members if any
    /// were given.
    fn check(&self, plan: &ConversionPlan) -> io::Result<()> {
        let Some(before) = &plan.before else {
            // The conversion has only detached the directory from its journal, so check only that. It does
            // not affect whether a replica can start from the other files.
            let uses_journal = read_journal_mark(&**self.disk, self.dir)?.is_some();
            return require_equal("the use of a journal", uses_journal, false);
        };
        let Some(members) = &self.members else {
            let after = History::of_owner(self.disk, self.dir)?;
            require_equal("the promise", after.start.promised, before.start.promised)?;
            require_equal("what has to be learned again", after.start.relearn, before.start.relearn)?;
            return after.require_same_as(before);
        };
        // Simulate a start as each of the new members, because a replica treats a checkpoint that it wrote
        // itself differently from one that another member wrote.
        for node in members {
            let after = History::of_new_member(self.disk, self.dir, node.id)?;
            after.require_same_as(before)?;
            if !self.log_members.is_empty() {
                // The operator has given single reconfigurations other members.
                continue;
            }
            let proposed = after.tail.iter().filter_map(|vote| vote.reconfiguration());
            let member_sets = proposed.chain([&after.start.voting_configuration.members]);
            // Skip empty member lists. A directory without a checkpoint or a logged reconfiguration gets its
            // members from the caller at startup.
            for set in member_sets.filter(|set| !set.nodes.is_empty()) {
                require_members(set, members)?;
            }
        }
        Ok(())
    }
}
