//! Starts a replica: reads from its directory everything that a node needs [XFER-44].
//!
//! [`Start::run`] opens and locks the directory, checks whose it is, loads a checkpoint into the application
//! (the *target*), and replays the log. An application has its state either in memory, where each start
//! rebuilds it, or on disk, where it *resumes* from a stored position. A *journal* is an optional file that
//! makes the log entries of many replicas durable with one sync.

mod directory;
mod errors;
mod nearby;
mod right_to_vote;

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

pub use errors::{OtherMember, StartError};

use self::right_to_vote::GivenList;
use crate::files::{FileSettings, Files, Timer};
use crate::shared::NodeState;
use rsl_core_protocol::engine::{FoundingSigns, Recovered};
use rsl_core_protocol::format::{DirectoryRecord, JournalKey, JournalMark, Progress, REPAIRS_FILE, Repairs};
use rsl_core_protocol::types::{Ballot, Configuration, MemberId, MemberSet, Node, ProtocolVersion};
use rsl_core_protocol::wire::Vote;
use rsl_core_storage::{
    Directory, DirectoryError, Disk, EarlierRuns, IdentityAtStart, LockError, LogWriter, Note, Provenance,
    RestoreError, RestoreReason, RestoreSettings, RestoreTarget, Restored, Resume, data_directory,
    read_repairs, restore_or_learn, restore_or_repair,
};

/// The calls that a starting replica makes to the application.
pub trait StartTarget: RestoreTarget {
    /// Tells the target which history the directory belongs to. Called before any other method.
    fn identified(&mut self, directory: Provenance);

    /// Passes the open directory, and the repairs that operators have ordered for it.
    fn opened(&mut self, directory: &Directory, repairs: Repairs);

    /// How the replica resumes from the position of the state on disk. `None` for a state in memory.
    fn resume(&self) -> Option<Resume>;

    /// The version of the set, if the directory must allow a rollback to builds of that version.
    fn way_back(&self) -> Option<u32> {
        None
    }

    /// Checks that the target, which is the member `own`, can be in a set with these members.
    ///
    /// # Errors
    /// When it cannot, with the reason.
    fn check_members(&self, _own: MemberId, _members: &MemberSet) -> Result<(), &'static str> {
        Ok(())
    }

    /// Called when the application has refused a checkpoint. Returns whether the replica can start without a
    /// state, and copy another member's state instead.
    fn does_without_state(&mut self, why: String) -> bool;

    /// Why the application has failed, if it has.
    fn failure(&self) -> Option<String>;
}

/// An open journal, as a starting replica uses it. Other replicas may use it at the same time.
pub trait StartJournal {
    /// Calls `read` with the records that earlier processes left in the journal.
    fn with_earlier_runs<T>(&self, read: impl FnOnce(&mut EarlierRuns) -> T) -> T;

    /// Durably marks the journal's entries with this key as no longer needed, because the log files that also
    /// hold them are synced.
    fn end_run(&self, key: JournalKey);

    /// Returns a marker to store in `directory`. The marker says that the directory's new log entries are in
    /// this journal, under `key`.
    ///
    /// # Errors
    /// When the path from the directory to the journal cannot be found.
    fn mark(&self, key: JournalKey, directory: &Path) -> io::Result<JournalMark>;
}

/// A function that restores a replica from its directory for an alternative consensus engine.
pub type OtherRestore<'a> =
    &'a dyn Fn(&Directory, &RestoreSettings, &mut dyn RestoreTarget) -> Result<Restored, RestoreError>;

