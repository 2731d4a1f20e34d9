//! The functions that create, start, replay, bootstrap and pause a machine.

use std::ffi::{c_char, c_void};
use std::sync::Arc;
use std::time::Duration;

use rsl_core::replica::{
    ByteSize, ConfigError, ReplayError, Replica, Setup, StartError, StateMachine, ThreadsWithStack, Tls,
};
use rsl_core::types::{Decree, MemberSet, ProtocolVersion};

use crate::callbacks::{AppThreads, check_table, rsl_callbacks};
use crate::cancel::{cancellable, is_cancelled};
use crate::codes::{
    RSL_E_ARGUMENT, RSL_E_CONFIG, RSL_E_CORRUPT, RSL_E_IO, RSL_E_NETWORK, RSL_E_STATE, RSL_E_TLS, rsl_status,
};
use crate::convert;
use crate::ends::{unload, watch_for_end};
use crate::fatal::is_exiting;
use crate::guard::{Fail, outside_process_callback, reentrant, register_handle};
use crate::log::{LEVEL_ERROR, LOG_RSL, notify};
use crate::machine::{Life, Machine, rsl_machine};
use crate::process::LISTEN_ON_ALL;
use crate::settings;
use crate::system::stack_size;
use crate::types::{
    RSL_CFG_ACCEPT_ALL_MESSAGES, RSL_CFG_ALL, RSL_CFG_PIPELINING, RSL_CFG_RELOAD_IN_PLACE,
    RSL_CFG_REPAIR_DAMAGE, RSL_CFG_SHARED_CALLBACKS, RSL_CFG_ZEROED_LOG, rsl_config, rsl_member_view,
    rsl_node, rsl_spawn,
};
use std::sync::atomic::Ordering;

/// Creates a machine, without starting it. The `callbacks` struct is copied, and `ctx` is passed to every
/// callback. Release the machine with rsl_machine_destroy. The create, initialize and destroy functions of
/// one machine must not run at the same time.
///
/// # Safety
/// `callbacks` follows the pointer rules of this library, and its functions are callable from any thread;
/// `out` can be written.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_create(
    callbacks: *const rsl_callbacks,
    ctx: *mut c_void,
    out: *mut *mut rsl_machine,
) -> rsl_status {
    guard!(status, [callbacks = sized(callbacks), out = out(out)] {
        crate::log::connect();
        check_table(&callbacks)?;
        let handle = Box::into_raw(Box::new(rsl_machine { machine: Machine::new(callbacks, ctx) }));
        register_handle(handle);
        out.set(handle);
        Ok(())
    })
}

