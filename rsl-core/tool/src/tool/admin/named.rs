//! The argument `MEMBER`: one replica, or a list of addresses of which any that answers will do.

use std::cmp::Reverse;
use std::path::Path;

use rsl_core::types::Node;
use rsl_core_node::is_same_place;

use super::contact::Contact;
use crate::common::text_input::list_items;
use crate::common::text_input::values::address;
use crate::tool::ask::for_all;

/// What an operator has given as `MEMBER`.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Named {
    /// An address, a member directory or a local socket.
    One(String),
    Addresses(Vec<String>),
}

impl Named {
    pub(super) fn parse(text: &str) -> Result<Named, String> {
        let one = || Ok(Named::One(text.to_owned()));
        if Path::new(text).exists() {
            return one();
        }
        let items = list_items(text, &['@', ':', '/'])?;
        let wrong: Vec<String> = items.iter().filter_map(|item| address(item).err()).collect();
        // A text without any address is a missing path that has a space or a comma.
        if items.len() < 2 || wrong.len() == items.len() {
            return one();
        }
        match wrong.first() {
            Some(why) => Err(format!("a list holds only addresses: {why}")),
            None => Ok(Named::Addresses(items)),
        }
    }

    pub(super) fn contact(&self) -> Result<Contact, String> {
        match self {
            Named::One(name) => Contact::open(name),
            Named::Addresses(addresses) => contact_any(addresses),
        }
    }
}

/// Waits for all addresses, because a command must not go to whichever of two sets answers first.
fn contact_any(addresses: &[String]) -> Result<Contact, String> {
    let mut answered: Vec<(&String, Contact)> = Vec::new();
    let mut failures = Vec::new();
    for (address, reply) in addresses.iter().zip(for_all(addresses, |address| Contact::at(address))) {
        match reply {
            Ok(contact) => {
                if let Some((other, _)) = answered.iter().find(|(_, other)| are_strangers(other, &contact)) {
                    return Err(format!("{other} and {address} belong to different sets"));
                }
                answered.push((address, contact));
            }
            Err(why) => failures.push(format!("{address}: {why}")),
        }
    }
    // The list may name a former member, or one that has yet to join.
    let rank = |contact: &Contact| {
        let description = &contact.description;
        let is_member = description.members.contains(contact.id());
        Reverse((description.configuration, is_member, description.unready.is_empty()))
    };
    let best = answered.into_iter().map(|(_, contact)| contact).min_by_key(rank);
    best.ok_or_else(|| format!("no member answers ({})", failures.join("; ")))
}

/// Whether two replicas belong to different sets. Without identities, that shows only in lists that have no
/// member in common.
fn are_strangers(one: &Contact, other: &Contact) -> bool {
    if let Some((one, other)) = one.set.zip(other.set) {
        return one != other;
    }
    let ones = &one.description.members;
    let others = &other.description.members;
    let is_shared = |node: &Node| others.get(node.id).is_some_and(|twin| is_same_place(node, twin));
    !ones.nodes.is_empty() && !others.nodes.is_empty() && !ones.nodes.iter().any(is_shared)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn several_addresses_are_a_list() {
        let expected = Ok(Named::Addresses(vec!["a:1".to_owned(), "2@[::1]:2:3".to_owned()]));
        for text in ["a:1,2@[::1]:2:3", " a:1 ; 2@[::1]:2:3,", "a:1 2@[::1]:2:3", "a:1\n2@[::1]:2:3\n"] {
            assert_eq!(Named::parse(text), expected, "{text:?}");
        }
        for text in ["a:1", "a:1,", "data/1", "my data/1", "data/1,old"] {
            assert_eq!(Named::parse(text), Ok(Named::One(text.to_owned())));
        }
        assert!(Named::parse("a:1,data/1").unwrap_err().starts_with("a list holds only addresses: data/1"));
        assert!(Named::parse("a:1,,b:1").unwrap_err().contains("item 2 of the list is empty"));
    }

    #[test]
    #[cfg(unix)]
    fn an_existing_path_is_not_split() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("a:1,b:2").to_str().unwrap().to_owned();
        assert!(Named::parse(&path).is_err());
        std::fs::create_dir(&path).unwrap();
        assert_eq!(Named::parse(&path), Ok(Named::One(path)));
    }
}
