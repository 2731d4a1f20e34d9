//! Learning: finds out from status answers which member is ahead, and fetches votes or a checkpoint from it.

mod linked;
mod records;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddrV4;
use std::time::Duration;

use super::claims::{Claim, Subject};
use super::core::{Engine, Role};
use super::effect::{Apply, Effect, FetchId, FetchKind, StopReason};
use super::input::{FetchOutcome, Origin};
use super::report::Report;
use super::window::Newest;
use crate::types::{Ballot, Decree, MemberId, Position};
use crate::wire::{Header, LogRange, Message, Numbered, StatusResponse, Vote};

/// After this many transfers without a record, a source does not have the log that this replica needs
/// [HARD-372].
const MAX_EMPTY_ANSWERS: u32 = 2;

/// The status answer of a member.
#[derive(Clone, Copy, Debug)]
struct Answer {
    member: MemberId,
    /// The address where the member serves its log.
    learn: SocketAddrV4,
    /// The newest vote that it has accepted.
    newest: Newest,
    /// How long ago it received that vote, in milliseconds.
    received_ago: i64,
    /// The log and the checkpoint that it can serve.
    log: LogRange,
}

/// A transfer of votes (LEARN, XFER-14).
#[derive(Debug)]
struct Learning {
    fetch: FetchId,
    source: MemberId,
    /// The newest checkpoint of the source.
    checkpoint: Decree,
    /// The source's vote for the last decree that has passed here.
    base: Option<Vote>,
    /// The decree of the last linked vote of the stream.
    reached: Option<Decree>,
    /// The decree of the oldest vote in the cache. The transfer may end when it reaches this decree.
    need: Option<Decree>,
    /// The last vote or decision of the stream.
    last: Option<Position>,
    /// The newest accepted vote at the start of the transfer.
    started_at: Position,
    /// The last vote of the stream without a link has the value of this replica's own vote, perhaps under another ballot.
    same_value: Option<Decree>,
    /// The proposer of the last vote of the stream, if this replica holds another value at that position. One of the two may be a
    /// synthetic vote, and then a higher ballot replaces both [XFER-16].
    conflict: Option<MemberId>,
    /// Linked votes that this replica does not have. It takes them as soon as the last of them is newer than its own newest
    /// vote [V7-18].
    pending: VecDeque<Vote>,
    /// The total length of these votes, in bytes.
    pending_len: u64,
}

/// The status answers of a round, and the transfer that follows from them.
#[derive(Debug, Default)]
pub(super) struct Learner {
    /// The latest answer of each member in this round.
    answers: BTreeMap<MemberId, Answer>,
    /// The sources without a usable log in this round [HARD-378].
    failed_logs: BTreeSet<MemberId>,
    /// The sources whose checkpoint could not be copied in this round [HARD-378].
    failed_copies: BTreeSet<MemberId>,
    /// The number of transfers without a record, by source, since this replica last accepted something.
    empty: BTreeMap<MemberId, u32>,
    /// The running transfer of votes, if any.
    learning: Option<Learning>,
    /// The transfer of a checkpoint that will replace this replica's state, its source, and the announced
    /// decree.
    copying: Option<(FetchId, MemberId, Decree)>,
}

impl Learner {
    pub(super) fn start_round(&mut self) {
        self.answers.clear();
        self.failed_logs.clear();
        self.failed_copies.clear();
    }

    /// Whether the log of this source may still have what this replica needs.
    pub(super) fn has_log(&self, source: MemberId) -> bool {
        self.empty.get(&source).is_none_or(|empty| *empty < MAX_EMPTY_ANSWERS)
    }

    /// Whether this member has answered in this round.
    pub(super) fn has_answer(&self, member: MemberId) -> bool {
        self.answers.contains_key(&member)
    }

    /// A transfer is running.
    pub(super) fn is_busy(&self) -> bool {
        self.learning.is_some() || self.copying.is_some()
    }

    /// The members that have heard no primary for this long.
    pub(super) fn leaderless(&self, time: Duration) -> impl Iterator<Item = MemberId> + '_ {
        let has_lost =
            move |answer: &&Answer| i128::from(answer.received_ago) >= time.as_millis().cast_signed();
        self.answers.values().filter(has_lost).map(|answer| answer.member)
    }

    pub(super) fn min_received_ago(&self) -> Option<i64> {
        self.answers.values().map(|answer| answer.received_ago).min()
    }
}

