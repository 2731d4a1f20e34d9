//! The types and methods that drivers of earlier releases use, as adapters to [`Engine::open`] and
//! [`Engine::handle`].
//!
//! The adapters are frozen: a new parameter or event changes nothing here, and the library starts its own
//! engine without them.

use std::sync::Arc;
use std::time::Duration;

use super::turn::Deferred;
use super::{
    Answer, AppendSeq, Command, Effect, Engine, Event, FetchId, FetchOutcome, Origin, Output, Parameters,
    PeerLink, QuestionId, ReadToken, Recovered, Restart, SaveOutcome, Window, Write,
};
use crate::format::{Progress, Record};
use crate::types::{Decree, Instant, MemberId, MemberSet, Position, ProtocolVersion};
use crate::wire::{Message, StatusResponse, Vote};

/// The fields of [`Parameters`] that have no default.
#[expect(missing_docs, reason = "its successor explains the same names")]
#[derive(Clone, Debug)]
pub struct Settings {
    pub member: MemberId,
    pub learn_port: u16,
    pub version: ProtocolVersion,
    pub new_leader_grace_period: Duration,
    pub heartbeat_interval: Duration,
    pub election_delay: Duration,
    pub election_randomize_percent: u32,
    pub max_election_randomize: Duration,
    pub initialize_retry_interval: Duration,
    pub prepare_retry_interval: Duration,
    pub vote_retry_interval: Duration,
    pub receive_timeout: Duration,
    pub vote_max_outstanding_interval: Duration,
    pub checkpoint_query_interval: Duration,
    pub join_messages_interval: Duration,
    pub max_checkpoint_interval: Duration,
    pub max_log_len: u64,
    pub log_len_randomize_percent: u32,
    pub max_cache_len: u64,
    pub max_vote_len: u64,
    pub promote_while_catching_up: bool,
    pub remote_bootstrap: bool,
    pub use_global_accept_flag: bool,
}

/// The fields of [`Parameters`] and [`Restart`] that have a default.
#[expect(missing_docs, reason = "its successor explains the same names")]
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Options {
    pub votes: Vec<Vote>,
    pub progress: Progress,
    pub majority_timeout: Option<Duration>,
    pub steps_down_in_place: bool,
    pub window: Window,
    pub spare_logs: u64,
    pub prefers_to_lead: bool,
    pub fast_failover: bool,
    pub read_lease: Option<Duration>,
    pub saves_in_turn: bool,
    pub stores_state: bool,
    pub watches_execution: bool,
    pub lacks_state: bool,
    pub waits_for_all_founders: bool,
    pub spreads_primaries: bool,
}

/// The form of an [`Event`] that drivers of earlier releases pass to [`Engine::step`].
#[expect(missing_docs, reason = "its successor explains the same names")]
#[derive(Debug)]
#[expect(
    clippy::large_enum_variant,
    reason = "moved once, from the driver into the turn; a box would cost an allocation per message"
)]
pub enum Input {
    Message { from: Origin, message: Message },
    Command(Command),
    Appended { through: AppendSeq },
    Executed { decree: Decree, save_state: bool },
    Saved(SaveOutcome),
    MembersPersisted { members: Arc<MemberSet>, written: bool },
    Answered { question: QuestionId, answer: Answer },
    Fetched { fetch: FetchId, records: Vec<Record> },
    FetchEnded { fetch: FetchId, outcome: FetchOutcome },
    Links(Vec<PeerLink>),
}

/// An [`Event`] for [`Engine::notice`]. It has no effect of its own; the next call of the engine acts on it.
#[expect(missing_docs, reason = "its successor explains the same names")]
#[derive(Debug)]
#[non_exhaustive]
pub enum Notice<'a> {
    Read(ReadToken),
    ReadInterval(Duration),
    CopyCheckpoint(Decree),
    FilesDamaged,
    MayPipeline(bool),
    Vouched,
    Newcomer(&'a StatusResponse),
    Traffic(MemberId),
    HandOver(MemberId),
    SaveCheckpoint(Decree),
    DiskFull,
    Forward(Vec<Write>),
    Closed(MemberId),
    SavesAside,
    StateArrived,
    FastFailoverOff,
}

/// Generates field-by-field conversions between `Parameters` and the older `Settings` and `Options`.
macro_rules! same_fields {
    (Settings: $($setting:ident)*; Options: $($option:ident)*) => {
        fn join(settings: Settings, options: &Options) -> Parameters {
            let mut parameters = Parameters::new(settings.member, settings.learn_port, settings.version);
            $(parameters.$setting = settings.$setting;)*
            $(parameters.$option = options.$option;)*
            parameters
        }

        impl Settings {
            /// Extracts the parameters that earlier releases call `Settings`.
            #[must_use]
            pub const fn of(parameters: &Parameters) -> Settings {
                Settings { $($setting: parameters.$setting,)* }
            }
        }

        /// Converts the arguments to the form that a `Consensus` implementation of an earlier release
        /// expects.
        pub(super) fn split(parameters: Parameters, restart: Restart) -> (Settings, Recovered, Options) {
            let Restart { recovered, votes, progress, lacks_state } = restart;
            let options = Options { votes, progress, lacks_state, $($option: parameters.$option,)* };
            (Settings::of(&parameters), recovered, options)
        }
    };
}

same_fields! {
    Settings: member learn_port version new_leader_grace_period heartbeat_interval election_delay
        election_randomize_percent max_election_randomize initialize_retry_interval prepare_retry_interval
        vote_retry_interval receive_timeout vote_max_outstanding_interval checkpoint_query_interval
        join_messages_interval max_checkpoint_interval max_log_len log_len_randomize_percent max_cache_len
        max_vote_len promote_while_catching_up remote_bootstrap use_global_accept_flag;
    Options: majority_timeout steps_down_in_place window spare_logs prefers_to_lead fast_failover read_lease
        saves_in_turn stores_state watches_execution waits_for_all_founders spreads_primaries
}

