//! The check that a forwarded request gets its answer while the primary stays the same [V7-39].
//!
//! A secondary forwards requests in batches, and the primary replies with the decree of each batch (its
//! *place*). From then on the secondary must answer those requests, whether it receives that decree's vote
//! from the primary or fetches it later.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::checker::Violation;
use crate::world::network::ProcessId;
use crate::world::{Check, World};
use rsl_core_node::{Action, NodeEvent};
use rsl_core_protocol::engine::Fate;
use rsl_core_protocol::types::{Ballot, Decree};
use rsl_core_protocol::wire::{Header, Kind, Message, Named, Placement};

/// What one process has forwarded in its present term.
#[derive(Debug, Default)]
pub(crate) struct Forwards {
    /// The configuration and the promised ballot.
    term: (u32, Ballot),
    /// The requests of the batches without a place, by run and number.
    unplaced: BTreeMap<(u64, u64), Vec<Bytes>>,
    /// The requests with a place, until their decree is committed.
    placed: BTreeMap<Decree, Vec<Bytes>>,
}

impl Forwards {
    fn is_of_term(&self, header: &Header) -> bool {
        let (configuration, promised) = self.term;
        header.configuration == configuration && header.ballot.id == promised.id
    }

    /// Records a message, if it forwards a batch in this term.
    fn note_sent(&mut self, message: &Message) {
        if message.kind() == Kind::Forward
            && let Named::Forward(header, batch) = message.clone().into()
            && self.is_of_term(&header)
        {
            self.unplaced.insert((batch.id.run, batch.id.number), batch.requests);
        }
    }

    /// Records the place of some batches. It counts only if it arrives before the commit of its decree.
    fn note_placement(&mut self, placement: Placement, last_committed: Decree) {
        for (id, _) in placement.batches {
            let Some(requests) = self.unplaced.remove(&(id.run, id.number)) else { continue };
            if placement.decree > last_committed {
                self.placed.entry(placement.decree).or_default().extend(requests);
            }
        }
    }

    /// Removes and returns the requests whose decree is committed.
    fn take_committed(&mut self, last_committed: Decree) -> Vec<Bytes> {
        let mut requests = Vec::new();
        while let Some(oldest) = self.placed.first_entry()
            && *oldest.key() <= last_committed
        {
            requests.extend(oldest.remove());
        }
        requests
    }

    /// Whether the process knows the place of a request in a decree after this one.
    #[cfg(test)]
    pub(crate) fn has_place_after(&self, decree: Decree) -> bool {
        self.placed.keys().any(|place| *place > decree)
    }
}

/// The `ForwardPlaced` messages among the inputs of a turn.
pub(crate) fn placements(inputs: &[NodeEvent]) -> Vec<(Header, Placement)> {
    let mut found = Vec::new();
    for input in inputs {
        if let NodeEvent::Packet(_, message, _) = input
            && message.kind() == Kind::ForwardPlaced
            && let Named::ForwardPlaced(header, placement) = message.clone().into()
        {
            found.push((header, placement));
        }
    }
    found
}

impl World<'_> {
    /// Checks a turn in which a process has received these placements.
    pub(crate) fn check_forwards(
        &mut self,
        pid: ProcessId,
        placements: Vec<(Header, Placement)>,
        actions: &[Action],
    ) -> Check {
        let Some(process) = &mut self.nodes[pid.node].process else { return Ok(()) };
        let Some(engine) = process.node.engine() else { return Ok(()) };
        let forwards = &mut process.forwards;
        let (_, configuration) = engine.reached();
        let term = (configuration, engine.promised());
        if forwards.term != term {
            // No answer is owed across a change of the primary or of the members.
            *forwards = Forwards { term, ..Forwards::default() };
        }
        let committed = forwards.take_committed(engine.passed());
        for action in actions {
            match action {
                Action::Send(_, message) => forwards.note_sent(message),
                // A committed request must get its answer, unless its timeout has passed.
                Action::GiveBack(writes) => {
                    for (write, fate) in writes {
                        let is_in_time =
                            write.until.is_none_or(|until| until > process.clock.shows(self.now));
                        let is_owed_answer = is_in_time && committed.contains(&write.payload);
                        if *fate == Fate::Unknown && is_owed_answer {
                            let text = format!(
                                "node {} has no answer for token {} under an unchanged primary",
                                pid.node, write.token.0
                            );
                            return Err(Violation::new("V7-39", text));
                        }
                    }
                }
                _ => {}
            }
        }
        for (header, placement) in placements {
            if forwards.is_of_term(&header) {
                forwards.note_placement(placement, engine.passed());
            }
        }
        Ok(())
    }
}