impl Engine {
    /// Handles a status answer [XFER-9].
    pub(super) fn on_status_response(&mut self, from: &Origin, response: StatusResponse) {
        let header = response.header;
        match Numbered::of(response.query) {
            Some(Numbered::Read(number)) => return self.note_read_answer(number, &response),
            Some(Numbered::Inquiry(number)) => return self.note_inquiry_answer(number, &response),
            None => {}
        }
        let Some(peer) = self.peers.get(&header.member) else { return };
        let learn = SocketAddrV4::new(*from.address.ip(), peer.learn_port());
        self.copy_wanted_checkpoint(learn, &response.log);
        let answer = Answer {
            member: header.member,
            learn,
            newest: self.newest_in(&header),
            received_ago: response.last_received_ago,
            log: response.log,
        };
        let current = self.accepted.position();
        if !response.query.is_same(&current) {
            return;
        }
        match self.role {
            Role::Primary | Role::Inactive => {}
            Role::Secondary | Role::Preparing => {
                let next = header.decree.follows(current.decree) && header.ballot >= current.ballot;
                let believed = self.may_act_on(header.member, Subject::Position);
                if next && believed && self.acceptor.cache.is_empty() && !self.learner.is_busy() {
                    self.back_off(answer.member, Subject::Position, Claim::Position(answer.newest.position));
                    self.start_learning(answer.member, answer.learn, &answer.log);
                }
            }
            Role::Initializing => {
                self.learner.answers.insert(header.member, answer);
                self.decide_round();
            }
        }
    }

    /// Once a majority has answered: learns from a member that is ahead, or considers a candidacy [XFER-10].
    /// Members that reported a higher position and could not prove it do not count for a while [HARD-391].
    pub(super) fn decide_round(&mut self) {
        let current = self.accepted.position();
        let (answers, ignored): (Vec<Answer>, Vec<Answer>) =
            self.learner.answers.values().copied().partition(|answer| {
                !self.is_ahead(&answer.newest) || self.may_act_on(answer.member, Subject::Position)
            });
        let counted = answers.iter().filter(|answer| self.is_voter(answer.member)).count();
        if self.learner.is_busy() || counted < self.others_needed() {
            return;
        }
        let live = self.acceptor.cache.first_decree().filter(|first| *first > current.decree);
        let serves_log = |answer: &&Answer| {
            answer.log.min_decree_in_log <= self.asks_from(answer) && self.learner.has_log(answer.member)
        };
        let is_fresh = |answer: &&Answer| !self.learner.failed_logs.contains(&answer.member);
        let engine = &*self;
        let ahead_of = |reference: Position| {
            move |answer: &&Answer| {
                if engine.accepted.is_linked() || answer.newest.is_linked {
                    // A newer log may be shorter than this one. Its length matters only for reaching the live votes.
                    engine.is_ahead(&answer.newest)
                        && (reference == current || answer.newest.position.decree >= reference.decree)
                } else {
                    answer.newest.position.is_higher(&reference)
                }
            }
        };
        let sources = |reference: Position| -> Vec<Answer> {
            answers.iter().filter(serves_log).filter(ahead_of(reference)).copied().collect()
        };
        let mut usable = match live {
            Some(first) => sources(Position::new(first.previous(), current.ballot)),
            None => Vec::new(),
        };
        if usable.is_empty() {
            usable = sources(current);
        }
        if !usable.is_empty() {
            let fresh: Vec<Answer> = usable.iter().filter(is_fresh).copied().collect();
            return match self.prng.choose(&fresh).copied() {
                Some(source) => {
                    self.learn_from(source.member, source.learn, self.asks_from(&source), &source.log)
                }
                None => self.continue_without(&usable),
            };
        }
        let ahead: Vec<Answer> = answers.iter().filter(ahead_of(current)).copied().collect();
        if !ahead.is_empty() {
            return self.copy_state_from(&ahead, &answers);
        }
        if self.must_relearn() || self.election.question.is_some() {
            return;
        }
        if !ignored.is_empty() && live.is_some() && !self.election_is_due() {
            return; // Somebody leads: the next round asks again.
        }
        self.set_election_time();
        self.consider_candidacy();
    }

