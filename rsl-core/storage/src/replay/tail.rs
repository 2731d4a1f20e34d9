//! Handles the *tail* of a log: whatever follows its last intact record.
//!
//! A *torn* record is a write that a crash interrupted. It was never acknowledged, so it can be dropped. A
//! *damaged* record was once complete, so it may have been acknowledged. This file calls either a *bad*
//! record. Complete records after a bad one prove damage, because a torn write affects only the last record.

use std::io;

use super::records::{CurrentLog, promise_of_next_configuration};
use super::{Replay, TornVote};
use crate::format::{LogEnd, LogScanner, PAGE, Promise, ReadAt, RecordId, Tail, TailRecord};
use crate::outcome::{Note, RestoreError, RestoreReason};
use crate::types::{Ballot, Decree, Position, RareBranch};

/// What the records that cannot be replayed show of the replica's votes and promises.
struct DroppedRecords {
    /// The position up to which the replica must fetch votes again.
    relearn: Position,
    promised: Ballot,
    /// Whether the votes are linked.
    are_linked: bool,
}

impl DroppedRecords {
    /// Raises `promised` and `relearn` to cover the record of kind `id` at `position`.
    fn add(&mut self, id: RecordId, position: Position) {
        self.promised = self.promised.max(position.ballot);
        if id == RecordId::Decision {
            self.promised = promise_of_next_configuration(self.promised);
        }

        let Position { decree, ballot, .. } = self.relearn;
        match id {
            // A promise holds nothing to fetch.
            RecordId::Prepare => {}
            // The highest decree and the highest ballot may be in different linked votes. The replica must
            // catch up to both.
            RecordId::Vote if self.are_linked => {
                self.relearn = Position::new(decree.max(position.decree), ballot.max(position.ballot));
            }
            // The decree is compared first, because the ballot of a damaged header may be too high.
            RecordId::Vote | RecordId::Decision => {
                if (position.decree, position.ballot) > (decree, ballot) {
                    self.relearn = position;
                }
            }
        }
    }
}

/// The result of a search for complete records after a bad one.
struct LaterRecords {
    /// The position of the last complete record, or `None` if there is none.
    last: Option<Position>,
    /// Whether more than the first page of the bad record is unreadable.
    has_more_damage: bool,
}

