//! Sends and receives copies of an application state that is kept on disk.
//!
//! If a replica's state is older than its checkpoint, the replica executes nothing until it has received a
//! copy. It keeps storing new log entries meanwhile, so it can catch up however long the copy takes. A
//! `Replicated` service uses the same transfer to repair its state, even if that state is in memory.

use std::io::{self, Read, Write};
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::{Bytes, BytesMut};

use super::Executor;
use crate::engine::Event;
use crate::files::{Files, Watch, send_state};
use crate::service_data::saved_by;
use crate::shared::{NodeState, ServiceState};
use crate::storage::{SaveAnswer, TemporaryCheckpoint};
use crate::types::{Ballot, Configuration, Decree, ProtocolVersion};
use crate::wire::admin::{Answer, Request};
use crate::wire::codec::{Reader, put_ballot};

/// The maximum size, in bytes, of the trailer that follows the state in a transfer.
const LONGEST_TRAILER: u64 = 4096;
/// If the source sent no ballot, the replica waits this long for the copy's decree to commit, and then
/// discards the copy. Waiting forever could deadlock, because the commit may need this replica's vote.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

type WriteState<'a> = Box<dyn FnOnce(&mut dyn Write) -> io::Result<()> + 'a>;

/// A consistent view of the application's state, taken between two decrees. If the application offers no
/// snapshot, execution pauses until this value is dropped.
pub struct WholeState<'a> {
    /// The last decree that the state contains.
    pub decree: Decree,
    /// The last configuration that the replica has executed.
    pub configuration: Configuration,
    /// Writes the state.
    pub write: WriteState<'a>,
}

/// The kind of requester that asks for a copy of a state on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recipient {
    /// The requester is a member. It needs a state that includes at least this decree.
    Member(Decree),
    /// Like `Member`, but the request is only a fallback: another source is already preparing a copy.
    Spare(Decree),
    /// The requester is making a backup. It also reads the list of members from the reply.
    Backup,
    /// Like `Backup`, but the operator also takes a state that has matched no digest [XFER-57].
    UncheckedBackup,
}

impl Recipient {
    /// Whether the state is checked well enough for this recipient. A backup has the weaker condition,
    /// because it cannot outvote a correct member, and programs take one right after a start.
    fn may_have(self, service: &ServiceState) -> bool {
        match self {
            Recipient::Member(_) | Recipient::Spare(_) => service.may_give_state(),
            Recipient::Backup => service.is_checked_since_delegation(),
            Recipient::UncheckedBackup => true,
        }
    }

    /// Whether the state goes into a file, and not to a member.
    #[must_use]
    pub const fn is_backup(self) -> bool {
        matches!(self, Recipient::Backup | Recipient::UncheckedBackup)
    }

    /// The member that has sent this request. `None` for a request of another kind.
    #[must_use]
    pub const fn member(request: &Request) -> Option<Recipient> {
        match *request {
            Request::Copy { at_least: Some(at_least), is_spare: true, .. }
            | Request::CopyWithin { at_least, is_spare: true, .. } => Some(Recipient::Spare(at_least)),
            Request::Copy { at_least: Some(at_least), .. } | Request::CopyWithin { at_least, .. } => {
                Some(Recipient::Member(at_least))
            }
            _ => None,
        }
    }
}

/// What to do with a complete copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyStep {
    /// Pass the copy to [`Executor::load_state`].
    Load,
    /// Keep the copy, and ask again soon.
    Wait,
    /// Drop the copy, and fetch another one.
    Discard,
}

/// The log position of a copied state.
#[derive(Clone, Copy, Debug)]
pub struct CopyPosition {
    decree: Decree,
    /// The source's promised ballot. Everything that the source has executed was committed under this ballot
    /// or a lower one. `None` if the source may have lost its promise.
    promised: Option<Ballot>,
    /// The version of a newer build that changed the source's store before a rollback, or 0.
    applied_by: u32,
}

