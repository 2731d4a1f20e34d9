//! The connections and pauses of a replica that copies a state on disk from another member.

use std::collections::VecDeque;
use std::time::Duration;

use super::checker::Violation;
use super::network::End;
use super::plan::node_at;
use super::process::Work;
use super::service::Store;
use super::world::{Check, Event, World};
use rsl_core_node::{CopyPosition, CopyStep, Recipient};
use rsl_core_protocol::types::Instant;
use rsl_core_protocol::wire::admin::{Answer, MAX_ANSWER, Request, size};

/// The pause between two attempts, and between two looks at the log.
const LOOK: Duration = Duration::from_millis(100);

/// How far a copy is.
#[derive(Default)]
pub(super) struct StateCopy {
    /// The members that are still to be asked in this round.
    sources: VecDeque<usize>,
    /// An answer, and the bytes after it.
    received: Option<(Answer, Vec<u8>)>,
    /// That of a complete copy which waits for the log, and since when. Its file cannot be kept between two events, so it is written
    /// again.
    position: Option<(CopyPosition, Instant)>,
}

impl World<'_> {
    pub(super) fn continue_copy(&mut self, end: End, mut copy: StateCopy) -> Check {
        self.prepare_call(end.node);
        let (links, node, is_healed) = (self.links(end), end.node, self.is_healed());
        let known = &mut self.nodes[node];
        let Some(process) = &mut known.process else { return Ok(()) };
        let executor = process.machine.executor();
        let step =
            copy.position.map(|(position, since)| position.next_step(&process.state, self.now.since(since)));
        if step == Some(CopyStep::Discard) {
            (copy.received, copy.position) = (None, None);
        }
        let (mut pause, is_due) = (LOOK, step != Some(CopyStep::Wait));
        if let Some((answer, bytes)) = copy.received.take_if(|_| is_due) {
            let received = executor.receive_state(answer.clone(), &mut &bytes[..], &process.files);
            copy.position = received.as_ref().ok().map(|(_, position)| (*position, self.now));
            self.trace.note(self.now, &[27, node as u64], || {
                format!("node {node} copies a state: {:?}", received.as_ref().map(|(_, position)| position))
            });
            let is_loaded = received.is_ok_and(|(mut file, position)| {
                if position.next_step(&process.state, Duration::ZERO) != CopyStep::Load {
                    copy.received = Some((answer, bytes));
                    return false;
                } else if !is_healed && self.rng.chance(self.plan.service.dies_in_load) {
                    known.store.die_in_load(self.rng.below(Store::LOAD_WRITES));
                }
                executor.load_state(&mut file);
                true
            });
            if is_loaded {
                self.counts.copied += 1;
                return self.check_calls(end);
            }
        } else if copy.received.is_none() {
            if copy.sources.is_empty() {
                copy.sources = process.node.state_sources(links).into_iter().map(node_at).collect();
            }
            let request = executor.state_request();
            copy.received = copy
                .sources
                .pop_front()
                .map_or(Ok(None), |source| self.ask_for_state(node, source, &request))?;
            if let Some((Answer::State(..), _)) = copy.received {
                pause = self.rng.between(LOOK, LOOK * 10 + self.plan.copy_takes);
            }
        }
        if let Some(process) = self.process(end) {
            process.work = Some(Work::Copy(copy));
        }
        self.after(pause, Event::Worked(end));
        Ok(())
    }

    fn ask_for_state(
        &mut self,
        node: usize,
        source: usize,
        request: &Request,
    ) -> Result<Option<(Answer, Vec<u8>)>, Violation> {
        let Request::State(at_least) = request else { unreachable!("a state is asked for") };
        let passes =
            self.network.passes(node, source, self.now) && self.network.passes(source, node, self.now);
        self.prepare_call(source);
        let server = self.nodes[source].process.as_ref();
        let Some(server) = server.filter(|server| passes && server.frozen_until <= self.now) else {
            return Ok(None);
        };
        let mut bytes = Vec::new();
        // The receiver has to notice a state that breaks off.
        let _ = server.machine.executor().serve_state(Recipient::Member(*at_least), &mut bytes);
        let (answer, mut rest) = split_answer(bytes)
            .ok_or_else(|| Violation::new("stored state", format!("node {source} sends no answer")))?;
        if !self.is_healed() && self.rng.chance(100) {
            // A cut near the end leaves the state whole, and takes its ballot.
            let most = self.rng.pick(&[rest.len(), rest.len().min(100)]);
            rest.truncate(rest.len() - self.rng.index(most + 1));
        }
        Ok(Some((answer, rest)))
    }
}

pub(super) fn split_answer(mut bytes: Vec<u8>) -> Option<(Answer, Vec<u8>)> {
    let rest = bytes.split_off(size(bytes.first_chunk()?, MAX_ANSWER).ok()?);
    Some((Answer::decode(&bytes.into()).ok()?, rest))
}
