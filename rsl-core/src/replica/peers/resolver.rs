//! The resolver thread: finds the addresses of peers without blocking other threads [PROTO-158].
//!
//! If a peer has both an address and a host name, the address is tried first. If nothing answers there, or the peer
//! connects from another address, the address that the name resolves to is used instead. This needs no configuration
//! change [HARD-104].

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::net::address::real_ip;
use crate::replica::api::{LookUps, StateMachine, addresses};
use crate::replica::shared::{LoopMessage, Mailbox};
use crate::threads::{Next, Signal};
use crate::types::{LogLimit, MemberId, Node};

/// An unresolved peer is resolved again after this time [WIRE-4].
const RETRY: Duration = Duration::from_secs(1);
/// The shortest time between two look-ups of the name of a peer that also has an address. The peer's messages and
/// failures both cause look-ups.
const NAME_PAUSE: Duration = Duration::from_secs(2);

/// The peers whose address is needed.
#[derive(Debug, Default)]
pub(crate) struct Resolver {
    state: Mutex<State>,
    pub(crate) changed: Signal,
    /// Two threads look peers up. The application gets one call at a time.
    pub(crate) turn: Mutex<Option<Box<LookUps>>>,
}

#[derive(Debug, Default)]
struct State {
    wanted: BTreeMap<MemberId, Wanted>,
    /// The times of the attempts. An entry that differs from `wanted` is out of date.
    attempts: BTreeSet<(Instant, MemberId)>,
    /// The peers that were resolved earlier.
    found: BTreeMap<MemberId, Found>,
    /// The peers that were resolved in this configuration, as the application returned them.
    nodes: BTreeMap<MemberId, Node>,
    /// How many calls of [`Resolver::resolve_due`] the thread waits for.
    held: usize,
    /// Limits the warnings about each peer.
    said: LogLimit<MemberId>,
    started: Option<Instant>,
    stopped: bool,
}

#[derive(Debug)]
struct Wanted {
    /// The configured entry.
    node: Node,
    /// The time of the next attempt.
    at: Instant,
    cause: Cause,
}

/// Why a peer is resolved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    /// A configuration begins. That is no reason to give up the address in use.
    Configured,
    /// The address in use does not answer.
    Unreachable,
    /// A message with the peer's id came from this address.
    Seen(Ipv4Addr),
}

/// The result of resolving a peer.
#[derive(Clone, Copy, Debug)]
struct Found {
    /// The address in the peer's entry at that time.
    configured: Ipv4Addr,
    /// The address in use.
    ip: Ipv4Addr,
    /// When the name of a peer with a configured address was last looked up.
    named_at: Option<Instant>,
}

impl Resolver {
    /// Requests the address of `node`, a configured entry that does not answer. The resolver tries at once, and then
    /// every second until it succeeds.
    pub(crate) fn want(&self, node: Node) {
        self.put(node, Cause::Unreachable);
    }

    /// Reports that a message with the id of `node`, a configured entry, came from another address. The resolver
    /// checks whether the host name resolves to that address.
    pub(crate) fn heard_from(&self, node: Node, seen: Ipv4Addr) {
        if !node.host().is_empty() && !self.is_recent(node.id) {
            self.put(node, Cause::Seen(seen));
        }
    }

    /// Whether the name was looked up recently.
    fn is_recent(&self, member: MemberId) -> bool {
        let found = self.state.lock().found.get(&member).copied();
        found.and_then(|found| found.named_at).is_some_and(|at| at.elapsed() < NAME_PAUSE)
    }

    fn put(&self, node: Node, cause: Cause) {
        let (mut state, at) = (self.state.lock(), Instant::now());
        state.attempts.insert((at, node.id));
        if let Some(old) = state.wanted.insert(node.id, Wanted { node, at, cause }).filter(|old| old.at != at)
        {
            state.attempts.remove(&(old.at, old.node.id));
        }
        drop(state);
        self.changed.notify_one();
    }

    /// Resolves the peers of a configuration. Forgets all others, and what was found for an entry with another address.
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

    /// The peer of a configured entry as the application sees it: with the address and the learn port in use [API-104].
    pub(crate) fn node(&self, configured: &Node) -> Node {
        let state = self.state.lock();
        let node = state.nodes.get(&configured.id).cloned().unwrap_or_else(|| {
            let ip = state.found.get(&configured.id).map_or(configured.ip, |found| found.ip);
            Node { ip, ..configured.clone() }
        });
        let ip = if real_ip(node.ip).is_ipv6() { configured.ip } else { node.ip };
        Node { ip, learn_port: node.effective_learn_port(), ..node }
    }

