//! Fetches data from the learn ports of other replicas, with one thread per transfer. Also deletes old files.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::engine::{Event, FetchId, FetchKind, FetchOutcome, StopReason};
use crate::format::{RecordStream, StreamError};
use crate::limits;
use crate::net::lane::Lanes;
use crate::net::learn::{self, LearnCanceller, LearnError, LearnStream};
use crate::replica::files::Files;
use crate::replica::shared::Shared;
use crate::runtime::{Priority, ThreadGroup, ThreadSpawner};
use crate::storage::PublishError;
use crate::types::{Instant, LogLimit, MemberId};
use crate::wire::Message;

/// Fetched log records are passed to the engine in chunks of about this many bytes.
const CHUNK_LEN: u64 = 1 << 20;
/// A transfer pauses while this many bytes of received log records are waiting to be written to disk. It
/// checks again after each `BACKPRESSURE_POLL_INTERVAL`.
const MAX_UNWRITTEN: u64 = 32 << 20;
const BACKPRESSURE_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The running transfers. The engine starts at most a few: one for votes and one for a checkpoint.
#[derive(Debug)]
pub(crate) struct Transfers {
    shared: Arc<Shared>,
    files: Arc<Files>,
    spawner: Arc<dyn ThreadSpawner>,
    group: ThreadGroup,
    running: BTreeMap<FetchId, LearnCanceller>,
    failures: Arc<FailureLog>,
}

