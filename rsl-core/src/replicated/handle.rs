//! The handle of a replicated application: writes, roles and the shutdown.

pub(super) mod read;
mod start;

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

use super::budget::{Budget, Reservation};
use super::calls::AnswerFuture;
use super::machine::{Machine, Outcome, Reply, cookie_of};
use super::reads::Reads;
use super::request::too_large;
use super::settings::members_of;
use super::{Member, ReadError, ReplicaControl, Replicable, RequestId, WriteError};
use crate::engine::Event;
use crate::node::replicated::{Kind, OpenWrites, Shutdown, ShutdownStep};
use crate::replica::{Cookie, Grouping, Refused, Replica, StopReason};
use crate::runtime::service_threads::service_thread;
use crate::settings::WallClock;
use crate::types::{Decree, MemberId, MemberSet};

/// The pause between two steps of a shutdown.
const SHUTDOWN_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The member that leads the set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leader {
    /// The id of the leader.
    pub id: MemberId,
    /// Where clients reach the leader; see [`Member::with_client_address`]. Empty if no address was given.
    pub client_address: String,
}

/// The role of this member, and how far it has applied the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Progress {
    /// This member leads the set, and has applied all commands of earlier leaders.
    pub is_leader: bool,
    /// The last applied decree.
    pub applied: Decree,
    /// How many times the application's state was loaded. It is loaded at the start, and at each restart in
    /// place.
    pub run: u64,
    /// Whether the replica has stopped. All pending calls have then ended too.
    pub has_ended: bool,
}

/// A handle to the replica of a replicated application. Clones refer to the same replica. The replica stops
/// when the last handle is dropped, or when [`shutdown`](Self::shutdown) is called.
pub struct Replicated<A: Replicable> {
    pub(super) inner: Arc<Inner<A>>,
}

pub(super) struct Inner<A: Replicable> {
    pub(super) replica: Replica,
    pub(super) machine: Arc<Machine<A>>,
    reads: Reads,
    pub(super) budget: Budget,
    /// A copy of the replica's clock, which spares each write the look-up of the current run.
    pub(super) wall_clock: WallClock,
    /// The last known member list. It is cached, because a replica that restarts in place has no list until
    /// it has loaded its state.
    members: Mutex<Arc<MemberSet>>,
}

impl<A: Replicable> Clone for Replicated<A> {
    fn clone(&self) -> Self {
        Replicated { inner: Arc::clone(&self.inner) }
    }
}

impl<A: Replicable> fmt::Debug for Replicated<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replicated").field("replica", &self.inner.replica).finish_non_exhaustive()
    }
}

impl<A: Replicable> Drop for Inner<A> {
    fn drop(&mut self) {
        // Unloading waits for threads, and the caller may not be allowed to block, so another thread unloads
        // the replica.
        let replica = self.replica.clone();
        if let Err(error) =
            std::thread::Builder::new().name("rsl end".to_owned()).spawn(move || replica.unload())
        {
            tracing::error!(%error, "no thread to end the replica");
        }
    }
}

/// Returns the members of `set`, each with the client address that it has announced. An announced address
/// overrides the stored address, which may be stale after a restore from a backup.
fn members_with_announced_addresses(replica: &Replica, set: &MemberSet) -> Vec<Member> {
    let mut members = members_of(set);
    let shared = replica.shared();
    let addresses = shared.client_addresses.lock();
    for member in &mut members {
        if let Some(address) = addresses.get(&member.id()) {
            member.client = String::from_utf8_lossy(address).replace(['\n', '\r'], " ");
        }
    }
    members
}

/// The member that leads the set, as far as this member knows. A member that has heard of no primary for a
/// while returns `None`.
pub(super) fn leader_of(replica: &Replica) -> Option<Leader> {
    // A witness leads only for a moment, and takes no calls [V7-73].
    let node = replica.leader().filter(|node| !node.is_witness())?;
    let (_, set) = replica.configuration();
    let members = members_with_announced_addresses(replica, &set);
    let client_address =
        members.into_iter().find(|member| member.id() == node.id).map(|member| member.client);
    Some(Leader { id: node.id, client_address: client_address.unwrap_or_default() })
}

pub(super) fn answer_of<T>(outcome: Outcome<T>) -> Result<T, WriteError> {
    match outcome.map_err(|error| *error)? {
        Reply::Answer(answer) => Ok(answer),
        Reply::Checkpoint(..) => unreachable!("a command has an answer"),
    }
}

/// Runs the blocking function `body` on a new thread.
pub(super) async fn run_blocking<T: Send + 'static>(
    body: impl FnOnce() -> T + Send + 'static,
) -> std::io::Result<T> {
    let (sender, receiver) = oneshot::channel();
    let run = move || drop(sender.send(catch_unwind(AssertUnwindSafe(body))));
    service_thread("rsl call").spawn(run)?;
    receiver.await.map_err(std::io::Error::other)?.map_err(|payload| {
        let text = payload.downcast_ref::<String>().map(String::as_str).or(payload.downcast_ref().copied());
        std::io::Error::other(format!("it has panicked: {}", text.unwrap_or("(no text)")))
    })
}

