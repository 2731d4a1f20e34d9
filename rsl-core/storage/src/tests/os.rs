//! The disk of the operating system satisfies the contract of [`Disk`].

use std::io::ErrorKind;
use std::sync::atomic::Ordering;

use super::*;

/// Files: modes, positioned access, sizes, names.
#[test]
fn files() {
    let scratch = tempfile::tempdir().unwrap();
    assert!((1..u64::MAX).contains(&OsDisk.free_space(scratch.path()).unwrap()));
    let path = scratch.path().join("file");
    let error = |mode| OsDisk.open(&path, mode).map(|_| ()).unwrap_err().kind();
    assert_eq!(error(OpenMode::Read), ErrorKind::NotFound);
    assert_eq!(error(OpenMode::Write), ErrorKind::NotFound);
    let file = OsDisk.open(&path, OpenMode::Create).unwrap();
    assert_eq!(error(OpenMode::Create), ErrorKind::AlreadyExists);
    file.write_at(0, b"hello world").unwrap();
    file.begin_sync().unwrap();
    file.write_at(6, b"there").unwrap();
    file.begin_sync().unwrap();
    file.sync().unwrap();
    let reader = OsDisk.open(&path, OpenMode::Read).unwrap();
    let mut buffer = [0; 8];
    assert_eq!(reader.read_at(6, &mut buffer).unwrap(), 5);
    assert_eq!(&buffer[..5], b"there");
    assert_eq!(reader.read_at(99, &mut buffer).unwrap(), 0);
    reader.write_at(0, b"x").unwrap_err();
    file.set_len(5).unwrap();
    file.sync().unwrap();
    assert_eq!(reader.size().unwrap(), 5);
    assert_eq!(read_file(&OsDisk, &path, 5).unwrap(), b"hello");
    assert_eq!(read_file(&OsDisk, &path, 4).unwrap_err().kind(), ErrorKind::InvalidData);
    let other = scratch.path().join("other");
    std::fs::write(&other, b"replaced").unwrap();
    OsDisk.rename(&path, &other).unwrap();
    OsDisk.sync_dir(scratch.path()).unwrap();
    let sub = scratch.path().join("sub");
    OsDisk.create_dir(&sub).unwrap();
    OsDisk.create_dir(&sub).unwrap();
    assert_eq!(OsDisk.create_dir(&sub.join("a/b")).unwrap_err().kind(), ErrorKind::NotFound);
    // A directory is not a file, whatever size the system reports.
    assert_ne!(read_file(&OsDisk, &sub, usize::MAX).unwrap_err().kind(), ErrorKind::InvalidData);
    let mut entries = OsDisk.list(scratch.path()).unwrap();
    entries.sort_by(|a, b| a.name.cmp(&b.name));
    let found: Vec<_> = entries.iter().map(|entry| (&entry.name[..], entry.is_file, entry.size)).collect();
    assert_eq!(found[0], ("other", true, 5));
    assert_eq!((found[1].0, found[1].1, found.len()), ("sub", false, 2));
    assert!(!entries[0].modified.is_zero());
    OsDisk.remove(&other).unwrap();
    assert_eq!(reader.read_at(0, &mut buffer).unwrap(), 5);
    drop((file, reader));
    assert_eq!(OsDisk.remove(&other).unwrap_err().kind(), ErrorKind::NotFound);
}

/// Writing the end of a file again changes neither its bytes nor its size nor its modification time, from any
/// offset [HARD-63] [XFER-32].
#[test]
fn rewriting_changes_nothing() {
    let scratch = tempfile::tempdir().unwrap();
    let long = 5 * 1024 * 1024 + 123;
    for (number, (size, from)) in
        [(0, 0), (1, 0), (4097, 512), (4097, 9999), (long, 0), (long, long - 10)].into_iter().enumerate()
    {
        let path = scratch.path().join(number.to_string());
        let bytes: Vec<u8> = (0..size).map(|at| (at % 251) as u8).collect();
        std::fs::write(&path, &bytes).unwrap();
        let file = OsDisk.open(&path, OpenMode::Write).unwrap();
        let then = std::time::SystemTime::UNIX_EPOCH + std::time::Duration::from_secs(1_000_000_000);
        std::fs::File::options().write(true).open(&path).unwrap().set_modified(then).unwrap();
        file.rewrite(from as u64).unwrap();
        assert!(std::fs::read(&path).unwrap() == bytes, "{size} bytes from {from}");
        assert_eq!(std::fs::metadata(&path).unwrap().modified().unwrap(), then);
    }
}

