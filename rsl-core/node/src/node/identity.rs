//! The identity file, and the agreement on the identity of the set that changes it [V7-25].

use std::num::NonZeroU32;

use super::{Action, Environment};
use crate::engine::{Consensus, Destination, Origin, SetIdentity, Step, View};
use crate::format::Identity;
use crate::types::{Ballot, Decree, Instant};
use crate::wire::{Announcement, Header, Message};

/// The identity of a running replica.
#[derive(Debug)]
pub(super) struct IdentityState {
    pub(super) machine: SetIdentity,
    /// The contents of the file.
    file: Identity,
}

fn view(core: &impl Consensus) -> View {
    View { role: core.role(), promised: core.promised() }
}

impl IdentityState {
    pub(super) fn new(file: Identity, max_vote_len: u64, random: &mut dyn FnMut() -> u64) -> IdentityState {
        let (ip, rsl_port, learn_port) = (file.ip, file.rsl_port, file.learn_port);
        let mut announcement = Announcement::new(random(), file.directory, ip, rsl_port, learn_port);
        announcement.claim = file.claim;
        announcement.features |= Announcement::RECEIPTS;
        announcement.max_vote_len = u32::try_from(max_vote_len).ok().and_then(NonZeroU32::new);
        IdentityState { machine: SetIdentity::new(file.member, announcement, random()), file }
    }

    /// When [`step`](Self::step) must run next, even without a message.
    pub(super) fn deadline(&self, core: &impl Consensus) -> Option<Instant> {
        self.machine.deadline(view(core))
    }

    /// Whether the engine may receive a message.
    pub(super) fn admits(
        &mut self,
        now: Instant,
        core: &impl Consensus,
        from: &Origin,
        message: &Message,
        announcement: Option<&Announcement>,
    ) -> bool {
        let admitted = self.machine.admits(now, view(core), from, message, announcement);
        for alert in self.machine.take_alerts() {
            tracing::error!("{alert}");
        }
        admitted
    }

    /// The next step of the agreement.
    pub(super) fn step(
        &mut self,
        now: Instant,
        core: &impl Consensus,
        environment: &impl Environment,
    ) -> Option<Action> {
        Some(match self.machine.step(now, view(core))? {
            Step::Store(claim) => {
                let settles = claim.settled.is_some() && self.file.claim.settled.is_none();
                let settled_at = if settles { environment.date().as_secs() } else { self.file.settled_at };
                Action::StoreIdentity(Box::new(self.file.claiming(claim, settled_at)))
            }
            Step::Ask => {
                let status = core.status();
                let (own, accepted) = (self.file.member, status.accepted);
                let header =
                    Header::new(status.version, own, accepted.decree, status.configuration, accepted.ballot);
                Action::Send(Destination::AllPeers, Message::StatusQuery(header))
            }
        })
    }

    /// Handles the result of storing a claim.
    pub(super) fn stored(&mut self, now: Instant, file: Option<Identity>) {
        let Some(file) = file else { return self.machine.not_stored(now) };
        if let Some(set) = file.claim.settled.filter(|_| self.file.claim.settled.is_none()) {
            tracing::info!(%set, "the identity of the replica set is settled");
        }
        self.file = file;
        self.machine.stored(now, file.claim);
    }

    /// Gives the network the current identity.
    pub(super) fn announce(&self, core: &impl Consensus) -> Action {
        let greeting = Header::new(core.version(), self.file.member, Decree::ZERO, 1, Ballot::EMPTY);
        Action::Announce(Box::new((*self.machine.announcement(), Message::StatusQuery(greeting))))
    }
}
