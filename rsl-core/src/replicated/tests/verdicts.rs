//! Builds of a service that disagree, rollbacks, and the operator's choice of a state.
// Long file: the schedules share the builds, and the sets that install them.

use std::marker::PhantomData;
use std::path::PathBuf;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::*;
use crate::engine::Event;
use crate::net::tls::fixture::Place;
use crate::node::Order;
use crate::replica::shared::LoopMessage;
use crate::wire::admin::Findings;

/// The command that a build may get wrong.
const RARE: u64 = 13;

#[derive(Clone, Copy, Debug, Default)]
struct Build {
    version: u32,
    /// What it adds to a rare command.
    mistake: u64,
    digest_time: Duration,
    /// The setting `digest_since_version`. Only a state in memory gets it.
    digest_since: u32,
    digest_fails: bool,
}

const OLD: Build =
    Build { version: 1, mistake: 0, digest_time: Duration::ZERO, digest_since: 0, digest_fails: false };
const NEW: Build = Build { version: 2, ..OLD };
const WRONG: Build = Build { mistake: 1000, ..NEW };
/// Its digest is too slow for the check of a store at the start.
const SLOW: Build = Build { digest_time: Duration::from_millis(300), ..NEW };

/// A sum, which version 2 saves in a form that version 1 reads as 0.
struct Sum(u64, Build);

impl Application for Sum {
    type Command = u64;
    type Answer = ();

    fn apply(&mut self, more: u64) {
        self.0 += more + if more == RARE { self.1.mistake } else { 0 };
    }

    fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        write!(into, "{}{}", if self.1.version > 1 { "sum " } else { "" }, self.0)
    }

    fn load(&mut self, from: &mut dyn Read) -> io::Result<()> {
        let text = io::read_to_string(from)?;
        self.0 = text.trim_start_matches(if self.1.version > 1 { "sum " } else { "" }).parse().unwrap_or(0);
        Ok(())
    }

    fn state_digest(&self) -> Option<&dyn StateDigest> {
        Some(self)
    }

    fn service_version(&self) -> u32 {
        self.1.version
    }
}

impl StateDigest for Sum {
    fn digest(&self) -> StoreResult<u64> {
        std::thread::sleep(self.1.digest_time);
        if self.1.digest_fails {
            return Err("no such column".into());
        }
        Ok(self.0)
    }
}

/// The same with a store, which is a file.
struct StoredSum(Sum, BTreeMap<u32, Vec<u8>>, PathBuf);

impl StoredSum {
    fn open(directory: &Path, build: Build) -> io::Result<StoredSum> {
        let file = directory.join("sum");
        let (sum, notes) =
            if file.exists() { serde_json::from_slice(&std::fs::read(&file)?)? } else { Default::default() };
        Ok(StoredSum(Sum(sum, build), notes, file))
    }
}

impl DiskApplication for StoredSum {
    type Command = u64;
    type Answer = ();

    fn apply(&mut self, batch: Batch<'_, u64, ()>) -> StoreResult<()> {
        let notes = batch.run(|more, _| {
            self.0.apply(more);
            StoreResult::Ok(())
        })?;
        self.sync(notes)
    }

    fn sync(&mut self, notes: Notes) -> StoreResult<()> {
        self.1.extend(notes);
        Ok(std::fs::write(&self.2, serde_json::to_vec(&(self.0.0, &self.1))?)?)
    }

    fn note(&self, key: u32) -> StoreResult<Option<Vec<u8>>> {
        Ok(self.1.get(&key).cloned())
    }

    fn snapshot(&self) -> StoreResult<Snapshot> {
        let sum = Sum(self.0.0, self.0.1);
        Ok(Box::new(move |into| sum.save(into)))
    }

    fn load(&mut self, from: &mut dyn Read) -> StoreResult<()> {
        Ok(self.0.load(from)?)
    }

    fn state_digest(&self) -> Option<&dyn StateDigest> {
        Some(&self.0)
    }

    fn service_version(&self) -> u32 {
        self.0.1.version
    }
}

/// Members whose state is on disk.
struct Stores {
    set: TestSet<OnDisk<StoredSum>>,
    /// The build of the member that starts next.
    next: Arc<Mutex<Build>>,
}

