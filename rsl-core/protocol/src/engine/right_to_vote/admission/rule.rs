//! The evidence that lets a replica vote although its data directory may have lost promises or
//! votes [HARD-395].
//!
//! | evidence | why nothing is missing |
//! |---|---|
//! | a primary knew this process before the configuration began | nobody voted in that configuration before the loss |
//! | a primary has answered, and has then got two more decrees chosen | a majority without this member rejects all pre-loss proposals |
//! | all other voting members have answered, and every majority has a complete log | the answers cover all that was or can be chosen |
//! | nobody has a history | the set or the configuration is new |
//! | an operator vouches | |

use std::time::Duration;

use super::wait::Wait;
use super::{Admission, InquiryAnswer, Loss};
use crate::engine::context::{Context, Role};
use crate::engine::window::LogWindow;
use crate::types::{Ballot, Instant, MemberId, Position, RareBranch};

/// How long a replica listens for other replicas before it concludes that none is trying to reach it. The
/// members of a running set try to contact an absent member more often than this.
const LISTENING: Duration = Duration::from_millis(500);
/// The maximum that one call of `listen` adds to the time spent listening for other replicas. A longer gap
/// between calls does not count in full, because the process may have been suspended.
const LISTENING_STEP: Duration = Duration::from_millis(125);
/// The election delays after which a member without a primary invites a replica of an earlier configuration.
/// It needs one to miss the primary, and then waits two more in `Membership::invite_again`.
const INVITATION_DELAYS: u32 = 3;

/// Whether and how a set may be founded, given what the listed members have announced and what is recorded in
/// the data directory [V7-54].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Founding {
    /// A new set may be founded, because no member has reported that it has accepted log entries.
    #[default]
    Open,
    /// The set is founded only after all founders have replied. This applies in two cases in which no member
    /// reports log entries now: a member has reported some earlier, or an unresponsive founder is known to
    /// have been started.
    ByAll,
    /// The new set starts from the given member's directory, which an operator has prepared. No member
    /// reports any history.
    From(MemberId),
    /// The set has already been founded: a member has accepted log entries in this configuration.
    Over,
    /// A member has a different list of members than this replica.
    ListsDiffer,
}

/// The facts from other parts of the engine that help to decide whether this replica may vote.
#[derive(Clone, Copy, Debug)]
pub(in crate::engine) struct Circumstances {
    /// True if the log has no entry after the directory's initial state.
    pub(in crate::engine) is_at_start: bool,
    /// True if votes are waiting in the cache, which shows that there is a primary.
    pub(in crate::engine) has_cached_votes: bool,
    /// True while this replica is fetching from another member.
    pub(in crate::engine) is_learning: bool,
    /// The longest time that a healthy primary may go without sending a message.
    pub(in crate::engine) silence: Duration,
}

impl Loss {
    /// Adds the time since the last call to `listened` and `waited`.
    pub(super) fn listen(&mut self, cx: &Context, is_learning: bool) {
        let step = cx.now.since(self.listened_at.replace(cx.now).unwrap_or(cx.now));
        self.listened += step.min(LISTENING_STEP);
        if !is_learning {
            self.waited += step.min(cx.settings.initialize_retry_interval);
        }
    }

    /// Whether a member has been silent for so long that this replica stops waiting for it. `heard_at` is the
    /// value of `waited` at the member's last answer.
    fn is_gone(&self, cx: &Context, heard_at: Duration) -> bool {
        self.waited.saturating_sub(heard_at)
            >= cx.settings.receive_timeout.max(3 * cx.settings.initialize_retry_interval)
    }

    /// Whether a member of a later configuration may be running, and has not had the time to invite this
    /// replica. This replica cannot ask a member that its list lacks. `since` is the value of `waited` at
    /// which the wait began.
    fn awaits_invitation(&self, cx: &Context, since: Duration) -> bool {
        let has_stranger = cx.configuration.number <= 1
            && self.callers.keys().any(|member| !cx.configuration.members.contains(*member));
        (has_stranger || self.heard_of > cx.configuration.number)
            && !self.is_gone(cx, since + INVITATION_DELAYS * cx.settings.election_delay)
    }

