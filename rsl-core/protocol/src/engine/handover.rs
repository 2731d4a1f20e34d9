//! Handover: the primary transfers its leadership to a named member, the successor. The primary holds back
//! requests until the successor has every vote, and then tells the successor to start an election. The
//! election is an ordinary one, so a handover cannot affect what is chosen. If an operator has ordered the
//! handover, the successor first [catches up](catch_up) while the writes continue. A member can also
//! [claim the lead](lead_claims) by its settings.
//!
//! A primary also hands over to itself when a member refuses its votes because of a higher promise: it
//! *outbids* that promise with a new ballot. The primary first gets one more vote chosen. That vote proves
//! that the owner of the promised ballot has not won, so the new ballot deposes no other primary.

mod catch_up;
mod lead_claims;

use std::time::Duration;

use self::catch_up::CatchUp;
pub(super) use self::catch_up::REPORT_INTERVAL;
use self::lead_claims::LeadClaims;
#[cfg(test)]
pub(super) use self::lead_claims::spread_primary;
use super::checkpointing::Checkpointing;
use super::context::{Context, Role, Term, is_due};
use super::effect::Destination;
use super::emitter::Emitter;
use super::pace::Throttle;
use super::proposer::Proposer;
use crate::types::{Decree, Instant, MemberId, Position};
use crate::wire::{Header, HeartbeatResponse, Named};

/// How long a handover holds back requests while it waits for the successor. An ordered one adds
/// `ROUND_TRIPS`.
pub(super) const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);
/// The round trips of a handover: the last vote, the successor's status round, and `TakeOver` with the
/// Prepare.
const ROUND_TRIPS: u32 = 3;
/// A longer round trip counts as this one, so that the hold has a limit.
const MAX_ROUND_TRIP: Duration = Duration::from_secs(1);
/// The time between two `TakeOver` messages. It is half the time after which one expires.
const TAKE_OVER_INTERVAL: Duration = Duration::from_millis(250);
/// The longest pause, in election delays, before a primary again raises its ballot above a member's promise.
const MAX_OUTBID_PAUSE_DELAYS: u32 = 8;
/// The payload of a `TakeOver` or a `TransferRequest` whose successor is not to keep the lead against a
/// better claim. Release 2.0.0 always sends 0.
pub(super) const UNORDERED: u64 = 1;

/// Who wants a handover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// An operator or the application has named the successor. The writes may be slowed for it.
    Ordered,
    /// An operator is about to restart this primary. Unlike after `Ordered`, the successor does not keep the
    /// lead against a better claim.
    Restart,
    /// A change of the members takes this primary's vote. The writes may be slowed for it too.
    ChangeOfMembers,
    /// The library itself. It costs the clients no more than `TRANSFER_TIMEOUT`.
    Automatic,
}

/// A handover that an operator has requested, or that this primary wants because it falls behind.
#[derive(Clone, Copy, Debug)]
pub(super) struct HandoverRequest {
    pub(super) successor: MemberId,
    pub(super) cause: Cause,
}

/// The successor that a primary has announced before it stepped down.
#[derive(Clone, Copy, Debug)]
struct AnnouncedSuccessor {
    /// The term of the primary that stepped down.
    term: Term,
    member: MemberId,
}

#[derive(Debug, Default)]
pub(super) struct Handover {
    /// The handover that was requested since the last call of the engine.
    request: Option<HandoverRequest>,
    /// The successor while it catches up. It then moves to `successor`.
    catch_up: Option<CatchUp>,
    /// The successor while the requests are held back for it.
    successor: Option<Successor>,
    /// If true, this primary sends a Prepare with a higher ballot as soon as its votes in flight are
    /// committed.
    is_outbidding: bool,
    /// The earliest time at which this primary may raise its ballot again because a member has refused its
    /// vote. Raising the ballot is rate-limited, because a refusal may be wrong.
    may_outbid_at: Instant,
    /// How long the primary serves in a new term before it may raise its ballot. The delay doubles while
    /// members keep refusing the primary's votes.
    outbid_pause: Duration,
    /// Whether the primary has to propose another vote, even an empty one.
    needs_vote: bool,
    pub(super) claims: LeadClaims,
    announced_successor: Option<AnnouncedSuccessor>,
}

/// The member for which the primary holds back requests, in the second phase of a handover.
#[derive(Debug)]
struct Successor {
    member: MemberId,
    cause: Cause,
    gives_up_at: Instant,
    /// The time that the successor has taken to answer a heartbeat. It is zero in an automatic handover.
    round_trip: Duration,
    /// This primary's newest vote when it last sent `TakeOver`.
    take_over_for: Option<Position>,
    /// When this primary first sent `TakeOver` for that vote.
    first_take_over_at: Instant,
    /// When `TakeOver` is sent again. That keeps it valid until a distant successor has ended its status
    /// round.
    repeats_at: Option<Instant>,
}

