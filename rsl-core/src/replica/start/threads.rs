//! Creates the threads of a replica, or its tasks on the threads that replicas share.

use std::io;
use std::sync::{Arc, mpsc};

use super::errors::StartError;
use super::launch::Launcher;
use crate::engine::StopReason;
use crate::limits;
use crate::node::ExecutionOrder;
use crate::replica::Refused;
use crate::replica::api::{LookUps, ReplicaHost, answer_read};
use crate::replica::apply::{CallbackTasks, CallbackThread, ExecutionThread, ThreadGroups};
use crate::replica::catch_up::{Copier, Servers, Transfers};
use crate::replica::commit::Log;
use crate::replica::driver::{Driver, DriverSetup, LoopThreads};
use crate::replica::files::Files;
use crate::replica::peers::Resolver;
use crate::replica::shared::Shared;
use crate::runtime::{CountGuard, Poller, Priority, ThreadGroup, ThreadSpawner, pin};
use crate::threads::event_loop::Place;
use crate::threads::{Signal, Task};

/// Where the loop of a replica runs.
pub(crate) enum LoopHome {
    /// The loop runs on two dedicated threads. The guard tells the runtime that these threads exist.
    Own(CountGuard),
    /// The loop runs on an event loop that it shares with other replicas.
    Shared(Place),
}

/// Starts the threads or tasks that run callbacks.
struct CallbackStarter<'a> {
    shared: &'a Arc<Shared>,
    machine: &'a Arc<dyn ReplicaHost>,
    /// Creates the callback threads. If `None`, the callbacks run as tasks on the threads that replicas
    /// share.
    spawner: Option<&'a dyn ThreadSpawner>,
}

impl CallbackStarter<'_> {
    /// Runs `body` on a new thread, or as a task on the shared workers. `body` returns true when it has
    /// finished. The caller must [`attach`] a returned task to the signal that wakes it.
    fn start(
        &self,
        group: &ThreadGroup,
        name: &'static str,
        priority: Priority,
        mut body: impl FnMut() -> bool + Send + 'static,
    ) -> io::Result<Vec<Arc<Task>>> {
        let shared = Arc::clone(self.shared);
        let span = self.shared.span.clone();
        let mut body = move || span.in_scope(&mut body);
        let panicked = move |text| shared.stop(StopReason::Panicked(text));
        match self.spawner {
            Some(spawner) => {
                // A thread of its own waits for work, so `body` returns only when it has finished.
                let body = move || assert!(body(), "a thread waits for its work");
                group.spawn(spawner, name, priority, body, panicked).map(|()| Vec::new())
            }
            None => Ok(vec![group.task(&self.shared.runtime.resources.callbacks, name, body, panicked)]),
        }
    }

    fn start_resolver(&self, groups: &ThreadGroups) -> io::Result<()> {
        let machine = Arc::clone(self.machine);
        let shared = Arc::clone(self.shared);
        let resolver = Arc::clone(&groups.resolver);
        let body = move || {
            let _in_callback = shared.callbacks.unlocked();
            resolver.run(machine.state_machine(), &shared.mailbox)
        };
        let tasks = self.start(&groups.resolver_thread, "rsl resolver", Priority::Normal, body)?;
        attach(&groups.resolver.changed, tasks);
        Ok(())
    }

    /// `task_signal` is notified when the thread gets a `CallbackTask`.
    fn start_callback_thread(
        &self,
        group: &ThreadGroup,
        thread: CallbackThread,
        task_signal: &Signal,
    ) -> io::Result<()> {
        let mut slot = Some(thread);
        let has_own_thread = self.spawner.is_some();
        let body = move || CallbackThread::run_tasks(&mut slot, has_own_thread);
        let tasks = self.start(group, "rsl callbacks", Priority::Highest, body)?;
        attach(&self.shared.execution.notifications_due, tasks.clone());
        attach(task_signal, tasks);
        Ok(())
    }

    /// With `polling`, the thread is pinned to one of these processors and never sleeps.
    fn start_execution(
        &self,
        group: &ThreadGroup,
        files: Arc<Files>,
        polling: Option<Vec<usize>>,
    ) -> io::Result<()> {
        let mut execution = ExecutionThread::new(Arc::clone(self.shared), Arc::clone(self.machine), files);
        self.shared.execution.changed.set_polling(polling.is_some());
        let body = move || {
            if let Some(processors) = &polling {
                pin(processors, Poller::Execution);
            }
            execution.run()
        };
        let tasks = self.start(group, "rsl execute", Priority::Normal, body)?;
        attach(&self.shared.execution.changed, tasks);
        Ok(())
    }

    fn start_readers(&self, group: &ThreadGroup, count: u32) -> io::Result<()> {
        let mut tasks = Vec::new();
        for _ in 0..count {
            let machine = Arc::clone(self.machine);
            let shared = Arc::clone(self.shared);
            let body = move || run_reader(&shared, &*machine);
            tasks.extend(self.start(group, "rsl reader", Priority::Normal, body)?);
        }
        attach(&self.shared.reads.changed, tasks);
        Ok(())
    }
}

