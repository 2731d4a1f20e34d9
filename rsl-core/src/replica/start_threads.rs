//! Creates the threads of a replica, or its tasks on the threads that replicas share.

use std::io;
use std::sync::{Arc, Weak, mpsc};

use parking_lot::Mutex;

use super::callback_thread::{CallbackTask, CallbackTasks, CallbackThread, Ending, ThreadGroups};
use super::copier::Copier;
use super::driver::{Driver, Marks};
use super::executor::Executor;
use super::files::Files;
use super::hosted_loop::{CALLBACKS, HostedLoop, LOGS};
use super::identity::IdentityState;
use super::journal_thread::JournalThread;
use super::log_writing::Logging;
use super::loop_threads::LoopThreads;
use super::own_journal::OwnJournal;
use super::polling::{Poller, Polling};
use super::resolver::Resolver;
use super::scrub::Schedule;
use super::shared::Shared;
use super::start::Reload;
use super::threads::{NativeThreads, OwnThreads, Priority, ThreadGroup, ThreadSpawner};
use super::transfers::Transfers;
use super::{Setup, StartError};
use crate::engine::{Consensus, Input, Outbox, StopReason};
use crate::format::JournalKey;
use crate::limits;
use crate::net::PacketService;
use crate::net::learn::LearnServer;
use crate::storage::{AppendLog, Journal};
use crate::threads::event_loop::Place;
use crate::threads::{Signal, Task};
use crate::types::Configuration;

/// Everything that the loop owns, except the connections to other threads.
pub(super) struct Parts<C> {
    pub(super) engine: C,
    pub(super) net: PacketService,
    pub(super) identity: Option<IdentityState>,
    pub(super) log: crate::storage::LogWriter,
    pub(super) files: Arc<Files>,
    pub(super) transfers: Transfers,
    pub(super) resolver: Arc<Resolver>,
    pub(super) members: Configuration,
    pub(super) inputs: Vec<Input>,
}

/// Where the callbacks of a replica run.
enum CallbackThreads<'a> {
    /// On threads of its own.
    Own(&'a dyn ThreadSpawner),
    /// As tasks on the threads that replicas share.
    Shared,
}

impl CallbackThreads<'_> {
    /// Runs `body`, which returns whether it has ended. A task has to be attached to the signal that wakes it.
    fn start(
        &self,
        group: &ThreadGroup,
        name: &'static str,
        priority: Priority,
        mut body: impl FnMut() -> bool + Send + 'static,
        panicked: impl FnOnce(String) + Send + 'static,
    ) -> io::Result<Option<Arc<Task>>> {
        match self {
            CallbackThreads::Own(spawner) => {
                let body = move || assert!(body(), "a thread waits for its work");
                group.spawn(*spawner, name, priority, body, panicked).map(|()| None)
            }
            CallbackThreads::Shared => Ok(Some(group.task(&CALLBACKS, name, body, panicked))),
        }
    }
}

