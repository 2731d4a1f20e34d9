//! Predicts the restart of a working directory, with this library and with a legacy replica.

use std::fmt;
use std::io;
use std::sync::Arc;

use rsl_core::types::{Ballot, Configuration, Escaped, MemberSet, Position, ProtocolVersion};
use rsl_core_protocol::format::Promise;
use rsl_core_storage::{
    CheckpointReader, Disk, IdentityAtStart, Note, Plan, PlannedStart, StoredPosition, ToolDisk, tools,
};
use serde_json::{Value, json};

use super::app::Payload;
use super::dir::WorkingDir;
use super::json::{Fields, ballot, member_set};
use super::legacy::{self, LegacyRestart, Outcome};
use super::store;

/// The member set that the caller passes when it starts the replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Members {
    /// An unknown member set. The prediction does not depend on its contents.
    Assumed,
    /// This member set.
    Given(Arc<MemberSet>),
    /// No member set. The files must contain it.
    NotPassed,
}

impl Members {
    /// Whether the caller passes a member set.
    #[must_use]
    pub const fn are_passed(&self) -> bool {
        !matches!(self, Members::NotPassed)
    }
}

/// The predicted restart of a working directory.
#[derive(Debug)]
pub struct Restart {
    /// What this library would do.
    pub ours: Plan,
    /// How this library would treat the directory's identity file.
    pub identity: IdentityAtStart,
    /// The position that a state on disk must have reached, if the checkpoint only points to one.
    pub store: Option<StoredPosition>,
    /// What a legacy replica would do.
    pub legacy: LegacyRestart,
    /// Whether a restore into the directory has not finished.
    is_being_restored: bool,
}

impl Restart {
    /// Simulates a restart on `dir` without writing to it.
    ///
    /// # Errors
    /// When a file cannot be read.
    pub fn of(dir: &WorkingDir, members: &Members) -> io::Result<Restart> {
        let ours = plan_start(dir, members)?;
        Ok(Restart {
            store: ours.outcome.as_ref().ok().and_then(|start| store::needed_by(&dir.path, start)),
            ours,
            identity: IdentityAtStart::read(&ToolDisk::InPlace, &dir.path),
            legacy: legacy::restart(dir, members.are_passed())?,
            is_being_restored: tools::is_being_restored(&ToolDisk::InPlace, &dir.path)?,
        })
    }

    /// Whether our replica would start.
    #[must_use]
    pub fn succeeds(&self) -> bool {
        self.start().is_ok()
    }

    /// The state in which our replica would start.
    ///
    /// # Errors
    /// The error that the start would report.
    pub fn start(&self) -> Result<&PlannedStart, String> {
        match (&self.identity, &self.ours.outcome) {
            _ if self.is_being_restored => Err(tools::UNFINISHED_RESTORE.to_owned()),
            (IdentityAtStart::Unreadable(_), _) => Err(self.identity.to_string()),
            (_, Ok(start)) => Ok(start),
            (_, Err(error)) => Err(error.to_string()),
        }
    }

    /// The hardening clauses that apply to this restart. Each requires behaviour that differs from
    /// legacy.
    #[must_use]
    pub fn clauses(&self) -> Vec<&'static str> {
        let failure = self.ours.outcome.as_ref().err().and_then(|error| error.reason.clause());
        let mut clauses: Vec<_> = self.ours.notes.iter().filter_map(Note::clause).chain(failure).collect();
        clauses.sort_unstable();
        clauses.dedup();
        clauses
    }

    /// The prediction as JSON, with the field names of the host contract's `status`.
    #[must_use]
    pub fn json(&self) -> Value {
        let mut fields = Fields::new();
        match self.start() {
            Ok(start) => insert_start(&mut fields, start),
            Err(error) => insert_error(&mut fields, error),
        }
        if let Some(position) = self.store {
            fields.insert("store".into(), store::to_json(position));
        }
        fields.insert("defunct".into(), self.ours.defunct.into());
        fields.insert("notes".into(), self.ours.notes.iter().map(note_json).collect());
        fields.insert("clauses".into(), json!(self.clauses()));
        fields.insert("legacy".into(), self.legacy.outcome.name().into());
        fields.insert("legacyNotes".into(), json!(self.legacy.notes));
        fields.insert("legacyState".into(), legacy_state(&self.legacy));
        fields.into()
    }
}

