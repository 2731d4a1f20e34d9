//! Damage that other members can repair. The usable history ends before it, and the replica votes only after it has learned
//! the rest. This happens only if the owner of the replica allows it: like legacy, a start otherwise fails [STOR-30]
//! [HARD-375].

use super::records::Current;
use super::{Replay, ScannedLog};
use crate::format::{
    FileName, LogEnd, LogScanner, PAGE, Promise, ReadAt, Record, Tail, TailRecord, read_exact_at,
};
use crate::storage::disk::OpenMode;
use crate::storage::outcome::{Note, RestoreError, RestoreReason};
use crate::types::Decree;

/// What a replica can get from other members, if its own files lack it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::storage) enum Help {
    /// Nothing: it is alone, or the caller is a tool.
    #[default]
    None,
    /// What a damaged checkpoint covered [HARD-374].
    Checkpoints,
    /// Everything.
    All,
}

impl Replay<'_> {
    /// Whether the replica may continue without the rest of its log.
    fn can_repair(&self, error: &RestoreError) -> bool {
        let is_damage = matches!(
            *error.reason,
            RestoreReason::Damaged(_)
                | RestoreReason::DamagedTail(_)
                | RestoreReason::PartialPage
                | RestoreReason::TornInside(_)
                | RestoreReason::EmptyBallot
                | RestoreReason::Gap { .. }
                | RestoreReason::NotNext { .. }
                | RestoreReason::DecisionWithoutVote(_)
        );
        self.help == Help::All && is_damage && self.has_others()
    }

    pub(super) fn has_others(&self) -> bool {
        self.voting_configuration.members.nodes.len() > 1
    }

    /// Ends the usable history at `offset` of a log, or returns the error again.
    ///
    /// The rest may contain any vote and promise. So the replica has to hear from all other members before it votes, as after the
    /// loss of all logs [HARD-395].
    pub(super) fn end_history<S: ReadAt + ?Sized>(
        &mut self,
        error: RestoreError,
        log: Current<'_>,
        offset: u64,
        scanner: &mut LogScanner<'_, S>,
    ) -> Result<(), RestoreError> {
        if !self.can_repair(&error) {
            return Err(error);
        }
        self.lost_in = Some(self.voting_configuration.number);
        if self.hidden.take().is_some()
            && let Some(before) = self.logs.last_mut()
        {
            // Its last record was damaged, not torn.
            before.is_damaged = true;
        }
        let path = log.path.to_owned();
        scanner
            .records_from(offset, |_, record| self.note_lost(record))
            .map_err(|error| RestoreError::at(&path, offset, RestoreReason::Io(error)))?;
        if offset == 0 || log.repeats || !self.logs_after_gap.is_empty() {
            self.logs_after_gap.push(log.name);
        } else {
            let end = LogEnd { offset, tail: Tail::Clean, size: offset };
            self.logs.push(ScannedLog { is_damaged: true, ..log.scanned(end) });
        }
        self.notes.push(Note::LogDamaged { path, offset, reason: error.reason.to_string() });
        Ok(())
    }

    /// Sets the logs after the damage aside. Their promises count.
    pub(super) fn lose_logs(&mut self, later: &[Decree]) -> Result<(), RestoreError> {
        for &name in later {
            let path = self.path.join(FileName::Log(name).to_string());
            let failed = |error| RestoreError::new(&path, RestoreReason::Io(error));
            let file = self.disk.open(&path, OpenMode::Read).map_err(failed)?;
            let mut scanner = LogScanner::new(&*file).map_err(failed)?;
            scanner.records_from(0, |_, record| self.note_lost(record)).map_err(failed)?;
            self.logs_after_gap.push(name);
        }
        self.require_relearning(Promise::all_lost(self.lost_in.unwrap_or_default()));
        Ok(())
    }

    fn note_lost(&mut self, record: &Record) {
        let header = record.header();
        self.lost_in = self.lost_in.max(Some(header.configuration));
        if !matches!(record, Record::Decision(_)) {
            self.promised = self.promised.max(header.ballot);
        }
    }

    /// Whether a complete last record with a wrong checksum is damaged, and may have been acknowledged. An interrupted write
    /// leaves pages of zeroes. Over zeroes it may also end within the last page: a replica with others then learns again, to be
    /// safe, but a sole member would never start.
    pub(super) fn is_damage<S: ReadAt + ?Sized>(
        &self,
        log: &Current<'_>,
        file: &S,
        offset: u64,
        tail: &TailRecord,
    ) -> bool {
        let mut record = vec![0; usize::try_from(tail.length).unwrap_or_default()];
        let page = usize::try_from(PAGE).unwrap_or(usize::MAX);
        let is_zero = |page: &[u8]| page.iter().all(|&byte| byte == 0);
        self.help == Help::All
            && read_exact_at(file, offset, &mut record).is_ok()
            && !record.chunks(page).any(is_zero)
            && (self.has_others() || !self.is_over_zeroes(log) || record.last() != Some(&0))
    }
}
