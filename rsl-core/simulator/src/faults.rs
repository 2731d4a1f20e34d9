//! Faults and clients.

use std::time::Duration;

use bytes::Bytes;

use super::app::{PAD, SAVE};
use super::checker::Violation;
use super::disk::{Crash, Harm};
use super::marks::Written;
use super::network::End;
use super::plan::{Fault, LONG_PACKET, member};
use super::world::{Check, Event, Phase, World};
use rsl_core_protocol::engine::{
    BootstrapToken, Command, Notice, ReadToken, Request, RequestToken, Role, StopReason, Write,
};
use rsl_core_protocol::types::Decree;

impl World<'_> {
    pub(super) fn fault(&mut self, index: usize) -> Check {
        if self.is_healed() {
            return Ok(());
        }
        let mut fault = self.plan.faults[index].1.clone();
        if let Fault::AtPrimary(aimed) = fault {
            fault = *aimed;
            self.open().last().into_iter().for_each(|primary| fault.aim_at(primary.node));
        }
        self.trace.note(self.now, &[20, index as u64], || format!("fault: {fault:?}"));
        self.counts.faults += 1;
        let now = self.now;
        match fault {
            Fault::Crash { node, crash, fuse: None, down } => self.crash(node, crash, down),
            Fault::Crash { node, fuse, .. } => {
                if let Some(process) = &mut self.nodes[node].process {
                    process.fuse = fuse;
                }
            }
            Fault::Blackout { down } => {
                for node in 0..self.nodes.len() {
                    let down = self.rng.between(down / 2, down);
                    self.crash(node, Crash::Power, down);
                }
            }
            Fault::Block { from, to, stop, lasts } => self.network.block(from, to, stop, now + lasts),
            Fault::Isolate { node, inbound, outbound, stop, lasts } => {
                for other in (0..self.nodes.len()).filter(|other| *other != node) {
                    if inbound {
                        self.network.block(other, node, stop, now + lasts);
                    }
                    if outbound {
                        self.network.block(node, other, stop, now + lasts);
                    }
                }
            }
            Fault::Split { side, stop, lasts } => {
                for other in (0..self.nodes.len()).filter(|other| !side.contains(other)) {
                    for &node in &side {
                        self.network.block(other, node, stop, now + lasts);
                        self.network.block(node, other, stop, now + lasts);
                    }
                }
            }
            Fault::NewSet { left, size, tool } => return self.make_new_set(&left, size, tool),
            Fault::Vouch { node } => self.vouch(node),
            Fault::Freeze { node, lasts } => self.freeze(node, lasts),
            Fault::AtPrimary(_) => unreachable!("it has been aimed"),
            Fault::Replace { members } => self.reconfigure(Some(members)),
            Fault::Storm { lasts } => self.network.storm(now + lasts),
            Fault::Reset { a, b, late } => {
                self.network.reset(a, b, late);
                if let Some(end) = self.end(a).filter(|_| self.plan.service.fast_failover > 0) {
                    self.notice(end, Notice::Closed(member(b)));
                }
            }
            Fault::BrokenSync { node, down } => {
                if self.nodes[node].process.is_some() {
                    self.nodes[node].disk.set_broken(true);
                    self.nodes[node].conditions.broken = Some(down);
                }
            }
            Fault::SlowDisk { node, lasts } => self.nodes[node].conditions.slow_disk = now + lasts,
            Fault::FullDisk { node, lasts } => {
                self.nodes[node].disk.set_full(true);
                self.nodes[node].conditions.full_disk = now + lasts;
                self.after(lasts, Event::Lifted(node));
            }
            Fault::SlowExecution { node, lasts } => {
                self.nodes[node].conditions.slow_execution = now + lasts;
            }
            Fault::RefuseSaves { node, lasts } => {
                self.nodes[node].conditions.refuses_saves = now + lasts;
                self.after(lasts, Event::Lifted(node));
            }
            Fault::Unelectable { node, lasts } => self.nodes[node].conditions.unelectable = now + lasts,
            Fault::CloseGate { node, lasts } => {
                self.nodes[node].conditions.gate_closed = now + lasts;
                if let Some(end) = self.end(node) {
                    self.command(end, Command::SetAcceptMessages(false));
                }
                self.after(lasts, Event::Lifted(node));
            }
            Fault::Relinquish => {
                for end in self.open() {
                    // An old primary that is outbid meanwhile is never of use again [HARD-317].
                    if !self.plan.models[end.node] {
                        self.command(end, Command::RelinquishPrimary);
                    }
                }
            }
            Fault::Promote { node } => {
                if let Some(end) = self.end(node) {
                    self.command(end, Command::AttemptPromotion);
                }
            }
            Fault::HandOver { node, at_primary } => {
                let told = if at_primary { self.open().last().copied() } else { self.end(node) };
                told.into_iter().for_each(|end| self.notice(end, Notice::HandOver(member(node))));
            }
            Fault::LongRequest => self.submit_special(&[b'x'; LONG_PACKET], &[]),
            Fault::Reconfigure => self.reconfigure(None),
            Fault::SaveState => self.submit_special(SAVE, &[]),
            Fault::Pad { length } => self.submit_special(PAD, &length.to_le_bytes()),
            Fault::Drain { lasts } => self.drain(lasts),
            Fault::Harm { node, harm, down } => {
                self.crash(node, Crash::Kill, down);
                let hides_a_loss = harm == Harm::SmallFile && self.nodes[node].needs_progress;
                let done = if self.nodes[node].process.is_none() && !hides_a_loss && self.may_lose(node) {
                    self.nodes[node].disk.harm(harm, &mut self.rng)
                } else {
                    None
                };
                self.nodes[node].has_suffered |= done.is_some();
                if harm == Harm::SmallFile {
                    self.nodes[node].written = Written::default();
                    self.note_identity_loss();
                }
                self.counts.harmed += u64::from(done.is_some());
                self.trace.note(now, &[22, node as u64], || {
                    format!("node {node}: {}", done.unwrap_or_else(|| "nothing to damage".to_owned()))
                });
            }
            Fault::Holes { node, down } => {
                self.nodes[node].disk.allow_holes(true);
                self.crash(node, Crash::Power, down);
                self.nodes[node].disk.allow_holes(false);
            }
            Fault::Lose { node, loss, down } => self.lose(node, loss, down),
            Fault::Unload { node } => {
                if let Some(end) = self.end(node) {
                    self.command(end, Command::Stop(StopReason::Unloaded));
                }
            }
            Fault::CopyState { node, source } => return self.copy_state(node, source),
            // Who has no history of its own yet counts on every other member [HARD-395].
            Fault::Misreport { node, .. }
                if !(0..self.plan.initial).all(|other| other == node || self.is_sound(other)) =>
            {
                self.after(Duration::from_secs(1), Event::Fault(index));
            }
            Fault::Misreport { node, says } => self.misreport = Some((node, says)),
        }
        Ok(())
    }

    fn freeze(&mut self, node: usize, lasts: Duration) {
        let thaw = self.now + lasts;
        let Some(end) = self.end(node) else { return };
        let Some(process) = self.process(end) else { return };
        process.frozen_until = process.frozen_until.max(thaw);
        process.blocked_until = process.blocked_until.max(thaw);
        process.wake_at = None;
        self.wake(end, thaw);
    }

    /// Tells a replica what is allowed again.
    pub(super) fn lift(&mut self, node: usize) {
        let now = self.now;
        let conditions = &self.nodes[node].conditions;
        let (full, refuses, closed) =
            (conditions.full_disk > now, conditions.refuses_saves > now, conditions.gate_closed > now);
        self.nodes[node].disk.set_full(full);
        if let Some(end) = self.end(node) {
            if !refuses {
                self.command(end, Command::AllowSaveState(true));
            }
            if !closed {
                self.command(end, Command::SetAcceptMessages(true));
            }
        }
    }

    /// A primary takes its last request; the operator ends it later. One that has other input to process first may refuse the
    /// request, and take others when it is primary again.
    fn drain(&mut self, lasts: Duration) {
        let mut open = self.open();
        open.retain(|end| {
            let process = self.nodes[end.node].process.as_ref();
            process.is_some_and(|process| {
                process.inbox.is_empty() && process.core.status().role == Role::Primary
            })
        });
        if open.is_empty() {
            return;
        }
        let end = self.rng.pick(&open);
        let request = Request { exclusive: true, last_decree: true, ..self.request(end) };
        let last = self.requests;
        if let Some(process) = self.process(end) {
            process.last_request.get_or_insert(last);
        }
        self.command(end, Command::Replicate(vec![request]));
        self.after(lasts, Event::Drained(end));
    }

    /// The end of a replica that was drained.
    pub(super) fn drained(&mut self, end: End) {
        if self.process(end).is_some() {
            let down = self.rng.millis(10, 1_000);
            self.crash(end.node, Crash::Kill, down);
        }
    }

    /// The client reads from any replica that is new enough for what it has seen: it sees what the history says, and
    /// never goes back [PROTO-180] [PROTO-183].
    fn read(&mut self) -> Check {
        let node = self.rng.index(self.nodes.len());
        let Some(process) = &self.nodes[node].process else { return Ok(()) };
        let (executed, digest) = (process.execution.executed, process.execution.app.digest());
        if process.execution.is_in_step() {
            self.counts.reads += u64::from(self.checker.read(node, executed, digest)?);
        }
        self.begin_read(node);
        Ok(())
    }

    /// A client begins a read that must see everything that anybody has seen before.
    fn begin_read(&mut self, node: usize) {
        let Some(end) = self.end(node).filter(|_| self.rng.chance(self.plan.reads)) else { return };
        let seen = self.checker.history.last_executed();
        self.consistent_reads += 1;
        let read = ReadToken(self.consistent_reads);
        if let Some(process) = self.process(end) {
            process.core.notice(Notice::Read(read));
            process.reads.insert(read, seen);
            self.wake(end, self.now);
        }
    }

    /// Checks the decree that a replica has found for its reads.
    pub(super) fn answer_reads(&mut self, end: End, found: Option<(ReadToken, Decree)>) -> Check {
        let Some(process) = self.process(end) else { return Ok(()) };
        let mut answered = 0;
        if let Some((ReadToken(last), decree)) = found {
            let later = process.reads.split_off(&ReadToken(last + 1));
            for seen in std::mem::replace(&mut process.reads, later).into_values() {
                if decree < seen {
                    let text = format!("node {}: a read at {decree}, when {seen} was known", end.node);
                    return Err(Violation::new("consistent reads", text));
                }
                answered += 1;
            }
        }
        self.counts.consistent += answered;
        Ok(())
    }

    /// The replicas that take requests.
    pub(super) fn open(&self) -> Vec<End> {
        let nodes = self.nodes.iter().enumerate();
        nodes
            .filter(|(_, node)| node.process.as_ref().is_some_and(|process| process.execution.open))
            .map(|(index, node)| End { node: index, incarnation: node.incarnation })
            .collect()
    }

    pub(super) fn client(&mut self) -> Check {
        if matches!(self.phase, Phase::Convergence { .. } | Phase::Done) {
            return Ok(());
        }
        self.read()?;
        let pause = self.rng.between(Duration::ZERO, self.plan.load * 2);
        let pause = if self.is_healed() { pause.max(Duration::from_millis(20)) } else { pause };
        self.after(pause, Event::Client);
        if !self.is_healed() && !self.rng.chance(self.plan.writes) {
            return Ok(());
        }
        if self.plan.service.forwards > 0 && self.rng.chance(self.plan.service.forwards) && self.forward() {
            return Ok(());
        }
        let open = self.open();
        let stray = !self.is_healed() && self.rng.chance(20);
        let target = if stray {
            let node = self.rng.index(self.nodes.len());
            self.end(node)
        } else if open.is_empty() {
            None
        } else {
            Some(self.rng.pick(&open))
        };
        let Some(end) = target else { return Ok(()) };
        let count = if self.rng.chance(100) { 1 + self.rng.below(20) } else { 1 };
        let requests = (0..count).map(|_| self.request(end)).collect();
        self.command(end, Command::Replicate(requests));
        Ok(())
    }

    /// Gives requests to any member that can forward them.
    fn forward(&mut self) -> bool {
        let node = self.rng.index(self.nodes.len());
        let Some(end) = self.end(node).filter(|_| self.nodes[node].version.has_primary_cookie()) else {
            return false;
        };
        let count = if self.rng.chance(100) { 1 + self.rng.below(20) } else { 1 };
        let requests: Vec<Request> = (0..count).map(|_| self.request(end)).collect();
        let delay = self.plan.settings.election_delay;
        let until = self.now + if self.is_healed() { delay * 10 } else { self.rng.any_scale(delay * 100) };
        let Some(process) = self.process(end) else { return false };
        process.forwarded.extend(requests.iter().map(|request| request.token.0));
        let until = process.clock.shows(until);
        let write = |Request { payload, token, .. }| Write { payload, token, until };
        self.notice(end, Notice::Forward(requests.into_iter().map(write).collect()));
        true
    }

    fn request(&mut self, end: End) -> Request {
        self.requests += 1;
        let length = if self.plan.long_requests && self.rng.chance(30) {
            self.rng.index(20_000)
        } else {
            self.rng.index(200)
        };
        let mut payload = format!("request {} ", self.requests).into_bytes();
        payload.resize(payload.len() + length, b'x');
        let exclusive = self.rng.chance(50);
        self.checker.issued(end.node, self.requests);
        Request { payload: payload.into(), token: RequestToken(self.requests), exclusive, last_decree: false }
    }

    pub(super) fn submit_special(&mut self, start: &[u8], argument: &[u8]) {
        let open = self.open();
        if open.is_empty() {
            return;
        }
        let end = self.rng.pick(&open);
        self.requests += 1;
        let payload = [start, argument, format!(" request {}", self.requests).as_bytes()].concat();
        self.checker.issued(end.node, self.requests);
        let (payload, token) = (Bytes::from(payload), RequestToken(self.requests));
        let request = Request { payload, token, exclusive: false, last_decree: false };
        self.command(end, Command::Replicate(vec![request]));
    }

    /// The operator gives the first members to one of them, again and again until there is a history.
    pub(super) fn bootstrap(&mut self) {
        if self.checker.history.last_chosen() > Decree::ZERO {
            return;
        }
        let node = self.rng.index(self.plan.initial);
        if let Some(end) = self.end(node) {
            self.requests += 1;
            let (members, token) = (self.plan.members(), BootstrapToken(self.requests));
            self.command(end, Command::Bootstrap { members, timeout: Duration::from_secs(10), token });
        }
        let pause = self.rng.millis(1_000, 6_000);
        self.after(pause, Event::Bootstrap);
    }
}
