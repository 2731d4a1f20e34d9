//! Leadership and its timers: when this replica starts an election, when it has won, and when it steps down.
//!
//! A secondary whose election timer fires first asks the others for their status (a *status round*). That
//! round also serves as a *pre-vote*: with fast fail-over, a majority must have lost the primary too. The
//! replica then asks its application for consent, and becomes a candidate. A *forced* election skips the
//! timer and the pre-vote. The application or a primary that hands over can ask for one (a *promotion*).

mod candidacy;
mod deferral;
mod failover;
mod quorum_check;
mod timer;
mod traffic;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use self::candidacy::Candidate;
use self::deferral::Deferral;
use self::quorum_check::QuorumCheck;
use self::timer::ElectionTimer;
use self::traffic::Traffic;
use super::context::{Context, Role, is_due};
use super::effect::{Question, QuestionId};
use super::emitter::Emitter;
use super::input::Origin;
use super::proposer::Proposer;
use super::subscription::Subscription;
use crate::types::{Ballot, Decree, Instant, MemberId};
use crate::wire::Prepare;

pub(super) use candidacy::Candidacy;
pub(super) use quorum_check::Tenure;
pub(super) use timer::Reason;

/// The pause before AttemptPromotion is tried again [HARD-332].
const PROMOTION_RETRY: Duration = Duration::from_millis(100);

/// The shortest pause before the next round of status queries, while this replica waits for votes to reach
/// the disks of other members.
const MIN_ROUND_PAUSE: Duration = Duration::from_millis(2);

/// The maximum time for which a failed primary stays out of elections, as a multiple of the minimum time (see
/// `stays_out_of_elections`). The limit applies even if the failed primary still has log entries that no
/// other member has fetched.
const MAX_YIELD_FACTOR: u32 = 16;

/// A pending call of `AttemptPromotion`, which asks this replica to become primary. The call stays valid for
/// one election delay, or until a Prepare is sent [HARD-332]. The legacy library instead drops the call if
/// another member is one decree ahead, which is common under load [PROTO-122].
#[derive(Debug)]
struct Promotion {
    /// When to ask the other members for their status again.
    retry_at: Instant,
    /// When this request to become primary expires.
    expires_at: Instant,
    /// Set if the primary requested this takeover. The request expires when the primary proposes another
    /// vote.
    is_take_over: bool,
}

/// Another candidate's Prepare, which arrived while this replica waited for status replies.
#[derive(Debug)]
struct Rival {
    from: Origin,
    prepare: Prepare,
    received_at: Instant,
}

/// The sender of the last vote that arrived while this replica was catching up.
#[derive(Clone, Copy, Debug)]
struct LivePrimary {
    member: MemberId,
    next_vote_due_at: Instant,
}

/// The timers, the candidacy and the quorum check of this replica.
#[derive(Debug, Default)]
pub(super) struct Leadership {
    timer: ElectionTimer,
    quorum_check: QuorumCheck,
    traffic: Traffic,
    /// Call an election at once, without waiting for the election timer.
    is_forced: bool,
    /// Whether this replica's last election followed a handover, a call by the application or a change of the
    /// members. See [`Engine::is_election_planned`](super::Engine::is_election_planned).
    is_planned: bool,
    /// A call of AttemptPromotion that has not led to a Prepare yet.
    promotion: Option<Promotion>,
    /// When this replica last failed as primary.
    failed_at: Option<Instant>,
    /// Set if this replica has rejected a candidate for having an older log. Cleared when this replica
    /// becomes a candidate.
    has_refused_candidate: bool,
    /// The time of each voter's latest answer. Only answers that arrived after this replica failed as primary
    /// are recorded.
    answered_at: BTreeMap<MemberId, Instant>,
    /// When an initializing replica next asks the other members for their status. `None` while the replica
    /// waits for a fetch to end or for the application to reply.
    status_round_at: Option<Instant>,
    /// The competing candidate with the highest ballot.
    rival: Option<Rival>,
    /// The id of the unanswered `CanBecomePrimary` question to the application. A change of role or
    /// configuration cancels the question.
    question: Option<QuestionId>,
    /// The state of a candidate; set only if the role is Preparing.
    candidate: Option<Candidate>,
    /// With [fast fail-over](failover), the last pause between two tries of an election step.
    retry_pause: Duration,
    /// The members whose connection has closed since the last call of the engine.
    closed: BTreeSet<MemberId>,
    /// The primary that this replica has heard from while catching up, when it gets no heartbeats.
    live_primary: Option<LivePrimary>,
    /// Set while this replica leaves an election to members with higher ranks.
    deferral: Option<Deferral>,
}

