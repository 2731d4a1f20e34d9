//! Handles a requested membership change (a `Wish`) at the member that received the call. That member checks
//! the request against the newest configuration, offers it to the primary, and watches its progress [V7-90].
//!
//! The request is an `Edit`, such as adding one member. `lists.present` has the current members, and
//! `lists.wanted` the target list: the members after the change that is under way. The *offer* is the target
//! list that this member sends to the primary. The wish is *recorded* once a committed configuration holds
//! that list. An `Obstacle` is what the change waits for.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;

use super::judge::{EditError, Lists, is_met, is_same, is_settled, named_by};
use crate::engine::{Role, Status};
use crate::types::{Instant, MemberId, MemberSet};
use crate::wire::admin::Edit;
use crate::wire::{Obstacle, WishOffer};

/// A membership change is refused only after an obstacle has lasted this long, because a new primary needs
/// time to hear from all members.
const OBSTACLE_TIMEOUT: Duration = Duration::from_secs(1);

/// The progress of a requested membership change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WishState {
    /// The request is not committed yet, so it is lost if this member restarts.
    Offered(Obstacle),
    /// The request is committed, so any later primary continues the change.
    Recorded(Obstacle),
    /// The set has the wanted members, and the members that the edit names are ready.
    Done,
    /// The request was given up because of this obstacle.
    Refused(Obstacle),
    /// The requested change cannot be applied to the current members, or would result in an invalid set.
    Invalid(String),
}

/// Makes the application's cookie for these members.
pub type CookieMaker = Box<dyn Fn(&MemberSet) -> Bytes + Send>;

/// A request to change the members of the set.
pub struct Wish {
    /// What changes.
    pub edit: Edit,
    /// Makes the new configuration cookie. `None` keeps the present cookie.
    pub cookie: Option<CookieMaker>,
    /// The caller is retrying after an attempt without a result. So it is not an error if the member is
    /// already added or removed.
    pub is_repeated: bool,
    /// If true, the change proceeds even if no majority of the new voters is available.
    pub is_forced: bool,
    /// The members that have passed the [review](crate::Change::review_newcomers) at their new addresses,
    /// with their features.
    pub newcomers: Vec<(MemberId, u64)>,
    /// Called with the progress of the membership change several times a second. Returning false withdraws
    /// the request, unless the request is already committed.
    pub watch: Box<dyn FnMut(&WishState) -> bool + Send>,
}

impl fmt::Debug for Wish {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Wish").field("edit", &self.edit).finish_non_exhaustive()
    }
}

/// What a member knows about its set when it polls a membership change.
pub(super) struct View<'a> {
    pub(super) now: Instant,
    pub(super) own: MemberId,
    pub(super) status: &'a Status,
    pub(super) lists: &'a Lists,
    /// `obstacle` is what the primary is waiting for. `asker` is the member that requested the membership
    /// change on which the primary is working.
    pub(super) obstacle: Obstacle,
    pub(super) asker: Option<MemberId>,
    /// Returns whether the primary has confirmed that this member's configuration is current. The argument is
    /// the sequence number of a `MemberNote`. A confirmation from before that message does not count.
    pub(super) is_confirmed: &'a dyn Fn(u64) -> bool,
    pub(super) is_ready: &'a dyn Fn(MemberId) -> bool,
    /// This replica is the primary or follows one.
    pub(super) participates: bool,
}

/// A requested membership change for which the caller is still waiting.
#[derive(Debug)]
pub(super) struct OpenWish {
    pub(super) wish: Wish,
    /// The sequence number of the first `MemberNote` that this member sends after the request. `None` once
    /// the primary has confirmed, for that note or a later one, that this member knows the newest
    /// configuration.
    unconfirmed: Option<u64>,
    /// The membership change that this member last proposed to the primary. `Edit::Set` and `Edit::Cancel`
    /// are stored as the resulting member list.
    goal: Option<Edit>,
    /// The committed target list has included `goal` at some time.
    is_recorded: bool,
    /// When the primary first reported the obstacle that blocks this membership change. The change is refused
    /// if the obstacle lasts too long.
    blocked_since: Option<Instant>,
}

/// Whether the primary works on a request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum QueuePosition {
    Current,
    Queued,
}

impl OpenWish {
    pub(super) const fn new(wish: Wish, round: u64) -> OpenWish {
        OpenWish { wish, unconfirmed: Some(round), goal: None, is_recorded: false, blocked_since: None }
    }

    /// Advances this membership change request and returns its state. If the member list must change and
    /// `offer` is still `None`, stores in `offer` the proposal to send to the primary.
    pub(super) fn advance(&mut self, view: &View<'_>, offer: &mut Option<WishOffer>) -> WishState {
        let View { status, lists, .. } = *view;
        if self.unconfirmed.is_some_and(view.is_confirmed) {
            self.unconfirmed = None;
        }

        if let Some(goal) = &self.goal
            && is_met(&lists.wanted, goal)
        {
            self.is_recorded = true;
            return progress(view, goal);
        }
        if self.is_recorded {
            // The target list lacks the goal now, so another change has replaced this one.
            return WishState::Refused(Obstacle::Replaced);
        }
        if !status.version.has_configuration() {
            return WishState::Invalid("protocol versions 1 and 2 cannot change members".to_owned());
        }
        if status.role == Role::Inactive {
            return WishState::Invalid(format!("replica {} is not a member", view.own));
        }
        let has_older_wish = offer.is_some();
        if self.unconfirmed.is_some() || has_older_wish {
            return self.wait_or_refuse(view, QueuePosition::Queued);
        }
        self.apply_edit(view, offer)
    }