impl CopyPosition {
    /// Decides whether to load, keep or discard a received copy. `waited` is the time since the copy arrived.
    ///
    /// A replica cannot restart if its state is ahead of its log. So the copy is loaded only when the log
    /// entries up to the copy's decree are final. An entry is final if it is known to be committed, or if its
    /// ballot is at least the source's promised ballot. The second rule avoids a deadlock: the set may be
    /// unable to commit until this replica has a state.
    #[must_use]
    pub fn next_step(self, state: &NodeState, waited: Duration) -> CopyStep {
        let CopyPosition { decree, promised, .. } = self;
        let progress = &state.progress;
        // `passed` is the last committed decree, and `newest` the newest entry in the log.
        let newest = *state.stored.accepted.lock();
        let is_final =
            progress.passed().next() >= decree || promised.is_some_and(|promised| newest.ballot >= promised);
        if newest.decree < decree || !progress.is_logged(decree) {
            CopyStep::Wait
        } else if is_final {
            CopyStep::Load
        } else if promised.is_none() && waited >= COMMIT_TIMEOUT {
            CopyStep::Discard
        } else {
            CopyStep::Wait
        }
    }
}

impl<'a> Executor<'a> {
    /// Returns the whole application state, to be sent to another member or to a backup.
    ///
    /// # Errors
    /// When this replica has no such state to give.
    pub fn whole_state(self, recipient: Recipient) -> io::Result<WholeState<'a>> {
        let Executor { state, host, .. } = self;
        let sending =
            state.stored.sending.try_lock().ok_or_else(|| refused("it sends its state to somebody else"))?;
        let lock = state.callbacks.shared();
        let pausing = state.stored.pausing.lock();
        // After a restart, the state may be ahead of execution. Use the state's decree instead of waiting for
        // execution to catch up. Waiting could deadlock, because the next commit may need the recipient's
        // vote.
        let decree = state.progress.executed().max(state.stored.skips_through());
        let configuration = state.configuration.lock().clone();
        self.check_can_give(recipient, decree)?;

