//! A queue pair with its completions: what the network card sends and receives, one buffer at a time.

use std::collections::VecDeque;
use std::io;
use std::mem::forget;
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd, RawFd};
use std::ptr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rdma_mummy_sys::{ibv_ack_cq_events, ibv_get_cq_event, ibv_req_notify_cq};
use sideway::ibverbs::AccessFlags;
use sideway::ibverbs::address::{AddressHandleAttribute, Gid};
use sideway::ibverbs::completion::{
    BasicCompletionQueue, CompletionChannel, CompletionQueue as _, GenericCompletionQueue,
    PollCompletionQueueError, WorkCompletionStatus,
};
use sideway::ibverbs::device_context::Mtu;
use sideway::ibverbs::queue_pair::{
    BasicQueuePair, PostSendGuard as _, QueuePair as _, QueuePairAttribute, QueuePairState, QueuePairType,
    SetScatterGatherEntry as _, WorkRequestFlags,
};

use crate::buffers::{Buffers, LENGTH, SIZE};
use crate::device::Port;
use crate::removal::OnDevice;

/// The number of buffers for each direction.
pub(crate) const DEPTH: u32 = 32;
/// The bit of a work request's number that tells sending from receiving.
const SENDING: u64 = 1 << 32;
/// The card repeats a packet after 4 us << 14 = 67 ms without an acknowledgement, and gives up after 6
/// attempts. Some drivers take 7 for no limit.
const ACKNOWLEDGED: u8 = 14;
const ATTEMPTS: u8 = 6;
/// The connection fails if no send completes for this long. Some cards retry for longer than they are told,
/// and a primary without a majority steps down after some seconds.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(1);
/// The timer code (0.64 ms) and the number of retries if the receiver has no buffer ready. The lane's flow
/// control prevents that case.
const NOT_READY: (u8, u8) = (12, 6);
const HOPS: u8 = 64;

/// Where the queue pair of the peer is.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Peer {
    pub(crate) gid: std::net::Ipv6Addr,
    pub(crate) lid: u16,
    pub(crate) number: u32,
    pub(crate) first_packet: u32,
    pub(crate) mtu: Mtu,
}

/// A message that has arrived.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arrived {
    pub(crate) buffer: usize,
    pub(crate) length: usize,
    /// The message's immediate data, in which the lane returns credits.
    pub(crate) number: u32,
}

/// A reliable connection. The card owns a send buffer unless it is in `free`. It owns a receive buffer from
/// the call of `receive` until the buffer appears in `arrived`.
#[derive(Debug)]
pub(crate) struct QueuePair {
    // Declared first, so that it is dropped before the buffers that it uses.
    pair: OnDevice<BasicQueuePair>,
    completions: OnDevice<Arc<BasicCompletionQueue>>,
    channel: OnDevice<Arc<CompletionChannel>>,
    /// Whether an event will be reported: the next completion causes one, or has done so already.
    is_armed: bool,
    /// The number of the local port, and the index of its address.
    port: (u8, u8),
    pub(crate) receiving: Buffers,
    pub(crate) sending: Buffers,
    free: Vec<usize>,
    /// The lengths of the messages in the send buffers.
    lengths: Vec<usize>,
    /// The number of bytes that have arrived at the peer.
    pub(crate) confirmed: u64,
    /// When the wait for the next send completion began. `None` if no send is pending.
    waits_since: Option<Instant>,
    pub(crate) arrived: VecDeque<Arrived>,
}

