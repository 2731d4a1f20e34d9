//! Reads the intact records that follow a damaged part of a log (the *remains*). They cannot be executed,
//! because earlier decrees are missing. But they show which ballot the member has promised, and how much it
//! must fetch again before it may vote.

use std::io;

use super::Replay;
use crate::disk::OpenMode;
use crate::format::{FileName, LogEnd, LogScanner, PAGE, Record, Step, Tail};
use crate::outcome::{RestoreError, RestoreReason};
use crate::types::{Ballot, Decree, Position};

/// A summary of the intact records after the damage.
#[derive(Debug, Default)]
pub(super) struct Remains {
    pub(super) promised: Ballot,
    /// `configuration` is the number of the last configuration seen. `members` is the size of that
    /// configuration, or `None` if these records do not include its member list.
    pub(super) configuration: u32,
    pub(super) members: Option<usize>,
    /// The highest decree that these records prove to be chosen.
    pub(super) chosen: Decree,
    /// The position of the newest vote, if no damage follows that vote in the log.
    pub(super) newest: Option<Position>,
    /// `highest` is the ballot and decree of the highest vote so far. If the last vote read is a
    /// reconfiguration, `proposed` is the number of members that it proposes.
    highest: (Ballot, Decree),
    proposed: Option<usize>,
}

impl Remains {
    fn note(&mut self, record: &Record) {
        let header = record.header();
        // A Decision record ends its configuration, and begins the one that the last vote has proposed.
        let configuration = header.configuration.saturating_add(matches!(record, Record::Decision(_)).into());
        if configuration > self.configuration {
            self.configuration = configuration;
            self.members = self.proposed.take();
        }
        if !matches!(record, Record::Decision(_)) {
            self.promised = self.promised.max(header.ballot);
        }
        let Record::Vote(vote) = record else { return };
        let chosen = if vote.is_linked() { vote.chosen_before() } else { header.decree.previous() };
        self.chosen = self.chosen.max(chosen);
        self.proposed = vote.reconfiguration().map(|members| members.nodes.len());
        // Treat this vote as the newest only if it is higher than all earlier votes. Otherwise it may be a
        // stale disk page that has overwritten the real newest vote.
        self.newest = ((header.ballot, header.decree) > self.highest).then(|| vote.position());
        self.highest = self.highest.max((header.ballot, header.decree));
    }
}

impl Replay<'_> {
    /// Summarizes the intact records that follow the damage. Reads the log `first` from `offset` on, and then
    /// all later logs.
    pub(super) fn read_remains(&self, first: Decree, offset: u64) -> Result<Remains, RestoreError> {
        let mut remains = Remains {
            configuration: self.voting_configuration.number,
            highest: (self.accepted.ballot(), self.accepted.decree()),
            proposed: self.accepted.reconfiguration().map(|members| members.nodes.len()),
            ..Remains::default()
        };
        for &name in self.listing.logs.iter().filter(|name| **name >= first) {
            let from = if name == first { offset } else { 0 };
            let path = self.path.join(FileName::Log(name).to_string());
            let read = self.read_remains_of(name, from, &mut remains);
            read.map_err(|error| RestoreError::new(path, RestoreReason::Io(error)))?;
        }
        Ok(remains)
    }

    fn read_remains_of(&self, name: Decree, from: u64, remains: &mut Remains) -> io::Result<()> {
        let file = self.disk.open(&self.path.join(FileName::Log(name).to_string()), OpenMode::Read)?;
        let reached = name.max(self.highest_vote).max(self.executed);
        let mut end = from;
        LogScanner::new(&*file)?.records_from(from, |at, record| {
            // Each record takes at least one page, so the file offset limits how high the decree can be. An
            // apparent vote above that limit is only data inside a damaged record.
            let is_near = record.header().decree.0 <= reached.0.saturating_add(2 + at / PAGE);
            // Unreadable pages precede this record, and may have held a newer vote.
            if at != end {
                remains.newest = None;
            }
            if is_near || matches!(record, Record::Prepare(_)) {
                remains.note(record);
                end = at + record.padded_len();
            }
        })?;
        // Damage at the end of the file may hide a newer vote too.
        let rest = LogScanner::within(&*file, end, file.size()?).step();
        if !matches!(rest, Ok(Step::End(LogEnd { tail: Tail::Clean | Tail::Zeros, .. }))) {
            remains.newest = None;
        }
        Ok(())
    }
}
