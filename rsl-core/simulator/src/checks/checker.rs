//! The safety rules, checked from outside: what replicas send, log, execute, promise, and find again after a
//! restart.

mod messages;
mod restart;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::sync::Arc;

use super::excuses::{Excuse, Excuses};
use super::history::{History, Key, value_of};
use crate::faults::belonging::Histories;
use crate::plan::member;
use crate::rng::Rng;
use crate::world::machine::Call;
use crate::world::new_set::Inheritance;
use crate::world::service::{Population, payload_of};
use rsl_core_protocol::engine::{AppendSeq, Fate, Write};
use rsl_core_protocol::format::Record;
use rsl_core_protocol::types::{Ballot, Configuration, Decree, Position};
use rsl_core_protocol::wire::Vote;
use rsl_core_storage::CheckpointReader;

/// A rule that was broken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The clause, or what else was expected.
    pub rule: &'static str,
    /// What happened.
    pub text: String,
}

impl Violation {
    pub(crate) fn new(rule: &'static str, text: impl Into<String>) -> Violation {
        Violation { rule, text: text.into() }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{}] {}", self.rule, self.text)
    }
}

type Check = Result<(), Violation>;

/// A record on its way to the disk.
#[derive(Debug)]
struct PendingRecord {
    seq: AppendSeq,
    record: Record,
    is_own_proposal: bool,
}

/// A configuration as a replica has entered it.
#[derive(Debug)]
struct EnteredConfiguration {
    number: u32,
    members: usize,
}

/// What is known of one replica, across its restarts.
#[derive(Debug, Default)]
struct ReplicaFacts {
    pending: VecDeque<PendingRecord>,
    /// Vote records known to be durable.
    durable: BTreeSet<(Decree, Ballot)>,
    /// The durable votes that no linked vote has replaced.
    unreplaced: BTreeSet<(Decree, Ballot)>,
    /// The highest ballot known to be durable.
    promised: Ballot,
    /// The newest vote in the log. Its ballot is empty before the first vote of a configuration.
    last_appended: Position,
    /// Values of the votes of this replica by position.
    values: BTreeMap<(Decree, Ballot), u64>,
    /// The durable votes that are linked to the one before, each with its configuration.
    linked: BTreeMap<(Decree, Ballot), u32>,
    /// The highest ballot that the replica has promised or acknowledged.
    announced_ballot: Ballot,
    /// The newest vote that the replica has acknowledged.
    acked: Position,
    /// That vote is linked to the one before it.
    is_acked_linked: bool,
    /// The configuration of that vote.
    acked_configuration: u32,
    /// The configuration that the replica has entered, until `check_entered` has checked it.
    entered: Option<EnteredConfiguration>,
    /// The open requests of the present process by token, each with the highest decree that had been
    /// answered when it was submitted.
    tokens: BTreeMap<u64, Decree>,
    /// The replica has acknowledged a vote since its start.
    has_voted: bool,
    /// After a loss of data: the last decree that was chosen with the replica's help. Its next
    /// acknowledgement resets this.
    helped_choose: Decree,
    /// After a loss of data: the configuration of the last lost acknowledgement.
    lost_configuration: u32,
    /// The nodes whose status has arrived since that loss.
    heard: BTreeSet<usize>,
    /// The last chosen decree at the time of that loss.
    chosen_at_loss: Decree,
    /// The last proposed decree at that time, and the highest ballot that the replica has forgotten.
    forgot_through: Position,
}

impl ReplicaFacts {
    /// Checks that a vote may follow the last one in the log [PROTO-18] [V7-12].
    fn check_append(&self, node: usize, vote: &Vote) -> Check {
        let last = self.last_appended;
        let position = vote.position();
        let begins_configuration = last.ballot == Ballot::EMPTY;
        let may_follow = begins_configuration || vote.is_linked() || position.is_next(&last);
        if !may_follow {
            return Err(Violation::new("PROTO-18", format!("node {node} logs {position} behind {last}")));
        }

        let acked = self.acked;
        let replaces_acked_vote = vote.is_linked() && last == acked && vote.decree() < acked.decree;
        if replaces_acked_vote && vote.ballot() <= acked.ballot {
            let text = format!("node {node} replaces {acked}, which it has acknowledged, by {position}");
            return Err(Violation::new("V7-12", text));
        }
        Ok(())
    }

