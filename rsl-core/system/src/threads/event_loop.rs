//! Threads that many replicas of a process share. Each thread waits for the sockets of all its clients at
//! once.
//!
//! Without event loops, every replica has threads of its own, and a thousand replicas have thousands of
//! threads.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use mio::event::Event;
use mio::{Events, Poll, Registry, Token};
use parking_lot::Mutex;

use super::{Sleeper, Threads, catch_panic, processors, wake, wake_together};

/// The poll token of the event loop's own waker. It cannot collide with a client's token, because no client
/// has the number 0.
const WAKER: Token = Token(0);
/// The number of low bits in a poll token that the client chooses. The remaining bits identify the client.
const CLIENT_BITS: u32 = usize::BITS / 8 * 5;
/// The maximum number of events that one poll call returns.
const MAX_EVENTS: usize = 1024;
/// The (threshold, step) pairs for rounding the wake-up time in [`Turn::About`]. A wake-up further away than
/// the threshold is delayed to a multiple of the step. Clients with little work, such as sending a heartbeat,
/// thus run together. Otherwise each client would need its own wake-up and sync.
const ROUNDING_STEPS: [(Duration, Duration); 2] = [
    (Duration::from_secs(1), Duration::from_millis(100)),
    (Duration::from_millis(100), Duration::from_millis(20)),
];
/// The number of processors per event loop. There are at most [`MAX_LOOPS`] loops.
const PROCESSORS_PER_LOOP: usize = 2;
const MAX_LOOPS: usize = 4;

/// Something that runs on an event loop. No method may block, because other clients wait meanwhile.
pub trait Client: Send {
    /// Records that a socket is ready. The loop calls `turn` afterwards.
    fn ready(&mut self, event: &Event);

    /// Records an event from [`Place::notify`]. The loop calls `turn` afterwards.
    fn notified(&mut self, token: Token) {
        let _ = token;
    }

    /// Runs the client once, so that it handles all its pending events.
    fn turn(&mut self) -> Turn;

    /// Called after this client has panicked, or its loop has failed. No other call follows.
    fn panicked(&mut self, text: String);
}

/// When a client wants its `turn` method to be called next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Turn {
    /// Call `turn` again after this time, or earlier if a socket is ready or the client is woken.
    Within(Option<Duration>),
    /// Like `Within`, but a long wait may be rounded up, so that several clients run together.
    About(Option<Duration>),
    /// The client has finished, and is dropped.
    End,
}

/// The event loops of a runtime. They are created when they are needed.
pub struct EventLoops {
    threads: Arc<Threads>,
    loops: Mutex<Vec<Arc<EventLoop>>>,
}

impl EventLoops {
    /// Creates an empty group of event loops. The loops start on demand.
    pub fn new(threads: &Arc<Threads>) -> EventLoops {
        EventLoops { threads: Arc::clone(threads), loops: Mutex::default() }
    }

    /// Reserves a place for a new client on the loop with the fewest clients.
    ///
    /// # Errors
    /// When the system cannot create a thread or a `Poll`.
    pub fn place(&self) -> io::Result<Place> {
        let mut loops = self.loops.lock();
        loops.retain(|event_loop| !event_loop.has_failed.load(Ordering::SeqCst));
        let max_loops = processors().div_ceil(PROCESSORS_PER_LOOP).min(MAX_LOOPS);
        let all_have_clients =
            loops.iter().all(|event_loop| event_loop.client_count.load(Ordering::Relaxed) > 0);
        if loops.len() < max_loops && all_have_clients {
            loops.push(EventLoop::new(&self.threads, Poll::poll)?);
        }
        let least_busy =
            loops.iter().min_by_key(|event_loop| event_loop.client_count.load(Ordering::Relaxed));
        let event_loop = least_busy.ok_or_else(|| io::Error::other("no event loop"))?;
        event_loop.ensure_thread()?;
        Ok(Place::on(event_loop))
    }

    /// Ends the threads of the loops that have no client. The next client starts a thread again, unless
    /// `Threads` has been closed.
    pub fn dismiss(&self) {
        let mut loops = self.loops.lock();
        for event_loop in loops.iter() {
            let parked_poll = event_loop.parked_poll.lock();
            let has_thread = parked_poll.is_none();
            if has_thread {
                event_loop.dismissed.store(true, Ordering::SeqCst);
                // An error does no harm, because the caller calls `dismiss` again.
                let _ = event_loop.waker.wake();
            }
        }
        if self.threads.is_closed() {
            loops.clear();
        }
    }
}

