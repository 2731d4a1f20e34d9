//! Outgoing packets: the encoded frame, which all receivers share, and the queue of a connection.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::time::Duration;

use bytes::Bytes;

use super::peer::PeerKey;
use crate::engine::Window;
use crate::types::Instant;
use crate::wire::{Announcement, EncodeError, Message, PACKET_HEADER_SIZE, packet_header};

/// The maximum number of buffers in one system call: header and message of 32 packets.
const MAX_SLICES: usize = 64;

/// A packet's transfer counts as long-running after this time. Progress before then says little about the
/// peer, because the first bytes only fill the socket buffers.
pub(super) const SLOW_TRANSFER: Duration = Duration::from_millis(100);

/// An encoded packet. Clones share the message bytes, so a broadcast is encoded once [WIRE-22].
#[derive(Clone, Debug)]
pub(super) struct Frame {
    header: [u8; PACKET_HEADER_SIZE],
    message: Bytes,
}

impl Frame {
    /// Encodes a message with its packet header, and with the announcement if the message can carry one.
    pub(super) fn new(message: &Message, announcement: Option<&Announcement>) -> Result<Frame, EncodeError> {
        let bytes = message.encode_announcing(announcement)?;
        let known_checksum = match message {
            // Reuse the vote's checksum. It is correct, because this replica has either created or verified
            // the vote [HARD-15].
            Message::Vote(vote) => {
                debug_assert!(vote.checksum_is_valid(), "a vote that peers would refuse");
                Some(vote.header().checksum)
            }
            _ => None,
        };
        Ok(Frame { header: packet_header(&bytes, known_checksum)?, message: bytes })
    }

    /// Size of the packet in bytes.
    pub(super) fn len(&self) -> usize {
        PACKET_HEADER_SIZE + self.message.len()
    }
}

/// A packet submitted to a connection.
#[derive(Debug)]
pub(super) struct Packet {
    frame: Frame,
    /// When the packet times out. The send timeout starts at submission, and restarts whenever the queue
    /// makes progress [WIRE-23].
    pub(super) deadline: Instant,
    /// The peer against which this packet counts as outstanding. It is `None` for replies.
    pub(super) owner: Option<PeerKey>,
    /// Whether this packet's timeout has been reported. A partly written packet stays queued after its
    /// timeout, until it is complete.
    is_timeout_reported: bool,
    /// The furthest offset in this packet that was written on any connection. Resending bytes below this
    /// offset does not count as progress.
    furthest_written: usize,
    /// When the first bytes of the packet were written.
    begun_at: Option<Instant>,
}

impl Packet {
    pub(super) fn new(frame: Frame, deadline: Instant, owner: Option<PeerKey>) -> Packet {
        Packet { frame, deadline, owner, is_timeout_reported: false, furthest_written: 0, begun_at: None }
    }

    /// The same packet, to be sent again. The copy has no owner, because the original already counts as sent.
    pub(super) fn copy_for_resending(&self) -> Packet {
        Packet::new(self.frame.clone(), self.deadline, None)
    }
}

/// The packets of a connection in the order of their submission [WIRE-21].
///
/// Invariant: `written` is smaller than the length of the first packet, and 0 if there is none.
#[derive(Debug, Default)]
pub(super) struct SendQueue {
    packets: VecDeque<Packet>,
    /// How many bytes of the first packet are written.
    written: usize,
    /// The total size of `packets`.
    bytes: u64,
    /// Whether a partly written packet has made progress since the last
    /// [`take_progress`](Self::take_progress).
    has_advanced: bool,
}

impl SendQueue {
    pub(super) fn push(&mut self, packet: Packet) {
        self.bytes += packet.frame.len() as u64;
        self.packets.push_back(packet);
    }

    /// Inserts `packet` at the front of a new connection's queue, unless it is already first. Returns whether
    /// the packet was inserted.
    pub(super) fn push_greeting(&mut self, packet: Packet) -> bool {
        assert_eq!(self.written, 0, "nothing has been written to a new connection");
        // All copies of a greeting share one buffer, so its address identifies the greeting.
        let buffer = packet.frame.message.as_ptr();
        let is_new = self.packets.front().is_none_or(|first| first.frame.message.as_ptr() != buffer);
        if is_new {
            self.bytes += packet.frame.len() as u64;
            self.packets.push_front(packet);
        }
        is_new
    }

