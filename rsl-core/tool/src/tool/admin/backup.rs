//! `rsl checkpoint` has a member of a running set save its state. `rsl backup` also copies it into a file.

use std::io::{self, ErrorKind, IsTerminal as _, Read as _};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use rsl_core::replica::{
    Copying, check_backup_path, write_backup, write_state_backup, write_unchecked_backup,
};
use rsl_core::types::{Decree, MemberId, SetId};
use rsl_core_net::learn::LearnTimeouts;
use rsl_core_node::files::Watch;
use rsl_core_protocol::wire::admin::{Answer, Request};
use rsl_core_storage::tools::{Exactly, is_unchecked, require_new_file};
use rsl_core_storage::{CheckpointReader, ToolDisk};
use serde_json::json;

use super::contact::{COMMAND_TIMEOUT, Contact, RUNS_LEGACY};
use super::savers::{ChosenBy, may_be_asked_to_save, must_not_save, save, save_at_any, saver};
use super::set::{Primary, Set, Step};
use super::{Common, Done, Named, escaped, finish, member_id};

/// Have a running set save a checkpoint with everything that it has acknowledged.
///
/// A secondary saves it. The primary does so only if it is the only voter, if --on names it, or in a set with
/// a witness if no secondary that runs the service is ready. Exit code 0: saved; 1: not.
#[derive(Debug, clap::Args)]
pub struct CheckpointArgs {
    #[command(flatten)]
    common: Common,
    /// The member that saves it. Name the primary only if its service changes no state before a request is
    /// applied.
    #[arg(long, value_name = "ID", value_parser = member_id)]
    on: Option<MemberId>,
}

impl CheckpointArgs {
    /// Runs the command.
    pub fn run(self) -> ExitCode {
        self.common.run("checkpoint", |set| {
            let saved = take_checkpoint(set, self.on)?.description;
            let text = escaped(format_args!(
                "member {} has a checkpoint of decree {}",
                saved.member, saved.checkpoint
            ));
            Ok(Done::new(text, json!({ "member": saved.member.to_string(), "decree": saved.checkpoint.0 })))
        })
    }
}

/// Has the member `on`, or else a suitable one, save all that is acknowledged. Returns that member.
fn take_checkpoint(set: &mut Set, on: Option<MemberId>) -> Result<Contact, String> {
    let primary = set.any_primary()?;
    let acknowledged = match &primary {
        // A majority has confirmed it, so its last chosen decree covers all that is acknowledged.
        Primary::Ours(ours) => ours.description.passed,
        Primary::Legacy(_, accepted) => set.acknowledged_under_legacy(*accepted),
    };
    save_anywhere(set, on, &primary, acknowledged)
}

/// Has the named member, or else a suitable one, save the state after `decree` or a later one.
fn save_anywhere(
    set: &mut Set,
    on: Option<MemberId>,
    primary: &Primary,
    decree: Decree,
) -> Result<Contact, String> {
    if let Some(id) = on {
        return save(set, id, decree, ChosenBy::Operator);
    }
    let saver = match primary {
        Primary::Ours(primary) => saver(set, Some(primary)).map_err(|why| {
            format!(
                "{why}; --on {} has the primary save, which is safe only if the service never changes its \
                 state before a request is committed (see docs/ADMINISTRATION.md#checkpoints)",
                primary.id()
            )
        }),
        Primary::Legacy(id, _) => saver(set, None)
            .map_err(|why| format!("{why}; the primary, member {id}, {RUNS_LEGACY}, and cannot be asked")),
    }?;
    save_at_any(set, saver, decree)
}

