//! The identity file of a running replica, and all that changes it: the agreement on the identity of the set, and the generations of the
//! directories [V7-25].

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use super::generations::Generations;
use super::{Action, Environment, Mark};
use crate::engine::{Consensus, Destination, Origin, Sender, SetIdentity, Step, View};
use crate::files::Files;
use crate::format::{DirectoryRecord, Subject};
use crate::types::{Ballot, Decree, Instant, MemberSet, SetClaim};
use crate::wire::{Announcement, Header, Kind, Message, Named, Standing};

/// The progress of the other members is written at most this often. An older value is still true.
const WRITE_INTERVAL: Duration = Duration::from_secs(60);
/// The pause after a write that has failed.
const RETRY: Duration = Duration::from_secs(1);

/// A write beside the loop.
#[derive(Clone, Copy, Debug)]
struct Write {
    /// What the agreement waits for.
    claim: Option<SetClaim>,
}

/// The identity of a running replica.
#[derive(Debug)]
pub(super) struct IdentityState {
    pub(super) machine: SetIdentity,
    pub(super) generations: Generations,
    /// The newest contents of the file.
    record: DirectoryRecord,
    files: Arc<Files>,
    writing: Option<Write>,
    /// When the file is written next for the progress of the others, and for anything else.
    progress_at: Instant,
    retry_at: Instant,
}

fn view(core: &impl Consensus) -> View {
    View { role: core.role(), promised: core.promised() }
}

fn is_empty(core: &impl Consensus) -> bool {
    let status = core.status();
    status.accepted.ballot == Ballot::EMPTY && status.log_range.checkpointed_decree == Decree::ZERO
}

impl IdentityState {
    pub(super) fn new(
        record: DirectoryRecord,
        (core, files): (&impl Consensus, &Arc<Files>),
        max_vote_len: u64,
        random: &mut dyn FnMut() -> u64,
        now: Instant,
    ) -> IdentityState {
        let (file, generations) = (record.identity, Generations::new(&record, core));
        let mut announcement =
            Announcement::new(random(), file.directory, file.ip, file.rsl_port, file.learn_port);
        announcement.claim = file.claim;
        announcement.features |= Announcement::RECEIPTS;
        announcement.max_vote_len = u32::try_from(max_vote_len).ok().and_then(NonZeroU32::new);
        announcement.standing = Some(generations.standing());
        files.set_identity(record.clone());
        IdentityState {
            machine: SetIdentity::new(file.member, announcement, random()),
            generations,
            record,
            files: Arc::clone(files),
            writing: None,
            progress_at: now + WRITE_INTERVAL,
            retry_at: now,
        }
    }

    /// When [`step`](Self::step) must run next, even without a message.
    pub(super) fn deadline(&self, core: &impl Consensus) -> Option<Instant> {
        self.machine.deadline(view(core)).filter(|_| self.writing.is_none())
    }

    /// Whom a message comes from. `None` if it is of no use to this directory yet.
    pub(super) fn judge(
        &mut self,
        now: Instant,
        core: &impl Consensus,
        (from, message, announcement): (&Origin, &Message, Option<&Announcement>),
        actions: &mut Vec<Action>,
    ) -> Option<Sender> {
        let sender = self.machine.judge(now, view(core), from, message, announcement);
        for alert in self.machine.take_alerts() {
            tracing::error!("{alert}");
        }
        // An empty directory belongs to the history from which it takes its first record [V7-45].
        if let Some(set) = announcement.and_then(|announcement| announcement.claim.settled)
            && self.machine.settled().is_none()
            && self.machine.is_source(from, message)
            && is_empty(core)
        {
            // A member that may not vote may be the first one that was restored, while the others continue with the old history.
            if announcement.is_some_and(|announcement| announcement.standing == Some(Standing::InDoubt)) {
                return (message.kind() == Kind::InquiryResponse).then_some(sender);
            }
            self.machine.adopt(now, set);
            self.record.identity.claim = self.machine.announcement().claim;
            tracing::info!(%set, "this empty directory joins the replica set");
            self.write_first(actions);
            actions.push(self.announce(core));
        }
        Some(sender)
    }

    /// Compares a member's announcement with what is remembered of its directory. Returns whether the engine may get the message.
    pub(super) fn admits_directory(
        &mut self,
        core: &impl Consensus,
        (from, message, announcement): (&Origin, &Message, Option<&Announcement>),
        actions: &mut Vec<Action>,
    ) -> bool {
        if Announcement::fits(message) {
            let is_of_set = announcement.is_none_or(|word| word.claim.settled == self.machine.settled());
            let member = message.header().member;
            let is_member = is_of_set && self.machine.is_at_its_address(from, member, announcement);
            let reminder = self.generations.hear(from.connection, member, announcement, is_member);
            if let Some(reminder) = reminder.filter(|_| matches!(message, Message::StatusQuery(_))) {
                let message = Named::Reminder(self.header(core), reminder).into();
                actions.push(Action::Send(Destination::Connection(from.connection), message));
            }
        }
        !self.generations.refuses(from.connection)
    }