/// If a file cannot be examined, the error names it, and the file does not count as missing. Examples are a
/// dangling link and a circular link. The lock of an editor is such a link and is ignored [HARD-64].
#[cfg(unix)]
#[test]
fn what_cannot_be_examined_is_an_error() {
    use std::os::unix::fs::symlink;
    let scratch = tempfile::tempdir().unwrap();
    std::fs::write(scratch.path().join("3.log"), b"").unwrap();
    symlink("3.log", scratch.path().join("4.log")).unwrap();
    symlink("somebody@here.123", scratch.path().join(".#defunct.txt")).unwrap();
    let names = || {
        OsDisk
            .list(scratch.path())
            .map(|entries| entries.into_iter().map(|entry| entry.name).collect::<Vec<_>>())
    };
    let mut found = names().unwrap();
    found.sort();
    assert_eq!(found, ["3.log", "4.log"]);
    for (name, target) in [("5.log", "nowhere"), ("6.codex", "6.codex"), ("7.log", "3.log/x")] {
        let path = scratch.path().join(name);
        symlink(target, &path).unwrap();
        let error = names().unwrap_err().to_string();
        assert!(error.contains(&path.display().to_string()), "{error}");
        let refused = Directory::open(Arc::new(OsDisk), scratch.path()).unwrap_err().to_string();
        assert!(refused.contains(name), "{refused}");
        std::fs::remove_file(&path).unwrap();
    }
}

/// Files that disappear while a directory is listed are skipped.
#[test]
fn files_may_vanish_while_listed() {
    let scratch = tempfile::tempdir().unwrap();
    let stop = std::sync::atomic::AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !stop.load(Ordering::Relaxed) {
                // Windows refuses both while the other thread has the file open.
                let done =
                    |result: std::io::Result<()>| assert!(cfg!(windows) || result.is_ok(), "{result:?}");
                for number in 0..20 {
                    done(std::fs::write(scratch.path().join(format!("{number}.log")), b""));
                }
                for number in 0..20 {
                    done(std::fs::remove_file(scratch.path().join(format!("{number}.log"))));
                }
            }
        });
        let failed = (0..1000).find_map(|_| OsDisk.list(scratch.path()).err());
        stop.store(true, Ordering::Relaxed);
        assert!(failed.is_none(), "{failed:?}");
    });
}

/// Some file systems, such as `/proc`, cannot sync directories, and are used anyway. A file that cannot be
/// synced is an error [HARD-50].
#[cfg(target_os = "linux")]
#[test]
fn only_directories_may_lack_a_sync() {
    assert_eq!(
        std::fs::File::open("/proc/self").unwrap().sync_all().unwrap_err().raw_os_error(),
        Some(libc::EINVAL)
    );
    OsDisk.sync_dir(Path::new("/proc/self")).unwrap();
    let file = OsDisk.open(Path::new("/proc/self/comm"), OpenMode::Read).unwrap();
    assert_eq!(file.sync().unwrap_err().raw_os_error(), Some(libc::EINVAL));
    assert_eq!(OsDisk.sync_dir(Path::new("/proc/self/nothing")).unwrap_err().kind(), ErrorKind::NotFound);
}

fn text(mut file: std::fs::File) -> String {
    let mut text = String::new();
    std::io::Read::read_to_string(&mut file, &mut text).unwrap();
    text
}

/// An open file can be renamed, and it can be deleted while another thread reads it, as the learn server
/// does. The reader can continue [STOR-58] [HARD-366].
#[test]
fn files_in_use_can_be_renamed_and_deleted() {
    let scratch = tempfile::tempdir().unwrap();
    let (served, next) = (scratch.path().join("7.codex"), scratch.path().join("Cod1.tmp"));
    std::fs::write(&served, b"old").unwrap();
    let written = OsDisk.open(&next, OpenMode::Create).unwrap();
    written.write_at(0, b"newer").unwrap();
    written.sync().unwrap();
    OsDisk.rename(&next, &served).unwrap();
    OsDisk.sync_dir(scratch.path()).unwrap();
    assert_eq!(read_file(&OsDisk, &served, 9).unwrap(), b"newer");
    let reader = std::fs::File::open(&served).unwrap();
    OsDisk.remove(&served).unwrap();
    assert_eq!(text(reader), "newer");
    drop(written);
    assert_eq!(OsDisk.open(&served, OpenMode::Read).map(|_| ()).unwrap_err().kind(), ErrorKind::NotFound);
}

