//! `rsl check-upgrade`: checks whether this library can take over a legacy replica's directory, and
//! whether a rollback is possible. Read-only.

pub mod go_back;
mod missed_changes;

use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use rsl_core::types::{Ballot, Configuration, Decree, MemberSet, ProtocolVersion};
use rsl_core_protocol::format::{
    DirectoryRecord, IDENTITY_FILE, LEGACY_GUARD_FILE, LOCK_FILE, OWNER_FILE, PROMISE_FILE,
};
use rsl_core_protocol::wire::Vote;
use rsl_core_storage::tools::{journal_problem, read_chosen};
use rsl_core_storage::{
    CheckpointReader, Disk, IdentityAtStart, LegacyBarrier, Note, PlannedStart, Takeover, ToolDisk,
    difference, read_promise, read_record,
};
use serde_json::json;

use self::missed_changes::{Missed, Others};
use crate::common::output;
use crate::tool::inspect::checkpoint::CheckpointView;
use crate::tool::inspect::dir::WorkingDir;
use crate::tool::inspect::in_use::is_in_use;
use crate::tool::inspect::legacy::{LegacyRestart, Outcome};
use crate::tool::inspect::log::{Entry, Found};
use crate::tool::inspect::restart::{Members, Restart, VOUCH, refusal, shortfall};
use crate::tool::inspect::survey::{Show, require_directory, survey};

/// Bytes in a mebibyte.
const MIB: u64 = 1 << 20;
/// A legacy primary builds batches up to this size, regardless of the message limit [HARD-559].
const LEGACY_BATCH: u64 = 10 * MIB;
/// The maximum overhead of a PrepareAccepted around its vote, including the packet header.
const ENVELOPE: u64 = ProtocolVersion::V6.base_size() as u64 + 16;

/// Check whether this library can take over a legacy replica's member directory, and whether a way back
/// exists.
///
/// Reads only; stop the process first. Exit code 0: it can, and there is no danger; 1: it cannot, or there is
/// a danger, with one line for each reason; 2: the directory cannot be read. If this library has run in the
/// directory, the other members are asked whether this one has to catch up before it goes back.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The member directory.
    dir: PathBuf,
    /// The message limit of the replicas in MiB (m_maxMessageSizeMB), the smallest if they differ.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=4095))]
    max_message_size_mb: u64,
    /// The start gives no member set: the files must contain it.
    #[arg(long)]
    no_members: bool,
    /// One JSON object instead of text.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    others: Others,
}

/// The results of the check.
#[derive(Debug, Default)]
struct Report {
    /// The state in which this library would start; `None` if it would not.
    start: Option<Start>,
    /// How a legacy replica would react to the directory as it is: `started`, `init_failed` or
    /// `process_exits`.
    legacy: String,
    /// The changes to the files when this library starts.
    changes: Vec<String>,
    /// Why a legacy replica could not continue after this library has run. Empty if a rollback is
    /// possible.
    no_way_back: Vec<String>,
    /// What the other members say, if the files leave the way back open.
    missed: Missed,
    /// Problems to solve before the upgrade.
    dangers: Vec<String>,
    /// Informational findings that need no action.
    notes: Vec<String>,
    /// The highest protocol version in the files.
    version: u16,
    /// A replica runs in the directory.
    in_use: bool,
}

/// The state in which a replica starts.
#[derive(Debug)]
struct Start {
    executed: u64,
    accepted: u64,
    promised: Ballot,
    checkpoint: Option<u64>,
    configuration: u32,
}

impl Args {
    /// Runs the check. The exit code says whether the directory can be taken over.
    pub fn run(self) -> ExitCode {
        let result = self.check().and_then(|report| {
            let mut out = output::Lines(output::Stdout);
            if self.json {
                writeln!(out, "{}", report.json())?
            } else {
                report.write(&mut out)?
            }
            Ok(report.ok())
        });
        match result {
            Ok(true) => ExitCode::SUCCESS,
            Ok(false) => ExitCode::from(1),
            Err(error) => {
                output::print_error(format_args!("rsl check-upgrade: {}: {error}", self.dir.display()));
                ExitCode::from(2)
            }
        }
    }

