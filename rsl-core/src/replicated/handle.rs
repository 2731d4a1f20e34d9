//! The handle of a replicated application: writes, reads and roles.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{oneshot, watch};

use super::alarm::AlarmTimer;
use super::budget::Budget;
use super::calls::{AnswerFuture, before};
use super::machine::{Machine, Outcome, Reply, cookie_of, cookie_with_slot};
use super::reads::Reads;
use super::request::too_large;
use super::settings::members_of;
use super::state::{State, Typed};
use super::{
    Application, DiskApplication, Member, OnDisk, ReadError, ReplicaControl, Replicable, RequestId, Settings,
    StartFailure, WriteError,
};
use crate::node::replicated::{Kind, Objects, Request, Shutdown, ShutdownStep, Submission};
use crate::replica::{Cookie, Grouping, Refused, Replica, StopReason};
use crate::runtime::service_threads::service_thread;
use crate::types::{Decree, MemberId, MemberSet};

/// The pause between two steps of a shutdown.
const SHUTDOWN_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The pause between two reads of `ready`. A read fails without waiting if the member's state contradicts the
/// log.
const READY_RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The member that leads the set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leader {
    /// The id of the leader.
    pub id: MemberId,
    /// Where clients reach the leader; see [`Member::with_client_address`]. Empty if no address was given.
    pub client_address: String,
}

/// The role of this member, and how far it has applied the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Progress {
    /// This member leads the set, and has applied all commands of earlier leaders.
    pub is_leader: bool,
    /// The last applied decree.
    pub applied: Decree,
    /// How many times the application's state was loaded. It is loaded at the start, and at each restart in
    /// place.
    pub run: u64,
    /// Whether the replica has stopped. All pending calls have then ended too.
    pub has_ended: bool,
}

/// A handle to the replica of a replicated application. Clones refer to the same replica. The replica stops
/// when the last handle is dropped, or when [`shutdown`](Self::shutdown) is called.
pub struct Replicated<A: Replicable>(pub(super) Arc<Inner<A>>);

pub(super) struct Inner<A: Replicable> {
    pub(super) replica: Replica,
    pub(super) machine: Arc<Machine<A>>,
    reads: Reads,
    pub(super) budget: Budget,
    /// The last known member list. It is cached, because a replica that restarts in place has no list until
    /// it has loaded its state.
    members: Mutex<Arc<MemberSet>>,
}

impl<A: Replicable> Clone for Replicated<A> {
    fn clone(&self) -> Self {
        Replicated(Arc::clone(&self.0))
    }
}

impl<A: Replicable> fmt::Debug for Replicated<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replicated").field("replica", &self.0.replica).finish_non_exhaustive()
    }
}

impl<A: Replicable> Drop for Inner<A> {
    fn drop(&mut self) {
        // Unloading waits for threads, and the caller may not be allowed to block, so another thread unloads
        // the replica.
        let replica = self.replica.clone();
        if let Err(error) =
            std::thread::Builder::new().name("rsl end".to_owned()).spawn(move || replica.unload())
        {
            tracing::error!(%error, "no thread to end the replica");
        }
    }
}

/// Returns the members of `set`, each with the client address that it has announced. An announced address
/// overrides the stored address, which may be stale after a restore from a backup.
fn announced(replica: &Replica, set: &MemberSet) -> Vec<Member> {
    let mut members = members_of(set);
    let shared = replica.shared();
    let addresses = shared.client_addresses.lock();
    for member in &mut members {
        if let Some(address) = addresses.get(&member.id()) {
            member.client = String::from_utf8_lossy(address).replace(['\n', '\r'], " ");
        }
    }
    members
}

/// The member that leads the set, as far as this member knows. A member that has heard of no primary for a
/// while returns `None`.
pub(super) fn leader_of(replica: &Replica) -> Option<Leader> {
    let node = replica.leader()?;
    let members = announced(replica, &replica.configuration().1);
    let client_address =
        members.into_iter().find(|member| member.id() == node.id).map(|member| member.client);
    Some(Leader { id: node.id, client_address: client_address.unwrap_or_default() })
}

