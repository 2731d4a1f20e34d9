//! The handle of a replica. The application calls it from any thread.

mod status;

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, mpsc};
use std::time::{Duration, Instant};

use arc_swap::{ArcSwap, Guard};
use bytes::Bytes;
use parking_lot::Mutex;

use super::timer::{Timer, deadline};
use crate::engine::{Command, Event, Role, StopReason};
use crate::node::LastChange;
use crate::replica::shared::{Cookie, Grouping, LoopMessage, ReadCompletion, Refused, Shared, Watcher};
use crate::threads::is_loop_thread;
use crate::types::{Decree, MemberId, MemberSet, Node};

/// The interval at which the legacy Bootstrap checks for success. It always waits for at least one interval.
const LEGACY_BOOTSTRAP_INTERVAL: Duration = Duration::from_secs(1);

/// A replica. Clones are cheap and refer to the same replica. Dropping the handle does not end the replica:
/// [`unload`] does, and the replica ends itself when it must be restarted.
///
/// No method waits for a callback, so a callback may call every method unless its description forbids
/// that [API-107]. The library never ends the process [DEC-24]; [`wait`](Replica::wait) returns why a replica
/// has ended. With [`Setup::reload_in_place`](crate::replica::Setup::reload_in_place), a replica that copied
/// a checkpoint to catch up, or relinquished leadership, restarts in place and keeps its handle.
///
/// [`unload`]: Replica::unload
#[derive(Clone, Debug)]
pub struct Replica {
    node: Arc<Node>,
    /// The replica's shared state, which is replaced when the replica restarts in place.
    current: Arc<ArcSwap<Shared>>,
    pub(super) last_change: Arc<LastChange>,
}

impl Replica {
    pub(crate) fn new(shared: Arc<Shared>) -> Replica {
        let node = Arc::new(shared.node.clone());
        Replica { node, current: Arc::new(ArcSwap::new(shared)), last_change: Arc::default() }
    }

    /// Returns a handle that stays bound to the current `Shared`, even after the replica has restarted in
    /// place.
    pub(crate) fn bound_to_current_run(&self) -> Replica {
        Replica { current: Arc::new(ArcSwap::new(self.current_run())), ..self.clone() }
    }

    /// Registers this replica with the runtime and its metrics, for as long as a handle of the replica
    /// exists.
    pub(crate) fn register(&self) {
        self.shared().runtime.resources.replicas.add(&self.node, &self.current);
    }

    /// The replica's current shared state. A restart in place replaces it.
    pub(crate) fn shared(&self) -> Guard<Arc<Shared>> {
        self.current.load()
    }

    /// Like `shared`, but the result may be kept for a long time. A run lasts from one start to the next
    /// stop.
    pub(crate) fn current_run(&self) -> Arc<Shared> {
        self.current.load_full()
    }

    /// Points the handle to the replica's new shared state after a restart in place [PROTO-169].
    pub(crate) fn continue_as(&self, next: Arc<Shared>) {
        let previous = self.current.swap(next);
        for watcher in previous.reloaded() {
            self.watch(watcher);
        }
    }

    /// Submits a request [API-64..74]. After `Ok`, exactly one `execute` or `abort_request` returns the
    /// cookie. Never blocks.
    ///
    /// # Errors
    /// `InvalidParameter` when the request is empty or above the message limit [DEC-1], `NotPrimary`,
    /// `ShuttingDown`, or `QueueFull`. Then no callback gets the cookie.
    pub fn replicate(
        &self,
        request: impl Into<Bytes>,
        cookie: Cookie,
        grouping: Grouping,
    ) -> Result<(), Refused> {
        let shared = self.shared();
        shared.note_submission(shared.request_queue.submit(request.into(), cookie, grouping))
    }

