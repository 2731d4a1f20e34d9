//! One TLS connection over a socket, blocking or not.

use std::cell::OnceCell;
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::SocketAddr;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConnection, Connection, ServerConnection};

use super::Tls;
use super::policy::PeerRole;
use super::switch::Mode;
use super::x509::{display_name, named_members, names_administrator, parse};
use crate::tls_peers::NOT_ACCEPTED;
use crate::types::MemberId;

/// The maximum number of encrypted bytes that wait for the socket.
const MAX_UNSENT: usize = 256 * 1024;

/// The TLS layer of one connection. The caller owns the socket.
#[derive(Debug)]
pub(crate) struct Session {
    connection: Box<Connection>,
    /// The members that the peer's certificate names, cached on first use.
    named: OnceCell<Vec<MemberId>>,
    tls: Tls,
    /// The latest settings under which the peer may stay connected.
    checked_mode: Arc<Mode>,
    /// The certificate that this end has presented, if it is that of a secret.
    own_secret: Option<CertificateDer<'static>>,
}

impl Session {
    /// Creates the TLS session for a connection to `server`. Returns `None` if TLS is off.
    pub(crate) fn client(tls: &Tls, server: SocketAddr) -> io::Result<Option<Session>> {
        tls.watch();
        let mode = tls.mode();
        let Mode::Tls { client, .. } = &*mode else { return plain_or_refused(&mode) };
        // Use the IP address as the server name, so that no host name is sent in the handshake. The name is
        // not checked against the server's certificate [TLS-14].
        let name = ServerName::from(server.ip());
        let session = ClientConnection::new(Arc::clone(client), name).map_err(io::Error::other)?;
        Ok(Some(Session::new(session.into(), tls, mode)))
    }

    /// Creates the TLS session for an accepted connection. Returns `None` if TLS is off.
    pub(crate) fn server(tls: &Tls) -> io::Result<Option<Session>> {
        tls.watch();
        let mode = tls.mode();
        let Mode::Tls { server, .. } = &*mode else { return plain_or_refused(&mode) };
        let session = ServerConnection::new(Arc::clone(server)).map_err(io::Error::other)?;
        Ok(Some(Session::new(session.into(), tls, mode)))
    }

    fn new(mut connection: Connection, tls: &Tls, checked_mode: Arc<Mode>) -> Session {
        connection.set_buffer_limit(Some(MAX_UNSENT));
        let own_secret = checked_mode.secrets().and_then(|secrets| secrets.first().cloned());
        let (connection, named) = (Box::new(connection), OnceCell::new());
        Session { connection, named, tls: tls.clone(), checked_mode, own_secret }
    }

    /// How many of the two ends have presented a secret that is not the first one here now.
    pub(crate) fn outgoing_secrets(&self) -> usize {
        let mode = self.tls.mode();
        let Some(first) = mode.secrets().and_then(|secrets| secrets.first()) else { return 0 };
        let of_peer = self.connection.peer_certificates().and_then(<[_]>::first);
        self.own_secret.iter().chain(of_peer).filter(|presented| *presented != first).count()
    }

    /// Returns whether the peer's certificate lists `member` among its alternative names.
    pub(crate) fn names(&self, member: MemberId) -> bool {
        let named = || {
            let certificate = self.connection.peer_certificates().and_then(<[_]>::first);
            certificate.and_then(parse).map(|parsed| named_members(&parsed)).unwrap_or_default()
        };
        self.is_ready() && self.named.get_or_init(named).contains(&member)
    }

    /// Whether the certificate of the peer has the alternative name `URI:rsl:admin`.
    pub(crate) fn names_administrator(&self) -> bool {
        let certificate = self.connection.peer_certificates().and_then(<[_]>::first);
        self.is_ready() && certificate.and_then(parse).is_some_and(|parsed| names_administrator(&parsed))
    }

    /// The thumbprint and the subject of the peer's certificate, for the log.
    pub(crate) fn peer_certificate(&self) -> Option<String> {
        let certificate = self.connection.peer_certificates()?.first()?;
        if self.tls.has_secret() {
            return Some("the secret".to_owned());
        }
        let subject = parse(certificate).and_then(|parsed| display_name(&parsed)).unwrap_or_default();
        Some(format!("certificate {} of {subject:?}", super::Thumbprint::sha1(certificate)))
    }

    /// Fails if the settings have changed, and the connection must end for that [TLS-24] [TLS-40]. Reads and
    /// writes call this, so it also ends a transfer, and a handshake that began under the earlier settings.
    pub(crate) fn check_peer(&mut self) -> io::Result<()> {
        if !self.is_ready() || self.tls.has_mode(&self.checked_mode) {
            return Ok(());
        }
        let mode = self.tls.mode();
        if let Some(reason) = self.reason_to_end(&mode) {
            return Err(io::Error::new(ErrorKind::InvalidData, reason));
        }
        self.checked_mode = mode;
        Ok(())
    }