impl Leadership {
    pub(super) const fn is_forced(&self) -> bool {
        self.is_forced
    }

    pub(super) const fn is_planned(&self) -> bool {
        self.is_planned
    }

    pub(super) const fn next_round_at(&self) -> Option<Instant> {
        self.status_round_at
    }

    /// Makes the next election start without waiting for the election timer, and without a pre-vote.
    pub(super) const fn force_election(&mut self) {
        self.is_forced = true;
    }

    /// Requests an immediate election, with retries until the time `timeout` has passed [PROTO-122].
    pub(super) fn attempt_promotion(&mut self, cx: &Context, timeout: Duration) {
        let own = cx.configuration.members.get(cx.settings.member);
        if own.is_some_and(|node| !node.is_voting() || node.is_witness()) {
            return;
        }
        self.is_forced = true;
        // A candidate or a primary needs no retries.
        if !matches!(cx.role, Role::Preparing | Role::Primary) {
            let retry_at = cx.now + self.next_pause(cx, PROMOTION_RETRY);
            self.promotion = Some(Promotion { retry_at, expires_at: cx.now + timeout, is_take_over: false });
        }
    }

    /// Handles the primary's request that this replica become the next primary. The request expires after
    /// `timeout`.
    pub(super) fn take_over(&mut self, cx: &Context, timeout: Duration) {
        if !matches!(cx.role, Role::Preparing | Role::Primary) {
            self.attempt_promotion(cx, timeout);
            if let Some(promotion) = &mut self.promotion {
                promotion.is_take_over = true;
            }
        }
    }

    /// Forgets the primary's request to take over, if that request has expired.
    pub(super) fn expire_take_over(&mut self, cx: &Context) {
        if self.promotion.as_ref().is_some_and(|promotion| promotion.expires_at <= cx.now) {
            self.cancel_take_over();
        }
    }

    /// Forgets the primary's request to take over, if there is one.
    pub(super) fn cancel_take_over(&mut self) {
        if self.promotion.as_ref().is_some_and(|promotion| promotion.is_take_over) {
            self.promotion = None;
            self.is_forced = false;
        }
    }

    /// Notes that this primary makes no progress, so that it leaves the next election to the others.
    /// Otherwise it would win again, because it is ahead and is the first to notice the failure.
    pub(super) fn yield_to_others(&mut self, cx: &Context) {
        self.failed_at = Some(cx.now);
    }

    /// Returns true if this replica must stay out of elections because it recently failed as primary. It
    /// waits at least until the other members' election timers have expired. It waits longer if no majority
    /// holds its last proposals, because those undelivered entries would let it win every election. The
    /// longer wait applies only if the other members can form a majority without this replica [V7-57].
    ///
    /// `is_alone_ahead` is true if no majority holds this replica's last proposal.
    pub(super) fn stays_out_of_elections(&self, cx: &Context, is_alone_ahead: bool) -> bool {
        let Some(failed_at) = self.failed_at else { return false };
        if self.is_forced || cx.decides_alone() {
            return false;
        }

        let min_wait = 2 * cx.majority_timeout();
        let has_answered_recently = |member: &MemberId| {
            self.answered_at.get(member).is_some_and(|at| cx.now.since(*at) < min_wait + cx.election_delay)
        };
        // A majority without this replica needs one more of the others than a majority with it.
        let others_are_majority = cx.voters().filter(has_answered_recently).count() > cx.others_needed();
        let others_can_elect = others_are_majority && !self.has_refused_candidate;
        let wait = if is_alone_ahead && others_can_elect { min_wait * MAX_YIELD_FACTOR } else { min_wait };
        cx.now.since(failed_at) < wait
    }

