//! The whole interface that changes the engine: it [starts](Engine::start), takes [notices](Engine::notice), and makes
//! [steps](Engine::step).

use std::time::Duration;

use super::lease::Lease;
use super::{Effect, Engine, Fate, Input, ReadToken, Recovered, Settings, Window, Write};
use crate::format::Progress;
use crate::types::{Decree, Instant, MemberId};
use crate::wire::{StatusResponse, Vote};

/// What an engine starts with beside [`Settings`] and [`Recovered`], which programs build field by field.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Options {
    /// The accepted votes between the last executed decree and the newest vote.
    pub votes: Vec<Vote>,
    /// What the progress file proves.
    pub progress: Progress,
    /// How long a primary waits for an answer of a majority, or for its log, before it steps down. By default the election
    /// delay. [`Settings::vote_max_outstanding_interval`] remains the upper limit [PROTO-109] [HARD-323].
    pub majority_timeout: Option<Duration>,
    /// A primary that has given up leadership continues as a secondary. By default it stops, as in legacy [HARD-321].
    pub steps_down_in_place: bool,
    /// Limits the votes in flight.
    pub window: Window,
    /// The bytes of old log files that may stay served for members that catch up. Twice the checkpoint's size may in any case.
    pub spare_logs: u64,
    /// This replica asks for leadership whenever it has followed another primary for a while.
    pub prefers_to_lead: bool,
    /// Elections take milliseconds, and an idle set writes nothing.
    pub fast_failover: bool,
    /// The length of the leases that this replica grants and asks for.
    pub read_lease: Option<Duration>,
    /// A secondary saves a checkpoint only while no other one does.
    pub saves_in_turn: bool,
    /// The application keeps its state on disk. So a checkpoint is quick, and is of use only where it was saved.
    pub stores_state: bool,
    /// That state has to be copied from another member first, until [`Notice::StateArrived`].
    pub lacks_state: bool,
}

/// An input that has no effect of its own, and so needs no place in the order of a step. The next step acts on it, and
/// [`Engine::deadline`] says when that is due.
#[derive(Debug)]
#[non_exhaustive]
pub enum Notice<'a> {
    /// A consistent read begins. [`Output::reads`] returns it when its decree has passed, which needs a majority.
    Read(ReadToken),
    /// The shortest time between two questions for reads, because legacy members log each of them.
    ReadInterval(Duration),
    /// The other members save a checkpoint after this decree, and this primary copies it.
    CopyCheckpoint(Decree),
    /// Files are damaged. Another log and a checkpoint replace them.
    FilesDamaged,
    /// Whether this replica begins to have several votes in flight when it is primary. Allow it only while all members know
    /// version 7: others cannot participate from the next vote on. Once it has begun, it continues in any case.
    MayPipeline(bool),
    /// An operator says that this directory may vote as it is. It first learns what the members that answer have.
    Vouched,
    /// A member of the set of the next change has answered [`Engine::question_for_newcomers`].
    Newcomer(&'a StatusResponse),
    /// A long message to or from this member has advanced, and is not complete.
    Traffic(MemberId),
    /// This member should lead. The primary and that member itself can arrange it.
    HandOver(MemberId),
    /// Saves a checkpoint here, after this decree or a later one, unless there is such a one.
    SaveCheckpoint(Decree),
    /// Space is short, so no log files are kept for other members.
    DiskFull,
    /// Requests for the primary, whichever member that is.
    Forward(Vec<Write>),
    /// The connection to this member has closed, or was refused.
    Closed(MemberId),
    /// The oldest save continues beside the execution.
    SavesAside,
    /// The application has the state that it lacked.
    StateArrived,
}

/// What steps leave for the driver.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Output {
    /// To be performed in order.
    pub effects: Vec<Effect>,
    /// The last read whose decree has passed. The same decree is late enough for all reads before it. The application has to
    /// execute it before it answers them.
    pub reads: Option<(ReadToken, Decree)>,
    /// For the progress file, once the appends among the effects are durable. The file is never synced.
    pub progress: Option<Progress>,
    /// Forwarded requests that this replica will not execute with their tokens.
    pub returned: Vec<(Write, Fate)>,
    /// Until this time a read needs only what has passed here. It counts, and so does its end, before any of the effects.
    pub lease: Option<Instant>,
}

impl Engine {
    /// Starts from the state that a restart found on disk. `seed` determines every random choice.
    #[must_use]
    pub fn start(settings: Settings, disk: Recovered, options: Options, seed: u64, now: Instant) -> Engine {
        let mut engine = Engine::recover(settings, disk, seed, now);
        engine.keep_unpassed(options.votes);
        engine.note_proved(options.progress);
        engine.proposer.leadership.limit = options.majority_timeout;
        engine.proposer.steps_down_in_place = options.steps_down_in_place;
        engine.flight.window = options.window;
        engine.laggards.limit = options.spare_logs;
        engine.handover.is_preferred = options.prefers_to_lead;
        engine.election.is_fast = options.fast_failover;
        engine.lease = Lease::new(options.read_lease, now);
        engine.lacks_state = options.lacks_state;
        engine.checkpoints.are_local = options.stores_state;
        engine.checkpoints.takes_turns = options.saves_in_turn && !options.stores_state;
        engine
    }

    /// Takes a notice.
    pub fn notice(&mut self, notice: Notice<'_>) {
        match notice {
            Notice::Read(read) => self.reads.begin(read),
            Notice::ReadInterval(interval) => self.reads.interval = interval,
            Notice::CopyCheckpoint(decree) => self.want_copy(decree),
            Notice::FilesDamaged => self.want_new_files(),
            Notice::MayPipeline(yes) => self.flight.begins = yes,
            Notice::Vouched => self.on_vouched(),
            Notice::Newcomer(answer) => self.on_newcomer(answer),
            Notice::Traffic(member) => drop(self.traffic.moving.insert(member)),
            Notice::HandOver(member) => self.handover.wanted = Some(member),
            Notice::SaveCheckpoint(decree) => self.checkpoints.want(decree),
            Notice::DiskFull => self.laggards.lacks_space = true,
            Notice::Forward(writes) => self.forwarder.add(writes),
            Notice::Closed(member) => drop(self.election.closed.insert(member)),
            Notice::StateArrived => self.lacks_state = false,
            Notice::SavesAside => self.checkpoints.is_aside = true,
        }
    }

    /// Runs one [turn](Self::turn), and adds all its results to `output`. `now` never goes backwards.
    pub fn step(&mut self, now: Instant, inputs: Vec<Input>, output: &mut Output) {
        let last = self.log.last();
        self.turn(now, inputs, &mut output.effects);
        output.reads = self.reads.found.take().max(output.reads);
        output.returned.append(&mut self.forwarder.returned);
        output.lease = self.lease_until();
        if self.log.last() > last {
            output.progress = self.progress_to_note().or(output.progress);
        }
    }
}
