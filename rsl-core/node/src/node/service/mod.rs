//! The event loop's part of a service on `Replicated`. The members exchange reports about their applications:
//! versions, clocks, digests and checksums of answers. The submodules make the decisions that rest on them.
//!
//! | file | job |
//! |---|---|
//! | this one | the reports: when they are sent, and which ones count |
//! | `state_check/` | compares the reports, and agrees on the digests in the log |
//! | `hold` | how far the version of the set may rise |
//! | `rollout` | which checkpoints and states pass between different builds |
//! | `leading` | the requests of the library itself: digests, the version of the set, and a reset of its time |
//! | `repairs` | an operator's orders: take another state, skip a command |
//! | `readings`, `time` | the clocks of the other members, and that of the majority |
//! | `waits` | the writes that wait for the version or the clocks |
//! | `invariants` | what holds after every turn |

mod hold;
mod invariants;
mod leading;
mod readings;
mod repairs;
mod rollout;
mod state_check;
mod time;
mod waits;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::atomic::Ordering;
use std::time::Duration;

use self::hold::Hold;
use self::leading::Leading;
use self::readings::Readings;
use self::repairs::Repairing;
use self::rollout::Rollout;
use self::state_check::agreement::{Checking, checked};
use self::state_check::comparison::Comparison;
use self::state_check::delegation::Delegation;
use self::state_check::solitude::Solitude;
use self::state_check::verdict::Judging;
use self::time::Skew;
pub(super) use self::waits::Waits;
use super::context::{Context, Turn};
use super::peers::Peers;
use super::right_to_vote::{MAX_CHECKSUMS, REPEAT_INTERVAL};
use super::{Action, Environment};
use crate::engine::{ConnectionId, Destination, Direction, Origin, StopReason};
use crate::format::{MAX_SKIPS, Subject};
use crate::service_data::Time;
use crate::shared::{Checks, Offset};
use crate::start::Started;
use crate::state_check::{Applied, DigestSchedule, MAX_DIGESTS, SAMPLE_PARTS};
use crate::types::{Decree, Instant, MemberId};
use crate::wire::admin::Findings;
use crate::wire::{Checked, Named, ServiceReport, StateReport};

/// The error message for an operator command that only a `Replicated` service supports.
pub(super) const NO_SERVICE: &str = "its service does not run on `Replicated`";

/// How long a received report stays valid.
const REPORT_LIFETIME: Duration = Duration::from_secs(30);
/// A member asks for a report when the last one is older than this.
const REPORT_REFRESH_AGE: Duration = REPEAT_INTERVAL.saturating_add(Duration::from_secs(3));
/// A new report is sent if the wall clock jumps by more than this, relative to the monotonic clock.
const MAX_CLOCK_JUMP: Duration = Duration::from_millis(100);
/// A jump of more than this may be a pause of the machine, in which the monotonic clock has stood still.
const PAUSE_JUMP: Duration = Duration::from_secs(2);
/// The approximate number of answer checksums in a report, chosen so that the report fits into one Ethernet
/// frame.
const ANSWER_SAMPLE_SIZE: usize = 32;
/// The digest duration that another member reports is capped at this value, so that its multiples cannot
/// overflow.
const MAX_DIGEST_TIME: Duration = Duration::from_secs(3600);
/// The reason for a failed checkpoint or digest is cut to this many characters in a report.
const MAX_REASON_CHARS: usize = 400;
const MAX_UTF8_CHAR_LEN: usize = 4;

/// What an operator asks of the service at one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// Makes all members compute a digest of their state. Only the primary accepts this command.
    Check,
    /// Reset the time of the set to the time shown by a majority of the clocks. Only the primary accepts this
    /// order.
    ResetTime,
    /// This replica gives up its state, and copies that of another member.
    TakeState(MemberId),
    /// Declares this replica's state to be the correct one. The command expires after a few seconds, so it
    /// must be repeated until the other members have copied the state.
    ChooseState,
    /// Lets the version of the set rise to that of this build. The order expires after a few seconds, so it
    /// must be repeated until the version has risen.
    FinishUpgrade,
}

