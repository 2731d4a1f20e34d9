//! Requests at any member. They go to the primary in numbered batches, and end here, when this replica executes them.
//!
//! A primary [takes](super::proposer) each batch once, and says where it has put it. When its term ends first, this replica waits
//! until nothing of that term can be chosen any more. A request whose bytes have not passed by then was not executed, and goes to
//! the next primary. Of any other one the outcome is unknown: the same bytes may have come from somebody else. A primary that gives up
//! its leadership says which batches it has not proposed, so nothing is unknown then.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::time::Duration;

use bytes::Bytes;

use super::context::{Context, Role, Term};
use super::effect::{Destination, RequestToken};
use super::emitter::Emitter;
use super::proposer::Proposer;
use super::subscription::Subscription;
use crate::format::Record;
use crate::types::{Decree, Instant, MemberId, RareBranch};
use crate::wire::{BatchId, Forward, Named, Placement, Vote, checksum};

/// The shortest time between two searches for requests whose time is over.
const SWEEP: Duration = Duration::from_millis(5);

/// A request for the primary, whichever member that is.
#[derive(Debug)]
pub struct Write {
    /// At least one byte, and within the message limit.
    pub payload: Bytes,
    /// It ends in an execution here, or in [`Output::returned`](super::Output::returned).
    pub token: RequestToken,
    /// The caller waits no longer.
    pub until: Instant,
}

/// Why a [`Write`] has no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// No primary has taken it in time. It is never executed.
    NotTaken,
    /// The primary had no room for it. It is never executed.
    Busy,
    /// It may have been executed, or may still be.
    Unknown,
}

#[derive(Debug)]
struct Batch {
    /// `None`: the caller has given up.
    writes: Vec<Option<Write>>,
    payloads: Vec<Bytes>,
    /// One for each payload.
    checksums: Vec<u64>,
    /// What had passed here when it left.
    after: Decree,
    /// Whether the primary is known to have it.
    has_arrived: bool,
    /// Its decree, and the index of its first request there.
    place: Option<(Decree, usize)>,
}

#[derive(Debug, Default)]
pub(super) struct Forwarder {
    /// No primary has these.
    waiting: VecDeque<Write>,
    /// The batches of `term`, by number.
    sent: BTreeMap<u64, Batch>,
    term: Term,
    last: u64,
    /// The primary of this term has said that it takes no more.
    ended: Option<Term>,
    resend_at: Instant,
    /// For the checksum of each sent request: how many have it, and the last decree that had it for an unknown caller. Other bytes
    /// with the same checksum can only make an outcome unknown.
    sightings: BTreeMap<u64, (usize, Decree)>,
    /// Votes up to this decree may have come from a log, under another ballot than their proposer's.
    learned: Decree,
    /// No request's time is over before.
    expires_at: Option<Instant>,
    returned: Vec<(Write, Fate)>,
    /// Requests have come since the last turn.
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

    /// Forgets a batch. Returns its requests, each with whether its bytes have passed.
    fn remove(&mut self, number: u64) -> Vec<(Option<Write>, bool)> {
        let Some(batch) = self.sent.remove(&number) else { return Vec::new() };
        let was_seen = |checksum: u64| {
            let Entry::Occupied(mut entry) = self.sightings.entry(checksum) else {
                unreachable!("every sent request is counted")
            };
            entry.get_mut().0 -= 1;
            let (_, seen) = if entry.get().0 == 0 { entry.remove() } else { *entry.get() };
            seen > batch.after
        };
        batch.writes.into_iter().zip(batch.checksums.into_iter().map(was_seen)).collect()
    }

    fn give_back(&mut self, number: u64, fate: Fate) {
        let writes = self.remove(number).into_iter().filter_map(|(write, _)| write);
        self.returned.extend(writes.map(|write| (write, fate)));
    }

    /// Ends the requests whose time is over at `now`.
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

