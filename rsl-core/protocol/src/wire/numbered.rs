//! Anonymous status queries. The decree field of such a query holds a query number, which the answer
//! repeats [V7-29].
//!
//! The query names no member and no configuration, so it changes nothing at the receiver, and legacy replicas
//! answer it like any other query. Only this library sends such queries, so the answer may say more than an
//! ordinary `StatusResponse`. The additional facts travel in the fields of the `StatusResponse` itself,
//! because everything in a message has to describe the same moment.

use super::{Header, Kind, Message, Named, StatusResponse};
use crate::types::{Ballot, Decree, MemberId, Position, ProtocolVersion};

/// A query number is sent in the decree field, added to a base that identifies the kind of query. These
/// constants are the bases. No real decree is that high.
const READS: u64 = 1 << 62;
const INQUIRIES: u64 = READS + (1 << 61);
/// The value of `last_received_ago` that says that the sender's newest vote is chosen.
const CHOSEN: i64 = i64::MIN;
/// The values of the `state` field with which a member reports that it may have lost data. The values up to 4
/// are roles.
const WITHOUT_HISTORY: u32 = 16;
const WITH_HISTORY: u32 = 17;
/// The role that is assumed for a member whose directory may have lost data.
const INITIALIZING: u32 = 4;

/// A status query with a number that the answer repeats. The numbers are below 2^61.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Numbered {
    /// Asks which decree a consistent read must wait for.
    Read(u64),
    /// Asks a member for its newest vote and promise, and whether it may have lost data.
    Inquiry(u64),
}

impl Numbered {
    /// Decodes a numbered query from the decree and ballot of a status query. `None` for an ordinary status
    /// query.
    fn of(query: Position) -> Option<Numbered> {
        match query.decree.0 {
            _ if query.ballot != Ballot::EMPTY => None,
            ..READS => None,
            number @ READS..INQUIRIES => Some(Numbered::Read(number - READS)),
            number @ INQUIRIES.. => Some(Numbered::Inquiry(number - INQUIRIES)),
        }
    }

    const fn position(self) -> Position {
        let decree = match self {
            Numbered::Read(number) => READS + number,
            Numbered::Inquiry(number) => INQUIRIES + number,
        };
        Position::new(Decree(decree), Ballot::EMPTY)
    }

    pub(super) const fn pack(self, header: Header) -> Message {
        let Position { decree, ballot } = self.position();
        Message::StatusQuery(Header { decree, ballot, ..header })
    }
}

impl Header {
    /// Returns a header that names no member and no configuration, for a `ReadIndexQuery` or an `Inquiry`.
    #[must_use]
    pub const fn anonymous(version: ProtocolVersion) -> Header {
        Header::new(version, MemberId::EMPTY, Decree::ZERO, 0, Ballot::EMPTY)
    }
}

impl Message {
    /// A [`Named::Inquiry`] without a sender, packed into the legacy message that carries it. Usable in
    /// `const` functions.
    #[must_use]
    pub(crate) const fn inquiry(version: ProtocolVersion, number: u64) -> Message {
        Numbered::Inquiry(number).pack(Header::anonymous(version))
    }
}

/// The kind of a numbered query and the kind of its response. `None` if this decree and ballot belong to an
/// ordinary status query.
pub(super) fn kinds(query: Position) -> Option<(Kind, Kind)> {
    Numbered::of(query).map(|numbered| match numbered {
        Numbered::Read(_) => (Kind::ReadIndexQuery, Kind::ReadIndexResponse),
        Numbered::Inquiry(_) => (Kind::Inquiry, Kind::InquiryResponse),
    })
}

pub(super) fn open_query(query: Header) -> Named {
    let header = Header { decree: Decree::ZERO, ..query };
    match Numbered::of(query.position()) {
        Some(Numbered::Read(number)) => Named::ReadIndexQuery(header, number),
        Some(Numbered::Inquiry(number)) => Named::Inquiry(header, number),
        None => Named::StatusQuery(query),
    }
}

pub(super) fn open_response(packed: StatusResponse) -> Named {
    let mut status = StatusResponse { query: Position::default(), ..packed };
    match Numbered::of(packed.query) {
        Some(Numbered::Read(number)) => {
            let is_chosen = packed.is_chosen();
            if is_chosen {
                status.last_received_ago = 0;
            }
            Named::ReadIndexResponse(ReadIndexResponse { number, status, is_chosen })
        }
        Some(Numbered::Inquiry(number)) => {
            let doubt = packed.doubt();
            if doubt.is_some() {
                status.state = INITIALIZING;
                status.last_received_ago = 0;
            }
            Named::InquiryResponse(InquiryResponse { number, status, doubt })
        }
        None => Named::StatusResponse(packed),
    }
}

/// The answer to a `ReadIndexQuery`, which asks for the decree that a consistent read must wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadIndexResponse {
    /// The number of the query.
    pub number: u64,
    /// The sender's status. The field `query` is not transmitted, and neither is the age of the newest vote
    /// if that vote is chosen.
    pub status: StatusResponse,
    /// True if the sender itself proposed its newest vote, and a majority has accepted that vote.
    pub is_chosen: bool,
}

impl ReadIndexResponse {
    pub(super) const fn pack(mut self) -> Message {
        self.status.query = Numbered::Read(self.number).position();
        if self.is_chosen {
            self.status.set_chosen();
        }
        Message::StatusResponse(self.status)
    }
}

/// The answer to `Named::Inquiry`. It reports a member's newest vote and promise, and whether the member may
/// have lost data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InquiryResponse {
    /// The number of the inquiry.
    pub number: u64,
    /// The sender's status. The field `query` is not transmitted. If `doubt` is set, `state` is decoded as
    /// the role Initializing, and `last_received_ago` as 0.
    pub status: StatusResponse,
    /// Set if the sender may have lost data. A legacy replica never reports a loss.
    pub doubt: Option<Doubt>,
}

impl InquiryResponse {
    pub(super) const fn pack(mut self) -> Message {
        self.status.query = Numbered::Inquiry(self.number).position();
        if let Some(doubt) = self.doubt {
            self.status.set_doubt(doubt);
        }
        Message::StatusResponse(self.status)
    }
}

/// A member's report that it may have lost votes. It is part of the reply to an inquiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Doubt {
    /// The random id of the member's process. Any data loss happened before that process started.
    pub run: u64,
    /// The member's files show that it has had log entries in this configuration, so the set is not new.
    pub has_history: bool,
}

impl StatusResponse {
    /// Whether the sender reports that it proposed its newest vote itself, and that a majority has accepted
    /// that vote.
    pub fn is_chosen(&self) -> bool {
        matches!(Numbered::of(self.query), Some(Numbered::Read(_))) && self.last_received_ago == CHOSEN
    }

    const fn set_chosen(&mut self) {
        self.last_received_ago = CHOSEN;
    }

    /// The sender's report that it may have lost data, if any. A legacy replica never reports a loss.
    fn doubt(&self) -> Option<Doubt> {
        let doubt =
            Doubt { run: self.last_received_ago.cast_unsigned(), has_history: self.state == WITH_HISTORY };
        matches!(self.state, WITHOUT_HISTORY | WITH_HISTORY).then_some(doubt)
    }

    const fn set_doubt(&mut self, doubt: Doubt) {
        self.state = if doubt.has_history { WITH_HISTORY } else { WITHOUT_HISTORY };
        self.last_received_ago = doubt.run.cast_signed();
    }
}
