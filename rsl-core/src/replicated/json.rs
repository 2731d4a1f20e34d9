//! Finds the fields of a command in JSON that its type would drop, for [`json_codec!`](crate::json_codec) [V7-53].
//!
//! `serde` does not tell what it ignores, least of all in a flattened or tagged type. So the command is encoded again. A field that is
//! missing then may still have been read, under an alias for instance. It is dropped only if no other value in its place makes a
//! difference.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use serde_json::value::RawValue;

use super::Codec;

/// Ends a command that has to be read whole. To JSON it is white space. A command without it was written by an earlier release, and
/// its service may have dropped fields since.
const SEAL: &[u8] = b" ";
/// Hardly a type takes all of these, and is then encoded in the same way.
const OTHER_VALUES: [&str; 3] = ["true", "\"\"", "[{}]"];
/// `serde_json` reads nothing deeper.
const DEEPEST: usize = 128;
/// No more different fields are tried in one command. Only the keys of a map under an alias or in a retired field get that many.
const MOST_TRIES: usize = 256;

type Fields<'a> = BTreeMap<String, &'a RawValue>;

/// What follows a new command in the log. A type that drops a field of its own gets no seal, because no member could apply it.
///
/// # Errors
/// When the command cannot be read.
pub fn seal<C: Codec>(bytes: &[u8]) -> io::Result<&'static [u8]> {
    Ok(if dropped_field(bytes, &C::decode(bytes)?).is_some() { b"" } else { SEAL })
}

/// Reads a command of the log.
///
/// # Errors
/// When it cannot be read, or not as a whole.
pub fn decode_whole<C: Codec>(bytes: &[u8]) -> io::Result<C> {
    let command = C::decode(bytes)?;
    match bytes.strip_suffix(SEAL).and_then(|bytes| dropped_field(bytes, &command)) {
        Some(name) => Err(io::Error::other(format!("this version does not know its field {name:?}"))),
        None => Ok(command),
    }
}

fn encoded(command: &impl Codec, capacity: usize) -> Option<Vec<u8>> {
    let mut bytes = Vec::with_capacity(capacity);
    command.encode(&mut bytes).ok().map(|()| bytes)
}

fn dropped_field<C: Codec>(bytes: &[u8], command: &C) -> Option<String> {
    // A variant that is only read any more has no encoded form. All its fields count as missing then.
    let again = encoded(command, bytes.len());
    if again.as_deref() == Some(bytes) {
        return None;
    }
    let makes_no_difference = |value: &RawValue, other: &str| {
        let start = value.get().as_ptr().addr() - bytes.as_ptr().addr();
        let changed = [&bytes[..start], other.as_bytes(), &bytes[start + value.get().len()..]].concat();
        // The order in which a map is written may differ from value to value, but the length does not.
        C::decode(&changed).is_ok_and(|changed| {
            encoded(&changed, 0).map(|bytes| bytes.len()) == again.as_ref().map(Vec::len)
        })
    };
    let is_ignored = |value: &RawValue| OTHER_VALUES.iter().all(|other| makes_no_difference(value, other));
    let kept = again.as_deref().and_then(|again| serde_json::from_slice(again).ok());
    Search { is_ignored: &is_ignored, tried: BTreeSet::new() }.find(
        serde_json::from_slice(bytes).ok()?,
        kept,
        0,
    )
}

struct Search<'a> {
    is_ignored: &'a dyn Fn(&RawValue) -> bool,
    /// The missing fields that have proved to be read, each with the names beside it. A long list repeats them, and a try costs as
    /// much as the whole command.
    tried: BTreeSet<(String, Vec<String>)>,
}

impl Search<'_> {
    /// A field in `value` that is ignored. `kept` is what has become of the value.
    fn find(&mut self, value: &RawValue, kept: Option<&RawValue>, depth: usize) -> Option<String> {
        if depth > DEEPEST || kept.is_some_and(|kept| kept.get() == value.get()) {
            return None;
        }
        let kept = kept.map_or("", RawValue::get);
        if let Ok(items) = serde_json::from_str::<Vec<&RawValue>>(value.get()) {
            let kept: Vec<&RawValue> = serde_json::from_str(kept).unwrap_or_default();
            return items
                .iter()
                .enumerate()
                .find_map(|(place, item)| self.find(item, kept.get(place).copied(), depth + 1));
        }
        let (fields, kept): (Fields<'_>, Fields<'_>) =
            (serde_json::from_str(value.get()).ok()?, serde_json::from_str(kept).unwrap_or_default());
        // The keys of a map are no names of fields, and there may be very many.
        let beside: Vec<String> = fields.keys().take(64).cloned().collect();
        fields.iter().find_map(|(name, field)| {
            let is_missing = !kept.contains_key(name) && field.get() != "null";
            let is_new = is_missing
                && self.tried.len() < MOST_TRIES
                && self.tried.insert((name.clone(), beside.clone()));
            if is_new && (self.is_ignored)(field) {
                Some(name.clone())
            } else {
                self.find(field, kept.get(name).copied(), depth + 1)
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use serde::{Deserialize, Serialize};

    use super::*;

    #[derive(Debug, Default, Serialize, Deserialize)]
    #[serde(default)]
    struct Pay {
        #[serde(alias = "sum")]
        amount: u128,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        parts: Vec<Pay>,
        #[serde(skip_serializing)]
        fee: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        retired: Option<serde_json::Value>,
        by: HashMap<String, Kind>,
    }

    #[derive(Debug, Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Kind {
        Cash,
        Card { number: u64 },
    }

    #[derive(Serialize, Deserialize)]
    struct Computed {
        #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
        hint: Option<u8>,
    }

    crate::json_codec!(Pay, Computed);

    fn dropped(json: &str) -> Option<String> {
        let error = Pay::decode_command(format!("{json} ").as_bytes()).err()?.to_string();
        Some(error.strip_prefix("this version does not know its field ").expect(&error).replace('"', ""))
    }

    /// [V7-53]
    #[test]
    fn only_a_field_that_nothing_reads_is_dropped() {
        for (json, field) in [
            (r#"{"amount":1,"by":{}}"#, None),
            (
                r#"{"sum":340282366920938463463374607431768211455,"parts":[],"fee":5,"retired":{"a":1},"later":null}"#,
                None,
            ),
            (r#"{"by":{"a":{"kind":"Cash"},"b":{"kind":"Cash"},"c":{"number":1,"kind":"Card"}}}"#, None),
            (r#"{"sum":340282366920938463463374607431768211455,"tip":0}"#, Some("tip")),
            (r#"{"parts":[{"fee":1},{"fee":1,"tip":false}]}"#, Some("tip")),
            (
                r#"{"by":{"a":{"kind":"Cash"},"b":{"kind":"Cash","currency":"x"},"c":{"kind":"Cash"}}}"#,
                Some("currency"),
            ),
        ] {
            assert_eq!(dropped(json).as_deref(), field, "{json}");
            Pay::decode_command(json.as_bytes()).expect("a command of an earlier release is read as ever");
        }
    }

    #[test]
    fn a_type_that_drops_a_field_of_its_own_still_works() {
        assert_eq!(Pay::seal_command(br#"{"amount":1,"by":{}}"#).unwrap(), SEAL);
        assert_eq!(Option::<Pay>::seal_command(b"\x01{}").unwrap(), SEAL);
        Option::<Pay>::decode_command(b"\x01{\"tip\":1} ").unwrap_err();
        assert_eq!(Computed::seal_command(br#"{"hint":1}"#).unwrap(), b"");
    }
}
