//! Starts a replica: restores the state on the caller's thread, then opens the ports and starts the threads.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::directory::{choose_device, make_room_to_start, open_directory, open_identity, open_journal};
use super::errors::StartError;
use super::target::Target;
use super::threads::{Home, spawn};
use crate::engine::{Command, Consensus, Engine, Input, Options, StopReason};
use crate::limits;
use crate::net::{NetSettings, PacketService};
use crate::replica::api::{Replica, StateMachine};
use crate::replica::apply::Reload;
use crate::replica::catch_up::Servers;
use crate::replica::commit::Log;
use crate::replica::driver::{IdentityState, Parts};
use crate::replica::files::{FileSettings, Files, reserve_for};
use crate::replica::shared::{Refused, Shared};
use crate::runtime::random;
use crate::settings::Setup;
use crate::storage::{
    Directory, IdentityAtStart, Note, Preallocation, Restore, RestoreReason, RestoreSettings, Restored,
    Retention, restore_or_learn, restore_or_repair,
};
use crate::threads::event_loop::Place;
use crate::types::{Configuration, MemberSet};

impl Replica {
    /// Starts a replica from its directory. Blocks during the whole restore: `load_state` and the execution of the
    /// logged requests run on this thread. Then blocks until the replica listens; if a port is in use, it retries for
    /// minutes [API-47].
    ///
    /// # Errors
    /// When the replica cannot run. All resources are then released, and the caller may try again [HARD-542].
    pub fn start(setup: Setup, machine: Arc<dyn StateMachine>) -> Result<Replica, StartError> {
        let restore = if setup.config.repair_damage { restore_or_repair } else { restore_or_learn };
        Replica::start_core::<Engine>(setup, machine, restore)
    }

    /// Starts a replica with another consensus core and its restart function. This is for comparisons with the old
    /// library; a service calls [`start`](Replica::start).
    ///
    /// # Errors
    /// Like [`start`](Replica::start).
    pub fn start_core<C: Consensus + 'static>(
        setup: Setup,
        machine: Arc<dyn StateMachine>,
        restore: Restore,
    ) -> Result<Replica, StartError> {
        setup.check()?;
        let _starting = setup.runtime.admit().ok_or(StartError::Closed)?;
        let shared = Arc::new(Shared::new(&setup));
        let replica = Replica::new(Arc::clone(&shared));
        replica.register();
        machine.attach(&replica);
        let launcher = Launcher { setup, machine, replica: replica.clone(), restore, launch: launch::<C> };
        (launcher.launch)(&launcher, &shared).inspect_err(|_| launcher.abort_reads(&shared))?;
        Ok(replica)
    }
}

/// Everything needed to start the replica, for the first time or in place [PROTO-169].
#[derive(Clone)]
pub(crate) struct Launcher {
    pub(crate) setup: Setup,
    pub(crate) machine: Arc<dyn StateMachine>,
    replica: Replica,
    restore: Restore,
    /// [`launch`] for this consensus core.
    launch: fn(&Launcher, &Arc<Shared>) -> Result<(), StartError>,
}

impl Launcher {
    /// Aborts the reads that were accepted during a start that has failed.
    fn abort_reads(&self, shared: &Shared) {
        let _inside = shared.callbacks.unlocked();
        shared.mailbox.close();
        shared.reads.close();
        for cookie in shared.reads.drain() {
            self.machine.abort_request(Refused::ShuttingDown, cookie);
        }
    }
}

impl Reload for Launcher {
    fn wants(&self, reason: &StopReason) -> bool {
        let restart = matches!(reason, StopReason::CheckpointCopied | StopReason::Relinquished);
        restart && (self.setup.config.reload_in_place || self.machine.reload_in_place())
    }

    fn run(&self, last: &Shared, reason: &StopReason) {
        let mut next = Shared::new(&self.setup);
        next.is_reload = true;
        next.callbacks = last.callbacks.for_next_run();
        let payload = last.vote_payload.load(Ordering::Relaxed);
        next.vote_payload.store(payload, Ordering::Relaxed);
        if *reason == StopReason::Relinquished {
            next.no_candidate_until = Some(next.clock.now() + self.setup.config.election_delay());
        }
        let next = Arc::new(next);
        next.mailbox.input(Input::Command(Command::SetVotePayload(payload)));
        tracing::info!(?reason, "the replica restarts in place");
        self.replica.continue_as(Arc::clone(&next));
        if let Err(error) = (self.launch)(self, &next) {
            tracing::error!(%error, "in-place restart failed");
            self.abort_reads(&next);
            let _inside = next.callbacks.unlocked();
            self.machine.shut_down(Refused::ShuttingDown);
            next.end(StopReason::ReloadFailed(error.to_string()), None);
        } else if last.is_unload_wanted() {
            next.stop(StopReason::Unloaded);
        }
    }
}

