//! The server of the learn port: its settings, the source of its answers, start and stop.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, Read as _, Seek as _, SeekFrom};
use std::net::{IpAddr, Shutdown, SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};

use super::acceptor::Acceptor;
use super::answer::CHUNK;
use crate::Waker;
use crate::admin::{Caller, Requester};
use crate::lane::Lanes;
use crate::socket::BindRetry;
use crate::threads::event_loop::{self, Place, Turn};
use crate::threads::{Workers, catch_panic};
use crate::tls::Tls;
use crate::types::{Decree, MemberId};
use crate::wire::{Header, Message, admin};

/// The longest wait for the connection threads when the server stops.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Settings of the learn server.
#[derive(Clone, Debug)]
pub struct LearnSettings {
    /// The replica's own address and learn port; 0.0.0.0 means all addresses [WIRE-2].
    pub address: SocketAddr,
    /// How many times, and at what interval, the server tries to bind its listening socket [WIRE-6].
    pub bind_retry: BindRetry,
    /// The time limit for a complete request [WIRE-41] [HARD-102]. Legacy: m_receiveTimeoutSec.
    pub receive_timeout: Duration,
    /// The timeout for a send without progress [WIRE-41]. Legacy: m_sendTimeoutSec.
    pub send_timeout: Duration,
    /// The number of requests that are answered at the same time, each on a thread. Further requests wait,
    /// and those of members are answered first [HARD-18] [HARD-103].
    pub max_connections: usize,
    /// The base time limit of a transfer. The limit grows by one second for every `min_rate` bytes
    /// sent [HARD-18].
    pub grace: Duration,
    /// The minimum transfer rate, in bytes per second. Every link between replicas is assumed to be faster.
    pub min_rate: u64,
    /// Whether only the user of this process and root may connect [DEC-31].
    pub refuses_other_users: bool,
}

impl LearnSettings {
    /// Creates settings for `address` with the legacy library's defaults, plus limits that the legacy library
    /// lacks.
    #[must_use]
    pub fn new(address: SocketAddr) -> LearnSettings {
        LearnSettings {
            address,
            bind_retry: BindRetry::LEARN,
            receive_timeout: Duration::from_secs(5),
            send_timeout: Duration::from_secs(5),
            max_connections: 32,
            grace: Duration::from_secs(60),
            min_rate: 16 * 1024,
            refuses_other_users: false,
        }
    }
}

/// A part of a file to send. The file is open, so that it stays readable after its removal.
#[derive(Debug)]
pub struct Segment {
    /// The file to send from. Sending advances its seek position.
    pub file: File,
    /// The offset of the first byte.
    pub offset: u64,
    /// The number of bytes to send. The segment ends with the last committed log record, or at the end of the
    /// file [HARD-61].
    pub length: u64,
}

