//! Recognizes this replica's forwarded requests in the committed votes.
//!
//! A vote does not say who submitted its requests. A request is this replica's own if it stands at the place
//! that the primary has named in `ForwardPlaced`, under that primary's ballot. Any other committed request is
//! *of unknown origin*. If it has the same bytes as a forwarded request, then that request may have been
//! executed, and must not be forwarded again [V7-39].

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use super::{Batch, Fate, Forwarder, Place, hears_primary};
use crate::engine::context::{Context, Role, Term};
use crate::engine::effect::RequestToken;
use crate::engine::subscription::Subscription;
use crate::format::Record;
use crate::types::Decree;
use crate::wire::{Vote, checksum};

/// Watches the committed votes for the bytes of the sent requests, by checksum. A collision is safe: at
/// worst, a request's outcome is reported as unknown.
#[derive(Debug, Default)]
pub(super) struct Occurrences {
    by_checksum: BTreeMap<u64, Occurrence>,
}

#[derive(Debug, Default)]
struct Occurrence {
    /// The number of sent requests with this checksum.
    watchers: usize,
    /// The last decree that committed a request of unknown origin with this checksum, or 0.
    last_committed: Decree,
}

impl Occurrences {
    fn watch(&mut self, checksum: u64) {
        self.by_checksum.entry(checksum).or_default().watchers += 1;
    }

    /// Ends the watch for one request, and returns `last_committed` of its checksum.
    pub(super) fn unwatch(&mut self, checksum: u64) -> Decree {
        let Entry::Occupied(mut entry) = self.by_checksum.entry(checksum) else {
            unreachable!("every checksum of a batch is counted")
        };
        let last_committed = entry.get().last_committed;
        entry.get_mut().watchers -= 1;
        if entry.get().watchers == 0 {
            entry.remove();
        }
        last_committed
    }

    fn note_committed(&mut self, checksum: u64, decree: Decree) {
        if let Some(occurrence) = self.by_checksum.get_mut(&checksum) {
            occurrence.last_committed = decree;
        }
    }

    /// Whether the bytes of one of the batch's requests were committed after the batch was sent.
    fn may_be_committed(&self, batch: &Batch) -> bool {
        batch
            .checksums
            .iter()
            .any(|checksum| self.by_checksum[checksum].last_committed > batch.committed_before_send)
    }
}

impl Forwarder {
    /// Raises `fetched_through` above every decree in the fetched log records. Call this before the engine
    /// accepts `records`, because accepting a record can commit it.
    pub(in crate::engine) fn note_fetched(&mut self, records: &[Record]) {
        let after_newest = records.iter().map(|record| record.position().decree.next()).max();
        self.fetched_through = self.fetched_through.max(after_newest.unwrap_or_default());
    }

    /// Lowers `fetched_through` to the decree of the newest accepted vote.
    pub(in crate::engine) fn limit_fetched_to_log(&mut self, cx: &Context) {
        self.fetched_through = self.fetched_through.min(cx.accepted.decree());
    }

    /// Whether the newest vote, which was fetched, may hold a batch whose `ForwardPlaced` is still on its
    /// way.
    pub(in crate::engine) fn awaits_place(&self, cx: &Context, subscription: &Subscription) -> bool {
        let may_be_in_newest_vote = |batch: &Batch| {
            batch.place.is_none() && cx.accepted.request_slices().any(|request| batch.payloads[0] == request)
        };
        self.term == cx.term()
            && hears_primary(cx, subscription)
            && self.sent.values().any(may_be_in_newest_vote)
    }

