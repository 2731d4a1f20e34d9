//! Simulates a replica that copies a state on disk from another member (the *source*).
//!
//! The copy is polled at intervals. The node's `Attempts` decides when to ask which source, so several
//! connections may be open at once. Until the faults end (the *healing*), a connection may fall silent, hang
//! or break off. The first complete state is loaded once the replica's log has caught up with it.

use std::sync::Arc;
use std::time::Duration;

use super::network::ProcessId;
use super::process::Work;
use super::service::{Flaw, Store};
use super::transfer::STALLS_PER_MILLE;
use super::{Check, Event, World};
use rsl_core_node::files::Watch;
use rsl_core_node::{Attempts, CopyPosition, CopyStep, Recipient, SPARES_PRIMARY};
use rsl_core_protocol::types::Instant;
use rsl_core_protocol::wire::admin::{Answer, KEEP_ALIVE, MAX_ANSWER, size};

/// How often a copy checks its attempts, or whether the log has caught up with the copied state.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The progress that a transfer reports at each poll. The real bytes all arrive at the end.
const BYTES_PER_POLL: usize = 1 << 20;

/// The progress of one state copy.
#[derive(Default)]
pub(crate) struct StateCopy {
    attempts: Option<Attempts<usize>>,
    connections: Vec<Connection>,
    /// All that a source has sent.
    received: Option<Vec<u8>>,
    /// The build of that source saves states that nobody can load.
    is_unloadable: bool,
    /// The simulated duration of the load has passed.
    has_waited_for_load: bool,
    /// The position of a complete copy that waits for the log, and the time since which it waits. The
    /// simulator cannot keep the copy's file between two events, so it writes the file again.
    position: Option<(CopyPosition, Instant)>,
}

/// The connection of one attempt.
struct Connection {
    source: usize,
    watch: Arc<Watch>,
    /// The process of the source that has accepted the connection.
    server: Option<ProcessId>,
    /// The bytes that the source sends, and the remaining time of their transmission.
    sending: Option<(Vec<u8>, Duration)>,
    /// They are from a build that saves states that nobody can load.
    is_unloadable: bool,
    /// The fault of this connection, and the time at which it begins.
    fault: Option<(Fault, Instant)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// Nothing arrives.
    Silence,
    /// The snapshot hangs, so only keep-alives arrive.
    Hang,
}

/// Who answers at the address of a source.
#[derive(Clone, Copy)]
enum Server {
    Member(usize),
    /// A member of another set has the address while the source is down.
    OfOtherSet,
}

enum LoadAttempt {
    Loaded,
    RetryAfter(Duration),
    ProcessGone,
}