    /// Ends the thread after the current call.
    pub(crate) fn stop(&self) {
        self.state.lock().stopped = true;
        self.changed.notify_one();
    }

    /// The resolver thread. A task returns false when it has to wait.
    pub(crate) fn run(&self, machine: &dyn StateMachine, mailbox: &Mailbox) -> bool {
        loop {
            let (node, cause) = match self.next() {
                Next::Work(due) => due,
                Next::Nothing => return false,
                Next::End => return true,
            };
            self.look_up(machine, mailbox, &node, cause);
        }
    }

    /// Makes the resolver thread leave the next look-ups to [`resolve_due`](Self::resolve_due).
    pub(crate) fn hold_back(&self) {
        self.state.lock().held += 1;
    }

    /// Makes the look-ups that are due on this thread. The resolver thread then tries again where they have failed.
    pub(crate) fn resolve_due(&self, machine: &dyn StateMachine, mailbox: &Mailbox) {
        let now = Instant::now();
        let is_due = |wanted: &&Wanted| wanted.at <= now;
        let due = |wanted: &Wanted| (wanted.at, wanted.node.clone(), wanted.cause);
        let mut due: Vec<_> = self.state.lock().wanted.values().filter(is_due).map(due).collect();
        // They were wanted in the order of the set.
        due.sort_by_key(|(at, ..)| *at);
        for (_, node, cause) in due {
            self.look_up(machine, mailbox, &node, cause);
        }
        self.state.lock().held -= 1;
        self.changed.notify_one();
    }

    /// Resolves a peer, and tells the loop.
    fn look_up(&self, machine: &dyn StateMachine, mailbox: &Mailbox, node: &Node, cause: Cause) {
        let mut turn = self.turn.lock();
        let found = LookUps::during(&mut turn, || self.resolve(machine, node, cause));
        let failure = turn.as_mut().and_then(|look_ups| look_ups.failure.take());
        let Some((mut resolved, named_at)) = found else { return self.warn(node, failure) };
        let mut state = self.state.lock();
        // The wish is removed even if the address has not changed [HARD-571]. It stays if the configured entry of
        // the peer has changed or the peer was removed.
        if state.wanted.get(&node.id).is_none_or(|wanted| wanted.node != *node) {
            return;
        }
        state.wanted.remove(&node.id);
        state.found.insert(node.id, Found { configured: node.ip, ip: resolved.ip, named_at });
        resolved.id = node.id;
        state.nodes.insert(node.id, resolved.clone());
        drop(state);
        mailbox.post(LoopMessage::Resolved(resolved));
    }

    fn warn(&self, node: &Node, failure: Option<String>) {
        let mut state = self.state.lock();
        let now = crate::types::Instant(0) + state.started.get_or_insert_with(Instant::now).elapsed();
        let Some(left_out) = state.said.allows(now, node.id) else { return };
        drop(state);
        let (host, reason) = (
            String::from_utf8_lossy(node.host()),
            failure.as_deref().unwrap_or("the application has no address for it"),
        );
        tracing::warn!(member = %node.id, ?host, reason, left_out, "cannot resolve the host name of a member; trying again");
    }

    /// Finds the address of a peer. Also returns when its name was looked up in addition to its configured address.
    fn resolve(
        &self,
        machine: &dyn StateMachine,
        node: &Node,
        cause: Cause,
    ) -> Option<(Node, Option<Instant>)> {
        let seen = if let Cause::Seen(seen) = cause { Some(seen) } else { None };
        let resolved = ask(machine, node)?;
        let found = self.state.lock().found.get(&node.id).copied();
        let (used, named_at) = found.map_or((resolved.ip, None), |found| (found.ip, found.named_at));
        let is_by_name = node.ip.is_unspecified();
        let used = if is_by_name { resolved.ip } else { used };
        // The application returned another address, or there is only one address to choose from.
        let is_decided = !is_by_name && resolved.ip != node.ip || node.host().is_empty();
        let is_asked_for = seen.is_some() || found.is_some() && !is_by_name;
        if is_decided || !is_asked_for {
            return Some((resolved, named_at));
        }
        if cause == Cause::Configured || self.is_recent(node.id) {
            return Some((Node { ip: used, ..resolved }, named_at));
        }
        let mut named = addresses(node);
        named.extend(ask(machine, &Node { ip: Ipv4Addr::UNSPECIFIED, ..node.clone() }).map(|found| found.ip));
        let ip = choose(resolved.ip, &named, used, seen);
        Some((Node { ip, ..resolved }, Some(Instant::now())))
    }

