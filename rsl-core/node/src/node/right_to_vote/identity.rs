//! Maintains the identity file of a running replica, and announces its contents to the other members [V7-25].
//!
//! The file says which member and which set own the directory, and what the member must remember across
//! restarts, such as the last configuration in which it has voted. `record` is the file's contents in memory.
//! A change reaches the disk in one of two ways: *urgently*, before the next message or log record, or in the
//! background. `updates.rs` has the changes that follow from the engine's progress.
//!
//! To *found* a set is to start it for the first time, and its first members are the *founders*. A set's
//! identity is *settled* once the members have agreed on it. `must_relearn` means that the directory is new
//! or may have lost data, so that the member does not vote yet.

mod invariants;
mod updates;

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::generations::Generations;
use crate::engine::{Destination, Engine, Founding, Origin, Role, SetIdentity, Step, View, Wait};
use crate::files::Files;
use crate::format::{DirectoryRecord, Past, Subject};
use crate::node::{Action, Environment, NodeSettings};
use crate::shared::NodeState;
use crate::start::Started;
use crate::state_check::History;
use crate::types::{Ballot, Configuration, Decree, Instant, MemberId, SetClaim, SetId};
use crate::wire::{Announcement, Header, ListHash, Message, Reminder, Statement, Supplement};

/// The minimum interval between writes of the other members' progress to the identity file. A stale value is
/// still a valid lower bound.
const WRITE_INTERVAL: Duration = Duration::from_secs(60);
/// The pause after a write that has failed.
const WRITE_RETRY_DELAY: Duration = Duration::from_secs(1);

/// For this many election delays after startup, a replica without a set identity accepts invitations only
/// from the members in its own list, unless all of them have already replied.
const ELECTION_DELAYS_FOR_LIST: u32 = 5;

/// A write of the identity file that is running in the background.
#[derive(Clone, Copy, Debug)]
struct BackgroundWrite {
    /// The `SetClaim` that is being written, which holds this member's state in the agreement on the set's
    /// identity. The agreement continues once the write is durable.
    claim: Option<SetClaim>,
}

/// The facts whose change makes the replica announce itself again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Announced {
    is_primary: bool,
    checkpoint: Option<Decree>,
}

/// The identity of a running replica.
#[derive(Debug)]
pub(crate) struct IdentityState {
    /// The state machine that agrees on the set's identity, and checks the senders of messages.
    pub(crate) machine: SetIdentity,
    pub(crate) generations: Generations,
    /// The latest contents of the identity file.
    record: DirectoryRecord,
    files: Arc<Files>,
    history: Arc<Mutex<History>>,
    /// The configuration in which the engine works.
    configuration: Configuration,
    announced: Announced,
    /// The decree of the last checkpoint that the engine asked to save.
    saving_checkpoint: Option<Decree>,
    /// The checkpoint that last triggered a write of the identity file. Used only while the set's identity is
    /// provisional, which means that the set may still return to the legacy library [V7-48].
    provisional_checkpoint: Option<Decree>,
    /// The history hashes for the checkpoint that is being copied, as a peer has reported them.
    pub(crate) copied_checkpoint_hashes: Vec<(Decree, u64)>,
    writing: Option<BackgroundWrite>,
    /// True if the identity file must be written before the next message is sent or the next log record is
    /// written.
    pub(crate) is_urgent: bool,
    /// The setting `found_with_pipelining`.
    founds_with_pipelining: bool,
    /// Until this time, the replica waits for the listed members to report the identity of their set.
    pub(crate) asks_list_until: Instant,
    /// The earliest time at which the peers' log positions are persisted again.
    next_progress_write_at: Instant,
    /// The earliest time at which a failed write is retried.
    retry_at: Instant,
}

/// The facts about the engine that `SetIdentity` needs.
pub(crate) fn view(core: &Engine) -> View {
    View { role: core.role(), promised: core.promised() }
}

/// Whether the log has no entry that any primary has proposed.
fn has_no_ballot(core: &Engine) -> bool {
    let (newest, _) = core.reached();
    newest.ballot == Ballot::EMPTY
}

