//! The checks of [`json_codec!`](crate::json_codec), which ensure that a command survives encoding and
//! decoding [V7-53] [V7-60].
//!
//! This module does not use `serde_json` directly, because that crate's implementations of comparison and sum
//! traits would change type inference in every program that uses this library. The macros pass in the
//! functions that they need from that crate.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::io;
use std::mem::discriminant;

use serde::Serialize;

use super::Codec;
use super::command_hash::{CommandHasher, key};

/// The suffix that marks a command from which no field may be dropped in decoding. JSON treats the suffix as
/// white space.
const SEAL: &[u8] = b" ";

/// A function that parses arbitrary JSON into a `Value`.
pub type Parse<Value> = fn(&[u8]) -> Option<Value>;

/// Checks that `bytes` decode back to `command`, and returns the suffix to append to `bytes` in the log. The
/// suffix `SEAL` makes decoding fail in any build of the service that would drop a field. `SEAL` is used only
/// if `wants_seal` is set, which means that the service declares no versions.
///
/// # Errors
/// When the bytes do not decode to the same value.
pub fn seal<C: Codec + Serialize>(command: &C, bytes: &[u8], wants_seal: bool) -> io::Result<&'static [u8]> {
    let copy = C::decode(bytes)?;
    let hash_with = |value: &C, hasher: CommandHasher<'_>| value.serialize(hasher).map_err(io::Error::other);
    let written = hash_with(command, CommandHasher::Whole)?;
    if discriminant(command) == discriminant(&copy) {
        if written.hash == hash_with(&copy, CommandHasher::Whole)?.hash {
            return Ok(if wants_seal { SEAL } else { b"" });
        }
        // Compare again without the fields that were decoded as defaults, because the type may skip them on
        // purpose. Do not append the `SEAL` suffix to such a command, because that suffix makes decoding fail
        // if any field is dropped.
        let blanks = RefCell::default();
        hash_with(&copy, CommandHasher::CollectingBlanks(&blanks))?;
        let without = CommandHasher::Without(&blanks.borrow());
        if !written.is_lost && hash_with(command, without)?.hash == hash_with(&copy, without)?.hash {
            return Ok(b"");
        }
    }
    Err(io::Error::other(if written.is_lost {
        "JSON has `null` for a part of it, such as an infinite number or `Some(None)`, so it would come back as another value"
    } else {
        "it would come back from JSON as another value, for instance as another variant of an untagged enum"
    }))
}

/// Fails if decoding has dropped a field of a sealed command, which is a command whose bytes end in `SEAL`.
///
/// # Errors
/// The error names the dropped field.
pub fn check_whole<C: Codec, Value: Serialize>(
    command: &C,
    bytes: &[u8],
    parse: Parse<Value>,
) -> io::Result<()> {
    let Some(bytes) = bytes.strip_suffix(SEAL) else { return Ok(()) };
    let mut encoded_again = Vec::with_capacity(bytes.len());
    // Skip the check if re-encoding gives the same bytes, or if it fails. It fails for a variant that the
    // type can still deserialize but no longer serializes.
    if command.encode(&mut encoded_again).is_err() || encoded_again == bytes {
        return Ok(());
    }

    let scalars = |bytes| {
        let all = RefCell::default();
        parse(bytes)?.serialize(CommandHasher::Scalars(&all, 0)).ok().map(|_| all.into_inner())
    };
    let Some((written, kept)) = scalars(bytes).zip(scalars(&encoded_again)) else { return Ok(()) };
    let lost = lost_keys(&written, &kept);
    if lost.is_empty() {
        return Ok(());
    }

    // A field also appears to be lost if the type deserializes it but never serializes it. To detect this
    // case, replace the field's value with one that is invalid for every Rust type, and decode again.
    // Decoding fails only if the type reads the field.
    let kept_keys: HashSet<u64> = kept.iter().map(|(key, _)| *key).collect();
    let mut poisoned = Vec::new();
    let mut first_lost_name = None;
    for (piece, name) in split_after_colons(bytes) {
        poisoned.extend_from_slice(piece);
        let Some(name) = name.filter(|name| lost.contains(&key(name))) else { continue };
        first_lost_name.get_or_insert(name);
        if !kept_keys.contains(&key(name)) {
            // The invalid value, and a dummy key that takes the original value.
            poisoned.extend_from_slice(br#"[[{}],0],"\u0000":"#);
        }
    }
    let is_field_read = C::decode(&poisoned).is_err();
    if is_field_read {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "this version does not know its field {:?}",
        first_lost_name.unwrap_or_default()
    )))
}

