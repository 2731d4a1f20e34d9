//! Follows what the whole set has proposed, chosen and executed, and checks that there is only one such
//! history [PROTO-11] [PROTO-12].
//!
//! The checker reports each proposal, acknowledgement and execution here as it happens. So this module knows
//! that a vote is chosen as soon as a majority has acknowledged it, before any replica does. With pipelining,
//! a vote is *linked*: it names the vote before it, and may be proposed before that one is chosen. Choosing a
//! vote chooses the whole chain to which it is linked.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::checker::Violation;
use crate::world::app::App;
use crate::world::service::is_of_library;
use rsl_core_protocol::types::{Ballot, Decree, MemberId, MemberSet, Position};
use rsl_core_protocol::wire::{Link, Vote, checksum};

/// A fingerprint of the value of a vote [PROTO-10].
pub(crate) fn value_of(vote: &Vote) -> u64 {
    let mut value = 0x5555_u64;
    let mut mix = |part: u64| value = (value ^ part).wrapping_mul(0x9E37_79B9_7F4A_7C15).rotate_left(23);
    for request in vote.requests() {
        mix(checksum(&request));
        mix(request.len() as u64);
    }
    if let Some(members) = vote.reconfiguration() {
        mix(1);
        for node in &members.nodes {
            mix(checksum(node.id.as_bytes()) ^ u64::from(!node.is_voting()));
        }
    }
    value
}

/// Identifies a proposed vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    pub(crate) configuration: u32,
    pub(crate) decree: Decree,
    pub(crate) ballot: Ballot,
}

impl Key {
    pub(crate) fn of(vote: &Vote) -> Key {
        Key { configuration: vote.header().configuration, decree: vote.decree(), ballot: vote.ballot() }
    }
}

/// A proposed vote.
#[derive(Debug)]
struct Proposal {
    /// The result of [`value_of`], which is the same under every ballot.
    value: u64,
    /// The checksum of all its bytes [PROTO-6].
    checksum: u64,
    /// The vote to which this one is linked. Choosing this vote chooses that one too [V7-14].
    linked_to: Option<Key>,
    /// The members that the vote proposes. Once chosen, such a vote ends its configuration [PROTO-23].
    next_members: Option<Arc<MemberSet>>,
    /// The members that have acknowledged the vote. The proposer counts once its own copy is durable.
    acks: BTreeSet<MemberId>,
    /// Those of `acks` that have lost their disk since.
    lost_acks: BTreeSet<MemberId>,
    /// The proposer ended before its own copy was durable, or has lost its disk, so nobody counts
    /// acknowledgements any more.
    is_abandoned: bool,
}

impl Proposal {
    fn new(vote: &Vote, linked_to: Option<Key>) -> Proposal {
        Proposal {
            value: value_of(vote),
            checksum: checksum(vote.encoded()),
            linked_to,
            next_members: vote.reconfiguration().cloned(),
            acks: BTreeSet::new(),
            lost_acks: BTreeSet::new(),
            is_abandoned: false,
        }
    }

    /// Checks a vote that has the same key as this proposal. It must have the same bytes [PROTO-6].
    fn check_repetition(&mut self, vote: &Vote, majority: usize) -> Result<(), Violation> {
        let value = value_of(vote);
        let checksum = checksum(vote.encoded());

        // A sole voter may replace a proposal that it had not logged before it ended, because nobody has seen
        // that proposal.
        let is_unseen = self.is_abandoned && self.acks.is_empty();
        if majority == 1 && is_unseen {
            self.value = value;
            self.checksum = checksum;
            self.next_members = vote.reconfiguration().cloned();
            self.is_abandoned = false;
            return Ok(());
        }

        if self.value != value || self.checksum != checksum {
            return Err(Violation::new("PROTO-6", format!("two votes for {:?}", Key::of(vote))));
        }
        Ok(())
    }

    /// Whether a member has acknowledged the vote and not lost it since.
    fn is_held_by(&self, member: MemberId) -> bool {
        self.acks.contains(&member) && !self.lost_acks.contains(&member)
    }

    /// Drops the lost acknowledgements of an abandoned vote that is not chosen. Nobody knows of them, so they
    /// cannot complete a majority.
    fn drop_lost_acks(&mut self, majority: usize) {
        let is_chosen = self.acks.len() >= majority;
        if self.is_abandoned && !is_chosen {
            self.acks.retain(|member| !self.lost_acks.contains(member));
        }
    }
}

