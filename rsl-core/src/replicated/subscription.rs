//! A subscription is a stream of commands and their answers. Whenever the next command is no longer
//! available, it yields the current state instead.

use std::fmt;

use super::positions::SetHash;
use super::{Applied, Position, ReadError, Replicable, Replicated, Stream, StreamError};

/// What a [`Subscription`] yields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Update<State, Command, Answer> {
    /// The result of reading the current state. It supersedes all earlier updates.
    State(State),
    /// The next applied command and its answer. The answer is `None` if it cannot be encoded. For a log entry
    /// that only advances the time, both the command and the answer are `None`.
    Applied(Applied<Command>, Option<Answer>),
}

/// Yields the state of a set, and then each change to that state. See [`Replicated::subscribe`].
pub struct Subscription<A: Replicable, Read> {
    member: Replicated<A>,
    read: Read,
    stream: Option<Stream<A>>,
}

impl<A: Replicable, Read> fmt::Debug for Subscription<A, Read> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription").field("stream", &self.stream).finish_non_exhaustive()
    }
}

impl<A: Replicable, State, Read: FnMut(&A) -> State> Subscription<A, Read> {
    /// Waits for the next update, and keeps waiting during elections. Dropping the future loses no update.
    ///
    /// # Errors
    /// [`ReadError::TimedOut`] when this member has not been up to date for the length of the [read
    /// timeout](super::Settings::read_timeout). In that case, call again or continue at another member. The
    /// call also fails when the replica has ended.
    pub async fn next(&mut self) -> Result<Update<State, A::Command, A::Answer>, ReadError> {
        // A position that the set has not reached is not one of its own, so begin again with the state.
        if let Some(stream) = &self.stream
            && !stream.has_decoded_command()
            && !self.member.has_reached(stream.position()).await?
        {
            self.stream = None;
        }
        if let Some(stream) = &mut self.stream {
            match stream.next_with_answer().await {
                Ok((applied, answer)) => return Ok(Update::Applied(applied, answer)),
                Err(StreamError::FellBehind { .. }) => self.stream = None,
                Err(StreamError::Stopped) => return Err(ReadError::Stopped),
                Err(StreamError::TimedOut) => return Err(ReadError::TimedOut),
            }
        }

        // There is no usable stream.
        let (state, stream) = self.member.follow(&mut self.read).await?;
        self.stream = Some(stream);
        Ok(Update::State(state))
    }

    /// The position from which this subscription can be resumed at any member. `None` if the next update is
    /// the state. Do not modify the position's decree or index, because the index also encodes the identity
    /// of the set.
    #[must_use]
    pub fn position(&self) -> Option<Position> {
        self.stream.as_ref().map(Stream::position_with_set_hash)
    }
}

impl<A: Replicable> Replicated<A> {
    /// Subscribes to the state. The subscription first yields the result of `read`, and then each later
    /// command with its answer. To resume an earlier subscription, pass its position as `from`. The state is
    /// read again whenever this member no longer has the next command, or if `from` predates a recovery or a
    /// restore.
    pub fn subscribe<State, Read: FnMut(&A) -> State>(
        &self,
        from: Option<Position>,
        read: Read,
    ) -> Subscription<A, Read> {
        Subscription { member: self.clone(), read, stream: from.map(|from| self.stream(from)) }
    }

    /// Whether the set has applied all decrees before this position. If this member has not applied them, it
    /// makes a consistent read and checks again.
    pub(super) async fn has_reached(&self, position: Position) -> Result<bool, ReadError> {
        let (position, _) = SetHash::split(position);
        let is_reached = || position.decree <= self.inner.replica.current_sequence_number().next();
        if !is_reached() {
            self.confirm_current().await?;
        }
        Ok(is_reached())
    }
}
