//! Helpers shared by the golden-data tests and by xtask.

pub mod c_header;
mod consent;
pub mod csharp;
pub mod damage;
pub mod golden;
pub mod header_names;
pub mod managed;
pub mod native;
pub mod probes;
pub mod restart;
pub mod sample;
pub mod services;
pub mod synthetic;
pub mod windows;
pub mod xtask;
