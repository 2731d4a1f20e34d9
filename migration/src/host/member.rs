//! A replica set member in the hosts' command-line syntax: `id@ip:port[:learnport][/hostname]`.

use std::fmt;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddrV4};
use std::str::FromStr;

use rsl_core::types::{NON_VOTING, Node};

use super::HostError;
use crate::text_input;

const FORM: &str = "expected id@ip:port[:learnport][/hostname]";

/// A member of the set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The replica's id.
    pub id: String,
    /// The address on which it receives packets.
    pub address: SocketAddrV4,
    /// Its learn port; the packet port + 1 when absent.
    pub learn_port: Option<u16>,
    /// Its host name, resolved when the ip is 0.
    pub host_name: Option<String>,
}

impl Member {
    /// A member on loopback whose learn port follows its packet port.
    pub fn on_loopback(id: impl Into<String>, port: u16) -> Self {
        let address = SocketAddrV4::new(Ipv4Addr::LOCALHOST, port);
        Self { id: id.into(), address, learn_port: Some(port + 1), host_name: None }
    }

    /// The address of the learn port.
    pub fn learn_address(&self) -> SocketAddrV4 {
        let port = self.learn_port.filter(|port| *port != 0).unwrap_or(self.address.port().wrapping_add(1));
        SocketAddrV4::new(*self.address.ip(), port)
    }

    /// Its entry in a member set.
    pub fn node(&self) -> Result<Node, String> {
        Ok(Node {
            id: self.id.parse().map_err(|error| format!("{}: {error}", self.id))?,
            ip: *self.address.ip(),
            rsl_port: self.address.port(),
            learn_port: self.learn_port.unwrap_or(0),
            app_port: 0,
            host_name: self.host_name.clone().unwrap_or_default().into(),
        })
    }

    /// Parses a comma-separated list. Tolerates extra spaces, quotes and other common separators.
    pub fn parse_list(text: &str) -> Result<Vec<Self>, HostError> {
        let wrong = |why| HostError::Member { text: text.to_owned(), why };
        let items = text_input::list_items(text, &['@', ':', '/']).map_err(wrong)?;
        if items.is_empty() {
            return Err(wrong(FORM.to_owned()));
        }
        items.iter().map(|item| item.parse()).collect()
    }

    /// Formats a list for `--members`.
    pub fn list(members: &[Self]) -> String {
        members.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
    }
}

/// A list of members in one argument.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberList(pub Vec<Member>);

impl FromStr for MemberList {
    type Err = HostError;

    fn from_str(text: &str) -> Result<Self, HostError> {
        Member::parse_list(text).map(MemberList)
    }
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.id, self.address)?;
        if let Some(port) = self.learn_port {
            write!(f, ":{port}")?;
        }
        if let Some(name) = &self.host_name {
            write!(f, "/{name}")?;
        }
        Ok(())
    }
}

impl FromStr for Member {
    type Err = HostError;

    fn from_str(text: &str) -> Result<Self, HostError> {
        let wrong = |why: &str| HostError::Member { text: text.to_owned(), why: why.to_owned() };
        // Reject look-alike and invisible characters, which would go unnoticed in an id or a host
        // name.
        if let Some(why) = text_input::explain(text) {
            return Err(wrong(&why));
        }
        let (id, rest) = text.split_once('@').ok_or_else(|| wrong("no `@`"))?;
        let (addresses, host_name) = match rest.split_once('/') {
            Some((addresses, name)) => (addresses, Some(name.to_owned())),
            None => (rest, None),
        };
        // The formats have no field for an IPv6 address, so it stands in the place of the host name.
        let ipv6 = addresses.strip_prefix('[').and_then(|rest| rest.split_once(']'));
        let (addresses, host_name) = match (ipv6, host_name) {
            (None, name) => (addresses.to_owned(), name),
            (Some(_), Some(name)) if name != NON_VOTING => {
                return Err(wrong("an IPv6 address takes no host name"));
            }
            (Some((ip, ports)), mark) => {
                let ip: Ipv6Addr = ip.parse().map_err(|_| wrong("no IPv6 address"))?;
                (format!("0.0.0.0{ports}"), Some(format!("{ip}{}", mark.unwrap_or_default())))
            }
        };
        let mut parts = addresses.split(':');
        let ip = parts.next().and_then(|ip| ip.parse().ok()).ok_or_else(|| wrong("no IPv4 address"))?;
        let port = parts.next().and_then(|port| port.parse().ok()).ok_or_else(|| wrong("no port"))?;
        let learn_port = match parts.next() {
            Some(port) => Some(port.parse().map_err(|_| wrong("bad learn port"))?),
            None => None,
        };
        if id.is_empty() || parts.next().is_some() {
            return Err(wrong(FORM));
        }
        Ok(Self { id: id.to_owned(), address: SocketAddrV4::new(ip, port), learn_port, host_name })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_round_trip_and_default_their_learn_port() {
        for text in ["a@127.0.0.1:1", "a@127.0.0.1:1:9", "a-b.c@0.0.0.0:1/host", "7@10.0.0.1:65535:1/h"] {
            assert_eq!(text.parse::<Member>().unwrap().to_string(), text);
        }
        let learn = |text: &str| text.parse::<Member>().unwrap().learn_address().port();
        assert_eq!(
            (learn("a@127.0.0.1:10"), learn("a@127.0.0.1:10:0"), learn("a@127.0.0.1:10:5")),
            (11, 11, 5)
        );
        for text in [
            "",
            "a",
            "a@",
            "a@localhost:1",
            "a@127.0.0.1",
            "a@127.0.0.1:x",
            "@127.0.0.1:1",
            "a@127.0.0.1:1:2:3",
        ] {
            assert!(text.parse::<Member>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_list_is_taken_as_it_is_typed() {
        let plain = "1@127.0.0.1:20000,B@127.0.0.1:20010:20011/Host.Example";
        let members = Member::parse_list(plain).unwrap();
        for typed in [
            " 1@127.0.0.1:20000 , B@127.0.0.1:20010:20011/Host.Example, ",
            "1 @ 127.0.0.1 : 20000; B@127.0.0.1:20010:20011 / Host.Example",
            "1@127.0.0.1:20000\r\nB@127.0.0.1:20010:20011/Host.Example\r\n",
            "“1@127.0.0.1:20000,\u{A0}B@127.0.0.1:20010:20011/Host.Example”",
        ] {
            assert_eq!(Member::parse_list(typed).unwrap(), members, "{typed:?}");
        }
        let wrong = |text| Member::parse_list(text).unwrap_err().to_string();
        assert!(wrong("1@127.0.0.1:1,,2@127.0.0.1:2").contains("item 2 of the list is empty"));
        assert!(wrong("r–1@127.0.0.1:1").contains("– (U+2013); type -"));
        assert!(wrong("").contains("expected id@ip:port"));
    }
}