/// The status of the service at one replica, as shown in the metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ServiceStatus {
    /// The version of the application that this replica runs.
    pub own_version: u32,
    /// The application version that the set has agreed on, according to the log entries that this replica has
    /// applied.
    pub set_version: u32,
    /// The set stays below `own_version` until an operator finishes the upgrade.
    pub is_version_held: bool,
    /// The version is held, but this replica lacks the files on which the earlier build could start.
    pub cannot_go_back: bool,
    /// Some members are known to have given different answers.
    pub answers_differ: bool,
    /// Some members are known to have different states.
    pub states_differ: bool,
    /// How many seconds this replica's clock is ahead of the majority's clock. `None` while too few members'
    /// clocks are known.
    pub skew: Option<f64>,
    /// How far the time of the set is ahead of the majority's clock.
    pub time_ahead: Option<Duration>,
}

/// The last report that was received from one member.
#[derive(Debug)]
struct Heard {
    at: Instant,
    report: ServiceReport,
}

/// The last report that was sent to one member.
#[derive(Clone, Copy, Debug)]
struct Sent {
    /// The process that the report was sent to.
    incarnation: u64,
    at: Instant,
    urgent: UrgentFacts,
    routine: RoutineFacts,
}

/// The contents of a report whose change is sent at once, because something waits for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct UrgentFacts {
    /// A checkpoint may be waiting for these two decrees.
    newest_digest: Option<Decree>,
    wanted_digest: Option<Decree>,
    /// An operator may be waiting for this value and the next.
    is_sound: bool,
    /// If an operator has chosen this state, the last decree at which it matched a digest.
    chosen_reproduced: Option<Decree>,
    /// The rise of the version waits for this value and the next two.
    checked: Checked,
    ordered_version: Option<u32>,
    max_set_version: Option<u32>,
}

/// The contents of a report whose change is sent in the next periodic turn.
#[derive(Clone, Copy, Debug)]
struct RoutineFacts {
    executed: Decree,
    clock: Offset,
    /// This member has received clock readings from a majority.
    has_majority_clock: bool,
    has_failed_save: bool,
}

impl RoutineFacts {
    fn differ_from(self, other: RoutineFacts) -> bool {
        self.executed != other.executed
            || self.clock.distance(other.clock) > MAX_CLOCK_JUMP
            || self.has_majority_clock != other.has_majority_clock
            || self.has_failed_save != other.has_failed_save
    }
}

/// Whether a report is no larger than any that a member sends.
fn is_within_limits(report: &ServiceReport) -> bool {
    let mut reasons = report.failed_proof.iter().chain(&report.failed_digest);
    report.state.as_ref().is_none_or(|state| state.digests.is_empty())
        && report.answers.len() <= MAX_CHECKSUMS
        && report.command_checksums.len() <= SAMPLE_PARTS + 2
        && report.digests.len() <= MAX_DIGESTS
        && report.skips.len() <= MAX_SKIPS
        && reasons.all(|why| why.len() <= MAX_REASON_CHARS * MAX_UTF8_CHAR_LEN)
}

#[derive(Debug)]
pub(super) struct Service {
    heard: BTreeMap<MemberId, Heard>,
    readings: Readings,
    sent: BTreeMap<MemberId, Sent>,
    /// The members that have asked for a report, with their connections.
    askers: Vec<(MemberId, ConnectionId)>,
    /// The members in `connected` whose report is recent and comes from their present process.
    present: BTreeSet<MemberId>,
    /// The connected members that run the service.
    connected: BTreeSet<MemberId>,
    /// The connected witnesses. Only their clocks count [V7-74].
    witnesses: BTreeSet<MemberId>,
    /// True if the reports must be evaluated again, for example after a new report, a peer's restart or a
    /// membership change.
    needs_evaluation: bool,
    /// The wall clock when the reports were last evaluated.
    clock: Offset,
    comparison: Comparison,
    checking: Checking,
    schedule: DigestSchedule,
    delegation: Delegation,
    solitude: Solitude,
    leading: Leading,
    repairing: Repairing,
    judging: Judging,
    hold: Hold,
    rollout: Rollout,
    /// The last decree that the replica replayed or found in the log at startup.
    started_after: Decree,
    skew: Skew,
}

