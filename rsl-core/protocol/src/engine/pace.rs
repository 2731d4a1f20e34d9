//! How far the members have executed, as a primary sees it. A successor has to execute all chosen decrees before it leads.
//!
//! So a primary whose own execution hangs or falls behind makes way for a member that has executed more. And while every secondary is more
//! than an election delay behind, the primary slows the writes: it proposes one vote for every two decrees that the most advanced secondary
//! executes. Once that secondary is close again, the primary proposes two votes for each executed decree, until this limit no longer delays
//! a request.

use std::collections::{BTreeMap, VecDeque};

use super::context::Context;
use crate::types::{Decree, Instant, MemberId, RareBranch};

/// While the writes are slowed, each vote costs `VOTE` credits. Each decree that the pace-setting member executes earns `FAR` credits if
/// the member is far behind, and `NEAR` credits if it is close.
const VOTE: u64 = 2;
const FAR: u64 = 1;
const NEAR: u64 = 4;

/// The secondary whose execution limits the rate of writes, and the credit for further votes that its progress has earned.
#[derive(Clone, Copy, Debug)]
struct Brake {
    member: MemberId,
    is_near: bool,
    credit: u64,
}

/// The execution progress of one member.
#[derive(Clone, Copy, Debug, Default)]
struct Execution {
    executed: Decree,
    /// When the member last executed a decree, or had nothing to execute.
    worked_at: Instant,
}

/// What a primary knows about the execution progress of the members, during one term.
#[derive(Debug, Default)]
pub(super) struct Pace {
    own: Execution,
    /// Whether this primary had decrees left to execute after the last call of the engine.
    was_busy: bool,
    /// The voting members that have reported their last executed decree.
    members: BTreeMap<MemberId, Execution>,
    /// The primary's last executed decree at each heartbeat. Covers the last election delay, and one heartbeat before that.
    marks: VecDeque<(Instant, Decree)>,
    /// The last passed decree at each heartbeat. Covers the last majority timeout, and one heartbeat before that.
    backlog: VecDeque<(Instant, Decree)>,
    /// The member that was last asked to take over because of the backlog.
    asked: Option<MemberId>,
    /// Set while the writes are slowed.
    brake: Option<Brake>,
}

impl Pace {
    /// Whether this primary's execution has made no progress for too long, while another member has executed more. A member that still
    /// acknowledges votes, but has stopped reporting its progress in this term, is assumed to have executed more.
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

    /// Whether this primary's execution has had work, and has not advanced for a majority timeout.
    pub(super) fn stands_still(&self, cx: &Context) -> bool {
        cx.settings.watches_execution
            && self.was_busy
            && cx.now.since(self.own.worked_at) >= cx.majority_timeout()
    }

    /// Whether a member has executed nearly as much as this primary, according to the member's last report.
    pub(super) fn is_near(&self, member: MemberId) -> bool {
        self.members
            .get(&member)
            .is_some_and(|known| self.marks.front().is_none_or(|(_, due)| known.executed >= *due))
    }

    /// Checks the age of this primary's unexecuted decrees at each heartbeat. If some have waited for a whole majority timeout, returns a
    /// member that has executed them. That member's application may decline to lead, so the members are asked in turn [V7-57].
    pub(super) fn better_primary(&mut self, cx: &Context) -> Option<MemberId> {
        self.backlog.push_back((cx.now, cx.passed));
        let is_old = |(at, _): &(Instant, Decree)| cx.now.since(*at) >= cx.majority_timeout();
        while self.backlog.get(1).is_some_and(is_old) {
            self.backlog.pop_front();
        }
        self.backlog.front().filter(|mark| is_old(mark) && mark.1 > cx.executed)?;
        // The successor must be well ahead. A member that is nearly as slow as this primary would hand the leadership back.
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
                let earned =
                    (executed.0 - known.executed.0).saturating_mul(if brake.is_near { NEAR } else { FAR });
                brake.credit = brake.credit.saturating_add(earned);
            }
            *known = Execution { executed, worked_at: cx.now };
        }
    }

    /// Decides at each heartbeat whether the writes are slowed. They are not slowed if a member reports no position, because that member
    /// may be close behind. The primary does not wait for a member whose execution hangs, because that would stop the set.
    pub(super) fn review(&mut self, cx: &Context) {
        self.marks.push_back((cx.now, cx.executed));
        let is_old = |(at, _): &(Instant, Decree)| cx.now.since(*at) >= cx.election_delay;
        while self.marks.get(1).is_some_and(is_old) {
            self.marks.pop_front();
        }
        let due = self.marks.front().filter(|mark| is_old(mark)).map_or(Decree::ZERO, |(_, decree)| *decree);
        let reports: Option<Vec<(MemberId, Execution)>> = cx
            .voters()
            .filter(|member| cx.follows(*member))
            .map(|member| Some((member, *self.members.get(&member)?)))
            .collect();
        let works = |known: &Execution| {
            known.executed >= due || cx.now.since(known.worked_at) < cx.majority_timeout()
        };
        let nearest = reports
            .into_iter()
            .flatten()
            .filter(|(_, known)| works(known))
            .max_by_key(|(_, known)| known.executed);
        let (credit, was_holding) = (self.brake.map_or(0, |brake| brake.credit), self.holds_requests());
        self.brake = nearest.filter(|_| !cx.excuses_lag).and_then(|(member, known)| {
            let is_near = known.executed >= due;
            // If all waiting requests were released at once, the member would fall far behind again.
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
        self.brake.is_some_and(|brake| brake.credit < VOTE)
    }

    /// Deducts the credit for a queued vote that is proposed.
    pub(super) fn spend(&mut self) {
        self.brake.iter_mut().for_each(|brake| brake.credit = brake.credit.saturating_sub(VOTE));
    }
}
