//! Keeps the state of a service identical on several machines, through crashes: multi-Paxos with its own log,
//! network and TLS.
//!
//! A service implements [`Application`](replicated::Application), and runs one
//! [`Replicated`](replicated::Replicated) on each machine. A write is answered when it is on the disks of a
//! majority. A read at any member sees every write that was answered before.
//!
//! ```
//! use std::io::{self, Read, Write};
//! use std::time::Duration;
//!
//! use rsl_core::replicated::{Application, Member, Replicated, Settings};
//!
//! #[derive(Default)]
//! struct Sum(u64);
//!
//! impl Application for Sum {
//!     type Command = u64;
//!     type Answer = u64;
//!
//!     fn apply(&mut self, more: u64) -> u64 {
//!         self.0 += more;
//!         self.0
//!     }
//!
//!     fn save(&self, file: &mut dyn Write) -> io::Result<()> {
//!         write!(file, "{}", self.0)
//!     }
//!
//!     fn load(&mut self, file: &mut dyn Read) -> io::Result<()> {
//!         self.0 = io::read_to_string(file)?.parse().map_err(io::Error::other)?;
//!         Ok(())
//!     }
//! }
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let temporary = tempfile::tempdir()?;
//! # let directory = temporary.path();
//! # let [low, high, ..] = std::process::id().to_le_bytes();
//! # let ip = std::net::Ipv4Addr::new(127, 1 + high % 63, low, 254);
//! # let is_free = |port: &u16| [*port, port + 1].iter().all(|at| std::net::TcpListener::bind((ip, *at)).is_ok());
//! # let address = &format!("{ip}:{}", (9000..10_000).find(is_free).unwrap());
//! // A real set has three or five members, with addresses such as "10.0.0.1:4000".
//! let members = [Member::new("1", address)?];
//! // An operator does this once, with `rsl init`. It must never be part of a start.
//! rsl_core::replicated::init_directory(directory.join("1"))?;
//! let settings = Settings::new(directory, "1", &members)?;
//! # #[cfg(not(target_os = "linux"))]
//! # let settings = settings.setup(|setup| setup.trust_network(true));
//! let sum = Replicated::start(settings, Sum::default).await?;
//! assert_eq!(sum.write_anywhere(&5, Duration::from_secs(60)).await?, 5);
//! assert_eq!(sum.read(|sum| sum.0).await?, 5);
//! sum.shutdown().await;
//! # Ok(()) }
//! ```
//!
//! The library also reads and writes the messages and files of Azure's Replicated State Library (RSL), and
//! can replace it in a running set.
//!
//! | module | for | feature |
//! |---|---|---|
//! | [`replicated`] | a new service: an application with async writes and consistent reads | `replicated` |
//! | [`testing`] | a whole set of such an application inside one test | `testing` |
//! | [`replica`] | a service with callbacks, as in legacy RSL | `replica` |
//! | [`settings`] | all settings, also by name | `replica` |
//! | [`runtime`] | the threads and the journal that replicas share | `replica` |
//! | [`metrics`] | figures and health for Prometheus | `replica`; its server needs `metrics-server` |
//! | [`log`] | a diagnostic log that cannot stop a member | `log` |
//! | [`types`] | decrees, member ids, member sets | |
//!
//! The features `tls` and `pkcs12` add TLS between the members, and its keys from PKCS#12 files. All these
//! are on by default. The feature `standard` names the same set.
//! `sim` adds the simulator and the model of the legacy library.
//!
//! In the repository, `docs/RUST.md` explains how to take a service to production. `[PROTO-66]` at the
//! end of a sentence cites a clause of `docs/spec`.

#![forbid(unsafe_code)]
// They panic if the output is closed or the disk is full [HARD-581].
#![deny(clippy::print_stdout, clippy::print_stderr)]

#[cfg(feature = "log")]
pub mod log;
#[cfg(feature = "replica")]
pub mod metrics;
#[cfg(feature = "replica")]
pub mod replica;
#[cfg(feature = "replicated")]
pub mod replicated;
#[cfg(feature = "replica")]
pub mod runtime;
#[cfg(feature = "replica")]
pub mod settings;
#[cfg(feature = "testing")]
pub mod testing;

#[cfg(feature = "replica")]
use rsl_core_net as net;
#[cfg(feature = "replica")]
use rsl_core_node as node;
#[cfg(feature = "replica")]
use rsl_core_protocol::{engine, format, wire};
#[doc(inline)]
pub use rsl_core_protocol::{types, wire::checksum};
#[cfg(feature = "replica")]
use rsl_core_storage as storage;
#[cfg(feature = "replica")]
use rsl_core_system::{limits, threads};
#[cfg(feature = "sim")]
pub use {legacy_model, rsl_sim as sim};

/// The version of the library with the commit that it was built from, such as `2.0.0 (commit 0123abcd)`. In a
/// debug build of a checkout, and without git, the commit is `unknown`.
pub const RELEASE: &str = concat!(env!("CARGO_PKG_VERSION"), " (commit ", env!("BUILT_COMMIT"), ")");

/// True only in this project's own tests, whose replicas check their invariants after every turn.
#[cfg(feature = "replica")]
const CHECKS_INVARIANTS: bool = cfg!(test) || node::CHECKS_INVARIANTS;

/// The example in the README of the repository.
#[cfg(doctest)]
#[doc = include_str!("../../README.md")]
struct Readme;