impl IdentityState {
    pub(crate) fn new<J>(
        mut record: DirectoryRecord,
        core: &Engine,
        state: &NodeState,
        Started { files, recovered, .. }: &Started<J>,
        settings: &NodeSettings,
        random: &mut dyn FnMut() -> u64,
        now: Instant,
    ) -> IdentityState {
        let checkpoint = recovered.checkpoint.map(|info| info.decree);
        let (newest, _) = core.reached();
        // A directory that an operator has prepared, such as a restored backup, makes this member a founder.
        let is_prepared = record.note_prepared(newest, &recovered.voting_configuration, checkpoint);
        let mut generations = Generations::new(&record, core);
        if is_prepared {
            generations.note_unwritten();
        }

        let file = record.identity;
        let incarnation = random();
        let mut announcement =
            Announcement::new(incarnation, file.directory, file.ip, file.rsl_port, file.learn_port);
        announcement.claim = file.claim;
        if settings.engine.is_witness {
            announcement.features |= Announcement::WITNESS;
        }
        announcement.max_vote_len =
            u32::try_from(settings.engine.max_vote_len).ok().and_then(NonZeroU32::new);

        files.set_identity(record.clone());
        IdentityState {
            machine: SetIdentity::new(file.member, announcement, random())
                .with_limits(settings.engine.limits),
            generations,
            record,
            files: Arc::clone(files),
            history: Arc::clone(&state.history),
            configuration: recovered.voting_configuration.clone(),
            announced: Announced::default(),
            saving_checkpoint: None,
            provisional_checkpoint: None,
            copied_checkpoint_hashes: Vec::new(),
            writing: None,
            is_urgent: false,
            founds_with_pipelining: settings.found_with_pipelining,
            asks_list_until: now + ELECTION_DELAYS_FOR_LIST * settings.engine.election_delay,
            next_progress_write_at: now + WRITE_INTERVAL,
            retry_at: now,
        }
    }

    /// Returns the deadline for the next call of [`step`](Self::step).
    pub(crate) fn deadline(&self, core: &Engine) -> Option<Instant> {
        if self.writing.is_none() { self.machine.deadline(view(core)) } else { None }
    }

    /// Whether the directory belongs to no set yet: it is empty, or has lost its identity [V7-45].
    pub(crate) fn belongs_to_no_set(&self, core: &Engine) -> bool {
        if self.machine.settled().is_some() {
            return false;
        }
        let is_empty = || has_no_ballot(core) && core.accepted() == Decree::ZERO;
        // A member that has never voted counts as new even if its log has entries. It received those entries
        // from a replica that had no set identity.
        let is_new = || self.record.past.voted_in == 0 || is_empty();
        self.record.past.has_lost_identity || (core.must_relearn() && is_new())
    }

    /// Returns true if the member list given at startup differs from the list recorded for `configuration`.
    /// The replica then does not participate in that configuration, and uses the given list only to discover
    /// a later configuration [V7-54].
    pub(crate) fn has_other_list_for(&self, configuration: u32) -> bool {
        self.files.has_other_list && configuration <= 1
    }

    /// Explains to the operator why the replica waits: its list of members is not the recorded list [V7-54],
    /// or it has not yet adopted the set identity that another member has reported [V7-45].
    pub(crate) fn awaited(&self, core: &Engine) -> Option<String> {
        let (_, configuration) = core.reached();
        if self.has_other_list_for(configuration) {
            return Some(
                "this directory has voted with members that the given list lacks, or has with another right to vote. It waits for a \
                 member that knows of a change of the members; if there was none, start it with its earlier list \
                 (see docs/RECOVERY.md#the-lists-of-members-differ)"
                    .to_owned(),
            );
        }
        let (member, _reported_set) = self.machine.doubts()?;
        // In these cases, the replica waits for something other than the identity.
        if core.role() == Role::Inactive || core.waits_for() == Some(Wait::OtherMembers) {
            return None;
        }
        Some(format!(
            "its directory has no identity, and takes that of member {member} only when more than half of the other members have it \
             (see docs/RECOVERY.md#a-replica-waits-for-its-identity; as a last resort, `rsl vouch DIR` lets it take that identity)"
        ))
    }

    /// Adopts the set identity that another member has reported, without waiting for a majority, because an
    /// operator has vouched.
    pub(crate) fn vouch(&mut self, now: Instant, core: &Engine, actions: &mut Vec<Action>) {
        if let Some((_, set)) = self.machine.doubts() {
            self.adopt(now, set, core, actions);
        }
        self.record.past.has_lost_identity = false;
    }

    /// Makes the member directory a part of `set`. The identity file is written before the first log record.
    pub(crate) fn adopt(&mut self, now: Instant, set: SetId, core: &Engine, actions: &mut Vec<Action>) {
        self.machine.adopt(now, set);
        self.record.identity.claim = self.machine.announcement().claim;
        tracing::info!(%set, "this directory joins the replica set");
        self.write_urgently();
        actions.push(self.announce(core));
    }

