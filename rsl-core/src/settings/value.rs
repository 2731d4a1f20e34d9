//! The types of settings, and how they are read from text.

use std::ffi::OsStr;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use super::forms::is_quoted;

/// A number of bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ByteSize(u64);

impl ByteSize {
    pub(super) const MIB: u64 = 1 << 20;
    const GIB: u64 = 1 << 30;

    /// A size in bytes.
    #[must_use]
    pub const fn bytes(bytes: u64) -> ByteSize {
        ByteSize(bytes)
    }

    /// A size of `count` MiB, computed in 64 bits [HARD-518].
    #[must_use]
    pub const fn mib(count: u64) -> ByteSize {
        ByteSize(count.saturating_mul(Self::MIB))
    }

    /// A size of `count` GiB.
    #[must_use]
    pub const fn gib(count: u64) -> ByteSize {
        ByteSize(count.saturating_mul(Self::GIB))
    }

    /// The number of bytes.
    #[must_use]
    pub const fn as_bytes(self) -> u64 {
        self.0
    }
}

impl fmt::Display for ByteSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_multiple_of(Self::MIB) {
            write!(f, "{} MiB", self.0 / Self::MIB)
        } else {
            write!(f, "{} bytes", self.0)
        }
    }
}

/// When the version of a set rises after an upgrade of its service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd)]
#[non_exhaustive]
pub enum FinishUpgrades {
    /// After `rsl finish-upgrade`, or the call of that name.
    Manual,
    /// As soon as all members run the new build.
    Auto,
}

impl Value for FinishUpgrades {
    const FORM: &str = "manual or auto";

    fn parse(text: &str) -> Result<Option<FinishUpgrades>, ValueError> {
        match text.to_lowercase().as_str() {
            "manual" => Ok(Some(FinishUpgrades::Manual)),
            "auto" => Ok(Some(FinishUpgrades::Auto)),
            _ => Err(ValueError::Form),
        }
    }

