//! A legacy primary, and the application's API calls (protocol.md section 11).

use std::time::Duration;

use super::{BootstrapCall, LegacyModel, MAX_BATCH, Proposal};
use rsl_core_protocol::engine::{
    AbortReason, Apply, BootstrapResult, Command, Effect, PeerVote, Request, Role, StopReason,
};
use rsl_core_protocol::types::Instant;
use rsl_core_protocol::wire::{Header, Message, VoteContent};

impl LegacyModel {
    pub(super) fn call(&mut self, command: Command) {
        match command {
            Command::Replicate(requests) => {
                for request in requests {
                    self.replicate(request);
                }
            }
            Command::ChangeConfiguration { members, token } => {
                if let Some(reason) = self.refusal() {
                    return self.emit(Effect::Apply(Apply::AbortChange { token, reason }));
                }
                let mut proposal = self.proposal(VoteContent {
                    cookie: self.cookie.clone(),
                    reconfiguration: Some(members),
                    ..VoteContent::default()
                });
                proposal.change = Some(token);
                self.queue.push_back(proposal);
            }
            Command::Bootstrap { members, timeout, token } => {
                let result = self.stage(&members);
                if result != BootstrapResult::Success {
                    return self.emit(Effect::BootstrapEnded { token, result });
                }
                let deadline = self.now + timeout;
                self.bootstrap =
                    Some(BootstrapCall { members: (*members).clone(), deadline, resend_at: self.now, token });
            }
            Command::AttemptPromotion => self.election_forced = true,
            Command::RelinquishPrimary => {
                if self.version.has_relinquish() && self.role == Role::Primary {
                    let content = VoteContent {
                        cookie: self.cookie.clone(),
                        relinquish: true,
                        ..VoteContent::default()
                    };
                    let proposal = self.proposal(content);
                    self.queue.push_back(proposal);
                }
            }
            Command::SetVotePayload(payload) => self.vote_payload = payload,
            Command::AllowSaveState(allow) => {
                self.allow_save = allow;
                self.try_save();
            }
            Command::SetAcceptMessages(accept) => self.accept_messages = accept,
            Command::InstallCheckpoint(info) => self.checkpoint_done(info.decree, info.size),
            Command::Stop(reason) if self.has_pending_append() => self.deferred_stop = Some(reason),
            Command::Stop(reason) => self.shut_down(reason),
            Command::ChangeElectionDelay(delay) => {
                self.settings.election_delay = delay;
                self.draw_election_delay();
            }
        }
    }

    /// Why a request or a change of the members is aborted at once.
    fn refusal(&self) -> Option<AbortReason> {
        if !self.is_primary {
            Some(AbortReason::NotPrimary)
        } else if self.shutting_down {
            Some(AbortReason::ShuttingDown)
        } else {
            None
        }
    }

    fn proposal(&self, content: VoteContent) -> Proposal {
        Proposal {
            version: self.version,
            content,
            size: 0,
            exclusive: false,
            tokens: Vec::new(),
            change: None,
        }
    }

    /// Adds a request to the last queued vote if it may share that vote, or else to a new one [PROTO-97..99].
    fn replicate(&mut self, request: Request) {
        let Request { payload, token, exclusive, last_decree } = request;
        if let Some(reason) = self.refusal() {
            return self.emit(Effect::Apply(Apply::Abort { token, reason }));
        }
        let size = payload.len() + 4;
        let can_share = |last: &Proposal| {
            let is_batch = last.content.reconfiguration.is_none() && !last.exclusive;
            is_batch && last.size + size <= MAX_BATCH
        };
        if exclusive || !self.queue.back().is_some_and(can_share) {
            let content = VoteContent { cookie: self.cookie.clone(), ..VoteContent::default() };
            let proposal = Proposal { exclusive, ..self.proposal(content) };
            self.queue.push_back(proposal);
        }
        if let Some(last) = self.queue.back_mut() {
            last.content.requests.push(payload);
            last.tokens.push(token);
            last.size += size;
        }
        self.shutting_down |= last_decree;
    }