/// The value that was chosen for a decree, and the first vote that was chosen with it.
#[derive(Debug)]
struct Chosen {
    value: u64,
    first_vote: Key,
}

impl Chosen {
    /// Checks another vote that is chosen for the same decree [PROTO-11].
    fn check_same_value(&self, key: Key, value: u64) -> Result<(), Violation> {
        if self.value == value {
            return Ok(());
        }
        let first = self.first_vote;
        let text = format!("two values are chosen for {}: under {first:?} and under {key:?}", key.decree);
        Err(Violation::new("PROTO-11", text))
    }
}

/// What a decree did to the state.
#[derive(Debug, PartialEq, Eq)]
struct Executed {
    value: u64,
    digest: [u64; 4],
}

/// The consecutive decrees that a primary has proposed under one ballot.
#[derive(Debug)]
struct ProposedDecrees {
    first: Decree,
    last: Decree,
}

/// The one history of the set.
#[derive(Debug, Default)]
pub(crate) struct History {
    /// Members of each configuration.
    configurations: BTreeMap<u32, Arc<MemberSet>>,
    proposals: BTreeMap<Key, Proposal>,
    /// The proposals, indexed by the link with which a later vote refers to them.
    links: BTreeMap<Link, Key>,
    /// By configuration and ballot.
    proposed_decrees: BTreeMap<(u32, Ballot), ProposedDecrees>,
    chosen: BTreeMap<Decree, Chosen>,
    executed: BTreeMap<Decree, Executed>,
    /// In which decree each request was executed.
    requests: BTreeMap<Vec<u8>, Decree>,
    /// The last decree of each configuration that has ended.
    configuration_ends: BTreeMap<u32, Decree>,
}

impl History {
    pub(crate) fn first_configuration(&mut self, number: u32, members: Arc<MemberSet>) {
        self.configurations.insert(number, members);
    }

    /// The members of the newest configuration.
    pub(crate) fn members(&self) -> Vec<MemberId> {
        let newest = self.configurations.last_key_value();
        newest.map_or_else(Vec::new, |(_, members)| members.nodes.iter().map(|node| node.id).collect())
    }

    /// The number, the first decree and the members of every configuration, oldest first.
    pub(crate) fn configurations(&self) -> impl DoubleEndedIterator<Item = (u32, Decree, &MemberSet)> {
        self.configurations.iter().map(|(number, members)| {
            let first = self.configuration_ends.get(&(number - 1)).map_or(Decree(1), |end| end.next());
            (*number, first, &**members)
        })
    }

    /// The last chosen decree that a member has acknowledged.
    pub(crate) fn last_chosen_with(&self, member: MemberId) -> Decree {
        let has_helped = |chosen: &Chosen| self.proposals[&chosen.first_vote].acks.contains(&member);
        self.chosen
            .iter()
            .rev()
            .find(|(_, chosen)| has_helped(chosen))
            .map_or(Decree::ZERO, |(decree, _)| *decree)
    }

    /// The proposals at this position, in any configuration.
    fn proposals_at(&self, Position { decree, ballot }: Position) -> impl Iterator<Item = &Proposal> {
        self.configurations
            .keys()
            .filter_map(move |&configuration| self.proposals.get(&Key { configuration, decree, ballot }))
    }

    /// Whether the vote at this position is linked to the one before it.
    pub(crate) fn is_linked_at(&self, position: Position) -> bool {
        self.proposals_at(position).any(|proposal| proposal.linked_to.is_some())
    }

    /// Whether the vote at this position changes the members.
    pub(crate) fn is_change(&self, position: Position) -> bool {
        self.proposals_at(position).any(|proposal| proposal.next_members.is_some())
    }

    /// Checks the claim that the vote at this position is chosen.
    pub(crate) fn said_chosen(&self, position: Position) -> Result<(), Violation> {
        let chosen_value = self.chosen.get(&position.decree).map(|chosen| chosen.value);
        let is_chosen = self.proposals_at(position).any(|proposal| Some(proposal.value) == chosen_value);
        // Decree 0 counts as chosen from the start.
        if is_chosen || position.decree == Decree::ZERO {
            return Ok(());
        }
        Err(Violation::new("PROTO-19", format!("a message says that {position} is chosen, and it is not")))
    }

