//! Finds the values of an earlier version's JSON command for which this build has no field [V7-86].
//!
//! `serde` does not tell all that it ignores. So, as in [`check_whole`](super::json::check_whole), the
//! command is encoded again, and what is then missing is a *suspect*. A *probe* replaces a suspect with a
//! value that fits no type. If the command still decodes as before, nothing reads that value.
//!
//! `check_whole` goes by names alone, and probes all suspects at once. It must keep accepting all that a
//! stored log holds. Here a type may drop some values on purpose, so each name has its own probe.
//! `DroppedValues.cs` does the same in C#.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};

use serde::Serialize;

use super::Codec;
use super::command_hash::{CommandHasher, key_hash, mix};

/// It fits no type except one that takes any JSON. Such a type shows the key in its encoding.
const INVALID_VALUE: &[u8] = br#"[[{"?":0}],0]"#;

/// Each probe decodes the whole command, so these limit the time for one command: the most names that are
/// probed, and the most values of one name that are probed alone.
const MAX_NAMES: usize = 256;
const MAX_SINGLE_PROBES: usize = 32;

/// A name in a JSON object, with its value.
struct Entry<'a> {
    name: &'a str,
    /// The index of the nearest entry around this one.
    parent: Option<usize>,
    /// The position of its object: a hash of the names and the indexes in lists that lead there.
    object: u64,
    /// A hash of the names that lead here. The items of a list share their place.
    place: u64,
    span: Range<usize>,
    /// The value is zero, `false`, empty or `null`, or is an object with nothing else in it.
    is_empty: bool,
}

impl<'a> Entry<'a> {
    /// The name, and the value unless that is an object or a list, whose parts may have changed.
    fn content(&self, json: &'a [u8]) -> (&'a str, &'a [u8]) {
        match json[self.span.clone()].trim_ascii() {
            [b'{' | b'[', ..] => (self.name, &[]),
            scalar => (self.name, scalar),
        }
    }
}

/// Lists the entries of valid JSON in the order of the text. A tree of values would not do, because it rounds
/// large numbers, and a probe must leave the rest of the command as it is.
fn entries(json: &[u8]) -> Vec<Entry<'_>> {
    let mut entries: Vec<Entry<'_>> = Vec::new();
    // The entries whose values have not ended, each with the number of brackets around it.
    let mut open: Vec<(usize, usize)> = Vec::new();
    // The objects and lists that have not ended, each with its position and its present hashed name or index.
    let mut brackets: Vec<(u64, u64)> = Vec::new();
    let next_byte = |from: usize| json.get(from..).and_then(|rest| rest.trim_ascii_start().first().copied());
    let mut at = 0;
    while let Some(&byte) = json.get(at) {
        let innermost = open.last().copied();
        let mut is_value = false;
        match byte {
            b'"' => {
                let start = at + 1;
                at = end_of_string(json, start);
                if next_byte(at + 1) == Some(b':') {
                    let name = str::from_utf8(&json[start..at]).unwrap_or_default();
                    let parent = innermost.map(|(index, _)| index);
                    let place = mix(parent.map_or(0, |index| entries[index].place), key_hash(name));
                    at = json.len() - json[at + 1..].trim_ascii_start().len();
                    let span = at + 1..json.len();
                    let object = brackets.last_mut().map_or(0, |(position, step)| {
                        *step = key_hash(name);
                        *position
                    });
                    entries.push(Entry { name, parent, object, place, span, is_empty: true });
                    open.push((entries.len() - 1, brackets.len()));
                } else {
                    is_value = at > start;
                }
            }
            b'{' | b'[' => {
                brackets.push((brackets.last().map_or(0, |(position, step)| mix(*position, *step)), 0));
                is_value = byte == b'[' && next_byte(at + 1) != Some(b']');
            }
            b',' | b'}' | b']' => {
                if let Some((ended, _)) = open.pop_if(|(_, around)| *around == brackets.len()) {
                    entries[ended].span.end = at;
                    is_value = !entries[ended].is_empty;
                }
                if byte != b',' {
                    brackets.pop();
                } else if let Some((_, step)) = brackets.last_mut() {
                    *step = step.wrapping_add(1);
                }
            }
            // Of the words, only `true` has this letter.
            _ => is_value = matches!(byte, b't' | b'1'..=b'9'),
        }
        if is_value && let Some((index, _)) = open.last() {
            entries[*index].is_empty = false;
        }
        at += 1;
    }
    entries
}

