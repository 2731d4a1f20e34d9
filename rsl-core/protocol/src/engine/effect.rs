//! Effects: what the engine asks its driver to do after each call (turn).
//!
//! The contract for drivers (the replica and the simulator):
//! 1. Perform the effects in order, and those of one turn before the inputs of the next.
//! 2. Write appends in the order of their numbers. `Event::Appended` reports that they are on stable storage,
//!    and its number never falls. One write and one sync may cover the appends of several turns: turns may
//!    continue before an append is durable.
//! 3. Send a message with `after` only when that append is durable; [`Outbox`](super::Outbox) does this for
//!    both drivers. Send a message without `after` before the log write of the turn starts [DEC-11].
//! 4. Stop the replica for good when an append fails: the engine has no event for a failed append [PROTO-30].
//! 5. Queue the `Apply` effects for the application in order (FIFO). Four of them bypass the queue:
//!    - `Save` and `Release` take effect directly after the decree that they name.
//!    - `Hold` and `Status { is_primary: true }` take effect before the next decree starts.
//! 6. Late answers to questions and late results of transfers do no harm: the engine drops them by their id.
//! 7. The [return mark](super::Engine::return_mark) says that the replica has lost log entries and must fetch
//!    them again. If it has changed in a turn, store it durably before performing the effects of the turn.
//! 8. Write [`Output::progress`](super::Output::progress) after the appends of the turn are durable.

use std::net::SocketAddr;
use std::time::Duration;

use super::input::ConnectionId;
use super::report::Report;
use super::{Fate, ReadToken, Write};
use crate::format::{Progress, Record};
use crate::types::{Ballot, Configuration, Decree, Instant, MemberId, ProtocolVersion};
use crate::wire::{Message, PrimaryCookie, Vote};

/// The sequence number of a log append, counted from 1 after each start of the replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AppendSeq(pub u64);

/// Identifies a `Question` that the engine has asked the application.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QuestionId(pub u64);

/// Identifies one transfer of log records or of a checkpoint from another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FetchId(pub u64);

/// Identifies a request that the application submitted at this replica. The type is neither `Clone` nor
/// `Copy`, so that each token is returned in exactly one `Apply::Execute` or `Apply::Abort` [DEC-12].
#[derive(Debug, PartialEq, Eq)]
pub struct RequestToken(pub u64);

impl RequestToken {
    /// The placeholder token for a request that was submitted at another member. Its value cannot collide
    /// with a pointer.
    pub const OTHER: RequestToken = RequestToken(u64::from_le_bytes(*b"RSLOTHER"));
}

/// Identifies a configuration change that the application requested at this replica. Like [`RequestToken`],
/// it is neither `Clone` nor `Copy`.
#[derive(Debug, PartialEq, Eq)]
pub struct ChangeToken(pub u64);

/// Identifies one `Bootstrap` call of the application. The token is returned in exactly one
/// `Effect::BootstrapEnded`.
#[derive(Debug, PartialEq, Eq)]
pub struct BootstrapToken(pub u64);

/// How a Bootstrap call ends [PROTO-160].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BootstrapResult {
    /// The new configuration has elected a primary.
    Success,
    /// The member list is invalid in the current protocol version.
    InvalidParameter,
    /// The replica already belongs to a set that has had a primary.
    AlreadyBootstrapped,
    /// This replica is not in the member list, or has adopted a different list, or the call has timed out.
    Failed,
}

