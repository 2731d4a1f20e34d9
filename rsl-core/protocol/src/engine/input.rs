//! What the driver tells the engine: messages, commands of the application, completed work and the state of
//! connections.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::effect::{AppendSeq, BootstrapToken, ChangeToken, FetchId, QuestionId, RequestToken, StopReason};
use super::recovered::CheckpointInfo;
use super::{Founding, FoundingSigns, Priorities, ReadToken, Write};
use crate::format::Record;
use crate::types::{Decree, Instant, MemberId, MemberSet};
use crate::wire::{LogRange, Message, PrimaryCookie, StatusResponse};

/// The time that the application has spent on batches since the replica started. Saves, digests and waits
/// for reads do not count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ApplyTime {
    /// On the batches of all members.
    pub all: Duration,
    /// What a batch takes beside its commands, such as the commit of a store.
    pub per_batch: Duration,
    /// The recent mean of a command of any member.
    pub per_command: Duration,
    /// The recent mean of a command that was submitted at this member.
    pub per_own_command: Duration,
}

/// Identifies a connection. The driver never reuses an id while the replica runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(pub u64);

/// What kind of connection a message came in on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// A packet connection the peer opened.
    Inbound,
    /// A packet connection that this replica opened. The engine accepts only answers on it [WIRE-10]
    /// [PROTO-35].
    Outbound,
    /// A connection to the learn port. It carries one StatusQuery [XFER-6].
    Learn,
}

/// Where a message came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin {
    /// The connection.
    pub connection: ConnectionId,
    /// The kind of the connection.
    pub direction: Direction,
    /// The remote address of the connection.
    pub address: SocketAddr,
}

