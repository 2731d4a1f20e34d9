//! Any bytes as each of our small files, as the name of a file, and as the pointer to a store in a
//! checkpoint: what is read can be written and reads as the same, and damage is noticed.

#![no_main]

use std::fmt::Debug;
use std::io::{Read, Write};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use rsl_core::types::{Ballot, Configuration, Decree, MemberId, ProtocolVersion};
use rsl_core_fuzz::sealed;
use rsl_core_protocol::format::{
    DirectoryRecord, ExecutionNote, FileName, Identity, JournalMark, LegacyName, Lineage, Progress, Promise,
    Repairs, copy_mark, parse_copy_mark,
};
use rsl_core_protocol::wire::{Header, Vote, VoteContent, checksum};
use rsl_core_storage::{
    CheckpointReader, CheckpointWriter, Directory, MemDisk, NewCheckpoint, StoredPosition,
};

fuzz_target!(|data: &[u8]| {
    for file in [Bytes::copy_from_slice(data), sealed(data)] {
        check_file(&file, Progress::decode, Progress::encode);
        check_file(&file, |bytes| Promise::decode(bytes).ok(), Promise::encode);
        check_file(&file, |bytes| Identity::decode(bytes).ok(), Identity::encode);
        check_file(&file, |bytes| DirectoryRecord::decode(bytes).ok(), DirectoryRecord::encode);
        check_file(&file, |bytes| Lineage::decode(bytes).ok().flatten(), Lineage::encode);
        check_file(&file, |bytes| JournalMark::decode(bytes).ok(), JournalMark::encode);
        check_file(&file, Repairs::decode, Repairs::encode);
    }
    // This file has no checksum.
    let note = ExecutionNote::parse(&String::from_utf8_lossy(data));
    assert_eq!(ExecutionNote::parse(&note.encode()), note);
    if let Ok(name) = str::from_utf8(data) {
        check_name(name);
    }
    // Writing a checkpoint is slow, so only inputs near the size of a pointer become one.
    if data.starts_with(b"RSL") && data.len().abs_diff(8 + StoredPosition::SIZE) <= 1 {
        check_pointer(data);
    }
});

fn check_file<T: Debug + PartialEq>(file: &Bytes, decode: fn(&Bytes) -> Option<T>, encode: fn(&T) -> Bytes) {
    let Some(value) = decode(file) else { return };
    let again = encode(&value);
    assert_eq!(decode(&again), Some(value));
    let bit = checksum(file) as usize % (8 * again.len());
    assert_eq!(decode(&again.slice(..bit / 8)), None, "cut at {}", bit / 8);
    let mut damaged = again.to_vec();
    damaged[bit / 8] ^= 1 << (bit % 8);
    assert_eq!(decode(&damaged.into()), None, "bit {bit}");
}

/// A file has one name, and a legacy replica takes it for the same file or ignores it.
fn check_name(name: &str) {
    let legacy = LegacyName::parse(name);
    if let Some(file) = FileName::parse(name) {
        assert_eq!((file.to_string().as_str(), legacy), (name, LegacyName::File(file)));
    }
    if let Some(decree) = parse_copy_mark(name) {
        assert_eq!((copy_mark(decree).as_str(), legacy), (name, LegacyName::Ignored));
    }
}

/// A checkpoint holds a pointer with exactly these bytes, or a state that can still be read from its start.
fn check_pointer(state: &[u8]) {
    let (path, member, version) = (Path::new("/data"), MemberId::from_number(1), ProtocolVersion::V6);
    let (disk, promised) = (MemDisk::with_directory(path), Ballot::new(1, member));
    let directory = Directory::open(Arc::new(disk.clone()), path).expect("nobody else uses it");
    let next_vote = Vote::new(Header::new(version, member, Decree(2), 1, promised), &VoteContent::default())
        .expect("a vote");
    let (executed, configuration) = (Decree(1), Configuration::empty(1));
    let new =
        NewCheckpoint { member, version, executed, next_vote, promised, configuration, state_saved: true };
    let mut writer = CheckpointWriter::new(&directory, new).expect("a valid header");
    writer.write_all(state).expect("memory takes it");
    writer.finish().expect("memory takes it");
    let mut reader = CheckpointReader::open(&disk, &path.join("1.codex")).expect("what was published opens");
    let mut again = Vec::new();
    match StoredPosition::pointer_in(&mut reader).expect("the checkpoint is sound") {
        Some(position) => position.write_pointer(position.decree, &mut again).expect("memory takes it"),
        None => drop(reader.read_to_end(&mut again).expect("the checkpoint is sound")),
    }
    assert_eq!(again, state);
}
