//! Changes a set's members step by step, as an operator has requested. The code calls such a request a
//! *wish* [V7-56].
//!
//! 1. Any member takes a wish, and waits until the primary confirms that this member knows the newest
//!    configuration.
//! 2. The member applies the edit to that configuration, and offers the resulting list. The primary ignores
//!    an offer for any other configuration.
//! 3. The primary commits the list with its first change, before it waits for anything. Each later primary
//!    continues from that record.
//!
//! If a member runs the legacy library, nothing is recorded, and the member with the caller keeps offering
//! the list.
//!
//! The work is done in *polls*. In each poll, a member sends the others a `MemberNote` (a *note*) with its
//! readiness, its offer and, at the primary, the `Obstacle` that the change waits for. A member that needs
//! the others' notes sets `is_asking` in its own.
//!
//! | file | job |
//! |---|---|
//! | `judge.rs` | what an edit makes of the members |
//! | `review.rs` | the questions to new members, and the checks of a change in a single step |
//! | `addresses.rs` | whether an entry moves its member |
//! | `step.rs` | the next safe step |
//! | `wish.rs` | the member with the caller |
//! | `leading.rs` | the primary |
//! | `attempts.rs` | the handovers of a leaving primary |
//! | `notes.rs` | what the members tell each other |

pub(crate) mod addresses;
mod attempts;
mod judge;
mod leading;
mod notes;
pub(crate) mod review;
mod step;
#[cfg(all(test, not(rsl_loom)))]
mod tests;
mod wish;

use std::collections::BTreeSet;
use std::time::Duration;

pub(crate) use self::judge::Lists;
pub use self::judge::{check_list, edited, is_met, is_settled, named_by};
use self::leading::{Leading, PrimaryReport};
use self::notes::Notes;
pub use self::wish::{CookieMaker, Wish, WishState};
use self::wish::{OpenWish, View};
use super::Action;
use super::context::Context;
use super::peers::Peers;
use crate::engine::{Command, Destination, Event, Role, Status};
use crate::types::{Ballot, Configuration, Decree, Instant, MemberId, Node};
use crate::wire::admin::Wanted;
use crate::wire::{Echo, Header, MemberNote, Named, Obstacle, Release, WishOffer};

/// The time between two polls while a change of the members is unfinished.
const POLL_INTERVAL: Duration = Duration::from_millis(40);
/// How long to wait before repeating the request for a first checkpoint.
const CHECKPOINT_RETRY: Duration = Duration::from_millis(250);
/// The primary raises an alert when a step of a membership change has waited this long.
const ALERT_DELAY: Duration = Duration::from_secs(600);

/// The number of a configuration, and the ballot of a primary in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Term {
    configuration: u32,
    ballot: Ballot,
}

impl Term {
    const fn of(status: &Status) -> Term {
        Term { configuration: status.configuration, ballot: status.promised }
    }
}

/// One member's part in the changes of the members.
#[derive(Debug)]
pub(super) struct Wishes {
    /// The member lists of the engine's current configuration. The executed configuration may lag far behind
    /// while a checkpoint is being saved.
    lists: Lists,
    /// The wishes whose callers wait at this member, oldest first.
    open: Vec<OpenWish>,
    notes: Notes,
    leading: Leading,
    poll_at: Option<Instant>,
    /// The members that have reported having nothing of this configuration. They need a checkpoint to join.
    unconfigured: BTreeSet<MemberId>,
    /// The primary wants the secondaries to save a first checkpoint, and repeats its request at
    /// `checkpoint_retry_at`.
    needs_checkpoint: bool,
    checkpoint_retry_at: Instant,
    /// The decree at which the member list became readable by the legacy library again: no pending change,
    /// and no non-voting member. Cleared when a checkpoint is requested.
    legacy_readable_from: Option<Decree>,
}

/// The values that stay fixed during one poll of a membership change.
#[derive(Clone, Copy)]
struct Poll<'a> {
    now: Instant,
    own: MemberId,
    status: &'a Status,
    lists: &'a Lists,
    notes: &'a Notes,
    peers: Peers<'a>,
}

