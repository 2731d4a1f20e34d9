//! An operator makes the directories of a new set with the shipped tools, on a machine whose power fails
//! during and after their runs.

use std::fmt::Display;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::disk::{Crash, SimDisk};
use super::process::DIRECTORY;
use crate::checks::checker::Violation;
use crate::rng::Rng;
use rsl_core_node::files::receive_state;
use rsl_core_protocol::types::{Decree, DirectoryId, MemberSet, Node};
use rsl_core_storage::tools::{
    self, BackupFile, Exactly, NewMember, NewSet, RestorePoint, Timekeeping, Until,
};
use rsl_core_storage::{CheckpointReader, Conversion, Disk, Listing, Survivor, read_lineage};

/// The working directory of the new members.
pub(crate) const NEW_SET_DIRECTORY: &str = "new";
pub(crate) const BACKUP_PATH: &str = "backups/latest";
const EARLIER_BACKUP: &[u8] = b"an earlier backup";

/// How a new set is made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tool {
    /// `rsl recover`, from all surviving directories.
    Recover,
    /// `rsl convert --members`, from the first surviving directory.
    Convert,
    /// `rsl backup` of a running member, then `rsl restore`, most often with the logs of any node up to a
    /// cut.
    Restore,
}

impl Tool {
    pub(crate) const MIX: [Tool; 5] =
        [Tool::Recover, Tool::Recover, Tool::Convert, Tool::Restore, Tool::Restore];
}

/// Why there is no new set.
pub(crate) enum NoSet {
    /// A tool does not accept what it was given.
    Refused(String),
    Violation(Violation),
}

pub(crate) fn refused(why: impl Display) -> NoSet {
    NoSet::Refused(why.to_string())
}

fn violated(text: impl Display) -> NoSet {
    NoSet::Violation(Violation::new("tools", text.to_string()))
}

fn is_usable(state: &mut CheckpointReader) -> bool {
    state.verify_rest().is_ok()
}

/// Whether a replica that is given a list of members would start on this directory.
fn would_start(disk: &Arc<dyn Disk>, dir: &Path) -> bool {
    let any_members = Some(Arc::default());
    let zeroes_ahead = 0;
    tools::plan_start(disk, dir, any_members, zeroes_ahead, &mut is_usable).outcome.is_ok()
}

/// Whether a restore has finished in `dir`. Fails if it has left files on which a replica starts [HARD-70].
fn is_restored(disk: &dyn Disk, dir: &Path, checkpoint: Decree) -> Result<bool, NoSet> {
    let listing = Listing::read(disk, dir).unwrap_or_default();
    if listing.entries.is_empty() || tools::is_being_restored(disk, dir).map_err(violated)? {
        Ok(false)
    } else if listing.checkpoints == [checkpoint] {
        Ok(true)
    } else {
        Err(violated("an interrupted restore leaves a directory without its mark"))
    }
}

/// The bytes of a random identity, which must not be zero.
fn nonzero_id(rng: &mut Rng) -> [u8; 16] {
    (u128::from(rng.bits()) + 1).to_le_bytes()
}

pub(crate) fn directory_of(node: &Node) -> PathBuf {
    Path::new(NEW_SET_DIRECTORY).join(node.id.to_string())
}

/// What a backup records about a state besides its bytes.
pub(crate) struct StateHeader {
    /// The last decree that the state includes.
    pub(crate) decree: Decree,
    pub(crate) configuration: u32,
    pub(crate) members: MemberSet,
}

/// The operator's machine.
pub(crate) struct Workstation {
    /// The disk, as the simulator inspects it and injects faults.
    pub(crate) files: SimDisk,
    /// The same disk, as the tools use it.
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) rng: Rng,
}

impl Workstation {
    pub(crate) fn new(seed: u64) -> Workstation {
        let files = SimDisk::with_directory(Path::new(NEW_SET_DIRECTORY));
        Workstation { disk: Arc::new(files.clone()), files, rng: Rng::new(seed, 0) }
    }

    /// Runs a tool. After a success, the disk may be reset and the tool run again, with a power failure at a
    /// random write. The result must survive another power failure.
    fn run<T>(&mut self, tool: impl Fn(&mut Workstation) -> Result<T, NoSet>) -> Result<T, NoSet> {
        let disk_before = self.files.keep();
        let changes_before = self.files.changes();
        let mut result = tool(self)?;
        if self.rng.chance(600) {
            // The undisturbed run has shown how many changes the tool makes.
            let changes_until_failure = self.rng.below(self.files.changes() - changes_before);
            self.files.put_back(disk_before);
            self.files.arm(changes_until_failure);
            result = self.run_with_power_failure(&tool)?;
        }
        self.files.crash(Crash::Power, &mut self.rng);
        Ok(result)
    }

