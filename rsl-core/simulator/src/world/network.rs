//! The network: connections with an ordered byte stream in each direction. They lose, duplicate, delay and
//! damage packets, and break.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use super::addresses::Addresses;
use crate::plan::{LONG_PACKET, Stop, Weather};
use crate::rng::Rng;
use rsl_core_protocol::types::Instant;
use rsl_core_protocol::wire::PacketDecoder;

/// Largest packet.
const PACKET_LIMIT: u64 = 100 << 20;

/// The largest packet that passes a link with [`Stop::Large`].
const MAX_SMALL_PACKET: usize = 1400;

/// The longest delay of an *echo*: a duplicate that arrives out of order.
const MAX_ECHO_DELAY: Duration = Duration::from_secs(30);

/// Identifies one process of a node, from its start to its stop. Connections are between processes, not
/// between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ProcessId {
    pub(crate) node: usize,
    pub(crate) incarnation: u64,
}

/// Bytes in flight.
#[derive(Clone, Debug)]
pub(crate) struct Delivery {
    pub(crate) connection: u64,
    /// The bytes travel from the opener to the acceptor.
    pub(crate) forward: bool,
    pub(crate) bytes: Bytes,
    /// The bytes duplicate a whole packet, and arrive out of order, even if the connection is gone.
    pub(crate) is_echo: bool,
}

#[derive(Debug)]
struct Connection {
    opener: ProcessId,
    acceptor: ProcessId,
    /// Nothing is sent any more.
    closed: bool,
    /// Bytes in flight still arrive although the connection is closed.
    delivers_after_close: bool,
    /// The connection stays open and accepts bytes, but never delivers them.
    mute: bool,
    /// The greeting of its opener is on its way.
    is_greeted: bool,
    to_acceptor: Stream,
    to_opener: Stream,
}

/// One direction of a connection.
#[derive(Debug)]
struct Stream {
    /// When the last bytes sent will arrive. Later bytes must not overtake them.
    last_arrival: Instant,
    /// When the last echo will arrive.
    last_echo_arrival: Instant,
    decoder: PacketDecoder,
}

impl Stream {
    fn new(now: Instant) -> Stream {
        Stream { last_arrival: now, last_echo_arrival: now, decoder: PacketDecoder::new(PACKET_LIMIT) }
    }

    /// The time after which nothing more arrives.
    fn drained_at(&self) -> Instant {
        self.last_arrival.max(self.last_echo_arrival)
    }
}

impl Connection {
    /// The sender and the receiver of bytes in this direction.
    const fn ends(&self, forward: bool) -> (ProcessId, ProcessId) {
        if forward { (self.opener, self.acceptor) } else { (self.acceptor, self.opener) }
    }

    const fn stream(&mut self, forward: bool) -> &mut Stream {
        if forward { &mut self.to_acceptor } else { &mut self.to_opener }
    }

    /// Whether bytes that are sent now can arrive.
    const fn works(&self) -> bool {
        !self.closed && !self.mute
    }
}

/// A partition in one direction.
#[derive(Debug)]
struct Block {
    from: usize,
    to: usize,
    stop: Stop,
    until: Instant,
}

/// All connections.
#[derive(Debug)]
pub(crate) struct Network {
    pub(crate) addresses: Addresses,
    /// The delays, and the rates of faults.
    weather: Weather,
    long_packet_takes: Duration,
    /// The time that each byte takes on a connection. Only a narrow link has any.
    pub(crate) byte_takes: Duration,
    /// Until this time, more packets are lost, doubled and late.
    storm_until: Instant,
    blocks: Vec<Block>,
    connections: BTreeMap<u64, Connection>,
    /// The connection each process has opened to each node.
    outbound: BTreeMap<(ProcessId, usize), u64>,
    /// The processes whose connection to a node has broken, and that have not been told.
    broken: Vec<(ProcessId, usize)>,
    /// The closed connections, with each of their ends and the time after which nothing more arrives there.
    closed: Vec<(Instant, ProcessId, u64)>,
    /// The id of the newest connection.
    last_id: u64,
    healed: bool,
}

