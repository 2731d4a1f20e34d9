//! A replica's turn, its effects, its disk writes, and its messages.

use std::time::Duration;

use bytes::Bytes;

use super::checker::Violation;
use super::disk::Crash;
use super::marks::Written;
use super::network::{Delivery, End};
use super::operator::invitations;
use super::plan::{address, member, node_at, node_of};
use super::process::Process;
use super::world::{Check, Event, MAX_SPINS, World};
use rsl_core_protocol::engine::{
    AppendSeq, ConnectionId, Destination, Direction, Effect, Input, Notice, Origin, Output, PeerLink, Report,
    Role,
};
use rsl_core_protocol::format::Progress;
use rsl_core_protocol::format::Record;
use rsl_core_protocol::types::{Instant, MemberId, Position};
use rsl_core_protocol::wire::{Message, encode_packet};

/// Another thread takes over when the loop is in a write for longer.
const LONGEST_WRITE: Duration = Duration::from_millis(20);

/// What is needed behind the newest checkpoint is still served [XFER-42].
fn check_served(node: usize, process: &Process) -> Check {
    let status = process.core.status();
    let needed = status.log_range.checkpointed_decree.min(status.executed).next();
    if process.core.is_model() {
        // The old library may drop too much [HARD-373].
        return Ok(());
    }
    let files = process.log.index().files();
    match files.iter().find_map(|file| file.votes).map(|(first, _)| first) {
        Some(first) if first > needed => {
            Err(Violation::new("XFER-42", format!("node {node} serves from {first}, {needed} is needed")))
        }
        Some(_) | None => Ok(()),
    }
}

