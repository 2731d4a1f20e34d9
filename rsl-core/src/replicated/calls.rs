//! Calls that wait for the answer to a request.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;
use slab::Slab;

#[derive(Debug)]
enum Call<T> {
    Waiting(Option<Waker>),
    Answered(T),
    /// The caller has given up. The request continues.
    Abandoned,
}

/// All calls of a replica by number. A number is used again only after its request has ended, so every request ends its own
/// call.
#[derive(Debug)]
pub(super) struct Calls<T>(Mutex<Slab<Call<T>>>);

impl<T> Default for Calls<T> {
    fn default() -> Calls<T> {
        Calls(Mutex::default())
    }
}

impl<T> Calls<T> {
    /// Begins a call. Its request gets the number.
    pub(super) fn begin(&self) -> Answer<'_, T> {
        Answer { number: self.0.lock().insert(Call::Waiting(None)), calls: self, has_ended: false }
    }

    pub(super) fn begin_many(&self, count: usize) -> Vec<Answer<'_, T>> {
        let mut calls = self.0.lock();
        let begin = |_| Answer { number: calls.insert(Call::Waiting(None)), calls: self, has_ended: false };
        (0..count).map(begin).collect()
    }

    /// Ends calls with these answers, and wakes their callers.
    pub(super) fn end(&self, answers: impl IntoIterator<Item = (usize, T)>) {
        let mut callers = Vec::new();
        let mut calls = self.0.lock();
        for (number, answer) in answers {
            match calls.get_mut(number) {
                Some(call @ Call::Waiting(_)) => {
                    if let Call::Waiting(Some(caller)) = std::mem::replace(call, Call::Answered(answer)) {
                        callers.push(caller);
                    }
                }
                Some(Call::Abandoned) => drop(calls.remove(number)),
                Some(Call::Answered(_)) | None => {}
            }
        }
        drop(calls);
        callers.into_iter().for_each(Waker::wake);
    }

    /// Ends all calls that are left.
    pub(super) fn end_all(&self, answer: impl Fn() -> T) {
        let left: Vec<usize> = self.0.lock().iter().map(|(number, _)| number).collect();
        self.end(left.into_iter().map(|number| (number, answer())));
    }

    #[cfg(test)]
    fn len(&self) -> usize {
        self.0.lock().len()
    }
}

/// The future answer of a call.
#[derive(Debug)]
pub(super) struct Answer<'a, T> {
    calls: &'a Calls<T>,
    number: usize,
    has_ended: bool,
}

impl<T> Answer<'_, T> {
    pub(super) const fn number(&self) -> usize {
        self.number
    }

    /// There is no request: nothing will end the call.
    pub(super) fn withdraw(mut self) {
        self.calls.0.lock().remove(self.number);
        self.has_ended = true;
    }
}

impl<T> Future for Answer<'_, T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        assert!(!self.has_ended, "a call has one answer");
        let mut calls = self.calls.0.lock();
        if let Call::Waiting(caller) = &mut calls[self.number] {
            match caller {
                Some(caller) => caller.clone_from(context.waker()),
                None => *caller = Some(context.waker().clone()),
            }
            return Poll::Pending;
        }
        let Call::Answered(answer) = calls.remove(self.number) else { unreachable!("its caller is here") };
        drop(calls);
        self.has_ended = true;
        Poll::Ready(answer)
    }
}

impl<T> Drop for Answer<'_, T> {
    fn drop(&mut self) {
        if self.has_ended {
            return;
        }
        let mut calls = self.calls.0.lock();
        match &mut calls[self.number] {
            call @ Call::Waiting(_) => *call = Call::Abandoned,
            _ => drop(calls.remove(self.number)),
        }
    }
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

    /// Nothing is left of a caller that gives up, and its number is not used again before its request has ended.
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
