//! Forwarding lets any member accept requests. The member sends them to the primary in numbered batches, and
//! answers each request when it executes that request locally.
//!
//! The primary [accepts](super::proposer) each batch only once, and tells the sender which decree holds the
//! batch. If the term ends before that decree is committed, the sender waits until no proposal of that term
//! can be committed any more. It then decides each request's outcome. If no request with the same bytes was
//! committed, the request was not executed, and goes to the next primary. Otherwise the outcome is unknown,
//! because another caller may have submitted the same bytes.
//!
//! A primary that steps down voluntarily tells each sender which batches it has not proposed. Those batches
//! can safely go to the next primary.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use std::{iter, mem};

use bytes::Bytes;

use super::context::{Context, Role, Term};
use super::effect::{Destination, RequestToken};
use super::emitter::Emitter;
use super::proposer::Proposer;
use super::subscription::Subscription;
use crate::format::Record;
use crate::types::{Decree, Instant, MemberId, RareBranch};
use crate::wire::{BatchId, Forward, Named, Placement, Vote, checksum};

/// The shortest time between two searches for expired requests.
const SWEEP: Duration = Duration::from_millis(5);

/// A request to forward to the current primary.
#[derive(Debug)]
pub struct Write {
    /// The request. It has at least one byte, and is within the message limit.
    pub payload: Bytes,
    /// Identifies the request. If this replica executes the request, the engine hands the token back with
    /// that execution. Otherwise it returns the token in [`Output::returned`](super::Output::returned).
    pub token: RequestToken,
    /// When the caller stops waiting for an answer.
    pub until: Instant,
}

/// The reason why a [`Write`] ended without a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// The request timed out before a primary accepted it. It will never be executed.
    NotTaken,
    /// The primary had no room for the request, so the request will never be executed.
    Busy,
    /// The request may have been executed, or may still be executed.
    Unknown,
}

#[derive(Debug)]
struct Batch {
    /// The requests of the batch. An entry is `None` once its caller has stopped waiting.
    writes: Vec<Option<Write>>,
    payloads: Vec<Bytes>,
    /// The checksum of each payload. The checksums are computed lazily, when another caller's request is
    /// first committed.
    checksums: Vec<u64>,
    /// The last decree that this replica knew to be committed when it first sent the batch.
    after: Decree,
    /// Whether the primary is known to have received the batch.
    has_arrived: bool,
    /// Whether the batch was sent more than once.
    was_resent: bool,
    /// The decree in which the primary has placed the batch, and the index of the batch's first request in
    /// that decree.
    place: Option<(Decree, usize)>,
}

#[derive(Debug, Default)]
pub(super) struct Forwarder {
    /// The requests that wait to be sent to a primary.
    waiting: VecDeque<Write>,
    /// The batches of requests that were forwarded to the primary of `term`, keyed by batch number.
    sent: BTreeMap<u64, Batch>,
    term: Term,
    /// The number of the last batch of `term`.
    last: u64,
    /// The term whose primary has reported that it accepts no more forwarded requests.
    ended: Option<Term>,
    resend_at: Instant,
    /// Detects whether a forwarded request may have been committed. The key is the request's checksum. The
    /// value holds the number of sent requests with that checksum, and the last committed decree with a
    /// matching request of unknown origin. A checksum collision is safe: at worst, a request's outcome is
    /// reported as unknown.
    occurrences: BTreeMap<u64, (usize, Decree)>,
    /// The highest decree that may have been fetched from another member's log. A fetched vote may carry a
    /// different ballot than it was proposed with.
    learned: Decree,
    /// No request expires before this time.
    expires_at: Option<Instant>,
    /// The requests that have ended without a result, until the driver takes them.
    returned: Vec<(Write, Fate)>,
    /// Whether new requests have arrived since the last call of the engine.
    has_news: bool,
}

impl Forwarder {
    pub(super) fn add(&mut self, writes: Vec<Write>) {
        self.expires_at = writes.iter().map(|write| write.until).chain(self.expires_at).min();
        self.waiting.extend(writes);
        self.has_news = true;
    }

    pub(super) fn has_writes(&self) -> bool {
        !self.waiting.is_empty() || !self.sent.is_empty()
    }

