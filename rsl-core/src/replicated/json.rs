//! The checks of [`json_codec!`](crate::json_codec), which ensure that a command survives encoding and
//! decoding [V7-84] [V7-60].
//!
//! There are two checks. Before a write, [`seal`] refuses a command that would decode as another value, and
//! may mark its bytes with a *seal*. When a member applies a sealed command, [`check_whole`] fails if this
//! build drops one of its fields, because the member would then reach another state than the others. Most
//! commands skip that check, because [their decoding shows](super::saved::decode_watched) that nothing was
//! dropped. A service with versions has no seal, and [`dropped_values`] checks the commands of its earlier
//! versions.
//!
//! This module does not use `serde_json` directly, because that crate's implementations of comparison and sum
//! traits would change type inference in every program that uses this library. The macros pass in the
//! functions that they need from that crate.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::io::{self, Write};
use std::mem::discriminant;

use serde::Serialize;

use super::Codec;
use super::command_hash::{CommandHasher, Scalar, key_hash};
pub use super::dropped_values::dropped_values;

/// The suffix that marks a command from which no field may be dropped in decoding. JSON treats the suffix as
/// white space.
const SEAL: &[u8] = b" ";
const NO_SEAL: &[u8] = b"";

/// The text to insert after the colon of a key. It gives that key a value that is invalid for every Rust
/// type, and ends in a dummy key that takes the original value.
const INVALID_VALUE_AND_DUMMY_KEY: &[u8] = br#"[[{}],0],"\u0000":"#;

/// A function that parses arbitrary JSON into a `Value`.
pub type Parse<Value> = fn(&[u8]) -> Option<Value>;

/// Gathers the many short writes of `serde_json`, each of which would be a dynamic call. A `BufWriter` would
/// allocate for each command and answer.
pub struct Pieces<'a> {
    into: &'a mut dyn Write,
    len: usize,
    bytes: [u8; 256],
}

impl<'a> Pieces<'a> {
    /// The caller must flush at the end.
    #[inline]
    pub fn new(into: &'a mut dyn Write) -> Pieces<'a> {
        Pieces { into, len: 0, bytes: [0; _] }
    }

    #[cold]
    fn overflow(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.flush()?;
        self.into.write_all(bytes)
    }
}

impl Write for Pieces<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    #[inline]
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Some(free) = self.bytes.get_mut(self.len..self.len + bytes.len()) else {
            return self.overflow(bytes);
        };
        free.copy_from_slice(bytes);
        self.len += bytes.len();
        Ok(())
    }

    #[inline]
    fn flush(&mut self) -> io::Result<()> {
        self.into.write_all(&self.bytes[..std::mem::take(&mut self.len)])
    }
}

/// Checks that `bytes` decode back to `command`, and returns the suffix to append to `bytes` in the log. The
/// suffix `SEAL` makes decoding fail in any build of the service that would drop a field. `SEAL` is used only
/// if `wants_seal` is set, which means that the service declares no versions.
///
/// # Errors
/// When the bytes do not decode to the same value.
pub fn seal<C: Codec + Serialize>(command: &C, bytes: &[u8], wants_seal: bool) -> io::Result<&'static [u8]> {
    let decoded = C::decode(bytes)?;
    let hash_with = |value: &C, hasher: CommandHasher<'_>| value.serialize(hasher).map_err(io::Error::other);
    let original = hash_with(command, CommandHasher::Whole)?;
    let loses_part_to_null = original.is_lossy_in_json;
    // Two variants of an untagged enum can serialize alike, so their hashes would not tell them apart.
    if discriminant(command) != discriminant(&decoded) {
        return Err(round_trip_error(loses_part_to_null));
    }
    if original.hash == hash_with(&decoded, CommandHasher::Whole)?.hash {
        return Ok(if wants_seal { SEAL } else { NO_SEAL });
    }

    // The type may skip some fields on purpose, which then decode as defaults. Compare again without them.
    let default_fields = RefCell::default();
    hash_with(&decoded, CommandHasher::CollectingDefaults(&default_fields))?;
    // A value that JSON has turned into `null` would look like a skipped field.
    if loses_part_to_null {
        return Err(round_trip_error(loses_part_to_null));
    }
    let without_defaults = CommandHasher::Ignoring(&default_fields.borrow());
    if hash_with(command, without_defaults)?.hash != hash_with(&decoded, without_defaults)?.hash {
        return Err(round_trip_error(loses_part_to_null));
    }
    // Even this build drops a field of the command, so a seal would make its decoding fail.
    Ok(NO_SEAL)
}

