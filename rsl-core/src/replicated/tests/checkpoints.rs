//! Checkpoints that stop nothing, or one member only.

use std::sync::atomic::AtomicUsize;

use parking_lot::RwLock;

use super::*;

/// Saves wait while somebody holds the gate.
#[derive(Default)]
struct Saves {
    gate: RwLock<()>,
    begun: AtomicUsize,
}

impl Saves {
    fn save(&self, texts: &Texts, into: &mut dyn Write) -> io::Result<()> {
        // The library also saves an empty object, to see that the objects share nothing.
        if !texts.0.is_empty() {
            self.begun.fetch_add(1, Ordering::SeqCst);
            drop(self.gate.read());
        }
        texts.save(into)
    }
}

struct Slow {
    texts: Texts,
    saves: Arc<Saves>,
    has_snapshot: bool,
}

impl Application for Slow {
    type Command = String;
    type Answer = String;

    fn apply(&mut self, command: String) -> String {
        self.texts.apply(command)
    }

    fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        self.saves.save(&self.texts, into)
    }

    fn load(&mut self, from: &mut dyn Read) -> io::Result<()> {
        self.texts.load(from)
    }

    fn snapshot(&self) -> Option<Snapshot> {
        let (texts, saves) = (self.texts.clone(), Arc::clone(&self.saves));
        self.has_snapshot.then(|| Box::new(move |into: &mut dyn Write| saves.save(&texts, into)) as _)
    }
}

/// While one save hangs, the set loses its leader and continues.
#[expect(clippy::await_holding_lock, reason = "only threads of the replicas wait for it")]
async fn fail_over_during_a_save(has_snapshot: bool) {
    let saves = Arc::<Saves>::default();
    let shared = Arc::clone(&saves);
    let mut set =
        TestSet::start(3, move || Slow { texts: Texts::default(), saves: Arc::clone(&shared), has_snapshot })
            .await;
    let (gate, leader) = (saves.gate.write(), set.leader().await);
    set.write(&"a=1".to_owned()).await;
    tokio::select! {
        taken = set.member(leader).checkpoint() => panic!("{taken:?}"),
        () = until(|| saves.begun.load(Ordering::SeqCst) > 0) => {}
    }
    set.write(&"a=2".to_owned()).await;
    let value = |slow: &Slow| slow.texts.0.get("a").cloned().unwrap_or_default();
    let current =
        || (0..3).filter(|member| set.member(*member).read_local(value).as_deref() == Ok("2")).count();
    until(|| current() >= if has_snapshot { 3 } else { 2 }).await;
    assert_eq!(saves.begun.load(Ordering::SeqCst), 1);
    set.stop(leader).await;
    assert_eq!(set.write(&"a=3".to_owned()).await, "2");
    drop(gate);
    set.member(set.leader().await).checkpoint().await.unwrap();
    set.restart((leader + 1) % 3).await;
    assert_eq!(set.same_state(value).await, "3");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_stops_nobody() {
    fail_over_during_a_save(true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_snapshot_one_member_saves_at_a_time() {
    fail_over_during_a_save(false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_for_a_checkpoint_ends_with_the_error_of_save() {
    struct Unsaved(bool);
    impl Application for Unsaved {
        type Command = ();
        type Answer = ();

        fn apply(&mut self, (): ()) {}

        fn save(&self, _: &mut dyn Write) -> io::Result<()> {
            Err(io::Error::other("no such luck"))
        }

        fn load(&mut self, _: &mut dyn Read) -> io::Result<()> {
            Ok(())
        }

        fn snapshot(&self) -> Option<Snapshot> {
            self.0.then(|| Box::new(|into: &mut dyn Write| Unsaved(false).save(into)) as Snapshot)
        }
    }
    for (count, has_snapshots) in [(1, false), (3, false), (3, true)] {
        let set = TestSet::start(count, move || Unsaved(has_snapshots)).await;
        let failure =
            set.member(set.leader().await).backup(set.directory(0).join("backup")).await.unwrap_err();
        assert!(failure.to_string().contains("`save` fails: no such luck"), "{failure}");
    }
}

/// A supervisor would otherwise restart the source in the middle of the transfer.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_sends_its_state_without_a_snapshot_does_not_hang() {
    let set = TestSet::start(3, Texts::default).await;
    let leader = set.leader().await;
    let source = set.member((leader + 1) % 3).clone();
    source.write_anywhere(&"a=1".to_owned(), TEST_TIMEOUT).await.unwrap();
    let shared = source.inner.replica.current_run();
    assert!(shared.config.watch_execution);

    // An application that hangs keeps this lock, and a sender that waits for it must not excuse that.
    let hanging = shared.callbacks.exclusive();
    let (sending, is_sending) = std::sync::mpsc::channel();
    let (end, is_ended) = std::sync::mpsc::channel::<()>();
    let transfer = std::thread::spawn(move || {
        let shared = source.inner.replica.current_run();
        let recipient = crate::node::Recipient::UncheckedBackup;
        let _state = shared.executor(&*source.inner.machine).whole_state(recipient).unwrap();
        sending.send(()).unwrap();
        is_ended.recv().unwrap();
    });
    test_support::until(|| shared.stored.is_sending());
    assert!(!shared.stored.is_paused_by_sender());
    drop(hanging);
    is_sending.recv().unwrap();
    set.member(leader).write_anywhere(&"a=2".to_owned(), TEST_TIMEOUT).await.unwrap();
    until(|| {
        // The loop measures the lag only when somebody asks for the metrics.
        shared.runtime.resources.replicas.read_within(Duration::from_secs(1));
        *shared.execution_lag.lock() > Duration::from_millis(100)
    })
    .await;
    let stalled_for = crate::replica::shared::Reading::at_once(&shared).execution_stalled_for;
    end.send(()).unwrap();
    transfer.join().unwrap();
    assert_eq!(stalled_for, Duration::ZERO);
}
