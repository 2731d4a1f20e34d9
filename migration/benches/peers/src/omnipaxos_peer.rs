//! omnipaxos 0.2, with its memory storage backed by a write-ahead log with fdatasync.
//!
//! Its own persistent storage is RocksDB with one sync per call. Here all writes of a turn share
//! one sync, which is equally safe and faster. The leader sends before that sync, as those of raft
//! and rsl do.

use std::cell::RefCell;
use std::error::Error;
use std::rc::Rc;
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use omnipaxos::ballot_leader_election::Ballot;
use omnipaxos::storage::{Entry, NoSnapshot, StopSign, Storage, StorageOp, StorageResult};
use omnipaxos::{ClusterConfig, OmniPaxos, ServerConfig};
use omnipaxos_storage::memory_storage::MemoryStorage;

use crate::mesh::{Input, Mesh, NODES};
use crate::wal::Wal;

const TICK: Duration = Duration::from_millis(10);

#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
struct Request(#[serde(with = "serde_bytes")] Vec<u8>);

impl Entry for Request {
    type Snapshot = NoSnapshot;
}

/// Runs one node until the first node stops.
pub fn run(mut mesh: Mesh, wal: Wal, acknowledged: &Sender<usize>) -> Result<(), Box<dyn Error>> {
    let wal = Rc::new(RefCell::new(wal));
    let storage = Durable { memory: MemoryStorage::default(), wal: Rc::clone(&wal) };
    let cluster = ClusterConfig { configuration_id: 1, nodes: (1..=NODES).collect(), flexible_quorum: None };
    // Make node 1 the leader.
    let server = ServerConfig {
        pid: mesh.id,
        election_tick_timeout: 10,
        leader_priority: if mesh.id == 1 { 10 } else { 0 },
        ..ServerConfig::default()
    };
    let mut paxos: OmniPaxos<Request, Durable> = cluster.build_for_server(server, storage)?;
    let (mut ticked, mut early, mut out, mut decided) = (Instant::now(), Vec::new(), Vec::new(), 0);
    let mut heard = Vec::new();
    while mesh.wait(TICK, &mut heard)? {
        for input in heard.drain(..) {
            match input {
                // Requests are buffered until this node is the leader.
                Input::Request(request) => early.push(request),
                Input::Read(_) => return Err("reads are not measured here".into()),
                Input::Message(message) => paxos.handle_incoming(postcard::from_bytes(&message)?),
            }
        }
        let leads = paxos.get_current_leader() == Some((mesh.id, true));
        if leads {
            for request in early.drain(..) {
                paxos.append(Request(request)).map_err(|error| format!("{error:?}"))?;
            }
        }
        if ticked.elapsed() >= TICK {
            ticked = Instant::now();
            paxos.tick();
        }
        paxos.take_outgoing_messages(&mut out);
        // The leader counts its own entries only when an answer arrives, which is after the sync
        // below. Every other message promises something about the disk.
        if !leads {
            wal.borrow_mut().sync()?;
        }
        for message in out.drain(..) {
            mesh.say(message.get_receiver(), &postcard::to_vec(&message)?);
        }
        mesh.flush()?;
        let now = paxos.get_decided_idx();
        if leads && now > decided {
            let entries = paxos.read_decided_suffix(decided).map_or(0, |entries| entries.len());
            mesh.acknowledge(entries, acknowledged);
        }
        decided = now;
        wal.borrow_mut().sync()?;
    }
    Ok(())
}

/// The memory storage, plus a log record for every change that must be durable.
struct Durable {
    memory: MemoryStorage<Request>,
    wal: Rc<RefCell<Wal>>,
}

impl Durable {
    fn log(&self, from: usize, entries: &[Request]) {
        let mut wal = self.wal.borrow_mut();
        for (place, entry) in entries.iter().enumerate() {
            wal.record(0, [(from + place) as u64, 0], &entry.0);
        }
    }

    fn ballot(&self, kind: u8, ballot: Ballot) {
        self.wal.borrow_mut().record(kind, [u64::from(ballot.n), ballot.pid], &[]);
    }
}

impl Storage<Request> for Durable {
    fn write_atomically(&mut self, ops: Vec<StorageOp<Request>>) -> StorageResult<()> {
        for op in ops {
            match op {
                StorageOp::AppendEntry(entry) => self.append_entry(entry)?,
                StorageOp::AppendEntries(entries) => self.append_entries(entries)?,
                StorageOp::AppendOnPrefix(from, entries) => self.append_on_prefix(from, entries)?,
                StorageOp::SetPromise(ballot) => self.set_promise(ballot)?,
                StorageOp::SetDecidedIndex(index) => self.set_decided_idx(index)?,
                StorageOp::SetAcceptedRound(ballot) => self.set_accepted_round(ballot)?,
                StorageOp::SetCompactedIdx(index) => self.set_compacted_idx(index)?,
                StorageOp::Trim(index) => self.trim(index)?,
                StorageOp::SetStopsign(sign) => self.set_stopsign(sign)?,
                StorageOp::SetSnapshot(snapshot) => self.set_snapshot(snapshot)?,
            }
        }
        Ok(())
    }

    fn append_entry(&mut self, entry: Request) -> StorageResult<()> {
        self.log(self.memory.get_log_len()?, std::slice::from_ref(&entry));
        self.memory.append_entry(entry)
    }

    fn append_entries(&mut self, entries: Vec<Request>) -> StorageResult<()> {
        self.log(self.memory.get_log_len()?, &entries);
        self.memory.append_entries(entries)
    }

    fn append_on_prefix(&mut self, from: usize, entries: Vec<Request>) -> StorageResult<()> {
        self.log(from, &entries);
        self.memory.append_on_prefix(from, entries)
    }

    fn set_promise(&mut self, ballot: Ballot) -> StorageResult<()> {
        self.ballot(1, ballot);
        self.memory.set_promise(ballot)
    }

    fn set_decided_idx(&mut self, index: usize) -> StorageResult<()> {
        // The decided index can be recovered from the other nodes, so it is not logged.
        self.memory.set_decided_idx(index)
    }

    fn get_decided_idx(&self) -> StorageResult<usize> {
        self.memory.get_decided_idx()
    }

    fn set_accepted_round(&mut self, ballot: Ballot) -> StorageResult<()> {
        self.ballot(2, ballot);
        self.memory.set_accepted_round(ballot)
    }

    fn get_accepted_round(&self) -> StorageResult<Option<Ballot>> {
        self.memory.get_accepted_round()
    }

    fn get_entries(&self, from: usize, to: usize) -> StorageResult<Vec<Request>> {
        self.memory.get_entries(from, to)
    }

    fn get_log_len(&self) -> StorageResult<usize> {
        self.memory.get_log_len()
    }

    fn get_suffix(&self, from: usize) -> StorageResult<Vec<Request>> {
        self.memory.get_suffix(from)
    }

    fn get_promise(&self) -> StorageResult<Option<Ballot>> {
        self.memory.get_promise()
    }

    fn set_stopsign(&mut self, sign: Option<StopSign>) -> StorageResult<()> {
        self.memory.set_stopsign(sign)
    }

    fn get_stopsign(&self) -> StorageResult<Option<StopSign>> {
        self.memory.get_stopsign()
    }

    fn trim(&mut self, index: usize) -> StorageResult<()> {
        self.memory.trim(index)
    }

    fn set_compacted_idx(&mut self, index: usize) -> StorageResult<()> {
        self.memory.set_compacted_idx(index)
    }

    fn get_compacted_idx(&self) -> StorageResult<usize> {
        self.memory.get_compacted_idx()
    }

    fn set_snapshot(&mut self, snapshot: Option<NoSnapshot>) -> StorageResult<()> {
        self.memory.set_snapshot(snapshot)
    }

    fn get_snapshot(&self) -> StorageResult<Option<NoSnapshot>> {
        self.memory.get_snapshot()
    }
}