impl Successor {
    /// Sends `TakeOver` once for each newest vote, and repeats it for the length of one round trip.
    fn send_take_over(&mut self, cx: &Context, out: &mut Emitter, is_repeat_due: bool) {
        let newest = cx.accepted.position();
        let is_repeat = self.take_over_for == Some(newest);
        if is_repeat && !is_repeat_due {
            return;
        }
        if !is_repeat {
            self.take_over_for = Some(newest);
            self.first_take_over_at = cx.now;
        }

        let next_at = cx.now + TAKE_OVER_INTERVAL;
        let last_repeat_at = self.first_take_over_at + self.round_trip;
        self.repeats_at = if next_at <= last_repeat_at { Some(next_at) } else { None };
        let payload = if self.cause == Cause::Ordered { 0 } else { UNORDERED };
        out.send(cx, Destination::Peer(self.member), Named::TakeOver(Header { payload, ..cx.term_header() }));
    }
}

impl Handover {
    pub(super) const fn is_under_way(&self) -> bool {
        self.is_catching_up() || self.successor.is_some()
    }

    pub(super) const fn is_catching_up(&self) -> bool {
        self.catch_up.is_some()
    }

    /// The throttling that lets the successor catch up.
    pub(super) fn throttle(&self) -> Option<Throttle> {
        self.catch_up.as_ref()?.throttle
    }

    /// Charges the throttling for the vote of `decree`. `is_queued` is false for an empty vote.
    pub(super) fn charge(&mut self, decree: Decree, is_queued: bool) {
        if let Some(catch_up) = &mut self.catch_up {
            catch_up.charge(decree, is_queued);
        }
    }

    /// How long an empty vote is put off, because it would make the successor's Prepare stale.
    pub(super) fn empty_vote_delay(&self, cx: &Context) -> Duration {
        if !self.holds_requests() {
            return Duration::ZERO;
        }
        let base_delay = cx.election_delay / 4;
        let mut network_delay = match &self.successor {
            Some(successor) => successor.round_trip * ROUND_TRIPS,
            None => Duration::ZERO,
        };
        // Without fast fail-over, only votes keep the other members from starting an election.
        if !cx.settings.fast_failover {
            network_delay = network_delay.min(base_delay);
        }
        base_delay + network_delay
    }

    /// Whether queued requests have to wait.
    pub(super) const fn holds_requests(&self) -> bool {
        self.successor.is_some() || self.is_outbidding
    }

    pub(super) const fn needs_vote(&self) -> bool {
        self.needs_vote
    }

    pub(super) const fn request_vote(&mut self) {
        self.needs_vote = true;
    }

    pub(super) const fn on_proposal(&mut self) {
        self.needs_vote = false;
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let Some(successor) = &self.successor else { return self.catch_up.as_ref().map(CatchUp::deadline) };
        Some(match successor.repeats_at {
            Some(repeats_at) => repeats_at.min(successor.gives_up_at),
            None => successor.gives_up_at,
        })
    }

    pub(super) fn role_changed(&mut self) {
        self.catch_up = None;
        self.successor = None;
        self.claims.role_changed();
        self.is_outbidding = false;
        self.needs_vote = false;
    }

    pub(super) const fn name_successor(&mut self, member: MemberId, cause: Cause) {
        self.request = Some(HandoverRequest { successor: member, cause });
    }

    pub(super) const fn is_requested(&self) -> bool {
        self.request.is_some()
    }

    pub(super) const fn take_request(&mut self) -> Option<HandoverRequest> {
        self.request.take()
    }

    pub(super) fn note_successor(&mut self, cx: &Context, member: MemberId) {
        self.announced_successor = Some(AnnouncedSuccessor { term: cx.term(), member });
    }

    /// Returns how long this replica delays its election if the primary has named another member as
    /// successor. The delay lets the successor win, because simultaneous candidates can hold each other
    /// up [V7-57].
    pub(super) fn successors_head_start(&self, cx: &Context) -> Option<Duration> {
        let AnnouncedSuccessor { term, member } = self.announced_successor?;
        let is_other_voter = cx.is_voter(member) && member != cx.settings.member;
        if term != cx.term() || !is_other_voter {
            return None;
        }
        Some((TRANSFER_TIMEOUT / 2).min(cx.election_delay / 2) + cx.stagger(member))
    }

    pub(super) fn may_begin(&self, cx: &Context, proposer: &Proposer, member: MemberId) -> bool {
        proposer.leads(cx) && !self.holds_requests() && cx.is_full_voter(member)
    }

    /// Lets `member` catch up. A repeated order prolongs the wait, and one for another member replaces it.
    pub(super) fn begin_catch_up(&mut self, cx: &Context, member: MemberId, cause: Cause) {
        match &mut self.catch_up {
            Some(catch_up) if catch_up.member == member => {
                (catch_up.ordered_at, catch_up.cause) = (cx.now, cause)
            }
            _ => self.catch_up = Some(CatchUp::new(cx, member, cause)),
        }
    }

