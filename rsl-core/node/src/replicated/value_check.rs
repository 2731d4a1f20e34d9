//! Decides what happens when a build drops a value of a command, because it has no field for it [V7-86].
//!
//! The application's codec finds such values. Usually the digests in the log show whether they mattered, so
//! the member only notes their names for the message about a wrong digest. That is not enough for a build
//! that need not match those digests.

use std::io;
use std::sync::Arc;

use rsl_core_protocol::types::Decree;

use crate::shared::{ServiceState, Traits};

/// A name comes from a client's command, so a message has at most this many of its characters.
const MAX_NAME_LEN: usize = 100;

const CURE: &str = "Give a renamed field its earlier name. If the value is meant to go, list it as removed, in \
                    `json_codec!` or with `[RemovedFields]`";

/// What checks this build's reading of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Strictness {
    /// The digests of the batch's version bind this build.
    Notes,
    /// The build itself declares that it has another digest.
    Stops,
}

/// Takes the values that decoding drops from the commands of one batch.
#[derive(Clone, Debug)]
pub struct ValueCheck {
    service: Arc<ServiceState>,
    decree: Decree,
    strictness: Strictness,
}

impl ValueCheck {
    /// The check for a batch that was committed while the set had `set_version`, if that batch needs one.
    pub(super) fn of(
        service: &Arc<ServiceState>,
        traits: Traits,
        set_version: u32,
        decree: Decree,
    ) -> Option<ValueCheck> {
        let strictness = if set_version >= traits.version {
            // The command is of this build's own version, but a program can forget to raise that.
            service.unknown_values.lock().has_refused_any().then_some(Strictness::Notes)?
        } else if set_version < traits.digest_changed_in {
            Strictness::Stops
        } else {
            Strictness::Notes
        };
        Some(ValueCheck { service: Arc::clone(service), decree, strictness })
    }

    /// Reports a value that is not zero or empty, has no field, and is not listed as removed.
    ///
    /// # Errors
    /// When the member must stop instead of applying the command.
    pub fn note_dropped(&self, name: &str) -> io::Result<()> {
        let shown = name.chars().take(MAX_NAME_LEN).collect::<String>().replace(char::is_control, "?");
        let mut values = self.service.unknown_values.lock();
        if values.has_refused(name) {
            return Err(io::Error::other(format!(
                "this build has no field for its value `{shown}`, and has refused a checkpoint for a value of that \
                 name. {CURE}"
            )));
        }
        if self.strictness == Strictness::Stops {
            return Err(io::Error::other(format!("this build has no field for its value `{shown}`. {CURE}")));
        }
        values.note_dropped(&shown, self.decree);
        Ok(())
    }
}

#[cfg(all(test, not(rsl_loom)))]
mod tests {
    use super::*;

    /// [V7-86] [V7-88]
    #[test]
    fn the_version_of_a_command_decides_how_it_is_checked() {
        use Strictness::{Notes, Stops};
        // The build has version 3. The results are for the commands of the versions 0 to 3.
        for (digest_changed_in, expected) in [
            (0, [Some(Notes), Some(Notes), Some(Notes), None]),
            (2, [Some(Stops), Some(Stops), Some(Notes), None]),
            (9, [Some(Stops), Some(Stops), Some(Stops), None]),
        ] {
            let service = Arc::<ServiceState>::default();
            let traits = Traits { version: 3, digest_changed_in, has_digest: true, ..Traits::default() };
            let check = |version| ValueCheck::of(&service, traits, version, Decree(1));
            assert_eq!([0, 1, 2, 3].map(|version| Some(check(version)?.strictness)), expected);

            service.attach(traits);
            let since = service.digest_kind().unwrap().since;
            assert_eq!(since, digest_changed_in.min(3));

            service.unknown_values.lock().note_refused("payments.amount");
            let own_version = check(3).unwrap();
            assert!(own_version.note_dropped("amount").is_err() && own_version.note_dropped("trace").is_ok());
        }
    }
}
