//! Reads without log records: finds the decree that the state must have reached to contain everything that was answered
//! before a read began.
//!
//! The replica asks all members for their newest accepted votes. What was answered before is chosen, so a majority has
//! that vote or a later one on stable storage, and every two majorities share a member. The highest decree in the answers
//! of a majority is therefore late enough. Legacy replicas answer the same question in every version [PROTO-48].
//!
//! A primary knows what was chosen under its ballot, so it needs only the answers of members that have promised a higher one. With
//! a [lease](super::lease) it asks nobody. Without votes in flight it first asks only those who were its majority last time: further
//! answers would come too late to count, and delay the next round.
//!
//! A secondary learns from the vote for the next decree that its newest one is chosen. So that a read need not wait for
//! that, the answer of the primary says it.
//!
//! The question is a numbered one (`wire/numbered.rs`): a late answer cannot count for a later round.

use std::collections::BTreeMap;
use std::time::Duration;

use super::core::{Engine, Role};
use super::effect::{Destination, Effect};
use super::timers::RESEND_INTERVAL;
use crate::types::{Ballot, Decree, Instant, MemberId, Position, RareBranch};
use crate::wire::{Message, Numbered, StatusResponse};

/// The most rounds whose decree has not passed yet.
const MAX_ROUNDS: usize = 64;
/// If the members that were asked first have not answered within this time, all are asked.
const FIRST_CHOICE: Duration = Duration::from_millis(4);
/// One in so many questions goes to all members at once, because another one may have become the quickest.
const ALL_EVERY: u64 = 64;

/// The number of a read. Later reads have higher numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReadToken(pub u64);

/// One question to all members, for all reads that began before it.
#[derive(Debug)]
struct Round {
    /// The last of these reads.
    last: ReadToken,
    asked_at: Instant,
    /// When to ask all members, if only some were asked.
    widens_at: Option<Instant>,
    /// The configuration that was asked.
    configuration: u32,
    /// The ballot of this replica, if it was primary.
    led: Option<Ballot>,
    /// The newest accepted decree of this replica, if it votes. Of a primary, the last that has passed.
    own: Decree,
    /// The same of each member that has answered.
    answers: BTreeMap<MemberId, Decree>,
}

impl Round {
    /// The decree that is late enough: the highest of a majority. Among several majorities the one that is least ahead
    /// counts, so that a member with a wrong report delays no read.
    fn decree(&self, others_needed: usize) -> Option<Decree> {
        let mut answers: Vec<Decree> = self.answers.values().copied().collect();
        answers.sort_unstable();
        match others_needed {
            0 => Some(self.own),
            others => answers.get(others - 1).map(|highest| self.own.max(*highest)),
        }
    }
}

/// The reads that wait for their decree.
#[derive(Debug, Default)]
pub(super) struct Reads {
    /// The last read, if it began after the last question.
    waiting: Option<ReadToken>,
    /// The questions whose decree has not passed yet, by their number.
    rounds: BTreeMap<u64, Round>,
    /// The number of questions so far.
    asked: u64,
    asked_at: Option<Instant>,
    /// The members that had answered when the last round ended.
    quickest: Vec<MemberId>,
    /// The shortest time between two questions.
    pub(super) interval: Duration,
    pub(super) found: Option<(ReadToken, Decree)>,
    /// The newest vote of a primary that says that it is chosen. This replica may get the vote later.
    pub(super) chosen: Option<Position>,
}

impl Reads {
    pub(super) fn begin(&mut self, read: ReadToken) {
        self.waiting = self.waiting.max(Some(read));
    }
}

impl Engine {
    /// Asks for the waiting reads, ends the rounds whose decree has passed, and repeats those without result.
    pub(super) fn run_reads(&mut self) {
        if self.reads.waiting.is_none() && self.reads.rounds.is_empty() {
            return;
        }
        if self.reads.waiting.is_some() && self.lease_until().is_some() {
            RareBranch::LeaseRead.reached();
            self.reads.found = self.reads.waiting.take().map(|last| (last, self.passed));
        }
        if self.may_ask() && self.reads_are_due() {
            self.ask_for_reads();
        }
        let (others_needed, follows) = (self.others_needed(), self.follows_votes());
        let (now, passed, configuration) = (self.now, self.passed, self.configuration.number);
        let Reads { waiting, rounds, found, quickest, .. } = &mut self.reads;
        rounds.retain(|_, round| {
            // A configuration that has changed meanwhile can have chosen later decrees with other members.
            let is_valid = follows && round.configuration == configuration;
            match round.decree(others_needed).filter(|decree| *decree <= passed) {
                Some(decree) if is_valid => {
                    *found = (*found).max(Some((round.last, decree)));
                    quickest.clear();
                    quickest.extend(round.answers.keys());
                    false
                }
                _ if is_valid && now.since(round.asked_at) < RESEND_INTERVAL => true,
                _ => {
                    *waiting = (*waiting).max(Some(round.last));
                    false
                }
            }
        });
        let is_late =
            |(number, round): (&u64, &mut Round)| round.widens_at.take_if(|at| *at <= now).map(|_| *number);
        for number in rounds.iter_mut().filter_map(is_late).collect::<Vec<_>>() {
            self.send_read_question(number, Destination::AllPeers);
        }
    }

