//! A call ends at its timeout, although the application hangs until the test lets it continue.

use parking_lot::{Condvar, Mutex};

use super::*;
use crate::net::tls::fixture::Place;
use crate::replica::Refused;

const SHORT: Duration = Duration::from_millis(200);

#[derive(Default)]
struct Gate(Mutex<bool>, Condvar);

impl Gate {
    fn set_closed(&self, closed: bool) {
        *self.0.lock() = closed;
        self.1.notify_all();
    }
}

/// Applies a command only while its gate is open.
struct Gated(Arc<Gate>);

impl Application for Gated {
    type Command = u64;
    type Answer = ();

    fn apply(&mut self, _: u64) {
        self.0.1.wait_while_for(&mut self.0.0.lock(), |closed| *closed, 2 * TEST_TIMEOUT);
    }

    fn save(&self, _: &mut dyn Write) -> io::Result<()> {
        Ok(())
    }

    fn load(&mut self, _: &mut dyn Read) -> io::Result<()> {
        Ok(())
    }
}

/// Three members that have applied a command, and restart in place when they hand over.
async fn three(directory: &Path) -> (Vec<Replicated<Gated>>, [Arc<Gate>; 3]) {
    let (members, mut set, gates) = (members(3), Vec::new(), <[Arc<Gate>; 3]>::default());
    for (id, gate) in ["1", "2", "3"].into_iter().zip(gates.clone()) {
        let settings = founder(directory, id, &members).unwrap().read_timeout(SHORT);
        let settings = settings.setup(|setup| setup.step_down_in_place(false));
        set.push(Replicated::start(settings, move || Gated(Arc::clone(&gate))).await.unwrap());
    }
    for number in [1, 2] {
        set[0].write_once_anywhere(RequestId { client: 1, number }, &1, TEST_TIMEOUT).await.unwrap();
    }
    for member in &set {
        member.ready().await.unwrap();
    }
    (set, gates)
}

async fn ends<T>(call: impl Future<Output = T>) -> T {
    tokio::time::timeout(TEST_TIMEOUT, call).await.expect("the call waits for the application")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chosen_write_does_not_wait_for_a_member_that_hangs() {
    let directory = Place::new();
    let (set, gates) = three(&directory.0).await;
    let other = (leader(&set).await + 1) % 3;
    gates[other].set_closed(true);
    // Long enough for the write to be chosen.
    let written = ends(set[other].write_anywhere(&1, 5 * SHORT)).await;
    assert!(matches!(written, Err(WriteError::Unknown(_))), "{written:?}");
    let written = ends(set[other].write_once_anywhere(RequestId { client: 2, number: 1 }, &1, SHORT)).await;
    assert!(matches!(written, Err(WriteError::Unknown(_))), "{written:?}");
    gates[other].set_closed(false);
    set.iter().for_each(|member| member.replica().unload());
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_do_not_wait_for_a_restart_in_place() {
    let directory = Place::new();
    let (set, gates) = three(&directory.0).await;
    let old = leader(&set).await;
    let member = &set[old];
    gates[old].set_closed(true);
    member.transfer_leadership().await;
    until(|| member.inner.replica.shared().is_starting()).await;
    let written = ends(member.write_anywhere(&1, SHORT)).await;
    assert!(matches!(written, Err(WriteError::NotTaken)), "{written:?}");
    assert_eq!(ends(member.read(|_| ())).await, Err(ReadError::TimedOut));
    let (done, result) = tokio::sync::oneshot::channel();
    member.inner.replica.when_current(SHORT, |result| done.send(result).unwrap()).unwrap();
    assert_eq!(ends(result).await, Ok(Err(Refused::FastReadStale)));
    let id = RequestId { client: 2, number: 1 };
    let (written, ()) = tokio::join!(biased; member.write_once_anywhere(id, &1, TEST_TIMEOUT), async { gates[old].set_closed(false) });
    written.unwrap();
    set.iter().for_each(|member| member.replica().unload());
}
