//! Checks the steps that a set takes for an operator's request to change the members (a *wish*), and the
//! answers that the operator gets [V7-90] [V7-93].
//!
//! A wish may need several configurations. Meanwhile, each of them records the *wanted* members, and which
//! members and votes the wish has added so far. A call succeeds as soon as its result is recorded so.
//!
//! | rule | broken when |
//! |---|---|
//! | false success | a caller hears that its wish is committed, and no configuration since the call has it |
//! | moved without its directory | a voter may get the address of another machine (`submit_wish` checks this) |
//! | left without a handover | a primary proposes a step that takes its own vote |
//! | two early votes | an unfinished change has given more than one member a vote |

use super::Call;
use crate::checks::checker::Violation;
use crate::plan::{member, node_of};
use crate::world::{Check, World};
use rsl_core_protocol::types::{Configuration, MemberSet, Node};
use rsl_core_protocol::wire::Vote;
use rsl_core_protocol::wire::admin::Edit;

/// Whether the edit's result holds in this list. A cancellation has no list of its own.
fn has_result_of(members: &MemberSet, edit: &Edit) -> bool {
    let has = |node: &Node| members.nodes.contains(node);
    match edit {
        Edit::Add(node) => has(node),
        // A moved member may be without a vote at its new address.
        Edit::Move(node) => has(node) || has(&node.voting(false)),
        Edit::Set(nodes) => nodes.len() == members.nodes.len() && nodes.iter().all(has),
        Edit::Promote(id) => members.get(*id).is_some_and(Node::is_voting),
        Edit::Demote(id) => members.get(*id).is_some_and(|node| !node.is_voting()),
        Edit::Remove(id) => !members.contains(*id),
        _ => false,
    }
}

/// Whether the edit's result holds in the list that a configuration is changing to, or else in its own.
fn has_or_wants_result(number: u32, members: &MemberSet, edit: &Edit) -> bool {
    has_result_of(members.wish(number).as_ref().unwrap_or(members), edit)
}

/// Whether the edit has succeeded by cancelling the wish that is open in configuration `number`. The next
/// configuration then returns to the members from before that wish. `decided` has all configurations.
fn has_cancelled_wish(number: u32, members: &MemberSet, edit: &Edit, decided: &[(u32, &MemberSet)]) -> bool {
    let Some(earlier) = members.before_wish(number) else { return false };

    // An edit that already holds for the earlier voters may cancel the wish too.
    let earlier_voters = MemberSet { nodes: earlier.voters().cloned().collect(), ..MemberSet::default() };
    let may_cancel = *edit == Edit::Cancel || has_result_of(&earlier_voters, edit);

    let go_back = Edit::Set(earlier.nodes);
    let is_return = |&(next_number, next_members): &(u32, &MemberSet)| {
        next_number == number + 1 && has_or_wants_result(next_number, next_members, &go_back)
    };
    may_cancel && decided.iter().any(is_return)
}

