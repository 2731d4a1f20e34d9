//! Starts a replica: restores the state on the caller's thread, then opens the ports and starts the threads.

use std::collections::BTreeSet;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::executor::{change_configuration, execute_requests};
use super::files::{FileSettings, Files, LearnFiles};
use super::hosted_loop::TRANSFERS;
use super::identity::{self, IdentityState};
use super::journal_thread::{self, JournalThread};
use super::shared::Shared;
use super::start_threads::{LoopParts, Parts, spawn};
use super::threads::{NativeThreads, OwnThreads, SharedThreads, ThreadGroup, ThreadSpawner};
use super::transfers::Transfers;
use super::{Replica, Setup, StartError, StateMachine, StateReader};
use crate::engine::{CheckpointInfo, Command, Consensus, Engine, Input, StopReason};
use crate::format::{FileName, JournalKey, JournalMark};
use crate::limits;
use crate::net::learn::{LearnServer, LearnSettings, LearnTimeouts};
use crate::net::{BindRetry, NetSettings, PacketService};
use crate::storage::{
    CheckpointReader, Directory, DirectoryError, Disk, EarlierRuns, Journal, LockError, Preallocation,
    Restore, RestoreReason, RestoreSettings, RestoreTarget, Restored, Retention, SaveAnswer,
    restore_or_learn, restore_or_repair,
};
use crate::threads::event_loop::Place;
use crate::types::{Configuration, Decree, MemberSet};
use crate::wire::Vote;

/// A record or checkpoint header from a peer may exceed this replica's message limit by this factor, because old logs
/// can contain larger votes [HARD-360] [HARD-38].
const TRANSFER_LIMIT: u64 = 4;

impl Replica {
    /// Starts a replica from its directory. Blocks during the whole restore: `load_state` and the execution of the
    /// logged requests run on this thread. Then blocks until the replica listens; if a port is in use, it retries for
    /// minutes [API-47].
    ///
    /// # Errors
    /// When the replica cannot run. All resources are then released, and the caller may try again [HARD-542].
    pub fn start(setup: Setup, machine: Arc<dyn StateMachine>) -> Result<Replica, StartError> {
        let restore = if setup.repair_interval.is_some() { restore_or_repair } else { restore_or_learn };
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
        let shared = Arc::new(Shared::new(&setup));
        let replica = Replica::new(Arc::clone(&shared));
        replica.register();
        machine.attach(&replica);
        let reload = Reload { setup, machine, replica: replica.clone(), restore, launch: launch::<C> };
        (reload.launch)(&reload, &shared).inspect_err(|_| reload.abort_reads(&shared))?;
        Ok(replica)
    }
}

/// Everything needed to start the replica, for the first time or in place [PROTO-169].
#[derive(Clone)]
pub(super) struct Reload {
    pub(super) setup: Setup,
    pub(super) machine: Arc<dyn StateMachine>,
    replica: Replica,
    restore: Restore,
    /// [`launch`] for this consensus core.
    launch: fn(&Reload, &Arc<Shared>) -> Result<(), StartError>,
}

impl Reload {
    /// Whether a replica that ended for this reason restarts in place.
    pub(super) fn wants(&self, reason: &StopReason) -> bool {
        let restart = matches!(reason, StopReason::CheckpointCopied | StopReason::Relinquished);
        restart && (self.setup.reload_in_place || self.machine.reload_in_place())
    }

    /// Aborts the reads that were accepted during a start that has failed.
    fn abort_reads(&self, shared: &Shared) {
        let _inside = shared.callbacks.unlocked();
        shared.mailbox.close();
        shared.reads.close();
        for cookie in shared.reads.drain() {
            self.machine.abort_request(super::Refused::ShuttingDown, cookie);
        }
    }

    /// Starts the next run after the previous one has ended completely. `load_state` runs on this thread.
    pub(super) fn run(&self, last: &Shared, reason: &StopReason) {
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
            self.machine.shut_down(super::Refused::ShuttingDown);
            next.end(StopReason::ReloadFailed(error.to_string()), None);
        } else if last.is_unload_wanted() {
            next.stop(StopReason::Unloaded);
        }
    }
}

