//! Encodes a command as a request for the replica. This first waits until the set runs the version that the
//! command needs, and until this member knows the time of the set.

use std::future::pending;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::budget::Share;
use super::calls::before;
use super::request::{encode, wall_time};
use super::{Replicable, Replicated, WriteError};
use crate::node::replicated::{Kind, TooEarly};
use crate::replica::Refused;

/// How long a write at the leader waits until the set's version or time is known. A new leader needs a round
/// of messages to learn either.
const AT_LEADER: Duration = Duration::from_secs(3);
/// The first and the longest pause between two attempts.
const RETRY_PAUSES: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(50));

impl<A: Replicable> Replicated<A> {
    /// Reserves space under `queue_limit` for the commands of a call. Every write calls this first, and holds
    /// the reservation until the write ends.
    pub(super) fn share<'a>(
        &self,
        commands: impl IntoIterator<Item = &'a A::Command>,
    ) -> Result<Share<'_>, WriteError> {
        self.0.budget.take(commands).map_err(|error| match error {
            WriteError::Busy => self.refusal(Refused::QueueFull),
            error => error,
        })
    }

    /// Encodes a command as a request. Returns `Ok(Err(_))` if the command cannot be submitted yet and has to
    /// wait.
    fn try_request(&self, kind: Kind, command: &A::Command) -> Result<Result<Bytes, TooEarly>, WriteError> {
        let core = &self.0.machine.core;
        let needs = A::version_for(command);
        let (kind, time) = if core.admits_as_it_is(needs, kind) {
            (kind, None)
        } else {
            let shared = self.0.replica.shared();
            match core.admit((needs, kind), &shared.service, || (wall_time(), shared.clock.now())) {
                Ok(admitted) => admitted,
                Err(why) => return Ok(Err(why)),
            }
        };
        encode(kind, time, command, self.0.budget.longest_command, !core.has_versions())
            .map(Ok)
            .map_err(WriteError::Invalid)
    }

    /// Encodes a command as a request, first waiting until the command can be submitted. The wait ends at the
    /// deadline `until`. Without a deadline, the call waits only while this member is the leader.
    pub(super) fn request(
        &self,
        kind: Kind,
        command: &A::Command,
        until: Option<Instant>,
    ) -> impl Future<Output = Result<Bytes, WriteError>> {
        // Only the rare wait keeps the arguments, and it is boxed. Otherwise they would enlarge the future of
        // every call, which wastes processor cache.
        let first = self.try_request(kind, command).map_err(Box::new);
        let first =
            first.map(|request| request.map_err(|_| Box::pin(self.await_request(kind, command, until))));
        async move {
            let wait = match first.map_err(|error| *error)? {
                Ok(request) => return Ok(request),
                Err(wait) => wait,
            };
            wait.await
        }
    }

    async fn await_request(
        &self,
        kind: Kind,
        command: &A::Command,
        until: Option<Instant>,
    ) -> Result<Bytes, WriteError> {
        let mut limit = until;
        let mut pause = RETRY_PAUSES.0;
        loop {
            let why = match self.try_request(kind, command)? {
                Ok(request) => return Ok(request),
                Err(why) => why,
            };
            let now = Instant::now();
            let is_hopeless =
                matches!(why, TooEarly::Version { may_rise: false, .. } | TooEarly::Keys { may_come: false });
            let limit = *limit.get_or_insert(now + AT_LEADER);
            if self.is_ending() {
                return Err(WriteError::Stopped);
            } else if until.is_none() && !self.0.replica.is_primary() {
                return Err(self.refusal(Refused::NotPrimary));
            } else if now >= limit || is_hopeless {
                return Err(match why {
                    TooEarly::Version { version, .. } => {
                        WriteError::TooEarly { needs: A::version_for(command), version }
                    }
                    TooEarly::Keys { .. } => WriteError::NoKeysYet,
                    TooEarly::Clocks => WriteError::NotTaken,
                });
            }
            before(limit.min(now + pause), pending::<()>()).await;
            pause = RETRY_PAUSES.1.min(2 * pause);
        }
    }
}
