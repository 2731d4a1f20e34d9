//! Finds out as of when a legacy primary has had its majority.
//!
//! Such a primary cannot be asked to confirm its majority, and keeps its role for minutes without one. But it
//! proposes a vote only after a majority has accepted the one before [PROTO-65] [PROTO-103].

use std::collections::VecDeque;
use std::time::SystemTime;

use rsl_core_protocol::wire::Header;

/// A status may lack a vote that the primary has sent and is still logging [PROTO-28]. So only the second
/// vote after the one in a status is surely later than the query, and the third shows that a majority has
/// accepted it.
const LATER_VOTES: u64 = 3;

/// The newest vote of a primary, and when it was asked for that.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sighting {
    pub(super) vote: Header,
    pub(super) asked: SystemTime,
}

/// The sightings of one ballot that await their proof, at most one for each decree.
#[derive(Default)]
pub(super) struct Sightings(VecDeque<Sighting>);

impl Sightings {
    /// Returns the latest earlier sighting that `new` proves. No higher ballot had acknowledged a request at
    /// its time, so its vote covers all that were acknowledged by then.
    pub(super) fn add(&mut self, new: Sighting) -> Option<Sighting> {
        let term = |seen: &Sighting| (seen.vote.configuration, seen.vote.ballot);
        self.0.retain(|old| term(old) == term(&new) && old.vote.decree < new.vote.decree);
        let mut proved = None;
        while let Some(old) = self.0.pop_front_if(|old| new.vote.decree.0 - old.vote.decree.0 >= LATER_VOTES)
        {
            proved = Some(old);
        }
        self.0.push_back(new);
        proved
    }
}