/// Restores, listens, and starts all threads.
fn launch<C: Consensus + 'static>(launcher: &Launcher, shared: &Arc<Shared>) -> Result<(), StartError> {
    let Launcher { setup, machine, restore, .. } = launcher;
    let config = &setup.config;
    let _span = shared.span.enter();
    make_room_to_start(setup);
    let journal = open_journal(setup)?;
    let directory = match &journal {
        Some(journal) => journal.recover(|earlier| open_directory(setup, Some(earlier)))?,
        None => open_directory(setup, None)?,
    };
    let is_first =
        matches!(IdentityAtStart::read(&**directory.disk(), directory.path()), IdentityAtStart::Absent);
    let identity =
        C::HAS_IDENTITY.then(|| open_identity(setup, &directory)).transpose()?.map(IdentityState::new);
    *shared.set_identity.lock() = identity.as_ref().and_then(IdentityState::settled);
    let mut restored = restore_state(setup, shared, &**machine, &directory, *restore, is_first)?;
    let device = choose_device(journal, &directory, &mut restored.log)?;
    let shares_threads = if device.has_writer() {
        Some(true)
    } else if config.polling.is_some() {
        Some(false)
    } else {
        config.shared_callbacks.then_some(true).or(config.shared_threads)
    };
    let place = || setup.runtime.0.event_loops.place().map_err(StartError::Thread);
    let (home, loop_place, learn_place) = match setup.runtime.own_threads(shares_threads) {
        Some(own) => (Home::Own(own), None, None),
        None => {
            let loop_place = place()?;
            (Home::Shared(loop_place.clone()), Some(loop_place), Some(place()?))
        }
    };
    let mut net = listen(setup, loop_place)?;
    // The log may contain a vote above the message limit. Promises with this vote and its new proposal must still be
    // delivered [DEC-19].
    net.raise_limit(restored.recovered.accepted.encoded().len() as u64 + 1024);

    let checkpoint = restored.recovered.checkpoint.map(|info| info.decree);
    let settings = FileSettings {
        retention: retention(setup),
        member: setup.node.id,
        max_header: shared.transfer_limit(),
        alert_size: config.max_checkpoint_size().as_bytes(),
        alert_space: config.min_checkpoint_space_file_count(),
        checkpoint_rate: config.checkpoint_rate,
        reserve: reserve_for(config.max_log_len),
    };
    let files = Arc::new(Files::new(directory, Arc::clone(restored.log.index()), settings, checkpoint));
    files.make_room(0);
    let servers = Servers::start(setup, &launcher.replica, machine, &files, learn_place)
        .map_err(|error| StartError::ListenLearn(limits::explain_thread(limits::explain(error))))?;

    let failed = |error: &dyn std::fmt::Display| {
        // Closing the servers waits for their requests, and these for a loop that will not start.
        shared.mailbox.close();
        StartError::Restore(error.to_string())
    };
    let mut options = Options::default();
    options.votes = restored.unpassed_votes().map_err(|error| failed(&error))?;
    options.progress = files.directory().progress().map_err(|error| failed(&error))?;
    (options.majority_timeout, options.steps_down_in_place) =
        (config.majority_timeout, config.step_down_in_place);
    // Retention keeps as many files on the disk anyway.
    options.spare_logs = u64::from(config.max_logs).saturating_mul(config.max_log_len.as_bytes());
    options.prefers_to_lead = config.preferred_primary == Some(setup.node.id);
    (options.fast_failover, options.read_lease) = (config.fast_failover, config.read_lease);
    options.saves_in_turn = config.save_in_turn;
    (options.stores_state, options.lacks_state) = (shared.stored.is_on(), shared.progress.lacks_state());
    let Restored { recovered, log, saving_refused, .. } = restored;
    let configuration = recovered.voting_configuration.clone();
    let engine = C::start(
        config.settings(&setup.node, setup.version),
        recovered,
        options,
        random(),
        shared.clock.now(),
    );
    // If the application declined to save during the replay, saving stays off until the application allows it again
    // [XFER-46].
    let inputs =
        saving_refused.then_some(Input::Command(Command::AllowSaveState(false))).into_iter().collect();
    let parts = Parts { engine, net, identity, configuration, inputs };
    spawn(launcher, shared, parts, Log::new(log, device, &files, shared), servers, home)
}

fn retention(setup: &Setup) -> Retention {
    let count = |count: u32| usize::try_from(count).unwrap_or(usize::MAX);
    Retention {
        max_checkpoints: count(setup.config.max_checkpoints()),
        max_logs: count(setup.config.max_logs()),
    }
}

