//! A single wrong bit in the header of a checkpoint is detected or has no important effect. Also the start of
//! a replica whose only checkpoint is damaged.

use std::collections::BTreeSet;

use super::*;
use crate::engine::Recovered;
use crate::format::CheckpointHeader;
use crate::types::Position;

/// Members with numbers as ids, which every version can encode. No two ids or ports differ in a single bit.
fn numbered() -> Arc<MemberSet> {
    let node = |number: u16| Node {
        id: member(&number.to_string()),
        ip: std::net::Ipv4Addr::new(10, 0, 0, 1),
        rsl_port: 20_000 + number,
        learn_port: 0,
        app_port: 0,
        host_name: Bytes::from_static(b"host.example"),
    };
    Arc::new(MemberSet { nodes: [1, 2, 4].map(node).to_vec(), cookie: Bytes::from_static(b"cookie") })
}

/// Creates the checkpoint after `decree`. The replica promised ballot 5 after the vote of the next decree,
/// before it saved the checkpoint.
fn put(disk: &MemDisk, version: ProtocolVersion, decree: u64) {
    let new = NewCheckpoint {
        configuration: Configuration { number: 1, initial_decree: Decree(1), members: numbered() },
        ..new_checkpoint(decree, vote_of(version, decree + 1, 1), ballot(5))
    };
    let state: String = (0..=decree).map(|decree| format!("request of {decree}")).collect();
    save(&open(disk), new, state.as_bytes()).unwrap();
}

/// Restarts with each bit of the header of `9.codex` flipped. Returns the fields of the engine's initial
/// state that differ. The error of a failed start must name the file.
fn differences(disk: &MemDisk, version: ProtocolVersion) -> BTreeSet<&'static str> {
    let name = path("9.codex");
    let bytes = disk.get(&name).unwrap();
    let header = CheckpointReader::open(disk, &name).unwrap().header().clone();
    let settings = RestoreSettings { version, initial_members: Some(numbered()), ..settings() };
    let restart = |bytes: &[u8]| -> Result<(Recovered, Vec<u8>), RestoreError> {
        let disk = disk.fork();
        disk.put(&name, bytes);
        let (restored, app) = start_with(&disk, &settings, App::default());
        restored.map(|restored| (restored.recovered, app.state))
    };
    let (right, state) = restart(&bytes).unwrap();
    let mut found = BTreeSet::new();
    for bit in 0..header_end(&header) * 8 {
        let mut wrong = bytes.clone();
        wrong[bit / 8] ^= 1 << (bit % 8);
        let at = format!("version {version}, byte {}, bit {}", bit / 8, bit % 8);
        let (recovered, restored) = match restart(&wrong) {
            Ok(recovered) => recovered,
            Err(error) => {
                assert!(error.path == name, "{at}: {error}");
                assert!(matches!(*error.reason, RestoreReason::Irreplaceable { .. }), "{at}: {error}");
                continue;
            }
        };
        assert_eq!((&recovered.accepted, recovered.executed), (&right.accepted, right.executed), "{at}");
        assert!(restored == state, "{at}: another state");
        assert_eq!(recovered.relearn, None, "{at}");
        let (own, other) = (&recovered.state_configuration, &right.state_configuration);
        assert_eq!(recovered.voting_configuration, *own, "{at}");
        assert_eq!(own.number, other.number, "{at}");
        for (differs, field) in [
            (recovered.promised > right.promised, "promised more"),
            (recovered.promised < right.promised, "promised less"),
            (own.initial_decree != other.initial_decree, "first decree"),
            (own.members != other.members, "members"),
        ] {
            if differs {
                found.insert(field);
            }
        }
    }
    found
}

/// The end of the next vote. Only undefined bytes follow it in the header [STOR-34].
fn header_end(header: &CheckpointHeader) -> usize {
    let bytes = header.encode().unwrap();
    let vote = header.next_vote.encoded();
    bytes.windows(vote.len()).position(|found| found == &vote[..]).unwrap() + vote.len()
}

