//! Finds the saved values that a load has dropped, because the state's type has no field for them [V7-60].
//!
//! A plain struct tells its deserializer which values it *ignores*. But for a type with `tag`, `untagged` or
//! `flatten`, `serde` first copies all values into a *buffer*, and tells nobody which of them it uses. So the
//! dropped values are found by counting names:
//!
//! 1. During the load, [`watched`](super::watched) reports each name that is read. [`Names`] counts them in a
//!    tree of *places*. A place is a path such as `accounts.credit`, and stands for the `credit` of all
//!    accounts.
//! 2. The loaded state is serialized again, and [`NameSubtractor`] subtracts each name that it writes.
//! 3. A place whose count is still positive has lost a value. It is reported if it was ignored or buffered.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use ciborium_ll::{Header, simple};
use serde::Serialize;

use super::watched::Observer;
use super::write::{Sink, write_to};

/// The most names that a load reports.
const MAX_REPORTED: usize = 16;

/// An index into [`Names::places`]. A place has a higher index than its parent.
pub(super) type PlaceId = usize;
const ROOT: PlaceId = 0;

/// A place in the shape of the saved state. All items of a collection share one place.
#[derive(Debug, Default)]
struct Place {
    parent: PlaceId,
    /// `None` for the root, and for the items of a collection.
    name: Option<Box<str>>,
    /// The places of the named parts of this value.
    fields: BTreeMap<Box<str>, PlaceId>,
    /// The place of all its other parts: the items of a list, and the keys and values of a map.
    items: Option<PlaceId>,
    /// How often the checkpoint has this name here, minus how often the loaded state has it.
    unmatched_count: i64,
    /// The type that was loaded has said that it ignores this value.
    is_ignored: bool,
    /// `serde` has buffered this value, or a part of it.
    is_buffered: bool,
}

/// How a load passes texts and bytes to the state's type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Texts {
    /// As the deserializer gives them, so the type may borrow them from its input.
    AsGiven,
    /// Only for the duration of a call, as a stream gives them.
    Transient,
}

/// The tree of the names that a load has read.
#[derive(Debug)]
pub(super) struct Names {
    places: Vec<Place>,
    /// The place that is being read. After an error, it is the place that has failed.
    pub(super) current: PlaceId,
    pub(super) texts: Texts,
}

impl Names {
    pub(super) fn new() -> Names {
        Names { places: vec![Place::default()], current: ROOT, texts: Texts::AsGiven }
    }

    fn add_place(&mut self, parent: PlaceId, name: Option<&str>) -> PlaceId {
        self.places.push(Place { parent, name: name.map(Box::from), ..Place::default() });
        self.places.len() - 1
    }

    /// The names that lead to a place, such as `accounts.credit`.
    fn path(&self, mut place: PlaceId) -> String {
        let mut names = Vec::new();
        while place != ROOT {
            names.extend(self.places[place].name.as_deref());
            place = self.places[place].parent;
        }
        names.reverse();
        names.join(".")
    }

    /// Adds the field that was being read to an error.
    pub(super) fn locate(&self, error: io::Error) -> io::Error {
        match &*self.path(self.current) {
            "" => error,
            path => io::Error::new(error.kind(), format!("in the field `{path}`: {error}")),
        }
    }

    /// The paths of the values that `loaded` has no field for, except those that end in one of `removed`.
    pub(super) fn unknown_paths(&mut self, loaded: &impl Serialize, removed: &[&str]) -> BTreeSet<String> {
        let may_have_dropped = self.places.iter().any(|place| place.is_ignored || place.is_buffered);
        if !may_have_dropped {
            return BTreeSet::new();
        }
        // If `Serialize` fails, the names that it has not reached remain unmatched, and are reported.
        let _ = write_to(loaded, NameSubtractor { places: &mut self.places, open_compounds: Vec::new() });
        self.dropped_paths(removed)
    }

    /// Selects the places to report, after the names of the loaded state have been subtracted.
    fn dropped_paths(&self, removed: &[&str]) -> BTreeSet<String> {
        let mut paths = BTreeSet::new();
        // For each place, whether the loaded state lacks its name or the name of an ancestor. The loop visits
        // a parent before its children.
        let mut is_missing = vec![false; self.places.len()];
        for (id, place) in self.places.iter().enumerate() {
            let is_parent_missing = is_missing[place.parent];
            let is_unmatched = place.unmatched_count > 0;
            is_missing[id] = is_unmatched || is_parent_missing;
            if !is_unmatched {
                continue;
            }

            // The parts of a buffered value are missing with it, so only the outermost name is reported.
            let is_outermost_buffered = place.is_buffered && !is_parent_missing;
            // A name that is neither ignored nor buffered was read into a field, for example as an alias.
            let is_dropped = place.is_ignored || is_outermost_buffered;
            if !is_dropped || paths.len() >= MAX_REPORTED {
                continue;
            }

            let path = self.path(id);
            let is_removed_on_purpose = removed.iter().any(|name| ends_with_field(&path, name));
            if !is_removed_on_purpose {
                paths.insert(path);
            }
        }
        paths
    }
}

impl Observer for Names {
    #[inline]
    fn current(&self) -> PlaceId {
        self.current
    }

    #[inline]
    fn return_to(&mut self, place: PlaceId) {
        self.current = place;
    }