/// Starts the machine: restores its state from the working directory, listens, and joins the set. The call
/// blocks during the whole restore, and runs the restore's callbacks on this thread. It may also block for
/// minutes if a port is in use.
///
/// If members is given, it becomes configuration 1 of a directory that has no configuration yet. If members
/// is NULL, the machine waits to be bootstrapped, which needs version 4 or later. self is this node; version
/// is 1..6. spawn creates the threads that run callbacks; NULL selects native threads with the default stack
/// of the process. After a failure everything is released and the machine can be initialised again.
///
/// Errors: RSL_E_STATE when the machine is already running, RSL_E_REENTRANT inside a callback of this
/// machine, RSL_E_CALLBACK after rsl_cancel_call, RSL_E_CONFIG, RSL_E_IO, RSL_E_CORRUPT, RSL_E_NETWORK,
/// RSL_E_TLS; RSL_INVALID_PARAMETER when members or self cannot be used.
///
/// # Safety
/// All pointers follow the rules of this library; the functions of `spawn` are callable from any thread until
/// the machine is destroyed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_initialize(
    machine: *mut rsl_machine,
    config: *const rsl_config,
    members_or_null: *const rsl_member_view,
    self_node: *const rsl_node,
    version: i32,
    serialize_fast_reads: i32,
    spawn_or_null: *const rsl_spawn,
    independent_heartbeat: i32,
) -> rsl_status {
    guard!(status, [
        machine = handle(machine),
        config = sized(config),
        members = sized_or_null(members_or_null),
        node = borrow(self_node),
        spawn = sized_or_null(spawn_or_null),
    ] {
        crate::log::restart_after_fork();
        // SAFETY: the caller passes a string or NULL.
        let directory = unsafe { crate::paths::working_directory(config.working_dir) }.map_err(|fail| fail.about("working_dir"))?;
        // SAFETY: the caller passes a valid view.
        let members = members.map(|view| unsafe { convert::members(&view) }).transpose()?;
        let version = convert::version(version)?;
        let node = convert::node(node)?;
        if config.flags & !RSL_CFG_ALL != 0 {
            return Err(Fail::argument(format!("configuration flags {:#x} are unknown", config.flags)));
        }
        let checked = cancellable(|| {
            convert::config(&config, directory).map_err(|error| {
                let error = first_start_error(error, members.as_ref(), version);
                report_failed_start(&error, error.title())
            })
        })?;

        let id = node.id;
        let setup = Setup::new(checked, version, node)
            .serialize_fast_reads(serialize_fast_reads != 0)
            .independent_heartbeat(independent_heartbeat != 0)
            .legacy_main_thread(true)
            .listen_on_all(LISTEN_ON_ALL.load(Ordering::Relaxed));
        let mut setup = with_added_parameters(setup, &config, &machine.machine.table);
        if let Some(members) = members {
            setup = setup.members(members);
        }

        if spawn.is_some_and(|spawn| spawn.spawn.is_none()) {
            return Err(Fail::argument("spawn: its function is NULL"));
        }
        let has_app_threads = spawn.is_some();
        setup = match spawn {
            Some(spawn) => setup.spawner(Arc::new(AppThreads(spawn))),
            None => setup.spawner(Arc::new(ThreadsWithStack(stack_size()))),
        };
        let setup = cancellable(|| {
            settings::apply(&machine.machine, setup).map_err(|error| Fail::new(RSL_E_CONFIG, error.to_string()))
        })?;
        let config = setup.config().clone();
        let report = |error| report_failed_start(&error, convert::title(&error, &config, id));
        start(machine, setup, has_app_threads, report)
    })
}

/// The error to report for an invalid configuration. If the member list is invalid too, it is that error,
/// because the legacy library checks the members first.
fn first_start_error(
    error: ConfigError,
    members: Option<&MemberSet>,
    version: ProtocolVersion,
) -> StartError {
    match members.map(|members| members.verify(version)) {
        Some(Err(invalid_members)) => StartError::Members(invalid_members),
        None if !version.has_bootstrap() => StartError::NeedsMembers(version),
        Some(Ok(())) | None => error.into(),
    }
}

/// Applies the flags and fields of `rsl_config` that the legacy library does not have.
fn with_added_parameters(setup: Setup, config: &rsl_config, callbacks: &rsl_callbacks) -> Setup {
    let has_flag = |flag: u32| config.flags & flag != 0;
    let mut setup = setup
        .reload_in_place(has_flag(RSL_CFG_RELOAD_IN_PLACE))
        .checkpoint_rate(ByteSize::mib(u64::from(config.checkpoint_rate_mb)))
        .zeroed_log(has_flag(RSL_CFG_ZEROED_LOG))
        .repair_damage(has_flag(RSL_CFG_REPAIR_DAMAGE))
        .pipelining(has_flag(RSL_CFG_PIPELINING))
        .shared_callbacks(has_flag(RSL_CFG_SHARED_CALLBACKS))
        .accept_all_messages(has_flag(RSL_CFG_ACCEPT_ALL_MESSAGES) || callbacks.accept_message.is_none());
    if config.request_queue_limit_mb != 0 {
        setup = setup.queue_limit(ByteSize::mib(u64::from(config.request_queue_limit_mb)));
    }
    if config.majority_timeout_sec != 0 {
        setup = setup.majority_timeout(Duration::from_secs(config.majority_timeout_sec.into()));
    }
    if config.disk_hang_limit_sec != 0 {
        setup = setup.disk_hang_limit(Duration::from_secs(config.disk_hang_limit_sec.into()));
    }
    setup
}

