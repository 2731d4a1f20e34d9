//! Tests of the proofs, and of the files on a disk in memory. `tests/archive` has those with processes.

mod bases;
mod files;
mod history;
mod legacy;
mod proofs;
mod restores;
mod schedules;
mod times;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use rsl_core::types::{Ballot, Decree, MemberId, ProtocolVersion, SetId};
use rsl_core_protocol::wire::{Header, Vote, VoteContent};
use rsl_core_storage::{Disk, MemDisk};

const DIR: &str = "/archive";
const SET: SetId = SetId::derived(1, 2);

fn shared(disk: &MemDisk) -> Arc<dyn Disk> {
    Arc::new(disk.clone())
}

fn header(decree: u64, ballot: u32) -> Header {
    let member = MemberId::from_number(1);
    Header::new(ProtocolVersion::V6, member, Decree(decree), 1, Ballot::new(ballot, member))
}

/// An empty text gives no request.
fn content(request: &[u8]) -> VoteContent {
    let requests = if request.is_empty() { Vec::new() } else { vec![Bytes::copy_from_slice(request)] };
    VoteContent { requests, ..VoteContent::default() }
}

fn vote(decree: u64, ballot: u32, request: &str) -> Vote {
    Vote::new(header(decree, ballot), &content(request.as_bytes())).unwrap()
}

fn members() -> rsl_core::types::MemberSet {
    let node = crate::common::member::Member::on_loopback("1", 4000).node().unwrap();
    rsl_core::types::MemberSet { nodes: vec![node], ..Default::default() }
}
