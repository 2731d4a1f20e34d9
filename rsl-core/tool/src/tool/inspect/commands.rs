//! Lists the commands of a `Replicated` service in the logs of a directory or in an archive, one on each
//! line.

use std::fmt::Write as _;
use std::io::{self, Write};
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;

use rsl_core::types::{CommandPosition, Decree, Escaped};
use rsl_core_node::replicated::{Basis, Kind, Request, RequestId, Time, load_head};
use rsl_core_protocol::wire::Vote;
use rsl_core_storage::tools::{journal_problem, read_chosen, without_history};
use rsl_core_storage::{CheckpointReader, Disk, Listing, ToolDisk};
use serde_json::{Value, json};

use super::in_use::InUse;
use super::json::add_hex_for_large_numbers;
use crate::common::text_input::Moment;
use crate::tool::archive;

/// A list shows at most this many bytes of each command.
const SHOWN_BYTES: usize = 256;
/// The first time that RFC 3339 cannot write.
const YEAR_10000: Time = Time(253_402_300_800_000_000);

/// The options that list commands.
#[derive(Debug, clap::Args)]
#[group(id = "listing", conflicts_with_all = ["members", "no_members"])]
pub(super) struct Selection {
    /// List the commands of a `Replicated` service in a directory instead: position, time of the batch (UTC),
    /// whether the logs prove it chosen, kind, client and number, size, and the first 256 bytes. Exit code 1:
    /// some of them cannot be listed.
    #[arg(long)]
    commands: bool,
    /// List the commands from this position (17.3), decree (17) or time (2026-03-14T14:02:00Z) on.
    #[arg(long, value_name = "POSITION|TIME")]
    from: Option<Moment>,
    /// List the commands before this position, decree or time.
    #[arg(long, value_name = "POSITION|TIME")]
    until: Option<Moment>,
    /// Show the command at this position (17.3), with all its bytes.
    #[arg(long, value_name = "POSITION", conflicts_with_all = ["from", "until"])]
    at: Option<CommandPosition>,
}

/// A request in the logs.
struct Entry<'a> {
    position: CommandPosition,
    /// The time of its batch, which is the one that the application sees.
    time: Time,
    is_chosen: bool,
    bytes: &'a [u8],
}

/// A request, split for display.
struct Decoded<'a> {
    kind: String,
    /// The client and its number for the request, if the request is applied only once.
    id: Option<RequestId>,
    /// The bytes for the application.
    command: &'a [u8],
}

/// What the logs say about a vote.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Proof {
    Chosen,
    /// The vote is at the end of the logs, and nothing shows that it was chosen.
    Unproved,
}

impl Selection {
    pub(super) const fn is_given(&self) -> bool {
        self.commands || self.from.is_some() || self.until.is_some() || self.at.is_some()
    }

    /// Writes the selected commands, and then the problems. Returns whether there are none.
    pub(super) fn write(&self, dir: &Path, as_json: bool, mut out: impl Write) -> io::Result<bool> {
        let listing = Listing::read(&ToolDisk::InPlace, dir)?;
        let max_bytes = if self.at.is_some() { usize::MAX } else { SHOWN_BYTES };
        let mut written = if as_json { write!(out, "{{\"commands\":[") } else { Ok(()) };
        let mut count = 0;
        let mut problems = self.read(dir, &listing, &mut |entry| {
            // The reading cannot be interrupted, so the first error of the output is kept until it ends.
            if written.is_ok() {
                written = if as_json {
                    let separator = if count == 0 { "" } else { "," };
                    write!(out, "{separator}\n{}", Escaped(entry.to_json(max_bytes)))
                } else {
                    writeln!(out, "{}", Escaped(entry.to_line(max_bytes)))
                };
            }
            count += 1;
        });
        written?;

        if count == 0
            && let Some(position) = self.at
        {
            problems.push(format!("the logs have no command at {position}"));
        }

        if as_json {
            writeln!(out, "\n],\"problems\":{}}}", Escaped(json!(problems)))?;
        } else {
            for problem in &problems {
                writeln!(out, "! {}", Escaped(problem))?;
            }
        }
        out.flush()?;
        Ok(problems.is_empty())
    }

    /// The first selected moment, and the one after the selection.
    fn bounds(&self) -> (Option<Moment>, Option<Moment>) {
        match self.at {
            Some(position) => (Some(Moment::Position(position)), Some(Moment::Position(position.next()))),
            None => (self.from, self.until),
        }
    }