    /// Returns whether this member may switch to the sender's set. That is allowed only after a script has
    /// deleted this member's logs and checkpoints [V7-55].
    pub(crate) fn may_leave_for(&self, from: &Origin, message: &Message) -> bool {
        self.record.past.is_cleaned && self.writing.is_none() && self.machine.is_source(from, message)
    }

    /// Whether the set's identity is provisional, because the set has had legacy members and may have them
    /// again [V7-48].
    pub(crate) const fn is_provisional(&self) -> bool {
        self.record.is_provisional
    }

    /// Returns whether this member should replace its provisional set identity with `set`.
    ///
    /// A set may choose a new identity when its members return to the legacy library and are then swapped
    /// again. But an unrelated set that was restored from legacy directories also has a provisional identity.
    /// To tell the two cases apart, the sender must prove that it has the same history [V7-48].
    pub(crate) fn yields_to(&self, set: SetId, reminder: &Reminder, committed: Decree) -> bool {
        let agrees = |stated: Statement| {
            let history = self.history.lock();
            history.last() >= committed && history.is_confirmed_by(&stated.history)
        };
        let may_switch = self.record.is_provisional && self.writing.is_none() && self.differs().is_none();
        let is_for_this_process = reminder.incarnation == self.machine.announcement().incarnation;
        if !may_switch || !is_for_this_process {
            return false;
        }
        let has_same_history =
            reminder.continues_history == Some(true) && reminder.statement.is_some_and(agrees);
        has_same_history && self.machine.is_outvoted_by(set)
    }

    /// Makes this member leave its former set and join `set`.
    pub(crate) fn leave_for(&mut self, now: Instant, set: SetId, core: &Engine, actions: &mut Vec<Action>) {
        let is_provisional = self.record.is_provisional;
        // Begin a new record. The past, the history and the peers' generations belong to the former set.
        self.record = DirectoryRecord::from(self.record.identity);
        self.record.is_provisional = is_provisional;
        self.generations = Generations::new(&self.record, core);
        self.machine.leave();
        self.enter(core, &self.configuration.clone(), actions);
        self.adopt(now, set, core, actions);
    }

    /// Returns the features that `member` last announced. They are persisted, so they stay known while the
    /// member is down, and after this replica restarts [V7-103].
    pub(crate) fn features_of(&self, member: MemberId) -> Option<u64> {
        if member == self.record.identity.member {
            return Some(self.machine.announcement().features);
        }
        let heard =
            self.machine.features().find(|(known, _)| *known == member).and_then(|(_, features)| features);
        heard.or_else(|| self.record.past.features_of(member))
    }

    /// Stores the features of the other members in the record.
    fn remember_releases(&mut self) {
        // Take the members from the configuration, because `self.machine` does not know them until the first
        // iteration of the event loop has ended.
        let members = self.configuration.members.nodes.iter().map(|node| node.id);
        let others = members.filter(|member| *member != self.record.identity.member);
        let releases =
            Past::releases_of(others.filter_map(|member| Some((member, self.features_of(member)?))));
        if releases != self.record.past.releases {
            self.record.past.releases = releases;
            self.write_in_background();
        }
    }

    pub(crate) const fn resumes_pipelining(&self) -> bool {
        self.record.past.resumes_pipelining
    }

    /// Records which founders this member or its peers have seen running. The record is kept until this
    /// member first votes.
    ///
    /// Those founders may have committed entries while this member was cut off. If one of them later loses
    /// its directory, the record shows that this founder has run before [V7-54].
    pub(crate) fn note_founders(&mut self, core: &Engine, actions: &mut Vec<Action>) {
        let is_founding = self.record.past.voted_in == 0 && self.configuration.number == 1;
        let founders = if is_founding {
            let (heard_since_start, met_by_peers) = self.machine.founders_met();
            self.recorded_founders() | heard_since_start | met_by_peers
        } else {
            0
        };
        // The bits are stored with the hash of the list that they refer to.
        let list_hash = if founders == 0 { 0 } else { ListHash::of(&self.configuration.members).sum() };
        let met = (list_hash, founders);
        if self.record.met != met {
            self.record.met = met;
            self.write_in_background();
            actions.push(self.announce(core));
        }
    }

    /// Returns a bit set of the founders that were seen running. Returns 0 if the stored bit set belongs to a
    /// different member list.
    fn recorded_founders(&self) -> u64 {
        let (list_hash, founders) = self.record.met;
        if founders == 0 {
            return 0;
        }
        let is_same_list = list_hash == ListHash::of(&self.configuration.members).sum();
        if is_same_list { founders } else { 0 }
    }

