//! Leadership goes to a named member: the primary proposes no request until that member has every vote, and then tells it to start
//! an election. The election is an ordinary one, so nothing here can affect what is chosen.
//!
//! A primary also hands over to itself, when a member refuses its votes because of a higher promise. It first gets one more vote chosen.
//! That proves that the owner of the promise has not won, so the new ballot deposes nobody.

use std::time::Duration;

use super::checkpointing::Checkpointing;
use super::context::{Context, Role, Term};
use super::effect::Destination;
use super::emitter::Emitter;
use super::prng::Prng;
use super::proposer::Proposer;
use crate::types::{Instant, MemberId, MemberSet, Node, Position};
use crate::wire::{Named, checksum};

/// The longest time for which requests wait for a successor.
pub(super) const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);
/// The longest pause between two higher ballots, in election delays.
const LONGEST_PAUSE: u32 = 8;
/// A preferred member asks for leadership when it has followed one primary for this long, and again after each further minute.
const STEADY: Duration = Duration::from_secs(10);
const ASK_AGAIN: Duration = Duration::from_secs(60);
/// A request may hold up the clients, so a member that is preferred only by its hash doubles the pause with each one, up to this.
const LONGEST_BACK_OFF: Duration = Duration::from_secs(640);

#[derive(Debug, Default)]
pub(super) struct Handover {
    /// The member that an operator has named since the last turn.
    wanted: Option<MemberId>,
    successor: Option<Successor>,
    /// This primary prepares again as soon as its votes are chosen.
    outbids: bool,
    /// A member may report wrongly, so each new term first serves for a pause. That doubles while the refusals continue.
    outbids_after: Instant,
    pause: Duration,
    /// A vote has to follow, even an empty one.
    needs_vote: bool,
    /// When this replica next asks for leadership, if its settings prefer it.
    asks_at: Option<Instant>,
    /// When it has last asked because of its hash, and the pause after that.
    asked: Option<(Instant, Duration)>,
    /// When an operator had it take over, as long as that election or the term from it lasts.
    named_at: Option<Instant>,
    /// The member that the primary of this term has named when it gave up its leadership.
    heir: Option<(Term, MemberId)>,
}