        // Each closure holds the locks that it needs until the state is written. With a snapshot, the
        // callback lock is released on return, so that execution continues.
        let write: WriteState<'a> = match host.snapshot()? {
            Some(snapshot) => Box::new(move |into| {
                let _sending = sending;
                snapshot(into)
            }),
            None if matches!(recipient, Recipient::Spare(_))
                && state.stored.serves_set.load(Ordering::Relaxed) =>
            {
                return Err(refused(
                    "it is primary, and would stop executing while another source is at work",
                ));
            }
            None => Box::new(move |into| {
                let _held = (pausing, sending, lock);
                let is_saved = host.save(into) == SaveAnswer::Saved;
                if is_saved { Ok(()) } else { Err(refused("the application has not saved its state")) }
            }),
        };
        Ok(WholeState { decree, configuration, write })
    }

    /// Fails unless `recipient` may have the state, which ends at `decree`.
    fn check_can_give(self, recipient: Recipient, decree: Decree) -> io::Result<()> {
        let Executor { state, driver, .. } = self;
        let at_least = match recipient {
            Recipient::Member(at_least) | Recipient::Spare(at_least) => at_least,
            Recipient::Backup | Recipient::UncheckedBackup => Decree::ZERO,
        };
        if !state.offers_state() && recipient == Recipient::UncheckedBackup {
            return Err(refused("no check holds back the checkpoints of its service: leave out --unchecked"));
        }
        if !state.offers_state() {
            return Err(refused("its state is not on disk"));
        }
        if !driver.is_running() || state.failure().is_some() || state.stored.is_torn() {
            return Err(refused("it does not run"));
        }
        if state.progress.lacks_state() {
            return Err(refused("it has to copy a state itself"));
        }
        if !recipient.is_backup() && state.service.verdict().is_some_and(|verdict| verdict.stops) {
            return Err(refused("its state contradicts the log"));
        }
        if !recipient.may_have(&state.service) {
            return Err(refused("its state has yet to match an agreed digest"));
        }
        // The empty state of decree 0 is never worth a copy.
        if decree < at_least.max(Decree(1)) {
            return Err(refused(&format!("it has executed only up to decree {decree}")));
        }
        if recipient.is_backup() && decree > state.progress.executed() {
            // The state is ahead of the last executed decree, but the backup stores the members as of that
            // decree. That is correct only if no membership change lies between the two.
            //
            // No change lies there if the log is complete and all committed decrees are executed, because
            // startup executes every committed change, and no entry ever follows an uncommitted change. A
            // copied state may end exactly at an uncommitted change. That is harmless, because such an entry
            // has no requests, and the backup omits it.
            let executed = state.progress.executed();
            // A replica knows its promise unless it may have lost data.
            let has_whole_log = state.stored.promised.lock().is_some();
            if state.progress.passed() > executed {
                return Err(refused("it is still executing its log up to its state: try again"));
            } else if !has_whole_log && decree > executed.next() {
                return Err(refused(&format!(
                    "it may have lost a part of its log after decree {executed}, so it does not know the members at decree \
                     {decree} of its state. Keep its store, which may be the last copy"
                )));
            }
        }
        Ok(())
    }

    /// Returns the refusal to send if the requesting member is not allowed to copy this replica's state.
    /// Returns `None` if the copy is allowed [V7-45] [V7-47].
    #[must_use]
    pub fn refuse_member(self, request: &Request) -> Option<Answer> {
        let why = match request {
            _ if self.state.differs() => "it differs from its set",
            Request::CopyWithin { set, .. } if *self.state.set_identity.lock() != Some(*set) => {
                "it belongs to another set"
            }
            _ => return None,
        };
        Some(Answer::Failed(why.to_owned()))
    }

    /// Writes the answer to [`Request::Copy`], then the state, and then the promised ballot, framed like the
    /// state. Keep-alives may be sent between any two writes.
    ///
    /// # Errors
    /// When the connection or the application fails.
    pub fn serve_state(self, recipient: Recipient, into: &mut dyn Write) -> io::Result<()> {
        let mut send = |answer: Answer| into.write_all(&answer.encode().map_err(io::Error::other)?);
        match self.whole_state(recipient) {
            Ok(WholeState { decree, configuration, write }) => {
                tracing::info!(%decree, "the application's state is sent");
                let number = configuration.number;
                let members = (*configuration.members).clone();
                let withdrawn = self.state.service.applied.lock().agreement.withdrawn_build();
                send(match withdrawn {
                    Some(version) if !recipient.is_backup() => {
                        Answer::RolledBackState(decree, number, members, version)
                    }
                    _ => Answer::State(decree, number, members),
                })?;
                let promised = *self.state.stored.promised.lock();
                send_state(into, write)?;
                // Ignore a failure. A backup does not read the ballot, and may already have closed
                // the connection.
                if let Some(promised) = promised {
                    let _ = send_ballot(promised, into);
                }
                Ok(())
            }
            Err(error) => send(Answer::Failed(error.to_string())),
        }
    }

    /// Returns whether a state transfer to this replica should continue. It should not once the replica is
    /// stopping.
    #[must_use]
    pub fn wants_state(&self) -> bool {
        self.state.order.lock().has_loop()
    }

    /// Builds the request that asks one of the [sources](crate::ReplicaNode::state_sources) for a copy of its
    /// state.
    #[must_use]
    pub fn state_request(&self, receive_timeout: Duration, watch: &Watch) -> Request {
        Request::copy(Some(self.needed_decree()), receive_timeout, watch.is_spare())
            .within(*self.state.set_identity.lock())
    }

    fn needed_decree(&self) -> Decree {
        self.state.progress.executed().max(self.state.service.needed_decree())
    }

    /// Reads the source's reply from `stream`, and writes the received state to a temporary file.
    ///
    /// # Errors
    /// When the source refuses, or the copy is incomplete.
    pub fn receive_state<'f>(
        &self,
        stream: &mut dyn Read,
        watch: &Watch,
        files: &'f Files,
    ) -> io::Result<(TemporaryCheckpoint<'f>, CopyPosition)> {
        let answer = watch.receive_answer(stream)?;
        let applied_by = if let Answer::RolledBackState(.., version) = answer { version } else { 0 };
        match answer {
            Answer::State(decree, number, members) | Answer::RolledBackState(decree, number, members, _)
                if decree >= self.needed_decree() =>
            {
                let configuration = Configuration { number, initial_decree: decree, members: members.into() };
                let mut file = files
                    .keep_copy(decree, configuration, |into| watch.receive_state(stream, into))
                    .map_err(io::Error::other)?;
                // Only a `Replicated` application is guaranteed to read the file once and sequentially,
                // because it cannot seek or open the file by path.
                if let Some(traits) = self.state.service.traits.get() {
                    // Check the version in the copy itself, because the source may have been chosen before it
                    // reported its version [V7-63].
                    if saved_by(&mut file.reader)? > traits.version {
                        return Err(io::Error::other(
                            "it runs a newer build, whose state this member cannot load",
                        ));
                    }
                    files.read_once(&mut file)?;
                }
                Ok((file, CopyPosition { decree, promised: receive_ballot(stream, watch), applied_by }))
            }
            Answer::Failed(why) => Err(io::Error::other(why)),
            other => Err(io::Error::other(format!("unexpected answer {other:?}"))),
        }
    }

    /// Makes the application load the copy. The replica stops if the load fails.
    pub fn load_state(&self, copy: &mut TemporaryCheckpoint<'_>, position: CopyPosition) {
        let decree = copy.reader.header().executed;
        let path = copy.path().to_owned();
        let lock = self.state.callbacks.exclusive();
        self.state.service.copy_applied_by.store(position.applied_by, Ordering::Relaxed);
        if !self.host.load(Some((&mut copy.reader, &path))) || copy.reader.has_failed() {
            return self.fail("it cannot load the state of another member".to_owned());
        }
        self.state.stored.give(decree);
        if self.state.stored.is_on() && self.sync_store().is_err() {
            return;
        }
        self.state.stored.skip_through(decree);
        self.state.progress.set_lacks_state(false);
        drop(lock);
        tracing::info!(%decree, "the application has loaded the state of another member");
        self.driver.wake_readers();
        self.post_urgently(Event::StateArrived);
    }
}