    /// Records that a vote is durable.
    fn record_durable(&mut self, vote: &Vote) {
        if vote.is_linked() {
            // A linked vote replaces all votes from its decree on.
            self.unreplaced.split_off(&(vote.decree(), Ballot::EMPTY));
            self.linked.insert((vote.decree(), vote.ballot()), vote.header().configuration);
        }
        self.unreplaced.insert((vote.decree(), vote.ballot()));
        self.durable.insert((vote.decree(), vote.ballot()));
    }
}

/// Checks the safety rules throughout a run.
#[derive(Debug)]
pub(crate) struct Checker {
    pub(crate) history: History,
    /// The tree of all states. It is kept only in a run with *slips*: mistakes of an operator that may fork
    /// the history.
    pub(crate) histories: Histories,
    has_slips: bool,
    pub(crate) excuses: Excuses,
    /// `Some` in the world of a new set.
    pub(crate) inheritance: Option<Inheritance>,
    /// A slip has happened, so `history` is no longer updated, and the rules that assume one history are off.
    history_may_fork: bool,
    /// The clients of a service on the core of `Replicated`.
    pub(crate) population: Population,
    facts: Vec<ReplicaFacts>,
    /// Requests acknowledged to clients.
    acknowledged: Vec<Vec<u8>>,
    /// How many forwarded requests have found the queue of the primary full.
    pub(crate) busy: usize,
    /// Forwarded requests that a replica has reported as never to be executed.
    refused: Vec<Vec<u8>>,
    /// Forwarded requests whose callers were told "unknown" before any replica had executed them.
    abandoned: Vec<Vec<u8>>,
    /// How many requests were aborted.
    pub(crate) aborted: u64,
    /// The highest decree that a client has got an answer from.
    pub(crate) answered: Decree,
    /// Which nodes run the model of the legacy library at present.
    is_legacy: Vec<bool>,
    /// Cookies that a legacy replica delivered twice.
    pub(crate) doubled: u64,
    /// Restarts of legacy replicas that would have forgotten a promise or a vote, or that fail an assertion.
    pub(crate) forgotten: u64,
    /// Starts of legacy replicas that failed until an operator had cut a torn record off the log.
    pub(crate) repaired: u64,
}

impl Checker {
    pub(crate) fn is_legacy(&self, node: usize) -> bool {
        self.is_legacy[node]
    }

    /// Switches a node between the legacy model and this library.
    pub(crate) fn swap(&mut self, node: usize) {
        self.is_legacy[node] = !self.is_legacy[node];
    }

    pub(crate) const fn history_may_fork(&self) -> bool {
        self.history_may_fork
    }

    pub(crate) const fn allow_forks(&mut self) {
        self.history_may_fork = true;
        self.population.allow_forks();
    }

    /// A new set begins in the middle of a history, so it is checked against the states of the old set
    /// instead.
    pub(crate) fn inherit(&mut self, inheritance: Inheritance) {
        self.inheritance = Some(inheritance);
        self.allow_forks();
    }

    pub(crate) fn add_machine(&mut self, is_legacy: bool) {
        self.facts.push(ReplicaFacts::default());
        self.is_legacy.push(is_legacy);
    }

    pub(crate) fn new(configuration: &Configuration, seed: u64, has_slips: bool) -> Checker {
        let mut history = History::default();
        history.first_configuration(configuration.number, Arc::clone(&configuration.members));
        Checker {
            busy: 0,
            abandoned: Vec::new(),
            history,
            histories: Histories::new(),
            has_slips,
            excuses: Excuses::default(),
            inheritance: None,
            history_may_fork: false,
            population: Population::new(Rng::new(seed, 16)),
            facts: Vec::new(),
            acknowledged: Vec::new(),
            refused: Vec::new(),
            aborted: 0,
            answered: Decree::ZERO,
            is_legacy: Vec::new(),
            doubled: 0,
            forgotten: 0,
            repaired: 0,
        }
    }

    pub(crate) fn acknowledged(&self) -> u64 {
        self.acknowledged.len() as u64
    }

    pub(crate) fn acknowledged_requests(&self) -> &[Vec<u8>] {
        &self.acknowledged
    }

    pub(crate) fn last_acknowledged(&self) -> Option<&[u8]> {
        self.acknowledged.last().map(Vec::as_slice)
    }

    /// Whether the request with this token is acknowledged.
    pub(crate) fn has_acknowledged(&self, token: u64) -> bool {
        let number = format!("request {token} ");
        self.acknowledged.iter().rev().any(|request| payload_of(request).starts_with(number.as_bytes()))
    }

