//! Lets an operator move a member from that member's new machine.
//!
//! The admin socket is local, so the operator may reach only the member that has moved. That member cannot
//! request the change in the usual way, because the others drop packets from an unlisted address. Instead:
//!
//! 1. It sends `OwnMove` to the learn port of another member.
//! 2. That member sends the request back to the new address, to confirm that an operator has ordered it.
//! 3. It then requests the change, with the same checks as for an operator's command [V7-66].

use std::time::Duration;

use super::Administration;
use crate::net::admin::{Requester, ask_member};
use crate::net::learn::LearnCanceller;
use crate::node::{edited, is_move};
use crate::replica::api::learn_addresses;
use crate::replica::shared::Located;
use crate::settings::Admin;
use crate::types::Node;
use crate::wire::Obstacle;
use crate::wire::admin::{Answer, Edit, Request};

/// How long a connection, or an answer that needs no work, may take.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(2);

impl Administration {
    /// If `edit` moves this member, returns the answer of the first other member that takes that move.
    pub(super) fn request_move_through_peers(&self, edit: &Edit) -> Option<Answer> {
        let (_, members) = self.replica.configuration();
        for other in &members.nodes {
            if other.id == self.replica.node().id {
                continue;
            }
            match self.request_move_through(other, edit) {
                // That member is silent, sees no move, or declines it.
                None | Some(Answer::Waits(Obstacle::NoPrimary)) => {}
                Some(answer) => return Some(answer),
            }
        }
        None
    }

    /// Step 1. Returns `None` if `other` does not answer, or if `edit` does not move this member.
    fn request_move_through(&self, other: &Node, edit: &Edit) -> Option<Answer> {
        let own_id = self.replica.node().id;
        let other = self.replica.shared().locate(other);
        // Compare with the other member's list, because this member's own may already contain the new
        // address.
        let Answer::Wanted(theirs) = self.ask_at(&other, &Request::Wanted, CONTACT_TIMEOUT)? else {
            return None;
        };
        let wanted = edited(&theirs.members, edit).ok()?;
        let moved = wanted.get(own_id)?;
        if !is_move(theirs.members.get(own_id)?, moved) {
            return None;
        }

        let _changing = self.change_lock.lock();
        *self.ordered_move.lock() = Some(moved.clone());
        // The other member first asks the new address twice, and then the old one.
        let answer = self.send_move(moved, &other, self.wish_timeout() + 3 * CONTACT_TIMEOUT);
        *self.ordered_move.lock() = None;
        answer
    }

    /// Answers a [`Request::OwnMove`]. The reply `NoPrimary` makes the sender try the next member.
    pub(super) fn answer_move(&self, request: &Request, moved: &Node, sender: &Requester) -> Answer {
        let declined = Answer::Waits(Obstacle::NoPrimary);
        // Step 2: the request has come back to the moved member for confirmation.
        if moved.id == self.replica.node().id {
            let matches_request = |ordered: &Node| !is_move(ordered, moved) && ordered.host() == moved.host();
            let is_ordered = self.ordered_move.lock().as_ref().is_some_and(matches_request);
            return if is_ordered { Answer::Done } else { declined };
        }

        if let Err(why) = self.permit_move(request, moved) {
            self.audit.not_permitted(self.replica.shared().clock.now(), sender, request, why);
            return declined;
        }
        self.audit.accepted(sender, request);
        let is_repeated = true;
        let answer = self.wish(&Edit::Move(moved.clone()), is_repeated);
        super::audit::log_outcome(sender, request, &answer);
        answer
    }

    fn permit_move(&self, request: &Request, moved: &Node) -> Result<(), &'static str> {
        let shared = self.replica.shared();
        takes_own_moves(shared.config.admin.as_ref(), shared.tls.is_enabled())?;
        if !matches!(request, Request::OwnMove { sender, .. } if *sender == moved.id) {
            return Err("a member passes on only its own move");
        }
        let (_, members) = self.replica.configuration();
        if !members.contains(moved.id) {
            return Err("there is no such member");
        }

        // Step 2: ask the replica at the new address.
        let new_address = &Located::as_listed(moved);
        let is_confirmed = self.send_move(moved, new_address, CONTACT_TIMEOUT) == Some(Answer::Done);
        if !is_confirmed {
            return Err("no replica at that address confirms that an operator has ordered the move");
        }
        Ok(())
    }

    fn send_move(&self, moved: &Node, to: &Located, timeout: Duration) -> Option<Answer> {
        self.ask_at(to, &Request::OwnMove { sender: self.replica.node().id, moved: moved.clone() }, timeout)
    }

    fn ask_at(&self, to: &Located, request: &Request, timeout: Duration) -> Option<Answer> {
        let shared = self.replica.current_run();
        let canceller = LearnCanceller::default();
        let ask =
            |server| ask_member(server, &shared.tls, request, (CONTACT_TIMEOUT, timeout), &canceller).ok();
        learn_addresses(to).find_map(ask).map(|(answer, _)| answer)
    }
}

/// Whether a member with this setting acts on another member's word that an operator has moved it.
const fn takes_own_moves(setting: Option<&Admin>, has_tls: bool) -> Result<(), &'static str> {
    match setting {
        Some(Admin::Socket | Admin::SocketAt(_)) => Ok(()),
        Some(Admin::Auto) if has_tls => Ok(()),
        // Anybody could claim to be a dead member, and confirm that claim at their own address [DEC-32].
        Some(Admin::Auto) => Err("without TLS or a secret, that needs the setting admin = socket"),
        // With `Admin::Tls` the operator reaches this member from any machine.
        Some(Admin::Tls) | None => Err("this member is not administered through a local socket"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// [DEC-32]
    #[test]
    fn without_tls_only_a_chosen_socket_takes_a_members_own_move() {
        let takes =
            |setting: Option<Admin>| [false, true].map(|tls| takes_own_moves(setting.as_ref(), tls).is_ok());
        assert_eq!(takes(Some(Admin::Auto)), [false, true]);
        assert_eq!(takes(Some(Admin::Socket)), [true, true]);
        assert_eq!([takes(Some(Admin::Tls)), takes(None)], [[false; 2]; 2]);
    }
}
