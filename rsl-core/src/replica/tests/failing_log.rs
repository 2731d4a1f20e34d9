//! Logs that cannot be synced, are slow or hang: which messages the replica still sends, and which requests
//! it answers.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use test_support::until;

use super::super::testing::{Event, Recorder, TestDirectory, wait_for};
use super::lifecycle::setup;
use super::three::TestCluster;
use crate::engine::StopReason;
use crate::format::ReadAt;
use crate::replica::{Cookie, Grouping, Refused, Replica};
use crate::settings::FileSystem;
use crate::storage::{DirEntry, DirLock, Disk, DiskFile, LockError, OpenMode, OsDisk};
use crate::types::{MemberId, ProtocolVersion};

/// The only member whose files can be synced; 0 means that all can.
static SPARED: AtomicU32 = AtomicU32::new(0);

/// The member whose syncs hang; 0 means none.
static HANGING: AtomicU32 = AtomicU32::new(0);

/// A file system that calls a function before each sync, with the member's number. The function decides the
/// result.
struct TestDisk(fn(u32) -> io::Result<()>);

struct TestFile {
    file: Arc<dyn DiskFile>,
    member: u32,
    before_sync: fn(u32) -> io::Result<()>,
}

impl ReadAt for TestFile {
    fn size(&self) -> io::Result<u64> {
        self.file.size()
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        self.file.read_at(offset, into)
    }
}

impl DiskFile for TestFile {
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.file.write_at(offset, bytes)
    }

    fn set_len(&self, size: u64) -> io::Result<()> {
        self.file.set_len(size)
    }

    fn sync(&self) -> io::Result<()> {
        (self.before_sync)(self.member)?;
        self.file.sync()
    }
}