    fn check(&self) -> io::Result<Report> {
        require_directory(&self.dir)?;
        let mut maxima = Maxima::default();
        let (_, damage) = survey(&self.dir, &mut maxima)?;
        let dir = WorkingDir::open(&self.dir)?;
        let members = if self.no_members { Members::NotPassed } else { Members::Assumed };
        let restart = Restart::of(&dir, &members)?;
        let mut report = Report {
            legacy: restart.legacy.outcome.name().to_owned(),
            version: maxima.version,
            notes: damage.lines,
            ..Report::default()
        };
        if let Ok(start) = restart.start() {
            report.add_start(&dir, &restart, start)?;
        }
        if let Some(why) = explain_guard_file(&dir, restart.start().ok()) {
            report.no_way_back.insert(0, why);
        }
        if let Some(why) = difference(&ToolDisk::InPlace, &self.dir) {
            report.raise_to_danger(why);
        }
        report.add_identity_notes(&dir, &restart);
        report.in_use = is_in_use(&dir);
        if let Some(problem) = journal_problem(&ToolDisk::InPlace, &self.dir) {
            // The logs alone do not determine the state after a start.
            report.start = None;
            report.raise_to_danger(problem);
        }
        report.dangers.extend(refusal(&dir, &restart.ours));
        for note in &restart.ours.notes {
            report.add_recovery_note(note);
        }
        report.dangers.extend(message_limit_dangers(self.max_message_size_mb, maxima.largest_vote));

        // The files cannot show a missed change of the members, so ask the others last.
        if report.has_way_back()
            && let IdentityAtStart::Kept(identity) = &restart.identity
            && let Ok(start) = restart.start()
        {
            report.missed = self.others.compare(identity, &start.voting_configuration);
            match &report.missed {
                Missed::Nothing => {}
                Missed::Change(why) => report.no_way_back.push(why.clone()),
                Missed::Unknown(why) => report.notes.push(why.clone()),
            }
        }
        Ok(report)
    }
}

impl Start {
    fn of(start: &PlannedStart) -> Start {
        Start {
            executed: start.executed.0,
            accepted: start.accepted.decree().0,
            promised: start.promised,
            checkpoint: start.checkpoint.map(|checkpoint| checkpoint.decree.0),
            configuration: start.voting_configuration.number,
        }
    }
}

/// Lists the changes that this library makes to the files when it starts.
fn changes(dir: &WorkingDir, start: &PlannedStart) -> Vec<String> {
    let mut changes =
        vec![format!("{LOCK_FILE} and {OWNER_FILE} are written; a legacy replica ignores them")];
    if let Some(names) = dir.temp.as_ref().filter(|names| !names.is_empty()) {
        changes
            .push(format!("{} unfinished files in Temp are deleted, as a legacy replica does", names.len()));
    }
    if let Some(decree) = start.new_log {
        changes.push(format!("{decree}.log is started"));
    }
    for log in &start.logs {
        let path = dir.log(log.name.0);
        let size = path.metadata().map_or(0, |found| found.len());
        if size > log.len {
            changes.push(format!(
                "{}.log: {} bytes after its last complete record are cut off",
                log.name,
                size - log.len
            ));
        }
    }
    changes
}

/// Lists the reasons why a legacy replica could not continue from this directory. This library
/// writes the same formats, so the answer still holds at a later rollback unless the protocol
/// version changes.
fn rollback_obstacles(legacy: &LegacyRestart, start: &PlannedStart, dir: &WorkingDir) -> Vec<String> {
    let mut reasons = Vec::new();
    if dir.is_guarded() {
        // A legacy replica stops at the guard file, and `explain_guard_file` already reports that.
        return reasons;
    }
    if legacy.outcome != Outcome::Started {
        let why = legacy.notes.join("; ");
        reasons.push(format!("a legacy replica does not start here now ({}): {why}", legacy.outcome.name()));
        return reasons;
    }
    let accepted = start.accepted.decree().0;
    let theirs = legacy.state.accepted.decree.0;
    if theirs != accepted {
        reasons.push(format!(
            "a legacy replica finds log entries through decree {theirs}, this library {accepted}"
        ));
    }
    if legacy.state.promised != start.promised {
        reasons.push(format!(
            "a legacy replica finds the promise {}, this library {}",
            legacy.state.promised, start.promised
        ));
    }
    let number = start.voting_configuration.number;
    let theirs = legacy.state.configuration;
    if theirs != number {
        reasons.push(format!("a legacy replica finds configuration {theirs}, this library {number}"));
    }
    if read_promise(&ToolDisk::InPlace, &dir.path)
        .is_ok_and(|promise| promise.promised > legacy.state.promised)
    {
        reasons.push(format!("{PROMISE_FILE} holds a promise that a legacy replica does not read"));
    }
    reasons
}

