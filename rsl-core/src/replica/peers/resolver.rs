//! The resolver thread: finds the addresses of peers without blocking other threads [PROTO-158].
//!
//! If a peer has both an address and a host name, the address is tried first. If nothing answers there, or
//! the peer connects from another address, the address that the name resolves to is used instead. This needs
//! no configuration change [HARD-104]. If a name has several addresses, they are tried one after another, and
//! the first that works is kept.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::net::address::real_ip;
use crate::replica::api::{LookUps, StateMachine, addresses, default_resolve};
use crate::replica::shared::{LoopMessage, Mailbox};
use crate::threads::{Next, Signal};
use crate::types::{LogLimit, MemberId, Node};

/// How long to wait before retrying the look-up of a peer whose address was not found [WIRE-4].
const RETRY: Duration = Duration::from_secs(1);
/// The minimum interval between host name look-ups for a peer that also has a configured IP address. The
/// limit is needed because both messages and connection failures trigger look-ups.
const NAME_PAUSE: Duration = Duration::from_secs(2);
/// The shortest time for which an address is tried before the next one. A minimum is needed because a peer
/// that is down refuses connections immediately, at every address.
const SHORTEST_USE: Duration = Duration::from_millis(500);

/// The latest look-up result for each peer, as (configured entry, entry returned by the application,
/// addresses found).
pub(crate) type Addresses = std::sync::Arc<Mutex<BTreeMap<MemberId, (Node, Node, Found)>>>;

/// Looks up the addresses of peers, and remembers the results.
#[derive(Debug, Default)]
pub(crate) struct Resolver {
    state: Mutex<State>,
    /// The results that survive a restart in place.
    kept: Addresses,
    pub(crate) changed: Signal,
    /// The state of the host name look-ups. Two threads resolve peers, and this lock ensures that only one of
    /// them calls the application at a time.
    pub(crate) turn: Mutex<Option<Box<LookUps>>>,
}

#[derive(Debug, Default)]
struct State {
    wanted: BTreeMap<MemberId, Wanted>,
    /// The scheduled look-ups, as (time, peer). An entry is stale if `wanted` does not have the same time for
    /// that peer.
    attempts: BTreeSet<(Instant, MemberId)>,
    /// The latest look-up result for each peer that has been resolved.
    found: BTreeMap<MemberId, Found>,
    /// The entry that the application returned for each resolved peer. The map is cleared when the
    /// configuration changes.
    nodes: BTreeMap<MemberId, Node>,
    /// The number of pending calls of [`Resolver::resolve_due`]. The resolver thread pauses while this is
    /// above zero.
    held: usize,
    /// Limits the warnings about each peer.
    said: LogLimit<MemberId>,
    started: Option<Instant>,
    stopped: bool,
}

#[derive(Debug)]
struct Wanted {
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
    Seen(Ipv4Addr),
}

/// The result of resolving a peer.
#[derive(Clone, Debug)]
pub(crate) struct Found {
    /// The address that was configured for the peer when it was resolved.
    configured: Ipv4Addr,
    /// The address in use.
    ip: Ipv4Addr,
    /// Whether `ip` is the only address that may be used.
    is_decided: bool,
    /// When `ip` last replaced another address.
    changed_at: Option<Instant>,
    /// The addresses of the peer's host name, as far as they are known.
    named: Vec<Ipv4Addr>,
    /// When the resolver last looked up the peer's host name. Its usual call to the application does not
    /// count.
    named_at: Option<Instant>,
}

impl Resolver {
    pub(crate) fn new(kept: &Addresses) -> Resolver {
        Resolver { kept: Addresses::clone(kept), ..Resolver::default() }
    }

    /// Restores the peer addresses from before a restart in place, and returns the restored peers. Each
    /// address is used until a new look-up replaces it.
    pub(crate) fn inherit(&self, members: &[Node]) -> Vec<Node> {
        let mut state = self.state.lock();
        let mut kept = self.kept.lock();
        kept.retain(|_, (entry, ..)| members.iter().any(|node| node.voting(true) == entry.voting(true)));
        let is_new = |(id, (_, resolved, found)): (&MemberId, &(Node, Node, Found))| {
            (!state.found.contains_key(id)).then(|| {
                state.found.insert(*id, found.clone());
                resolved.clone()
            })
        };
        kept.iter().filter_map(is_new).collect()
    }

