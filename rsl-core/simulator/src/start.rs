//! Starts a simulated replica with the start that ships, and checks what that has found.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;

use super::app::App;
use super::checker::{Checker, Violation};
use super::disk::SimDisk;
use super::execution::Execution;
use super::identity::Keeper;
use super::log::{SimJournal, SimLog};
use super::plan::{self, Plan, member};
use super::process::{Clock, DIRECTORY, JOURNAL, Process};
use super::rng::Rng;
use super::soundness::Standing;
use super::store::Stored;
use legacy_model::Core;
use rsl_core_node::files::{FileSettings, StoppedTimer};
use rsl_core_node::start::{self, OtherRestore, StartError, StartTarget, Started};
use rsl_core_protocol::engine::{Options, Outbox, Recovered, Settings};
use rsl_core_protocol::format::Promise;
use rsl_core_protocol::types::{Configuration, Decree, Instant, Position, ProtocolVersion, SetId};
use rsl_core_protocol::wire::Vote;
use rsl_core_storage::{CheckpointReader, Disk, Note, RestoreError, RestoreTarget, Resume, SaveAnswer};

/// The settings for the files of a node.
pub(super) fn file_settings(plan: &Plan, node: usize) -> FileSettings {
    FileSettings {
        retention: plan.retention,
        member: member(node),
        max_header: 100 << 20,
        alert_size: 0,
        alert_space: 0,
        checkpoint_rate: 0,
        reserve: 1 << 20,
    }
}

/// Why a replica did not start.
pub(super) enum NoStart {
    /// The disk failed, as it was told to.
    Disk,
    /// The disk lies, and it said so: loudly, and without having done anything.
    Refused(String),
    /// The application's state is ahead of a directory that has lost something. The operator empties it.
    Store,
    /// It should have started.
    Violation(Violation),
}

impl From<Violation> for NoStart {
    fn from(violation: Violation) -> NoStart {
        NoStart::Violation(violation)
    }
}

/// What a start needs.
pub(super) struct Start<'a> {
    pub(super) node: usize,
    pub(super) plan: &'a Plan,
    pub(super) version: ProtocolVersion,
    pub(super) disk: &'a SimDisk,
    pub(super) store: Option<&'a Stored>,
    /// Its disk may fail: a failed start proves nothing.
    pub(super) faulty: bool,
    pub(super) refuses_saves: bool,
    /// The application fails to load the newest checkpoint.
    pub(super) fails_to_load: bool,
    /// It is given the list of the founders.
    pub(super) is_listed: bool,
    /// Its directory has been damaged or has lost files, now or earlier.
    pub(super) has_suffered: bool,
    pub(super) standing: Standing,
    pub(super) now: Instant,
}

