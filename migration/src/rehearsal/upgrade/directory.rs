//! Checks a working directory before another program takes it over: whether it is intact, and whether the
//! next host can start on it.

use std::path::Path;

use rsl_core_protocol::format::IDENTITY_FILE;
use rsl_core_storage::Note;
use rsl_tool::tool::inspect::dir::WorkingDir;
use rsl_tool::tool::inspect::legacy::Outcome;
use rsl_tool::tool::inspect::restart::{Members, Restart};
use rsl_tool::tool::inspect::survey::survey;

use super::ledger::Votes;
use super::plan::Side;

/// The state of the process that owns the directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// It exited cleanly.
    Stopped,
    /// It was killed, or is not known to have exited cleanly.
    Killed,
    /// It runs.
    Running,
}

impl State {
    pub(super) const fn name(self) -> &'static str {
        match self {
            State::Stopped => "stopped",
            State::Killed => "killed",
            State::Running => "running",
        }
    }
}

/// The result of examining a directory.
#[derive(Clone, Debug)]
pub(super) struct Directory {
    /// The state of its process at the time.
    pub(super) state: State,
    /// The replica's id.
    pub(super) replica: String,
    /// The host that wrote it last.
    pub(super) from: Side,
    /// The host that runs on it next.
    pub(super) to: Side,
    /// The last decree that a restart would execute.
    pub(super) executed: u64,
    /// Number of the highest ballot promised.
    pub(super) promised: u64,
    /// The old host runs a release of this library, and not the legacy library. The prediction for
    /// our restart then applies to it too.
    old_is_release: bool,
    /// Why the next host would not start.
    pub(super) refused: Option<String>,
    /// Problems that count whichever host runs next.
    pub(super) problems: Vec<String>,
    /// Damage in a last record that the old host will skip but not remove. The record stays
    /// permanently if the replica copies a checkpoint before it writes to that log again [HARD-32].
    pub(super) lasting_damage: Vec<String>,
}

/// Examines a replica's directory, which the host `from` has written and the host `to` will run on. Also
/// returns the votes that it shows as decided. `earlier` holds the previous results for all replicas.
pub(super) fn examine(
    path: &Path,
    replica: &str,
    from: Side,
    to: Side,
    state: State,
    earlier: &[Directory],
) -> Result<(Directory, Votes), String> {
    let failed = |error: std::io::Error| format!("{}: {error}", path.display());
    let restart = Restart::of(&WorkingDir::open(path).map_err(failed)?, &Members::Assumed).map_err(failed)?;
    // The votes are read second. A running replica may replace a vote until its decree is decided.
    let mut votes = Votes::default();
    let (_, damage) = survey(path, &mut votes).map_err(failed)?;

    let mut problems = Vec::new();
    let mut lasting_damage = Vec::new();
    for line in damage.lines {
        let is_in_droppable_tail =
            restart.ours.notes.iter().any(|note| is_droppable_tail(note, state, &line));
        if is_in_droppable_tail {
            // Our library removes such a record, but the old host only skips it.
            let old_host_starts_next = to == Side::Old && state != State::Running;
            if old_host_starts_next {
                lasting_damage.push(line);
            }
        } else if state == State::Stopped && !was_left_by_old_host(&line, replica, earlier) {
            // Without a clean exit, damage counts only if it prevents a restart. `refused` reports that.
            problems.push(line);
        }
    }

    let mut executed = 0;
    let mut promised = 0;
    let mut checkpoint_decree = 0;
    if let Ok(start) = restart.start() {
        executed = start.executed.0;
        promised = u64::from(start.promised.id);
        checkpoint_decree = start.checkpoint.map_or(0, |checkpoint| checkpoint.decree.0);
    }
    votes.keep_decided(checkpoint_decree, executed);

    // An identity file shows that the old host is a release of this library, because legacy writes none. That
    // holds only for the first examined directory, since the new host may have run in later ones.
    let old_is_release = match earlier.first() {
        Some(first) => first.old_is_release,
        None => from == Side::Old && path.join(IDENTITY_FILE).exists(),
    };
    let legacy_runs_next = to == Side::Old && !old_is_release;
    let our_refusal = restart.start().err();
    let refused = if legacy_runs_next {
        // Our library must be able to start on the directory too, even though it does not run next.
        if let Some(why) = our_refusal {
            problems.push(format!("our library would not start: {why}"));
        }
        legacy_refusal(&restart)
    } else {
        our_refusal
    };

    let directory = Directory {
        state,
        replica: replica.to_owned(),
        from,
        to,
        executed,
        promised,
        old_is_release,
        refused,
        problems,
        lasting_damage,
    };
    Ok((directory, votes))
}

