//! Compares the addresses in lists of members [V7-66].
//!
//! The *address* of a member's entry is its IP address and its two ports. If the entry has no IP address, the
//! host name takes its place. A change of the address is a *move*, and needs extra checks.
//!
//! An operator may omit fields, so the given entry is first [`completed`] from the listed one. If member 2 is
//! listed with 10.0.0.2 and the name `b`, then `2@b:4000` with the same ports is no move, but
//! `2@10.0.0.9:4000` is.

use std::collections::BTreeMap;
use std::net::IpAddr;

use crate::types::{MemberId, MemberSet, Node};

/// The IP address of an entry as text, or else its host name in lower case.
fn host_key(node: &Node) -> Vec<u8> {
    if node.ip.is_unspecified() { node.host().to_ascii_lowercase() } else { node.ip.to_string().into_bytes() }
}

/// Whether the entry `new` gives a member another address than `old`.
#[must_use]
pub fn is_move(old: &Node, new: &Node) -> bool {
    let address = |node: &Node| (host_key(node), node.rsl_port, node.effective_learn_port());
    address(old) != address(new)
}

/// Whether `new` still contains the address of `old`. That is also so if `old` has only a host name, and
/// `new` adds an IP address to it.
pub(crate) fn stays_reachable(old: &Node, new: &Node) -> bool {
    let only_adds_ip = || old.ip.is_unspecified() && !is_move(old, &Node { ip: old.ip, ..new.clone() });
    !is_move(old, new) || only_adds_ip()
}

/// Whether one of two entries lists the address of the other.
#[must_use]
pub fn is_same_place(one: &Node, other: &Node) -> bool {
    stays_reachable(one, other) || stays_reachable(other, one)
}

/// Whether two entries have the same IP address, host name and ports.
pub(crate) fn is_same_entry(one: &Node, other: &Node) -> bool {
    !is_move(one, other) && (one.ip, one.host()) == (other.ip, other.host())
}

/// Fills in the IP address or the host name that `given` omits, if the rest agrees with its entry in
/// `members`. A witness stays one without its mark.
pub(crate) fn completed(members: &MemberSet, given: &Node) -> Node {
    let Some(known) = members.get(given.id) else { return given.clone() };
    let name = given.host().to_ascii_lowercase();
    // The key is the IP address if there is one. A name that merely spells that address is no name.
    let has_name_and_ip = !name.is_empty() && name != host_key(given);
    let is_renamed = has_name_and_ip && !name.eq_ignore_ascii_case(known.host());
    let given = &if known.is_witness() { given.as_witness() } else { given.clone() };
    let is_same_member =
        stays_reachable(given, known) && !is_renamed && given.is_witness() == known.is_witness();
    if is_same_member { known.voting(given.is_voting()) } else { given.clone() }
}

/// The addresses of host names. A name is missing if its look-up has not ended in time.
#[derive(Clone, Debug, Default)]
pub struct HostNames(pub BTreeMap<Vec<u8>, Vec<IpAddr>>);

impl HostNames {
    /// The names that resolve only to IPv6 addresses.
    pub(crate) fn only_ipv6(&self) -> Vec<Vec<u8>> {
        let is_only_ipv6 =
            |addresses: &[IpAddr]| !addresses.is_empty() && addresses.iter().all(IpAddr::is_ipv6);
        self.0.iter().filter(|(_, addresses)| is_only_ipv6(addresses)).map(|(name, _)| name.clone()).collect()
    }

    /// Whether a member is listed at IPv6 or at IPv4 addresses. `None` if it has both, or that is not known.
    fn is_ipv6(&self, node: &Node) -> Option<bool> {
        // The host field holds an IP address as text, nothing, or a name.
        let mut addresses = match String::from_utf8_lossy(node.host()).parse() {
            Ok(ip) => vec![ip],
            Err(_) if node.host().is_empty() => Vec::new(),
            Err(_) => self.0.get(node.host())?.clone(),
        };
        if !node.ip.is_unspecified() {
            addresses.push(node.ip.into());
        }
        let is_ipv6 = addresses.first()?.is_ipv6();
        addresses.iter().all(|ip| ip.is_ipv6() == is_ipv6).then_some(is_ipv6)
    }

    /// Whether one member has only IPv4 addresses and the other only IPv6 addresses. They would connect to
    /// each other from addresses that are not listed, so their messages would be dropped.
    fn differ_in_family(&self, one: &Node, other: &Node) -> bool {
        self.is_ipv6(one).zip(self.is_ipv6(other)).is_some_and(|(one, other)| one != other)
    }

