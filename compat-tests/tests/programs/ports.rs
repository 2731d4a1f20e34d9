//! Ports for programs that get them as arguments.

#![cfg(unix)]

use std::sync::OnceLock;
use std::time::Duration;

use migration::host::ports::{PortLease, lease, lease_exactly};

/// A port whose successor is free, too; reserved as long as this process lives.
pub(crate) fn free_port() -> String {
    keep_ports_of_samples();
    let lease = lease(1).unwrap().remove(0);
    let port = lease.first().to_string();
    std::mem::forget(lease);
    port
}

/// One of the samples brings its ports with it: they are kept from all other tests as long as this process
/// lives.
fn keep_ports_of_samples() {
    static KEPT: OnceLock<[PortLease; 4]> = OnceLock::new();
    let patience = Duration::from_secs(120);
    KEPT.get_or_init(|| [23210, 23220, 23230, 23240].map(|first| lease_exactly(first, patience).unwrap()));
}
