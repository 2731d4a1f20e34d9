//! Carries out an operator's repair: take the state of another member [V7-50], or skip a command [V7-52].
//!
//! Both repairs begin alike: the replica restarts without its application's state, follows the log, and
//! copies a state if a member has one. If the same command crashes every member, none has a state. Each
//! member then reports that it is waiting to skip the command. That report shows that the member has not
//! applied the command. When all have reported that, they elect a primary without a state, which proposes the
//! skip as a log entry. Only that entry, once it is committed, lets a member skip the command.
//!
//! The repair that is under way is `pending` in the shared `Repairs`, which are stored in `repairs.dat`.
//! [`Service::watch_repairs`] advances it.

use std::mem;

use super::Service;
use super::leading::others;
use crate::engine::{Apply, Command, Event, Request, RequestToken, StopReason};
use crate::format::{Repair, Repairs, Subject};
use crate::node::context::Context;
use crate::node::peers::Peers;
use crate::node::{Action, MetadataWrite};
use crate::service_data::{Basis, Kind};
use crate::shared::{Cookie, Grouping};
use crate::start::Started;
use crate::types::{CommandPosition, Decree, Instant, MemberId, RareBranch};
use crate::wire::Vote;

#[derive(Debug)]
pub(super) struct Repairing {
    /// The operator's repair orders, as last written to `repairs.dat`.
    written: Repairs,
    /// The decree of the checkpoint from which the replica has started.
    startup_checkpoint: Decree,
    /// True once the engine has been told to vote although the application has no state.
    votes_without_state: bool,
    /// True while this replica is primary although the application has no state.
    leads_only_to_skip: bool,
    /// True once this replica has proposed the skip in its present term.
    has_proposed: bool,
    /// True while execution holds back newly fetched entries, because a later entry may order one of their
    /// commands to be skipped.
    holds_execution: bool,
    /// The decree of the last skipped command for which this primary has requested a checkpoint. It requests
    /// one after each skipped command.
    checkpoint_requested_for: Decree,
    /// True if an operator has ordered or cancelled a repair, so that the replica has to restart.
    needs_restart: bool,
}

impl Repairing {
    pub(super) fn new<J>(started: &Started<J>) -> Repairing {
        Repairing {
            written: started.repairs.clone(),
            startup_checkpoint: started.recovered.checkpoint.map_or(Decree::ZERO, |info| info.decree),
            votes_without_state: false,
            leads_only_to_skip: false,
            has_proposed: false,
            holds_execution: false,
            checkpoint_requested_for: Decree::ZERO,
            needs_restart: false,
        }
    }

    /// Asks for a checkpoint that covers the last skipped command, so that a member that joins from that
    /// checkpoint never executes the command.
    fn request_checkpoint_after_skip(&mut self, cx: &Context, repairs: &Repairs) {
        let skipped = repairs.skips.last().map_or(Decree::ZERO, |skip| skip.decree);
        let saved = cx.files.current_checkpoint().unwrap_or_default();
        let is_covered = skipped <= saved.max(self.checkpoint_requested_for);
        // Only a primary has an open queue.
        let queue = &cx.state.request_queue;
        if is_covered || !queue.is_open() {
            return;
        }
        let no_time = None;
        if queue.submit(Kind::Checkpoint.bare(no_time), Cookie::NONE, Grouping::Batched).is_ok() {
            self.checkpoint_requested_for = skipped;
        }
    }

    pub(super) fn check_invariants(&self, cx: &Context) {
        assert!(self.holds_execution == cx.core.is_fetching(), "execution stays behind a fetch [V7-52]");
        if self.leads_only_to_skip {
            assert!(cx.core.is_primary(), "the term for a skip ends with the leadership [V7-52]");
            assert!(!cx.state.request_queue.is_open(), "a primary for a skip takes no requests [V7-52]");
        }
    }
}

impl Service {
    /// Whether this replica leads only to propose a skip, which is hidden from the application.
    pub(crate) const fn leads_only_to_skip(&self) -> bool {
        self.repairing.leads_only_to_skip
    }

    pub(crate) const fn votes_without_state(&self) -> bool {
        self.repairing.votes_without_state
    }

    /// Forces a rewrite of `repairs.dat`, which stores the repairs that an operator has ordered. The file may
    /// have been deleted with the directory's other small files.
    pub(crate) fn forget_written_repairs(&mut self) {
        self.repairing.written = Repairs::default();
    }

