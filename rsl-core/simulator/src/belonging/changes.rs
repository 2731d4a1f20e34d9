//! Changes of the members, in the same stages as in production: questions, review, introductions, proposal.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::hosts::RunId;
use super::transfers::learn_address;
use super::{Driver, Event};
use crate::plan::Defaults;
use rsl_core_node::{Check, Cookie, LastChange};
use rsl_core_protocol::engine::{ConnectionId, Direction, Engine, Event as EngineEvent, Origin, Probe};
use rsl_core_protocol::types::{Decree, Instant, MemberId, MemberSet};
use rsl_core_protocol::wire::{Announcement, Message, Named};

/// A question to a member uses this connection number plus the index of its change.
pub(super) const FIRST_QUESTION_CONNECTION: u64 = 1 << 62;
/// How long a change waits for its introductions, and how long each stage waits for its answers.
const INTRODUCTION_TIMEOUT: Duration = Duration::from_secs(1);
const STAGE_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Clone, Copy)]
enum Stage {
    Asked,
    Reviewed(Instant),
    Introduced,
}

pub(super) struct Change {
    primary: RunId,
    proposal: rsl_core_node::Change,
    /// The number of the configuration that the change would begin.
    number: u32,
    stage: Stage,
    probes: Vec<Probe>,
    /// The members that have confirmed their introduction.
    told: Vec<MemberId>,
}

impl Driver<'_> {
    /// Asks a primary for a change. Returns whether one has begun it.
    pub(super) fn begin_change(&mut self, add: Option<usize>, remove: Option<usize>) -> bool {
        let Some(host) = self.primary() else { return false };
        let Some(run) = &self.hosts[host].run else { return false };
        let (primary, state, status) = (run.id, &run.member.machine.state, run.member.node.core().status());
        if add.is_some() && status.log_range.checkpointed_decree == Decree::ZERO {
            // The manual asks for a checkpoint first.
            self.ask_for_checkpoint(host);
            return false;
        }
        let present = state.configuration.lock().clone();
        let mut members = MemberSet::clone(&present.members);
        members.nodes.retain(|node| remove.is_none_or(|host| self.hosts[host].node.id != node.id));
        members.nodes.extend(
            add.map(|host| self.hosts[host].node.clone()).filter(|node| !present.members.contains(node.id)),
        );
        let check = if self.scenario.defaults == Defaults::New { Check::Newcomers } else { Check::Nothing };
        let Ok(proposal) =
            rsl_core_node::Change::new(state, (present.number, present.members), members, check)
        else {
            return false;
        };
        let connected =
            || run.links.iter().filter(|(_, link)| link.connection.is_some()).map(|(id, _)| *id).collect();
        let asked = proposal.to_ask(self.hosts[host].node.id, connected);
        let probes: Vec<Probe> = asked.iter().map(|node| (node.id, None)).collect();
        let (index, number) = (self.changes.len(), present.number + 1);
        self.changes.push(Change {
            primary,
            proposal,
            number,
            stage: Stage::Asked,
            probes: probes.clone(),
            told: Vec::new(),
        });
        for (member, _) in probes {
            self.ask(index, member, Engine::question_for_newcomers(status.version));
        }
        self.after(STAGE_INTERVAL, Event::Change(index));
        true
    }

    /// Sends a question to the learn port of a proposed member.
    fn ask(&mut self, index: usize, member: MemberId, message: Message) {
        let Change { primary, proposal, .. } = &self.changes[index];
        let wanted = proposal.members.get(member).map(learn_address);
        if let Some(asked) = self.reach(primary.host, |node| Some(learn_address(node)) == wanted) {
            let (connection, address) = (
                ConnectionId(FIRST_QUESTION_CONNECTION + index as u64),
                learn_address(&self.hosts[primary.host].node),
            );
            self.give(
                asked,
                EngineEvent::Message {
                    from: Origin { connection, direction: Direction::Learn, address },
                    message,
                },
            );
        }
    }

    pub(super) fn take_answer(&mut self, host: usize, connection: u64, bytes: &Bytes) {
        let change =
            &mut self.changes[usize::try_from(connection - FIRST_QUESTION_CONNECTION).unwrap_or_default()];
        let address = learn_address(&self.hosts[host].node);
        let asked = change.proposal.members.nodes.iter().find(|node| learn_address(node) == address);
        let (Some(asked), Ok(message)) = (asked, Message::decode_packet_payload(bytes)) else { return };
        let Message::StatusResponse(answer) = &message else { return };
        match change.stage {
            Stage::Asked => {
                for (_, probe) in change.probes.iter_mut().filter(|(member, _)| *member == asked.id) {
                    *probe = Some((*answer, Announcement::find(&message, bytes)));
                }
            }
            Stage::Reviewed(_) | Stage::Introduced => {
                // A member confirms its introduction by repeating the number of its run.
                if matches!(Named::from(message), Named::InquiryResponse(answer) if answer.doubt.is_some_and(|doubt| doubt.run == answer.number))
                {
                    change.told.push(asked.id);
                }
            }
        }
    }

    pub(super) fn continue_change(&mut self, index: usize) {
        if self.next_stage(index).is_none() {
            self.counts.skipped += 1;
        }
    }

    /// Runs the next stage of a change. Returns `None` if the change fails.
    fn next_stage(&mut self, index: usize) -> Option<()> {
        let Change { primary, stage, ref proposal, ref probes, ref told, number } = self.changes[index];
        let (proposal, probes, untold) =
            (proposal.clone(), probes.clone(), proposal.without_untold(probes, told));
        let now = self.now;
        self.wake(primary, Duration::from_millis(1));
        let member = &mut self.run_of(primary)?.member;
        let (node, state) = (&mut member.node, &member.machine.state);
        let mut review =
            |probes| proposal.review(state, probes, |members, probes| node.introduce(&members, &probes)).ok();
        match stage {
            Stage::Asked => {
                review(probes)?;
                self.changes[index].stage = Stage::Reviewed(now);
            }
            Stage::Reviewed(since) => {
                if let Some(introductions) =
                    node.introductions().or_else(|| (now.since(since) >= INTRODUCTION_TIMEOUT).then(Vec::new))
                {
                    introductions.into_iter().for_each(|(member, message)| self.ask(index, member, message));
                    self.changes[index].stage = Stage::Introduced;
                }
            }
            Stage::Introduced => {
                untold.map_or(Some(()), review)?;
                let members = Arc::new(proposal.members.clone());
                // The previous change matters only with non-voting members, which this profile does not have.
                proposal
                    .submit(state, &LastChange::default(), Cookie::NONE, || Some(node.core().status()))
                    .ok()?;
                self.note(primary.host, || {
                    format!("proposes configuration {number} with {} members", members.nodes.len())
                });
                self.account.proposed.push((number, members));
                self.counts.reconfigured += 1;
                return Some(());
            }
        }
        self.after(STAGE_INTERVAL, Event::Change(index));
        Some(())
    }
}
