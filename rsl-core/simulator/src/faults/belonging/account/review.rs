//! Updates the account of lost data at intervals, from how long the machines (*hosts*) have been in contact.
//!
//! The simulator does not ask a replica what it knows. It assumes that a member must know a fact after enough
//! undisturbed contact with a member that has it. In this way a member becomes a *witness* that a snapshot of
//! another one is old, and a member with an empty directory learns that the set has a history. A loss ends
//! when its host has caught up.

use std::time::Duration;

use super::{Loss, TIME_TO_REPORT, Witness};
use crate::faults::belonging::histories::State;
use crate::faults::belonging::snapshots::Snapshot;
use crate::plan::node_of;
use crate::world::World;
use rsl_core_protocol::engine::Role;
use rsl_core_protocol::types::Decree;

/// After this much contact an empty member knows that another member has a history.
const TIME_TO_MEET_HISTORY: Duration = Duration::from_secs(1);

impl World<'_> {
    /// Records what the members have learned from their contacts since the last call.
    pub(in crate::faults::belonging) fn review_account(&mut self) {
        // The snapshots are taken out, so that `add_witnesses` can read the rest of the world.
        let mut snapshots = std::mem::take(&mut self.account.snapshots);
        for snapshot in snapshots.values_mut() {
            self.add_witnesses(snapshot);
        }
        self.account.snapshots = snapshots;

        // A witness that keeps running gains the time to store what it knows.
        let now = self.now;
        let is_running: Vec<bool> = self.nodes.iter().map(|host| host.process.is_some()).collect();
        for witnesses in self.witnesses_of_all_snapshots() {
            for (host, witness) in &mut witnesses.known {
                if is_running[*host] {
                    witness.ran_until = now;
                }
            }
        }

        for host in self.first_set().filter(|host| is_running[*host]) {
            self.note_unnoticed_directory(host);
            self.note_founders_met(host);
            self.review_loss(host);
        }
        self.review_twin();
        // A short fork is an excuse only after a restore of all machines.
        if self.account.is_restored {
            self.note_short_forks();
        }
        self.end_excuses();
    }

    /// Once a host's log is beyond its snapshot, each member in contact with it becomes a witness.
    fn add_witnesses(&self, snapshot: &mut Snapshot) {
        let now = self.now;
        if !self.has_outgrown(snapshot) {
            snapshot.witnesses.outgrown_at = None;
            return;
        }
        let outgrown_at = *snapshot.witnesses.outgrown_at.get_or_insert(now);
        if now.since(outgrown_at) < TIME_TO_REPORT {
            return;
        }
        for other in 0..self.plan.size() {
            let has_report = self.contact_time(snapshot.host, other) >= TIME_TO_REPORT;
            if has_report && self.nodes[other].observed.loss.is_none() {
                snapshot.witnesses.known.entry(other).or_insert(Witness { knows_since: now, ran_until: now });
            }
        }
    }

    /// Whether the host of a snapshot has lost nothing, and has executed two entries that the snapshot lacks.
    fn has_outgrown(&self, snapshot: &Snapshot) -> bool {
        let machine = &self.nodes[snapshot.host];
        if machine.observed.loss.is_some() {
            return false;
        }
        let is_two_beyond = |decree: Decree| machine.observed.executed.0 >= decree.0 + 2;
        // Entries under a later ballot have replaced the uncommitted tail of the snapshot, however long that
        // is.
        let has_replaced_tail = match (snapshot.tail, machine.newest_ballot()) {
            (Some(tail), Some(ballot)) => ballot.id > tail.ballot.id && is_two_beyond(tail.executed),
            _ => false,
        };
        is_two_beyond(snapshot.highest_decree) || has_replaced_tail
    }

    /// Records that a host's old directory could go unnoticed. From then on, also records each primary that
    /// lacks acknowledged requests.
    fn note_unnoticed_directory(&mut self, host: usize) {
        if self.could_go_unnoticed(host) {
            self.account.ran_unnoticed.insert(host);
        }
        let is_primary = self.process_at(host).is_some_and(|process| process.node.role() == Role::Primary);
        let is_outdated_primary = is_primary && !self.is_current(host);
        if !self.account.ran_unnoticed.is_empty() && is_outdated_primary {
            self.account.misled_primaries.insert(host);
        }
    }

    /// Records that the set has moved a member to its twin and has admitted that. The others then remember a
    /// directory that is newer than the member's own, until the member is ready and beyond it.
    fn review_twin(&mut self) {
        let Some(twin) = self.account.twin else { return };
        let address = self.network.addresses.of(twin);
        let Some(original) = node_of(address.id) else { return };
        let observed = &self.nodes[twin].observed;
        let Some(process) = self.process_at(twin) else {
            let machine = &self.nodes[original];
            if machine.is_ready(self.now) && machine.observed.executed > observed.executed {
                self.account.replaced_by_twin = None;
            }
            return;
        };
        // The first configuration is the list that the twin was started with.
        let changed = observed.configuration.as_ref().filter(|own| own.number > 1);
        let entry = changed.and_then(|own| own.members.get(address.id));
        let is_listed =
            entry.is_some_and(|entry| entry.ip == address.ip && entry.rsl_port == address.rsl_port);
        if is_listed && !process.must_relearn() {
            self.account.replaced_by_twin = Some(original);
        }
    }

    /// Records the founders with which a founder is in contact. Those with a wrong list do not count.
    fn note_founders_met(&mut self, host: usize) {
        let is_founder = host < self.plan.initial;
        if !is_founder || self.account.ran_with_wrong_list.contains(&host) {
            return;
        }
        for other in 0..self.plan.initial {
            let has_met = self.contact_time(host, other) >= TIME_TO_MEET_HISTORY;
            if has_met && !self.account.ran_with_wrong_list.contains(&other) {
                self.nodes[host].observed.founders_met.insert(other);
            }
        }
    }

    /// Ends a host's loss once it is ready and has a request that was acknowledged after the loss. Until
    /// then, records whether an empty host has met a member with a history.
    fn review_loss(&mut self, host: usize) {
        let Some((_, lost_at)) = self.nodes[host].observed.loss else { return };
        // The host must reach one fixed state, not the newest, because a secondary may always lag by one
        // decree.
        if let Some(main) = self.account.branches.first()
            && main.acknowledged_at > lost_at
        {
            self.nodes[host].observed.catch_up_target.get_or_insert(main.tip);
        }

        if self.has_caught_up(host) && self.nodes[host].is_ready(self.now) {
            self.nodes[host].observed.loss = None;
            self.trace.note(self.now, &[50, host as u64], || {
                format!("node {host} has all that was acknowledged, and is ready")
            });
            return;
        }

        let meets_history = self.first_set().any(|other| self.meets_history_at(host, other));
        if let Some((Loss::Empty { has_met_history }, _)) = &mut self.nodes[host].observed.loss {
            *has_met_history |= meets_history;
        }
    }

    /// Whether a host is a member, and has reached its `catch_up_target` in the history of the set.
    fn has_caught_up(&self, host: usize) -> bool {
        let observed = &self.nodes[host].observed;
        let Some(target) = observed.catch_up_target else { return false };
        let has_reached_target = self.checker.histories.contains(observed.state, target);
        let is_member = !self.account.is_twin(host) && self.account.members.contains(self.id_of(host));
        let agrees_with_set = self.knows_members(host) && self.follows_set(host);
        has_reached_target && is_member && agrees_with_set
    }

    /// Whether an empty host must have learned from `other` that the set has a history.
    fn meets_history_at(&self, host: usize, other: usize) -> bool {
        let own = &self.nodes[host].observed;
        let theirs = &self.nodes[other].observed;
        let contact = self.contact_time(host, other);
        if contact < TIME_TO_MEET_HISTORY {
            return false;
        }
        let has_whole_history = self.is_intact(other) && theirs.loss.is_none();
        if !has_whole_history {
            return false;
        }

        // The contact comes too late if the host has already founded a set. An earlier election shows that,
        // and so do log entries that did not come from the other's history.
        let precedes_election =
            own.first_election_at.is_none_or(|first_election_at| self.now.since(first_election_at) < contact);
        let has_empty_log = own.accepted == Decree::ZERO;
        let has_their_entries =
            own.state != State::default() && self.checker.histories.contains(theirs.state, own.state);
        precedes_election && (has_empty_log || has_their_entries)
    }

    /// Records forks between two members in contact that may go unnoticed. Members compare hashes of their
    /// histories, but one whose checkpoint is beyond the other's last decree can do so only at sparse
    /// decrees. It is sure to notice a fork only if the other's branch is longer than a quarter of its own.
    fn note_short_forks(&mut self) {
        for &(from, to) in self.account.contacts.keys() {
            let one = &self.nodes[from];
            let other = &self.nodes[to];
            if !self.are_of_first_set(from, to) {
                continue;
            }
            let (ahead, behind) =
                if one.observed.executed > other.observed.executed { (one, other) } else { (other, one) };
            let fork_decree =
                self.checker.histories.fork_decree(ahead.observed.position(), behind.observed.position());
            let Some(fork_decree) = fork_decree else { continue };

            let checkpoint = ahead.process.as_ref().and_then(|process| process.files.current_checkpoint());
            let compares_sparsely = checkpoint.unwrap_or_default() > behind.observed.executed;
            let long_branch = ahead.observed.executed.0 - fork_decree.0;
            let short_branch = behind.observed.executed.0 - fork_decree.0;
            self.account.has_short_fork |= compares_sparsely && short_branch * 4 <= long_branch;
        }
    }
}
