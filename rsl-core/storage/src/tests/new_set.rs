//! A new set from what is left of an old one: which directory is chosen, and what a start makes of the
//! result.

use super::linked::{chain, linked};
use super::*;
use crate::format::{LEGACY_GUARD_FILE, PROGRESS_FILE, PROMISE_FILE, Promise};
use crate::wire::Link;

pub(super) fn shared(disk: &MemDisk) -> Arc<dyn Disk> {
    Arc::new(disk.clone())
}

pub(super) fn new_members() -> Vec<Node> {
    members(6).nodes[3..].to_vec()
}

/// Converts a directory for a new set with the given members, as `rsl convert --members` does.
fn give_members(disk: &Arc<dyn Disk>, dir: &Path, members: &[Node]) -> std::io::Result<()> {
    let mut conversion = Conversion::new(disk, dir);
    conversion.members = Some(members.to_vec());
    let plan = conversion.plan()?;
    if !plan.problems.is_empty() {
        return Err(std::io::Error::new(std::io::ErrorKind::InvalidInput, plan.problems.join("; ")));
    }
    conversion.perform(&plan)
}

fn examine(disk: &MemDisk) -> Survivor {
    Survivor::examine(&shared(disk), &root(), &mut |_| true).unwrap()
}

fn with_log(records: &[Record]) -> MemDisk {
    let disk = disk();
    put_log(&disk, 0, records);
    disk
}

pub(super) fn as_vote(record: &Record) -> Vote {
    let Record::Vote(vote) = record else { panic!("a vote") };
    vote.clone()
}

/// A vote of version 6 that is not linked.
fn plain(decree: u64, number: u32, id: u32, content: &VoteContent) -> Record {
    let header = Header::new(ProtocolVersion::V6, member("1"), Decree(decree), number, ballot(id));
    Record::Vote(Vote::new(header, content).unwrap())
}

fn change() -> VoteContent {
    VoteContent { reconfiguration: Some(members(2)), ..VoteContent::default() }
}

fn decided(vote: &Record) -> Record {
    Record::Decision(Header { payload: 0, checksum: 0, ..*vote.header() })
}

/// [`chain`], a linked change at decree 7 and its decision, then votes 8 and 9 and another change with its
/// decision.
pub(super) fn two_changes() -> Vec<Record> {
    let mut records = chain();
    let header = Header { payload: 6, ..header(ProtocolVersion::V6, 7, ballot(1)) };
    let link = Link::to(&as_vote(&records[6]));
    let first = Record::Vote(Vote::with_link(header, &change(), Some(link)).unwrap());
    let request = VoteContent { requests: vec![Bytes::from("request of 9")], ..VoteContent::default() };
    let second = plain(10, 2, 3, &change());
    records.extend([first.clone(), decided(&first), plain(8, 2, 3, &VoteContent::default())]);
    records.extend([plain(9, 2, 3, &request), second.clone(), decided(&second)]);
    records
}

/// The requests of decrees after 0 in a log, as [`App`] keeps them.
fn requests(records: &[Record]) -> Vec<u8> {
    let votes = records.iter().skip(1).filter(|record| matches!(record, Record::Vote(_))).map(as_vote);
    votes.flat_map(|vote| vote.requests().collect::<Vec<_>>()).flatten().collect()
}

/// Starts a member of the new set, after a power failure. It must be able to vote at once.
fn start_new(disk: &MemDisk, dir: &Path) -> (Restored, App) {
    let disk = disk.after_power_failure(|_, _| 0);
    let directory = Directory::open(shared(&disk), dir).unwrap();
    let given = Arc::new(MemberSet { nodes: new_members(), ..MemberSet::default() });
    let settings = RestoreSettings { member: member("4"), initial_members: Some(given), ..settings() };
    let mut app = App::default();
    let restored = restore_or_learn(&directory, &settings, &mut app).unwrap();
    assert_eq!(restored.recovered.voting_configuration.members.nodes, new_members());
    assert_eq!((restored.recovered.relearn, restored.recovered.defunct), (None, 0));
    (restored, app)
}

/// The state of a member of the set that is made from `disk`.
fn recovered_state(disk: &MemDisk) -> Vec<u8> {
    let to = path("new");
    examine(disk).make_member(&shared(disk), &to, &new_members()).unwrap();
    start_new(disk, &to).1.state
}

/// The log may end anywhere: in a tail that is not chosen, in a change, after its decision [V7-21].
#[test]
fn recovery_keeps_every_record_and_executes_every_request() {
    let records = two_changes();
    for end in 1..=records.len() {
        let disk = with_log(&records[..end]);
        assert_eq!(recovered_state(&disk), requests(&records[..end]), "{end} records");
        assert!(disk.get(&path("new/0.log")).unwrap().starts_with(&log(&records[..end])));
    }
}

