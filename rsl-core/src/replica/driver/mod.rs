//! The main loop of a replica. It drives the node, one turn (iteration) at a time, and connects it to the
//! network, the log and the other threads.
//!
//! A turn hands the node the messages from the *mailbox*, to which other threads post, and the packets from
//! the network. The node answers with *actions*, which `actions.rs` performs. Two actions remain for the
//! caller, in a [`TurnOutcome`]: writing the log, and stopping. That caller is `loop_threads.rs` if the
//! replica has threads of its own, and otherwise `hosted_loop.rs`.

mod actions;
mod brief_poll;
mod callers;
mod health;
mod hosted_loop;
mod loop_threads;
mod sockets;
mod waiting;
mod wake_ups;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use self::brief_poll::BriefPoll;
use self::callers::Callers;
pub(crate) use self::loop_threads::LoopThreads;
use self::sockets::Sockets;
use self::wake_ups::WakeUps;
use crate::engine::{Command, Event, PeerLink, Status, StopReason};
use crate::net::{NetEvent, PacketService};
use crate::node::{Action, AnyNode, Batch, NodeEvent, Written};
use crate::replica::api::ReplicaHost;
use crate::replica::apply::{CallbackTask, CallbackTasks};
use crate::replica::catch_up::{Copier, Transfers};
use crate::replica::files::Files;
use crate::replica::peers::{Members, Resolver};
use crate::replica::shared::{Located, LoopMessage, LoopReading, Shared};
use crate::storage::LogWriteError;
use crate::types::{Configuration, Instant};
use crate::wire::Announcement;

/// The longest sleep of the loop while it is paused.
const PAUSE_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The number of messages for which the mailbox keeps memory after a burst.
const RETAINED_MAIL_CAPACITY: usize = 16;

/// The state of the loop that drives a node.
pub(crate) struct Driver {
    shared: Arc<Shared>,
    node: AnyNode,
    /// The application.
    machine: Arc<dyn ReplicaHost>,
    net: PacketService,
    files: Arc<Files>,
    transfers: Transfers,
    copier: Arc<Copier>,
    callback_tasks: CallbackTasks,
    members: Members,
    callers: Callers,
    /// What this replica announces about itself in its status answers on the learn port.
    announcement: Option<Announcement>,
    /// The actions that the node has requested.
    actions: Vec<Action>,
    /// The network events for the node's next turn.
    events: Vec<NetEvent>,
    /// A buffer for the messages from other threads.
    mail: Vec<LoopMessage>,
    wake_ups: WakeUps,
    /// The polling for the messages of consistent reads, and for the next requests of answered clients.
    read_poll: BriefPoll,
    request_poll: BriefPoll,
    /// Whether the loop's thread executes decrees itself.
    executes_on_loop: bool,
    /// Whether decrees are queued, and no thread has been woken to execute them.
    has_unexecuted_decrees: bool,
    /// Whether the application has paused the replica [PROTO-171].
    is_paused_by_application: bool,
    /// Whether the node has ended. Only its last actions are performed then.
    has_ended: bool,
    /// The reason for a pending stop. The replica stops after its last batch has been submitted to the log.
    pending_stop: Option<StopReason>,
}

/// The parts of the loop that are created while the replica starts.
pub(crate) struct DriverSetup {
    pub(crate) node: AnyNode,
    pub(crate) actions: Vec<Action>,
    pub(crate) net: PacketService,
    pub(crate) configuration: Configuration,
}

/// The work that remains for the loop's thread after one iteration.
#[derive(Debug, Default)]
struct TurnOutcome {
    /// The log records that the loop's thread must make durable, and then report to the node.
    batch: Option<Batch>,
    /// If true, the loop must not block on the disk, because it has to handle the next vote. Another thread
    /// then writes the batch.
    is_urgent: bool,
    /// If set, the replica must stop for this reason.
    stop: Option<StopReason>,
}

impl TurnOutcome {
    fn stop(reason: StopReason) -> TurnOutcome {
        TurnOutcome { stop: Some(reason), ..TurnOutcome::default() }
    }
}

