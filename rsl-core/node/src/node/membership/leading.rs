//! The primary's side of a stepwise membership change. The primary tells the requesting member whether that
//! member knows the newest configuration, commits that member's proposed list, and carries out the
//! steps [V7-90] [V7-93].
//!
//! - A *wish* is an operator's request to change the members. Any member may take it from its caller.
//! - The *target list*, `wanted` in the code, has the members that the set has when the wish is fulfilled.
//! - An *offer* is the message in which the member with the caller sends the target list to the primary.
//! - A *note* is a member's periodic `MemberNote`. It carries the offer, and the primary's report.
//! - `lists.has_wish` says that the configuration records a target list, so the change needs no more offers.

use std::sync::Arc;

use super::attempts::{Attempts, PAUSE_STEP};
use super::judge::{is_same, votes};
use super::notes::Moment;
use super::step::{Facts, Step, needs_known_releases, next_step};
use super::{Poll, Term};
use crate::engine::{Command, Engine, Event, Role};
use crate::node::context::Context;
use crate::shared::Cookie;
use crate::types::{Decree, Instant, MemberId, MemberSet, Node, RareBranch};
use crate::wire::{Obstacle, Release, WishOffer};

/// The sequence number of the last `MemberNote` received from each member.
type NoteNumbers = Vec<(MemberId, u64)>;

/// A change of the members that this primary has passed to the engine.
#[derive(Clone, Copy, Debug)]
struct Proposal {
    term: Term,
    is_from_operator: bool,
}

/// A running check that this member is still the primary. It succeeds when a majority has acknowledged the
/// primary since the check began.
#[derive(Debug)]
struct LeadershipCheck {
    term: Term,
    began: Moment,
    /// The notes that had arrived when the check began. A successful check confirms them.
    heard: NoteNumbers,
}

/// A successor that was promoted ahead of the last step (see `step.rs`), in a set that could not record the
/// change. Only this primary then knows that the promotion may have to be undone.
#[derive(Clone, Copy, Debug)]
struct UnrecordedVoter {
    member: MemberId,
    /// The configuration in which the member has that vote.
    configuration: u32,
}

#[derive(Debug, Default)]
pub(super) struct Leading {
    /// A random number of this process.
    random: u64,
    /// The last term in which this member has served as the primary, and since when.
    serving: Option<(Term, Instant)>,
    last_proposal: Option<Proposal>,
    leadership_check: Option<LeadershipCheck>,
    /// The notes that the last completed check has confirmed.
    confirmed: NoteNumbers,
    /// The newest decree when the next step was chosen. A member counts only if it has acknowledged a later
    /// one, because it may have crashed just before, or its disk may have failed.
    awaits_acks_after: Option<Decree>,
    attempts: Attempts,
    unrecorded_voter: Option<UnrecordedVoter>,
}

/// The primary's report to the other members on the progress of a membership change.
#[derive(Debug, Default)]
pub(super) struct PrimaryReport {
    pub(super) obstacle: Option<Obstacle>,
    /// The member that requested the membership change that `obstacle` is blocking.
    pub(super) asker: Option<MemberId>,
    pub(super) confirmed: NoteNumbers,
}

impl Leading {
    pub(super) fn new(random: u64) -> Leading {
        Leading { random, ..Leading::default() }
    }

    /// Records each membership change that is passed to the engine, whether an operator or the application
    /// has requested it.
    pub(super) fn note_change(&mut self, core: &Engine, command: &Command) {
        if let Command::ChangeConfiguration { token, .. } = command {
            let (_, configuration) = core.reached();
            let term = Term { configuration, ballot: core.promised() };
            let is_from_operator = Cookie(token.0) == Cookie::OPERATOR;
            self.last_proposal = Some(Proposal { term, is_from_operator });
        }
    }

    /// Whether the primary needs a `MemberNote` from every member.
    pub(super) const fn is_asking(&self) -> bool {
        self.awaits_acks_after.is_some() || self.leadership_check.is_some()
    }

