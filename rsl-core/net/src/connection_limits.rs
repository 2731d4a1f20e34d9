//! Limits the connections from non-members, decides which to close first, and reports closed connections to
//! the operator.

use std::collections::BTreeMap;
use std::fmt;
use std::net::Ipv4Addr;
use std::time::Duration;

use crate::types::Instant;

/// The maximum number of connections from addresses of non-members, on each of the two ports [HARD-103].
pub(super) const MAX_NON_MEMBERS: usize = 256;
/// The maximum number of non-member connections from a single address.
pub(super) const MAX_PER_ADDRESS: usize = 64;

/// The shortest interval between two reports to the operator.
const INTERVAL: Duration = Duration::from_secs(60);
/// How long the first report about closed connections is delayed, so that one report covers a whole burst of
/// them.
const BURST: Duration = Duration::from_secs(1);
/// Closed connections are counted for at most `COUNTED` addresses, and a report lists at most `NAMED`
/// addresses.
const COUNTED: usize = 256;
const NAMED: usize = 3;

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
    from: BTreeMap<Ipv4Addr, u64>,
    /// When the next report is due, if there is anything to report.
    due: Option<Instant>,
    /// When the last report was made.
    last: Option<Instant>,
}

impl ClosedConnections {
    /// Creates the counters for one port. `port` is the port's name in reports.
    pub(super) fn new(port: &'static str) -> ClosedConnections {
        ClosedConnections { port, silent: 0, surplus: 0, from: BTreeMap::new(), due: None, last: None }
    }

    pub(super) fn count(&mut self, now: Instant, from: Ipv4Addr, why: CloseReason) {
        match why {
            CloseReason::Silent => self.silent += 1,
            CloseReason::Surplus => self.surplus += 1,
        }
        if self.from.len() < COUNTED || self.from.contains_key(&from) {
            *self.from.entry(from).or_default() += 1;
        }
        let soon = now + BURST;
        self.due.get_or_insert(self.last.map_or(soon, |last| soon.max(last + INTERVAL)));
    }

    /// When [`report`](Self::report) must be called next.
    pub(super) const fn deadline(&self) -> Option<Instant> {
        self.due
    }

    /// Reports to the operator if a report is due.
    pub(super) fn report(&mut self, now: Instant) {
        if self.due.take_if(|due| *due <= now).is_some() {
            tracing::warn!("{self}");
            *self = ClosedConnections { last: Some(now), ..ClosedConnections::new(self.port) };
        }
    }
}

impl fmt::Display for ClosedConnections {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut from: Vec<(u64, Ipv4Addr)> = self.from.iter().map(|(ip, count)| (*count, *ip)).collect();
        from.sort_unstable_by(|a, b| b.cmp(a));
        let named: Vec<String> = from
            .iter()
            .take(NAMED)
            .map(|(count, ip)| format!("{} ({count})", crate::address::real_ip(*ip)))
            .collect();
        write!(
            f,
            "{} connections to the {} port were closed: {} sent no complete request in time, {} were too many; from {}",
            self.silent + self.surplus,
            self.port,
            self.silent,
            self.surplus,
            named.join(", ")
        )?;
        match from.len().saturating_sub(NAMED) {
            0 => Ok(()),
            more => write!(f, " and {more} more addresses"),
        }
    }
}

/// An open connection that may be closed to make room for a new connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Held {
    pub(super) token: usize,
    pub(super) from: Ipv4Addr,
    /// Whether a member has sent a message on this connection.
    pub(super) is_member: bool,
    /// Whether a complete packet or request has arrived on this connection.
    pub(super) has_spoken: bool,
    /// When the connection was opened, or when data last arrived on it.
    pub(super) heard: Instant,
}

/// Whether a new connection is accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AcceptDecision {
    Accept,
    /// Accept the new connection, and close the connection with this token.
    Replace(usize),
    Refuse,
}

/// Decides whether to accept a new connection from `ip`. `held` lists the open connections. `full` means that
/// the total limit is reached, and `scarce` means that the process is running out of file
/// descriptors [HARD-103].
///
/// At the limit, a connection from a member's address evicts an open connection. Connections that have
/// carried no member's message are evicted first, starting with non-member addresses. Next come connections
/// from `ip`, and then those of other members. In a tie, the connection that has been idle longest is
/// evicted, because a network failure can leave half-open connections.
///
/// A non-member can evict a connection of an address that has more connections than `ip`. It can also evict a
/// connection from `ip` that has sent nothing. Clients send their request at once, so a silent connection is
/// the least useful.
pub(super) fn judge(
    ip: Ipv4Addr,
    held: &[Held],
    is_peer: impl Fn(Ipv4Addr) -> bool,
    full: bool,
    scarce: bool,
) -> AcceptDecision {
    if is_peer(ip) {
        if !full && !scarce {
            return AcceptDecision::Accept;
        }
        let weight =
            |held: &&Held| (held.is_member, is_peer(held.from), held.from != ip, held.heard, held.token);
        return match held.iter().min_by_key(weight) {
            Some(weakest) if full || !weakest.is_member => AcceptDecision::Replace(weakest.token),
            None if full => AcceptDecision::Refuse,
            // The connection comes from a member's address. Accept it even if file descriptors are scarce,
            // because the last ones are reserved for members.
            Some(_) | None => AcceptDecision::Accept,
        };
    }
    let mut non_members: BTreeMap<Ipv4Addr, usize> = BTreeMap::from([(ip, 0)]);
    for held in held.iter().filter(|held| !is_peer(held.from)) {
        *non_members.entry(held.from).or_default() += 1;
    }
    let own = non_members[&ip];
    let all = non_members.values().sum::<usize>();
    if !full && !scarce && own < MAX_PER_ADDRESS && all < MAX_NON_MEMBERS {
        return AcceptDecision::Accept;
    }
    // Evict from the address with the most connections if it has at least two more than `ip`, so that the two
    // do not just swap places. Otherwise only a silent connection of `ip` itself can go.
    let greediest = non_members.into_iter().max_by_key(|(from, count)| (*count, *from == ip));
    let greedy = greediest.filter(|(_, count)| *count > own + 1 && own < MAX_PER_ADDRESS);
    let greedy = greedy.map_or(ip, |(greedy, _)| greedy);
    let silent = held.iter().filter(|held| held.from == greedy && !(greedy == ip && held.has_spoken));
    let silent = silent.min_by_key(|held| (held.has_spoken, held.heard));
    silent.map_or(AcceptDecision::Refuse, |held| AcceptDecision::Replace(held.token))
}