/// Starts all threads. The spawner creates those that run callbacks, in the legacy order [API-51].
pub(super) fn spawn<C: Consensus + 'static>(
    reload: &Reload,
    shared: &Arc<Shared>,
    parts: Parts<C>,
    loop_parts: LoopParts,
    place: Option<Place>,
) -> Result<(), StartError> {
    let Reload { setup, machine, .. } = reload;
    let (sender, receiver) = mpsc::channel();
    let resolving = Arc::clone(&parts.resolver);
    let native = parts.transfers.group.clone();
    let (execution, readers, resolver) =
        (ThreadGroup::default(), ThreadGroup::default(), ThreadGroup::default());
    let callback_group = ThreadGroup::default();
    let waker = parts.net.waker();
    shared.mailbox.connect(move || waker.wake());
    let files = Arc::clone(&parts.files);
    let callback_tasks = CallbackTasks { sender, signal: Arc::default() };
    let copier = Arc::new(Copier {
        shared: Arc::clone(shared),
        machine: Arc::clone(machine),
        files: Arc::clone(&files),
        timeouts: parts.transfers.timeouts,
        tls: setup.tls.clone(),
        spawner: setup.spawner.clone().unwrap_or_else(|| Arc::clone(&parts.transfers.spawner)),
        group: ThreadGroup::default(),
        cancellers: Mutex::default(),
    });
    let threads = Arc::new(loop_threads(setup, shared, parts, &callback_tasks, &copier, loop_parts));
    let groups = ThreadGroups {
        execution: execution.clone(),
        readers: readers.clone(),
        resolver: resolver.clone(),
        resolving: Arc::clone(&resolving),
        native: native.clone(),
        callbacks: callback_group.clone(),
    };
    let resolver_of_start = Arc::clone(&resolving);
    let started = (|| {
        let callbacks = match &setup.spawner {
            Some(spawner) => CallbackThreads::Own(&**spawner),
            None if place.is_some() => CallbackThreads::Shared,
            None => CallbackThreads::Own(&NativeThreads),
        };
        let panicked = || {
            let shared = Arc::clone(shared);
            move |text| shared.stop(StopReason::Panicked(text))
        };
        let attach = |signal: &Signal, tasks: Vec<Arc<Task>>| {
            if !tasks.is_empty() {
                signal.attach(tasks);
            }
        };
        let (for_machine, for_shared) = (Arc::clone(machine), Arc::clone(shared));
        let resolve = move || {
            let _inside = for_shared.callbacks.unlocked();
            resolving.run(&*for_machine, &for_shared.mailbox)
        };
        let task = callbacks.start(&resolver, "rsl resolver", Priority::Normal, resolve, panicked())?;
        attach(&resolver_of_start.changed, task.into_iter().collect());
        let mut thread = Some(CallbackThread {
            shared: Arc::clone(shared),
            machine: Arc::clone(machine),
            tasks: receiver,
            groups,
            copier,
            reload: Some(reload.clone()),
            announcing: 0,
        });
        let waits = matches!(callbacks, CallbackThreads::Own(_));
        let body = move || CallbackThread::run_in(&mut thread, waits);
        let task = callbacks.start(&callback_group, "rsl callbacks", Priority::Highest, body, panicked())?;
        attach(&shared.execution.due, task.iter().cloned().collect());
        attach(&callback_tasks.signal, task.into_iter().collect());
        let mut executor = Executor::new(Arc::clone(shared), Arc::clone(machine), files);
        let polling = setup.polling.clone().filter(|_| place.is_none());
        shared.execution.changed.set_polling(polling.is_some());
        let execute = move || {
            polling.iter().for_each(|polling| polling.pin(Poller::Execution));
            executor.run()
        };
        let task = callbacks.start(&execution, "rsl execute", Priority::Normal, execute, panicked())?;
        attach(&shared.execution.changed, task.into_iter().collect());
        let mut tasks = Vec::new();
        for _ in 0..setup.config.reader_thread_count() {
            let (for_machine, for_shared) = (Arc::clone(machine), Arc::clone(shared));
            let serialize = setup.serialize_fast_reads;
            let read = move || for_shared.reads.run(&*for_machine, &for_shared.callbacks, serialize);
            tasks.extend(callbacks.start(&readers, "rsl reader", Priority::Normal, read, panicked())?);
        }
        attach(&shared.reads.changed, tasks);
        start_loop(&threads, &native, place, setup.polling.clone(), || shared.running())
    })();
    drop(callback_tasks);
    started.map_err(|error| {
        // The threads that were already started end, so that the caller can try again [HARD-542].
        threads.logging.end();
        drop(threads);
        shared.execution.stop();
        shared.reads.close();
        resolver_of_start.stop();
        for group in [resolver, callback_group, execution, readers, native] {
            group.join();
        }
        StartError::Thread(limits::explain_thread(error))
    })
}

