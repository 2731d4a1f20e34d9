//! Waits for the sockets of one server: with a poll of its own, or as a client of a shared event loop.
//!
//! A thread normally sleeps while it waits. It can also *spin*, that is, poll without sleeping, which saves
//! the time of a wake-up. It spins always if the service asks for that, and briefly if a message is expected.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mio::{Events, Poll, Registry, Token};

use crate::threads::event_loop::Place;

/// The number of poll tokens per connection. The even token is for its socket, and the next one is for its
/// lane (a faster path, such as RDMA). The first two tokens are reserved for the waker and the listener.
pub(crate) const TOKENS_PER_CONNECTION: usize = 2;
/// The token of the waker, if the server has a poll of its own.
pub(crate) const WAKER: Token = Token(0);

/// How long the thread busy-polls for an expected message before it sleeps. Waking a sleeping processor can
/// take about as long.
const BRIEF_POLL: Duration = Duration::from_micros(100);
/// Busy-polling stops after a wait that is longer than this: either messages are too rare, or other threads
/// need the processor.
const SHORT_WAIT: Duration = Duration::from_millis(1);
/// The backoff factor for busy-polling. If the thread is preempted for longer than [`SHORT_WAIT`] during a
/// busy poll, it stops busy-polling for the duration of that poll multiplied by this factor.
const SPIN_BACKOFF: u32 = 4;

/// Ends [`PacketService::wait`](crate::PacketService::wait) early, from any thread.
#[derive(Clone, Debug)]
pub struct Waker(WakeTarget);

#[derive(Clone, Debug)]
enum WakeTarget {
    Poll(Arc<mio::Waker>),
    Client(Place),
}

impl Waker {
    /// Makes the current or next `wait` return at once.
    pub fn wake(&self) {
        match &self.0 {
            WakeTarget::Client(place) => place.wake(),
            WakeTarget::Poll(waker) => {
                if let Err(error) = waker.wake() {
                    tracing::error!(%error, "cannot wake a thread that waits for sockets");
                }
            }
        }
    }
}

/// Registers sockets, and gives out their tokens. Tokens are also connection ids and are never reused.
#[derive(Debug)]
pub(crate) struct Poller {
    /// The server's own `Poll`, or `None` if a shared event loop polls the sockets.
    poll: Option<Poll>,
    /// The event buffer. It is `None` while the caller of [`wait`](Self::wait) holds it.
    events: Option<Events>,
    registry: Registry,
    waker: Waker,
    first_token: usize,
    next_token: usize,
    /// Whether the thread always busy-polls, which occupies a whole processor.
    spins: bool,
    /// Whether a message is likely to come at once.
    expects_message: bool,
    /// The earliest time at which the thread may busy-poll. `None` until a wait has been short.
    may_spin_from: Option<Instant>,
}

impl Poller {
    pub(crate) fn new(place: Option<&Place>) -> io::Result<Poller> {
        let (poll, registry, target) = match place {
            Some(place) => (None, place.registry().try_clone()?, WakeTarget::Client(place.clone())),
            None => {
                let poll = Poll::new()?;
                let registry = poll.registry().try_clone()?;
                let waker = mio::Waker::new(poll.registry(), WAKER)?;
                (Some(poll), registry, WakeTarget::Poll(Arc::new(waker)))
            }
        };
        let first_token = place.map_or(0, Place::first_token);
        let waker = Waker(target);
        Ok(Poller {
            poll,
            events: None,
            registry,
            waker,
            first_token,
            next_token: first_token + TOKENS_PER_CONNECTION,
            spins: false,
            expects_message: false,
            may_spin_from: None,
        })
    }

    pub(crate) const fn registry(&self) -> &Registry {
        &self.registry
    }

    pub(crate) fn waker(&self) -> Waker {
        self.waker.clone()
    }

    pub(crate) const fn listener_token(&self) -> Token {
        Token(self.first_token + 1)
    }

