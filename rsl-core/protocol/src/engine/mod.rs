//! The consensus core: one replica's multi-Paxos as a deterministic state machine.
//!
//! The engine has no clock, randomness, thread, file or socket. A driver calls [`Engine::handle`] with the
//! time and the events (messages, commands, completions), and performs the effects that the call returns. One
//! such call is a *turn*. Both drivers, the replica and the simulator, run this same code.
//!
//! # Words
//!
//! | here | Raft and Paxos papers |
//! |---|---|
//! | decree | log index, slot |
//! | ballot | term, ballot; the member id breaks ties |
//! | Prepare, PrepareAccepted (a promise) | phase 1a, 1b; RequestVote and its answer |
//! | Vote, VoteAccepted | phase 2a, 2b; AppendEntries and its answer |
//! | primary, secondary | leader, follower |
//! | a decree has passed | it is chosen, committed |
//! | configuration; defunct | membership; retired |
//! | checkpoint | snapshot |
//! | status round | with fast fail-over, also the pre-vote |
//! | non-voting member | learner |
//! | learning | catching up from another replica's log |
//!
//! Three things differ from textbook multi-Paxos. A primary proposes one decree at a time. There is no commit
//! message, except to subscribers: the vote for decree d+1 tells the secondaries that decree d has passed. A
//! Prepare names one decree, so that only a replica which is not behind a majority can win an election.
//! Version 7 lifts the first rule; `window.rs` says how.
//!
//! # Roles
//!
//! ```text
//! Inactive ----> Initializing ----> Preparing ----> Primary
//! not a member   asks the others    asks for        proposes
//!                for their status,  promises
//!                learns if behind
//!                  |      ^
//!                  v      |  election timer, missed votes
//!                 Secondary
//! ```
//!
//! A Primary or Preparing replica becomes Secondary when it accepts another member's ballot, and Initializing
//! when it finds that it is behind or without a majority. A primary is Preparing for a moment when it outbids
//! the promise of a member. A replica that a configuration removes becomes Inactive. A non-voting member is
//! never Preparing or Primary: it promises nothing, and answers votes with VoteLearned, which nobody counts.
//!
//! # Structure
//!
//! A **part** keeps its fields private. Its methods name what they borrow, and return decisions. Every part
//! reads the `Context` (role, accepted vote, promise, members, log, time) and adds effects through the
//! `Emitter`. Only the **procedures**, which are the methods of [`Engine`], change the context. A new rule
//! belongs in the part whose state it needs.
//!
//! | procedures | job |
//! |---|---|
//! | `core.rs` | the list of parts; start and end |
//! | `turn.rs` | the order of a turn, commands, timers, and when the next turn is due |
//! | `concern.rs` | which steps of a turn an event needs |
//! | `receive.rs` | checks every message and calls its handler; answers queries |
//! | `accepting.rs` | accepts votes, promises ballots, logs both, passes what is chosen |
//! | `electing.rs` | status round, admission, election, every change of role |
//! | `admitting.rs` | takes new writes, and moves those that have credit into the next vote |
//! | `proposing.rs` | proposes votes, acts on their majority, sends heartbeats |
//! | `catching_up.rs` | fetches votes and checkpoints, drops old log files |
//! | `reconfiguring.rs` | enters another configuration |
//! | `status.rs` | what drivers may read |
//!
//! | part | what it owns |
//! |---|---|
//! | `leadership.rs`, `leadership/` | election timer (set only in `timer.rs`), pre-vote, candidacy, quorum check |
//! | `right_to_vote/` | whether this directory may vote; beside the engine, the identity of the set and the check of each connection |
//! | `window.rs` | the votes between the last passed decree and the newest one (version 7), and what is known to be chosen |
//! | `acceptor.rs`, `vote_cache.rs` | plausible ballots, votes that wait, answers that wait for the application |
//! | `proposer.rs`, `proposer/` | queued votes, votes in flight, their acknowledgements, the calls that wait for them |
//! | `learner.rs`, `learner/` | the answers of a status round, the choice of a source, the checks of its records |
//! | `heartbeats.rs`, `subscription.rs` | heartbeats without log records: the primary's side, and the secondary's |
//! | `pace.rs` | how far the members have executed: a primary that hangs, and writes that no successor keeps up with |
//! | `reads.rs`, `lease.rs` | read index; read leases |
//! | `forwarding.rs`, `forwarding/` | requests on their way to the primary, and those that wait to be sent |
//! | `credit.rs`, `credit/` | how much may enter the log, whose writes go first, and which are too late |
//! | `handover.rs`, `handover/` | leadership transfer to a named member or one with a better claim, or to a higher ballot of the primary itself |
//! | `checkpointing.rs`, `checkpointing/` | when to save or copy a checkpoint, and to start a log file |
//! | `lagging.rs` | the log files that lagging members still need |
//! | `membership.rs`, `bootstrap.rs` | earlier and defunct configurations, invitations; the first configuration |
//! | `claims.rs` | how far the engine acts on what one member alone reports |
//!
//! | other file | job |
//! |---|---|
//! | `context.rs`, `log_book.rs` | what every part reads; which appends are durable, which log files exist |
//! | `rank.rs` | the order in which the members should lead |
//! | `input.rs`, `effect.rs`, `report.rs`, `emitter.rs` | what enters and what leaves a turn |
//! | `recovered.rs`, `settings.rs` | [`Restart`] and [`Parameters`] |
//! | `participation.rs` | why a replica or a proposed member does not participate |
//! | `invariants.rs` | assertions after every turn |
//! | `outbox.rs` | holds a message back until its log record is durable (used by the drivers) |
//! | `consensus.rs` | the trait through which a driver runs this engine or the model of the legacy library |
//!
//! # Messages
//!
//! `take_event` opens each message as a [`Named`](crate::wire::Named), and the emitter packs those that
//! leave. `wire/named.rs` says how to add one. `migration/legacy-model/conversations/` shows them in whole
//! exchanges.
//!
//! | message | handler | file |
//! |---|---|---|
//! | Vote | `cache_vote`, then `on_cached_votes` | receive, accepting |
//! | VoteAccepted, VoteLearned | `on_vote_accepted`, `on_vote_learned` | proposing |
//! | Prepare, NotAccepted | `on_prepare`, `on_not_accepted` | accepting |
//! | PrepareAccepted | `on_prepare_accepted` | leadership/candidacy |
//! | StatusQuery, ReadIndexQuery, Inquiry | `on_status_query`, `on_read_index_query`, `on_inquiry` | receive |
//! | StatusResponse | `on_status_response` | catching_up |
//! | ReadIndexResponse | `on_response` | reads |
//! | InquiryResponse | `note_inquiry_answer`, `on_response` | admission/inquiry, lagging |
//! | Busy, TakeOver, TransferRequest, PreferredTransferRequest, Subscribe | `on_signal` | receive |
//! | Ping, Pong | `receive`, `on_pong` | receive, reconfiguring |
//! | Receipt | `note_traffic` | leadership/traffic |
//! | Summary, MemberNote, Reminder, ServiceReport, ServiceAnswer | none: the node around the engine takes them | |
//! | Heartbeat, HeartbeatResponse, Chosen, Successor, Forward and its four answers | `on_subscriber_message` | receive |
//! | ReconfigurationDecision, DefunctConfiguration, Join | `on_decision`, `on_defunct`, `on_join` | reconfiguring |
//! | JoinRequest | `on_join_request` | membership |
//! | Bootstrap | `on_message` | bootstrap |
//! | FetchVotes, FetchCheckpoint | none: the learn port answers them from the files | |
//!
//! # One turn
//!
//! [`Engine::handle`] runs these steps in this order [PROTO-53]:
//!
//! 1. `take_event`: votes enter the vote cache, commands and most other messages wait, and the rest takes
//!    effect.
//! 2. `on_traffic`: long messages that move postpone the timers.
//! 3. `enter_configuration`: an inactive replica that is a member starts.
//! 4. `on_command`: commands of the application.
//! 5. `on_cached_votes`: the acceptor handles the votes.
//! 6. `on_messages`: the other messages, in the order of arrival; then the connections that have closed.
//! 7. `review_admission`: a replica whose directory may have lost data finds out whether it may vote.
//! 8. `watch_progress`, `Forwarder::run`, `run_handover`, `run_admission`, `propose_or_demote`: requests go
//!    to the primary, which proposes its next vote unless it is stalled; a former primary tells the
//!    application.
//! 9. `run_timers`: the timers of the role.
//! 10. `invite_members`, `watch_lagging_members`: Joins to the members of a new configuration, questions to
//!     those that catch up.
//! 11. `start_save_if_due`: a checkpoint that is due.
//! 12. `ReadIndex::run`, `Subscription::run`, `run_heartbeats`: read index queries and heartbeats.
//! 13. `Snapshot::check`: the invariants.
//!
//! [`Engine::handle_reads`] runs only the steps 1, 6, the first part of 12, and 13.
//!
//! # What waits for the log
//!
//! Every answer about accepted votes and promises waits until all records before it are durable
//! (`Emitter::send`). Votes and Prepares leave at once, while the replica logs its own copy; the replica
//! counts itself towards the majority only when that copy is durable. A checkpoint waits until the vote after
//! its state is durable. While too many bytes wait for the disk, the replica neither accepts nor proposes
//! votes (`has_log_backlog`).
//!
//! # What waits for the application
//!
//! A candidate sends its Prepare after the application has executed all passed decrees and has answered
//! [`Question::CanBecomePrimary`]. VoteAccepted and PrepareAccepted wait for the answer to
//! [`Question::AcceptMessage`], unless a setting replaces the question by a flag. Votes, timers and all other
//! messages continue meanwhile.
//!
//! # The contract of effects
//!
//! The driver performs the effects in order, and all effects of a turn before the events of the next one. It
//! appends the log records in order and reports them with [`Event::Appended`] once they are on stable
//! storage. It sends a message with `after` only when that append is durable. It stops the replica when a
//! write fails. The head of `effect.rs` has the complete list.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod accepting;
mod acceptor;
mod admitting;
mod bootstrap;
mod catching_up;
mod checkpointing;
mod claims;
mod concern;
mod consensus;
mod context;
mod core;
mod credit;
mod effect;
mod electing;
mod emitter;
mod forwarding;
mod handover;
mod heartbeats;
mod input;
mod invariants;
mod lagging;
mod leadership;
mod learner;
mod lease;
mod limits;
mod log_book;
mod membership;
mod outbox;
mod pace;
mod participation;
mod prng;
mod proposer;
mod proposing;
mod rank;
mod reads;
mod receive;
mod reconfiguring;
mod recovered;
mod report;
mod right_to_vote;
mod settings;
mod status;
mod subscription;
mod turn;
mod vote_cache;
mod window;

