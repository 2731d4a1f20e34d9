//! A trait that allows the engine to be compared with the model of the legacy library. In a real service, the
//! node calls [`Engine`] directly.

use super::{Engine, Event, Output, Parameters, Restart, Role, Status};
use crate::types::{Instant, Position, ProtocolVersion};

/// The consensus state machine of one replica, with the same methods as [`Engine`]. An implementation omits
/// the methods of any feature that it lacks.
pub trait Consensus: Send {
    /// Starts from the state that was recovered from disk. `seed` determines every random choice; `now` is
    /// the driver's monotonic clock.
    fn open(parameters: Parameters, restart: Restart, seed: u64, now: Instant) -> Self
    where
        Self: Sized;

    /// Handles one batch of events and the timers that are due, and adds all results to `output`.
    fn handle(&mut self, now: Instant, events: Vec<Event>, output: &mut Output);

    /// Returns the time by which the engine must be called again, or `None` if no call is needed until an
    /// event arrives.
    fn deadline(&self) -> Option<Instant>;

    /// The protocol version that the replica speaks.
    fn version(&self) -> ProtocolVersion;

    /// Returns a copy of the replica's current status.
    fn status(&self) -> Status;

    /// Returns the replica's current role.
    fn role(&self) -> Role;

    /// Whether the application knows that this replica is the primary [PROTO-128].
    fn is_primary(&self) -> bool;

    /// Whether the set has begun to have several votes in flight.
    fn is_pipelining(&self) -> bool {
        false
    }

    /// Returns a marker if this replica may have lost data. The driver must persist the marker in the member
    /// directory.
    fn return_mark(&self) -> Option<Position> {
        None
    }

    /// Whether the member directory may have lost promises or log entries. If so, this replica does not vote.
    fn must_relearn(&self) -> bool {
        false
    }
}

impl Consensus for Engine {
    fn open(parameters: Parameters, restart: Restart, seed: u64, now: Instant) -> Engine {
        Engine::open(parameters, restart, seed, now)
    }

    fn handle(&mut self, now: Instant, events: Vec<Event>, output: &mut Output) {
        Engine::handle(self, now, events, output);
    }

    fn deadline(&self) -> Option<Instant> {
        Engine::deadline(self)
    }

    fn version(&self) -> ProtocolVersion {
        Engine::version(self)
    }

    fn status(&self) -> Status {
        Engine::status(self)
    }

    fn role(&self) -> Role {
        Engine::role(self)
    }

    fn is_primary(&self) -> bool {
        Engine::is_primary(self)
    }

    fn is_pipelining(&self) -> bool {
        Engine::is_pipelining(self)
    }

    fn return_mark(&self) -> Option<Position> {
        Engine::return_mark(self)
    }

    fn must_relearn(&self) -> bool {
        Engine::must_relearn(self)
    }
}
