//! Queries replicas, legacy or new, for their status and for their set.
//!
//! The query is a StatusQuery in version 1, which every replica can read. It changes nothing.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::net::SocketAddr;
use std::sync::mpsc;
use std::time::Duration;

use rsl_core::replica::Tls;
use rsl_core::types::{Ballot, Decree, MemberId, MemberSet, Node, ProtocolVersion, SetId};
use rsl_core_net::admin::{self, Way};
use rsl_core_net::hosts::HEAD_START;
use rsl_core_net::learn::{self, LearnCanceller, LearnError, LearnTimeouts, status_announced};
use rsl_core_protocol::engine::DEFAULT_PRIORITY;
use rsl_core_protocol::format::{CheckpointHeader, PAGE};
use rsl_core_protocol::wire::admin::{Description, Findings, Request};
use rsl_core_protocol::wire::{Announcement, Header, Message, StatusResponse};

use crate::common::text_input::values::resolve;

/// The maximum number of replicas queried concurrently.
const MAX_CONCURRENT_QUERIES: usize = 16;
/// A port that is silent for this long may be a packet port.
const PACKET_PORT_SILENCE: Duration = Duration::from_millis(500);
/// A port that is silent for this long is tested for being one.
const USUAL_ANSWER_TIME: Duration = Duration::from_millis(5);
/// The longest checkpoint header that is read for its members.
const MAX_HEADER: u64 = 256 << 20;
/// The major and the minor version of the oldest release that the tool works with.
const OLDEST_RELEASE: (u32, u32) = (2, 0);
/// The first release that knows witnesses and priorities.
const RELEASE_WITH_SITES: (u32, u32) = (3, 0);

/// A replica's response. A legacy replica sends no announcement.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Answer {
    pub(crate) status: StatusResponse,
    pub(crate) announcement: Option<Announcement>,
}

impl Answer {
    /// Whether the replica runs the legacy library, which takes no other requests of tools.
    pub(crate) const fn is_legacy(&self) -> bool {
        self.announcement.is_none()
    }

    /// Whether the replica runs this library without a feature that the [oldest release](OLDEST_RELEASE) has.
    pub(crate) fn lacks_features(&self) -> bool {
        self.announcement.is_some_and(|announced| announced.features & Announcement::REQUEST_HASHES == 0)
    }

    /// Whether the process runs as a witness.
    pub(crate) fn is_witness(&self) -> bool {
        self.announcement.is_some_and(|announced| announced.features & Announcement::WITNESS != 0)
    }

    /// The identity of the replica's set, if it has announced one that the members have agreed on.
    pub(crate) fn settled_set(&self) -> Option<SetId> {
        self.announcement?.claim.settled
    }
}

/// Runs `ask` for every item, several at a time, and returns the results in order.
pub(crate) fn for_all<T: Sync, A: Send>(
    items: &[T],
    ask: impl Fn(&T) -> Result<A, String> + Sync,
) -> Vec<Result<A, String>> {
    let mut answers = Vec::with_capacity(items.len());
    for chunk in items.chunks(MAX_CONCURRENT_QUERIES) {
        std::thread::scope(|scope| {
            let ask = &ask;
            let start = |item| std::thread::Builder::new().spawn_scoped(scope, move || ask(item));
            let threads: Vec<_> = chunk.iter().map(start).collect();
            for thread in threads {
                answers.push(match thread {
                    Ok(thread) => {
                        thread.join().unwrap_or_else(|_| Err("the query failed unexpectedly".to_owned()))
                    }
                    Err(error) => Err(format!("no thread to ask it: {error}")),
                });
            }
        });
    }
    answers
}

/// Queries the replica at `HOST:PORT`, and returns its learn port too. The port may be its packet port, if
/// the learn port is the next one.
pub(crate) fn find(name: &str, timeout: Duration) -> Result<(SocketAddr, Answer), String> {
    let addresses = resolve(name)?.into_iter().map(rsl_core_net::canonical);
    find_among(addresses, timeout).unwrap_or_else(|| Err(format!("{name} has no address")))
}

