//! The commands of one decree, on their way through the application.

use std::fmt;
use std::time::SystemTime;

use parking_lot::RwLock;

use super::clients::{Clients, Known};
use super::notes::{Notebook, Notes};
use super::request::{Kind, Request, Time};
use super::{Codec, RequestId, WriteError};
use crate::replica::StoredPosition;
use crate::types::Decree;
use crate::wire::Vote;

/// The place of a command in the history of a set. It is the same at every member, and later commands have greater ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    /// The decree of its batch.
    pub decree: Decree,
    /// Its place in there.
    pub index: u32,
}

impl Position {
    /// The first position after this one.
    #[must_use]
    pub const fn next(self) -> Position {
        Position { index: self.index.saturating_add(1), ..self }
    }

    /// The first position after a decree.
    pub(super) const fn after(decree: Decree) -> Position {
        Position { decree: decree.next(), index: 0 }
    }
}

/// What has become of a request.
pub(super) enum Done<Answer> {
    Applied(Answer),
    /// A numbered one is not applied.
    Repeated(Result<Answer, WriteError>),
    Checkpoint,
    Alarm,
}

/// Commands that are applied together, at the same time and in the same batches at every member. There are none if the batch only
/// brings its time.
pub struct Batch<'a, Command, Answer> {
    pub(super) vote: &'a Vote,
    pub(super) time: Time,
    pub(super) clients: &'a RwLock<Clients>,
    /// Of a state on disk, with its position after this batch.
    pub(super) notebook: Option<(&'a mut Notebook, StoredPosition)>,
    /// Takes the result of each request, in order.
    pub(super) done: &'a mut dyn FnMut(Done<Answer>),
    pub(super) command: std::marker::PhantomData<Command>,
}

impl<Command, Answer> fmt::Debug for Batch<'_, Command, Answer> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Batch").field("decree", &self.vote.decree()).finish_non_exhaustive()
    }
}

impl<Command: Codec, Answer: Codec> Batch<'_, Command, Answer> {
    /// The time that all members agree on. It is the latest at which a member has submitted a request so far, so it never goes
    /// back, and the fastest clock sets it.
    #[must_use]
    pub fn time(&self) -> SystemTime {
        self.time.system()
    }

    /// Calls `apply` for each command. Returns what has to be stored in the same transaction.
    ///
    /// # Errors
    /// The first one of `apply`.
    pub fn run<E>(
        mut self,
        mut apply: impl FnMut(Command, Position) -> Result<Answer, E>,
    ) -> Result<Notes, E> {
        for (index, request) in (0..).zip(self.vote.request_slices().map(Request::read)) {
            let at = Position { decree: self.vote.decree(), index };
            let done = match request.kind {
                Kind::Command => Done::Applied(apply(request.command(), at)?),
                Kind::Numbered(id) | Kind::Checked(id) => match self.repeat(id, request.kind) {
                    Some(answer) => Done::Repeated(answer),
                    None => Done::Applied(
                        apply(request.command(), at).inspect(|answer| self.remember(id, answer))?,
                    ),
                },
                Kind::Checkpoint => Done::Checkpoint,
                Kind::Alarm => Done::Alarm,
            };
            (self.done)(done);
        }
        let notes = self.notebook.map(|(notebook, at)| notebook.notes(at, self.time, &self.clients.read()));
        Ok(notes.unwrap_or_default())
    }

    /// The answer to a request that must not be applied.
    fn repeat(&mut self, id: RequestId, kind: Kind) -> Option<Result<Answer, WriteError>> {
        let mut clients = self.clients.write();
        if matches!(kind, Kind::Checked(_)) && clients.begin_checking() {
            self.notebook.iter_mut().for_each(|(notebook, _)| notebook.rewrite());
        }
        let forgotten = clients.agreed_forgotten(id.client).filter(|up_to| id.number <= *up_to);
        repeated(clients.find(id.client, id.number))
            .or(forgotten.map(|up_to| Err(WriteError::Forgotten { up_to })))
    }

    fn remember(&mut self, id: RequestId, answer: &Answer) {
        let mut bytes = Vec::new();
        let encoded = answer.encode(&mut bytes);
        if let Err(error) = &encoded {
            tracing::warn!(%error, "an answer cannot be encoded, so it cannot be repeated");
        }
        let answer = encoded.is_ok().then_some(bytes);
        self.notebook.iter_mut().for_each(|(notebook, _)| notebook.answered(id, answer.as_deref()));
        self.clients.write().answered(id.client, id.number, answer);
    }
}

/// The answer to a request that is not new.
pub(super) fn repeated<T: Codec>(known: Known<'_>) -> Option<Result<T, WriteError>> {
    match known {
        Known::New => None,
        Known::Answered(answer) => {
            Some(answer.and_then(|answer| T::decode(answer).ok()).ok_or(WriteError::AnswerLost))
        }
        Known::Outdated => Some(Err(WriteError::Outdated)),
    }
}