impl Service {
    pub(super) fn new<J>(started: &Started<J>) -> Service {
        Service {
            heard: BTreeMap::new(),
            readings: Readings::default(),
            sent: BTreeMap::new(),
            askers: Vec::new(),
            present: BTreeSet::new(),
            connected: BTreeSet::new(),
            witnesses: BTreeSet::new(),
            needs_evaluation: true,
            clock: Offset::default(),
            comparison: Comparison::default(),
            checking: Checking::default(),
            schedule: DigestSchedule::default(),
            delegation: Delegation::default(),
            solitude: Solitude::default(),
            leading: Leading::default(),
            repairing: Repairing::new(started),
            judging: Judging::default(),
            hold: Hold::default(),
            rollout: Rollout::default(),
            started_after: started.recovered.accepted.decree(),
            skew: Skew::default(),
        }
    }

    /// Returns the last report of `member`, or `None` if the member is disconnected or the report is stale.
    fn report_of(&self, member: MemberId) -> Option<&ServiceReport> {
        if !self.present.contains(&member) {
            return None;
        }
        self.heard.get(&member).map(|heard| &heard.report)
    }

    fn state_of(&self, member: MemberId) -> Option<&StateReport> {
        self.report_of(member)?.state.as_ref()
    }

    /// Makes the next iteration of the event loop evaluate the members' reports again.
    pub(super) const fn request_evaluation(&mut self) {
        self.needs_evaluation = true;
    }

    /// Handles a member's `ServiceReport`. If the report does not come from the member's listed address, it
    /// is answered but not stored. Members behind source NAT exchange their reports through these answers. An
    /// answer can be trusted, because its recipient opened the connection and knows who is at the other end.
    pub(super) fn take_report(
        &mut self,
        cx: &Context,
        now: Instant,
        from: Origin,
        member: MemberId,
        is_at_listed_address: bool,
        report: ServiceReport,
    ) {
        let mut report = report.with_digests_moved();
        let Some(StateReport { readable_through, .. }) = report.state else { return };
        report.digest_took = report.digest_took.map(|took| took.min(MAX_DIGEST_TIME));
        if !cx.state.service.is_on() || !cx.members.contains(member) || !is_within_limits(&report) {
            return;
        }
        self.needs_evaluation = true;
        if report.wants_answer && from.direction == Direction::Inbound {
            self.askers.retain(|(asker, _)| *asker != member);
            self.askers.push((member, from.connection));
        }
        if !is_at_listed_address {
            return;
        }

        let previous = self.heard.get(&member).map(|heard| &heard.report);
        let previous = previous.filter(|previous| previous.incarnation == report.incarnation);
        // A report and an answer use different connections, so one may overtake the other.
        let is_newest = previous.is_none_or(|previous| previous.sent_at <= report.sent_at);
        if is_newest {
            if previous.is_none() && !cx.members.is_witness(member) {
                self.leading.note_new_process();
            }
            // Adopt the sender's `readable_through`, the decree up to which commands need no check for
            // unknown fields. The log holds this value too, but a member that is catching up may reach an old
            // command long before the entry with the value.
            cx.state.service.note_readable(readable_through);
            self.readings.take(now, member, &report, from.direction == Direction::Outbound);
            self.heard.insert(member, Heard { at: now, report });
        }
    }