/// Takes the first answer at any of these addresses, or else the error of the first address. One that is
/// silent delays the next one only a little.
fn find_among(
    addresses: impl Iterator<Item = SocketAddr>,
    timeout: Duration,
) -> Option<Result<(SocketAddr, Answer), String>> {
    let (sender, results) = mpsc::channel();
    let mut errors = BTreeMap::new();

    for (index, address) in addresses.enumerate() {
        let sender = sender.clone();
        // Nobody waits for this thread once another address has answered.
        let asking =
            std::thread::Builder::new().spawn(move || drop(sender.send((index, find_at(address, timeout)))));
        if let Err(error) = asking {
            return Some(Err(format!("no thread to ask it: {error}")));
        }
        match results.recv_timeout(HEAD_START) {
            Ok((_, Ok(found))) => return Some(Ok(found)),
            Ok((index, Err(error))) => {
                errors.insert(index, error);
            }
            // No result yet, so the next address is asked too.
            Err(_) => {}
        }
    }

    // Every address is asked. Wait for those that have not answered yet.
    drop(sender);
    for (index, result) in results {
        match result {
            Ok(found) => return Some(Ok(found)),
            Err(error) => errors.insert(index, error),
        };
    }
    errors.into_values().next().map(Err)
}

/// Queries `given` as a learn port. If it stays silent, it may be a packet port, so the next port is asked
/// too, and the first answer wins.
fn find_at(given: SocketAddr, timeout: Duration) -> Result<(SocketAddr, Answer), String> {
    let (sender, receiver) = mpsc::channel();
    let at_given = sender.clone();
    // Nobody waits for one of these threads once the other has an answer.
    let start = |ask: Box<dyn FnOnce() + Send>| {
        std::thread::Builder::new().spawn(ask).map_err(|error| format!("no thread to ask it: {error}"))
    };
    start(Box::new(move || drop(at_given.send(query_status(given, timeout).map(|answer| (given, answer))))))?;

    let next = SocketAddr::new(given.ip(), given.port().wrapping_add(1));
    let mut early = receiver.recv_timeout(USUAL_ANSWER_TIME);
    if early.is_err() {
        let sender = sender.clone();
        start(Box::new(move || {
            if let Some(answer) = query_beside_packet_port(given, next) {
                drop(sender.send(Ok((next, answer))));
            }
        }))?;
        early = receiver.recv_timeout(PACKET_PORT_SILENCE - USUAL_ANSWER_TIME);
    }

    let found = match early {
        Ok(found) => found,
        Err(_) => {
            let limit = timeout.saturating_sub(PACKET_PORT_SILENCE).max(PACKET_PORT_SILENCE);
            start(Box::new(move || {
                if let Some(answer) = query_as_learn_port_of(given, next, limit) {
                    drop(sender.send(Ok((next, answer))));
                }
            }))?;
            // A failure at `given` counts only if the next port has no answer either.
            let first = receiver.recv().unwrap_or(Err(LearnError::NoAnswer(given)));
            first.or_else(|error| receiver.recv().unwrap_or(Err(error)))
        }
    };

    // Without an answer, nothing tells which of the replica's two ports the user has given.
    found.map_err(|error| match error {
        LearnError::Io { error, .. } if error.kind() == std::io::ErrorKind::TimedOut => {
            format!("port {given}: no answer in time; it hangs, or this is its packet port")
        }
        LearnError::Io { error, .. } => format!("port {given}: {error}"),
        error => error.to_string(),
    })
}

/// Spares the wait for [`PACKET_PORT_SILENCE`] if `given` acts like a packet port, and the replica at `next`
/// announces it as its own. A slow learn port answers the test, so its neighbour gets no query.
fn query_beside_packet_port(given: SocketAddr, next: SocketAddr) -> Option<Answer> {
    let query = Message::StatusQuery(header(Decree::ZERO));
    if !learn::hangs_up_on(given, &query, timeouts(PACKET_PORT_SILENCE)) {
        return None;
    }
    query_as_learn_port_of(given, next, PACKET_PORT_SILENCE).filter(|answer| !answer.is_legacy())
}

/// The answer at `learn_port`, unless it comes from a replica that announces another packet port.
fn query_as_learn_port_of(
    packet_port: SocketAddr,
    learn_port: SocketAddr,
    timeout: Duration,
) -> Option<Answer> {
    let answer = query_status(learn_port, timeout).ok()?;
    // A legacy replica does not say which its packet port is.
    let is_same_replica =
        answer.announcement.is_none_or(|announced| announced.rsl_port == packet_port.port());
    is_same_replica.then_some(answer)
}

pub(crate) fn query_status(port: SocketAddr, timeout: Duration) -> Result<Answer, LearnError> {
    let query = Message::StatusQuery(header(Decree::ZERO));
    let (status, announcement) = status_announced(port, &query, timeouts(timeout))?;
    Ok(Answer { status, announcement })
}

