//! Simulates three mistakes of an operator (*slips*) with the directory of one member, and checks that the
//! replica notices them.
//!
//! | mistake | what happens | begins in |
//! |---|---|---|
//! | old directory | A copy of the directory replaces it some time later. | `keep_old_directory` |
//! | restore | One member is restored from a backup, which makes a new set, while the old set runs. | `restore_one` |
//! | deletion | The logs, and perhaps the checkpoints, are deleted under the running replica. | `delete_files` |
//!
//! The usual safety checks stay on. `belonging.rs` has the slips that turn them off.

use std::path::Path;
use std::time::Duration;

use crate::checks::checker::Violation;
use crate::checks::excuses::Excuse;
use crate::checks::soundness::Soundness;
use crate::checks::witnesses::DirectoryProgress;
use crate::plan::{member, node};
use crate::world::disk::{Crash, Loss, SimDisk};
use crate::world::process::DIRECTORY;
use crate::world::tools::{NEW_SET_DIRECTORY, NoSet, Workstation};
use crate::world::{Check, Event, World};
use rsl_core_protocol::format::{DirectoryRecord, FileName};
use rsl_core_protocol::types::{Decree, Instant, MemberSet};
use rsl_core_storage::{Disk as _, Listing, read_lineage, read_record};

/// A replica must notice deleted files by its first turn after this much time.
const DELETION_NOTICE_TIMEOUT: Duration = Duration::from_secs(4);

/// The operator's mistakes with the directory of one node.
#[derive(Debug, Default)]
pub(crate) struct Slips {
    /// The copy of the directory that will be put back.
    old_copy: Option<DirectoryCopy>,
    /// `Some` while the directory is one that was restored from a backup of this decree, and so belongs to
    /// another set.
    backup_decree: Option<Decree>,
    /// Stays set after a restore is undone, because the messages of that time may arrive much later.
    was_ever_restored: bool,
    /// `Some` from the deletion of files under the running replica until it has replaced them.
    deletion: Option<Deletion>,
    /// The time by which the replica must have noticed the deletion.
    notice_deadline: Instant,
}

#[derive(Debug)]
struct DirectoryCopy {
    disk: SimDisk,
    /// The number of the set's configuration when the copy was made.
    configuration: u32,
}

/// Whether a replica has noticed that its files are deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Deletion {
    Unnoticed,
    Noticed,
}

impl Slips {
    pub(crate) const fn has_deleted_files(&self) -> bool {
        self.deletion.is_some()
    }

    /// The slips of another machine that gets a copy of this directory. Deleted files are missing there too.
    pub(crate) fn of_copy(&self) -> Slips {
        Slips { deletion: self.deletion, ..Slips::default() }
    }

    /// Forgets the slips of the present directory, when the node gets another directory.
    pub(crate) const fn forget_directory(&mut self) {
        self.backup_decree = None;
        self.deletion = None;
    }
}

/// The content of the identity file on this disk. `None` if that file is missing or damaged.
pub(crate) fn record_of(disk: &SimDisk) -> Option<DirectoryRecord> {
    read_record(disk, Path::new(DIRECTORY)).ok().flatten()
}

/// Whether the replica has replaced its deleted files. All logs were deleted, so any log that continues a
/// checkpoint is a new one.
fn has_new_files(disk: &SimDisk) -> bool {
    let files = Listing::read(disk, Path::new(DIRECTORY)).unwrap_or_default();
    let Some(newest_checkpoint) = files.checkpoints.last() else { return false };
    files.logs.first().is_some_and(|oldest_log| *oldest_log <= newest_checkpoint.next())
}

