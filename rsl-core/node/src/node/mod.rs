//! The half of a node that the loop runs: the engine, and all that decides around it.

mod absences;
mod appends;
mod batch_delay;
mod differences;
mod effects;
mod generations;
mod identity;
mod interface;
mod lag;
mod links;
mod marks;
mod pipelining;
mod presence;
mod queries;
mod receive;
mod reports;
mod service;
mod sources;
mod stranded;
mod summaries;
mod watching;
mod wishes;

use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;

use self::absences::Absences;
use self::appends::Appends;
use self::batch_delay::BatchDelay;
use self::identity::IdentityState;
pub use self::interface::{Action, Environment, NodeEvent, Observation};
use self::lag::Lag;
use self::links::Links;
pub use self::marks::Mark;
use self::marks::Marks;
use self::pipelining::PipeliningSwitch;
use self::presence::Presence;
use self::receive::Refusals;
use self::reports::Reports;
use self::service::Service;
pub use self::service::{Order, ServiceStatus};
use self::sources::Inviters;
pub use self::sources::{Offer, Sources};
use self::stranded::Founding;
use self::summaries::Summaries;
use self::wishes::Wishes;
pub use self::wishes::{CookieMaker, Wish, WishState, is_met, named_by};
use crate::batch::Written;
use crate::engine::{
    Answer, CheckpointInfo, Command, Concern, Consensus, Direction, Effect, Event, FetchOutcome, Output,
    Parameters, Question, Restart, Role, SaveOutcome, StopReason,
};
use crate::files::{Files, Schedule};
use crate::format::{Promise, Repair, Subject};
use crate::shared::{NodeState, Taken};
use crate::start::Started;
use crate::types::{Instant, MemberId};

/// The shortest time between two questions for consistent reads while legacy members are connected: they log each.
const LEGACY_READ_INTERVAL: Duration = Duration::from_millis(100);
/// The longest time for which an event waits that is only [bookkeeping](Concern::Bookkeeping).
const BOOKKEEPING_DELAY: Duration = Duration::from_millis(5);

/// How long a replica that has lost its identity listens for its set before it may lead.
const LISTENING: Duration = Duration::from_secs(1);

/// The settings of a node. The fields have the names of the service's settings.
#[derive(Clone, Debug)]
pub struct NodeSettings {
    /// Those of the engine.
    pub engine: Parameters,
    /// The set switches to version 7 when all members know it.
    pub pipelining: bool,
    /// A new set begins in version 7.
    pub found_with_pipelining: bool,
    /// The application is not asked whether it accepts a message.
    pub accept_all_messages: bool,
    /// How often the files are checked for damage, if they are.
    pub scrub_interval: Option<Duration>,
    /// Why the last run has ended, if the replica restarts in place.
    pub last_stop: Option<StopReason>,
    /// Where the clients of the service reach this member.
    pub client_address: Option<Bytes>,
    /// A replica stops when its application has given other answers than those of a majority.
    pub stop_if_answers_differ: bool,
}

impl From<Parameters> for NodeSettings {
    fn from(engine: Parameters) -> NodeSettings {
        NodeSettings {
            engine,
            pipelining: false,
            found_with_pipelining: false,
            accept_all_messages: false,
            scrub_interval: None,
            last_stop: None,
            client_address: None,
            stop_if_answers_differ: false,
        }
    }
}

