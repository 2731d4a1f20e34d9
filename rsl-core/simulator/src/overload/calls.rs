//! Begins writes in a set without faults, and reports how each one ends for its caller.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::checks::checker::Violation;
use crate::world::clients::Way;
use crate::world::network::ProcessId;
use crate::world::service::{Encoded, costly_payload, payload_of};
use crate::world::{Check, World};
use rsl_core_protocol::types::Instant;

/// A call of `Replicated` waits this much longer than its timeout.
const GRACE: Duration = Duration::from_millis(250);

/// A command, apart from the token that makes it unique.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Command {
    pub(crate) cost: Duration,
    /// The least length of its payload.
    pub(crate) len: usize,
}

/// A write that has not ended. `Caller` identifies who waits for it.
struct Open<Caller> {
    caller: Caller,
    began_at: Instant,
    timeout: Option<Duration>,
}

pub(crate) struct Ended<Caller> {
    pub(crate) caller: Caller,
    pub(crate) began_at: Instant,
    /// How long the answer took. `None` if the write has failed.
    pub(crate) answered_in: Option<Duration>,
}

pub(crate) struct Calls<Caller> {
    /// The open writes at each member, by their tokens.
    open: Vec<BTreeMap<u64, Open<Caller>>>,
    /// The writes that have ended, until the owner takes them.
    pub(crate) ended: Vec<Ended<Caller>>,
    /// The token of the last answer at each member.
    last_answered: Vec<u64>,
    seen_answers: usize,
    seen_aborts: u64,
}

impl<Caller: Copy> Calls<Caller> {
    pub(crate) fn new(members: usize) -> Calls<Caller> {
        Calls {
            open: (0..members).map(|_| BTreeMap::new()).collect(),
            ended: Vec::new(),
            last_answered: vec![0; members],
            seen_answers: 0,
            seen_aborts: 0,
        }
    }

    pub(crate) fn are_open(&self) -> bool {
        self.open.iter().any(|open| !open.is_empty())
    }

    /// Calls `write_anywhere`.
    pub(crate) fn write(
        &mut self,
        world: &mut World<'_>,
        pid: ProcessId,
        caller: Caller,
        (command, timeout): (Command, Duration),
    ) -> Check {
        let request = request(world, pid, command)?;
        if world.submit_write(pid, request, Some(timeout)) {
            let open = Open { caller, began_at: world.now, timeout: Some(timeout) };
            self.open[pid.node].insert(world.requests, open);
        } else {
            self.ended.push(Ended { caller, began_at: world.now, answered_in: None });
        }
        Ok(())
    }

    /// Calls `replicate` at the primary of a ported service.
    #[cfg(test)]
    pub(crate) fn replicate(&mut self, world: &mut World<'_>, caller: Caller, command: Command) -> Check {
        let began_at = world.now;
        if let Some(&primary) = world.serving_primaries().first() {
            let request = request(world, primary, command)?.request;
            if world.submit(primary, request, rsl_core_node::Grouping::Batched) {
                self.open[primary.node].insert(world.requests, Open { caller, began_at, timeout: None });
                return Ok(());
            }
        }
        self.ended.push(Ended { caller, began_at, answered_in: None });
        Ok(())
    }

    /// Calls `write_many` at the leader. Each command counts as a write.
    pub(crate) fn write_many(
        &mut self,
        world: &mut World<'_>,
        caller: Caller,
        commands: &[Command],
    ) -> Check {
        let began_at = world.now;
        let refusals = commands.iter().map(|_| Ended { caller, began_at, answered_in: None });
        let Some(&leader) = world.serving_primaries().first() else {
            self.ended.extend(refusals);
            return Ok(());
        };
        let first_token = world.requests + 1;
        let mut requests = Vec::new();
        for command in commands {
            requests.push((request(world, leader, *command)?, world.requests));
        }
        if world.submit_writes(leader, requests) {
            let open = |token| (token, Open { caller, began_at, timeout: None });
            self.open[leader.node].extend((first_token..=world.requests).map(open));
        } else {
            self.ended.extend(refusals);
        }
        Ok(())
    }

    /// Moves the writes that the last event has ended to `ended`.
    pub(crate) fn collect(&mut self, world: &World<'_>) -> Check {
        while let Some(request) = world.checker.acknowledged_requests().get(self.seen_answers) {
            self.seen_answers += 1;
            if let Some(token) = token_of(request) {
                self.answer(token, world.now, !world.plan.node.ignores_overload)?;
            }
        }
        let aborts = world.checker.aborted;
        if std::mem::replace(&mut self.seen_aborts, aborts) == aborts {
            return Ok(());
        }
        for (node, open) in self.open.iter_mut().enumerate() {
            // Both lists are sorted, and the tokens of the checker include ours.
            let mut at_member = world.checker.open_requests(node).copied().peekable();
            let has_ended = |token: &u64, _: &mut _| {
                while at_member.next_if(|other| other < token).is_some() {}
                at_member.peek() != Some(token)
            };
            let failed = open.extract_if(.., has_ended);
            self.ended.extend(failed.map(|(_, Open { caller, began_at, .. })| Ended {
                caller,
                began_at,
                answered_in: None,
            }));
        }
        Ok(())
    }

    fn answer(&mut self, token: u64, now: Instant, uses_credit: bool) -> Check {
        let mut members = self.open.iter_mut().enumerate();
        let Some((node, open)) = members.find_map(|(node, open)| Some((node, open.remove(&token)?))) else {
            return Ok(());
        };
        // Without credit, which no real replica runs, the two kinds of writes take separate queues.
        let is_ordered = uses_credit || open.timeout.is_some();
        if is_ordered && token < std::mem::replace(&mut self.last_answered[node], token) {
            return Err(Violation::new("V7-68", format!("node {node} answers token {token} out of order")));
        }
        let took = now.since(open.began_at);
        let is_in_time = open.timeout.is_none_or(|timeout| took <= timeout + GRACE);
        self.ended.push(Ended {
            caller: open.caller,
            began_at: open.began_at,
            answered_in: is_in_time.then_some(took),
        });
        Ok(())
    }
}

/// The next request. Its token is `world.requests`.
fn request(world: &mut World<'_>, pid: ProcessId, command: Command) -> Result<Encoded, Violation> {
    world.requests += 1;
    let mut payload = costly_payload(world.requests, command.cost);
    payload.resize(payload.len().max(command.len), b'x');
    world.encode(pid, payload, Some(Way::Command))
}

fn token_of(request: &[u8]) -> Option<u64> {
    let word = payload_of(request).split(|byte| *byte == b' ').nth(1)?;
    str::from_utf8(word).ok()?.parse().ok()
}
