//! The application behind the callbacks of a replica.

use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use slab::Slab;
use tokio::runtime::Handle;
use tokio::sync::{OwnedMutexGuard, Semaphore, mpsc, oneshot, watch};

use super::alarm::Alarm;
use super::batch::Done;
use super::calls::Calls;
use super::clients::{Clients, MAX_CLIENTS};
use super::request::Time;
use super::state::State;
use super::stream::Recent;
use super::{ChangeError, Progress, Replicable, WriteError};
use crate::replica::{
    Cookie, Execution, Refused, Replica, SaveAnswer, Snapshot, StateMachine, StateReader, StoredPosition,
};
use crate::types::Decree;
use crate::wire::Vote;

/// Marks the cookie of a request that has one of [`Machine::numbered_slots`].
const HAS_SLOT: u64 = 1 << 63;

/// What a request brings its caller.
pub(super) enum Reply<T> {
    Answer(T),
    /// The checkpoint of this decree is being taken, for the leader of this term.
    Checkpoint(Decree, Term),
}

/// One leadership of this member. A call that is polled late can find the member leading again, so it compares terms, not roles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Term(u64);

pub(super) type Outcome<T> = Result<Reply<T>, WriteError>;

/// The outcomes of calls, by their number.
type Answers<T> = Vec<(usize, Outcome<T>)>;

/// A change of the members that has not ended.
pub(super) struct Change {
    pub(super) sender: oneshot::Sender<Result<Decree, ChangeError>>,
    /// The next change starts from the members that this one leaves, also if this caller has given up.
    pub(super) _turn: OwnedMutexGuard<()>,
}

/// Makes an application without any state.
pub(super) type Create<A> = Box<dyn Fn() -> A + Send + Sync>;

pub(super) struct Machine<A: Replicable> {
    /// A state on disk has none, and is loaded in place.
    create: Option<Create<A>>,
    state: RwLock<State<A>>,
    /// For an application that keeps time.
    pub(super) alarm: Option<Arc<Alarm>>,
    pub(super) recent: Recent,
    /// It has a lock of its own, so that a write does not wait for the application.
    pub(super) clients: RwLock<Clients>,
    /// One for each numbered request of this leader that is neither executed nor aborted.
    pub(super) numbered_slots: Semaphore,
    replica: OnceLock<Replica>,
    pub(super) calls: Arc<Calls<Outcome<A::Answer>>>,
    /// Ends the calls of a decree. Without it the execution thread does.
    ends_calls: Option<mpsc::UnboundedSender<Answers<A::Answer>>>,
    changes: Mutex<Slab<Change>>,
    /// This member leads, and has executed the requests of all earlier leaders.
    is_recovered: AtomicBool,
    /// How often this member has stopped leading.
    ended_terms: AtomicU64,
    pub(super) progress: watch::Sender<Progress>,
    /// The newest checkpoint.
    pub(super) checkpoint: watch::Sender<Option<(Decree, PathBuf)>>,
}

/// Callers get their answers in portions of this size, so that they continue while the rest of the decree is executed.
const ANSWERS: usize = 128;
impl<A: Replicable> Machine<A> {
    pub(super) fn new(mut application: A, create: Option<Create<A>>, stream_memory: usize) -> Machine<A> {
        let calls = Arc::new(Calls::default());
        Machine {
            create,
            alarm: application.keeps_time().then(Arc::default),
            state: RwLock::new(State::new(application)),
            recent: Recent::new(stream_memory),
            clients: RwLock::default(),
            numbered_slots: Semaphore::new(MAX_CLIENTS),
            replica: OnceLock::new(),
            ends_calls: end_calls(&calls),
            calls,
            changes: Mutex::default(),
            is_recovered: AtomicBool::new(false),
            ended_terms: AtomicU64::new(0),
            progress: watch::Sender::default(),
            checkpoint: watch::Sender::default(),
        }
    }

    pub(super) fn read<R>(&self, read: impl FnOnce(&A) -> R) -> R {
        read(&self.state.read().application)
    }

