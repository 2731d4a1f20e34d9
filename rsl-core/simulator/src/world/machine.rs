//! The state machine of a simulated process. It records what the node does with it, and the world checks that
//! afterwards.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::app::App;
use super::service::{Build, Executed, Flaw, Service, Store, digest_of_saved};
use super::witness::{Witness, host_of};
use crate::plan::{Incident, Plan};
use rsl_core_node::replicated::DueDigest;
use rsl_core_node::{
    CallbackLock, Checks, Cookie, ExecutionDriver, Executor, Host, NodeState, Notification, Proof, Refused,
    RequestQueue, Snapshot,
};
use rsl_core_protocol::engine::{Event, StopReason};
use rsl_core_protocol::types::{Decree, Instant};
use rsl_core_protocol::wire::Vote;
use rsl_core_storage::{CheckpointReader, SaveAnswer, StoredPosition};

/// The decree that a state claims to follow, and its digest.
pub(crate) type StateAt = (Decree, [u64; 4]);

/// A call from the node to its application.
pub(crate) enum Call {
    /// A saved state was loaded.
    Loaded(StateAt),
    /// The first requests of a vote were answered, with these cookies.
    Answered(Vote, Vec<Cookie>, Option<Executed>),
    /// The node has finished a vote, which left this state.
    Finished(Vote, Option<StateAt>),
    Notified(Notification),
    /// An event for the engine, and whether it is urgent enough to wake the loop.
    Posted(Event, bool),
    Stop(StopReason),
}

enum Application {
    /// A service with the callbacks of the legacy library.
    Ported(RefCell<App>),
    Replicated(Box<Service>),
    Witness(Box<Witness>),
}

pub(crate) struct Machine {
    pub(crate) state: Arc<NodeState>,
    application: Application,
    has_snapshots: bool,
    /// The application asks for a checkpoint by the result of `execute`, and not by an event.
    saves_like_ported: bool,
    /// A majority with this build can agree on a wrong state, which then gets into its checkpoints.
    may_save_spoiled: bool,
    /// The clock of the process.
    pub(crate) now: Cell<Instant>,
    pub(crate) refuses_saves: Cell<bool>,
    /// The application refuses to load this many more checkpoints.
    pub(crate) refused_loads: Cell<u32>,
    /// The decree of the checkpoint that the restart has chosen, or 0.
    pub(crate) restored_from: Cell<Decree>,
    /// The digest that the application is taking.
    digest: RefCell<Option<DueDigest>>,
    /// How long a digest takes while the process starts. No other thread runs yet, so such a digest only
    /// advances `now`.
    pub(crate) start_digest: Cell<Option<Duration>>,
    /// The tokens of the requests that the replica has forwarded.
    pub(crate) forwarded: BTreeSet<u64>,
    calls: RefCell<Vec<Call>>,
}

impl Machine {
    pub(crate) fn new(plan: &Plan, store: &Store, build: &Build, now: Instant) -> Machine {
        Machine::with_role(plan, store, build, now, false)
    }

    fn with_role(plan: &Plan, store: &Store, build: &Build, now: Instant, is_witness: bool) -> Machine {
        let request_queue = RequestQueue::new(plan.node.queue_limit, plan.settings.max_vote_len);
        let state =
            Arc::new(NodeState::new(request_queue, plan.node.execution_limit, CallbackLock::default()));
        let service = plan.service;
        let shared = &state.service;
        shared.configure(Checks {
            max_set_version: build.max_set_version,
            proves_checkpoints: service.has_proofs(),
            awaits_order: service.awaits_order,
            key_share: service.key_share,
            is_witness,
        });
        let application = if is_witness {
            Application::Witness(Box::new(Witness::new(plan)))
        } else if service.stores_state {
            Application::Replicated(Box::new(Service::on_disk(store, build).within(shared)))
        } else if service.is_replicated {
            Application::Replicated(Box::new(
                Service::in_memory(service.saves_aside, service.is_timed, build).within(shared),
            ))
        } else {
            Application::Ported(RefCell::default())
        };
        Machine {
            state,
            application,
            has_snapshots: service.saves_aside,
            saves_like_ported: service.saves_like_ported,
            may_save_spoiled: build.has(Flaw::AppliesAtSeveral),
            now: Cell::new(now),
            refuses_saves: Cell::default(),
            refused_loads: Cell::default(),
            restored_from: Cell::default(),
            digest: RefCell::default(),
            start_digest: Cell::new(Some(Duration::ZERO)),
            forwarded: BTreeSet::new(),
            calls: RefCell::default(),
        }
    }

