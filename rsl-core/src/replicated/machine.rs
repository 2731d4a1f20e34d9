//! Connects the application's `Core` to the replica's executor, and to the callers that wait for answers.
//!
//! [`Machine`] receives the replica's callbacks: load, execute, save, and the changes of role. It passes them
//! to the `Core`, which holds the state, and publishes the outcome as [`Progress`].
//!
//! A waiting write is a *call* with a number. That number travels with the request as its *cookie*, and leads
//! the answer back to the caller.

use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};

use super::alarm::AlarmTimer;
use super::calls::Calls;
use super::freshness::Freshness;
use super::state::Typed;
use super::turnstile::Turnstile;
use super::watchers::Watchers;
use super::{Progress, Replicable, WriteError};
use crate::node::replicated::{
    ANSWERS_PER_RELEASE, Alarm, Callers, Core, CoreHost, Create, Done, Failure, Objects, Term,
};
use crate::node::{self, Notification, Proof, ServiceState};
use crate::replica::{Cookie, Refused, Replica, ReplicaHost, SaveAnswer, Snapshot, StoredPosition};
use crate::storage::CheckpointReader;
use crate::types::{Decree, Instant, SetId};
use crate::wire::Vote;

/// The result that the caller of a successful request gets.
pub(super) enum Reply<T> {
    Answer(T),
    /// A checkpoint of this decree has been requested. The `Term` is the leader's term when the request was
    /// applied.
    Checkpoint(Decree, Term),
}

/// The error is large and rare. In a box, it does not enlarge the entry of every pending call.
pub(super) type Outcome<T> = Result<Reply<T>, Box<WriteError>>;

/// Pairs of a call number and the outcome of that call.
type Answers<T> = Vec<(usize, Outcome<T>)>;

pub(super) struct Machine<A: Replicable> {
    /// The application and its replication state. The watchers of `progress` are woken when this member
    /// finishes recovery as leader, and when its term ends.
    pub(super) core: Core<Typed<A>>,
    /// Wakes the async reads that wait for the state's lock.
    pub(super) turnstile: Turnstile,
    pub(super) freshness: Arc<Freshness>,
    /// An orderly stop has begun, so no further request is submitted.
    is_closing: AtomicBool,
    /// The timer for the application's alarm, or `None` if the application does not use the time of the set.
    pub(super) alarm: Option<Arc<AlarmTimer>>,
    /// The instant from which the clock of `core` counts.
    created: std::time::Instant,
    replica: OnceLock<Replica>,
    pub(super) calls: Arc<Calls<Outcome<A::Answer>>>,
    /// The channel to the task that completes the waiting calls after a decree is applied. Without that task,
    /// the execution thread completes them.
    answer_sender: Option<mpsc::UnboundedSender<Answers<A::Answer>>>,
    pub(super) progress: watch::Sender<Progress>,
    /// How often the state has been loaded. It copies [`Progress::run`], so that a read needs no lock.
    pub(super) run: AtomicU64,
    pub(super) watchers: Watchers,
    /// Notifies watchers whenever this member's view of who is the leader may have changed.
    pub(super) leader: watch::Sender<()>,
    /// The newest checkpoint.
    pub(super) checkpoint: watch::Sender<Option<(Decree, PathBuf)>>,
    /// A marker that is dropped after all other fields. A test set keeps a weak reference to it, to detect
    /// when the application has closed its store.
    #[cfg(feature = "testing")]
    pub(super) exists: Arc<()>,
}

impl<A: Replicable> Machine<A> {
    pub(super) fn new(
        application: A,
        create: Option<(Create<Typed<A>>, Objects)>,
        stream_memory: usize,
    ) -> Machine<A> {
        let (create, objects) = create.unzip();
        let core =
            Core::new(Typed(application), create, stream_memory).with_objects(objects.unwrap_or_default());
        Machine {
            alarm: core.keeps_time().then(Arc::default),
            core,
            turnstile: Turnstile::default(),
            freshness: Arc::default(),
            is_closing: AtomicBool::new(false),
            created: std::time::Instant::now(),
            replica: OnceLock::new(),
            answer_sender: None,
            calls: Arc::default(),
            run: AtomicU64::new(0),
            watchers: Watchers::default(),
            leader: watch::Sender::default(),
            progress: watch::Sender::default(),
            checkpoint: watch::Sender::default(),
            #[cfg(feature = "testing")]
            exists: Arc::default(),
        }
    }

    /// Lets a task on `runtime` complete the calls, if there is a runtime.
    pub(super) fn completing_calls_on(self, runtime: Option<&Handle>) -> Machine<A> {
        Machine { answer_sender: runtime.map(|runtime| spawn_answer_task(&self.calls, runtime)), ..self }
    }

