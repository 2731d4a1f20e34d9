//! Gives the [`testing`](crate::testing) module access to the internals of a member.

use std::io::{self, Read};
use std::sync::Arc;

use parking_lot::Mutex;

use super::alarm::timestamp;
use super::state::Typed;
use super::{ReadError, Replicable, Replicated, Snapshot};
use crate::node::ServiceState;
use crate::node::replicated::{
    Alarm, Answer as _, Callers, Clients, Core, CoreHost, Create, Done, Notebook, Time, read_head,
};
use crate::types::{Decree, Instant, SetId};
use crate::wire::Vote;

/// Reads one entry of the `Notes` in an application's store. Unlike `Core`, it needs no exclusive access to
/// the application.
pub(crate) type ReadNote<A> = fn(&A, u32) -> io::Result<Option<Vec<u8>>>;

/// The bytes of the answers of one batch. An answer that cannot be encoded is `None`.
pub(crate) type Answers = Vec<Option<Vec<u8>>>;

/// A whole state in the format of a checkpoint. It contains no change from after `decree` or `time`.
pub(crate) struct Saved {
    pub(crate) bytes: Vec<u8>,
    pub(crate) decree: Decree,
    pub(crate) time: Time,
}

impl<A: Replicable> Replicated<A> {
    /// Like [`read`](Self::read), but also returns a decree that changes whenever the state may have changed.
    pub(crate) async fn read_with_decree<R>(
        &self,
        read: impl FnOnce(&A) -> R,
    ) -> Result<(Decree, R), ReadError> {
        self.read_state(|state| (state.decree(), read(&state.application().0))).await
    }

    /// Whether this member would stamp a request with an earlier time than `time`.
    pub(crate) fn stamps_before(&self, time: Time) -> bool {
        timestamp(&self.inner.replica).is_some_and(|stamp| stamp < time)
    }

    pub(crate) fn wake_alarm(&self) {
        if let Some(timer) = &self.inner.machine.alarm {
            timer.wake();
        }
    }

    /// Whether the current state has an alarm that is due at `time`, and has not been told that time.
    pub(crate) async fn awaits_alarm(&self, time: Time) -> Result<bool, ReadError> {
        let Some(timer) = &self.inner.machine.alarm else { return Ok(false) };
        // A batch sets the timer while it locks the state, so both values belong to the same batch.
        self.read_state(|state| state.time() < time && timer.due_at().is_some_and(|at| at <= time)).await
    }

    /// Saves the present state and loads it into `empty`. Returns what `view` shows of the original and of
    /// the copy.
    pub(crate) fn save_and_load<R>(&self, empty: &mut A, view: impl Fn(&A) -> R) -> io::Result<[R; 2]> {
        let mut bytes = Vec::new();
        let before = self.read_unchecked(|state| {
            match state.take_snapshot()? {
                Some(snapshot) => snapshot(&mut bytes)?,
                None => state.write_state(&mut bytes)?,
            }
            io::Result::Ok(view(state))
        })?;
        empty.read_state(&mut &bytes[..])?;
        Ok([before, view(empty)])
    }

    /// Saves the current state to memory. Returns `None` if no request has been applied yet.
    pub(crate) fn saved(&self) -> io::Result<Option<Saved>> {
        let core = &self.inner.machine.core;
        let mut bytes = Vec::new();
        if core.state().decree() == Decree::ZERO {
            return Ok(None);
        }
        core.save(&mut bytes)?;
        let state = core.state();
        Ok(Some(Saved { bytes, decree: state.decree(), time: state.time() }))
    }

    /// Ends the replica without a handover. The returned function tells whether the application still exists.
    pub(crate) async fn stop_at_once(self) -> impl Fn() -> bool {
        let replica = self.inner.replica.clone();
        let machine = Arc::downgrade(&self.inner.machine.exists);
        super::handle::run_blocking(move || replica.unload()).await.expect("a thread to end the replica");
        move || machine.strong_count() > 0
    }
}

/// The core of a member without a replica: the test decides what it executes, and when it loads and syncs.
pub(crate) struct Standalone<A: Replicable> {
    core: Core<Typed<A>>,
    host: StandaloneHost,
}

/// The host of a `Standalone`. It stores the alarm time that the application has last asked for.
#[derive(Default)]
struct StandaloneHost(Mutex<Option<Time>>);

