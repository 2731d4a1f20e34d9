//! Warns if the list of members in a replica's settings is so outdated that a lost disk could split the set.
//!
//! Suppose that a set has grown from member A to A, B and C, but A's settings still list only A. That is
//! harmless while A's directory holds the later configuration. After losing its disk, however, A would ask
//! only the listed members whether the set exists, and would start (*found*) a second, empty set [V7-54].
//! A new service needs the mark of `rsl init` for that, and so gets no warning.

use crate::node::context::Context;
use crate::types::{Instant, MemberId, MemberSet};

/// Whether the member `own`, started with `list` on an empty directory, could found a second set without an
/// answer from any other of the `present` members. Former members may run on empty directories too.
#[must_use]
pub fn could_found_second_set(
    own: MemberId,
    list: &MemberSet,
    present: &MemberSet,
    waits_for_all: bool,
) -> bool {
    if !list.contains(own) || !present.contains(own) || present.nodes.len() == 1 {
        return false;
    }
    let may_be_empty = |member: MemberId| member == own || !present.contains(member);
    let empty_count = list.nodes.iter().filter(|node| may_be_empty(node.id)).count();
    if waits_for_all || list.voters().count() == 1 {
        // The founder needs an answer from every listed member.
        empty_count == list.nodes.len()
    } else {
        // It needs a majority of the voters, and a majority of all listed members.
        list.has_majority(may_be_empty) && 2 * empty_count > list.nodes.len()
    }
}

/// Compares the given list with the configuration that the replica has entered, at its start or by a change.
pub(in crate::node) fn check_given_list(cx: &mut Context, now: Instant) {
    let settings = &cx.settings.engine;
    if let Some(list) = &cx.files.given_members
        && !settings.is_new_service
        && could_found_second_set(settings.member, list, &cx.members, settings.waits_for_all_founders)
    {
        cx.reports.tell_outdated_list(now);
    }
}

#[cfg(all(test, not(rsl_loom)))]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::types::Node;

    /// Each character is a member. A digit votes, and a letter does not.
    fn members(ids: &str) -> MemberSet {
        let node = |id: char| {
            let node = Node {
                id: id.to_string().parse().unwrap(),
                ip: Ipv4Addr::LOCALHOST,
                rsl_port: 4000,
                learn_port: 4001,
                app_port: 0,
                host_name: bytes::Bytes::new(),
            };
            node.voting(id.is_ascii_digit())
        };
        MemberSet { nodes: ids.chars().map(node).collect(), ..MemberSet::default() }
    }

    /// [V7-54]
    #[test]
    fn a_list_is_a_danger_if_it_needs_no_present_member() {
        // The results are those without and with `wait_for_all_founders`.
        for (list, present, expected) in [
            ("1", "123", [true, true]),
            ("1", "1a", [true, true]),
            ("123", "145", [true, true]),
            ("123", "124", [true, false]),
            ("1", "1", [false, false]),
            ("12", "123", [false, false]),
            ("123", "12345", [false, false]),
            ("1ab", "1a4", [false, false]),
            ("12abc", "1abc", [false, false]),
            ("123", "456", [false, false]),
            ("23", "145", [false, false]),
        ] {
            let own = "1".parse().unwrap();
            let judge = |waits| could_found_second_set(own, &members(list), &members(present), waits);
            assert_eq!([false, true].map(judge), expected, "{list} in {present}");
        }
    }
}
