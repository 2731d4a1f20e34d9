//! Handles torn or damaged records at the end of a log, and any complete records after them. Also handles log
//! files that duplicate earlier ones.

use std::path::Path;

use super::records::{CurrentLog, promise_of_next_configuration};
use super::{Hidden, Replay};
use crate::disk::OpenMode;
use crate::format::{
    FileName, LogEnd, LogScanner, PAGE, Promise, ReadAt, Record, RecordId, Tail, TailRecord,
};
use crate::outcome::{Note, RestoreError, RestoreReason};
use crate::types::{Ballot, Decree, Position, RareBranch};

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
        if log.repeats {
            return self.check_repeated_end(path, end.offset, scanner);
        }
        self.tail(path, end, is_last)?;
        let damaged = match &end.tail {
            Tail::Torn(damaged) | Tail::Damaged(damaged) => Some(damaged),
            Tail::Headless => None,
            _ => return Ok(()),
        };
        self.find_records_after(log, scanner, end.offset, damaged, is_last)
    }

    /// Handles the bytes after the last intact record of a log [STOR-30].
    fn tail(&mut self, path: &Path, end: &LogEnd, is_last: bool) -> Result<(), RestoreError> {
        let offset = end.offset;
        let path = path.to_owned();
        match &end.tail {
            Tail::Clean | Tail::Zeros => {}
            Tail::PartialPage { .. } if is_last => self.notes.push(Note::PartialPage { path, offset }),
            Tail::PartialPage { .. } => {
                return Err(RestoreError::at(path, offset, RestoreReason::PartialPage));
            }
            Tail::Torn(tail) => {
                self.hide(&path, offset, tail, is_last);
                self.notes.push(Note::TornTail { path, offset, position: Some(tail.header.position()) });
            }
            Tail::Headless => self.notes.push(Note::TornTail { path, offset, position: None }),
            Tail::Damaged(tail) => {
                let position = tail.header.position();
                if self.settings.refuse_damaged_tail {
                    return Err(RestoreError::at(path, offset, RestoreReason::DamagedTail(position)));
                }
                self.hide(&path, offset, tail, is_last);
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
        // `reached` is the decree of the last vote read or of the loaded checkpoint, whichever is higher.
        // `known` is the maximum of `reached` and the decrees of the unusable checkpoints.
        let reached = accepted.decree.max(self.executed);
        let known = self.unusable.iter().map(|(decree, _)| *decree).max().unwrap_or_default().max(reached);
        // `prove` raises these two for each record found: the position to fetch again, and the promise.
        let mut last = accepted;
        let mut promised = self.promised;
        // 1. Use the damaged record's header if such a record could have come next in this log.
        let believed = damaged.filter(|damaged| {
            let own = damaged.header.position();
            let fits = own.decree >= reached && own.decree <= known.next();
            match damaged.id {
                RecordId::Vote => fits && own.is_higher(&accepted),
                RecordId::Prepare => fits,
                RecordId::Decision => own.decree == accepted.decree,
            }
        });
        let is_linked = self.accepted.is_linked();
        let prove = |id, position: Position, last: &mut Position, promised: &mut Ballot| {
            let known = *last;
            prove(id, position, last, promised);
            if is_linked && id == RecordId::Vote {
                // With linked votes, the highest decree and the highest ballot may be in different records.
                // The replica must catch up to both.
                *last = Position::new(known.decree.max(position.decree), known.ballot.max(position.ballot));
            }
        };
        if let Some(damaged) = believed {
            prove(damaged.id, damaged.header.position(), &mut last, &mut promised);
        }
        // 2. Scan the rest of the file for complete records.
        let mut found = None;
        let mut end = offset + PAGE;
        let mut is_more_damaged = false;
        let beyond = |at: u64, record: &Record| {
            is_more_damaged |= at > end;
            end = at + record.padded_len();
            let position = record.position();
            // Each record takes at least one page, so the file offset limits how high the decree can be. An
            // apparent record above that limit is only data inside a request.
            let furthest = known.max(self.highest_vote).0.saturating_add(1 + (at - log.advanced_to) / PAGE);
            // A Prepare may have a decree above `furthest`, because it carries the candidate's decree and not
            // this member's. In a log with linked votes, a record may have a decree below `reached`.
            let is_near = position.decree.0 <= furthest || record.id() == RecordId::Prepare;
            if is_near && (position.decree >= reached || is_linked || log.has_links) {
                found = Some(position);
                prove(record.id(), position, &mut last, &mut promised);
            }
        };
        scanner
            .records_from(offset + PAGE, beyond)
            .map_err(|error| RestoreError::at(path, offset, RestoreReason::Io(error)))?;
        // 3. Without such records, the write was merely torn. With them, fail or note what was lost.
        let Some(found) = found else { return Ok(()) };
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
        if believed.is_none() && last == accepted {
            // Assume that the damaged record was a vote for the next decree.
            last = Position::new(reached.next(), accepted.ballot);
        }
        self.promised = promised;
        if is_more_damaged {
            let remains = self.read_remains(log.name, offset)?;
            self.progress.chosen = self.progress.chosen.max(remains.chosen);
            self.progress.configuration = self.progress.configuration.max(remains.configuration);
            self.require_relearning(Promise::all_lost(remains.configuration));
        } else if last != accepted {
            self.require_relearning(last);
        }
        RareBranch::RecordsAfterTorn.reached();
        self.records_after_torn = true;
        self.notes.push(Note::RecordsBeyondTorn { path: path.to_owned(), offset, last: found });
        Ok(())
    }

    /// Raises the promised ballot from logs that are not replayed. A promise applies to all
    /// decrees [HARD-368]. Everything else in these logs is ignored [STOR-63].
    ///
    /// With `newest_only`, reads only the newest log that has a record. This covers a legacy replica that
    /// restarted after its first checkpoint: it creates an empty log, and never reads the previous log
    /// again [HARD-371].
    pub(super) fn read_promises(&mut self, logs: &[Decree], newest_only: bool) -> Result<(), RestoreError> {
        let known = self.promised;
        for &name in logs.iter().rev() {
            let path = self.path.join(FileName::Log(name).to_string());
            let failed = |error| RestoreError::new(&path, RestoreReason::Io(error));
            let file = self.disk.open(&path, OpenMode::Read).map_err(failed)?;
            let mut found = false;
            let promises = |_, record: &Record| {
                found = true;
                if !matches!(record, Record::Decision(_)) {
                    self.promised = self.promised.max(record.position().ballot);
                }
            };
            let mut scanner = LogScanner::new(&*file).map_err(failed)?;
            scanner.records_from(0, promises).map_err(failed)?;
            if found && newest_only {
                break;
            }
        }
        self.promise_only_in_old_logs |= self.promised > known;
        Ok(())
    }

    /// Remembers a bad vote at the end of an older log, because the next log must repeat its decree.
    fn hide(&mut self, path: &Path, offset: u64, tail: &TailRecord, is_last: bool) {
        if !is_last && tail.id == RecordId::Vote {
            let decree = tail.header.decree;
            self.hidden = Some(Hidden { path: path.to_owned(), offset, decree });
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
                result = self.repeated(record).map_err(|reason| RestoreError::at(path, at, reason));
            }
        };
        scanner
            .records_from(offset, check)
            .map_err(|error| RestoreError::at(path, offset, RestoreReason::Io(error)))?;
        result
    }

    /// Checks a record in a log that duplicates an earlier log. A record that the replayed state already
    /// includes is skipped, as in the legacy library. A new record is an error.
    pub(super) fn repeated(&self, record: &Record) -> Result<(), RestoreReason> {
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

/// Takes note of a record that cannot be replayed. Raises `promised` to the record's ballot. Also raises
/// `last` to the record's position, unless the record is a Prepare.
fn prove(id: RecordId, position: Position, last: &mut Position, promised: &mut Ballot) {
    *promised = (*promised).max(position.ballot);
    // The decree is compared first, because the ballot of a damaged header may be too high.
    if id != RecordId::Prepare && (last.decree, last.ballot) < (position.decree, position.ballot) {
        *last = position;
    }
    if id == RecordId::Decision {
        *promised = promise_of_next_configuration(*promised);
    }
}