    /// Does the primary's work in one poll. In any other role, the report is empty. `has_local_caller`
    /// is true if a caller waits at this member.
    pub(super) fn lead(
        &mut self,
        cx: &mut Context,
        poll: &Poll<'_>,
        has_local_caller: bool,
    ) -> PrimaryReport {
        let Poll { now, status, lists, notes, .. } = *poll;
        // A new configuration has to elect a primary. The primary that proposed the operator's change skips
        // the election delay.
        let finished = self.last_proposal.take_if(|last| last.term.configuration < status.configuration);
        if finished.is_some_and(|proposal| proposal.is_from_operator) {
            cx.events.push(Event::Command(Command::AttemptPromotion));
        }
        self.attempts.reset_if_finished(poll);

        // Take the state of the two waits. The code below puts it back only if a wait continues.
        let awaits_acks_after = self.awaits_acks_after.take();
        let running_check = self.leadership_check.take();
        if status.role != Role::Primary || !cx.state.request_queue.is_open() {
            self.confirmed.clear();
            return PrimaryReport::default();
        }

        if self.serving.is_none_or(|(term, _)| term != Term::of(status)) {
            self.serving = Some((Term::of(status), now));
        }

        // Wait until the previous step is committed and executed.
        let (asker, offer) = first_valid_offer(poll).unzip();
        let is_executed = status.configuration == lists.number && status.state_configuration == lists.number;
        let has_proposed = self.last_proposal.is_some_and(|last| last.term == Term::of(status));
        if !is_executed || has_proposed {
            let confirmed = self.confirmed.clone();
            return PrimaryReport { obstacle: Some(Obstacle::Changing), asker, confirmed };
        }

        // A waiting caller needs proof that this is the newest configuration.
        let has_remote_caller = notes.fresh(now).any(|(member, note)| note.is_asking && member != poll.own);
        if has_remote_caller || has_local_caller {
            self.check_leadership(poll, running_check);
        }

        let mut report = PrimaryReport { obstacle: None, asker, confirmed: self.confirmed.clone() };
        if offer.is_some() || lists.has_wish {
            report.obstacle = Some(match self.take_step(cx, poll, offer, awaits_acks_after) {
                // The operator needs to see the failures, and not the next attempt.
                Obstacle::Changing if !self.attempts.failed.is_empty() => {
                    Obstacle::NoSuccessor(self.attempts.failed.clone())
                }
                obstacle => obstacle,
            });
        }
        report
    }

    /// Continues the `running` check if it belongs to this term, or else begins one. A check that succeeds is
    /// followed by the next.
    fn check_leadership(&mut self, poll: &Poll<'_>, running: Option<LeadershipCheck>) {
        let Poll { now, status, lists, notes, .. } = *poll;
        let term = Term::of(status);
        let begin = || LeadershipCheck { term, began: notes.moment(now, status), heard: notes.heard(now) };
        let mut check = running.filter(|check| check.term == term).unwrap_or_else(begin);
        if lists.present.has_majority(|member| notes.has_followed(status, member, check.began)) {
            self.confirmed = check.heard;
            check = begin();
        }
        self.leadership_check = Some(check);
    }

    /// Takes the next step of a membership change, if possible. The target is the member list in `offer`, or
    /// without an offer the committed target list. Returns what the change is waiting for.
    fn take_step(
        &mut self,
        cx: &mut Context,
        poll: &Poll<'_>,
        offer: Option<&WishOffer>,
        awaits_acks_after: Option<Decree>,
    ) -> Obstacle {
        let Poll { now, own, status, lists, .. } = *poll;
        let change = PendingChange {
            poll,
            offer,
            wanted: offer.map_or(&lists.wanted, |offer| &offer.members),
            is_forced: offer.is_some_and(|offer| offer.is_forced),
        };
        let PendingChange { wanted, is_forced, .. } = change;
        let is_handing_over = self.attempts.update_handover(cx, poll, wanted);
        if is_handing_over {
            return Obstacle::Changing;
        }

        // A member marks its offer as patient exactly if its caller has given a whole list.
        let is_whole_list = offer.is_some_and(|offer| offer.is_patient);
        let early_voter = self.early_voter(&change);
        let facts = Facts {
            primary: own,
            has_checkpoint: cx.files.current_checkpoint().is_some(),
            failed: &self.attempts.failed,
            is_pausing: self.attempts.is_pausing(now),
            is_new: self.serving.is_none_or(|(_, since)| now.since(since) < PAUSE_STEP),
            lot: self.random,
            // Giving an early vote and taking it back begin two configurations.
            turn: lists.number / 2,
            early_voter,
            is_forced,
            is_unforced_list: is_whole_list && !is_forced,
            follows: &|member| change.follows(cx, member),
            is_ready: &|member| poll.is_ready(member),
            lacks_non_voting: &|member| change.is_legacy(member) == Some(true),
            takes_wishes: &|member| change.is_legacy(member) == Some(false),
        };
        let step = next_step(lists, wanted, &facts);
        if let Step::Change(nodes) = &step {
            let unknown = change.awaited_releases(cx, nodes);
            if !unknown.is_empty() {
                return Obstacle::UnknownRelease(unknown);
            }
        }

        // A member may have failed since its last acknowledgement. So the step is taken only if it stays the
        // same when just the members count that have acknowledged a new entry. Until then, wait.
        let awaits_acks_after = awaits_acks_after.unwrap_or(status.accepted.decree);
        let has_fresh_ack = |member| {
            member == own
                || status.votes.iter().any(|(id, ack)| *id == member && ack.decree > awaits_acks_after)
        };
        let is_alive = |member| (facts.follows)(member) && (is_forced || has_fresh_ack(member));
        let is_action = !matches!(step, Step::Wait(_));
        if is_action && next_step(lists, wanted, &Facts { follows: &is_alive, ..facts }) != step {
            // An idle set writes no entry by itself.
            if status.accepted.decree == awaits_acks_after {
                cx.events.push(Event::NeedsVote);
                // Make the event loop run the engine again at once.
                cx.wants_links = true;
            }
            self.awaits_acks_after = Some(awaits_acks_after);
            return Obstacle::Changing;
        }
        self.perform_step(cx, &change, step, early_voter)
    }

