//! The final checks: all replicas share one history, which is recomputed from the submitted
//! requests.

use rsl_tool::common::host_state::{HostState, PAD, SAVE};
use rsl_tool::common::text_input;

use super::checks::{Check, Findings};
use super::fleet::Fleet;
use crate::hosts::exec_log::{self, History};
use crate::rehearsal::client::Load;
use crate::rehearsal::demo::report::Replica;

/// The result of checking the exec logs.
pub(super) struct Judgement {
    /// How many requests of the load were executed.
    pub(super) executed: u64,
    /// How many requests were executed in all.
    pub(super) history: u64,
    /// The violations found.
    pub(super) problems: Findings,
}

/// Checks the exec logs of all replicas, and the final state that each member reports.
pub(super) fn judge(fleet: &Fleet<'_>, load: &Load, members: &[(usize, Replica)]) -> Judgement {
    let mut problems = Findings::default();
    let mut history = History::default();
    for (index, host) in fleet.cluster.hosts().iter().enumerate() {
        if !fleet.has_run(index) {
            continue;
        }
        let path = host.settings().exec_log();
        match text_input::read_file(&path).and_then(|text| exec_log::parse(&text)) {
            Ok(rows) => problems.add(Check::History, history.add(host.id(), &rows).err()),
            Err(why) => problems.add(Check::History, [format!("{}: {why}", path.display())]),
        }
    }

    let (executed, contradictions) = load.check(&history);
    problems.add(Check::Acknowledged, contradictions);
    problems.add(Check::Requests, recompute(&history, load));
    problems.add(
        Check::History,
        members.iter().filter_map(|(_, replica)| compare_final_state(&history, replica)),
    );
    Judgement { executed, history: history.len() as u64, problems }
}

/// Re-executes the history, and reports the first row whose hash does not follow from the requests.
fn recompute(history: &History, load: &Load) -> Option<String> {
    let mut expected = HostState::default();
    let save = hex::encode(SAVE);
    let pad = hex::encode(PAD);
    for row in history.rows() {
        let request = if row.head == save || row.head.starts_with(&pad) {
            // A command sent by the plan. It is short enough that its head is the whole request.
            hex::decode(&row.head).ok()
        } else {
            load.find(&row.head)
        };
        let Some(request) = request else {
            return Some(format!("decree {}: request {} was never submitted", row.seq, row.head));
        };
        expected.apply(row.seq, &request);
        if (expected.hash, request.len() as u64) != (row.hash, row.length) {
            return Some(format!(
                "decree {} request {}: the logs say hash {:016x}, the requests give {:016x}",
                row.seq, row.index, row.hash, expected.hash
            ));
        }
    }
    None
}

/// Compares the state that a replica reports with the exec logs, and returns any mismatch.
fn compare_final_state(history: &History, replica: &Replica) -> Option<String> {
    let expected = history.last().map_or_else(|| HostState::default().hash, |row| row.hash);
    if replica.hash == expected && replica.count == history.len() as u64 {
        return None;
    }
    Some(format!(
        "replica {} reports {} requests and hash {:016x}, the logs say {} and {expected:016x}",
        replica.id,
        replica.count,
        replica.hash,
        history.len()
    ))
}

#[cfg(test)]
mod tests {
    use crate::hosts::exec_log::Row;

    use super::*;

    /// Returns a load with one acknowledged batch of three requests, and the matching exec log
    /// rows.
    fn executed() -> (Load, Vec<Row>) {
        let mut load = Load::new(5, 40);
        let command = load.next_command(3);
        load.acknowledge(3).unwrap();
        let mut expected = HostState::default();
        let rows = (2..).zip(command.split(' ').skip(1)).map(|(seq, text)| {
            expected.apply(seq, &hex::decode(text).unwrap());
            Row { seq, index: 0, length: 40, hash: expected.hash, cookie: false, head: text[..32].to_owned() }
        });
        let rows = rows.collect();
        (load, rows)
    }

    fn history(rows: &[Row]) -> History {
        let mut history = History::default();
        history.add("a", rows).unwrap();
        history
    }

    #[test]
    fn a_true_history_is_computed_again() {
        let (load, rows) = executed();
        assert_eq!(recompute(&history(&rows), &load), None);
    }

    #[test]
    fn hosts_that_lie_alike_are_found_out() {
        let (load, rows) = executed();
        let found = |rows: &[Row]| recompute(&history(rows), &load).unwrap_or_default();
        let mut wrong = rows.clone();
        wrong[1].hash ^= 1;
        assert!(found(&wrong).contains("decree 3"));
        let mut short = rows.clone();
        short[2].length = 39;
        assert!(found(&short).contains("decree 4"));
        assert!(found(&[rows[0].clone(), rows[2].clone()]).contains("decree 4"), "one is missing");
        let mut foreign = rows;
        foreign[0].head = "ff".repeat(16);
        assert!(found(&foreign).contains("never submitted"));
    }

    #[test]
    fn a_replica_has_to_report_what_was_executed() {
        let (_, rows) = executed();
        let history = history(&rows);
        let mut replica = Replica {
            id: "101".to_owned(),
            version: Some(4),
            state: "StablePrimary".to_owned(),
            has_left: false,
            primary: true,
            seq: 4,
            last_seq: 4,
            hash: rows[2].hash,
            count: 3,
            checkpointed: 0,
            syncs: None,
        };
        assert_eq!(compare_final_state(&history, &replica), None);
        replica.count = 2;
        assert!(compare_final_state(&history, &replica).is_some());
    }
}
