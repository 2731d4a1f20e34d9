//! The inputs and outputs of a node: events and actions.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use super::{Batch, Written};
use crate::engine::{
    Apply, BootstrapResult, BootstrapToken, ConnectionId, Destination, Event, Fate, FetchId, FetchKind,
    Origin, PeerLink, Question, QuestionId, ReadToken, Report, Role, StopReason, Write,
};
use crate::files::DirectoryCheck;
use crate::storage::LogWriteError;
use crate::types::{Configuration, Decree, Instant, MemberId};
use crate::wire::{Announcement, Message};

/// Something that has happened outside the node.
#[derive(Debug)]
pub enum NodeEvent {
    /// A message has arrived at the packet port, possibly followed by the sender's `Announcement`. The
    /// message is passed to the engine unless it comes from another set.
    Packet(Origin, Message, Option<Box<Announcement>>),
    /// An event to pass to the engine.
    Engine(Event),
    /// The result of one or more [`Action::Write`].
    Written(Result<Written, LogWriteError>),
    /// The result of [`Action::StoreIdentity`].
    IdentityStored(io::Result<()>),
    /// The result of [`Action::CheckDirectory`]. `None` if the driver could not run the check.
    DirectoryChecked(Option<Box<DirectoryCheck>>),
    /// This connection has ended, and will deliver no more packets. The driver sends this event for every
    /// packet connection, after its last packet.
    ConnectionEnded(ConnectionId),
    /// The connection to this member has closed. The packets that were queued on it are dropped.
    Reset(MemberId),
    /// The address of this member was resolved, with this packet port.
    Resolved(MemberId, u16),
}

/// The sockets and clocks that a node reads during an iteration of the event loop.
pub trait Environment {
    /// Adds the messages that have arrived from the other members.
    fn receive(&mut self, events: &mut Vec<NodeEvent>);

    /// The monotonic clock.
    fn now(&self) -> Instant;

    /// The wall clock, as the time since 1970.
    fn date(&self) -> Duration;

    /// The connections to the peers of the last [`Action::Peers`].
    fn links(&self) -> Vec<PeerLink>;

    /// Returns whether any connected peer looks like a legacy member, because none of its replies carried an
    /// `Announcement`.
    fn has_legacy_peers(&self) -> bool;
}

/// One thing that the driver has to do. The driver performs the actions in order, before it calls the node
/// again. The process may die between any two actions.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "a box would cost an allocation for each message")]
pub enum Action {
    /// Call [`check_directory`](crate::files::check_directory) in the background, and answer with
    /// [`NodeEvent::DirectoryChecked`].
    CheckDirectory,
    /// Call [`Files::write_identity`](crate::files::Files::write_identity) off the loop, and answer with
    /// [`NodeEvent::IdentityStored`].
    StoreIdentity,
    /// Attach this announcement to all further messages that can carry one, and begin new connections with
    /// this greeting.
    Announce(Box<(Announcement, Message)>),
    /// Replace the list of peers with the other members of this configuration.
    Peers(Configuration),
    /// Queue a message. All records that it depends on are durable.
    Send(Destination, Message),
    /// Close an inbound connection [WIRE-102].
    Disconnect(ConnectionId),
    /// Close the connection to this member, and answer with [`NodeEvent::Reset`].
    Redial(MemberId),
    /// Send the queued messages now, so that a vote is transmitted while this replica writes it to the
    /// log [DEC-11].
    Flush,
    /// Pass this to [`ExecutionOrder::submit`](crate::ExecutionOrder::submit), and wake the execution thread.
    Apply(Vec<Apply>),
    /// Abort these forwarded requests with [`ExecutionOrder::give_back`](crate::ExecutionOrder::give_back).
    GiveBack(Vec<(Write, Fate)>),
    /// Ask the application this question after the queued notifications, and reply with [`Event::Answered`].
    Ask(QuestionId, Question),
    /// After the queued notifications, the driver may ask the application to resolve the addresses of the new
    /// peers.
    Resolve,
    /// The consistent reads up to this token may run once this decree is executed.
    ReadIndex(ReadToken, Decree),
    /// A call of Bootstrap has ended.
    BootstrapEnded(BootstrapToken, BootstrapResult),
    /// Start a transfer: send the message to this learn port.
    Fetch(FetchId, SocketAddr, Box<Message>, FetchKind),
    /// Stop a transfer.
    CancelFetch(FetchId),
    /// Call [`Files::clean_up`](crate::files::Files::clean_up) in the background.
    CleanUp,
    /// Call [`Files::scrub`](crate::files::Files::scrub) in the background.
    Scrub,
    /// Write the batch through [`Appended`](crate::Appended), after all earlier batches. Reply with
    /// [`NodeEvent::Written`] once it is durable.
    Write {
        /// The log records of this iteration of the event loop.
        batch: Batch,
        /// True if the next log entry may be proposed before this one commits. The event loop should then not
        /// block on the write.
        is_urgent: bool,
    },
    /// Publish an `Observation` for readers, statistics and checks.
    Observe(Observation),
    /// Call [`ReplicaNode::end`](super::ReplicaNode::end). No action follows.
    Stop(StopReason),
}

impl Action {
    /// Whether the action must wait until the pending metadata is written. An action waits if it could reveal
    /// that metadata to others, or if it must stay in order with such an action.
    pub(super) const fn waits_for_metadata(&self) -> bool {
        !matches!(
            self,
            Action::CheckDirectory
                | Action::Apply(_)
                | Action::GiveBack(_)
                | Action::ReadIndex(..)
                | Action::Write { .. }
                | Action::Observe(Observation::Role(_))
                | Action::Stop(_)
        )
    }
}

/// An informational event. The protocol does not depend on it.
#[derive(Debug)]
pub enum Observation {
    /// The replica's role has changed.
    Role(Role),
    /// The member that is probably primary, or the empty id [PROTO-126].
    Primary(MemberId),
    /// The first request of a vote was queued for this long.
    Queued(Duration),
    /// The commit latency of a log entry that this replica proposed.
    Voted(Duration),
    /// A report of the engine. It is already in the diagnostic log.
    Report(Report),
    /// A message with this member id was refused, because its sender has another set, address or list of
    /// members.
    Stranger(MemberId),
}