/// A file can be replaced while another thread reads it. Windows supports this since Windows 10 (1607), Wine
/// does not: there a damaged checkpoint is replaced after its last reader has closed it [HARD-366].
#[cfg(unix)]
#[test]
fn a_file_being_read_can_be_replaced() {
    let scratch = tempfile::tempdir().unwrap();
    let (served, next) = (scratch.path().join("7.codex"), scratch.path().join("Cod1.tmp"));
    std::fs::write(&served, b"old").unwrap();
    std::fs::write(&next, b"newer").unwrap();
    let reader = std::fs::File::open(&served).unwrap();
    OsDisk.rename(&next, &served).unwrap();
    assert_eq!(
        (text(reader), read_file(&OsDisk, &served, 9).unwrap()),
        ("old".to_owned(), b"newer".to_vec())
    );
}

/// The replica uses the system's page cache, so writes need not match the sectors of a device. Any offset and
/// length works [HARD-520].
#[cfg(target_os = "linux")]
#[test]
fn no_sector_size_is_asked_for() {
    let scratch = tempfile::tempdir().unwrap();
    let path = scratch.path().join("1.log");
    let file = OsDisk.open(&path, OpenMode::Create).unwrap();
    let again = [OpenMode::Read, OpenMode::Write].map(|mode| OsDisk.open(&path, mode).unwrap());
    let mut handles = 0;
    for entry in std::fs::read_dir("/proc/self/fd").unwrap() {
        let entry = entry.unwrap();
        if std::fs::read_link(entry.path()).is_ok_and(|target| target == path) {
            let info =
                std::fs::read_to_string(Path::new("/proc/self/fdinfo").join(entry.file_name())).unwrap();
            let flags = info.lines().find_map(|line| line.strip_prefix("flags:")).unwrap().trim();
            let flags = i32::from_str_radix(flags, 8).unwrap();
            assert_eq!(flags & libc::O_DIRECT, 0);
            handles += 1;
        }
    }
    assert_eq!(handles, 3);
    for (offset, bytes) in [(0, 1), (1, 511), (512, 513), (4095, 2)] {
        file.write_at(offset, &vec![7; bytes]).unwrap();
    }
    assert_eq!(again[0].size().unwrap(), 4097);
}

/// A second start is refused, and the error names the process that uses the directory [DEC-26]. The lock is
/// released when its holder ends.
#[test]
fn the_lock_names_its_holder() {
    let scratch = tempfile::tempdir().unwrap();
    let disk: Arc<dyn Disk> = Arc::new(OsDisk);
    let first = Directory::open(Arc::clone(&disk), scratch.path()).unwrap();
    let Err(DirectoryError::Lock(LockError::Held { holder })) =
        Directory::open(Arc::clone(&disk), scratch.path())
    else {
        panic!("a second start must be refused")
    };
    assert!(holder.starts_with(&format!("process {} (", std::process::id())), "{holder}");
    drop(first);
    Directory::open(disk, scratch.path()).unwrap();
}

/// A replica's files on a real file system: restore, append, start a new log, save a checkpoint, restore
/// again [STOR-19] [STOR-22] [STOR-59].
#[test]
fn a_replica_restarts_on_real_files() {
    let scratch = tempfile::tempdir().unwrap();
    let working = scratch.path().join("work");
    let data = data_directory(&working, member("1"), true).unwrap();
    let open = || Directory::open_after(Arc::new(OsDisk), &working, member("1"), true, None).unwrap();
    {
        let directory = open();
        let mut restored = restore(&directory, &settings(), &mut App::default()).unwrap();
        for decree in 0..=4 {
            let new_log = (decree == 3).then_some(Decree(3));
            restored.log.append(&big_vote(decree, 1, 3000), new_log).unwrap();
        }
        restored.log.flush().unwrap();
        let Record::Vote(next) = big_vote(4, 1, 3000) else { panic!("a vote") };
        save(&directory, new_checkpoint(3, next, ballot(1)), b"the state").unwrap();
        directory.write_defunct(2).unwrap();
        restored.log.index().trim(Decree(3));
        assert!(directory.retain(Retention { max_checkpoints: 1, max_logs: 1 }).is_empty());
    }
    let directory = open();
    let mut app = App::default();
    let restored = restore(&directory, &settings(), &mut app).unwrap();
    assert_eq!((app.state, app.executed), (b"the state".to_vec(), vec![]));
    assert_eq!(restored.recovered.accepted.decree(), Decree(4));
    assert_eq!((restored.recovered.defunct, restored.recovered.logs.len()), (2, 1));
    let mut names: Vec<_> = OsDisk.list(&data).unwrap().into_iter().map(|entry| entry.name).collect();
    names.sort();
    assert_eq!(names, ["3.codex", "3.log", "Temp", "defunct.txt", "rsl.lock", "rsl.owner"]);
}

