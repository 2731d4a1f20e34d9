//! Parses addresses and durations as people write them. The settings, `Replicated` and all commands of the
//! `rsl` tool use these parsers.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;
use std::time::Duration;

use super::value::Value;
use crate::types::{MemberId, NON_VOTING, Node, WITNESS};

/// Where a replica is: `HOST:PORT[:LEARNPORT][/NAME]`. The host is an IPv4 address, an IPv6 address in
/// brackets, or a name. `/NAME` gives the host name for an IPv4 address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    /// The IPv4 address. It is `0.0.0.0` if the host is a name or an IPv6 address.
    pub ip: Ipv4Addr,
    /// The packet port.
    pub port: u16,
    /// The learn port, if the address specifies one.
    pub learn_port: Option<u16>,
    /// The host name, which may end in [`WITNESS`] and [`NON_VOTING`]. An IPv6 address is also stored here,
    /// because the file and wire formats have no field for it.
    pub host_name: Option<String>,
}

impl FromStr for Address {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Address, &'static str> {
        let (text, name) = match text.split_once('/') {
            Some((text, name)) => (text.trim(), Some(name.trim())),
            None => (text.trim(), None),
        };
        if name.is_some_and(|name| name.contains(|letter| is_separator(letter) || "@/".contains(letter))) {
            return Err("the host name has a space, a comma, a semicolon, a `/` or an `@`");
        }
        let (host, ports) = split_host(text)?;

        let number = |port: &str| port.trim().parse::<u16>();
        let (port, learn_port) = match ports.split_once(':') {
            Some((port, learn_port)) => (port, Some(learn_port)),
            None => (ports, None),
        };
        let port = number(port).map_err(|_| "the port is no number up to 65535")?;
        let learn_port = learn_port.map(number).transpose().map_err(|_| "bad learn port")?;

        // A misspelt mark would give the member another role in silence.
        if name.is_some_and(|name| without_marks(name).contains('#')) {
            return Err("the only marks after the slash are #witness and #non-voting, in this order");
        }
        if let Ok(ip) = host.parse::<Ipv4Addr>() {
            return Ok(Address { ip, port, learn_port, host_name: name.map(str::to_owned) });
        }

        // The host is a name or an IPv6 address. Only marks may follow its slash.
        if host.is_empty() {
            return Err("no IPv4 address or host name");
        }
        if host.contains(|letter| is_separator(letter) || "@[]".contains(letter)) {
            return Err("the host name has a space, a comma, a semicolon, a bracket or an `@`");
        }
        if name.is_some_and(|name| name.is_empty() || !without_marks(name).is_empty()) {
            return Err("only an IPv4 address takes a host name after it");
        }
        let host_name = host + name.unwrap_or_default();
        Ok(Address { ip: Ipv4Addr::UNSPECIFIED, port, learn_port, host_name: Some(host_name) })
    }
}

fn without_marks(name: &str) -> &str {
    name.trim_end_matches(NON_VOTING).trim_end_matches(WITNESS)
}

/// Splits `HOST:PORTS` or `[IPV6]:PORTS`.
fn split_host(text: &str) -> Result<(String, &str), &'static str> {
    if let Some((ip, after_bracket)) = text.strip_prefix('[').and_then(|inside| inside.split_once(']')) {
        let ip: Ipv6Addr = ip.trim().parse().map_err(|_| "no IPv6 address stands in the brackets")?;
        let ports = after_bracket.trim_start().strip_prefix(':').ok_or("no port")?;
        return Ok((ip.to_string(), ports));
    }
    let (host, ports) = text.split_once(':').ok_or("no port")?;
    if ports.starts_with(':') || ports.matches(':').count() > 1 {
        return Err("too many colons; an IPv6 address stands in brackets");
    }
    Ok((host.trim().to_owned(), ports))
}