fn round_trip_error(loses_part_to_null: bool) -> io::Error {
    io::Error::other(if loses_part_to_null {
        "JSON has `null` for a part of it, such as an infinite number or `Some(None)`, so it would come back as another value"
    } else {
        "it would come back from JSON as another value, for instance as another variant of an untagged enum"
    })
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

    // Compare the scalars that were logged with those that the decoded command has kept.
    let logged = scalars(bytes, parse);
    let kept = scalars(&encoded_again, parse);
    let (Some(logged), Some(kept)) = (logged, kept) else { return Ok(()) };
    let lost = lost_keys(&logged, &kept);
    if lost.is_empty() {
        return Ok(());
    }

    // A field also appears to be lost if the type deserializes it but never serializes it. To detect this
    // case, give the field an invalid value, and decode again. Decoding fails only if the type reads the
    // field.
    let kept_keys: HashSet<u64> = kept.iter().map(|scalar| scalar.key).collect();
    let mut with_invalid_values = Vec::new();
    let mut first_lost_name = None;
    for (piece, name) in split_after_colons(bytes) {
        with_invalid_values.extend_from_slice(piece);
        let Some(name) = name else { continue };
        let key = key_hash(name);
        if !lost.contains(&key) {
            continue;
        }
        first_lost_name.get_or_insert(name);
        // If a field of the same name is kept elsewhere, an invalid value there would prove nothing.
        if !kept_keys.contains(&key) {
            with_invalid_values.extend_from_slice(INVALID_VALUE_AND_DUMMY_KEY);
        }
    }
    let is_field_read = C::decode(&with_invalid_values).is_err();
    if is_field_read {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "this version does not know its field {:?}",
        first_lost_name.unwrap_or_default()
    )))
}

/// Lists the scalars of a JSON text. `None` if it cannot be parsed.
fn scalars<Value: Serialize>(json: &[u8], parse: Parse<Value>) -> Option<Vec<Scalar>> {
    let found = RefCell::default();
    let no_enclosing_key = 0;
    parse(json)?
        .serialize(CommandHasher::CollectingScalars { found: &found, enclosing_key: no_enclosing_key })
        .ok()?;
    Some(found.into_inner())
}

