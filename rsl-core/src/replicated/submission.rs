//! Encodes a command as a request for the replica. This first waits until the set runs the version that the
//! command needs, and until this member knows the time of the set.

use std::future::pending;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::budget::Reservation;
use super::calls::with_deadline;
use super::gate::Place;
use super::request::{Envelope, encode};
use super::{Replicable, Replicated, WriteError};
use crate::node::replicated::{Kind, Time, TooEarly};
use crate::replica::Refused;

/// How long a write at the leader waits until the set's version or time is known. A new leader needs a round
/// of messages to learn either.
const WAIT_AT_LEADER: Duration = Duration::from_secs(3);
/// The pause between two attempts doubles from the first value to the second.
const FIRST_RETRY_PAUSE: Duration = Duration::from_millis(1);
const MAX_RETRY_PAUSE: Duration = Duration::from_millis(50);

/// A request, and its place at the gate if it has waited. The caller keeps the place until the request is
/// queued, and not across any wait.
type Encoded<'a> = (Bytes, Option<Box<Place<'a>>>);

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

    /// Encodes a command as a request. Returns `Ok(Err(_))` if the command cannot be submitted yet and has to
    /// wait.
    fn try_encode<'a>(
        &'a self,
        kind: Kind,
        command: &A::Command,
        reservation: &mut Option<Reservation<'a>>,
    ) -> Result<Result<Bytes, TooEarly>, WriteError> {
        let core = &self.inner.machine.core;
        let needed_version = A::version_for(command);
        let wall = self.inner.wall_clock.now();
        let (kind, time) = if let Some(time) = core.shared_stamp(needed_version, kind, wall) {
            (kind, time)
        } else {
            let shared = self.inner.replica.shared();
            let clocks = || (Time::reaching(wall), shared.clock.now());
            match core.admit((needed_version, kind), &shared.service, clocks) {
                Ok(admitted) => admitted,
                Err(why) => return Ok(Err(why)),
            }
        };
        // A service without versions relies on the seal to stop a build that would drop a field [V7-53].
        let wants_seal = !core.has_versions();
        encode(Envelope { kind, time: Some(time), wants_seal }, command, &self.inner.budget, reservation)
            .map(Ok)
            .map_err(|error| self.refusal_of_budget(error.into()))
    }

    /// Encodes a command as a request, unless it must wait. Then the caller continues with
    /// [`wait_and_encode`](Self::wait_and_encode), in a box. With thousands of open calls, each byte of their
    /// futures costs processor cache.
    #[inline]
    pub(super) fn encode_at_once<'a>(
        &'a self,
        kind: Kind,
        command: &A::Command,
        reservation: &mut Option<Reservation<'a>>,
    ) -> Result<Option<Bytes>, WriteError> {
        if self.inner.gate.is_occupied() {
            return Ok(None);
        }
        self.try_encode(kind, command, reservation).map(Result::ok)
    }

    /// Encodes a command for the leader, after a wait if that is needed. `place` is the one that an earlier
    /// command of the call has got.
    pub(super) async fn encode_request<'a>(
        &'a self,
        kind: Kind,
        command: &A::Command,
        reservation: &mut Option<Reservation<'a>>,
        place: Option<Box<Place<'a>>>,
    ) -> Result<Encoded<'a>, WriteError> {
        if place.is_none()
            && let Some(request) = self.encode_at_once(kind, command, reservation)?
        {
            return Ok((request, None));
        }
        Box::pin(self.wait_and_encode(kind, command, None, reservation, place)).await
    }

    /// Encodes a command as a request, first waiting until the command can be submitted. The wait ends at the
    /// deadline `until`. Without a deadline, the call waits only while this member is the leader. A call
    /// without a `reservation` gets one for this command, before it waits.
    pub(super) async fn wait_and_encode<'a>(
        &'a self,
        kind: Kind,
        command: &A::Command,
        mut until: Option<Instant>,
        reservation: &mut Option<Reservation<'a>>,
        mut place: Option<Box<Place<'a>>>,
    ) -> Result<Encoded<'a>, WriteError> {
        if reservation.is_none() {
            *reservation = Some(self.reserve([command])?);
        }
        let waits_only_as_leader = until.is_none();
        let mut pause = FIRST_RETRY_PAUSE;
        // A wait for a version or for a wrong clock may be long, and must not delay the other writes.
        let mut waits_alone = A::version_for(command) > self.version();
        loop {
            let now = Instant::now();
            let has_turn = waits_alone || place.get_or_insert_with(|| self.inner.gate.join()).ask_for_turn();
            let why = if has_turn {
                match self.try_encode(kind, command, reservation)? {
                    Ok(request) => return Ok((request, place)),
                    Err(why) => why,
                }
            } else {
                TooEarly::Clocks
            };
            waits_alone = why != TooEarly::Clocks;
            if waits_alone {
                place = None;
            }

            let deadline = *until.get_or_insert(now + WAIT_AT_LEADER);
            if self.is_ending() {
                return Err(WriteError::Stopped);
            }
            let leads = self.inner.replica.is_primary();
            self.inner.gate.note_lead(leads);
            if waits_only_as_leader && !leads {
                return Err(self.refusal(Refused::NotPrimary));
            }
            let cannot_become_ready = matches!(why, TooEarly::Version { may_rise: false, .. });
            if now >= deadline || cannot_become_ready {
                return Err(match why {
                    TooEarly::Version { version, held_at, .. } => {
                        WriteError::TooEarly { needs: A::version_for(command), version, held_at }
                    }
                    TooEarly::Clocks | TooEarly::ClocksDiffer => WriteError::NotTaken,
                });
            }

            // Sleep on the library's own timer. Only a write with a place can be woken earlier. One behind
            // others does not poll. A stop reaches it too, because each place that leaves wakes the next.
            let woken = async {
                match &place {
                    Some(place) => place.woken().await,
                    None => pending().await,
                }
            };
            with_deadline(if has_turn { deadline.min(now + pause) } else { deadline }, woken).await;
            pause = MAX_RETRY_PAUSE.min(2 * pause);
        }
    }
}
