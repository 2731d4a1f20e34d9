//! Connects async callers with the thread that produces their answers.
//!
//! A caller begins a *call*, which is an entry in a table, and attaches the call's number to its request. It
//! then awaits an [`AnswerFuture`]. Whoever finishes the request passes the number and the answer to
//! [`Calls::end`], which wakes the caller. A timer *sweeps* the table for calls whose deadline has passed.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use slab::Slab;
use tokio::sync::oneshot;

use crate::replica::timer::Timer;

/// The shortest time between two searches for calls that have timed out.
const MIN_SWEEP_INTERVAL: Duration = Duration::from_millis(10);

/// The deadline of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Deadline {
    None,
    Until(Instant),
    Passed,
}

#[derive(Debug)]
enum Call<T> {
    /// The waker is `None` until the caller first polls.
    Waiting {
        waker: Option<Waker>,
        deadline: Deadline,
    },
    Answered(T),
    /// The caller has stopped waiting for the answer, but the request is still being processed.
    Abandoned,
}

/// The pending calls of a replica, by call number. A number is reused only after its request has ended, so an
/// answer never reaches the wrong call.
#[derive(Debug)]
pub(super) struct Calls<T> {
    table: Mutex<Table<T>>,
}

#[derive(Debug)]
struct Table<T> {
    calls: Slab<Call<T>>,
    /// A single timer for the earliest deadline of all calls. This is cheaper than one timer per call.
    timer: Option<Timer>,
    /// Whether other calls were pending at the most recent `begin_until`.
    last_call_was_concurrent: bool,
}

impl<T> Default for Calls<T> {
    fn default() -> Calls<T> {
        let table = Table { calls: Slab::new(), timer: None, last_call_was_concurrent: false };
        Calls { table: Mutex::new(table) }
    }
}

impl<T: Send + 'static> Calls<T> {
    /// Like [`begin`](Self::begin), with a deadline for [`AnswerFuture::answer_or_timeout`].
    pub(super) fn begin_until(self: &Arc<Self>, until: Instant) -> AnswerFuture<'_, T> {
        let mut table = self.table.lock();
        let is_earliest_deadline = table.timer.as_ref().is_none_or(|timer| until < timer.at());
        if is_earliest_deadline {
            table.timer = Some(self.sweep_at(until));
        }

        let number = table.calls.insert(Call::Waiting { waker: None, deadline: Deadline::Until(until) });
        let is_alone = table.calls.len() == 1 && !table.last_call_was_concurrent;
        table.last_call_was_concurrent = table.calls.len() > 1;
        AnswerFuture { number, calls: self, is_alone, has_ended: false }
    }

    fn sweep_at(self: &Arc<Self>, at: Instant) -> Timer {
        let calls = Arc::downgrade(self);
        Timer::start(at, move || {
            if let Some(calls) = calls.upgrade() {
                calls.sweep();
            }
        })
    }

    /// Wakes the callers whose deadline has passed.
    fn sweep(self: &Arc<Self>) {
        let mut table = self.table.lock();
        let now = Instant::now();
        let mut wakers = Vec::new();
        let mut next_deadline: Option<Instant> = None;
        for (_, call) in &mut table.calls {
            let Call::Waiting { waker, deadline } = call else { continue };
            match *deadline {
                Deadline::Until(until) if until <= now => {
                    *deadline = Deadline::Passed;
                    wakers.extend(waker.take());
                }
                Deadline::Until(until) => {
                    next_deadline = Some(next_deadline.map_or(until, |next| next.min(until)))
                }
                Deadline::None | Deadline::Passed => {}
            }
        }
        table.timer = next_deadline.map(|next| self.sweep_at(next.max(now + MIN_SWEEP_INTERVAL)));
        drop(table);
        for waker in wakers {
            waker.wake();
        }
    }
}

impl<T> Calls<T> {
    /// Begins a call. The caller attaches the number of the call to its request.
    pub(super) fn begin(&self) -> AnswerFuture<'_, T> {
        let number = self.table.lock().calls.insert(Call::Waiting { waker: None, deadline: Deadline::None });
        AnswerFuture { number, calls: self, is_alone: false, has_ended: false }
    }

    pub(super) fn begin_many(&self, count: usize) -> Vec<AnswerFuture<'_, T>> {
        let calls = &mut self.table.lock().calls;
        let begin = |_| AnswerFuture {
            number: calls.insert(Call::Waiting { waker: None, deadline: Deadline::None }),
            calls: self,
            is_alone: false,
            has_ended: false,
        };
        (0..count).map(begin).collect()
    }

    /// Ends calls with these answers, and wakes their callers.
    pub(super) fn end(&self, answers: impl IntoIterator<Item = (usize, T)>) {
        let answers = answers.into_iter();
        let mut wakers = Vec::with_capacity(answers.size_hint().0);
        let mut table = self.table.lock();
        let calls = &mut table.calls;
        for (number, answer) in answers {
            match calls.get_mut(number) {
                Some(call @ Call::Waiting { .. }) => {
                    if let Call::Waiting { waker: Some(waker), .. } =
                        std::mem::replace(call, Call::Answered(answer))
                    {
                        wakers.push(waker);
                    }
                }
                Some(Call::Abandoned) => drop(calls.remove(number)),
                Some(Call::Answered(_)) | None => {}
            }
        }
        drop(table);
        for waker in wakers {
            waker.wake();
        }
    }

    /// Completes each pending call with the result of `answer`.
    pub(super) fn end_all(&self, answer: impl Fn() -> T) {
        let pending: Vec<usize> = self.table.lock().calls.iter().map(|(number, _)| number).collect();
        self.end(pending.into_iter().map(|number| (number, answer())));
    }

    /// Whether any caller is still waiting for an answer.
    pub(super) fn has_waiting_callers(&self) -> bool {
        self.table.lock().calls.iter().any(|(_, call)| matches!(call, Call::Waiting { .. }))
    }

    #[cfg(test)]
    fn len(&self) -> usize {
        self.table.lock().calls.len()
    }
}

