//! Handles torn or damaged records at the end of a log, and any complete records after them. Also handles log
//! files that duplicate earlier ones.

use std::path::Path;

use super::records::{CurrentLog, promise_of_next_configuration};
use super::{Replay, TornVote};
use crate::disk::OpenMode;
use crate::format::{
    FileName, LogEnd, LogScanner, PAGE, Promise, ReadAt, Record, RecordId, Tail, TailRecord,
};
use crate::outcome::{Note, RestoreError, RestoreReason};
use crate::types::{Ballot, Decree, Position, RareBranch};

/// Which of the logs that are not replayed are searched for promises.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PromiseScope {
    AllLogs,
    /// Only the newest log that has a record. This covers a legacy replica that restarted after its first
    /// checkpoint: it creates an empty log, and never reads the previous log again [HARD-371].
    NewestLog,
}

/// What the records that cannot be replayed show of the replica's votes and promises.
struct DroppedRecords {
    /// The position up to which the replica must fetch votes again.
    relearn: Position,
    promised: Ballot,
    /// Whether the votes are linked.
    are_linked: bool,
}

impl DroppedRecords {
    fn add(&mut self, id: RecordId, position: Position) {
        self.promised = self.promised.max(position.ballot);
        if id == RecordId::Decision {
            self.promised = promise_of_next_configuration(self.promised);
        }

        let Position { decree, ballot, .. } = self.relearn;
        // The decree is compared first, because the ballot of a damaged header may be too high.
        let is_later = (position.decree, position.ballot) > (decree, ballot);
        if id == RecordId::Vote && self.are_linked {
            // The highest decree and the highest ballot may be in different records. The replica must catch
            // up to both.
            self.relearn = Position::new(decree.max(position.decree), ballot.max(position.ballot));
        } else if id != RecordId::Prepare && is_later {
            self.relearn = position;
        }
    }
}