impl Address {
    /// Returns a `Node` with the given id and this address.
    #[must_use]
    pub fn node(&self, id: MemberId) -> Node {
        let host_name = self.host_name.clone().unwrap_or_default().into();
        Node {
            id,
            ip: self.ip,
            rsl_port: self.port,
            learn_port: self.learn_port.unwrap_or(0),
            app_port: 0,
            host_name,
        }
    }

    /// The host to look up or connect to: the IP address if there is one, and otherwise the host name.
    #[must_use]
    pub fn host(&self) -> String {
        match self.host_name.as_deref().map(without_marks) {
            Some(name) if self.ip.is_unspecified() && !name.is_empty() => name.to_owned(),
            _ => self.ip.to_string(),
        }
    }

    /// Returns the IP address, or `None` if only a name look-up can find it.
    #[must_use]
    pub fn known_ip(&self) -> Option<IpAddr> {
        host_of(&self.node(MemberId::EMPTY)).parse().ok()
    }
}

/// Formats `node` as `HOST:PORT`, for messages and metric labels. `HOST` is the IP address if the node has
/// one, and otherwise the host name.
pub(crate) fn address_of(node: &Node) -> String {
    match (String::from_utf8_lossy(node.host()), node.rsl_port) {
        (name, port) if name.is_empty() || !node.ip.is_unspecified() => format!("{}:{port}", node.ip),
        (name, port) if name.contains(':') => format!("[{name}]:{port}"),
        (name, port) => format!("{name}:{port}"),
    }
}

/// The host of `node` in a canonical spelling, so that two entries on the same machine compare as equal.
fn host_of(node: &Node) -> String {
    match String::from_utf8_lossy(node.host()).to_lowercase() {
        name if name.is_empty() || !node.ip.is_unspecified() => node.ip.to_string(),
        name if name == "localhost" => Ipv4Addr::LOCALHOST.to_string(),
        name => name,
    }
}

fn is_separator(letter: char) -> bool {
    letter.is_whitespace() || ",;".contains(letter)
}

/// The plain quotes, and the typographic ones of a word processor.
fn is_quote(letter: char) -> bool {
    "\"'“”„‟«»″‘’‚‛′".contains(letter)
}

fn is_invisible(letter: char) -> bool {
    letter.is_whitespace() || "\u{200B}\u{2060}\u{FEFF}".contains(letter)
}

/// Strips the spaces and quotes around a text.
#[must_use]
pub fn unquoted(text: &str) -> &str {
    text.trim_matches(|letter| is_invisible(letter) || is_quote(letter))
}

/// Whether the text begins with a quote.
pub(crate) fn is_quoted(text: &str) -> bool {
    text.trim_start_matches(is_invisible).starts_with(is_quote)
}

/// Splits a list at commas, semicolons, spaces and line ends. In two cases a space does not end an item. A
/// space next to a character in `joints` is dropped. A space is kept if `is_whole` says that the item so far
/// is incomplete, because a member id may contain spaces.
#[must_use]
pub fn list_items(text: &str, joints: &[char], is_whole: impl Fn(&str) -> bool) -> Vec<String> {
    let mut items: Vec<String> = Vec::new();
    for piece in text.replace('\u{FEFF}', " ").split([',', ';', '\n', '\r']) {
        // A word never continues an item of an earlier piece.
        let piece_start = items.len();
        for word in piece.split_whitespace().map(unquoted).filter(|word| !word.is_empty()) {
            match items[piece_start..].last_mut() {
                Some(last) if last.ends_with(joints) || word.starts_with(joints) => last.push_str(word),
                Some(last) if !is_whole(last) => last.extend([" ", word]),
                _ => items.push(word.to_owned()),
            }
        }
    }
    items
}

