//! Adapts the application's table of callbacks, so that `Replicated` can use it as its state.

use std::ffi::c_void;
use std::io::{self, Read, Write};
use std::path::Path;
use std::ptr::{null, null_mut};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::{Condvar, Mutex};
use rsl_core::replicated::{Batch, Codec, Notes, Replicable, Snapshot, StateDigest, StoreResult, bindings};
use rsl_core_node::replicated::Store;
use smallvec::SmallVec;

use super::callback::{IS_TRUSTED, Inside, Opaque, ValueChecking, checked, reading, writing, written};
use super::{RSL_STATES_MAY_SHARE, RSL_STATES_SEPARATE, rsl_application, rsl_command, rsl_note};
use crate::guard::Fail;
use crate::paths::c_path;

pub(super) fn microseconds(time: SystemTime) -> u64 {
    time.duration_since(SystemTime::UNIX_EPOCH)
        .map_or(0, |since| since.as_micros().try_into().unwrap_or(u64::MAX))
}

/// Converts microseconds since 1970. Returns `None` for `UINT64_MAX`, and for times that the system cannot
/// represent.
pub(super) fn time_of(microseconds: u64) -> Option<SystemTime> {
    if microseconds != u64::MAX {
        SystemTime::UNIX_EPOCH.checked_add(Duration::from_micros(microseconds))
    } else {
        None
    }
}

/// Signals that the application's last callback has returned.
#[derive(Debug, Default)]
pub(super) struct Released {
    is_released: Mutex<bool>,
    changed: Condvar,
    /// The lock of a state on disk. It is held until that signal, or until the member has ended by itself.
    pub(super) store_lock: Mutex<Option<bindings::StoreLock>>,
}

impl Released {
    pub(super) fn unlock_store(&self) {
        *self.store_lock.lock() = None;
    }

    fn signal(&self) {
        *self.is_released.lock() = true;
        self.changed.notify_all();
    }

    pub(super) fn wait(&self) {
        self.changed.wait_while(&mut self.is_released.lock(), |is_released| !*is_released);
    }
}

/// The application's callbacks. Everything that may still call the application holds this table. Dropping the
/// table calls the application's `release` callback.
pub(crate) struct Table {
    pub(super) application: rsl_application,
    pub(super) released: Arc<Released>,
}

// SAFETY: the C header requires that the callbacks can run on any thread.
unsafe impl Send for Table {}
// SAFETY: the C header says that callbacks run on any thread, and nothing changes the table.
unsafe impl Sync for Table {}

impl Drop for Table {
    fn drop(&mut self) {
        if let Some(release) = self.application.release {
            // SAFETY: this is the only call of `release`, and no other callback follows.
            Inside::Log.call(|| unsafe { release(self.application.ctx) });
        }
        // Whoever waits for the release may start the next member on this store at once.
        self.released.unlock_store();
        self.released.signal();
    }
}

impl Table {
    /// Checks the application's callbacks, and creates the table. The `release` callback is called even if
    /// the check fails.
    pub(super) fn new(application: rsl_application) -> Result<Arc<Table>, Fail> {
        let table = Arc::new(Table { application, released: Arc::default() });
        let callbacks = application;
        let is_on_disk = table.is_on_disk();
        let has_snapshots = callbacks.snapshot.is_some();
        let has_store_callbacks =
            callbacks.begin.is_some() || callbacks.sync.is_some() || callbacks.note.is_some();
        let missing = [
            ("create", callbacks.create.is_none()),
            ("destroy", callbacks.destroy.is_none()),
            ("apply", callbacks.apply.is_none()),
            ("load", callbacks.load.is_none()),
            ("snapshot", is_on_disk && !has_snapshots),
            ("save", !has_snapshots && callbacks.save.is_none()),
            ("save_snapshot", has_snapshots && callbacks.save_snapshot.is_none()),
            ("destroy_snapshot", has_snapshots && callbacks.destroy_snapshot.is_none()),
            ("advance", callbacks.alarm.is_some() && callbacks.advance.is_none()),
            ("commit", !is_on_disk && has_store_callbacks),
            ("begin", is_on_disk && callbacks.begin.is_none()),
            ("rollback", is_on_disk && callbacks.rollback.is_none()),
            ("sync", is_on_disk && callbacks.sync.is_none()),
            ("note", is_on_disk && callbacks.note.is_none()),
        ];
        match missing.into_iter().find(|(_, is_missing)| *is_missing) {
            Some((name, _)) => Err(Fail::argument(format!("application: the callback {name} is missing"))),
            None if callbacks.states > RSL_STATES_SEPARATE => {
                Err(Fail::argument("application: states is no RSL_STATES code"))
            }
            None => Ok(table),
        }
    }

    pub(super) const fn is_on_disk(&self) -> bool {
        self.application.commit.is_some()
    }

    pub(super) const fn objects(&self) -> bindings::Objects {
        match self.application.states {
            RSL_STATES_MAY_SHARE => bindings::Objects::MayShare,
            RSL_STATES_SEPARATE => bindings::Objects::Separate,
            _ => bindings::Objects::OneAtATime,
        }
    }

