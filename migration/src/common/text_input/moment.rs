//! A moment in the history of a set, as people type it: a position, a decree or a time.

use std::str::FromStr;
use std::time::Duration;

use rsl_core::types::{CommandPosition, Decree};
use rsl_core_node::replicated::Time;

use super::{explained, unquoted};

/// A moment in the history of a set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// The position of a command. A bare decree means its first command.
    Position(CommandPosition),
    /// A time of the log.
    Time(Time),
}

impl FromStr for Moment {
    type Err = String;

    fn from_str(typed: &str) -> Result<Moment, String> {
        let text = unquoted(typed);
        let decree = text.parse().map(|decree| CommandPosition { decree: Decree(decree), index: 0 });
        if let Some(position) = decree.ok().or_else(|| text.parse().ok()) {
            return Ok(Moment::Position(position));
        }
        let text = text.to_ascii_uppercase();
        match time_with_zone(&text) {
            Some(time) => Ok(Moment::Time(time)),
            // A guess that is wrong by hours would restore the wrong command, or lose good ones.
            None if time_with_zone(&format!("{text}Z")).is_some() => {
                Err("the time needs its zone: add Z for UTC, or an offset such as +01:00".to_owned())
            }
            None => Err(explained(
                "this is no position (17.3), decree (17) or time (2026-03-14T14:02:00Z, 2026-03-14 15:02+01:00)",
                typed,
            )),
        }
    }
}

/// RFC 3339 in upper case. A space may stand for the T or before the zone, and the seconds may be missing.
fn time_with_zone(text: &str) -> Option<Time> {
    let (date, rest) = text.split_once(['T', ' '])?;
    let (clock, zone) = rest.split_at(rest.find(['Z', 'U', '+', '-'])?);
    // `date --rfc-3339` and `date -Ins` differ in the mark before the fraction.
    let clock = clock.trim().replace(',', ".");
    let seconds = if clock.len() == "14:02".len() { ":00" } else { "" };
    let local = humantime::parse_rfc3339(&format!("{date}T{clock}{seconds}Z")).ok()?;
    let utc = match zone.split_at(1) {
        ("Z", "") | ("U", "TC") => local,
        ("+", offset) => local.checked_sub(parse_offset(offset)?)?,
        ("-", offset) => local.checked_add(parse_offset(offset)?)?,
        _ => return None,
    };
    Some(Time::reaching(utc))
}

/// `01:00`, `0100` or `01`.
fn parse_offset(text: &str) -> Option<Duration> {
    let (hours, rest) = text.split_at_checked(2)?;
    let minutes = if rest.is_empty() { "00" } else { rest.strip_prefix(':').unwrap_or(rest) };
    let number = |digits: &str, end| {
        let is_plain = digits.len() == 2 && digits.bytes().all(|digit| digit.is_ascii_digit());
        digits.parse::<u64>().ok().filter(|number| is_plain && *number < end)
    };
    Some(Duration::from_secs(number(hours, 24)? * 3600 + number(minutes, 60)? * 60))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_and_decrees_are_read() {
        let at = |index| Ok(Moment::Position(CommandPosition { decree: Decree(17), index }));
        assert_eq!(["17.3", " '17' ", "17.30"].map(str::parse), [at(3), at(0), at(30)]);
    }

    #[test]
    fn a_time_is_typed_in_many_ways() {
        let time = |micros: u64| Ok(Moment::Time(Time(1_773_496_920_000_000 + micros)));
        for text in [
            "2026-03-14T14:02:00Z",
            "2026-03-14t14:02:00z",
            "2026-03-14 14:02 utc",
            "“2026-03-14 15:02:00+01:00”",
            "2026-03-14  19:32:00 +0530",
            "2026-03-15T00:02+10",
            "2026-03-14 09:02:00.000-05:00",
        ] {
            assert_eq!(text.parse(), time(0), "{text}");
        }
        // A batch of the microsecond before is before this time.
        assert_eq!("2026-03-14T14:02:00,0000011Z".parse(), time(2));
    }

    #[test]
    fn nothing_is_guessed() {
        for text in ["2026-03-14 14:02", "2026-03-14T14:02:00.5"] {
            assert!(text.parse::<Moment>().unwrap_err().contains("needs its zone"), "{text}");
        }
        for text in [
            "",
            "17.",
            "17,3",
            "14:02",
            "2026-03-14",
            "2026-02-30T14:02Z",
            "2026-03-14T14:02+1",
            "2026-03-14T14:02+24:00",
            "2026-03-14T14:02++1",
            "2026-03-14 14:02 CET",
            "2026-03-14 14:02 UTC+1",
            "2026-03-14T14:0üZ",
        ] {
            assert!(text.parse::<Moment>().unwrap_err().contains("no position"), "{text}");
        }
    }
}
