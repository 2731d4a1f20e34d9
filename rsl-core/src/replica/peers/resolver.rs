//! The resolver thread: finds the addresses of peers without blocking other threads [PROTO-158].
//!
//! If a peer has both an address and a host name, the address is tried first. If nothing answers there, or
//! the peer connects from another address, the address that the name resolves to is used instead. This needs
//! no configuration change [HARD-104]. If a name has several addresses, they are tried one after another, and
//! the first that works is kept.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::replica::api::{LookUps, StateMachine, Unresolved, addresses, default_resolve};
use crate::replica::shared::{Located, LoopMessage, Mailbox};
use crate::threads::{Next, Signal};
use crate::types::{LogLimit, MemberId, Node};

/// How long to wait before retrying the look-up of a peer whose address was not found [WIRE-4].
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The name of a container has no address until it runs, and the members of a set start a moment apart.
const WARN_AFTER: Duration = Duration::from_secs(2);
/// The minimum interval between host name look-ups for a peer that also has a configured IP address. The
/// limit is needed because both messages and connection failures trigger look-ups.
const MIN_NAME_LOOK_UP_INTERVAL: Duration = Duration::from_secs(2);
/// The shortest time for which an address is tried before the next one. A minimum is needed because a peer
/// that is down refuses connections immediately, at every address.
const MIN_ADDRESS_USE: Duration = Duration::from_millis(500);

/// The latest resolution of each peer. The map outlives the resolver, so that the next resolver can
/// [inherit](Resolver::inherit) it after a restart in place.
pub(crate) type KeptResolutions = std::sync::Arc<Mutex<BTreeMap<MemberId, Resolution>>>;

/// The result of resolving a peer.
#[derive(Clone, Debug)]
pub(crate) struct Resolution {
    /// The peer's entry in the member list.
    configured_node: Node,
    /// The entry that the application returned, with the address that `choice` has in use.
    resolved: Located,
    choice: AddressChoice,
}

/// Looks up the addresses of peers, and remembers the results.
#[derive(Debug, Default)]
pub(crate) struct Resolver {
    state: Mutex<State>,
    kept: KeptResolutions,
    pub(crate) changed: Signal,
    /// The state of the host name look-ups. Two threads resolve peers, and this lock ensures that only one of
    /// them calls the application at a time.
    pub(crate) look_ups: Mutex<Option<Box<LookUps>>>,
}

#[derive(Debug, Default)]
struct State {
    /// The peers that need a look-up. An entry stays until a look-up succeeds.
    pending: BTreeMap<MemberId, PendingLookUp>,
    /// The scheduled look-ups, as (time, peer). An entry is stale if `pending` does not have the same time
    /// for that peer.
    timetable: BTreeSet<(Instant, MemberId)>,
    /// The address choice of each resolved peer. It survives a change of the configuration, so that an
    /// address that works stays in use.
    choices: BTreeMap<MemberId, AddressChoice>,
    /// The entry that the application returned for each peer. The map is cleared when the configuration
    /// changes, because the new entry may differ in its ports or its name.
    resolved_nodes: BTreeMap<MemberId, Node>,
    /// The number of pending calls of [`Resolver::resolve_pending`]. The resolver thread pauses while this is
    /// above zero.
    pauses: usize,
    /// Limits the warnings about each peer.
    warnings: LogLimit<MemberId>,
    /// When the first look-up failed. `warnings` measures its time from then.
    first_failure_at: Option<Instant>,
    stopped: bool,
}

#[derive(Debug)]
struct PendingLookUp {
    /// The peer's entry in the member list.
    node: Node,
    /// When to next try to resolve the peer's address.
    at: Instant,
    cause: Cause,
}

/// Why a peer is resolved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    /// A new configuration has taken effect. The resolver may keep using the peer's current address.
    Configured,
    /// A connection on which the peer had answered has closed. The resolver may keep using the peer's current
    /// address.
    Closed,
    /// The address in use does not answer.
    Unreachable,
    /// A message with the peer's id came from this address.
    Seen(IpAddr),
}

/// The addresses that a peer may have, and the one that is in use.
#[derive(Clone, Debug)]
struct AddressChoice {
    /// The address in the peer's entry in the member list. It is unspecified if the peer has only a name.
    configured_ip: Ipv4Addr,
    ip_in_use: IpAddr,
    /// Whether `ip_in_use` is the only address that may be used. That is so if the peer has no host name, or
    /// the application has replaced its configured address.
    is_fixed: bool,
    /// When `ip_in_use` last replaced another address.
    changed_at: Option<Instant>,
    /// The addresses of the peer's host name, as far as they are known.
    name_addresses: Vec<IpAddr>,
    /// When the resolver last looked up the peer's host name. Its usual call to the application does not
    /// count.
    name_looked_up_at: Option<Instant>,
}