    pub(crate) fn witness(plan: &Plan, now: Instant) -> Machine {
        let machine = Machine::with_role(plan, &Store::default(), &Build::default(), now, true);
        // It copies whatever the full members have published.
        let may_save_spoiled = plan.service.incident == Some(Incident::BadRelease(Flaw::AppliesAtSeveral));
        Machine { may_save_spoiled, ..machine }
    }

    pub(crate) fn executor(&self) -> Executor<'_> {
        Executor { state: &self.state, host: self, driver: self }
    }

    pub(crate) fn service(&self) -> Option<&Service> {
        match &self.application {
            Application::Ported(_) | Application::Witness(_) => None,
            Application::Replicated(service) => Some(service),
        }
    }

    pub(crate) fn take_calls(&self) -> Vec<Call> {
        self.calls.take()
    }

    pub(crate) fn is_digesting(&self) -> bool {
        self.digest.borrow().is_some()
    }

    /// Ends the digest that the application is taking, if there is one.
    pub(crate) fn end_digest(&self) {
        if let Some((service, digest)) = self.service().zip(self.digest.take()) {
            service.take_digest(digest, self.now.get());
        }
    }

    fn note(&self, call: Call) {
        self.calls.borrow_mut().push(call);
    }

    /// `None` at a witness whose shadow is unknown.
    fn digest(&self) -> Option<[u64; 4]> {
        match &self.application {
            Application::Ported(app) => Some(app.borrow().digest()),
            Application::Replicated(service) => Some(service.digest()),
            Application::Witness(witness) => witness.shadow().map(Service::digest),
        }
    }

    /// What a reader would see. A state on disk may be ahead of the execution. `None` if the node knows that
    /// the state is unusable.
    pub(crate) fn view(&self) -> Option<StateAt> {
        let is_usable =
            self.state.stored.skips_through() < Decree(u64::MAX) && self.state.failure().is_none();
        let stored = self.service().map_or(Decree::ZERO, Service::decree);
        if !is_usable {
            return None;
        }
        Some((self.state.progress.executed().max(stored), self.digest()?))
    }

    /// The digest of the state that a machine of this kind has saved.
    pub(crate) fn digest_of(&self, saved: &mut CheckpointReader) -> Option<[u64; 4]> {
        match &self.application {
            Application::Ported(_) => App::load(saved).map(|app| app.digest()),
            Application::Replicated(_) | Application::Witness(_) => {
                // A set that needs a first checkpoint for its new members cannot wait for a digest. No older
                // build loads it [V7-58] [V7-63]. A new member that copies it has no configuration yet.
                let in_header = saved.header().configuration.as_ref().map_or(0, |saved| saved.number);
                let have_members_changed = self.state.configuration.lock().number.max(in_header) > 1;
                let may_be_first = have_members_changed && self.restored_from.get() == Decree::ZERO;
                digest_of_saved(saved, self.may_save_spoiled || may_be_first)
            }
        }
    }

    /// Executes a vote, and aborts the requests that a failure leaves unanswered. Returns whether to save a
    /// checkpoint after this decree.
    fn execute_replicated(&self, service: &Service, vote: &Vote, mut cookies: Vec<Cookie>) -> bool {
        let are_own = cookies.iter().map(|Cookie(token)| *token != 0).collect();
        let mut executed =
            service.execute_with_own(vote, are_own, *self.state.set_identity.lock(), self.now.get());
        assert!(!self.is_digesting(), "a digest ends before the next decree begins");
        self.digest.replace(executed.due_digest.take());
        if let Some(duration) = self.start_digest.get()
            && self.is_digesting()
        {
            self.now.set(self.now.get() + duration);
            self.end_digest();
        }
        let unanswered = cookies.split_off(executed.outcomes.len());
        if let Some(error) = &executed.error {
            if unanswered.is_empty() {
                // All requests of the decree are answered, and only the sync after it has failed.
                self.finished(vote);
            }
            self.executor().fail(error.to_string());
        }
        let wants_checkpoint = executed.wants_checkpoint;
        self.note(Call::Answered(vote.clone(), cookies, Some(executed)));
        for cookie in unanswered.into_iter().filter(|cookie| !cookie.is_none()) {
            self.notify(Notification::Abort(cookie, Refused::ShuttingDown));
        }
        if wants_checkpoint && !self.saves_like_ported {
            self.post(Event::CopyCheckpoint(vote.decree()), true);
        }
        wants_checkpoint && self.saves_like_ported
    }
}