    /// Calls `each` with the selected requests in their order. Returns the problems.
    fn read(&self, dir: &Path, listing: &Listing, each: &mut dyn FnMut(Entry<'_>)) -> Vec<String> {
        let (from, until) = self.bounds();
        // The time of a batch depends on the batches before it, so even the votes before the selection count.
        let mut time = Time::default();
        let mut has_time = false;
        // A checkpoint has the time as of its decree, even if the votes before it are gone.
        let mut visit = |vote: &Vote, proof: Proof, saved_before: Option<Time>| {
            time = saved_before.unwrap_or(time).after(vote);
            has_time |= time > Time::default();

            for (index, bytes) in (0..).zip(vote.request_slices()) {
                let position = CommandPosition { decree: vote.decree(), index };
                let entry = Entry { position, time, is_chosen: proof == Proof::Chosen, bytes };
                let has_begun = from.is_none_or(|from| !entry.is_before(from));
                let is_before_end = until.is_none_or(|until| entry.is_before(until));
                if has_begun && is_before_end {
                    each(entry);
                }
            }
        };

        let first_decree = decree_of(from).unwrap_or_default();
        let last_decree = decree_of(until).unwrap_or(Decree(u64::MAX));
        let selected = first_decree..=last_decree;
        let mut problems = if archive::is_archive(dir) {
            let from_time = if let Some(Moment::Time(time)) = from { Some(time) } else { None };
            archive::read_votes(dir, selected, from_time, &mut |vote, saved| {
                visit(vote, Proof::Chosen, saved)
            })
        } else {
            read_votes(dir, listing, selected, &mut |vote, proof| {
                let checkpoint = Some(vote.decree().previous()).filter(|at| listing.checkpoints.contains(at));
                visit(
                    vote,
                    proof,
                    checkpoint.and_then(|at| saved_time(&dir.join(Listing::checkpoint_name(at)))),
                );
            })
        };

        let selects_by_time = [from, until].iter().any(|moment| matches!(moment, Some(Moment::Time(_))));
        if selects_by_time && !has_time {
            problems.push("the requests in these logs carry no time".to_owned());
        }
        problems
    }
}

/// The decree of a bound that is given as a position.
const fn decree_of(bound: Option<Moment>) -> Option<Decree> {
    match bound {
        Some(Moment::Position(position)) => Some(position.decree),
        Some(Moment::Time(_)) | None => None,
    }
}

/// Calls `visit` with each vote from the oldest log to the end of `selected`. Returns the problems, but for
/// gaps that end before `selected` begins.
fn read_votes(
    dir: &Path,
    listing: &Listing,
    selected: RangeInclusive<Decree>,
    visit: &mut dyn FnMut(&Vote, Proof),
) -> Vec<String> {
    let disk: Arc<dyn Disk> = Arc::new(ToolDisk::InPlace);
    let mut problems = Vec::from_iter(without_history(&ToolDisk::InPlace, dir));

    // Reading can start after the decree that precedes a log, or after the decree of a checkpoint. So it can
    // continue after a gap or damage.
    let before_logs = listing.logs.iter().map(|first| Decree(first.0.saturating_sub(1)));
    let start_points = before_logs.clone().chain(listing.checkpoints.iter().copied());

    // The newest log of a running member may end in a write that is in progress.
    let in_use = InUse::at(dir);
    let newest_log = listing.logs.last().map_or(0, |log| log.0);
    let is_being_written = |last: Decree| {
        in_use
            .is_some_and(|it| last.next().0 >= newest_log && !it.is_durable_after(newest_log, last.next().0))
    };

    let mut next_start = before_logs.min();
    while let Some(start) = next_start {
        let end = read_chosen(&disk, dir, start, *selected.end(), &mut |vote| visit(vote, Proof::Chosen));
        let Some(problem) = end.problem else {
            for vote in &end.unproved {
                visit(vote, Proof::Unproved);
            }
            // The logs end within the selection, so the missing votes may be in a journal.
            if end.last < *selected.end() && in_use.is_none() {
                problems.extend(journal_problem(&ToolDisk::InPlace, dir));
            }
            break;
        };

        next_start = start_points.clone().filter(|point| *point > start && *point >= end.last).min();
        match next_start {
            // Nothing is skipped, or only decrees before the selection.
            Some(next) if next == end.last || next < *selected.start() => {}
            Some(next) => {
                problems.push(format!("decrees {} to {next} are not listed: {problem}", end.last.next()))
            }
            None if is_being_written(end.last) => {}
            None => problems.push(format!("no decree after {} is listed: {problem}", end.last)),
        }
    }
    problems
}

/// The time that a checkpoint has saved. There is none if the service keeps its state on disk.
fn saved_time(checkpoint: &Path) -> Option<Time> {
    let mut reader = CheckpointReader::open(&ToolDisk::InPlace, checkpoint).ok()?;
    let (_, _, time) = load_head(&mut reader).ok()?;
    Some(time)
}

impl Entry<'_> {
    fn is_before(&self, moment: Moment) -> bool {
        match moment {
            Moment::Position(position) => self.position < position,
            Moment::Time(time) => self.time < time,
        }
    }

