//! The application on the core of `Replicated`, in memory or on disk, with its clients.

mod application;
mod audit;
mod build;
mod costs;
mod forks;
mod population;
mod store;
mod subscriber;
#[cfg(test)]
mod tests;

use std::fmt;
use std::io::{self, Read, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use rsl_core_node::replicated::{
    Alarm, Callers, Clients, Core, CoreHost, Create, Done, DueDigest, Ended, Rules, SavedHead, Snapshot, Time,
};
use rsl_core_node::{Proof, ServiceState};
use rsl_core_protocol::types::{Decree, Instant, SetId};
use rsl_core_protocol::wire::{Vote, checksum};
use rsl_core_storage::StoredPosition;

use application::{Data, Model};
pub(crate) use build::{
    Build, Defect, DigestChange, FAILED_DIGEST, Flaw, Mended, NEWEST_VERSION, POISON, Planted, STRAY,
    without_version,
};
use costs::ApplyClock;
pub(crate) use costs::{Costs, costly_payload};
use forks::StateId;
pub(crate) use population::{
    Encoded, Population, WriteAttempt, YEAR, is_of_library, payload_of, with_payload,
};
pub(crate) use store::Store;
use subscriber::Subscriber;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// What a decree has done at one member.
#[derive(Debug, Default)]
pub(crate) struct Executed {
    /// The outcomes that the callers may get, in the order of the requests. Only an error leaves some out.
    pub(crate) outcomes: Vec<Done<Vec<u8>>>,
    pub(crate) wants_checkpoint: bool,
    /// The application has failed, and the member must end.
    pub(crate) error: Option<Ended>,
    /// The decree has asked for this digest.
    pub(crate) due_digest: Option<DueDigest>,
    /// Whether each request was submitted at this member.
    are_own: Vec<bool>,
    /// The outcomes that the core has not released yet.
    held: Vec<Done<Vec<u8>>>,
    /// What the application itself has seen: the number of commands, their time, and the version of the set.
    commands: u64,
    time: Time,
    version: u32,
    /// The states before and after the decree.
    from: StateId,
    to: StateId,
}

impl Callers<Vec<u8>> for Executed {
    fn is_next_own(&self) -> bool {
        self.are_own.get(self.outcomes.len() + self.held.len()) == Some(&true)
    }

    fn hold(&mut self, done: Done<Vec<u8>>) {
        self.wants_checkpoint |= done == Done::Checkpoint;
        self.held.push(done);
    }

    fn release(&mut self) {
        self.outcomes.append(&mut self.held);
    }

    fn applied(&mut self, _: Decree) {}
}

#[derive(Default)]
struct AlarmTimer {
    alarm: Alarm,
    has_changed: bool,
}

/// The member during one call of the core.
struct Member<'a> {
    set: Option<SetId>,
    /// When the call ends.
    now: Instant,
    clock: &'a ApplyClock,
    timer: &'a Mutex<AlarmTimer>,
    shared: &'a Arc<ServiceState>,
}

impl CoreHost for Member<'_> {
    fn now(&self) -> Instant {
        self.clock.now(self.now)
    }

    /// The time differs between the loads, and is the same in each run of a seed.
    fn seed(&self) -> u64 {
        self.now.0
    }

    fn set_identity(&self) -> Option<SetId> {
        self.set
    }

    fn set_alarm(&self, alarm: Alarm) {
        let timer = &mut *lock(self.timer);
        timer.has_changed |= timer.alarm.update(alarm);
    }

    fn service(&self) -> Arc<ServiceState> {
        Arc::clone(self.shared)
    }
}

/// The service in one process. Its methods mirror the callbacks of a state machine.
pub(crate) struct Service {
    core: Core<Model>,
    pub(crate) clock: ApplyClock,
    timer: Mutex<AlarmTimer>,
    subscriber: Mutex<Subscriber>,
    shared: Arc<ServiceState>,
    has_tried_digest: AtomicBool,
}

impl fmt::Debug for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Service").field(&self.digest()).finish()
    }
}

