//! Decides from whom a replica may adopt the *identity* of a set, the random id that tells it from other
//! sets [V7-45].
//!
//! A replica with an empty directory knows only a list of members, and replicas of another set may run at
//! some of these addresses. So one member's report is normally not enough. A member announces the identity as
//! `settled`, and `ports` has an entry for each other member in this replica's list. A *founder* is a member
//! from whose directory a new set was started.

use super::{Caller, SetIdentity};
use crate::engine::{Direction, Origin};
use crate::types::{MemberId, SetId};
use crate::wire::{Message, VotingStatus};

impl SetIdentity {
    /// Returns true if a replica without a set identity must [adopt](Self::adopt) the sender's set identity.
    /// The sender must list this replica as a member. In addition, the sender must be inviting this replica
    /// or founding a new set, or a majority of the configured members must announce the same
    /// identity [V7-45].
    #[must_use]
    pub fn is_source(&self, from: &Origin, message: &Message) -> bool {
        let Some(sender) = self.caller(from, message.header().member) else { return false };
        if sender.settled.is_none() || !sender.lists(self.member) {
            return false;
        }
        // Do not trust a sender whose directory is new or may have lost data. It may have just been restored,
        // while the other members still continue the old history.
        if sender.voting_status == Some(VotingStatus::InDoubt) {
            return false;
        }

        match message {
            Message::StatusResponse(_) => {
                // This replica has dialed the member's address, so the sender really runs there.
                let is_from_peer = from.direction == Direction::Outbound && self.is_peer(sender.member);
                is_from_peer && (sender.is_founder || self.is_reported_by_majority(sender.settled))
            }
            Message::Join(join) => {
                join.header.configuration > self.configuration && self.trusts_inviter(from, sender)
            }
            _ => false,
        }
    }

    /// Returns true if `message` is an invitation (a Join message) that must be ignored because it may come
    /// from the wrong set. Always false once this replica knows the identity of its set.
    #[must_use]
    pub fn is_foreign_invitation(&self, from: &Origin, message: &Message) -> bool {
        if !matches!(message, Message::Join(_)) || self.settled().is_some() {
            return false;
        }
        let inviter = message.header().member;
        let has_identity = self.caller(from, inviter).is_some_and(|caller| caller.settled.is_some());
        let is_trusted = self.is_peer_at_its_address(from, inviter) || self.is_source(from, message);
        has_identity && !is_trusted
    }

    fn is_peer_at_its_address(&self, from: &Origin, member: MemberId) -> bool {
        let announcement = None;
        self.is_peer(member) && self.is_at_its_address(from, member, announcement)
    }

    /// Returns true if this replica may adopt the set identity of `inviter`, the sender of a Join message. An
    /// invitation can come from another set that still lists this replica's id and address. So an inviter
    /// outside this replica's member list is trusted only after the listed members have had time to reply,
    /// and only if none of them reports that this replica belongs to a different set than the inviter.
    fn trusts_inviter(&self, from: &Origin, inviter: &Caller) -> bool {
        if self.is_peer_at_its_address(from, inviter.member) {
            return true;
        }
        let has_heard_all = self.ports.keys().all(|member| self.sender_filter.has_heard_from(*member));
        if self.awaits_listed_members && !has_heard_all {
            return false;
        }
        let claims_this_replica = |peer: &Caller| {
            let is_of_other_set = peer.settled.is_some() && peer.settled != inviter.settled;
            is_of_other_set && peer.lists(self.member)
        };
        !self.announced_peers().any(claims_this_replica)
    }

    /// Returns true if a majority of the other voters have reported the identity `set` from their configured
    /// addresses. Legacy members are not counted, because they have no identity. If there are no other
    /// voters, the non-voting members are counted instead.
    fn is_reported_by_majority(&self, set: Option<SetId>) -> bool {
        let has_voters = self.ports.keys().any(|member| self.agreement.is_voter(*member));
        let mut electorate = 0;
        let mut supporters = 0;
        for &member in self.ports.keys() {
            let is_asked = self.agreement.is_voter(member) || !has_voters;
            if !is_asked || self.sender_filter.is_legacy(member) {
                continue;
            }
            electorate += 1;
            if self.sender_filter.last_caller(member).is_some_and(|peer| self.confirms(peer, set)) {
                supporters += 1;
            }
        }
        2 * supporters > electorate
    }

    /// Returns true if a majority of all voters have reported the identity `set` from their configured
    /// addresses. At most one identity can have such a majority, so two members never adopt each other's
    /// identity [V7-48].
    #[must_use]
    pub fn is_outvoted_by(&self, set: SetId) -> bool {
        let other_voters = self.ports.keys().filter(|member| self.agreement.is_voter(**member));
        let supporters = other_voters
            .clone()
            .filter_map(|member| self.sender_filter.last_caller(*member))
            .filter(|peer| self.confirms(peer, Some(set)) && peer.lists(self.member))
            .count();
        let voters_with_this_replica = other_voters.count() + 1;
        2 * supporters > voters_with_this_replica
    }

    /// Whether `peer` has reported the identity `set` from its configured address, and without another list
    /// of members.
    fn confirms(&self, peer: &Caller, set: Option<SetId>) -> bool {
        let is_at_its_address = self.sender_filter.answers_at_address(peer.member, peer.incarnation);
        peer.settled == set && is_at_its_address && !peer.contradicts(self.own_list())
    }
}
