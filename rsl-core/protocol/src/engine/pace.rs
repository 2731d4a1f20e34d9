//! Lets a primary track how many decrees each member has applied. This matters because a successor must apply
//! all committed decrees before it leads.
//!
//! If the primary's own application hangs or falls behind, the primary hands over to a member that has
//! applied more.
//!
//! If every secondary is more than an election delay behind, the primary throttles writes. It proposes one
//! vote for every two decrees that the most advanced secondary applies. Once that secondary has nearly caught
//! up, the limit rises to two votes per applied decree. The limit is removed when it no longer delays any
//! request.

use std::collections::{BTreeMap, VecDeque};

use super::context::Context;
use crate::types::{Decree, Instant, MemberId, RareBranch};

/// While writes are throttled, each proposed vote costs the primary `VOTE` credits. The primary earns credits
/// for each decree that the pace-setting secondary executes: `FAR` if that secondary is far behind, and
/// `NEAR` if it is close.
const VOTE: u64 = 2;
const FAR: u64 = 1;
const NEAR: u64 = 4;

/// The state of write throttling. One secondary sets the pace: each decree that it applies earns the primary
/// credit for further proposals.
#[derive(Clone, Copy, Debug)]
pub(super) struct Brake {
    member: MemberId,
    is_near: bool,
    credit: u64,
}

impl Brake {
    /// Throttles the writes for a member that is far behind.
    pub(super) const fn new(member: MemberId) -> Brake {
        Brake { member, is_near: false, credit: 0 }
    }

    pub(super) const fn earn(&mut self, decrees: u64) {
        let earned = decrees.saturating_mul(if self.is_near { NEAR } else { FAR });
        self.credit = self.credit.saturating_add(earned);
    }

    pub(super) const fn spend(&mut self) {
        self.credit = self.credit.saturating_sub(VOTE);
    }

    pub(super) const fn holds_requests(self) -> bool {
        self.credit < VOTE
    }
}

/// The execution progress of one member.
#[derive(Clone, Copy, Debug, Default)]
struct Execution {
    executed: Decree,
    /// The last time at which the member applied a decree or was idle.
    worked_at: Instant,
}

/// What a primary knows about the execution progress of the members, during one term.
#[derive(Debug, Default)]
pub(super) struct Pace {
    own: Execution,
    /// Whether this primary had decrees left to execute after the last call of the engine.
    was_busy: bool,
    /// The execution progress of each voting member that has reported its last executed decree.
    members: BTreeMap<MemberId, Execution>,
    /// Samples of the primary's last applied decree, one per heartbeat. The samples of the last election
    /// delay are kept, plus one older sample.
    marks: VecDeque<(Instant, Decree)>,
    /// Samples of the last committed decree, one per heartbeat. The samples of the last majority timeout are
    /// kept, plus one older sample.
    backlog: VecDeque<(Instant, Decree)>,
    /// The member that was last asked to take over because this primary applies decrees too slowly.
    asked: Option<MemberId>,
    /// The state of write throttling, or `None` if writes are not throttled.
    brake: Option<Brake>,
}

impl Pace {
    /// Returns true if this primary's execution is stalled while another member is ahead. A member is assumed
    /// to be ahead if it still acknowledges votes but has stopped reporting its progress in this term.
    /// `reports` says whether a member still answers heartbeats.
    pub(super) fn hangs(&mut self, cx: &Context, reports: impl Fn(MemberId) -> bool) -> bool {
        if !self.was_busy || cx.executed != self.own.executed {
            self.own = Execution { executed: cx.executed, worked_at: cx.now };
        }
        self.was_busy = !cx.execution_is_idle();
        self.stands_still(cx)
            && self.members.iter().any(|(member, known)| {
                known.executed > cx.executed || (cx.follows(*member) && !reports(*member))
            })
    }

    /// Returns true if this primary has decrees to apply, but has applied none for a whole majority timeout.
    pub(super) fn stands_still(&self, cx: &Context) -> bool {
        cx.settings.watches_execution
            && self.was_busy
            && cx.now.since(self.own.worked_at) >= cx.majority_timeout()
    }

    /// Returns true if `member` has applied nearly as many decrees as this primary, according to its last
    /// report.
    pub(super) fn is_near(&self, member: MemberId) -> bool {
        self.members
            .get(&member)
            .is_some_and(|known| self.marks.front().is_none_or(|(_, due)| known.executed >= *due))
    }

