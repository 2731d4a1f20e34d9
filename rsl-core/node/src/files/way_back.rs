//! Keeps the files needed to roll back an upgrade of the service: the last checkpoint that the earlier build can load,
//! and the logs [V7-63].

use std::sync::atomic::Ordering;

use rsl_core_protocol::engine::CheckpointInfo;
use rsl_core_protocol::format::FileName;
use rsl_core_protocol::types::Decree;
use rsl_core_protocol::wire::LogRange;
use rsl_core_storage::{CheckpointReader, Listing};

use super::Files;
use crate::replicated::saved_by;

#[derive(Clone, Copy, Debug)]
pub(super) struct WayBack {
    /// The application version that the set has agreed on. A rollback returns to this version.
    version: u32,
    /// The newest checkpoint that every build of `version` can load.
    pub(super) checkpoint: Option<CheckpointInfo>,
}

impl Files {
    /// Keeps the files that a rollback to this version of the service needs. With `None`, old files are deleted as usual.
    pub(crate) fn keep_way_back(&self, version: Option<u32>) {
        let known = &mut *self.way_back.lock();
        let checkpoint = known.and_then(|known| known.checkpoint);
        *known = version.map(|version| WayBack { version, checkpoint });
    }

    /// Searches for the newest checkpoint that the older build of the service could load after a rollback. Called when files were added or
    /// deleted. Blocks on disk I/O.
    pub(crate) fn find_way_back(&self) {
        let Some(WayBack { version, .. }) = *self.way_back.lock() else { return };
        let (disk, path) = (&**self.directory.disk(), self.directory.path());
        let Ok(listing) = Listing::read(disk, path) else { return };
        let is_of_newer_build = |decree: Decree| {
            let reader = CheckpointReader::open(disk, &self.checkpoint_path(decree));
            reader.ok().and_then(|mut state| saved_by(&mut state).ok()).map(|build| build > version)
        };
        for &decree in listing.checkpoints.iter().rev() {
            let is_known = self.way_back_checkpoint() == Some(decree);
            // Do not reread the current rollback checkpoint. Otherwise a read error would make it eligible for deletion.
            if is_known || is_of_newer_build(decree) == Some(false) {
                let size = listing.size(FileName::Checkpoint(decree));
                return self.set_way_back(Some(CheckpointInfo { decree, size }));
            }
        }
        self.set_way_back(None);
    }

    /// Stops offering the rollback files (the checkpoint and logs kept for an older build) if they were deleted. Otherwise a peer would
    /// keep requesting them instead of the newest checkpoint.
    pub(super) fn check_way_back(&self) {
        if self.offered().is_none() {
            return;
        }
        self.forget_deleted_logs();
        let name = self.way_back_checkpoint().map(FileName::Checkpoint);
        if name.is_some_and(|name| self.directory.has_lost(&name.to_string(), 0)) {
            self.find_way_back();
        }
    }

    /// Deletes one checkpoint that was saved during an upgrade and skipped at startup. Returns false if there is none. The newest skipped
    /// checkpoint stays, because the newer build may return, and its header may be the only record of a promise.
    pub(super) fn delete_withdrawn_checkpoint(&self) -> bool {
        let Some((_newest, older)) = self.skipped.split_last() else { return false };
        let disk = &**self.directory.disk();
        for &decree in older.iter().filter(|decree| Some(**decree) > self.current_checkpoint()) {
            let path = self.checkpoint_path(decree);
            let is_marked = CheckpointReader::open(disk, &path)
                .is_ok_and(|mut state| saved_by(&mut state).is_ok_and(|build| build > 0));
            if is_marked && disk.remove(&path).is_ok() {
                tracing::warn!(path = %path.display(), "the disk is nearly full: an old file was deleted early");
                return disk.sync_dir(self.directory.path()).is_ok();
            }
        }
        false
    }

    /// Records that another member fetches the log from this decree on.
    pub fn note_sending_votes(&self, from: Decree) {
        if from < self.index.oldest() && self.offered().is_some() {
            self.has_sent_way_back.store(true, Ordering::Relaxed);
        }
    }

    pub(super) fn note_sent_checkpoint(&self, decree: Decree) {
        if self.way_back_checkpoint() == Some(decree) {
            self.has_sent_way_back.store(true, Ordering::Relaxed);
        }
    }

    /// Returns true if a file that is kept for a rollback was sent to a peer since the last call. The caller must then check the files for
    /// damage. Rollback files are sent unchecked and no new checkpoint replaces them, so the peer would otherwise fetch the same damaged
    /// file forever.
    pub(crate) fn take_scrub_request(&self) -> bool {
        self.has_sent_way_back.swap(false, Ordering::Relaxed)
    }