impl Stores {
    async fn install(&mut self, member: usize, build: Build) {
        *self.next.lock() = build;
        self.set.restart(member).await;
    }

    async fn until_ready(&self, members: &[usize]) {
        until(|| {
            members.iter().all(|member| bindings::health(self.set.member(*member)).not_ready.is_empty())
        })
        .await;
    }

    async fn until_says(&self, members: &[usize], words: &str) {
        until(|| members.iter().all(|member| findings(self.set.member(*member)).differences.contains(words)))
            .await;
    }
}

pub(super) fn findings<A: Replicable>(member: &Replicated<A>) -> Findings {
    *member.0.replica.ask(LoopMessage::Findings).unwrap_or_default()
}

/// Repeats the order, as the tool does, until all these members have this sum and nothing is left to do.
async fn choose<A: Replicable>(members: &[&Replicated<A>], sum: fn(&A) -> u64, right: u64) {
    until(|| {
        members[0].0.replica.ask(|done| LoopMessage::Order(Order::ChooseState, done)).unwrap().unwrap();
        members.iter().all(|member| {
            let found = findings(member);
            let is_confirmed =
                found.service.is_some_and(|report| report.reproduced > Some(crate::types::Decree::ZERO));
            is_confirmed
                && found.differences.is_empty()
                && !found.is_under_repair
                && member.read_local(sum) == right
        })
    })
    .await;
}

/// Members whose state is in memory. Each has a factory of its own.
struct InMemory {
    place: Place,
    members: Vec<Member>,
    running: Vec<Option<Replicated<Sum>>>,
}

impl InMemory {
    async fn start(count: u16, build: Build) -> InMemory {
        let mut set =
            InMemory { place: Place::new(), members: members(count), running: vec![None; count.into()] };
        for member in 0..count.into() {
            set.install(member, build).await;
        }
        until(|| set.running.iter().flatten().all(|member| member.version() == build.version)).await;
        set
    }

    fn at(&self, member: usize) -> &Replicated<Sum> {
        self.running[member].as_ref().unwrap()
    }

    async fn stop(&mut self, member: usize) {
        if let Some(running) = self.running[member].take() {
            running.shutdown().await;
        }
    }

    async fn install(&mut self, member: usize, build: Build) {
        self.stop(member).await;
        let settings = Settings::new(&self.place.0, &(member + 1).to_string(), &self.members).unwrap();
        let settings =
            settings.wait_for_all_founders().config(|config| config.max_checkpoints(1).max_logs(1));
        let settings = settings.setup(move |setup| setup.digest_since_version(build.digest_since));
        self.running[member] = Some(Replicated::start(settings, move || Sum(0, build)).await.unwrap());
    }

    async fn write(&self, member: usize, more: u64) {
        static CLIENTS: std::sync::atomic::AtomicU64 = std::sync::atomic::AtomicU64::new(0);
        let id = RequestId { client: CLIENTS.fetch_add(1, Ordering::Relaxed), number: 1 };
        self.at(member).write_once_anywhere(id, &more, TEST_TIMEOUT).await.unwrap();
    }

    /// Whether version 2 has saved the member's newest checkpoint. `None` if there is no checkpoint to read.
    fn has_newer_form(&self, member: usize) -> Option<bool> {
        let directory = self.place.0.join((member + 1).to_string());
        let names = directory.read_dir().ok()?.flatten().map(|file| file.file_name());
        let newest =
            names.filter_map(|name| name.to_str()?.strip_suffix(".codex")?.parse::<u64>().ok()).max()?;
        let bytes = std::fs::read(directory.join(format!("{newest}.codex"))).ok()?;
        Some(bytes.windows(4).any(|word| word == b"sum "))
    }

    /// Repeats the call, because an election on a busy machine can fail it.
    async fn checkpoint(&self) {
        let mut wait = test_support::Wait::begin();
        loop {
            let leader = self.running.iter().flatten().find(|member| member.is_leader());
            if let Some(leader) = leader
                && leader.checkpoint().await.is_ok()
            {
                return;
            }
            tokio::time::sleep(wait.next_pause("no checkpoint")).await;
        }
    }

    async fn until_ready(&self, members: &[usize]) {
        until(|| members.iter().all(|member| bindings::health(self.at(*member)).not_ready.is_empty())).await;
    }

