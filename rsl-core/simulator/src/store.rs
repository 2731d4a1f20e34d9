//! An application that keeps its state on a disk of its own, and copies it from a member when it has to.

use std::time::Duration;

use super::app::App;
use super::network::End;
use super::process::Process;
use super::world::{Event, World};
use rsl_core_protocol::engine::Notice;
use rsl_core_protocol::types::Decree;
use rsl_core_storage::StoredPosition;

/// The pause between two looks of a replica that lacks its state.
const LOOK: Duration = Duration::from_millis(100);

/// A state, and the last decree with requests in it.
#[derive(Clone, Debug, Default)]
pub(super) struct Stored {
    pub(super) app: App,
    pub(super) decree: Decree,
}

impl Stored {
    pub(super) const fn position(&self) -> StoredPosition {
        StoredPosition { set: None, decree: self.decree }
    }
}

impl Process {
    /// The state as it is, whether that is durable or not. `None` if it is in memory.
    pub(super) fn stored(&self) -> Option<Stored> {
        Some(Stored { app: self.execution.app.clone(), decree: self.execution.stored? })
    }
}

impl World<'_> {
    /// Takes a snapshot at a member that has executed enough, and loads it when the own log has reached it.
    pub(super) fn copy_store(&mut self, end: End, copy: Option<Box<Stored>>) {
        let source = self.rng.index(self.nodes.len());
        let source = self.nodes[source].process.as_ref().filter(|source| !source.execution.lacks_state);
        let offer = source.and_then(|source| {
            let stored = source.stored()?;
            Some(Box::new(Stored { decree: stored.decree.max(source.execution.executed), ..stored }))
        });
        let takes = self.rng.between(LOOK, LOOK * 10 + self.plan.copy_takes);
        let Some(process) = self.process(end) else { return };
        let Some(copy) = copy else {
            let offer = offer.filter(|offer| offer.decree >= process.execution.executed);
            return self.after(if offer.is_some() { takes } else { LOOK }, Event::CopyStore(end, offer));
        };
        let status = process.core.status();
        if status.accepted.decree < copy.decree
            || status.passed.next() < copy.decree
            || !process.is_logged(copy.decree)
        {
            return self.after(LOOK, Event::CopyStore(end, Some(copy)));
        }
        let execution = &mut process.execution;
        (execution.app, execution.stored, execution.lacks_state) =
            (copy.app.clone(), Some(copy.decree), false);
        self.nodes[end.node].store = *copy;
        self.counts.copied += 1;
        self.notice(end, Notice::StateArrived);
        self.work(end);
    }
}