    /// Forgets a batch. Returns each of its requests, with a flag that is true if a request with the same
    /// bytes was committed after the batch was sent.
    fn remove(&mut self, number: u64) -> Vec<(Option<Write>, bool)> {
        let Some(batch) = self.sent.remove(&number) else { return Vec::new() };
        let was_seen = |checksum: u64| {
            let Entry::Occupied(mut entry) = self.occurrences.entry(checksum) else {
                unreachable!("every checksum of a batch is counted")
            };
            entry.get_mut().0 -= 1;
            let (_, seen) = if entry.get().0 == 0 { entry.remove() } else { *entry.get() };
            seen > batch.after
        };
        batch
            .writes
            .into_iter()
            .zip(batch.checksums.into_iter().map(was_seen).chain(iter::repeat(false)))
            .collect()
    }

    fn give_back(&mut self, number: u64, fate: Fate) {
        let writes = self.remove(number).into_iter().filter_map(|(write, _)| write);
        self.returned.extend(writes.map(|write| (write, fate)));
    }

    /// Fails the requests whose deadline has passed at `now`, and queues them to be handed back to their
    /// callers.
    fn expire(&mut self, now: Instant) {
        let is_late = |write: &Write| write.until <= now;
        let (late, waiting): (VecDeque<_>, _) = mem::take(&mut self.waiting).into_iter().partition(is_late);
        self.waiting = waiting;
        self.returned.extend(late.into_iter().map(|write| (write, Fate::NotTaken)));
        let sent = self.sent.values_mut().flat_map(|batch| &mut batch.writes);
        let late = sent.filter_map(|write| write.take_if(|write| is_late(write)));
        self.returned.extend(late.map(|write| (write, Fate::Unknown)));
        let left = self.sent.values().flat_map(|batch| &batch.writes).flatten().chain(&self.waiting);
        self.expires_at = left.map(|write| write.until.max(now + SWEEP)).min();
    }

    /// Forgets the batches of forwarded requests whose callers have all stopped waiting. A batch that has not
    /// reached the primary is kept, because the primary accepts batches only in order.
    fn forget_abandoned(&mut self) {
        let is_over = |batch: &Batch| batch.has_arrived && batch.writes.iter().all(Option::is_none);
        let over: Vec<u64> =
            self.sent.iter().filter(|(_, batch)| is_over(batch)).map(|(number, _)| *number).collect();
        for number in over {
            self.remove(number);
        }
    }

    /// Fails each forwarded batch with `Fate::Unknown` if this replica cannot tell whether it was committed.
    /// That is the case if one of its requests equals a committed request, but the `ForwardPlaced` message
    /// with the batch's position in the log was lost.
    fn give_up_unplaced(&mut self) {
        let has_passed =
            |batch: &Batch| batch.checksums.iter().any(|checksum| self.occurrences[checksum].1 > batch.after);
        // Fail a batch only if messages may have been lost. The primary confirms receipt of a long batch as
        // soon as the batch is queued. The `ForwardPlaced` message, which gives the batch's position in the
        // log, may still arrive after that confirmation.
        let has_missed = |batch: &Batch| batch.was_resent || self.learned > batch.after;
        let is_lost = |batch: &Batch| {
            batch.has_arrived && batch.place.is_none() && has_missed(batch) && has_passed(batch)
        };
        let lost: Vec<u64> =
            self.sent.iter().filter(|(_, batch)| is_lost(batch)).map(|(number, _)| *number).collect();
        for number in lost {
            self.give_back(number, Fate::Unknown);
        }
    }