impl AddressChoice {
    fn new(configured_ip: Ipv4Addr, ip_in_use: IpAddr) -> AddressChoice {
        AddressChoice {
            configured_ip,
            ip_in_use,
            is_fixed: false,
            changed_at: None,
            name_addresses: Vec::new(),
            name_looked_up_at: None,
        }
    }

    fn switch_to(&mut self, ip: IpAddr) {
        if ip != self.ip_in_use {
            self.ip_in_use = ip;
            self.changed_at = Some(Instant::now());
        }
    }
}

impl Resolver {
    pub(crate) fn new(kept: &KeptResolutions) -> Resolver {
        Resolver { kept: KeptResolutions::clone(kept), ..Resolver::default() }
    }

    /// Restores the peer addresses from before a restart in place, and returns the restored peers. Each
    /// address is used until a new look-up replaces it.
    pub(crate) fn inherit(&self, members: &[Node]) -> Vec<Located> {
        let mut state = self.state.lock();
        let mut kept = self.kept.lock();
        // A promotion or a demotion does not change the address of a member.
        kept.retain(|_, resolution| {
            members.iter().any(|node| as_voter(node) == as_voter(&resolution.configured_node))
        });

        let mut restored = Vec::new();
        for (id, resolution) in kept.iter() {
            if let Entry::Vacant(entry) = state.choices.entry(*id) {
                entry.insert(resolution.choice.clone());
                restored.push(resolution.resolved.clone());
            }
        }
        restored
    }

    /// Requests the address of `node`, a configured peer that does not answer. The resolver tries at once,
    /// and then every second until it succeeds.
    pub(crate) fn report_unreachable(&self, node: Node) {
        let changed_at = self.state.lock().choices.get(&node.id).and_then(|choice| choice.changed_at);
        // Ignore the failure if the address has only just changed. If the new address keeps failing, the
        // network reports the peer again a second later.
        if changed_at.is_none_or(|at| at.elapsed() >= MIN_ADDRESS_USE) {
            self.schedule(node, Cause::Unreachable);
        }
    }

    /// Requests a look-up, like [`report_unreachable`](Self::report_unreachable), but keeps the current
    /// address if the peer still resolves to it.
    pub(crate) fn recheck(&self, node: Node) {
        self.schedule(node, Cause::Closed);
    }

    /// Returns all addresses among which the resolver chooses for a peer. The list is empty if it has no
    /// choice.
    pub(crate) fn addresses(&self, member: MemberId) -> Vec<IpAddr> {
        let state = self.state.lock();
        match state.choices.get(&member) {
            Some(choice) if !choice.is_fixed => {
                candidate_addresses(choice.configured_ip, &choice.name_addresses)
            }
            Some(_) | None => Vec::new(),
        }
    }

    /// Reports that a message from the peer `node` came from the unexpected address `seen`. The resolver then
    /// checks whether the peer's host name resolves to `seen`.
    pub(crate) fn heard_from(&self, node: Node, seen: IpAddr) {
        if !node.host().is_empty() && !self.was_looked_up_recently(node.id) {
            self.schedule(node, Cause::Seen(seen));
        }
    }

    /// Whether the host name of `member` was looked up within the last `MIN_NAME_LOOK_UP_INTERVAL`.
    fn was_looked_up_recently(&self, member: MemberId) -> bool {
        let name_looked_up_at =
            self.state.lock().choices.get(&member).and_then(|choice| choice.name_looked_up_at);
        name_looked_up_at.is_some_and(|at| at.elapsed() < MIN_NAME_LOOK_UP_INTERVAL)
    }

    fn schedule(&self, node: Node, cause: Cause) {
        let mut state = self.state.lock();
        let at = Instant::now();
        state.timetable.insert((at, node.id));
        let replaced = state.pending.insert(node.id, PendingLookUp { node, at, cause });
        // If the old look-up has the same time, its entry in the timetable is the one just inserted.
        if let Some(old) = replaced
            && old.at != at
        {
            state.timetable.remove(&(old.at, old.node.id));
        }
        drop(state);
        self.changed.notify_one();
    }

    /// Resolves the peers of a configuration. Forgets all other peers, and the results for peers whose
    /// configured address has changed.
    pub(crate) fn set_peers(&self, peers: &[Node]) {
        let mut state = self.state.lock();
        state.pending.clear();
        state.resolved_nodes.clear();
        let configured_ips: BTreeMap<MemberId, Ipv4Addr> =
            peers.iter().map(|peer| (peer.id, peer.ip)).collect();
        state.choices.retain(|id, choice| configured_ips.get(id) == Some(&choice.configured_ip));
        drop(state);
        for peer in peers {
            self.schedule(peer.clone(), Cause::Configured);
        }
    }