/// One thing that the driver has to do.
#[derive(Debug)]
pub enum Effect {
    /// Append a record to the log.
    Append {
        /// The number of the append: one more than the last.
        seq: AppendSeq,
        /// The record to append to the log.
        record: Record,
        /// If set, this record starts a new log file, which is named after the given decree [STOR-23].
        new_log: Option<Decree>,
    },
    /// Send a message.
    Send {
        /// The receiver.
        to: Destination,
        /// The message.
        message: Message,
        /// Hold the message back until this append is durable [PROTO-27].
        after: Option<AppendSeq>,
    },
    /// Close an inbound connection [WIRE-102].
    Disconnect(ConnectionId),
    /// Use the other members of this configuration as the peers for `Destination::AllPeers` and
    /// `Destination::Peer`. The engine emits this effect before its first message to a peer, and whenever the
    /// configuration changes.
    Peers(Configuration),
    /// Persist the first member set in a checkpoint without application state [STOR-52].
    /// `Event::MembersPersisted` reports the result.
    PersistMembers(SaveRequest),
    /// A call of Bootstrap has ended.
    BootstrapEnded {
        /// The token of the Bootstrap call.
        token: BootstrapToken,
        /// The result.
        result: BootstrapResult,
    },
    /// Ask the application; the answer comes as `Event::Answered`.
    Ask {
        /// The question's number.
        question: QuestionId,
        /// The question.
        ask: Question,
    },
    /// Work for the thread that runs the application.
    Apply(Apply),
    /// Start fetching log records or a checkpoint from the learn port of another replica.
    Fetch {
        /// The id of the fetch.
        fetch: FetchId,
        /// The learn port to connect to.
        from: SocketAddr,
        /// The message to send to the learn port: `FetchVotes` or `FetchCheckpoint`.
        request: Message,
        /// The kind of data to fetch.
        kind: FetchKind,
    },
    /// Stop fetching from another member. The engine ignores any data that still arrives for this fetch.
    CancelFetch(FetchId),
    /// There is a new checkpoint. Serve the log files from `serve_from` on, and delete what the retention
    /// settings allow [STOR-55] [STOR-57].
    CleanUp {
        /// The decree that names the oldest log file that is still served.
        serve_from: Decree,
    },
    /// Write the highest defunct (retired) configuration number to `defunct.txt`, once the log append `after`
    /// is durable [STOR-8].
    PersistDefunct {
        /// The number of the newest configuration that is defunct (replaced by a later one).
        through: u32,
        /// The log append that must be durable first, because the appended vote proves that the configuration
        /// is defunct (retired).
        after: Option<AppendSeq>,
    },
    /// Reports that a majority has accepted a decree that this replica proposed. The driver uses this for
    /// statistics [PROTO-184].
    Voted {
        /// The decree that a majority has accepted.
        decree: Decree,
        /// The time from proposing the decree until a majority accepted it.
        took: Duration,
    },
    /// Inform the operator.
    Report(Report),
    /// The replica has stopped. This is the last effect.
    Stop(StopReason),
}

/// The receiver of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Destination {
    /// Every peer of the current configuration, on the connections that this replica opened [WIRE-7].
    AllPeers,
    /// One peer, on the connection that this replica opened.
    Peer(MemberId),
    /// The connection that a message arrived on. The answer is dropped if that connection is closed [WIRE-8].
    Connection(ConnectionId),
}

/// A question to the application.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Question {
    /// May this replica become primary, and with which cookie [PROTO-124]?
    CanBecomePrimary,
    /// Asks the application whether this replica may acknowledge a vote or a Prepare [PROTO-85].
    AcceptMessage {
        /// The sender.
        from: MemberId,
        /// The cookie of the sender's vote or Prepare.
        cookie: PrimaryCookie,
    },
}

/// Work for the thread that runs the application, in order.
#[derive(Debug)]
pub enum Apply {
    /// Execute the next decree, which is chosen (committed).
    Execute {
        /// The chosen vote.
        vote: Vote,
        /// One token for each request in the vote. Empty if the application submitted none of those requests
        /// to this replica.
        tokens: Vec<RequestToken>,
        /// The token of the configuration change, if the application requested the change on this replica.
        change: Option<ChangeToken>,
    },
    /// This replica will not complete a configuration change that the application requested here [PROTO-145].
    AbortChange {
        /// The token of the configuration change.
        token: ChangeToken,
        /// The reason.
        reason: AbortReason,
    },
    /// This replica will not complete a request that the application submitted here. Another primary may
    /// still execute it.
    Abort {
        /// The token of the aborted request.
        token: RequestToken,
        /// The reason.
        reason: AbortReason,
    },
    /// Pauses (`true`) or resumes (`false`) execution between decrees. `Status { is_primary: true }` also
    /// resumes it. The engine pauses execution if this replica wins an election while committed decrees are
    /// still unapplied [PROTO-129].
    Hold(bool),
    /// The replica has become primary or has stepped down [PROTO-128] [PROTO-131]. The driver starts or stops
    /// accepting requests at once, but the `NotifyStatus` callback runs only after the work queued before it.
    Status {
        /// Whether the replica is now primary.
        is_primary: bool,
    },
    /// Call the application's `NotifyPrimaryRecovered`, unless the replica is no longer primary by
    /// then [PROTO-130].
    PrimaryRecovered,
    /// The first member set is persisted. Call StateSaved for checkpoint 0, then NotifyConfigurationChanged
    /// without a cookie [PROTO-162] [HARD-350].
    MembersPersisted,
    /// Save a checkpoint directly after executing decree `at`, before the next decree [XFER-33].
    Save(SaveRequest),
    /// Resume execution after a decree that requested a checkpoint, without saving the checkpoint now.
    Release {
        /// The decree after which the application paused, as reported by `Event::Executed`.
        decree: Decree,
    },
    /// Calls the application's `StateCopied`, because this primary has finished copying a checkpoint in the
    /// background [XFER-25].
    StateCopied {
        /// The decree of the checkpoint.
        decree: Decree,
    },
}

