//! transfer.md sections 2 to 4: the status round, learning votes, copying checkpoints.

use std::net::SocketAddr;

use super::LegacyModel;
use rsl_core_protocol::engine::{Apply, Effect, FetchId, FetchKind, FetchOutcome, Role, StopReason};
use rsl_core_protocol::format::Record;
use rsl_core_protocol::types::{Ballot, Decree, Position};
use rsl_core_protocol::wire::{Header, LogRange, Message, StatusResponse, Vote, VoteContent};

/// A status reply of the current round, with the learn port of its sender.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reply {
    status: StatusResponse,
    from: SocketAddr,
}

/// What happens when a transfer ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LearnThen {
    /// After learning, the replica becomes a secondary if it has caught up [XFER-11]. After a successful
    /// copy, it exits. Otherwise it starts a new status round [XFER-10].
    Resume,
    /// For a transfer started by a Join. The result of learning is ignored, and a successful copy
    /// exits [PROTO-152].
    Nothing,
}

/// Whether a transfer has brought the replica up to its cached votes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TransferEnd {
    CaughtUp,
    StillBehind,
}

/// The transfer that the turn waits for.
#[derive(Debug)]
pub(super) struct Transfer {
    fetch: FetchId,
    then: LearnThen,
    /// The position that the next record in the stream must follow.
    last: Option<Position>,
    /// The first decree in the vote cache. Learning has caught up when it reaches that decree.
    goal: Option<Decree>,
}

impl LegacyModel {
    /// Handles a StatusResponse. It may start the copy of a wanted checkpoint, show that this replica is one
    /// decree behind, or count towards the status round [XFER-9].
    pub(super) fn status_reply(&mut self, status: &StatusResponse) {
        let Some(peer) = self.peers.get(&status.header.member) else { return };
        let from = SocketAddr::new(peer.ip(), peer.node.effective_learn_port());
        if self.wanted_copy.is_some_and(|wanted| status.log.checkpointed_decree >= wanted)
            && self.background_copy.is_none()
        {
            self.query_at = None;
            self.background_copy = Some(self.fetch_checkpoint(from, status.log));
        }
        if self.role == Role::Primary || status.query != self.accepted_position() {
            return;
        }
        let theirs = status.header.position();
        if self.role != Role::Initializing {
            let is_one_ahead =
                theirs.decree.follows(self.accepted.decree()) && theirs.ballot >= self.accepted.ballot();
            if is_one_ahead && self.vote_cache.is_empty() {
                self.learn(from, LearnThen::Resume);
            }
            return;
        }
        self.replies.insert(status.header.member, Reply { status: *status, from });
        if self.replies.len() + 1 >= self.quorum() {
            self.decide_round();
        }
    }

    /// Chooses between learning, an election and a copy, once a majority has replied [XFER-10].
    fn decide_round(&mut self) {
        let accepted = self.accepted_position();
        let log_reaches_back = |reply: &&Reply| reply.status.log.min_decree_in_log <= accepted.decree;
        let replies: Vec<Reply> = self.replies.values().copied().collect();
        let head = self.head_of_cache().filter(|head| *head > accepted.decree);

        // Prefer a peer whose log closes the gap up to the cached votes.
        if let Some(head) = head {
            let before = Position::new(head.previous(), accepted.ballot);
            let ahead: Vec<_> =
                replies.iter().filter(log_reaches_back).filter(|reply| reply.is_ahead_of(&before)).collect();
            if let Some(source) = self.prng.choose(&ahead) {
                return self.learn(source.from, LearnThen::Resume);
            }
        }

        let ahead: Vec<_> = replies.iter().filter(|reply| reply.is_ahead_of(&accepted)).collect();
        let serving: Vec<_> = ahead.iter().copied().filter(log_reaches_back).collect();
        if let Some(source) = self.prng.choose(&serving) {
            return self.learn(source.from, LearnThen::Resume);
        }
        if ahead.is_empty() {
            // An unset election timer counts from the last vote that any peer has received [PROTO-117].
            if self.election_at.is_none() {
                let ages =
                    replies.iter().map(|reply| u64::try_from(reply.status.last_received_ago).unwrap_or(0));
                let youngest = std::time::Duration::from_millis(ages.min().unwrap_or(0));
                self.election_at = Some(self.now - youngest + self.election_delay);
            }
            return self.maybe_elect();
        }

        // Peers are ahead, but their logs do not reach back far enough.
        let copies: Vec<_> =
            replies.iter().filter(|reply| reply.status.log.checkpointed_decree >= accepted.decree).collect();
        if let Some(source) = self.prng.choose(&copies) {
            self.copy(source.from, source.status.log, LearnThen::Resume);
        }
    }

    fn head_of_cache(&self) -> Option<Decree> {
        self.vote_cache.front().map(|cached| cached.vote.decree())
    }

    fn next_fetch(&mut self) -> FetchId {
        self.next_fetch += 1;
        FetchId(self.next_fetch)
    }

    /// LEARN [XFER-14]
    pub(super) fn learn(&mut self, from: SocketAddr, then: LearnThen) {
        let goal = self.head_of_cache();
        let header = Header { ballot: self.accepted.ballot(), ..self.header(self.accepted.decree()) };
        let fetch = self.next_fetch();
        self.transfer = Some(Transfer { fetch, then, last: None, goal });
        self.emit(Effect::Fetch {
            fetch,
            from,
            request: Message::FetchVotes(header),
            kind: FetchKind::Votes,
        });
    }