/// One run of a replica around a consensus core `C`. Services always use the engine as the core.
///
/// A driver passes events to [`handle`](Self::handle), runs a [`turn`](Self::turn) when something has arrived or the
/// [`deadline`](Self::deadline) is reached, and performs the [actions](Action) of both.
#[derive(Debug)]
pub struct ReplicaNode<C> {
    core: C,
    settings: NodeSettings,
    state: Arc<NodeState>,
    files: Arc<Files>,
    /// `None` if the core models a library without identities.
    identity: Option<IdentityState>,
    pipelining: PipeliningSwitch,
    founding: Founding,
    marks: Marks,
    appends: Appends,
    batch_delay: BatchDelay,
    inviters: Inviters,
    /// The first served decree, as the engine was told last.
    serves_from: Option<crate::types::Decree>,
    lag: Lag,
    links: Links,
    /// The peers with which a long message has advanced since the last turn.
    moving: Vec<MemberId>,
    absences: Absences,
    refusals: Refusals,
    summaries: Summaries,
    service: Service,
    presence: Presence,
    wishes: Wishes,
    reports: Reports,
    scrub: Option<Schedule>,
    /// Until this time a replica that has given up leadership leaves elections to the other members [HARD-321].
    abstains_until: Instant,
    /// The events for the engine's next turn.
    events: Vec<Event>,
    /// Since when some of them wait that are only bookkeeping.
    waiting_since: Option<Instant>,
    /// The deadline of the engine. It changes only in its turns.
    core_due_at: Option<Instant>,
    /// Empty between turns. They keep their memory.
    arrived: Vec<NodeEvent>,
    output: Output,
    /// The engine's next turn may send to peers or has other ones, so it needs the state of the connections.
    wants_links: bool,
    /// What the engine was told last.
    has_legacy_peers: bool,
    awaits_identity: bool,
    /// What the driver was told last. `None` before the first time.
    primary: Option<MemberId>,
    /// The first member set is on its way to the disk. Until it is there, votes would be refused, and the replica would have to copy a
    /// checkpoint. So messages wait in their sockets.
    is_persisting: bool,
}

impl<C: Consensus> ReplicaNode<C> {
    /// Makes the node from what a start has found, after [`NodeState::restored`]. `open` is [`Consensus::open`].
    pub fn new<J>(
        open: impl FnOnce(Parameters, Restart, u64, Instant) -> C,
        mut settings: NodeSettings,
        state: &Arc<NodeState>,
        started: &mut Started<J>,
        random: &mut dyn FnMut() -> u64,
        now: Instant,
        actions: &mut Vec<Action>,
    ) -> ReplicaNode<C> {
        let mut restart = Restart::from(started.recovered.clone());
        (restart.votes, restart.progress) = (mem::take(&mut started.votes), started.progress);
        restart.lacks_state = state.progress.lacks_state();
        settings.engine.stores_state = state.stored.is_on();
        let core = open(settings.engine.clone(), restart, random(), now);
        let record = started.identity.take();
        let mut identity =
            record.map(|record| IdentityState::new(record, (&core, state), started, &settings, random, now));
        let takes_state = matches!(state.service.repairs.lock().pending, Some(Repair::TakeState(_)));
        // Another state does not mend a wrong log.
        if let Some(identity) = identity.as_mut().filter(|_| takes_state)
            && identity.differs().is_some_and(|(subject, _)| subject != Subject::Requests)
        {
            identity.note_difference(None);
        }
        let has_lost_identity =
            identity.as_ref().is_some_and(|own| own.is_adrift(&core) && !core.must_relearn());
        let differs = identity.as_ref().is_some_and(|identity| identity.differs().is_some())
            || state.service.is_refuted();
        state
            .client_addresses
            .lock()
            .extend(settings.client_address.clone().map(|address| (settings.engine.member, address)));
        state.differs.store(differs, Ordering::Relaxed);
        actions.extend(identity.as_mut().map(|identity| identity.announce(&core)));
        // If the application declined to save during the replay, saving stays off until it allows it again [XFER-46].
        let refusal = started.saving_refused.then_some(Event::Command(Command::AllowSaveState(false)));
        let is_vouched = started.is_vouched && identity.is_some();
        let mut node = ReplicaNode {
            state: Arc::clone(state),
            files: Arc::clone(&started.files),
            identity,
            pipelining: PipeliningSwitch::new(&settings),
            founding: Founding::default(),
            marks: Marks::new(started.recovered.relearn.filter(|mark| Promise::lost_in(*mark).is_some())),
            appends: Appends::default(),
            batch_delay: BatchDelay::default(),
            inviters: Inviters::default(),
            serves_from: None,
            lag: Lag::default(),
            links: Links::new(settings.engine.election_delay),
            moving: Vec::new(),
            absences: Absences::new(&settings.engine),
            refusals: Refusals::default(),
            summaries: Summaries::default(),
            service: Service::new(started),
            presence: Presence::default(),
            wishes: Wishes::default(),
            reports: Reports::default(),
            scrub: settings.scrub_interval.map(|interval| Schedule::new(interval, now)),
            abstains_until: match settings.last_stop {
                Some(StopReason::Relinquished) => now + settings.engine.election_delay,
                _ if has_lost_identity => now + LISTENING,
                _ => now,
            },
            events: refusal.into_iter().chain(differs.then_some(Event::Differs)).collect(),
            waiting_since: None,
            core_due_at: core.deadline(),
            arrived: Vec::new(),
            output: Output::default(),
            wants_links: false,
            has_legacy_peers: false,
            awaits_identity: false,
            primary: None,
            is_persisting: false,
            core,
            settings,
        };
        is_vouched.then(|| node.take_vouch());
        node.hold(actions);
        node
    }

