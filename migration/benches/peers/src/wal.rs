//! A write-ahead log that buffers records, then writes and syncs them together.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

/// The length of the file. Nothing is read back, so a full one is used again, as a database recycles its
/// segments. Those of libraft have this length too.
const LENGTH: u64 = 8 << 20;
/// Larger writes may give the file larger pages in the cache, which a sync then writes whole.
const PAGE: usize = 4096;

/// A file that is written over zeroes, like the log of rsl. A sync then changes no metadata.
pub struct Wal {
    file: File,
    end: u64,
    pending: Vec<u8>,
}

impl Wal {
    /// A node calls this before it connects to the others, so the zeroes are outside of every measurement.
    pub fn create(path: &Path) -> io::Result<Wal> {
        let mut file = File::create_new(path)?;
        (0..LENGTH / PAGE as u64).try_for_each(|_| file.write_all(&[0; PAGE]))?;
        file.sync_all()?;
        Ok(Wal { file, end: 0, pending: Vec::new() })
    }

    /// Buffers a record for the next sync: a kind, two numbers and a payload.
    pub fn record(&mut self, kind: u8, numbers: [u64; 2], bytes: &[u8]) {
        self.pending.push(kind);
        self.pending.extend_from_slice(&numbers[0].to_le_bytes());
        self.pending.extend_from_slice(&numbers[1].to_le_bytes());
        self.pending.extend_from_slice(&(bytes.len() as u32).to_le_bytes());
        self.pending.extend_from_slice(bytes);
    }

    /// Makes all records durable.
    pub fn sync(&mut self) -> io::Result<()> {
        if self.pending.is_empty() {
            return Ok(());
        }
        let length = self.pending.len() as u64;
        let at = if self.end + length > LENGTH { 0 } else { self.end };
        self.file.write_all_at(&self.pending, at)?;
        self.pending.clear();
        self.end = at + length;
        self.file.sync_data()
    }
}