/// The arguments for starting a replica.
pub struct Start<'a> {
    /// The disk with the data directory.
    pub disk: &'a Arc<dyn Disk>,
    /// The working directory. Its parent must exist.
    pub working_dir: &'a Path,
    /// Whether the data directory is the subdirectory with the member's id as its name [STOR-1].
    pub add_member_id: bool,
    /// The directory of the journal, if a journal makes the log entries durable.
    pub journal: Option<&'a Path>,
    /// This replica.
    pub node: &'a Node,
    /// The protocol version in the configuration [STOR-65].
    pub version: ProtocolVersion,
    /// The members given by the caller. They are used if the directory holds no member list [STOR-64].
    pub members: Option<&'a MemberSet>,
    /// Whether the replica starts despite damage, and learns from the others what it has lost.
    pub repair_damage: bool,
    /// See [`RestoreSettings::zeroes_ahead`].
    pub zeroes_ahead: usize,
    /// Whether the consensus core keeps an identity file. The model of the legacy library does not.
    pub has_identity: bool,
    /// An optional procedure that restores the state in place of this library's own procedure.
    pub restore: Option<OtherRestore<'a>>,
    /// Whether the replica restarts within the running process. If so, its directory must still exist at the
    /// same path.
    pub is_restart: bool,
    /// The settings of the files.
    pub files: FileSettings,
    /// The clock that is used to throttle file operations and to measure their duration.
    pub timer: Arc<dyn Timer>,
}

/// Everything that a node needs from its directory.
#[derive(Debug)]
pub struct Started<J> {
    /// Access to the replica's files. It holds the lock on the directory.
    pub files: Arc<Files>,
    /// The log, ready to append.
    pub log: LogWriter,
    /// The shared journal, and the key that marks this replica's new journal records. Both are already
    /// recorded in the member directory.
    pub journal: Option<(Arc<J>, JournalKey)>,
    /// The contents of the identity file.
    pub identity: Option<DirectoryRecord>,
    /// The initial state of the engine.
    pub recovered: Recovered,
    /// The accepted votes between the last executed decree and the newest vote.
    pub votes: Vec<Vote>,
    /// The vote of the last executed decree, if the engine can use it.
    pub last_passed: Option<Vote>,
    /// The contents of the progress file: how far the logs are known to have reached.
    pub progress: Progress,
    /// An operator has vouched for the directory.
    pub is_vouched: bool,
    /// Whether the directory is meant to begin a set, if it is empty.
    pub founding_signs: FoundingSigns,
    /// The repairs that operators have ordered for this directory: the commands to skip, and any pending
    /// repair.
    pub repairs: Repairs,
    /// How the replica resumes from a state on disk, which was checked against the log. `None` for a state in
    /// memory.
    pub resume: Option<Resume>,
    /// Whether the application declined to save during the replay. Automatic saving is then off [XFER-46].
    pub saving_refused: bool,
    /// Startup messages for the operator. They are already in the diagnostic log.
    pub notes: Vec<Note>,
}

