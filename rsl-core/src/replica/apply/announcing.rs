//! The callbacks for announcements that are due, and for reads.

use std::path::PathBuf;
use std::sync::atomic::Ordering;

use crate::replica::api::StateMachine;
use crate::replica::shared::{Announcement, Cookie, Refused, Shared};
use crate::types::Decree;

/// Calls the application. No serialized fast read comes between the aborts and the change of role that causes them.
pub(crate) fn announce(
    shared: &Shared,
    machine: &dyn StateMachine,
    checkpoint_path: impl Fn(Decree) -> PathBuf,
    announcements: Vec<Announcement>,
) {
    let (_guard, _inside) = shared.callbacks.exclusive();
    for announcement in announcements {
        match announcement {
            Announcement::Abort { token, why } => machine.abort_request(why, Cookie(token.0)),
            Announcement::AbortChange { token, .. } if Cookie(token.0) == Cookie::OPERATOR => {}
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

/// Passes a fast read to the application, or aborts one that comes without its request because it is stale.
pub(crate) fn answer_read(machine: &dyn StateMachine, request: Option<&[u8]>, cookie: Cookie) {
    match request {
        Some(request) => machine.execute_fast_read(request, cookie),
        None => machine.abort_request(Refused::FastReadStale, cookie),
    }
}
