//! A replica as a guest in the runtime of its service.

use std::sync::atomic::AtomicUsize;

use parking_lot::{Condvar, Mutex};

use super::*;
use crate::net::tls::fixture::Place;

/// Counts its commands. One of `true` stays in `apply` until the gate opens.
#[derive(Clone, Default)]
struct Gated {
    count: u64,
    /// Whether a command waits, and whether the gate is open.
    gate: Arc<(Mutex<(bool, bool)>, Condvar)>,
}

impl Application for Gated {
    type Command = Option<()>;
    type Answer = u64;

    fn apply(&mut self, waits: Option<()>) -> u64 {
        if waits.is_some() {
            let mut gate = self.gate.0.lock();
            gate.0 = true;
            self.gate.1.wait_while_for(&mut gate, |gate| !gate.1, TEST_TIMEOUT);
            assert!(gate.1, "the runtime is blocked, so nobody opens the gate");
        }
        self.count += 1;
        self.count
    }

    fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        self.count.encode(into)
    }

    fn load(&mut self, from: &mut dyn Read) -> io::Result<()> {
        let mut bytes = [0; 8];
        from.read_exact(&mut bytes).map(|()| self.count = u64::from_le_bytes(bytes))
    }
}

/// The runtime has one thread.
#[tokio::test]
async fn a_read_waits_for_a_batch_without_its_thread() {
    let (place, empty) = (Place::new(), Gated::default());
    let gate = Arc::clone(&empty.gate);
    let settings = founder(&place.0, "1", &members(1)).unwrap();
    let member = Replicated::start(settings, move || empty.clone()).await.unwrap();
    member.write_anywhere(&None, TEST_TIMEOUT).await.unwrap();
    // The read has its confirmation before the batch begins, and is polled only during that. A read whose
    // confirmation arrives during its first poll is over too early for that.
    let mut read = loop {
        let mut read = Box::pin(member.read(|state| state.count));
        if std::future::poll_fn(|context| std::task::Poll::Ready(read.as_mut().poll(context)))
            .await
            .is_pending()
        {
            break read;
        }
    };
    member.ready().await.unwrap();
    let open = async {
        until(|| gate.0.lock().0).await;
        let early = tokio::time::timeout(Duration::from_millis(50), read.as_mut()).await;
        gate.0.lock().1 = true;
        gate.1.notify_all();
        early
    };
    let (written, early) = tokio::join!(member.write(&Some(())), open);
    assert!(early.is_err());
    assert_eq!((written.unwrap(), read.await), (2, Ok(2)));
    member.shutdown().await;
}

#[tokio::test]
async fn a_start_that_is_given_up_leaves_no_replica() {
    let (place, members, alive) = (Place::new(), members(1), Arc::new(()));
    let (settings, held) = (founder(&place.0, "1", &members).unwrap(), Arc::clone(&alive));
    let (go, wait) = std::sync::mpsc::channel::<()>();
    let wait = Mutex::new(wait);
    let create = move || {
        let _ = (&held, wait.lock().recv());
        Texts::default()
    };
    tokio::time::timeout(Duration::from_millis(10), Replicated::start(settings, create)).await.unwrap_err();
    drop(go);
    until(|| Arc::strong_count(&alive) == 1).await;
}

#[tokio::test]
async fn ready_pauses_between_reads_that_fail_at_once() {
    let place = Place::new();
    let settings = founder(&place.0, "1", &members(3)).unwrap().read_timeout(Duration::ZERO);
    let member = Replicated::start(settings, Texts::default).await.unwrap();
    let mut ready = Box::pin(member.ready());
    let mut polls = 0;
    let counted = std::future::poll_fn(|context| {
        polls += 1;
        ready.as_mut().poll(context)
    });
    tokio::time::timeout(Duration::from_millis(500), counted).await.unwrap_err();
    assert!(polls < 30, "{polls} polls");
    member.shutdown().await;
}

/// It would take all memory to encode.
struct Endless;

impl Codec for Endless {
    fn encode(&self, into: &mut dyn Write) -> io::Result<()> {
        into.write_all(&[0; 1000])
            .and_then(|()| std::iter::repeat([0; 1000]).try_for_each(|bytes| into.write_all(&bytes)))
    }

    fn decode(_: &[u8]) -> io::Result<Endless> {
        unreachable!("it is refused before")
    }
}

#[test]
fn a_command_is_refused_at_its_limit() {
    let refused = super::encode(Kind::Command, None, &Endless, 1 << 20, true);
    assert!(matches!(refused, Err(WriteError::Invalid(why)) if why.to_string() == "it is too large"));
    assert_eq!(super::encode(Kind::Command, None, &7_u64, 9, true).unwrap()[..], *b"\0\x07\0\0\0\0\0\0\0");
}

#[tokio::test]
async fn a_new_watcher_sees_the_last_decree() {
    let set = TestSet::start(1, Texts::default).await;
    set.write(&"a=1".to_owned()).await;
    let (decree, ()) = set.member(0).read_with_decree(|_| ()).await.unwrap();
    assert!(set.member(0).watch().borrow().applied >= decree);
}

/// All writes have the same bytes, so no member can tell its own from those of another by looking at the log.
#[tokio::test(flavor = "multi_thread")]
async fn an_orderly_stop_of_the_leader_leaves_no_write_unknown() {
    let mut set = TestSet::start(3, Gated::default).await;
    let answered = Arc::new(AtomicUsize::new(0));
    for _ in 0..5 {
        set.same_state(|_| ()).await;
        let (leader, has_ended) = (set.leader().await, Arc::new(AtomicBool::new(false)));
        let writer = |task: usize| {
            let (member, answered, has_ended) =
                (set.member(task % 3).clone(), Arc::clone(&answered), Arc::clone(&has_ended));
            tokio::spawn(async move {
                while !has_ended.load(Ordering::Relaxed) {
                    let is_direct = task % 3 == leader && task.is_multiple_of(2);
                    match if is_direct {
                        member.write(&None).await
                    } else {
                        member.write_anywhere(&None, TEST_TIMEOUT).await
                    } {
                        Ok(_) => _ = answered.fetch_add(1, Ordering::Relaxed),
                        Err(WriteError::Stopped) if task % 3 == leader => break,
                        Err(error) => {
                            panic!("a write at member {} has failed while {leader} stops: {error}", task % 3)
                        }
                    }
                }
            })
        };
        let (before, writers) = (answered.load(Ordering::Relaxed), Vec::from_iter((0..48).map(writer)));
        until(|| answered.load(Ordering::Relaxed) > before + 200).await;
        set.member(leader).shutdown().await;
        has_ended.store(true, Ordering::Relaxed);
        for writer in writers {
            writer.await.unwrap();
        }
        set.restart(leader).await;
    }
    assert_eq!(set.same_state(|state| state.count).await, answered.load(Ordering::Relaxed) as u64);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sole_voter_leads_when_it_is_ready() {
    let (place, members) = (Place::new(), members(1));
    // The first start founds the set, and the others elect again.
    for _ in 0..3 {
        let member = Replicated::start(founder(&place.0, "1", &members).unwrap(), Texts::default).await;
        let member = member.unwrap();
        member.ready().await.unwrap();
        assert_eq!(member.write_many(&["a=1".to_owned(), "b=2".to_owned()]).await.unwrap().len(), 2);
        member.shutdown().await;
    }
}