/// What our replica would do with a directory.
///
/// # Errors
/// When a file cannot be read.
pub fn plan_start(dir: &WorkingDir, members: &Members) -> io::Result<Plan> {
    let initial_members = match members {
        Members::Assumed => Some(Arc::default()),
        Members::Given(members) => Some(Arc::clone(members)),
        Members::NotPassed => None,
    };
    let disk: Arc<dyn Disk> = Arc::new(ToolDisk::InPlace);
    let is_reference_host = legacy::is_host_directory(dir)?;
    let zeroes_ahead = 0;
    Ok(tools::plan_start(&disk, &dir.path, initial_members, zeroes_ahead, &mut |state| {
        is_usable(state, is_reference_host)
    }))
}

/// The advice for a [`shortfall`] that no other member can make up for.
pub const VOUCH: &str = "A copy of a running member looks like this, and so does a backup that was put over a directory. If no other \
     member has more, `rsl vouch DIR` gives up the rest (see docs/RECOVERY.md#let-a-replica-vote-as-it-is)";

/// Finds a loss of data after which a replica would start, but not vote.
///
/// # Errors
/// When a file cannot be read.
pub fn shortfall(dir: &WorkingDir) -> io::Result<Option<Note>> {
    let disk: Arc<dyn Disk> = Arc::new(ToolDisk::InPlace);
    let is_reference_host = legacy::is_host_directory(dir)?;
    tools::shortfall(&disk, &dir.path, &mut |state| is_usable(state, is_reference_host))
}

/// Returns why a directory cannot restore a replica's history: either the error that a start would
/// report, or that it holds no history.
#[must_use]
pub fn refusal(dir: &WorkingDir, plan: &Plan) -> Option<String> {
    tools::start_refusal(&ToolDisk::InPlace, &dir.path, plan)
}

/// Whether the application would load this state. The reference host's checks are known. Any other
/// application is assumed to read the state to the end and accept it.
pub(crate) fn is_usable(state: &mut CheckpointReader, is_reference_host: bool) -> bool {
    let length = state.len();
    let accepted = match Payload::read_data(&mut *state, length) {
        Ok(Payload::Host(_)) => true,
        Ok(Payload::DamagedHost(_) | Payload::Foreign) => !is_reference_host,
        Err(_) => false,
    };
    accepted && state.verify_rest().is_ok()
}

fn insert_start(fields: &mut Fields, start: &PlannedStart) {
    fields.insert("outcome".into(), "started".into());
    fields.insert("checkpoint".into(), start.checkpoint.map(|checkpoint| checkpoint.decree.0).into());
    fields.insert("seq".into(), start.executed.0.into());
    fields.insert("maxAcceptedDecree".into(), start.accepted.decree().0.into());
    fields.insert("maxAcceptedBallot".into(), ballot(start.accepted.ballot()));
    fields.insert("maxBallot".into(), ballot(start.promised));
    let checkpointed = start.checkpoint.map_or(0, |checkpoint| checkpoint.decree.0);
    fields.insert("checkpointedDecree".into(), checkpointed.into());
    fields.insert("configNumber".into(), start.voting_configuration.number.into());
    fields.insert("stateConfigNumber".into(), start.state_configuration.number.into());
    fields.insert("configuration".into(), configuration_json(&start.voting_configuration));
    let logs: Vec<Value> = start
        .logs
        .iter()
        .map(|log| {
            let (min, max) = log.votes.map_or((0, 0), |(min, max)| (min.0, max.0));
            json!({ "name": log.name.0, "min": min, "max": max, "len": log.len })
        })
        .collect();
    fields.insert("logs".into(), logs.into());
    fields.insert("newLog".into(), start.new_log.map(|decree| decree.0).into());
    if is_refilling_empty_directory(start) {
        fields.insert("returning".into(), true.into());
    } else if let Some(Position { decree, ballot: wanted }) = start.relearn {
        fields.insert("relearn".into(), json!([decree.0, ballot(wanted)]));
    }
}

/// Whether the replica started with an empty directory while the others had a history, and has not
/// caught up yet.
fn is_refilling_empty_directory(start: &PlannedStart) -> bool {
    start.relearn.is_some_and(|relearn| Promise::lost_in(relearn).is_some())
}

fn insert_error(fields: &mut Fields, error: String) {
    fields.insert("outcome".into(), "failed".into());
    fields.insert("error".into(), error.into());
}

fn configuration_json(configuration: &Configuration) -> Value {
    json!({
        "number": configuration.number,
        "initialDecree": configuration.initial_decree.0,
        "memberSet": member_set(&configuration.members, ProtocolVersion::V6),
    })
}

