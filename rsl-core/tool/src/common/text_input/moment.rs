//! A moment in the history of a set, as people type it: a position, a decree or a time.

use std::str::FromStr;
use std::time::Duration;

use jiff::Timestamp;
use rsl_core::types::{CommandPosition, Decree};
use rsl_core_node::replicated::Time;

use super::unquoted;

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
            None => Err(format!(
                "{typed:?} is no position (17.3), decree (17) or time (2026-03-14T14:02:00Z, 2026-03-14 15:02+01:00)"
            )),
        }
    }
}

/// ISO 8601 in upper case. As `date` and `git log` print it, the zone may follow a space, and be `UTC`.
fn time_with_zone(text: &str) -> Option<Time> {
    let (date, rest) = text.split_once(['T', ' '])?;
    let clock = rest.replace(' ', "").replace("UTC", "Z");
    // ISO 8601 reads the mistyped `14-02` as an hour with an offset.
    clock.get(2..3).filter(|separator| *separator == ":")?;
    let time: Timestamp = format!("{date}T{clock}").parse().ok()?;
    Duration::try_from(time.as_duration()).ok().map(Time::since_1970)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_and_decrees_are_read() {
        let at = |index| Ok(Moment::Position(CommandPosition { decree: Decree(17), index }));
        assert_eq!(["17.3", " '17' ", "17.30"].map(str::parse), [at(3), at(0), at(30)]);
    }

    /// The help of `restore` and `inspect`, the error above, and docs/RECOVERY.md show these.
    #[test]
    fn the_documented_times_are_read() {
        for (text, micros) in [
            ("2026-03-14T14:02:00Z", 1_773_496_920_000_000),
            ("2026-03-14 15:02+01:00", 1_773_496_920_000_000),
            ("2026-03-14 15:00+01:00", 1_773_496_800_000_000),
            ("2026-03-14T14:02:07.412093Z", 1_773_496_927_412_093),
        ] {
            assert_eq!(text.parse(), Ok(Moment::Time(Time(micros))), "{text}");
        }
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
            "2026-03-14T14:02+26:00",
            "1969-12-31T23:59Z",
            "2026-03-14T14:02++1",
            "2026-03-14 14-02",
            "2026-03-14 14:02 CET",
            "2026-03-14 14:02 UTC+1",
            "2026-03-14T14:0üZ",
        ] {
            assert!(text.parse::<Moment>().unwrap_err().contains("no position"), "{text}");
        }
    }
}
