//! The application of a replica. It has no state: the observer notes what it executes.

use std::cell::{Cell, RefCell};
use std::io::{self, Write};
use std::path::Path;

use rsl_core_node::{Cookie, ExecutionDriver, Host, Notification, Refused, Snapshot};
use rsl_core_protocol::engine::{Command, Event, StopReason};
use rsl_core_protocol::wire::Vote;
use rsl_core_storage::{CheckpointReader, SaveAnswer, StoredPosition};

use super::facts::Facts;

/// The callbacks during a start or a turn.
pub(crate) struct Application<'a> {
    facts: RefCell<&'a mut Facts>,
    /// The next executed request asks for a checkpoint.
    saves: &'a Cell<bool>,
    posted: RefCell<Vec<Event>>,
}

impl<'a> Application<'a> {
    pub(crate) fn new(facts: &'a mut Facts, saves: &'a Cell<bool>) -> Application<'a> {
        Application { facts: RefCell::new(facts), saves, posted: RefCell::default() }
    }

    /// The events for the loop.
    pub(crate) fn into_events(self) -> Vec<Event> {
        self.posted.into_inner()
    }
}

impl Host for Application<'_> {
    fn load(&self, _: Option<(&mut CheckpointReader, &Path)>) -> bool {
        true
    }

    fn execute(&self, vote: &Vote, cookies: &mut dyn FnMut() -> Cookie) -> bool {
        for cookie in (0..vote.request_count()).map(|_| cookies()).filter(|cookie| !cookie.is_none()) {
            self.facts.borrow_mut().answers_request(cookie.0, vote);
        }
        self.saves.take()
    }

    fn stored_position(&self) -> io::Result<Option<StoredPosition>> {
        Ok(None)
    }

    fn save(&self, _: &mut dyn Write) -> SaveAnswer {
        SaveAnswer::Saved
    }

    fn snapshot(&self) -> io::Result<Option<Snapshot>> {
        Ok(None)
    }

    fn notify(&self, notification: Notification) {
        let mut facts = self.facts.borrow_mut();
        match notification {
            Notification::Abort(Cookie(token), Refused::NotForwarded | Refused::QueueFull) => {
                facts.gives_back(token)
            }
            Notification::Abort(Cookie(token), _)
            | Notification::AbortChange(Cookie(token), _)
            | Notification::ConfigurationChanged(Cookie(token @ 1..)) => facts.returns_token(token),
            _ => {}
        }
    }
}

impl ExecutionDriver for Application<'_> {
    fn post(&self, event: Event, _: bool) {
        self.posted.borrow_mut().push(event);
    }

    fn is_running(&self) -> bool {
        true
    }

    fn stop(&self, reason: StopReason) {
        self.post(Event::Command(Command::Stop(reason)), true);
    }

    fn finished(&self, vote: &Vote) {
        self.facts.borrow_mut().executes(vote);
    }
}
