//! A local read blocks on the state's lock, which a busy member takes for one batch after the other.

use std::sync::atomic::{AtomicBool, Ordering};

use super::*;

static IS_APPLYING: AtomicBool = AtomicBool::new(false);
static MAY_CONTINUE: AtomicBool = AtomicBool::new(false);

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Count(u32);

impl Application for Count {
    type Command = ();
    type Answer = ();

    fn apply(&mut self, (): ()) {
        IS_APPLYING.store(true, Ordering::SeqCst);
        test_support::until(|| MAY_CONTINUE.load(Ordering::SeqCst));
        self.0 += 1;
    }

    crate::serde_state!(Count);
}

#[tokio::test]
async fn a_local_read_waits_for_one_batch_and_not_for_the_backlog() {
    // All new threads inherit this. On a processor of its own, the read could win the race for the lock.
    assert!(core_affinity::set_for_current(core_affinity::get_core_ids().unwrap()[0]));
    let set = TestSet::start(1, Count::default).await;
    let member = set.member(set.leader().await);
    let mut writes = tokio::task::JoinSet::new();
    for count in 1..=10 {
        let writer = member.clone();
        writes.spawn(async move { writer.write(&()).await.unwrap() });
        until(|| IS_APPLYING.load(Ordering::SeqCst)).await;
        // Each write is to get a log entry of its own.
        until(|| member.inner.replica.shared().progress.pending() >= count).await;
    }
    let reader = member.clone();
    let thread = std::thread::Builder::new().name("local read".to_owned());
    let read = thread.spawn(move || reader.read_local(|count| count.0)).unwrap();
    until(|| test_support::sleeps("local read")).await;
    MAY_CONTINUE.store(true, Ordering::SeqCst);
    writes.join_all().await;
    assert_eq!(read.join().unwrap(), Ok(1));
}