impl Poll<'_> {
    fn primary_note(&self) -> Option<&MemberNote> {
        self.notes.of(self.now, self.status.current_primary?, self.lists.number)
    }

    /// What the change of the members waits for, according to the primary's last `MemberNote`.
    fn obstacle(&self) -> Obstacle {
        match (self.primary_note(), self.status.current_primary) {
            (Some(note), _) => note.obstacle.clone().unwrap_or(Obstacle::Changing),
            (None, Some(primary)) if self.peers.release_of(primary) == Some(Release::Legacy) => {
                Obstacle::LegacyPrimary(primary)
            }
            (None, _) => Obstacle::NoPrimary,
        }
    }

    /// Whether a member may vote and has applied nearly everything. A legacy member reports neither, so
    /// nothing is known against it.
    fn is_ready(&self, member: MemberId) -> bool {
        let Poll { now, lists, notes, peers, .. } = *self;
        let is_legacy = peers.release_of(member) == Some(Release::Legacy);
        is_legacy || notes.of(now, member, lists.number).is_some_and(|note| note.is_ready)
    }

    /// Sends `note` to the other members, except for legacy ones.
    fn send_note(&self, cx: &Context, note: &MemberNote, actions: &mut Vec<Action>) {
        let header = self.peers.identity.header(&cx.core);
        for peer in self.lists.present.nodes.iter().map(|node| node.id) {
            if peer != self.own
                && self.peers.release_of(peer).is_some_and(|release| release != Release::Legacy)
            {
                let message = Named::MemberNote(header, note.clone());
                actions.push(Action::Send(Destination::Peer(peer), message.into()));
            }
        }
    }

    /// Reports the progress of each requested change to its caller. Returns the proposal to send to the
    /// primary, for the oldest request that is not committed yet.
    fn update_wishes(&self, wishes: &mut Vec<OpenWish>, participates: bool) -> Option<WishOffer> {
        let Poll { now, own, status, lists, notes, .. } = *self;
        let view = View {
            now,
            own,
            status,
            lists,
            obstacle: self.obstacle(),
            asker: self.primary_note().and_then(|note| note.obstacle_of),
            is_confirmed: &|round| notes.is_confirmed(lists.number, round),
            is_ready: &|member| self.is_ready(member),
            participates,
        };
        let mut offer = None;
        wishes.retain_mut(|open| {
            let is_offer_of_older_wish = offer.is_some();
            let state = open.advance(&view, &mut offer);
            let caller_waits = (open.wish.watch)(&state);
            let is_unfinished = matches!(state, WishState::Offered(_) | WishState::Recorded(_));
            if caller_waits && is_unfinished {
                return true;
            }
            // A wish that ends withdraws the offer that it has just made.
            if !is_offer_of_older_wish {
                offer = None;
            }
            false
        });
        offer
    }
}

impl Lists {
    /// Returns the current members and, if a membership change is in progress, its target members and the
    /// `obstacle` that delays it.
    pub(super) fn shown(&self, obstacle: Option<Obstacle>) -> Wanted {
        let wanted = self.has_wish.then(|| self.wanted.clone());
        Wanted {
            configuration: self.number,
            members: self.present.clone(),
            wanted,
            obstacle: if self.has_wish { obstacle } else { None },
            early_voter: self.early_voter(),
        }
    }
}

impl Wishes {
    pub(super) fn new(own: MemberId, configuration: &Configuration, random: u64, now: Instant) -> Wishes {
        Wishes {
            lists: Lists::of(configuration),
            open: Vec::new(),
            notes: Notes::new(own, configuration.number, random, now),
            leading: Leading::new(random),
            poll_at: None,
            unconfigured: BTreeSet::new(),
            needs_checkpoint: false,
            checkpoint_retry_at: now,
            legacy_readable_from: None,
        }
    }

    pub(super) fn take_note(&mut self, now: Instant, member: MemberId, note: MemberNote) {
        // Answer at once, unless a poll is scheduled anyway.
        if note.is_asking {
            self.poll_at.get_or_insert(now);
        }
        self.notes.store(now, member, note);
    }

    /// Records whether the member that sent this status response needs a checkpoint in order to join
    /// `configuration`. It does if it has no configuration, or only the first list and an empty log.
    pub(super) fn note_answer(&mut self, answer: &Header, configuration: u32) {
        let is_empty_and_behind = answer.decree == Decree::ZERO && answer.configuration < configuration;
        if answer.configuration == 0 || is_empty_and_behind {
            self.unconfigured.insert(answer.member);
        } else {
            self.unconfigured.remove(&answer.member);
        }
    }

