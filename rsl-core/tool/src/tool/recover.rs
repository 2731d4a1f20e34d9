//! `rsl recover`: builds a new replica set from the survivors of one that has permanently lost its
//! majority.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use rsl_core::replica::make_private;
use rsl_core::types::{Decree, Node};
use rsl_core_node::replicated::saved_by;
use rsl_core_protocol::format::{FileName, PROGRESS_FILE, Progress, Promise};
use rsl_core_storage::tools::{NewSet, NoChoice, choose_survivor, create_directories, examine_survivor};
use rsl_core_storage::{CheckpointReader, Disk, PlannedStart, Survivor, ToolDisk, read_identity};

use crate::common::output;
use crate::common::text_input::values::warn_about;
use crate::tool::convert::List;
use crate::tool::inspect::dir::WorkingDir;
use crate::tool::inspect::legacy::is_host_directory;
use crate::tool::inspect::restart::is_usable;
use crate::tool::inspect::store;
use crate::tool::inspect::survey::require_directory;
use crate::tool::new_members::{check_witnesses, rules_out_witness};

/// Make a new replica set from the directories that are left after a majority was lost for good.
///
/// Looks at the directories, says what each one has, and chooses the one that knows most. With --members and
/// --into it makes a directory for each member of a new set: the same state, new members, and a new set
/// identity, so that replicas of this library never accept an old member that returns. Each is checked as a
/// start would read it. The old directories stay as they are. A state on disk is not copied: the output names
/// the store that each new member needs. Without --into, or with --dry-run, nothing is written. Exit code 0:
/// done; 1: no directory can be used, or the new members cannot be given; 2: a directory cannot be read.
///
/// After an interruption or a power failure, run the command again with another path for --into. Use only the
/// directories of that run. If the old directories belong to different sets, one of your paths is wrong.
///
/// If the command says that a new set would lack what follows, or that complete records follow a damaged one,
/// you have to give up data. Work on a copy of the directory. For a log, run `truncate -s OFFSET FILE` with
/// the values from the message, which discards that record and all later ones. Move a damaged checkpoint
/// aside, together with the logs that cannot be read without it.
///
/// The command takes the newest checkpoint, and warns if that was saved during an upgrade. If you want to run
/// the earlier build, move that checkpoint out of a copy of the directory, and recover from the copy into
/// another path. Repeat that until the warning ends.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The member directories that are left. That of a witness is as good as any, and may have the newest
    /// log.
    #[arg(required = true, value_name = "DIR")]
    directories: Vec<PathBuf>,
    /// The members of the new set: ID@HOST:PORT[:LEARNPORT],... A witness has /#witness after its address.
    #[arg(long, value_name = "LIST", requires = "into")]
    members: Option<List>,
    /// Where the new directories are made, one for each member, named after its id. It must not contain them
    /// yet.
    #[arg(long, value_name = "DIR", requires = "members")]
    into: Option<PathBuf>,
    /// Say what would be done, and write nothing.
    #[arg(long)]
    dry_run: bool,
}

impl Args {
    /// Runs the recovery. The exit code says whether the new set can be started.
    pub fn run(self) -> ExitCode {
        match self.recover() {
            Ok(true) => ExitCode::SUCCESS,
            Ok(false) => ExitCode::from(1),
            Err(error) => {
                output::print_error(format_args!("rsl recover: {error}"));
                ExitCode::from(2)
            }
        }
    }

