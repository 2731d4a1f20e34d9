//! The version of a set, and other answers at one of its members.

use std::sync::atomic::AtomicU32;

use super::*;
use crate::net::tls::fixture::Place;

/// A command is the version that it needs, and is answered with that of the set. One of 100 is answered with
/// the own quirk.
struct Versioned {
    own: u32,
    set: u32,
    quirk: u64,
}

impl Application for Versioned {
    type Command = u64;
    type Answer = u64;

    fn apply(&mut self, command: u64) -> u64 {
        assert!(command != 666 || self.quirk == 666, "poison");
        if command == 100 { self.quirk } else { self.set.into() }
    }

    fn save(&self, _: &mut dyn Write) -> io::Result<()> {
        Ok(())
    }

    fn load(&mut self, _: &mut dyn Read) -> io::Result<()> {
        Ok(())
    }

    fn service_version(&self) -> u32 {
        self.own
    }

    fn required_version(command: &u64) -> u32 {
        u32::try_from(*command).ok().filter(|version| *version < 100).unwrap_or(0)
    }

    fn use_set_version(&mut self, version: u32) {
        self.set = version;
    }
}

/// [V7-53]
#[tokio::test(flavor = "multi_thread")]
async fn the_version_rises_when_the_last_member_has_it_and_stays() {
    let build = Arc::new(AtomicU32::new(1));
    let own = Arc::clone(&build);
    let mut set =
        TestSet::start(3, move || Versioned { own: own.load(Ordering::Relaxed), set: 0, quirk: 0 }).await;
    assert_eq!(set.write(&1).await, 1);
    build.store(2, Ordering::Relaxed);
    set.restart(0).await;
    set.restart(1).await;
    set.stop(2).await;
    let refused = set.member(0).write_anywhere(&2, Duration::from_millis(1500)).await.unwrap_err();
    assert!(
        matches!(refused, WriteError::TooEarly { needs: 2, .. }) && refused.is_not_executed(),
        "{refused}"
    );
    assert_eq!(set.write(&0).await, 1);
    set.restart(2).await;
    until(|| (0..3).all(|member| set.member(member).version() == 2)).await;
    assert_eq!(set.write(&2).await, 2);
    let leader = set.leader().await;
    set.member(leader).checkpoint().await.unwrap();
    set.restart(leader).await;
    assert_eq!(set.member(leader).read_local(|state| state.set).unwrap(), 2);
    build.store(1, Ordering::Relaxed);
    let refused = set.try_restart(leader).await.unwrap_err().to_string();
    assert!(
        refused.contains("the set has version 2 of its service, and this member has version 1"),
        "{refused}"
    );
}

/// [V7-80] [V7-81] [V7-82]
#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_becomes_final_only_on_purpose() {
    let (place, members) = (Place::new(), members(3));
    let start = async |member: usize, own| {
        let settings = founder(&place.0, &(member + 1).to_string(), &members).unwrap();
        let settings = settings.setup(|setup| setup.finish_upgrades(FinishUpgrades::Manual));
        Replicated::start(settings, move || Versioned { own, set: 0, quirk: 0 }).await
    };
    let restart = async |set: &mut Vec<Replicated<Versioned>>, member: usize, own| {
        set[member].shutdown().await;
        set[member] = start(member, own).await.unwrap();
        set[member].ready().await.unwrap();
    };
    let mut set = Vec::new();
    for member in 0..3 {
        set.push(start(member, 1).await.unwrap());
    }
    // A new set needs no order for the version of its founders.
    assert_eq!(set[0].write_anywhere(&1, TEST_TIMEOUT).await.unwrap(), 1);

    for member in 0..2 {
        restart(&mut set, member, 2).await;
    }
    let refused = set[0].finish_upgrade(TEST_TIMEOUT).await.unwrap_err();
    assert!(
        matches!(refused, WriteError::TooEarly { needs: 2, version: 1, is_pending: false, .. }),
        "{refused}"
    );
    restart(&mut set, 2, 2).await;
    let refused = set[0].write_anywhere(&2, TEST_TIMEOUT).await.unwrap_err();
    assert!(matches!(refused, WriteError::TooEarly { is_pending: true, .. }), "{refused}");
    assert!(refused.to_string().contains("finish-upgrade"), "{refused}");

    // The refused call has left no order behind, and the way back is open.
    tokio::time::sleep(Duration::from_secs(2)).await;
    restart(&mut set, 2, 1).await;
    restart(&mut set, 2, 2).await;
    let follower = (leader(&set).await + 1) % 3;
    set[follower].finish_upgrade(TEST_TIMEOUT).await.unwrap();
    assert_eq!(set[follower].write_anywhere(&2, TEST_TIMEOUT).await.unwrap(), 2);
    for member in &set {
        member.finish_upgrade(TEST_TIMEOUT).await.unwrap();
        member.shutdown().await;
    }
}

