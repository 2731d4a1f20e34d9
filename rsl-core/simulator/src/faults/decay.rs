//! Damages the files of a running member, and makes saves hang. Also checks that a member stops offering a
//! checkpoint once it has found damage while sending it [XFER-56].

use std::time::Duration;

use crate::checks::checker::Violation;
use crate::rng::Rng;
use crate::world::disk::Harm;
use crate::world::network::ProcessId;
use crate::world::process::Work;
use crate::world::{Check, Event, World};
use rsl_core_node::Step;
use rsl_core_protocol::format::FileName;
use rsl_core_protocol::types::{Decree, Instant};
use rsl_core_protocol::wire::Message;

/// How often a hung save checks whether it may continue.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// After this many checks of its directory, a member must no longer offer a damaged checkpoint. The first
/// check withdraws it, but a message from before may still be waiting for a log write.
const CHECKS_TO_WITHDRAW: u32 = 3;

#[derive(Debug)]
pub(crate) struct Decay {
    rng: Rng,
    /// The next transfer of this kind finds a file of its source damaged.
    planned_damage: Option<TransferKind>,
    sent_damage: Vec<SentDamage>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TransferKind {
    Checkpoint,
    Log,
}

/// A damaged checkpoint that its member was asked to send.
#[derive(Debug)]
struct SentDamage {
    source: ProcessId,
    decree: Decree,
    /// How often the member has checked its directory since.
    checks: u32,
}

impl Decay {
    pub(crate) fn new(seed: u64) -> Decay {
        Decay { rng: Rng::new(seed, 1052), planned_damage: None, sent_damage: Vec::new() }
    }

    pub(crate) const fn damage_next_transfer(&mut self, kind: TransferKind) {
        self.planned_damage = Some(kind);
    }

    pub(crate) fn note_directory_check(&mut self, pid: ProcessId) {
        for sent in self.sent_damage.iter_mut().filter(|sent| sent.source == pid) {
            sent.checks += 1;
        }
    }
}

impl World<'_> {
    /// Damages a log or a checkpoint of a running member. Returns whether there was one that `may_hit`
    /// allows.
    pub(crate) fn damage_while_running(
        &mut self,
        node: usize,
        harm: Harm,
        may_hit: impl Fn(FileName) -> bool,
    ) -> bool {
        if self.pid_of(node).is_none() || !self.may_lose(node) {
            return false;
        }
        let machine = &mut self.nodes[node];
        let Some(text) = machine.disk.harm_among(harm, may_hit, &mut self.decay.rng) else { return false };
        machine.was_ever_damaged = true;
        machine.has_lost_way_back |= self.release.has_reached(node);
        self.counts.harmed += 1;
        self.trace.note(self.now, &[105, node as u64], || format!("node {node}, while it runs: {text}"));
        true
    }

    /// Damages a file just before `source` sends it, because damage at a random place is seldom read by
    /// anybody.
    pub(crate) fn damage_before_transfer(&mut self, source: ProcessId, request: &Message) {
        let decree = request.header().decree;
        let is_checkpoint = matches!(request, Message::FetchCheckpoint(_));
        let kind = if is_checkpoint { TransferKind::Checkpoint } else { TransferKind::Log };
        let is_planned = self.decay.planned_damage == Some(kind);
        let is_requested = |name| match name {
            FileName::Checkpoint(found) => is_checkpoint && found == decree,
            _ => !is_checkpoint,
        };
        let have_faults_ended = self.is_healed() || self.incident_state.is_calm;
        if !is_planned || have_faults_ended {
            return;
        }
        let has_damaged = self.damage_while_running(source.node, Harm::Flip, is_requested);
        if has_damaged {
            self.decay.planned_damage = None;
        }
    }

    /// Notes that `source` has begun to send the checkpoint of `decree` from its first byte.
    pub(crate) fn note_sent_checkpoint(&mut self, source: ProcessId, decree: Decree) {
        if self.nodes[source.node].disk.is_damaged(FileName::Checkpoint(decree)) {
            self.decay.sent_damage.push(SentDamage { source, decree, checks: 0 });
        }
    }

    /// Checks the checkpoint that a message offers.
    pub(crate) fn check_offer(&mut self, pid: ProcessId, message: &Message) -> Check {
        let decree = match message {
            Message::StatusResponse(status) => status.log.checkpointed_decree,
            Message::Join(join) => join.log.checkpointed_decree,
            _ => return Ok(()),
        };
        let is_known = |sent: &SentDamage| {
            sent.source == pid && sent.decree == decree && sent.checks >= CHECKS_TO_WITHDRAW
        };
        if self.decay.sent_damage.iter().any(is_known) {
            let text = format!("node {} still offers its damaged checkpoint {decree}", pid.node);
            return Err(Violation::new("XFER-56", text));
        }
        Ok(())
    }

    /// Notes that a member has saved or copied this checkpoint, which replaces a damaged one of that name.
    pub(crate) fn note_new_checkpoint(&mut self, pid: ProcessId, decree: Decree) {
        self.decay.sent_damage.retain(|sent| sent.source != pid || sent.decree != decree);
    }

    /// When to try `event` again, if it ends a save that hangs.
    pub(crate) fn save_hangs_until(&mut self, event: &Event) -> Option<Instant> {
        let (Event::Worked(pid) | Event::SavedAside(pid)) = *event else { return None };
        let hangs = self.nodes[pid.node].conditions.hung_save_until > self.now;
        let saves_in_place = matches!(self.process(pid)?.work, Some(Work::Step(Step::Save(..))));
        let ends_save = saves_in_place || matches!(event, Event::SavedAside(_));
        if hangs && ends_save { Some(self.now + POLL_INTERVAL) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use crate::plan::{Plan, Profile};
    use rsl_core_protocol::types::RareBranch;

    /// [XFER-57]
    #[test]
    fn a_long_wait_for_the_turn_ends_well() {
        let plan = Plan { seed: 0, ..Plan::at_one_site(6, Profile::Belonging) };
        crate::reach_outcome(&plan, |outcome, _| outcome.rare[RareBranch::SavedOutOfTurn as usize] > 0);
    }
}
