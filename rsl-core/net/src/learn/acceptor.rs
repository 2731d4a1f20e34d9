//! The accept thread of the learn port. It reads the requests itself, so a silent connection costs a file
//! descriptor but no thread. It passes complete requests to threads that answer them, those of members first.
//!
//! The learn port serves catching up, status queries and the operator's tool, with one request per
//! connection. Anyone can connect, so the number of waiting connections and of answering threads is limited,
//! and a part of both is kept for members.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::net::{IpAddr, Shutdown, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use mio::Interest;
use mio::event::Event;
use mio::net::TcpStream;

use super::answer::{Request, answer};
use super::server::{LearnSettings, LearnSource, Served, Shared, Slot, run_answer};
use crate::connection::{Closed, is_hang_up, refuse_client_hello};
use crate::connection_limits::{self, AcceptDecision, CloseReason, ClosedConnections, OpenConnection};
use crate::limits;
use crate::listener::{ACCEPT_BUDGET, Listener};
use crate::poller::Poller;
use crate::socket::{self, Quiet, Service};
use crate::threads::Workers;
use crate::threads::event_loop::{self, Place, Turn};
use crate::tls::Session;
use crate::types::{Instant, LogLimit, MemberId};
use crate::wire::{LaneAddress, Message, PREFIX_SIZE, admin, learn, offered_lane};

/// How long the acceptor waits after it fails to create a thread [HARD-19].
const SPAWN_RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The maximum number of waiting connections, including those of members.
const MAX_WAITING: usize = 1024;

/// A connection whose request is incomplete or waits for a thread.
#[derive(Debug)]
struct Client {
    stream: TcpStream,
    /// The TLS session, or `None` if the connection is unencrypted.
    tls: Option<Session>,
    remote: SocketAddr,
    accepted_at: Instant,
    received: Vec<u8>,
    request: Option<Request>,
    /// The address of the lane (a faster path, such as RDMA) that the client has offered for the reply, if
    /// any.
    lane: Option<LaneAddress>,
    /// Whether the connection belongs to a member, by its address or by the id in its request.
    is_member: bool,
}

impl Client {
    /// Whether a member has sent a complete request. A silent connection gets no preference, even from a
    /// member's address.
    const fn has_member_request(&self) -> bool {
        self.is_member && self.request.is_some()
    }

    /// Reads as much of the request as has arrived.
    fn read(&mut self, members: &[(MemberId, IpAddr)]) -> Result<(), Closed> {
        let mut buffer = [0; learn::MAX_REQUEST as usize];
        while self.request.is_none() {
            let read = match &mut self.tls {
                Some(tls) => tls.read(&mut Quiet(&mut self.stream), &mut buffer),
                None => self.stream.read(&mut buffer),
            };
            match read {
                Ok(0) => return Err(Closed::EndOfStream),
                Ok(count) => {
                    if self.received.is_empty() && self.tls.is_none() {
                        refuse_client_hello(&buffer[..count]).map_err(Closed::Tls)?;
                    }
                    self.received.extend_from_slice(&buffer[..count]);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) if self.tls.is_some() && !is_hang_up(&error) => return Err(Closed::Tls(error)),
                Err(error) => return Err(Closed::Socket(error)),
            }
            self.decode_request(members)?;
        }
        Ok(())
    }

    /// Sets `request` if the received bytes hold a complete one.
    fn decode_request(&mut self, members: &[(MemberId, IpAddr)]) -> Result<(), Closed> {
        // The first bytes tell a tool's request from a replica's message.
        let Some(prefix) = self.received.first_chunk::<PREFIX_SIZE>() else { return Ok(()) };
        if admin::MAGIC.starts_with(prefix) {
            let Some(head) = self.received.first_chunk() else { return Ok(()) };
            let size = admin::size(head, admin::MAX_REQUEST)?;
            if let Some(request) = self.received.get(..size) {
                let request = admin::Request::decode(&Bytes::copy_from_slice(request))?;
                self.request = Some(Request::Tool(request));
            }
            return Ok(());
        }

        let length = learn::message_length(*prefix, learn::MAX_REQUEST)?;
        if let Some(request) = self.received.get(..length) {
            let message = Message::decode(&Bytes::copy_from_slice(request))?;
            self.is_member |= members.iter().any(|(id, _)| *id == message.header().member);
            self.lane = offered_lane(&message, request);
            self.request = Some(Request::Member(message));
        }
        Ok(())
    }
}