/// An input to the engine.
#[derive(Debug)]
#[expect(
    clippy::large_enum_variant,
    reason = "moved once, from the driver into the turn; a box would cost an allocation per message"
)]
#[non_exhaustive]
pub enum Event {
    /// A decoded message with a correct packet checksum. The engine verifies the message checksum of votes.
    Message {
        /// Where the message came from.
        from: Origin,
        /// The message.
        message: Message,
    },
    /// A request of the application.
    Command(Command),
    /// All log records up to this one are on stable storage. The number never falls.
    Appended {
        /// The last durable record.
        through: AppendSeq,
    },
    /// The application has executed all decrees up to `decree`. One event may cover several decrees, but it
    /// ends at any decree that requests a checkpoint. The application then pauses until `Apply::Save` or
    /// `Apply::Release`.
    Executed {
        /// The last executed decree.
        decree: Decree,
        /// Whether a request in the last executed decree asked for a checkpoint [PROTO-139].
        save_state: bool,
    },
    /// A save that `Apply::Save` requested has ended.
    Saved(SaveOutcome),
    /// The work of `Effect::PersistMembers` has ended.
    MembersPersisted {
        /// The members in the checkpoint.
        members: Arc<MemberSet>,
        /// Whether the checkpoint is durable. If not, the engine discards `members`.
        written: bool,
    },
    /// The application has answered a question from the engine.
    Answered {
        /// The id of the question. The engine drops answers to questions that no longer matter.
        question: QuestionId,
        /// The answer.
        answer: Answer,
    },
    /// Delivers log records that were fetched with `FetchVotes`. They are decoded, have correct checksums,
    /// and are in the order in which they arrived.
    Fetched {
        /// The id of the fetch. The engine drops log records that belong to a cancelled fetch.
        fetch: FetchId,
        /// The fetched log records.
        records: Vec<Record>,
    },
    /// A fetch from another member has ended.
    FetchEnded {
        /// The id of the fetch that has ended.
        fetch: FetchId,
        /// The result of the fetch.
        outcome: FetchOutcome,
    },
    /// Reports the current state of the connections to the peers. The driver must include this event whenever
    /// it calls the engine for an expired deadline.
    Links(Vec<PeerLink>),
    /// Starts a consistent read, which needs a majority. The token is returned in
    /// [`Output::reads`](super::Output::reads) once the read index is committed.
    Read(ReadToken),
    /// Sets the minimum time between two read index queries. The limit exists because legacy members log each
    /// query.
    ReadInterval(Duration),
    /// Tells this primary to copy the checkpoint that the other members save after this decree.
    CopyCheckpoint(Decree),
    /// The member that serves this fetch has timed out. A separate event then ends the fetch.
    SourceSilent(FetchId),
    /// Reports the oldest decree that the learn port can serve. It may lie in a log file that the engine no
    /// longer tracks.
    ServesFrom(Decree),
    /// Some files are damaged. To replace them, the engine starts a new log file and takes a checkpoint.
    FilesDamaged,
    /// Sets whether this replica turns on pipelining (several votes in flight) when it is primary. Allow it
    /// only if all members support version 7, because older members can no longer participate afterwards.
    /// This event cannot turn pipelining off again.
    MayPipeline(bool),
    /// An operator lets this replica vote although its log may be incomplete. The replica first catches up
    /// with the members that answer.
    Vouched,
    /// A member of a proposed configuration has answered
    /// [`Engine::question_for_newcomers`](super::Engine::question_for_newcomers).
    Newcomer(Box<StatusResponse>),
    /// Another part of a long message was sent to or received from this member. The message is not complete
    /// yet.
    Traffic(MemberId),
    /// Hands leadership over to the member that an operator has named. Only the primary and that member act
    /// on the event.
    HandOver(MemberId),
    /// Like [`HandOver`](Event::HandOver), for a primary that is about to be restarted. The priorities stay
    /// in force, but that process does not claim the lead back for a while [V7-71].
    HandOverForRestart(MemberId),
    /// Like [`HandOver`](Event::HandOver), for a primary that loses its vote in a change of the members. The
    /// library has chosen this successor, so it yields to a member with a better claim.
    LeaveTo(MemberId),
    /// Sets the priorities of the members [V7-71].
    Priorities(Box<Priorities>),
    /// Sets whether this replica is ready, as its probe reports that. Only then does it claim the lead by its
    /// priority.
    Ready(bool),
    /// Saves a checkpoint of this decree or a later one at this replica, unless such a checkpoint exists.
    SaveCheckpoint(Decree),
    /// Like [`SaveCheckpoint`](Event::SaveCheckpoint), but ordered by an operator. The members take turns to
    /// save, and this save waits only briefly for its turn [XFER-57].
    OrderCheckpoint(Decree),
    /// Sets the checkpoint and log range that this replica offers to other members in place of damaged files.
    /// The offer lasts until the replica's next checkpoint. If it does not name the newest checkpoint, that
    /// one is damaged, and the engine replaces it [XFER-56].
    Substitutes(Option<LogRange>),
    /// Disk space is low, so the engine stops keeping log files for other members.
    DiskFull,
    /// New writes, in their order.
    Writes(Vec<Write>),
    /// Fails the writes that have not left this member, because it is about to stop.
    GiveUpHeld,
    /// The connection to this member has closed, or was refused.
    Closed(MemberId),
    /// The connection to this member has ended, and the messages sent on it may be lost. The next message
    /// opens a new connection.
    Reset(MemberId),
    /// Sets the maximum size of a vote to the lowest known limit among the members. The value is at most
    /// [`Parameters::max_vote_len`](super::Parameters).
    VoteLimit(u64),
    /// The oldest running checkpoint save continues in the background, while the application executes further
    /// decrees.
    SavesAside,
    /// The application had no state, and has now received it.
    StateArrived,
    /// Turns fast fail-over off, because the application now relies on its election delay.
    FastFailoverOff,
    /// Sets the maximum time between two votes.
    HeartbeatInterval(Duration),
    /// Sets whether a primary holds back requests and membership changes. It must do so until a majority
    /// knows the set's identity.
    AwaitsIdentity(bool),
    /// This replica has lost data: another member has seen it with a newer data directory or a longer log.
    /// The value is a decree that this replica once held [V7-46].
    Outdated(Decree),
    /// Tells a replica whose data directory may be incomplete what the other members have reported about the
    /// founding of the set. The engine handles this event before any messages that it receives in the same
    /// call.
    Founding(Founding),
    /// What the disk says about whether an empty directory is meant to begin a set. It holds until the next
    /// such event [V7-69].
    FoundingSigns(Box<FoundingSigns>),
    /// This replica has diverged: the requests that it executed differ from those of a majority. It never
    /// participates again [V7-47].
    Differs,
    /// This replica now joins another set. Its data directory holds none of the previous set's
    /// history [V7-55].
    OtherSet,
    /// Lets this replica vote although its application has no state. This applies while the replica waits for
    /// a repair: the skip of a command, or the copy of another member's state. The replica may also become
    /// primary if the driver allows that [V7-52].
    CountsWithoutState,
    /// Sets whether the application's state contradicts the log. If so, this replica does not become primary.
    /// It still votes, because its log is correct [V7-58].
    Refuted(bool),
    /// Overrides the checkpoint and log range that this replica offers to other members, because a member
    /// that runs an older build may be unable to load the newest checkpoint [V7-63].
    Offers(Option<LogRange>),
    /// Sets whether a primary saves its own checkpoints instead of copying them from other members. It must
    /// do so if it cannot use their checkpoints [V7-63].
    SavesItself(bool),
    /// Sets whether the secondaries are expected to lag because they are computing a digest for the primary.
    /// If so, the primary does not throttle writes [V7-65].
    ExcusesLag(bool),
    /// The time that the application has spent on batches has grown to this [V7-68].
    ApplyTime(ApplyTime),
    /// The free space on the disk, in bytes [V7-64].
    FreeSpace(u64),
    /// Makes a primary propose another vote, even an empty one. The acknowledgements show which members can
    /// write their logs [V7-97].
    NeedsVote,
}

