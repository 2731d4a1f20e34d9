//! The calls that read the state: consistent reads, and local reads that may be stale.
//!
//! A consistent read first confirms that the state is current, and then takes the state's lock. A restart in
//! place between the two steps loads another state, which voids the confirmation. So each read compares the
//! *run*, which is the number of loads so far, before and after.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::{Inner, Replicated};
use crate::replica::Refused;
use crate::replicated::calls::with_deadline;
use crate::replicated::machine::Machine;
use crate::replicated::state::State;
use crate::replicated::{ReadError, Replicable};
use crate::types::Decree;

/// The pause between two reads of `ready`. A read fails without waiting if the member's state contradicts the
/// log.
const READY_RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Shows that the state has every write that was acknowledged before a certain call of `confirm`.
#[derive(Clone, Copy, Debug)]
pub struct Confirmed {
    run: u64,
    /// The deadline of the read, if it has had to wait.
    until: Option<Instant>,
}

impl<A: Replicable> Replicated<A> {
    /// Performs a consistent read, and can be called on any member. `read` sees every write that was
    /// acknowledged before this call. Many reads can share the one round of messages that confirms that the
    /// state is current, and nothing is written.
    ///
    /// # Errors
    /// When the [read timeout](crate::replicated::Settings::read_timeout) expires first, or the replica has
    /// ended.
    pub async fn read<R>(&self, read: impl FnOnce(&A) -> R) -> Result<R, ReadError> {
        self.read_state(|state| read(&state.application().0)).await
    }

    /// Waits until the state is current, and then for its lock, without blocking the thread for long.
    pub(in crate::replicated) fn read_state<R>(
        &self,
        read: impl FnOnce(&State<A>) -> R,
    ) -> impl Future<Output = Result<R, ReadError>> {
        self.read_after(None, read)
    }

    /// The first step of a consistent read, for a caller that makes the second one on another thread.
    pub(in crate::replicated) async fn confirm(&self) -> Result<Confirmed, ReadError> {
        let mut until = None;
        let run = self.catch_up(&mut until).await?;
        Ok(Confirmed { run, until })
    }

