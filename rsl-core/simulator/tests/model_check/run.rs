//! One run without faults, in which time passes: it leads to the first state of a check, and continues the
//! others.

use std::sync::Arc;
use std::time::Duration;

use rsl_core_protocol::engine::Role;
use rsl_core_protocol::types::Instant;

use super::replica::{Packet, Remains, Replica, Start, Told};

/// How long a set may take to serve: six election delays.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Replicas whose messages arrive at once and in order.
pub(crate) struct Run {
    pub(crate) replicas: Vec<Replica>,
    /// The members that get no messages and no time.
    pub(crate) away: Vec<u64>,
    /// All messages so far.
    pub(crate) messages: Vec<Packet>,
    now: Instant,
    requests: u64,
}

impl Run {
    /// `requests`: the number of the first request.
    pub(crate) fn start(starts: Vec<Start>, requests: u64) -> Run {
        let now = starts[0].now;
        let replicas = starts.into_iter().map(|start| Replica::start(Arc::new(start))).collect();
        Run { replicas, away: Vec::new(), messages: Vec::new(), now, requests }
    }

    fn present(&self) -> impl Iterator<Item = &Replica> {
        self.replicas.iter().filter(|replica| !self.away.contains(&replica.member))
    }

    fn place(&self, member: u64) -> Option<usize> {
        let place = self.replicas.iter().position(|replica| replica.member == member);
        place.filter(|_| !self.away.contains(&member))
    }

    /// Syncs, delivers and serves until nothing is left to do.
    fn settle(&mut self) {
        for _ in 0..1000 {
            if !(0..self.replicas.len()).fold(false, |worked, place| self.work(place) | worked) {
                return;
            }
        }
        self.replicas[0].facts.breaks("the set does not come to rest".to_owned());
    }

    /// True if the replica had something to do.
    fn work(&mut self, place: usize) -> bool {
        let replica = &mut self.replicas[place];
        if replica.has_unsynced() {
            replica.tell(Told::Synced);
        } else if !replica.sent.is_empty() {
            for packet in std::mem::take(&mut replica.sent) {
                if let Some(receiver) = self.place(packet.to) {
                    self.replicas[receiver].tell(Told::Packet(Arc::new(packet.clone())));
                }
                self.messages.push(packet);
            }
        } else if replica.has_stopped {
            let start = self.replicas.remove(place).crash(Remains::Synced);
            self.replicas.insert(place, Replica::start(Arc::new(start)));
        } else if let Some(fetch) = &self.replicas[place].fetch {
            let source = self.place(fetch.source).expect("a source has answered or invited in this run");
            let told = self.replicas[source].serve(fetch);
            self.replicas[place].tell(told);
        } else {
            return false;
        }
        true
    }

    /// Lets time pass, from one timer to the next, until `done`. False if that takes too long, or a rule is
    /// broken.
    fn until(&mut self, mut done: impl FnMut(&mut Run) -> bool) -> bool {
        let end = self.now + WAIT_TIMEOUT;
        loop {
            self.settle();
            if self.replicas.iter().any(|replica| replica.facts.broken.is_some()) {
                return false;
            }
            if done(self) {
                return true;
            }
            self.settle();
            let next = self.present().filter_map(|replica| replica.node.deadline()).min();
            let Some(next) = next.filter(|next| *next <= end) else { return false };
            self.advance(next.since(self.now));
        }
    }

    /// Lets this time pass in one step.
    pub(crate) fn advance(&mut self, time: Duration) {
        self.now = self.now + time;
        for replica in self.replicas.iter_mut().filter(|replica| !self.away.contains(&replica.member)) {
            replica.tell(Told::Time(self.now));
        }
    }

    /// Whether a primary executes a new request in time.
    pub(crate) fn serves(&mut self) -> bool {
        self.until(|run| {
            let Some(primary) = run.replicas.iter().position(|replica| replica.engine().is_primary()) else {
                return false;
            };
            run.requests += 1;
            run.replicas[primary].tell(Told::Submit(run.requests));
            run.settle();
            run.replicas[primary].facts.has_executed(run.requests)
        })
    }

    /// Whether all members of the newest configuration that are present vote in it in time. `sets` has the
    /// members of each.
    pub(crate) fn all_vote(&mut self, sets: &[Vec<u64>]) -> bool {
        self.until(|run| run.do_all_vote(sets))
    }

    fn do_all_vote(&self, sets: &[Vec<u64>]) -> bool {
        let newest = self.present().map(|replica| replica.engine().status().configuration).max().unwrap();
        let mut members =
            self.present().filter(|replica| sets[newest as usize - 1].contains(&replica.member));
        members.all(|replica| {
            replica.facts.has_voted_in(newest) && replica.engine().role() != Role::Initializing
        })
    }

    /// Member 1 changes to `set`, after it has heard from the members that this adds.
    pub(crate) fn change(&mut self, set: &[u64], added: &[u64]) {
        for member in added {
            let introduction = self.replicas[self.place(*member).unwrap()].script.replay().introduction(set);
            self.replicas[0].tell(introduction);
        }
        self.replicas[0].tell(Told::Change(set.to_vec()));
    }

    /// Executes requests until every member has saved a checkpoint.
    pub(crate) fn checkpoint(&mut self) {
        let saved = |replica: &Replica| replica.engine().status().log_range.checkpointed_decree;
        for place in 0..self.replicas.len() {
            let replica = &mut self.replicas[place];
            if matches!(replica.engine().role(), Role::Primary | Role::Secondary) {
                let before = saved(replica);
                replica.tell(Told::Save);
                assert!(
                    (0..4).any(|_| self.serves() && saved(&self.replicas[place]) > before),
                    "no checkpoint"
                );
            }
        }
    }

    /// Ends the run with the same time at all replicas.
    pub(crate) fn return_all(&mut self) {
        for replica in self.replicas.iter_mut().filter(|replica| self.away.contains(&replica.member)) {
            replica.tell(Told::Time(self.now));
            replica.sent.clear();
        }
    }

    /// Lets member 1 lead, and all others follow it.
    pub(crate) fn lead(&mut self, sets: &[Vec<u64>]) {
        let leads = self.until(|run| {
            if run.replicas[0].engine().role() == Role::Secondary {
                run.replicas[0].tell(Told::Promote);
                run.settle();
            }
            run.replicas[0].engine().is_primary() && run.do_all_vote(sets)
        });
        let broken: Vec<_> = self.replicas.iter().map(|replica| &replica.facts.broken).collect();
        assert!(leads, "member 1 does not come to lead: {broken:?}");
    }
}