/// [V7-21] [STOR-74]
#[test]
fn conversion_keeps_the_link_of_a_change() {
    let records = two_changes();
    for end in 1..=records.len() {
        let disk = with_log(&records[..end]);
        let (before, old) = start(&disk);
        give_members(&shared(&disk), &root(), &new_members()).unwrap();
        let (after, new) = start_new(&disk, &root());
        assert_eq!(new.state, old.state, "{end} records");
        assert_eq!(after.recovered.accepted.link(), before.unwrap().recovered.accepted.link());
    }
}

/// A copied checkpoint that is ahead of the log, or has none, in a member that was once removed. Only a
/// recovery takes such a member while it is still learning.
#[test]
fn a_new_set_inherits_no_loss() {
    for (has_log, in_place) in [(false, false), (false, true), (true, false), (true, true)] {
        let disk = if has_log { with_log(&chain()[..5]) } else { disk() };
        let next = linked(9, 2, &linked(8, 2, &chain()[6], 5), 7);
        checkpoint(&disk, 8, as_vote(&next), ballot(2), b"state ");
        disk.put(&path("8.copied"), &[]);
        open(&disk).write_defunct(1).unwrap();
        let dir = if in_place { root() } else { path("new") };
        if in_place {
            give_members(&shared(&disk), &dir, &new_members()).unwrap();
            assert_eq!(start_new(&disk, &dir).0.recovered.accepted, as_vote(&next));
        } else {
            open(&disk).keep_return_mark(Some(Promise::all_lost(1))).unwrap();
            disk.put(&path(PROGRESS_FILE), b"further");
            assert_eq!(recovered_state(&disk), b"state request of 9");
        }
        for name in [PROMISE_FILE, PROGRESS_FILE] {
            assert_eq!(disk.get(&dir.join(name)), None, "{name}");
        }
        assert!(disk.get(&dir.join(LEGACY_GUARD_FILE)).is_some(), "the checkpoint is of version 7");
    }
}

/// The member would vote without entries that it has acknowledged [HARD-395] [HARD-398].
#[test]
fn a_conversion_refuses_a_directory_that_has_lost_data() {
    type Lose = fn(&MemDisk);
    let losses: [(&str, Lose); 5] = [
        ("nothing", |_| {}),
        ("recorded", |disk| open(disk).keep_return_mark(Some(Promise::all_lost(1))).unwrap()),
        ("the end of the log", |disk| put_log(disk, 0, &votes(0..=3))),
        ("all logs", |disk| {
            checkpoint(disk, 5, as_vote(&vote(6, 1)), ballot(1), b"state");
            disk.remove(&log_name(0)).unwrap();
        }),
        ("the last record", |disk| {
            let mut bytes = log(&[&votes(0..=5)[..], &[big_vote(6, 1, 2000)]].concat());
            bytes[7 * 512] ^= 1;
            disk.put(&log_name(0), &bytes);
        }),
    ];
    for (what, lose) in losses {
        let disk = with_log(&votes(0..=6));
        let mut progress = crate::format::Progress::default();
        progress.chosen = Decree(5);
        progress.configuration = 1;
        disk.put(&path(PROGRESS_FILE), &progress.encode());
        lose(&disk);
        match give_members(&shared(&disk), &root(), &new_members()) {
            Ok(()) => assert_eq!(what, "nothing"),
            Err(error) => {
                assert!(what != "nothing" && error.to_string().contains("may lack"), "{what}: {error}");
            }
        }
    }
}

/// [V7-72]
#[test]
fn a_conversion_checks_the_list_without_a_checkpoint_too() {
    let mut nodes = new_members();
    for node in &mut nodes[1..] {
        *node = node.as_witness();
    }
    let error = give_members(&shared(&with_log(&chain())), &root(), &nodes).unwrap_err();
    assert!(error.to_string().contains("list at least two"), "{error}");
}

/// The members of a restored set would all wait for the others to decide the change [HARD-395].
#[test]
fn a_restore_drops_an_undecided_change() {
    let records = two_changes();
    for change in [&records[7], &plain(7, 1, 1, &change())].map(as_vote) {
        let (disk, decree) = (disk(), change.decree().previous());
        assert!(change.reconfiguration().is_some());
        checkpoint(&disk, decree.0, change.clone(), change.ballot(), b"state");
        let (name, own) = (Listing::checkpoint_name(decree), path("new/4"));
        let members = MemberSet { nodes: new_members(), ..MemberSet::default() };
        crate::tools::restore_directory(&shared(&disk), &path(&name), &own, members).unwrap();
        let next = CheckpointReader::open(&disk, &own.join(name)).unwrap().header().next_vote.clone();
        assert_eq!(
            (next.position(), next.link(), next.reconfiguration()),
            (change.position(), change.link(), None)
        );
    }
}

/// A backup that was taken directly after a change of members has no vote that a log could begin with.
#[test]
fn a_checkpoint_with_a_placeholder_is_enough() {
    let disk = disk();
    let placeholder = Header::new(ProtocolVersion::V4, member("1"), Decree(9), 0, Ballot::EMPTY);
    checkpoint(&disk, 8, Vote::new(placeholder, &VoteContent::default()).unwrap(), ballot(2), b"state");
    assert_eq!(recovered_state(&disk), b"state");
    give_members(&shared(&disk), &root(), &new_members()).unwrap();
    assert_eq!(start_new(&disk, &root()).1.state, b"state");
}