    /// Like [`read_state`](Self::read_state), for a read that may be `confirmed` already.
    pub(in crate::replicated) async fn read_after<R>(
        &self,
        mut confirmed: Option<Confirmed>,
        read: impl FnOnce(&State<A>) -> R,
    ) -> Result<R, ReadError> {
        // The deadline is computed only if the read has to wait.
        let mut until = confirmed.as_ref().and_then(|confirmed| confirmed.until);
        'confirm: loop {
            let confirmed_run = match confirmed.take() {
                Some(confirmed) => confirmed.run,
                None => self.catch_up(&mut until).await?,
            };
            let Machine { core, turnstile, freshness, .. } = &*self.inner.machine;
            // While a woken read holds its ticket, the execution thread leaves the lock to it.
            let mut ticket = None;
            loop {
                let mut wake_up = None;
                // This block ends the lock's guard before the `await` below.
                {
                    let mut state = core.state_within(Duration::ZERO);
                    if state.is_none() {
                        // A short block of this thread is cheaper than an async wake-up.
                        state = core.state_within(turnstile.max_blocking_time());
                    }
                    if state.is_none() {
                        // Try once more after queuing, because the lock may have just been released.
                        wake_up = Some(turnstile.queue());
                        state = core.state_within(Duration::ZERO);
                    }
                    match state {
                        // The replica has restarted in place since the read was confirmed, so this state may
                        // be stale. Start the read again.
                        Some(state) if state.run() != confirmed_run => continue 'confirm,
                        // A failed batch has left the state half changed, and the replica stops.
                        Some(state) if state.is_torn() => return Err(ReadError::Stopped),
                        Some(state) => {
                            freshness.confirm_run(confirmed_run);
                            return Ok(read(&state));
                        }
                        // The lock is still taken, so do not hold up the execution thread.
                        None => drop(ticket.take()),
                    }
                }

                // Wait until the turnstile wakes this read, with a new ticket.
                let until = *until.get_or_insert_with(|| self.inner.reads.deadline());
                if let Some(wake_up) = wake_up {
                    ticket = Box::pin(with_deadline(until, wake_up)).await.ok_or(ReadError::TimedOut)?.ok();
                }
            }
        }
    }

    /// Reads the local state without contacting other members. The state contains every write that was
    /// acknowledged more than `max_age` ago. The call blocks its thread while a batch is applied.
    ///
    /// A member normally confirms once a second that it is up to date. Only while callers pass a small
    /// `max_age` does it confirm more often, up to a hundred times a second. So the first call with a
    /// `max_age` below two seconds may fail at a healthy member.
    ///
    /// # Errors
    /// [`ReadError::Stale`] when this member has no state, or has not been current within that age. Also when
    /// the replica has ended.
    pub fn read_recent<R>(&self, max_age: Duration, read: impl FnOnce(&A) -> R) -> Result<R, ReadError> {
        let Inner { replica, machine, .. } = &*self.inner;
        if self.has_ended() {
            return Err(ReadError::Stopped);
        }

        let current_run = machine.run.load(Ordering::SeqCst);
        let has_lease = replica.is_current();
        let confirmed_run = if has_lease {
            current_run
        } else {
            machine.freshness.run_confirmed_within(max_age).ok_or(ReadError::Stale)?
        };

        // Loading may keep the state locked for a long time, so check before taking the lock.
        let is_usable = || !replica.shared().has_flawed_state();
        if !is_usable() {
            return Err(ReadError::Stale);
        }
        let state = machine.core.state();
        if state.run() != confirmed_run || !is_usable() {
            return Err(ReadError::Stale);
        }
        if state.is_torn() {
            return Err(ReadError::Stopped);
        }
        Ok(read(&state.application().0))
    }

    /// Reads a state of the set without contacting other members. The state may be of any age, and even older
    /// than the state that an earlier call saw. The call blocks its thread while a batch is applied. With
    /// `prove_checkpoints` off, it also blocks while a copy of the state is loaded.
    ///
    /// # Errors
    /// [`ReadError::Stale`] when this member's state is missing, half applied, or known to differ from that
    /// of the set. On a new directory it is missing until the member has applied an entry, or has been
    /// confirmed as up to date.
    pub fn read_local<R>(&self, read: impl FnOnce(&A) -> R) -> Result<R, ReadError> {
        let state = self.inner.machine.core.state();
        if self.is_state_of_set(&state) { Ok(read(&state.application().0)) } else { Err(ReadError::Stale) }
    }

    /// Whether the set has had this state at some time, as far as this member knows [V7-70].
    fn is_state_of_set(&self, state: &State<A>) -> bool {
        let Inner { replica, machine, .. } = &*self.inner;
        let node = replica.shared();
        // A new disk has the same empty object as a new set.
        let stands_for_set = state.decree() > Decree::ZERO
            || node.has_history()
            || machine.freshness.was_ever_confirmed(state.run());
        stands_for_set && state.is_loaded() && !state.is_torn() && !node.has_flawed_state()
    }

    /// Reads the application's object, whatever it holds.
    pub(crate) fn read_unchecked<R>(&self, read: impl FnOnce(&A) -> R) -> R {
        read(&self.inner.machine.core.state().application().0)
    }

    /// Waits until this member has applied every write that was acknowledged before this call. Returns how
    /// many times the state has been loaded (`Progress::run`), because loading it again voids that
    /// guarantee. If the call has to wait and `until` is `None`, it stores the read's deadline in `until`.
    async fn catch_up(&self, until: &mut Option<Instant>) -> Result<u64, ReadError> {
        let Inner { machine, reads, .. } = &*self.inner;
        loop {
            let run = machine.run.load(Ordering::SeqCst);
            let has_lease = self.inner.replica.is_current();
            if has_lease {
                // Yield now and then. Otherwise a caller that reads in a loop would starve other tasks.
                tokio::task::coop::consume_budget().await;
                return Ok(run);
            }
            let until = *until.get_or_insert_with(|| reads.deadline());
            match reads.until_current(until).await {
                Ok(()) => return Ok(run),
                // The replica may only be restarting in place.
                Err(Refused::ShuttingDown) => {}
                Err(_) => return Err(ReadError::TimedOut),
            }
            // Rare waits are boxed, so that they do not enlarge the future of every read.
            Box::pin(self.await_restart(run, until)).await?;
        }
    }

    /// Waits until the replica, which is ending its `run`, has restarted in place. Fails if it has stopped.
    async fn await_restart(&self, run: u64, until: Instant) -> Result<(), ReadError> {
        let mut progress = self.progress();
        let next = progress.wait_for(|progress| progress.has_ended || progress.run != run);
        match with_deadline(until, next).await.ok_or(ReadError::TimedOut)? {
            Ok(progress) if !progress.has_ended => Ok(()),
            _ => Err(ReadError::Stopped),
        }
    }

    /// Waits until a consistent read succeeds, which shows that the set is available and this member is up to
    /// date. The only voter of a set then also waits until it leads, for at most the
    /// [read timeout](crate::replicated::Settings::read_timeout).
    ///
    /// # Errors
    /// When the replica ends first.
    pub async fn ready(&self) -> Result<(), ReadError> {
        loop {
            match self.confirm_current().await {
                Ok(()) => return self.await_lead_of_sole_voter().await,
                Err(ReadError::TimedOut) => {}
                Err(error) => return Err(error),
            }
            with_deadline(Instant::now() + READY_RETRY_INTERVAL, std::future::pending::<()>()).await;
        }
    }

    /// A sole voter can confirm a read just before it leads, and a write would then fail with `NotLeader`
    /// although no other member can take it.
    async fn await_lead_of_sole_voter(&self) -> Result<(), ReadError> {
        let Inner { replica, machine, reads, .. } = &*self.inner;
        let is_sole_voter = || {
            let (_, members) = replica.configuration();
            let voters = members.nodes.iter().filter(|node| node.is_voting());
            voters.map(|node| node.id).eq([replica.node().id])
        };
        let until = reads.deadline();
        let mut signal = machine.leader.subscribe();
        while !self.is_leader() && is_sole_voter() && Instant::now() < until {
            if self.has_ended() {
                return Err(ReadError::Stopped);
            }
            // A change of the members gives no signal.
            with_deadline(until.min(Instant::now() + READY_RETRY_INTERVAL), signal.changed()).await;
        }
        Ok(())
    }

    /// Makes a consistent read. If it succeeds, records that this member is up to date, which local reads and
    /// streams rely on.
    pub(in crate::replicated) async fn confirm_current(&self) -> Result<(), ReadError> {
        let begun = Instant::now();
        let run = self.read_state(State::run).await?;
        self.inner.machine.freshness.confirm(run, begun);
        Ok(())
    }
}