/// Whether a legacy replica would load or replay a list of members that only this library understands. Its
/// service would get the wanted members inside its cookie, and `#non-voting` inside a host name [V7-56].
fn members_unknown_to_legacy(dir: &WorkingDir, start: &PlannedStart) -> Option<String> {
    let Configuration { number, members, .. } = &start.voting_configuration;
    let is_unknown_to_legacy = |members: &MemberSet| {
        members.without_wish().is_some() || members.nodes.iter().any(|node| !node.is_voting())
    };
    let proposes_unknown_list =
        |vote: &Vote| vote.reconfiguration().is_some_and(|members| is_unknown_to_legacy(members));
    let saved = start.checkpoint.map(|checkpoint| checkpoint.decree);
    let mut has_unknown_list = false;
    if let Some(decree) = saved
        && let Ok(reader) = CheckpointReader::open(&ToolDisk::InPlace, &dir.checkpoint(decree.0))
    {
        has_unknown_list = reader.header().configuration.iter().any(|own| is_unknown_to_legacy(&own.members));
    }
    let disk: Arc<dyn Disk> = Arc::new(ToolDisk::InPlace);
    let end = read_chosen(&disk, &dir.path, saved.unwrap_or_default(), Decree(u64::MAX), &mut |vote| {
        has_unknown_list |= proposes_unknown_list(vote)
    });
    let why = if members.wish(*number).is_some() {
        "the set has an unfinished change of the members: let it end, or run `rsl member cancel`"
    } else if has_unknown_list || end.unproved.iter().any(proposes_unknown_list) {
        "the log or the checkpoint has a list of members that only this library understands: start this library again, and run \
         `rsl checkpoint MEMBER --on ID` for this member while it is a secondary, or the only voter"
    } else {
        return None;
    };
    Some(why.to_owned())
}

/// Names a member at an IPv6 address. Such an address is stored as a host name, which the legacy library
/// cannot resolve.
fn ipv6_member(members: &MemberSet) -> Option<String> {
    let node = members.nodes.iter().find(|node| node.ip.is_unspecified() && node.host().contains(&b':'))?;
    Some(format!(
        "member {} has an IPv6 address, which a legacy replica cannot reach: give it an IPv4 address with `rsl member move`",
        node.id
    ))
}

/// Explains why the guard file exists, or why it should.
fn explain_guard_file(dir: &WorkingDir, start: Option<&PlannedStart>) -> Option<String> {
    let in_files = LegacyBarrier::find(&ToolDisk::InPlace, &dir.path);
    let barrier = in_files.map(|found| found.or(start.and_then(LegacyBarrier::in_history)));
    match (barrier, dir.is_guarded()) {
        (Ok(Some(why)), true) => {
            Some(format!("{LEGACY_GUARD_FILE} keeps a legacy replica from starting: {why}"))
        }
        (Ok(Some(why)), false) => Some(format!("a legacy replica must not start here: {why}")),
        (Ok(None), true) => Some(format!(
            "{LEGACY_GUARD_FILE} keeps a legacy replica from starting, but is no longer needed; the next start of this library \
             removes it, and so does `rsl convert DIR --leave-journal`"
        )),
        (Err(error), true) => Some(format!(
            "{LEGACY_GUARD_FILE} keeps a legacy replica from starting; cannot tell why: {error}"
        )),
        (Ok(None) | Err(_), false) => None,
    }
}

/// Says what becomes of the directory if its set has another identity by now. Only the other members can show
/// that.
fn identity_note(record: &DirectoryRecord) -> Option<String> {
    let set = record.identity.claim.settled?;
    Some(if record.is_provisional {
        format!(
            "its identity {set} is provisional: if the set has chosen another one, it takes that only when their hashes prove the same history"
        )
    } else {
        format!(
            "it belongs to set {set}, and takes no part in another: if `rsl status` shows another one for this member's set, and a \
             legacy program has run here since this library, remove {IDENTITY_FILE}"
        )
    })
}

/// Returns a note if no log follows the checkpoint. Either it was just copied, or its logs were
/// lost.
fn ends_at_checkpoint(start: &PlannedStart) -> Option<String> {
    let checkpoint = start.checkpoint.as_ref()?.decree.0;
    // A checkpoint itself holds the vote for the next decree.
    let has_later_votes = start.accepted.decree().0 > checkpoint + 1;
    if checkpoint == 0 || has_later_votes {
        return None;
    }
    Some(format!(
        "no log continues after checkpoint {checkpoint}: normal right after a copy, otherwise the votes accepted \
         since then are lost"
    ))
}

