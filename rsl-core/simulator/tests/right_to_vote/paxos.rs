//! RSL's Paxos: elections, proposals and learning.

use std::cmp::Reverse;

use crate::check::{Check, Weakness};
use crate::state::{Ballot, Event, Flight, Id, Message, Role, Set, State, Vote, insert};

impl State {
    /// A member starts an election. A wiped one may use a ballot for the second time.
    pub(crate) fn start_election(&self, id: Id, round: u8) -> Option<State> {
        let member = &self.members[id];
        if !member.votes() || round <= member.disk.promised.round() {
            return None;
        }
        let mut next = self.next();
        next.budget.elections = next.budget.elections.saturating_sub(1);
        next.members[id].disk.promised = Ballot::new(member.configuration(), round, id);
        next.members[id].role = Role::Candidate;
        next.broadcast(id, true);
        Some(next)
    }

    /// Sends the Prepare or the newest vote of a member.
    fn broadcast(&mut self, id: Id, is_prepare: bool) {
        let disk = &self.members[id].disk;
        let message = Message {
            is_prepare,
            ballot: disk.promised,
            decree: disk.newest.decree,
            vote: disk.newest,
            history: disk.history,
            generation: disk.generation,
        };
        insert(&mut self.messages, message);
    }

    /// A member receives a Prepare or a vote. It learns a vote that it must not acknowledge, and all votes
    /// before it.
    pub(crate) fn receive(&self, check: &Check, id: Id, message: &Message) -> Option<State> {
        let (member, disk) = (&self.members[id], &self.members[id].disk);
        if message.history != disk.history {
            return None;
        }
        let may_reply = member.votes()
            && message.ballot >= disk.promised
            && message
                .ballot
                .owner()
                .is_some_and(|owner| owner != id && !self.ignores(check, id, owner, message.generation));
        let is_new =
            !message.is_prepare && disk.newest.is_below(check.flight, message.decree, message.ballot);
        let replies = may_reply
            && if message.is_prepare {
                let is_behind = match check.flight {
                    Flight::One => message.decree < disk.newest.decree,
                    Flight::Several => {
                        message.vote.is_below(check.flight, disk.newest.decree, disk.newest.ballot)
                    }
                };
                message.ballot.configuration() == member.configuration() && !is_behind
            } else {
                is_new || message.vote == disk.newest
            };
        if !replies && !is_new {
            return None;
        }
        let vote = if message.is_prepare { disk.newest } else { Vote::default() };
        let reply = Message { vote, generation: disk.generation, ..*message };
        if !is_new
            && message.ballot == disk.promised
            && (member.replies.contains(&reply) || !self.may_count(check, &reply))
        {
            return None;
        }
        let mut next = self.next();
        let own = &mut next.members[id];
        own.role = Role::Secondary;
        own.disk.promised = disk.promised.max(message.ballot);
        if replies {
            insert(&mut own.replies, reply);
            next.remember(id, message.ballot.owner()?, message.generation);
        }
        if is_new {
            next.members[id].disk.newest = message.vote;
            next.note_learned(check, id, member.configuration());
        }
        Some(next)
    }

    /// Whether the owner of the ballot waits for this reply, or may do so after it has forgotten the ballot.
    pub(crate) fn may_count(&self, check: &Check, reply: &Message) -> bool {
        let Some(owner) = reply.ballot.owner() else { return false };
        let member = &self.members[owner];
        let may_forget = member.losses > 0 || (check.losers.has(owner) && self.may_lose());
        member.awaits(reply) || (may_forget && self.budget.elections > 0 && check.candidates.has(owner))
    }

    /// The best reply of `from` that a candidate or a primary can count.
    pub(crate) fn reply_for(&self, check: &Check, id: Id, from: Id) -> Option<Message> {
        let counts = |reply: &&Message| {
            self.members[id].awaits(reply) && !self.ignores(check, id, from, reply.generation)
        };
        self.members[from].replies.iter().filter(counts).min_by_key(|reply| Reverse(reply.decree)).copied()
    }