/// Takes a checkpoint for `rsl archive`, as `rsl checkpoint` does. Returns the member that has it, or `None`
/// if no member that may save takes the commands of this process.
pub(crate) fn checkpoint_for_archive(
    addresses: Vec<String>,
    identity: SetId,
    timeout: Duration,
) -> Result<Option<MemberId>, String> {
    let named = Named::Addresses(addresses).contact()?;
    if named.set != Some(identity) {
        return Err("another set answers at the addresses of the members".to_owned());
    }
    let shows_progress = false;
    let mut set = Set::open(named, timeout, shows_progress)?;
    // A refused command would be a warning in the member's log.
    if !set.survey().values().flatten().any(|member| may_be_asked_to_save(member) && member.would_obey()) {
        return Ok(None);
    }
    take_checkpoint(&mut set, None).map(|saver| Some(saver.id()))
}

/// Gives the primary a checkpoint for a new member to start from. Unless it is the only voter, the primary
/// copies a secondary's.
pub(super) fn give_checkpoint(set: &mut Set, primary: &Contact) -> Result<(), String> {
    let last_chosen = primary.description.passed;
    let is_only_voter = !must_not_save(primary);
    if is_only_voter {
        return save(set, primary.id(), last_chosen, ChosenBy::Tool).map(drop);
    }

    let none_has_checkpoint =
        set.survey().values().flatten().all(|member| member.description.checkpoint == Decree::ZERO);
    if none_has_checkpoint {
        let secondary = saver(set, Some(primary))?;
        save_at_any(set, secondary, last_chosen)?;
    }

    set.progress("the primary copies a checkpoint");
    set.wait(set.timeout, |set| {
        let primary = set.primary()?;
        if primary.description.checkpoint > Decree::ZERO {
            return Ok(Step::Done(()));
        }
        // Any checkpoint will do, so this asks for decree 1 or later. The request is repeated, because the
        // primary forgets it when a copy fails.
        primary.command(&Request::CopyCheckpoint(Decree(1)))?;
        Ok(Step::Waits("the primary has not copied a checkpoint yet".to_owned()))
    })
}

/// Copy the state of a running set to a file.
///
/// It takes a checkpoint as `rsl checkpoint` does, and verifies the copy. An earlier file is replaced only by
/// a complete one. If the save or the copy fails or stands still, another secondary is asked too, unless --on
/// names the member. Exit code 0: written; 1: not.
///
/// A copy counts as standing still after 5 seconds. A replaced file keeps its owner, group and permissions,
/// unless these gave access to all users. On Windows, a backup inherits the permissions of its directory. The
/// command refuses to overwrite a store only at its default path, ID.store.
#[derive(Debug, clap::Args)]
pub struct BackupArgs {
    #[command(flatten)]
    checkpoint: CheckpointArgs,
    /// The backup. Only its owner can read it, and it cannot be a file of a replica.
    file: PathBuf,
    /// Copy the newest checkpoint that there is. That needs no majority, and lacks the later requests.
    #[arg(long)]
    existing: bool,
    /// Copy the present state of MEMBER, or of the member that --on names, even if no digest confirms it.
    /// That needs no majority and takes no checkpoint. FILE must be new, and is marked as unchecked. A list
    /// of addresses needs --on.
    #[arg(long, conflicts_with = "existing")]
    unchecked: bool,
}

/// The result of a copy in which the member has not failed.
enum Fetched {
    /// The file has the state after this decree.
    Written(Decree),
    /// The local file cannot be written, so no other member would help.
    FileFailed(io::Error),
}

impl BackupArgs {
    /// Runs the command.
    pub fn run(self) -> ExitCode {
        let CheckpointArgs { common, on } = &self.checkpoint;
        let copies_named = self.unchecked && on.is_none();
        if copies_named && matches!(Named::parse(&common.member), Ok(Named::Addresses(_))) {
            let why =
                "--unchecked copies the state of MEMBER itself: give one address, or name a member with --on";
            return finish("backup", common.json, Err(why.to_owned()));
        }
        common.run("backup", |set| {
            let file = self.file.display();
            check_backup_path(&self.file).map_err(|error| format!("{file}: {error}"))?;
            let source = self.choose_source(set)?;
            let (member, decree) = self.copy(set, &source)?;
            Ok(self.describe_backup(member, decree))
        })
    }