    /// Applies the edit to the confirmed configuration, and stores the resulting list in `offer`.
    fn apply_edit(&mut self, view: &View<'_>, offer: &mut Option<WishOffer>) -> WishState {
        let View { status, lists, .. } = *view;
        let has_other_asker = view.asker.is_some_and(|asker| asker != view.own);
        let mut members = match lists.judge(&self.wish.edit) {
            Ok(members) => members,
            Err(EditError::AlreadyDone(_)) if self.wish.is_repeated => lists.wanted.clone(),
            // Wait instead of refusing: another member has requested a change that may not show in the
            // configuration yet.
            Err(_) if has_other_asker => return self.wait_or_refuse(view, QueuePosition::Queued),
            Err(error) => return WishState::Invalid(error.into()),
        };
        let is_whole_list = self.is_whole_list();
        let goal = if is_whole_list { Edit::Set(members.nodes.clone()) } else { self.wish.edit.clone() };
        // The edit changes nothing, so there is nothing to offer.
        if is_same(&members, &lists.wanted) {
            if has_other_asker {
                return self.wait_or_refuse(view, QueuePosition::Queued);
            }
            self.is_recorded = true;
            let goal = self.goal.insert(goal);
            return progress(view, goal);
        }

        let is_reviewed =
            |id| self.wish.is_forced || self.wish.newcomers.iter().any(|(member, _)| *member == id);
        if members.nodes.iter().any(|node| !lists.knows(node) && !is_reviewed(node.id)) {
            // The member was in the set when the request was checked, but another change has since removed or
            // moved it.
            return WishState::Refused(Obstacle::Replaced);
        }
        if let Some(cookie) = &self.wish.cookie {
            members.cookie = cookie(&members);
        }
        if let Err(why) = members.verify(status.version) {
            return WishState::Invalid(why.to_string());
        }

        let is_forced = self.wish.is_forced;
        let newcomers = self.wish.newcomers.clone();
        let position =
            if view.asker == Some(view.own) { QueuePosition::Current } else { QueuePosition::Queued };
        let state = self.wait_or_refuse(view, position);
        if let WishState::Offered(_) = state {
            self.goal = Some(goal);
            // The primary records a patient offer even while the new voters have no majority.
            *offer = Some(WishOffer { members, is_patient: is_whole_list, is_forced, newcomers });
        }
        state
    }

    /// Whether the edit determines all members, instead of changing one.
    const fn is_whole_list(&self) -> bool {
        matches!(self.wish.edit, Edit::Set(_) | Edit::Cancel)
    }

    /// Keeps the request pending, or refuses it once an obstacle has blocked it for `OBSTACLE_TIMEOUT`.
    fn wait_or_refuse(
        &mut self,
        View { now, obstacle, .. }: &View<'_>,
        position: QueuePosition,
    ) -> WishState {
        let is_current = position == QueuePosition::Current;
        // A whole list waits for a majority instead of being refused.
        let is_whole_list = self.is_whole_list();
        let is_blocked = match obstacle {
            // Such a primary takes no request at all. The other obstacles concern only the current one.
            Obstacle::LegacyPrimary(_) => true,
            Obstacle::LegacyMembers(_) | Obstacle::UnknownRelease(_) => is_current,
            Obstacle::NoMajority(_) => is_current && !is_whole_list,
            _ => false,
        };
        if !is_blocked {
            self.blocked_since = None;
            return WishState::Offered(obstacle.clone());
        }
        let blocked_since = *self.blocked_since.get_or_insert(*now);
        if now.since(blocked_since) >= OBSTACLE_TIMEOUT {
            WishState::Refused(obstacle.clone())
        } else {
            WishState::Offered(obstacle.clone())
        }
    }

    pub(super) fn check_invariants(&self) {
        let is_applied = self.goal.is_some() || self.is_recorded;
        assert!(!is_applied || self.unconfirmed.is_none(), "an edit waits for a confirmation [V7-90]");
    }
}

/// Returns the progress of a requested membership change, once the committed target member list includes the
/// edit `goal`.
fn progress(view: &View<'_>, goal: &Edit) -> WishState {
    let View { status, lists, own, .. } = *view;
    // The list in an `Edit::Set` may include an existing member that is down. So for that edit, wait only
    // until the local member is ready.
    let is_awaited = |member: &MemberId| !matches!(goal, Edit::Set(_)) || *member == own;
    let behind: Vec<MemberId> =
        named_by(goal).into_iter().filter(|member| is_awaited(member) && !(view.is_ready)(*member)).collect();

    if !is_settled(&lists.present, lists.early_voter(), goal) {
        // The present members do not reflect the edit yet.
        WishState::Recorded(view.obstacle.clone())
    } else if status.state_configuration < lists.number {
        // Do not report success until this member has executed the change, because the caller may next ask
        // this member for the member list.
        WishState::Recorded(Obstacle::Changing)
    } else if status.role == Role::Inactive {
        // This member was removed, so the caller may stop it next. Report success only once the new
        // configuration is running, because until then no other member may know of the change.
        // `defunct` is the highest configuration that a running one has replaced.
        let has_begun = status.defunct >= lists.number.saturating_sub(1);
        if has_begun { WishState::Done } else { WishState::Recorded(Obstacle::NoPrimary) }
    } else if !behind.is_empty() {
        WishState::Recorded(Obstacle::CatchUp(behind))
    } else if view.participates {
        WishState::Done
    } else {
        WishState::Recorded(Obstacle::NoPrimary)
    }
}