impl Start<'_> {
    /// The path of the data directory.
    ///
    /// # Errors
    /// When the member id cannot be part of a path [HARD-62].
    pub fn data_directory(&self) -> Result<PathBuf, DirectoryError> {
        data_directory(self.working_dir, self.node.id, self.add_member_id)
    }

    /// Opens the directory and restores the state into `target`. If there is a journal, `open_journal` is
    /// called with its path.
    ///
    /// # Errors
    /// When the replica cannot run. The directory is then unlocked.
    pub fn run<J: StartJournal>(
        self,
        open_journal: impl FnOnce(&Path) -> Result<Arc<J>, LockError>,
        target: &mut dyn StartTarget,
        random: &mut dyn FnMut() -> u64,
    ) -> Result<Started<J>, StartError> {
        directory::require_directory_on_restart(&self)?;
        // This comes before the first write, so that the restore can be repeated.
        directory::require_no_restore(&self)?;
        directory::make_room(&self);
        let journal = directory::open_journal(&self, open_journal)?;
        let directory = directory::open(&self, journal.as_deref())?;
        // A restore may have found the directory empty just before it was locked.
        directory::require_no_restore(&self)?;
        right_to_vote::update_outdated_metadata(&self, &directory)?;

        // Find out whose directory this is, and whether the given list of members fits it.
        let found = IdentityAtStart::read(&**self.disk, directory.path());
        let had_no_identity = matches!(found, IdentityAtStart::Absent | IdentityAtStart::NewSet(_));
        let mut identity = if self.has_identity {
            Some(right_to_vote::open_identity(&self, &directory, found, random)?)
        } else {
            None
        };
        let list = match &mut identity {
            Some(record) => right_to_vote::check_list(&self, &directory, record)?,
            None => GivenList::Fits,
        };

        // Tell the target about the directory, before it gets a state.
        let mut provenance = Provenance::default();
        provenance.has_other_list = list == GivenList::Other;
        provenance.lineage = identity.as_ref().and_then(DirectoryRecord::lineage);
        provenance.is_unused = directory.progress().is_ok_and(|progress| progress == Progress::default());
        target.identified(provenance);
        let repairs = read_repairs(&**self.disk, directory.path())
            .map_err(|source| DirectoryError::Io { path: directory.path().join(REPAIRS_FILE), source })?;
        target.opened(&directory, repairs.clone());

        // Load the checkpoint and replay the log. A state on disk must fit that log.
        let restored = self.restore(&directory, target)?;
        target
            .check_members(self.node.id, &restored.recovered.voting_configuration.members)
            .map_err(StartError::Witness)?;
        let resume = target.resume();
        if let Some(resume) = &resume {
            self.check_stored_state(resume, &restored.recovered)?;
        }
        if list == GivenList::GrowsSoleMember
            && let Some(given) = self.members
            && let Some(record) = &mut identity
        {
            right_to_vote::found_longer_list(given, &directory, record, &restored.recovered)?;
        }
        log_notes(&restored.notes, had_no_identity);
        if let Some(given) = self.members {
            warn_about_other_members(given, &restored.recovered.voting_configuration);
        }

        // Prepare the log, the journal and the other files for the running replica.
        let votes = restored.unpassed_votes()?;
        let last_passed = restored.last_passed_vote()?;
        let progress = directory.progress().map_err(StartError::Progress)?;
        let Restored { recovered, mut log, notes, saving_refused } = restored;
        let journal = match journal {
            Some(journal) => {
                let key = directory::note_journal(&*journal, &directory, &mut log, random)?;
                Some((journal, key))
            }
            None => None,
        };
        let rollback_version = target.way_back();
        let has_state_on_disk = resume.is_some();
        if has_state_on_disk || rollback_version.is_some() {
            // Serve older log files too, so that lagging members can catch up without copying the state.
            // Copying a store is far slower, and the receiver cannot vote meanwhile. Also, a member that runs
            // an older build cannot load a newer build's checkpoint [XFER-54] [V7-63].
            directory.serve_older_logs(log.index());
        } else if self.restore.is_none() {
            // An archive is always a little behind, so it needs the log that a checkpoint has just covered.
            // Only the model of the legacy library stops serving that log [XFER-54].
            log.index().serve_trimmed();
        }
        let checkpoint = recovered.checkpoint.map(|info| info.decree);
        let is_vouched = directory.is_vouched();
        let nearby_history = nearby::nearby_history(&self, directory.path());
        let mut files = Files::new(directory, Arc::clone(log.index()), self.files, checkpoint, self.timer);
        files.given_members = self.members.cloned();
        // A checkpoint has its own members, so the given list matters only without one.
        files.has_other_list = list == GivenList::Other && checkpoint.is_none();
        files.had_pending_repair_at_startup = repairs.pending.is_some();
        let founding_signs = files.first_founding_signs(nearby_history.as_deref());
        files.keep_way_back(rollback_version);
        files.find_way_back();
        let extra_bytes = 0;
        files.make_room(extra_bytes);
        Ok(Started {
            files: Arc::new(files),
            is_vouched,
            founding_signs,
            log,
            journal,
            identity,
            recovered,
            votes,
            last_passed,
            progress,
            repairs,
            resume,
            saving_refused,
            notes,
        })
    }

    /// Loads a checkpoint into `target`, and replays the log.
    fn restore(&self, directory: &Directory, target: &mut dyn StartTarget) -> Result<Restored, StartError> {
        let settings = RestoreSettings {
            member: self.node.id,
            version: self.version,
            initial_members: self.members.cloned().map(Arc::new),
            retention: self.files.retention,
            refuse_damaged_tail: false,
            zeroes_ahead: self.zeroes_ahead,
        };
        let restored = match self.restore {
            Some(restore) => restore(directory, &settings, target),
            None if self.repair_damage => restore_or_repair(directory, &settings, target),
            None => restore_or_learn(directory, &settings, target),
        };
        // If the application has failed, that failure is the cause of any error from the restore.
        if let Some(why) = target.failure() {
            return Err(StartError::Application(why));
        }
        // If the application has refused a copied checkpoint, restore again without a state.
        if let Err(error) = &restored
            && matches!(*error.reason, RestoreReason::Refused { is_copy: true, .. })
            && target.does_without_state(error.to_string())
        {
            return self.restore(directory, target);
        }
        Ok(restored?)
    }

    /// Checks that a state on disk fits the log, or that the replica can get another one.
    fn check_stored_state(&self, resume: &Resume, recovered: &Recovered) -> Result<(), StartError> {
        resume.check(recovered)?;
        let Configuration { number, initial_decree, members } = &recovered.voting_configuration;
        let is_alone = matches!(&members.nodes[..], [only] if only.id == self.node.id);
        // A sole member that lacks its state cannot start, because it has nobody to copy the state from.
        // There are two exceptions. If its log may be incomplete, its member list may be stale, so other
        // members may exist. Just after a membership change, the removed members still offer their state.
        let has_just_changed = *number > 1 && recovered.accepted.header().decree <= *initial_decree;
        let may_have_source = !is_alone || recovered.relearn.is_some() || has_just_changed;
        if resume.lacks_state() && !may_have_source {
            return Err(StartError::NoSource);
        }
        Ok(())
    }
}