/// Restores the state [XFER-44]. `shared` then contains the progress. `is_first`: the directory had no identity file.
fn restore_state(
    setup: &Setup,
    shared: &Shared,
    machine: &dyn StateMachine,
    directory: &Directory,
    restore: Restore,
    is_first: bool,
) -> Result<Restored, StartError> {
    let settings = RestoreSettings {
        member: setup.node.id,
        version: setup.version,
        initial_members: setup.members.clone().map(Arc::new),
        retention: retention(setup),
        refuse_damaged_tail: false,
        zeroes_ahead: if setup.config.zeroed_log { Preallocation::ZEROES } else { 0 },
    };
    let mut target = Target { resumes: true, ..Target::new(shared, machine, directory.path()) };
    let restored = restore(directory, &settings, &mut target);
    if let Some(why) = shared.failure() {
        return Err(StartError::Restore(format!("the application has failed: {why}")));
    }
    let restored = restored.map_err(|error| match *error.reason {
        RestoreReason::NoMembers => StartError::NoMemberSet,
        _ => StartError::Restore(error.to_string()),
    })?;
    if let Some(resume) = target.resume {
        resume.check(&restored.recovered).map_err(|mismatch| StartError::Restore(mismatch.to_string()))?;
        let members = &restored.recovered.voting_configuration.members.nodes;
        if resume.lacks_state() && members.iter().all(|node| node.id == setup.node.id) {
            let why = "the application's state is older than the checkpoint, and there is no other member to copy it from";
            return Err(StartError::Restore(why.to_owned()));
        }
        shared.progress.set_lacks_state(resume.lacks_state());
    }
    for note in &restored.notes {
        match note {
            // The files do not tell this from a legacy directory whose logs were deleted, so the replica is as careful.
            Note::LogsMissing { checkpoint } if is_first && checkpoint.0 > 0 => tracing::info!(
                "first start from the checkpoint of decree {checkpoint} without a log after it, as is normal for a restored \
                 backup. Start all members: this one votes when all others have answered, and it has learned what they have"
            ),
            _ => tracing::warn!("while restoring: {note}"),
        }
    }
    let recovered = &restored.recovered;
    if let Some(given) = &setup.members {
        warn_about_other_members(given, &recovered.voting_configuration);
    }
    shared.progress.set_executed(recovered.executed);
    shared.reads.executed(recovered.executed);
    shared.progress.set_passed(recovered.executed);
    shared.progress.set_version(setup.version);
    *shared.configuration.lock() = recovered.state_configuration.clone();
    shared.counters.start(shared.clock.now(), recovered.executed);
    Ok(restored)
}

/// The members in the directory count. An operator who starts a replica with others may not expect that.
fn warn_about_other_members(given: &MemberSet, found: &Configuration) {
    let ids =
        |set: &MemberSet| -> BTreeSet<String> { set.nodes.iter().map(|node| node.id.to_string()).collect() };
    let (given, members) = (ids(given), ids(&found.members));
    if given != members {
        tracing::warn!(
            ?given,
            ?members,
            configuration = found.number,
            "the given members are ignored: the directory holds another set"
        );
    }
}

fn listen(setup: &Setup, place: Option<Place>) -> Result<PacketService, StartError> {
    let config = &setup.config;
    let alert = config.max_message_alert_size();
    let settings = NetSettings {
        packet_limit: config.packet_limit(),
        // This adds a kilobyte, like the message limit.
        alert_size: (alert.as_bytes() > 0).then(|| alert.as_bytes() + 1024),
        send_timeout: config.send_timeout(),
        max_outstanding: config.max_outstanding_per_replica(),
        receive_memory: 8 * config.packet_limit(),
        ..NetSettings::new(setup.listeners()[0])
    };
    let mut net = PacketService::start_at(settings, place.clone(), &AtomicBool::new(false))
        .map_err(|error| StartError::Listen(limits::explain(error)))?;
    if setup.is_exposed() {
        tracing::warn!(
            "this replica listens on all addresses without TLS, so whoever reaches its ports can read its state; set listen, or use TLS"
        );
    }
    net.set_tls(setup.tls.clone());
    // One or two lost packets are no reason to replace a connection.
    net.set_stall_timeout(config.election_delay.min(config.send_timeout).max(Duration::from_secs(2)));
    let trunks = setup.trunks.as_ref().or(setup.runtime.0.trunks.as_ref());
    if let Some(lanes) = &setup.lanes {
        net.set_lanes(Arc::clone(lanes));
    } else if let (Some(trunks), Some(place)) = (trunks.filter(|_| config.trunks), place) {
        net.set_trunks(Arc::clone(trunks), place);
    }
    net.set_polling(config.polling.is_some());
    Ok(net)
}
