//! Checks of the sources and the specification, and the generated headers.

pub(crate) mod citations;
pub(crate) mod clause;
pub(crate) mod clauses;
pub(crate) mod header;
pub(crate) mod scenarios;
pub(crate) mod spec;
mod surface;
pub(crate) mod tidy;
