//! Tests of combined parts of a replica, and of whole replicas.

mod answers;
mod contract;
mod exclusion;
mod execution;
mod failing_application;
mod failing_log;
mod identity;
mod lifecycle;
#[cfg(feature = "replicated")]
mod metrics;
mod replay;
mod scrub;
mod shared_threads;
mod spare_source;
mod start;
mod three;
mod tls;
mod trunks;