/// [V7-49]
#[tokio::test(flavor = "multi_thread")]
async fn other_answers_stop_a_member_only_by_the_setting() {
    for stops in [false, true] {
        let (place, members, mut set) = (Place::new(), members(3), Vec::new());
        for (id, quirk) in [("1", 0), ("2", 0), ("3", 7)] {
            let settings = founder(&place.0, id, &members)
                .unwrap()
                .setup(move |setup| setup.stop_if_answers_differ(stops));
            set.push(Replicated::start(settings, move || Versioned { own: 0, set: 0, quirk }).await.unwrap());
        }
        set[2].ready().await.unwrap();
        assert_eq!(set[2].write_anywhere(&100, TEST_TIMEOUT).await.unwrap(), 7);
        let findings = || set[2].inner.replica.ask(crate::replica::shared::LoopMessage::Findings).unwrap();
        until(|| {
            findings()
                .differences
                .contains("this replica has given other answers than a majority, first at position")
        })
        .await;
        assert_eq!(findings().has_stopped, stops);
        set.iter().for_each(|member| member.replica().unload());
    }
}

/// A new build may fail at a command that the last one has applied and answered [V7-52].
#[tokio::test]
async fn a_command_that_an_earlier_run_has_applied_cannot_be_skipped() {
    let (place, members) = (Place::new(), members(1));
    let start = |quirk| {
        Replicated::start(founder(&place.0, "1", &members).unwrap(), move || Versioned {
            own: 0,
            set: 0,
            quirk,
        })
    };
    let member = start(666).await.unwrap();
    for command in [0, 666] {
        member.write_anywhere(&command, TEST_TIMEOUT).await.unwrap();
    }
    let position = Position { decree: member.read_with_decree(|_| ()).await.unwrap().0, index: 0 };
    member.write(&0).await.unwrap();
    member.shutdown().await;
    let failure = start(0).await.unwrap_err().to_string();
    assert!(failure.contains(&format!("poison, in the command at position {position} ")), "{failure}");
    let disk: Arc<dyn crate::storage::Disk> = Arc::new(crate::storage::OsDisk);
    let refusal =
        crate::storage::tools::order_skip(&disk, &place.0.join("1"), position, &[]).unwrap_err().to_string();
    assert!(refusal.starts_with("this member has applied the command in an earlier run"), "{refusal}");
}

/// The directory was written by the release that has brought versions and skips, and is never
/// changed [V7-52].
#[tokio::test]
async fn a_kept_directory_has_its_version_and_skips_its_poison() {
    let place = Place::new();
    let kept = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/directories/repaired");
    std::fs::create_dir(place.0.join("1")).unwrap();
    for file in kept.read_dir().unwrap().map(Result::unwrap) {
        std::fs::copy(file.path(), place.0.join("1").join(file.file_name())).unwrap();
    }
    let settings = founder(&place.0, "1", &members(1)).unwrap();
    let member = Replicated::start(settings, || Versioned { own: 2, set: 0, quirk: 0 }).await.unwrap();
    assert_eq!(member.version(), 2);
    assert_eq!(member.write_anywhere(&2, TEST_TIMEOUT).await.unwrap(), 2);
    assert_eq!(member.inner.machine.core.state().rules().skipped.len(), 1);
    member.shutdown().await;
}