/// The directory is free as soon as the lock is released [DEC-26]. This holds even if another thread is
/// starting a child process, which has every file open until it runs its own program.
#[cfg(unix)]
#[test]
fn a_lock_ends_although_children_are_started() {
    let scratch = tempfile::tempdir().unwrap();
    let stop = std::sync::atomic::AtomicBool::new(false);
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                while !stop.load(Ordering::Relaxed) {
                    assert!(std::process::Command::new("true").status().unwrap().success());
                }
            });
        }
        // A second `lock` would wait, and so hide a late release.
        let is_released_at_once = |_: &u32| {
            let is_taken = OsDisk.lock(scratch.path()).is_ok();
            let probe = std::fs::File::open(scratch.path().join(crate::format::LOCK_FILE));
            is_taken && probe.is_ok_and(|probe| probe.try_lock().is_ok() && probe.unlock().is_ok())
        };
        let released = (0..2000).filter(is_released_at_once).count();
        stop.store(true, Ordering::Relaxed);
        assert_eq!(released, 2000);
    });
}

/// `rsl verify` takes the lock for an instant, to see whether a member runs [DEC-26].
#[test]
fn a_lock_that_is_held_for_an_instant_fails_no_start() {
    let tries = std::cell::Cell::new(0);
    let try_lock =
        || if tries.replace(tries.get() + 1) == 0 { Err(std::fs::TryLockError::WouldBlock) } else { Ok(()) };
    assert!(crate::os::patiently(try_lock).is_ok());
}

/// Writes past the cache and through it share blocks, which a reader has cached in between. Direct I/O
/// refuses odd lengths.
#[test]
fn uncached_writes_are_read_back() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("0.log");
    let file = OsDisk.open(&path, OpenMode::Create).unwrap();
    file.reserve(1 << 20);
    let mut expected = Vec::new();
    for length in [256 << 10, (5 << 20) + 1536, 512, 1001, 4096] {
        let bytes: Vec<u8> = (1..=251).cycle().take(512 + length).collect();
        file.write_at(expected.len() as u64, &bytes[..512]).unwrap();
        file.write_uncached(expected.len() as u64 + 512, &bytes[512..]).unwrap();
        file.sync().unwrap();
        expected.extend(bytes);
        assert!(std::fs::read(&path).unwrap() == expected, "{length} bytes");
    }
    file.leave_cache();
    assert!(std::fs::read(&path).unwrap() == expected, "from the device");
}

/// [STOR-84]
#[cfg(target_os = "linux")]
#[test]
fn a_new_directory_is_closed_to_others_and_keeps_setgid() {
    use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};

    let scratch = tempfile::tempdir().unwrap();
    let mode = |name: &str| scratch.path().join(name).metadata().unwrap().mode() & 0o7777;
    std::fs::set_permissions(scratch.path(), std::fs::Permissions::from_mode(0o2755)).unwrap();
    std::fs::create_dir(scratch.path().join("usual")).unwrap();
    let less_umask = mode("usual") & 0o2770;
    let held = OsDisk.hold(scratch.path()).unwrap();
    let disks: [(&str, &dyn Disk, u32); 4] = [
        ("os", &OsDisk, less_umask),
        ("held", &*held, less_umask),
        ("private", &crate::ToolDisk::Private, less_umask),
        ("in place", &crate::ToolDisk::InPlace, 0o2750),
    ];
    for (name, disk, expected) in disks {
        disk.create_dir(&scratch.path().join(name)).unwrap();
        assert_eq!(mode(name), expected, "{name}");
    }
}