    /// The member to copy from first. Without `--unchecked` and `--existing`, it saves a new checkpoint.
    fn choose_source(&self, set: &mut Set) -> Result<Contact, String> {
        if self.unchecked {
            require_new_file(&ToolDisk::InPlace, &self.file)
                .map_err(|error| format!("{}: {error}", self.file.display()))?;
            let id = self.checkpoint.on.unwrap_or(set.named());
            set.refuse_witness(id, "has no state")?;
            set.contact(id)
        } else if self.existing {
            self.member_with_newest_checkpoint(set)
        } else {
            take_checkpoint(set, self.checkpoint.on)
        }
    }

    /// The result of the command, after the state of `member` has been copied.
    fn describe_backup(&self, member: MemberId, copied_decree: Decree) -> Done {
        let file = self.file.display();
        let size = std::fs::metadata(&self.file).map_or(0, |metadata| metadata.len());
        // Prefer what the file says, because two copies may have finished at the same moment.
        let (decree, is_marked_unchecked) = match CheckpointReader::open(&ToolDisk::InPlace, &self.file) {
            Ok(backup) => (backup.header().executed, is_unchecked(backup.header())),
            Err(_) => (copied_decree, self.unchecked),
        };

        let mut fields = json!({
            "file": file.to_string(), "decree": decree.0, "bytes": size, "member": member.to_string()
        });
        let state = if is_marked_unchecked {
            fields["unchecked"] = true.into();
            format!("the unchecked state of member {member}")
        } else {
            "the state".to_owned()
        };
        Done::new(escaped(format_args!("{file} has {state} after decree {decree}")), fields)
    }