    /// COPY [XFER-23] [XFER-24]
    pub(super) fn copy(&mut self, from: SocketAddr, log: LogRange, then: LearnThen) {
        let fetch = self.fetch_checkpoint(from, log);
        self.transfer = Some(Transfer { fetch, then, last: None, goal: None });
    }

    fn fetch_checkpoint(&mut self, from: SocketAddr, log: LogRange) -> FetchId {
        let decree = log.checkpointed_decree;
        let header = Header { configuration: 1, ballot: Ballot::EMPTY, ..self.header(decree) };
        let kind = FetchKind::Checkpoint { decree, size: log.checkpoint_size, promised: self.promised };
        let fetch = self.next_fetch();
        self.emit(Effect::Fetch { fetch, from, request: Message::FetchCheckpoint(header), kind });
        fetch
    }

    pub(super) fn fetched(&mut self, fetch: FetchId, records: Vec<Record>) {
        let Some(mut transfer) = self.transfer.take() else { return };
        if transfer.fetch != fetch {
            self.transfer = Some(transfer);
            return;
        }
        for record in records {
            let ended = self.learn_record(&mut transfer, record);
            if self.stopped {
                return;
            }
            if let Some(end) = ended {
                self.emit(Effect::CancelFetch(fetch));
                return self.end_transfer(transfer.then, end);
            }
        }
        self.transfer = Some(transfer);
    }

    /// Processes one record of the stream. Returns `None` if the learning continues.
    fn learn_record(&mut self, transfer: &mut Transfer, record: Record) -> Option<TransferEnd> {
        if record.header().configuration != self.configuration.number {
            return Some(TransferEnd::StillBehind);
        }
        let vote = match record {
            Record::Prepare(prepare) => {
                if prepare.header.ballot > self.promised {
                    self.log_prepare(prepare);
                }
                return None;
            }
            Record::Decision(header) => {
                self.log_decision(header);
                transfer.last = Some(self.accepted_position());
                return None;
            }
            Record::Vote(vote) => vote,
        };

        let position = vote.position();
        let accepted = self.accepted.decree();
        let fits = match transfer.last {
            None => position.decree == accepted,
            Some(last) => position.is_next(&last) && (accepted..=accepted.next()).contains(&position.decree),
        };
        if !fits {
            return Some(TransferEnd::StillBehind);
        }
        transfer.last = Some(position);
        if position.ballot < self.accepted.ballot() {
            return None;
        }
        if !position.is_next(&self.accepted_position()) {
            // The vote raises both the decree and the ballot. So first log a synthetic copy of it under the
            // old ballot, in a separate append [XFER-16] [HARD-377].
            let header = Header { ballot: self.accepted.ballot(), payload: 0, ..*vote.header() };
            let content = VoteContent {
                cookie: vote.cookie().clone(),
                reconfiguration: vote.reconfiguration().cloned(),
                relinquish: false,
                requests: vote.requests().collect(),
            };
            let Ok(filler) = Vote::new(header, &content) else {
                self.crash("the synthetic vote cannot be encoded");
                return None;
            };
            self.accept(filler, None);
        }
        self.accept(vote, None);
        // The cache may have changed during the fetch, so a reached goal is checked again.
        if transfer.goal.is_none_or(|goal| goal <= position.decree) {
            transfer.goal = self.head_of_cache();
            if transfer.goal.is_some_and(|goal| goal <= position.decree) {
                return Some(TransferEnd::CaughtUp);
            }
        }
        None
    }

    fn end_transfer(&mut self, then: LearnThen, end: TransferEnd) {
        match then {
            LearnThen::Resume if end == TransferEnd::CaughtUp => self.become_secondary(),
            LearnThen::Resume => self.start_status_round(),
            LearnThen::Nothing => {}
        }
    }

    pub(super) fn fetch_ended(&mut self, fetch: FetchId, outcome: FetchOutcome) {
        if self.background_copy == Some(fetch) {
            self.background_copy = None;
            self.wanted_copy = None;
            match outcome {
                FetchOutcome::CheckpointCopied { decree, size } => {
                    self.checkpoint_done(decree, size);
                    self.emit(Effect::Apply(Apply::StateCopied { decree }));
                }
                FetchOutcome::VotesEnded { .. }
                | FetchOutcome::CheckpointFailed
                | FetchOutcome::CheckpointNotStored => {}
            }
            return;
        }
        let Some(transfer) = self.transfer.take_if(|transfer| transfer.fetch == fetch) else { return };
        match outcome {
            FetchOutcome::VotesEnded { .. } => self.end_transfer(transfer.then, TransferEnd::StillBehind),
            FetchOutcome::CheckpointCopied { decree, size } => {
                self.checkpoint_done(decree, size);
                self.shut_down(StopReason::CheckpointCopied);
            }
            FetchOutcome::CheckpointFailed | FetchOutcome::CheckpointNotStored => {
                self.end_transfer(transfer.then, TransferEnd::StillBehind)
            }
        }
    }
}

impl Reply {
    fn is_ahead_of(&self, position: &Position) -> bool {
        self.status.header.position().is_higher(position)
    }
}
