//! A replica set member as every command takes it: `ID@HOST:PORT[:LEARNPORT][/NAME]`.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::str::FromStr;

use rsl_core::settings::forms::Address;
use rsl_core::types::Node;

use super::error::HostError;
use crate::common::text_input;

const FORM: &str = "expected id@ip:port[:learnport][/hostname], or id@hostname:port[:learnport]";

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
        text_input::refuse_stray_characters(text).map_err(|why| wrong(&why))?;
        let (id, rest) = text.split_once('@').ok_or_else(|| wrong(&format!("no `@`; {FORM}")))?;
        let Address { ip, port, learn_port, host_name } = rest.parse().map_err(wrong)?;
        if id.trim().is_empty() {
            return Err(wrong(FORM));
        }
        Ok(Self { id: id.trim().to_owned(), address: SocketAddrV4::new(ip, port), learn_port, host_name })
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
        assert_eq!(" a @ localhost:1 ".parse::<Member>().unwrap().to_string(), "a@0.0.0.0:1/localhost");
        let learn = |text: &str| text.parse::<Member>().unwrap().learn_address().port();
        assert_eq!(
            (learn("a@127.0.0.1:10"), learn("a@127.0.0.1:10:0"), learn("a@127.0.0.1:10:5")),
            (11, 11, 5)
        );
        for text in
            ["", "a", "a@", "a@:1", "a@127.0.0.1", "a@127.0.0.1:x", "@127.0.0.1:1", "a@127.0.0.1:1:2:3"]
        {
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
        assert!(wrong("r–1@127.0.0.1:1").contains("'–' (U+2013)"));
        assert!(wrong("").contains("expected id@ip:port"));
    }
}
