//! The loop: handles network, engine and log in turns.

mod appends;
mod batch_delay;
mod callers;
mod effects;
mod health;
mod hosted_loop;
mod identity;
mod lag;
mod loop_threads;
mod reports;
mod returning;

use std::net::SocketAddrV4;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use self::appends::Appends;
use self::batch_delay::BatchDelay;
use self::callers::Callers;
pub(crate) use self::identity::IdentityState;
use self::lag::Lag;
pub(crate) use self::loop_threads::LoopThreads;
use self::reports::Reports;
use self::returning::Marks;
use crate::engine::{
    Answer, Command, Consensus, Direction, Effect, FetchOutcome, Input, Notice, Output, Question, Role,
    SaveOutcome, Status, StopReason,
};
use crate::net::{NetEvent, PacketService};
use crate::replica::api::StateMachine;
use crate::replica::apply::{CallbackTask, CallbackTasks};
use crate::replica::catch_up::{Copier, Sources, Transfers};
use crate::replica::commit::Batch;
use crate::replica::files::{Files, Schedule};
use crate::replica::peers::{Members, Resolver};
use crate::replica::shared::{LoopMessage, LoopReading, Shared};
use crate::types::{Configuration, Instant};

/// The shortest time between two questions for consistent reads while legacy members are connected: they log each.
const LEGACY_READ_INTERVAL: Duration = Duration::from_millis(100);

/// The longest sleep of the loop while it is paused.
const PAUSED: Duration = Duration::from_millis(10);

/// The state of the loop around a consensus core `C`. Services always use the engine as the core.
///
/// In each turn [PROTO-53] the loop takes all input from the sockets, the mailbox and the admission, and runs the
/// engine once. Then it performs the effects of the engine in the order that [`Effect`] requires:
/// 1. It sends the messages that need no durability. A vote leaves before the local log write starts [DEC-11].
/// 2. It passes decrees to the execution thread.
/// 3. It writes all records of the turn and syncs them once, through the log.
/// 4. It sends the messages that waited for these records. The next turn follows immediately and tells the engine.
///
/// If the disk is slow, further turns run between steps 3 and 4.
pub(crate) struct Driver<C> {
    shared: Arc<Shared>,
    engine: C,
    machine: Arc<dyn StateMachine>,
    net: PacketService,
    files: Arc<Files>,
    transfers: Transfers,
    copier: Arc<Copier>,
    callback_tasks: CallbackTasks,
    members: Members,
    appends: Appends,
    callers: Callers,
    batch_delay: BatchDelay,
    /// `None` if the core models a library without identities.
    identity: Option<IdentityState>,
    marks: Marks,
    lag: Lag,
    reports: Reports,
    /// When the files are checked for damage, if they are.
    scrub: Option<Schedule>,
    /// The inputs and events of the next turn.
    inputs: Vec<Input>,
    events: Vec<NetEvent>,
    /// The setting says so, or the set was founded so.
    wants_pipelining: bool,
    /// Until then, pipelining belongs to the founding of the set.
    founds_until: Instant,
    paused: bool,
    /// The first member set is on its way to the disk. Until it is there, votes would be refused, and the replica would have to copy a
    /// checkpoint. So messages wait in their sockets.
    persisting: bool,
    /// The reason for ending the replica after its last batch is submitted.
    ending: Option<StopReason>,
}

/// What a start has made for the loop.
pub(crate) struct Parts<C> {
    pub(crate) engine: C,
    pub(crate) net: PacketService,
    pub(crate) identity: Option<IdentityState>,
    pub(crate) configuration: Configuration,
    pub(crate) inputs: Vec<Input>,
}

/// The work that a turn leaves to the thread that runs it.
#[derive(Debug, Default)]
struct Turned {
    /// The thread makes this batch durable and then calls [`Driver::logged`].
    batch: Option<Batch>,
    /// The next vote does not wait for the disk, so another thread writes the batch.
    is_urgent: bool,
    /// The replica ends for this reason.
    stop: Option<StopReason>,
}

impl Turned {
    fn stop(reason: StopReason) -> Turned {
        Turned { stop: Some(reason), ..Turned::default() }
    }
}