/// Splits a member list into its entries, without the lines that are commented out. An entry may be a bare id
/// without an address, if `is_id` accepts it.
///
/// # Errors
/// When a comment begins within a line, or when all lines are comments. Lines may have been joined on their
/// way here, as YAML does, so the rest of such a line may hold members that count.
pub fn member_entries(text: &str, is_id: impl Fn(&str) -> bool) -> Result<Vec<String>, String> {
    let is_comment = |text: &str| ["#", "//"].iter().any(|mark| unquoted(text).starts_with(mark));
    let (comments, lines): (Vec<_>, Vec<_>) = text.split(['\n', '\r']).partition(|line| is_comment(line));
    let entries =
        list_items(&lines.join("\n"), &['@', ':', '/'], |entry| entry.contains('@') || is_id(entry));
    if let Some(comment) = entries.iter().find(|entry| is_comment(entry)) {
        return Err(format!("{comment:?} looks like a comment, which needs a line of its own"));
    }
    if entries.is_empty() && !comments.is_empty() {
        return Err("the whole list is commented out".to_owned());
    }
    Ok(entries)
}

/// Reads a time with a unit, such as `10s` or `1 min 30 s`.
///
/// # Errors
/// The error describes what a valid time looks like.
pub fn duration(text: &str) -> Result<Duration, &'static str> {
    Duration::parse(text.trim()).ok().flatten().ok_or(Duration::FORM)
}

/// Reads `on`, `off` or one of their synonyms.
#[cfg(feature = "replicated")]
pub(crate) fn switch(text: &str) -> Result<bool, String> {
    bool::parse(text).ok().flatten().ok_or_else(|| format!("{text:?} is not {}", bool::FORM))
}

/// Warnings about members that are probably mistyped. They are not errors, because the legacy library accepts
/// such sets, and an application may resolve its members to other addresses.
#[must_use]
pub fn doubts(nodes: &[Node]) -> Vec<String> {
    let mut doubts = Vec::new();
    let mut port_users = BTreeMap::new();
    for node in nodes {
        let id = node.id.to_string();
        if id.trim() != id {
            doubts.push(format!(
                "the member id {id:?} has spaces around it, which count as part of the id: it is not the same member as {:?}",
                id.trim()
            ));
        }

        let host = host_of(node);
        // Skip a member that has neither an IP address nor a host name. The application resolves the address
        // of such a member.
        if node.ip.is_unspecified() && node.host().is_empty() {
            continue;
        }
        let looks_like_ipv4 = host.chars().all(|letter| letter.is_ascii_digit() || letter == '.');
        if looks_like_ipv4 && host.parse::<Ipv4Addr>().is_err() {
            doubts.push(format!(
                "the host {host:?} of member {id:?} is no plain IPv4 address, so it is looked up as a name, and the system may take it \
                 for another address than you mean. Write four numbers up to 255, without leading zeroes"
            ));
        }

        for (port, kind) in [(node.rsl_port, "packet port"), (node.effective_learn_port(), "learn port")] {
            if let Some((other, other_kind)) = port_users.insert((host.clone(), port), (node.id, kind)) {
                doubts.push(format!(
                    "ports overlap: port {port} of {host:?} is the {other_kind} of member {other:?} and the {kind} of member {:?}. \
                     Each member needs two ports of its own, by default its port and the next one",
                    node.id
                ));
            }
        }
    }
    doubts
}

