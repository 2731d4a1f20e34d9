//! The votes that a primary has not proposed yet, and how requests are batched into them.

use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;

use bytes::Bytes;

use super::Proposal;
use super::forwarded::Share;
use crate::engine::effect::{ChangeToken, RequestToken};
use crate::engine::input::Request;
use crate::types::{MemberId, MemberSet};
use crate::wire::BatchId;

/// A vote that is not proposed yet.
#[derive(Debug, Default)]
pub(super) struct QueuedVote {
    pub(super) requests: Vec<Bytes>,
    /// The forwarded batches among the requests.
    pub(super) shares: Vec<Share>,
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

/// The bytes that a request takes in a vote, with its length field.
pub(super) fn encoded_len(request: &Bytes) -> u64 {
    4 + request.len() as u64
}

/// The votes that wait to be proposed, in order.
#[derive(Debug, Default)]
pub(super) struct Queue(VecDeque<QueuedVote>);

impl Queue {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the next vote may be in flight together with others: it ends neither the configuration nor the
    /// leadership.
    pub(super) fn may_follow(&self) -> bool {
        self.0.front().is_none_or(|next| !next.relinquish && next.members.is_none())
    }

    /// Drops the forwarded requests, which are valid for one term only. Locally submitted requests stay,
    /// because a primary that is the only voting member keeps its queue across a membership change.
    pub(super) fn drop_forwarded(&mut self) {
        self.0.retain_mut(|vote| {
            if mem::take(&mut vote.shares).is_empty() {
                return true;
            }
            let mut tokens = vote.proposal.tokens.iter();
            let is_forwarded = |_: &mut Bytes| tokens.next() == Some(&RequestToken::OTHER);
            for dropped in vote.requests.extract_if(.., is_forwarded) {
                vote.len -= encoded_len(&dropped);
            }
            vote.proposal.tokens.retain(|token| *token != RequestToken::OTHER);
            !vote.requests.is_empty()
        });
    }

    /// The length of all votes, in bytes.
    pub(super) fn len(&self) -> u64 {
        self.0.iter().map(|vote| vote.len).sum()
    }

    /// Returns the last queued vote if it still accepts requests and has room for `len` more bytes. Otherwise
    /// queues and returns a new vote, whose length without requests is `envelope` [PROTO-97].
    fn vote_for(&mut self, len: u64, exclusive: bool, envelope: u64, max_len: u64) -> &mut QueuedVote {
        let joins = !exclusive && self.0.back().is_some_and(|last| !last.closed && last.len + len <= max_len);
        if !joins {
            self.0.push_back(QueuedVote { len: envelope, closed: exclusive, ..QueuedVote::default() });
        }
        let last = self.0.back_mut().expect("there is one now");
        last.len += len;
        last
    }

    /// The forwarded batches, in the order in which they were queued.
    pub(super) fn shares(&self) -> impl Iterator<Item = &Share> {
        self.0.iter().flat_map(|vote| &vote.shares)
    }

    pub(super) fn pop(&mut self) -> Option<QueuedVote> {
        self.0.pop_front()
    }

    pub(super) fn push_change(&mut self, members: Arc<MemberSet>, token: ChangeToken) {
        let proposal = Proposal { tokens: Vec::new(), change: Some(token) };
        self.0.push_back(QueuedVote {
            proposal,
            members: Some(members),
            closed: true,
            ..QueuedVote::default()
        });
    }

    /// Queues the vote with which the primary steps down, unless such a vote is already queued.
    pub(super) fn push_relinquish(&mut self) {
        if !self.0.iter().any(|vote| vote.relinquish) {
            self.0.push_back(QueuedVote { relinquish: true, closed: true, ..QueuedVote::default() });
        }
    }

    pub(super) fn push(&mut self, request: Request, envelope: u64, max_len: u64) {
        let exclusive = request.exclusive || request.last_decree;
        let vote = self.vote_for(encoded_len(&request.payload), exclusive, envelope, max_len);
        vote.requests.push(request.payload);
        vote.proposal.tokens.push(request.token);
    }

    pub(super) fn push_batch(
        &mut self,
        (member, id): (MemberId, BatchId),
        requests: Vec<Bytes>,
        envelope: u64,
        max_len: u64,
    ) {
        let len = requests.iter().map(encoded_len).sum();
        let vote = self.vote_for(len, false, envelope, max_len);
        vote.shares.push(Share { member, id, first: u32::try_from(vote.requests.len()).unwrap_or(u32::MAX) });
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
        let batch = (MemberId::default(), BatchId { run: 1, number: 1 });
        queue.push_batch(batch, vec!["forwarded".into()], 100, 1000);
        assert!(queue.len() > len_of_own);
        queue.drop_forwarded();
        assert_eq!(queue.len(), len_of_own);
        assert_eq!(queue.pop().unwrap().requests, ["own"]);
    }
}
