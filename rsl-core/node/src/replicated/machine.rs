//! The `Core`, which executes the log on an application, together with its table of clients and its time.
//!
//! The requests of one log entry (a `Vote`) form a *batch*, and a `Head` summarizes them. Besides the
//! service's commands, a batch may hold requests of the library. One of them asks for a *digest*, a hash of
//! the state, and a later *record* puts the majority's digest into the log for all members to compare with.
//! The state is in memory, or on disk in the application's *store*. `ServiceState` has what this thread
//! shares with the event loop.

mod checkpoints;
mod invariants;

use std::any::Any;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};
use rsl_core_protocol::format::Unfinished;
use rsl_core_protocol::types::{Decree, Instant, RareBranch};
use rsl_core_protocol::wire::Vote;

use super::meter::Meter;
use super::state::BatchInput;
use super::state_check::canary::Canary;
use super::state_check::proof::caught;
use super::streams::Saver;
use super::submit::{LastStamp, Leadership};
use super::{Alarm, ByteApplication, Callers, CoreHost, Done, Objects, Recent, State, Traits, ValueCheck};
use crate::service_data::request::Head;
use crate::service_data::rules::TooOld;
use crate::service_data::{Clients, DigestRecord, Kind, cure_of_unreadable};
use crate::shared::ServiceState;
use crate::state_check::{DigestNeed, MIN_DIGEST_PAUSE, QUICK_DIGEST};

/// Callers get their answers in portions of this size, so that they continue while the rest of the decree is
/// executed.
pub const ANSWERS_PER_RELEASE: u32 = 128;

/// A digest that is due. It must be passed to [`Core::take_digest`] before execution continues.
#[derive(Debug)]
#[must_use]
pub struct DueDigest {
    decree: Decree,
    due_at: Instant,
}

/// Why a member must stop.
#[derive(Debug, thiserror::Error)]
#[error("{why}")]
pub struct Ended {
    /// Why the member must stop. If the application failed in a command, the text includes that command's
    /// position.
    pub why: String,
    /// The application has panicked.
    pub is_panic: bool,
}

impl From<io::Error> for Ended {
    fn from(error: io::Error) -> Ended {
        Ended { why: error.to_string(), is_panic: false }
    }
}

impl Ended {
    pub(super) fn of_panic(payload: &(dyn Any + Send)) -> Ended {
        let text = payload
            .downcast_ref::<&str>()
            .copied()
            .or_else(|| payload.downcast_ref::<String>().map(String::as_str));
        Ended { why: text.unwrap_or("a panic without a text").to_owned(), is_panic: true }
    }
}

/// Creates an application object with an empty state.
pub type Create<A> = Box<dyn Fn() -> A + Send + Sync>;

/// One member's copy of a replicated application. Other threads may use it for reads and writes while it
/// executes the log.
pub struct Core<A> {
    /// Makes an empty application. `None` for a state on disk, which is loaded in place.
    create: Option<Arc<dyn Fn() -> A + Send + Sync>>,
    /// Whether several state objects may exist at once.
    objects: Objects,
    /// Detects state objects that share their data.
    canary: Mutex<Option<Canary<A>>>,
    /// True if the application's factory modified the live state while it created a new state object.
    is_cleared: AtomicBool,
    pub(super) traits: Traits,
    /// The highest version of the set that this member's state has ever had.
    version: AtomicU32,
    /// The earliest time for the next routine digest. A digest may be computed earlier if an operator or a
    /// member is waiting for it, or if it must be compared with a digest in the log.
    next_digest_at: Mutex<Instant>,
    state: RwLock<State<A>>,
    /// The table of clients. It has its own lock, so that submitting a write does not wait for the
    /// application.
    clients: RwLock<Clients>,
    /// The newest applied entries, for the streams of commands.
    recent: Recent,
    /// Whether the warning about the memory of the keys has been given.
    pub(super) has_outgrown_share: AtomicBool,
    saver: Mutex<Saver>,
    pub(super) leadership: Leadership,
    pub(super) last_stamp: Mutex<Option<LastStamp>>,
}