/// The system call that waits for sockets. A test replaces it with one that fails.
type PollFunction = fn(&mut Poll, &mut Events, Option<Duration>) -> io::Result<()>;

/// One thread and its clients.
struct EventLoop {
    threads: Arc<Threads>,
    inbox: Mutex<Inbox>,
    /// Whether the loop's thread will check the inbox before it sleeps. If so, other threads skip the system
    /// call that wakes it.
    signalled: AtomicBool,
    waker: mio::Waker,
    registry: Registry,
    client_count: AtomicUsize,
    /// The number for the next client.
    next_number: AtomicUsize,
    /// Whether the thread should end if it has no client.
    dismissed: AtomicBool,
    /// Whether a poll has failed. [`EventLoops::place`] then replaces this loop.
    has_failed: AtomicBool,
    /// Holds the loop's `Poll` while the loop has no thread. The next thread takes it from here.
    parked_poll: Mutex<Option<Poll>>,
    poll_function: PollFunction,
}

/// What other threads have posted for the loop's clients, each with the client's number.
#[derive(Default)]
struct Inbox {
    new: Vec<(usize, Box<dyn Client>)>,
    woken: Vec<usize>,
    notified: Vec<(usize, Token)>,
}

/// A client's registration with an event loop.
#[derive(Clone)]
pub struct Place {
    event_loop: Arc<EventLoop>,
    number: usize,
}

impl std::fmt::Debug for Place {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Place({})", self.number)
    }
}

impl Place {
    /// Reserves a place for another client on the same event loop.
    pub fn beside(&self) -> Place {
        Place::on(&self.event_loop)
    }

    fn on(event_loop: &Arc<EventLoop>) -> Place {
        event_loop.client_count.fetch_add(1, Ordering::Relaxed);
        Place {
            event_loop: Arc::clone(event_loop),
            number: event_loop.next_number.fetch_add(1, Ordering::Relaxed),
        }
    }

    /// The registry for the client's sockets.
    pub fn registry(&self) -> &Registry {
        &self.event_loop.registry
    }

    /// The first token of this client. The client also owns the following tokens that differ only in the
    /// lowest `CLIENT_BITS` bits.
    pub const fn first_token(&self) -> usize {
        self.number << CLIENT_BITS
    }

    /// Adds the client to the loop, which then calls its `turn` method. Call this only once.
    pub fn start(&self, client: Box<dyn Client>) {
        self.event_loop.inbox.lock().new.push((self.number, client));
        wake(&self.event_loop);
    }

    /// Makes the loop call the client's `turn` method.
    pub fn wake(&self) {
        self.event_loop.inbox.lock().woken.push(self.number);
        wake(&self.event_loop);
    }

    /// Notifies the client of an event that does not come from a socket.
    pub fn notify(&self, token: Token) {
        self.event_loop.inbox.lock().notified.push((self.number, token));
        wake(&self.event_loop);
    }
}

impl Inbox {
    fn is_empty(&self) -> bool {
        self.new.is_empty() && self.woken.is_empty() && self.notified.is_empty()
    }
}

/// A client, and the time at which it must run next.
struct ScheduledClient {
    client: Box<dyn Client>,
    wakes_at: Option<Instant>,
    /// The deadline registered for this client in `timers`. It may be earlier than `wakes_at`. A busy client
    /// postpones `wakes_at` thousands of times before the timer fires, so the timer is not updated each time.
    timer: Option<Instant>,
}

impl ScheduledClient {
    /// Ensures that `timers` has an entry for this client at or before `wakes_at`.
    fn set_timer(&mut self, number: usize, timers: &mut BTreeSet<(Instant, usize)>) {
        let Some(time) = self.wakes_at else { return };
        if self.timer.is_some_and(|timer| timer <= time) {
            return;
        }
        if let Some(later) = self.timer.replace(time) {
            timers.remove(&(later, number));
        }
        timers.insert((time, number));
    }
}

/// The clients of one thread.
#[derive(Default)]
struct Clients {
    all: BTreeMap<usize, ScheduledClient>,
    /// When clients must run next, as (time, client number).
    timers: BTreeSet<(Instant, usize)>,
    /// The clients whose `turn` method is due now. A client may be listed more than once.
    runnable: Vec<usize>,
    /// The common origin from which wake-up times are rounded.
    rounding_origin: Option<Instant>,
}

