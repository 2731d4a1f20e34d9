//! The directory of a replica, in memory: written, served and restored by the production code.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rsl_core::engine::{FetchKind, FetchOutcome, Recovered, SaveOutcome, SaveRequest};
use rsl_core::format::{FileName, Record, RecordStream, read_exact_at};
use rsl_core::storage::{
    CheckpointReader, CheckpointWriter, CopyRequest, Directory, LogWriter, MemDisk, NewCheckpoint,
    RestoreSettings, RestoreTarget, Restored, Retention, SaveAnswer, copy_checkpoint, restore_or_learn,
};
use rsl_core::types::{Configuration, Decree, MemberId, MemberSet, ProtocolVersion};
use rsl_core::wire::Vote;

use super::facts::Facts;

/// The longest record and checkpoint header.
const LIMIT: u32 = 1 << 20;

/// The contents of a directory.
pub(crate) type Files = BTreeMap<PathBuf, Vec<u8>>;

/// The directory of a running replica.
pub(crate) struct Store {
    disk: MemDisk,
    pub(crate) directory: Directory,
    pub(crate) log: LogWriter,
}

/// What a restart gives to the engine.
pub(crate) struct Found {
    pub(crate) recovered: Recovered,
    pub(crate) unpassed: Vec<Vote>,
}

impl Store {
    /// Restarts from `files`. A founder knows the `first` set.
    pub(crate) fn open(
        member: MemberId,
        first: Option<Arc<MemberSet>>,
        files: &Files,
        facts: &mut Facts,
    ) -> (Store, Found) {
        let path = Path::new("data");
        let disk = MemDisk::with_directory(path);
        files.iter().for_each(|(path, bytes)| disk.put(path, bytes));
        let settings = RestoreSettings {
            member,
            version: ProtocolVersion::V6,
            initial_members: first,
            retention: Retention::default(),
            refuse_damaged_tail: false,
            zeroes_ahead: 0,
        };
        let directory = Directory::open(Arc::new(disk.clone()), path).unwrap();
        let restored = restore_or_learn(&directory, &settings, &mut Application(facts)).unwrap();
        let unpassed = restored.unpassed_votes().unwrap();
        let Restored { recovered, log, .. } = restored;
        (Store { disk, directory, log }, Found { recovered, unpassed })
    }

    pub(crate) fn files(&self) -> Files {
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

    /// The bytes of a checkpoint; none without the file.
    pub(crate) fn checkpoint(&self, decree: Decree) -> Vec<u8> {
        self.disk.get(&self.directory.file(FileName::Checkpoint(decree))).unwrap_or_default()
    }

    /// Stores the checkpoint of another replica.
    pub(crate) fn copy(&self, kind: FetchKind, mut bytes: &[u8]) -> FetchOutcome {
        let FetchKind::Checkpoint { decree, size, promised } = kind else { panic!("votes were asked for") };
        let request = CopyRequest { decree, size, promised, max_header: LIMIT.into() };
        match copy_checkpoint(&self.directory, request, &mut bytes) {
            Ok(info) => FetchOutcome::CheckpointCopied { decree: info.decree, size: info.size },
            Err(_) => FetchOutcome::CheckpointFailed,
        }
    }

    /// Writes a checkpoint. The application has no state: the observer knows what it has executed.
    pub(crate) fn save(&self, member: MemberId, request: &SaveRequest, state_saved: bool) -> SaveOutcome {
        let next_vote = request.next_vote.as_ref().expect("no vote waits for its execution");
        let mut new = NewCheckpoint::from_request(request, next_vote, member);
        new.state_saved = state_saved;
        let info = CheckpointWriter::new(&self.directory, new).and_then(CheckpointWriter::finish).unwrap();
        SaveOutcome::Done { decree: info.decree, size: info.size }
    }
}

/// Shows the observer what a restart executes.
struct Application<'a>(&'a mut Facts);

impl RestoreTarget for Application<'_> {
    fn load(&mut self, _: Option<&mut CheckpointReader>) -> bool {
        true
    }

    fn execute(&mut self, vote: &Vote) -> bool {
        self.0.executes(vote);
        false
    }

    fn reconfigured(&mut self, _: &Configuration) {}

    fn save(&mut self, _: &mut dyn Write) -> SaveAnswer {
        SaveAnswer::Refused
    }
}