    pub(crate) const fn new_token(&mut self) -> Token {
        self.next_token += TOKENS_PER_CONNECTION;
        Token(self.next_token - TOKENS_PER_CONNECTION)
    }

    pub(crate) const fn set_spinning(&mut self, yes: bool) {
        self.spins = yes;
    }

    pub(crate) const fn expect_message(&mut self) {
        self.expects_message = true;
    }

    /// Waits for events. The caller gives the returned buffer back with `return_buffer`. Returns `None` if a
    /// shared event loop polls the sockets, or if a signal interrupts the wait.
    pub(crate) fn wait(&mut self, timeout: Option<Duration>) -> io::Result<Option<Events>> {
        let Some(poll) = &mut self.poll else { return Ok(None) };
        let mut events = self.events.take().unwrap_or_else(|| Events::with_capacity(256));
        let result = if self.spins {
            spin(poll, &mut events, timeout)
        } else if std::mem::take(&mut self.expects_message) {
            poll_briefly(poll, &mut events, timeout, &mut self.may_spin_from)
        } else {
            poll.poll(&mut events, timeout)
        };
        match result {
            Ok(()) => Ok(Some(events)),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Takes the event buffer back, and grows it if it was full. A buffer that is too small causes extra
    /// passes of the poll loop, and each pass visits all connections.
    pub(crate) fn return_buffer(&mut self, events: Events) {
        let is_full = events.iter().count() == events.capacity();
        self.events = Some(if is_full { Events::with_capacity(4 * events.capacity()) } else { events });
    }
}

/// Like [`Poll::poll`], but without sleeping.
fn spin(poll: &mut Poll, ready: &mut Events, timeout: Option<Duration>) -> io::Result<()> {
    let end = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
    loop {
        poll.poll(ready, Some(Duration::ZERO))?;
        if !ready.is_empty() || end.is_some_and(|end| Instant::now() >= end) {
            return Ok(());
        }
        std::thread::yield_now();
    }
}

/// Like [`Poll::poll`], but if recent waits were short, it busy-polls briefly before it sleeps.
fn poll_briefly(
    poll: &mut Poll,
    ready: &mut Events,
    timeout: Option<Duration>,
    may_spin_from: &mut Option<Instant>,
) -> io::Result<()> {
    let begun = Instant::now();
    if may_spin_from.is_some_and(|from| from <= begun) {
        spin(poll, ready, Some(timeout.map_or(BRIEF_POLL, |timeout| timeout.min(BRIEF_POLL))))?;
        let spin_time = begun.elapsed();
        // A brief spin takes this long only if the thread was preempted, so others need the processor.
        if spin_time > SHORT_WAIT {
            *may_spin_from = Some(begun + spin_time * (1 + SPIN_BACKOFF));
        }
        if !ready.is_empty() {
            return Ok(());
        }
    }
    poll.poll(ready, timeout.map(|timeout| timeout.saturating_sub(begun.elapsed())))?;
    let now = Instant::now();
    // Unless a backoff is running, busy-poll next time only if this wait was short.
    let is_backing_off = may_spin_from.is_some_and(|from| from > now);
    if !is_backing_off {
        let was_short = now - begun < SHORT_WAIT;
        *may_spin_from = if was_short { Some(now) } else { None };
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_wait_ends_the_polling_and_a_poll_misses_no_event() {
        let mut poller = Poller::new(None).unwrap();
        let mut wait = |is_woken: bool, millis| {
            poller.may_spin_from = Some(Instant::now());
            poller.expect_message();
            is_woken.then(|| poller.waker().wake());
            let events = poller.wait(Some(Duration::from_millis(millis))).unwrap().unwrap();
            (!events.is_empty(), poller.may_spin_from.is_some())
        };
        assert_eq!(wait(true, 60_000), (true, true));
        assert_eq!(wait(false, 1_000), (false, false));
    }
}