impl Driver {
    #[expect(clippy::too_many_arguments, reason = "the driver connects all parts of a replica")]
    pub(crate) fn new(
        shared: &Arc<Shared>,
        machine: &Arc<dyn ReplicaHost>,
        parts: DriverSetup,
        files: &Arc<Files>,
        transfers: Transfers,
        copier: &Arc<Copier>,
        callback_tasks: CallbackTasks,
        resolver: &Arc<Resolver>,
    ) -> Driver {
        let DriverSetup { node, actions, net, configuration } = parts;
        let waker = net.waker();
        shared.mailbox.connect(move || waker.wake());
        let mut driver = Driver {
            shared: Arc::clone(shared),
            machine: Arc::clone(machine),
            node,
            net,
            files: Arc::clone(files),
            transfers,
            copier: Arc::clone(copier),
            callback_tasks,
            members: Members::new(shared, configuration, Arc::clone(resolver)),
            callers: Callers::default(),
            announcement: None,
            actions,
            events: Vec::new(),
            mail: Vec::new(),
            wake_ups: WakeUps::default(),
            read_poll: BriefPoll::new(brief_poll::READS),
            request_poll: BriefPoll::new(brief_poll::REQUESTS),
            executes_on_loop: false,
            has_unexecuted_decrees: false,
            is_paused_by_application: false,
            has_ended: false,
            pending_stop: None,
        };
        // Perform the actions that the node has requested while it was created.
        driver.perform(shared.clock.now());
        driver
    }

    /// Sleeps until there is work, or until `wake_at`, and then runs one iteration of the loop.
    fn wait_and_turn(&mut self, wake_at: Option<Instant>) -> TurnOutcome {
        if let Err(error) = self.wait(wake_at) {
            return TurnOutcome::stop(StopReason::NetworkFailed(error.to_string()));
        }
        if self.is_paused() {
            // Sleep to avoid spinning. A paused loop leaves messages unread, so `net.wait` returns
            // immediately.
            std::thread::sleep(PAUSE_POLL_INTERVAL);
        }
        self.turn()
    }

    /// Whether the loop must leave its packets unread, because the application has paused it, or is being
    /// told that this replica has become primary.
    fn is_paused(&self) -> bool {
        // The legacy library calls `NotifyStatus(true)` on its main thread, so nothing happens meanwhile.
        let waits_for_callback =
            self.shared.config.legacy_main_thread && self.shared.is_promoting.load(Ordering::Relaxed);
        self.is_paused_by_application || waits_for_callback
    }

    /// Whether the node gets a turn. It gets none during a pause, or while it waits for a write that must
    /// precede further messages.
    fn may_run_node(&self) -> bool {
        !self.is_paused() && self.node.takes_messages()
    }

    /// Ends transfers and the engine. Returns the engine's last state.
    fn end(&mut self, reason: &StopReason) -> Box<Status> {
        self.transfers.cancel_all();
        let now = self.shared.clock.now();
        self.has_ended = true;
        self.node.end(now, reason, &mut self.actions);
        self.perform(now);
        Box::new(self.node.status())
    }

    /// Returns how long the loop may sleep: until its next deadline, or until `wake_at` if that is earlier.
    /// Returns `None` if there is no deadline.
    fn timeout(&self, wake_at: Option<Instant>) -> Option<Duration> {
        if !self.may_run_node() {
            return Some(PAUSE_POLL_INTERVAL);
        }
        let deadline = Instant::earliest([self.node.deadline(), self.net.deadline(), wake_at]);
        deadline.map(|at| self.shared.clock.until(at))
    }

    /// Runs one iteration of the loop, which handles all pending events.
    fn turn(&mut self) -> TurnOutcome {
        let outcome = self.run_node();

        // A postponed wake-up of the execution thread may wait further only if another turn is sure to come.
        let writes_log = outcome.batch.as_ref().is_some_and(|batch| batch.through.is_some());
        let may_postpone = writes_log && !self.shared.reads.are_waiting();
        if self.wake_ups.should_wake_after_turn(may_postpone) {
            self.shared.execution.changed.notify_one();
        }
        outcome
    }