/// Whether an earlier examination of this replica has found the damage that `line` reports, and has expected
/// it to stay.
fn was_left_by_old_host(line: &str, replica: &str, earlier: &[Directory]) -> bool {
    earlier.iter().any(|directory| {
        directory.replica == replica && directory.lasting_damage.iter().any(|known| known == line)
    })
}

/// Why the legacy library would not start. `None` if it would.
fn legacy_refusal(restart: &Restart) -> Option<String> {
    if restart.legacy.outcome == Outcome::Started {
        return None;
    }
    Some(format!("{}: {}", restart.legacy.outcome.name(), restart.legacy.notes.join("; ")))
}

/// Whether `line` reports a damaged last record that a process in this state may leave, and that a
/// restart drops.
fn is_droppable_tail(note: &Note, state: State, line: &str) -> bool {
    let (path, offset) = match note {
        // `exit` does not wait for a log write in progress, so the record may be cut anywhere.
        Note::TornTail { path, offset, .. } => (path, offset),
        Note::DamagedTail { path, offset, .. } if state == State::Killed => (path, offset),
        _ => return false,
    };
    line.starts_with(&format!("{} at {offset}: ", path.file_name().unwrap_or_default().display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rsl_core::types::{Ballot, Decree, MemberId, ProtocolVersion};
    use rsl_core_protocol::format::Record;
    use rsl_core_protocol::wire::{Header, Vote, VoteContent};

    /// Returns a log of three votes, and the end offset of each.
    fn three_votes() -> (Vec<u8>, Vec<usize>) {
        let mut log = Vec::new();
        let mut ends = Vec::new();
        for decree in 0..3 {
            let member = MemberId::from_number(1);
            let header = Header::new(ProtocolVersion::V4, member, Decree(decree), 1, Ballot::new(1, member));
            let requests = vec![vec![7; 2000].into()];
            let vote = Vote::new(header, &VoteContent { requests, ..VoteContent::default() }).unwrap();
            Record::Vote(vote).append_to(&mut log).unwrap();
            ends.push(log.len());
        }
        (log, ends)
    }

    /// The guard stops only legacy [HARD-57].
    #[test]
    fn this_library_is_told_from_legacy() {
        for is_release in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            let write = |name: &str, bytes: &[u8]| std::fs::write(dir.path().join(name), bytes).unwrap();
            write("0.log", &three_votes().0);
            if is_release {
                write(IDENTITY_FILE, b"");
            }
            let first = examine(dir.path(), "1", Side::Old, Side::New, State::Stopped, &[]).unwrap().0;
            write(IDENTITY_FILE, b"");
            write(rsl_core_protocol::format::LEGACY_GUARD_FILE, b"");
            let back = examine(dir.path(), "1", Side::New, Side::Old, State::Stopped, &[first]).unwrap().0;
            assert_eq!(back.refused.is_none(), is_release, "{back:?}");
        }
    }

    /// A process that is told to exit may leave its last record torn. Any other damage is a problem
    /// [STOR-30].
    #[test]
    fn a_torn_last_record_is_no_problem() {
        let (mut log, ends) = three_votes();
        let dir = tempfile::tempdir().unwrap();
        let problems = |bytes: &[u8]| {
            std::fs::write(dir.path().join("0.log"), bytes).unwrap();
            examine(dir.path(), "1", Side::New, Side::New, State::Stopped, &[]).unwrap().0.problems
        };
        assert_eq!(problems(&log), [""; 0]);
        assert_eq!(problems(&log[..ends[1] + 1024]), [""; 0]);
        log[ends[2] - 1000] ^= 1;
        assert_eq!(problems(&log).len(), 1, "complete, but damaged");
    }

    /// A damaged last record may remain after the old host skips it. Our library must remove it,
    /// and any other damage is a problem [HARD-32].
    #[test]
    fn what_the_old_host_skips_may_stay() {
        let (mut log, ends) = three_votes();
        log[ends[2] - 1000] ^= 1;
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("0.log"), &log).unwrap();
        let examined = |replica, to, state, earlier: &[Directory]| {
            examine(dir.path(), replica, Side::Old, to, state, earlier).unwrap().0
        };
        let [for_old, for_new] = [Side::Old, Side::New].map(|to| [examined("1", to, State::Killed, &[])]);
        let problems = |replica, earlier| examined(replica, Side::New, State::Stopped, earlier).problems;
        assert_eq!(problems("1", &for_old), [""; 0]);
        assert_eq!(problems("1", &for_new).len(), 1, "our library has started on it");
        assert_eq!(problems("2", &for_old).len(), 1, "another replica");
        log[ends[1] - 1000] ^= 1;
        std::fs::write(dir.path().join("0.log"), &log).unwrap();
        let found = problems("1", &for_old);
        assert!(found.iter().any(|line| line.starts_with(&format!("0.log at {}: ", ends[0]))), "{found:?}");
    }
}
