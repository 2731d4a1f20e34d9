//! Alerts the operator if a checkpoint has values for which this build's state has no field, as after a field
//! was renamed. Helpers such as `serde_state!` report the names here while they load [V7-60].

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;

use crate::shared::{MAX_UNKNOWN_NAMES, ServiceState};

thread_local! {
    /// The signature of the application's `load` is fixed, so the names cannot be a part of its result.
    static NAMES: RefCell<BTreeSet<String>> = const { RefCell::new(BTreeSet::new()) };
}

/// Reports that the `load` on this thread has met a saved value without a field, whether it then fails or
/// not.
pub fn note_unknown_value(name: &str) {
    let _ = NAMES.try_with(|names| {
        let mut names = names.borrow_mut();
        if names.len() < MAX_UNKNOWN_NAMES {
            names.insert(name.to_owned());
        }
    });
}

/// Runs `load`, and raises an alert with the names that it reports.
pub(super) fn watch(service: &ServiceState, load: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    // Discard any names that the trial load of a checkpoint has left on this thread.
    NAMES.take();
    let loaded = load();
    let names = Vec::from_iter(NAMES.take());
    let mut values = service.unknown_values.lock();
    values.has_saved |= !names.is_empty();
    if loaded.is_ok() {
        values.forget_dropped();
    } else {
        // The member falls back to its log, whose commands may have the same values.
        for name in &names {
            values.note_refused(name);
        }
    }
    drop(values);
    if !names.is_empty() {
        tracing::error!(
            alert = true,
            see = "docs/RECOVERY.md#the-application-refuses-a-checkpoint",
            "this build has no field for the saved `{}`, and {}",
            names.join("`, `"),
            if loaded.is_ok() { "has dropped the data" } else { "refuses the checkpoint" }
        );
    }
    loaded
}
