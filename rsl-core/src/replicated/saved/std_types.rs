//! Recognizes the collections of the standard library by their type names, because a serializer learns
//! nothing else about a type.

use std::any::type_name;
use std::collections::{BTreeMap, HashMap, LinkedList, VecDeque};
use std::sync::{Arc, LazyLock, Mutex, RwLock};

/// If the type name starts with one of the prefixes in `types`, returns the rest of the name.
fn strip_any_prefix<'a>(name: &'a str, types: &[&str]) -> Option<&'a str> {
    types.iter().find_map(|known| name.strip_prefix(known))
}

/// The name of a generic type up to its `<`, such as `alloc::vec::Vec<`.
fn generic_prefix<T>() -> &'static str {
    type_name::<T>().split_inclusive('<').next().unwrap_or_default()
}

/// The name of a type without the pointers, options and locks around it.
fn without_wrappers(mut name: &str) -> &str {
    static WRAPPERS: LazyLock<[&str; 6]> = LazyLock::new(|| {
        [
            "&",
            generic_prefix::<Option<()>>(),
            generic_prefix::<Box<()>>(),
            generic_prefix::<Arc<()>>(),
            generic_prefix::<Mutex<()>>(),
            generic_prefix::<RwLock<()>>(),
        ]
    });
    while let Some(inner) = strip_any_prefix(name, &*WRAPPERS) {
        name = inner;
    }
    name
}

/// Whether a type is a standard sequence that keeps the order of its items.
pub(super) fn is_list(name: &str) -> bool {
    static LISTS: LazyLock<[&str; 4]> = LazyLock::new(|| {
        [
            generic_prefix::<Vec<()>>(),
            "[",
            generic_prefix::<VecDeque<()>>(),
            generic_prefix::<LinkedList<()>>(),
        ]
    });
    strip_any_prefix(without_wrappers(name), &*LISTS).is_some()
}

/// Whether a type is a standard map.
pub(super) fn is_map(name: &str) -> bool {
    static MAPS: LazyLock<[&str; 2]> =
        LazyLock::new(|| [generic_prefix::<HashMap<(), ()>>(), generic_prefix::<BTreeMap<(), ()>>()]);
    strip_any_prefix(without_wrappers(name), &*MAPS).is_some()
}
