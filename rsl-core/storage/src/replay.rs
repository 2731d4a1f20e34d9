//! Rebuilds a replica's state from its data directory: selects a checkpoint, then reads the logs [STOR-59].
//! The replay writes only two kinds of files: checkpoints that replayed requests ask for, and marker files
//! for copied checkpoints. It lists the other repairs, and its caller performs them.
//!
//! A vote is executed only once a later record proves that it was chosen. Up to protocol version 6, that is
//! the vote for the next decree. A *linked* vote (version 7) identifies its predecessor and names the last
//! chosen decree, so several votes may be waiting. A Decision record proves a reconfiguration.
//!
//! A checkpoint is a *copy* if this directory's logs did not produce it, usually because the replica fetched
//! it from another member. A copy can be ahead of the logs, and leaves a *gap* between them. A *torn* record
//! is a write that a crash interrupted. A log that is *set aside* is renamed after the replay, so that no
//! later start reads it.

mod after_damage;
mod choice;
mod damage;
mod gap;
mod links;
mod loss;
mod promises;
mod records;
mod repeated_log;
mod saving;
mod tail;

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::directory::{Directory, Listing};
use super::disk::Disk;
use super::log_index::IndexedLog;
use super::outcome::{Note, RestoreError, RestoreReason};
use super::restore::{RestoreSettings, RestoreTarget};
use crate::engine::CheckpointInfo;
use crate::format::{FileName, LogEnd, Progress, Promise};
use crate::types::{Ballot, Configuration, Decree, MemberId, Position, ProtocolVersion};
use crate::wire::{EncodeError, Header, Vote, VoteContent};
pub(super) use damage::PeerRepair;

/// A checkpoint that the replay loaded or saved.
#[derive(Clone, Debug)]
pub(super) struct LoadedCheckpoint {
    pub(super) info: CheckpointInfo,
    pub(super) version: ProtocolVersion,
    /// The highest ballot in the checkpoint's header.
    pub(super) promised: Ballot,
    pub(super) next_vote: Vote,
    /// Whether another replica saved the checkpoint, or the log was truncated to before the checkpoint. In
    /// both cases, some promises of this replica may exist only in older logs.
    is_copy: bool,
}

/// A log file that was read.
#[derive(Debug)]
pub(super) struct ScannedLog {
    pub(super) indexed: IndexedLog,
    pub(super) end: LogEnd,
    /// The highest ballot in this log's Vote and Prepare records.
    pub(super) highest_ballot: Ballot,
    /// Whether the log is damaged after `end`.
    pub(super) is_damaged: bool,
}

/// A torn or damaged vote at the end of an older log. The first vote in the following logs must repeat this
/// vote's decree [HARD-35].
struct TornVote {
    path: PathBuf,
    offset: u64,
    decree: Decree,
}

/// A checkpoint that is damaged, or that the application has refused.
struct UnusableCheckpoint {
    decree: Decree,
    /// The promised ballot in its header, as far as that ballot is plausible.
    promised: Ballot,
    /// Why the checkpoint is unusable, for the operator.
    reason: String,
}

/// An intact checkpoint that the application has refused to load.
pub(super) struct RefusedCheckpoint {
    decree: Decree,
    /// A colon and the application's reason, or an empty string if it gave none.
    why: String,
}

