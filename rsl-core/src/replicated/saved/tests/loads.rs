//! What a load does with skipped fields, and with saved values that have no field [V7-60].

use serde::Deserializer;

use super::*;
use crate::replicated::saved::{Loader, replace};

/// The names for which a load fails.
fn unknown<T: Serialize + DeserializeOwned + Send + Sync>(bytes: &[u8], removed: &[&str]) -> String {
    let Err(error) = replace(&mut None::<T>, &mut &*bytes, &crate::json_calls!(), &[], removed) else {
        return String::new();
    };
    let error = error.to_string();
    let rest = error.strip_prefix("this build has no field for the saved ").expect(&error);
    rest.split_once(". Give").unwrap().0.replace('`', "")
}

/// Like `unknown`, which must give the same for JSON and for CBOR.
#[track_caller]
fn unknown_in<T: Serialize + DeserializeOwned + Send + Sync>(value: Value, removed: &[&str]) -> String {
    let names = unknown::<T>(&saved(&value), removed);
    assert_eq!(unknown::<(f64, T)>(&saved(&(f64::INFINITY, value)), removed), names);
    names
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Account {
    #[serde(alias = "sum")]
    total: u8,
    #[serde(skip_serializing_if = "Option::is_none")]
    limit: Option<u8>,
    #[serde(skip)]
    cache: u8,
    parts: BTreeMap<String, Account>,
}

#[test]
fn a_saved_value_without_a_field_is_named() {
    for (value, removed, names) in [
        (json!({"sum": 1, "limit": null, "parts": {"a": {"total": 2}}}), &[][..], ""),
        (json!({"credit": 0, "cache": {"a": 1}}), &[], "cache, credit"),
        (json!({"fee": 1, "parts": {"a": {}, "b": {"fee": null}}}), &[], "fee, parts.fee"),
        (json!({"fee": 1, "parts": {"b": {"fee": 2}}}), &["parts.fee"], "fee"),
        (json!({"fee": 1, "coffee": 1, "parts": {"b": {"fee": 2}}}), &["fee"], "coffee"),
    ] {
        assert_eq!(unknown_in::<Account>(value, removed), names);
    }
    assert_eq!(unknown_in::<Vec<Shape>>(json!(["Point", {"Group": {"parts": [], "a": 1}}]), &[]), "Group.a");
    let error = loaded(Account::default(), br#"{"parts":{"a":{"total":256}}}"#).err().unwrap();
    assert!(error.to_string().starts_with("in the field `parts.total`: invalid value"), "{error}");
}

#[test]
fn a_value_that_serde_buffers_is_named_too() {
    let table = json!({"kind": "Table", "rows": {}});
    assert_eq!(unknown_in::<Vec<Tagged>>(json!([table, {"kind": "Empty"}]), &[]), "");
    assert_eq!(unknown_in::<Vec<Tagged>>(json!([table, {"kind": "Empty", "rows": {}}]), &[]), "rows");
    assert_eq!(unknown_in::<Untagged>(json!({"names": [], "fee": {"a": 1}}), &[]), "fee");
    assert_eq!(unknown_in::<Untagged>(json!({"names": [], "fee": {"a": 1}}), &["fee"]), "");
    assert_eq!(unknown_in::<Flattened>(json!({"own": {}, "rows": {}, "fee": 1}), &[]), "fee");

    #[derive(Serialize, Deserialize)]
    struct Outer {
        #[serde(flatten)]
        account: Account,
    }
    assert_eq!(unknown_in::<Outer>(json!({"parts": {"a": {"fee": 1}}}), &[]), "parts.a.fee");
    assert_eq!(unknown_in::<Outer>(json!({"sum": 1}), &[]), "sum", "an alias cannot be seen there");
}

#[test]
fn a_build_knows_all_that_it_has_saved_itself() {
    /// `serde` writes the tag of a struct, and ignores it when it reads.
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "type")]
    struct Labelled {
        rows: u8,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "t", content = "c")]
    enum Adjacent {
        Nothing,
        Fields { rows: Shape },
        Map(BTreeMap<String, Tagged>),
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Open {
        own: u8,
        #[serde(flatten)]
        rest: HashMap<String, Value>,
    }
    works(Labelled { rows: 1 });
    let map = Adjacent::Map([("rows".to_owned(), Tagged::Empty)].into());
    works([Adjacent::Nothing, Adjacent::Fields { rows: Shape::Point }, map]);
    works(Open { own: 1, rest: [("Point".to_owned(), json!([{"a": null}]))].into() });
    works((Shape::Point, Open { own: 1, rest: [("Point".to_owned(), json!(1))].into() }));
}

