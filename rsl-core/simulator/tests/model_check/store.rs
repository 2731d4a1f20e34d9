//! The directory of a replica, in memory: written, served and restored by the production code.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rsl_core_node::files::{FileSettings, Files, StoppedTimer};
use rsl_core_node::start::{Start, StartJournal, Started};
use rsl_core_node::{Executor, Restoring};
use rsl_core_protocol::engine::{FetchKind, FetchOutcome};
use rsl_core_protocol::format::{JournalKey, JournalMark, Record, RecordStream, read_exact_at};
use rsl_core_protocol::types::{Decree, MemberSet, ProtocolVersion};
use rsl_core_storage::{Disk, EarlierRuns, LogWriter, MemDisk, Retention};

use super::settings::{id, members};

/// The longest record and checkpoint header.
const LIMIT: u32 = 1 << 20;

/// The contents of a directory.
pub(crate) type Contents = BTreeMap<PathBuf, Vec<u8>>;

/// The directory of a running replica.
pub(crate) struct Store {
    pub(crate) disk: MemDisk,
    pub(crate) files: Arc<Files>,
    pub(crate) log: LogWriter,
}

/// Runs the start of a replica on a disk with these contents. A founder knows the `first` set.
pub(crate) fn open(
    member: u64,
    first: Option<&MemberSet>,
    contents: &Contents,
    executor: Executor<'_>,
    random: &mut dyn FnMut() -> u64,
) -> (MemDisk, Started<NoJournal>) {
    let path = Path::new("data");
    let disk = MemDisk::with_directory(path);
    contents.iter().for_each(|(path, bytes)| disk.put(path, bytes));
    let (shared, own): (Arc<dyn Disk>, _) = (Arc::new(disk.clone()), members([member]));
    let start = Start {
        disk: &shared,
        working_dir: path,
        add_member_id: false,
        journal: None,
        node: &own.nodes[0],
        version: ProtocolVersion::V6,
        members: first,
        repair_damage: false,
        zeroes_ahead: 0,
        has_identity: true,
        is_restart: false,
        restore: None,
        files: FileSettings {
            retention: Retention::default(),
            member: id(member),
            max_header: LIMIT.into(),
            alert_size: 0,
            alert_space: 0,
            checkpoint_rate: 0,
            reserve: 0,
        },
        timer: Arc::new(StoppedTimer),
    };
    let mut target = Restoring::for_start(executor, path);
    let started = start.run(|_| unreachable!("no journal is named"), &mut target, random).unwrap();
    executor.state.restored(&started, ProtocolVersion::V6);
    (disk, started)
}

impl Store {
    pub(crate) fn contents(&self) -> Contents {
        self.disk.paths().into_iter().map(|path| (path.clone(), self.disk.get(&path).unwrap())).collect()
    }

    /// The records that the learn port sends from this decree on.
    pub(crate) fn records_from(&self, decree: Decree) -> Vec<Record> {
        let mut bytes = Vec::new();
        for segment in self.log.index().segments(decree) {
            let from = bytes.len();
            bytes.resize(from + usize::try_from(segment.length).unwrap(), 0);
            read_exact_at(&*segment.file, segment.offset, &mut bytes[from..]).unwrap();
        }
        let mut stream = RecordStream::new(&bytes[..], LIMIT.into());
        std::iter::from_fn(|| stream.next_record().unwrap()).collect()
    }

    /// The bytes of a checkpoint; none unless it is the current one.
    pub(crate) fn checkpoint(&self, decree: Decree) -> Vec<u8> {
        let bytes = self.disk.get(&self.files.checkpoint_path(decree));
        bytes.filter(|_| self.files.is_current(decree)).unwrap_or_default()
    }

    /// Stores the checkpoint of another replica.
    pub(crate) fn copy(&self, kind: FetchKind, mut bytes: &[u8]) -> FetchOutcome {
        let FetchKind::Checkpoint { decree, size, promised } = kind else { panic!("votes were asked for") };
        match self.files.copy(decree, size, promised, &mut bytes) {
            Ok(info) => FetchOutcome::CheckpointCopied { decree: info.decree, size: info.size },
            Err(_) => FetchOutcome::CheckpointFailed,
        }
    }
}

/// The replicas of the model sync their own logs.
pub(crate) enum NoJournal {}

impl StartJournal for NoJournal {
    fn with_earlier_runs<T>(&self, _: impl FnOnce(&mut EarlierRuns) -> T) -> T {
        match *self {}
    }

    fn end_run(&self, _: JournalKey) {
        match *self {}
    }

    fn mark(&self, _: JournalKey, _: &Path) -> io::Result<JournalMark> {
        match *self {}
    }
}
