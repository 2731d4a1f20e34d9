//! Many writes in one call.

use super::*;

fn commands(values: impl IntoIterator<Item = impl std::fmt::Display>) -> Vec<String> {
    values.into_iter().map(|value| format!("a={value}")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn many_commands_are_applied_and_answered_in_order() {
    let set = TestSet::start(3, Texts::default).await;
    let leader = set.leader().await;
    let answers = set.member(leader).write_many(&commands(1..=1000)).await.unwrap();
    assert_eq!(commands(&answers[1..]), commands(1..1000));
    assert!(set.member(leader).write_many(&[]).await.unwrap().is_empty());
    let refused = set.member((leader + 1) % 3).write_many(&commands([0])).await;
    assert!(matches!(refused, Err(WriteError::NotLeader(_))), "{refused:?}");
    assert_eq!(set.same_state(|texts| texts.0["a"].clone()).await, "1000");
}

#[tokio::test(flavor = "multi_thread")]
async fn many_commands_are_refused_together() {
    use crate::replica::ByteSize;
    let small = |settings: Settings| {
        let settings = settings.config(|config| config.max_message_size(ByteSize::bytes(1 << 20)));
        settings.setup(|setup| setup.queue_limit(ByteSize::bytes(1000)))
    };
    let mut set = TestSet::start(2, Texts::default).await.with(small).await;
    let leader = set.leader().await;
    let refused = set.member(leader).write_many(&commands(["1", &"x".repeat(2 << 20)])).await;
    assert!(matches!(refused, Err(WriteError::Invalid(_))), "{refused:?}");
    // Like one long command, they may exceed the limit of an empty queue.
    assert_eq!(set.member(leader).write_many(&commands(0..100)).await.unwrap()[0], "");
    set.stop(1 - leader).await;
    let (member, few, more) = (set.member(leader), commands(0..10), commands(0..10));
    let (first, second) = tokio::join!(biased; member.write_many(&few), member.write_many(&more));
    assert!(matches!(first, Err(WriteError::Unknown(_))), "{first:?}");
    assert!(matches!(second, Err(WriteError::Busy)), "{second:?}");
}
