//! Reads the intact records that follow a damaged part of a log. They cannot be executed, because earlier
//! decrees are missing. But they show which ballot the member has promised, and how much it must fetch again
//! before it may vote.

use std::io;

use super::Replay;
use crate::disk::OpenMode;
use crate::format::{FileName, LogEnd, LogScanner, PAGE, Record, Step, Tail};
use crate::outcome::{RestoreError, RestoreReason};
use crate::types::{Ballot, Decree, Position};

/// A summary of the intact records after the damage.
#[derive(Debug, Default)]
pub(super) struct RecordsAfterDamage {
    /// The highest ballot in the Vote and Prepare records.
    pub(super) promised: Ballot,
    /// The number of the last configuration seen.
    pub(super) configuration: u32,
    /// The size of that configuration, or `None` if these records do not include its member list.
    pub(super) member_count: Option<usize>,
    /// The highest decree that these records prove to be chosen.
    pub(super) chosen: Decree,
    /// The position of the newest vote, if no damage follows that vote in the log.
    pub(super) newest: Option<Position>,
    /// The ballot and decree of the highest vote so far, in the order in which votes are compared.
    highest: (Ballot, Decree),
    /// The number of members that the last vote proposes, if that vote is a reconfiguration.
    proposed_member_count: Option<usize>,
}

impl RecordsAfterDamage {
    fn note(&mut self, record: &Record) {
        let header = record.header();
        // A Decision record ends its configuration, and begins the one that the last vote has proposed.
        let is_decision = matches!(record, Record::Decision(_));
        let configuration =
            if is_decision { header.configuration.saturating_add(1) } else { header.configuration };
        if configuration > self.configuration {
            self.configuration = configuration;
            self.member_count = self.proposed_member_count.take();
        }
        if !is_decision {
            self.promised = self.promised.max(header.ballot);
        }

        let Record::Vote(vote) = record else { return };
        // A linked (pipelined) vote names the last chosen decree. Any other proves its predecessor chosen.
        let chosen = if vote.is_linked() { vote.chosen_before() } else { header.decree.previous() };
        self.chosen = self.chosen.max(chosen);
        self.proposed_member_count = vote.reconfiguration().map(|members| members.nodes.len());
        // Treat this vote as the newest only if it is higher than all earlier votes. Otherwise it may be a
        // stale disk page that has overwritten the real newest vote.
        if (header.ballot, header.decree) > self.highest {
            self.highest = (header.ballot, header.decree);
            self.newest = Some(vote.position());
        } else {
            self.newest = None;
        }
    }
}

impl Replay<'_> {
    /// Summarizes the intact records that follow the damage. Reads the log `first` from `offset` on, and then
    /// all later logs.
    pub(super) fn read_after_damage(
        &self,
        first: Decree,
        offset: u64,
    ) -> Result<RecordsAfterDamage, RestoreError> {
        let mut after_damage = RecordsAfterDamage {
            configuration: self.voting_configuration.number,
            highest: (self.accepted.ballot(), self.accepted.decree()),
            proposed_member_count: self.accepted.reconfiguration().map(|members| members.nodes.len()),
            ..RecordsAfterDamage::default()
        };
        for &name in self.listing.logs.iter().filter(|name| **name >= first) {
            let from = if name == first { offset } else { 0 };
            let path = self.path.join(FileName::Log(name).to_string());
            let read = self.summarize_log(name, from, &mut after_damage);
            read.map_err(|error| RestoreError::new(path, RestoreReason::Io(error)))?;
        }
        Ok(after_damage)
    }

    /// Adds the intact records of the log `name`, from the offset `from` on, to `after_damage`.
    fn summarize_log(
        &self,
        name: Decree,
        from: u64,
        after_damage: &mut RecordsAfterDamage,
    ) -> io::Result<()> {
        let file = self.disk.open(&self.path.join(FileName::Log(name).to_string()), OpenMode::Read)?;
        let highest_known = name.max(self.highest_vote_decree).max(self.executed);
        let mut intact_end = from;
        LogScanner::new(&*file)?.records_from(from, |record_offset, record| {
            // Unreadable pages precede this record, and may have held a newer vote.
            if record_offset != intact_end {
                after_damage.newest = None;
            }

            // Each record takes at least one page, so the file offset limits how high the decree can be. An
            // apparent vote above that limit is only data inside a damaged record. The limit does not apply
            // to a Prepare, which carries the candidate's decree.
            let max_decree = Decree(highest_known.0.saturating_add(2 + record_offset / PAGE));
            if record.header().decree <= max_decree || matches!(record, Record::Prepare(_)) {
                after_damage.note(record);
                intact_end = record_offset + record.padded_len();
            }
        })?;

        // Damage at the end of the file may hide a newer vote too.
        let next_step = LogScanner::within(&*file, intact_end, file.size()?).step();
        if !matches!(next_step, Ok(Step::End(LogEnd { tail: Tail::Clean | Tail::Zeros, .. }))) {
            after_damage.newest = None;
        }
        Ok(())
    }
}
