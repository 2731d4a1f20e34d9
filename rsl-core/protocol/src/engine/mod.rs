//! The consensus core: one replica's multi-Paxos as a deterministic state machine.
//!
//! The engine has no clock, randomness, thread, file or socket. A driver calls [`Engine::handle`] with the time and the
//! inputs (messages, commands, completions), and performs the effects that the turn returns. Both drivers, the replica
//! and the simulator, run this same code.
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
//! | learning | catching up from another replica's log |
//!
//! Three things differ from textbook multi-Paxos. A primary proposes one decree at a time. There is no commit message,
//! except to subscribers: the vote for decree d+1 tells the secondaries that decree d has passed. A Prepare names one decree, so that only a
//! replica which is not behind a majority can win an election. Version 7 lifts the first rule; `window.rs` says how.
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
//! A Primary or Preparing replica becomes Secondary when it accepts another member's ballot, and Initializing when it
//! finds that it is behind or without a majority. A replica that a configuration removes becomes Inactive. A non-voting member is
//! never Preparing or Primary: it promises nothing, and its acknowledgements name no ballot, so that nobody can count them.
//!
//! # Files
//!
//! | file | job |
//! |---|---|
//! | `core.rs` | the state of the engine |
//! | `step.rs` | the three methods that change it; `earlier.rs` keeps those of earlier releases |
//! | `turn.rs`, `timers.rs` | the order of a turn; when the next one is due |
//! | `input.rs`, `effect.rs`, `report.rs` | what enters and what leaves a turn |
//! | `commands.rs` | the commands of the application |
//! | `receive.rs` | checks every message and calls its handler |
//! | `vote_cache.rs` | votes that wait for the acceptor |
//! | `window.rs` | several votes in flight (version 7): what differs then |
//! | `acceptor.rs` | what the replica accepts, promises and logs, and what it answers |
//! | `election.rs` | status round, candidacy, change of role |
//! | `proposer.rs` | the primary: queue, outstanding vote, majority, resending, heartbeat |
//! | `leadership.rs` | the primary steps down without a majority or with a log that hangs |
//! | `subscription.rs`, `pulses.rs` | what a secondary and its primary tell each other beside the votes |
//! | `failover.rs` | the timing of elections with fast fail-over |
//! | `lease.rs` | reads of a primary without a question |
//! | `forwarding.rs`, `forwarded.rs` | requests at any member: the sender, and the primary |
//! | `handover.rs` | leadership goes to a named or a preferred member |
//! | `traffic.rs` | timers wait while a long message moves |
//! | `participation.rs` | whether this replica takes part, and whether proposed members would |
//! | `laggards.rs` | keeps log files for members that catch up |
//! | `learner.rs` | finds out who is ahead, fetches votes or a checkpoint from there |
//! | `learner/records.rs` | takes the fetched votes, promises and decisions |
//! | `learner/linked.rs` | takes fetched votes of version 7 |
//! | `status_answer.rs` | the answer to a status query |
//! | `returning.rs`, `returning/` | a directory that may have lost something: when it may vote |
//! | `newcomers.rs` | a primary tells added members that it knew their directories |
//! | `progress.rs` | when the directory notes how far its log reaches |
//! | `claims.rs` | what one member alone reports: how far the engine acts on it |
//! | `membership.rs` | the change to another configuration, invitations, defunct configurations |
//! | `bootstrap.rs` | the first configuration |
//! | `execution.rs` | hands passed decrees to the application |
//! | `reads.rs` | reads without log records: the decree that the state must have reached |
//! | `checkpointing.rs` | when to save or copy a checkpoint, when to start another log file |
//! | `log_book.rs` | which appends are durable, which log files exist |
//! | `outbox.rs` | holds a message back until its log record is durable (used by the drivers) |
//! | `invariants.rs` | assertions after every turn |
//! | `recovered.rs`, `settings.rs`, `status.rs` | state at the start, settings, a copy of the state for readers |
//! | `consensus.rs` | the trait through which a driver runs this engine or the model of the legacy library |
//! | `identity/` | a filter before the engine: refuses replicas of another set |
//!
//! # Messages
//!
//! `wire/traits.rs` has the properties of each message and says how to add one. `migration/legacy-model/conversations/`
//! shows them in whole exchanges.
//!
//! | message | handler | file |
//! |---|---|---|
//! | Vote | `cache_vote`, then `on_cached_votes` | receive, acceptor |
//! | VoteAccepted | `on_vote_accepted` | proposer |
//! | Prepare | `on_prepare`; `on_parcel` if it carries a parcel | acceptor; subscription |
//! | PrepareAccepted | `on_prepare_accepted` | election |
//! | NotAccepted | `on_not_accepted` | acceptor |
//! | StatusQuery | `on_status_query` | status_answer |
//! | StatusResponse | `on_status_response` | learner |
//! | ReconfigurationDecision | `on_decision` | membership |
//! | Join, JoinRequest | `on_join`, `on_join_request` | membership |
//! | DefunctConfiguration | `on_defunct` | membership |
//! | Bootstrap | `on_bootstrap_message` | bootstrap |
//! | FetchVotes, FetchCheckpoint | none: the learn port answers them from the files | |
//!
//! # One turn
//!
//! [`Engine::handle`] runs these steps in this order [PROTO-53]:
//!
//! 1. `take_event`: status queries, parcels and completions take effect, votes enter the vote cache, the rest is sorted.
//! 2. `on_traffic`: long messages that move postpone the timers.
//! 3. `enter_configuration`: an inactive replica that is a member starts.
//! 4. `on_command`: commands of the application.
//! 5. `on_cached_votes`: the acceptor handles the votes.
//! 6. `on_messages`: the other messages, in the order of arrival; then the connections that have closed.
//! 7. `review_loss`: a directory that may have lost something finds out whether it may vote.
//! 8. `run_forwarding`, `run_handover`, `propose_or_demote`: requests go to the primary, which proposes its next vote; a former
//!    primary tells the application.
//! 9. `run_timers`: the timers of the role.
//! 10. `invite_members`, `watch_laggards`: Joins to the members of a new configuration, questions to those that catch up.
//! 11. `request_save`: a checkpoint that is due.
//! 12. `run_reads`, `run_subscription`, `run_pulses`: questions for reads without log records, and signs of life.
//! 13. `Snapshot::check`: the invariants.
//!
//! # What waits for the log
//!
//! Every answer about accepted votes and promises waits until all records before it are durable (`Engine::send`). Votes
//! and Prepares leave at once, while the replica logs its own copy; the replica counts itself towards the majority only
//! when that copy is durable. A checkpoint waits until the vote after its state is durable. While too many bytes wait for
//! the disk, the replica neither accepts nor proposes votes (`has_log_backlog`).
//!
//! # What waits for the application
//!
//! A candidate sends its Prepare after the application has executed all passed decrees and has answered
//! [`Question::CanBecomePrimary`]. VoteAccepted and PrepareAccepted wait for the answer to [`Question::AcceptMessage`],
//! unless a setting replaces the question by a flag. Votes, timers and all other messages continue meanwhile.
//!
//! # The contract of effects
//!
//! The driver performs the effects in order, and all effects of a turn before the inputs of the next one. It appends the
//! log records in order and reports them with [`Event::Appended`] once they are on stable storage. It sends a message with
//! `after` only when that append is durable. It stops the replica when a write fails. The head of `effect.rs` has the
//! complete list.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod acceptor;
mod bootstrap;
mod checkpointing;
mod claims;
mod commands;
mod consensus;
mod core;
mod earlier;
mod effect;
mod election;
mod execution;
mod failover;
mod forwarded;
mod forwarding;
mod handover;
mod identity;
mod input;
mod invariants;
mod laggards;
mod leadership;
mod learner;
mod lease;
mod log_book;
mod membership;
mod newcomers;
mod outbox;
mod participation;
mod prng;
mod progress;
mod proposer;
mod pulses;
mod reads;
mod receive;
mod recovered;
mod report;
mod returning;
mod settings;
mod status;
mod status_answer;

mod subscription;
mod timers;
mod traffic;
mod turn;
mod vote_cache;
mod window;

#[cfg(test)]
mod tests;

pub use self::core::{Engine, Role};
pub use claims::Claim;
pub use consensus::Consensus;
pub use earlier::{Input, Notice, Options, Settings};
pub use effect::{
    AbortReason, AppendSeq, Apply, BootstrapResult, BootstrapToken, ChangeToken, Destination, Effect,
    FetchId, FetchKind, Output, Question, QuestionId, RequestToken, SaveRequest, StopReason,
};
pub use forwarding::{Fate, Write};
pub use identity::{IdentityAlert, SetIdentity, Step, View};
pub use input::{
    Answer, Command, ConnectionId, Direction, Event, FetchOutcome, Origin, PeerLink, Request, SaveOutcome,
};
pub use outbox::Outbox;
pub use participation::{Absence, Probe, Unready};
pub use prng::Prng;
pub use reads::ReadToken;
pub use recovered::{CheckpointInfo, LogFileInfo, Recovered, Restart};
pub use report::Report;
pub use returning::Wait;
pub use settings::Parameters;
pub use status::{PeerVote, Status};
pub use window::Window;
