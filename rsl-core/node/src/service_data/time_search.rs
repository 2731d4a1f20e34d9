//! Finds the place of a time in a history by its timestamps, for `rsl restore --until`.
//!
//! A write is stamped when it is called, and may wait long for its commit. So a timestamp at or after a time
//! dates all that follows it, but an earlier one says nothing about other commands. The caller has to date
//! those that have no timestamp of their own.

use std::time::Duration;

use rsl_core_protocol::types::Decree;
use rsl_core_protocol::wire::Vote;

use super::{Position, Request, Time};

/// What the timestamps say about a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimePlace {
    /// The batch of this decree is the first one at or after the time.
    Before(Decree),
    /// All timestamps are before the time.
    AfterAll,
    /// The state after this decree is the first sign of the time, and no vote leads to it.
    InState(Decree),
    /// The set has passed the time at the first cut, but has earlier timestamps up to the second. The text
    /// says how that comes.
    Between(&'static str, [Position; 2]),
}

/// What one vote says about the wanted time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dating {
    /// One of its commands has no timestamp of its own.
    pub has_unstamped: bool,
    /// Its latest timestamp.
    pub stamp: Option<Time>,
    /// The timestamps have not reached the time with it, so a cut by them keeps it.
    pub is_kept: bool,
}

const SET_BACK: &str = "the clock of the set was set back across that time";
const DROPS_EARLIER: &str = "a command with an earlier timestamp follows a later one, because a clock has jumped \
                             or a write has waited";

/// Takes the states and the votes of a history, in the order of their decrees.
#[derive(Debug)]
pub struct TimeSearch {
    wanted: Time,
    /// The time of the set.
    time: Time,
    /// Where the timestamps first reach `wanted`, with the cut before that.
    reached: Option<(TimePlace, Position)>,
    /// The cut after the last thing that is before `wanted` although it follows `reached`.
    earlier_until: Option<Position>,
    is_set_back: bool,
}

impl TimeSearch {
    /// A cut may drop a command that is stamped this long before its time. Writes overtake each other, and
    /// the clocks of two members may differ by a second [V7-51].
    pub const TOLERANCE: Duration = Duration::from_secs(2);

    /// Begins the search for `wanted`.
    #[must_use]
    pub const fn new(wanted: Time) -> TimeSearch {
        TimeSearch { wanted, time: Time(0), reached: None, earlier_until: None, is_set_back: false }
    }

    /// Takes the state after `decree`, at the beginning or after a gap. `time` is from its head.
    pub fn add_state(&mut self, decree: Decree, time: Time) {
        self.advance(decree, time, TimePlace::InState(decree));
    }

    /// Takes the vote that follows the last vote or state.
    pub fn add_vote(&mut self, vote: &Vote) -> Dating {
        let mut stamp = None;
        let mut has_unstamped = false;
        let mut has_earlier = false;
        for request in vote.request_slices().map(Request::parse) {
            // A request of an unknown kind may be a command.
            let (time, has_command) = request.map_or((None, true), |it| (it.time, it.kind.has_command()));
            stamp = stamp.max(time);
            has_unstamped |= has_command && time.is_none();
            has_earlier |= has_command && time.is_some_and(|time| self.is_clearly_earlier(time));
        }
        if stamp.is_some() {
            self.advance(vote.decree(), self.time.after(vote), TimePlace::Before(vote.decree()));
        }
        let is_kept = self.reached.is_none();
        if has_earlier && !is_kept {
            self.earlier_until = Some(Position::after(vote.decree()));
        }
        Dating { has_unstamped, stamp, is_kept }
    }

    /// Whether `time` precedes the wanted time by more than the tolerance.
    #[must_use]
    pub fn is_clearly_earlier(&self, time: Time) -> bool {
        Duration::from_micros(self.wanted.0.saturating_sub(time.0)) > TimeSearch::TOLERANCE
    }

    /// Notes that the set has `time` after `decree`.
    fn advance(&mut self, decree: Decree, time: Time, place: TimePlace) {
        self.time = time;
        if time >= self.wanted {
            self.reached.get_or_insert((place, Position { decree, index: 0 }));
        } else if self.reached.is_some() {
            self.earlier_until = Some(Position::after(decree));
            self.is_set_back = true;
        }
    }

    /// The place of the time in all that was taken.
    #[must_use]
    pub const fn place(&self) -> TimePlace {
        match (self.reached, self.earlier_until) {
            (None, _) => TimePlace::AfterAll,
            (Some((place, _)), None) => place,
            (Some((_, first)), Some(last)) => {
                TimePlace::Between(if self.is_set_back { SET_BACK } else { DROPS_EARLIER }, [first, last])
            }
        }
    }
}
