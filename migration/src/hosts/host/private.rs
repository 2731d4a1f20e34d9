//! Reads the optional fields in a test host's answer to `status`. The legacy library keeps these values
//! private, so a host that uses only its public API cannot report them. Where possible, the functions here
//! fall back on another field, or on the host's directory.

use std::path::Path;

use rsl_tool::tool::inspect::dir::WorkingDir;
use serde_json::Value;

use super::office;

/// The optional fields.
pub const FIELDS: [&str; 13] = [
    "version",
    "maxAcceptedDecree",
    "maxAcceptedBallot",
    "maxAcceptedConfig",
    "maxBallot",
    "checkpointedDecree",
    "checkpointSize",
    "configNumber",
    "defunct",
    "logs",
    "saveCheckpointAt",
    "copyCheckpointAt",
    "isSaving",
];

/// The number of the promised ballot. No primary has the ballot 0, so that stands for none.
pub fn ballot(status: &Value) -> Option<u64> {
    status["maxBallot"][0].as_u64().filter(|number| *number > 0)
}

/// An optional field, if the host reports it. Some hosts fill the optional fields with 0 or an empty list.
/// They are recognised by their missing ballot, and those values then count as absent.
pub fn field<'a>(status: &'a Value, name: &str) -> Option<&'a Value> {
    let value = &status[name];
    // `value[0]` is the number of a ballot.
    let is_blank = *value == 0 || value[0] == 0 || value.as_array().is_some_and(Vec::is_empty);
    let is_filler = is_blank && ballot(status).is_none();
    if value.is_null() || is_filler { None } else { Some(value) }
}

/// An optional field that is a number.
pub fn number(status: &Value, name: &str) -> Option<u64> {
    field(status, name)?.as_u64()
}

/// The number of the configuration in which the host votes. Falls back on the last one that it has executed.
pub fn configuration(status: &Value) -> u64 {
    number(status, "configNumber").or_else(|| status["stateConfigNumber"].as_u64()).unwrap_or_default()
}

/// The decree of the newest checkpoint, as the host reports it or its directory shows it. 0 if there is none.
pub fn checkpoint(status: &Value, dir: &Path) -> u64 {
    let on_disk = || WorkingDir::open(dir).ok()?.checkpoints.last().copied();
    number(status, "checkpointedDecree").or_else(on_disk).unwrap_or_default()
}

/// The first decree of the oldest log, as the host reports it or its directory shows it.
pub fn oldest_log(status: &Value, dir: &Path) -> Option<u64> {
    match field(status, "logs") {
        Some(logs) => logs[0]["min"].as_u64(),
        None => WorkingDir::open(dir).ok()?.logs.first().copied(),
    }
}

/// Picks the recovered primary among hosts with these statuses. A deposed primary may still claim the role,
/// so the highest ballot wins. If a ballot is missing, the highest chosen decree wins, because a deposed
/// primary chooses no more.
pub fn newest_primary<T>(hosts: impl IntoIterator<Item = (Value, T)>) -> Option<T> {
    let claims: Vec<(Value, T)> = hosts.into_iter().filter(|(status, _)| office(status).is_some()).collect();
    let lacks_ballot = claims.iter().any(|(status, _)| ballot(status).is_none());
    let rank = |status: &Value| {
        let chosen = if lacks_ballot { status["highestPassed"].as_u64() } else { None };
        (chosen, office(status))
    };
    claims.into_iter().max_by_key(|(status, _)| rank(status)).map(|(_, host)| host)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_zero_is_a_value_only_beside_a_ballot() {
        let status = |ballot: Value| json!({"maxBallot": ballot, "defunct": 0, "logs": [], "version": 6});
        let reported = |status: Value| {
            FIELDS.into_iter().filter(|name| field(&status, name).is_some()).collect::<Vec<_>>()
        };
        assert_eq!(reported(status(json!([3, "a"]))), ["version", "maxBallot", "defunct", "logs"]);
        assert_eq!(reported(status(json!([0, ""]))), ["version"]);
        assert_eq!(reported(status(Value::Null)), ["version"]);
    }

    #[test]
    fn the_directory_stands_in_for_a_missing_field() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["9.codex", "20.codex", "10.log", "21.log"] {
            std::fs::write(dir.path().join(name), "").unwrap();
        }
        let read = |status| (checkpoint(&status, dir.path()), oldest_log(&status, dir.path()));
        assert_eq!(read(json!({})), (20, Some(10)));
        assert_eq!(
            read(json!({"maxBallot": [1, "a"], "checkpointedDecree": 0, "logs": [{"min": 21}]})),
            (0, Some(21))
        );
    }

    #[test]
    fn a_deposed_primary_loses_with_or_without_ballots() {
        let primary = |ballot: u64, passed: u64| json!({"isPrimary": true, "recovered": true, "maxBallot": [ballot, "a"], "highestPassed": passed});
        for (deposed, successor) in
            [((4, 10), (5, 10)), ((4, 10), (0, 11)), ((0, 10), (5, 11)), ((0, 10), (0, 11))]
        {
            let hosts = [
                (primary(successor.0, successor.1), "successor"),
                (primary(deposed.0, deposed.1), "deposed"),
            ];
            assert_eq!(newest_primary(hosts), Some("successor"), "{deposed:?} {successor:?}");
        }
        assert_eq!(newest_primary([(json!({"isPrimary": false}), ())]), None);
    }
}
