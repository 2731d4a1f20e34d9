//! Moves the lead to the member that the settings prefer [V7-71].
//!
//! A secondary with a *claim* asks its primary for a handover, and the primary decides. A higher priority is
//! the best claim. Between equal priorities, `preferred_primary` or `spread_primaries` can give one.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{TRANSFER_TIMEOUT, UNORDERED};
use crate::engine::checkpointing::Checkpointing;
use crate::engine::context::{Context, Term};
use crate::engine::effect::Destination;
use crate::engine::emitter::Emitter;
use crate::engine::prng::Prng;
use crate::engine::rank::Rank;
use crate::types::{Instant, MemberId, MemberSet, Node, RareBranch};
use crate::wire::{Header, Named, checksum};

/// How long a member with a higher priority is ready under the same primary before it asks.
const READY_TIME: Duration = Duration::from_secs(3);
/// It waits this much longer for each rank above its own, so that the lead moves only once. It also repeats
/// its request this often.
const TURN: Duration = Duration::from_secs(1);
/// How long a preferred member follows the same primary before it asks.
const STABLE_PRIMARY_TIME: Duration = Duration::from_secs(10);
/// The delay before a preferred member asks again, if its last request had no effect.
const PREFERRED_RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// The first pause between two handovers to the same member for its priority.
const FIRST_BACKOFF: Duration = Duration::from_secs(2);
/// The longest pause between two attempts. It grows, because a handover may delay clients.
const MAX_BACKOFF: Duration = Duration::from_secs(640);
/// A member that has led for this long no longer counts as failing.
const PROVEN_TIME: Duration = Duration::from_secs(30);
/// How long a member that has handed over for its restart claims nothing. It is the default time that
/// `rsl roll` gives to a restart.
const RESTART_TIME: Duration = Duration::from_secs(600);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Claim {
    Priority,
    Preferred,
    Spread,
}

/// The last attempt to move the lead to a member.
#[derive(Clone, Copy, Debug)]
struct Attempt {
    at: Instant,
    /// The pause before the next attempt.
    backoff: Duration,
}

impl Attempt {
    /// The attempt that follows `last`, or `None` if it is too early. The pause doubles, and is forgotten
    /// after a while.
    fn after(last: Option<Attempt>, now: Instant, first_backoff: Duration) -> Option<Attempt> {
        let backoff = match last.filter(|last| now.since(last.at) < 2 * MAX_BACKOFF) {
            Some(last) if now < last.at + last.backoff => return None,
            Some(last) => MAX_BACKOFF.min(2 * last.backoff),
            None => first_backoff,
        };
        Some(Attempt { at: now, backoff })
    }
}

#[derive(Debug, Default)]
pub(in crate::engine) struct LeadClaims {
    is_ready: bool,
    /// This secondary's claim, and when it next asks.
    next_request: Option<(Claim, Instant)>,
    last_spread_request: Option<Attempt>,
    /// The handovers that this replica has made for a priority. The successor cannot count them itself,
    /// because it may fail by ending its process.
    handovers: BTreeMap<MemberId, Attempt>,
    /// When this replica was told to take over on an operator's order. It stays set during that election and
    /// the resulting term.
    ordered_to_lead_at: Option<Instant>,
    /// The term whose primary this replica has asked to hand over for a restart. A primary of release 2.0.0
    /// takes that for an ordinary order.
    relieved_term: Option<Term>,
    /// Until then, this replica expects its own restart. The new process knows nothing of that, and so claims
    /// the lead at once.
    awaits_restart_until: Instant,
}

/// The member that should lead when primaries are spread over machines: the full voter with the highest hash
/// of its id and address. The members of each set have their own addresses, so different sets choose
/// independently. A change of the members alters the choice only if the chosen member leaves, or if a new
/// member has a higher hash.
pub(in crate::engine) fn spread_primary(members: &MemberSet) -> Option<MemberId> {
    let hash = |node: &&Node| {
        let entry =
            [node.id.as_bytes(), &node.ip.octets(), &node.rsl_port.to_le_bytes(), &node.host_name].concat();
        // Scramble the checksum with the PRNG, because the checksum is a linear function. Otherwise sets with
        // similar addresses would all pick the same member.
        (Prng::new(checksum(&entry)).next_u64(), node.id)
    };
    members.full_voters().max_by_key(hash).map(|node| node.id)
}

fn is_spread_primary(cx: &Context) -> bool {
    spread_primary(&cx.configuration.members) == Some(cx.settings.member)
}

impl LeadClaims {
    pub(in crate::engine) const fn set_ready(&mut self, is_ready: bool) {
        self.is_ready = is_ready;
    }

    pub(super) const fn role_changed(&mut self) {
        self.next_request = None;
    }

    /// Records whether an operator has ordered the take-over that the primary asks for with this header.
    pub(in crate::engine) fn on_take_over(&mut self, cx: &Context, take_over: &Header) {
        let is_ordered = take_over.payload != UNORDERED && self.relieved_term != Some(cx.term());
        self.ordered_to_lead_at = is_ordered.then_some(cx.now);
    }