/// Returns the keys of the scalars that are in `logged` but missing from `kept`. A scalar does not count as
/// missing if only its key or only its value has changed, as with an alias or another spelling of a number.
fn lost_keys(logged: &[Scalar], kept: &[Scalar]) -> HashSet<u64> {
    // How often each scalar is in `kept`, minus how often it is in `logged`.
    let mut gains: HashMap<Scalar, i64> = HashMap::new();
    for scalar in logged {
        *gains.entry(*scalar).or_default() -= 1;
    }
    for scalar in kept {
        *gains.entry(*scalar).or_default() += 1;
    }

    let mut new_keys = HashSet::new();
    let mut new_values = HashSet::new();
    for (&Scalar { key, value }, &gain) in &gains {
        if gain > 0 {
            new_keys.insert(key);
            new_values.insert(value);
        }
    }

    let mut lost = HashSet::new();
    for (Scalar { key, value }, gain) in gains {
        let has_only_changed = new_keys.contains(&key) || new_values.contains(&value);
        if gain < 0 && !has_only_changed {
            lost.insert(key);
        }
    }
    lost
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
        let (command, is_whole) = C::decode_watched(json.as_bytes()).unwrap();
        let error = command.check_whole(json.as_bytes()).err()?.to_string();
        assert!(!is_whole, "{json} would not be checked");
        Some(error.strip_prefix("this version does not know its field ").expect(&error).replace('"', ""))
    }

    fn sealed(command: &impl Codec, wants_seal: bool) -> Option<&'static [u8]> {
        let mut bytes = Vec::new();
        command.encode(&mut bytes).unwrap();
        command.seal(&bytes, wants_seal).ok()
    }

    /// [V7-84]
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

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Leaf {
        a: u8,
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Wrapped(Leaf);

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "t", content = "c")]
    enum Adjacent {
        Leaf(Leaf),
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Untagged {
        Leaf(Leaf),
    }

    fn through_raw_text<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Leaf, D::Error> {
        let text = Box::<serde_json::value::RawValue>::deserialize(from)?;
        serde_json::from_str(text.get()).map_err(serde::de::Error::custom)
    }

    /// Each way in which one type can hold another.
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Holder {
        Fields {
            a: u8,
        },
        Wrapped(Wrapped),
        Pair(i128, Leaf),
        Tuple((f64, char, (), Leaf)),
        Optional(Option<Leaf>),
        List(Vec<Leaf>),
        Map(HashMap<u8, Leaf>),
        Adjacent(Adjacent),
        Untagged(Untagged),
        Flattened {
            #[serde(flatten)]
            leaf: Leaf,
        },
        Raw(#[serde(deserialize_with = "through_raw_text")] Leaf),
    }

    crate::json_codec!(Holder);

    /// [V7-84]
    #[test]
    fn only_a_command_that_cannot_have_lost_a_field_skips_the_check() {
        for (pattern, is_plain) in [
            (r#"{"Fields":LEAF}"#, true),
            (r#"{"Wrapped":LEAF}"#, true),
            (r#"{"Pair":[-170141183460469231731687303715884105728,LEAF]}"#, true),
            (r#"{"Tuple":[0.1,"\n",null,LEAF]}"#, true),
            (r#"{"Optional":LEAF}"#, true),
            (r#"{"List":[LEAF]}"#, true),
            (r#"{"Map":{"7":LEAF}}"#, false),
            (r#"{"Adjacent":{"t":"Leaf","c":LEAF}}"#, true),
            (r#"{"Adjacent":{"c":LEAF,"t":"Leaf"}}"#, false),
            (r#"{"Untagged":LEAF}"#, false),
            (r#"{"Flattened":LEAF}"#, false),
            (r#"{"Raw":LEAF}"#, false),
        ] {
            let known = pattern.replace("LEAF", r#"{"a":1}"#) + " ";
            let watched = Holder::decode_watched(known.as_bytes()).unwrap();
            assert_eq!(watched, (serde_json::from_str(&known).unwrap(), is_plain), "{pattern}");
            let optional = Option::<Holder>::decode_watched(format!("\x01{known}").as_bytes()).unwrap();
            assert_eq!(optional, (Some(watched.0), is_plain), "{pattern}");
            Holder::decode_watched(format!("{known}1 ").as_bytes()).unwrap_err();

            let later = pattern.replace("LEAF", r#"{"a":1,"new":2}"#) + " ";
            assert_eq!(dropped::<Holder>(&later).as_deref(), Some("new"), "{pattern}");
        }
    }

    /// The writer has a `Vec`, or a map with other keys [V7-89].
    #[test]
    fn items_that_a_set_or_a_map_merges_are_dropped() {
        #[derive(Serialize, Deserialize)]
        enum Merging {
            Set(std::collections::BTreeSet<u8>),
            Map(HashMap<Color, Leaf>),
        }
        #[derive(PartialEq, Eq, Hash, Serialize, Deserialize)]
        enum Color {
            #[serde(other)]
            Other,
        }
        crate::json_codec!(Merging);
        assert_eq!(dropped::<Merging>(r#"{"Set":[1,2]} "#), None);
        assert_eq!(dropped::<Merging>(r#"{"Set":[1,1,2]} "#).as_deref(), Some("Set"));
        assert_eq!(dropped::<Merging>(r#"{"Map":{"Red":{"a":1},"Blue":{"a":2}}} "#).as_deref(), Some("a"));
    }

    #[test]
    fn only_a_skipped_value_may_be_no_text() {
        let skipped = b"{\"Fields\":{\"a\":1,\"new\":\"\xff\"}}";
        assert_eq!(Holder::decode(skipped).unwrap(), Holder::Fields { a: 1 });
        assert_eq!(Holder::decode_watched(skipped).unwrap(), (Holder::Fields { a: 1 }, false));
        assert!(Sample::decode(b"{\"names\":[\"\xff\"],\"steps\":[]}").is_err());
    }

    #[test]
    fn a_command_of_any_length_has_the_bytes_of_serde_json() {
        for length in 0..600 {
            let sample = Sample {
                names: HashSet::from(["n".repeat(length)]),
                steps: (0..length / 10).map(|_| Step::Delete { key: 1 }).collect(),
                ..Sample::default()
            };
            let mut bytes = Vec::new();
            sample.encode(&mut bytes).unwrap();
            assert_eq!(bytes, serde_json::to_vec(&sample).unwrap());
            sample.encode(&mut &mut bytes[1..]).unwrap_err();

            // The seal notices a change anywhere in a long text.
            let mut changed = serde_json::to_vec(&sample).unwrap();
            assert_eq!(sample.seal(&changed, true).unwrap(), SEAL);
            if length > 0 {
                let start = changed.iter().position(|byte| *byte == b'[').unwrap() + 2;
                changed[start + length * (length % 5) / 5] = b'm';
                sample.seal(&changed, true).unwrap_err();
            }
        }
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