impl<C: Consensus> Driver<C> {
    pub(crate) fn new(
        (shared, machine): (&Arc<Shared>, &Arc<dyn StateMachine>),
        parts: Parts<C>,
        files: &Arc<Files>,
        transfers: Transfers,
        copier: &Arc<Copier>,
        callback_tasks: CallbackTasks,
        resolver: &Arc<Resolver>,
    ) -> Driver<C> {
        let Parts { engine, net, identity, configuration, inputs } = parts;
        let (config, waker) = (&shared.config, net.waker());
        shared.mailbox.connect(move || waker.wake());
        let mut driver = Driver {
            shared: Arc::clone(shared),
            machine: Arc::clone(machine),
            marks: Marks::new(engine.return_mark()),
            engine,
            net,
            files: Arc::clone(files),
            transfers,
            copier: Arc::clone(copier),
            callback_tasks,
            members: Members::new(shared.node.clone(), configuration, Arc::clone(resolver)),
            appends: Appends::default(),
            callers: Callers::default(),
            batch_delay: BatchDelay::default(),
            identity,
            lag: Lag::default(),
            reports: Reports::default(),
            scrub: config.repair_damage.then(|| Schedule::new(config.scrub_interval, shared.clock.now())),
            inputs,
            events: Vec::new(),
            wants_pipelining: config.pipelining,
            founds_until: Instant::default(),
            paused: false,
            persisting: false,
            ending: None,
        };
        driver.announce();
        driver
    }

    /// Sleeps until there is work, or until `wake_at`, and runs one turn.
    fn step(&mut self, wake_at: Option<Instant>) -> Turned {
        match self.net.wait(self.timeout(wake_at)) {
            Ok(()) => {
                if self.is_paused() {
                    // Messages that arrive would end every wait at once.
                    std::thread::sleep(PAUSED);
                }
                self.turn()
            }
            Err(error) => Turned::stop(StopReason::NetworkFailed(error.to_string())),
        }
    }

    fn is_paused(&self) -> bool {
        self.paused
            || self.shared.config.legacy_main_thread && self.shared.is_promoting.load(Ordering::Relaxed)
    }

    /// Ends transfers and the engine. Returns the engine's last state.
    fn end(&mut self, reason: &StopReason) -> Box<Status> {
        self.transfers.cancel_all();
        self.end_engine(reason);
        Box::new(self.engine.status())
    }

    /// The maximum sleep of the loop, which ends at `wake_at`. `None` means until another thread wakes it.
    fn timeout(&self, wake_at: Option<Instant>) -> Option<Duration> {
        if self.is_paused() || self.persisting {
            return Some(PAUSED);
        }
        if !self.inputs.is_empty() {
            return Some(Duration::ZERO);
        }
        let others =
            self.net.deadline().into_iter().chain(self.batch_delay.deadline()).chain(self.identity_due());
        let deadline = self.engine.deadline().into_iter().chain(others).chain(wake_at).min();
        deadline.map(|at| self.shared.clock.until(at))
    }

    /// Handles everything that has happened.
    fn turn(&mut self) -> Turned {
        if let Some(reason) = self.read_mailbox() {
            return Turned::stop(reason);
        }
        if self.paused && !C::HAS_IDENTITY && !self.callers.learn_queries.is_empty() {
            return self.answer_learn_queries();
        }
        if self.is_paused() || self.persisting {
            return Turned::default();
        }
        self.shared.counters.turn();
        let mut events = std::mem::take(&mut self.events);
        self.net.turn(self.shared.clock.now(), &mut events);
        // The process may freeze at any moment, and a lease must not count from before its pulse has arrived.
        let now = self.shared.clock.now();
        self.take_events(now, &mut events);
        self.events = events;
        self.net.take_moving().into_iter().for_each(|member| self.engine.notice(Notice::Traffic(member)));
        self.members.check_addresses(now, &mut self.net);
        self.look_for_vouch(now);
        if self.scrub.as_mut().is_some_and(|scrub| scrub.is_due(now)) {
            self.transfers.scrub();
        }
        let is_primary = self.engine.role() == Role::Primary;
        self.allow_pipelining(now);
        let is_pipelining = self.engine.is_pipelining();
        self.batch_delay.set_pipelining(is_pipelining);
        self.reports.check_legacy_members(now, is_pipelining && self.net.has_legacy_peers());
        let (commands, waited) = self.batch_delay.take(now, is_primary, &self.shared.admission);
        self.inputs.extend(commands.into_iter().map(Input::Command));
        waited.into_iter().for_each(|waited| self.shared.counters.queued(waited));
        if self.engine.deadline().is_some_and(|deadline| deadline <= now) {
            let interval = if self.net.has_legacy_peers() { LEGACY_READ_INTERVAL } else { Duration::ZERO };
            self.engine.notice(Notice::ReadInterval(interval));
            self.inputs.push(Input::Links(self.net.links()));
        }
        let forwards = self.shared.admission.take_forwards();
        if !forwards.is_empty() {
            self.engine.notice(Notice::Forward(forwards));
        }
        let mut output = Output::default();
        self.engine.step(now, std::mem::take(&mut self.inputs), &mut output);
        if self.shared.config.accept_all_messages {
            self.accept_messages(now, &mut output);
        }
        if output.lease.is_some() {
            // A reader that sees the lease has to see all that was chosen before it.
            self.shared.progress.set_passed(self.engine.passed());
        }
        self.shared.progress.set_lease(output.lease);
        if let Some((last, decree)) = output.reads {
            self.shared.reads.found(last, decree);
        }
        let progress = &self.shared.progress;
        self.lag.note(now, progress.is_stable(), self.engine.passed(), progress.executed());
        progress.set_version(self.engine.version());
        progress.set_pipelining(self.engine.is_pipelining());
        if self.shared.progress.set_role(self.engine.role()) {
            tracing::info!(role = ?self.engine.role(), "role");
            if self.engine.role() == Role::Preparing {
                self.shared.counters.election();
            }
            if is_primary && self.engine.status().promised.member == self.shared.node.id {
                // It has stepped down by itself, so no successor's vote will correct the hint [PROTO-126].
                self.shared.current_primary.lock().take_if(|owner| owner.id == self.shared.node.id);
            }
            self.shared.reads.wake();
        }
        self.identify(now);
        if let Err(reason) = self.keep_marks() {
            return Turned::stop(reason);
        }
        let turned = self.perform(now, output);
        if self.shared.progress.lacks_state() {
            self.shared.progress.set_accepted(self.engine.accepted());
        }
        // A learn query is answered in the same turn or never [WIRE-34].
        self.callers.learn_queries.clear();
        turned
    }

