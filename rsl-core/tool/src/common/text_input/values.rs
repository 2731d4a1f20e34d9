//! Parses times, addresses and ids on the command line. The basic syntax is that of the library's settings
//! (`settings::forms`), and this module adds what only commands need.

use std::net::{SocketAddr, ToSocketAddrs as _};
use std::ops::RangeInclusive;
use std::time::Duration;

use rsl_core::settings::forms::{self, Address};
use rsl_core::types::{MemberId, Node};

use super::{refuse_stray_characters, unquoted};
use crate::common::output;

/// Reads a time with a unit. A bare number is divided by `per_second` to give seconds.
fn time(text: &str, per_second: f64, allowed: &RangeInclusive<Duration>) -> Result<Duration, String> {
    let text = unquoted(text);
    let time = match text.parse::<f64>() {
        Ok(number) => Duration::try_from_secs_f64(number / per_second).ok(),
        Err(_) => Some(forms::duration(text).map_err(|form| format!("expected is {form}, not {text:?}"))?),
    };
    let [low, high] = [allowed.start(), allowed.end()].map(|limit| humantime::format_duration(*limit));
    time.filter(|time| allowed.contains(time)).ok_or_else(|| format!("it has to be {low} to {high}"))
}

/// A parser for a time within these limits. A bare number means seconds.
pub fn duration(allowed: RangeInclusive<Duration>) -> impl Fn(&str) -> Result<Duration, String> + Clone {
    move |text| time(text, 1.0, &allowed)
}

/// A parser for a time that is a whole number of seconds.
pub fn seconds(allowed: RangeInclusive<u64>) -> impl Fn(&str) -> Result<u64, String> + Clone {
    let parse = duration(Duration::from_secs(*allowed.start())..=Duration::from_secs(*allowed.end()));
    move |text| match parse(text)? {
        time if time.subsec_nanos() == 0 => Ok(time.as_secs()),
        _ => Err("it has to be a whole number of seconds".to_owned()),
    }
}

/// A parser for a time up to `max`. A bare number means milliseconds.
pub fn milliseconds(max: Duration) -> impl Fn(&str) -> Result<Duration, String> + Clone {
    move |text| time(text, 1000.0, &(Duration::ZERO..=max))
}

/// Reads the id of a member.
///
/// # Errors
/// When it is too long.
pub fn member_id(text: &str) -> Result<MemberId, String> {
    text.trim().parse().map_err(|error| format!("{error}"))
}

/// Reads the address of a replica. The id in front of an entry of a member list may stay there.
///
/// # Errors
/// With the text and what is wrong with it.
pub fn address(text: &str) -> Result<Address, String> {
    let plain = unquoted(text).trim_end_matches([',', ';']);
    let address = plain.split_once('@').map_or(plain, |(_, address)| address).parse::<Address>();
    refuse_stray_characters(plain).map_err(|why| format!("{text}: {why}"))?;
    address.map_err(|why| format!("{text}: {why}; expected is HOST:PORT"))
}

/// All that the host of an address resolves to, IPv4 first. The port is the learn port if the text names one.
///
/// # Errors
/// When the text is no address, or its name does not resolve.
pub fn resolve(text: &str) -> Result<Vec<SocketAddr>, String> {
    let found = match address(text) {
        Ok(address) => {
            let port = address.learn_port.filter(|port| *port != 0).unwrap_or(address.port);
            (address.host(), port).to_socket_addrs().map_err(|error| format!("{text}: {error}"))?
        }
        // The system also takes an IPv6 address with a scope, or without brackets.
        Err(why) => unquoted(text).to_socket_addrs().map_err(|_| why)?,
    };
    let mut found: Vec<SocketAddr> = found.collect();
    found.sort_by_key(SocketAddr::is_ipv6);
    Ok(found)
}

/// Reads an address to listen on.
///
/// # Errors
/// Like [`resolve`].
pub fn listen_address(text: &str) -> Result<SocketAddr, String> {
    resolve(text)?.first().copied().ok_or_else(|| format!("{text} has no address"))
}

/// Warns about members that are probably mistyped.
pub fn warn_about(nodes: &[Node]) {
    for doubt in forms::doubts(nodes) {
        output::print_error(format_args!("warning: {doubt}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_has_a_unit_or_that_of_its_option() {
        let parse = duration(Duration::from_millis(1)..=Duration::from_secs(3600));
        for text in ["90", "90s", " 90 S ", "1m30s", "1.5 min", "90000ms", "90.0", "+90"] {
            assert_eq!(parse(text), Ok(Duration::from_secs(90)), "{text}");
        }
        assert_eq!(parse(".5"), Ok(Duration::from_millis(500)));
        assert_eq!(parse("0.3333333333"), Ok(Duration::from_nanos(333_333_333)));
        assert_eq!(parse("0.001"), Ok(Duration::from_millis(1)));
        assert_eq!(parse("2h").unwrap_err(), "it has to be 1ms to 1h");
        assert!(["", "0", "-1", "soon", "NaN", "1e99"].iter().all(|wrong| parse(wrong).is_err()));
        assert_eq!((seconds(0..=600)("2m"), seconds(0..=600)("1.5s").is_err()), (Ok(120), true));
        assert_eq!(milliseconds(Duration::from_secs(1))("5"), Ok(Duration::from_millis(5)));
    }

    #[test]
    fn an_entry_of_a_member_list_is_an_address() {
        let learn_port: SocketAddr = "127.0.0.1:5000".parse().unwrap();
        for text in [
            " 127.0.0.1:5000\r",
            "1@127.0.0.1:4000:5000/name,",
            "'LOCALHOST:5000'",
            "1@0.0.0.0:5000/localhost",
        ] {
            assert_eq!(resolve(text).unwrap()[0], learn_port, "{text:?}");
        }
        assert_eq!(listen_address("localhost:5000"), Ok(learn_port));
        assert_eq!(address("localhost").unwrap_err(), "localhost: no port; expected is HOST:PORT");
    }

    #[test]
    fn what_only_the_system_reads_is_an_address_too() {
        let first = |text| resolve(text).unwrap()[0].to_string();
        assert_eq!(first("::1:4001"), "[::1]:4001");
        assert_eq!(first("[::1%1]:4001"), "[::1%1]:4001");
        #[cfg(target_os = "linux")]
        assert_eq!(first("127.1:4001"), "127.0.0.1:4001");
        assert!(resolve("localhost").unwrap_err().contains("no port"));
    }
}