/// What the application or the host requests.
#[derive(Debug)]
pub enum Command {
    /// Requests in the order in which they were queued. The engine aborts them if it is not primary. They
    /// need credit only with [`CreditFor::AllRequests`](super::CreditFor).
    Replicate(Vec<Request>),
    /// Proposes a new member list, which the driver has already validated [PROTO-101]. The change is aborted
    /// if this replica is not primary.
    ChangeConfiguration {
        /// The new members.
        members: Arc<MemberSet>,
        /// The token of the configuration change.
        token: ChangeToken,
    },
    /// Adopts the first member list of a new set, and waits until a primary is elected [PROTO-159]. The
    /// result is reported in `Effect::BootstrapEnded`.
    Bootstrap {
        /// The first members of the set.
        members: Arc<MemberSet>,
        /// How long to wait.
        timeout: Duration,
        /// The token of the Bootstrap call.
        token: BootstrapToken,
    },
    /// Makes this replica stand for election once [PROTO-122] [HARD-332].
    AttemptPromotion,
    /// Gives up leadership [PROTO-113].
    RelinquishPrimary,
    /// Sets the payload that VoteAccepted carries to the primary [PROTO-187].
    SetVotePayload(u64),
    /// Whether checkpoints may be saved [XFER-39].
    AllowSaveState(bool),
    /// Sets whether this replica acknowledges votes and Prepares. If `use_global_accept_flag` is set, the
    /// engine uses this value instead of asking the application [PROTO-85].
    SetAcceptMessages(bool),
    /// The application has copied a checkpoint, which is durable under its final name [XFER-27].
    InstallCheckpoint(CheckpointInfo),
    /// Changes the election delay. The new value is randomized too [PROTO-123].
    ChangeElectionDelay(Duration),
    /// Stops the replica. The engine aborts all requests and does nothing afterwards [PROTO-168].
    Stop(StopReason),
}

/// A client request. Its token is returned exactly once, when the request is executed or aborted.
#[derive(Debug)]
pub struct Request {
    /// The bytes of the request: at least one, and within the message limit. The driver has checked both.
    pub payload: Bytes,
    /// The token that identifies the request.
    pub token: RequestToken,
    /// The request gets a decree of its own [PROTO-99].
    pub exclusive: bool,
    /// The request gets a decree of its own, as with `exclusive`, and this primary accepts no further
    /// requests [PROTO-99].
    pub last_decree: bool,
}

/// The result of saving a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SaveOutcome {
    /// The checkpoint is durable under its final name.
    Done {
        /// State after this decree.
        decree: Decree,
        /// File size in bytes.
        size: u64,
    },
    /// The application has declined to save a checkpoint [XFER-38].
    Refused,
    /// Writing or verifying the file failed. All log files are kept [HARD-361] [HARD-362].
    Failed,
}

/// An answer of the application.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The answer to CanBecomePrimary. `Some(cookie)`: yes, with this primary cookie, which may be empty.
    MayLead(Option<PrimaryCookie>),
    /// The answer to AcceptMessageFromReplica.
    Accept(bool),
}

/// The result of fetching log records or a checkpoint from another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchOutcome {
    /// A transfer of log records has ended, normally or with an error. The records received so far remain
    /// valid.
    VotesEnded {
        /// True if the source was reached but had no log records to send. False if it was unreachable or the
        /// stream broke.
        empty: bool,
    },
    /// The checkpoint is durable under its final name.
    CheckpointCopied {
        /// State after this decree.
        decree: Decree,
        /// File size in bytes.
        size: u64,
    },
    /// Copying the checkpoint failed.
    CheckpointFailed,
    /// The checkpoint could not be written to this replica's disk, which says nothing about the source.
    CheckpointNotStored,
}

/// The address of one peer, and the state of the connection to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerLink {
    /// The current address: the configured one, or the one that the host name resolves to. 0.0.0.0 if
    /// unresolved.
    pub ip: IpAddr,
    /// The peer's learn port. It is configured or resolved in the same way as `ip` [API-94].
    pub learn_port: u16,
    /// The peer.
    pub member: MemberId,
    /// The outbound connection to the peer is open.
    pub connected: bool,
    /// The number of packets to this peer that the socket has not taken yet.
    pub unsent: u32,
    /// When the last send to the peer ended, with or without success [PROTO-106].
    pub last_send: Option<Instant>,
}