/// Supplies the data with which the learn server answers requests. Several server threads may call it at the
/// same time. An implementation must ignore the member id, configuration number and ballot of a
/// request [WIRE-33].
pub trait LearnSource: Send + Sync + 'static {
    /// Returns the `StatusResponse`, encoded in this replica's protocol version. While the replica
    /// relinquishes leadership, the result is `None` and no answer is sent [WIRE-34].
    fn status(&self, query: &Header, from: SocketAddr) -> Option<Bytes>;

    /// Returns the log segments to send, from `decree` to the end of the last log file that the replica
    /// serves. They start in the oldest served file that contains `decree`. If that file has several entries
    /// for `decree`, they start at the last one. The result is empty if no served file contains
    /// `decree` [WIRE-35].
    fn votes(&self, _decree: Decree) -> Vec<Segment> {
        Vec::new()
    }

    /// Like [`votes`](Self::votes), for a source that opens each file only when the iterator reaches it.
    fn each_of_votes(&self, decree: Decree) -> Box<dyn Iterator<Item = Segment> + '_> {
        Box::new(self.votes(decree).into_iter())
    }

    /// The checkpoint file of `decree`, if that is the current checkpoint [WIRE-37].
    fn checkpoint(&self, _decree: Decree) -> Option<Segment> {
        None
    }

    /// Writes the answer to a FetchVotes or a FetchCheckpoint. By default, that is the unverified bytes of
    /// [`each_of_votes`](Self::each_of_votes) or [`checkpoint`](Self::checkpoint).
    ///
    /// # Errors
    /// When the connection fails, or the answer cannot be completed.
    fn answer_fetch(&self, request: &Message, into: &mut dyn io::Write) -> io::Result<()> {
        let segments: Box<dyn Iterator<Item = Segment>> = match request {
            Message::FetchVotes(header) => self.each_of_votes(header.decree),
            _ => Box::new(self.checkpoint(request.header().decree).into_iter()),
        };
        for Segment { mut file, offset, length } in segments {
            file.seek(SeekFrom::Start(offset))?;
            if io::copy(&mut BufReader::with_capacity(CHUNK, file.take(length)), into)? < length {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(())
    }

    /// Returns whether to serve this FetchVotes or FetchCheckpoint request. By default, all requests are
    /// served.
    fn serves(&self, _request: &Header) -> bool {
        true
    }

    /// Writes the answer to the request of a tool, and any data after the answer. By default nothing is
    /// written.
    ///
    /// # Errors
    /// When the connection fails, or the data after the answer cannot be completed.
    fn administer(
        &self,
        _request: &admin::Request,
        _caller: Caller,
        _into: &mut dyn io::Write,
    ) -> io::Result<()> {
        Ok(())
    }

    /// Like [`administer`](Self::administer), but also receives a description of the sender for logging. The
    /// default implementation calls `administer`.
    ///
    /// # Errors
    /// Like [`administer`](Self::administer).
    fn administer_for(
        &self,
        request: &admin::Request,
        sender: &Requester,
        into: &mut dyn io::Write,
    ) -> io::Result<()> {
        self.administer(request, sender.caller, into)
    }

    /// Returns the members of the configuration with their addresses. Requests from these members are served
    /// first [HARD-103].
    fn members(&self) -> Vec<(MemberId, IpAddr)> {
        Vec::new()
    }

    /// The TLS settings for accepted connections: by default those of the process.
    fn tls(&self) -> Tls {
        Tls::process()
    }

    /// The kind of lane (a faster path, such as RDMA) that the server accepts from learners. By default it
    /// accepts none.
    fn lanes(&self) -> Option<Arc<dyn Lanes>> {
        None
    }

    /// The tracing span for the log lines of the server.
    fn span(&self) -> tracing::Span {
        tracing::Span::none()
    }

    /// Reports that a thread of the server has panicked.
    fn panicked(&self, text: String) {
        tracing::error!("{text}");
    }
}

/// The running server. Dropping it closes the port and all connections.
#[derive(Debug)]
pub struct LearnServer {
    address: SocketAddr,
    shared: Arc<Shared>,
    acceptor: Accepting,
}

/// Whether the server accepts connections on its own thread or on an event loop.
#[derive(Debug)]
enum Accepting {
    Thread(Option<JoinHandle<()>>),
    /// The acceptor runs on a shared event loop. The channel closes when the acceptor has ended.
    EventLoop(Receiver<()>),
}

/// The acceptor on an event loop.
struct HostedAcceptor {
    acceptor: Acceptor,
    /// Dropping this tells the server that the acceptor has ended.
    _alive: Sender<()>,
}

impl event_loop::Client for HostedAcceptor {
    fn ready(&mut self, event: &mio::event::Event) {
        self.acceptor.ready(event);
    }

    fn turn(&mut self) -> Turn {
        self.acceptor.turn()
    }

    fn panicked(&mut self, text: String) {
        self.acceptor.panicked(text);
    }
}

/// The state that the accept thread shares with the threads that answer.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) stopping: AtomicBool,
    pub(super) waker: Waker,
    /// The connections that are being answered, by the number of their [`Slot`].
    pub(super) served: Mutex<BTreeMap<u64, Served>>,
    /// The number of connections that wait for a thread.
    pub(super) waiting: AtomicUsize,
    /// Notified whenever a connection leaves `served`.
    idle: Condvar,
    /// The threads that were started to answer requests and may still be running.
    threads: Mutex<Vec<JoinHandle<()>>>,
}

/// A connection that a thread is answering.
#[derive(Debug)]
pub(super) struct Served {
    pub(super) stream: Arc<TcpStream>,
    pub(super) is_member: bool,
    /// Whether the connection was ended to make room for a member.
    pub(super) is_aborted: bool,
}

impl LearnServer {
    /// Binds the learn port and starts the accept thread. The call blocks while it retries a failed bind, and
    /// setting `stop` ends the retries.
    ///
    /// # Errors
    /// When the listener or the thread cannot be created.
    pub fn start(
        settings: LearnSettings,
        source: Arc<dyn LearnSource>,
        stop: &AtomicBool,
    ) -> io::Result<LearnServer> {
        LearnServer::start_at(settings, source, None, stop)
    }

    /// Like [`start`](Self::start). If `host` supplies an event loop and worker threads, the loop accepts the
    /// connections, and the workers answer the requests.
    pub fn start_at(
        settings: LearnSettings,
        source: Arc<dyn LearnSource>,
        host: Option<(Place, Arc<Workers>)>,
        stop: &AtomicBool,
    ) -> io::Result<LearnServer> {
        let acceptor = Acceptor::listen(settings, Arc::clone(&source), host.as_ref(), stop)?;
        let address = acceptor.address()?;
        let shared = acceptor.shared();
        let acceptor = match host {
            Some((place, workers)) => {
                // An event loop must not wait for a replica, so it cannot answer a query itself when the
                // process can create no further thread.
                workers.keep_a_thread()?;
                let (alive, ended) = mpsc::channel();
                place.start(Box::new(HostedAcceptor { acceptor, _alive: alive }));
                Accepting::EventLoop(ended)
            }
            None => {
                let no_guard = ();
                let thread = spawn("rsl-learn-accept", source, move || acceptor.run(), no_guard)?;
                Accepting::Thread(Some(thread))
            }
        };
        Ok(LearnServer { address, shared, acceptor })
    }