    /// Returns the configured entry of a peer as the application sees it, with the address and the learn port
    /// in use [API-104].
    pub(crate) fn node(&self, configured: &Node) -> Node {
        let state = self.state.lock();
        let node = state.resolved_nodes.get(&configured.id).unwrap_or(configured);
        let ip = match state.choices.get(&configured.id).map(|choice| choice.ip_in_use) {
            Some(IpAddr::V4(ip)) => ip,
            Some(IpAddr::V6(_)) | None => configured.ip,
        };
        Node { ip, learn_port: node.effective_learn_port(), ..node.clone() }
    }

    /// Tells the resolver thread to end after its current look-up.
    pub(crate) fn stop(&self) {
        self.state.lock().stopped = true;
        self.changed.notify_one();
    }

    /// The main function of the resolver thread. Returns true when the resolver has stopped. On a shared
    /// worker thread, it returns false instead of waiting for work.
    pub(crate) fn run(&self, machine: Option<&dyn StateMachine>, mailbox: &Mailbox) -> bool {
        loop {
            let (node, cause) = match self.wait_for_due_peer() {
                Next::Work(due) => due,
                Next::Nothing => return false,
                Next::End => return true,
            };
            self.look_up(machine, mailbox, &node, cause);
        }
    }

    /// Pauses the resolver thread until [`resolve_pending`](Self::resolve_pending) has done the pending
    /// look-ups on another thread.
    pub(crate) fn pause(&self) {
        self.state.lock().pauses += 1;
    }

    /// Performs the due look-ups on the calling thread. The resolver thread then retries those that have
    /// failed.
    pub(crate) fn resolve_pending(&self, machine: Option<&dyn StateMachine>, mailbox: &Mailbox) {
        let now = Instant::now();
        let mut due = Vec::new();
        for pending in self.state.lock().pending.values() {
            if pending.at <= now {
                due.push((pending.at, pending.node.clone(), pending.cause));
            }
        }
        // The look-ups were requested in the order of the member list, and sorting by time restores that
        // order.
        due.sort_by_key(|(at, ..)| *at);
        for (_, node, cause) in due {
            self.look_up(machine, mailbox, &node, cause);
        }
        self.state.lock().pauses -= 1;
        self.changed.notify_one();
    }

    /// Resolves the address of a peer, and posts the result to the loop.
    fn look_up(&self, machine: Option<&dyn StateMachine>, mailbox: &Mailbox, node: &Node, cause: Cause) {
        let mut look_ups = self.look_ups.lock();
        let result = LookUps::lend_to_this_thread(&mut look_ups, || self.resolve(machine, node, cause));
        let mut resolution = match result {
            Ok(resolution) => resolution,
            Err(Unresolved { look_up_error }) => return self.warn(node, look_up_error),
        };

        let mut state = self.state.lock();
        // Discard the result if the peer was removed or its configured entry has changed meanwhile. Otherwise
        // the look-up is finished, even if the address is the same as before [HARD-571].
        let is_still_wanted = state.pending.get(&node.id).is_some_and(|pending| pending.node == *node);
        if !is_still_wanted {
            return;
        }
        state.pending.remove(&node.id);
        // The application may change any field of the entry, but the id must stay.
        resolution.resolved.node.id = node.id;
        self.kept.lock().insert(node.id, resolution.clone());
        state.choices.insert(node.id, resolution.choice);
        state.resolved_nodes.insert(node.id, resolution.resolved.node.clone());
        drop(state);
        mailbox.post(LoopMessage::Resolved(resolution.resolved));
    }

    fn warn(&self, node: &Node, look_up_error: Option<String>) {
        let mut state = self.state.lock();
        let since_first = state.first_failure_at.get_or_insert_with(Instant::now).elapsed();
        if since_first < WARN_AFTER {
            return tracing::debug!(member = %node.id, look_up_error, "a host name has no address yet");
        }
        let now = crate::types::Instant(0) + since_first;
        let Some(left_out) = state.warnings.allows(now, node.id) else { return };
        drop(state);
        let host = String::from_utf8_lossy(node.host());
        let reason = look_up_error.as_deref().unwrap_or("the application has no address for it");
        tracing::warn!(member = %node.id, ?host, reason, left_out, "cannot resolve the host name of a member; trying again");
    }

