//! The replica's directory for threads other than the loop: saving checkpoints, reading votes, serving files.

use std::fs::File;
use std::io::{self, Write};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;

use super::ByteSize;
use super::executor::{ExecutionDisk, Saved};
use super::mailbox::LoopMessage;
use super::rate_limit::RateLimited;
use super::reading::Checkpoints;
use super::shared::Shared;
use crate::engine::{CheckpointInfo, ConnectionId, Direction, Origin, SaveRequest, StopReason};
use crate::format::FileName;
use crate::limits;
use crate::net::lane::Lanes;
use crate::net::learn::{LearnSource, Segment};
use crate::net::tls::Tls;
use crate::storage::{
    CheckpointWriter, CopyRequest, Directory, LogIndex, NewCheckpoint, PublishError, Retention, SaveAnswer,
    copy_checkpoint,
};
use crate::types::{Decree, Instant, MemberId, Position};
use crate::wire::{Header, Message, Vote};

/// There is no current checkpoint.
const NONE: u64 = u64::MAX;
/// The maximum time that a status query on the learn port waits for the loop.
const STATUS_WAIT: Duration = Duration::from_secs(5);
/// Connections of the learn port have numbers that no packet connection has.
const FIRST_LEARN_CONNECTION: u64 = 1 << 63;

/// The files of a replica. Any thread may use them.
#[derive(Debug)]
pub(super) struct Files {
    directory: Directory,
    index: Arc<LogIndex>,
    settings: FileSettings,
    /// The current checkpoint [XFER-5].
    checkpoint: AtomicU64,
    /// For the metrics.
    checkpoints: Mutex<Checkpoints>,
    /// Held while the files are checked for damage.
    pub(super) scrubbing: Mutex<()>,
}

/// The settings for checkpoint files.
#[derive(Clone, Copy, Debug)]
pub(super) struct FileSettings {
    pub(super) retention: Retention,
    pub(super) member: MemberId,
    /// The longest checkpoint header that is copied [HARD-38].
    pub(super) max_header: u64,
    /// A larger checkpoint raises an alert; 0 disables it [PROTO-188].
    pub(super) alert_size: u64,
    /// An alert is raised when the free space is less than this many checkpoints; 0 disables it [PROTO-188].
    pub(super) alert_space: u32,
    /// The maximum rate for writing a checkpoint, in bytes per second; 0 means no limit.
    pub(super) checkpoint_rate: ByteSize,
}

impl FileSettings {
    /// Whether a checkpoint of `size` bytes is too large, and whether the remaining `free` bytes are too few.
    fn alerts(&self, size: u64, free: u64) -> (bool, bool) {
        let wanted = u64::from(self.alert_space).saturating_mul(size);
        (self.alert_size > 0 && size > self.alert_size, free < wanted)
    }
}

impl Files {
    pub(super) fn new(
        directory: Directory,
        index: Arc<LogIndex>,
        settings: FileSettings,
        checkpoint: Option<Decree>,
    ) -> Files {
        let newest = checkpoint.and_then(|decree| {
            let file = std::fs::metadata(directory.file(FileName::Checkpoint(decree))).ok()?;
            Some((decree, file.len(), file.modified().ok()?))
        });
        let checkpoint = AtomicU64::new(checkpoint.map_or(NONE, |decree| decree.0));
        let checkpoints = Mutex::new(Checkpoints { newest, ..Checkpoints::default() });
        Files { directory, index, settings, checkpoint, checkpoints, scrubbing: Mutex::default() }
    }

    /// Records a published checkpoint. It becomes the current one if it is newer.
    pub(super) fn set_checkpoint(&self, decree: Decree) {
        let newer = |known: u64| (known == NONE || decree.0 > known).then_some(decree.0);
        let _ = self.checkpoint.fetch_update(Ordering::SeqCst, Ordering::SeqCst, newer);
    }

    /// The newest checkpoint, and what was done with checkpoints since the start.
    pub(super) fn checkpoints(&self) -> Checkpoints {
        *self.checkpoints.lock()
    }

    /// Notes how many damaged files the last reading of all files has found.
    pub(super) fn note_damaged(&self, count: u64) {
        self.checkpoints.lock().damaged_files = count;
    }

    pub(super) fn index(&self) -> &LogIndex {
        &self.index
    }

    pub(super) const fn directory(&self) -> &Directory {
        &self.directory
    }

    pub(super) fn checkpoint_path(&self, decree: Decree) -> PathBuf {
        self.directory.file(FileName::Checkpoint(decree))
    }

