//! Chooses the next safe step of a membership change, from the current members towards the target
//! members [V7-93].
//!
//! For example, to replace the primary A of the set A, B, C by D: D joins without a vote and catches up, A
//! hands over to B, and B promotes D and removes A in one step. The last step is left to a primary that
//! stays, which proves that the new voters have a member that can lead.
//!
//! If the successor is not a voter yet, as when all members are replaced, it is promoted ahead of the others.
//! That is called an *early vote*, and is undone if the handover fails.
//!
//! In the code, `present` has the current members, `wanted` the target members, and `next` the members after
//! the step that is being considered.

use super::addresses::{is_same_entry, stays_reachable};
use super::judge::{Lists, votes};
use crate::node::legacy_limits;
use crate::types::{MemberId, MemberSet, Node};
use crate::wire::Obstacle;

/// The information from which the primary chooses the next step of a membership change.
pub(super) struct Facts<'a> {
    pub(super) primary: MemberId,
    pub(super) has_checkpoint: bool,
    /// The successors that have not taken over. The one that has failed last comes last.
    pub(super) failed: &'a [MemberId],
    /// A handover has failed a short time ago, so the next one has to wait.
    pub(super) is_pausing: bool,
    /// The primary has served only for a moment, so it gives no early vote yet.
    pub(super) is_new: bool,
    /// A random number, which decides between equally good successors that vote.
    pub(super) lot: u64,
    /// Decides between equally good successors that need an early vote. It grows by one with each early vote
    /// that is taken back, so they get their turns even if each primary knows nothing of the earlier ones.
    pub(super) turn: u32,
    pub(super) early_voter: Option<MemberId>,
    pub(super) is_forced: bool,
    /// The caller has given a complete list of members, instead of an edit of one member, and has not forced
    /// the change. Only such a change may have to wait for all its voters to catch up.
    pub(super) is_unforced_list: bool,
    /// Returns whether a member has a usable state, and either is the primary or has recently acknowledged an
    /// entry.
    pub(super) follows: &'a dyn Fn(MemberId) -> bool,
    /// Returns whether a member is able to vote, and has applied nearly all of the log.
    pub(super) is_ready: &'a dyn Fn(MemberId) -> bool,
    /// Returns whether a member is known to run the legacy library, which lacks non-voting members.
    pub(super) lacks_non_voting: &'a dyn Fn(MemberId) -> bool,
    /// Returns whether a member would continue the pending change if it became primary.
    pub(super) takes_wishes: &'a dyn Fn(MemberId) -> bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Wait(Obstacle),
    HandOver(MemberId),
    Change(Vec<Node>),
}

fn ids_where(members: &MemberSet, holds: impl Fn(&Node) -> bool) -> Vec<MemberId> {
    members.nodes.iter().filter(|node| holds(node)).map(|node| node.id).collect()
}

/// Whether `member` counts for a majority of `next`. One that moves does not, because the others may not
/// reach its new address. A sole voter needs no others.
fn counts_for_majority(present: &MemberSet, next: &MemberSet, member: MemberId, facts: &Facts<'_>) -> bool {
    let entries = present.get(member).zip(next.get(member));
    let stays_in_place = entries.is_some_and(|(old, new)| stays_reachable(old, new));
    let is_sole_voter = present.voters().all(|node| node.id == member);
    (facts.follows)(member) && (stays_in_place || is_sole_voter)
}

/// The step to the members `next`, if a majority of their voters follows this primary.
fn change_if_majority(present: &MemberSet, next: MemberSet, facts: &Facts<'_>) -> Step {
    let counts = |member| counts_for_majority(present, &next, member, facts);
    let is_unchanged_voter =
        |new: &Node| present.get(new.id).is_some_and(|old| old.is_voting() && stays_reachable(old, new));
    // If the voters stay the same, committing the change already requires a majority of them.
    let keeps_voters =
        next.voters().all(is_unchanged_voter) && next.voters().count() == present.voters().count();
    if !keeps_voters && !next.has_majority(counts) {
        let missing = ids_where(&next, |node| node.is_voting() && !counts(node.id));
        return Step::Wait(Obstacle::NoMajority(missing));
    }
    // Protocol version 3 stores a port of the application for each member, which the wanted list lacks.
    let with_app_port = |node: Node| {
        let app_port = present.get(node.id).map_or(node.app_port, |old| old.app_port);
        Node { app_port, ..node }
    };
    Step::Change(next.nodes.into_iter().map(with_app_port).collect())
}

fn give_early_vote(present: &MemberSet, member: MemberId, facts: &Facts<'_>) -> Step {
    let is_voting = true;
    change_vote(present, member, is_voting, facts)
}

fn take_early_vote_back(present: &MemberSet, member: MemberId, facts: &Facts<'_>) -> Step {
    let is_voting = false;
    change_vote(present, member, is_voting, facts)
}