/// What the loop owns beside the driver.
pub(super) struct LoopParts {
    pub(super) learn_server: LearnServer,
    pub(super) own_threads: Option<OwnThreads>,
    pub(super) journal: Option<(&'static JournalThread, JournalKey)>,
    pub(super) own_journal: Option<(Journal, JournalKey)>,
}

/// The loop of a replica, with everything that it owns.
fn loop_threads<C: Consensus>(
    setup: &Setup,
    shared: &Arc<Shared>,
    parts: Parts<C>,
    callback_tasks: &CallbackTasks,
    copier: &Arc<Copier>,
    loop_parts: LoopParts,
) -> LoopThreads<C> {
    let marks = Marks::new(parts.engine.return_mark());
    let index = Arc::clone(parts.log.index());
    let log: Box<dyn AppendLog> = match loop_parts.own_journal {
        Some((journal, key)) => Box::new(OwnJournal {
            log: parts.log,
            journal,
            key,
            files: Arc::clone(&parts.files),
            shared: Arc::clone(shared),
            releasing: None,
        }),
        None => Box::new(parts.log),
    };
    let logging = Logging::new(log, Arc::clone(&parts.files), Arc::clone(shared), setup.disk_hang_limit);
    let mut driver = Driver {
        shared: Arc::clone(shared),
        engine: parts.engine,
        net: parts.net,
        index,
        appended: Default::default(),
        durable: Default::default(),
        unlogged: Default::default(),
        files: parts.files,
        transfers: parts.transfers,
        copier: Arc::clone(copier),
        callback_tasks: callback_tasks.clone(),
        resolver: Arc::clone(&parts.resolver),
        outbox: Outbox::default(),
        batch_delay: Default::default(),
        identity: parts.identity,
        members: parts.members,
        inputs: parts.inputs,
        events: Vec::new(),
        learn_queries: Default::default(),
        bootstraps: Default::default(),
        next_bootstrap: 0,
        reports: Default::default(),
        address_check: Default::default(),
        paused: false,
        persisting: false,
        accept_all_messages: setup.accept_all_messages,
        pipelining: setup.pipelining,
        ending: None,
        unloader: None,
        legacy_main_thread: setup.legacy_main_thread,
        marks,
        scrub: setup.repair_interval.map(|interval| Schedule::new(interval, shared.clock.now())),
    };
    driver.announce();
    LoopThreads {
        shared: Arc::clone(shared),
        driver: Mutex::new(driver),
        logging,
        learn_server: Mutex::new(Some(loop_parts.learn_server)),
        turning: Mutex::default(),
        journal: loop_parts.journal,
        _own_threads: loop_parts.own_threads,
    }
}

/// Starts the loop: on the event loop of `place`, or on two threads of its own. Calls `running` just before the first turn.
fn start_loop<C: Consensus + 'static>(
    threads: &Arc<LoopThreads<C>>,
    group: &ThreadGroup,
    place: Option<Place>,
    polling: Option<Polling>,
    running: impl FnOnce(),
) -> io::Result<()> {
    // A panic handler must not keep the threads' state alive after they have ended, because it holds the directory.
    let panicked = |runs_turns| {
        let threads = Arc::downgrade(threads);
        move |text| {
            if let Some(threads) = threads.upgrade() {
                threads.panicked(runs_turns, text);
            }
        }
    };
    if let Some(place) = place {
        match &threads.journal {
            Some((journal, key)) => {
                let member: Weak<LoopThreads<C>> = Arc::downgrade(threads);
                journal.enter(*key, member)?;
            }
            None => {
                let for_log = Arc::clone(threads);
                let log = group.task(&LOGS, "rsl log", move || for_log.write_log(), panicked(false));
                threads.logging.duty.attach(vec![log]);
            }
        }
        running();
        place.start(Box::new(HostedLoop::new(Arc::clone(threads), group.join_in())));
        return Ok(());
    }
    let start = |name, runs_turns| {
        let for_thread = Arc::clone(threads);
        let polling = polling.clone().filter(|_| runs_turns);
        let body = move || {
            polling.iter().for_each(|polling| polling.pin(Poller::Loop));
            for_thread.run(runs_turns);
        };
        group.spawn(&NativeThreads, name, Priority::Highest, body, panicked(runs_turns))
    };
    start("rsl log", false)?;
    running();
    start("rsl loop", true)
}

/// Ends the replica after the loop has ended. The callback thread does the remaining work. If that thread is gone,
/// the replica ends here.
pub(super) fn finish(
    shared: &Shared,
    callback_tasks: &CallbackTasks,
    reason: StopReason,
    last: Option<Box<crate::engine::Status>>,
    unloader: Option<mpsc::Sender<Ending>>,
) {
    shared.mailbox.close();
    shared.execution.engine_gone();
    if let Some(CallbackTask::Finish { reason, last, .. }) =
        callback_tasks.send(CallbackTask::Finish { reason, last, unloader })
    {
        shared.end(reason, last);
    }
}
