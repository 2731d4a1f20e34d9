//! Checks for leaks: a replica must forget what it knows about a connection when that connection ends.

use super::checker::Violation;
use crate::world::network::ProcessId;
use crate::world::{Check, World};
use rsl_core_node::NodeEvent;
use rsl_core_protocol::engine::ConnectionId;

impl World<'_> {
    pub(crate) fn end_connection(&mut self, pid: ProcessId, connection: u64) {
        let Some(process) = self.process(pid) else { return };
        let was_used = process.connections.remove(&connection);
        if was_used {
            self.arrive(pid, NodeEvent::ConnectionEnded(ConnectionId(connection)));
        }
    }

    /// Runs after a turn, when the node has read its sockets. A table that only grows would need thousands of
    /// faults to fill, so the first leaked entry is a violation [V7-27].
    pub(crate) fn check_tables(&mut self, pid: ProcessId) -> Check {
        let Some(process) = self.process(pid) else { return Ok(()) };
        match process.node.known_connections().iter().find(|known| !process.connections.contains(&known.0)) {
            Some(ConnectionId(closed)) => Err(Violation::new(
                "limits",
                format!("node {} remembers the closed connection {closed}", pid.node),
            )),
            None => Ok(()),
        }
    }
}
