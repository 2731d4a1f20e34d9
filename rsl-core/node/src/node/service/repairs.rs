//! Carries out an operator's repair: take the state of another member [V7-50], or skip a command [V7-52].
//!
//! Both begin alike. The replica restarts without the state of its application, follows the log, and copies a state when one can be
//! had. No state can be had if the same command ends every member. Then each of them says that it waits, which shows that it has not
//! applied the command. When all have said so, they elect a primary without a state, which proposes the skip as a log entry. Only that
//! entry, once it is committed, lets a member skip the command.

use std::mem;

use super::Service;
use crate::engine::{Apply, Command, Consensus, Event, Request, RequestToken, StopReason};
use crate::format::{Repair, Repairs, Subject};
use crate::node::context::Context;
use crate::node::peers::Peers;
use crate::node::{Action, Mark};
use crate::replicated::Kind;
use crate::shared::{Cookie, Grouping};
use crate::start::Started;
use crate::types::{CommandPosition, Decree, Instant, MemberId, RareBranch};
use crate::wire::Vote;

#[derive(Debug)]
pub(super) struct Repairing {
    /// The contents of the file.
    written: Repairs,
    /// The checkpoint at the start.
    checkpoint: Decree,
    /// The engine was told that it counts without a state, and whether it leads so.
    counts: bool,
    leads: bool,
    has_proposed: bool,
    /// The execution was told to stay behind a transfer.
    reads_ahead: bool,
    /// The last skip after which this replica has asked for a checkpoint.
    asked_after: Decree,
    /// An operator has given another order.
    has_order: bool,
}

impl Repairing {
    pub(super) fn new<J>(started: &Started<J>) -> Repairing {
        Repairing {
            written: started.repairs.clone(),
            checkpoint: started.recovered.checkpoint.map_or(Decree::ZERO, |info| info.decree),
            counts: false,
            leads: false,
            has_proposed: false,
            reads_ahead: false,
            asked_after: Decree::ZERO,
            has_order: false,
        }
    }
}

impl Service {
    pub(crate) const fn leads_untold(&self) -> bool {
        self.repairing.leads
    }

    pub(crate) const fn counts_without_state(&self) -> bool {
        self.repairing.counts
    }

    /// The small files of the directory may have been deleted.
    pub(crate) fn forget_written_repairs(&mut self) {
        self.repairing.written = Repairs::default();
    }

    pub(super) fn take_state(
        &mut self,
        cx: &Context<impl Consensus>,
        peers: Peers<'_>,
        source: MemberId,
    ) -> Result<(), String> {
        // A replica that starts after it has stopped for a difference enters no configuration, and knows only that of its state.
        let is_member = cx.members.contains(source) || cx.core.status().state_members.contains(source);
        let pending = &mut cx.state.service.repairs.lock().pending;
        if source == cx.settings.engine.member || !is_member {
            return Err(format!("{source} is not another member of its set"));
        } else if peers.summaries.has_other_history() {
            return Err(format!(
                "it has executed other requests, and the state of another member does not repair its log (see {})",
                Subject::Requests.section()
            ));
        }
        tracing::warn!(%source, "an operator has this replica give up its state, and take that of another member");
        (*pending, self.repairing.has_order) = (Some(Repair::TakeState(source)), true);
        Ok(())
    }

    /// The command that this replica waits to skip, and the members that have yet to say the same.
    pub(super) fn awaited_skip(
        &self,
        cx: &Context<impl Consensus>,
    ) -> Option<(CommandPosition, Vec<MemberId>)> {
        let pending =
            cx.state.service.repairs.lock().pending.clone().filter(|_| cx.state.progress.lacks_state());
        let Some(Repair::Skip { position, without }) = pending else { return None };
        let own = cx.settings.engine.member;
        let waits =
            |member| self.report_of(member).is_some_and(|report| report.waits_to_skip == Some(position));
        // An order never overrules a majority, which may have applied the command.
        let is_majority = cx.members.has_majority(|member| member == own || waits(member));
        let is_gone = |member| is_majority && without.contains(&member) && !self.connected.contains(&member);
        let members = cx.members.nodes.iter().map(|node| node.id);
        Some((
            position,
            members.filter(|member| *member != own && !waits(*member) && !is_gone(*member)).collect(),
        ))
    }

    /// What a repair waits for while the application has no state.
    pub(crate) fn awaited_repair(&self, cx: &Context<impl Consensus>) -> Option<String> {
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
        match cx.state.service.repairs.lock().pending {
            Some(Repair::TakeState(source)) if cx.state.progress.lacks_state() => Some(format!(
                "it copies the state of member {source}, as an operator has ordered \
                     (see docs/RECOVERY.md#a-service-that-is-not-deterministic)"
            )),
            _ if cx.state.progress.lacks_state() => {
                Some(format!("it waits for the state of another member: {}", cx.state.service.refusal.get()?))
            }
            _ => None,
        }
    }

    /// Takes a committed vote before the application gets any of its turn.
    pub(crate) fn read_ahead(&mut self, cx: &mut Context<impl Consensus>, vote: &Vote) {
        if cx.state.service.note_skips(vote) {
            // The file has it before the log proves it, so no replay meets the command without it.
            self.store_repairs(cx);
            (self.has_news, cx.wants_links) = (true, true);
        }
    }

