//! Simulates an operator's mistakes (*slips*) that confuse which machine belongs to which set. Examples are a
//! restored snapshot, a wrong list of members, and a *twin*: a second process with a member's id.
//!
//! The usual checks assume that there is one history. After a slip, even a correct library may let the
//! history fork. So the first slip turns those checks off (`history_may_fork`).
//!
//! The rules below hold throughout a run with slips, and use only what clients and operators see. The
//! simulator's own records (the *account*) say whether any member could have noticed a slip. The processes,
//! the network, the clients and the other faults run as usual.
//!
//! | file | duty |
//! |---|---|
//! | `steps.rs`, `snapshots.rs`, `moves.rs`, `second_set.rs` | what the operator does, as `plan/slips.rs` has drawn it |
//! | `histories.rs`, `account.rs`, `contacts.rs` | the tree of states; what was lost, and who could know |
//! | `configurations.rs` | the configurations that a successful wish may rest on |
//! | `checks.rs`, `healing.rs` | safety; liveness |
//!
//! | rule | broken when |
//! |---|---|
//! | lost request | a request is acknowledged in a history that lacks an acknowledged one |
//! | two histories | a request is lost in that way, while a member with the other history still admits requests |
//! | stale leader | a request is lost in that way, and it was acknowledged since all machines were restored |
//! | consistent reads | a consistent read lacks a request that was acknowledged before it began |
//! | DEC-12, at most once | one history executes a request twice, or fails its audit (`service/forks.rs`) |
//! | own history | a member still acknowledges requests in its own fork 10 s after a serving member has connected to it |
//! | ready and different | two members are ready with different states for one decree, after 15 s of contact |
//! | unknown state | a member loads or shows a state that no member has had |
//! | foreign data, foreign identity | a member applies a request of another set, or takes the identity of that set |
//! | no service, no fail-over | a majority that has lost nothing does not serve after the slips, or after the death of its primary |
//! | old directory stays out | an old directory that has not forked does not become ready |
//! | false success | a caller hears that its wish is committed, and no configuration since the call has it |
//! | wish never ends | a change of the members is unfinished, although all wanted members run and have lost nothing |
//! | refused start | a process does not start, and neither a slip nor damage explains it |

mod account;
mod checks;
mod configurations;
mod contacts;
mod healing;
mod histories;
mod moves;
mod second_set;
mod snapshots;
mod steps;

use std::time::Duration;

use crate::world::{Check, Event, Node, World};
pub(crate) use account::{Account, Observations};
pub(crate) use healing::Recovery;
pub(crate) use histories::{Histories, SECOND_SET_REQUEST, State};
use rsl_core_protocol::types::{Ballot, Instant, SetId};

/// The pause between two reviews of the account.
pub(crate) const REVIEW_INTERVAL: Duration = Duration::from_millis(200);

impl Node {
    pub(crate) fn admits_requests(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.state.request_queue.is_open())
    }

    /// Whether the member has stopped, because its history or state differs from that of the others.
    fn has_stopped(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.state.differs())
    }

    fn is_ready(&self, now: Instant) -> bool {
        !self.has_stopped() && self.process.as_ref().is_some_and(|process| process.is_ready(now))
    }

    /// The ballot of the newest vote of a running member.
    fn newest_ballot(&self) -> Option<Ballot> {
        Some(self.process.as_ref()?.node.status().accepted.ballot)
    }

    fn set_identity(&self) -> Option<SetId> {
        *self.process.as_ref()?.state.set_identity.lock()
    }
}

impl World<'_> {
    /// Whether a slip has ended the rules about the one history.
    pub(crate) const fn history_may_fork(&self) -> bool {
        self.checker.history_may_fork()
    }

    /// Brings the account up to date, and compares the members with each other.
    pub(crate) fn review_members(&mut self) -> Check {
        self.after(REVIEW_INTERVAL, Event::Review);
        self.review_contacts();
        self.review_account();
        self.compare_members()
    }

    /// Adds the account of every machine to the log.
    pub(crate) fn explain_account(&mut self) {
        let nodes = &self.nodes;
        let now = self.now;
        let describe = |(index, node): (usize, &Node)| {
            let unready = node.process.as_ref().map(|process| process.node.unready(process.clock.shows(now)));
            let Observations { state, executed, loss, configuration, .. } = &node.observed;
            let members = configuration.as_ref().map(|own| (own.number, own.members.nodes.len()));
            format!(
                "node {index}: {state:?} at {executed}, configuration and size {members:?}, {:?}, {loss:?}, unready: {unready:?}",
                node.set_identity()
            )
        };
        self.trace.explain(|| nodes.iter().enumerate().map(describe).collect());
    }
}
