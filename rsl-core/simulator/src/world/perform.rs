//! Runs a simulated node for one iteration of its loop (a *turn*), and performs the actions that it returns.

use std::time::Duration;

use super::disk::Crash;
use super::messages::Sockets;
use super::network::ProcessId;
use super::operator::invitations;
use super::process::{CallbackTask, Process};
use super::{Check, Event, MAX_SPINS, World};
use crate::checks::checker::Violation;
use crate::checks::excuses::Excuse;
use crate::checks::forwards::placements;
use crate::plan::node_of;
use rsl_core_node::files::check_directory;
use rsl_core_node::{Action, NodeEvent, Observation};
use rsl_core_protocol::engine::{AppendSeq, ConnectionId, Destination, Event as EngineEvent, Report, Role};
use rsl_core_protocol::format::Record;
use rsl_core_protocol::types::{MemberId, Position};
use rsl_core_protocol::wire::Message;

/// Work on the files that runs beside the loop.
#[derive(Debug)]
pub(crate) enum FileTask {
    StoreIdentity,
    CheckDirectory,
    CleanUp,
    Scrub,
}

/// Whether the action sends requests to the others. A primary with a long queue does so turn after turn.
fn proposes_requests(action: &Action) -> bool {
    matches!(action, Action::Send(Destination::AllPeers, Message::Vote(vote)) if vote.request_count() > 0)
}

/// Checks that the replica still serves the log entries after its newest checkpoint [XFER-42].
fn check_served(node: usize, process: &Process) -> Check {
    if process.node.is_legacy() {
        // The legacy library may drop too many log files [HARD-373].
        return Ok(());
    }
    let status = process.node.status();
    let needed = status.log_range.checkpointed_decree.min(status.executed).next();
    let files = process.files.index().files();
    let Some((first_served, _)) = files.iter().find_map(|file| file.votes) else { return Ok(()) };
    if first_served > needed {
        let text = format!("node {node} serves from {first_served}, {needed} is needed");
        return Err(Violation::new("XFER-42", text));
    }
    Ok(())
}

/// Puts the connections into a random order. The events of each connection keep their order.
fn shuffle_connections(events: &mut [NodeEvent], random_bits: u64) {
    // Multiplying by an odd number permutes the numbers of the connections.
    let factor = random_bits | 1;
    events.sort_by_key(|event| match event {
        NodeEvent::Packet(from, ..) => from.connection.0.wrapping_mul(factor),
        NodeEvent::ConnectionEnded(connection) => connection.0.wrapping_mul(factor),
        // All other events stay together, as if they had one connection.
        _ => factor,
    });
}

