//! Each member keeps its newest decrees in memory for the stream of applied commands, so that a slow reader
//! blocks nobody.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use rsl_core_protocol::types::Decree;
use rsl_core_protocol::wire::Vote;

use super::state_check::answers::Encoded;
use crate::service_data::{Kind, Position, Request, Time};

/// The number of bytes that each buffered log entry counts against the memory limit, in addition to its own
/// size.
const OVERHEAD: usize = 512;

/// The number of requests between two stored offsets. A reader that begins inside a decree has to skip fewer
/// requests than this.
const OFFSET_INTERVAL: usize = 256;

/// An applied log entry, kept in memory for the stream of applied commands.
#[derive(Debug)]
pub struct AppliedDecree {
    vote: Vote,
    time: Time,
    /// The indexes of the repeated and the skipped requests, in ascending order.
    unapplied: Vec<u32>,
    /// The batch has reached the alarm, but has no request that the stream would show. Its first request
    /// then stands for the alarm.
    has_hidden_alarm: bool,
    answers: Encoded,
    /// The byte offset of each request whose index is a multiple of [`OFFSET_INTERVAL`]. Computed by the
    /// first reader that needs an offset.
    offsets: OnceLock<Vec<usize>>,
}

impl AppliedDecree {
    /// The encoded answer to the command with this index.
    pub fn answer(&self, index: u32) -> Option<&[u8]> {
        self.answers.get(index)
    }

    fn size(&self) -> usize {
        self.vote.encoded().len() + self.answers.size() + OVERHEAD
    }

    /// The time of the decree's batch.
    pub const fn time(&self) -> Time {
        self.time
    }

    /// The first position after this decree.
    pub fn next_position(&self) -> Position {
        Position::after(self.vote.decree())
    }

    fn find_offsets(&self) -> Vec<usize> {
        let mut offsets = Vec::new();
        let mut offset = 0;
        for (index, request) in self.vote.request_slices().enumerate() {
            if index % OFFSET_INTERVAL == 0 {
                offsets.push(offset);
            }
            offset += request.len();
        }
        offsets
    }

    /// Iterates over the requests and their indexes, starting at the nearest cached offset before `index`.
    fn requests_near(&self, index: usize) -> impl Iterator<Item = (u32, &[u8])> {
        let slot = index.min((self.vote.request_count() as usize).saturating_sub(1)) / OFFSET_INTERVAL;
        let offset = if slot == 0 { 0 } else { self.offsets.get_or_init(|| self.find_offsets())[slot] };
        let count = slot * OFFSET_INTERVAL;
        (0..self.vote.request_count()).skip(count).zip(self.vote.request_slices_after(count, offset))
    }

    /// The applied commands from position `from` on. A request that only carries a time is returned with
    /// `None`.
    pub fn commands(&self, from: Position) -> impl Iterator<Item = (Position, Option<&[u8]>)> {
        let first = if from.decree < self.vote.decree() { 0 } else { from.index as usize };
        self.requests_near(first).filter_map(move |(index, request)| {
            let position = Position { decree: self.vote.decree(), index };
            if self.has_hidden_alarm {
                return (position >= from && index == 0).then_some((position, None));
            }
            let request = Request::read(request);
            let command = request.kind.has_command().then_some(request.command);
            let belongs_in_stream =
                command.is_some() || matches!(request.kind, Kind::Alarm | Kind::ResetTime);
            let is_applied = self.unapplied.binary_search(&index).is_err();
            (position >= from && belongs_in_stream && is_applied).then_some((position, command))
        })
    }
}

#[derive(Debug)]
struct Kept {
    /// With its decree beside each entry, a search follows no pointers.
    entries: VecDeque<(Decree, Arc<AppliedDecree>)>,
    bytes: usize,
    /// `entries` holds every applied command from this position on.
    oldest: Position,
}

/// The newest applied decrees.
#[derive(Debug)]
pub struct Recent {
    kept: Mutex<Kept>,
    limit: usize,
}

impl Recent {
    pub(super) fn new(limit: usize) -> Recent {
        Recent {
            kept: Mutex::new(Kept { entries: VecDeque::new(), bytes: 0, oldest: Position::default() }),
            limit,
        }
    }

    /// Empties the buffer, because the application has loaded a state that includes everything up to
    /// `decree`.
    pub(super) fn restart(&self, decree: Decree) {
        let oldest = if decree == Decree::ZERO { Position::default() } else { Position::after(decree) };
        *self.kept.lock() = Kept { entries: VecDeque::new(), bytes: 0, oldest };
    }

    /// `has_rung` says that the time of the batch has reached the application's alarm.
    pub(super) fn add(&self, vote: &Vote, time: Time, has_rung: bool, unapplied: Vec<u32>, answers: Encoded) {
        let offsets = OnceLock::new();
        let mut entry =
            AppliedDecree { vote: vote.clone(), time, unapplied, has_hidden_alarm: false, answers, offsets };
        // If a repeated write brings the time that the alarm waits for, no request for the alarm follows.
        entry.has_hidden_alarm = has_rung && entry.commands(Position::default()).next().is_none();
        let kept = &mut *self.kept.lock();
        kept.bytes += entry.size();
        kept.entries.push_back((vote.decree(), Arc::new(entry)));
        // The newest entry always stays, even if it exceeds the limit by itself.
        while kept.bytes > self.limit
            && kept.entries.len() > 1
            && let Some((decree, oldest)) = kept.entries.pop_front()
        {
            kept.bytes -= oldest.size();
            kept.oldest = Position::after(decree);
        }
    }

    /// Returns the oldest position that is still buffered.
    pub fn oldest(&self) -> Position {
        self.kept.lock().oldest
    }

    /// Returns the first buffered entry at or after the decree of `from`. If `from` is no longer buffered,
    /// returns the oldest buffered position as the error.
    pub fn find(&self, from: Position) -> Result<Option<Arc<AppliedDecree>>, Position> {
        let kept = self.kept.lock();
        if from < kept.oldest {
            return Err(kept.oldest);
        }
        let place = kept.entries.partition_point(|(decree, _)| *decree < from.decree);
        Ok(kept.entries.get(place).map(|(_, entry)| Arc::clone(entry)))
    }

    /// `applied` is the decree of the state.
    pub(super) fn check_invariants(&self, applied: Decree) {
        let Kept { entries, bytes, oldest } = &*self.kept.lock();
        let decree_of = |(decree, _): &(Decree, Arc<AppliedDecree>)| *decree;
        let is_loaded = applied == Decree::ZERO || oldest.decree > applied;
        let reaches_state = entries.back().map_or(is_loaded, |entry| decree_of(entry) == applied);
        assert!(reaches_state, "a stream continues up to the state");
        let newest = entries.iter().rev().take(2).map(decree_of);
        assert!(newest.is_sorted_by(|later, earlier| earlier < later), "a stream yields each decree once");
        let is_kept = entries.front().is_none_or(|entry| decree_of(entry) >= oldest.decree);
        assert!(is_kept, "a stream knows where the buffer begins");
        assert!(*bytes <= self.limit || entries.len() == 1, "the buffer of the streams keeps its limit");
    }
}