    /// Finds the addresses of a peer, and chooses one.
    fn resolve(&self, machine: Option<&dyn StateMachine>, node: &Node, cause: Cause) -> Option<Resolution> {
        let (answer, built_in_addresses) = ask_application(machine, node);
        let answer = answer?;
        let previous = self.state.lock().choices.get(&node.id).cloned();

        let has_name = !node.host().is_empty();
        let has_address = !node.ip.is_unspecified();
        let is_overridden_by_application = has_address && answer.ip != node.ip;
        let choice = if is_overridden_by_application || !has_name {
            AddressChoice { is_fixed: true, ..AddressChoice::new(node.ip, answer.ip) }
        } else if has_address {
            self.choose_with_address_and_name(machine, node, cause, previous)
        } else {
            self.choose_with_name_only(machine, node, cause, previous, answer.ip, built_in_addresses)
        };

        let resolved = Located { ip: choice.ip_in_use, ..answer };
        Some(Resolution { configured_node: node.clone(), resolved, choice })
    }

    /// Chooses the address of a peer that has both a configured address and a host name. The application has
    /// only repeated the configured address, so the name has not been looked up yet.
    fn choose_with_address_and_name(
        &self,
        machine: Option<&dyn StateMachine>,
        node: &Node,
        cause: Cause,
        previous: Option<AddressChoice>,
    ) -> AddressChoice {
        let needs_name = match cause {
            Cause::Configured => false,
            // The name gets its turn after the configured address has been tried.
            Cause::Closed | Cause::Unreachable => previous.is_some(),
            Cause::Seen(_) => true,
        };
        let mut choice = resume_choice(previous, node.ip, node.ip.into());

        // Try another address only after a fresh look-up of the name.
        let ip = if needs_name && !self.was_looked_up_recently(node.id) {
            choice.name_looked_up_at = Some(Instant::now());
            choice.name_addresses = addresses_of_name(machine, node, node.ip.into());
            choose_address(&candidate_addresses(node.ip, &choice.name_addresses), choice.ip_in_use, cause)
        } else {
            keep_if_listed(&candidate_addresses(node.ip, &choice.name_addresses), choice.ip_in_use)
        };
        choice.switch_to(ip);
        choice
    }

    /// Chooses the address of a peer that has only a host name. The application's `answered_ip` comes from a
    /// fresh look-up of that name.
    fn choose_with_name_only(
        &self,
        machine: Option<&dyn StateMachine>,
        node: &Node,
        cause: Cause,
        previous: Option<AddressChoice>,
        answered_ip: IpAddr,
        built_in_addresses: Vec<IpAddr>,
    ) -> AddressChoice {
        let was_resolved_before = previous.is_some();
        let mut choice = resume_choice(previous, node.ip, answered_ip);

        // The built-in look-up finds all addresses of the name. If the application used its own name service
        // instead, only one address is known.
        let knows_all_addresses = built_in_addresses.contains(&answered_ip);
        choice.name_addresses = if knows_all_addresses { built_in_addresses } else { vec![answered_ip] };

        // To judge the address that a message came from, the resolver needs all addresses of the name.
        let checks_seen_address = matches!(cause, Cause::Seen(_)) && !self.was_looked_up_recently(node.id);
        if checks_seen_address {
            choice.name_looked_up_at = Some(Instant::now());
            if !knows_all_addresses {
                choice.name_addresses = addresses_of_name(machine, node, answered_ip);
            }
        }

        let candidates = candidate_addresses(node.ip, &choice.name_addresses);
        let ip = if was_resolved_before || checks_seen_address {
            choose_address(&candidates, choice.ip_in_use, cause)
        } else {
            // The application's answer has not been tried yet.
            keep_if_listed(&candidates, choice.ip_in_use)
        };
        choice.switch_to(ip);
        choice
    }

    /// Waits until it is time to look up a peer's address. Returns that peer, and schedules a retry of the
    /// look-up.
    fn wait_for_due_peer(&self) -> Next<(Node, Cause)> {
        let mut state = self.state.lock();
        loop {
            if state.stopped {
                return Next::End;
            }
            let now = Instant::now();
            let is_paused = state.pauses > 0;
            let earliest = if is_paused { None } else { state.timetable.first() };
            let Some(&(at, member)) = earliest else {
                // A task on a shared worker cannot wait. It returns, and runs again after the next signal.
                let has_waited = self.changed.wait(&mut state);
                if !has_waited {
                    return Next::Nothing;
                }
                continue;
            };

            let State { pending, timetable, .. } = &mut *state;
            let Some(pending) = pending.get_mut(&member).filter(|pending| pending.at == at) else {
                // The entry is stale.
                timetable.pop_first();
                continue;
            };
            if at <= now {
                // Schedule the retry in advance. A successful look-up makes that entry stale.
                timetable.pop_first();
                timetable.insert((now + RETRY_INTERVAL, member));
                pending.at = now + RETRY_INTERVAL;
                return Next::Work((pending.node.clone(), pending.cause));
            }
            let has_waited = self.changed.wait_until(&mut state, at);
            if !has_waited {
                return Next::Nothing;
            }
        }
    }
}

