//! `rsl inspect` and `rsl verify` of an archive.

use std::io::{self, Write};
use std::ops::{ControlFlow, RangeInclusive};
use std::path::Path;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use rsl_core::types::{CommandPosition, Decree};
use rsl_core_node::replicated::Time;
use rsl_core_protocol::wire::Vote;
use rsl_core_storage::{Disk, ToolDisk};
use serde_json::{Value, json};

use super::outline::{Depth, Outline, Range};
use super::pick::Exactness;

fn read(dir: &Path, depth: Depth) -> io::Result<Outline> {
    let disk: Arc<dyn Disk> = Arc::new(ToolDisk::Private);
    Outline::require(&disk, dir, depth).map_err(io::Error::other)
}

/// RFC 3339 ends with the year 9999.
fn writable(time: SystemTime) -> SystemTime {
    time.min(UNIX_EPOCH + std::time::Duration::from_secs(253_402_300_799))
}

pub(super) fn format_time(time: SystemTime) -> String {
    humantime::format_rfc3339_seconds(writable(time)).to_string()
}

pub(super) fn format_time_exactly(time: SystemTime) -> String {
    humantime::format_rfc3339_millis(writable(time)).to_string()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Inspect,
    Verify,
}

impl Outline {
    /// The decrees after the oldest base for which no state can be restored.
    pub(super) fn gaps(&self) -> Vec<Range> {
        let mut spans = self.spans();
        // The base of an idle set may include its last vote, which the log gets only with the next one.
        if let [.., before, newest] = &mut spans[..]
            && newest.first == self.end
            && newest.first.follows(before.last)
        {
            before.last = newest.last;
            spans.pop();
        }
        let ends = spans.iter().skip(1).map(|span| span.first).chain([self.end]);
        let gaps = spans.iter().zip(ends).map(|(span, last)| Range { first: span.last.next(), last });
        gaps.filter(|gap| gap.first <= gap.last).collect()
    }

    /// The problems of the files, and what else keeps a plain `rsl restore` from working.
    pub(super) fn all_problems(&self, purpose: Purpose) -> Vec<String> {
        let mut problems = self.problems.clone();
        let doubt = self.note_on_index().filter(|_| purpose == Purpose::Verify);
        let Some(last) = self.spans().last().map(|span| span.last) else {
            problems.extend(doubt);
            problems.push("the archive has no sound base, so nothing can be restored".to_owned());
            return problems;
        };
        let is_short = last < self.end;
        if let Some(why) = doubt.or(is_short.then(|| "the archive cannot be restored to its end".to_owned()))
        {
            problems.push(format!("{why}: the last sound point is --until {}", CommandPosition::after(last)));
        }
        problems
    }

    /// What is no damage, but matters for a restore.
    fn notes(&self, purpose: Purpose) -> Vec<String> {
        let mut notes =
            Vec::from_iter(self.note_on_index().filter(|_| purpose == Purpose::Inspect && self.lacks_index));
        notes.extend(self.withdrawn.iter().map(|base| self.note_on_withdrawn(base)));
        if let Some(span) = self.spans().last().filter(|_| purpose == Purpose::Verify)
            && let Ok(pick) = self.pick(CommandPosition::after(span.last), Exactness::OfState, None)
        {
            notes.extend(pick.warnings);
        }
        notes
    }

    /// When the first base of a span was taken, and when its end was received.
    fn times_of(&self, span: Range) -> [String; 2] {
        let taken = |decree| self.bases.iter().rfind(|base| base.decree <= decree).map(|base| base.taken);
        let received = self.received(span.last).ok().flatten().map(Time::system);
        let begin = taken(span.first);
        [begin, received.max(taken(span.last))].map(|time| time.map(format_time).unwrap_or_default())
    }

