//! The log and the application of an openraft node. As for raft, entries are read from memory and written to a [`Wal`].

use std::fmt::Debug;
use std::io::Cursor;
use std::ops::RangeBounds;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard};

use openraft::storage::{LogFlushed, RaftLogStorage, RaftStateMachine};
use openraft::{
    EmptyNode, Entry, EntryPayload, LogId, LogState, RaftLogReader, RaftSnapshotBuilder, Snapshot,
    SnapshotMeta, StorageIOError, StoredMembership, Vote,
};

use super::Types;
use crate::wal::Wal;

type Stored<T> = Result<T, openraft::StorageError<u64>>;

#[derive(Clone)]
pub struct Log {
    /// By their index.
    entries: Arc<Mutex<Vec<Entry<Types>>>>,
    vote: Option<Vote<u64>>,
    wal: Arc<Mutex<Wal>>,
    /// To the thread that syncs, so that the tasks of the node continue meanwhile.
    syncs: Sender<LogFlushed<Types>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("nobody panics here")
}

impl Log {
    pub fn new(wal: Wal) -> Log {
        let (wal, (syncs, wanted)) = (Arc::new(Mutex::new(wal)), channel::<LogFlushed<Types>>());
        let synced = Arc::clone(&wal);
        std::thread::spawn(move || {
            for flushed in wanted {
                let result = lock(&synced).sync();
                flushed.log_io_completed(result);
            }
        });
        Log { entries: Arc::default(), vote: None, wal, syncs }
    }
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R>(&mut self, range: R) -> Stored<Vec<Entry<Types>>>
    where
        R: RangeBounds<u64> + Clone + Debug + Send,
    {
        let range = (range.start_bound().map(|at| *at as usize), range.end_bound().map(|at| *at as usize));
        Ok(lock(&self.entries).get(range).unwrap_or_default().to_vec())
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Log;

    async fn get_log_state(&mut self) -> Stored<LogState<Types>> {
        let last_log_id = lock(&self.entries).last().map(|entry| entry.log_id);
        Ok(LogState { last_purged_log_id: None, last_log_id })
    }

    async fn get_log_reader(&mut self) -> Log {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote<u64>) -> Stored<()> {
        self.vote = Some(*vote);
        let mut wal = lock(&self.wal);
        wal.record(1, [vote.leader_id.term, vote.leader_id.node_id], &[vote.committed.into()]);
        Ok(wal.sync().map_err(|error| StorageIOError::write_vote(&error))?)
    }

    async fn read_vote(&mut self) -> Stored<Option<Vote<u64>>> {
        Ok(self.vote)
    }

    async fn append<I>(&mut self, entries: I, flushed: LogFlushed<Types>) -> Stored<()>
    where
        I: IntoIterator<Item = Entry<Types>> + Send,
    {
        for entry in entries {
            let bytes = if let EntryPayload::Normal(bytes) = &entry.payload { &bytes[..] } else { &[] };
            lock(&self.wal).record(0, [entry.log_id.index, entry.log_id.leader_id.term], bytes);
            lock(&self.entries).push(entry);
        }
        self.syncs.send(flushed).expect("the thread ends after the log");
        Ok(())
    }

    async fn truncate(&mut self, from: LogId<u64>) -> Stored<()> {
        lock(&self.entries).truncate(from.index as usize);
        Ok(())
    }

    async fn purge(&mut self, _through: LogId<u64>) -> Stored<()> {
        unreachable!("snapshots are off")
    }
}

/// Counts the commands, and answers with the count.
#[derive(Clone, Default)]
pub struct Counter {
    pub count: Arc<AtomicU64>,
    applied: Option<LogId<u64>>,
    members: StoredMembership<u64, EmptyNode>,
}

impl RaftStateMachine<Types> for Counter {
    type SnapshotBuilder = Counter;

    async fn applied_state(&mut self) -> Stored<(Option<LogId<u64>>, StoredMembership<u64, EmptyNode>)> {
        Ok((self.applied, self.members.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Stored<Vec<u64>>
    where
        I: IntoIterator<Item = Entry<Types>> + Send,
    {
        let apply = |entry: Entry<Types>| {
            self.applied = Some(entry.log_id);
            if let EntryPayload::Membership(members) = entry.payload {
                self.members = StoredMembership::new(self.applied, members);
            }
            self.count.fetch_add(1, Ordering::Release) + 1
        };
        Ok(entries.into_iter().map(apply).collect())
    }

    async fn get_snapshot_builder(&mut self) -> Counter {
        self.clone()
    }

    async fn begin_receiving_snapshot(&mut self) -> Stored<Box<Cursor<Vec<u8>>>> {
        unreachable!("snapshots are off")
    }

    async fn install_snapshot(
        &mut self,
        _: &SnapshotMeta<u64, EmptyNode>,
        _: Box<Cursor<Vec<u8>>>,
    ) -> Stored<()> {
        unreachable!("snapshots are off")
    }

    async fn get_current_snapshot(&mut self) -> Stored<Option<Snapshot<Types>>> {
        Ok(None)
    }
}

impl RaftSnapshotBuilder<Types> for Counter {
    async fn build_snapshot(&mut self) -> Stored<Snapshot<Types>> {
        unreachable!("snapshots are off")
    }
}
