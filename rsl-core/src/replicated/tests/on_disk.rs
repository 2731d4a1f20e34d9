//! A state on disk: restarts, copies, backups and failures.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use super::*;
use crate::engine::Event;
use crate::net::tls::fixture::Place;
use crate::replica::{ByteSize, Check, Cookie, StopReason};

/// The commands so far, in a file that only `sync` writes. So each stop is a power failure. The files
/// `broken`, `later-build`, `no-sync` and `half-load` make it fail, and `hang` holds its snapshot.
struct Ledger {
    directory: PathBuf,
    kept: (Vec<String>, BTreeMap<u32, Vec<u8>>),
    /// The commands that were applied since it was opened, and the states that were loaded.
    applied: usize,
    loads: usize,
}

impl Ledger {
    fn open(directory: &Path) -> StoreResult<Ledger> {
        let kept = fs::read(directory.join("ledger"))
            .map_or(Ok(Default::default()), |bytes| serde_json::from_slice(&bytes))?;
        Ok(Ledger { directory: directory.to_owned(), kept, applied: 0, loads: 0 })
    }
}

impl DiskApplication for Ledger {
    type Command = String;
    type Answer = u64;

    fn apply(&mut self, batch: Batch<'_, String, u64>) -> StoreResult<()> {
        if self.directory.join("broken").exists() {
            return Err("the disk is broken".into());
        }
        let mut is_retired = false;
        let notes = batch.run(|command, _| {
            self.kept.0.push(command.chars().take(8).collect());
            self.applied += 1;
            is_retired |= command == "retired";
            StoreResult::Ok(self.kept.0.len() as u64)
        })?;
        if is_retired && self.directory.join("later-build").exists() {
            return Err("this build has no such command".into());
        }
        self.kept.1.extend(notes);
        Ok(())
    }

    fn sync(&mut self, notes: Notes) -> StoreResult<()> {
        if self.directory.join("no-sync").exists() {
            return Err("the disk is gone".into());
        }
        self.kept.1.extend(notes);
        Ok(fs::write(self.directory.join("ledger"), serde_json::to_vec(&self.kept)?)?)
    }

    fn note(&self, key: u32) -> StoreResult<Option<Vec<u8>>> {
        Ok(self.kept.1.get(&key).cloned())
    }

    fn snapshot(&self) -> StoreResult<Snapshot> {
        let (commands, directory) = (self.kept.0.clone(), self.directory.clone());
        Ok(Box::new(move |into| {
            while directory.join("hang").exists() {
                fs::write(directory.join("hangs"), "")?;
                std::thread::sleep(Duration::from_millis(20));
            }
            Ok(serde_json::to_writer(into, &commands)?)
        }))
    }

    fn load(&mut self, from: &mut dyn Read) -> StoreResult<()> {
        (self.kept.0, self.loads) = (serde_json::from_reader(from)?, self.loads + 1);
        if fs::remove_file(self.directory.join("half-load")).is_ok() {
            self.kept.0.truncate(1);
            self.sync(Notes::default())?;
            return Err("the load breaks off".into());
        }
        Ok(())
    }
}

type Set = TestSet<OnDisk<Ledger>>;
const ID: RequestId = RequestId { client: 7, number: 1 };

async fn three() -> Set {
    TestSet::start_on_disk(3, Ledger::open).await
}

async fn commands(set: &Set) -> String {
    set.same_state(|ledger| ledger.kept.0.join(" ")).await
}

/// Writes "once" with a number, and returns the answer.
async fn once(member: &Replicated<OnDisk<Ledger>>) -> u64 {
    member.write_once_anywhere(ID, &"once".to_owned(), TEST_TIMEOUT).await.unwrap()
}

/// Makes the store of a member durable, and stops it.
async fn stop_in_sync(set: &mut Set, member: usize) {
    commands(set).await;
    crate::node::Host::stored_position(&*set.member(member).inner.machine).unwrap();
    set.stop(member).await;
}

/// [V7-62]
#[tokio::test(flavor = "multi_thread")]
async fn a_store_knows_exactly_which_request_is_a_retry() {
    super::idempotent::check_random_requests(three().await, 2).await;
}