    /// Returns a member that should take over because this primary applies decrees too slowly. That is the
    /// case if committed decrees have stayed unapplied here for `majority_timeout`, and the member has
    /// applied them. Members are tried round-robin, because a member's application may decline to
    /// lead [V7-57]. Called at each heartbeat.
    pub(super) fn better_primary(&mut self, cx: &Context) -> Option<MemberId> {
        self.backlog.push_back((cx.now, cx.passed));
        let is_old = |(at, _): &(Instant, Decree)| cx.now.since(*at) >= cx.majority_timeout();
        while self.backlog.get(1).is_some_and(is_old) {
            self.backlog.pop_front();
        }
        // Return unless a decree that was committed a majority timeout ago is still unapplied here.
        self.backlog.front().filter(|mark| is_old(mark) && mark.1 > cx.executed)?;
        // The successor must be well ahead. A member that is nearly as slow as this primary would hand the
        // leadership back.
        let (_, recent) =
            self.backlog.iter().rfind(|(at, _)| cx.now.since(*at) >= cx.majority_timeout() / 2)?;
        let able =
            self.members.iter().filter(|(member, known)| known.executed >= *recent && cx.follows(**member));
        let member = able.map(|(member, _)| *member).min_by_key(|member| Some(*member) <= self.asked)?;
        self.asked = Some(member);
        self.backlog.clear();
        self.asked
    }

    /// Records the last executed decree that a member reports in its answer to a heartbeat.
    pub(super) fn on_report(&mut self, cx: &Context, member: MemberId, executed: Option<Decree>) {
        let Some(executed) = executed.filter(|_| cx.settings.watches_execution && cx.is_voter(member)) else {
            self.members.remove(&member);
            return;
        };
        let known = self.members.entry(member).or_insert(Execution { executed, worked_at: Instant(0) });
        if executed > known.executed {
            if let Some(brake) = self.brake.as_mut().filter(|brake| brake.member == member) {
                brake.earn(executed.0 - known.executed.0);
            }
            *known = Execution { executed, worked_at: cx.now };
        }
    }

    /// Decides at each heartbeat whether to throttle writes. There is no throttling if a member's progress is
    /// unknown, because that member may be nearly up to date. A member whose execution hangs is ignored,
    /// because waiting for it would stop the set.
    pub(super) fn review(&mut self, cx: &Context) {
        self.marks.push_back((cx.now, cx.executed));
        let is_old = |(at, _): &(Instant, Decree)| cx.now.since(*at) >= cx.election_delay;
        while self.marks.get(1).is_some_and(is_old) {
            self.marks.pop_front();
        }
        // A member is near if it has applied what this primary had applied an election delay ago.
        let due = self.marks.front().filter(|mark| is_old(mark)).map_or(Decree::ZERO, |(_, decree)| *decree);
        let reports: Option<Vec<(MemberId, Execution)>> = cx
            .voters()
            .filter(|member| cx.follows(*member))
            .map(|member| Some((member, *self.members.get(&member)?)))
            .collect();
        let works = |known: &Execution| {
            known.executed >= due || cx.now.since(known.worked_at) < cx.majority_timeout()
        };
        // The most advanced member that is still working sets the pace.
        let nearest = reports
            .into_iter()
            .flatten()
            .filter(|(_, known)| works(known))
            .max_by_key(|(_, known)| known.executed);
        let credit = self.brake.map_or(0, |brake| brake.credit);
        let was_holding = self.holds_requests();
        self.brake = nearest.filter(|_| !cx.excuses_lag).and_then(|(member, known)| {
            let is_near = known.executed >= due;
            // Keep throttling while requests are still held back. Releasing them all at once would put the
            // lagging member far behind again.
            (!is_near || was_holding).then(|| {
                RareBranch::Throttled.reached();
                Brake { member, is_near, credit: if is_near { VOTE } else { credit.min(VOTE) } }
            })
        });
    }

    pub(super) const fn release(&mut self) {
        self.brake = None;
    }

    pub(super) const fn is_braking(&self) -> bool {
        self.brake.is_some()
    }

    /// Whether queued requests have to wait.
    pub(super) fn holds_requests(&self) -> bool {
        self.brake.is_some_and(Brake::holds_requests)
    }

    /// While writes are throttled, charges the cost of proposing one queued vote against the primary's
    /// credit.
    pub(super) const fn spend(&mut self) {
        if let Some(brake) = &mut self.brake {
            brake.spend();
        }
    }
}