impl QueuePair {
    /// Creates a queue pair that can receive as soon as it is connected.
    pub(crate) fn new(port: &Port) -> io::Result<QueuePair> {
        let channel = port.context.create_comp_channel().map_err(io::Error::other)?;
        let channel = OnDevice::new(channel, port, close_channel);
        channel.set_nonblocking(true)?;
        let completions = port
            .context
            .create_cq_builder()
            .setup_cqe(2 * DEPTH)
            .setup_comp_channel(&channel, 0)
            .build()
            .map_err(io::Error::other)?;
        let completions = OnDevice::new(completions, port, forget);
        let generic = GenericCompletionQueue::from(Arc::clone(&completions));
        let pair = port
            .domain
            .create_qp_builder()
            .setup_qp_type(QueuePairType::ReliableConnection)
            .setup_max_send_wr(DEPTH)
            .setup_max_recv_wr(DEPTH)
            .setup_max_send_sge(1)
            .setup_max_recv_sge(1)
            .setup_send_cq(generic.clone())
            .setup_recv_cq(generic)
            .build()
            .map_err(io::Error::other)?;
        let mut pair = OnDevice::new(pair, port, forget);
        let mut state = QueuePairAttribute::new();
        state
            .setup_state(QueuePairState::Init)
            .setup_pkey_index(0)
            .setup_port(port.number)
            .setup_access_flags(AccessFlags::LocalWrite);
        pair.modify(&state).map_err(io::Error::other)?;
        let depth = DEPTH as usize;
        let mut new = QueuePair {
            pair,
            completions,
            channel,
            is_armed: false,
            port: (port.number, port.gid_index),
            receiving: Buffers::new(&port.domain, depth)?,
            sending: Buffers::new(&port.domain, depth)?,
            free: (0..depth).collect(),
            lengths: vec![0; depth],
            confirmed: 0,
            waits_since: None,
            arrived: VecDeque::new(),
        };
        (0..depth).try_for_each(|buffer| new.receive(buffer))?;
        Ok(new)
    }

    pub(crate) fn number(&self) -> u32 {
        self.pair.qp_number()
    }

    /// Becomes readable when something has completed after [`is_idle`](Self::is_idle) returned true.
    pub(crate) fn events(&self) -> RawFd {
        self.channel.as_raw_fd()
    }

    /// Connects to the queue pair of the peer. `first_packet` is the number of this side's first packet.
    pub(crate) fn connect(&mut self, peer: &Peer, first_packet: u32) -> io::Result<()> {
        let (port, gid_index) = self.port;
        let mut way = AddressHandleAttribute::new();
        way.setup_dest_lid(peer.lid)
            .setup_port(port)
            .setup_service_level(0)
            .setup_grh_src_gid_index(gid_index)
            .setup_grh_dest_gid(&Gid::from(peer.gid))
            .setup_grh_hop_limit(HOPS);
        let mut receive = QueuePairAttribute::new();
        receive
            .setup_state(QueuePairState::ReadyToReceive)
            .setup_path_mtu(peer.mtu)
            .setup_dest_qp_num(peer.number)
            .setup_rq_psn(peer.first_packet)
            .setup_max_dest_read_atomic(0)
            .setup_min_rnr_timer(NOT_READY.0)
            .setup_address_vector(&way);
        self.pair.modify(&receive).map_err(io::Error::other)?;
        let mut send = QueuePairAttribute::new();
        send.setup_state(QueuePairState::ReadyToSend)
            .setup_sq_psn(first_packet)
            .setup_timeout(ACKNOWLEDGED)
            .setup_retry_cnt(ATTEMPTS)
            .setup_rnr_retry(NOT_READY.1)
            .setup_max_read_atomic(0);
        self.pair.modify(&send).map_err(io::Error::other)
    }

    /// The number of free buffers for sending.
    pub(crate) fn free(&self) -> usize {
        self.free.len()
    }

    /// Sends a message, with `number` as its immediate data. `fill` writes the message and returns its
    /// length. There must be a free buffer.
    pub(crate) fn send(&mut self, number: u32, fill: impl FnOnce(&mut [u8]) -> usize) -> io::Result<usize> {
        let buffer = self.free.pop().ok_or(io::ErrorKind::WouldBlock)?;
        let length = fill(self.sending.bytes(buffer));
        assert!(length <= SIZE, "a message fits into its buffer");
        self.lengths[buffer] = length;
        let (key, address) = self.sending.place(buffer);
        let mut post = self.pair.start_post_send();
        let request = post
            .construct_wr(SENDING | buffer as u64, WorkRequestFlags::Signaled)
            .setup_send_imm(number.to_be());
        // SAFETY: the buffer is registered, `length` bytes are within it, and nobody uses it until it is free
        // again.
        unsafe { request.setup_sge(key, address, u32::try_from(length).map_err(io::Error::other)?) };
        post.post().map_err(io::Error::other)?;
        self.waits_since.get_or_insert_with(Instant::now);
        Ok(length)
    }

