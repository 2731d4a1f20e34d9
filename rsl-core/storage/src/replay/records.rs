//! Reads the logs record by record, to rebuild the state that follows the loaded checkpoint [STOR-29]
//! [STOR-60].
//!
//! A log holds three kinds of records: a Vote, a Prepare (a promise), and a Decision, which says that the
//! reconfiguration in the vote before it is chosen. A vote is executed once a later record proves it chosen.
//! A *linked* vote (protocol version 7) names its predecessor, and may go back to an earlier decree to
//! replace votes that were never chosen. After a *gap* in the decrees, records are only read (`gap.rs`).
//!
//! Each record passes three steps. `process_record` checks it against its own file, and indexes it.
//! `replay_record` checks it against the history so far, and skips what the state already contains.
//! `replay_vote` and `replay_decision` execute the earlier votes that it proves to be chosen.

use std::path::Path;
use std::sync::Arc;

use super::promises::PromiseScope;
use super::{Replay, ScannedLog, empty_vote};
use crate::directory::Directory;
use crate::disk::OpenMode;
use crate::format::{FileName, LogEnd, LogScanner, Record, Step};
use crate::log_index::IndexedLog;
use crate::outcome::{Note, RestoreError, RestoreReason};
use crate::restore::RestoreTarget;
use crate::types::{Ballot, Configuration, Decree, MemberId, Position};
use crate::wire::{EncodeError, Header, Vote};

/// The log that the replay is reading.
pub(super) struct CurrentLog<'a> {
    pub(super) path: &'a Path,
    pub(super) name: Decree,
    /// Whether all later logs are empty. Only such a log can end in a write that a crash has interrupted.
    pub(super) is_last: bool,
    /// Whether the replay has used any Vote or Decision record of this log.
    pub(super) is_replayed: bool,
    /// Whether the log contained a vote so far.
    pub(super) has_votes: bool,
    /// Whether the part of the log read so far contains a linked vote, which is a vote that identifies its
    /// predecessor.
    pub(super) has_links: bool,
    /// Whether the log begins with a vote that an earlier log contains.
    pub(super) repeats_earlier_log: bool,
    /// The offset just after the last vote that raised the decree. Records after this offset may be stale
    /// disk pages that have overwritten newer votes, so each page from here on may have held another decree.
    pub(super) end_of_last_advance: u64,
    /// The index of the votes read from this log so far.
    pub(super) indexed: IndexedLog,
    /// The highest ballot in this log's Vote and Prepare records so far.
    pub(super) highest_ballot: Ballot,
}

impl CurrentLog<'_> {
    /// Returns what the replay keeps of this log, whose intact records stop at `end`.
    pub(super) fn scanned(mut self, end: LogEnd) -> ScannedLog {
        self.indexed.end = end.offset;
        ScannedLog { indexed: self.indexed, end, highest_ballot: self.highest_ballot, is_damaged: false }
    }
}