    /// Orders the handover or proposes the members that `step` calls for. Returns what the change waits for
    /// afterwards.
    fn perform_step(
        &mut self,
        cx: &mut Context,
        change: &PendingChange<'_>,
        step: Step,
        early_voter: Option<MemberId>,
    ) -> Obstacle {
        let Poll { now, own, lists, .. } = *change.poll;
        let PendingChange { wanted, is_forced, .. } = *change;
        let (nodes, obstacle) = match step {
            Step::Change(nodes) => {
                // Nobody can contradict the digest of a sole voter, so its state is checked first [V7-65].
                let becomes_sole_voter = nodes.iter().all(|node| node.is_voting() == (node.id == own));
                if !is_forced && becomes_sole_voter && !cx.state.service.may_give_state() {
                    return Obstacle::CatchUp(vec![own]);
                }
                (nodes, Obstacle::Changing)
            }
            Step::HandOver(successor) => {
                self.attempts.order_handover(cx, now, successor);
                return Obstacle::Changing;
            }
            // Commit the target list anyway, in a configuration change that keeps the current members.
            Step::Wait(obstacle) if change.caller_waits_for(&obstacle) => {
                (lists.present.nodes.clone(), obstacle)
            }
            Step::Wait(obstacle) => return obstacle,
        };
        let next = MemberSet { nodes, cookie: wanted.cookie.clone() };
        self.propose(cx, change, next, early_voter, &obstacle);
        obstacle
    }

    /// The successor that was promoted ahead of the last step, if its vote can still be taken back.
    ///
    /// For example, when D, E and F replace A, B and C, the primary A has no voter that stays to hand over
    /// to. So it first gives D a vote, and takes that vote back if D does not take over.
    fn early_voter(&self, change: &PendingChange<'_>) -> Option<MemberId> {
        let lists = change.poll.lists;
        // While a member runs the legacy library, no voter can be made non-voting again.
        if lists.present.nodes.iter().any(|node| change.is_legacy(node.id) == Some(true)) {
            return None;
        }
        if let Some(UnrecordedVoter { member, configuration }) = self.unrecorded_voter
            && configuration == lists.number
            && votes(&lists.present, member)
        {
            return Some(member);
        }
        lists.early_voter()
    }

    /// Proposes `next` as the members of the next configuration. Unless this is the last step, that
    /// configuration records the target list if it can, so that another primary can continue.
    fn propose(
        &mut self,
        cx: &Context,
        change: &PendingChange<'_>,
        next: MemberSet,
        early_voter: Option<MemberId>,
        obstacle: &Obstacle,
    ) {
        let Poll { status, lists, .. } = *change.poll;
        let wanted = change.wanted;
        let next_number = lists.number.saturating_add(1);
        let is_last_step = is_same(&next, wanted);
        let with_target = if !is_last_step && change.can_be_recorded_in(&next) {
            next.with_wish_from(next_number, &wanted.nodes, &lists.before)
        } else {
            None
        };
        // A blocked step keeps the members, so it is proposed only if it changes the recorded target list.
        let is_blocked = *obstacle != Obstacle::Changing;
        let changes_record = with_target.is_some() || lists.has_wish;
        if is_blocked && !changes_record {
            return;
        }

        RareBranch::ChangedForWish.reached();
        self.unrecorded_voter = None;
        if with_target.is_none() && !is_last_step {
            // The configuration will not show which vote is an early one, so remember that here.
            let is_promoted = |node: &&Node| lists.present.get(node.id).is_some_and(|old| !old.is_voting());
            let voter = next.voters().find(is_promoted).map(|node| node.id).or(early_voter);
            self.unrecorded_voter =
                voter.map(|member| UnrecordedVoter { member, configuration: next_number });
        }

        // The change fails if the replica has just lost leadership. The next primary then continues.
        let members = Arc::new(with_target.unwrap_or(next));
        if cx.state.request_queue.change(members, status.version, Cookie::OPERATOR).is_ok() {
            // Record the proposal now, so that the next poll does not submit it again while it is still
            // queued. A duplicate would erase the target member list in the next configuration.
            self.last_proposal = Some(Proposal { term: Term::of(status), is_from_operator: true });
        }
    }

