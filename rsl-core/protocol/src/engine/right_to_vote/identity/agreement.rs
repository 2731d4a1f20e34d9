//! How the members of a set agree on its identity: single-decree Paxos with the ballots of the engine. Its
//! messages are the trailers of status messages [V7-26].
//!
//! The proposer is a primary, so a majority has promised its ballot. It proceeds as follows:
//! 1. It asks the members what they have accepted, and waits for members that have promised its ballot or a
//!    higher one.
//! 2. It takes the proposal with the highest ballot, else an identity that a member names, else it draws a new one.
//! 3. It accepts the proposal itself and announces it. A member accepts it if it has promised exactly that
//!    ballot.
//! 4. When a majority has accepted, the identity is settled, and every other member adopts it.
//!
//! Within one configuration this is safe, because two majorities have a member in common. The primary proposes no
//! request and no change until a majority has adopted the identity, so no request is acknowledged in a history without
//! an identity. A member without a proposal remembers any proposal that it learns of, so that it can tell a new member.
//!
//! Legacy members accept no proposal and count for no majority. In a set with legacy members, requests do not wait for
//! the identity. The proposer then waits for all members for a while, so that the identity survives a change of
//! configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Step, View};
use crate::engine::Prng;
use crate::types::{Ballot, Instant, MemberId, Node, SetClaim, SetId, SetProposal};

/// The pause after the first status query to the members. It doubles up to `LONGEST_PAUSE`.
const FIRST_PAUSE: Duration = Duration::from_millis(200);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
/// How long the proposer waits for members that do not answer, in a set with legacy members.
const SILENT_MEMBER_TIMEOUT: Duration = Duration::from_secs(60);

/// What a member announced in a status message.
#[derive(Clone, Copy, Debug)]
pub(super) struct AnnouncedClaim {
    pub(super) member: MemberId,
    /// What the member knows about the identity; `None` if it announces nothing, like a legacy replica.
    pub(super) claim: Option<SetClaim>,
    pub(super) kind: Kind,
}

/// The message that carried the announcement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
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
    /// When the attempt started.
    since: Instant,
    /// This replica has accepted its own proposal.
    proposed: bool,
    /// The reply of each member that has promised `ballot`. A reply holds the member's accepted proposal, and is `None` for a legacy
    /// member.
    answers: BTreeMap<MemberId, Option<SetClaim>>,
}

