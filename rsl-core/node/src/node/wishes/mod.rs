//! Takes a set step by step to the members that an operator wants. Such a request is called a *wish* [V7-56].
//!
//! Any member accepts a [wish](wish), and offers the resulting list to the primary. The primary takes the next [step](step). If more steps
//! remain, the new configuration records the wish, so that each later primary continues it. If a member's release knows no wishes, nothing
//! is recorded, and the member with the wish keeps offering it.

mod step;
mod wish;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use self::step::{Facts, Step, is_same, next_step};
pub use self::wish::{CookieMaker, Wish, WishState, is_met, named_by};
use super::Action;
use super::context::Context;
use super::peers::Peers;
use crate::engine::{Command, Consensus, Destination, Event, Role, Status};
use crate::shared::Cookie;
use crate::types::{Ballot, Decree, Instant, MemberId, MemberSet, RareBranch};
use crate::wire::admin::{Edit, Wanted};
use crate::wire::{Announcement, MemberNote, Named, Obstacle, WishOffer};

/// The time between two polls while a wish is open.
const POLL_INTERVAL: Duration = Duration::from_millis(40);
/// How long a member's note stays valid.
const NOTE_LIFETIME: Duration = Duration::from_millis(1500);
/// How long a primary that leaves the set tries to hand over first.
const HANDOVER_TIMEOUT: Duration = Duration::from_millis(1500);
/// The pause before a first checkpoint is asked for again.
const CHECKPOINT_RETRY: Duration = Duration::from_millis(250);
/// A single edit is refused only after an obstacle has lasted this long, because a new primary has not heard from all members yet.
const OBSTACLE_TIMEOUT: Duration = Duration::from_secs(1);

/// A wish that a caller has given to this member.
#[derive(Debug)]
struct Open {
    wish: Wish,
    is_checked: bool,
    is_recorded: bool,
    /// The named members that were already in the set. The wish does not add one of them again after somebody has removed it.
    seen: BTreeSet<MemberId>,
    /// Since when the primary has reported an obstacle that would refuse the wish.
    blocked_since: Option<Instant>,
}

#[derive(Debug, Default)]
pub(super) struct Wishes {
    open: Vec<Open>,
    /// The last note of each member, this one included.
    notes: BTreeMap<MemberId, (Instant, MemberNote)>,
    look_at: Option<Instant>,
    /// The member whose offer this primary has considered last.
    asker: Option<MemberId>,
    /// The configuration and the ballot of this primary's last proposed change, and whether an operator asked for that change.
    proposed: Option<((u32, Ballot), bool)>,
    /// Since when a step has been due. The step needs messages from after this time, because a member may have died a moment ago.
    due_since: Option<Instant>,
    /// The term in which this primary has begun a handover, and when.
    handed_over: Option<((u32, Ballot), Instant)>,
    /// The members that have answered without any configuration. They can begin only with a checkpoint.
    blank: BTreeSet<MemberId>,
    /// The primary wants the secondaries to save a first checkpoint, and repeats its request at `copies_at`.
    needs_checkpoint: bool,
    copies_at: Instant,
}

/// The members of the executed state, without the recorded wish, and that wish.
fn members_of(status: &Status) -> (MemberSet, Option<MemberSet>) {
    let members = &status.state_members;
    (
        members.without_wish().unwrap_or_else(|| MemberSet::clone(members)),
        members.wish(status.state_configuration),
    )
}

/// The present members, and the recorded wish.
pub(super) fn without_obstacle(status: &Status) -> Wanted {
    let (members, wanted) = members_of(status);
    Wanted { configuration: status.state_configuration, members, wanted, obstacle: None }
}

impl Wishes {
    pub(super) fn take_note(&mut self, now: Instant, member: MemberId, note: MemberNote) {
        self.look_at = self.look_at.or(note.is_asking.then_some(now));
        self.notes.insert(member, (now, note));
    }

    pub(super) fn note_answer(&mut self, member: MemberId, configuration: u32) {
        if configuration == 0 {
            self.blank.insert(member)
        } else {
            self.blank.remove(&member)
        };
    }

