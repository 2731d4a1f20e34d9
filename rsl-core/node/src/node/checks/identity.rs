//! The identity file of a running replica and all that changes it, and what the replica states about itself [V7-25].

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::generations::Generations;
use crate::engine::{Consensus, Destination, Founding, Origin, Role, SetIdentity, Step, View, Wait};
use crate::files::Files;
use crate::format::{DirectoryRecord, Past, Subject};
use crate::node::{Action, Environment, NodeSettings};
use crate::shared::{History, NodeState};
use crate::start::Started;
use crate::types::{Ballot, Configuration, Decree, Instant, MemberId, SetClaim, SetId};
use crate::wire::{Announcement, Header, ListHash, Message, Statement};

/// The progress of the other members is written at most this often. An older value is still true.
const WRITE_INTERVAL: Duration = Duration::from_secs(60);
/// The pause after a write that has failed.
const RETRY: Duration = Duration::from_secs(1);

/// A write beside the loop.
#[derive(Clone, Copy, Debug)]
struct Write {
    /// What the agreement waits for.
    claim: Option<SetClaim>,
}

/// The identity of a running replica.
#[derive(Debug)]
pub(crate) struct IdentityState {
    pub(crate) machine: SetIdentity,
    pub(crate) generations: Generations,
    /// The newest contents of the file.
    record: DirectoryRecord,
    files: Arc<Files>,
    history: Arc<Mutex<History>>,
    /// The configuration in which the engine works.
    configuration: Configuration,
    /// Whether the last announcement was that of a primary, and the checkpoint that it had.
    announced: (bool, Option<Decree>),
    /// The decree of the last checkpoint that the engine has ordered.
    saving: Option<Decree>,
    /// The hashes that the source of a checkpoint has stated.
    pub(crate) copying: Vec<(Decree, u64)>,
    writing: Option<Write>,
    /// The file has to be written before the next message or record.
    pub(crate) is_urgent: bool,
    /// The setting `found_with_pipelining`.
    founds_with_pipelining: bool,
    /// When the file is written next for the progress of the others, and for anything else.
    progress_at: Instant,
    retry_at: Instant,
}

pub(crate) fn view(core: &impl Consensus) -> View {
    View { role: core.role(), promised: core.promised() }
}

impl IdentityState {
    pub(crate) fn new<J>(
        mut record: DirectoryRecord,
        (core, state): (&impl Consensus, &NodeState),
        Started { files, recovered, .. }: &Started<J>,
        settings: &NodeSettings,
        random: &mut dyn FnMut() -> u64,
        now: Instant,
    ) -> IdentityState {
        let checkpoint = recovered.checkpoint.map(|info| info.decree);
        let is_prepared = record.note_prepared(core.reached().0, &recovered.voting_configuration, checkpoint);
        let (file, mut generations) = (record.identity, Generations::new(&record, core));
        is_prepared.then(|| generations.note_unwritten());
        let mut announcement =
            Announcement::new(random(), file.directory, file.ip, file.rsl_port, file.learn_port);
        announcement.claim = file.claim;
        announcement.features |= Announcement::RECEIPTS | Announcement::WISHES | Announcement::KEYS;
        announcement.max_vote_len =
            u32::try_from(settings.engine.max_vote_len).ok().and_then(NonZeroU32::new);
        files.set_identity(record.clone());
        IdentityState {
            machine: SetIdentity::new(file.member, announcement, random()),
            generations,
            record,
            files: Arc::clone(files),
            history: Arc::clone(&state.history),
            configuration: recovered.voting_configuration.clone(),
            announced: (false, None),
            saving: None,
            copying: Vec::new(),
            writing: None,
            is_urgent: false,
            founds_with_pipelining: settings.found_with_pipelining,
            progress_at: now + WRITE_INTERVAL,
            retry_at: now,
        }
    }

    /// When [`step`](Self::step) must run next, even without a message.
    pub(crate) fn deadline(&self, core: &impl Consensus) -> Option<Instant> {
        self.machine.deadline(view(core)).filter(|_| self.writing.is_none())
    }

