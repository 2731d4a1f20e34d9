//! `rsl convert`: changes the files of a stopped replica into what another one needs: logs without a tail for a roll-back,
//! checkpoints of another version or with other members, other members in logged reconfigurations.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::str::FromStr;
use std::sync::Arc;

use rsl_core::format::{FileName, JOURNAL_FILE, LogScanner, Record, Step, Tail};
use rsl_core::storage::{
    CheckpointReader, Disk, Listing, LogUpdateError, OpenMode, OsDisk, change_checkpoint, change_set,
    changed_header, cut_log, log_end, missing_from_logs, recover_from_journal, update_log,
};
use rsl_core::types::{Decree, MemberSet, Node, ProtocolVersion};
use serde_json::json;

use crate::host::Member;
use crate::inspect::dir::WorkingDir;
use crate::inspect::restart::{Members, plan_start, refusal};
use crate::inspect::survey::{journal_problem, require_directory};
use crate::output;

/// Change the files of a stopped replica for another version, other members or a legacy replica.
///
/// All files are checked first. If there is a problem, nothing is written. Each file is replaced after its new
/// version is complete. Stop the replica first: a running replica of this library is detected, a legacy one is not.
/// Exit code 0: done, or nothing to do; 1: something cannot be converted, with one line for each problem; 2: the
/// directory cannot be used.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("what").required(true).multiple(true))]
pub struct Args {
    /// The working directory.
    dir: PathBuf,
    /// Cut every log after its last record, before a legacy replica takes over. This removes zeroes, an incomplete
    /// page or a torn record.
    #[arg(long, group = "what")]
    truncate: bool,
    /// Give the checkpoints and the logged reconfigurations these members: id@ip:port[:learnport][/hostname],...
    /// Their cookies stay. Every replica of the new set must start from a copy of the result.
    #[arg(long, value_name = "LIST", group = "what")]
    members: Option<List>,
    /// Give the checkpoints this version: 3, or 4 for 4 and later. Files of versions 1 and 2 also need --members.
    #[arg(long, value_name = "N", group = "what", value_parser = clap::value_parser!(u16).range(3..=4))]
    checkpoint_version: Option<u16>,
    /// Give the logged reconfiguration of one decree these members, regardless of --members: DECREE=LIST. For
    /// debugging: all replicas need the same change. May be repeated.
    #[arg(long, value_name = "DECREE=LIST", group = "what")]
    log_members: Vec<Reconfiguration>,
    /// Write the records that only the journal has to the logs, after a power failure. The directory then needs no journal.
    #[arg(long, group = "what", conflicts_with_all = ["truncate", "members", "checkpoint_version", "log_members"])]
    leave_journal: bool,
    /// Print the planned changes without writing anything.
    #[arg(long)]
    dry_run: bool,
    /// One JSON object instead of text.
    #[arg(long)]
    json: bool,
}

/// Members on the command line.
#[derive(Clone, Debug)]
pub(crate) struct List(pub(crate) Vec<Node>);

impl FromStr for List {
    type Err = String;

    fn from_str(text: &str) -> Result<List, String> {
        let members = Member::parse_list(text).map_err(|error| error.to_string())?;
        let node = |member: Member| {
            Ok(Node {
                id: member.id.parse().map_err(|error| format!("{}: {error}", member.id))?,
                ip: *member.address.ip(),
                rsl_port: member.address.port(),
                learn_port: member.learn_port.unwrap_or(0),
                app_port: 0,
                host_name: member.host_name.unwrap_or_default().into(),
            })
        };
        members.into_iter().map(node).collect::<Result<_, String>>().map(List)
    }
}

/// The members of one logged reconfiguration.
#[derive(Clone, Debug)]
struct Reconfiguration(Decree, List);

impl FromStr for Reconfiguration {
    type Err = String;