    /// Gives a legacy core the status queries of the learn port and nothing else: legacy answers them in a pause [PROTO-171].
    fn answer_learn_queries(&mut self) -> Turned {
        let (now, mut output) = (self.shared.clock.now(), Output::default());
        let is_query = |input: &mut Input| matches!(input, Input::Message { from, .. } if from.direction == Direction::Learn);
        self.engine.step(now, self.inputs.extract_if(.., is_query).collect(), &mut output);
        let turned = self.perform(now, output);
        self.callers.learn_queries.clear();
        turned
    }

    /// Answers for an application that accepts all messages. The acknowledgement is then ready when its record is durable.
    fn accept_messages(&mut self, now: Instant, output: &mut Output) {
        loop {
            let mut answers = Vec::new();
            output.effects.retain(|effect| {
                let Effect::Ask { question, ask: Question::AcceptMessage { .. } } = effect else {
                    return true;
                };
                answers.push(Input::Answered { question: *question, answer: Answer::Accept(true) });
                false
            });
            if answers.is_empty() {
                return;
            }
            self.engine.step(now, answers, output);
        }
    }

    /// Handles the messages of other threads.
    fn read_mailbox(&mut self) -> Option<StopReason> {
        let mut has_resolved = false;
        for note in self.shared.mailbox.take() {
            match note {
                LoopMessage::Input(input) => {
                    self.note_checkpoint(&input);
                    self.inputs.push(input);
                }
                // The caller may have given up.
                LoopMessage::Status(asker) => drop(asker.send(self.engine.status())),
                LoopMessage::Health(asker) => drop(asker.send(self.health())),
                LoopMessage::Metrics(asker) => {
                    self.shared.progress.answer_probe();
                    drop(asker.send(Box::new(self.reading())));
                }
                LoopMessage::LearnQuery { from, message, answer } => {
                    self.callers.learn_queries.insert(from.connection, answer);
                    self.inputs.push(Input::Message { from, message });
                }
                LoopMessage::Resolved(node) => {
                    let address = SocketAddrV4::new(node.ip, node.rsl_port);
                    self.net.set_address(node.id, address, node.effective_learn_port());
                    if let Some(identity) = &mut self.identity {
                        identity.moved(node.id, node.rsl_port);
                    }
                    self.shared.resolved.lock().insert(node.id, node);
                    has_resolved = true;
                }
                LoopMessage::Identity(file) => {
                    self.identity_stored(self.shared.clock.now(), file.map(|file| *file))
                }
                LoopMessage::Bootstrap { members, timeout, done } => {
                    let token = self.callers.begin_bootstrap(done);
                    self.inputs.push(Input::Command(Command::Bootstrap { members, timeout, token }));
                }
                LoopMessage::Introduce(members, probes, done) => {
                    drop(done.send(self.introduce(&members, &probes)))
                }
                LoopMessage::Sources(asker) => {
                    let (mut peers, primary) = (self.sources().peers, self.engine.promised().member);
                    peers.sort_by_key(|peer| self.net.member_at(*peer) == Some(primary));
                    drop(asker.send(peers));
                }
                LoopMessage::Notice(notice) => self.engine.notice(notice),
                LoopMessage::CopyState { cookie, caller } => {
                    let mut sources = self.sources();
                    // Another member's checkpoint points to that member's disk.
                    sources.peers.retain(|_| !self.shared.stored.is_on());
                    let copy = self.copier.prepare(cookie, sources);
                    match caller {
                        Some(caller) => drop(caller.send(Box::new(|| copy.start()))),
                        None => self.callback_task(CallbackTask::Start(copy)),
                    }
                }
                LoopMessage::Pause(paused, done) => {
                    if self.paused == paused {
                        tracing::warn!(
                            paused,
                            "pause or resume ignored: the replica is in this state already"
                        );
                    }
                    self.paused = paused;
                    let _ = done.send(());
                }
                LoopMessage::Logged(result) => {
                    if let Err(reason) = self.logged(result) {
                        return Some(reason);
                    }
                }
                LoopMessage::Stop(reason) => return Some(reason),
                LoopMessage::Unload(unloader) => {
                    self.callers.unloader = Some(unloader);
                    return Some(StopReason::Unloaded);
                }
            }
        }
        if has_resolved {
            let mut primary = self.shared.current_primary.lock();
            *primary = primary.as_ref().and_then(|primary| self.members.node(primary.id));
            // Once for all, because the list has an entry for each member.
            self.inputs.push(Input::Links(self.net.links()));
        }
        None
    }