fn refused(why: &str) -> io::Error {
    io::Error::other(why.to_owned())
}

fn send_ballot(ballot: Ballot, into: &mut dyn Write) -> io::Result<()> {
    let mut bytes = BytesMut::new();
    put_ballot(ballot, ProtocolVersion::V6, &mut bytes).map_err(io::Error::other)?;
    send_state(into, |into| into.write_all(&bytes))
}

/// Reads the optional ballot that the source sends after the state. The copy is complete even if the ballot
/// is missing.
fn receive_ballot(stream: &mut dyn Read, watch: &Watch) -> Option<Ballot> {
    let mut bytes = Vec::new();
    watch.receive_state(&mut stream.take(LONGEST_TRAILER), &mut bytes).ok()?;
    Reader::new(&Bytes::from(bytes)).ballot(ProtocolVersion::V6).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shared::{CallbackLock, RequestQueue};
    use crate::types::{MemberId, Position};

    #[test]
    fn a_copy_waits_for_its_proof_only_while_that_can_come() {
        let state = NodeState::new(RequestQueue::new(1, 1), 1, CallbackLock::default());
        let ballot = |id| Ballot::new(id, MemberId::from_number(1));
        *state.stored.accepted.lock() = Position::new(Decree(9), ballot(2));
        let step = |decree, promised: Option<u32>, seconds| {
            let position =
                CopyPosition { decree: Decree(decree), promised: promised.map(ballot), applied_by: 0 };
            position.next_step(&state, Duration::from_secs(seconds))
        };
        assert_eq!([step(9, Some(2), 0), step(1, None, 0)], [CopyStep::Load; 2]);
        assert_eq!([step(9, Some(3), 60), step(10, None, 60), step(9, None, 4)], [CopyStep::Wait; 3]);
        assert_eq!(step(9, None, 5), CopyStep::Discard);
    }
}
