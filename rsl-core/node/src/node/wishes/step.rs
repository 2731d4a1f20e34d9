//! Chooses the next safe step of a membership change, from the current members towards the target members [V7-56].

use super::judge::{Lists, votes};
use crate::addresses::{is_same_entry, stays_reachable};
use crate::node::releases;
use crate::types::{MemberId, MemberSet, Node};
use crate::wire::Obstacle;

/// The information from which the primary chooses the next step of a membership change.
pub(super) struct Facts<'a> {
    pub(super) primary: MemberId,
    pub(super) has_checkpoint: bool,
    /// How many handovers have timed out under the current configuration.
    pub(super) failed_handovers: usize,
    pub(super) is_forced: bool,
    /// The caller has given a complete list of members, instead of an edit of one member.
    pub(super) is_list: bool,
    /// Returns whether a member has a usable state, and either is the primary or has recently acknowledged an entry.
    pub(super) follows: &'a dyn Fn(MemberId) -> bool,
    /// Whether the first member receives the second member's messages. True unless the opposite is known.
    pub(super) hears: &'a dyn Fn(MemberId, MemberId) -> bool,
    /// Returns whether a member is able to vote, and has applied nearly all of the log.
    pub(super) is_ready: &'a dyn Fn(MemberId) -> bool,
    /// Returns whether a member has reported that it is not ready.
    pub(super) is_busy: &'a dyn Fn(MemberId) -> bool,
    /// Returns whether a member is known to run a release that does not support non-voting members.
    pub(super) is_early: &'a dyn Fn(MemberId) -> bool,
    /// Returns whether a member would continue the pending change if it became primary.
    pub(super) takes_wishes: &'a dyn Fn(MemberId) -> bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Wait(Obstacle),
    HandOver(MemberId),
    Change(Vec<Node>),
}

fn ids(members: &MemberSet, holds: impl Fn(&Node) -> bool) -> Vec<MemberId> {
    members.nodes.iter().filter(|node| holds(node)).map(|node| node.id).collect()
}

/// Chooses the next step of a membership change. Address changes come first. Then new members join as non-voting members. Finally, one step
/// makes all promotions, demotions and removals.
pub(super) fn next_step(lists: &Lists, wanted: &MemberSet, facts: &Facts<'_>) -> Step {
    let Lists { present, before, .. } = lists;
    // A member that moves does not count as working, because the others may not reach its new address. A sole voter needs no others.
    let is_sole_voter = |member: MemberId| present.voters().all(|node| node.id == member);
    let works = |set: &MemberSet, member| {
        let stays =
            present.get(member).zip(set.get(member)).is_some_and(|(old, new)| stays_reachable(old, new));
        (facts.follows)(member) && (stays || is_sole_voter(member))
    };
    // Protocol version 3 stores a port of the application for each member, which the encoding of the wanted list lacks.
    let with_app_port = |node: Node| {
        let app_port = present.get(node.id).map_or(node.app_port, |old| old.app_port);
        Node { app_port, ..node }
    };
    let change = |next: MemberSet| match obstacle(present, &next, &|member| works(&next, member), facts) {
        Some(obstacle) => Step::Wait(obstacle),
        None => Step::Change(next.nodes.into_iter().map(with_app_port).collect()),
    };
    let moved =
        |old: &Node| Some(wanted.get(old.id).filter(|new| !is_same_entry(old, new))?.voting(old.is_voting()));
    let moving = ids(present, |old| moved(old).is_some());
    let move_of = |movers: &[MemberId]| {
        let entry =
            |old: &Node| moved(old).filter(|_| movers.contains(&old.id)).unwrap_or_else(|| old.clone());
        change(MemberSet { nodes: present.nodes.iter().map(entry).collect(), ..present.clone() })
    };
    if !moving.is_empty() {
        // All at once, because two members may have traded addresses. One by one, if the others would be no majority meanwhile.
        let mut steps = std::iter::once(&moving[..]).chain(moving.chunks(1)).map(move_of);
        return steps.find(|step| matches!(step, Step::Change(_))).unwrap_or_else(|| move_of(&moving));
    }
    let mut next = present.clone();
    let joiners: Vec<&Node> = wanted.nodes.iter().filter(|node| !present.contains(node.id)).collect();
    if joiners.is_empty() {
        next = wanted.clone();
    } else {
        // All members from before the change stay until its last step, so that they are still there if the change is cancelled.
        next.nodes.retain(|node| before.contains(node.id) || wanted.contains(node.id));
        next.nodes.extend(joiners.iter().map(|node| node.voting(false)));
    }
    let early = ids(&next, |node| (facts.is_early)(node.id));
    if !early.is_empty() {
        // Some member's release does not support non-voting members, so new members vote at once. That is harmless if the existing members
        // form a majority without the new ones.
        for node in next.nodes.iter_mut().filter(|node| !present.contains(node.id)) {
            *node = node.voting(votes(wanted, node.id));
        }
        let needs_joiners = !joiners.is_empty() && !next.has_majority(|member| works(&next, member));
        let lacks =
            |member, obstacle| obstacle == releases::Obstacle::NonVotingMembers && (facts.is_early)(member);
        if needs_joiners || releases::Usage::default().refusal([present, &next, wanted], lacks).is_some() {
            return Step::Wait(Obstacle::EarlierRelease(early));
        }
    }
    if !joiners.is_empty() {
        return if facts.has_checkpoint { change(next) } else { Step::Wait(Obstacle::Checkpoint) };
    }
    // If some member's release does not support non-voting members, new members vote at once and cannot be told apart from existing voters.
    // A request that replaces the whole member list then waits for all voters to catch up.
    let may_be_new = facts.is_list && present.nodes.iter().any(|node| (facts.is_early)(node.id));
    let is_new = |node: &Node| node.is_voting() && (may_be_new || !votes(present, node.id));
    let behind = ids(wanted, |node| is_new(node) && !(works(wanted, node.id) && (facts.is_ready)(node.id)));
    let candidates = ids(wanted, |node| node.is_voting() && works(wanted, node.id));
    let can_be_asked = |member: &MemberId| votes(present, *member) && (facts.takes_wishes)(*member);
    let successors =
        candidates.iter().copied().filter(|member| can_be_asked(member) && (facts.is_ready)(*member));
    // After a failed handover, the primary leaves only if the new set has a candidate to which it cannot hand over.
    let must_hand_over =
        facts.failed_handovers == 0 || (!facts.is_forced && candidates.iter().all(can_be_asked));
    let successor = successors.cycle().nth(facts.failed_handovers);
    let would_lack_primary =
        !votes(wanted, facts.primary) && candidates.iter().all(|member| (facts.is_busy)(*member));
    // A missing report shows neither that a member could lead, nor that it hears the others.
    let owes_report = |member: &MemberId| {
        (facts.takes_wishes)(*member) && !(facts.is_ready)(*member) && !(facts.is_busy)(*member)
    };
    let awaits_report =
        !facts.is_forced && !votes(wanted, facts.primary) && candidates.iter().any(owes_report);
    match (change(next), successor.filter(|_| must_hand_over && !votes(wanted, facts.primary))) {
        _ if !behind.is_empty() => Step::Wait(Obstacle::CatchUp(behind)),
        (Step::Change(_), _) if would_lack_primary => Step::Wait(Obstacle::CatchUp(candidates)),
        (Step::Change(_), Some(successor)) => Step::HandOver(successor),
        (Step::Change(_), None) if awaits_report => Step::Wait(Obstacle::Changing),
        (step, _) => step,
    }
}

