//! Sends and receives the packets of a connection over its lane, a second and faster path to the peer.
//!
//! A new lane is tested first: each end sends one packet over it, the *greeting*. Ordinary packets take the
//! lane once it works in both directions. The lane reports how many bytes have arrived. Until a packet is
//! *confirmed* in that way, a copy is kept, which the connection resends over TCP if the lane fails.

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use mio::{Interest, Registry, Token};

use super::Lane;
use crate::connection::Closed;
use crate::queue::{Frame, Packet, SendQueue};
use crate::types::Instant;
use crate::wire::{DecodeError, LaneAddress, PacketDecoder};

/// The timeout for each step of a lane's handshake: the peer's reply to the offer, and then the first bytes
/// on the lane.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of bytes read from or written to one lane before the next connection is served.
const BUDGET: usize = 1024 * 1024;

/// The state of a lane's handshake. The end that offers the lane passes `Offered`, `Greeted` and `Open`. The
/// other end passes `Accepted`, `Answered` and `Open`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// This end has offered the lane, and waits for the peer to reply with its lane address.
    Offered,
    /// This end has offered the lane, and has sent its greeting over it.
    Greeted,
    /// This end has accepted the offered lane, and waits for the peer's greeting on it.
    Accepted,
    /// This end has replied to the peer's greeting with its own. The next packet from the peer confirms that
    /// the reply has arrived.
    Answered,
    /// The lane works both ways.
    Open,
    /// Writing to the lane has failed. Bytes that have already arrived are still read.
    Failed,
}

/// A lane that is attached to a packet connection.
#[derive(Debug)]
pub(crate) struct Attached {
    lane: Box<dyn Lane>,
    state: State,
    greeting: Frame,
    /// The deadline for the peer's next step of the handshake. It is ignored once the handshake is complete.
    deadline: Instant,
    decoder: PacketDecoder,
    /// The number of bytes written to the lane, which is the current stream offset.
    written: u64,
    /// The packets in flight, each with the stream offset at which it ends. A packet is removed when the lane
    /// confirms that offset.
    unconfirmed: VecDeque<(u64, Packet)>,
    pub(crate) readable: bool,
    pub(crate) writable: bool,
}

impl Attached {
    /// Attaches the local end of a new lane to a connection. `peer` is the address of the remote end, if the
    /// peer has offered the lane.
    pub(crate) fn new(
        mut lane: Box<dyn Lane>,
        peer: Option<&LaneAddress>,
        greeting: Frame,
        registry: &Registry,
        token: Token,
        packet_limit: u64,
        now: Instant,
    ) -> io::Result<Attached> {
        let mut state = State::Offered;
        if let Some(peer) = peer {
            lane.connect(peer)?;
            state = State::Accepted;
        }
        registry.register(lane.source(), token, Interest::READABLE | Interest::WRITABLE)?;
        let decoder = PacketDecoder::new(packet_limit);
        Ok(Attached {
            lane,
            state,
            greeting,
            deadline: now + HANDSHAKE_TIMEOUT,
            decoder,
            written: 0,
            unconfirmed: VecDeque::new(),
            readable: true,
            writable: true,
        })
    }

    pub(crate) fn address(&self) -> LaneAddress {
        self.lane.address()
    }

    /// Handles the peer's answer to the offer of this lane. Connects to the peer's end, and sends the
    /// greeting over the lane.
    pub(crate) fn answered(&mut self, now: Instant, peer: &LaneAddress) -> io::Result<()> {
        if self.state != State::Offered {
            return Ok(());
        }
        self.lane.connect(peer)?;
        self.state = State::Greeted;
        self.deadline = now + HANDSHAKE_TIMEOUT;
        self.greet()
    }

    fn greet(&mut self) -> io::Result<()> {
        let mut queue = SendQueue::default();
        queue.push(Packet::new(self.greeting.clone(), Instant::default(), None));
        self.write(&mut queue, &mut Vec::new())?;
        // The greeting packet tests whether the lane works, so it must never be resent over TCP.
        self.unconfirmed.clear();
        Ok(())
    }

