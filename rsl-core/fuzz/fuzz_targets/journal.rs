//! Any bytes as a file of a journal: reading it never panics, and a block that is read can be written and
//! reads as the same.

#![no_main]

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use rsl_core_protocol::format::JournalBlock;
use rsl_core_protocol::wire::checksum;
use rsl_core_storage::{Journal, MemDisk, set_damaged_journal_aside};

/// Where the checksum is in a block.
const SUM: std::ops::Range<usize> = 16..24;

fuzz_target!(|data: &[u8]| {
    for file in [data.to_vec(), with_block_checksums(data)] {
        let path = Path::new("/journal");
        let disk = MemDisk::with_directory(path);
        disk.put(&path.join("1.journal"), &file);
        set_damaged_journal_aside(&disk, path).expect("memory does not fail");
        // What is left is sound, so only a journal that has used up its numbers is refused.
        drop(Journal::open(Arc::new(disk), path, 4096));
    }
});

/// `data` with the checksum of each block set right, so that damage reaches what is behind the checksum.
fn with_block_checksums(data: &[u8]) -> Vec<u8> {
    let mut data = data.to_vec();
    for at in (0..data.len()).step_by(512) {
        let Some((length, number)) = JournalBlock::read_head(&data[at..]) else { continue };
        let Some(block) = data[at..].get_mut(..length as usize) else { continue };
        block[SUM].fill(0);
        let sum = checksum(block);
        block[SUM].copy_from_slice(&sum.to_le_bytes());
        let Ok(entries) = JournalBlock::decode(&Bytes::copy_from_slice(block)) else { continue };
        let mut again = JournalBlock::default();
        entries.iter().for_each(|entry| again.add(entry.key, entry.log, entry.offset, &entry.bytes));
        assert_eq!(&again.finish(number)[..block.len()], block);
    }
    data
}