    /// Requests the address of `node`, a configured peer that does not answer. The resolver tries at once,
    /// and then every second until it succeeds.
    pub(crate) fn want(&self, node: Node) {
        let changed_at = self.state.lock().found.get(&node.id).and_then(|found| found.changed_at);
        // Ignore the failure if the address has only just changed. If the new address keeps failing, the
        // network reports the peer again a second later.
        if changed_at.is_none_or(|at| at.elapsed() >= SHORTEST_USE) {
            self.put(node, Cause::Unreachable);
        }
    }

    /// Requests a look-up, like [`want`](Self::want), but keeps the current address if the peer still
    /// resolves to it.
    pub(crate) fn confirm(&self, node: Node) {
        self.put(node, Cause::Closed);
    }

    /// Returns all known addresses of a peer.
    pub(crate) fn addresses(&self, member: MemberId) -> Vec<Ipv4Addr> {
        let state = self.state.lock();
        let found = state.found.get(&member).filter(|found| !found.is_decided);
        found.map(|found| all_of(found.configured, &found.named)).unwrap_or_default()
    }

    /// Reports that a message from the peer `node` came from the unexpected address `seen`. The resolver then
    /// checks whether the peer's host name resolves to `seen`.
    pub(crate) fn heard_from(&self, node: Node, seen: Ipv4Addr) {
        if !node.host().is_empty() && !self.is_recent(node.id) {
            self.put(node, Cause::Seen(seen));
        }
    }

    /// Whether the host name of `member` was looked up within the last `NAME_PAUSE`.
    fn is_recent(&self, member: MemberId) -> bool {
        let named_at = self.state.lock().found.get(&member).and_then(|found| found.named_at);
        named_at.is_some_and(|at| at.elapsed() < NAME_PAUSE)
    }

    fn put(&self, node: Node, cause: Cause) {
        let mut state = self.state.lock();
        let at = Instant::now();
        state.attempts.insert((at, node.id));
        if let Some(old) = state.wanted.insert(node.id, Wanted { node, at, cause }).filter(|old| old.at != at)
        {
            state.attempts.remove(&(old.at, old.node.id));
        }
        drop(state);
        self.changed.notify_one();
    }

    /// Resolves the peers of a configuration. Forgets all other peers, and the results for peers whose
    /// configured address has changed.
    pub(crate) fn set_peers(&self, peers: &[Node]) {
        let mut state = self.state.lock();
        state.wanted.clear();
        state.nodes.clear();
        let configured: BTreeMap<MemberId, Ipv4Addr> = peers.iter().map(|peer| (peer.id, peer.ip)).collect();
        state.found.retain(|id, found| configured.get(id) == Some(&found.configured));
        drop(state);
        for peer in peers {
            self.put(peer.clone(), Cause::Configured);
        }
    }

    /// Returns the configured entry of a peer as the application sees it, with the address and the learn port
    /// in use [API-104].
    pub(crate) fn node(&self, configured: &Node) -> Node {
        let state = self.state.lock();
        let node = state.nodes.get(&configured.id).cloned().unwrap_or_else(|| {
            let ip = state.found.get(&configured.id).map_or(configured.ip, |found| found.ip);
            Node { ip, ..configured.clone() }
        });
        let ip = if real_ip(node.ip).is_ipv6() { configured.ip } else { node.ip };
        Node { ip, learn_port: node.effective_learn_port(), ..node }
    }

    /// Tells the resolver thread to end after its current look-up.
    pub(crate) fn stop(&self) {
        self.state.lock().stopped = true;
        self.changed.notify_one();
    }

    /// The main function of the resolver thread. On a shared worker thread, it returns false instead of
    /// waiting for work.
    pub(crate) fn run(&self, machine: Option<&dyn StateMachine>, mailbox: &Mailbox) -> bool {
        loop {
            let (node, cause) = match self.next() {
                Next::Work(due) => due,
                Next::Nothing => return false,
                Next::End => return true,
            };
            self.look_up(machine, mailbox, &node, cause);
        }
    }