/// The voting member with the highest hash. The members of each set have their own addresses, so the sets choose independently. A
/// change of the members moves the choice only to a member that joins, or from one that leaves.
pub(super) fn spread_primary(members: &MemberSet) -> Option<MemberId> {
    let hash = |node: &&Node| {
        let entry =
            [node.id.as_bytes(), &node.ip.octets(), &node.rsl_port.to_le_bytes(), &node.host_name].concat();
        // A checksum alone is linear, so similar sets would choose alike.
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
    /// The newest vote when it was last told to take over.
    told: Option<Position>,
}

impl Handover {
    /// Whether queued requests have to wait.
    pub(super) const fn holds_requests(&self) -> bool {
        self.successor.is_some() || self.outbids
    }

    pub(super) const fn needs_vote(&self) -> bool {
        self.needs_vote
    }

    pub(super) const fn on_proposal(&mut self) {
        self.needs_vote = false;
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.successor.as_ref().map(|successor| successor.until)
    }

    pub(super) const fn role_changed(&mut self) {
        (self.successor, self.asks_at, self.outbids, self.needs_vote) = (None, None, false, false);
    }

    pub(super) const fn name_successor(&mut self, member: MemberId) {
        self.wanted = Some(member);
    }

    pub(super) const fn is_requested(&self) -> bool {
        self.wanted.is_some()
    }

    pub(super) const fn take_named(&mut self) -> Option<MemberId> {
        self.wanted.take()
    }

    pub(super) fn note_successor(&mut self, cx: &Context, member: MemberId) {
        self.heir = Some((cx.term(), member));
    }

    /// How long this replica leaves the election to the member that its primary has named. Candidates that stand at the same moment
    /// can keep each other waiting [V7-57].
    pub(super) fn head_start(&self, cx: &Context) -> Option<Duration> {
        let (_, heir) = self
            .heir
            .filter(|(term, heir)| *term == cx.term() && cx.is_voter(*heir) && *heir != cx.settings.member)?;
        Some((TRANSFER_TIMEOUT / 2).min(cx.election_delay / 2) + cx.stagger(heir))
    }

    /// The primary has told this replica to take over. Unless spreading explains that, an operator has wanted it.
    pub(super) fn on_named(&mut self, cx: &Context) {
        self.named_at = Some(cx.now).filter(|_| !is_spread_primary(cx));
    }

    /// Whether this primary hands over to a member that says that it is preferred. Spreading does not undo a transfer, and two
    /// members that both take themselves for preferred do not alternate.
    pub(super) fn yields_to_preferred(&self, cx: &Context) -> bool {
        let stays = cx.settings.spreads_primaries && (self.named_at.is_some() || is_spread_primary(cx));
        !cx.settings.prefers_to_lead && !stays
    }

    /// Asks for leadership if this secondary is preferred, has followed for long enough, and could serve at once.
    fn ask_if_preferred(&mut self, cx: &Context, out: &mut Emitter, checkpoints: &Checkpointing) {
        let asks_at = *self.asks_at.get_or_insert(cx.now + STEADY);
        if cx.now < asks_at || cx.is_refuted || cx.passed.0 - cx.executed.0 > 1 || checkpoints.is_saving() {
            return;
        }
        if cx.settings.prefers_to_lead {
            self.asks_at = Some(cx.now + ASK_AGAIN);
            return out.ask_for_leadership(cx, Named::PreferredTransferRequest);
        }
        self.asks_at = Some(cx.now + STEADY);
        let last = self.asked.filter(|(at, _)| cx.now.since(*at) < 2 * LONGEST_BACK_OFF);
        if last.is_none_or(|(at, pause)| cx.now >= at + pause) && is_spread_primary(cx) {
            self.asked = Some((cx.now, LONGEST_BACK_OFF.min(2 * last.map_or(STEADY, |(_, pause)| pause))));
            out.ask_for_leadership(cx, Named::PreferredTransferRequest);
        }
    }

    /// Returns true if this primary begins to transfer its leadership to `member`.
    pub(super) fn begin(&mut self, cx: &Context, proposer: &Proposer, member: MemberId) -> bool {
        let begins =
            proposer.leads(cx) && !self.holds_requests() && cx.is_voter(member) && cx.follows(member);
        if begins {
            tracing::info!(%member, "leadership is handed over");
            self.successor = Some(Successor { member, until: cx.now + TRANSFER_TIMEOUT, told: None });
        }
        begins
    }

    /// Returns true if this primary begins to outbid a promise.
    pub(super) fn begin_outbidding(&mut self, cx: &Context, proposer: &Proposer) -> bool {
        let serves = proposer.takes_writes(cx) && proposer.is_established(cx) && !self.holds_requests();
        let begins = serves && cx.now >= self.outbids_after;
        if begins {
            let longest = cx.election_delay * LONGEST_PAUSE;
            let last = if cx.now.since(self.outbids_after) < longest { self.pause } else { Duration::ZERO };
            (self.outbids, self.needs_vote, self.pause) =
                (true, true, (last * 2).clamp(cx.election_delay, longest));
        }
        begins
    }

    /// The first vote of a term is chosen.
    pub(super) fn on_established(&mut self, cx: &Context) {
        self.outbids_after = cx.now + self.pause;
    }

    /// Whether the higher ballot is due.
    pub(super) fn may_outbid(&self, proposer: &Proposer) -> bool {
        self.outbids && !self.needs_vote && !proposer.has_votes_in_flight()
    }

    /// A preferred secondary asks for leadership; a primary tells its successor to take over, or gives up.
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
        // No empty vote follows the last request, so the queue would wait for ever.
        self.outbids &= !proposer.is_draining();
        let Some(successor) = &mut self.successor else { return };
        let (member, newest) = (successor.member, cx.accepted.position());
        let acknowledged = cx.peers.get(&member).and_then(|peer| peer.vote).map(|vote| vote.decree);
        if cx.now >= successor.until {
            // The request may still be on its way, and the next vote voids it.
            (self.successor, self.needs_vote) = (None, true);
            tracing::warn!(%member, "this member has not taken over: it is busy or frozen, declines to lead, or runs a release that knows no handover");
        } else if !proposer.has_votes_in_flight()
            && acknowledged == Some(newest.decree)
            && successor.told.replace(newest) != Some(newest)
        {
            out.send(cx, Destination::Peer(member), Named::TakeOver(cx.term_header()));
        }
    }
}