/// Whether the change to the member list `next` must wait until the primary has heard from every member. A member that has never been heard
/// from may run the legacy library, which would count non-voting members as voters.
pub(super) fn needs_known_releases(
    lists: &Lists,
    next: &[Node],
    wanted: &MemberSet,
    has_had_legacy: bool,
) -> bool {
    let non_voting = |nodes: &[Node]| nodes.iter().filter(|node| !node.is_voting()).count();
    // It must remain possible to replace a dead member, so one future voter may catch up as a non-voting member. That is safe even if a
    // legacy member counts it as a voter: with only one extra member, any majority still overlaps every majority of the real voters.
    let allowed = usize::from(!has_had_legacy && non_voting(&wanted.nodes) == 0);
    // A target member list is committed only if every member's release is known. So if there is such a list, no wait is needed.
    !lists.has_wish && non_voting(next) > allowed && non_voting(&lists.present.nodes) == 0
}

/// Returns why the voters of `next` could not elect a primary, or `None` if they could. An election needs a working voter that is connected
/// to a working majority.
fn obstacle(
    present: &MemberSet,
    next: &MemberSet,
    works: &dyn Fn(MemberId) -> bool,
    facts: &Facts<'_>,
) -> Option<Obstacle> {
    let stays =
        |new: &Node| present.get(new.id).is_some_and(|old| old.is_voting() && stays_reachable(old, new));
    let are_in_touch = |one, other| {
        one == other
            || [one, other].contains(&facts.primary)
            || ((facts.hears)(one, other) && (facts.hears)(other, one))
    };
    let could_win = |node: &Node| {
        works(node.id) && next.has_majority(|member| works(member) && are_in_touch(node.id, member))
    };
    // If the voters stay the same, no check is needed: committing the change already requires a majority of them.
    if (next.voters().all(stays) && next.voters().count() == present.voters().count())
        || next.voters().any(could_win)
    {
        None
    } else if next.has_majority(works) {
        Some(Obstacle::Apart(ids(next, |node| node.is_voting() && works(node.id))))
    } else {
        Some(Obstacle::NoMajority(ids(next, |node| node.is_voting() && !works(node.id))))
    }
}
