//! Both ends of the copy of a state on disk. A replica whose own state is older than its checkpoint executes nothing before it has
//! the copy, but follows the log meanwhile. So catching up ends, however long the copy takes.

use std::io::{self, Read, Write};

use super::Executor;
use crate::engine::Event;
use crate::files::{Files, receive_state, send_state};
use crate::storage::{SaveAnswer, TemporaryCheckpoint};
use crate::types::{Configuration, Decree};
use crate::wire::admin::{Answer, Request};

type WriteState<'a> = Box<dyn FnOnce(&mut dyn Write) -> io::Result<()> + 'a>;

/// A state on disk between two decrees. Without a snapshot of the application, execution waits until this is dropped.
pub struct WholeState<'a> {
    /// The last decree in it.
    pub decree: Decree,
    /// The last configuration that the replica has executed.
    pub configuration: Configuration,
    /// Writes it.
    pub write: WriteState<'a>,
}

impl<'a> Executor<'a> {
    /// The state after decree `at_least` or a later one, for another member or a backup.
    ///
    /// # Errors
    /// When this replica has no such state to give.
    pub fn whole_state(self, at_least: Decree) -> io::Result<WholeState<'a>> {
        let Executor { state, host } = self;
        let refused = |why: &str| io::Error::other(why.to_owned());
        let turn =
            state.stored.sending.try_lock().ok_or_else(|| refused("it sends its state to somebody else"))?;
        let lock = state.callbacks.shared();
        let (decree, configuration) = (state.progress.executed(), state.configuration.lock().clone());
        if !state.stored.is_on() {
            return Err(refused("its state is not on disk"));
        } else if !host.is_running() || state.failure().is_some() || state.stored.is_torn() {
            return Err(refused("it does not run"));
        } else if decree < at_least.max(state.stored.skips_through()).max(Decree(1)) {
            return Err(refused("it has not come so far"));
        }
        let write: WriteState<'a> = match host.snapshot()? {
            Some(snapshot) => Box::new(move |into| {
                let _turn = turn;
                snapshot(into)
            }),
            None => Box::new(move |into| {
                let _held = (turn, lock);
                let is_saved = host.save(into) == SaveAnswer::Saved;
                if is_saved { Ok(()) } else { Err(refused("the application has not saved its state")) }
            }),
        };
        Ok(WholeState { decree, configuration, write })
    }

    /// Writes the answer to [`Request::State`], and the state after it.
    ///
    /// # Errors
    /// When the connection or the application fails.
    pub fn serve_state(self, at_least: Decree, into: &mut dyn Write) -> io::Result<()> {
        let mut send = |answer: Answer| into.write_all(&answer.encode().map_err(io::Error::other)?);
        match self.whole_state(at_least) {
            Ok(WholeState { decree, configuration, write }) => {
                tracing::info!(%decree, "the application's state is sent");
                send(Answer::State(decree, configuration.number, (*configuration.members).clone()))?;
                send_state(into, write)
            }
            Err(error) => send(Answer::Failed(error.to_string())),
        }
    }

    /// Whether a copy that has begun is still of use.
    #[must_use]
    pub fn wants_state(&self) -> bool {
        self.state.order.lock().has_loop()
    }

    /// What a replica that lacks its state sends to each of its [sources](crate::ReplicaNode::state_sources) in turn.
    #[must_use]
    pub fn state_request(&self) -> Request {
        Request::State(self.state.progress.executed())
    }

    /// Keeps the state that follows the answer in a file.
    ///
    /// # Errors
    /// When the source refuses, or the copy is incomplete.
    pub fn receive_state<'f>(
        &self,
        answer: Answer,
        stream: &mut dyn Read,
        files: &'f Files,
    ) -> io::Result<TemporaryCheckpoint<'f>> {
        match answer {
            Answer::State(decree, number, members) if decree >= self.state.progress.executed() => {
                let configuration = Configuration { number, initial_decree: decree, members: members.into() };
                files
                    .keep_copy(decree, configuration, |into| receive_state(stream, into))
                    .map_err(io::Error::other)
            }
            Answer::Failed(why) => Err(io::Error::other(why)),
            other => Err(io::Error::other(format!("unexpected answer {other:?}"))),
        }
    }

    /// Whether the copy of the state after this decree may be loaded yet. A restart refuses a state that is ahead of the log.
    #[must_use]
    pub fn may_load(&self, decree: Decree) -> bool {
        self.state.progress.holds(decree)
    }

    /// Has the application load the copy. The replica ends if it cannot.
    pub fn load_state(&self, copy: &mut TemporaryCheckpoint<'_>) {
        let (decree, path) = (copy.reader.header().executed, copy.path().to_owned());
        let lock = self.state.callbacks.exclusive();
        if !self.host.load(Some((&mut copy.reader, &path))) || copy.reader.has_failed() {
            return self.fail("it cannot load the state of another member".to_owned());
        }
        self.state.stored.give(decree);
        if self.sync_store().is_err() {
            return;
        }
        self.state.stored.skip_through(decree);
        drop(lock);
        tracing::info!(%decree, "the application has loaded the state of another member");
        self.state.progress.set_lacks_state(false);
        self.host.wake_readers();
        self.host.post(Event::StateArrived, true);
    }
}