    /// Finds this replica's forwarded requests in a newly committed vote, and puts their tokens into
    /// `tokens`. That list has one token for each request of the vote, or is empty if no caller here waits.
    pub(in crate::engine) fn claim_requests(
        &mut self,
        cx: &Context,
        vote: &Vote,
        tokens: &mut Vec<RequestToken>,
    ) {
        if vote.request_count() > 0 {
            self.lateness.on_committed(cx);
        }
        if self.sent.is_empty() {
            return;
        }
        let decree = vote.decree();
        let requests: Vec<&[u8]> = vote.request_slices().collect();
        let vote_term = Term { configuration: vote.header().configuration, ballot: vote.ballot() };
        // Only a later primary can put another caller's equal request in the place of a batch, and a fetched
        // vote may hide that under the old ballot [V7-39].
        let may_be_replaced = decree <= self.fetched_through && cx.term() != self.term;
        let is_original_proposal = vote_term == self.term && !may_be_replaced;

        tokens.resize_with(requests.len(), || RequestToken::OTHER);
        for number in self.numbers_where(|batch| batch.place.is_some_and(|place| place.decree == decree)) {
            // If another primary has used this decree for other requests, `close_term` resolves the batch.
            let Some(first_index) = self.sent[&number].index_in(&requests) else { continue };
            if is_original_proposal {
                self.measure(cx, number);
                for (token, request) in tokens[first_index..].iter_mut().zip(self.remove(number)) {
                    *token = request.write.map_or(RequestToken::OTHER, |write| write.token);
                }
            } else {
                self.fail_batch(number, Fate::Unknown);
            }
        }

        let unclaimed = requests.iter().zip(&*tokens).filter(|(_, token)| **token == RequestToken::OTHER);
        self.note_requests_of_unknown_origin(decree, unclaimed.map(|(request, _)| *request));
        // A fetched vote counts too, because in an idle set no further vote follows it.
        if cx.role != Role::Primary && vote_term == self.term {
            self.fail_unplaced_batches();
        }
        if tokens.iter().all(|token| *token == RequestToken::OTHER) {
            tokens.clear();
        }
    }

    /// Records which of the sent requests have the same bytes as one of `requests`, which `decree` has
    /// committed.
    fn note_requests_of_unknown_origin<'a>(
        &mut self,
        decree: Decree,
        requests: impl Iterator<Item = &'a [u8]>,
    ) {
        let mut requests = requests.peekable();
        if self.sent.is_empty() || requests.peek().is_none() {
            return;
        }
        // The batches that were sent since the last such decree have no checksums yet.
        for batch in self.sent.values_mut().rev().take_while(|batch| batch.checksums.is_empty()) {
            batch.checksums.extend(batch.payloads.iter().map(|payload| checksum(payload)));
            for checksum in &batch.checksums {
                self.occurrences.watch(*checksum);
            }
        }
        for request in requests {
            self.occurrences.note_committed(checksum(request), decree);
        }
    }

    /// Fails each batch with `Fate::Unknown` if this replica cannot tell whether it was committed. That is
    /// the case if one of its requests equals a committed request, but the `ForwardPlaced` message with the
    /// batch's position in the log was lost.
    pub(super) fn fail_unplaced_batches(&mut self) {
        let is_undecidable = |batch: &Batch| {
            let lacks_place = batch.is_confirmed() && batch.place.is_none();
            // A missing place alone is no sign of a loss, because the primary confirms a long batch as soon
            // as it is queued. A resend is such a sign, and so is a vote that had to be fetched.
            let may_have_lost_messages =
                batch.was_resent || self.fetched_through > batch.committed_before_send;
            lacks_place && may_have_lost_messages && self.occurrences.may_be_committed(batch)
        };
        for number in self.numbers_where(is_undecidable) {
            self.fail_batch(number, Fate::Unknown);
        }
    }
}

impl Batch {
    /// Returns the index of this batch's first request in `requests`, if the whole batch stands at the place
    /// that the primary has named.
    fn index_in(&self, requests: &[&[u8]]) -> Option<usize> {
        let Place { first_index, .. } = self.place?;
        let at_place = requests.get(first_index..first_index.saturating_add(self.payloads.len()))?;
        if self.payloads == at_place { Some(first_index) } else { None }
    }
}