    /// A candidate or a primary counts the replies of these members, which make a majority with it.
    pub(crate) fn count(&self, check: &Check, id: Id, others: Set) -> Option<State> {
        if others.len() + 1 != self.majority() {
            return None;
        }
        let mut next = self.next();
        let mut freshest = self.members[id].disk.newest;
        let mut decree = freshest.decree;
        for from in others.members() {
            let reply = self.reply_for(check, id, from)?;
            next.remember(id, from, reply.generation);
            decree = decree.min(reply.decree);
            if check.flight == Flight::One
                && reply.vote.decree == freshest.decree
                && reply.vote.ballot > freshest.ballot
            {
                freshest = reply.vote;
            }
        }
        if self.members[id].role == Role::Candidate {
            next.send_vote(id, freshest);
        } else {
            next.choose(check, id, decree);
            let helps = |id: Id| {
                self.members[id].losses > 0
                    && self.members[id].votes()
                    && self.members[id].disk.newest == freshest
            };
            if self.members[id].disk.history > 0 {
                next.event = Some(Event::ChosenInRestoredHistory);
            } else if others.members().any(helps) {
                next.event = Some(Event::ChosenWithAdmitted);
            }
        }
        Some(next)
    }

    fn send_vote(&mut self, id: Id, vote: Vote) {
        let member = &mut self.members[id];
        member.disk.newest = Vote { ballot: member.disk.promised, ..vote };
        if !matches!(member.role, Role::Proposing(_)) {
            member.role = Role::Proposing(vote.decree);
        }
        self.broadcast(id, false);
    }

    fn choose(&mut self, check: &Check, id: Id, decree: u8) {
        let disk = self.members[id].disk;
        let vote = disk.newest.at(decree);
        self.members[id].role = if vote == disk.newest { Role::Idle } else { Role::Proposing(decree + 1) };
        if vote.decree > 0 {
            insert(&mut self.chosen, (disk.history, vote));
        }
        for member in &mut self.members {
            let Some((ballot, decree)) = member.evidence.and_then(|evidence| evidence.heard) else {
                continue;
            };
            if ballot == vote.ballot
                && (vote.decree > decree || check.weakness == Some(Weakness::KnownByEarlierProposal))
            {
                member.disk.known_above = Some(ballot.configuration());
            }
        }
        if vote.is_change {
            let ballot = Ballot::new(vote.ballot.configuration() + 1, 0, 0);
            let member = &mut self.members[id];
            member.disk.newest = Vote { ballot, is_change: false, ..vote };
            member.disk.promised = ballot;
            member.role = Role::Secondary;
            self.broadcast(id, false);
        }
    }

    /// A primary proposes a new value for the next decree.
    pub(crate) fn propose(&self, check: &Check, id: Id, is_change: bool) -> Option<State> {
        let member = &self.members[id];
        let is_free = member.role == Role::Idle || (check.flight == Flight::Several && member.is_primary());
        if !is_free || member.disk.newest.is_change {
            return None;
        }
        let mut next = self.next();
        next.budget.changes = next.budget.changes.saturating_sub(u8::from(is_change));
        next.send_vote(id, member.disk.newest.followed(member.losses, is_change));
        Some(next)
    }

    pub(crate) fn has_one_value_per_decree(&self) -> bool {
        let agree = |a: &(u8, Vote), b: &(u8, Vote)| a.0 != b.0 || b.1.holds(a.1);
        self.chosen.windows(2).all(|pair| agree(&pair[0], &pair[1]))
    }

    /// The members that vote and lack a chosen value cannot elect one of themselves, which would overwrite
    /// that value.
    pub(crate) fn keeps_what_is_chosen(&self, check: &Check) -> bool {
        let mut last_of_each_history = self.chosen.chunk_by(|a, b| a.0 == b.0).filter_map(<[_]>::last);
        last_of_each_history.all(|(history, chosen)| {
            let lacking = self.those(|member| {
                member.votes() && member.disk.history == *history && !member.disk.newest.holds(*chosen)
            });
            let hears =
                |id: Id, other: Id| !self.ignores(check, id, other, self.members[other].disk.generation);
            let supporters =
                |id: Id| lacking.members().filter(|other| hears(id, *other) && hears(*other, id)).count();
            lacking.len() < self.majority() || lacking.members().all(|id| supporters(id) < self.majority())
        })
    }
}