    /// Records a reply from `member`. `newest` is the member's newest vote, and is set only if the member is
    /// primary. Only the first reply of each term is kept, so that this replica has a fixed decree to catch
    /// up to.
    pub(super) fn note_primary(&mut self, member: MemberId, newest: Option<Position>) {
        match (self.primary, newest) {
            (Some(first), Some(newest)) if newest.ballot <= first.ballot => {}
            (_, Some(newest)) => {
                self.primary = Some(newest);
                self.primary_at = self.waited;
            }
            (Some(first), None) if first.ballot.member == member => self.primary = None,
            (_, None) => {}
        }
    }

    /// Returns true if the primary has committed two new decrees since it replied to this replica. The second
    /// of these decrees is newer than every vote and Prepare from before this replica lost data. One decree
    /// is not enough, because an earlier primary may have proposed it.
    fn is_served(&self, cx: &Context) -> bool {
        self.primary
            .is_some_and(|first| cx.accepted.ballot() == first.ballot && cx.passed > first.decree.next())
    }

    /// Returns true if a primary has replied recently. Unless that primary lacks a majority, it will probably
    /// soon commit the two new decrees that `is_served` waits for.
    fn will_be_served(&self, cx: &Context) -> bool {
        self.primary.is_some() && !self.is_gone(cx, self.primary_at + 3 * cx.settings.heartbeat_interval)
    }

    /// Logs the decrees that, as far as this replica knows, may be lost because the operator has vouched.
    pub(super) fn report_given_up(&self, cx: &Context, window: &LogWindow) {
        let held = cx.accepted.decree();
        if self.is_short(cx) {
            tracing::warn!(
                "this replica gives up the decrees after {held} up to {}, which its directory has held",
                self.proved.chosen
            );
        }
        for member in cx.peers.keys() {
            match self.answers.get(member).map(|answer| answer.newest) {
                Some(newest) if window.is_ahead(cx, &newest) => tracing::warn!(
                    "this replica gives up the decrees after {held} up to {}: member {member} had them, and no longer answers",
                    newest.position.decree
                ),
                Some(_) => {}
                None => tracing::warn!(
                    "this replica gives up whatever member {member} has after decree {held}: it does not answer"
                ),
            }
        }
    }

    /// Returns when `listen` must be called next, or `None` once this replica has listened long enough for
    /// other replicas.
    pub(super) fn listens_at(&self) -> Option<Instant> {
        let left = LISTENING.checked_sub(self.listened).filter(|left| !left.is_zero())?;
        Some(self.listened_at? + left.min(LISTENING_STEP))
    }

    fn members_with(&self, property: impl Fn(&InquiryAnswer) -> bool) -> Vec<MemberId> {
        self.answers.iter().filter(|(_, answer)| property(answer)).map(|(member, _)| *member).collect()
    }

    /// Whether the files of this directory prove that the log once held more than it holds now.
    fn is_short(&self, cx: &Context) -> bool {
        cx.accepted.decree() < self.proved.chosen || cx.configuration.number < self.proved.configuration
    }

    /// Returns true if the local files show that this member was already active in this configuration, or
    /// that its log was once longer.
    pub(super) fn has_history(&self, cx: &Context) -> bool {
        self.is_short(cx) || self.proved.is_damaged || cx.configuration.number <= self.proved.configuration
    }

    /// Whether this replica has recovered the newest vote that its damaged log once held. If so, only a
    /// promise can still be missing.
    pub(super) fn holds_all(&self, cx: &Context) -> bool {
        !self.is_short(cx) && self.proved.newest.is_some_and(|newest| cx.newest().covers(newest))
    }

