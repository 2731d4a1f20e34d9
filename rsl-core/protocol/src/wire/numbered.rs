//! Numbered questions: status queries of nobody, whose decree is a number that the answer repeats [V7-29].
//!
//! Such a query names no member and no configuration, so it changes nothing at the receiver, and legacy replicas answer it
//! like any other. Only this library asks it, so the answer may say more than a StatusResponse otherwise does. It does so
//! in its own fields, because everything in a message has to come from one moment.

use super::{Header, StatusResponse};
use crate::types::{Ballot, Decree, MemberId, Position, ProtocolVersion};

/// The first number of each kind. No decree is as high.
const READS: u64 = 1 << 62;
const INQUIRIES: u64 = READS + (1 << 61);
/// The age of a vote that is chosen.
const CHOSEN: i64 = i64::MIN;
/// The states of a directory that may have lost something. The roles end at 4.
const WITHOUT_HISTORY: u32 = 16;
const WITH_HISTORY: u32 = 17;

/// A numbered question. The numbers are below 2^61.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Numbered {
    /// Which decree must a consistent read wait for?
    Read(u64),
    /// What does the member hold, and may it have lost something?
    Inquiry(u64),
}

impl Numbered {
    /// The question with this decree and ballot, if it is a numbered one.
    pub(crate) fn of(query: Position) -> Option<Numbered> {
        match query.decree.0 {
            _ if query.ballot != Ballot::EMPTY => None,
            ..READS => None,
            number @ READS..INQUIRIES => Some(Numbered::Read(number - READS)),
            number @ INQUIRIES.. => Some(Numbered::Inquiry(number - INQUIRIES)),
        }
    }

    /// The header of the StatusQuery.
    pub(crate) const fn query(self, version: ProtocolVersion) -> Header {
        let decree = match self {
            Numbered::Read(number) => READS + number,
            Numbered::Inquiry(number) => INQUIRIES + number,
        };
        Header::new(version, MemberId::EMPTY, Decree(decree), 0, Ballot::EMPTY)
    }
}

/// What a member says in answer to an inquiry, if its directory may have lost votes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Doubt {
    /// The random number of its run. The loss happened before that run began.
    pub(crate) run: u64,
    /// Its files prove that it has had a history in this configuration, so the set is not new.
    pub(crate) has_history: bool,
}

impl StatusResponse {
    /// Whether the sender says that it has proposed its newest vote, and that a majority has accepted it.
    pub fn is_chosen(&self) -> bool {
        matches!(Numbered::of(self.query), Some(Numbered::Read(_))) && self.last_received_ago == CHOSEN
    }

    pub(crate) const fn set_chosen(&mut self) {
        self.last_received_ago = CHOSEN;
    }

    /// `None` if the sender knows of no loss. A legacy replica never does.
    pub(crate) fn doubt(&self) -> Option<Doubt> {
        let doubt =
            Doubt { run: self.last_received_ago.cast_unsigned(), has_history: self.state == WITH_HISTORY };
        matches!(self.state, WITHOUT_HISTORY | WITH_HISTORY).then_some(doubt)
    }

    pub(crate) const fn set_doubt(&mut self, doubt: Doubt) {
        self.state = if doubt.has_history { WITH_HISTORY } else { WITHOUT_HISTORY };
        self.last_received_ago = doubt.run.cast_signed();
    }
}
