//! The snapshot of `serde_state!`: the bytes of a checkpoint, held in memory [V7-60].
//!
//! A clone of the state would share whatever an `Arc<Mutex<_>>` holds, and so could see later commands.

use std::io::{self, Write};

use serde::Serialize;

use super::{Json, save_with_digest};
use crate::replicated::Snapshot;

/// The writer of a checkpoint yields to the log, and notices a shutdown, only between two writes.
const WRITE_LEN: usize = 64 << 10;
/// An allocator returns a block of this size to the system when it is freed, so the trial load that follows a
/// save does not add to the copy's memory.
const MAX_BLOCK_LEN: usize = 64 << 20;

/// Bytes in blocks of growing size. A single `Vec` could need twice its memory while it grows.
#[derive(Default)]
struct Blocks(Vec<Vec<u8>>);

impl Write for Blocks {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self.0.last() {
            None => self.add_block(WRITE_LEN)?,
            Some(last) if last.len() == last.capacity() => {
                self.add_block(MAX_BLOCK_LEN.min(4 * last.len()))?
            }
            Some(_) => {}
        }
        let last = self.0.last_mut().expect("there is a block");
        let count = bytes.len().min(last.capacity() - last.len());
        last.extend_from_slice(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Blocks {
    fn add_block(&mut self, capacity: usize) -> io::Result<()> {
        let mut block = Vec::new();
        block.try_reserve_exact(capacity)?;
        self.0.push(block);
        Ok(())
    }

    fn write_to(self, into: &mut dyn Write) -> io::Result<()> {
        for block in self.0 {
            for part in block.chunks(WRITE_LEN) {
                into.write_all(part)?;
            }
        }
        Ok(())
    }
}

/// Saves a state into memory, and also returns its digest. If the save fails, the snapshot returns the error.
pub fn copy<T: Serialize + Sync>(state: &T, json: &Json<T>) -> (Snapshot, Option<u64>) {
    let mut blocks = Blocks::default();
    match save_with_digest(state, &mut blocks, json) {
        Ok(digest) => (Box::new(move |into| blocks.write_to(into)), Some(digest)),
        Err(error) => (Box::new(move |_| Err(error)), None),
    }
}
