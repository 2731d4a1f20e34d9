//! Builds of a service that save, load or replay wrongly.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::*;
use crate::net::tls::fixture::Place;
use crate::testing::Flaw;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Build {
    First,
    /// These have version 2.
    Sound,
    SavesTooLittle,
    NeverLoads,
    LoadsTooMuch,
    CountsTwice,
    OtherDigest,
    DeclaresOtherDigest,
    SlowDigest,
}

struct Total(u64, Build);

impl Application for Total {
    type Command = u64;
    type Answer = ();

    fn apply(&mut self, more: u64) {
        self.0 += more * if self.1 == Build::CountsTwice { 2 } else { 1 };
    }

    fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        write!(into, "{}", if self.1 == Build::SavesTooLittle { self.0 / 10 } else { self.0 })
    }

    fn load(&mut self, from: &mut dyn Read) -> io::Result<()> {
        assert_ne!(self.1, Build::NeverLoads);
        self.0 = io::read_to_string(from)?.parse::<u64>().unwrap() + u64::from(self.1 == Build::LoadsTooMuch);
        Ok(())
    }

    fn state_digest(&self) -> Option<&dyn StateDigest> {
        Some(self)
    }

    fn service_version(&self) -> u32 {
        if self.1 == Build::First { 1 } else { 2 }
    }

    fn digest_changed_in_service_version(&self) -> u32 {
        if self.1 == Build::DeclaresOtherDigest { 2 } else { 0 }
    }
}

impl StateDigest for Total {
    fn digest(&self) -> StoreResult<u64> {
        std::thread::sleep(Duration::from_millis(if self.1 == Build::SlowDigest { 300 } else { 0 }));
        Ok(if matches!(self.1, Build::OtherDigest | Build::DeclaresOtherDigest) { !self.0 } else { self.0 })
    }
}

fn kept(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/directories").join(name)
}

fn refusal(member: &Replicated<Total>) -> Option<String> {
    let findings = member.inner.replica.ask(crate::replica::shared::LoopMessage::Findings)?;
    Some(findings.differences).filter(|text| findings.has_stopped && !text.is_empty())
}

/// [V7-59]
#[tokio::test(flavor = "multi_thread")]
async fn a_checkpoint_that_loses_the_state_is_dropped() {
    for (count, build, words) in
        [(1, Build::SavesTooLittle, "another digest"), (3, Build::NeverLoads, "`load` fails")]
    {
        let mut set = TestSet::start(count, move || Total(0, build)).await;
        set.write(&100).await;
        let failure =
            set.member(set.leader().await).backup(set.directory(0).join("backup")).await.unwrap_err();
        assert!(matches!(&failure, WriteError::Unproven(why) if why.contains(words)), "{failure}");
        for member in 0..count.into() {
            set.restart(member).await;
        }
        assert_eq!(set.same_state(|total| total.0).await, 100);
    }
}

/// [V7-59]
#[tokio::test(flavor = "multi_thread")]
async fn objects_that_share_their_data_get_no_proof() {
    struct Shared(Arc<Mutex<Texts>>);
    impl Application for Shared {
        type Command = String;
        type Answer = String;

        fn apply(&mut self, command: String) -> String {
            self.0.lock().apply(command)
        }

        fn save(&self, into: &mut dyn Write) -> io::Result<()> {
            self.0.lock().save(into)
        }

        fn load(&mut self, _: &mut dyn Read) -> io::Result<()> {
            panic!("this would overwrite the state that executes")
        }
    }
    let texts = Arc::<Mutex<Texts>>::default();
    let set = TestSet::start(1, move || Shared(Arc::clone(&texts))).await;
    set.write(&"a=1".to_owned()).await;
    set.member(0).checkpoint().await.unwrap();
}

/// [V7-59]
#[tokio::test(flavor = "multi_thread")]
async fn a_proof_does_not_stop_the_execution() {
    static LOADS: tokio::sync::Semaphore = tokio::sync::Semaphore::const_new(0);
    static MAY_END: AtomicBool = AtomicBool::new(false);
    #[derive(Default)]
    struct Slow(Texts);
    impl Application for Slow {
        type Command = String;
        type Answer = String;

        fn apply(&mut self, command: String) -> String {
            self.0.apply(command)
        }

        fn save(&self, into: &mut dyn Write) -> io::Result<()> {
            self.0.save(into)
        }

        fn load(&mut self, from: &mut dyn Read) -> io::Result<()> {
            LOADS.add_permits(1);
            test_support::until(|| MAY_END.load(Ordering::SeqCst));
            self.0.load(from)
        }
    }
    let set = TestSet::start(1, Slow::default).await;
    let meanwhile = async {
        LOADS.acquire().await.unwrap().forget();
        set.write(&"a=1".to_owned()).await;
        MAY_END.store(true, Ordering::SeqCst);
    };
    tokio::join!(set.member(0).checkpoint(), meanwhile).0.unwrap();
}