/// Logs a warning for each likely mistake that [`doubts`] finds in the list of members.
pub(crate) fn warn_about(nodes: &[Node]) {
    for doubt in doubts(nodes) {
        tracing::warn!("{doubt}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_has_a_number_or_a_name() {
        for (text, ip, learn_port, name) in [
            (" 10.0.0.1 : 4000 ", "10.0.0.1", None, None),
            ("10.0.0.1:4000:5000/A.example", "10.0.0.1", Some(5000), Some("A.example")),
            ("127.1:4000", "0.0.0.0", None, Some("127.1")),
            ("192.168.001.100:4000", "0.0.0.0", None, Some("192.168.001.100")),
            ("LocalHost:4000", "0.0.0.0", None, Some("LocalHost")),
            ("db_1.set:4000:5000/#non-voting", "0.0.0.0", Some(5000), Some("db_1.set#non-voting")),
            ("tie:4000/#witness", "0.0.0.0", None, Some("tie#witness")),
            ("10.0.0.3:4000/#witness", "10.0.0.3", None, Some("#witness")),
            ("[FD00:0::4]:4000:5000", "0.0.0.0", Some(5000), Some("fd00::4")),
        ] {
            let expected = Address {
                ip: ip.parse().unwrap(),
                port: 4000,
                learn_port,
                host_name: name.map(str::to_owned),
            };
            assert_eq!(text.parse(), Ok(expected));
        }
        for wrong in [
            "",
            "a",
            ":1",
            "a:",
            "a:65536",
            "::1:1",
            "fd00::4:1",
            "[::1]",
            "a b:1",
            "a;b:1",
            "1.2.3.4:1/a 2@b",
            "a:1/b",
            "10.0.0.3:1/#Witness",
            "10.0.0.3:1/#non-voting#witness",
            "[::1]:1:2:3",
        ] {
            assert!(wrong.parse::<Address>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_list_has_any_separator() {
        let entries = |text: &str| member_entries(text, |id| id == "7").unwrap();
        for separator in [",", ";", " ", "\n", "\r\n", " , ", ",,", "\t"] {
            let all = ["7", "1@10.0.0.1:1/a", "node 2@b:1", "7"];
            assert_eq!(entries(&all.join(separator)), all, "{separator:?}");
        }
        assert_eq!(entries("\u{FEFF}\"1 @ a : 1 / b\" 8\n9"), ["1@a:1/b", "8", "9"]);
    }

    #[test]
    fn a_comment_is_never_a_member() {
        let entries = |text: &str| member_entries(text, |_| false);
        for comment in ["#2@b:1", "  # 2@b:1,", "\t// 2@b:1", "# rack 7", "\"#2@b:1\""] {
            let list = format!("\u{FEFF}{comment}\r\n1@a:1,\r\n{comment}\r\n3@c:1/#non-voting\n{comment}");
            assert_eq!(entries(&list).unwrap(), ["1@a:1", "3@c:1/#non-voting"], "{comment}");
        }
        for joined in ["1@a:1,#2@b:1,3@c:1", "1@a:1 # 2@b:1 3@c:1", "1@a:1, // 2@b:1", "1@a:1 #non-voting"] {
            assert!(entries(joined).unwrap_err().contains("looks like a comment"), "{joined}");
        }
        assert_eq!(entries("#1@a:1 2@b:1").unwrap_err(), "the whole list is commented out");
    }

    #[test]
    fn likely_mistakes_in_members_are_named() {
        let doubts = |members: &[(&str, &str)]| {
            let node =
                |(id, address): &(&str, &str)| address.parse::<Address>().unwrap().node(id.parse().unwrap());
            doubts(&members.iter().map(node).collect::<Vec<_>>()).join("\n")
        };
        assert_eq!(doubts(&[("1", "a:4000"), ("2", "a:4002"), ("3", "b:4000")]), "");
        assert_eq!(doubts(&[("1", "0.0.0.0:4000"), ("2", "0.0.0.0:4000")]), "");
        let overlap = doubts(&[("1", "LOCALHOST:4000"), ("2", "127.0.0.1:4001")]);
        assert!(
            overlap.contains("is the learn port of member \"1\" and the packet port of member \"2\""),
            "{overlap}"
        );
        assert!(doubts(&[("1", "127.1:4000")]).starts_with("the host \"127.1\" of member \"1\" is no plain"));
        assert_eq!(doubts(&[("1", "0.0.0.0:4000/10.0.0.1")]), "");
        assert!(doubts(&[("1", "a:4000:4000")]).starts_with("ports overlap: port 4000"));
        assert!(doubts(&[("1\r", "a:4000")]).starts_with("the member id \"1\\r\" has spaces around it"));
    }
}
