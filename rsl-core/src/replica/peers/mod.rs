//! Finds the addresses of the other members.

mod address_check;
mod members;
mod resolver;

pub(crate) use members::Members;
pub(crate) use resolver::{KeptResolutions, Resolver};