    /// When [`run_reads`](Self::run_reads) has something to do without an input.
    pub(super) fn reads_deadline(&self) -> Option<Instant> {
        let reads = &self.reads;
        let late =
            reads.rounds.values().map(|round| round.widens_at.unwrap_or(round.asked_at + RESEND_INTERVAL));
        let next = reads.asked_at.map_or(self.now, |at| at + reads.interval);
        late.chain(self.may_ask().then_some(next)).min()
    }

    /// Whether this replica knows the votes of the set. Others wait: they may have lost their history.
    fn follows_votes(&self) -> bool {
        !self.stopped && matches!(self.role, Role::Primary | Role::Secondary)
    }

    /// Whether reads wait, and the last question has its answers.
    fn may_ask(&self) -> bool {
        let reads = &self.reads;
        let is_open =
            reads.rounds.values().next_back().is_some_and(|last| last.decree(self.others_needed()).is_none());
        self.follows_votes() && reads.waiting.is_some() && !is_open && reads.rounds.len() < MAX_ROUNDS
    }

    fn reads_are_due(&self) -> bool {
        self.reads.asked_at.is_none_or(|at| self.now.since(at) >= self.reads.interval)
    }

    fn ask_for_reads(&mut self) {
        let Some(last) = self.reads.waiting.take() else { return };
        let number = self.returning.run + self.reads.asked;
        self.reads.asked += 1;
        self.reads.asked_at = Some(self.now);
        let first = self.first_to_ask();
        let round = Round {
            last,
            asked_at: self.now,
            widens_at: (!first.is_empty()).then_some(self.now + FIRST_CHOICE),
            configuration: self.configuration.number,
            led: self.is_established().then_some(self.promised),
            own: match self.votes {
                true if self.is_established() => self.passed,
                true => self.accepted.decree(),
                false => Decree::ZERO,
            },
            answers: BTreeMap::new(),
        };
        self.reads.rounds.insert(number, round);
        if first.is_empty() && !self.decides_alone() {
            self.send_read_question(number, Destination::AllPeers);
        }
        first.into_iter().for_each(|member| self.send_read_question(number, Destination::Peer(member)));
    }

    /// The members whose answers are likely to be enough. None means that all are asked. With votes in flight nobody knows whose
    /// disk will delay its answer.
    fn first_to_ask(&self) -> Vec<MemberId> {
        let is_calm = self.is_established() && self.proposer.outstanding.is_empty();
        let quickest = self.reads.quickest.iter().copied().filter(|member| self.is_voter(*member));
        let first: Vec<MemberId> = quickest.take(self.others_needed()).collect();
        let is_enough = first.len() == self.others_needed();
        if is_calm && is_enough && !self.reads.asked.is_multiple_of(ALL_EVERY) { first } else { Vec::new() }
    }

    fn send_read_question(&mut self, number: u64, to: Destination) {
        // It tells nothing about this replica, so it does not wait for the log.
        let message = Message::StatusQuery(Numbered::Read(number).query(self.version));
        self.out.push(Effect::Send { to, message, after: None });
    }

    /// The owner of this ballot says that its vote is chosen. Only the owner counts: a replica that has learned an old vote may hold it
    /// under another ballot than its own [XFER-16].
    pub(super) fn hear_chosen(&mut self, chosen: Position) {
        if self.reads.chosen.is_none_or(|known| known.ballot != chosen.ballot || known.decree < chosen.decree)
        {
            self.reads.chosen = Some(chosen);
        }
    }

    /// Passes the votes of a secondary that their primary has said to be chosen. Votes that end a configuration or a leadership take
    /// their usual course. A checkpoint that is due goes first, because it needs a vote after its state.
    pub(super) fn pass_chosen(&mut self) {
        let position = self.accepted.position();
        let Some(chosen) = self.reads.chosen.filter(|chosen| chosen.ballot == position.ballot) else {
            return;
        };
        if self.role != Role::Secondary || self.stopped || chosen.decree <= self.passed {
            return;
        }
        let is_plain = self.accepted.reconfiguration().is_none() && !self.accepted.relinquish();
        if chosen.decree <= position.decree && self.accepted.is_linked() {
            self.pass_before(chosen.decree.next());
        }
        if chosen == position && is_plain && !self.save_is_due() {
            RareBranch::ChosenByAnswer.reached();
            self.pass(self.accepted.clone(), Vec::new(), None);
        }
    }

    /// Counts an answer, unless the member may have lost its history: it does not vote either.
    pub(super) fn note_read_answer(&mut self, number: u64, response: &StatusResponse) {
        if response.is_chosen() {
            self.hear_chosen(response.header.position());
        }
        self.pass_chosen();
        let knows_votes = [Role::Primary, Role::Secondary, Role::Preparing].map(|role| role as u32);
        if knows_votes.contains(&response.state)
            && self.is_voter(response.header.member)
            && let Some(round) = self.reads.rounds.get_mut(&number)
        {
            let confirms = round.led.is_some_and(|ballot| response.max_ballot <= ballot);
            round
                .answers
                .insert(response.header.member, if confirms { Decree::ZERO } else { response.header.decree });
        }
    }
}
