//! raft 0.7 with a write-ahead log and fdatasync under each node.

use std::collections::VecDeque;
use std::error::Error;
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use protobuf::Message as _;
use raft::eraftpb::{ConfState, Entry, Message};
use raft::storage::MemStorage;
use raft::{Config, RawNode, ReadOnlyOption, ReadState, StateRole};
use tokio::sync::oneshot;

use crate::mesh::{Input, Mesh, NODES};
use crate::wal::Wal;

const TICK: Duration = Duration::from_millis(50);
/// The number of applied entries kept in memory.
const KEPT: u64 = 20_000;

struct Node {
    raft: RawNode<MemStorage>,
    wal: Wal,
    mesh: Mesh,
    acknowledged: Sender<usize>,
    applied: u64,
    /// The reads that have arrived since the last round of heartbeats.
    readers: Readers,
    /// The reads that wait for each round, oldest first.
    rounds: VecDeque<Readers>,
    /// The number of rounds started. It gives each round a unique context.
    begun: u64,
}

type Readers = Vec<oneshot::Sender<u64>>;

/// Runs one node until the first node stops.
pub fn run(mesh: Mesh, wal: Wal, acknowledged: Sender<usize>) -> Result<(), Box<dyn Error>> {
    let config = Config {
        id: mesh.id,
        election_tick: 20,
        heartbeat_tick: 2,
        max_size_per_msg: 8 << 20,
        max_inflight_msgs: 256,
        // Its authors advise both: one message for all entries of a turn, and none for a commit alone.
        batch_append: true,
        skip_bcast_commit: true,
        read_only_option: ReadOnlyOption::Safe,
        ..Config::default()
    };
    let storage = MemStorage::new_with_conf_state(ConfState::from(((1..=NODES).collect::<Vec<_>>(), vec![])));
    let logger = slog::Logger::root(slog::Discard, slog::o!());
    let mut raft = RawNode::new(&config, storage, &logger)?;
    if mesh.id == 1 {
        raft.campaign()?;
    }
    let (readers, rounds) = (Vec::new(), VecDeque::new());
    Node { raft, wal, mesh, acknowledged, applied: 0, readers, rounds, begun: 0 }.run()
}

impl Node {
    fn run(mut self) -> Result<(), Box<dyn Error>> {
        let (mut ticked, mut early, mut heard) = (Instant::now(), Vec::new(), Vec::new());
        while self.mesh.wait(TICK, &mut heard)? {
            for input in heard.drain(..) {
                match input {
                    // Proposals are buffered until this node is the leader.
                    Input::Request(request) => early.push(request),
                    Input::Read(reader) => self.readers.push(reader),
                    // Ignore errors, such as a message from an older term.
                    Input::Message(message) => drop(self.raft.step(Message::parse_from_bytes(&message)?)),
                }
            }
            if self.raft.raft.state == StateRole::Leader {
                for request in early.drain(..) {
                    self.raft.propose(vec![], request)?;
                }
                self.confirm_reads();
            } else {
                // raft has dropped these reads. Their callers get an error.
                self.rounds.clear();
            }
            if ticked.elapsed() >= TICK {
                ticked = Instant::now();
                self.raft.tick();
            }
            self.ready()?;
        }
        Ok(())
    }

    /// Starts one round of heartbeats for all reads that have arrived since the last turn.
    fn confirm_reads(&mut self) {
        // raft drops the reads of a leader that has committed nothing in its term.
        if self.readers.is_empty() || !self.raft.raft.commit_to_current_term() {
            return;
        }
        self.begun += 1;
        self.raft.read_index(self.begun.to_le_bytes().to_vec());
        self.rounds.push_back(std::mem::take(&mut self.readers));
    }

    /// Answers the reads of the oldest rounds. Everything that was committed when a round started
    /// has been applied by now.
    fn answer_reads(&mut self, confirmed: &[ReadState]) {
        for state in confirmed {
            assert!(state.index <= self.applied, "the index of a read is not applied");
            for reader in self.rounds.pop_front().into_iter().flatten() {
                // The client may have stopped.
                let _ = reader.send(self.applied);
            }
        }
    }

    /// Sends, persists and applies what is ready.
    fn ready(&mut self) -> Result<(), Box<dyn Error>> {
        if !self.raft.has_ready() {
            return Ok(());
        }
        let mut ready = self.raft.ready();
        let confirmed = ready.take_read_states();
        self.send(ready.take_messages())?;
        self.apply(ready.take_committed_entries());
        let store = self.raft.mut_store().clone();
        for entry in ready.entries() {
            self.wal.record(0, [entry.index, entry.term], &entry.data);
        }
        store.wl().append(ready.entries())?;
        if let Some(state) = ready.hs() {
            self.wal.record(1, [state.term, state.vote], &state.commit.to_le_bytes());
            store.wl().set_hardstate(state.clone());
        }
        if ready.must_sync() {
            self.wal.sync()?;
        }
        self.send(ready.take_persisted_messages())?;
        let mut light = self.raft.advance(ready);
        if let Some(commit) = light.commit_index() {
            store.wl().mut_hard_state().set_commit(commit);
        }
        self.send(light.take_messages())?;
        self.apply(light.take_committed_entries());
        self.raft.advance_apply();
        self.answer_reads(&confirmed);
        if self.applied > 2 * KEPT && self.applied.is_multiple_of(KEPT) {
            store.wl().compact(self.applied - KEPT)?;
        }
        Ok(())
    }

    /// Sends immediately, so that the leader's entries are in flight while it writes its own log.
    fn send(&mut self, messages: Vec<Message>) -> Result<(), Box<dyn Error>> {
        for message in messages {
            self.mesh.say(message.to, &message.write_to_bytes()?);
        }
        Ok(self.mesh.flush()?)
    }

    fn apply(&mut self, entries: Vec<Entry>) {
        let Some(last) = entries.last() else { return };
        self.applied = last.index;
        let requests = entries.iter().filter(|entry| !entry.data.is_empty()).count();
        if self.raft.raft.state == StateRole::Leader && requests > 0 {
            self.mesh.acknowledge(requests, &self.acknowledged);
        }
    }
}
