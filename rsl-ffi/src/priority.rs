//! Preserves the `priority` field of a node. The library does not use the value, but returns it to the
//! application [API-17].
//!
//! In the legacy library, the priority survives copies in memory, but is not stored in messages or files.
//! `Node` has no such field, so this module keeps a table keyed by the memory address of the node's host
//! name. This gives the same behaviour: clones of a node share the host name's buffer, and a decoded node has
//! a new buffer. An entry is removed when its buffer is freed.

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::RwLock;

static PRIORITIES: RwLock<BTreeMap<usize, u32>> = RwLock::new(BTreeMap::new());

/// A host name with a trailing NUL. The NUL ensures that even an empty name has a unique address in memory.
struct Name(Vec<u8>);

impl AsRef<[u8]> for Name {
    fn as_ref(&self) -> &[u8] {
        &self.0[..self.0.len() - 1]
    }
}

impl Drop for Name {
    fn drop(&mut self) {
        PRIORITIES.write().remove(&self.0.as_ptr().addr());
    }
}

/// Returns the host name as `Bytes`, and registers a non-zero `priority` under the address of those bytes.
pub(crate) fn attach(mut host_name: Vec<u8>, priority: u32) -> Bytes {
    if priority == 0 {
        return host_name.into();
    }
    host_name.push(0);
    PRIORITIES.write().insert(host_name.as_ptr().addr(), priority);
    Bytes::from_owner(Name(host_name))
}

/// The priority of the node with this host name.
pub(crate) fn of(host_name: &Bytes) -> u32 {
    PRIORITIES.read().get(&host_name.as_ptr().addr()).copied().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// [API-17] Copies in memory keep the priority, encoded ones do not, and the last copy releases it.
    #[test]
    fn copies_share_the_priority() {
        for text in ["host", ""] {
            let name = attach(text.into(), 987_654);
            let copy = name.clone();
            drop(name);
            assert_eq!((&copy[..], of(&copy)), (text.as_bytes(), 987_654));
            assert_eq!(of(&Bytes::copy_from_slice(&copy)), 0);
            drop(copy);
            assert!(!PRIORITIES.read().values().any(|priority| *priority == 987_654));
        }
    }
}
