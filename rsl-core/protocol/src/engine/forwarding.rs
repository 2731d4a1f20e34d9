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
//!
//! Requests without [credit](super::credit) wait at the member, which refuses those that would come too late.

mod recognition;
mod sending;
mod window;

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::time::Duration;

use bytes::Bytes;

use self::recognition::Occurrences;
use self::window::Window;
use super::context::{Context, Role, Term, is_due};
use super::credit::Lateness;
use super::effect::{Destination, RequestToken};
use super::emitter::Emitter;
use super::proposer::Proposer;
use super::subscription::Subscription;
use crate::types::{Decree, Instant, MemberId, RareBranch};
use crate::wire::{BatchTiming, Named, Placement};

/// The shortest time between two searches for expired requests.
const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_millis(5);
/// Up to this many bytes, the time of a message or a commit hardly depends on its size.
const SMALL_BYTES: usize = 32 << 10;

/// A write of the application, which waits for credit.
#[derive(Debug)]
pub struct Write {
    /// The request. It has at least one byte, and is within the message limit.
    pub payload: Bytes,
    /// Identifies the request. If this replica executes the request, the engine hands the token back with
    /// that execution. Otherwise it returns the token in [`Output::returned`](super::Output::returned), or
    /// aborts it if the write has no deadline.
    pub token: RequestToken,
    /// Until this time, the write goes to whichever member is primary. Without a deadline, it is only for
    /// this replica's present term as primary.
    pub until: Option<Instant>,
}

/// A write with a deadline.
#[derive(Debug)]
struct Timed {
    payload: Bytes,
    token: RequestToken,
    since: Instant,
    until: Instant,
    /// Its place among all writes of this member.
    number: u64,
}

impl Timed {
    fn timeout(&self) -> Duration {
        self.until.since(self.since)
    }

    fn with_fate(self, fate: Fate) -> (Write, Fate) {
        (Write { payload: self.payload, token: self.token, until: Some(self.until) }, fate)
    }
}

/// The reason why a [`Write`] ended without a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// The request timed out before a primary accepted it. It will never be executed.
    NotTaken,
    /// The set is overloaded, or the primary had no room for the request. It will never be executed.
    Busy,
    /// The request may have been executed, or may still be executed.
    Unknown,
}

/// Requests that were sent to the primary in one `Forward` message.
#[derive(Debug)]
struct Batch {
    /// The requests of the batch. An entry is `None` once its caller has stopped waiting.
    writes: Vec<Option<Timed>>,
    /// The payload of each entry of `writes`. It outlasts its caller, because a resent batch must not change.
    payloads: Vec<Bytes>,
    /// The checksum of each payload. The list is empty until another caller's request is committed.
    checksums: Vec<u64>,
    /// The last decree that this replica knew to be committed when it first sent the batch.
    committed_before_send: Decree,
    sent_at: Instant,
    /// The size of the batches that were unconfirmed when this one was sent, with its own.
    unconfirmed_bytes: u64,
    bytes: u64,
    /// What the primary needs to schedule the batch. `None` if it gets the batch without a message.
    timing: Option<BatchTiming>,
    /// When the primary has confirmed that it has the batch.
    confirmed_at: Option<Instant>,
    /// Whether the batch was sent more than once.
    was_resent: bool,
    /// Where the primary has proposed the batch, once its `ForwardPlaced` message has arrived.
    place: Option<Place>,
}

impl Batch {
    const fn is_confirmed(&self) -> bool {
        self.confirmed_at.is_some()
    }
}

/// The position of a batch in the log.
#[derive(Clone, Copy, Debug)]
struct Place {
    decree: Decree,
    /// The index of the batch's first request among the requests of that decree.
    first_index: usize,
    known_at: Instant,
}

/// One request of a batch that the forwarder no longer tracks.
struct RemovedRequest {
    /// `None` if the caller has stopped waiting.
    write: Option<Timed>,
    /// Whether a request with the same bytes was committed after the batch was sent.
    may_be_committed: bool,
}

/// The requests that this replica forwards, from their submission until their outcome is known.
#[derive(Debug, Default)]
pub(super) struct Forwarder {
    /// The requests that wait to be sent to a primary.
    waiting: VecDeque<Timed>,
    /// The batches of requests that were forwarded to the primary of `term`, keyed by batch number.
    sent: BTreeMap<u64, Batch>,
    /// The term of the batches in `sent`. It lags behind the replica's term until their outcome is final.
    term: Term,
    /// The number of the last batch of `term`. The first batch has number 1.
    last_number: u64,
    /// The primary has placed or refused the batches up to this number.
    settled_through: u64,
    /// The term whose primary has reported that it accepts no more forwarded requests.
    ended_term: Option<Term>,
    /// When the unconfirmed batches are sent again.
    resend_at: Instant,
    /// Their connection has closed since they were sent, so no long message can be one of them.
    was_reset: bool,
    occurrences: Occurrences,
    /// The highest decree that may have been fetched from another member's log. A fetched vote may carry a
    /// different ballot than it was proposed with.
    fetched_through: Decree,
    /// No request expires before this time.
    expires_at: Option<Instant>,
    /// The requests that have ended without a result, until the driver takes them.
    returned: Vec<(Write, Fate)>,
    /// Whether requests have arrived since the last call of `run`.
    has_new_writes: bool,
    /// Whether a live primary has left requests waiting in the last turn.
    is_held: bool,
    window: Window,
    lateness: Lateness,
}