    /// Counts an answer to the outstanding vote, and commits the vote with a majority [PROTO-103].
    pub(super) fn vote_accepted(&mut self, header: &Header) {
        if self.role != Role::Primary {
            return;
        }
        if let Some(peer) = self.peers.get_mut(&header.member) {
            let decree = peer.vote.map_or(header.decree, |vote| vote.decree.max(header.decree));
            peer.vote = Some(PeerVote { at: self.now, decree, payload: header.payload });
        }
        let expected = self.promised_position();
        let Some(outstanding) = &self.outstanding else { return };
        if header.position() != expected || outstanding.vote.position() != expected {
            return;
        }
        self.answered.insert(header.member);
        if self.answered.len() + 1 < self.quorum() {
            return;
        }

        let vote = outstanding.vote.clone();
        self.action_at = None;
        self.emit(Effect::Voted { decree: vote.decree(), took: self.now.since(self.proposed_at) });
        if vote.reconfiguration().is_some() {
            let is_heartbeat_due = self.now.since(self.proposed_at) > self.settings.heartbeat_interval;
            if self.independent_heartbeat && is_heartbeat_due {
                // The heartbeat is proposed after the majority is reached but before the switch, so
                // it is in the old configuration [HARD-344].
                self.outstanding = None;
                let content = VoteContent { cookie: self.cookie.clone(), ..VoteContent::default() };
                self.propose(self.proposal(content));
            }
            self.decide(&vote);
        } else if vote.relinquish() {
            // The outstanding vote is cleared before the aborts, so its requests are neither executed nor
            // aborted [HARD-319].
            self.outstanding = None;
            self.shut_down(StopReason::Relinquished);
        } else {
            self.pass();
            self.outstanding = None;
        }
    }

    /// Proposes the next queued vote, if there is one [PROTO-102].
    pub(super) fn propose_next(&mut self) {
        if let Some(proposal) = self.queue.pop_front() {
            self.propose(proposal);
        }
    }

    /// Queues a heartbeat if the primary has been idle for the heartbeat interval [PROTO-110..112].
    pub(super) fn heartbeat(&mut self) {
        if self.now < self.heartbeat_poll_at {
            return;
        }
        self.heartbeat_poll_at = self.now + self.settings.heartbeat_interval / 3;
        let takes_requests = self.role == Role::Primary && self.refusal().is_none();
        let is_idle = self.outstanding.is_none() && self.queue.is_empty();
        if takes_requests && is_idle && self.now.since(self.proposed_at) > self.settings.heartbeat_interval {
            let content = VoteContent { cookie: self.cookie.clone(), ..VoteContent::default() };
            let proposal = self.proposal(content);
            self.queue.push_back(proposal);
        }
    }

    /// Resends the outstanding vote, or crashes if it has had no majority for too long [PROTO-106]
    /// [PROTO-109].
    pub(super) fn resend_vote(&mut self) {
        let Some(outstanding) = &self.outstanding else {
            return self.crash("nothing is outstanding [HARD-324]");
        };
        let age: Duration = self.now.since(self.proposed_at);
        if age >= self.settings.vote_max_outstanding_interval {
            return self.crash("a vote is outstanding for too long [HARD-323]");
        }
        let message = Message::Vote(outstanding.vote.clone());
        let interval = self.settings.vote_retry_interval;
        self.resend(&message, interval, Some(age));
    }

    /// Aborts the requests of the outstanding vote, then the queued ones [PROTO-131] [PROTO-168].
    pub(super) fn abort_all(&mut self, reason: AbortReason) {
        if let Some(outstanding) = self.outstanding.take() {
            if (outstanding.vote.request_count() as usize) > outstanding.tokens.len() {
                return self.crash("a request without cookie is aborted [HARD-330]");
            }
            self.abort(outstanding.tokens, outstanding.change, reason);
        }
        while let Some(proposal) = self.queue.pop_front() {
            self.abort(proposal.tokens, proposal.change, reason);
        }
    }

    fn abort(
        &mut self,
        tokens: Vec<rsl_core_protocol::engine::RequestToken>,
        change: Option<rsl_core_protocol::engine::ChangeToken>,
        reason: AbortReason,
    ) {
        for token in tokens {
            self.emit(Effect::Apply(Apply::Abort { token, reason }));
        }
        if let Some(token) = change {
            self.emit(Effect::Apply(Apply::AbortChange { token, reason }));
        }
    }

    /// Advances the Bootstrap call in progress [PROTO-159].
    pub(super) fn advance_bootstrap(&mut self) {
        let Some(call) = self.bootstrap.take() else { return };
        if self.is_bootstrapped() {
            return self.emit(Effect::BootstrapEnded { token: call.token, result: BootstrapResult::Success });
        }
        if self.now >= call.deadline {
            return self.emit(Effect::BootstrapEnded { token: call.token, result: BootstrapResult::Failed });
        }
        if self.now >= call.resend_at {
            self.send_bootstrap(&call.members);
            let resend_at: Instant = self.now + Duration::from_secs(1);
            self.bootstrap = Some(BootstrapCall { resend_at, ..call });
        } else {
            self.bootstrap = Some(call);
        }
    }
}
