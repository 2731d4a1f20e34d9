//! The newest entries of the archive, with which the archiver compares the log of each new source.
//!
//! Machines that are put back from snapshots keep the identity of their set, and then commit other requests
//! at decrees that the archive has. The last decree alone would rarely show that, because it is empty in both
//! histories if the set was idle.

use std::collections::VecDeque;

use rsl_core::types::Decree;
use rsl_core_protocol::wire::Vote;

const MAX_COUNT: usize = 32;
/// The newest vote is kept even if it is longer.
const MAX_BYTES: usize = 1 << 20;

pub(super) struct Witnesses {
    /// From this decree on, each archived entry is either in `votes` or empty.
    first: Decree,
    votes: VecDeque<Vote>,
    bytes: usize,
}

impl Witnesses {
    pub(super) const fn after(decree: Decree) -> Witnesses {
        Witnesses { first: decree.next(), votes: VecDeque::new(), bytes: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.votes.is_empty()
    }

    pub(super) fn add(&mut self, vote: &Vote) {
        if vote.is_empty() {
            return;
        }
        self.bytes += vote.encoded().len();
        self.votes.push_back(vote.clone());
        while (self.votes.len() > MAX_COUNT || (self.bytes > MAX_BYTES && self.votes.len() > 1))
            && let Some(oldest) = self.votes.pop_front()
        {
            self.bytes -= oldest.encoded().len();
            self.first = oldest.decree().next();
        }
    }

    /// Whether the archive has another value at the decree of this chosen vote. The ballot may differ.
    pub(super) fn contradict(&self, vote: &Vote) -> bool {
        match self.votes.iter().find(|own| own.decree() == vote.decree()) {
            Some(own) => !own.same_value(vote),
            None => vote.decree() >= self.first && !vote.is_empty(),
        }
    }

    /// The decrees from which to fetch, beginning with the one that compares most. The archive ends with
    /// `last`, and the source claims to have its log from `offered` on.
    pub(super) fn starts(&self, last: Decree, offered: Decree) -> Vec<Decree> {
        let mut starts = vec![self.first, offered, last, last.next()];
        starts.extend([self.votes.front(), self.votes.back()].into_iter().flatten().map(Vote::decree));
        starts.retain(|start| (self.first..=last.next()).contains(start));
        starts.sort_unstable();
        starts.dedup();
        starts
    }
}
