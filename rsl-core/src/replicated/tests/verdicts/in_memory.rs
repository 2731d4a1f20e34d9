//! Upgrades, rollbacks and disagreeing builds of a service whose state is in memory.

use super::*;
use crate::engine::Event;
use crate::net::tls::fixture::Place;

/// Members whose state is in memory. Each has a factory of its own.
pub(super) struct InMemory {
    pub(super) place: Place,
    pub(super) members: Vec<Member>,
    pub(super) running: Vec<Option<Replicated<Sum>>>,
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

    pub(super) fn at(&self, member: usize) -> &Replicated<Sum> {
        self.running[member].as_ref().unwrap()
    }

    pub(super) async fn stop(&mut self, member: usize) {
        if let Some(running) = self.running[member].take() {
            running.shutdown().await;
        }
    }

    pub(super) async fn install(&mut self, member: usize, build: Build) {
        self.stop(member).await;
        let settings = founder(&self.place.0, &(member + 1).to_string(), &self.members).unwrap();
        let settings = settings.config(|config| config.max_checkpoints(1).max_logs(1));
        self.running[member] = Some(Replicated::start(settings, move || Sum(0, build)).await.unwrap());
    }

    pub(super) async fn write(&self, member: usize, more: u64) {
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

    /// Repeats the call, because an election on a busy machine can fail it, or elect a member whose digest
    /// fails.
    pub(super) async fn checkpoint(&self) {
        let mut wait = test_support::Wait::begin();
        loop {
            if let Some(leader) = self.running.iter().flatten().find(|member| member.is_leader()) {
                match leader.checkpoint().await {
                    Ok(_) => return,
                    // During an upgrade the leader saves the checkpoint itself, which needs its own digest.
                    Err(WriteError::Unproven(why)) if why.contains("no such column") => {
                        leader.transfer_leadership().await;
                    }
                    Err(_) => {}
                }
            }
            tokio::time::sleep(wait.next_pause("no checkpoint")).await;
        }
    }

    pub(super) async fn until_ready(&self, members: &[usize]) {
        until(|| members.iter().all(|member| bindings::health(self.at(*member)).not_ready.is_empty())).await;
    }

    async fn until_says(&self, members: &[usize], words: &str) {
        until(|| members.iter().all(|member| findings(self.at(*member)).differences.contains(words))).await;
    }

    pub(super) async fn all_have(&self, sum: u64) {
        for member in self.running.iter().flatten() {
            member.ready().await.unwrap();
            assert_eq!(member.read_local(|sum| sum.0).unwrap(), sum);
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
            set.at(member).inner.replica.shared().mailbox.event(Event::SaveCheckpoint(decree));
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

/// [V7-58]
#[tokio::test(flavor = "multi_thread")]
async fn a_declaration_above_the_version_of_its_build_exempts_no_member_from_the_digests() {
    let mut set = InMemory::start(3, OLD).await;
    set.stop(2).await;
    set.write(0, RARE).await;
    set.install(2, Build { mistake: 7, digest_since: NEW.version, ..OLD }).await;
    set.until_says(&[2], "than the members have agreed on: it neither serves nor leads").await;
    choose(&[set.at(0), set.at(1), set.at(2)], |sum| sum.0, RARE).await;
}

/// The repair restarts the member in place, and leaves it without a state for a while [V7-70].
#[tokio::test(flavor = "multi_thread")]
async fn a_refuted_member_has_nothing_to_read_until_it_is_repaired() {
    let mut set = InMemory::start(3, OLD).await;
    set.stop(2).await;
    set.write(0, RARE).await;
    set.install(2, Build { mistake: 7, ..OLD }).await;
    set.until_says(&[2], "it neither serves nor leads").await;
    let member = set.at(2).clone();
    assert_eq!(member.read_local(|sum| sum.0), Err(ReadError::Stale));
    let first_read = std::thread::spawn(move || {
        let began = Instant::now();
        loop {
            match member.read_local(|sum| sum.0) {
                Err(_) if began.elapsed() < TEST_TIMEOUT => std::thread::yield_now(),
                read => return read,
            }
        }
    });
    choose(&[set.at(0), set.at(1), set.at(2)], |sum| sum.0, RARE).await;
    assert_eq!(first_read.join().unwrap(), Ok(RARE));
}

/// [V7-58]
#[tokio::test(flavor = "multi_thread")]
async fn a_member_whose_digest_fails_is_not_ready_and_holds_the_version_back() {
    let mut set = InMemory::start(3, OLD).await;
    // The version waits for a match with a digest in the log. Without one, it may rise before the first
    // digest of the last member has failed.
    let has_matched = |member| {
        findings(set.at(member))
            .service
            .is_some_and(|report| report.reproduced > Some(crate::types::Decree::ZERO))
    };
    until(|| (0..3).all(has_matched)).await;
    for member in [0, 1] {
        set.install(member, NEW).await;
    }
    set.install(2, Build { digest_fails: true, ..NEW }).await;
    set.write(2, 5).await;
    let probe = || bindings::health(set.at(2)).not_ready.concat();
    until(|| probe().contains("its digest fails")).await;
    assert!(!probe().contains("no such column"), "a probe shows no text of the service");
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
        let member = Replicated::start(founder(&place.0, "2", &members).unwrap(), move || Sum(0, build))
            .await
            .unwrap();
        assert_eq!(member.read_unchecked(|sum| sum.0), sum);
        until(|| findings(&member).differences.contains(says)).await;
        member.replica().unload();
    }
}

/// [XFER-62]
#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_member_does_not_replay_into_the_state_that_was_given_up() {
    let mut set = InMemory::start(3, OLD).await;
    let odd = Build { mistake: 7, ..OLD };
    set.install(2, odd).await;
    set.write(0, RARE).await;
    set.until_says(&[2], "it neither serves nor leads").await;
    choose(&[set.at(0), set.at(1), set.at(2)], |sum| sum.0, RARE).await;
    until(|| set.has_newer_form(0).is_some() && set.has_newer_form(1).is_some()).await;
    set.stop(2).await;
    std::fs::remove_dir_all(set.place.0.join("3")).unwrap();
    set.install(2, odd).await;
    set.all_have(RARE).await;
}
