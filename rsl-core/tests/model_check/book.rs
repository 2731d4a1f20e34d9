//! The states of single replicas and the messages that a check has met, by number, and the steps between them.
//!
//! A step of one replica depends on that replica alone. So it is computed once, and looked up afterwards.

use std::collections::HashMap;
use std::sync::Arc;

use rsl_core::engine::Role;
use rsl_core::wire::Message;

use super::facts::Facts;
use super::replica::{Queries, Remains, Replica, Script, Told};

/// One replica in one state, and how to get there.
pub(crate) struct Local {
    pub(crate) script: Script,
    pub(crate) facts: Facts,
    pub(crate) role: Role,
    pub(crate) is_primary: bool,
    pub(crate) configuration: u32,
    pub(crate) has_unsynced: bool,
    pub(crate) queries: Queries,
    /// The member that a pending transfer asks.
    pub(crate) source: Option<u64>,
}

/// A message with its sender and receiver.
pub(crate) struct Packet {
    pub(crate) from: u64,
    pub(crate) to: u64,
    pub(crate) message: Message,
}

/// What happens to one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Event {
    /// The packet of this number arrives.
    Deliver(usize),
    Sync,
    Promote,
    Request(u8),
    /// It hears from the replica in this state, which the next set adds.
    Introduce(usize),
    /// It is asked to change to the next set.
    Change,
    Restart(Remains),
    /// The replica in this state serves the pending transfer.
    Serve(usize),
}

/// The state after a step, and the packets that the step sends.
pub(crate) type Step = (usize, Vec<usize>);

#[derive(Default)]
pub(crate) struct Book {
    /// The members of each configuration, from number 1 on.
    pub(crate) sets: Vec<Vec<u64>>,
    /// Appends are durable at once: fewer states.
    pub(crate) syncs_at_once: bool,
    /// Replicas crash, besides losing files.
    pub(crate) has_crashes: bool,
    pub(crate) locals: Vec<Arc<Local>>,
    pub(crate) packets: Vec<Packet>,
    local_numbers: HashMap<u64, usize>,
    packet_numbers: HashMap<(u64, u64, Vec<u8>), usize>,
    steps: HashMap<(usize, Event), Step>,
}

impl Book {
    /// The number of the state that `replica` is in.
    pub(crate) fn local(&mut self, replica: Replica) -> usize {
        *self.local_numbers.entry(replica.key()).or_insert_with(|| {
            self.locals.push(Arc::new(Local {
                role: replica.engine.role(),
                is_primary: replica.engine.is_primary(),
                configuration: replica.engine.status().configuration,
                has_unsynced: replica.has_unsynced(),
                source: replica.fetch.map(|fetch| fetch.source),
                script: replica.script,
                facts: replica.facts,
                queries: replica.queries,
            }));
            self.locals.len() - 1
        })
    }

    pub(crate) fn packet(&mut self, from: u64, to: u64, message: Message) -> usize {
        *self.packet_numbers.entry((from, to, message.encode().unwrap().to_vec())).or_insert_with(|| {
            self.packets.push(Packet { from, to, message });
            self.packets.len() - 1
        })
    }

    pub(crate) fn step(&mut self, from: usize, event: Event) -> Step {
        if let Some(known) = self.steps.get(&(from, event)) {
            return known.clone();
        }
        let mut replica = self.locals[from].script.replay();
        match event {
            Event::Deliver(number) => {
                let Packet { from, message, .. } = &self.packets[number];
                replica.tell(Told::Message { from: *from, message: Box::new(message.clone()) });
            }
            Event::Sync => replica.tell(Told::Synced),
            Event::Promote => replica.tell(Told::Promote),
            Event::Request(value) => replica.tell(Told::Request(value.into())),
            Event::Introduce(added) => replica.tell(self.locals[added].script.replay().introduction()),
            Event::Change => {
                replica.tell(Told::Change(self.sets[self.locals[from].configuration as usize].clone()));
            }
            Event::Restart(remains) => replica = self.restart(replica, remains),
            Event::Serve(source) => {
                let fetch = replica.fetch.as_ref().expect("a transfer is pending");
                replica.tell(self.locals[source].script.replay().serve(fetch));
            }
        }
        while (self.syncs_at_once || replica.has_stopped) && replica.has_unsynced() {
            replica.tell(Told::Synced);
        }
        let mut sent = std::mem::take(&mut replica.sent);
        if replica.has_stopped {
            replica = self.restart(replica, Remains::Synced);
            sent.append(&mut replica.sent);
        }
        // Status queries are delivered by the rounds of the model.
        sent.retain(|(_, message)| !matches!(message, Message::StatusQuery(_)));
        let sent = sent.into_iter().map(|(to, message)| self.packet(replica.member, to, message)).collect();
        let step = (self.local(replica), sent);
        self.steps.insert((from, event), step.clone());
        step
    }

    fn restart(&self, replica: Replica, remains: Remains) -> Replica {
        let mut start = replica.crash(remains);
        if self.has_crashes {
            start.facts.forgive_lost_promises();
        }
        Replica::start(Arc::new(start))
    }
}
