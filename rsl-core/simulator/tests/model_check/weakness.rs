//! Rules that tests weaken from outside the node, to see that the checker can fail.

use rsl_core_protocol::engine::{Recovered, Status};
use rsl_core_protocol::wire::{Header, Message, Named};

use super::replica::Packet;
use super::settings::id;

/// A rule that is weakened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Weakness {
    None,
    /// The log reports records as written without a sync, so messages leave before what they say is durable.
    NoGate,
    /// A restart forgets promises.
    ForgetsPromises,
    /// A primary counts a peer that has not answered: one vote is a majority.
    QuorumOfOne,
    /// A vote below the promise is acknowledged.
    AcceptsBelowPromise,
    /// A replica that has lost its disk votes at once.
    VotesWhenEmpty,
    /// No replica stands for election.
    NeverLeads,
    /// The clock of member 1 runs at half the speed of the others.
    SlowClock,
    /// A restarted replica does not wait for the end of the leases that it may have granted.
    ForgetsLeases,
    /// A primary takes the copy of a forwarded batch for a new one.
    TakesCopies,
    /// A forwarded request with an unknown outcome is given back as not taken.
    GivesBackSentRequests,
    /// Every answer in a status round counts as a pre-vote.
    GrantsEveryPreVote,
}

impl Weakness {
    /// Changes what a start has found.
    pub(crate) fn alter_start(self, recovered: &mut Recovered) {
        match self {
            Weakness::ForgetsPromises => recovered.promised = recovered.accepted.ballot(),
            Weakness::VotesWhenEmpty => {
                // As if there had been records.
                recovered.relearn = None;
                recovered.logs.iter_mut().for_each(|log| log.len = log.len.max(512));
            }
            _ => {}
        }
    }

    /// Changes a message that arrives at a replica with this status.
    pub(crate) fn alter_message(self, message: &mut Message, status: &Status) {
        match (self, Named::from(message.clone())) {
            (Weakness::TakesCopies, Named::Forward(header, mut batch)) => {
                batch.id.run += status.accepted.decree.0;
                *message = Named::Forward(header, batch).into();
            }
            (Weakness::GrantsEveryPreVote, Named::StatusResponse(mut response)) => {
                response.last_received_ago = i64::MAX;
                *message = Message::StatusResponse(response);
            }
            _ => {}
        }
    }
}

/// An acknowledgement that the engine of `from` has not sent.
pub(crate) fn acknowledgement(from: u64, to: u64, vote: &Header) -> Packet {
    let message = Message::VoteAccepted(Header { member: id(from), checksum: 0, ..*vote });
    Packet { from, to, message, announcement: None }
}