impl CoreHost for StandaloneHost {
    /// The clock stands still, so the core never syncs by itself.
    fn now(&self) -> Instant {
        Instant(0)
    }

    fn seed(&self) -> u64 {
        0
    }

    fn set_identity(&self) -> Option<SetId> {
        SetId::from_bytes([1; 16])
    }

    fn set_alarm(&self, alarm: Alarm) {
        *self.0.lock() = alarm.at;
    }

    /// Returns a default `ServiceState`, because a standalone core has no node that would read it.
    fn service(&self) -> Arc<ServiceState> {
        Arc::default()
    }
}

/// Collects the answers of a batch, and calls a function after each request.
struct Collector<F> {
    answers: Answers,
    after_request: F,
}

impl<T: super::Codec, F: FnMut()> Callers<Typed<T>> for Collector<F> {
    fn hold(&mut self, done: Done<Typed<T>>) {
        if let Done::Applied(answer) = done {
            let mut bytes = Vec::new();
            self.answers.push(answer.encode(&mut bytes).ok().map(|()| bytes));
        }
        (self.after_request)();
    }

    fn release(&mut self) {}

    fn applied(&mut self, _: Decree) {}
}

impl<A: Replicable> Standalone<A> {
    /// Creates a `Core` without a replica. The caller must call [`load`](Self::load) next.
    pub(crate) fn new(open: impl Fn() -> A + Send + Sync + 'static) -> Standalone<A> {
        let mut application = open();
        let create: Create<Typed<A>> = Box::new(move || Typed(open()));
        let create = if application.as_store().is_none() { Some(create) } else { None };
        Standalone { core: Core::new(Typed(application), create, 0), host: StandaloneHost::default() }
    }

    /// Loads a saved state. If `saved` is `None`, an application on disk keeps the state that is in its
    /// store.
    pub(crate) fn load(&self, saved: Option<(&mut dyn Read, Decree)>) -> io::Result<()> {
        self.core.load(saved, 1, &self.host)
    }

    /// Applies a batch. `after_request` runs inside the application's `apply`.
    pub(crate) fn execute(&self, vote: &Vote, after_request: impl FnMut()) -> io::Result<Answers> {
        let mut collector = Collector { answers: Vec::new(), after_request };
        self.core
            .execute(vote, &self.host, &mut collector)
            .map(|()| collector.answers)
            .map_err(io::Error::other)
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        self.core.stored_position(&self.host).map(drop)
    }

    pub(crate) fn save(&self) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.core.save(&mut bytes).map(|()| bytes)
    }

    pub(crate) fn snapshot(&self) -> io::Result<Option<Snapshot>> {
        self.core.snapshot()
    }

    pub(crate) fn read<R>(&self, read: impl FnOnce(&A) -> R) -> R {
        read(&self.core.state().application().0)
    }

    /// The digest of the state. `None` if the application provides no digest.
    pub(crate) fn digest(&self) -> Option<u64> {
        self.read(|application| application.as_digest()?.digest().ok())
    }

    pub(crate) fn digest_scheme(&self) -> Option<u32> {
        self.read(|application| application.as_digest().map(super::StateDigest::scheme))
    }

    pub(crate) fn keeps_time(&self) -> bool {
        self.core.keeps_time()
    }

    pub(crate) fn alarm(&self) -> Option<Time> {
        *self.host.0.lock()
    }

    pub(crate) fn decree(&self) -> Decree {
        self.core.state().decree()
    }

    /// Checks that the `Notes` in the store record `decree`, and the same time and clients as `Core` has in
    /// memory. A restart depends on these values.
    pub(crate) fn check_notes(&self, note: ReadNote<A>, decree: Decree) -> io::Result<()> {
        let state = self.core.state();
        let note = |key| note(&state.application().0, key);
        let noted = read_head(&note)?.0.decree;
        if noted != decree {
            return Err(io::Error::other(format!("the notes are those of decree {noted}, not of {decree}")));
        }
        let encode = |clients: &Clients, time| {
            let mut bytes = Vec::new();
            clients.save(time, &mut bytes).map(|()| bytes)
        };
        let (_, time, _, clients) = Notebook::read(&note, self.host.seed())?;
        if encode(&clients, time)? != encode(&self.core.clients(), state.time())? {
            return Err(io::Error::other("a note has an earlier value, or that of another key"));
        }
        Ok(())
    }
}
