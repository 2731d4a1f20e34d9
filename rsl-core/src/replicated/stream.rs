//! The stream of applied commands. Each member keeps its newest decrees in memory for it, so a reader holds up nobody.

use std::collections::VecDeque;
use std::time::SystemTime;

use parking_lot::Mutex;
use tokio::sync::watch;

use super::request::{Kind, Request, Time};
use super::{Position, Progress, ReadError, Replicable, Replicated};
use crate::types::Decree;
use crate::wire::Vote;

/// What a decree counts against the limit beside its bytes.
const OVERHEAD: usize = 512;

/// A command that was applied.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Applied<Command> {
    /// Its place in the history.
    pub position: Position,
    /// The time of its batch. An application that keeps no time has the beginning of 1970.
    pub time: SystemTime,
    /// `None`: the application got only the time, which it had asked for.
    pub command: Option<Command>,
}

/// Why a stream has no next command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StreamError {
    /// This member does not have it any more. Read the state again with [`Replicated::follow`].
    #[error("the reader fell behind: this member has the commands from decree {} on", oldest.decree)]
    FellBehind {
        /// The first position that it has.
        oldest: Position,
    },
    /// The replica has ended.
    #[error("the replica has ended")]
    Stopped,
}

#[derive(Clone, Debug)]
struct Entry {
    vote: Vote,
    time: Time,
    /// The places of the repeats among its requests, in order.
    repeats: Vec<u32>,
}

#[derive(Debug)]
struct Kept {
    entries: VecDeque<Entry>,
    bytes: usize,
    /// All commands from here on are among the entries, or still to come.
    oldest: Position,
}

/// The newest applied decrees.
#[derive(Debug)]
pub(super) struct Recent {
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

    /// The application has loaded a state that has no command after this decree.
    pub(super) fn restart(&self, decree: Decree) {
        let oldest = if decree == Decree::ZERO { Position::default() } else { Position::after(decree) };
        *self.kept.lock() = Kept { entries: VecDeque::new(), bytes: 0, oldest };
    }

    pub(super) fn add(&self, vote: &Vote, time: Time, repeats: Vec<u32>) {
        let size = |vote: &Vote| vote.encoded().len() + OVERHEAD;
        let kept = &mut *self.kept.lock();
        kept.bytes += size(vote);
        kept.entries.push_back(Entry { vote: vote.clone(), time, repeats });
        while kept.bytes > self.limit
            && kept.entries.len() > 1
            && let Some(oldest) = kept.entries.pop_front()
        {
            kept.bytes -= size(&oldest.vote);
            kept.oldest = Position::after(oldest.vote.decree());
        }
    }

    /// The first decree that may have a command at `from` or later.
    fn find(&self, from: Position) -> Result<Option<Entry>, StreamError> {
        let kept = self.kept.lock();
        if from < kept.oldest {
            return Err(StreamError::FellBehind { oldest: kept.oldest });
        }
        Ok(kept.entries.get(kept.entries.partition_point(|entry| entry.vote.decree() < from.decree)).cloned())
    }
}

/// The commands that a member applies, in order and each once.
pub struct Stream<A: Replicable> {
    replicated: Replicated<A>,
    progress: watch::Receiver<Progress>,
    /// Where to look next, and the rest of the decree before.
    next: Position,
    ready: VecDeque<Applied<A::Command>>,
}

impl<A: Replicable> std::fmt::Debug for Stream<A> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Stream").field("next", &self.next).finish_non_exhaustive()
    }
}

impl<A: Replicable> Stream<A> {
    /// Waits for the next command. Dropping the future loses none.
    ///
    /// # Errors
    /// When the reader is too slow, or the replica has ended.
    pub async fn next(&mut self) -> Result<Applied<A::Command>, StreamError> {
        loop {
            if let Some(applied) = self.ready.pop_front() {
                return Ok(applied);
            }
            let has_ended = self.progress.borrow_and_update().has_ended;
            match self.replicated.0.machine.recent.find(self.next)? {
                Some(entry) => self.take(&entry),
                None if has_ended => return Err(StreamError::Stopped),
                None => self.progress.changed().await.map_err(|_| StreamError::Stopped)?,
            }
        }
    }

    fn take(&mut self, Entry { vote, time, repeats }: &Entry) {
        for (index, request) in (0..).zip(vote.request_slices().map(Request::read)) {
            let position = Position { decree: vote.decree(), index };
            if position >= self.next
                && request.kind != Kind::Checkpoint
                && repeats.binary_search(&index).is_err()
            {
                let command = (request.kind != Kind::Alarm).then(|| request.command());
                self.ready.push_back(Applied { position, time: time.system(), command });
            }
        }
        self.next = Position::after(vote.decree());
    }
}

impl<A: Replicable> Replicated<A> {
    /// The commands from a position on, at any member. To continue a stream, here or elsewhere, give the [`next`](Position::next)
    /// of its last position. A member has [its newest commands](super::Settings::stream_memory) since it loaded its state.
    #[must_use]
    pub fn stream(&self, from: Position) -> Stream<A> {
        Stream { replicated: self.clone(), progress: self.watch(), next: from, ready: VecDeque::new() }
    }

    /// Like [`read`](Self::read), and returns the stream of all commands after the state that was read.
    ///
    /// # Errors
    /// Like [`read`](Self::read).
    pub async fn follow<R>(&self, read: impl FnOnce(&A) -> R) -> Result<(R, Stream<A>), ReadError> {
        self.read_state(|state| (read(&state.application), self.stream(Position::after(state.decree)))).await
    }
}
