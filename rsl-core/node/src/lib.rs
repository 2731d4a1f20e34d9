//! The decisions of a replica, without threads, sockets or clocks. The replica, the simulator and the model
//! check run this code.
//!
//! A node has two halves, which run concurrently and share a [`NodeState`]. [`ReplicaNode`] takes a
//! [`NodeEvent`] and returns [`Action`]s, and [`Executor`] calls the application. Each folder uses only those
//! above it in this table, which `cargo xtask tidy` checks:
//!
//! | folder | job |
//! |---|---|
//! | `service_data` | what the library adds to the commands and to the state of a `Replicated` |
//! | `state_check` | whether this member's state is right |
//! | `shared` | what the two halves share, such as the queue of requests and the [`ExecutionOrder`] |
//! | [`files`] | the files of a running replica, over the `Disk` trait |
//! | [`start`] | the restart |
//! | `execution` | calls the application: decrees, notifications, saves, copies of a state on disk |
//! | [`replicated`] | the state of a `Replicated`, over bytes |
//! | `node` | the engine, and the decisions around it: identity, batching, readiness, changes of the members |
//!
//! Services depend on `rsl-core`, not on this crate.

#![forbid(unsafe_code)]
// They panic if the output is closed or the disk is full [HARD-581].
#![deny(clippy::print_stdout, clippy::print_stderr)]
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod execution;
pub mod files;
mod node;
pub mod replicated;
mod service_data;
mod shared;
pub mod start;
mod state_check;

pub use execution::{
    Attempts, CopyPosition, CopyStep, ExecutionDisk, ExecutionDriver, Executor, Host, Performed, Proof,
    Recipient, Restoring, SPARES_PRIMARY, Snapshot, SnapshotSave, WholeState, WitnessHost,
};
pub use node::membership::addresses::{HostNames, is_move, is_same_place};
pub use node::membership::review::{Change, ChangeRefused, Check, LastChange};
pub use node::{
    Action, AnyNode, Appended, Batch, CookieMaker, Environment, LegacyNode, MetadataWrite, NodeEvent,
    NodeSettings, Observation, Offer, Order, OtherCore, ReplicaNode, ServiceStatus, Sources, SpaceCheck,
    Wish, WishState, Written, check_list, could_found_second_set, edited, is_met, is_settled, named_by,
};
use rsl_core_protocol::{engine, format, types, wire};
use rsl_core_storage as storage;
pub use shared::{
    CallbackLock, Checks, Cookie, Due, Early, ExecutionOrder, Grouping, Inside, NextVote, NodeState,
    Notification, Progress, Refused, RequestQueue, ServiceState, Step, Stopwatch, Stored,
};
pub use state_check::samples_differ;

/// Whether the driver of a real replica is asked to check the invariants of the node and of the storage.
#[doc(hidden)]
pub const CHECKS_INVARIANTS: bool = cfg!(all(feature = "check-invariants", debug_assertions));
