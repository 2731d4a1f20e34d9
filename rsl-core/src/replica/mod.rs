//! A running replica: one thread handles engine and network, others call the application.
//!
//! # Threads
//!
//! | thread | runs | owns |
//! |---|---|---|
//! | `rsl loop` | the turns of the loop, and usually the log writes | the engine, the packet service, the log |
//! | `rsl log` | log writes while the disk is slow; takes over the turns when a write hangs | shares all of these with `rsl loop` |
//! | `rsl execute` | the execution of decrees, and saving checkpoints | the application's state |
//! | `rsl callbacks` | consensus questions to the application, changes of the role; the end of a replica that nobody unloads | nothing |
//! | `rsl reader`, one or more | fast and consistent reads | nothing |
//! | `rsl resolver` | look-ups of the peers' addresses | the addresses found |
//! | `rsl-learn-accept` | requests on the learn port; starts a thread for each answer | the listener of the learn port |
//! | `transfer`, `clean-up`, `scrub`, `identity` | a single transfer, deletion, check of the files or write of the identity file, then ends | nothing |
//!
//! [`metrics::Server`](crate::metrics) has one more thread for the whole process.
//!
//! Other threads send messages to the loop through its mailbox. The loop never waits for a callback.
//!
//! # Files
//!
//! | file | job |
//! |---|---|
//! | `handle.rs` | [`Replica`]: the methods that the application calls |
//! | `state_machine.rs` | [`StateMachine`]: the callbacks that the application implements |
//! | `config.rs` | [`Config`]: the legacy parameters with their defaults and ranges |
//! | `setup.rs` | [`Setup`]: all arguments of a start, and the errors of a start |
//! | `start.rs` | starts a replica: restores the state and opens the ports |
//! | `start_threads.rs` | creates the threads of a replica, or its tasks on shared threads |
//! | `offline_replay.rs` | replay mode: executes the history of a directory without writing to it |
//! | `driver.rs`, `driver/effects.rs` | the loop: passes input to the engine and performs its effects |
//! | `driver/returning.rs` | the loop's part in deciding whether the directory may vote |
//! | `newcomers.rs` | asks the members that a change adds |
//! | `loop_threads.rs` | the two threads that share the loop |
//! | `hosted_loop.rs` | the loop on threads that it shares with other replicas |
//! | `journal_thread.rs` | makes the logs of many replicas durable at once |
//! | `own_journal.rs` | makes the log of one replica durable on another disk, such as persistent memory |
//! | `log_writing.rs` | decides which of them writes the log, and reports a disk that hangs |
//! | `reports.rs` | logs the engine's reports for the operator |
//! | `identity.rs` | the identity file, and the recognition of non-members |
//! | `admission.rs`, `admission/explored.rs` | accepts or refuses requests; its model tests |
//! | `batch_delay.rs`, `batch_delay/pace.rs` | decides when waiting requests go to the engine |
//! | `executor.rs`, `execution_queue.rs` | the execution thread; its queue |
//! | `announcement.rs` | changes of the role and their aborts, which the callback thread makes between two decrees |
//! | `reads.rs` | fast and consistent reads, and their threads |
//! | `callback_thread.rs` | the callback thread |
//! | `callbacks.rs` | the lock that orders callbacks |
//! | `resolver.rs` | the resolver thread |
//! | `address_check.rs` | reports members that run at another address than configured |
//! | `copier.rs` | copies a checkpoint for the application |
//! | `transfers.rs` | transfers votes and checkpoints from other replicas |
//! | `rate_limit.rs` | limits the rate at which checkpoints are read and written |
//! | `scrub.rs` | looks for damage in the files while the replica runs |
//! | `files.rs` | the replica's directory for threads other than the loop |
//! | `mailbox.rs` | the messages of other threads to the loop |
//! | `shared.rs` | the state that all threads share |
//! | `progress.rs` | the progress of the replica in atomic values |
//! | `threads.rs` | creates threads and waits for their end |
//! | `log_lines.rs` | [`LogThread`]: writes the log lines of host programs, so that no other thread waits for them |
//! | `result.rs` | [`Refused`]: why a call was refused |
//! | `health.rs` | [`PeerHealth`]: what a primary knows about the members |
//! | `stats.rs`, `histogram.rs` | [`Stats`]: the counters |
//! | `reading.rs` | the state of all replicas of the process, for [`metrics`](crate::metrics) |
//! | `testing.rs`, `tests/` | a recording state machine, and the tests |
//!
//! # One client request
//!
//! 1. [`Replica::replicate`] adds the request to the admission and wakes the loop.
//! 2. `Driver::turn` passes the waiting requests to the engine, which assigns decree and ballot.
//! 3. `Driver::perform` sends the vote to the peers. Then `LoopThreads` writes and syncs it, and the next turn tells the
//!    engine.
//! 4. The peers' answers arrive as messages of a later turn. When a majority has accepted the vote, it is chosen, and the
//!    engine passes it to the execution thread.
//! 5. The execution thread calls [`StateMachine::execute`] with the cookie of the request.
//!
//! # One incoming message
//!
//! 1. `PacketService` reads, checks and decodes the message. `Driver::turn` passes it to the engine with the other inputs
//!    of the turn.
//! 2. The engine returns effects. `Driver::perform` performs them in the order that
//!    [`Effect`](crate::engine::Effect) requires.
//! 3. An answer that depends on a new log record waits in the `Outbox` until the record is synced. Then it leaves on the
//!    connection of the message.

mod address_check;
mod admission;
mod announcement;
mod batch_delay;
mod borrowed;
mod callback_thread;
mod callbacks;
mod config;
mod copier;
mod driver;
mod execution_queue;
mod executor;
mod files;
mod handle;
mod health;
pub(crate) mod histogram;
mod hosted_loop;
mod identity;
mod journal_thread;
mod log_lines;
mod log_writing;
mod loop_threads;
mod mailbox;
mod newcomers;
mod offline_replay;
mod own_journal;
mod polling;
mod progress;
mod rate_limit;
pub(crate) mod reading;
mod reads;
mod reports;
mod resolver;
mod result;
mod scrub;
mod setup;
mod shared;
mod start;
mod start_threads;
mod state_machine;
mod stats;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod threads;
mod transfers;

pub use crate::engine::{LogFileInfo, Role, Status, StopReason};
pub use crate::net::tls::{CertificateSource, Tls, TlsError};
pub use crate::storage::SaveAnswer;
pub use admission::Grouping;
pub use config::{ByteSize, Config, ConfigBuilder, ConfigError};
pub use handle::Replica;
pub use health::PeerHealth;
pub use log_lines::{LogThread, LogWork};
pub use result::Refused;
pub use setup::{OtherMember, ReplayError, Setup, StartError};
pub use state_machine::{Cookie, CookieSink, Execution, StateMachine, StateReader, default_resolve};
pub use stats::{Span, Stats};
pub use threads::{NativeThreads, Priority, ThreadSpawner, ThreadsWithStack, end_idle_threads};
