//! A primary takes [forwarded](super::forwarding) requests: each batch once, in the order of their numbers, and into one vote.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::core::{Engine, Role};
use super::proposer::{MAX_BATCH, envelope_len};
use crate::types::{Decree, MemberId};
use crate::wire::{BatchId, Parcel};

/// The most runs of members that forward in one term.
const MAX_RUNS: usize = 1 << 16;

/// The number of the last batch that this primary has taken from each run of a member.
#[derive(Debug, Default)]
pub(super) struct Taken(BTreeMap<(MemberId, u64), u64>);

/// A batch in a vote.
#[derive(Clone, Copy, Debug)]
pub(super) struct Share {
    pub(super) member: MemberId,
    pub(super) id: BatchId,
    /// The index of its first request.
    pub(super) first: u32,
}

impl Engine {
    pub(super) fn takes_writes(&self) -> bool {
        self.role == Role::Primary
            && self.proposer.is_primary
            && !self.proposer.relinquishing
            && !self.proposer.draining
    }

    pub(super) fn on_writes(&mut self, member: MemberId, id: BatchId, requests: Vec<Bytes>) {
        let (Taken(taken), key) = (&self.proposer.taken, (member, id.run));
        let last = taken.get(&key).copied().unwrap_or(0);
        if id.number <= last {
            return self.send_receipt(member, Parcel::Repeated(BatchId { number: last, ..id }));
        }
        if id.number > last + 1 || !self.takes_writes() || (last == 0 && taken.len() >= MAX_RUNS) {
            return;
        }
        self.proposer.taken.0.insert(key, id.number);
        let envelope = envelope_len(self.version, &self.election.cookie);
        let len: u64 = requests.iter().map(|request| 4 + request.len() as u64).sum();
        let queued = self.proposer.queue.len();
        // Its own are counted where they are admitted.
        let is_full =
            queued > 0 && queued + len > self.settings.max_cache_len && member != self.settings.member;
        if is_full || envelope + len > self.settings.max_vote_len {
            return self.send_receipt(member, Parcel::Refused(id));
        }
        let max_len = MAX_BATCH.min(self.settings.max_vote_len);
        self.proposer.queue.push_batch((member, id), requests, envelope, max_len);
    }

    /// Tells the members where their batches are, before the vote leaves.
    pub(super) fn tell_places(&mut self, decree: Decree, mut shares: Vec<Share>) {
        shares.sort_by_key(|share| share.member);
        for own in shares.chunk_by(|a, b| a.member == b.member) {
            let member = own[0].member;
            self.pulses.subscribers.get_mut(&member).into_iter().for_each(|known| known.awaits = decree);
            self.send_receipt(
                member,
                Parcel::Placed(decree, own.iter().map(|share| (share.id, share.first)).collect()),
            );
        }
    }

    fn send_receipt(&mut self, member: MemberId, receipt: Parcel) {
        if member == self.settings.member {
            self.on_receipt(receipt)
        } else {
            self.send_parcel(member, &receipt)
        }
    }
}
