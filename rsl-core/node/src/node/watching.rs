//! What a node does about its peers: their [connections](super::links), their [absence](super::absences), and their limits.

use std::sync::atomic::Ordering;

use super::links::Remedy;
use super::reports::Reports;
use super::{Action, Environment, ReplicaNode};
use crate::engine::{Consensus, Destination, Event, Role};
use crate::types::{Ballot, Decree, Instant, MemberId};
use crate::wire::{Header, Message, Named};

impl<C: Consensus> ReplicaNode<C> {
    /// Sends the receipts and the probes that are due, and replaces connections.
    pub(super) fn watch_links(
        &mut self,
        now: Instant,
        environment: &impl Environment,
        actions: &mut Vec<Action>,
    ) {
        if self.moving.is_empty() && self.links.deadline().is_none_or(|at| now < at) {
            return;
        }
        let (peers, version) = (environment.links(), self.core.version());
        for peer in peers.iter().filter(|peer| self.moving.contains(&peer.member)) {
            if self.links.takes_receipt(now, peer) {
                let header =
                    Header::new(version, self.settings.engine.member, Decree::ZERO, 0, Ballot::EMPTY);
                actions.push(Action::Send(Destination::Peer(peer.member), Named::Receipt(header, ()).into()));
            }
        }
        self.moving.clear();
        for (member, remedy) in self.links.take_due(now, &peers) {
            match remedy {
                Remedy::Probe => actions.push(self.probe(member)),
                Remedy::Redial => {
                    self.reports.tell_silent_connection(now, member);
                    actions.push(Action::Redial(member));
                }
                Remedy::SendAgain => self.events.push(Event::Reset(member)),
            }
        }
    }

    pub(super) fn probe(&self, member: MemberId) -> Action {
        Action::Send(Destination::Peer(member), Message::StatusQuery(Header::anonymous(self.core.version())))
    }

    pub(super) fn check_absences(&mut self, now: Instant) {
        // One that is no member is not missed, and one that waits for an operator says so at once.
        let is_told = self.core.role() == Role::Inactive
            || self.difference().is_some()
            || self.presence.has_lost()
            || self.awaited_repair().is_some()
            || self.core.waits_for().is_some_and(|wait| !wait.ends_by_itself());
        let unready = self.unready(now).filter(|_| !is_told);
        let serves_set = self.core.role() == Role::Primary && unready.is_none();
        self.state.stored.serves_set.store(serves_set, Ordering::Relaxed);
        for news in self.absences.check(now, unready, &self.core.status()) {
            Reports::tell_absence(self.settings.engine.member, &news);
        }
    }

    /// A member closes the connection at a packet above its limit, so the smallest limit counts for all.
    pub(super) fn agree_on_limit(&mut self, now: Instant) {
        let own = self.settings.engine.max_vote_len;
        for (limit, member) in self.links.limits().filter(|(limit, _)| *limit != own) {
            self.reports.tell_other_limit(now, member, limit, own);
        }
        let limit = self.links.limits().map(|(limit, _)| limit).fold(own, u64::min);
        if self.state.admission.set_limit(limit) != limit {
            self.events.push(Event::VoteLimit(limit));
        }
    }
}
