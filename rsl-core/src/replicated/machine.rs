//! The application behind the callbacks of a replica.

use std::cell::RefCell;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::{BufMut as _, Bytes, BytesMut};
use parking_lot::{MappedRwLockReadGuard, Mutex, RwLock, RwLockReadGuard};
use slab::Slab;
use tokio::runtime::Handle;
use tokio::sync::{OwnedMutexGuard, Semaphore, mpsc, oneshot, watch};

use super::calls::Calls;
use super::clients::{Clients, Known, MAX_CLIENTS};
use super::{Application, ChangeError, Codec, Progress, RequestId, WriteError};
use crate::replica::{Cookie, Execution, Refused, Replica, SaveAnswer, StateMachine, StateReader};
use crate::types::Decree;

/// The first byte of a request says what follows.
const COMMAND: u8 = 0;
/// A client and the number of its request precede the command.
const NUMBERED: u8 = 1;
/// Take a checkpoint.
const CHECKPOINT: u8 = 2;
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

/// The application as it was loaded last.
struct State<A> {
    application: A,
    /// The [`Progress::run`] that loaded it. Within a run the state only advances.
    run: u64,
}

pub(super) struct Machine<A: Application> {
    create: Box<dyn Fn() -> A + Send + Sync>,
    state: RwLock<State<A>>,
    /// It has a lock of its own, so that a write does not wait for the application.
    pub(super) clients: RwLock<Clients>,
    /// One for each numbered request of this leader that is neither executed nor aborted.
    pub(super) numbered_slots: Semaphore,
    replica: OnceLock<Replica>,
    pub(super) calls: Arc<Calls<Outcome<A::Answer>>>,
    /// The answers of the decree under way, by the number of the call.
    answers: Mutex<Answers<A::Answer>>,
    /// Ends the calls of a decree. Without it the execution thread does.
    ends_calls: Option<mpsc::UnboundedSender<Answers<A::Answer>>>,
    changes: Mutex<Slab<Change>>,
    leads: AtomicBool,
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
/// Requests are built in pieces of this size, so that most of them need no memory of their own.
const PIECE: usize = 64 << 10;

thread_local! {
    static SPACE: RefCell<BytesMut> = RefCell::default();
}

/// The request for a command of this caller. A command that cannot be read again would end every replica, so it is refused.
pub(super) fn request<C: Codec>(id: Option<RequestId>, command: &C) -> io::Result<Bytes> {
    let (request, head) = encode(id, command)?;
    C::decode(&request[head..])?;
    Ok(request)
}

/// The bytes of the request, and how many precede the command.
fn encode(id: Option<RequestId>, command: &impl Codec) -> io::Result<(Bytes, usize)> {
    SPACE.with_borrow_mut(|space| {
        if space.capacity() < PIECE / 64 {
            *space = BytesMut::with_capacity(PIECE);
        }
        match id {
            None => space.put_u8(COMMAND),
            Some(RequestId { client, number }) => {
                space.put_u8(NUMBERED);
                space.put_u64_le(client);
                space.put_u64_le(number);
            }
        }
        let head = space.len();
        let encoded = command.encode(&mut space.writer());
        // Also after an error, so that the next request does not begin with the rest of this one.
        let request = space.split().freeze();
        encoded.map(|()| (request, head))
    })
}

pub(super) const CHECKPOINT_REQUEST: Bytes = Bytes::from_static(&[CHECKPOINT]);

/// All replicas have to apply the same commands, so one that cannot read a command ends.
fn decode<C: Codec>(bytes: &[u8]) -> C {
    match C::decode(bytes) {
        Ok(command) => command,
        Err(error) => {
            panic!("a command that another version of the service has written cannot be read: {error}")
        }
    }
}

impl<A: Application> Machine<A> {
    pub(super) fn new(create: Box<dyn Fn() -> A + Send + Sync>) -> Machine<A> {
        let state = State { application: create(), run: 0 };
        let calls = Arc::new(Calls::default());
        Machine {
            create,
            state: RwLock::new(state),
            clients: RwLock::default(),
            numbered_slots: Semaphore::new(MAX_CLIENTS),
            replica: OnceLock::new(),
            answers: Mutex::default(),
            ends_calls: end_calls(&calls),
            calls,
            changes: Mutex::default(),
            leads: AtomicBool::new(false),
            is_recovered: AtomicBool::new(false),
            ended_terms: AtomicU64::new(0),
            progress: watch::Sender::default(),
            checkpoint: watch::Sender::default(),
        }
    }

    pub(super) fn read<R>(&self, read: impl FnOnce(&A) -> R) -> R {
        read(&self.state.read().application)
    }

    /// The application, unless it was loaded anew since `run`. The lock keeps it in that run.
    pub(super) fn application_of(&self, run: u64) -> Option<MappedRwLockReadGuard<'_, A>> {
        RwLockReadGuard::try_map(self.state.read(), |state| (state.run == run).then_some(&state.application))
            .ok()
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
        self.leads.store(false, Ordering::Relaxed);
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

