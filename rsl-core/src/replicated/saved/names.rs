//! Finds the values of a checkpoint for which the state has no field [V7-60].
//!
//! A plain struct tells its deserializer which values it ignores. With `tag`, `untagged` or `flatten`,
//! `serde` first copies all values into a buffer, and tells nobody which of them it uses.
//!
//! So the load counts each name that it reads, and the loaded state is then serialized again to count the
//! names that it writes. If the checkpoint has `accounts.credit` three times and the loaded state never, that
//! value was lost. Only names that were ignored or buffered are reported.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use ciborium_ll::{Header, simple};
use serde::Serialize;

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
    surplus: i64,
    /// The type that was loaded has said that it ignores this value.
    is_ignored: bool,
    /// `serde` has buffered this value, or a part of it.
    is_buffered: bool,
}

/// The tree of the names that a load has read.
#[derive(Debug)]
pub(super) struct Names {
    places: Vec<Place>,
    /// The place that is being read. After an error, it is the place that has failed.
    pub(super) current: PlaceId,
}

impl Names {
    pub(super) fn new() -> Names {
        Names { places: vec![Place::default()], current: ROOT }
    }

    fn add(&mut self, parent: PlaceId, name: Option<&str>) -> PlaceId {
        self.places.push(Place { parent, name: name.map(Box::from), ..Place::default() });
        self.places.len() - 1
    }

    /// Moves to the next part of `parent`. That part counts as an item, unless
    /// [`enter_field`](Self::enter_field) follows because its key turns out to be a name.
    #[inline]
    pub(super) fn enter_item(&mut self, parent: PlaceId) {
        let items = self.places[parent].items.unwrap_or_else(|| self.add(parent, None));
        self.places[parent].items = Some(items);
        self.current = items;
    }

    /// Moves from the current item to the field `name` of the same parent, and counts that name.
    pub(super) fn enter_field(&mut self, name: &str) {
        let parent = self.places[self.current].parent;
        if let Some(known) = self.places[parent].fields.get(name) {
            self.current = *known;
        } else {
            self.current = self.add(parent, Some(name));
            self.places[parent].fields.insert(name.into(), self.current);
        }
        self.places[self.current].surplus += 1;
    }

    /// Marks the current place and all its ancestors as buffered.
    pub(super) fn mark_buffered(&mut self) {
        // The root is its own parent, so the loop ends there at the latest.
        let mut place = self.current;
        while !self.places[place].is_buffered {
            self.places[place].is_buffered = true;
            place = self.places[place].parent;
        }
    }

    /// Takes back the last name. A variant without content is saved as a text, and not as a key.
    pub(super) fn uncount_name(&mut self) {
        self.places[self.current].surplus -= 1;
    }

    pub(super) fn mark_ignored(&mut self) {
        self.places[self.current].is_ignored = true;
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
    pub(super) fn unknown(&mut self, loaded: &impl Serialize, removed: &[&str]) -> BTreeSet<String> {
        let mut unknown = BTreeSet::new();
        if !self.places.iter().any(|place| place.is_ignored || place.is_buffered) {
            return unknown;
        }
        // If `Serialize` fails, the names that it has not reached remain unknown.
        let _ = write_to(loaded, NameSubtractor { places: &mut self.places, open: Vec::new() });

        // A place is missing if the loaded state lacks its name, or the name of an ancestor.
        let mut is_missing = vec![false; self.places.len()];
        for (id, place) in self.places.iter().enumerate() {
            let lacks_name = place.surplus > 0;
            is_missing[id] = lacks_name || is_missing[place.parent];
            if !lacks_name {
                continue;
            }

            // A name that is neither ignored nor buffered was read into a field, for example as an alias. The
            // parts of a buffered value are missing with it, so only the outermost name is reported.
            let is_outermost_buffered = place.is_buffered && !is_missing[place.parent];
            let is_dropped = place.is_ignored || is_outermost_buffered;
            if is_dropped && unknown.len() < MAX_REPORTED {
                let path = self.path(id);
                let is_meant_to_go = removed.iter().any(|name| ends_with_field(&path, name));
                if !is_meant_to_go {
                    unknown.insert(path);
                }
            }
        }
        unknown
    }
}

/// Whether `name` consists of the last components of `path`.
fn ends_with_field(path: &str, name: &str) -> bool {
    path.strip_suffix(name).is_some_and(|prefix| prefix.is_empty() || prefix.ends_with('.'))
}

/// Receives the loaded state as a stream of CBOR items, and subtracts each name in it from the `surplus` of
/// its place.
struct NameSubtractor<'a> {
    places: &'a mut [Place],
    /// The lists and maps that have begun and not ended, the innermost last.
    open: Vec<Compound>,
}

/// A list or a map that is being written.
struct Compound {
    /// The places that it may stand for. There can be several, because the stream does not say whether a key
    /// is the name of a field or the key of an ordinary map.
    places: Vec<PlaceId>,
    is_map: bool,
    /// Between a key and its value, the places of that value.
    value_places: Option<Vec<PlaceId>>,
}

impl Compound {
    const fn expects_key(&self) -> bool {
        self.is_map && self.value_places.is_none()
    }
}

impl NameSubtractor<'_> {
    /// Advances over the next key, value or list item, and returns its places. If it is a key, `key_text` is
    /// its form in JSON, and is subtracted from the fields of that name.
    fn advance(&mut self, key_text: Option<&str>) -> Vec<PlaceId> {
        let Some(outer) = self.open.last_mut() else { return vec![ROOT] };
        // After a key comes its value.
        if let Some(places) = outer.value_places.take() {
            return places;
        }

        let item_places = Vec::from_iter(outer.places.iter().filter_map(|place| self.places[*place].items));
        if !outer.is_map {
            return item_places;
        }

        // This is a key. Its value belongs to the items, and to any field of that name.
        let mut value_places = item_places.clone();
        for place in &outer.places {
            if let Some(name) = key_text
                && let Some(&field) = self.places[*place].fields.get(name)
            {
                self.places[field].surplus -= 1;
                value_places.push(field);
            }
        }
        outer.value_places = Some(value_places);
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
                self.open.pop();
            }
            Header::Array(_) | Header::Map(_) => {
                let places = self.advance(None);
                let is_map = matches!(header, Header::Map(_));
                self.open.push(Compound { places, is_map, value_places: None });
            }
            scalar => {
                let is_key = self.open.last().is_some_and(Compound::expects_key);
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

    fn wide(&mut self, _: u128) -> io::Result<()> {
        self.advance(None);
        Ok(())
    }
}
