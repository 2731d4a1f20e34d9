//! `write_idempotent`, whose caller says which requests are the same.

use super::*;
use crate::engine::Prng;
use crate::net::tls::fixture::Place;

const HOUR: Duration = Duration::from_secs(3600);

/// Most of these differ from another one only in what a comparison of commands ignores.
const REQUESTS: [&str; 10] = [
    "",
    "\0",
    r#"{"amount":5}"#,
    r#"{"amount":5} "#,
    r#"{"amount":5,"fee":0}"#,
    r#"{"fee":0,"amount":5}"#,
    r#"{"amount":900,"fee":0}"#,
    r#"{"amount":5,"to":"bob"}"#,
    r#"["ann","bob"]"#,
    r#"["bob","ann"]"#,
];

async fn send<A: Replicable<Command = String>>(
    member: &Replicated<A>,
    key: &str,
    request: &str,
    command: &str,
) -> Result<A::Answer, WriteError> {
    member.write_idempotent(key, request, HOUR, &command.to_owned(), TEST_TIMEOUT).await
}

/// Writes at random members of three, which know the keys from their own execution, a restart, a checkpoint
/// or a copy. A true retry always gets the first answer, and another request never does.
pub(super) async fn check_random_requests<A>(mut set: TestSet<A>, seed: u64)
where
    A: Replicable<Command = String, Answer: PartialEq + std::fmt::Debug>,
{
    let mut random = Prng::new(seed);
    let mut below = |bound: usize| usize::try_from(random.below(bound as u64)).unwrap();
    let mut first_uses: Vec<(&str, String, A::Answer)> = Vec::new();
    for step in 0..240 {
        if step == 120 {
            while set.member(set.leader().await).checkpoint().await.is_err() {}
        }
        if step == 60 || step == 130 {
            let follower = (set.leader().await + 1) % 3;
            set.stop(follower).await;
            set.restart(follower).await;
        } else if step == 180 {
            let follower = (set.leader().await + 2) % 3;
            set.wipe(follower).await;
            // A member refuses writes while it copies a state.
            set.member(follower).ready().await.unwrap();
        }
        let member = set.member(below(3));
        let any_request = REQUESTS[below(REQUESTS.len())];
        let new_command = format!("id={step}");
        if step % 8 == 0 {
            let answer = send(member, &first_uses.len().to_string(), any_request, &new_command).await;
            first_uses.push((any_request, new_command, answer.unwrap()));
            continue;
        }
        let key = below(first_uses.len());
        let (first_request, first_command, first_answer) = &first_uses[key];
        let request = [*first_request, any_request][below(2)];
        let command = [first_command, &new_command][below(2)];
        match send(member, &key.to_string(), request, command).await {
            Ok(answer) => assert_eq!((request, &answer), (*first_request, first_answer), "step {step}"),
            Err(WriteError::OtherCommand) => assert_ne!(request, *first_request, "step {step}"),
            Err(error) => panic!("step {step}: {error}"),
        }
    }
}

/// [V7-62]
#[tokio::test(flavor = "multi_thread")]
async fn every_member_knows_exactly_which_request_is_a_retry() {
    check_random_requests(TestSet::start(3, Texts::default).await, 1).await;
}

/// [V7-62]
#[tokio::test(flavor = "multi_thread")]
async fn the_first_key_of_a_set_needs_only_a_majority() {
    let place = Place::new();
    let all = members(3);
    let found = async |id| {
        let settings = founder(&place.0, id, &all).unwrap();
        Replicated::start(settings.setup(|setup| setup.wait_for_all_founders(false)), Texts::default)
            .await
            .unwrap()
    };
    let set = [found("1").await, found("2").await];
    write(&set, "a=0").await;
    assert_eq!(send(&set[0], "k", "first", "a=1").await.unwrap(), "0");

    let never_heard = found("3").await;
    assert_eq!(send(&never_heard, "k", "first", "a=2").await.unwrap(), "0");
}

/// [V7-62] [DEC-16]
#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_little_memory_refuses_new_keys_and_drops_no_answer() {
    let (place, members) = (Place::new(), members(1));
    let roomy = start(&place.0, 1, &members).await;
    let long = "x".repeat(10_000);
    write(std::slice::from_ref(&roomy), &format!("a={long}")).await;
    for key in 0..20 {
        assert_eq!(send(&roomy, &key.to_string(), "", &format!("a={long}")).await.unwrap(), long);
    }
    roomy.shutdown().await;

    let mut settings = founder(&place.0, "1", &members).unwrap();
    settings.setup.config.key_share = Some(50_000);
    let small = Replicated::start(settings, Texts::default).await.unwrap();
    small.ready().await.unwrap();
    assert!(matches!(send(&small, "new", "", "a=1").await, Err(WriteError::KeysFull)));
    for key in 0..20 {
        assert_eq!(send(&small, &key.to_string(), "", "a=2").await.unwrap(), long);
    }
    assert_eq!(write(&[small], "a=3").await, long);
}

