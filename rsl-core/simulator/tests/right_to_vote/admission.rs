//! The ways in which a member in doubt gets the right to vote.

use crate::check::{Check, Founding, Way, Weakness};
use crate::state::{Ballot, DECREES, Demands, Event, Evidence, Flight, Id, State, Vote};

impl State {
    /// A member in doubt gets the answer of another one. A late answer is the same as an early one that is
    /// used late.
    pub(crate) fn ask(&self, check: &Check, id: Id, other: Id) -> Option<State> {
        let (own, source) = (&self.members[id], &self.members[other]);
        let mut evidence = own.evidence?;
        let is_in_doubt = source.disk.is_in_doubt;
        let has_answered = source.answered_sound.has(id) || (is_in_doubt && source.answered_in_doubt.has(id));
        let is_ignored = !is_in_doubt && self.ignores(check, id, other, source.disk.generation);
        let is_refused = check.guards_generations && source.is_starting;
        if has_answered || is_ignored || is_refused || source.disk.history != own.disk.history {
            return None;
        }
        let mut next = self.next();
        if check.guards_generations {
            for third in (0..self.members.len()).filter(|third| *third != id) {
                next.remember(id, third, source.disk.remembers[third]);
            }
        }
        let demands = if is_in_doubt {
            if check.weakness != Some(Weakness::KeepsAnswersAfterAnotherLoss) {
                evidence.of_sound = Demands::default();
                next.members.iter_mut().for_each(|member| member.answered_sound.remove(id));
            }
            next.members[other].answered_in_doubt.add(id);
            &mut evidence.of_doubtful
        } else {
            next.members[other].answered_in_doubt.remove(id);
            next.members[other].answered_sound.add(id);
            &mut evidence.of_sound
        };
        let (newest, promised) = (source.disk.newest, source.disk.promised);
        if own.disk.newest.is_below(check.flight, newest.decree, newest.ballot) {
            let wanted = &mut demands.votes[usize::from(newest.decree)];
            *wanted = newest.ballot.max(*wanted);
        }
        demands.promised = demands.promised.max(promised);
        if let Some(owner) = promised.owner().filter(|_| check.allows(Way::Founded(Founding::ByMajority))) {
            demands.owners.add(owner);
        }
        evidence.told = evidence.told.max(source.disk.remembers[id]);
        next.members[id].evidence = Some(evidence);
        Some(next)
    }

    /// A primary tells a member in doubt its ballot and its newest decree (SERVED), or hears its run (KNOWN).
    pub(crate) fn meet_primary(&self, check: &Check, id: Id, primary: Id, way: Way) -> Option<State> {
        let (own, source) = (&self.members[id], &self.members[primary]);
        let mut evidence = own.evidence?;
        let place = if way == Way::Served { &mut evidence.served } else { &mut evidence.heard };
        let has_note = way == Way::Known && own.disk.known_above.is_some();
        if !source.is_primary() || place.is_some() || has_note || source.disk.history != own.disk.history {
            return None;
        }
        *place = Some((source.disk.promised, source.disk.newest.decree));
        evidence.told = evidence.told.max(source.disk.remembers[id]);
        let mut next = self.next();
        next.members[id].evidence = Some(evidence);
        if way == Way::Known && check.weakness == Some(Weakness::KnownWithoutChosenVote) {
            next.members[id].disk.known_above = Some(source.configuration());
        }
        Some(next)
    }

    /// A member has a newer vote. Its answers are void if it has left this configuration.
    pub(crate) fn note_learned(&mut self, check: &Check, id: Id, configuration: u8) {
        if self.members[id].configuration() != configuration {
            return self.forget_answers(id);
        }
        let member = &mut self.members[id];
        let Some(evidence) = &mut member.evidence else { return };
        for demands in [&mut evidence.of_sound, &mut evidence.of_doubtful] {
            for (decree, ballot) in (0..).zip(&mut demands.votes) {
                if !member.disk.newest.is_below(check.flight, decree, *ballot) {
                    *ballot = Ballot::EMPTY;
                }
            }
        }
    }

    pub(crate) fn forget_answers(&mut self, id: Id) {
        if let Some(evidence) = &mut self.members[id].evidence {
            (evidence.of_sound, evidence.of_doubtful) = Default::default();
        }
        for member in &mut self.members {
            member.answered_sound.remove(id);
            member.answered_in_doubt.remove(id);
        }
    }

