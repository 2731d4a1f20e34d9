//! Waits for the sockets of one server: with a poll of its own, or as a client of a shared event loop.
//!
//! A thread normally sleeps while it waits. If the service asks for it, the thread *spins* instead: it polls
//! without sleeping, which saves the time of a wake-up.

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

    /// Waits for events. The caller gives the returned buffer back with `return_buffer`. Returns `None` if a
    /// shared event loop polls the sockets, or if a signal interrupts the wait.
    pub(crate) fn wait(&mut self, timeout: Option<Duration>) -> io::Result<Option<Events>> {
        let Some(poll) = &mut self.poll else { return Ok(None) };
        let mut events = self.events.take().unwrap_or_else(|| Events::with_capacity(256));
        let result =
            if self.spins { spin(poll, &mut events, timeout) } else { poll.poll(&mut events, timeout) };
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