impl Service {
    pub(crate) fn in_memory(has_snapshots: bool, is_timed: bool, build: &Build) -> Service {
        let Build { objects, stream_memory, .. } = *build;
        let build = build.clone();
        let clock = ApplyClock::default();
        let clock_of_models = clock.clone();
        let create: Create<Model> = Box::new(move || Model {
            data: Data::default(),
            store: None,
            has_snapshots,
            is_timed,
            build: build.clone(),
            clock: clock_of_models.clone(),
            version: 0,
        });
        Service::new(Core::new(create(), Some(create), stream_memory).with_objects(objects), clock)
    }

    pub(crate) fn on_disk(store: &Store, build: &Build) -> Service {
        let mut data = store.data();
        let has_data_to_lose = data.app.count > 0;
        if has_data_to_lose && build.planted.get() == Some(Defect::Open) {
            data.is_spoiled = true;
        }
        let store = Some(store.clone());
        let clock = ApplyClock::default();
        let model = Model {
            data,
            store,
            has_snapshots: true,
            is_timed: true,
            build: build.clone(),
            clock: clock.clone(),
            version: 0,
        };
        Service::new(Core::new(model, None, build.stream_memory), clock)
    }

    fn new(core: Core<Model>, clock: ApplyClock) -> Service {
        Service {
            core,
            clock,
            timer: Mutex::default(),
            subscriber: Mutex::default(),
            shared: Arc::default(),
            has_tried_digest: AtomicBool::new(false),
        }
    }

    /// Attaches the service to the state that it shares with its node.
    pub(crate) fn within(self, shared: &Arc<ServiceState>) -> Service {
        Service { shared: Arc::clone(shared), ..self }
    }

