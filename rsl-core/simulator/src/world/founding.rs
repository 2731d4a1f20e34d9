//! Simulates an operator who runs `rsl init`, and checks that no set begins without it [V7-69].
//!
//! The operator marks each founder's first directory once, before its start or beside it. A directory that
//! replaces a lost one gets no mark, nor do those of a newcomer or of a set that a tool has made.

use std::path::Path;
use std::time::Duration;

use super::process::DIRECTORY;
use super::{Check, Event, World};
use crate::checks::checker::Violation;
use crate::checks::soundness::Soundness;
use crate::rng::Rng;
use rsl_core_protocol::format::FOUNDER_FILE;
use rsl_core_protocol::types::{Ballot, Decree};
use rsl_core_storage::tools::{InitError, init};

/// The pause before the operator repeats a command that a failing disk has refused.
const RETRY_DELAY: Duration = Duration::from_millis(100);

impl World<'_> {
    /// Schedules `rsl init` at a founder, if the set needs that.
    pub(crate) fn plan_init(&mut self, node: usize) {
        if self.plan.needs_marks {
            // A stream of its own leaves the other draws of the run alone.
            let mut rng = Rng::new(self.plan.seed, 2_000 + node as u64);
            let delay = if rng.chance(500) { Duration::ZERO } else { rng.millis(0, 5_000) };
            self.after(delay, Event::Init(node));
        }
    }

    /// Runs `rsl init` on a node's directory, unless that has lost data meanwhile.
    pub(crate) fn run_init(&mut self, node: usize) {
        if self.nodes[node].soundness == Soundness::Lost {
            return;
        }
        let result = init(&self.nodes[node].disk, Path::new(DIRECTORY));
        self.note_mark(node);
        match result {
            Ok(()) => {
                self.trace.note(self.now, &[91, node as u64], || format!("the operator marks node {node}"))
            }
            Err(InitError::Io(_)) => self.after(RETRY_DELAY, Event::Init(node)),
            // The member has joined the marked founders already.
            Err(_) => {}
        }
    }

    /// Records that a node's directory has the mark, if it has. Only `rsl init` writes one, but a copy of a
    /// directory may bring it along.
    pub(crate) fn note_mark(&mut self, node: usize) {
        let machine = &mut self.nodes[node];
        machine.was_marked |= machine.disk.get(&Path::new(DIRECTORY).join(FOUNDER_FILE)).is_some();
        self.has_operator_allowed_founding |= machine.was_marked;
    }

    /// Whether a node may begin a set from the empty state.
    pub(crate) fn may_found(&self, node: usize) -> bool {
        !self.plan.needs_marks || self.nodes[node].was_marked
    }

    /// Checks that a member which may vote at the empty state owes that to an operator.
    pub(crate) fn check_founding(&self, node: usize) -> Check {
        let Some(engine) = self.process_at(node).and_then(|process| process.node.engine()) else {
            return Ok(());
        };
        let (newest, configuration) = engine.reached();
        let is_at_empty_state =
            configuration == 1 && newest.ballot == Ballot::EMPTY && newest.decree <= Decree(1);
        if !self.plan.needs_marks || !is_at_empty_state || engine.must_relearn() {
            return Ok(());
        }
        if !self.has_operator_allowed_founding {
            return Err(Violation::new(
                "V7-69",
                format!("node {node} may vote in a set that nobody has marked"),
            ));
        }
        if engine.has_founded() && !self.may_found(node) {
            return Err(Violation::new("V7-69", format!("node {node} founds a set without the mark")));
        }
        Ok(())
    }
}
