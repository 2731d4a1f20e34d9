//! What the callback thread tells the application between two decrees: changes of the role, and what they abort.

use std::path::PathBuf;
use std::sync::atomic::Ordering;

use super::shared::Shared;
use super::{Cookie, Refused, StateMachine};
use crate::engine::{AbortReason, ChangeToken, Command, RequestToken};
use crate::types::Decree;

/// A callback that has its place among the decrees, and runs on the thread that asks the consensus questions. So it overlaps
/// neither [API-61].
#[derive(Debug)]
pub(super) enum Announcement {
    /// Abort a request.
    Abort { token: RequestToken, why: Refused },
    /// Abort a configuration change.
    AbortChange { token: ChangeToken, why: Refused },
    /// Call NotifyStatus.
    Status(bool),
    /// Call StateSaved and NotifyConfigurationChanged for a bootstrap.
    MembersPersisted,
}

impl From<AbortReason> for Refused {
    fn from(reason: AbortReason) -> Refused {
        match reason {
            AbortReason::NotPrimary => Refused::NotPrimary,
            AbortReason::ShuttingDown => Refused::ShuttingDown,
        }
    }
}

/// The aborts for a command that did not reach the engine.
pub(super) fn aborts(command: Command, why: Refused) -> Vec<Announcement> {
    match command {
        Command::Replicate(requests) => {
            requests.into_iter().map(|request| Announcement::Abort { token: request.token, why }).collect()
        }
        Command::ChangeConfiguration { token, .. } => vec![Announcement::AbortChange { token, why }],
        // No application call waits for the other commands.
        _ => Vec::new(),
    }
}

/// Calls the application. No serialized fast read comes between the aborts and the change of role that causes them.
pub(super) fn announce(
    shared: &Shared,
    machine: &dyn StateMachine,
    checkpoint_path: impl Fn(Decree) -> PathBuf,
    announcements: Vec<Announcement>,
) {
    let (_guard, _inside) = shared.callbacks.exclusive();
    for announcement in announcements {
        match announcement {
            Announcement::Abort { token, why } => machine.abort_request(why, Cookie(token.0)),
            Announcement::AbortChange { token, why } => {
                machine.abort_change_configuration(why, Cookie(token.0));
            }
            Announcement::Status(is_primary) => {
                shared.is_promoting.store(is_primary, Ordering::Relaxed);
                machine.notify_status(is_primary);
                if is_primary {
                    shared.is_promoting.store(false, Ordering::Relaxed);
                    shared.mailbox.wake();
                } else {
                    shared.progress.told_demotion();
                }
            }
            Announcement::MembersPersisted => {
                machine.state_saved(Decree::ZERO, &checkpoint_path(Decree::ZERO));
                machine.notify_configuration_changed(Cookie::NONE);
            }
        }
    }
}
