//! Lets other members fetch old logs that this replica has not read at its restart [XFER-54].
//!
//! A restart replays only the logs after its checkpoint, so only those are indexed. This module indexes the
//! earlier ones, from the newest backwards, for as long as each log leads into the next without a gap.
//!
//! A log is named after its first decree. A *copy* is a checkpoint that came from another member, and the
//! votes before it may never have been chosen. A *linked* vote (protocol version 7) names its predecessor.

use std::collections::VecDeque;
use std::sync::Arc;

use super::directory::{Directory, Listing};
use super::disk::OpenMode;
use super::log_index::{IndexedLog, LogIndex};
use crate::format::{FileName, LogScanner, Record, Step};
use crate::types::Decree;
use crate::wire::Vote;

impl Directory {
    /// Extends `index` backwards with the logs that precede its oldest log. The index then serves every log
    /// to other members until that log is deleted.
    ///
    /// The older logs are optional, so the backward search stops without an error at a gap or at damage. It
    /// also stops at a copied checkpoint, because the votes before that checkpoint may never have been
    /// chosen.
    pub fn serve_older_logs(&self, index: &LogIndex) {
        let listing = Listing::read(&**self.disk(), self.path()).unwrap_or_default();
        let oldest = index.oldest();
        let newest_copy = listing.copy_marks().max();
        let names = listing.logs.iter().rev().filter(|name| **name < oldest);
        let mut logs = VecDeque::<IndexedLog>::new();
        // The first vote of the oldest log so far. The log before it must lead up to this vote.
        let mut next = self.first_vote(oldest);
        for &name in names {
            let oldest_indexed = logs.front().map_or(oldest, |log| log.name);
            let has_reached_copy = newest_copy.is_some_and(|copy| oldest_indexed <= copy.next());
            if has_reached_copy {
                break;
            }
            let Some(next_vote) = next else { break };
            let Some((log, first)) = self.index_log(name, &next_vote) else { break };
            // This log may hold votes from both before and after the copied checkpoint, because a primary
            // does not start a new log when it copies a checkpoint. Serve only the later votes.
            if let Some(copy) = newest_copy
                && name <= copy
            {
                index.serve_after(copy);
            }
            logs.push_front(log);
            next = Some(first);
        }
        index.serve_older(logs, oldest);
    }

    fn first_vote(&self, name: Decree) -> Option<Vote> {
        let file = self.disk().open(&self.file(FileName::Log(name)), OpenMode::Read).ok()?;
        let mut scanner = LogScanner::new(&*file).ok()?;
        loop {
            match scanner.step().ok()? {
                Step::Record { record: Record::Vote(vote), .. } => return Some(vote),
                Step::Record { record: Record::Prepare(_), .. } => {}
                Step::Record { record: Record::Decision(_), .. } | Step::End(_) => return None,
            }
        }
    }

    /// Scans the log `name`, and returns its index and its first vote. Returns `None` if the log is damaged,
    /// or if `next` does not directly follow the log's last vote.
    fn index_log(&self, name: Decree, next: &Vote) -> Option<(IndexedLog, Vote)> {
        let file = self.disk().open(&self.file(FileName::Log(name)), OpenMode::Read).ok()?;
        let mut scanner = LogScanner::new(&*file).ok()?;
        let mut log = IndexedLog::closed(name, Arc::clone(self.disk()));
        let mut first = None;
        let mut last = None::<Vote>;
        // Whether a Decision record has followed `last`.
        let mut is_decided = false;
        log.end = loop {
            match scanner.step().ok()? {
                Step::Record { offset, record: Record::Vote(vote) } => {
                    let is_in_order = last.as_ref().is_none_or(|last| may_follow(&vote, last, is_decided));
                    // A linked vote may go back, and then replaces the votes for all later decrees.
                    log.truncate_from(vote.decree().next());
                    if !is_in_order || !log.note(vote.decree(), offset) {
                        return None;
                    }
                    first.get_or_insert_with(|| vote.clone());
                    last = Some(vote);
                    is_decided = false;
                }
                Step::Record { record: Record::Decision(_), .. } => is_decided = true,
                Step::Record { record: Record::Prepare(_), .. } => {}
                Step::End(end) => break end.offset,
            }
        };
        let last = last?;
        // Within a configuration, a linked vote must name `last` as its predecessor. Otherwise `last` may
        // come from a deposed primary.
        let is_last_confirmed = !next.is_linked() || is_decided || next.is_linked_to(&last);
        let continues_in_next = next.decree().follows(last.decree()) && may_follow(next, &last, is_decided);
        if is_last_confirmed && continues_in_next { Some((log, first?)) } else { None }
    }
}

/// Whether `vote` may be the next vote after `last` in a log. `is_decided` says whether a Decision record
/// lies between them.
fn may_follow(vote: &Vote, last: &Vote, is_decided: bool) -> bool {
    // A Decision record begins the next configuration.
    let expected_configuration = last.header().configuration.checked_add(u32::from(is_decided));
    if Some(vote.header().configuration) != expected_configuration {
        return false;
    }
    let has_next_decree = vote.decree().follows(last.decree());
    if is_decided {
        return has_next_decree && last.reconfiguration().is_some();
    }
    if !vote.is_linked() {
        return !last.is_linked() && vote.position().is_next(&last.position());
    }
    if has_next_decree {
        return vote.may_follow(last);
    }
    // With any other decree, a linked vote is valid only as a replacement for earlier votes [V7-21].
    let replaces_chosen_vote = last.is_linked() && vote.decree() < last.chosen_before();
    vote.decree() <= last.decree() && !replaces_chosen_vote
}
