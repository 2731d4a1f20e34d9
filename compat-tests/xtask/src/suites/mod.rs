//! The tests and measurements on this system that `cargo test` does not run.

pub(crate) mod containers;
pub(crate) mod coverage;
pub(crate) mod cpp;
pub(crate) mod dotnet;
pub(crate) mod earlier;
pub(crate) mod examples;
pub(crate) mod instructions;
pub(crate) mod mutants;
pub(crate) mod readme;
pub(crate) mod sanitize;
pub(crate) mod test_programs;
pub(crate) mod upgrades;
