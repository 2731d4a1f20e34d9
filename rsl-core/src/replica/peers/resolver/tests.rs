//! The resolver with an application that knows a few names.

use super::*;
use crate::replica::api::{CookieSink, Execution, StateReader};
use std::io::Write;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// A test application that knows the addresses of "known" and "old" and counts calls. While "old" is looked
/// up, its peer moves to "known".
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
        if node.host_name == "several" {
            return crate::replica::default_resolve(node);
        }
        if node.host_name == "alias" {
            let mut other = Node { host_name: "several".into(), ..node.clone() };
            let is_found = crate::replica::default_resolve(&mut other);
            node.ip = other.ip;
            return is_found;
        }
        if node.host_name == "cached" {
            return true;
        }
        node.ip = Ipv4Addr::new(10, 0, 0, 7);
        if node.host_name == "old" {
            node.ip = Ipv4Addr::new(10, 0, 0, 6);
            self.1.report_unreachable(Node {
                ip: Ipv4Addr::UNSPECIFIED,
                host_name: "known".into(),
                ..node.clone()
            });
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
    let ip = |last| IpAddr::from([10, 0, 0, last]);
    let (configured, new, newer, stranger) = (ip(1), ip(2), ip(3), ip(9));
    let cases: [(&[IpAddr], IpAddr, Option<IpAddr>, IpAddr); 10] = [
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
    for (name_addresses, used, seen, expected) in cases {
        let cause = seen.map_or(Cause::Unreachable, Cause::Seen);
        assert_eq!(
            choose_address(&candidate_addresses([10, 0, 0, 1].into(), name_addresses), used, cause),
            expected,
            "{name_addresses:?} {used} {seen:?}"
        );
    }
}

/// Each address of a name gets its turn, in whatever order the name server gives them. One that has worked
/// gets a second try.
#[test]
fn the_addresses_of_a_name_are_tried_in_turn() {
    let mut all = [3, 1, 2].map(|last| IpAddr::from([10, 0, 0, last]));
    let mut used = all[0];
    let tried = [(); 4].map(|()| {
        all.rotate_right(1);
        used = choose_address(&all, used, Cause::Unreachable);
        assert_eq!(
            [Cause::Closed, Cause::Configured].map(|cause| choose_address(&all, used, cause)),
            [used; 2]
        );
        used
    });
    assert_eq!(tried, [1, 2, 3, 1].map(|last| IpAddr::from([10, 0, 0, last])));
}

/// The application returns the first address of the name. The others count too [HARD-104].
#[test]
fn a_peer_that_is_known_by_name_has_all_its_addresses() {
    let (mailbox, book, resolver) = (Mailbox::default(), Book::default(), Resolver::default());
    let all = [1, 2].map(|last| IpAddr::from([10, 0, 0, last]));
    let mut look_ups = LookUps::new(&Arc::default(), all[0]);
    look_ups.pretend("several", &all);
    *resolver.look_ups.lock() = Some(look_ups);
    let peer = node("1", "several");
    let next = |cause| {
        resolver.schedule(peer.clone(), cause);
        resolved(&resolver, &book, &mailbox).unwrap()
    };
    let causes =
        [Cause::Configured, Cause::Unreachable, Cause::Closed, Cause::Configured, Cause::Unreachable];
    assert_eq!(causes.map(next), [0, 1, 1, 1, 0].map(|place| all[place]));
    assert_eq!(resolver.addresses(peer.id), all);
}

/// The application calls the built-in look-up for the peer's name or for another one, or repeats an earlier
/// result of it [API-94].
#[test]
fn an_ipv6_address_passes_through_the_application() {
    let all = ["fd00::1", "fd00::2"].map(|ip| ip.parse().unwrap());
    for host in ["several", "alias", "cached"] {
        let (mailbox, book, resolver) = (Mailbox::default(), Book::default(), Resolver::default());
        let mut look_ups = LookUps::new(&Arc::default(), all[0]);
        look_ups.pretend("several", &all);
        look_ups.pretend("cached", &all);
        *resolver.look_ups.lock() = Some(look_ups);
        let peer = node("1", host);
        let next = |cause| {
            resolver.schedule(peer.clone(), cause);
            resolved(&resolver, &book, &mailbox).unwrap()
        };
        assert_eq!([Cause::Configured, Cause::Unreachable].map(next), all, "{host}");
        assert_eq!(resolver.node(&peer), Node { learn_port: 6, ..peer });
    }
}

/// [API-94]
#[test]
fn an_answer_without_an_address_never_leads_to_ipv4() {
    let ip = IpAddr::from([10, 0, 0, 1]);
    let mut look_ups = LookUps::new(&Arc::default(), ip);
    look_ups.pretend("cached", &[ip, "fd00::1".parse().unwrap()]);
    let ask = || ask_application(Some(&Book::default()), &node("1", "cached")).0;
    LookUps::lend_to_this_thread(&mut Some(look_ups), ask).unwrap_err();
}

/// Runs the resolver until nothing is wanted. Returns the address that it found last.
fn resolved(resolver: &Resolver, book: &Book, mailbox: &Mailbox) -> Option<IpAddr> {
    let found = resolver.state.lock().pending.len();
    resolver.state.lock().stopped = false;
    if found == 0 {
        return None;
    }
    std::thread::scope(|scope| {
        let thread = scope.spawn(|| resolver.run(Some(book), mailbox));
        while !resolver.state.lock().pending.is_empty() {
            std::thread::yield_now();
        }
        resolver.stop();
        thread.join().unwrap();
    });
    match mailbox.take().pop() {
        Some(LoopMessage::Resolved(found)) => Some(found.ip),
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
    let next = |seen: Option<IpAddr>| {
        match seen {
            Some(seen) => resolver.heard_from(moved.clone(), seen),
            None => resolver.report_unreachable(moved.clone()),
        }
        resolved(&resolver, &book, &mailbox)
    };
    assert_eq!(next(None), Some(old.into()));
    assert_eq!(next(Some([10, 0, 0, 7].into())), Some([10, 0, 0, 7].into()));
    assert_eq!(next(Some([10, 0, 0, 8].into())), None, "looked up a moment ago");
}

/// A host may have several addresses, and its name may resolve to one where no replica listens. A
/// configuration change keeps the address in use, unless the entry names a new one [HARD-104].
#[test]
fn a_configuration_change_keeps_an_address_that_works() {
    let (mailbox, book, resolver) = (Mailbox::default(), Book::default(), Resolver::default());
    let ip = |last| IpAddr::from([10, 0, 0, last]);
    let entry = |last| Node { ip: [10, 0, 0, last].into(), ..node("1", "localhost") };
    let change = |last| {
        resolver.set_peers(&[entry(last)]);
        resolved(&resolver, &book, &mailbox)
    };
    assert_eq!([change(1), change(1)], [Some(ip(1)); 2]);
    resolver.heard_from(entry(1), ip(7));
    assert_eq!(resolved(&resolver, &book, &mailbox), Some(ip(7)));
    assert_eq!([change(1), change(2)], [Some(ip(7)), Some(ip(2))]);
}

/// Peers are resolved on a separate thread. A resolved peer is not resolved again until it is requested
/// again, even if its address has not changed. An unresolved peer is tried again
/// later [PROTO-158] [WIRE-4] [HARD-342] [HARD-553] [HARD-570] [HARD-571].
#[test]
fn peers_are_resolved_when_wanted() {
    let mailbox = Arc::new(Mailbox::default());
    let book = Arc::new(Book::default());
    let resolver = Arc::clone(&book.1);
    let thread = {
        let (resolver, mailbox, book) = (Arc::clone(&resolver), Arc::clone(&mailbox), Arc::clone(&book));
        std::thread::spawn(move || resolver.run(Some(&*book), &mailbox))
    };
    let until = |condition: &dyn Fn() -> bool| {
        let deadline = Instant::now() + Duration::from_secs(60);
        while !condition() {
            assert!(Instant::now() < deadline);
            std::thread::yield_now();
        }
    };
    let calls = |count| until(&|| book.0.load(Ordering::SeqCst) >= count);
    resolver.report_unreachable(node("1", "known"));
    calls(1);
    resolver.report_unreachable(node("2", "unknown"));
    calls(2);
    // For instance after a broken connection, the peer is resolved again although its address is the same.
    resolver.report_unreachable(node("1", "known"));
    calls(3);
    until(&|| resolver.state.lock().pending.len() == 1);
    std::thread::sleep(Duration::from_millis(50));
    assert_eq!(book.0.load(Ordering::SeqCst), 3, "nobody is asked for without need");
    assert_eq!(resolver.state.lock().pending.keys().copied().collect::<Vec<_>>(), ["2".parse().unwrap()]);
    resolver.set_peers(&[]);
    assert!(resolver.state.lock().pending.is_empty());
    resolver.report_unreachable(node("3", "old"));
    calls(5);
    until(&|| resolver.state.lock().pending.is_empty());
    resolver.stop();
    thread.join().unwrap();
    let found = mailbox.take();
    assert_eq!(found.len(), 3, "an address that is out of date when it comes is no news");
    for note in found {
        assert!(
            matches!(&note, LoopMessage::Resolved(Located { node, ip }) if *ip == Ipv4Addr::new(10, 0, 0, 7) && node.rsl_port == 5),
            "{note:?}"
        );
    }
}
