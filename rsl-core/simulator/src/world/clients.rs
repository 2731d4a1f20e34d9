//! The clients: their requests, their reads, and the alarms of a service.

use std::time::Duration;

use bytes::Bytes;

use super::network::ProcessId;
use super::service::{Encoded, WriteAttempt, with_payload, without_version};
use super::{Check, Event, Phase, SECOND_SET, World};
use crate::checks::checker::Violation;
use crate::faults::belonging::{SECOND_SET_REQUEST, State};
use crate::plan::member;
use rsl_core_node::replicated::Failure;
use rsl_core_node::{Cookie, Grouping, Refused};
use rsl_core_protocol::engine::{Command, Event as EngineEvent, ReadToken, Request, RequestToken, Write};
use rsl_core_protocol::types::Decree;

/// A client that is told to try again does so after this time.
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// How much the clients write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Load {
    /// As much as the plan says.
    Full,
    /// Nothing, until an overloaded set has committed its backlog.
    Paused,
    /// A tenth of the plan's load, for the rest of a run that has had an overload.
    Light,
}

/// The call by which a client submits a payload to a service on the core of `Replicated`.
#[derive(Clone, Copy)]
pub(crate) enum Way {
    /// A command that is never repeated. The caller decides how to submit it.
    Command,
    /// `write` or `write_once`, at random.
    MaybeOnce,
    /// A write at any member, with this timeout.
    Anywhere(Duration),
}

/// What a consistent read must see, as of its beginning.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadFloor {
    /// The last decree that any replica had executed.
    decree: Decree,
    /// The state after the last acknowledged request. It takes the place of the decree once an operator's
    /// mistake allows forks.
    state: State,
}