    async fn until_says(&self, members: &[usize], words: &str) {
        until(|| members.iter().all(|member| findings(self.at(*member)).differences.contains(words))).await;
    }

    async fn all_have(&self, sum: u64) {
        for member in self.running.iter().flatten() {
            member.ready().await.unwrap();
            assert_eq!(member.read_local(|sum| sum.0), sum);
        }
    }
}

impl Drop for InMemory {
    fn drop(&mut self) {
        self.running.iter().flatten().for_each(|member| member.replica().unload());
    }
}

/// [V7-63]
#[tokio::test(flavor = "multi_thread")]
async fn the_earlier_build_returns_although_the_newer_one_has_saved_another_form() {
    let mut set = InMemory::start(3, OLD).await;
    set.write(0, 100).await;
    set.checkpoint().await;
    set.stop(2).await;
    for member in [0, 1] {
        set.install(member, NEW).await;
    }
    for _ in 0..3 {
        set.write(0, 5).await;
        set.checkpoint().await;
    }
    // The member that was away gets the logs, and no checkpoint of the newer build.
    set.install(2, OLD).await;
    set.all_have(115).await;
    for member in [0, 1] {
        set.install(member, OLD).await;
    }
    set.all_have(115).await;
    set.until_ready(&[0, 1, 2]).await;
}

/// The next upgrade would load them, although no digest may have compared the two builds [V7-63].
#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_supersedes_the_checkpoints_of_the_withdrawn_build() {
    let mut set = InMemory::start(3, OLD).await;
    for member in [1, 2] {
        set.install(member, NEW).await;
    }
    set.write(0, 5).await;
    let decree = set.at(0).read_with_decree(|_| ()).await.unwrap().0;
    for member in [1, 2] {
        until(|| {
            set.at(member).0.replica.shared().mailbox.event(Event::SaveCheckpoint(decree));
            set.has_newer_form(member) == Some(true)
        })
        .await;
    }
    for member in [1, 2] {
        set.install(member, OLD).await;
        until(|| set.has_newer_form(member) == Some(false)).await;
    }
    set.all_have(5).await;
}

/// [V7-58]
#[tokio::test(flavor = "multi_thread")]
async fn newer_builds_that_differ_wait_until_the_operator_chooses() {
    let mut set = InMemory::start(3, OLD).await;
    for member in [1, 2] {
        set.install(member, WRONG).await;
    }
    set.until_ready(&[0, 1, 2]).await;
    set.write(0, RARE).await;
    set.until_says(&[1, 2], "rsl choose-state").await;
    // They still serve, and a rollout that ignores them does not raise the version.
    set.write(1, 1).await;
    assert_eq!(findings(set.at(0)).differences, "");
    set.install(0, WRONG).await;
    set.until_says(&[0], "a member with version 1").await;
    assert_eq!(set.at(0).version(), 1);
    choose(&[set.at(1), set.at(0), set.at(2)], |sum| sum.0, 1014).await;
    until(|| set.at(0).version() == 2).await;
}

/// [V7-58]
#[tokio::test(flavor = "multi_thread")]
async fn an_outdated_member_stops_alone_and_keeps_its_vote() {
    let mut set = InMemory::start(3, Build { mistake: 7, ..OLD }).await;
    set.stop(2).await;
    for member in [0, 1] {
        set.install(member, NEW).await;
    }
    set.write(0, RARE).await;
    set.checkpoint().await;
    set.install(2, Build { mistake: 7, ..OLD }).await;
    set.until_says(&[2], "than the members have agreed on: it neither serves nor leads").await;
    set.stop(1).await;
    set.write(0, 1).await;
    assert_eq!(set.at(0).read(|sum| sum.0).await, Ok(14));
    assert!(set.at(2).write_anywhere(&1, Duration::from_secs(1)).await.unwrap_err().is_not_executed());
}

