//! `rsl inspect`: shows the contents of a log, a checkpoint, `defunct.txt` or a whole working
//! directory, and predicts the outcome of a restart.
//!
//! | file | duty |
//! |---|---|
//! | `log.rs` | the entries of a log file, valid or damaged |
//! | `checkpoint.rs` | header, next vote and blocks of a checkpoint file |
//! | `app.rs` | the reference host's state in a checkpoint body |
//! | `store.rs` | checkpoints that only point to a state on disk |
//! | `dir.rs` | names in a member directory |
//! | `identity.rs` | the set and member that a directory belongs to |
//! | `in_use.rs` | whether a member is using a directory |
//! | `commands.rs` | the commands of a `Replicated` service, with their positions and times |
//! | `survey.rs` | the scan of all files |
//! | `json.rs`, `show_json.rs`, `show_text.rs` | JSON and text output |
//! | `legacy/` | the predicted restart of a legacy replica |
//! | `restart.rs` | the predicted restart with this library |

pub mod app;
pub mod checkpoint;
mod commands;
pub(crate) mod compressed;
pub mod dir;
pub mod identity;
pub(crate) mod in_use;
mod json;
pub mod legacy;
pub mod log;
pub mod restart;
mod show_json;
mod show_text;
pub mod store;
pub mod survey;

use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use bytes::Bytes;
use rsl_core::types::MemberSet;
use rsl_core_protocol::format::IDENTITY_FILE;
use rsl_core_storage::{IdentityAtStart, ToolDisk};
use serde_json::json;

use crate::common::member::Member;

use crate::common::output;
use crate::tool::archive;
use json::Fields;
use restart::{Members, Restart};
use show_json::ShowJson;
use show_text::ShowText;
use survey::{Problems, Surveyed, survey};

/// Show the contents of a log, a checkpoint, defunct.txt, a member directory or an archive.
///
/// Lists every record with offset, type, decree, ballot and checksum, and every checkpoint with members and
/// blocks. For a directory it also predicts a restart with this library and with a legacy replica. Nothing is
/// written. Exit code 0: intact; 1: damaged, or a restart with this library would fail, or the directory
/// contains no replica files; 2: cannot be read. While a member runs on the directory, its newest log is
/// listed up to the record that may be being written, and no restart is predicted.
///
/// For an archive it lists the bases, the spans that can be restored, and the gaps. It reads little more than
/// the headers, so only `rsl verify` finds all damage.
///
/// With --commands, each attempt of a repeated write is listed, although the application has applied only
/// one. The last commands may be marked `unproved`, and the set may have applied those too.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// A log or a checkpoint under any name, defunct.txt, a member directory, or an archive.
    path: PathBuf,
    /// One JSON value instead of text.
    #[arg(long)]
    json: bool,
    /// The member set that the start gives, in the form of `rsl replica --members`. Files of versions 1 and 2
    /// contain none. Without this option, the check assumes that the start gives a set.
    #[arg(long, value_name = "ID@IP:PORT[:LEARNPORT][/HOST],...")]
    members: Option<String>,
    /// The start gives no member set: the files must contain it.
    #[arg(long, conflicts_with = "members")]
    no_members: bool,
    #[command(flatten)]
    selection: commands::Selection,
}

impl Args {
    /// Runs the inspection. The exit code says whether something is wrong.
    pub fn run(self) -> ExitCode {
        match self.inspect() {
            Ok(true) => ExitCode::SUCCESS,
            Ok(false) => ExitCode::from(1),
            Err(error) => {
                output::print_error(format_args!("rsl inspect: {}: {error}", self.path.display()));
                ExitCode::from(2)
            }
        }
    }

    fn inspect(&self) -> io::Result<bool> {
        let members = match &self.members {
            Some(list) => Members::Given(Arc::new(parse_members(list)?)),
            None if self.no_members => Members::NotPassed,
            None => Members::Assumed,
        };
        let out = BufWriter::new(output::Stdout);
        if self.selection.is_given() {
            self.selection.write(&self.path, self.json, out)
        } else if archive::is_archive(&self.path) {
            archive::inspect(&self.path, self.json, &mut output::Lines(out))
        } else if self.json {
            inspect_json(&self.path, &members, out).map(|(is_intact, _)| is_intact)
        } else {
            inspect_text(&self.path, &members, out)
        }
    }
}

