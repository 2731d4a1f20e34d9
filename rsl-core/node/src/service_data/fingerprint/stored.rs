//! The hash of a command that checkpoints and stores keep. Its value must never change [V7-61].
//!
//! In JSON, the order of an object's fields does not count, because another process may write a map in
//! another order. So each field is hashed by itself, and the object's hash is made from the sum of those.

use rsl_core_protocol::wire::checksum;

use super::{MAX_DEPTH, mix, starts_like_json};

/// Hashes a command as JSON if possible, and otherwise as plain bytes.
pub(super) fn stored_hash(command: &[u8]) -> u64 {
    if starts_like_json(command)
        && let Some(hash) = json_hash(command.trim_ascii_end())
    {
        return hash;
    }
    checksum(command)
}

/// An array or object whose closing bracket has not been read yet.
enum Container {
    Array,
    Object {
        /// The running hash at the opening brace.
        hash_before: u64,
        /// The sum of the hashes of the completed fields.
        sum_of_fields: u64,
    },
}

/// Hashes JSON. `None` unless the brackets and quotes match.
fn json_hash(json: &[u8]) -> Option<u64> {
    let mut containers: Vec<Container> = Vec::new();
    // The running hash. It begins anew at 0 with each field of an object.
    let mut hash = 0;
    let mut is_in_string = false;
    let mut is_escaped = false;
    for &byte in json {
        if is_in_string {
            let is_closing_quote = byte == b'"' && !is_escaped;
            is_in_string = !is_closing_quote;
            is_escaped = byte == b'\\' && !is_escaped;
            hash = mix(hash, byte.into());
            continue;
        }
        match byte {
            b'{' | b'[' if containers.len() == MAX_DEPTH => return None,
            b'{' => {
                containers.push(Container::Object { hash_before: hash, sum_of_fields: 0 });
                hash = 0;
            }
            b',' if let Some(Container::Object { sum_of_fields, .. }) = containers.last_mut() => {
                *sum_of_fields = sum_of_fields.wrapping_add(hash);
                hash = 0;
            }
            b'}' => {
                let Container::Object { hash_before, sum_of_fields } = containers.pop()? else { return None };
                hash = mix(hash_before, sum_of_fields.wrapping_add(hash));
            }
            b'[' => {
                containers.push(Container::Array);
                hash = mix(hash, byte.into());
            }
            b']' => {
                let Container::Array = containers.pop()? else { return None };
                hash = mix(hash, byte.into());
            }
            _ => {
                is_in_string = byte == b'"';
                hash = mix(hash, byte.into());
            }
        }
    }
    let is_complete = containers.is_empty() && !is_in_string;
    is_complete.then_some(hash)
}
