//! The order of writes that wait for the clocks of a majority [V7-51].

use std::cell::Cell;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use super::*;

/// Answers each command with the number of commands before it. A command is the version that it needs.
#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Count(u64);

impl Application for Count {
    type Command = u64;
    type Answer = u64;

    fn apply(&mut self, _: u64) -> u64 {
        self.0 += 1;
        self.0 - 1
    }

    fn service_version(&self) -> u32 {
        1
    }

    fn required_version(command: &u64) -> u32 {
        u32::try_from(*command).unwrap()
    }

    crate::serde_state!(Count);
}

type Begun<'a> = Pin<Box<dyn Future<Output = Result<u64, WriteError>> + 'a>>;

fn poll(write: &mut Begun<'_>) -> Poll<u64> {
    write.as_mut().poll(&mut Context::from_waker(Waker::noop())).map(Result::unwrap)
}

/// Polls `write` once, as the bindings do on the caller's thread.
fn begin<'a>(write: impl Future<Output = Result<u64, WriteError>> + 'a) -> Begun<'a> {
    let mut write: Begun<'a> = Box::pin(write);
    assert!(poll(&mut write).is_pending());
    write
}

/// A set of two, and its member 0, which has started alone and so knows no other clock.
async fn without_clocks() -> (TestSet<Count>, Replicated<Count>) {
    let mut set = TestSet::start(2, Count::default).await;
    set.stop(1).await;
    set.restart(0).await;
    let member = set.member(0).clone();
    (set, member)
}

async fn let_member_0_lead(set: &mut TestSet<Count>) {
    set.restart(1).await;
    while set.leader().await != 0 {
        set.member(1).transfer_leadership().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_kind_of_write_overtakes_one_that_has_waited() {
    let (mut set, member) = without_clocks().await;
    let id = |client| RequestId { client, number: 1 };
    let keyed = |key| member.write_idempotent(key, "", TEST_TIMEOUT, &0, TEST_TIMEOUT);
    let mut writes = vec![
        begin(member.write_anywhere(&0, TEST_TIMEOUT)),
        begin(member.write_once_anywhere(id(1), &0, TEST_TIMEOUT)),
        begin(keyed("early")),
        begin(member.write_anywhere(&0, TEST_TIMEOUT)),
    ];
    let_member_0_lead(&mut set).await;
    writes.push(begin(member.write_anywhere(&0, TEST_TIMEOUT)));
    writes.push(begin(keyed("late")));
    assert_eq!(answers(writes).await, [0, 1, 2, 3, 4, 5]);

    // Only a leader takes the other kinds.
    let writes = vec![
        begin(member.write(&0)),
        begin(async { Ok(member.write_many(&[0, 0, 0]).await?[0]) }),
        begin(member.write_once(id(2), &0)),
        begin(member.write(&0)),
    ];
    assert_eq!(answers(writes.into_iter().rev().collect()).await, [11, 10, 7, 6]);
}

/// Polls the writes in turns, until all are answered.
async fn answers(mut writes: Vec<Begun<'_>>) -> Vec<u64> {
    let mut answers = vec![None; writes.len()];
    until(|| {
        for (write, answer) in writes.iter_mut().zip(&mut answers) {
            if answer.is_none()
                && let Poll::Ready(count) = poll(write)
            {
                *answer = Some(count);
            }
        }
        answers.iter().all(Option::is_some)
    })
    .await;
    answers.into_iter().flatten().collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_is_dropped_expired_or_no_longer_polled_blocks_no_other() {
    let (mut set, member) = without_clocks().await;
    let forgotten = begin(member.write_anywhere(&0, TEST_TIMEOUT));
    drop(begin(member.write_anywhere(&0, TEST_TIMEOUT)));
    let expired = member.write_anywhere(&0, Duration::from_millis(20)).await;
    assert!(matches!(expired, Err(WriteError::NotTaken)), "{expired:?}");
    let_member_0_lead(&mut set).await;
    // Dropping a future does not cancel its command.
    assert_eq!(member.write_anywhere(&0, TEST_TIMEOUT).await.unwrap(), 2);
    assert_eq!(forgotten.await.unwrap(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_costs_two_polls_for_each_write() {
    const WRITES: usize = 3000;
    let (mut set, member) = without_clocks().await;
    let (tasks, polls) = (tokio::task::LocalSet::new(), Rc::new(vec![Cell::new(0); WRITES]));
    let spawn = |index: usize| {
        let (member, polls) = (member.clone(), Rc::clone(&polls));
        tasks.spawn_local(async move {
            let mut write = std::pin::pin!(member.write_anywhere(&0, TEST_TIMEOUT));
            let counted = |context: &mut Context<'_>| {
                polls[index].set(polls[index].get() + 1);
                write.as_mut().poll(context)
            };
            std::future::poll_fn(counted).await
        })
    };
    let writes: Vec<_> = (0..WRITES).map(spawn).collect();
    let steps = async {
        until(|| polls[WRITES - 1].get() > 0).await;
        set.restart(1).await;
        for write in writes {
            write.await.unwrap().unwrap();
        }
    };
    tasks.run_until(steps).await;
    // A write is polled to begin, and for its answer.
    let total: usize = polls.iter().map(Cell::get).sum();
    assert!(total <= 2 * WRITES, "{total} polls");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_ends_every_write_in_the_line() {
    let (_set, member) = without_clocks().await;
    let write = || member.write_anywhere(&0, 10 * TEST_TIMEOUT);
    let (first, second, third, _) = tokio::join!(write(), write(), write(), member.shutdown());
    for result in [first, second, third] {
        assert!(matches!(result, Err(WriteError::Stopped)), "{result:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_that_waits_for_a_version_says_so_at_its_timeout() {
    let directory = crate::net::tls::fixture::Place::new();
    let settings = founder(&directory.0, "1", &members(3)).unwrap();
    let member = Replicated::start(settings, Count::default).await.unwrap();
    let result = member.write_anywhere(&1, Duration::from_millis(50)).await;
    assert!(matches!(result, Err(WriteError::TooEarly { needs: 1, version: 0, .. })), "{result:?}");
    member.shutdown().await;
}
