//! What an observer notes of each replica, and the rules of agreement over these notes.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use rsl_core_protocol::engine::{Recovered, Status};
use rsl_core_protocol::format::Record;
use rsl_core_protocol::types::{Ballot, MemberId};
use rsl_core_protocol::wire::{Header, Kind, Message, Vote};

/// The configuration, decree and ballot of a vote.
type Slot = (u32, u64, Ballot);

const fn slot(header: &Header) -> Slot {
    (header.configuration, header.decree.0, header.ballot)
}

/// The bytes of the request with this number.
pub(crate) fn payload(request: u64) -> Bytes {
    format!("request {request}").into()
}

/// How often a [`value`] contains a request.
fn occurrences(value: &str, request: u64) -> usize {
    value.matches(&format!("request {request}\"")).count()
}

/// The value of a vote [PROTO-10].
fn value(vote: &Vote) -> String {
    let requests: Vec<_> = vote.requests().collect();
    let members = vote.reconfiguration().map(|set| set.nodes.iter().map(|node| node.id).collect::<Vec<_>>());
    format!("{requests:?}{members:?}")
}

/// What an observer knows of a replica, across its restarts.
#[derive(Clone, Debug, Default)]
pub(crate) struct Facts {
    /// The values of the votes on stable storage.
    durable: BTreeMap<Slot, String>,
    /// The highest ballot on stable storage.
    promised: Ballot,
    /// The values that it has executed, by decree.
    executed: BTreeMap<u64, String>,
    /// The votes that it has acknowledged. A proposer does so by having them durable.
    acknowledged: BTreeSet<(Slot, String)>,
    /// The last of them, unless it has lost its disk or logs since.
    last_acknowledged: Option<Slot>,
    /// The highest ballot that it has promised or acknowledged in a message.
    answered: Ballot,
    /// The tokens that this run has returned to the application.
    returned: BTreeSet<u64>,
    /// The forwarded requests of which it has said that they are never executed.
    pub(crate) given_back: BTreeSet<u64>,
    /// Its promise when it first sent a request to a primary, and the ballot of the vote that has answered
    /// one since.
    pub(crate) forwarded_under: Option<Ballot>,
    pub(crate) answered_under: Option<Ballot>,
    /// It has logged a vote that was proposed before the previous one was chosen.
    pub(crate) has_overlapping_votes: bool,
    /// It has lost its disk or its logs.
    pub(crate) has_lost: bool,
    /// The first rule that it broke.
    pub(crate) broken: Option<String>,
}

impl Facts {
    /// It has voted, and has lost nothing since.
    pub(crate) const fn is_sound(&self) -> bool {
        self.last_acknowledged.is_some()
    }

    pub(crate) fn has_voted_in(&self, configuration: u32) -> bool {
        self.last_acknowledged.is_some_and(|(number, ..)| number == configuration)
    }

    pub(crate) fn has_executed(&self, request: u64) -> bool {
        self.executed.values().any(|value| occurrences(value, request) > 0)
    }

    pub(crate) fn breaks(&mut self, rule: String) {
        self.broken.get_or_insert(rule);
    }

    /// What it has acknowledged stays in the notes: others may have counted it.
    pub(crate) fn loses_history(&mut self, member: MemberId) {
        // Only a primary itself counts its own copy of a vote. If that is not chosen yet, nobody will count
        // it.
        self.acknowledged
            .retain(|((_, decree, ballot), _)| ballot.member != member || self.executed.contains_key(decree));
        (self.has_lost, self.last_acknowledged, self.promised) = (true, None, Ballot::EMPTY);
        self.durable.clear();
    }

    /// A lost promise cannot be learned again if its candidate has crashed before it was durable there.
    /// Nobody counts it then.
    pub(crate) fn forgive_lost_promises(&mut self) {
        if self.has_lost {
            self.answered = self.answered.min(self.promised);
        }
    }

    pub(crate) fn starts(&mut self, recovered: &Recovered) {
        if recovered.promised < self.promised {
            self.breaks(format!(
                "PROTO-14: starts with {}, {} was durable",
                recovered.promised, self.promised
            ));
        }
        // A checkpoint holds a vote too.
        self.holds(&recovered.accepted);
        self.returned.clear();
    }

    fn holds(&mut self, vote: &Vote) {
        self.durable.insert(slot(vote.header()), value(vote));
        self.promised = self.promised.max(vote.ballot());
    }

    /// The record is durable.
    pub(crate) fn logs(&mut self, record: &Record) {
        self.promised = self.promised.max(record.position().ballot);
        if let Record::Vote(vote) = record {
            self.holds(vote);
            self.has_overlapping_votes |= vote.is_linked() && vote.chosen_before() < vote.decree().previous();
        }
    }

    pub(crate) fn acknowledges(&mut self, vote: &Vote) {
        self.acknowledge(slot(vote.header()), value(vote));
    }

    /// The same for a vote that it does not hold.
    pub(crate) fn counts_as_acknowledged(&mut self, vote: &Vote) {
        self.acknowledged.insert((slot(vote.header()), value(vote)));
    }

    fn acknowledge(&mut self, slot: Slot, value: String) {
        self.acknowledged.insert((slot, value));
        self.last_acknowledged = Some(slot);
    }