    /// Gives a receive buffer back to the card.
    pub(crate) fn receive(&mut self, buffer: usize) -> io::Result<()> {
        let (key, address) = self.receiving.place(buffer);
        let mut post = self.pair.start_post_recv();
        // SAFETY: the buffer is registered, and nobody uses it until the card has written into it.
        unsafe { post.construct_wr(buffer as u64).setup_sge(key, address, LENGTH) };
        post.post().map_err(io::Error::other)
    }

    /// Takes note of what has completed. Returns whether there was anything.
    ///
    /// # Errors
    /// When the connection has failed.
    pub(crate) fn poll(&mut self) -> io::Result<bool> {
        let completed = match self.completions.start_poll() {
            Ok(completed) => completed,
            Err(PollCompletionQueueError::CompletionQueueEmpty) => {
                return if self.waits_since.is_some_and(|since| since.elapsed() > COMPLETION_TIMEOUT) {
                    Err(io::Error::new(io::ErrorKind::TimedOut, "RDMA: the peer acknowledges nothing"))
                } else {
                    Ok(false)
                };
            }
            Err(error) => return Err(io::Error::other(error)),
        };
        for one in completed {
            let status = WorkCompletionStatus::from(one.status());
            if !matches!(status, WorkCompletionStatus::Success) {
                return Err(io::Error::new(io::ErrorKind::ConnectionReset, format!("RDMA: {status:?}")));
            }
            let request = one.wr_id();
            let buffer = usize::try_from(request & !SENDING).map_err(io::Error::other)?;
            if request & SENDING == 0 {
                let length = usize::try_from(one.byte_len()).map_err(io::Error::other)?;
                self.arrived.push_back(Arrived { buffer, length, number: u32::from_be(one.imm_data()) });
            } else {
                self.free.push(buffer);
                self.confirmed += self.lengths[buffer] as u64;
                self.waits_since = (self.free.len() < DEPTH as usize).then(Instant::now);
            }
        }
        Ok(true)
    }

    /// Whether nothing has completed. The next completion then causes an event.
    pub(crate) fn is_idle(&mut self) -> io::Result<bool> {
        if !self.is_armed {
            // SAFETY: the completion queue is alive.
            let error = unsafe { ibv_req_notify_cq(self.completions.cq().as_ptr(), 0) };
            if error != 0 {
                return Err(io::Error::from_raw_os_error(error));
            }
            self.is_armed = true;
        }
        Ok(!self.poll()?)
    }

    /// Consumes the channel's events. Call this only after the event loop has reported them, because it would
    /// otherwise miss its wake-up.
    pub(crate) fn take_events(&mut self) {
        let (mut queue, mut context) = (ptr::null_mut(), ptr::null_mut());
        // SAFETY: channel and queue are alive; the channel does not block, and belongs to this queue alone.
        unsafe {
            let channel = self.channel.comp_channel().as_ptr();
            while ibv_get_cq_event(channel, &raw mut queue, &raw mut context) == 0 {
                // The queue cannot be destroyed while an event is not acknowledged.
                ibv_ack_cq_events(queue, 1);
            }
        }
        self.is_armed = false;
    }
}

/// Closes the descriptor of a channel whose device is gone.
fn close_channel(channel: Arc<CompletionChannel>) {
    // SAFETY: the channel is never destroyed, so nothing else closes the descriptor, and its queue pair does
    // not use it again.
    drop(unsafe { OwnedFd::from_raw_fd(channel.as_raw_fd()) });
    forget(channel);
}
