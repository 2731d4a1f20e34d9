//! Keeps the types that earlier releases exported for parcels (messages that only this library knows). They
//! are now adapters over [`Named`].

use std::time::Duration;

use bytes::Bytes;

use super::{BatchId, DecodeError, Header, Heartbeat, HeartbeatResponse, Named, Prepare, parcel};
use crate::types::{Decree, Instant, ProtocolVersion};

/// The contents of a parcel, a message that only this library knows. [`Named`] covers these messages and all
/// others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Parcel {
    /// The primary is alive.
    Pulse(Pulse),
    /// The answer to a heartbeat.
    Follows(Follows),
    /// The primary's votes up to this decree are chosen.
    Chosen(Decree),
    /// A batch of requests that a secondary forwards to the primary.
    Writes(BatchId, Vec<Bytes>),
    /// The vote for this decree contains these batches of forwarded requests. Each batch is listed with the
    /// index of its first request in the vote.
    Placed(Decree, Vec<(BatchId, u32)>),
    /// The primary has already received this batch of forwarded requests, and all earlier batches.
    Repeated(BatchId),
    /// The primary has no room for this batch of forwarded requests, and will never propose it.
    Refused(BatchId),
}

/// A primary's heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pulse {
    /// The primary's clock. Later heartbeats have later times.
    pub at: Instant,
    /// The decree of the primary's newest vote.
    pub accepted: Decree,
    /// The decree of the primary's last chosen vote, or 0 before its first vote is chosen.
    pub chosen: Decree,
    /// An upper bound on the decrees at which a proposal of an earlier primary can be chosen. The field is 0
    /// until this primary's first vote is chosen.
    pub fence: Decree,
    /// Whether the primary asks for a lease. If not, it has given up all earlier leases.
    pub asks_for_lease: bool,
    /// It is the receiver's turn to save a checkpoint.
    pub may_save: bool,
}

/// A secondary's answer to a heartbeat ([`Pulse`]).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Follows {
    /// The `at` of the heartbeat that this message answers.
    pub at: Instant,
    /// Echoes the heartbeat's `accepted` decree if the secondary has persisted that vote and needs no further
    /// vote. Otherwise it is 0.
    pub rests_at: Decree,
    /// For this long, the secondary promises not to help elect another primary.
    pub lease: Duration,
    /// The secondary is saving a checkpoint, or waits for its turn to save one.
    pub wants_to_save: bool,
    /// The vote payload of the secondary's application, as in a `VoteAccepted`.
    pub payload: u64,
}

impl Parcel {
    /// Whether this Prepare only carries a [`Parcel`], and is not a real Prepare.
    #[must_use]
    pub fn is_in(prepare: &Prepare) -> bool {
        parcel::is_carrier(prepare)
    }

    /// Decodes a parcel from the cookie of a Prepare. Returns the number of the primary's ballot, and the
    /// parcel. Fields that later releases append are ignored.
    ///
    /// # Errors
    /// If the parcel is malformed, or of a kind that this enum lacks.
    pub fn decode(cookie: &Bytes) -> Result<(u32, Parcel), DecodeError> {
        let carrier = Prepare { header: Header::anonymous(ProtocolVersion::V6), cookie: cookie.clone() };
        let named = Named::from_parcel(&carrier)?;
        let ballot = named.header().ballot.id;
        let parcel = match named {
            Named::Heartbeat(_, Heartbeat { at, accepted, chosen, fence, asks_for_lease, may_save, .. }) => {
                Parcel::Pulse(Pulse { at, accepted, chosen, fence, asks_for_lease, may_save })
            }
            Named::HeartbeatResponse(_, response) => {
                let HeartbeatResponse { at, durable_decree, lease, wants_to_save, payload, .. } = response;
                Parcel::Follows(Follows { at, rests_at: durable_decree, lease, wants_to_save, payload })
            }
            Named::Chosen(_, decree) => Parcel::Chosen(decree),
            Named::Forward(_, batch) => Parcel::Writes(batch.id, batch.requests),
            Named::ForwardPlaced(_, placement) => Parcel::Placed(placement.decree, placement.batches),
            Named::ForwardRepeated(_, id) => Parcel::Repeated(id),
            Named::ForwardRefused(_, id) => Parcel::Refused(id),
            _ => return Err(DecodeError::UnknownId(parcel::kind_number(&carrier).unwrap_or(0).into())),
        };
        Ok((ballot, parcel))
    }
}
