//! The trait for comparisons of the engine with the model of the legacy library. A service's node calls [`Engine`] directly.

use std::time::Duration;

use super::earlier::{input_or_notice, split};
use super::{
    Effect, Engine, Event, Input, Notice, Options, Output, Parameters, ReadToken, Recovered, Restart, Role,
    Settings, Status, Window,
};
use crate::format::Progress;
use crate::types::{Ballot, Decree, Instant, Position, ProtocolVersion};
use crate::wire::{StatusResponse, Vote};

/// One replica's consensus. The methods are those of [`Engine`]. A core that lacks a feature leaves its methods out.
#[rustfmt::skip]
pub trait Consensus: Sized + Send {
    /// Whether these replicas announce which set they belong to, and refuse members of other sets. Legacy
    /// replicas do not. Only the node of [`Engine`] does that, so `start_core` warns about any other core that expects it.
    const HAS_IDENTITY: bool = true;

    /// Starts from the state that a restart found on disk. `seed` determines every random choice; `now` is the
    /// driver's monotonic clock.
    fn open(parameters: Parameters, restart: Restart, seed: u64, now: Instant) -> Self {
        let (settings, disk, options) = split(parameters, restart);
        Self::start(settings, disk, options, seed, now)
    }

    /// Runs one turn, and adds all its results to `output`.
    fn handle(&mut self, now: Instant, events: Vec<Event>, output: &mut Output) {
        let inputs = events.into_iter().filter_map(|event| input_or_notice(event, |notice| self.notice(notice))).collect();
        self.step(now, inputs, output);
    }

    /// [`open`](Self::open) with the defaults.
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
    /// The highest ballot that the replica has promised.
    fn promised(&self) -> Ballot { self.status().promised }
    /// Whether the set has begun to have several votes in flight.
    fn is_pipelining(&self) -> bool { false }
    /// The position that the driver has to record as missing in the directory.
    fn return_mark(&self) -> Option<Position> { None }
    /// Whether the directory may have lost promises or votes, so that the replica does not vote.
    fn must_relearn(&self) -> bool { false }

    /// [`recover`](Self::recover) with options.
    fn start(settings: Settings, disk: Recovered, options: Options, seed: u64, now: Instant) -> Self {
        let mut core = Self::recover(settings, disk, seed, now);
        core.restore_votes(options.votes);
        core.restore_progress(options.progress);
        options.majority_timeout.into_iter().for_each(|limit| core.set_majority_timeout(limit));
        core.step_down_in_place(options.steps_down_in_place);
        core
    }

    /// Takes a notice.
    fn notice(&mut self, notice: Notice<'_>) {
        match notice {
            Notice::Read(read) => self.begin_read(read),
            Notice::ReadInterval(interval) => self.set_read_interval(interval),
            Notice::CopyCheckpoint(decree) => self.copy_checkpoint_at(decree),
            Notice::FilesDamaged => self.renew_files(),
            Notice::MayPipeline(yes) => self.allow_pipelining(yes),
            Notice::Vouched => self.vouch(),
            Notice::Newcomer(answer) => self.introduce(answer),
            _ => {}
        }
    }

    /// A [`turn`](Self::turn) with all its results.
    fn step(&mut self, now: Instant, inputs: Vec<Input>, output: &mut Output) {
        self.turn(now, inputs, &mut output.effects);
        output.reads = self.take_reads().max(output.reads);
        if output.effects.iter().any(|effect| matches!(effect, Effect::Append { .. })) {
            output.progress = self.take_progress().or(output.progress);
        }
    }

    // Cores and drivers of earlier releases use these methods in place of `start`, `notice` and `step`.
    #[doc(hidden)] fn restore_votes(&mut self, _: Vec<Vote>) {}
    #[doc(hidden)] fn restore_progress(&mut self, _: Progress) {}
    #[doc(hidden)] fn set_majority_timeout(&mut self, _: Duration) {}
    #[doc(hidden)] fn step_down_in_place(&mut self, _: bool) {}
    #[doc(hidden)] fn set_window(&mut self, _: Window) {}
    #[doc(hidden)] fn begin_read(&mut self, _: ReadToken) {}
    #[doc(hidden)] fn set_read_interval(&mut self, _: Duration) {}
    #[doc(hidden)] fn copy_checkpoint_at(&mut self, _: Decree) {}
    #[doc(hidden)] fn renew_files(&mut self) {}
    #[doc(hidden)] fn allow_pipelining(&mut self, _: bool) {}
    #[doc(hidden)] fn vouch(&mut self) {}
    #[doc(hidden)] fn introduce(&mut self, _: &StatusResponse) {}
    #[doc(hidden)] fn note_chosen(&mut self, _: Position) {}
    #[doc(hidden)] fn take_reads(&mut self) -> Option<(ReadToken, Decree)> { None }
    #[doc(hidden)] fn take_progress(&mut self) -> Option<Progress> { None }
}

/// Implements methods of the trait by the engine's own methods of the same name.
macro_rules! forward {
    (&self: $($name:ident -> $result:ty,)*) => {
        $(fn $name(&self) -> $result { Engine::$name(self) })*
    };
    (&mut self: $($name:ident($($argument:ident: $type:ty),*) $(-> $result:ty)?,)*) => {
        $(fn $name(&mut self, $($argument: $type),*) $(-> $result)? { Engine::$name(self, $($argument),*) })*
    };
}

#[expect(deprecated, reason = "drivers of earlier releases call them through the trait")]
impl Consensus for Engine {
    fn open(parameters: Parameters, restart: Restart, seed: u64, now: Instant) -> Engine {
        Engine::open(parameters, restart, seed, now)
    }

    fn recover(settings: Settings, disk: Recovered, seed: u64, now: Instant) -> Engine {
        Engine::recover(settings, disk, seed, now)
    }

    fn start(settings: Settings, disk: Recovered, options: Options, seed: u64, now: Instant) -> Engine {
        Engine::start(settings, disk, options, seed, now)
    }

    forward! { &self:
        deadline -> Option<Instant>, version -> ProtocolVersion, status -> Status, role -> Role, is_primary -> bool,
        promised -> Ballot, is_pipelining -> bool, return_mark -> Option<Position>, must_relearn -> bool,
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
