//! The files of a member directory and of a journal. A backup is a checkpoint, and `legacy.rs` has the log
//! records.

use std::io::Write as _;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;

use rsl_core::types::{Ballot, CommandPosition, Decree, Fork, ProtocolVersion};
use rsl_core_protocol::format::{
    DirectoryRecord, ExecutionNote, FileNote, Identity, JournalBlock, JournalKey, JournalMark, Lineage,
    MemberRecord, Progress, Promise, Repair, Repairs, Subject, Unfinished, encode_defunct,
};
use rsl_core_storage::{CheckpointWriter, Directory, MemDisk, NewCheckpoint};

use crate::legacy::Samples;
use crate::{DIRECTORY, Dump, OTHER_SET, SET, claim, member, position};

/// Versions 1, 3 and 4 each bring a layout.
#[test]
fn checkpoints_keep_their_bytes() {
    let mut dump = Dump::default();
    for version in [ProtocolVersion::V1, ProtocolVersion::V3, ProtocolVersion::V4] {
        let (samples, path) = (Samples::new(version), Path::new("/member"));
        let (disk, header) = (MemDisk::with_directory(path), samples.checkpoint());
        let directory = Directory::open(Arc::new(disk.clone()), path).unwrap();
        let new = NewCheckpoint {
            member: header.member,
            version,
            executed: header.executed,
            next_vote: header.next_vote,
            promised: header.promised,
            configuration: samples.configuration("the cookie".into()),
            state_saved: true,
        };
        let mut writer = CheckpointWriter::new(&directory, new).unwrap();
        writer.write_all(b"the state").unwrap();
        writer.finish().unwrap();
        let file = disk.get(&path.join(format!("{}.codex", header.executed.0))).unwrap();
        dump.add(&format!("version {}", version.number()), file);
    }
    dump.check("checkpoints");
}

#[test]
fn small_files_keep_their_bytes() {
    let mut dump = Dump::default();
    dump.add("defunct.txt", encode_defunct(0x0102_0304));
    let promise = Promise { promised: Ballot::new(8, member("3")), relearn: Some(position()) };
    dump.add("promise.dat", promise.encode());

    let mut progress = Progress::default();
    (progress.configuration, progress.chosen, progress.log) = (3, Decree(40), Some(Decree(31)));
    (progress.newest, progress.is_damaged) = (Some(position()), true);
    dump.add("progress.dat", progress.encode());

    let identity = Identity::new(DIRECTORY, member("1"), Ipv4Addr::new(10, 0, 0, 1), 7000, 7001);
    let mut record = DirectoryRecord::from(identity.claiming(claim(), 0x7171));
    dump.add("identity.dat, layout 1", record.encode());
    let forks = vec![Fork { parent: OTHER_SET, decree: Decree(20) }];
    (record.generation, record.forks, record.has_non_voting) = (2, forks.clone(), true);
    (record.differs, record.differs_in) = (Some((Decree(35), Decree(36))), Subject::State);
    record.members =
        vec![MemberRecord { member: member("2"), generation: 4, held: Decree(39), incarnation: 9 }];
    dump.add("identity.dat, layout 2", record.encode());
    (record.past.voted_in, record.past.list, record.past.founded_at) =
        (3, vec![0x11, 0x22], Some((Decree(21), 1)));
    (record.past.has_met_history, record.past.history) = (true, vec![(Decree(20), 0), (Decree(32), 0x3232)]);
    assert_eq!(DirectoryRecord::decode(&record.encode()).unwrap(), record);
    dump.add("identity.dat, layout 3", record.encode());
    (record.ballots, record.met) = ([(member("2"), 7)].into(), (0x33, 0b110));
    (record.is_provisional, record.checkpoint) = (true, 0x4444);
    assert_eq!(DirectoryRecord::decode(&record.encode()).unwrap(), record);
    dump.add("identity.dat, layout 4", record.encode());
    dump.add("identity.dat after a restore", Lineage { set: SET, forks }.encode());

    let (mut repairs, command) = (Repairs::default(), CommandPosition { decree: Decree(41), index: 2 });
    repairs.skips = vec![CommandPosition { decree: Decree(33), index: 1 }];
    for (name, pending) in [
        ("no order", None),
        ("take a state", Some(Repair::TakeState(member("2")))),
        ("skip", Some(Repair::Skip { position: command, without: vec![member("3")] })),
    ] {
        repairs.pending = pending;
        dump.add(&format!("repairs.dat, {name}"), repairs.encode());
    }
    let unfinished = Some(Unfinished { decree: Decree(41), index: Some(2) });
    let note = ExecutionNote { applied: Decree(40), is_starting: true, unfinished, why: "why".into() };
    dump.add("execution.txt", note.encode());
    dump.check("small_files");
}

#[test]
fn the_journal_keeps_its_bytes() {
    let (mut dump, key, number) = (Dump::default(), JournalKey([0x4b; 16]), 0x0102_0304_0000_0005);
    let mut block = JournalBlock::default();
    block.add(key, Decree(31), 1024, b"the records");
    dump.add("block with a write", block.finish(number));
    block.clear();
    let follows = FileNote::Follows { number: number - 1, end: 4096 };
    for note in [FileNote::Size(32 << 20), follows, FileNote::Released(number - 2), FileNote::Continued] {
        block.note(note);
    }
    dump.add("block with every note", block.finish(number));
    dump.add("journal.dat", JournalMark { key, since: number, journal: "../journal".into() }.encode());
    dump.check("journal");
}