/// Lists the dangers of a message limit that is too small [HARD-558] [HARD-559].
fn message_limit_dangers(limit_mib: u64, largest_vote: u64) -> Vec<String> {
    let limit = limit_mib * MIB;
    let mut dangers = Vec::new();
    if largest_vote + ENVELOPE > limit {
        dangers.push(format!(
            "the log holds a vote of {largest_vote} bytes, more than the message limit of {limit_mib} MiB allows: no \
             replica can become primary with it; set m_maxMessageSizeMB to at least {} on every replica, legacy ones \
             too [HARD-558]",
            (largest_vote + ENVELOPE).div_ceil(MIB)
        ));
    }
    if limit < LEGACY_BATCH + ENVELOPE {
        dangers.push(format!(
            "with a message limit of {limit_mib} MiB a legacy primary can batch small requests into a vote that no \
             replica accepts; set m_maxMessageSizeMB to at least {} on every replica while one is legacy [HARD-559]",
            (LEGACY_BATCH + ENVELOPE).div_ceil(MIB)
        ));
    }
    dangers
}

impl Report {
    /// Adds what this library would change at its start, and what would then prevent a rollback.
    fn add_start(&mut self, dir: &WorkingDir, restart: &Restart, start: &PlannedStart) -> io::Result<()> {
        self.notes.extend(ends_at_checkpoint(start));
        self.start = Some(Start::of(start));
        self.changes = changes(dir, start);
        self.no_way_back = rollback_obstacles(&restart.legacy, start, dir);
        self.no_way_back.extend(members_unknown_to_legacy(dir, start));
        self.no_way_back.extend(ipv6_member(&start.voting_configuration.members));
        self.changes.extend(Takeover::find(&ToolDisk::InPlace, &dir.path)?.iter().map(ToString::to_string));

        // A member that must learn before it votes cannot roll back. That includes an empty directory with an
        // identity, even if it has no guard file.
        let shortfall = shortfall(dir)?;
        let is_empty = start.promised == Ballot::EMPTY && start.checkpoint.is_none();
        let has_identity = matches!(restart.identity, IdentityAtStart::Kept(_));
        let is_unguarded = is_empty && has_identity && start.relearn.is_none();
        if shortfall.is_some() || is_unguarded {
            self.no_way_back.push(LegacyBarrier::Learning.to_string());
        }
        if let Some(note) = shortfall {
            self.dangers.push(format!(
                "this library starts, but does not vote before the other members have made up for this: {note}. {VOUCH}"
            ));
        }
        Ok(())
    }

    /// Lists a problem as a danger, and removes the note that the survey has made of it.
    fn raise_to_danger(&mut self, problem: String) {
        self.notes.retain(|note| *note != problem);
        self.dangers.push(problem);
    }

    fn add_identity_notes(&mut self, dir: &WorkingDir, restart: &Restart) {
        if let IdentityAtStart::Kept(identity) = &restart.identity {
            self.notes.push(format!(
                "this library has last run here as member {}: any other member of the set learns before it votes",
                identity.member
            ));
        }
        if let Ok(Some(record)) = read_record(&ToolDisk::InPlace, &dir.path) {
            self.notes.extend(identity_note(&record));
        }
    }

    fn add_recovery_note(&mut self, note: &Note) {
        let text = match note.clause() {
            Some(clause) => format!("{note} [{clause}]"),
            None => note.to_string(),
        };
        let may_lose_data = matches!(
            note,
            Note::DamagedTail { .. } | Note::HistoryEnds { .. } | Note::RecordsBeyondTorn { .. }
        );
        let legacy_trusts_damaged_header =
            matches!(note, Note::CheckpointSkipped { clause: Some("HARD-68"), .. });
        if may_lose_data || legacy_trusts_damaged_header {
            self.dangers.push(text);
        } else {
            self.notes.push(text);
        }
    }

    fn ok(&self) -> bool {
        self.start.is_some() && self.dangers.is_empty()
    }

    fn has_way_back(&self) -> bool {
        self.start.is_some() && self.no_way_back.is_empty()
    }

    fn json(&self) -> serde_json::Value {
        let start = self.start.as_ref().map(|start| {
            json!({
                "executed": start.executed,
                "maxAcceptedDecree": start.accepted,
                "maxBallot": [start.promised.id, start.promised.member.to_string()],
                "checkpointedDecree": start.checkpoint,
                "configNumber": start.configuration,
            })
        });
        json!({
            "ok": self.ok(),
            "takeOver": self.start.is_some(),
            "start": start,
            "legacy": self.legacy,
            "wayBack": self.has_way_back(),
            "noWayBack": self.no_way_back,
            "changes": self.changes,
            "dangers": self.dangers,
            "notes": self.notes,
            "version": self.version,
            "inUse": self.in_use,
        })
    }

