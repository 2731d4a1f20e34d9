//! Carries out an operator's repair: take the state of another member [V7-50], or skip a command [V7-52].
//!
//! Both begin alike. The replica restarts without the state of its application, follows the log, and copies a state when one can be
//! had. No state can be had if the same command ends every member. Then each of them says that it waits, which shows that it has not
//! applied the command. When all have said so, they skip it.

use std::mem;

use super::Service;
use crate::engine::{Consensus, Event, StopReason};
use crate::format::{Repair, Repairs, Subject};
use crate::node::{Action, Mark, ReplicaNode};
use crate::start::Started;
use crate::types::{CommandPosition, Decree, Instant, MemberId, RareBranch};

#[derive(Debug)]
pub(super) struct Repairing {
    /// The contents of the file.
    written: Repairs,
    /// The checkpoint and the newest vote at the start.
    checkpoint: Decree,
    accepted: Decree,
    /// An operator has given another order.
    has_order: bool,
}

impl Repairing {
    pub(super) fn new<J>(started: &Started<J>) -> Repairing {
        Repairing {
            written: started.repairs.clone(),
            checkpoint: started.recovered.checkpoint.map_or(Decree::ZERO, |info| info.decree),
            accepted: started.recovered.accepted.decree(),
            has_order: false,
        }
    }
}

impl Service {
    /// The small files of the directory may have been deleted.
    pub(in crate::node) fn forget_written_repairs(&mut self) {
        self.repairing.written = Repairs::default();
    }
}

impl<C: Consensus> ReplicaNode<C> {
    pub(super) fn take_state(&mut self, source: MemberId) -> Result<(), String> {
        // A replica that starts after it has stopped for a difference enters no configuration, and knows only that of its state.
        let is_member =
            self.summaries.members.contains(source) || self.core.status().state_members.contains(source);
        let pending = &mut self.state.service.repairs.lock().pending;
        if source == self.settings.engine.member || !is_member {
            return Err(format!("{source} is not another member of its set"));
        } else if self.has_other_history() {
            return Err(format!(
                "it has executed other requests, and the state of another member does not repair its log (see {})",
                Subject::Requests.section()
            ));
        }
        tracing::warn!(%source, "an operator has this replica give up its state, and take that of another member");
        (*pending, self.service.repairing.has_order) = (Some(Repair::TakeState(source)), true);
        Ok(())
    }

    /// The command that this replica waits to skip, and the members that have yet to say the same.
    pub(super) fn awaited_skip(&self) -> Option<(CommandPosition, Vec<MemberId>)> {
        let pending =
            self.state.service.repairs.lock().pending.clone().filter(|_| self.state.progress.lacks_state());
        let Some(Repair::Skip { position, without }) = pending else { return None };
        let (service, own) = (&self.service, self.settings.engine.member);
        let waits =
            |member| service.report_of(member).is_some_and(|report| report.waits_to_skip == Some(position));
        let is_gone = |member| without.contains(&member) && !service.connected.contains(&member);
        let members = self.summaries.members.nodes.iter().map(|node| node.id);
        Some((
            position,
            members.filter(|member| *member != own && !waits(*member) && !is_gone(*member)).collect(),
        ))
    }

    /// What a repair waits for while the application has no state.
    pub(in crate::node) fn awaited_repair(&self) -> Option<String> {
        if let Some((position, members)) = self.awaited_skip() {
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
        match self.state.service.repairs.lock().pending {
            Some(Repair::TakeState(source)) if self.state.progress.lacks_state() => Some(format!(
                "it copies the state of member {source}, as an operator has ordered \
                     (see docs/RECOVERY.md#a-service-that-is-not-deterministic)"
            )),
            _ => None,
        }
    }

    /// The command that all members wait to skip.
    fn agreed_skip(&self) -> Option<CommandPosition> {
        let (position, missing) = self.awaited_skip()?;
        (missing.is_empty() && self.summaries.members.contains(self.settings.engine.member))
            .then_some(position)
    }

    /// Returns the reason if the replica has to restart.
    pub(super) fn watch_repairs(
        &mut self,
        now: Instant,
        is_due: bool,
        actions: &mut Vec<Action>,
    ) -> Option<StopReason> {
        let (agreed, mut restarts) = (self.agreed_skip(), mem::take(&mut self.service.repairing.has_order));
        let (state, repairing) = (&self.state, &mut self.service.repairing);
        let (lacks_state, finished) = (state.progress.lacks_state(), state.progress.finished());
        if !lacks_state && finished >= repairing.accepted {
            state.service.breadcrumb.lock().end_start(finished);
        }
        let mut repairs = state.service.repairs.lock();
        let told = self.service.heard.values().flat_map(|heard| &heard.report.skips).copied();
        repairs.add_skips(&told.chain(agreed).collect::<Vec<_>>());
        match repairs.pending {
            Some(Repair::Skip { position, .. }) if lacks_state && repairs.skips.contains(&position) => {
                tracing::warn!("the members have agreed to skip the command at position {position}");
                RareBranch::SkipAgreed.reached();
                (repairs.pending, restarts) = (None, true);
            }
            Some(_) if !lacks_state && !restarts => {
                // A state in memory would be lost at the next start without a checkpoint of its own.
                let needed = state.stored.skips_through().max(repairing.checkpoint.next());
                if state.stored.is_on()
                    || self.files.current_checkpoint().is_some_and(|saved| saved >= needed)
                {
                    tracing::warn!("the repair is complete: this replica has the state of another member");
                    RareBranch::StateTaken.reached();
                    repairs.pending = None;
                } else if is_due {
                    self.events.push(Event::SaveCheckpoint(needed));
                }
            }
            _ => {}
        }
        if *repairs != repairing.written {
            repairing.written = repairs.clone();
            actions.push(Action::Mark(Mark::Repairs(repairs.clone())));
        }
        drop(repairs);
        if let Some(waits_for) = self.awaited_repair().filter(|_| is_due && !restarts) {
            self.reports.tell_repair(now, &waits_for);
        }
        restarts.then_some(StopReason::CheckpointCopied)
    }
}