    /// Whether nothing ties the directory to a set: it is empty, or has lost its identity [V7-45].
    pub(crate) fn is_adrift(&self, core: &impl Consensus) -> bool {
        let is_empty = || core.reached().0.ballot == Ballot::EMPTY && core.accepted() == Decree::ZERO;
        // What it has learned from a member without an identity does not show which set is its own.
        let is_new = || self.record.past.voted_in == 0 || is_empty();
        self.machine.settled().is_none()
            && (self.record.past.has_lost_identity || core.must_relearn() && is_new())
    }

    /// Why a directory without an identity takes nothing from a set that has one [V7-45].
    pub(crate) fn awaited(&self, core: &impl Consensus) -> Option<String> {
        let (member, _) = self.machine.doubts().filter(|_| core.role() != Role::Inactive)?;
        let has_other_list = core.waits_for() == Some(Wait::OtherMembers);
        (!has_other_list).then(|| {
            format!(
                "its directory has no identity, and takes that of member {member} only when more than half of the other members have it \
                 (see docs/RECOVERY.md#a-replica-waits-for-its-identity; as a last resort, `rsl vouch DIR` lets it take that identity)"
            )
        })
    }

    /// An operator's word stands in for the majority that has to name the identity.
    pub(crate) fn vouch(&mut self, now: Instant, core: &impl Consensus, actions: &mut Vec<Action>) {
        self.machine.doubts().into_iter().for_each(|(_, set)| self.adopt(now, set, core, actions));
        self.record.past.has_lost_identity = false;
    }

    /// The directory belongs to this set before it takes its first record.
    pub(crate) fn adopt(
        &mut self,
        now: Instant,
        set: SetId,
        core: &impl Consensus,
        actions: &mut Vec<Action>,
    ) {
        self.machine.adopt(now, set);
        self.record.identity.claim = self.machine.announcement().claim;
        tracing::info!(%set, "this directory joins the replica set");
        self.write_first();
        actions.push(self.announce(core));
    }

    /// Whether the directory may leave its set for the one that this message comes from, because a script has cleaned it [V7-55].
    pub(crate) fn may_leave_for(&self, from: &Origin, message: &Message) -> bool {
        self.record.past.is_cleaned && self.writing.is_none() && self.machine.is_source(from, message)
    }

    /// The directory forgets its set, and joins this one.
    pub(crate) fn leave_for(
        &mut self,
        now: Instant,
        set: SetId,
        core: &impl Consensus,
        actions: &mut Vec<Action>,
    ) {
        tracing::warn!("this directory has no history of its former set, and forgets what it knew of that");
        self.record = self.record.identity.into();
        self.generations = Generations::new(&self.record, core);
        self.machine.leave();
        self.enter(core, &self.configuration.clone(), actions);
        self.adopt(now, set, core, actions);
    }

    /// What a member has announced when it was last heard, in this run or an earlier one. Silence says nothing [V7-56].
    pub(crate) fn features_of(&self, member: MemberId) -> Option<u64> {
        if member == self.record.identity.member {
            return Some(self.machine.announcement().features);
        }
        let heard =
            self.machine.features().find(|(known, _)| *known == member).and_then(|(_, features)| features);
        heard.or_else(|| self.record.past.features_of(member))
    }

    fn remember_releases(&mut self) {
        let entry = |(member, _)| Some(Past::release(member, self.features_of(member)?));
        let releases: Vec<u32> = self.machine.features().filter_map(entry).collect();
        if releases != self.record.past.releases {
            self.record.past.releases = releases;
            self.generations.note_unwritten();
        }
    }

    pub(crate) const fn resumes_pipelining(&self) -> bool {
        self.record.past.resumes_pipelining
    }