    /// Submits a consistent read, which works on any replica and writes nothing to the log. The callback
    /// `execute_fast_read` gets the request when the local state is new enough. The replica asks a majority
    /// how new the state must be, and many reads share one query. After `Ok`, exactly one callback returns
    /// the cookie. If `timeout` expires, that callback is `abort_request` with `FastReadStale`. The timeout
    /// is reported only when a reader thread is free. While the replica restarts within its process, no
    /// reader thread runs until the state is restored.
    ///
    /// While a legacy member is connected, a query may take up to 100 ms longer, because such members write
    /// the query to their log.
    ///
    /// # Errors
    /// `InvalidParameter` when the request is empty or [too large](crate::replica::Setup::queue_limit),
    /// `QueueFull`, or `ShuttingDown`.
    pub fn consistent_read(
        &self,
        request: impl Into<Bytes>,
        cookie: Cookie,
        timeout: Duration,
    ) -> Result<(), Refused> {
        let payload = request.into();
        self.shared().reads.check_len(payload.len())?;
        self.submit_consistent_read(ReadCompletion::Callback { payload, cookie }, timeout)
    }

    /// Calls `done` once the local state contains every write that was acknowledged before this call. If
    /// `timeout` expires first, `done` receives `FastReadStale`. A thread of the library calls `done`, so
    /// `done` must return quickly. If the replica later restarts within its process, it may return to an
    /// older state.
    ///
    /// # Errors
    /// `QueueFull` or `ShuttingDown`. Then `done` is not called.
    pub fn when_current(
        &self,
        timeout: Duration,
        done: impl FnOnce(Result<(), Refused>) + Send + 'static,
    ) -> Result<(), Refused> {
        if !self.shared().is_starting() {
            return self.submit_consistent_read(ReadCompletion::Call(Box::new(done)), timeout);
        }

        // The reader threads normally enforce the timeout, but they do not run while the state is being
        // restored. Use a timer instead. `done` is called once, when the reply arrives or the timer fires.
        let done = Arc::new(Mutex::new(Some(done)));
        let call_done_once = move |result| {
            let done = done.lock().take();
            if let Some(done) = done {
                done(result);
            }
        };
        let on_timeout = call_done_once.clone();
        let until = deadline(timeout);

        // Dropping a timer cancels it, so `on_answer` keeps it alive. It starts only if the read is accepted.
        let timer = Arc::new(OnceLock::new());
        let timer_of_read = Arc::clone(&timer);
        let on_answer = move |result| {
            drop(timer_of_read);
            call_done_once(result);
        };
        self.submit_consistent_read(ReadCompletion::Call(Box::new(on_answer)), timeout)?;
        timer.get_or_init(|| Timer::start(until, move || on_timeout(Err(Refused::FastReadStale))));
        Ok(())
    }

    pub(crate) fn submit_consistent_read(
        &self,
        answer: ReadCompletion,
        timeout: Duration,
    ) -> Result<(), Refused> {
        let shared = self.shared();
        if !shared.accepts_reads() {
            return Err(Refused::ShuttingDown);
        }
        let read = shared.reads.submit_consistent(answer, timeout)?;
        shared.mailbox.event(Event::Read(read));
        Ok(())
    }

    /// Submits a read of the local state (a fast read). The read needs the state of decree `at` or a later
    /// one [API-75..78]. With a timeout of zero, the read is refused if it would have to wait. After `Ok`,
    /// exactly one callback returns the cookie.
    ///
    /// # Errors
    /// `InvalidParameter` when the request is empty or [too large](crate::replica::Setup::queue_limit),
    /// `FastReadStale`, `QueueFull`, or `ShuttingDown`. `ShuttingDown` is also returned before the replica
    /// starts and after it has ended.
    pub fn fast_read(
        &self,
        at: Decree,
        request: impl Into<Bytes>,
        cookie: Cookie,
        timeout: Duration,
    ) -> Result<(), Refused> {
        let shared = self.shared();
        if shared.is_early_read()? {
            return shared.reads.submit_early(at, request.into(), cookie, timeout);
        }
        shared.reads.submit(at, request.into(), cookie, timeout)
    }

