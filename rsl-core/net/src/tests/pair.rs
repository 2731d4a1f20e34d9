//! Two packet services that can agree on a lane.

use super::*;
use crate::tls::Tls;
use crate::types::{DirectoryId, Position};
use crate::wire::{Announcement, LogRange, StatusResponse};

/// Two hosts that know each other and announce themselves.
pub(super) struct Pair {
    pub(super) host: Host,
    pub(super) other: Host,
    next: u64,
}

impl Pair {
    pub(super) fn new(last: u8, tls: Option<[Tls; 2]>, mut set_lanes: impl FnMut(&mut Host)) -> Pair {
        let mut hosts = [Host::start(ip(last)), Host::start(ip(last))];
        for (host, tls) in hosts.iter_mut().zip(tls.into_iter().flatten()) {
            host.net.set_tls(tls);
        }
        let addresses = [hosts[0].address(), hosts[1].address()];
        for (index, host) in hosts.iter_mut().enumerate() {
            set_lanes(host);
            let net = &mut host.net;
            let (own, peer) = if index == 0 { (1, 2) } else { (2, 1) };
            net.set_peers(1, &[node(peer, addresses[1 - index])]);
            let directory = DirectoryId::from_bytes([7; 16]).unwrap();
            let announcement = Announcement::new(own, directory, v4(ip(last)), addresses[index].port(), 0);
            net.announce(announcement, &Message::StatusQuery(Header { member: member(own), ..header(0) }))
                .unwrap();
        }
        let [host, other] = hosts;
        Pair { host, other, next: 1 }
    }

    /// Runs a turn of both. Status queries are answered, as the engine does.
    pub(super) fn turn(&mut self) {
        for host in [&mut self.host, &mut self.other] {
            host.turn();
            let (queries, rest): (Vec<_>, Vec<_>) = std::mem::take(&mut host.messages)
                .into_iter()
                .partition(|(_, message)| matches!(message, Message::StatusQuery(_)));
            host.messages = rest;
            for (from, _) in queries {
                host.send(Destination::Connection(from.connection), &status());
            }
        }
    }

    #[cfg(unix)]
    pub(super) fn run(&mut self, turns: usize) {
        (0..turns).for_each(|_| self.turn());
    }

    /// Sends a vote of this size from the first host to the second one, and waits until it is there.
    pub(super) fn send(&mut self, size: usize) {
        let decree = self.next;
        self.next += 1;
        let vote = vote(decree, size);
        self.host.send(Destination::Peer(member(2)), &vote);
        self.until("the vote", |pair| pair.other.messages.iter().any(|(_, message)| *message == vote));
    }

    /// Runs turns until `done` returns true. Fails after [`TEST_TIMEOUT`].
    pub(super) fn until(&mut self, what: &str, done: impl Fn(&Pair) -> bool) {
        let end = std::time::Instant::now() + TEST_TIMEOUT;
        while !done(self) {
            assert!(std::time::Instant::now() < end, "in vain: {what}");
            self.turn();
        }
    }

    pub(super) fn open_lanes(&self) -> (usize, usize) {
        (self.host.net.open_lanes(), self.other.net.open_lanes())
    }
}

/// The answer of a primary.
fn status() -> Message {
    let header = Header::new(ProtocolVersion::V6, "2".parse().unwrap(), Decree(100), 1, Ballot::EMPTY);
    let (query, log) = (Position::new(Decree(100), Ballot::EMPTY), LogRange::default());
    Message::StatusResponse(StatusResponse {
        header,
        query,
        last_received_ago: 0,
        log,
        max_ballot: Ballot::EMPTY,
        state: 1,
    })
}
