//! The parts of a member that the legacy library lacks, and the order in which they run in each turn of the
//! event loop.
//!
//! `Member` surrounds the consensus engine, `cx.core`. Its parts check the senders of messages, keep the
//! identity file, compare the members' histories and states, and change the members. In each turn, the node
//! calls `take` for each event, then `begin_turn` and `before_engine`, runs the engine, calls `end_turn`, and
//! finally calls `review` for each of the engine's effects. The parts talk to the engine through `cx.events`.
//! An event that is inserted at index 0 takes effect before the messages of the same turn.

use std::hint::cold_path;
use std::mem;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;

use super::context::{Context, Turn};
use super::dispatcher::checkpoint_in;
use super::file_watch::FileWatch;
use super::membership::Wishes;
use super::peers::{AnnouncedSettings, Founding, Inviters, Links, Peers, PipeliningSwitch};
use super::readiness::Trouble;
use super::right_to_vote::{IdentityState, Refusals, Summaries, check_given_list};
use super::service::Service;
use super::{Action, NodeEvent, Order, ServiceStatus, readiness};
use crate::engine::{
    Answer, Apply, Destination, Effect, Event, FetchKind, PeerLink, Question, Role, SaveOutcome, StopReason,
};
use crate::files::{CheckpointNeed, Schedule};
use crate::format::{DirectoryRecord, Repair, Subject};
use crate::start::Started;
use crate::types::{Configuration, Decree, Instant};
use crate::wire::admin::{Findings, Wanted};
use crate::wire::{Kind, Message, Release};

/// The minimum interval between the status queries that confirm consistent reads. It applies while legacy
/// members are connected, because they log every query.
const LEGACY_READ_INTERVAL: Duration = Duration::from_millis(100);
/// A replica that has lost its identity file may not become primary for this long after startup, so that it
/// can first hear from its set.
const LOST_IDENTITY_DELAY: Duration = Duration::from_secs(1);
/// The periodic checks wait this long for a message or a timer of the engine. With that, the heartbeats of a
/// ported service need no wake-up between them.
const MAX_CHECK_DELAY: Duration = Duration::from_millis(1250);
/// The feature bits of a member that runs the legacy library: it announces none.
const LEGACY_FEATURES: u64 = 0;
/// The answers to `CanBecomePrimary`. A consent carries the primary's cookie, which is empty here.
const MAY_LEAD: Answer = Answer::MayLead(Some(Bytes::new()));
const MAY_NOT_LEAD: Answer = Answer::MayLead(None);

#[derive(Debug)]
pub(crate) struct Member {
    pub(super) identity: IdentityState,
    pub(super) refusals: Refusals,
    pub(super) summaries: Summaries,
    pub(super) links: Links,
    pub(super) announced: AnnouncedSettings,
    /// The replicas that have invited this one into their set. They can supply a state.
    pub(super) inviters: Inviters,
    pub(super) service: Service,
    /// The changes of the members that operators have requested.
    pub(super) wishes: Wishes,
    pipelining: PipeliningSwitch,
    founding: Founding,
    file_watch: FileWatch,
    /// When the files are next checked for damage.
    scrub: Option<Schedule>,
    /// If set, the replica restarts for this reason at the end of the current iteration of the event loop.
    restart: Option<StopReason>,
    /// Whether legacy peers are connected, as last reported to the engine.
    has_legacy_peers: bool,
    /// Whether a primary must hold back requests until a majority knows the set's identity, as last reported
    /// to the engine with `Event::AwaitsIdentity`.
    awaits_identity: bool,
}

/// Builds the `Peers` view of a member. This is a macro because a method would borrow the whole member, and
/// the caller needs to borrow another field mutably.
macro_rules! peers {
    ($member:expr) => {
        Peers { identity: &$member.identity, links: &$member.links, summaries: &$member.summaries }
    };
}