#[test]
fn a_damaged_checkpoint_is_left_behind_unless_it_holds_more() {
    for (damaged, is_covered) in [(4, true), (9, false)] {
        let disk = with_log(&votes(0..=6));
        disk.put(&path(&format!("{damaged}.codex")), &[7; 2048]);
        assert_eq!(examine(&disk).problem(&new_members()).is_none(), is_covered);
        if is_covered {
            assert_eq!(recovered_state(&disk), requests(&votes(0..=6)));
        }
    }
}

/// [HARD-374]
#[test]
fn records_after_a_damaged_one_are_not_given_up_silently() {
    let mut bytes = log(&votes(0..=6));
    // The length of the vote for decree 4 reaches beyond the file.
    bytes[4 * 512 + 4] = 1;
    let disk = disk();
    disk.put(&log_name(0), &bytes);
    let error = examine(&disk).make_member(&shared(&disk), &path("new"), &new_members()).unwrap_err();
    assert!(error.to_string().contains("a new set would lack"), "{error}");
    assert!(give_members(&shared(&disk), &root(), &new_members()).is_err());
    assert_eq!(disk.get(&log_name(0)).unwrap(), bytes);
}

/// The files change after they were examined, as if the copy had gone wrong.
#[test]
fn a_result_with_other_requests_is_refused() {
    let mut other = votes(0..=3);
    other[2] = big_vote(2, 1, 10);
    let disk = with_log(&votes(0..=3));
    let (survivor, shared, root) = (examine(&disk), shared(&disk), root());
    let mut conversion = Conversion::new(&shared, &root);
    conversion.truncate = true;
    let plan = conversion.plan().unwrap();
    put_log(&disk, 0, &other);
    for result in [survivor.make_member(&shared, &path("new"), &new_members()), conversion.perform(&plan)] {
        let error = result.unwrap_err().to_string();
        assert!(error.contains("must not be used: the checksum of state and requests"), "{error}");
    }
}

/// A cut removes no complete record, so the progress file stays true. One that proves more shows a
/// loss [HARD-398].
#[test]
fn a_cut_hides_no_shortfall() {
    for (chosen, problems) in [(2, 0), (9, 1)] {
        let disk = disk();
        disk.put(&log_name(0), &[log(&votes(0..=3)), vec![0; 100]].concat());
        let mut progress = crate::format::Progress::default();
        progress.chosen = Decree(chosen);
        disk.put(&path(PROGRESS_FILE), &progress.encode());
        let (shared, root) = (shared(&disk), root());
        let mut conversion = Conversion::new(&shared, &root);
        conversion.truncate = true;
        let plan = conversion.plan().unwrap();
        assert_eq!(plan.problems.len(), problems);
        if problems == 0 {
            conversion.perform(&plan).unwrap();
            assert_eq!(names(&disk), ["0.log", PROGRESS_FILE]);
        }
    }
}

fn assert_first_is_better(first: &MemDisk, second: &MemDisk, what: &str) {
    let expected = examine(first).start().accepted.clone();
    for pair in [[first, second], [second, first]] {
        let survivors = pair.map(examine);
        assert_eq!(Survivor::best(&survivors).unwrap().start().accepted, expected, "{what}");
    }
}

/// [V7-16]
#[test]
fn the_directory_with_all_chosen_votes_is_chosen() {
    let (chain, changes) = (chain(), two_changes());
    let then = |records: &[Record], more: &[Record]| with_log(&[records, more].concat());
    assert_first_is_better(&with_log(&changes[..9]), &with_log(&chain[..4]), "it ends in a decision");
    assert_first_is_better(&with_log(&changes[..9]), &with_log(&changes[..8]), "the change is decided");
    let late = then(&votes(0..=2), &[vote(2, 9)]);
    assert_first_is_better(&with_log(&changes), &late, "ballots of two configurations do not compare");
    assert_first_is_better(&with_log(&votes(0..=3)), &late, "without links the decree comes first");

    let again = linked(4, 2, &chain[3], 3);
    let deposed = then(&chain[..5], &[again.clone(), linked(5, 2, &again, 3)]);
    assert_first_is_better(&deposed, &with_log(&chain), "a long tail of an old ballot");

    // A third primary has chosen the votes of the first after all.
    let copied = disk();
    checkpoint(&copied, 5, as_vote(&chain[6]), ballot(3), b"state");
    let other = linked(4, 2, &chain[3], 2);
    let other = [other.clone(), linked(5, 2, &other, 2)];
    let refuted = then(&chain[..4], &[&other[..], &[linked(6, 2, &other[1], 2)]].concat());
    assert_first_is_better(&copied, &refuted, "the checkpoint refutes the higher ballot");
    let longer = then(&chain, &[linked(7, 1, &chain[6], 3)]);
    assert_first_is_better(&longer, &copied, "the tail continues the checkpoint");
}
