//! What a large state costs: pauses for digests, and objects in memory.

use std::sync::atomic::{AtomicU32, AtomicU64};

use parking_lot::Mutex;

use super::verdicts::findings;
use super::*;
use crate::node::Order;
use crate::node::replicated::{Alarm, Core, CoreHost};
use crate::node::{Checks, ServiceState};
use crate::replica::shared::LoopMessage;
use crate::replicated::state::Typed;
use crate::types::{self, Decree, SetId};
use crate::wire::Checked;

/// A sum with a slow digest. Each object counts its own digests.
#[derive(Default)]
struct Slow {
    sum: AtomicU64,
    digests: AtomicU32,
    fails: AtomicBool,
    /// What a digest takes beyond the usual time.
    delay: Duration,
    /// Each version has its own kind of digest.
    version: u32,
}

impl Application for Slow {
    type Command = u64;
    type Answer = ();

    fn apply(&mut self, more: u64) {
        *self.sum.get_mut() += more;
    }

    fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        self.sum.load(Ordering::SeqCst).encode(into)
    }

    fn load(&mut self, from: &mut dyn Read) -> io::Result<()> {
        let mut bytes = [0; 8];
        from.read_exact(&mut bytes).map(|()| *self.sum.get_mut() = u64::from_le_bytes(bytes))
    }

    fn state_digest(&self) -> Option<&dyn StateDigest> {
        Some(self)
    }

    fn service_version(&self) -> u32 {
        self.version
    }
}

impl StateDigest for Slow {
    fn scheme(&self) -> u32 {
        self.version
    }

    fn digest(&self) -> StoreResult<u64> {
        std::thread::sleep(Duration::from_millis(200) + self.delay);
        self.digests.fetch_add(1, Ordering::SeqCst);
        if self.fails.load(Ordering::SeqCst) {
            return Err("out of memory".into());
        }
        Ok(self.sum.load(Ordering::SeqCst))
    }
}

/// Each checkpoint needs an agreed digest [V7-65].
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_takes_a_slow_digest_only_if_the_others_need_it() {
    let mut set = TestSet::start(3, Slow::default)
        .await
        .with(|it| it.config(|config| config.election_delay(TEST_TIMEOUT / 20)))
        .await;
    let leader = set.leader().await;
    let digests_at_checkpoint = async |set: &TestSet<Slow>| {
        set.write(&1).await;
        set.member(leader).checkpoint().await.unwrap();
        set.member(leader).read_unchecked(|slow| slow.digests.load(Ordering::SeqCst))
    };
    // The first digests confirm the members' states, and show how long a digest takes.
    digests_at_checkpoint(&set).await;
    let confirmed = digests_at_checkpoint(&set).await;
    assert_eq!(digests_at_checkpoint(&set).await, confirmed);
    set.stop((leader + 1) % 3).await;
    assert!(digests_at_checkpoint(&set).await > confirmed);
}

/// [V7-65]
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_digest_has_failed_takes_the_next_one() {
    let (set, leader) = with_wrong_leader(Slow::default).await;
    let member = set.member(leader);
    member.read_unchecked(|slow| {
        slow.sum.fetch_sub(1000, Ordering::SeqCst);
        slow.fails.store(true, Ordering::SeqCst);
    });
    let has_failed = || findings(member).service.is_some_and(|report| report.failed_digest.is_some());
    member.inner.replica.ask(|done| LoopMessage::Order(Order::Check, done)).unwrap().unwrap();
    until(has_failed).await;
    member.read_unchecked(|slow| slow.fails.store(false, Ordering::SeqCst));
    set.write(&1).await;
    member.checkpoint().await.unwrap();
    until(|| !has_failed()).await;
}

/// The restart replays one digest, and needs a second one for the last write [V7-58].
#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_set_is_checked_without_the_pause_between_digests() {
    let delay = Duration::from_secs(1);
    let mut set = TestSet::start(1, move || Slow { delay, ..Slow::default() }).await;
    set.write(&1).await;
    set.member(0).checkpoint().await.unwrap();
    set.write(&1).await;
    set.restart(0).await;
    set.write(&1).await;
    let is_matched =
        || findings(set.member(0)).service.is_some_and(|report| report.checked == Some(Checked::Matched));
    tokio::time::timeout(10 * delay, until(is_matched)).await.expect("the digest has waited for the pause");
}

/// [V7-59]
#[tokio::test(flavor = "multi_thread")]
async fn a_digest_that_fails_proves_no_checkpoint() {
    let set = TestSet::start(1, || Slow { fails: true.into(), ..Slow::default() }).await;
    set.write(&1).await;
    let failure = set.member(0).checkpoint().await.unwrap_err().to_string();
    assert!(failure.contains("the digest of the state fails: out of memory"), "{failure}");
}