impl Start<'_> {
    /// Restores the replica and compares what it has found with what it had.
    pub(super) fn run(self, rng: &mut Rng, checker: &mut Checker) -> Result<Process, NoStart> {
        let failed = |error: &dyn std::fmt::Display| {
            if self.faulty || self.disk.is_off() {
                return NoStart::Disk;
            }
            let text = format!("node {} does not start: {error}", self.node);
            if self.disk.is_wounded() || self.fails_to_load || self.standing == Standing::Lost {
                return NoStart::Refused(text);
            }
            NoStart::Violation(Violation::new("XFER-44", text))
        };
        let found = if self.plan.models[self.node] { self.as_legacy(rng, checker)? } else { None };
        let found = match found {
            Some(found) => Ok(found),
            None => self.attempt(None, rng, checker)?,
        };
        let Found { started, execution } = match found {
            _ if self.disk.is_off() => return Err(NoStart::Disk),
            Ok(found) => found,
            Err(StartError::Mismatch(_)) if self.has_suffered || self.standing != Standing::Sound => {
                return Err(NoStart::Store);
            }
            Err(StartError::Mismatch(mismatch)) => {
                return Err(Violation::new("stored state", format!("node {}: {mismatch}", self.node)).into());
            }
            Err(error) => return Err(failed(&error)),
        };
        let Started { files, log, journal, identity, recovered, votes, progress, saving_refused, .. } =
            started;
        let is_repaired = self.has_forgotten(&recovered);
        let log = SimLog::new(log, journal);
        let relearns = is_gap(recovered.relearn);
        let clock = Clock::new(rng, self.now);
        let settings =
            Settings { member: member(self.node), version: self.version, ..self.plan.settings.clone() };
        let (model, seed) = (self.plan.models[self.node], rng.bits());
        let identity = identity.map(|file| Keeper::new(file, seed));
        let mut options = Options::default();
        (options.votes, options.steps_down_in_place) = (votes, self.plan.steps_down_in_place);
        options.window = self.plan.window.unwrap_or_default();
        options.prefers_to_lead = self.plan.preferred == Some(self.node);
        options.spare_logs = if self.plan.copy_takes.is_zero() { 0 } else { u64::MAX };
        let service = self.plan.service;
        options.fast_failover = service.fast_failover > seed % 1000;
        (options.read_lease, options.saves_in_turn) = (service.lease, service.saves_in_turn);
        (options.stores_state, options.lacks_state) = (service.stores_state, execution.lacks_state);
        options.progress = progress;
        let core = Core::start(model, settings, recovered, options, seed, clock.shows(self.now));
        if matches!(&core, Core::Engine(engine) if !engine.must_relearn()) && files.directory().is_vouched() {
            files.directory().forget_vouch().map_err(|error| failed(&error))?;
        }
        let return_mark = core.return_mark();
        Ok(Process {
            member: member(self.node),
            core,
            outbox: Outbox::default(),
            identity,
            files,
            log,
            execution,
            clock,
            inbox: Vec::new(),
            flushing: None,
            flushing_from: None,
            forwarded: BTreeSet::new(),
            next_write: Vec::new(),
            defunct: Vec::new(),
            blocked_until: self.now,
            wake_at: None,
            spins: 0,
            fuse: None,
            peers: Vec::new(),
            begins: Decree::ZERO,
            last_send: BTreeMap::new(),
            transfers: BTreeMap::new(),
            last_source: self.node,
            saving_refused,
            last_request: None,
            relearns,
            is_repaired,
            writes_aside: self.plan.writes_aside,
            return_mark,
            reads: BTreeMap::new(),
            frozen_until: self.now,
            lease: None,
            has_relearned: false,
            is_vouched: false,
            progress: (None, None),
            next_progress: (None, None),
        })
    }

    /// A restart, and what it has found against what the replica had. The inner error: it does not start.
    fn attempt(
        &self,
        restore: Option<OtherRestore<'_>>,
        rng: &mut Rng,
        checker: &mut Checker,
    ) -> Result<Result<Found, StartError>, Violation> {
        let (plan, members) = (self.plan, self.plan.members());
        let disk: Arc<dyn Disk> = Arc::new(self.disk.clone());
        if plan.journal_in_memory {
            self.disk.put_in_memory(Path::new(JOURNAL));
        }
        let start = start::Start {
            disk: &disk,
            working_dir: Path::new(DIRECTORY),
            add_member_id: false,
            journal: plan.journal.map(|_| Path::new(JOURNAL)),
            node: &plan::node(self.node),
            version: self.version,
            members: self.is_listed.then_some(&members),
            repair_damage: plan.repairs,
            zeroes_ahead: plan.zeroes_ahead,
            has_identity: !plan.models[self.node],
            restore,
            files: file_settings(plan, self.node),
            timer: Arc::new(StoppedTimer),
        };
        let mut loader = Loader {
            node: self.node,
            checker,
            app: App::default(),
            store: self.store.cloned(),
            set: None,
            resume: None,
            loaded: Decree::ZERO,
            executed: Decree::ZERO,
            refuses_saves: self.refuses_saves,
            fails_to_load: self.fails_to_load,
            violation: None,
        };
        let id = rng.bits();
        let started =
            start.run(|path| SimJournal::open(&disk, path, plan, id), &mut loader, &mut || rng.bits());
        let Loader { app, store, resume, loaded, executed, violation, .. } = loader;
        let mut execution = Execution::new(app, executed);
        execution.stored = store.map(|store| store.decree);
        execution.lacks_state = resume.is_some_and(|resume| resume.lacks_state());
        if let Some(violation) = violation {
            return Err(violation);
        }
        if let Ok(started) = &started
            && !self.disk.is_off()
        {
            self.check(started, loaded, executed, checker)?;
        }
        Ok(started.map(|started| Found { started, execution }))
    }

    /// The restart of the old library. `None`: it does not start, as a HARD clause tells, or has forgotten what it had
    /// promised or accepted, which no cluster survives for certain. Then the disk is as before, but for what an operator
    /// has to cut off, and ours is to do it.
    fn as_legacy(&self, rng: &mut Rng, checker: &mut Checker) -> Result<Option<Found>, Violation> {
        // The old library writes through.
        self.disk.settle();
        let before = self.disk.keep();
        let died = Cell::new(false);
        let restore: OtherRestore<'_> = &|directory, settings, target| {
            legacy_model::restore(directory, settings, target).map_err(|no_start| match no_start {
                legacy_model::NoStart::Failed(error) => error,
                legacy_model::NoStart::Died(text) => {
                    died.set(true);
                    RestoreError {
                        path: directory.path().to_owned(),
                        offset: None,
                        reason: Box::new(io::Error::other(text).into()),
                    }
                }
            })
        };
        let outcome = self.attempt(Some(restore), rng, checker);
        if let Ok(Ok(found)) = outcome {
            self.disk.settle();
            return Ok(Some(found));
        }
        self.disk.put_back(before);
        match outcome {
            Ok(Err(_)) if self.disk.cut_remains() => checker.repaired += 1,
            Ok(Err(_)) if died.get() => checker.forgotten += 1,
            Err(Violation { rule: "PROTO-14" | "PROTO-26", .. }) => checker.forgotten += 1,
            Ok(Err(error)) if !self.faulty => {
                return Err(Violation::new(
                    "HARD-375",
                    format!("node {} does not start: {error}", self.node),
                ));
            }
            Ok(_) => {}
            Err(violation) => return Err(violation),
        }
        Ok(None)
    }

    /// Whether damage has taken promises or votes, and the directory knows it.
    fn has_forgotten(&self, recovered: &Recovered) -> bool {
        self.disk.has_been_harmed() && recovered.relearn.and_then(Promise::lost_in).is_some()
    }

    fn check(
        &self,
        started: &Started<SimJournal>,
        loaded: Decree,
        executed: Decree,
        checker: &mut Checker,
    ) -> Result<(), Violation> {
        let recovered = &started.recovered;
        if self.has_forgotten(recovered) {
            checker.lost_disk(self.node);
        }
        if recovered.executed != executed {
            let text = format!("node {} restores {}, {executed} executed", self.node, recovered.executed);
            return Err(Violation::new("PROTO-25", text));
        }
        if is_gap(recovered.relearn) && !self.has_suffered {
            let text = format!("node {}: history is missing on an undamaged disk", self.node);
            return Err(Violation::new("HARD-374", text));
        }
        let notices_loss = |note: &&Note| matches!(note, Note::LogsMissing { .. } | Note::Shortfall { .. });
        if let Some(note) = started
            .notes
            .iter()
            .find(notices_loss)
            .filter(|_| self.standing == Standing::Sound && !self.has_suffered)
        {
            return Err(Violation::new("HARD-398", format!("node {} has lost nothing: {note}", self.node)));
        }
        checker.recovered(
            self.node,
            loaded,
            &recovered.accepted,
            &started.votes,
            recovered.promised,
            recovered.relearn,
        )
    }
}

