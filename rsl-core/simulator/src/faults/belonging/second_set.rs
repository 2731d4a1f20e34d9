//! Simulates the reuse of addresses by an unrelated set, and checks that the two sets never mix their data.
//!
//! The second set starts in a separate network, where some of its members have the addresses of members of
//! the first set (the *victims*). Then the victims stop, and the networks are joined.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use crate::checks::checker::Violation;
use crate::checks::excuses::Excuse;
use crate::checks::soundness::nodes_of;
use crate::plan::{Fault, Step, member, node};
use crate::world::process::Process;
use crate::world::{Check, Event, FIRST_SET, Phase, SECOND_SET, World};
use rsl_core_node::{Change, Cookie};
use rsl_core_protocol::types::{MemberSet, Node};

/// A member waits five election delays for its listed members before it accepts another's invitation. Its
/// clock may be fast, so the check demands only four.
const MIN_DELAYS_BEFORE_INVITATION: u32 = 4;
/// After this much contact a listed member has answered.
const TIME_TO_ANSWER: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub(super) struct SecondSet {
    /// The machine of its first member. The others follow.
    first: usize,
    /// The machines of the first set whose addresses its first members have.
    victims: Vec<usize>,
    has_same_ids: bool,
    /// It has changed its configuration, so it sends invitations.
    invites: bool,
}

