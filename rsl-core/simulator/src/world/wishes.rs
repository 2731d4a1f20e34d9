//! Simulates operators who request membership changes (*wishes*) at any member, as `rsl member` does. They
//! repeat, interrupt and cancel their requests, and sometimes two work at once. The nodes take all steps, and
//! this module checks those steps and the answers [V7-56].
//!
//! | rule | broken when |
//! |---|---|
//! | false success | a caller hears that its wish is committed, and no configuration since the call has it |
//! | moved without its directory | a voter may get the address of another machine |
//! | left without a handover | a primary proposes a step that takes its own vote |
//! | two early votes | an unfinished change has given more than one member a vote |

use std::collections::BTreeSet;
use std::sync::mpsc;
use std::time::Duration;

use super::addresses::learn_address;
use super::disk::Crash;
use super::network::ProcessId;
use super::{Check, Event, World};
use crate::checks::checker::Violation;
use crate::checks::soundness::voters_of;
use crate::plan::{member, node_of};
use rsl_core_node::{Change, Wish, WishState};
use rsl_core_protocol::engine::{ConnectionId, Engine, Probe};
use rsl_core_protocol::types::{Configuration, Decree, MemberId, MemberSet, Node};
use rsl_core_protocol::wire::admin::Edit;
use rsl_core_protocol::wire::{Announcement, Message, StatusResponse, Vote};

/// The questions of a call use this connection number plus twice its index, and those to old addresses the
/// next one.
const FIRST_CONNECTION: u64 = 1 << 61;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// One attempt of an operator at one member.
#[derive(Debug)]
struct Call {
    contacted: ProcessId,
    edit: Edit,
    /// An earlier attempt with this edit has had no result.
    is_repeated: bool,
    /// The oldest configuration on which a success may rest: the newest one when the first attempt began.
    oldest_allowed: u32,
    /// Names the members to ask for their status, and judges their answers.
    questions: Change,
    answers: Vec<StatusAnswer>,
    /// What the node reports, once it has the wish.
    states: Option<mpsc::Receiver<WishState>>,
}

/// Which address of a member a question goes to. Only a moved member has an old one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Address {
    New = 0,
    Old = 1,
}

#[derive(Debug)]
struct StatusAnswer {
    machine: usize,
    asked_at: Address,
    status: StatusResponse,
    announcement: Option<Announcement>,
}

#[derive(Debug, Default)]
pub(crate) struct Operators {
    calls: Vec<Call>,
    /// The configurations and decrees of the changes that primaries have proposed.
    proposed: BTreeSet<(u32, Decree)>,
}

impl Operators {
    /// A restore of all machines takes the set back to an earlier configuration, also for the open calls.
    pub(crate) fn note_restore(&mut self) {
        for call in &mut self.calls {
            call.oldest_allowed = 0;
        }
    }
}

/// Whether the node reports that the wish is committed.
const fn is_success(state: &WishState) -> bool {
    matches!(state, WishState::Recorded(_) | WishState::Done)
}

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