/// A future that resolves to the answer of a call.
#[derive(Debug)]
pub(super) struct AnswerFuture<'a, T> {
    calls: &'a Calls<T>,
    number: usize,
    is_alone: bool,
    /// Whether the call has left the table, so that its number may belong to another call.
    has_ended: bool,
}

impl<T> AnswerFuture<'_, T> {
    pub(super) const fn number(&self) -> usize {
        self.number
    }

    /// Returns true if calls are arriving one at a time: neither this call nor the previous call found
    /// another call pending.
    pub(super) const fn is_alone(&self) -> bool {
        self.is_alone
    }

    /// Removes a call whose request was not submitted, because nothing else would end that call.
    pub(super) fn withdraw(mut self) {
        self.calls.table.lock().calls.remove(self.number);
        self.has_ended = true;
    }

    /// Waits for the answer. Returns `None` if the call times out first, in which case its request continues.
    pub(super) async fn answer_or_timeout(mut self) -> Option<T> {
        std::future::poll_fn(|context| self.poll_answer_or_timeout(context)).await
    }

    pub(super) fn poll_answer_or_timeout(&mut self, context: &Context<'_>) -> Poll<Option<T>> {
        assert!(!self.has_ended, "a call has one answer");
        let calls = &mut self.calls.table.lock().calls;
        if let Call::Waiting { waker, deadline } = &mut calls[self.number] {
            if *deadline == Deadline::Passed {
                return Poll::Ready(None);
            }
            match waker {
                Some(waker) => waker.clone_from(context.waker()),
                None => *waker = Some(context.waker().clone()),
            }
            return Poll::Pending;
        }
        // Only dropping this future abandons the call, so it must have been answered.
        let Call::Answered(answer) = calls.remove(self.number) else { unreachable!("its caller is here") };
        self.has_ended = true;
        Poll::Ready(Some(answer))
    }
}

impl<T> Future for AnswerFuture<'_, T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        self.poll_answer_or_timeout(context).map(|answer| answer.expect("this call has no time limit"))
    }
}

impl<T> Drop for AnswerFuture<'_, T> {
    fn drop(&mut self) {
        if self.has_ended {
            return;
        }
        let calls = &mut self.calls.table.lock().calls;
        match &mut calls[self.number] {
            // The request is still on its way, so its number must stay reserved.
            call @ Call::Waiting { .. } => *call = Call::Abandoned,
            _ => drop(calls.remove(self.number)),
        }
    }
}

/// Awaits `future`. Returns `None` if the deadline `until` passes first.
pub(super) async fn with_deadline<T>(until: Instant, future: impl Future<Output = T>) -> Option<T> {
    let (on_timeout, mut timed_out) = oneshot::channel::<()>();
    // The timer closes the channel, which completes `timed_out`.
    let _timer = Timer::start(until, move || drop(on_timeout));
    let mut future = std::pin::pin!(future);
    let either = |context: &mut Context<'_>| match future.as_mut().poll(context) {
        Poll::Ready(result) => Poll::Ready(Some(result)),
        Poll::Pending => Pin::new(&mut timed_out).poll(context).map(|_| None),
    };
    std::future::poll_fn(either).await
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every call gets its own answer, before or after it is waited for.
    #[tokio::test]
    async fn calls_get_their_answers() {
        let calls = Calls::default();
        let (first, second) = (calls.begin(), calls.begin());
        let (one, two) = (first.number(), second.number());
        calls.end([(two, "second")]);
        assert_eq!(second.await, "second");
        let ended = async { calls.end([(one, "first")]) };
        assert_eq!(tokio::join!(first, ended).0, "first");
        assert_eq!(calls.len(), 0);
    }

    /// A call times out on time even if an older call has a later deadline. A late answer leaves no entry in
    /// the table.
    #[tokio::test]
    async fn each_call_has_its_own_time() {
        let (calls, after) =
            (Arc::new(Calls::default()), |millis| Instant::now() + Duration::from_millis(millis));
        let limits = [after(3_600_000), after(60), after(20)];
        let [patient, second, first] = limits.map(|until| calls.begin_until(until));
        let numbers = [patient.number(), second.number(), first.number()];
        assert_eq!((first.answer_or_timeout().await, second.answer_or_timeout().await), (None, None));
        assert!(Instant::now() >= limits[1]);
        calls.end(numbers.map(|number| (number, 7)));
        assert_eq!((patient.answer_or_timeout().await, calls.len()), (Some(7), 0));
    }

    /// Nothing is left of a caller that gives up, and its number is not used again before its request has
    /// ended.
    #[tokio::test]
    async fn abandoned_calls_leave_nothing() {
        let calls = Calls::default();
        let call = calls.begin();
        let number = call.number();
        drop(call);
        let other = calls.begin();
        assert_ne!(other.number(), number);
        calls.end([(number, 1), (other.number(), 2)]);
        drop(other);
        calls.begin().withdraw();
        let last = calls.begin();
        calls.end_all(|| 3);
        assert_eq!(last.await, 3);
        assert_eq!(calls.len(), 0);
    }
}
