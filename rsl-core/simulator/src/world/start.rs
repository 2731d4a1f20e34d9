//! Starts a simulated replica with the production start-up code, and checks what that code has recovered.

use std::cell::Cell;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::disk::{ByPath, SimDisk};
use super::log::{SimJournal, SimLog};
use super::machine::{Call, Machine};
use super::process::{Clock, DIRECTORY, JOURNAL, Process};
use super::service::{Build, Store};
use crate::checks::checker::{Checker, Violation};
use crate::checks::excuses::Excuse;
use crate::checks::soundness::{Soundness, nodes_of};
use crate::plan::{Defaults, Plan};
use crate::rng::Rng;
use legacy_model::LegacyModel;
use rsl_core_node::files::{FileSettings, StoppedTimer};
use rsl_core_node::start::{self, OtherRestore, StartError, Started};
use rsl_core_node::{Action, AnyNode, NodeEvent, NodeSettings, OtherCore, Restoring};
use rsl_core_protocol::engine::{Recovered, StopReason};
use rsl_core_protocol::format::{LEGACY_GUARD_FILE, Promise, copy_mark};
use rsl_core_protocol::types::{Decree, Instant, MemberId, MemberSet, Node, Position, ProtocolVersion};
use rsl_core_storage::{Disk, MemDisk, Note, RestoreError};

/// The settings for the files of a node.
pub(crate) fn file_settings(plan: &Plan, member: MemberId) -> FileSettings {
    FileSettings {
        retention: plan.retention,
        member,
        max_header: 100 << 20,
        alert_size: 0,
        alert_space: 0,
        checkpoint_rate: 0,
        reserve: 1 << 20,
    }
}

/// Why a replica did not start.
pub(crate) enum NoStart {
    /// An injected disk failure has ended the start.
    Disk,
    /// The start has refused, with this message, because of damage, lost data or a rejected checkpoint, or
    /// after a slip.
    Refused(String),
    /// The store does not fit a directory that has lost data. The operator empties the store, as the message
    /// says.
    Store,
    /// A damaged or full disk has left only checkpoints of a newer build.
    NoWayBack,
    /// The member has lost its store, and has nobody to copy a state from.
    NoSource,
    /// The service has a mistake, or is too old for its set.
    Service(String),
    /// The start has broken a rule, or has failed without a reason.
    Violation(Violation),
}

impl From<Violation> for NoStart {
    fn from(violation: Violation) -> NoStart {
        NoStart::Violation(violation)
    }
}

/// What a start needs.
pub(crate) struct Start<'a> {
    pub(crate) node: usize,
    /// The id and the address of the replica.
    pub(crate) member: &'a Node,
    pub(crate) plan: &'a Plan,
    /// The program is the model of the legacy library.
    pub(crate) is_legacy: bool,
    pub(crate) version: ProtocolVersion,
    pub(crate) disk: &'a SimDisk,
    pub(crate) store: &'a Store,
    pub(crate) build: &'a Build,
    pub(crate) has_lost_store: bool,
    pub(crate) last_stop: Option<StopReason>,
    /// The disk is full, so a failed start is no violation.
    pub(crate) is_disk_full: bool,
    pub(crate) refuses_saves: bool,
    /// The application refuses to load this many checkpoints.
    pub(crate) refused_loads: u32,
    /// The list of members that the replica is given.
    pub(crate) list: Option<&'a MemberSet>,
    /// The directory has been damaged or has lost files at some time.
    pub(crate) was_ever_damaged: bool,
    /// This is a second process with a member's id. A checkpoint that the first one has saved truly shows
    /// entries that this directory lacks.
    pub(crate) is_twin: bool,
    /// Damage or a full disk may have cost the checkpoints that an earlier build can load.
    pub(crate) has_lost_way_back: bool,
    pub(crate) soundness: Soundness,
    pub(crate) now: Instant,
}