/// A rollback replaces the program, but may leave the settings of the withdrawn build [V7-58].
#[tokio::test(flavor = "multi_thread")]
async fn the_setting_of_a_withdrawn_build_exempts_no_member_from_the_digests() {
    let mut set = InMemory::start(3, OLD).await;
    set.stop(2).await;
    set.write(0, RARE).await;
    set.install(2, Build { mistake: 7, digest_since: NEW.version, ..OLD }).await;
    set.until_says(&[2], "than the members have agreed on: it neither serves nor leads").await;
    choose(&[set.at(0), set.at(1), set.at(2)], |sum| sum.0, RARE).await;
}

/// [V7-58]
#[tokio::test(flavor = "multi_thread")]
async fn a_member_whose_digest_fails_is_not_ready_and_holds_the_version_back() {
    let mut set = InMemory::start(3, OLD).await;
    for member in [0, 1] {
        set.install(member, NEW).await;
    }
    set.install(2, Build { digest_fails: true, ..NEW }).await;
    set.write(2, 5).await;
    until(|| bindings::health(set.at(2)).not_ready.concat().contains("its digest fails: no such column"))
        .await;
    set.until_ready(&[0, 1]).await;
    // The checkpoint gives the version the time to rise.
    set.checkpoint().await;
    assert_eq!(set.at(0).version(), OLD.version);
    set.install(2, NEW).await;
    set.until_ready(&[2]).await;
    until(|| set.at(0).version() == NEW.version).await;
}

/// [V7-58]
#[tokio::test(flavor = "multi_thread")]
async fn a_right_state_becomes_ready_alone_with_a_member_down_and_with_another_digest() {
    for (count, build) in [(1, OLD), (3, OLD), (3, Build { digest_since: NEW.version, ..NEW })] {
        let mut set = InMemory::start(count, OLD).await;
        if count > 1 {
            set.stop(2).await;
        }
        for member in 0..count.into() {
            set.write(0, 5).await;
            set.install(member, build).await;
            set.until_ready(&[member]).await;
        }
        until(|| set.at(0).version() == build.version).await;
    }
}

/// The result of a command depends on something that has changed since, and the service declares no
/// versions [V7-58].
#[tokio::test(flavor = "multi_thread")]
async fn one_command_helps_when_all_members_contradict_the_log() {
    let day = |mistake| Build { version: 0, mistake, ..OLD };
    let mut set = InMemory::start(3, day(1)).await;
    set.write(0, RARE).await;
    let decree = set.at(0).read_with_decree(|_| ()).await.unwrap().0;
    // That decree may be the record of the last digest, which no other digest follows without a write.
    set.write(0, 0).await;
    until(|| {
        (0..3).all(|member| {
            findings(set.at(member)).service.is_some_and(|report| report.reproduced >= Some(decree))
        })
    })
    .await;
    for (member, mistake) in [(0, 2), (1, 3), (2, 2)] {
        set.install(member, day(mistake)).await;
    }
    set.until_says(&[0, 1, 2], "rsl choose-state").await;
    choose(&[set.at(1), set.at(0), set.at(2)], |sum| sum.0, RARE + 3).await;
    for member in 0..3 {
        set.install(member, day(4)).await;
    }
    set.all_have(RARE + 3).await;
}

async fn stores(count: u8) -> Stores {
    let next = Arc::new(Mutex::new(OLD));
    let build = Arc::clone(&next);
    let set = TestSet::start_on_disk(count, move |directory| StoredSum::open(directory, *build.lock())).await;
    until(|| (0..count.into()).all(|member| set.member(member).version() == 1)).await;
    Stores { set, next }
}

/// [V7-58]
#[tokio::test(flavor = "multi_thread")]
async fn stores_that_a_withdrawn_build_has_spoiled_do_not_outvote_the_sound_one() {
    let mut rollout = stores(3).await;
    for member in [1, 2] {
        rollout.install(member, WRONG).await;
    }
    rollout.until_ready(&[0, 1, 2]).await;
    rollout.set.member(0).write_anywhere(&RARE, TEST_TIMEOUT).await.unwrap();
    rollout.until_says(&[1, 2], "a member with version 1").await;
    for member in [1, 2] {
        rollout.install(member, OLD).await;
    }
    rollout.until_says(&[1, 2], "it neither serves nor leads").await;
    rollout.set.write(&1).await;
    assert_eq!(rollout.set.member(0).read(|stored| stored.0.0.0).await, Ok(RARE + 1));
    choose(&[0, 1, 2].map(|member| rollout.set.member(member)), |stored| stored.0.0.0, RARE + 1).await;
    rollout.until_ready(&[0, 1, 2]).await;
}