impl Member {
    pub(super) fn new<J>(
        record: DirectoryRecord,
        cx: &mut Context,
        started: &Started<J>,
        random: &mut dyn FnMut() -> u64,
        now: Instant,
        actions: &mut Vec<Action>,
    ) -> Member {
        let mut identity =
            IdentityState::new(record, &cx.core, &cx.state, started, &cx.settings, random, now);
        let copies_state = matches!(cx.state.service.repairs.lock().pending, Some(Repair::TakeState(_)));
        // Copying another member's state repairs every kind of divergence, except different log entries.
        if copies_state && identity.differs().is_some_and(|(subject, _)| subject != Subject::Requests) {
            let no_difference = None;
            identity.note_difference(no_difference);
        }

        // A replica that already abstains from elections keeps its own deadline.
        let may_lead_at_once = cx.abstains_until == now;
        // A directory with a complete log belongs to no set only if it has lost its identity file.
        let has_lost_identity = identity.belongs_to_no_set(&cx.core) && !cx.core.must_relearn();
        if has_lost_identity && may_lead_at_once {
            cx.abstains_until = now + LOST_IDENTITY_DELAY;
        }

        // A replica that has stopped because it diverged stays stopped after a restart.
        let has_diverged = identity.differs().is_some();
        cx.state.differs.store(has_diverged, Ordering::Relaxed);
        if has_diverged {
            cx.events.push(Event::Differs);
        }
        actions.push(identity.announce(&cx.core));
        if started.is_vouched {
            FileWatch::take_vouch(cx);
        }
        FileWatch::take_founding_signs(cx, started.founding_signs.clone());
        let own = cx.settings.engine.member;
        let incarnation = identity.machine.announcement().incarnation;
        Member {
            identity,
            refusals: Refusals::default(),
            summaries: Summaries::default(),
            links: Links::new(cx.settings.engine.election_delay),
            announced: AnnouncedSettings::default(),
            inviters: Inviters::default(),
            service: Service::new(started),
            wishes: Wishes::new(own, &started.recovered.voting_configuration, incarnation, now),
            pipelining: PipeliningSwitch::new(&cx.settings),
            founding: Founding::default(),
            file_watch: FileWatch::default(),
            scrub: cx.settings.scrub_interval.map(|interval| Schedule::new(interval, now)),
            restart: None,
            has_legacy_peers: false,
            awaits_identity: false,
        }
    }

    /// Tells the engine about current conditions, such as whether it may pipeline. These events are queued
    /// ahead of all others, so that they apply to the whole iteration of the event loop.
    fn add_conditions(&mut self, cx: &mut Context, turn: Turn<'_>, actions: &mut Vec<Action>) {
        let Turn { now, environment, .. } = turn;
        self.update_right_to_vote(cx, now, actions);

        let identity = &self.identity;
        if let Some(may_pipeline) = self.pipelining.may_begin(now, &cx.core, identity, environment) {
            cx.events.insert(0, Event::MayPipeline(may_pipeline));
        }

        let awaits_identity = identity.machine.is_awaited();
        if self.awaits_identity != awaits_identity {
            self.awaits_identity = awaits_identity;
            cx.events.insert(0, Event::AwaitsIdentity(awaits_identity));
        }

        self.watch_legacy_peers(cx, now, environment.has_legacy_peers());

        if turn.is_periodic {
            self.announced.apply(cx, peers!(self), now);
            if self.announced.needs_readiness() {
                let is_ready = readiness::unready(cx, self.trouble(cx), now).is_none();
                self.announced.set_ready(cx, is_ready);
            }
        }
    }

    /// Reports a legacy member that pipelining shuts out, and slows the confirmation of reads while legacy
    /// peers are connected.
    fn watch_legacy_peers(&mut self, cx: &mut Context, now: Instant, has_legacy_peers: bool) {
        let identity = &self.identity;
        // A silent connection does not prove that a member runs the legacy library, because the operating
        // system also accepts connections for a frozen process. Only the member's messages count.
        let has_heard_legacy =
            || identity.machine.features().any(|(_, features)| features == Some(LEGACY_FEATURES));
        let excludes_legacy_member = has_legacy_peers && cx.core.is_pipelining() && has_heard_legacy();
        cx.reports.check_legacy_members(now, excludes_legacy_member);
        if self.has_legacy_peers != has_legacy_peers {
            self.has_legacy_peers = has_legacy_peers;
            let interval = if has_legacy_peers { LEGACY_READ_INTERVAL } else { Duration::ZERO };
            cx.events.insert(0, Event::ReadInterval(interval));
        }
    }

