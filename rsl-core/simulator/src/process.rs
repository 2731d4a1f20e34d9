//! One run of a simulated replica: what a process holds, how it starts from its disk, and its clock.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::app::App;
use super::checker::{Checker, Violation};
use super::disk::SimDisk;
use super::execution::Execution;
use super::identity::Keeper;
use super::log::SimLog;
use super::plan::{Plan, member};
use super::rng::Rng;
use super::soundness::Standing;
use super::store::Stored;
use super::transfer::Transfer;
use legacy_model::Core;
use rsl_core_protocol::engine::{AppendSeq, FetchId, Input, Options, Outbox, ReadToken, Settings};
use rsl_core_protocol::format::{Progress, Promise, Record};
use rsl_core_protocol::types::{Configuration, Decree, Instant, MemberId, Position, ProtocolVersion};
use rsl_core_protocol::wire::Vote;
use rsl_core_storage::{
    CheckpointReader, Directory, Disk, Journal, Note, RestoreSettings, RestoreTarget, Restored, Resume,
    SaveAnswer, give_up_damaged_journal, restore_or_learn, restore_or_repair, set_damaged_journal_aside,
};

/// The data directory on every disk.
pub(super) const DIRECTORY: &str = "data";
/// The directory of its journal.
pub(super) const JOURNAL: &str = "journal";

/// A replica's clock: it starts anywhere and runs a little fast or slow.
#[derive(Clone, Copy, Debug)]
pub(super) struct Clock {
    started: Instant,
    offset: Duration,
    /// Its seconds per thousand seconds.
    rate: u64,
}

impl Clock {
    fn new(rng: &mut Rng, now: Instant) -> Clock {
        let offset = rng.between(Duration::from_secs(100), Duration::from_secs(5_000_000));
        let rate = if rng.chance(500) { 1000 } else { 900 + rng.below(200) };
        Clock { started: now, offset, rate }
    }

    /// What it shows.
    pub(super) fn shows(&self, now: Instant) -> Instant {
        let ran = u64::try_from(now.since(self.started).as_micros()).unwrap_or(u64::MAX);
        Instant(ran.saturating_mul(self.rate) / 1000) + self.offset
    }

    /// When it will show `local`.
    pub(super) fn when(&self, local: Instant) -> Instant {
        let ran = (local - self.offset).0;
        self.started + Duration::from_micros(ran.saturating_mul(1000).div_ceil(self.rate))
    }
}

/// A running replica.
pub(super) struct Process {
    pub(super) member: MemberId,
    pub(super) core: Core,
    pub(super) outbox: Outbox,
    /// `None`: an old replica.
    pub(super) identity: Option<Keeper>,
    pub(super) directory: Directory,
    pub(super) log: SimLog,
    pub(super) execution: Execution,
    pub(super) clock: Clock,
    pub(super) inbox: Vec<Input>,
    /// The last append of the log write under way, and what is appended meanwhile, for the next one.
    pub(super) flushing: Option<AppendSeq>,
    pub(super) next_write: Vec<(AppendSeq, Record, Option<Decree>)>,
    /// The lowest decree of a vote in the write under way.
    pub(super) flushing_from: Option<Decree>,
    /// The tokens of the requests that it has forwarded.
    pub(super) forwarded: BTreeSet<u64>,
    /// Numbers to be noted as defunct, each with the append it waits for.
    pub(super) defunct: Vec<(u32, Option<AppendSeq>)>,
    /// The loop is in a write, and runs no turn before.
    pub(super) blocked_until: Instant,
    pub(super) wake_at: Option<Instant>,
    /// Turns since time has moved.
    pub(super) spins: u32,
    /// Effect boundaries until it dies.
    pub(super) fuse: Option<u32>,
    pub(super) peers: Vec<MemberId>,
    /// The first decree of its configuration.
    pub(super) begins: Decree,
    pub(super) last_send: BTreeMap<MemberId, Instant>,
    pub(super) transfers: BTreeMap<FetchId, Transfer>,
    /// The node that it has last asked for votes.
    pub(super) last_source: usize,
    pub(super) saving_refused: bool,
    /// The last request it takes [PROTO-99].
    pub(super) last_request: Option<u64>,
    /// It has to learn a part of its history anew [HARD-374].
    pub(super) relearns: bool,
    /// Damage has taken promises or votes.
    pub(super) is_repaired: bool,
    /// Turns go on during every log write, not only during a long one.
    pub(super) writes_aside: bool,
    /// What the directory says of a return without history.
    pub(super) return_mark: Option<Position>,
    /// The consistent reads that wait, each with the last decree that somebody had executed when it began.
    pub(super) reads: BTreeMap<ReadToken, Decree>,
    /// Nothing of the process runs before.
    pub(super) frozen_until: Instant,
    /// Until when, by its own clock, its application reads without a turn.
    pub(super) lease: Option<Instant>,
    /// The directory has been told that nothing is missing.
    pub(super) has_relearned: bool,
    /// The engine knows that the operator has vouched.
    pub(super) is_vouched: bool,
    /// The progress that goes with the write under way, and with the next one.
    pub(super) progress: PendingProgress,
    pub(super) next_progress: PendingProgress,
}