/// [V7-58]
#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_store_is_ready_only_when_it_has_matched_a_digest() {
    let mut rollout = stores(3).await;
    for (member, version) in [(1, OLD.version), (2, NEW.version)] {
        let before = rollout.set.member(member).read_with_decree(|_| ()).await.unwrap().0;
        rollout.set.write(&5).await;
        rollout.set.member(member).read(|_| ()).await.unwrap();
        rollout.install(member, Build { version, ..SLOW }).await;
        rollout.until_ready(&[member]).await;
        assert!(findings(rollout.set.member(member)).service.unwrap().reproduced > Some(before));
    }
}

/// [V7-63]
#[tokio::test(flavor = "multi_thread")]
async fn the_copy_of_a_store_that_was_rolled_back_counts_as_the_work_of_the_newer_build() {
    let build = |rollout: &Stores| Some(findings(rollout.set.member(0)).service?.state?.applied_by);
    let mut rollout = stores(4).await;
    rollout.install(1, SLOW).await;
    rollout.until_ready(&[0, 1, 2, 3]).await;
    rollout.set.stop(3).await;
    rollout.set.write(&5).await;
    rollout.set.member(1).read(|_| ()).await.unwrap();
    // Two of four members agree on no digest.
    rollout.set.stop(2).await;
    rollout.install(1, OLD).await;
    assert_eq!(build(&rollout), Some(OLD.version));
    let take = |done| LoopMessage::Order(Order::TakeState(crate::types::MemberId::from_number(1)), done);
    until(|| rollout.set.member(0).0.replica.ask(take).unwrap().is_ok()).await;
    until(|| build(&rollout) == Some(NEW.version) && !findings(rollout.set.member(0)).is_under_repair).await;
    rollout.install(0, OLD).await;
    assert_eq!(build(&rollout), Some(NEW.version));
    for member in [2, 3] {
        rollout.install(member, OLD).await;
    }
    until(|| build(&rollout) == Some(OLD.version)).await;
}

