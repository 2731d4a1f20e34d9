//! What a web service needs: idempotency keys, subscriptions, and a member that no caller can hold up.

use super::*;
use crate::net::tls::fixture::Place;

const HOUR: Duration = Duration::from_secs(3600);

async fn keyed(member: &Replicated<Texts>, key: &str, command: &str) -> Result<String, WriteError> {
    member.write_idempotent(key, command, HOUR, &command.to_owned(), TEST_TIMEOUT).await
}

/// [V7-62]
#[tokio::test(flavor = "multi_thread")]
async fn a_key_is_applied_once_through_a_fail_over_and_a_copy() {
    let mut set = TestSet::start(3, Texts::default).await.with(|settings| settings.key_memory(3 * 256)).await;
    set.write(&"a=0".to_owned()).await;
    assert_eq!(keyed(set.member(0), "first", "a=1").await.unwrap(), "0");
    let leader = set.leader().await;
    set.stop(leader).await;
    assert_eq!(keyed(set.member((leader + 1) % 3), "first", "a=1").await.unwrap(), "0");
    set.restart(leader).await;
    set.same_state(Texts::clone).await;
    while set.member(set.leader().await).checkpoint().await.is_err() {}
    set.wipe(0).await;
    let member = set.member(0);
    member.ready().await.unwrap();
    assert_eq!(keyed(member, "first", "a=1").await.unwrap(), "0");
    assert!(matches!(keyed(member, "first", "a=2").await, Err(WriteError::OtherCommand)));

    assert_eq!(keyed(member, "second", "a=2").await.unwrap(), "1");
    let (short, command) = (Duration::from_secs(3), "a=3".to_owned());
    assert_eq!(member.write_idempotent([0, 255], "", short, &command, TEST_TIMEOUT).await.unwrap(), "2");
    // The table is full until the short key has ended.
    loop {
        match keyed(member, "fourth", "a=4").await {
            Ok(answer) => break assert_eq!(answer, "3"),
            Err(error) => {
                assert!(matches!(error, WriteError::KeysFull) && error.advice() == Advice::Retry, "{error}")
            }
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert!(matches!(keyed(member, "fifth", "a=5").await, Err(WriteError::KeysFull)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_key_is_refused_by_name() {
    let place = Place::new();
    let member = start(&place.0, 1, &members(1)).await;
    for (key, retention, words) in
        [("", HOUR, "empty"), (&"k".repeat(1025), HOUR, "1025 bytes"), ("k", Duration::ZERO, "retention")]
    {
        let error =
            member.write_idempotent(key, "", retention, &"a=1".to_owned(), TEST_TIMEOUT).await.unwrap_err();
        assert!(error.to_string().contains(words) && error.advice() == Advice::Refused, "{error}");
    }
    member
        .write_idempotent("k".repeat(1024), "", Duration::MAX, &"a=1".to_owned(), TEST_TIMEOUT)
        .await
        .unwrap();
    member.shutdown().await;
    assert!(matches!(keyed(&member, "k", "a=1").await, Err(WriteError::Stopped)));
}

/// The directory is never changed.
#[tokio::test(flavor = "multi_thread")]
async fn kept_keys_and_fingerprints_open() {
    let (place, kept) = (Place::new(), Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/directories/keys"));
    let id = RequestId { client: 7, number: 1 };
    std::fs::create_dir(place.0.join("1")).unwrap();
    for file in kept.read_dir().unwrap().map(Result::unwrap) {
        std::fs::copy(file.path(), place.0.join("1").join(file.file_name())).unwrap();
    }
    let member = start(&place.0, 1, &members(1)).await;
    assert_eq!(keyed(&member, "saved", "a=1").await.unwrap(), "0");
    assert_eq!(keyed(&member, "logged", "a=2").await.unwrap(), "1");
    let other = member.write_once_anywhere(id, &"a=9".to_owned(), TEST_TIMEOUT).await;
    assert!(matches!(other, Err(WriteError::OtherCommand)), "{other:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_has_answers_and_reads_the_state_again_when_it_falls_behind() {
    let set = TestSet::start(1, Texts::default).await.with(|settings| settings.stream_memory(20_000)).await;
    let (member, read) = (set.member(0), |texts: &Texts| texts.0.len());
    set.write(&"a=1".to_owned()).await;
    let mut first = member.subscribe(None, read);
    assert_eq!(first.next().await, Ok(Update::State(1)));
    set.write(&"a=2".to_owned()).await;
    let mut second = member.subscribe(first.position(), read);
    let Ok(Update::Applied(applied, answer)) = second.next().await else { panic!("a command follows") };
    assert_eq!((applied.command.as_deref(), answer.as_deref()), (Some("a=2"), Some("1")));
    for key in ["b", "c"] {
        set.write(&format!("{key}={}", "x".repeat(15_000))).await;
    }
    assert_eq!(second.next().await, Ok(Update::State(3)));
    let unreached = Position { decree: crate::types::Decree(1 << 40), index: 0 };
    assert_eq!(member.subscribe(Some(unreached), read).next().await, Ok(Update::State(3)));
    member.shutdown().await;
    assert_eq!(second.next().await, Err(ReadError::Stopped));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_hears_of_another_leader() {
    let mut set = TestSet::start(3, Texts::default).await;
    let first = set.leader().await;
    let follower = set.member((first + 1) % 3).clone();
    let mut known = follower.leader_changed(None).await.unwrap().map(|leader| leader.id);
    let gone = known.unwrap().to_string();
    set.stop(gone.parse().unwrap()).await;
    while known.is_none_or(|known| known.to_string() == gone) {
        known = follower.leader_changed(known).await.unwrap().map(|leader| leader.id);
    }
    follower.shutdown().await;
    assert_eq!(follower.leader_changed(None).await, Err(ReadError::Stopped));
}

/// The runtime of the start is idle from then on, and a watcher keeps its borrow.
#[test]
fn neither_an_idle_runtime_nor_a_borrowed_progress_holds_the_member_up() {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let (place, idle) = (Place::new(), runtime());
    let member = idle.block_on(start(&place.0, 1, &members(1)));
    let mut watcher = member.watch();
    let borrowed = watcher.borrow();
    let calls = async {
        for _ in 0..3 {
            member.write_anywhere(&"a=1".to_owned(), TEST_TIMEOUT).await.unwrap();
            member.ready().await.unwrap();
        }
    };
    runtime().block_on(async { tokio::time::timeout(TEST_TIMEOUT, calls).await }).unwrap();
    drop(borrowed);
    runtime().block_on(watcher.wait_for(|progress| progress.applied.0 >= 3)).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn apply_knows_its_position_time_and_version() {
    #[derive(Default)]
    struct Last(Option<Applying>);
    impl Timed for Last {
        fn advance(&mut self, _: std::time::SystemTime) {}
        fn alarm(&self) -> Option<std::time::SystemTime> {
            None
        }
    }
    impl Application for Last {
        type Command = ();
        type Answer = ();
        fn apply(&mut self, (): ()) {
            self.0 = Applying::current();
        }
        fn save(&self, _: &mut dyn Write) -> io::Result<()> {
            Ok(())
        }
        fn load(&mut self, _: &mut dyn Read) -> io::Result<()> {
            Ok(())
        }
        fn timed(&mut self) -> Option<&mut dyn Timed> {
            Some(self)
        }
        fn service_version(&self) -> u32 {
            4
        }
        fn required_version((): &()) -> u32 {
            4
        }
    }
    let set = TestSet::start(1, Last::default).await;
    let ((), mut stream) = set.member(0).follow(|_| ()).await.unwrap();
    set.write(&()).await;
    let (applied, seen) =
        (stream.next().await.unwrap(), set.member(0).read_local(|last| last.0.unwrap()).unwrap());
    assert_eq!((seen.position, seen.time, seen.version), (applied.position, applied.time, 4));
    assert!(seen.time > std::time::UNIX_EPOCH && Applying::current().is_none());
}