impl Start<'_> {
    /// Restores the replica, and compares what it has found with what was durable before.
    pub(crate) fn run(self, rng: &mut Rng, checker: &mut Checker) -> Result<(Process, Vec<Action>), NoStart> {
        let found_by_legacy = if self.is_legacy { self.try_legacy_restore(rng, checker)? } else { None };
        let attempt = match found_by_legacy {
            Some(found) => Attempt::Started(found),
            None => self.attempt(None, rng, checker)?,
        };
        // A power failure during the start outweighs its result.
        if self.disk.is_off() {
            return Err(NoStart::Disk);
        }
        let Found { mut started, machine, clock, mailbox } = match attempt {
            Attempt::Started(found) => *found,
            Attempt::Failed(error) => return Err(self.explain_error(error, checker)),
        };

        let now = clock.shows(self.now);
        let mut actions = Vec::new();
        let other_core = if self.is_legacy { OtherCore::of::<LegacyModel>() } else { None };
        let settings = self.settings(rng);
        machine.state.restored(&started, self.version);
        let node = AnyNode::new(
            other_core,
            settings,
            &machine.state,
            &mut started,
            &mut || rng.bits(),
            now,
            &mut actions,
        );
        let checked_disk = (!node.is_legacy()).then(|| MemDisk::clone(self.disk));
        let log = SimLog::new(started.log, started.journal, checked_disk);
        let process = Process {
            mailbox,
            relearns: is_gap(started.recovered.relearn),
            is_repaired: self.has_forgotten(&started.recovered),
            ..Process::new(node, machine, started.files, log, clock)
        };
        Ok((process, actions))
    }

    /// Finds the injected fault or the mistake that explains a failed start. Without one it is a violation.
    fn explain_error(&self, error: StartError, checker: &Checker) -> NoStart {
        let may_lack_data = self.was_ever_damaged || self.soundness != Soundness::Sound;
        match error {
            StartError::Mismatch(_) if may_lack_data => return NoStart::Store,
            StartError::Mismatch(mismatch) => {
                return Violation::new("stored state", format!("node {}: {mismatch}", self.node)).into();
            }
            StartError::NoSource if self.has_lost_store => return NoStart::NoSource,
            StartError::Application(why) if self.build.may_end_with(&why) => return NoStart::Service(why),
            _ => {}
        }

        if error.to_string().contains("a newer build, of version") {
            // Once the set's version has risen, a member deletes the last checkpoint of the earlier build.
            let version = checker.population.set_version();
            if self.build.version < version {
                return NoStart::Service(format!("the set has version {version} by now: {error}"));
            }
            if self.has_lost_way_back {
                return NoStart::NoWayBack;
            }
        }
        if self.is_disk_full || self.store.has_died() {
            return NoStart::Disk;
        }

        let text = format!("node {} does not start: {error}", self.node);
        let has_bad_files = self.soundness == Soundness::Lost || self.has_unrepairable_damage(checker);
        if has_bad_files || self.refused_loads > 0 || checker.history_may_fork() {
            return NoStart::Refused(text);
        }
        Violation::new("XFER-44", text).into()
    }

    /// Whether the disk has damage that may keep the replica from starting.
    fn has_unrepairable_damage(&self, checker: &Checker) -> bool {
        // A hole looks like damage, which only other members can repair. The log before the hole holds at
        // least the configuration in which this member has last voted.
        let last_voted_in = checker.voted_in(self.node);
        let may_be_alone = checker
            .history
            .configurations()
            .any(|(number, _, members)| number >= last_voted_in && nodes_of(members) == [self.node]);
        let is_repairable = self.disk.has_only_holes() && self.plan.repairs && !may_be_alone;
        self.disk.has_findable_damage() && !is_repairable
    }

    fn settings(&self, rng: &mut Rng) -> NodeSettings {
        let plan = self.plan;
        // Some starts use shipped defaults instead of the plan's settings.
        let defaults = plan.defaults_of_start(self.node, rng);
        let mut engine = match defaults {
            Some(defaults) => defaults.with_sizes_of(&plan.settings),
            None => plan.settings.clone(),
        };
        // Shipped defaults also decide several switches below: on for a new service, off for a ported one.
        let default_switch = defaults.map(|defaults| defaults == Defaults::New);

        engine.member = self.member.id;
        engine.version = self.version;
        engine.learn_port = self.member.effective_learn_port();
        engine.steps_down_in_place = plan.steps_down_in_place;
        engine.window = plan.window.unwrap_or_default();
        engine.prefers_to_lead = plan.preferred == Some(self.node);
        engine.spreads_primaries = plan.node.spreads_primaries;
        engine.spare_logs = plan.spare_logs();
        engine.fast_failover = default_switch.unwrap_or_else(|| rng.chance(plan.service.fast_failover));
        engine.watches_execution =
            default_switch.unwrap_or_else(|| rng.chance(plan.service.watches_execution));
        engine.saves_in_turn = default_switch.unwrap_or(plan.service.saves_in_turn);
        engine.spaces_checkpoints = default_switch.unwrap_or(plan.service.spaces_checkpoints);
        engine.waits_for_all_founders = plan.node.waits_for_all_founders;
        engine.is_new_service = plan.needs_marks;
        engine.limits = plan.node.limits;
        engine.read_lease = plan.service.lease;
        NodeSettings {
            pipelining: plan.node.pipelining,
            found_with_pipelining: plan.node.found_with_pipelining,
            accept_all_messages: default_switch.unwrap_or(plan.node.accept_all_messages) && !self.is_legacy,
            scrub_interval: if self.is_legacy { None } else { plan.node.scrub_interval },
            last_stop: self.last_stop.clone(),
            client_address: None,
            stop_if_answers_differ: plan.service.stops_for_answers,
            uses_credit: !plan.node.ignores_overload,
            lead_priority: plan.sites.priority_of(self.node),
            compress: plan.sites.compressing.contains(&self.node),
            engine,
        }
    }

    /// Runs one start and checks what it has found. `legacy_restore` replaces this library's procedure.
    fn attempt(
        &self,
        legacy_restore: Option<OtherRestore<'_>>,
        rng: &mut Rng,
        checker: &mut Checker,
    ) -> Result<Attempt, Violation> {
        let plan = self.plan;
        let disk: Arc<dyn Disk> = Arc::new(ByPath(self.disk.clone()));
        if plan.journal_in_memory {
            self.disk.put_in_memory(Path::new(JOURNAL));
        }
        let start = start::Start {
            disk: &disk,
            working_dir: Path::new(DIRECTORY),
            add_member_id: false,
            journal: plan.journal.map(|_| Path::new(JOURNAL)),
            node: self.member,
            version: self.version,
            members: self.list,
            repair_damage: plan.repairs,
            zeroes_ahead: plan.zeroes_ahead,
            has_identity: !self.is_legacy,
            restore: legacy_restore,
            is_restart: false,
            files: file_settings(plan, self.member.id),
            timer: Arc::new(StoppedTimer),
        };

        let clock = Clock::new(rng, self.now);
        let journal_id = rng.bits();
        let machine = if self.member.is_witness() {
            Machine::witness(plan, clock.shows(self.now))
        } else {
            Machine::new(plan, self.store, self.build, clock.shows(self.now))
        };
        checker.histories.begin(self.node, machine.view());
        machine.refuses_saves.set(self.refuses_saves);
        machine.refused_loads.set(self.refused_loads);
        machine.start_digest.set(Some(rng.most_of(plan.durations.digest)));

        // A checkpoint that the application refuses must not cost an undamaged directory any of its files.
        // A hole from a power failure is repaired like damage.
        let is_undamaged = !self.was_ever_damaged && !self.disk.has_findable_damage();
        let must_keep_files = self.refused_loads > 0 && is_undamaged;
        let needed_files = must_keep_files.then(|| self.needed_files());
        let mut target = Restoring::for_start(machine.executor(), Path::new(DIRECTORY));
        let started =
            start
                .run(|path| SimJournal::open(&disk, path, plan, journal_id), &mut target, &mut || rng.bits());
        let has_refused_load = machine.refused_loads.get() < self.refused_loads;
        if let Some(needed_files) = needed_files
            && has_refused_load
            && !self.is_legacy
        {
            self.check_untouched(&needed_files)?;
        }

        // These two hold only during the start.
        machine.refused_loads.set(0);
        machine.start_digest.set(None);

        // Check the calls that the application got during the start, and keep its events for the first turn.
        let mut mailbox = Vec::new();
        for call in machine.take_calls() {
            checker.called(self.node, &call)?;
            if let Call::Posted(event, _) = call {
                mailbox.push(NodeEvent::Engine(event));
            }
        }
        if let Ok(started) = &started
            && !self.disk.is_off()
        {
            self.check(started, &machine, checker)?;
        }
        match started {
            Ok(started) => Ok(Attempt::Started(Box::new(Found { started, machine, clock, mailbox }))),
            Err(error) => Ok(Attempt::Failed(error)),
        }
    }

    /// Restarts with the legacy library's procedure. Returns `None` if that fails in a way that a HARD clause
    /// describes, or forgets a promise or a vote, which no set is sure to survive. The disk is then reset,
    /// except that an operator cuts off torn records, and this library's procedure does the restart instead.
    fn try_legacy_restore(
        &self,
        rng: &mut Rng,
        checker: &mut Checker,
    ) -> Result<Option<Box<Found>>, Violation> {
        // The legacy library writes through, so all its writes are durable.
        self.disk.settle();
        let before = self.disk.keep();
        let has_failed_assertion = Cell::new(false);
        let restore: OtherRestore<'_> = &|directory, settings, target| {
            legacy_model::restore(directory, settings, target).map_err(|no_start| match no_start {
                legacy_model::NoStart::Failed(error) => error,
                legacy_model::NoStart::Died(text) => {
                    has_failed_assertion.set(true);
                    RestoreError {
                        path: directory.path().to_owned(),
                        offset: None,
                        reason: Box::new(io::Error::other(text).into()),
                    }
                }
            })
        };
        let outcome = self.attempt(Some(restore), rng, checker);
        if let Ok(Attempt::Started(found)) = outcome {
            self.disk.settle();
            return Ok(Some(found));
        }

        self.disk.put_back(before);
        match outcome {
            // The guard has an effect: it cuts off the torn records that have made the start fail.
            Ok(Attempt::Failed(_)) if self.disk.cut_torn_records() => {
                checker.repaired += 1;
                checker.excuses.add(Excuse::LegacyBug, "HARD-375");
            }
            Ok(Attempt::Failed(_)) if has_failed_assertion.get() => {
                checker.forgotten += 1;
                checker.excuses.add(Excuse::LegacyBug, "HARD-375");
            }
            // The restart has forgotten a promise or a vote.
            Err(Violation { rule: rule @ ("PROTO-14" | "PROTO-26"), .. }) => {
                checker.forgotten += 1;
                checker.excuses.add(Excuse::LegacyBug, rule);
            }
            Ok(Attempt::Failed(error)) if !self.is_disk_full => {
                return Err(Violation::new(
                    "HARD-375",
                    format!("node {} does not start: {error}", self.node),
                ));
            }
            // A full disk explains the failure.
            Ok(_) => {}
            Err(violation) => return Err(violation),
        }
        Ok(None)
    }

    /// The logs and the checkpoints.
    fn history_files(&self) -> Vec<HistoryFile> {
        let mut files = Vec::new();
        for (path, inode) in &self.disk.state().names {
            let is_history = is_log(path) || is_checkpoint(path);
            if is_history && !path.ends_with(LEGACY_GUARD_FILE) {
                files.push(HistoryFile { path: path.clone(), inode: *inode });
            }
        }
        files
    }

    /// The logs and checkpoints that a start must keep. On a nearly full disk, it may delete those before the
    /// last two checkpoints, and those before a copied checkpoint, from which no replay gets past the copy.
    fn needed_files(&self) -> Vec<HistoryFile> {
        let mut files = self.history_files();
        let is_space_limited =
            Disk::free_space(self.disk, Path::new(DIRECTORY)).is_ok_and(|free| free < u64::MAX);
        if !is_space_limited {
            return files;
        }
        let paths = || files.iter().map(|file| file.path.as_path());
        let mut checkpoints: Vec<u64> =
            paths().filter(|path| is_checkpoint(path)).filter_map(decree_in_name).collect();
        checkpoints.sort_unstable();
        let is_copied = |decree: u64| {
            self.disk.state().names.contains_key(&Path::new(DIRECTORY).join(copy_mark(Decree(decree))))
        };
        let oldest_kept = match checkpoints[..] {
            [.., newest] if is_copied(newest) => newest,
            [.., second_newest, _] => second_newest,
            _ => return files,
        };

        // If a log begins right after that checkpoint, the checkpoint covers all earlier logs.
        let next = oldest_kept + 1;
        let has_next_log = paths().any(|path| is_log(path) && decree_in_name(path) == Some(next));
        let first_log = if has_next_log { next } else { oldest_kept };
        files.retain(|HistoryFile { path, .. }| {
            let first = if is_log(path) { first_log } else { oldest_kept };
            decree_in_name(path).is_some_and(|decree| decree >= first)
        });
        files
    }

    /// Checks that a start keeps all history files for the next start, although the application has refused a
    /// sound checkpoint [HARD-374].
    fn check_untouched(&self, before: &[HistoryFile]) -> Result<(), Violation> {
        let after = self.history_files();
        match before.iter().find(|file| !after.contains(file)) {
            Some(HistoryFile { path, .. }) => {
                let text = format!(
                    "node {} gives up {} for a refusal of its application",
                    self.node,
                    path.display()
                );
                Err(Violation::new("refused load", text))
            }
            None => Ok(()),
        }
    }

    /// Whether damage has destroyed promises or votes, and the start has noticed that.
    fn has_forgotten(&self, recovered: &Recovered) -> bool {
        self.disk.has_been_harmed() && recovered.relearn.and_then(Promise::lost_in).is_some()
    }

    /// Checks that a start reports no loss without a cause, and has recovered all that was durable.
    fn check(
        &self,
        started: &Started<SimJournal>,
        machine: &Machine,
        checker: &mut Checker,
    ) -> Result<(), Violation> {
        let recovered = &started.recovered;
        let loaded = machine.restored_from.get();
        let executed = machine.state.progress.executed();
        if self.has_forgotten(recovered) {
            if self.disk.has_only_holes() {
                checker.excuses.add(Excuse::TornAppend, "PROTO-26");
            }
            checker.lost_disk(self.node);
        }
        if recovered.executed != executed {
            let text = format!("node {} restores {}, {executed} executed", self.node, recovered.executed);
            return Err(Violation::new("PROTO-25", text));
        }
        if is_gap(recovered.relearn) && !self.was_ever_damaged {
            let text = format!("node {}: history is missing on an undamaged disk", self.node);
            return Err(Violation::new("HARD-374", text));
        }
        let notices_loss = |note: &&Note| matches!(note, Note::LogsMissing { .. } | Note::Shortfall { .. });
        let has_lost_nothing = self.soundness == Soundness::Sound && !self.was_ever_damaged && !self.is_twin;
        if has_lost_nothing && let Some(note) = started.notes.iter().find(notices_loss) {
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

/// A log or a checkpoint.
#[derive(PartialEq, Eq)]
struct HistoryFile {
    path: PathBuf,
    /// Tells the file from another one that replaces it under the same name.
    inode: usize,
}

fn is_log(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "log")
}

fn is_checkpoint(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "codex")
}

fn decree_in_name(path: &Path) -> Option<u64> {
    path.file_stem()?.to_str()?.parse().ok()
}

/// Whether a part of the history is missing. `relearn` is then a real position, and not a data-loss marker.
fn is_gap(relearn: Option<Position>) -> bool {
    relearn.is_some_and(|relearn| Promise::lost_in(relearn).is_none())
}

/// The result of a start that has broken no rule so far.
enum Attempt {
    Started(Box<Found>),
    Failed(StartError),
}

/// What a restart has found.
struct Found {
    started: Started<SimJournal>,
    machine: Machine,
    clock: Clock,
    /// The events that the application has posted during the start.
    mailbox: Vec<NodeEvent>,
}
