//! The vote cache: received votes that the acceptor has not handled yet.

use std::collections::VecDeque;

use super::input::Origin;
use crate::types::{Decree, Instant};
use crate::wire::Vote;

/// The largest capacity, in votes, that an empty cache keeps.
const KEPT_ROOM: usize = 16;

/// A vote, with the connection and time of its arrival.
#[derive(Debug)]
pub(super) struct CachedVote {
    pub(super) from: Origin,
    pub(super) at: Instant,
    pub(super) vote: Vote,
    /// True if the vote revealed a gap in the log, and was kept while the replica fetched the missing votes.
    pub(super) was_kept: bool,
}

/// The votes in the order of arrival. They wait while the replica is Initializing or its log has a backlog.
/// Otherwise every call of the engine handles them all [PROTO-51].
#[derive(Debug)]
pub(super) struct VoteCache {
    votes: VecDeque<CachedVote>,
    /// The total length of the votes, in bytes.
    len: u64,
    max_len: u64,
}

impl VoteCache {
    pub(super) const fn new(max_len: u64) -> VoteCache {
        VoteCache { votes: VecDeque::new(), len: 0, max_len }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.votes.is_empty()
    }

    /// The oldest cached vote.
    pub(super) fn first(&self) -> Option<&CachedVote> {
        self.votes.front()
    }

    /// Decree of the oldest cached vote.
    pub(super) fn first_decree(&self) -> Option<Decree> {
        self.votes.front().map(|cached| cached.vote.decree())
    }

    /// Adds a verified vote if it is newer than the last cached vote from the same sender [PROTO-49]. Votes
    /// from other senders are not compared, so that one sender's higher ballot cannot suppress another
    /// sender's vote [HARD-305]. If `waits` is true (votes cannot be processed right away) and the cache is
    /// full, the cache is cleared first [PROTO-50].
    pub(super) fn push(&mut self, cached: CachedVote, waits: bool) {
        let position = cached.vote.position();
        let sender = cached.vote.header().member;
        let last = self.votes.iter().rev().find(|other| other.vote.header().member == sender);
        let is_old = |last: &CachedVote| {
            let last = last.vote.position();
            if cached.vote.is_linked() {
                // Compare ballots first, because a later term may start at an earlier decree.
                (position.ballot, position.decree) <= (last.ballot, last.decree)
            } else {
                position.is_lower(&last) || position.is_same(&last)
            }
        };
        if last.is_some_and(is_old) {
            return;
        }
        if waits && self.len > self.max_len {
            self.clear();
        }
        self.len += cached.vote.encoded().len() as u64;
        self.votes.push_back(cached);
    }

    pub(super) fn take(&mut self) -> VecDeque<CachedVote> {
        self.len = 0;
        std::mem::take(&mut self.votes)
    }

    /// Returns votes to the cache because they cannot be accepted yet.
    pub(super) fn put_back(&mut self, votes: VecDeque<CachedVote>) {
        assert!(self.votes.is_empty(), "no vote arrives while a batch is handled");
        self.len = votes.iter().map(|cached| cached.vote.encoded().len() as u64).sum();
        self.votes = votes;
    }

    /// Reuses the buffer `emptied`, whose votes have been handled, unless the buffer has grown large. That
    /// saves an allocation for each vote.
    pub(super) fn reuse(&mut self, emptied: VecDeque<CachedVote>) {
        if self.votes.is_empty() && emptied.is_empty() && emptied.capacity() <= KEPT_ROOM {
            self.votes = emptied;
        }
    }

    pub(super) fn clear(&mut self) {
        self.take();
    }
}