    /// Switches to the configuration that the engine has entered.
    pub(super) fn enter(&mut self, now: Instant, configuration: &Configuration) {
        let is_legacy_readable =
            |lists: &Lists| !lists.has_wish && lists.present.nodes.iter().all(Node::is_voting);
        let lists = Lists::of(configuration);
        if !is_legacy_readable(&lists) {
            self.legacy_readable_from = None;
        } else if !is_legacy_readable(&self.lists) {
            self.legacy_readable_from = Some(configuration.initial_decree.previous());
        }
        self.lists = lists;
        self.poll_at = Some(now);
        self.notes.enter(now, configuration);
        self.unconfigured.retain(|member| configuration.members.contains(*member));
    }

    /// When the next poll is due.
    pub(super) const fn deadline(&self) -> Option<Instant> {
        self.poll_at
    }

    /// Whether this primary wants the secondaries to save a first checkpoint.
    pub(super) const fn needs_checkpoint(&self) -> bool {
        self.needs_checkpoint
    }

    /// Accepts an operator's request to change the members.
    pub(crate) fn add(&mut self, now: Instant, wish: Wish) {
        let next_round = self.notes.round + 1;
        self.open.push(OpenWish::new(wish, next_round));
        self.poll_at = Some(now);
    }

    /// Whether any caller waits at this member for a change of the members.
    pub(crate) const fn are_open(&self) -> bool {
        !self.open.is_empty()
    }

    /// Returns the current members. During a membership change, also returns the target members and what the
    /// change is waiting for.
    pub(crate) fn wanted(&self, cx: &Context, peers: Peers<'_>, now: Instant) -> Wanted {
        let own = cx.settings.engine.member;
        let status = &cx.core.status();
        let poll = Poll { now, own, status, lists: &self.lists, notes: &self.notes, peers };
        self.lists.shown(Some(poll.obstacle()))
    }

    pub(super) fn note_change(&mut self, cx: &Context, command: &Command) {
        self.leading.note_change(&cx.core, command);
    }

    /// Sends this member's `MemberNote` to the others. The primary also takes the next step of the membership
    /// change. `is_ready` is this replica's readiness.
    pub(super) fn watch(
        &mut self,
        cx: &mut Context,
        peers: Peers<'_>,
        now: Instant,
        is_ready: bool,
        actions: &mut Vec<Action>,
    ) {
        let status = &cx.core.status();
        let mut note = self.update_own_note(cx, peers, now, status, is_ready);
        note.is_asking |= self.leading.is_asking();

        // Send the note and keep polling while a change is under way, or some member asks for notes.
        let Wishes { lists, notes, .. } = &*self;
        let is_asked = notes.fresh(now).any(|(_, note)| note.is_asking);
        let has_unexecuted_change = status.state_configuration < lists.number;
        let is_changing = lists.has_wish || has_unexecuted_change;
        let is_involved = status.role != Role::Inactive && (is_asked || is_changing);
        let mut next_poll = None;
        if note.is_asking || is_involved {
            let own = cx.settings.engine.member;
            let poll = Poll { now, own, status, lists, notes, peers };
            // Without a majority or a primary, a membership change can be stuck for days. So poll it
            // frequently only while a caller is waiting.
            let is_stuck = matches!(poll.obstacle(), Obstacle::NoMajority(_) | Obstacle::NoPrimary);
            if is_asked || !is_stuck {
                next_poll = Some(now + POLL_INTERVAL);
            }
            poll.send_note(cx, &note, actions);
        }

        let is_overdue = lists.has_wish && now.since(notes.entered_at) >= ALERT_DELAY;
        if is_overdue && let Some(obstacle) = &note.obstacle {
            cx.reports.tell_unfinished_change(now, obstacle);
        }
        self.poll_at = next_poll;
        self.request_first_checkpoint(cx, now, status, note.obstacle.as_ref());
        self.request_rollback_checkpoint(cx, status);
    }