    /// Updates which set this directory belongs to, and whether it may found one.
    fn update_right_to_vote(&mut self, cx: &mut Context, now: Instant, actions: &mut Vec<Action>) {
        let identity = &mut self.identity;
        if cx.metadata.is_vouched {
            identity.vouch(now, &cx.core, actions);
            *cx.state.set_identity.lock() = identity.machine.settled();
        }
        identity.machine.set_adrift(identity.belongs_to_no_set(&cx.core));
        identity.note_founders(&cx.core, actions);
        if cx.core.must_relearn() {
            cx.events.insert(0, Event::Founding(identity.founding(&cx.core, actions)));
        }
    }

    /// Advances the membership changes that operators have requested (the *wishes*).
    fn watch_wishes(&mut self, cx: &mut Context, turn: Turn<'_>, actions: &mut Vec<Action>) {
        if turn.is_periodic || self.wishes.deadline().is_some_and(|at| at <= turn.now) {
            cold_path();
            let is_ready = readiness::unready(cx, self.trouble(cx), turn.now).is_none();
            let was_checkpoint_needed = self.wishes.needs_checkpoint();
            self.wishes.watch(cx, peers!(self), turn.now, is_ready, actions);
            // A `Summary` asks the secondaries for the checkpoint, so send one at once.
            if self.wishes.needs_checkpoint() && !was_checkpoint_needed {
                self.summaries.should_send = true;
            }
        }
    }

    /// Notifies all components of the member that the engine has switched to this configuration.
    #[cold]
    fn enter(
        &mut self,
        cx: &mut Context,
        now: Instant,
        configuration: &Configuration,
        actions: &mut Vec<Action>,
    ) {
        cx.members = configuration.members.clone();
        if let Err(why) = cx.state.check_witnesses(cx.settings.engine.member, &cx.members) {
            actions.extend(cx.state.note_failure(why.to_owned()).map(Action::Stop));
        }
        check_given_list(cx, now);
        self.identity.enter(&cx.core, configuration, actions);
        self.refusals.enter(&configuration.members);
        self.summaries.enter(&configuration.members);
        self.wishes.enter(now, configuration);
        self.service.request_evaluation();
        self.links.enter(configuration, cx.settings.engine.member);
        self.links.agree_on_limit(cx, now);
        self.announced.apply(cx, peers!(self), now);
        cx.wants_links = true;
    }

    /// Fills in an outgoing request for log entries or a checkpoint. The added fields let the source verify
    /// this replica's set and history, and resume an interrupted copy.
    #[cold]
    fn prepare_fetch(
        &mut self,
        cx: &Context,
        from: &mut SocketAddr,
        request: &mut Message,
        kind: &mut FetchKind,
    ) {
        // The legacy request has no fields for this. So `checksum` carries the fingerprint of the set's
        // identity, and `payload` a hash of the history.
        match request {
            Message::FetchVotes(header) => {
                header.checksum = cx.state.fingerprint();
                let has_identity = header.checksum != 0;
                if has_identity {
                    header.payload = cx.state.history.lock().proof(header.decree);
                }
            }
            Message::FetchCheckpoint(header) => {
                if let FetchKind::Checkpoint { decree, size, .. } = kind {
                    // A copy in the background is only stored, so it has to be the checkpoint that was asked
                    // for. Any other copy replaces the state, so any checkpoint after the log will do.
                    let is_for_own_log = cx.settings.engine.is_witness && *decree < cx.core.passed();
                    let need = if cx.core.role() == Role::Primary || is_for_own_log {
                        CheckpointNeed::Requested
                    } else {
                        CheckpointNeed::AnyAfter(cx.core.accepted())
                    };
                    if let Some(partial) = cx.files.resume_copy(header, need) {
                        *from = partial.address;
                        *size = partial.size;
                    }
                    // A resumed copy may be of another checkpoint than the engine has asked for.
                    *decree = header.decree;
                }
                header.checksum = cx.state.fingerprint();
                // The replica will skip the entries before the checkpoint, so it adopts a peer's hashes of
                // them.
                self.identity.copied_checkpoint_hashes =
                    self.summaries.differences.peer_history_with(header.decree);
            }
            _ => {}
        }
    }

