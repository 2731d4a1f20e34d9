//! The primary's side of a stepwise membership change. The primary tells the requesting member whether that
//! member knows the newest configuration, commits that member's proposed list, and carries out the
//! steps [V7-56].

use std::sync::Arc;

use super::Poll;
use super::attempts::Attempts;
use super::judge::{is_same, votes};
use super::notes::Moment;
use super::step::{Facts, Step, needs_known_releases, next_step};
use crate::engine::{Command, Engine, Event, PeerVote, Role};
use crate::node::context::Context;
use crate::shared::Cookie;
use crate::types::{Ballot, Decree, MemberId, MemberSet, Node, RareBranch};
use crate::wire::{Announcement, Obstacle, WishOffer};

/// The number of a configuration, and the ballot of a primary in it.
type Term = (u32, Ballot);
/// The sequence number of the last `MemberNote` received from each member.
type Rounds = Vec<(MemberId, u64)>;

#[derive(Debug, Default)]
pub(super) struct Leading {
    /// The term of this primary's last proposed change, and whether an operator asked for that change.
    proposed: Option<(Term, bool)>,
    /// A check in progress that this member is still the primary. Holds the term, the start of the check, and
    /// the sequence number of each member's last `MemberNote` before that start. The primary confirms those
    /// messages once a majority has acknowledged it as primary since the start.
    confirming: Option<(Term, Moment, Rounds)>,
    /// The notes that the last completed check has confirmed.
    confirmed: Rounds,
    /// The newest decree when the next step became due. A member counts only if it has acknowledged a later
    /// one, because it may have crashed just before, or its disk may have failed.
    due_since: Option<Decree>,
    attempts: Attempts,
    /// The successor that was promoted ahead of the last step (see `step.rs`), and the number of that
    /// configuration. It is kept here only if the set could not record the change.
    unrecorded_voter: Option<(u32, MemberId)>,
}

/// The primary's report to the other members on the progress of a membership change.
#[derive(Debug, Default)]
pub(super) struct PrimaryReport {
    pub(super) obstacle: Option<Obstacle>,
    /// The member that requested the membership change that `obstacle` is blocking.
    pub(super) asker: Option<MemberId>,
    pub(super) confirmed: Rounds,
}

impl Leading {
    /// Records each membership change that is passed to the engine, whether an operator or the application
    /// has requested it.
    pub(super) fn note_change(&mut self, core: &Engine, command: &Command) {
        if let Command::ChangeConfiguration { token, .. } = command {
            self.proposed = Some(((core.reached().1, core.promised()), Cookie(token.0) == Cookie::OPERATOR));
        }
    }

    /// Whether the primary needs a `MemberNote` from every member.
    pub(super) const fn is_asking(&self) -> bool {
        self.due_since.is_some() || self.confirming.is_some()
    }

    /// Does the primary's work in one poll. In any other role, the report is empty.
    pub(super) fn lead(&mut self, cx: &mut Context, poll: &Poll<'_>) -> PrimaryReport {
        let Poll { now, status, lists, notes, .. } = *poll;
        // A new configuration has to elect a primary. The primary that proposed the operator's change skips
        // the election delay.
        if let Some((_, true)) = self.proposed.take_if(|((number, _), _)| *number < status.configuration) {
            cx.events.push(Event::Command(Command::AttemptPromotion));
        }
        self.attempts.note_success(poll);
        let term = (status.configuration, status.promised);
        let due_since = self.due_since.take();
        let confirming = self.confirming.take();
        if status.role != Role::Primary || !cx.state.request_queue.is_open() {
            self.confirmed.clear();
            return PrimaryReport::default();
        }
        // A member's proposed list names the configuration that it is based on. Lists based on any other
        // configuration are ignored.
        let offers = notes.fresh(now).filter(|(_, note)| note.configuration == lists.number);
        let mut offers = offers.filter_map(|(member, note)| Some((member, note.offer.as_ref()?)));
        let (asker, offer) = offers.find(|(_, offer)| offer.members.verify(status.version).is_ok()).unzip();
        let mut report = PrimaryReport { obstacle: None, asker, confirmed: self.confirmed.clone() };
        // Wait until the previous step is committed and executed.
        if [status.configuration, status.state_configuration] != [lists.number; 2]
            || self.proposed.is_some_and(|(last, _)| last == term)
        {
            return PrimaryReport { obstacle: Some(Obstacle::Changing), ..report };
        }
        // A waiting caller needs proof that this is the newest configuration (see `confirming`).
        let has_caller = notes.fresh(now).any(|(member, note)| note.is_asking && member != poll.own);
        if has_caller || poll.has_caller {
            let begin = || (term, notes.moment(now, status), notes.heard(now));
            let (_, since, heard) = confirming.filter(|(of, ..)| *of == term).unwrap_or_else(begin);
            if lists.present.has_majority(|member| notes.has_followed(status, member, since)) {
                report.confirmed.clone_from(&heard);
                self.confirmed = heard;
                self.confirming = Some(begin());
            } else {
                self.confirming = Some((term, since, heard));
            }
        }
        if offer.is_some() || lists.has_wish {
            report.obstacle = Some(match self.take_step(cx, poll, offer, due_since) {
                // The operator needs to see the failures, and not the next attempt.
                Obstacle::Changing if !self.attempts.failed.is_empty() => {
                    Obstacle::NoSuccessor(self.attempts.failed.clone())
                }
                obstacle => obstacle,
            });
        }
        report
    }

