//! The replicated application: a sum for each key, in memory or on disk.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::time::Duration;

use rsl_core::replicated::{
    Application, Batch, Codec, DiskApplication, Notes, OnDisk, Replicable, Replicated, Settings, Snapshot,
    StoreResult,
};

pub(crate) const KEYS: u8 = 4;
/// What a command takes. The replay of a restart then lasts long enough for calls to meet it.
const WORK: Duration = Duration::from_micros(300);

/// Adds to a sum. Each write has another amount, so that a sum shows which writes it contains, and how often.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Add {
    pub(crate) key: u8,
    pub(crate) amount: u64,
    /// Bytes that only fill the log.
    pub(crate) padding: usize,
}

impl Codec for Add {
    fn encode(&self, into: &mut dyn Write) -> io::Result<()> {
        into.write_all(&[self.key])?;
        self.amount.encode(into)?;
        into.write_all(&vec![0; self.padding])
    }

    fn decode(bytes: &[u8]) -> io::Result<Add> {
        let ([key, amount @ ..], padding) =
            bytes.split_first_chunk::<9>().ok_or(io::ErrorKind::InvalidData)?;
        Ok(Add { key: *key, amount: u64::decode(amount)?, padding: padding.len() })
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Store([u64; KEYS as usize]);

impl Store {
    pub(crate) fn get(&self, key: u8) -> u64 {
        self.0[usize::from(key)]
    }
}

impl Application for Store {
    type Command = Add;
    /// The sum before.
    type Answer = u64;

    fn apply(&mut self, Add { key, amount, .. }: Add) -> u64 {
        std::thread::sleep(WORK);
        let before = self.get(key);
        self.0[usize::from(key)] += amount;
        before
    }

    fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        self.0.iter().try_for_each(|sum| sum.encode(into))
    }

    fn load(&mut self, from: &mut dyn Read) -> io::Result<()> {
        for sum in &mut self.0 {
            let mut bytes = [0; 8];
            from.read_exact(&mut bytes)?;
            *sum = u64::from_le_bytes(bytes);
        }
        Ok(())
    }
}

/// The sums and the notes in a file that only `sync` writes. So the end of a member is a loss of power for
/// its store.
pub(crate) struct DiskStore {
    file: PathBuf,
    sums: Store,
    notes: BTreeMap<u32, Vec<u8>>,
}

impl DiskStore {
    pub(crate) fn open(file: PathBuf) -> DiskStore {
        let read = |bytes: Vec<u8>| serde_json::from_slice(&bytes).unwrap();
        let (sums, notes) = std::fs::read(&file).map(read).unwrap_or_default();
        DiskStore { file, sums: Store(sums), notes }
    }

    pub(crate) const fn sums(&self) -> &Store {
        &self.sums
    }
}

impl DiskApplication for DiskStore {
    type Command = Add;
    type Answer = u64;

    fn apply(&mut self, batch: Batch<'_, Add, u64>) -> StoreResult<()> {
        self.notes.extend(batch.run(|add, _| StoreResult::Ok(self.sums.apply(add)))?);
        Ok(())
    }

    fn sync(&mut self, notes: Notes) -> StoreResult<()> {
        self.notes.extend(notes);
        Ok(std::fs::write(&self.file, serde_json::to_vec(&(self.sums.0, &self.notes))?)?)
    }

    fn note(&self, key: u32) -> StoreResult<Option<Vec<u8>>> {
        Ok(self.notes.get(&key).cloned())
    }

    fn snapshot(&self) -> StoreResult<Snapshot> {
        let sums = self.sums.clone();
        Ok(Box::new(move |into| sums.save(into)))
    }

    fn load(&mut self, from: &mut dyn Read) -> StoreResult<()> {
        Ok(self.sums.load(from)?)
    }
}

/// Either kind of store.
pub(crate) trait Sums: Replicable<Command = Add, Answer = u64> + Sized {
    /// `file` is for a state on disk.
    async fn start(settings: Settings, file: PathBuf) -> Replicated<Self>;
    fn store(&self) -> Store;
}

impl Sums for Store {
    async fn start(settings: Settings, _: PathBuf) -> Replicated<Self> {
        Replicated::start(settings, Store::default).await.unwrap()
    }

    fn store(&self) -> Store {
        self.clone()
    }
}

impl Sums for OnDisk<DiskStore> {
    async fn start(settings: Settings, file: PathBuf) -> Replicated<Self> {
        let store = file.parent().unwrap().to_owned();
        Replicated::start_on_disk(settings.store(store), |_| StoreResult::Ok(DiskStore::open(file)))
            .await
            .unwrap()
    }

    fn store(&self) -> Store {
        self.sums.clone()
    }
}
