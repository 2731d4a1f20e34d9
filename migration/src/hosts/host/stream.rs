//! One end of a proxied connection. The proxy terminates TLS on both sides with the set's
//! certificate, so that it can identify the sender.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Buf as _, BytesMut};
use parking_lot::Mutex;
use rsl_core::replica::Tls;
use rsl_core_net::before_read;
use rustls::pki_types::ServerName;
use rustls::{ClientConnection, Connection, ServerConnection};

/// The longest wait for a connection, and for each step of a TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// A peer that accepts no data for this long is considered dead.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum number of bytes per socket read.
const READ_SIZE: usize = 16 << 10;

/// A TCP or TLS stream. Clones share the connection, so that one thread can read while another
/// writes.
#[derive(Debug)]
pub(super) struct Stream {
    socket: TcpStream,
    tls: Option<Arc<Mutex<Connection>>>,
    /// Bytes from the socket that are not decrypted yet.
    encrypted: BytesMut,
}

impl Stream {
    /// Wraps an accepted connection. Reads and writes time out after `io_timeout` without progress.
    pub(super) fn accepted(socket: TcpStream, tls: &Tls, io_timeout: Duration) -> io::Result<Stream> {
        let session = tls.configurations().map(|(_, server)| ServerConnection::new(server));
        Stream::new(socket, session.transpose().map_err(io::Error::other)?.map(Into::into), io_timeout)
    }

    pub(super) fn connect(target: SocketAddr, tls: &Tls, io_timeout: Duration) -> io::Result<Stream> {
        let socket = TcpStream::connect_timeout(&target, CONNECT_TIMEOUT)?;
        let name = ServerName::from(target.ip());
        let session = tls.configurations().map(|(client, _)| ClientConnection::new(client, name));
        Stream::new(socket, session.transpose().map_err(io::Error::other)?.map(Into::into), io_timeout)
    }

    fn new(mut socket: TcpStream, mut tls: Option<Connection>, io_timeout: Duration) -> io::Result<Stream> {
        socket.set_nodelay(true)?;
        if let Some(tls) = &mut tls {
            socket.set_read_timeout(Some(CONNECT_TIMEOUT))?;
            while tls.is_handshaking() || tls.wants_write() {
                tls.complete_io(&mut socket)?;
            }
        }
        socket.set_read_timeout(Some(io_timeout))?;
        // On Windows, a write that has timed out cannot be repeated.
        socket.set_write_timeout(Some(if cfg!(windows) { SEND_TIMEOUT } else { io_timeout }))?;
        let tls = tls.map(|tls| Arc::new(Mutex::new(tls)));
        Ok(Stream { socket, tls, encrypted: BytesMut::new() })
    }

    /// Clones the stream for the writing thread.
    pub(super) fn try_clone(&self) -> io::Result<Stream> {
        Ok(Stream { socket: self.socket.try_clone()?, tls: self.tls.clone(), encrypted: BytesMut::new() })
    }

    /// Shuts the connection down. Like a replica, it sends no close_notify.
    pub(super) fn shutdown(&self, how: Shutdown) {
        // The peer may have closed it already.
        let _ = self.socket.shutdown(how);
    }
}

fn read_from(mut socket: &TcpStream, buffer: &mut [u8]) -> io::Result<usize> {
    before_read(socket, || Ok(()))?;
    socket.read(buffer)
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &self.tls else { return read_from(&self.socket, buffer) };
        loop {
            match tls.lock().reader().read(buffer) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(0),
                result => return result,
            }
            if self.encrypted.is_empty() {
                // Read without holding the lock, so that the other thread can write meanwhile.
                let mut piece = [0; READ_SIZE];
                let count = read_from(&self.socket, &mut piece)?;
                self.encrypted.extend_from_slice(&piece[..count]);
            }
            let mut tls = tls.lock();
            let taken = tls.read_tls(&mut &self.encrypted[..])?;
            self.encrypted.advance(taken);
            tls.process_new_packets().map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
        }
    }
}

impl Write for Stream {
    /// With TLS, all accepted bytes have reached the socket when this returns.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Some(tls) = &self.tls else { return self.socket.write(bytes) };
        let mut tls = tls.lock();
        let count = tls.writer().write(bytes)?;
        let deadline = Instant::now() + SEND_TIMEOUT;
        while tls.wants_write() {
            match tls.write_tls(&mut self.socket) {
                Err(error) if error.kind() == ErrorKind::WouldBlock && Instant::now() < deadline => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    return Err(ErrorKind::BrokenPipe.into());
                }
                result => drop(result?),
            }
        }
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