/// [V7-62] [DEC-16]
#[tokio::test(flavor = "multi_thread")]
async fn a_burst_of_keys_stays_near_the_share() {
    let (place, long) = (Place::new(), "x".repeat(10_000));
    let mut settings = founder(&place.0, "1", &members(1)).unwrap();
    (settings.setup.config.key_share, settings.setup.config.memory_for_writes) =
        (Some(100_000), Some(200_000));
    let member = Replicated::start(settings, Texts::default).await.unwrap();
    for key in 0..200 {
        write(std::slice::from_ref(&member), &format!("{key}={long}")).await;
    }
    let mut burst = tokio::task::JoinSet::new();
    for key in 0..200 {
        let member = member.clone();
        burst.spawn(async move { send(&member, &key.to_string(), "", &format!("{key}=")).await });
    }
    let results = burst.join_all().await;
    let stored = results.iter().flatten().count();
    assert!((1..=17).contains(&stored), "{stored} answers of 10 kB");
    let mut errors = results.iter().filter_map(|result| result.as_ref().err());
    assert!(errors.all(|error| matches!(error, WriteError::Busy | WriteError::KeysFull)));
}

/// Starts a member on a copy of a kept directory.
async fn open_kept(name: &str, place: &Place) -> Replicated<Texts> {
    let kept = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/directories").join(name);
    std::fs::create_dir(place.0.join("1")).unwrap();
    for file in kept.read_dir().unwrap().map(Result::unwrap) {
        std::fs::copy(file.path(), place.0.join("1").join(file.file_name())).unwrap();
    }
    start(&place.0, 1, &members(1)).await
}

async fn send_without_request(
    member: &Replicated<Texts>,
    key: &str,
    command: &str,
) -> Result<String, WriteError> {
    let key = bindings::key(member, key.as_bytes(), HOUR).unwrap();
    bindings::write_keyed(member, key, &command.to_owned(), TEST_TIMEOUT).await
}

/// [V7-62]
#[tokio::test(flavor = "multi_thread")]
async fn kept_command_checksums_open() {
    let place = Place::new();
    let member = open_kept("command-checksums", &place).await;
    for (key, command, answer) in [("saved", r#"["a=2"]"#, r#"1"]"#), ("logged", r#"["a=3"]"#, r#"2"]"#)] {
        assert_eq!(send(&member, key, "first", r#"["a=9"]"#).await.unwrap(), answer);
        assert!(matches!(send(&member, key, "second", command).await, Err(WriteError::OtherCommand)));
        assert_eq!(send_without_request(&member, key, command).await.unwrap(), answer);
        let other = send_without_request(&member, key, r#"["a=9"]"#).await;
        assert!(matches!(other, Err(WriteError::OtherCommand)));
    }
    assert_eq!(member.read(|texts| texts.0[r#"["a"#].clone()).await.unwrap(), r#"3"]"#);
}

#[tokio::test(flavor = "multi_thread")]
async fn kept_request_hashes_open() {
    let place = Place::new();
    let member = open_kept("request-hashes", &place).await;
    for (key, command, answer) in [("saved", "a=2", "1"), ("logged", "a=3", "2")] {
        assert_eq!(send(&member, key, "first", "a=9").await.unwrap(), answer);
        let error = send(&member, key, "second", command).await.unwrap_err();
        assert!(error.to_string().contains("first command stands") && error.advice() == Advice::Refused);
        assert_eq!(send_without_request(&member, key, command).await.unwrap(), answer);
    }
    assert_eq!(send(&member, "plain", "any", "a=1").await.unwrap(), "0");
    assert!(matches!(send(&member, "plain", "any", "a=9").await, Err(WriteError::OtherCommand)));
    assert_eq!(member.read(|texts| texts.0["a"].clone()).await.unwrap(), "3");
}

/// With thousands of open writes, cache misses in their futures cost more than the protocol.
#[test]
fn the_futures_of_writes_are_small() {
    fn size<F>(_: impl FnOnce(&'static Replicated<Texts>, &'static String) -> F) -> usize {
        size_of::<F>()
    }
    let plain = size(|member, command| member.write(command));
    let keyed = size(|member, command| member.write_idempotent("key", "request", HOUR, command, HOUR));
    assert!(plain <= 128 && keyed <= 400, "{plain} and {keyed} bytes");
}