    /// Whether a directory in doubt may found a set, by its own past and by what its members have stated [V7-54].
    pub(crate) fn founding(&mut self, core: &impl Consensus, actions: &mut Vec<Action>) -> Founding {
        let stated = self.machine.founding();
        if !self.record.past.has_met_history
            && (stated == Founding::ListsDiffer || self.machine.has_met_history())
        {
            self.record.past.has_met_history = true;
            self.generations.note_unwritten();
            actions.push(self.announce(core));
        }
        let past = &self.record.past;
        match stated {
            Founding::ListsDiffer => stated,
            _ if past.voted_in >= self.configuration.number.max(1) => Founding::Over,
            // Another founder may have begun before it could meet that history. With entries in the log, all must answer anyway.
            Founding::Open | Founding::From(_)
                if past.has_met_history && core.reached().0.ballot == Ballot::EMPTY =>
            {
                Founding::ByAll
            }
            _ => stated,
        }
    }

    /// The configuration and the history, as they are now.
    pub(crate) fn statement(&self, core: &impl Consensus, history: &History) -> Statement {
        let (mut statement, past) = (Statement::default(), &self.record.past);
        statement.incarnation = self.machine.announcement().incarnation;
        statement.configuration = self.configuration.number;
        statement.has_majority = core.is_primary() || core.role() == Role::Secondary;
        (statement.voted_in, statement.is_founder) = (past.voted_in, past.is_founder(core.reached().0));
        statement.has_met_history = past.has_met_history;
        if core.version().has_configuration() {
            statement.list = ListHash::of(&self.configuration.members);
        }
        if self.differs().is_none() {
            statement.history = history.stated(self.files.current_checkpoint());
        }
        statement
    }

    /// The header of a message that says nothing about votes.
    pub(crate) fn header(&self, core: &impl Consensus) -> Header {
        Header::new(core.version(), self.record.identity.member, Decree::ZERO, 0, Ballot::EMPTY)
    }

    fn write_first(&mut self) {
        self.publish();
        self.is_urgent = true;
    }

    fn publish(&mut self) {
        let checkpoints = self.files.current_checkpoint().into_iter().chain(self.saving);
        self.record.past.history = self.history.lock().to_store(checkpoints);
        self.record.past.has_lost_identity &= self.record.identity.claim.settled.is_none();
        self.generations.write_into(&mut self.record);
        self.files.set_identity(self.record.clone());
    }

    /// The file gets the hash of the history up to this decree before the checkpoint is published.
    pub(crate) fn prepare_save(&mut self, decree: Decree) {
        let is_unwritten = self.generations.is_unwritten(false);
        self.saving = Some(decree);
        self.publish();
        is_unwritten.then(|| self.generations.note_unwritten());
    }

    /// Records and announces what a turn of the engine has changed. That precedes all votes of the turn.
    pub(crate) fn follow(&mut self, core: &impl Consensus, is_due: bool, actions: &mut Vec<Action>) {
        is_due.then(|| self.remember_releases());
        let ((newest, number), has_other_standing) = (core.reached(), self.generations.follow(core));
        let (is_sound, past) = (!core.must_relearn(), &mut self.record.past);
        let has_founded = has_other_standing && is_sound && core.has_founded();
        has_founded.then(|| past.found(newest));
        // A wrong list is not recorded, because the others refuse it.
        let works = has_founded || matches!(core.role(), Role::Preparing | Role::Secondary | Role::Primary);
        let has_voted = is_sound
            && number == self.configuration.number
            && past.note_vote(newest, &self.configuration, works);
        let ballot =
            (!core.is_pipelining()).then(|| core.promised().id.max(past.highest_ballot.unwrap_or(0)));
        let now = (
            ballot,
            past.is_cleaned && !is_sound,
            self.founds_with_pipelining && (past.resumes_pipelining || ballot.is_none()),
        );
        let has_other_past = now != (past.highest_ballot, past.is_cleaned, past.resumes_pipelining);
        (past.highest_ballot, past.is_cleaned, past.resumes_pipelining) = now;
        let has_generation = self.generations.own() != self.record.generation;

        let now = (core.is_primary(), self.files.current_checkpoint());
        let checkpoint = now.1.filter(|_| now.1 != self.announced.1 || is_due);
        let copy = checkpoint.filter(|decree| *decree > self.history.lock().last());
        copy.into_iter().for_each(|decree| *self.history.lock() = History::resume(decree, &self.copying));
        let is_stored = |decree| self.record.past.history.iter().any(|(at, _)| *at == decree);
        if has_founded || has_other_past || has_generation || copy.is_some() {
            self.write_first();
        } else if has_voted || checkpoint.is_some_and(|decree| !is_stored(decree)) {
            self.generations.note_unwritten();
        }
        if is_due || has_other_standing || has_voted || now != self.announced {
            actions.push(self.announce(core));
        }
        actions.extend(has_generation.then(|| self.ask(core)));
    }