    /// Writes the highest defunct configuration number. The number is only a hint, so a failure is only reported.
    pub(super) fn write_defunct(&self, number: u32) {
        if let Err(error) = self.directory.write_defunct(number) {
            tracing::error!(number, %error, "cannot write the defunct configuration number");
        }
    }

    /// Stores or removes the mark that this replica returns without its history.
    pub(super) fn keep_return_mark(&self, mark: Option<Position>) -> io::Result<()> {
        self.directory.keep_return_mark(mark)
    }

    /// Deletes the files that are not needed according to the retention settings. The engine trims the index first, so the
    /// logs in it are still needed.
    pub(super) fn clean_up(&self) {
        for failure in self.directory.retain_from(self.settings.retention, self.index.oldest()) {
            tracing::warn!(path = %failure.path.display(), error = %failure.error, "cannot delete a file");
        }
    }

    /// Copies a checkpoint from a learn stream.
    pub(super) fn copy(
        &self,
        decree: Decree,
        size: u64,
        promised: crate::types::Ballot,
        source: &mut dyn io::Read,
    ) -> Result<CheckpointInfo, PublishError> {
        let request = CopyRequest { decree, size, promised, max_header: self.settings.max_header };
        let mut source = RateLimited::new(source, self.settings.checkpoint_rate);
        let started = std::time::Instant::now();
        copy_checkpoint(&self.directory, request, &mut source).inspect(|info| {
            let mut checkpoints = self.checkpoints.lock();
            checkpoints.copied += 1;
            checkpoints.made(info, started.elapsed());
            drop(checkpoints);
            self.alert(info);
        })
    }

    fn alert(&self, info: &CheckpointInfo) {
        // If the file system does not report its free space, no alert is raised.
        let free = self.directory.free_space().unwrap_or(u64::MAX);
        let (too_large, too_little_space) = self.settings.alerts(info.size, free);
        let decree = info.decree.0;
        if too_large {
            tracing::warn!(
                alert = true,
                decree,
                size = info.size,
                "the checkpoint is larger than the alert size"
            );
        }
        if too_little_space {
            tracing::warn!(alert = true, decree, size = info.size, free, "little disk space is left");
        }
    }

    /// Writes the checkpoint of a bootstrap, which has no application state. Returns false if that fails.
    pub(super) fn persist_members(&self, request: &SaveRequest) -> bool {
        let written = match &request.next_vote {
            Some(next_vote) => self.writer(request, next_vote, false).and_then(CheckpointWriter::finish),
            None => return false,
        };
        written.inspect_err(|error| tracing::error!(%error, "the member set cannot be persisted")).is_ok()
    }

    fn writer(
        &self,
        request: &SaveRequest,
        next_vote: &Vote,
        state_saved: bool,
    ) -> Result<CheckpointWriter<'_>, PublishError> {
        let new = NewCheckpoint {
            member: self.settings.member,
            version: request.version,
            executed: request.at,
            next_vote: next_vote.clone(),
            promised: request.promised,
            configuration: request.configuration.clone(),
            state_saved,
        };
        CheckpointWriter::new(&self.directory, new)
    }

    fn save(
        &self,
        request: &SaveRequest,
        next_vote: &Vote,
        write: &mut dyn FnMut(&mut dyn Write) -> SaveAnswer,
    ) -> Result<Saved, PublishError> {
        let started = std::time::Instant::now();
        let mut writer = self.writer(request, next_vote, true)?;
        match write(&mut RateLimited::new(&mut writer, self.settings.checkpoint_rate)) {
            SaveAnswer::Saved => {}
            SaveAnswer::Refused => {
                self.checkpoints.lock().refused += 1;
                return Ok(Saved::Refused);
            }
            SaveAnswer::Failed => {
                return Err(io::Error::other("the application failed to save its state").into());
            }
        }
        let info = writer.finish()?;
        let mut checkpoints = self.checkpoints.lock();
        checkpoints.saved += 1;
        checkpoints.made(&info, started.elapsed());
        drop(checkpoints);
        self.alert(&info);
        Ok(Saved::Done { size: info.size })
    }
}

/// The disk operations of the execution thread.
impl ExecutionDisk for Arc<Files> {
    fn save(
        &mut self,
        request: &SaveRequest,
        next_vote: &Vote,
        write: &mut dyn FnMut(&mut dyn Write) -> SaveAnswer,
    ) -> Saved {
        Files::save(self, request, next_vote, write).unwrap_or_else(|error| {
            self.checkpoints.lock().failed += 1;
            // The previous checkpoint stays [HARD-575] [HARD-362].
            tracing::error!(alert = true, decree = request.at.0, %error, "the checkpoint could not be saved");
            Saved::Failed
        })
    }