#[cfg(test)]
mod tests;

pub use self::core::Engine;
pub use claims::Claim;
pub use concern::Concern;
pub use consensus::Consensus;
pub use context::Role;
pub use effect::{
    AbortReason, AppendSeq, Apply, BootstrapResult, BootstrapToken, ChangeToken, Destination, Effect,
    FetchId, FetchKind, Output, Question, QuestionId, RequestToken, SaveRequest, StopReason,
};
pub use forwarding::{Fate, Write};
pub use input::{
    Answer, ApplyTime, Command, ConnectionId, Direction, Event, FetchOutcome, Origin, PeerLink, Request,
    SaveOutcome,
};
pub use limits::Limits;
pub use outbox::Outbox;
pub use participation::{Absence, Probe, Unready};
pub use prng::Prng;
pub use proposer::MAX_DRAIN;
pub use rank::{DEFAULT_PRIORITY, Priorities};
pub use reads::ReadToken;
pub use recovered::{CheckpointInfo, LogFileInfo, Recovered, Restart};
pub use report::Report;
pub use right_to_vote::{Caller, Founding, FoundingSigns, IdentityAlert, SetIdentity, Step, View, Wait};
pub use settings::{CreditFor, Parameters};
pub use status::{PeerVote, Status};
pub use window::Window;