    /// Acts on the received reports, and sends this replica's reports. Returns the reason if the replica has
    /// to restart.
    pub(super) fn watch(
        &mut self,
        cx: &mut Context,
        peers: Peers<'_>,
        turn: Turn<'_>,
        actions: &mut Vec<Action>,
    ) -> Option<StopReason> {
        let Turn { now, is_periodic, environment } = turn;
        if !cx.state.service.is_on() {
            return None;
        }
        self.checking.note_joining(cx, now);
        self.needs_evaluation |= self.hold.note_role(cx);
        let mut restart = None;
        // The load spares most turns an atomic write.
        let shared_flag = &cx.state.service.wants_evaluation;
        if shared_flag.load(Ordering::Relaxed) {
            self.needs_evaluation |= shared_flag.swap(false, Ordering::Relaxed);
        }
        if mem::take(&mut self.needs_evaluation) || is_periodic {
            std::hint::cold_path();
            self.find_present(cx, peers, now, environment);
            self.watch_clocks(cx, now);
            if !cx.settings.engine.is_witness {
                restart = self.watch_state(cx, peers, now, is_periodic);
            }
            self.send_reports(cx, peers, now, is_periodic, actions);
        }
        self.submit_own_requests(cx, now);
        restart
    }

    /// Makes the decisions that concern the application. Returns the reason if the replica has to restart.
    fn watch_state(
        &mut self,
        cx: &mut Context,
        peers: Peers<'_>,
        now: Instant,
        is_periodic: bool,
    ) -> Option<StopReason> {
        let applied = cx.state.service.applied.lock();
        self.schedule.update(applied.digest_count, applied.digest_took, now);
        drop(applied);
        self.watch_verdict(cx, now);
        self.watch_hold(cx, now);
        self.watch_solitude(cx, now);
        self.watch_rollout(cx);
        self.watch_agreement(cx, now);
        self.watch_delegation(cx, now);
        self.plan_own_requests(cx, peers);
        self.note_failed_saves(cx);
        self.watch_repairs(cx, now, is_periodic)
    }

    /// Reads the wall clock, drops the expired reports, and updates `connected` and `present`.
    fn find_present(&mut self, cx: &Context, peers: Peers<'_>, now: Instant, environment: &dyn Environment) {
        let members = &cx.members;
        let links = peers.links;
        let clock = Offset::from_reading(Time::since_1970(environment.date()), environment.now());
        if mem::replace(&mut self.clock, clock).distance(clock) > PAUSE_JUMP {
            self.readings.doubt_all();
        }
        self.readings.retain_members(members);
        self.heard.retain(|member, heard| members.contains(*member) && now.since(heard.at) < REPORT_LIFETIME);
        self.sent.retain(|member, _| members.contains(*member));
        let connected = environment.links().into_iter().filter(|link| link.connected).map(|link| link.member);
        (self.witnesses, self.connected) = connected.partition(|member| members.is_witness(*member));
        let is_current = |member: &MemberId| {
            self.heard
                .get(member)
                .is_some_and(|heard| Some(heard.report.incarnation) == links.summarized_process(*member))
        };
        self.present = self.connected.iter().copied().filter(is_current).collect();
    }

    /// Replies to the members that have asked for a `ServiceReport`, and sends a first report to each new
    /// peer process. If `is_periodic` is set, also sends a report to each peer whose copy is out of date.
    fn send_reports(
        &mut self,
        cx: &Context,
        peers: Peers<'_>,
        now: Instant,
        is_periodic: bool,
        actions: &mut Vec<Action>,
    ) {
        let header = peers.identity.header(&cx.core);
        for (member, connection) in mem::take(&mut self.askers) {
            let answer =
                Named::ServiceAnswer(header, self.report(cx, peers, now, Some(member)).with_digests_moved());
            actions.push(Action::Send(Destination::Connection(connection), answer.into()));
        }

        let applied = cx.state.service.applied.lock();
        let executed = if cx.settings.engine.is_witness { Decree::ZERO } else { applied.answers.last() };
        let urgent = self.urgent_facts(cx, &applied);
        drop(applied);
        // During a difference or a repair, a report goes out in every periodic turn.
        let is_troubled =
            self.comparison.has_differences() || cx.state.service.repairs.lock().pending.is_some();
        let has_majority_clock = cx.state.service.clock.lock().is_some_and(|clock| !clock.is_reported);
        let has_failed_save = cx.state.service.failed_save.lock().is_some();
        let routine = RoutineFacts { executed, clock: self.clock, has_majority_clock, has_failed_save };

        for member in &self.connected | &self.witnesses {
            let Some(incarnation) = peers.links.summarized_process(member) else { continue };
            let is_recent = |heard: &Heard| {
                now.since(heard.at) < REPORT_REFRESH_AGE && heard.report.incarnation == incarnation
            };
            let doubts_clock = self.readings.begin_question(now, member);
            let wants_answer = doubts_clock
                || !self.heard.get(&member).is_some_and(is_recent)
                || cx.state.service.clock.lock().is_none();
            let needs_report = |last: &Sent| {
                if last.incarnation != incarnation || last.urgent != urgent {
                    return true;
                }
                let is_outdated = last.routine.differ_from(routine) || now.since(last.at) >= REPEAT_INTERVAL;
                is_periodic && (is_outdated || is_troubled || wants_answer)
            };
            if doubts_clock || self.sent.get(&member).is_none_or(needs_report) {
                let mut report = self.report(cx, peers, now, Some(member)).with_digests_moved();
                report.wants_answer = wants_answer;
                self.sent.insert(member, Sent { incarnation, at: now, urgent, routine });
                let message = Named::ServiceReport(header, report);
                actions.push(Action::Send(Destination::Peer(member), message.into()));
            }
        }
    }