/// The first key makes the notes anew, and the second is added to them.
#[tokio::test(flavor = "multi_thread")]
async fn a_store_keeps_idempotency_keys() {
    let mut set = TestSet::start_on_disk(1, Ledger::open).await;
    for _ in 0..2 {
        for (key, answer) in [("a", 1), ("b", 2)] {
            let (member, command) = (set.member(0), key.to_owned());
            assert_eq!(
                member.write_idempotent(key, key, 10 * TEST_TIMEOUT, &command, TEST_TIMEOUT).await.unwrap(),
                answer
            );
        }
        stop_in_sync(&mut set, 0).await;
        set.restart(0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_applies_only_what_follows_and_repeats_answers() {
    let mut set = three().await;
    set.write(&"a".to_owned()).await;
    assert_eq!(once(set.member(0)).await, 2);
    stop_in_sync(&mut set, 0).await;
    set.write(&"b".to_owned()).await;
    set.restart(0).await;
    assert_eq!(once(set.member(0)).await, 2);
    assert_eq!(commands(&set).await, "a once b");
    assert_eq!(set.member(0).read_local(|ledger| (ledger.applied, ledger.loads)).unwrap(), (1, 0));
}

/// Writes "c" and "d" with a checkpoint between them at every member, and stops the set.
async fn stop_after_checkpoint(set: &mut Set, count: usize) {
    set.write(&"c".to_owned()).await;
    commands(set).await;
    for member in 0..count {
        let inner = &set.member(member).inner;
        let (replica, machine) = (&inner.replica, &inner.machine);
        let decree = machine.core.state().decree();
        until(|| {
            replica.shared().mailbox.event(Event::SaveCheckpoint(decree));
            machine.checkpoint.borrow().as_ref().is_some_and(|(saved, _)| *saved >= decree)
        })
        .await;
    }
    set.write(&"d".to_owned()).await;
    commands(set).await;
    for member in 0..count {
        set.stop(member).await;
    }
}

/// The disks have lost what they had reported as synced, so no member has a state to copy [XFER-60].
#[tokio::test(flavor = "multi_thread")]
async fn stores_that_have_fallen_behind_their_checkpoints_catch_up_from_the_logs() {
    for count in [1, 3] {
        let mut set = TestSet::start_on_disk(count, Ledger::open).await;
        let ledgers: Vec<_> =
            (0..count).map(|member| set.directory(member.into()).join("store/ledger")).collect();
        set.write(&"a".to_owned()).await;
        commands(&set).await;
        crate::node::Host::stored_position(&*set.member(0).inner.machine).unwrap();
        let old = fs::read(&ledgers[0]).unwrap();
        assert_eq!(once(set.member(0)).await, 2);
        stop_after_checkpoint(&mut set, ledgers.len()).await;
        for (member, ledger) in ledgers.iter().enumerate() {
            fs::write(ledger, &old).unwrap();
            set.restart(member).await;
        }
        assert_eq!(once(set.member(0)).await, 2);
        assert_eq!(
            set.same_state(|ledger| (ledger.kept.0.join(" "), ledger.loads)).await,
            ("a once c d".into(), 0)
        );
    }
}

/// The failed batch leaves a part of itself in the store, which must never become durable [XFER-60].
#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_fails_to_catch_up_is_copied() {
    let mut set = three().await;
    let store = set.directory(0).join("store");
    set.write(&"a".to_owned()).await;
    commands(&set).await;
    crate::node::Host::stored_position(&*set.member(0).inner.machine).unwrap();
    let old = fs::read(store.join("ledger")).unwrap();
    set.write(&"retired".to_owned()).await;
    stop_after_checkpoint(&mut set, 3).await;
    fs::write(store.join("ledger"), &old).unwrap();
    fs::write(store.join("later-build"), "").unwrap();

    set.restart(0).await;
    assert!(matches!(set.member(0).read_local(|_| ()), Err(ReadError::Stale)));
    crate::node::Host::stored_position(&*set.member(0).inner.machine).unwrap();
    assert!(!fs::read_to_string(store.join("ledger")).unwrap().contains("retired"));

    set.restart(1).await;
    set.restart(2).await;
    set.member(0).ready().await.unwrap();
    let mut updates = set.member(0).subscribe(None, |_| ());
    updates.next().await.unwrap();
    set.write(&"e".to_owned()).await;
    assert!(matches!(updates.next().await, Ok(Update::Applied(_, Some(5)))));
    drop(updates);
    assert_eq!(commands(&set).await, "a retired c d e");
    assert_eq!(set.member(0).read_local(|ledger| ledger.loads).unwrap(), 1);
    stop_in_sync(&mut set, 0).await;
    set.restart(0).await;
    assert_eq!(commands(&set).await, "a retired c d e");
    assert_eq!(set.member(0).read_local(|ledger| ledger.loads).unwrap(), 0);
}

/// One of several members needs the step of the runbook, because it would wait for a copy [XFER-60].
#[tokio::test(flavor = "multi_thread")]
async fn whole_logs_fill_the_stores_when_all_are_lost() {
    for count in [1, 3] {
        let mut set = TestSet::start_on_disk(count, Ledger::open).await;
        stop_after_checkpoint(&mut set, count.into()).await;
        for file in set.directory(0).join("log/0").read_dir().unwrap().map(|file| file.unwrap().path()) {
            if count > 1 && file.extension().is_some_and(|kind| kind == "codex") {
                fs::remove_file(file).unwrap();
            }
        }
        for member in 0..count.into() {
            fs::remove_file(set.directory(member).join("store/ledger")).unwrap();
            set.restart(member).await;
        }
        assert_eq!(commands(&set).await, "c d");
    }
}

/// A set that has deleted its first log while member 0 was stopped.
async fn with_one_far_behind() -> Set {
    let short = |settings: Settings| {
        settings.config(|config| {
            let config = config.receive_timeout(Duration::from_secs(1));
            config.max_log_len(ByteSize::bytes(1 << 20)).max_logs(1).max_checkpoints(1)
        })
    };
    let mut set = three().await.with(short).await;
    once(set.member(0)).await;
    set.stop(0).await;
    for _ in 0..12 {
        set.write(&"x".repeat(400_000)).await;
    }
    let has_first_log = |member: &usize| set.directory(*member).join(format!("log/{member}/0.log")).exists();
    until(|| !(1..3).any(|member| has_first_log(&member))).await;
    set
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_without_its_state_or_far_behind_gets_a_copy() {
    let mut set = with_one_far_behind().await;
    set.restart(0).await;
    let all = commands(&set).await;
    assert_eq!((set.member(0).read_local(|ledger| ledger.loads).unwrap(), once(set.member(0)).await), (1, 1));

    set.stop(1).await;
    fs::remove_file(set.directory(1).join("store/ledger")).unwrap();
    set.restart(1).await;
    assert_eq!(commands(&set).await, all);
    set.restart(1).await;
    assert_eq!((commands(&set).await, set.member(1).read_local(|ledger| ledger.loads).unwrap()), (all, 0));
}

/// [XFER-54]
#[tokio::test(flavor = "multi_thread")]
async fn a_member_keeps_its_store_while_the_others_have_the_logs() {
    let short = |settings: Settings| settings.config(|config| config.max_log_len(ByteSize::bytes(1 << 20)));
    let mut set = three().await.with(short).await;
    for others_restart in [false, true] {
        once(set.member(0)).await;
        stop_in_sync(&mut set, 0).await;
        for _ in 0..10 {
            set.write(&"x".repeat(400_000)).await;
        }
        set.member(set.leader().await).checkpoint().await.unwrap();
        for other in (1..3).filter(|_| others_restart) {
            set.restart(other).await;
        }
        set.restart(0).await;
        commands(&set).await;
        assert_eq!(set.member(0).read_local(|ledger| ledger.loads).unwrap(), 0);
    }
}

/// Both snapshots stand still for longer than the timeout. Whichever goes on first is taken [XFER-52].
#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_that_hangs_hides_no_other_source_and_a_slow_one_is_waited_for() {
    for goes_on in [1, 2] {
        let mut set = with_one_far_behind().await;
        let stores = [0, 1, 2].map(|member| set.directory(member).join("store"));
        stores[1..].iter().for_each(|store| fs::write(store.join("hang"), "").unwrap());
        set.restart(0).await;
        until(|| stores[1..].iter().all(|store| store.join("hangs").exists())).await;
        fs::remove_file(stores[goes_on].join("hang")).unwrap();
        commands(&set).await;
        assert_eq!(set.member(0).read_local(|ledger| ledger.loads).unwrap(), 1);
        fs::remove_file(stores[3 - goes_on].join("hang")).unwrap();
    }
}

/// The source has stored more than it knows to be chosen after its restart, and nothing is chosen until the
/// other has a state.
#[tokio::test(flavor = "multi_thread")]
async fn a_majority_with_one_far_behind_works_after_a_restart() {
    let mut set = with_one_far_behind().await;
    let (all, leader) = (commands(&set).await, set.leader().await);
    stop_in_sync(&mut set, leader).await;
    set.stop(3 - leader).await;
    set.restart(leader).await;
    set.restart(0).await;
    set.write(&"a".to_owned()).await;
    assert_eq!(commands(&set).await, all + " a");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_fails_in_a_load_is_not_taken_for_an_empty_one() {
    let (mut first, mut set) = (with_one_far_behind().await, three().await);
    fs::write(first.directory(0).join("store/half-load"), "").unwrap();
    first.restart(0).await;
    assert!(matches!(first.member(0).ended().await, Some(StopReason::ApplicationFailed(_))));
    assert_eq!(first.member(0).read_local(|_| ()), Err(ReadError::Stale));

    // This log begins at decree 0, so it could be executed on top of the half.
    set.write(&"a".to_owned()).await;
    stop_in_sync(&mut set, 0).await;
    fs::copy(first.directory(0).join("store/ledger"), set.directory(0).join("store/ledger")).unwrap();
    set.restart(0).await;
    assert_eq!(commands(&set).await, "a");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_fails_at_the_start_costs_no_file() {
    let mut set = with_one_far_behind().await;
    set.stop(1).await;
    let log = set.directory(1).join("log/1");
    let files = || -> BTreeSet<PathBuf> {
        let paths = log.read_dir().unwrap().map(|file| file.unwrap().path());
        paths.filter(|path| path.extension().is_some_and(|kind| kind == "log" || kind == "codex")).collect()
    };
    let before = files();
    fs::write(set.directory(1).join("store/no-sync"), "").unwrap();
    let error = set.try_restart(1).await.unwrap_err().to_string();
    assert!(error.contains("the disk is gone"), "{error}");
    assert_eq!(files(), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_state_ahead_of_the_log_or_of_another_set_is_refused() {
    let (mut set, mut other) = (three().await, three().await);
    for set in [&mut set, &mut other] {
        until(|| set.member(0).replica().set_identity().is_some()).await;
        set.write(&"a".to_owned()).await;
        stop_in_sync(set, 0).await;
    }
    let ledger = |set: &Set| set.directory(0).join("store/ledger");
    fs::copy(ledger(&set), ledger(&other)).unwrap();
    let error = other.try_restart(0).await.unwrap_err().to_string();
    let ids = [&set, &other].map(|set| set.member(1).replica().set_identity().unwrap().to_string());
    assert!(error.contains("another set") && ids.iter().all(|id| error.contains(id)), "{error}");

    let log = set.directory(0).join("log/0");
    for file in fs::read_dir(&log).unwrap().flatten().filter(|file| file.file_name() != "identity.dat") {
        fs::remove_file(file.path()).or_else(|_| fs::remove_dir_all(file.path())).unwrap();
    }
    let error = set.try_restart(0).await.unwrap_err().to_string();
    assert!(error.contains("ahead of the log") && error.contains("the log at decree 0"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_of_the_store_ends_its_member_alone() {
    let mut set = three().await;
    let member = (set.leader().await + 1) % 3;
    let broken = set.directory(member).join("store/broken");
    fs::write(&broken, "").unwrap();
    set.write(&"a".to_owned()).await;
    assert_eq!(set.member(member).read(|_| ()).await, Err(ReadError::Stopped));
    assert_eq!(set.member(member).read_local(|_| ()), Err(ReadError::Stale));
    assert_eq!(
        set.member(member).ended().await,
        Some(StopReason::ApplicationFailed("the disk is broken".to_owned()))
    );
    set.write(&"b".to_owned()).await;
    set.stop(member).await;
    fs::remove_file(broken).unwrap();
    set.restart(member).await;
    assert_eq!(commands(&set).await, "a b");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_holds_the_whole_state() {
    let (set, place, members) = (three().await, Place::new(), members(1));
    once(set.member(0)).await;
    let (backup, id) = (place.0.join("backup"), members[0].id());
    let pointer = set.member(set.leader().await).checkpoint().await.unwrap();
    assert!(
        restore_backup(&pointer, &place.0, id, &members).unwrap_err().to_string().contains("only points")
    );
    set.member(2).backup(&backup).await.unwrap();
    restore_backup(&backup, &place.0, id, &members).unwrap();
    for loads in [1, 0] {
        let settings = founder(&place.0, "1", &members).unwrap();
        let restored = Replicated::start_on_disk(settings, Ledger::open).await.unwrap();
        assert_eq!(once(&restored).await, 1);
        assert_eq!(restored.read_local(|ledger| (ledger.kept.0.len(), ledger.loads)).unwrap(), (1, loads));
        restored.shutdown().await;
    }
}

/// The only member of a set, with its ledger in `place` and its log in `place/1`.
async fn only(place: &Place, members: &[Member]) -> Replicated<OnDisk<Ledger>> {
    let settings = founder(&place.0, "1", members).unwrap();
    let only = Replicated::start_on_disk(settings.store(&place.0), Ledger::open).await.unwrap();
    until(|| only.is_leader()).await;
    only
}

/// [STOR-85]
#[tokio::test(flavor = "multi_thread")]
async fn a_store_has_one_member_and_leaves_room_for_the_lock_of_its_program() {
    let (place, members) = (Place::new(), members(2));
    let store = place.0.join("shared");
    let start = |id| {
        let settings = founder(&place.0, id, &members).unwrap().store(&store);
        Replicated::start_on_disk(settings, |directory| {
            #[cfg(unix)]
            fs::File::open(directory)?.try_lock()?;
            Ledger::open(directory)
        })
    };
    let first = start("1").await.unwrap();
    let refused = start("2").await.map(drop).unwrap_err().to_string();
    assert!(refused.contains("shared") && refused.contains("in use"), "{refused}");
    #[cfg(unix)]
    assert_eq!(std::os::unix::fs::MetadataExt::mode(&store.metadata().unwrap()) & 0o007, 0);
    first.shutdown().await;
    start("1").await.unwrap().shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_change_removes_all_who_have_the_state() {
    let (place, other, members) = (Place::new(), Place::new(), members(2));
    let only = only(&place, &members[..1]).await;
    let settings = Settings::joining(&other.0, members[1].clone());
    let new = Replicated::start_on_disk(settings, Ledger::open).await.unwrap();
    let (replica, wanted) = (only.inner.replica.clone(), settings::member_set(&members[1..]));
    let change = move || replica.propose_members(wanted, Cookie::NONE, Check::Nothing);
    let error = tokio::task::spawn_blocking(change).await.unwrap().unwrap_err().to_string();
    assert!(error.contains("no new voter has the state"), "{error}");
    tokio::join!(only.shutdown(), new.shutdown());
}

/// Every later release opens a checkpoint that points to a store, the notes in there, and requests with a
/// time.
#[tokio::test(flavor = "multi_thread")]
async fn a_kept_directory_opens() {
    let (place, kept) =
        (Place::new(), Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/directories/on-disk"));
    fs::create_dir(place.0.join("1")).unwrap();
    let log = kept.join("1").read_dir().unwrap().map(|file| Path::new("1").join(file.unwrap().file_name()));
    for file in log.chain([PathBuf::from("ledger")]) {
        fs::write(place.0.join(&file), fs::read(kept.join(&file)).unwrap()).unwrap();
    }
    let only = only(&place, &members(1)).await;
    // These notes are older than the hashes of commands.
    let repeat = only.write_once_anywhere(ID, &"once".to_owned(), TEST_TIMEOUT).await;
    assert!(matches!(repeat, Err(WriteError::MaybeOtherCommand)), "{repeat:?}");
    let found = only.read(|ledger| (ledger.kept.0.join(" "), ledger.applied, ledger.loads)).await;
    assert_eq!(found, Ok(("once a b".to_owned(), 1, 0)));
    only.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn it_survives_random_faults() {
    assert_eq!(
        three().await.shake(2, 8, |number| number.to_string(), |ledger| ledger.kept.0.clone()).await,
        Ok(())
    );
}
