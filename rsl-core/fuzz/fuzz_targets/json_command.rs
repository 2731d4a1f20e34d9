//! Any bytes as a command of `json_codec!` in the log. A command is sealed exactly if JSON gives it back, and
//! a sealed command passes its check unless it has a field that the type does not know.

#![no_main]
#![allow(clippy::disallowed_types, reason = "the seal must not depend on the order of a hash table")]

use std::collections::{BTreeMap, HashSet};

use libfuzzer_sys::fuzz_target;
use rsl_core::replicated::Codec;
use serde::{Deserialize, Serialize};

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Payment {
    #[serde(alias = "sum")]
    amount: u128,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    parts: Vec<Payment>,
    by: BTreeMap<String, Means>,
    /// Its copy has another order.
    names: HashSet<String>,
    limit: Option<f64>,
    nested: Option<Option<u8>>,
    steps: Vec<Step>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Means {
    Cash,
    Card { number: u64 },
}

/// JSON reads a `Put` as a `Delete`.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Step {
    Delete { key: u8 },
    Put { key: u8, value: u8 },
}

rsl_core::json_codec!(Payment);

const NEW_FIELD: &str = "of a later build";

fuzz_target!(|data: &[u8]| {
    if let Err(error) = Option::<Payment>::decode(data) {
        drop(Option::<Payment>::locate_error(data, error));
    }
    let mut command = match Payment::decode(data) {
        Ok(command) => command,
        Err(error) => {
            let why = error.to_string();
            assert!(Payment::locate_error(data, error).to_string().ends_with(&why));
            return;
        }
    };
    let verdict = command.check_whole(data);
    assert!(verdict.is_ok() || data.ends_with(b" "), "only a sealed command is checked");
    let (watched, _) = Payment::decode_watched(data).expect("watching changes nothing");
    assert_eq!(watched, command);
    check_seal(&command);
    add_what_json_may_change(&mut command);
    check_seal(&command);
});

/// No decoded command has such a value, so the amount chooses one.
fn add_what_json_may_change(command: &mut Payment) {
    let [choice, key, value, ..] = command.amount.to_le_bytes();
    let part = match command.parts.last_mut() {
        Some(part) => part,
        None => command,
    };
    match choice % 4 {
        0 => part.limit = Some(f64::from(key) / f64::from(value)),
        1 => part.nested = Some(None),
        2 => part.steps.push(Step::Put { key, value }),
        _ => part.limit = Some(f64::from_bits(part.amount as u64)),
    }
}

fn check_seal(command: &Payment) {
    let mut bytes = Vec::new();
    command.encode(&mut bytes).expect("memory takes it");
    let copy = Payment::decode(&bytes).ok();
    let seal = command.seal(&bytes, true);
    assert_eq!(seal.is_ok(), copy.as_ref() == Some(command), "{command:?}");
    let (Ok(seal), Some(copy)) = (seal, copy) else { return };
    bytes.extend(seal);
    copy.check_whole(&bytes).expect("the same build knows every field");

    // The check goes by names, so the new field must not share its name with a key of a map.
    let text = String::from_utf8(bytes).expect("JSON is text");
    if !text.contains(NEW_FIELD) {
        let later = text.replacen('{', &format!("{{\"{NEW_FIELD}\":1,"), 1);
        let (without_field, is_whole) =
            Payment::decode_watched(later.as_bytes()).expect("`serde` ignores the field");
        assert!(!is_whole, "a command with an unknown field is checked");
        let error = without_field.check_whole(later.as_bytes()).expect_err("a field was dropped");
        assert!(error.to_string().contains(NEW_FIELD), "{error}");
    }
}
