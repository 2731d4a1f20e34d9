//! A client for the store's and the probes' plain answers. A process for each call would take more of the
//! processors than the members do.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

/// An answer over HTTP.
#[derive(Debug)]
pub(super) struct Answer {
    /// `None` if no answer came.
    pub(super) status: Option<u16>,
    pub(super) body: String,
}

impl Answer {
    /// The body, if the answer has this status.
    pub(super) fn expect(self, status: u16) -> Result<String> {
        ensure!(self.status == Some(status), "expected {status}, and got {self:?}");
        Ok(self.body)
    }
}

pub(super) fn get(address: SocketAddr, path: &str, timeout: Duration) -> Answer {
    call(address, &format!("GET /{path} HTTP/1.0\r\n\r\n"), timeout)
}

/// The store gets `timeout` for the write, and its answer may take `grace` longer.
pub(super) fn put(address: SocketAddr, path: &str, body: &str, timeout: Duration, grace: Duration) -> Answer {
    let headers = format!("Timeout-Ms: {}\r\nContent-Length: {}\r\n", timeout.as_millis(), body.len());
    call(address, &format!("PUT /{path} HTTP/1.0\r\n{headers}\r\n{body}"), timeout + grace)
}

fn call(address: SocketAddr, request: &str, timeout: Duration) -> Answer {
    exchange(address, request, timeout)
        .unwrap_or_else(|error| Answer { status: None, body: format!("{error:#}") })
}

fn exchange(address: SocketAddr, request: &str, timeout: Duration) -> Result<Answer> {
    let mut stream = TcpStream::connect_timeout(&address, timeout)?;
    stream.set_write_timeout(Some(timeout))?;
    stream.set_read_timeout(Some(timeout))?;
    stream.write_all(request.as_bytes())?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let (head, body) = answer.split_once("\r\n\r\n").context("the answer has no whole head")?;
    // A member that is killed can leave half an answer.
    let head = head.to_ascii_lowercase();
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    ensure!(length.is_none_or(|length| length.parse() == Ok(body.len())), "the answer is cut off");
    let status = head.split(' ').nth(1).context("the answer has no status")?.parse()?;
    Ok(Answer { status: Some(status), body: body.to_owned() })
}
