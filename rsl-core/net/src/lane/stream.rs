//! Copies a file over a lane, a faster path beside the TCP connection. All calls block.

use std::io::{self, IoSlice};
use std::time::{Duration, Instant};

use mio::{Events, Interest, Poll, Token};

use super::{Lane, Lanes};
use crate::wire::LaneAddress;

/// How long a call waits before it checks again whether the transfer was cancelled.
const CANCEL_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A byte stream over a lane (a faster path, such as RDMA). The data travels in length-prefixed pieces, and
/// an empty piece marks the end.
#[derive(Debug)]
pub(crate) struct LaneStream {
    lane: Box<dyn Lane>,
    poll: Poll,
    events: Events,
    /// The timeout for an operation that makes no progress.
    timeout: Duration,
    written: u64,
    /// The number of unread bytes in the current length-prefixed piece.
    unread_in_piece: u32,
    has_ended: bool,
}

impl LaneStream {
    pub(crate) fn new(
        lanes: &dyn Lanes,
        peer: Option<&LaneAddress>,
        timeout: Duration,
    ) -> io::Result<LaneStream> {
        let mut lane = lanes.open()?;
        if let Some(peer) = peer {
            lane.connect(peer)?;
        }
        let poll = Poll::new()?;
        poll.registry().register(lane.source(), Token(0), Interest::READABLE | Interest::WRITABLE)?;
        let events = Events::with_capacity(8);
        Ok(LaneStream { lane, poll, events, timeout, written: 0, unread_in_piece: 0, has_ended: false })
    }

    pub(crate) fn address(&self) -> LaneAddress {
        self.lane.address()
    }

    pub(crate) fn connect(&mut self, peer: &LaneAddress) -> io::Result<()> {
        self.lane.connect(peer)
    }

    /// Retries `call` while it returns `WouldBlock`. `check` runs before each attempt, and an error from
    /// `check` aborts the wait.
    fn retry<T>(
        &mut self,
        check: &dyn Fn() -> io::Result<()>,
        mut call: impl FnMut(&mut dyn Lane) -> io::Result<T>,
    ) -> io::Result<T> {
        let deadline = Instant::now() + self.timeout;
        loop {
            check()?;
            match call(&mut *self.lane) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => return result,
            }
            if Instant::now() >= deadline {
                return Err(io::Error::new(io::ErrorKind::TimedOut, "the lane has made no progress"));
            }
            match self.poll.poll(&mut self.events, Some(CANCEL_POLL_INTERVAL)) {
                Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(error),
                _ if !self.events.is_empty() => self.lane.notified(),
                _ => {}
            }
        }
    }

    /// Sends a piece of the transfer.
    pub(crate) fn send(&mut self, bytes: &[u8], check: &dyn Fn() -> io::Result<()>) -> io::Result<()> {
        let length = u32::try_from(bytes.len()).map_err(io::Error::other)?.to_le_bytes();
        let mut length = &length[..];
        let mut bytes = bytes;
        while !length.is_empty() || !bytes.is_empty() {
            let count = self.retry(check, |lane| lane.write(&[IoSlice::new(length), IoSlice::new(bytes)]))?;
            self.written += count as u64;
            let prefix_count = count.min(length.len());
            length = &length[prefix_count..];
            bytes = &bytes[count - prefix_count..];
        }
        Ok(())
    }

    /// Sends the end marker, and waits until everything has arrived.
    pub(crate) fn finish(&mut self, check: &dyn Fn() -> io::Result<()>) -> io::Result<()> {
        self.send(&[], check)?;
        let written = self.written;
        self.retry(check, |lane| {
            // Write zero bytes to refresh `confirmed`, the count of delivered bytes. The lane updates that
            // count only when it is used.
            match lane.write(&[]) {
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
                _ => {}
            }
            if lane.confirmed() < written { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(()) }
        })
    }

    /// Reads the next bytes of the transfer, and returns their number. Returns 0 at the end of the transfer.
    pub(crate) fn read(
        &mut self,
        buffer: &mut [u8],
        check: &dyn Fn() -> io::Result<()>,
    ) -> io::Result<usize> {
        if self.unread_in_piece == 0 && !self.has_ended {
            let mut length = [0; 4];
            let mut filled = 0;
            while filled < length.len() {
                filled += self.retry(check, |lane| lane.read(&mut length[filled..]))?;
            }
            self.unread_in_piece = u32::from_le_bytes(length);
            self.has_ended = self.unread_in_piece == 0;
        }
        if self.has_ended || buffer.is_empty() {
            return Ok(0);
        }
        let max_count = buffer.len().min(usize::try_from(self.unread_in_piece).unwrap_or(usize::MAX));
        let count = self.retry(check, |lane| lane.read(&mut buffer[..max_count]))?;
        self.unread_in_piece -= u32::try_from(count).map_err(io::Error::other)?;
        Ok(count)
    }
}
