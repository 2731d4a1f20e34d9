//! Tests of the engine against the clauses of the specification: single engines, and several of them on a
//! simulated network.

mod acceptor;
mod checkpoint_orders;
mod checkpoints;
mod cluster;
mod contract;
mod distances;
mod elections;
mod first_decree;
mod founding;
mod harness;
mod leadership;
mod learner;
mod limits;
mod linked_learning;
mod logging;
mod membership;
mod misreports;
mod new_service;
mod operations;
mod progress;
mod proposer;
mod ranks;
mod reads;
mod returning;
mod rules;
mod sources;
mod window;