/// A set of three, and its leader. The leader's sum is too high by 1,000, and it has left the last digest to
/// the others.
async fn with_wrong_leader(
    create: impl Fn() -> Slow + Clone + Send + Sync + 'static,
) -> (TestSet<Slow>, usize) {
    let set = TestSet::start(3, create)
        .await
        .with(|it| it.config(|config| config.election_delay(TEST_TIMEOUT / 20)))
        .await;
    let leader = set.leader().await;
    for _ in 0..3 {
        set.write(&1).await;
        set.member(leader).checkpoint().await.unwrap();
    }
    set.member(leader).read_unchecked(|slow| slow.sum.fetch_add(1000, Ordering::SeqCst));
    (set, leader)
}

/// [V7-65]
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_is_compared_before_it_becomes_the_only_voter() {
    for is_wrong in [true, false] {
        let (set, leader) = with_wrong_leader(Slow::default).await;
        let member = set.member(leader);
        if !is_wrong {
            member.read_unchecked(|slow| slow.sum.fetch_sub(1000, Ordering::SeqCst));
        }
        let alone = vec![member.members().swap_remove(leader)];
        let is_refuted = tokio::select! {
            Ok(()) = member.set_members(alone) => false,
            () = until(|| findings(member).has_stopped) => true,
        };
        assert_eq!(is_refuted, is_wrong);
    }
}

/// Beside a newer build, a leader saves its checkpoints itself [V7-63] [V7-65].
#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_to_another_digest_does_not_save_a_wrong_leader() {
    let version = Arc::<AtomicU32>::default();
    let installed = Arc::clone(&version);
    let create = move || Slow { version: installed.load(Ordering::SeqCst), ..Slow::default() };
    let (mut set, leader) = with_wrong_leader(create).await;
    version.store(1, Ordering::SeqCst);
    set.restart((leader + 1) % 3).await;
    version.store(0, Ordering::SeqCst);
    set.write(&1).await;
    until(|| !findings(set.member(leader)).differences.is_empty()).await;
    // The call waits for as long as the two members with the earlier build differ.
    let _ = tokio::time::timeout(TEST_TIMEOUT / 20, set.member(leader).checkpoint()).await;
    set.restart(leader).await;
    set.write(&1).await;
    assert_eq!(set.member(leader).read(|slow| slow.sum.load(Ordering::SeqCst)).await, Ok(5));
}

/// A table that its constructor allocates. Each object has its own count, and all share the sum of the
/// commands.
struct Table {
    slots: Vec<u8>,
    shared: Arc<Mutex<u8>>,
}

impl Application for Table {
    type Command = u64;
    type Answer = ();

    fn apply(&mut self, more: u64) {
        self.slots[0] += 1;
        *self.shared.lock() += u8::try_from(more).unwrap();
    }

    fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        into.write_all(&self.slots)?;
        into.write_all(&[*self.shared.lock()])
    }

    fn load(&mut self, from: &mut dyn Read) -> io::Result<()> {
        assert_eq!(*self.shared.lock(), 0, "this would overwrite the state that executes");
        from.read_exact(&mut self.slots)
    }

    fn state_digest(&self) -> Option<&dyn StateDigest> {
        Some(self)
    }
}

impl StateDigest for Table {
    fn digest(&self) -> StoreResult<u64> {
        Ok(u64::from(self.slots[0]) << 8 | u64::from(*self.shared.lock()))
    }
}

/// Data that the objects share is still noticed if it fills only later [V7-59].
#[tokio::test(flavor = "multi_thread")]
async fn a_costly_first_object_ends_once_the_state_has_changed_without_it() {
    for (len, first_command, objects) in [(1 << 20, 0, 1), (1 << 20, 1, 2), (16, 0, 2)] {
        let sum = Arc::<Mutex<u8>>::default();
        let shared = Arc::downgrade(&sum);
        let create = move || Table { slots: vec![0; len], shared: shared.upgrade().unwrap() };
        let set = TestSet::start(1, create).await;
        set.write(&first_command).await;
        set.member(0).checkpoint().await.unwrap();
        assert_eq!(Arc::strong_count(&sum) - 1, objects, "{len} bytes, and {first_command} shared");
        set.write(&1).await;
        set.member(0).checkpoint().await.unwrap();
    }
}

/// The member ends before it saves or applies anything, and its next start keeps the first object [V7-59].
#[tokio::test(flavor = "multi_thread")]
async fn a_constructor_that_clears_shared_data_loses_nothing() {
    let sum = Arc::<Mutex<u8>>::default();
    let create = move || {
        *sum.lock() = 0;
        Table { slots: vec![0; 1 << 20], shared: Arc::clone(&sum) }
    };
    let mut set = TestSet::start(1, create).await;
    set.write(&0).await;
    set.member(0).checkpoint().await.unwrap();
    set.write(&5).await;
    set.member(0).checkpoint().await.unwrap_err();
    set.member(0).ended().await;
    set.restart(0).await;
    set.write(&0).await;
    set.member(0).checkpoint().await.unwrap();
    assert_eq!(set.member(0).read(|table| *table.shared.lock()).await, Ok(5));
}

struct Alone(Arc<ServiceState>);

