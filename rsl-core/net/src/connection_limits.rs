//! Limits the connections from non-members, decides which to close first, and reports closed connections to
//! the operator.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use crate::types::Instant;

/// The maximum number of connections from addresses of non-members, on each of the two ports [HARD-103].
pub(super) const MAX_NON_MEMBERS: usize = 256;
/// The maximum number of non-member connections from a single address.
pub(super) const MAX_PER_ADDRESS: usize = 64;

/// The shortest interval between two reports to the operator.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);
/// How long the first report about closed connections is delayed, so that one report covers a whole burst of
/// them.
const FIRST_REPORT_DELAY: Duration = Duration::from_secs(1);
/// The number of addresses for which closed connections are counted.
const MAX_COUNTED_ADDRESSES: usize = 256;
/// The number of addresses that a report lists.
const MAX_NAMED_ADDRESSES: usize = 3;

/// Why a connection was closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CloseReason {
    /// The client sent no complete request in time.
    Silent,
    /// There were too many connections.
    Surplus,
}

/// Counts the connections that were closed, and reports once a minute how many there were and from which
/// addresses.
#[derive(Debug)]
pub(super) struct ClosedConnections {
    port: &'static str,
    silent: u64,
    surplus: u64,
    from: BTreeMap<IpAddr, u64>,
    /// When the next report is due, if there is anything to report.
    next_report: Option<Instant>,
    /// When the last report was made.
    last_report: Option<Instant>,
}

impl ClosedConnections {
    /// Creates the counters for one port. `port` is the port's name in reports.
    pub(super) fn new(port: &'static str) -> ClosedConnections {
        ClosedConnections {
            port,
            silent: 0,
            surplus: 0,
            from: BTreeMap::new(),
            next_report: None,
            last_report: None,
        }
    }

    pub(super) fn count(&mut self, now: Instant, from: IpAddr, why: CloseReason) {
        match why {
            CloseReason::Silent => self.silent += 1,
            CloseReason::Surplus => self.surplus += 1,
        }
        if self.from.len() < MAX_COUNTED_ADDRESSES || self.from.contains_key(&from) {
            *self.from.entry(from).or_default() += 1;
        }
        if self.next_report.is_none() {
            let earliest = now + FIRST_REPORT_DELAY;
            let after_interval = self.last_report.map(|last| last + REPORT_INTERVAL);
            self.next_report = Some(after_interval.map_or(earliest, |time| time.max(earliest)));
        }
    }

    /// When [`report`](Self::report) must be called next.
    pub(super) const fn deadline(&self) -> Option<Instant> {
        self.next_report
    }

    /// Reports to the operator if a report is due.
    pub(super) fn report(&mut self, now: Instant) {
        if self.next_report.is_some_and(|time| time <= now) {
            tracing::warn!("{self}");
            *self = ClosedConnections { last_report: Some(now), ..ClosedConnections::new(self.port) };
        }
    }
}

impl fmt::Display for ClosedConnections {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut from: Vec<(u64, IpAddr)> = self.from.iter().map(|(ip, count)| (*count, *ip)).collect();
        from.sort_unstable_by(|a, b| b.cmp(a));
        let named: Vec<String> =
            from.iter().take(MAX_NAMED_ADDRESSES).map(|(count, ip)| format!("{ip} ({count})")).collect();
        write!(
            f,
            "{} connections to the {} port were closed: {} sent no complete request in time, {} were too many; from {}",
            self.silent + self.surplus,
            self.port,
            self.silent,
            self.surplus,
            named.join(", ")
        )?;
        match from.len().saturating_sub(MAX_NAMED_ADDRESSES) {
            0 => Ok(()),
            more => write!(f, " and {more} more addresses"),
        }
    }
}

/// An open connection that may be closed to make room for a new connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct OpenConnection {
    pub(super) token: usize,
    pub(super) from: IpAddr,
    /// Whether a member has sent a message on this connection.
    pub(super) is_member: bool,
    /// Whether a complete packet or request has arrived on this connection.
    pub(super) has_sent_packet: bool,
    /// When the connection was opened, or when data last arrived on it.
    pub(super) last_active: Instant,
}

/// Whether a new connection is accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AcceptDecision {
    Accept,
    /// Accept the new connection, and close the connection with this token.
    Replace(usize),
    Refuse,
}