    /// The identity has changed in a way that the next messages and records depend on.
    fn note_identity_mark(&mut self) {
        if self.identity.as_mut().is_some_and(|identity| mem::take(&mut identity.is_urgent)) {
            self.marks.order(Mark::Identity);
        }
    }

    fn hold(&mut self, actions: &mut Vec<Action>) {
        self.note_identity_mark();
        self.marks.hold(actions);
    }

    /// Takes an event. The engine sees it in the next turn.
    pub fn handle(&mut self, now: Instant, event: NodeEvent, actions: &mut Vec<Action>) {
        self.take(now, event, actions);
        self.hold(actions);
    }

    fn take(&mut self, now: Instant, event: NodeEvent, actions: &mut Vec<Action>) {
        match event {
            NodeEvent::Looked(sight) => self.take_sight(now, sight, actions),
            NodeEvent::Packet(from, message, announcement) => {
                self.receive(now, from, message, announcement.as_deref(), actions)
            }
            NodeEvent::Engine(event) => self.queue(now, event),
            NodeEvent::Reset(member) => self.links.ended(now, member),
            NodeEvent::Written(Ok(written)) => self.written(now, written, actions),
            NodeEvent::Written(Err(error)) => {
                tracing::error!(%error, see = "docs/RECOVERY.md#a-disk-is-full", "the log cannot be written: the replica stops");
                actions.push(Action::Stop(StopReason::LogFailed(error.to_string())));
            }
            NodeEvent::IdentityStored(written) => {
                let Some(identity) = &mut self.identity else { return };
                identity.stored(
                    now,
                    written.inspect_err(|error| self.reports.tell_unwritten_identity(now, error)).is_ok(),
                );
                *self.state.set_identity.lock() = identity.machine.settled();
                actions.push(identity.announce(&self.core));
            }
            NodeEvent::Resolved(member, port) => {
                self.identity.iter_mut().for_each(|identity| identity.machine.moved(member, port));
                self.wants_links = true;
            }
        }
    }

    fn queue(&mut self, now: Instant, event: Event) {
        match &event {
            // Other replicas may copy the new checkpoint from here on [XFER-27].
            Event::Saved(SaveOutcome::Done { decree, .. })
            | Event::Command(Command::InstallCheckpoint(CheckpointInfo { decree, .. }))
            | Event::FetchEnded { outcome: FetchOutcome::CheckpointCopied { decree, .. }, .. } => {
                self.files.set_checkpoint(*decree);
                // A copy may skip a change of the members.
                (*decree > self.core.passed())
                    .then(|| self.summaries.differences.enter(&self.summaries.members));
            }
            Event::Closed(_) | Event::HandOver(_) => self.wants_links = true,
            Event::Traffic(member) => {
                self.links.moved(now, *member);
                self.moving.push(*member);
                self.wants_links = true;
            }
            _ => {}
        }
        self.events.push(event);
    }

