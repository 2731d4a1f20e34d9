//! Distinguishes the repeat of a numbered request from another command with the same number [V7-61].
//!
//! A client that reuses a number by mistake should get an error, and not the answer to its earlier command.
//! Comparing bytes would reject honest repeats, because another process may encode `{"a":1,"b":2}` as
//! `{"b":2,"a":1}`, and a newer build may add `"c":null`. A *fingerprint* is a set of hashes that tolerates
//! such differences.

use rsl_core_protocol::wire::checksum;

/// JSON that is nested deeper than this is treated as plain bytes.
const MAX_DEPTH: usize = 128;

/// The hashes of a command. A comparison may miss a difference between two commands, but never reports a
/// false difference.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fingerprint {
    /// The hash that is saved in checkpoints and stores. Their formats have no room for the other fields of
    /// this struct.
    pub(crate) stored: u64,
    /// A hash that is the same for all encodings of the command. `None` if the fingerprint was loaded from a
    /// saved state.
    loose: Option<u32>,
    fields: Fields,
    /// True if the same command may have another encoding with a different `stored` hash. For example, the
    /// order of a JSON array may vary, or a later build may add an empty field.
    has_other_forms: bool,
}

/// A summary of the fields in the JSON of a command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Fields {
    /// A bit set: each field name sets one bit, chosen by its hash.
    names: u64,
    /// A bit set: each non-empty string, number or literal sets one bit, chosen by a hash of the value and
    /// its field name.
    values: u64,
}

impl Fields {
    /// Whether `other` may be the same command as `self`, written by a build that has additional fields.
    const fn is_part_of(self, other: Fields) -> bool {
        self.names != 0
            && self.names != other.names
            && self.names & !other.names == 0
            && self.values & !other.values == 0
    }
}

impl From<u64> for Fingerprint {
    fn from(stored: u64) -> Fingerprint {
        Fingerprint { stored, loose: None, fields: Fields::default(), has_other_forms: false }
    }
}

impl Fingerprint {
    fn new(stored: u64, loose: u64, has_other_forms: bool) -> Fingerprint {
        Fingerprint { stored, loose: Some((loose >> 32) as u32), fields: Fields::default(), has_other_forms }
    }

    /// Computes the fingerprint of a command. The command is hashed as JSON if possible, and otherwise as
    /// plain bytes.
    pub fn of(command: &[u8]) -> Fingerprint {
        let stored = stored_hash(command);
        // An encoded `Option` has the byte 1 before its value, so skip that byte to find the JSON. The
        // `stored` hash treats such a command as plain bytes, and therefore depends on the order of the
        // fields.
        let json = command.strip_prefix(&[1]).unwrap_or(command);
        if !starts_like_json(json) {
            return Fingerprint::new(stored, stored, false);
        }
        let Some(LooseHash { hash, fields, has_other_forms }) = loose_hash(json) else {
            return Fingerprint::new(stored, stored, false);
        };
        let is_in_option = json.len() < command.len();
        Fingerprint { fields, ..Fingerprint::new(stored, hash, has_other_forms || is_in_option) }
    }

    /// The fingerprint of a command whose bytes may come in any order.
    pub(crate) fn of_unordered(command: &[u8]) -> Fingerprint {
        let sum = command.iter().fold(0, |sum: u64, byte| sum.wrapping_add(mix(1, (*byte).into())));
        Fingerprint::new(stored_hash(command), sum, true)
    }

    /// Whether the repeated request certainly has a different command from the first request.
    pub(crate) fn contradicts(self, repeat: Fingerprint) -> bool {
        let has_other_fields = self.fields.is_part_of(repeat.fields) || repeat.fields.is_part_of(self.fields);
        if self.stored == repeat.stored || has_other_fields {
            return false;
        }
        match self.loose {
            Some(loose) => Some(loose) != repeat.loose,
            // Only the stored hashes can be compared, and they may differ between forms of one command.
            None => !repeat.has_other_forms,
        }
    }
}

