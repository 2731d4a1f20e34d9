//! Lets the members of a set agree on its *identity*, a random id that tells it from other sets [V7-26].
//!
//! The algorithm is single-decree Paxos with the ballots of the engine. It has no messages of its own. Each
//! member appends its *claim* to every status query and answer: the proposal that it knows, and the identity
//! once that is *settled*. A member stores a new claim on disk before it announces it.
//!
//! The proposer is a primary, so a majority has promised its ballot. It proceeds as follows:
//! 1. It asks the members what they have accepted, and waits for members that have promised its ballot or a
//!    higher one.
//! 2. It takes the proposal with the highest ballot. If there is none, it takes an identity that a member
//!    reports. Failing that, it generates a random identity.
//! 3. It accepts the proposal itself and announces it. A member accepts the proposal if it has promised
//!    exactly the proposer's ballot.
//! 4. When a majority has accepted, the identity is settled, and every other member adopts it.
//!
//! Within one configuration this is safe, because two majorities have a member in common. The primary
//! proposes no request and no change until a majority has adopted the identity, so no request is acknowledged
//! in a history without an identity. A member without a proposal remembers any proposal that it learns of, so
//! that it can tell a new member.
//!
//! Legacy members accept no proposal and count for no majority. In a set with legacy members, requests do not
//! wait for the identity. The proposer then waits for all members for a while, so that the identity survives
//! a change of configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Step, View};
use crate::engine::Prng;
use crate::types::{Ballot, Instant, MemberId, Node, SetClaim, SetId, SetProposal};

/// The time between the first two status queries to the members. It doubles up to `MAX_QUERY_INTERVAL`.
const FIRST_QUERY_INTERVAL: Duration = Duration::from_millis(200);
const MAX_QUERY_INTERVAL: Duration = Duration::from_secs(30);
/// How long the member that proposes the set's identity waits for members that do not answer, if the set has
/// legacy members.
const SILENT_MEMBER_TIMEOUT: Duration = Duration::from_secs(60);

/// What a member announced in a status message.
#[derive(Clone, Copy, Debug)]
pub(super) struct AnnouncedClaim {
    pub(super) member: MemberId,
    /// What the member knows about the set's identity. `None` if the member sends no identity information, as
    /// is the case for a legacy member.
    pub(super) claim: Option<SetClaim>,
    pub(super) kind: MessageKind,
}

/// The kind of message in which a member announced what it knows about the set's identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MessageKind {
    Query,
    /// A status answer, with the highest ballot that the member has promised.
    Answer(Ballot),
    Invitation,
}

/// One attempt of a primary to get the members to agree on the set's identity.
#[derive(Debug)]
struct Round {
    /// The primary's ballot.
    ballot: Ballot,
    /// When the current step (1 or 3) began.
    step_began_at: Instant,
    /// Whether this replica has accepted its own proposal for the set's identity.
    has_proposed: bool,
    /// The reply of each member that has promised `ballot`. A reply holds the proposed set identity that the
    /// member has accepted, and is `None` for a legacy member.
    answers: BTreeMap<MemberId, Option<SetClaim>>,
}

/// One replica's state in the agreement on the set's identity.
#[derive(Debug)]
pub(super) struct Agreement {
    member: MemberId,
    prng: Prng,
    /// This replica's persisted view of the set's identity.
    claim: SetClaim,
    /// The other members of the configuration, with their last claims. `None` for a member that has announced
    /// none.
    members: BTreeMap<MemberId, Option<SetClaim>>,
    /// The members that do not vote.
    non_voting: BTreeSet<MemberId>,
    /// The members whose last status message had no `Announcement`.
    legacy: BTreeSet<MemberId>,
    /// True if the set's identity was agreed before this replica started, or if a majority has adopted it.
    is_known_to_majority: bool,
    /// This replica's attempt to get the members to agree on the set's identity. Set only if this replica is
    /// primary.
    round: Option<Round>,
    /// When to send the next status query to the members.
    query_at: Instant,
    /// The time between the status query at `query_at` and the next query.
    query_interval: Duration,
    /// True if this replica has accepted a proposed set identity or adopted the agreed one, and has yet to
    /// tell the member that proposed it.
    must_tell_proposer: bool,
}