impl Host for Machine {
    fn load(&self, checkpoint: Option<(&mut CheckpointReader, &Path)>) -> bool {
        let decree = checkpoint.as_ref().map(|(reader, _)| reader.header().executed);
        if checkpoint.is_some() && self.refused_loads.get() > 0 {
            self.refused_loads.set(self.refused_loads.get() - 1);
            return false;
        }
        self.restored_from.set(self.state.progress.executed());
        let is_loaded = match &self.application {
            Application::Ported(app) => {
                let loaded = match checkpoint {
                    Some((reader, _)) => App::load(reader),
                    None => Some(App::default()),
                };
                let Some(loaded) = loaded else { return false };
                app.replace(loaded);
                true
            }
            Application::Replicated(service) => {
                let saved = checkpoint.map(|(reader, _)| reader as &mut dyn Read).zip(decree);
                let loaded = service.load(saved, *self.state.set_identity.lock(), self.now.get());
                if let Err(error) = &loaded
                    && service.failed_load_is_fatal(error, decree.is_some())
                {
                    self.executor().fail(error.to_string());
                }
                loaded.is_ok()
            }
            Application::Witness(witness) => witness.load(&self.state, checkpoint, self.now.get()),
        };
        if is_loaded && let Some(loaded) = decree.zip(self.digest()) {
            self.note(Call::Loaded(loaded));
        }
        is_loaded
    }

    fn execute(&self, vote: &Vote, cookies: &mut dyn FnMut() -> Cookie) -> bool {
        let cookies = (0..vote.request_count()).map(|_| cookies()).collect();
        match &self.application {
            Application::Ported(app) => {
                self.note(Call::Answered(vote.clone(), cookies, None));
                let mut wants_checkpoint = false;
                for request in vote.request_slices() {
                    wants_checkpoint |= app.borrow_mut().execute(vote.decree(), request);
                }
                wants_checkpoint
            }
            Application::Replicated(service) => self.execute_replicated(service, vote, cookies),
            Application::Witness(witness) => witness.execute(&self.state, vote, self.now.get()),
        }
    }

    fn stored_position(&self) -> io::Result<Option<StoredPosition>> {
        self.service().map_or(Ok(None), |service| service.stored_position(self.now.get()))
    }

    fn save(&self, into: &mut dyn Write) -> SaveAnswer {
        let saved = match &self.application {
            Application::Witness(_) => return host_of(&self.state).save(into),
            _ if self.refuses_saves.get() => return SaveAnswer::Refused,
            Application::Ported(app) => app.borrow().save(into),
            Application::Replicated(service) => service.save(into),
        };
        if saved.is_ok() { SaveAnswer::Saved } else { SaveAnswer::Failed }
    }

    fn snapshot(&self) -> io::Result<Option<Snapshot>> {
        match &self.application {
            Application::Witness(_) => host_of(&self.state).snapshot(),
            _ if self.refuses_saves.get() => Ok(None),
            Application::Ported(app) => Ok(self.has_snapshots.then(|| {
                let app = app.borrow().clone();
                Box::new(move |into: &mut dyn Write| app.save(into)) as Snapshot
            })),
            Application::Replicated(service) => service.snapshot(),
        }
    }

    fn proof(&self) -> Option<Proof> {
        self.service()?.proof()
    }

    fn notify(&self, notification: Notification) {
        match (self.service(), notification) {
            (Some(service), Notification::Status(is_primary)) => service.notify_status(is_primary),
            (Some(service), Notification::PrimaryRecovered) => service.notify_primary_recovered(),
            _ => {}
        }
        self.note(Call::Notified(notification));
    }
}

impl ExecutionDriver for Machine {
    fn post(&self, event: Event, is_urgent: bool) {
        self.note(Call::Posted(event, is_urgent));
    }

    fn is_running(&self) -> bool {
        // A start and a stop are single events, so no caller can see them in progress.
        true
    }

    fn stop(&self, reason: StopReason) {
        self.note(Call::Stop(reason));
    }

    fn finished(&self, vote: &Vote) {
        self.note(Call::Finished(vote.clone(), self.view()));
    }
}