    /// Pauses the resolver thread until [`resolve_due`](Self::resolve_due) has done the pending look-ups on
    /// another thread.
    pub(crate) fn hold_back(&self) {
        self.state.lock().held += 1;
    }

    /// Performs the due look-ups on the calling thread. The resolver thread then retries those that have
    /// failed.
    pub(crate) fn resolve_due(&self, machine: Option<&dyn StateMachine>, mailbox: &Mailbox) {
        let now = Instant::now();
        let is_due = |wanted: &&Wanted| wanted.at <= now;
        let due = |wanted: &Wanted| (wanted.at, wanted.node.clone(), wanted.cause);
        let mut due: Vec<_> = self.state.lock().wanted.values().filter(is_due).map(due).collect();
        // The look-ups were requested in the order of the member list, and sorting by time restores that
        // order.
        due.sort_by_key(|(at, ..)| *at);
        for (_, node, cause) in due {
            self.look_up(machine, mailbox, &node, cause);
        }
        self.state.lock().held -= 1;
        self.changed.notify_one();
    }

    /// Resolves the address of a peer, and posts the result to the loop.
    fn look_up(&self, machine: Option<&dyn StateMachine>, mailbox: &Mailbox, node: &Node, cause: Cause) {
        let mut turn = self.turn.lock();
        let found = LookUps::during(&mut turn, || self.resolve(machine, node, cause));
        let failure = turn.as_mut().and_then(|look_ups| look_ups.failure.take());
        let Some((mut resolved, found)) = found else { return self.warn(node, failure) };
        let mut state = self.state.lock();
        // Discard the result if the peer was removed or its configured entry has changed meanwhile. Otherwise
        // the look-up is finished, even if the address is the same as before [HARD-571].
        if state.wanted.get(&node.id).is_none_or(|wanted| wanted.node != *node) {
            return;
        }
        state.wanted.remove(&node.id);
        resolved.id = node.id;
        self.kept.lock().insert(node.id, (node.clone(), resolved.clone(), found.clone()));
        state.found.insert(node.id, found);
        state.nodes.insert(node.id, resolved.clone());
        drop(state);
        mailbox.post(LoopMessage::Resolved(resolved));
    }

    fn warn(&self, node: &Node, failure: Option<String>) {
        let mut state = self.state.lock();
        let now = crate::types::Instant(0) + state.started.get_or_insert_with(Instant::now).elapsed();
        let Some(left_out) = state.said.allows(now, node.id) else { return };
        drop(state);
        let host = String::from_utf8_lossy(node.host());
        let reason = failure.as_deref().unwrap_or("the application has no address for it");
        tracing::warn!(member = %node.id, ?host, reason, left_out, "cannot resolve the host name of a member; trying again");
    }

    /// Finds the addresses of a peer, and chooses one.
    fn resolve(
        &self,
        machine: Option<&dyn StateMachine>,
        node: &Node,
        cause: Cause,
    ) -> Option<(Node, Found)> {
        // Ask the application. If it uses the built-in look-up, `looked_up` gets all addresses of the name.
        LookUps::take_last();
        let resolved = ask(machine, node)?;
        let looked_up = LookUps::take_last();
        let last = self.state.lock().found.get(&node.id).cloned();
        let is_known = last.is_some();
        let is_by_name = node.ip.is_unspecified();
        let first = || Found {
            configured: node.ip,
            ip: resolved.ip,
            is_decided: false,
            changed_at: None,
            named: Vec::new(),
            named_at: None,
        };
        // The address is final if the application has replaced the configured address, or if the peer has no
        // host name to look up.
        if !is_by_name && resolved.ip != node.ip || node.host().is_empty() {
            let found = Found { is_decided: true, ..first() };
            return Some((resolved, found));
        }
        let mut found = last.filter(|last| !last.is_decided).unwrap_or_else(first);
        let has_whole_name = is_by_name && looked_up.contains(&resolved.ip);
        if is_by_name {
            // The built-in look-up finds all addresses of the name. If the application used its own name
            // service instead, only one address is known.
            found.named = if has_whole_name { looked_up } else { vec![resolved.ip] };
        }
        // Look up the name separately if a peer with a configured address has failed, or any peer was seen
        // elsewhere.
        let needs_name = match cause {
            Cause::Configured => false,
            Cause::Closed | Cause::Unreachable => is_known && !is_by_name,
            Cause::Seen(_) => true,
        };
        let asks_name = needs_name && !self.is_recent(node.id);
        found.named_at = asks_name.then(Instant::now).or(found.named_at);
        if asks_name && !has_whole_name {
            let by_name =
                ask(machine, &Node { ip: Ipv4Addr::UNSPECIFIED, ..node.clone() }).map(|node| node.ip);
            let looked_up = Some(LookUps::take_last()).filter(|all| !all.is_empty());
            found.named = looked_up.unwrap_or_else(|| addresses(node));
            found.named.extend(by_name.or(is_by_name.then_some(resolved.ip)));
        }
        // Try another address only after a fresh look-up of the name. `Configured` keeps the one in use.
        let cause = if is_known && is_by_name || asks_name { cause } else { Cause::Configured };
        let ip = choose(&all_of(node.ip, &found.named), found.ip, cause);
        if std::mem::replace(&mut found.ip, ip) != ip {
            found.changed_at = Some(Instant::now());
        }
        Some((Node { ip, ..resolved }, found))
    }