    /// Advances the handshake after a packet has arrived. Returns whether that packet was the peer's
    /// greeting, which is its first packet on the lane.
    fn advance_handshake(&mut self) -> io::Result<bool> {
        match self.state {
            // The greeting of the offering end has arrived. Reply with this end's.
            State::Accepted => {
                self.greet()?;
                self.state = State::Answered;
                Ok(true)
            }
            // The reply to this end's greeting has arrived.
            State::Greeted => {
                self.state = State::Open;
                Ok(true)
            }
            // The peer sends an ordinary packet only once it knows that the lane works both ways.
            State::Offered | State::Answered | State::Open => {
                self.state = State::Open;
                Ok(false)
            }
            State::Failed => Ok(false),
        }
    }

    /// Handles a poll event for the lane.
    pub(crate) fn notified(&mut self) {
        self.lane.notified();
        self.readable = true;
        self.writable = true;
    }

    /// Whether packets can take this lane.
    pub(crate) fn is_open(&self) -> bool {
        self.state == State::Open
    }

    /// Stops writing to the lane. Returns whether the lane was open.
    pub(crate) fn fail(&mut self) -> bool {
        std::mem::replace(&mut self.state, State::Failed) == State::Open
    }

    /// Whether the deadline of the handshake has passed, and the lane is not open. A failed lane counts too.
    pub(crate) fn is_late(&self, now: Instant) -> bool {
        !self.is_open() && self.deadline <= now
    }

    /// Returns how many bytes of an incomplete packet have been received.
    pub(crate) fn buffered(&self) -> usize {
        self.decoder.buffered()
    }

    pub(crate) fn raise_limit(&mut self, limit: u64) {
        self.decoder.raise_limit(limit);
    }

    /// Like [`Connection::receive`](crate::connection::Connection::receive), for this lane.
    pub(crate) fn receive(
        &mut self,
        buffer: &mut [u8],
        mut deliver: impl FnMut(&Bytes) -> Result<(), Closed>,
    ) -> Result<usize, ReceiveError> {
        let mut total = 0;
        while self.readable && total < BUDGET {
            match self.lane.read(buffer) {
                Ok(count) => {
                    total += count;
                    self.decoder.feed(&buffer[..count]);
                    while let Some(payload) = self.decoder.poll().map_err(damaged)? {
                        let was_greeting = self.advance_handshake().map_err(ReceiveError::Lane)?;
                        if !was_greeting {
                            deliver(&payload).map_err(ReceiveError::Connection)?;
                        }
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.readable = false,
                Err(error) => return Err(ReceiveError::Lane(error)),
            }
        }
        Ok(total)
    }

    /// Writes packets until the lane is full, the queue is empty, or [`BUDGET`] is reached.
    pub(crate) fn write(&mut self, queue: &mut SendQueue, done: &mut Vec<Packet>) -> io::Result<()> {
        let mut total = 0;
        while self.writable && !queue.is_empty() && total < BUDGET {
            match self.lane.write(&queue.slices()) {
                Ok(count) => {
                    total += count;
                    self.written += count as u64;
                    let first_completed = done.len();
                    queue.advance(count, done);
                    for packet in &done[first_completed..] {
                        self.unconfirmed.push_back((self.written, packet.copy_for_resending()));
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.writable = false,
                Err(error) => return Err(error),
            }
        }
        self.forget_confirmed();
        Ok(())
    }

    fn forget_confirmed(&mut self) {
        let confirmed = self.lane.confirmed();
        while self.unconfirmed.pop_front_if(|(end, _)| *end <= confirmed).is_some() {}
    }

    /// Removes and returns the sent packets whose delivery has not been confirmed.
    pub(crate) fn take_unconfirmed(&mut self) -> Vec<Packet> {
        self.forget_confirmed();
        self.unconfirmed.drain(..).map(|(_, packet)| packet).collect()
    }
}

/// Whether an error affects only the lane or the whole connection.
#[derive(Debug)]
pub(crate) enum ReceiveError {
    /// The lane has failed, but the connection still works.
    Lane(io::Error),
    /// A packet that arrived on the lane has caused the whole connection to fail.
    Connection(Closed),
}

fn damaged(error: DecodeError) -> ReceiveError {
    ReceiveError::Lane(io::Error::new(io::ErrorKind::InvalidData, error))
}
