//! Sends the requests of administration tools to a replica's learn port or local socket.

use std::io::{self, Read};
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use crate::learn::{LearnCanceller, LearnTimeouts, open_stream, refuse_tls_alert};
use crate::tls::Tls;
use crate::wire::admin::{Answer, Request};

mod local;
mod pipe_note;
#[cfg(unix)]
mod shared;
#[cfg_attr(unix, path = "admin/unix.rs")]
#[cfg_attr(windows, path = "admin/windows.rs")]
mod system;
#[cfg(test)]
mod tests;

pub use local::LocalServer;

/// How often the receiver of a copy checks whether the copy was cancelled.
const CANCEL_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How a tool connects to a replica.
#[derive(Clone, Copy, Debug)]
pub enum Way<'a> {
    /// Through the replica's learn port.
    Port(SocketAddr, &'a Tls),
    /// Through the replica's local socket. On Windows, the path leads to a file that holds the name of the
    /// replica's pipe.
    Socket(&'a Path),
}

/// Who has sent a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Caller {
    /// A user who has permission to open the local socket.
    Local,
    /// The holder of the set's secret, or of an accepted certificate that has the alternative name
    /// `URI:rsl:admin`.
    Certified,
    /// A client of the learn port that has no administrator certificate.
    Other,
}

/// Whether a replica that accepts these settings sees a [certified](Caller::Certified) caller.
#[must_use]
pub fn is_certified(tls: &Tls) -> bool {
    tls.names_administrator()
}

/// The sender of an admin request, with its permissions and a description for the diagnostic log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Requester {
    /// What the sender may do.
    pub caller: Caller,
    /// Describes the sender by its address and certificate, or by its local user. All connections of one
    /// sender get the same text. Parts of the text are untrusted input from the sender.
    pub name: String,
}

/// Sends a request. Returns the reply, and a reader for any data that follows the reply. No step waits longer
/// than `timeout`.
///
/// # Errors
/// When the replica cannot be reached, or does not answer.
pub fn ask(way: Way<'_>, request: &Request, timeout: Duration) -> io::Result<(Answer, Box<dyn Read>)> {
    match way {
        Way::Port(server, tls) => {
            ask_member(server, tls, request, (timeout, timeout), &LearnCanceller::default())
        }
        Way::Socket(path) => {
            answer_of(local::open(path, &request.encode().map_err(io::Error::other)?, timeout)?)
        }
    }
}

/// Like [`ask`], but sends the request to a learn port, with separate timeouts for sending and receiving.
///
/// # Errors
/// As for [`ask`], and when the request is cancelled.
pub fn ask_member(
    server: SocketAddr,
    tls: &Tls,
    request: &Request,
    (send, receive): (Duration, Duration),
    canceller: &LearnCanceller,
) -> io::Result<(Answer, Box<dyn Read>)> {
    let bytes = request.encode().map_err(io::Error::other)?;
    let timeouts = LearnTimeouts { connect: send, send, receive };
    let mut stream = open_stream(server, bytes, timeouts, canceller, tls, None)?;
    let mut start = Vec::new();
    stream.by_ref().take(2).read_to_end(&mut start)?;
    refuse_tls_alert(&start)?;
    answer_of(io::Cursor::new(start).chain(stream))
}

/// Sends a request for a copy of the replica's data, and returns a reader for the whole reply. Reads have a
/// short timeout and may be retried, so the caller decides how long to wait in total.
///
/// # Errors
/// When the replica cannot be reached.
pub fn open_copy(way: Way<'_>, request: &Request, timeouts: LearnTimeouts) -> io::Result<Box<dyn Read>> {
    let bytes = request.encode().map_err(io::Error::other)?;
    Ok(match way {
        Way::Port(server, tls) => Box::new(
            open_stream(server, bytes, timeouts, &LearnCanceller::default(), tls, None)?
                .polled(CANCEL_POLL_INTERVAL)?,
        ),
        Way::Socket(path) => Box::new(local::open(path, &bytes, CANCEL_POLL_INTERVAL)?),
    })
}

fn answer_of(mut stream: impl Read + 'static) -> io::Result<(Answer, Box<dyn Read>)> {
    Ok((Answer::read(&mut stream)?, Box::new(stream)))
}