    fn decode(&self) -> Decoded<'_> {
        let Ok(Request { kind, command, .. }) = Request::parse(self.bytes) else {
            return Decoded { kind: "unknown".to_owned(), id: None, command: self.bytes };
        };
        let id = match kind {
            Kind::Numbered(id) | Kind::Checked(id) => Some(id),
            _ => None,
        };
        let kind = match kind {
            Kind::Numbered(_) | Kind::Checked(_) => "once".to_owned(),
            // The swap makes this the first 16 hex digits of the key's SHA-256.
            Kind::Keyed(key) => format!("key={:016x}", key.hash[0].swap_bytes()),
            Kind::Check { .. } => "check".to_owned(),
            Kind::Version(version) => format!("version={version}"),
            Kind::Digest(record) => {
                let name = match record.basis {
                    Basis::Majority => "digest",
                    Basis::OlderBuild(_) => "older-digest",
                    Basis::Operator => "chosen-digest",
                    Basis::Tie => "tied-digest",
                };
                format!("{name}={}:{:016x}", record.decree, record.digest)
            }
            Kind::Readable(through) => format!("readable={through}"),
            Kind::ResetTime => "reset-time".to_owned(),
            Kind::Skip(position) => format!("skip={position}"),
            other => format!("{other:?}").to_lowercase(),
        };
        Decoded { kind, id, command }
    }

    fn time_text(&self) -> Option<String> {
        match self.time {
            Time(0) => None,
            time if time < YEAR_10000 => Some(humantime::format_rfc3339_micros(time.system()).to_string()),
            Time(micros) => Some(format!("{micros}us")),
        }
    }

    fn to_line(&self, max_bytes: usize) -> String {
        let Decoded { kind, id, command } = self.decode();
        format!(
            "{:<10} {} {:<8} {kind:<10} {} {}B {}{}",
            self.position.to_string(),
            self.time_text().as_deref().unwrap_or("-"),
            if self.is_chosen { "chosen" } else { "unproved" },
            id.map_or_else(|| "-".to_owned(), |id| format!("client={},number={}", id.client, id.number)),
            command.len(),
            as_text(&command[..command.len().min(max_bytes)]),
            if command.len() > max_bytes { "..." } else { "" }
        )
    }

    fn to_json(&self, max_bytes: usize) -> Value {
        let Decoded { kind, id, command } = self.decode();
        let head = &command[..command.len().min(max_bytes)];
        let mut value = json!({
            "position": self.position.to_string(),
            "time": self.time_text(),
            "chosen": self.is_chosen,
            "kind": kind,
            "client": id.map(|id| id.client),
            "number": id.map(|id| id.number),
            "len": command.len(),
            "text": as_text(head),
            "hex": hex::encode(head),
        });
        add_hex_for_large_numbers(&mut value);
        value
    }
}

/// UTF-8 stays as it is, and other bytes become `\xff` and so on.
fn as_text(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        for byte in chunk.invalid() {
            // Writing to a string cannot fail.
            let _ = write!(text, "\\x{byte:02x}");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_bytes_and_times_can_be_shown() {
        let entry =
            |time, bytes| Entry { position: CommandPosition::default(), time, is_chosen: false, bytes };
        let words = |entry: Entry<'_>| entry.to_line(3).split_whitespace().collect::<Vec<_>>().join(" ");
        assert_eq!(words(entry(Time(0), b"\x7f\xff")), "0.0 - unproved unknown - 2B \x7f\\xff");
        assert_eq!(
            words(entry(YEAR_10000, b"\0abcd")),
            "0.0 253402300800000000us unproved command - 4B abc..."
        );
        assert!(words(entry(Time(YEAR_10000.0 - 1), b"\x02")).contains("9999-12-31T23:59:59.999999Z"));
    }
}