    /// The primary takes batches in order, so one that has not arrived stays although nobody waits for it.
    fn forget_abandoned(&mut self) {
        let is_over = |batch: &Batch| batch.has_arrived && batch.writes.iter().all(Option::is_none);
        let over: Vec<u64> =
            self.sent.iter().filter(|(_, batch)| is_over(batch)).map(|(number, _)| *number).collect();
        over.into_iter().for_each(|number| drop(self.remove(number)));
    }

    /// Ends the batches whose place was lost on its way here, once the bytes of one of their requests have passed.
    fn give_up_unplaced(&mut self) {
        let has_passed =
            |batch: &Batch| batch.checksums.iter().any(|checksum| self.sightings[checksum].1 > batch.after);
        let is_lost = |batch: &Batch| batch.has_arrived && batch.place.is_none() && has_passed(batch);
        let lost: Vec<u64> =
            self.sent.iter().filter(|(_, batch)| is_lost(batch)).map(|(number, _)| *number).collect();
        lost.into_iter().for_each(|number| self.give_back(number, Fate::Unknown));
    }

    /// The batches that the primary may lack.
    fn open(&self) -> impl Iterator<Item = u64> + '_ {
        self.sent.iter().rev().take_while(|(_, batch)| !batch.has_arrived).map(|(number, _)| *number)
    }

    fn has_room(&self, cx: &Context) -> bool {
        self.open().count() < cx.settings.limits.forwarded_batches
    }

    fn arrived(&mut self, number: u64) {
        let earlier = self.sent.range_mut(..=number).rev().take_while(|(_, batch)| !batch.has_arrived);
        earlier.for_each(|(_, batch)| batch.has_arrived = true);
    }

    /// The connection to the primary has ended, so the batches that it may lack are due again.
    pub(super) const fn on_reset(&mut self, cx: &Context) {
        self.resend_at = cx.now;
    }

    pub(super) fn shut_down(&mut self) {
        self.expire(Instant(u64::MAX));
    }

    pub(super) fn take_returned(&mut self, returned: &mut Vec<(Write, Fate)>) {
        returned.append(&mut self.returned);
    }

    /// Fetched votes pass while they are taken, so they count as learned beforehand.
    pub(super) fn before_learning(&mut self, records: &[Record]) {
        let newest = records.iter().map(|record| record.position().decree.next()).max();
        self.learned = self.learned.max(newest.unwrap_or_default());
    }

    /// Only the votes that were taken remain learned.
    pub(super) fn after_learning(&mut self, cx: &Context) {
        self.learned = self.learned.min(cx.accepted.decree());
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

    /// Whether the rest of the last turn has made room for requests, or has ended a term.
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

    pub(super) fn run(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        proposer: &mut Proposer,
        subscription: &Subscription,
    ) {
        self.has_news = false;
        // A new primary may have replaced learned votes.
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
        // A batch is not sent again while bytes move between this replica and the primary.
        let moved_at = cx.peers.get(&cx.promised.member).and_then(|primary| primary.moved_at);
        self.resend_at = moved_at.map_or(self.resend_at, |at| self.resend_at.max(at + cx.election_delay));
        if cx.now >= self.resend_at {
            open.iter().rev().for_each(|number| self.send_batch(cx, out, proposer, *number));
        }
        while !self.waiting.is_empty() && self.has_room(cx) {
            let number = self.make_batch(cx);
            self.send_batch(cx, out, proposer, number);
        }
    }

    fn can_send(&self, cx: &Context, proposer: &Proposer, subscription: &Subscription) -> bool {
        self.term == cx.term() && self.ended != Some(self.term) && can_forward(cx, proposer, subscription)
    }

    /// Keeps the requests of the batches after `last` for the next primary.
    fn take_back(&mut self, last: u64) {
        while let Some(number) = self.sent.keys().next_back().copied().filter(|number| *number > last) {
            RareBranch::ForwardTakenBack.reached();
            let writes = self.remove(number).into_iter().rev().filter_map(|(write, _)| write);
            writes.for_each(|write| self.waiting.push_front(write));
        }
    }

    /// Whether nothing that was sent in an earlier term can still be chosen. A change of the members is the last decree of its
    /// configuration.
    fn is_term_settled(&self, cx: &Context, proposer: &Proposer, subscription: &Subscription) -> bool {
        self.sent.is_empty()
            || cx.configuration.number > self.term.configuration
            || fence(cx, proposer, subscription).is_some_and(|fence| cx.passed >= fence)
    }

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
        (self.term, self.last) = (term, 0);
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
        let checksums: Vec<u64> = payloads.iter().map(|payload| checksum(payload)).collect();
        checksums.iter().for_each(|checksum| self.sightings.entry(*checksum).or_default().0 += 1);
        self.last += 1;
        let batch = Batch { writes, payloads, checksums, after: cx.passed, has_arrived: false, place: None };
        self.sent.insert(self.last, batch);
        self.last
    }

    fn send_batch(&mut self, cx: &Context, out: &mut Emitter, proposer: &mut Proposer, number: u64) {
        let Some(batch) = self.sent.get(&number) else { return };
        let batch = Forward { id: BatchId { run: cx.run, number }, requests: batch.payloads.clone() };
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

    /// Handles what the primary of the present term says about batches.
    pub(super) fn on_receipt(&mut self, cx: &Context, receipt: Named) {
        let (run, is_current) = (cx.run, self.term == cx.term());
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

    /// Puts the tokens of this replica's forwarded requests among those of a vote that passes.
    pub(super) fn claim_requests(&mut self, cx: &Context, vote: &Vote, tokens: &mut Vec<RequestToken>) {
        let decree = vote.decree();
        if self.sent.is_empty() {
            return;
        }
        let requests: Vec<&[u8]> = vote.request_slices().collect();
        let term = Term { configuration: vote.header().configuration, ballot: vote.ballot() };
        let is_proposal = term == self.term && decree > self.learned;
        let placed = self.sent.iter().filter_map(|(number, batch)| Some((*number, batch.place?)));
        let placed: Vec<_> = placed.filter(|(_, (at, _))| *at == decree).collect();
        tokens.resize_with(requests.len(), || RequestToken::OTHER);
        for (number, (_, first)) in placed {
            let payloads = &self.sent[&number].payloads;
            if requests.get(first..first.saturating_add(payloads.len())).is_none_or(|there| payloads != there)
            {
                // Another primary has used the decree. The end of the term settles the rest.
            } else if is_proposal {
                for (token, (write, _)) in tokens[first..].iter_mut().zip(self.remove(number)) {
                    *token = write.map_or(RequestToken::OTHER, |write| write.token);
                }
            } else {
                self.give_back(number, Fate::Unknown);
            }
        }
        for (request, _) in requests.iter().zip(&*tokens).filter(|(_, token)| **token == RequestToken::OTHER)
        {
            self.sightings.get_mut(&checksum(request)).into_iter().for_each(|(_, seen)| *seen = decree);
        }
        if cx.role != Role::Primary && is_proposal {
            self.give_up_unplaced();
        }
        if tokens.iter().all(|token| *token == RequestToken::OTHER) {
            tokens.clear();
        }
    }
}

/// The fence of the present term, as soon as its primary takes forwarded requests.
fn fence(cx: &Context, proposer: &Proposer, subscription: &Subscription) -> Option<Decree> {
    proposer.fence(cx).or_else(|| {
        subscription
            .last_heartbeat(cx)
            .map(|(heartbeat, _)| heartbeat.fence)
            .filter(|fence| *fence > Decree::ZERO)
    })
}

/// Whether there is a primary to send to. One whose connection has closed, or whose heartbeats have ended, may be dead or stalled.
/// The outcome would stay open for long, and long batches would pass for its signs of life.
fn can_forward(cx: &Context, proposer: &Proposer, subscription: &Subscription) -> bool {
    let is_heard =
        subscription.last_heartbeat(cx).is_some_and(|(_, at)| cx.now.since(at) < cx.election_delay);
    let follows =
        cx.role == Role::Secondary && is_heard && !subscription.is_closed() && cx.has_usable_state();
    fence(cx, proposer, subscription).is_some() && (follows || proposer.takes_writes(cx))
}
