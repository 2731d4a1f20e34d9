//! Parcels: what a primary and the secondaries that have subscribed to it tell each other beside the votes.
//!
//! A parcel travels as the cookie of a Prepare with the empty ballot, which nobody promises. So a member that returns with another
//! program takes no harm from a late one. The cookie has `RSL+`, the number of the primary's ballot, a kind, and the fields.

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};

use super::codec::Reader;
use super::{DecodeError, Header, Message, Prepare};
use crate::types::{Ballot, Decree, Instant};

const MAGIC: &[u8; 4] = b"RSL+";

/// The contents of a parcel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Parcel {
    /// The primary lives.
    Pulse(Pulse),
    /// The answer to a pulse.
    Follows(Follows),
    /// The primary's votes up to this decree are chosen.
    Chosen(Decree),
    /// Requests for the primary.
    Writes(BatchId, Vec<Bytes>),
    /// The vote of this decree has these batches, each from the request with this index on.
    Placed(Decree, Vec<(BatchId, u32)>),
    /// The primary has seen the batches up to this one before.
    Repeated(BatchId),
    /// The primary has no room for this batch, and will never propose it.
    Refused(BatchId),
}

/// Names a batch of forwarded requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchId {
    /// The run of the sender.
    pub run: u64,
    /// Counts from 1 for each primary.
    pub number: u64,
}

/// A sign of life of the primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pulse {
    /// Its clock. Later pulses have later times.
    pub at: Instant,
    /// Its newest vote.
    pub accepted: Decree,
    /// Its last chosen vote, or 0 before its first.
    pub chosen: Decree,
    /// No proposal of an earlier primary is chosen after this decree. 0 before its first chosen vote.
    pub fence: Decree,
    /// It asks for a lease. Otherwise it has given up all earlier ones.
    pub asks_for_lease: bool,
    /// It is the receiver's turn to save a checkpoint.
    pub may_save: bool,
}

/// A secondary's answer to a pulse.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Follows {
    /// The time in the pulse.
    pub at: Instant,
    /// The newest vote of the pulse, if the secondary has it on disk and needs no further one. Otherwise 0.
    pub rests_at: Decree,
    /// For this time it helps to elect nobody.
    pub lease: Duration,
    /// It saves a checkpoint, or waits for its turn.
    pub wants_to_save: bool,
    /// The application's number, as in an acknowledgement.
    pub payload: u64,
}

impl Parcel {
    /// Whether this Prepare is none, but carries a parcel.
    #[must_use]
    pub fn is_in(prepare: &Prepare) -> bool {
        prepare.header.ballot == Ballot::EMPTY && prepare.cookie.starts_with(MAGIC)
    }

    /// The message with the version, member and configuration of `sender`, for the primary whose ballot that names.
    pub(crate) fn message(&self, sender: &Header) -> Message {
        let mut out = BytesMut::with_capacity(64);
        out.put_slice(MAGIC);
        out.put_u32_le(sender.ballot.id);
        let mut put = |kind: u8, numbers: &[u64]| {
            out.put_u8(kind);
            numbers.iter().for_each(|number| out.put_u64_le(*number));
        };
        match self {
            Parcel::Pulse(Pulse { at, accepted, chosen, fence, asks_for_lease, may_save }) => {
                put(1, &[at.0, accepted.0, chosen.0, fence.0, (*asks_for_lease).into(), (*may_save).into()]);
            }
            Parcel::Follows(Follows { at, rests_at, lease, wants_to_save, payload }) => {
                let lease = (Instant(0) + *lease).0;
                put(2, &[at.0, rests_at.0, lease, (*wants_to_save).into(), *payload]);
            }
            Parcel::Chosen(decree) => put(3, &[decree.0]),
            Parcel::Writes(id, requests) => {
                put(4, &[id.run, id.number, requests.len() as u64]);
                out.reserve(requests.iter().map(|request| 8 + request.len()).sum());
                for request in requests {
                    out.put_u64_le(request.len() as u64);
                    out.put_slice(request);
                }
            }
            Parcel::Placed(decree, places) => {
                put(5, &[decree.0, places.len() as u64]);
                let numbers = places.iter().flat_map(|(id, index)| [id.run, id.number, (*index).into()]);
                numbers.for_each(|number| out.put_u64_le(number));
            }
            Parcel::Repeated(id) => put(6, &[id.run, id.number]),
            Parcel::Refused(id) => put(7, &[id.run, id.number]),
        }
        let header = Header { decree: Decree::ZERO, ballot: Ballot::EMPTY, ..*sender };
        Message::Prepare(Prepare { header, cookie: out.freeze() })
    }