    /// Moves to the next part of `parent`. That part counts as an item, unless
    /// [`enter_field`](Self::enter_field) follows because its key turns out to be a name.
    #[inline]
    fn enter_item(&mut self, parent: PlaceId) {
        let items = match self.places[parent].items {
            Some(items) => items,
            None => self.add_place(parent, None),
        };
        self.places[parent].items = Some(items);
        self.current = items;
    }

    /// Moves from the current item to the field `name` of the same parent, and counts that name.
    fn enter_field(&mut self, name: &str) {
        let parent = self.places[self.current].parent;
        if let Some(known) = self.places[parent].fields.get(name) {
            self.current = *known;
        } else {
            self.current = self.add_place(parent, Some(name));
            self.places[parent].fields.insert(name.into(), self.current);
        }
        self.places[self.current].unmatched_count += 1;
    }

    /// Marks the current place and all its ancestors as buffered.
    fn mark_buffered(&mut self) {
        // The root is its own parent, so the loop ends there at the latest.
        let mut place = self.current;
        while !self.places[place].is_buffered {
            self.places[place].is_buffered = true;
            place = self.places[place].parent;
        }
    }

    /// Undoes the count of the last [`enter_field`](Self::enter_field).
    fn uncount_name(&mut self) {
        self.places[self.current].unmatched_count -= 1;
    }

    fn mark_ignored(&mut self) {
        self.places[self.current].is_ignored = true;
    }

    #[inline]
    fn texts(&self) -> Texts {
        self.texts
    }
}

/// Whether `name` consists of the last components of `path`.
fn ends_with_field(path: &str, name: &str) -> bool {
    path.strip_suffix(name).is_some_and(|prefix| prefix.is_empty() || prefix.ends_with('.'))
}

/// Receives the loaded state as a stream of CBOR items, and decrements the `unmatched_count` of each name
/// in it.
///
/// The stream has the shape of JSON, in which a struct and a map look alike. So the value under a key may
/// belong to two places: the field of that name, and the items of a map. The subtractor follows all such
/// *candidates* at once.
struct NameSubtractor<'a> {
    places: &'a mut [Place],
    /// The lists and maps that have begun and not ended, the innermost last.
    open_compounds: Vec<Compound>,
}

/// A list or a map that is being written.
struct Compound {
    /// The places that it may stand for.
    candidates: Vec<PlaceId>,
    is_map: bool,
    /// Between a key and its value, the candidates for that value.
    value_candidates: Option<Vec<PlaceId>>,
}

impl Compound {
    const fn expects_key(&self) -> bool {
        self.is_map && self.value_candidates.is_none()
    }
}

impl NameSubtractor<'_> {
    /// Advances over the next key, value or list item, and returns its candidates. `text` is its form as a
    /// key in JSON, if it has one, and is used only if it is a key.
    fn advance(&mut self, text: Option<&str>) -> Vec<PlaceId> {
        // The state itself.
        let Some(parent) = self.open_compounds.last_mut() else { return vec![ROOT] };

        // The value after a key.
        if let Some(candidates) = parent.value_candidates.take() {
            return candidates;
        }

        // An item of a list.
        let item_places = Vec::from_iter(parent.candidates.iter().filter_map(|id| self.places[*id].items));
        if !parent.is_map {
            return item_places;
        }

        // A key. It matches the fields of that name, and its value belongs to those fields or to the items.
        let mut value_candidates = item_places.clone();
        if let Some(name) = text {
            for id in &parent.candidates {
                if let Some(&field) = self.places[*id].fields.get(name) {
                    self.places[field].unmatched_count -= 1;
                    value_candidates.push(field);
                }
            }
        }
        parent.value_candidates = Some(value_candidates);
        item_places
    }
}

/// The text that JSON writes for a key that is a number or a boolean.
fn key_in_json(key: Header) -> Option<String> {
    match key {
        Header::Positive(number) => Some(number.to_string()),
        // CBOR stores a negative number with its bits inverted.
        Header::Negative(bits) => Some((!i128::from(bits)).to_string()),
        Header::Float(number) => Some(format!("{number:?}")),
        Header::Simple(value @ (simple::FALSE | simple::TRUE)) => Some((value == simple::TRUE).to_string()),
        _ => None,
    }
}

impl Sink for NameSubtractor<'_> {
    fn header(&mut self, header: Header) -> io::Result<()> {
        match header {
            // A tag only describes the item that follows.
            Header::Tag(_) => {}
            // The innermost list or map ends.
            Header::Break => {
                self.open_compounds.pop();
            }
            Header::Array(_) | Header::Map(_) => {
                let candidates = self.advance(None);
                let is_map = matches!(header, Header::Map(_));
                self.open_compounds.push(Compound { candidates, is_map, value_candidates: None });
            }
            scalar => {
                let is_key = self.open_compounds.last().is_some_and(Compound::expects_key);
                let key_text = if is_key { key_in_json(scalar) } else { None };
                self.advance(key_text.as_deref());
            }
        }
        Ok(())
    }

    fn string(&mut self, text: &str) -> io::Result<()> {
        self.advance(Some(text));
        Ok(())
    }

    fn wide_integer(&mut self, _: u128) -> io::Result<()> {
        self.advance(None);
        Ok(())
    }
}