    fn to_json(&self, problems: &[String], notes: &[String]) -> Value {
        let cut = |decree| CommandPosition::after(decree).to_string();
        let spans = self.spans().into_iter().map(|span| {
            let [from_time, until_time] = self.times_of(span);
            json!({ "from": cut(span.first), "until": cut(span.last), "fromTime": from_time, "untilTime": until_time })
        });
        let bases = (self.bases.iter()).map(
            |base| json!({ "decree": base.decree.0, "taken": format_time(base.taken), "file": base.name() }),
        );
        let gaps = self.gaps().into_iter().map(|gap| json!({ "first": gap.first.0, "last": gap.last.0 }));
        json!({
            "ok": problems.is_empty(),
            "set": self.set.to_string(),
            "caughtUp": self.caught_up().map(format_time),
            "bases": Value::from_iter(bases),
            "spans": Value::from_iter(spans),
            "gaps": Value::from_iter(gaps),
            "notes": notes,
            "problems": problems,
        })
    }

    fn write_contents(&self, out: &mut impl Write) -> io::Result<()> {
        writeln!(out, "archive of set {}", self.set)?;
        if let Some(time) = self.caught_up() {
            writeln!(out, "caught up at {}", format_time(time))?;
        }
        for base in &self.bases {
            writeln!(out, "base {}, taken {}: {}", base.decree, format_time(base.taken), base.name())?;
        }
        for span in self.spans() {
            let [from, until] = [span.first, span.last].map(CommandPosition::after);
            let [from_time, until_time] = self.times_of(span);
            writeln!(out, "span: --until can be {from} to {until} (archived {from_time} to {until_time})")?;
        }
        Ok(())
    }

    /// Returns whether all is well.
    fn write(&self, purpose: Purpose, as_json: bool, out: &mut impl Write) -> io::Result<bool> {
        let problems = self.all_problems(purpose);
        let notes = self.notes(purpose);
        if as_json {
            writeln!(out, "{}", self.to_json(&problems, &notes))?;
        } else {
            if purpose == Purpose::Inspect {
                self.write_contents(out)?;
            }
            for Range { first, last } in self.gaps() {
                writeln!(out, "gap: no cut is possible within the decrees {first} to {last}")?;
            }
            for note in &notes {
                writeln!(out, "note: {note}")?;
            }
            for problem in &problems {
                writeln!(out, "! {problem}")?;
            }
        }
        out.flush()?;
        Ok(problems.is_empty())
    }
}

/// Lists the bases, the spans and the gaps. Returns whether the headers show no problem.
pub(crate) fn inspect(dir: &Path, as_json: bool, out: &mut impl Write) -> io::Result<bool> {
    read(dir, Depth::Headers)?.write(Purpose::Inspect, as_json, out)
}

/// Reads every byte. Returns whether all is intact. A gap is no damage.
pub(crate) fn verify(dir: &Path, as_json: bool, out: &mut impl Write) -> io::Result<bool> {
    read(dir, Depth::Everything)?.write(Purpose::Verify, as_json, out)
}

/// Calls `visit` with the archived votes that a list of the commands in `selected`, or from the time `from`
/// on, needs. A vote that follows a base comes with the time of that state. Returns the problems.
pub(crate) fn read_votes(
    dir: &Path,
    selected: RangeInclusive<Decree>,
    from: Option<Time>,
    visit: &mut dyn FnMut(&Vote, Option<Time>),
) -> Vec<String> {
    let outline = match read(dir, Depth::Headers) {
        Ok(outline) => outline,
        Err(why) => return vec![why.to_string()],
    };
    let times: Vec<(Decree, Time)> =
        outline.bases.iter().filter_map(|base| Some((base.decree, outline.head_of(base).ok()??.2))).collect();
    let precedes = |(decree, time): &&(Decree, Time)| decree < selected.start() || Some(*time) < from;
    let start = times.iter().rfind(precedes).map_or(Decree::ZERO, |(decree, _)| *decree);

    let mut problems = outline.problems.clone();
    for pair in outline.runs.windows(2) {
        let (first, last) = (pair[0].last.next(), pair[1].first.previous());
        if last > start && last >= *selected.start() && first <= *selected.end() {
            problems.push(format!("decrees {first} to {last} are not listed: the archive lacks them"));
        }
    }
    let read = outline.entries(start, *selected.end(), |entry| {
        let saved = times.iter().find(|(decree, _)| entry.vote.decree().follows(*decree));
        visit(&entry.vote, saved.map(|(_, time)| *time));
        ControlFlow::Continue(())
    });
    problems.extend(read.err());
    problems
}
