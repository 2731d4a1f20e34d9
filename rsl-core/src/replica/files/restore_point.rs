//! Finds the cut of a restore from a backup and logs, and refuses one that is in doubt.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use crate::node::replicated::{Kind, Request, TIMEKEEPING, Time, TimePlace, TimeSearch, load_head};
use crate::storage::tools::{BackupError, RestorePoint, Until, read_chosen};
use crate::storage::{CheckpointReader, Disk, ToolDisk};
use crate::types::{CommandPosition, Decree};

/// Searches the log entries that follow a backup for the point at which a restore would stop. `logs` is the
/// member directory that holds those entries. Changes no file.
///
/// # Errors
/// When the backup is damaged, the logs do not lead from the backup to the restore point, or a request may be
/// on the wrong side of that point.
pub fn find_restore_point(backup: &Path, logs: &Path, until: Until) -> Result<RestorePoint, BackupError> {
    let disk: Arc<dyn Disk> = Arc::new(ToolDisk::Private);
    let refusal =
        |Doubt { text, cut }| BackupError::Logs { path: logs.to_owned(), reason: text, cut: Some(cut) };
    if let Until::Time(time) = until
        && let Some(doubt) = doubt_about_time(&disk, backup, logs, time)
    {
        // A backup that does not fit the logs is the greater mistake, and no cut would cure it.
        RestorePoint::find(&disk, backup, logs, Until::Position(doubt.cut), TIMEKEEPING)?;
        return Err(refusal(doubt));
    }
    let point = RestorePoint::find(&disk, backup, logs, until, TIMEKEEPING)?;
    doubt_about_end(&point).map_or(Ok(point), |doubt| Err(refusal(doubt)))
}

/// Why a restore is refused, and the first cut that the text names.
struct Doubt {
    text: String,
    cut: CommandPosition,
}

fn doubt_about_end(point: &RestorePoint) -> Option<Doubt> {
    let is_housekeeping = |request: &[u8]| {
        let kind = Request::parse(request).map(|request| request.kind);
        point.is_replicated_service()
            && matches!(kind, Ok(Kind::Alarm | Kind::Check { .. } | Kind::Digest(_) | Kind::Readable(_)))
    };
    let requests = point.unproved().iter().flat_map(|vote| vote.request_slices());
    let count = requests.filter(|request| !is_housekeeping(request)).count();
    let cut = point.cut();
    let text = format!(
        "the logs do not prove that their last requests were committed, but these may have been acknowledged \
         ({count} in all). `rsl recover` keeps them (see docs/RECOVERY.md#a-majority-is-gone), and another member's \
         logs may prove them. Or drop them with --until {cut}"
    );
    (count > 0).then_some(Doubt { text, cut })
}

/// Returns `None` if the timestamps decide, or if [`RestorePoint::find`] has another reason to refuse.
fn doubt_about_time(disk: &Arc<dyn Disk>, backup: &Path, logs: &Path, time: SystemTime) -> Option<Doubt> {
    let mut state = CheckpointReader::open(&**disk, backup).ok()?;
    let decree = state.header().executed;
    let (_, _, time_of_state) = load_head(&mut state).ok()?;
    let mut search = TimeSearch::new(Time::reaching(time));
    search.add_state(decree, time_of_state);
    // Logs have no times of receipt, so nothing dates a command without a timestamp.
    let mut first_unstamped = None;
    let end = read_chosen(disk, logs, decree, Decree(u64::MAX), &mut |vote| {
        let dating = search.add_vote(vote);
        if dating.is_kept && dating.has_unstamped {
            first_unstamped.get_or_insert(CommandPosition { decree: vote.decree(), index: 0 });
        }
    });

    let between = |why: &str, first: CommandPosition, last: CommandPosition| {
        let cut = first_unstamped.unwrap_or(first).max(CommandPosition::after(decree));
        let or_before = if is_written_by(backup, time) { "" } else { ", or else needs an earlier backup" };
        let text = format!(
            "{why}, so the time lies between --until {cut} and --until {last}{or_before}. The first may drop \
             earlier requests, and the second may keep later ones. `rsl inspect DIR --commands` lists the commands there"
        );
        Doubt { text, cut }
    };
    let unstamped = |last| first_unstamped.map(|first| between("some commands carry no time", first, last));
    match search.place() {
        TimePlace::Between(why, [first, last]) => Some(between(why, first, last)),
        TimePlace::InState(_) => None,
        TimePlace::AfterAll => unstamped(CommandPosition::after(end.last)),
        TimePlace::Before(decree) => {
            let cut = CommandPosition { decree, index: 0 };
            unstamped(cut).or_else(|| doubt_about_backup(backup, time, cut))
        }
    }
}

/// A state does not show whether all its commands had timestamps, so only the date of its file can tell.
fn doubt_about_backup(backup: &Path, time: SystemTime, cut: CommandPosition) -> Option<Doubt> {
    let text = format!(
        "the file of the backup was written after that time, so it may hold later commands that carry no time. Use \
         an earlier backup. If this is the copy of an earlier one, the cut for that time is --until {cut}"
    );
    (!is_written_by(backup, time)).then_some(Doubt { text, cut })
}

fn is_written_by(backup: &Path, time: SystemTime) -> bool {
    fs::metadata(backup).and_then(|file| file.modified()).is_ok_and(|written| written <= time)
}