impl EventLoop {
    /// Creates an event loop without starting its thread.
    fn new(threads: &Arc<Threads>, poll_function: PollFunction) -> io::Result<Arc<EventLoop>> {
        let poll = Poll::new()?;
        Ok(Arc::new(EventLoop {
            threads: Arc::clone(threads),
            inbox: Mutex::default(),
            signalled: AtomicBool::new(false),
            waker: mio::Waker::new(poll.registry(), WAKER)?,
            registry: poll.registry().try_clone()?,
            client_count: AtomicUsize::new(0),
            next_number: AtomicUsize::new(1),
            dismissed: AtomicBool::new(false),
            has_failed: AtomicBool::new(false),
            parked_poll: Mutex::new(Some(poll)),
            poll_function,
        }))
    }

    /// Starts the thread, unless it is already running.
    fn ensure_thread(self: &Arc<Self>) -> io::Result<()> {
        let has_thread = self.parked_poll.lock().is_none();
        if has_thread {
            return Ok(());
        }
        // Two callers may each start a thread at once. That is harmless: the second thread finds the `Poll`
        // taken, and ends.
        let event_loop = Arc::clone(self);
        self.threads.start(std::thread::Builder::new().name("rsl loops".to_owned()), move || {
            let poll = event_loop.parked_poll.lock().take();
            if let Some(poll) = poll {
                event_loop.run(poll);
            }
        })
    }

    /// The main loop of the thread. It ends when no client is left and the thread is not wanted any more.
    fn run(&self, mut poll: Poll) {
        super::become_loop_thread();
        let mut events = Events::with_capacity(MAX_EVENTS);
        let mut clients = Clients::default();
        loop {
            // The thread may sleep soon, so whoever posts from now on must wake it.
            self.signalled.store(false, Ordering::SeqCst);
            if clients.all.is_empty() && self.should_end() {
                // Clear the signal and check the inbox under this lock. Whoever adds to the inbox later then
                // sees that the loop has no thread, and starts a new one.
                let mut parked_poll = self.parked_poll.lock();
                self.signalled.store(false, Ordering::SeqCst);
                if self.inbox.lock().is_empty() {
                    *parked_poll = Some(poll);
                    return;
                }
            }
            let timeout = if self.inbox.lock().is_empty() { clients.timeout() } else { Some(Duration::ZERO) };
            let polled = (self.poll_function)(&mut poll, &mut events, timeout);
            self.signalled.store(true, Ordering::SeqCst);
            match polled {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => {
                    // With no clients left, the next round ends the thread.
                    self.fail_clients(std::mem::take(&mut clients), &error);
                    continue;
                }
            }

            clients.deliver_events(&events);
            events.clear();
            let inbox = std::mem::take(&mut *self.inbox.lock());
            clients.deliver_inbox(inbox);
            wake_together(|| {
                let ended = clients.run();
                self.client_count.fetch_sub(ended, Ordering::Relaxed);
            });
        }
    }

    /// Whether the thread should end, now that it has no client. This uses up a dismissal.
    fn should_end(&self) -> bool {
        let is_dismissed = self.dismissed.swap(false, Ordering::SeqCst);
        is_dismissed || self.threads.is_closed() || self.has_failed.load(Ordering::SeqCst)
    }

    /// Ends all clients after a poll error, including those that wait in the inbox. A client that already has
    /// its place and starts later gets a new thread, which tries the poll again.
    fn fail_clients(&self, clients: Clients, error: &io::Error) {
        self.has_failed.store(true, Ordering::SeqCst);
        let text = format!("the event loop cannot wait for sockets: {error}");
        let inbox = std::mem::take(&mut *self.inbox.lock());
        let running = clients.all.into_values().map(|scheduled| scheduled.client);
        let waiting = inbox.new.into_iter().map(|(_, client)| client);
        for mut client in running.chain(waiting) {
            client.panicked(text.clone());
        }
    }
}

impl Sleeper for EventLoop {
    fn wake_now(self: Arc<Self>) {
        let was_signalled = self.signalled.swap(true, Ordering::SeqCst);
        if was_signalled {
            return;
        }
        if let Err(error) = self.waker.wake().and_then(|()| self.ensure_thread()) {
            tracing::error!(%error, "cannot wake an event loop");
        }
    }
}

impl Clients {
    /// How long the loop may sleep until a client is due.
    fn timeout(&self) -> Option<Duration> {
        if !self.runnable.is_empty() {
            return Some(Duration::ZERO);
        }
        self.timers.first().map(|(time, _)| time.saturating_duration_since(Instant::now()))
    }

