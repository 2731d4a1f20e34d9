//! The learn port: each connection carries one request and its answer, and is then closed [WIRE-31] [XFER-1].
//!
//! One thread accepts connections and reads the requests. A limited number of threads with blocking sockets
//! and timeouts answers them. A client runs on the thread that calls it.
//!
//! | file | job |
//! |---|---|
//! | `server.rs` | [`LearnServer`], its settings, and the [`LearnSource`] of its answers |
//! | `acceptor.rs` | the accept thread: limits connections, reads requests, and decides their order |
//! | `answer.rs` | answers StatusQuery, FetchVotes, FetchCheckpoint and the requests of tools |
//! | `client.rs` | [`open`] a stream, ask for a [status](status_with), or cancel |
//! | `transfer_limit.rs` | the time limit of a transfer |
//!
//! [`RecordStream`](rsl_core_protocol::format::RecordStream) reads the records of a FetchVotes answer.

mod acceptor;
mod answer;
mod client;
mod server;
mod transfer_limit;

pub(crate) use answer::is_query;
pub use client::open_through;
pub use client::{
    LearnCanceller, LearnError, LearnStream, LearnTimeouts, hangs_up_on, open, open_with, status_announced,
    status_with,
};
pub(crate) use client::{open_stream, refuse_tls_alert};
pub(crate) use server::spawn;
pub use server::{LearnServer, LearnSettings, LearnSource, Segment};

#[cfg(test)]
mod tests;