impl Agreement {
    pub(super) fn new(member: MemberId, claim: SetClaim, seed: u64) -> Agreement {
        Agreement {
            member,
            prng: Prng::new(seed),
            claim,
            members: BTreeMap::new(),
            non_voting: BTreeSet::new(),
            legacy: BTreeSet::new(),
            is_known_to_majority: claim.settled.is_some(),
            round: None,
            query_at: Instant::default(),
            query_interval: FIRST_QUERY_INTERVAL,
            must_tell_proposer: false,
        }
    }

    pub(super) const fn claim(&self) -> &SetClaim {
        &self.claim
    }

    /// Records that `claim`, this replica's view of the set's identity, has been persisted. The replica
    /// announces it from now on.
    pub(super) fn stored(&mut self, now: Instant, claim: SetClaim) {
        assert!(
            self.claim.settled.is_none() || self.claim.settled == claim.settled,
            "a settled identity never changes"
        );
        self.claim = claim;
        let has_accepted = claim.settled.is_some() || claim.proposal.is_some_and(|own| own.accepted);
        let is_proposer = self.round.is_some();
        self.must_tell_proposer = has_accepted && !is_proposer;
        self.update_known_to_majority();

        if let Some(round) = &mut self.round {
            if has_accepted_in(&claim, round.ballot) && !round.has_proposed {
                // Step 3 begins, in which the members must answer anew.
                round.has_proposed = true;
                round.step_began_at = now;
                round.answers.clear();
            }
            // Announce the newly stored state to the other members at once.
            self.query_at = now;
            self.query_interval = FIRST_QUERY_INTERVAL;
        }
    }