    /// Inserts `packets` at the front of the queue. If the first packet is partly written, they are inserted
    /// right after it.
    pub(super) fn requeue(&mut self, packets: Vec<Packet>) {
        let index = usize::from(self.is_started());
        for packet in packets.into_iter().rev() {
            self.bytes += packet.frame.len() as u64;
            self.packets.insert(index, packet);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.packets.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.packets.len()
    }

    /// The size of all packets in bytes, including the written part of the first one.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The buffers for the next vectored write.
    pub(super) fn slices(&self) -> Vec<IoSlice<'_>> {
        let mut slices = Vec::with_capacity(MAX_SLICES.min(2 * self.packets.len()));
        // Only the first packet has written bytes to skip.
        let mut skip = self.written;
        for packet in &self.packets {
            if slices.len() + 2 > MAX_SLICES {
                break;
            }
            for part in [&packet.frame.header[..], &packet.frame.message[..]] {
                let unwritten = part.get(skip..).unwrap_or_default();
                skip -= part.len() - unwritten.len();
                if !unwritten.is_empty() {
                    slices.push(IoSlice::new(unwritten));
                }
            }
        }
        slices
    }

    /// Returns whether the queue has room for another pipelined log entry. The queue may hold twice the
    /// default pipelining `Window`, so that other messages fit too. The first packet does not count towards
    /// the byte limit.
    pub(super) fn has_room_for_linked_vote(&self) -> bool {
        let window = Window::default();
        let first = self.packets.front().map_or(0, |first| first.frame.len());
        self.len() < 2 * window.votes && self.bytes() < first as u64 + 2 * window.bytes
    }

    /// The unwritten parts of the first packet's header and message.
    pub(super) fn first_packet_slices(&self) -> [IoSlice<'_>; 2] {
        let Some(packet) = self.packets.front() else { return [IoSlice::new(&[]), IoSlice::new(&[])] };
        let header = &packet.frame.header[..];
        let message = &packet.frame.message[..];
        let in_header = self.written.min(header.len());
        [IoSlice::new(&header[in_header..]), IoSlice::new(&message[self.written - in_header..])]
    }

    /// Records that the socket took `count` more bytes. Completed packets are added to `done`.
    pub(super) fn advance(&mut self, count: usize, done: &mut Vec<Packet>) {
        self.written += count;
        while let Some(first) = self.packets.front_mut() {
            let length = first.frame.len();
            if self.written < length {
                // The packet stays incomplete. Bytes that an earlier connection has taken are no progress.
                self.has_advanced |= self.written > first.furthest_written;
                first.furthest_written = first.furthest_written.max(self.written);
                return;
            }
            // The packet is complete. That counts as progress only if it has needed several writes.
            self.has_advanced |= first.furthest_written > 0;
            self.written -= length;
            self.bytes -= length as u64;
            if let Some(packet) = self.packets.pop_front() {
                done.push(packet);
            }
        }
        assert_eq!(self.written, 0, "no more bytes are written than there were");
    }

    /// Restarts the timeout of every queued packet if the last write made progress. Returns true if that
    /// progress was on a packet that has been in transit for at least `SLOW_TRANSFER`.
    pub(super) fn take_progress(&mut self, now: Instant, timeout: Duration) -> bool {
        if !std::mem::take(&mut self.has_advanced) {
            return false;
        }
        for packet in &mut self.packets {
            packet.deadline = packet.deadline.max(now + timeout);
        }
        let Some(first) = self.packets.front_mut() else { return false };
        // The progress was on an earlier packet, which is complete now.
        if first.furthest_written == 0 {
            return false;
        }
        let begun_at = *first.begun_at.get_or_insert(now);
        now.since(begun_at) >= SLOW_TRANSFER
    }

    /// Whether a part of the first packet was written.
    pub(super) fn is_started(&self) -> bool {
        self.written > 0
    }

    /// Handles the end of the connection. The next connection sends the first packet again from its first
    /// byte [WIRE-25].
    pub(super) fn rewind(&mut self) {
        self.written = 0;
    }