    /// The numbers of the batches that the primary may not have received, newest first.
    fn open(&self) -> impl Iterator<Item = u64> + '_ {
        self.sent.iter().rev().take_while(|(_, batch)| !batch.has_arrived).map(|(number, _)| *number)
    }

    fn has_room(&self, cx: &Context) -> bool {
        self.open().count() < cx.settings.limits.forwarded_batches
    }

    /// Marks this batch and all earlier ones as received, because the primary accepts batches only in order.
    fn arrived(&mut self, number: u64) {
        let earlier = self.sent.range_mut(..=number).rev().take_while(|(_, batch)| !batch.has_arrived);
        for (_, batch) in earlier {
            batch.has_arrived = true;
        }
    }

    /// Schedules an immediate resend of the unconfirmed batches. Called when the connection to the primary
    /// has closed.
    pub(super) const fn on_reset(&mut self, cx: &Context) {
        self.resend_at = cx.now;
    }

    pub(super) fn shut_down(&mut self) {
        self.expire(Instant(u64::MAX));
    }

    pub(super) fn take_returned(&mut self, returned: &mut Vec<(Write, Fate)>) {
        returned.append(&mut self.returned);
    }

    /// Raises `learned` above every decree in the fetched log records. Call this before the engine accepts
    /// `records`, because accepting a record can commit it.
    pub(super) fn before_learning(&mut self, records: &[Record]) {
        let newest = records.iter().map(|record| record.position().decree.next()).max();
        self.learned = self.learned.max(newest.unwrap_or_default());
    }

    /// After catching up, limits `learned` (the highest decree that may have been fetched from another
    /// member) to the decree of the newest accepted vote.
    pub(super) fn after_learning(&mut self, cx: &Context) {
        self.learned = self.learned.min(cx.accepted.decree());
    }

    /// Whether the newest vote, which was fetched, may hold a batch whose `ForwardPlaced` is still on its
    /// way.
    pub(super) fn awaits_place(&self, cx: &Context, subscription: &Subscription) -> bool {
        let may_hold = |batch: &Batch| {
            batch.place.is_none() && cx.accepted.request_slices().any(|request| batch.payloads[0] == request)
        };
        self.term == cx.term() && hears_primary(cx, subscription) && self.sent.values().any(may_hold)
    }

    pub(super) fn deadline(
        &self,
        cx: &Context,
        proposer: &Proposer,
        subscription: &Subscription,
    ) -> Option<Instant> {
        if !self.has_writes() {
            return self.has_news.then_some(cx.now);
        }
        let is_current = self.can_send(cx, proposer, subscription);
        let resend = (is_current && self.open().next().is_some()).then_some(self.resend_at);
        [self.has_news.then_some(cx.now), resend, self.expires_at].into_iter().flatten().min()
    }

    /// Returns true if `run` can make progress: either another batch can be sent, or the outcome of the
    /// previous term's batches is now final.
    pub(super) fn can_continue(
        &self,
        cx: &Context,
        proposer: &Proposer,
        subscription: &Subscription,
    ) -> bool {
        if !self.has_writes() {
            return false;
        } else if self.term != cx.term() {
            return self.is_term_settled(cx, proposer, subscription);
        }
        !self.waiting.is_empty() && self.can_send(cx, proposer, subscription) && self.has_room(cx)
    }

    /// Resolves the batches of an ended term, expires requests, resends unconfirmed batches, and sends new
    /// ones.
    pub(super) fn run(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        proposer: &mut Proposer,
        subscription: &Subscription,
    ) {
        self.has_news = false;
        // A new primary may have replaced fetched votes and shortened the log, so lower `learned` (the
        // highest fetched decree) to match.
        self.after_learning(cx);
        if cx.stopped {
            return self.shut_down();
        }
        if !self.has_writes() {
            self.expires_at = None;
            return;
        }
        if self.term != cx.term() && self.is_term_settled(cx, proposer, subscription) {
            self.close_term(cx);
        }
        if self.expires_at.is_some_and(|at| at <= cx.now) {
            self.expire(cx.now);
            self.forget_abandoned();
        }
        if !self.can_send(cx, proposer, subscription) {
            return;
        }
        let open: Vec<u64> = self.open().collect();
        // A batch is not sent again while a long message is being transmitted between this replica and the
        // primary.
        let moved_at = cx.peers.get(&cx.promised.member).and_then(|primary| primary.long_message_progress_at);
        self.resend_at = moved_at.map_or(self.resend_at, |at| self.resend_at.max(at + cx.election_delay));
        if cx.now >= self.resend_at {
            for number in open.into_iter().rev() {
                self.sent.entry(number).and_modify(|batch| batch.was_resent = true);
                self.send_batch(cx, out, proposer, number);
            }
        }
        while !self.waiting.is_empty() && self.has_room(cx) {
            let number = self.make_batch(cx);
            self.send_batch(cx, out, proposer, number);
        }
    }

    fn can_send(&self, cx: &Context, proposer: &Proposer, subscription: &Subscription) -> bool {
        self.term == cx.term() && self.ended != Some(self.term) && can_forward(cx, proposer, subscription)
    }

    /// Requeues the requests of all batches numbered above `last`, so that they go to the next primary.
    fn take_back(&mut self, last: u64) {
        while let Some(number) = self.sent.keys().next_back().copied().filter(|number| *number > last) {
            RareBranch::ForwardTakenBack.reached();
            let writes = self.remove(number).into_iter().rev().filter_map(|(write, _)| write);
            for write in writes {
                self.waiting.push_front(write);
            }
        }
    }

    /// Returns true once the requests that were forwarded in the previous term can no longer be committed.
    /// This always holds in a later configuration, because a configuration commits nothing after its
    /// membership change.
    fn is_term_settled(&self, cx: &Context, proposer: &Proposer, subscription: &Subscription) -> bool {
        self.sent.is_empty()
            || cx.configuration.number > self.term.configuration
            || fence(cx, proposer, subscription).is_some_and(|fence| cx.passed >= fence)
    }

    /// Moves to the current term. Each unanswered request is queued again, unless a request with the same
    /// bytes was committed.
    fn close_term(&mut self, cx: &Context) {
        let term = cx.term();
        while let Some(number) = self.sent.keys().next_back().copied() {
            for (write, was_seen) in self.remove(number).into_iter().rev() {
                match write {
                    Some(write) if was_seen => self.returned.push((write, Fate::Unknown)),
                    Some(write) => {
                        RareBranch::ForwardedAgain.reached();
                        self.waiting.push_front(write);
                    }
                    None => {}
                }
            }
        }
        self.term = term;
        self.last = 0;
    }

    fn make_batch(&mut self, cx: &Context) -> u64 {
        let mut len = 0;
        let most =
            cx.settings.limits.forwarded_bytes.min(usize::try_from(cx.vote_limit / 2).unwrap_or(usize::MAX));
        let fits = |write: &&Write| {
            len += 8 + write.payload.len();
            len <= most
        };
        let count = self.waiting.iter().take_while(fits).count().max(1);
        let writes: Vec<_> = self.waiting.drain(..count).map(Some).collect();
        let payloads: Vec<Bytes> = writes.iter().flatten().map(|write| write.payload.clone()).collect();
        self.last += 1;
        let batch = Batch {
            writes,
            payloads,
            checksums: Vec::new(),
            after: cx.passed,
            has_arrived: false,
            was_resent: false,
            place: None,
        };
        self.sent.insert(self.last, batch);
        self.last
    }

    fn send_batch(&mut self, cx: &Context, out: &mut Emitter, proposer: &mut Proposer, number: u64) {
        let Some(batch) = self.sent.get(&number) else { return };
        let batch = Forward { id: BatchId { run: cx.run, number }, requests: batch.payloads.clone() };
        // The resend timer runs for the oldest unconfirmed batch.
        if self.open().last() == Some(number) {
            self.resend_at = cx.now + cx.election_delay;
        }
        if cx.role == Role::Primary {
            self.arrived(number);
            if let Some(receipt) = proposer.on_forward(cx, cx.settings.member, batch) {
                self.on_receipt(cx, receipt);
            }
        } else {
            out.send(cx, Destination::Peer(cx.promised.member), Named::Forward(cx.term_header(), batch));
        }
    }

    pub(super) fn send_receipt(&mut self, cx: &Context, out: &mut Emitter, member: MemberId, receipt: Named) {
        if member == cx.settings.member {
            self.on_receipt(cx, receipt)
        } else {
            out.send(cx, Destination::Peer(member), receipt)
        }
    }

    /// Handles a message in which the primary of the present term reports on forwarded batches.
    pub(super) fn on_receipt(&mut self, cx: &Context, receipt: Named) {
        let run = cx.run;
        let is_current = self.term == cx.term();
        match receipt {
            Named::ForwardsEnded(_, proposed) => {
                self.ended = Some(cx.term());
                if is_current {
                    self.take_back(proposed.iter().find(|id| id.run == run).map_or(0, |id| id.number));
                }
            }
            _ if !is_current => return,
            Named::ForwardPlaced(_, Placement { decree, batches }) => {
                for (id, index) in batches.into_iter().filter(|(id, _)| id.run == run) {
                    self.arrived(id.number);
                    // A committed decree has already gone to the application, without this batch's tokens.
                    if decree <= cx.passed {
                        self.give_back(id.number, Fate::Unknown);
                    } else if let Some(batch) = self.sent.get_mut(&id.number) {
                        batch.place = Some((decree, index as usize));
                    }
                }
            }
            Named::ForwardRepeated(_, id) if id.run == run => {
                self.arrived(id.number);
                self.forget_abandoned();
                self.give_up_unplaced();
            }
            Named::ForwardRefused(_, id) if id.run == run => {
                self.arrived(id.number);
                self.give_back(id.number, Fate::Busy);
            }
            _ => return,
        }
        self.resend_at = cx.now + cx.election_delay;
    }

    /// Records which of this replica's forwarded requests have the same bytes as one of `requests`. The
    /// `requests` are those that other callers submitted and that were committed in `decree`.
    fn note_occurrences<'a>(&mut self, decree: Decree, requests: impl Iterator<Item = &'a [u8]>) {
        let mut requests = requests.peekable();
        if self.sent.is_empty() || requests.peek().is_none() {
            return;
        }
        for batch in self.sent.values_mut().rev().take_while(|batch| batch.checksums.is_empty()) {
            batch.checksums.extend(batch.payloads.iter().map(|payload| checksum(payload)));
            for checksum in &batch.checksums {
                self.occurrences.entry(*checksum).or_default().0 += 1;
            }
        }
        for request in requests {
            if let Some((_, seen)) = self.occurrences.get_mut(&checksum(request)) {
                *seen = decree;
            }
        }
    }

    /// Finds this replica's forwarded requests in a newly committed vote, and puts their tokens into
    /// `tokens`.
    pub(super) fn claim_requests(&mut self, cx: &Context, vote: &Vote, tokens: &mut Vec<RequestToken>) {
        let decree = vote.decree();
        if self.sent.is_empty() {
            return;
        }
        let requests: Vec<&[u8]> = vote.request_slices().collect();
        let term = Term { configuration: vote.header().configuration, ballot: vote.ballot() };
        // Only a later primary can put another caller's equal request in the place of a batch, and a fetched
        // vote may hide that under the old ballot [V7-39].
        let may_be_replaced = decree <= self.learned && cx.term() != self.term;
        let is_proposal = term == self.term && !may_be_replaced;
        // Check each batch that was placed in this decree against the requests that are really there.
        let placed = self.sent.iter().filter_map(|(number, batch)| Some((*number, batch.place?)));
        let placed: Vec<_> = placed.filter(|(_, (at, _))| *at == decree).collect();
        tokens.resize_with(requests.len(), || RequestToken::OTHER);
        for (number, (_, first)) in placed {
            let payloads = &self.sent[&number].payloads;
            if requests.get(first..first.saturating_add(payloads.len())).is_none_or(|there| payloads != there)
            {
                // Another primary has used this decree for other requests. Leave the batch for `close_term`
                // to resolve.
            } else if is_proposal {
                for (token, (write, _)) in tokens[first..].iter_mut().zip(self.remove(number)) {
                    *token = write.map_or(RequestToken::OTHER, |write| write.token);
                }
            } else {
                self.give_back(number, Fate::Unknown);
            }
        }
        let of_others = requests.iter().zip(&*tokens).filter(|(_, token)| **token == RequestToken::OTHER);
        self.note_occurrences(decree, of_others.map(|(request, _)| *request));
        // A fetched vote counts too, because in an idle set no further vote follows it.
        if cx.role != Role::Primary && term == self.term {
            self.give_up_unplaced();
        }
        if tokens.iter().all(|token| *token == RequestToken::OTHER) {
            tokens.clear();
        }
    }
}

/// Returns the fence of the current term, which is the last decree at which an earlier primary's proposal can
/// still be committed. The fence is known as soon as the current primary accepts forwarded requests.
fn fence(cx: &Context, proposer: &Proposer, subscription: &Subscription) -> Option<Decree> {
    proposer.fence(cx).or_else(|| {
        subscription
            .last_heartbeat(cx)
            .map(|(heartbeat, _)| heartbeat.fence)
            .filter(|fence| *fence > Decree::ZERO)
    })
}

/// Returns true if there is a live primary to forward requests to. If its connection has closed or its
/// heartbeats have stopped, the primary may be dead or stalled. Forwarded requests would then wait a long
/// time, and sending long batches would make the primary look alive.
fn can_forward(cx: &Context, proposer: &Proposer, subscription: &Subscription) -> bool {
    let follows = cx.role == Role::Secondary && hears_primary(cx, subscription) && cx.has_usable_state();
    fence(cx, proposer, subscription).is_some() && (follows || proposer.takes_writes(cx))
}

fn hears_primary(cx: &Context, subscription: &Subscription) -> bool {
    !subscription.is_closed()
        && subscription.last_heartbeat(cx).is_some_and(|(_, at)| cx.now.since(at) < cx.election_delay)
}