impl CoreHost for Alone {
    fn now(&self) -> types::Instant {
        types::Instant(0)
    }

    fn seed(&self) -> u64 {
        0
    }

    fn set_identity(&self) -> Option<SetId> {
        None
    }

    fn set_alarm(&self, _: Alarm) {}

    fn service(&self) -> Arc<ServiceState> {
        Arc::clone(&self.0)
    }
}

/// It notes how many objects exist while it is loaded, and then fails if the second value is set.
struct Counted(Arc<AtomicBool>, usize);

impl Application for Counted {
    type Command = u64;
    type Answer = ();

    fn apply(&mut self, _: u64) {}

    fn save(&self, _: &mut dyn Write) -> io::Result<()> {
        Ok(())
    }

    fn load(&mut self, _: &mut dyn Read) -> io::Result<()> {
        self.1 = Arc::strong_count(&self.0) - 1;
        if self.0.load(Ordering::SeqCst) { Err(io::ErrorKind::InvalidData.into()) } else { Ok(()) }
    }
}

/// [V7-59]
#[test]
fn without_proofs_the_old_state_ends_before_a_copy_is_loaded() {
    for (proves_checkpoints, objects, after_failure) in [(true, 2, 2), (false, 1, 0)] {
        let (host, fails) = (Alone(Arc::default()), Arc::<AtomicBool>::default());
        host.0.configure(Checks { proves_checkpoints, ..Checks::default() });
        let shared = Arc::downgrade(&fails);
        let create = move || Typed(Counted(shared.upgrade().unwrap(), 0));
        let (core, mut saved) = (Core::new(create(), Some(Box::new(create)), 0), Vec::new());
        core.save(&mut saved).unwrap();
        let load = || core.load(Some((&mut &saved[..], Decree(1))), 1, &host);
        load().unwrap();
        assert_eq!(core.state().application().0.1, objects);
        fails.store(true, Ordering::SeqCst);
        load().unwrap_err();
        assert_eq!(core.state().application().0.1, after_failure, "no partial state stays");
    }
}

/// It calls a function when it is dropped.
#[derive(Default)]
struct Freed(Option<Box<dyn FnOnce() + Send + Sync>>);

impl Drop for Freed {
    fn drop(&mut self) {
        if let Some(on_drop) = self.0.take() {
            on_drop();
        }
    }
}

impl Application for Freed {
    type Command = u64;
    type Answer = ();

    fn apply(&mut self, _: u64) {}

    fn save(&self, _: &mut dyn Write) -> io::Result<()> {
        Ok(())
    }

    fn load(&mut self, _: &mut dyn Read) -> io::Result<()> {
        Ok(())
    }
}

/// [V7-59]
#[test]
fn reads_do_not_wait_while_a_replaced_state_is_freed() {
    let host = Alone(Arc::default());
    host.0.configure(Checks { proves_checkpoints: true, ..Checks::default() });
    let ((freeing, is_freeing), (read, has_read)) = (std::sync::mpsc::channel(), std::sync::mpsc::channel());
    let has_read = Mutex::new(has_read);
    let on_drop = move || {
        freeing.send(()).unwrap();
        has_read.lock().recv_timeout(TEST_TIMEOUT).expect("the read has waited");
    };
    let first = Typed(Freed(Some(Box::new(on_drop))));
    let (core, mut saved) = (Core::new(first, Some(Box::new(|| Typed(Freed::default()))), 0), Vec::new());
    core.save(&mut saved).unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| core.load(Some((&mut &saved[..], Decree(1))), 1, &host).unwrap());
        is_freeing.recv_timeout(TEST_TIMEOUT).unwrap();
        assert_eq!(core.state().decree(), Decree(1));
        read.send(()).unwrap();
    });
}

/// Its save yields a digest, which is wrong while the sum is odd.
#[derive(Default)]
struct Yielding(Slow);

impl Application for Yielding {
    type Command = u64;
    type Answer = ();

    fn apply(&mut self, more: u64) {
        self.0.apply(more);
    }

    fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        self.0.save(into)
    }

    fn save_with_digest(&self, into: &mut dyn Write) -> io::Result<Option<u64>> {
        self.save(into).map(|()| Some(self.0.sum.load(Ordering::SeqCst) & !1))
    }

    fn load(&mut self, from: &mut dyn Read) -> io::Result<()> {
        self.0.load(from)
    }

    fn state_digest(&self) -> Option<&dyn StateDigest> {
        self.0.state_digest()
    }
}

/// The pause for a checkpoint then needs no further walk through the state [V7-59].
#[tokio::test(flavor = "multi_thread")]
async fn the_proof_uses_the_digest_that_the_save_yields() {
    let set = TestSet::start(1, Yielding::default).await;
    for more in [2, 4] {
        set.write(&more).await;
        set.member(0).checkpoint().await.unwrap();
    }
    set.write(&1).await;
    let error = set.member(0).checkpoint().await.unwrap_err();
    assert!(error.to_string().contains("has another digest"), "{error}");
}