/// Restores, listens, and starts all threads.
fn launch<C: Consensus + 'static>(reload: &Reload, shared: &Arc<Shared>) -> Result<(), StartError> {
    let Reload { setup, machine, restore, .. } = reload;
    let config = &setup.config;
    let (working, repairs) = (config.working_dir(), setup.repair_interval.is_some());
    let disk = &setup.disk.0;
    if setup.own_journal.is_some() || setup.journal.is_some() {
        // The journal may be in there.
        let failed = |source| DirectoryError::Io { path: working.to_owned(), source };
        disk.create_dir(working).map_err(failed)?;
    }
    let (mut own_journal, journal) = match (&setup.own_journal, &setup.journal) {
        (Some((disk, path)), _) => (Some(open_own_journal(&disk.0, path, repairs)?), None),
        (None, path) => (None, path.as_deref().map(|path| open_journal(disk, path, repairs)).transpose()?),
    };
    let mut shared_earlier = journal.as_ref().map(|journal| journal.earlier.lock());
    let earlier = own_journal.as_mut().map(|(_, earlier)| earlier).or(shared_earlier.as_deref_mut());
    let directory = journal_thread::open_directory(setup, earlier)?;
    let recovered = shared_earlier.as_deref_mut().map(EarlierRuns::take_recovered);
    drop(shared_earlier);
    if let Some(journal) = &journal {
        recovered.into_iter().flatten().for_each(|key| journal.leave(key));
    }
    if let Some((own, earlier)) = &mut own_journal {
        earlier.take_recovered().into_iter().for_each(|key| own.leave(key));
    }
    let identity = C::HAS_IDENTITY.then(|| identity::open(setup, &directory)).transpose()?;
    let mut restored = restore_state(setup, shared, &**machine, &directory, *restore)?;
    let mut enter = |mark: &dyn Fn(JournalKey, &Path) -> io::Result<JournalMark>| {
        enter_journal(&directory, &mut restored, mark)
    };
    let journal = match journal {
        Some(journal) => Some((journal, enter(&|key, data| journal.mark(key, data))?)),
        None => None,
    };
    let own_journal = match own_journal {
        Some((own, _)) => {
            let key = enter(&|key, data| Ok(own.mark(key, &std::path::absolute(data)?)))?;
            Some((own, key))
        }
        None => None,
    };
    let shares_threads = match (&journal, &setup.polling) {
        (Some(_), _) => Some(true),
        (None, Some(_)) => Some(false),
        (None, None) => setup.shared_threads,
    };
    let own_threads = OwnThreads::take(shares_threads);
    let place = || own_threads.is_none().then(Place::new).transpose().map_err(StartError::Thread);
    let (loop_place, learn_place) = (place()?, place()?);
    let mut net = listen(setup, loop_place)?;
    // The log may contain a vote above the message limit. Promises with this vote and its new proposal must still be
    // delivered [DEC-19].
    net.raise_limit(restored.recovered.accepted.encoded().len() as u64 + 1024);

    let checkpoint = restored.recovered.checkpoint.map(|info| info.decree);
    let settings = FileSettings {
        retention: retention(setup),
        member: setup.node.id,
        max_header: TRANSFER_LIMIT * config.packet_limit(),
        alert_size: config.max_checkpoint_size().as_bytes(),
        alert_space: config.min_checkpoint_space_file_count(),
        checkpoint_rate: setup.checkpoint_rate,
    };
    let files = Arc::new(Files::new(directory, Arc::clone(restored.log.index()), settings, checkpoint));
    let learn_server = serve_learners(setup, shared, &files, learn_place)?;
    let spawner: Arc<dyn ThreadSpawner> = match &own_threads {
        Some(_) => Arc::new(NativeThreads),
        None => Arc::new(SharedThreads(&TRANSFERS)),
    };
    let parts = parts::<C>(setup, shared, restored, net, files, identity, spawner)?;
    let loop_parts = LoopParts { learn_server, own_threads, journal, own_journal };
    spawn(reload, shared, parts, loop_parts, loop_place)
}

fn open_journal(
    disk: &Arc<dyn Disk>,
    path: &Path,
    repairs: bool,
) -> Result<&'static JournalThread, DirectoryError> {
    JournalThread::of(disk, path, repairs).map_err(|error| journal_failed(path, error))
}

fn journal_failed(path: &Path, error: LockError) -> DirectoryError {
    match error {
        LockError::Io(source) => DirectoryError::Io { path: path.to_owned(), source },
        held => held.into(),
    }
}

