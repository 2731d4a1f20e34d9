//! Signals: status queries that say one more thing, by a number in place of their checksum. Nobody verifies that field, so a
//! legacy replica answers them like any other query [WIRE-81].

use super::Header;

/// What a member tells another one under the ballot that it has promised.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u64)]
pub(crate) enum Signal {
    /// The owner of the ballot waits for a long message that is on its way.
    Busy = u64::from_le_bytes(*b"RSLbusy "),
    /// The primary asks the receiver to stand for election.
    TakeOver = u64::from_le_bytes(*b"RSLtake "),
    /// An operator has named the sender as the next primary.
    Named = u64::from_le_bytes(*b"RSLnamed"),
    /// The settings of the sender prefer it as primary.
    Preferred = u64::from_le_bytes(*b"RSLprefd"),
    /// The sender asks the primary for [parcels](super::Parcel).
    Subscribe = u64::from_le_bytes(*b"RSLsubs "),
}

impl Signal {
    pub(crate) fn of(query: &Header) -> Option<Signal> {
        let all = [Signal::Busy, Signal::TakeOver, Signal::Named, Signal::Preferred, Signal::Subscribe];
        all.into_iter().find(|signal| *signal as u64 == query.checksum)
    }

    pub(crate) const fn mark(self, query: Header) -> Header {
        Header { checksum: self as u64, ..query }
    }
}
