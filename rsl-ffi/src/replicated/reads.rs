//! Consistent reads. Those that begin at about the same time form a *group*, which has one task, one
//! confirmation and one entry in the table of waits. Each of these costs more than a quick read does.
//!
//! A read can join a group only until the group asks for its confirmation. So that confirmation covers every
//! write that was acknowledged before the read began.

use std::ffi::c_void;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rsl_core::replicated::Replicated;
use rsl_core::replicated::bindings::{self, Confirmed};
use tokio::sync::{OwnedRwLockReadGuard, RwLock};

use super::application::Foreign;
use super::callback::Inside;
use super::caller::{Caller, Done, Outcome, Start, poll, yield_once};
use super::calls::call_reader;
use super::replica::Running;
use super::turns::Kind;
use super::waits::{self, LAST_WAIT};
use super::{RSL_OUTCOME_FAILED, rsl_replica};
use crate::guard::Fail;

/// The most reads in one group.
const MAX_GROUP_LEN: usize = 128;
/// After this time, a group lets the other calls of the completion thread run.
const TIME_SLICE: Duration = Duration::from_millis(1);

pub(super) type ReadFunction = unsafe extern "C" fn(*mut c_void, *const c_void);

struct Read {
    function: ReadFunction,
    done: Done,
    /// The function has been called, so it is too late for a cancellation.
    has_begun: bool,
}

#[derive(Default)]
struct Reads {
    /// A read is `None` once it is completed or cancelled.
    list: Vec<Option<Read>>,
    open_count: usize,
    /// No further read may join.
    is_closed: bool,
    /// Ends the wait for the confirmation when the last read is cancelled.
    waker: Option<Waker>,
}

impl Reads {
    fn take(&mut self, index: usize) -> Option<Done> {
        let read = self.list[index].take()?;
        self.open_count -= 1;
        Some(read.done)
    }
}

/// Each group of a member shares this lock. A group queues again after each time slice, so its place in the
/// queue does not keep the member's end from passing it.
#[derive(Clone, Default)]
pub(super) struct OpenReads(Arc<RwLock<()>>);

impl OpenReads {
    /// Waits for the groups that exist now. Later ones get no share, so they cannot prolong the wait.
    pub(super) async fn completed(&self) {
        drop(self.0.write().await);
    }
}

pub(super) struct Group {
    /// For `rsl_cancel_wait`, the reads have consecutive numbers that begin with this one.
    first_number: u64,
    reads: Mutex<Reads>,
    member: Replicated<Foreign>,
    caller: Caller,
    _open: Option<OwnedRwLockReadGuard<()>>,
}

impl Drop for Group {
    fn drop(&mut self) {
        waits::remove_group(self.first_number);
    }
}

/// The newest group of a completion thread.
#[derive(Default)]
pub(super) struct NewestGroup {
    /// The address of its member's slot. The members of a test set share one thread.
    slot: usize,
    group: Weak<Group>,
}

/// Adds a read to the newest group, or to a new one. Returns a new group, which the caller has to start.
fn join(
    (member, caller): &Running,
    slot: usize,
    open: &OpenReads,
    read: Read,
) -> Option<(Arc<Group>, Start)> {
    let mut newest = caller.newest_group().lock();
    // A read that is alone saves a wake-up. Otherwise the wait for the completion thread collects a group.
    let mut start = Start::OnCallingThread;
    if newest.slot == slot
        && let Some(group) = newest.group.upgrade()
    {
        let mut reads = group.reads.lock();
        if !reads.is_closed && reads.list.len() < MAX_GROUP_LEN {
            LAST_WAIT.set(group.first_number + reads.list.len() as u64);
            reads.list.push(Some(read));
            reads.open_count += 1;
            return None;
        }
        if reads.open_count > 0 {
            start = Start::OnCompletionThread;
        }
    }
    let group = Arc::new_cyclic(|group| Group {
        first_number: waits::add_group(group.clone(), MAX_GROUP_LEN as u64),
        reads: Mutex::new(Reads { list: vec![Some(read)], open_count: 1, ..Reads::default() }),
        member: member.clone(),
        caller: caller.clone(),
        _open: Arc::clone(&open.0).try_read_owned().ok(),
    });
    LAST_WAIT.set(group.first_number);
    *newest = NewestGroup { slot, group: Arc::downgrade(&group) };
    Some((group, start))
}

