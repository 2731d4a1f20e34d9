//! A state machine that records its callbacks, and a test directory with addresses for its replicas.

use std::fmt;
use std::io::{self, Write};
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use tempfile::TempDir;

use crate::replica::{Cookie, CookieSink, Execution, Refused, Replica, Snapshot, StateMachine, StateReader};
use crate::settings::{Config, ConfigBuilder};
use crate::types::{Decree, Node};

/// A recorded call of a callback, with the arguments that identify the call.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Event {
    /// The state was loaded. The field is its size, or `None` if there was no checkpoint.
    Loaded(Option<u64>),
    Before,
    Executed(u64, Vec<u8>, u64),
    After,
    FastRead(u64),
    Aborted(i32, u64),
    AbortedChange(i32, u64),
    Status(bool),
    Recovered,
    Configuration(u64),
    Save,
    Saved(u64),
    Copied(u64),
    ShutDown,
}

type Hook = Box<dyn Fn(&Event, &Replica) + Send + Sync>;

/// A state machine for tests, which records the callbacks that it receives. The request `b"save"` asks for a
/// checkpoint, `b"block"` waits for [`Recorder::unblock`], and `b"panic"` panics.
#[derive(Default)]
pub(super) struct Recorder {
    /// A function that each callback calls after its event is recorded.
    hook: OnceLock<Hook>,
    replica: OnceLock<Replica>,
    refuse_save: AtomicBool,
    fails: AtomicBool,
    events: Mutex<Vec<Event>>,
    changed: Condvar,
    blocked: Mutex<bool>,
    unblocked: Condvar,
    /// `snapshot` waits while a test holds this lock.
    pub(super) snapshot_gate: Mutex<()>,
}

impl fmt::Debug for Recorder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Recorder").field("events", &self.events).finish_non_exhaustive()
    }
}

impl Recorder {
    /// Creates a `Recorder`, the test state machine, which calls `hook` inside each callback.
    pub(super) fn with_hook(hook: impl Fn(&Event, &Replica) + Send + Sync + 'static) -> Recorder {
        let recorder = Recorder::default();
        assert!(recorder.hook.set(Box::new(hook)).is_ok());
        recorder
    }

    fn note(&self, event: Event) {
        self.events.lock().push(event.clone());
        self.changed.notify_all();
        if let (Some(hook), Some(replica)) = (self.hook.get(), self.replica.get()) {
            hook(&event, replica);
        }
    }

    /// Makes this test state machine fail when it next loads its state or executes a request.
    pub(super) fn fail_soon(&self) {
        self.fails.store(true, Ordering::Relaxed);
    }

    /// Records the event, and then fails the replica if `fails` was set. The flag is read first, so that
    /// setting it in reaction to this event affects only a later callback.
    fn note_and_fail_if_asked(&self, event: Event) {
        let fails = self.fails.load(Ordering::Relaxed);
        self.note(event);
        if fails {
            self.replica.get().unwrap().fail("asked to fail");
        }
    }

    pub(super) fn refuse_save(&self, refuse: bool) {
        self.refuse_save.store(refuse, Ordering::Relaxed);
    }

    pub(super) fn events(&self) -> Vec<Event> {
        self.events.lock().clone()
    }

    pub(super) fn block(&self) {
        *self.blocked.lock() = true;
    }

    pub(super) fn unblock(&self) {
        *self.blocked.lock() = false;
        self.unblocked.notify_all();
    }
}

/// Waits until `done` returns true for the recorded events. Fails after a minute.
pub(super) fn wait_for(recorder: &Recorder, done: impl Fn(&[Event]) -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    let mut events = recorder.events.lock();
    while !done(&events) {
        assert!(!recorder.changed.wait_until(&mut events, deadline).timed_out(), "events so far: {events:?}");
    }
}

impl StateMachine for Recorder {
    fn attach(&self, replica: &Replica) {
        let _ = self.replica.set(replica.clone());
    }

    fn load_state(&self, checkpoint: Option<&mut dyn StateReader>) -> bool {
        self.note_and_fail_if_asked(Event::Loaded(checkpoint.map(|reader| reader.size())));
        true
    }

