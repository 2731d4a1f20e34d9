//! A disk whose files are mapped.

use std::fs::{File, OpenOptions};
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use rsl_core_protocol::format::ReadAt;
use rsl_core_storage::{DirEntry, DirLock, Disk, DiskFile, LockError, OpenMode, OsDisk};

use crate::map::Map;

/// Persistent memory with a file system (DAX). A file is mapped at its first sync, with the size that it has
/// then; what is written there later is durable without a system call.
#[derive(Clone, Copy, Debug)]
pub struct PersistentMemory {
    is_persistent: bool,
}

impl PersistentMemory {
    /// Files must be in persistent memory. Otherwise their first sync fails.
    #[must_use]
    pub const fn new() -> PersistentMemory {
        PersistentMemory { is_persistent: true }
    }

    /// Ordinary memory is good enough. **It loses everything with the power**: use it to measure what
    /// persistent memory would do.
    #[must_use]
    pub const fn simulated() -> PersistentMemory {
        PersistentMemory { is_persistent: false }
    }
}

impl Default for PersistentMemory {
    fn default() -> Self {
        PersistentMemory::new()
    }
}

impl Disk for PersistentMemory {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let inner = OsDisk.open(path, mode)?;
        if mode == OpenMode::Read {
            return Ok(inner);
        }
        let file = OpenOptions::new().read(true).write(true).open(path)?;
        let (map, is_unsynced) = (OnceLock::new(), AtomicBool::new(true));
        Ok(Arc::new(MappedFile { inner, file, map, is_unsynced, is_persistent: self.is_persistent }))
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

    fn free_space(&self, directory: &Path) -> io::Result<u64> {
        OsDisk.free_space(directory)
    }

    fn lock(&self, directory: &Path) -> Result<Box<dyn DirLock>, LockError> {
        OsDisk.lock(directory)
    }
}

struct MappedFile {
    /// Serves the reads, and the writes outside of the mapping.
    inner: Arc<dyn DiskFile>,
    /// A second handle of the same file, from which the mapping is made.
    file: File,
    map: OnceLock<Map>,
    /// Whether something was written outside of the mapping since the last sync.
    is_unsynced: AtomicBool,
    is_persistent: bool,
}

impl ReadAt for MappedFile {
    fn size(&self) -> io::Result<u64> {
        self.inner.size()
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        self.inner.read_at(offset, into)
    }
}

impl DiskFile for MappedFile {
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let inside = self.map.get().and_then(|map| {
            let start = usize::try_from(offset).ok()?;
            (start.checked_add(bytes.len())? <= map.len()).then_some((map, start))
        });
        match inside {
            Some((map, start)) => {
                map.write(start, bytes);
                Ok(())
            }
            None => {
                self.is_unsynced.store(true, Ordering::Release);
                self.inner.write_at(offset, bytes)
            }
        }
    }

    /// # Errors
    /// Always after the first sync: the mapping has a fixed size.
    fn set_len(&self, size: u64) -> io::Result<()> {
        if self.map.get().is_some() {
            return Err(io::Error::new(io::ErrorKind::Unsupported, "a mapped file keeps its size"));
        }
        self.is_unsynced.store(true, Ordering::Release);
        self.inner.set_len(size)
    }

    fn sync(&self) -> io::Result<()> {
        if self.is_unsynced.swap(false, Ordering::AcqRel) {
            self.inner.sync()?;
        }
        if let Some(map) = self.map.get() {
            map.fence();
            return Ok(());
        }
        let size = usize::try_from(self.inner.size()?).map_err(io::Error::other)?;
        if size > 0 {
            let map = Map::new(&self.file, size, self.is_persistent)?;
            // Only one thread syncs a journal.
            let _ = self.map.set(map);
        }
        Ok(())
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use rsl_core_protocol::format::read_exact_at;

    use super::*;

    fn bytes(file: &dyn DiskFile, offset: u64, count: usize) -> Vec<u8> {
        let mut found = vec![0; count];
        read_exact_at(file, offset, &mut found).unwrap();
        found
    }

    /// Readers see what was written, inside and outside of the mapping, and so do later processes.
    #[test]
    fn a_mapped_file_is_a_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("1.journal");
        let disk = PersistentMemory::simulated();
        let file = disk.open(&path, OpenMode::Create).unwrap();
        file.sync().unwrap();
        file.write_at(0, &[0; 4096]).unwrap();
        file.sync().unwrap();
        for (offset, text) in [(0, "start"), (61, "over two lines"), (4090, "beyond the end")] {
            file.write_at(offset, text.as_bytes()).unwrap();
            file.sync().unwrap();
            assert_eq!(bytes(&*file, offset, text.len()), text.as_bytes());
        }
        assert!(file.set_len(1).is_err());
        drop(file);
        let again = OsDisk.open(&path, OpenMode::Read).unwrap();
        assert_eq!(bytes(&*again, 61, 14), b"over two lines");
        assert_eq!(again.size().unwrap(), 4104);
    }

    /// Memory that is not persistent is refused, not guessed.
    #[test]
    fn an_ordinary_file_system_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let file =
            PersistentMemory::new().open(&directory.path().join("1.journal"), OpenMode::Create).unwrap();
        file.write_at(0, &[0; 4096]).unwrap();
        let error = file.sync().unwrap_err();
        assert!(error.to_string().contains("not in persistent memory"), "{error}");
    }
}
