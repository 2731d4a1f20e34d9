//! Decides whether a fork of the history is the library's fault. It is *excused* if the members could not
//! have noticed the operator's mistake that has caused it. For example, a member returns on an old snapshot,
//! and forms a majority with members that never saw its newer log.

use rsl_core_protocol::types::{Decree, MemberId};

use super::{Loss, TIME_TO_REPORT};
use crate::checks::excuses::Excuse;
use crate::world::{Node, World};

impl World<'_> {
    /// Ends the excuses for forks once every loss is over, and no machine or snapshot can bring a fork back.
    pub(super) fn end_excuses(&mut self) {
        if self.account.snapshots.is_empty() && self.first_set().all(|host| self.cannot_bring_fork(host)) {
            let account = &mut self.account;
            account.branches.truncate(1);
            account.misled_primaries.clear();
            account.cause_of_fork = None;
            account.is_refounded = false;
            account.has_short_fork = false;
            account.blind_spots.clear();
            account.ran_unnoticed.clear();
            account.has_blind_founder = false;
        }
    }

    /// Whether a host has never taken part, is a twin that is gone, or has caught up with the set.
    fn cannot_bring_fork(&self, host: usize) -> bool {
        let machine = &self.nodes[host];
        let is_spare =
            machine.observed.accepted == Decree::ZERO && machine.list.is_none() && !machine.was_ever_damaged;
        let is_retired_twin = self.account.is_twin(host) && !machine.is_used;
        let has_caught_up =
            machine.observed.loss.is_none() && !machine.has_stopped() && self.is_current(host);
        is_spare || is_retired_twin || has_caught_up
    }

    /// Whether enough members of this host's configuration were empty and unaware of any history, so that
    /// they could found a set.
    pub(in crate::faults::belonging) fn could_found(&self, host: usize) -> bool {
        let is_unaware = |machine: &Node| {
            matches!(machine.observed.loss, Some((Loss::Empty { has_met_history: false }, _)))
        };
        let Some(own) = self.nodes[host].observed.configuration.as_ref() else {
            return false;
        };
        if !is_unaware(&self.nodes[host]) || !self.may_found(host) {
            return false;
        }
        if self.plan.node.waits_for_all_founders {
            own.members.voters().all(|node| self.has_host(node.id, is_unaware))
        } else {
            // A founder waits for each member with which it has been in touch, and one with a history then
            // ends the founding.
            let is_empty = |other: &usize| self.nodes[*other].observed.has_empty_directory();
            let would_found =
                |machine: &Node| is_unaware(machine) && machine.observed.founders_met.iter().all(is_empty);
            own.members.has_majority(|id| self.has_host(id, would_found))
        }
    }

    /// Whether the member with this id, or its twin, is selected.
    fn has_host(&self, id: MemberId, is_selected: impl Fn(&Node) -> bool) -> bool {
        self.first_set().any(|host| self.id_of(host) == id && is_selected(&self.nodes[host]))
    }

    /// Whether this host runs on an old or copied directory, and some majority has no member that knows it.
    pub(in crate::faults::belonging) fn could_go_unnoticed(&self, host: usize) -> bool {
        let machine = &self.nodes[host];
        match &machine.observed.loss {
            Some((Loss::Old { members, witnesses, .. }, _)) => {
                let is_unaware = |id| witnesses.known.keys().all(|witness| self.id_of(*witness) != id);
                members.has_majority(is_unaware) || self.account.members.has_majority(is_unaware)
            }
            // A second process with a member's id goes unnoticed only if that member is the sole voter,
            // because any other member sees that the process has the wrong address.
            Some((Loss::Copy, _)) => machine
                .observed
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
        if account.cause_of_fork.is_some() {
            return account.cause_of_fork;
        }
        if account.has_blind_founder || self.could_found(host) {
            return Some(Excuse::BlindFounders);
        }
        if self.is_fork_of_restore(host) {
            // After a restore all directories are old. Only contact with a member that has the newer requests
            // reveals a fork.
            if !self.has_met_other_history(host) {
                return Some(Excuse::RestoredMachines);
            }
            let blind_spot = || self.first_set().find_map(|other| self.blind_spot_of(host, other));
            return account.has_short_fork.then_some(Excuse::ShortFork).or_else(blind_spot);
        }
        if let Some(excuse) = self.first_set().find_map(|other| self.excuse_for_copy(other)) {
            return Some(excuse);
        }
        let set_looks_new = !self.first_set().any(|other| self.is_voter_with_history(other));
        set_looks_new.then_some(Excuse::BlindFounders)
    }

    /// Why two hosts in contact need not notice that their states have forked.
    pub(in crate::faults::belonging) fn excuse_for_unnoticed_fork(
        &self,
        one: usize,
        other: usize,
    ) -> Option<Excuse> {
        if self.account.has_short_fork {
            return Some(Excuse::ShortFork);
        }
        // A blind spot hides a fork, but is no cause for one.
        self.excuse_for_fork(one).or_else(|| self.excuse_for_fork(other))?;
        self.blind_spot_of(one, other).or_else(|| self.blind_spot_of(other, one))
    }

    /// Whether only the restore of all machines can explain this host's fork: the host has the set's members,
    /// and no host has got an unnoticed old directory since the restore.
    fn is_fork_of_restore(&self, host: usize) -> bool {
        let account = &self.account;
        let configuration = self.nodes[host].observed.configuration.as_ref();
        let has_same_members = configuration.is_some_and(|own| own.members == account.members);
        let is_put_back = |other: usize| {
            self.nodes[other].observed.has_lost_after(account.restored_at) && self.could_go_unnoticed(other)
        };
        account.is_restored && has_same_members && !self.first_set().any(is_put_back)
    }

    /// Whether a host has had the time to get a report from a member that has all acknowledged requests, or
    /// from one whose state has forked from its own.
    fn has_met_other_history(&self, host: usize) -> bool {
        let has_reported =
            |other: usize| self.is_current(other) && self.contact_time(host, other) >= TIME_TO_REPORT;
        let has_met_fork = self.account.forked_since.iter().any(|(&(one, other), since)| {
            (one == host || other == host) && self.now.since(*since) >= TIME_TO_REPORT
        });
        self.first_set().any(has_reported) || has_met_fork
    }

    /// Whether a host is a voter that still holds an entry of the newest configuration.
    fn is_voter_with_history(&self, host: usize) -> bool {
        let account = &self.account;
        let observed = &self.nodes[host].observed;
        let is_voter = account.members.voters().any(|voter| voter.id == self.id_of(host));
        let has_learned = observed.executed > account.first_decree && self.follows_set(host);
        let has_got_entry = has_learned || account.hosts_with_entry.contains(&host);
        let has_kept_entry = self.is_intact(host) && !observed.has_empty_directory();
        is_voter && has_got_entry && has_kept_entry
    }
}