/// Logs why a start fails, and notifies the application [API-46].
fn report_failed_start(error: &StartError, title: &str) -> Fail {
    tracing::error!(%error, "{title}");
    notify(LEVEL_ERROR, LOG_RSL, title);
    let code = match error {
        StartError::Config(_) => RSL_E_CONFIG,
        StartError::Restore(_) | StartError::NoMemberSet => RSL_E_CORRUPT,
        StartError::Listen(_) | StartError::ListenLearn(_) | StartError::AdminSocket(_) => RSL_E_NETWORK,
        StartError::Directory(_) | StartError::Thread(_) => RSL_E_IO,
        _ => crate::codes::RSL_INVALID_PARAMETER,
    };
    Fail::new(code, format!("{title}: {error}"))
}

/// A guard that is held while a machine starts or replays. Dropping the guard makes the machine idle again,
/// unless the start has succeeded.
struct Starting<'a>(&'a Machine);

impl Starting<'_> {
    fn begin<'a>(machine: &'a Machine, what: &str) -> Result<Starting<'a>, Fail> {
        if machine.is_inside_callback() {
            return Err(reentrant(what));
        }
        let mut life = machine.life.lock();
        if *life != Life::Idle {
            return Err(Fail::new(RSL_E_STATE, "the machine runs already"));
        }
        *life = Life::Starting;
        machine.muted.store(false, Ordering::SeqCst);
        machine.is_shutting_down.store(false, Ordering::SeqCst);
        machine.replica.store(None);
        Ok(Starting(machine))
    }
}

impl Drop for Starting<'_> {
    fn drop(&mut self) {
        if self.0.life() == Life::Starting {
            self.0.set_life(Life::Idle);
        }
    }
}

fn start(
    handle: &rsl_machine,
    setup: Setup,
    has_app_threads: bool,
    fail: impl FnOnce(StartError) -> Fail,
) -> Result<(), Fail> {
    let machine = &Arc::clone(&handle.machine);
    let _starting = Starting::begin(machine, "initialize")?;
    // If the application has asked for TLS with invalid settings, refuse to start rather than use unencrypted
    // connections [DEC-7].
    if Tls::process().is_refusing() {
        let reason =
            "TLS was asked for, but its settings are not valid; the replica does not start without it";
        tracing::error!("{reason}");
        return Err(Fail::new(RSL_E_TLS, reason));
    }
    crate::metrics::restart_after_fork()?;
    machine.handle.store((&raw const *handle).addr(), Ordering::Relaxed);
    let application: Arc<dyn StateMachine> = Arc::clone(machine) as _;
    let started = cancellable(|| {
        crate::system::keep_descriptors_from_children();
        let replica = Replica::start(setup, application).map_err(fail)?;
        // A callback may have cancelled the start, or released the machine. The replica is then unloaded at
        // once, without callbacks and without ending the process.
        let is_abandoned = is_cancelled() || machine.is_muted();
        machine.set_life(Life::Running { has_app_threads, keep_process: is_abandoned });
        machine.muted.fetch_or(is_abandoned, Ordering::SeqCst);
        watch_for_end(machine, &replica);
        if is_abandoned { unload(machine) } else { Ok(()) }
    });
    if started.is_err() {
        machine.replica.store(None);
    }
    started
}

/// Executes the decrees that a directory's logs show to be committed, up to decree `max_seq`. The replay
/// opens no port, starts no thread and writes nothing. Its callbacks run on this thread: load_state,
/// execution without cookies, notify_configuration_changed. rsl_machine_current_sequence and
/// rsl_machine_get_configuration report afterwards where the replay ended. The machine is not running after a
/// replay. With max_seq 0 nothing is done.
///
/// Errors: RSL_E_STATE, RSL_E_REENTRANT and RSL_E_CALLBACK as for rsl_machine_initialize; RSL_E_CORRUPT when
/// the files do not allow a replay.
///
/// # Safety
/// `machine` is a handle; `directory` is a string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_replay(
    machine: *mut rsl_machine,
    directory: *const c_char,
    max_seq: u64,
) -> rsl_status {
    guard!(status, [machine = handle(machine), directory = path(directory)] {
        replay(&machine.machine, |application| {
            Replica::replay(&directory, Decree(max_seq), application)
        })
    })
}

