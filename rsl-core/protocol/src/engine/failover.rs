//! The timing of elections with fast fail-over: a closed connection is evidence, steps are repeated within milliseconds, and a member
//! stands only if a majority has lost the primary too. Without the option, all times are those of legacy.

use std::time::Duration;

use super::core::{Engine, Role};
use crate::types::{Ballot, MemberId, RareBranch};

/// The pause before a step of an election is first repeated. Each further one is half as long again.
const FIRST_PAUSE: Duration = Duration::from_millis(2);
/// Members that lose their primary at the same moment stand one after the other, this far apart.
const STAGGER: Duration = Duration::from_millis(15);

impl Engine {
    /// The pause before the next try of a step, which is `usual` at most.
    pub(super) fn next_pause(&mut self, usual: Duration) -> Duration {
        if !self.election.is_fast {
            return usual;
        }
        self.election.pause = (self.election.pause * 3 / 2).max(FIRST_PAUSE).min(usual);
        self.election.pause
    }

    /// How long a secondary waits for a sign of its primary.
    pub(super) fn silence(&self) -> Duration {
        match self.last_pulse() {
            _ if !self.election.is_fast => self.election.delay,
            Some(_) if self.subscription.is_closed => self.stagger(self.promised.member),
            Some(_) => self.election.delay,
            // A primary without pulses has only its heartbeats.
            None => self.election.delay.max(3 * self.settings.heartbeat_interval),
        }
    }

    /// The wait of this replica when `lost` is gone.
    fn stagger(&self, lost: MemberId) -> Duration {
        let before = self.voters().filter(|member| *member < self.settings.member && *member != lost).count();
        (STAGGER * u32::try_from(before).unwrap_or(u32::MAX)).min(self.election.delay)
    }

    /// A pulse has arrived.
    pub(super) fn heard_primary(&mut self) {
        (self.election.at, self.election.live_primary) = (Some(self.now + self.election.delay), None);
        if self.role == Role::Secondary {
            self.election.pause = Duration::ZERO;
        }
    }

    /// A vote has arrived. A replica that catches up has no pulses, so these are its signs, and they may be a heartbeat apart.
    pub(super) fn heard_vote(&mut self, ballot: Ballot) {
        if self.election.is_fast && self.role == Role::Initializing && ballot >= self.promised {
            self.election.live_primary = Some((ballot.member, self.now + self.settings.heartbeat_interval));
        }
    }

    /// How long ago this replica had a sign of a primary that may still live.
    pub(super) fn primary_heard_ago(&self) -> Duration {
        if self.election.is_fast && self.role == Role::Primary && !self.proposer.draining {
            return Duration::ZERO;
        }
        let pulse = self.last_pulse().map(|(_, at)| at.max(self.traffic.heard_at));
        let heard =
            pulse.max(self.acceptor.received_at).filter(|_| pulse.is_none() || !self.subscription.is_closed);
        self.now.since(heard.max(self.election.live_primary.map(|(_, due)| due)).unwrap_or_default())
    }

    /// Handles the connections that have closed since the last turn.
    pub(super) fn on_closed_connections(&mut self) {
        let closed = std::mem::take(&mut self.election.closed);
        self.election.live_primary.take_if(|(primary, _)| closed.contains(primary));
        if closed.contains(&self.promised.member) && self.election.is_fast && self.last_pulse().is_some() {
            RareBranch::PrimaryClosed.reached();
            self.subscription.is_closed = true;
            self.election.at = Some(self.now + self.silence());
        }
    }

    /// A configuration has ended whose primary was `primary`. That one continues if it can.
    pub(super) fn hasten_first_election(&mut self, primary: MemberId) {
        if !self.election.is_fast {
            return;
        }
        let wait = match primary {
            _ if primary == self.settings.member => Duration::ZERO,
            _ if self.is_voter(primary) => self.election.delay,
            _ => self.stagger(primary),
        };
        (self.election.at, self.election.pause) = (Some(self.now + wait), Duration::ZERO);
    }

    /// Whether the answers of the status round show that an election would depose a primary which others follow.
    pub(super) fn others_are_led(&self) -> bool {
        let leaderless =
            self.learner.leaderless(self.election.delay / 2).filter(|member| self.is_voter(*member));
        self.election.is_fast && !self.election.is_forced && leaderless.count() < self.others_needed()
    }
}