/// Parses a member set in the hosts' `--members` syntax.
fn parse_members(list: &str) -> io::Result<MemberSet> {
    let wrong =
        |error: &dyn std::fmt::Display| io::Error::new(io::ErrorKind::InvalidInput, error.to_string());
    let members = Member::parse_list(list).map_err(|error| wrong(&error))?;
    let nodes = members.iter().map(Member::node).collect::<Result<_, _>>().map_err(|error| wrong(&error))?;
    Ok(MemberSet { nodes, cookie: Bytes::new() })
}

/// Inspects `path` and writes JSON to `out`. Returns whether everything is intact, and `out`.
///
/// # Errors
/// When a file cannot be read or the output fails.
pub fn inspect_json<W: Write>(path: &Path, members: &Members, out: W) -> io::Result<(bool, W)> {
    survey::check(path)?;
    let mut show = ShowJson::new(out)?;
    let (surveyed, mut problems) = survey(path, &mut show)?;
    let mut trailing_fields = Fields::new();
    if let Surveyed::Directory(dir) = &surveyed {
        trailing_fields.insert("otherNames".into(), json!(dir.others));
        problems.lines.extend(dir.without_history());
    }
    trailing_fields.insert("problems".into(), json!(problems.lines));
    if problems.more > 0 {
        trailing_fields.insert("moreProblems".into(), problems.more.into());
    }
    if problems.in_use.is_some() {
        trailing_fields.insert("inUse".into(), true.into());
    }
    let mut is_intact = problems.is_empty();
    if let Surveyed::Directory(dir) = &surveyed {
        let identity = IdentityAtStart::read(&ToolDisk::InPlace, &dir.path);
        trailing_fields.insert("identity".into(), identity::to_json(&identity));
        if problems.in_use.is_none() {
            let restart = Restart::of(dir, members)?;
            is_intact &= restart.succeeds();
            trailing_fields.insert("restart".into(), restart.json());
        }
    }
    Ok((is_intact, show.finish(&trailing_fields)?))
}

/// Inspects `path` and writes text to `out`. Returns whether everything is intact.
///
/// # Errors
/// When a file cannot be read or the output fails.
pub fn inspect_text<W: Write>(path: &Path, members: &Members, out: W) -> io::Result<bool> {
    let mut show = ShowText::new(output::Lines(out));
    let (surveyed, mut problems) = survey(path, &mut show)?;
    if let Surveyed::Directory(dir) = &surveyed {
        problems.lines.extend(dir.without_history());
    }
    let mut out = show.finish();
    let mut is_intact = problems.is_empty();
    if let Surveyed::Directory(dir) = &surveyed {
        if !dir.others.is_empty() {
            writeln!(out, "other names: {}", dir.others.join(", "))?;
            writeln!(out)?;
        }
        writeln!(out, "{IDENTITY_FILE}")?;
        identity::write_text(&IdentityAtStart::read(&ToolDisk::InPlace, &dir.path), &dir.path, &mut out)?;
        if problems.in_use.is_none() {
            let restart = Restart::of(dir, members)?;
            is_intact &= restart.succeeds();
            // Bypass the one-line writer: `restart` prints several lines and escapes each itself.
            writeln!(out.0, "restart\n{restart}")?;
        }
    }
    write_problems(&problems, &mut out)?;
    out.flush()?;
    Ok(is_intact)
}

/// One line for each problem, after one that says what has not been checked.
pub(crate) fn write_problems(problems: &Problems, out: &mut impl Write) -> io::Result<()> {
    if let Some(note) = &problems.in_use {
        writeln!(out, "note: {note}")?;
    }
    for line in &problems.lines {
        writeln!(out, "! {line}")?;
    }
    if problems.more > 0 {
        writeln!(out, "! and {} more", problems.more)?;
    }
    Ok(())
}