    /// Passes socket events to their clients, and makes those clients runnable.
    fn deliver_events(&mut self, events: &Events) {
        for event in events {
            let number = event.token().0 >> CLIENT_BITS;
            if let Some(scheduled) = self.all.get_mut(&number) {
                scheduled.client.ready(event);
                self.runnable.push(number);
            }
        }
    }

    /// Adds the new clients, passes on the notifications, and makes all clients in `inbox` runnable.
    fn deliver_inbox(&mut self, inbox: Inbox) {
        for (number, client) in inbox.new {
            self.all.insert(number, ScheduledClient { client, wakes_at: None, timer: None });
            self.runnable.push(number);
        }
        self.runnable.extend(inbox.woken);
        for (number, token) in inbox.notified {
            if let Some(scheduled) = self.all.get_mut(&number) {
                scheduled.client.notified(token);
                self.runnable.push(number);
            }
        }
    }

    /// Makes the clients runnable whose time has come.
    fn fire_timers(&mut self, now: Instant) {
        while let Some(&(time, number)) = self.timers.first()
            && time <= now
        {
            self.timers.pop_first();
            let Some(scheduled) = self.all.get_mut(&number) else { continue };
            scheduled.timer = None;
            if scheduled.wakes_at.is_some_and(|wakes_at| wakes_at <= now) {
                self.runnable.push(number);
            } else {
                scheduled.set_timer(number, &mut self.timers);
            }
        }
    }

    /// Calls `turn` on every client that is runnable. Returns how many clients have ended.
    fn run(&mut self) -> usize {
        let now = Instant::now();
        let rounding_origin = *self.rounding_origin.get_or_insert(now);
        self.fire_timers(now);

        let mut ended = 0;
        let mut runnable = std::mem::take(&mut self.runnable);
        runnable.sort_unstable();
        runnable.dedup();
        for number in runnable {
            // A client may have been woken after it ended. Skip such a client.
            let Some(scheduled) = self.all.get_mut(&number) else { continue };
            // A client that panics names no next turn, and so it ends.
            let mut turn = Turn::End;
            if let Err(text) = catch_panic("rsl loop", || turn = scheduled.client.turn()) {
                scheduled.client.panicked(text);
            }
            scheduled.wakes_at = None;
            match turn {
                Turn::Within(Some(Duration::ZERO)) | Turn::About(Some(Duration::ZERO)) => {
                    self.runnable.push(number);
                }
                Turn::Within(None) | Turn::About(None) => {}
                Turn::Within(Some(timeout)) => {
                    scheduled.wakes_at = Instant::now().checked_add(timeout);
                    scheduled.set_timer(number, &mut self.timers);
                }
                Turn::About(Some(timeout)) => {
                    let now = Instant::now();
                    scheduled.wakes_at = now.checked_add(round_up(now - rounding_origin, timeout));
                    scheduled.set_timer(number, &mut self.timers);
                }
                Turn::End => {
                    self.all.remove(&number);
                    ended += 1;
                }
            }
        }
        ended
    }
}

