//! Damages the files of a running member, and makes saves hang. Also checks that a member stops offering a
//! checkpoint once it has found damage while sending it [XFER-56].

use std::time::Duration;

use crate::checks::checker::Violation;
use crate::rng::Rng;
use crate::world::disk::Harm;
use crate::world::network::End;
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
    /// The next transfer of a checkpoint (true) or of a log (false) finds such a file of its source damaged.
    pub(crate) awaits_checkpoint: Option<bool>,
    met: Vec<MetDamage>,
}

/// A damaged checkpoint that its member was asked to send.
#[derive(Debug)]
struct MetDamage {
    source: End,
    decree: Decree,
    /// How often the member has checked its directory since.
    checks: u32,
}

impl Decay {
    pub(crate) fn new(seed: u64) -> Decay {
        Decay { rng: Rng::new(seed, 1052), awaits_checkpoint: None, met: Vec::new() }
    }

    pub(crate) fn note_directory_check(&mut self, end: End) {
        for met in self.met.iter_mut().filter(|met| met.source == end) {
            met.checks += 1;
        }
    }
}

impl World<'_> {
    /// Damages a log or a checkpoint of a running member. Returns whether there was one that `may_hit`
    /// allows.
    pub(crate) fn rot(&mut self, node: usize, harm: Harm, may_hit: impl Fn(FileName) -> bool) -> bool {
        if self.end(node).is_none() || !self.may_lose(node) {
            return false;
        }
        let known = &mut self.nodes[node];
        let Some(text) = known.disk.harm_among(harm, may_hit, &mut self.decay.rng) else { return false };
        known.has_suffered = true;
        known.has_lost_way_back |= self.release.has_reached(node);
        self.counts.harmed += 1;
        self.trace.note(self.now, &[105, node as u64], || format!("node {node}, while it runs: {text}"));
        true
    }

    /// Damages a file just before `source` sends it, because damage at a random place is seldom read by
    /// anybody.
    pub(crate) fn rot_before_transfer(&mut self, source: End, request: &Message) {
        let decree = request.header().decree;
        let is_checkpoint = matches!(request, Message::FetchCheckpoint(_));
        let is_due = self.decay.awaits_checkpoint == Some(is_checkpoint);
        let is_asked = |name| match name {
            FileName::Checkpoint(found) => is_checkpoint && found == decree,
            _ => !is_checkpoint,
        };
        if is_due && !self.is_healed() && !self.course.is_calm && self.rot(source.node, Harm::Flip, is_asked)
        {
            self.decay.awaits_checkpoint = None;
        }
    }

    /// Notes that `source` has begun to send the checkpoint of `decree` from its first byte.
    pub(crate) fn note_sent_checkpoint(&mut self, source: End, decree: Decree) {
        if self.nodes[source.node].disk.is_damaged(FileName::Checkpoint(decree)) {
            self.decay.met.push(MetDamage { source, decree, checks: 0 });
        }
    }

    /// Checks the checkpoint that a message offers.
    pub(crate) fn check_offer(&mut self, end: End, message: &Message) -> Check {
        let decree = match message {
            Message::StatusResponse(status) => status.log.checkpointed_decree,
            Message::Join(join) => join.log.checkpointed_decree,
            _ => return Ok(()),
        };
        let is_known =
            |met: &MetDamage| met.source == end && met.decree == decree && met.checks >= CHECKS_TO_WITHDRAW;
        if self.decay.met.iter().any(is_known) {
            let text = format!("node {} still offers its damaged checkpoint {decree}", end.node);
            return Err(Violation::new("XFER-56", text));
        }
        Ok(())
    }

    /// Notes that a member has saved or copied this checkpoint, which replaces a damaged one of that name.
    pub(crate) fn note_new_checkpoint(&mut self, end: End, decree: Decree) {
        self.decay.met.retain(|met| met.source != end || met.decree != decree);
    }

    /// When to try `event` again, if it ends a save that hangs.
    pub(crate) fn save_hangs_until(&mut self, event: &Event) -> Option<Instant> {
        let (Event::Worked(end) | Event::SavedAside(end)) = *event else { return None };
        let hangs = self.nodes[end.node].conditions.hung_save > self.now;
        let saves_in_place = matches!(self.process(end)?.work, Some(Work::Step(Step::Save(..))));
        (hangs && (saves_in_place || matches!(event, Event::SavedAside(_)))).then(|| self.now + POLL_INTERVAL)
    }
}

#[cfg(test)]
mod tests {
    use crate::{Profile, simulate};
    use rsl_core_protocol::types::RareBranch;

    /// [XFER-56] [XFER-57]
    #[test]
    fn a_damaged_checkpoint_and_a_long_wait_for_the_turn_end_well() {
        for (seed, profile, branch) in [
            (5080, Profile::Damage, RareBranch::CheckpointWithdrawn),
            (6, Profile::Belonging, RareBranch::SavedOutOfTurn),
        ] {
            let outcome = simulate(seed, profile, None);
            assert_eq!(outcome.violation, None, "seed {seed}");
            assert!(outcome.rare[branch as usize] > 0, "seed {seed} does not reach {branch:?}");
        }
    }
}
