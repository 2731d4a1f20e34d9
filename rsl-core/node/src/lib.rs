//! The decisions of a replica, without threads, sockets or clocks. The replica, the simulator and the model check run this code.
//!
//! A node has two halves, which run concurrently and share a [`NodeState`]:
//!
//! | part | job |
//! |---|---|
//! | [`ReplicaNode`] | takes a [`NodeEvent`], returns [`Action`]s: engine, identity, outbox, metadata, batching, version 7, readiness |
//! | [`ExecutionOrder`], [`Executor`] | call the application: decrees, notifications, saves, copies of a state on disk |
//! | [`Change`] | asks the members that a change names |
//! | [`Batch`] | the records of a turn, and the small files that are written with them |
//! | [`start`], [`files`] | the restart, and the files of a running replica, over the `Disk` trait |
//! | [`replicated`] | the state of a `Replicated`, over bytes |
//!
//! Services depend on `rsl-core`, not on this crate.

#![forbid(unsafe_code)]
#![deny(clippy::print_stdout, clippy::print_stderr)] // They panic if the output is closed or the disk is full [HARD-581].
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod addresses;
mod batch;
mod execution;
pub mod files;
mod node;
pub mod replicated;
mod shared;
pub mod start;

pub use addresses::{HostNames, is_move, is_same_place};
pub use batch::{Appended, Batch, SpaceCheck, Written};
pub use execution::{
    Attempts, CopyPosition, CopyStep, Due, ExecutionDisk, ExecutionDriver, ExecutionOrder, Executor, Host,
    NextVote, Notification, Performed, Proof, Recipient, Restoring, SPARES_PRIMARY, Snapshot, SnapshotSave,
    Step, WholeState,
};
pub use node::membership::review::{Change, ChangeRefused, Check, LastChange};
pub use node::{
    Action, AnyNode, CookieMaker, Environment, LegacyNode, MetadataWrite, NodeEvent, NodeSettings,
    Observation, Offer, Order, OtherCore, ReplicaNode, ServiceStatus, Sources, Wish, WishState, check_list,
    could_found_second_set, edited, is_met, named_by,
};
use rsl_core_protocol::{engine, format, types, wire};
use rsl_core_storage as storage;
pub use shared::{
    CLOCK_TOLERANCE, CallbackLock, Checks, Cookie, Grouping, Inside, NodeState, Progress, Refused,
    RequestQueue, ServiceState, Stopwatch, Stored, samples_differ,
};
#[doc(hidden)] // The names in release 1.1.0.
pub use {node::MetadataWrite as Mark, shared::RequestQueue as Admission};