/// Writes the messages that were collected while restoring the state to the diagnostic log.
fn log_notes(notes: &[Note], had_no_identity: bool) {
    for note in notes {
        match note {
            // A restored backup looks like a legacy directory whose logs were deleted, so the replica treats
            // both as data loss.
            Note::LogsMissing { checkpoint } if had_no_identity && checkpoint.0 > 0 => tracing::info!(
                "first start from the checkpoint of decree {checkpoint} without a log after it, as is normal for a restored \
                 backup. Start all members: this one votes when all others have answered, and it has learned what they have"
            ),
            _ => tracing::warn!("while restoring: {note}"),
        }
    }
}

/// Warns if the given members differ from those in the directory, which take precedence.
fn warn_about_other_members(given: &MemberSet, found: &Configuration) {
    let ids =
        |set: &MemberSet| -> BTreeSet<String> { set.nodes.iter().map(|node| node.id.to_string()).collect() };
    let given = ids(given);
    let members = ids(&found.members);
    if given != members {
        tracing::warn!(
            ?given,
            ?members,
            configuration = found.number,
            "the given members are ignored: the directory holds another list of members"
        );
    }
}

pub(crate) fn random_bytes(random: &mut dyn FnMut() -> u64) -> [u8; 16] {
    (u128::from(random()) << 64 | u128::from(random())).to_le_bytes()
}

impl NodeState {
    /// Publishes the state that was restored at startup, and the protocol version with which the replica
    /// starts.
    pub fn restored<J>(&self, started: &Started<J>, version: ProtocolVersion) {
        let progress = &self.progress;
        let recovered = &started.recovered;
        let is_under_repair =
            self.service.repairs.lock().pending.is_some() || self.service.refusal.get().is_some();
        self.service.execution_record.set_end_of_start(recovered.accepted.decree());
        let lacks_stored_state = started.resume.is_some_and(|resume| resume.lacks_state());
        progress.set_lacks_state(is_under_repair || lacks_stored_state);
        // A state that an earlier run has found to be wrong stays refuted.
        let is_refuted =
            !progress.lacks_state() && self.service.verdict().is_some_and(|verdict| verdict.stops);
        progress.set_refuted(is_refuted);
        self.has_inherited_flaw.store(false, Ordering::SeqCst);

        progress.set_executed(recovered.executed);
        progress.set_finished(recovered.executed);
        progress.set_passed(recovered.executed);
        progress.set_version(version);
        // A directory that may have lost data does not know its promise.
        let may_have_lost_data = recovered.relearn.is_some();
        let has_voted = recovered.accepted.ballot() != Ballot::EMPTY;
        self.has_history.store(has_voted && !may_have_lost_data, Ordering::SeqCst);
        *self.stored.promised.lock() = if may_have_lost_data { None } else { Some(recovered.promised) };
        *self.configuration.lock() = recovered.state_configuration.clone();
    }
}
