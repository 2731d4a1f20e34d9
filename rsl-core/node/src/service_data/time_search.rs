//! Finds the place of a time in a history by its timestamps, for `rsl restore --until`.
//!
//! A service that keeps no time stamps only its commands with an idempotency key, and `rsl reset-time` lets
//! the timestamps fall. So they do not always name one place.

use rsl_core_protocol::types::Decree;
use rsl_core_protocol::wire::Vote;

use super::{Clients, Kind, Position, Request, Time};

/// What the timestamps say about a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimePlace {
    /// The batch of this decree is the first one at or after the time.
    Before(Decree),
    /// All commands are before the time.
    AfterAll,
    /// The state after this decree is the first sign of the time, and no vote leads to it.
    InState(Decree),
    /// The state after this decree may end with commands that have no timestamp, and follow the time.
    MaybeInState(Decree),
    /// The time lies among commands without a timestamp, which are between these two cuts.
    Unstamped([Position; 2]),
    /// The set has passed the time at the first cut, and was set back before it until the second.
    SetBack([Position; 2]),
    /// Nothing has a timestamp, and no vote has a command.
    NoTimestamps,
}

/// What one vote says about the wanted time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dating {
    /// One of its commands has no timestamp of its own.
    pub has_unstamped: bool,
    /// It has a timestamp, and the set has not reached the time with it.
    pub is_earlier: bool,
}

/// Takes the states and the votes of a history, in the order of their decrees.
#[derive(Debug)]
pub struct TimeSearch {
    wanted: Time,
    /// The time of the set, once anything has had a timestamp.
    time: Option<Time>,
    /// Where the timestamps first reach `wanted`, with the cut before that.
    reached: Option<(TimePlace, Position)>,
    /// The cut after the last timestamp that is before `wanted`, although it follows `reached`.
    set_back_until: Option<Position>,
    /// What has no timestamp, between the last timestamp before `wanted` and `reached`.
    unstamped: Option<[Position; 2]>,
    undated_state: Option<Decree>,
    /// A command without a key has a timestamp, so the service stamps all of them.
    keeps_time: bool,
}

impl TimeSearch {
    /// Begins the search for `wanted`.
    #[must_use]
    pub const fn new(wanted: Time) -> TimeSearch {
        TimeSearch {
            wanted,
            time: None,
            reached: None,
            set_back_until: None,
            unstamped: None,
            undated_state: None,
            keeps_time: false,
        }
    }

    /// Takes the state after `decree`, at the beginning or after a gap. `clients` and `time` are from its
    /// head. `is_dated` says that it has no command without a timestamp that follows the wanted time.
    pub fn add_state(&mut self, decree: Decree, clients: &Clients, time: Time, is_dated: bool) {
        // A state stores 0 if it has had no timestamp.
        self.time = (time > Time::default()).then_some(time);
        let is_all_stamped = self.time.is_some() && !clients.keys.is_on();
        if self.time >= Some(self.wanted) {
            self.reached.get_or_insert((TimePlace::InState(decree), Position { decree, index: 0 }));
        } else if self.reached.is_some() || is_dated || is_all_stamped {
            self.note_earlier(decree);
        } else {
            self.undated_state = Some(decree);
        }
    }

    /// Takes the vote that follows the last vote or state.
    pub fn add_vote(&mut self, vote: &Vote) -> Dating {
        let mut is_stamped = false;
        let mut has_unstamped = false;
        for request in vote.request_slices().filter_map(|request| Request::parse(request).ok()) {
            is_stamped |= request.time.is_some();
            has_unstamped |= request.time.is_none() && request.kind.has_command();
            self.keeps_time |= request.time.is_some()
                && request.kind.has_command()
                && !matches!(request.kind, Kind::Keyed(_));
        }
        let before = Position { decree: vote.decree(), index: 0 };
        if is_stamped {
            self.time = Some(self.time.unwrap_or_default().after(vote));
            if self.time >= Some(self.wanted) {
                self.reached.get_or_insert((TimePlace::Before(vote.decree()), before));
            } else {
                self.note_earlier(vote.decree());
            }
        } else if has_unstamped && self.reached.is_none() {
            let first = self.unstamped.map_or(before, |[first, _]| first);
            self.unstamped = Some([first, Position::after(vote.decree())]);
        }
        Dating { has_unstamped, is_earlier: is_stamped && self.reached.is_none() }
    }

    /// Notes that the history up to `decree` is before the wanted time.
    const fn note_earlier(&mut self, decree: Decree) {
        if self.reached.is_some() {
            self.set_back_until = Some(Position::after(decree));
        } else {
            self.unstamped = None;
            self.undated_state = None;
        }
    }

    /// The latest cut that keeps nothing with a timestamp at or after the time, if anything has one.
    #[must_use]
    pub fn latest_cut(&self) -> Option<Position> {
        self.reached.map(|(_, cut)| cut)
    }

    /// The place of the time in all that was taken.
    #[must_use]
    pub fn place(&self) -> TimePlace {
        if let Some((first, last)) = self.latest_cut().zip(self.set_back_until) {
            return TimePlace::SetBack([first, last]);
        }
        if let Some(between) = self.unstamped {
            return TimePlace::Unstamped(between);
        }
        match (self.reached, self.undated_state.filter(|_| !self.keeps_time)) {
            (None, _) if self.time.is_none() => TimePlace::NoTimestamps,
            (_, Some(decree)) => TimePlace::MaybeInState(decree),
            (Some((place, _)), None) => place,
            (None, None) => TimePlace::AfterAll,
        }
    }
}
