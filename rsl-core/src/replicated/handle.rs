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

use super::budget::Budget;
use super::calls::AnswerFuture;
use super::gate::Gate;
use super::machine::{Machine, Outcome, Reply, cookie_of, cookie_with_slot};
use super::reads::Reads;
use super::request::too_large;
use super::settings::members_of;
use super::{Member, ReadError, ReplicaControl, Replicable, RequestId, WriteError};
use crate::node::replicated::{Kind, Request, Shutdown, ShutdownStep, Submission};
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
    pub(super) gate: Arc<Gate>,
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
    let node = replica.leader()?;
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
    /// Dropping the future does not cancel the command.
    ///
    /// # Errors
    /// [`WriteError::is_not_executed`] tells whether the command can be repeated without harm.
    pub async fn write(&self, command: &A::Command) -> Result<A::Answer, WriteError> {
        let mut reservation = None;
        // The block keeps the request and a large error out of the future.
        let call = 'submitted: {
            if let Some(request) = self.encode_at_once(Kind::Command, command, &mut reservation)? {
                break 'submitted self.submit(request, cookie_of)?;
            }
            Box::pin(async {
                let (request, _place) =
                    self.wait_and_encode(Kind::Command, command, None, &mut reservation, None).await?;
                self.submit(request, cookie_of)
            })
            .await?
        };
        answer_of(call.await)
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
    /// distinguish it from a forgotten client. The error names the number to exceed.
    ///
    /// A repeat gets the answer only if its command is encoded as the first one was, apart from the order of
    /// the fields in a JSON object. Otherwise it gets [`WriteError::OtherCommand`], or
    /// [`WriteError::MaybeOtherCommand`] if it may be another encoding of the same command. It also gets that
    /// error if a checkpoint had no room for the first command's hash, which begins at 5,000 clients.
    ///
    /// # Errors
    /// Like [`write`](Self::write), and the errors in the table above.
    pub async fn write_once(&self, id: RequestId, command: &A::Command) -> Result<A::Answer, WriteError> {
        let mut reservation = None;
        let (mut request, mut place) =
            self.encode_request(Kind::Numbered(id), command, &mut reservation, None).await?;
        let machine = &self.inner.machine;
        let command = Request::parse(&request).expect("it was just encoded").command;
        let id_and_fingerprint = (id, machine.core.fingerprint(command));

        // A new leader knows the earlier requests only once it has recovered, so the call may have to wait.
        let call = loop {
            let slot = match machine.numbered_slots.try_acquire() {
                Ok(slot) => slot,
                Err(_) => {
                    // Other kinds of write need no slot, and must not wait for one.
                    drop(place.take());
                    machine.numbered_slots.acquire().await.map_err(|_| WriteError::Stopped)?
                }
            };

            let term = machine.core.term();
            // `submit` runs at most once, because the loop ends after it. So it can take the request.
            let submit = || self.submit(std::mem::take(&mut request), cookie_with_slot);
            let is_leader = self.inner.replica.is_primary_as_told();
            match machine.core.submit_numbered(id_and_fingerprint, is_leader, submit) {
                Submission::NotLeader => return Err(self.refusal(Refused::NotPrimary)),
                Submission::Known(answer) => return Ok(answer.map_err(WriteError::unanswered)?.0),
                Submission::Submitted(call) => {
                    let call = call?;
                    // The permit is returned when the request is executed or aborted.
                    slot.forget();
                    break call;
                }
                Submission::Recovering => drop(slot),
            }
            drop(place.take());

            let may_try_again = |progress: &Progress| {
                machine.core.is_recovered() || machine.core.term() != term || progress.has_ended
            };
            let has_ended =
                self.progress().wait_for(may_try_again).await.is_ok_and(|progress| progress.has_ended);
            if has_ended {
                return Err(WriteError::Stopped);
            }
        };
        drop(place);
        answer_of(call.await)
    }

    /// Registers a call and submits its request to the replica. `cookie` turns the call's number into the
    /// request cookie.
    pub(super) fn submit(
        &self,
        request: Bytes,
        cookie: fn(usize) -> Cookie,
    ) -> Result<AnswerFuture<'_, Outcome<A::Answer>>, WriteError> {
        let call = self.inner.machine.calls.begin();
        let submitted =
            self.inner.machine.check_open().and_then(|()| {
                self.inner.replica.replicate(request, cookie(call.number()), Grouping::Batched)
            });
        if let Err(refused) = submitted {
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
        self.members().iter().filter(|member| member.is_voting()).count() > 1
    }

    /// Stops the replica within ten seconds. New writes at this member fail with [`WriteError::Stopped`], and
    /// writes in flight get three seconds to complete. A leader then transfers its leadership, so that the
    /// other members can write to its successor without waiting for an election delay.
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
                match shutdown.step(begun.elapsed(), leader, machine.calls.has_waiting_callers()) {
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