impl World<'_> {
    /// Starts the second set. Like the following steps, it returns false if it cannot apply.
    pub(super) fn found_second_set(&mut self, size: usize, has_same_ids: bool, victims: &[usize]) -> bool {
        if self.account.second_set.is_some() {
            return false;
        }
        // The first members get the victims' addresses. The ids repeat those of the first set, or lie 20
        // above them.
        let stranger = |index: u8| {
            let victim = victims.get(usize::from(index)).copied();
            // A member without a victim continues the numbers from the first victim on.
            let next_number = (victims[0] + usize::from(index)) % self.plan.initial.max(size);
            let number = victim.unwrap_or(next_number);
            let id = member(if has_same_ids { number } else { number + 20 });
            let ip = victim.map_or(Ipv4Addr::new(10, 0, 1, index), |victim| node(victim).ip);
            Node { id, ip, ..node(0) }
        };
        let nodes = (0..).take(size).map(stranger).collect();
        let list = Arc::new(MemberSet { nodes, cookie: self.plan.members().cookie.clone() });
        self.account.second_set = Some(SecondSet {
            first: self.nodes.len(),
            victims: victims.to_vec(),
            has_same_ids,
            invites: false,
        });
        for entry in &list.nodes {
            let host = self.add_machine(entry.clone(), SECOND_SET, Some(Arc::clone(&list)));
            self.plan_init(host);
            let boot_time = self.rng.millis(0, 1_500);
            self.after(boot_time, Event::Start(host));
        }
        true
    }

    /// Lets the second set enter a new configuration with the same members, so that it sends invitations.
    pub(super) fn change_second_set(&mut self) -> bool {
        let leads = |host: &usize| {
            self.network.addresses.set_of(*host) == SECOND_SET && self.nodes[*host].admits_requests()
        };
        let Some(pid) = (0..self.nodes.len()).find(leads).and_then(|host| self.pid_of(host)) else {
            return false;
        };
        self.wake_soon(pid);
        if let Some(second) = &mut self.account.second_set {
            second.invites = true;
        }
        let Some(Process { node, state, last_change, .. }) = self.process(pid) else { return false };
        let present = state.configuration.lock().clone();
        let members = MemberSet::clone(&present.members);
        let change =
            Change::new(state, (present.number, present.members), members, rsl_core_node::Check::Nothing);
        let Ok(change) = change else { return false };
        change.submit(state, last_change, Cookie::NONE, || Some(node.status())).is_ok()
    }

    /// Stops the victims, and joins the two networks.
    pub(super) fn take_over(&mut self) -> bool {
        // Sets without an identity cannot be told apart, so both must have served, which gives each an
        // identity.
        let have_served = self.account.identities.iter().all(|of_set| !of_set.is_empty());
        if !have_served || self.network.addresses.is_joined {
            return false;
        }
        let Some(second) = self.account.second_set.clone() else { return false };
        for &victim in &second.victims {
            self.stop_machine(victim);
        }
        self.network.addresses.is_joined = true;
        for host in (second.first..).take(second.victims.len()) {
            self.announce_start(host);
        }
        true
    }

    /// Stops the machines that have the victims' addresses, and restarts the victims.
    pub(super) fn give_back(&mut self) -> Result<bool, Violation> {
        let Some(second) = self.account.second_set.clone() else {
            return Ok(false);
        };
        if !self.network.addresses.is_joined {
            return Ok(false);
        }
        for (host, victim) in (second.first..).zip(second.victims) {
            self.retire(host);
            self.start_machine(victim)?;
        }
        Ok(true)
    }

    /// When the faults end, a second set that still has its victims' addresses keeps them, and the first set
    /// has to serve without those members. Any other second set stops.
    pub(super) fn settle_second_set(&mut self) {
        let Some(second) = self.account.second_set.clone() else { return };
        let keeps_addresses = self.network.addresses.is_joined && self.nodes[second.first].is_used;
        let retired = if keeps_addresses {
            second.victims
        } else {
            (second.first..self.nodes.len())
                .filter(|host| self.network.addresses.set_of(*host) == SECOND_SET)
                .collect()
        };
        for host in retired {
            self.retire(host);
        }
    }

    /// Whether a second set connects to this machine's address. Without a list, the member could not know
    /// which set is its own.
    pub(crate) fn is_contested(&self, host: usize) -> bool {
        let takes_address = |fault: &Fault| match fault {
            Fault::Step(Step::SecondSet { victims, .. }) => victims.contains(&host),
            _ => false,
        };
        !self.is_healed() && self.plan.faults.iter().any(|(_, fault)| takes_address(fault))
    }

    /// Whether a member that has lost its identity could not tell the second set from its own.
    fn may_be_misled(&self, host: usize) -> bool {
        let observed = &self.nodes[host].observed;
        let Some(second) = &self.account.second_set else { return false };
        if !second.has_same_ids || observed.loss.is_none() {
            return false;
        }
        // In a set of two, it has nobody to ask but the stranger at the address of its peer.
        if observed.configuration.as_ref().is_some_and(|own| own.members.nodes.len() == 2) {
            return true;
        }
        let is_invited = second.invites && second.victims.contains(&host);
        is_invited && !self.is_claimed_by_own_set(host)
    }

    /// Whether a host outside of the set has founded one of its own, which has no identity yet, and finds the
    /// second set at the address of another founder. It cannot tell that from its own set having moved on.
    fn is_misled_newcomer(&self, host: usize) -> bool {
        let machine = &self.nodes[host];
        let (Some(second), Some(list)) = (&self.account.second_set, &machine.list) else { return false };
        let lists_a_victim = nodes_of(list).iter().any(|listed| second.victims.contains(listed));
        let is_founder_without_identity = self.could_found(host) && machine.set_identity().is_none();
        let is_outside = !self.account.members.contains(member(host));
        second.has_same_ids && lists_a_victim && is_founder_without_identity && is_outside
    }

    /// Whether an intact member of the host's list has answered it, or still has time to. The host must not
    /// accept the invitation of another set then.
    fn is_claimed_by_own_set(&self, host: usize) -> bool {
        let machine = &self.nodes[host];
        let is_member = |host: usize| self.account.members.contains(member(host));
        let Some(list) = &machine.list else { return false };
        if !is_member(host) {
            return false;
        }
        let uptime = self.now.since(machine.observed.started_at);
        let must_still_wait = uptime < self.plan.quickest_delay() * MIN_DELAYS_BEFORE_INVITATION;
        nodes_of(list).into_iter().filter(|other| *other != host).any(|other| {
            let is_intact_member = self.nodes[other].observed.loss.is_none() && is_member(other);
            let has_answered = self.contact_time(host, other) >= TIME_TO_ANSWER;
            is_intact_member && (must_still_wait || has_answered)
        })
    }

    /// Checks that a member has neither requests nor the identity of the other set.
    pub(crate) fn check_set(&mut self, host: usize) -> Check {
        let machine = &self.nodes[host];
        let other_set = if self.network.addresses.set_of(host) == FIRST_SET { SECOND_SET } else { FIRST_SET };
        let has_foreign_identity =
            machine.set_identity().is_some_and(|own| self.account.identities[other_set].contains(&own));
        let has_foreign_requests = self.checker.histories.has_requests_of(machine.observed.state, other_set);
        if has_foreign_identity && self.may_be_misled(host) {
            self.excuse(Excuse::OtherSet, "foreign identity");
            // The two sets may mix from here on, so the run ends.
            self.phase = Phase::Done;
            Ok(())
        } else if has_foreign_requests && self.is_misled_newcomer(host) {
            self.excuse(Excuse::OtherSet, "foreign data");
            self.phase = Phase::Done;
            Ok(())
        } else if has_foreign_requests {
            Err(Violation::new("foreign data", format!("node {host} has applied requests of the other set")))
        } else if has_foreign_identity {
            Err(Violation::new(
                "foreign identity",
                format!("node {host} has taken the identity of the other set"),
            ))
        } else {
            Ok(())
        }
    }
}