    fn write(&self, out: &mut impl Write) -> io::Result<()> {
        if self.in_use {
            writeln!(
                out,
                "WARNING      the directory is in use, so this may be out of date: stop the process, and check again"
            )?;
        }
        match &self.start {
            Some(start) => {
                writeln!(out, "take over    yes{}", if self.ok() { "" } else { ", but see DANGER below" })?;
                writeln!(out, "  executed   through decree {}", start.executed)?;
                writeln!(out, "  accepted   through decree {}", start.accepted)?;
                writeln!(out, "  promised   ballot {}", start.promised)?;
                match start.checkpoint {
                    Some(decree) => writeln!(out, "  checkpoint {decree}.codex")?,
                    None => writeln!(out, "  checkpoint none")?,
                }
                writeln!(out, "  configuration {}", start.configuration)?;
            }
            None => writeln!(out, "take over    no")?,
        }
        writeln!(out, "legacy now   {}", self.legacy.replace('_', " "))?;
        if let Missed::Change(_) = self.missed {
            writeln!(out, "way back     not yet: this member first has to catch up")?;
        } else if self.has_way_back() {
            let condition = if self.missed == Missed::Nothing {
                ""
            } else {
                ", and only if this member has caught up (see the note)"
            };
            writeln!(
                out,
                "way back     open, as long as the old program supports the protocol version in force (now {}){condition}",
                self.version
            )?;
        } else {
            writeln!(out, "way back     closed")?;
        }
        for (title, lines) in [
            ("no way back", &self.no_way_back),
            ("on disk", &self.changes),
            ("note", &self.notes),
            ("DANGER", &self.dangers),
        ] {
            for line in lines {
                writeln!(out, "{title:<12} {line}")?;
            }
        }
        Ok(())
    }
}

/// The maximum vote size and protocol version found in the files.
#[derive(Debug, Default)]
struct Maxima {
    largest_vote: u64,
    version: u16,
}

impl Show for Maxima {
    fn log(&mut self, _: &str, _: u64) -> io::Result<()> {
        Ok(())
    }
    fn entry(&mut self, entry: &Entry) -> io::Result<()> {
        if let Found::Record(record) = &entry.found {
            self.largest_vote = self.largest_vote.max(record.raw.length.into());
            self.version = self.version.max(record.version);
        }
        Ok(())
    }
    fn log_end(&mut self) -> io::Result<()> {
        Ok(())
    }
    fn checkpoint(&mut self, _: &str, view: &CheckpointView) -> io::Result<()> {
        if let Some(checkpoint) = &view.checkpoint {
            self.version = self.version.max(checkpoint.version.number());
        }
        Ok(())
    }
    fn defunct(&mut self, _: &str, _: &[u8], _: u32) -> io::Result<()> {
        Ok(())
    }
    fn temp(&mut self, _: &str, _: &[String]) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The page has the list that the guard and this command use.
    #[test]
    fn the_manual_lists_what_closes_the_way_back() {
        let row = |(reason, remedy)| format!("| {reason} | {remedy} |\n");
        let table: String = LegacyBarrier::KINDS.iter().map(|kind| row(kind.texts())).collect();
        let page =
            std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/UPGRADING.md")).unwrap();
        assert!(
            page.contains(&format!("|---|---|\n{table}\n")),
            "docs/UPGRADING.md needs these rows:\n{table}"
        );
    }

    /// A message limit that is too small is reported before the upgrade [HARD-558] [HARD-559].
    #[test]
    fn a_limit_below_a_vote_or_a_legacy_batch_is_dangerous() {
        assert!(message_limit_dangers(100, 5000).is_empty());
        assert!(message_limit_dangers(11, LEGACY_BATCH).is_empty());
        let small = message_limit_dangers(10, 5000);
        assert!(small.len() == 1 && small[0].contains("at least 11") && small[0].contains("HARD-559"));
        let vote = message_limit_dangers(20, 20 * MIB);
        assert!(vote.len() == 1 && vote[0].contains("at least 21") && vote[0].contains("HARD-558"));
        assert!(message_limit_dangers(20, 20 * MIB - ENVELOPE).is_empty(), "it fits exactly");
        assert_eq!(message_limit_dangers(1, 3 * MIB).len(), 2);
    }
}
