//! The `MemberNote` messages (notes) that the members exchange during a membership change [V7-56].
//!
//! Each note has a sequence number, its *round*, and echoes the last round that its sender has received from
//! each member. From the echo, a member can tell that a note was written after one of its own notes, without
//! comparing clocks.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::engine::Status;
use crate::types::{Configuration, Decree, Instant, MemberId};
use crate::wire::{Echo, MemberNote};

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
pub(super) struct Notes {
    own: MemberId,
    /// The sequence number of this member's last `MemberNote`. It starts at a random value, so that replies
    /// to messages from before a restart are ignored.
    pub(super) round: u64,
    /// The last `MemberNote` of each member, including this member, and when it arrived.
    last: BTreeMap<MemberId, (Instant, MemberNote)>,
    /// The number of the engine's current configuration.
    configuration: u32,
    /// The time at which the engine entered its current configuration.
    pub(super) entered_at: Instant,
}

impl Notes {
    pub(super) const fn new(own: MemberId, configuration: u32, random: u64, now: Instant) -> Notes {
        Notes { own, round: random >> 1, last: BTreeMap::new(), configuration, entered_at: now }
    }

    pub(super) fn take(&mut self, now: Instant, member: MemberId, note: MemberNote) {
        self.last.insert(member, (now, note));
    }

    pub(super) fn enter(&mut self, now: Instant, configuration: &Configuration) {
        self.configuration = configuration.number;
        self.entered_at = now;
        self.last.retain(|member, _| configuration.members.contains(*member));
    }

    pub(super) fn fresh(&self, now: Instant) -> impl Iterator<Item = (MemberId, &MemberNote)> {
        let fresh = self.last.iter().filter(move |(_, (at, _))| now.since(*at) < NOTE_LIFETIME);
        fresh.map(|(member, (_, note))| (*member, note))
    }

    /// The last `MemberNote` from `member`, if it has not expired and belongs to configuration `number`.
    pub(super) fn of(&self, now: Instant, member: MemberId, number: u32) -> Option<&MemberNote> {
        let (at, note) = self.last.get(&member)?;
        (now.since(*at) < NOTE_LIFETIME && note.configuration == number).then_some(note)
    }

    /// The sequence number of each member's last `MemberNote`, unless that message has expired. The number is
    /// 0 if the member's release sends none.
    ///
    /// A message counts only if it was sent and received in the current configuration. An earlier message may
    /// have used an address that has since changed, so it does not show that the two members still reach each
    /// other.
    pub(super) fn heard(&self, now: Instant) -> Vec<(MemberId, u64)> {
        self.last
            .iter()
            .filter(|(_, (at, _))| *at > self.entered_at)
            .filter_map(|(member, _)| Some((*member, self.of(now, *member, self.configuration)?)))
            .map(|(member, note)| (member, note.echo.as_ref().map_or(0, |echo| echo.round)))
            .collect()
    }

    /// Returns whether the sequence numbers in `rounds` show that this member's `MemberNote` number `round`,
    /// or a later one, was received.
    fn repeats(&self, rounds: &[(MemberId, u64)], round: u64) -> bool {
        rounds.iter().any(|(member, heard)| *member == self.own && (round..=self.round).contains(heard))
    }

    /// Returns whether a primary has confirmed that `number` is the latest committed configuration. The
    /// confirmation must answer a `MemberNote` from this member with a sequence number of at least `round`. A
    /// primary with release 1.1.0 sends no confirmations, so any of its `MemberNote` messages counts if it
    /// arrived after `since`.
    pub(super) fn confirm(&self, primary: Option<MemberId>, number: u32, round: u64, since: Instant) -> bool {
        self.last.iter().any(|(member, (at, note))| {
            note.configuration <= number
                && match &note.echo {
                    Some(echo) => self.repeats(&echo.confirmed, round),
                    None => Some(*member) == primary && *at > since,
                }
        })
    }

    pub(super) const fn moment(&self, now: Instant, status: &Status) -> Moment {
        Moment { round: self.round, at: now, accepted: status.accepted.decree }
    }

    /// Whether `member` has acknowledged this replica as its primary after the moment `since`.
    pub(super) fn has_followed(&self, status: &Status, member: MemberId, since: Moment) -> bool {
        let vote = status.votes.iter().find(|(id, _)| *id == member).map(|(_, vote)| vote);
        let echoes = |echo: &Echo| echo.promised == self.own && self.repeats(&echo.heard, since.round);
        member == self.own
            || match self.last.get(&member) {
                Some((_, MemberNote { echo: Some(echo), configuration, .. })) => {
                    (*configuration == status.configuration && echoes(echo))
                        || vote.is_some_and(|vote| vote.decree > since.accepted)
                }
                // Without an echo, as from an earlier release, only the times of arrival can be compared.
                earlier => {
                    earlier.is_some_and(|(at, _)| *at > since.at)
                        || vote.is_some_and(|vote| vote.at > since.at)
                }
            }
    }
}
