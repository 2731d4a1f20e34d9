//! The states of single replicas and the messages that a check has met, by number, and the steps between
//! them.
//!
//! A step of one replica depends on that replica alone. So it is computed once, and looked up afterwards.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use rsl_core_protocol::engine::Role;
use rsl_core_protocol::types::{Ballot, Decree};

use super::facts::Facts;
use super::replica::{Packet, Queries, Remains, Replica, Script, Told};

/// The most running replicas that are kept.
const MAX_RUNNING: usize = 2048;

/// One replica in one state, and how to get there.
pub(crate) struct Local {
    pub(crate) script: Script,
    pub(crate) facts: Facts,
    pub(crate) role: Role,
    pub(crate) is_primary: bool,
    pub(crate) configuration: u32,
    pub(crate) promised: Ballot,
    pub(crate) passed: Decree,
    /// See [`Replica::leased`].
    pub(crate) leased: Option<Decree>,
    pub(crate) has_unsynced: bool,
    pub(crate) queries: Queries,
    /// The member that a pending transfer asks.
    pub(crate) source: Option<u64>,
}

/// What happens to one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Event {
    /// The packet of this number arrives.
    Deliver(usize),
    Sync,
    Promote,
    Request(u8),
    Forward(u8),
    /// Its connection to this member closes.
    Close(u64),
    /// Its clock advances.
    Tick(Duration),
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
    pub(crate) packets: Vec<Arc<Packet>>,
    local_numbers: HashMap<u64, usize>,
    packet_numbers: HashMap<(u64, u64, Vec<u8>), usize>,
    steps: HashMap<(usize, Event), Step>,
    /// Replicas that a step has left in these states. Each saves one replay.
    running: HashMap<usize, Replica>,
}

impl Book {
    /// The number of the state that `replica` is in.
    pub(crate) fn local(&mut self, replica: Replica) -> usize {
        let number = *self.local_numbers.entry(replica.key()).or_insert_with(|| {
            let status = replica.engine().status();
            self.locals.push(Arc::new(Local {
                role: replica.engine().role(),
                is_primary: replica.engine().is_primary(),
                configuration: status.configuration,
                promised: status.promised,
                passed: status.passed,
                leased: replica.leased(),
                has_unsynced: replica.has_unsynced(),
                source: replica.fetch.as_ref().map(|fetch| fetch.source),
                script: replica.script.clone(),
                facts: replica.facts.clone(),
                queries: replica.queries.clone(),
            }));
            self.locals.len() - 1
        });
        if self.running.len() >= MAX_RUNNING {
            self.running.clear();
        }
        self.running.entry(number).or_insert(replica);
        number
    }

    pub(crate) fn packet(&mut self, packet: Packet) -> usize {
        let bytes = packet.message.encode_announcing(packet.announcement.as_ref()).unwrap().to_vec();
        *self.packet_numbers.entry((packet.from, packet.to, bytes)).or_insert_with(|| {
            self.packets.push(Arc::new(packet));
            self.packets.len() - 1
        })
    }

    pub(crate) fn step(&mut self, from: usize, event: Event) -> Step {
        if let Some(known) = self.steps.get(&(from, event)) {
            return known.clone();
        }
        let mut replica = self.running.remove(&from).unwrap_or_else(|| self.locals[from].script.replay());
        let next_set = || &self.sets[self.locals[from].configuration as usize];
        match event {
            Event::Deliver(number) => replica.tell(Told::Packet(Arc::clone(&self.packets[number]))),
            Event::Sync => replica.tell(Told::Synced),
            Event::Promote => replica.tell(Told::Promote),
            Event::Request(value) => replica.tell(Told::Request(value.into())),
            Event::Forward(value) => replica.tell(Told::Forward(value.into())),
            Event::Close(peer) => replica.tell(Told::Closed(peer)),
            Event::Tick(time) => replica.tell(Told::Time(replica.now + time)),
            Event::Introduce(added) => {
                replica.tell(self.locals[added].script.replay().introduction(next_set()))
            }
            Event::Change => replica.tell(Told::Change(next_set().clone())),
            Event::Restart(remains) => replica = self.restart(replica, remains),
            Event::Serve(source) => {
                let fetch = replica.fetch.as_ref().expect("a transfer is pending");
                let source =
                    self.running.entry(source).or_insert_with(|| self.locals[source].script.replay());
                replica.tell(source.serve(fetch));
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
        sent.retain(|packet| !packet.is_query());
        let sent = sent.into_iter().map(|packet| self.packet(packet)).collect();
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