/// Part of the history is missing, and not all of it.
fn is_gap(relearn: Option<Position>) -> bool {
    relearn.is_some_and(|relearn| Promise::lost_in(relearn).is_none())
}

/// What a restart has found.
struct Found {
    started: Started<SimJournal>,
    execution: Execution,
}

/// The application while a replica restores.
struct Loader<'a> {
    node: usize,
    checker: &'a mut Checker,
    app: App,
    /// The state on disk that it starts with. Its decree advances.
    store: Option<Stored>,
    set: Option<SetId>,
    resume: Option<Resume>,
    /// The decree of the checkpoint that it has loaded, or 0.
    loaded: Decree,
    executed: Decree,
    refuses_saves: bool,
    fails_to_load: bool,
    violation: Option<Violation>,
}

impl RestoreTarget for Loader<'_> {
    fn load(&mut self, state: Option<&mut CheckpointReader>) -> bool {
        (self.app, self.loaded, self.executed) = (App::default(), Decree::ZERO, Decree::ZERO);
        if let Some(store) = &self.store {
            self.loaded = state.as_ref().map_or(Decree::ZERO, |reader| reader.header().executed);
            (self.app, self.executed) = (store.app.clone(), self.loaded);
            self.resume = Resume::new(store.position(), self.set, state).ok();
            return self.resume.is_some();
        }
        let Some(reader) = state else { return true };
        if std::mem::take(&mut self.fails_to_load) {
            return false;
        }
        let decree = reader.header().executed;
        let Some(app) = App::load(reader) else { return false };
        (self.app, self.loaded, self.executed) = (app, decree, decree);
        if let Err(text) = self.checker.history.is_state_after(decree, self.app.digest()) {
            let text = format!("node {} loads {decree}.codex: {text}", self.node);
            self.violation.get_or_insert(Violation::new("PROTO-24", text));
        }
        true
    }

    fn execute(&mut self, vote: &Vote) -> bool {
        if !vote.decree().follows(self.executed) {
            let text = format!("node {} replays {} after {}", self.node, vote.decree(), self.executed);
            self.violation.get_or_insert(Violation::new("PROTO-12", text));
        }
        self.executed = vote.decree();
        if self.resume.is_some_and(|resume| vote.decree() <= resume.skips_through()) {
            return false;
        }
        let mut save = false;
        for request in vote.requests() {
            self.store.iter_mut().for_each(|store| store.decree = vote.decree());
            save |= self.app.execute(vote.decree(), &request);
        }
        if let Err(violation) = self.checker.history.executed(vote, self.app.digest()) {
            self.violation.get_or_insert(violation);
        }
        save
    }

    fn reconfigured(&mut self, _: &Configuration) {}

    fn save(&mut self, mut into: &mut dyn Write) -> SaveAnswer {
        // A state on disk is durable only when the start has succeeded.
        if self.refuses_saves {
            return SaveAnswer::Refused;
        } else if self.store.is_some() {
            return SaveAnswer::Failed;
        }
        match self.app.save(&mut into) {
            Ok(()) => SaveAnswer::Saved,
            Err(_) => SaveAnswer::Failed,
        }
    }
}

impl StartTarget for Loader<'_> {
    fn identified(&mut self, set: Option<SetId>) {
        self.set = set;
    }

    fn resume(&self) -> Option<Resume> {
        self.resume
    }

    fn failure(&self) -> Option<String> {
        None
    }
}