    /// Waits until it is time to look up a peer's address. Returns that peer, and schedules a retry of the
    /// look-up.
    fn next(&self) -> Next<(Node, Cause)> {
        let mut state = self.state.lock();
        loop {
            if state.stopped {
                return Next::End;
            }
            let now = Instant::now();
            let first = if state.held == 0 { state.attempts.first() } else { None };
            let Some(&(at, member)) = first else {
                if self.changed.wait(&mut state) {
                    continue;
                }
                return Next::Nothing;
            };
            let State { wanted, attempts, .. } = &mut *state;
            let Some(wanted) = wanted.get_mut(&member).filter(|wanted| wanted.at == at) else {
                attempts.pop_first();
                continue;
            };
            if at <= now {
                attempts.pop_first();
                attempts.insert((now + RETRY, member));
                wanted.at = now + RETRY;
                return Next::Work((wanted.node.clone(), wanted.cause));
            }
            if !self.changed.wait_until(&mut state, at) {
                return Next::Nothing;
            }
        }
    }
}

/// The addresses in `named`, followed by the configured address if there is one, without duplicates.
fn all_of(configured: Ipv4Addr, named: &[Ipv4Addr]) -> Vec<Ipv4Addr> {
    let mut seen = BTreeSet::from([Ipv4Addr::UNSPECIFIED]);
    named.iter().copied().chain([configured]).filter(|ip| seen.insert(*ip)).collect()
}

/// Chooses the next address to use from `all` addresses of a peer. `used` is the address in use so far.
fn choose(all: &[Ipv4Addr], used: Ipv4Addr, cause: Cause) -> Ipv4Addr {
    let chosen = match cause {
        Cause::Seen(seen) if all.contains(&seen) => Some(seen),
        _ if !all.contains(&used) => all.first().copied(),
        // Try the addresses in numerical order, because a name server may list them in a different order each
        // time.
        Cause::Unreachable => all.iter().copied().min_by_key(|ip| (*ip <= used, *ip)),
        // Keep the current address. An earlier match arm has already adopted a message's source address if it
        // is one of the peer's known addresses.
        Cause::Seen(_) | Cause::Configured | Cause::Closed => None,
    };
    chosen.unwrap_or(used)
}

/// Asks the application for the address of `node`. Uses the built-in resolver if there is no `machine`.
fn ask(machine: Option<&dyn StateMachine>, node: &Node) -> Option<Node> {
    // Pass the effective learn port to the application, which may change it.
    let mut resolved = Node { learn_port: node.effective_learn_port(), ..node.voting(true) };
    let usable = match machine {
        Some(machine) => machine.resolve_node(&mut resolved),
        None => default_resolve(&mut resolved),
    };
    (usable && !resolved.ip.is_unspecified() && resolved.rsl_port != 0).then_some(resolved)
}

#[cfg(test)]
mod tests;