    fn urgent_facts(&self, cx: &Context, applied: &Applied) -> UrgentFacts {
        let wanted_digest = self.wanted_digest(cx, applied);
        let state = self.state_report(cx, applied);
        UrgentFacts {
            newest_digest: applied.digests.back().map(|(decree, _)| *decree),
            wanted_digest,
            is_sound: state.is_sound,
            chosen_reproduced: if state.is_chosen { applied.reproduced() } else { None },
            checked: checked(cx, applied),
            ordered_version: self.hold.own_order,
            max_set_version: self.hold.maximum,
        }
    }

    /// Builds this replica's `ServiceReport`, for another member or for a tool.
    fn report(
        &self,
        cx: &Context,
        peers: Peers<'_>,
        now: Instant,
        receiver: Option<MemberId>,
    ) -> ServiceReport {
        let shared = &cx.state.service;
        let mut report = ServiceReport::default();
        report.incarnation = peers.identity.machine.announcement().incarnation;
        report.sent_at = now;
        report.version = shared.traits.get().map_or(0, |traits| traits.version);
        let Checks { max_set_version, awaits_order, .. } = shared.checks();
        report.max_set_version = if receiver.is_some() { self.hold.maximum } else { max_set_version };
        report.max_by_order = awaits_order.then(|| max_set_version.unwrap_or(u32::MAX));
        report.ordered_version = self.hold.own_order;
        // An earlier build opens a store as it is.
        report.has_way_back = cx.files.has_way_back().map(|has_files| has_files || cx.state.stored.is_on());
        let own_time = self.clock.time_at(now);
        report.clock = own_time.0;
        // Pass on the majority's clock only if this member has measured it. 0 means that it has not.
        let measured_clock = shared.clock.lock().filter(|clock| !clock.is_reported);
        report.majority_clock = measured_clock.map_or(0, |clock| clock.reached(own_time, now).0);
        report.waits_to_skip = self.awaited_skip(cx).map(|(position, _)| position);

        let applied = shared.applied.lock();
        let stopped_for = peers.identity.differs().map(|(subject, _)| subject);
        let executes = !cx.state.progress.lacks_state() && !cx.state.differs();
        // `None` says that the application has no digest, and decree 0 that the state has matched none.
        report.reproduced = applied.reproduced().map(|decree| if executes { decree } else { Decree::ZERO });
        report.wants_digest_after = if executes { self.wanted_digest(cx, &applied) } else { None };
        report.digest_took = Some(applied.digest_took);
        let state = self.state_report(cx, &applied);
        let is_sound = state.is_sound;
        report.state = Some(state);
        let shortened = |why: &String| why.chars().take(MAX_REASON_CHARS).collect::<String>().into();
        report.failed_proof = shared.failed_save.lock().as_ref().map(shortened);
        report.failed_digest = applied.failed_digest.as_ref().map(shortened);
        report.checked = Some(checked(cx, &applied));

        // Without a state, or with another log, there are no answers or digests worth comparing.
        let has_no_state = cx.state.progress.lacks_state() || cx.settings.engine.is_witness;
        if has_no_state || stopped_for == Some(Subject::Requests) {
            return report;
        }
        if !applied.lacks_answers {
            report.answers = applied.answers.sample_of(ANSWER_SAMPLE_SIZE);
            let span = receiver.and_then(|member| self.comparison.span_of(member));
            report.command_checksums =
                span.map(|span| applied.command_checksums.sample(span)).unwrap_or_default();
        }
        if is_sound {
            report.digests.extend(&applied.digests);
        }
        report
    }