/// Decides whether to accept a new connection from `ip`. `open` lists the open connections. `full` means that
/// the total limit is reached, and `scarce` means that the process is running out of file
/// descriptors [HARD-103].
pub(super) fn decide_on_accept(
    ip: IpAddr,
    open: &[OpenConnection],
    is_peer: impl Fn(IpAddr) -> bool,
    full: bool,
    scarce: bool,
) -> AcceptDecision {
    let has_room = !full && !scarce;
    if !is_peer(ip) {
        return decide_for_non_member(ip, open, is_peer, has_room);
    }
    if has_room {
        return AcceptDecision::Accept;
    }

    // Connections that have carried no member's message are evicted first, starting with non-member
    // addresses. Next come connections from `ip`, and then those of other members. In a tie, the connection
    // that has been idle longest is evicted, because a network failure can leave half-open connections.
    let victim = open.iter().min_by_key(|connection| {
        let OpenConnection { is_member, from, last_active, token, .. } = **connection;
        (is_member, is_peer(from), from != ip, last_active, token)
    });
    match victim {
        // A member's connection is closed only for the total limit, and not for a lack of descriptors.
        Some(victim) if full || !victim.is_member => AcceptDecision::Replace(victim.token),
        None if full => AcceptDecision::Refuse,
        // Accept even if file descriptors are scarce, because the last ones are reserved for members.
        Some(_) | None => AcceptDecision::Accept,
    }
}

/// A non-member can evict a connection of an address that has more connections than `ip`. It can also evict a
/// connection from `ip` that has sent nothing.
fn decide_for_non_member(
    ip: IpAddr,
    open: &[OpenConnection],
    is_peer: impl Fn(IpAddr) -> bool,
    has_room: bool,
) -> AcceptDecision {
    let mut counts: BTreeMap<IpAddr, usize> = BTreeMap::from([(ip, 0)]);
    for connection in open.iter().filter(|connection| !is_peer(connection.from)) {
        *counts.entry(connection.from).or_default() += 1;
    }
    let own_count = counts[&ip];
    let is_below_own_limit = own_count < MAX_PER_ADDRESS;
    let is_below_limits = is_below_own_limit && counts.values().sum::<usize>() < MAX_NON_MEMBERS;
    if has_room && is_below_limits {
        return AcceptDecision::Accept;
    }

    // The address with the most connections loses one only if it has at least two more than `ip`, so that the
    // two do not just swap places.
    let victim = match counts.into_iter().max_by_key(|(_, count)| *count) {
        Some((busiest, count)) if is_below_own_limit && count > own_count + 1 => {
            first_to_close(open.iter().filter(|connection| connection.from == busiest))
        }
        _ => first_to_close(
            open.iter().filter(|connection| connection.from == ip && !connection.has_sent_packet),
        ),
    };
    victim.map_or(AcceptDecision::Refuse, AcceptDecision::Replace)
}

/// Selects the connection to close when no file descriptor is left: the non-member connection that was silent
/// longest.
pub(super) fn least_useful(open: &[OpenConnection]) -> Option<usize> {
    first_to_close(open.iter().filter(|connection| !connection.is_member))
}