/// The directory has a checkpoint of 100, a command of 5 after it, and their digest. It is never
/// changed [V7-58].
#[tokio::test(flavor = "multi_thread")]
async fn a_build_that_reads_the_past_differently_stops_at_its_first_start() {
    let (place, members) = (Place::new(), members(1));
    std::fs::create_dir(place.0.join("1")).unwrap();
    for file in kept("agreed").read_dir().unwrap().map(Result::unwrap) {
        std::fs::copy(file.path(), place.0.join("1").join(file.file_name())).unwrap();
    }
    let start = async |build| {
        let settings = founder(&place.0, "1", &members).unwrap();
        Replicated::start(settings, move || Total(0, build)).await.unwrap()
    };
    for build in [Build::LoadsTooMuch, Build::CountsTwice, Build::OtherDigest] {
        let member = start(build).await;
        until(|| refusal(&member).is_some_and(|why| why.contains("give the service version 2"))).await;
        assert!(!member.is_leader() && member.version() == 1);
        member.shutdown().await;
    }
    for (build, version) in [(Build::First, 1), (Build::DeclaresOtherDigest, 2)] {
        let member = start(build).await;
        member.ready().await.unwrap();
        until(|| member.version() == version).await;
        assert_eq!(member.read(|total| total.0).await, Ok(105));
        member.shutdown().await;
    }
}

/// The old build is killed as soon as its checkpoint is there [V7-58].
#[tokio::test(flavor = "multi_thread")]
async fn the_digest_that_checks_a_checkpoint_is_in_the_log_before_it() {
    let build = Arc::new(Mutex::new(Build::First));
    let own = Arc::clone(&build);
    let mut set = TestSet::start(1, move || Total(0, *own.lock())).await;
    set.write(&5).await;
    set.member(0).checkpoint().await.unwrap();
    *build.lock() = Build::LoadsTooMuch;
    set.restart(0).await;
    until(|| refusal(set.member(0)).is_some()).await;
}

/// [V7-58]
#[tokio::test(flavor = "multi_thread")]
async fn a_state_that_only_one_build_has_gets_into_no_checkpoint() {
    let (place, members, mut set) = (Place::new(), members(3), Vec::new());
    for (id, build) in [("1", Build::First), ("2", Build::First), ("3", Build::CountsTwice)] {
        let settings = founder(&place.0, id, &members).unwrap();
        set.push(Replicated::start(settings, move || Total(0, build)).await.unwrap());
    }
    set[0].write_anywhere(&0, TEST_TIMEOUT).await.unwrap();
    until(|| bindings::health(&set[2]).not_ready.is_empty()).await;
    // The bad member must be a secondary, because the primary saves no checkpoint of its own.
    let started = std::time::Instant::now();
    while leader(&set).await == 2 {
        assert!(started.elapsed() < TEST_TIMEOUT, "the bad member remains the primary");
        set[2].transfer_leadership().await;
    }
    set[0].write_anywhere(&5, TEST_TIMEOUT).await.unwrap();
    // An election on a busy machine can fail the call.
    drop(set[leader(&set).await].checkpoint().await);
    until(|| refusal(&set[2]).is_some()).await;
    // The bad member may have copied a sound checkpoint, so a sound build shows what its files hold.
    set.pop().unwrap().shutdown().await;
    let settings = founder(&place.0, "3", &members).unwrap();
    let mended = Replicated::start(settings, || Total(0, Build::First)).await.unwrap();
    until(|| mended.read_local(|total| total.0).is_ok_and(|total| total > 0)).await;
    assert_eq!(mended.read_local(|total| total.0), Ok(5));
    set.push(mended);
    set.iter().for_each(|member| member.replica().unload());
}