    fn from_str(text: &str) -> Result<Reconfiguration, String> {
        let (decree, list) = text.split_once('=').ok_or("expected DECREE=LIST")?;
        let decree = decree.parse().map_err(|_| format!("{decree} is no decree"))?;
        Ok(Reconfiguration(Decree(decree), list.parse()?))
    }
}

/// One file that is changed.
enum Change {
    Cut { log: Decree, at: u64, bytes: u64, tail: &'static str },
    Checkpoint { decree: Decree, from: ProtocolVersion, to: Option<ProtocolVersion>, members: MemberSet },
    Log { log: Decree, votes: usize },
    Identity,
    Journal,
}

/// Says which member and set a directory belongs to: no longer true when it gets the members of another one.
const IDENTITY: &str = "identity.dat";

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Change::Cut { log, at, bytes, tail } => {
                write!(f, "{}: {bytes} bytes of {tail} cut at {at}", FileName::Log(*log))
            }
            Change::Checkpoint { decree, from, to, members } => {
                let (name, count) = (FileName::Checkpoint(*decree), members.nodes.len());
                write!(f, "{name}: version {from} to {}, {count} members", to.unwrap_or(*from))
            }
            Change::Log { log, votes } => {
                write!(f, "{}: members of {votes} reconfiguration votes", FileName::Log(*log))
            }
            Change::Journal => write!(f, "{JOURNAL_FILE}: removed, the logs have all records of the journal"),
            Change::Identity => write!(f, "{IDENTITY}: removed, the directory begins a new set"),
        }
    }
}

/// What is to be done, and what prevents it.
#[derive(Default)]
struct Plan {
    changes: Vec<Change>,
    /// New members of the logged reconfigurations.
    sets: BTreeMap<Decree, MemberSet>,
    problems: Vec<String>,
}

/// Makes a directory the start of a new set with these members. Returns what prevents it; nothing is written then.
///
/// # Errors
/// When a file cannot be read or written.
pub(crate) fn give_members(dir: &Path, members: Vec<Node>) -> io::Result<Vec<String>> {
    let args = Args {
        dir: dir.to_owned(),
        truncate: false,
        members: Some(List(members)),
        checkpoint_version: None,
        log_members: Vec::new(),
        leave_journal: false,
        dry_run: false,
        json: false,
    };
    let plan = args.plan()?;
    if plan.problems.is_empty() {
        args.perform(&plan)?;
    }
    Ok(plan.problems)
}

impl Args {
    /// Converts. The exit code says whether everything could be.
    #[must_use]
    pub fn run(self) -> ExitCode {
        match self.convert() {
            Ok(true) => ExitCode::SUCCESS,
            Ok(false) => ExitCode::from(1),
            Err(error) => {
                output::print_error(format_args!("rsl convert: {}: {error}", self.dir.display()));
                ExitCode::from(2)
            }
        }
    }

    fn convert(&self) -> io::Result<bool> {
        require_directory(&self.dir)?;
        // Held until everything is written; a dry run leaves no trace.
        let _lock = if self.dry_run { None } else { Some(OsDisk.lock(&self.dir).map_err(io::Error::other)?) };
        let plan = self.plan()?;
        let ok = plan.problems.is_empty();
        if ok && !self.dry_run {
            self.perform(&plan)?;
        }
        self.report(&plan, ok && !self.dry_run, &mut output::Stdout)?;
        Ok(ok)
    }

