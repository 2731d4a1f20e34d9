//! One of three members starts from a directory with one corrupted number. Whatever it then does or
//! sends, the others must keep serving [HARD-391]. Our replica detects most of this damage. The
//! legacy library, here its model, trusts the number and spreads it.

use std::fs;
use std::time::{Duration, Instant};

use bytes::Bytes;
use rsl_core::types::{Ballot, Decree, Position};
use rsl_core_protocol::format::{CheckpointHeader, Promise};
use test_support::until;

use crate::fixture::{ANSWER_TIMEOUT, Plan, Set, legacy, newest_file, ours};

/// How long the others may take to serve without interruption again.
const LIMIT: Duration = Duration::from_secs(40);
/// How long they must then keep serving.
const STEADY: Duration = Duration::from_millis(1_500);

/// Returns the checkpoint with a modified header and an unchanged body.
fn with_header(bytes: &[u8], change: impl FnOnce(&mut CheckpointHeader)) -> Vec<u8> {
    let mut header = CheckpointHeader::decode(&Bytes::copy_from_slice(bytes)).unwrap();
    let length = header.encode().unwrap().len();
    change(&mut header);
    let changed = header.encode().unwrap();
    assert_eq!(changed.len(), length);
    [&changed, &bytes[length..]].concat()
}

fn with_configuration(bytes: &[u8], number: impl FnOnce(u32) -> u32) -> Vec<u8> {
    with_header(bytes, |header| {
        let configuration = header.configuration.as_mut().unwrap();
        configuration.number = number(configuration.number);
    })
}

fn with_promise(bytes: &[u8], id: impl FnOnce(u32) -> u32) -> Vec<u8> {
    with_header(bytes, |header| header.promised.id = id(header.promised.id))
}

/// A file name, and a function from its current bytes to the damaged ones. A missing file counts as
/// empty.
type Damage = (&'static str, fn(&[u8]) -> Vec<u8>);

const CHECKPOINT: &str = "";

const DAMAGES: [(&str, Damage); 10] = [
    ("the next configuration", (CHECKPOINT, |bytes| with_configuration(bytes, |number| number + 1))),
    ("a far configuration", (CHECKPOINT, |bytes| with_configuration(bytes, |number| number | 1 << 22))),
    ("no configuration", (CHECKPOINT, |bytes| with_configuration(bytes, |_| 0))),
    ("a higher promise", (CHECKPOINT, |bytes| with_promise(bytes, |id| id + (1 << 19)))),
    ("the highest promise", (CHECKPOINT, |bytes| with_promise(bytes, |_| u32::MAX))),
    ("this configuration defunct", ("defunct.txt", |_| 1_u32.to_le_bytes().into())),
    ("all configurations defunct", ("defunct.txt", |_| (u32::MAX - 1).to_le_bytes().into())),
    ("a far promise on file", ("promise.dat", |_| promise(1 << 25, None))),
    ("the highest promise on file", ("promise.dat", |_| promise(u32::MAX, None))),
    ("a far vote to be learned anew", ("promise.dat", |_| promise(1, Some(Decree(1 << 40))))),
];

fn promise(id: u32, missing: Option<Decree>) -> Vec<u8> {
    let ballot = Ballot::new(id, "101".parse().unwrap());
    let relearn = missing.map(|decree| Position::new(decree, ballot));
    Promise { promised: ballot, relearn }.encode().into()
}

/// Whether the current primary executes a few requests.
fn serves(set: &mut Set) -> bool {
    let Some(primary) = set.cluster.primary() else { return false };
    let answer = set
        .cluster
        .control(primary)
        .and_then(|control| control.ask("replicate-random 5 100 5 3000", ANSWER_TIMEOUT));
    answer.is_ok_and(|answer| answer["executed"] == 5)
}

/// [HARD-391] [HARD-306] [HARD-307] [HARD-343]
#[test]
fn one_damaged_number_stops_nobody() {
    let mut set = Plan::new(3, &[]).start(&ours());
    let primary = set.wait_for_settled_primary();
    let damaged = (primary + 1) % 3;
    let dir = set.dir(damaged);
    // Write more than one log file holds, so that the secondaries save checkpoints.
    for _ in 0..3 {
        assert_eq!(set.ask(primary, "replicate-random 60 20000 10")["executed"], 60);
    }
    until(|| newest_file(&dir, "codex").is_some());
    for (name, (file, change), is_old) in
        DAMAGES.iter().flat_map(|(name, it)| [(name, it, false), (name, it, true)])
    {
        if is_old && *file == "promise.dat" {
            continue; // It does not know that file.
        }
        set.cluster.kill(damaged);
        set.cluster.set_template(damaged, &if is_old { legacy() } else { ours() });
        let path = if *file == CHECKPOINT { newest_file(&dir, "codex").unwrap() } else { dir.join(file) };
        let before = fs::read(&path).ok();
        fs::write(&path, change(before.as_deref().unwrap_or_default())).unwrap();
        // Refusing to start is acceptable too.
        let started = set.cluster.restart(damaged, Duration::from_secs(5)).is_ok();
        let (deadline, mut since) = (Instant::now() + LIMIT, None);
        while since.is_none_or(|since: Instant| since.elapsed() < STEADY) {
            assert!(
                Instant::now() < deadline,
                "{name}, old library: {is_old}: the others do not serve; it has started: {started}"
            );
            if serves(&mut set) {
                since.get_or_insert_with(Instant::now);
            } else {
                since = None;
                std::thread::sleep(Duration::from_millis(50));
            }
        }
        set.cluster.kill(damaged);
        match before {
            Some(bytes) => fs::write(&path, bytes).unwrap(),
            None => drop(fs::remove_file(&path)),
        }
    }
}