    /// Decides whether this member may found a set although its log may be incomplete. The decision depends
    /// on what the identity file records about the member's past, and on what the other listed members
    /// report [V7-54].
    pub(crate) fn founding(&mut self, core: &Engine, actions: &mut Vec<Action>) -> Founding {
        let reported = self.machine.founding();
        // Remember any sign that the set has run before, because the member that shows it may go silent.
        let meets_history = reported == Founding::ListsDiffer || self.machine.has_met_history();
        if meets_history && !self.record.past.has_met_history {
            self.record.past.has_met_history = true;
            self.write_in_background();
            actions.push(self.announce(core));
        }

        let past = &self.record.past;
        if reported == Founding::ListsDiffer || self.has_other_list_for(self.configuration.number) {
            return Founding::ListsDiffer;
        }
        // `voted_in` is 0 if the member has never voted, which must not count for configuration 0.
        let has_voted_in_configuration = past.voted_in >= self.configuration.number.max(1);
        if has_voted_in_configuration {
            return Founding::Over;
        }
        // Founding needs replies from all members if the set may have a history that another founder has not
        // seen. If the local log has entries, all replies are required anyway.
        let (heard_since_start, _) = self.machine.founders_met();
        let silent_founders = self.recorded_founders() & !heard_since_start;
        let may_have_history = past.has_met_history || silent_founders != 0;
        // A restore with logs leaves no mark of a founder. But only a new set has an identity before
        // its members have met a history.
        let has_unused_identity =
            self.machine.settled().is_some() && past.voted_in == 0 && !past.has_met_history;
        let is_restored = past.is_founder(core.reached().0) || has_unused_identity;
        match reported {
            Founding::Open | Founding::From(_) if may_have_history && has_no_ballot(core) => Founding::ByAll,
            Founding::Open if is_restored => Founding::From(self.record.identity.member),
            _ => reported,
        }
    }

    /// Builds the `Statement` that describes this replica's configuration and history to other members.
    pub(crate) fn statement(&self, core: &Engine, history: &History) -> Statement {
        let mut statement = Statement::default();
        let past = &self.record.past;
        statement.incarnation = self.machine.announcement().incarnation;
        statement.configuration = self.configuration.number;
        statement.has_majority = core.is_primary() || core.role() == Role::Secondary;
        statement.voted_in = past.voted_in;
        let (newest, _) = core.reached();
        statement.is_founder = past.is_founder(newest);
        statement.has_met_history = past.has_met_history;
        if core.version().has_configuration() {
            statement.list = ListHash::of(&self.configuration.members);
        }
        if self.differs().is_none() {
            statement.history = history.stated(self.files.current_checkpoint());
        }
        statement
    }

    /// Returns a message header with this member's id, and with an empty decree and ballot.
    pub(crate) fn header(&self, core: &Engine) -> Header {
        Header::new(core.version(), self.record.identity.member, Decree::ZERO, 0, Ballot::EMPTY)
    }

    /// Has the identity file written before the next message or log record.
    fn write_urgently(&mut self) {
        self.stage_record();
        self.is_urgent = true;
    }

    /// Has the identity file written by a later [`step`](Self::step). `Generations` keeps that flag for the
    /// whole file.
    const fn write_in_background(&mut self) {
        self.generations.note_unwritten();
    }

    /// Brings the record up to date, and hands it to `Files` for the next write. Does no I/O.
    fn stage_record(&mut self) {
        let checkpoints = self.files.current_checkpoint().into_iter().chain(self.saving_checkpoint);
        self.record.past.history = self.history.lock().to_store(checkpoints);
        if self.record.identity.claim.settled.is_some() {
            self.record.past.has_lost_identity = false;
        }
        self.generations.write_into(&mut self.record);
        self.files.set_identity(self.record.clone());
    }

    /// Adds the hash of the history up to this decree to the identity file, which is written before the
    /// checkpoint is published.
    pub(crate) fn prepare_save(&mut self, decree: Decree) {
        let is_unwritten = self.generations.is_unwritten();
        self.saving_checkpoint = Some(decree);
        self.stage_record();
        // `stage_record` has cleared the mark, but the save may fail before it writes the file.
        if is_unwritten {
            self.write_in_background();
        }
    }

