//! The `MemberNote` messages (notes) that the members exchange during a membership change [V7-90].
//!
//! Each note has a sequence number, its *round*, and echoes the last round that its sender has received from
//! each member. From the echo, a member can tell that a note was written after one of its own notes, without
//! comparing clocks.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::engine::Status;
use crate::node::context::Context;
use crate::types::{Configuration, Decree, Instant, MemberId};
use crate::wire::MemberNote;

/// How long a received `MemberNote` stays valid.
const NOTE_LIFETIME: Duration = Duration::from_millis(1500);

/// A point in time, expressed in three ways: as a `MemberNote` sequence number, a clock reading and a decree.
/// It is used to check that a peer was still alive afterwards.
#[derive(Clone, Copy, Debug)]
pub(super) struct Moment {
    round: u64,
    at: Instant,
    accepted: Decree,
}

#[derive(Debug)]
struct Received {
    at: Instant,
    note: MemberNote,
}

impl Received {
    fn is_fresh(&self, now: Instant) -> bool {
        now.since(self.at) < NOTE_LIFETIME
    }
}

#[derive(Debug)]
pub(super) struct Notes {
    own: MemberId,
    /// The sequence number of this member's last `MemberNote`. It starts at a random value, so that replies
    /// to messages from before a restart are ignored.
    pub(super) round: u64,
    /// The last `MemberNote` of each member, including this member.
    last: BTreeMap<MemberId, Received>,
    /// The number of the engine's current configuration.
    configuration: u32,
    /// The time at which the engine entered its current configuration.
    pub(super) entered_at: Instant,
}

impl Notes {
    pub(super) const fn new(own: MemberId, configuration: u32, random: u64, now: Instant) -> Notes {
        // The shift leaves room to count up without an overflow.
        Notes { own, round: random >> 1, last: BTreeMap::new(), configuration, entered_at: now }
    }

    pub(super) fn store(&mut self, now: Instant, member: MemberId, note: MemberNote) {
        self.last.insert(member, Received { at: now, note });
    }

    pub(super) fn enter(&mut self, now: Instant, configuration: &Configuration) {
        self.configuration = configuration.number;
        self.entered_at = now;
        self.last.retain(|member, _| configuration.members.contains(*member));
    }

    /// The notes that have not expired, with their senders.
    pub(super) fn fresh(&self, now: Instant) -> impl Iterator<Item = (MemberId, &MemberNote)> {
        let fresh = self.last.iter().filter(move |(_, received)| received.is_fresh(now));
        fresh.map(|(member, received)| (*member, &received.note))
    }

    /// The last `MemberNote` from `member`, if it has not expired and belongs to configuration `number`.
    pub(super) fn of(&self, now: Instant, member: MemberId, number: u32) -> Option<&MemberNote> {
        let received = self.last.get(&member)?;
        (received.is_fresh(now) && received.note.configuration == number).then_some(&received.note)
    }

    /// The sequence number of each member's last `MemberNote`, unless that message has expired.
    ///
    /// A message counts only if it was sent and received in the current configuration. An earlier message may
    /// have used an address that has since changed, so it does not show that the two members still reach each
    /// other.
    pub(super) fn heard(&self, now: Instant) -> Vec<(MemberId, u64)> {
        self.last
            .iter()
            .filter(|(_, received)| received.at > self.entered_at)
            .filter_map(|(member, _)| Some((*member, self.of(now, *member, self.configuration)?)))
            .filter_map(|(member, note)| Some((member, note.echo.as_ref()?.round)))
            .collect()
    }

    /// Returns whether the sequence numbers in `rounds` show that this member's `MemberNote` number `round`,
    /// or a later one, was received.
    fn echoes_own_round(&self, rounds: &[(MemberId, u64)], round: u64) -> bool {
        rounds.iter().any(|(member, heard)| *member == self.own && (round..=self.round).contains(heard))
    }

    /// Returns whether a primary has confirmed that `number` is the latest committed configuration. The
    /// confirmation must answer a `MemberNote` from this member with a sequence number of at least `round`.
    pub(super) fn is_confirmed(&self, number: u32, round: u64) -> bool {
        // The confirmation of a sender that knows a later configuration is not about `number`.
        let notes =
            self.last.values().map(|received| &received.note).filter(|note| note.configuration <= number);
        notes.filter_map(|note| note.echo.as_ref()).any(|echo| self.echoes_own_round(&echo.confirmed, round))
    }

    pub(super) const fn moment(&self, now: Instant, status: &Status) -> Moment {
        Moment { round: self.round, at: now, accepted: status.accepted.decree }
    }

    /// Whether `member` has acknowledged this replica as its primary after the moment `since`.
    pub(super) fn has_followed(&self, status: &Status, member: MemberId, since: Moment) -> bool {
        if member == self.own {
            return true;
        }
        // `status.votes` has the last acknowledgement of each member.
        let last_ack = status.votes.iter().find(|(id, _)| *id == member).map(|(_, ack)| ack);
        if let Some(Received { note, .. }) = self.last.get(&member)
            && let Some(echo) = &note.echo
        {
            let names_this_primary = note.configuration == status.configuration && echo.promised == self.own;
            let has_later_note = names_this_primary && self.echoes_own_round(&echo.heard, since.round);
            let has_later_ack = last_ack.is_some_and(|ack| ack.decree > since.accepted);
            return has_later_note || has_later_ack;
        }
        // A legacy member sends no notes, so only the time of arrival can be compared.
        last_ack.is_some_and(|ack| ack.at > since.at)
    }

    pub(super) fn check_invariants(&self, cx: &Context) {
        let others = self.last.keys().filter(|member| **member != self.own);
        assert!(cx.are_members(others), "a note ends with its member");
    }
}