    fn read_votes(&mut self, first: Decree, last: Decree, bytes: u64) -> io::Result<Vec<Vote>> {
        let mut votes = self.index.read_votes(first, bytes).map_err(io::Error::other)?;
        votes.retain(|vote| vote.decree() <= last);
        Ok(votes)
    }

    fn checkpoint_path(&self, decree: Decree) -> PathBuf {
        Files::checkpoint_path(self, decree)
    }
}

/// The files that the learn server sends.
#[derive(Debug)]
pub(super) struct LearnFiles {
    files: Arc<Files>,
    shared: Arc<Shared>,
    tls: Tls,
    lanes: Option<Arc<dyn Lanes>>,
    next_connection: AtomicU64,
}

impl LearnFiles {
    pub(super) fn new(
        files: Arc<Files>,
        shared: Arc<Shared>,
        tls: Tls,
        lanes: Option<Arc<dyn Lanes>>,
    ) -> LearnFiles {
        LearnFiles { files, shared, tls, lanes, next_connection: AtomicU64::new(FIRST_LEARN_CONNECTION) }
    }
}

impl LearnFiles {
    /// Counts a file that was sent. The network time is excluded [API-30].
    fn served(&self, length: u64, started: Instant) {
        self.shared.counters.log_read(length, self.shared.clock.now().since(started));
    }
}

impl LearnSource for LearnFiles {
    fn status(&self, query: &Header, from: SocketAddrV4) -> Option<Bytes> {
        let connection = ConnectionId(self.next_connection.fetch_add(1, Ordering::Relaxed));
        let (answer, receiver) = mpsc::channel();
        self.shared.mailbox.post(LoopMessage::LearnQuery {
            from: Origin { connection, direction: Direction::Learn, address: from },
            message: Message::StatusQuery(*query),
            answer,
        });
        receiver.recv_timeout(STATUS_WAIT).ok()
    }

    fn tls(&self) -> Tls {
        self.tls.clone()
    }

    fn lanes(&self) -> Option<Arc<dyn Lanes>> {
        self.lanes.clone()
    }

    fn votes(&self, decree: Decree) -> Vec<Segment> {
        self.each_of_votes(decree).collect()
    }

    fn each_of_votes(&self, decree: Decree) -> Box<dyn Iterator<Item = Segment> + '_> {
        let places = self.files.index.places(decree);
        // If a file was deleted meanwhile, the stream ends, and the learner asks again [XFER-7].
        Box::new(places.map_while(|place| {
            let started = self.shared.clock.now();
            let file = limits::open_reserved(|| File::open(&place.path)).ok()?;
            self.served(place.length, started);
            Some(Segment { file, offset: place.offset, length: place.length })
        }))
    }

    fn members(&self) -> Vec<(MemberId, Ipv4Addr)> {
        let configuration = self.shared.configuration.lock();
        configuration.members.nodes.iter().map(|node| (node.id, node.ip)).collect()
    }

    fn panicked(&self, text: String) {
        self.shared.stop(StopReason::Panicked(text));
    }

    fn checkpoint(&self, decree: Decree) -> Option<Segment> {
        let started = self.shared.clock.now();
        // The file is opened before the check, so that it cannot disappear in between [HARD-366].
        let file = limits::open_reserved(|| File::open(self.files.checkpoint_path(decree))).ok()?;
        let length = file.metadata().ok()?.len();
        let is_current = self.files.checkpoint.load(Ordering::SeqCst) == decree.0;
        is_current.then(|| {
            self.served(length, started);
            Segment { file, offset: 0, length }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A checkpoint above its size limit raises an alert, as does free space for fewer checkpoints than configured. 0
    /// disables each alert. (`net/tests/bounds.rs` covers large packets.) [PROTO-188].
    #[test]
    fn checkpoints_raise_alerts() {
        let settings = FileSettings {
            retention: Retention::default(),
            member: MemberId::from_number(1),
            max_header: 0,
            alert_size: 1000,
            alert_space: 3,
            checkpoint_rate: ByteSize::default(),
        };
        assert_eq!(settings.alerts(1000, 3000), (false, false));
        assert_eq!(settings.alerts(1001, 3003), (true, false));
        assert_eq!(settings.alerts(1000, 2999), (false, true));
        assert_eq!(
            FileSettings { alert_size: 0, alert_space: 0, ..settings }.alerts(5000, 0),
            (false, false)
        );
        assert_eq!(settings.alerts(u64::MAX, u64::MAX), (true, false));
        let free = crate::storage::Disk::free_space(&crate::storage::OsDisk, &std::env::temp_dir()).unwrap();
        assert!(free > 0 && free < u64::MAX);
    }
}