    /// Answers the engine's `CanBecomePrimary` query. Returns `None` if the application must answer instead.
    #[cold]
    fn answer_can_become_primary(&self, cx: &Context, now: Instant) -> Option<Answer> {
        // A replica that has lost its identity file must not lead: it would give the set a new identity, and
        // it has also lost its recorded list of members [V7-45].
        let lacks_identity =
            self.identity.belongs_to_no_set(&cx.core) && !self.identity.machine.is_set_nameless();
        let abstains = now < cx.abstains_until;
        let has_wrong_list = self.identity.has_other_list_for(cx.configuration_number());
        if lacks_identity || abstains || has_wrong_list {
            return Some(MAY_NOT_LEAD);
        }
        if !cx.state.progress.lacks_state() {
            return None;
        }
        // Without a state, the replica leads only to commit an agreed skip [V7-52].
        Some(if self.service.agreed_skip(cx).is_some() { MAY_LEAD } else { MAY_NOT_LEAD })
    }

    /// Handles any event except `NodeEvent::Written`.
    pub(super) fn take(
        &mut self,
        cx: &mut Context,
        now: Instant,
        event: NodeEvent,
        actions: &mut Vec<Action>,
    ) {
        match event {
            NodeEvent::Packet(from, ref message, ref announcement) => {
                self.receive(cx, now, from, message, announcement.as_deref(), actions)
            }
            // The legacy library knows neither a handover nor the heartbeats with which one begins.
            NodeEvent::Engine(Event::HandOver(member) | Event::HandOverForRestart(member))
                if self.identity.features_of(member) == Some(LEGACY_FEATURES) =>
            {
                tracing::warn!(%member, "this member has not taken over: the legacy library knows no handover");
            }
            NodeEvent::Engine(event) => {
                if let Event::Traffic(member) = event {
                    self.links.note_traffic(now, member);
                } else if checkpoint_in(&event).is_some_and(|decree| decree > cx.core.passed()) {
                    // Treat the copied checkpoint like a membership change, because the log entries that the
                    // replica skips may contain such a change.
                    self.summaries.differences.forget_checksums(&cx.members);
                }
                cx.events.push(event);
            }
            NodeEvent::DirectoryChecked(check) => {
                let must_rewrite_metadata = self.file_watch.take_check(cx, now, check, actions);
                if must_rewrite_metadata {
                    self.service.forget_written_repairs();
                }
            }
            NodeEvent::ConnectionEnded(connection) => self.identity.machine.forget_connection(connection),
            NodeEvent::Reset(member) => self.links.ended(now, member),
            NodeEvent::IdentityStored(written) => {
                if let Err(error) = &written {
                    cx.reports.tell_unwritten_identity(now, error);
                }
                self.identity.stored(now, written.is_ok());
                *cx.state.set_identity.lock() = self.identity.machine.settled();
                actions.push(self.identity.announce(&cx.core));
            }
            NodeEvent::Resolved(member, port) => self.identity.machine.moved(member, port),
            NodeEvent::Written(_) => unreachable!("the node itself follows the log"),
        }
    }

    /// Returns the time by which the event loop must run again. `is_idle` means that the engine has no timer.
    pub(super) fn deadline(&self, cx: &Context, is_idle: bool) -> Option<Instant> {
        // The engine's timer can be absent, or an election delay away. Without this deadline, the member
        // would notice a hung application or deleted files late, or never [HARD-399].
        let delay = if is_idle { Duration::ZERO } else { MAX_CHECK_DELAY };
        Instant::earliest([
            Some(cx.absences.check_at() + delay),
            self.links.deadline(),
            self.identity.deadline(&cx.core),
            self.wishes.deadline(),
        ])
    }

    /// Runs the first steps of an event loop iteration, which queue events for the engine.
    pub(super) fn begin_turn(&mut self, cx: &mut Context, turn: Turn<'_>, actions: &mut Vec<Action>) {
        self.restart = self.service.watch(cx, peers!(self), turn, actions);
        self.add_conditions(cx, turn, actions);
        self.links.watch(cx, turn, actions);
        self.watch_wishes(cx, turn, actions);
    }