    /// Offers a new current checkpoint to other replicas [XFER-27].
    fn note_checkpoint(&self, input: &Input) {
        match input {
            Input::Saved(SaveOutcome::Done { decree, .. }) => self.files.set_checkpoint(*decree),
            Input::FetchEnded { outcome: FetchOutcome::CheckpointCopied { decree, .. }, .. } => {
                self.files.set_checkpoint(*decree);
            }
            _ => {}
        }
    }

    fn take_events(&mut self, now: Instant, events: &mut Vec<NetEvent>) {
        let mut announcements = self.net.take_announcements().into_iter();
        for event in events.drain(..) {
            match event {
                NetEvent::Message { from, message } => {
                    self.shared.counters.received();
                    if self.admits(now, &from, &message, &mut announcements)
                        && self.shared.hears(from.address)
                    {
                        self.inputs.push(Input::Message { from, message });
                    }
                }
                NetEvent::Unreachable(member) => {
                    self.members.unreachable(member, &self.net);
                    self.engine.notice(Notice::Closed(member));
                }
            }
        }
    }

    /// The peers from which a checkpoint can be copied: those with a known address.
    fn sources(&self) -> Sources {
        let status = self.engine.status();
        let is_known = |member| self.identity.as_ref().is_none_or(|identity| identity.is_known(member));
        let links = self.net.links().into_iter();
        let links = links.filter(|link| !link.ip.is_unspecified() && is_known(link.member));
        Sources {
            peers: links
                .map(|link| SocketAddrV4::new(link.ip, link.learn_port))
                .filter(|peer| self.shared.hears(*peer))
                .collect(),
            version: status.version,
            promised: status.promised,
            at_least: status.log_range.checkpointed_decree,
        }
    }

    /// What only the loop knows of the metrics.
    fn reading(&self) -> LoopReading {
        LoopReading {
            status: self.engine.status(),
            is_pipelining: self.engine.is_pipelining(),
            unready: self.unready(),
            lanes: self.net.open_lanes() as u64,
            health: self.health(),
            net: self.net.stats(),
            checkpoints: self.files.checkpoints(),
            tls: self.net.tls().clone(),
            directory: self.files.directory().path().to_owned(),
        }
    }

    /// Ends the engine and aborts the requests that it accepted [PROTO-168].
    fn end_engine(&mut self, reason: &StopReason) {
        let mut inputs = std::mem::take(&mut self.inputs);
        inputs.retain(|input| matches!(input, Input::Command(_)));
        inputs.push(Input::Command(Command::Stop(reason.clone())));
        let mut output = Output::default();
        self.engine.step(self.shared.clock.now(), inputs, &mut output);
        let applies = output.effects.into_iter().filter_map(|effect| match effect {
            Effect::Apply(apply) => Some(apply),
            _ => None,
        });
        // Whoever ends the replica makes these announcements.
        self.shared.execution.submit(&self.shared, applies);
        self.give_back(output.returned);
    }
}
