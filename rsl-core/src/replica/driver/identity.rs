//! The identity file, and the state machine that recognizes non-members, as the driver uses them [V7-25].

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::Driver;
use crate::engine::{Consensus, Destination, Notice, Origin, Role, SetIdentity, Step, View};
use crate::format::Identity;
use crate::replica::files::write_identity;
use crate::replica::shared::LoopMessage;
use crate::runtime::random;
use crate::types::{Ballot, Configuration, Decree, Instant, MemberId, SetClaim, SetId};
use crate::wire::{Announcement, Header, Message};

/// How long the first primary of a set waits to learn that a connected founder is not a legacy one.
const FOUNDING: Duration = Duration::from_secs(10);

/// The identity of a running replica.
#[derive(Debug)]
pub(crate) struct IdentityState {
    machine: SetIdentity,
    /// The contents of the file.
    file: Identity,
}

impl IdentityState {
    pub(crate) fn new(file: Identity) -> IdentityState {
        let (ip, rsl_port, learn_port) = (file.ip, file.rsl_port, file.learn_port);
        let mut announcement = Announcement::new(random(), file.directory, ip, rsl_port, learn_port);
        announcement.claim = file.claim;
        IdentityState { machine: SetIdentity::new(file.member, announcement, random()), file }
    }

    /// The announcement of this replica.
    pub(super) const fn announcement(&self) -> &Announcement {
        self.machine.announcement()
    }

    pub(crate) const fn settled(&self) -> Option<SetId> {
        self.machine.settled()
    }

    pub(super) fn enter(&mut self, configuration: &Configuration) {
        self.machine.enter(configuration);
    }

    pub(super) fn moved(&mut self, member: MemberId, rsl_port: u16) {
        self.machine.moved(member, rsl_port);
    }

    fn deadline(&self, view: View) -> Option<Instant> {
        self.machine.deadline(view)
    }

    /// Whether the member is accepted as a member of the set.
    pub(super) fn is_known(&self, member: MemberId) -> bool {
        self.machine.is_known(member)
    }

    /// Whether the engine may receive a message.
    fn admits(
        &mut self,
        now: Instant,
        view: View,
        from: &Origin,
        message: &Message,
        announcement: Option<&Announcement>,
    ) -> bool {
        let admitted = self.machine.admits(now, view, from, message, announcement);
        for alert in self.machine.take_alerts() {
            tracing::error!("{alert}");
        }
        admitted
    }

    /// The identity file with another claim about the set.
    fn with(&self, claim: SetClaim) -> Identity {
        let is_settled = claim.settled.is_some() && self.file.claim.settled.is_none();
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let settled_at = if is_settled { since.as_secs() } else { self.file.settled_at };
        self.file.claiming(claim, settled_at)
    }

    /// Handles the result of storing a claim.
    fn stored(&mut self, now: Instant, file: Option<Identity>) {
        let Some(file) = file else { return self.machine.not_stored(now) };
        if let Some(set) = file.claim.settled.filter(|_| self.file.claim.settled.is_none()) {
            tracing::info!(%set, "the identity of the replica set is settled");
        }
        self.file = file;
        self.machine.stored(now, file.claim);
    }
}

impl<C: Consensus> Driver<C> {
    fn view(&self) -> View {
        View { role: self.engine.role(), promised: self.engine.promised() }
    }

    /// Lets a primary begin to have several votes in flight if the operator wants that, and all other members are connected
    /// and know version 7. A new set does not wait for its last founder.
    pub(super) fn allow_pipelining(&mut self, now: Instant) {
        let (config, is_pipelining) = (&self.shared.config, self.engine.is_pipelining());
        let is_new = config.found_with_pipelining && self.engine.passed() == Decree::ZERO;
        // Each configuration begins anew.
        self.wants_pipelining |= config.found_with_pipelining && is_pipelining;
        // In every role, because a replica proposes its first vote in the turn in which it becomes primary.
        if !is_pipelining && (self.wants_pipelining || config.found_with_pipelining) {
            if is_new && self.engine.role() == Role::Primary {
                self.founds_until = now + FOUNDING;
            }
            // Later a legacy founder has been replaced, and its operator may want to go back.
            let is_wanted = self.wants_pipelining || now < self.founds_until;
            let is_ready = |identity: &IdentityState| {
                (is_new && !self.net.has_legacy_peers())
                    || (is_wanted && identity.machine.may_pipeline(&self.net.links()))
            };
            self.engine.notice(Notice::MayPipeline(self.identity.as_ref().is_some_and(is_ready)));
        }
    }

    /// When [`identify`](Self::identify) must run next, even without a message.
    pub(super) fn identity_due(&self) -> Option<Instant> {
        self.identity.as_ref().and_then(|identity| identity.deadline(self.view()))
    }

    /// Whether the engine may receive a message. `announcements` contains the announcements of the messages that can
    /// carry one.
    pub(super) fn admits(
        &mut self,
        now: Instant,
        from: &Origin,
        message: &Message,
        announcements: &mut impl Iterator<Item = Option<Announcement>>,
    ) -> bool {
        let announcement = if Announcement::fits(message) { announcements.next().flatten() } else { None };
        let view = self.view();
        let Some(identity) = &mut self.identity else { return true };
        identity.admits(now, view, from, message, announcement.as_ref())
    }

    /// Performs the next steps of the agreement on the set's identity, and gives the network the announcement to
    /// send.
    pub(super) fn identify(&mut self, now: Instant) {
        let view = self.view();
        let Some(identity) = &mut self.identity else { return };
        let asks = match identity.machine.step(now, view) {
            Some(Step::Store(claim)) => {
                let file = identity.with(claim);
                self.store(now, file);
                false
            }
            step => step.is_some(),
        };
        if asks {
            let status = self.engine.status();
            let (own, accepted) = (self.shared.node.id, status.accepted);
            let header =
                Header::new(status.version, own, accepted.decree, status.configuration, accepted.ballot);
            self.send(now, Destination::AllPeers, &Message::StatusQuery(header));
        }
    }

    /// Writes the identity file on a separate thread, because the loop never waits for the disk.
    fn store(&mut self, now: Instant, file: Identity) {
        let (files, shared) = (Arc::clone(&self.files), Arc::clone(&self.shared));
        let body = move || {
            let written = write_identity(files.directory(), &file).then(|| Box::new(file));
            shared.mailbox.post(LoopMessage::Identity(written));
        };
        if let Err(error) = self.transfers.native("identity", body) {
            tracing::warn!(%error, "cannot create a thread to write the identity file");
            self.identity_stored(now, None);
        }
    }

    /// Handles the result of writing the identity file.
    pub(super) fn identity_stored(&mut self, now: Instant, file: Option<Identity>) {
        if let Some(identity) = &mut self.identity {
            identity.stored(now, file);
            self.announce();
        }
    }

    /// Gives the network and the application the current identity.
    pub(super) fn announce(&mut self) {
        let Some(identity) = &self.identity else { return };
        *self.shared.set_identity.lock() = identity.settled();
        let (version, own) = (self.engine.version(), self.shared.node.id);
        let greeting = Message::StatusQuery(Header::new(version, own, Decree::ZERO, 1, Ballot::EMPTY));
        if let Err(error) = self.net.announce(*identity.announcement(), &greeting) {
            tracing::error!(%error, "cannot encode the announcement of this replica: its peers do not learn its \
                                     identity");
        }
    }
}
