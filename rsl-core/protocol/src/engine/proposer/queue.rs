//! The votes that a primary has not proposed yet, and how requests are batched into them.

use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;

use bytes::Bytes;

use super::Proposal;
use super::forwarded::BatchInVote;
use crate::engine::effect::{ChangeToken, RequestToken};
use crate::engine::input::Request;
use crate::types::{MemberId, MemberSet, ProtocolVersion};
use crate::wire::BatchId;

/// A vote that is not proposed yet.
#[derive(Debug, Default)]
pub(super) struct QueuedVote {
    pub(super) requests: Vec<Bytes>,
    /// The forwarded batches among the requests.
    pub(super) forwarded_batches: Vec<BatchInVote>,
    /// The application's calls that are waiting for this vote to be committed.
    pub(super) proposal: Proposal,
    /// The new member set, if this vote changes the configuration.
    pub(super) members: Option<Arc<MemberSet>>,
    /// Whether the primary steps down with this vote.
    pub(super) relinquish: bool,
    /// Whether this vote is closed to further requests.
    closed: bool,
    /// The length of the encoded vote, in bytes.
    len: u64,
}

impl QueuedVote {
    fn drop_forwarded(&mut self) {
        self.forwarded_batches.clear();
        // Each request has a token at the same index, which is `OTHER` for a forwarded request.
        for (index, request) in mem::take(&mut self.requests).into_iter().enumerate() {
            if self.proposal.tokens.get(index) == Some(&RequestToken::OTHER) {
                self.len -= encoded_len(&request);
            } else {
                self.requests.push(request);
            }
        }
        self.proposal.tokens.retain(|token| *token != RequestToken::OTHER);
    }
}

/// The bytes that a request takes in a vote, with its length field.
pub(super) fn encoded_len(request: &Bytes) -> u64 {
    4 + request.len() as u64
}

/// The length of a vote without its requests, in bytes.
pub(super) fn envelope_len(version: ProtocolVersion, cookie: &Bytes) -> u64 {
    let cookie_field = if version.has_primary_cookie() { size_of::<u32>() + cookie.len() } else { 0 };
    let flag_bytes = usize::from(version.has_configuration()) + usize::from(version.has_relinquish());
    (version.base_size() + cookie_field + flag_bytes) as u64
}

/// The votes that wait to be proposed, in order.
#[derive(Debug, Default)]
pub(super) struct Queue {
    votes: VecDeque<QueuedVote>,
}

impl Queue {
    pub(super) fn is_empty(&self) -> bool {
        self.votes.is_empty()
    }

    /// Whether the next vote may be in flight together with others: it ends neither the configuration nor the
    /// leadership.
    pub(super) fn next_may_be_pipelined(&self) -> bool {
        self.votes.front().is_none_or(|next| !next.relinquish && next.members.is_none())
    }

    /// Whether another request would be in the next vote, unless that is full.
    pub(super) fn has_only_an_open_vote(&self) -> bool {
        self.votes.len() <= 1 && self.votes.iter().all(|vote| !vote.closed)
    }

    /// Drops the forwarded requests, which are valid for one term only. Locally submitted requests stay,
    /// because a primary that is the only voting member keeps its queue across a membership change.
    pub(super) fn drop_forwarded(&mut self) {
        self.votes.retain_mut(|vote| {
            if vote.forwarded_batches.is_empty() {
                return true;
            }
            vote.drop_forwarded();
            !vote.requests.is_empty()
        });
    }

    /// The length of all votes, in bytes.
    pub(super) fn len(&self) -> u64 {
        self.votes.iter().map(|vote| vote.len).sum()
    }

    /// Reserves `len` bytes for requests, and returns the vote that will hold them. That is the last queued
    /// vote if it has room, and otherwise a new vote, whose length without requests is `envelope`. An
    /// `exclusive` request shares its vote with no other [PROTO-97].
    fn reserve(&mut self, len: u64, exclusive: bool, envelope: u64, max_len: u64) -> &mut QueuedVote {
        let last_has_room = self.votes.back().is_some_and(|last| !last.closed && last.len + len <= max_len);
        if exclusive || !last_has_room {
            self.votes.push_back(QueuedVote { len: envelope, closed: exclusive, ..QueuedVote::default() });
        }
        let last = self.votes.back_mut().expect("there is one now");
        last.len += len;
        last
    }

    /// The forwarded batches, in the order in which they were queued.
    pub(super) fn forwarded_batches(&self) -> impl Iterator<Item = &BatchInVote> {
        self.votes.iter().flat_map(|vote| &vote.forwarded_batches)
    }

    pub(super) fn pop(&mut self) -> Option<QueuedVote> {
        self.votes.pop_front()
    }

    pub(super) fn push_change(&mut self, members: Arc<MemberSet>, token: ChangeToken) {
        let proposal = Proposal { tokens: Vec::new(), change: Some(token) };
        self.votes.push_back(QueuedVote {
            proposal,
            members: Some(members),
            closed: true,
            ..QueuedVote::default()
        });
    }

    /// Queues the vote with which the primary steps down, unless such a vote is already queued.
    pub(super) fn push_relinquish(&mut self) {
        if !self.votes.iter().any(|vote| vote.relinquish) {
            self.votes.push_back(QueuedVote { relinquish: true, closed: true, ..QueuedVote::default() });
        }
    }

    pub(super) fn push(&mut self, request: Request, envelope: u64, max_len: u64) {
        let exclusive = request.exclusive || request.last_decree;
        let vote = self.reserve(encoded_len(&request.payload), exclusive, envelope, max_len);
        vote.requests.push(request.payload);
        vote.proposal.tokens.push(request.token);
    }

    pub(super) fn push_batch(
        &mut self,
        member: MemberId,
        id: BatchId,
        requests: Vec<Bytes>,
        envelope: u64,
        max_len: u64,
    ) {
        let len = requests.iter().map(encoded_len).sum();
        let exclusive = false;
        let vote = self.reserve(len, exclusive, envelope, max_len);
        let first_index = u32::try_from(vote.requests.len()).unwrap_or(u32::MAX);
        vote.forwarded_batches.push(BatchInVote { member, id, first_index });
        vote.requests.extend(requests);
        vote.proposal.tokens.resize_with(vote.requests.len(), || RequestToken::OTHER);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropped_requests_leave_the_length_of_the_queue() {
        let mut queue = Queue::default();
        let own =
            Request { payload: "own".into(), token: RequestToken(1), exclusive: false, last_decree: false };
        queue.push(own, 100, 1000);
        let len_of_own = queue.len();
        let id = BatchId { run: 1, number: 1 };
        queue.push_batch(MemberId::default(), id, vec!["forwarded".into()], 100, 1000);
        assert!(queue.len() > len_of_own);
        queue.drop_forwarded();
        assert_eq!(queue.len(), len_of_own);
        assert_eq!(queue.pop().unwrap().requests, ["own"]);
    }
}
