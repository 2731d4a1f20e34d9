//! Distinguishes the repeat of a numbered request from another command with the same number [V7-61].

use rsl_core_protocol::wire::checksum;

/// Deeper JSON counts as plain bytes.
const MAX_DEPTH: usize = 128;

/// A hash of a command. In JSON the order of an object's members does not count, because another process may write a map in another order.
/// Checkpoints store the hash, so this function must never change.
pub(super) fn fingerprint(command: &[u8]) -> u64 {
    let as_json = matches!(command.first(), Some(b'{' | b'[')).then(|| of_json(command.trim_ascii_end()));
    as_json.flatten().unwrap_or_else(|| checksum(command))
}

const fn mix(hash: u64, more: u64) -> u64 {
    let mixed = (hash.rotate_left(23) ^ more).wrapping_add(1).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    mixed ^ (mixed >> 31)
}

/// `None` unless the brackets and quotes match.
fn of_json(json: &[u8]) -> Option<u64> {
    // For each open object: the hash before it, and the sum of its members so far. An array has neither.
    let mut open: Vec<Option<(u64, u64)>> = Vec::new();
    let (mut hash, mut is_text, mut is_escaped) = (0, false, false);
    for &byte in json {
        hash = match byte {
            _ if is_text => {
                (is_text, is_escaped) = (is_escaped || byte != b'"', !is_escaped && byte == b'\\');
                mix(hash, byte.into())
            }
            b'{' | b'[' if open.len() == MAX_DEPTH => return None,
            b'{' => {
                open.push(Some((hash, 0)));
                0
            }
            b',' if let Some(Some((_, sum))) = open.last_mut() => {
                *sum = sum.wrapping_add(hash);
                0
            }
            b'}' => open.pop()?.map(|(before, sum)| mix(before, sum.wrapping_add(hash)))?,
            b']' if open.pop()?.is_some() => return None,
            _ => {
                open.extend((byte == b'[').then_some(None));
                is_text = byte == b'"';
                mix(hash, byte.into())
            }
        };
    }
    (open.is_empty() && !is_text).then_some(hash)
}

#[cfg(test)]
mod tests {
    use super::*;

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
                fingerprint(one.as_bytes()) == fingerprint(other.as_bytes()),
                is_same,
                "{one} {other}"
            );
        }
        let deep = ["[".repeat(1000), "]".repeat(1000)].concat();
        assert_eq!(fingerprint(deep.as_bytes()), checksum(deep.as_bytes()));
        assert_eq!(fingerprint(br#"{"a":[1],"b":2}"#), 16_112_275_048_746_826_570);
    }
}