    pub(super) fn enter(&mut self, now: Instant, members: &MemberSet) {
        self.notes.retain(|member, _| members.contains(*member));
        self.blank.retain(|member| members.contains(*member));
        self.look_at = Some(now);
    }

    /// The fresh note of a member that has executed this configuration.
    fn note(&self, now: Instant, member: MemberId, number: u32) -> Option<&MemberNote> {
        let (at, note) = self.notes.get(&member)?;
        (now.since(*at) < NOTE_LIFETIME && note.configuration == number).then_some(note)
    }

    /// When the next poll is due.
    pub(super) const fn deadline(&self) -> Option<Instant> {
        self.look_at
    }

    /// Whether this primary wants the secondaries to save a first checkpoint.
    pub(super) const fn needs_checkpoint(&self) -> bool {
        self.needs_checkpoint
    }

    /// Accepts an operator's wish.
    pub(crate) fn add(&mut self, now: Instant, wish: Wish) {
        let is_checked = wish.is_repeated;
        self.open.push(Open {
            wish,
            is_checked,
            is_recorded: false,
            seen: BTreeSet::new(),
            blocked_since: None,
        });
        self.look_at = Some(now);
    }

    /// Whether any caller waits at this member for a wish.
    pub(crate) const fn are_open(&self) -> bool {
        !self.open.is_empty()
    }

    /// The present members, and the recorded wish with what it waits for.
    pub(crate) fn wanted(&self, cx: &Context<impl Consensus>, peers: Peers<'_>, now: Instant) -> Wanted {
        let status = cx.core.status();
        let wanted = without_obstacle(&status);
        Wanted { obstacle: wanted.wanted.is_some().then(|| self.obstacle(peers, now, &status)), ..wanted }
    }

    /// Records each change of the members that goes to the engine, whoever has asked for it.
    pub(super) fn note_change(&mut self, cx: &Context<impl Consensus>, command: &Command) {
        if let Command::ChangeConfiguration { token, .. } = command {
            let term = (cx.core.reached().1, cx.core.promised());
            self.proposed = Some((term, Cookie(token.0) == Cookie::OPERATOR));
        }
    }

    /// Sends this member's note to the others and, at the primary, takes the next step. `is_ready`: the set can count on this replica.
    pub(super) fn watch(
        &mut self,
        cx: &mut Context<impl Consensus>,
        peers: Peers<'_>,
        now: Instant,
        is_ready: bool,
        actions: &mut Vec<Action>,
    ) {
        self.look_at = None;
        let header = peers.identity.header(&cx.core);
        let (status, own) = (cx.core.status(), cx.settings.engine.member);
        // A new configuration has to elect a primary. The primary that proposed the operator's change skips the election delay.
        if let Some((_, true)) = self.proposed.take_if(|((number, _), _)| *number < status.configuration) {
            cx.events.push(Event::Command(Command::AttemptPromotion));
        }
        let (present, recorded) = members_of(&status);
        let mut note = MemberNote::default();
        note.configuration = status.state_configuration;
        note.is_ready = status.configuration == status.state_configuration && is_ready;
        let last = self.note(now, own, note.configuration);
        (note.obstacle, note.obstacle_of) =
            last.map(|last| (last.obstacle.clone(), last.obstacle_of)).unwrap_or_default();
        self.notes.insert(own, (now, note.clone()));
        note.offer = self.follow_wishes(cx, peers, now, &status, &present, recorded.as_ref());
        note.is_asking = !self.open.is_empty();
        self.notes.insert(own, (now, note.clone()));
        note.obstacle = self.lead_to_wish(cx, peers, now, &status, &present, recorded.as_ref());
        note.obstacle_of = self.asker.take();
        self.notes.insert(own, (now, note.clone()));
        self.get_checkpoint(cx, now, &status, note.obstacle == Some(Obstacle::Checkpoint));

        let is_member = status.role != Role::Inactive;
        let is_asked = self.notes.values().any(|(at, note)| note.is_asking && now.since(*at) < NOTE_LIFETIME);
        let is_behind = status.configuration > status.state_configuration;
        note.is_asking |= self.due_since.is_some();
        if note.is_asking || (is_member && (is_asked || is_behind || recorded.is_some())) {
            // Without a majority or a primary a wish can wait for days, so it is polled quickly only while a caller waits.
            let is_quick = is_asked
                || !matches!(
                    self.obstacle(peers, now, &status),
                    Obstacle::NoMajority(_) | Obstacle::NoPrimary
                );
            self.look_at = is_quick.then(|| now + POLL_INTERVAL);
            let others = cx.members.nodes.iter().map(|node| node.id);
            for peer in others
                .filter(|peer| *peer != own && peers.has_feature(*peer, Announcement::WISHES) == Some(true))
            {
                actions.push(Action::Send(
                    Destination::Peer(peer),
                    Named::MemberNote(header, note.clone()).into(),
                ));
            }
        }
    }