    /// The engine works in this configuration from here on.
    pub(crate) fn enter(
        &mut self,
        core: &impl Consensus,
        configuration: &Configuration,
        actions: &mut Vec<Action>,
    ) {
        let (nodes, own) = (&configuration.members.nodes, self.record.identity.member);
        self.configuration = configuration.clone();
        self.machine.enter(configuration);
        self.generations.enter(nodes.iter().map(|node| node.id).filter(|member| *member != own).collect());
        // That closes or opens the way back to legacy, before the first vote in this configuration.
        let has_non_voting = nodes.iter().any(|node| !node.is_voting());
        if std::mem::replace(&mut self.record.has_non_voting, has_non_voting) != has_non_voting {
            self.write_first();
        }
        self.follow(core, true, actions);
    }

    /// The replica has stopped for a difference in these decrees, in this run or an earlier one.
    pub(crate) fn differs(&self) -> Option<(Subject, (Decree, Decree))> {
        Some((self.record.differs_in, self.record.differs?))
    }

    pub(crate) fn note_difference(&mut self, difference: Option<(Subject, (Decree, Decree))>) {
        let (subject, decrees) = difference.unzip();
        (self.record.differs_in, self.record.differs) = (subject.unwrap_or(Subject::Requests), decrees);
        self.write_first();
    }

    /// The next step of the agreement, or a write for the other members.
    pub(crate) fn step(
        &mut self,
        now: Instant,
        core: &impl Consensus,
        environment: &dyn Environment,
    ) -> Option<Action> {
        if self.writing.is_some() {
            return None;
        }
        let claim = match self.machine.step(now, view(core)) {
            Some(Step::Ask) => return Some(self.ask(core)),
            Some(Step::Store(claim)) => Some(claim),
            None if now >= self.retry_at && self.generations.is_unwritten(now >= self.progress_at) => None,
            None => return None,
        };
        if let Some(claim) = claim {
            let settled_at = claim.settled.map_or(0, |_| environment.date().as_secs());
            self.record.identity = self.record.identity.claiming(claim, settled_at);
        }
        (self.writing, self.progress_at) = (Some(Write { claim }), now + WRITE_INTERVAL);
        self.publish();
        Some(Action::StoreIdentity)
    }

    fn ask(&self, core: &impl Consensus) -> Action {
        let (status, own) = (core.status(), self.record.identity.member);
        let accepted = status.accepted;
        let header = Header::new(status.version, own, accepted.decree, status.configuration, accepted.ballot);
        Action::Send(Destination::AllPeers, Message::StatusQuery(header))
    }

    /// Handles the end of a write beside the loop.
    pub(crate) fn stored(&mut self, now: Instant, is_durable: bool) {
        let claim = self.writing.take().and_then(|write| write.claim);
        if !is_durable {
            self.retry_at = now + RETRY;
            self.generations.note_unwritten();
            return claim.into_iter().for_each(|_| self.machine.not_stored(now));
        }
        let Some(claim) = claim else { return };
        if let Some(set) = claim.settled.filter(|_| self.machine.settled().is_none()) {
            tracing::info!(%set, "the identity of the replica set is settled");
        }
        self.machine.stored(now, claim);
    }

    /// Gives the network the current identity and statement.
    pub(crate) fn announce(&mut self, core: &impl Consensus) -> Action {
        self.announced = (core.is_primary(), self.files.current_checkpoint());
        let statement = self.statement(core, &self.history.lock());
        self.machine.set_standing(self.generations.standing());
        self.machine.set_statement(statement);
        let greeting = Header { configuration: 1, ..self.header(core) };
        Action::Announce(Box::new((*self.machine.announcement(), Message::StatusQuery(greeting))))
    }
}
