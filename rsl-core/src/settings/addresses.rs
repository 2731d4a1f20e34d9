//! The settings that say where a replica listens: for the other members, and for operators.

use std::ffi::OsStr;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use super::forms::Address;
use super::value::{Value, ValueError, refuse_quotes};
use super::{Config, Setup};
use crate::types::{MemberId, Node};

/// The IP address of `node`, if it is known without a look-up.
fn listed_ip(node: &Node) -> Option<IpAddr> {
    if !node.ip.is_unspecified() {
        return Some(node.ip.into());
    }
    if is_localhost(node) {
        return Some(Ipv4Addr::LOCALHOST.into());
    }
    str::from_utf8(node.host()).ok()?.parse().ok()
}

fn is_localhost(node: &Node) -> bool {
    node.host().eq_ignore_ascii_case(b"localhost")
}

/// Where a replica listens. Port 0 stands for the port in the member's address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd)]
pub(crate) struct Listen(SocketAddr);

impl Value for Listen {
    const FORM: &str = "an address, such as 10.0.0.1, :: or [::1]:4000";

    fn parse(text: &str) -> Result<Option<Listen>, ValueError> {
        if let Ok(address) = text.parse::<SocketAddr>() {
            return Ok(Some(Listen(address)));
        }
        let without_brackets =
            text.strip_prefix('[').and_then(|inner| inner.strip_suffix(']')).unwrap_or(text);
        if let Ok(ip) = without_brackets.parse::<IpAddr>() {
            return Ok(Some(Listen(SocketAddr::new(ip, 0))));
        }

        // What remains is the form of a member's address, such as `localhost:4000`. The port is optional.
        let address: Address =
            text.parse().or_else(|_| format!("{text}:0").parse()).map_err(|_| ValueError::Form)?;
        let ip = address.known_ip().ok_or(ValueError::Form)?;
        if address.learn_port.is_some() {
            return Err(ValueError::Form);
        }
        Ok(Some(Listen(SocketAddr::new(ip, address.port))))
    }
}

/// How operators reach a replica.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd)]
pub(crate) enum Admin {
    /// Like `Socket`, if that socket can be opened. Holders of the set's secret are operators too.
    Auto,
    /// Operators connect through a local socket in the data directory.
    Socket,
    SocketAt(PathBuf),
    Tls,
}

impl Value for Admin {
    const FORM: &str = "auto, socket, tls, or the path of a socket, with a slash";
    const ALONE: Option<&str> = Some("socket");

    fn parse(text: &str) -> Result<Option<Admin>, ValueError> {
        refuse_quotes(text)?;
        match text.to_lowercase().as_str() {
            "auto" => Ok(Some(Admin::Auto)),
            "socket" => Ok(Some(Admin::Socket)),
            "tls" => Ok(Some(Admin::Tls)),
            _ if text.contains(std::path::is_separator) => Ok(Some(Admin::SocketAt(text.into()))),
            _ => Err(ValueError::Form),
        }
    }

    fn read(text: &OsStr) -> Result<Option<Admin>, ValueError> {
        match text.to_str() {
            Some(text) => Admin::parse(text.trim()),
            // Only a path can be other than Unicode.
            None => Ok(PathBuf::read(text)?.map(Admin::SocketAt)),
        }
    }
}

impl Setup {
    /// The address to listen on and to bind outgoing connections to. Unspecified means all
    /// addresses [WIRE-2] [WIRE-3].
    pub(crate) fn local_ip(&self) -> IpAddr {
        self.config.local_ip(&self.node)
    }

    /// Returns the listening addresses of the packet port and the learn port. If the setting `listen`
    /// overrides the packet port, the learn port is shifted by the same offset.
    pub(crate) fn listeners(&self) -> [SocketAddr; 2] {
        let shift = match self.config.listen {
            Some(Listen(address)) if address.port() != 0 => address.port().wrapping_sub(self.node.rsl_port),
            Some(_) | None => 0,
        };
        let ports = [self.node.rsl_port, self.node.effective_learn_port()];
        ports.map(|port| SocketAddr::new(self.local_ip(), port.wrapping_add(shift)))
    }

    /// Whether other machines may reach the address that the replica listens on.
    pub(crate) fn binds_beyond_loopback(&self) -> bool {
        !self.local_ip().is_loopback()
    }

    /// Whether nothing but loopback protects a new service, whose ports are then only for its own user
    /// [DEC-31].
    pub(crate) fn refuses_other_users(&self) -> bool {
        self.config.is_new_service && !self.config.trust_network && !self.tls.is_enabled()
    }

    /// Returns true if the replica listens on all addresses by default, rather than because of a setting, and
    /// TLS is off.
    pub(crate) fn is_exposed(&self) -> bool {
        let is_chosen =
            self.config.listen.is_some() || self.config.listen_on_all || self.config.trust_network;
        self.local_ip().is_unspecified() && !is_chosen && !self.tls.is_enabled()
    }
}