fn change_vote(present: &MemberSet, member: MemberId, is_voting: bool, facts: &Facts<'_>) -> Step {
    let entry = |node: &Node| if node.id == member { node.voting(is_voting) } else { node.clone() };
    let next = MemberSet { nodes: present.nodes.iter().map(entry).collect(), ..present.clone() };
    change_if_majority(present, next, facts)
}

/// Whether the change takes this primary's vote, so that a successor has to make the last step.
fn must_hand_over(wanted: &MemberSet, facts: &Facts<'_>) -> bool {
    !votes(wanted, facts.primary) && !facts.is_forced
}

/// Chooses the next step of a membership change. If a successor has an early vote and the change has to wait,
/// the next step takes that vote back.
pub(super) fn next_step(lists: &Lists, wanted: &MemberSet, facts: &Facts<'_>) -> Step {
    let Some(successor) = facts.early_voter.filter(|member| *member != facts.primary) else {
        return step_forward(lists, wanted, facts);
    };
    if must_hand_over(wanted, facts) {
        if votes(wanted, successor) && !facts.is_pausing {
            return Step::HandOver(successor);
        }
    } else if let step @ Step::Change(_) = step_forward(lists, wanted, facts) {
        return step;
    }
    // The change cannot proceed now, so the early vote must not stay.
    take_early_vote_back(&lists.present, successor, facts)
}

/// Address changes come first. Then new members join as non-voting members, and a leaving primary hands over.
/// Finally, one step makes all promotions, demotions and removals.
fn step_forward(lists: &Lists, wanted: &MemberSet, facts: &Facts<'_>) -> Step {
    let present = &lists.present;
    if let Some(step) = move_step(present, wanted, facts) {
        return step;
    }

    let has_joiners = wanted.nodes.iter().any(|node| !present.contains(node.id));
    let mut next = if has_joiners { with_joiners(lists, wanted) } else { wanted.clone() };
    let legacy_members = ids_where(&next, |node| (facts.lacks_non_voting)(node.id));
    if !legacy_members.is_empty() {
        // A legacy member does not support non-voting members, so new members vote at once. That is
        // harmless if the existing members form a majority without the new ones.
        for node in next.nodes.iter_mut().filter(|node| !present.contains(node.id)) {
            *node = node.voting(votes(wanted, node.id));
        }
        let counts = |member| counts_for_majority(present, &next, member, facts);
        let needs_joiners = has_joiners && !next.has_majority(counts);
        if needs_joiners || conflicts_with_legacy(present, &next, wanted, facts) {
            return Step::Wait(Obstacle::LegacyMembers(legacy_members));
        }
    }
    if has_joiners {
        // A new member begins by copying a checkpoint.
        return if facts.has_checkpoint {
            change_if_majority(present, next, facts)
        } else {
            Step::Wait(Obstacle::Checkpoint)
        };
    }

    let behind = lagging_new_voters(present, wanted, facts);
    if !behind.is_empty() {
        return Step::Wait(Obstacle::CatchUp(behind));
    }
    let last_step = change_if_majority(present, next, facts);
    if matches!(last_step, Step::Change(_)) && must_hand_over(wanted, facts) {
        return step_to_successor(present, wanted, facts).unwrap_or(last_step);
    }
    last_step
}

/// Whether the change needs non-voting members in a way that a legacy member does not support.
fn conflicts_with_legacy(
    present: &MemberSet,
    next: &MemberSet,
    wanted: &MemberSet,
    facts: &Facts<'_>,
) -> bool {
    let lacks_feature = |member, feature| {
        feature == legacy_limits::Obstacle::NonVotingMembers && (facts.lacks_non_voting)(member)
    };
    let transition = legacy_limits::Transition { present, during_change: next, wanted };
    legacy_limits::Usage::default().refusal(transition, lacks_feature).is_some()
}

/// The step that gives members their wanted addresses, or `None` if all have them.
fn move_step(present: &MemberSet, wanted: &MemberSet, facts: &Facts<'_>) -> Option<Step> {
    let moving = ids_where(present, |old| wanted.get(old.id).is_some_and(|new| !is_same_entry(old, new)));
    if moving.is_empty() {
        return None;
    }
    let step_that_moves = |movers: &[MemberId]| {
        let entry = |old: &Node| match wanted.get(old.id) {
            Some(new) if movers.contains(&old.id) => new.voting(old.is_voting()),
            _ => old.clone(),
        };
        let next = MemberSet { nodes: present.nodes.iter().map(entry).collect(), ..present.clone() };
        change_if_majority(present, next, facts)
    };
    // Try to move all members at once, because two of them may have traded addresses. If the members that
    // stay in place are no majority, move one at a time.
    let move_all = step_that_moves(&moving);
    if matches!(move_all, Step::Change(_)) {
        return Some(move_all);
    }
    let mut single_moves = moving.iter().map(|member| step_that_moves(&[*member]));
    let possible_move = single_moves.find(|step| matches!(step, Step::Change(_)));
    // If no member can move, `move_all` says what the change waits for.
    Some(possible_move.unwrap_or(move_all))
}