    /// When the next packet times out.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.packets.iter().find(|packet| !packet.is_timeout_reported).map(|packet| packet.deadline)
    }

    /// Removes the packets that have timed out, and returns their number. A partly written packet is counted
    /// but stays in the queue, because the receiver expects the rest of it [WIRE-23].
    pub(super) fn expire(&mut self, now: Instant) -> usize {
        let mut expired = 0;
        let mut freed = 0;
        // Only the first packet can be partly written.
        let mut is_next_started = self.is_started();
        self.packets.retain_mut(|packet| {
            let is_started = is_next_started;
            is_next_started = false;
            if packet.deadline > now || packet.is_timeout_reported {
                return true;
            }
            expired += 1;
            packet.is_timeout_reported = true;
            if !is_started {
                freed += packet.frame.len() as u64;
            }
            is_started
        });
        self.bytes -= freed;
        expired
    }

    /// Removes and returns all packets.
    pub(super) fn clear(&mut self) -> VecDeque<Packet> {
        self.written = 0;
        self.bytes = 0;
        std::mem::take(&mut self.packets)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Ballot, Decree, MemberId, ProtocolVersion};
    use crate::wire::Header;

    fn query(decree: u64) -> Message {
        Message::StatusQuery(Header::new(
            ProtocolVersion::V1,
            MemberId::from_number(1),
            Decree(decree),
            1,
            Ballot::default(),
        ))
    }

    fn packet(decree: u64, deadline: u64) -> Packet {
        Packet::new(Frame::new(&query(decree), None).unwrap(), Instant(deadline), None)
    }

    fn bytes(queue: &SendQueue) -> Vec<u8> {
        queue.slices().iter().flat_map(|slice| slice.to_vec()).collect()
    }

    fn expected(decrees: &[u64]) -> Vec<u8> {
        let encode = |decree: &u64| crate::wire::encode_packet(&query(*decree).encode().unwrap()).unwrap();
        decrees.iter().flat_map(|decree| encode(decree).to_vec()).collect()
    }

    /// However many bytes the socket takes, the rest follows in order. A new connection starts with the first
    /// byte of the incomplete packet [WIRE-21] [WIRE-25].
    #[test]
    fn packets_leave_in_order_and_restart_whole() {
        let whole = expected(&[1, 2, 3]);
        let length = whole.len() / 3;
        for cut in 0..whole.len() {
            let mut queue = SendQueue::default();
            for decree in 1..=3 {
                queue.push(packet(decree, 100));
            }
            let mut done = Vec::new();
            queue.advance(cut, &mut done);
            assert_eq!(done.len(), cut / length);
            assert_eq!(bytes(&queue), whole[cut..], "cut at {cut}");
            queue.rewind();
            assert_eq!(bytes(&queue), whole[cut / length * length..], "restart after {cut}");
            assert_eq!(queue.bytes(), (whole.len() - cut / length * length) as u64);
        }
    }

    /// On an inbound connection only the packet that timed out is dropped. A partly written packet is
    /// completed first [WIRE-23] [WIRE-24].
    #[test]
    fn a_started_packet_is_finished_although_it_timed_out() {
        let mut queue = SendQueue::default();
        for (decree, deadline) in [(1, 10), (2, 20), (3, 30)] {
            queue.push(packet(decree, deadline));
        }
        let whole = expected(&[1, 3]);
        queue.advance(5, &mut Vec::new());
        assert_eq!(queue.expire(Instant(9)), 0);
        assert_eq!(queue.expire(Instant(20)), 2);
        assert_eq!(queue.expire(Instant(20)), 0, "reported once");
        assert_eq!(queue.deadline(), Some(Instant(30)));
        assert_eq!(bytes(&queue), whole[5..]);
        let mut done = Vec::new();
        queue.advance(whole.len() - 5, &mut done);
        assert_eq!((done.len(), queue.len(), queue.bytes()), (2, 0, 0));
    }

    /// A broadcast is encoded once and cannot change afterwards. The known checksum of a vote gives the same
    /// packet header as a computed one [WIRE-22].
    #[test]
    fn clones_of_a_frame_share_the_message() {
        let frame = Frame::new(&query(7), None).unwrap();
        let other = frame.clone();
        assert_eq!(frame.message.as_ptr(), other.message.as_ptr());
        let header =
            Header::new(ProtocolVersion::V6, MemberId::from_number(1), Decree(3), 1, Ballot::default());
        let requests = vec![Bytes::from(vec![7; 100_000])];
        let content = crate::wire::VoteContent { requests, ..Default::default() };
        let vote = Message::Vote(crate::wire::Vote::new(header, &content).unwrap());
        let frame = Frame::new(&vote, None).unwrap();
        let whole = [&frame.header[..], &frame.message[..]].concat();
        assert_eq!(whole, crate::wire::encode_packet(&vote.encode().unwrap()).unwrap());
    }

    /// Progress extends the timeout. Bytes that are resent on a new connection do not count as
    /// progress [WIRE-23].
    #[test]
    fn only_new_bytes_extend_the_deadline() {
        let (mut queue, second) = (SendQueue::default(), Duration::from_secs(1));
        [1, 2].into_iter().for_each(|decree| queue.push(packet(decree, 10)));
        let write = |queue: &mut SendQueue, count, at: u32| {
            queue.advance(count, &mut Vec::new());
            (
                queue.take_progress(Instant(0) + at * second, 5 * second),
                queue.deadline().unwrap().since(Instant(0)).as_secs(),
            )
        };
        assert_eq!(write(&mut queue, 10, 1), (false, 6), "the first bytes only fill the buffers");
        assert_eq!(write(&mut queue, 10, 2), (true, 7));
        queue.rewind();
        assert_eq!(write(&mut queue, 20, 3), (false, 7));
        assert_eq!(write(&mut queue, 1, 4), (true, 9));
        assert_eq!(queue.expire(Instant(0) + 8 * second), 0, "the packets after it wait as long");
    }
}