    /// Releases the messages that have waited for these batches.
    fn written(&mut self, now: Instant, written: Written, actions: &mut Vec<Action>) {
        if let Some((request, written)) = written.members {
            self.is_persisting = false;
            if written {
                self.files.set_checkpoint(request.at);
                *self.state.configuration.lock() = request.configuration.clone();
            }
            self.events.push(Event::MembersPersisted { members: request.configuration.members, written });
        }
        self.marks.written(written.marks);
        self.summaries.held = written.held.unwrap_or(self.summaries.held);
        let Some(through) = written.through else { return };
        let Some(released) = self.appends.written(through, &self.state.progress) else { return };
        self.batch_delay.written(written.took);
        if self.state.stored.is_on() {
            // The next decree may have waited for its vote to be durable.
            actions.push(Action::Apply(Vec::new()));
        }
        actions.extend(released.into_iter().map(|(to, message)| Action::Send(to, message)));
        actions.push(Action::Flush);
        self.events.push(Event::Appended { through });
        self.waiting_since.get_or_insert(now);
    }

    /// The latest time for the next turn. `None` if only an event requires one.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        if self.is_persisting {
            return None;
        }
        let has_work = self.wants_links || self.marks.are_due() || self.appends.has_progress();
        if has_work || self.events.iter().any(|event| self.core.concern(event) != Concern::Bookkeeping) {
            return Some(Instant(0));
        }
        let events =
            self.events.first().map(|_| self.waiting_since.map_or(Instant(0), |at| at + BOOKKEEPING_DELAY));
        let identity = self.identity.as_ref().and_then(|identity| identity.deadline(&self.core));
        // A member without a timer would never notice that its application hangs, or that its files are gone.
        let core =
            self.core_due_at.or_else(|| Some(self.absences.check_at()).filter(|_| self.identity.is_some()));
        [events, core, self.batch_delay.deadline(), self.links.deadline(), identity, self.wishes.look_at]
            .into_iter()
            .flatten()
            .min()
    }

    /// Runs the engine once, over the events so far, the messages that have arrived and the requests that are due. Returns the time
    /// of the turn [PROTO-53].
    pub fn turn(&mut self, environment: &mut impl Environment, actions: &mut Vec<Action>) -> Instant {
        self.run_turn(environment, actions, false)
    }

    /// For the simulator: like [`turn`](Self::turn), but also runs the steps that the events do not concern.
    ///
    /// # Panics
    /// If one of those has an effect.
    pub fn checked_turn(&mut self, environment: &mut impl Environment, actions: &mut Vec<Action>) -> Instant {
        self.run_turn(environment, actions, true)
    }

    fn run_turn(
        &mut self,
        environment: &mut impl Environment,
        actions: &mut Vec<Action>,
        is_checked: bool,
    ) -> Instant {
        if self.is_persisting {
            return environment.now();
        }
        let mut arrived = mem::take(&mut self.arrived);
        environment.receive(&mut arrived);
        // The process may freeze at any moment, and a lease must not count from before its heartbeat has arrived.
        let now = environment.now();
        arrived.drain(..).for_each(|event| self.take(now, event, actions));
        self.arrived = arrived;
        let is_due = now >= self.absences.check_at();
        let restart = self.watch_service(now, is_due, environment, actions);
        self.note_served_logs();
        self.add_conditions(now, environment, actions);
        self.watch_links(now, environment, actions);
        self.watch_wishes(now, is_due, actions);
        self.add_requests(now, actions);
        let mut concern = if is_due { Concern::Everything } else { self.concern_of_events(now) };
        if is_checked && concern != Concern::Everything {
            // What the time alone has made due would wait for the next turn without these events, too.
            let events = mem::take(&mut self.events);
            self.run_core(now, false, environment, actions);
            self.events = events;
            concern = self.concern_of_events(now);
        }
        match concern {
            Concern::Bookkeeping => drop(self.waiting_since.get_or_insert(now)),
            Concern::Reads => {
                self.core.handle_reads(now, mem::take(&mut self.events), &mut self.output);
                self.end_core_turn(now, actions);
            }
            Concern::Everything => self.run_core(now, is_due, environment, actions),
        }
        if is_checked && concern != Concern::Everything {
            let count = self.output.effects.len();
            self.run_core(now, false, environment, actions);
            let skipped = &self.output.effects[count..];
            assert!(
                skipped.is_empty(),
                "a turn for {concern:?} has skipped a step with effects: {skipped:?}"
            );
        }
        actions
            .extend(self.identity.as_mut().and_then(|identity| identity.step(now, &self.core, environment)));
        if self.scrub.as_mut().is_some_and(|scrub| scrub.is_due(now)) {
            actions.push(Action::Scrub);
        }
        self.watch_files(now, is_due, actions);
        if is_due {
            self.refusals.told.clear();
            self.check_differences(now);
            self.check_absences(now);
            self.check_stranded(now);
        }
        self.watch_founding(now);
        self.output.effects.extend(restart.map(Effect::Stop));
        self.send_summaries(now, is_due, environment, actions);
        self.order_effects(now, actions);
        if self.state.offers_state() {
            *self.state.stored.promised.lock() = (!self.core.must_relearn()).then(|| self.core.promised());
        }
        if self.state.progress.lacks_state() {
            *self.state.stored.accepted.lock() = self.core.status().accepted;
        }
        now
    }

    /// The steps that all waiting events need.
    fn concern_of_events(&self, now: Instant) -> Concern {
        let is_late = |at: Option<Instant>| at.is_some_and(|at| at <= now);
        let mut concerns = self.events.iter().map(|event| self.core.concern(event));
        let common = concerns.next().filter(|first| concerns.all(|other| other == *first));
        let is_due = self.wants_links
            || is_late(self.core_due_at)
            || is_late(self.waiting_since.map(|at| at + BOOKKEEPING_DELAY));
        common.filter(|_| !is_due).unwrap_or(Concern::Everything)
    }

    /// Runs all steps of the engine, and records what they have changed.
    fn run_core(
        &mut self,
        now: Instant,
        is_due: bool,
        environment: &impl Environment,
        actions: &mut Vec<Action>,
    ) {
        if mem::take(&mut self.wants_links) || self.core_due_at.is_some_and(|deadline| deadline <= now) {
            let links = environment.links();
            self.identity.iter_mut().for_each(|identity| identity.machine.locate(&links));
            self.events.push(Event::Links(links));
        }
        self.core.handle(now, mem::take(&mut self.events), &mut self.output);
        // An application that waits for a skip has no state to decide with, and its thread is busy with the search for one.
        if self.settings.accept_all_messages || self.service.counts_without_state() {
            self.accept_messages(now);
        }
        self.end_core_turn(now, actions);
        self.identity.iter_mut().for_each(|identity| identity.follow(&self.core, is_due, actions));
        self.marks.update(&self.core);
    }

    fn end_core_turn(&mut self, now: Instant, actions: &mut Vec<Action>) {
        self.events = mem::take(&mut self.output.emptied);
        (self.waiting_since, self.core_due_at) = (None, self.core.deadline());
        self.publish(now, actions);
    }

    /// Tells the engine what holds for the whole turn, before its other events.
    fn add_conditions(&mut self, now: Instant, environment: &impl Environment, actions: &mut Vec<Action>) {
        let Some(identity) = &mut self.identity else { return };
        if self.marks.is_vouched {
            identity.vouch(now, &self.core, actions);
            *self.state.set_identity.lock() = identity.machine.settled();
        }
        identity.machine.set_adrift(identity.is_adrift(&self.core));
        if self.core.must_relearn() {
            self.events.insert(0, Event::Founding(identity.founding(&self.core, actions)));
        }
        if let Some(yes) = self.pipelining.may_begin(now, &self.core, identity, environment) {
            self.events.insert(0, Event::MayPipeline(yes));
        }
        let awaits_identity = identity.machine.is_awaited();
        if mem::replace(&mut self.awaits_identity, awaits_identity) != awaits_identity {
            self.events.insert(0, Event::AwaitsIdentity(awaits_identity));
        }
        let has_legacy_peers = environment.has_legacy_peers();
        self.reports.check_legacy_members(now, has_legacy_peers && self.core.is_pipelining());
        if mem::replace(&mut self.has_legacy_peers, has_legacy_peers) != has_legacy_peers {
            let interval = if has_legacy_peers { LEGACY_READ_INTERVAL } else { Duration::ZERO };
            self.events.insert(0, Event::ReadInterval(interval));
        }
    }

    fn add_requests(&mut self, now: Instant, actions: &mut Vec<Action>) {
        let admission = &self.state.admission;
        let role = self.core.role();
        self.batch_delay.set_pipelining(self.core.is_pipelining() && role == Role::Primary);
        let Taken { commands, forwards, since } = self.batch_delay.take(now, role, admission);
        commands.iter().for_each(|command| self.note_change(command));
        self.events.extend(commands.into_iter().map(Event::Command));
        actions.extend(since.map(|since| Action::Observe(Observation::Queued(now.since(since)))));
        if !forwards.is_empty() {
            self.events.push(Event::Forward(forwards));
        }
    }

    /// Answers for an application that accepts all messages. The acknowledgement is then ready when its record is durable.
    fn accept_messages(&mut self, now: Instant) {
        loop {
            let mut answers = Vec::new();
            self.output.effects.retain(|effect| {
                let Effect::Ask { question, ask: Question::AcceptMessage { .. } } = effect else {
                    return true;
                };
                answers.push(Event::Answered { question: *question, answer: Answer::Accept(true) });
                false
            });
            if answers.is_empty() {
                return;
            }
            self.core.handle(now, answers, &mut self.output);
        }
    }

    /// Lets other threads see the result of a turn. The end of a lease counts before any message of the turn leaves.
    fn publish(&mut self, now: Instant, actions: &mut Vec<Action>) {
        let (progress, was_primary) = (&self.state.progress, self.state.progress.is_leading());
        let role = match self.core.role() {
            // The application knows nothing of a term in which only a skip is committed [V7-52].
            Role::Primary if progress.lacks_state() || self.service.leads_untold() => Role::Secondary,
            // It outbids a promise, which the application does not notice [V7-42].
            Role::Preparing if was_primary && self.core.is_primary() && self.identity.is_some() => {
                Role::Primary
            }
            role => role,
        };
        let lease = self.output.lease.take();
        if lease.is_some() {
            // A reader that sees the lease has to see all that was chosen before it.
            progress.set_passed(self.core.passed());
        }
        progress.set_lease(lease);
        actions.extend(self.output.reads.take().map(|(last, decree)| Action::ReadIndex(last, decree)));
        self.lag.note(now, progress.is_stable(), self.core.passed(), progress.finished());
        progress.set_version(self.core.version());
        progress.set_pipelining(self.core.is_pipelining());
        if progress.set_role(role) {
            tracing::info!(?role, "role");
            let own = self.settings.engine.member;
            if was_primary && self.core.promised().member == own && self.primary == Some(own) {
                // It has stepped down by itself, so no successor's vote will correct the hint [PROTO-126].
                self.hint_primary(MemberId::EMPTY, actions);
            }
            actions.push(Action::Observe(Observation::Role(role)));
        }
    }

    /// In place of a turn while the loop is paused: a legacy core still answers the status queries of the learn port [PROTO-171].
    pub fn paused_turn(&mut self, now: Instant, actions: &mut Vec<Action>) {
        let is_query = |event: &mut Event| matches!(event, Event::Message { from, .. } if from.direction == Direction::Learn);
        if self.identity.is_none() && self.events.iter_mut().any(is_query) {
            self.core.handle(now, self.events.extract_if(.., is_query).collect(), &mut self.output);
            self.core_due_at = self.core.deadline();
            self.order_effects(now, actions);
        }
    }

    /// Ends the engine. The actions only abort the requests that it has accepted [PROTO-168].
    pub fn end(&mut self, now: Instant, reason: &StopReason, actions: &mut Vec<Action>) {
        let mut events = mem::take(&mut self.events);
        events.retain(|event| matches!(event, Event::Command(_)));
        events.push(Event::Command(Command::Stop(reason.clone())));
        self.core.handle(now, events, &mut self.output);
        let applies = self.output.effects.drain(..).filter_map(|effect| match effect {
            Effect::Apply(apply) => Some(apply),
            _ => None,
        });
        actions.push(Action::Apply(applies.collect()));
        self.give_back(actions);
    }
}
