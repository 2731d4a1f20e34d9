//! A hash of JSON that ignores all order, and all fields that are zero, empty or `null` [V7-61].
//!
//! A *token* is a string, number or literal. The hash of an array or object is the sum of its items' hashes,
//! so their order does not count.

use super::{MAX_DEPTH, mix, starts_like_json};

/// The JSON forms of the default values of common Rust and .NET types.
const EMPTY_TOKENS: [&str; 10] = [
    "null",
    "false",
    "0",
    "0.0",
    r#""""#,
    r#""00:00:00""#,
    r#""0001-01-01""#,
    r#""0001-01-01T00:00:00""#,
    r#""0001-01-01T00:00:00+00:00""#,
    r#""00000000-0000-0000-0000-000000000000""#,
];

/// The hash of the `EMPTY_TOKENS`. An array or object in which no item counts has this hash too.
const EMPTY_HASH: u64 = 0;

pub(super) struct LooseHash {
    pub(super) hash: u64,
    pub(super) fields: Fields,
    /// The hash has ignored an empty field or the order of an array, which the stored hash does not ignore.
    pub(super) has_other_forms: bool,
}

/// A summary of the fields in the JSON of a command, as two Bloom filters with one bit for each item.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Fields {
    /// The names of the fields.
    names: u64,
    /// The values that are non-empty tokens, each hashed together with the name of its field.
    values: u64,
}

impl Fields {
    /// Whether `other` may be the same command as `self`, written by a build that has additional fields.
    pub(super) const fn is_extended_by(self, other: Fields) -> bool {
        let has_fields = self.names != 0;
        let adds_names = is_subset(self.names, other.names) && self.names != other.names;
        has_fields && adds_names && is_subset(self.values, other.values)
    }
}

const fn is_subset(bits: u64, superset: u64) -> bool {
    bits & !superset == 0
}

/// The bit that stands for `hash` in a filter of [`Fields`]. The top six bits of the hash select it.
const fn filter_bit(hash: u64) -> u64 {
    1 << (hash >> 58)
}

/// An array or object whose closing bracket has not been read yet.
#[derive(Default)]
struct Container {
    /// The sum of the items' hashes.
    sum: u64,
    item_count: usize,
    /// The hash of the name of the field whose value comes next. `None` in an array.
    pending_name: Option<u64>,
}

/// Hashes JSON loosely. `None` if it is no array or object, or if its brackets and quotes do not match.
pub(super) fn loose_hash(json: &[u8]) -> Option<LooseHash> {
    if !starts_like_json(json) {
        return None;
    }
    let mut containers = Vec::<Container>::new();
    let mut unread = json;
    let mut has_other_forms = false;
    let mut fields = Fields::default();
    loop {
        unread = skip_separators(unread)?;
        let first_byte = unread[0];
        if matches!(first_byte, b'{' | b'[') {
            if containers.len() == MAX_DEPTH {
                return None;
            }
            containers.push(Container::default());
            unread = &unread[1..];
            continue;
        }

        // Hash the next token, or the container that ends here.
        let is_token = !matches!(first_byte, b'}' | b']');
        let hash = if is_token {
            let token = unread.split_off(..token_length(unread)?)?;
            token_hash(token)
        } else {
            let closed = containers.pop()?;
            let ignores_array_order = first_byte == b']' && closed.item_count > 1;
            has_other_forms |= ignores_array_order;
            unread = &unread[1..];
            closed.sum
        };

        let Some(parent) = containers.last_mut() else {
            // The outermost container has ended. Only white space may follow.
            let is_at_end = unread.trim_ascii().is_empty();
            return is_at_end.then_some(LooseHash { hash, fields, has_other_forms });
        };

        // Before a colon, it is the name of a field.
        if let Some(after_colon) = unread.trim_ascii_start().strip_prefix(b":") {
            parent.pending_name = Some(hash);
            fields.names |= filter_bit(hash);
            unread = after_colon;
            continue;
        }

        // Otherwise it is the value of a field, or an item of an array.
        let name = parent.pending_name.take();
        let name_hash = name.unwrap_or_default();
        if is_token && hash != EMPTY_HASH {
            fields.values |= filter_bit(mix(name_hash, hash));
        }
        let is_empty_field = name.is_some() && hash == EMPTY_HASH;
        if is_empty_field {
            has_other_forms = true;
        } else {
            parent.sum = parent.sum.wrapping_add(mix(mix(2, name_hash), hash));
        }
        parent.item_count += 1;
    }
}

/// Skips commas and white space. `None` if nothing follows them.
fn skip_separators(json: &[u8]) -> Option<&[u8]> {
    let start = json.iter().position(|byte| !matches!(byte, b',' | b' ' | b'\t' | b'\r' | b'\n'))?;
    Some(&json[start..])
}

fn token_hash(token: &[u8]) -> u64 {
    if EMPTY_TOKENS.iter().any(|empty| empty.as_bytes() == token) {
        return EMPTY_HASH;
    }
    token.iter().fold(1, |hash, byte| mix(hash, (*byte).into()))
}

/// The length of the token at the start of `json`. `None` if there is none, or if it does not end.
fn token_length(json: &[u8]) -> Option<usize> {
    let Some(after_quote) = json.strip_prefix(b"\"") else {
        // A number or literal ends at the next delimiter.
        return json.iter().position(|byte| b",:]} \t\r\n".contains(byte)).filter(|length| *length > 0);
    };
    let mut is_escaped = false;
    for (index, &byte) in after_quote.iter().enumerate() {
        if byte == b'"' && !is_escaped {
            // Count both quotes.
            return Some(index + 2);
        }
        is_escaped = byte == b'\\' && !is_escaped;
    }
    None
}
