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
use super::pace::Brake;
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
/// Half the time after which a `TakeOver` expires.
const TAKE_OVER_INTERVAL: Duration = Duration::from_millis(250);
/// The longest pause, in election delays, before a primary again raises its ballot above a member's promise.
const LONGEST_PAUSE: u32 = 8;
/// How long a member that is preferred as primary follows the same primary before it asks for leadership.
const STEADY: Duration = Duration::from_secs(10);
/// The delay before a member that is preferred as primary asks for leadership again, if its last request had
/// no effect.
const ASK_AGAIN: Duration = Duration::from_secs(60);
/// The maximum backoff between the requests for leadership that a member sends when `spread_primary` picks it
/// as primary. The backoff doubles after each request, because a handover may delay clients.
const LONGEST_BACK_OFF: Duration = Duration::from_secs(640);

/// Who wants a handover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// An operator or the application. The writes may be slowed for it.
    Ordered,
    /// The library itself. It costs the clients no more than `TRANSFER_TIMEOUT`.
    Automatic,
}

#[derive(Debug, Default)]
pub(super) struct Handover {
    /// The target of a handover that was requested since the last call of the engine. The request comes from
    /// an operator, or from this primary if it falls behind.
    wanted: Option<(MemberId, Cause)>,
    /// The successor while it catches up. It then moves to `successor`.
    catch_up: Option<CatchUp>,
    successor: Option<Successor>,
    /// If true, this primary sends a Prepare with a higher ballot as soon as its votes in flight are
    /// committed.
    outbids: bool,
    /// The earliest time at which this primary may raise its ballot again because a member has refused its
    /// vote. Raising the ballot is rate-limited, because a refusal may be wrong.
    outbids_after: Instant,
    /// How long the primary serves in a new term before it may raise its ballot. The delay doubles while
    /// members keep refusing the primary's votes.
    pause: Duration,
    /// Whether the primary has to propose another vote, even an empty one.
    needs_vote: bool,
    /// When this replica next asks for leadership, if it is preferred as primary.
    asks_at: Option<Instant>,
    /// When this replica last asked to become primary, and how long it waits before asking again. Used only
    /// if `spread_primary` picks this replica as the member that should lead.
    asked: Option<(Instant, Duration)>,
    /// When this replica was told to take over on an operator's order. It stays set during that election and
    /// the resulting term.
    named_at: Option<Instant>,
    /// The term of a primary that stepped down, and the member that it named as its successor.
    heir: Option<(Term, MemberId)>,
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

#[derive(Debug)]
struct Successor {
    member: MemberId,
    until: Instant,
    /// The time that the successor has taken to answer a heartbeat. It is zero in an automatic handover.
    round_trip: Duration,
    /// This primary's newest vote when it last sent `TakeOver`, and when it first sent one for that vote.
    told: Option<(Position, Instant)>,
    /// When `TakeOver` is sent again. That keeps it valid until a distant successor has ended its status
    /// round.
    repeats_at: Option<Instant>,
}

impl Successor {
    /// Sends `TakeOver` once for each newest vote, and repeats it for the length of one round trip.
    fn tell(&mut self, cx: &Context, out: &mut Emitter, is_repeat_due: bool) {
        let newest = cx.accepted.position();
        let first_at = match self.told {
            Some((position, _)) if position == newest && !is_repeat_due => return,
            Some((position, at)) if position == newest => at,
            _ => cx.now,
        };
        self.told = Some((newest, first_at));
        let next_at = cx.now + TAKE_OVER_INTERVAL;
        self.repeats_at = (next_at <= first_at + self.round_trip).then_some(next_at);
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
    pub(super) fn brake(&self) -> Option<Brake> {
        self.catch_up.as_ref()?.brake
    }

    /// Charges the throttling for a vote, which is either from the queue or empty.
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
        let usual = cx.election_delay / 4;
        let travel = self.successor.as_ref().map_or(Duration::ZERO, |next| next.round_trip * ROUND_TRIPS);
        // Without fast fail-over, only votes keep the other members from starting an election.
        usual + if cx.settings.fast_failover { travel } else { travel.min(usual) }
    }

    /// Whether queued requests have to wait.
    pub(super) const fn holds_requests(&self) -> bool {
        self.successor.is_some() || self.outbids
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
        match &self.successor {
            Some(Successor { until, repeats_at, .. }) => Some(repeats_at.map_or(*until, |at| at.min(*until))),
            None => self.catch_up.as_ref().map(CatchUp::deadline),
        }
    }

    pub(super) fn role_changed(&mut self) {
        self.catch_up = None;
        self.successor = None;
        self.asks_at = None;
        self.outbids = false;
        self.needs_vote = false;
    }

    pub(super) const fn name_successor(&mut self, member: MemberId, cause: Cause) {
        self.wanted = Some((member, cause));
    }

    pub(super) const fn is_requested(&self) -> bool {
        self.wanted.is_some()
    }

    pub(super) const fn take_named(&mut self) -> Option<(MemberId, Cause)> {
        self.wanted.take()
    }

    pub(super) fn note_successor(&mut self, cx: &Context, member: MemberId) {
        self.heir = Some((cx.term(), member));
    }

    /// Returns how long this replica delays its election if the primary has named another member as
    /// successor. The delay lets the successor win, because simultaneous candidates can hold each other
    /// up [V7-57].
    pub(super) fn head_start(&self, cx: &Context) -> Option<Duration> {
        let (_, heir) = self
            .heir
            .filter(|(term, heir)| *term == cx.term() && cx.is_voter(*heir) && *heir != cx.settings.member)?;
        Some((TRANSFER_TIMEOUT / 2).min(cx.election_delay / 2) + cx.stagger(heir))
    }