    /// The tokens of the requests that were given to this node, and have not ended.
    pub(crate) fn open_requests(&self, node: usize) -> impl Iterator<Item = &u64> {
        self.facts[node].tokens.keys()
    }

    /// Whether a replica has acknowledged a vote since its start.
    pub(crate) fn has_voted(&self, node: usize) -> bool {
        self.facts[node].has_voted
    }

    /// The configuration of the newest vote that a replica has acknowledged and not lost.
    pub(crate) fn voted_in(&self, node: usize) -> u32 {
        self.facts[node].acked_configuration
    }

    /// The decree of the newest vote that a replica has acknowledged and not lost.
    pub(crate) fn acknowledged_by(&self, node: usize) -> Decree {
        self.facts[node].acked.decree
    }

    /// The decree of the newest durable vote of a replica.
    fn newest_durable(&self, node: usize) -> Decree {
        self.facts[node].unreplaced.last().map_or(Decree::ZERO, |(decree, _)| *decree)
    }

    /// Checks a replica that tells others that its log ends at `decree`: the log must include all that was
    /// chosen with its help.
    fn check_log_end(&self, node: usize, decree: Decree) -> Check {
        let helped_choose = self.facts[node].helped_choose;
        if decree < helped_choose && !self.history_may_fork {
            let text = format!(
                "node {node} votes or answers with {decree}; {helped_choose} was chosen with its help"
            );
            return Err(Violation::new("HARD-395", text));
        }
        Ok(())
    }

    /// Checks a record that a replica appends.
    pub(crate) fn appended(
        &mut self,
        node: usize,
        seq: AppendSeq,
        record: &Record,
        is_own_proposal: bool,
    ) -> Check {
        let facts = &mut self.facts[node];
        match record {
            Record::Vote(vote) => {
                facts.check_append(node, vote)?;
                facts.last_appended = vote.position();
                facts.values.insert((vote.decree(), vote.ballot()), value_of(vote));
                if is_own_proposal && !self.history_may_fork {
                    self.acknowledge_as_sole_legacy_member(node, vote.header().configuration)?;
                    self.history.proposed(vote)?;
                }
            }
            // The next vote begins a new configuration.
            Record::Decision(header) => {
                facts.last_appended = Position::new(header.decree.next(), Ballot::EMPTY);
            }
            Record::Prepare(_) => {}
        }
        self.facts[node].pending.push_back(PendingRecord { seq, record: record.clone(), is_own_proposal });
        Ok(())
    }

    /// Counts the pending votes of a sole legacy member as acknowledged. It waits for each write, so it may
    /// propose twice in a turn.
    fn acknowledge_as_sole_legacy_member(&mut self, node: usize, configuration: u32) -> Check {
        if !self.is_legacy[node] || self.history.majority(configuration) > 1 {
            return Ok(());
        }
        let mut proposals = Vec::new();
        for pending in &self.facts[node].pending {
            if pending.is_own_proposal
                && let Record::Vote(vote) = &pending.record
            {
                proposals.push(Key::of(vote));
            }
        }
        for key in proposals {
            self.count_towards_majority(node, key)?;
        }
        Ok(())
    }

    /// Records that the appends up to `through` are on stable storage.
    pub(crate) fn flushed(&mut self, node: usize, through: AppendSeq) -> Check {
        while let Some(pending) = self.facts[node].pending.pop_front_if(|pending| pending.seq <= through) {
            let facts = &mut self.facts[node];
            facts.promised = facts.promised.max(pending.record.position().ballot);
            if let Record::Vote(vote) = &pending.record {
                facts.record_durable(vote);
                if pending.is_own_proposal {
                    self.count_towards_majority(node, Key::of(vote))?;
                }
            }
        }
        self.check_entered(node)
    }

    /// Checks that a replica enters a configuration with the decided number of members [PROTO-141].
    pub(crate) fn entered(&mut self, node: usize, number: u32, members: usize) -> Check {
        self.facts[node].entered = Some(EnteredConfiguration { number, members });
        self.check_entered(node)
    }

    /// Checks the entered configuration, for a legacy replica only after its appends: the real one waits for
    /// them within the turn.
    fn check_entered(&mut self, node: usize) -> Check {
        let facts = &mut self.facts[node];
        let awaits_appends = self.is_legacy[node] && !facts.pending.is_empty();
        if awaits_appends || self.history_may_fork {
            return Ok(());
        }
        match facts.entered.take() {
            Some(EnteredConfiguration { number, members }) => self.history.entered(number, members),
            None => Ok(()),
        }
    }