impl Disk for TestDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let mut parts = path.components().rev().filter_map(|part| part.as_os_str().to_str()?.parse().ok());
        let member = parts.next().unwrap_or_default();
        Ok(Arc::new(TestFile { file: OsDisk.open(path, mode)?, member, before_sync: self.0 }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        OsDisk.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        OsDisk.remove(path)
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<DirEntry>> {
        OsDisk.list(directory)
    }

    fn create_dir(&self, directory: &Path) -> io::Result<()> {
        OsDisk.create_dir(directory)
    }

    fn sync_dir(&self, directory: &Path) -> io::Result<()> {
        OsDisk.sync_dir(directory)
    }

    fn lock(&self, directory: &Path) -> Result<Box<dyn DirLock>, LockError> {
        OsDisk.lock(directory)
    }
}

/// Secondaries whose log cannot be synced acknowledge nothing and stop. The primary does not execute what it
/// proposed to them [PROTO-27] [PROTO-16] [PROTO-30] [STOR-21].
#[test]
fn nothing_is_acknowledged_before_the_sync() {
    let cluster = TestCluster::set_up(
        ProtocolVersion::V6,
        // The answers are then ready in the turn of the vote, without a question to the application.
        |config| config.use_global_accept_flag(true),
        |mut setup| {
            setup.disk = Some(FileSystem(Arc::new(TestDisk(|member| {
                let spared = SPARED.load(Ordering::SeqCst);
                if spared != 0 && spared != member {
                    // Any message that left too early arrives and is counted during this pause.
                    std::thread::sleep(Duration::from_millis(300));
                    return Err(io::Error::other("no sync any more"));
                }
                Ok(())
            }))));
            setup
        },
    );
    let primary = cluster.settle(b"durable", 1);
    let (replica, _) = &cluster.replicas[primary];
    SPARED.store(number(primary), Ordering::SeqCst);
    replica.replicate("not durable", Cookie(2), Grouping::Exclusive).unwrap();
    for (index, (other, _)) in cluster.replicas.iter().enumerate() {
        if index != primary {
            let reason = other.wait();
            assert!(matches!(reason, Some(StopReason::LogFailed(_))), "{reason:?}");
        }
    }
    // All their messages have arrived after this pause.
    std::thread::sleep(Duration::from_millis(300));
    assert!(!cluster.executed(primary).iter().any(|(_, request)| request == b"not durable"));
    replica.unload();
}

fn number(index: usize) -> u32 {
    101 + u32::try_from(index).unwrap()
}

fn executed(cookie: u64) -> impl Fn(&[Event]) -> bool {
    move |events| events.iter().any(|event| matches!(event, Event::Executed(_, _, seen) if *seen == cookie))
}

/// The disk of the primary hangs. Its requests are still chosen by the majority of the other members. It
/// answers status queries, steps down and refuses requests. It participates again as soon as the disk
/// works [HARD-323] [PROTO-27].
#[test]
fn a_replica_whose_disk_hangs_steps_down_and_answers() {
    let cluster = TestCluster::set_up(
        ProtocolVersion::V6,
        |config| config.use_global_accept_flag(true),
        |mut setup| {
            setup.disk = Some(FileSystem(Arc::new(TestDisk(|member| {
                while HANGING.load(Ordering::SeqCst) == member {
                    std::thread::sleep(Duration::from_millis(1));
                }
                Ok(())
            }))));
            setup.majority_timeout(Duration::from_secs(5))
        },
    );
    let primary = cluster.settle(b"before", 1);
    let (replica, recorder) = &cluster.replicas[primary];
    HANGING.store(number(primary), Ordering::SeqCst);
    // A single request is enough: on a busy machine a second one may come too late.
    replica.replicate("meanwhile", Cookie(2), Grouping::Exclusive).unwrap();
    wait_for(recorder, executed(2));
    assert!(replica.status().is_some());
    wait_for(recorder, |events| matches!(events.last(), Some(Event::Status(false))));
    assert_eq!(replica.replicate("refused", Cookie(5), Grouping::Batched), Err(Refused::NotPrimary));
    // The others may have elected another one by now.
    let own = MemberId::from_number(number(primary).into());
    assert_ne!(replica.current_primary().map(|node| node.id), Some(own));
    assert!(replica.status().is_some_and(|status| !status.is_primary));
    HANGING.store(0, Ordering::SeqCst);
    cluster.settle(b"after", 6);
    assert!(cluster.executed(primary).iter().any(|(_, request)| request == b"after"));
    cluster.replicas.iter().for_each(|(replica, _)| replica.unload());
}

/// A replica with a limit ends when its disk hangs for longer, although the write never returns.
#[test]
fn a_replica_ends_when_its_disk_hangs_for_too_long() {
    static HANGS: AtomicBool = AtomicBool::new(false);
    let place = TestDirectory::new();
    let mut setup = setup(&place).disk_hang_limit(Duration::from_secs(2));
    setup.disk = Some(FileSystem(Arc::new(TestDisk(|_| {
        while HANGS.load(Ordering::SeqCst) {
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(())
    }))));
    let recorder = Arc::new(Recorder::default());
    let replica = Replica::start(setup, Arc::clone(&recorder) as _).unwrap();
    wait_for(&recorder, |events| events.contains(&Event::Recovered));
    HANGS.store(true, Ordering::SeqCst);
    replica.replicate("x", Cookie(1), Grouping::Batched).unwrap();
    // The callbacks end first, while the write still hangs.
    wait_for(&recorder, |events| events.contains(&Event::ShutDown));
    HANGS.store(false, Ordering::SeqCst);
    assert!(matches!(replica.wait(), Some(StopReason::LogFailed(why)) if why.contains("hangs")));
}

/// The replica ends although more batches are queued when its commit fails.
#[test]
fn a_replica_ends_when_its_own_journal_fails() {
    static FAILING: AtomicU32 = AtomicU32::new(u32::MAX);
    static ARE_QUEUED: AtomicBool = AtomicBool::new(false);
    let cluster = TestCluster::set_up(
        ProtocolVersion::V6,
        |config| config,
        |setup| {
            let disk = TestDisk(|member| {
                if FAILING.load(Ordering::SeqCst) != member {
                    return Ok(());
                }
                until(|| ARE_QUEUED.load(Ordering::SeqCst));
                Err(io::Error::other("no sync any more"))
            });
            let journal = setup.config.working_dir().join("journals");
            std::fs::create_dir_all(&journal).unwrap();
            let journal = journal.join(setup.node.id.to_string());
            setup.journal_on(Arc::new(disk), journal)
        },
    );
    let primary = cluster.settle(b"before", 1);
    let (replica, recorder) = &cluster.replicas[primary];
    FAILING.store(number(primary), Ordering::SeqCst);
    // The others are a majority, so votes follow while the first commit hangs.
    for cookie in 2..=3 {
        replica.replicate("more", Cookie(cookie), Grouping::Exclusive).unwrap();
        wait_for(recorder, executed(cookie));
    }
    ARE_QUEUED.store(true, Ordering::SeqCst);
    assert!(matches!(replica.wait(), Some(StopReason::LogFailed(_))));
    cluster.replicas.iter().for_each(|(replica, _)| replica.unload());
}

/// No sync of the primary ends until 30 requests have been executed, one after the other [PROTO-27].
#[test]
fn a_slow_disk_of_the_primary_delays_nobody() {
    static SLOW: AtomicU32 = AtomicU32::new(u32::MAX);
    static IS_HELD: AtomicBool = AtomicBool::new(false);
    const NEVER: Duration = Duration::from_secs(3600);
    let cluster = TestCluster::set_up(
        ProtocolVersion::V6,
        |config| config.use_global_accept_flag(true),
        |mut setup| {
            setup.disk = Some(FileSystem(Arc::new(TestDisk(|member| {
                if SLOW.load(Ordering::SeqCst) == member {
                    IS_HELD.store(true, Ordering::SeqCst);
                    until(|| SLOW.load(Ordering::SeqCst) != member);
                }
                Ok(())
            }))));
            setup.majority_timeout(NEVER)
        },
    );
    let primary = cluster.settle(b"before", 1);
    let (replica, recorder) = &cluster.replicas[primary];
    SLOW.store(number(primary), Ordering::SeqCst);
    for cookie in 2..32 {
        replica.replicate("x", Cookie(cookie), Grouping::Exclusive).unwrap();
        wait_for(recorder, executed(cookie));
    }
    until(|| IS_HELD.load(Ordering::SeqCst));
    SLOW.store(u32::MAX, Ordering::SeqCst);
    cluster.replicas.iter().for_each(|(replica, _)| replica.unload());
}
