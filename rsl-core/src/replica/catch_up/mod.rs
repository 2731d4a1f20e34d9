//! Transfers of votes and checkpoints between replicas, in both directions.

mod copier;
mod serving;
mod transfers;

pub(crate) use copier::{Copier, StateCopy};
pub(crate) use serving::{ServerFailure, Servers};
pub(crate) use transfers::Transfers;