    /// What the wish waits for, according to the primary's last note.
    fn obstacle(&self, peers: Peers<'_>, now: Instant, status: &Status) -> Obstacle {
        let Some(primary) = status.current_primary else { return Obstacle::NoPrimary };
        match self.note(now, primary, status.state_configuration) {
            Some(note) => note.obstacle.clone().unwrap_or(Obstacle::Changing),
            None if peers.has_feature(primary, Announcement::WISHES) == Some(false) => {
                Obstacle::EarlierPrimary(primary)
            }
            None => Obstacle::NoPrimary,
        }
    }

    /// Whether a member may vote and has applied nearly everything. A member of an earlier release reports only whether it may vote.
    fn is_ready(&self, peers: Peers<'_>, now: Instant, status: &Status, member: MemberId) -> bool {
        if peers.has_feature(member, Announcement::WISHES) == Some(false) {
            peers.links.summarized_process(member).is_none() || peers.summaries.sound.contains(&member)
        } else {
            self.note(now, member, status.state_configuration).is_some_and(|note| note.is_ready)
        }
    }

    /// Reports the state of each wish to its caller. Returns the offer for the oldest wish that the configuration has not recorded.
    fn follow_wishes(
        &mut self,
        cx: &Context<impl Consensus>,
        peers: Peers<'_>,
        now: Instant,
        status: &Status,
        present: &MemberSet,
        recorded: Option<&MemberSet>,
    ) -> Option<WishOffer> {
        let (mut offer, mut all) = (None, std::mem::take(&mut self.open));
        all.retain_mut(|open| {
            let state = self.follow_wish(
                cx,
                peers,
                now,
                (status, present, recorded.unwrap_or(present)),
                open,
                &mut offer,
            );
            (open.wish.watch)(&state) && matches!(state, WishState::Offered(_) | WishState::Recorded(_))
        });
        self.open = all;
        offer
    }