pub(super) fn answer_of<T>(outcome: Outcome<T>) -> Result<T, WriteError> {
    match outcome.map_err(|error| *error)? {
        Reply::Answer(answer) => Ok(answer),
        Reply::Checkpoint(..) => unreachable!("a command has an answer"),
    }
}

/// Runs the blocking function `body` on a new thread.
pub(super) async fn blocking<T: Send + 'static>(
    body: impl FnOnce() -> T + Send + 'static,
) -> std::io::Result<T> {
    let (sender, receiver) = oneshot::channel();
    let run = move || drop(sender.send(catch_unwind(AssertUnwindSafe(body))));
    service_thread("rsl call").spawn(run)?;
    receiver.await.map_err(std::io::Error::other)?.map_err(|payload| {
        let text = payload.downcast_ref::<String>().map(String::as_str).or(payload.downcast_ref().copied());
        std::io::Error::other(format!("it has panicked: {}", text.unwrap_or("(no text)")))
    })
}

/// Arranges for the process to exit if the replica stops without being asked to, so that the service manager
/// restarts the process.
fn exit_after_failure(replica: Replica) -> std::io::Result<()> {
    let watch = move || {
        if let Some(reason) = replica.wait().filter(|reason| !matches!(reason, StopReason::Unloaded)) {
            tracing::error!(?reason, "the member has ended, and stop_host ends its process");
            std::process::exit(1);
        }
    };
    service_thread("rsl host").spawn(watch).map(drop)
}

/// Runs `body` inside `runtime`, if there is a runtime, so that `body` can spawn tasks on it.
fn within<T>(runtime: Option<&Handle>, body: impl FnOnce() -> T) -> T {
    let _entered = runtime.map(Handle::enter);
    body()
}

impl<A: Application> Replicated<A> {
    /// Restores the state from the directory and joins the set. `create` returns an application with an empty
    /// state. The replica calls `create` again whenever it loads a checkpoint or verifies one that it has
    /// saved.
    ///
    /// # Errors
    /// When the settings are invalid, the directory cannot be used, or the ports are taken.
    pub async fn start(
        settings: Settings,
        create: impl Fn() -> A + Send + Sync + 'static,
    ) -> Result<Replicated<A>, StartFailure> {
        // A closure of size zero captures nothing that its objects could share.
        let objects = if size_of_val(&create) == 0 { Objects::Separate } else { Objects::MayShare };
        Replicated::launch(settings, move |memory| {
            let first = create();
            if let Some(flaw) = first.flaw_of_type() {
                tracing::error!(alert = true, flaw, "the state cannot be saved");
            }
            Machine::new(first, Some((Box::new(move || Typed(create())), objects)), memory)
        })
        .await
    }
}

impl<D: DiskApplication> Replicated<OnDisk<D>> {
    /// Resumes from the application's stored state, and joins the set. If that state is empty or too old, the
    /// member then copies the state from another member. You may delete the store and keep the member
    /// directory. Never delete the member directory while keeping the store.
    ///
    /// # Errors
    /// Like [`start`](Replicated::start), and when the state is ahead of the log or belongs to another set.
    pub async fn start_on_disk(settings: Settings, application: D) -> Result<Self, StartFailure> {
        Replicated::launch(settings, move |memory| Machine::new(OnDisk(application), None, memory)).await
    }
}

