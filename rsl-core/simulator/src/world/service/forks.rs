//! Keeps a separate `Audit` (the check that a request is applied at most once) for each branch of the
//! history. There is only one branch, unless an operator's mistake (a *slip*) lets the history fork.

use std::collections::BTreeMap;

use rsl_core_node::replicated::{Position, Time};
use rsl_core_protocol::types::Decree;

use super::audit::Audit;
use crate::checks::checker::Violation;

/// Identifies a state as far as the audit depends on it. The default is the empty state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct StateId {
    /// The chained hash of the applied commands, and the decree of the last one.
    pub(super) commands: Option<(u64, u64)>,
    pub(super) time: Time,
    pub(super) version: u32,
}

/// One history.
#[derive(Clone, Debug, Default)]
pub(super) struct Branch {
    pub(super) audit: Audit,
    /// Where each forwarded write was applied.
    pub(super) writes: BTreeMap<usize, Position>,
    /// The state after each decree with requests.
    states: BTreeMap<Decree, StateId>,
}

impl Branch {
    /// The last decree before `end` that has left this state.
    fn find(&self, state: StateId, end: Decree) -> Option<Decree> {
        match self.states.range(..end).rev().find(|(_, known)| **known == state) {
            Some((decree, _)) => Some(*decree),
            None => (state == StateId::default()).then_some(Decree::ZERO),
        }
    }

    /// Whether a step from `before` to `after` in this decree is part of the history, or continues it.
    fn fits(&self, decree: Decree, before: StateId, after: StateId) -> bool {
        let last = self.states.range(..decree).next_back().map(|(_, state)| *state);
        let next = self.states.range(decree..).next();
        last.unwrap_or_default() == before && next.is_none_or(|next| next == (&decree, &after))
    }

    /// A copy of this history up to the decree `last`.
    fn copy_up_to(&self, last: Decree) -> Branch {
        let mut branch = self.clone();
        branch.audit.forget_after(last);
        branch.writes.retain(|_, at| at.decree <= last);
        branch.states.retain(|decree, _| *decree <= last);
        branch
    }
}

#[derive(Clone, Debug)]
pub(super) struct Forks {
    branches: Vec<Branch>,
    /// Until a slip, every execution is judged by the one history.
    pub(super) are_allowed: bool,
}

impl Forks {
    pub(super) fn new() -> Forks {
        Forks { branches: vec![Branch::default()], are_allowed: false }
    }

    pub(super) fn audits(&self) -> impl Iterator<Item = &Audit> {
        self.branches.iter().map(|branch| &branch.audit)
    }

    /// A branch that had this state before `end`, and the decree that left it.
    fn origin(&self, state: StateId, end: Decree) -> Result<(&Branch, Decree), Violation> {
        let found = self.branches.iter().find_map(|branch| Some((branch, branch.find(state, end)?)));
        found.ok_or_else(|| Violation::new("unknown state", format!("nobody had {state:?} before {end}")))
    }

    /// Records the execution of a decree, and returns the history that it belongs to.
    pub(super) fn follow(
        &mut self,
        decree: Decree,
        before: StateId,
        after: StateId,
    ) -> Result<&mut Branch, Violation> {
        let fits = |branch: &Branch| !self.are_allowed || branch.fits(decree, before, after);
        let index = match self.branches.iter().position(fits) {
            Some(index) => index,
            None => {
                let (origin, last) = self.origin(before, decree)?;
                self.branches.push(origin.copy_up_to(last));
                self.branches.len() - 1
            }
        };
        let branch = &mut self.branches[index];
        branch.states.insert(decree, after);
        Ok(branch)
    }
}
