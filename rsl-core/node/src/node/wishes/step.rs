//! The next safe step from the present members to the wanted ones [V7-56].

use crate::types::{MemberId, MemberSet, Node};
use crate::wire::Obstacle;

/// What the primary knows.
pub(super) struct Facts<'a> {
    pub(super) primary: MemberId,
    pub(super) has_checkpoint: bool,
    /// No handover has timed out in this term.
    pub(super) may_hand_over: bool,
    /// The member is the primary, or has acknowledged a vote lately.
    pub(super) follows: &'a dyn Fn(MemberId) -> bool,
    /// The member may vote, and has applied nearly everything.
    pub(super) is_ready: &'a dyn Fn(MemberId) -> bool,
    /// The member is known to run a release without non-voting members.
    pub(super) is_early: &'a dyn Fn(MemberId) -> bool,
    /// The member would continue the wish if it became primary.
    pub(super) takes_wishes: &'a dyn Fn(MemberId) -> bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Wait(Obstacle),
    HandOver(MemberId),
    Change(Vec<Node>),
}

/// Whether two lists have the same members, in any order.
pub(super) fn is_same(one: &MemberSet, other: &MemberSet) -> bool {
    one.nodes.len() == other.nodes.len()
        && one.nodes.iter().all(|node| {
            other
                .get(node.id)
                .is_some_and(|known| is_at(node, known) && node.is_voting() == known.is_voting())
        })
}

pub(super) fn is_at(one: &Node, other: &Node) -> bool {
    let place = |node: &Node| (node.ip, node.rsl_port, node.effective_learn_port());
    place(one) == place(other) && one.host() == other.host()
}

pub(super) fn next_step(present: &MemberSet, wanted: &MemberSet, facts: &Facts<'_>) -> Step {
    let ids = |set: &MemberSet, holds: &dyn Fn(&Node) -> bool| -> Vec<MemberId> {
        set.nodes.iter().filter(|node| holds(node)).map(|node| node.id).collect()
    };
    let votes = |set: &MemberSet, member| set.get(member).is_some_and(Node::is_voting);
    // An acknowledgement from the old address says nothing about the new one.
    let works = |set: &MemberSet, member| {
        let stays = present.get(member).zip(set.get(member)).is_some_and(|(old, new)| is_at(old, new));
        (facts.follows)(member) && (stays || member == facts.primary)
    };
    let joiners: Vec<&Node> = wanted.nodes.iter().filter(|node| !present.contains(node.id)).collect();
    let mut next = wanted.clone();
    if !joiners.is_empty() {
        next.nodes = present
            .nodes
            .iter()
            .filter(|node| node.is_voting() || wanted.contains(node.id))
            .cloned()
            .collect();
        next.nodes.extend(joiners.iter().map(|node| node.voting(false)));
    }
    let early = ids(&next, &|node| (facts.is_early)(node.id));
    if !early.is_empty() {
        // With an early release in the set, joiners vote at once. That is harmless if the others form a majority without them.
        for node in next.nodes.iter_mut().filter(|node| !present.contains(node.id)) {
            *node = node.voting(votes(wanted, node.id));
        }
        let needs_joiners = !joiners.is_empty() && !next.has_majority(|member| works(&next, member));
        if needs_joiners || next.nodes.iter().any(|node| !node.is_voting()) {
            return Step::Wait(Obstacle::EarlierRelease(early));
        }
    }
    if !joiners.is_empty() {
        return if facts.has_checkpoint {
            Step::Change(next.nodes)
        } else {
            Step::Wait(Obstacle::Checkpoint)
        };
    }
    let is_promoted = |node: &Node| node.is_voting() && !votes(present, node.id);
    let behind =
        ids(wanted, &|node| is_promoted(node) && !(works(wanted, node.id) && (facts.is_ready)(node.id)));
    if !behind.is_empty() {
        return Step::Wait(Obstacle::CatchUp(behind));
    } else if !wanted.has_majority(|member| works(wanted, member)) {
        return Step::Wait(Obstacle::NoMajority(ids(wanted, &|node| {
            node.is_voting() && !works(wanted, node.id)
        })));
    }
    let can_lead = |member: &MemberId| {
        let is_able = works(wanted, *member) && (facts.is_ready)(*member) && (facts.takes_wishes)(*member);
        votes(present, *member) && is_able
    };
    match wanted.voters().map(|node| node.id).find(can_lead) {
        Some(successor) if facts.may_hand_over && !votes(wanted, facts.primary) => Step::HandOver(successor),
        _ => Step::Change(next.nodes),
    }
}

