//! Waits for the sockets of one server: with a poll of its own, or at a place on an event loop.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use mio::{Events, Poll, Registry, Token};

use crate::threads::event_loop::Place;

/// Each connection has two tokens: an even one for its socket, and the next one for its lane. The first pair is for the waker and
/// the listener.
pub(crate) const TOKENS: usize = 2;

/// Ends [`PacketService::wait`](crate::PacketService::wait) early, from any thread.
#[derive(Clone, Debug)]
pub struct Waker(Wakes);

#[derive(Clone, Debug)]
enum Wakes {
    Poll(Arc<mio::Waker>),
    Client(Place),
}

impl Waker {
    /// Makes the current or next `wait` return at once.
    pub fn wake(&self) {
        match &self.0 {
            Wakes::Client(place) => place.wake(),
            Wakes::Poll(waker) => {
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
    /// `None`: an event loop waits for the sockets.
    poll: Option<Poll>,
    /// Lent to the caller of [`wait`](Self::wait).
    events: Option<Events>,
    registry: Registry,
    waker: Waker,
    first_token: usize,
    next_token: usize,
    /// Whether waiting takes a whole processor.
    spins: bool,
}

impl Poller {
    pub(crate) fn new(place: Option<&Place>) -> io::Result<Poller> {
        let (poll, registry, wakes) = match place {
            Some(place) => (None, place.registry().try_clone()?, Wakes::Client(place.clone())),
            None => {
                let poll = Poll::new()?;
                let (registry, waker) =
                    (poll.registry().try_clone()?, mio::Waker::new(poll.registry(), Token(0))?);
                (Some(poll), registry, Wakes::Poll(Arc::new(waker)))
            }
        };
        let (first_token, waker) = (place.map_or(0, Place::first_token), Waker(wakes));
        Ok(Poller {
            poll,
            events: None,
            registry,
            waker,
            first_token,
            next_token: first_token + TOKENS,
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
        self.next_token += TOKENS;
        Token(self.next_token - TOKENS)
    }

    pub(crate) const fn set_spinning(&mut self, yes: bool) {
        self.spins = yes;
    }

    /// Waits for events, which the caller [returns](Self::handled) afterwards. `None` on an event loop, or after a signal.
    pub(crate) fn wait(&mut self, timeout: Option<Duration>) -> io::Result<Option<Events>> {
        let Some(poll) = &mut self.poll else { return Ok(None) };
        let mut events = self.events.take().unwrap_or_else(|| Events::with_capacity(256));
        match if self.spins { spin(poll, &mut events, timeout) } else { poll.poll(&mut events, timeout) } {
            Ok(()) => Ok(Some(events)),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Takes the buffer back. A turn looks at all connections, so the buffer grows with them, and the number of turns does not.
    pub(crate) fn handled(&mut self, events: Events) {
        let is_full = events.iter().count() == events.capacity();
        self.events = Some(if is_full { Events::with_capacity(4 * events.capacity()) } else { events });
    }
}

/// Like [`Poll::poll`], but without sleeping.
fn spin(poll: &mut Poll, ready: &mut Events, timeout: Option<Duration>) -> io::Result<()> {
    let end = timeout.and_then(|timeout| std::time::Instant::now().checked_add(timeout));
    loop {
        poll.poll(ready, Some(Duration::ZERO))?;
        if !ready.is_empty() || end.is_some_and(|end| std::time::Instant::now() >= end) {
            return Ok(());
        }
        std::thread::yield_now();
    }
}