impl Replay<'_> {
    /// Handles what follows the last intact record of a log.
    pub(super) fn check_end<S: ReadAt + ?Sized>(
        &mut self,
        log: &CurrentLog<'_>,
        file: &S,
        end: &LogEnd,
        is_last: bool,
        scanner: &mut LogScanner<'_, S>,
    ) -> Result<(), RestoreError> {
        let path = log.path;
        if let Tail::Damaged(record) = &end.tail
            && is_last
            && self.is_damage(log, file, end.offset, record)
        {
            let reason = RestoreReason::DamagedTail(record.header.position());
            return Err(RestoreError::at(path, end.offset, reason));
        }
        if log.repeats_earlier_log {
            return self.check_repeated_end(path, end.offset, scanner);
        }
        self.handle_tail(path, end, is_last)?;
        let damaged = match &end.tail {
            Tail::Torn(damaged) | Tail::Damaged(damaged) => Some(damaged),
            Tail::Headless => None,
            _ => return Ok(()),
        };
        self.find_records_after(log, scanner, end.offset, damaged, is_last)
    }

    /// Handles the bytes after the last intact record of a log [STOR-30].
    fn handle_tail(&mut self, path: &Path, end: &LogEnd, is_last: bool) -> Result<(), RestoreError> {
        let offset = end.offset;
        let path = path.to_owned();
        match &end.tail {
            Tail::Clean | Tail::Zeros => {}
            Tail::PartialPage { .. } if is_last => self.notes.push(Note::PartialPage { path, offset }),
            Tail::PartialPage { .. } => {
                return Err(RestoreError::at(path, offset, RestoreReason::PartialPage));
            }
            Tail::Torn(tail) => {
                self.note_torn_vote(&path, offset, tail, is_last);
                self.notes.push(Note::TornTail { path, offset, position: Some(tail.header.position()) });
            }
            Tail::Headless => self.notes.push(Note::TornTail { path, offset, position: None }),
            Tail::Damaged(tail) => {
                let position = tail.header.position();
                if self.settings.refuse_damaged_tail {
                    return Err(RestoreError::at(path, offset, RestoreReason::DamagedTail(position)));
                }
                self.note_torn_vote(&path, offset, tail, is_last);
                self.notes.push(Note::DamagedTail { path, offset, position });
            }
        }
        Ok(())
    }

    /// Searches for complete records after a damaged one.
    ///
    /// A torn write affects only the last record. So if complete records follow the first page of a bad
    /// record, the bad record is damaged and not torn, whatever its length field says. The later records may
    /// have been acknowledged. The replay keeps their ballots and decrees, and the replica must fetch their
    /// votes again, as after a gap [HARD-374]. The damaged record's header is used if it is plausible.
    /// Otherwise the record may have been a vote for the next decree.
    ///
    /// If more than the first page of the damaged record is unreadable, those pages may hide another record
    /// with any vote or promise. The directory is then marked as having lost data.
    ///
    /// The same reasoning applies to a log with preallocated zeroes, because each record is written
    /// separately there. In such a log the record's header may be missing too, which makes the log unusable.
    ///
    /// The damaged header's ballot is used even if the later records have lower ballots, because those
    /// records may really be request data inside the damaged record. Overestimating the ballot only costs an
    /// election, whereas underestimating it loses a vote.
    fn find_records_after<S: ReadAt + ?Sized>(
        &mut self,
        log: &CurrentLog<'_>,
        scanner: &mut LogScanner<'_, S>,
        offset: u64,
        damaged: Option<&TailRecord>,
        is_last: bool,
    ) -> Result<(), RestoreError> {
        let path = log.path;
        let accepted = self.vote_after_gap.as_ref().unwrap_or(&self.accepted).position();
        // The decree of the last vote read or of the loaded checkpoint, whichever is higher.
        let replayed_decree = accepted.decree.max(self.executed);
        let unusable_decrees = self.unusable_checkpoints.iter().map(|checkpoint| checkpoint.decree);
        let highest_known = unusable_decrees.fold(replayed_decree, Decree::max);
        let are_linked = self.accepted.is_linked();
        let mut dropped = DroppedRecords { relearn: accepted, promised: self.promised, are_linked };

        // 1. Use the damaged record's header if such a record could have come next in this log.
        let could_come_next = |record: &TailRecord| {
            let position = record.header.position();
            let is_in_range = (replayed_decree..=highest_known.next()).contains(&position.decree);
            match record.id {
                RecordId::Vote => is_in_range && position.is_higher(&accepted),
                RecordId::Prepare => is_in_range,
                RecordId::Decision => position.decree == accepted.decree,
            }
        };
        let plausible = damaged.filter(|record| could_come_next(record));
        if let Some(record) = plausible {
            dropped.add(record.id, record.header.position());
        }

        // 2. Scan the rest of the file for complete records.
        let mut last_found = None;
        let mut expected_offset = offset + PAGE;
        let mut has_more_damage = false;
        let may_go_back = are_linked || log.has_links;
        let examine = |record_offset: u64, record: &Record| {
            has_more_damage |= record_offset > expected_offset;
            expected_offset = record_offset + record.padded_len();
            let position = record.position();
            // Each record takes at least one page, so the file offset limits how high the decree can be. An
            // apparent record above that limit is only data inside a request. The limit does not apply to a
            // Prepare, which carries the candidate's decree.
            let pages = (record_offset - log.end_of_last_advance) / PAGE;
            let max_decree = highest_known.max(self.highest_vote_decree).0.saturating_add(1 + pages);
            let is_too_high = position.decree.0 > max_decree && record.id() != RecordId::Prepare;
            let is_too_low = position.decree < replayed_decree && !may_go_back;
            if is_too_high || is_too_low {
                return;
            }
            last_found = Some(position);
            dropped.add(record.id(), position);
        };
        scanner
            .records_from(offset + PAGE, examine)
            .map_err(|error| RestoreError::at(path, offset, RestoreReason::Io(error)))?;

        // 3. Without such records, the write was merely torn. With them, fail or note what was lost.
        let Some(found) = last_found else { return Ok(()) };
        let Some(damaged) = damaged else {
            // Without a header, the damaged record could be anything, even a promise with a higher ballot
            // than all later records [PROTO-14].
            let text = format!("a page is missing, but complete records follow it, the last of them {found}");
            return Err(RestoreError::at(path, offset, RestoreReason::Damaged(text)));
        };
        if !is_last {
            return Err(RestoreError::at(path, offset, RestoreReason::TornInside(damaged.header.decree)));
        }
        if self.settings.refuse_damaged_tail {
            return Err(RestoreError::at(path, offset, RestoreReason::DamagedTail(found)));
        }
        if plausible.is_none() && dropped.relearn == accepted {
            // Assume that the damaged record was a vote for the next decree.
            dropped.relearn = Position::new(replayed_decree.next(), accepted.ballot);
        }
        self.promised = dropped.promised;
        if has_more_damage {
            let after_damage = self.read_after_damage(log.name, offset)?;
            self.progress.chosen = self.progress.chosen.max(after_damage.chosen);
            self.progress.configuration = self.progress.configuration.max(after_damage.configuration);
            self.require_relearning(Promise::all_lost(after_damage.configuration));
        } else if dropped.relearn != accepted {
            self.require_relearning(dropped.relearn);
        }
        RareBranch::RecordsAfterTorn.reached();
        self.records_after_torn = true;
        self.notes.push(Note::RecordsBeyondTorn { path: path.to_owned(), offset, last: found });
        Ok(())
    }

    /// Raises the promised ballot from logs that are not replayed. A promise applies to all
    /// decrees [HARD-368]. Everything else in these logs is ignored [STOR-63].
    pub(super) fn read_promises(&mut self, logs: &[Decree], scope: PromiseScope) -> Result<(), RestoreError> {
        let promised_before = self.promised;
        for &name in logs.iter().rev() {
            let path = self.path.join(FileName::Log(name).to_string());
            let failed = |error| RestoreError::new(&path, RestoreReason::Io(error));
            let file = self.disk.open(&path, OpenMode::Read).map_err(failed)?;
            let mut has_records = false;
            let raise_promise = |_, record: &Record| {
                has_records = true;
                if !matches!(record, Record::Decision(_)) {
                    self.promised = self.promised.max(record.position().ballot);
                }
            };
            let mut scanner = LogScanner::new(&*file).map_err(failed)?;
            scanner.records_from(0, raise_promise).map_err(failed)?;
            if has_records && scope == PromiseScope::NewestLog {
                break;
            }
        }
        self.promise_only_in_old_logs |= self.promised > promised_before;
        Ok(())
    }

    /// Remembers a bad vote at the end of an older log, because the next log must repeat its decree.
    fn note_torn_vote(&mut self, path: &Path, offset: u64, tail: &TailRecord, is_last: bool) {
        if !is_last && tail.id == RecordId::Vote {
            let decree = tail.header.decree;
            self.torn_vote = Some(TornVote { path: path.to_owned(), offset, decree });
        }
    }

    /// Checks the rest of a damaged log that duplicates earlier logs. Fails if any record after the damage is
    /// not a duplicate [HARD-374].
    fn check_repeated_end<S: ReadAt + ?Sized>(
        &self,
        path: &Path,
        offset: u64,
        scanner: &mut LogScanner<'_, S>,
    ) -> Result<(), RestoreError> {
        let mut result = Ok(());
        let check = |at, record: &Record| {
            if result.is_ok() {
                result =
                    self.check_repeated_record(record).map_err(|reason| RestoreError::at(path, at, reason));
            }
        };
        scanner
            .records_from(offset, check)
            .map_err(|error| RestoreError::at(path, offset, RestoreReason::Io(error)))?;
        result
    }

    /// Checks a record in a log that duplicates an earlier log. A record that the replayed state already
    /// includes is skipped, as in the legacy library. A new record is an error.
    pub(super) fn check_repeated_record(&self, record: &Record) -> Result<(), RestoreReason> {
        let found = record.position();
        let is_known = match record {
            Record::Prepare(_) => true,
            Record::Vote(vote) => found == self.accepted.position() && vote.same_value(&self.accepted),
            Record::Decision(_) => false,
        };
        if is_known || found.decree <= self.executed {
            return Ok(());
        }
        Err(RestoreReason::Gap { expected: self.accepted.decree().next(), found })
    }
}