/// Accepts connections on the learn port, and reads their requests.
pub(super) struct Acceptor {
    settings: LearnSettings,
    source: Arc<dyn LearnSource>,
    shared: Arc<Shared>,
    poller: Poller,
    /// The shared threads that answer requests, if the acceptor runs on an event loop. Otherwise each answer
    /// gets its own thread.
    workers: Option<Arc<Workers>>,
    listener: Listener,
    /// The connections that have sent something since they were last read.
    ready: Vec<usize>,
    started: std::time::Instant,
    clients: BTreeMap<usize, Client>,
    /// The end of the pause after a thread could not be created. Queries do not wait for it.
    next_spawn_at: Instant,
    /// Whether the last turn lay within that pause. A query may have made the turn outlast it.
    is_pausing: bool,
    closed_connections: ClosedConnections,
    thread_errors: LogLimit,
    tls_errors: LogLimit<IpAddr>,
}

impl Acceptor {
    /// Opens the learn port. If `host` supplies a shared event loop, that loop polls the sockets. Otherwise
    /// [`run`](Self::run) polls them.
    pub(super) fn listen(
        settings: LearnSettings,
        source: Arc<dyn LearnSource>,
        host: Option<&(Place, Arc<Workers>)>,
        stop: &AtomicBool,
    ) -> io::Result<Acceptor> {
        let poller = Poller::new(host.map(|(place, _)| place))?;
        let socket = socket::listen(settings.address, Service::Learn, settings.bind_retry, stop)?;
        let listener = Listener::new(socket, settings.refuses_other_users);
        Ok(Acceptor {
            settings,
            source,
            shared: Arc::new(Shared::new(poller.waker())),
            listener,
            poller,
            workers: host.map(|(_, workers)| Arc::clone(workers)),
            ready: Vec::new(),
            started: std::time::Instant::now(),
            clients: BTreeMap::new(),
            next_spawn_at: Instant::default(),
            is_pausing: false,
            closed_connections: ClosedConnections::new("learn"),
            thread_errors: LogLimit::default(),
            tls_errors: LogLimit::default(),
        })
    }

    pub(super) fn address(&self) -> io::Result<SocketAddr> {
        self.listener.address()
    }

    pub(super) fn shared(&self) -> Arc<Shared> {
        Arc::clone(&self.shared)
    }

    fn now(&self) -> Instant {
        Instant(0) + self.started.elapsed()
    }

    /// Runs the loop of the thread that accepts connections.
    pub(super) fn run(mut self) {
        while !self.shared.stopping.load(Ordering::Acquire) {
            let now = self.now();
            match self.poller.wait(self.deadline().map(|at| at.since(now))) {
                Ok(Some(events)) => {
                    for event in events.iter() {
                        self.note_event(event);
                    }
                    self.poller.return_buffer(events);
                    self.run_turn();
                }
                Ok(None) => {}
                Err(error) => return tracing::error!(%error, "the learn port is closed: polling failed"),
            }
        }
    }

    fn note_event(&mut self, event: &Event) {
        if event.token() == self.poller.listener_token() {
            self.listener.ready();
        } else {
            self.ready.push(event.token().0);
        }
    }

    /// Reads the requests that have arrived, accepts connections, and starts answers.
    fn run_turn(&mut self) {
        let now = self.now();
        let members = self.source.members();
        for token in std::mem::take(&mut self.ready) {
            self.read(now, token, &members);
        }
        self.accept(now, &members);
        self.close_silent(now);
        self.start_answers(now);
        self.is_pausing = now < self.next_spawn_at;
        self.shared.waiting.store(self.clients.len(), Ordering::Release);
    }