    /// Lets the other components see the queued connection updates and commands before the engine processes
    /// them.
    pub(super) fn before_engine(&mut self, cx: &Context) {
        for event in &cx.events {
            match event {
                Event::Links(links) => self.identity.machine.locate(links),
                Event::Command(command) => self.wishes.note_change(cx, command),
                _ => {}
            }
        }
    }

    /// The role as other threads see it.
    pub(super) fn shown_role(&self, cx: &Context) -> Role {
        let progress = &cx.state.progress;
        match cx.core.role() {
            // Hide the primary role from the application if the replica leads only to commit an operator's
            // instruction to skip a command [V7-52].
            Role::Primary if progress.lacks_state() || self.service.leads_only_to_skip() => Role::Secondary,
            // A primary that runs another Prepare, to exceed a higher promised ballot, still appears as
            // primary to the application [V7-42].
            Role::Preparing if progress.is_leading() && cx.core.is_primary() => Role::Primary,
            role => role,
        }
    }

    /// Runs the last steps of a loop iteration, before the engine's effects are handled. `is_logged` means
    /// that every log record is durable. Returns the reason if the replica has to restart.
    pub(super) fn end_turn(
        &mut self,
        cx: &mut Context,
        turn: Turn<'_>,
        is_logged: bool,
        actions: &mut Vec<Action>,
    ) -> Option<StopReason> {
        let now = turn.now;
        if let Some(action) = self.identity.step(now, &cx.core, turn.environment) {
            actions.push(action);
        }
        if self.scrub.as_mut().is_some_and(|scrub| scrub.is_due(now)) {
            actions.push(Action::Scrub);
        }
        self.file_watch.watch(cx, &self.identity, turn, actions);
        if turn.is_periodic {
            cold_path();
            self.refusals.reset_rate_limit();
            self.service.forget_results_of_other_logs(&self.summaries.differences);
            let service_findings = self.service.compare(cx, now);
            self.summaries.judge(cx, &mut self.identity, now, service_findings);
            Founding::report_stranded(cx, &self.identity, now);
        }
        self.founding.watch(cx, &self.identity, turn);

        let are_summaries_requested = mem::take(&mut self.summaries.should_send);
        if are_summaries_requested || turn.is_periodic {
            cold_path();
            self.summaries.update_held(&cx.core, is_logged);
            let wants_checkpoint = self.checkpoint_to_request(cx);
            self.summaries.send(cx, &self.identity, &mut self.links, turn, wants_checkpoint, actions);
        }
        self.restart.take()
    }

    /// The decree of the checkpoint that the summaries ask the secondaries to save, if a repair of files or a
    /// new member needs one.
    fn checkpoint_to_request(&self, cx: &Context) -> Option<Decree> {
        let is_repairing = self.file_watch.is_repairing() || cx.core.is_replacing_files();
        // `copy_at` is the oldest decree whose checkpoint this primary could use.
        if is_repairing && let Some(decree) = cx.core.status().copy_at {
            return Some(decree);
        }
        // For a new member, any decree will do.
        if self.wishes.needs_checkpoint() { Some(Decree(1)) } else { None }
    }

    /// Inspects an effect before it becomes an action, and may change it. Returns false if it must be
    /// dropped.
    pub(super) fn review(
        &mut self,
        cx: &mut Context,
        now: Instant,
        effect: &mut Effect,
        actions: &mut Vec<Action>,
    ) -> bool {
        match effect {
            Effect::Send { message, .. } if self.refusals.withholds(now, message) => return false,
            Effect::Send { to, message, .. } if message.kind() == Kind::Ping => return self.knows_pings(*to),
            Effect::Send { to, message, .. } => self.links.sent(now, *to, message),
            Effect::Peers(configuration) => self.enter(cx, now, configuration, actions),
            Effect::Ask { question, ask: Question::CanBecomePrimary } => {
                if let Some(answer) = self.answer_can_become_primary(cx, now) {
                    cx.events.push(Event::Answered { question: *question, answer });
                    return false;
                }
            }
            // Refuse the save: the replica was started with the wrong list of members, and a checkpoint would
            // make that list permanent.
            Effect::Apply(Apply::Save(request))
                if self.identity.has_other_list_for(request.configuration.number) =>
            {
                cx.events.push(Event::Saved(SaveOutcome::Failed));
                return false;
            }
            Effect::Apply(apply) => {
                if self.service.hides_from_application(cx, apply) {
                    return false;
                }
                if let Apply::Execute { vote, .. } = apply {
                    self.service.read_ahead(cx, vote);
                    if let Some(members) = vote.reconfiguration() {
                        self.summaries.differences.forget_checksums(members);
                    }
                } else if let Apply::Save(request) = apply {
                    self.identity.prepare_save(request.at);
                }
            }
            Effect::Fetch { from, request, kind, .. } => self.prepare_fetch(cx, from, request, kind),
            Effect::Report(report) => cx.reports.tell(now, report),
            _ => {}
        }
        true
    }

