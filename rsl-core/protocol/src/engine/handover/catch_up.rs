//! The first phase of a handover that an operator has ordered: the successor applies its backlog while the
//! writes continue. It can stand for election only when it has applied every committed decree [V7-57].
//!
//! The phase has rounds. A round ends when the successor has applied what was committed at its start, and a
//! short round ends the phase. After a long one the primary slows the writes, so that the rounds get shorter.

use std::mem;
use std::time::Duration;

use super::Cause;
use crate::engine::context::Context;
use crate::engine::pace::Throttle;
use crate::types::{Decree, Instant, MemberId, RareBranch};
use crate::wire::HeartbeatResponse;

/// The time between two heartbeats in this phase. The successor reports its progress in its answers.
pub(in crate::engine) const REPORT_INTERVAL: Duration = Duration::from_millis(50);
/// A successor with this backlog is idle well before its `TakeOver` expires.
const SHORT_ROUND: Duration = Duration::from_millis(250);
/// An order lasts this long unless it is repeated, so that it does not outlive its caller by much.
const ORDER_TIMEOUT: Duration = Duration::from_secs(10);
/// Slowed writes wait this long for the successor's next decree. Releasing them all undoes its progress.
const THROTTLE_TIMEOUT: Duration = Duration::from_secs(2);
/// The primary gives up a successor that applies nothing for this long: it is down, hangs, or saves.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(super) struct CatchUp {
    pub(super) member: MemberId,
    pub(super) cause: Cause,
    pub(super) ordered_at: Instant,
    round_began_at: Instant,
    /// The last committed decree at the start of the round.
    round_target: Decree,
    /// Whether the previous round was short.
    was_short: bool,
    /// The last decree that the successor has reported as applied.
    executed: Option<Decree>,
    /// When the successor was last seen to work on its backlog.
    progress_at: Instant,
    /// Set while the writes are slowed. Each vote then costs credit, which the successor earns by applying
    /// decrees.
    pub(super) throttle: Option<Throttle>,
    /// The empty votes that the successor has yet to apply. They cost no credit, so they must earn none.
    empty_votes: Vec<Decree>,
}

impl CatchUp {
    pub(super) const fn new(cx: &Context, member: MemberId, cause: Cause) -> CatchUp {
        CatchUp {
            member,
            cause,
            ordered_at: cx.now,
            round_began_at: cx.now,
            round_target: cx.passed,
            was_short: false,
            executed: None,
            progress_at: cx.now,
            throttle: None,
            empty_votes: Vec::new(),
        }
    }

    /// Handles the successor's answer to a heartbeat. Returns true if it has caught up.
    pub(super) fn on_report(&mut self, cx: &Context, response: &HeartbeatResponse) -> bool {
        let Some(executed) = response.executed else { return false };
        // The round is measured between the departures of two heartbeats, so distance does not lengthen it.
        let is_short = response.at.since(self.round_began_at) <= SHORT_ROUND;
        // Empty votes come however much the writes are slowed, so they are no progress. Otherwise the writes
        // would wait for ever for a successor that is slower than they are.
        let empty_votes = self.empty_votes.extract_if(.., |decree| *decree <= executed).count() as u64;
        let advance = self.executed.map_or(0, |before| executed.0.saturating_sub(before.0));
        let newly_applied = advance.saturating_sub(empty_votes);
        self.executed = self.executed.max(Some(executed));

        // One decree may take long. The successor does not count as hung while this primary is no faster.
        let primary_is_no_faster = cx.executed < self.round_target;
        if newly_applied > 0 || primary_is_no_faster {
            self.progress_at = cx.now;
            if !is_short && self.throttle.is_none() {
                RareBranch::SlowedForSuccessor.reached();
                self.throttle = Some(Throttle::new(self.member));
            }
        }

        if let Some(throttle) = &mut self.throttle {
            throttle.earn(newly_applied);
        }
        if executed < self.round_target {
            return false;
        }

        // The round is over, and the next one begins.
        self.round_began_at = cx.now;
        self.round_target = cx.passed;
        let was_short = mem::replace(&mut self.was_short, is_short);
        let is_first_short_round = is_short && !was_short;
        if is_first_short_round && self.throttle.is_some() {
            // The votes that were committed during this round may still take long to apply. So a second short
            // round is required, which begins without credit.
            self.throttle = Some(Throttle::new(self.member));
            return false;
        }
        is_short
    }

    /// Charges for a proposed vote. `is_queued` is false for an empty vote.
    pub(super) fn charge(&mut self, decree: Decree, is_queued: bool) {
        match &mut self.throttle {
            Some(throttle) if is_queued => throttle.spend(),
            Some(_) => self.empty_votes.push(decree),
            None => {}
        }
    }

    pub(super) fn gives_up_at(&self) -> Instant {
        let order_expires_at = self.ordered_at + ORDER_TIMEOUT;
        let counts_as_hung_at = self.ordered_at.max(self.progress_at) + PROGRESS_TIMEOUT;
        order_expires_at.min(counts_as_hung_at)
    }

    /// When the writes stop waiting for a successor that makes no progress.
    pub(super) fn releases_throttle_at(&self) -> Option<Instant> {
        self.throttle.is_some().then(|| self.progress_at + THROTTLE_TIMEOUT)
    }

    pub(super) fn deadline(&self) -> Instant {
        self.releases_throttle_at().map_or(self.gives_up_at(), |at| at.min(self.gives_up_at()))
    }
}