    /// Stores the handle of the replica, and returns this machine as that replica's application.
    pub(super) fn attach(self: &Arc<Self>, replica: &Replica) -> Arc<dyn ReplicaHost> {
        let _ = self.replica.set(replica.clone());
        Arc::clone(self) as _
    }

    fn change_progress(&self, change: impl FnOnce(&mut Progress)) {
        // Skip the notification if nobody is watching, because it would still cost time. Update the value in
        // any case, for watchers that subscribe later.
        self.progress.send_if_modified(|progress| {
            change(progress);
            self.progress.receiver_count() > 0
        });
        self.watchers.wake();
    }

    pub(super) fn close(&self) {
        self.is_closing.store(true, Ordering::SeqCst);
    }

    /// Whether an orderly stop has begun. Each call registers itself before it checks this flag. So either
    /// the stopping code finds the registered call, or the call finds the flag set.
    pub(super) fn is_closing(&self) -> bool {
        self.is_closing.load(Ordering::SeqCst)
    }

    pub(super) fn check_open(&self) -> Result<(), Refused> {
        if self.is_closing() { Err(Refused::ShuttingDown) } else { Ok(()) }
    }

    /// Waits for a checkpoint of `decree` or later. Returns `None` if this member's `term` as leader ends
    /// first, because only a leader copies the checkpoints of other members.
    pub(super) async fn checkpoint_of(&self, decree: Decree, term: Term) -> Option<PathBuf> {
        let mut checkpoint = self.checkpoint.subscribe();
        let is_new_enough =
            |newest: &Option<(Decree, PathBuf)>| newest.as_ref().is_some_and(|(saved, _)| *saved >= decree);
        let newest = checkpoint
            .wait_for(|newest| is_new_enough(newest) || self.core.term() != term)
            .await
            .ok()?
            .clone();
        // Without such a checkpoint, the wait has ended because the term has.
        if is_new_enough(&newest) { newest.map(|(_, path)| path) } else { None }
    }

    fn end_term(&self) {
        self.core.end_term();
        // Wake the callers that wait for a checkpoint, so that they notice that this member is no longer the
        // leader.
        self.checkpoint.send_modify(|_| ());
    }

    fn end_calls(&self, mut answers: Answers<A::Answer>) {
        if answers.is_empty() {
            return;
        }
        // If there is only one caller, wake it directly, because waking the helper task would take just as
        // long.
        if answers.len() > 1
            && let Some(sender) = &self.answer_sender
        {
            match sender.send(answers) {
                Ok(()) => return,
                // The async runtime has ended, so this thread completes the calls itself.
                Err(mpsc::error::SendError(unsent)) => answers = unsent,
            }
        }
        self.calls.end(answers);
    }

    fn abort_request(&self, why: Refused, cookie: Cookie) {
        let error = match Failure::of_abort(why) {
            Failure::NotTaken => WriteError::NotTaken,
            Failure::Refused => WriteError::Busy,
            Failure::Unknown => WriteError::Unknown(self.replica.get().and_then(super::handle::leader_of)),
        };
        // There is no call if nobody waits for the request.
        self.calls.end(call_of(cookie).map(|call| (call, Err(error.into()))));
    }

    fn notify_status(&self, is_primary: bool) {
        if is_primary {
            if let Some(alarm) = &self.alarm {
                alarm.wake();
            }
            // Wake the loop, because the node may have postponed work until this member accepts requests.
            if let Some(replica) = self.replica.get() {
                replica.shared().mailbox.wake();
            }
        } else {
            self.end_term();
        }
        // A new primary counts as the leader only after `notify_primary_recovered`.
        self.change_progress(|progress| {
            if !is_primary {
                progress.is_leader = false;
            }
        });
        self.leader_may_have_changed();
    }

    fn notify_primary_recovered(&self) {
        self.core.recovered();
        self.change_progress(|progress| progress.is_leader = true);
        self.leader_may_have_changed();
    }

    fn fail(&self, error: &dyn std::error::Error) {
        if let Some(replica) = self.replica.get() {
            replica.fail(error.to_string());
        }
    }
}

impl<A: Replicable> CoreHost for Machine<A> {
    fn now(&self) -> Instant {
        Instant(0) + self.created.elapsed()
    }

    fn seed(&self) -> u64 {
        crate::runtime::random()
    }

    fn set_identity(&self) -> Option<SetId> {
        self.replica.get()?.set_identity()
    }

    fn set_alarm(&self, alarm: Alarm) {
        if let Some(timer) = &self.alarm {
            timer.set(alarm);
        }
    }

    fn service(&self) -> Arc<ServiceState> {
        self.replica.get().map(|replica| Arc::clone(&replica.shared().service)).unwrap_or_default()
    }
}