impl World<'_> {
    /// Advances a copy by one poll. The copy receives a state, waits until the log has caught up with it,
    /// lets the time of a load pass, and then loads it.
    pub(crate) fn continue_copy(&mut self, pid: ProcessId, mut copy: StateCopy) -> Check {
        if copy.received.is_none() {
            self.poll_attempts(pid, &mut copy);
            copy.has_waited_for_load = false;
        }
        self.prepare_call(pid.node);
        match self.try_to_load(pid.node, &mut copy) {
            LoadAttempt::ProcessGone => Ok(()),
            LoadAttempt::Loaded => {
                self.counts.copied += 1;
                if let Some(process) = self.process(pid) {
                    process.has_unloadable_copy = copy.is_unloadable;
                }
                self.check_calls(pid)
            }
            LoadAttempt::RetryAfter(pause) => {
                if let Some(process) = self.process(pid) {
                    process.work = Some(Work::Copy(copy));
                }
                self.after(pause, Event::Worked(pid));
                Ok(())
            }
        }
    }

    /// Loads the received state, if there is one and its waits are over.
    fn try_to_load(&mut self, node: usize, copy: &mut StateCopy) -> LoadAttempt {
        const NEXT_POLL: LoadAttempt = LoadAttempt::RetryAfter(POLL_INTERVAL);
        let is_healed = self.is_healed();
        let machine = &self.nodes[node];
        let Some(process) = &machine.process else { return LoadAttempt::ProcessGone };
        if let Some((position, since)) = copy.position {
            let step = position.next_step(&process.state, self.now.since(since));
            if step == CopyStep::Discard {
                copy.received = None;
                copy.position = None;
            }
            if step == CopyStep::Discard || step == CopyStep::Wait {
                return NEXT_POLL;
            }
        }
        let Some(bytes) = copy.received.take() else { return NEXT_POLL };

        let executor = process.machine.executor();
        let received = executor.receive_state(&mut &bytes[..], &Watch::default(), &process.files);
        copy.position = received.as_ref().ok().map(|(_, position)| (*position, self.now));
        self.trace.note(self.now, &[27, node as u64], || {
            format!("node {node} copies a state: {:?}", received.as_ref().map(|(_, position)| position))
        });
        let Ok((mut file, position)) = received else { return NEXT_POLL };
        if let Some(attempts) = &mut copy.attempts {
            attempts.give_up();
        }

        // Keep the bytes for a later poll while the log lags, and once more for the time of the load.
        if position.next_step(&process.state, Duration::ZERO) != CopyStep::Load {
            copy.received = Some(bytes);
            return NEXT_POLL;
        }
        if !copy.has_waited_for_load {
            copy.has_waited_for_load = true;
            copy.received = Some(bytes);
            return LoadAttempt::RetryAfter(self.rng.most_of(self.plan.durations.load));
        }

        if !is_healed && !self.incident_state.is_calm && self.rng.chance(self.plan.service.dies_in_load) {
            machine.store.die_in_load(self.rng.below(Store::LOAD_WRITES));
        }
        executor.load_state(&mut file, position);
        LoadAttempt::Loaded
    }

    /// Lets the sources send until one has finished its answer. If none has, the node may begin another
    /// attempt.
    fn poll_attempts(&mut self, pid: ProcessId, copy: &mut StateCopy) {
        copy.connections.retain(|connection| !connection.watch.has_ended());
        for connection in &mut copy.connections {
            copy.received = self.let_source_send(pid, connection);
            if copy.received.is_some() {
                copy.is_unloadable = connection.is_unloadable;
                connection.watch.end();
                return;
            }
        }

        let links = self.links(pid);
        let now = self.now;
        let Some(process) = self.nodes[pid.node].process.as_mut() else {
            return;
        };
        let machine_at = |address| self.network.addresses.find(pid.node, address);
        let attempts = copy.attempts.get_or_insert_with(|| Attempts::new(process.node.receive_timeout()));
        let sources = || process.node.state_sources(links).into_iter().filter_map(machine_at).collect();
        let Some((source, watch)) = attempts.poll(process.clock.shows(now), sources) else { return };
        let mut fault = None;
        if !self.is_healed() && self.rng.chance(2 * STALLS_PER_MILLE) {
            let delay = self.rng.pick(&[Duration::ZERO, POLL_INTERVAL * 2, POLL_INTERVAL * 5]);
            fault = Some((self.rng.pick(&[Fault::Silence, Fault::Hang]), now + delay));
        }
        self.trace.note(now, &[42, pid.node as u64, source as u64], || {
            format!("node {} asks {source} for its state, with the fault {fault:?}", pid.node)
        });
        copy.connections.push(Connection {
            source,
            watch,
            server: None,
            sending: None,
            is_unloadable: false,
            fault,
        });
    }

    /// Advances one connection. When it closes, returns all that the source has sent.
    fn let_source_send(&mut self, pid: ProcessId, connection: &mut Connection) -> Option<Vec<u8>> {
        let Connection { source, watch, server, sending, is_unloadable, fault } = connection;
        let source = *source;
        let fault = match *fault {
            Some((fault, begins_at)) if begins_at <= self.now => Some(fault),
            Some(_) | None => None,
        };
        let is_silent = fault == Some(Fault::Silence) || self.is_silent(source, pid.node);
        // A hang ends with the safety phase, unless the source stays broken. A repair has only one source,
        // and the healing waits for it.
        let have_faults_ended = self.is_healed() || self.is_healing_overdue();
        let is_source_repaired = have_faults_ended && !self.broken_members.contains(&source);
        let snapshot_hangs = fault == Some(Fault::Hang) && !is_source_repaired;
        let hangs = snapshot_hangs || self.nodes[source].conditions.hung_execution_until > self.now;
        if is_silent || hangs {
            let timeout = self.process(pid)?.node.receive_timeout();
            self.note_silence(source, timeout);
        }
        if is_silent {
            return None;
        }

        // The source accepts the connection at the first poll that reaches it.
        if server.is_none() {
            *server = self.pid_of(source);
        }
        if server.is_none() && self.other_set.is_some() {
            return self.answer_of_server(Server::OfOtherSet, pid, watch);
        }
        // The source is down or has restarted, so the connection closes without an answer.
        if server.is_none() || *server != self.pid_of(source) {
            return Some(Vec::new());
        }

        watch.count(KEEP_ALIVE.len());
        watch.note_keep_alive();
        if hangs {
            return None;
        }

        let Some((_, time_left)) = sending else {
            // The source makes its answer. A refusal arrives at once, and a state takes some time.
            let bytes = self.answer_of_server(Server::Member(source), pid, watch)?;
            let answer = split_answer(bytes.clone()).map(|(answer, _)| answer);
            if matches!(answer, Some(Answer::State(..) | Answer::RolledBackState(..))) {
                let duration = self.rng.between(Duration::ZERO, POLL_INTERVAL * 8 + self.plan.copy_takes);
                *sending = Some((bytes, duration));
                *is_unloadable = self.nodes[source].build.has(Flaw::SavesWhatNobodyLoads);
                return None;
            }
            if matches!(answer, Some(Answer::Failed(why)) if why.starts_with("it is primary")) {
                // A primary's refusal delays the copy, so it counts like a silence.
                self.note_silence(source, SPARES_PRIMARY);
            }
            return Some(bytes);
        };
        watch.count(BYTES_PER_POLL);
        *time_left = time_left.saturating_sub(POLL_INTERVAL);
        if !time_left.is_zero() {
            return None;
        }
        sending.take().map(|(bytes, _)| bytes)
    }

    /// What `server` answers to the request of `pid` for its state.
    fn answer_of_server(&mut self, server: Server, pid: ProcessId, watch: &Watch) -> Option<Vec<u8>> {
        let process = self.process(pid)?;
        let request = process.machine.executor().state_request(process.node.receive_timeout(), watch);
        let has_identity = process.state.set_identity.lock().is_some();
        let recipient = Recipient::member(&request).expect("a state is asked for");
        if let Server::Member(source) = server {
            self.prepare_call(source);
        }
        let mut bytes = Vec::new();
        let executor = match server {
            Server::Member(source) => self.nodes[source].process.as_ref()?.machine.executor(),
            Server::OfOtherSet => self.other_set.as_ref()?.executor(),
        };
        if let Some(refusal) = executor.refuse_member(&request) {
            return refusal.encode().ok().map(Vec::from);
        }
        let must_refuse = matches!(server, Server::OfOtherSet) && has_identity;
        assert!(!must_refuse, "a member of another set offers its state [V7-45]");
        // An error is ignored here, because the receiver has to notice a truncated state.
        let _ = executor.serve_state(recipient, &mut bytes);
        if !self.is_healed() && self.rng.chance(100) {
            // A cut near the end leaves the state whole, and removes only the ballot that follows it.
            let longest_cut = self.rng.pick(&[bytes.len(), bytes.len().min(100)]);
            bytes.truncate(bytes.len() - self.rng.index(longest_cut + 1));
        }
        Some(bytes)
    }
}

/// Splits what a source has sent into its answer and the state that follows.
pub(crate) fn split_answer(mut bytes: Vec<u8>) -> Option<(Answer, Vec<u8>)> {
    let answer_len = size(bytes.first_chunk()?, MAX_ANSWER).ok()?;
    if answer_len > bytes.len() {
        return None;
    }
    let state = bytes.split_off(answer_len);
    Some((Answer::decode(&bytes.into()).ok()?, state))
}