impl From<Settings> for Parameters {
    fn from(settings: Settings) -> Parameters {
        join(settings, &Options::default())
    }
}

/// Generates variant-by-variant conversions between `Event` and the older `Input` and `Notice`.
macro_rules! same_variants {
    (Input: $($input:ident $fields:tt),*; Notice: $($notice:ident $(($value:ident))?),*) => {
        impl From<Input> for Event {
            #[inline]
            fn from(input: Input) -> Event {
                match input {
                    $(Input::$input $fields => Event::$input $fields,)*
                }
            }
        }

        impl From<Notice<'_>> for Event {
            fn from(notice: Notice<'_>) -> Event {
                match notice {
                    $(Notice::$notice $(($value))? => Event::$notice $(($value))?,)*
                    Notice::Newcomer(answer) => Event::Newcomer(Box::new(*answer)),
                }
            }
        }

        /// Converts the event to the `Input` type of earlier releases. If those releases treat the event as a
        /// `Notice`, passes it to `notify` instead.
        pub(super) fn input_or_notice(event: Event, notify: impl FnOnce(Notice<'_>)) -> Option<Input> {
            match event {
                $(Event::$input $fields => return Some(Input::$input $fields),)*
                $(Event::$notice $(($value))? => notify(Notice::$notice $(($value))?),)*
                Event::OrderCheckpoint(decree) => notify(Notice::SaveCheckpoint(decree)),
                Event::Newcomer(answer) => notify(Notice::Newcomer(&answer)),
                // A `Consensus` implementation of an earlier release does not know the events that were added
                // later.
                _ => {}
            }
            None
        }
    };
}

same_variants! {
    Input: Message { from, message }, Command(command), Appended { through }, Executed { decree, save_state },
        Saved(outcome), MembersPersisted { members, written }, Answered { question, answer },
        Fetched { fetch, records }, FetchEnded { fetch, outcome }, Links(links);
    Notice: Read(read), ReadInterval(interval), CopyCheckpoint(decree), FilesDamaged, MayPipeline(yes), Vouched,
        Traffic(member), HandOver(member), SaveCheckpoint(decree), DiskFull, Forward(writes), Closed(member),
        SavesAside, StateArrived, FastFailoverOff
}

impl Engine {
    /// Starts the engine like [`open`](Self::open), with the default options.
    #[must_use]
    pub fn recover(settings: Settings, disk: Recovered, seed: u64, now: Instant) -> Engine {
        Engine::open(settings.into(), disk.into(), seed, now)
    }

    /// Starts the engine like [`open`](Self::open), but takes the argument types of earlier releases.
    #[must_use]
    pub fn start(settings: Settings, disk: Recovered, options: Options, seed: u64, now: Instant) -> Engine {
        let parameters = join(settings, &options);
        let Options { votes, progress, lacks_state, .. } = options;
        Engine::open(parameters, Restart { recovered: disk, votes, progress, lacks_state }, seed, now)
    }

    /// Handles an event between two calls of `turn`. [`deadline`](Self::deadline) says when the next call is
    /// due.
    pub fn notice(&mut self, notice: Notice<'_>) {
        self.take_event(notice.into(), &mut Deferred::default());
    }

    /// Works like [`handle`](Self::handle), but takes the `Input` type of earlier releases.
    pub fn step(&mut self, now: Instant, inputs: Vec<Input>, output: &mut Output) {
        self.handle(now, inputs.into_iter().map(Event::from).collect(), output);
    }

    /// Handles `inputs` and appends the resulting effects to `effects`. The rest of the engine's output is
    /// not returned.
    pub fn turn(&mut self, now: Instant, inputs: Vec<Input>, effects: &mut Vec<Effect>) {
        self.run_turn(now, &mut inputs.into_iter().map(Event::from).collect(), effects);
    }
}

#[doc(hidden)]
#[deprecated = "use `Engine::open` and `Engine::handle`"]
#[rustfmt::skip]
impl Engine {
    pub fn restore_votes(&mut self, votes: Vec<Vote>) { self.window.restore_unpassed(&self.cx, votes) }
    pub const fn restore_progress(&mut self, progress: Progress) { self.admission.note_recorded_progress(progress) }
    pub const fn set_majority_timeout(&mut self, limit: Duration) { self.cx.settings.majority_timeout = Some(limit) }
    pub const fn step_down_in_place(&mut self, yes: bool) { self.cx.settings.steps_down_in_place = yes }
    pub const fn set_window(&mut self, window: Window) { self.cx.settings.window = window }
    pub fn begin_read(&mut self, read: ReadToken) { self.notice(Notice::Read(read)) }
    pub const fn set_read_interval(&mut self, interval: Duration) { self.reads.set_interval(interval) }
    pub fn copy_checkpoint_at(&mut self, at: Decree) { self.notice(Notice::CopyCheckpoint(at)) }
    pub const fn renew_files(&mut self) { self.cx.log.on_damage() }
    pub const fn allow_pipelining(&mut self, yes: bool) { self.window.permit_pipelining(yes) }
    pub const fn vouch(&mut self) { self.admission.record_vouch() }
    pub fn introduce(&mut self, answer: &StatusResponse) { self.notice(Notice::Newcomer(answer)) }
    pub const fn note_chosen(&mut self, chosen: Position) { self.window.set_chosen(chosen) }
    pub const fn take_reads(&mut self) -> Option<(ReadToken, Decree)> { self.reads.take_ready() }
    pub fn take_progress(&mut self) -> Option<Progress> { self.admission.progress_to_write(&self.cx) }
}
