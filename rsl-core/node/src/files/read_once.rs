//! A file that holds a copied state, and that the application reads once from start to end.
//!
//! The file's disk blocks are freed as they are read. The copy and the loaded state together therefore need
//! no more space than either one alone. This also avoids deleting a large file at the end, which can block
//! every log on the disk for a third of a second.

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;

use super::Pacer;
use rsl_core_protocol::format::ReadAt;
use rsl_core_storage::DiskFile;

/// The number of bytes that are released at a time.
const RELEASE_BYTES: u64 = 512 << 10;

pub(super) struct ReadOnce {
    file: Arc<dyn DiskFile>,
    /// The file offset up to which disk blocks have been freed, and the `Pacer` that throttles the freeing of
    /// further blocks.
    released: Mutex<(u64, Pacer)>,
}

impl ReadOnce {
    pub(super) fn new(file: Arc<dyn DiskFile>, pacer: Pacer) -> ReadOnce {
        ReadOnce { file, released: Mutex::new((0, pacer)) }
    }
}

impl ReadAt for ReadOnce {
    fn size(&self) -> io::Result<u64> {
        self.file.size()
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        let (released, pacer) = &mut *self.released.lock();
        if offset < *released {
            return Err(io::Error::other("this part of the copy was read before, and is gone"));
        }
        pacer.pause();
        while *released + RELEASE_BYTES <= offset {
            self.file.discard(*released, RELEASE_BYTES);
            *released += RELEASE_BYTES;
            pacer.pause();
        }
        self.file.read_at(offset, into)
    }
}

impl DiskFile for ReadOnce {
    fn write_at(&self, _: u64, _: &[u8]) -> io::Result<()> {
        Err(io::ErrorKind::PermissionDenied.into())
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::PermissionDenied.into())
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync()
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::super::{StoppedTimer, Timer};
    use super::*;
    use rsl_core_storage::{Disk as _, MemDisk, OpenMode};

    #[test]
    fn only_what_was_read_is_released() {
        let file =
            MemDisk::with_directory(Path::new("d")).open(Path::new("d/copy"), OpenMode::Create).unwrap();
        file.write_at(0, &vec![7; 3 << 20]).unwrap();
        let timer: Arc<dyn Timer> = Arc::new(StoppedTimer);
        let once = ReadOnce::new(Arc::clone(&file), Pacer::new(&Arc::default(), &timer));
        let byte_at = |file: &dyn DiskFile, offset| {
            let mut byte = [1];
            file.read_at(offset, &mut byte).ok().map(|_| byte[0])
        };
        assert_eq!(
            [0, 0, 2 * RELEASE_BYTES + 5, 2 * RELEASE_BYTES - 1].map(|at| byte_at(&once, at)),
            [Some(7), Some(7), Some(7), None]
        );
        assert_eq!(
            [2 * RELEASE_BYTES - 1, 2 * RELEASE_BYTES].map(|at| byte_at(&*file, at)),
            [Some(0), Some(7)]
        );
    }
}