    /// Why the connection must end under the settings in `mode`, if it must. A handshake is judged at its
    /// end.
    pub(crate) fn reason_to_end(&self, mode: &Mode) -> Option<String> {
        let refusal = || self.tls.ends_refused().then(|| NOT_ACCEPTED.to_owned());
        let Mode::Tls { peers, .. } = mode else { return refusal() };
        let peers = peers.as_ref().filter(|_| self.is_ready())?;
        let (certificate, sent) = self.connection.peer_certificates()?.split_first()?;
        let role = match *self.connection {
            Connection::Client(_) => PeerRole::Server,
            Connection::Server(_) => PeerRole::Client,
        };
        let now = UnixTime::now();
        peers
            .withdrawal(certificate, sent, role, now)
            .or_else(|| refusal().filter(|_| peers.judge(certificate, sent, role, now).is_err()))
    }

    /// Whether both ends have shown their certificates and were accepted.
    pub(crate) fn is_ready(&self) -> bool {
        !self.connection.is_handshaking()
    }

    /// Whether encrypted bytes wait for the socket.
    pub(crate) fn has_unsent(&self) -> bool {
        self.connection.wants_write()
    }

    /// Continues the handshake as far as the socket allows. Returns whether it is complete.
    pub(crate) fn handshake(&mut self, socket: &mut (impl Read + Write)) -> io::Result<bool> {
        loop {
            self.flush_if_possible(socket)?;
            if self.is_ready() {
                return Ok(true);
            }
            match self.receive(socket) {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(false),
                Err(error) => return Err(error),
            }
        }
    }

    /// Reads decrypted bytes. Returns 0 when the peer has closed the stream, with or without a
    /// close_notify [TLS-27].
    pub(crate) fn read(&mut self, socket: &mut (impl Read + Write), buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            self.check_peer()?;
            match self.connection.reader().read(buffer) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.receive(socket)?,
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(0),
                result => return result,
            }
        }
    }

    /// Reads from the socket once and decrypts.
    fn receive(&mut self, socket: &mut (impl Read + Write)) -> io::Result<()> {
        let count = loop {
            match self.connection.read_tls(socket) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                // A peer without TLS closes the connection with the handshake unread.
                Err(error) if error.kind() == ErrorKind::ConnectionReset && !self.is_ready() => break 0,
                result => break result?,
            }
        };
        if count == 0 && !self.is_ready() {
            let hint = if self.tls.has_secret() { ": the peer may have no secret_file" } else { "" };
            let reason = format!("closed during the TLS handshake{hint}");
            return Err(io::Error::new(ErrorKind::UnexpectedEof, reason));
        }
        if let Err(error) = self.connection.process_new_packets() {
            // Send the peer the TLS alert with the reason, if the socket accepts the bytes.
            let _ = self.flush(socket);
            return Err(io::Error::new(ErrorKind::InvalidData, describe(&error, self.tls.has_secret())));
        }
        self.flush_if_possible(socket)
    }

    /// Encrypts bytes into the send buffer. Returns the number of bytes consumed, which is 0 while the buffer
    /// is full. Each call starts a new TLS record.
    pub(crate) fn write(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.check_peer()?;
        self.connection.writer().write_vectored(slices)
    }

    /// Writes all encrypted bytes.
    pub(crate) fn flush(&mut self, socket: &mut impl Write) -> io::Result<()> {
        while self.connection.wants_write() {
            match self.connection.write_tls(socket) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn flush_if_possible(&mut self, socket: &mut impl Write) -> io::Result<()> {
        match self.flush(socket) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(()),
            result => result,
        }
    }
}

/// Allows an unencrypted connection if `mode` is `Plain`, and fails otherwise. The mode is passed in instead
/// of being read again, because it may have changed from `Refused` to `Tls` since the caller read it.
fn plain_or_refused(mode: &Mode) -> io::Result<Option<Session>> {
    if !matches!(mode, Mode::Plain) {
        let reason =
            "TLS was asked for and cannot be had: no connection is made until the settings are corrected";
        return Err(io::Error::new(ErrorKind::PermissionDenied, reason));
    }
    Ok(None)
}

/// The text of an error without the prefix that rustls adds.
fn describe(error: &rustls::Error, has_secret: bool) -> String {
    match error {
        rustls::Error::General(text) => text.clone(),
        rustls::Error::InvalidMessage(_) if has_secret => {
            "the peer does not speak TLS: it has no secret_file, but one is set here".to_owned()
        }
        rustls::Error::AlertReceived(alert) if has_secret => format!(
            "the peer refused the secret: the first line of the secret_file here is not in the peer's ({alert:?})"
        ),
        rustls::Error::InvalidMessage(_) => "the peer does not speak TLS".to_owned(),
        rustls::Error::AlertReceived(alert) => format!("the peer refused the TLS handshake: {alert:?}"),
        error => format!("TLS: {error}"),
    }
}