/// The present members, and the new ones as non-voting members.
fn with_joiners(Lists { present, before, .. }: &Lists, wanted: &MemberSet) -> MemberSet {
    let mut next = present.clone();
    // All members from before the change stay until its last step, so that they are still there if the
    // change is cancelled.
    next.nodes.retain(|node| node.is_voting() || before.contains(node.id) || wanted.contains(node.id));
    let joiners = wanted.nodes.iter().filter(|node| !present.contains(node.id));
    next.nodes.extend(joiners.map(|node| node.voting(false)));
    next
}

/// The members that have to catch up before the last step makes them voters.
fn lagging_new_voters(present: &MemberSet, wanted: &MemberSet, facts: &Facts<'_>) -> Vec<MemberId> {
    // Beside a legacy member, new members vote at once and cannot be told apart from existing voters. A
    // request that replaces the whole member list then waits for all voters to catch up.
    let any_may_be_new =
        facts.is_unforced_list && present.nodes.iter().any(|node| (facts.lacks_non_voting)(node.id));
    let is_new_voter = |node: &Node| node.is_voting() && (any_may_be_new || !votes(present, node.id));
    let has_caught_up =
        |member| counts_for_majority(present, wanted, member, facts) && (facts.is_ready)(member);
    ids_where(wanted, |node| is_new_voter(node) && !has_caught_up(node.id))
}

/// The next step of a primary that must hand over. It tries the wanted voters in turn. Returns `None` if the
/// successor runs the legacy library, which could not finish the change. This primary then finishes it.
fn step_to_successor(present: &MemberSet, wanted: &MemberSet, facts: &Facts<'_>) -> Option<Step> {
    // A primary that has the early vote itself gives no second one, and returns the leadership instead.
    let voters = if facts.early_voter.is_some() { present } else { wanted };
    let others = ids_where(voters, |node| node.is_voting() && !node.is_witness() && node.id != facts.primary);
    // A tie goes to the next member of the list, from a starting point that varies.
    let place_in_turn = |member: MemberId| {
        let start = if votes(present, member) { facts.lot } else { u64::from(facts.turn) };
        let skipped = usize::try_from(start % others.len() as u64).unwrap_or(0);
        others.iter().cycle().skip(skipped).position(|other| *other == member)
    };
    // Prefer an untried member, or else the one that failed longest ago. In a tie, prefer one that can finish
    // the change, then one that is ready, because the writes wait for a successor's backlog, and then one
    // that votes before and after the change. The lowest key wins, and `None` and `false` sort first.
    let preference = |member: &MemberId| {
        let last_failure = facts.failed.iter().position(|failed| failed == member);
        let keeps_vote = votes(present, *member) && votes(wanted, *member);
        let is_ready = (facts.is_ready)(*member);
        (last_failure, !(facts.takes_wishes)(*member), !is_ready, !keeps_vote, place_in_turn(*member))
    };
    let successor = others.iter().copied().filter(|member| (facts.follows)(*member)).min_by_key(preference);
    match successor {
        None => Some(Step::Wait(Obstacle::NoMajority(others))),
        Some(member) if !(facts.takes_wishes)(member) => None,
        Some(_) if facts.is_pausing => Some(Step::Wait(Obstacle::NoSuccessor(facts.failed.to_vec()))),
        Some(member) if !votes(present, member) && facts.is_new => Some(Step::Wait(Obstacle::Changing)),
        Some(member) if votes(present, member) => Some(Step::HandOver(member)),
        Some(member) => Some(give_early_vote(present, member, facts)),
    }
}

/// Whether the change to the member list `next` must wait until the primary has heard from every member. A
/// member that has never been heard from may run the legacy library, which would count non-voting members as
/// voters.
pub(super) fn needs_known_releases(
    lists: &Lists,
    next: &[Node],
    wanted: &MemberSet,
    has_had_legacy: bool,
) -> bool {
    // A target member list is committed only if every member's release is known. So if there is such a list,
    // no wait is needed.
    if lists.has_wish {
        return false;
    }
    let non_voting_count = |nodes: &[Node]| nodes.iter().filter(|node| !node.is_voting()).count();
    // It must remain possible to replace a dead member, so one future voter may catch up as a non-voting
    // member. That is safe even if a legacy member counts it as a voter: with only one extra member, any
    // majority still overlaps every majority of the real voters.
    let allows_one = !has_had_legacy && non_voting_count(&wanted.nodes) == 0;
    let allowed_count = usize::from(allows_one);
    let has_only_voters = non_voting_count(&lists.present.nodes) == 0;
    has_only_voters && non_voting_count(next) > allowed_count
}
