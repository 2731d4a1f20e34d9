//! The process driver: starts, watches, restarts and kills replica hosts.
//!
//! A host is any program that follows the host contract: ours in Rust, C++ or C#, or a legacy one.
//! A [`Template`] gives its command line, and it listens on leased loopback [`ports`]. A [`Host`]
//! runs it, and [`Control`] sends it commands. A [`Cluster`] is a set of hosts, and a [`Network`]
//! injects faults between them.

mod cluster;
mod contract;
mod control;
mod named;
mod network;
pub mod ports;
pub mod private;
mod process;
mod proxy;
mod stream;
mod template;

pub use cluster::{Cluster, office};
pub(crate) use contract::Dialect;
pub use control::Control;
pub use named::NAMES;
pub use network::{Link, Network, Traffic};
pub use process::{Host, HostSettings, Watch};
pub use rsl_tool::common::error::HostError;
pub use rsl_tool::common::member::{Member, MemberList};
pub use template::Template;
