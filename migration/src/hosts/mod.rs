//! Replicas as test programs: our own host, and the driver that runs any host as a process.

pub mod exec_log;
pub mod host;
pub mod replica;
