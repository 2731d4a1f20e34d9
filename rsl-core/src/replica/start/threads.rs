//! Creates the threads of a replica, or its tasks on the threads that replicas share.

use std::io;
use std::sync::{Arc, mpsc};

use super::errors::StartError;
use super::launch::Launcher;
use crate::engine::StopReason;
use crate::limits;
use crate::node::ExecutionOrder;
use crate::replica::Refused;
use crate::replica::api::{LookUps, answer_read};
use crate::replica::apply::{CallbackTasks, CallbackThread, ExecutionThread, ThreadGroups};
use crate::replica::catch_up::{Copier, Servers, Transfers};
use crate::replica::commit::Log;
use crate::replica::driver::{Driver, DriverSetup, LoopThreads};
use crate::replica::shared::Shared;
use crate::runtime::{Counted, Poller, Priority, ThreadGroup, ThreadSpawner, pin};
use crate::threads::event_loop::Place;
use crate::threads::{Signal, Task};

/// Where the loop of a replica runs.
pub(crate) enum Home {
    /// The loop runs on two dedicated threads. The guard tells the runtime that these threads exist.
    Own(Counted),
    /// The loop runs on an event loop that it shares with other replicas.
    Shared(Place),
}

/// Starts the threads or tasks that run callbacks.
struct Callbacks<'a> {
    shared: &'a Arc<Shared>,
    /// Creates the callback threads. If `None`, the callbacks run as tasks on the threads that replicas
    /// share.
    spawner: Option<&'a dyn ThreadSpawner>,
}

impl Callbacks<'_> {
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
                let body = move || assert!(body(), "a thread waits for its work");
                group.spawn(spawner, name, priority, body, panicked).map(|()| Vec::new())
            }
            None => Ok(vec![group.task(&self.shared.runtime.0.callbacks, name, body, panicked)]),
        }
    }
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
    home: Home,
) -> Result<(), StartError> {
    let Launcher { setup, machine, .. } = launcher;
    let runtime = &shared.runtime.0;
    // `native` creates the library's own threads. Callbacks use the service's spawner if it has `given` one.
    // Otherwise they get dedicated threads only if the loop does.
    let is_hosted = matches!(home, Home::Shared(_));
    let native: Arc<dyn ThreadSpawner> =
        if is_hosted { Arc::new(Arc::clone(&runtime.transfers)) } else { Arc::clone(&runtime.threads) as _ };
    let given = if setup.config.shared_callbacks { None } else { setup.spawner.as_ref() };
    let callbacks =
        Callbacks { shared, spawner: given.or((!is_hosted).then_some(&native)).map(|spawner| &**spawner) };
    let groups = ThreadGroups {
        resolving: Arc::new(crate::replica::peers::Resolver::new(&launcher.addresses)),
        ..ThreadGroups::default()
    };
    let files = Arc::clone(&log.files);
    *groups.resolving.turn.lock() = Some(LookUps::new(&runtime.threads, setup.local_ip()));
    let (sender, receiver) = mpsc::channel();
    let callback_tasks = CallbackTasks { sender, signal: Arc::default() };
    let signal = Arc::clone(&callback_tasks.signal);
    let copier = Copier::new(shared, machine, &files, given.unwrap_or(&native));
    let transfers = Transfers::new(shared, &files, &native, &groups.native);
    let driver =
        Driver::new((shared, machine), parts, &files, transfers, &copier, callback_tasks, &groups.resolving);
    let (own, place) = match home {
        Home::Own(own) => (Some(own), None),
        Home::Shared(place) => (None, Some(place)),
    };
    let threads = LoopThreads::new(driver, log, servers, own);
    // Start the resolver, the callback thread, the execution thread, the readers, and last the loop.
    let started = (|| {
        let for_machine = Arc::clone(machine);
        let for_shared = Arc::clone(shared);
        let resolver = Arc::clone(&groups.resolving);
        let resolve = move || {
            let _inside = for_shared.callbacks.unlocked();
            resolver.run(for_machine.state_machine(), &for_shared.mailbox)
        };
        attach(
            &groups.resolving.changed,
            callbacks.start(&groups.resolver, "rsl resolver", Priority::Normal, resolve)?,
        );
        let mut thread = Some(CallbackThread {
            shared: Arc::clone(shared),
            machine: Arc::clone(machine),
            tasks: receiver,
            groups: groups.clone(),
            copier,
            reload: Box::new(launcher.clone()),
            notifying: 0,
        });
        let waits = callbacks.spawner.is_some();
        let body = move || CallbackThread::run_in(&mut thread, waits);
        let task = callbacks.start(&groups.callbacks, "rsl callbacks", Priority::Highest, body)?;
        attach(&shared.execution.due, task.clone());
        attach(&signal, task);
        let mut executor = ExecutionThread::new(Arc::clone(shared), Arc::clone(machine), files);
        let polling = if is_hosted { None } else { setup.config.polling.clone() };
        shared.execution.changed.set_polling(polling.is_some());
        let execute = move || {
            if let Some(processors) = &polling {
                pin(processors, Poller::Execution);
            }
            executor.run()
        };
        attach(
            &shared.execution.changed,
            callbacks.start(&groups.execution, "rsl execute", Priority::Normal, execute)?,
        );
        let mut tasks = Vec::new();
        for _ in 0..setup.config.reader_thread_count() {
            let machine = Arc::clone(machine);
            let shared = Arc::clone(shared);
            let read = move || {
                let answer = |request: Option<&[u8]>, cookie| {
                    let Some(machine) = machine.state_machine() else { return };
                    match shared.failure() {
                        // After a failure, the state may contain a partly executed decree, so no read may see
                        // it.
                        Some(_) => machine.abort_request(Refused::ShuttingDown, cookie),
                        None => answer_read(machine, request, cookie),
                    }
                };
                shared.reads.run(&shared.callbacks, shared.config.serialize_fast_reads, answer)
            };
            tasks.extend(callbacks.start(&groups.readers, "rsl reader", Priority::Normal, read)?);
        }
        attach(&shared.reads.changed, tasks);
        threads.start(&groups.native, place)
    })();
    started.map_err(|error| {
        // End the threads that were already started, so that the caller can try again [HARD-542].
        shared.mailbox.close();
        threads.give_up();
        shared.execution.change(ExecutionOrder::stop);
        shared.reads.close();
        groups.resolving.stop();
        for group in [groups.resolver, groups.callbacks, groups.execution, groups.readers, groups.native] {
            group.join();
        }
        StartError::Thread(limits::explain_thread(error))
    })
}