    /// The state, unless it was loaded anew since `run`. The lock keeps it in that run.
    pub(super) fn state_of(&self, run: u64) -> Option<RwLockReadGuard<'_, State<A>>> {
        Some(self.state.read()).filter(|state| state.run == run)
    }

    pub(super) fn expect_change(&self, change: Change) -> Cookie {
        Cookie(self.changes.lock().insert(change) as u64 + 1)
    }

    /// Ends the change with this cookie. Returns false if it was not requested here.
    pub(super) fn end_change(&self, cookie: Cookie, outcome: Result<Decree, ChangeError>) -> bool {
        let change = call_of(cookie).and_then(|key| self.changes.lock().try_remove(key));
        // The caller may have given up.
        change.map(|change| change.sender.send(outcome)).is_some()
    }

    /// The present leadership of this member, or its next one. The watchers of `progress` wake when it ends.
    pub(super) fn term(&self) -> Term {
        Term(self.ended_terms.load(Ordering::Acquire))
    }

    /// Waits for a checkpoint of this decree or a later one. `None` if `term` has ended before: only a leader gets the checkpoints
    /// of others.
    pub(super) async fn checkpoint_of(&self, decree: Decree, term: Term) -> Option<PathBuf> {
        let mut checkpoint = self.checkpoint.subscribe();
        let has_ended = |newest: &Option<(Decree, PathBuf)>| {
            newest.as_ref().is_some_and(|(at, _)| *at >= decree) || self.term() != term
        };
        let newest = checkpoint.wait_for(has_ended).await.ok()?.clone();
        newest.filter(|(at, _)| *at >= decree).map(|(_, path)| path)
    }

    /// Whether this member leads, and has executed the requests of all earlier leaders. The watchers of `progress` wake when it has.
    pub(super) fn is_recovered(&self) -> bool {
        self.is_recovered.load(Ordering::Acquire)
    }

    /// The call of a request that has ended. Frees its slot.
    fn end_request(&self, cookie: Cookie) -> Option<usize> {
        if cookie.0 & HAS_SLOT != 0 {
            self.numbered_slots.add_permits(1);
        }
        call_of(cookie)
    }

    fn end_term(&self) {
        self.is_recovered.store(false, Ordering::Release);
        self.ended_terms.fetch_add(1, Ordering::Release);
        // Those that wait for a checkpoint look again.
        self.checkpoint.send_modify(|_| ());
    }

    fn end_calls(&self, answers: Answers<A::Answer>) {
        if answers.is_empty() {
            return;
        }
        let unsent = match &self.ends_calls {
            // The runtime may have ended.
            Some(ends_calls) => ends_calls.send(answers).err().map(|unsent| unsent.0),
            None => Some(answers),
        };
        unsent.into_iter().for_each(|answers| self.calls.end(answers));
    }

    fn apply(&self, vote: &Vote, cookies: &mut dyn FnMut() -> Cookie) -> io::Result<()> {
        let (decree, replica) = (vote.decree(), self.replica.get());
        let (mut answers, mut repeats, mut count) = (Vec::new(), Vec::new(), 0);
        let mut done = |done| {
            let outcome = match done {
                Done::Applied(answer) => Ok(Reply::Answer(answer)),
                Done::Repeated(answer) => {
                    repeats.push(count);
                    answer.map(Reply::Answer)
                }
                Done::Checkpoint => {
                    replica.into_iter().for_each(|replica| replica.want_checkpoint(decree));
                    Ok(Reply::Checkpoint(decree, self.term()))
                }
                Done::Alarm => Err(WriteError::Stopped),
            };
            count += 1;
            answers.extend(self.end_request(cookies()).map(|call| (call, outcome)));
            // A transaction on disk may still fail.
            if answers.len() >= ANSWERS && self.create.is_some() {
                self.end_calls(std::mem::take(&mut answers));
            }
        };
        let mut state = self.state.write();
        state.is_torn = true;
        state.apply((vote, || replica?.set_identity()), &self.clients, &mut done)?;
        if count != vote.request_count() {
            return Err(io::Error::other("`apply` has returned before `Batch::run` had all commands"));
        }
        state.is_torn = false;
        self.recent.add(vote, state.time, repeats);
        self.set_alarm(&mut state)?;
        drop(state);
        self.end_calls(answers);
        if self.progress.receiver_count() > 0 {
            self.progress.send_modify(|progress| progress.applied = decree);
        }
        if self.create.is_some() { Ok(()) } else { self.state.write().sync_if_due() }
    }

    fn set_alarm(&self, state: &mut State<A>) -> io::Result<()> {
        if let Some(alarm) = &self.alarm {
            alarm.set(state.application.next_alarm()?.map(Time::reaching), state.time);
        }
        Ok(())
    }

    /// Everything of a checkpoint that precedes the application's state.
    fn head(&self, state: &State<A>) -> io::Result<Vec<u8>> {
        let mut head = Vec::new();
        self.clients.read().save(state.time, &mut head).map(|()| head)
    }

    fn load(&self, mut from: Option<&mut dyn StateReader>, run: u64) -> io::Result<()> {
        let set = self.replica.get().and_then(Replica::set_identity);
        let position =
            StoredPosition { set, decree: from.as_ref().map_or(Decree::ZERO, |from| from.decree()) };
        let from = from.as_mut().map(|from| from as &mut dyn Read);
        // In memory the last state stays readable meanwhile.
        let (clients, mut state) = match &self.create {
            Some(create) => {
                let mut loaded = State::new(create());
                let (clients, mut state) = (loaded.load(from, position)?, self.state.write());
                *state = loaded;
                (clients, state)
            }
            None => {
                let mut state = self.state.write();
                (state.load(from, position)?, state)
            }
        };
        (*self.clients.write(), state.run) = (clients, run);
        self.recent.restart(state.decree);
        self.set_alarm(&mut state)
    }

    fn fail(&self, error: &io::Error) {
        self.replica.get().into_iter().for_each(|replica| replica.fail(error.to_string()));
    }
}

