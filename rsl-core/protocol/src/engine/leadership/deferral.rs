//! Lets the members with higher ranks stand first. A rank delays an election, and never forbids one [V7-71].
//!
//! A witness stands only if a full voter keeps lagging. That voter normally fetches what it lacks, and then
//! wins. But it cannot fetch a re-proposal of an entry that only its checkpoint still holds, and the witness
//! refuses it for lack of that very proposal. One new entry ends that wait [V7-73].

use std::time::Duration;

use super::Leadership;
use crate::engine::context::Context;
use crate::engine::learner::Learner;
use crate::engine::rank::Rank;
use crate::types::{Decree, Instant, Position};

/// The delay grows for this many ranks above a member, each by a quarter of the election delay.
const MAX_STEPS: u32 = 3;
/// A witness stands when a full voter has lagged for this many election delays, without progress.
const WITNESS_DELAYS: u32 = 2;

/// The wait in one vacancy of the lead.
#[derive(Clone, Copy, Debug)]
pub(super) struct Deferral {
    /// This replica's newest vote. Any other one comes from a new primary, and ends the wait.
    accepted: Position,
    since: Instant,
    /// At a witness, the highest decree of a full voter with a shorter log.
    behind_at: Option<Decree>,
}

impl Deferral {
    pub(super) fn note_member_behind(&mut self, cx: &Context, decree: Decree) {
        if self.behind_at < Some(decree) {
            self.behind_at = Some(decree);
            self.since = cx.now;
        }
    }
}

impl Leadership {
    pub(super) fn deferral(&mut self, cx: &Context) -> &mut Deferral {
        let accepted = cx.accepted.position();
        self.deferral.take_if(|deferral| deferral.accepted != accepted);
        self.deferral.get_or_insert(Deferral { accepted, since: cx.now, behind_at: None })
    }

    /// Returns when to try the election again, if this replica still leaves it to others.
    pub(in crate::engine) fn waits_for_higher_ranks(
        &mut self,
        cx: &Context,
        learner: &Learner,
    ) -> Option<Instant> {
        if cx.settings.is_witness {
            let deferral = self.deferral(cx);
            if let Some(decree) = learner.best_full_voter_behind(cx) {
                deferral.note_member_behind(cx, decree);
            }
            let is_needed = deferral.behind_at.is_some()
                && cx.now.since(deferral.since) >= cx.election_delay * WITNESS_DELAYS;
            return (!is_needed).then(|| cx.now + cx.election_delay / 2);
        }
        if self.is_forced || cx.priorities.is_empty() {
            return None;
        }
        let delay = delay_by_rank(cx);
        let until = self.deferral(cx).since + delay;
        (cx.now < until).then_some(until)
    }
}

fn delay_by_rank(cx: &Context) -> Duration {
    match cx.ranks_above() {
        1.. if cx.own_rank() == Rank::LAST => cx.election_delay,
        above => cx.election_delay / 4 * above.min(MAX_STEPS),
    }
}