    /// The members that are ahead no longer have the log records that this replica needs. Copies the newest
    /// checkpoint, from one of them if possible [HARD-379].
    fn copy_state_from(&mut self, ahead: &[Answer], answers: &[Answer]) {
        let from = self.learns_from();
        let fits = |answer: &&Answer| {
            let decree = answer.log.checkpointed_decree;
            decree >= from
                && decree > Decree::ZERO
                && !self.learner.failed_copies.contains(&answer.member)
                && self.may_act_on(answer.member, Subject::Checkpoint)
        };
        let highest = ahead.iter().filter(fits).map(|answer| answer.log.checkpointed_decree).max();
        let candidates: Vec<Answer> = match highest {
            Some(decree) => {
                ahead.iter().filter(fits).filter(|a| a.log.checkpointed_decree == decree).copied().collect()
            }
            None => answers.iter().filter(fits).copied().collect(),
        };
        match self.prng.choose(&candidates).copied() {
            Some(source) => self.copy_state(source.member, source.learn, &source.log),
            None => {
                // No member has a suitable checkpoint. Sources without a usable log get another chance in a
                // later round [HARD-372].
                self.learner.empty.clear();
                self.continue_without(ahead);
            }
        }
    }

    /// The members in `ahead` have neither a usable log nor a checkpoint. Continues the round without them.
    fn continue_without(&mut self, ahead: &[Answer]) {
        for answer in ahead {
            self.back_off(answer.member, Subject::Position, Claim::Position(answer.newest.position));
        }
        self.decide_round();
    }

    /// Copies a checkpoint that replaces the state of this replica [XFER-24].
    pub(super) fn copy_state(&mut self, source: MemberId, learn: SocketAddrV4, log: &LogRange) {
        self.mark_directory();
        let own = self.checkpoints.current().0;
        if own > Decree::ZERO && self.accepted.decree().follows(own) {
            self.report(Report::CopiesAgain);
        }
        let fetch = self.fetch_checkpoint(learn, log);
        self.learner.copying = Some((fetch, source, log.checkpointed_decree));
        if self.role == Role::Initializing {
            self.election.question = None;
            self.election.status_round_at = None;
        }
    }

    pub(super) fn fetch_checkpoint(&mut self, from: SocketAddrV4, log: &LogRange) -> FetchId {
        let fetch = self.new_fetch();
        let decree = log.checkpointed_decree;
        // The request names configuration 1 and no ballot, whatever the current ones are [WIRE-38].
        let header = Header::new(self.version, self.settings.member, decree, 1, Ballot::EMPTY);
        self.out.push(Effect::Fetch {
            fetch,
            from,
            request: Message::FetchCheckpoint(header),
            kind: FetchKind::Checkpoint { decree, size: log.checkpoint_size, promised: self.promised },
        });
        fetch
    }

    /// Learns without a status round first. A primary or candidate gives up that role [HARD-333].
    pub(super) fn start_learning(&mut self, source: MemberId, from: SocketAddrV4, log: &LogRange) {
        self.set_role(Role::Initializing);
        self.learner.start_round();
        self.learn_from(source, from, self.learns_from(), log);
    }

    /// LEARN: fetches the votes after the newest accepted one [XFER-14]. The replica remains Initializing until
    /// the transfer ends [XFER-21].
    fn learn_from(&mut self, source: MemberId, from: SocketAddrV4, decree: Decree, log: &LogRange) {
        assert!(!self.learner.is_busy(), "one transfer at a time");
        assert_eq!(self.role, Role::Initializing, "learning replicas are initializing");
        let fetch = self.new_fetch();
        let header = Header { decree, ..self.own_header(self.accepted.ballot()) };
        self.learner.learning = Some(Learning {
            fetch,
            source,
            checkpoint: log.checkpointed_decree,
            base: None,
            reached: None,
            need: self.acceptor.cache.first_decree(),
            last: None,
            started_at: self.accepted.position(),
            same_value: None,
            conflict: None,
            pending: VecDeque::new(),
            pending_len: 0,
        });
        self.election.question = None;
        self.election.status_round_at = None;
        tracing::info!(%source, %from, decree = %header.decree, "learning");
        self.out.push(Effect::Fetch {
            fetch,
            from,
            request: Message::FetchVotes(header),
            kind: FetchKind::Votes,
        });
    }