/// One replica's state in the agreement on the set's identity.
#[derive(Debug)]
pub(super) struct Agreement {
    member: MemberId,
    prng: Prng,
    /// What this replica knows about the identity, as it is stored.
    claim: SetClaim,
    /// The other members of the configuration, with their last announcements.
    members: BTreeMap<MemberId, Option<SetClaim>>,
    /// The members that do not vote.
    non_voting: BTreeSet<MemberId>,
    /// The members whose last status message had no `Announcement`.
    legacy: BTreeSet<MemberId>,
    /// The identity was settled before this replica started, or a majority has adopted it.
    is_widely_known: bool,
    /// This replica's attempt to get the set's identity agreed, if it is primary.
    round: Option<Round>,
    /// When to ask the members again.
    ask_at: Instant,
    /// The pause that follows the status query at `ask_at`.
    pause: Duration,
    /// Set if the proposer must still be told that this replica has accepted a proposal or adopted the identity.
    has_news: bool,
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
            is_widely_known: claim.settled.is_some(),
            round: None,
            ask_at: Instant::default(),
            pause: FIRST_PAUSE,
            has_news: false,
        }
    }

    pub(super) const fn claim(&self) -> &SetClaim {
        &self.claim
    }

    /// Records that `claim`, this replica's view of the set's identity, has been persisted. The replica announces it from now on.
    pub(super) fn stored(&mut self, now: Instant, claim: SetClaim) {
        assert!(
            self.claim.settled.is_none() || self.claim.settled == claim.settled,
            "a settled identity never changes"
        );
        self.claim = claim;
        self.has_news = self.round.is_none()
            && (claim.settled.is_some() || claim.proposal.is_some_and(|own| own.accepted));
        self.count_adopters();
        if let Some(round) = &mut self.round {
            let own =
                claim.proposal.is_some_and(|proposal| proposal.accepted && proposal.ballot == round.ballot);
            if own && !round.proposed {
                round.proposed = true;
                round.since = now;
                round.answers.clear();
            }
            // Tell the others at once.
            self.ask_at = now;
            self.pause = FIRST_PAUSE;
        }
    }

    /// Starts again in another configuration. The answers from the previous configuration no longer count.
    pub(super) fn enter<'a>(&mut self, others: impl Iterator<Item = &'a Node> + Clone) {
        self.members =
            others.clone().map(|node| (node.id, self.members.get(&node.id).copied().flatten())).collect();
        self.non_voting = others.filter(|node| !node.is_voting()).map(|node| node.id).collect();
        self.legacy.retain(|member| self.members.contains_key(member));
        self.round = None;
    }

    /// Whether these other members and this replica are a majority of the voters.
    fn is_majority<'a>(&self, others: impl Iterator<Item = &'a MemberId>) -> bool {
        let voters = others.filter(|member| !self.non_voting.contains(member)).count();
        2 * (voters + 1) > self.members.len() - self.non_voting.len() + 1
    }

    fn count_adopters(&mut self) {
        let has_adopted =
            |claim: &Option<SetClaim>| claim.is_some_and(|claim| claim.settled == self.claim.settled);
        let adopters = self.members.iter().filter(|(_, claim)| has_adopted(claim)).map(|(member, _)| member);
        self.is_widely_known |= self.claim.settled.is_some() && self.is_majority(adopters);
    }

    /// Whether a primary has to hold its requests.
    pub(super) fn is_awaited(&self) -> bool {
        !self.is_widely_known && self.legacy.is_empty()
    }

    pub(super) fn votes(&self, member: MemberId) -> bool {
        !self.non_voting.contains(&member)
    }

    pub(super) fn is_member(&self, member: MemberId) -> bool {
        self.members.contains_key(&member)
    }

    /// Handles the announcement of a member, or of a replica that has sent an invitation. Returns a `SetClaim` that has to be stored.
    pub(super) fn hear(&mut self, announced: &AnnouncedClaim, promised: Ballot) -> Option<SetClaim> {
        match self.members.get_mut(&announced.member) {
            Some(claim) => *claim = announced.claim,
            None if matches!(announced.kind, Kind::Invitation) => {}
            None => return None,
        }
        if announced.claim.is_none() && self.is_member(announced.member) {
            self.legacy.insert(announced.member);
        } else {
            self.legacy.remove(&announced.member);
        }
        self.count_adopters();
        if let Some(round) = &mut self.round {
            // A member that has accepted under a ballot has promised that ballot too.
            let accepted = announced.claim.and_then(|claim| claim.proposal);
            let accepted = accepted.is_some_and(|theirs| theirs.accepted && theirs.ballot == round.ballot);
            let counts = match announced.kind {
                Kind::Answer(promise) => promise >= round.ballot || announced.claim.is_none() || accepted,
                Kind::Query | Kind::Invitation => accepted,
            };
            if counts {
                round.answers.insert(announced.member, announced.claim);
            }
        }
        let claim = announced.claim.filter(|_| self.claim.settled.is_none())?;
        if let Some(set) = claim.settled
            && self.believes(announced.member, set, promised)
        {
            return Some(SetClaim { settled: Some(set), ..self.claim });
        }
        // Fall back to the settled identity, because a member can adopt an identity without ever seeing the proposal.
        let settled = claim.settled.map(|set| SetProposal { ballot: Ballot::EMPTY, set, accepted: false });
        let proposal = claim.proposal.or(settled)?;
        let known = self.claim.proposal;
        let is_proposer = proposal.accepted && proposal.ballot.member == announced.member;
        let is_new = known.is_none_or(|known| {
            proposal.ballot > known.ballot || proposal.ballot == known.ballot && !known.accepted
        });
        if matches!(announced.kind, Kind::Query) && is_proposer && is_new && proposal.ballot == promised {
            return Some(SetClaim { proposal: Some(proposal), ..self.claim });
        }
        let heard_of = SetProposal { accepted: false, ..proposal };
        known.is_none().then_some(SetClaim { proposal: Some(heard_of), ..self.claim })
    }

    /// Returns true if this replica can trust the identity `set`, which `member` reports as settled. A single report is not enough by
    /// itself, because `member` could belong to another set.
    fn believes(&self, member: MemberId, set: SetId, promised: Ballot) -> bool {
        let accepted = self.claim.proposal.is_some_and(|known| known.accepted && known.set == set);
        let claims = self.members.values().flatten();
        let agreeing = claims.filter(|claim| claim.settled == Some(set)).count();
        self.is_member(member) && (accepted || member == promised.member || 2 * agreeing > self.members.len())
    }

    /// When [`turn`](Self::turn) has to be called next.
    pub(super) fn deadline(&self, view: View) -> Option<Instant> {
        (self.proposes(view) && self.wants_answers()).then_some(self.ask_at)
    }

    /// Whether this replica is a primary under its own ballot, and so the proposer.
    fn proposes(&self, view: View) -> bool {
        view.leads() && view.promised.member == self.member
    }

    /// Whether to ask the members: the identity is not settled, or a member that supports identities has not adopted it yet.
    fn wants_answers(&self) -> bool {
        self.claim.settled.is_none()
            || self.is_awaited()
            || self.members.values().flatten().any(|claim| claim.settled.is_none())
    }

    /// Returns the next step towards agreeing on the set's identity, or `None` if no step is due.
    pub(super) fn turn(&mut self, now: Instant, view: View) -> Option<Step> {
        if !self.proposes(view) {
            self.round = None;
            // Notify the proposer with a status query now, instead of waiting for its next query.
            return std::mem::take(&mut self.has_news).then_some(Step::Ask);
        }
        if self.claim.settled.is_none() {
            if self.round.as_ref().is_none_or(|round| round.ballot != view.promised) {
                let (ballot, answers) = (view.promised, BTreeMap::new());
                self.round = Some(Round { ballot, since: now, proposed: false, answers });
                (self.ask_at, self.pause) = (now, FIRST_PAUSE);
            }
            if let Some(claim) = self.decide(now) {
                return Some(Step::Store(claim));
            }
        }
        if self.is_awaited() {
            // Shorten a long pause between queries, because the last legacy member may have left meanwhile.
            self.ask_at = self.ask_at.min(now + FIRST_PAUSE);
        }
        if !self.wants_answers() || now < self.ask_at {
            return None;
        }
        self.ask_at = now + self.pause;
        self.pause = if self.is_awaited() { FIRST_PAUSE } else { (2 * self.pause).min(LONGEST_PAUSE) };
        Some(Step::Ask)
    }

    /// Returns the `SetClaim` to persist, or `None` until enough members have replied.
    fn decide(&mut self, now: Instant) -> Option<SetClaim> {
        let round = self.round.as_ref()?;
        let proposed = self.claim.proposal.filter(|_| round.proposed);
        let agrees = |claim: &SetClaim| match proposed {
            None => true,
            Some(own) => {
                claim.settled == Some(own.set)
                    || claim.proposal.is_some_and(|theirs| {
                        theirs.accepted && theirs.ballot == own.ballot && theirs.set == own.set
                    })
            }
        };
        let legacy = round.answers.values().filter(|answer| answer.is_none()).count();
        let agreeing = || round.answers.iter().filter(|(_, claim)| claim.as_ref().is_some_and(agrees));
        let all = legacy + agreeing().count() == self.members.len()
            || now.since(round.since) >= SILENT_MEMBER_TIMEOUT;
        if !(all || self.is_awaited()) || !self.is_majority(agreeing().map(|(member, _)| member)) {
            return None;
        }
        if let Some(own) = proposed {
            return Some(SetClaim { settled: Some(own.set), proposal: Some(own) });
        }
        let claims = || round.answers.values().flatten();
        if let Some(set) = claims().find_map(|claim| claim.settled) {
            return Some(SetClaim { settled: Some(set), ..self.claim });
        }
        let known = claims().chain([&self.claim]).filter_map(|claim| claim.proposal);
        let highest = known.max_by_key(|proposal| proposal.ballot).map(|proposal| proposal.set);
        let ballot = round.ballot;
        let named = || self.members.values().flatten().find_map(|claim| claim.settled);
        let set = highest.or_else(named).unwrap_or_else(|| self.draw());
        Some(SetClaim { settled: None, proposal: Some(SetProposal { ballot, set, accepted: true }) })
    }

    fn draw(&mut self) -> SetId {
        loop {
            let number = u128::from(self.prng.next_u64()) << 64 | u128::from(self.prng.next_u64());
            if let Some(set) = SetId::from_bytes(number.to_be_bytes()) {
                return set;
            }
        }
    }
}
