//! `rsl restore`: creates the member directories of a new set from an archive, or from a backup and
//! optionally later logs.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use clap::error::ErrorKind;
use rsl_core::replica::{NewDirectories, find_restore_point};
use rsl_core::types::{CommandPosition, Decree, MemberId, Node};
use rsl_core_storage::tools::{RestorePoint, Until, member_directory, restored_members};
use rsl_core_storage::{CheckpointReader, Disk, ToolDisk};
use serde_json::{Value, json};

use super::{Done, escaped, finish, member_id};
use crate::common::member::{Member, MemberList};
use crate::common::output;
use crate::common::text_input::Moment;
use crate::common::text_input::values::warn_about;
use crate::tool::archive::{self, Refusal};
use crate::tool::new_members::{check_witnesses, rules_out_witness};
use crate::tool::verify::unchecked_note;

/// Make the directories of a new set from a backup or an archive.
///
/// Each member gets a directory below --into, named after its id. With --logs the set also has the requests
/// after the backup, up to --until. The new set has an identity of its own, so members of the old one cannot
/// disturb it. The identity follows from the backup, those requests, the ids and --token, so each machine may
/// run the command for itself. The set begins when all its members run. Exit code 0: made; 1: not.
///
/// Run the command as the user of the service. Under root, each new file gets the owner of its parent
/// directory, and on Windows its permissions. Until a directory is complete, it has the file `restoring`, and
/// no replica or other restore can use it. After an interruption, repeat the command.
///
/// A restore that may not give what you ask for is refused, and names an --until that works. With --json,
/// "until" is that position, or the earlier of two, and "base" is the --base that it needs, if any.
///
/// From an archive, the set gets everything before --until, or else all of it, the last entry included. The
/// command prints the --base and --until for the other machines. Stop the archiver first, or use one copy of
/// the archive everywhere. A cut that needs a gap or a damaged file is refused, and so is an archive without
/// its index unless --until is given.
///
/// A time for --until needs its zone, and cuts before the first batch with that timestamp or a later one. A
/// write is stamped when it is called, so the cut may drop one that was called up to 2 s before the time. If
/// it would drop an older one, it is refused. So is a cut that keeps a command without a timestamp, unless
/// the archiver had received that command, or the backup's file was written, before the time. A
/// `Replicated` stamps every command, unless release 1.5.0 or earlier wrote it. Any other service has no
/// timestamps, and can be cut only between two decrees: choose one of those that the refusal prints with
/// their times of receipt.
///
/// The logs of different members end at different positions. So omit --until only on the first machine, and
/// give the position that it prints on the others. Only a later entry proves an entry committed, and an idle
/// set writes that one soon after its last request. Without --until, logs that end with unproved requests are
/// refused, because those may have been acknowledged. `rsl recover` keeps them.
///
/// If the cut is before the backup, use an earlier backup. If the logs do not reach back to the backup, use a
/// later one, or the logs of another member. The setting `max_logs` decides how many a member keeps.
///
/// If the logs do not reach the cut or cannot be followed, they end early, or have a gap from a copied
/// checkpoint. Use those of another member, or the cut that the message names. If it names a journal,
/// copy the directory and its journal, and run `rsl convert DIR --leave-journal` on the copy.
///
/// If the logs belong to another history, check both paths. The command cannot detect every such mismatch,
/// because a backup does not record its set.
#[derive(Debug, clap::Args)]
pub struct RestoreArgs {
    /// A file of `rsl backup`, any checkpoint, or the directory of `rsl archive`.
    #[arg(value_name = "FILE|ARCHIVE")]
    file: PathBuf,
    /// The members of the new set: ID@HOST:PORT[:LEARNPORT],... A witness has /#witness after its address.
    #[arg(long, value_name = "LIST")]
    members: MemberList,
    /// Where the directories are made. They must be empty or missing, and become private to their owner.
    #[arg(long, value_name = "DIR")]
    into: PathBuf,
    /// The member directory of an old member, or a copy of it. It is only read. Without --until, the set gets
    /// all that its logs prove to be committed.
    #[arg(long, value_name = "DIR")]
    logs: Option<PathBuf>,
    /// Leave out this and all that follows: a command (17.3), a decree (17), or the batches from a time on
    /// (2026-03-14T14:02:00Z). `rsl inspect DIR --commands` shows positions and times.
    #[arg(long, value_name = "POSITION|TIME")]
    until: Option<Moment>,
    /// The base of an archive to begin with, in place of the newest one that the set stands by.
    #[arg(long, value_name = "DECREE", conflicts_with = "logs")]
    base: Option<u64>,
    /// Make only the directory of this member. Every member needs the same file, list, cut and token.
    #[arg(long, value_parser = member_id)]
    id: Option<MemberId>,
    /// Any text, such as the date. It tells this set from an earlier one that was restored from the same
    /// backup. Without a new token, the two are one set, and a directory that is left from the earlier one
    /// can pass its data on to the others.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    token: String,
    /// Print one JSON object with "ok".
    #[arg(long)]
    json: bool,
}

