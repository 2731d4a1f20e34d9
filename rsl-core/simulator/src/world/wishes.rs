//! Simulates operators who request membership changes (*wishes*) at any member, as `rsl member` does [V7-56].
//!
//! A wish names only its result, as an `Edit` of the list of members. The nodes choose and take the steps
//! that lead there. One attempt of an operator is a *call*: the contacted member first asks the added and
//! moved members for their status, then its node gets the wish, and the caller reads the node's reports.
//! Operators repeat, interrupt and cancel their calls, and sometimes two work at once. `wishes/checks.rs`
//! checks the steps and the answers.

mod checks;

use std::collections::BTreeSet;
use std::sync::mpsc::{self, TryRecvError};
use std::time::Duration;

use super::addresses::learn_address;
use super::disk::Crash;
use super::network::ProcessId;
use super::process::Process;
use super::{Check, Event, World};
use crate::checks::checker::Violation;
use crate::checks::soundness::voters_of;
use crate::plan::member;
use crate::rng::Rng;
use rsl_core_node::{Change, Wish, WishState};
use rsl_core_protocol::engine::{ConnectionId, Engine, Probe};
use rsl_core_protocol::types::{Decree, MemberId, MemberSet, Node};
use rsl_core_protocol::wire::admin::Edit;
use rsl_core_protocol::wire::{Announcement, Message, StatusResponse};

/// From this number on, each call has two connections for its questions: one to the new addresses, and one to
/// the old ones.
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
    reports: Option<mpsc::Receiver<WishState>>,
}

/// Which address of a member a question goes to. Only a moved member has an old one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Address {
    New = 0,
    Old = 1,
}

/// The connection on which a call asks at these addresses.
const fn connection_for(call_index: usize, address: Address) -> ConnectionId {
    ConnectionId(FIRST_CONNECTION + 2 * call_index as u64 + address as u64)
}

/// The inverse of [`connection_for`]. `None` for any other connection.
fn call_asking_on(ConnectionId(connection): ConnectionId) -> Option<(usize, Address)> {
    let offset = usize::try_from(connection.checked_sub(FIRST_CONNECTION)?).ok()?;
    let address = if offset % 2 == 1 { Address::Old } else { Address::New };
    Some((offset / 2, address))
}

#[derive(Debug)]
struct StatusAnswer {
    machine: usize,
    asked_at: Address,
    status: StatusResponse,
    announcement: Option<Announcement>,
}

/// What the operators have asked for, and what the primaries have made of it.
#[derive(Debug, Default)]
pub(crate) struct Operators {
    /// All calls of the run. Events name a call by its index here.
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

/// What a node has reported about a wish since the caller last looked.
enum Progress {
    /// The wish is committed.
    Succeeded,
    /// More reports may follow `last`.
    Open { last: Option<WishState> },
    /// No report follows `last`: the node has refused, the caller has given up, or the member has ended.
    Closed { last: Option<WishState> },
}

/// Reads the waiting reports, up to the first success.
fn read_reports(reports: &mpsc::Receiver<WishState>) -> Progress {
    let mut last = None;
    loop {
        match reports.try_recv() {
            Ok(WishState::Recorded(_) | WishState::Done) => return Progress::Succeeded,
            Ok(state) => last = Some(state),
            Err(TryRecvError::Empty) => return Progress::Open { last },
            Err(TryRecvError::Disconnected) => return Progress::Closed { last },
        }
    }
}

const fn is_refusal(state: &WishState) -> bool {
    matches!(state, WishState::Refused(_) | WishState::Invalid(_))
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
        self.begin_call(edit, None);

        // Disturb the change while it is under way.
        self.hinder_successors(wanted);
        for _ in 0..self.rng.below(3) {
            let pause = self.rng.any_scale(Duration::from_secs(3));
            self.after(pause, Event::InterruptWish);
        }
        self.schedule_rival_edits(present, &added);
    }

    /// May let a second operator take a change back, or change the members that it adds.
    fn schedule_rival_edits(&mut self, present: &MemberSet, added: &[&Node]) {
        // If one member lies, such an edit could leave the honest members without a majority.
        let rival_edits = if self.plan.liar.is_none() { self.rng.pick(&[0, 0, 1, 2]) } else { 0 };
        let adds_voters = self.plan.non_voting == 0;
        for _ in 0..rival_edits {
            let mut edits = vec![Edit::Cancel, Edit::Cancel, Edit::Set(present.nodes.clone())];
            for node in added {
                edits.extend([
                    Edit::Remove(node.id),
                    Edit::Promote(node.id),
                    Edit::Add(node.voting(adds_voters)),
                ]);
            }
            let pause = self.rng.any_scale(Duration::from_secs(4));
            let edit = edits.swap_remove(self.rng.index(edits.len()));
            self.after(pause, Event::Wish(edit, None));
        }
    }