    fn plan(&self) -> io::Result<Plan> {
        let mut plan = Plan::default();
        if self.dir.join(JOURNAL_FILE).try_exists()? {
            // First of all: a later start would repeat the journal's writes in logs that have changed.
            plan.changes.push(Change::Journal);
            if !self.leave_journal || missing_from_logs(&OsDisk, &self.dir).is_err() {
                plan.problems.extend(journal_problem(&self.dir));
            }
        }
        if self.leave_journal || !plan.problems.is_empty() {
            return Ok(plan);
        }
        let dir = WorkingDir::open(&self.dir)?;
        let start = plan_start(&dir, &Members::Assumed)?;
        if let Some(why) = refusal(&dir, &start) {
            plan.problems.push(why);
            return Ok(plan);
        }
        let listing = Listing::read(&OsDisk, &self.dir)?;
        if self.truncate {
            for log in &listing.logs {
                self.plan_cut(*log, &mut plan);
            }
        }
        if self.members.is_some() || !self.log_members.is_empty() {
            let read = start.outcome.map(|start| start.logs).unwrap_or_default();
            let is_read = |log: Decree| read.iter().any(|file| file.name == log);
            self.plan_log_members(&listing.logs, &is_read, &mut plan)?;
        }
        if self.members.is_some() && self.dir.join(IDENTITY).is_file() {
            plan.changes.push(Change::Identity);
        }
        if self.members.is_some() || self.checkpoint_version.is_some() {
            for decree in &listing.checkpoints {
                self.plan_checkpoint(*decree, &mut plan);
            }
        }
        Ok(plan)
    }

    fn path(&self, name: FileName) -> PathBuf {
        self.dir.join(name.to_string())
    }

    fn plan_cut(&self, log: Decree, plan: &mut Plan) {
        let end = match log_end(&OsDisk, &self.path(FileName::Log(log))) {
            Ok(end) => end,
            Err(error) => return plan.problems.push(error.to_string()),
        };
        let tail = match &end.tail {
            Tail::Clean => return,
            Tail::Zeros => "zeroes",
            Tail::PartialPage { .. } => "a part of a page",
            Tail::Torn(_) | Tail::Headless => "a torn record",
            Tail::Damaged(record) => {
                let (name, decree) = (FileName::Log(log), record.header.decree);
                return plan.problems.push(format!(
                    "{name} at {}: the last record (decree {decree}) is complete but damaged; it may have been acknowledged",
                    end.offset
                ));
            }
        };
        plan.changes.push(Change::Cut { log, at: end.offset, bytes: end.size - end.offset, tail });
    }

    /// A reconfiguration that a restart executes would bring the old members back. `is_read` says which logs a restart reads:
    /// damage in the others is no problem.
    fn plan_log_members(
        &self,
        logs: &[Decree],
        is_read: &dyn Fn(Decree) -> bool,
        plan: &mut Plan,
    ) -> io::Result<()> {
        let mut missing: Vec<&Reconfiguration> = self.log_members.iter().collect();
        for log in logs {
            let path = self.path(FileName::Log(*log));
            let file = OsDisk.open(&path, OpenMode::Read)?;
            let mut scanner = LogScanner::new(&*file)?;
            let mut votes = 0;
            loop {
                let record = match scanner.step() {
                    Ok(Step::Record { record, .. }) => record,
                    Ok(Step::End(_)) => break,
                    Err(_) if self.log_members.is_empty() && !is_read(*log) => {
                        votes = 0;
                        break;
                    }
                    Err(fault) => {
                        plan.problems.push(format!("{}: {fault}", FileName::Log(*log)));
                        break;
                    }
                };
                let Record::Vote(vote) = record else { continue };
                let Some(old) = vote.reconfiguration() else { continue };
                let decree = vote.decree();
                let named = self.log_members.iter().find(|named| named.0 == decree).map(|named| &named.1);
                let Some(List(nodes)) = named.or(self.members.as_ref()) else { continue };
                missing.retain(|missing| missing.0 != decree);
                if named.is_none() && *nodes == old.nodes {
                    continue;
                }
                votes += 1;
                let set = MemberSet { nodes: nodes.clone(), cookie: old.cookie.clone() };
                if let Err(error) = set.verify(vote.version()) {
                    plan.problems.push(format!("decree {decree}: {error}"));
                }
                plan.sets.insert(decree, set);
            }
            if votes > 0 {
                plan.changes.push(Change::Log { log: *log, votes });
                // The rewrite would refuse this log. Refuse now, before other files are changed.
                if let Err(error @ LogUpdateError::RecordsFollow { .. }) = log_end(&OsDisk, &path) {
                    plan.problems.push(error.to_string());
                }
            }
        }
        let missing =
            missing.iter().map(|missing| format!("no log has a reconfiguration at decree {}", missing.0));
        plan.problems.extend(missing);
        Ok(())
    }

