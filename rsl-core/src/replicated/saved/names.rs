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
    fields: BTreeMap<Box<str>, PlaceId>,
    items: Option<PlaceId>,
    /// How often the checkpoint has this name here, minus how often the loaded state has it.
    surplus: i64,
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

    /// Moves to the next part of `parent`. That part counts as an item until it gets a [name](Self::name).
    #[inline]
    pub(super) fn enter(&mut self, parent: PlaceId) {
        let items = self.places[parent].items.unwrap_or_else(|| self.add(parent, None));
        self.places[parent].items = Some(items);
        self.current = items;
    }

    /// Moves from the current item to the field `name` of the same parent, and counts that name.
    /// `is_buffered` also marks all places around the field.
    pub(super) fn name(&mut self, name: &str, is_buffered: bool) {
        let parent = self.places[self.current].parent;
        if let Some(known) = self.places[parent].fields.get(name) {
            self.current = *known;
        } else {
            self.current = self.add(parent, Some(name));
            self.places[parent].fields.insert(name.into(), self.current);
        }
        self.places[self.current].surplus += 1;

        if is_buffered {
            self.mark_buffered();
        }
    }

    /// Marks the current place and all places around it.
    fn mark_buffered(&mut self) {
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

    pub(super) fn ignore(&mut self) {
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

        let mut is_missing = vec![false; self.places.len()];
        for (id, place) in self.places.iter().enumerate() {
            is_missing[id] = place.surplus > 0 || is_missing[place.parent];
            // The parts of a buffered value are missing with it, so only the outermost name is reported.
            let is_suspect = place.is_ignored || (place.is_buffered && !is_missing[place.parent]);
            if place.surplus > 0 && is_suspect && unknown.len() < MAX_REPORTED {
                let path = self.path(id);
                if !removed.iter().any(|name| ends_with_field(&path, name)) {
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

/// Subtracts the names that the loaded state saves.
struct NameSubtractor<'a> {
    places: &'a mut [Place],
    /// The lists and maps that have begun and not ended, the innermost last.
    open: Vec<Compound>,
}

/// A list or a map that is being written. It can have several places, because the key of a map looks like
/// the name of a field.
struct Compound {
    places: Vec<PlaceId>,
    is_map: bool,
    /// After a key, the places of its value.
    value_places: Option<Vec<PlaceId>>,
}

impl NameSubtractor<'_> {
    /// Returns the places of the next key or value. `text` is what JSON has for it if it is a key.
    fn next(&mut self, text: Option<&str>) -> Vec<PlaceId> {
        let Some(outer) = self.open.last_mut() else { return vec![ROOT] };
        if let Some(places) = outer.value_places.take() {
            return places;
        }
        let items = Vec::from_iter(outer.places.iter().filter_map(|place| self.places[*place].items));
        // This is a key. Its value belongs to the items, and to any field of that name.
        if outer.is_map {
            let value_places = outer.value_places.insert(items.clone());
            for place in &outer.places {
                if let Some(&field) = text.and_then(|text| self.places[*place].fields.get(text)) {
                    self.places[field].surplus -= 1;
                    value_places.push(field);
                }
            }
        }
        items
    }
}

fn key_in_json(key: Header) -> Option<String> {
    match key {
        Header::Positive(number) => Some(number.to_string()),
        Header::Negative(bits) => Some((!i128::from(bits)).to_string()),
        Header::Float(number) => Some(format!("{number:?}")),
        Header::Simple(value @ (simple::FALSE | simple::TRUE)) => Some((value == simple::TRUE).to_string()),
        _ => None,
    }
}

impl Sink for NameSubtractor<'_> {
    fn header(&mut self, header: Header) -> io::Result<()> {
        let is_key = self.open.last().is_some_and(|outer| outer.is_map && outer.value_places.is_none());
        match header {
            Header::Tag(_) => {}
            Header::Break => drop(self.open.pop()),
            Header::Array(_) | Header::Map(_) => {
                let places = self.next(None);
                self.open.push(Compound {
                    places,
                    is_map: matches!(header, Header::Map(_)),
                    value_places: None,
                });
            }
            _ if is_key => drop(self.next(key_in_json(header).as_deref())),
            _ => drop(self.next(None)),
        }
        Ok(())
    }

    fn string(&mut self, text: &str) -> io::Result<()> {
        self.next(Some(text));
        Ok(())
    }

    fn wide(&mut self, _: u128) -> io::Result<()> {
        self.next(None);
        Ok(())
    }
}