impl Replay<'_> {
    /// Replays the logs that follow the loaded state, and takes any missing promises from the older logs.
    pub(super) fn read_logs(
        &mut self,
        target: &mut dyn RestoreTarget,
        save_to: Option<&Directory>,
    ) -> Result<(), RestoreError> {
        let listing = self.listing;
        let next = self.executed.next();
        // Skip the logs before the one that should hold the next decree to execute [STOR-63]. Without a
        // checkpoint all logs are replayed: even if `1.log` exists, `0.log` may contain a promise that is
        // stored nowhere else [HARD-39].
        let starts_from_scratch = self.checkpoint.is_none() && self.executed == Decree::ZERO;
        let first = if starts_from_scratch {
            0
        } else {
            listing.logs.iter().rposition(|&log| log <= next).unwrap_or(listing.logs.len())
        };
        let (skipped, selected) = listing.logs.split_at(first);
        // A copied checkpoint may lack this member's promises, so take them from the skipped logs.
        if self.checkpoint.as_ref().is_some_and(|loaded| loaded.is_copy) {
            self.read_promises(skipped, PromiseScope::AllLogs)?;
        }

        for (index, &name) in selected.iter().enumerate() {
            if self.has_executed_last_decree() {
                break;
            }
            let later = &selected[index + 1..];
            let is_last = later.iter().all(|&log| listing.size(FileName::Log(log)) == 0);
            self.read_log(name, is_last, target, save_to)?;
            if self.stopped_at_damage {
                break;
            }
        }

        // If the replayed logs are empty, the newest promise may be in the log before them.
        if self.checkpoint.is_some() && self.logs.iter().all(|log| log.end.offset == 0) {
            self.read_promises(skipped, PromiseScope::NewestLog)?;
        }
        // Tell the operator of a gap. For damage, `stop_at_damage` has added a note of its own.
        if self.is_past_gap() && !self.stopped_at_damage {
            let name = |log: &Decree| self.path.join(FileName::Log(*log).to_string());
            let set_aside = self.logs_after_gap.iter().map(name).collect();
            self.notes.push(Note::HistoryEnds { last: self.accepted.position(), set_aside });
        }
        Ok(())
    }

    /// Whether the next record of the log may have been written over preallocated zeroes.
    pub(super) const fn may_be_preallocated(&self, log: &CurrentLog<'_>) -> bool {
        self.settings.zeroes_ahead > 0 || log.has_links
    }

    /// Whether replay mode has reached its last decree. The replay ignores the rest of the logs.
    fn has_executed_last_decree(&self) -> bool {
        self.executed >= self.last_decree
    }

    /// Replays one log, and lists it as usable, as repeating earlier logs, or as following a gap. `is_last`
    /// says that all later logs are empty.
    fn read_log(
        &mut self,
        name: Decree,
        is_last: bool,
        target: &mut dyn RestoreTarget,
        save_to: Option<&Directory>,
    ) -> Result<(), RestoreError> {
        let path = self.path.join(FileName::Log(name).to_string());
        let failed = |error| RestoreError::new(&path, RestoreReason::Io(error));
        let file = self.disk.open(&path, OpenMode::Read).map_err(failed)?;
        let mut scanner = LogScanner::new(&*file).map_err(failed)?;
        let indexed = IndexedLog::closed(name, Arc::clone(self.disk));
        let mut current = CurrentLog {
            path: &path,
            name,
            is_last,
            is_replayed: false,
            has_votes: false,
            has_links: false,
            repeats_earlier_log: false,
            end_of_last_advance: 0,
            indexed,
            highest_ballot: Ballot::EMPTY,
        };

        let end = loop {
            // Only the last log can end in a torn write over zeroes, because a log is durable before the next
            // one begins.
            scanner = scanner.over_zeroes(self.may_be_preallocated(&current) && is_last);
            let offset = scanner.offset();
            let decree_before = self.last_vote_decree.max(Some(self.executed));
            let result = match scanner.step() {
                Ok(Step::End(end)) => break end,
                Ok(Step::Record { offset, record }) => {
                    self.process_record(&mut current, offset, record, target, save_to)
                }
                Err(fault) => Err(RestoreError::fault(current.path, fault)),
            };
            if let Err(error) = result {
                // A copied checkpoint may be all that joins this vote to those of an earlier ballot. If the
                // application has refused it, the log is not damaged [HARD-374].
                if let RestoreReason::NotNext { found, .. } = &*error.reason {
                    self.require_not_refused(|checkpoint| found.decree.follows(checkpoint))?;
                }
                return self.stop_at_damage(error, current, offset);
            }
            if self.has_executed_last_decree() {
                return Ok(());
            }
            let has_advanced = self.last_vote_decree > decree_before;
            if has_advanced {
                current.end_of_last_advance = scanner.offset();
            }
        };
        if let Err(error) = self.handle_tail(&current, &*file, &end, &mut scanner) {
            return self.stop_at_damage(error, current, end.offset);
        }

        if current.repeats_earlier_log {
            self.redundant_logs.push(name);
            self.notes.push(Note::RepeatingLog(path));
        } else if self.is_past_gap() {
            // `handle_gap` has listed this log already if the gap is in it.
            if self.logs_after_gap.last() != Some(&name) {
                self.logs_after_gap.push(name);
            }
        } else {
            self.logs.push(current.scanned(end));
        }
        Ok(())
    }

    /// Checks a record against its own file, replays it, and adds it to the file's index.
    fn process_record(
        &mut self,
        current: &mut CurrentLog<'_>,
        offset: u64,
        record: Record,
        target: &mut dyn RestoreTarget,
        save_to: Option<&Directory>,
    ) -> Result<(), RestoreError> {
        let mut vote_decree = None;
        if let Record::Vote(vote) = &record {
            self.check_order_in_file(current, offset, vote)?;
            vote_decree = Some(vote.decree());
        }

        let ballot = record.header().ballot;
        // A vote is a promise too.
        let is_promise = !matches!(record, Record::Decision(_));
        self.replay_record(current, offset, record, target, save_to)?;
        if is_promise {
            current.highest_ballot = current.highest_ballot.max(ballot);
        }
        if let Some(decree) = vote_decree {
            // Update the index only after the record has passed all checks. If the record is rejected, the
            // repair of the log needs the index without that record. A vote that goes back removes the later
            // decrees from the index.
            current.indexed.truncate_from(decree.next());
            assert!(current.indexed.note(decree, offset), "the decree was checked");
            self.highest_vote_decree = self.highest_vote_decree.max(decree);
        }
        Ok(())
    }

    /// Checks that `vote` may follow the previous vote of its file, and notes what it reports as chosen. A
    /// vote repeats the previous decree or has the next one. Only a linked vote may go back, to replace votes
    /// that are not yet chosen.
    fn check_order_in_file(
        &mut self,
        current: &CurrentLog<'_>,
        offset: u64,
        vote: &Vote,
    ) -> Result<(), RestoreError> {
        let may_go_back = vote.is_linked() && vote.decree() >= self.last_chosen;
        if may_go_back {
            self.check_link(vote, current, offset)?;
            self.last_chosen = self.last_chosen.max(vote.chosen_before());
        }

        let goes_back = current.indexed.last() > Some(vote.decree());
        let replaces_votes = may_go_back && goes_back;
        if replaces_votes || current.indexed.may_append(vote.decree()) {
            return Ok(());
        }
        let expected = self.last_vote_decree.unwrap_or_default().next();
        Err(RestoreError::at(current.path, offset, RestoreReason::Gap { expected, found: vote.position() }))
    }

    /// Raises the promise to the record's ballot, checks the record's order, and replays it if it is new.
    fn replay_record(
        &mut self,
        current: &mut CurrentLog<'_>,
        offset: u64,
        record: Record,
        target: &mut dyn RestoreTarget,
        save_to: Option<&Directory>,
    ) -> Result<(), RestoreError> {
        let is_first_vote = !current.has_votes;
        current.has_votes |= matches!(record, Record::Vote(_));
        let is_linked = matches!(&record, Record::Vote(vote) if vote.is_linked());
        current.has_links |= is_linked;
        let path = current.path;
        let fail = |reason| RestoreError::at(path, offset, reason);
        let position = record.position();
        if position.ballot == Ballot::EMPTY {
            return Err(fail(RestoreReason::EmptyBallot));
        }
        if !matches!(record, Record::Decision(_)) {
            // A promise counts for any decree, because it must not be forgotten [HARD-39] [HARD-368].
            self.promised = self.promised.max(position.ballot);
        }

        if self.is_past_gap() {
            return self.record_after_gap(current, offset, record);
        }
        if current.repeats_earlier_log {
            return self.check_repeated_record(&record).map_err(fail);
        }
        if let Record::Vote(vote) = &record
            && !self.advance_if_in_order(vote)
        {
            // The vote is out of order: either this log repeats an earlier one, or decrees are missing.
            let begins_with_executed_vote = is_first_vote && position.decree <= self.executed;
            // After a torn vote, this log must supply that vote, so it cannot be a mere repetition.
            if begins_with_executed_vote && self.torn_vote.is_none() {
                current.repeats_earlier_log = true;
                return Ok(());
            }
            let expected = self.last_vote_decree.unwrap_or(self.executed).next();
            return self.handle_gap(current, offset, vote, expected);
        }
        self.replay_ordered_record(current, record, target, save_to).map_err(fail)
    }

    /// Replays a record that is in order, unless the state already contains it.
    fn replay_ordered_record(
        &mut self,
        current: &mut CurrentLog<'_>,
        record: Record,
        target: &mut dyn RestoreTarget,
        save_to: Option<&Directory>,
    ) -> Result<(), RestoreReason> {
        let position = record.position();
        let is_linked = matches!(&record, Record::Vote(vote) if vote.is_linked());
        if is_linked && record.header().configuration < self.state_configuration.number {
            return self.skip_vote_of_earlier_configuration(record.header());
        }

        match &record {
            Record::Vote(vote) => self.last_configuration = vote.header().configuration,
            Record::Decision(header) => self.last_configuration = header.configuration.saturating_add(1),
            Record::Prepare(_) => {}
        }

        if let Record::Vote(vote) = &record
            && is_linked
            && position.decree <= self.executed
        {
            // This only updates the accepted vote. The test below then skips the record's execution.
            self.replay_linked_vote_of_executed(vote, current.name)?;
        }

        // Skip what the state already contains. The initial state does not contain decree 0, which is
        // accepted but never executed [HARD-369].
        let is_initial_state = self.checkpoint.is_none() && self.executed == Decree::ZERO;
        if position.decree <= self.executed && !is_initial_state {
            return Ok(());
        }
        match record {
            Record::Prepare(_) => Ok(()),
            Record::Decision(header) => {
                current.is_replayed = true;
                self.replay_decision(&header, target)
            }
            Record::Vote(vote) => {
                current.is_replayed = true;
                self.replay_vote(vote, target, save_to)
            }
        }
    }

    /// Skips a linked vote that was still in flight when its configuration ended. The loaded checkpoint
    /// already belongs to a later configuration.
    fn skip_vote_of_earlier_configuration(&mut self, vote: &Header) -> Result<(), RestoreReason> {
        // Such a vote cannot come after a record of a later configuration.
        if self.last_configuration > vote.configuration {
            let previous = Box::new(self.accepted.position());
            return Err(RestoreReason::NotNext { previous, found: vote.position() });
        }
        // The later configuration votes on its decree anew.
        if vote.decree > self.executed {
            self.has_replaced_votes = true;
        }
        Ok(())
    }

    /// Handles a linked vote whose decree is already executed. It supersedes the unexecuted votes. `log` is
    /// the name of the log that holds it.
    fn replay_linked_vote_of_executed(&mut self, vote: &Vote, log: Decree) -> Result<(), RestoreReason> {
        let repeats_last_executed = vote.decree() == self.executed && self.accepted.decree() >= self.executed;
        if self.replaces_votes_in_skipped_log(vote, log) {
            self.has_replaced_votes = true;
        }
        if self.accepted.decree() > self.executed {
            self.drop_unexecuted_votes()?;
        }
        // A new primary has proposed the last executed decree again. That vote is now the newest one.
        if repeats_last_executed {
            self.accepted = vote.clone();
        }
        Ok(())
    }

    /// Whether `vote`, which is in the log named `log`, replaces unexecuted votes in an earlier log that the
    /// replay has skipped.
    fn replaces_votes_in_skipped_log(&self, vote: &Vote, log: Decree) -> bool {
        // This needs a checkpoint that did not come from these votes: it was copied, or the log was repaired.
        let may_checkpoint_be_ahead =
            self.checkpoint.as_ref().is_some_and(|loaded| loaded.is_copy || self.relearn.is_some());
        // A log is named after its first decree, so the log before it went at least up to the decree before.
        let log_begins_after_state = log > self.executed;
        let goes_back_before_state = vote.decree() < self.executed;
        may_checkpoint_be_ahead && log_begins_after_state && goes_back_before_state
    }

    /// Whether the decree of `vote` may come next in the log. If so, it becomes `last_vote_decree`. After a
    /// torn vote, the next vote must repeat the torn vote's decree [STOR-17].
    fn advance_if_in_order(&mut self, vote: &Vote) -> bool {
        let decree = vote.decree();
        let in_order = match self.last_vote_decree {
            Some(last) => {
                let replaces = vote.is_linked() && decree < last && decree >= self.last_chosen;
                decree == last || decree.follows(last) || replaces
            }
            // The first vote of the replay must leave no gap after the loaded state.
            None => decree <= self.executed.next(),
        };
        let skips_torn_vote = self.torn_vote.as_ref().is_some_and(|torn| torn.decree != decree);
        if !in_order || skips_torn_vote {
            return false;
        }
        self.last_vote_decree = Some(decree);
        self.torn_vote = None;
        true
    }

    /// Replays a Decision record: executes the accepted reconfiguration, and begins its configuration.
    fn replay_decision(
        &mut self,
        header: &Header,
        target: &mut dyn RestoreTarget,
    ) -> Result<(), RestoreReason> {
        let decided = self.accepted.decree() == header.decree && self.accepted.ballot() >= header.ballot;
        if !decided || self.accepted.reconfiguration().is_none() {
            return Err(RestoreReason::DecisionWithoutVote(header.position()));
        }
        self.execute_accepted(target);
        self.voting_configuration = self.state_configuration.clone();
        self.promised = promise_of_next_configuration(self.promised);
        self.accepted = self.placeholder(header.decree)?;
        Ok(())
    }

    /// Returns the empty placeholder vote with which a new configuration starts after `decree` [WIRE-92].
    pub(super) fn placeholder(&self, decree: Decree) -> Result<Vote, EncodeError> {
        let no_configuration = 0;
        empty_vote(self.settings.version, self.settings.member, decree.next(), no_configuration)
    }

    /// Makes `vote` the accepted vote, and executes the earlier votes that it proves to be chosen.
    fn replay_vote(
        &mut self,
        vote: Vote,
        target: &mut dyn RestoreTarget,
        save_to: Option<&Directory>,
    ) -> Result<(), RestoreReason> {
        if vote.is_linked() {
            return self.replay_linked_vote(vote, target, save_to);
        }

        let previous = self.accepted.position();
        let has_previous_vote = previous != Position::default();
        if has_previous_vote {
            let found = vote.position();
            // An unlinked vote may follow a linked vote only after a Decision record.
            if !found.is_next(&previous) || self.accepted.is_linked() {
                return Err(RestoreReason::NotNext { previous: Box::new(previous), found });
            }
            if found.decree != previous.decree {
                // A vote for the next decree under the same ballot proves that the previous vote was chosen
                // [STOR-60].
                let asks_for_checkpoint = self.execute_accepted(target);
                self.save_if_asked(asks_for_checkpoint, &vote, target, save_to);
            }
        }
        assert!(vote.ballot() <= self.promised, "every ballot read raises the promise");
        self.accepted = vote;
        Ok(())
    }

    /// Executes the accepted vote, unless its decree is 0 or the state already contains it. Returns whether
    /// one of its requests asks for a checkpoint.
    fn execute_accepted(&mut self, target: &mut dyn RestoreTarget) -> bool {
        let accepted = self.accepted.clone();
        if accepted.decree() == self.executed {
            return false;
        }
        self.execute(&accepted, target)
    }

    /// Executes a chosen vote. Returns whether one of its requests asks for a checkpoint.
    pub(super) fn execute(&mut self, vote: &Vote, target: &mut dyn RestoreTarget) -> bool {
        let decree = vote.decree();
        assert!(decree.follows(self.executed), "decrees are executed in order: {decree}");
        self.executed = decree;
        self.state_version = vote.version();
        let asks_for_checkpoint = target.execute(vote);
        if let Some(members) = vote.reconfiguration() {
            // Use the vote's configuration number if it is higher than the replay's. A replay that starts at
            // the first decree may not know the right number, because the checkpoint with which the set was
            // bootstrapped is gone.
            let number = self.state_configuration.number.max(vote.header().configuration);
            self.state_configuration = Configuration {
                number: number.saturating_add(1),
                initial_decree: decree.next(),
                members: Arc::clone(members),
            };
            target.reconfigured(&self.state_configuration);
        }
        asks_for_checkpoint
    }
}

/// The promised ballot with which a replica begins the new configuration after a Decision record [PROTO-73].
pub(super) fn promise_of_next_configuration(promised: Ballot) -> Ballot {
    Ballot::new(promised.id.saturating_add(1), MemberId::EMPTY)
}