/// With a single file in the directory, the undetectable errors are known, and all others are
/// rejected [HARD-68] [HARD-69].
#[test]
fn every_bit_of_a_header_alone() {
    for version in ProtocolVersion::ALL {
        let disk = disk();
        put(&disk, version, 9);
        let expected: &[&str] = match version.has_configuration() {
            true => &["first decree", "members", "promised less", "promised more"],
            false => &[],
        };
        assert_eq!(differences(&disk, version), expected.iter().copied().collect(), "version {version}");
    }
}

/// With logs and older checkpoints beside it, a wrong header is detected, and the other files replace
/// it [HARD-68].
#[test]
fn every_bit_of_a_header_among_others() {
    for version in ProtocolVersion::ALL {
        let disk = disk();
        put(&disk, version, 1);
        put(&disk, version, 5);
        put(&disk, version, 9);
        let mut records: Vec<Record> =
            (0..=10).map(|decree| Record::Vote(vote_of(version, decree, 1))).collect();
        let promise = Header::new(version, member("1"), Decree(10), 1, ballot(5));
        records.push(Record::Prepare(Prepare { header: promise, cookie: PrimaryCookie::new() }));
        put_log(&disk, 0, &records);
        let expected: &[&str] = match version.has_configuration() {
            true => &["first decree", "promised more"],
            false => &[],
        };
        assert_eq!(differences(&disk, version), expected.iter().copied().collect(), "version {version}");
    }
}

/// The only checkpoint is damaged, and the logs begin after it. The replica starts with an empty state and
/// learns what it accepted before it votes. It does not start if it has no other members to learn from, or if
/// the application rejects an intact file, which the next program may be able to load. Every error names the
/// file [HARD-374] [HARD-69].
#[test]
fn a_damaged_only_checkpoint() {
    let disk = disk();
    put_checkpoint(&disk, 9);
    put_log(&disk, 10, &votes(10..=12));
    let sound = disk.get(&path("9.codex")).unwrap();
    let start = |disk: &MemDisk, settings: &RestoreSettings, mut app: App| {
        (restore_or_learn(&open(disk), settings, &mut app), app)
    };
    let refused = start(&disk.fork(), &settings(), App { refuse_loads: 1, ..App::default() }).0.unwrap_err();
    let mut damaged = sound.clone();
    damaged[154] ^= 2;
    disk.put(&path("9.codex"), &damaged);
    let alone = RestoreSettings { initial_members: Some(members(1)), ..settings() };
    let alone = start(&disk.fork(), &alone, App::default()).0.unwrap_err();
    let offline =
        offline_replay(&(Arc::new(disk.fork()) as Arc<dyn Disk>), &root(), Decree(11), &mut App::default());
    assert!(matches!(*refused.reason, RestoreReason::Refused { .. }), "{refused}");
    assert_eq!(refused.path, path("9.codex"));
    for error in [alone, offline.unwrap_err()] {
        assert!(matches!(*error.reason, RestoreReason::Irreplaceable { .. }), "{error}");
        assert_eq!(error.path, path("9.codex"));
    }
    let (restored, app) = start(&disk, &settings(), App::default());
    let recovered = restored.unwrap().recovered;
    assert_eq!((app.loads, recovered.executed), (vec![None], Decree::ZERO));
    assert_eq!(recovered.relearn, Some(Position::new(Decree(12), ballot(1))));
    assert_eq!(recovered.promised, ballot(1));

    // Only the damaged file remains. Treating this as a first start would forget the history.
    disk.remove(&path("0.log")).unwrap();
    for name in names(&disk) {
        disk.remove(&path(&name)).unwrap();
    }
    disk.put(&path("9.codex"), &damaged);
    let error = start(&disk, &settings(), App::default()).0.unwrap_err();
    let text = error.to_string();
    let file = path("9.codex").display().to_string();
    for part in [&*file, "configuration number", "it is 3, the next vote has 1", "rsl verify /data"] {
        assert!(text.contains(part), "{text}");
    }
}