impl<A: Replicable> Replicated<A> {
    /// Starts the replica. `machine` creates the `Machine`, and receives the value of the setting
    /// `stream_memory` as its argument.
    pub(super) async fn launch(
        settings: Settings,
        machine: impl FnOnce(usize) -> Machine<A> + Send + 'static,
    ) -> Result<Replicated<A>, StartFailure> {
        let runtime = Handle::try_current().ok();
        // Spawn helper tasks only on a runtime that is always running. A single-threaded runtime runs tasks
        // only inside `block_on`, so calls from other threads could stall.
        let is_driven = |runtime: &Handle| {
            settings.has_own_runtime || runtime.runtime_flavor() == RuntimeFlavor::MultiThread
        };
        let helpers = runtime.clone().filter(is_driven);
        let setup = settings.into_setup()?;
        // Create the handle on the thread that starts the replica. If the caller stops waiting, the handle is
        // then dropped, which stops the replica.
        let start = move || {
            let memory = usize::try_from(setup.config.stream_memory.as_bytes()).unwrap_or(usize::MAX);
            let machine = within(runtime.as_ref(), || machine(memory));
            let machine = Arc::new(machine.ending_calls_on(helpers.as_ref()));
            let replica = Replica::start_host(setup, |replica| machine.attach(replica))?;
            let run = replica.run();
            let reads = Reads::new(replica.clone(), run.config.read_timeout, helpers);
            let members = Mutex::new(replica.configuration().1);
            let budget = Budget::new(run.config.queue_limit.as_bytes(), run.request_queue.longest_request());
            let inner = Inner { replica, machine, reads, budget, members };
            let start_alarm = |alarm: &Arc<AlarmTimer>| alarm.start(inner.replica.clone());
            inner.machine.freshness.start(
                inner.replica.clone(),
                inner.machine.progress.clone(),
                run.config.read_timeout,
            );
            inner.machine.alarm.iter().try_for_each(start_alarm).map_err(StartFailure::Thread)?;
            if run.config.stop_host {
                exit_after_failure(inner.replica.clone()).map_err(StartFailure::Thread)?;
            }
            Ok(Replicated(Arc::new(inner)))
        };
        blocking(start).await.map_err(StartFailure::Thread)?
    }

    /// Replicates a command and returns the answer of the application. The command is on stable storage of a
    /// majority by then. Only the leader accepts the command; see [`write_anywhere`](Self::write_anywhere).
    /// Dropping the future does not cancel the command.
    ///
    /// # Errors
    /// [`WriteError::is_not_executed`] tells whether the command can be repeated without harm.
    pub async fn write(&self, command: &A::Command) -> Result<A::Answer, WriteError> {
        let _share = self.share([command])?;
        let request = self.request(Kind::Command, command, None).await?;
        answer_of(self.submit(request, cookie_of)?.await)
    }

    /// Like [`write`](Self::write). If the client repeats the request, for instance because the outcome was
    /// unknown, the command is not applied again. What the repeat gets depends on what the set still knows:
    ///
    /// | the set keeps | of | a repeat gets |
    /// |---|---|---|
    /// | the last answer | the most recent clients, up to 16 MiB in all | that answer |
    /// | the last request | the 10,000 most recent clients | [`WriteError::AnswerLost`] |
    /// | the last number | up to a million forgotten clients | [`WriteError::Forgotten`] |
    /// | the highest number | all others together | [`WriteError::Forgotten`] |
    ///
    /// Once the last row applies, a new client with a low number gets that error too, because the set cannot
    /// distinguish it from a forgotten client. The error names the number to exceed.
    ///
    /// A repeat must have the same command, or it gets [`WriteError::OtherCommand`]. The set compares the
    /// encoded forms. In JSON it ignores all order, and fields that are zero, empty or `null`. Any other
    /// codec must give equal bytes for equal commands.
    ///
    /// # Errors
    /// Like [`write`](Self::write), and the errors in the table above.
    pub async fn write_once(&self, id: RequestId, command: &A::Command) -> Result<A::Answer, WriteError> {
        let _share = self.share([command])?;
        let mut request = self.request(Kind::Numbered(id), command, None).await?;
        let Inner { replica, machine, .. } = &*self.0;
        let command = Request::parse(&request).expect("it was just encoded").command;
        let id = (id, machine.core.fingerprint(command));
        // A new leader knows the earlier requests only once it has recovered, so the call may have to wait.
        let call = loop {
            let slot = match machine.numbered_slots.try_acquire() {
                Ok(slot) => slot,
                Err(_) => machine.numbered_slots.acquire().await.map_err(|_| WriteError::Stopped)?,
            };
            let term = machine.core.term();
            let submit = || self.submit(std::mem::take(&mut request), cookie_with_slot);
            match machine.core.submit_numbered(id, replica.is_primary_as_told(), submit) {
                Submission::NotLeader => return Err(self.refusal(Refused::NotPrimary)),
                Submission::Known(answer) => return Ok(answer.map_err(WriteError::unanswered)?.0),
                Submission::Submitted(call) => {
                    let call = call?;
                    // The permit is returned when the request is executed or aborted.
                    slot.forget();
                    break call;
                }
                Submission::Recovering => drop(slot),
            }
            let has_changed = |progress: &Progress| {
                machine.core.is_recovered() || machine.core.term() != term || progress.has_ended
            };
            if self.progress().wait_for(has_changed).await.is_ok_and(|progress| progress.has_ended) {
                return Err(WriteError::Stopped);
            }
        };
        answer_of(call.await)
    }

