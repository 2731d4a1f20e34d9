//! An application with its clients and its time: execution, loading and saving.

use std::io::{self, Read, Write};

use parking_lot::{RwLock, RwLockReadGuard};
use rsl_core_protocol::types::Decree;
use rsl_core_protocol::wire::Vote;
use rsl_core_storage::StoredPosition;

use super::submit::Leadership;
use super::{Alarm, Application, Callers, Clients, Done, Host, Recent, Snapshot, State};

/// Callers get their answers in portions of this size, so that they continue while the rest of the decree is executed.
const ANSWERS: u32 = 128;

/// Makes an application without any state.
pub type Create<A> = Box<dyn Fn() -> A + Send + Sync>;

/// One member's copy of a replicated application. Reads and writes may call it while it executes.
pub struct Core<A> {
    /// A state on disk has none, and is loaded in place.
    create: Option<Create<A>>,
    keeps_time: bool,
    state: RwLock<State<A>>,
    /// It has a lock of its own, so that a write does not wait for the application.
    clients: RwLock<Clients>,
    recent: Recent,
    pub(super) leadership: Leadership,
}

impl<A: Application> Core<A> {
    /// A state in memory comes with `create`, one on disk without. Streams get `stream_memory` bytes of the newest decrees.
    pub fn new(mut application: A, create: Option<Create<A>>, stream_memory: usize) -> Core<A> {
        Core {
            create,
            keeps_time: application.keeps_time(),
            state: RwLock::new(State::new(application)),
            clients: RwLock::default(),
            recent: Recent::new(stream_memory),
            leadership: Leadership::default(),
        }
    }

    const fn is_on_disk(&self) -> bool {
        self.create.is_none()
    }

    /// Whether commands carry a time, and the application has an alarm.
    pub const fn keeps_time(&self) -> bool {
        self.keeps_time
    }

    /// The state as it is. Execution waits for the lock.
    pub fn state(&self) -> RwLockReadGuard<'_, State<A>> {
        self.state.read()
    }

    /// The state, unless it was loaded anew since `run`. The lock keeps it in that run.
    pub fn state_of(&self, run: u64) -> Option<RwLockReadGuard<'_, State<A>>> {
        Some(self.state()).filter(|state| state.run == run)
    }

    /// The clients of `write_once`. Whoever needs the state too locks that first.
    pub fn clients(&self) -> RwLockReadGuard<'_, Clients> {
        self.clients.read()
    }

    /// The newest applied decrees.
    pub const fn recent(&self) -> &Recent {
        &self.recent
    }

    /// Executes a decree that has requests.
    ///
    /// # Errors
    /// Then the member must end. The outcome of each request that was not released is unknown.
    pub fn execute(
        &self,
        vote: &Vote,
        host: &impl Host,
        callers: &mut impl Callers<A::Answer>,
    ) -> io::Result<()> {
        let (mut repeats, mut count) = (Vec::new(), 0);
        let mut done = |done| {
            if matches!(done, Done::Repeated(_)) {
                repeats.push(count);
            }
            count += 1;
            callers.hold(done);
            // A transaction on disk may still fail.
            if count % ANSWERS == 0 && !self.is_on_disk() {
                callers.release();
            }
        };
        let mut state = self.state.write();
        state.is_torn = true;
        // The clients may have answers of the failed transaction, which a leader would give to repeats.
        state.apply(vote, host, &self.clients, &mut done).inspect_err(|_| self.end_term())?;
        if count != vote.request_count() {
            return Err(io::Error::other("`apply` has returned before `Batch::run` had all commands"));
        }
        state.is_torn = false;
        self.recent.add(vote, state.time, repeats);
        self.set_alarm(&mut state, host)?;
        drop(state);
        callers.release();
        callers.applied(vote.decree());
        if self.is_on_disk() { self.state.write().sync_if_due(host) } else { Ok(()) }
    }

    fn set_alarm(&self, state: &mut State<A>, host: &impl Host) -> io::Result<()> {
        if self.keeps_time {
            host.set_alarm(Alarm { at: state.application.alarm()?, reached: state.time });
        }
        Ok(())
    }

    /// Begins the run `run` with a saved state and its decree. Without one, a state in memory is empty, and one on disk continues
    /// as it is.
    ///
    /// # Errors
    /// See [`failed_load_is_fatal`](Self::failed_load_is_fatal).
    pub fn load(&self, saved: Option<(&mut dyn Read, Decree)>, run: u64, host: &impl Host) -> io::Result<()> {
        let (from, decree) = saved.unzip();
        let position = StoredPosition { set: host.set_identity(), decree: decree.unwrap_or(Decree::ZERO) };
        // In memory the last state stays readable meanwhile.
        let (clients, mut state) = match &self.create {
            Some(create) => {
                let mut loaded = State::new(create());
                let (clients, mut state) = (loaded.load(from, position, host)?, self.state.write());
                *state = loaded;
                (clients, state)
            }
            None => {
                let mut state = self.state.write();
                (state.load(from, position, host)?, state)
            }
        };
        (*self.clients.write(), state.run) = (clients, run);
        self.recent.restart(state.decree);
        self.set_alarm(&mut state, host)
    }

    /// Whether the member must end after a load has failed: a store that cannot be opened leaves nothing else to try.
    pub const fn failed_load_is_fatal(&self, had_saved_state: bool) -> bool {
        self.is_on_disk() && !had_saved_state
    }

    /// Makes a state on disk durable, and returns how far it is. `None` for a state in memory.
    pub fn stored_position(&self, host: &impl Host) -> io::Result<Option<StoredPosition>> {
        if self.is_on_disk() { self.state.write().stored_position(host) } else { Ok(None) }
    }

    /// Everything of a checkpoint that precedes the application's state.
    fn head(&self, state: &State<A>) -> io::Result<Vec<u8>> {
        let mut head = Vec::new();
        self.clients.read().save(state.time, &mut head).map(|()| head)
    }

    /// Writes the whole state. Execution waits meanwhile.
    pub fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        let state = self.state.read();
        into.write_all(&self.head(&state)?)?;
        state.application.save(into)
    }

    /// The whole state, to be written while execution continues. `None` if the application cannot do that.
    pub fn snapshot(&self) -> io::Result<Option<Snapshot>> {
        let state = self.state.read();
        let Some(snapshot) = state.application.snapshot()? else { return Ok(None) };
        let head = self.head(&state)?;
        Ok(Some(Box::new(move |into| into.write_all(&head).and_then(|()| snapshot(into)))))
    }
}
