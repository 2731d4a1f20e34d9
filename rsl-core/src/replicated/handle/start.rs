//! The calls that start a member.

use std::error::Error;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tokio::runtime::{Handle, RuntimeFlavor};

use super::{Inner, Replicated, run_blocking};
use crate::node::replicated::Objects;
use crate::replica::{Replica, StopReason};
use crate::replicated::budget::Budget;
use crate::replicated::machine::Machine;
use crate::replicated::named::make_store;
use crate::replicated::reads::Reads;
use crate::replicated::state::Typed;
use crate::replicated::{Application, DiskApplication, OnDisk, Replicable, Settings, StartFailure};
use crate::runtime::service_threads::service_thread;

/// Arranges for the process to exit if the replica stops without being asked to, so that the service manager
/// restarts the process.
fn exit_after_failure(replica: Replica) -> std::io::Result<()> {
    let watch = move || {
        if let Some(reason) = replica.wait().filter(|reason| !matches!(reason, StopReason::Unloaded)) {
            tracing::error!(?reason, "the member has ended, and stop_host ends its process");
            std::process::exit(1);
        }
    };
    service_thread("rsl host").spawn(watch).map(drop)
}

/// Runs `body` inside `runtime`, if there is a runtime, so that `body` can spawn tasks on it.
fn in_runtime<T>(runtime: Option<&Handle>, body: impl FnOnce() -> T) -> T {
    let _entered = runtime.map(Handle::enter);
    body()
}

/// Refuses a state whose deadlines would silently never expire.
fn check_timed<A: Application>(state: &mut A) -> Result<(), StartFailure> {
    if !state.implements_timed() || state.timed().is_some() {
        return Ok(());
    }
    Err(StartFailure::TimedIsNotCalled(format!(
        "`{}` implements `Timed`, but its `Application::timed` returns `None`, so `advance` and `alarm` \
         would never be called: return `Some(self)` from `timed`, or remove `impl Timed`",
        std::any::type_name::<A>()
    )))
}

impl<A: Application> Replicated<A> {
    /// Restores the state from the directory and joins the set. `create` returns an application with an empty
    /// state. The replica calls `create` again whenever it loads a checkpoint or verifies one that it has
    /// saved.
    ///
    /// # Errors
    /// When the settings are invalid, the directory cannot be used, the ports are taken, or a state with
    /// `serde_state!` implements [`Timed`](crate::replicated::Timed) without returning it from `timed`.
    pub async fn start(
        settings: Settings,
        create: impl Fn() -> A + Send + Sync + 'static,
    ) -> Result<Replicated<A>, StartFailure> {
        // A closure of size zero captures nothing that its objects could share.
        let objects = if size_of_val(&create) == 0 { Objects::Separate } else { Objects::MayShare };
        Replicated::launch(settings, move |stream_memory| {
            let mut first = create();
            check_timed(&mut first)?;
            if let Some(flaw) = first.flaw_of_type() {
                tracing::error!(alert = true, flaw, "the state cannot be saved");
            }
            Ok(Machine::new(first, Some((Box::new(move || Typed(create())), objects)), stream_memory))
        })
        .await
    }
}

impl<D: DiskApplication> Replicated<OnDisk<D>> {
    /// Resumes from the application's stored state, and joins the set. If that state is empty or too old, the
    /// member then copies the state from another member. You may delete the store and keep the member
    /// directory. Never delete the member directory while keeping the store.
    ///
    /// `open` opens or creates the store in the directory that it gets, which is [`Settings::store`]. That
    /// directory exists, is closed to other users, and is locked until the member ends. **Keep the whole
    /// state in it**, because two members that share a store would apply each command twice.
    ///
    /// # Errors
    /// Like [`start`](Replicated::start). Also when the store is in use or `open` fails, and when the state
    /// is ahead of the log or belongs to another set.
    pub async fn start_on_disk<E: Into<Box<dyn Error + Send + Sync>>>(
        settings: Settings,
        open: impl FnOnce(&Path) -> Result<D, E> + Send + 'static,
    ) -> Result<Self, StartFailure> {
        let for_store = settings.clone();
        let lock = Arc::new(OnceLock::new());
        let kept_lock = Arc::clone(&lock);
        let create_machine = move |stream_memory| {
            let (store, taken) = make_store(&for_store).map_err(|why| StartFailure::Store(why.into()))?;
            kept_lock.get_or_init(|| taken);
            let application = open(&store).map_err(|error| StartFailure::Store(error.into()))?;
            Ok(Machine::new(OnDisk(application), None, stream_memory))
        };
        Replicated::launch_holding(settings, create_machine, lock).await
    }
}

impl<A: Replicable> Replicated<A> {
    /// Starts the replica. `create_machine` receives the value of the setting `stream_memory`.
    pub(in crate::replicated) async fn launch(
        settings: Settings,
        create_machine: impl FnOnce(usize) -> Result<Machine<A>, StartFailure> + Send + 'static,
    ) -> Result<Replicated<A>, StartFailure> {
        Replicated::launch_holding(settings, create_machine, ()).await
    }

    /// Like [`launch`](Self::launch), and drops `held` when the start has failed or the replica has ended.
    async fn launch_holding(
        settings: Settings,
        create_machine: impl FnOnce(usize) -> Result<Machine<A>, StartFailure> + Send + 'static,
        held: impl Send + 'static,
    ) -> Result<Replicated<A>, StartFailure> {
        let runtime = Handle::try_current().ok();
        // Spawn helper tasks only on a runtime that is always running. A single-threaded runtime runs tasks
        // only inside `block_on`, so calls from other threads could stall.
        let is_always_running = |runtime: &Handle| {
            settings.has_own_runtime || runtime.runtime_flavor() == RuntimeFlavor::MultiThread
        };
        let helper_runtime = runtime.clone().filter(is_always_running);

        let setup = settings.into_setup()?;
        // Create the handle on the thread that starts the replica. If the caller stops waiting, the handle is
        // then dropped, which stops the replica.
        let start = move || {
            let stream_memory = usize::try_from(setup.config.stream_memory.as_bytes()).unwrap_or(usize::MAX);
            let machine = in_runtime(runtime.as_ref(), || create_machine(stream_memory))?;
            let machine = Arc::new(machine.completing_calls_on(helper_runtime.as_ref()));
            let replica = Replica::start_host(setup, |replica| machine.attach(replica))?;
            replica.when_ended(move |_| drop(held));

            let run = replica.current_run();
            let reads = Reads::new(replica.clone(), run.config.read_timeout, helper_runtime);
            let members = Mutex::new(replica.configuration().1);
            let budget = Budget::new(run.config.queue_limit.as_bytes(), run.request_queue.longest_request())
                .within_memory(run.config.memory_for_writes);
            let wall_clock = run.wall_clock.clone();
            let inner = Inner { replica, machine, reads, budget, wall_clock, members };

            inner.machine.freshness.start(
                inner.replica.clone(),
                inner.machine.progress.clone(),
                run.config.read_timeout,
            );
            if let Some(alarm) = &inner.machine.alarm {
                alarm.start(inner.replica.clone()).map_err(StartFailure::Thread)?;
            }
            if run.config.stop_host {
                exit_after_failure(inner.replica.clone()).map_err(StartFailure::Thread)?;
            }
            Ok(Replicated { inner: Arc::new(inner) })
        };
        run_blocking(start).await.map_err(StartFailure::Thread)?
    }
}