/// Starts a task that ends calls, if there is a runtime of tokio. Waking many tasks from there costs far less than from another
/// thread.
fn end_calls<T: Send + 'static>(calls: &Arc<Calls<Outcome<T>>>) -> Option<mpsc::UnboundedSender<Answers<T>>> {
    let runtime = Handle::try_current().ok()?;
    let (sender, answers) = mpsc::unbounded_channel();
    let mut given = Given { answers, calls: Arc::clone(calls) };
    runtime.spawn(async move {
        while let Some(answers) = given.answers.recv().await {
            given.calls.end(answers);
        }
    });
    Some(sender)
}

/// Answers for the task that ends calls. Those that are left when its runtime ends get there, too.
struct Given<T> {
    answers: mpsc::UnboundedReceiver<Answers<T>>,
    calls: Arc<Calls<Outcome<T>>>,
}

impl<T> Drop for Given<T> {
    fn drop(&mut self) {
        self.answers.close();
        while let Ok(answers) = self.answers.try_recv() {
            self.calls.end(answers);
        }
    }
}

/// The cookie of a call's request. Cookie 0 means that nobody waits.
pub(super) const fn cookie_of(call: usize) -> Cookie {
    Cookie(call as u64 + 1)
}

/// The same for a request that has one of [`Machine::numbered_slots`].
pub(super) const fn cookie_with_slot(call: usize) -> Cookie {
    Cookie(cookie_of(call).0 | HAS_SLOT)
}

fn call_of(cookie: Cookie) -> Option<usize> {
    usize::try_from((cookie.0 & !HAS_SLOT).checked_sub(1)?).ok()
}

impl<A: Replicable> StateMachine for Machine<A> {
    fn attach(&self, replica: &Replica) {
        let _ = self.replica.set(replica.clone());
    }

