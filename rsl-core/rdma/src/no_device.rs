//! Builds and systems without RDMA.

use std::io;
use std::net::Ipv4Addr;

use rsl_core_net::lane::Lane;

/// There is no port here.
#[derive(Debug)]
pub(crate) enum Port {}

impl Port {
    pub(crate) fn open(_ip: Ipv4Addr, _device: Option<&str>) -> io::Result<Port> {
        let text = "this build has no RDMA: it needs Linux and the feature `rdma`";
        Err(io::Error::new(io::ErrorKind::Unsupported, text))
    }

    pub(crate) fn lane(&self) -> io::Result<Box<dyn Lane>> {
        match *self {}
    }
}
