//! Decides whether a fork of the history is the library's fault. It is *excused* if the members could not
//! have noticed the operator's mistake that has caused it. For example, a member returns on an old snapshot,
//! and forms a majority with members that never saw its newer log.

use rsl_core_protocol::types::Decree;

use super::{Loss, TIME_TO_REPORT};
use crate::checks::excuses::Excuse;
use crate::world::{Node, World};

impl World<'_> {
    /// Ends the excuses for forks once every loss is over, and no machine or snapshot can bring a fork back.
    pub(super) fn end_excuses(&mut self) {
        let is_over = |host: usize| {
            let known = &self.nodes[host];
            let is_spare = known.seen.accepted == Decree::ZERO && known.list.is_none() && !known.has_suffered;
            let is_gone = self.account.is_twin(host) && !known.is_used;
            is_spare
                || is_gone
                || (known.seen.loss.is_none() && !known.has_stopped() && self.is_current(host))
        };
        if self.account.snapshots.is_empty() && self.first_set().all(is_over) {
            let account = &mut self.account;
            account.branches.truncate(1);
            account.misled.clear();
            account.cause_of_fork = None;
            account.is_refounded = false;
            account.has_short_fork = false;
            account.unnoticed.clear();
            account.has_blind_founder = false;
        }
    }

    /// Whether enough members of this host's configuration were empty and unaware of any history, so that
    /// they could found a set.
    pub(in crate::faults::belonging) fn could_found(&self, host: usize) -> bool {
        let is_unaware =
            |host: &Node| matches!(host.seen.loss, Some((Loss::Empty { has_met_history: false }, _)));
        let Some(own) = self.nodes[host].seen.configuration.as_ref() else {
            return false;
        };
        if !is_unaware(&self.nodes[host]) {
            return false;
        }
        if self.plan.node.waits_for_all_founders {
            own.members.voters().all(|node| self.has_host(node.id, is_unaware))
        } else {
            // A founder waits for each member with which it has been in touch, and one with a history then
            // ends the founding.
            let is_empty =
                |other: &usize| matches!(self.nodes[*other].seen.loss, Some((Loss::Empty { .. }, _)));
            own.members.has_majority(|id| {
                self.has_host(id, |host| is_unaware(host) && host.seen.met.iter().all(is_empty))
            })
        }
    }

    /// Whether this host runs on an old or copied directory, and some majority has no member that knows it.
    pub(in crate::faults::belonging) fn could_go_unnoticed(&self, host: usize) -> bool {
        let known = &self.nodes[host];
        match &known.seen.loss {
            Some((Loss::Old { members, witnesses, .. }, _)) => {
                let is_unaware = |id| witnesses.known.keys().all(|witness| self.id_of(*witness) != id);
                members.has_majority(is_unaware) || self.account.members.has_majority(is_unaware)
            }
            // A second process with a member's id goes unnoticed only if that member is the sole voter,
            // because any other member sees that the process has the wrong address.
            Some((Loss::Copy, _)) => known
                .seen
                .configuration
                .as_ref()
                .is_some_and(|own| own.members.has_majority(|id| id == self.id_of(host))),
            Some((Loss::Empty { .. } | Loss::Identity, _)) | None => false,
        }
    }

    /// The excuse of a host whose old or copied directory could go unnoticed.
    pub(in crate::faults::belonging) fn excuse_for_copy(&self, host: usize) -> Option<Excuse> {
        let excuse = if self.account.is_twin(host) { Excuse::TwinOfOnlyVoter } else { Excuse::OldDirectory };
        self.could_go_unnoticed(host).then_some(excuse)
    }

    /// The undetectable fault, if any, that excuses this host for serving another history.
    pub(in crate::faults::belonging) fn excuse_for_fork(&self, host: usize) -> Option<Excuse> {
        let account = &self.account;
        // Whether a voter still holds an entry of the newest configuration. If none does, the set looks new.
        let has_voted = |host: usize| {
            let known = &self.nodes[host];
            let has_learned = known.seen.executed > account.begins && self.follows_set(host);
            account.members.voters().any(|voter| voter.id == self.id_of(host))
                && self.is_intact(host)
                && (has_learned || account.voters.contains(&host))
                && !matches!(known.seen.loss, Some((Loss::Empty { .. }, _)))
        };
        // Whether a host has got an unnoticed old directory since all machines were restored.
        let is_put_back = |host: usize| {
            self.nodes[host].seen.loss.as_ref().is_some_and(|(_, since)| *since > account.restored_at)
                && self.could_go_unnoticed(host)
        };
        let own = self.nodes[host].seen.configuration.as_ref().map(|own| &own.members);
        if account.cause_of_fork.is_some() {
            account.cause_of_fork
        } else if account.has_blind_founder || self.could_found(host) {
            Some(Excuse::BlindFounders)
        } else if account.is_restored && own == Some(&account.members) && !self.first_set().any(is_put_back) {
            // After a restore all directories are old. Only contact with a member that has the newer requests
            // reveals a fork.
            let has_met =
                |other: usize| self.is_current(other) && self.contact(host, other) >= TIME_TO_REPORT;
            let has_met = self.first_set().any(has_met)
                || account.forked.iter().any(|((one, other), since)| {
                    [*one, *other].contains(&host) && self.now.since(*since) >= TIME_TO_REPORT
                });
            if has_met {
                account.has_short_fork.then_some(Excuse::ShortFork)
            } else {
                Some(Excuse::RestoredMachines)
            }
        } else if let Some(excuse) = self.first_set().find_map(|host| self.excuse_for_copy(host)) {
            Some(excuse)
        } else if !self.first_set().any(has_voted) {
            Some(Excuse::BlindFounders)
        } else {
            None
        }
    }
}
