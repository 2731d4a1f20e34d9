//! Lets a new service begin a set from the empty state only on purpose [V7-69].
//!
//! Lost disks, a wrong path and changed ids all look like a new set, and no member's answer can tell the
//! difference. So an operator *marks* the directories of the founders with `rsl init`. A ported service
//! begins as the legacy library does.

use super::wait::Wait;
use crate::engine::bootstrap::is_bootstrapped;
use crate::engine::context::Context;

/// What the disk says about whether an empty directory is meant to begin a set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FoundingSigns {
    /// Whether the directory has the mark of `rsl init`.
    pub is_marked: bool,
    /// The command line that sets the mark.
    pub init_command: String,
    /// A directory with a history that is probably this member's own.
    pub nearby_history: Option<String>,
}

impl FoundingSigns {
    /// Decides whether this replica may be a founder, as far as its own disk and settings can tell.
    pub(super) fn judge(&self, cx: &Context) -> Result<(), Wait> {
        if !cx.settings.is_new_service || !is_at_empty_state(cx) {
            return Ok(());
        }
        // The mark does not overrule this: whoever has changed an id by mistake may also run `rsl init`.
        if let Some(path) = &self.nearby_history {
            return Err(Wait::NearbyHistory { path: path.clone() });
        }
        if !self.is_marked {
            return Err(Wait::Mark { command: self.init_command.clone() });
        }
        Ok(())
    }

    /// Raises an alert if a ported service founds a set that a new service would refuse for a nearby history.
    pub(super) fn report_founding(&self, cx: &Context) {
        if let Some(path) = &self.nearby_history
            && is_at_empty_state(cx)
        {
            tracing::error!(
                alert = true,
                "an empty set begins, although {path} has a history. If this replica's id has changed, as it does with the host name \
                 of a container, or those files lie one level too deep, stop it now \
                 (see docs/RECOVERY.md#an-empty-set-beside-a-history)"
            );
        }
    }
}

/// Whether a set that begins here would have neither a state nor a log entry.
fn is_at_empty_state(cx: &Context) -> bool {
    cx.configuration.number <= 1 && !is_bootstrapped(cx)
}
