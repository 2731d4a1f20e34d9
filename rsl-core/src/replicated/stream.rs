//! The stream of applied commands, through which a service follows the changes of its state.
//!
//! A member keeps its most recent decrees in memory. A [`Stream`] is a position in that buffer. It decodes a
//! few commands ahead, and waits for the member's progress when it reaches the end. A binding decodes
//! commands itself, so it takes them as a [`Portion`] instead.

use std::collections::VecDeque;
use std::num::NonZeroUsize;
use std::ops::Range;
use std::sync::Arc;
use std::time::SystemTime;

use tokio::sync::watch;

use super::positions::SetHash;
use super::request::decode;
use super::{Codec, Position, Progress, ReadError, Replicable, Replicated};
use crate::node::replicated::AppliedDecree;

/// The number of commands that a stream decodes at once. Decoding a whole long batch would delay its first
/// command.
const DECODED_AHEAD: usize = 128;

/// A command that was applied.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Applied<Command> {
    /// The position of the command in the log.
    pub position: Position,
    /// The time of the command's batch.
    pub time: SystemTime,
    /// The command. `None` for an entry that only advanced the time, because the application's alarm was due.
    pub command: Option<Command>,
}

/// Why a stream has no next command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StreamError {
    /// This member no longer has the next command. Read the state again with [`Replicated::follow`].
    #[error("the reader fell behind: this member has the commands from decree {} on", oldest.decree)]
    FellBehind {
        /// The oldest position that this member still has.
        oldest: Position,
    },
    /// The replica has ended.
    #[error("the replica has ended")]
    Stopped,
    /// This member has not been up to date for the length of the [read
    /// timeout](super::Settings::read_timeout): it is cut off or removed, or the set has no majority. Call
    /// again, or continue at another member.
    #[error("this member has not been up to date for the time of a read: continue at another member")]
    TimedOut,
}

/// Consecutive commands of a stream, which stay in the log entries that the member has applied.
#[derive(Debug, Default)]
pub struct Portion {
    parts: Vec<Part>,
    command_count: usize,
    set_hash: Option<SetHash>,
}

/// The commands that a portion has from one log entry.
#[derive(Debug)]
struct Part {
    entry: Arc<AppliedDecree>,
    positions: Range<Position>,
}

/// A command of a [`Portion`].
#[derive(Debug)]
pub struct EncodedCommand<'a> {
    /// The command, with its position and time.
    pub applied: Applied<&'a [u8]>,
    /// `None` if there is no command, or if its answer cannot be encoded.
    pub answer: Option<&'a [u8]>,
    /// The position from which a [subscription](Replicated::subscribe) continues after this command.
    pub next: Position,
}

impl Portion {
    /// The number of commands.
    #[must_use]
    pub const fn command_count(&self) -> usize {
        self.command_count
    }

    /// Calls `take` for each command, in log order.
    pub fn for_each<'a>(&'a self, mut take: impl FnMut(EncodedCommand<'a>)) {
        for Part { entry, positions } in &self.parts {
            let time = entry.time().system();
            let mut commands = entry.commands(positions.start).peekable();
            while let Some((position, command)) = commands.next_if(|(position, _)| *position < positions.end)
            {
                let next = commands.peek().map_or(positions.end, |(position, _)| *position);
                take(EncodedCommand {
                    applied: Applied { position, time, command },
                    answer: entry.answer(position.index),
                    next: self.set_hash.map_or(next, |hash| hash.encode_into(next)),
                });
            }
        }
    }

    /// Adds the commands of `entry` that begin at `from`, until the portion has `limit` of them. Returns the
    /// position from which the stream continues.
    fn add(&mut self, entry: Arc<AppliedDecree>, from: Position, limit: usize) -> Position {
        let mut commands = entry.commands(from);
        let count = commands.by_ref().take(limit - self.command_count).count();
        let end = commands.next().map_or(entry.next_position(), |(position, _)| position);
        drop(commands);
        if count > 0 {
            self.command_count += count;
            self.parts.push(Part { entry, positions: from..end });
        }
        end
    }
}

/// A stream of the commands that a member applies. It yields each command once, in log order.
pub struct Stream<A: Replicable> {
    replicated: Replicated<A>,
    progress: watch::Receiver<Progress>,
    /// The position of the next command to decode. Commands that are decoded but not yet returned are
    /// buffered in `ready`.
    next_to_decode: Position,
    /// The hash of a set's identity, if the stream's starting position contained one. It is cleared once it
    /// is known to match this member's set.
    set_hash: Option<SetHash>,
    ready: VecDeque<Applied<A::Command>>,
    /// The log entry that the commands in `ready` come from. It also holds their answers.
    current_entry: Option<Arc<AppliedDecree>>,
}

impl<A: Replicable> std::fmt::Debug for Stream<A> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Stream").field("next", &self.next_to_decode).finish_non_exhaustive()
    }
}

impl<A: Replicable> Stream<A> {
    /// Waits for the next command. Dropping the future loses no command.
    ///
    /// # Errors
    /// When the reader is too slow, this member is cut off, or the replica has ended.
    pub async fn next(&mut self) -> Result<Applied<A::Command>, StreamError> {
        self.check_set()?;
        let mut has_waited = false;
        loop {
            if let Some(applied) = self.ready.pop_front() {
                return Ok(applied);
            }
            let entry = self.next_entry(&mut has_waited).await?;
            self.decode_ahead(entry);
        }
    }

    /// Like [`next`](Self::next), with the answer if that can be decoded.
    pub(super) async fn next_with_answer(
        &mut self,
    ) -> Result<(Applied<A::Command>, Option<A::Answer>), StreamError> {
        let applied = self.next().await?;
        self.check_answers()?;
        let answer = self.current_entry.as_ref().and_then(|entry| entry.answer(applied.position.index));
        Ok((applied, answer.and_then(|bytes| Codec::decode(bytes).ok())))
    }