    /// Restarts the agreement on the set's identity in a new configuration. The answers from the previous
    /// configuration no longer count.
    pub(super) fn enter<'a>(&mut self, others: impl Iterator<Item = &'a Node> + Clone) {
        self.members =
            others.clone().map(|node| (node.id, self.members.get(&node.id).copied().flatten())).collect();
        self.non_voting = others.filter(|node| !node.is_voting()).map(|node| node.id).collect();
        self.legacy.retain(|member| self.members.contains_key(member));
        self.round = None;
    }

    /// Whether `others` and this replica together form a majority of the voters.
    fn is_majority<'a>(&self, others: impl Iterator<Item = &'a MemberId>) -> bool {
        let supporters = others.filter(|member| !self.non_voting.contains(member)).count() + 1;
        let voters = self.members.len() - self.non_voting.len() + 1;
        2 * supporters > voters
    }

    fn update_known_to_majority(&mut self) {
        let has_adopted =
            |claim: &Option<SetClaim>| claim.is_some_and(|claim| claim.settled == self.claim.settled);
        let adopters = self.members.iter().filter(|(_, claim)| has_adopted(claim)).map(|(member, _)| member);
        if self.claim.settled.is_some() && self.is_majority(adopters) {
            self.is_known_to_majority = true;
        }
    }

    /// Whether a primary has to hold back its requests until a majority knows the identity.
    pub(super) fn is_awaited(&self) -> bool {
        !self.is_known_to_majority && self.legacy.is_empty()
    }

    pub(super) fn is_voter(&self, member: MemberId) -> bool {
        !self.non_voting.contains(&member)
    }

    pub(super) fn is_member(&self, member: MemberId) -> bool {
        self.members.contains_key(&member)
    }

    /// Handles the announcement of a member, or of a replica that has sent an invitation. Returns this
    /// replica's new view of the set's identity, if that view has to be stored.
    pub(super) fn on_announcement(
        &mut self,
        announced: &AnnouncedClaim,
        promised: Ballot,
    ) -> Option<SetClaim> {
        match self.members.get_mut(&announced.member) {
            Some(claim) => *claim = announced.claim,
            // An inviter may be outside this replica's member list, and still tell it of a proposal.
            None if announced.kind == MessageKind::Invitation => {}
            None => return None,
        }
        if announced.claim.is_none() && self.is_member(announced.member) {
            self.legacy.insert(announced.member);
        } else {
            self.legacy.remove(&announced.member);
        }
        self.update_known_to_majority();

        self.count_as_proposer(announced);
        self.respond_as_acceptor(announced, promised)
    }

    /// Counts the announcement as a reply to this replica's round, if it shows that the member has promised
    /// the round's ballot.
    fn count_as_proposer(&mut self, announced: &AnnouncedClaim) {
        let Some(round) = &mut self.round else { return };
        // A member that has accepted a proposal with some ballot has implicitly promised that ballot too.
        let has_accepted = announced.claim.is_some_and(|claim| has_accepted_in(&claim, round.ballot));
        let is_legacy = announced.claim.is_none();
        let is_reply = match announced.kind {
            MessageKind::Answer(promised) => promised >= round.ballot || is_legacy || has_accepted,
            MessageKind::Query | MessageKind::Invitation => has_accepted,
        };
        if is_reply {
            round.answers.insert(announced.member, announced.claim);
        }
    }

    /// Adopts a settled identity, or else accepts the proposal, or else just remembers it. Returns the new
    /// claim, if it has changed.
    fn respond_as_acceptor(&self, announced: &AnnouncedClaim, promised: Ballot) -> Option<SetClaim> {
        let theirs = announced.claim?;
        if self.claim.settled.is_some() {
            return None;
        }
        if let Some(set) = theirs.settled
            && self.trusts(announced.member, set, promised)
        {
            return Some(SetClaim { settled: Some(set), ..self.claim });
        }

        // If the sender announces no proposal, use the agreed identity that it announces. A member can adopt
        // an identity without ever seeing the proposal.
        let proposal = match theirs.proposal {
            Some(proposal) => proposal,
            None => SetProposal { ballot: Ballot::EMPTY, set: theirs.settled?, accepted: false },
        };
        let is_from_proposer = proposal.accepted && proposal.ballot.member == announced.member;
        let asks_to_accept = is_from_proposer && announced.kind == MessageKind::Query;
        let is_new = match self.claim.proposal {
            Some(known) if known.accepted => proposal.ballot > known.ballot,
            // This replica has only heard of `known`, so it can still accept that same proposal.
            Some(known) => proposal.ballot >= known.ballot,
            None => true,
        };
        if asks_to_accept && is_new && proposal.ballot == promised {
            return Some(SetClaim { proposal: Some(proposal), ..self.claim });
        }

        // Remember the proposal without accepting it, unless one is known already.
        if self.claim.proposal.is_some() {
            return None;
        }
        Some(SetClaim { proposal: Some(SetProposal { accepted: false, ..proposal }), ..self.claim })
    }

    /// Returns true if this replica can trust the identity `set`, which `member` reports as agreed by its
    /// set. A single report is not enough by itself, because `member` could belong to another set.
    fn trusts(&self, member: MemberId, set: SetId, promised: Ballot) -> bool {
        if !self.is_member(member) {
            return false;
        }
        let has_accepted_it = self.claim.proposal.is_some_and(|known| known.accepted && known.set == set);
        let is_from_primary = member == promised.member;
        let adopters = self.members.values().flatten().filter(|claim| claim.settled == Some(set)).count();
        let most_peers_have_adopted_it = 2 * adopters > self.members.len();
        has_accepted_it || is_from_primary || most_peers_have_adopted_it
    }

    /// When [`next_step`](Self::next_step) has to be called next.
    pub(super) fn deadline(&self, view: View) -> Option<Instant> {
        if self.proposes(view) && self.wants_answers() { Some(self.query_at) } else { None }
    }

    /// Whether this replica proposes the set's identity. It does so while it is primary and its promised
    /// ballot is its own.
    fn proposes(&self, view: View) -> bool {
        view.leads() && view.promised.member == self.member
    }

    /// Whether to query the members about the set's identity. That is needed until the identity is agreed,
    /// and every member that supports identities has adopted it.
    fn wants_answers(&self) -> bool {
        self.claim.settled.is_none()
            || self.is_awaited()
            || self.members.values().flatten().any(|claim| claim.settled.is_none())
    }

    /// Returns the next step towards agreeing on the set's identity, or `None` if no step is due.
    pub(super) fn next_step(&mut self, now: Instant, view: View) -> Option<Step> {
        if !self.proposes(view) {
            self.round = None;
            // If this replica has just accepted or adopted a set identity, send a status query that tells the
            // proposing member so. That is faster than waiting for that member's next query.
            let must_tell = std::mem::take(&mut self.must_tell_proposer);
            return if must_tell { Some(Step::Ask) } else { None };
        }

        if self.claim.settled.is_none() {
            if self.round.as_ref().is_none_or(|round| round.ballot != view.promised) {
                self.start_round(now, view.promised);
            }
            if let Some(claim) = self.decide(now) {
                return Some(Step::Store(claim));
            }
        }
        self.query_if_due(now)
    }

    fn start_round(&mut self, now: Instant, ballot: Ballot) {
        self.round =
            Some(Round { ballot, step_began_at: now, has_proposed: false, answers: BTreeMap::new() });
        self.query_at = now;
        self.query_interval = FIRST_QUERY_INTERVAL;
    }

    /// Returns `Step::Ask` if the proposer must query the members now, and schedules the next query.
    fn query_if_due(&mut self, now: Instant) -> Option<Step> {
        if self.is_awaited() {
            // Requests are waiting for the set's identity, so send the next query soon. A long interval may
            // have been scheduled before the last legacy member left.
            self.query_at = self.query_at.min(now + FIRST_QUERY_INTERVAL);
        }
        if !self.wants_answers() || now < self.query_at {
            return None;
        }
        self.query_at = now + self.query_interval;
        self.query_interval = if self.is_awaited() {
            FIRST_QUERY_INTERVAL
        } else {
            (2 * self.query_interval).min(MAX_QUERY_INTERVAL)
        };
        Some(Step::Ask)
    }

    /// Returns this replica's new view of the set's identity, which must be persisted. Returns `None` until
    /// enough members have replied.
    fn decide(&mut self, now: Instant) -> Option<SetClaim> {
        let round = self.round.as_ref()?;
        // Before the proposal (step 1), any reply counts. After it (step 3), only an acceptance does.
        let own_proposal = if round.has_proposed { self.claim.proposal } else { None };
        let mut legacy_members = 0;
        let mut supporters = Vec::new();
        for (member, answer) in &round.answers {
            match answer {
                None => legacy_members += 1,
                Some(claim) if own_proposal.is_none_or(|own| supports(claim, own)) => supporters.push(member),
                Some(_) => {}
            }
        }

        // A majority is always needed. While no request is held back, wait for the other members too.
        let all_have_replied = legacy_members + supporters.len() == self.members.len();
        let has_timed_out = now.since(round.step_began_at) >= SILENT_MEMBER_TIMEOUT;
        let stops_waiting = all_have_replied || has_timed_out || self.is_awaited();
        if !stops_waiting || !self.is_majority(supporters.into_iter()) {
            return None;
        }

        // Step 4: a majority has accepted the proposal.
        if let Some(own) = own_proposal {
            return Some(SetClaim { settled: Some(own.set), proposal: Some(own) });
        }

        // Step 2: choose the identity to propose, unless a member has settled on one already.
        let claims = || round.answers.values().flatten();
        if let Some(set) = claims().find_map(|claim| claim.settled) {
            return Some(SetClaim { settled: Some(set), ..self.claim });
        }
        let ballot = round.ballot;
        let proposals = claims().chain([&self.claim]).filter_map(|claim| claim.proposal);
        let set = if let Some(highest) = proposals.max_by_key(|proposal| proposal.ballot) {
            highest.set
        } else if let Some(reported) = self.members.values().flatten().find_map(|claim| claim.settled) {
            reported
        } else {
            self.random_identity()
        };
        Some(SetClaim { settled: None, proposal: Some(SetProposal { ballot, set, accepted: true }) })
    }

    fn random_identity(&mut self) -> SetId {
        loop {
            let number = u128::from(self.prng.next_u64()) << 64 | u128::from(self.prng.next_u64());
            if let Some(set) = SetId::from_bytes(number.to_be_bytes()) {
                return set;
            }
        }
    }
}

/// Whether `claim` shows that its member has accepted a proposal with this `ballot`.
fn has_accepted_in(claim: &SetClaim, ballot: Ballot) -> bool {
    claim.proposal.is_some_and(|proposal| proposal.accepted && proposal.ballot == ballot)
}

/// Whether `claim` shows that its member has accepted `proposal`, or has adopted the proposed identity.
fn supports(claim: &SetClaim, proposal: SetProposal) -> bool {
    claim.settled == Some(proposal.set) || claim.proposal == Some(SetProposal { accepted: true, ..proposal })
}