    /// Advances the local wishes and the primary's work, and returns this member's new `MemberNote`.
    fn update_own_note(
        &mut self,
        cx: &mut Context,
        peers: Peers<'_>,
        now: Instant,
        status: &Status,
        is_ready: bool,
    ) -> MemberNote {
        let Wishes { lists, notes, open, leading, .. } = self;
        let own = cx.settings.engine.member;
        // Start from this member's previous `MemberNote`. If this member is the primary, that message holds
        // the progress report that local callers read.
        let mut note = notes.of(now, own, lists.number).cloned().unwrap_or_default();
        notes.round += 1;
        let mut echo = note.echo.take().unwrap_or_default();
        echo.round = notes.round;
        echo.promised = status.promised.member;
        echo.heard = notes.heard(now);
        echo.has_state = cx.state.progress.has_usable_state();
        note.configuration = lists.number;
        note.is_ready = status.state_configuration == lists.number && is_ready;
        note.echo = Some(echo.clone());
        notes.store(now, own, note.clone());

        let poll = Poll { now, own, status, lists, notes, peers };
        // Add the offer of a local caller, and then the primary's report. The note is stored after each step,
        // because the next step reads it like any other member's.
        let participates = cx.core.unready(now).is_none();
        note.offer = poll.update_wishes(open, participates);
        note.is_asking = !open.is_empty();
        notes.store(now, own, note.clone());

        let poll = Poll { now, own, status, lists, notes, peers };
        let has_local_caller = !open.is_empty();
        let PrimaryReport { obstacle, asker, confirmed } = leading.lead(cx, &poll, has_local_caller);
        note.obstacle = obstacle;
        note.obstacle_of = asker;
        note.echo = Some(Echo { confirmed, ..echo });
        notes.store(now, own, note.clone());
        note
    }

    /// Requests a checkpoint once the member list is readable by the legacy library again. After a rollback,
    /// that library starts from this checkpoint, and so never replays a member list that it cannot read.
    fn request_rollback_checkpoint(&mut self, cx: &mut Context, status: &Status) {
        let role = status.role;
        // Delay the checkpoint until the new configuration has its first log entry, because a member starts
        // no election while it is saving.
        let has_begun = status.accepted.ballot != Ballot::EMPTY;
        if !has_begun || !matches!(role, Role::Primary | Role::Secondary) {
            return;
        }
        let Some(decree) = self.legacy_readable_from.take() else { return };
        let excludes_legacy = cx.core.is_pipelining() || cx.state.stored.is_on();
        if excludes_legacy {
            return;
        }
        cx.events.push(if role == Role::Primary {
            Event::CopyCheckpoint(decree)
        } else {
            Event::SaveCheckpoint(decree)
        });
        cx.wants_links = true;
    }

    /// Obtains a checkpoint if this member has none and a new member needs one. A secondary saves its own
    /// state. A primary copies another member's checkpoint instead, because the primary's state may hold
    /// changes that are not replicated yet.
    fn request_first_checkpoint(
        &mut self,
        cx: &mut Context,
        now: Instant,
        status: &Status,
        obstacle: Option<&Obstacle>,
    ) {
        let is_awaited = obstacle == Some(&Obstacle::Checkpoint) || !self.unconfigured.is_empty();
        let is_needed = is_awaited && cx.files.current_checkpoint().is_none() && status.passed > Decree::ZERO;
        // `is_primary` is the application's view, which lags behind `role`.
        let leads = status.role == Role::Primary || status.is_primary;
        let needs_copy = is_needed && leads;
        self.needs_checkpoint = needs_copy;
        if is_needed && now >= self.checkpoint_retry_at && !status.saving {
            self.checkpoint_retry_at = now + CHECKPOINT_RETRY;
            // The events ask for a checkpoint of this decree or a later one, so any will do.
            let lowest = Decree(1);
            cx.events.push(if needs_copy {
                Event::CopyCheckpoint(lowest)
            } else {
                Event::SaveCheckpoint(lowest)
            });
            cx.wants_links = true;
        }
    }

    pub(super) fn check_invariants(&self, cx: &Context) {
        let is_current = !cx.has_members() || self.lists.number == cx.configuration_number();
        assert!(is_current, "an edit applies to the newest configuration [V7-90]");
        assert!(self.open.is_empty() || self.poll_at.is_some(), "a waiting caller is served by polls");
        assert!(cx.are_members(&self.unconfigured), "only a member needs a checkpoint to join [V7-104]");
        for wish in &self.open {
            wish.check_invariants();
        }
        self.notes.check_invariants(cx);
        self.leading.check_invariants(cx);
    }
}