/// The calls that wait for the requests of one decree.
struct WaitingCalls<'a, A: Replicable> {
    machine: &'a Machine<A>,
    decree: Decree,
    request_count: u32,
    /// The cookie of the decree's next request, and the source of the further ones.
    cookie: Cookie,
    cookies: &'a mut dyn FnMut() -> Cookie,
    /// The answers that have not been passed to their callers yet.
    held: Answers<A::Answer>,
}

impl<A: Replicable> Callers<Typed<A::Answer>> for WaitingCalls<'_, A> {
    #[inline]
    fn is_next_own(&self) -> bool {
        !self.cookie.is_none()
    }

    #[inline]
    fn hold(&mut self, done: Done<Typed<A::Answer>>) {
        let machine = self.machine;
        let outcome = match done {
            Done::Applied(answer) | Done::Repeated(Ok(answer)) => Ok(Reply::Answer(answer.0)),
            Done::Repeated(Err(why)) => Err(WriteError::unanswered(why).into()),
            Done::Checkpoint => {
                if let Some(replica) = machine.replica.get() {
                    replica.want_checkpoint(self.decree);
                }
                Ok(Reply::Checkpoint(self.decree, machine.core.term()))
            }
            Done::Skipped => {
                Err(WriteError::Invalid(io::Error::other("an operator has had it skipped")).into())
            }
            // Such a request has no command and no caller, so this outcome is dropped below.
            Done::Alarm => Err(WriteError::Stopped.into()),
        };
        let cookie = std::mem::replace(&mut self.cookie, (self.cookies)());
        if let Some(call) = call_of(cookie) {
            if self.held.is_empty() {
                self.held.reserve_exact(self.request_count.min(ANSWERS_PER_RELEASE) as usize);
            }
            self.held.push((call, outcome));
        }
    }

    fn release(&mut self) {
        self.machine.end_calls(std::mem::take(&mut self.held));
    }

    fn applied(&mut self, decree: Decree) {
        self.machine.change_progress(|progress| progress.applied = decree);
    }
}

/// Spawns a task that delivers answers to the pending calls. Waking the callers from inside the async runtime
/// is much cheaper than waking them from another thread.
fn spawn_answer_task<T: Send + 'static>(
    calls: &Arc<Calls<Outcome<T>>>,
    runtime: &Handle,
) -> mpsc::UnboundedSender<Answers<T>> {
    let (sender, answers) = mpsc::unbounded_channel();
    let mut queued = QueuedAnswers { answers, calls: Arc::clone(calls) };
    runtime.spawn(async move {
        while let Some(answers) = queued.answers.recv().await {
            queued.calls.end(answers);
        }
    });
    sender
}

/// The answers that are queued for the task that completes calls. If the async runtime shuts down, dropping
/// this value delivers the remaining answers.
struct QueuedAnswers<T> {
    answers: mpsc::UnboundedReceiver<Answers<T>>,
    calls: Arc<Calls<Outcome<T>>>,
}

impl<T> Drop for QueuedAnswers<T> {
    fn drop(&mut self) {
        self.answers.close();
        while let Ok(answers) = self.answers.try_recv() {
            self.calls.end(answers);
        }
    }
}

/// Returns the request cookie for the call with this number. Cookie 0 is reserved for requests that no caller
/// waits for.
pub(super) const fn cookie_of(call: usize) -> Cookie {
    Cookie(call as u64 + 1)
}

/// The inverse of `cookie_of`. Returns `None` for cookie 0.
fn call_of(cookie: Cookie) -> Option<usize> {
    let call = cookie.0.checked_sub(1)?;
    usize::try_from(call).ok()
}

impl<A: Replicable> node::Host for Machine<A> {
    fn load(&self, checkpoint: Option<(&mut CheckpointReader, &Path)>) -> bool {
        let run = self.progress.borrow().run + 1;
        let has_checkpoint = checkpoint.is_some();
        let saved = checkpoint.map(|(reader, _)| {
            let decree = reader.header().executed;
            (reader as &mut dyn Read, decree)
        });
        let _wakes_reads_on_drop = self.turnstile.close();
        let loaded = self.core.load(saved, run, self);
        if crate::CHECKS_INVARIANTS && loaded.is_ok() {
            self.core.check_invariants(&self.service());
        }
        // A shutdown abandons a running load, and the resulting error is no fault.
        if let Err(error) = &loaded
            && !self.service().is_abandoned()
        {
            tracing::error!(%error, "the application cannot load its state");
            if self.core.failed_load_is_fatal(error, has_checkpoint) {
                self.fail(error);
            }
        }

        let executed = self.replica.get().map(Replica::current_sequence_number).unwrap_or_default();
        // A state on disk or a copied state may be ahead of the last decree that the replica has executed.
        let applied = executed.max(self.core.state().decree());
        // Publish `run`, which counts how often the state has been loaded. Reads that the restart interrupted
        // wait for this count to change, and then retry.
        self.change_progress(|progress| {
            progress.run = run;
            self.run.store(run, Ordering::SeqCst);
            progress.applied = applied;
        });
        self.leader_may_have_changed();
        loaded.is_ok()
    }