    /// Whether the receiver can take a ping. An older library would log it, or end the connection.
    #[cold]
    fn knows_pings(&self, to: Destination) -> bool {
        match to {
            Destination::Peer(member) => peers!(self).release_of(member).is_some_and(Release::knows_sites),
            Destination::Connection(id) => Release::of(self.identity.machine.features_on(id)).knows_sites(),
            _ => false,
        }
    }

    /// Collects the problems that the parts know of, for the readiness check.
    #[cold]
    pub(super) fn trouble(&self, cx: &Context) -> Trouble {
        let verdict = || Some(self.service.verdict_finding(cx)?.public_text());
        let difference = self.summaries.difference().or_else(verdict);
        // Otherwise no member would be ready, and a load balancer would send the clients nowhere [V7-74].
        let hindrance = if Service::leads_in_tie(cx) {
            self.summaries.difference_beyond_tie().or_else(verdict)
        } else {
            difference.clone()
        };
        Trouble {
            reported: hindrance
                .or_else(|| self.file_watch.problem())
                .or_else(|| self.service.awaited_repair(cx)),
            difference,
            has_other_history: self.summaries.has_other_history(),
            has_lost_files: self.file_watch.has_lost(),
            awaited_identity: self.identity.awaited(&cx.core),
            awaited_check: self.service.awaited_check(cx),
        }
    }

    /// Removes from `links` the peers that must not be asked for a state on disk. Returns the learn ports of
    /// additional sources.
    pub(super) fn state_sources(&mut self, cx: &Context, links: &mut Vec<PeerLink>) -> Vec<SocketAddr> {
        // Ask only peers known to be in this set. Another set may have taken over a silent member's address.
        links.retain(|link| self.identity.machine.is_of_this_set(link.member));
        links.retain(|link| self.service.can_load_state_of(cx, link.member));
        // If an operator has named a member as the source, nobody else is asked.
        if let Some(Repair::TakeState(source)) = cx.state.service.repairs.lock().pending
            && cx.members.contains(source)
        {
            links.retain(|link| link.member == source);
            return Vec::new();
        }
        self.inviters.take().collect()
    }

    pub(super) fn add_findings(&self, cx: &Context, now: Instant, findings: &mut Findings) {
        self.service.add_findings(cx, peers!(self), now, findings);
    }

    pub(super) fn service_status(&self, cx: &Context, now: Instant) -> Option<ServiceStatus> {
        self.service.status(cx, peers!(self), now)
    }

    pub(super) fn take_order(&mut self, cx: &mut Context, now: Instant, order: Order) -> Result<(), String> {
        self.service.take_order(cx, peers!(self), now, order)
    }

    pub(super) fn wanted(&self, cx: &Context, now: Instant) -> Wanted {
        self.wishes.wanted(cx, peers!(self), now)
    }

    pub(super) fn check_invariants(&self, cx: &Context, now: Instant) {
        self.identity.check_invariants(cx);
        self.refusals.check_invariants(cx);
        self.summaries.check_invariants(cx);
        self.links.check_invariants(cx);
        self.inviters.check_invariants(&cx.settings.engine.limits);
        self.service.check_invariants(cx, now);
        self.wishes.check_invariants(cx);
        self.file_watch.check_invariants(cx);
    }
}
