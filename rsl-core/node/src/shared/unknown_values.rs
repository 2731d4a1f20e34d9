//! The names of the values that a member has met, and for which its build has no
//! field [V7-60] [V7-87] [V7-88].

use std::collections::{BTreeMap, BTreeSet};

use crate::types::Decree;

/// The most names in one message, and in each table here.
pub(crate) const MAX_UNKNOWN_NAMES: usize = 16;

/// What loads and commands have reported since the process began.
#[derive(Debug, Default)]
pub(crate) struct UnknownValues {
    /// A load has met a saved value without a field, whether it has then failed or not.
    pub(crate) has_saved: bool,
    /// The names for which a load has failed, as `field_of` gives them.
    refused: BTreeSet<String>,
    /// The values that the present state has dropped from commands, each with the last decree that had one.
    dropped: BTreeMap<String, Decree>,
}

/// The last name of a path such as `accounts.credit_limit`, without its style. A state and a command can
/// write the same field in different styles, as `CreditLimit` and `creditLimit`.
fn field_of(path: &str) -> String {
    let name = path.rsplit('.').next().unwrap_or(path);
    name.chars().filter(|letter| !matches!(letter, '_' | '-')).flat_map(char::to_lowercase).collect()
}

impl UnknownValues {
    pub(crate) fn note_refused(&mut self, path: &str) {
        if self.refused.len() < MAX_UNKNOWN_NAMES {
            self.refused.insert(field_of(path));
        }
    }

    pub(crate) fn has_refused_any(&self) -> bool {
        !self.refused.is_empty()
    }

    pub(crate) fn has_refused(&self, name: &str) -> bool {
        self.refused.contains(&field_of(name))
    }

    /// A full table takes no new name.
    pub(crate) fn note_dropped(&mut self, name: &str, decree: Decree) {
        if let Some(last) = self.dropped.get_mut(name) {
            *last = decree;
        } else if self.dropped.len() < MAX_UNKNOWN_NAMES {
            self.dropped.insert(name.to_owned(), decree);
        }
    }

    /// Forgets what a state has dropped, because a load has replaced that state.
    pub(crate) fn forget_dropped(&mut self) {
        self.dropped.clear();
    }

    /// The names that can explain a wrong digest. The state has matched a digest at `matched`, which shows
    /// that the values that it had dropped until then did not matter.
    pub(crate) fn dropped_after(&self, matched: Decree) -> Vec<String> {
        self.dropped.iter().filter(|(_, last)| **last > matched).map(|(name, _)| name.clone()).collect()
    }
}

#[cfg(all(test, not(rsl_loom)))]
mod tests {
    use super::*;

    /// [V7-87]
    #[test]
    fn a_matched_digest_clears_a_value_of_suspicion() {
        let mut values = UnknownValues::default();
        values.note_dropped("trace", Decree(3));
        values.note_dropped("amount", Decree(4));
        values.note_dropped("amount", Decree(9));
        assert_eq!(values.dropped_after(Decree(2)), ["amount", "trace"]);
        assert_eq!(values.dropped_after(Decree(4)), ["amount"]);
        assert!(values.dropped_after(Decree(9)).is_empty());
        for number in 0..100 {
            values.note_dropped(&number.to_string(), Decree(10));
        }
        assert_eq!(values.dropped_after(Decree::ZERO).len(), MAX_UNKNOWN_NAMES);
    }

    /// [V7-88]
    #[test]
    fn a_refused_name_is_known_in_any_style() {
        let mut values = UnknownValues::default();
        values.note_refused("Account.CreditLimit");
        assert!(values.has_refused("creditLimit") && values.has_refused("credit_limit"));
        assert!(!values.has_refused("Account") && !values.has_refused("Limit"));
    }
}