    /// Records that this replica has rejected a candidate for having an older log. With the legacy timers,
    /// such a candidate keeps trying for a long time, even if it cannot win without this replica.
    pub(super) fn on_refused_candidate(&mut self, cx: &Context) {
        self.has_refused_candidate = true;
        if cx.settings.is_witness {
            self.deferral(cx).note_member_behind(cx, Decree::ZERO);
        }
    }

    /// Forces another election if a call of `AttemptPromotion` has not made this replica a candidate yet, and
    /// its retry is due.
    pub(super) fn renew_promotion(&mut self, cx: &Context) {
        if cx.role != Role::Secondary {
            return;
        }
        if self.promotion.as_ref().is_some_and(|promotion| promotion.expires_at <= cx.now) {
            self.promotion = None;
        }
        if self.promotion.as_ref().is_some_and(|promotion| promotion.retry_at <= cx.now) {
            let retry_at = cx.now + self.next_pause(cx, PROMOTION_RETRY);
            if let Some(promotion) = &mut self.promotion {
                promotion.retry_at = retry_at;
            }
            self.is_forced = true;
        }
    }

    pub(super) fn election_is_due(&self, cx: &Context) -> bool {
        self.is_forced || is_due(self.timer.deadline(), cx.now)
    }

    /// Returns when this secondary starts its next round of status queries: when its election timer fires, or
    /// when it retries a request to become primary.
    pub(super) fn election_deadline(&self) -> Option<Instant> {
        let retry_at = self.promotion.as_ref().map(|promotion| promotion.retry_at);
        [self.timer.deadline(), retry_at].into_iter().flatten().min()
    }

    /// Reschedules an election that could not start. The retry is due at `lease_end` if that is set, and
    /// otherwise after a backoff.
    pub(super) fn defer_election(
        &mut self,
        cx: &Context,
        subscription: &Subscription,
        lease_end: Option<Instant>,
    ) {
        let max_pause =
            if cx.settings.fast_failover { cx.heartbeat_period() } else { cx.settings.heartbeat_interval };
        let retry_at = cx.now + self.next_pause(cx, max_pause);
        self.set_timer(cx, subscription, Reason::Prevented { until: lease_end.unwrap_or(retry_at) });
    }

    /// Handles a change of role. Resets the candidacy, the pending `CanBecomePrimary` question and the round
    /// of status queries, even if the new role equals the old one.
    pub(super) fn enter_role(&mut self, cx: &Context) {
        self.candidate = None;
        self.suspend_rounds();
        if cx.role == Role::Preparing {
            let begins_configuration = cx.configuration.number > 1 && cx.accepted.ballot() == Ballot::EMPTY;
            self.is_planned = self.is_forced || begins_configuration;
        }
        let ends_forced_election = match cx.role {
            Role::Secondary | Role::Primary => true,
            // A candidate that has failed needs a pre-vote for its next attempt, even if the first attempt
            // was forced.
            Role::Preparing => cx.settings.fast_failover,
            Role::Inactive | Role::Initializing => false,
        };
        if ends_forced_election {
            self.is_forced = false;
        }
        if matches!(cx.role, Role::Preparing | Role::Primary) {
            self.retry_pause = Duration::ZERO;
        }
    }

    /// Sets the retry timer for a round of status queries that has just started. If the round has no result
    /// by then, another round starts.
    pub(super) fn start_round_timer(&mut self, cx: &Context) {
        self.status_round_at = Some(cx.now + self.next_pause(cx, cx.settings.initialize_retry_interval));
    }

    /// Stops the periodic status queries while a fetch runs. Also forgets the pending `CanBecomePrimary`
    /// question to the application, because the answer would be out of date after the fetch.
    pub(super) const fn suspend_rounds(&mut self) {
        self.question = None;
        self.status_round_at = None;
    }

