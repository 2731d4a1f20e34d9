//! The C ABI of the library: `include/rsl_c.h` is generated from this crate.
//!
//! | file | duty |
//! |---|---|
//! | `codes.rs` | result codes and constants |
//! | `types.rs` | the structs that cross the boundary |
//! | `guard.rs` | the macro that guards every exported function; the last error; live handles |
//! | `sized.rs` | structs with `struct_size` in and out |
//! | `convert.rs` | C values <-> values of the library |
//! | `paths.rs`, `priority.rs`, `lasting.rs` | paths; the priority of a node; texts that outlive a callback |
//! | `fatal.rs` | the one path that ends the process after a failed assertion |
//! | `callbacks.rs` | the application's table as a state machine; threads of its own |
//! | `machine.rs`, `lifecycle.rs`, `ends.rs` | a machine: its handle; its start; unload and release |
//! | `waiting.rs` | keeps two machines from waiting for each other's end |
//! | `cancel.rs` | how a callback gives up the call that it runs in |
//! | `system.rs` | stack size, uptime, forks and exit |
//! | `settings.rs` | settings by name and from the environment; a state on disk |
//! | `calls.rs`, `queries.rs` | requests and what a running machine is told; what it is asked |
//! | `members.rs` | member sets handed out |
//! | `streams.rs` | checkpoint streams |
//! | `checkpoint_tools.rs` | offline tools for checkpoint files |
//! | `replicated/` | `Replicated` over bytes, for new services: `include/rsl_replicated_c.h`, with rules of its own |
//! | `init.rs` | lets a member begin a new set |
//! | `vouch.rs` | lets a member vote although its log may be incomplete |
//! | `process.rs`, `log.rs`, `log_files.rs` | process-wide settings; log entries |
//! | `standard.rs` | lines on standard output and standard error |
//!
//! Rules that hold for every function, unless its comment says otherwise:
//! - A NULL or malformed argument gives a negative code and changes nothing. Out-parameters are written on
//!   success only.
//! - Input is borrowed for the call and copied. The arguments of a callback are valid until it returns.
//! - Every function may be called from any thread and from callbacks, and waits for no callback. Creating,
//!   initializing, replaying and destroying one machine must not overlap. No panic leaves the library: it
//!   ends the process as `rsl_fatal` does.
//! - A status is 0, a positive legacy code, or a negative code with a text; RSL_E_STATE on a machine that is
//!   not initialised.
//! - Strings are UTF-8 and end with a NUL. A backslash in a path is a separator; outside Windows a path may
//!   have any encoding.

// The Rust types have the same names as in the C header.
#![expect(non_camel_case_types, reason = "the names of the C header are the names of the types")]
// The print macros panic when the line cannot be written, which would end the application; see `standard.rs`.
#![deny(clippy::print_stdout, clippy::print_stderr)]

const _: () = assert!(size_of::<usize>() == 8, "64-bit targets only");

#[macro_use]
mod guard;

mod callbacks;
mod calls;
mod cancel;
mod checkpoint_tools;
mod codes;
mod convert;
mod domains;
mod ends;
mod fatal;
mod init;
mod lasting;
mod lifecycle;
mod log;
mod log_files;
mod machine;
mod members;
mod metrics;
mod paths;
mod priority;
mod process;
mod queries;
mod replicated;
mod settings;
mod sized;
mod standard;
mod streams;
mod system;
mod types;
mod vouch;
mod waiting;

pub use callbacks::*;
pub use calls::*;
pub use cancel::*;
pub use checkpoint_tools::*;
pub use codes::*;
pub use domains::*;
pub use ends::*;
pub use init::*;
pub use lifecycle::*;
pub use machine::rsl_machine;
pub use members::*;
pub use metrics::*;
pub use process::*;
pub use queries::*;
pub use replicated::*;
pub use settings::*;
pub use streams::*;
pub use types::*;
pub use vouch::*;
