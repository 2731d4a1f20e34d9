//! The types for Rust in docs/SERVICES.md, and their changes [V7-60].

mod copies;
mod loads;

use std::collections::{BTreeMap, BTreeSet, BinaryHeap, HashMap, HashSet, LinkedList, VecDeque};
use std::fmt::Debug;
use std::net::IpAddr;
use std::process::Command;
use std::time::{Duration, SystemTime};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Value, json};

use super::{MAGIC, MAX_DEPTH};
use crate::engine::Prng;
use crate::replicated::Application;

fn digest(value: &(impl Serialize + Sync)) -> u64 {
    super::digest(value).unwrap()
}

fn saved<T: Serialize + DeserializeOwned + Send + Sync>(value: &T) -> Vec<u8> {
    let mut bytes = Vec::new();
    super::save(value, &mut bytes, &crate::json_calls!()).unwrap();
    bytes
}

fn loaded<T: Serialize + DeserializeOwned + Send + Sync>(mut fresh: T, bytes: &[u8]) -> std::io::Result<T> {
    super::replace(&mut fresh, &mut &*bytes, &crate::json_calls!(), &[], &[]).map(|()| fresh)
}

/// Checks that a value comes back in the format that it needs, and beside a value that needs CBOR. Returns
/// whether it is saved as JSON.
#[track_caller]
fn works<T: Serialize + DeserializeOwned + Send + Sync + PartialEq + Debug>(value: T) -> bool {
    let alone = vec![value];
    let bytes = saved(&alone);
    let copy: Vec<T> = loaded(Vec::new(), &bytes).unwrap();
    assert_eq!((digest(&copy), &copy), (digest(&alone), &alone));
    let beside = (f64::INFINITY, alone);
    let copy: (f64, Vec<T>) = loaded((0.0, Vec::new()), &saved(&beside)).unwrap();
    assert_eq!((digest(&copy), &copy), (digest(&beside), &beside));
    !bytes.starts_with(MAGIC)
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Shape {
    Point,
    Circle(f32),
    Line(i8, Option<u8>),
    Group { parts: Vec<Shape> },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Tagged {
    Empty,
    Table { rows: BTreeMap<u32, String> },
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Number(i64),
    Names { names: Vec<String> },
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Inner {
    rows: BTreeMap<u32, u8>,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Flattened {
    own: BTreeMap<u32, u8>,
    #[serde(flatten)]
    inner: Inner,
}

#[test]
fn usual_types_are_saved_as_json() {
    assert!(works((true, u8::MAX, i64::MIN, u128::MAX, i128::MIN, -i128::from(u64::MAX), 0.1f32, 0.1 + 0.2)));
    assert!(works((
        '\u{1F600}',
        "\"\\\0\u{1F600}".to_owned(),
        String::new(),
        (),
        [1u8, 2],
        Some(0u8),
        None::<u8>
    )));
    assert!(works((
        Duration::new(1, 2),
        SystemTime::UNIX_EPOCH + Duration::new(3, 4),
        IpAddr::from([127, 0, 0, 1])
    )));
    assert!(works((vec![2, 1], VecDeque::from([2, 1]), LinkedList::from([2, 1]), Box::new(1))));
    assert!(works((
        HashSet::<u8>::from_iter(0..50),
        BTreeSet::from([1]),
        HashMap::<u8, u8>::from_iter((0..50).zip(1..))
    )));
    assert!(works([Shape::Point, Shape::Group { parts: vec![Shape::Circle(0.5), Shape::Line(-1, None)] }]));
    assert!(works((Tagged::Empty, Untagged::Number(-1), Untagged::Names { names: vec!["a".into()] })));
    assert!(works(Flattened { own: [(1, 2)].into(), ..Flattened::default() }));
    assert!(works(json!({"a": [1, -1, 0.5, null, "b"], "c": {}})));
    let raw = (f64::INFINITY, vec![serde_json::value::RawValue::from_string("[1, 2]".into()).unwrap()]);
    let copy = loaded((0.0, Vec::<Box<serde_json::value::RawValue>>::new()), &saved(&raw)).unwrap();
    assert_eq!(copy.1[0].get(), "[1, 2]");
    let heap = BinaryHeap::from([1, 2, 3, 4]);
    assert_eq!(digest(&loaded(BinaryHeap::<i32>::new(), &saved(&heap)).unwrap()), digest(&heap));
}

#[test]
fn what_json_cannot_hold_is_saved_as_cbor() {
    assert!(!works([f64::INFINITY, f64::NEG_INFINITY, -0.0]));
    assert!(!works(HashMap::from([((1, "a".to_owned()), 2), ((2, "a".to_owned()), 3)])));
    assert!(!works(BTreeMap::from([(None, 1), (Some(2), 3)])));
    assert!(!works(([Some(None), None, Some(Some(1))], Some(()), Some(Value::Null), Some(Some(None::<u8>)))));
    assert!(!works(Tagged::Table { rows: [(1, "a".to_owned())].into() }));
    assert!(!works(Flattened { inner: Inner { rows: [(1, 2)].into() }, ..Flattened::default() }));
    assert!(loaded(0f32, &saved(&f32::NAN)).unwrap().is_nan());
    assert_eq!(digest(&f64::NAN), digest(&-f64::NAN));
    assert_eq!(
        saved(&(Some(None::<u8>), "a".to_owned(), Shape::Circle(1.0), u128::MAX - 1)),
        [
            &b"RSLCBOR1\x02\0\0\0\x9f\xd9\x56\x52\xf6\x61a\xbf\x66Circle\xf9\x3c\0\xff\xc2\x50"[..],
            &[255; 15],
            b"\xfe\xff"
        ]
        .concat(),
        "checkpoints hold such bytes"
    );
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Chain {
    next: Option<Box<Chain>>,
}

fn chain(depth: u32) -> Chain {
    (1..depth).fold(Chain::default(), |rest, _| Chain { next: Some(Box::new(rest)) })
}

#[test]
fn depth_has_a_limit_and_ends_no_process() {
    for (depth, is_json) in [(127, true), (128, false), (MAX_DEPTH, false)] {
        let bytes = saved(&chain(depth));
        assert_eq!(bytes.starts_with(b"{"), is_json);
        assert!(loaded(Chain::default(), &bytes).unwrap() == chain(depth));
    }
    let mut endless = chain(1_000_000);
    let refusal = super::save(&endless, &mut Vec::new(), &crate::json_calls!()).unwrap_err().to_string();
    assert!(refusal.starts_with("the field `next` is nested more than 4096 levels deep: keep"), "{refusal}");
    assert_eq!(digest(&endless), digest(&chain(MAX_DEPTH + 2)));
    while let Some(next) = endless.next.take() {
        endless = *next;
    }
}

fn as_pairs<S: Serializer>(map: &HashMap<u8, u8>, into: S) -> Result<S::Ok, S::Error> {
    into.collect_seq(map)
}

fn through_a_list<S: Serializer>(map: &HashMap<u8, u8>, into: S) -> Result<S::Ok, S::Error> {
    Vec::from_iter(map.clone()).serialize(into)
}

#[test]
fn only_a_list_that_the_state_holds_has_an_order() {
    #[derive(Clone, Serialize)]
    #[serde(into = "Shadow")]
    struct Converted(HashMap<u8, u8>);
    #[derive(Serialize)]
    struct Shadow {
        lists: Vec<Vec<(u8, u8)>>,
    }
    impl From<Converted> for Shadow {
        fn from(map: Converted) -> Shadow {
            Shadow { lists: vec![Vec::from_iter(map.0)] }
        }
    }
    struct ByHand(HashMap<u8, u8>);
    impl Serialize for ByHand {
        fn serialize<S: Serializer>(&self, into: S) -> Result<S::Ok, S::Error> {
            BTreeMap::from([("pairs", Vec::from_iter(self.0.clone()))]).serialize(into)
        }
    }
    #[derive(Serialize)]
    struct Tables(
        #[serde(serialize_with = "as_pairs")] HashMap<u8, u8>,
        #[serde(serialize_with = "through_a_list")] HashMap<u8, u8>,
        Converted,
        ByHand,
        Sliced,
    );
    struct Sliced(HashMap<u8, u8>);
    impl Serialize for Sliced {
        fn serialize<S: Serializer>(&self, into: S) -> Result<S::Ok, S::Error> {
            into.serialize_newtype_struct("Sliced", Vec::from_iter(self.0.clone()).as_slice())
        }
    }
    let map = || HashMap::from_iter((0..50).zip(1..));
    let tables = || Tables(map(), map(), Converted(map()), ByHand(map()), Sliced(map()));
    assert_eq!(digest(&tables()), digest(&tables()));

    #[derive(Serialize)]
    struct Lists {
        by_name: HashMap<&'static str, Option<VecDeque<u8>>>,
        shapes: Vec<Shape>,
    }
    let lists = |queue: [u8; 2], parts: [f32; 2]| Lists {
        by_name: [("a", Some(queue.into()))].into(),
        shapes: vec![Shape::Group { parts: parts.map(Shape::Circle).into() }],
    };
    let all = [lists([1, 2], [1.0, 2.0]), lists([2, 1], [1.0, 2.0]), lists([1, 2], [2.0, 1.0])];
    assert_eq!(all.iter().map(digest).collect::<HashSet<_>>().len(), all.len());
}

#[test]
fn usual_changes_of_a_type_keep_its_checkpoints_and_its_digest() {
    #[derive(Serialize, Deserialize)]
    enum Status {
        Open,
    }
    #[derive(Serialize, Deserialize)]
    struct Before {
        count: u8,
        owner: String,
        status: Status,
        tags: HashSet<u8>,
        queue: Vec<u8>,
        rows: HashMap<String, u8>,
        dropped: Option<u8>,
    }
    #[derive(Default, Serialize, Deserialize)]
    enum Phase {
        #[default]
        Draft,
        #[serde(rename = "Open")]
        Active,
    }
    #[derive(Default, Serialize, Deserialize)]
    struct Owner(String);
    #[derive(Default, Serialize, Deserialize)]
    struct Moved {
        queue: VecDeque<u64>,
        rows: BTreeMap<String, u8>,
    }
    #[derive(Default, Serialize, Deserialize)]
    struct After {
        tags: BTreeSet<u8>,
        #[serde(rename = "count")]
        total: Option<i64>,
        owner: Owner,
        status: Phase,
        #[serde(flatten)]
        moved: Moved,
        #[serde(default)]
        added: Vec<u8>,
    }
    let before = Before {
        count: 3,
        owner: "a".into(),
        status: Status::Open,
        tags: (0..20).collect(),
        queue: vec![2, 1],
        rows: [("b".to_owned(), 0)].into(),
        dropped: None,
    };
    let mut after = After::default();
    super::replace(&mut after, &mut &saved(&before)[..], &crate::json_calls!(), &[], &["dropped"]).unwrap();
    assert_eq!(digest(&after), digest(&before));
    assert_ne!(digest(&"0"), digest(&0), "a `Decimal` of zero is saved as this text");

    #[derive(Serialize, Deserialize)]
    #[serde(default)]
    struct Limited {
        #[serde(alias = "count")]
        total: u8,
        limit: u8,
    }
    impl Default for Limited {
        fn default() -> Limited {
            Limited { total: 0, limit: 100 }
        }
    }
    let limited = loaded(Limited::default(), br#"{"count":3}"#).unwrap();
    assert_eq!((limited.total, limited.limit), (3, 100));
    assert_ne!(digest(&limited), digest(&Limited { limit: 0, ..limited }));
}

#[test]
fn a_number_of_serde_json_has_one_digest_with_any_feature() {
    #[derive(Serialize)]
    #[serde(rename = "$serde_json::private::Number")]
    struct Precise {
        #[serde(rename = "$serde_json::private::Number")]
        text: &'static str,
    }
    for text in ["0", "-0", "7", "-7", "1e2", "0.1", "18446744073709551615", "18446744073709551616"] {
        assert_eq!(
            digest(&Precise { text }),
            digest(&serde_json::from_str::<Value>(text).unwrap()),
            "{text}"
        );
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Forgetful {
    #[serde(skip_serializing)]
    total: u64,
}

impl Application for Forgetful {
    type Command = u64;
    type Answer = u64;

    fn apply(&mut self, more: u64) -> u64 {
        self.total += more;
        self.total
    }

    crate::serde_state!(Forgetful);
}

#[cfg(feature = "testing")]
#[tokio::test]
#[should_panic = "missing field `total` at line 1 column 2. No checkpoint will work, so let `Deserialize` read"]
async fn a_test_set_names_a_state_that_cannot_be_loaded() {
    crate::testing::TestSet::start(1, Forgetful::default).await;
}

#[test]
fn bad_bytes_are_errors() {
    let bytes = saved(&Drawn::of(&mut Prng::new(5), 3).with_infinity());
    for length in 0..bytes.len() {
        assert!(loaded(Drawn::default(), &bytes[..length]).is_err());
    }
    assert!(loaded(Drawn::default(), &[&bytes[..], b"\0"].concat()).is_err());
    for endless in [&b"\x9f"[..], b"\xd9\x56\x52", b"\x7b\xff\xff\xff\xff\xff\xff\xff\xff"] {
        assert!(
            loaded(Value::Null, &[&b"RSLCBOR1\x09\0\0\0"[..], &endless.repeat(100_000)].concat()).is_err()
        );
    }
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Drawn {
    wide: i128,
    float: f64,
    text: String,
    time: Option<Option<Duration>>,
    set: HashSet<u16>,
    by_pair: HashMap<(u8, char), Tagged>,
    by_number: HashMap<i64, Drawn>,
    list: Vec<Drawn>,
}

impl Drawn {
    fn of(random: &mut Prng, depth: u8) -> Drawn {
        let mut draw = |bound: u64| random.next_u64() % bound;
        let letter = |number: u64| char::from_u32(u32::try_from(number).unwrap()).unwrap_or('x');
        let mut drawn = Drawn {
            wide: (i128::from(draw(u64::MAX)) << 64 | i128::from(draw(u64::MAX))) >> draw(128),
            float: Some(f64::from_bits(draw(u64::MAX)))
                .filter(|number| !number.is_nan())
                .unwrap_or(f64::INFINITY),
            text: (0..draw(12)).map(|at| letter(draw(0x11_0000) >> (at % 3 * 7))).collect(),
            time: (draw(4) > 0).then(|| (draw(30) > 0).then(|| Duration::from_nanos(draw(u64::MAX)))),
            set: (0..draw(9)).map(|_| u16::try_from(draw(300)).unwrap()).collect(),
            ..Drawn::default()
        };
        if draw(20) == 0 {
            drawn.by_pair =
                (0..5).map(|at| ((at, 'a'), Tagged::Table { rows: [(1, String::new())].into() })).collect();
        }
        let counts = [draw(3), draw(3)].map(|count| if depth == 0 { 0 } else { count });
        drawn.list = (0..counts[0]).map(|_| Drawn::of(random, depth - 1)).collect();
        drawn.by_number =
            (0..counts[1]).map(|_| (random.next_u64().cast_signed(), Drawn::of(random, depth - 1))).collect();
        drawn
    }

    fn with_infinity(self) -> Drawn {
        Drawn { float: f64::INFINITY, ..self }
    }
}

#[test]
fn drawn_values_come_back_and_have_the_same_digests_in_a_second_process() {
    const EXPECTED: &str = "RSL_TEST_DIGESTS";
    let values = Vec::from_iter((0..300).map(|seed| Drawn::of(&mut Prng::new(seed), 2)));
    let digests = Vec::from_iter(values.iter().map(digest));
    assert_eq!(HashSet::<&u64>::from_iter(&digests).len(), values.len());
    let all = digest(&digests).to_string();
    if let Ok(expected) = std::env::var(EXPECTED) {
        return assert_eq!(all, expected);
    }
    let as_json = values.into_iter().map(works).filter(|is_json| *is_json).count();
    assert!((50..250).contains(&as_json), "{as_json}");
    let name = std::thread::current().name().unwrap().to_owned();
    // A program for another processor starts only through its emulator.
    let runner = std::env::var("RSL_TEST_RUNNER").unwrap_or_default();
    let mut words = runner.split_whitespace().map(Into::into).chain([std::env::current_exe().unwrap()]);
    let second = Command::new(words.next().unwrap())
        .args(words)
        .args(["--exact", &name])
        .env(EXPECTED, all)
        .output()
        .unwrap();
    assert!(String::from_utf8_lossy(&second.stdout).contains(" 1 passed"), "{second:?}");
}

#[test]
fn digests_tell_values_apart_and_never_change() {
    let different = [
        digest(&json!({"a": 0})),
        digest(&json!({"a": 1, "b": 2})),
        digest(&json!({"a": 2, "b": 1})),
        digest(&json!({})),
        digest(&vec![0]),
        digest(&vec![0, 0]),
        digest(&vec![0; 7]),
        digest(&vec![0; 8]),
        digest(&vec![1, 256]),
        digest(&vec![256, 1]),
        digest(&vec![1, 0]),
        digest(&vec![0, 1]),
        digest(&vec![vec![1], vec![]]),
        digest(&vec![vec![], vec![1]]),
        digest(&Some(None::<u8>)),
        digest(&(0.1 + 0.2)),
        digest(&0.3),
        digest(&-1),
        digest(&u64::MAX),
    ];
    assert_eq!(HashSet::from(different).len(), different.len());
    let bytes = Vec::from_iter(0..=u8::MAX);
    assert_eq!(digest(&bytes), digest(&Vec::from_iter(0..256_u64)), "a later build may widen a number");
    let sample =
        (Inner { rows: [(1, 2)].into() }, vec![Shape::Point, Shape::Line(-1, Some(2))], "text", 0.5, true);
    assert_eq!(digest(&sample), 15_279_479_953_488_646_927, "logs hold such digests");
}
