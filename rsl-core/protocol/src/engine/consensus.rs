//! The trait through which a driver runs a consensus core: the engine, or the model of the legacy library.

use std::time::Duration;

use super::{Effect, Engine, Input, ReadToken, Recovered, Role, Settings, Status, Wait, Window};
use crate::format::Progress;
use crate::types::{Ballot, Decree, Instant, Position, ProtocolVersion};
use crate::wire::{StatusResponse, Vote};

/// One replica's consensus behind the Input/Effect boundary.
pub trait Consensus: Sized + Send {
    /// Whether these replicas announce which set they belong to, and refuse members of other sets. Legacy
    /// replicas do not.
    const HAS_IDENTITY: bool = true;

    /// Starts from the state that a restart found on disk. `seed` determines every random choice; `now` is the
    /// driver's monotonic clock.
    fn recover(settings: Settings, disk: Recovered, seed: u64, now: Instant) -> Self;
    /// Handles the inputs and appends what the driver has to do to `effects`.
    fn turn(&mut self, now: Instant, inputs: Vec<Input>, effects: &mut Vec<Effect>);
    /// The latest time for the next turn; `None` if only an input requires one.
    fn deadline(&self) -> Option<Instant>;
    /// The protocol version that the replica speaks.
    fn version(&self) -> ProtocolVersion;
    /// A copy of the state for readers.
    fn status(&self) -> Status;
    /// The role.
    fn role(&self) -> Role;
    /// Whether the application knows that this replica is the primary [PROTO-128].
    fn is_primary(&self) -> bool;
    /// Sets how long a primary waits for an answer of a majority, or for its log, before it steps down
    /// [HARD-323]. A core without such a limit ignores the call.
    fn set_majority_timeout(&mut self, _: Duration) {}
    /// Whether a primary that hands over continues; see [`Engine::step_down_in_place`]. A core that cannot do this stops.
    fn step_down_in_place(&mut self, _: bool) {}
    /// The highest ballot that the replica has promised.
    fn promised(&self) -> Ballot {
        self.status().promised
    }

    /// Begins a read without log record; see [`Engine::begin_read`]. A core without such reads never returns it.
    fn begin_read(&mut self, _: ReadToken) {}

    /// The last read whose decree has passed; see [`Engine::take_reads`].
    fn take_reads(&mut self) -> Option<(ReadToken, Decree)> {
        None
    }

    /// Sets the shortest time between two questions for reads; see [`Engine::set_read_interval`].
    fn set_read_interval(&mut self, _: Duration) {}

    /// Wants a checkpoint that the other members save; see [`Engine::copy_checkpoint_at`].
    fn copy_checkpoint_at(&mut self, _: Decree) {}

    /// Replaces damaged files; see [`Engine::renew_files`].
    fn renew_files(&mut self) {}

    /// The last decree that has passed (is committed).
    fn passed(&self) -> Decree {
        self.status().passed
    }

    /// The primary that has proposed this vote says that it is chosen; see [`Engine::note_chosen`].
    fn note_chosen(&mut self, _: Position) {}

    /// Whether a primary begins to have several votes in flight; see [`Engine::allow_pipelining`]. A core that cannot do this
    /// ignores the call.
    fn allow_pipelining(&mut self, _: bool) {}

    /// Whether the set has begun to have several votes in flight.
    fn is_pipelining(&self) -> bool {
        false
    }

    /// Limits the votes in flight; see [`Engine::set_window`].
    fn set_window(&mut self, _: Window) {}

    /// Takes the votes that a restart has found before the newest one; see [`Engine::restore_votes`].
    fn restore_votes(&mut self, _: Vec<Vote>) {}

    /// What the driver has to record as missing in the directory; see [`Engine::return_mark`].
    fn return_mark(&self) -> Option<Position> {
        None
    }

    /// Takes what the progress file proves; see [`Engine::restore_progress`].
    fn restore_progress(&mut self, _: Progress) {}

    /// What the driver writes to the progress file; see [`Engine::take_progress`].
    fn take_progress(&mut self) -> Option<Progress> {
        None
    }

    /// Whether the directory may lack something; see [`Engine::must_relearn`].
    fn must_relearn(&self) -> bool {
        false
    }

    /// Why the replica does not vote; see [`Engine::waits_for`].
    fn waits_for(&self) -> Option<Wait> {
        None
    }

    /// An operator lets the directory vote as it is; see [`Engine::vouch`].
    fn vouch(&mut self) {}

    /// Takes the answer of a member that the next change adds; see [`Engine::introduce`].
    fn introduce(&mut self, _: &StatusResponse) {}
}

impl Consensus for Engine {
    fn recover(settings: Settings, disk: Recovered, seed: u64, now: Instant) -> Engine {
        Engine::recover(settings, disk, seed, now)
    }

    fn turn(&mut self, now: Instant, inputs: Vec<Input>, effects: &mut Vec<Effect>) {
        Engine::turn(self, now, inputs, effects);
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

    fn set_majority_timeout(&mut self, limit: Duration) {
        Engine::set_majority_timeout(self, limit);
    }

    fn step_down_in_place(&mut self, yes: bool) {
        Engine::step_down_in_place(self, yes);
    }

    fn promised(&self) -> Ballot {
        Engine::promised(self)
    }

    fn begin_read(&mut self, read: ReadToken) {
        Engine::begin_read(self, read);
    }

    fn take_reads(&mut self) -> Option<(ReadToken, Decree)> {
        Engine::take_reads(self)
    }

    fn set_read_interval(&mut self, interval: Duration) {
        Engine::set_read_interval(self, interval);
    }

    fn copy_checkpoint_at(&mut self, at: Decree) {
        Engine::copy_checkpoint_at(self, at);
    }

    fn renew_files(&mut self) {
        Engine::renew_files(self);
    }

    fn passed(&self) -> Decree {
        self.passed
    }

    fn note_chosen(&mut self, chosen: Position) {
        Engine::note_chosen(self, chosen);
    }

    fn allow_pipelining(&mut self, yes: bool) {
        Engine::allow_pipelining(self, yes);
    }

    fn is_pipelining(&self) -> bool {
        Engine::is_pipelining(self)
    }

    fn set_window(&mut self, window: Window) {
        Engine::set_window(self, window);
    }

    fn restore_votes(&mut self, votes: Vec<Vote>) {
        Engine::restore_votes(self, votes);
    }

    fn return_mark(&self) -> Option<Position> {
        Engine::return_mark(self)
    }

    fn restore_progress(&mut self, progress: Progress) {
        Engine::restore_progress(self, progress);
    }

    fn take_progress(&mut self) -> Option<Progress> {
        Engine::take_progress(self)
    }

    fn must_relearn(&self) -> bool {
        Engine::must_relearn(self)
    }

    fn waits_for(&self) -> Option<Wait> {
        Engine::waits_for(self)
    }

    fn vouch(&mut self) {
        Engine::vouch(self);
    }

    fn introduce(&mut self, answer: &StatusResponse) {
        Engine::introduce(self, answer);
    }
}