impl<A: Replicable> Replicated<A> {
    /// Replicates a command and returns the answer of the application. The command is on stable storage of a
    /// majority by then. Only the leader accepts the command; see [`write_anywhere`](Self::write_anywhere).
    /// Dropping the future does not cancel the command. While the set is overloaded, the command waits at
    /// this member until the set can apply it soon.
    ///
    /// # Errors
    /// [`WriteError::is_not_executed`] tells whether the command can be repeated without harm.
    pub async fn write(&self, command: &A::Command) -> Result<A::Answer, WriteError> {
        self.write_at_leader(Kind::Command, command).await
    }

    /// Like [`write`](Self::write). If the client repeats the request, for instance because the outcome was
    /// unknown, the command is not applied again. What the repeat gets depends on what the set still knows:
    ///
    /// | the set keeps | of | a repeat gets |
    /// |---|---|---|
    /// | the last answer | the most recent clients, up to 16 MiB in all | that answer |
    /// | the last request | the 10,000 most recent clients | [`WriteError::AnswerLost`] |
    /// | the last number | up to a million forgotten clients | [`WriteError::Forgotten`] |
    /// | the highest number | all others together | [`WriteError::Forgotten`] |
    ///
    /// Once the last row applies, a new client with a low number gets that error too, because the set cannot
    /// distinguish it from a forgotten client. The error names the number to exceed. To avoid it, number each
    /// new request with the current time in microseconds, or with the last number plus one if that is higher.
    ///
    /// A repeat gets the answer only if its command is encoded as the first one was, apart from the order of
    /// the fields in a JSON object. Otherwise it gets [`WriteError::OtherCommand`], or
    /// [`WriteError::MaybeOtherCommand`] if it may be another encoding of the same command. It also gets that
    /// error if a checkpoint had no room for the first command's hash, which begins at 5,000 clients.
    ///
    /// # Errors
    /// Like [`write`](Self::write), and the errors in the table above.
    pub async fn write_once(&self, id: RequestId, command: &A::Command) -> Result<A::Answer, WriteError> {
        self.write_at_leader(Kind::Checked(id), command).await
    }

    /// The write begins before the first poll, and its error waits in a box. With thousands of open calls,
    /// each byte of their futures costs processor cache.
    #[inline]
    fn write_at_leader(
        &self,
        kind: Kind,
        command: &A::Command,
    ) -> impl Future<Output = Result<A::Answer, WriteError>> {
        let mut reservation: Option<Reservation<'_>> = None;
        let mut was_early = false;
        let call = self.encode_request(kind, command, &mut reservation).and_then(|(request, early)| {
            was_early = early.is_some();
            self.begin_call(|cookie| self.inner.replica.shared().submit_write(request, cookie, None, early))
        });
        let mut call = call.map_err(Box::new);
        async move {
            let _reservation = &reservation;
            let result = match call {
                Ok(ref mut call) => answer_of(call.await),
                Err(error) => Err(*error),
            };
            result.map_err(|error| self.explain_at_leader(error, was_early, A::version_for(command)))
        }
    }