    /// The result would ask for a checkpoint. It is always false, because `hold` requests checkpoints itself.
    fn execute(&self, vote: &Vote, cookies: &mut dyn FnMut() -> Cookie) -> bool {
        let (decree, request_count, cookie) = (vote.decree(), vote.request_count(), cookies());
        let mut waiting =
            WaitingCalls { machine: self, decree, request_count, cookie, cookies, held: Vec::new() };
        // This decree counts as pending too.
        let has_backlog = self.replica.get().is_some_and(|replica| replica.shared().progress.pending() > 1);
        let _wakes_reads_on_drop = self.turnstile.close_for_batch(has_backlog);
        let Err(failure) = self.core.execute(vote, self, &mut waiting) else {
            if crate::CHECKS_INVARIANTS {
                self.core.check_invariants(&self.service());
            }
            return false;
        };

        // Propagate the application's panic, except during startup. Startup runs on the caller's thread, so
        // the failure is returned as an error instead.
        let has_started = self.replica.get().is_some_and(|replica| !replica.shared().is_starting());
        if failure.is_panic && has_started {
            // Log the reason here: the panic message lacks the command's position, and the service may never
            // print why its replica has ended.
            tracing::error!(why = failure.why, "the application cannot continue: the replica stops");
            std::panic::resume_unwind(Box::new(failure.why));
        }
        self.fail(&failure);
        false
    }

    fn execute_or_give_up(&self, vote: &Vote) -> Result<(), String> {
        let (decree, request_count, cookie) = (vote.decree(), vote.request_count(), Cookie::NONE);
        let cookies = &mut || cookie;
        let mut waiting =
            WaitingCalls { machine: self, decree, request_count, cookie, cookies, held: Vec::new() };
        let _wakes_reads_on_drop = self.turnstile.close();
        self.core.execute(vote, self, &mut waiting).map_err(|failure| {
            self.core.give_up_store();
            failure.why
        })
    }

    fn stored_position(&self) -> io::Result<Option<StoredPosition>> {
        let _wakes_reads_on_drop = self.turnstile.close();
        self.core.stored_position(self)
    }

    fn snapshot(&self) -> io::Result<Option<Snapshot>> {
        self.core.snapshot()
    }

    fn proof(&self) -> Option<Proof> {
        let proof = self.core.proof();
        // The proof has called the application's factory, which may have changed the live state.
        if let Err(error) = self.core.check_intact() {
            self.fail(&error);
        }
        proof
    }

    fn save(&self, writer: &mut dyn Write) -> SaveAnswer {
        let Err(error) = self.core.save(writer) else {
            return SaveAnswer::Saved;
        };
        if !self.service().is_abandoned() {
            tracing::error!(%error, "the application cannot save its state");
        }
        SaveAnswer::Failed
    }

    fn notify(&self, notification: Notification) {
        match notification {
            Notification::Abort(cookie, why) => self.abort_request(why, cookie),
            Notification::Status(is_primary) => self.notify_status(is_primary),
            Notification::PrimaryRecovered => self.notify_primary_recovered(),
            Notification::StateSaved(decree) | Notification::StateCopied(decree) => {
                if let Some(replica) = self.replica.get() {
                    self.checkpoint.send_replace(Some((decree, replica.shared().checkpoint_name(decree))));
                }
            }
            Notification::AbortChange(..) | Notification::ConfigurationChanged(_) => {}
        }
    }
}

impl<A: Replicable> ReplicaHost for Machine<A> {
    fn leader_may_have_changed(&self) {
        self.leader.send_replace(());
    }

    fn is_watched(&self) -> bool {
        self.progress.receiver_count() > 0 || self.watchers.are_present()
    }

    fn try_abort_on_loop(&self, why: Refused, cookie: Cookie) -> bool {
        self.abort_request(why, cookie);
        true
    }

    fn shut_down(&self) {
        self.calls.end_all(|| Err(WriteError::Unknown(None).into()));
        self.freshness.end();
        if let Some(alarm) = &self.alarm {
            alarm.end();
        }
        self.change_progress(|progress| {
            progress.is_leader = false;
            progress.has_ended = true;
        });
        self.leader_may_have_changed();
        self.end_term();
    }
}