/// What arrived.
pub(crate) struct Arrival {
    pub(crate) from: ProcessId,
    pub(crate) to: ProcessId,
    pub(crate) connection: u64,
    pub(crate) messages: Vec<Bytes>,
}

impl Network {
    pub(crate) fn new(weather: Weather, long_packet_takes: Duration) -> Network {
        Network {
            addresses: Addresses::default(),
            weather,
            long_packet_takes,
            byte_takes: Duration::ZERO,
            storm_until: Instant(0),
            blocks: Vec::new(),
            connections: BTreeMap::new(),
            outbound: BTreeMap::new(),
            broken: Vec::new(),
            closed: Vec::new(),
            last_id: 0,
            healed: false,
        }
    }

    /// Ends all network faults.
    pub(crate) fn heal(&mut self) {
        self.weather = Weather::FAIR;
        self.storm_until = Instant(0);
        self.blocks.clear();
        self.healed = true;
    }

    pub(crate) fn block(&mut self, from: usize, to: usize, stop: Stop, until: Instant) {
        self.blocks.push(Block { from, to, stop, until });
    }

    pub(crate) const fn storm(&mut self, until: Instant) {
        self.storm_until = until;
    }

    fn active_blocks(&self, from: usize, to: usize, now: Instant) -> impl Iterator<Item = &Block> {
        self.blocks.iter().filter(move |block| block.from == from && block.to == to && block.until > now)
    }

    /// The block that stops a packet of this length, if any.
    fn block_of_packet(&self, from: usize, to: usize, now: Instant, len: usize) -> Option<&Block> {
        self.active_blocks(from, to, now).find(|block| match block.stop {
            Stop::Lose | Stop::Hold => true,
            Stop::Large => len > MAX_SMALL_PACKET,
            Stop::Transfers => false,
        })
    }

    /// Whether some link lets only small packets pass.
    pub(crate) fn is_narrow(&self, now: Instant) -> bool {
        self.blocks.iter().any(|block| block.stop == Stop::Large && block.until > now)
    }

    /// Whether bytes of a learn transfer pass.
    pub(crate) fn passes(&self, from: usize, to: usize, now: Instant) -> bool {
        self.active_blocks(from, to, now).next().is_none()
    }

    /// Whether packets between a process and a node are sure to arrive soon, in both directions.
    pub(crate) fn is_reliable(&self, from: ProcessId, to: usize, now: Instant) -> bool {
        let Weather { lost, damaged, late, .. } = self.weather;
        let has_random_faults = lost + damaged + late > 0 || now < self.storm_until;
        if has_random_faults || !self.long_packet_takes.is_zero() {
            return false;
        }
        let is_muted = self.open_connection(from, to).is_some_and(|connection| connection.mute);
        !is_muted && self.passes(from.node, to, now) && self.passes(to, from.node, now)
    }

    /// The connection that a process has opened to a node, unless it is closed.
    fn open_connection(&self, from: ProcessId, to: usize) -> Option<&Connection> {
        let id = self.outbound.get(&(from, to))?;
        self.connections.get(id).filter(|connection| !connection.closed)
    }

    /// The sender and the receiver, if the packet is a long one.
    pub(crate) fn ends_of_long(&self, delivery: &Delivery) -> Option<(ProcessId, ProcessId)> {
        if delivery.is_echo || delivery.bytes.len() < LONG_PACKET {
            return None;
        }
        Some(self.connections.get(&delivery.connection)?.ends(delivery.forward))
    }

    /// Whether the bytes of a long packet are moving at this time.
    pub(crate) fn carries(&self, delivery: &Delivery, now: Instant) -> bool {
        let Some((from, to)) = self.ends_of_long(delivery) else { return false };
        let is_blocked = self.block_of_packet(from.node, to.node, now, LONG_PACKET).is_some();
        !is_blocked && self.connections[&delivery.connection].works()
    }

    pub(crate) fn is_connected(&self, from: ProcessId, to: usize) -> bool {
        self.open_connection(from, to).is_some()
    }