    /// Runs a tool on a disk that is about to fail. If that stops the tool, a second run must succeed.
    fn run_with_power_failure<T>(
        &mut self,
        tool: &impl Fn(&mut Workstation) -> Result<T, NoSet>,
    ) -> Result<T, NoSet> {
        let first_run = tool(self);
        if !matches!(first_run, Err(NoSet::Refused(_))) {
            return first_run;
        }
        self.files.crash(Crash::Power, &mut self.rng);
        match tool(self) {
            Err(NoSet::Refused(why)) => {
                Err(violated(format_args!("a tool cannot be repeated after a power failure: {why}")))
            }
            second_run => second_run,
        }
    }

    /// Where the copy of the disk of a node is.
    pub(crate) fn copy_of(node: usize) -> PathBuf {
        PathBuf::from(format!("old-{node}"))
    }

    /// Copies the disk of a node, and makes the copy independent of its journal. `None` if it has no history.
    pub(crate) fn fetch(&mut self, node: usize, from: &SimDisk) -> Result<Option<Survivor>, NoSet> {
        let place = Workstation::copy_of(node);
        self.files.copy_from(from, Path::new(""), &place);
        let path = place.join(DIRECTORY);
        self.run_conversion(&path, None)?;
        if tools::without_history(&*self.disk, &path).is_some() {
            return Ok(None);
        }
        let verdict = tools::examine_survivor(&self.disk, &path, &mut is_usable).map_err(refused)?;
        let survivor = verdict.map_err(refused)?;
        Ok(Some(survivor))
    }

    /// Runs `rsl convert` on a directory. With `None`, the directory keeps its members.
    fn run_conversion(&mut self, path: &Path, members: Option<&[Node]>) -> Result<(), NoSet> {
        self.run(|station| {
            let mut conversion = Conversion::new(&station.disk, path);
            conversion.members = members.map(<[Node]>::to_vec);
            let is_dry_run = false;
            let problems = tools::convert(&conversion, is_dry_run, &mut is_usable).map_err(refused)?.problems;
            if problems.is_empty() { Ok(()) } else { Err(refused(problems.join("; "))) }
        })
    }

    /// Converts a surviving directory to the new members, and gives each of them a copy. One that has lost
    /// data is recovered instead, as the refusal advises.
    pub(crate) fn convert(&mut self, from: &Survivor, nodes: &[Node]) -> Result<(), NoSet> {
        match self.run_conversion(from.path(), Some(nodes)) {
            Err(NoSet::Refused(why)) if why.contains("use `rsl recover`") => {
                return self.recover(from, nodes);
            }
            converted => converted?,
        }
        for node in nodes {
            self.files.copy_from(&self.files, from.path(), &directory_of(node));
        }
        Ok(())
    }

    /// Runs `rsl recover`, which makes the directories of all new members from a surviving one.
    pub(crate) fn recover(&mut self, from: &Survivor, nodes: &[Node]) -> Result<(), NoSet> {
        self.run(|Workstation { disk, rng, .. }| {
            // An interrupted run may have left some of the directories, or all.
            let existing: Vec<_> =
                nodes.iter().map(directory_of).filter(|path| disk.list(path).is_ok()).collect();
            if existing.len() == nodes.len() {
                return Ok(());
            }
            // All directories must come from one run of the tool, because each run draws a new identity for
            // the set.
            for path in existing {
                disk.rename(&path, &path.with_extension("discarded")).map_err(refused)?;
            }
            let into = Path::new(NEW_SET_DIRECTORY);
            let stage = &into.join(format!("recover-{}", rng.bits()));
            tools::create_directories(&**disk, stage).map_err(refused)?;
            let mut random = || Ok(nonzero_id(rng));
            NewSet { nodes, into, stage, now: 0 }.make(disk, from, &mut random).map(drop).map_err(refused)
        })
    }

    /// Replaces an earlier backup with the bytes of a checkpoint.
    pub(crate) fn back_up_checkpoint(&mut self, bytes: &[u8]) -> Result<Decree, NoSet> {
        self.back_up(bytes, |file, stream| {
            file.write_checkpoint(&mut Exactly(stream.take(bytes.len() as u64)))
        })
    }

    /// Replaces an earlier backup with a state on disk. `header` is the member's answer, and `sent` is the
    /// state that followed it.
    pub(crate) fn back_up_state(&mut self, header: StateHeader, sent: &[u8]) -> Result<Decree, NoSet> {
        let StateHeader { decree, configuration, members } = header;
        self.back_up(sent, |file, mut stream| {
            file.write_state(decree, configuration, members.clone(), |into| receive_state(&mut stream, into))
        })
    }

