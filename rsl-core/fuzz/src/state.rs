//! The state of the target `saved_state`. It has a field for each kind of value that `serde` knows.

use std::collections::{BTreeMap, BTreeSet};

use rsl_core::replicated::Application;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// Every field may be missing, so that short inputs load too.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct State {
    flag: bool,
    small: (u8, i16, char),
    wide: (u128, i128),
    floats: (f32, f64),
    text: String,
    nested: Option<Option<()>>,
    list: Vec<Shape>,
    set: BTreeSet<i64>,
    by_number: BTreeMap<u32, String>,
    by_pair: BTreeMap<(u8, u8), bool>,
    tagged: Vec<Tagged>,
    any: Value,
    children: Vec<State>,
}

#[derive(Debug, Serialize, Deserialize)]
enum Shape {
    Unit,
    Newtype(Option<Box<Shape>>),
    Tuple(u8, i8),
    Struct { name: String },
}

/// `serde` buffers the values of such a type.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Tagged {
    Empty,
    Open {
        limit: f64,
        #[serde(flatten)]
        more: Details,
    },
}

#[derive(Debug, Serialize, Deserialize)]
struct Details {
    counts: BTreeMap<String, u64>,
}

impl State {
    /// A state that is saved as JSON.
    #[must_use]
    pub fn for_json() -> State {
        let more = Details { counts: [("a".to_owned(), 1)].into() };
        State {
            flag: true,
            small: (1, -2, 'é'),
            floats: (0.1, -2.5e300),
            text: "a\"\n".to_owned(),
            list: vec![
                Shape::Unit,
                Shape::Newtype(Some(Box::new(Shape::Tuple(1, -1)))),
                Shape::Struct { name: "n".to_owned() },
            ],
            set: [-1, 7].into(),
            by_number: [(3, "three".to_owned())].into(),
            tagged: vec![Tagged::Empty, Tagged::Open { limit: 1.5, more }],
            any: json!({ "a": [1, null, "b"] }),
            children: vec![State::default()],
            ..State::default()
        }
    }

    /// A state that JSON would change, and that is saved as CBOR.
    #[must_use]
    pub fn for_cbor() -> State {
        State {
            wide: (u128::MAX, i128::MIN),
            floats: (f32::NAN, f64::INFINITY),
            nested: Some(None),
            by_pair: [((1, 2), true)].into(),
            ..State::for_json()
        }
    }

    /// A state that is too deep for JSON, and that a thread with a larger stack loads.
    #[must_use]
    pub fn deep() -> State {
        State { any: (0..200).fold(Value::Null, |inner, _| json!([inner])), ..State::default() }
    }
}

impl Application for State {
    type Command = ();
    type Answer = ();

    fn apply(&mut self, (): ()) {}

    rsl_core::serde_state!(State);
}