    /// Takes the next step of a membership change, if possible. The target is the member list in `offer`, or
    /// without an offer the committed target list. Returns what the change is waiting for.
    fn take_step(
        &mut self,
        cx: &mut Context,
        poll: &Poll<'_>,
        offer: Option<&WishOffer>,
        due_since: Option<Decree>,
    ) -> Obstacle {
        let Poll { now, own, status, lists, notes, peers, .. } = *poll;
        let term = (status.configuration, status.promised);
        let wanted = offer.map_or(&lists.wanted, |offer| &offer.members);
        if self.attempts.follow(cx, now, wanted) {
            return Obstacle::Changing;
        }
        // Gather the facts, and choose a step. The features of a newcomer are known only from the offer.
        let has = |member, feature| {
            let mut newcomers = offer.iter().flat_map(|offer| &offer.newcomers);
            let stated = newcomers.find(|(id, _)| *id == member).map(|(_, features)| features & feature != 0);
            peers.has_feature(member, feature).filter(|_| lists.present.contains(member)).or(stated)
        };
        let echo = |member| notes.of(now, member, lists.number)?.echo.as_ref();
        let follows = |member| {
            let lately = |(id, vote): &(MemberId, PeerVote)| {
                *id == member && now.since(vote.at) < cx.absences.lately()
            };
            (member == own || status.votes.iter().any(lately))
                && echo(member).is_none_or(|echo| echo.has_state)
        };
        let is_forced = offer.is_some_and(|offer| offer.is_forced);
        let lacks_non_voting = |member| has(member, Announcement::OPERATIONS) == Some(false);
        let early_voter = match self.unrecorded_voter {
            // While a member's release lacks non-voting members, no voter can be made non-voting again.
            _ if lists.present.nodes.iter().any(|node| lacks_non_voting(node.id)) => None,
            Some((number, member)) if number == lists.number && votes(&lists.present, member) => Some(member),
            _ => lists.early_voter(),
        };
        let facts = Facts {
            primary: own,
            has_checkpoint: cx.files.current_checkpoint().is_some(),
            failed: &self.attempts.failed,
            is_pausing: self.attempts.is_pausing(now),
            early_voter,
            is_forced,
            is_list: offer.is_some_and(|offer| offer.is_patient) && !is_forced,
            follows: &|member| follows(member) || (is_forced && votes(&lists.present, member)),
            is_ready: &|member| poll.is_ready(member),
            lacks_non_voting: &lacks_non_voting,
            takes_wishes: &|member| has(member, Announcement::WISHES) == Some(true),
        };
        let step = next_step(lists, wanted, &facts);
        if let Step::Change(nodes) = &step
            && !is_forced
            && !cx.core.is_pipelining()
            && needs_known_releases(lists, nodes, wanted, peers.identity.is_provisional())
        {
            let is_unheard = |member: &MemberId| has(*member, Announcement::OPERATIONS).is_none();
            let unheard: Vec<MemberId> = nodes.iter().map(|node| node.id).filter(is_unheard).collect();
            if !unheard.is_empty() {
                return Obstacle::UnknownRelease(unheard);
            }
        }
        // The step must still be right if only the members with a fresh acknowledgement count (see
        // `due_since`).
        let since = due_since.unwrap_or(status.accepted.decree);
        let has_written = |member| {
            member == own || status.votes.iter().any(|(id, vote)| *id == member && vote.decree > since)
        };
        let lives = |member| (facts.follows)(member) && (is_forced || has_written(member));
        if !matches!(step, Step::Wait(_))
            && next_step(lists, wanted, &Facts { follows: &lives, ..facts }) != step
        {
            // An idle set writes no entry by itself.
            if status.accepted.decree == since {
                cx.events.push(Event::NeedsVote);
                cx.wants_links = true;
            }
            self.due_since = Some(since);
            return Obstacle::Changing;
        }
        // The target member list is stored in the configuration cookie only if every member's release
        // supports that. An earlier release would pass the list to the application as part of the cookie.
        let knows_wishes = |node: &Node| {
            let was_asked =
                lists.has_wish && (lists.present.contains(node.id) || lists.wanted.contains(node.id));
            has(node.id, Announcement::WISHES).unwrap_or(was_asked)
        };
        let votes_alone = |nodes: &[Node]| nodes.iter().all(|node| node.is_voting() == (node.id == own));
        let (nodes, obstacle) = match step {
            // This step would make this member the only voter, and no other member could then contradict its
            // digest. So this member's state must be checked first [V7-65].
            Step::Change(nodes)
                if !is_forced && votes_alone(&nodes) && !cx.state.service.may_give_state() =>
            {
                return Obstacle::CatchUp(vec![own]);
            }
            Step::Change(nodes) => (nodes, Obstacle::Changing),
            Step::HandOver(successor) => {
                self.attempts.order(cx, now, successor);
                return Obstacle::Changing;
            }
            // The step is blocked. Commit the target member list anyway, in a configuration change that keeps
            // the current members. Do not commit it if the request is about to be refused because of the
            // obstacle.
            Step::Wait(obstacle) => match (&obstacle, offer) {
                (Obstacle::Checkpoint | Obstacle::CatchUp(_) | Obstacle::NoSuccessor(_), Some(_)) => {
                    (lists.present.nodes.clone(), obstacle)
                }
                (Obstacle::NoMajority(_), Some(offer)) if offer.is_patient => {
                    (lists.present.nodes.clone(), obstacle)
                }
                _ => return obstacle,
            },
        };
        // Propose the next configuration. Unless this is the last step, it records the target list if it can,
        // so that another primary can continue.
        let next = MemberSet { nodes, cookie: wanted.cookie.clone() };
        let records = !is_same(&next, wanted) && next.nodes.iter().chain(&wanted.nodes).all(knows_wishes);
        let with_wish = records
            .then(|| next.with_wish_from(lists.number.saturating_add(1), &wanted.nodes, &lists.before))
            .flatten();
        if with_wish.is_some() || obstacle == Obstacle::Changing || lists.has_wish {
            RareBranch::ChangedForWish.reached();
            self.unrecorded_voter = None;
            if with_wish.is_none() && !is_same(&next, wanted) {
                let is_promoted =
                    |node: &&Node| lists.present.get(node.id).is_some_and(|old| !old.is_voting());
                let voter = next.voters().find(is_promoted).map(|node| node.id).or(early_voter);
                self.unrecorded_voter = voter.map(|member| (lists.number.saturating_add(1), member));
            }
            // The change fails if the replica has just lost leadership. The next primary then continues.
            if cx
                .state
                .request_queue
                .change(Arc::new(with_wish.unwrap_or(next)), status.version, Cookie::OPERATOR)
                .is_ok()
            {
                // Record the proposal now, so that the next poll does not submit it again while it is still
                // queued. A duplicate would erase the target member list in the next configuration.
                self.proposed = Some((term, true));
            }
        }
        obstacle
    }
}
