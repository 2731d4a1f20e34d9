//! A running replica: one thread drives the engine and the network in a loop, and other threads call the
//! application. One iteration of the loop is called a turn.
//!
//! This module moves bytes, time and callbacks. All decisions belong to the [node](crate::node), which the
//! simulator runs too.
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
//! # Folders
//!
//! Each folder uses only the folders above it; `cargo xtask tidy` checks that. The first line of a file names
//! its job.
//!
//! | folder | job |
//! |---|---|
//! | `shared/` | what all threads share: queues, counters, the mailbox of the loop |
//! | `api/` | [`Replica`], which the application calls, and [`StateMachine`], which it implements |
//! | `files/` | writes backups, runs the attempts to copy a state, and paces checkpoints |
//! | `admin/` | answers the requests of operators' tools |
//! | `peers/` | finds the addresses of the other members |
//! | `commit/` | makes the records of a turn durable |
//! | `catch_up/` | fetches and serves votes and checkpoints |
//! | `apply/` | the execution thread and the callback thread |
//! | `driver/` | the loop: passes events to the node and performs its actions |
//! | `start/` | restores the state, opens the ports and starts the threads |
//!
//! # One client request
//!
//! 1. [`Replica::replicate`] adds the request to the request queue and wakes the loop.
//! 2. `ReplicaNode::turn` passes the waiting requests to the engine, which assigns decree and ballot.
//! 3. `Driver::perform` sends the vote to the peers. Then `Log::submit` has it made durable, and the next
//!    turn tells the engine.
//! 4. The peers' answers arrive as messages of a later turn. When a majority has accepted the vote, it is
//!    chosen, and the engine passes it to the execution thread.
//! 5. The execution thread calls [`StateMachine::execute`] with the cookie of the request.
//!
//! # One incoming message
//!
//! 1. `PacketService` reads, checks and decodes the message. `ReplicaNode::turn` passes it to the engine with
//!    the other inputs of the turn.
//! 2. The node returns [actions](crate::node::Action), and `Driver::perform` performs them in order.
//! 3. An answer that depends on a new log record waits in the `Outbox` until the record is synced. Then it
//!    leaves on the connection of the message.

mod admin;
mod api;
mod apply;
mod catch_up;
mod commit;
mod driver;
mod files;
mod peers;
pub(crate) mod shared;
mod start;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

pub use crate::engine::{Absence, LogFileInfo, Role, Status, StopReason};
pub use crate::net::lane::Lanes;
#[cfg(feature = "tls")]
pub use crate::net::tls::{CertificateSource, Thumbprint, ThumbprintError, Tls, TlsError};
pub use crate::runtime::{
    LogThread, LogWork, NativeThreads, Priority, ThreadSpawner, ThreadsWithStack, end_idle_threads,
};
pub use crate::settings::{ByteSize, Config, ConfigBuilder, ConfigError, FinishUpgrades, Setup};
pub use crate::storage::{
    DirectoryError, Disk, LockError, RestoreError, RestoreReason, SaveAnswer, SaveReplayError, StoredPosition,
};
#[cfg(feature = "replicated")]
pub(crate) use api::ReplicaHost;
pub(crate) use api::timer;
pub use api::{
    ChangeRefused, Check, CookieSink, Execution, Replica, Snapshot, StateMachine, StateReader,
    default_resolve,
};
pub use files::{
    BackupError, InitError, init_directory, restore_directory, restore_with_token, write_backup,
};
#[doc(hidden)]
pub use files::{
    Copying, NewDirectories, PrivateDisk, check_backup_path, find_restore_point, make_archive_private,
    make_private, receive_state, restore_to_point, write_state_backup, write_unchecked_backup,
};
pub use shared::{Cookie, Grouping, PeerHealth, Refused, Span, Stats};
pub use start::{OtherMember, ReplayError, StartError};
#[doc(hidden)]
pub use {crate::net::write_spare_secret, rsl_core_system::owners::own_user};
