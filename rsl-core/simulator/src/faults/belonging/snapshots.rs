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
    /// The highest decree that the copy may hold, and the members when the copying began. `members` is `None`
    /// for an empty directory.
    pub(super) end: Decree,
    members: Option<Arc<MemberSet>>,
    /// The last executed decree and the ballot of the newest vote, if the snapshot is of one moment of a
    /// running member.
    pub(super) tail: Option<(Decree, Ballot)>,
    /// The files may not fit each other, because they were damaged or were copied one at a time.
    is_damaged: bool,
    /// How the machine was started at that time.
    list: Option<Arc<MemberSet>>,
    pub(super) was_used: bool,
    /// The hosts that know that the member's log has grown beyond this snapshot.
    pub(super) witnesses: Witnesses,
}

impl World<'_> {
    /// Begins the snapshot `number`. With a `pause`, it copies one file at a time while the machine runs.
    /// Otherwise it copies the whole disk at once.
    pub(super) fn take_snapshot(&mut self, host: usize, number: usize, pause: Option<Duration>) {
        let known = &self.nodes[host];
        // Only a copy of the whole disk keeps the record of its damage.
        let pause = if known.disk.has_been_harmed() { None } else { pause };
        let (disk, mut pending) = if pause.is_some() {
            (SimDisk::with_directory(Path::new(DIRECTORY)), known.disk.paths())
        } else {
            (known.disk.image(), Vec::new())
        };
        disk.state().directories.extend(known.disk.state().directories.iter().cloned());
        // A tool copies in the order of the directory, which may be any.
        pending.sort_by_cached_key(|_| self.rng.bits());
        let is_empty = matches!(known.seen.loss, Some((Loss::Empty { .. }, _)));
        let configuration = if is_empty { None } else { known.seen.configuration.as_ref() };
        let snapshot = Snapshot {
            host,
            disk,
            store: known.store.duplicate(),
            has_lost_store: known.has_lost_store,
            pending,
            pause,
            end: known.seen.accepted,
            members: configuration.map(|own| Arc::clone(&own.members)),
            tail: known
                .newest_ballot()
                .filter(|_| pause.is_none())
                .map(|ballot| (known.seen.executed, ballot)),
            is_damaged: pause.is_some() || known.has_damaged_directory(),
            list: known.list.clone(),
            was_used: known.is_used,
            witnesses: Witnesses::default(),
        };
        self.account.snapshots.insert(number, snapshot);
        self.copy_file(number);
    }

    /// Copies the next pending file of a snapshot, and schedules the one after it.
    pub(crate) fn copy_file(&mut self, number: usize) {
        let Some(snapshot) = self.account.snapshots.get_mut(&number) else { return };
        let (Some(path), Some(pause)) = (snapshot.pending.pop(), snapshot.pause) else { return };
        let known = &self.nodes[snapshot.host];
        if known.disk.has_been_harmed() {
            // The tool meets damage, and copies the whole disk instead.
            snapshot.disk = known.disk.image();
            snapshot.pending.clear();
        } else if let Some(bytes) = known.disk.get(&path) {
            snapshot.disk.put(&path, &bytes);
        }
        snapshot.end = snapshot.end.max(known.seen.accepted);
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
        let known = &mut self.nodes[host];
        known.disk = snapshot.disk;
        known.list = snapshot.list;
        known.store = snapshot.store;
        known.has_lost_store = snapshot.has_lost_store;
        known.slips.forget_directory();
        self.note_loss(host, crate::world::disk::Loss::Disk);
        self.nodes[host].seen.is_damaged = snapshot.is_damaged;
        self.account_for_loss(host, members.map_or(Loss::EMPTY, |members| Loss::Old { members, witnesses }));
        true
    }
}
