//! A replica that is either the production engine or the legacy model, for mixed clusters in one program.

use std::time::Duration;

use crate::LegacyModel;
use rsl_core_protocol::engine::{
    Consensus, Effect, Engine, Event, Input, Notice, Options, Output, Parameters, ReadToken, Recovered,
    Restart, Role, Settings, Status, Window,
};
use rsl_core_protocol::format::Progress;
use rsl_core_protocol::types::{Ballot, Decree, Instant, Position, ProtocolVersion};
use rsl_core_protocol::wire::{StatusResponse, Vote};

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
    /// Starts the model or the engine from the state that a restart found on disk.
    #[must_use]
    pub fn open_as(
        is_model: bool,
        parameters: Parameters,
        restart: Restart,
        seed: u64,
        now: Instant,
    ) -> Core {
        if is_model {
            Core::Model(Box::new(Consensus::open(parameters, restart, seed, now)))
        } else {
            Core::Engine(Box::new(Engine::open(parameters, restart, seed, now)))
        }
    }

    /// Like [`open_as`](Self::open_as).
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

/// Implements methods of the trait by those of the engine or the model.
macro_rules! forward {
    (&self: $($name:ident($($argument:ident: $type:ty),*) -> $result:ty,)*) => {
        $(fn $name(&self, $($argument: $type),*) -> $result {
            either!(self, core => Consensus::$name(&**core, $($argument),*))
        })*
    };
    (&mut self: $($name:ident($($argument:ident: $type:ty),*) $(-> $result:ty)?,)*) => {
        $(fn $name(&mut self, $($argument: $type),*) $(-> $result)? {
            either!(self, core => Consensus::$name(&mut **core, $($argument),*))
        })*
    };
}

/// The constructors of the trait start the engine. [`Core::open_as`] offers the choice.
impl Consensus for Core {
    fn open(parameters: Parameters, restart: Restart, seed: u64, now: Instant) -> Core {
        Core::open_as(false, parameters, restart, seed, now)
    }

    fn recover(settings: Settings, disk: Recovered, seed: u64, now: Instant) -> Core {
        Core::recover(false, settings, disk, seed, now)
    }

    fn start(settings: Settings, disk: Recovered, options: Options, seed: u64, now: Instant) -> Core {
        Core::start(false, settings, disk, options, seed, now)
    }

    fn promised(&self) -> Ballot {
        Core::promised(self)
    }

    forward! { &self:
        deadline() -> Option<Instant>, version() -> ProtocolVersion, status() -> Status, role() -> Role,
        is_primary() -> bool, is_pipelining() -> bool, return_mark() -> Option<Position>, must_relearn() -> bool,
    }

    forward! { &mut self:
        handle(now: Instant, events: Vec<Event>, output: &mut Output),
        notice(notice: Notice<'_>),
        step(now: Instant, inputs: Vec<Input>, output: &mut Output),
        turn(now: Instant, inputs: Vec<Input>, effects: &mut Vec<Effect>),
        restore_votes(votes: Vec<Vote>), restore_progress(progress: Progress), set_majority_timeout(limit: Duration),
        step_down_in_place(yes: bool), set_window(window: Window), begin_read(read: ReadToken),
        set_read_interval(interval: Duration), copy_checkpoint_at(at: Decree), renew_files(), allow_pipelining(yes: bool), vouch(),
        introduce(answer: &StatusResponse), note_chosen(chosen: Position), take_reads() -> Option<(ReadToken, Decree)>,
        take_progress() -> Option<Progress>,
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