impl rsl_replica {
    pub(super) fn begin_read(&self, function: ReadFunction, done: Done) -> Result<(), Fail> {
        let slot = Arc::as_ptr(&self.slot).addr();
        let read = Read { function, done, has_begun: false };
        let new_group =
            self.with_running(Inside::State, |running| join(running, slot, &self.open_reads, read))?;
        if let Some((group, start)) = new_group {
            group.caller.spawn(Kind::Read, start, Arc::clone(&group).run(start));
        }
        Ok(())
    }
}

impl Group {
    /// Completes the read with this number as cancelled, unless its function has been called.
    pub(super) fn cancel(&self, number: u64) {
        let Ok(index) = usize::try_from(number - self.first_number) else { return };
        let mut reads = self.reads.lock();
        if !matches!(reads.list.get(index), Some(Some(Read { has_begun: false, .. }))) {
            return;
        }
        let done = reads.take(index);
        let waker = if reads.open_count == 0 { reads.waker.take() } else { None };
        drop(reads);
        if let Some(done) = done {
            self.caller.clone().complete_later(Kind::Read, waits::cancelled(), done);
        }
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    async fn run(self: Arc<Self>, start: Start) {
        let count = {
            let mut reads = self.reads.lock();
            reads.is_closed = true;
            reads.list.len()
        };
        let confirmed = self.confirm(start).await;

        let mut slice_began_at = Instant::now();
        for index in 0..count {
            match &confirmed {
                Ok(confirmed) => self.read_now_or_in_task(index, *confirmed),
                Err(failure) => self.complete(index, failure),
            }
            if index + 1 < count && slice_began_at.elapsed() >= TIME_SLICE {
                yield_once().await;
                slice_began_at = Instant::now();
            }
        }
    }

    /// Waits until the state is current, or until all reads are cancelled. Returns on the completion thread.
    #[expect(clippy::result_large_err, reason = "a whole group of reads shares one such result")]
    async fn confirm(&self, start: Start) -> Result<Confirmed, Outcome> {
        let mut confirmation = pin!(async { Ok(bindings::confirm(&self.member).await?) });
        let mut polls = 0;
        let result = poll_fn(|context| {
            polls += 1;
            let mut reads = self.reads.lock();
            if reads.open_count == 0 {
                return Poll::Ready(Err(waits::cancelled()));
            }
            reads.waker.get_or_insert_with(|| context.waker().clone());
            drop(reads);
            poll(confirmation.as_mut(), context).map(Result::flatten)
        })
        .await;
        self.reads.lock().waker = None;
        if polls == 1 && start == Start::OnCallingThread {
            yield_once().await;
        }
        result
    }

    /// A read that has to wait for the state's lock gets a task. The execution thread then leaves the lock to
    /// all such reads together, and not to one read after each batch.
    fn read_now_or_in_task(self: &Arc<Self>, index: usize, confirmed: Confirmed) {
        if pin!(self.read(index, confirmed)).poll(&mut Context::from_waker(Waker::noop())).is_pending() {
            let group = Arc::clone(self);
            let read = async move { group.read(index, confirmed).await };
            self.caller.spawn(Kind::Read, Start::OnCompletionThread, read);
        }
    }

    /// Calls the function of a read, and completes the read. It waits only before the former, so the future
    /// can be dropped and made anew.
    async fn read(&self, index: usize, confirmed: Confirmed) {
        let reader = |foreign: &Foreign| {
            let (function, ctx) = {
                let mut reads = self.reads.lock();
                let Some(read) = &mut reads.list[index] else { return Ok(()) };
                read.has_begun = true;
                (read.function, read.done.ctx())
            };
            call_reader(function, ctx, foreign)
        };
        let mut read = pin!(bindings::read(&self.member, confirmed, reader));
        let outcome = match poll_fn(|context| poll(read.as_mut(), context)).await {
            Ok(Ok((Ok(()), position))) => position.into(),
            Ok(Ok((Err(error), _))) => Outcome::failure(RSL_OUTCOME_FAILED, error, true),
            Ok(Err(error)) => error.into(),
            Err(panicked) => panicked,
        };
        self.complete(index, &outcome);
    }

    fn complete(&self, index: usize, outcome: &Outcome) {
        let done = self.reads.lock().take(index);
        if let Some(done) = done {
            done.complete(outcome);
        }
    }
}