impl Process {
    /// The lowest decree of a vote that is not durable yet.
    pub(super) fn first_unlogged(&self) -> Option<Decree> {
        let votes = self.next_write.iter().filter(|(_, record, _)| matches!(record, Record::Vote(_)));
        votes.map(|(_, record, _)| record.position().decree).chain(self.flushing_from).min()
    }

    pub(super) fn is_logged(&self, decree: Decree) -> bool {
        self.first_unlogged().is_none_or(|first| decree < first)
    }
}

/// What the engine wants noted after a write, and the simulator's own account of the last turn in it.
pub(super) type PendingProgress = (Option<Progress>, Option<(Instant, Decree)>);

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
        let found = if self.plan.models[self.node] { self.as_legacy(checker)? } else { None };
        let found = match found {
            Some(found) => Ok(found),
            None => self.attempt(
                &mut |directory, settings, target| self.restore(directory, settings, target),
                checker,
            )?,
        };
        let Found { directory, journal, restored, execution, resume } =
            found.map_err(|refusal| failed(&refusal.text))?;
        if self.disk.is_off() {
            return Err(NoStart::Disk);
        }
        match resume.map(|resume| resume.check(&restored.recovered)) {
            Some(Err(_)) if self.has_suffered || self.standing != Standing::Sound => {
                return Err(NoStart::Store);
            }
            Some(Err(mismatch)) => {
                return Err(Violation::new("stored state", format!("node {}: {mismatch}", self.node)).into());
            }
            _ => {}
        }
        let is_repaired = self.has_forgotten(&restored);
        let votes = restored.unpassed_votes().map_err(|error| failed(&error))?;
        let Restored { recovered, log, saving_refused, .. } = restored;
        let log = SimLog::new(log, journal, &directory, rng).map_err(|error| failed(&error))?;
        let relearns = is_gap(recovered.relearn);
        let clock = Clock::new(rng, self.now);
        let settings =
            Settings { member: member(self.node), version: self.version, ..self.plan.settings.clone() };
        let (model, seed) = (self.plan.models[self.node], rng.bits());
        let identity = (!model).then(|| Keeper::open(self.node, self.plan, &directory, seed));
        if self.disk.is_off() {
            return Err(NoStart::Disk);
        }
        let mut options = Options::default();
        (options.votes, options.steps_down_in_place) = (votes, self.plan.steps_down_in_place);
        options.window = self.plan.window.unwrap_or_default();
        options.prefers_to_lead = self.plan.preferred == Some(self.node);
        options.spare_logs = if self.plan.copy_takes.is_zero() { 0 } else { u64::MAX };
        let service = self.plan.service;
        options.fast_failover = service.fast_failover > seed % 1000;
        (options.read_lease, options.saves_in_turn) = (service.lease, service.saves_in_turn);
        (options.stores_state, options.lacks_state) = (service.stores_state, execution.lacks_state);
        if !model {
            options.progress = directory.progress().map_err(|error| failed(&error))?;
        }
        let core = Core::start(model, settings, recovered, options, seed, clock.shows(self.now));
        if matches!(&core, Core::Engine(engine) if !engine.must_relearn()) && directory.is_vouched() {
            directory.forget_vouch().map_err(|error| failed(&error))?;
        }
        let return_mark = core.return_mark();
        Ok(Process {
            member: member(self.node),
            core,
            outbox: Outbox::default(),
            identity,
            directory,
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
        restore: RestoreFn<'_>,
        checker: &mut Checker,
    ) -> Result<Result<Found, Refusal>, Violation> {
        let refused =
            |error: &dyn std::fmt::Display| Ok(Err(Refusal { text: error.to_string(), died: false }));
        let (directory, journal) = match self.open() {
            Ok(opened) => opened,
            Err(error) => return refused(&error),
        };
        let settings = RestoreSettings {
            member: member(self.node),
            version: self.version,
            initial_members: self.is_listed.then(|| self.plan.members()),
            retention: self.plan.retention,
            refuse_damaged_tail: false,
            zeroes_ahead: self.plan.zeroes_ahead,
        };
        let mut loader = Loader {
            node: self.node,
            checker,
            app: App::default(),
            store: self.store.cloned(),
            resume: None,
            loaded: Decree::ZERO,
            executed: Decree::ZERO,
            refuses_saves: self.refuses_saves,
            fails_to_load: self.fails_to_load,
            violation: None,
        };
        let restored = restore(&directory, &settings, &mut loader);
        let Loader { app, store, resume, loaded, executed, violation, .. } = loader;
        let mut execution = Execution::new(app, executed);
        execution.stored = store.map(|store| store.decree);
        execution.lacks_state = resume.is_some_and(|resume| resume.lacks_state());
        if let Some(violation) = violation {
            return Err(violation);
        }
        match restored {
            Ok(restored) if !self.disk.is_off() => {
                self.check(&restored, loaded, executed, checker)?;
                Ok(Ok(Found { directory, journal, restored, execution, resume }))
            }
            Ok(_) => Ok(Err(Refusal { text: "the power is off".to_owned(), died: false })),
            Err(refusal) => Ok(Err(refusal)),
        }
    }

    /// Opens the journal and the directory. Where repairs are allowed, a damaged journal is given up.
    fn open(&self) -> Result<(Directory, Option<Journal>), Box<dyn Error>> {
        let disk: Arc<dyn Disk> = Arc::new(self.disk.clone());
        let (path, place) = (Path::new(DIRECTORY), Path::new(JOURNAL));
        let Some(size) = self.plan.journal else { return Ok((Directory::open(disk, path)?, None)) };
        if self.plan.journal_in_memory {
            self.disk.put_in_memory(place);
        }
        if self.plan.repairs {
            set_damaged_journal_aside(&*disk, place)?;
        }
        // No two starts of a node happen at the same time.
        let id = u32::try_from(self.now.0 % (1 << 31)).unwrap_or(0).max(1);
        let (journal, mut earlier) = Journal::open_with_id(Arc::clone(&disk), place, size, id)?;
        let mut open =
            || Directory::open_after(Arc::clone(&disk), path, member(self.node), false, Some(&mut earlier));
        let mut opened = open();
        if opened.is_err() && self.plan.repairs && self.has_suffered {
            let members = self.is_listed.then(|| self.plan.members());
            if give_up_damaged_journal(&disk, path, members.as_deref())? {
                opened = open();
            }
        }
        Ok((opened?, Some(journal)))
    }

    fn restore(
        &self,
        directory: &Directory,
        settings: &RestoreSettings,
        target: &mut dyn RestoreTarget,
    ) -> Result<Restored, Refusal> {
        let restore = if self.plan.repairs { restore_or_repair } else { restore_or_learn };
        restore(directory, settings, target).map_err(|error| Refusal { text: error.to_string(), died: false })
    }

    /// The restart of the old library. `None`: it does not start, as a HARD clause tells, or has forgotten what it had
    /// promised or accepted, which no cluster survives for certain. Then the disk is as before, but for what an operator
    /// has to cut off, and ours is to do it.
    fn as_legacy(&self, checker: &mut Checker) -> Result<Option<Found>, Violation> {
        // The old library writes through.
        self.disk.settle();
        let before = self.disk.keep();
        let outcome = self.attempt(&mut restore_as_legacy, checker);
        if let Ok(Ok(found)) = outcome {
            self.disk.settle();
            return Ok(Some(found));
        }
        self.disk.put_back(before);
        match outcome {
            Ok(Err(_)) if self.disk.cut_remains() => checker.repaired += 1,
            Ok(Err(Refusal { died: true, .. })) => checker.forgotten += 1,
            Err(Violation { rule: "PROTO-14" | "PROTO-26", .. }) => checker.forgotten += 1,
            Ok(Err(Refusal { text, .. })) if !self.faulty => {
                return Err(Violation::new("HARD-375", format!("node {} does not start: {text}", self.node)));
            }
            Ok(_) => {}
            Err(violation) => return Err(violation),
        }
        Ok(None)
    }

    /// Whether damage has taken promises or votes, and the directory knows it.
    fn has_forgotten(&self, restored: &Restored) -> bool {
        self.disk.has_been_harmed() && restored.recovered.relearn.and_then(Promise::lost_in).is_some()
    }

    fn check(
        &self,
        restored: &Restored,
        loaded: Decree,
        executed: Decree,
        checker: &mut Checker,
    ) -> Result<(), Violation> {
        let recovered = &restored.recovered;
        if self.has_forgotten(restored) {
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
        if let Some(note) = restored
            .notes
            .iter()
            .find(notices_loss)
            .filter(|_| self.standing == Standing::Sound && !self.has_suffered)
        {
            return Err(Violation::new("HARD-398", format!("node {} has lost nothing: {note}", self.node)));
        }
        let votes = restored.unpassed_votes();
        let votes =
            votes.map_err(|error| Violation::new("XFER-44", format!("node {}: {error}", self.node)))?;
        checker.recovered(
            self.node,
            loaded,
            &recovered.accepted,
            &votes,
            recovered.promised,
            recovered.relearn,
        )
    }
}

/// Part of the history is missing, and not all of it.
fn is_gap(relearn: Option<Position>) -> bool {
    relearn.is_some_and(|relearn| Promise::lost_in(relearn).is_none())
}

/// A restart that ends without a replica.
struct Refusal {
    text: String,
    /// An assertion of the old library failed, as a HARD clause tells.
    died: bool,
}

/// A way to restart.
type RestoreFn<'a> =
    &'a mut dyn FnMut(&Directory, &RestoreSettings, &mut dyn RestoreTarget) -> Result<Restored, Refusal>;

fn restore_as_legacy(
    directory: &Directory,
    settings: &RestoreSettings,
    target: &mut dyn RestoreTarget,
) -> Result<Restored, Refusal> {
    legacy_model::restore(directory, settings, target).map_err(|no_start| match no_start {
        legacy_model::NoStart::Failed(error) => Refusal { text: error.to_string(), died: false },
        legacy_model::NoStart::Died(text) => Refusal { text, died: true },
    })
}

/// What a restart has found.
struct Found {
    directory: Directory,
    journal: Option<Journal>,
    restored: Restored,
    execution: Execution,
    resume: Option<Resume>,
}

/// The application while a replica restores.
struct Loader<'a> {
    node: usize,
    checker: &'a mut Checker,
    app: App,
    /// The state on disk that it starts with. Its decree advances.
    store: Option<Stored>,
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
            self.resume = Resume::new(store.position(), None, state).ok();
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