/// The entry without the suffix that marks a non-voting member in its host name.
fn as_voter(node: &Node) -> Node {
    node.voting(true)
}

/// Continues from the `previous` choice, so that the address in use is remembered. If there was nothing to
/// choose from so far, the choice begins with `first_ip`.
fn resume_choice(
    previous: Option<AddressChoice>,
    configured_ip: Ipv4Addr,
    first_ip: IpAddr,
) -> AddressChoice {
    match previous {
        Some(previous) if !previous.is_fixed => previous,
        Some(_) | None => AddressChoice::new(configured_ip, first_ip),
    }
}

/// The addresses in `name_addresses`, followed by the configured address if there is one, without duplicates.
fn candidate_addresses(configured_ip: Ipv4Addr, name_addresses: &[IpAddr]) -> Vec<IpAddr> {
    let mut candidates = Vec::new();
    for &ip in name_addresses.iter().chain([&configured_ip.into()]) {
        if !ip.is_unspecified() && !candidates.contains(&ip) {
            candidates.push(ip);
        }
    }
    candidates
}

/// Chooses the next address to use from `all` addresses of a peer. `used` is the address in use so far.
fn choose_address(all: &[IpAddr], used: IpAddr, cause: Cause) -> IpAddr {
    match cause {
        Cause::Seen(seen) if all.contains(&seen) => seen,
        // Take the next higher address, or else the lowest. The order is numerical, because a name server may
        // list the addresses in a different order each time.
        Cause::Unreachable if all.contains(&used) => {
            let next_higher = all.iter().copied().filter(|ip| *ip > used).min();
            let lowest = all.iter().copied().min();
            next_higher.or(lowest).unwrap_or(used)
        }
        Cause::Seen(_) | Cause::Unreachable | Cause::Configured | Cause::Closed => keep_if_listed(all, used),
    }
}

/// Keeps the address in use, unless it is no longer among `all` addresses of the peer and there is another.
fn keep_if_listed(all: &[IpAddr], used: IpAddr) -> IpAddr {
    if all.contains(&used) { used } else { all.first().copied().unwrap_or(used) }
}

/// Finds the addresses of a peer's host name, ignoring its configured address. `resolved_ip` is what the
/// application has returned for the peer's unchanged entry.
fn addresses_of_name(machine: Option<&dyn StateMachine>, node: &Node, resolved_ip: IpAddr) -> Vec<IpAddr> {
    let name_only = Node { ip: Ipv4Addr::UNSPECIFIED, ..node.clone() };
    let (from_application, mut all) = ask_application(machine, &name_only);
    // The application has not used the built-in look-up, or that has found nothing.
    if all.is_empty() {
        all = addresses(node);
    }
    match from_application {
        Some(resolved) => all.push(resolved.ip),
        // The peer has only a name, so the application's earlier answer is an address of that name too.
        None if node.ip.is_unspecified() => all.push(resolved_ip),
        None => {}
    }
    all
}

/// Asks the application for the address of `node`. Uses the built-in resolver if there is no `machine`. Also
/// returns all addresses that the built-in look-up has found, if it was used.
fn ask_application(machine: Option<&dyn StateMachine>, node: &Node) -> (Option<Located>, Vec<IpAddr>) {
    // Pass the effective learn port to the application, which may change it.
    let mut node = Node { learn_port: node.effective_learn_port(), ..as_voter(node) };
    let (usable, mut found) = LookUps::record_addresses(|| match machine {
        Some(machine) => machine.resolve_node(&mut node),
        None => default_resolve(&mut node),
    });
    if !usable || node.rsl_port == 0 {
        return (None, found);
    }
    if !node.ip.is_unspecified() {
        return (Some(Located::as_listed(&node)), found);
    }

    // The answer has no room for an IPv6 address. The application may have called the built-in look-up
    // earlier or on another thread, so that nothing is recorded [API-94].
    if found.is_empty() {
        found = addresses(&node);
    }
    let ip = found.iter().copied().find(IpAddr::is_ipv6);
    (ip.map(|ip| Located { node, ip }), found)
}

#[cfg(test)]
mod tests;
