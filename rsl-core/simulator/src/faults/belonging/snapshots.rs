//! Snapshots of machines, which the operator takes and puts back later.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::account::{Loss, Witnesses};
use crate::world::disk::SimDisk;
use crate::world::process::DIRECTORY;
use crate::world::service::Store;
use crate::world::{Event, World};
use rsl_core_protocol::types::{Ballot, Decree, MemberSet};

/// A copy of a machine's directory and store.
pub(super) struct Snapshot {
    pub(super) host: usize,
    disk: SimDisk,
    store: Store,
    has_lost_store: bool,
    /// The files that are still to be copied, and the pause after each.
    pending: Vec<PathBuf>,
    pause: Option<Duration>,
    /// The highest decree that the copy may hold.
    pub(super) highest_decree: Decree,
    /// The members when the copying began. `None` for an empty directory.
    members: Option<Arc<MemberSet>>,
    /// `Some` if the snapshot is of one moment of a running member.
    pub(super) tail: Option<UncommittedTail>,
    /// The files may not fit each other, because they were damaged or were copied one at a time.
    is_damaged: bool,
    /// How the machine was started at that time.
    list: Option<Arc<MemberSet>>,
    pub(super) was_used: bool,
    /// The hosts that know that the member's log has grown beyond this snapshot.
    pub(super) witnesses: Witnesses,
}

/// The end of a log: the votes after `executed`, the newest of which has `ballot`.
#[derive(Clone, Copy)]
pub(super) struct UncommittedTail {
    pub(super) executed: Decree,
    pub(super) ballot: Ballot,
}

impl World<'_> {
    /// Begins the snapshot `number`. With a `pause`, it copies one file at a time while the machine runs.
    /// Otherwise it copies the whole disk at once.
    pub(super) fn take_snapshot(&mut self, host: usize, number: usize, pause: Option<Duration>) {
        let machine = &self.nodes[host];
        // Only a copy of the whole disk keeps the record of its damage.
        let pause = if machine.disk.has_been_harmed() { None } else { pause };
        let (disk, mut pending) = if pause.is_some() {
            (SimDisk::with_directory(Path::new(DIRECTORY)), machine.disk.paths())
        } else {
            (machine.disk.image(), Vec::new())
        };
        disk.state().directories.extend(machine.disk.state().directories.iter().cloned());
        // A tool copies in the order of the directory, which may be any.
        pending.sort_by_cached_key(|_| self.rng.bits());
        let observed = &machine.observed;
        // A founder has the right to vote before the set has acknowledged anything, and its copy keeps that
        // right.
        let is_empty = observed.has_empty_directory() && observed.first_election_at.is_none();
        let configuration = if is_empty { None } else { observed.configuration.as_ref() };
        let ballot = if pause.is_none() { machine.newest_ballot() } else { None };
        let snapshot = Snapshot {
            host,
            disk,
            store: machine.store.duplicate(),
            has_lost_store: machine.has_lost_store,
            pending,
            pause,
            highest_decree: machine.observed.accepted,
            members: configuration.map(|own| Arc::clone(&own.members)),
            tail: ballot.map(|ballot| UncommittedTail { executed: observed.executed, ballot }),
            is_damaged: pause.is_some() || machine.has_damaged_directory(),
            list: machine.list.clone(),
            was_used: machine.is_used,
            witnesses: Witnesses::default(),
        };
        self.account.snapshots.insert(number, snapshot);
        self.copy_file(number);
    }

    /// Copies the next pending file of a snapshot, and schedules the one after it.
    pub(crate) fn copy_file(&mut self, number: usize) {
        let Some(snapshot) = self.account.snapshots.get_mut(&number) else { return };
        let (Some(path), Some(pause)) = (snapshot.pending.pop(), snapshot.pause) else { return };
        let machine = &self.nodes[snapshot.host];
        if machine.disk.has_been_harmed() {
            // The tool meets damage, and copies the whole disk instead.
            snapshot.disk = machine.disk.image();
            snapshot.pending.clear();
        } else if let Some(bytes) = machine.disk.get(&path) {
            snapshot.disk.put(&path, &bytes);
        }
        snapshot.highest_decree = snapshot.highest_decree.max(machine.observed.accepted);
        snapshot.witnesses = Witnesses::default();
        self.after(pause, Event::CopyFile(number));
    }

    /// Stops a machine, and puts its snapshot back. Returns whether there is such a snapshot.
    pub(super) fn put_snapshot_back(&mut self, number: usize) -> bool {
        while self.account.snapshots.get(&number).is_some_and(|snapshot| !snapshot.pending.is_empty()) {
            self.copy_file(number);
        }
        let Some(snapshot) = self.account.snapshots.remove(&number) else { return false };
        let Snapshot { host, members, witnesses, .. } = snapshot;
        self.stop_machine(host);
        let machine = &mut self.nodes[host];
        machine.disk = snapshot.disk;
        machine.list = snapshot.list;
        machine.store = snapshot.store;
        machine.has_lost_store = snapshot.has_lost_store;
        machine.slips.forget_directory();
        self.note_loss(host, crate::world::disk::Loss::Disk);
        self.nodes[host].observed.is_damaged = snapshot.is_damaged;
        self.account_for_loss(host, members.map_or(Loss::EMPTY, |members| Loss::Old { members, witnesses }));
        true
    }
}