    /// Checks that a configuration which a replica enters was decided, with this number of members.
    pub(crate) fn entered(&self, number: u32, size: usize) -> Result<(), Violation> {
        let decided_size = self.configurations.get(&number).map(|members| members.nodes.len());
        // A replica that awaits its bootstrap has configuration 0 [PROTO-58].
        if number == 0 || decided_size == Some(size) {
            return Ok(());
        }
        let text = format!("configuration {number} of {size} members, decided were {decided_size:?}");
        Err(Violation::new("PROTO-141", text))
    }

    pub(crate) fn last_chosen(&self) -> Decree {
        self.chosen.last_key_value().map_or(Decree::ZERO, |(decree, _)| *decree)
    }

    pub(crate) fn last_proposed(&self) -> Decree {
        self.proposals.keys().map(|key| key.decree).max().unwrap_or_default()
    }

    pub(crate) fn last_executed(&self) -> Decree {
        self.executed.last_key_value().map_or(Decree::ZERO, |(decree, _)| *decree)
    }

    /// How many requests of clients were executed.
    pub(crate) fn requests(&self) -> usize {
        self.requests.len()
    }

    /// Checks and records a vote that the owner of its ballot proposes, perhaps again.
    pub(crate) fn proposed(&mut self, vote: &Vote) -> Result<(), Violation> {
        let key = Key::of(vote);
        let majority = self.majority(key.configuration);
        if let Some(earlier) = self.proposals.get_mut(&key) {
            earlier.check_repetition(vote, majority)?;
            // An abandoned proposal may return with other bytes, and the next vote is then linked to those.
            self.links.insert(Link::to(vote), key);
            return Ok(());
        }

        self.check_within_configuration(vote)?;
        self.extend_ballot(vote)?;
        let linked_to = self.linked_proposal(vote)?;
        self.links.insert(Link::to(vote), key);
        self.proposals.insert(key, Proposal::new(vote, linked_to));
        Ok(())
    }

    /// Checks that the decree of a new proposal belongs to its configuration [PROTO-23].
    fn check_within_configuration(&self, vote: &Vote) -> Result<(), Violation> {
        let key = Key::of(vote);
        if let Some(end) = self.configuration_ends.get(&key.configuration)
            && key.decree > *end
        {
            // With pipelining, a deposed primary may propose past the decree at which a later primary has
            // ended the configuration.
            let is_deposed = self.chosen.get(end).is_some_and(|chosen| key.ballot < chosen.first_vote.ballot);
            let is_allowed = vote.is_linked() && is_deposed;
            if !is_allowed {
                return Err(Violation::new("PROTO-23", format!("{key:?} is behind the end at {end}")));
            }
        }

        if let Some(previous) = key.configuration.checked_sub(1)
            && let Some(previous_end) = self.configuration_ends.get(&previous)
            && key.decree <= *previous_end
        {
            return Err(Violation::new("PROTO-23", format!("{key:?} is not behind {previous_end}")));
        }
        Ok(())
    }

    /// Checks and records that a ballot proposes consecutive decrees. Without pipelining, each waits until
    /// the last is chosen [PROTO-5] [PROTO-20].
    fn extend_ballot(&mut self, vote: &Vote) -> Result<(), Violation> {
        let key = Key::of(vote);
        let term = (key.configuration, key.ballot);
        let Some(ProposedDecrees { first, last }) = self.proposed_decrees.get_mut(&term) else {
            // A ballot may begin at any decree.
            self.proposed_decrees.insert(term, ProposedDecrees { first: key.decree, last: key.decree });
            return Ok(());
        };
        if !key.decree.follows(*last) {
            return Err(Violation::new("PROTO-20", format!("{key:?} is proposed after {first}..={last}")));
        }
        let previous = Key { decree: *last, ..key };
        *last = key.decree;
        if !vote.is_linked() && !self.is_chosen(&previous) {
            let text = format!("{key:?} is proposed before {previous:?} is chosen");
            return Err(Violation::new("PROTO-5", text));
        }
        Ok(())
    }

