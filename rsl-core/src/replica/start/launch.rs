//! Starts a replica: restores the state on the caller's thread, then opens the ports and starts the threads.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use super::errors::StartError;
use super::threads::{LoopHome, spawn};
use crate::engine::{Command, Consensus, Event, StopReason};
use crate::limits;
use crate::net::{NetSettings, PacketService};
use crate::node::start::{Start, Started};
use crate::node::{AnyNode, NodeSettings, Notification, OtherCore, Restoring};
use crate::replica::api::{CallbackHost, Replica, ReplicaHost, StateMachine};
use crate::replica::apply::Reload;
use crate::replica::catch_up::{ServerFailure, Servers};
use crate::replica::commit::{Device, FileDevice, JournalDevice, Log};
use crate::replica::driver::DriverSetup;
use crate::replica::files::{FileSettings, SystemTimer, init_directory, reserve_for};
use crate::replica::peers::KeptResolutions;
use crate::replica::shared::{Refused, Shared};
use crate::runtime::{OpenJournal, random};
use crate::settings::{Config, Setup};
use crate::storage::{Preallocation, Restore, Retention};
use crate::threads::event_loop::Place;

impl Replica {
    /// Starts a replica from its directory. Blocks during the whole restore: `load_state` and the execution
    /// of the logged requests run on this thread. Then blocks until the replica listens; if a port is in use,
    /// it retries for minutes [API-47].
    ///
    /// # Errors
    /// When the replica cannot run. All resources are then released, and the caller may try again [HARD-542].
    pub fn start(setup: Setup, machine: Arc<dyn StateMachine>) -> Result<Replica, StartError> {
        Replica::start_host(setup, |replica| CallbackHost::attach(machine, replica))
    }

    /// Like [`start`](Replica::start), for either a `StateMachine` or a `Replicated` application. `attach`
    /// receives the replica's handle, and returns the application.
    pub(crate) fn start_host(
        setup: Setup,
        attach: impl FnOnce(&Replica) -> Arc<dyn ReplicaHost>,
    ) -> Result<Replica, StartError> {
        Replica::start_with(setup, attach, CoreChoice::default())
    }

    /// Starts a replica that runs the consensus core `C` and recovers with `restore`. This is for comparisons
    /// with the legacy library; a service calls [`start`](Replica::start). Any core other than the engine
    /// runs as a legacy member: it has no set identity, so it detects neither a sender from another set nor a
    /// stale directory.
    ///
    /// # Errors
    /// Like [`start`](Replica::start).
    #[doc(hidden)]
    pub fn start_core<C: Consensus + 'static>(
        setup: Setup,
        machine: Arc<dyn StateMachine>,
        restore: Restore,
    ) -> Result<Replica, StartError> {
        let core = CoreChoice { other_core: OtherCore::of::<C>(), restore: Some(restore) };
        Replica::start_with(setup, |replica| CallbackHost::attach(machine, replica), core)
    }

    fn start_with(
        setup: Setup,
        attach: impl FnOnce(&Replica) -> Arc<dyn ReplicaHost>,
        core: CoreChoice,
    ) -> Result<Replica, StartError> {
        let setup = setup.resolve()?;
        setup.check()?;
        let _starting = setup.runtime.admit().ok_or(StartError::Closed)?;
        let shared = Arc::new(Shared::new(&setup));
        let replica = Replica::new(Arc::clone(&shared));
        replica.register();
        let machine = attach(&replica);
        let launcher = Launcher {
            setup,
            machine,
            resolutions: KeptResolutions::default(),
            replica: replica.clone(),
            core,
        };
        if let Err(error) = launch(&launcher, &shared) {
            launcher.abort_reads(&shared);
            return Err(error);
        }
        Ok(replica)
    }
}

/// Everything that is needed to start the replica, or to restart it in place [PROTO-169].
#[derive(Clone)]
pub(crate) struct Launcher {
    pub(crate) setup: Setup,
    pub(crate) machine: Arc<dyn ReplicaHost>,
    /// The last resolved addresses of the peers, which are reused after a restart in place.
    pub(crate) resolutions: KeptResolutions,
    replica: Replica,
    core: CoreChoice,
}

/// The consensus core that a replica runs. The default is the engine, with the usual restore.
#[derive(Clone, Default)]
struct CoreChoice {
    /// The function that restores the state, if another consensus core is used.
    restore: Option<Restore>,
    /// The consensus core to run in place of the standard engine, if any.
    other_core: Option<OtherCore>,
}

impl Launcher {
    /// Aborts all queued reads after the replica has failed to start.
    fn abort_reads(&self, shared: &Shared) {
        let _in_callback = shared.callbacks.unlocked();
        shared.mailbox.close();
        shared.reads.close();
        for cookie in shared.reads.drain() {
            self.machine.notify(Notification::Abort(cookie, Refused::ShuttingDown));
        }
    }
}