/// Returns the keys of the (key, value) pairs that are in `written` but missing from `kept`. A pair does not
/// count as missing if only its key or only its value has changed.
fn lost_keys(written: &[(u64, u64)], kept: &[(u64, u64)]) -> HashSet<u64> {
    let mut surplus: HashMap<(u64, u64), i64> = HashMap::new();
    for scalar in written {
        *surplus.entry(*scalar).or_default() -= 1;
    }
    for scalar in kept {
        *surplus.entry(*scalar).or_default() += 1;
    }

    let (new_keys, new_values): (HashSet<u64>, HashSet<u64>) =
        surplus.iter().filter(|(_, count)| **count > 0).map(|(scalar, _)| *scalar).unzip();
    let missing = surplus.into_iter().filter(|(_, count)| *count < 0).map(|(scalar, _)| scalar);
    missing
        .filter(|(key, value)| !new_keys.contains(key) && !new_values.contains(value))
        .map(|(key, _)| key)
        .collect()
}

/// Splits compact JSON after each colon. Yields each piece together with the quoted string before its colon,
/// if any. That string is an object key, unless it contains an escape.
fn split_after_colons(bytes: &[u8]) -> impl Iterator<Item = (&[u8], Option<&str>)> {
    bytes.split_inclusive(|byte| *byte == b':').map(|piece| {
        let text = piece
            .strip_suffix(b"\":")
            .and_then(|before_quote| before_quote.rsplit(|byte| *byte == b'"').next());
        (piece, text.and_then(|text| str::from_utf8(text).ok()))
    })
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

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

    #[derive(Default, Serialize, Deserialize)]
    struct Sample {
        #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
        hint: Option<u8>,
        limit: Option<f64>,
        nested: Option<Option<u8>>,
        names: HashSet<String>,
        steps: Vec<Step>,
    }

    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Step {
        Delete { key: u8 },
        Put { key: u8, value: u8 },
    }

    crate::json_codec!(Pay, Sample);

    fn dropped<C: Codec>(json: &str) -> Option<String> {
        let error = C::decode(json.as_bytes()).unwrap().check_whole(json.as_bytes()).err()?.to_string();
        Some(error.strip_prefix("this version does not know its field ").expect(&error).replace('"', ""))
    }

    fn sealed(command: &impl Codec, wants_seal: bool) -> Option<&'static [u8]> {
        let mut bytes = Vec::new();
        command.encode(&mut bytes).unwrap();
        command.seal(&bytes, wants_seal).ok()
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
            (r#"{"amount":1,"parts":[{"amount":2},{"amount":3,"tip":false}]}"#, Some("tip")),
            (
                r#"{"by":{"a":{"kind":"Cash"},"b":{"kind":"Cash","currency":"x"},"c":{"kind":"Cash"}}}"#,
                Some("currency"),
            ),
            (r#"{"by":{"a":{"kind":"Cash","number":2},"b":{"kind":"Card","number":1}}}"#, Some("number")),
        ] {
            assert_eq!(dropped::<Pay>(&format!("{json} ")).as_deref(), field, "{json}");
            assert_eq!(dropped::<Pay>(json), None, "a command without a seal is read as ever");
        }
        assert_eq!(dropped::<Option<Pay>>("\x01{\"tip\":1} ").as_deref(), Some("tip"));
    }

    /// [V7-60]
    #[test]
    fn a_command_has_to_come_back_as_it_was_written() {
        let names = (0..50).map(|number| number.to_string()).collect();
        let sound = Sample {
            limit: Some(0.1 + 0.2),
            names,
            steps: vec![Step::Delete { key: 1 }],
            ..Sample::default()
        };
        assert_eq!([sealed(&sound, true), sealed(&sound, false)], [Some(SEAL), Some(b"")]);
        assert_eq!(sealed(&Some(sound), true), Some(SEAL));
        assert_eq!(sealed(&Sample { hint: Some(1), ..Sample::default() }, true), Some(&b""[..]));
        for changed in [
            Sample { limit: Some(f64::INFINITY), ..Sample::default() },
            Sample { nested: Some(None), ..Sample::default() },
            Sample { steps: vec![Step::Put { key: 1, value: 0 }], ..Sample::default() },
        ] {
            assert_eq!(sealed(&changed, false), None);
        }
        let mut random = crate::engine::Prng::new(1);
        for limit in
            (0..10_000).map(|_| f64::from_bits(random.next_u64())).filter(|number| number.is_finite())
        {
            assert!(
                sealed(&Sample { limit: Some(limit), ..Sample::default() }, false).is_some(),
                "{limit:e}"
            );
        }
    }
}
