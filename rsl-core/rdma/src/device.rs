//! The port of a network card.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use rsl_core_net::lane::Lane;
use sideway::ibverbs::address::{GidEntry, GidType};
use sideway::ibverbs::device::{DeviceInfo, DeviceList};
use sideway::ibverbs::device_context::{DeviceContext, Mtu};
use sideway::ibverbs::protection_domain::ProtectionDomain;

use crate::lane::RdmaLane;

/// An open port with one of its addresses.
#[derive(Debug)]
pub(crate) struct Port {
    pub(crate) context: Arc<DeviceContext>,
    pub(crate) domain: Arc<ProtectionDomain>,
    pub(crate) number: u8,
    /// The port's RDMA address (global identifier), and its index in the card's table of addresses.
    pub(crate) gid: Ipv6Addr,
    pub(crate) gid_index: u8,
    /// The address in an InfiniBand subnet; 0 with Ethernet.
    pub(crate) lid: u16,
    pub(crate) mtu: Mtu,
}

impl Port {
    pub(crate) fn open(ip: Ipv4Addr, device: Option<&str>) -> io::Result<Port> {
        let devices = DeviceList::new().map_err(|error| {
            io::Error::other(format!("{error}: libibverbs.so.1 is not installed, or the system has no RDMA"))
        })?;
        let mut names = Vec::new();
        for found in devices.iter() {
            let name = found.name();
            if device.is_none_or(|wanted| wanted == name) {
                let context = found.open().map_err(io::Error::other)?;
                let entries = context.query_gid_table().map_err(io::Error::other)?;
                let by_ip = entries.iter().find(|entry| is_ip(entry, ip));
                // InfiniBand has no IP addresses in the table.
                let named = device.and(entries.iter().find(|entry| entry.gid_type() == GidType::InfiniBand));
                if let Some(entry) = by_ip.or(named) {
                    return Port::with(context, entry);
                }
            }
            names.push(name);
        }
        let text = match device {
            Some(device) => {
                format!("the RDMA device {device} does not exist or does not have the address {ip}")
            }
            None => format!("no RDMA device has the address {ip}"),
        };
        let known = if names.is_empty() { "there is none".to_owned() } else { names.join(", ") };
        Err(io::Error::new(io::ErrorKind::NotFound, format!("{text}; devices: {known}")))
    }

    fn with(context: Arc<DeviceContext>, entry: &GidEntry) -> io::Result<Port> {
        let number = u8::try_from(entry.port_num()).map_err(io::Error::other)?;
        let gid_index = u8::try_from(entry.gid_index()).map_err(io::Error::other)?;
        let port = context.query_port(number).map_err(io::Error::other)?;
        let domain = context.alloc_pd().map_err(io::Error::other)?;
        let gid = Ipv6Addr::from(entry.gid());
        Ok(Port { context, domain, number, gid, gid_index, lid: port.lid(), mtu: port.active_mtu() })
    }

    pub(crate) fn lane(&self) -> io::Result<Box<dyn Lane>> {
        Ok(Box::new(RdmaLane::new(self)?))
    }
}

fn is_ip(entry: &GidEntry, ip: Ipv4Addr) -> bool {
    entry.gid_type() == GidType::RoceV2 && Ipv6Addr::from(entry.gid()) == ip.to_ipv6_mapped()
}