/// Clients send their request at once, so a silent connection is closed first, and then the longest idle one.
fn first_to_close<'a>(candidates: impl Iterator<Item = &'a OpenConnection>) -> Option<usize> {
    let victim = candidates.min_by_key(|connection| (connection.has_sent_packet, connection.last_active))?;
    Some(victim.token)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(last: u8) -> IpAddr {
        [10, 0, 0, last].into()
    }

    fn at(seconds: u64) -> Instant {
        Instant(0) + Duration::from_secs(seconds)
    }

    /// There is one report for a burst, and then one per minute, with the most frequent addresses [HARD-102].
    #[test]
    fn an_operator_is_told_once_a_minute() {
        let mut turned = ClosedConnections::new("learn");
        assert_eq!(turned.deadline(), None);
        for last in 1..=5 {
            (0..last).for_each(|_| turned.count(at(100), ip(last), CloseReason::Silent));
        }
        turned.count(at(100), ip(9), CloseReason::Surplus);
        assert_eq!(
            turned.to_string(),
            "16 connections to the learn port were closed: 15 sent no complete request in time, 1 were too many; \
             from 10.0.0.5 (5), 10.0.0.4 (4), 10.0.0.3 (3) and 3 more addresses"
        );
        assert_eq!(turned.deadline(), Some(at(101)));
        turned.report(at(100));
        assert_eq!(turned.silent, 15, "the burst is not over");
        turned.report(at(101));
        assert_eq!((turned.silent, turned.deadline()), (0, None));
        turned.count(at(102), ip(1), CloseReason::Silent);
        assert_eq!(turned.deadline(), Some(at(161)));
        for last in 0..=u8::MAX {
            turned.count(at(103), ip(last), CloseReason::Silent);
            turned.count(at(103), [10, 0, 1, last].into(), CloseReason::Silent);
        }
        assert_eq!((turned.silent, turned.from.len()), (513, MAX_COUNTED_ADDRESSES), "memory is bounded");
    }

    fn held(token: usize, last: u8) -> OpenConnection {
        let last_active = at(100 + token as u64);
        OpenConnection { token, from: ip(last), is_member: false, has_sent_packet: false, last_active }
    }

    /// Among non-members, the address with the most connections loses one, a silent one first. A new
    /// connection is refused if its own address would then have as many [HARD-103].
    #[test]
    fn the_greediest_address_makes_room() {
        let mut all = [held(1, 1), held(2, 1), held(3, 1), held(4, 2), held(5, 2)];
        all[0].has_sent_packet = true;
        let ask = |last, full, scarce| decide_on_accept(ip(last), &all, |_| false, full, scarce);
        assert_eq!(ask(3, false, false), AcceptDecision::Accept);
        assert_eq!(
            (ask(3, true, false), ask(3, false, true)),
            (AcceptDecision::Replace(2), AcceptDecision::Replace(2))
        );
        assert_eq!(
            (ask(2, true, false), ask(1, true, false)),
            (AcceptDecision::Replace(4), AcceptDecision::Replace(2))
        );
        assert_eq!(decide_on_accept(ip(1), &[], |_| false, true, false), AcceptDecision::Refuse);
        assert_eq!(least_useful(&all), Some(2));
    }

    /// Connections of non-members are limited in total and per address. Addresses of members do not
    /// count [HARD-103].
    #[test]
    fn strangers_are_bounded() {
        let one_address: Vec<OpenConnection> = (0..MAX_PER_ADDRESS).map(|token| held(token, 1)).collect();
        assert_eq!(
            decide_on_accept(ip(1), &one_address, |_| false, false, false),
            AcceptDecision::Replace(0)
        );
        let spoken: Vec<OpenConnection> =
            one_address.iter().map(|held| OpenConnection { has_sent_packet: true, ..*held }).collect();
        assert_eq!(decide_on_accept(ip(1), &spoken, |_| false, false, false), AcceptDecision::Refuse);
        assert_eq!(
            decide_on_accept(ip(1), &one_address, |from| from == ip(1), false, false),
            AcceptDecision::Accept
        );
        assert_eq!(decide_on_accept(ip(2), &one_address, |_| false, false, false), AcceptDecision::Accept);
        let many: Vec<OpenConnection> =
            (0..MAX_NON_MEMBERS).map(|token| held(token, u8::try_from(token % 8).unwrap())).collect();
        assert_eq!(decide_on_accept(ip(9), &many, |_| false, false, false), AcceptDecision::Replace(7));
        assert_eq!(decide_on_accept(ip(1), &many, |_| false, false, false), AcceptDecision::Replace(1));
    }

    /// The last file descriptors are reserved for members, whose connections stay while there are
    /// others [HARD-103].
    #[test]
    fn members_come_first() {
        let is_peer = |from| from == ip(1) || from == ip(2);
        let mut all = vec![held(1, 1), held(2, 2), held(3, 9)];
        all[0].is_member = true;
        all[1].is_member = true;
        assert_eq!(decide_on_accept(ip(1), &all, is_peer, false, true), AcceptDecision::Replace(3));
        all.pop();
        assert_eq!(decide_on_accept(ip(1), &all, is_peer, false, true), AcceptDecision::Accept);
        assert_eq!(decide_on_accept(ip(2), &all, is_peer, true, true), AcceptDecision::Replace(2), "its own");
        assert_eq!(decide_on_accept(ip(9), &all, is_peer, false, true), AcceptDecision::Refuse);
        assert_eq!(least_useful(&all), None);
    }
}
