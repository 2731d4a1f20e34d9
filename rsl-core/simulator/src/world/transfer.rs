//! Simulates transfers through the learn port, by which a replica that lags (the *learner*) fetches votes or
//! a checkpoint from the files of another one (the *source*) [XFER-1].
//!
//! `fetch` sends the request, `serve` makes the answer at the source, and `receive_piece` takes each of the
//! few pieces in which that answer arrives. Until the faults end (the *healing*), an answer may break off or
//! stall. The `pid` in this file is the learner's.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;

use super::network::ProcessId;
use super::process::Process;
use super::{Check, Event, World};
use crate::checks::checker::Violation;
use crate::plan::address;
use rsl_core_node::files::{Files, Sending};
use rsl_core_node::{Action, NodeEvent, NodeState, Offer};
use rsl_core_protocol::engine::{
    CheckpointInfo, Command, Event as EngineEvent, FetchId, FetchKind, FetchOutcome,
};
use rsl_core_protocol::format::{Record, RecordStream, StreamError};
use rsl_core_protocol::types::{Decree, Instant, Position};
use rsl_core_protocol::wire::Message;
use rsl_core_storage::PublishError;

/// The id of a transfer that the application has asked for. The engine's own ids never get that high.
const APPLICATION_FETCH: FetchId = FetchId(u64::MAX);
/// A resumed transfer of a checkpoint begins with this, and not with the first byte of the file.
const RESUME_MARKER: &[u8] = b"RSLRESUM";
/// Longest record of a stream.
pub(crate) const RECORD_LIMIT: u64 = 100 << 20;
/// How often a transfer checks whether a silent source answers again.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Per 1000 transfers before the healing, how many stall permanently at some point.
pub(crate) const STALLS_PER_MILLE: u64 = 60;

/// A transfer a replica has asked for.
#[derive(Debug)]
pub(crate) struct Transfer {
    pub(crate) kind: FetchKind,
    pub(crate) request: Bytes,
    /// The address that was asked.
    from: SocketAddr,
    /// The machine that has this address.
    pub(crate) source: usize,
    /// The receiver knew the identity of its set when it asked.
    had_identity: bool,
    /// The process of the source that serves the transfer.
    pub(crate) server: Option<ProcessId>,
    /// Received and not yet taken.
    pub(crate) received: Vec<u8>,
    /// Records received.
    pub(crate) records: u64,
    pieces_received: usize,
    /// The index of a piece that never arrives.
    lost_piece: Option<usize>,
    /// The receiver's clock when the source fell silent.
    silent_since: Option<Instant>,
}

/// A piece of an answer.
#[derive(Clone, Debug)]
pub(crate) struct Piece {
    pub(crate) bytes: Bytes,
    pub(crate) last: bool,
    index: usize,
}

/// What a learner must learn from a fetch: records of an intact log prove that `chosen` is chosen.
pub(crate) struct ExpectedProgress {
    fetch: FetchId,
    chosen: Decree,
    /// The learner's newest vote before these records arrived.
    accepted: Position,
}

impl Transfer {
    /// The complete records received so far; an error ends the transfer.
    pub(crate) fn take_records(&mut self) -> Result<Vec<Record>, StreamError> {
        let mut records = Vec::new();
        let mut stream = RecordStream::new(&self.received[..], RECORD_LIMIT);
        let outcome = loop {
            match stream.next_record() {
                Ok(Some(record)) => records.push(record),
                // The last record is incomplete, and its rest is in flight.
                Ok(None) | Err(StreamError::Io(_)) => break Ok(()),
                Err(error) => break Err(error),
            }
        };
        let taken = usize::try_from(stream.offset()).unwrap_or(usize::MAX);
        self.received.drain(..taken);
        self.records += records.len() as u64;
        // The good records before an error are delivered first. The next call meets the error again.
        if records.is_empty() {
            outcome?;
        }
        Ok(records)
    }
}

/// The answer of a replica's learn server. It is empty if the replica has nothing to give [XFER-3] [XFER-5].
pub(crate) fn answer(state: &NodeState, files: &Files, request: &Message) -> Vec<u8> {
    let mut bytes = Vec::new();
    if state.serves(request.header()) {
        files.answer_fetch(state, request, &mut bytes, &|_, _| {}).expect("a vector takes all bytes");
    }
    bytes
}