    /// Submits a request that needs no credit.
    pub(super) fn submit(&self, request: Bytes) -> Result<AnswerFuture<'_, Outcome<A::Answer>>, WriteError> {
        self.begin_call(|cookie| self.inner.replica.replicate(request, cookie, Grouping::Batched))
    }

    /// Registers a call, and lets `submit` pass its request to the replica.
    #[inline]
    fn begin_call(
        &self,
        submit: impl FnOnce(Cookie) -> Result<(), Refused>,
    ) -> Result<AnswerFuture<'_, Outcome<A::Answer>>, WriteError> {
        let call = self.inner.machine.calls.begin();
        if let Err(refused) = self.inner.machine.check_open().and_then(|()| submit(cookie_of(call.number())))
        {
            call.withdraw();
            return Err(self.refusal(refused));
        }
        Ok(call)
    }

    pub(super) fn refusal(&self, refused: Refused) -> WriteError {
        if self.is_ending() {
            return WriteError::Stopped;
        }
        match refused {
            Refused::QueueFull => WriteError::Busy,
            Refused::NotForwarded => WriteError::NotTaken,
            Refused::InvalidParameter => WriteError::Invalid(too_large()),
            _ => WriteError::NotLeader(self.leader()),
        }
    }

    /// The member that leads the set, as far as this member knows. This member returns itself only when it
    /// [is the leader](Self::is_leader).
    #[must_use]
    pub fn leader(&self) -> Option<Leader> {
        let leader = leader_of(&self.inner.replica)?;
        let is_this_member = leader.id == self.inner.replica.node().id;
        if is_this_member && !self.is_leader() { None } else { Some(leader) }
    }

    /// Returns whether this member is the leader. A leader's state contains every write that earlier leaders
    /// have acknowledged.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.inner.replica.is_primary_as_told() && self.inner.machine.core.is_recovered()
    }

    /// The present members.
    #[must_use]
    pub fn members(&self) -> Vec<Member> {
        let mut known = self.inner.members.lock();
        let (_, present) = self.inner.replica.configuration();
        // The list is empty during a restart in place.
        if !present.nodes.is_empty() {
            *known = present;
        }
        members_with_announced_addresses(&self.inner.replica, &known)
    }

    /// Waits until this member knows of a leader other than `known`, and returns it. `None` means that there
    /// is an election.
    ///
    /// # Errors
    /// When the replica has ended.
    pub async fn leader_changed(&self, known: Option<MemberId>) -> Result<Option<Leader>, ReadError> {
        let mut signal = self.inner.machine.leader.subscribe();
        while !self.has_ended() {
            let leader = self.leader();
            if leader.as_ref().map(|leader| leader.id) != known {
                return Ok(leader);
            }
            signal.changed().await.map_err(|_| ReadError::Stopped)?;
        }
        Err(ReadError::Stopped)
    }

    /// Returns a receiver that holds this member's current role and position, and reports changes to them.
    /// Holding a `borrow()` of the receiver delays other watchers, but not the member.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<Progress> {
        self.inner.machine.watchers.add(&self.inner.machine.progress)
    }

    /// Like `watch`, but the member is blocked while the caller holds the guard from the receiver's
    /// `borrow()`. The caller must drop that guard promptly.
    pub(crate) fn progress(&self) -> watch::Receiver<Progress> {
        self.inner.machine.progress.subscribe()
    }

    /// The underlying replica, for its status, counters and settings.
    #[must_use]
    pub fn replica(&self) -> ReplicaControl<'_> {
        ReplicaControl(&self.inner.replica)
    }

    pub(super) fn has_ended(&self) -> bool {
        self.inner.machine.progress.borrow().has_ended
    }

    /// Whether the replica has ended, or an orderly stop has begun.
    pub(super) fn is_ending(&self) -> bool {
        self.inner.machine.is_closing() || self.has_ended()
    }

    /// The [version](super::Application::service_version) of the set, as of the last log entry that this
    /// member has applied.
    #[must_use]
    pub fn version(&self) -> u32 {
        self.inner.machine.core.version()
    }

    /// Waits until the replica has ended, by [`shutdown`](Self::shutdown) or because it cannot continue, and
    /// returns the reason.
    pub async fn ended(&self) -> Option<StopReason> {
        // Wait asynchronously first, so that the blocking wait below is short. Otherwise dropping this future
        // would leave a blocked thread behind. `leader` signals the end too, and unlike `progress` it does
        // not wake this task for each decree.
        let mut signal = self.inner.machine.leader.subscribe();
        while !self.has_ended() {
            if signal.changed().await.is_err() {
                break;
            }
        }
        let replica = self.inner.replica.clone();
        run_blocking(move || replica.wait()).await.ok().flatten()
    }

    /// Gives up the leadership of this member, if it leads and another one can take over. Waits until that
    /// leadership has ended. The member keeps its state and continues to answer reads.
    pub async fn transfer_leadership(&self) {
        let Inner { replica, machine, .. } = &*self.inner;
        let term = machine.core.term();
        if replica.is_primary() && self.has_other_voters() {
            replica.relinquish_primary();
            let _ =
                self.progress().wait_for(|progress| machine.core.term() != term || progress.has_ended).await;
        }
    }

    fn has_other_voters(&self) -> bool {
        self.members().iter().filter(|member| member.is_voting() && !member.is_witness()).count() > 1
    }

    /// Stops the replica. New writes at this member fail with [`WriteError::Stopped`], and writes in flight
    /// get three seconds to complete. A leader then transfers its leadership, so that the other members can
    /// write to its successor without waiting for an election delay. All this takes at most ten seconds. In
    /// an overloaded set, the writes that wait at this member first get up to ten more.
    ///
    /// The member does not apply the rest of its backlog, and a running `save` or `load` gets an I/O error.
    /// The member does wait for a running `apply`, store transaction or digest to finish.
    pub async fn shutdown(&self) {
        let replica = self.inner.replica.clone();
        let machine = Arc::clone(&self.inner.machine);
        let mut shutdown = Shutdown::new(replica.node().id, self.has_other_voters());
        let ended = run_blocking(move || {
            machine.close();
            let begun = Instant::now();
            loop {
                let leader = replica.leader().map(|leader| leader.id);
                let writes = OpenWrites::of(&replica.shared().progress, machine.calls.has_waiting_callers());
                match shutdown.step(begun.elapsed(), leader, writes) {
                    ShutdownStep::GiveUpHeld => replica.shared().mailbox.event(Event::GiveUpHeld),
                    ShutdownStep::Wait => std::thread::sleep(SHUTDOWN_POLL_INTERVAL),
                    ShutdownStep::Relinquish => replica.relinquish_primary(),
                    ShutdownStep::Unload => break,
                }
            }
            drop(machine);
            replica.unload();
        });
        if let Err(error) = ended.await {
            tracing::error!(%error, "no thread to end the replica");
        }
    }
}