/// The header of a request that names no member.
pub(crate) fn header(decree: Decree) -> Header {
    Header::new(ProtocolVersion::V1, MemberId::EMPTY, decree, 1, Ballot::EMPTY)
}

pub(crate) const fn timeouts(timeout: Duration) -> LearnTimeouts {
    LearnTimeouts { connect: timeout, send: timeout, receive: timeout }
}

/// `HOST:PORT` of a member's learn port.
pub(crate) fn learn_address(node: &Node) -> String {
    format!("{}:{}", host(node), node.effective_learn_port())
}

/// The address of a member, or else its name.
pub(crate) fn host(node: &Node) -> String {
    if !node.ip.is_unspecified() {
        return node.ip.to_string();
    }
    let name = String::from_utf8_lossy(node.host());
    let is_ipv6_address = name.contains(':');
    if is_ipv6_address { format!("[{name}]") } else { name.into_owned() }
}

/// Why the tool does not work with this member.
pub(crate) fn too_old(member: MemberId) -> String {
    let (major, minor) = OLDEST_RELEASE;
    format!(
        "member {member} runs a release before {major}.{minor}.0, which is too old for this tool: upgrade it to \
         {major}.{minor}.0 first, with the tool of that release"
    )
}

/// Fails if `release`, as the findings of `member` name it, is older than the [oldest](OLDEST_RELEASE).
pub(crate) fn check_release(member: MemberId, release: &str) -> Result<(), String> {
    if major_and_minor(release) < OLDEST_RELEASE { Err(too_old(member)) } else { Ok(()) }
}

fn major_and_minor(release: &str) -> (u32, u32) {
    let mut numbers = release.split('.').map(|number| number.parse::<u32>().unwrap_or(0));
    (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0))
}

/// Whether the release of a replica knows witnesses and priorities.
pub(crate) fn knows_sites(findings: &Findings) -> bool {
    major_and_minor(&findings.release) >= RELEASE_WITH_SITES
}

/// The setting `lead_priority` of a replica, if its release has one.
pub(crate) fn lead_priority(findings: &Findings) -> Option<u32> {
    knows_sites(findings).then(|| findings.lead_priority.unwrap_or(DEFAULT_PRIORITY))
}

/// Asks a replica for its description.
pub(crate) fn describe(way: Way<'_>, timeout: Duration) -> Result<Description, String> {
    match admin::ask(way, &Request::Describe, timeout).map_err(|error| error.to_string())?.0 {
        rsl_core_protocol::wire::admin::Answer::Description(description) => Ok(*description),
        rsl_core_protocol::wire::admin::Answer::Failed(why) => Err(why),
        other => Err(format!("unexpected answer {other:?}")),
    }
}

/// The description of a replica at its learn port, if it gives one.
pub(crate) fn describe_at(port: SocketAddr, answer: &Answer, timeout: Duration) -> Option<Description> {
    if answer.is_legacy() { None } else { describe(Way::Port(port, &Tls::process()), timeout).ok() }
}

/// The findings of a replica at its learn port, if it gives any.
pub(crate) fn findings_at(port: SocketAddr, answer: &Answer, timeout: Duration) -> Option<Findings> {
    if answer.is_legacy() || answer.lacks_features() {
        return None;
    }
    match admin::ask(Way::Port(port, &Tls::process()), &Request::Findings, timeout) {
        Ok((rsl_core_protocol::wire::admin::Answer::Findings(findings), _)) => Some(*findings),
        _ => None,
    }
}

/// The version and commit of a replica's library.
pub(crate) fn release(answer: &Answer, findings: Option<&Findings>) -> String {
    if answer.is_legacy() {
        return "legacy".to_owned();
    }
    if answer.lacks_features() {
        return "too old for this tool".to_owned();
    }
    findings.map_or_else(|| "unknown".to_owned(), |findings| findings.release.clone())
}