fn note_json(note: &Note) -> Value {
    json!({ "note": note.to_string(), "clause": note.clause() })
}

/// What a legacy replica would report as its status; null when it does not start.
fn legacy_state(restart: &LegacyRestart) -> Value {
    if restart.outcome != Outcome::Started {
        return Value::Null;
    }
    let state = &restart.state;
    let logs: Vec<Value> =
        state.logs.iter().map(|log| json!({ "min": log.min, "max": log.max, "len": log.len })).collect();
    json!({
        "seq": state.executed,
        "maxAcceptedDecree": state.accepted.decree.0,
        "maxAcceptedBallot": ballot(state.accepted.ballot),
        "maxBallot": ballot(state.promised),
        "checkpointedDecree": state.checkpoint.unwrap_or(0),
        "configNumber": state.configuration,
        "logs": logs,
    })
}

/// Formats a ballot for display.
fn ballot_text(ballot: Ballot) -> String {
    if ballot == Ballot::EMPTY { "none".into() } else { ballot.to_string() }
}

/// Writes one line of the prediction, with the values in one column.
fn write_row(f: &mut fmt::Formatter<'_>, name: &str, value: impl fmt::Display) -> fmt::Result {
    writeln!(f, "  {name:<16} {}", Escaped(value))
}

fn checkpoint_text(decree: Option<u64>) -> String {
    decree.map_or_else(|| "none".to_owned(), |decree| format!("{decree}.codex"))
}

impl fmt::Display for Restart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.start() {
            Ok(start) => self.write_our_start(f, start)?,
            Err(error) => write_row(f, "this library", format!("does not start: {error}"))?,
        }
        for note in &self.ours.notes {
            write_row(f, "  note", note.to_string())?;
        }

        self.write_legacy_start(f)?;

        let clauses = self.clauses();
        if !clauses.is_empty() {
            write_row(f, "differences", clauses.join(", "))?;
        }
        Ok(())
    }
}

impl Restart {
    fn write_our_start(&self, f: &mut fmt::Formatter<'_>, start: &PlannedStart) -> fmt::Result {
        write_row(f, "this library", "starts")?;
        write_row(
            f,
            "  checkpoint",
            checkpoint_text(start.checkpoint.map(|checkpoint| checkpoint.decree.0)),
        )?;
        if let Some(position) = self.store {
            let needs = format!("needs its store, at {position} or later, or copies that of a member");
            write_row(f, "  state on disk", needs)?;
        }
        write_row(f, "  executed", format!("through decree {}", start.executed))?;
        let accepted = &start.accepted;
        write_row(
            f,
            "  accepted",
            format!("decree {}, ballot {}", accepted.decree(), ballot_text(accepted.ballot())),
        )?;
        write_row(f, "  promised", format!("ballot {}", ballot_text(start.promised)))?;
        let configuration = &start.voting_configuration;
        let members = configuration.members.nodes.len();
        write_row(f, "  configuration", format!("{}, {members} members known", configuration.number))?;
        for log in &start.logs {
            let votes = match log.votes {
                Some((first, last)) => format!("entries {first} to {last}, {} bytes", log.len),
                None => "no entries".into(),
            };
            write_row(f, "  log", format!("{}.log, {votes}", log.name))?;
        }
        if let Some(decree) = start.new_log {
            write_row(f, "  log", format!("{decree}.log is started"))?;
        }
        if is_refilling_empty_directory(start) {
            write_row(f, "  learns first", "everything, from all others: the directory was empty")?;
        } else if let Some(position) = start.relearn {
            write_row(f, "  learns first", format!("everything through {position}"))?;
        }
        Ok(())
    }

    fn write_legacy_start(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_row(f, "legacy replica", self.legacy.outcome.name().replace('_', " "))?;
        if self.legacy.outcome == Outcome::Started {
            let state = &self.legacy.state;
            write_row(f, "  checkpoint", checkpoint_text(state.checkpoint))?;
            write_row(f, "  executed", format!("through decree {}", state.executed))?;
            let accepted = &state.accepted;
            write_row(
                f,
                "  accepted",
                format!("decree {}, ballot {}", accepted.decree, ballot_text(accepted.ballot)),
            )?;
            write_row(f, "  promised", format!("ballot {}", ballot_text(state.promised)))?;
        }
        for note in &self.legacy.notes {
            write_row(f, "  note", note)?;
        }
        Ok(())
    }
}
