//! What the engine knows about its log: which appends are durable, which files exist, when to start another.
//!
//! The engine writes nothing itself. It numbers its *appends*, and the driver later reports up to which
//! number they are durable. Until then they are *pending*. A log file is named after its first decree.

use std::collections::VecDeque;

use super::effect::AppendSeq;
use super::recovered::LogFileInfo;
use super::window::Newest;
use crate::format::Record;
use crate::types::{Ballot, Decree, Instant};

/// What a replica has accepted and promised at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct AcceptorState {
    /// The newest accepted vote.
    pub(super) newest: Newest,
    /// The number of the configuration that the replica was in.
    pub(super) configuration: u32,
    /// The highest promised ballot.
    pub(super) promised: Ballot,
}

/// A log record that is not durable yet.
#[derive(Debug)]
struct Pending {
    seq: AppendSeq,
    /// The time of the append.
    since: Instant,
    /// The length of the record in the file, in bytes.
    len: u64,
    /// What the replica had accepted and promised before this record.
    before: AcceptorState,
}

/// Tracks the sequence numbers of log appends, and the list of log files. The engine decides the names and
/// order of the files, and the driver writes them.
#[derive(Debug)]
pub(super) struct LogBook {
    /// The number of the last append.
    last: AppendSeq,
    /// The number of the last durable append. Never above `last`.
    durable: AppendSeq,
    /// The log appends that are not durable yet, oldest first.
    pending: VecDeque<Pending>,
    /// The total length of the records in `pending`, in bytes.
    pending_len: u64,
    /// The log files, oldest first. Never empty.
    files: VecDeque<LogFileInfo>,
    /// The file size at which the log is rotated. It is randomized for each file [STOR-24].
    size_limit: u64,
    /// The decree that names the log file which was started after damage was last found. The damage is in
    /// earlier files.
    first_file_after_damage: Decree,
    /// The oldest decree that the driver still serves. Set if the driver also serves files that were removed
    /// from `files` [XFER-54].
    served_from: Option<Decree>,
}

impl LogBook {
    pub(super) fn new(files: Vec<LogFileInfo>, size_limit: u64) -> LogBook {
        assert!(!files.is_empty(), "a restored replica has a log");
        LogBook {
            last: AppendSeq(0),
            durable: AppendSeq(0),
            pending: VecDeque::new(),
            pending_len: 0,
            files: files.into(),
            size_limit,
            first_file_after_damage: Decree::ZERO,
            served_from: None,
        }
    }

    pub(super) const fn last(&self) -> AppendSeq {
        self.last
    }

    /// Returns the last pending append, or `None` if the whole log is durable. A message that reports the
    /// current state must wait for this append.
    pub(super) fn last_pending(&self) -> Option<AppendSeq> {
        if self.durable < self.last { Some(self.last) } else { None }
    }

    pub(super) fn is_durable(&self, seq: AppendSeq) -> bool {
        seq <= self.durable
    }

    pub(super) fn all_durable(&self) -> bool {
        self.durable == self.last
    }

    /// Records that the appends up to `through` are durable.
    pub(super) fn appended(&mut self, through: AppendSeq) {
        assert!(through >= self.durable, "durability never goes backwards");
        assert!(through <= self.last, "only an append can become durable");
        self.durable = through;
        while let Some(pending) = self.pending.pop_front_if(|pending| pending.seq <= through) {
            self.pending_len -= pending.len;
        }
    }

    /// The number of the oldest append that is not durable yet.
    pub(super) fn first_pending(&self) -> Option<AppendSeq> {
        self.pending.front().map(|pending| pending.seq)
    }

    /// The start time of the oldest append that is not durable yet.
    pub(super) fn pending_since(&self) -> Option<Instant> {
        self.pending.front().map(|pending| pending.since)
    }

    /// The total length of the records that are not durable, in bytes.
    pub(super) const fn pending_len(&self) -> u64 {
        self.pending_len
    }

    /// Returns the accepted vote and the promise as of the last durable record. Returns `None` if the whole
    /// log is durable, in which case the current state applies.
    pub(super) fn durable_acceptor_state(&self) -> Option<AcceptorState> {
        self.pending.front().map(|pending| pending.before)
    }

    pub(super) fn files(&self) -> impl Iterator<Item = &LogFileInfo> {
        self.files.iter()
    }

    fn current_file(&mut self) -> &mut LogFileInfo {
        self.files.back_mut().expect("there is always a log file")
    }

    /// The current file is longer than its limit [STOR-23].
    pub(super) fn is_full(&self) -> bool {
        self.files.back().is_some_and(|file| file.len > self.size_limit)
    }

    /// Makes the next vote start another log file, so that a checkpoint can replace the damaged files.
    pub(super) const fn on_damage(&mut self) {
        self.size_limit = 0;
    }

    pub(super) const fn first_file_after_damage(&self) -> Decree {
        self.first_file_after_damage
    }

    /// Returns the decree of the first vote in the newest log file, or `None` if that file holds no vote.
    pub(super) fn first_vote_of_newest_file(&self) -> Option<Decree> {
        self.files.back().and_then(|file| file.votes).map(|(first, _)| first)
    }