    /// The number of the primary's ballot, and the parcel. Fields of later releases at the end are ignored.
    ///
    /// # Errors
    /// If it is malformed, or of an unknown kind.
    pub fn decode(cookie: &Bytes) -> Result<(u32, Parcel), DecodeError> {
        let from = &mut Reader::new(cookie);
        from.skip("magic", MAGIC.len() as u64)?;
        let ballot = from.u32("ballot")?;
        let number = |from: &mut Reader<'_>| from.u64("field of a parcel");
        let id = |from: &mut Reader<'_>| {
            Ok::<_, DecodeError>(BatchId { run: number(from)?, number: number(from)? })
        };
        let parcel = match from.u8("kind")? {
            1 => Parcel::Pulse(Pulse {
                at: Instant(number(from)?),
                accepted: Decree(number(from)?),
                chosen: Decree(number(from)?),
                fence: Decree(number(from)?),
                asks_for_lease: number(from)? != 0,
                may_save: number(from)? != 0,
            }),
            2 => Parcel::Follows(Follows {
                at: Instant(number(from)?),
                rests_at: Decree(number(from)?),
                lease: Duration::from_micros(number(from)?),
                wants_to_save: number(from)? != 0,
                payload: number(from)?,
            }),
            3 => Parcel::Chosen(Decree(number(from)?)),
            4 => {
                let (id, count) = (id(from)?, number(from)?);
                let request = |_| match number(from)? {
                    0 => Err(DecodeError::BadLength(0)),
                    length => from.take("request", length),
                };
                Parcel::Writes(id, (0..count).map(request).collect::<Result<_, _>>()?)
            }
            5 => {
                let (decree, count) = (Decree(number(from)?), number(from)?);
                let place = |_| Ok((id(from)?, u32::try_from(number(from)?).unwrap_or(u32::MAX)));
                Parcel::Placed(decree, (0..count).map(place).collect::<Result<_, DecodeError>>()?)
            }
            6 => Parcel::Repeated(id(from)?),
            7 => Parcel::Refused(id(from)?),
            other => return Err(DecodeError::UnknownId(other.into())),
        };
        Ok((ballot, parcel))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{MemberId, ProtocolVersion};

    #[test]
    fn a_parcel_comes_back_whole_or_not_at_all() {
        let (member, id, at) = (MemberId::from_number(1), BatchId { run: 5, number: 6 }, Instant(9));
        let sender = Header::new(ProtocolVersion::V6, member, Decree(3), 2, Ballot::new(7, member));
        let (accepted, chosen, fence, lease) = (Decree(4), Decree(3), Decree(2), Duration::from_secs(1));
        for parcel in [
            Parcel::Pulse(Pulse { at, accepted, chosen, fence, asks_for_lease: true, may_save: false }),
            Parcel::Follows(Follows { at, rests_at: chosen, lease, wants_to_save: true, payload: 8 }),
            Parcel::Chosen(chosen),
            Parcel::Writes(id, vec!["a".into(), "bc".into()]),
            Parcel::Placed(chosen, vec![(id, 4)]),
            Parcel::Repeated(id),
            Parcel::Refused(id),
        ] {
            let Ok(Message::Prepare(carrier)) = Message::decode(&parcel.message(&sender).encode().unwrap())
            else {
                panic!("{parcel:?}")
            };
            assert!(Parcel::is_in(&carrier));
            assert!(
                (0..carrier.cookie.len()).all(|end| Parcel::decode(&carrier.cookie.slice(..end)).is_err())
            );
            assert_eq!(Parcel::decode(&carrier.cookie), Ok((7, parcel)));
        }
    }
}
