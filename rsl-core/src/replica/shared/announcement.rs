//! What the callback thread tells the application between two decrees: changes of the role, and what they abort.

use super::result::Refused;
use crate::engine::{AbortReason, ChangeToken, Command, Fate, RequestToken};

/// A callback that has its place among the decrees, and runs on the thread that asks the consensus questions. So it overlaps
/// neither [API-61].
#[derive(Debug)]
pub(crate) enum Announcement {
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

impl From<Fate> for Refused {
    fn from(fate: Fate) -> Refused {
        match fate {
            Fate::NotTaken => Refused::NotForwarded,
            Fate::Busy => Refused::QueueFull,
            Fate::Unknown => Refused::NotPrimary,
        }
    }
}

/// The aborts for a command that did not reach the engine.
pub(crate) fn aborts(command: Command, why: Refused) -> Vec<Announcement> {
    match command {
        Command::Replicate(requests) => {
            requests.into_iter().map(|request| Announcement::Abort { token: request.token, why }).collect()
        }
        Command::ChangeConfiguration { token, .. } => vec![Announcement::AbortChange { token, why }],
        // No application call waits for the other commands.
        _ => Vec::new(),
    }
}