impl World<'_> {
    /// The primaries that accept requests. A twin, a second set and a witness are left out.
    pub(crate) fn serving_primaries(&self) -> Vec<ProcessId> {
        let serving = (0..self.plan.size())
            .filter(|node| self.nodes[*node].admits_requests() && !self.is_witness(*node));
        serving.filter_map(|node| self.pid_of(node)).collect()
    }

    /// One round of the clients: a read, and perhaps some writes. It schedules the next round.
    pub(crate) fn client(&mut self) -> Check {
        if matches!(
            self.phase,
            Phase::Convergence { .. } | Phase::Examination(_) | Phase::Quiet(_) | Phase::Done
        ) {
            return Ok(());
        }
        self.read()?;
        let min_pause = if self.is_healed() { Duration::from_millis(20) } else { Duration::ZERO };
        let pause = self.rng.between(Duration::ZERO, self.plan.load * 2).max(min_pause);
        self.after(pause, Event::Client);
        if !self.do_clients_write() {
            return Ok(());
        }
        let does_load_allow_writes = match self.load {
            Load::Full => true,
            Load::Light => self.rng.chance(100),
            Load::Paused => false,
        };
        if !does_load_allow_writes {
            return Ok(());
        }

        self.write_at_strangers()?;
        let count = if self.rng.chance(100) { 1 + self.rng.below(20) } else { 1 };
        let node = self.rng.index(self.plan.size());
        let wants_forwarding = self.rng.chance(self.plan.service.forwards);
        let forwards = wants_forwarding && self.can_forward(node) && self.do_clients_call(node);
        if forwards && let Some(pid) = self.pid_of(node) {
            return self.write_anywhere(pid, count);
        }

        // Writes that are not forwarded go to a primary, and now and then to any node.
        let primaries = self.serving_primaries();
        let target = if !self.is_healed() && self.rng.chance(20) {
            self.pid_of(node).filter(|_| !self.is_witness(node))
        } else if primaries.is_empty() {
            None
        } else {
            Some(self.rng.pick(&primaries))
        };
        match target {
            Some(pid) => self.write_directly(pid, count),
            None => Ok(()),
        }
    }

    /// Draws whether this round has writes. After the healing, every round has.
    fn do_clients_write(&mut self) -> bool {
        if self.is_healed() {
            return true;
        }
        let is_drawn = self.rng.chance(self.plan.writes);
        let is_paused = self.now < self.quiet_until || self.do_clients_wait();
        is_drawn && !is_paused
    }

    /// The clients call any node until the healing, and only the members afterwards.
    fn do_clients_call(&self, node: usize) -> bool {
        if !self.is_healed() {
            true
        } else if self.history_may_fork() {
            self.account.members.contains(member(node))
        } else {
            self.checker.history.members().contains(&member(node))
        }
    }

    /// Submits `count` requests that the replica forwards to its primary.
    fn write_anywhere(&mut self, pid: ProcessId, count: u64) -> Check {
        let delay = self.plan.settings.election_delay;
        let timeout = if self.is_healed() { delay * 10 } else { self.rng.any_scale(delay * 100) };
        for _ in 0..count {
            let write = self.next_write(pid, Way::Anywhere(timeout))?;
            self.submit_write(pid, write, Some(timeout));
        }
        Ok(())
    }

    /// Submits `count` requests that only a primary accepts. A third of the bursts use `write_many`.
    fn write_directly(&mut self, pid: ProcessId, count: u64) -> Check {
        if count.is_multiple_of(3) && self.writes_need_credit() {
            return self.write_many(pid, count);
        }
        for _ in 0..count {
            let grouping = if self.rng.chance(50) { Grouping::Exclusive } else { Grouping::Batched };
            let write = self.next_write(pid, Way::MaybeOnce)?;
            if grouping == Grouping::Batched && self.writes_need_credit() {
                self.submit_write(pid, write, None);
            } else if let Some(request) = write.if_ready() {
                self.submit(pid, request, grouping);
            }
        }
        Ok(())
    }

    /// Whether the clients call a `Replicated`, and not `replicate` or the engine.
    const fn writes_need_credit(&self) -> bool {
        self.plan.service.is_replicated && !self.plan.node.skips_batching
    }

    /// Writes at the machines outside the plan: a second process with a member's id (a *twin*), and a second
    /// set.
    fn write_at_strangers(&mut self) -> Check {
        for node in self.plan.size()..self.nodes.len() {
            let Some(pid) = self.pid_of(node).filter(|_| !self.is_witness(node)) else { continue };
            if self.process(pid).is_some_and(|process| process.state.request_queue.is_open()) {
                let mut payload = self.payload();
                if self.network.addresses.set_of(node) == SECOND_SET {
                    payload = [SECOND_SET_REQUEST.as_bytes(), &payload].concat();
                }
                if let Some(request) = self.envelope(pid, payload)? {
                    self.submit(pid, request, Grouping::Batched);
                }
            }
        }
        Ok(())
    }

    /// Submits requests to a machine at once, each for a vote of its own.
    pub(crate) fn submit_burst(&mut self, node: usize, count: u64) -> Check {
        let Some(pid) = self.pid_of(node).filter(|_| !self.is_witness(node)) else { return Ok(()) };
        for _ in 0..count {
            let Some(request) = self.request(pid)? else { break };
            self.submit(pid, request, Grouping::Exclusive);
        }
        Ok(())
    }

    pub(crate) fn can_forward(&self, node: usize) -> bool {
        self.nodes[node].version.has_primary_cookie() && !self.is_legacy(node) && !self.is_witness(node)
    }

    /// The bytes of the next request, whose token is `self.requests`. `None` while the member knows too few
    /// clocks to set its time.
    pub(crate) fn request(&mut self, pid: ProcessId) -> Result<Option<Bytes>, Violation> {
        let payload = self.payload();
        self.envelope(pid, payload)
    }

    /// The next write, whose token is `self.requests`.
    pub(crate) fn next_write(&mut self, pid: ProcessId, way: Way) -> Result<Encoded, Violation> {
        let payload = self.payload();
        self.encode(pid, payload, Some(way))
    }

    /// Draws the payload of a new request, and advances `self.requests` to its token.
    fn payload(&mut self) -> Vec<u8> {
        self.requests += 1;
        // Long payloads are more frequent while some link passes only small packets.
        let long_per_mille = if self.network.is_narrow(self.now) {
            200
        } else if self.plan.long_requests {
            30
        } else {
            0
        };
        let longest = if self.rng.chance(long_per_mille) { 20_000 } else { 200 };
        let mut payload = format!("request {} ", self.requests).into_bytes();
        payload.resize(payload.len() + self.rng.index(longest), b'x');
        payload
    }

    /// Wraps the payload of a request that is not held. `None` while the member cannot set its time.
    fn envelope(&mut self, pid: ProcessId, payload: Vec<u8>) -> Result<Option<Bytes>, Violation> {
        self.encode(pid, payload, None).map(Encoded::if_ready)
    }

    /// Wraps a payload as `Replicated` would. A service with callbacks gets it unchanged.
    pub(crate) fn encode(
        &mut self,
        pid: ProcessId,
        mut payload: Vec<u8>,
        way: Option<Way>,
    ) -> Result<Encoded, Violation> {
        let Some(process) = &self.nodes[pid.node].process else { return Ok(Bytes::from(payload).into()) };
        let Some(service) = process.machine.service() else { return Ok(Bytes::from(payload).into()) };
        // After the healing, writes have to succeed.
        let is_patient = matches!(way, Some(Way::MaybeOnce | Way::Anywhere(_))) && !self.is_healed();
        let population = &mut self.checker.population;
        let local = process.clock.shows(self.now);
        let admission = population.admit(service, (pid.node, self.now, local), &mut payload, is_patient)?;
        let member = Some((pid.node, local));
        let attempt = WriteAttempt { service, admission, now: self.now, member, payload: &payload };
        match way {
            None => Ok(population.plain(attempt)),
            Some(Way::Command) => population.write(attempt, self.requests, false),
            Some(Way::MaybeOnce) => population.write(attempt, self.requests, true),
            Some(Way::Anywhere(timeout)) => population.forward(attempt, self.requests, timeout),
        }
    }

    /// Submits the newest request to a replica. Returns whether the replica accepts it.
    pub(crate) fn submit(&mut self, pid: ProcessId, payload: Bytes, grouping: Grouping) -> bool {
        let token = self.requests;
        let skips_batching = self.plan.node.skips_batching;
        let Some(process) = self.process(pid) else { return false };
        if skips_batching {
            let exclusive = grouping != Grouping::Batched;
            let last_decree = grouping == Grouping::LastDecree;
            let request = Request { payload, token: RequestToken(token), exclusive, last_decree };
            self.command(pid, Command::Replicate(vec![request]));
        } else {
            let queue = &process.state.request_queue;
            if queue.submit(payload, Cookie(token), grouping).is_err() {
                return false;
            }
            if queue.is_due() {
                self.wake_soon(pid);
            }
        }
        self.checker.issued(pid.node, token);
        true
    }

    /// Submits requests as `write_many` does: the replica accepts all of them or none.
    fn write_many(&mut self, pid: ProcessId, count: u64) -> Check {
        let mut writes = Vec::new();
        for _ in 0..count {
            writes.push((self.next_write(pid, Way::Command)?, self.requests));
        }
        self.submit_writes(pid, writes);
        Ok(())
    }

    /// Submits writes with their tokens to a primary. Returns whether it accepts them.
    pub(crate) fn submit_writes(&mut self, pid: ProcessId, writes: Vec<(Encoded, u64)>) -> bool {
        let tokens: Vec<u64> = writes.iter().map(|(_, token)| *token).collect();
        let early = writes.iter().find_map(|(write, _)| write.early.clone());
        let requests = writes.into_iter().map(|(write, token)| (write.request, Cookie(token))).collect();
        let Some(process) = self.process(pid) else { return false };
        if process.state.request_queue.write_all(requests, early).is_err() {
            return false;
        }
        if process.state.request_queue.is_due() {
            self.wake_soon(pid);
        }
        for token in tokens {
            self.checker.issued(pid.node, token);
        }
        true
    }

    /// Asks a primary to step down, after the requests that it has accepted.
    pub(crate) fn relinquish(&mut self, pid: ProcessId) {
        if self.process(pid).is_some_and(|process| process.state.request_queue.relinquish()) {
            self.wake_soon(pid);
        }
    }

    /// Submits the newest write to a primary, or with a `timeout` to any member. Returns whether the member
    /// accepts it.
    pub(crate) fn submit_write(&mut self, pid: ProcessId, write: Encoded, timeout: Option<Duration>) -> bool {
        let (token, now) = (self.requests, self.now);
        let Some(process) = self.process(pid) else { return false };
        let until = timeout.map(|timeout| process.clock.shows(now + timeout));
        let Encoded { request: payload, early } = write;
        if process.state.write(Write { payload, token: RequestToken(token), until }, early).is_err() {
            return false;
        }
        if timeout.is_some() {
            process.machine.forwarded.insert(token);
        }
        if process.state.request_queue.is_due() {
            self.wake_soon(pid);
        }
        self.checker.issued(pid.node, token);
        true
    }

    /// Submits a request that begins with `start` and `argument` to a primary. Returns whether one has
    /// accepted it.
    pub(crate) fn submit_special(&mut self, start: &[u8], argument: &[u8]) -> bool {
        let primaries = self.serving_primaries();
        if primaries.is_empty() {
            return false;
        }
        let pid = self.rng.pick(&primaries);
        self.requests += 1;
        let payload = [start, argument, format!(" request {}", self.requests).as_bytes()].concat();
        // A violation about a wrong time is dropped here, because an ordinary request will reveal it too.
        let request = self.envelope(pid, payload).ok().flatten();
        request.is_some_and(|request| self.submit(pid, request, Grouping::Batched))
    }

    /// Handles a request that ends without an answer. The core of `Replicated` decides whether it is sent
    /// again.
    pub(crate) fn aborted(&mut self, pid: ProcessId, token: u64, why: Refused) -> Check {
        if Cookie(token).is_none() {
            // It was a request of the library itself.
            return Ok(());
        }
        if let Some(timeout) = self.checker.population.failed(token, Failure::of_abort(why), self.now)? {
            self.after(RETRY_DELAY, Event::Retry(pid, token, timeout));
        }
        self.checker.aborted(pid.node, token)
    }

    /// Forwards a failed write again, under a new token.
    pub(crate) fn retry(&mut self, pid: ProcessId, failed_token: u64, timeout: Duration) {
        let payload = without_version(self.payload());
        let write = self.checker.population.retry(failed_token, self.requests, &payload);
        self.submit_write(pid, write, Some(timeout));
    }

    /// Wakes the alarm thread if the time of the alarm has changed.
    pub(crate) fn watch_alarm(&mut self, pid: ProcessId) {
        let now = self.now;
        let Some(process) = self.process(pid) else { return };
        if process.machine.service().is_some_and(|service| service.alarm_has_changed()) {
            process.alarm_at = now;
            self.at(now, Event::Alarm(pid, now));
        }
    }

    /// Runs the alarm thread, unless a later change of the alarm has superseded the wake-up at `planned`.
    pub(crate) fn ring_alarm(&mut self, pid: ProcessId, planned: rsl_core_protocol::types::Instant) {
        let now = self.now;
        let wall = self.checker.population.wall_time(pid.node, self.now);
        let Some(process) = self.process(pid).filter(|process| process.alarm_at == planned) else { return };
        let Some(service) = process.machine.service() else { return };
        let time = process.state.service.time(wall, process.clock.shows(now));
        let (request, pause) = service.poll_alarm(time, process.state.request_queue.is_open());
        process.alarm_at = now + pause;
        self.after(pause, Event::Alarm(pid, now + pause));
        if let Some(request) = request {
            let mut payload = self.payload();
            if self.network.addresses.set_of(pid.node) == SECOND_SET {
                // The beginning of a request tells the checks which set has written it.
                payload[..SECOND_SET_REQUEST.len()].copy_from_slice(SECOND_SET_REQUEST.as_bytes());
            }
            let request = with_payload(&request, &payload);
            self.submit(pid, request, Grouping::Batched);
        }
    }

    /// A client reads from a random replica, if that is not older than what the client has seen. The state
    /// must match the history. The client may also begin a consistent read [PROTO-180] [PROTO-183].
    fn read(&mut self) -> Check {
        let node = self.rng.index(self.nodes.len());
        let Some(pid) = self.pid_of(node).filter(|_| !self.is_witness(node)) else { return Ok(()) };
        let Some(process) = &self.nodes[node].process else { return Ok(()) };
        let local = process.clock.shows(self.now);
        if process.allows_fast_read(Decree::ZERO) && process.state.failure().is_none() {
            let (decree, digest) = process.machine.view().ok_or_else(|| {
                Violation::new("PROTO-183", format!("node {node} lets a reader see a state that it lacks"))
            })?;
            let is_accepted = self.checker.read(node, decree, digest)?;
            self.counts.reads += u64::from(is_accepted);
        }
        // A lease holder answers a consistent read at once.
        if process.state.progress.is_current(|| local) {
            self.check_read(node, self.read_floor())?;
        }
        if self.rng.chance(self.plan.reads) && !self.is_legacy(node) {
            self.begin_read(pid);
        }
        Ok(())
    }

    fn read_floor(&self) -> ReadFloor {
        ReadFloor { decree: self.checker.history.last_executed(), state: self.account.acknowledged_state() }
    }

    /// Begins a consistent read, which must see every decree that any replica has executed so far.
    pub(crate) fn begin_read(&mut self, pid: ProcessId) {
        self.consistent_reads += 1;
        let read = ReadToken(self.consistent_reads);
        let floor = self.read_floor();
        if let Some(process) = self.process(pid) {
            process.reads.insert(read, floor);
        }
        self.give_event(pid, EngineEvent::Read(read));
    }

    /// Checks the read index that a replica has found for its reads up to `last`.
    pub(crate) fn index_reads(
        &mut self,
        pid: ProcessId,
        ReadToken(last): ReadToken,
        decree: Decree,
    ) -> Check {
        let history_may_fork = self.history_may_fork();
        let Some(process) = self.process(pid) else { return Ok(()) };
        // The reads up to `last` move from `reads` to `indexed_reads`.
        let later = process.reads.split_off(&ReadToken(last + 1));
        let indexed = std::mem::replace(&mut process.reads, later);
        for floor in indexed.into_values() {
            if decree < floor.decree && !history_may_fork {
                let text = format!("node {}: a read at {decree}, when {} was known", pid.node, floor.decree);
                return Err(Violation::new("consistent reads", text));
            }
            process.indexed_reads.push_back((decree, floor));
        }
        self.answer_reads(pid)
    }

    /// Answers the consistent reads whose read index the node reports as executed.
    pub(crate) fn answer_reads(&mut self, pid: ProcessId) -> Check {
        while let Some(process) = self.process(pid) {
            let Some(&(index, floor)) = process.indexed_reads.front() else { break };
            if !process.allows_consistent_read(index) {
                break;
            }
            process.indexed_reads.pop_front();
            self.counts.consistent += 1;
            self.check_read(pid.node, floor)?;
        }
        Ok(())
    }

    /// Checks that a consistent read, answered now, sees at least `floor`.
    fn check_read(&mut self, node: usize, floor: ReadFloor) -> Check {
        let Some(process) = self.process_at(node) else { return Ok(()) };
        if process.state.failure().is_some() {
            return Ok(());
        }
        let executed = floor.decree;
        let checked = match process.machine.view() {
            Some(view) if self.history_may_fork() => {
                return self.check_read_after_slip(node, view, floor.state);
            }
            Some((decree, digest)) if decree >= executed => {
                self.checker.history.check_state_after(decree, digest)
            }
            view => Err(format!("it sees {view:?}, when {executed} was known")),
        };
        checked.map_err(|text| Violation::new("consistent reads", format!("a read at node {node}: {text}")))
    }
}
