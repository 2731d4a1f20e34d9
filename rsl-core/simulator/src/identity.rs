//! The identity of sets and directories in the simulator: every replica with our engine agrees on one, beside old ones,
//! and none is ever taken for a stranger [V7-26] [V7-27].

use std::path::Path;

use super::checker::Violation;
use super::network::End;
use super::plan::member;
use super::process::DIRECTORY;
use super::world::{Check, Phase, World};
use rsl_core_node::NodeEvent;
use rsl_core_node::files::write_identity;
use rsl_core_protocol::engine::Destination;
use rsl_core_protocol::format::Identity;
use rsl_core_storage::read_identity;

impl World<'_> {
    /// After a wipe or damage: notes if a majority lacks the identity of the set, and so may agree on another one.
    pub(super) fn note_identity_loss(&mut self) {
        let knows = |node: usize| {
            let file = read_identity(&self.nodes[node].disk, Path::new(DIRECTORY)).ok().flatten();
            file.is_some_and(|file| file.claim.settled.is_some())
        };
        self.identity_is_lost |= !self.meets_every_majority(knows);
    }

    /// A replica connects to a member that has started, and introduces itself.
    pub(super) fn greet(&mut self, end: End, node: usize) -> Check {
        let process = self.process(end).filter(|process| process.peers.contains(&member(node)));
        let Some((_, greeting)) = process.and_then(|process| process.identity.clone()) else { return Ok(()) };
        self.transmit(end, Destination::Peer(member(node)), &greeting)
    }

    /// Writes the identity file, and compares what it settles with the others.
    pub(super) fn store_identity(&mut self, end: End, file: Box<Identity>) -> Check {
        let Some(process) = self.process(end) else { return Ok(()) };
        let written = write_identity(process.files.directory(), &file).then_some(file);
        let settled = written.as_ref().and_then(|file| file.claim.settled);
        process.mailbox.push(NodeEvent::IdentityStored(written));
        self.wake_soon(end);
        let Some(set) = settled else { return Ok(()) };
        self.counts.settled += 1;
        if *self.set_identity.get_or_insert(set) != set {
            if !self.identity_is_lost {
                let text = format!("node {} settles on another identity than others", end.node);
                return Err(Violation::new("V7-26", text));
            }
            // Members are strangers to each other from here on, and the set may stop.
            self.counts.beyond += 1;
            self.phase = Phase::Done;
        }
        Ok(())
    }
}
