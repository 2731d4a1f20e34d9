//! What the application is told between two decrees.

use crate::engine::{AbortReason, Command, Fate};
use crate::shared::{Cookie, Refused};
use crate::types::Decree;

/// A callback to the application that returns no result.
///
/// Role changes, the aborts that they cause, and bootstraps are delivered in order with the decrees. One
/// thread runs both these callbacks and the engine's queries to the application. A callback therefore never
/// runs concurrently with a decree or a query [API-61].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notification {
    /// A request was aborted. The request may still be executed later, but the application then does not get
    /// its cookie again.
    Abort(Cookie, Refused),
    /// A membership change was aborted. The change may still be executed later, but the application then does
    /// not get its cookie again.
    AbortChange(Cookie, Refused),
    /// The replica has become primary (`true`), or has stopped being primary.
    Status(bool),
    /// The primary has executed everything that was committed under earlier primaries.
    PrimaryRecovered,
    /// A change of the members was executed.
    ConfigurationChanged(Cookie),
    /// The checkpoint of this decree was saved.
    StateSaved(Decree),
    /// The checkpoint of this decree was copied.
    StateCopied(Decree),
}

impl From<AbortReason> for Refused {
    fn from(reason: AbortReason) -> Refused {
        match reason {
            AbortReason::NotPrimary => Refused::NotPrimary,
            AbortReason::ShuttingDown => Refused::ShuttingDown,
            AbortReason::NotTaken => Refused::NotForwarded,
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

/// Returns the abort notifications for commands that did not reach the engine.
pub(super) fn aborts(commands: Vec<Command>, why: Refused) -> impl Iterator<Item = Notification> {
    commands.into_iter().flat_map(move |command| match command {
        Command::Replicate(requests) => {
            requests.into_iter().map(|request| Notification::Abort(Cookie(request.token.0), why)).collect()
        }
        Command::ChangeConfiguration { token, .. } => vec![Notification::AbortChange(Cookie(token.0), why)],
        // The other commands have no waiting caller, so they need no abort.
        _ => Vec::new(),
    })
}