impl Config {
    /// The address that the replica of `node` listens on.
    pub(crate) fn local_ip(&self, node: &Node) -> IpAddr {
        if let Some(Listen(address)) = self.listen {
            return address.ip().to_canonical();
        }
        if self.listen_on_all {
            return Ipv4Addr::UNSPECIFIED.into();
        }
        if !node.ip.is_unspecified() {
            return node.ip.into();
        }

        // The legacy library listens on all addresses if a member has only a host name.
        match listed_ip(node) {
            Some(ip) if ip.is_ipv6() || (ip.is_loopback() && self.is_new_service) => ip.to_canonical(),
            Some(ip) if is_localhost(node) && !self.legacy_main_thread => ip,
            Some(_) | None => Ipv4Addr::UNSPECIFIED.into(),
        }
    }
}

impl Value for MemberId {
    const FORM: &str = "the id of a member";
    // Only `off` means "not set", because `no` is a plausible member id.
    const UNSET: &[&str] = &["off"];

    fn parse(text: &str) -> Result<Option<MemberId>, ValueError> {
        refuse_quotes(text)?;
        text.parse().map(Some).map_err(|_| ValueError::Form)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::Config;
    use crate::types::{MemberSet, Node, ProtocolVersion};

    #[test]
    fn a_replica_listens_where_its_name_or_the_setting_says() {
        let listens = |ip: [u8; 4], host: &'static str, listen: &str| {
            let id = MemberId::from_number(1);
            let node = Node {
                id,
                ip: ip.into(),
                rsl_port: 4000,
                learn_port: 4005,
                app_port: 0,
                host_name: host.into(),
            };
            let setup = Setup::new(Config::builder("d").build().unwrap(), ProtocolVersion::V6, node);
            let setup = setup.set("listen", listen).unwrap();
            let [packets, learn] = setup.listeners();
            format!("{packets} {}{}", learn.port(), if setup.is_exposed() { " exposed" } else { "" })
        };
        assert_eq!(listens([10, 0, 0, 1], "localhost", ""), "10.0.0.1:4000 4005");
        assert_eq!(listens([0; 4], "LocalHost", ""), "127.0.0.1:4000 4005");
        assert_eq!(listens([0; 4], "a.example", ""), "0.0.0.0:4000 4005 exposed");
        assert_eq!(listens([0; 4], "fd00::1#non-voting", ""), "[fd00::1]:4000 4005");
        assert_eq!(listens([0; 4], "::ffff:10.0.0.1", ""), "10.0.0.1:4000 4005");
        assert_eq!(listens([0; 4], "a.example", "::ffff:10.0.0.1"), "10.0.0.1:4000 4005");
        assert_eq!(listens([0; 4], "a.example", "[fd00::1%2]:4000"), "[fd00::1]:4000 4005");
        assert_eq!(listens([0; 4], "a.example", "[::]"), "[::]:4000 4005");
        assert_eq!(listens([10, 0, 0, 1], "", " 0.0.0.0:5000 "), "0.0.0.0:5000 5005");
        assert_eq!(listens([10, 0, 0, 1], "", "LocalHost:5000"), "127.0.0.1:5000 5005");
        assert_eq!(listens([10, 0, 0, 1], "", "::1"), "[::1]:4000 4005");
        assert_eq!(listens([10, 0, 0, 1], "", "[127.0.0.1]"), "127.0.0.1:4000 4005");
        assert_eq!(listens([10, 0, 0, 1], "", "localhost"), "127.0.0.1:4000 4005");
        assert_eq!(listens([10, 0, 0, 1], "", "Off"), "10.0.0.1:4000 4005");
    }

    fn node(address: &str) -> Node {
        address.parse::<Address>().unwrap().node(MemberId::from_number(1))
    }

    fn ported(address: &str) -> Setup {
        Setup::new(Config::builder("d").build().unwrap(), ProtocolVersion::V6, node(address))
    }

    #[test]
    fn of_names_only_localhost_is_loopback() {
        for near in [
            "127.0.0.1:1",
            "127.8.0.1:1/a.example",
            "LocalHost:1/#non-voting",
            "[::1]:1",
            "[::ffff:127.0.0.1]:1",
            "0.0.0.0:1/127.0.0.2",
        ] {
            assert!(!node(near).is_beyond_loopback(), "{near}");
            let setup = ported(near).legacy_main_thread(true).with_new_service_defaults();
            assert!(!setup.binds_beyond_loopback(), "{near}");
        }
        for far in ["10.0.0.1:1/localhost", "localhost.example:1", "127.1:1", "[fd00::1]:1", "0.0.0.0:1"] {
            assert!(node(far).is_beyond_loopback() && ported(far).binds_beyond_loopback(), "{far}");
        }
    }

    #[test]
    fn only_the_bound_address_counts_as_beyond_loopback() {
        let near = || ported("localhost:1");
        let nodes = vec![node("localhost:1"), node("10.0.0.1:1")];
        let with_far_peer = near().members(MemberSet { nodes, ..MemberSet::default() });
        let behind_proxy = ported("10.0.0.1:1").set("listen", "127.0.0.1").unwrap();
        for setup in [with_far_peer, behind_proxy] {
            assert!(!setup.binds_beyond_loopback());
        }
        let as_legacy = near().legacy_main_thread(true).with_fast_defaults();
        for setup in [near().listen_on_all(true), near().set("listen", "::").unwrap(), as_legacy] {
            assert!(setup.binds_beyond_loopback());
        }
    }
}