    /// Makes a backup from a state and a constructed header, as for a state on disk. No fault is injected.
    pub(crate) fn put_state(&mut self, header: StateHeader, state: &[u8]) -> Result<Decree, NoSet> {
        let path = Path::new(BACKUP_PATH);
        tools::create_directories(&*self.disk, &path.with_file_name("")).map_err(violated)?;
        let file = BackupFile { disk: &self.disk, path, random: 0, protect: &|_, _| Ok(()) };
        let StateHeader { decree, configuration, members } = header;
        file.write_state(decree, configuration, members, |into| into.write_all(state)).map_err(violated)
    }

    /// Replaces an earlier backup with what a member has sent. The connection breaks at the first attempt.
    fn back_up(
        &mut self,
        sent: &[u8],
        write: impl Fn(BackupFile<'_>, &[u8]) -> std::io::Result<Decree>,
    ) -> Result<Decree, NoSet> {
        let path = Path::new(BACKUP_PATH);
        let attempt = |station: &mut Workstation, stream: &[u8]| {
            let random = station.rng.bits();
            let file = BackupFile { disk: &station.disk, path, random, protect: &|_, _| Ok(()) };
            write(file, stream).map_err(refused)
        };
        self.disk.create_dir(&path.with_file_name("")).map_err(violated)?;

        // An undisturbed run shows what a complete backup looks like.
        attempt(self, sent)?;
        let complete_backup = self.files.get(path);

        // Start again from an earlier backup, with a connection that breaks.
        self.files.put(path, EARLIER_BACKUP);
        self.files.settle();
        let truncated = &sent[..self.rng.index(sent.len())];
        // A cut may remove only the ballot after the state. The backup then succeeds, and must be complete.
        if attempt(self, truncated).is_ok() && self.files.get(path) != complete_backup {
            return Err(violated("a part of a state is taken for a backup"));
        }

        // Whichever attempt has failed, the file must be one of the two backups.
        let decree = self.run(|station| {
            let found = station.files.get(path);
            if found != complete_backup && found.as_deref() != Some(EARLIER_BACKUP) {
                return Err(violated("a failed backup has destroyed the earlier one"));
            }
            attempt(station, sent)
        })?;
        if self.files.get(path) == complete_backup {
            Ok(decree)
        } else {
            Err(violated("a power failure takes a finished backup"))
        }
    }

    /// Restores the backup, with a separate run of the tool for each member.
    pub(crate) fn restore(&mut self, nodes: &[Node]) -> Result<(), NoSet> {
        let backup = Path::new(BACKUP_PATH);
        let header = CheckpointReader::open(&*self.disk, backup).map_err(violated)?.header().clone();
        let members = tools::restored_members(&header, nodes.to_vec());
        for member_dir in nodes.iter().map(directory_of) {
            self.run(|station| {
                if is_restored(&*station.disk, &member_dir, header.executed)? {
                    return Ok(());
                }
                tools::restore_directory(&station.disk, backup, &member_dir, members.clone()).map_err(refused)
            })?;
        }
        Ok(())
    }

    /// Restores the backup and the logs in `dir`, with a separate run of the tool for each member.
    pub(crate) fn restore_until(
        &mut self,
        dir: &Path,
        until: Until,
        timekeeping: Timekeeping,
        nodes: &[Node],
    ) -> Result<(), NoSet> {
        for node in nodes {
            let member_dir = &directory_of(node);
            self.run(|Workstation { disk, rng, .. }| {
                let point = RestorePoint::find(disk, Path::new(BACKUP_PATH), dir, until, timekeeping)
                    .map_err(refused)?;
                if is_restored(&**disk, member_dir, point.backup_decree())? {
                    return Ok(());
                }

                // Even without its mark, an incomplete directory must not start as a set.
                let has_identity = read_lineage(&**disk, member_dir).is_ok_and(|lineage| lineage.is_some());
                let lacks_checkpoint =
                    Listing::read(&**disk, member_dir).is_ok_and(|found| found.checkpoints.is_empty());
                if has_identity && lacks_checkpoint && would_start(disk, member_dir) {
                    return Err(violated("an interrupted restore starts under the identity of the new set"));
                }

                let directory = DirectoryId::from_bytes(nonzero_id(rng)).expect("it is not zero");
                let members = &point.members(nodes.to_vec());
                point
                    .make(member_dir, NewMember { id: node.id, members, token: "", directory, now: 0 })
                    .map(drop)
                    .map_err(refused)
            })?;
        }
        Ok(())
    }
}