/// Selects the connection to close when no file descriptor is left: the non-member connection that was silent
/// longest.
pub(super) fn least_useful(held: &[Held]) -> Option<usize> {
    let non_members = held.iter().filter(|held| !held.is_member);
    non_members.min_by_key(|held| (held.has_spoken, held.heard)).map(|held| held.token)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(last: u8) -> Ipv4Addr {
        Ipv4Addr::new(10, 0, 0, last)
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
            turned.count(at(103), Ipv4Addr::new(10, 0, 1, last), CloseReason::Silent);
        }
        assert_eq!((turned.silent, turned.from.len()), (513, COUNTED), "memory is bounded");
    }

    fn held(token: usize, last: u8) -> Held {
        let heard = at(100 + token as u64);
        Held { token, from: ip(last), is_member: false, has_spoken: false, heard }
    }

    /// Among non-members, the address with the most connections loses one, a silent one first. A new
    /// connection is refused if its own address would then have as many [HARD-103].
    #[test]
    fn the_greediest_address_makes_room() {
        let mut all = [held(1, 1), held(2, 1), held(3, 1), held(4, 2), held(5, 2)];
        all[0].has_spoken = true;
        let ask = |last, full, scarce| judge(ip(last), &all, |_| false, full, scarce);
        assert_eq!(ask(3, false, false), AcceptDecision::Accept);
        assert_eq!(
            (ask(3, true, false), ask(3, false, true)),
            (AcceptDecision::Replace(2), AcceptDecision::Replace(2))
        );
        assert_eq!(
            (ask(2, true, false), ask(1, true, false)),
            (AcceptDecision::Replace(4), AcceptDecision::Replace(2))
        );
        assert_eq!(judge(ip(1), &[], |_| false, true, false), AcceptDecision::Refuse);
        assert_eq!(least_useful(&all), Some(2));
    }

    /// Connections of non-members are limited in total and per address. Addresses of members do not
    /// count [HARD-103].
    #[test]
    fn strangers_are_bounded() {
        let one_address: Vec<Held> = (0..MAX_PER_ADDRESS).map(|token| held(token, 1)).collect();
        assert_eq!(judge(ip(1), &one_address, |_| false, false, false), AcceptDecision::Replace(0));
        let spoken: Vec<Held> = one_address.iter().map(|held| Held { has_spoken: true, ..*held }).collect();
        assert_eq!(judge(ip(1), &spoken, |_| false, false, false), AcceptDecision::Refuse);
        assert_eq!(judge(ip(1), &one_address, |from| from == ip(1), false, false), AcceptDecision::Accept);
        assert_eq!(judge(ip(2), &one_address, |_| false, false, false), AcceptDecision::Accept);
        let many: Vec<Held> =
            (0..MAX_NON_MEMBERS).map(|token| held(token, u8::try_from(token % 8).unwrap())).collect();
        assert_eq!(judge(ip(9), &many, |_| false, false, false), AcceptDecision::Replace(7));
        assert_eq!(judge(ip(1), &many, |_| false, false, false), AcceptDecision::Replace(1));
    }

    /// The last file descriptors are reserved for members, whose connections stay while there are
    /// others [HARD-103].
    #[test]
    fn members_come_first() {
        let is_peer = |from| from == ip(1) || from == ip(2);
        let mut all = vec![held(1, 1), held(2, 2), held(3, 9)];
        all[0].is_member = true;
        all[1].is_member = true;
        assert_eq!(judge(ip(1), &all, is_peer, false, true), AcceptDecision::Replace(3));
        all.pop();
        assert_eq!(judge(ip(1), &all, is_peer, false, true), AcceptDecision::Accept);
        assert_eq!(judge(ip(2), &all, is_peer, true, true), AcceptDecision::Replace(2), "its own");
        assert_eq!(judge(ip(9), &all, is_peer, false, true), AcceptDecision::Refuse);
        assert_eq!(least_useful(&all), None);
    }
}