    /// Returns false if it has printed why no new set can be made.
    fn recover(&self) -> io::Result<bool> {
        let mut survivors = self.examine_all()?;
        // The last of equal directories is chosen, and the checkpoint of a witness may be much older.
        survivors.sort_by_key(|survivor| !is_witness(survivor));
        let best = match choose_survivor(&ToolDisk::InPlace, &survivors) {
            Ok(best) => best,
            Err(why) => {
                let label = if why == NoChoice::NoSurvivor { "" } else { "problem  " };
                output::print_line(format_args!("{label}{why}"));
                return Ok(false);
            }
        };
        for survivor in &survivors {
            warn_about_losses(survivor, best.start().accepted.decree());
        }
        print_choice(best);
        warn_about_newer_build(best);

        let (Some(List(nodes)), Some(into)) = (&self.members, &self.into) else {
            output::print_line("Nothing was written: --members and --into make the new set.");
            return Ok(true);
        };
        if let Some(problem) = best.problem(nodes).or_else(|| problem_with_witness(&survivors, nodes)) {
            output::print_line(format_args!("problem  {problem}"));
            return Ok(false);
        }
        warn_about(nodes);
        self.warn_about_old_addresses(best.start(), nodes);
        if self.dry_run {
            output::print_line("Nothing was written, because of --dry-run.");
            return Ok(true);
        }
        make_set(best, nodes, into)?;
        Ok(true)
    }

    /// Prints a line about each directory, and returns those on which a replica would start.
    fn examine_all(&self) -> io::Result<Vec<Survivor>> {
        let mut survivors = Vec::new();
        for path in &self.directories {
            match examine(path).map_err(|error| with_path(path, &error))? {
                Ok(survivor) => {
                    let start = survivor.start();
                    let accepted = start.accepted.position();
                    output::print_line(format_args!(
                        "{}{}: accepted decree {} under ballot {}, executes up to {}",
                        path.display(),
                        if is_witness(&survivor) { " (witness)" } else { "" },
                        accepted.decree,
                        accepted.ballot.id,
                        start.executed
                    ));
                    survivors.push(survivor);
                }
                Err(why) => output::print_line(format_args!("{}: cannot be used: {why}", path.display())),
            }
        }
        Ok(survivors)
    }

    /// Warns if a new member reuses an old id or address, because a returning legacy member does
    /// not check set identities.
    fn warn_about_old_addresses(&self, start: &PlannedStart, nodes: &[Node]) {
        let old = &start.voting_configuration.members.nodes;
        for node in nodes {
            let has_old_id = old.iter().any(|other| other.id == node.id);
            let has_old_address =
                old.iter().any(|other| other.ip == node.ip && other.rsl_port == node.rsl_port);
            if has_old_id || has_old_address {
                output::print_line(format_args!(
                    "Warning: member {} has the id or the address of an old member. A legacy replica that returns there, or \
                     still has it in its configuration, is not recognised as a member of another set: make sure that none can start.",
                    node.id
                ));
            }
        }
    }
}

fn is_witness(survivor: &Survivor) -> bool {
    let identity = read_identity(&ToolDisk::InPlace, survivor.path()).ok().flatten();
    identity.is_some_and(|own| survivor.start().voting_configuration.members.is_witness(own.member))
}

/// The newest checkpoint shows the kind of the service, even if the chosen directory has none.
fn problem_with_witness(survivors: &[Survivor], nodes: &[Node]) -> Option<String> {
    let checkpoints =
        survivors.iter().filter_map(|survivor| Some((survivor.start().checkpoint?.decree, survivor.path())));
    let (decree, directory) = checkpoints.max()?;
    let newest = directory.join(FileName::Checkpoint(decree).to_string());
    check_witnesses(nodes, || rules_out_witness(&newest)).err()
}

/// Says from which directory the new set continues, what may be lost, and which store it needs.
fn print_choice(best: &Survivor) {
    let last = best.start().accepted.decree();
    output::print_line("");
    output::print_line(format_args!("The new set continues from {}.", best.path().display()));
    output::print_line(format_args!(
        "Lost: every request after decree {last} that only the lost members had. These files do not show whether there are any. \
         Decree {last} itself counts as accepted by the set, although it may not have been."
    ));
    if let Some(position) = store::needed_by(best.path(), best.start()) {
        output::print_line(format_args!(
            "The state is on disk, and no directory holds it. Each new member needs a copy of the store that belongs to {}, \
             at {position} or later. Copy it while its service is stopped, and keep the original.",
            best.path().display()
        ));
    }
}

