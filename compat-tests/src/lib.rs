//! Helpers shared by the tests of this package and of `migration`.

pub mod damage;
pub mod probes;
pub mod restart;
pub mod synthetic;

pub use compat_support::{
    c_header, csharp, golden, header_names, managed, native, sample, services, windows,
};
