//! The buffers and flow control of all trunks in a process, and of the lanes on them. This module does no
//! I/O.
//!
//! A *trunk* is one TCP connection between two processes. A *lane* is the byte stream of one pair of replicas
//! on a trunk, and has an *end* in each process. A lane's bytes travel in *frames*, each of which also
//! acknowledges how many bytes its sender has read. A `Carrier` moves the frames between this table and the
//! trunk's socket.
//!
//! Each lane has its own flow-control window. A trunk's socket can therefore always be read, and a paused
//! replica blocks no other replica.

use std::collections::{HashMap, VecDeque};
use std::io::{self, IoSlice, Read as _};
use std::net::{IpAddr, Ipv4Addr};

use mio::Token;

use super::frame::{Frame, MAX_PAYLOAD};
use crate::threads::event_loop::Place;

/// The flow-control window: the maximum number of bytes that are written to a lane but not yet read. It
/// roughly matches the largest size of socket buffers [V7-28].
pub(super) const WINDOW: u64 = 4 * 1024 * 1024;
/// The maximum number of bytes that one lane may add to a single write on its trunk. This limits how long the
/// lane delays other lanes.
pub(super) const QUOTA_PER_WRITE: usize = 256 * 1024;
/// The maximum capacity that a lane's buffer keeps once it is empty.
const MAX_IDLE_CAPACITY: usize = 16 * 1024;

/// Why a lane cannot be used. These errors are not logged as warnings, because a closed trunk is reported
/// once for all its lanes.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NoLane {
    #[error("the lane or its trunk has ended")]
    Ended,
    #[error("both replicas are in one process")]
    SameProcess,
}

impl NoLane {
    /// Extracts the `NoLane` from an I/O error, if the error contains one.
    pub(crate) fn of(error: &io::Error) -> Option<&NoLane> {
        error.get_ref()?.downcast_ref()
    }
}

impl From<NoLane> for io::Error {
    fn from(reason: NoLane) -> io::Error {
        io::Error::other(reason)
    }
}

/// Identifies a trunk's remote process, and its local and remote IP addresses. Connections share a trunk only
/// if all three match, so that a trunk never moves a set's traffic to a different network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Route {
    process: u64,
    addresses: [IpAddr; 2],
}

impl Route {
    pub(super) fn new(process: u64, local: IpAddr, remote: IpAddr) -> Route {
        // All loopback addresses of IPv4 are one network.
        let addresses = [local, remote].map(|ip| match ip {
            IpAddr::V4(ip) if ip.is_loopback() => Ipv4Addr::LOCALHOST.into(),
            ip => ip,
        });
        Route { process, addresses }
    }
}

/// The number of a trunk. Numbers are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct TrunkId(u64);

#[derive(Debug, Default)]
pub(super) struct Table {
    /// The local ends of the lanes, by lane number.
    ends: HashMap<u64, LaneEnd>,
    trunks: HashMap<TrunkId, Trunk>,
    next_trunk: u64,
}

#[derive(Debug)]
struct Trunk {
    /// The event-loop handle of the `Carrier` that owns the trunk's socket.
    place: Place,
    /// The remote process and the IP addresses of this trunk, or `None` if the remote process opened the
    /// trunk.
    route: Option<Route>,
    /// The encoded frames that wait to be written to the trunk's socket.
    out: Vec<u8>,
    /// The number of times that the `Carrier` has taken the buffer `out` for writing.
    round: u64,
    /// The lanes that must wait, because each has already added `QUOTA_PER_WRITE` bytes to `out`.
    blocked: Vec<u64>,
    lane_count: usize,
}

/// One end of a lane.
#[derive(Debug, Default)]
struct LaneEnd {
    /// The event-loop client to notify when this end becomes readable or writable.
    owner: Option<(Place, Token)>,
    /// The lane number of the remote end.
    peer: u64,
    /// Whether the lane is waiting to be assigned to a trunk. It is assigned to the trunk on which the peer's
    /// first frame arrives.
    is_waiting: bool,
    trunk: Option<TrunkId>,
    has_ended: bool,
    /// The bytes that have arrived and are not read yet.
    inbox: VecDeque<u8>,
    /// The number of bytes that were read at this end.
    read: u64,
    /// The last value of `read` that was sent to the remote end.
    reported: u64,
    /// The number of bytes that were written at this end.
    written: u64,
    /// How many of those the remote end has read.
    confirmed: u64,
    /// The value of `Trunk::round` at the lane's last write.
    last_round: u64,
    /// How many bytes the lane has added to the trunk's output during `last_round`.
    quota_used: usize,
}

impl LaneEnd {
    fn notify(&self) {
        if let Some((place, token)) = &self.owner {
            place.notify(*token);
        }
    }

    fn close(&mut self) {
        self.has_ended = true;
        self.notify();
    }

    /// Begins a frame whose `length` bytes of payload the caller appends.
    fn send_data_header(&mut self, trunk: &mut Trunk, length: usize) {
        self.send_header(trunk, Some(length));
    }