    fn set_way_back(&self, checkpoint: Option<CheckpointInfo>) {
        if let Some(known) = &mut *self.way_back.lock() {
            known.checkpoint = checkpoint;
        }
    }

    pub(super) fn way_back_checkpoint(&self) -> Option<Decree> {
        Some((*self.way_back.lock())?.checkpoint?.decree)
    }

    /// Returns the rollback checkpoint and its logs, which this replica offers to other members instead of the newest checkpoint. Returns
    /// `None` if the rollback checkpoint is damaged, or the logs do not reach back to it.
    pub(crate) fn offered(&self) -> Option<LogRange> {
        let CheckpointInfo { decree, size } =
            (*self.way_back.lock())?.checkpoint.unwrap_or(CheckpointInfo { decree: Decree::ZERO, size: 0 });
        if self.damaged_checkpoints.lock().contains(&decree) {
            return None;
        }
        let first = self.index.first_served().filter(|first| *first <= decree.next())?;
        // Offer only the entries after the checkpoint, because older logs may hold entries that were never committed.
        let min_decree_in_log = if decree == Decree::ZERO { first } else { decree.next() };
        Some(LogRange { min_decree_in_log, checkpointed_decree: decree, checkpoint_size: size })
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::Ipv4Addr;
    use std::path::Path;
    use std::sync::Arc;

    use rsl_core_protocol::format::Record;
    use rsl_core_protocol::types::{Ballot, Configuration, MemberId, MemberSet, Node, ProtocolVersion};
    use rsl_core_protocol::wire::{Header, Vote, VoteContent};
    use rsl_core_storage::{
        CheckpointWriter, Directory, MemDisk, NewCheckpoint, RestoreSettings, RestoreTarget, Retention,
        SAVED_BY, SaveAnswer, restore,
    };

    use super::*;
    use crate::files::{FileSettings, Sending, StoppedTimer, check_directory};
    use crate::shared::{CallbackLock, NodeState, RequestQueue};

    /// The checkpoints that the builds of versions 1 and 2 have saved.
    const EARLIER: Decree = Decree(3);
    const NEWER: Decree = Decree(6);

    /// A build of this version.
    struct Build(u32);

    impl RestoreTarget for Build {
        fn load(&mut self, state: Option<&mut CheckpointReader>) -> bool {
            state.is_none_or(|state| saved_by(state).unwrap() <= self.0)
        }

        fn execute(&mut self, _: &Vote) -> bool {
            false
        }

        fn reconfigured(&mut self, _: &Configuration) {}

        fn save(&mut self, _: &mut dyn Write) -> SaveAnswer {
            SaveAnswer::Refused
        }
    }

    /// Starts a build on both checkpoints and one log, in a set of version 1.
    fn start(build: Build) -> (MemDisk, Files) {
        start_on_logs(build, &[(0, 9)])
    }

    /// `logs` has the first and the last decree of each log.
    fn start_on_logs(mut build: Build, logs: &[(u64, u64)]) -> (MemDisk, Files) {
        let (path, member, version) = (Path::new("/data"), MemberId::from_number(1), ProtocolVersion::V4);
        let disk = MemDisk::with_directory(path);
        let promised = Ballot::new(1, member);
        let vote = |decree: Decree| {
            Vote::new(Header::new(version, member, decree, 1, promised), &VoteContent::default()).unwrap()
        };
        for &(first, last) in logs {
            let mut log = Vec::new();
            for decree in first..=last {
                Record::Vote(vote(Decree(decree))).append_to(&mut log).unwrap();
            }
            disk.put(&path.join(format!("{first}.log")), &log);
        }
        let directory = Directory::open(Arc::new(disk.clone()), path).unwrap();
        let node = Node {
            id: member,
            ip: Ipv4Addr::LOCALHOST,
            rsl_port: 4000,
            learn_port: 0,
            app_port: 0,
            host_name: "host".into(),
        };
        let members = Arc::new(MemberSet { nodes: vec![node], ..MemberSet::default() });
        let marked = [&SAVED_BY[..], &2_u32.to_le_bytes()[..]].concat();
        for (executed, state) in [(EARLIER, b"an earlier state".to_vec()), (NEWER, marked)] {
            let configuration =
                Configuration { number: 1, initial_decree: Decree(1), members: Arc::clone(&members) };
            let next_vote = vote(executed.next());
            let new = NewCheckpoint {
                member,
                version,
                executed,
                next_vote,
                promised,
                configuration,
                state_saved: true,
            };
            let mut writer = CheckpointWriter::new(&directory, new).unwrap();
            writer.write_all(&state).unwrap();
            writer.finish().unwrap();
        }
        let retention = Retention::default();
        let settings = RestoreSettings {
            member,
            version,
            initial_members: Some(members),
            retention,
            refuse_damaged_tail: false,
            zeroes_ahead: 0,
        };
        let restored = restore(&directory, &settings, &mut build).unwrap();
        let index = Arc::clone(restored.log.index());
        directory.serve_older_logs(&index);
        let settings = FileSettings {
            retention,
            member,
            max_header: 0,
            alert_size: 0,
            alert_space: 0,
            checkpoint_rate: 0,
            reserve: 0,
        };
        let loaded = restored.recovered.checkpoint.map(|info| info.decree);
        let files = Files::new(directory, index, settings, loaded, Arc::new(StoppedTimer));
        files.keep_way_back((build.0 > 1).then_some(1));
        files.find_way_back();
        (disk, files)
    }

    /// Deletes a file, and returns what the next check misses.
    fn delete(files: &Files, name: FileName) -> Vec<FileName> {
        files.directory.disk().remove(&files.directory.file(name)).unwrap();
        check_directory(files, &NodeState::new(RequestQueue::new(1, 1), 0, CallbackLock::default())).lost
    }

    fn offered(files: &Files) -> Option<Decree> {
        files.offered().map(|range| range.checkpointed_decree)
    }

    /// [V7-63]
    #[test]
    fn a_deleted_checkpoint_is_not_offered() {
        let (_, files) = start(Build(2));
        assert_eq!(offered(&files), Some(EARLIER));
        assert!(delete(&files, FileName::Checkpoint(EARLIER)).is_empty());
        assert_eq!(offered(&files), Some(Decree::ZERO), "the log has the whole history");
    }

    /// [V7-63]
    #[test]
    fn a_damaged_checkpoint_is_not_offered() {
        let (disk, files) = start(Build(2));
        assert!(!files.scrub(&|| true));
        assert_eq!(offered(&files), Some(EARLIER));
        disk.put(&files.checkpoint_path(EARLIER), b"damaged");
        assert!(files.scrub(&|| true));
        assert_eq!(offered(&files), None);
    }

    /// [V7-63]
    #[test]
    fn the_files_for_a_rollback_are_checked_when_a_member_fetches_them() {
        let (disk, files) = start_on_logs(Build(2), &[(0, 4), (5, 9)]);
        files.index.trim(Decree(5));
        disk.put(&files.directory.file(FileName::Log(Decree::ZERO)), b"damaged");
        files.note_sending_votes(NEWER.next());
        files.note_sending(NEWER, Sending::Done);
        assert!(!files.take_scrub_request());
        files.note_sending(EARLIER, Sending::Done);
        assert!(files.take_scrub_request());
        files.note_sending_votes(EARLIER.next());
        assert!(files.take_scrub_request());
        assert!(files.scrub(&|| true));
        assert_eq!(offered(&files), None);
        files.note_sending_votes(EARLIER.next());
        assert!(!files.take_scrub_request());
    }

    /// [V7-63]
    #[test]
    fn the_checkpoints_of_a_withdrawn_build_make_room_for_a_new_one() {
        let (disk, mut files) = start(Build(1));
        let (unmarked, marked) = (Decree(4), Decree(5));
        for (original, copy) in [(EARLIER, unmarked), (NEWER, marked)] {
            disk.put(&files.checkpoint_path(copy), &disk.get(&files.checkpoint_path(original)).unwrap());
        }
        files.skipped = vec![unmarked, marked, NEWER];
        let left_by_a_save = || {
            files.making_room(std::io::sink()).write_all(b"a state").unwrap();
            Listing::read(&disk, files.directory.path()).unwrap().checkpoints
        };
        assert_eq!(left_by_a_save(), [EARLIER, unmarked, marked, NEWER]);
        disk.set_full(true);
        assert_eq!(left_by_a_save(), [EARLIER, unmarked, NEWER]);
    }

    /// [HARD-399]
    #[test]
    fn the_checkpoint_of_a_withdrawn_build_replaces_no_deleted_file() {
        let (_, files) = start(Build(1));
        let (checkpoint, log) = (FileName::Checkpoint(EARLIER), FileName::Log(Decree::ZERO));
        assert_eq!(delete(&files, log), [log]);
        assert_eq!(delete(&files, checkpoint), [checkpoint, log]);
    }
}
