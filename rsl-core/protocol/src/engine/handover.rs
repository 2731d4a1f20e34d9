//! Handover: the primary transfers its leadership to a named member, the successor. The primary holds back
//! requests until the successor has every vote, and then tells the successor to start an election. The
//! election is an ordinary one, so a handover cannot affect what is chosen. If an operator has ordered the
//! handover, the successor first [catches up](catch_up) while the writes continue.
//!
//! A primary also hands over to itself when a member refuses its votes because of a higher promise: it
//! *outbids* that promise with a new ballot. The primary first gets one more vote chosen. That vote proves
//! that the owner of the promised ballot has not won, so the new ballot deposes no other primary.

mod catch_up;

use std::time::Duration;

use self::catch_up::CatchUp;
pub(super) use self::catch_up::REPORT_INTERVAL;
use super::checkpointing::Checkpointing;
use super::context::{Context, Role, Term, is_due};
use super::effect::Destination;
use super::emitter::Emitter;
use super::pace::Throttle;
use super::prng::Prng;
use super::proposer::Proposer;
use crate::types::{Decree, Instant, MemberId, MemberSet, Node, Position};
use crate::wire::{HeartbeatResponse, Named, checksum};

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
/// How long a member that is preferred as primary follows the same primary before it asks for leadership.
const STABLE_PRIMARY_TIME: Duration = Duration::from_secs(10);
/// The delay before a member that is preferred as primary asks for leadership again, if its last request had
/// no effect.
const PREFERRED_RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// The maximum backoff between the requests for leadership that a member sends when `spread_primary` picks it
/// as primary. The backoff doubles after each request, because a handover may delay clients.
const MAX_SPREAD_BACKOFF: Duration = Duration::from_secs(640);

/// Who wants a handover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// An operator or the application. The writes may be slowed for it.
    Ordered,
    /// The library itself. It costs the clients no more than `TRANSFER_TIMEOUT`.
    Automatic,
}

/// A handover that an operator has requested, or that this primary wants because it falls behind.
#[derive(Clone, Copy, Debug)]
pub(super) struct HandoverRequest {
    pub(super) successor: MemberId,
    pub(super) cause: Cause,
}

/// A request for leadership by the member that `spread_primary` picks.
#[derive(Clone, Copy, Debug)]
struct SpreadRequest {
    sent_at: Instant,
    /// How long the member waits before it asks again.
    backoff: Duration,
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
    /// When this replica next asks for leadership, if it is preferred as primary.
    asks_to_lead_at: Option<Instant>,
    last_spread_request: Option<SpreadRequest>,
    /// When this replica was told to take over on an operator's order. It stays set during that election and
    /// the resulting term.
    ordered_to_lead_at: Option<Instant>,
    announced_successor: Option<AnnouncedSuccessor>,
}

/// The member that should lead when primaries are spread over machines: the voter with the highest hash of
/// its id and address. The members of each set have their own addresses, so different sets choose
/// independently. A change of the members alters the choice only if the chosen member leaves, or if a new
/// member has a higher hash.
pub(super) fn spread_primary(members: &MemberSet) -> Option<MemberId> {
    let hash = |node: &&Node| {
        let entry =
            [node.id.as_bytes(), &node.ip.octets(), &node.rsl_port.to_le_bytes(), &node.host_name].concat();
        // Scramble the checksum with the PRNG, because the checksum is a linear function. Otherwise sets with
        // similar addresses would all pick the same member.
        (Prng::new(checksum(&entry)).next_u64(), node.id)
    };
    members.voters().max_by_key(hash).map(|node| node.id)
}

fn is_spread_primary(cx: &Context) -> bool {
    spread_primary(&cx.configuration.members) == Some(cx.settings.member)
}

/// The member for which the primary holds back requests, in the second phase of a handover.
#[derive(Debug)]
struct Successor {
    member: MemberId,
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
        out.send(cx, Destination::Peer(self.member), Named::TakeOver(cx.term_header()));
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
        self.asks_to_lead_at = None;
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

    /// Records when the primary told this replica to take over, which counts as an operator's order. Nothing
    /// is recorded if the automatic choice of a primary (`spread_primary`) is this replica anyway.
    pub(super) fn on_take_over(&mut self, cx: &Context) {
        self.ordered_to_lead_at = if is_spread_primary(cx) { None } else { Some(cx.now) };
    }

    /// Returns true if this primary hands over to a member that asks for leadership as the preferred primary.
    /// This primary refuses if it is preferred too, so that leadership does not bounce between the two. It
    /// also refuses if an operator chose it, so that the automatic spreading of primaries over machines does
    /// not undo that choice.
    pub(super) fn yields_to_preferred(&self, cx: &Context) -> bool {
        if cx.settings.prefers_to_lead {
            return false;
        }
        if !cx.settings.spreads_primaries {
            return true;
        }
        let was_chosen = self.ordered_to_lead_at.is_some() || is_spread_primary(cx);
        !was_chosen
    }