impl<A: ByteApplication> Core<A> {
    /// Creates the `Core` for `application`. `create` makes an empty state object, and is `None` for a state
    /// on disk. Up to `stream_memory` bytes of recent log entries are kept for the streams of applied
    /// commands.
    pub fn new(mut application: A, create: Option<Create<A>>, stream_memory: usize) -> Core<A> {
        Core {
            create: create.map(Arc::from),
            objects: Objects::default(),
            canary: Mutex::default(),
            is_cleared: AtomicBool::new(false),
            traits: application.traits(),
            version: AtomicU32::new(0),
            next_digest_at: Mutex::default(),
            state: RwLock::new(State::new(application)),
            clients: RwLock::default(),
            recent: Recent::new(stream_memory),
            has_outgrown_share: AtomicBool::new(false),
            saver: Mutex::default(),
            leadership: Leadership::default(),
            last_stamp: Mutex::default(),
        }
    }

    /// Declares whether the objects that `create` makes may share data.
    #[must_use]
    pub fn with_objects(self, objects: Objects) -> Core<A> {
        Core { objects, ..self }
    }

    const fn is_on_disk(&self) -> bool {
        self.create.is_none()
    }

    /// Whether the application is told the time before each batch, and has an alarm.
    pub const fn keeps_time(&self) -> bool {
        self.traits.keeps_time
    }

    /// Whether the application declares a version.
    pub const fn has_versions(&self) -> bool {
        self.traits.version > 0
    }

    /// Returns the highest version of the set that this member has applied.
    pub fn version(&self) -> u32 {
        self.version.load(Ordering::Acquire)
    }