impl World<'_> {
    /// Counts an effect boundary; true when the replica dies at it.
    pub(super) fn burns(&mut self, end: End) -> bool {
        let Some(process) = self.process(end) else { return true };
        match &mut process.fuse {
            None => false,
            Some(0) => true,
            Some(left) => {
                *left -= 1;
                false
            }
        }
    }

    pub(super) fn burn_down(&mut self, end: End) {
        let crash = if self.rng.chance(600) { Crash::Power } else { Crash::Kill };
        let down = self.rng.millis(10, 2_000);
        self.crash(end.node, crash, down);
    }

    pub(super) fn turn(&mut self, end: End) -> Check {
        let now = self.now;
        let Some(process) = self.process(end) else { return Ok(()) };
        if process.wake_at != Some(now) {
            return Ok(());
        }
        assert!(now >= process.blocked_until, "no turn while the loop writes");
        process.wake_at = None;
        process.spins += 1;
        if process.spins > MAX_SPINS {
            return Err(Violation::new("progress", format!("node {} spins", end.node)));
        }
        let local = process.clock.shows(now);
        let due = process.core.deadline().is_some_and(|deadline| deadline <= local);
        let mut inputs = std::mem::take(&mut process.inbox);
        if process.frozen_until == now {
            // The sockets are read one after the other, each to its end.
            let order = self.rng.bits() | 1;
            inputs.sort_by_key(|input| match input {
                Input::Message { from, .. } => from.connection.0.wrapping_mul(order),
                _ => order,
            });
        }
        if due {
            inputs.insert(0, Input::Links(self.links(end)));
        }
        let count = inputs.len() as u64;
        let mut output = Output::default();
        let lesson = self.lesson(end, &inputs);
        let invitations = invitations(&inputs);
        self.allow_pipelining(end);
        let Some(process) = self.process(end) else { return Ok(()) };
        process.look_for_vouch();
        let before = process.core.role();
        process.core.step(local, inputs, &mut output);
        let Output { effects, reads, progress, returned, lease, .. } = output;
        let after = process.core.role();
        process.lease = lease;
        self.check_leases()?;
        self.answer_reads(end, reads)?;
        self.checker.returned(end.node, returned)?;
        if let Some(lesson) = lesson {
            self.check_learned(end, &lesson, &effects)?;
        }
        let Some(process) = self.process(end) else { return Ok(()) };
        if let Err(error) = process.keep_marks() {
            return self.log_failed(end, &error);
        }
        self.note_standing(end.node);
        self.note_invitations(end, &invitations);
        self.counts.turns += 1;
        self.trace.note(now, &[3, end.node as u64, count, after as u64, effects.len() as u64], || {
            let role =
                if before == after { format!("{after:?}") } else { format!("{before:?} -> {after:?}") };
            format!("node {} turn: {count} inputs, {role}, {} effects", end.node, effects.len())
        });
        // The old library as a sole member proposes a change and leaves its configuration in one turn.
        let leads = before == Role::Primary || after == Role::Primary;
        self.perform(end, effects, progress, leads)?;
        self.identify(end)
    }

    /// A reader may come at any moment, so nobody knows a later decree than a member with a lease.
    fn check_leases(&self) -> Check {
        let running = || {
            self.nodes.iter().enumerate().filter_map(|(node, known)| Some((node, known.process.as_ref()?)))
        };
        let holds =
            |process: &Process| process.lease.is_some_and(|until| process.clock.shows(self.now) < until);
        for (node, holder) in running().filter(|(_, process)| holds(process)) {
            let passed = holder.core.status().passed;
            if let Some((other, _)) = running().find(|(_, other)| other.core.status().passed > passed) {
                let text =
                    format!("node {node} has a lease at {passed}, and node {other} knows a later decree");
                return Err(Violation::new("consistent reads", text));
            }
        }
        Ok(())
    }

    fn allow_pipelining(&mut self, end: End) {
        let is_wanted = self.plan.window.is_some();
        if !is_wanted
            || self.process(end).and_then(Process::engine).is_none_or(|engine| engine.is_pipelining())
        {
            return;
        }
        let links = self.links(end);
        let Some(process) = self.process(end) else { return };
        let is_ready =
            process.identity.as_ref().is_some_and(|identity| identity.machine.may_pipeline(&links));
        process.engine().into_iter().for_each(|engine| engine.notice(Notice::MayPipeline(is_ready)));
    }

    fn links(&mut self, end: End) -> Vec<PeerLink> {
        let Some(process) = self.process(end) else { return Vec::new() };
        let peers: Vec<_> =
            process.peers.iter().map(|peer| (*peer, process.last_send.get(peer).copied())).collect();
        peers
            .into_iter()
            .filter_map(|(member, last_send)| {
                let node = node_of(member)?;
                let connected = self.network.is_connected(end, node);
                let (ip, learn_port) = (*address(node).ip(), address(node).port());
                Some(PeerLink { ip, learn_port, member, connected, unsent: 0, last_send })
            })
            .collect()
    }

    fn perform(&mut self, end: End, effects: Vec<Effect>, progress: Option<Progress>, leads: bool) -> Check {
        let node = end.node;
        let proposed: Vec<Position> = effects
            .iter()
            .filter_map(|effect| match effect {
                Effect::Send { to: Destination::AllPeers, message: Message::Vote(vote), .. } => {
                    Some(vote.position())
                }
                _ => None,
            })
            .collect();
        let mut stop = None;
        let appends = effects.iter().any(|effect| matches!(effect, Effect::Append { .. }));
        for effect in effects {
            if self.burns(end) {
                self.burn_down(end);
                return Ok(());
            }
            let Some(process) = self.process(end) else { return Ok(()) };
            match effect {
                Effect::Append { seq, record, new_log } => {
                    let own = matches!(&record, Record::Vote(vote) if vote.ballot().member == member(node)
                        && (leads || proposed.contains(&vote.position())));
                    process.next_write.push((seq, record.clone(), new_log));
                    self.checker.appended(node, seq, &record, own)?;
                }
                Effect::Send { to, message, after } => {
                    if let Some((to, message)) = process.outbox.submit(to, message, after) {
                        self.transmit(end, to, &message)?;
                    }
                }
                Effect::Disconnect(ConnectionId(connection)) => self.network.close(connection, false),
                Effect::Peers(configuration) => {
                    let others = configuration.members.nodes.iter().map(|peer| peer.id);
                    process.peers = others.filter(|id| *id != member(node)).collect();
                    if let Some(identity) = &mut process.identity {
                        identity.machine.enter(&configuration);
                    }
                    process.begins = configuration.initial_decree;
                    let members = configuration.members.nodes.len();
                    self.checker.entered(node, configuration.number, members)?;
                }
                Effect::Ask { question, ask } => self.ask(end, question, &ask),
                Effect::Apply(apply) => {
                    process.execution.submit(apply);
                    self.work(end);
                }
                Effect::Fetch { fetch, from, request, kind } => {
                    self.fetch(end, fetch, node_at(from), &request, kind)?;
                }
                Effect::CancelFetch(fetch) => {
                    process.transfers.remove(&fetch);
                }
                Effect::CleanUp { serve_from } => {
                    process.log.index().trim(serve_from);
                    check_served(node, process)?;
                    process.files.clean_up();
                }
                Effect::PersistDefunct { through, after } => process.defunct.push((through, after)),
                Effect::Voted { .. } => {}
                Effect::PersistMembers(request) => {
                    let written = process.files.persist_members(&request);
                    process
                        .inbox
                        .push(Input::MembersPersisted { members: request.configuration.members, written });
                }
                Effect::BootstrapEnded { result, .. } => {
                    self.trace.note(self.now, &[15, node as u64], || {
                        format!("node {node}: bootstrap ends with {result:?}")
                    });
                }
                Effect::Report(report) => self.report(node, &report)?,
                Effect::Stop(reason) => stop = Some(reason),
            }
        }
        if let Some(reason) = stop {
            return self.stop(end, &reason);
        }
        let now = self.now;
        self.process(end)
            .filter(|_| appends)
            .into_iter()
            .for_each(|process| process.note_progress(now, progress));
        if let Some(takes) = self.write_log(end)? {
            let Some(process) = self.process(end) else { return Ok(()) };
            // The old library waits for its disk, however long; ours lets another thread go on with the turns.
            let waits = match (process.writes_aside, process.core.is_model()) {
                (true, _) => Duration::ZERO,
                (false, true) => takes,
                (false, false) => takes.min(LONGEST_WRITE),
            };
            process.blocked_until = now + waits;
        }
        self.rest(end);
        Ok(())
    }

    /// Begins to write what has been appended, unless a write is under way. How long it will take.
    fn write_log(&mut self, end: End) -> Result<Option<Duration>, Violation> {
        let node = end.node;
        let slow_for = self.nodes[node].conditions.slow_disk.since(self.now);
        let Some(process) = self.process(end) else { return Ok(None) };
        if process.flushing.is_some() || (process.next_write.is_empty() && process.defunct.is_empty()) {
            return Ok(None);
        }
        let (mut logs, mut through) = (0, AppendSeq(0));
        process.flushing_from = process.first_unlogged();
        for (seq, record, new_log) in std::mem::take(&mut process.next_write) {
            // The old library starts an empty file once more when a checkpoint is due by time [HARD-373].
            let again = process.core.is_model().then(|| process.log.index().files().pop()).flatten();
            let new_log = new_log.filter(|name| again.is_none_or(|file| file.name != *name));
            process
                .log
                .append(&record, new_log)
                .map_err(|error| Violation::new("STOR-12", format!("node {node}: {error}")))?;
            logs += u64::from(new_log.is_some());
            through = seq;
        }
        process.flushing = Some(through);
        process.progress = std::mem::take(&mut process.next_progress);
        self.counts.logs += logs;
        let takes = if slow_for.is_zero() {
            self.rng.between(self.plan.sync / 2, self.plan.sync * 2) + Duration::from_micros(10)
        } else if self.rng.chance(200) {
            // The disk hangs.
            slow_for
        } else {
            self.rng.millis(50, 1_500)
        };
        self.after(takes, Event::Flushed(end));
        Ok(Some(takes))
    }

    /// The engine says something that an honest, undamaged cluster never gives reason for.
    fn report(&mut self, node: usize, report: &Report) -> Check {
        self.trace.note(self.now, &[4, node as u64], || format!("node {node} reports {report:?}"));
        if self.plan.liar.is_some() {
            return Ok(());
        }
        let rule = match report {
            Report::MajorityLost(_) | Report::LogHangs(_) => {
                self.deposed += 1;
                return Ok(());
            }
            Report::VoteOutstandingTooLong(_)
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
        Err(Violation::new(rule, format!("node {node} reports {report:?}")))
    }

    /// When the next turn is due.
    fn rest(&mut self, end: End) {
        let now = self.now;
        let Some(process) = self.process(end) else { return };
        let next = if process.inbox.is_empty() {
            let due = process.core.deadline().into_iter().chain(process.identity_due()).min();
            due.map(|deadline| process.clock.when(deadline))
        } else {
            Some(now + Duration::from_micros(10))
        };
        if next.is_none_or(|next| next > now) {
            process.spins = 0;
        }
        if let Some(next) = next {
            self.wake(end, next);
        }
    }

    /// The log write of a turn reaches the disk; what waited for it leaves.
    pub(super) fn flushed(&mut self, end: End) -> Check {
        if self.process(end).is_none() {
            return Ok(());
        }
        if self.burns(end) {
            self.burn_down(end);
            return Ok(());
        }
        self.nodes[end.node].disk.set_now(self.now.since(Instant(0)));
        let Some(process) = self.process(end) else { return Ok(()) };
        let Some(through) = process.flushing.take() else { return Ok(()) };
        if let Err(error) = process.log.flush() {
            return self.log_failed(end, &error);
        }
        process.flushing_from = None;
        let written = |(_, after): &mut (u32, Option<AppendSeq>)| after.is_none_or(|after| after <= through);
        let defunct: Vec<_> = process.defunct.extract_if(.., written).collect();
        let (progress, turn) = std::mem::take(&mut process.progress);
        let is_noted =
            progress.is_none_or(|progress| process.files.directory().keep_progress(&progress).is_ok());
        self.nodes[end.node].durable_log = process.log.index().files().last().map(|log| log.name);
        let known = &mut self.nodes[end.node].written;
        match turn {
            // A full disk keeps the file from being created. Any later note may be the first that succeeds.
            _ if !is_noted => *known = Written::default(),
            Some(turn) if progress.is_some() || known.shows_log() => known.push(turn),
            Some(_) | None => {}
        }
        if through.0 > 0 {
            self.checker.flushed(end.node, through)?;
            if self.burns(end) {
                self.burn_down(end);
                return Ok(());
            }
            let Some(process) = self.process(end) else { return Ok(()) };
            process.inbox.push(Input::Appended { through });
            for (to, message) in process.outbox.appended(through) {
                if self.burns(end) {
                    self.burn_down(end);
                    return Ok(());
                }
                self.transmit(end, to, &message)?;
            }
        }
        for (number, _) in defunct {
            if let Some(process) = self.process(end) {
                process.files.write_defunct(number);
            }
        }
        self.write_log(end)?;
        if self.plan.service.stores_state {
            self.work(end);
        }
        self.rest(end);
        Ok(())
    }

    fn log_failed(&mut self, end: End, error: &dyn std::fmt::Display) -> Check {
        let conditions = &mut self.nodes[end.node].conditions;
        let broken = conditions.broken.take();
        if broken.is_none() && conditions.full_disk <= self.now {
            return Err(Violation::new("STOR-19", format!("node {} cannot log: {error}", end.node)));
        }
        self.nodes[end.node].disk.set_broken(false);
        // The next process finds what the failed sync has lost in the cache, until a power failure.
        let down = broken.unwrap_or_else(|| self.rng.millis(100, 3_000));
        self.crash(end.node, Crash::Kill, down);
        Ok(())
    }

    /// A message leaves the replica.
    pub(super) fn transmit(&mut self, end: End, to: Destination, message: &Message) -> Check {
        self.checker.sent(end.node, message)?;
        let Some(message) = &self.misreported(end, message) else { return Ok(()) };
        if let Destination::Connection(connection) = to
            && self.takes_answer(end, connection, message)
        {
            return Ok(());
        }
        let announcement =
            self.process(end).and_then(|process| Some(*process.identity.as_ref()?.machine.announcement()));
        let Ok(bytes) = message.encode_announcing(announcement.as_ref()) else {
            self.trace.note(self.now, &[5], || format!("node {} cannot say {message:?}", end.node));
            return Ok(());
        };
        let packet = encode_packet(&bytes).map_err(|error| Violation::new("WIRE-45", error.to_string()))?;
        let mut sum = [0; 8];
        sum.copy_from_slice(&packet[12..20]);
        self.trace.note(self.now, &[6, end.node as u64, u64::from_le_bytes(sum)], || {
            let (id, header) = (message.id(), message.header());
            let position = header.position();
            format!("node {} sends {id:?} {position} v{} to {to:?}", end.node, header.version)
        });
        match to {
            Destination::Connection(ConnectionId(connection)) => {
                let sent = self.network.reply(self.now, &mut self.rng, end, connection, packet);
                self.carry(sent);
            }
            Destination::Peer(peer) => self.send_to(end, peer, packet),
            Destination::AllPeers => {
                let peers = self.process(end).map(|process| process.peers.clone()).unwrap_or_default();
                for peer in peers {
                    self.send_to(end, peer, packet.clone());
                }
            }
        }
        Ok(())
    }

    /// What a member whose words are wrong says instead.
    fn misreported(&mut self, end: End, message: &Message) -> Option<Message> {
        let says = self.misreport.filter(|(node, _)| *node == end.node).map(|(_, says)| says);
        let Some((says, process)) = says.zip(self.process(end)) else { return Some(message.clone()) };
        says.apply(message, &process.core.status(), process.begins)
    }

    fn send_to(&mut self, end: End, peer: MemberId, packet: Bytes) {
        let Some(to) = node_of(peer).filter(|to| *to < self.nodes.len()) else { return };
        let now = self.now;
        let acceptor = self.end(to);
        let sent = self.network.send(now, &mut self.rng, end, to, acceptor, packet);
        self.carry(sent);
        if let Some(process) = self.process(end) {
            let local = process.clock.shows(now);
            process.last_send.insert(peer, local);
        }
    }

    fn carry(&mut self, deliveries: Vec<(Instant, Delivery)>) {
        for (at, delivery) in deliveries {
            if let Some((from, to)) = self.network.ends_of_long(&delivery) {
                let mut moves_at = at - self.plan.long_packet_takes;
                while moves_at < at {
                    self.at(moves_at, Event::Traffic(from, to.node, delivery.clone()));
                    self.at(moves_at, Event::Traffic(to, from.node, delivery.clone()));
                    moves_at = moves_at + Duration::from_millis(150);
                }
            }
            self.at(at, Event::Deliver(delivery));
        }
    }

    pub(super) fn deliver(&mut self, delivery: &Delivery) -> Check {
        let nodes = &self.nodes;
        let run_of = |node: usize| {
            nodes[node].process.as_ref().map(|_| End { node, incarnation: nodes[node].incarnation })
        };
        let arrival = self.network.arrive(delivery, run_of);
        let Some(arrival) = arrival else { return Ok(()) };
        let direction = if delivery.forward { Direction::Inbound } else { Direction::Outbound };
        let connection = ConnectionId(arrival.connection);
        for bytes in arrival.messages {
            let message = Message::decode(&bytes).map_err(|error| {
                Violation::new("WIRE-62", format!("a message of node {}: {error}", arrival.from.node))
            })?;
            self.counts.messages += 1;
            self.trace.note(self.now, &[7, arrival.to.node as u64, delivery.connection], || {
                let (from, to) = (arrival.from.node, arrival.to.node);
                format!("node {to} gets {:?} {} from {from}", message.id(), message.header().position())
            });
            let from = Origin { connection, direction, address: address(arrival.from.node) };
            if let Message::StatusResponse(_) = &message {
                self.checker.heard(arrival.to.node, arrival.from.node);
            }
            self.recognize(arrival.to, &from, &message, &bytes)?;
            self.give(arrival.to, Input::Message { from, message });
        }
        Ok(())
    }
}