    fn state_report(&self, cx: &Context, applied: &Applied) -> StateReport {
        let agreement = &applied.agreement;
        let kind = applied.agreement.kind.unwrap_or_default();
        StateReport {
            set_version: applied.rules.version,
            applied_by: agreement.applied_by,
            digest_since: kind.since,
            digest_scheme: kind.scheme,
            is_sound: !cx.state.progress.lacks_state()
                && !cx.settings.engine.is_witness
                && !cx.state.differs()
                && agreement.verdict().is_none(),
            is_chosen: agreement.is_chosen,
            readable_through: cx.state.service.readable_through(),
            started_after: self.started_after,
            ..StateReport::default()
        }
    }

    /// Executes an operator's command, or starts it if it cannot finish at once.
    pub(crate) fn take_order(
        &mut self,
        cx: &mut Context,
        peers: Peers<'_>,
        now: Instant,
        order: Order,
    ) -> Result<(), String> {
        if !cx.state.service.is_on() {
            return Err(NO_SERVICE.to_owned());
        }
        if cx.settings.engine.is_witness {
            return Err("it is a witness, and has no state: ask a member that runs the service".to_owned());
        }
        match order {
            Order::Check => self.demand_check(cx),
            Order::ResetTime => self.reset_time(cx, now),
            Order::TakeState(source) => self.take_state(cx, peers, source),
            Order::ChooseState => self.choose_state(cx, now),
            Order::FinishUpgrade => self.finish_upgrade(cx, now),
        }?;
        // Make the event loop run again at once.
        self.needs_evaluation = true;
        cx.wants_links = true;
        Ok(())
    }

    /// Adds the findings about the service that `rsl check` requests.
    pub(crate) fn add_findings(&self, cx: &Context, peers: Peers<'_>, now: Instant, findings: &mut Findings) {
        let shared = &cx.state.service;
        findings.service = shared.is_on().then(|| self.report(cx, peers, now, None));
        findings.has_digest = shared.traits.get().is_some_and(|traits| traits.has_digest);
        findings.differences =
            peers.summaries.findings.iter().map(|finding| format!("{finding}\n")).collect();
        findings.knows_position = peers.summaries.findings.iter().any(|finding| finding.first.is_some());
        findings.is_time_ahead = self.is_time_ahead(cx, now);
        findings.has_stopped = cx.state.differs() || cx.state.progress.is_refuted();
        let to_save = shared.applied.lock().agreement.to_save;
        findings.is_under_repair =
            shared.repairs.lock().pending.is_some() || self.lacks_checkpoint(cx, to_save);
    }

    /// The status of the service. `None` unless the application is a `Replicated`.
    pub(crate) fn status(&self, cx: &Context, peers: Peers<'_>, now: Instant) -> Option<ServiceStatus> {
        let differ = |subject| peers.summaries.findings.iter().any(|finding| finding.subject == subject);
        let leads = self.clock_leads(cx, now);
        let is_version_held = cx.state.service.is_version_held();
        Some(ServiceStatus {
            own_version: cx.state.service.traits.get()?.version,
            set_version: cx.state.service.applied.lock().rules.version,
            is_version_held,
            cannot_go_back: is_version_held && cx.files.cannot_go_back(),
            answers_differ: differ(Subject::Answers),
            states_differ: differ(Subject::State),
            skew: leads.map(|leads| leads.own_clock_seconds),
            time_ahead: leads.map(|leads| leads.time_of_set),
        })
    }
}