    /// Returns the address of the listener. If the configured port is 0, the result holds the port that the
    /// system has assigned.
    #[must_use]
    pub fn local_address(&self) -> SocketAddr {
        self.address
    }

    /// The number of open connections.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn connections(&self) -> usize {
        self.shared.served.lock().len() + self.shared.waiting.load(Ordering::Acquire)
    }
}

impl Drop for LearnServer {
    fn drop(&mut self) {
        self.shared.stopping.store(true, Ordering::Release);
        self.shared.wake();
        match &mut self.acceptor {
            Accepting::Thread(thread) => {
                if thread.take().is_some_and(|thread| thread.join().is_err()) {
                    tracing::error!("the accept thread of the learn port panicked");
                }
            }
            // Wait for the acceptor to end. That closes the channel, so an error from `recv` is expected.
            Accepting::EventLoop(ended) => drop(ended.recv()),
        }
        let mut served = self.shared.served.lock();
        for connection in served.values() {
            // This ends the reads and writes of the thread that answers. An error means that the connection
            // is already closed.
            drop(connection.stream.shutdown(Shutdown::Both));
        }
        let deadline = Instant::now() + STOP_TIMEOUT;
        while !served.is_empty() {
            if self.shared.idle.wait_until(&mut served, deadline).timed_out() {
                break;
            }
        }
        let have_ended = served.is_empty();
        drop(served);
        if have_ended {
            // Errors from `join` can be ignored, because a thread that panicked has already reported the
            // panic to the `LearnSource`.
            for thread in std::mem::take(&mut *self.shared.threads.lock()) {
                drop(thread.join());
            }
        }
    }
}

impl Shared {
    pub(super) fn new(waker: Waker) -> Shared {
        Shared {
            stopping: AtomicBool::new(false),
            waker,
            served: Mutex::default(),
            waiting: AtomicUsize::new(0),
            idle: Condvar::new(),
            threads: Mutex::default(),
        }
    }

    fn wake(&self) {
        self.waker.wake();
    }
}

/// A guard for a connection that is being served. Dropping the guard frees the connection's slot, even if its
/// thread panics.
pub(super) struct Slot {
    pub(super) shared: Arc<Shared>,
    pub(super) number: u64,
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.shared.served.lock().remove(&self.number);
        self.shared.idle.notify_all();
        self.shared.wake();
    }
}

/// Runs `body` on one of the shared `workers`, or on a new thread if there are none. The thread drops its
/// references to `source` before it drops `guard`.
///
/// If no new thread can be created, the answer to a query runs on the calling thread. Otherwise a replica
/// that still serves would look dead to its monitors. The error is returned all the same.
pub(super) fn run_answer(
    source: Arc<dyn LearnSource>,
    workers: Option<&Arc<Workers>>,
    is_query: bool,
    body: impl FnOnce() + Send + 'static,
    guard: Slot,
) -> io::Result<()> {
    let shared = Arc::clone(&guard.shared);
    let job = with_panic_report("rsl-learn", source, body, guard);
    if let Some(workers) = workers {
        return workers.run(Box::new(job));
    }

    // A failed spawn drops its closure, so the job is handed over only once the thread exists.
    let (handover, handed) = mpsc::sync_channel::<Box<dyn FnOnce() + Send>>(1);
    let run = move || handed.into_iter().for_each(|job| job());
    match std::thread::Builder::new().name("rsl-learn".to_owned()).spawn(run) {
        Ok(thread) => {
            handover.send(Box::new(job)).expect("the thread waits for its job");
            let mut threads = shared.threads.lock();
            for thread in threads.extract_if(.., |thread| thread.is_finished()) {
                drop(thread.join());
            }
            threads.push(thread);
            Ok(())
        }
        Err(error) => {
            if is_query {
                job();
            }
            Err(error)
        }
    }
}

/// Runs `body` on a new thread. The thread drops `source` first and `guard` afterwards. The order matters
/// because any reference to `source` keeps the member directory locked.
pub(crate) fn spawn(
    name: &'static str,
    source: Arc<dyn LearnSource>,
    body: impl FnOnce() + Send + 'static,
    guard: impl Send + 'static,
) -> io::Result<JoinHandle<()>> {
    std::thread::Builder::new().name(name.to_owned()).spawn(with_panic_report(name, source, body, guard))
}

/// Wraps `body` in a closure that catches a panic and reports it to `source`.
fn with_panic_report(
    name: &'static str,
    source: Arc<dyn LearnSource>,
    body: impl FnOnce() + Send + 'static,
    guard: impl Send + 'static,
) -> impl FnOnce() + Send + 'static {
    move || {
        if let Err(text) = source.span().in_scope(|| catch_panic(name, body)) {
            source.panicked(text);
        }
        drop(source);
        drop(guard);
    }
}
