//! Simulates members that restart at another address, and an operator who tells the set that address. By
//! mistake, the operator may name a *twin* instead: another machine that runs with the member's id.

use std::net::Ipv4Addr;

use super::account::Loss;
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
        let first = node(host).ip;
        let [.., last] = first.octets();
        self.restart_at(
            host,
            if self.network.addresses.of(host).ip == first { Ipv4Addr::new(10, 0, 3, last) } else { first },
        )?;
        Ok(true)
    }

    fn restart_at(&mut self, host: usize, ip: Ipv4Addr) -> Check {
        self.stop_machine(host);
        self.network.addresses.set_ip(host, ip);
        self.start_machine(host)
    }

    /// Tells the set the address of a machine, or of the twin that has its id.
    pub(super) fn state_address(&mut self, host: usize, is_of_twin: bool) -> bool {
        let Some(machine) = (if is_of_twin { self.account.twin } else { Some(host) }) else { return false };
        let moved = self.network.addresses.of(machine).clone();
        let mut nodes = self.account.members.nodes.clone();
        // The operator states either the whole list, or only the move.
        let known = nodes.iter_mut().find(|known| known.id == moved.id).filter(|_| self.rng.chance(400));
        let edit = match known {
            Some(known) => {
                *known = moved;
                Edit::Set(nodes)
            }
            None => Edit::Move(moved),
        };
        self.state_wish(edit, None);
        true
    }

    /// Whether this machine has taken the id of a member without its directory.
    pub(crate) fn is_empty_twin(&self, machine: usize) -> bool {
        Some(machine) == self.account.twin
            && matches!(self.nodes[machine].seen.loss, Some((Loss::Empty { .. }, _)))
    }

    /// Whether a machine runs where this entry expects it.
    pub(super) fn is_at(&self, entry: &Node) -> bool {
        node_of(entry.id)
            .filter(|host| *host < self.plan.size())
            .is_some_and(|host| self.network.addresses.of(host).ip == entry.ip)
    }

    /// After the slips, the operator puts each machine at the address that the primary wants for it, or else
    /// that the set has last used.
    pub(super) fn follow_addresses(&mut self) -> Check {
        let primary = self.primary().and_then(|host| self.nodes[host].process.as_ref());
        let state = primary.map(|process| process.node.wanted(process.clock.shows(self.now)));
        let (wanted, present) = state.map(|state| (state.wanted, state.members)).unzip();
        let lists = [wanted.flatten(), present, Some((*self.account.members).clone())];
        for host in (0..self.plan.size()).filter(|host| self.nodes[*host].is_used).collect::<Vec<_>>() {
            let entry = lists.iter().flatten().find_map(|list| list.get(member(host)));
            // Skip the addresses of a twin, which has 10.0.2.1 or another port.
            if let Some(entry) = entry.filter(|entry| {
                !self.is_at(entry) && entry.ip.octets()[2] != 2 && entry.rsl_port == node(host).rsl_port
            }) {
                self.restart_at(host, entry.ip)?;
            }
        }
        Ok(())
    }

    /// What an unfinished membership change waits for, if it has no good reason to wait: all wanted members
    /// run with sound or new directories, and none serves another history.
    pub(super) fn overdue_wish(&self, primary: usize) -> Option<String> {
        let process = self.nodes[primary].process.as_ref()?;
        let state = process.node.wanted(process.clock.shows(self.now));
        let is_well = |entry: &Node| {
            node_of(entry.id).filter(|_| self.is_at(entry)).is_some_and(|host| {
                let known = &self.nodes[host];
                known.process.is_some()
                    && !known.has_stopped()
                    && !known.has_suffered
                    && !self.account.relisted.contains(&host)
                    && self.follows_set(host)
            })
        };
        let is_clean =
            !self.account.has_loss && self.account.twin.is_none() && self.account.second_set.is_none();
        state
            .wanted
            .filter(|wanted| is_clean && wanted.nodes.iter().all(is_well))
            .map(|_| format!("{:?}", state.obstacle))
    }
}