    /// Returns true if, as far as this replica knows, no member has accepted a vote since the initial state.
    /// That state is either the start of a new configuration or a state prepared by an operator. An idle
    /// member whose log ends at a checkpoint can look as if it were in the initial state, but it reports
    /// explicitly that it has accepted votes.
    fn sees_no_history(&self, cx: &Context, window: &LogWindow, is_at_start: bool) -> bool {
        let had_one = |answer: &InquiryAnswer| {
            answer.doubt.is_some_and(|doubt| doubt.has_history) || window.is_ahead(cx, &answer.newest)
        };
        let is_at_start = match self.founding {
            Founding::Open | Founding::ByAll => is_at_start,
            Founding::From(founder) => {
                is_at_start || self.answers.get(&founder).is_some_and(|answer| answer.newest == cx.newest())
            }
            Founding::Over | Founding::ListsDiffer => false,
        };
        // A sole voter that has been in use before may have served in this configuration too, and nobody else
        // would know.
        let may_have_served = cx.decides_alone() && self.proved.configuration > 0;
        is_at_start && !may_have_served && !self.has_history(cx) && !self.answers.values().any(had_one)
    }

    /// Returns true if enough founders have replied to start the set. They must form a majority of the voters
    /// and a majority of all members. If a founder has promised a ballot, that ballot's candidate must have
    /// replied with a complete log. If this replica is the only voting member, it needs replies from all
    /// members. It commits entries alone, so any other member may hold the only surviving copy of an entry.
    fn founders_suffice(&self, cx: &Context) -> bool {
        // A promise implies that there was a candidate. Unless that candidate's log is complete, the
        // candidate may have become primary and then lost its log entries.
        let is_sound =
            |owner: MemberId| self.answers.get(&owner).is_some_and(|answer| answer.doubt.is_none());
        let is_harmless = |promised: Ballot| promised.member.is_empty() || is_sound(promised.member);
        cx.configuration.number <= 1
            && !cx.settings.waits_for_all_founders
            && self.founding != Founding::ByAll
            && cx.accepted.ballot() == Ballot::EMPTY
            && cx.voters().filter(|member| self.answers.contains_key(member)).count() >= cx.others_needed()
            && cx.peers.keys().filter(|member| self.answers.contains_key(member)).count()
                >= if cx.decides_alone() { cx.peers.len() } else { cx.peers.len().div_ceil(2) }
            && self.answers.values().all(|answer| is_harmless(answer.promised))
    }

    /// Returns true if a non-member has recently sent a message. Always false after the first configuration,
    /// because messages from former members are normal then.
    fn is_called_by_stranger(&self, cx: &Context, silence: Duration) -> bool {
        let is_recent = |at: Instant| cx.now.since(at) < 2 * silence;
        let is_stranger = |member: MemberId| !cx.configuration.members.contains(member);
        cx.configuration.number <= 1
            && self.callers.iter().any(|(member, at)| is_recent(*at) && is_stranger(*member))
    }
}

impl Admission {
    /// Returns why this replica may not vote yet, or `None` if it has lost no data.
    pub(in crate::engine) fn wait(
        &self,
        cx: &Context,
        window: &LogWindow,
        circumstances: Circumstances,
    ) -> Option<Wait> {
        match &self.loss {
            Some(_) => Some(self.judge_loss(cx, window, circumstances).err().unwrap_or(Wait::Learning)),
            None => self.relearn.map(|missing| Wait::History { decree: missing.decree }),
        }
    }

    /// Decides whether this replica may vote again after a possible data loss. Returns the reason why voting
    /// is safe, or else the reason why the replica must wait.
    pub(super) fn judge_loss(
        &self,
        cx: &Context,
        window: &LogWindow,
        circumstances: Circumstances,
    ) -> Result<RareBranch, Wait> {
        // An inactive replica may have no list of its peers, so that nobody would seem to be silent.
        let Some(loss) = self.loss.as_ref() else {
            return Err(Wait::Membership);
        };
        if !cx.is_member() || cx.role == Role::Inactive {
            return Err(Wait::Membership);
        }
        if loss.known_from.is_some_and(|first| first <= cx.configuration.number) {
            return Ok(RareBranch::AdmittedAsKnown);
        }
        if loss.is_served(cx) && !loss.is_short(cx) {
            return Ok(RareBranch::AdmittedAsServed);
        }
        let judged = loss.judge_answers(cx, window, circumstances);
        judged
            .map_err(|wait| if loss.will_be_served(cx) && !loss.is_short(cx) { Wait::Learning } else { wait })
    }
}