/// Rounds a long `timeout` up, as `ROUNDING_STEPS` specifies. `age` is how long the loop has been running.
fn round_up(age: Duration, timeout: Duration) -> Duration {
    let Some((_, step)) = ROUNDING_STEPS.iter().find(|(threshold, _)| timeout >= *threshold) else {
        return timeout;
    };
    let time = (age + timeout).as_micros();
    let delay = time.next_multiple_of(step.as_micros()) - time;
    timeout + Duration::from_micros(u64::try_from(delay).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{self, Receiver, Sender};

    use super::*;

    /// Reports its turns, and does next what it is told.
    struct Told(Sender<&'static str>, Receiver<Turn>);

    impl Client for Told {
        fn ready(&mut self, _: &Event) {}

        fn turn(&mut self) -> Turn {
            self.0.send("turn").unwrap();
            self.1.try_recv().expect("on purpose")
        }

        fn panicked(&mut self, text: String) {
            assert!(text.contains("on purpose"), "{text}");
            self.0.send("panicked").unwrap();
        }
    }

    /// After a poll error, every client of the loop is told, also one that starts late. A new client gets
    /// another loop.
    #[test]
    fn a_loop_whose_poll_fails_is_replaced() {
        static IS_BROKEN: AtomicBool = AtomicBool::new(false);
        let breakable: PollFunction = |poll, events, timeout| {
            poll.poll(events, timeout)?;
            if IS_BROKEN.load(Ordering::SeqCst) { Err(io::Error::other("on purpose")) } else { Ok(()) }
        };
        let loops = EventLoops::new(&Arc::default());
        loops.loops.lock().push(EventLoop::new(&loops.threads, breakable).unwrap());
        let start = |place: &Place| {
            let (says, said) = mpsc::channel();
            let (tell, told) = mpsc::channel();
            tell.send(Turn::Within(None)).unwrap();
            place.start(Box::new(Told(says, told)));
            said
        };
        let next = |said: &Receiver<&'static str>| said.recv_timeout(Duration::from_secs(60));

        let place = loops.place().unwrap();
        let late_place = place.beside();
        let said = start(&place);
        assert_eq!(next(&said), Ok("turn"));
        IS_BROKEN.store(true, Ordering::SeqCst);
        place.wake();
        assert_eq!(next(&said), Ok("panicked"));

        assert_eq!(next(&start(&loops.place().unwrap())), Ok("turn"), "a new client runs");
        assert_eq!(next(&start(&late_place)), Ok("panicked"), "a late client is told");
        assert!(loops.loops.lock().iter().all(|kept| !Arc::ptr_eq(kept, &place.event_loop)));
    }

    /// Turns that are far away fall together, and are never early.
    #[test]
    fn far_turns_are_rounded_up() {
        let ms = Duration::from_millis;
        assert_eq!(round_up(ms(7), ms(99)), ms(99));
        assert_eq!((round_up(ms(7), ms(100)), round_up(ms(13), ms(100))), (ms(113), ms(107)));
        assert_eq!(round_up(ms(20), ms(200)), ms(200));
        assert_eq!((round_up(ms(7), ms(2000)), round_up(ms(93), ms(2000))), (ms(2093), ms(2007)));
    }

    /// A turn that was postponed does not come at its first time, and one that was brought forward does not
    /// wait.
    #[test]
    fn the_last_time_that_a_client_names_counts() {
        let (says, said) = mpsc::channel();
        let (tell, told) = mpsc::channel();
        let ms = Duration::from_millis;
        let mut clients = Clients::default();
        clients
            .all
            .insert(1, ScheduledClient { client: Box::new(Told(says, told)), wakes_at: None, timer: None });
        let mut turn_after = |first: Duration, second: Duration| {
            for timeout in [first, second] {
                tell.send(Turn::Within(Some(timeout))).unwrap();
                clients.runnable.push(1);
                clients.run();
            }
            assert_eq!(said.try_iter().count(), 2);
            tell.send(Turn::Within(None)).unwrap();
            let wakes_at = clients.all[&1].wakes_at.unwrap();
            while said.try_recv().is_err() {
                let timeout = clients.timeout().expect("a timer runs");
                assert!(timeout <= second, "the loop would sleep for {timeout:?}");
                std::thread::sleep(timeout);
                clients.run();
            }
            assert!(Instant::now() >= wakes_at, "never early");
        };
        turn_after(ms(10), ms(50));
        turn_after(ms(20_000), ms(10));
    }

    /// A client gets a turn at the start, when it is woken, and after the time that it names. A panic ends
    /// this client alone.
    #[test]
    fn turns_follow_wake_ups_and_timers() {
        let loops = EventLoops::new(&Arc::default());
        let client = || {
            let (says, said) = mpsc::channel();
            let (tell, told) = mpsc::channel();
            let place = loops.place().unwrap();
            (place.clone(), said, tell, move || place.start(Box::new(Told(says, told))))
        };
        let next = |said: &Receiver<&'static str>| said.recv_timeout(Duration::from_secs(60));
        let (place, said, tell, start) = client();
        let (other_place, other_said, other_tell, start_other) = client();
        tell.send(Turn::Within(Some(Duration::from_millis(20)))).unwrap();
        tell.send(Turn::Within(None)).unwrap();
        other_tell.send(Turn::Within(None)).unwrap();
        start();
        start_other();
        assert_eq!((next(&said), next(&said), next(&other_said)), (Ok("turn"), Ok("turn"), Ok("turn")));
        // It has no instruction, and panics.
        place.wake();
        assert_eq!((next(&said), next(&said)), (Ok("turn"), Ok("panicked")));
        assert!(next(&said).is_err(), "it is dropped");
        other_tell.send(Turn::End).unwrap();
        other_place.wake();
        assert_eq!(next(&other_said), Ok("turn"));
        assert!(next(&other_said).is_err(), "it is dropped");
    }
}