/// Its start takes one digest, so it leaves out the next one to save time [V7-58].
#[tokio::test(flavor = "multi_thread")]
async fn a_newer_member_with_a_slow_digest_becomes_ready_in_an_idle_set() {
    let build = Arc::new(Mutex::new(Build::First));
    let own = Arc::clone(&build);
    let mut set = TestSet::start(3, move || Total(0, *own.lock())).await;
    set.write(&5).await;
    let follower = (set.leader().await + 1) % 3;
    set.member(set.leader().await).checkpoint().await.unwrap();
    *build.lock() = Build::SlowDigest;
    set.restart(follower).await;
    until(|| bindings::health(set.member(follower)).not_ready.is_empty()).await;
}

/// The kept file is that of `Build::First`, and is never changed.
#[tokio::test(flavor = "multi_thread")]
async fn a_recorded_history_tells_the_builds_apart() {
    let place = Place::new();
    let first = TestSet::start(1, || Total(0, Build::First)).await;
    first.write(&7).await;
    first.record_history(place.0.join("new"), 1, |random| random % 100).await.unwrap();
    for (build, words) in [
        (Build::Sound, None),
        (Build::LoadsTooMuch, Some("checkpoint")),
        (Build::CountsTwice, Some("digest")),
    ] {
        let set = TestSet::start(1, move || Total(0, build)).await;
        for file in [place.0.join("new"), kept("total.history")] {
            match (set.check_history(file), words) {
                (Err(Flaw::HistoryDiffers(why)), Some(words)) => assert!(why.contains(words), "{why}"),
                (result, words) => assert!(result.is_ok() && words.is_none(), "{build:?}: {result:?}"),
            }
        }
    }
}

/// [V7-60]
#[tokio::test(flavor = "multi_thread")]
async fn a_struct_saves_itself() {
    #[derive(Default, Serialize, Deserialize)]
    struct Shares(HashMap<u64, f64>);
    impl Application for Shares {
        type Command = u64;
        type Answer = ();

        fn apply(&mut self, number: u64) {
            *self.0.entry(number % 16).or_default() +=
                f64::from(u16::try_from(number % 5000).unwrap()) / 100.0;
        }

        crate::serde_state!(Shares);
    }
    let view =
        |shares: &Shares| BTreeMap::from_iter(shares.0.iter().map(|(key, share)| (*key, share.to_bits())));
    TestSet::start(3, Shares::default).await.shake(1, 2, |random| random, view).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn shake_compares_digests() {
    let mut set = TestSet::start(3, || Total(0, Build::SavesTooLittle)).await;
    let flaw = set.shake(1, 0, |random| random % 100, |_| ()).await.unwrap_err();
    assert!(matches!(&flaw, Flaw::LoadDiffers(why) if why.contains("another digest")), "{flaw}");
}

#[derive(Default, Serialize, Deserialize)]
struct Words {
    words: Vec<String>,
}

#[derive(Serialize, Deserialize)]
struct Add {
    word: String,
    /// The commands in the kept directory lack it.
    note: Option<String>,
}

crate::json_codec!(Add);

impl Application for Words {
    type Command = Add;
    type Answer = String;

    fn apply(&mut self, add: Add) -> String {
        self.words.push(add.word);
        "done".to_owned()
    }

    crate::serde_state!(Words);
}

/// The directory is never changed. Its digest has another scheme, and its commands have one field
/// less [V7-60] [V7-61].
#[tokio::test(flavor = "multi_thread")]
async fn a_kept_directory_of_the_first_json_state_opens() {
    let (place, kept) =
        (Place::new(), Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/directories/json-state"));
    std::fs::create_dir(place.0.join("1")).unwrap();
    for file in kept.read_dir().unwrap().map(Result::unwrap) {
        std::fs::copy(file.path(), place.0.join("1").join(file.file_name())).unwrap();
    }
    let member =
        Replicated::start(founder(&place.0, "1", &members(1)).unwrap(), Words::default).await.unwrap();
    for (key, word) in [("saved", "a"), ("logged", "b")] {
        let add = Add { word: word.to_owned(), note: None };
        assert_eq!(
            member.write_idempotent(key, word, TEST_TIMEOUT, &add, TEST_TIMEOUT).await.unwrap(),
            "done"
        );
    }
    member.checkpoint().await.unwrap();
    assert_eq!(member.read(|state| state.words.join(" ")).await.unwrap(), "a b");
}