    fn follow_wish(
        &self,
        cx: &Context<impl Consensus>,
        peers: Peers<'_>,
        now: Instant,
        (status, present, wanted): (&Status, &MemberSet, &MemberSet),
        open: &mut Open,
        offer: &mut Option<WishOffer>,
    ) -> WishState {
        let (edit, own) = (&open.wish.edit, cx.settings.engine.member);
        if !open.is_checked {
            if status.configuration > status.state_configuration {
                return WishState::Offered(Obstacle::Changing);
            } else if let Err(why) = wish::check_edit(present, wanted, edit) {
                return WishState::Invalid(why);
            }
            open.is_checked = true;
        }
        let (named, obstacle) = (named_by(edit), self.obstacle(peers, now, status));
        if is_met(wanted, edit) && is_met(present, edit) {
            open.is_recorded = true;
            // A full list may keep a member that is down, so such a wish waits only for this member.
            let is_awaited = |member: &MemberId| !matches!(edit, Edit::Set(_)) || *member == own;
            let behind: Vec<MemberId> = named
                .into_iter()
                .filter(|member| is_awaited(member) && !self.is_ready(peers, now, status, *member))
                .collect();
            return if status.role == Role::Inactive {
                WishState::Done
            } else if !behind.is_empty() {
                WishState::Recorded(Obstacle::CatchUp(behind))
            } else if cx.core.unready(now).is_some() {
                WishState::Recorded(Obstacle::NoPrimary)
            } else {
                WishState::Done
            };
        } else if is_met(wanted, edit) {
            open.is_recorded = true;
            return WishState::Recorded(obstacle);
        }
        let has_lost_one = open.seen.iter().any(|member| !present.contains(*member));
        open.seen.extend(named.into_iter().filter(|member| present.contains(*member)));
        let Some(mut members) = wish::applied(wanted, edit).filter(|_| !open.is_recorded && !has_lost_one)
        else {
            return WishState::Refused(Obstacle::Replaced);
        };
        if let Some(cookie) = &open.wish.cookie {
            members.cookie = cookie(&members);
        }
        if let Err(why) = members.verify(status.version) {
            return WishState::Invalid(why.to_string());
        } else if !status.version.has_configuration() {
            return WishState::Invalid("protocol versions 1 and 2 cannot change members".to_owned());
        } else if status.role == Role::Inactive && status.configuration > status.state_configuration {
            // The wished change may be the one that has removed this member. That shows once it is executed.
            return WishState::Offered(Obstacle::NoPrimary);
        } else if status.role == Role::Inactive {
            return WishState::Invalid(format!("replica {own} is not a member"));
        } else if offer.is_some() {
            return WishState::Offered(Obstacle::Changing);
        }
        let is_patient = matches!(edit, Edit::Set(_));
        let is_ours = |primary| {
            self.note(now, primary, status.state_configuration)
                .is_some_and(|note| note.obstacle_of == Some(own))
        };
        let is_blocked = match obstacle {
            Obstacle::EarlierPrimary(_) => true,
            Obstacle::EarlierRelease(_) => status.current_primary.is_some_and(is_ours),
            Obstacle::NoMajority(_) => !is_patient && status.current_primary.is_some_and(is_ours),
            _ => false,
        };
        open.blocked_since = open.blocked_since.or(Some(now)).filter(|_| is_blocked);
        if open.blocked_since.is_some_and(|since| now.since(since) >= OBSTACLE_TIMEOUT) {
            return WishState::Refused(obstacle);
        }
        let mut made = WishOffer::default();
        (made.members, made.is_patient, made.is_forced) = (members, is_patient, open.wish.is_forced);
        made.newcomers.clone_from(&open.wish.newcomers);
        *offer = Some(made);
        WishState::Offered(obstacle)
    }

