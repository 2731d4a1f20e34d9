//! Writes at any member, and the stream of what was applied.

use super::*;

const SHORT: Duration = Duration::from_millis(300);

#[tokio::test(flavor = "multi_thread")]
async fn each_member_answers_its_writes_and_has_them() {
    let set = TestSet::start(3, Texts::default).await;
    for round in 1..=30 {
        let (member, id) = (set.member(round % 3), RequestId { client: 1, number: round as u64 });
        let old = member.write_once_anywhere(id, &format!("a={round}"), TEST_TIMEOUT).await.unwrap();
        assert_eq!(old, if round == 1 { String::new() } else { (round - 1).to_string() });
        assert_eq!(member.read_local(|texts| texts.0["a"].clone()).unwrap(), round.to_string());
        assert_eq!(
            set.member(0).write_once_anywhere(id, &format!("a={round}"), TEST_TIMEOUT).await.unwrap(),
            old
        );
    }
    assert!(set.member(0).inner.replica.is_pipelining(), "a new set begins with version 7");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_waits_through_an_election_or_says_what_is_known() {
    let mut set = TestSet::start(3, Texts::default).await;
    let leader = set.leader().await;
    let (other, third) = ((leader + 1) % 3, (leader + 2) % 3);
    set.member(other).write_anywhere(&"a=1".to_owned(), TEST_TIMEOUT).await.unwrap();
    // It goes to a leader that does not hear it, and then to the next one.
    set.partition(&[leader]);
    assert_eq!(set.member(other).write_anywhere(&"a=2".to_owned(), TEST_TIMEOUT).await.unwrap(), "1");
    set.stop(third).await;
    set.restart(other).await;
    let error = set.member(other).write_anywhere(&"a=3".to_owned(), SHORT).await.unwrap_err();
    assert!(matches!(error, WriteError::NotTaken) && error.is_not_executed(), "{error}");
    set.heal();
    assert_eq!(set.same_state(|texts| texts.0["a"].clone()).await, "2");
}

#[tokio::test(flavor = "multi_thread")]
async fn forwarded_writes_have_a_limit() {
    let small =
        |settings: Settings| settings.setup(|setup| setup.queue_limit(crate::replica::ByteSize::bytes(1000)));
    let mut set = TestSet::start(2, Texts::default).await.with(small).await;
    set.stop(0).await;
    let (member, long) = (set.member(1), format!("a={}", "x".repeat(600)));
    for _ in 0..2 {
        let mut first = std::pin::pin!(member.write_anywhere(&long, SHORT));
        super::late::begin(first.as_mut());
        let second = member.write_anywhere(&long, TEST_TIMEOUT).await;
        assert!(matches!(second, Err(WriteError::Busy)), "{second:?}");
        first.await.unwrap_err();
    }
}

/// [V7-61]
#[tokio::test(flavor = "multi_thread")]
async fn another_command_under_a_used_number_is_refused() {
    let (mut set, id) = (TestSet::start(1, Texts::default).await, RequestId { client: 1, number: 1 });
    let (first, other) = ("a=1".to_owned(), "a=2".to_owned());
    set.member(0).write_once_anywhere(id, &first, TEST_TIMEOUT).await.unwrap();
    for has_checkpoint in [false, true] {
        if has_checkpoint {
            set.member(0).checkpoint().await.unwrap();
        }
        set.restart(0).await;
        let member = set.member(set.leader().await);
        for refused in
            [member.write_once_anywhere(id, &other, TEST_TIMEOUT).await, member.write_once(id, &other).await]
        {
            assert!(
                matches!(&refused, Err(error @ WriteError::OtherCommand) if error.advice() == crate::replicated::Advice::Refused)
            );
        }
        assert_eq!(member.write_once(id, &first).await.unwrap(), "");
    }
}

/// A checkpoint keeps only one hash, which may also differ between two forms of such a command [V7-61].
#[tokio::test(flavor = "multi_thread")]
async fn a_used_number_gets_no_answer_where_nobody_can_tell_the_commands_apart() {
    let (mut set, id) = (TestSet::start(1, Texts::default).await, RequestId { client: 1, number: 1 });
    let [first, other] = [5, 900].map(|amount| format!(r#"{{"pay=":{amount},"urgent":false}}"#));
    set.member(0).write_once_anywhere(id, &first, TEST_TIMEOUT).await.unwrap();
    set.member(0).checkpoint().await.unwrap();
    set.restart(0).await;
    let member = set.member(set.leader().await);
    for refused in
        [member.write_once_anywhere(id, &other, TEST_TIMEOUT).await, member.write_once(id, &other).await]
    {
        assert!(matches!(refused, Err(WriteError::MaybeOtherCommand)), "{refused:?}");
        assert_eq!(refused.unwrap_err().advice(), Advice::ReadState);
    }
    assert_eq!(member.write_once(id, &first).await.unwrap(), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_has_each_command_once_until_its_reader_falls_behind() {
    let set = TestSet::start(3, Texts::default).await.with(|settings| settings.stream_memory(8 << 10)).await;
    set.write(&"a=0".to_owned()).await;
    let (before, mut stream) = set.member(1).follow(|texts| texts.0["a"].clone()).await.unwrap();
    let id = RequestId { client: 1, number: 1 };
    for command in ["a=1", "a=1"] {
        set.member(0).write_once_anywhere(id, &command.to_owned(), TEST_TIMEOUT).await.unwrap();
    }
    set.write(&"a=2".to_owned()).await;
    let first = stream.next().await.unwrap();
    let second = set.member(2).stream(first.position.next()).next().await.unwrap();
    assert_eq!(
        [Some(before), first.command, second.command.clone()],
        ["0", "a=1", "a=2"].map(|text| Some(text.to_owned()))
    );
    assert_eq!(stream.next().await, Ok(second));
    for _ in 0..20 {
        set.write(&format!("b={}", "x".repeat(1000))).await;
    }
    set.same_state(|_| ()).await;
    assert!(
        matches!(stream.next().await, Err(StreamError::FellBehind { oldest }) if oldest > first.position)
    );
}

/// The leader's lease lets it read while it hears nobody, and keeps the others from electing meanwhile.
#[tokio::test(flavor = "multi_thread")]
async fn a_lease_ends_before_another_member_leads() {
    let leased = |settings: Settings| settings.setup(|setup| setup.read_lease(Duration::from_secs(2)));
    let set = TestSet::start(3, Texts::default).await.with(leased).await;
    let has_lease = |member: &usize| set.member(*member).inner.replica.is_current();
    let mut leader = None;
    until(|| {
        leader = (0..3).find(has_lease);
        leader.is_some()
    })
    .await;
    let leader = leader.unwrap();
    set.partition(&[leader]);
    assert_ne!(set.leader().await, leader);
    assert!(!has_lease(&leader));
}