    fn before_execute(&self) {
        self.note(Event::Before);
    }

    fn execute(&self, request: &[u8], execution: &mut Execution) {
        if request == b"block" {
            let mut blocked = self.blocked.lock();
            while *blocked {
                self.unblocked.wait(&mut blocked);
            }
        }
        assert!(request != b"panic", "asked to panic");
        if request == b"save" {
            execution.save_state();
        }
        let executed = Event::Executed(execution.decree().0, request.to_vec(), execution.cookie().0);
        self.note_and_fail_if_asked(executed);
    }

    fn after_execute(&self) {
        self.note(Event::After);
    }

    fn execute_fast_read(&self, _request: &[u8], cookie: Cookie) {
        self.note(Event::FastRead(cookie.0));
    }

    fn abort_request(&self, why: Refused, cookie: Cookie) {
        self.note(Event::Aborted(why.code(), cookie.0));
    }

    fn snapshot(&self) -> io::Result<Option<Snapshot>> {
        drop(self.snapshot_gate.lock());
        Ok(None)
    }

    fn try_save_state(&self, writer: &mut dyn Write) -> bool {
        let refuse = self.refuse_save.load(Ordering::Relaxed);
        self.note(Event::Save);
        if refuse {
            return false;
        }
        writer.write_all(b"state").is_ok()
    }

    fn state_saved(&self, decree: Decree, _file: &Path) {
        self.note(Event::Saved(decree.0));
    }

    fn state_copied(&self, decree: Decree, _file: Option<&Path>, _cookie: Cookie) {
        self.note(Event::Copied(decree.0));
    }

    fn notify_status(&self, is_primary: bool) {
        self.note(Event::Status(is_primary));
    }

    fn notify_primary_recovered(&self) {
        self.note(Event::Recovered);
    }

    fn notify_configuration_changed(&self, cookie: Cookie) {
        self.note(Event::Configuration(cookie.0));
    }

    fn abort_change_configuration(&self, why: Refused, cookie: Cookie) {
        self.note(Event::AbortedChange(why.code(), cookie.0));
    }

    fn can_become_primary(&self, sink: &mut CookieSink) -> bool {
        sink.set(b"cookie");
        true
    }

    fn accept_message_from_replica(&self, _from: &Node, cookie: &[u8]) -> bool {
        cookie != b"refuse"
    }

    fn shut_down(&self, why: Refused) {
        assert_eq!(why, Refused::ShuttingDown);
        self.note(Event::ShutDown);
    }
}

/// A test directory that is removed at the end, and addresses that no other test uses.
pub(super) struct TestDirectory {
    path: TempDir,
    number: u32,
}

impl TestDirectory {
    pub(super) fn new() -> TestDirectory {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        // The `%d` checks that no message uses the directory's name as a format string.
        let path = TempDir::with_prefix("rsl-replica%d-").unwrap();
        TestDirectory { path, number }
    }

    /// Returns the loopback address of replica number `index`. The two middle bytes distinguish test
    /// processes, and the last byte distinguishes tests and replicas.
    pub(super) fn ip(&self, index: u32) -> Ipv4Addr {
        // The last byte of the address distinguishes only 63 tests. For further tests, an offset is added to
        // the process id in the middle bytes.
        let [_, _, high, low] = (std::process::id() + self.number / 63 * 4099).to_be_bytes();
        let last = self.number % 63 * 4 + index + 1;
        Ipv4Addr::new(127, high, low, u8::try_from(last).unwrap())
    }

    pub(super) fn path(&self) -> &Path {
        self.path.path()
    }

    pub(super) fn node(&self, index: u32) -> Node {
        Node {
            id: (101 + index).to_string().parse().unwrap(),
            ip: self.ip(index),
            rsl_port: 21_000,
            learn_port: 0,
            app_port: 0,
            host_name: bytes::Bytes::new(),
        }
    }

    /// A configuration with the shortest allowed timers.
    pub(super) fn config(&self) -> ConfigBuilder {
        let second = Duration::from_secs(1);
        Config::builder(self.path())
            .heartbeat_interval(second)
            .election_delay(2 * second)
            .new_leader_grace_period(second)
            .vote_retry_interval(second)
    }
}
