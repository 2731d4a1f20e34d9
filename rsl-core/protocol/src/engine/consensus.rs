//! A trait that allows the engine to be compared with the model of the legacy library. In a real service, the
//! node calls [`Engine`] directly.

use std::time::Duration;

use super::earlier::{input_or_notice, split};
use super::{
    Absence, Concern, Effect, Engine, Event, Input, Notice, Options, Output, Parameters, Probe, ReadToken,
    Recovered, Restart, Role, Settings, Status, Unready, Wait, Window,
};
use crate::format::Progress;
use crate::types::{Ballot, Decree, Instant, MemberId, MemberSet, Position, ProtocolVersion};
use crate::wire::{Message, Reach, StatusResponse, Vote};

/// The consensus state machine of one replica, with the same methods as [`Engine`]. An implementation omits
/// the methods of any feature that it lacks.
#[rustfmt::skip]
pub trait Consensus: Sized + Send {
    /// Whether these replicas announce which set they belong to, and refuse members of other sets. Legacy
    /// replicas do not. Only a node that runs [`Engine`] checks identities, so `start_core` warns if any
    /// other implementation sets this to true.
    const HAS_IDENTITY: bool = true;

    /// Starts from the state that was recovered from disk. `seed` determines every random choice; `now` is
    /// the driver's monotonic clock.
    fn open(parameters: Parameters, restart: Restart, seed: u64, now: Instant) -> Self {
        let (settings, disk, options) = split(parameters, restart);
        Self::start(settings, disk, options, seed, now)
    }

    /// Handles one batch of events and the timers that are due, and adds all results to `output`.
    fn handle(&mut self, now: Instant, events: Vec<Event>, output: &mut Output) {
        let inputs = events.into_iter().filter_map(|event| input_or_notice(event, |notice| self.notice(notice))).collect();
        self.step(now, inputs, output);
    }

    /// Starts the replica like [`open`](Self::open), with the default options.
    fn recover(settings: Settings, disk: Recovered, seed: u64, now: Instant) -> Self;
    /// Handles the inputs and appends what the driver has to do to `effects`.
    fn turn(&mut self, now: Instant, inputs: Vec<Input>, effects: &mut Vec<Effect>);
    /// Returns the time by which the engine must be called again, or `None` if no call is needed until an
    /// input arrives.
    fn deadline(&self) -> Option<Instant>;
    /// The protocol version that the replica speaks.
    fn version(&self) -> ProtocolVersion;
    /// Returns a copy of the replica's current status.
    fn status(&self) -> Status;
    /// Returns the replica's current role.
    fn role(&self) -> Role;
    /// Whether the application knows that this replica is the primary [PROTO-128].
    fn is_primary(&self) -> bool;
    /// The highest ballot that the replica has promised.
    fn promised(&self) -> Ballot { self.status().promised }
    /// Whether the set has begun to have several votes in flight.
    fn is_pipelining(&self) -> bool { false }
    /// Returns a marker if this replica may have lost data. The driver must persist the marker in the member
    /// directory.
    fn return_mark(&self) -> Option<Position> { None }
    /// Whether the member directory may have lost promises or log entries. If so, this replica does not vote.
    fn must_relearn(&self) -> bool { false }

    /// Starts the replica like [`recover`](Self::recover), and also applies `options`.
    fn start(settings: Settings, disk: Recovered, options: Options, seed: u64, now: Instant) -> Self {
        let mut core = Self::recover(settings, disk, seed, now);
        core.restore_votes(options.votes);
        core.restore_progress(options.progress);
        if let Some(limit) = options.majority_timeout {
            core.set_majority_timeout(limit);
        }
        core.step_down_in_place(options.steps_down_in_place);
        core
    }

    /// Handles an event that arrives between two calls of the engine.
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

    /// Calls [`turn`](Self::turn), and collects the effects, the ready reads and the progress in `output`.
    fn step(&mut self, now: Instant, inputs: Vec<Input>, output: &mut Output) {
        self.turn(now, inputs, &mut output.effects);
        output.reads = self.take_reads().max(output.reads);
        if output.effects.iter().any(|effect| matches!(effect, Effect::Append { .. })) {
            output.progress = self.take_progress().or(output.progress);
        }
    }

    // `Consensus` implementations and drivers of earlier releases use these methods in place of `start`,
    // `notice` and `step`.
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

    // No node calls the following methods through the trait. They stay so that the programs of earlier
    // releases compile.
    #[doc(hidden)] fn has_identity(&self) -> bool { Self::HAS_IDENTITY }
    #[doc(hidden)] fn concern(&self, _: &Event) -> Concern { Concern::Everything }
    #[doc(hidden)] fn handle_reads(&mut self, now: Instant, events: Vec<Event>, output: &mut Output) { self.handle(now, events, output) }
    #[doc(hidden)] fn passed(&self) -> Decree { self.status().passed }
    #[doc(hidden)] fn accepted(&self) -> Decree { self.status().accepted.decree }
    #[doc(hidden)] fn is_election_planned(&self) -> bool { false }
    #[doc(hidden)] fn has_founded(&self) -> bool { false }
    #[doc(hidden)] fn is_fetching(&self) -> bool { false }
    #[doc(hidden)] fn reached(&self) -> (Position, u32) { (self.status().accepted, self.status().configuration) }
    #[doc(hidden)] fn reach(&self) -> Reach { Reach { committed: self.passed(), newest: self.accepted(), ballot: 0 } }
    #[doc(hidden)] fn has_held(&self) -> Decree { Decree::ZERO }
    #[doc(hidden)] fn waits_for(&self) -> Option<Wait> { None }
    #[doc(hidden)] fn unready(&self, _: Instant) -> Option<Unready> { Unready::of_role(self.role()) }
    #[doc(hidden)] fn absent_from(&self, _: &MemberSet, _: &[Probe]) -> Vec<(MemberId, Absence)> { Vec::new() }
    #[doc(hidden)] fn introductions(&self) -> Option<Vec<(MemberId, Message)>> { Some(Vec::new()) }
}

/// Implements trait methods by delegating to the `Engine` methods of the same name.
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

    fn concern(&self, event: &Event) -> Concern {
        Engine::concern(self, event)
    }

    fn unready(&self, now: Instant) -> Option<Unready> {
        Engine::unready(self, now)
    }

    fn absent_from(&self, members: &MemberSet, probes: &[Probe]) -> Vec<(MemberId, Absence)> {
        Engine::absent_from(self, members, probes)
    }

    forward! { &self:
        deadline -> Option<Instant>, version -> ProtocolVersion, status -> Status, role -> Role, is_primary -> bool,
        promised -> Ballot, is_pipelining -> bool, return_mark -> Option<Position>, must_relearn -> bool,
        passed -> Decree, accepted -> Decree, is_election_planned -> bool, has_founded -> bool, is_fetching -> bool,
        reached -> (Position, u32), reach -> Reach, has_held -> Decree, waits_for -> Option<Wait>,
        introductions -> Option<Vec<(MemberId, Message)>>,
    }

    forward! { &mut self:
        handle(now: Instant, events: Vec<Event>, output: &mut Output),
        handle_reads(now: Instant, events: Vec<Event>, output: &mut Output),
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