    /// Applies a numbered command, unless the client has sent it before.
    fn apply_numbered(&self, request: &[u8]) -> Result<A::Answer, WriteError> {
        let (client, rest) = request.split_first_chunk().expect("a numbered command has a client");
        let (number, command) = rest.split_first_chunk().expect("a numbered command has a number");
        let (client, number) = (u64::from_le_bytes(*client), u64::from_le_bytes(*number));
        if let Some(answer) = repeated(self.clients.read().find(client, number)) {
            return answer;
        }
        let answer = self.state.write().application.apply(decode(command));
        let mut bytes = Vec::new();
        let encoded = answer.encode(&mut bytes);
        if let Err(error) = &encoded {
            tracing::warn!(%error, "an answer cannot be encoded, so it cannot be repeated");
        }
        self.clients.write().answered(client, number, encoded.is_ok().then_some(bytes));
        Ok(answer)
    }

    fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        self.clients.read().save(into)?;
        self.state.read().application.save(into)
    }

    fn load(&self, from: Option<&mut dyn StateReader>, run: u64) -> io::Result<()> {
        let (mut application, mut clients) = ((self.create)(), Clients::default());
        if let Some(mut from) = from {
            clients = Clients::load(&mut from)?;
            application.load(&mut from as &mut dyn Read)?;
        }
        *self.clients.write() = clients;
        *self.state.write() = State { application, run };
        Ok(())
    }
}

/// The answer to a request that is not new.
pub(super) fn repeated<T: Codec>(known: Known<'_>) -> Option<Result<T, WriteError>> {
    match known {
        Known::New => None,
        Known::Answered(answer) => {
            Some(answer.and_then(|answer| T::decode(answer).ok()).ok_or(WriteError::AnswerLost))
        }
        Known::Outdated => Some(Err(WriteError::Outdated)),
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

impl<A: Application> StateMachine for Machine<A> {
    fn attach(&self, replica: &Replica) {
        let _ = self.replica.set(replica.clone());
    }

    fn load_state(&self, checkpoint: Option<&mut dyn StateReader>) -> bool {
        let run = self.progress.borrow().run + 1;
        let loaded = self.load(checkpoint, run);
        if let Err(error) = &loaded {
            tracing::error!(%error, "the application cannot load a checkpoint");
        }
        // Reads that met the end of the last run try again.
        let applied = self.replica.get().map(Replica::current_sequence_number).unwrap_or_default();
        self.progress.send_modify(|progress| (progress.run, progress.applied) = (run, applied));
        loaded.is_ok()
    }

    fn execute(&self, request: &[u8], execution: &mut Execution) {
        let decree = execution.decree();
        let (kind, rest) = request.split_first().expect("requests are not empty");
        let answer = match *kind {
            COMMAND => Ok(Reply::Answer(self.state.write().application.apply(decode(rest)))),
            NUMBERED => self.apply_numbered(rest).map(Reply::Answer),
            CHECKPOINT => {
                let replica = self.replica.get().filter(|_| self.leads.load(Ordering::Relaxed));
                // The leader continues, and copies the checkpoint of another member.
                if !replica.is_some_and(|replica| replica.copy_checkpoint(decree)) {
                    execution.save_state();
                }
                Ok(Reply::Checkpoint(decree, self.term()))
            }
            kind => panic!("a request of kind {kind} needs a later version of this library"),
        };
        if let Some(call) = self.end_request(execution.cookie()) {
            let mut answers = self.answers.lock();
            answers.push((call, answer));
            if answers.len() >= ANSWERS {
                self.end_calls(std::mem::take(&mut *answers));
            }
        }
    }

    fn after_execute(&self) {
        self.end_calls(std::mem::take(&mut *self.answers.lock()));
        let applied = self.replica.get().map(Replica::current_sequence_number).unwrap_or_default();
        if self.progress.receiver_count() > 0 {
            self.progress.send_modify(|progress| progress.applied = applied);
        }
    }

    fn abort_request(&self, _: Refused, cookie: Cookie) {
        let leader = self.replica.get().and_then(super::handle::leader_of);
        self.calls.end(self.end_request(cookie).map(|call| (call, Err(WriteError::Unknown(leader)))));
    }

    fn try_save_state(&self, writer: &mut dyn Write) -> bool {
        self.save_state(writer) == SaveAnswer::Saved
    }

    fn save_state(&self, writer: &mut dyn Write) -> SaveAnswer {
        let Err(error) = self.save(writer) else { return SaveAnswer::Saved };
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
            self.leads.store(true, Ordering::Relaxed);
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
        self.progress.send_modify(|progress| (progress.is_leader, progress.has_ended) = (false, true));
        self.end_term();
    }
}