    /// Waits until a peer is due, and schedules its next attempt.
    fn next(&self) -> Next<(Node, Cause)> {
        let mut state = self.state.lock();
        loop {
            if state.stopped {
                return Next::End;
            }
            let now = Instant::now();
            let Some(&(at, member)) = state.attempts.first().filter(|_| state.held == 0) else {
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
                let cause = std::mem::replace(&mut wanted.cause, Cause::Unreachable);
                return Next::Work((wanted.node.clone(), cause));
            }
            if !self.changed.wait_until(&mut state, at) {
                return Next::Nothing;
            }
        }
    }
}

/// Chooses the address of a peer whose host name resolves to the addresses `named`. The peer has the address
/// `configured`, and the replica last `used` an address that does not answer, or the peer was `seen` at another one.
fn choose(configured: Ipv4Addr, named: &[Ipv4Addr], used: Ipv4Addr, seen: Option<Ipv4Addr>) -> Ipv4Addr {
    match seen {
        Some(seen) if seen == configured || named.contains(&seen) => seen,
        // Neither the configuration nor the name confirms the address.
        Some(_) => used,
        // If an address does not answer, the replica tries the others in turn.
        None if used == configured || !named.contains(&used) => {
            named.iter().copied().find(|ip| *ip != used).unwrap_or(configured)
        }
        None => configured,
    }
}