/// The directories that the command makes, with their members and their paths in the same order.
struct Targets {
    directories: NewDirectories,
    ids: Vec<MemberId>,
    paths: Vec<String>,
}

fn json_of(Refusal { text, cuts, base }: Refusal) -> Value {
    let until = cuts.first().map(CommandPosition::to_string);
    json!({ "ok": false, "error": text, "until": until, "base": base.map(|base| base.0) })
}

impl RestoreArgs {
    /// Runs the command.
    pub fn run(self) -> ExitCode {
        let is_archive = archive::is_archive(&self.file);
        if let Some(why) = self.misuse(is_archive) {
            return output::print_usage(&clap::Error::raw(ErrorKind::ArgumentConflict, format!("{why}\n")));
        }
        let nodes = self.members.0.iter().map(Member::node).collect::<Result<_, _>>();
        let done = nodes.map_err(|why: String| Refusal::from(why)).and_then(|nodes: Vec<Node>| {
            let targets = self.reserve(&nodes)?;
            match &self.logs {
                None if is_archive => self.restore_archive(nodes, targets),
                Some(logs) => self.restore_with_logs(logs, nodes, targets),
                None => self.restore(nodes, targets),
            }
        });
        let mut done = match done {
            Ok(done) => done,
            Err(refusal) if self.json => {
                output::print_line(json_of(refusal));
                return ExitCode::FAILURE;
            }
            Err(refusal) => return finish("restore", self.json, Err(refusal.text)),
        };
        if let Some(note) = unchecked_note(&self.file) {
            done.text += &format!("\nwarning: {note}");
            done.fields["unchecked"] = true.into();
        }
        finish("restore", self.json, Ok(done))
    }

    /// The options that do not fit the kind of the source.
    fn misuse(&self, is_archive: bool) -> Option<String> {
        let file = escaped(self.file.display());
        if is_archive {
            self.logs
                .as_ref()
                .map(|_| format!("{file} is an archive, which has its own log: leave out --logs"))
        } else if self.base.is_some() {
            Some(format!("--base needs an archive, and {file} is none"))
        } else if self.until.is_some() && self.logs.is_none() {
            Some(format!("--until needs --logs or an archive, and {file} is none"))
        } else {
            None
        }
    }

    fn restore(&self, nodes: Vec<Node>, targets: Targets) -> Result<Done, Refusal> {
        let backup = CheckpointReader::open(&ToolDisk::InPlace, &self.file)
            .map_err(|error| format!("{}: {error}", self.file.display()))?;
        check_witnesses(&nodes, || rules_out_witness(&self.file))?;
        let decree = backup.header().executed;
        let members = restored_members(backup.header(), nodes);
        let Targets { directories, paths: made, .. } = targets;
        let set = directories.restore(&self.file, members, self.token.trim())?.to_string();
        let text = escaped(format_args!(
            "the state after decree {decree} is in {}; the new set is {set}",
            made.join(", ")
        ));
        Ok(Done::new(text, json!({ "decree": decree.0, "directories": made, "set": set })))
    }

