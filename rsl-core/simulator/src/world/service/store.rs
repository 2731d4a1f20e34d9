//! The database of an application with a state on disk. It is no more durable than the contract demands.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};

use rsl_core_node::replicated::{self, Notes};

use super::application::Data;
use super::lock;
use crate::rng::Rng;

/// A state, and the notes that were written with it.
#[derive(Clone, Debug, Default)]
struct Transaction {
    data: Data,
    notes: BTreeMap<u32, Vec<u8>>,
}

/// A planned failure of the store. The numbers say how many more writes succeed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Fuse {
    #[default]
    Off,
    AwaitsLoad(u64),
    Burning(u64),
    Blown,
}

#[derive(Clone, Debug, Default)]
struct Database {
    /// All durable transactions as one.
    durable: Transaction,
    unsynced: Vec<Transaction>,
    fuse: Fuse,
}

impl Database {
    fn flush(&mut self) {
        for Transaction { data, notes } in self.unsynced.drain(..) {
            self.durable.data = data;
            self.durable.notes.extend(notes);
        }
    }
}

/// A handle of a database that outlives the process. Each transaction is a write, and so is each flush.
#[derive(Clone, Debug, Default)]
pub(crate) struct Store(Arc<Mutex<Database>>);

impl Store {
    /// The number of writes in a load: the application's three transactions, the notes, and their flush.
    pub(crate) const LOAD_WRITES: u64 = 5;

    /// Loses any number of the newest transactions that were not synced, and restarts.
    pub(crate) fn crash(&self, rng: &mut Rng) {
        self.restart();
        let mut database = lock(&self.0);
        let kept = rng.index(database.unsynced.len() + 1);
        database.unsynced.truncate(kept);
        database.flush();
    }

    /// Restarts the process without losing unsynced transactions. A failed store works again, and a planned
    /// failure stays planned.
    pub(crate) fn restart(&self) {
        if self.has_died() {
            lock(&self.0).fuse = Fuse::Off;
        }
    }

    /// Deletes the state and the notes, while no service runs on them.
    pub(crate) fn wipe(&self) {
        let mut database = lock(&self.0);
        *database = Database { fuse: database.fuse, ..Database::default() };
    }

    /// Another store with the same contents.
    pub(crate) fn duplicate(&self) -> Store {
        Store(Arc::new(Mutex::new(Database { fuse: Fuse::Off, ..lock(&self.0).clone() })))
    }

    /// Lets this many writes succeed. The next write fails, and so does every operation from then until the
    /// restart.
    pub(crate) fn die_after(&self, writes: u64) {
        self.set_fuse(Fuse::Burning(writes));
    }

    /// Like [`die_after`](Self::die_after), counted from the next `load` of the application.
    pub(crate) fn die_in_load(&self, writes: u64) {
        self.set_fuse(Fuse::AwaitsLoad(writes));
    }

    /// Cancels a planned failure that has not happened yet.
    pub(crate) fn cancel_failure(&self) {
        self.set_fuse(Fuse::Off);
    }

    fn set_fuse(&self, fuse: Fuse) {
        if !self.has_died() {
            lock(&self.0).fuse = fuse;
        }
    }

    pub(crate) fn has_died(&self) -> bool {
        lock(&self.0).fuse == Fuse::Blown
    }

    /// Whether the store is spoiled, or a crash could make it so.
    pub(crate) fn is_spoiled(&self) -> bool {
        let database = lock(&self.0);
        database.unsynced.iter().chain([&database.durable]).any(|transaction| transaction.data.is_spoiled)
    }

    pub(super) fn is_synced(&self) -> bool {
        lock(&self.0).unsynced.is_empty()
    }

    pub(super) fn data(&self) -> Data {
        let database = lock(&self.0);
        database.unsynced.last().unwrap_or(&database.durable).data.clone()
    }

    pub(super) fn begin_load(&self) {
        let fuse = &mut lock(&self.0).fuse;
        if let Fuse::AwaitsLoad(writes) = *fuse {
            *fuse = Fuse::Burning(writes);
        }
    }

    pub(super) fn check(&self) -> io::Result<()> {
        if self.has_died() { Err(io::Error::other("the store has died")) } else { Ok(()) }
    }

    fn write(&self, write: impl FnOnce(&mut Database)) -> io::Result<()> {
        let fuse = lock(&self.0).fuse;
        if let Fuse::Burning(writes) = fuse {
            self.set_fuse(if writes == 0 { Fuse::Blown } else { Fuse::Burning(writes - 1) });
        }
        self.check()?;
        write(&mut lock(&self.0));
        Ok(())
    }

    pub(super) fn commit(&self, data: Data, notes: Notes) -> io::Result<()> {
        self.write(|database| {
            database.unsynced.push(Transaction { data, notes: notes.into_iter().collect() })
        })
    }
}

impl replicated::Store for Store {
    fn sync(&mut self, notes: Notes) -> io::Result<()> {
        self.commit(self.data(), notes)?;
        self.write(Database::flush)
    }

    fn note(&self, key: u32) -> io::Result<Option<Vec<u8>>> {
        self.check()?;
        let database = lock(&self.0);
        let mut newest_first = database.unsynced.iter().rev().chain([&database.durable]);
        Ok(newest_first.find_map(|transaction| transaction.notes.get(&key)).cloned())
    }
}
