//! Sockets: the packet service that connects replicas, and the learn port.
//!
//! | file | job |
//! |---|---|
//! | `service.rs` | [`PacketService`]: one poll loop for the listener and all packet connections |
//! | `waiting.rs` | when it has work: events, wake-ups, timers |
//! | `poller.rs`, `listener.rs` | wait for sockets and accept connections, also for the learn port |
//! | `sending.rs` | puts messages into the queues of their connections |
//! | `inbound.rs` | connections that peers opened: accepting, reading and limiting them |
//! | `outbound.rs` | connections to peers: connecting, writing, timeouts, reconnecting |
//! | `connection.rs` | a packet connection, with or without TLS |
//! | `connection_limits.rs` | the limits for connections of non-members, and the report about closed ones |
//! | `local_users.rs` | refuses the other users of the machine |
//! | `deliver.rs` | turns payloads into events |
//! | `queue.rs` | outgoing packets |
//! | `peer.rs`, `peers.rs` | health and outstanding packets of a peer |
//! | [`hosts`] | hosts with several addresses, and members that call from other addresses |
//! | `socket.rs` | creates listeners and outbound sockets with their options |
//! | `settings.rs`, `stats.rs` | settings and counters of the packet service |
//! | [`admin`] | the requests of operators' tools, and their local socket or named pipe |
//! | [`lane`] | a faster second path, such as RDMA |
//! | `trunk` | one connection for the lanes of many replicas between two processes |
//! | [`tls`], `tls_peers.rs` | TLS, and what happens to refused peers |
//! | [`learn`] | server and clients of the learn port |
//!
//! The packet service belongs to one thread. It gets the time as an argument, and blocks only in
//! [`PacketService::wait`].

#![forbid(unsafe_code)]
// They panic if the output is closed or the disk is full [HARD-581].
#![deny(clippy::print_stdout, clippy::print_stderr)]

pub mod admin;
mod connection;
mod connection_limits;
mod deliver;
pub mod hosts;
mod inbound;
pub mod lane;
pub mod learn;
mod listener;
mod local_users;
mod outbound;
mod peer;
mod peers;
mod poller;
mod queue;
mod renewal;
mod sending;
mod service;
mod settings;
mod socket;
mod stats;
#[cfg_attr(not(feature = "tls"), path = "tls/absent.rs")]
pub mod tls;
mod tls_peers;
pub mod trunk;
mod waiting;

use rsl_core_protocol::{engine, types, wire};
use rsl_core_system::{descriptors, limits, threads};

pub use deliver::NetEvent;
pub use listener::canonical;
pub use local_users::write_spare_secret;
pub use peer::PeerHealth;
pub use poller::Waker;
pub use rsl_core_system::sockets::before_read;
pub use service::PacketService;
pub use settings::NetSettings;
pub use socket::BindRetry;
pub use stats::NetStats;

#[cfg(test)]
pub(crate) mod tests;