    /// Whether `from` has an open connection to the process `to`, and has sent its greeting on it. A
    /// mute connection counts, because the sender cannot tell that its greeting is lost.
    pub(crate) fn is_greeted(&self, from: ProcessId, to: ProcessId) -> bool {
        let Some(connection) = self.open_connection(from, to.node) else { return false };
        connection.acceptor == to && (connection.is_greeted || connection.mute)
    }

    /// Notes a greeting that [`send`](Self::send) has put on its way.
    pub(crate) fn note_greeting(&mut self, sent: &[(Instant, Delivery)]) {
        for (_, delivery) in sent.iter().filter(|(_, delivery)| !delivery.is_echo) {
            self.connections.entry(delivery.connection).and_modify(|connection| connection.is_greeted = true);
        }
    }

    /// Sends on the connection `from` opens to node `to`, whose present process is `acceptor`.
    pub(crate) fn send(
        &mut self,
        now: Instant,
        rng: &mut Rng,
        from: ProcessId,
        to: usize,
        acceptor: Option<ProcessId>,
        bytes: Bytes,
    ) -> Vec<(Instant, Delivery)> {
        let Some(acceptor) = acceptor else { return Vec::new() };
        // A connection to an earlier process of the node is of no use.
        let is_reusable =
            self.open_connection(from, to).is_some_and(|connection| connection.acceptor == acceptor);
        let id = if is_reusable { self.outbound[&(from, to)] } else { self.open(from, acceptor, now) };
        let forward = true;
        self.transmit(now, rng, id, forward, bytes)
    }

    fn add_connection(&mut self, opener: ProcessId, acceptor: ProcessId, now: Instant) -> u64 {
        self.last_id += 1;
        let connection = Connection {
            opener,
            acceptor,
            closed: false,
            delivers_after_close: false,
            mute: false,
            is_greeted: false,
            to_acceptor: Stream::new(now),
            to_opener: Stream::new(now),
        };
        self.connections.insert(self.last_id, connection);
        self.last_id
    }

    /// Opens a connection, which replaces the one that `opener` had to this node.
    fn open(&mut self, opener: ProcessId, acceptor: ProcessId, now: Instant) -> u64 {
        let id = self.add_connection(opener, acceptor, now);
        if let Some(old) = self.outbound.insert((opener, acceptor.node), id) {
            self.abort(old);
        }
        id
    }

    /// Sends on an existing connection. Nothing is sent if the connection is gone.
    pub(crate) fn reply(
        &mut self,
        now: Instant,
        rng: &mut Rng,
        from: ProcessId,
        connection: u64,
        bytes: Bytes,
    ) -> Vec<(Instant, Delivery)> {
        let Some(&Connection { opener, acceptor, .. }) = self.connections.get(&connection) else {
            return Vec::new();
        };
        let forward = opener == from;
        assert!(forward || acceptor == from, "a replica answers on its own connections");
        self.transmit(now, rng, connection, forward, bytes)
    }