/// [V7-58]
#[tokio::test(flavor = "multi_thread")]
async fn a_start_checks_a_store() {
    let mut rollout = stores(1).await;
    rollout.set.write(&5).await;
    let decree = rollout.set.member(0).read_with_decree(|_| ()).await.unwrap().0;
    until(|| findings(rollout.set.member(0)).service.is_some_and(|report| report.reproduced >= Some(decree)))
        .await;
    rollout.set.member(0).ready().await.unwrap();
    rollout.set.stop(0).await;
    let mut store = StoredSum::open(&rollout.set.directory(0).join("store"), OLD).unwrap();
    store.0.0 = 6;
    DiskApplication::sync(&mut store, Notes::default()).unwrap();
    rollout.install(0, OLD).await;
    assert!(findings(rollout.set.member(0)).has_stopped);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_for_a_checkpoint_ends_with_the_error_of_save() {
    struct Unsaved(bool);
    impl Application for Unsaved {
        type Command = ();
        type Answer = ();

        fn apply(&mut self, (): ()) {}

        fn save(&self, _: &mut dyn Write) -> io::Result<()> {
            Err(io::Error::other("no such luck"))
        }

        fn load(&mut self, _: &mut dyn Read) -> io::Result<()> {
            Ok(())
        }

        fn snapshot(&self) -> Option<Snapshot> {
            self.0.then(|| Box::new(|into: &mut dyn Write| Unsaved(false).save(into)) as Snapshot)
        }
    }
    for (count, has_snapshots) in [(1, false), (3, false), (3, true)] {
        let set = TestSet::start(count, move || Unsaved(has_snapshots)).await;
        let failure =
            set.member(set.leader().await).backup(set.directory(0).join("backup")).await.unwrap_err();
        assert!(failure.to_string().contains("`save` fails: no such luck"), "{failure}");
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Traced {
    trace: u8,
}

#[derive(Default, Serialize, Deserialize)]
struct Plain {}

crate::json_codec!(Traced, Plain);

/// Counts its commands, and may offer that count as a digest.
struct Count<C>(u64, bool, PhantomData<fn(C)>);

impl<C: Codec> Application for Count<C> {
    type Command = C;
    type Answer = ();

    fn apply(&mut self, _: C) {
        self.0 += 1;
    }

    fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        self.0.encode(into)
    }

    fn load(&mut self, from: &mut dyn Read) -> io::Result<()> {
        let mut bytes = [0; 8];
        from.read_exact(&mut bytes).map(|()| self.0 = u64::from_le_bytes(bytes))
    }

    fn state_digest(&self) -> Option<&dyn StateDigest> {
        self.1.then_some(self)
    }
}

impl<C> StateDigest for Count<C> {
    fn digest(&self) -> StoreResult<u64> {
        Ok(self.0)
    }
}

async fn start_count<C: Codec>(
    place: &Place,
    members: &[Member],
    id: usize,
    has_digest: bool,
) -> Replicated<Count<C>> {
    let settings = Settings::new(&place.0, &id.to_string(), members).unwrap().wait_for_all_founders();
    Replicated::start(settings, move || Count(0, has_digest, PhantomData)).await.unwrap()
}

/// [V7-53]
#[tokio::test(flavor = "multi_thread")]
async fn a_new_disk_replays_commands_with_a_field_that_the_service_has_dropped() {
    for has_digest in [false, true] {
        let (place, members, mut earlier, mut later) = (Place::new(), members(3), Vec::new(), Vec::new());
        for id in 1..=3 {
            earlier.push(start_count::<Traced>(&place, &members, id, has_digest).await);
        }
        earlier[0].write_anywhere(&Traced { trace: 1 }, TEST_TIMEOUT).await.unwrap();
        let decree = earlier[0].read_with_decree(|_| ()).await.unwrap().0;
        for member in &earlier {
            member.ready().await.unwrap();
        }
        for member in earlier {
            member.shutdown().await;
        }
        for id in 1..=3 {
            later.push(start_count::<Plain>(&place, &members, id, has_digest).await);
        }
        until(|| later.iter().all(|member| member.0.replica.shared().service.readable_through() >= decree))
            .await;
        later.pop().unwrap().shutdown().await;
        std::fs::remove_dir_all(place.0.join("3")).unwrap();
        later.push(start_count(&place, &members, 3, has_digest).await);
        later[2].ready().await.unwrap();
        assert_eq!(later[2].read_local(|count| count.0), 1);
        later.iter().for_each(|member| member.replica().unload());
    }
}

/// Nothing would show that its state differs [V7-53].
#[tokio::test(flavor = "multi_thread")]
async fn without_a_digest_a_member_that_was_away_ends_at_a_new_field() {
    let (place, members, mut newer) = (Place::new(), members(3), Vec::new());
    let older = start_count::<Plain>(&place, &members, 3, false).await;
    for id in 1..=2 {
        newer.push(start_count::<Traced>(&place, &members, id, false).await);
    }
    for member in &newer {
        member.ready().await.unwrap();
    }
    older.ready().await.unwrap();
    older.shutdown().await;
    newer[0].write_anywhere(&Traced { trace: 1 }, TEST_TIMEOUT).await.unwrap();
    let older = start_count::<Plain>(&place, &members, 3, false).await;
    assert!(older.ready().await.is_err());
    newer.iter().for_each(|member| member.replica().unload());
}

/// The directory is never changed [V7-63].
#[tokio::test(flavor = "multi_thread")]
async fn a_kept_directory_of_an_upgrade_opens_with_either_build() {
    for (build, sum, says) in [(OLD, 105 + RARE, ""), (WRONG, 1105 + RARE, "a member with version 1")] {
        let (place, members) = (Place::new(), members(3));
        std::fs::create_dir(place.0.join("2")).unwrap();
        let kept = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/directories/upgrading");
        for file in kept.read_dir().unwrap().map(Result::unwrap) {
            std::fs::copy(file.path(), place.0.join("2").join(file.file_name())).unwrap();
        }
        let member =
            Replicated::start(Settings::new(&place.0, "2", &members).unwrap(), move || Sum(0, build))
                .await
                .unwrap();
        assert_eq!(member.read_local(|sum| sum.0), sum);
        until(|| findings(&member).differences.contains(says)).await;
        member.replica().unload();
    }
}