/// Asks the application, or the built-in resolver.
fn ask(machine: &dyn StateMachine, node: &Node) -> Option<Node> {
    // The application gets the port in use and may change it.
    let mut resolved = Node { learn_port: node.effective_learn_port(), ..node.voting(true) };
    let usable = machine.resolve_node(&mut resolved);
    (usable && !resolved.ip.is_unspecified() && resolved.rsl_port != 0).then_some(resolved)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::api::{CookieSink, Execution, StateReader};
    use std::io::Write;
    use std::net::Ipv4Addr;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering};

    /// A test application that knows the addresses of "known" and "old" and counts calls. While "old" is looked up,
    /// its peer moves to "known".
    #[derive(Debug, Default)]
    struct Book(AtomicU32, Arc<Resolver>);

    impl StateMachine for Book {
        fn load_state(&self, _: Option<&mut dyn StateReader>) -> bool {
            true
        }
        fn execute(&self, _: &[u8], _: &mut Execution) {}
        fn try_save_state(&self, _: &mut dyn Write) -> bool {
            true
        }
        fn can_become_primary(&self, _: &mut CookieSink) -> bool {
            true
        }
        fn resolve_node(&self, node: &mut Node) -> bool {
            self.0.fetch_add(1, Ordering::SeqCst);
            if !node.ip.is_unspecified() {
                return true;
            }
            node.ip = Ipv4Addr::new(10, 0, 0, 7);
            if node.host_name == "old" {
                node.ip = Ipv4Addr::new(10, 0, 0, 6);
                self.1.want(Node { ip: Ipv4Addr::UNSPECIFIED, host_name: "known".into(), ..node.clone() });
            }
            node.host_name != "unknown"
        }
    }

    fn node(id: &str, host: &'static str) -> Node {
        let host_name = host.into();
        Node {
            id: id.parse().unwrap(),
            ip: Ipv4Addr::UNSPECIFIED,
            rsl_port: 5,
            learn_port: 0,
            app_port: 0,
            host_name,
        }
    }

    /// The address of the host name is used if the configured address does not answer or the peer is heard from
    /// elsewhere. An address that neither the configuration nor the name confirms is never used [HARD-104].
    #[test]
    fn the_name_leads() {
        let ip = |last| Ipv4Addr::new(10, 0, 0, last);
        let (configured, new, newer, stranger) = (ip(1), ip(2), ip(3), ip(9));
        let cases: [(&[Ipv4Addr], Ipv4Addr, Option<Ipv4Addr>, Ipv4Addr); 10] = [
            (&[new], configured, Some(new), new),
            (&[newer, new], configured, Some(new), new),
            (&[new], new, Some(configured), configured),
            (&[new], configured, Some(stranger), configured),
            (&[new], new, Some(stranger), new),
            (&[], configured, Some(stranger), configured),
            (&[], configured, None, configured),
            (&[new], configured, None, new),
            (&[newer], new, None, newer),
            (&[new], new, None, configured),
        ];
        for (named, used, seen, expected) in cases {
            assert_eq!(choose(configured, named, used, seen), expected, "{named:?} {used} {seen:?}");
        }
    }

    /// Runs the resolver until nothing is wanted. Returns the address that it found last.
    fn resolved(resolver: &Resolver, book: &Book, mailbox: &Mailbox) -> Option<Ipv4Addr> {
        let found = resolver.state.lock().wanted.len();
        resolver.state.lock().stopped = false;
        if found == 0 {
            return None;
        }
        std::thread::scope(|scope| {
            let thread = scope.spawn(|| resolver.run(book, mailbox));
            while !resolver.state.lock().wanted.is_empty() {
                std::thread::yield_now();
            }
            resolver.stop();
            thread.join().unwrap();
        });
        match mailbox.take().pop() {
            Some(LoopMessage::Resolved(node)) => Some(node.ip),
            other => panic!("{other:?}"),
        }
    }

    /// For a peer with an address and a name, the address is tried first, then the address of the name. A message
    /// from another address causes a look-up of the name, but not every such message does [HARD-104].
    #[test]
    fn a_peer_that_moved_is_found_by_its_name() {
        let (mailbox, book) = (Mailbox::default(), Book::default());
        let resolver = Resolver::default();
        let old = Ipv4Addr::new(10, 0, 0, 1);
        let moved = Node { ip: old, ..node("1", "elsewhere.invalid") };
        let next = |seen: Option<Ipv4Addr>| {
            match seen {
                Some(seen) => resolver.heard_from(moved.clone(), seen),
                None => resolver.want(moved.clone()),
            }
            resolved(&resolver, &book, &mailbox)
        };
        assert_eq!(next(None), Some(old));
        assert_eq!(next(Some(Ipv4Addr::new(10, 0, 0, 7))), Some(Ipv4Addr::new(10, 0, 0, 7)));
        assert_eq!(next(Some(Ipv4Addr::new(10, 0, 0, 8))), None, "looked up a moment ago");
    }

    /// A host may have several addresses, and its name may resolve to one where no replica listens. A configuration change
    /// keeps the address in use, unless the entry names a new one [HARD-104].
    #[test]
    fn a_configuration_change_keeps_an_address_that_works() {
        let (mailbox, book, resolver) = (Mailbox::default(), Book::default(), Resolver::default());
        let ip = |last| Ipv4Addr::new(10, 0, 0, last);
        let entry = |last| Node { ip: ip(last), ..node("1", "localhost") };
        let change = |last| {
            resolver.set_peers(&[entry(last)]);
            resolved(&resolver, &book, &mailbox)
        };
        assert_eq!([change(1), change(1)], [Some(ip(1)); 2]);
        resolver.heard_from(entry(1), ip(7));
        assert_eq!(resolved(&resolver, &book, &mailbox), Some(ip(7)));
        assert_eq!([change(1), change(2)], [Some(ip(7)), Some(ip(2))]);
    }

    /// Peers are resolved on a separate thread. A resolved peer is not resolved again until it is requested again,
    /// even if its address has not changed. An unresolved peer is tried again later [PROTO-158] [WIRE-4] [HARD-342]
    /// [HARD-553] [HARD-570] [HARD-571].
    #[test]
    fn peers_are_resolved_when_wanted() {
        let mailbox = Arc::new(Mailbox::default());
        let book = Arc::new(Book::default());
        let resolver = Arc::clone(&book.1);
        let thread = {
            let (resolver, mailbox, book) = (Arc::clone(&resolver), Arc::clone(&mailbox), Arc::clone(&book));
            std::thread::spawn(move || resolver.run(&*book, &mailbox))
        };
        let until = |condition: &dyn Fn() -> bool| {
            let deadline = Instant::now() + Duration::from_secs(60);
            while !condition() {
                assert!(Instant::now() < deadline);
                std::thread::yield_now();
            }
        };
        let calls = |count| until(&|| book.0.load(Ordering::SeqCst) >= count);
        resolver.want(node("1", "known"));
        calls(1);
        resolver.want(node("2", "unknown"));
        calls(2);
        // For instance after a broken connection, the peer is resolved again although its address is the same.
        resolver.want(node("1", "known"));
        calls(3);
        until(&|| resolver.state.lock().wanted.len() == 1);
        std::thread::sleep(Duration::from_millis(50));
        assert_eq!(book.0.load(Ordering::SeqCst), 3, "nobody is asked for without need");
        assert_eq!(resolver.state.lock().wanted.keys().copied().collect::<Vec<_>>(), ["2".parse().unwrap()]);
        resolver.set_peers(&[]);
        assert!(resolver.state.lock().wanted.is_empty());
        resolver.want(node("3", "old"));
        calls(5);
        until(&|| resolver.state.lock().wanted.is_empty());
        resolver.stop();
        thread.join().unwrap();
        let found = mailbox.take();
        assert_eq!(found.len(), 3, "an address that is out of date when it comes is no news");
        for note in found {
            assert!(
                matches!(&note, LoopMessage::Resolved(node) if node.ip == Ipv4Addr::new(10, 0, 0, 7) && node.rsl_port == 5),
                "{note:?}"
            );
        }
    }
}