    /// Applies partitions and random faults to a packet. Returns each copy that arrives, with its time.
    fn transmit(
        &mut self,
        now: Instant,
        rng: &mut Rng,
        id: u64,
        forward: bool,
        bytes: Bytes,
    ) -> Vec<(Instant, Delivery)> {
        let Some(connection) = self.connections.get(&id).filter(|connection| connection.works()) else {
            return Vec::new();
        };
        let (from, to) = connection.ends(forward);
        let block = self.block_of_packet(from.node, to.node, now, bytes.len());
        let departs_at = match block.map(|block| (block.stop, block.until)) {
            Some((Stop::Lose, _)) => return Vec::new(),
            Some((Stop::Hold, until)) => until,
            // The packet is stuck, and so is everything after it on this connection.
            Some((Stop::Large, _)) => {
                self.connections.entry(id).and_modify(|connection| connection.mute = true);
                return Vec::new();
            }
            Some((Stop::Transfers, _)) | None => now,
        };
        let weather = self.weather_at(now);
        if rng.chance(weather.lost) {
            return Vec::new();
        }

        let transfer_time = self.transfer_time(bytes.len());
        let stream = self.connections.get_mut(&id).expect("it was found above").stream(forward);
        let mut deliveries = Vec::new();
        // A plan without echoes spends no random draw on them.
        if weather.echoed > 0 && rng.chance(weather.echoed) {
            let arrives_at = departs_at + weather.delay + rng.any_scale(MAX_ECHO_DELAY);
            stream.last_echo_arrival = stream.last_echo_arrival.max(arrives_at);
            let echo = Delivery { connection: id, forward, bytes: bytes.clone(), is_echo: true };
            deliveries.push((arrives_at, echo));
        }

        let bytes = if rng.chance(weather.damaged) { damage(rng, &bytes) } else { bytes };
        let copies = if rng.chance(weather.doubled) { 2 } else { 1 };
        for _ in 0..copies {
            let mut delay = weather.delay + rng.between(Duration::ZERO, weather.jitter);
            if rng.chance(weather.late) {
                delay = rng.between(delay, delay * 100);
            }
            let after_earlier_bytes = stream.last_arrival + Duration::from_micros(1);
            let arrives_at = (departs_at + delay).max(after_earlier_bytes) + transfer_time;
            stream.last_arrival = arrives_at;
            let delivery = Delivery { connection: id, forward, bytes: bytes.clone(), is_echo: false };
            deliveries.push((arrives_at, delivery));
        }
        deliveries
    }

    /// How long a packet of this length occupies its connection.
    pub(crate) fn transfer_time(&self, len: usize) -> Duration {
        let extra = if len >= LONG_PACKET { self.long_packet_takes } else { Duration::ZERO };
        extra + self.byte_takes * u32::try_from(len).unwrap_or(u32::MAX)
    }

    /// The delays and rates of faults at this time, including those of a storm.
    fn weather_at(&self, now: Instant) -> Weather {
        let mut weather = self.weather;
        if now < self.storm_until {
            weather.lost += 150;
            weather.doubled += 150;
            weather.late += 200;
        }
        weather
    }

    /// Delivers bytes, and returns the messages of the packets that they complete. A broken packet closes the
    /// connection [WIRE-49].
    pub(crate) fn arrive(
        &mut self,
        delivery: &Delivery,
        pid_of: impl Fn(usize) -> Option<ProcessId>,
    ) -> Option<Arrival> {
        if delivery.is_echo {
            return self.echo(delivery, pid_of);
        }
        let connection = self.connections.get_mut(&delivery.connection)?;
        let is_aborted = connection.closed && !connection.delivers_after_close;
        if connection.mute || is_aborted {
            return None;
        }
        let (from, to) = connection.ends(delivery.forward);
        let has_receiver_ended = pid_of(to.node) != Some(to);
        if has_receiver_ended {
            self.abort(delivery.connection);
            return None;
        }
        let decoder = &mut connection.stream(delivery.forward).decoder;
        decoder.feed(&delivery.bytes);
        let mut messages = Vec::new();
        loop {
            match decoder.poll() {
                Ok(Some(message)) => messages.push(message),
                // A damaged length field can make the decoder wait for ever. Nobody notices that until the
                // connection breaks, as every real connection does in the end. So the healed network breaks
                // it.
                Ok(None) if self.healed && decoder.buffered() > 0 => {
                    self.abort(delivery.connection);
                    break;
                }
                Ok(None) => break,
                Err(_) => {
                    self.abort(delivery.connection);
                    break;
                }
            }
        }
        Some(Arrival { from, to, connection: delivery.connection, messages })
    }

    /// Delivers a duplicate. A duplicate of an answer reaches only the process that opened the connection.
    /// Any other may also reach a later process of the node, on a new connection whose answers nobody reads.
    fn echo(&mut self, delivery: &Delivery, pid_of: impl Fn(usize) -> Option<ProcessId>) -> Option<Arrival> {
        let (from, addressee) = self.connections.get(&delivery.connection)?.ends(delivery.forward);
        let to = pid_of(addressee.node)?;
        let connection = if to == addressee {
            delivery.connection
        } else if delivery.forward {
            let unread = self.add_connection(from, to, Instant(0));
            self.abort(unread);
            unread
        } else {
            return None;
        };
        let mut decoder = PacketDecoder::new(PACKET_LIMIT);
        decoder.feed(&delivery.bytes);
        Some(Arrival { from, to, connection, messages: decoder.poll().ok()?.into_iter().collect() })
    }