    /// Creates an instance of the application's state. `store` is the directory of a state on disk, and is
    /// ignored for a state in memory.
    pub(super) fn create(self: &Arc<Self>, store: &Path) -> Foreign {
        let store = self.is_on_disk().then(|| c_path(store));
        let mut state = null_mut();
        let store = store.as_ref().map_or(null(), |store| store.as_ptr());
        let create = self.application.create.expect("it was checked");
        // SAFETY: the context stays valid as long as this table of callbacks exists, and the other pointers
        // are valid during the call.
        let created = checked("create", || unsafe { create(self.application.ctx, store, &raw mut state) });
        let object =
            created.map(|()| Arc::new(Object { state: Opaque::new(state), table: Arc::clone(self) }));
        Foreign { table: Arc::clone(self), object: object.map_err(|error| error.to_string()) }
    }
}

/// Owns one instance of the application's state, which the `create` callback has made.
struct Object {
    state: Opaque,
    table: Arc<Table>,
}

impl Drop for Object {
    fn drop(&mut self) {
        let destroy = self.table.application.destroy.expect("it was checked");
        // SAFETY: `create` has made the state, and nothing uses it any more.
        Inside::State.call(|| unsafe { destroy(self.state.get()) });
    }
}

/// A snapshot that the application has taken.
struct ForeignSnapshot {
    pointer: Opaque,
    /// Keeps the state alive, because the snapshot may refer to it.
    object: Arc<Object>,
}

impl ForeignSnapshot {
    fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        let save = self.object.table.application.save_snapshot.expect("it was checked");
        // SAFETY: the pointer comes from the application's `snapshot` callback.
        writing("save_snapshot", into, |into| unsafe { save(self.pointer.get(), into) })
    }
}

impl Drop for ForeignSnapshot {
    fn drop(&mut self) {
        let destroy = self.object.table.application.destroy_snapshot.expect("it was checked");
        // SAFETY: the pointer comes from the application's `snapshot` callback, and nothing uses it any more.
        Inside::State.call(|| unsafe { destroy(self.pointer.get()) });
    }
}

/// Rolls a transaction back when dropped, even if a test interrupts it with a panic. After a commit,
/// `mem::forget` prevents the rollback.
struct Transaction<'a>(&'a Foreign);

impl Drop for Transaction<'_> {
    fn drop(&mut self) {
        if let (Some(rollback), Ok(state)) = (self.0.table.application.rollback, self.0.state()) {
            // SAFETY: the state lives, and its transaction has begun.
            Inside::State.call(|| unsafe { rollback(state) });
        }
    }
}

/// A command up to this length needs no allocation.
pub(super) const INLINE_COMMAND_LEN: usize = 128;

/// A command, with the service version that the set must have reached before the command can be applied.
pub(super) struct Command {
    pub(super) bytes: SmallVec<u8, INLINE_COMMAND_LEN>,
    pub(super) required_version: u32,
}

impl Codec for Command {
    fn encode(&self, into: &mut dyn Write) -> io::Result<()> {
        into.write_all(&self.bytes)
    }

    fn decode(bytes: &[u8]) -> io::Result<Command> {
        Ok(Command { bytes: SmallVec::from(bytes), required_version: 0 })
    }

    /// Accepts any encoded command, and appends no suffix to it. Only the language binding can tell whether
    /// the bytes can be decoded.
    fn seal(&self, _: &[u8], _: bool) -> io::Result<&'static [u8]> {
        Ok(&[])
    }
}

/// The answer to a command. Short answers are stored inline, which avoids allocating on one thread and
/// freeing on another.
#[derive(Default)]
pub(super) struct AnswerBytes(pub(super) SmallVec<u8, 32>);

impl Codec for AnswerBytes {
    fn encode(&self, into: &mut dyn Write) -> io::Result<()> {
        into.write_all(&self.0)
    }

    fn decode(bytes: &[u8]) -> io::Result<AnswerBytes> {
        Ok(AnswerBytes(SmallVec::from(bytes)))
    }
}

/// Holds the application's state, or the error that made it unusable. `rsl-core` cannot handle a failure of
/// `create`, or of `use_version` after a load. Such an error is therefore stored here, and returned by every
/// later use of the state.
pub(super) struct Foreign {
    table: Arc<Table>,
    object: Result<Arc<Object>, String>,
}

/// Calls an optional callback whose first argument is the application's state.
macro_rules! call {
    ($foreign:expr, $name:ident $(, $argument:expr)*) => {
        $foreign.state().and_then(|state| {
            let Some(callback) = $foreign.table.application.$name else { return Ok(()) };
            // SAFETY: the state is alive, `rsl-core` has locked it as the C header promises for this
            // callback, and the arguments are valid.
            checked(stringify!($name), || unsafe { callback(state $(, $argument)*) })
        })
    };
}

impl Foreign {
    fn object(&self) -> io::Result<&Arc<Object>> {
        self.object.as_ref().map_err(|why| io::Error::other(why.clone()))
    }

