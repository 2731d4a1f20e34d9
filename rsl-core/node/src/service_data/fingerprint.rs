//! Distinguishes the repeat of a numbered request from another command with the same number [V7-61].
//!
//! A client that reuses a number by mistake should get an error, and not the answer to its earlier command.
//! But an honest repeat may have other bytes: another process may encode `{"a":1,"b":2}` as `{"b":2,"a":1}`,
//! and a newer build may add `"c":null`. So a *fingerprint* has three hashes. A numbered request gets the
//! answer only if the stored ones are equal, and the others tell whether it is certainly another command:
//!
//! | hash | what it ignores | where it is kept |
//! |---|---|---|
//! | stored | the order of the fields in a JSON object | in checkpoints and stores |
//! | loose | also the order in arrays, and fields with an empty value | only in memory |
//! | fields | also fields that only one of two commands has | only in memory |
//!
//! An idempotency key has a fingerprint only if it comes without a request hash.

mod loose;
mod stored;

use self::loose::{Fields, loose_hash};
use self::stored::stored_hash;

/// JSON that is nested deeper than this is treated as plain bytes.
const MAX_DEPTH: usize = 128;

/// The byte that precedes the value of an encoded `Some`.
const SOME_TAG: u8 = 1;

/// The hashes of a command. A comparison may miss a difference between two commands.
///
/// It can also report a false difference, if a repeat comes from a build that has added or dropped a field:
/// - The first fingerprint was loaded from a saved state, so only the stored hashes can be compared. The
///   repeat is then tolerated only if it contains something that the loose hash ignores.
/// - The field is not empty, and its name collides with another in the 64-bit filter of names.
/// - The command is not JSON, so every change of its bytes counts.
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

/// The fingerprint that a saved state has kept.
impl From<u64> for Fingerprint {
    fn from(stored: u64) -> Fingerprint {
        Fingerprint { stored, loose: None, fields: Fields::default(), has_other_forms: false }
    }
}

impl Fingerprint {
    /// Computes the fingerprint of a command. The command is hashed as JSON if possible, and otherwise as
    /// plain bytes.
    pub fn of(command: &[u8]) -> Fingerprint {
        let stored = stored_hash(command);
        let payload = command.strip_prefix(&[SOME_TAG]).unwrap_or(command);
        let Some(loose) = loose_hash(payload) else {
            // Plain bytes have only one form, so the stored hash serves as the loose one too.
            return Fingerprint { loose: Some(upper_half(stored)), ..Fingerprint::from(stored) };
        };
        // The stored hash treats JSON after a tag as plain bytes, so it depends on the order of the fields.
        let has_tag = payload.len() < command.len();
        Fingerprint {
            stored,
            loose: Some(upper_half(loose.hash)),
            fields: loose.fields,
            has_other_forms: loose.has_other_forms || has_tag,
        }
    }

    /// The fingerprint of a command whose bytes may come in any order.
    pub(crate) fn of_unordered(command: &[u8]) -> Fingerprint {
        let sum = command.iter().fold(0, |sum: u64, byte| sum.wrapping_add(mix(1, (*byte).into())));
        Fingerprint {
            stored: stored_hash(command),
            loose: Some(upper_half(sum)),
            fields: Fields::default(),
            has_other_forms: true,
        }
    }

    /// Whether `repeat` counts as another command than this one, the first with that number.
    pub(crate) fn contradicts(self, repeat: Fingerprint) -> bool {
        if self.stored == repeat.stored {
            return false;
        }
        // One of the two may come from a build whose command has additional fields.
        if self.fields.is_extended_by(repeat.fields) || repeat.fields.is_extended_by(self.fields) {
            return false;
        }
        match self.loose {
            Some(loose) => Some(loose) != repeat.loose,
            // Only the stored hashes can be compared, and they may differ between forms of one command.
            None => !repeat.has_other_forms,
        }
    }
}

const fn upper_half(hash: u64) -> u32 {
    (hash >> 32) as u32
}

const fn starts_like_json(bytes: &[u8]) -> bool {
    matches!(bytes.first(), Some(b'{' | b'['))
}

/// Adds `input` to a hash. Stored hashes depend on this function, so it must never change.
const fn mix(hash: u64, input: u64) -> u64 {
    let mixed = (hash.rotate_left(23) ^ input).wrapping_add(1).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    mixed ^ (mixed >> 31)
}

#[cfg(test)]
mod tests {
    use rsl_core_protocol::wire::checksum;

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