    /// Records that the engine has entered this configuration.
    pub(crate) fn enter(&mut self, core: &Engine, configuration: &Configuration, actions: &mut Vec<Action>) {
        let nodes = &configuration.members.nodes;
        let own = self.record.identity.member;
        self.configuration = configuration.clone();
        self.machine.enter(configuration);
        self.generations
            .set_peers(nodes.iter().map(|node| node.id).filter(|member| *member != own).collect());
        // Non-voting members rule out a return to the legacy library. Persist that in the identity file
        // before the configuration's first entry.
        let has_non_voting = nodes.iter().any(|node| !node.is_voting());
        if self.record.has_non_voting != has_non_voting {
            self.record.has_non_voting = has_non_voting;
            self.write_urgently();
        }
        let includes_periodic_work = true;
        self.update(core, includes_periodic_work, actions);
    }

    /// If the replica has stopped because it diverged, returns what differed and in which range of decrees.
    /// The result survives a restart.
    pub(crate) fn differs(&self) -> Option<(Subject, (Decree, Decree))> {
        Some((self.record.differs_in, self.record.differs?))
    }

    /// Records that the replica has diverged, or with `None` that it is repaired.
    pub(crate) fn note_difference(&mut self, difference: Option<(Subject, (Decree, Decree))>) {
        let (subject, decrees) = difference.unzip();
        self.record.differs_in = subject.unwrap_or(Subject::Requests);
        self.record.differs = decrees;
        self.write_urgently();
    }

    /// Returns the next action, if any. The action either advances the agreement on the set's identity, or
    /// persists new information about the peers.
    pub(crate) fn step(
        &mut self,
        now: Instant,
        core: &Engine,
        environment: &dyn Environment,
    ) -> Option<Action> {
        if self.writing.is_some() {
            return None;
        }
        let is_progress_due = self.generations.has_unwritten_progress() && now >= self.next_progress_write_at;
        let needs_write = self.generations.is_unwritten() || is_progress_due;
        let claim = match self.machine.step(now, view(core)) {
            // The agreement needs the peers' claims, or a durable claim of this member.
            Some(Step::Ask) => return Some(self.query_peers(core)),
            Some(Step::Store(claim)) => Some(claim),
            None => None,
        };
        let is_write_due = claim.is_some() || (needs_write && now >= self.retry_at);
        if !is_write_due {
            return None;
        }
        if let Some(claim) = claim {
            let settled_at = if claim.settled.is_some() { environment.date().as_secs() } else { 0 };
            self.record.identity = self.record.identity.claiming(claim, settled_at);
        }
        self.writing = Some(BackgroundWrite { claim });
        self.next_progress_write_at = now + WRITE_INTERVAL;
        self.stage_record();
        Some(Action::StoreIdentity)
    }

    /// Sends a status query to all peers, because the query and its answers carry the announcements.
    fn query_peers(&self, core: &Engine) -> Action {
        let status = core.status();
        let own = self.record.identity.member;
        let accepted = status.accepted;
        let header = Header::new(status.version, own, accepted.decree, status.configuration, accepted.ballot);
        Action::Send(Destination::AllPeers, Message::StatusQuery(header))
    }

    /// Handles the end of a background write of the identity file.
    pub(crate) fn stored(&mut self, now: Instant, is_durable: bool) {
        let claim = self.writing.take().and_then(|write| write.claim);
        if !is_durable {
            self.retry_at = now + WRITE_RETRY_DELAY;
            self.write_in_background();
            if claim.is_some() {
                self.machine.not_stored(now);
            }
            return;
        }
        let Some(claim) = claim else { return };
        if let Some(set) = claim.settled
            && self.machine.settled().is_none()
        {
            tracing::info!(%set, "the identity of the replica set is settled");
        }
        self.machine.stored(now, claim);
    }

    fn facts_to_announce(&self, core: &Engine) -> Announced {
        Announced { is_primary: core.is_primary(), checkpoint: self.files.current_checkpoint() }
    }

    /// Returns the action that announces this replica's current identity, configuration and history to its
    /// peers.
    pub(crate) fn announce(&mut self, core: &Engine) -> Action {
        self.announced = self.facts_to_announce(core);
        let statement = self.statement(core, &self.history.lock());
        self.machine.set_voting_status(self.generations.voting_status());
        self.machine.set_statement(statement);
        let mut supplement = Supplement::default();
        supplement.began_with = self.generations.began_with();
        supplement.met = self.recorded_founders();
        self.machine.set_supplement(supplement);

        // The driver begins each new connection with this query, which carries the announcement.
        let greeting = Header { configuration: 1, ..self.header(core) };
        Action::Announce(Box::new((*self.machine.announcement(), Message::StatusQuery(greeting))))
    }
}