/// The members in the checkpoint of a replica, if they are those of its present configuration. Legacy has no
/// other way to tell them.
pub(crate) fn members_in_checkpoint(
    port: SocketAddr,
    status: &StatusResponse,
    timeout: Duration,
) -> Option<MemberSet> {
    let request = Message::FetchCheckpoint(header(status.log.checkpointed_decree));
    let mut stream = learn::open(port, &request, timeouts(timeout), &LearnCanceller::default()).ok()?;

    // The first page gives the length of the whole header.
    let mut bytes = Vec::new();
    (&mut stream).take(PAGE).read_to_end(&mut bytes).ok()?;
    let length = CheckpointHeader::length_from(&bytes.clone().into(), MAX_HEADER).ok()?;
    stream.take(length.checked_sub(PAGE)?).read_to_end(&mut bytes).ok()?;
    let configuration = CheckpointHeader::decode(&bytes.into()).ok()?.configuration?;
    (configuration.number == status.header.configuration).then(|| (*configuration.members).clone())
}

/// The protocol version in force. No message header names version 7, so this library signals it with a
/// non-zero payload in its status.
pub(crate) fn version(Answer { status, announcement }: &Answer) -> u16 {
    if announcement.is_some() && status.header.payload != 0 { 7 } else { status.header.version.number() }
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

/// A role for a table.
pub(crate) fn marked_role(role: &str, is_witness: bool) -> String {
    format!("{role}{}", if is_witness { " (witness)" } else { "" })
}

/// The first decree of a log as text. A replica without a log reports the largest signed number.
pub(crate) fn first_decree(decree: u64) -> String {
    if decree == i64::MAX.unsigned_abs() { "none".to_owned() } else { decree.to_string() }
}

#[cfg(test)]
mod tests {
    use std::io::{ErrorKind, Write as _};
    use std::net::{Ipv4Addr, TcpListener};

    use super::*;

    /// The address of a port, its listener, and that of the next port.
    fn neighbours() -> (SocketAddr, TcpListener, TcpListener) {
        let bind = |port| TcpListener::bind(("127.0.0.1", port)).ok();
        let pair = |_| {
            let first = bind(0)?;
            let port = first.local_addr().ok()?.port();
            Some((SocketAddr::new(Ipv4Addr::LOCALHOST.into(), port), first, bind(port.checked_add(1)?)?))
        };
        (0..100).find_map(pair).unwrap()
    }

    #[test]
    fn the_next_port_is_asked_early_only_if_the_given_one_hangs_up() {
        for hangs_up in [true, false] {
            let (given, listener, next) = neighbours();
            let next_port = SocketAddr::new(given.ip(), given.port() + 1);
            let asking = std::thread::spawn(move || query_beside_packet_port(given, next_port));
            let (mut connection, _) = listener.accept().unwrap();
            connection.read_to_end(&mut Vec::new()).unwrap();
            if !hangs_up {
                connection.write_all(b"an answer").unwrap();
            }
            drop(connection);
            assert!(asking.join().unwrap().is_none());
            next.set_nonblocking(true).unwrap();
            let asked = next.accept().map(drop).map_err(|error| error.kind());
            assert_eq!(asked, if hangs_up { Ok(()) } else { Err(ErrorKind::WouldBlock) });
        }
    }

    /// A busy member answers late, and its packet port never does.
    #[test]
    fn a_slow_learn_port_is_found_beside_its_packet_port() {
        let (given, _packets, learn) = neighbours();
        std::thread::spawn(move || find_at(given, Duration::from_secs(60)));

        let (mut connection, _) = learn.accept().unwrap();
        connection.set_read_timeout(Some(4 * PACKET_PORT_SILENCE)).unwrap();
        let ended = connection.read_to_end(&mut Vec::new());
        assert!(ended.is_err(), "the tool has given up on the learn port");
    }

    /// [V7-71] [V7-72]
    #[test]
    fn release_2_has_no_witnesses_and_no_priority() {
        let of = |release: &str| {
            let mut findings = Findings::default();
            findings.release = release.to_owned();
            (knows_sites(&findings), lead_priority(&findings))
        };
        assert_eq!(of("2.0.0 (commit 7778644e)"), (false, None));
        assert_eq!(of(rsl_core::RELEASE), (true, Some(1)));
    }

    #[test]
    fn a_release_is_compared_by_its_numbers() {
        let check = |release| check_release(MemberId::from_number(1), release);
        for release in ["2.0.0 (commit 7778644e)", "10.0.0 (commit unknown)", "2.1.0", rsl_core::RELEASE] {
            assert_eq!(check(release), Ok(()), "{release}");
        }
        for release in ["1.5.0 (commit 55da8649)", "1.10.0", ""] {
            assert!(check(release).unwrap_err().starts_with("member 1 runs a release before 2.0.0"));
        }
    }
}