    /// Registers a call and submits its request to the replica. `cookie` turns the call's number into the
    /// request cookie.
    pub(super) fn submit(
        &self,
        request: Bytes,
        cookie: fn(usize) -> Cookie,
    ) -> Result<AnswerFuture<'_, Outcome<A::Answer>>, WriteError> {
        let call = self.0.machine.calls.begin();
        let replicate = |()| self.0.replica.replicate(request, cookie(call.number()), Grouping::Batched);
        let Err(refused) = self.0.machine.check_open().and_then(replicate) else { return Ok(call) };
        call.withdraw();
        Err(self.refusal(refused))
    }

    pub(super) fn refusal(&self, refused: Refused) -> WriteError {
        match refused {
            _ if self.is_ending() => WriteError::Stopped,
            Refused::QueueFull => WriteError::Busy,
            Refused::NotForwarded => WriteError::NotTaken,
            Refused::InvalidParameter => WriteError::Invalid(too_large()),
            _ => WriteError::NotLeader(self.leader()),
        }
    }

    /// Performs a consistent read, and can be called on any member. `read` sees every write that was
    /// acknowledged before this call. Many reads can share the one round of messages that confirms that the
    /// state is current, and nothing is written.
    ///
    /// # Errors
    /// When the [read timeout](Settings::read_timeout) expires first, or the replica has ended.
    pub async fn read<R>(&self, read: impl FnOnce(&A) -> R) -> Result<R, ReadError> {
        self.read_state(|state| read(&state.application().0)).await
    }

    /// Waits until the state is current, and then for its lock, without blocking the thread for long.
    pub(super) async fn read_state<R>(&self, read: impl FnOnce(&State<A>) -> R) -> Result<R, ReadError> {
        let mut until = None;
        loop {
            let run = self.catch_up(&mut until).await?;
            let Machine { core, turnstile, .. } = &*self.0.machine;
            // While a woken read holds its ticket, the execution thread leaves the lock to it.
            let mut ticket = None;
            loop {
                // Try the lock at once, after a short wait, and once more after queuing for a wake-up.
                let mut queued = None;
                let short_wait = || core.state_within(turnstile.patience());
                let last_try = || {
                    queued = Some(turnstile.queue());
                    core.state_within(Duration::ZERO)
                };
                match core.state_within(Duration::ZERO).or_else(short_wait).or_else(last_try) {
                    // The replica has restarted in place since the read was confirmed, so this state may be
                    // stale. Start the read again.
                    Some(state) if state.run() != run => break,
                    Some(state) if state.is_torn() => return Err(ReadError::Stopped),
                    Some(state) => return Ok(read(&state)),
                    None => drop(ticket.take()),
                }
                let until = *until.get_or_insert_with(|| self.0.reads.deadline());
                if let Some(queued) = queued {
                    ticket = Box::pin(before(until, queued)).await.ok_or(ReadError::TimedOut)?.ok();
                }
            }
        }
    }

    /// Reads the local state without contacting other members. The state contains every write that was
    /// acknowledged more than `max_age` ago. The call blocks its thread while a batch is applied.
    ///
    /// A member normally confirms once a second that it is up to date. Only while callers pass a small
    /// `max_age` does it confirm more often, up to a hundred times a second. So the first call with a
    /// `max_age` below two seconds may fail at a healthy member.
    ///
    /// # Errors
    /// [`ReadError::Stale`] when this member has no state, or has not been current within that age. Also when
    /// the replica has ended.
    pub fn read_recent<R>(&self, max_age: Duration, read: impl FnOnce(&A) -> R) -> Result<R, ReadError> {
        let Inner { replica, machine, .. } = &*self.0;
        if self.has_ended() {
            return Err(ReadError::Stopped);
        }
        let run = machine.run.load(Ordering::SeqCst);
        let leased = replica.is_current().then_some(run);
        let run = leased.or_else(|| machine.freshness.run_within(max_age)).ok_or(ReadError::Stale)?;
        // Loading may keep the state locked for a long time, so check before taking the lock.
        let is_usable = || replica.shared().progress.has_usable_state();
        let state =
            is_usable().then(|| machine.core.state()).filter(|state| state.run() == run && is_usable());
        match state.ok_or(ReadError::Stale)? {
            state if state.is_torn() => Err(ReadError::Stopped),
            state => Ok(read(&state.application().0)),
        }
    }

    /// Reads whatever state this member has. The state may be arbitrarily stale, and even older than the
    /// state that an earlier call saw. It may also be **empty**, if the member has a new disk or has failed
    /// to load a state. To answer a client, use [`read_recent`](Self::read_recent). The call blocks its
    /// thread while a batch is applied. With `prove_checkpoints` off, it also blocks while a copy of the
    /// state is loaded.
    pub fn read_local<R>(&self, read: impl FnOnce(&A) -> R) -> R {
        read(&self.0.machine.core.state().application().0)
    }

    /// Waits until this member has applied every write that was acknowledged before this call. Returns how
    /// many times the state has been loaded ([`Progress::run`]), because loading it again voids that
    /// guarantee. If the call has to wait and `until` is `None`, it stores the read's deadline in `until`.
    async fn catch_up(&self, until: &mut Option<Instant>) -> Result<u64, ReadError> {
        let Inner { machine, reads, .. } = &*self.0;
        loop {
            let run = machine.run.load(Ordering::SeqCst);
            if self.0.replica.is_current() {
                // Yield now and then. Otherwise a caller that reads in a loop would starve other tasks.
                tokio::task::coop::consume_budget().await;
                return Ok(run);
            }
            let until = *until.get_or_insert_with(|| reads.deadline());
            match reads.until_current(until).await {
                Ok(()) => return Ok(run),
                Err(Refused::ShuttingDown) => {}
                Err(_) => return Err(ReadError::TimedOut),
            }
            // Rare waits are boxed, so that they do not enlarge the future of every read.
            Box::pin(self.await_restart(run, until)).await?;
        }
    }

    /// Waits until the replica, which is ending its `run`, has restarted in place. Fails if it has stopped.
    async fn await_restart(&self, run: u64, until: Instant) -> Result<(), ReadError> {
        let mut progress = self.progress();
        let next = progress.wait_for(|progress| progress.has_ended || progress.run != run);
        match before(until, next).await.ok_or(ReadError::TimedOut)? {
            Ok(progress) if !progress.has_ended => Ok(()),
            _ => Err(ReadError::Stopped),
        }
    }

    /// Waits until a consistent read succeeds, which shows that the set is available and this member is up to
    /// date.
    ///
    /// # Errors
    /// When the replica ends first.
    pub async fn ready(&self) -> Result<(), ReadError> {
        loop {
            match self.confirm_current().await {
                Err(ReadError::TimedOut) => {}
                result => return result,
            }
            before(Instant::now() + READY_RETRY_INTERVAL, std::future::pending::<()>()).await;
        }
    }

    /// Makes a consistent read. If it succeeds, records that this member is up to date, which local reads and
    /// streams rely on.
    pub(super) async fn confirm_current(&self) -> Result<(), ReadError> {
        let begun = Instant::now();
        self.read_state(State::run).await.map(|run| self.0.machine.freshness.confirm(run, begun))
    }

    /// The member that leads the set, as far as this member knows. This member returns itself only when it
    /// [is the leader](Self::is_leader).
    #[must_use]
    pub fn leader(&self) -> Option<Leader> {
        leader_of(&self.0.replica).filter(|leader| leader.id != self.0.replica.node().id || self.is_leader())
    }

    /// Returns whether this member is the leader. A leader's state contains every write that earlier leaders
    /// have acknowledged.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.0.replica.is_primary_as_told() && self.0.machine.core.is_recovered()
    }

    /// The present members.
    #[must_use]
    pub fn members(&self) -> Vec<Member> {
        let mut known = self.0.members.lock();
        let (_, present) = self.0.replica.configuration();
        if !present.nodes.is_empty() {
            *known = present;
        }
        announced(&self.0.replica, &known)
    }

    /// Waits until this member knows of a leader other than `known`, and returns it. `None` means that there
    /// is an election.
    ///
    /// # Errors
    /// When the replica has ended.
    pub async fn leader_changed(&self, known: Option<MemberId>) -> Result<Option<Leader>, ReadError> {
        let mut signal = self.0.machine.leader.subscribe();
        while !self.has_ended() {
            let leader = self.leader();
            if leader.as_ref().map(|leader| leader.id) != known {
                return Ok(leader);
            }
            signal.changed().await.map_err(|_| ReadError::Stopped)?;
        }
        Err(ReadError::Stopped)
    }

    /// Returns a receiver that holds this member's current role and position, and reports changes to them.
    /// Holding a `borrow()` of the receiver delays other watchers, but not the member.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<Progress> {
        self.0.machine.watchers.add(&self.0.machine.progress)
    }

    /// Like `watch`, but the member is blocked while the caller holds the guard from the receiver's
    /// `borrow()`. The caller must drop that guard promptly.
    pub(crate) fn progress(&self) -> watch::Receiver<Progress> {
        self.0.machine.progress.subscribe()
    }

    /// The underlying replica, for its status, counters and settings.
    #[must_use]
    pub fn replica(&self) -> ReplicaControl<'_> {
        ReplicaControl(&self.0.replica)
    }

    pub(super) fn has_ended(&self) -> bool {
        self.0.machine.progress.borrow().has_ended
    }

    /// Whether the replica has ended, or an orderly stop has begun.
    pub(super) fn is_ending(&self) -> bool {
        self.0.machine.is_closing() || self.has_ended()
    }

    /// The [version](Application::service_version) of the set, as of the last log entry that this member has
    /// applied.
    #[must_use]
    pub fn version(&self) -> u32 {
        self.0.machine.core.version()
    }

    /// Waits until the replica has ended, by [`shutdown`](Self::shutdown) or because it cannot continue, and
    /// returns the reason.
    pub async fn ended(&self) -> Option<StopReason> {
        // Wait asynchronously first, so that the blocking wait below is short. Otherwise dropping this future
        // would leave a blocked thread behind. `leader` signals the end too, and unlike `progress` it does
        // not wake this task for each decree.
        let mut signal = self.0.machine.leader.subscribe();
        while !self.has_ended() && signal.changed().await.is_ok() {}
        let replica = self.0.replica.clone();
        blocking(move || replica.wait()).await.ok().flatten()
    }

    /// Gives up the leadership of this member, if it leads and another one can take over. Waits until that
    /// leadership has ended. The member keeps its state and continues to answer reads.
    pub async fn transfer_leadership(&self) {
        let Inner { replica, machine, .. } = &*self.0;
        let term = machine.core.term();
        if replica.is_primary() && self.has_other_voters() {
            replica.relinquish_primary();
            let _ =
                self.progress().wait_for(|progress| machine.core.term() != term || progress.has_ended).await;
        }
    }

    fn has_other_voters(&self) -> bool {
        self.members().iter().filter(|member| member.is_voting()).count() > 1
    }

    /// Stops the replica within ten seconds. New writes at this member fail with [`WriteError::Stopped`], and
    /// writes in flight get three seconds to complete. A leader then transfers its leadership, so that the
    /// other members can write to its successor without waiting for an election delay.
    ///
    /// The member does not apply the rest of its backlog, and a running `save` or `load` gets an I/O error.
    /// The member does wait for a running `apply`, store transaction or digest to finish.
    pub async fn shutdown(&self) {
        let replica = self.0.replica.clone();
        let machine = Arc::clone(&self.0.machine);
        let mut shutdown = Shutdown::new(replica.node().id, self.has_other_voters());
        let ended = blocking(move || {
            machine.close();
            let begun = Instant::now();
            loop {
                let leader = replica.leader().map(|leader| leader.id);
                match shutdown.step(begun.elapsed(), leader, machine.calls.are_awaited()) {
                    ShutdownStep::Wait => std::thread::sleep(SHUTDOWN_POLL_INTERVAL),
                    ShutdownStep::Relinquish => replica.relinquish_primary(),
                    ShutdownStep::Unload => break,
                }
            }
            drop(machine);
            replica.unload();
        });
        if let Err(error) = ended.await {
            tracing::error!(%error, "no thread to end the replica");
        }
    }
}