impl World<'_> {
    /// Checks that the set has wanted the result of a successful call at some moment since the call began.
    pub(super) fn check_success(&mut self, index: usize) -> Check {
        // Versions before 4 do not carry every port, so their lists cannot be compared with the edit.
        if !self.plan.lowest.has_learn_ports() {
            return Ok(());
        }
        let Call { contacted, edit, oldest_allowed, .. } = &self.operators.calls[index];
        let decided = self.decided_configurations();
        let fulfilling = decided.iter().filter(|&&(number, members)| {
            has_or_wants_result(number, members, edit) || has_cancelled_wish(number, members, edit, &decided)
        });
        let last_fulfilling = fulfilling.map(|(number, _)| *number).max();

        let text = format!("no configuration since {oldest_allowed} has wish {index}: {edit:?}");
        let violation = Violation::new("false success", text);
        match last_fulfilling {
            Some(number) if number >= *oldest_allowed => Ok(()),
            // The answer was true only before the call began, which a fork of the history may excuse.
            Some(_) => self.judge_outdated_answer(contacted.node, violation),
            None => Err(violation),
        }
    }

    /// Checks a vote that a primary has made, if it is the first proposal of a step of a wish.
    pub(crate) fn check_step(&mut self, primary: usize, vote: &Vote) -> Check {
        let (Some(next), Some(process)) = (vote.reconfiguration(), &self.nodes[primary].process) else {
            return Ok(());
        };
        let Configuration { number, members: present, .. } = process.state.configuration.lock().clone();
        // An operator who makes the steps by hand has no wish, and is not bound by these rules.
        let is_manual_step = self.changes.iter().any(|change| change.proposal.members == **next);
        let is_first_proposal = self.operators.proposed.insert((number, vote.decree()));
        if is_manual_step || !is_first_proposal {
            return Ok(());
        }
        if present.wish(number).is_some() {
            self.check_promotions(&present, next)?;
        }

        let violation = |rule| Err(Violation::new(rule, format!("node {primary} proposes {next:?}")));
        let keeps_vote = next.get(vote.ballot().member).is_some_and(Node::is_voting);
        // A primary must hand the leadership over before it loses its vote. A legacy member cannot take it.
        if !keeps_vote && !self.plan.has_legacy() {
            return violation("left without a handover");
        }
        if let Some(before_wish) = next.before_wish(number + 1)
            && next.voters().count() > before_wish.voters().count() + 1
        {
            return violation("two early votes");
        }
        Ok(())
    }

    /// Whether a wish is still open although all its members could work.
    pub(crate) fn has_unfinished_wish(&self, primary: usize) -> bool {
        let Some(process) = &self.nodes[primary].process else { return false };
        let can_work = |node: &Node| {
            node_of(node.id).is_some_and(|node| !self.nodes[node].is_stranded && Some(node) != self.plan.liar)
        };
        let lists = process.node.wanted(process.clock.shows(self.now));
        let all_present_work = lists.members.nodes.iter().all(can_work);
        let all_wanted_work = lists.wanted.as_ref().is_none_or(|wanted| wanted.nodes.iter().all(can_work));
        let is_open = lists.wanted.is_some() || self.has_waiting_caller();
        all_present_work && all_wanted_work && is_open
    }

    /// Whether a caller still waits for its wish at a member. Removed replicas do not count, because they may
    /// never learn of their removal.
    fn has_waiting_caller(&self) -> bool {
        let members = self.checker.history.members();
        let has_caller = |node: usize| {
            self.nodes[node].process.as_ref().is_some_and(|process| process.node.has_open_wishes())
        };
        (0..self.nodes.len()).any(|node| members.contains(&member(node)) && has_caller(node))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{Plan, Profile};
    use crate::trace::Trace;
    use crate::world::Phase;

    /// Runs until the set has committed other members after a slip, and lets a call claim them, and then a
    /// member that the set has never had [V7-90].
    #[test]
    fn a_false_success_is_found_after_a_slip() {
        for seed in 0..100 {
            let plan = Plan::at_one_site(seed, Profile::Belonging);
            let mut world = World::new(&plan, Trace::new(None));
            while world.phase != Phase::Done && world.step().is_ok() {
                let before_slip = world.checker.history.configurations().count();
                let (number, members) = *world.decided_configurations().last().unwrap();
                if number as usize <= before_slip || world.operators.calls.is_empty() {
                    continue;
                }
                let wanted = members.wish(number).unwrap_or_else(|| members.clone());
                world.operators.calls[0].edit = Edit::Set(wanted.nodes);
                assert_eq!(world.check_success(0), Ok(()));
                world.operators.calls[0].edit = Edit::Promote(member(40));
                assert_eq!(world.check_success(0).unwrap_err().rule, "false success");
                return;
            }
        }
        panic!("no run changes its members after a slip");
    }
}