impl World<'_> {
    /// The number and the members of the newest configuration.
    fn present_configuration(&self) -> (u32, MemberSet) {
        let (number, _, members) =
            self.checker.history.configurations().next_back().expect("a set has a configuration");
        (number, members.clone())
    }

    /// Whether the checks could judge a loss at this node: it would be the first problem of its directory,
    /// and the plan stays within the fault model.
    fn may_lose_files_by_mistake(&self, node: usize) -> bool {
        let is_untouched = self.is_sound(node) && !self.nodes[node].disk.has_been_harmed();
        is_untouched && !self.plan.exceeds_model && self.may_lose(node)
    }

    /// Copies a node's disk, and schedules putting the copy back after `lasts`. Meanwhile the node continues
    /// with its directory, or with an empty one.
    pub(crate) fn keep_old_directory(&mut self, node: usize, runs_empty: bool, lasts: Duration) {
        if !self.may_lose_files_by_mistake(node) {
            return self.count_skipped_fault();
        }
        let downtime = self.rng.millis(10, 500);
        self.crash(node, Crash::Kill, downtime);
        let disk = SimDisk::with_directory(Path::new(DIRECTORY));
        let root = Path::new("");
        disk.copy_from(&self.nodes[node].disk, root, root);
        if runs_empty {
            self.wipe(node);
        }
        let (configuration, _) = self.present_configuration();
        self.nodes[node].slips.old_copy = Some(DirectoryCopy { disk, configuration });
        self.after(lasts, Event::PutBack(node));
    }

    /// Undoes a restore, and puts the copy of an old directory back, if the node has either. It does so
    /// whether or not the others could notice that the directory is old.
    pub(crate) fn put_back(&mut self, node: usize) {
        self.undo_restore(node);
        let Some(copy) = self.nodes[node].slips.old_copy.take() else { return };
        if self.is_healed() || !self.may_lose(node) {
            return self.count_skipped_fault();
        }
        let generation = record_of(&copy.disk).map_or(0, |record| record.generation);
        let progress = DirectoryProgress { generation, last_decree: copy.disk.highest_decree() };
        let downtime = self.rng.millis(10, 2_000);
        self.crash(node, Crash::Kill, downtime);
        self.nodes[node].disk = copy.disk;
        self.nodes[node].slips.forget_directory();
        self.note_loss(node, Loss::Disk);
        self.note_identity_loss();
        self.note_old_directory(node, copy.configuration, progress);
        self.trace.note(self.now, &[35, node as u64], || format!("node {node} has its old directory again"));
    }

    /// Records the damage to a small file. The identity file holds the directory's *generation*, a counter by
    /// which the others recognize an old copy. Without that file, they may take the directory for one.
    pub(crate) fn note_generation_loss(&mut self, node: usize) {
        // The warning about a damaged identity file makes the operator check the directory, and undo a
        // restore.
        if read_lineage(&self.nodes[node].disk, Path::new(DIRECTORY)).is_err() {
            self.undo_restore(node);
        }
        self.account_for_small_file(node);
        if self.nodes[node].soundness == Soundness::Sound && record_of(&self.nodes[node].disk).is_none() {
            self.nodes[node].soundness = Soundness::Lost;
        }
    }

    /// Replaces the directory of a node by one that is restored from a backup of a running member, for the
    /// same members.
    pub(crate) fn restore_one(&mut self, target: usize, lasts: Duration) -> Check {
        let (_, members) = self.present_configuration();
        let mut station = Workstation::new(self.rng.bits());
        // The old set must keep a majority without the target.
        let is_dispensable = members.voters().count() > 2 && members.contains(node(target).id);
        let may_restore = is_dispensable && self.are_all_directories_settled() && self.may_lose(target);
        if !may_restore {
            self.count_skipped_fault();
            return Ok(());
        }

        // The tools make a directory for each member on the operator's workstation.
        let all_nodes: Vec<usize> = (0..self.nodes.len()).collect();
        let backup_decree = match self.make_from_backup(&mut station, &all_nodes, &members) {
            Ok(Some(source)) => source.proved,
            Ok(None) | Err(NoSet::Refused(_)) => return Ok(()),
            Err(NoSet::Violation(violation)) => return Err(violation),
        };

        // Only the target gets its new directory.
        let downtime = self.rng.millis(10, 500);
        self.crash(target, Crash::Kill, downtime);
        self.wipe(target);
        let restored_path = Path::new(NEW_SET_DIRECTORY).join(member(target).to_string());
        self.nodes[target].disk.copy_from(&station.files, &restored_path, Path::new(DIRECTORY));
        self.nodes[target].slips.backup_decree = Some(backup_decree);
        self.nodes[target].slips.was_ever_restored = true;
        self.after(lasts, Event::PutBack(target));
        Ok(())
    }

    /// Whether no directory has a problem, and each has the set's identity. One without it would take the
    /// identity of a restored directory.
    fn are_all_directories_settled(&self) -> bool {
        let is_settled = |node: usize| {
            let record = record_of(&self.nodes[node].disk);
            let has_identity = record.is_some_and(|record| record.lineage().is_some());
            has_identity && self.is_sound(node) && !self.was_restored(node)
        };
        let mut used_nodes = (0..self.nodes.len()).filter(|node| self.nodes[*node].is_used);
        !self.plan.exceeds_model && used_nodes.all(is_settled)
    }

    /// Whether the node has a restored directory at present.
    pub(crate) fn is_restored(&self, node: usize) -> bool {
        self.nodes[node].slips.backup_decree.is_some()
    }

    /// Whether the node has or has had a restored directory.
    pub(crate) fn was_restored(&self, node: usize) -> bool {
        self.nodes.get(node).is_some_and(|node| node.slips.was_ever_restored)
    }

    /// Undoes a restore: the operator follows the replica's message, and gives it an empty directory.
    pub(crate) fn undo_restore(&mut self, node: usize) {
        if self.is_restored(node) {
            self.crash(node, Crash::Kill, Duration::from_millis(100));
            self.nodes[node].disk = SimDisk::with_directory(Path::new(DIRECTORY));
            self.nodes[node].slips.forget_directory();
            self.note_loss(node, Loss::Disk);
            self.account_for_wipe(node);
            if self.plan.service.stores_state {
                self.empty_store(node);
            }
        }
    }

    /// Deletes files under a running replica.
    pub(crate) fn delete_files(&mut self, node: usize, includes_checkpoints: bool) {
        let machine = &self.nodes[node];
        let runs_without_journal = machine.process.is_some() && self.plan.journal.is_none();
        if !runs_without_journal || !self.may_lose_files_by_mistake(node) {
            return self.count_skipped_fault();
        }
        let Ok(listing) = Listing::read(&machine.disk, Path::new(DIRECTORY)) else { return };
        let mut names: Vec<FileName> = listing.logs.into_iter().map(FileName::Log).collect();
        if includes_checkpoints {
            names.extend(listing.checkpoints.into_iter().map(FileName::Checkpoint));
        }
        for name in names {
            // On a failing disk the file stays.
            let _ = machine.disk.remove(&Path::new(DIRECTORY).join(name.to_string()));
        }
        let _ = machine.disk.sync_dir(Path::new(DIRECTORY));
        self.nodes[node].slips.deletion = Some(Deletion::Unnoticed);
        self.nodes[node].was_ever_damaged = true;
        self.nodes[node].has_lost_way_back |= self.release.has_reached(node);
        self.nodes[node].slips.notice_deadline = self.now + DELETION_NOTICE_TIMEOUT;
        self.trace.note(self.now, &[36, node as u64], || format!("the files of node {node} are deleted"));
    }

    /// Before a start, counts the deleted files that the last process has not replaced as a loss of all logs.
    pub(crate) fn count_deleted_files(&mut self, node: usize) {
        let had_deleted_files = self.nodes[node].slips.deletion.take().is_some();
        if had_deleted_files && !has_new_files(&self.nodes[node].disk) {
            self.note_loss(node, Loss::AllLogs);
            self.note_loss_of_all_logs(node);
        }
    }

    /// Restarts the replicas whose files are deleted, once half of the time for progress is gone. The manual
    /// allows the set to wait for that restart.
    pub(crate) fn restart_without_files(&mut self) {
        if !self.is_half_of_progress_time_gone() {
            return;
        }
        for node in 0..self.nodes.len() {
            if self.nodes[node].slips.has_deleted_files() {
                self.excuse(Excuse::DeletedLog, "liveness");
                self.crash(node, Crash::Kill, Duration::from_millis(100));
            }
        }
    }

    /// Checks after a node's turn that it reacts correctly to moved, deleted and restored files.
    pub(crate) fn watch_slips(&mut self, node: usize) -> Check {
        self.check_identity_is_known()?;
        self.watch_witnesses(node);
        if self.nodes[node].process.is_some() && self.nodes[node].disk.is_written_elsewhere() {
            return Err(Violation::new("HARD-399", format!("node {node} writes outside its directory")));
        }
        self.follow_report_of_lost_files(node)?;
        self.check_deletion_is_noticed(node)?;
        self.check_history_is_own(node)
    }

    /// Updates the deletion from whether the replica reports lost files. It must not do so without a
    /// cause [HARD-399].
    fn follow_report_of_lost_files(&mut self, node: usize) -> Check {
        let machine = &mut self.nodes[node];
        let Some(process) = &machine.process else { return Ok(()) };
        let deletion = &mut machine.slips.deletion;
        if !process.node.has_lost_files() {
            if *deletion == Some(Deletion::Noticed) {
                // The report has ended, so the replica has replaced the files.
                *deletion = None;
            }
        } else if deletion.is_some() {
            *deletion = Some(Deletion::Noticed);
        } else if !machine.was_ever_damaged {
            let text = format!("node {node} misses files that nobody has deleted");
            return Err(Violation::new("HARD-399", text));
        }
        Ok(())
    }

    /// Checks that a replica notices deleted files in time [HARD-399].
    fn check_deletion_is_noticed(&mut self, node: usize) -> Check {
        let machine = &mut self.nodes[node];
        let Some(process) = &machine.process else { return Ok(()) };
        let slips = &mut machine.slips;

        // The replica inspects its files outside of its main loop. While a freeze or a slow disk stalls that
        // inspection, the timeout begins anew.
        let stalled_until = process
            .frozen_until
            .max(machine.conditions.slow_disk_until)
            .max(machine.conditions.hung_disk_until);
        let last_stalled_at = stalled_until.min(self.now);
        slips.notice_deadline = slips.notice_deadline.max(last_stalled_at + DELETION_NOTICE_TIMEOUT);

        let is_overdue = slips.deletion == Some(Deletion::Unnoticed) && self.now > slips.notice_deadline;
        if !is_overdue {
            return Ok(());
        }
        if has_new_files(&machine.disk) {
            // The replica has replaced the files before it could notice their loss.
            slips.deletion = None;
            return Ok(());
        }
        Err(Violation::new("HARD-399", format!("node {node} does not miss its deleted files")))
    }

    /// Checks that a replica reports no fork without a cause, and that a restored one does not follow the old
    /// set [V7-45] [V7-47].
    fn check_history_is_own(&self, node: usize) -> Check {
        let machine = &self.nodes[node];
        let Some(process) = &machine.process else { return Ok(()) };
        if let Some(difference) = process.node.difference()
            && process.node.has_other_history()
            && !self.checker.history_may_fork()
        {
            return Err(Violation::new("V7-47", format!("node {node}: {difference}")));
        }

        // A restored directory begins with the vote that follows the backup. No other member belongs to its
        // new set, so any later vote comes from the old one.
        if let Some(backup_decree) = machine.slips.backup_decree
            && process.node.status().accepted.decree > backup_decree.next()
        {
            let text = format!("node {node} continues the old history after a restore");
            return Err(Violation::new("V7-45", text));
        }
        Ok(())
    }
}