    /// At the primary, takes the next step. Returns what the wish waits for.
    fn lead_to_wish(
        &mut self,
        cx: &mut Context<impl Consensus>,
        peers: Peers<'_>,
        now: Instant,
        status: &Status,
        present: &MemberSet,
        recorded: Option<&MemberSet>,
    ) -> Option<Obstacle> {
        let (own, number) = (cx.settings.engine.member, status.state_configuration);
        let (term, due_since) = ((status.configuration, status.promised), self.due_since.take());
        if status.role != Role::Primary || !cx.state.admission.is_open() {
            return None;
        }
        let offer_of = |member: &MemberId| Some((*member, self.note(now, *member, number)?.offer.clone()?));
        let is_valid = |(_, offer): &(MemberId, WishOffer)| offer.members.verify(status.version).is_ok();
        let (asker, offer) = self.notes.keys().filter_map(offer_of).find(is_valid).unzip();
        self.asker = asker;
        let wanted = offer.as_ref().map(|offer| &offer.members).or(recorded)?;
        if number != status.configuration || self.proposed.is_some_and(|(last, _)| last == term) {
            return Some(Obstacle::Changing);
        }
        let has = |member, feature| {
            let mut newcomers = offer.iter().flat_map(|offer| &offer.newcomers);
            let stated = newcomers.find(|(id, _)| *id == member).map(|(_, features)| features & feature != 0);
            peers.has_feature(member, feature).filter(|_| present.contains(member)).or(stated)
        };
        let has_acknowledged = |member| {
            status.votes.iter().any(|(id, vote)| *id == member && now.since(vote.at) < cx.absences.lately())
        };
        let is_forced = offer.as_ref().is_some_and(|offer| offer.is_forced);
        let votes = |member| present.get(member).is_some_and(|node| node.is_voting());
        let handed_over = self.handed_over.filter(|(last, _)| *last == term).map(|(_, at)| at);
        let facts = Facts {
            primary: own,
            has_checkpoint: cx.files.current_checkpoint().is_some(),
            may_hand_over: handed_over.is_none_or(|at| now.since(at) < HANDOVER_TIMEOUT),
            follows: &|member| member == own || has_acknowledged(member) || (is_forced && votes(member)),
            is_ready: &|member| self.is_ready(peers, now, status, member),
            is_early: &|member| has(member, Announcement::OPERATIONS) == Some(false),
            takes_wishes: &|member| has(member, Announcement::WISHES) == Some(true),
        };
        let (step, since) = (next_step(present, wanted, &facts), due_since.unwrap_or(now));
        let lives = |member| {
            let is_noted = self.notes.get(&member).is_some_and(|(at, _)| *at > since);
            member == own
                || is_forced
                || is_noted
                || status.votes.iter().any(|(id, vote)| *id == member && vote.at > since)
        };
        let proved = Facts { follows: &|member| (facts.follows)(member) && lives(member), ..facts };
        if !matches!(step, Step::Wait(_)) && next_step(present, wanted, &proved) != step {
            self.due_since = Some(since);
            return Some(Obstacle::Changing);
        }
        let (nodes, obstacle) = match step {
            Step::Change(nodes) => (nodes, Obstacle::Changing),
            Step::HandOver(successor) => {
                if handed_over.is_none() {
                    RareBranch::LeftForWish.reached();
                    self.handed_over = Some((term, now));
                    cx.events.push(Event::HandOver(successor));
                    cx.wants_links = true;
                }
                return Some(Obstacle::Changing);
            }
            // A change to the same members records a new wish.
            Step::Wait(obstacle) => match (&obstacle, &offer) {
                (Obstacle::CatchUp(_), Some(_)) => (present.nodes.clone(), obstacle),
                (Obstacle::NoMajority(_), Some(offer)) if offer.is_patient => {
                    (present.nodes.clone(), obstacle)
                }
                _ => return Some(obstacle),
            },
        };
        let next = MemberSet { nodes, cookie: wanted.cookie.clone() };
        // An earlier release would show the wish to the application, as a part of its cookie.
        let knows_wishes = |member| {
            has(member, Announcement::WISHES).unwrap_or(recorded.is_some() && present.contains(member))
        };
        let records = !is_same(&next, wanted) && next.nodes.iter().all(|node| knows_wishes(node.id));
        let with_wish = records.then(|| next.with_wish(number.saturating_add(1), &wanted.nodes)).flatten();
        if with_wish.is_some() || obstacle == Obstacle::Changing || recorded.is_some() {
            RareBranch::ChangedForWish.reached();
            // The change fails if the replica has just lost leadership. The next primary then continues.
            let members = Arc::new(with_wish.unwrap_or(next));
            if cx.state.admission.change(members, status.version, Cookie::OPERATOR).is_ok() {
                // The change may wait in the queue beyond the next poll. A second copy would end the wish in the next configuration.
                self.proposed = Some((term, true));
            }
        }
        Some(obstacle)
    }

    /// Gets this member a first checkpoint when a new member needs one. A secondary saves it. A primary copies it instead, because the
    /// primary's state may hold changes that are not replicated yet.
    fn get_checkpoint(
        &mut self,
        cx: &mut Context<impl Consensus>,
        now: Instant,
        status: &Status,
        is_awaited: bool,
    ) {
        let is_needed = (is_awaited || !self.blank.is_empty())
            && cx.files.current_checkpoint().is_none()
            && status.passed > Decree::ZERO;
        let copies = is_needed && (status.role == Role::Primary || status.is_primary);
        self.needs_checkpoint = copies;
        if is_needed && now >= self.copies_at && !status.saving {
            self.copies_at = now + CHECKPOINT_RETRY;
            cx.events.push(if copies {
                Event::CopyCheckpoint(Decree(1))
            } else {
                Event::SaveCheckpoint(Decree(1))
            });
            cx.wants_links = true;
        }
    }
}