    /// Requests leadership if this secondary is the preferred primary, has followed the current primary for
    /// long enough, and could serve at once.
    fn ask_if_preferred(&mut self, cx: &Context, out: &mut Emitter, checkpoints: &Checkpointing) {
        let asks_to_lead_at = *self.asks_to_lead_at.get_or_insert(cx.now + STABLE_PRIMARY_TIME);
        if cx.now < asks_to_lead_at {
            return;
        }
        let unapplied_decrees = cx.passed.0 - cx.executed.0;
        if cx.is_refuted || unapplied_decrees > 1 || checkpoints.is_saving() {
            return;
        }

        if cx.settings.prefers_to_lead {
            self.asks_to_lead_at = Some(cx.now + PREFERRED_RETRY_INTERVAL);
            return out.ask_for_leadership(cx, Named::PreferredTransferRequest);
        }
        self.asks_to_lead_at = Some(cx.now + STABLE_PRIMARY_TIME);
        self.ask_if_spread_primary(cx, out);
    }

    /// Requests leadership if `spread_primary` picks this replica. The requests have a growing backoff, which
    /// is forgotten after a while.
    fn ask_if_spread_primary(&mut self, cx: &Context, out: &mut Emitter) {
        let remembered =
            self.last_spread_request.filter(|last| cx.now.since(last.sent_at) < 2 * MAX_SPREAD_BACKOFF);
        let last_backoff = match remembered {
            Some(last) if cx.now < last.sent_at + last.backoff => return,
            Some(last) => last.backoff,
            None => STABLE_PRIMARY_TIME,
        };
        if is_spread_primary(cx) {
            let backoff = MAX_SPREAD_BACKOFF.min(2 * last_backoff);
            self.last_spread_request = Some(SpreadRequest { sent_at: cx.now, backoff });
            out.ask_for_leadership(cx, Named::PreferredTransferRequest);
        }
    }

    pub(super) fn may_begin(&self, cx: &Context, proposer: &Proposer, member: MemberId) -> bool {
        proposer.leads(cx) && !self.holds_requests() && cx.is_voter(member)
    }

    /// Lets `member` catch up. A repeated order prolongs the wait, and one for another member replaces it.
    pub(super) fn begin_catch_up(&mut self, cx: &Context, member: MemberId) {
        match &mut self.catch_up {
            Some(catch_up) if catch_up.member == member => catch_up.ordered_at = cx.now,
            _ => self.catch_up = Some(CatchUp::new(cx, member)),
        }
    }

    /// Handles a member's answer to a heartbeat. Returns true if it is the successor, and has caught up.
    pub(super) fn on_report(&mut self, cx: &Context, member: MemberId, response: &HeartbeatResponse) -> bool {
        match &mut self.catch_up {
            Some(catch_up) if catch_up.member == member => catch_up.on_report(cx, response),
            Some(_) | None => false,
        }
    }

    /// Holds back the requests, so that `member` can take over.
    pub(super) fn hold(&mut self, cx: &Context, member: MemberId, round_trip: Duration) {
        tracing::info!(%member, "leadership is handed over");
        let round_trip = round_trip.min(MAX_ROUND_TRIP);
        let gives_up_at = cx.now + TRANSFER_TIMEOUT + round_trip * ROUND_TRIPS;
        // A member does not acknowledge the votes that it has fetched, so it may need another vote.
        if !cx.has_recent_ack(member) {
            self.needs_vote = true;
        }
        self.catch_up = None;
        self.successor = Some(Successor {
            member,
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

    /// Advances the handover. A secondary that is preferred as primary asks for leadership. A primary either
    /// tells its successor to take over, or abandons the handover.
    pub(super) fn advance(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        proposer: &Proposer,
        checkpoints: &Checkpointing,
    ) {
        if cx.role == Role::Secondary {
            // An order to take over lapses if this replica is still a secondary after the handover's timeout.
            if self.ordered_to_lead_at.is_some_and(|at| cx.now.since(at) >= TRANSFER_TIMEOUT) {
                self.ordered_to_lead_at = None;
            }
            if cx.settings.prefers_to_lead || cx.settings.spreads_primaries {
                self.ask_if_preferred(cx, out, checkpoints);
            }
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
            tracing::warn!(%member, "this member has not taken over: it is busy or frozen, declines to lead, or runs a release that knows no handover");
        } else if !proposer.has_votes_in_flight() && acknowledged == Some(newest.decree) {
            successor.send_take_over(cx, out, is_repeat_due);
        }
    }
}
