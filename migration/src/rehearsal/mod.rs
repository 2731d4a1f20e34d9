//! The commands that put a set of hosts through faults and upgrades, and check what it does.

pub(crate) mod client;
pub(crate) mod conformance;
pub(crate) mod demo;
pub(crate) mod upgrade;