    /// If the primary is to leave, some of the wanted voters decline to lead or are busy for a while. In some
    /// runs, each former primary also ends its process.
    fn hinder_successors(&mut self, wanted: &MemberSet) {
        let voters = voters_of(wanted);
        if self.is_healed() {
            return;
        }
        let primary_stays = self.serving_primaries().iter().any(|primary| voters.contains(&primary.node));
        if primary_stays {
            return;
        }
        if Rng::new(self.plan.seed, 1190).chance(250) {
            self.let_deposed_primaries_exit(Duration::from_secs(20));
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

    /// For this long, the service ends its process whenever it stops being the primary.
    pub(crate) fn let_deposed_primaries_exit(&mut self, lasts: Duration) {
        for node in &mut self.nodes {
            node.conditions.exits_when_deposed_until = self.now + lasts;
        }
    }

    /// Ends the process of a former primary. Its service manager starts it again.
    pub(crate) fn exit_as_deposed(&mut self, pid: ProcessId) {
        let have_faults_ended = self.is_healed() || self.incident_state.is_calm;
        if self.process(pid).is_some() && !have_faults_ended {
            let down = self.rng.millis(10, 3_000);
            self.crash(pid.node, Crash::Kill, down);
        }
    }

    /// Begins a call at any running member. It may repeat an `earlier_call` that has had no result.
    pub(crate) fn begin_call(&mut self, edit: Edit, earlier_call: Option<usize>) {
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
            let connection = connection_for(index, address);
            self.ask_at(connection, contacted, learn_address(node), status_query.clone());
        }

        // The earlier call may have taken effect unseen, so its repetition may report that success.
        let oldest_allowed = match earlier_call {
            Some(earlier) => self.operators.calls[earlier].oldest_allowed,
            None => self.configuration_floor(),
        };
        let asks_nobody = questions.members.nodes.is_empty();
        let answer_timeout = if asks_nobody { Duration::ZERO } else { self.rng.millis(50, 1000) };
        let is_repeated = earlier_call.is_some();
        self.operators.calls.push(Call {
            contacted,
            edit,
            is_repeated,
            oldest_allowed,
            questions,
            answers: Vec::new(),
            reports: None,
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
        connection: ConnectionId,
        message: &Message,
        announcement: Option<Announcement>,
    ) -> bool {
        let Some((index, asked_at)) = call_asking_on(connection) else { return false };
        if let Message::StatusResponse(status) = message {
            let answer = StatusAnswer { machine: from.node, asked_at, status: *status, announcement };
            self.operators.calls[index].answers.push(answer);
        }
        true
    }

    /// Takes the next step of a call. The first one hands the wish to the node, and the others read what the
    /// node has reported.
    pub(crate) fn continue_call(&mut self, index: usize) -> Check {
        let Some(reports) = &self.operators.calls[index].reports else { return self.submit_wish(index) };
        match read_reports(reports) {
            Progress::Succeeded => self.check_success(index)?,
            Progress::Open { last } => {
                if !last.as_ref().is_some_and(is_refusal) {
                    self.after(POLL_INTERVAL, Event::Call(index));
                }
            }
            Progress::Closed { last } => self.end_call(index, last.as_ref()),
        }
        Ok(())
    }

    /// Ends a call without a success. The operator often tries again, unless the node has refused.
    fn end_call(&mut self, index: usize, last_report: Option<&WishState>) {
        if let Some(state) = last_report {
            self.trace.explain(|| vec![format!("wish {index} ends: {state:?}")]);
        }
        if !last_report.is_some_and(is_refusal) && self.rng.chance(600) {
            let edit = self.operators.calls[index].edit.clone();
            self.after(POLL_INTERVAL, Event::Wish(edit, Some(index)));
        }
    }

    /// Reviews the answers of the added and moved members, and hands the wish to the node if they pass.
    fn submit_wish(&mut self, index: usize) -> Check {
        // Collect all that the review needs, because it borrows the process.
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

        // The node calls `watch` with each report, until it returns false. The caller gives up in that way
        // after a number of reports, or never.
        let mut reports_left = if self.rng.chance(300) { self.rng.below(100) } else { u64::MAX };
        let (sender, reports) = mpsc::channel();
        let watch = Box::new(move |state: &WishState| {
            reports_left = reports_left.saturating_sub(1);
            // It does not matter whether anybody reads the report. The simulator stops reading at the first
            // success, while a call of the library keeps waiting.
            let _ = sender.send(state.clone());
            reports_left > 0
        });

        self.wake_soon(contacted);
        let Some(Process { node, state, clock, .. }) = self.process(contacted) else { return Ok(()) };
        let reviewed = questions
            .review_newcomers(state, at_new.clone(), |members, probes| node.introduce(&members, &probes))
            .and_then(|newcomers| questions.review_moves(&at_new, &at_old).map(|()| newcomers));
        let Ok(newcomers) = reviewed else {
            self.trace.note(now, &[54], || format!("wish {index} is refused: {reviewed:?}"));
            return Ok(());
        };
        // The review has passed, although it must refuse an impostor.
        if let Some((id, machine)) = impostor {
            let text = format!("node {machine} may take the place of member {id}");
            return Err(Violation::new("moved without its directory", text));
        }

        let wish = Wish { edit, cookie: None, is_repeated, is_forced: false, newcomers, watch };
        node.wish(clock.shows(now), wish);
        self.operators.calls[index].reports = Some(reports);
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

    /// Finds an *impostor*: another machine that has a voter's id and an empty directory, and to which the
    /// call would move that voter. Returns the voter's id and that machine.
    fn find_impostor(&self, call: &Call) -> Option<(MemberId, usize)> {
        for voter in call.questions.left_behind().filter(|node| node.is_voting()) {
            let Some(moved) = call.questions.members.get(voter.id) else { continue };
            let Some(answer) = self.answer_of(call, moved, Address::New) else { continue };
            let is_other_machine = voter.id != member(answer.machine);
            if is_other_machine && self.is_empty_twin(answer.machine) {
                return Some((voter.id, answer.machine));
            }
        }
        None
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
}