    /// After a failed fetch, resumes asking the other members for their status at the normal interval.
    pub(super) fn resume_rounds(&mut self, cx: &Context) {
        self.status_round_at = Some(cx.now + cx.settings.initialize_retry_interval);
    }

    /// Schedules the next round of status queries after `pause`, unless a round is already due earlier.
    pub(super) fn schedule_round_within(&mut self, cx: &Context, pause: Duration) {
        let round_at = cx.now + pause.max(MIN_ROUND_PAUSE);
        self.status_round_at =
            Some(self.status_round_at.map_or(round_at, |scheduled| scheduled.min(round_at)));
    }

    pub(super) fn status_round_is_due(&self, cx: &Context) -> bool {
        is_due(self.status_round_at, cx.now)
    }

    /// Buffers another candidate's Prepare, unless a recent one with a higher ballot is buffered already.
    pub(super) fn keep_rival(&mut self, cx: &Context, from: &Origin, prepare: &Prepare) {
        if let Some(known) = &self.rival
            && known.prepare.header.ballot > prepare.header.ballot
            && cx.now.since(known.received_at) < cx.election_delay
        {
            return;
        }
        self.rival = Some(Rival { from: *from, prepare: prepare.clone(), received_at: cx.now });
    }

    /// Whether another candidate's Prepare arrived while this replica waited for status replies, and this
    /// replica has not promised that ballot yet.
    pub(super) fn has_rival(&self, cx: &Context) -> bool {
        self.rival.as_ref().is_some_and(|rival| rival.prepare.header.ballot > cx.promised)
    }

    /// Removes and returns another candidate's Prepare, which was buffered while this replica waited for
    /// status replies. Returns `None` if that Prepare is stale [V7-57].
    pub(super) fn take_rival(&mut self, cx: &Context) -> Option<(Origin, Prepare)> {
        let Rival { from, prepare, received_at } = self.rival.take()?;
        let is_current =
            prepare.header.ballot > cx.promised && prepare.header.configuration == cx.configuration.number;
        let max_age = cx.settings.prepare_retry_interval.max(cx.election_delay);
        if is_current && cx.now.since(received_at) < max_age { Some((from, prepare)) } else { None }
    }

    /// Asks the application whether this replica may become primary.
    pub(super) fn ask_to_lead(&mut self, out: &mut Emitter) {
        self.question = Some(out.ask(Question::CanBecomePrimary));
        self.status_round_at = None;
    }

    pub(super) const fn awaits_application(&self) -> bool {
        self.question.is_some()
    }

    /// If `question` is the id of the pending question to the application, clears that question and returns
    /// true. Otherwise returns false, which means that the application's answer is stale.
    pub(super) fn take_question(&mut self, question: QuestionId) -> bool {
        self.question.take_if(|asked| *asked == question).is_some()
    }

    /// Handles the application's refusal to lead. This also cancels any pending `AttemptPromotion` call.
    pub(super) fn on_declined(&mut self, cx: &Context, subscription: &Subscription) {
        self.promotion = None;
        self.set_timer(cx, subscription, Reason::Declined);
    }

    /// Returns true if a change of role is hidden from the application, which still regards this replica as
    /// primary. This happens while a primary is re-elected with a higher ballot, and while a sole member
    /// moves to another single-member configuration [PROTO-133] [PROTO-146].
    pub(super) fn remains_primary(&self, cx: &Context, proposer: &Proposer) -> bool {
        let succeeds_itself = cx.decides_alone() && self.awaits_application();
        proposer.is_primary() && (self.candidate.is_some() || succeeds_itself)
    }

    pub(super) fn check_invariants(&self, cx: &Context) {
        assert!(self.candidate.is_none() || cx.role == Role::Preparing, "only a candidate collects promises");
        assert!(
            self.question.is_none() || cx.role == Role::Initializing,
            "the application is asked only in a status round"
        );
    }
}