/// The position of the quote that ends the string whose text begins at `at`.
fn end_of_string(json: &[u8], mut at: usize) -> usize {
    while json.get(at).is_some_and(|byte| *byte != b'"') {
        at += if json[at] == b'\\' { 2 } else { 1 };
    }
    at.min(json.len())
}

/// A hash of all places in a JSON text. It ignores their order, which differs between two hash tables.
fn shape(entries: &[Entry<'_>]) -> u64 {
    entries.iter().fold(0, |sum, entry| sum.wrapping_add(entry.place))
}

/// A hash of the names in each object, by the position of that object.
fn names_by_object(entries: &[Entry<'_>]) -> HashMap<u64, u64> {
    let mut objects = HashMap::new();
    for entry in entries {
        *objects.entry(entry.object).or_default() ^= key_hash(entry.name);
    }
    objects
}

/// Runs the service's `serde` code on data that it would otherwise never get, so a panic is only a failure.
fn attempt<T>(call: impl FnOnce() -> Option<T>) -> Option<T> {
    catch_unwind(AssertUnwindSafe(call)).ok().flatten()
}

/// The encoding of a command. It is empty for a variant that the type only reads.
fn encoded(command: &impl Codec) -> Vec<u8> {
    let mut bytes = Vec::new();
    attempt(|| command.encode(&mut bytes).ok()).map_or_else(Vec::new, |()| bytes)
}

/// The command in the log, beside what this build has made of it.
struct Comparison<'a> {
    json: &'a [u8],
    logged: Vec<Entry<'a>>,
    kept_places: HashSet<u64>,
    kept_objects: HashMap<u64, u64>,
    kept_shape: u64,
    /// Decodes JSON, and encodes the command again.
    round_trip: fn(&[u8]) -> Option<Vec<u8>>,
}

impl Comparison<'_> {
    /// The suspects, grouped by name, the outer ones first. A value is no suspect if its place remains, as
    /// with another spelling of a number. Nor is it one if it appears elsewhere, as inside an alias.
    fn suspects(&self, kept: &[Entry<'_>], kept_json: &[u8], skipped: &HashSet<u64>) -> Vec<Vec<usize>> {
        let mut lost_places: HashMap<u64, i64> = HashMap::new();
        let mut lost_contents: HashMap<_, i64> = HashMap::new();
        for (entries, json, weight) in [(&self.logged[..], self.json, 1), (kept, kept_json, -1)] {
            for entry in entries {
                *lost_places.entry(entry.place).or_default() += weight;
                if !entry.is_empty {
                    *lost_contents.entry(entry.content(json)).or_default() += weight;
                }
            }
        }
        let mut groups: Vec<Vec<usize>> = Vec::new();
        let mut group_of_name = HashMap::new();
        for (index, entry) in self.logged.iter().enumerate() {
            let is_lost = !entry.is_empty
                && lost_places[&entry.place] > 0
                && lost_contents[&entry.content(self.json)] > 0;
            if is_lost && !skipped.contains(&mix(entry.object, key_hash(entry.name))) {
                let group = *group_of_name.entry(entry.name).or_insert(groups.len());
                groups.resize_with(groups.len().max(group + 1), Vec::new);
                groups[group].push(index);
            }
        }
        groups
    }

    /// The probe: whether the command decodes as before if these entries have invalid values.
    fn ignores_all(&self, indexes: &[usize]) -> bool {
        let mut spans = Vec::from_iter(indexes.iter().map(|index| &self.logged[*index].span));
        spans.sort_by_key(|span| span.start);
        let mut probe = Vec::with_capacity(self.json.len());
        let mut copied = 0;
        for span in spans {
            // Otherwise this entry was inside the previous one.
            if span.start >= copied {
                probe.extend_from_slice(&self.json[copied..span.start]);
                probe.extend_from_slice(INVALID_VALUE);
                copied = span.end;
            }
        }
        probe.extend_from_slice(&self.json[copied..]);
        (self.round_trip)(&probe).is_some_and(|again| shape(&entries(&again)) == self.kept_shape)
    }

    /// Returns those suspects of one name that nothing reads.
    fn ignored_among(&self, suspects: Vec<usize>) -> Vec<usize> {
        if self.ignores_all(&suspects) {
            return suspects;
        }
        if suspects.len() == 1 {
            return Vec::new();
        }
        // One type reads the name, but another may not. A suspect stands for all at its place whose objects
        // have kept the same names. The rest gets the remaining probes if that place has kept some values and
        // lost others, as in a list of variants.
        let mut kinds = HashSet::new();
        let (typical, rest): (Vec<_>, Vec<_>) = suspects.into_iter().partition(|index| {
            let entry = &self.logged[*index];
            kinds.insert((entry.place, self.kept_objects.get(&entry.object)))
        });
        let rest = rest.into_iter().filter(|index| self.kept_places.contains(&self.logged[*index].place));
        let singles = typical.into_iter().chain(rest).take(MAX_SINGLE_PROBES);
        singles.filter(|index| self.ignores_all(&[*index])).collect()
    }

    /// An entry, and then the entries around it.
    fn outwards(&self, index: usize) -> impl Iterator<Item = usize> {
        std::iter::successors(Some(index), |index| self.logged[*index].parent)
    }

    /// Whether `path` names this entry: `fee` anywhere, and `lines.fee` anywhere inside `lines`.
    fn is_named_by(&self, index: usize, path: &str) -> bool {
        let mut names = self.outwards(index).map(|index| self.logged[index].name);
        let mut wanted = path.rsplit('.');
        path == self.logged[index].name
            || (wanted.next() == names.next() && wanted.all(|outer| names.any(|name| name == outer)))
    }
}

/// The positions of the fields that a command's type has, and that `skip_serializing_if` has left out.
fn skipped_fields(command: &impl Serialize) -> HashSet<u64> {
    let found = RefCell::default();
    attempt(|| command.serialize(CommandHasher::CollectingSkipped { found: &found, position: 0 }).ok());
    found.into_inner()
}

/// Returns the names of the values in `json` that `command`, which was decoded from it, has no field for.
/// It leaves out the values that are zero, `false`, empty or `null`, and those that `removed` lists.
pub fn dropped_values<C: Codec + Serialize>(command: &C, json: &[u8], removed: &[&str]) -> Vec<String> {
    let kept_json = encoded(command);
    if kept_json == json.trim_ascii_end() {
        return Vec::new();
    }
    let kept = entries(&kept_json);
    let comparison = Comparison {
        json,
        logged: entries(json),
        kept_places: kept.iter().map(|entry| entry.place).collect(),
        kept_objects: names_by_object(&kept),
        kept_shape: shape(&kept),
        round_trip: |json| attempt(|| C::decode(json).ok()).map(|command| encoded(&command)),
    };

    let mut names = Vec::new();
    // The entries that nothing reads. Their parts are not reported again.
    let mut unread = HashSet::new();
    let mut probed_names = 0;
    for mut suspects in comparison.suspects(&kept, &kept_json, &skipped_fields(command)) {
        suspects.retain(|index| !comparison.outwards(*index).any(|outer| unread.contains(&outer)));
        if suspects.is_empty() {
            continue;
        }
        if probed_names == MAX_NAMES {
            break;
        }
        probed_names += 1;

        let mut ignored = comparison.ignored_among(suspects);
        unread.extend(ignored.iter().copied());
        ignored.retain(|index| !removed.iter().any(|path| comparison.is_named_by(*index, path)));
        let Some(first) = ignored.first() else { continue };
        // A field with `skip_deserializing` is no suspect, because this build writes it. Its parts are.
        let parents: Option<Vec<_>> = ignored.iter().map(|index| comparison.logged[*index].parent).collect();
        match parents {
            Some(parents) if comparison.ignores_all(&parents) => unread.extend(parents),
            _ => names.push(comparison.logged[*first].name.to_owned()),
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::Deserialize;

    use super::*;

    #[derive(Default, Serialize, Deserialize)]
    #[serde(default)]
    struct Pay {
        #[serde(alias = "sum")]
        amount: u128,
        rate: f64,
        count: One,
        price: Price,
        #[serde(alias = "by_name")]
        by: HashMap<String, Means>,
        steps: Vec<Means>,
        #[serde(skip_serializing)]
        fee: Option<u64>,
        #[serde(alias = "anything")]
        any: serde_json::Value,
        #[serde(skip)]
        cached: u8,
    }

    #[derive(Serialize, Deserialize)]
    struct One(u8);

    impl Default for One {
        fn default() -> One {
            One(1)
        }
    }

    #[derive(Default, Serialize, Deserialize)]
    #[serde(default)]
    struct Price {
        cents: u64,
        #[serde(skip_serializing_if = "Option::is_none")]
        currency: Option<String>,
    }

    #[derive(Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Means {
        Cash,
        Card {
            number: u64,
        },
        Voucher {
            #[serde(alias = "number")]
            code: u64,
        },
        Cheque {
            #[serde(default, skip_serializing_if = "Option::is_none")]
            bank: Option<u64>,
        },
    }

    crate::json_codec!(Pay, removed: ["trace", "steps.note"]);

    fn dropped<C: Codec>(json: &str) -> String {
        C::decode(json.as_bytes()).unwrap().values_without_a_field(json.as_bytes()).join(" ")
    }

    /// [V7-86]
    #[test]
    fn a_value_is_named_if_nothing_reads_it() {
        for (json, names) in [
            (r#"{"tip":5}"#, "tip"),
            (r#" { "tip" : -0.5 , "gift" : true , "text" : "\"0" } "#, "tip gift text"),
            (r#"{"list":[0],"cached":3}"#, "list cached"),
            (r#"{"extra":{"a":0,"b":{"c":1}}}"#, "extra"),
            // A new field has the same value by default.
            (r#"{"tip":1}"#, "tip"),
            // These fields have moved into `price`.
            (r#"{"cents":900,"currency":"EUR"}"#, "cents currency"),
            // A value that is read, or is listed, hides no other one.
            (r#"{"sum":340282366920938463463374607431768211455,"fee":2,"trace":"web","tip":5}"#, "tip"),
            (r#"{"sum":7,"price":{"sum":7}}"#, "sum"),
            (r#"{"by_name":{"a":{"kind":"Cash","tip":5}}}"#, "tip"),
            (r#"{"steps":[{"kind":"Card","number":1},{"kind":"Cash","number":1}]}"#, "number"),
            (r#"{"note":"a","steps":[{"kind":"Cash","note":"b"}]}"#, "note"),
            // Another object has a field of that name, and leaves it out.
            (r#"{"steps":[{"kind":"Cash","currency":"EUR"}]}"#, "currency"),
            (r#"{"steps":[{"kind":"Cheque"},{"kind":"Cash","bank":1}]}"#, "bank"),
        ] {
            assert_eq!(dropped::<Pay>(json), names, "{json}");
        }
        assert_eq!(dropped::<Option<Pay>>("\x01{\"tip\":1} "), "tip");
    }

    /// [V7-86]
    #[test]
    fn the_length_of_a_list_of_variants_does_not_matter() {
        let step = |kind: &str| format!(r#"{{"kind":"{kind}","number":1}}"#);
        for (many, last, names) in [
            ("Card", "Cash", "number"),
            ("Voucher", "Cash", "number"),
            ("Voucher", "Card", ""),
            ("Card", "Voucher", ""),
        ] {
            let steps = vec![step(many); 2 * MAX_SINGLE_PROBES].join(",");
            let json = format!(r#"{{"steps":[{steps},{}]}}"#, step(last));
            assert_eq!(dropped::<Pay>(&json), names, "{many} and {last}");
        }
    }

    /// [V7-86]
    #[test]
    fn a_value_is_not_named_if_it_is_empty_read_or_listed() {
        for json in [
            r#"{"a":0,"b":-0.0,"c":false,"d":"","e":null,"f":[ ],"g":{},"h":{"t1":0,"i":[]}}"#,
            r#"{"sum":900,"rate":2,"fee":5,"anything":{"a":1},"price":{"currency":null}}"#,
            r#"{"trace":{"id":5},"price":{"trace":1},"steps":[{"kind":"Cash","note":"b"}]}"#,
            r#"{"by_name":{"a":{"kind":"Card","number":1},"b":{"kind":"Cash"}}}"#,
        ] {
            assert_eq!(dropped::<Pay>(json), "", "{json}");
        }
        let map = String::from_iter((0..2 * MAX_NAMES).map(|key| format!(r#""{key}":1,"#)));
        assert_eq!(dropped::<Pay>(&format!(r#"{{"trace":{{{map}"":1}},"tip":1}}"#)), "tip");
    }

    #[derive(Default, Serialize, Deserialize)]
    struct Hints {
        #[serde(skip_deserializing)]
        number: u8,
        #[serde(skip_deserializing)]
        map: BTreeMap<u8, Price>,
        #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
        price: Option<Price>,
    }

    #[derive(Serialize, Deserialize)]
    enum Hinted {
        Many(BTreeMap<u8, Vec<Hints>>),
        Keyed(BTreeMap<bool, Hints>, BTreeMap<Side, Option<Hints>>),
        One {
            #[serde(skip_deserializing, skip_serializing_if = "String::is_empty")]
            text: String,
        },
        #[serde(skip_serializing)]
        #[expect(dead_code, reason = "only the log has this variant")]
        Earlier {
            count: u8,
        },
    }

    #[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    enum Side {
        Left,
    }

    crate::json_codec!(Hints, Hinted);

    /// [V7-86]
    #[test]
    fn a_command_of_this_build_has_no_value_without_a_field() {
        let price = || Price { cents: 5, currency: Some("EUR".to_owned()) };
        let hints = || Hints { number: 1, map: [(1, price())].into(), price: Some(price()) };
        let text = |bytes| String::from_utf8(bytes).unwrap();
        assert_eq!(dropped::<Hints>(&text(encoded(&hints()))), "");
        for command in [
            Hinted::Many([(7, vec![hints(), hints()])].into()),
            Hinted::Keyed([(true, hints())].into(), [(Side::Left, Some(hints()))].into()),
            Hinted::One { text: "a".into() },
        ] {
            assert_eq!(dropped::<Hinted>(&text(encoded(&command))), "");
        }
        assert_eq!(dropped::<Hinted>(r#"{"Earlier":{"count":1,"tip":2}}"#), "tip");
    }

    /// A codec of the service may accept more than JSON.
    #[test]
    fn any_bytes_give_entries_inside_them() {
        let mut random = crate::engine::Prng::new(1);
        let letters = br#""""\:{}[], 1t"#;
        for _ in 0..20_000 {
            let mut draw = |limit: usize| usize::try_from(random.next_u64() % limit as u64).unwrap();
            let bytes = Vec::from_iter((0..draw(12)).map(|_| letters[draw(letters.len())]));
            assert!(entries(&bytes).iter().all(|entry| bytes.get(entry.span.clone()).is_some()));
        }
    }
}
