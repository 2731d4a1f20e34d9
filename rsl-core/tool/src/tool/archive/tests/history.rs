//! A made-up set for the tests of the files: its log, and the bases that it would give.

use std::io::{self, Write as _};
use std::time::SystemTime;

use rsl_core_node::replicated::{Basis, Clients, DigestRecord, Key, Kind, Rules, Time};
use rsl_core_storage::tools::BackupFile;
use rsl_core_storage::{CheckpointRewrite, MemDisk, SAVED_BY, made_header};

use super::super::names::Base;
use super::super::standing::Standing;
use super::super::store::Store;
use super::*;

pub(super) const KEYED: Kind =
    Kind::Keyed(Key { hash: [1, 2], retention: 1, memory: 1, turned_back: 0, request: None });

/// The record of a digest of the state after `decree`.
pub(super) fn digest(decree: u64, digest: u64, basis: Basis) -> Bytes {
    Kind::Digest(DigestRecord { decree: Decree(decree), digest, basis, ..DigestRecord::default() }).bare(None)
}

/// The head of the state of a `Replicated`.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct State {
    pub(super) time: Time,
    pub(super) has_keys: bool,
    pub(super) version: u32,
    pub(super) build: u32,
}

impl State {
    pub(super) fn bytes(self) -> Vec<u8> {
        let mut bytes = Vec::new();
        if self.build > self.version {
            bytes.extend([&SAVED_BY[..], &self.build.to_le_bytes()].concat());
        }
        Rules { version: self.version, ..Rules::default() }.save(&mut bytes).unwrap();
        if self.has_keys {
            // An empty table of keys.
            bytes.extend([&b"RSLAPP05"[..], &[0; 16]].concat());
        }
        Clients::default().save(self.time, &mut bytes).unwrap();
        bytes
    }
}

/// Gives the archive a base, as the copier does: a checkpoint if it is `Confirmed`, or else the copy of a
/// state on disk.
pub(super) fn copy_base(
    store: &mut Store,
    decree: u64,
    now: SystemTime,
    state: &[u8],
    standing: Standing,
) -> io::Result<Base> {
    let base = Base::new(Decree(decree), now, store.set);
    let path = store.dir.join(base.name());
    let mut header = made_header(ProtocolVersion::V6, base.decree, 1, Some(members())).unwrap();
    if standing == Standing::Confirmed {
        header.configuration.as_mut().unwrap().initial_decree = Decree(1);
    }
    let source = MemDisk::with_directory(&store.dir);
    let mut checkpoint = CheckpointRewrite::create(shared(&source), header, &path).unwrap();
    checkpoint.write_all(state).and_then(|()| checkpoint.finish()).unwrap();

    let file = BackupFile { disk: &store.disk, path: &path, random: decree, protect: &|_, _| Ok(()) };
    file.write_checkpoint(&mut &source.get(&path).unwrap()[..])?;
    store.add_base(base, standing).map(|()| base)
}