    /// The first decree that this replica needs from the log of another one. Its linked votes may have to be replaced.
    pub(super) fn learns_from(&self) -> Decree {
        let newest = self.accepted.decree();
        let first = if self.repeated_ballot().is_some() { self.passed } else { self.passed.next() };
        if self.accepted.is_linked() { newest.min(first) } else { newest }
    }

    /// The first decree to request from this log. Decree 0 has no checkpoint that could replace its log file, but its value
    /// is always empty. So a log that begins at decree 1 is enough [HARD-397].
    fn asks_from(&self, source: &Answer) -> Decree {
        let (log, newest) = (&source.log, source.newest);
        // A newer log of linked votes may end at the last decree that has passed here.
        let from = if newest.is_linked {
            self.learns_from().min(newest.position.decree)
        } else {
            self.learns_from()
        };
        let lacks_only_zero = log.min_decree_in_log == Decree(1) && log.checkpointed_decree == Decree::ZERO;
        if from == Decree::ZERO && lacks_only_zero { Decree(1) } else { from }
    }

    pub(super) fn on_fetch_ended(&mut self, fetch: FetchId, outcome: FetchOutcome) {
        if self.learner.learning.as_ref().is_some_and(|learning| learning.fetch == fetch) {
            let empty = matches!(outcome, FetchOutcome::VotesEnded { empty: true });
            return self.end_learning(false, empty);
        }
        if let Some((_, source, wanted)) = self.learner.copying.take_if(|(id, ..)| *id == fetch) {
            if let FetchOutcome::CheckpointCopied { decree, .. } = outcome {
                self.apply(Apply::StateCopied { decree });
                return self.shut_down(StopReason::CheckpointCopied);
            }
            self.learner.failed_copies.insert(source);
            self.back_off(source, Subject::Checkpoint, Claim::Checkpoint(wanted));
            return self.try_another_source();
        }
        self.on_background_copy_ended(fetch, outcome);
    }

    /// Decides what follows a transfer of votes. The end of the stream is normal, and leads to another status
    /// round [XFER-11] [XFER-15].
    fn end_learning(&mut self, caught_up: bool, empty: bool) {
        let Some(learning) = self.learner.learning.take() else { return };
        if let Some(proposer) = learning.conflict {
            self.report(Report::ConflictingVote(proposer));
        }
        let advanced = self.accepted.position() != learning.started_at;
        if advanced {
            self.learner.empty.clear();
            self.end_back_off(learning.source, Subject::Position);
        } else if empty {
            *self.learner.empty.entry(learning.source).or_insert(0) += 1;
        }
        if self.role == Role::Inactive || !self.is_member() {
            // The learned records have removed this replica from the set [HARD-340].
            self.deactivate();
        } else if caught_up && !self.must_relearn() {
            self.become_secondary();
        } else if advanced || caught_up || self.learner.answers.is_empty() {
            // There are no answers of a round to choose another source from, or they are out of date.
            self.initialize();
        } else {
            self.learner.failed_logs.insert(learning.source);
            self.try_another_source();
        }
    }

    /// Chooses another source of this round, or waits for the next round [HARD-378].
    fn try_another_source(&mut self) {
        if self.role != Role::Initializing {
            return;
        }
        self.election.status_round_at = Some(self.now + self.settings.initialize_retry_interval);
        self.decide_round();
    }

    /// Cancels a transfer, because the configuration that it depends on has changed [XFER-21].
    pub(super) fn abandon_transfer(&mut self) {
        let learning = self.learner.learning.take().map(|learning| learning.fetch);
        let copying = self.learner.copying.take().map(|(fetch, ..)| fetch);
        for fetch in learning.into_iter().chain(copying) {
            self.out.push(Effect::CancelFetch(fetch));
        }
    }

    /// A transfer of votes is running. It continues through configuration changes that it brings.
    pub(super) fn is_learning(&self) -> bool {
        self.learner.learning.is_some()
    }
}
