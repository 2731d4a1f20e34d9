//! The safety checks for runs in which an operator's mistake may fork the history. They use only what clients
//! and operators see: acknowledgements, states, identities and readiness. The parent module lists the rules.

use std::sync::Arc;
use std::time::Duration;

use super::account::Branch;
use super::histories::State;
use crate::checks::checker::Violation;
use crate::checks::excuses::Excuse;
use crate::world::machine::{Call, StateAt};
use crate::world::network::ProcessId;
use crate::world::{Check, Event, FIRST_SET, World};
use rsl_core_protocol::types::{Configuration, Decree, Instant};

/// The index of the set's own history in `Account::branches`.
const MAIN_BRANCH: usize = 0;
/// After this much contact with a serving member, a member must have stopped acknowledging requests in its
/// own fork.
const FORK_STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// After this much contact, two members with different states must not both be ready.
pub(super) const FORK_DETECTION_TIMEOUT: Duration = Duration::from_secs(15);

impl World<'_> {
    /// Checks a call of a running process to its application, which the tree of states has followed.
    pub(crate) fn watch_call(&mut self, ProcessId { node: host, .. }: ProcessId, call: &Call) -> Check {
        if self.plan.slips.is_none() {
            return Ok(());
        }
        self.update_observations(host);
        let has_answered = &mut self.nodes[host].observed.has_answered;
        match call {
            Call::Answered(_, cookies, _) => *has_answered = cookies.iter().any(|cookie| !cookie.is_none()),
            Call::Finished(vote, state) => {
                let had_answered = std::mem::take(has_answered);
                if had_answered && state.is_some() {
                    self.check_acknowledgement(host, vote.decree())?;
                }
            }
            _ => {}
        }
        self.check_set(host)
    }

    /// Checks and records that a host has answered requests of its clients in its present state.
    fn check_acknowledgement(&mut self, host: usize, decree: Decree) -> Check {
        let set = self.network.addresses.set_of(host);
        let state = self.nodes[host].observed.state;
        let now = self.now;
        self.trace
            .note(now, &[51, host as u64], || format!("node {host} acknowledges {state:?} at {decree}"));
        if let Some(identity) = self.nodes[host].set_identity()
            && !self.account.identities.iter().any(|of_set| of_set.contains(&identity))
        {
            self.account.identities[set].push(identity);
        }
        let Some(configuration) = self.nodes[host].observed.configuration.clone() else {
            return Ok(());
        };
        if set != FIRST_SET {
            return Ok(());
        }

        // Find or begin the branch of the history that has this state.
        let fits = |branch: &Branch| self.checker.histories.are_one_history(state, branch.tip);
        let index = match self.account.branches.iter().position(fits) {
            Some(index) => index,
            None => self.begin_branch(host, decree)?,
        };
        let branch = &mut self.account.branches[index];
        // A host that lags acknowledges an earlier state, which leaves the tip where it is.
        if self.checker.histories.contains(state, branch.tip) {
            *branch = Branch { tip: state, acknowledged_at: now };
        }
        if index == MAIN_BRANCH {
            self.follow_main_branch(host, &configuration);
        }
        self.check_own_history(host, index)
    }

    /// Updates the account after `host` has acknowledged a request in the set's own history.
    fn follow_main_branch(&mut self, host: usize, configuration: &Configuration) {
        // A wrong list of founders does not count as a later configuration.
        let has_wrong_list = configuration.number <= 1
            && configuration.members != self.account.members
            && !self.account.is_restored;
        if configuration.number > self.account.configuration_number && !has_wrong_list {
            self.account.is_refounded |= self.account.is_restored && self.could_found(host);
            self.enter_configuration(configuration);
        }

        let has_voted = |host: &usize| self.nodes[*host].observed.accepted > self.account.first_decree;
        self.account.hosts_with_entry = self.first_set().filter(has_voted).collect();

        if self.account.is_twin(host) || configuration.members != self.account.members {
            // A twin or a host with another list has acknowledged first, so the fork will show at a member
            // that has lost nothing.
            let could_found = self.could_found(host);
            self.account.is_refounded |= could_found;
            let cause = if could_found { Some(Excuse::BlindFounders) } else { self.excuse_for_copy(host) };
            self.account.cause_of_fork = self.account.cause_of_fork.or(cause);
        }
    }

    /// Records that the set serves with a new configuration. The operator stops most of the removed members.
    fn enter_configuration(&mut self, configuration: &Configuration) {
        let earlier = std::mem::replace(&mut self.account.members, Arc::clone(&configuration.members));
        self.account.configuration_number = configuration.number;
        self.account.first_decree = configuration.initial_decree;
        if self.account.is_restored || !self.history_may_fork() {
            return;
        }
        for host in 0..self.plan.size() {
            let id = self.id_of(host);
            let is_removed = earlier.contains(id) && !configuration.members.contains(id);
            if is_removed && self.rng.chance(700) {
                self.after(Duration::ZERO, Event::Retire(host));
            }
        }
    }

    /// Records a new history with acknowledged requests. Any but the first is a violation, unless an
    /// undetectable fault excuses it.
    fn begin_branch(&mut self, host: usize, decree: Decree) -> Result<usize, Violation> {
        if let Some(main) = self.account.branches.first() {
            let rival = self.first_set().find(|other| self.serves(*other, main));
            let text =
                format!("node {host} acknowledges {decree} in a history that lacks acknowledged requests");
            let violation = match rival {
                Some(rival) => Violation::new("two histories", format!("{text}, while node {rival} serves")),
                None if self.account.is_restored => Violation::new("stale leader", text),
                None => Violation::new("lost request", text),
            };
            let excuse = self.excuse_for_fork(host);
            self.forgive(violation, excuse.as_slice())?;
            self.account.is_refounded |= self.could_found(host);
            self.account.cause_of_fork = excuse;
        }
        self.account
            .branches
            .push(Branch { tip: self.nodes[host].observed.state, acknowledged_at: self.now });
        Ok(self.account.branches.len() - 1)
    }

    /// Checks that a consistent read sees `floor`, which the first set had acknowledged when the read began.
    pub(crate) fn check_read_after_slip(&mut self, host: usize, view: StateAt, floor: State) -> Check {
        let state = self.checker.histories.state_with(host, view)?;
        if self.network.addresses.set_of(host) != FIRST_SET || self.checker.histories.contains(state, floor) {
            return Ok(());
        }
        let text = format!("a read at node {host} sees {state:?}, when {floor:?} was acknowledged");
        self.forgive(Violation::new("consistent reads", text), self.excuse_for_fork(host).as_slice())
    }

    /// Checks that two histories do not both continue once their members are in contact. `host` has just
    /// acknowledged a request in `own_branch`.
    fn check_own_history(&mut self, host: usize, own_branch: usize) -> Check {
        for (index, branch) in self.account.branches.iter().enumerate() {
            let is_growing = self.now.since(branch.acknowledged_at) < self.plan.load * 4;
            if index == own_branch || !is_growing {
                continue;
            }
            let is_rival =
                |other: &usize| self.serves(*other, branch) && self.must_know_of_fork(host, *other);
            if let Some(other) = self.first_set().find(is_rival) {
                let text = format!(
                    "node {host} acknowledges a history of its own, though node {other} serves and has reached it"
                );
                let excuse = self.excuse_for_unnoticed_fork(host, other);
                return self.forgive(Violation::new("own history", text), excuse.as_slice());
            }
        }
        Ok(())
    }

    /// Whether a host admits requests, and has all acknowledged requests of this branch.
    fn serves(&self, host: usize, branch: &Branch) -> bool {
        let machine = &self.nodes[host];
        machine.admits_requests() && self.checker.histories.contains(machine.observed.state, branch.tip)
    }

    /// Whether `other` has been connected to `host`, and their states have differed, for `FORK_STOP_TIMEOUT`.
    fn must_know_of_fork(&self, host: usize, other: usize) -> bool {
        let connected_at = self.account.contacts.get(&(other, host));
        let forked_at = self.account.forked_since.get(&(host.min(other), host.max(other)));
        let is_long_ago = |time: &Instant| self.now.since(*time) >= FORK_STOP_TIMEOUT;
        connected_at.is_some_and(is_long_ago) && forked_at.is_some_and(is_long_ago)
    }

    /// Whether two hosts belong to different sets, because one was founded in a way that nobody could
    /// prevent.
    fn are_two_sets(&self, one: usize, other: usize) -> bool {
        if self.nodes[one].set_identity() == self.nodes[other].set_identity() {
            // A founder that has only copied the log keeps the set's identity when it founds another set.
            return self.has_founded_without(one, other) || self.has_founded_without(other, one);
        }
        self.account.is_refounded || self.could_found(one) || self.could_found(other)
    }

    /// Whether `host` has founded a set with a list that lacks `other`. To `host`, the other is then a caller
    /// from outside, which must not be able to stop a set.
    fn has_founded_without(&self, host: usize, other: usize) -> bool {
        let Some(own) = &self.nodes[host].observed.configuration else { return false };
        self.account.cause_of_fork == Some(Excuse::BlindFounders)
            && self.account.ran_with_wrong_list.contains(&host)
            && !own.members.contains(self.id_of(other))
    }

    /// Checks that two members with forked states are not both ready after `FORK_DETECTION_TIMEOUT` of
    /// contact.
    pub(super) fn compare_members(&mut self) -> Check {
        let forked_before = std::mem::take(&mut self.account.forked_since);
        for &(from, to) in self.account.contacts.keys() {
            let one = from.min(to);
            let other = from.max(to);
            let hosts = [&self.nodes[one], &self.nodes[other]];
            let fork = self
                .checker
                .histories
                .fork_decree(hosts[0].observed.position(), hosts[1].observed.position());
            let Some(decree) = fork else { continue };
            if !self.are_of_first_set(one, other) {
                continue;
            }
            let are_ready = || hosts.iter().all(|host| host.is_ready(self.now));
            if self.are_two_sets(one, other) {
                if are_ready() {
                    self.checker.excuses.add(Excuse::BlindFounders, "ready and different");
                }
                continue;
            }
            let since = forked_before.get(&(one, other)).copied().unwrap_or(self.now);
            self.account.forked_since.insert((one, other), since);
            if self.now.since(since) >= FORK_DETECTION_TIMEOUT && are_ready() {
                // A digest sees into a blind spot, and may be twenty digests away [V7-58].
                let is_digest_overdue = self.plan.service.has_digest
                    && self.now.since(since) >= FORK_DETECTION_TIMEOUT + self.plan.durations.digest * 20;
                let excuse = self.excuse_for_unnoticed_fork(one, other);
                let Some(excuse) = excuse.filter(|excuse| *excuse == Excuse::ShortFork || !is_digest_overdue)
                else {
                    let text =
                        format!("nodes {one} and {other} are ready, with different states since {decree}");
                    return Err(Violation::new("ready and different", text));
                };
                self.checker.excuses.add(excuse, "ready and different");
                self.account.cause_of_fork.get_or_insert(excuse);
            }
        }
        Ok(())
    }
}