#[cfg(all(test, not(rsl_loom)))]
mod tests {
    use super::*;
    use crate::node::wishes::wish::check_edit;
    use crate::wire::admin::Edit;

    /// "1 2 4n": the members 1 and 2, and 4 without a vote.
    fn set(text: &str) -> MemberSet {
        let node = |word: &str| {
            let (id, ip) = (word[..1].parse().unwrap(), [10, 0, 0, word.as_bytes()[0]].into());
            Node { id, ip, rsl_port: 1, learn_port: 0, app_port: 0, host_name: "".into() }
                .voting(word.len() == 1)
        };
        MemberSet { nodes: text.split_whitespace().map(node).collect(), ..MemberSet::default() }
    }

    fn ids(text: &str) -> Vec<MemberId> {
        set(text).nodes.iter().map(|node| node.id).collect()
    }

    /// The primary is member 1.
    fn step(present: &str, wanted: &str, [down, behind, early]: [&str; 3]) -> Step {
        let facts = Facts {
            primary: ids("1")[0],
            has_checkpoint: true,
            may_hand_over: true,
            follows: &|member| !ids(down).contains(&member),
            is_ready: &|member| !ids(behind).contains(&member),
            is_early: &|member| ids(early).contains(&member),
            takes_wishes: &|member| !ids(early).contains(&member),
        };
        next_step(&set(present), &set(wanted), &facts)
    }

    fn change(text: &str) -> Step {
        Step::Change(set(text).nodes)
    }

    /// [V7-56]
    #[test]
    fn a_dead_machine_is_replaced_without_a_fourth_voter() {
        assert_eq!(step("1 2 3", "1 2 4", ["3", "", ""]), change("1 2 3 4n"));
        assert_eq!(step("1 2 3 4n", "1 2 4", ["3", "4", ""]), Step::Wait(Obstacle::CatchUp(ids("4"))));
        assert_eq!(step("1 2 3 4n", "1 2 4", ["3", "", ""]), change("1 2 4"));
        assert_eq!(step("1 2 3 4n", "1 2 5", ["3", "4", ""]), change("1 2 3 5n"));
    }

    #[test]
    fn a_primary_that_leaves_hands_over_to_a_voter_that_stays() {
        assert_eq!(step("1 2 3", "2 3", ["", "2", ""]), Step::HandOver(ids("3")[0]));
        assert_eq!(step("1 2 3", "2 3", ["", "", "2"]), Step::HandOver(ids("3")[0]));
        assert_eq!(step("1 2 3", "2 3", ["", "", "2 3"]), change("2 3"));
        assert_eq!(step("1 2 3 4n 5n 6n", "4 5 6", ["3", "", ""]), change("4 5 6"));
    }

    #[test]
    fn an_edit_does_no_more_than_it_says() {
        let check =
            |wanted, edit| check_edit(&set("1 2 3 4n"), &set(wanted), &edit).err().unwrap_or_default();
        let [three, four] = [ids("3")[0], ids("4")[0]];
        assert!(check("1 4", Edit::Remove(four)).contains("would still take the vote of 2, 3"));
        assert!(check("1 4", Edit::Demote(four)).contains("would still take the vote of 2, 3"));
        assert!(check("1 2 4", Edit::Promote(three)).contains("removes member 3"));
        assert!(check("1 2 3 4n", Edit::Set(set("1 1 2 3").nodes)).contains("names member 1 twice"));
        assert_eq!([check("1 2 3 4", Edit::Remove(four)), check("1 2 4", Edit::Remove(three))], ["", ""]);
    }

    #[test]
    fn no_step_costs_the_working_majority() {
        assert_eq!(step("1 2 3", "1 3", ["3", "", ""]), Step::Wait(Obstacle::NoMajority(ids("3"))));
        assert_eq!(step("1 2 3", "1 2 3 4", ["", "", "2"]), change("1 2 3 4"));
        for (wanted, down) in [("1 2 3 4", "3"), ("1 2 3 4n", ""), ("1 2 3n", "")] {
            assert_eq!(
                step("1 2 3", wanted, [down, "", "2"]),
                Step::Wait(Obstacle::EarlierRelease(ids("2")))
            );
        }
    }
}
