//! Both ends of the copy of a state on disk. A replica whose own state is older than its checkpoint executes nothing before it has
//! the copy, but follows the log meanwhile. So catching up ends, however long the copy takes.

use std::io::{self, Read, Write};

use bytes::{Bytes, BytesMut};

use super::Executor;
use crate::engine::Event;
use crate::files::{Files, receive_state, send_state};
use crate::storage::{SaveAnswer, TemporaryCheckpoint};
use crate::types::{Ballot, Configuration, Decree, ProtocolVersion};
use crate::wire::admin::{Answer, Request};
use crate::wire::codec::{Reader, put_ballot};

/// So many bytes after a state are read at most.
const LONGEST_TRAILER: u64 = 4096;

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

/// Where the copy of a state belongs in the history.
#[derive(Clone, Copy, Debug)]
pub struct CopyPosition {
    decree: Decree,
    /// The promise of the source. All that it has executed was chosen under this ballot or a lower one. Earlier releases send none.
    promised: Option<Ballot>,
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
        // After a restart the state may be ahead of the execution, which may not advance before the receiver has its copy and votes.
        let decree = state.progress.executed().max(state.stored.skips_through());
        let configuration = state.configuration.lock().clone();
        if !state.stored.is_on() {
            return Err(refused("its state is not on disk"));
        } else if !host.is_running() || state.failure().is_some() || state.stored.is_torn() {
            return Err(refused("it does not run"));
        } else if state.progress.lacks_state() {
            return Err(refused("it has to copy a state itself"));
        } else if decree < at_least.max(Decree(1)) {
            return Err(refused(&format!("it has executed only up to decree {decree}")));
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

    /// Writes the answer to [`Request::State`], then the state, and then the promised ballot in the same form.
    ///
    /// # Errors
    /// When the connection or the application fails.
    pub fn serve_state(self, at_least: Decree, into: &mut dyn Write) -> io::Result<()> {
        let mut send = |answer: Answer| into.write_all(&answer.encode().map_err(io::Error::other)?);
        match self.whole_state(at_least) {
            Ok(WholeState { decree, configuration, write }) => {
                tracing::info!(%decree, "the application's state is sent");
                send(Answer::State(decree, configuration.number, (*configuration.members).clone()))?;
                let mut promised = BytesMut::new();
                put_ballot(*self.state.stored.promised.lock(), ProtocolVersion::V6, &mut promised)
                    .map_err(io::Error::other)?;
                send_state(into, write)?;
                // A backup or an earlier release does not read that far, and may have closed the connection.
                let _ = send_state(into, |into| into.write_all(&promised));
                Ok(())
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
    ) -> io::Result<(TemporaryCheckpoint<'f>, CopyPosition)> {
        match answer {
            Answer::State(decree, number, members) if decree >= self.state.progress.executed() => {
                let configuration = Configuration { number, initial_decree: decree, members: members.into() };
                let file = files
                    .keep_copy(decree, configuration, |into| receive_state(stream, into))
                    .map_err(io::Error::other)?;
                Ok((file, CopyPosition { decree, promised: receive_ballot(stream)? }))
            }
            Answer::Failed(why) => Err(io::Error::other(why)),
            other => Err(io::Error::other(format!("unexpected answer {other:?}"))),
        }
    }

    /// Whether the copy may be loaded yet. A restart refuses a state that is ahead of the log, so the log has to reach its decree for
    /// good: the votes before it are known to be chosen, or they come from a primary that has all that the source has executed. The
    /// first alone would not do, because the set may choose nothing more until this replica has its state.
    #[must_use]
    pub fn may_load(&self, CopyPosition { decree, promised }: CopyPosition) -> bool {
        let (progress, newest) = (&self.state.progress, *self.state.stored.accepted.lock());
        let is_final =
            progress.passed().next() >= decree || promised.is_some_and(|promised| newest.ballot >= promised);
        newest.decree >= decree && is_final && progress.is_logged(decree)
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
        self.state.progress.set_lacks_state(false);
        drop(lock);
        tracing::info!(%decree, "the application has loaded the state of another member");
        self.host.wake_readers();
        self.host.post(Event::StateArrived, true);
    }
}

/// The ballot after a state. `None` if the stream ends with the state.
fn receive_ballot(stream: &mut dyn Read) -> io::Result<Option<Ballot>> {
    let (mut sent, mut bytes) = (Vec::new(), Vec::new());
    // With TLS, the end of a stream may be an error. A ballot that it cuts short is refused below.
    let _ = stream.take(LONGEST_TRAILER).read_to_end(&mut sent);
    if sent.is_empty() {
        return Ok(None);
    }
    receive_state(&mut &sent[..], &mut bytes)?;
    Reader::new(&Bytes::from(bytes)).ballot(ProtocolVersion::V6).map(Some).map_err(io::Error::other)
}