    /// Closes a connection, and queues a notice for both ends.
    pub(crate) fn close(&mut self, id: u64, delivers_after_close: bool) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        if !connection.closed {
            let link = (connection.opener, connection.acceptor.node);
            let is_current = self.outbound.get(&link) == Some(&id);
            if is_current {
                self.broken.push(link);
            }
            self.closed.push((connection.to_opener.drained_at(), connection.opener, id));
            self.closed.push((connection.to_acceptor.drained_at(), connection.acceptor, id));
        }
        connection.closed = true;
        connection.delivers_after_close = delivers_after_close;
    }

    /// Closes a connection, and loses the bytes in flight.
    fn abort(&mut self, id: u64) {
        let delivers_after_close = false;
        self.close(id, delivers_after_close);
    }

    /// Takes one end of a closed connection, and the time at which it notices that.
    pub(crate) fn take_closed(&mut self) -> Option<(Instant, ProcessId, u64)> {
        self.closed.pop()
    }

    /// Closes a connection that this process has accepted. One that it has opened stays open [HARD-23].
    pub(crate) fn disconnect(&mut self, acceptor: ProcessId, id: u64, delivers_after_close: bool) {
        if self.connections.get(&id).is_some_and(|connection| connection.acceptor == acceptor) {
            self.close(id, delivers_after_close);
        }
    }

    /// Takes one process that has not been told of a broken connection, and the node at its other end.
    pub(crate) fn take_broken(&mut self) -> Option<(ProcessId, usize)> {
        self.broken.pop()
    }

    /// Gives up the connection of a process to a node. What is in flight may still arrive.
    pub(crate) fn hang_up(&mut self, from: ProcessId, to: usize, delivers_after_close: bool) {
        if let Some(id) = self.outbound.get(&(from, to)).copied() {
            self.close(id, delivers_after_close);
        }
    }

    /// The open connections whose two ends satisfy `is_pair`, in either order.
    fn between(&self, is_pair: impl Fn(ProcessId, ProcessId) -> bool) -> Vec<u64> {
        let has_pair = |connection: &Connection| {
            is_pair(connection.opener, connection.acceptor) || is_pair(connection.acceptor, connection.opener)
        };
        let open = self.outbound.values().copied();
        open.filter(|id| !self.connections[id].closed && has_pair(&self.connections[id])).collect()
    }

    /// Breaks all connections between two nodes.
    pub(crate) fn reset(&mut self, a: usize, b: usize, delivers_after_close: bool) {
        for id in self.between(|one, other| (one.node, other.node) == (a, b)) {
            self.close(id, delivers_after_close);
        }
    }

    /// Makes the open connections between a node and these others deliver nothing, while they stay open.
    pub(crate) fn mute(&mut self, node: usize, others: &[usize]) {
        for id in self.between(|one, other| one.node == node && others.contains(&other.node)) {
            self.connections.entry(id).and_modify(|connection| connection.mute = true);
        }
    }

    /// Closes the connections of a process that has ended. What it has sent may still arrive.
    pub(crate) fn ended(&mut self, pid: ProcessId) {
        self.addresses.set_listening(pid.node, false);
        let delivers_after_close = true;
        for id in self.between(|one, _| one == pid) {
            self.close(id, delivers_after_close);
        }
    }
}

/// Flips one bit of the packet.
fn damage(rng: &mut Rng, bytes: &Bytes) -> Bytes {
    let mut damaged = bytes.to_vec();
    let offset = rng.index(damaged.len());
    if let Some(byte) = damaged.get_mut(offset) {
        *byte ^= 1 << rng.below(8);
    }
    damaged.into()
}