impl Forwarder {
    #[inline]
    pub(super) fn add(
        &mut self,
        cx: &Context,
        payload: Bytes,
        token: RequestToken,
        until: Instant,
        number: u64,
    ) {
        if self.expires_at.is_none_or(|expires_at| until < expires_at) {
            self.expires_at = Some(until);
        }
        self.waiting.push_back(Timed { payload, token, since: cx.now, until, number });
        self.has_new_writes = true;
    }

    pub(super) fn has_writes(&self) -> bool {
        !self.waiting.is_empty() || !self.sent.is_empty()
    }

    /// Whether requests of an earlier term may have to be sent again, ahead of all later writes.
    pub(super) fn awaits_fence(&self, cx: &Context) -> bool {
        self.term != cx.term() && self.has_writes()
    }

    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Whether requests wait although there is a live primary.
    pub(super) fn holds_writes(&self) -> bool {
        self.is_held && self.has_waiting()
    }

    /// The time in `apply` from a commit to its answers.
    pub(super) fn lag(&self, cx: &Context) -> Duration {
        self.lateness.lag(cx)
    }

    pub(super) const fn set_held(&mut self, is_held: bool) {
        self.is_held = is_held;
    }

    /// Fails the requests that were never sent.
    pub(super) fn give_up_waiting(&mut self) {
        self.returned.extend(self.waiting.drain(..).map(|write| write.with_fate(Fate::NotTaken)));
    }

    /// Forgets a batch, and returns its requests in order.
    fn remove(&mut self, number: u64) -> Vec<RemovedRequest> {
        let Some(batch) = self.sent.remove(&number) else { return Vec::new() };
        let mut removed = Vec::with_capacity(batch.writes.len());
        for (index, write) in batch.writes.into_iter().enumerate() {
            let may_be_committed = match batch.checksums.get(index) {
                Some(&checksum) => self.occurrences.unwatch(checksum) > batch.committed_before_send,
                // The batch has no checksums, so no request of unknown origin was committed since it was
                // sent.
                None => false,
            };
            removed.push(RemovedRequest { write, may_be_committed });
        }
        removed
    }

    /// The numbers of the sent batches that fulfil `condition`, oldest first.
    fn numbers_where(&self, condition: impl Fn(&Batch) -> bool) -> Vec<u64> {
        self.sent.iter().filter(|(_, batch)| condition(batch)).map(|(number, _)| *number).collect()
    }

    /// Forgets a batch, and reports `fate` to the callers that still wait.
    fn fail_batch(&mut self, number: u64, fate: Fate) {
        for request in self.remove(number) {
            if let Some(write) = request.write {
                self.returned.push(write.with_fate(fate));
            }
        }
    }

    /// Fails the requests whose deadline has passed at `now`, and schedules the next check. Those that were
    /// never sent get `fate_of_unsent`.
    fn expire(&mut self, now: Instant, fate_of_unsent: Fate) {
        for write in mem::take(&mut self.waiting) {
            if write.until <= now {
                self.returned.push(write.with_fate(fate_of_unsent));
            } else {
                self.waiting.push_back(write);
            }
        }
        for entry in self.sent.values_mut().flat_map(|batch| &mut batch.writes) {
            if let Some(write) = entry.take_if(|write| write.until <= now) {
                self.returned.push(write.with_fate(Fate::Unknown));
            }
        }

        let sent_writes = self.sent.values().flat_map(|batch| &batch.writes).flatten();
        let next_deadline = sent_writes.chain(&self.waiting).map(|write| write.until).min();
        self.expires_at = next_deadline.map(|deadline| deadline.max(now + EXPIRY_CHECK_INTERVAL));
    }

    /// Forgets the batches whose callers have all stopped waiting. A batch that has not reached the primary
    /// is kept, because the primary accepts batches only in order.
    fn forget_abandoned(&mut self) {
        let is_abandoned = |batch: &Batch| batch.is_confirmed() && batch.writes.iter().all(Option::is_none);
        for number in self.numbers_where(is_abandoned) {
            self.remove(number);
        }
    }