impl Reload for Launcher {
    fn wants(&self, reason: &StopReason) -> bool {
        if !matches!(reason, StopReason::CheckpointCopied | StopReason::Relinquished) {
            return false;
        }
        self.setup.config.reload_in_place
            || self.machine.state_machine().is_some_and(StateMachine::reload_in_place)
    }

    fn run(&self, previous: &Shared, reason: &StopReason) {
        let mut next = previous.next_run(&self.setup);
        let payload = previous.vote_payload.load(Ordering::Relaxed);
        next.vote_payload.store(payload, Ordering::Relaxed);
        next.inherit_from(previous);
        next.last_stop = Some(reason.clone());
        let next = Arc::new(next);
        next.mailbox.event(Event::Command(Command::SetVotePayload(payload)));

        tracing::info!(?reason, "the replica restarts in place");
        self.replica.continue_as(Arc::clone(&next));
        next.tell_election_delay();
        if let Err(error) = launch(self, &next) {
            if !next.service.is_abandoned() {
                tracing::error!(%error, "in-place restart failed");
            }
            self.abort_reads(&next);
            let _in_callback = next.callbacks.unlocked();
            self.machine.shut_down();
            next.end(StopReason::ReloadFailed(error.to_string()), None);
        } else if previous.is_unload_wanted() {
            // An unload was requested during the restart, and may have reached only the previous run.
            next.stop(StopReason::Unloaded);
        }
    }
}

/// Restores the replica's state, opens its ports, and starts all its threads.
fn launch(launcher: &Launcher, shared: &Arc<Shared>) -> Result<(), StartError> {
    let Launcher { setup, machine, .. } = launcher;
    let _span = shared.span.enter();
    let mut started = restore_state(launcher, shared)?;
    let device: Box<dyn Device> = match started.journal.take() {
        Some((journal, key)) => Box::new(JournalDevice { journal, key }),
        None => Box::new(FileDevice),
    };

    let place = || setup.runtime.resources.event_loops.place().map_err(StartError::Thread);
    let must_share = must_share_threads(&setup.config, &*device);
    // With shared threads, the loop and the learn port each get a place on an event loop.
    let (home, loop_place, learn_place) = match setup.runtime.own_threads(must_share) {
        Some(own) => (LoopHome::Own(own), None, None),
        None => {
            let loop_place = place()?;
            (LoopHome::Shared(loop_place.clone()), Some(loop_place), Some(place()?))
        }
    };

    // While a port is being opened, the health check reports it as `awaited_port`.
    let [packet_port, learn_port] = setup.listeners();
    *shared.awaited_port.lock() = Some(packet_port);
    let mut net = listen(setup, loop_place)?;
    // Raise the message limit to fit the last accepted vote, which may exceed the configured limit. An
    // election must still be able to send that vote in a promise, and to propose it again [DEC-19].
    net.raise_limit(started.recovered.accepted.encoded().len() as u64 + 1024);

    *shared.awaited_port.lock() = Some(learn_port);
    let servers = Servers::start(setup, &launcher.replica, machine, &started.files, learn_place)
        .map_err(server_error)?;
    *shared.awaited_port.lock() = None;

    let settings = node_settings(setup, shared);
    let now = shared.clock.now();
    let mut actions = Vec::new();
    let node = AnyNode::new(
        launcher.core.other_core,
        settings,
        &shared.state,
        &mut started,
        &mut random,
        now,
        &mut actions,
    );
    let parts = DriverSetup { node, actions, net, configuration: started.recovered.voting_configuration };
    spawn(launcher, shared, parts, Log::new(started.log, device, &started.files, shared), servers, home)
}

/// Whether the replica must share its threads (`true`) or have its own (`false`). With `None`, the runtime
/// decides.
fn must_share_threads(config: &Config, device: &dyn Device) -> Option<bool> {
    let has_shared_journal = device.has_writer();
    if has_shared_journal {
        Some(true)
    } else if config.polling.is_some() {
        Some(false)
    } else if config.shared_callbacks {
        Some(true)
    } else {
        config.shared_threads
    }
}

fn server_error(failure: ServerFailure) -> StartError {
    let explain = |error| limits::explain_thread(limits::explain(error));
    match failure {
        ServerFailure::Socket(error) => StartError::AdminSocket(explain(error)),
        ServerFailure::LearnPort(error) => StartError::ListenLearn(explain(error)),
    }
}

fn node_settings(setup: &Setup, shared: &Shared) -> NodeSettings {
    let config = &setup.config;
    let mut engine = config.parameters(&setup.node, setup.version);
    engine.is_new_service = config.is_new_service;
    NodeSettings {
        engine,
        pipelining: config.pipelining,
        found_with_pipelining: config.found_with_pipelining,
        accept_all_messages: config.accept_all_messages,
        scrub_interval: config.repair_damage.then_some(config.scrub_interval),
        last_stop: shared.last_stop.clone(),
        client_address: setup.client_address.clone(),
        stop_if_answers_differ: config.stop_if_answers_differ,
        uses_credit: true,
        lead_priority: config.lead_priority,
        compress: config.compress,
    }
}

