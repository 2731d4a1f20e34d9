//! What `cargo xtask guest` has the program `in_guest` do in a virtual machine.

use std::ffi::OsString;
use std::path::PathBuf;

/// The part of a machine.
#[derive(Debug, clap::Parser)]
pub enum Role {
    /// Three replicas with journals in persistent memory, and load until the power fails.
    Memory {
        /// The program of the replicas.
        rsl: PathBuf,
        /// The requests that were acknowledged before.
        least: u64,
    },
    /// One of three replicas, or the two others, with RDMA.
    Rdma {
        /// The program of the replicas.
        rsl: PathBuf,
        /// The place in the network.
        number: u8,
    },
    /// Two replicas with RDMA, whose card is removed.
    Removal {
        /// The program of the replicas.
        rsl: PathBuf,
    },
}

impl Role {
    /// The role as arguments.
    #[must_use]
    pub fn arguments(&self) -> Vec<OsString> {
        match self {
            Role::Memory { rsl, least } => vec!["memory".into(), rsl.into(), least.to_string().into()],
            Role::Rdma { rsl, number } => vec!["rdma".into(), rsl.into(), number.to_string().into()],
            Role::Removal { rsl } => vec!["removal".into(), rsl.into()],
        }
    }
}