    fn restore_with_logs(&self, logs: &Path, nodes: Vec<Node>, targets: Targets) -> Result<Done, Refusal> {
        let until = match self.until {
            None => Until::End,
            Some(Moment::Position(position)) => Until::Position(position),
            Some(Moment::Time(time)) => Until::Time(time.system()),
        };
        let point = find_restore_point(&self.file, logs, until)?;
        self.restore_to(&point, nodes, targets)
    }

    fn restore_archive(&self, nodes: Vec<Node>, targets: Targets) -> Result<Done, Refusal> {
        let disk: Arc<dyn Disk> = Arc::new(ToolDisk::Private);
        let plan = archive::plan(&disk, &self.file, self.until, self.base.map(Decree))?;
        let Done { mut text, mut fields } = self.restore_to(&plan.point, nodes, targets)?;
        let base = plan.point.backup_decree();
        let is_fixed = self.base.is_some() && matches!(self.until, Some(Moment::Position(_)));
        if !is_fixed {
            text += &format!("\non the other machines, give --base {base} --until {}", plan.point.cut());
        }
        for warning in &plan.warnings {
            text += &format!("\nwarning: {}", escaped(warning));
        }
        fields["base"] = base.0.into();
        fields["warnings"] = plan.warnings.into();
        Ok(Done::new(text, fields))
    }

    fn restore_to(&self, point: &RestorePoint, nodes: Vec<Node>, targets: Targets) -> Result<Done, Refusal> {
        check_witnesses(&nodes, || point.backup_decree() > Decree::ZERO && !point.is_replicated_service())?;
        let Targets { directories, ids, paths: made } = targets;
        let set = directories.restore_to_point(point, &ids, point.members(nodes), self.token.trim())?;
        let set = set.to_string();

        let decree = point.backup_decree();
        let cut = point.cut().to_string();
        let old_set = point.source_set().map(|set| set.to_string());
        let of_old_set = old_set.as_ref().map(|id| format!(" of set {id}")).unwrap_or_default();
        let text = escaped(format_args!(
            "the state after decree {decree} and the requests{of_old_set} before {cut} are in {}; the new set is {set}",
            made.join(", ")
        ));
        Ok(Done::new(
            text,
            json!({ "decree": decree.0, "until": cut, "oldSet": old_set, "directories": made, "set": set }),
        ))
    }

    /// Reserves all wanted directories before the source is read. Otherwise the members whose directories an
    /// interrupted command has not reached would found an empty set.
    fn reserve(&self, nodes: &[Node]) -> Result<Targets, String> {
        let is_wanted = |id: &MemberId| self.id.is_none_or(|only_id| only_id == *id);
        let ids: Vec<MemberId> = nodes.iter().map(|node| node.id).filter(is_wanted).collect();
        if let Some(id) = self.id
            && ids.is_empty()
        {
            return Err(format!("--id {id} is not among --members"));
        }
        warn_about(nodes);

        let paths = ids.iter().map(|id| self.directory(*id)).collect::<Result<Vec<_>, _>>()?;
        let paths: Vec<&Path> = paths.iter().map(PathBuf::as_path).collect();
        let directories = NewDirectories::reserve(&paths).map_err(|error| error.to_string())?;
        Ok(Targets { directories, ids, paths: paths.iter().map(|path| path.display().to_string()).collect() })
    }

    /// The directory of a member. Fails if the member's id or a symbolic link would lead out of `--into`.
    fn directory(&self, id: MemberId) -> Result<PathBuf, String> {
        let directory = member_directory(&self.into, id).map_err(|error| format!("{error} below --into"))?;
        let leads_outside = |path: &&Path| {
            let is_inside = match (path.canonicalize(), self.into.canonicalize()) {
                (Ok(target), Ok(into)) => target.starts_with(into),
                _ => false,
            };
            path.is_symlink() && !is_inside
        };
        let link = directory.ancestors().take_while(|above| *above != self.into).find(leads_outside);
        match link {
            Some(link) => Err(format!(
                "{} is a symbolic link that leads out of --into: restore beside its target, and move the files",
                link.display()
            )),
            None => Ok(directory),
        }
    }
}