    /// Checks and records that a node counts towards a vote's majority: it has acknowledged the vote, or has
    /// proposed it and made it durable.
    fn count_towards_majority(&mut self, node: usize, key: Key) -> Check {
        self.check_log_end(node, self.newest_durable(node))?;
        if !self.history_may_fork {
            self.check_first_vote_after_loss(node, key.configuration)?;
        }

        let facts = &mut self.facts[node];
        facts.has_voted = true;
        // The log has just proved to be long enough, so an earlier loss of data needs no further check.
        facts.helped_choose = Decree::ZERO;
        let Some(&value) = facts.values.get(&(key.decree, key.ballot)) else {
            return Err(Violation::new("PROTO-16", format!("node {node} acknowledges {key:?} unseen")));
        };
        facts.acked = Position::new(key.decree, key.ballot);
        facts.acked_configuration = key.configuration;
        facts.is_acked_linked =
            facts.linked.contains_key(&(key.decree, key.ballot)) || self.history.is_linked(&key);
        facts.announced_ballot = facts.announced_ballot.max(key.ballot);

        if self.history_may_fork {
            return Ok(());
        }
        self.history.acked(member(node), key, value)
    }

    /// Records the forwarded requests that a replica has given back without an answer.
    pub(crate) fn returned(&mut self, writes: &[(Write, Fate)]) {
        for (write, fate) in writes {
            self.busy += usize::from(*fate == Fate::Busy);
            let is_refused = *fate != Fate::Unknown;
            if is_refused {
                self.refused.push(write.payload.to_vec());
            } else if !self.history.contains_request(&write.payload) {
                self.abandoned.push(write.payload.to_vec());
            }
        }
    }

    /// Whether a decree after `decree` holds a request whose caller had already given up.
    pub(crate) fn has_executed_abandoned_after(&self, decree: Decree) -> bool {
        self.abandoned.iter().any(|request| self.history.decree_of(request) > Some(decree))
    }

    /// Checks a node's call to its application, in a restart or afterwards: each state must match the
    /// history [PROTO-12] [PROTO-24].
    pub(crate) fn called(&mut self, node: usize, call: &Call) -> Check {
        if self.has_slips {
            self.histories.called(node, call)?;
        } else if let Some(inheritance) = &mut self.inheritance {
            // A new set is only compared with the states of the old one.
            return inheritance.called(node, call);
        }
        if let Call::Answered(vote, _, Some(executed)) = call {
            return self.population.executed(vote, executed);
        }
        if self.history_may_fork {
            return Ok(());
        }
        match call {
            // The state is the result of this vote.
            Call::Finished(vote, Some((decree, digest))) if *decree == vote.decree() => {
                self.history.executed(vote, *digest)
            }
            // The state was loaded or belongs to another decree, so the history must have it already.
            Call::Loaded((decree, digest)) | Call::Finished(_, Some((decree, digest))) => {
                let known = self.history.check_state_after(*decree, *digest);
                known.map_err(|text| {
                    Violation::new("PROTO-24", format!("node {node} has loaded a wrong state: {text}"))
                })
            }
            Call::Answered(..)
            | Call::Finished(..)
            | Call::Notified(_)
            | Call::Posted(..)
            | Call::Stop(_) => Ok(()),
        }
    }

    /// Checks a new checkpoint of a replica. `digest` is that of its state, or `None` if the state cannot be
    /// read [PROTO-24].
    pub(crate) fn checkpoint(
        &self,
        node: usize,
        decree: Decree,
        reader: &CheckpointReader,
        digest: Option<[u64; 4]>,
    ) -> Check {
        let fail = |text: String| Err(Violation::new("PROTO-24", format!("node {node}: {text}")));
        let header = reader.header();
        let next = header.next_vote.position();
        if header.executed != decree || !next.decree.follows(decree) {
            return fail(format!("{decree}.codex holds {} and next vote {next}", header.executed));
        }
        if header.promised < next.ballot {
            return fail(format!("{decree}.codex promises {} and holds {next}", header.promised));
        }
        if header.configuration.as_ref().is_some_and(|configuration| configuration.members.nodes.is_empty()) {
            return fail(format!("{decree}.codex names no members"));
        }
        let Some(digest) = digest else { return fail(format!("the state in {decree}.codex is damaged")) };
        if self.history_may_fork {
            return Ok(());
        }
        self.history.check_state_after(decree, digest).or_else(fail)
    }

