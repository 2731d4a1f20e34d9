//! Encodes the messages of a replica, and puts them into the queues of their connections.

use super::deliver::NetEvent;
use super::peer::Skip;
use super::queue::{Frame, Packet, SendQueue};
use super::service::PacketService;
use crate::engine::{ConnectionId, Destination};
use crate::types::Instant;
use crate::wire::{EncodeError, Kind, Message};

/// The maximum number of answers in a connection's send queue.
const MAX_ANSWERS: usize = 1024;

impl PacketService {
    /// Submits a message. Requests to peers use their outbound connections [WIRE-7]. An answer uses the
    /// connection given in `to`, and is dropped if that connection is closed [WIRE-8] [WIRE-9]. Nothing is
    /// written before [`flush`](Self::flush).
    ///
    /// # Errors
    /// When the message cannot be encoded in its version [HARD-13]. Then nothing is sent.
    pub fn send(&mut self, now: Instant, to: Destination, message: &Message) -> Result<(), EncodeError> {
        let lane = self.lane_answer(to, message);
        let announcement = self.greeting.as_ref().map(|greeting| greeting.announcement.with_lane(lane));
        let frame = Frame::new(message, announcement.as_ref())?;
        let is_linked_vote = matches!(message, Message::Vote(vote) if vote.is_linked());
        let is_pipelined = is_linked_vote || matches!(message.kind(), Kind::Forward | Kind::ForwardPlaced);
        self.pending_work.has_packets = true;
        match to {
            Destination::AllPeers => {
                for index in 0..self.peers.len() {
                    self.send_request(now, index, frame.clone(), is_pipelined);
                }
            }
            Destination::Peer(member) => match self.peers.index_of(member) {
                Some(index) => self.send_request(now, index, frame, is_pipelined),
                None => self.stats.requests_skipped += 1,
            },
            Destination::Connection(id) => self.send_answer(now, id, frame),
        }
        Ok(())
    }

    /// Writes the submitted messages, as far as the sockets accept them, and opens the connections that are
    /// needed. The next [`turn`](Self::turn) reports broken connections.
    pub fn flush(&mut self, now: Instant, events: &mut Vec<NetEvent>) {
        if self.pending_work.has_packets {
            self.write(now, events);
        }
    }

    /// Queues a request for the peer at `index`. `is_pipelined` marks a linked vote, a `Forward` or a
    /// `ForwardPlaced`. They may exceed `max_outstanding` if the peer is connected, because that limit
    /// assumes one vote in flight. A dropped vote would make the peer fetch all votes in flight, and the
    /// other two would leave callers without their answers. The answers to the heartbeats that have waited
    /// behind a long vote are enough to reach the limit [WIRE-28].
    fn send_request(&mut self, now: Instant, index: usize, frame: Frame, is_pipelined: bool) {
        let settings = &self.settings;
        let peer = self.peers.get_mut(index);
        let is_at_limit = peer.connected && peer.outstanding >= settings.max_outstanding;
        let may_exceed_limit = is_pipelined
            && is_at_limit
            && peer.address().is_some_and(|address| self.outbound.queue(address).has_room_for_linked_vote());
        let limit = if may_exceed_limit { u32::MAX } else { settings.max_outstanding };
        match peer.may_send(now, limit) {
            Ok(address) => {
                peer.submitted(now);
                let packet = Packet::new(frame, now + settings.send_timeout, Some(peer.key));
                self.outbound.queue(address).push(packet);
            }
            Err(reason) => {
                self.stats.requests_skipped += 1;
                if reason != Skip::Unresolved {
                    tracing::debug!(peer = %peer.node.id, ?reason, "request not sent");
                }
            }
        }
    }

    fn send_answer(&mut self, now: Instant, id: ConnectionId, frame: Frame) {
        let token = usize::try_from(id.0).unwrap_or(usize::MAX);
        let queue = match self.outbound.with_token(token) {
            Some(outbound) => Some(&mut outbound.queue),
            None => self.inbound.get_mut(token).map(|inbound| &mut inbound.queue),
        };
        let length = frame.len() as u64;
        let fits = |queue: &SendQueue| {
            let has_room = queue.len() < MAX_ANSWERS && queue.bytes() + length <= self.settings.packet_limit;
            // An empty queue takes any answer, or an oversized one could never be sent.
            has_room || queue.is_empty()
        };
        match queue {
            Some(queue) if fits(queue) => {
                queue.push(Packet::new(frame, now + self.settings.send_timeout, None));
            }
            _ => {
                self.stats.answers_dropped += 1;
                tracing::debug!(connection = id.0, "answer dropped");
            }
        }
    }
}