    pub(super) fn state(&self) -> io::Result<*mut c_void> {
        Ok(self.object()?.state.get())
    }
}

/// Passes `notes` to `call` as an array of `rsl_note`. Notes are values that a state on disk stores for the
/// library.
fn with_notes<T>(notes: Notes, call: impl FnOnce(&[rsl_note]) -> T) -> T {
    let notes: Vec<_> = notes.into_iter().collect();
    let lend =
        |(key, value): &(u32, Vec<u8>)| rsl_note { key: *key, bytes: value.as_ptr(), len: value.len() };
    call(&notes.iter().map(lend).collect::<Vec<_>>())
}

impl Replicable for Foreign {
    type Command = Command;
    type Answer = AnswerBytes;

    fn keeps_time(&mut self) -> bool {
        self.table.is_on_disk() || self.table.application.advance.is_some()
    }

    fn own_version(&self) -> u32 {
        self.table.application.version
    }

    fn own_digest_changed_in(&self) -> u32 {
        self.table.application.digest_changed_in_service_version.try_into().unwrap_or(u32::MAX)
    }

    fn version_for(command: &Command) -> u32 {
        command.required_version
    }

    fn tell_version(&mut self, version: u32) {
        if let Err(error) = call!(self, use_version, version) {
            self.object = Err(error.to_string());
        }
    }

    fn has_unordered_commands(&self) -> bool {
        self.table.application.has_unordered_commands != 0
    }

    fn as_digest(&self) -> Option<&dyn StateDigest> {
        self.table.application.digest.map(|_| self as _)
    }

    fn run_batch(&mut self, batch: Batch<'_, Command, AnswerBytes>) -> io::Result<()> {
        let state = self.state()?;
        let version = batch.version();
        let time_us = microseconds(batch.time());
        let apply = self.table.application.apply.expect("it was checked");
        call!(self, begin)?;
        let transaction = Transaction(self);
        call!(self, use_version, version)?;
        call!(self, advance, time_us)?;
        IS_TRUSTED.set(bindings::is_trusted(&batch));
        let _checking = ValueChecking::begin(bindings::value_check(&batch));
        let notes = bindings::run(batch, |bytes, position| {
            let command =
                rsl_command { bytes: bytes.as_ptr(), len: bytes.len(), position: position.into(), time_us };
            let mut answer = AnswerBytes::default();
            // SAFETY: this batch has the state to itself, and the pointers live during the call.
            writing("apply", &mut answer.0, |into| unsafe { apply(state, &raw const command, into) })
                .map(|()| answer)
        })?;
        with_notes(notes, |notes| call!(self, commit, notes.as_ptr(), notes.len()))?;
        std::mem::forget(transaction);
        Ok(())
    }

    fn next_alarm(&mut self) -> io::Result<Option<SystemTime>> {
        let mut time = u64::MAX;
        let into = &raw mut time;
        call!(self, alarm, into).map(|()| time_of(time))
    }

    fn take_snapshot(&self) -> io::Result<Option<Snapshot>> {
        if self.table.application.snapshot.is_none() {
            return Ok(None);
        }
        let mut snapshot = null_mut();
        let into = &raw mut snapshot;
        call!(self, snapshot, into)?;
        let snapshot = ForeignSnapshot { pointer: Opaque::new(snapshot), object: Arc::clone(self.object()?) };
        Ok(Some(Box::new(move |into| snapshot.save(into))))
    }

    fn write_state(&self, into: &mut dyn Write) -> io::Result<()> {
        let state = self.state()?;
        match self.table.application.save {
            // SAFETY: the state lives, and nothing changes it meanwhile.
            Some(save) => writing("save", into, |into| unsafe { save(state, into) }),
            None => self.take_snapshot()?.expect("it was checked")(into),
        }
    }

    fn read_state(&mut self, from: &mut dyn Read) -> io::Result<()> {
        let state = self.state()?;
        let load = self.table.application.load.expect("it was checked");
        // SAFETY: `&mut self` gives the callback exclusive access to the state.
        reading("load", from, |from| unsafe { load(state, from) })
    }

    fn as_store(&mut self) -> Option<&mut dyn Store> {
        self.table.is_on_disk().then_some(self)
    }
}

impl StateDigest for Foreign {
    fn digest(&self) -> StoreResult<u64> {
        let mut digest = 0;
        let into = &raw mut digest;
        call!(self, digest, into)?;
        Ok(digest)
    }

    fn scheme(&self) -> u32 {
        self.table.application.digest_scheme
    }
}

impl Store for Foreign {
    fn sync(&mut self, notes: Notes) -> io::Result<()> {
        with_notes(notes, |notes| call!(self, sync, notes.as_ptr(), notes.len()))
    }

    fn note(&self, key: u32) -> io::Result<Option<Vec<u8>>> {
        let state = self.state()?;
        let note = self.table.application.note.expect("it was checked");
        // SAFETY: the state lives, and nothing changes it meanwhile.
        let value = written("note", |into| unsafe { note(state, key, into) })?;
        Ok(Some(value).filter(|value| !value.is_empty()))
    }
}