/// Warns if the new set would begin with a checkpoint that the service's earlier build refuses. The files do
/// not show whether the operator has gone back to that build [V7-63].
fn warn_about_newer_build(survivor: &Survivor) {
    let Some(checkpoint) = survivor.start().checkpoint else { return };
    let path = survivor.path().join(FileName::Checkpoint(checkpoint.decree).to_string());
    // `saved_by` gives 0 unless the saving build was newer than the set's version.
    if let Ok(mut state) = CheckpointReader::open(&ToolDisk::InPlace, &path)
        && let Ok(version @ 1..) = saved_by(&mut state)
    {
        output::print_line(format_args!(
            "Warning: {} was saved during an upgrade of the service, so the new members need a build of version {version} or later. To \
             run the earlier build, recover from a copy of the directory without that file.",
            path.display()
        ));
    }
}

/// Warns if a directory shows signs that it once held votes after `last` and has lost them.
fn warn_about_losses(survivor: &Survivor, last: Decree) {
    let path = survivor.path().display();
    let mut lost_up_to = None;
    // `relearn` is either a marker for a loss of unknown extent, or the position of the newest lost vote.
    match survivor.start().relearn {
        Some(marker) if Promise::lost_in(marker).is_some() => output::print_line(format_args!(
            "Warning: {path} was learning what it had lost. It may have acknowledged more than it has now."
        )),
        Some(newest_lost) => lost_up_to = Some(newest_lost.decree),
        None => {}
    }

    let progress =
        fs::read(survivor.path().join(PROGRESS_FILE)).ok().and_then(|bytes| Progress::decode(&bytes.into()));
    let chosen_up_to = progress.map(|progress| progress.chosen);
    let once_held = lost_up_to.max(chosen_up_to);
    if let Some(held) = once_held
        && held > last
    {
        output::print_line(format_args!(
            "Lost: votes up to decree {held}, which are log entries that {path} had accepted and no longer has."
        ));
    }
}

fn with_path(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// Examines a directory. Returns the state that a replica would start with, or why it would not
/// start.
fn examine(path: &Path) -> io::Result<Result<Survivor, String>> {
    require_directory(path)?;
    let directory = WorkingDir::open(path)?;
    let disk: Arc<dyn Disk> = Arc::new(ToolDisk::InPlace);
    let is_reference_host = is_host_directory(&directory)?;
    examine_survivor(&disk, path, &mut |state| is_usable(state, is_reference_host))
}

/// Creates the new members' directories.
fn make_set(from: &Survivor, nodes: &[Node], into: &Path) -> io::Result<()> {
    let disk: Arc<dyn Disk> = Arc::new(ToolDisk::Private);
    create_directories(&*disk, into)?;
    let stage = into.join(format!("recover-{:x}", u128::from_le_bytes(random()?)));
    disk.create_dir(&stage)?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let made = NewSet { nodes, into, stage: &stage, now }.make(&disk, from, &mut random);
    // A leftover staging directory does no harm.
    let _ = fs::remove_dir_all(&stage);
    let (set, directories) = made?;
    for directory in directories {
        make_private(&directory);
        output::print_line(format_args!("done     {}", directory.display()));
    }
    output::print_line("");
    let with_store = store::needed_by(from.path(), from.start())
        .map(|_| format!(" together with a copy of the store of {}", from.path().display()))
        .unwrap_or_default();
    output::print_line(format_args!(
        "Copy each directory to its machine{with_store}, and start the members with their new ids and addresses. The set has the \
         identity {set}."
    ));
    Ok(())
}

fn random() -> io::Result<[u8; 16]> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(|error| io::Error::other(error.to_string()))?;
    Ok(bytes)
}