/// The JSON forms of the default values of common Rust and .NET types.
const EMPTY: [&str; 10] = [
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

/// A JSON array or object whose closing bracket has not been read yet.
#[derive(Default)]
struct Container {
    /// The sum of the items' hashes, which does not depend on their order.
    sum: u64,
    items: usize,
    /// The hash of the name of the JSON field whose value comes next.
    name: Option<u64>,
}

/// A hash of JSON that ignores all order, and all fields that are zero, empty or `null`.
struct LooseHash {
    hash: u64,
    fields: Fields,
    /// The hash has ignored something.
    has_other_forms: bool,
}

const fn starts_like_json(bytes: &[u8]) -> bool {
    matches!(bytes.first(), Some(b'{' | b'['))
}

/// Hashes JSON loosely. `None` if the brackets and quotes do not match.
fn loose_hash(json: &[u8]) -> Option<LooseHash> {
    let mut open = Vec::<Container>::new();
    let mut unread = json;
    let mut has_other_forms = false;
    let mut fields = Fields::default();
    loop {
        unread =
            &unread[unread.iter().position(|byte| !matches!(byte, b',' | b' ' | b'\t' | b'\r' | b'\n'))?..];
        let is_token = !matches!(unread[0], b'}' | b']');
        // Hash the next token, or the array or object that ends here. An empty value has the hash 0.
        let value = match unread[0] {
            b'{' | b'[' if open.len() == MAX_DEPTH => return None,
            b'{' | b'[' => {
                open.push(Container::default());
                unread = &unread[1..];
                continue;
            }
            end @ (b'}' | b']') => {
                let Container { sum, items, .. } = open.pop()?;
                has_other_forms |= end == b']' && items > 1;
                unread = &unread[1..];
                sum
            }
            _ => {
                let token = unread.split_off(..token_length(unread)?)?;
                let is_empty = EMPTY.iter().any(|empty| empty.as_bytes() == token);
                if is_empty { 0 } else { token.iter().fold(1, |hash, byte| mix(hash, (*byte).into())) }
            }
        };
        let Some(parent) = open.last_mut() else {
            return unread.trim_ascii().is_empty().then_some(LooseHash {
                hash: value,
                fields,
                has_other_forms,
            });
        };
        // A token before a colon is a field's name. The top six bits of a hash select its bit in `fields`.
        if let Some(after) = unread.trim_ascii_start().strip_prefix(b":") {
            parent.name = Some(value);
            unread = after;
            fields.names |= 1 << (value >> 58);
            continue;
        }
        if is_token && value != 0 {
            fields.values |= 1 << (mix(parent.name.unwrap_or_default(), value) >> 58);
        }
        match parent.name.take() {
            Some(_) if value == 0 => has_other_forms = true,
            name => parent.sum = parent.sum.wrapping_add(mix(mix(2, name.unwrap_or_default()), value)),
        }
        parent.items += 1;
    }
}

/// The length of the string, number or literal at the start of `json`.
fn token_length(json: &[u8]) -> Option<usize> {
    let Some(text) = json.strip_prefix(b"\"") else {
        return json.iter().position(|byte| b",:]} \t\r\n".contains(byte)).filter(|length| *length > 0);
    };
    let mut is_escaped = false;
    for (index, &byte) in text.iter().enumerate() {
        if byte == b'"' && !is_escaped {
            // Count both quotes.
            return Some(index + 2);
        }
        is_escaped = !is_escaped && byte == b'\\';
    }
    None
}

/// A hash of a command. In JSON the order of an object's members does not count, because another process may
/// write a map in another order. Checkpoints store the hash, so this function must never change.
fn stored_hash(command: &[u8]) -> u64 {
    if starts_like_json(command)
        && let Some(hash) = json_hash(command.trim_ascii_end())
    {
        return hash;
    }
    checksum(command)
}

const fn mix(hash: u64, more: u64) -> u64 {
    let mixed = (hash.rotate_left(23) ^ more).wrapping_add(1).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    mixed ^ (mixed >> 31)
}

/// An opening bracket whose closing bracket [`json_hash`] has not read yet.
enum Bracket {
    Array,
    Object { hash_before: u64, sum_of_fields: u64 },
}

/// Hashes JSON. `None` unless the brackets and quotes match.
fn json_hash(json: &[u8]) -> Option<u64> {
    let mut open: Vec<Bracket> = Vec::new();
    let mut hash = 0;
    let mut is_in_string = false;
    let mut is_escaped = false;
    for &byte in json {
        hash = match byte {
            _ if is_in_string => {
                is_in_string = is_escaped || byte != b'"';
                is_escaped = !is_escaped && byte == b'\\';
                mix(hash, byte.into())
            }
            b'{' | b'[' if open.len() == MAX_DEPTH => return None,
            b'{' => {
                open.push(Bracket::Object { hash_before: hash, sum_of_fields: 0 });
                0
            }
            b',' if let Some(Bracket::Object { sum_of_fields, .. }) = open.last_mut() => {
                *sum_of_fields = sum_of_fields.wrapping_add(hash);
                0
            }
            b'}' => match open.pop()? {
                Bracket::Object { hash_before, sum_of_fields } => {
                    mix(hash_before, sum_of_fields.wrapping_add(hash))
                }
                Bracket::Array => return None,
            },
            b'[' => {
                open.push(Bracket::Array);
                mix(hash, byte.into())
            }
            b']' => match open.pop()? {
                Bracket::Array => mix(hash, byte.into()),
                Bracket::Object { .. } => return None,
            },
            _ => {
                is_in_string = byte == b'"';
                mix(hash, byte.into())
            }
        };
    }
    (open.is_empty() && !is_in_string).then_some(hash)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// [V7-61]
    #[test]
    fn no_form_of_the_same_command_contradicts_it() {
        // Whether the repeat is refused while the first command is known, and after a load.
        for (first, repeat, refused) in [
            (r#"{"a":["x","y\\"]}"#, r#"{"a":["y\\","x"]} "#, [false, false]),
            (r#"{"a":5}"#, r#"{"a":5,"b":null,"c":{"d":0,"e":[]},"f":""}"#, [false, false]),
            ("\x01{\"a\":1,\"b\":2}", "\x01{\"b\":2,\"a\":1}", [false, false]),
            (r#"{"a":5}"#, r#"{"a":5,"b":"00:00:00"}"#, [false, false]),
            (r#"{"a":5}"#, r#"{"a":5,"b":"EUR"}"#, [false, true]),
            (r#"{"Put":{"a":5,"b":"EUR"}}"#, r#"{"Put":{"a":5}}"#, [false, true]),
            (r#"{"a":5}"#, r#"{"a":6,"b":"EUR"}"#, [true, true]),
            (r#"{"$type":"put","Key":"a","Value":"x"}"#, r#"{"$type":"delete","Key":"a"}"#, [true, true]),
            (r#"{"Put":5}"#, r#"{"Delete":5}"#, [true, true]),
            (r#"{"a":5}"#, r#"{"a":6}"#, [true, true]),
            (r#"{"a":1,"b":2}"#, r#"{"a":2,"b":1}"#, [true, true]),
            (r#"{"a":[1,2]}"#, r#"{"a":[1,3]}"#, [true, false]),
            (r#"{"a":[0]}"#, r#"{"a":[0,0]}"#, [true, false]),
            (r#"{"a":5}"#, r#"{"a":0}"#, [true, false]),
            ("{:", "{::", [true, true]),
            ("12", "21", [true, true]),
        ] {
            let [first, repeat] = [first, repeat].map(|command| Fingerprint::of(command.as_bytes()));
            assert_eq!([first, first.stored.into()].map(|first| first.contradicts(repeat)), refused);
        }
        let [first, same, other] = [b"abc", b"cab", b"abd"].map(|command| Fingerprint::of_unordered(command));
        assert_eq!([same, other].map(|repeat| first.contradicts(repeat)), [false, true]);
        assert!(!Fingerprint::from(first.stored).contradicts(same));
    }

    /// [V7-61]
    #[test]
    fn only_the_order_in_an_object_does_not_count() {
        for (one, other, is_same) in [
            (r#"{"a":1,"b":{"c":[1,2],"d":"}"}}"#, r#"{"b":{"d":"}","c":[1,2]},"a":1} "#, true),
            (r#"[{"a":"\",","b":2}]"#, r#"[{"b":2,"a":"\","}]"#, true),
            (r#"{"a":1,"b":2}"#, r#"{"a":2,"b":1}"#, false),
            (r#"{"a":[1,2,3,4]}"#, r#"{"a":[1,3,2,4]}"#, false),
            (r#"{"a":"w,x,y,z"}"#, r#"{"a":"w,y,x,z"}"#, false),
            (r#"{"a":{"x":1},"b":{"x":2}}"#, r#"{"a":{"x":2},"b":{"x":1}}"#, false),
            ("{1,2", "{2,1", false),
            ("text", "text ", false),
        ] {
            assert_eq!(
                stored_hash(one.as_bytes()) == stored_hash(other.as_bytes()),
                is_same,
                "{one} {other}"
            );
        }
        let deep = ["[".repeat(1000), "]".repeat(1000)].concat();
        assert_eq!(stored_hash(deep.as_bytes()), checksum(deep.as_bytes()));
        assert_eq!(stored_hash(br#"{"a":[1],"b":2}"#), 16_112_275_048_746_826_570);
    }
}