/// Replays the log as `rsl_machine_replay` does, and then saves the state in the directory `checkpoint_dir`.
/// The checkpoint is labelled with the decree `checkpoint_seq`, regardless of which decree the state has
/// actually reached.
///
/// Errors: RSL_E_ARGUMENT when checkpoint_seq is 0 or checkpoint_dir is the replayed directory, RSL_E_IO when
/// the checkpoint cannot be written.
///
/// # Safety
/// As rsl_machine_replay; `checkpoint_dir` is a string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_replay_to_checkpoint(
    machine: *mut rsl_machine,
    directory: *const c_char,
    max_seq: u64,
    checkpoint_seq: u64,
    checkpoint_dir: *const c_char,
) -> rsl_status {
    guard!(status, [machine = handle(machine), directory = path(directory), into = path(checkpoint_dir)] {
        replay(&machine.machine, |application| {
            Replica::replay_to_checkpoint(&directory, Decree(max_seq), Decree(checkpoint_seq), &into, application)
        })
    })
}

fn replay(
    machine: &Arc<Machine>,
    run: impl FnOnce(&Arc<dyn StateMachine>) -> Result<Replica, ReplayError>,
) -> Result<(), Fail> {
    crate::log::restart_after_fork();
    // Clone the `Arc`, because a callback may release the machine's handle.
    let machine = &Arc::clone(machine);
    let _starting = Starting::begin(machine, "replay")?;
    let application: Arc<dyn StateMachine> = Arc::clone(machine) as _;
    // If the replay fails, the machine keeps the replica that its `attach` method has stored, so that the
    // caller can query how far the replay got.
    let replayed = cancellable(|| Ok(run(&application)))?;
    let replica = replayed.map_err(report_failed_replay)?;
    machine.replica.store(Some(Arc::new(replica)));
    Ok(())
}

fn report_failed_replay(error: ReplayError) -> Fail {
    tracing::error!(%error, "the directory cannot be replayed");
    let code = match error {
        ReplayError::Output => RSL_E_ARGUMENT,
        ReplayError::Config(_) => RSL_E_CONFIG,
        ReplayError::Save(_) => RSL_E_IO,
        _ => RSL_E_CORRUPT,
    };
    Fail::new(code, error.to_string())
}

/// Returns 1 from the end of a successful rsl_machine_initialize until the machine has stopped. Returns 0
/// otherwise, and also while the library is ending the process.
///
/// # Safety
/// `machine` is NULL or a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_is_running(machine: *const rsl_machine) -> i32 {
    guard!(0, [machine = handle(machine)] { Ok((machine.machine.is_running() && !is_exiting()).into()) })
}

/// Adopts the initial member set, sends it to the members, and waits until a primary is elected. The timeout
/// is timeout_sec, but at least one second. The machine keeps the member set even after a timeout.
///
/// Errors: RSL_INVALID_PARAMETER, RSL_ALREADY_BOOTSTRAPPED, RSL_BOOTSTRAP_FAILED, RSL_E_STATE,
/// RSL_E_REENTRANT.
///
/// # Safety
/// `machine` is a handle; `members` follows the pointer rules of this library.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_bootstrap(
    machine: *mut rsl_machine,
    members: *const rsl_member_view,
    timeout_sec: u32,
) -> rsl_status {
    guard!(status, [machine = handle(machine), members = sized(members)] {
        outside_process_callback("bootstrap")?;
        // SAFETY: the caller passes a valid view.
        let members = convert::usable(unsafe { convert::members(&members) }?)?;
        let timeout = Duration::from_secs(u64::from(timeout_sec));
        machine.machine.require(|replica| replica.bootstrap(members, timeout))?.map_err(Fail::from)
    })
}

/// Pauses the machine, and waits until it handles no more messages and timers; execution and fast reads
/// continue. This is for tests. It has no effect if the machine is already paused.
///
/// # Safety
/// `machine` is a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_pause(machine: *mut rsl_machine) -> rsl_status {
    guard!(status, [machine = handle(machine)] {
        outside_process_callback("pause")?;
        machine.machine.require(Replica::pause)
    })
}

/// Resumes a paused machine. It has no effect if the machine is not paused.
///
/// # Safety
/// `machine` is a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_resume(machine: *mut rsl_machine) -> rsl_status {
    guard!(status, [machine = handle(machine)] {
        outside_process_callback("resume")?;
        machine.machine.require(Replica::resume)
    })
}