    /// Returns a member that the added or moved member `new` must reach but cannot, because one has only IPv4
    /// and the other only IPv6. `is_stepwise` is true for a stepwise change, in which the present voters must
    /// reach the wanted members too.
    pub(crate) fn of_other_family(
        &self,
        new: &Node,
        present: &MemberSet,
        wanted: &MemberSet,
        is_stepwise: bool,
    ) -> Option<MemberId> {
        // Ignore a member that the majority already cannot reach. Otherwise a set with both address families
        // could not be repaired.
        let is_cut_off = |node: &Node| {
            let is_reachable = |id| present.get(id).is_some_and(|voter| !self.differ_in_family(node, voter));
            let stays_in_place = present.get(node.id).is_some_and(|old| !is_move(old, node));
            stays_in_place && !present.has_majority(is_reachable)
        };
        for other in &wanted.nodes {
            if self.differ_in_family(new, other) && !is_cut_off(other) {
                return Some(other.id);
            }
        }

        // Only a sole voter can take a whole set to the other family, because its move needs nobody else.
        let decides_alone =
            present.voters().count() == 1 && present.voters().all(|node| wanted.contains(node.id));
        let reaches_no_wanted_member =
            |voter: &Node| wanted.nodes.iter().all(|node| self.differ_in_family(node, voter));
        let needs_present_voters = is_stepwise && !decides_alone;
        if needs_present_voters && present.voters().all(reaches_no_wanted_member) {
            return present.voters().map(|voter| voter.id).find(|id| *id != new.id);
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// "1/a" is the IP address 10.0.0.1 with the host name "a". Either may be empty.
    fn entry(text: &str) -> Node {
        let (last, name) = text.split_once('/').unwrap();
        let ip = last.parse().map_or([0; 4], |last| [10, 0, 0, last]).into();
        let host_name = name.to_owned().into();
        Node { id: MemberId::from_number(1), ip, rsl_port: 1, learn_port: 0, app_port: 0, host_name }
    }

    /// The place of an entry is its id. "-" leaves an id out, and a final "n" takes the vote.
    fn set(text: &str) -> MemberSet {
        let words = text.split(' ').zip(1..).filter(|(word, _)| *word != "-");
        let nodes = words.map(|(word, id)| {
            Node { id: MemberId::from_number(id), ..entry(word.trim_end_matches('n')) }
                .voting(!word.ends_with('n'))
        });
        MemberSet { nodes: nodes.collect(), ..MemberSet::default() }
    }

    /// [V7-66]
    #[test]
    fn what_differs_after_the_completion_is_a_move() {
        for (known, given, stored, moves, stays) in [
            ("1/a", "1/", "1/a", false, true),
            ("1/a", "/A", "1/a", false, true),
            ("1/a", "1/10.0.0.1", "1/a", false, true),
            ("/10.0.0.1", "1/", "/10.0.0.1", false, true),
            ("1/a", "1/b", "1/b", false, true),
            ("/a", "1/a", "1/a", true, true),
            ("/a", "1/", "1/", true, false),
            ("1/a", "2/", "2/", true, false),
            ("1/a", "2/a", "2/a", true, false),
            ("1/a", "2/10.0.0.1", "2/10.0.0.1", true, false),
            ("1/a", "/b", "/b", true, false),
        ] {
            let new = completed(&set(known), &entry(given));
            assert_eq!(new, entry(stored), "{known} to {given}");
            assert_eq!(is_move(&entry(known), &new), moves, "{known} to {given}");
            assert_eq!(stays_reachable(&entry(known), &new), stays, "{known} to {given}");
        }
        let with_learn_port = |learn_port| is_move(&entry("1/"), &Node { learn_port, ..entry("1/") });
        assert_eq!([2, 3].map(with_learn_port), [false, true]);
    }

    /// [V7-66]
    #[test]
    fn a_change_does_not_mix_address_families() {
        let [four, six]: [IpAddr; 2] = ["10.0.0.9", "fd00::9"].map(|ip| ip.parse().unwrap());
        let found =
            [("four", vec![four]), ("six", vec![six]), ("both", vec![four, six]), ("bad", Vec::new())];
        let names = HostNames(found.into_iter().map(|(name, addresses)| (name.into(), addresses)).collect());
        assert_eq!(names.only_ipv6(), [b"six"]);
        let is_refused = |change: &str, is_stepwise| {
            let (present, wanted) = change.split_once(" > ").unwrap();
            let [present, wanted] = [present, wanted].map(set);
            let mut new = wanted.nodes.iter().filter(|node| !present.nodes.contains(node));
            new.any(|new| names.of_other_family(new, &present, &wanted, is_stepwise).is_some())
        };
        for change in [
            "1/ 2/ > 1/ 2/ /::3",
            "/::1 > /::1 2/n",
            "1/ 2/ 3/ > 1/ 2/ /::3",
            "/four > /four /six",
            "1/bad > 1/bad /six",
            "/both > /both 2/ /::3",
            "1/ 2/ /::3 > 1/ 2/ /::3 /::4",
            "1/ 2/ 3/ > /::1 /::2 /::3",
            "1/ > - /::2",
        ] {
            assert!(is_refused(change, true), "{change}");
        }
        for change in [
            "1/six > 1/six /::2",
            "/slow /bad > /slow /bad /::3",
            "/::1 /::2 > /::1 /six",
            "/both /both > /both 2/both",
            "/both /both 3/ > /both /both - /::4",
            "1/ 2/n > /::1 /::2n",
            "1/ /::2n /::3n > 1/ 2/n /::3n",
            "1/ 2/ /::3 > 1/ 2/ /::3 4/",
        ] {
            assert!(!is_refused(change, true), "{change}");
        }
        assert!(!is_refused("1/ > - /::2", false));
    }
}