    fn is_served(&self, check: &Check, id: Id, evidence: &Evidence) -> bool {
        let Some((ballot, decree)) = evidence.served else { return false };
        let disk = &self.members[id].disk;
        let needed = match check.weakness {
            Some(Weakness::ServedBySameDecree) => decree,
            Some(Weakness::ServedByNextDecree) => decree + 1,
            _ => decree + 2,
        };
        // The primary says that the decree is chosen. With one vote in flight, the next vote shows it too.
        let says_so = |(history, vote): &(u8, Vote)| {
            *history == disk.history && vote.ballot == disk.newest.ballot && vote.decree >= needed
        };
        let has_chosen = (disk.newest.decree >= needed && self.chosen.iter().any(says_so))
            || (disk.newest.decree > needed && check.flight == Flight::One);
        match check.weakness {
            Some(Weakness::ServedByAnyBallot) => {
                has_chosen && disk.newest.ballot.configuration() == ballot.configuration()
            }
            Some(Weakness::ServedWithoutHolding) => {
                disk.newest.ballot == ballot && self.chosen.iter().any(|(_, vote)| vote.decree >= needed)
            }
            _ => has_chosen && disk.newest.ballot == ballot,
        }
    }

    fn has_evidence(&self, check: &Check, id: Id, evidence: &Evidence, way: Way) -> bool {
        let own = &self.members[id];
        let sound = self.those(|member| member.answered_sound.has(id));
        let doubtful = self.those(|member| member.answered_in_doubt.has(id));
        let (answers, others) = (sound.len() + doubtful.len(), self.members.len() - 1);
        let has_learned =
            || [evidence.of_sound.votes, evidence.of_doubtful.votes] == [[Ballot::EMPTY; DECREES]; 2];
        let sees_no_history = || own.disk.newest.ballot == Ballot::EMPTY && has_learned();
        match way {
            Way::Served => self.is_served(check, id, evidence),
            Way::Known => {
                own.disk.known_above.is_some_and(|above| own.configuration() > above)
                    && (!own.is_starting || check.weakness == Some(Weakness::NoteBeforeStatusRound))
            }
            Way::Answered => {
                answers == others
                    && doubtful.len() + 1 < self.majority()
                    && has_learned()
                    && !own.disk.newest.is_change
            }
            Way::Founded(Founding::ByAll) => answers == others && sees_no_history(),
            Way::Founded(Founding::ByMajority) => {
                let owners_are_sound =
                    evidence.of_sound.owners.is_within(sound) && evidence.of_doubtful.owners.is_within(sound);
                sees_no_history()
                    && (answers == others || (answers + 1 >= self.majority() && owners_are_sound))
            }
            Way::Vouched => {
                let silent = self.those(|member| {
                    !member.is_dead && !member.answered_sound.has(id) && !member.answered_in_doubt.has(id)
                });
                // The one that has not answered is this member itself.
                silent.len() == 1 && self.members.iter().any(|member| member.is_dead) && has_learned()
            }
        }
    }

    pub(crate) fn admit(&self, check: &Check, id: Id, way: Way) -> Option<State> {
        let evidence =
            self.members[id].evidence.filter(|evidence| self.has_evidence(check, id, evidence, way))?;
        let mut next = self.next();
        next.forget_answers(id);
        let member = &mut next.members[id];
        member.evidence = None;
        let disk = &mut member.disk;
        disk.is_in_doubt = false;
        disk.known_above = None;
        if !matches!(way, Way::Served | Way::Known) {
            disk.promised = disk.promised.max(evidence.of_sound.promised).max(evidence.of_doubtful.promised);
        }
        if check.old_directories.is_some() {
            disk.generation = disk.newest.decree.max(evidence.told) + 1;
        }
        if let Some(unmounted) = next.unmounted.as_mut().filter(|unmounted| unmounted.member == id) {
            unmounted.later = Some(disk.generation);
        }
        next.outdated = next.outdated.filter(|outdated| *outdated != id);
        next.event = Some(match way {
            Way::Served => Event::Served,
            Way::Known => Event::Known,
            Way::Answered => Event::Answered,
            Way::Founded(_) => Event::Founded,
            Way::Vouched => Event::Vouched,
        });
        Some(next)
    }
}
