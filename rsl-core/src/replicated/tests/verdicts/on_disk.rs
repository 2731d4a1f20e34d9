//! Upgrades, rollbacks and disagreeing builds of a service whose state is on disk.

use std::path::PathBuf;

use parking_lot::Mutex;

use super::*;

/// A [`Sum`] whose store is a file.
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

    fn digest_changed_in_service_version(&self) -> u32 {
        self.0.1.digest_since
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
    // Three of four members run, so the source of the copy can catch up. Only two of them have a digest, so
    // they agree on none that would clear the work of the newer build.
    rollout.set.stop(3).await;
    rollout.install(2, Build { digest_fails: true, ..OLD }).await;
    rollout.install(1, NEW).await;
    rollout.set.write(&5).await;
    rollout.set.member(1).read(|_| ()).await.unwrap();
    rollout.install(1, OLD).await;
    assert_eq!(build(&rollout), Some(OLD.version));
    let take = |done| LoopMessage::Order(Order::TakeState(crate::types::MemberId::from_number(1)), done);
    until(|| rollout.set.member(0).inner.replica.ask(take).unwrap().is_ok()).await;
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
    assert_eq!(rollout.set.member(0).read_local(|_| ()), Err(ReadError::Stale));
}

/// [V7-58]
#[tokio::test(flavor = "multi_thread")]
async fn a_store_reports_the_version_in_which_its_digest_has_changed() {
    let mut rollout = stores(1).await;
    rollout.install(0, Build { digest_since: NEW.version, ..NEW }).await;
    until(|| rollout.set.member(0).version() == NEW.version).await;
    let state = findings(rollout.set.member(0)).service.unwrap().state.unwrap();
    assert_eq!(state.digest_since, NEW.version);
}

/// [XFER-62]
#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_member_copies_the_chosen_store() {
    let mut rollout = stores(3).await;
    rollout.install(2, Build { mistake: 7, ..OLD }).await;
    rollout.until_ready(&[0, 1, 2]).await;
    rollout.set.member(0).write_anywhere(&RARE, TEST_TIMEOUT).await.unwrap();
    rollout.until_says(&[2], "it neither serves nor leads").await;
    choose(&[0, 1, 2].map(|member| rollout.set.member(member)), |stored| stored.0.0.0, RARE).await;
    for member in 0..3 {
        let directory = rollout.set.directory(member).join(format!("log/{member}"));
        let is_checkpoint =
            |file: std::fs::DirEntry| file.path().extension().is_some_and(|end| end == "codex");
        until(|| directory.read_dir().unwrap().flatten().any(is_checkpoint)).await;
    }
    rollout.set.wipe(2).await;
    rollout.until_ready(&[2]).await;
    assert_eq!(rollout.set.member(2).read(|stored| stored.0.0.0).await, Ok(RARE));
}
