//! Replicated State Library: keeps the state of a service identical on several machines, through crashes. It is multi-Paxos
//! with the wire and file formats of legacy RSL.
//!
//! | module | for | feature |
//! |---|---|---|
//! | [`replicated`] | a new service: an application with async writes and consistent reads | `replicated` |
//! | [`testing`] | a whole set of such an application inside one test | `testing` |
//! | [`replica`] | a service with callbacks, as in legacy RSL | `replica` |
//! | [`settings`] | all settings, also by name | `replica` |
//! | [`runtime`] | the threads and the journal that replicas share | `replica` |
//! | [`metrics`] | figures and health for Prometheus | `replica`; its server needs `metrics-server` |
//! | [`types`] | decrees, member ids, member sets | |
//!
//! The features `tls` and `pkcs12` add TLS between the members, and its keys from PKCS#12 files. All these are on by default.
//! `sim` adds the simulator and the model of the legacy library.
//!
//! `docs/ARCHITECTURE.md` describes the crates below this one. `[PROTO-66]` at the end of a sentence cites a clause of
//! `docs/spec`.

#![forbid(unsafe_code)]
#![deny(clippy::print_stdout, clippy::print_stderr)] // They panic if the output is closed or the disk is full [HARD-581].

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

#[doc(inline)]
pub use rsl_core_protocol::{types, wire::checksum};
#[cfg(feature = "replica")]
use rsl_core_system::{limits, threads};
// The internals, for tools and for programs that were written against earlier releases.
#[cfg(feature = "replica")]
#[doc(hidden)]
pub use rsl_core_net as net;
#[doc(hidden)]
pub use rsl_core_protocol::{engine, format, wire};
#[doc(hidden)]
pub use rsl_core_storage as storage;
#[cfg(feature = "sim")]
pub use {legacy_model, rsl_sim as sim};
