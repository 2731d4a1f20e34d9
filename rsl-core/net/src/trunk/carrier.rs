//! Reads and writes the socket of a trunk, on an event loop.

use std::io::{self, Read as _, Write as _};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use mio::event::Event;
use mio::net::TcpStream;
use mio::{Interest, Token};

use super::Trunks;
use super::frame::MAX_PAYLOAD;
use super::table::TrunkId;
use crate::socket::{self, Quiet};
use crate::threads::event_loop::{Client, Place, Turn};

/// The size of the buffer for reading. It holds several frames of any length.
const READ_BUFFER: usize = 4 * MAX_PAYLOAD;
/// The number of reads before the other clients of the event loop get their turn.
const MAX_READS_PER_TURN: usize = 16;
/// The largest buffer capacity that is kept after a write.
const MAX_IDLE_CAPACITY: usize = 1024 * 1024;

/// Moves frames between a trunk's socket and the buffers in the shared `Table`.
pub(super) struct Carrier {
    trunks: Arc<Trunks>,
    id: TrunkId,
    _not_inherited: crate::descriptors::NotInherited,
    socket: TcpStream,
    remote: SocketAddr,
    readable: bool,
    writable: bool,
    /// The read buffer. Its first `filled` bytes are received but not yet processed.
    input: Vec<u8>,
    filled: usize,
    /// The bytes to send. The first `written` of them are already sent.
    output: Vec<u8>,
    written: usize,
}

impl Carrier {
    /// Creates the `Carrier` that reads and writes a trunk's socket. `received` holds the bytes that were
    /// already read from the socket.
    pub(super) fn new(
        trunks: Arc<Trunks>,
        id: TrunkId,
        socket: TcpStream,
        remote: SocketAddr,
        received: &[u8],
    ) -> Carrier {
        let mut input = received.to_vec();
        input.resize(received.len() + READ_BUFFER, 0);
        let filled = received.len();
        let output = Vec::new();
        // Assume at first that the socket is readable and writable, because the event loop drops any event
        // that arrives before this `Carrier` is registered.
        let readable = true;
        let writable = true;
        let _not_inherited = crate::descriptors::NotInherited::new(&socket);
        Carrier {
            trunks,
            id,
            _not_inherited,
            socket,
            remote,
            readable,
            writable,
            input,
            filled,
            output,
            written: 0,
        }
    }

    /// Runs this carrier on the event loop `place`, until the trunk fails or has no lanes left.
    pub(super) fn start(mut self, place: Place) {
        socket::set_stall_timeout(&self.socket, socket::STALL);
        let registry = place.registry();
        let token = Token(place.first_token());
        if let Err(error) =
            registry.register(&mut self.socket, token, Interest::READABLE | Interest::WRITABLE)
        {
            self.fail(&error);
        }
        // Start even after a failure. The first turn then finds the trunk removed, and frees the place.
        place.start(Box::new(self));
    }

    fn fail(&self, error: &dyn std::fmt::Display) {
        let lanes = self.trunks.table.lock().remove_trunk(self.id);
        if lanes > 0 {
            tracing::info!(remote = %self.remote, lanes, %error, "a trunk has ended: its packets take their own connections");
        }
    }

    fn read(&mut self) -> io::Result<()> {
        for _ in 0..MAX_READS_PER_TURN {
            if !self.readable {
                break;
            }
            match self.socket.read(&mut self.input[self.filled..]) {
                Ok(0) => return Err(io::Error::other("the peer closed the connection")),
                Ok(count) => self.filled += count,
                Err(error) if must_wait(&error) => self.readable = false,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
            let used = self.trunks.table.lock().receive(self.id, &self.input[..self.filled])?;
            self.input.copy_within(used..self.filled, 0);
            self.filled -= used;
        }
        Ok(())
    }

    /// Writes the rest of `output` to the socket. If that completes, takes the trunk's next pending bytes and
    /// starts writing them.
    fn write(&mut self) -> io::Result<()> {
        if self.complete_write()? {
            self.trunks.table.lock().take_output(self.id, &mut self.output);
            self.complete_write()?;
        }
        Ok(())
    }

    /// Writes the rest of `output` to the socket. Returns whether all of it has been written.
    fn complete_write(&mut self) -> io::Result<bool> {
        while self.written < self.output.len() {
            if !self.writable {
                return Ok(false);
            }
            match Quiet(&mut self.socket).write(&self.output[self.written..]) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(count) => self.written += count,
                Err(error) if must_wait(&error) => self.writable = false,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        self.written = 0;
        self.output.clear();
        self.output.shrink_to(MAX_IDLE_CAPACITY);
        Ok(true)
    }
}

/// Whether the error only means that the socket is not ready yet. Some systems return `NotConnected` while a
/// socket is connecting.
fn must_wait(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::NotConnected)
}

impl Client for Carrier {
    fn ready(&mut self, event: &Event) {
        self.readable |= event.is_readable() || event.is_read_closed() || event.is_error();
        self.writable |= event.is_writable() || event.is_write_closed() || event.is_error();
    }

    fn turn(&mut self) -> Turn {
        if let Err(error) = self.write().and_then(|()| self.read()) {
            self.fail(&error);
            return Turn::End;
        }
        if self.trunks.table.lock().remove_if_unused(self.id) {
            return Turn::End;
        }
        // The socket is still readable if the reads of this turn were used up. No event will say so again.
        if self.readable { Turn::Within(Some(Duration::ZERO)) } else { Turn::Within(None) }
    }

    fn panicked(&mut self, text: String) {
        self.fail(&text);
    }
}
