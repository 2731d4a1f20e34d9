//! The vote cache: received votes that the acceptor has not handled yet.

use std::collections::VecDeque;

use super::input::Origin;
use crate::types::{Decree, Instant, Position};
use crate::wire::Vote;

/// The largest capacity, in votes, that an empty cache keeps.
const MAX_REUSED_CAPACITY: usize = 16;

/// A vote, with the connection and time of its arrival.
#[derive(Debug)]
pub(super) struct CachedVote {
    pub(super) from: Origin,
    pub(super) received_at: Instant,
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
    /// sender's vote [HARD-305]. If `votes_must_wait` is true and the cache is full, the cache is cleared
    /// first [PROTO-50].
    pub(super) fn push(&mut self, cached: CachedVote, votes_must_wait: bool) {
        let sender = cached.vote.header().member;
        let last_from_sender = self.votes.iter().rev().find(|other| other.vote.header().member == sender);
        if last_from_sender.is_some_and(|last| is_stale(&cached.vote, last.vote.position())) {
            return;
        }

        if votes_must_wait && self.len > self.max_len {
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
        if self.votes.is_empty() && emptied.is_empty() && emptied.capacity() <= MAX_REUSED_CAPACITY {
            self.votes = emptied;
        }
    }

    pub(super) fn clear(&mut self) {
        self.take();
    }
}

/// Whether `vote` repeats or precedes the vote at `last`, which came from the same sender.
fn is_stale(vote: &Vote, last: Position) -> bool {
    let position = vote.position();
    if vote.is_linked() {
        // Compare ballots first, because a later term may start at an earlier decree.
        (position.ballot, position.decree) <= (last.ballot, last.decree)
    } else {
        position.is_lower(&last) || position.is_same(&last)
    }
}
