//! Simulates members that restart at another address, and an operator who tells the set that address. By
//! mistake, the operator may name a *twin* instead: another machine that runs with the member's id.

use std::net::Ipv4Addr;

use crate::checks::checker::Violation;
use crate::plan::{member, node, node_of};
use crate::world::{Check, World};
use rsl_core_protocol::types::Node;
use rsl_core_protocol::wire::admin::Edit;

impl World<'_> {
    /// Restarts a machine at the other of its two addresses. Returns whether it is in use.
    pub(super) fn change_address(&mut self, host: usize) -> Result<bool, Violation> {
        if !self.nodes[host].is_used {
            return Ok(false);
        }
        let original = node(host).ip;
        let [.., last_octet] = original.octets();
        let alternative = Ipv4Addr::new(10, 0, 3, last_octet);
        let is_at_original = self.network.addresses.of(host).ip == original;
        self.restart_at(host, if is_at_original { alternative } else { original })?;
        Ok(true)
    }

    fn restart_at(&mut self, host: usize, ip: Ipv4Addr) -> Check {
        self.stop_machine(host);
        self.network.addresses.set_ip(host, ip);
        self.start_machine(host)
    }

    /// Tells the set the address of a machine, or of the twin that has its id.
    pub(super) fn state_address(&mut self, host: usize, is_of_twin: bool) -> bool {
        let machine = if is_of_twin { self.account.twin } else { Some(host) };
        let Some(machine) = machine else { return false };
        let moved = self.network.addresses.of(machine).clone();
        let mut nodes = self.account.members.nodes.clone();
        // The operator states either the whole list, or only the move.
        let edit = if let Some(entry) = nodes.iter_mut().find(|entry| entry.id == moved.id)
            && self.rng.chance(400)
        {
            *entry = moved;
            Edit::Set(nodes)
        } else {
            Edit::Move(moved)
        };
        self.begin_call(edit, None);
        true
    }

    /// Whether this machine has taken the id of a member without its directory.
    pub(crate) fn is_empty_twin(&self, machine: usize) -> bool {
        self.account.is_twin(machine) && self.nodes[machine].observed.has_empty_directory()
    }

    /// Whether a machine runs where this entry expects it.
    pub(super) fn is_at_listed_address(&self, entry: &Node) -> bool {
        let Some(host) = node_of(entry.id) else { return false };
        host < self.plan.size() && self.network.addresses.of(host).ip == entry.ip
    }

    /// After the slips, the operator puts each machine at the address that the primary wants for it, or else
    /// that the set has last used.
    pub(super) fn follow_addresses(&mut self) -> Check {
        // A primary that is moved leaves the set without one for a while, so the operator waits for the next.
        let time_for_election = self.plan.slowest_delay() * 5;
        let has_just_moved = self.account.moved_at.is_some_and(|at| self.now.since(at) < time_for_election);
        if has_just_moved && self.primary().is_none() {
            return Ok(());
        }

        // The lists of members, in the order in which the operator trusts them.
        let mut lists = Vec::new();
        if let Some(primary) = self.primary().and_then(|host| self.process_at(host)) {
            let state = primary.node.wanted(primary.clock.shows(self.now));
            lists.extend(state.wanted);
            lists.push(state.members);
        }
        lists.push((*self.account.members).clone());

        let used_hosts: Vec<usize> = (0..self.plan.size()).filter(|host| self.nodes[*host].is_used).collect();
        for host in used_hosts {
            let Some(entry) = lists.iter().find_map(|list| list.get(member(host))) else { continue };
            // A twin has 10.0.2.1, or another port.
            let is_address_of_twin = entry.ip.octets()[2] == 2 || entry.rsl_port != node(host).rsl_port;
            if !is_address_of_twin && !self.is_at_listed_address(entry) {
                self.account.moved_at = Some(self.now);
                self.restart_at(host, entry.ip)?;
            }
        }
        Ok(())
    }

    /// What an unfinished membership change waits for, if it has no good reason to wait: all wanted members
    /// run with sound or new directories, and none serves another history.
    pub(super) fn overdue_wish(&self, primary: usize) -> Option<String> {
        let process = self.process_at(primary)?;
        let state = process.node.wanted(process.clock.shows(self.now));
        let wanted = state.wanted?;
        let has_strangers = self.account.twin.is_some() || self.account.second_set.is_some();
        if self.account.has_loss || has_strangers {
            return None;
        }
        let could_finish = wanted.nodes.iter().all(|entry| self.could_join(entry));
        could_finish.then(|| format!("{:?}", state.obstacle))
    }

    /// Whether the member of this entry runs at its address, and nothing has happened that may keep it out.
    fn could_join(&self, entry: &Node) -> bool {
        let Some(host) = node_of(entry.id) else { return false };
        if !self.is_at_listed_address(entry) {
            return false;
        }
        let machine = &self.nodes[host];
        let is_running = machine.process.is_some() && !machine.has_stopped();
        let is_untouched = !machine.was_ever_damaged && !self.account.ran_with_wrong_list.contains(&host);
        is_running && is_untouched && self.follows_set(host)
    }
}
