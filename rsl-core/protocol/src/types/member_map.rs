//! A map by member id, for the tables that every message consults.

use std::fmt;
use std::ops::Index;

use super::MemberId;

/// A map that is sorted by member id, with the methods of a `BTreeMap`.
///
/// A set has few members, so the entries live in vectors. The ids are apart from the values, so that the maps
/// of all value types share one search function, which then stays in the instruction cache.
#[derive(Clone, PartialEq, Eq)]
pub struct MemberMap<V> {
    ids: Vec<MemberId>,
    values: Vec<V>,
}

/// Up to this many ids, a scan is faster than a binary search.
const FEW: usize = 8;

/// The index of `id` in the sorted `ids`, or as an error the index at which it would be inserted.
#[inline(never)]
fn find(ids: &[MemberId], id: &MemberId) -> Result<usize, usize> {
    if ids.len() <= FEW
        && id.fits_prefix()
        && let Some(index) = ids.iter().position(|known| known.prefix() == id.prefix())
    {
        return Ok(index);
    }
    search(ids, id)
}

/// Apart from `find`, so that the scan needs no stack frame.
#[inline(never)]
fn search(ids: &[MemberId], id: &MemberId) -> Result<usize, usize> {
    ids.binary_search(id)
}

impl<V> MemberMap<V> {
    /// The number of members.
    pub const fn len(&self) -> usize {
        self.ids.len()
    }

    /// Whether there is no member.
    pub const fn is_empty(&self) -> bool {
        self.ids.is_empty()
    }

    /// Whether the member has a value.
    pub(crate) fn contains_key(&self, id: &MemberId) -> bool {
        find(&self.ids, id).is_ok()
    }

    /// The value of a member.
    pub fn get(&self, id: &MemberId) -> Option<&V> {
        self.values.get(find(&self.ids, id).ok()?)
    }

    /// The value of a member, to be changed.
    pub fn get_mut(&mut self, id: &MemberId) -> Option<&mut V> {
        self.values.get_mut(find(&self.ids, id).ok()?)
    }

    /// The value of a member. If it has none, it gets `first`.
    pub fn get_or_insert(&mut self, id: MemberId, first: V) -> &mut V {
        let index = find(&self.ids, &id).unwrap_or_else(|index| {
            self.add(index, id, first);
            index
        });
        &mut self.values[index]
    }

    /// Sets the value of a member.
    pub fn insert(&mut self, id: MemberId, value: V) {
        match find(&self.ids, &id) {
            Ok(index) => self.values[index] = value,
            Err(index) => self.add(index, id, value),
        }
    }

    #[cold]
    fn add(&mut self, index: usize, id: MemberId, value: V) {
        self.ids.insert(index, id);
        self.values.insert(index, value);
    }

    /// Removes a member, and returns its value.
    pub fn remove(&mut self, id: &MemberId) -> Option<V> {
        let index = find(&self.ids, id).ok()?;
        self.ids.remove(index);
        Some(self.values.remove(index))
    }

    /// Removes the members for which `keeps` returns false.
    pub fn retain(&mut self, mut keeps: impl FnMut(&MemberId, &V) -> bool) {
        let MemberMap { ids, values } = std::mem::take(self);
        (self.ids, self.values) = ids.into_iter().zip(values).filter(|(id, value)| keeps(id, value)).unzip();
    }

    /// The ids in ascending order.
    pub fn keys(&self) -> std::slice::Iter<'_, MemberId> {
        self.ids.iter()
    }

    /// The values in the order of the ids.
    pub fn values(&self) -> std::slice::Iter<'_, V> {
        self.values.iter()
    }

    /// The entries in the order of the ids.
    pub fn iter(&self) -> impl Iterator<Item = (&MemberId, &V)> + Clone {
        self.ids.iter().zip(&self.values)
    }

    /// Like [`iter`](Self::iter), with values that can be changed.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (&MemberId, &mut V)> {
        self.ids.iter().zip(&mut self.values)
    }
}

impl<V> Default for MemberMap<V> {
    fn default() -> Self {
        MemberMap { ids: Vec::new(), values: Vec::new() }
    }
}

impl<V> Extend<(MemberId, V)> for MemberMap<V> {
    fn extend<T: IntoIterator<Item = (MemberId, V)>>(&mut self, entries: T) {
        for (id, value) in entries {
            self.insert(id, value);
        }
    }
}

impl<V> FromIterator<(MemberId, V)> for MemberMap<V> {
    fn from_iter<T: IntoIterator<Item = (MemberId, V)>>(entries: T) -> Self {
        // Insertions in any other order would take quadratic time.
        let (ids, values) = std::collections::BTreeMap::from_iter(entries).into_iter().unzip();
        MemberMap { ids, values }
    }
}

impl<V> Index<&MemberId> for MemberMap<V> {
    type Output = V;

    fn index(&self, id: &MemberId) -> &V {
        self.get(id).expect("the member is in the map")
    }
}

impl<V: fmt::Debug> fmt::Debug for MemberMap<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    /// Tries every sequence of four operations on three members.
    #[test]
    fn it_behaves_like_a_tree() {
        let ids = ["member-10", "9", "member-01"].map(|id| id.parse::<MemberId>().unwrap());
        for sequence in 0..12_usize.pow(4) {
            let mut map = MemberMap::default();
            let mut tree = BTreeMap::new();
            for step in 0..4 {
                let operation = sequence / 12_usize.pow(step) % 12;
                let id = ids[operation / 4];
                match operation % 4 {
                    0 => assert_eq!(map.remove(&id), tree.remove(&id)),
                    1 => assert_eq!(map.get_or_insert(id, step), tree.entry(id).or_insert(step)),
                    2 => {
                        map.insert(id, step);
                        tree.insert(id, step);
                    }
                    _ => {
                        map.retain(|known, _| *known != id);
                        tree.retain(|known, _| *known != id);
                    }
                }
            }
            assert!(ids.iter().all(|id| map.get(id) == tree.get(id)));
            assert!(map.iter().eq(&tree));
            assert_eq!(map, tree.into_iter().rev().collect());
        }
    }
}