    /// Checks that the vote after the saved state is durable at this replica when a save begins [XFER-34].
    pub(crate) fn saving(&self, node: usize, next_vote: &Vote) -> Check {
        let position = next_vote.position();
        let begins_configuration = position.ballot == Ballot::EMPTY;
        let is_durable = self.facts[node].durable.contains(&(position.decree, position.ballot));
        if begins_configuration || is_durable {
            return Ok(());
        }
        Err(Violation::new("XFER-34", format!("node {node} saves with {position}, which is not durable")))
    }

    /// Records that a request with this token was submitted to a node.
    pub(crate) fn issued(&mut self, node: usize, token: u64) {
        self.facts[node].tokens.insert(token, self.answered);
    }

    /// Records that a client's request was executed in `decree`. Linearizability demands that this decree
    /// follows every decree that was answered before the request was submitted.
    pub(crate) fn ended_well(
        &mut self,
        node: usize,
        token: u64,
        request: Option<&[u8]>,
        decree: Decree,
    ) -> Check {
        let answered_before = self.close_request(node, token)?;
        if decree <= answered_before && !self.history_may_fork {
            let text = format!(
                "token {token} of node {node} is executed in {decree}, submitted after {answered_before}"
            );
            return Err(Violation::new("linearizability", text));
        }
        self.answered = self.answered.max(decree);

        let Some(request) = request else { return Ok(()) };
        let payload = payload_of(request);
        let names_a_token = payload.starts_with(b"request ");
        let names_this_token = payload.starts_with(format!("request {token} ").as_bytes());
        if names_a_token && !names_this_token {
            let text = format!("token {token} of node {node} comes with another request");
            return Err(Violation::new("DEC-12", text));
        }
        self.acknowledged.push(request.to_vec());
        Ok(())
    }

    pub(crate) fn aborted(&mut self, node: usize, token: u64) -> Check {
        self.aborted += 1;
        self.close_request(node, token).map(|_| ())
    }

    /// Closes a request, which must be open. Returns the highest decree that had been answered when it was
    /// submitted.
    fn close_request(&mut self, node: usize, token: u64) -> Result<Decree, Violation> {
        if let Some(answered_before) = self.facts[node].tokens.remove(&token) {
            return Ok(answered_before);
        }
        if self.is_legacy[node] {
            // A legacy replica can abort a request, and still execute it when it wins again [HARD-331].
            self.doubled += 1;
            self.excuses.add(Excuse::LegacyBug, "DEC-12");
            return Ok(Decree::ZERO);
        }
        Err(Violation::new("DEC-12", format!("token {token} of node {node} ends twice")))
    }

    /// Checks that a replica leaves no request open after an orderly stop [PROTO-168].
    pub(crate) fn ended(&mut self, node: usize) -> Check {
        let open_requests = std::mem::take(&mut self.facts[node].tokens);
        match open_requests.first_key_value() {
            None => Ok(()),
            Some((token, _)) => Err(Violation::new(
                "PROTO-168",
                format!(
                    "node {node} ended without a word about token {token} and {} in all",
                    open_requests.len()
                ),
            )),
        }
    }

    /// Checks a read of a replica's state after decree `executed`. Returns whether the client accepts the
    /// state: it ignores one that is older than `self.answered`, which it has already seen.
    pub(crate) fn read(
        &mut self,
        node: usize,
        executed: Decree,
        digest: [u64; 4],
    ) -> Result<bool, Violation> {
        if self.history_may_fork {
            // Decrees of different histories cannot be compared, so the state only has to be a known one.
            self.histories.state_with(node, (executed, digest))?;
            return Ok(true);
        }
        if executed < self.answered {
            return Ok(false);
        }
        let checked = self.history.check_state_after(executed, digest);
        checked.map_err(|text| Violation::new("PROTO-183", format!("a read at node {node}: {text}")))?;
        self.answered = executed;
        Ok(true)
    }

    /// Checks at the end of a run that the history has every acknowledged request, and no refused one.
    pub(crate) fn finish(&self) -> Check {
        let is_executed =
            |request: &[u8]| self.history.contains_request(request) || self.histories.has_executed(request);
        if let Some(request) = self.refused.iter().find(|request| is_executed(request)) {
            return Err(Violation::new("forwarding", format!("{request:?} is executed after its refusal")));
        }
        if self.history_may_fork {
            return Ok(());
        }
        match self.acknowledged.iter().find(|request| !self.history.contains_request(request)) {
            None => Ok(()),
            Some(request) => Err(Violation::new("acknowledged requests", format!("{request:?} is lost"))),
        }
    }
}