    /// Copies the state of `first`. If that copy fails or stalls, asks the other members, as a replica
    /// would [XFER-52].
    fn copy(&self, set: &Set, first: &Contact) -> Result<(MemberId, Decree), String> {
        let mut candidates = vec![first.id()];
        let may_ask_others = self.checkpoint.on.is_none() && !self.unchecked;
        if may_ask_others {
            candidates.extend(set.members.nodes.iter().map(|node| node.id).filter(|id| *id != first.id()));
        }

        let mut failures = Vec::new();
        let fetch = |id, watch: &Watch| self.fetch(set, &self.prepare_source(set, id, first)?, watch);
        std::thread::scope(|scope| {
            let mut copying = Copying::new(scope, LearnTimeouts::default().receive, &fetch);
            loop {
                match copying.poll(|| candidates.clone()) {
                    Some((id, Ok(Fetched::Written(decree)))) => return Ok((id, decree)),
                    Some((_, Ok(Fetched::FileFailed(error)))) => {
                        return Err(format!("{}: {error}", self.file.display()));
                    }
                    // The member is not ready yet, or another member was faster.
                    Some((_, Err(error)))
                        if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::ConnectionAborted) => {}
                    Some((id, Err(error))) if candidates.contains(&id) => {
                        candidates.retain(|other| *other != id);
                        failures.push(format!("member {id}: {error}"));
                    }
                    // A member has failed a second time, or no attempt has ended.
                    Some(_) | None => {}
                }

                // Even when every member has failed once, an earlier attempt may still run and succeed.
                let has_live_attempt = !copying.is_idle() && copying.standstill() < COMMAND_TIMEOUT;
                if candidates.is_empty() && !has_live_attempt {
                    return Err(failures.join("; "));
                }
                if copying.standstill() >= set.timeout {
                    failures.push(format!(
                        "no member has sent anything of its state for {} s",
                        set.timeout.as_secs_f64()
                    ));
                    return Err(failures.join("; "));
                }
            }
        })
    }

    /// Returns the member if it may be the source, and its checkpoint is as new as that of `first`. Otherwise
    /// tells it to save one, if that is allowed, and returns `WouldBlock`.
    fn prepare_source(&self, set: &Set, id: MemberId, first: &Contact) -> io::Result<Contact> {
        let member = set.contact(id).map_err(io::Error::other)?;
        if id == first.id() {
            return Ok(member);
        }

        let needed = first.description.checkpoint;
        let is_new_enough = member.description.checkpoint >= needed;
        // A witness cannot save, but may have copied the checkpoint already.
        if self.existing || member.is_witness() {
            return if is_new_enough { Ok(member) } else { Err(io::Error::other("its checkpoint is older")) };
        }
        if must_not_save(&member) {
            return Err(io::Error::other("it is the primary, which is asked only if --on names it"));
        }
        if is_new_enough {
            return Ok(member);
        }
        member.command(&Request::Checkpoint(needed)).map_err(io::Error::other)?;
        Err(ErrorKind::WouldBlock.into())
    }

    /// Copies one member's state. An error is the fault of that member.
    fn fetch(&self, set: &Set, member: &Contact, watch: &Watch) -> io::Result<Fetched> {
        set.progress(format_args!("copying from member {}", member.id()));
        let shows_bar = !self.checkpoint.common.json && io::stderr().is_terminal();
        let bar = if shows_bar { ProgressBar::no_length() } else { ProgressBar::hidden() };
        if let Ok(style) = ProgressStyle::with_template("{wide_bar} {bytes}/{total_bytes}, {eta}") {
            bar.set_style(style);
        }

        let mut stream = watch.reader(member.open_backup(self.unchecked)?);
        let answer = watch.receive_answer(&mut stream)?;
        let written = match answer {
            // The member sends a checkpoint file as it is.
            Answer::File(size) => {
                bar.set_length(size);
                write_backup(&mut Exactly(bar.wrap_read(stream).take(size)), &self.file)
            }
            // The member sends only the bytes of its state, and the file is built around them.
            Answer::State(decree, configuration, members) => {
                let write = if self.unchecked { write_unchecked_backup } else { write_state_backup };
                let receive_state =
                    |into: &mut dyn io::Write| watch.receive_state(&mut bar.wrap_read(stream), into);
                write((decree, configuration, members), receive_state, &self.file)
            }
            Answer::Failed(why) => return Err(io::Error::other(why)),
            _ => return Err(io::Error::other("it has sent no file")),
        };
        bar.finish_and_clear();

        let error = match written {
            Ok(decree) => return Ok(Fetched::Written(decree)),
            Err(error) => error,
        };
        let failed_while_receiving = !watch.is_busy();
        let is_data_damaged = error.kind() == ErrorKind::InvalidData;
        if failed_while_receiving || is_data_damaged { Err(error) } else { Ok(Fetched::FileFailed(error)) }
    }

    /// The member that `--on` names, or else the one with the newest checkpoint among those whose state is
    /// not in doubt. It must take commands from here.
    fn member_with_newest_checkpoint(&self, set: &mut Set) -> Result<Contact, String> {
        let members: Vec<Contact> = set.survey().into_values().flatten().collect();
        let in_doubt: Vec<MemberId> =
            members.iter().filter(|member| reports_unsound_state(member)).map(Contact::id).collect();
        let is_fit = |contact: &Contact| {
            let is_candidate = match self.checkpoint.on {
                Some(id) => id == contact.id(),
                // Its checkpoint may be that of any other member.
                None if contact.is_witness() => in_doubt.is_empty(),
                None => !in_doubt.contains(&contact.id()),
            };
            let has_checkpoint = contact.description.checkpoint > Decree::ZERO;
            is_candidate && has_checkpoint && contact.takes_commands().is_ok()
        };
        let rank = |contact: &Contact| (contact.description.checkpoint, !contact.is_witness());
        let newest = members.into_iter().filter(is_fit).max_by_key(rank);
        newest.ok_or_else(|| {
            "no member that takes commands from here has a checkpoint of a sound state".to_owned()
        })
    }
}

fn reports_unsound_state(member: &Contact) -> bool {
    let Ok(findings) = member.findings_of_any_release() else { return false };
    findings.service.and_then(|report| report.state).is_some_and(|state| !state.is_sound)
}
