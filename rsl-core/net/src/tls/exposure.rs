//! A secret or a private key that every user of the machine can read [TLS-42].
//!
//! A member does not start with one. A running member keeps following its files and raises an alert, since
//! a refusal would hide nothing, and could keep a withdrawn secret in use.

use std::path::Path;
use std::sync::atomic::Ordering;

use rsl_core_system::files::{is_mounted_into_container, is_readable_by_all};

use super::Tls;
use super::active::Active;
use super::switch::Settings;

impl Tls {
    /// Names a file with the secret or an own private key that every user can read, and the remedy.
    #[doc(hidden)]
    #[must_use]
    pub fn exposure(&self) -> Option<String> {
        exposure(&self.0.settings.lock())
    }

    /// Raises an alert when a file has become readable by every user.
    pub(super) fn note_exposure(&self, settings: &Settings) {
        let reason = exposure(settings);
        let was_exposed = self.0.is_exposed.swap(reason.is_some(), Ordering::Relaxed);
        if let Some(reason) = reason.filter(|_| !was_exposed) {
            tracing::error!(
                alert = true,
                reason,
                "a secret or key is exposed, and no member starts with it (see docs/RECOVERY.md#a-certificate-has-a-flaw)"
            );
        }
    }
}

fn exposure(settings: &Settings) -> Option<String> {
    let keys = settings.active.iter().flat_map(Active::key_files);
    let mut files = keys.chain(settings.secrets.iter().map(|secrets| secrets.path.as_path()));
    let path = files.find(|path| is_readable_by_all(path) && !is_mounted_into_container(path))?;
    Some(format!(
        "every user of this machine can read {path:?}, and so all data of the set. Give the file to the user or the \
         group of the service, and run `chmod o-rwx` on it. In a container, you may mount it read-only instead"
    ))
}

/// Logs a warning if every user can read the file, which holds `what`. That is all that the tool does, and
/// all that a member does about a container's mount or the key of another program.
pub(super) fn warn_if_readable_by_all(path: &Path, what: &str) {
    if is_readable_by_all(path) {
        tracing::warn!(path = %path.display(), "every user of this machine can read the {what}");
    }
}
