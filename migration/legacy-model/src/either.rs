//! A replica that is either the production engine or the legacy model, for mixed clusters in one program.

use crate::LegacyModel;
use rsl_core_protocol::engine::{
    Consensus, Effect, Engine, Input, Notice, Options, Output, ReadToken, Recovered, Role, Settings, Status,
    Window,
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
    pub fn start(
        model: bool,
        settings: Settings,
        disk: Recovered,
        options: Options,
        seed: u64,
        now: Instant,
    ) -> Core {
        if model {
            Core::Model(Box::new(Consensus::start(settings, disk, options, seed, now)))
        } else {
            Core::Engine(Box::new(Consensus::start(settings, disk, options, seed, now)))
        }
    }

    /// Like [`start`](Self::start), without options.
    #[must_use]
    pub fn recover(model: bool, settings: Settings, disk: Recovered, seed: u64, now: Instant) -> Core {
        Core::start(model, settings, disk, Options::default(), seed, now)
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

    /// A turn with all its results.
    pub fn step(&mut self, now: Instant, inputs: Vec<Input>, output: &mut Output) {
        either!(self, core => core.step(now, inputs, output));
    }

    /// Takes a notice. The model ignores it.
    pub fn notice(&mut self, notice: Notice<'_>) {
        either!(self, core => core.notice(notice));
    }

    /// The latest time for the next turn.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        either!(self, core => core.deadline())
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

/// For drivers of earlier releases.
#[doc(hidden)]
#[rustfmt::skip]
impl Core {
    pub fn begin_read(&mut self, read: ReadToken) { self.notice(Notice::Read(read)) }
    pub fn take_reads(&mut self) -> Option<(ReadToken, Decree)> { either!(self, core => Consensus::take_reads(&mut **core)) }
    pub fn note_chosen(&mut self, chosen: Position) { either!(self, core => Consensus::note_chosen(&mut **core, chosen)) }
    pub fn restore_votes(&mut self, votes: Vec<Vote>) { either!(self, core => Consensus::restore_votes(&mut **core, votes)) }
    pub fn pipeline(&mut self, window: Window) {
        self.notice(Notice::MayPipeline(true));
        either!(self, core => Consensus::set_window(&mut **core, window));
    }
}
