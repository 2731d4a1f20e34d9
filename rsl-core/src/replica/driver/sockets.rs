//! Gives the node access to the packet service and the clocks.

use std::time::{Duration, UNIX_EPOCH};

use crate::engine::{Event, PeerLink};
use crate::net::{NetEvent, PacketService};
use crate::node::{Environment, NodeEvent};
use crate::replica::peers::Members;
use crate::replica::shared::Shared;
use crate::types::Instant;
use crate::wire::Announcement;

pub(super) struct Sockets<'a> {
    pub(super) shared: &'a Shared,
    pub(super) net: &'a mut PacketService,
    pub(super) members: &'a mut Members,
    /// The events that the packet service has reported since the loop's last iteration.
    pub(super) events: &'a mut Vec<NetEvent>,
}

impl Sockets<'_> {
    /// Reports the members whose slow packets make progress, and the connections that have closed.
    #[cold]
    fn add_connection_events(&mut self, arrived: &mut Vec<NodeEvent>) {
        arrived.extend(
            self.net.take_moving().into_iter().map(|member| NodeEvent::Engine(Event::Traffic(member))),
        );
        arrived.extend(self.net.take_ended().into_iter().map(NodeEvent::ConnectionEnded));
        arrived.extend(self.net.take_reset().into_iter().map(NodeEvent::Reset));
    }
}

impl Environment for Sockets<'_> {
    fn receive(&mut self, arrived: &mut Vec<NodeEvent>) {
        let now = self.now();
        self.net.turn(now, self.events);

        // The list has one entry for each message that can carry an announcement, in the same order.
        let mut announcements = self.net.take_announcements().into_iter();
        for event in self.events.drain(..) {
            match event {
                NetEvent::Message { from, message } => {
                    self.shared.counters.received();
                    let announcement = if Announcement::fits(&message) {
                        announcements.next().flatten().map(Box::new)
                    } else {
                        None
                    };
                    // A test can cut this replica off from a member.
                    if self.shared.hears(message.header().member) {
                        arrived.push(NodeEvent::Packet(from, message, announcement));
                    }
                }
                NetEvent::Unreachable(member) => {
                    self.members.unreachable(member, self.net);
                    arrived.push(NodeEvent::Engine(Event::Closed(member)));
                }
            }
        }
        if self.net.has_connection_news() {
            self.add_connection_events(arrived);
        }
        self.members.check_addresses(now, self.net);
    }

    fn now(&self) -> Instant {
        self.shared.clock.now()
    }

    fn date(&self) -> Duration {
        self.shared.wall_clock.now().duration_since(UNIX_EPOCH).unwrap_or_default()
    }

    fn links(&self) -> Vec<PeerLink> {
        self.net.links()
    }

    fn has_legacy_peers(&self) -> bool {
        self.net.has_legacy_peers()
    }
}
