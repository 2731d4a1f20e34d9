//! What all commands need: the sources, cargo, installed tools, and the running of steps.

pub(crate) mod cargo;
pub(crate) mod llvm;
pub(crate) mod optimised;
pub(crate) mod prerequisites;
pub(crate) mod progress;
pub(crate) mod roll;
pub(crate) mod sources;
pub(crate) mod steps;
pub(crate) mod tools;