    /// Sends an empty frame, which only reports how many bytes were read here.
    fn send_acknowledgement(&mut self, trunk: &mut Trunk) {
        self.send_header(trunk, Some(0));
    }

    /// Tells the remote end that the lane is closed.
    fn send_close(&mut self, trunk: &mut Trunk) {
        self.send_header(trunk, None);
    }

    /// Appends a frame header for this lane to the trunk's output. A frame without a length closes the lane.
    fn send_header(&mut self, trunk: &mut Trunk, length: Option<usize>) {
        // If there is output already, the carrier has been woken for it.
        if trunk.out.is_empty() {
            trunk.place.wake();
        }
        self.reported = self.read;
        Frame::put_header(&mut trunk.out, self.peer, self.read, length);
    }

    /// Takes a frame's acknowledgement and payload. The lane ends if the frame closes it, acknowledges an
    /// impossible count, or overruns the window.
    fn receive(&mut self, frame: &Frame<'_>) {
        let was_full = self.written - self.confirmed == WINDOW;
        let is_valid_ack = (self.confirmed..=self.written).contains(&frame.read);
        if is_valid_ack {
            self.confirmed = frame.read;
        }
        let Some(bytes) = frame.bytes else { return self.close() };
        let overruns_window = (self.inbox.len() + bytes.len()) as u64 > WINDOW;
        if !is_valid_ack || overruns_window {
            return self.close();
        }
        // Wake the owner only if it may be waiting to write or to read.
        let becomes_readable = self.inbox.is_empty() && !bytes.is_empty();
        if was_full || becomes_readable {
            self.notify();
        }
        self.inbox.extend(bytes);
    }
}

impl Table {
    /// Creates the unconnected local end of a lane.
    pub(super) fn add_end(&mut self, lane: u64) {
        self.ends.insert(lane, LaneEnd::default());
    }

    pub(super) fn set_owner(&mut self, lane: u64, owner: Option<(Place, Token)>) {
        if let Some(end) = self.ends.get_mut(&lane) {
            end.owner = owner;
        }
    }

    /// Connects `lane` to the remote lane `peer`. If `trunk` is `None`, the lane will use the trunk on which
    /// the peer's first frame arrives.
    pub(super) fn connect(&mut self, lane: u64, peer: u64, trunk: Option<TrunkId>) {
        if let Some(end) = self.ends.get_mut(&lane) {
            end.peer = peer;
            end.is_waiting = true;
        }
        if let Some(trunk) = trunk {
            self.bind(lane, trunk);
        }
    }

    pub(super) fn is_waiting(&self, lane: u64) -> bool {
        self.ends.get(&lane).is_some_and(|end| end.is_waiting)
    }

    /// Assigns a lane to the trunk `id`, if the lane is waiting for a trunk.
    pub(super) fn bind(&mut self, lane: u64, id: TrunkId) {
        if let Some(end) = self.ends.get_mut(&lane).filter(|end| end.is_waiting)
            && let Some(trunk) = self.trunks.get_mut(&id)
        {
            end.is_waiting = false;
            end.trunk = Some(id);
            trunk.lane_count += 1;
        }
    }

    /// Removes one end of a lane, and notifies the other end.
    pub(super) fn remove_end(&mut self, lane: u64) {
        if let Some(mut end) = self.ends.remove(&lane)
            && let Some(trunk) = end.trunk.and_then(|id| self.trunks.get_mut(&id))
        {
            trunk.lane_count -= 1;
            end.send_close(trunk);
            // Wake the carrier even if it has output already, because it must end if this was its last lane.
            trunk.place.wake();
        }
    }