    /// The numbers of the batches that the primary may not have received, newest first.
    fn unconfirmed(&self) -> impl Iterator<Item = u64> + '_ {
        self.sent.iter().rev().take_while(|(_, batch)| !batch.is_confirmed()).map(|(number, _)| *number)
    }

    /// Marks this batch and all earlier ones as received, because the primary accepts batches only in order.
    fn confirm_through(&mut self, cx: &Context, number: u64) {
        let unconfirmed = self.sent.range_mut(..=number).rev().take_while(|(_, batch)| !batch.is_confirmed());
        for (_, batch) in unconfirmed {
            batch.confirmed_at = Some(cx.now);
            if batch.timing.is_some() && !batch.was_resent {
                self.window.on_receipt(cx, batch.unconfirmed_bytes, cx.now.since(batch.sent_at));
            }
        }
    }

    /// Schedules an immediate resend of the unconfirmed batches. Called when the connection to the primary
    /// has closed.
    pub(super) const fn on_reset(&mut self, cx: &Context) {
        self.resend_at = cx.now;
        self.was_reset = true;
    }

    /// Fails all requests, as if every deadline had passed.
    pub(super) fn shut_down(&mut self) {
        self.expire(Instant(u64::MAX), Fate::NotTaken);
    }

    pub(super) fn take_returned(&mut self, returned: &mut Vec<(Write, Fate)>) {
        returned.append(&mut self.returned);
    }

    pub(super) fn deadline(
        &self,
        cx: &Context,
        proposer: &Proposer,
        subscription: &Subscription,
    ) -> Option<Instant> {
        let next_run = if self.has_new_writes { Some(cx.now) } else { None };
        if !self.has_writes() {
            return next_run;
        }
        let can_send = self.can_send(cx, proposer, subscription);
        let may_resend = can_send && self.unconfirmed().next().is_some();
        let may_probe = can_send && self.has_waiting() && cx.role != Role::Primary;
        let resend_at = if may_resend || may_probe { Some(self.resend_at) } else { None };
        [next_run, resend_at, self.expires_at].into_iter().flatten().min()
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
        }
        if self.term != cx.term() {
            return self.is_term_settled(cx, proposer, subscription);
        }
        self.has_waiting() && self.can_send(cx, proposer, subscription) && self.has_room(cx)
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
        self.has_new_writes = false;
        // A new primary may have replaced fetched votes and shortened the log.
        self.limit_fetched_to_log(cx);
        if cx.stopped {
            return self.shut_down();
        }
        self.lateness.update(cx);
        if !self.has_writes() {
            self.is_held = false;
            self.expires_at = None;
            return;
        }

        if self.term != cx.term() && self.is_term_settled(cx, proposer, subscription) {
            self.close_term(cx);
        }
        let can_send = self.can_send(cx, proposer, subscription);
        self.is_held &= can_send;
        if is_due(self.expires_at, cx.now) {
            let returned_before = self.returned.len();
            self.expire(cx.now, if self.is_held { Fate::Busy } else { Fate::NotTaken });
            if self.returned.len() > returned_before {
                self.lateness.on_failure(cx.now);
            }
            self.forget_abandoned();
        }
        if !can_send {
            return;
        }

        self.resend_if_due(cx, out, proposer);
        self.send_waiting(cx, out, proposer);
    }

    pub(super) fn can_send(&self, cx: &Context, proposer: &Proposer, subscription: &Subscription) -> bool {
        let term_is_open = self.term == cx.term() && self.ended_term != Some(self.term);
        term_is_open && self.has_live_primary(cx, proposer, subscription)
    }

    /// Returns true if there is a live primary to forward requests to, which may be this replica. If its
    /// connection has closed or it has fallen silent, the primary may be dead or stalled. Forwarded requests
    /// would then wait a long time, and sending long batches would make the primary look alive.
    fn has_live_primary(&self, cx: &Context, proposer: &Proposer, subscription: &Subscription) -> bool {
        let is_alive = || hears_primary(cx, subscription) || self.receives_long_message(cx, subscription);
        let follows = cx.role == Role::Secondary && is_alive() && cx.has_usable_state();
        fence(cx, proposer, subscription).is_some() && (follows || proposer.takes_writes(cx))
    }

    /// Whether a long message of the primary is arriving, after which its heartbeats wait. The driver does
    /// not report the direction of a long message, so it must not be a batch of this replica [V7-39].
    fn receives_long_message(&self, cx: &Context, subscription: &Subscription) -> bool {
        let primary = cx.peers.get(&cx.promised.member);
        let progress_at = primary.and_then(|primary| primary.long_message_progress_at);
        let is_long =
            |number| self.sent[&number].payloads.iter().map(Bytes::len).sum::<usize>() > SMALL_BYTES;
        !subscription.is_closed()
            && progress_at.is_some_and(|at| cx.now.since(at) < cx.election_delay)
            && !self.unconfirmed().any(is_long)
    }

    fn newest_sent(&self) -> Option<u64> {
        self.sent.keys().next_back().copied()
    }

    /// Requeues the requests of all batches after `last_proposed`, so that they go to the next primary. They
    /// keep their order, ahead of the requests that wait.
    fn requeue_after(&mut self, last_proposed: u64) {
        while let Some(number) = self.newest_sent()
            && number > last_proposed
        {
            RareBranch::ForwardTakenBack.reached();
            for request in self.remove(number).into_iter().rev() {
                if let Some(write) = request.write {
                    self.waiting.push_front(write);
                }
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
        while let Some(number) = self.newest_sent() {
            for request in self.remove(number).into_iter().rev() {
                let Some(write) = request.write else { continue };
                if request.may_be_committed {
                    self.returned.push(write.with_fate(Fate::Unknown));
                } else {
                    RareBranch::ForwardedAgain.reached();
                    self.waiting.push_front(write);
                }
            }
        }
        self.window = Window::default();
        self.term = cx.term();
        self.last_number = 0;
        self.settled_through = 0;
    }

    /// On a primary, reports on forwarded batches to their sender `member`, which may be this replica.
    pub(super) fn send_receipt(&mut self, cx: &Context, out: &mut Emitter, member: MemberId, receipt: Named) {
        if member == cx.settings.member {
            self.on_receipt(cx, receipt)
        } else {
            out.send(cx, Destination::Peer(member), receipt)
        }
    }

    /// Handles a message in which the primary of the present term reports on forwarded batches.
    pub(super) fn on_receipt(&mut self, cx: &Context, receipt: Named) {
        let sent_in_this_term = self.term == cx.term();
        match receipt {
            Named::ForwardsEnded(_, last_proposed) => {
                self.ended_term = Some(cx.term());
                if sent_in_this_term {
                    // Without an entry for this process, the primary has proposed none of its batches.
                    let own_entry = last_proposed.iter().find(|id| id.run == cx.run);
                    self.requeue_after(own_entry.map_or(0, |id| id.number));
                }
            }
            _ if !sent_in_this_term => return,
            Named::ForwardPlaced(_, placement) => self.on_placed(cx, placement),
            Named::ForwardRepeated(_, id) if id.run == cx.run => {
                self.confirm_through(cx, id.number);
                self.forget_abandoned();
                self.fail_unplaced_batches();
            }
            Named::ForwardRefused(_, id) if id.run == cx.run => {
                self.settle_through(cx, id.number);
                self.lateness.on_failure(cx.now);
                self.fail_batch(id.number, Fate::Busy);
            }
            // The message concerns the batches of another process of this member.
            _ => return,
        }
        // The primary is answering, so the resend timer starts again.
        self.resend_at = cx.now + cx.election_delay;
    }

    /// Frees the window up to this batch. That includes earlier ones whose receipts were lost.
    fn settle_through(&mut self, cx: &Context, number: u64) {
        self.confirm_through(cx, number);
        if number > self.settled_through
            && let Some(confirmed_at) = self.sent.get(&number).and_then(|batch| batch.confirmed_at)
        {
            self.window.on_settled(cx.now.since(confirmed_at));
        }
        self.settled_through = self.settled_through.max(number.min(self.last_number));
    }

    /// Records where the primary has proposed batches of this process.
    fn on_placed(&mut self, cx: &Context, placement: Placement) {
        let Placement { decree, batches } = placement;
        for (id, first_index) in batches.into_iter().filter(|(id, _)| id.run == cx.run) {
            self.settle_through(cx, id.number);
            // A committed decree has already gone to the application, without this batch's tokens.
            if decree <= cx.passed {
                self.fail_batch(id.number, Fate::Unknown);
            } else if let Some(batch) = self.sent.get_mut(&id.number) {
                batch.place = Some(Place { decree, first_index: first_index as usize, known_at: cx.now });
            }
        }
    }
}

/// Returns the fence of the current term, which is the last decree at which an earlier primary's proposal can
/// still be committed. The fence is known as soon as the current primary accepts forwarded requests.
fn fence(cx: &Context, proposer: &Proposer, subscription: &Subscription) -> Option<Decree> {
    if let Some(own_fence) = proposer.fence(cx) {
        return Some(own_fence);
    }
    let (heartbeat, _) = subscription.last_heartbeat(cx)?;
    // A primary that does not know its fence yet sends 0.
    if heartbeat.fence > Decree::ZERO { Some(heartbeat.fence) } else { None }
}

fn hears_primary(cx: &Context, subscription: &Subscription) -> bool {
    let Some((_, received_at)) = subscription.last_heartbeat(cx) else { return false };
    !subscription.is_closed() && cx.now.since(received_at) < cx.election_delay
}
