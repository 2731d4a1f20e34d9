//! The election timer, and every reason to set it.

use std::time::Duration;

use super::Leadership;
use crate::engine::context::Context;
use crate::engine::subscription::Subscription;
use crate::types::{Instant, MemberId};

/// In a new set, each member (*founder*) delays its first election by this much for each voter with a higher
/// id.
const FOUNDERS_TURN: Duration = Duration::from_millis(300);

/// The election timer. When it fires, a secondary asks the other members for their status, and may then start
/// an election. A newer vote resets the timer. `None` means that the timer is not set.
#[derive(Debug, Default)]
pub(super) struct ElectionTimer(Option<Instant>);

impl ElectionTimer {
    pub(super) const fn deadline(&self) -> Option<Instant> {
        self.0
    }
}

/// The event that causes the election timer to be set.
#[derive(Clone, Copy, Debug)]
pub(in crate::engine) enum Reason {
    /// This replica has accepted a vote for another decree [PROTO-66].
    NextVote { received_at: Instant },
    /// This replica has promised a higher ballot. The timer gives that ballot's candidate time to
    /// win [PROTO-69].
    HigherPromise,
    /// A heartbeat of the primary has arrived.
    Heartbeat,
    /// A long message is in transit, and delays the votes behind it.
    LongMessage,
    /// The connection to the primary has closed.
    PrimaryClosed,
    /// This replica is a secondary, and so must always have an election timer. Later votes may never set that
    /// timer: the replica may reject them all because it has promised a higher ballot, and fetching a
    /// re-proposed vote sets no timer [PROTO-117].
    Following,
    /// A round of status queries has ended. `age` is the time since any replying member last received a
    /// vote [PROTO-117].
    StatusRound { age: Duration },
    /// This replica has just founded the set. All founders finish at about the same time, and the Prepare of
    /// a slower founder would depose a newly elected primary. So the founders start their elections one after
    /// another. The founder with the highest id goes first, because its first ballot is the highest [V7-57].
    Founded,
    /// No other member votes, so there is nobody to wait for.
    SoleVoter,
    /// An election is due, but cannot start before the given time [PROTO-62].
    Prevented { until: Instant },
    /// The application has declined to become primary, or the ballot numbers are exhausted [PROTO-124].
    Declined,
    /// This replica has stepped down. It starts an election only if the other members fail to elect a
    /// primary [HARD-321].
    Relinquished,
    /// A new configuration has started, and fast fail-over is on. The previous `primary` gets the shortest
    /// timeout if it is still a voter.
    NewConfiguration { primary: MemberId },
    /// This replica is not a member [PROTO-74].
    Removed,
}

impl Leadership {
    /// Sets the election timer according to `reason`. No other code sets this timer.
    ///
    /// `election_delay` is the configured wait for a silent primary, randomized for each replica.
    /// `election_timeout` is the same, except with fast fail-over: it is then shorter if the primary's
    /// connection has closed, and at least three heartbeat intervals if the primary sends no heartbeats.
    #[inline]
    pub(in crate::engine) fn set_timer(&mut self, cx: &Context, subscription: &Subscription, reason: Reason) {
        let current = self.timer.0;
        let now = cx.now;
        // The owner of the promised ballot has no other primary to wait for, so it waits only one heartbeat
        // interval. The timer has no effect while it is a candidate or the primary, but starts its next
        // election if it is a secondary by then [PROTO-115] [PROTO-118].
        let owns_ballot = || cx.promised.member == cx.settings.member;
        // Postponing leaves a timer that is not set as it is.
        let postponed = |wait: Duration| current.map(|at| at.max(now + wait));
        self.timer.0 = match reason {
            Reason::NextVote { received_at } if owns_ballot() => {
                Some(received_at + cx.settings.heartbeat_interval)
            }
            Reason::NextVote { received_at } => Some(received_at + subscription.election_timeout(cx)),
            Reason::HigherPromise if owns_ballot() => postponed(cx.settings.heartbeat_interval),
            Reason::HigherPromise => postponed(cx.settings.new_leader_grace_period),
            Reason::Heartbeat | Reason::Relinquished => Some(now + cx.election_delay),
            Reason::LongMessage => postponed(cx.election_delay),
            Reason::PrimaryClosed => Some(now + subscription.election_timeout(cx)),
            Reason::Following => current.or_else(|| Some(now + subscription.election_timeout(cx))),
            Reason::StatusRound { age } => {
                let last_vote_at = now - age;
                current.or_else(|| Some(last_vote_at + subscription.election_timeout(cx)))
            }
            Reason::Founded => {
                let earlier_founders = cx.full_voters().filter(|member| *member > cx.settings.member);
                let turn = FOUNDERS_TURN.min(cx.election_delay / 2);
                let wait: Duration = earlier_founders.map(|_| turn).sum();
                current.or(Some(now + wait))
            }
            Reason::SoleVoter => Some(now),
            Reason::Prevented { until } => Some(until),
            Reason::Declined => Some(now + cx.settings.heartbeat_interval),
            Reason::NewConfiguration { primary } if primary == cx.settings.member => Some(now),
            Reason::NewConfiguration { primary } if cx.is_voter(primary) => Some(now + cx.election_delay),
            Reason::NewConfiguration { primary } => Some(now + cx.stagger(primary)),
            Reason::Removed => None,
        };
    }
}
