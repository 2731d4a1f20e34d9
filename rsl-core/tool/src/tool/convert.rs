//! `rsl convert`: rewrites the files of a stopped replica. It truncates log tails for a rollback,
//! changes the version or members of checkpoints, and changes the members in logged
//! reconfigurations.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::str::FromStr;
use std::sync::Arc;

use rsl_core::types::{Decree, Node, ProtocolVersion};
use rsl_core_protocol::format::FileName;
use rsl_core_storage::{Conversion, ConversionPlan, Disk, Listing, ToolDisk, tools};
use serde_json::json;

use crate::common::member::Member;
use crate::common::output;
use crate::common::text_input::values::warn_about;
use crate::tool::inspect::dir::WorkingDir;
use crate::tool::inspect::legacy::is_host_directory;
use crate::tool::inspect::restart::is_usable;
use crate::tool::inspect::survey::require_directory;
use crate::tool::new_members::{check_witnesses, rules_out_witness};

/// Change the files of a stopped replica for another version, other members or a legacy replica.
///
/// All files are checked first. If there is a problem, nothing is written. Each file is replaced after its
/// new version is complete, and the result is checked as a start would read it.
/// Stop the replica first: a running replica of this library is detected, a legacy one is not.
/// Exit code 0: done, or nothing to do; 1: something cannot be converted, with one line for each problem; 2:
/// the directory cannot be used, or the result fails its check.
///
/// The command overwrites the files, so make a copy of the directory first.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("what").required(true).multiple(true))]
pub struct Args {
    /// The member directory.
    dir: PathBuf,
    /// Cut every log after its last record, before a legacy replica takes over. This removes zeroes, an
    /// incomplete page or a torn record.
    #[arg(long, group = "what")]
    truncate: bool,
    /// Give the checkpoints and the logged reconfigurations these members:
    /// id@ip:port[:learnport][/hostname],... Their cookies stay. If only the addresses change, convert each
    /// member's directory with the same list. Otherwise every replica of the new set must start from a copy
    /// of the result. A directory that may have lost log entries is refused.
    #[arg(long, value_name = "LIST", group = "what")]
    members: Option<List>,
    /// Give the checkpoints this version: 3, or 4 for 4 and later. Files of versions 1 and 2 also need
    /// --members.
    #[arg(long, value_name = "N", group = "what", value_parser = clap::value_parser!(u16).range(3..=4))]
    checkpoint_version: Option<u16>,
    /// Give the logged reconfiguration of one decree these members, regardless of --members: DECREE=LIST. For
    /// debugging: all replicas need the same change. May be repeated.
    #[arg(long, value_name = "DECREE=LIST", group = "what")]
    log_members: Vec<Reconfiguration>,
    /// Write the records that only the journal has to the logs, after a power failure. The directory then
    /// needs no journal.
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
        members.iter().map(Member::node).collect::<Result<_, _>>().map(List)
    }
}

/// The members of one logged reconfiguration.
#[derive(Clone, Debug)]
struct Reconfiguration(Decree, List);

impl FromStr for Reconfiguration {
    type Err = String;

    fn from_str(text: &str) -> Result<Reconfiguration, String> {
        let (decree, list) = text.split_once('=').ok_or("expected DECREE=LIST")?;
        let decree = decree.trim().parse().map_err(|_| format!("{decree} is no decree"))?;
        Ok(Reconfiguration(Decree(decree), list.parse()?))
    }
}

/// Moves the records of a journal into the logs, and cuts each log after its last record.
pub(crate) fn prepare_for_legacy(dir: &Path) -> io::Result<ConversionPlan> {
    let disk: Arc<dyn Disk> = Arc::new(ToolDisk::InPlace);
    let mut conversion = Conversion::new(&disk, dir);
    conversion.truncate = true;
    let is_reference_host = is_host_directory(&WorkingDir::open(dir)?)?;
    let is_dry_run = false;
    tools::convert(&conversion, is_dry_run, &mut |state| is_usable(state, is_reference_host))
}

impl Args {
    /// Runs the conversion. The exit code says whether everything could be converted.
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
        let disk: Arc<dyn Disk> = Arc::new(ToolDisk::InPlace);
        let mut conversion = Conversion::new(&disk, &self.dir);
        if let Some(List(nodes)) = &self.members {
            warn_about(nodes);
        }
        conversion.truncate = self.truncate;
        conversion.members = self.members.clone().map(|list| list.0);
        conversion.checkpoint_version = self.checkpoint_version.and_then(ProtocolVersion::from_number);
        conversion.log_members = self
            .log_members
            .iter()
            .map(|Reconfiguration(decree, List(nodes))| (*decree, nodes.clone()))
            .collect();
        // Leaving the journal loads no state.
        let is_reference_host = !self.leave_journal && is_host_directory(&WorkingDir::open(&self.dir)?)?;
        let mut plan = ConversionPlan::default();
        plan.problems.extend(self.problem_with_witness(&conversion));
        if plan.problems.is_empty() {
            plan =
                tools::convert(&conversion, self.dry_run, &mut |state| is_usable(state, is_reference_host))?;
        }
        let ok = plan.problems.is_empty();
        self.report(&plan, ok && !self.dry_run, &mut output::Lines(output::Stdout))?;
        Ok(ok)
    }

    fn problem_with_witness(&self, conversion: &Conversion<'_>) -> Option<String> {
        // The conversion reports a directory that cannot be listed, in the words of a start.
        let decree = *Listing::read(&ToolDisk::InPlace, &self.dir).ok()?.checkpoints.last()?;
        let newest = self.dir.join(FileName::Checkpoint(decree).to_string());
        let lists = conversion.members.iter().chain(conversion.log_members.iter().map(|(_, nodes)| nodes));
        check_witnesses(lists.flatten(), || rules_out_witness(&newest)).err()
    }

    fn report(&self, plan: &ConversionPlan, written: bool, out: &mut impl Write) -> io::Result<()> {
        let changes = plan.changes();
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