    fn shown(&self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// The lowest and the highest allowed value, as written in the settings table.
pub(super) type Range = Option<(&'static str, &'static str)>;

/// Why a text cannot be parsed as the value of a setting.
#[derive(Debug)]
pub(crate) enum ValueError {
    /// The text does not have the format of the setting's type.
    Form,
    /// The value is a number outside the allowed range, which the string describes.
    Range(String),
    /// A path or a name begins with a quote.
    Quoted,
}

/// The words that turn a setting off.
pub(super) const OFF: &[&str] = &["off", "false", "no"];

/// The type of a setting.
pub(crate) trait Value: Sized + PartialOrd + fmt::Debug {
    /// A description of the value's format, such as "a path".
    const FORM: &str;
    /// The value that the setting takes when it is given as a flag without a value.
    const ALONE: Option<&str> = None;
    /// The words that mean "not set" where the value is optional.
    const UNSET: &[&str] = OFF;

    /// Parses trimmed text. Returns `Ok(None)` for a number that the type cannot hold.
    fn parse(text: &str) -> Result<Option<Self>, ValueError>;

    /// Like `parse`, for text as the user gave it: untrimmed, and in any encoding.
    fn read(text: &OsStr) -> Result<Option<Self>, ValueError> {
        Self::parse(text.to_str().ok_or(ValueError::Form)?.trim())
    }

    /// How the value is printed in an error.
    fn shown(&self) -> String {
        format!("{self:?}")
    }

    /// Replaces `self` with the value in `text`, if that value is within `range`.
    fn store(&mut self, text: &OsStr, range: Range) -> Result<(), ValueError> {
        if let Some(value) = Self::read(text)?
            && check_range(&value, range).is_ok()
        {
            *self = value;
            return Ok(());
        }
        let allowed = match range {
            Some((low, high)) => {
                format!("{} to {}", parse_declared::<Self>(low).shown(), parse_declared::<Self>(high).shown())
            }
            None => "0 to 2^64 - 1".to_owned(),
        };
        Err(ValueError::Range(allowed))
    }
}

/// Parses a default or a limit from the table of settings.
pub(super) fn parse_declared<T: Value>(text: &str) -> T {
    T::read(text.as_ref()).ok().flatten().expect("the table has valid values")
}

/// Checks that `value` is within `range`. The error has the value and both limits.
pub(super) fn check_range<T: Value>(value: &T, range: Range) -> Result<(), [String; 3]> {
    let Some((low, high)) = range else { return Ok(()) };
    let low = parse_declared::<T>(low);
    let high = parse_declared::<T>(high);
    if (&low..=&high).contains(&value) { Ok(()) } else { Err([value.shown(), low.shown(), high.shown()]) }
}

/// Parses a non-negative number with a unit. A negative number returns `Ok(None)`, so that it is reported as
/// out of range.
fn unsigned<T>(
    text: &str,
    parse: impl Fn(&str) -> Result<Option<T>, ValueError>,
) -> Result<Option<T>, ValueError> {
    match text.strip_prefix('-') {
        Some(positive) => parse(positive).map(|_| None),
        None => parse(text),
    }
}

/// Adds up the parts of a time such as `1 min 30 s`, skipping the invalid ones. Returns `None` on overflow.
fn sum_of_parts(text: &str) -> Option<Duration> {
    // A part ends with the last letter of its unit.
    let parts =
        text.as_bytes().chunk_by(|byte, next| !byte.is_ascii_alphabetic() || next.is_ascii_alphabetic());
    let mut times = parts.filter_map(|part| humantime::parse_duration(str::from_utf8(part).ok()?).ok());
    times.try_fold(Duration::ZERO, Duration::checked_add)
}

impl Value for Duration {
    const FORM: &str = "a time, such as 3 s or 500 ms";

    fn parse(text: &str) -> Result<Option<Duration>, ValueError> {
        unsigned(&text.to_lowercase(), |text| {
            // `humantime` panics if the parts add up to exactly 2^64 s, so their sum is checked first.
            if sum_of_parts(text).is_none() {
                return Ok(None);
            }
            match humantime::parse_duration(text) {
                Err(humantime::DurationError::NumberOverflow) => Ok(None),
                parsed => parsed.map(Some).map_err(|_| ValueError::Form),
            }
        })
    }

    fn shown(&self) -> String {
        format!("{} s", self.as_secs_f64())
    }
}

impl Value for ByteSize {
    const FORM: &str = "a size, such as 100 MiB";

    /// Parses a size with binary units. For example, MB means MiB, as it does in the names of legacy
    /// settings.
    fn parse(text: &str) -> Result<Option<ByteSize>, ValueError> {
        // Work around an overflow in `parse_size`. It occurs when the number begins with the digits of
        // `u64::MAX` and the next digit is 5 or more, which rounds up.
        let digits: String = text.chars().filter(char::is_ascii_digit).collect();
        let after_max = digits.trim_start_matches('0').strip_prefix(&u64::MAX.to_string());
        if after_max.is_some_and(|digits| digits >= "5") {
            return Ok(None);
        }
        unsigned(text, |text| match parse_size::Config::new().with_binary().parse_size(text) {
            Err(parse_size::Error::PosOverflow) => Ok(None),
            parsed => parsed.map(|bytes| Some(ByteSize(bytes))).map_err(|_| ValueError::Form),
        })
    }

    fn shown(&self) -> String {
        self.to_string()
    }
}

impl Value for u32 {
    const FORM: &str = "a number";

    fn parse(text: &str) -> Result<Option<u32>, ValueError> {
        text.parse::<i128>().map(|number| number.try_into().ok()).map_err(|_| ValueError::Form)
    }
}

impl Value for bool {
    const FORM: &str = "on or off";
    const ALONE: Option<&str> = Some("on");
    // A boolean has no words for "not set". "off" must parse as `false`; if it meant "not set", the setting
    // would take its default instead.
    const UNSET: &[&str] = &[];

    fn parse(text: &str) -> Result<Option<bool>, ValueError> {
        match text.to_lowercase().as_str() {
            "on" | "true" | "yes" => Ok(Some(true)),
            word if OFF.contains(&word) => Ok(Some(false)),
            number => number.parse::<i64>().map(|number| Some(number != 0)).map_err(|_| ValueError::Form),
        }
    }
}

/// The name of a device.
impl Value for String {
    const FORM: &str = "a name";
    const ALONE: Option<&str> = Some("auto");

    fn parse(text: &str) -> Result<Option<String>, ValueError> {
        refuse_quotes(text)?;
        Ok(Some(text.to_owned()))
    }
}

/// Refuses a path or a name in quotes. A shell removes quotes, but many readers of a file of variables pass
/// them on, and the value would then name something else.
pub(super) fn refuse_quotes(text: &str) -> Result<(), ValueError> {
    if is_quoted(text) { Err(ValueError::Quoted) } else { Ok(()) }
}

#[cfg(unix)]
fn without_line_end(text: &OsStr) -> &OsStr {
    use std::os::unix::ffi::OsStrExt as _;
    let mut bytes = text.as_bytes();
    while let [before @ .., b'\r' | b'\n'] = bytes {
        bytes = before;
    }
    OsStr::from_bytes(bytes)
}

#[cfg(not(unix))]
fn without_line_end(text: &OsStr) -> &OsStr {
    text.to_str().map_or(text, |text| text.trim_end_matches(['\r', '\n']).as_ref())
}

impl Value for PathBuf {
    const FORM: &str = "a path";

    fn parse(text: &str) -> Result<Option<PathBuf>, ValueError> {
        Self::read(text.as_ref())
    }

    /// Drops only a line end, because a path may have any encoding and may end with a space.
    fn read(text: &OsStr) -> Result<Option<PathBuf>, ValueError> {
        refuse_quotes(&text.to_string_lossy())?;
        Ok(Some(without_line_end(text).into()))
    }
}

/// A list of processors.
impl Value for Vec<usize> {
    const FORM: &str = "a list of processors, such as 2,3, or any";
    const ALONE: Option<&str> = Some("any");

    fn parse(text: &str) -> Result<Option<Vec<usize>>, ValueError> {
        if text.eq_ignore_ascii_case("any") {
            return Ok(Some(Vec::new()));
        }
        let numbers = text.split(',').map(|number| number.trim().parse().map_err(|_| ValueError::Form));
        Ok(Some(numbers.collect::<Result<_, _>>()?))
    }
}

/// Empty text and `off` mean "not set". A directory named `off` is written `./off`.
impl<T: Value> Value for Option<T> {
    const FORM: &str = T::FORM;
    const ALONE: Option<&str> = T::ALONE;

    fn parse(text: &str) -> Result<Option<Option<T>>, ValueError> {
        Self::read(text.as_ref())
    }

    fn read(text: &OsStr) -> Result<Option<Option<T>>, ValueError> {
        if is_blank(text) || is_among(text, T::UNSET) { Ok(Some(None)) } else { Ok(T::read(text)?.map(Some)) }
    }
}

pub(super) fn is_blank(text: &OsStr) -> bool {
    text.to_str().is_some_and(|text| text.trim().is_empty())
}

/// Whether the text is one of these words, in any letter case and with any space around it.
pub(super) fn is_among(text: &OsStr, words: &[&str]) -> bool {
    text.to_str().is_some_and(|text| words.iter().any(|word| text.trim().eq_ignore_ascii_case(word)))
}
