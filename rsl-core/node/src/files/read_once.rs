//! The file with a copied state, while the application reads it from its beginning to its end.
//!
//! Its blocks are released as they are read. So the copy and the loaded state together need no more space than one of them, and no large
//! file is deleted at the end, which can block every log on the disk for a third of a second.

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
    /// The file offset up to which blocks have been released, and the pacer for releasing more.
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