/// Any field, in any struct of a drawn state, gets a sibling that this build lacks.
#[test]
fn an_unknown_value_is_found_wherever_it_is_drawn() {
    let mut formats = HashSet::new();
    for seed in 0..200 {
        let mut random = Prng::new(seed);
        let bytes = saved(&(Drawn::of(&mut random, 2), Tagged::Empty, Flattened::default()));
        let is_cbor = bytes.starts_with(MAGIC);
        formats.insert(is_cbor);
        let key = |name: &str| if is_cbor { format!("\x64{name}") } else { format!("\"{name}\":") };
        let keys = ["wide", "list", "kind", "rows"].map(key);
        let is_key = |at: &usize| keys.iter().any(|key| bytes[*at..].starts_with(key.as_bytes()));
        let places = Vec::from_iter((0..bytes.len()).filter(is_key));
        let at = places[usize::try_from(random.below(places.len() as u64)).unwrap()];
        let extra = key("lost") + if is_cbor { "\x01" } else { "1," };
        let changed = [&bytes[..at], extra.as_bytes(), &bytes[at..]].concat();
        let names = unknown::<(Drawn, Tagged, Flattened)>(&changed, &[]);
        assert!(names.ends_with("lost") && !names.contains(','), "seed {seed}: {names}");
        assert_eq!(unknown::<(Drawn, Tagged, Flattened)>(&changed, &[&names]), "", "seed {seed}");
    }
    assert_eq!(formats.len(), 2);
}

macro_rules! bank {
    ($name:ident, $($helper:tt)*) => {
        #[derive(Serialize, Deserialize)]
        struct $name {
            account: Account,
            #[serde(skip)]
            index: u8,
        }

        impl Application for $name {
            type Command = ();
            type Answer = ();

            fn apply(&mut self, (): ()) {}

            $($helper)*
        }

        impl $name {
            fn after_load(json: &str) -> Result<[u8; 3], String> {
                let mut bank = $name { account: Account { total: 1, cache: 2, ..Account::default() }, index: 3 };
                bank.load(&mut json.as_bytes()).map_err(|error| error.to_string())?;
                Ok([bank.account.total, bank.account.cache, bank.index])
            }
        }
    };
}

#[test]
fn a_skipped_field_is_reset_unless_it_is_kept() {
    bank!(Plain, crate::serde_state!(Plain););
    bank!(Keeping, crate::serde_state!(Keeping, keep: [account.cache], removed: ["fee"]););
    bank!(Greedy, crate::serde_state!(Greedy, keep: [index, account,],););
    let json = r#"{"account":{"total":7}}"#;
    let with_fee = r#"{"account":{"total":7},"fee":1}"#;
    assert_eq!(Plain::after_load(json), Ok([7, 0, 0]));
    assert!(Plain::after_load(with_fee).unwrap_err().contains(r#"`removed: ["fee"]`"#));
    assert_eq!(Keeping::after_load(with_fee), Ok([7, 2, 0]));
    assert!(Greedy::after_load(json).unwrap_err().starts_with("`keep: [index, account]` would overwrite"));
}

/// Its `Deserialize` works only if the input lends it the text.
#[derive(Debug, Default, PartialEq, Serialize)]
struct Borrowing(String);

impl<'de> Deserialize<'de> for Borrowing {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Borrowing, D::Error> {
        <&str>::deserialize(from).map(|text| Borrowing(text.to_owned()))
    }
}

/// A load parses short JSON in memory. It gives what `serde_json` makes of a stream [V7-60].
#[test]
fn short_json_has_the_values_and_refusals_of_a_stream() {
    #[track_caller]
    fn loads<T: Default + Serialize + DeserializeOwned + Send + Sync>(bytes: &[u8]) -> bool {
        let without_place = |error: String| error.split(" at line ").next().unwrap().to_owned();
        let streamed = serde_json::from_reader::<_, T>(bytes).map(|value| saved(&value));
        let found = loaded(T::default(), bytes).map(|value| saved(&value));
        let found = found.map_err(|error| without_place(error.to_string()));
        assert_eq!(found, streamed.map_err(|error| without_place(error.to_string())));
        found.is_ok()
    }
    assert!(loads::<Vec<String>>(r#"["plain", "ä\u00e4\n"] "#.as_bytes()));
    assert!(loads::<Value>(br#"{"a": [1, -2.5e3, null, "b"]}"#));
    assert!(loads::<BTreeMap<u8, Box<serde_json::value::RawValue>>>(br#"{"1": {"a": [ 1 ]}}"#));
    assert!(loads::<std::ffi::CString>(br#""bytes""#));
    assert!(!loads::<Borrowing>(br#""text""#));
    for bad in [&b""[..], b"\"a", b"\"a\" 1", b"\"\xff\"", b"\"\n\"", b"\"\\ud800\"", b"1"] {
        assert!(!loads::<String>(bad));
    }
}

/// [V7-60]
#[test]
fn long_json_continues_after_the_part_in_memory() {
    let bytes = br#"["one",23] "#;
    for limit in 0..bytes.len() + 2 {
        let read = |bytes: &[u8]| {
            let mut state = Value::Null;
            Loader::new(&mut state).read_json(bytes, &crate::json_calls!(), limit).ok().map(|()| state)
        };
        assert_eq!(read(bytes), Some(json!(["one", 23])), "{limit}");
        assert_eq!(read(&[bytes, &b"4"[..]].concat()), None, "{limit}");
    }
}