    /// Records whether this replica asks for the lead only because its primary is to be restarted.
    pub(in crate::engine) fn on_order(&mut self, cx: &Context, is_for_restart: bool) {
        self.relieved_term = is_for_restart.then(|| cx.term());
    }

    /// Keeps this replica from taking the lead back just before it is stopped.
    pub(super) fn await_restart(&mut self, cx: &Context) {
        self.awaits_restart_until = cx.now + RESTART_TIME;
    }

    /// Records that an operator has named this replica, which leads already.
    pub(in crate::engine) const fn keep_lead(&mut self, cx: &Context) {
        self.ordered_to_lead_at = Some(cx.now);
    }

    /// Decides whether this primary hands over to the sender of `request`. Its payload is the priority that
    /// the sender relies on, or 0 for the other claims.
    pub(in crate::engine) fn yields_to(&mut self, cx: &Context, request: &Header) -> bool {
        let member = request.member;
        let is_ordered = self.ordered_to_lead_at.is_some();
        if request.payload == 0 {
            // If both are preferred, the lead must not bounce between them.
            let was_chosen = cx.settings.spreads_primaries && (is_ordered || is_spread_primary(cx));
            return cx.rank_of(member) >= cx.own_rank() && !cx.settings.prefers_to_lead && !was_chosen;
        }
        if is_ordered || request.payload <= u64::from(cx.priority_of(cx.settings.member)) {
            return false;
        }
        let Some(attempt) = Attempt::after(self.handovers.get(&member).copied(), cx.now, FIRST_BACKOFF)
        else {
            RareBranch::PutOffFailingMember.reached();
            return false;
        };
        RareBranch::YieldedToHigherRank.reached();
        self.handovers.retain(|known, _| cx.peers.contains_key(known));
        self.handovers.insert(member, attempt);
        true
    }

    /// Runs at a secondary, and asks for the lead when that is due.
    pub(super) fn follow(&mut self, cx: &Context, out: &mut Emitter, checkpoints: &Checkpointing) {
        // An order to take over lapses if this replica is still a secondary after the handover's timeout.
        self.ordered_to_lead_at.take_if(|at| cx.now.since(*at) >= TRANSFER_TIMEOUT);
        if cx.priorities.is_empty() && !cx.settings.prefers_to_lead && !cx.settings.spreads_primaries {
            return;
        }
        let primary = cx.promised.member;
        if self.handovers.get(&primary).is_some_and(|attempt| cx.now.since(attempt.at) >= PROVEN_TIME)
            && cx.accepted.ballot() == cx.promised
        {
            self.handovers.remove(&primary);
        }

        let claim = self.claim(cx).filter(|_| cx.now >= self.awaits_restart_until);
        if self.next_request.map(|(claim, _)| claim) != claim {
            self.next_request = claim.map(|claim| (claim, cx.now + first_wait(cx, claim)));
        }
        let Some((claim, due_at)) = self.next_request else { return };
        let unapplied_decrees = cx.passed.0 - cx.executed.0;
        if cx.now < due_at || cx.is_refuted || unapplied_decrees > 1 || checkpoints.is_saving() {
            return;
        }

        let (payload, pause) = match claim {
            Claim::Priority => (cx.priority_of(cx.settings.member).into(), TURN),
            Claim::Preferred => (0, PREFERRED_RETRY_INTERVAL),
            Claim::Spread => (0, STABLE_PRIMARY_TIME),
        };
        self.next_request = Some((claim, cx.now + pause));
        let asks = claim != Claim::Spread || self.begin_spread_request(cx);
        if asks && cx.is_voting && cx.peers.contains_key(&primary) {
            let request = Named::PreferredTransferRequest(Header { payload, ..cx.term_header() });
            out.send(cx, Destination::Peer(primary), request);
        }
    }

    fn claim(&self, cx: &Context) -> Option<Claim> {
        let (own, of_primary) = (cx.own_rank(), cx.rank_of(cx.promised.member));
        // A witness steps down by itself.
        if own < of_primary || own == Rank::Witness || of_primary == Rank::Witness {
            None
        } else if own > of_primary {
            self.is_ready.then_some(Claim::Priority)
        } else if cx.settings.prefers_to_lead {
            Some(Claim::Preferred)
        } else {
            cx.settings.spreads_primaries.then_some(Claim::Spread)
        }
    }

    /// Whether [`spread_primary`] picks this replica, and the pause after its last request is over.
    fn begin_spread_request(&mut self, cx: &Context) -> bool {
        let attempt = Attempt::after(self.last_spread_request, cx.now, 2 * STABLE_PRIMARY_TIME);
        let attempt = attempt.filter(|_| is_spread_primary(cx));
        self.last_spread_request = attempt.or(self.last_spread_request);
        attempt.is_some()
    }
}

/// How long a secondary has its claim before it first asks.
fn first_wait(cx: &Context, claim: Claim) -> Duration {
    match claim {
        Claim::Priority if cx.rank_of(cx.promised.member) == Rank::LAST => Duration::ZERO,
        Claim::Priority => READY_TIME + TURN * cx.ranks_above(),
        Claim::Preferred | Claim::Spread => STABLE_PRIMARY_TIME,
    }
}
