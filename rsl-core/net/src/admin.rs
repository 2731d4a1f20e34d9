//! Carries the requests of operators' tools: to the learn port of a replica, or to its local socket.

use std::io::{self, Read};
use std::net::SocketAddrV4;
use std::path::Path;
use std::time::Duration;

use bytes::BytesMut;

use crate::learn::{LearnCanceller, LearnTimeouts, open_stream};
use crate::tls::Tls;
use crate::wire::admin::{Answer, HEAD, MAX_ANSWER, Request, size};

#[cfg(unix)]
mod local;
#[cfg(not(unix))]
#[path = "admin/no_local.rs"]
mod local;

pub use local::LocalServer;

/// The way to a replica.
#[derive(Clone, Copy, Debug)]
pub enum Way<'a> {
    /// Its learn port.
    Port(SocketAddrV4, &'a Tls),
    /// Its local socket.
    Socket(&'a Path),
}

/// Who has sent a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Caller {
    /// Somebody whom the file system lets open the local socket.
    Local,
    /// The holder of an accepted certificate that is named for administration.
    Certified,
    /// Any other client of the learn port.
    Other,
}

/// Sends a request. Returns the answer, and the stream with what follows it. No step waits longer than `timeout`.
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

/// Like [`ask`], at a learn port, with one timeout for sending and one for receiving.
///
/// # Errors
/// Like [`ask`], and when it is cancelled.
pub fn ask_member(
    server: SocketAddrV4,
    tls: &Tls,
    request: &Request,
    (send, receive): (Duration, Duration),
    canceller: &LearnCanceller,
) -> io::Result<(Answer, Box<dyn Read>)> {
    let (bytes, timeouts) =
        (request.encode().map_err(io::Error::other)?, LearnTimeouts { connect: send, send, receive });
    answer_of(open_stream(server, bytes, timeouts, canceller, tls, None)?.answering(request))
}

fn answer_of(mut stream: impl Read + 'static) -> io::Result<(Answer, Box<dyn Read>)> {
    let answer = Answer::decode(&read_frame(&mut stream, MAX_ANSWER)?).map_err(io::Error::other)?;
    Ok((answer, Box::new(stream)))
}

fn read_frame(stream: &mut dyn Read, limit: u32) -> io::Result<bytes::Bytes> {
    let mut head = [0; HEAD];
    stream.read_exact(&mut head)?;
    let mut bytes = BytesMut::from(&head[..]);
    bytes.resize(size(&head, limit).map_err(io::Error::other)?, 0);
    stream.read_exact(&mut bytes[HEAD..])?;
    Ok(bytes.freeze())
}