/// Logs failed transfers, at most once a minute per source.
#[derive(Debug, Default)]
struct FailureLog(Mutex<LogLimit<(&'static str, SocketAddr)>>);

impl FailureLog {
    fn warn(&self, now: Instant, from: SocketAddr, what: &'static str, error: &dyn std::fmt::Display) {
        if let Some(left_out) = self.0.lock().allows(now, (what, from)) {
            tracing::warn!(%from, %error, left_out, "{what}");
        }
    }
}

impl Transfers {
    /// Creates an empty set of transfers. Each transfer will run on a thread that `spawner` creates and
    /// `group` tracks.
    pub(crate) fn new(
        shared: &Arc<Shared>,
        files: &Arc<Files>,
        spawner: &Arc<dyn ThreadSpawner>,
        group: &ThreadGroup,
    ) -> Transfers {
        let shared = Arc::clone(shared);
        let files = Arc::clone(files);
        let spawner = Arc::clone(spawner);
        Transfers {
            shared,
            files,
            spawner,
            group: group.clone(),
            running: BTreeMap::new(),
            failures: Arc::default(),
        }
    }

    /// Starts a transfer from the learn port `from`, and reports its success or failure to the engine.
    /// `member` is the member at that address, if any. `lanes` is an optional faster transport, such as RDMA.
    pub(crate) fn start(
        &mut self,
        fetch: FetchId,
        from: SocketAddr,
        member: Option<MemberId>,
        lanes: Option<Arc<dyn Lanes>>,
        request: Message,
        kind: FetchKind,
    ) {
        let canceller = LearnCanceller::default();
        // A transfer cancels itself when it ends, so this removes the finished ones.
        self.running.retain(|_, canceller| !canceller.is_cancelled());
        self.running.insert(fetch, canceller.clone());

        let shared = Arc::clone(&self.shared);
        let files = Arc::clone(&self.files);
        let failures = Arc::clone(&self.failures);
        let body = move || {
            let transfer =
                Transfer { shared: &shared, fetch, from, member, lanes, canceller, failures: &failures };
            let outcome = match kind {
                FetchKind::Votes => transfer.fetch_votes(&request),
                FetchKind::Checkpoint { decree, size, promised } => transfer
                    .fetch_checkpoint(&request, |source| {
                        files.copy_from(Some(from), (decree, size, promised), source)
                    }),
            };
            transfer.canceller.cancel();
            shared.mailbox.event(Event::FetchEnded { fetch, outcome });
        };

        if let Err(error) = self.spawn("transfer", body) {
            let error = limits::explain_thread(error);
            self.failures.warn(
                self.shared.clock.now(),
                from,
                "cannot create a thread for a transfer",
                &error,
            );
            let outcome = match kind {
                FetchKind::Votes => FetchOutcome::VotesEnded { empty: false },
                FetchKind::Checkpoint { .. } => FetchOutcome::CheckpointFailed,
            };
            self.shared.mailbox.event(Event::FetchEnded { fetch, outcome });
        }
    }

    pub(crate) fn cancel(&mut self, fetch: FetchId) {
        if let Some(canceller) = self.running.remove(&fetch) {
            canceller.cancel();
        }
    }

    pub(crate) fn cancel_all(&mut self) {
        for canceller in std::mem::take(&mut self.running).into_values() {
            canceller.cancel();
        }
    }

    /// Deletes files outside the loop, because deleting large files takes long.
    pub(crate) fn clean_up(&self) {
        let files = Arc::clone(&self.files);
        if let Err(error) = self.spawn("clean-up", move || files.clean_up()) {
            let error = limits::explain_thread(error);
            tracing::warn!(%error, "cannot create a thread to delete old files");
        }
    }

    /// Starts a thread that checks all files of the replica for damage.
    pub(crate) fn scrub(&self) {
        let files = Arc::clone(&self.files);
        let shared = Arc::clone(&self.shared);
        let scrub = move || {
            let has_found_damage = files.scrub(&|| shared.is_running());
            if has_found_damage {
                shared.mailbox.event(Event::FilesDamaged);
            }
        };
        if let Err(error) = self.spawn("scrub", scrub) {
            tracing::warn!(%error, "cannot create a thread to check the files");
        }
    }

    /// Runs `body` on a thread of the library. A panic there stops the replica.
    pub(crate) fn spawn(&self, name: &str, body: impl FnOnce() + Send + 'static) -> io::Result<()> {
        let shared = Arc::clone(&self.shared);
        let span = self.shared.span.clone();
        let body = move || span.in_scope(body);
        self.group.spawn(&*self.spawner, name, Priority::Normal, body, move |text| {
            shared.stop(StopReason::Panicked(text));
        })
    }
}

/// The state of one running transfer, owned by the transfer's thread.
struct Transfer<'a> {
    shared: &'a Shared,
    fetch: FetchId,
    from: SocketAddr,
    /// The member at the address `from`, if any.
    member: Option<MemberId>,
    lanes: Option<Arc<dyn Lanes>>,
    canceller: LearnCanceller,
    failures: &'a FailureLog,
}

impl Transfer<'_> {
    /// Reports a failure to the operator, unless the transfer was cancelled.
    fn log_failure(&self, what: &'static str, error: &dyn std::fmt::Display) {
        if !self.canceller.is_cancelled() {
            self.failures.warn(self.shared.clock.now(), self.from, what, error);
        }
    }

    /// Tells the engine that the source of this transfer has timed out. Next time, the engine tries the other
    /// sources first [XFER-53].
    fn report_timeout(&self) {
        self.shared.mailbox.event(Event::SourceSilent(self.fetch));
    }

    fn open(&self, request: &Message) -> Result<LearnStream, LearnError> {
        let tls = &self.shared.tls;
        let lanes = self.lanes.as_deref();
        let timeouts = self.shared.learn_timeouts();
        let opened = learn::open_through(self.from, request, timeouts, &self.canceller, tls, lanes);
        if let Err(LearnError::Io { error, .. }) = &opened
            && error.kind() == io::ErrorKind::TimedOut
        {
            self.report_timeout();
        }

        let stream = opened?;
        match self.member {
            Some(member) if tls.checks_members() => stream.of_member(self.from, member),
            _ => Ok(stream),
        }
    }

    /// Passes the log records of a `FetchVotes` stream to the engine, and stops at the first error [XFER-22].
    fn fetch_votes(&self, request: &Message) -> FetchOutcome {
        let mut source = match self.open(request) {
            Ok(stream) => stream,
            Err(error) => {
                self.log_failure("cannot learn votes", &error);
                // A source that cannot be reached may still have records.
                return FetchOutcome::VotesEnded { empty: false };
            }
        };

        let mut stream = RecordStream::new(&mut source, self.shared.transfer_limit());
        let mut records = Vec::new();
        let mut delivered_offset = 0;
        let mut seems_source_empty = true;
        loop {
            match stream.next_record() {
                Ok(Some(record)) => records.push(record),
                Ok(None) => break,
                Err(error) => {
                    self.log_failure("the stream of votes ended early", &error);
                    // An I/O error does not show that the source's log is empty. A damaged first record,
                    // however, is treated as an empty log.
                    if matches!(error, StreamError::Io(_)) {
                        seems_source_empty = false;
                    }
                    break;
                }
            }
            seems_source_empty = false;
            if stream.offset() - delivered_offset >= CHUNK_LEN {
                delivered_offset = stream.offset();
                self.deliver(std::mem::take(&mut records));
            }
        }

        if !records.is_empty() {
            self.deliver(records);
        }
        if source.has_timed_out() {
            self.report_timeout();
        }
        FetchOutcome::VotesEnded { empty: seems_source_empty }
    }

    /// Passes records to the engine, as soon as the log has room for more unwritten ones.
    fn deliver(&self, records: Vec<crate::format::Record>) {
        while self.shared.progress.unwritten() > MAX_UNWRITTEN && !self.canceller.is_cancelled() {
            std::thread::sleep(BACKPRESSURE_POLL_INTERVAL);
        }
        self.shared.mailbox.event(Event::Fetched { fetch: self.fetch, records });
    }

    fn fetch_checkpoint(
        &self,
        request: &Message,
        copy: impl FnOnce(&mut dyn io::Read) -> Result<crate::engine::CheckpointInfo, PublishError>,
    ) -> FetchOutcome {
        let failed = |error: &dyn std::fmt::Display| {
            self.log_failure("cannot copy a checkpoint", error);
            FetchOutcome::CheckpointFailed
        };
        let mut stream = match self.open(request) {
            Ok(stream) => stream,
            Err(error) => return failed(&error),
        };
        let mut source = WatchedSource { stream: &mut stream, has_failed: false };
        match copy(&mut source) {
            Ok(info) => FetchOutcome::CheckpointCopied { decree: info.decree, size: info.size },
            Err(PublishError::Io(error)) if source.is_blameless_for(&error) => {
                let what = "cannot copy a checkpoint, because the disk of this replica is full or fails \
                            (see docs/RECOVERY.md#a-disk-is-full)";
                self.log_failure(what, &error);
                FetchOutcome::CheckpointNotStored
            }
            Err(error) => {
                if stream.has_timed_out() {
                    self.report_timeout();
                }
                failed(&error)
            }
        }
    }
}

/// The stream of a checkpoint. A copy gives the same kind of error for its source and for the local disk.
struct WatchedSource<'a> {
    stream: &'a mut dyn io::Read,
    has_failed: bool,
}

impl WatchedSource<'_> {
    /// Whether the local disk has caused `error`. Errors about the received bytes are not from the system.
    fn is_blameless_for(&self, error: &io::Error) -> bool {
        !self.has_failed && (error.raw_os_error().is_some() || error.kind() == io::ErrorKind::StorageFull)
    }
}

impl io::Read for WatchedSource<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.stream
            .read(into)
            .inspect_err(|error| self.has_failed |= error.kind() != io::ErrorKind::Interrupted)
    }
}