    /// Handles the messages from other threads. Returns the reason if one of them stops the replica.
    fn drain_mailbox(&mut self) -> Option<StopReason> {
        let mut mail = std::mem::take(&mut self.mail);
        self.shared.mailbox.take_into(&mut mail);
        let stop = mail.drain(..).find_map(|message| self.handle_message(message));
        mail.shrink_to(RETAINED_MAIL_CAPACITY);
        self.mail = mail;
        stop
    }

    fn run_node(&mut self) -> TurnOutcome {
        if let Some(reason) = self.drain_mailbox() {
            return TurnOutcome::stop(reason);
        }
        if self.is_paused_by_application {
            // A legacy node still answers status queries then [PROTO-171].
            let now = self.shared.clock.now();
            self.node.paused_turn(now, &mut self.actions);
            return self.perform(now);
        }
        if !self.may_run_node() {
            return TurnOutcome::default();
        }

        self.shared.counters.turn();
        let Driver { shared, net, members, events, .. } = self;
        let now = self.node.turn(&mut Sockets { shared, net, members, events }, &mut self.actions);
        if crate::CHECKS_INVARIANTS {
            self.node.check_invariants(now, &self.actions);
        }
        let outcome = self.perform(now);
        self.answer_waiting_callers();
        outcome
    }

    /// Ends the requests of other threads that had to wait for a turn of the node.
    fn answer_waiting_callers(&mut self) {
        // The node has the introductions for new members only after a vote is committed. Until then, the
        // callers stay in the list.
        if !self.callers.introductions.is_empty()
            && let Some(introductions) = self.node.introductions()
        {
            for asker in self.callers.introductions.drain(..) {
                drop(asker.send(introductions.clone()));
            }
        }
        // Drop the unanswered queries from the learn port. Unless the node is holding messages back, it
        // answers a query in the same loop iteration or never [WIRE-34].
        if !self.callers.learn_queries.is_empty() && !self.node.holds_messages() {
            self.callers.learn_queries.clear();
        }
    }

    /// Passes an event to the node between two iterations of the loop. Returns the reason if the event stops
    /// the replica.
    fn pass_to_node(&mut self, event: NodeEvent) -> Option<StopReason> {
        let now = self.shared.clock.now();
        self.node.handle(now, event, &mut self.actions);
        if self.actions.is_empty() {
            return None;
        }
        let outcome = self.perform(now);
        assert!(outcome.batch.is_none(), "only a turn writes");
        outcome.stop
    }

    /// Passes the result of a log write to the node, which acknowledges the entries. Returns the reason if
    /// that stops the replica.
    fn end_write(&mut self, result: Result<Written, LogWriteError>) -> Option<StopReason> {
        let stop = self.pass_to_node(NodeEvent::Written(result));
        if self.wake_ups.should_wake_after_write() {
            self.shared.execution.changed.notify_one();
        }
        stop
    }