impl Loss {
    /// Decides whether this replica's log is complete, based only on the members' replies. This works without
    /// a primary.
    fn judge_answers(
        &self,
        cx: &Context,
        window: &LogWindow,
        circumstances: Circumstances,
    ) -> Result<RareBranch, Wait> {
        let is_silent = |member: &MemberId| !self.answers.contains_key(member);
        let silent: Vec<MemberId> = cx.voters().filter(is_silent).collect();
        let has_all = silent.is_empty() && !self.answers.is_empty();
        // Step 1: Catch up with every member that is ahead. A vanished member is left out if it has no vote,
        // or if an operator has vouched.
        let counts = |(member, answer): &(&MemberId, &InquiryAnswer)| {
            (self.vouched.is_none() && cx.is_voter(**member)) || !self.is_gone(cx, answer.heard_at)
        };
        if self.answers.iter().filter(counts).any(|(_, answer)| window.is_ahead(cx, &answer.newest)) {
            return Err(if has_all || self.vouched.is_some() {
                Wait::Learning
            } else {
                Wait::Answers { silent }
            });
        }
        let has_listened = self.listened >= LISTENING;
        // Step 2: An operator's vouch is enough, once the others have had the time to answer or to invite.
        if let Some(vouched) = self.vouched {
            let is_fresh =
                |member| self.answers.get(member).is_some_and(|answer| answer.number > vouched.asked);
            let has_asked = cx.peers.keys().all(is_fresh) || self.is_gone(cx, vouched.waited);
            let is_behind = self
                .later_heard_at
                .map_or_else(|| self.awaits_invitation(cx, vouched.waited), |at| !self.is_gone(cx, at));
            let is_done = has_asked && has_listened && !is_behind && !circumstances.is_learning;
            return is_done.then_some(RareBranch::Vouched).ok_or(Wait::Learning);
        }
        // Step 3: The answers are enough if all voters have answered, and those that may have lost data are
        // no majority. The log must also be as long as it once was.
        if self.is_short(cx) {
            return Err(Wait::History { decree: self.proved.chosen });
        }
        if cx.accepted.reconfiguration().is_some() {
            // The change may be chosen, and the answers say nothing about the next configuration.
            return Err(Wait::Change);
        }
        let mut lost = self.members_with(|answer| answer.doubt.is_some());
        lost.retain(|member| cx.is_voter(*member));
        let is_whole = self.holds_all(cx);
        if silent.is_empty() && lost.len() + usize::from(cx.votes && !is_whole) < cx.quorum() {
            return Ok(if is_whole { RareBranch::RelearnedAll } else { RareBranch::Returned });
        }
        // Step 4: Otherwise the set or the configuration must be new: nobody has a history.
        if self.founding == Founding::ListsDiffer {
            return Err(Wait::OtherMembers);
        }
        if !self.sees_no_history(cx, window, circumstances.is_at_start) {
            return Err(if silent.is_empty() {
                Wait::SoundMembers { lost }
            } else {
                Wait::Answers { silent }
            });
        }
        if self.heard_of > cx.configuration.number || self.is_called_by_stranger(cx, circumstances.silence) {
            return Err(Wait::OtherSet);
        }
        // A non-voting member may be the only one that still has the set's history, so include non-voting
        // members among those whose reply is missing.
        let silent: Vec<MemberId> = cx.peers.keys().copied().filter(is_silent).collect();
        match (silent.is_empty(), has_listened) {
            (true, true) => Ok(RareBranch::BeganWithAll),
            (false, true) if !circumstances.has_cached_votes && self.founders_suffice(cx) => {
                Ok(RareBranch::BeganWithMajority)
            }
            (false, true) if cx.configuration.number > 1 => Err(Wait::Answers { silent }),
            (false, true) => Err(Wait::Founders { silent }),
            (_, false) => Err(Wait::Learning),
        }
    }
}