fn open_own_journal(
    disk: &Arc<dyn Disk>,
    path: &Path,
    repairs: bool,
) -> Result<(Journal, EarlierRuns), DirectoryError> {
    journal_thread::open(disk, path, repairs).map_err(|error| journal_failed(path, error))
}

/// Stores in the directory that this run makes its records durable through the journal of `mark`. Returns the key of the run.
fn enter_journal(
    directory: &Directory,
    restored: &mut Restored,
    mark: &dyn Fn(JournalKey, &Path) -> io::Result<JournalMark>,
) -> Result<JournalKey, StartError> {
    let mut key = JournalKey([0; 16]);
    key.0[..8].copy_from_slice(&seed().to_le_bytes());
    key.0[8..].copy_from_slice(&seed().to_le_bytes());
    let path = directory.path().to_owned();
    let marked = mark(key, &path).and_then(|mark| directory.use_journal(&mark));
    marked.map_err(|source| DirectoryError::Io { path, source })?;
    restored.log.without_zeroes();
    Ok(key)
}

fn retention(setup: &Setup) -> Retention {
    let count = |count: u32| usize::try_from(count).unwrap_or(usize::MAX);
    Retention {
        max_checkpoints: count(setup.config.max_checkpoints()),
        max_logs: count(setup.config.max_logs()),
    }
}

/// Restores the state [XFER-44]. `shared` then contains the progress.
fn restore_state(
    setup: &Setup,
    shared: &Shared,
    machine: &dyn StateMachine,
    directory: &Directory,
    restore: Restore,
) -> Result<Restored, StartError> {
    let settings = RestoreSettings {
        member: setup.node.id,
        version: setup.version,
        initial_members: setup.members.clone().map(Arc::new),
        retention: retention(setup),
        refuse_damaged_tail: false,
        zeroes_ahead: if setup.zeroed_log { Preallocation::ZEROES } else { 0 },
    };
    let mut target = Target { shared, machine, directory: directory.path() };
    let restored = restore(directory, &settings, &mut target).map_err(|error| match *error.reason {
        RestoreReason::NoMembers => StartError::NoMemberSet,
        _ => StartError::Restore(error.to_string()),
    })?;
    for note in &restored.notes {
        tracing::warn!("while restoring: {note}");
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
        ..NetSettings::new(std::net::SocketAddrV4::new(setup.local_ip(), setup.node.rsl_port))
    };
    let mut net = PacketService::start_at(settings, place, &AtomicBool::new(false))
        .map_err(|error| StartError::Listen(limits::explain(error)))?;
    net.set_tls(setup.tls.clone());
    if let Some(lanes) = &setup.lanes {
        net.set_lanes(Arc::clone(lanes));
    } else if let (Some(trunks), Some(place)) = (&setup.trunks, place) {
        net.set_trunks(Arc::clone(trunks), place);
    }
    net.set_polling(setup.polling.is_some());
    Ok(net)
}

fn serve_learners(
    setup: &Setup,
    shared: &Arc<Shared>,
    files: &Arc<Files>,
    place: Option<Place>,
) -> Result<LearnServer, StartError> {
    let address = std::net::SocketAddrV4::new(setup.local_ip(), setup.node.effective_learn_port());
    let settings = LearnSettings {
        bind_retry: BindRetry::LEARN,
        receive_timeout: setup.config.receive_timeout(),
        send_timeout: setup.config.send_timeout(),
        ..LearnSettings::new(address)
    };
    let source =
        LearnFiles::new(Arc::clone(files), Arc::clone(shared), setup.tls.clone(), setup.lanes.clone());
    LearnServer::start_at(settings, Arc::new(source), place, &AtomicBool::new(false))
        .map_err(|error| StartError::ListenLearn(limits::explain_thread(limits::explain(error))))
}