    /// Adopts the first member set: stores it, sends it to the members, and waits for the first
    /// primary [API-89]. The call then waits up to a second for the callbacks that tell the application its
    /// role. The replica keeps the member set even if the call times out.
    ///
    /// # Errors
    /// `InvalidParameter`, `AlreadyBootstrapped`, or `BootstrapFailed`. The last of these means that this
    /// node is not in the set, another set was adopted, or the timeout expired. The founders
    /// of a new service also need [`init_directory`](crate::replica::init_directory).
    pub fn bootstrap(&self, members: MemberSet, timeout: Duration) -> Result<(), Refused> {
        if !self.shared().is_running() {
            return Err(Refused::BootstrapFailed);
        }
        if self.is_primary() && members.verify(self.shared().progress.version()).is_ok() {
            // Answer without asking the event loop, which may be waiting for the callback that makes this
            // call.
            return Err(Refused::AlreadyBootstrapped);
        }

        crate::settings::forms::warn_about(&members.nodes);
        let members = Arc::new(members);
        let timeout = timeout.max(LEGACY_BOOTSTRAP_INTERVAL);
        let (done, result) = mpsc::channel();
        self.shared().mailbox.post(LoopMessage::Bootstrap { members, timeout, done });
        // The event loop handles no timeouts while it is paused, so this wait needs its own timeout.
        result
            .recv_timeout(timeout.saturating_add(LEGACY_BOOTSTRAP_INTERVAL))
            .unwrap_or(Err(Refused::BootstrapFailed))?;

        // Wait until the application has been notified of its role. Services expect the primary to accept
        // requests as soon as `bootstrap` returns.
        let shared = self.current_run();
        let knows_role = || shared.order.lock().is_told(shared.progress.role() == Role::Primary);
        let begun = Instant::now();
        while !knows_role() && begun.elapsed() < LEGACY_BOOTSTRAP_INTERVAL {
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(())
    }

    /// Copies a checkpoint from a peer whose checkpoint is at least as new as the replica's own [API-101].
    /// After `Ok`, exactly one `state_copied` with this cookie follows on a separate thread.
    ///
    /// # Errors
    /// `ShuttingDown`, also when no thread can be created. If the call is made while the replica starts, and
    /// that start fails, no callback follows.
    pub fn copy_state_from_replica(&self, cookie: Cookie) -> Result<(), Refused> {
        let shared = self.current_run();
        if shared.request_queue.is_draining() || shared.mailbox.is_closed() {
            return Err(Refused::ShuttingDown);
        }
        // The caller cannot wait for a loop that does not run yet, nor for its own thread.
        if shared.is_starting() || is_loop_thread() {
            shared.mailbox.post(LoopMessage::CopyState { cookie, caller: None });
            return Ok(());
        }
        let start_copy = self.ask(|caller| LoopMessage::CopyState { cookie, caller: Some(caller) });
        let start_copy = start_copy.ok_or(Refused::ShuttingDown)?;
        start_copy().map_err(|_| Refused::ShuttingDown)
    }

    /// Asks the replica to start one election [API-85]. If the replica cannot do so yet, because it is busy
    /// with a checkpoint or with executing entries, it keeps trying for up to an election delay [HARD-332].
    /// With fast fail-over or leases, it also asks the primary to [hand over](Self::hand_over_to).
    pub fn attempt_promotion(&self) {
        self.command(Command::AttemptPromotion);
    }

    /// Hands leadership to `member`, which must be a voting member. Call this method on the primary or on
    /// `member` itself. That member has ten seconds from the last call to apply its backlog, and the writes
    /// are slowed if need be. Requests then wait for up to a second and three round trips, and end with
    /// `NotPrimary`. Nothing happens if `member` does not follow the primary, declines, or runs the legacy
    /// library. [`leader`](Self::leader) shows the result.
    pub fn hand_over_to(&self, member: MemberId) {
        self.shared().mailbox.event(Event::HandOver(member));
    }

    /// Gives up leadership by proposing a log entry that says so. After a majority has accepted that entry,
    /// the replica ends with `StopReason::Relinquished` [API-86], or [steps down in
    /// place](crate::replica::Setup::step_down_in_place). The call is ignored if the replica is not primary,
    /// the protocol version is below 5, or no other member can take over [HARD-564].
    pub fn relinquish_primary(&self) {
        let shared = self.shared();
        if shared.request_queue.relinquish() {
            shared.mailbox.wake();
        } else {
            drop(shared);
            self.command(Command::RelinquishPrimary);
        }
    }

    /// Sets another election delay, which applies from the next deadline on [API-87]. Less than 100 ms counts
    /// as 100 ms [HARD-566]. The call also turns off [`fast_failover`](crate::replica::Setup::fast_failover)
    /// if that setting was on only by default.
    pub fn change_election_delay(&self, delay: Duration) {
        // An election times out after a multiple of this delay, so the lower bound leaves it enough time to
        // finish. The upper bound is the largest value of the legacy parameter.
        let delay = delay.clamp(Duration::from_millis(100), Duration::from_secs(u32::MAX.into()));
        self.shared().change_election_delay(delay);
    }

    /// Sets the payload of this replica's answers to votes, from the next answer on [API-84].
    pub fn set_vote_payload(&self, payload: u64) {
        self.shared().vote_payload.store(payload, Ordering::Relaxed);
        self.command(Command::SetVotePayload(payload));
    }

    /// Sets whether the replica accepts the messages of other members. The flag has an effect only if the
    /// configuration enables it [API-83].
    pub fn set_accept_messages(&self, accept: bool) {
        self.command(Command::SetAcceptMessages(accept));
    }

    /// Disables or enables saving checkpoints [API-99].
    pub fn allow_save_state(&self, allow: bool) {
        self.command(self.shared().allow_saving(allow));
    }

    fn command(&self, command: Command) {
        self.shared().mailbox.event(Event::Command(command));
    }

    /// Requests a checkpoint of `decree` or later. A primary copies the checkpoint from another member, if
    /// the set has other members.
    #[cfg(feature = "replicated")]
    pub(crate) fn want_checkpoint(&self, decree: Decree) {
        self.shared().mailbox.event(Event::CopyCheckpoint(decree));
    }

    /// Sends the loop a request, and waits for the answer. Returns `None` if the loop has ended, or if the
    /// caller is itself a loop thread, as it can be in a handler of the diagnostic log. Calling this from a
    /// callback is safe, because the loop never waits for a callback.
    pub(crate) fn ask<T>(&self, message: impl FnOnce(mpsc::Sender<T>) -> LoopMessage) -> Option<T> {
        if is_loop_thread() {
            return None;
        }
        let (sender, receiver) = mpsc::channel();
        self.shared().mailbox.post(message(sender));
        receiver.recv().ok()
    }

    /// Stops the loop from handling messages and timers, and waits until it has stopped. Execution and fast
    /// reads continue. This is for tests [API-54]. It is ignored if the loop is already paused [HARD-546].
    pub fn pause(&self) {
        self.set_paused(true);
    }

    /// Ends a pause. Ignored if there is none.
    pub fn resume(&self) {
        self.set_paused(false);
    }

    fn set_paused(&self, paused: bool) {
        if self.shared().is_running() {
            // An answer means that the loop has paused or resumed. No answer means that the replica has
            // ended.
            let _ = self.ask(|done| LoopMessage::Pause(paused, done));
        }
    }

    /// Ends the replica [API-55] [PROTO-170]: executes the remaining chosen decrees, aborts waiting requests
    /// with `ShuttingDown`, calls `shut_down`, then ends all threads and closes the ports. The aborts and
    /// `shut_down` run on this thread. Inside a callback of this replica this call acts like
    /// [`begin_unload`](Self::begin_unload) [HARD-576]. It may be called repeatedly.
    pub fn unload(&self) {
        if self.is_inside_callback() {
            return self.begin_unload();
        }
        loop {
            let shared = self.current_run();
            if !shared.can_stop() {
                return;
            }
            if let Ok(ending) = shared.unload().recv() {
                ending.callbacks.join();
                (ending.finish)();
            }
            if shared.wait_for_end().is_some() {
                return;
            }
            // The replica was restarting in place, so repeat the call to stop the restarted replica.
        }
    }

    /// Like [`unload`](Self::unload), but returns at once. The last callbacks run on the callback thread.
    pub fn begin_unload(&self) {
        let shared = self.shared();
        if shared.can_stop() {
            shared.stop(StopReason::Unloaded);
        }
    }

    /// Whether the calling thread is inside a callback of this replica. Callbacks of other replicas do not
    /// count.
    #[must_use]
    pub fn is_inside_callback(&self) -> bool {
        self.shared().callbacks.is_inside()
    }

    /// Waits until the replica has ended, and returns the reason. A restart in place does not count as an
    /// end. Returns `None` if called from a callback of this replica, because waiting there would deadlock.
    #[must_use]
    pub fn wait(&self) -> Option<StopReason> {
        if self.is_inside_callback() {
            return None;
        }
        loop {
            if let Some(reason) = self.current_run().wait_for_end() {
                return Some(reason);
            }
        }
    }

    /// Calls `then` with the reason when the replica has ended, or at once if it has already ended. `then`
    /// runs on a thread that ends other replicas as well, so it must return quickly. A restart in place does
    /// not count as an end.
    pub fn when_ended(&self, then: impl FnOnce(StopReason) + Send + 'static) {
        self.watch(Box::new(then));
    }

    fn watch(&self, mut watcher: Watcher) {
        // A run that a restart in place has replaced gives the watcher back.
        while let Some(returned) = self.current_run().watch(watcher) {
            watcher = returned;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::testing::TestDirectory;
    use crate::runtime::NativeThreads;
    use crate::settings::Setup;
    use crate::types::ProtocolVersion;

    fn replica(version: ProtocolVersion) -> Replica {
        let place = TestDirectory::new();
        let setup = Setup::new(place.config().build().unwrap(), version, place.node(0));
        let setup = setup.spawner(Arc::new(NativeThreads));
        let shared = Arc::new(Shared::new(&setup));
        shared.progress.set_version(version);
        Replica::new(shared)
    }

    /// Every election delay is taken, also those that are invalid in the configuration [HARD-566].
    #[test]
    fn every_election_delay_is_taken() {
        let replica = replica(ProtocolVersion::V6);
        let (day, longest) = (Duration::from_secs(86_400), Duration::from_secs(u32::MAX.into()));
        for (given, used) in
            [(Duration::ZERO, Duration::from_millis(100)), (day, day), (Duration::MAX, longest)]
        {
            replica.change_election_delay(given);
            let notes = replica.shared().mailbox.take();
            assert!(
                matches!(notes[..], [LoopMessage::Engine(Event::Command(Command::ChangeElectionDelay(delay))), _] if delay == used)
            );
        }
    }

    /// An unusable set is refused in every state, before any other check. Below version 3 every set is
    /// refused [HARD-568] [HARD-313] [HARD-511] [API-90].
    #[test]
    fn unusable_member_sets_are_refused() {
        let node = TestDirectory::new().node(0);
        let set = MemberSet { nodes: vec![node], ..MemberSet::default() };
        let change = |version, set: &MemberSet| replica(version).change_configuration(set.clone(), Cookie(1));
        assert_eq!(change(ProtocolVersion::V2, &set), Err(Refused::InvalidParameter));
        assert_eq!(change(ProtocolVersion::V3, &set), Err(Refused::NotPrimary));
        assert_eq!(change(ProtocolVersion::V3, &MemberSet::default()), Err(Refused::InvalidParameter));
        let cookie = vec![0; 8193].into();
        let long = MemberSet { cookie, ..set };
        assert_eq!(change(ProtocolVersion::V6, &long), Err(Refused::InvalidParameter));
    }
}