    /// The proposal to which a vote is linked. It must be a known one, for the previous decree [V7-12].
    fn linked_proposal(&self, vote: &Vote) -> Result<Option<Key>, Violation> {
        if !vote.is_linked() {
            return Ok(None);
        }
        let key = Key::of(vote);
        let linked = vote.link().and_then(|link| self.links.get(&link).copied());
        if linked.is_some_and(|linked| key.decree.follows(linked.decree)) {
            return Ok(linked);
        }
        Err(Violation::new("V7-12", format!("{key:?} is linked to {linked:?}")))
    }

    /// Records that a replica has ended, which abandons the proposals that it had not logged.
    pub(crate) fn ended(&mut self, owner: MemberId) {
        self.update_proposals(|key, proposal| {
            let is_own = key.ballot.member == owner;
            let is_logged = proposal.acks.contains(&owner);
            if is_own && !is_logged {
                proposal.is_abandoned = true;
            }
        });
    }

    /// Records that a replica has lost its disk, and with it its proposals and acknowledgements.
    pub(crate) fn lost_disk(&mut self, member: MemberId) {
        self.update_proposals(|key, proposal| {
            if key.ballot.member == member {
                proposal.is_abandoned = true;
            }
            if proposal.acks.contains(&member) {
                proposal.lost_acks.insert(member);
            }
        });
    }

    /// Applies `change` to every proposal, and drops the acknowledgements that can no longer count.
    fn update_proposals(&mut self, change: impl Fn(&Key, &mut Proposal)) {
        let configurations = &self.configurations;
        for (key, proposal) in &mut self.proposals {
            change(key, proposal);
            if !proposal.lost_acks.is_empty() {
                proposal.drop_lost_acks(majority_of(configurations.get(&key.configuration)));
            }
        }
    }

    /// Whether a vote is linked to the one before it.
    pub(crate) fn is_linked(&self, key: &Key) -> bool {
        self.proposals.get(key).is_some_and(|proposal| proposal.linked_to.is_some())
    }

    /// Whether a vote was in flight past the end of its configuration. It is never chosen, so a replica may
    /// forget it.
    pub(crate) fn is_void(&self, decree: Decree, ballot: Ballot) -> bool {
        self.configuration_ends.iter().any(|(&configuration, &end)| {
            decree > end && self.is_linked(&Key { configuration, decree, ballot })
        })
    }

    /// Whether the member is known to have no vote in this configuration.
    pub(crate) fn is_non_voting(&self, member: MemberId, configuration: u32) -> bool {
        self.configurations
            .get(&configuration)
            .and_then(|set| set.get(member))
            .is_some_and(|node| !node.is_voting())
    }

    /// How many acknowledgements choose a vote in this configuration.
    pub(crate) fn majority(&self, configuration: u32) -> usize {
        majority_of(self.configurations.get(&configuration))
    }

    fn is_chosen(&self, key: &Key) -> bool {
        let majority = self.majority(key.configuration);
        self.proposals.get(key).is_some_and(|proposal| proposal.acks.len() >= majority)
    }

    /// Checks and records that a member has acknowledged a vote, or that its proposer holds it durably.
    pub(crate) fn acked(&mut self, member: MemberId, key: Key, value: u64) -> Result<(), Violation> {
        let Some(proposal) = self.proposals.get(&key) else {
            return Err(Violation::new("PROTO-16", format!("{member} acknowledges {key:?}, never proposed")));
        };
        if proposal.value != value {
            let text = format!("{member} acknowledges another value than proposed for {key:?}");
            return Err(Violation::new("PROTO-13", text));
        }
        self.count_ack_along_chain(member, key)
    }

    /// Counts an acknowledgement for the vote `newest`, and for the earlier votes of the same ballot to which
    /// it is linked. It does not count for those of earlier ballots, which a later primary may replace
    /// although a majority holds them [V7-14].
    fn count_ack_along_chain(&mut self, member: MemberId, newest: Key) -> Result<(), Violation> {
        let majority = self.majority(newest.configuration);
        let mut cursor = Some(newest);
        while let Some(key) = cursor
            && key.ballot == newest.ballot
            && let Some(proposal) = self.proposals.get_mut(&key)
        {
            // The rest of the chain has been counted before. Walking it again would make the cost quadratic.
            if key != newest && proposal.is_held_by(member) {
                break;
            }
            proposal.acks.insert(member);
            proposal.lost_acks.remove(&member);
            cursor = proposal.linked_to;
            if proposal.acks.len() >= majority {
                self.choose(key)?;
            }
        }
        Ok(())
    }