    /// The current state. Execution waits while the guard is held.
    pub fn state(&self) -> RwLockReadGuard<'_, State<A>> {
        self.state.read()
    }

    /// Like [`state`](Self::state), but `None` if the application keeps the state locked for longer than
    /// `patience`.
    pub fn state_within(&self, patience: Duration) -> Option<RwLockReadGuard<'_, State<A>>> {
        if patience.is_zero() { self.state.try_read() } else { self.state.try_read_for(patience) }
    }

    /// The clients of `write_once`. A caller that also needs the state must lock the state first.
    pub fn clients(&self) -> RwLockReadGuard<'_, Clients> {
        self.clients.read()
    }

    /// The version of this build.
    pub const fn own_version(&self) -> u32 {
        self.traits.version
    }

    /// The newest applied decrees.
    pub const fn recent(&self) -> &Recent {
        &self.recent
    }

    /// Executes a log entry that has requests, and then computes a digest if the entry asks for one.
    ///
    /// # Errors
    /// When the member must stop. The outcome of each request whose answer has not been delivered is then
    /// unknown.
    pub fn execute(
        &self,
        vote: &Vote,
        host: &impl CoreHost,
        callers: &mut impl Callers<A::Answer>,
    ) -> Result<(), Ended> {
        if let Some(due) = self.apply_decree(vote, host, callers)? {
            self.take_digest(due, host);
        }
        Ok(())
    }

    /// The first part of [`execute`](Self::execute), without the digest. The simulator lets time pass between
    /// this part and the digest.
    ///
    /// # Errors
    /// Like `execute`.
    pub fn apply_decree(
        &self,
        vote: &Vote,
        host: &impl CoreHost,
        callers: &mut impl Callers<A::Answer>,
    ) -> Result<Option<DueDigest>, Ended> {
        let service = host.service();
        let decree = vote.decree();
        // The indexes of the requests that are not applied. Streams leave them out.
        let mut unapplied = Vec::new();
        let mut done_count = 0;
        let count = vote.request_count();
        // A write that follows an answer must have a later stamp, so that a restore can cut between them.
        *self.last_stamp.lock() = None;
        let mut state = self.state.write();
        let meter = Meter::begin(host, callers.is_next_own());
        let mut on_done = |done| {
            if matches!(done, Done::Repeated(_) | Done::Skipped) {
                unapplied.push(done_count);
            }
            done_count += 1;
            callers.hold(done);
            if done_count < count {
                meter.begin_request(done_count, callers.is_next_own());
            } else {
                meter.end_requests(count);
            }
            // With a state on disk, no answer is delivered before the end of the batch, because the
            // transaction may still fail.
            if done_count % ANSWERS_PER_RELEASE == 0 && !self.is_on_disk() {
                callers.release();
            }
        };

        let head = Head::of(vote, state.time);
        let has_rung = state.alarm.is_some_and(|alarm| alarm <= head.time);
        // The state counts as half-applied until the batch is complete, so every early return leaves it so.
        state.is_torn = true;
        let outcome = match TooOld::check(head.version, self.traits.version) {
            Ok(()) => {
                self.prepare_batch(&mut state, vote, head, &service);
                self.apply(&mut state, vote, &meter, &service, &mut on_done)
            }
            Err(too_old) => Err(Ended::from(too_old)),
        };
        if let Err(ended) = outcome {
            // This member must stop acting as leader. `clients` may hold answers from the failed transaction,
            // and a leader would return those answers for duplicate requests.
            self.end_term();
            return Err(ended);
        }
        if done_count != count {
            let why = if service.is_abandoned() {
                "a batch is incomplete"
            } else {
                "`apply` has returned before `Batch::run` had all commands"
            };
            return Err(io::Error::other(why).into());
        }

        // The batch is complete. Publish it, and answer the remaining callers.
        state.is_torn = false;
        let took = meter.end(count);
        service.apply_totals.lock().add(took);
        self.recent.add(vote, state.time, has_rung, unapplied, state.answers.take());
        self.publish(&mut state, &service, Some(head));
        // With a backlog, this thread would otherwise lock the state again before a blocked read wakes up.
        RwLockWriteGuard::unlock_fair(state);
        callers.release();
        callers.applied(decree);

        // The remaining work does not delay the answers.
        if head.has_records {
            self.show_digest_to_canary(decree, &service);
            if self.is_on_disk() && head.only_records {
                self.store_recorded_digest(host, &service)?;
            }
        }
        if self.is_on_disk() && self.state.read().is_sync_due(host) {
            // Asking for the position makes the store durable.
            self.state.write().stored_position(host)?;
        }
        // `check` is set if the batch asks for a digest. A demanded digest must not be skipped to save time.
        let Some(is_demanded) = head.check else { return Ok(None) };
        Ok(self.due_digest(decree, is_demanded, host.now(), &service))
    }

    /// Applies what precedes the commands of a batch: its time, its version, its skips and its digests.
    fn prepare_batch(&self, state: &mut State<A>, vote: &Vote, head: Head, service: &ServiceState) {
        // Only an operator sets the time back. The times of the idempotency keys move with it.
        if head.time < state.time {
            self.clients.write().keys.turn_back(state.time.0 - head.time.0);
        }
        state.enter(vote.decree(), head, service.skips_in(vote.decree()));
        // A store saves the verdict with every batch, even one without records.
        if head.has_records || self.is_on_disk() {
            compare_with_digests(state, vote, head, service);
        }
    }

    /// An agreed digest may show that the canary, which detects shared data, has done its job.
    fn show_digest_to_canary(&self, decree: Decree, service: &ServiceState) {
        if let Some(canary) = &mut *self.canary.lock() {
            let decided = service.applied.lock().agreement.decided(decree);
            if let Some(digest) = decided {
                canary.see_digest(digest);
            }
        }
    }

    /// Persists the log's latest digest in the store, so that the member can verify its state after a
    /// restart. The digest is recomputed first and persisted only if it still matches, because even a batch
    /// without commands may change the state [V7-58].
    fn store_recorded_digest(&self, host: &impl CoreHost, service: &ServiceState) -> io::Result<()> {
        let covering = {
            let applied = service.applied.lock();
            // The recomputation delays execution, so only a cheap digest is worth it.
            if applied.digest_took > QUICK_DIGEST {
                return Ok(());
            }
            // The recorded digest of the present state, if there is one.
            applied.agreement.covering(applied.changed_at, applied.decree)
        };
        let still_holds = |record: &DigestRecord| {
            caught(|| self.state.read().application.digest()).is_ok_and(|digest| digest == record.digest)
        };
        let Some(record) = covering else { return Ok(()) };
        if !still_holds(&record) {
            return Ok(());
        }
        self.state.write().store_covering(record, host, &self.clients.read())
    }

    /// Passes a batch to the application. If a command fails, the error and the file `execution.txt` both
    /// name that command [V7-52].
    fn apply(
        &self,
        state: &mut State<A>,
        vote: &Vote,
        meter: &Meter<'_, impl CoreHost>,
        service: &Arc<ServiceState>,
        done: &mut dyn FnMut(Done<A::Answer>),
    ) -> Result<(), Ended> {
        let host = meter.host;
        let decree = vote.decree();
        // The command that is being applied, which a failure is attributed to.
        let mut unfinished = None;
        // A traced decree has each command noted in `execution.txt` first, in case the process dies in it.
        let is_traced = service.execution_record.begin(decree);
        // The application reports the index of each command, and `None` after the last one. If it fails
        // before the first command, the failure is not attributed to any command.
        let mut on_command = |index: Option<u32>| {
            let has_begun_commands = index.is_some() || unfinished.is_some();
            if has_begun_commands {
                if unfinished.is_none() {
                    meter.begin_commands();
                }
                unfinished = Some(Unfinished { decree, index });
            }
            if is_traced && let Some(position) = unfinished {
                service.execution_record.note(position);
            }
        };
        let apply = || {
            // The commands of a trusted batch need no check for fields that this build does not know.
            let is_trusted = self.has_versions() || service.is_readable(decree);
            let value_check = ValueCheck::of(service, self.traits, state.rules.version, decree);
            let input = BatchInput { vote, is_trusted, value_check, service, clients: &self.clients };
            state.apply(input, host, &mut on_command, done)?;
            self.set_alarm(state, host)
        };
        let failure = match catch_unwind(AssertUnwindSafe(apply)) {
            Ok(Ok(())) => {
                service.execution_record.finish(decree);
                return Ok(());
            }
            Ok(Err(error)) => Ended::from(error),
            Err(payload) => Ended::of_panic(&*payload),
        };
        let Some(unfinished) = unfinished else {
            tracing::error!(
                see = "docs/RECOVERY.md#a-poison-command",
                "the application has failed before any command of decree {decree}"
            );
            return Err(failure);
        };
        service.execution_record.fail(unfinished, &failure.why);
        let cure = cure_of_unreadable(&failure.why)
            .unwrap_or("if that ends every member, see docs/RECOVERY.md#a-poison-command");
        let why = format!("{failure}, in {unfinished} ({cure})");
        Err(Ended { why, ..failure })
    }

    /// Publishes the state's progress to the node. `head` describes the batch that was just applied, and is
    /// `None` after a load.
    fn publish(&self, state: &mut State<A>, service: &ServiceState, head: Option<Head>) {
        self.watch_key_share(service);
        let applied = &mut *service.applied.lock();
        applied.decree = state.decree;
        applied.time = state.time;
        // A batch that only records a digest does not count as a state change. Otherwise every digest would
        // trigger another digest.
        let only_records = head.is_some_and(|head| head.only_records);
        if !only_records {
            applied.changed_at = state.decree;
            let requests_digest = head.is_some_and(|head| head.check.is_some());
            applied.has_new_commands = !requests_digest;
            // All that the member applies until it has caught up must be checked before it is ready.
            let is_catching_up = applied.joined_at.is_none_or(|joined| state.decree <= joined);
            if is_catching_up {
                applied.must_match_from = state.decree;
            }
        }
        // Without new commands, the last change was the batch that requested a digest.
        if !applied.has_new_commands {
            applied.digest_requested_at = applied.changed_at;
        }
        applied.has_sealed_command |= head.is_some_and(|head| head.is_sealed);
        if applied.rules != state.rules {
            applied.rules = state.rules.clone();
            self.version.fetch_max(state.rules.version, Ordering::Release);
            service.wants_evaluation.store(true, Ordering::Relaxed);
        }
        state.answers.publish(applied);
    }

    /// Decides whether this member computes the digest that is due at `decree`, leaves it to the secondaries,
    /// or skips it [V7-49] [V7-65].
    fn due_digest(
        &self,
        decree: Decree,
        is_demanded: bool,
        now: Instant,
        service: &ServiceState,
    ) -> Option<DueDigest> {
        let is_pause_over = now >= *self.next_digest_at.lock();
        let applied = &mut *service.applied.lock();
        let need = applied.agreement.needs_digest(decree);

        // A serving primary leaves an optional digest to the secondaries, so that its clients do not wait.
        let may_delegate = || self.is_recovered() && service.may_delegate.load(Ordering::Relaxed);
        if need == DigestNeed::Optional && may_delegate() {
            RareBranch::DigestDelegated.reached();
            applied.delegated = Some(decree);
            applied.last_delegated = Some(decree);
            applied.digest_handled_at = decree;
            service.wants_evaluation.store(true, Ordering::Relaxed);
            return None;
        }
        applied.delegated = None;

        let is_wanted = match need {
            DigestNeed::Required => true,
            DigestNeed::Optional => is_pause_over || is_demanded,
            DigestNeed::Useless => false,
        };
        let can_compute = || self.traits.has_digest && !service.is_abandoned();
        if is_wanted && can_compute() {
            applied.skipped_digest = None;
            return Some(DueDigest { decree, due_at: now });
        }
        applied.skipped_digest = Some(decree);
        applied.digest_handled_at = decree;
        None
    }

    /// Takes a digest of the state. Execution waits meanwhile, but reads do not [V7-49].
    pub fn take_digest(&self, due: DueDigest, host: &impl CoreHost) {
        let service = host.service();
        // Catch a panic in `digest`. Otherwise a digest request, which the library itself submits, would
        // crash every member.
        let digest = caught(|| self.state.read().application.digest());
        let ended = host.now();
        let took = ended.since(due.due_at);
        *self.next_digest_at.lock() = ended + took * MIN_DIGEST_PAUSE;
        let applied = &mut *service.applied.lock();
        applied.digest_handled_at = due.decree;
        applied.digest_count += 1;
        applied.digest_took = took;
        applied.failed_digest = digest.as_ref().err().map(|error| format!("its digest fails: {error}"));
        service.wants_evaluation.store(true, Ordering::Relaxed);
        match digest {
            Ok(digest) => applied.add_digest(due.decree, digest),
            Err(error) => {
                RareBranch::DigestFailed.reached();
                tracing::warn!(%error, "the application cannot give a digest of its state");
            }
        }
    }

    /// Tells the host when the application wants to be woken next.
    fn set_alarm(&self, state: &mut State<A>, host: &impl CoreHost) -> io::Result<()> {
        if self.keeps_time() {
            state.alarm = state.application.alarm()?;
            host.set_alarm(Alarm { at: state.alarm, reached: state.time });
        }
        Ok(())
    }
}

/// Compares the state with the digests that the log entry `vote` contains. Runs before the batch is applied,
/// so that a store saves the result in the same transaction as its new log position [V7-58].
fn compare_with_digests<A: ByteApplication>(
    state: &mut State<A>,
    vote: &Vote,
    head: Head,
    service: &ServiceState,
) {
    let applied = &mut *service.applied.lock();
    if head.has_records {
        for kind in vote.request_slices().filter_map(Kind::about_the_past) {
            if let Kind::Digest(record) = kind {
                applied.agreement.execute(record, applied.digest_at(record.decree));
                service.wants_evaluation.store(true, Ordering::Relaxed);
            }
        }
    }
    let verdict = applied.agreement.to_store(state.rules.version);
    if let Some(stored) = state.stored_verdict() {
        *stored = verdict;
    }
}
