//! The log and the application of an openraft node. As for raft, entries are read from memory and written to
//! a [`Wal`].

use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard};

use futures_util::{Stream, TryStreamExt as _};
use openraft::storage::{EntryResponder, IOFlushed, RaftLogStorage, RaftStateMachine};
use openraft::type_config::alias::{
    EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf, VoteOf,
};
use openraft::{EntryPayload, LogState, RaftLogReader, RaftSnapshotBuilder, StoredMembership};
use tokio::sync::oneshot;

use super::Types;
use crate::wal::Wal;

/// What the thread of the log makes durable.
enum Write {
    /// The entries from the first index to before the second.
    Entries(usize, usize, IOFlushed<Types>),
    Vote(VoteOf<Types>, oneshot::Sender<()>),
}

type Entries = Arc<Mutex<Vec<EntryOf<Types>>>>;

#[derive(Clone)]
pub struct Log {
    /// All entries. An entry's log index is its index here.
    entries: Entries,
    vote: Arc<Mutex<Option<VoteOf<Types>>>>,
    /// To the thread that syncs, so that the tasks of the node continue meanwhile.
    writes: Sender<Write>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("nobody panics here")
}

/// All writes that wait share one sync.
fn write_all(mut wal: Wal, entries: &Entries, writes: &Receiver<Write>) -> io::Result<()> {
    while let Ok(first) = writes.recv() {
        let waiting: Vec<Write> = std::iter::once(first).chain(writes.try_iter()).collect();
        for write in &waiting {
            match write {
                Write::Entries(from, to, _) => {
                    for entry in &lock(entries)[*from..*to] {
                        let bytes = if let EntryPayload::Normal(command) = &entry.payload {
                            &command.0[..]
                        } else {
                            &[]
                        };
                        wal.record(0, [entry.log_id.index, entry.log_id.leader_id.term], bytes);
                    }
                }
                Write::Vote(vote, _) => {
                    wal.record(1, [vote.leader_id.term, vote.leader_id.node_id], &[vote.committed.into()])
                }
            }
        }
        wal.sync()?;
        for write in waiting {
            match write {
                Write::Entries(.., flushed) => flushed.io_completed(Ok(())),
                // The node may have ended.
                Write::Vote(_, saved) => drop(saved.send(())),
            }
        }
    }
    Ok(())
}

impl Log {
    pub fn new(wal: Wal) -> Log {
        let (entries, (writes, wanted)) = (Entries::default(), channel());
        let written = Arc::clone(&entries);
        std::thread::spawn(move || write_all(wal, &written, &wanted).expect("the log can be written"));
        Log { entries, vote: Arc::default(), writes }
    }

    fn write(&self, write: Write) -> io::Result<()> {
        self.writes.send(write).map_err(|_| io::Error::other("the log has failed"))
    }
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R>(&mut self, range: R) -> io::Result<Vec<EntryOf<Types>>>
    where
        R: RangeBounds<u64> + Clone + Debug + Send,
    {
        let range = (range.start_bound().map(|at| *at as usize), range.end_bound().map(|at| *at as usize));
        Ok(lock(&self.entries).get(range).unwrap_or_default().to_vec())
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<Types>>> {
        Ok(*lock(&self.vote))
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Log;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let last_log_id = lock(&self.entries).last().map(|entry| entry.log_id);
        Ok(LogState { last_purged_log_id: None, last_log_id })
    }

    async fn get_log_reader(&mut self) -> Log {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types>) -> io::Result<()> {
        *lock(&self.vote) = Some(*vote);
        let (saved, is_saved) = oneshot::channel();
        self.write(Write::Vote(*vote, saved))?;
        is_saved.await.map_err(io::Error::other)
    }

    async fn append<I>(&mut self, more: I, flushed: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = EntryOf<Types>> + Send,
    {
        let mut entries = lock(&self.entries);
        let from = entries.len();
        entries.extend(more);
        let write = Write::Entries(from, entries.len(), flushed);
        drop(entries);
        self.write(write)
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<Types>>) -> io::Result<()> {
        lock(&self.entries).truncate(last.map_or(0, |last| last.index as usize + 1));
        Ok(())
    }

    async fn purge(&mut self, _through: LogIdOf<Types>) -> io::Result<()> {
        unreachable!("snapshots are off")
    }
}

/// Counts the commands, and answers with the count.
#[derive(Clone, Default)]
pub struct Counter {
    pub count: Arc<AtomicU64>,
    applied: Option<LogIdOf<Types>>,
    members: StoredMembershipOf<Types>,
}

impl RaftStateMachine<Types> for Counter {
    type SnapshotData = ();
    type SnapshotBuilder = Counter;

    async fn applied_state(&mut self) -> io::Result<(Option<LogIdOf<Types>>, StoredMembershipOf<Types>)> {
        Ok((self.applied, self.members.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        while let Some((entry, caller)) = entries.try_next().await? {
            self.applied = Some(entry.log_id);
            if let EntryPayload::Membership(members) = entry.payload {
                self.members = StoredMembership::new(self.applied, members);
            }
            let count = self.count.fetch_add(1, Ordering::Release) + 1;
            caller.into_iter().for_each(|caller| caller.send(count));
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Counter {
        self.clone()
    }

    async fn install_snapshot(&mut self, _: &SnapshotMetaOf<Types>, (): ()) -> io::Result<()> {
        unreachable!("snapshots are off")
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<Types, ()>>> {
        Ok(None)
    }
}

impl RaftSnapshotBuilder<Types> for Counter {
    type SnapshotData = ();

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types, ()>> {
        unreachable!("snapshots are off")
    }
}