    /// Queues bytes from `buffers` for sending on `lane`, and returns their number. See
    /// [`Lane::write`](super::Lane::write).
    pub(super) fn write(&mut self, lane: u64, buffers: &[IoSlice<'_>]) -> io::Result<usize> {
        let end = self.ends.get_mut(&lane).filter(|end| !end.has_ended).ok_or(NoLane::Ended)?;
        let trunk = end.trunk.and_then(|id| self.trunks.get_mut(&id)).ok_or(NoLane::Ended)?;

        // The quota starts afresh whenever the carrier takes the output.
        let quota_used = if end.last_round == trunk.round { end.quota_used } else { 0 };
        let free_window = usize::try_from(WINDOW - (end.written - end.confirmed)).unwrap_or(usize::MAX);
        let max_length = free_window.min(QUOTA_PER_WRITE - quota_used).min(MAX_PAYLOAD);
        if max_length == 0 {
            return Err(io::ErrorKind::WouldBlock.into());
        }

        let length = buffers.iter().map(|buffer| buffer.len()).sum::<usize>().min(max_length);
        end.send_data_header(trunk, length);
        let mut remaining = length;
        for buffer in buffers {
            let part = &buffer[..remaining.min(buffer.len())];
            trunk.out.extend_from_slice(part);
            remaining -= part.len();
        }

        end.written += length as u64;
        end.last_round = trunk.round;
        end.quota_used = quota_used + length;
        if end.quota_used == QUOTA_PER_WRITE {
            trunk.blocked.push(lane);
        }
        Ok(length)
    }

    /// Reads received bytes of `lane` into `buffer`, and returns their number. See
    /// [`Lane::read`](super::Lane::read).
    pub(super) fn read(&mut self, lane: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let end = self.ends.get_mut(&lane).ok_or(NoLane::Ended)?;
        if end.inbox.is_empty() {
            end.inbox.shrink_to(MAX_IDLE_CAPACITY);
            let error = if end.has_ended { NoLane::Ended.into() } else { io::ErrorKind::WouldBlock.into() };
            return Err(error);
        }
        let count = end.inbox.read(buffer)?;
        end.read += count as u64;
        // For flow control, outgoing frames tell the peer how many bytes were read here. Send an empty frame
        // just for that purpose only when the unreported bytes reach a quarter of the window.
        if end.read - end.reported >= WINDOW / 4
            && let Some(trunk) = end.trunk.and_then(|id| self.trunks.get_mut(&id))
        {
            end.send_acknowledgement(trunk);
        }
        Ok(count)
    }

    /// Returns how many of the bytes written to `lane` the remote end has read. See
    /// [`Lane::confirmed`](super::Lane::confirmed).
    pub(super) fn confirmed(&self, lane: u64) -> u64 {
        self.ends.get(&lane).map_or(0, |end| end.confirmed)
    }

    /// Creates a trunk whose socket is served by the event loop `place`. `first` holds the first bytes to
    /// send.
    pub(super) fn add_trunk(&mut self, place: Place, route: Option<Route>, first: Vec<u8>) -> TrunkId {
        self.next_trunk += 1;
        let trunk = Trunk { place, route, out: first, round: 0, blocked: Vec::new(), lane_count: 0 };
        self.trunks.insert(TrunkId(self.next_trunk), trunk);
        TrunkId(self.next_trunk)
    }

    pub(super) fn find_trunk(&self, route: Route) -> Option<TrunkId> {
        self.trunks.iter().find(|(_, trunk)| trunk.route == Some(route)).map(|(id, _)| *id)
    }

    /// Swaps the trunk's pending output with the empty `buffer`, and wakes the lanes that were waiting to
    /// write.
    pub(super) fn take_output(&mut self, id: TrunkId, buffer: &mut Vec<u8>) {
        assert!(buffer.is_empty(), "the last write is complete");
        let Some(trunk) = self.trunks.get_mut(&id) else { return };
        std::mem::swap(&mut trunk.out, buffer);
        trunk.round += 1;
        for end in trunk.blocked.drain(..).filter_map(|lane| self.ends.get(&lane)) {
            end.notify();
        }
    }

    /// Passes the complete frames of `input` to their lanes, and returns the number of bytes consumed.
    ///
    /// # Errors
    /// When the bytes are not valid frames.
    pub(super) fn receive(&mut self, id: TrunkId, input: &[u8]) -> io::Result<usize> {
        let mut unparsed = input;
        while let Some(frame) = Frame::take(&mut unparsed)? {
            // The first frame for a waiting lane assigns it to this trunk.
            self.bind(frame.lane, id);
            // Frames for a lane that has ended may still be on their way.
            let end = self.ends.get_mut(&frame.lane).filter(|end| end.trunk == Some(id) && !end.has_ended);
            if let Some(end) = end {
                end.receive(&frame);
            }
        }
        Ok(input.len() - unparsed.len())
    }

    /// Removes a trunk if it has no lanes. Returns whether it is gone.
    pub(super) fn remove_if_unused(&mut self, id: TrunkId) -> bool {
        let is_unused = self.trunks.get(&id).is_none_or(|trunk| trunk.lane_count == 0);
        if is_unused {
            self.trunks.remove(&id);
        }
        is_unused
    }

    /// Removes a trunk and closes its lanes. Returns the number of those lanes.
    pub(super) fn remove_trunk(&mut self, id: TrunkId) -> usize {
        for end in self.ends.values_mut().filter(|end| end.trunk == Some(id)) {
            end.close();
        }
        self.trunks.remove(&id).map_or(0, |trunk| trunk.lane_count)
    }

    /// Removes all trunks, and wakes their carriers so that they end.
    pub(super) fn cut(&mut self) {
        let trunks: Vec<_> = self.trunks.iter().map(|(id, trunk)| (*id, trunk.place.clone())).collect();
        for (id, place) in trunks {
            self.remove_trunk(id);
            place.wake();
        }
    }

    /// The number of trunks, and the number of lanes on them.
    pub(super) fn counts(&self) -> (usize, usize) {
        (self.trunks.len(), self.trunks.values().map(|trunk| trunk.lane_count).sum())
    }
}

#[cfg(test)]
mod tests;