    pub(super) fn check_invariants(&self, cx: &Context) {
        if let Some(check) = &self.leadership_check {
            let is_of_term = self.serving.is_some_and(|(term, _)| term == check.term);
            assert!(is_of_term, "a confirmation rests on a majority of its own term [V7-90]");
        }
        self.attempts.check_invariants(cx.settings.engine.member);
    }
}

/// The first valid list that a member offers for the current configuration, and that member.
fn first_valid_offer<'a>(poll: &Poll<'a>) -> Option<(MemberId, &'a WishOffer)> {
    for (member, note) in poll.notes.fresh(poll.now) {
        if note.configuration == poll.lists.number
            && let Some(offer) = &note.offer
            && offer.members.verify(poll.status.version).is_ok()
        {
            return Some((member, offer));
        }
    }
    None
}

/// The membership change on which the primary works in one poll.
#[derive(Clone, Copy)]
struct PendingChange<'a> {
    poll: &'a Poll<'a>,
    /// `None` if the primary continues a change that is committed already.
    offer: Option<&'a WishOffer>,
    wanted: &'a MemberSet,
    is_forced: bool,
}

impl PendingChange<'_> {
    /// A member's release, if that is known. Only the offer has the features of a newcomer.
    fn release_of(&self, member: MemberId) -> Option<Release> {
        let Poll { lists, peers, .. } = *self.poll;
        if lists.present.contains(member)
            && let Some(release) = peers.release_of(member)
        {
            return Some(release);
        }
        let (_, features) = self.offer?.newcomers.iter().find(|(id, _)| *id == member)?;
        Some(Release::of(*features))
    }

    /// Whether a member runs the legacy library, if that is known.
    fn is_legacy(&self, member: MemberId) -> Option<bool> {
        Some(self.release_of(member)? == Release::Legacy)
    }

    /// See [`Facts::follows`]. A forced change assumes that all present voters follow.
    fn follows(&self, cx: &Context, member: MemberId) -> bool {
        let Poll { now, own, status, lists, notes, .. } = *self.poll;
        if self.is_forced && votes(&lists.present, member) {
            return true;
        }
        let timeout = cx.absences.ack_timeout();
        let has_recent_ack =
            status.votes.iter().any(|(id, ack)| *id == member && now.since(ack.at) < timeout);
        // A member that still has to copy the state acknowledges entries too. Only the `echo` part of its
        // note tells it apart. Without a fresh note there is no echo, and the member counts.
        let echo = notes.of(now, member, lists.number).and_then(|note| note.echo.as_ref());
        let has_state = echo.is_none_or(|echo| echo.has_state);
        has_state && (member == own || has_recent_ack)
    }

    /// The members whose release must be known before the step to `next`, and is not.
    fn awaited_releases(&self, cx: &Context, next: &[Node]) -> Vec<MemberId> {
        let Poll { lists, peers, .. } = *self.poll;
        // The wait guards against a member on the legacy library, which cannot be part of a set that
        // pipelines.
        let excludes_legacy = cx.core.is_pipelining();
        let is_exempt = self.is_forced || excludes_legacy;
        if is_exempt || !needs_known_releases(lists, next, self.wanted, peers.identity.is_provisional()) {
            return Vec::new();
        }
        let is_unknown = |member: &MemberId| self.release_of(*member).is_none();
        next.iter().map(|node| node.id).filter(is_unknown).collect()
    }

    /// Whether there is an offer whose caller waits for this obstacle to pass, instead of being refused.
    fn caller_waits_for(&self, obstacle: &Obstacle) -> bool {
        let Some(offer) = self.offer else { return false };
        match obstacle {
            Obstacle::Checkpoint | Obstacle::CatchUp(_) | Obstacle::NoSuccessor(_) => true,
            Obstacle::NoMajority(_) => offer.is_patient,
            _ => false,
        }
    }

    /// Whether the target list may be stored in the configuration cookie of `next`. No member may be a
    /// legacy one, because that would pass the list to the application.
    fn can_be_recorded_in(&self, next: &MemberSet) -> bool {
        let lists = self.poll.lists;
        next.nodes.iter().chain(&self.wanted.nodes).all(|node| {
            // If a member's release is not known now, an existing record proves that it was checked.
            let is_listed = lists.present.contains(node.id) || lists.wanted.contains(node.id);
            let was_checked_before = lists.has_wish && is_listed;
            self.is_legacy(node.id).map_or(was_checked_before, |is_legacy| !is_legacy)
        })
    }
}