impl World<'_> {
    /// Asks for the wanted members, as a whole list or as the one edit that leads to them.
    pub(crate) fn wish_for(&mut self, present: &MemberSet, wanted: &MemberSet) {
        let added: Vec<&Node> = wanted.nodes.iter().filter(|node| !present.contains(node.id)).collect();
        let removed: Vec<&Node> = present.nodes.iter().filter(|node| !wanted.contains(node.id)).collect();
        let edit = match (&added[..], &removed[..]) {
            ([node], []) if self.rng.chance(500) => Edit::Add(Node::clone(node)),
            ([], [node]) if self.rng.chance(500) => Edit::Remove(node.id),
            _ => Edit::Set(wanted.nodes.clone()),
        };
        self.state_wish(edit, None);
        self.hinder_successors(wanted);
        for _ in 0..self.rng.below(3) {
            let pause = self.rng.any_scale(Duration::from_secs(3));
            self.after(pause, Event::InterruptWish);
        }
        self.schedule_rival_edits(present, &added);
    }

    /// May let a second operator take a change back, or change the members that it adds.
    fn schedule_rival_edits(&mut self, present: &MemberSet, added: &[&Node]) {
        // Beside a liar, such an edit could cost the honest majority.
        let rival_edits = if self.plan.liar.is_none() { self.rng.pick(&[0, 0, 1, 2]) } else { 0 };
        for _ in 0..rival_edits {
            let mut edits = vec![Edit::Cancel, Edit::Cancel, Edit::Set(present.nodes.clone())];
            for node in added {
                edits.extend([
                    Edit::Remove(node.id),
                    Edit::Promote(node.id),
                    Edit::Add(node.voting(self.plan.non_voting == 0)),
                ]);
            }
            let pause = self.rng.any_scale(Duration::from_secs(4));
            let edit = edits.swap_remove(self.rng.index(edits.len()));
            self.after(pause, Event::Wish(edit, None));
        }
    }

    /// If the primary is to leave, some of the wanted voters decline to lead or are busy for a while.
    fn hinder_successors(&mut self, wanted: &MemberSet) {
        let voters = voters_of(wanted);
        if self.is_healed() {
            return;
        }
        let primary_stays = self.serving_primaries().iter().any(|primary| voters.contains(&primary.node));
        if primary_stays {
            return;
        }
        for node in voters {
            let until = self.now + self.rng.millis(200, 12_000);
            match self.rng.below(4) {
                0 => self.nodes[node].conditions.unelectable_until = until,
                1 => self.nodes[node].conditions.slow_execution_until = until,
                _ => {}
            }
        }
    }

    /// Begins a call at any running member. `repeats`: the index of the attempt that has had no result.
    pub(crate) fn state_wish(&mut self, edit: Edit, repeats: Option<usize>) {
        let running = self.processes_that_take_wishes();
        if running.is_empty() || self.is_healed() {
            return;
        }
        let contacted = self.rng.pick(&running);
        let now = self.now;
        let index = self.operators.calls.len();
        self.trace.note(now, &[44, contacted.node as u64], || {
            format!("node {} gets the wish {index}: {edit:?}", contacted.node)
        });

        // The added and moved members are asked for their status before the node gets the wish.
        let Some(process) = self.process(contacted) else { return };
        let status_query = Engine::question_for_newcomers(process.state.progress.version());
        let is_forced = false;
        let Ok(questions) = process.node.questions_for(process.clock.shows(now), &edit, is_forced) else {
            return;
        };
        let at_new = questions.members.nodes.iter().map(|node| (Address::New, node));
        let at_old = questions.left_behind().map(|node| (Address::Old, node));
        for (address, node) in at_new.chain(at_old) {
            let connection = ConnectionId(FIRST_CONNECTION + 2 * index as u64 + address as u64);
            self.ask_at(connection, contacted, learn_address(node), status_query.clone());
        }

        let decided = self.configuration_floor();
        let oldest_allowed = repeats.map_or(decided, |earlier| self.operators.calls[earlier].oldest_allowed);
        let answer_timeout =
            if questions.members.nodes.is_empty() { Duration::ZERO } else { self.rng.millis(50, 1000) };
        let is_repeated = repeats.is_some();
        self.operators.calls.push(Call {
            contacted,
            edit,
            is_repeated,
            oldest_allowed,
            questions,
            answers: Vec::new(),
            states: None,
        });
        self.after(answer_timeout, Event::Call(index));
    }

    /// The running processes of this library that consider themselves members.
    fn processes_that_take_wishes(&self) -> Vec<ProcessId> {
        let takes_wishes = |pid: &ProcessId| {
            let Some(process) = &self.nodes[pid.node].process else { return false };
            !self.is_legacy(pid.node) && process.state.configuration.lock().members.contains(member(pid.node))
        };
        (0..self.plan.size()).filter_map(|node| self.pid_of(node)).filter(takes_wishes).collect()
    }

    /// Intercepts a message that answers a question of a call. Returns whether it was one.
    pub(crate) fn intercept_answer_for_wish(
        &mut self,
        from: ProcessId,
        ConnectionId(connection): ConnectionId,
        message: &Message,
        announcement: Option<Announcement>,
    ) -> bool {
        let Some(number) =
            connection.checked_sub(FIRST_CONNECTION).and_then(|number| usize::try_from(number).ok())
        else {
            return false;
        };
        if let Message::StatusResponse(status) = message {
            // See `FIRST_CONNECTION` for the numbering.
            let asked_at = if number % 2 == 1 { Address::Old } else { Address::New };
            let answer = StatusAnswer { machine: from.node, asked_at, status: *status, announcement };
            self.operators.calls[number / 2].answers.push(answer);
        }
        true
    }

    /// Reviews the answers and hands the wish to the node, or reads what the node has reported.
    pub(crate) fn continue_call(&mut self, index: usize) -> Check {
        let Some(states) = &self.operators.calls[index].states else { return self.submit_wish(index) };
        // Read the reports up to the first success.
        let mut last = None;
        let mut is_open = true;
        while is_open && !last.as_ref().is_some_and(is_success) {
            match states.try_recv() {
                Ok(state) => last = Some(state),
                Err(mpsc::TryRecvError::Empty) => break,
                Err(mpsc::TryRecvError::Disconnected) => is_open = false,
            }
        }
        if let Some(state) = &last
            && !is_open
        {
            self.trace.explain(|| vec![format!("wish {index} ends: {state:?}")]);
        }

        if last.as_ref().is_some_and(is_success) {
            return self.check_success(index);
        }
        if matches!(last, Some(WishState::Refused(_) | WishState::Invalid(_))) {
            return Ok(());
        }
        if is_open {
            self.after(POLL_INTERVAL, Event::Call(index));
        } else if self.rng.chance(600) {
            // The caller has given up, or its member has ended. The operator tries again.
            let edit = self.operators.calls[index].edit.clone();
            self.after(POLL_INTERVAL, Event::Wish(edit, Some(index)));
        }
        Ok(())
    }

    /// Reviews the answers of the added and moved members, and hands the wish to the node if they pass.
    fn submit_wish(&mut self, index: usize) -> Check {
        let call = &self.operators.calls[index];
        let probe = |node: &Node, address| {
            let answer = self.answer_of(call, node, address);
            (node.id, answer.map(|answer| (answer.status, answer.announcement)))
        };
        let questions = call.questions.clone();
        let at_new: Vec<Probe> =
            questions.members.nodes.iter().map(|node| probe(node, Address::New)).collect();
        let at_old: Vec<Probe> = questions.left_behind().map(|node| probe(node, Address::Old)).collect();
        let impostor = self.find_impostor(call);
        let contacted = call.contacted;
        let edit = call.edit.clone();
        let is_repeated = call.is_repeated;
        let now = self.now;

        // The caller gives up after this many progress reports, or never.
        let mut reports_left = if self.rng.chance(300) { self.rng.below(100) } else { u64::MAX };
        let (sender, states) = mpsc::channel();
        let watch = Box::new(move |state: &WishState| {
            reports_left = reports_left.saturating_sub(1);
            // A call of the library keeps waiting after the check of its answer.
            let _ = sender.send(state.clone());
            reports_left > 0
        });
        self.wake_soon(contacted);
        let Some(process) = self.process(contacted) else { return Ok(()) };
        let node = &mut process.node;
        let state = &process.state;
        let reviewed = questions
            .review_newcomers(state, at_new.clone(), |members, probes| node.introduce(&members, &probes))
            .and_then(|newcomers| questions.review_moves(&at_new, &at_old).map(|()| newcomers));
        let Ok(newcomers) = reviewed else {
            self.trace.note(now, &[54], || format!("wish {index} is refused: {reviewed:?}"));
            return Ok(());
        };
        // The review has passed, although it must refuse an impostor.
        if let Some((id, machine)) = impostor {
            return Err(Violation::new(
                "moved without its directory",
                format!("node {machine} may take the place of member {id}"),
            ));
        }
        process.node.wish(
            process.clock.shows(now),
            Wish { edit, cookie: None, is_repeated, is_forced: false, newcomers, watch },
        );
        self.operators.calls[index].states = Some(states);
        self.after(POLL_INTERVAL, Event::Call(index));
        Ok(())
    }

    /// The answer that a call has got from the address in `node`.
    fn answer_of<'c>(&self, call: &'c Call, node: &Node, asked_at: Address) -> Option<&'c StatusAnswer> {
        call.answers.iter().find(|answer| {
            let sender = self.network.addresses.of(answer.machine);
            answer.asked_at == asked_at && learn_address(sender) == learn_address(node)
        })
    }

    /// Finds a voter that the call would move to a machine with its id, but an empty directory. The review
    /// must refuse that.
    fn find_impostor(&self, call: &Call) -> Option<(MemberId, usize)> {
        for voter in call.questions.left_behind().filter(|node| node.is_voting()) {
            let Some(moved) = call.questions.members.get(voter.id) else { continue };
            let Some(answer) = self.answer_of(call, moved, Address::New) else { continue };
            if voter.id != member(answer.machine) && self.is_empty_twin(answer.machine) {
                return Some((voter.id, answer.machine));
            }
        }
        None
    }

    /// Checks that the set has wanted the result of a successful call at some moment since the call began.
    fn check_success(&mut self, index: usize) -> Check {
        // Versions before 4 do not carry every port.
        if !self.plan.lowest.has_learn_ports() {
            return Ok(());
        }
        let Call { contacted, edit, oldest_allowed, .. } = &self.operators.calls[index];
        let decided = self.decided_configurations();
        // A call also succeeds by cancelling a change, so that the next configuration returns to the earlier
        // members. An edit that already holds for the earlier voters may do that too.
        let is_cancelled = |number: u32, members: &MemberSet| {
            let Some(before) = members.before_wish(number) else { return false };
            let voters = MemberSet { nodes: before.voters().cloned().collect(), ..MemberSet::default() };
            let may_cancel = *edit == Edit::Cancel || has_result_of(&voters, edit);
            let go_back = Edit::Set(before.nodes.clone());
            let mut successors = decided.iter().filter(|(next, _)| *next == number + 1);
            may_cancel && successors.any(|&(next, members)| has_or_wants_result(next, members, &go_back))
        };
        let fulfilling = decided.iter().filter(|&&(number, members)| {
            has_or_wants_result(number, members, edit) || is_cancelled(number, members)
        });
        let last_fulfilling = fulfilling.map(|(number, _)| *number).max();
        let text = format!("no configuration since {oldest_allowed} has wish {index}: {edit:?}");
        let violation = Violation::new("false success", text);
        match last_fulfilling {
            Some(number) if number >= *oldest_allowed => Ok(()),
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
        // A legacy member cannot be handed the leadership.
        if !keeps_vote && !self.plan.has_legacy() {
            return violation("left without a handover");
        }
        if let Some(before) = next.before_wish(number + 1)
            && next.voters().count() > before.voters().count() + 1
        {
            return violation("two early votes");
        }
        Ok(())
    }

    /// Kills the primary, perhaps between two steps of a wish.
    pub(crate) fn interrupt_wish(&mut self) {
        if let Some(primary) = self.serving_primaries().last()
            && !self.is_healed()
        {
            let pause = self.rng.any_scale(Duration::from_secs(3));
            self.crash(primary.node, Crash::Kill, pause);
        }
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

/// Whether the edit's result holds in the list that a configuration is changing to, or else in its own.
fn has_or_wants_result(number: u32, members: &MemberSet, edit: &Edit) -> bool {
    has_result_of(members.wish(number).as_ref().unwrap_or(members), edit)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{Plan, Profile};
    use crate::trace::Trace;
    use crate::world::Phase;

    /// Runs until the set has committed other members after a slip, and lets a call claim them, and then a
    /// member that the set has never had [V7-56].
    #[test]
    fn a_false_success_is_found_after_a_slip() {
        for seed in 0..100 {
            let plan = Plan::new(seed, Profile::Belonging);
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