    /// A member that has missed a skip fetches that soon after the command.
    pub(crate) fn hold_execution(&mut self, cx: &Context<impl Consensus>, actions: &mut Vec<Action>) {
        let is_fetching = cx.state.service.is_on() && cx.core.is_fetching();
        if mem::replace(&mut self.repairing.reads_ahead, is_fetching) != is_fetching {
            cx.state.order.lock().set_reading_ahead(is_fetching);
            actions.push(Action::Apply(Vec::new()));
        }
    }

    /// Takes what the engine has for the application in a term without a state. Such a primary only proposes the skip.
    /// Returns whether the application must not get it.
    pub(crate) fn leads_without_state(
        &mut self,
        cx: &mut Context<impl Consensus>,
        apply: &mut Apply,
    ) -> bool {
        match apply {
            Apply::Status { is_primary: true }
                if self.repairing.counts && cx.state.progress.lacks_state() =>
            {
                (self.repairing.leads, self.repairing.has_proposed) = (true, false);
                (self.has_news, cx.wants_links) = (true, true);
                // That is all that a promotion means for the execution.
                *apply = Apply::Hold(false);
                false
            }
            Apply::Status { is_primary: false } => mem::take(&mut self.repairing.leads),
            Apply::PrimaryRecovered => self.repairing.leads,
            // That request has not passed the admission.
            Apply::Execute { vote, tokens, .. }
                if self.repairing.leads
                    && vote.request_slices().any(|request| Kind::skip_in(request).is_some()) =>
            {
                tokens.clear();
                false
            }
            _ => false,
        }
    }

    fn store_repairs(&mut self, cx: &mut Context<impl Consensus>) {
        let repairs = cx.state.service.repairs.lock();
        if *repairs != self.repairing.written {
            self.repairing.written = repairs.clone();
            cx.marks.order(Mark::Repairs(repairs.clone()));
        }
    }

    /// The command that all members wait to skip.
    pub(crate) fn agreed_skip(&self, cx: &Context<impl Consensus>) -> Option<CommandPosition> {
        let (position, missing) = self.awaited_skip(cx)?;
        (missing.is_empty() && cx.members.contains(cx.settings.engine.member)).then_some(position)
    }

    /// Returns the reason if the replica has to restart.
    pub(super) fn watch_repairs(
        &mut self,
        cx: &mut Context<impl Consensus>,
        now: Instant,
        is_periodic: bool,
    ) -> Option<StopReason> {
        if let Some(position) = self.agreed_skip(cx).filter(|_| self.repairing.leads)
            && !mem::replace(&mut self.repairing.has_proposed, true)
        {
            let (payload, token) = (Kind::Skip(position).bare(None), RequestToken(Cookie::NONE.0));
            let request = Request { payload, token, exclusive: true, last_decree: false };
            cx.events.push(Event::Command(Command::Replicate(vec![request])));
        }
        let mut restarts = mem::take(&mut self.repairing.has_order);
        let (state, repairing) = (&cx.state, &mut self.repairing);
        let lacks_state = state.progress.lacks_state();
        // Its vote may be needed for the skip, or for its source to learn what is committed.
        let waits = lacks_state && state.service.repairs.lock().pending.is_some();
        if waits && !mem::replace(&mut repairing.counts, true) {
            cx.events.insert(0, Event::CountsWithoutState);
        }
        // A state has arrived in a term of which the application knows nothing.
        restarts |= repairing.leads && !lacks_state;
        let mut repairs = state.service.repairs.lock();
        // A member that joins from a later checkpoint never meets the command.
        let skipped = repairs.skips.last().map_or(Decree::ZERO, |skip| skip.decree);
        if skipped > repairing.asked_after.max(cx.files.current_checkpoint().unwrap_or_default())
            && state.admission.is_open()
            && state.admission.submit(Kind::Checkpoint.bare(None), Cookie::NONE, Grouping::Batched).is_ok()
        {
            repairing.asked_after = skipped;
        }
        match repairs.pending {
            Some(Repair::Skip { position, .. }) if lacks_state && repairs.skips.contains(&position) => {
                tracing::warn!("the members have agreed to skip the command at position {position}");
                RareBranch::SkipAgreed.reached();
                (repairs.pending, restarts) = (None, true);
            }
            Some(_) if !lacks_state && !restarts => {
                // A state in memory would be lost at the next start without a checkpoint of its own.
                let needed = state.stored.skips_through().max(repairing.checkpoint.next());
                if state.stored.is_on() || cx.files.current_checkpoint().is_some_and(|saved| saved >= needed)
                {
                    tracing::warn!("the repair is complete: this replica has the state of another member");
                    RareBranch::StateTaken.reached();
                    repairs.pending = None;
                } else if is_periodic {
                    cx.events.push(Event::SaveCheckpoint(needed));
                }
            }
            _ => {}
        }
        drop(repairs);
        self.store_repairs(cx);
        if let Some(waits_for) = self.awaited_repair(cx).filter(|_| is_periodic && !restarts) {
            cx.reports.tell_repair(now, &waits_for);
        }
        restarts.then_some(StopReason::CheckpointCopied)
    }
}