    /// Records when the primary told this replica to take over, which counts as an operator's order. Nothing
    /// is recorded if the automatic choice of a primary (`spread_primary`) is this replica anyway.
    pub(super) fn on_named(&mut self, cx: &Context) {
        self.named_at = (!is_spread_primary(cx)).then_some(cx.now);
    }

    /// Returns true if this primary hands over to a member that asks for leadership as the preferred primary.
    /// This primary refuses if it is preferred too, so that leadership does not bounce between the two. It
    /// also refuses if an operator chose it, so that the automatic spreading of primaries over machines does
    /// not undo that choice.
    pub(super) fn yields_to_preferred(&self, cx: &Context) -> bool {
        let stays = cx.settings.spreads_primaries && (self.named_at.is_some() || is_spread_primary(cx));
        !cx.settings.prefers_to_lead && !stays
    }

    /// Requests leadership if this secondary is the preferred primary, has followed the current primary for
    /// long enough, and could serve at once.
    fn ask_if_preferred(&mut self, cx: &Context, out: &mut Emitter, checkpoints: &Checkpointing) {
        let asks_at = *self.asks_at.get_or_insert(cx.now + STEADY);
        if cx.now < asks_at || cx.is_refuted || cx.passed.0 - cx.executed.0 > 1 || checkpoints.is_saving() {
            return;
        }
        if cx.settings.prefers_to_lead {
            self.asks_at = Some(cx.now + ASK_AGAIN);
            return out.ask_for_leadership(cx, Named::PreferredTransferRequest);
        }
        // The member that `spread_primary` picks asks with a growing backoff, which it forgets after a while.
        self.asks_at = Some(cx.now + STEADY);
        let last = self.asked.filter(|(at, _)| cx.now.since(*at) < 2 * LONGEST_BACK_OFF);
        if last.is_none_or(|(at, pause)| cx.now >= at + pause) && is_spread_primary(cx) {
            self.asked = Some((cx.now, LONGEST_BACK_OFF.min(2 * last.map_or(STEADY, |(_, pause)| pause))));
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
        self.catch_up
            .as_mut()
            .is_some_and(|catch_up| catch_up.member == member && catch_up.on_report(cx, response))
    }

    /// Holds back the requests, so that `member` can take over.
    pub(super) fn hold(&mut self, cx: &Context, member: MemberId, round_trip: Duration) {
        tracing::info!(%member, "leadership is handed over");
        let round_trip = round_trip.min(MAX_ROUND_TRIP);
        let until = cx.now + TRANSFER_TIMEOUT + round_trip * ROUND_TRIPS;
        // A member does not acknowledge the votes that it has fetched.
        self.needs_vote |= !cx.follows(member);
        self.catch_up = None;
        self.successor = Some(Successor { member, until, round_trip, told: None, repeats_at: None });
    }

    /// Starts to raise this primary's ballot above the ballot that a member has promised. Returns false if
    /// that is not allowed now.
    pub(super) fn begin_outbidding(&mut self, cx: &Context, proposer: &Proposer) -> bool {
        let serves = proposer.takes_writes(cx) && proposer.is_established(cx) && !self.holds_requests();
        let begins = serves && cx.now >= self.outbids_after;
        if begins {
            let longest = cx.election_delay * LONGEST_PAUSE;
            let last = if cx.now.since(self.outbids_after) < longest { self.pause } else { Duration::ZERO };
            self.outbids = true;
            self.needs_vote = true;
            self.pause = (last * 2).clamp(cx.election_delay, longest);
        }
        begins
    }

    /// Called when the first vote of a term is chosen. Starts the pause before this primary may raise its
    /// ballot again.
    pub(super) fn on_established(&mut self, cx: &Context) {
        self.outbids_after = cx.now + self.pause;
    }

    /// Whether the primary may now send a Prepare to raise its ballot above the ballot that a member has
    /// promised.
    pub(super) fn may_outbid(&self, proposer: &Proposer) -> bool {
        self.outbids && !self.needs_vote && !proposer.has_votes_in_flight()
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
            self.named_at.take_if(|at| cx.now.since(*at) >= TRANSFER_TIMEOUT);
            if cx.settings.prefers_to_lead || cx.settings.spreads_primaries {
                self.ask_if_preferred(cx, out, checkpoints);
            }
        }
        // Stop raising the ballot if the primary is draining (accepts no more requests). Raising it needs an
        // empty vote, which a draining primary never proposes, so the queued requests would be blocked for
        // ever.
        self.outbids &= !proposer.is_draining();
        // First phase: the successor applies its backlog while the writes continue.
        if let Some(catch_up) = &mut self.catch_up {
            if cx.now >= catch_up.gives_up_at() {
                let member = catch_up.member;
                tracing::warn!(%member, "this member has not taken over: it is down, saves, or has not applied its backlog in time");
                self.catch_up = None;
            } else if is_due(catch_up.releases_brake_at(), cx.now) {
                catch_up.brake = None;
            }
        }
        // Second phase: the requests are held back until the successor has every vote and takes over.
        let Some(successor) = &mut self.successor else { return };
        let is_repeat_due = successor.repeats_at.take_if(|at| *at <= cx.now).is_some();
        let member = successor.member;
        let newest = cx.accepted.position();
        let acknowledged = cx.peers.get(&member).and_then(|peer| peer.vote).map(|vote| vote.decree);
        if cx.now >= successor.until {
            // The `TakeOver` message may still be in transit, so invalidate it by proposing another vote.
            self.successor = None;
            self.needs_vote = true;
            tracing::warn!(%member, "this member has not taken over: it is busy or frozen, declines to lead, or runs a release that knows no handover");
        } else if !proposer.has_votes_in_flight() && acknowledged == Some(newest.decree) {
            successor.tell(cx, out, is_repeat_due);
        }
    }
}
