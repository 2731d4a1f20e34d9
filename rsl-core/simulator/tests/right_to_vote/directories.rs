//! What happens to machines and directories, and the generations that expose an old directory.

use crate::check::{Check, Weakness};
use crate::state::{Directory, Event, Evidence, Id, Role, State, Unmounted};

/// How a member loses its directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Loss {
    Wipe,
    /// The member starts with an empty directory, and the old one may return.
    Unmount,
    /// The member starts with a backup, which is the beginning of another history.
    Restore,
}

impl State {
    pub(crate) fn may_lose(&self) -> bool {
        self.budget.wipes + self.budget.unmounts + self.budget.restores > 0 || self.unmounted.is_some()
    }

    /// Begins a new run of a member. What it has sent stays in flight.
    fn restart(&mut self, id: Id, disk: Directory) {
        self.forget_answers(id);
        self.end_status_round(id);
        let member = &mut self.members[id];
        member.disk = disk;
        member.role = Role::Secondary;
        member.evidence = disk.is_in_doubt.then(Evidence::default);
    }

    pub(crate) fn lose(&self, check: &Check, id: Id, loss: Loss) -> State {
        let mut next = self.next();
        let left = match loss {
            Loss::Wipe => &mut next.budget.wipes,
            Loss::Unmount => &mut next.budget.unmounts,
            Loss::Restore => &mut next.budget.restores,
        };
        *left = left.saturating_sub(1);
        if loss == Loss::Unmount {
            next.unmounted = Some(Unmounted { member: id, disk: self.members[id].disk, later: None });
        }
        let history = u8::from(loss == Loss::Restore && check.weakness != Some(Weakness::NoHistoryIds));
        next.restart(id, Directory { history, is_in_doubt: true, ..Directory::default() });
        next.members[id].losses += 1;
        next.outdated = next.outdated.filter(|outdated| *outdated != id);
        next
    }

    /// The old directory returns, if enough members remember a later one, or if no later one was admitted.
    pub(crate) fn mount_again(&self, check: &Check) -> Option<State> {
        let Unmounted { member: id, disk, later } = self.unmounted?;
        if let Some(later) = later {
            let least = if check.weakness == Some(Weakness::LaterNeedNotBeHigher) {
                later
            } else {
                later.max(disk.generation + 1)
            };
            if self.those(|member| member.disk.remembers[id] >= least).len() < check.old_directories? {
                return None;
            }
        }
        let mut next = self.next();
        next.unmounted = None;
        next.outdated = later.map(|_| id);
        next.restart(id, disk);
        next.members[id].losses += 1;
        next.members[id].is_starting = check.weakness != Some(Weakness::NoStatusRound);
        Some(next)
    }

    /// A member stops for good. An operator who vouches does so afterwards, and the members in doubt then ask
    /// again.
    pub(crate) fn die(&self, check: &Check, id: Id) -> State {
        let mut next = self.next();
        next.budget.deaths = next.budget.deaths.saturating_sub(1);
        next.members[id].is_dead = true;
        next.members[id].role = Role::Secondary;
        if check.weakness != Some(Weakness::VouchedWithEarlierAnswers) {
            (0..self.members.len()).for_each(|member| next.forget_answers(member));
        }
        next
    }

    pub(crate) fn ignores(&self, check: &Check, id: Id, sender: Id, generation: u8) -> bool {
        generation < self.members[id].disk.remembers[sender]
            && check.weakness != Some(Weakness::NoGenerations)
    }

    pub(crate) fn remember(&mut self, id: Id, sender: Id, generation: u8) {
        let known = &mut self.members[id].disk.remembers[sender];
        *known = generation.max(*known);
    }

    fn end_status_round(&mut self, id: Id) {
        self.members[id].is_starting = false;
        self.members.iter_mut().for_each(|member| member.answered_status.remove(id));
    }

    /// A member announces its generation to another one, and gets an answer.
    pub(crate) fn announce(&self, check: &Check, id: Id, other: Id) -> Option<State> {
        let (own, peer) = (&self.members[id], &self.members[other]);
        let (generation, known) = (own.disk.generation, peer.disk.remembers[id]);
        let is_news =
            if own.is_starting { !peer.answered_status.has(id) } else { own.votes() && generation != known };
        let is_refused = check.guards_generations && peer.disk.is_in_doubt;
        if !is_news || is_refused || own.disk.history != peer.disk.history {
            return None;
        }
        let mut next = self.next();
        if self.ignores(check, other, id, generation) {
            next.restart(id, Directory { is_in_doubt: true, known_above: None, ..own.disk });
            next.members[id].evidence = Some(Evidence { told: known, ..Evidence::default() });
            next.outdated = next.outdated.filter(|outdated| *outdated != id);
            next.event = Some(Event::Exposed);
            return Some(next);
        }
        next.remember(other, id, generation);
        if own.is_starting {
            next.members[other].answered_status.add(id);
            if next.those(|member| member.answered_status.has(id)).len() + 1 >= self.majority() {
                next.end_status_round(id);
                if self.outdated == Some(id) && !own.disk.is_in_doubt {
                    next.event = Some(Event::OldDirectoryVotes);
                }
            }
        }
        Some(next)
    }
}