    pub(crate) fn executes(&mut self, vote: &Vote) {
        let before = self.executed.insert(vote.decree().0, value(vote));
        if before.is_some_and(|before| before != value(vote)) {
            self.breaks(format!("PROTO-12: executes two values at {}", vote.decree()));
        }
    }

    pub(crate) fn returns_token(&mut self, token: u64) {
        if !self.returned.insert(token) {
            self.breaks(format!("HARD-557: token {token} comes back twice"));
        }
    }

    /// The application executes a request of this vote with its cookie.
    pub(crate) fn answers_request(&mut self, request: u64, vote: &Vote) {
        self.returns_token(request);
        if !vote.requests().any(|bytes| bytes == payload(request)) {
            self.breaks(format!("API-65: the cookie of request {request} comes with another one"));
        }
        self.answered_under = self.forwarded_under.map(|_| vote.ballot());
    }

    pub(crate) fn gives_back(&mut self, request: u64) {
        self.returns_token(request);
        self.given_back.insert(request);
    }

    pub(crate) fn sends(&mut self, member: MemberId, message: &Message) {
        let header = message.header();
        let ballot = header.ballot;
        match message {
            Message::VoteAccepted(_) => {
                self.answers(ballot);
                match self.durable.get(&slot(header)) {
                    Some(value) => self.acknowledge(slot(header), value.clone()),
                    None => self.breaks(format!("PROTO-16: acknowledges {}, not durable", header.position())),
                }
            }
            Message::PrepareAccepted(_) => {
                self.answers(ballot);
                if self.promised < ballot {
                    self.breaks(format!("PROTO-15: promises {ballot}, which is not durable"));
                }
            }
            Message::Vote(_) if ballot.member != member || self.promised < ballot => {
                self.breaks(format!("PROTO-7: proposes under {ballot}"));
            }
            _ if message.kind() == Kind::Forward => {
                self.forwarded_under.get_or_insert(self.promised);
            }
            _ => {}
        }
    }

    fn answers(&mut self, ballot: Ballot) {
        if ballot < self.answered {
            self.breaks(format!("PROTO-17: answers for {ballot} after {}", self.answered));
        }
        self.answered = self.answered.max(ballot);
    }

    /// Only a higher ballot replaces an acknowledged vote.
    pub(crate) fn has_status(&mut self, status: &Status) {
        let Some((configuration, decree, ballot)) = self.last_acknowledged else { return };
        let newest = status.accepted;
        let is_kept = newest.ballot > ballot
            || newest.decree.0 > decree
            || (newest.decree.0 == decree && newest.ballot == ballot);
        if status.configuration < configuration || (status.configuration == configuration && !is_kept) {
            self.breaks(format!(
                "V7-13: acknowledged decree {decree} under {ballot}, and now ends at {newest}"
            ));
        }
    }
}

/// The notes of all replicas.
pub(crate) struct History<'a> {
    pub(crate) replicas: Vec<&'a Facts>,
    /// The members of each configuration, from number 1 on.
    pub(crate) sets: &'a [Vec<u64>],
}

impl History<'_> {
    /// The votes that a majority has acknowledged, in the order of their slots.
    fn chosen(&self) -> impl Iterator<Item = &(Slot, String)> {
        let mut counts: BTreeMap<_, usize> = BTreeMap::new();
        for vote in self.replicas.iter().flat_map(|facts| &facts.acknowledged) {
            *counts.entry(vote).or_default() += 1;
        }
        counts.retain(|((configuration, ..), _), count| {
            *count > self.sets[*configuration as usize - 1].len() / 2
        });
        counts.into_keys()
    }

    pub(crate) fn is_chosen_once(&self) -> bool {
        let mut values = BTreeMap::new();
        self.chosen().all(|((_, decree, _), value)| *values.entry(decree).or_insert(value) == value)
    }

    /// A later primary never begins before a chosen decree. This shows a lost request without a second one
    /// that replaces it.
    pub(crate) fn keeps_chosen(&self) -> bool {
        self.chosen().is_sorted_by_key(|((configuration, _, ballot), _)| (*configuration, *ballot))
    }

    pub(crate) fn is_executed_once(&self) -> bool {
        let mut values = BTreeMap::new();
        let mut executed = self.replicas.iter().flat_map(|facts| &facts.executed);
        executed.all(|(decree, value)| *values.entry(decree).or_insert(value) == value)
    }

    /// How often the history of the set contains a request, as far as anybody has executed it.
    pub(crate) fn executions(&self, request: u64) -> usize {
        let executed: BTreeMap<_, _> = self.replicas.iter().flat_map(|facts| &facts.executed).collect();
        executed.values().map(|value| occurrences(value, request)).sum()
    }

    /// The first rule that one replica has broken by itself.
    pub(crate) fn broken(&self) -> Option<String> {
        let mut replicas = self.replicas.iter().zip(1..);
        replicas.find_map(|(facts, member)| Some(format!("member {member}: {}", facts.broken.as_ref()?)))
    }

    /// The first broken rule of any kind.
    pub(crate) fn violation(&self) -> Option<String> {
        let rules = [
            (self.is_chosen_once(), "two values are chosen"),
            (self.keeps_chosen(), "a primary lacks a chosen decree"),
            (self.is_executed_once(), "two values are executed"),
        ];
        self.broken().or_else(|| rules.iter().find(|(holds, _)| !holds).map(|(_, text)| (*text).to_owned()))
    }
}
