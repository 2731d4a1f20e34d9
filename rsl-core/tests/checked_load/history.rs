//! What the clients have seen, and the model against which `porcupine-rs` checks that it is linearizable.

use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use porcupine_rs::{CheckResult, Model, Operation};

use super::store::{Add, KEYS};

/// A search that takes longer fails the test.
const SEARCH: Duration = Duration::from_secs(60);

/// A call with its result.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Call {
    /// `before` is `None` if the outcome is unknown.
    Write {
        add: Add,
        before: Option<u64>,
    },
    Read {
        key: u8,
        sum: u64,
    },
}

/// One sum of the store.
#[derive(Clone, Debug)]
struct Sum;

impl Model for Sum {
    type State = u64;
    type Op = Call;
    type Metadata = ();

    fn init() -> u64 {
        0
    }

    fn step(state: &u64, call: &Call) -> (bool, u64) {
        match *call {
            Call::Write { add, before } => (before.is_none_or(|before| before == *state), state + add.amount),
            Call::Read { sum, .. } => (sum == *state, *state),
        }
    }
}

/// The calls that may have had an effect or have a result. The keys are independent, so each has a history of
/// its own.
#[derive(Default)]
pub(crate) struct History {
    clock: AtomicI64,
    keys: [Mutex<Vec<Operation<Sum>>>; KEYS as usize],
}

impl History {
    /// A time after all earlier ones.
    pub(crate) fn now(&self) -> i64 {
        self.clock.fetch_add(1, Ordering::SeqCst)
    }

    /// Records a call that began at `call_time` and ends now. A write with an unknown outcome can take effect
    /// at any later time.
    pub(crate) fn record(&self, client: u16, call_time: i64, op: Call) {
        let (key, return_time) = match op {
            Call::Write { add, before: None } => (add.key, i64::MAX),
            Call::Write { add: Add { key, .. }, before: Some(_) } | Call::Read { key, .. } => {
                (key, self.now())
            }
        };
        let call = Operation { client_id: Some(client.into()), call_time, return_time, op, metadata: None };
        self.keys[usize::from(key)].lock().unwrap().push(call);
    }

    /// Returns the number of calls. Panics unless they are linearizable, and then leaves a picture of them in
    /// `directory`.
    pub(crate) fn check(&self, directory: &Path) -> usize {
        let check = |(key, calls): (usize, &Mutex<Vec<Operation<Sum>>>)| {
            let calls = calls.lock().unwrap();
            let result = porcupine_rs::check_operations_timeout(&calls, SEARCH);
            if result != CheckResult::Ok {
                let picture = directory.join("history.html");
                porcupine_rs::visualize_path(
                    &porcupine_rs::check_operations_info_timeout(&calls, SEARCH).1,
                    &picture,
                )
                .unwrap();
                panic!("the history of key {key} is {result:?}: {}", picture.display());
            }
            calls.len()
        };
        self.keys.iter().enumerate().map(check).sum()
    }
}