fn parts<C: Consensus>(
    setup: &Setup,
    shared: &Arc<Shared>,
    restored: Restored,
    net: PacketService,
    files: Arc<Files>,
    identity: Option<IdentityState>,
    spawner: Arc<dyn ThreadSpawner>,
) -> Result<Parts<C>, StartError> {
    let config = &setup.config;
    let votes = restored.unpassed_votes();
    let votes = votes.map_err(|error| StartError::Restore(error.to_string()))?;
    let Restored { recovered, log, saving_refused, .. } = restored;
    let members = recovered.voting_configuration.clone();
    let settings = config.settings(&setup.node, setup.version);
    let mut engine = C::recover(settings, recovered, seed(), shared.clock.now());
    engine.restore_votes(votes);
    engine.restore_progress(
        files.directory().progress().map_err(|error| StartError::Restore(error.to_string()))?,
    );
    if let Some(limit) = setup.majority_timeout {
        engine.set_majority_timeout(limit);
    }
    engine.step_down_in_place(setup.step_down_in_place);
    let transfers = Transfers {
        shared: Arc::clone(shared),
        files: Arc::clone(&files),
        timeouts: LearnTimeouts {
            connect: config.send_timeout(),
            send: config.send_timeout(),
            receive: config.receive_timeout(),
        },
        tls: setup.tls.clone(),
        max_record: TRANSFER_LIMIT * config.packet_limit(),
        spawner,
        group: ThreadGroup::default(),
        running: Default::default(),
        failures: Default::default(),
    };
    // If the application declined to save during the replay, saving stays off until the application allows it again
    // [XFER-46].
    let refused = saving_refused.then_some(Input::Command(Command::AllowSaveState(false)));
    let inputs = refused.into_iter().collect();
    let resolver = Arc::default();
    Ok(Parts { engine, net, identity, log, files, transfers, resolver, members, inputs })
}

/// Replicas that start at the same moment must not choose the same random delays [HARD-355].
pub(super) fn seed() -> u64 {
    let mut bytes = [0; 8];
    if let Err(error) = getrandom::fill(&mut bytes) {
        tracing::warn!(%error, "no entropy from the system: the clock and the process id are used instead");
        let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
        return u64::from(since.subsec_nanos()) ^ u64::from(std::process::id()) << 32;
    }
    u64::from_le_bytes(bytes)
}

/// The application as the restart calls it.
pub(super) struct Target<'a> {
    pub(super) shared: &'a Shared,
    pub(super) machine: &'a dyn StateMachine,
    /// The directory with the checkpoints.
    pub(super) directory: &'a Path,
}

impl RestoreTarget for Target<'_> {
    fn load(&mut self, state: Option<&mut CheckpointReader>) -> bool {
        let _inside = self.shared.callbacks.unlocked();
        let Some(reader) = state else {
            self.shared.progress.set_executed(Decree::ZERO);
            return self.machine.load_state(None);
        };
        let decree = reader.header().executed;
        // Inside the callback, the current sequence number is the checkpoint's decree.
        self.shared.progress.set_executed(decree);
        let path = self.directory.join(FileName::Checkpoint(decree).to_string());
        self.machine.load_state(Some(&mut LoadedState { reader, path }))
    }

    fn configured(&mut self, configuration: &Configuration) {
        *self.shared.configuration.lock() = configuration.clone();
    }

    fn execute(&mut self, vote: &Vote) -> bool {
        // The peers are not known yet [API-104].
        let own =
            Some(&self.shared.node).filter(|node| !node.id.is_empty() && node.id == vote.ballot().member);
        *self.shared.current_primary.lock() = own.cloned();
        let (_guard, _inside) = self.shared.callbacks.exclusive();
        execute_requests(self.shared, self.machine, vote, Vec::new())
    }

    fn reconfigured(&mut self, configuration: &Configuration) {
        let (_guard, _inside) = self.shared.callbacks.exclusive();
        change_configuration(self.shared, self.machine, configuration.clone(), None);
    }

    fn save(&mut self, into: &mut dyn Write) -> SaveAnswer {
        let (_guard, _inside) = self.shared.callbacks.shared();
        self.machine.save_state(into)
    }

    fn saved(&mut self, checkpoint: &CheckpointInfo) {
        let (_guard, _inside) = self.shared.callbacks.shared();
        let path = self.directory.join(FileName::Checkpoint(checkpoint.decree).to_string());
        self.machine.state_saved(checkpoint.decree, &path);
    }
}

/// The checkpoint that the application is loading.
#[derive(Debug)]
struct LoadedState<'a> {
    reader: &'a mut CheckpointReader,
    path: PathBuf,
}

impl Read for LoadedState<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.reader.read(into)
    }
}

impl Seek for LoadedState<'_> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.reader.seek(to)
    }
}

impl StateReader for LoadedState<'_> {
    fn size(&self) -> u64 {
        self.reader.len()
    }

    fn path(&self) -> &Path {
        &self.path
    }

    fn block_len(&self) -> Option<u64> {
        self.reader.block_len()
    }

    fn header_len(&self) -> u64 {
        self.reader.header_len()
    }
}
