//! Three nodes in three processes, connected by TCP over loopback. Like an rsl replica, each node
//! is one thread that polls its sockets. The first node also polls its client.

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token, Waker};
use tokio::sync::oneshot;

use crate::Library;

/// The number of nodes in a set.
pub const NODES: u64 = 3;
const CLIENT: Token = Token(0);
/// How long to wait for a node's process to connect.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// An input to a node.
pub enum Input {
    Request(Vec<u8>),
    /// A read, with the channel for its result.
    Read(oneshot::Sender<u64>),
    Message(Vec<u8>),
}

/// An input from a client, with the channel of a task that awaits a write.
type Submitted = (Input, Option<oneshot::Sender<u64>>);

/// Submits client requests to the node in the same process.
#[derive(Clone)]
pub struct Submit {
    requests: Sender<Submitted>,
    awake: Arc<AtomicBool>,
    waker: Arc<Waker>,
}

impl Submit {
    /// Submits a request. All requests that arrive before the node next polls share one wake-up.
    pub fn send(&self, request: Vec<u8>) -> Result<(), String> {
        self.submit((Input::Request(request), None))
    }

    /// Submits a request, and returns the number of requests that were applied up to this one.
    pub async fn write(&self, request: Vec<u8>) -> Result<u64, String> {
        let (writer, answer) = oneshot::channel();
        self.submit((Input::Request(request), Some(writer)))?;
        answer.await.map_err(|_| "the leader does not answer a write".into())
    }

    /// Reads the state of the node.
    pub async fn read(&self) -> Result<u64, String> {
        let (reader, value) = oneshot::channel();
        self.submit((Input::Read(reader), None))?;
        value.await.map_err(|_| "the leader does not answer a read".into())
    }

    fn submit(&self, input: Submitted) -> Result<(), String> {
        self.requests.send(input).map_err(|_| "the leader has ended")?;
        self.wake().map_err(|error| error.to_string())
    }

    pub fn wake(&self) -> io::Result<()> {
        if self.awake.swap(true, Ordering::SeqCst) { Ok(()) } else { self.waker.wake() }
    }

    /// Stops the node once no client holds a clone of this. The other nodes stop when it is gone.
    pub fn end(self) -> Result<(), String> {
        let Submit { requests, waker, .. } = self;
        drop(requests);
        waker.wake().map_err(|error| error.to_string())
    }
}

/// The connection to another node. Each message follows its length, as four bytes.
struct Link {
    peer: u64,
    stream: TcpStream,
    input: Vec<u8>,
    output: Vec<u8>,
}

/// The connections of one node.
pub struct Mesh {
    pub id: u64,
    poll: Poll,
    events: Events,
    links: Vec<Link>,
    requests: Receiver<Submitted>,
    awake: Arc<AtomicBool>,
    /// The tasks that await their writes, oldest first.
    writers: VecDeque<oneshot::Sender<u64>>,
    applied: u64,
}

/// The process id of the measuring process, which passes it to its nodes.
pub static RUN: OnceLock<u32> = OnceLock::new();

/// The loopback address of a node with fixed ports. Each run has its own, so that two can share a machine.
pub fn address(id: u64) -> Ipv4Addr {
    let run = *RUN.get_or_init(std::process::id);
    Ipv4Addr::new(127, 128 | (run >> 8) as u8, run as u8, id as u8)
}

/// The other nodes' processes. Dropping this kills those that are still running.
#[derive(Default)]
pub struct Processes(pub Vec<Child>);

impl Processes {
    /// Starts all nodes but the first.
    pub fn others(library: Library, dir: &Path) -> io::Result<Processes> {
        let mut others = Processes::default();
        (2..=NODES).try_for_each(|id| others.start(library, dir, id, &[])).map(|()| others)
    }

