//! Queries replicas, legacy or new, for their status.
//!
//! The query is a StatusQuery in version 1, which every replica can read. It changes nothing.

use std::net::{SocketAddr, SocketAddrV4, ToSocketAddrs as _};
use std::time::Duration;

use rsl_core::net::learn::{LearnTimeouts, status_announced};
use rsl_core::types::{Ballot, Decree, MemberId, ProtocolVersion};
use rsl_core::wire::{Announcement, Header, Message, StatusResponse};

/// The maximum number of replicas queried concurrently.
const AT_A_TIME: usize = 16;

/// A replica's response. A legacy replica sends no announcement.
pub(crate) type Answer = (StatusResponse, Option<Announcement>);

/// Queries every replica and returns the answers in the order of `names`.
pub(crate) fn ask_all(names: &[String], timeout: Duration) -> Vec<Result<Answer, String>> {
    let mut answers = Vec::with_capacity(names.len());
    for some in names.chunks(AT_A_TIME) {
        std::thread::scope(|scope| {
            let asking: Vec<_> = some.iter().map(|name| scope.spawn(move || ask(name, timeout))).collect();
            answers.extend(asking.into_iter().map(|thread| {
                thread.join().unwrap_or_else(|_| Err("the query failed unexpectedly".to_owned()))
            }));
        });
    }
    answers
}

fn ask(name: &str, timeout: Duration) -> Result<Answer, String> {
    let address = resolve(name)?;
    let query = Message::StatusQuery(Header {
        version: ProtocolVersion::V1,
        checksum: 0,
        member: MemberId::EMPTY,
        decree: Decree(0),
        configuration: 1,
        ballot: Ballot::default(),
        payload: 0,
    });
    let timeouts = LearnTimeouts { connect: timeout, send: timeout, receive: timeout };
    status_announced(address, &query, timeouts).map_err(|error| error.to_string())
}

/// Resolves `HOST:PORT` to an IPv4 address. Replicas use IPv4 only.
fn resolve(name: &str) -> Result<SocketAddrV4, String> {
    let addresses = name.to_socket_addrs().map_err(|error| format!("{name}: {error}"))?;
    let v4 = addresses.filter_map(|address| match address {
        SocketAddr::V4(address) => Some(address),
        SocketAddr::V6(_) => None,
    });
    v4.into_iter().next().ok_or_else(|| format!("{name} has no IPv4 address"))
}

/// The name of a role number [WIRE-96].
pub(crate) fn role(number: u32) -> String {
    match number {
        0 => "inactive".to_owned(),
        1 => "primary".to_owned(),
        2 => "secondary".to_owned(),
        3 => "preparing".to_owned(),
        4 => "initializing".to_owned(),
        other => format!("unknown ({other})"),
    }
}