    /// Handles a message from another thread. If the message stops the replica, returns the reason for the
    /// stop.
    fn handle_message(&mut self, message: LoopMessage) -> Option<StopReason> {
        match message {
            // These messages become events of the node, which may answer any event with a stop.
            LoopMessage::Engine(event) => return self.pass_to_node(NodeEvent::Engine(event)),
            LoopMessage::Identity(written) => return self.pass_to_node(NodeEvent::IdentityStored(written)),
            LoopMessage::DirectoryChecked(check) => {
                return self.pass_to_node(NodeEvent::DirectoryChecked(check));
            }
            LoopMessage::Logged(result) => return self.end_write(result),
            LoopMessage::LearnQuery { from, message, answer } => {
                self.callers.learn_queries.insert(from.connection, answer);
                return self.pass_to_node(NodeEvent::Engine(Event::Message { from, message }));
            }
            LoopMessage::Bootstrap { members, timeout, done } => {
                let token = self.callers.begin_bootstrap(done);
                return self.pass_to_node(NodeEvent::Engine(Event::Command(Command::Bootstrap {
                    members,
                    timeout,
                    token,
                })));
            }
            LoopMessage::Resolved(found) => return self.use_resolved_address(found),

            LoopMessage::Stop(reason) => return Some(reason),
            LoopMessage::Unload(unloader) => {
                self.callers.unloader = Some(unloader);
                return Some(StopReason::Unloaded);
            }

            // The other messages never stop the replica. Most are questions. A reply that cannot be sent is
            // dropped, because the caller may have stopped waiting.
            LoopMessage::Status(asker) => drop(asker.send(self.node.status())),
            LoopMessage::Health(asker) => drop(asker.send(self.health())),
            LoopMessage::Metrics(asker) => {
                self.shared.progress.answer_probe();
                drop(asker.send(Box::new(self.collect_metrics())));
            }
            LoopMessage::Findings(asker) => {
                drop(asker.send(Box::new(self.node.findings(self.shared.clock.now()))))
            }
            LoopMessage::Order(order, done) => {
                drop(done.send(self.node.obey(self.shared.clock.now(), order)))
            }
            LoopMessage::Introduce(members, probes, done) => {
                drop(done.send(self.node.introduce(&members, &probes)))
            }
            LoopMessage::Introductions(asker) => self.callers.introductions.push(asker),
            LoopMessage::Questions(edit, is_forced, asker) => {
                drop(asker.send(self.node.questions_for(self.shared.clock.now(), &edit, is_forced)))
            }
            LoopMessage::Wish(wish) => self.node.wish(self.shared.clock.now(), wish),
            LoopMessage::Wanted(asker) => drop(asker.send(self.node.wanted(self.shared.clock.now()))),
            LoopMessage::Sources(asker) => drop(asker.send(self.node.state_sources(self.reachable_links()))),
            LoopMessage::CopyState { cookie, caller } => {
                let copy = self.copier.prepare(cookie, self.node.checkpoint_sources(self.reachable_links()));
                // The copy is started by the caller, or else by the callback thread.
                match caller {
                    Some(caller) => drop(caller.send(Box::new(|| copy.start()))),
                    None => self.callback_task(CallbackTask::Start(copy)),
                }
            }
            LoopMessage::Pause(paused, done) => {
                if self.is_paused_by_application == paused {
                    tracing::warn!(paused, "pause or resume ignored: the replica is in this state already");
                }
                self.is_paused_by_application = paused;
                let _ = done.send(());
            }
        }
        None
    }

    /// Tells the network, the application and the node where a member is. Returns the reason if that stops
    /// the replica.
    fn use_resolved_address(&mut self, found: Located) -> Option<StopReason> {
        let is_peer = self.members.resolved(self.shared.clock.now(), &found, &mut self.net, &mut self.events);
        if !is_peer {
            return None;
        }
        let member = found.node.id;
        let port = found.node.rsl_port;
        self.shared.resolved.lock().insert(member, found);

        // The entry of the primary that the application sees must get the new address too.
        let mut primary = self.shared.current_primary.lock();
        if primary.as_ref().is_some_and(|primary| primary.id == member) {
            *primary = self.members.node(member);
        }
        drop(primary);

        self.pass_to_node(NodeEvent::Resolved(member, port))
    }

    /// The links to the peers, without those that a test has cut off.
    fn reachable_links(&self) -> Vec<PeerLink> {
        let mut links = self.net.links();
        links.retain(|link| self.shared.hears(link.member));
        links
    }

    /// Collects the metrics that only the loop knows.
    #[cold]
    fn collect_metrics(&self) -> LoopReading {
        let status = self.node.status();
        let now = self.shared.clock.now();
        let execution_lag = self.node.execution_lag(now);
        *self.shared.execution_lag.lock() = execution_lag;
        LoopReading {
            acknowledging: self.acknowledging(&status, now),
            status,
            execution_lag,
            is_pipelining: self.node.is_pipelining(),
            unready: self.node.unready(now),
            differs: self.node.has_other_history(),
            service: self.node.service_status(now),
            has_lost_files: self.node.has_lost_files(),
            has_unfinished_change: self.node.wanted(now).wanted.is_some(),
            lanes: self.net.open_lanes() as u64,
            health: self.health(),
            net: self.net.stats(),
            checkpoints: self.files.checkpoints(),
            tls: self.net.tls().clone(),
            directory: self.files.directory().path().to_owned(),
        }
    }
}
