//! Many writes at once: their order, their limit, and their stream.

use std::cell::Cell;
use std::task::{Context, Poll, Waker};

use super::*;
use crate::engine::{Command, Event, Request, RequestToken};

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
    // Like one long command, they may exceed the limit of an empty queue, but no further than that can.
    let refused = set.member(leader).write_many(&commands(vec!["x".repeat(600_000); 2])).await;
    assert!(
        matches!(&refused, Err(WriteError::Invalid(why)) if why.to_string().contains("queue_limit")),
        "{refused:?}"
    );
    assert_eq!(set.member(leader).write_many(&commands(0..100)).await.unwrap()[0], "");
    set.stop(1 - leader).await;
    let (member, few, more) = (set.member(leader), commands(0..10), commands(0..10));
    let (first, second) = tokio::join!(biased; member.write_many(&few), member.write_many(&more));
    assert!(matches!(first, Err(WriteError::Unknown(_))), "{first:?}");
    assert!(matches!(second, Err(WriteError::Busy)), "{second:?}");
}

/// The member hears no other one, so a write with a key has to wait for the clocks.
#[tokio::test(flavor = "multi_thread")]
async fn writes_that_wait_for_the_clocks_count_against_the_queue_limit() {
    let directory = crate::net::tls::fixture::Place::new();
    let settings = founder(&directory.0, "1", &members(3)).unwrap();
    let settings = settings.setup(|setup| setup.queue_limit(crate::replica::ByteSize::bytes(1000)));
    let (member, command) = (Replicated::start(settings, Texts::default).await.unwrap(), "a=".repeat(150));
    let offer = || Box::pin(member.write_idempotent("key", "", TEST_TIMEOUT, &command, TEST_TIMEOUT));
    let context = &mut Context::from_waker(Waker::noop());
    let mut calls = [offer(), offer(), offer()];
    let polled = calls.each_mut().map(|call| call.as_mut().poll(context));
    assert!(
        matches!(polled, [Poll::Pending, Poll::Pending, Poll::Ready(Err(WriteError::Busy))]),
        "{polled:?}"
    );
    assert!(matches!(member.write_anywhere(&command, TEST_TIMEOUT).await, Err(WriteError::Busy)));
    let early_check = crate::replicated::bindings::admit_write(&member, [400]);
    assert!(matches!(early_check, Err(WriteError::Busy)), "{early_check:?}");
    // The commands of dropped calls still wait.
    drop(calls);
    assert!(matches!(offer().await, Err(WriteError::Busy)));
    assert_eq!(member.inner.replica.shared().counters.totals().busy_writes, 4);
    member.shutdown().await;
}

/// The C ABI begins a new stream for each portion.
#[tokio::test(flavor = "multi_thread")]
async fn a_stream_that_begins_inside_a_long_batch_decodes_little_ahead() {
    thread_local!(static DECODED: Cell<u64> = const { Cell::new(0) });
    struct Number(u64);
    impl Codec for Number {
        fn encode(&self, into: &mut dyn Write) -> io::Result<()> {
            self.0.to_string().encode(into)
        }

        fn decode(bytes: &[u8]) -> io::Result<Number> {
            DECODED.set(DECODED.get() + 1);
            String::decode(bytes)?.parse().map(Number).map_err(io::Error::other)
        }
    }
    struct Sink;
    impl Application for Sink {
        type Command = Number;
        type Answer = ();

        fn apply(&mut self, _: Number) {}

        fn save(&self, _: &mut dyn Write) -> io::Result<()> {
            Ok(())
        }

        fn load(&mut self, _: &mut dyn Read) -> io::Result<()> {
            Ok(())
        }
    }
    const COUNT: u64 = 10_240;
    let set = TestSet::start(1, || Sink).await;
    let member = set.member(set.leader().await);
    let ((), mut stream) = member.follow(|_| ()).await.unwrap();
    // Writes would wait for credit, and be split into several batches.
    let request = |number| Request {
        payload: encode(Kind::Command, None, &Number(number), u64::MAX, false).unwrap(),
        token: RequestToken::OTHER,
        exclusive: false,
        last_decree: false,
    };
    let batch = Command::Replicate((0..COUNT).map(request).collect());
    member.inner.replica.shared().mailbox.event(Event::Command(batch));
    DECODED.set(0);
    let mut last = Position::default();
    for number in 0..COUNT {
        if number % 500 == 0 {
            stream = member.stream(stream.position());
        }
        let applied = stream.next().await.unwrap();
        assert_eq!(applied.command.unwrap().0, number);
        last = applied.position;
    }
    assert!(last.index > 5000 && DECODED.get() < 2 * COUNT, "{last}, {} decoded", DECODED.get());
    member.write(&Number(7)).await.unwrap();
    for from in [last.next(), Position { index: u32::MAX, ..last }] {
        assert_eq!(member.stream(from).next().await.unwrap().command.unwrap().0, 7);
    }
}