impl Replay<'_> {
    /// Handles what follows the last intact record of a log.
    pub(super) fn handle_tail<S: ReadAt + ?Sized>(
        &mut self,
        log: &CurrentLog<'_>,
        file: &S,
        end: &LogEnd,
        scanner: &mut LogScanner<'_, S>,
    ) -> Result<(), RestoreError> {
        let path = log.path;
        // Report a damaged last record as an error if other members can supply it. The caller then begins
        // that repair.
        if let Tail::Damaged(record) = &end.tail
            && log.is_last
            && self.counts_as_damage(log, file, end.offset, record)
        {
            let reason = RestoreReason::DamagedTail(record.header.position());
            return Err(RestoreError::at(path, end.offset, reason));
        }
        if log.repeats_earlier_log {
            return self.check_repeated_tail(path, end.offset, scanner);
        }

        self.note_tail(log, end)?;
        let bad_record = match &end.tail {
            Tail::Torn(record) | Tail::Damaged(record) => Some(record),
            // The bad record has no readable header.
            Tail::Headless => None,
            // No complete record can follow these tails.
            Tail::Clean | Tail::Zeros | Tail::PartialPage { .. } => return Ok(()),
        };
        self.handle_records_after(log, scanner, end.offset, bad_record)
    }

    /// Notes the tail for the operator, or fails if it may not be dropped [STOR-30].
    fn note_tail(&mut self, log: &CurrentLog<'_>, end: &LogEnd) -> Result<(), RestoreError> {
        let offset = end.offset;
        let path = log.path.to_owned();
        match &end.tail {
            Tail::Clean | Tail::Zeros => {}
            Tail::PartialPage { .. } if log.is_last => self.notes.push(Note::PartialPage { path, offset }),
            Tail::PartialPage { .. } => {
                return Err(RestoreError::at(path, offset, RestoreReason::PartialPage));
            }
            Tail::Torn(tail) => {
                self.note_torn_vote(log, offset, tail);
                self.notes.push(Note::TornTail { path, offset, position: Some(tail.header.position()) });
            }
            Tail::Headless => self.notes.push(Note::TornTail { path, offset, position: None }),
            Tail::Damaged(tail) => {
                let position = tail.header.position();
                if self.settings.refuse_damaged_tail {
                    return Err(RestoreError::at(path, offset, RestoreReason::DamagedTail(position)));
                }
                self.note_torn_vote(log, offset, tail);
                self.notes.push(Note::DamagedTail { path, offset, position });
            }
        }
        Ok(())
    }

    /// Handles any complete records after the bad record at `offset`. They may have been acknowledged. The
    /// replay keeps their ballots and decrees, and the replica must fetch their votes again, as after a
    /// gap [HARD-374]. This holds with preallocated zeroes too, because each record is written separately
    /// there.
    ///
    /// `bad_record` is `None` if its header is missing, which preallocated zeroes make possible.
    fn handle_records_after<S: ReadAt + ?Sized>(
        &mut self,
        log: &CurrentLog<'_>,
        scanner: &mut LogScanner<'_, S>,
        offset: u64,
        bad_record: Option<&TailRecord>,
    ) -> Result<(), RestoreError> {
        let fail = |reason| RestoreError::at(log.path, offset, reason);
        let newest_vote = self.newest_vote().position();
        let are_linked = self.accepted.is_linked();
        let mut dropped = DroppedRecords { relearn: newest_vote, promised: self.promised, are_linked };

        // 1. Use the bad record's header if it is plausible. Its ballot counts even if the later records have
        // lower ones, because those may really be request data inside the bad record. Overestimating the
        // ballot only costs an election, whereas underestimating it loses a vote.
        let plausible_record = bad_record.filter(|record| self.could_come_next(record));
        if let Some(record) = plausible_record {
            dropped.add(record.id, record.header.position());
        }

        // 2. Without complete records in the rest of the file, the bad record is simply dropped.
        let later = self
            .search_later_records(log, scanner, offset, &mut dropped)
            .map_err(|error| fail(RestoreReason::Io(error)))?;
        let Some(last) = later.last else { return Ok(()) };

        // 3. The bad record is damaged. Fail unless the replica may drop it and fetch the votes again.
        let Some(bad_record) = bad_record else {
            // Without a header, the bad record could be anything, even a promise with a higher ballot than
            // all later records [PROTO-14].
            let text = format!("a page is missing, but complete records follow it, the last of them {last}");
            return Err(fail(RestoreReason::Damaged(text)));
        };
        if !log.is_last {
            return Err(fail(RestoreReason::TornInside(bad_record.header.decree)));
        }
        if self.settings.refuse_damaged_tail {
            return Err(fail(RestoreReason::DamagedTail(last)));
        }

        // 4. Record what the replica has promised, and what it must fetch again.
        let has_found_newer_vote = dropped.relearn != newest_vote;
        self.promised = dropped.promised;
        if later.has_more_damage {
            // The unreadable pages may hide another record with any vote or promise.
            let after_damage = self.read_after_damage(log.name, offset)?;
            self.progress.chosen = self.progress.chosen.max(after_damage.chosen);
            self.progress.configuration = self.progress.configuration.max(after_damage.configuration);
            self.require_relearning(Promise::all_lost(after_damage.configuration));
        } else if has_found_newer_vote {
            self.require_relearning(dropped.relearn);
        } else if plausible_record.is_none() {
            // Nothing tells what the bad record was, so assume a vote for the next decree.
            let assumed_vote = Position::new(self.replayed_decree().next(), newest_vote.ballot);
            // The two are equal only if there is no higher decree.
            if assumed_vote != newest_vote {
                self.require_relearning(assumed_vote);
            }
        }
        RareBranch::RecordsAfterTorn.reached();
        self.has_records_after_torn = true;
        self.notes.push(Note::RecordsBeyondTorn { path: log.path.to_owned(), offset, last });
        Ok(())
    }

    /// The decree of the newest vote or of the loaded checkpoint, whichever is higher.
    fn replayed_decree(&self) -> Decree {
        self.newest_vote().decree().max(self.executed)
    }

    /// The highest decree that the replica is known to have reached. An unusable checkpoint counts too.
    fn highest_known_decree(&self) -> Decree {
        let unusable_decrees = self.unusable_checkpoints.iter().map(|checkpoint| checkpoint.decree);
        unusable_decrees.fold(self.replayed_decree(), Decree::max)
    }

    /// Whether a record with the header of `record` could follow the records that the replay has read.
    fn could_come_next(&self, record: &TailRecord) -> bool {
        let newest_vote = self.newest_vote().position();
        let position = record.header.position();
        let possible_decrees = self.replayed_decree()..=self.highest_known_decree().next();
        match record.id {
            RecordId::Vote => possible_decrees.contains(&position.decree) && position.is_higher(&newest_vote),
            RecordId::Prepare => possible_decrees.contains(&position.decree),
            RecordId::Decision => position.decree == newest_vote.decree,
        }
    }

    /// Adds the complete records after the bad record at `offset` to `dropped`. The search begins at the bad
    /// record's second page, because its length field may be wrong.
    fn search_later_records<S: ReadAt + ?Sized>(
        &self,
        log: &CurrentLog<'_>,
        scanner: &mut LogScanner<'_, S>,
        offset: u64,
        dropped: &mut DroppedRecords,
    ) -> io::Result<LaterRecords> {
        let replayed_decree = self.replayed_decree();
        let highest_decree = self.highest_known_decree().max(self.highest_vote_decree);
        // Only a linked (pipelined) vote can have a lower decree than the vote before it.
        let may_go_back = dropped.are_linked || log.has_links;
        let mut later = LaterRecords { last: None, has_more_damage: false };
        let mut expected_offset = offset + PAGE;
        scanner.records_from(offset + PAGE, |record_offset, record| {
            later.has_more_damage |= record_offset > expected_offset;
            expected_offset = record_offset + record.padded_len();

            let position = record.position();
            // Each record takes at least one page, so the file offset limits how high the decree can be. An
            // apparent record above that limit is only data inside a request. The limit does not apply to a
            // Prepare, which carries the candidate's decree.
            let pages = (record_offset - log.end_of_last_advance) / PAGE;
            let max_decree = highest_decree.0.saturating_add(1 + pages);
            let is_too_high = position.decree.0 > max_decree && record.id() != RecordId::Prepare;
            let is_too_low = position.decree < replayed_decree && !may_go_back;
            if is_too_high || is_too_low {
                return;
            }
            later.last = Some(position);
            dropped.add(record.id(), position);
        })?;
        Ok(later)
    }

    /// Remembers a bad vote at the end of an older log, because the next log must repeat its decree.
    fn note_torn_vote(&mut self, log: &CurrentLog<'_>, offset: u64, tail: &TailRecord) {
        if !log.is_last && tail.id == RecordId::Vote {
            let decree = tail.header.decree;
            self.torn_vote = Some(TornVote { path: log.path.to_owned(), offset, decree });
        }
    }
}