    fn plan_checkpoint(&self, decree: Decree, plan: &mut Plan) {
        let path = self.path(FileName::Checkpoint(decree));
        let reader = CheckpointReader::open(&OsDisk, &path).and_then(|mut reader| {
            reader.expect_decree(decree)?;
            reader.verify_rest()?;
            Ok(reader)
        });
        let reader = match reader {
            Ok(reader) => reader,
            Err(error) => return plan.problems.push(format!("{}: {error}", FileName::Checkpoint(decree))),
        };
        let header = reader.header();
        let known = header.configuration.as_ref().map(|configuration| &configuration.members);
        let cookie = known.map(|members| members.cookie.clone()).unwrap_or_default();
        let nodes = match (&self.members, known) {
            (Some(list), _) => list.0.clone(),
            (None, Some(known)) => known.nodes.clone(),
            (None, None) => Vec::new(),
        };
        let members = MemberSet { nodes, cookie };
        let to = self.checkpoint_version.and_then(ProtocolVersion::from_number);
        // Version 4 is the layout of 5 and 6, too.
        let to =
            to.filter(|to| to.has_string_ids() != header.version.has_string_ids() || header.version < *to);
        let proposed = header.next_vote.reconfiguration().zip(self.members.as_ref());
        let proposes_others = proposed.is_some_and(|(set, list)| set.nodes != list.0);
        let changes = to.is_some() || proposes_others || known.is_none_or(|known| **known != members);
        match changed_header(header, to, members.clone()) {
            Err(error) => plan.problems.push(format!("{}: {error}", FileName::Checkpoint(decree))),
            Ok(_) if changes => {
                plan.changes.push(Change::Checkpoint { decree, from: header.version, to, members })
            }
            Ok(_) => {}
        }
    }

    fn perform(&self, plan: &Plan) -> io::Result<()> {
        let disk: Arc<dyn Disk> = Arc::new(OsDisk);
        for change in &plan.changes {
            match change {
                Change::Cut { log, .. } => {
                    cut_log(&OsDisk, &self.path(FileName::Log(*log))).map_err(io::Error::other)?;
                }
                Change::Log { log, .. } => {
                    update_log(&disk, &self.dir, *log, &plan.sets).map_err(io::Error::other)?;
                }
                Change::Journal => recover_from_journal(&OsDisk, &self.dir)?,
                Change::Identity => OsDisk.remove(&self.dir.join(IDENTITY))?,
                Change::Checkpoint { decree, to, members, .. } => {
                    let path = self.path(FileName::Checkpoint(*decree));
                    let change = if self.members.is_some() { change_set } else { change_checkpoint };
                    change(&disk, &path, *to, members.clone()).map_err(io::Error::other)?;
                }
            }
        }
        OsDisk.sync_dir(Path::new(&self.dir))
    }

    fn report(&self, plan: &Plan, written: bool, out: &mut impl Write) -> io::Result<()> {
        let changes: Vec<String> = plan.changes.iter().map(ToString::to_string).collect();
        if self.json {
            let value = json!({
                "ok": plan.problems.is_empty(), "written": written, "changes": changes, "problems": plan.problems,
            });
            return writeln!(out, "{value}");
        }
        for problem in &plan.problems {
            writeln!(out, "problem  {problem}")?;
        }
        let verb = if written { "done" } else { "to do" };
        for change in &changes {
            writeln!(out, "{verb:<8} {change}")?;
        }
        if changes.is_empty() && plan.problems.is_empty() {
            writeln!(out, "nothing to do")?;
        }
        Ok(())
    }
}
