//! Looks for evidence that a backup and some logs belong to different histories. A backup does not name its set, so the decrees around it
//! are the only evidence.

use super::chosen::read_chosen;
use super::cut::LogsAfter;
use crate::format::CheckpointHeader;
use crate::types::{Ballot, Decree};
use crate::wire::Vote;

/// Returns evidence that the backup and the logs have different histories. `names` are the decrees in the names of the log files. Only
/// votes that are known to be chosen count as evidence.
pub(super) fn contradiction(backup: &CheckpointHeader, logs: &LogsAfter, names: &[Decree]) -> Option<String> {
    up_to_backup(backup, logs, names).or_else(|| after_backup(backup, logs))
}

/// Whether a tool may have made this header, as for the backup of a state on disk. No primary has proposed the next vote of such a header.
fn may_be_made(backup: &CheckpointHeader) -> bool {
    backup.configuration.as_ref().is_some_and(|configuration| configuration.initial_decree == backup.executed)
        && backup.next_vote.ballot().id == 1
}

/// The next vote of the backup, if a primary has proposed it. It may not have been chosen.
fn proposed_next(backup: &CheckpointHeader) -> Option<&Vote> {
    Some(&backup.next_vote).filter(|next| next.ballot() != Ballot::EMPTY && !may_be_made(backup))
}

fn up_to_backup(backup: &CheckpointHeader, logs: &LogsAfter, names: &[Decree]) -> Option<String> {
    let decree = backup.executed;
    let after = Decree(names.iter().rfind(|name| **name < decree)?.0.saturating_sub(1));
    let (mut time, mut ballots) = (0, [Ballot::EMPTY; 2]);
    let end = read_chosen(&logs.disk, &logs.dir, after, decree, &mut |vote| {
        (time, ballots) = ((logs.timekeeping.after)(time, vote), [ballots[1], vote.ballot()]);
    });
    if end.last < decree {
        return None;
    }
    // The backup's time may come from an earlier request that was not read. So a lower time in the logs counts only if they were read from
    // the start.
    if logs.time.is_some_and(|saved| time > saved || (time < saved && after == Decree::ZERO)) {
        return Some(format!("they have another time at decree {decree}"));
    }
    // If one primary proposed both of the last two decrees, it was the first to propose the last decree. The backup's next vote then cannot
    // come from an earlier primary.
    let is_overtaken = |next: &&Vote| ballots[0] == ballots[1] && next.ballot() < ballots[1];
    proposed_next(backup).filter(is_overtaken).map(|next| other_primary(next, ballots[1]))
}

fn after_backup(backup: &CheckpointHeader, logs: &LogsAfter) -> Option<String> {
    let mut votes = Vec::new();
    let limit = backup.executed.next().next();
    let end =
        read_chosen(&logs.disk, &logs.dir, backup.executed, limit, &mut |vote| votes.push(vote.clone()));
    let (first, number) = (votes.first()?, backup.configuration.as_ref()?.number);
    let found = first.header().configuration;
    // The logs may be one configuration ahead: the backup of a state on disk can omit a membership change at its last decree.
    if found != number && !(may_be_made(backup) && found.checked_sub(1) == Some(number)) {
        return Some(format!("decree {} has configuration {found} there, not {number}", first.decree()));
    }
    // Do not compare a pending membership change. A restore drops it, so a set restored from this backup has another vote at that decree.
    let next = proposed_next(backup).filter(|next| next.reconfiguration().is_none())?;
    // A primary proposes one vote for each decree [PROTO-6]. The link of a vote covers all votes before it.
    if first.ballot() == next.ballot() && !first.same_proposal(next) {
        return Some(format!("they have another vote {}", next.position()));
    }
    // The primary that proposed the backup's next vote was elected before these decrees were chosen, so no lower ballot can have chosen
    // them.
    let is_same_configuration = votes.get(1).is_some_and(|second| second.header().configuration == number);
    (is_same_configuration && end.promised < next.ballot()).then(|| other_primary(next, first.ballot()))
}

fn other_primary(next: &Vote, found: Ballot) -> String {
    format!("they have ballot {found} where the backup has {}", next.ballot())
}