/// The body of a reader thread. Returns true when it has finished.
fn run_reader(shared: &Shared, machine: &dyn ReplicaHost) -> bool {
    let answer = |request: Option<&[u8]>, cookie| {
        let Some(machine) = machine.state_machine() else { return };
        match shared.failure() {
            // After a failure, the state may contain a partly executed decree, so no read may see it.
            Some(_) => machine.abort_request(Refused::ShuttingDown, cookie),
            None => answer_read(machine, request, cookie),
        }
    };
    shared.reads.run(&shared.callbacks, shared.config.serialize_fast_reads, answer)
}

fn attach(signal: &Signal, tasks: Vec<Arc<Task>>) {
    if !tasks.is_empty() {
        signal.attach(tasks);
    }
}

/// Starts all threads of a replica. The `ThreadSpawner` creates the threads that run callbacks, in the same
/// order as in the legacy library [API-51].
pub(crate) fn spawn(
    launcher: &Launcher,
    shared: &Arc<Shared>,
    parts: DriverSetup,
    log: Arc<Log>,
    servers: Servers,
    home: LoopHome,
) -> Result<(), StartError> {
    let Launcher { setup, machine, .. } = launcher;
    let runtime = &shared.runtime.resources;

    // Callbacks use the service's spawner if it has one. Otherwise they get dedicated threads only if the
    // loop does.
    let shares_threads = matches!(home, LoopHome::Shared(_));
    let library_spawner: Arc<dyn ThreadSpawner> = if shares_threads {
        Arc::new(Arc::clone(&runtime.transfers))
    } else {
        Arc::clone(&runtime.threads) as _
    };
    let service_spawner = if setup.config.shared_callbacks { None } else { setup.spawner.as_ref() };
    let spawner = match service_spawner {
        Some(spawner) => Some(&**spawner),
        None if shares_threads => None,
        None => Some(&*library_spawner),
    };
    let starter = CallbackStarter { shared, machine, spawner };

    let groups =
        ThreadGroups { resolver: Arc::new(Resolver::new(&launcher.resolutions)), ..ThreadGroups::default() };
    *groups.resolver.look_ups.lock() = Some(LookUps::new(&runtime.threads, setup.local_ip()));
    let (sender, receiver) = mpsc::channel();
    let callback_tasks = CallbackTasks { sender, signal: Arc::default() };
    let task_signal = Arc::clone(&callback_tasks.signal);

    let files = Arc::clone(&log.files);
    let copier = Copier::new(shared, machine, &files, service_spawner.unwrap_or(&library_spawner));
    let transfers = Transfers::new(shared, &files, &library_spawner, &groups.internal);
    let driver =
        Driver::new(shared, machine, parts, &files, transfers, &copier, callback_tasks, &groups.resolver);
    let (own_threads, place) = match home {
        LoopHome::Own(own_threads) => (Some(own_threads), None),
        LoopHome::Shared(place) => (None, Some(place)),
    };
    let threads = LoopThreads::new(driver, log, servers, own_threads);

    let start_all = || {
        starter.start_resolver(&groups)?;
        let callback_thread = CallbackThread {
            shared: Arc::clone(shared),
            machine: Arc::clone(machine),
            tasks: receiver,
            groups: groups.clone(),
            copier,
            reload: Box::new(launcher.clone()),
            notify_through: 0,
        };
        starter.start_callback_thread(&groups.callbacks, callback_thread, &task_signal)?;
        let polling = if shares_threads { None } else { setup.config.polling.clone() };
        starter.start_execution(&groups.execution, files, polling)?;
        starter.start_readers(&groups.readers, setup.config.reader_thread_count())?;
        threads.start(&groups.internal, place)
    };
    start_all().map_err(|error| {
        // End the threads that were already started, so that the caller can try again [HARD-542].
        shared.mailbox.close();
        threads.end_after_failed_start();
        shared.execution.change(ExecutionOrder::stop);
        shared.reads.close();
        groups.resolver.stop();
        for group in
            [groups.resolver_thread, groups.callbacks, groups.execution, groups.readers, groups.internal]
        {
            group.join();
        }
        StartError::Thread(limits::explain_thread(error))
    })
}