impl World<'_> {
    /// Counts down to a planned crash (the `fuse`) between two actions. Returns true if the replica dies
    /// here, or is already gone.
    pub(crate) fn crashes_here(&mut self, pid: ProcessId) -> bool {
        let Some(process) = self.process(pid) else { return true };
        let Some(actions_left) = &mut process.fuse else { return false };
        if *actions_left > 0 {
            *actions_left -= 1;
            return false;
        }
        let crash = if self.rng.chance(600) { Crash::Power } else { Crash::Kill };
        let down = self.rng.millis(10, 2_000);
        self.crash(pid.node, crash, down);
        true
    }

    /// Gives the node an event between two turns.
    pub(crate) fn handle(&mut self, pid: ProcessId, event: NodeEvent) -> Check {
        let now = self.now;
        let mut actions = Vec::new();
        if let Some(process) = self.process(pid) {
            process.node.handle(process.clock.shows(now), event, &mut actions);
        }
        self.perform(pid, actions)
    }

    /// Runs a turn, unless its wake-up has been superseded. Checks the node's actions, performs them, and
    /// schedules the next turn.
    pub(crate) fn turn(&mut self, pid: ProcessId) -> Check {
        let now = self.now;
        let node = pid.node;
        let Some(process) = self.process(pid).filter(|process| process.wake_at == Some(now)) else {
            return Ok(());
        };
        assert!(now >= process.blocked_until, "no turn while the loop writes");
        process.wake_at = None;
        process.spins += 1;
        if process.spins > MAX_SPINS {
            return Err(Violation::new("progress", format!("node {node} spins")));
        }
        if let Some(reason) = process.stop.take() {
            return self.stop(pid, &reason);
        }

        // The events of the other threads come first.
        let mailbox = std::mem::take(&mut process.mailbox);
        let arrived = process.sockets.len();
        let event_count = mailbox.len() + arrived;
        // If fetched records are the only input, note what the node must learn from them.
        let expected_progress = if arrived == 0 { self.expected_progress(pid, &mailbox) } else { None };
        for event in mailbox {
            self.handle(pid, event)?;
        }
        let Some(process) = self.process(pid).filter(|process| process.node.takes_messages()) else {
            return Ok(());
        };

        // The turn consumes its input, so keep what the checks need of it.
        let role_before = process.node.role();
        let invitations = invitations(&process.sockets);
        let placements = placements(&process.sockets);
        let disk_accesses_before = self.nodes[node].disk.uses();
        let actions = self.run_node(pid)?;
        if self.nodes[node].disk.uses() != disk_accesses_before {
            return Err(Violation::new("HARD-399", format!("the loop of node {node} waits for a file")));
        }
        let role_after = self.process(pid).map_or(role_before, |process| process.node.role());

        // Check the node's state and actions.
        self.check_tables(pid)?;
        self.check_founding(node)?;
        // These checks assume that no mistake of an operator has forked the history.
        if !self.history_may_fork() {
            self.check_leases()?;
            self.check_service(node)?;
            self.check_forwards(pid, placements, &actions)?;
        }
        if role_before != role_after {
            self.maybe_block_after_role_change(node);
        }
        if let Some(expected_progress) = expected_progress {
            self.check_learned(pid, &expected_progress, &actions)?;
        }

        self.counts.turns += 1;
        let numbers = [3, node as u64, event_count as u64, role_after as u64, actions.len() as u64];
        self.trace.note(now, &numbers, || {
            let role = if role_before == role_after {
                format!("{role_after:?}")
            } else {
                format!("{role_before:?} -> {role_after:?}")
            };
            format!("node {node} turn: {event_count} events, {role}, {} actions", actions.len())
        });

        // Both roles count: as the sole member, a legacy replica can propose a change and leave its
        // configuration in the same turn.
        let was_primary = role_before == Role::Primary || role_after == Role::Primary;
        self.check_records(node, &actions, was_primary)?;
        let has_worked_off_requests = actions.iter().any(proposes_requests);
        self.perform(pid, actions)?;

        // An action may have stopped the process, or a planned crash may have ended it.
        if let Some(process) = self.process(pid) {
            if has_worked_off_requests {
                process.spins = 0;
            }
            self.update_observations(node);
            self.watch_slips(node)?;
            self.note_soundness(node);
            self.note_invitations(pid, &invitations);
            self.schedule_next_turn(pid);
        }
        Ok(())
    }

    /// Lets the node read its sockets and run one turn. Returns its actions.
    fn run_node(&mut self, pid: ProcessId) -> Result<Vec<Action>, Violation> {
        let mut actions = Vec::with_capacity(8);
        let Some(process) = &mut self.nodes[pid.node].process else { return Ok(actions) };
        let Process { node, sockets, peers, announced, last_send, clock, .. } = process;
        let read_at = clock.shows(self.now);
        let mut began_at = read_at;
        let has_just_thawed = process.frozen_until == self.now;
        if has_just_thawed {
            // The process froze just before it read its sockets. It then drains them one after the other, in
            // a random order.
            began_at = clock.shows(process.frozen_at);
            process.frozen_at = self.now;
            shuffle_connections(sockets, self.rng.bits());
        }
        let has_messages = !sockets.is_empty();
        let network = &self.network;
        let date = Duration::from_micros(self.checker.population.clock(pid.node, self.now).0);
        let mut sockets = Sockets {
            network,
            pid,
            arrived: sockets,
            peers,
            announced,
            last_send,
            now: began_at,
            read_at,
            date,
        };
        // Every second turn also runs the steps that a short turn skips, and panics if they have an effect.
        let time_of_turn = match self.counts.turns % 2 {
            0 => node.checked_turn(&mut sockets, &mut actions),
            _ => node.turn(&mut sockets, &mut actions),
        };
        node.check_invariants(time_of_turn, &actions);
        if time_of_turn < read_at && has_messages {
            let text =
                format!("node {} dates messages before their arrival, so its leases end too early", pid.node);
            return Err(Violation::new("consistent reads", text));
        }
        Ok(actions)
    }

    /// Checks that no replica knows a later chosen decree than a lease holder, because the holder may answer
    /// a read at any moment.
    fn check_leases(&self) -> Check {
        let running = || {
            self.nodes
                .iter()
                .enumerate()
                .filter_map(|(node, machine)| Some((node, machine.process.as_ref()?)))
        };
        let holds_lease = |process: &Process| {
            process.state.progress.lease().is_some_and(|until| process.clock.shows(self.now) < until)
        };
        for (node, holder) in running().filter(|(_, process)| holds_lease(process)) {
            let passed = holder.node.passed();
            if let Some((other, _)) = running().find(|(_, other)| other.node.passed() > passed) {
                let text =
                    format!("node {node} has a lease at {passed}, and node {other} knows a later decree");
                return Err(Violation::new("consistent reads", text));
            }
        }
        Ok(())
    }

    /// Shows the checker the records of a turn, before its messages.
    fn check_records(&mut self, node: usize, actions: &[Action], is_primary: bool) -> Check {
        let is_broadcast = |position: Position| {
            actions.iter().any(|action| match action {
                Action::Send(Destination::AllPeers, Message::Vote(vote)) => vote.position() == position,
                _ => false,
            })
        };
        let id = self.id_of(node);
        for action in actions {
            let Action::Write { batch, .. } = action else { continue };
            // `through` is the sequence number of the last record.
            let first_seq = batch.through.unwrap_or_default().0 + 1 - batch.records.len() as u64;
            for (seq, (record, _)) in (first_seq..).zip(&batch.records) {
                let mut is_own_proposal = false;
                if let Record::Vote(vote) = record {
                    let has_own_ballot = vote.ballot().member == id;
                    is_own_proposal = has_own_ballot && (is_primary || is_broadcast(vote.position()));
                    self.account_for_vote(node, vote);
                    if is_own_proposal {
                        self.check_step(node, vote)?;
                        self.check_proposal(node, vote)?;
                    }
                }
                self.checker.appended(node, AppendSeq(seq), record, is_own_proposal)?;
            }
        }
        Ok(())
    }

    /// Performs the actions of a node in order. A planned crash may come between two of them.
    pub(crate) fn perform(&mut self, pid: ProcessId, actions: Vec<Action>) -> Check {
        self.account_for_configurations(pid.node, &actions);
        self.check_files_of_witness(pid.node, &actions)?;
        for action in actions {
            let is_crash_point = !matches!(action, Action::Flush | Action::Observe(_));
            if is_crash_point && self.crashes_here(pid) {
                break;
            }
            self.perform_one(pid, action)?;
        }
        if let Some(process) = self.process(pid) {
            process.unflushed.clear();
        }
        Ok(())
    }

    fn perform_one(&mut self, pid: ProcessId, action: Action) -> Check {
        let node = pid.node;
        let now = self.now;
        let id = self.id_of(pid.node);
        let Some(process) = self.nodes[node].process.as_mut() else { return Ok(()) };
        match action {
            Action::CheckDirectory => self.begin_file_task(pid, FileTask::CheckDirectory),
            Action::StoreIdentity => self.begin_file_task(pid, FileTask::StoreIdentity),
            Action::Announce(identity) => {
                let settled = identity.0.claim.settled;
                process.identity = Some(*identity);
                self.check_identity(node, settled)?;
                self.check_set(node)?;
            }
            Action::Peers(configuration) => {
                process.peers =
                    configuration.members.nodes.iter().filter(|peer| peer.id != id).cloned().collect();
                process.begins = configuration.initial_decree;
                // A restored directory belongs to another set, so its configuration is not in this history.
                if !self.is_restored(node) {
                    self.checker.entered(node, configuration.number, configuration.members.nodes.len())?;
                }
            }
            Action::Send(to, message) => self.transmit(pid, to, &message)?,
            Action::Disconnect(ConnectionId(connection)) => {
                // What the replica has not flushed is dropped.
                let is_flushed = !process.unflushed.contains(&connection);
                self.network.disconnect(pid, connection, is_flushed);
            }
            Action::Redial(peer) => {
                let delivers_after_close = self.rng.chance(500);
                if let Some(peer) = self.machine_of(pid, peer) {
                    self.network.hang_up(pid, peer, delivers_after_close);
                }
            }
            Action::Flush => process.unflushed.clear(),
            // The simulated members have no host names to resolve.
            Action::Resolve => {}
            Action::Apply(work) => {
                let last_notification =
                    process.state.order.lock().submit(&process.state, process.clock.shows(now), work);
                if let Some(last) = last_notification {
                    process.callbacks.push_back(CallbackTask::Notify(last));
                }
                self.start_due_work(pid)?;
            }
            Action::GiveBack(writes) => {
                self.checker.returned(&writes);
                if process.machine.service().is_some() {
                    // `Replicated` handles these aborts at once, without the callback thread.
                    for (write, fate) in writes {
                        self.aborted(pid, write.token.0, fate.into())?;
                    }
                    return Ok(());
                }
                let last_notification = process.state.order.lock().give_back(writes);
                if let Some(last) = last_notification {
                    process.callbacks.push_back(CallbackTask::Notify(last));
                }
                self.start_due_work(pid)?;
            }
            Action::Ask(question, ask) => {
                process.callbacks.push_back(CallbackTask::Ask(question, ask));
                self.start_due_work(pid)?;
            }
            Action::ReadIndex(last, decree) => self.index_reads(pid, last, decree)?,
            Action::BootstrapEnded(_, result) => {
                self.trace
                    .note(now, &[15, node as u64], || format!("node {node}: bootstrap ends with {result:?}"));
            }
            Action::Fetch(fetch, from, request, kind) => self.fetch(pid, fetch, from, &request, kind)?,
            Action::CancelFetch(fetch) => drop(process.transfers.remove(&fetch)),
            Action::CleanUp => {
                check_served(node, process)?;
                self.begin_file_task(pid, FileTask::CleanUp);
            }
            Action::Scrub => self.begin_file_task(pid, FileTask::Scrub),
            Action::Write { batch, is_urgent } => self.write(pid, batch, is_urgent)?,
            Action::Observe(observation) => self.observe(node, &observation)?,
            Action::Stop(reason) => self.stop(pid, &reason)?,
        }
        Ok(())
    }

    fn begin_file_task(&mut self, pid: ProcessId, task: FileTask) {
        let takes = self.rng.any_scale(Duration::from_millis(100));
        self.after(takes, Event::FileTask(pid, task));
    }

    pub(crate) fn run_file_task(&mut self, pid: ProcessId, task: FileTask) -> Check {
        let Some(process) = self.process(pid) else { return Ok(()) };
        match task {
            FileTask::StoreIdentity => self.store_identity(pid),
            FileTask::CheckDirectory => {
                let check = check_directory(&process.files, &process.state);
                self.decay.note_directory_check(pid);
                self.handle(pid, NodeEvent::DirectoryChecked(Some(check)))?;
                self.schedule_next_turn(pid);
            }
            FileTask::CleanUp => process.files.clean_up(),
            FileTask::Scrub => {
                let has_found_damage = process.files.scrub(&|| true);
                if has_found_damage {
                    let machine = &self.nodes[pid.node];
                    if !machine.was_ever_damaged && !machine.disk.has_been_harmed() {
                        let text = format!("node {} finds damage in sound files", pid.node);
                        return Err(Violation::new("scrub", text));
                    }
                    self.give_event(pid, EngineEvent::FilesDamaged);
                }
            }
        }
        Ok(())
    }

    fn observe(&mut self, node: usize, observation: &Observation) -> Check {
        match observation {
            Observation::Report(report) => self.report(node, report),
            Observation::Stranger(member) if self.may_be_strangers(node, *member) => Ok(()),
            Observation::Stranger(member) => {
                Err(Violation::new("V7-27", format!("node {node} takes {member} for a stranger")))
            }
            Observation::Role(Role::Preparing | Role::Secondary | Role::Primary) => {
                self.account_for_election(node);
                Ok(())
            }
            Observation::Role(_)
            | Observation::Primary(_)
            | Observation::Queued(_)
            | Observation::Voted(_) => Ok(()),
        }
    }

    /// Whether an operator's mistake may have put a node and a member into different sets.
    fn may_be_strangers(&self, node: usize, member: MemberId) -> bool {
        let has_had_slip = self.history_may_fork() && self.plan.slips.is_some();
        let was_member_restored = node_of(member).is_some_and(|other| self.was_restored(other));
        has_had_slip || self.is_restored(node) || was_member_restored
    }

    /// Checks a report of the engine. Without a liar or a slip, only reports about slowness and lost
    /// majorities are expected.
    fn report(&mut self, node: usize, report: &Report) -> Check {
        self.trace.note(self.now, &[4, node as u64], || format!("node {node} reports {report:?}"));
        if matches!(report, Report::CopiesAgain) {
            self.nodes[node].copied_again_at = Some(self.now);
        }
        if self.history_may_fork() {
            return Ok(());
        }
        let rule = match report {
            Report::MajorityLost(_) | Report::LogHangs(_) => {
                self.deposed += 1;
                return Ok(());
            }
            Report::VoteOutstandingTooLong(_)
            | Report::VotesStall(_)
            | Report::ExecutionStalls(_)
            | Report::SaveStalls(_)
            | Report::NoSuccessorNear
            | Report::NoSuccessor
            | Report::CannotGain(_)
            | Report::CopiesAgain
            | Report::CannotEncode(_)
            | Report::Unproved { .. } => return Ok(()),
            Report::BadVoteChecksum(_) => "HARD-303",
            Report::ConflictingVote(_) => "DEC-21",
            Report::AbsurdBallot(_) | Report::BallotsExhausted => "HARD-306",
            Report::BadDecision(_) => "HARD-310",
            Report::Contradicted { .. } => "HARD-391",
            _ => "simulator: a report that it does not know",
        };
        let excuse = self.misreport.is_some().then_some(Excuse::WrongValue);
        self.forgive(Violation::new(rule, format!("node {node} reports {report:?}")), excuse.as_slice())
    }

    /// Schedules a turn for the node's next deadline.
    pub(crate) fn schedule_next_turn(&mut self, pid: ProcessId) {
        let now = self.now;
        let Some(process) = self.process(pid) else { return };
        let local = process.clock.shows(now);
        // The node's deadline is on its own clock.
        let to_simulated_time = |deadline| if deadline <= local { now } else { process.clock.when(deadline) };
        let next = process.node.deadline().map(to_simulated_time);
        // A replica that waits for a deadline or for a write is in no busy loop.
        let waits = next.is_none_or(|next| next > now);
        if waits || process.blocked_until > now {
            process.spins = 0;
        }
        if let Some(next) = next {
            self.wake(pid, next.max(now + Duration::from_micros(10)));
        }
    }
}