    /// Starts node `id` of `library`, with further arguments of a `Node`.
    pub fn start(&mut self, library: Library, dir: &Path, id: u64, more: &[String]) -> io::Result<()> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["node", "--library", &library.to_string(), "--id", &id.to_string(), "--dir"]).arg(dir);
        let delay = crate::delay::delay().unwrap_or_default();
        command.args(["--delay-ms", &delay.as_millis().to_string()]);
        command.args(["--run", &std::process::id().to_string()]).args(more);
        // Waiting for the child closes its standard input.
        self.0.push(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?);
        Ok(())
    }

    /// Waits until all processes have exited on their own.
    pub fn wait(mut self) -> Result<(), String> {
        for child in &mut self.0 {
            let status = child.wait().map_err(|error| error.to_string())?;
            if !status.success() {
                return Err(format!("a node ended with {status}"));
            }
        }
        Ok(())
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        for child in &mut self.0 {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

impl Mesh {
    /// Creates node 1 and starts the other nodes.
    pub fn found(library: Library, dir: &Path) -> io::Result<(Mesh, Submit, Processes)> {
        let mut processes = Processes::default();
        let (mesh, submit) = Mesh::connect(1, &[], |id, ports| {
            processes.start(library, dir, id, &ports.iter().map(u16::to_string).collect::<Vec<_>>())
        })?;
        Ok((mesh, submit, processes))
    }

    /// Creates a later node. It connects to the earlier nodes at `ports`, and waits for the later
    /// ones to connect.
    pub fn join(id: u64, ports: &[u16]) -> io::Result<Mesh> {
        // Only node 1 has a client.
        Mesh::connect(id, ports, |_, _| Ok(())).map(|(mesh, _)| mesh)
    }

    /// Connects to the earlier nodes at the ports `known`, then accepts each later node, which first sends
    /// its own port. `before` runs before each accept, with that node's id and the ports known so far.
    fn connect(
        id: u64,
        known: &[u16],
        mut before: impl FnMut(u64, &[u16]) -> io::Result<()>,
    ) -> io::Result<(Mesh, Submit)> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let own = listener.local_addr()?.port();
        let mut streams = Vec::new();
        for (peer, port) in (1..).zip(known) {
            let port = match crate::delay::delay() {
                Some(delay) => crate::delay::forward(0, *port, delay)?,
                None => *port,
            };
            let mut stream = std::net::TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
            stream.write_all(&own.to_le_bytes())?;
            streams.push((peer, stream));
        }
        let mut ports = [known, &[own]].concat();
        for peer in id + 1..=NODES {
            before(peer, &ports)?;
            let mut stream = accept(&listener)?;
            let mut port = [0; 2];
            stream.read_exact(&mut port)?;
            ports.push(u16::from_le_bytes(port));
            streams.push((peer, stream));
        }
        let poll = Poll::new()?;
        let waker = Arc::new(Waker::new(poll.registry(), CLIENT)?);
        let mut links = Vec::new();
        for (place, (peer, stream)) in streams.into_iter().enumerate() {
            stream.set_nodelay(true)?;
            stream.set_nonblocking(true)?;
            let mut stream = TcpStream::from_std(stream);
            let interest = Interest::READABLE | Interest::WRITABLE;
            poll.registry().register(&mut stream, Token(1 + place), interest)?;
            links.push(Link { peer, stream, input: Vec::new(), output: Vec::new() });
        }
        let (sender, requests) = channel();
        let awake = Arc::new(AtomicBool::new(false));
        let submit = Submit { requests: sender, awake: Arc::clone(&awake), waker };
        let (events, writers) = (Events::with_capacity(16), VecDeque::new());
        Ok((Mesh { id, poll, events, links, requests, awake, writers, applied: 0 }, submit))
    }

    /// Flushes queued messages, then waits up to `patience` for input. Returns false when the node
    /// should stop.
    pub fn wait(&mut self, patience: Duration, heard: &mut Vec<Input>) -> io::Result<bool> {
        self.flush()?;
        match self.poll.poll(&mut self.events, Some(patience)) {
            Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(error),
            _ => {}
        }
        for event in self.events.iter().filter(|event| event.token() != CLIENT && event.is_readable()) {
            if !self.links[event.token().0 - 1].read(heard)? {
                return Ok(false);
            }
        }
        if self.id == 1 {
            self.awake.store(false, Ordering::SeqCst);
            loop {
                match self.requests.try_recv() {
                    Ok((input, writer)) => {
                        heard.push(input);
                        self.writers.extend(writer);
                    }
                    Err(TryRecvError::Empty) => break,
                    Err(TryRecvError::Disconnected) => return Ok(false),
                }
            }
        }
        Ok(true)
    }

    /// Answers the oldest `count` requests. Each awaiting task gets its answer. A client without
    /// tasks gets the count through `acknowledged`.
    pub fn acknowledge(&mut self, count: usize, acknowledged: &Sender<usize>) {
        // The client may have stopped, so a failed send is no error.
        if self.writers.is_empty() {
            let _ = acknowledged.send(count);
            return;
        }
        for writer in self.writers.drain(..count) {
            self.applied += 1;
            let _ = writer.send(self.applied);
        }
    }

    /// Queues a message for node `to`.
    pub fn say(&mut self, to: u64, message: &[u8]) {
        for link in self.links.iter_mut().filter(|link| link.peer == to) {
            link.output.extend_from_slice(&(message.len() as u32).to_le_bytes());
            link.output.extend_from_slice(message);
        }
    }

    /// Writes as much queued output as the sockets accept. The rest waits until they are writable.
    pub fn flush(&mut self) -> io::Result<()> {
        self.links.iter_mut().try_for_each(Link::write)
    }
}

impl Link {
    /// Reads the available messages. Returns false if the peer has closed the connection.
    fn read(&mut self, heard: &mut Vec<Input>) -> io::Result<bool> {
        let open = match self.stream.read_to_end(&mut self.input) {
            Ok(_) => false,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => true,
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => false,
            Err(error) => return Err(error),
        };
        let mut rest = &self.input[..];
        while let Some((length, behind)) = rest.split_first_chunk()
            && let Some((message, behind)) = behind.split_at_checked(u32::from_le_bytes(*length) as usize)
        {
            heard.push(Input::Message(message.to_vec()));
            rest = behind;
        }
        let taken = self.input.len() - rest.len();
        self.input.drain(..taken);
        Ok(open)
    }

    fn write(&mut self) -> io::Result<()> {
        let mut written = 0;
        while written < self.output.len() {
            match self.stream.write(&self.output[written..]) {
                Ok(bytes) => written += bytes,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                // The peer has closed the connection. The next read reports that.
                Err(error)
                    if matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset) =>
                {
                    written = self.output.len();
                }
                Err(error) => return Err(error),
            }
        }
        self.output.drain(..written);
        Ok(())
    }
}

fn accept(listener: &TcpListener) -> io::Result<std::net::TcpStream> {
    listener.set_nonblocking(true)?;
    let deadline = Instant::now() + CONNECT_TIMEOUT;
    loop {
        match listener.accept() {
            Ok((stream, _)) => {
                stream.set_nonblocking(false)?;
                return Ok(stream);
            }
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
            Err(_) if Instant::now() > deadline => {
                return Err(io::Error::new(io::ErrorKind::TimedOut, "a node does not come"));
            }
            Err(_) => std::thread::sleep(Duration::from_millis(1)),
        }
    }
}
