//! What a primary does for its [subscribers](super::subscription): signs of life, the word that a vote is chosen, and turns to save.
//!
//! While all members say that they have the newest vote and need no other, an idle set writes nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use super::core::{Engine, Role};
use super::status::PeerVote;
use crate::types::{Decree, Instant, MemberId, RareBranch};
use crate::wire::{Follows, Parcel, Pulse};

/// Under load the next vote says what is chosen. A message of its own leaves only if none follows within this time.
const CHOSEN_DELAY: Duration = Duration::from_millis(1);

#[derive(Debug, Default)]
pub(super) struct Subscriber {
    heard_at: Instant,
    /// The vote that it has, if it needs no further one.
    rests_at: Decree,
    /// The last decree that it was told to be chosen.
    told: Decree,
    /// The newest vote with requests that it has forwarded.
    pub(super) awaits: Decree,
    pub(super) lease_until: Instant,
}

/// What a primary knows in one term.
#[derive(Debug, Default)]
pub(super) struct Pulses {
    pub(super) subscribers: BTreeMap<MemberId, Subscriber>,
    /// The time in the last pulse, and when the next one is due.
    pub(super) last: Instant,
    pub(super) next_at: Instant,
    /// The decree after that of its first vote.
    fence: Decree,
    /// The last decree that a vote or a message to all has named as chosen, and when to name later ones.
    told: Decree,
    tells_at: Option<Instant>,
    /// When all members were last seen to rest.
    pub(super) rested_at: Option<Instant>,
    /// The member whose turn it is to save a checkpoint.
    saver: Option<MemberId>,
}

impl Pulses {
    pub(super) fn new(first: Decree) -> Pulses {
        Pulses { fence: first.next(), ..Pulses::default() }
    }

    /// A vote says that the decrees up to `passed` are chosen.
    pub(super) const fn proposed(&mut self, passed: Decree) {
        (self.told, self.tells_at) = (passed, None);
    }
}

impl Engine {
    pub(super) fn pulse_interval(&self) -> Duration {
        let longest = (self.settings.heartbeat_interval / 2).min(self.election.delay / 4);
        self.lease.length.map_or(longest, |lease| longest.min(lease / 4)).max(CHOSEN_DELAY)
    }

    /// Whether this replica is primary, and one of its votes is chosen.
    pub(super) fn is_established(&self) -> bool {
        self.role == Role::Primary && self.proposer.chosen_at.is_some()
    }

    /// No proposal of an earlier primary is chosen after this decree. A majority has accepted the first vote of this one, so they
    /// have got one decree further at most, or have lost what they had in flight.
    pub(super) fn own_fence(&self) -> Option<Decree> {
        self.is_established().then_some(self.pulses.fence)
    }

    /// Whether somebody may wait for a vote at the fence.
    pub(super) fn lacks_fence(&self) -> bool {
        let is_awaited = !self.pulses.subscribers.is_empty() || self.forwarder.has_writes();
        is_awaited && self.own_fence().is_some_and(|fence| self.accepted.decree() < fence)
    }

    /// Whether the heartbeat can be left out.
    pub(super) fn all_rest(&self) -> bool {
        let rests = |member| {
            self.pulses.subscribers.get(member).is_some_and(|known| {
                known.rests_at == self.accepted.decree()
                    && self.now.since(known.heard_at) < self.election.delay
            })
        };
        self.election.is_fast
            && self.is_established()
            && self.accepted.decree() > Decree::ZERO
            && !self.needs_vote()
            && (self.is_pipelining() || self.next_link().is_none())
            && self.peers.keys().all(rests)
    }

    /// Without peers there is no pulse to note that.
    pub(super) fn rests_alone(&self) -> bool {
        self.peers.is_empty() && self.proposer.outstanding.is_empty() && self.all_rest()
    }

    pub(super) fn on_subscribe(&mut self, member: MemberId) {
        if self.role == Role::Primary && self.version.has_primary_cookie() {
            self.pulses.subscribers.entry(member).or_default().heard_at = self.now;
            self.pulses.next_at = self.now;
        }
    }

    pub(super) fn on_follows(&mut self, member: MemberId, follows: &Follows) {
        let lease_until = self.lease_end(follows);
        let Some(subscriber) = self.pulses.subscribers.get_mut(&member) else { return };
        (subscriber.heard_at, subscriber.rests_at) = (self.now, follows.rests_at);
        subscriber.lease_until = subscriber.lease_until.max(lease_until);
        if !follows.wants_to_save {
            self.pulses.saver.take_if(|saver| *saver == member);
        } else if self.pulses.saver.is_none() {
            (self.pulses.saver, self.pulses.next_at) = (Some(member), self.now);
        }
        if let Some(peer) = self.peers.get_mut(&member).filter(|_| follows.rests_at > Decree::ZERO) {
            let decree =
                follows.rests_at.min(self.accepted.decree()).max(peer.vote.unwrap_or_default().decree);
            peer.vote = Some(PeerVote { at: self.now, decree, payload: follows.payload });
        }
        self.note_response(member);
    }

    pub(super) fn pulses_deadline(&self) -> Option<Instant> {
        let is_due = self.role == Role::Primary && !self.pulses.subscribers.is_empty();
        let pulse = (is_due && !self.proposer.draining).then_some(self.pulses.next_at);
        pulse.into_iter().chain(self.pulses.tells_at.filter(|_| is_due)).min()
    }

    pub(super) fn run_pulses(&mut self) {
        if self.stopped || self.role != Role::Primary || self.pulses.subscribers.is_empty() {
            return;
        }
        // A primary that takes no more requests lets the others notice that.
        if self.now >= self.pulses.next_at && !self.proposer.draining {
            self.pulse();
        }
        if self.is_established() {
            self.tell_chosen();
        }
    }

    pub(super) fn pulse(&mut self) {
        let (now, lately) = (self.now, self.lately());
        let pulses = &mut self.pulses;
        pulses.subscribers.retain(|_, known| now.since(known.heard_at) < lately);
        pulses.saver.take_if(|saver| !pulses.subscribers.contains_key(saver));
        pulses.last = now.max(Instant(pulses.last.0 + 1));
        self.pulses.next_at = now + self.pulse_interval();
        if self.all_rest() {
            RareBranch::Rested.reached();
            self.pulses.rested_at = Some(now);
        }
        let pulse = Pulse {
            at: self.pulses.last,
            accepted: self.accepted.decree(),
            chosen: if self.is_established() { self.passed } else { Decree::ZERO },
            fence: self.own_fence().unwrap_or_default(),
            asks_for_lease: self.asks_for_lease(),
            may_save: false,
        };
        for member in self.pulses.subscribers.keys().copied().collect::<Vec<_>>() {
            self.send_parcel(
                member,
                &Parcel::Pulse(Pulse { may_save: self.pulses.saver == Some(member), ..pulse }),
            );
        }
    }

    /// Those whose callers wait hear it at once.
    fn tell_chosen(&mut self) {
        let Pulses { subscribers, told, tells_at, fence, .. } = &mut self.pulses;
        let passed = self.passed;
        if passed <= *told {
            return;
        }
        let is_due = self.now >= *tells_at.get_or_insert(self.now + CHOSEN_DELAY) || passed == *fence;
        let mut members = Vec::new();
        for (member, known) in subscribers {
            if known.told < passed && (is_due || known.awaits > known.told.max(*told)) {
                known.told = passed;
                members.push(*member);
            }
        }
        if is_due {
            (*told, *tells_at) = (passed, None);
        }
        members.into_iter().for_each(|member| self.send_parcel(member, &Parcel::Chosen(passed)));
    }
}
