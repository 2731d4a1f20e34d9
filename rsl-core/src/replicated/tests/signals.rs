//! What a member tells its service: subscriptions, the age of a local read, leadership, and its end.

use std::sync::atomic::AtomicU64;

use super::*;
use crate::net::tls::fixture::Place;
use crate::replica::StopReason;

const AGE: Duration = Duration::from_secs(2);

fn count(texts: &Texts) -> usize {
    texts.0.len()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_cut_off_fails_its_subscribers_and_recent_reads() {
    let set = TestSet::start(3, Texts::default).await.with(|settings| settings.read_timeout(AGE)).await;
    let out = (set.leader().await + 1) % 3;
    set.write(&"a=1".to_owned()).await;
    let member = set.member(out);
    member.ready().await.unwrap();
    until(|| member.read_recent(AGE, count) == Ok(1)).await;
    let (mut subscription, (_, mut stream)) =
        (member.subscribe(None, count), member.follow(count).await.unwrap());
    assert_eq!(subscription.next().await, Ok(Update::State(1)));

    set.partition(&[(out + 1) % 3, (out + 2) % 3]);
    set.write(&"b=2".to_owned()).await;
    let answered = Instant::now();
    assert_eq!(subscription.next().await, Err(ReadError::TimedOut));
    assert_eq!(stream.next().await, Err(StreamError::TimedOut));
    assert_eq!(member.subscribe(None, count).next().await, Err(ReadError::TimedOut));
    assert_eq!(member.read_recent(answered.elapsed() / 2, count), Err(ReadError::Stale));
    assert_eq!(member.read_recent(Duration::MAX, count), Ok(1));

    set.heal();
    member.ready().await.unwrap();
    assert_eq!(stream.next().await.unwrap().command.as_deref(), Some("b=2"));
    assert!(matches!(subscription.next().await, Ok(Update::Applied(..))));
    until(|| member.read_recent(Duration::from_millis(500), count) == Ok(2)).await;
    member.shutdown().await;
    assert_eq!(member.read_recent(Duration::MAX, count), Err(ReadError::Stopped));
}

/// [V7-70]
#[tokio::test(flavor = "multi_thread")]
async fn the_empty_object_of_a_new_disk_is_no_state_of_the_set() {
    let (place, members) = (Place::new(), members(3));
    // The second start finds the files of the first, but no history.
    for _ in 0..2 {
        let alone = start(&place.0, 1, &members).await;
        assert_eq!(alone.read_local(count), Err(ReadError::Stale));
        assert_eq!(alone.read_recent(Duration::MAX, count), Err(ReadError::Stale));
        alone.shutdown().await;
    }
}

/// [V7-70]
#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_member_reads_locally_without_the_others() {
    let (place, members) = (Place::new(), members(2));
    for commands in [&[][..], &["a=1", "a=2", "a=3"]] {
        let set = [start(&place.0, 1, &members).await, start(&place.0, 2, &members).await];
        for command in commands {
            write(&set, command).await;
        }
        let state = set[0].read(count).await.unwrap();
        assert_eq!(set[0].read_local(count), Ok(state));
        // A read of the empty state needs no log entry, but only a directory that has voted has a history.
        let has_voted = || set[0].replica().status().unwrap().accepted.ballot != crate::types::Ballot::EMPTY;
        until(has_voted).await;
        for member in set {
            member.shutdown().await;
        }
        let alone = start(&place.0, 1, &members).await;
        assert_eq!(alone.read_local(count), Ok(state));
        alone.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_position_belongs_to_its_history() {
    let (place, members) = (Place::new(), members(2));
    let (old, backup) = ([start(&place.0, 1, &members[..1]).await], place.0.join("backup"));
    write(&old, "a=1").await;
    old[0].backup(&backup).await.unwrap();
    let mut subscription = old[0].subscribe(None, count);
    subscription.next().await.unwrap();
    old[0].write_many(&["b=", "c=", "d="].map(str::to_owned)).await.unwrap();
    let mut positions = Vec::new();
    for _ in 0..3 {
        let Ok(Update::Applied(applied, _)) = subscription.next().await else { panic!("a command follows") };
        positions.push((subscription.position(), applied.position.next()));
    }
    // Both a subscription's position and a plain one continue in the same history, also within a batch.
    for from in [positions[0].0, Some(positions[0].1)] {
        let Ok(Update::Applied(applied, _)) = old[0].subscribe(from, count).next().await else {
            panic!("{from:?} continues")
        };
        assert_eq!(applied.command.as_deref(), Some("c="));
    }
    old[0].shutdown().await;

    restore_backup(&backup, &place.0, members[1].id(), &members[1..]).unwrap();
    let new = [start(&place.0, 2, &members[1..]).await];
    for key in 0..30 {
        write(&new, &format!("{key}=")).await;
    }
    for (from, plain) in positions {
        assert!(new[0].watch().borrow().applied > plain.decree, "the new set has other commands there");
        assert_eq!(new[0].subscribe(from, count).next().await, Ok(Update::State(31)));
        assert!(matches!(new[0].stream(from.unwrap()).next().await, Err(StreamError::FellBehind { .. })));
    }
    new[0].shutdown().await;
}

/// Counts its commands. The test sets the pace of its work, which has no end unless the library gives it up.
#[derive(Clone, Default)]
struct Slow {
    count: u64,
    pace: Arc<Pace>,
}

#[derive(Default)]
struct Pace {
    applies_slowly: AtomicBool,
    saves_for_ever: AtomicBool,
    loads_for_ever: AtomicBool,
    /// How many slow steps there have been.
    steps: AtomicU64,
}

impl Pace {
    fn step(&self, is_slow: &AtomicBool) -> bool {
        let is_slow = is_slow.load(Ordering::SeqCst);
        if is_slow {
            self.steps.fetch_add(1, Ordering::SeqCst);
            std::thread::sleep(Duration::from_millis(20));
        }
        is_slow
    }
}

impl Application for Slow {
    type Command = u64;
    type Answer = u64;

    fn apply(&mut self, _: u64) -> u64 {
        self.pace.step(&self.pace.applies_slowly);
        self.count += 1;
        self.count
    }

    fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        into.write_all(&self.count.to_le_bytes())?;
        while self.pace.step(&self.pace.saves_for_ever) {
            into.write_all(&[0])?;
        }
        Ok(())
    }

    fn load(&mut self, from: &mut dyn Read) -> io::Result<()> {
        let mut count = [0; 8];
        from.read_exact(&mut count)?;
        self.count = u64::from_le_bytes(count);
        while self.pace.step(&self.pace.loads_for_ever) {
            assert_eq!(from.read(&mut [0])?, 0);
        }
        Ok(())
    }
}

/// Three founders that each have their own pace, and the address for a fourth member.
struct SlowSet {
    place: Place,
    members: Vec<Member>,
    paces: [Arc<Pace>; 3],
}

impl SlowSet {
    async fn new() -> (SlowSet, Vec<Replicated<Slow>>) {
        let set = SlowSet { place: Place::new(), members: members(4), paces: Default::default() };
        let running = vec![set.start(0).await, set.start(1).await, set.start(2).await];
        for member in &running {
            member.ready().await.unwrap();
        }
        (set, running)
    }

    async fn start(&self, member: usize) -> Replicated<Slow> {
        let (settings, pace) = (
            founder(&self.place.0, &(member + 1).to_string(), &self.members[..3]),
            Arc::clone(&self.paces[member]),
        );
        Replicated::start(settings.unwrap(), move || Slow { count: 0, pace: Arc::clone(&pace) })
            .await
            .unwrap()
    }

    /// Ends a member once its slow work has begun, and checks that it has every command after the next start.
    async fn end_and_restart(&self, member: usize, running: &Replicated<Slow>, count: u64) {
        let pace = &self.paces[member];
        until(|| pace.steps.load(Ordering::SeqCst) > 0).await;
        tokio::time::timeout(TEST_TIMEOUT, running.shutdown()).await.expect("the work is given up");
        assert_eq!(running.ended().await, Some(StopReason::Unloaded));
        for is_slow in [&pace.applies_slowly, &pace.saves_for_ever] {
            is_slow.store(false, Ordering::SeqCst);
        }
        let again = self.start(member).await;
        again.ready().await.unwrap();
        assert_eq!(again.read_local(|slow| slow.count).unwrap(), count);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_end_gives_up_a_backlog_within_and_after_a_batch() {
    let (set, running) = SlowSet::new().await;
    let (first, slow) = (&running[leader(&running).await], (leader(&running).await + 1) % 3);
    set.paces[slow].applies_slowly.store(true, Ordering::SeqCst);
    for _ in 0..3 {
        first.write_many(&[0; 5000]).await.unwrap();
    }
    set.end_and_restart(slow, &running[slow], 15_000).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_end_gives_up_a_save() {
    let (set, running) = SlowSet::new().await;
    let (first, slow) = (running[leader(&running).await].clone(), (leader(&running).await + 1) % 3);
    first.write(&0).await.unwrap();
    set.paces[slow].saves_for_ever.store(true, Ordering::SeqCst);
    tokio::spawn(async move { first.checkpoint().await });
    set.end_and_restart(slow, &running[slow], 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_end_gives_up_the_load_of_a_copy() {
    let (set, running) = SlowSet::new().await;
    let first = running[leader(&running).await].clone();
    first.write(&0).await.unwrap();
    first.checkpoint().await.unwrap();
    let (pace, address) =
        (Arc::new(Pace { loads_for_ever: true.into(), ..Pace::default() }), set.members[3].clone());
    let (settings, own) = (Settings::joining(&set.place.0, address.clone()), Arc::clone(&pace));
    let new = Replicated::start(settings, move || Slow { count: 0, pace: Arc::clone(&own) }).await.unwrap();
    tokio::spawn(async move { first.add_member(address).await });
    until(|| pace.steps.load(Ordering::SeqCst) > 0).await;
    tokio::time::timeout(TEST_TIMEOUT, new.shutdown()).await.expect("the load is given up");
    assert_eq!(new.ended().await, Some(StopReason::Unloaded));
    let again = Replicated::start(Settings::joining(&set.place.0, set.members[3].clone()), Slow::default)
        .await
        .unwrap();
    again.ready().await.unwrap();
    assert_eq!(again.read_local(|slow| slow.count).unwrap(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_has_the_last_write_of_its_predecessor() {
    let (set, running) = SlowSet::new().await;
    // The last entry is committed only by the next leader, which needs a second for it.
    running[leader(&running).await].write_many(&[0; 50]).await.unwrap();
    running.iter().for_each(|member| member.inner.replica.pause());
    for member in &running {
        member.inner.replica.unload();
    }
    set.paces.iter().for_each(|pace| pace.applies_slowly.store(true, Ordering::SeqCst));
    let (first, second, third) = tokio::join!(set.start(0), set.start(1), set.start(2));
    let running = [first, second, third];
    let is_told = |member: &&Replicated<Slow>| member.is_leader() || member.watch().borrow().is_leader;
    until(|| running.iter().any(|member| is_told(&member))).await;
    let told = running.iter().find(is_told).unwrap();
    // A read would wait for the batch, so the progress has to show it.
    assert_eq!(
        told.inner
            .machine
            .core
            .state_within(Duration::from_millis(100))
            .map(|state| state.application().0.count),
        Some(50)
    );
}