    /// Checks an operator's order to take the state of `source`, and begins that repair.
    pub(super) fn take_state(
        &mut self,
        cx: &Context,
        peers: Peers<'_>,
        source: MemberId,
    ) -> Result<(), String> {
        // Also check the members in the executed state. A replica that restarts after diverging enters no
        // configuration, so `cx.members` is then empty.
        let is_member = cx.members.contains(source) || cx.core.status().state_members.contains(source);
        if source == cx.settings.engine.member || !is_member {
            return Err(format!("{source} is not another member of its set"));
        }
        if cx.members.is_witness(source) || cx.core.status().state_members.is_witness(source) {
            return Err(format!("member {source} is a witness, and has no state"));
        }
        if peers.summaries.has_other_history() {
            return Err(format!(
                "it has executed other requests, and the state of another member does not repair its log (see {})",
                Subject::Requests.section()
            ));
        }
        if !self.can_load_state_of(cx, source) {
            return Err(format!(
                "member {source} runs a newer build, whose state this member cannot load: upgrade it first"
            ));
        }
        self.begin_taking_state(cx, source);
        Ok(())
    }

    pub(super) fn begin_taking_state(&mut self, cx: &Context, source: MemberId) {
        tracing::warn!(%source, "an operator has this replica give up its state, and take that of another member");
        cx.state.service.repairs.lock().pending = Some(Repair::TakeState(source));
        self.repairing.needs_restart = true;
    }

    /// Cancels a pending `TakeState` repair and schedules a restart, because an operator has now chosen this
    /// member's own state. The member whose state was to be copied may never come back.
    pub(super) fn withdraw_taking_state(&mut self, cx: &Context) -> Result<(), String> {
        let is_taking_state = |repair: &mut Repair| matches!(repair, Repair::TakeState(_));
        let withdrawn = cx.state.service.repairs.lock().pending.take_if(is_taking_state);
        if withdrawn.is_some() {
            self.repairing.needs_restart = true;
        }
        // The operator's order is repeated, so an earlier call may have withdrawn the repair.
        if self.repairing.needs_restart {
            Ok(())
        } else {
            Err("it has no state: it waits for that of another member".to_owned())
        }
    }

    /// If a `Skip` repair is pending, returns the command's position and the members that have not yet agreed
    /// to skip the command.
    pub(super) fn awaited_skip(&self, cx: &Context) -> Option<(CommandPosition, Vec<MemberId>)> {
        let pending = cx.state.service.repairs.lock().pending.clone();
        if !cx.state.progress.lacks_state() {
            return None;
        }
        let Some(Repair::Skip { position, without }) = pending else { return None };
        let own = cx.settings.engine.member;
        let waits_to_skip =
            |member| self.report_of(member).is_some_and(|report| report.waits_to_skip == Some(position));
        // The operator has listed in `without` the members that need not agree. Ignore them only if a
        // majority is waiting to skip the command, because otherwise a majority may already have applied it.
        // A witness applies nothing.
        let has_not_applied =
            |member| member == own || waits_to_skip(member) || self.witnesses.contains(&member);
        let is_majority = cx.members.has_majority(has_not_applied);
        let is_excused =
            |member| is_majority && without.contains(&member) && !self.connected.contains(&member);
        let missing = others(cx).filter(|member| !waits_to_skip(*member) && !is_excused(*member)).collect();
        Some((position, missing))
    }

    /// If the application has no state, returns a message that tells the operator what the ordered repair is
    /// waiting for.
    pub(crate) fn awaited_repair(&self, cx: &Context) -> Option<String> {
        if cx.state.progress.lacks_state() && self.has_only_newer_sources(cx) {
            let with_way_back = self.sources().filter(|member| self.has_way_back(*member));
            let with_way_back: Vec<String> = with_way_back.map(|member| member.to_string()).collect();
            let or_roll_back = if with_way_back.is_empty() {
                String::new()
            } else {
                format!(", or roll one of them back, namely member {}", with_way_back.join(" or "))
            };
            return Some(format!(
                "it needs the state of another member, and all that have one run a newer build: upgrade this member \
                 too{or_roll_back} (see docs/SERVICES.md#upgrade-your-service)"
            ));
        }
        if let Some((position, members)) = self.awaited_skip(cx) {
            let members: Vec<String> = members.iter().map(ToString::to_string).collect();
            let others = if members.is_empty() {
                String::new()
            } else {
                format!(", and these members do not wait for that yet: {}", members.join(", "))
            };
            return Some(format!(
                "it waits to skip the command at position {position}{others} (see docs/RECOVERY.md#a-poison-command)"
            ));
        }
        if !cx.state.progress.lacks_state() {
            return None;
        }
        match cx.state.service.repairs.lock().pending {
            // The source was upgraded after the order.
            Some(Repair::TakeState(source)) if !self.can_load_state_of(cx, source) => {
                let or_roll_back = if self.has_way_back(source) { ", or roll that one back" } else { "" };
                Some(format!(
                    "it has to copy the state of member {source}, which runs a newer build: upgrade this member \
                     too{or_roll_back} (see docs/SERVICES.md#upgrade-your-service)"
                ))
            }
            Some(Repair::TakeState(source)) => Some(format!(
                "it copies the state of member {source}, as an operator has ordered \
                     (see docs/RECOVERY.md#a-service-that-is-not-deterministic)"
            )),
            // Without an order, the replica waits only if the application has refused a checkpoint.
            _ => {
                cx.state.service.refusal.get()?;
                // The probes show this to anybody, so it leaves out the application's words.
                let why = cx.state.service.load_of_newer_build.lock().clone();
                Some(format!(
                    "it waits for the state of another member, because it cannot load its checkpoint: {} \
                     (see docs/RECOVERY.md#the-application-refuses-a-checkpoint)",
                    why.as_deref().unwrap_or("its log says why")
                ))
            }
        }
    }