    /// Returns true if a log file may be created with the decree `name` as its name. All existing files must
    /// be named after lower decrees. If a crash has left an empty log file, that file is reused for the next
    /// record, whatever the record's decree [HARD-371].
    pub(super) fn may_start_file(&self, name: Decree) -> bool {
        self.files.back().is_none_or(|file| file.name < name)
    }

    /// Starts a file for the next vote.
    pub(super) fn rotate(&mut self, name: Decree, size_limit: u64) {
        assert!(self.may_start_file(name), "each log file has a higher name than the last");
        self.files.push_back(LogFileInfo { name, votes: None, len: 0 });
        // A limit of 0 comes from `on_damage`.
        if self.size_limit == 0 {
            self.first_file_after_damage = name;
        }
        self.size_limit = size_limit;
    }

    /// Registers a pending append and returns its number. `before` is the acceptor's state before this
    /// record.
    pub(super) fn append(&mut self, record: &Record, now: Instant, before: AcceptorState) -> AppendSeq {
        self.last = AppendSeq(self.last.0 + 1);
        let len = record.padded_len();
        self.pending.push_back(Pending { seq: self.last, since: now, len, before });
        self.pending_len += len;
        let file = self.current_file();
        file.len += len;
        if let Record::Vote(vote) = record {
            let decree = vote.decree();
            // The lowest decree in the file can decrease, because with pipelining a vote may replace votes in
            // earlier files.
            let lowest = match file.votes {
                Some((first, _last)) => first.min(decree),
                None => decree,
            };
            file.votes = Some((lowest, decree));
        }
        self.last
    }

    /// The first decree that other replicas can learn from this log; 2^63-1 if there is none [HARD-372]
    /// [XFER-13].
    pub(super) fn min_decree(&self) -> Decree {
        let first = self.first_vote_from(0).unwrap_or(Decree(i64::MAX as u64));
        match self.served_from {
            Some(served_from) => first.min(served_from),
            None => first,
        }
    }

    /// The decree of the first vote in the files from `file_index` on.
    fn first_vote_from(&self, file_index: usize) -> Option<Decree> {
        let (first, _last) = self.files.iter().skip(file_index).find_map(|file| file.votes)?;
        Some(first)
    }

    pub(super) const fn serve_from(&mut self, decree: Decree) {
        self.served_from = Some(decree);
    }

    /// Drops the files that are needed only for decrees before `needed`. Returns the name of the oldest
    /// remaining file.
    pub(super) fn trim(&mut self, needed: Decree) -> Decree {
        self.files.drain(..self.droppable_files(needed));
        self.files.front().map_or(Decree::ZERO, |file| file.name)
    }

    /// Returns how many more bytes of log files must be kept to serve the log from `earlier` instead of from
    /// `later`.
    pub(super) fn len_between(&self, earlier: Decree, later: Decree) -> u64 {
        self.files
            .iter()
            .take(self.droppable_files(later))
            .skip(self.droppable_files(earlier))
            .map(|file| file.len)
            .sum()
    }

    /// Returns how many of the oldest log files can be dropped. A file can be dropped if the next file starts
    /// at or before `needed` [XFER-42]. An empty file does not count as a next file [HARD-373].
    fn droppable_files(&self, needed: Decree) -> usize {
        let starts_by_needed = |index: &usize| {
            // A vote below the name of its file replaces an earlier one, and may not be written yet. So the
            // name counts too.
            self.files[*index].name <= needed
                && self.first_vote_from(*index).is_some_and(|first| first <= needed)
        };
        (1..self.files.len()).take_while(starts_by_needed).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(name: u64, votes: Option<(u64, u64)>) -> LogFileInfo {
        let votes = votes.map(|(first, last)| (Decree(first), Decree(last)));
        LogFileInfo { name: Decree(name), votes, len: 0 }
    }

    /// [XFER-42] [HARD-373] [HARD-372] [XFER-8]: a file is dropped when the next file starts at or below the
    /// needed decree. An empty file replaces no file and serves nothing.
    #[test]
    fn files_are_dropped_and_counted_by_their_votes() {
        let mut book = LogBook::new(vec![file(0, Some((0, 9))), file(10, Some((10, 19))), file(20, None)], 1);
        assert_eq!(book.min_decree(), Decree(0));
        assert_eq!(book.trim(Decree(9)), Decree(0), "decree 9 is still needed");
        assert_eq!(book.trim(Decree(10)), Decree(10));
        assert_eq!(book.trim(Decree(50)), Decree(10), "the empty file does not replace the one before it");
        assert_eq!(book.min_decree(), Decree(10));
        let empty = LogBook::new(vec![file(0, None)], 1);
        assert_eq!(empty.min_decree(), Decree((1 << 63) - 1), "nothing can be served");
        let opened = LogBook::new(vec![file(5, None), file(8, Some((8, 8)))], 1);
        assert_eq!(opened.min_decree(), Decree(8));
    }

    /// The file with the first vote of a decree stays, although a later file repeats that
    /// decree [XFER-42] [V7-21].
    #[test]
    fn a_replacing_vote_drops_no_file() {
        let file = |name, first, last| LogFileInfo {
            name: Decree(name),
            votes: Some((Decree(first), Decree(last))),
            len: 512,
        };
        let mut book = LogBook::new(vec![file(0, 0, 9), file(10, 9, 12)], 0);
        assert_eq!((book.trim(Decree(9)), book.trim(Decree(10))), (Decree(0), Decree(10)));
    }
}