    /// Waits for the next command, and returns it with those that are already applied after it, up to `limit`
    /// in all. Dropping the future loses no command.
    pub(super) async fn next_portion(&mut self, limit: NonZeroUsize) -> Result<Portion, StreamError> {
        self.check_set()?;
        self.next_to_decode = self.position();
        self.ready.clear();

        let mut portion = Portion::default();
        let mut has_waited = false;
        while portion.command_count < limit.get() {
            let entry = if portion.command_count == 0 {
                self.next_entry(&mut has_waited).await?
            } else if let Ok(Some(entry)) = self.find_entry() {
                entry
            } else {
                // If this is an error, the next call returns it.
                break;
            };
            self.next_to_decode = portion.add(entry, self.next_to_decode, limit.get());
        }
        self.check_answers()?;
        portion.set_hash = self.replicated.set_hash();
        Ok(portion)
    }

    /// A position of another set, such as one from before a restore, means nothing in this log.
    fn check_set(&mut self) -> Result<(), StreamError> {
        if self.set_hash.is_some() && self.set_hash != self.replicated.set_hash() {
            return Err(StreamError::FellBehind {
                oldest: self.replicated.inner.machine.core.recent().oldest(),
            });
        }
        self.set_hash = None;
        Ok(())
    }

    /// The answers of a member that has diverged cannot be trusted. `FellBehind` makes the subscriber read
    /// the state again once the member is repaired.
    fn check_answers(&self) -> Result<(), StreamError> {
        if self.replicated.inner.replica.shared().progress.is_refuted() {
            return Err(StreamError::FellBehind { oldest: self.next_to_decode });
        }
        Ok(())
    }

    /// The first applied log entry that does not end before `next_to_decode`.
    fn find_entry(&self) -> Result<Option<Arc<AppliedDecree>>, StreamError> {
        // Prefer the log entry that the stream already holds. The member may have evicted that entry from its
        // buffer of recent commands.
        let found = match &self.current_entry {
            Some(entry) if self.next_to_decode < entry.next_position() => Ok(Some(Arc::clone(entry))),
            Some(_) | None => self.replicated.inner.machine.core.recent().find(self.next_to_decode),
        };
        found.map_err(|oldest| StreamError::FellBehind { oldest })
    }

    /// Waits until [`find_entry`](Self::find_entry) has a result. It reports a timeout only once the call
    /// `has_waited`. Otherwise a caller that retries would get the next timeout immediately.
    async fn next_entry(&mut self, has_waited: &mut bool) -> Result<Arc<AppliedDecree>, StreamError> {
        loop {
            // Read this before the search, so that the commands from before the end are still delivered.
            let has_ended = self.progress.borrow_and_update().has_ended;
            match self.find_entry()? {
                Some(entry) => return Ok(entry),
                None if has_ended => return Err(StreamError::Stopped),
                None if *has_waited && self.replicated.inner.machine.freshness.is_cut_off() => {
                    return Err(StreamError::TimedOut);
                }
                None => {
                    self.progress.changed().await.map_err(|_| StreamError::Stopped)?;
                    *has_waited = true;
                }
            }
        }
    }

    /// Returns the position at which a new stream can resume this stream. The position also advances past
    /// empty decrees, so that it does not become too old while the set is idle.
    #[must_use]
    pub fn position(&self) -> Position {
        self.ready.front().map_or(self.next_to_decode, |applied| applied.position)
    }

    /// Whether the next command is decoded already, and so is known to be applied.
    pub(super) fn has_decoded_command(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Like [`position`](Self::position), but with the set's identity encoded in the position, as for a
    /// subscription.
    pub(super) fn position_with_set_hash(&self) -> Position {
        let position = self.position();
        if let Some(given) = self.set_hash {
            return given.encode_into(position);
        }
        self.replicated.set_hash().map_or(position, |own| own.encode_into(position))
    }

    /// Decodes commands of this log entry into `ready`, beginning at `next_to_decode`.
    fn decode_ahead(&mut self, entry: Arc<AppliedDecree>) {
        let time = entry.time().system();
        let mut first_undecoded = entry.next_position();
        for (position, command) in entry.commands(self.next_to_decode) {
            if self.ready.len() == DECODED_AHEAD {
                first_undecoded = position;
                break;
            }
            self.ready.push_back(Applied { position, time, command: command.map(decode) });
        }
        self.next_to_decode = first_undecoded;
        self.current_entry = Some(entry);
    }
}

impl<A: Replicable> Replicated<A> {
    /// Returns a stream of the applied commands, starting at `from`. It works at any member. To resume a
    /// stream, pass the [`next`](Position::next) of the last position received. A member keeps only [its
    /// newest commands](super::Settings::stream_memory), and none from before it loaded its state.
    #[must_use]
    pub fn stream(&self, from: Position) -> Stream<A> {
        let (next_to_decode, set_hash) = SetHash::split(from);
        Stream {
            replicated: self.clone(),
            progress: self.progress(),
            next_to_decode,
            set_hash,
            ready: VecDeque::new(),
            current_entry: None,
        }
    }

    /// The hash of the set's identity. `None` until this member knows that identity.
    fn set_hash(&self) -> Option<SetHash> {
        self.inner.replica.set_identity().map(SetHash::of)
    }

    /// Like [`read`](Self::read), and returns the stream of all commands after the state that was read.
    ///
    /// # Errors
    /// Like [`read`](Self::read).
    pub async fn follow<R>(&self, read: impl FnOnce(&A) -> R) -> Result<(R, Stream<A>), ReadError> {
        self.read_state(|state| (read(&state.application().0), self.stream(state.next_position()))).await
    }
}
