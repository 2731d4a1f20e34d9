//! Any bytes as a command whose repeat is compared with it: no panic, and an honest repeat never counts as
//! another command, even if its JSON has the fields in another order.

#![no_main]

// The library keeps the comparison to itself.
#[path = "../../node/src/service_data"]
mod service_data {
    #[allow(dead_code, reason = "only the library saves a fingerprint")]
    pub mod fingerprint;
}

use libfuzzer_sys::fuzz_target;
use serde_json::Value;

use crate::service_data::fingerprint::Fingerprint;

fuzz_target!(|data: &[u8]| {
    assert_repeats(data, data);
    let Ok(value @ (Value::Object(_) | Value::Array(_))) = serde_json::from_slice(data) else { return };
    assert_repeats(value.to_string().as_bytes(), with_fields_reversed(&value).as_bytes());
});

/// The repeat must pass while the first command is known, and after a load, which keeps only one hash of it.
fn assert_repeats(first: &[u8], repeat: &[u8]) {
    let first = Fingerprint::of(first);
    let repeat = Fingerprint::of(repeat);
    assert!(!first.contradicts(repeat));
    assert!(!Fingerprint::from(first.stored).contradicts(repeat));
}

fn with_fields_reversed(value: &Value) -> String {
    match value {
        Value::Array(items) => {
            let items: Vec<String> = items.iter().map(with_fields_reversed).collect();
            format!("[{}]", items.join(","))
        }
        Value::Object(fields) => {
            let mut texts = Vec::new();
            for (name, field) in fields.iter().rev() {
                texts.push(format!("{}:{}", Value::from(name.as_str()), with_fields_reversed(field)));
            }
            format!("{{{}}}", texts.join(","))
        }
        plain => plain.to_string(),
    }
}