/// The contents of a checkpoint's header.
#[derive(Clone, Debug)]
pub struct SaveRequest {
    /// The checkpoint holds the state after this decree.
    pub at: Decree,
    /// The log entry that follows the checkpoint. It is already durable [XFER-34]. If this is `None`, the
    /// driver uses the first entry in the execution queue, which is durable too.
    pub next_vote: Option<Vote>,
    /// The highest promised ballot at this moment [STOR-40].
    pub promised: Ballot,
    /// The protocol version for the checkpoint's header. The engine has already raised it if HARD-42 requires
    /// that.
    pub version: ProtocolVersion,
    /// The configuration of the saved state.
    pub configuration: Configuration,
}

/// Why a request was aborted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AbortReason {
    /// The replica is no longer primary.
    NotPrimary,
    /// The replica is shutting down.
    ShuttingDown,
    /// The write has never entered a vote, so it is never executed.
    NotTaken,
}

/// The kind of data that is fetched from another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchKind {
    /// Log records, delivered as `Event::Fetched`.
    Votes,
    /// A checkpoint file, which appears under its final name when it is complete.
    Checkpoint {
        /// The decree of the checkpoint.
        decree: Decree,
        /// The file size that the source has announced; 0 if unknown [HARD-47].
        size: u64,
        /// The driver raises the promised ballot in the copied checkpoint's header to at least this
        /// value [STOR-53].
        promised: Ballot,
    },
}

/// The reason why a replica has stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StopReason {
    /// The replica was too far behind and has copied a checkpoint. A restart loads it [XFER-24].
    CheckpointCopied,
    /// The replica has stepped down at the application's request, and the vote that announces this is
    /// committed [PROTO-113].
    Relinquished,
    /// The application has unloaded the replica.
    Unloaded,
    /// The in-place restart failed [PROTO-169].
    ReloadFailed(String),
    /// A log write or sync failed, so this replica can make no further promise [PROTO-30].
    LogFailed(String),
    /// The poll call of the operating system failed permanently.
    NetworkFailed(String),
    /// A thread of the replica panicked, in a callback of the application or by a failed assertion.
    Panicked(String),
    /// The application cannot continue, for instance because its own disk fails.
    ApplicationFailed(String),
}

/// The results of one or more calls of the engine, for the driver.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Output {
    /// The effects, which the driver performs in order.
    pub effects: Vec<Effect>,
    /// The newest read that is ready, and its read index. The application must apply the log up to that index
    /// before it serves the read. All earlier reads are ready too, with the same index.
    pub reads: Option<(ReadToken, Decree)>,
    /// The new contents of the progress file, which stores a lower bound on how far this member's log has
    /// reached. The driver writes the file, without a sync, once the appends in `effects` are durable.
    pub progress: Option<Progress>,
    /// The forwarded requests that are handed back without a result, each with the reason.
    pub returned: Vec<(Write, Fate)>,
    /// The expiry time of the read lease. Until then, reads can be served from the locally committed decrees.
    /// The driver must apply a new value, even `None`, before it performs any effect.
    pub lease: Option<Instant>,
    /// The list of events from the last call of the engine, now empty. The driver may reuse it for the next
    /// call.
    pub emptied: Vec<super::Event>,
}