    /// Marks a vote that a majority has acknowledged as chosen, together with the chain of earlier votes to
    /// which it is linked.
    fn choose(&mut self, newest: Key) -> Result<(), Violation> {
        let mut cursor = Some(newest);
        while let Some(key) = cursor
            && let Some(proposal) = self.proposals.get(&key)
        {
            if let Some(end) = self.configuration_ends.get(&key.configuration)
                && key.decree > *end
            {
                return Err(Violation::new("PROTO-23", format!("{key:?} is chosen after the end at {end}")));
            }
            if let Some(members) = &proposal.next_members {
                self.configuration_ends.insert(key.configuration, key.decree);
                self.configurations.insert(key.configuration + 1, Arc::clone(members));
            }

            if let Some(earlier) = self.chosen.get(&key.decree) {
                // The rest of the chain was marked when this decree was first chosen.
                return earlier.check_same_value(key, proposal.value);
            }
            self.chosen.insert(key.decree, Chosen { value: proposal.value, first_vote: key });
            cursor = proposal.linked_to;
        }
        Ok(())
    }

    /// Checks that a replica has executed the chosen value, with the same result as all others. `digest` is
    /// that of its state afterwards.
    pub(crate) fn executed(&mut self, vote: &Vote, digest: [u64; 4]) -> Result<(), Violation> {
        let decree = vote.decree();
        let value = value_of(vote);
        match self.chosen.get(&decree) {
            Some(chosen) if chosen.value == value => {}
            Some(chosen) => {
                let text =
                    format!("decree {decree} is executed with another value than {:?}", chosen.first_vote);
                return Err(Violation::new("PROTO-12", text));
            }
            None => {
                let text = format!("decree {decree} under {} is executed and not chosen", vote.ballot());
                return Err(Violation::new("PROTO-19", text));
            }
        }

        let result = Executed { value, digest };
        match self.executed.get(&decree) {
            None => self.record_first_execution(vote, result),
            Some(before) if *before == result => Ok(()),
            Some(before) => {
                let text = format!("decree {decree} gives the state {digest:?}, before {:?}", before.digest);
                Err(Violation::new("PROTO-12", text))
            }
        }
    }

    /// Checks and records a decree that no replica has executed before. It must be the next one, and repeat
    /// no request.
    fn record_first_execution(&mut self, vote: &Vote, result: Executed) -> Result<(), Violation> {
        let decree = vote.decree();
        let previous = self.last_executed();
        if !decree.follows(previous) {
            let text = format!("decree {decree} is executed first after {previous}");
            return Err(Violation::new("PROTO-12", text));
        }
        self.executed.insert(decree, result);

        // The library's own requests may occur twice, because no client makes their bytes unique.
        for request in vote.requests().filter(|request| !is_of_library(request)) {
            if let Some(before) = self.requests.insert(request.to_vec(), decree) {
                let text = format!("a request of decree {before} is executed again in {decree}");
                return Err(Violation::new("DEC-12", text));
            }
        }
        Ok(())
    }

    /// The digest of the state after `decree`, if any replica has executed that decree.
    pub(crate) fn state_after(&self, decree: Decree) -> Option<[u64; 4]> {
        if decree == Decree::ZERO {
            Some(App::default().digest())
        } else {
            Some(self.executed.get(&decree)?.digest)
        }
    }

    /// Checks that `digest` is the state of the history after `decree`.
    pub(crate) fn check_state_after(&self, decree: Decree, digest: [u64; 4]) -> Result<(), String> {
        match self.state_after(decree) {
            Some(known) if known == digest => Ok(()),
            Some(known) => Err(format!("state after {decree}: {digest:?} instead of {known:?}")),
            None => Err(format!("a state after {decree}, which nobody has executed")),
        }
    }

    pub(crate) fn contains_request(&self, request: &[u8]) -> bool {
        self.requests.contains_key(request)
    }

    /// The decree in which a client's request was executed.
    pub(crate) fn decree_of(&self, request: &[u8]) -> Option<Decree> {
        self.requests.get(request).copied()
    }
}

/// The size of a majority. No number of acknowledgements is enough in an unknown configuration.
fn majority_of(members: Option<&Arc<MemberSet>>) -> usize {
    members.map_or(usize::MAX, |members| members.voters().count() / 2 + 1)
}

#[cfg(test)]
mod tests;