/// The state of a replay.
pub(super) struct Replay<'a> {
    // What the caller has asked for.
    disk: &'a Arc<dyn Disk>,
    path: &'a Path,
    pub(super) listing: &'a Listing,
    settings: &'a RestoreSettings,
    /// The replay loads and executes nothing after this decree.
    last_decree: Decree,
    /// Whether the replay starts at a decree chosen by the caller, without loading a checkpoint.
    ignores_checkpoints: bool,
    /// Which missing data the replica can fetch from other members.
    peer_repair: PeerRepair,

    // The replica's state, as far as it is replayed.
    /// The protocol version of the checkpoint or vote that produced the state.
    pub(super) state_version: ProtocolVersion,
    /// The last accepted vote. If there is none, this is a placeholder with no requests and the empty ballot.
    pub(super) accepted: Vote,
    /// The votes between the last executed decree and the accepted vote, if the accepted vote is linked.
    pub(super) pending_votes: VecDeque<Vote>,
    pub(super) promised: Ballot,
    /// The last executed decree. Once a vote is accepted, `executed <= accepted.decree()` holds.
    pub(super) executed: Decree,
    /// The configuration after the last executed decree.
    pub(super) state_configuration: Configuration,
    /// The configuration in which the replica votes. A Decision record sets it to `state_configuration`.
    pub(super) voting_configuration: Configuration,
    /// The position up to which the replica must fetch lost votes again before it may vote. If the extent of
    /// the loss is unknown, this is the marker `Promise::all_lost`, which no vote ever reaches.
    pub(super) relearn: Option<Position>,
    /// The contents of the progress file: how far the logs are known to have reached.
    pub(super) progress: Progress,

    // The checkpoints.
    pub(super) checkpoint: Option<LoadedCheckpoint>,
    /// Whether the checkpoint is ahead of every log. If so, the next vote stored in its header becomes the
    /// accepted vote.
    pub(super) is_checkpoint_ahead: bool,
    /// The checkpoints that the replay has skipped, newest first.
    unusable_checkpoints: Vec<UnusableCheckpoint>,
    /// Those of the unusable checkpoints that are intact, newest first. The application's refusal never
    /// causes a file to be changed.
    pub(super) refused_checkpoints: Vec<RefusedCheckpoint>,
    /// The checkpoints that the replay saved.
    pub(super) saved: Vec<CheckpointInfo>,
    /// Whether the application has declined to save its state. It is not asked again.
    pub(super) saving_refused: bool,

    // What the next record is checked against.
    /// The decree of the last vote record.
    pub(super) last_vote_decree: Option<Decree>,
    /// The highest decree of any vote record, including those after a gap. It can exceed `last_vote_decree`,
    /// because a linked vote (protocol version 7) may have a lower decree than the record before it.
    highest_vote_decree: Decree,
    /// The last decree that a linked vote reports as chosen. Votes below this decree can no longer be
    /// replaced.
    last_chosen: Decree,
    /// The configuration number after the last Vote or Decision record that was read.
    last_configuration: u32,
    /// The bad vote at the end of an earlier log, until a later vote repeats its decree.
    torn_vote: Option<TornVote>,
    /// The last vote after the gap in the logs. If a Decision record follows that vote, this is the new
    /// configuration's placeholder vote.
    vote_after_gap: Option<Vote>,

    // What the replay has found in the logs, for the repairs that follow it.
    /// The logs that were replayed and stay in use, oldest first.
    pub(super) logs: Vec<ScannedLog>,
    /// The logs that cannot be replayed, oldest first. They follow either damage, or a gap that only an
    /// unusable checkpoint covers.
    pub(super) logs_after_gap: Vec<Decree>,
    /// The logs that only repeat earlier records, or whose votes were all replaced.
    pub(super) redundant_logs: Vec<Decree>,
    /// Whether complete records follow a torn record in the newest log. If so, they are removed along with
    /// the torn record.
    pub(super) has_records_after_torn: bool,
    /// Whether the replay stopped early because a log is damaged.
    pub(super) stopped_at_damage: bool,
    /// Whether the logs hold votes after `executed` that a later record has replaced. Those votes may be in a
    /// log that the replay has skipped; see `replay_linked_vote_of_executed`.
    has_replaced_votes: bool,
    /// Whether some promise is stored only in an old log. Such logs are not replayed, and may be deleted.
    pub(super) promise_only_in_old_logs: bool,
    pub(super) notes: Vec<Note>,
}