    fn load_state(&self, checkpoint: Option<&mut dyn StateReader>) -> bool {
        let (run, has_checkpoint) = (self.progress.borrow().run + 1, checkpoint.is_some());
        let loaded = self.load(checkpoint, run);
        if let Err(error) = &loaded {
            tracing::error!(%error, "the application cannot load its state");
            if self.create.is_none() && !has_checkpoint {
                self.fail(error);
            }
        }
        // Reads that met the end of the last run try again.
        let applied = self.replica.get().map(Replica::current_sequence_number).unwrap_or_default();
        self.progress.send_modify(|progress| (progress.run, progress.applied) = (run, applied));
        loaded.is_ok()
    }

    fn execute(&self, _: &[u8], _: &mut Execution) {
        unreachable!("requests come as a decree");
    }

    fn execute_decree(&self, vote: &Vote, cookies: &mut dyn FnMut() -> Cookie, _: &dyn Fn() -> bool) -> bool {
        self.apply(vote, cookies).unwrap_or_else(|error| self.fail(&error));
        false
    }

    fn stored_position(&self) -> io::Result<Option<StoredPosition>> {
        if self.create.is_some() { Ok(None) } else { self.state.write().stored_position() }
    }

    fn snapshot(&self) -> io::Result<Option<Snapshot>> {
        let state = self.state.read();
        let Some(snapshot) = state.application.take_snapshot()? else { return Ok(None) };
        let head = self.head(&state)?;
        Ok(Some(Box::new(move |into| into.write_all(&head).and_then(|()| snapshot(into)))))
    }

    fn abort_request(&self, why: Refused, cookie: Cookie) {
        let error = match why {
            Refused::NotForwarded => WriteError::NotTaken,
            Refused::QueueFull => WriteError::Busy,
            _ => WriteError::Unknown(self.replica.get().and_then(super::handle::leader_of)),
        };
        self.calls.end(self.end_request(cookie).map(|call| (call, Err(error))));
    }

    fn abort_at_once(&self, why: Refused, cookie: Cookie) -> bool {
        self.abort_request(why, cookie);
        true
    }

    fn try_save_state(&self, writer: &mut dyn Write) -> bool {
        self.save_state(writer) == SaveAnswer::Saved
    }

    fn save_state(&self, writer: &mut dyn Write) -> SaveAnswer {
        let state = self.state.read();
        let head = self.head(&state).and_then(|head| writer.write_all(&head));
        let Err(error) = head.and_then(|()| state.application.write_state(writer)) else {
            return SaveAnswer::Saved;
        };
        tracing::error!(%error, "the application cannot save its state");
        SaveAnswer::Failed
    }

    fn state_saved(&self, decree: Decree, file: &Path) {
        self.checkpoint.send_replace(Some((decree, file.to_owned())));
    }

    fn state_copied(&self, decree: Decree, file: Option<&Path>, _: Cookie) {
        if let Some(file) = file {
            self.checkpoint.send_replace(Some((decree, file.to_owned())));
        }
    }

    fn notify_status(&self, is_primary: bool) {
        if is_primary {
            self.alarm.iter().for_each(|alarm| alarm.wake());
        } else {
            self.end_term();
        }
        self.progress.send_modify(|progress| progress.is_leader = is_primary);
    }

    fn notify_primary_recovered(&self) {
        self.is_recovered.store(true, Ordering::Release);
        self.progress.send_modify(|_| ());
    }

    fn notify_configuration_changed(&self, cookie: Cookie) {
        if let Some(replica) = self.replica.get()
            && self.end_change(cookie, Ok(replica.current_sequence_number()))
        {
            // A new configuration has to elect a primary. The last one does not wait for the election delay.
            replica.attempt_promotion();
        }
    }

    fn abort_change_configuration(&self, _: Refused, cookie: Cookie) {
        let leader = self.replica.get().and_then(super::handle::leader_of);
        self.end_change(cookie, Err(WriteError::Unknown(leader).into()));
    }

    fn shut_down(&self, _: Refused) {
        self.calls.end_all(|| Err(WriteError::Unknown(None)));
        self.changes.lock().clear();
        self.numbered_slots.close();
        self.alarm.iter().for_each(|alarm| alarm.end());
        self.progress.send_modify(|progress| (progress.is_leader, progress.has_ended) = (false, true));
        self.end_term();
    }
}
