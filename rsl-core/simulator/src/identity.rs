//! The identity of sets and directories in the simulator: every replica with our engine agrees on one, beside old ones,
//! and none is ever taken for a stranger [V7-26] [V7-27].

use std::path::Path;

use super::checker::Violation;
use super::network::End;
use super::plan::member;
use super::process::{DIRECTORY, Process};
use super::world::{Check, Phase, World};
use rsl_core_protocol::engine::{Destination, Origin, SetIdentity, Step, View};
use rsl_core_protocol::format::Identity;
use rsl_core_protocol::types::{Ballot, Decree, Instant};
use rsl_core_protocol::wire::{Announcement, Header, Message};
use rsl_core_storage::read_identity;

/// A replica's identity file and the state machine that keeps it.
pub(super) struct Keeper {
    pub(super) machine: SetIdentity,
    file: Identity,
}

impl Keeper {
    pub(super) fn new(file: Identity, random: u64) -> Keeper {
        let mut announcement =
            Announcement::new(random, file.directory, file.ip, file.rsl_port, file.learn_port);
        announcement.claim = file.claim;
        Keeper { machine: SetIdentity::new(file.member, announcement, random), file }
    }
}

impl Process {
    fn view(&self) -> View {
        View { role: self.core.role(), promised: self.core.promised() }
    }

    /// When [`World::identify`] has something to do without a message.
    pub(super) fn identity_due(&self) -> Option<Instant> {
        self.identity.as_ref().and_then(|identity| identity.machine.deadline(self.view()))
    }
}

impl World<'_> {
    /// After a wipe or damage: notes if a majority lacks the identity of the set, and so may agree on another one.
    pub(super) fn note_identity_loss(&mut self) {
        let knows = |node: usize| {
            let file = read_identity(&self.nodes[node].disk, Path::new(DIRECTORY)).ok().flatten();
            file.is_some_and(|file| file.claim.settled.is_some())
        };
        self.identity_is_lost |= !self.meets_every_majority(knows);
    }

    /// A message arrives at a replica, which has to take it: there are no strangers here.
    pub(super) fn recognize(
        &mut self,
        end: End,
        from: &Origin,
        message: &Message,
        bytes: &bytes::Bytes,
    ) -> Check {
        let now = self.now;
        let Some(process) = self.process(end) else { return Ok(()) };
        let (view, local) = (process.view(), process.clock.shows(now));
        let Some(identity) = &mut process.identity else { return Ok(()) };
        let announcement = Announcement::find(message, bytes);
        if identity.machine.admits(local, view, from, message, announcement.as_ref()) {
            return Ok(());
        }
        let text = format!("node {} takes {} for a stranger", end.node, message.header().member);
        Err(Violation::new("V7-27", text))
    }

    /// A replica connects to a member that has started, and introduces itself.
    pub(super) fn greet(&mut self, end: End, node: usize) -> Check {
        let calls =
            |process: &&mut Process| process.identity.is_some() && process.peers.contains(&member(node));
        let Some(process) = self.process(end).filter(calls) else { return Ok(()) };
        let header =
            Header::new(process.core.status().version, process.member, Decree::ZERO, 1, Ballot::EMPTY);
        self.transmit(end, Destination::Peer(member(node)), &Message::StatusQuery(header))
    }

    /// Does what the agreement on the set's identity asks for.
    pub(super) fn identify(&mut self, end: End) -> Check {
        let now = self.now;
        loop {
            let Some(process) = self.process(end) else { return Ok(()) };
            let (view, local) = (process.view(), process.clock.shows(now));
            let Some(identity) = &mut process.identity else { return Ok(()) };
            match identity.machine.step(local, view) {
                None => return Ok(()),
                Some(Step::Store(claim)) => {
                    let mut file = identity.file;
                    file.claim = claim;
                    if process.files.directory().write_identity(&file).is_err() {
                        identity.machine.not_stored(local);
                        return Ok(());
                    }
                    identity.file = file;
                    identity.machine.stored(local, claim);
                    let Some(set) = claim.settled else { continue };
                    self.counts.settled += 1;
                    if *self.set_identity.get_or_insert(set) != set {
                        if self.identity_is_lost {
                            // Members are strangers to each other from here on, and the set may stop.
                            self.counts.beyond += 1;
                            self.phase = Phase::Done;
                            return Ok(());
                        }
                        let text = format!("node {} settles on another identity than others", end.node);
                        return Err(Violation::new("V7-26", text));
                    }
                }
                Some(Step::Ask) => {
                    let status = process.core.status();
                    let accepted = status.accepted;
                    let (version, own) = (status.version, process.member);
                    let header =
                        Header::new(version, own, accepted.decree, status.configuration, accepted.ballot);
                    self.transmit(end, Destination::AllPeers, &Message::StatusQuery(header))?;
                }
            }
        }
    }
}