    /// Reads the `Skip`, `Digest` and `Readable` requests in a committed log entry, because they concern
    /// earlier decrees. Runs before the same iteration of the event loop passes any entry to the application.
    pub(crate) fn read_ahead(&mut self, cx: &mut Context, vote: &Vote) {
        if cx.state.service.read_ahead(vote) {
            // Write the skipped command's position to `repairs.dat` before the log on disk shows the `Skip`
            // request as committed. Otherwise a replay could execute that command.
            self.store_repairs(cx);
            self.needs_evaluation = true;
            cx.wants_links = true;
        }
        if cx.settings.engine.is_witness {
            // A member that starts from this witness's files must not meet the repaired fault again.
            let repaired_at = |kind| match kind {
                Kind::Skip(position) => Some(position.decree),
                Kind::Digest(record) if record.basis == Basis::Operator => Some(record.decree),
                _ => None,
            };
            let repairs = vote.request_slices().filter_map(Kind::about_the_past).filter_map(repaired_at);
            cx.events.extend(repairs.map(Event::SaveCheckpoint));
        }
    }

    /// Delays execution while log entries are being fetched, because a later entry may order one of the
    /// fetched commands to be skipped.
    pub(crate) fn hold_execution(&mut self, cx: &Context, actions: &mut Vec<Action>) {
        let is_fetching = cx.state.service.is_on() && cx.core.is_fetching();
        if self.repairing.holds_execution != is_fetching {
            self.repairing.holds_execution = is_fetching;
            cx.state.order.lock().set_reading_ahead(is_fetching);
            // The empty list only wakes the execution thread.
            actions.push(Action::Apply(Vec::new()));
        }
    }

    /// A replica without a state can become primary solely to propose skipping a command. During that time,
    /// this function filters the work for the application. Returns whether `apply` must be dropped.
    pub(crate) fn hides_from_application(&mut self, cx: &mut Context, apply: &mut Apply) -> bool {
        match apply {
            Apply::Status { is_primary: true }
                if self.repairing.votes_without_state && cx.state.progress.lacks_state() =>
            {
                self.repairing.leads_only_to_skip = true;
                self.repairing.has_proposed = false;
                self.needs_evaluation = true;
                cx.wants_links = true;
                // The application is not told that this replica has become primary. Replace the notification
                // with an order to resume execution.
                let is_paused = false;
                *apply = Apply::Hold(is_paused);
                false
            }
            // An application that was not told of the leadership is not told of its end or its recovery.
            Apply::Status { is_primary: false } => mem::take(&mut self.repairing.leads_only_to_skip),
            Apply::PrimaryRecovered => self.repairing.leads_only_to_skip,
            // Drop the tokens. The `Skip` request bypassed the request queue, so executing it must not free
            // space in that queue.
            Apply::Execute { vote, tokens, .. }
                if self.repairing.leads_only_to_skip
                    && vote.request_slices().any(|request| Kind::skip_in(request).is_some()) =>
            {
                tokens.clear();
                false
            }
            _ => false,
        }
    }

    /// Has `repairs.dat` written, if the repairs have changed.
    fn store_repairs(&mut self, cx: &mut Context) {
        let repairs = cx.state.service.repairs.lock();
        if *repairs != self.repairing.written {
            self.repairing.written = repairs.clone();
            cx.metadata.order(MetadataWrite::Repairs(repairs.clone()));
        }
    }