    const fn member(&self, set: Option<SetId>, now: Instant) -> Member<'_> {
        Member { set, now, clock: &self.clock, timer: &self.timer, shared: &self.shared }
    }

    pub(crate) fn load(
        &self,
        saved: Option<(&mut dyn Read, Decree)>,
        set: Option<SetId>,
        now: Instant,
    ) -> io::Result<()> {
        let member = self.member(set, now);
        self.core.load(saved, 0, &member)?;
        self.core.check_invariants(&member.service());
        let state = self.core.state();
        *lock(&self.subscriber) = Subscriber::at(state.next_position(), &state.application().data.app);
        Ok(())
    }

    pub(crate) fn failed_load_is_fatal(&self, error: &io::Error, had_saved_state: bool) -> bool {
        self.core.failed_load_is_fatal(error, had_saved_state)
    }

    /// Executes a vote whose requests come from other members.
    #[cfg(test)]
    pub(crate) fn execute(&self, vote: &Vote, set: Option<SetId>, now: Instant) -> Executed {
        self.execute_with_own(vote, Vec::new(), set, now)
    }

    pub(crate) fn execute_with_own(
        &self,
        vote: &Vote,
        are_own: Vec<bool>,
        set: Option<SetId>,
        now: Instant,
    ) -> Executed {
        assert!(vote.request_count() > 0, "a decree without requests does not reach the application");
        let mut executed = Executed { are_own, ..Executed::default() };
        let commands_before = self.core.state().application().data.app.count;
        executed.from = self.state_id();
        let member = self.member(set, now);
        let (due_digest, error) = match self.core.apply_decree(vote, &member, &mut executed) {
            Ok(due) => {
                self.core.check_invariants(&member.service());
                (due, None)
            }
            Err(error) => (None, Some(error)),
        };
        executed.to = self.state_id();
        let state = self.core.state();
        let data = &state.application().data;
        if error.is_none() {
            lock(&self.subscriber).read(self.core.recent(), state.next_position(), &data.app);
        }
        Executed {
            error,
            due_digest,
            commands: data.app.count - commands_before,
            time: data.time,
            version: state.application().version,
            ..executed
        }
    }

    fn state_id(&self) -> StateId {
        let state = self.core.state();
        let app = &state.application().data.app;
        let commands = (app.count > 0).then_some((app.hash, app.last_seq));
        StateId { commands, time: state.time(), version: state.rules().version }
    }

    /// Ends a digest at the time `now`.
    pub(crate) fn take_digest(&self, due: DueDigest, now: Instant) {
        self.core.take_digest(due, &self.member(None, now));
        self.has_tried_digest.store(true, Ordering::Relaxed);
    }

    pub(crate) fn have_all_digests_failed(&self) -> bool {
        self.has_tried_digest.load(Ordering::Relaxed)
            && self.core.state().application().build.planted.get() == Some(Defect::DigestFails { every: 1 })
    }

    pub(crate) fn stored_position(&self, now: Instant) -> io::Result<Option<StoredPosition>> {
        let position = self.core.stored_position(&self.member(None, now))?;
        let is_durable = self.core.state().application().store.as_ref().is_none_or(Store::is_synced);
        assert!(is_durable, "a crash can take back the reported position {position:?}");
        Ok(position)
    }

    pub(crate) fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        self.core.save(into)
    }

    pub(crate) fn snapshot(&self) -> io::Result<Option<Snapshot>> {
        self.core.snapshot()
    }

    pub(crate) fn proof(&self) -> Option<Proof> {
        self.core.proof()
    }

    pub(crate) fn notify_status(&self, is_primary: bool) {
        if is_primary {
            // Only the primary submits the alarm's requests, so a service with a time has to poll now.
            lock(&self.timer).has_changed |= self.core.keeps_time();
        } else {
            self.core.end_term();
        }
    }

    pub(crate) fn notify_primary_recovered(&self) {
        self.core.recovered();
    }

    /// The request that is due at this time, and the pause before the next poll.
    pub(crate) fn poll_alarm(&self, time: Option<Time>, is_leader: bool) -> (Option<Bytes>, Duration) {
        let mut timer = lock(&self.timer);
        timer.has_changed = false;
        timer.alarm.poll(time, is_leader)
    }

    /// Whether the next poll is due before its pause is over.
    pub(crate) fn alarm_has_changed(&self) -> bool {
        lock(&self.timer).has_changed
    }

    /// The state has no command after this decree.
    pub(crate) fn decree(&self) -> Decree {
        self.core.state().decree()
    }

    /// Whether a non-deterministic command has changed the state.
    pub(crate) fn has_strayed(&self) -> bool {
        self.core.state().application().data.has_strayed
    }

    pub(crate) fn set_version(&self) -> u32 {
        self.core.version()
    }

    pub(crate) fn is_spoiled(&self) -> bool {
        self.core.state().application().data.is_spoiled
    }

    /// A digest of the application, the time, the rules and the clients, without `has_strayed` and
    /// `is_spoiled`. An empty service has the digest of an empty `App`.
    pub(crate) fn digest(&self) -> [u64; 4] {
        let state = self.core.state();
        digest(&state.application().data, state.time(), state.rules(), &self.core.clients())
    }
}

/// The digest of the service that has saved these bytes. `None` if the bytes are damaged, or the state is
/// spoiled and must not be.
pub(crate) fn digest_of_saved(from: &mut dyn Read, may_be_spoiled: bool) -> Option<[u64; 4]> {
    let head = SavedHead::load(u32::MAX, from).ok()?;
    let data = head.read_state(from, |from| Data::load(from, u32::MAX)).ok()?;
    if data.is_spoiled && !may_be_spoiled {
        return None;
    }
    Some(digest(&data, head.time, &head.rules, &head.clients))
}

fn digest(data: &Data, time: Time, rules: &Rules, clients: &Clients) -> [u64; 4] {
    // A new set raises its version at once, so it differs from the cut that it began with. The audit checks
    // the version at every decree.
    let rules = &Rules { version: 0, ..rules.clone() };
    let mut digest = data.app.digest();
    let is_time_unused = data.numbers() == [0; 4] && time == Time::default();
    let is_core_unused = *rules == Rules::default() && *clients == Clients::default();
    let is_plain_app = is_time_unused && is_core_unused;
    if !is_plain_app {
        let mut bytes = Vec::with_capacity(512);
        bytes.extend(data.numbers().map(u64::to_le_bytes).as_flattened());
        rules.save(&mut bytes).and_then(|()| clients.save(time, &mut bytes)).expect("memory takes it");
        digest[3] ^= checksum(&bytes);
    }
    digest
}
