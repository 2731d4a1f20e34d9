//! Builds the library, the headers and the programs in other languages, for `compat-tests` and `cargo xtask`.
//! It does not link the library.

pub mod c_header;
pub mod consent;
pub mod csharp;
pub mod golden;
pub mod guest;
pub mod header_names;
pub mod managed;
pub mod native;
/// All programs of a test run must lease their ports in the same way.
#[path = "../../../migration/src/hosts/host/ports.rs"]
pub mod ports;
pub mod sample;
pub mod services;
pub mod windows;

#[path = "../../../rsl-core/tool/src/common/error.rs"]
mod port_error;
pub use port_error::HostError;