    /// Handles a member's answer to a heartbeat. Returns the cause of the handover if that member is the
    /// successor, and has caught up.
    pub(super) fn on_report(
        &mut self,
        cx: &Context,
        member: MemberId,
        response: &HeartbeatResponse,
    ) -> Option<Cause> {
        let catch_up = self.catch_up.as_mut().filter(|catch_up| catch_up.member == member)?;
        catch_up.on_report(cx, response).then_some(catch_up.cause)
    }

    /// Holds back the requests, so that `member` can take over.
    pub(super) fn hold(&mut self, cx: &Context, member: MemberId, cause: Cause, round_trip: Duration) {
        tracing::info!(%member, "leadership is handed over");
        let round_trip = round_trip.min(MAX_ROUND_TRIP);
        let gives_up_at = cx.now + TRANSFER_TIMEOUT + round_trip * ROUND_TRIPS;
        // A member does not acknowledge the votes that it has fetched, so it may need another vote.
        if !cx.has_recent_ack(member) {
            self.needs_vote = true;
        }
        if cause == Cause::Restart {
            self.claims.await_restart(cx);
        }
        self.catch_up = None;
        self.successor = Some(Successor {
            member,
            cause,
            gives_up_at,
            round_trip,
            take_over_for: None,
            first_take_over_at: cx.now,
            repeats_at: None,
        });
    }

    /// Starts to raise this primary's ballot above the ballot that a member has promised. Returns false if
    /// that is not allowed now.
    pub(super) fn begin_outbidding(&mut self, cx: &Context, proposer: &Proposer) -> bool {
        let is_serving = proposer.takes_writes(cx) && proposer.is_established(cx) && !self.holds_requests();
        if !is_serving || cx.now < self.may_outbid_at {
            return false;
        }
        self.is_outbidding = true;
        self.needs_vote = true;

        let max_pause = cx.election_delay * MAX_OUTBID_PAUSE_DELAYS;
        let has_outbid_recently = cx.now.since(self.may_outbid_at) < max_pause;
        self.outbid_pause = if has_outbid_recently {
            (self.outbid_pause * 2).clamp(cx.election_delay, max_pause)
        } else {
            cx.election_delay
        };
        true
    }

    /// Called when the first vote of a term is chosen. Starts the pause before this primary may raise its
    /// ballot again.
    pub(super) fn on_established(&mut self, cx: &Context) {
        self.may_outbid_at = cx.now + self.outbid_pause;
    }

    /// Whether the primary may now send a Prepare to raise its ballot above the ballot that a member has
    /// promised.
    pub(super) fn may_outbid(&self, proposer: &Proposer) -> bool {
        self.is_outbidding && !self.needs_vote && !proposer.has_votes_in_flight()
    }

    /// Advances the handover. A secondary with a claim to the lead asks for it. A primary either
    /// tells its successor to take over, or abandons the handover.
    pub(super) fn advance(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        proposer: &Proposer,
        checkpoints: &Checkpointing,
    ) {
        if cx.role == Role::Secondary {
            self.claims.follow(cx, out, checkpoints);
        }
        // Stop raising the ballot if the primary is draining (accepts no more requests). Raising it needs an
        // empty vote, which a draining primary never proposes, so the queued requests would be blocked for
        // ever.
        if proposer.is_draining() {
            self.is_outbidding = false;
        }
        self.advance_catch_up(cx);
        self.advance_hold(cx, out, proposer);
    }

    /// Runs the timers of the first phase, in which the successor applies its backlog while the writes
    /// continue.
    fn advance_catch_up(&mut self, cx: &Context) {
        if let Some(catch_up) = &mut self.catch_up {
            if cx.now >= catch_up.gives_up_at() {
                let member = catch_up.member;
                tracing::warn!(%member, "this member has not taken over: it is down, saves, or has not applied its backlog in time");
                self.catch_up = None;
            } else if is_due(catch_up.releases_throttle_at(), cx.now) {
                catch_up.throttle = None;
            }
        }
    }

    /// Runs the second phase, in which the requests are held back until the successor has every vote and
    /// takes over.
    fn advance_hold(&mut self, cx: &Context, out: &mut Emitter, proposer: &Proposer) {
        let Some(successor) = &mut self.successor else { return };
        let is_repeat_due = successor.repeats_at.take_if(|at| *at <= cx.now).is_some();
        let member = successor.member;
        let newest = cx.accepted.position();
        let acknowledged = cx.peers.get(&member).and_then(|peer| peer.vote).map(|vote| vote.decree);
        if cx.now >= successor.gives_up_at {
            // The `TakeOver` message may still be in transit, so invalidate it by proposing another vote.
            self.successor = None;
            self.needs_vote = true;
            tracing::warn!(%member, "this member has not taken over: it is busy or frozen, or declines to lead");
        } else if !proposer.has_votes_in_flight() && acknowledged == Some(newest.decree) {
            successor.send_take_over(cx, out, is_repeat_due);
        }
    }
}
