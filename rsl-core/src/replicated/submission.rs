//! Encodes a command as a request for the replica. If the set lacks the version that the command needs, or
//! this member does not know the time of the set, the request is marked as [early](Early), and waits in the
//! node.

use std::sync::Arc;

use bytes::Bytes;

use super::budget::Reservation;
use super::request::{Envelope, encode};
use super::{Replicable, Replicated, WriteError};
use crate::node::Early;
use crate::node::replicated::{Kind, Time, TooEarly};
use crate::replica::Refused;

impl<A: Replicable> Replicated<A> {
    /// Reserves space under `queue_limit` for the commands of a call, without copying them. Every write holds
    /// its reservation until it ends.
    pub(super) fn reserve<'a>(
        &self,
        commands: impl IntoIterator<Item = &'a A::Command>,
    ) -> Result<Reservation<'_>, WriteError> {
        self.inner.budget.take(commands).map_err(|error| self.refusal_of_budget(error))
    }

    /// The result of a write that the budget has refused with `error`.
    pub(super) fn refusal_of_budget(&self, error: WriteError) -> WriteError {
        if !matches!(error, WriteError::Busy) {
            return error;
        }
        self.inner.replica.shared().counters.write_refused(Refused::QueueFull);
        self.refusal(Refused::QueueFull)
    }

    /// Encodes a command as a request. A call without a `reservation` gets one for this command.
    #[inline]
    pub(super) fn encode_request<'a>(
        &'a self,
        kind: Kind,
        command: &A::Command,
        reservation: &mut Option<Reservation<'a>>,
    ) -> Result<(Bytes, Option<Arc<Early>>), WriteError> {
        let core = &self.inner.machine.core;
        core.check_client(kind).map_err(WriteError::unanswered)?;
        let needed_version = A::version_for(command);
        let wall = self.inner.wall_clock.now();
        let mut early = None;
        let (kind, time) = if let Some(time) = core.shared_stamp(needed_version, kind, wall) {
            (kind, time)
        } else {
            let shared = self.inner.replica.shared();
            let clocks = || (Time::reaching(wall), shared.clock.now());
            match core.admit((needed_version, kind), &shared.service, clocks) {
                Ok(admitted) => admitted,
                Err(TooEarly::Version { version, may_rise: false, held_at, is_pending }) => {
                    return Err(WriteError::TooEarly { needs: needed_version, version, held_at, is_pending });
                }
                Err(_) => {
                    early = Some(Arc::new(Early::new(needed_version)));
                    (kind, Time::default())
                }
            }
        };
        // A service without versions relies on the seal to stop a build that would drop a field [V7-84].
        let wants_seal = !core.has_versions();
        let envelope = Envelope { kind, time: Some(time), wants_seal };
        let request = encode(envelope, command, &self.inner.budget, reservation)
            .map_err(|error| self.refusal_of_budget(error.into()))?;
        if let (Kind::Keyed(key), Some(reservation)) = (&kind, reservation)
            && let Some(length) = core.expected_answer(key, &self.inner.replica.shared().service)
            && !reservation.add_answer(length)
        {
            return Err(self.refusal_of_budget(WriteError::Busy));
        }
        Ok((request, early))
    }

    /// The error of a write that `needs` a version which the set lacks, and whether waiting may help.
    pub(super) fn lack_of_version(&self, needs: u32) -> Option<(WriteError, bool)> {
        match self.inner.machine.core.check_version(needs, &self.inner.replica.shared().service) {
            Err(TooEarly::Version { version, may_rise, held_at, is_pending }) => {
                Some((WriteError::TooEarly { needs, version, held_at, is_pending }, may_rise))
            }
            _ => None,
        }
    }

    /// Names the cause for which a write at the leader was not taken. If it `was_early`, it has waited for
    /// the clocks or for `needs_version`. Any other has waited for credit until the term ended.
    #[cold]
    pub(super) fn explain_at_leader(
        &self,
        error: WriteError,
        was_early: bool,
        needs_version: u32,
    ) -> WriteError {
        let has_lost_lead = match error {
            WriteError::NotTaken if !was_early => true,
            WriteError::NotTaken | WriteError::TooEarly { .. } => !self.inner.replica.is_primary(),
            _ => return error,
        };
        if self.is_ending() {
            WriteError::Stopped
        } else if has_lost_lead {
            // The write fails just before this member learns of its new role.
            WriteError::NotLeader(self.leader().filter(|leader| leader.id != self.inner.replica.node().id))
        } else {
            self.lack_of_version(needs_version).map_or(error, |(error, _)| error)
        }
    }
}