impl World<'_> {
    /// Begins a transfer from the learn port at the address `from`.
    pub(crate) fn fetch(
        &mut self,
        pid: ProcessId,
        fetch: FetchId,
        from: SocketAddr,
        request: &Message,
        kind: FetchKind,
    ) -> Check {
        let request = request.encode().map_err(|error| Violation::new("WIRE-31", error.to_string()))?;
        // The machine may have moved since its last answer. Nobody listens at its old address then.
        let listener = self.network.addresses.find(pid.node, from);
        // Such a transfer only fails, and names the receiver as a placeholder for the source.
        let source = listener.unwrap_or(pid.node);
        self.trace.note(self.now, &[11, pid.node as u64, source as u64], || {
            format!("node {} fetches {kind:?} from {source}", pid.node)
        });
        let Some(process) = self.process(pid) else { return Ok(()) };
        let transfer = Transfer {
            kind,
            request,
            from,
            source,
            had_identity: process.state.set_identity.lock().is_some(),
            server: None,
            received: Vec::new(),
            records: 0,
            pieces_received: 0,
            lost_piece: None,
            silent_since: None,
        };
        if kind == FetchKind::Votes {
            process.last_source = source;
        }
        process.transfers.insert(fetch, transfer);
        let pause = self.rng.millis(0, 30);
        let event =
            if listener.is_some() { Event::Serve(pid, fetch) } else { Event::TransferFails(pid, fetch) };
        self.after(pause, event);
        Ok(())
    }

    /// What a learner must learn from the inputs of a turn, if they consist only of fetched records.
    pub(crate) fn expected_progress(&self, pid: ProcessId, events: &[NodeEvent]) -> Option<ExpectedProgress> {
        let [NodeEvent::Engine(EngineEvent::Fetched { fetch, records }), later_events @ ..] = events else {
            return None;
        };
        if !matches!(later_events, [] | [NodeEvent::Engine(EngineEvent::FetchEnded { .. })]) {
            return None;
        }
        let process = self.nodes[pid.node].process.as_ref()?;
        let status = process.node.status();
        let proved_chosen = records.iter().filter_map(|record| match record {
            Record::Vote(vote) if vote.is_linked() && vote.header().configuration == status.configuration => {
                Some(vote.chosen_before())
            }
            Record::Vote(_) | Record::Prepare(_) | Record::Decision(_) => None,
        });
        let chosen = proved_chosen.max()?;

        // A source that lies, may have forked, or is damaged proves nothing.
        let source = &self.nodes[process.last_source];
        if self.plan.liar.is_some() || self.history_may_fork() || source.disk.has_findable_damage() {
            return None;
        }
        // Up to the checkpoint of the source, a learner may need that checkpoint in place of the log [V7-18].
        let served = source.process.as_ref()?.node.status().log_range;
        if status.accepted.decree <= served.checkpointed_decree {
            return None;
        }
        // With a state on disk, a learner also tries a log that begins among its undecided votes. That log
        // fits only if those were chosen.
        if self.plan.service.stores_state && served.min_decree_in_log > status.passed.next() {
            return None;
        }
        // Without linked votes, a transfer may also end correctly at the learner's newest vote, if its cache
        // has that vote too.
        if !self.checker.history.is_linked_at(status.accepted) {
            return None;
        }
        Some(ExpectedProgress { fetch: *fetch, chosen, accepted: status.accepted })
    }

    /// Checks that a learner accepts what an intact log holds after its checkpoint, because no other source
    /// may be left [V7-18].
    pub(crate) fn check_learned(
        &mut self,
        pid: ProcessId,
        expected: &ExpectedProgress,
        actions: &[Action],
    ) -> Check {
        let gives_up = actions
            .iter()
            .any(|action| matches!(action, Action::CancelFetch(fetch) if *fetch == expected.fetch));
        let Some(process) = self.process(pid) else { return Ok(()) };
        if !gives_up {
            return Ok(());
        }
        let ExpectedProgress { chosen, accepted, .. } = expected;
        let source = process.last_source;
        if process.node.status().accepted == *accepted && accepted.decree < *chosen {
            let text = format!("node {} at {accepted} cannot learn {chosen} from node {source}", pid.node);
            return Err(Violation::new("V7-18", text));
        }
        Ok(())
    }

    /// Copies the checkpoint of `source` for the application of `node`, unless `node` has one that is as
    /// new [XFER-26].
    pub(crate) fn copy_state(&mut self, node: usize, source: usize) -> Check {
        let Some(pid) = self.pid_of(node) else { return Ok(()) };
        if source == node {
            return Ok(());
        }
        let Some(server) = self.pid_of(source) else { return Ok(()) };
        let links = self.links(pid);
        let range = self.process(server).map(|process| process.node.status().log_range);
        let (Some(process), Some(offered)) = (self.process(pid), range) else { return Ok(()) };
        let sources = process.node.checkpoint_sources(links);
        let may_ask =
            sources.peers.contains(&address(source)) && !process.transfers.contains_key(&APPLICATION_FETCH);
        match sources.judge(&offered, &process.files) {
            Offer::Copy(request, CheckpointInfo { decree, size }) if may_ask => {
                let kind = FetchKind::Checkpoint { decree, size, promised: sources.promised };
                self.fetch(pid, APPLICATION_FETCH, address(source), &request, kind)
            }
            Offer::Copy(..) | Offer::Same(_) | Offer::TooOld => Ok(()),
        }
    }

    /// A learn request reaches its server, which sends what it has in pieces.
    pub(crate) fn serve(&mut self, pid: ProcessId, fetch: FetchId) -> Check {
        let Some(process) = self.process(pid) else { return Ok(()) };
        let Some(transfer) = process.transfers.get(&fetch) else { return Ok(()) };
        let source = transfer.source;
        let encoded_request = transfer.request.clone();
        let had_identity = transfer.had_identity;
        let request = Message::decode(&encoded_request)
            .map_err(|error| Violation::new("WIRE-31", error.to_string()))?;
        let is_silent = self.is_transfer_stalled(source, pid.node);
        if self.waits_for_source(pid, fetch, is_silent, Event::Serve(pid, fetch)) {
            return Ok(());
        }
        let Some(server) = self.pid_of(source) else {
            // The source is down. A member of another set at its address must refuse a receiver that knows
            // its own set.
            let other_set_serves =
                self.other_set.as_ref().is_some_and(|other| other.state.serves(request.header()));
            if other_set_serves && had_identity {
                return Err(Violation::new("V7-45", format!("node {} fetches from another set", pid.node)));
            }
            let time_to_refuse = self.rng.millis(0, 30);
            self.after(time_to_refuse, Event::TransferFails(pid, fetch));
            return Ok(());
        };

        self.damage_before_transfer(server, &request);
        let Some(server_process) = self.process(server) else { return Ok(()) };
        let bytes = Bytes::from(answer(&server_process.state, &server_process.files, &request));
        let sends_from_first_byte = !bytes.is_empty() && !bytes.starts_with(RESUME_MARKER);
        if let Message::FetchCheckpoint(header) = &request
            && sends_from_first_byte
        {
            self.note_sent_checkpoint(server, header.decree);
        }
        self.send_in_pieces(pid, fetch, server, &request, &bytes);
        Ok(())
    }

    /// Schedules the pieces of an answer. Before the healing, the stream may end early or stall at one piece.
    fn send_in_pieces(
        &mut self,
        pid: ProcessId,
        fetch: FetchId,
        server: ProcessId,
        request: &Message,
        bytes: &Bytes,
    ) {
        let breaks_off = !self.is_healed() && self.rng.chance(100);
        let sent_len = if breaks_off { self.rng.index(bytes.len() + 1) } else { bytes.len() };
        if let Message::FetchCheckpoint(header) = request
            && let Some(server_process) = self.process(server)
            && sent_len < bytes.len()
        {
            server_process.files.note_sending(header.decree, Sending::Broken);
        }

        let piece_count = 1 + self.rng.index(4);
        let stalls = !self.is_healed() && self.rng.chance(STALLS_PER_MILLE);
        let lost_piece = if stalls { Some(self.rng.index(piece_count)) } else { None };
        if let Some(transfer) = self.process(pid).and_then(|process| process.transfers.get_mut(&fetch)) {
            transfer.server = Some(server);
            transfer.lost_piece = lost_piece;
        }

        let max_pause_millis = if self.is_healed() { 5 } else { self.rng.pick(&[5, 5, 50, 500]) };
        let has_checkpoint = matches!(request, Message::FetchCheckpoint(_)) && !bytes.is_empty();
        let mut arrives_at = if has_checkpoint { self.now + self.plan.copy_takes } else { self.now };
        let mut start = 0;
        for index in 0..piece_count {
            arrives_at = arrives_at + self.rng.millis(0, max_pause_millis) + Duration::from_micros(1);
            let last = index + 1 == piece_count;
            let end = if last { sent_len } else { start + self.rng.index(sent_len - start + 1) };
            let piece = Piece { bytes: bytes.slice(start..end), last, index };
            self.at(arrives_at, Event::Piece(pid, fetch, piece));
            start = end;
        }
    }

    /// Whether nothing of `source` reaches `node` now, not even the refusal of a connection.
    pub(crate) fn is_silent(&self, source: usize, node: usize) -> bool {
        let passes =
            self.network.passes(node, source, self.now) && self.network.passes(source, node, self.now);
        !passes || self.nodes[source].process.as_ref().is_some_and(|process| process.frozen_until > self.now)
    }

    /// Whether `source` is silent, or cannot read the files that it would send.
    fn is_transfer_stalled(&self, source: usize, learner: usize) -> bool {
        self.is_silent(source, learner) || self.nodes[source].conditions.hung_disk_until > self.now
    }

    /// Records a silent source after the healing, because it may cost the majority one receive timeout.
    pub(crate) fn note_silence(&mut self, source: usize, timeout: Duration) {
        if self.is_healed() {
            let longest = self.silent_sources.entry(source).or_default();
            *longest = timeout.max(*longest);
        }
    }

    /// Returns true if the transfer cannot continue now, because it is gone or its source is silent. A silent
    /// source gets `retry` scheduled, until the receive timeout ends the transfer [XFER-53].
    fn waits_for_source(&mut self, pid: ProcessId, fetch: FetchId, is_silent: bool, retry: Event) -> bool {
        let now = self.now;
        let Some(process) = self.process(pid) else { return true };
        let local_time = process.clock.shows(now);
        let timeout = process.node.receive_timeout();
        let Some(transfer) = process.transfers.get_mut(&fetch) else { return true };
        if !is_silent {
            transfer.silent_since = None;
            return false;
        }
        let since = *transfer.silent_since.get_or_insert(local_time);
        let source = transfer.source;
        self.note_silence(source, timeout);
        if local_time.since(since) < timeout {
            self.after(POLL_INTERVAL, retry);
        } else {
            self.trace.note(now, &[41, pid.node as u64], || {
                format!("node {} hears nothing from {source}", pid.node)
            });
            self.give_event(pid, EngineEvent::SourceSilent(fetch));
            self.transfer_fails(pid, fetch);
        }
        true
    }

    /// Receives a piece. Votes go to the engine as they arrive, and a checkpoint is stored at its end.
    pub(crate) fn receive_piece(&mut self, pid: ProcessId, fetch: FetchId, piece: &Piece) -> Check {
        let Some(process) = self.process(pid) else { return Ok(()) };
        let Some(transfer) = process.transfers.get_mut(&fetch) else { return Ok(()) };
        let retry = Event::Piece(pid, fetch, piece.clone());
        if piece.index > transfer.pieces_received {
            // An earlier piece was postponed, and a stream keeps its order.
            self.after(POLL_INTERVAL, retry);
            return Ok(());
        }
        let source = transfer.source;
        let server = transfer.server;
        let is_lost = transfer.lost_piece == Some(piece.index);
        let is_silent = is_lost || self.is_transfer_stalled(source, pid.node);
        if self.waits_for_source(pid, fetch, is_silent, retry) {
            return Ok(());
        }
        let has_server_ended = self.pid_of(source) != server;
        if has_server_ended {
            self.transfer_fails(pid, fetch);
            return Ok(());
        }
        let Some(process) = self.process(pid) else { return Ok(()) };
        let Some(transfer) = process.transfers.get_mut(&fetch) else { return Ok(()) };
        transfer.pieces_received += 1;
        transfer.received.extend_from_slice(&piece.bytes);
        match transfer.kind {
            FetchKind::Votes => {
                let records = match transfer.take_records() {
                    Ok(records) => records,
                    Err(error) => {
                        let text = format!("stream of node {source}: {error}");
                        return Err(Violation::new("XFER-22", text));
                    }
                };
                let empty = transfer.records == 0 && transfer.received.is_empty();
                if piece.last {
                    process.transfers.remove(&fetch);
                    self.counts.learned += u64::from(!empty);
                }
                if !records.is_empty() {
                    self.give_event(pid, EngineEvent::Fetched { fetch, records });
                }
                if piece.last {
                    let outcome = FetchOutcome::VotesEnded { empty };
                    self.give_event(pid, EngineEvent::FetchEnded { fetch, outcome });
                }
                Ok(())
            }
            FetchKind::Checkpoint { .. } if piece.last => self.store_checkpoint(pid, fetch),
            FetchKind::Checkpoint { .. } => Ok(()),
        }
    }

    /// Stores a copied checkpoint after its last piece has arrived. The bytes may be incomplete.
    fn store_checkpoint(&mut self, pid: ProcessId, fetch: FetchId) -> Check {
        let is_disk_faulty = self.disk_is_faulty(pid.node);
        self.nodes[pid.node].disk.set_now(self.now.since(Instant(0)));
        let Some(process) = self.process(pid) else { return Ok(()) };
        let Some(transfer) = process.transfers.remove(&fetch) else { return Ok(()) };
        let is_resumed = transfer.received.starts_with(RESUME_MARKER);
        let may_fail_to_write = is_disk_faulty || is_resumed;
        let outcome = match write_checkpoint(process, fetch, &transfer) {
            Ok(CheckpointInfo { decree, size }) => {
                self.counts.copied += 1;
                self.verify_checkpoint(pid, decree)?;
                FetchOutcome::CheckpointCopied { decree, size }
            }
            Err(PublishError::Io(error)) if !may_fail_to_write => {
                return Err(Violation::new("XFER-23", format!("node {} copies: {error}", pid.node)));
            }
            Err(_) => FetchOutcome::CheckpointFailed,
        };
        self.trace
            .note(self.now, &[12, pid.node as u64], || format!("node {} copies: {outcome:?}", pid.node));
        self.end_fetch(pid, fetch, outcome);
        Ok(())
    }

    /// Reports the outcome to the engine. A copy for the application instead installs its checkpoint, if it
    /// succeeded [XFER-27].
    fn end_fetch(&mut self, pid: ProcessId, fetch: FetchId, outcome: FetchOutcome) {
        if fetch != APPLICATION_FETCH {
            self.give_event(pid, EngineEvent::FetchEnded { fetch, outcome });
        } else if let FetchOutcome::CheckpointCopied { decree, size } = outcome {
            self.counts.installed += 1;
            self.command(pid, Command::InstallCheckpoint(CheckpointInfo { decree, size }));
        }
    }

    pub(crate) fn transfer_fails(&mut self, pid: ProcessId, fetch: FetchId) {
        let Some(process) = self.process(pid) else { return };
        let Some(transfer) = process.transfers.remove(&fetch) else { return };
        let outcome = match transfer.kind {
            FetchKind::Votes => FetchOutcome::VotesEnded { empty: false },
            FetchKind::Checkpoint { .. } => FetchOutcome::CheckpointFailed,
        };
        self.end_fetch(pid, fetch, outcome);
    }
}

fn write_checkpoint(
    process: &mut Process,
    fetch: FetchId,
    transfer: &Transfer,
) -> Result<CheckpointInfo, PublishError> {
    let FetchKind::Checkpoint { decree, size, promised } = transfer.kind else {
        return Err(PublishError::Io(std::io::Error::other("no checkpoint was asked for")));
    };
    let is_fetch_of_our_engine = fetch != APPLICATION_FETCH && !process.node.is_legacy();
    let source_address = if is_fetch_of_our_engine { Some(transfer.from) } else { None };
    process.files.copy_from(source_address, (decree, size, promised), &mut &transfer.received[..])
}
