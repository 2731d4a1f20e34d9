//! Moves requests into and out of the proposer's [held](super::held) ones [V7-68].

use super::Proposer;
use super::held::OwnRequest;
use super::queue::envelope_len;
use crate::engine::context::Context;
use crate::engine::credit::Load;
use crate::engine::effect::{AbortReason, Apply};
use crate::engine::emitter::Emitter;
use crate::engine::settings::CreditFor;
use crate::types::{MemberId, RareBranch};
use crate::wire::Named;

impl Proposer {
    /// Lets a request wait for credit, or aborts it if this replica does not accept requests now.
    #[inline]
    pub(in crate::engine) fn hold(&mut self, cx: &Context, out: &mut Emitter, own: OwnRequest) {
        let is_refused = self.refusal().is_some() || cx.stopped;
        match cx.settings.credit {
            CreditFor::Writes | CreditFor::AllRequests if !is_refused => self.held.own.push_back(own),
            CreditFor::Nothing if !is_refused => self.on_request(cx, out, own.request),
            CreditFor::AllRequests if let Some(reason) = self.refusal() => {
                out.apply(Apply::Abort { token: own.request.token, reason })
            }
            _ => out.apply(Apply::Abort { token: own.request.token, reason: AbortReason::NotTaken }),
        }
    }

    /// Whether further writes would enter the next vote, and so could not be aborted by the end of the term.
    pub(in crate::engine) fn may_fill_next_vote(&self, cx: &Context) -> bool {
        self.takes_writes(cx) && self.queue.has_only_an_open_vote()
    }

    /// Queues the own requests that fit into `room` and have a number below `end`, and at least the first.
    pub(in crate::engine) fn admit_own(&mut self, cx: &Context, room: Load, end: u64) -> Load {
        let candidates = self.held.own.iter().take_while(|own| own.number < end);
        let load = room.fill(cx.apply_time.per_own_command, candidates.map(|own| own.request.payload.len()));
        let envelope = envelope_len(cx.version, &self.cookie);
        let max_len = self.batch_limit(cx);
        for _ in 0..load.count {
            let Some(OwnRequest { request, .. }) = self.held.own.pop_front() else { break };
            assert!(!request.payload.is_empty(), "the admission refuses empty requests [HARD-312]");
            self.queue.push(request, envelope, max_len);
        }
        self.held.release_memory();
        load
    }

    /// Queues the batches of `member` until `room` is used up, and at least the first.
    pub(in crate::engine) fn admit_batches(&mut self, cx: &Context, member: MemberId, room: Load) -> Load {
        let envelope = envelope_len(cx.version, &self.cookie);
        let max_len = self.batch_limit(cx);
        let mut load = Load::default();
        let Some(lane) = self.held.lanes.get_mut(&member) else { return load };
        while let Some(batch) = lane.pop() {
            load = load + batch.load;
            self.queue.push_batch(member, batch.id, batch.requests, envelope, max_len);
            if (room - load).is_used_up() {
                break;
            }
        }
        load
    }

    /// Refuses the held batches that are too late, and confirms the others so that they are not sent again.
    /// Returns the receipts.
    pub(in crate::engine) fn answer_held_batches(&mut self, cx: &Context) -> Vec<(MemberId, Named)> {
        let mut receipts = Vec::new();
        for (member, lane) in &mut self.held.lanes {
            while let Some(late) = lane.pop_late(cx.now) {
                RareBranch::HeldBatchRefused.reached();
                self.received_batches.refuse(*member, late.id);
                receipts.push((*member, Named::ForwardRefused(cx.term_header(), late.id)));
            }
            for batch in lane.batches.iter_mut().filter(|batch| !batch.is_confirmed) {
                batch.is_confirmed = true;
                receipts.push((*member, Named::ForwardRepeated(cx.term_header(), batch.id)));
            }
        }
        receipts
    }
}