    /// The position of the command to skip, once all members are waiting to skip that command.
    pub(crate) fn agreed_skip(&self, cx: &Context) -> Option<CommandPosition> {
        let (position, missing) = self.awaited_skip(cx)?;
        let is_member = cx.members.contains(cx.settings.engine.member);
        if missing.is_empty() && is_member { Some(position) } else { None }
    }

    /// If the operator chooses a different member's state as correct while this replica is waiting to copy a
    /// state, copies from that member instead.
    fn switch_to_chosen_source(&self, cx: &Context) {
        let is_chosen = |member: &&MemberId| self.state_of(**member).is_some_and(|state| state.is_chosen);
        if let Some(Repair::TakeState(source)) = &mut cx.state.service.repairs.lock().pending
            && cx.state.progress.lacks_state()
            && let Some(chosen) = self.present.iter().find(is_chosen)
        {
            *source = *chosen;
        }
    }

    /// Proposes the skip once in this term, if all members wait for it and this replica leads for that.
    fn propose_agreed_skip(&mut self, cx: &mut Context) {
        let Some(position) = self.agreed_skip(cx) else { return };
        if !self.repairing.leads_only_to_skip || self.repairing.has_proposed {
            return;
        }
        self.repairing.has_proposed = true;
        let no_time = None;
        let payload = Kind::Skip(position).bare(no_time);
        let token = RequestToken(Cookie::NONE.0);
        let request = Request { payload, token, exclusive: true, last_decree: false };
        cx.events.push(Event::Command(Command::Replicate(vec![request])));
    }

    /// Advances the repair that an operator has ordered: copying another member's state, or skipping a
    /// command. Returns the reason if the replica has to restart.
    pub(super) fn watch_repairs(
        &mut self,
        cx: &mut Context,
        now: Instant,
        is_periodic: bool,
    ) -> Option<StopReason> {
        self.propose_agreed_skip(cx);
        let mut must_restart = mem::take(&mut self.repairing.needs_restart);
        self.switch_to_chosen_source(cx);

        let state = &cx.state;
        let repairing = &mut self.repairing;
        let lacks_state = state.progress.lacks_state();
        // Keep voting during a repair, even without a state. The set may need this member to commit a `Skip`
        // request. The member whose state is being copied may also need this member to find out which entries
        // are committed.
        let awaits_repair = lacks_state && state.service.repairs.lock().pending.is_some();
        if awaits_repair && !repairing.votes_without_state {
            repairing.votes_without_state = true;
            cx.events.insert(0, Event::CountsWithoutState);
        }
        // Restart if this replica became primary without a state and has since received a state. The
        // application was never told that the replica is primary.
        if repairing.leads_only_to_skip && !lacks_state {
            must_restart = true;
        }

        let mut repairs = state.service.repairs.lock();
        repairing.request_checkpoint_after_skip(cx, &repairs);

        // A repair ends when the skip is committed, or when a state has arrived. Just after the order, the
        // replica still has its old state, so a state does not count while a restart is due.
        match repairs.pending {
            Some(Repair::Skip { position, .. }) if lacks_state && repairs.skips.contains(&position) => {
                tracing::warn!("the members have agreed to skip the command at position {position}");
                RareBranch::SkipAgreed.reached();
                repairs.pending = None;
                must_restart = true;
            }
            Some(_) if !lacks_state && !must_restart => {
                // For a state in memory, the repair is complete only after a new checkpoint. Otherwise a
                // restart would lose the copied state.
                let needed = state.stored.skips_through().max(repairing.startup_checkpoint.next());
                let is_saved = || cx.files.current_checkpoint().is_some_and(|saved| saved >= needed);
                if state.stored.is_on() || is_saved() {
                    tracing::warn!("the repair is complete: this replica has the state of another member");
                    RareBranch::StateTaken.reached();
                    repairs.pending = None;
                    if !is_saved() {
                        // Only a checkpoint makes an empty member copy this store [XFER-62].
                        cx.events.push(Event::SaveCheckpoint(needed));
                    }
                } else if is_periodic {
                    cx.events.push(Event::SaveCheckpoint(needed));
                }
            }
            _ => {}
        }
        drop(repairs);
        self.store_repairs(cx);

        if let Some(waits_for) = self.awaited_repair(cx)
            && is_periodic
            && !must_restart
        {
            cx.reports.tell_repair(now, &waits_for);
        }
        // No checkpoint was copied, but this is the reason for which the driver restarts a replica.
        if must_restart { Some(StopReason::CheckpointCopied) } else { None }
    }
}
