//! Futures that are polled long after they could have continued.

use std::pin::{Pin, pin};
use std::task::{Context, Waker};

use super::*;
use crate::net::tls::fixture::Place;

const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Polls a call once, so that it begins. The replica's threads can answer within that poll, so something must
/// keep the call from ending.
pub(super) fn begin(call: Pin<&mut impl Future>) {
    assert!(call.poll(&mut Context::from_waker(Waker::noop())).is_pending());
}

/// Counts commands, slowly: a read can look at it during a replay.
#[derive(Default)]
struct SlowCount(u64);

impl Application for SlowCount {
    type Command = u64;
    type Answer = ();

    fn apply(&mut self, _: u64) {
        std::thread::sleep(Duration::from_millis(20));
        self.0 += 1;
    }

    fn save(&self, _: &mut dyn Write) -> io::Result<()> {
        unreachable!("no checkpoint is due")
    }

    fn load(&mut self, _: &mut dyn Read) -> io::Result<()> {
        Ok(())
    }
}

async fn three<A: Application + Default>(directory: &Path, steps_down_in_place: bool) -> Vec<Replicated<A>> {
    let (members, mut set) = (members(3), Vec::new());
    for id in ["1", "2", "3"] {
        let mut settings = founder(directory, id, &members).unwrap();
        if !steps_down_in_place {
            settings = settings.setup(|setup| setup.step_down_in_place(false));
        }
        set.push(Replicated::start(settings, A::default).await.unwrap());
    }
    for member in &set {
        member.ready().await.unwrap();
    }
    set
}

/// A read has its answer from the replica, which then restarts in place. The read does not see the replay.
#[tokio::test]
async fn a_read_sees_no_state_of_a_later_run() {
    let directory = Place::new();
    let set = three::<SlowCount>(&directory.0, false).await;
    // These writes outlast an election, and after them no founder stands against the primary [V7-57].
    for number in 1..=20 {
        set[0].write_once_anywhere(RequestId { client: 1, number }, &1, TEST_TIMEOUT).await.unwrap();
    }
    let primary = &set[leader(&set).await];
    let mut progress = primary.watch();
    let run = progress.borrow().run;
    let (mut read, mut ready) = (pin!(primary.read(|count| count.0)), pin!(primary.ready()));
    // The pause keeps the answers back until both calls have begun.
    primary.inner.replica.pause();
    begin(read.as_mut());
    begin(ready.as_mut());
    primary.inner.replica.resume();
    primary.ready().await.unwrap();
    // Only a leader that hands over restarts. After a stall, an election can depose it first.
    let mut wait = test_support::Wait::begin();
    while progress.borrow().run == run {
        tokio::time::sleep(wait.next_pause("no restart in place")).await;
        let leads = primary.transfer_leadership_to(primary.inner.replica.node().id).await;
        if leads && progress.borrow().run == run {
            primary.transfer_leadership().await;
            let restart = progress.wait_for(|progress| progress.run != run);
            drop(tokio::time::timeout(Duration::from_secs(5), restart).await);
        }
    }
    assert_eq!(primary.members().len(), 3);
    let after_ready = async { ready.await.and_then(|()| primary.read_local(|count| count.0)) };
    assert_eq!(tokio::join!(read, after_ready), (Ok(20), Ok(20)));
    set.iter().for_each(|member| member.replica().unload());
}

/// A leader that hands over keeps its state. The call ends although the member leads again when it is
/// polled [HARD-321].
#[tokio::test]
async fn a_handover_reloads_nothing() {
    let directory = Place::new();
    let set = three::<Texts>(&directory.0, true).await;
    write(&set, "a=1").await;
    let primary = &set[leader(&set).await];
    let run = primary.watch().borrow().run;
    let mut handover = pin!(primary.transfer_leadership());
    let is_done = handover.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready();
    primary.watch().wait_for(|progress| !progress.is_leader).await.unwrap();
    write(&set, "a=2").await;
    assert_eq!(primary.read(|texts| texts.0["a"].clone()).await.unwrap(), "2");
    while !primary.watch().borrow().is_leader {
        primary.replica().attempt_promotion();
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    if !is_done {
        tokio::time::timeout(TEST_TIMEOUT, handover).await.unwrap();
    }
    assert_eq!(primary.watch().borrow().run, run);
    set.iter().for_each(|member| member.replica().unload());
}

/// A wait for a checkpoint ends with the leadership that has asked for it, whatever the role is when it is
/// polled.
#[tokio::test]
async fn a_checkpoint_is_not_awaited_in_a_later_term() {
    use crate::node::{Host as _, Notification};
    let machine = machine::Machine::new(Texts::default(), None, 0);
    machine.notify(Notification::Status(true));
    let mut checkpoint = pin!(machine.checkpoint_of(crate::types::Decree(5), machine.core.term()));
    begin(checkpoint.as_mut());
    machine.notify(Notification::Status(false));
    machine.notify(Notification::Status(true));
    assert_eq!(tokio::time::timeout(TEST_TIMEOUT, checkpoint).await, Ok(None));
}

/// `add_member` waits for a checkpoint. It does not undo a change that was made meanwhile.
#[tokio::test]
async fn a_late_change_undoes_no_other() {
    let directory = Place::new();
    let all = members(3);
    let mut set = vec![start(&directory.0, 1, &all[..1]).await];
    for own in &all[1..] {
        set.push(
            Replicated::start(Settings::joining(&directory.0, own.clone()), Texts::default).await.unwrap(),
        );
    }
    write(&set, "a=1").await;
    let mut late = pin!(set[0].add_member(all[2].clone()));
    begin(late.as_mut());
    set[0].add_member(all[1].clone()).await.unwrap();
    while !set[0].is_leader() {
        set[0].replica().attempt_promotion();
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    late.await.unwrap();
    // Either change may take effect first.
    let mut now = set[0].members();
    now.sort_by_key(|member| member.node.id);
    assert_eq!(now, all);
    set.iter().for_each(|member| member.replica().unload());
}