    /// The header of a message that says nothing about votes.
    pub(super) fn header(&self, core: &impl Consensus) -> Header {
        Header::new(core.version(), self.record.identity.member, Decree::ZERO, 0, Ballot::EMPTY)
    }

    /// Has the file written before the next action.
    fn write_first(&mut self, actions: &mut Vec<Action>) {
        self.publish();
        actions.push(Action::Mark(Mark::Identity));
    }

    fn publish(&mut self) {
        self.generations.write_into(&mut self.record);
        self.files.set_identity(self.record.clone());
    }

    /// Tells the others when the directory has lost or gained its right to vote. That precedes all votes of the turn.
    pub(super) fn update_standing(&mut self, core: &impl Consensus, actions: &mut Vec<Action>) {
        if !self.generations.follow(core) {
            return;
        }
        self.machine.set_standing(self.generations.standing());
        actions.push(self.announce(core));
        if self.generations.own() != self.record.generation {
            self.write_first(actions);
            actions.push(self.ask(core));
        }
    }

    /// Closes or opens the way back to legacy, before the first vote in this configuration.
    pub(super) fn note_members(&mut self, members: &MemberSet, actions: &mut Vec<Action>) {
        let has_non_voting = members.nodes.iter().any(|node| !node.is_voting());
        if std::mem::replace(&mut self.record.has_non_voting, has_non_voting) != has_non_voting {
            self.write_first(actions);
        }
    }

    /// The replica has stopped for a difference in these decrees, in this run or an earlier one.
    pub(super) fn differs(&self) -> Option<(Subject, (Decree, Decree))> {
        Some((self.record.differs_in, self.record.differs?))
    }

    pub(super) fn note_difference(
        &mut self,
        difference: Option<(Subject, (Decree, Decree))>,
        actions: &mut Vec<Action>,
    ) {
        let (subject, decrees) = difference.unzip();
        (self.record.differs_in, self.record.differs) = (subject.unwrap_or(Subject::Requests), decrees);
        self.write_first(actions);
    }

    /// The next step of the agreement, or a write for the other members.
    pub(super) fn step(
        &mut self,
        now: Instant,
        core: &impl Consensus,
        environment: &impl Environment,
    ) -> Option<Action> {
        if self.writing.is_some() {
            return None;
        }
        let claim = match self.machine.step(now, view(core)) {
            Some(Step::Ask) => return Some(self.ask(core)),
            Some(Step::Store(claim)) => Some(claim),
            None if now >= self.retry_at && self.generations.is_unwritten(now >= self.progress_at) => None,
            None => return None,
        };
        if let Some(claim) = claim {
            let settled_at = claim.settled.map_or(0, |_| environment.date().as_secs());
            self.record.identity = self.record.identity.claiming(claim, settled_at);
        }
        (self.writing, self.progress_at) = (Some(Write { claim }), now + WRITE_INTERVAL);
        self.publish();
        Some(Action::StoreIdentity)
    }

    fn ask(&self, core: &impl Consensus) -> Action {
        let (status, own) = (core.status(), self.record.identity.member);
        let accepted = status.accepted;
        let header = Header::new(status.version, own, accepted.decree, status.configuration, accepted.ballot);
        Action::Send(Destination::AllPeers, Message::StatusQuery(header))
    }

    /// Handles the end of a write beside the loop.
    pub(super) fn stored(&mut self, now: Instant, is_durable: bool) {
        let claim = self.writing.take().and_then(|write| write.claim);
        if !is_durable {
            self.retry_at = now + RETRY;
            self.generations.note_unwritten();
            return claim.into_iter().for_each(|_| self.machine.not_stored(now));
        }
        let Some(claim) = claim else { return };
        if let Some(set) = claim.settled.filter(|_| self.machine.settled().is_none()) {
            tracing::info!(%set, "the identity of the replica set is settled");
        }
        self.machine.stored(now, claim);
    }

    /// Gives the network the current identity.
    pub(super) fn announce(&self, core: &impl Consensus) -> Action {
        let greeting = Header { configuration: 1, ..self.header(core) };
        Action::Announce(Box::new((*self.machine.announcement(), Message::StatusQuery(greeting))))
    }
}