    /// When the acceptor must run next, even if no event arrives.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let incomplete = self.clients.values().filter(|client| client.request.is_none());
        let request_deadline =
            incomplete.map(|client| client.accepted_at + self.settings.receive_timeout).min();
        // Waiting clients normally need no timer, because each answering thread wakes the acceptor when it
        // ends. If creating a thread has failed, the acceptor must retry at `next_spawn_at`.
        let has_waiting = self.clients.values().any(|client| client.request.is_some());
        let retry = if has_waiting && self.is_pausing { Some(self.next_spawn_at) } else { None };
        [request_deadline, retry, self.listener.deadline(), self.closed_connections.deadline()]
            .into_iter()
            .flatten()
            .min()
    }

    fn accept(&mut self, now: Instant, members: &[(MemberId, IpAddr)]) {
        for _ in 0..ACCEPT_BUDGET {
            match self.listener.accept(now, &self.poller) {
                Ok(Some((stream, remote))) => self.admit(now, stream, remote, members),
                Ok(None) => return,
                Err(error) => return self.accept_failed(now, error),
            }
        }
    }

    /// Pauses accepting. Closes a connection of a non-member to free a file descriptor [HARD-19] [HARD-103].
    pub(super) fn accept_failed(&mut self, now: Instant, error: io::Error) {
        self.listener.pause(now, "learn connections", error);
        if let Some(token) = connection_limits::least_useful(&self.open_connections()) {
            self.close_client(now, token, CloseReason::Surplus);
        }
    }

    /// Adds a connection if its request comes from a member, or if the limits for non-members allow it.
    fn admit(&mut self, now: Instant, stream: TcpStream, remote: SocketAddr, members: &[(MemberId, IpAddr)]) {
        let are_descriptors_scarce = limits::is_scarce(&stream);
        let is_peer = |ip: IpAddr| members.iter().any(|(_, address)| *address == ip);
        let is_member = is_peer(remote.ip());
        let tls = match Session::server(&self.source.tls()) {
            Ok(tls) => tls,
            Err(error) => return self.log_closed(now, remote, &Closed::Tls(error)),
        };
        let mut client = Client {
            stream,
            tls,
            remote,
            accepted_at: now,
            received: Vec::new(),
            request: None,
            lane: None,
            is_member,
        };
        // Read before the limits are applied, because the request may show that the client is a member.
        if let Err(error) = client.read(members) {
            return self.log_closed(now, remote, &error);
        }

        let is_full = self.clients.len() >= MAX_WAITING;
        let is_exempt_from_limits = client.has_member_request() && !is_full;
        if !is_exempt_from_limits {
            match connection_limits::decide_on_accept(
                remote.ip(),
                &self.open_connections(),
                is_peer,
                is_full,
                are_descriptors_scarce,
            ) {
                AcceptDecision::Accept => {}
                AcceptDecision::Replace(token) => self.close_client(now, token, CloseReason::Surplus),
                AcceptDecision::Refuse => {
                    return self.closed_connections.count(now, remote.ip(), CloseReason::Surplus);
                }
            }
        }
        let token = self.poller.new_token();
        match self.poller.registry().register(&mut client.stream, token, Interest::READABLE) {
            Ok(()) => drop(self.clients.insert(token.0, client)),
            Err(error) => tracing::debug!(%remote, %error, "learn connection not served"),
        }
    }

    fn open_connections(&self) -> Vec<OpenConnection> {
        let describe = |(&token, client): (&usize, &Client)| OpenConnection {
            token,
            from: client.remote.ip(),
            is_member: client.has_member_request(),
            has_sent_packet: client.request.is_some(),
            last_active: client.accepted_at,
        };
        self.clients.iter().map(describe).collect()
    }

    fn read(&mut self, now: Instant, token: usize, members: &[(MemberId, IpAddr)]) {
        let Some(client) = self.clients.get_mut(&token) else { return };
        if let Err(error) = client.read(members) {
            let remote = client.remote;
            self.clients.remove(&token);
            self.log_closed(now, remote, &error);
        }
    }

    /// Logs a connection whose request could not be read. A failed TLS handshake is logged at error
    /// level [TLS-31].
    fn log_closed(&mut self, now: Instant, remote: SocketAddr, reason: &Closed) {
        if matches!(reason, Closed::Tls(_))
            && let Some(left_out) = self.tls_errors.allows(now, remote.ip())
        {
            tracing::error!(%remote, %reason, left_out, "no TLS connection to the learn port");
        } else {
            tracing::debug!(%remote, %reason, "learn connection closed");
        }
    }

    fn close_client(&mut self, now: Instant, token: usize, why: CloseReason) {
        if let Some(client) = self.clients.remove(&token) {
            self.closed_connections.count(now, client.remote.ip(), why);
        }
    }

    /// Closes connections whose request is not complete in time, however many bytes of it have
    /// arrived [HARD-102].
    fn close_silent(&mut self, now: Instant) {
        let timeout = self.settings.receive_timeout;
        let is_late = |client: &Client| client.request.is_none() && client.accepted_at + timeout <= now;
        let late = self.clients.iter().filter(|(_, client)| is_late(client));
        for token in late.map(|(&token, _)| token).collect::<Vec<usize>>() {
            self.close_client(now, token, CloseReason::Silent);
        }
        self.closed_connections.report(now);
    }

    /// Starts a thread for each fully received request, serving members first. A quarter of the threads is
    /// reserved for members. If a member still finds no free thread, a transfer to a non-member is
    /// aborted [HARD-18] [HARD-103].
    fn start_answers(&mut self, now: Instant) {
        loop {
            let may_start = |request: &Request| now >= self.next_spawn_at || request.is_query();
            let waiting =
                self.clients.iter().filter(|(_, client)| client.request.as_ref().is_some_and(may_start));
            // Members come first, and then the oldest connection.
            let next = waiting.min_by_key(|(token, client)| (!client.is_member, client.accepted_at, **token));
            let Some((&token, next)) = next else { return };
            if !self.make_room_for(next) {
                return;
            }
            let Some(client) = self.clients.remove(&token) else { return };
            let remote = client.remote;
            if let Err(error) = self.start_answer(token as u64, client) {
                // A query during a pause must not prolong it, or frequent queries would hold back the rest.
                if now >= self.next_spawn_at {
                    self.next_spawn_at = now + SPAWN_RETRY_PAUSE;
                }
                if let Some(left_out) = self.thread_errors.allows(now, ()) {
                    let error = limits::explain_thread(error);
                    tracing::warn!(%remote, %error, left_out, "learn connection not served, unless it is a query");
                }
            }
        }
    }

    /// Returns whether another thread may answer `client` now. If a member has to wait, this aborts a
    /// transfer to a non-member, whose thread wakes the acceptor when it ends.
    fn make_room_for(&self, client: &Client) -> bool {
        let max_threads = self.settings.max_connections;
        let mut served = self.shared.served.lock();
        if served.len() < max_threads {
            let non_members = served.values().filter(|served| !served.is_member).count();
            let reserved_for_members = max_threads / 4;
            return client.is_member || non_members < max_threads - reserved_for_members;
        }

        // Abort one transfer at a time.
        let is_aborting = served.values().any(|served| served.is_aborted);
        let may_abort = client.is_member && !is_aborting;
        if may_abort && let Some(victim) = served.values_mut().find(|served| !served.is_member) {
            victim.is_aborted = true;
            drop(victim.stream.shutdown(Shutdown::Both));
        }
        false
    }

    /// Starts the thread that answers a request.
    fn start_answer(&self, number: u64, client: Client) -> io::Result<()> {
        let Client { mut stream, mut tls, remote, request, lane, is_member, .. } = client;
        let Some(request) = request else { return Ok(()) };
        self.poller.registry().deregister(&mut stream)?;
        let stream = Arc::new(std::net::TcpStream::from(stream));
        let slot = Slot { shared: Arc::clone(&self.shared), number };
        let served = Served { stream: Arc::clone(&stream), is_member, is_aborted: false };
        self.shared.served.lock().insert(number, served);
        let settings = self.settings.clone();
        let source = Arc::clone(&self.source);
        let is_query = request.is_query();
        let work = move || {
            // Only members get a lane.
            let lane = if is_member { lane } else { None };
            if let Err(error) = answer(&stream, tls.as_mut(), remote, &request, lane, &settings, &*source) {
                tracing::debug!(%remote, %error, "learn request failed");
            }
        };
        run_answer(Arc::clone(&self.source), self.workers.as_ref(), is_query, work, slot)
    }
}

impl event_loop::Client for Acceptor {
    fn ready(&mut self, event: &Event) {
        self.note_event(event);
    }

    fn turn(&mut self) -> Turn {
        if self.shared.stopping.load(Ordering::Acquire) {
            return Turn::End;
        }
        self.source.span().in_scope(|| self.run_turn());
        let now = self.now();
        Turn::Within(self.deadline().map(|at| at.since(now)))
    }

    fn panicked(&mut self, text: String) {
        self.source.panicked(text);
    }
}
