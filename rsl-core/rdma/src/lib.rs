//! RDMA between the replicas of a set: their packets take a reliable connection of the network card, without
//! the system's TCP. It also works over Ethernet (RoCE).
//!
//! | file | job |
//! |---|---|
//! | `device.rs` | finds the port of a network card |
//! | `lane.rs` | a stream of bytes over a queue pair, with flow control |
//! | `queue_pair.rs` | the queue pair with its completions |
//! | `buffers.rs` | memory that the network card reads and writes |
//! | `removal.rs` | destroys the objects of a device that may have been removed |
//!
//! It works on Linux, in builds with the feature `verbs`. Elsewhere [`Rdma::open`] fails with an error that
//! says so.

#[cfg(all(target_os = "linux", feature = "verbs"))]
mod buffers;
#[cfg(all(target_os = "linux", feature = "verbs"))]
mod device;
#[cfg(all(target_os = "linux", feature = "verbs"))]
mod lane;
#[cfg(all(target_os = "linux", feature = "verbs"))]
mod queue_pair;
#[cfg(all(target_os = "linux", feature = "verbs"))]
mod removal;

#[cfg(not(all(target_os = "linux", feature = "verbs")))]
#[path = "no_device.rs"]
mod device;

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use rsl_core::replica::Setup;
use rsl_core_net::lane::{Lane, Lanes};

use device::Port;

/// Opens the network card that the setting `rdma` names, if it is set, and gives its lanes to the setup.
///
/// # Errors
/// Like [`Rdma::open`].
pub fn apply(setup: Setup) -> io::Result<Setup> {
    let setup = setup.read_environment();
    let Some((ip, device, trusted)) = setup.wanted_rdma() else { return Ok(setup) };
    let port = Port::open(ip, (!device.eq_ignore_ascii_case("auto")).then_some(device))?;
    Ok(setup.lanes(Arc::new(Rdma { port, trusted })))
}

/// RDMA lanes through one port of a network card. Give it to `Setup::lanes`.
#[derive(Debug)]
pub struct Rdma {
    port: Port,
    trusted: bool,
}

impl Rdma {
    /// Opens the port of a network card that has the address `ip`, which should be the address of the
    /// replica. `device` is the name of the card if several have it, or if its ports have no IP addresses
    /// (InfiniBand).
    ///
    /// # Errors
    /// When no such port exists, or this build or this system has no RDMA.
    pub fn open(ip: Ipv4Addr, device: Option<&str>) -> io::Result<Rdma> {
        Ok(Rdma { port: Port::open(ip, device)?, trusted: false })
    }

    /// Lets lanes carry what TLS encrypts otherwise. RDMA itself encrypts nothing, so everybody with access
    /// to the network between the cards could read and change it. Default: replicas with TLS use no lanes.
    #[must_use]
    pub fn trust_network(mut self, yes: bool) -> Rdma {
        self.trusted = yes;
        self
    }
}

impl Lanes for Rdma {
    fn open(&self) -> io::Result<Box<dyn Lane>> {
        self.port.lane()
    }

    fn is_trusted(&self) -> bool {
        self.trusted
    }
}