fn retention(setup: &Setup) -> Retention {
    let count = |count: u32| usize::try_from(count).unwrap_or(usize::MAX);
    Retention {
        max_checkpoints: count(setup.config.max_checkpoints()),
        max_logs: count(setup.config.max_logs()),
    }
}

/// Opens the directory, restores the state, and records the restored progress in `shared` [XFER-44].
fn restore_state(launcher: &Launcher, shared: &Shared) -> Result<Started<OpenJournal>, StartError> {
    let Launcher { setup, machine, core, .. } = launcher;
    let config = &setup.config;
    let own_journal = setup.own_journal.as_ref();
    // Any core other than the engine runs as a legacy member, which has no set identity.
    let is_legacy_member = launcher.core.other_core.is_some();
    let start = Start {
        disk: setup.disk(),
        working_dir: config.working_dir(),
        add_member_id: config.member_id_in_working_dir(),
        journal: own_journal.map(|(_, path)| &**path).or(config.journal.as_deref()),
        node: &setup.node,
        version: setup.version,
        members: setup.members.as_ref(),
        repair_damage: config.repair_damage,
        zeroes_ahead: if config.zeroed_log { Preallocation::ZEROES } else { 0 },
        has_identity: !is_legacy_member,
        restore: core.restore.as_ref().map(|restore| restore as _),
        is_restart: shared.last_stop.is_some(),
        files: FileSettings {
            retention: retention(setup),
            member: setup.node.id,
            max_header: shared.transfer_limit(),
            alert_size: config.max_checkpoint_size().as_bytes(),
            alert_space: config.min_checkpoint_space_file_count(),
            checkpoint_rate: config.checkpoint_rate.as_bytes(),
            reserve: reserve_for(config.max_log_len.as_bytes()),
        },
        timer: Arc::new(SystemTimer(Instant::now())),
    };

    let open_journal = |path: &Path| match own_journal {
        Some((disk, _)) => {
            OpenJournal::open(&disk.0, path, config.repair_damage, None, &setup.runtime.resources.transfers)
        }
        None => setup.runtime.journal(setup.disk(), path, config.repair_damage),
    };
    if is_legacy_member {
        shared.models_legacy.get_or_init(|| ());
    }

    let path = start.data_directory()?;
    if setup.marks_directory && !shared.is_reload {
        // A directory with a history needs no mark, and the start reports any other failure.
        let _ = init_directory(&path);
    }
    shared.checkpoint_dir.lock().clone_from(&path);
    let executor = shared.executor(&**machine);
    let started = start.run(open_journal, &mut Restoring::for_start(executor, &path), &mut random)?;
    shared.stable_dir.get_or_init(|| started.files.directory().disk().real_path(&path));
    if !shared.is_reload {
        setup.protect(&path);
    }
    shared.restored(&started, setup.version);
    shared.counters.start(shared.clock.now(), started.recovered.executed);
    Ok(started)
}

fn listen(setup: &Setup, place: Option<Place>) -> Result<PacketService, StartError> {
    let config = &setup.config;
    let alert = config.max_message_alert_size();
    let [packet_address, _] = setup.listeners();
    let settings = NetSettings {
        packet_limit: config.packet_limit(),
        // Add 1 KiB to the alert threshold, because the same margin is added to the message limit.
        alert_size: (alert.as_bytes() > 0).then(|| alert.as_bytes() + 1024),
        send_timeout: config.send_timeout(),
        max_outstanding: config.max_outstanding_per_replica(),
        receive_memory: 8 * config.packet_limit(),
        refuses_other_users: setup.refuses_other_users(),
        ..NetSettings::new(packet_address)
    };
    let mut net = PacketService::start_at(settings, place.clone(), &AtomicBool::new(false))
        .map_err(|error| StartError::Listen(limits::explain(error)))?;

    if setup.is_exposed() {
        tracing::warn!(
            "this replica listens on all addresses without TLS, so whoever reaches its ports can read its state; set listen, or use TLS"
        );
    }
    net.set_tls(setup.tls.clone());
    net.set_known_by_certificate(config.known_by_certificate);
    if config.known_by_certificate && !setup.tls.is_enabled() {
        tracing::warn!(
            "known_by_certificate has no effect without TLS: members are known by their addresses"
        );
    }

    // The timeout is at least two seconds, so that one or two lost packets do not cause a reconnect.
    net.set_stall_timeout(config.election_delay.min(config.send_timeout).max(Duration::from_secs(2)));
    let trunks = setup.trunks.as_ref().or(setup.runtime.resources.trunks.as_ref());
    if let Some(lanes) = &setup.lanes {
        net.set_lanes(Arc::clone(lanes));
    } else if config.trunks
        && let Some(trunks) = trunks
        && let Some(place) = place
    {
        net.set_trunks(Arc::clone(trunks), place);
    }
    net.set_polling(config.polling.is_some());
    Ok(net)
}
