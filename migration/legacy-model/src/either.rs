//! A replica that is either the production engine or the legacy model, for mixed clusters in one program.

use crate::LegacyModel;
use rsl_core_protocol::engine::{
    Consensus, Effect, Engine, Input, ReadToken, Recovered, Role, Settings, Status, Window,
};
use rsl_core_protocol::types::{Ballot, Decree, Instant, Position};
use rsl_core_protocol::wire::Vote;

/// The engine or the model. Its methods mirror those of [`Consensus`].
#[derive(Debug)]
pub enum Core {
    /// The production engine.
    Engine(Box<Engine>),
    /// The model of the legacy library.
    Model(Box<LegacyModel>),
}

/// Dispatches a call to the engine or the model.
macro_rules! either {
    ($core:expr, $known:ident => $call:expr) => {
        match $core {
            Core::Engine($known) => $call,
            Core::Model($known) => $call,
        }
    };
}

impl Core {
    /// Starts from the state that a restart found on disk.
    #[must_use]
    pub fn recover(model: bool, settings: Settings, disk: Recovered, seed: u64, now: Instant) -> Core {
        if model {
            Core::Model(Box::new(Consensus::recover(settings, disk, seed, now)))
        } else {
            Core::Engine(Box::new(Consensus::recover(settings, disk, seed, now)))
        }
    }

    /// Whether it is the model.
    #[must_use]
    pub const fn is_model(&self) -> bool {
        matches!(self, Core::Model(_))
    }

    /// Handles the inputs and appends what the driver has to do to `effects`.
    pub fn turn(&mut self, now: Instant, inputs: Vec<Input>, effects: &mut Vec<Effect>) {
        either!(self, core => core.turn(now, inputs, effects));
    }

    /// The latest time for the next turn.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        either!(self, core => core.deadline())
    }

    /// Begins a read that needs no log record. The model never completes it.
    pub fn begin_read(&mut self, read: ReadToken) {
        either!(self, core => core.begin_read(read));
    }

    /// Takes the latest read whose decree has been chosen.
    pub fn take_reads(&mut self) -> Option<(ReadToken, Decree)> {
        either!(self, core => core.take_reads())
    }

    /// Makes a primary report in its next StatusResponse that its newest vote is chosen.
    pub fn note_chosen(&mut self, chosen: Position) {
        either!(self, core => core.note_chosen(chosen));
    }

    /// Lets a primary have several votes in flight. The model ignores it.
    pub fn pipeline(&mut self, window: Window) {
        either!(self, core => core.allow_pipelining(true));
        either!(self, core => core.set_window(window));
    }

    /// Supplies the votes before the newest one that a restart found.
    pub fn restore_votes(&mut self, votes: Vec<Vote>) {
        either!(self, core => core.restore_votes(votes));
    }

    /// The position that the driver must record as missing from the directory.
    #[must_use]
    pub fn return_mark(&self) -> Option<Position> {
        either!(self, core => core.return_mark())
    }

    /// A snapshot of the replica's status.
    #[must_use]
    pub fn status(&self) -> Status {
        either!(self, core => core.status())
    }

    /// The highest promised ballot.
    #[must_use]
    pub fn promised(&self) -> Ballot {
        match self {
            Core::Engine(engine) => engine.promised(),
            Core::Model(model) => model.promised,
        }
    }

    /// The role.
    #[must_use]
    pub fn role(&self) -> Role {
        either!(self, core => core.role())
    }
}