impl<'a> Replay<'a> {
    pub(super) fn new(
        disk: &'a Arc<dyn Disk>,
        path: &'a Path,
        listing: &'a Listing,
        settings: &'a RestoreSettings,
        stored_promise: Promise,
    ) -> Result<Replay<'a>, RestoreError> {
        // A member list from the caller is configuration 1. Without one, the replica belongs to no set yet.
        let number = if settings.initial_members.is_some() { 1 } else { 0 };
        let configuration = Configuration::empty(number);
        let accepted = empty_vote(settings.version, settings.member, Decree::ZERO, number)
            .map_err(|error| RestoreError::new(path, error))?;
        Ok(Replay {
            disk,
            path,
            listing,
            settings,
            last_decree: Decree(u64::MAX),
            state_version: settings.version,
            accepted,
            pending_votes: VecDeque::new(),
            promised: stored_promise.promised,
            executed: Decree::ZERO,
            state_configuration: configuration.clone(),
            voting_configuration: configuration,
            checkpoint: None,
            is_checkpoint_ahead: false,
            logs: Vec::new(),
            has_records_after_torn: false,
            logs_after_gap: Vec::new(),
            vote_after_gap: None,
            redundant_logs: Vec::new(),
            has_replaced_votes: false,
            relearn: stored_promise.relearn,
            notes: listing.foreign.iter().cloned().map(Note::ForeignName).collect(),
            saving_refused: false,
            promise_only_in_old_logs: false,
            saved: Vec::new(),
            unusable_checkpoints: Vec::new(),
            refused_checkpoints: Vec::new(),
            ignores_checkpoints: false,
            peer_repair: PeerRepair::None,
            stopped_at_damage: false,
            progress: Progress::default(),
            last_vote_decree: None,
            highest_vote_decree: Decree::ZERO,
            last_chosen: Decree::ZERO,
            last_configuration: 0,
            torn_vote: None,
        })
    }

    /// Limits the replay to decrees up to `limit`, for replay mode [STOR-66].
    pub(super) fn up_to(mut self, limit: Decree) -> Replay<'a> {
        self.last_decree = limit;
        self
    }

    /// Sets which missing data the replica can fetch from other members.
    pub(super) fn with_peer_repair(mut self, peer_repair: PeerRepair) -> Replay<'a> {
        self.peer_repair = peer_repair;
        self
    }

    /// Runs the whole replay. It may save checkpoints in `save_to`; without `save_to` it writes nothing.
    pub(super) fn run(
        &mut self,
        target: &mut dyn RestoreTarget,
        save_to: Option<&Directory>,
    ) -> Result<(), RestoreError> {
        // The application learns the configuration before it loads, and again as the checkpoint has set it.
        target.configured(&self.state_configuration);
        self.choose_checkpoint(target)?;
        target.configured(&self.state_configuration);
        if let Some(directory) = save_to {
            self.mark_loaded_copy(directory)?;
        }

        self.drop_outdated_progress();
        self.take_initial_members();
        self.read_logs(target, save_to)?;

        // Include the promised ballots of the unusable checkpoints. If such a checkpoint was copied from
        // another member, its ballot is in no log [PROTO-14]. This must happen after the logs are read,
        // because each replayed Decision record increments the promised ballot.
        for checkpoint in &self.unusable_checkpoints {
            self.promised = self.promised.max(checkpoint.promised);
        }

        self.accept_vote_in_checkpoint()?;
        if self.is_checkpoint_ahead
            && self.has_replaced_votes
            && let Some(directory) = save_to
        {
            // Mark the checkpoint as if it had been copied from another member, because the log before it
            // will be set aside. Otherwise, after a crash, the replica would mistake the missing log for lost
            // data.
            self.mark_as_copy(directory, self.executed)?;
        }
        self.set_aside_orphaned_logs()?;
        self.require_members()?;

        // An earlier start may have recorded lost votes that the replica has fetched since.
        if self.relearn.is_some_and(|wanted| self.has_reached(wanted)) {
            self.relearn = None;
        }
        self.detect_data_loss();
        if let Some(directory) = save_to {
            self.mark_unusable_checkpoints_ahead(directory)?;
        }
        Ok(())
    }

    /// Whether the replay has passed a gap in the logs. From there on, it only reads and executes nothing.
    fn is_past_gap(&self) -> bool {
        !self.logs_after_gap.is_empty()
    }

    /// The newest vote that the replay has read, even if a gap keeps it from being accepted.
    fn newest_vote(&self) -> &Vote {
        self.vote_after_gap.as_ref().unwrap_or(&self.accepted)
    }

    /// Whether the accepted vote is at or after `wanted`. Like the engine, this compares the decree first,
    /// then the ballot. A linked vote must reach both the decree and the ballot.
    fn has_reached(&self, wanted: Position) -> bool {
        let accepted = self.accepted.position();
        if self.accepted.is_linked() && accepted.ballot < wanted.ballot {
            return false;
        }
        (accepted.decree, accepted.ballot) >= (wanted.decree, wanted.ballot)
    }

    /// Executes the chosen decrees after `decree`, without loading a checkpoint. The caller either has the
    /// state already or needs none. Every decree passed to `target` is chosen, even if this call later fails.
    pub(super) fn run_after(
        &mut self,
        decree: Decree,
        target: &mut dyn RestoreTarget,
    ) -> Result<(), RestoreError> {
        self.executed = decree;
        self.ignores_checkpoints = true;
        self.read_logs(target, None)
    }

    /// Returns how long after the checkpoint the newest replayed log was last modified. Without a checkpoint,
    /// the time is measured from the first replayed log [XFER-32].
    pub(super) fn checkpoint_lag(&self) -> Duration {
        let log_modified = |log: &ScannedLog| self.listing.modified(FileName::Log(log.indexed.name));
        let start = match &self.checkpoint {
            Some(loaded) => self.listing.modified(FileName::Checkpoint(loaded.info.decree)),
            None => self.logs.first().and_then(log_modified),
        };
        let end = self.logs.last().and_then(log_modified);
        let (Some(start), Some(end)) = (start, end) else { return Duration::ZERO };
        end.saturating_sub(start)
    }

    /// Drops all unexecuted votes, because a later record replaces them. This happens when the state was
    /// loaded from a copied checkpoint.
    fn drop_unexecuted_votes(&mut self) -> Result<(), EncodeError> {
        let number = self.accepted.header().configuration;
        self.accepted = empty_vote(self.settings.version, self.settings.member, Decree::ZERO, number)?;
        self.pending_votes.clear();
        self.has_replaced_votes = true;
        Ok(())
    }

    /// If the checkpoint is ahead of all logs, sets `accepted` to the `next_vote` in the checkpoint's header.
    fn accept_vote_in_checkpoint(&mut self) -> Result<(), RestoreError> {
        if let Some(loaded) = &self.checkpoint
            && loaded.next_vote.decree() > self.accepted.decree()
        {
            let next_vote = loaded.next_vote.clone();
            self.set_aside_superseded_logs(next_vote.decree());
            self.require_not_refused(|checkpoint| self.redundant_logs.contains(&checkpoint.next()))?;
            self.require_appendable(next_vote.position())?;
            self.accepted = next_vote;
            self.pending_votes.clear();
            self.is_checkpoint_ahead = true;
        }
        self.assert_accepted_follows_state();
        Ok(())
    }

    fn assert_accepted_follows_state(&self) {
        let decree = self.accepted.decree();
        let is_initial_state = self.executed == Decree::ZERO;
        // A linked vote may have pending votes before it, or may propose the executed decree again.
        let is_pipelined = self.accepted.is_linked() && decree >= self.executed;
        assert!(
            is_initial_state || decree.follows(self.executed) || is_pipelined,
            "the accepted vote is the one after the executed state"
        );
    }

    /// Lists the logs as redundant that are in the way when the log continues at `next_decree`, after a
    /// checkpoint that is ahead of the logs.
    fn set_aside_superseded_logs(&mut self, next_decree: Decree) {
        if self.has_replaced_votes {
            // The logs from this decree on hold only replaced votes. Set them aside, because new logs
            // need their names.
            let first = self.logs.iter().position(|log| log.indexed.name >= next_decree);
            let replaced = self.logs.split_off(first.unwrap_or(self.logs.len()));
            self.redundant_logs.extend(replaced.iter().map(|log| log.indexed.name));
        }
        // An empty log that is named after a higher decree would later be mistaken for the log that follows a
        // newer checkpoint.
        let empty = self.logs.extract_if(.., |log| log.indexed.name > next_decree && log.end.size == 0);
        self.redundant_logs.extend(empty.map(|log| log.indexed.name));
    }

    /// If a log is already named after the decree of `vote`, the vote will be appended to it [HARD-371].
    /// Fails if the vote cannot follow that log's last record, because the log is then misnamed [STOR-17].
    fn require_appendable(&self, vote: Position) -> Result<(), RestoreError> {
        let Some(log) = self.logs.iter().find(|log| log.indexed.name == vote.decree) else { return Ok(()) };
        if log.indexed.may_append(vote.decree) {
            return Ok(());
        }
        let path = self.path.join(FileName::Log(vote.decree).to_string());
        let expected = log.indexed.last().unwrap_or_default().next();
        Err(RestoreError::at(path, log.end.offset, RestoreReason::Gap { expected, found: vote }))
    }

    /// Uses the caller's initial members if the checkpoint has supplied no members [STOR-64]. This must run
    /// before the logs are read, because the replay may save a checkpoint, which stores the
    /// members [XFER-46].
    fn take_initial_members(&mut self) {
        if let Some(members) = &self.settings.initial_members
            && self.state_configuration.members.nodes.is_empty()
        {
            self.state_configuration.members = Arc::clone(members);
            self.voting_configuration.members = Arc::clone(members);
        }
    }

    /// Fails if the replica has been part of a set, but neither its files nor the caller name the members.
    fn require_members(&self) -> Result<(), RestoreError> {
        if self.settings.initial_members.is_some() || !self.state_configuration.members.nodes.is_empty() {
            return Ok(());
        }
        // A replica that has not joined a set yet needs no members [STOR-64].
        let has_joined_set = self.accepted.ballot().id > 0 || self.accepted.decree() > Decree(1);
        if !has_joined_set {
            return Ok(());
        }

        // The members may be in a checkpoint that the replay has skipped.
        if self.checkpoint.is_none() && !self.unusable_checkpoints.is_empty() {
            return Err(self.irreplaceable_checkpoint_error(
                "neither the logs nor the caller name the members".to_owned(),
            ));
        }
        Err(RestoreError::new(self.path, RestoreReason::NoMembers))
    }
}

/// Builds a vote with no requests and the empty ballot. A replica that has not accepted any vote uses this
/// placeholder as its accepted vote.
fn empty_vote(
    version: ProtocolVersion,
    member: MemberId,
    decree: Decree,
    configuration: u32,
) -> Result<Vote, EncodeError> {
    let header = Header::new(version, member, decree, configuration, Ballot::EMPTY);
    Vote::new(header, &VoteContent::default())
}
