//! A large checkpoint is synced in the background while it is written [XFER-59].
//!
//! After a failed sync, the cache still has the bytes and a later sync succeeds. So only the result of that
//! one sync tells that the checkpoint would not survive a power failure.

use std::io::{self, Read};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use super::*;

const SOURCE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 4001);
const MIB: usize = 1 << 20;
/// Syncs begin after 1, 2 and 3 MiB. Each ends when the next one begins.
const STATE_LEN: usize = 3 * MIB + MIB / 2;

/// A stream during one MiB of which the syncs of a disk fail. If it ends there, they continue to fail.
struct Breaking<'a> {
    bytes: &'a [u8],
    position: usize,
    disk: &'a MemDisk,
    /// The middle of that MiB.
    broken_at: usize,
}

impl<'a> Breaking<'a> {
    fn new(bytes: &'a [u8], disk: &'a MemDisk, broken_at: usize) -> Breaking<'a> {
        Breaking { bytes, position: 0, disk, broken_at }
    }
}

impl Read for Breaking<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let count = (&self.bytes[self.position..]).read(into)?;
        self.position += count;
        self.disk.set_broken(self.position.abs_diff(self.broken_at) < MIB / 2);
        Ok(count)
    }
}

fn source_file() -> (Vec<u8>, CopyRequest) {
    let disk = disk();
    checkpoint(&disk, 9, vote_of(ProtocolVersion::V6, 10, 1), ballot(1), &vec![7; STATE_LEN]);
    let file = disk.get(&path("9.codex")).unwrap();
    let size = file.len() as u64;
    (file, CopyRequest { decree: Decree(9), size, promised: ballot(1), max_header: 1 << 20 })
}

/// The application ignores the errors of its writes. A body without blocks is written after each MiB
/// [XFER-59].
#[test]
fn a_failed_sync_in_the_background_fails_a_save() {
    for (broken_at, is_published) in [(MIB, true), (2 * MIB, false), (3 * MIB, false)] {
        let disk = disk();
        let directory = open(&disk);
        let new = new_checkpoint(9, vote_of(ProtocolVersion::V2, 10, 1), ballot(1));
        let mut writer = CheckpointWriter::new(&directory, new).unwrap();
        let _ = io::copy(&mut Breaking::new(&vec![7; STATE_LEN], &disk, broken_at), &mut writer);
        disk.set_broken(false);
        assert_eq!(writer.finish().is_ok(), is_published, "{broken_at}");
        let durable = disk.after_power_failure(|_, _| 0).get(&path("9.codex"));
        assert_eq!(durable.is_some(), is_published);
        assert!(durable == disk.get(&path("9.codex")));
    }
}

/// [XFER-59]
#[test]
fn a_failed_sync_in_the_background_fails_a_copy() {
    let (file, request) = source_file();
    for (broken_at, is_published) in [(MIB, true), (2 * MIB, false), (3 * MIB, false)] {
        let disk = disk();
        let directory = open(&disk);
        let copied = directory.copy_resumably(SOURCE, request, &mut Breaking::new(&file, &disk, broken_at));
        assert_eq!((copied.is_ok(), directory.partial_copy()), (is_published, None), "{broken_at}");
        let durable = disk.after_power_failure(|_, _| 0).get(&path("9.codex"));
        assert!(durable.as_ref() == is_published.then_some(&file));
    }
}

/// The stream breaks off while the first sync runs. The next attempt would not learn of its failure
/// [XFER-55] [XFER-59].
#[test]
fn a_copy_is_not_continued_after_a_failed_sync() {
    let (file, request) = source_file();
    let part = &file[..MIB + MIB / 4];
    for (broken_at, is_kept) in [(MIB, false), (3 * MIB, true)] {
        let disk = disk();
        let directory = open(&disk);
        directory.copy_resumably(SOURCE, request, &mut Breaking::new(part, &disk, broken_at)).unwrap_err();
        assert_eq!(directory.partial_copy().is_some(), is_kept);
    }
}

/// The process is killed before it learns of the failure, so the next one finds the bytes in the cache
/// [XFER-55] [HARD-63].
#[test]
fn a_resumed_copy_does_not_trust_the_last_syncs_of_a_killed_one() {
    let (file, request) = source_file();
    let disk = disk();
    let directory = open(&disk);
    directory.copy_resumably(SOURCE, request, &mut &file[..MIB]).unwrap_err();
    let partial = disk.open(&root().join("Temp/Copy-127.0.0.1-4001.tmp"), OpenMode::Write).unwrap();
    partial.sync().unwrap();
    partial.write_at(MIB as u64, &file[MIB..3 * MIB]).unwrap();
    disk.set_broken(true);
    partial.sync().unwrap_err();
    disk.set_broken(false);

    let (preamble, _) = crate::continuation(&*partial, directory.partial_copy().unwrap().offset).unwrap();
    directory.copy_resumably(SOURCE, request, &mut preamble.as_slice().chain(&file[3 * MIB..])).unwrap();
    assert!(disk.after_power_failure(|_, _| 0).get(&path("9.codex")) == Some(file));
}

/// The writers of the tools begin their syncs early too [XFER-59].
#[test]
fn a_failed_sync_in_the_background_fails_a_backup() {
    let (file, _) = source_file();
    for (broken_at, is_written) in [(MIB, true), (2 * MIB, false), (3 * MIB, false)] {
        let disk = disk();
        let shared: std::sync::Arc<dyn Disk> = std::sync::Arc::new(disk.clone());
        let target = path("backup");
        let backup =
            crate::tools::BackupFile { disk: &shared, path: &target, random: 0, protect: &|_, _| Ok(()) };
        let written = backup.write_checkpoint(&mut Breaking::new(&file, &disk, broken_at));
        assert_eq!(written.is_ok(), is_written, "{broken_at}");
        assert!(disk.after_power_failure(|_, _| 0).get(&target).as_ref() == is_written.then_some(&file));
    }
}
