//! Decides whether a replica may vote although its data directory may have lost promises or votes [HARD-395].
//!
//! The replica asks the other members for their newest vote and their promise, and collects their answers in
//! a `Loss`. It may vote once it has one of the following kinds of evidence. The functions here return the
//! evidence as a `RareBranch`, and otherwise a `Wait` that says what is missing.
//!
//! | `RareBranch` | evidence | why nothing is missing |
//! |---|---|---|
//! | `AdmittedAsKnown` | a primary knew this process before the configuration began | nobody voted in that configuration before the loss |
//! | `AdmittedAsServed` | a primary has answered, and has then got two more decrees chosen | a majority without this member rejects all pre-loss proposals |
//! | `Returned`, `RelearnedAll` | all other voting members have answered, and every majority has a member with a complete log | the answers cover all that was or can be chosen |
//! | `BeganWithAll`, `BeganWithMajority` | nobody has a *history*, which is a vote accepted since the initial state | the set or the configuration is new, and this replica is one of its *founders* |
//! | `Vouched` | an operator *vouches* for the directory | nothing proves it |
//!
//! A *stranger* is a replica outside this replica's member list. A member of a later configuration *invites*
//! this replica with a Join message.

use std::time::Duration;

use super::wait::Wait;
use super::{Admission, FoundingSigns, InquiryAnswer, Loss, Vouched};
use crate::engine::context::{Context, Role};
use crate::engine::window::LogWindow;
use crate::types::{Ballot, Instant, MemberId, Position, RareBranch};

/// How long a replica listens for other replicas before it concludes that none is trying to reach it. The
/// members of a running set try to contact an absent member more often than this.
const LISTENING_TIME: Duration = Duration::from_millis(500);
/// The maximum that one call of `advance_clocks` adds to the time spent listening for other replicas. A
/// longer gap between calls does not count in full, because the process may have been suspended.
const MAX_LISTENING_STEP: Duration = Duration::from_millis(125);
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
    pub(in crate::engine) is_at_initial_state: bool,
    /// True if votes are waiting in the cache, which shows that there is a primary.
    pub(in crate::engine) has_cached_votes: bool,
    /// True while this replica is fetching from another member.
    pub(in crate::engine) is_fetching: bool,
    /// The longest time that a healthy primary may go without sending a message.
    pub(in crate::engine) election_timeout: Duration,
}

impl Loss {
    /// Adds the time since the last call to `listened` and `waited`.
    pub(super) fn advance_clocks(&mut self, cx: &Context, is_fetching: bool) {
        let step = cx.now.since(self.clocks_updated.unwrap_or(cx.now));
        self.clocks_updated = Some(cx.now);
        self.listened += step.min(MAX_LISTENING_STEP);
        if !is_fetching {
            self.waited += step.min(cx.settings.initialize_retry_interval);
        }
    }

    /// Whether a wait for another member has lasted so long that this replica gives up. The wait begins at
    /// `start`, which is a reading of the clock `waited` and may lie in the future.
    fn has_timed_out(&self, cx: &Context, start: Duration) -> bool {
        let timeout = cx.settings.receive_timeout.max(3 * cx.settings.initialize_retry_interval);
        self.waited.saturating_sub(start) >= timeout
    }

    /// Whether a member of a later configuration may be running, and has not had the time to invite this
    /// replica. This replica cannot ask a member that its list lacks. `since` is the value of `waited` at
    /// which the wait began.
    fn awaits_invitation(&self, cx: &Context, since: Duration) -> bool {
        let has_stranger = self.senders.keys().any(|member| suggests_existing_set(cx, *member));
        let later_member_may_run = has_stranger || self.highest_configuration > cx.configuration.number;
        let invitation_due_at = since + INVITATION_DELAYS * cx.settings.election_delay;
        later_member_may_run && !self.has_timed_out(cx, invitation_due_at)
    }

    /// Records a reply from a primary whose newest vote is at `newest`. Only the first reply of each term is
    /// kept, so that this replica has a fixed decree to catch up to.
    pub(super) fn note_primary(&mut self, newest: Position) {
        if self.primary_vote.is_none_or(|first| newest.ballot > first.ballot) {
            self.primary_vote = Some(newest);
            self.primary_answered_at = self.waited;
        }
    }

    /// Records a reply which shows that `member` is not primary.
    pub(super) fn note_not_primary(&mut self, member: MemberId) {
        if self.primary_vote.is_some_and(|first| first.ballot.member == member) {
            self.primary_vote = None;
        }
    }

    /// Returns true if the primary has committed two new decrees since it replied to this replica. The second
    /// of these decrees is newer than every vote and Prepare from before this replica lost data. One decree
    /// is not enough, because an earlier primary may have proposed it.
    fn primary_has_committed_twice(&self, cx: &Context) -> bool {
        self.primary_vote
            .is_some_and(|first| cx.accepted.ballot() == first.ballot && cx.passed > first.decree.next())
    }

    /// Returns true if a primary has replied recently. Unless that primary lacks a majority, it will probably
    /// soon commit the two new decrees that `primary_has_committed_twice` waits for.
    fn primary_may_commit_soon(&self, cx: &Context) -> bool {
        // Even an idle primary proposes an empty vote in each heartbeat interval.
        self.primary_vote.is_some()
            && !self.has_timed_out(cx, self.primary_answered_at + 3 * cx.settings.heartbeat_interval)
    }

    /// Logs the decrees that, as far as this replica knows, may be lost because the operator has vouched.
    pub(super) fn log_given_up_decrees(&self, cx: &Context, window: &LogWindow) {
        let held = cx.accepted.decree();
        if self.log_is_short(cx) {
            tracing::warn!(
                "this replica gives up the decrees after {held} up to {}, which its directory has held",
                self.recorded.chosen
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

    /// Returns when `advance_clocks` must be called next, or `None` once this replica has listened long
    /// enough for other replicas.
    pub(super) fn next_clock_update_at(&self) -> Option<Instant> {
        let remaining = LISTENING_TIME.saturating_sub(self.listened);
        if remaining.is_zero() {
            return None;
        }
        Some(self.clocks_updated? + remaining.min(MAX_LISTENING_STEP))
    }

    /// The other voters that have answered that they may have lost data.
    fn voters_in_doubt(&self, cx: &Context) -> Vec<MemberId> {
        let is_in_doubt =
            |member: &MemberId| self.answers.get(member).is_some_and(|answer| answer.doubt.is_some());
        cx.voters().filter(is_in_doubt).collect()
    }

    /// Those of `members` that have not answered.
    fn unanswered_among(&self, members: impl Iterator<Item = MemberId>) -> Vec<MemberId> {
        members.filter(|member| !self.answers.contains_key(member)).collect()
    }

    /// Whether the files of this directory prove that the log once held more than it holds now.
    fn log_is_short(&self, cx: &Context) -> bool {
        cx.accepted.decree() < self.recorded.chosen || cx.configuration.number < self.recorded.configuration
    }

    /// Returns true if the local files show that this member was already active in this configuration, or
    /// that its log was once longer. A damaged progress file may have shown either.
    pub(super) fn has_history(&self, cx: &Context) -> bool {
        self.log_is_short(cx)
            || self.recorded.is_damaged
            || cx.configuration.number <= self.recorded.configuration
    }

    /// Whether this replica has recovered the newest vote that its damaged log once held. If so, only a
    /// promise can still be missing.
    pub(super) fn has_recovered_all_votes(&self, cx: &Context) -> bool {
        !self.log_is_short(cx) && self.recorded.newest.is_some_and(|newest| cx.newest().covers(newest))
    }

    /// Returns true if, as far as this replica knows, no member has accepted a vote since the initial state.
    /// That state is either the start of a new configuration or a state prepared by an operator. An idle
    /// member whose log ends at a checkpoint can look as if it were in the initial state, but it reports
    /// explicitly that it has accepted votes.
    fn sees_no_history(&self, cx: &Context, window: &LogWindow, is_at_initial_state: bool) -> bool {
        let shows_history = |answer: &InquiryAnswer| {
            answer.doubt.is_some_and(|doubt| doubt.has_history) || window.is_ahead(cx, &answer.newest)
        };
        let is_at_founding_state = match self.founding {
            Founding::Open | Founding::ByAll => is_at_initial_state,
            // A replica that has fetched all that the founder holds is at the founder's initial state.
            Founding::From(founder) => {
                is_at_initial_state
                    || self.answers.get(&founder).is_some_and(|answer| answer.newest == cx.newest())
            }
            Founding::Over | Founding::ListsDiffer => false,
        };
        // A sole voter that has been in use before may have served in this configuration too, and nobody else
        // would know.
        let may_have_served = cx.decides_alone() && self.recorded.configuration > 0;
        let has_own_history = may_have_served || self.has_history(cx);
        is_at_founding_state && !has_own_history && !self.answers.values().any(shows_history)
    }

    /// Returns true if enough founders have replied to start the set without the others.
    fn founders_suffice(&self, cx: &Context) -> bool {
        let is_new_set = is_in_first_configuration(cx) && cx.accepted.ballot() == Ballot::EMPTY;
        let needs_all_founders = cx.settings.waits_for_all_founders || self.founding == Founding::ByAll;
        if !is_new_set || needs_all_founders {
            return false;
        }

        // The founders must form a majority of the voters and a majority of all members. A sole voter needs
        // all members. It commits entries alone, so any other member may hold the only surviving copy of an
        // entry.
        let answered_voters = cx.voters().filter(|member| self.answers.contains_key(member)).count();
        let answered_peers = cx.peers.keys().filter(|member| self.answers.contains_key(member)).count();
        let needed_peers = if cx.decides_alone() { cx.peers.len() } else { cx.peers.len().div_ceil(2) };
        if answered_voters < cx.others_needed() || answered_peers < needed_peers {
            return false;
        }

        // A promise implies that there was a candidate. Unless that candidate has replied with a complete
        // log, it may have become primary and then lost its log entries.
        self.answers.values().all(|answer| {
            let candidate = answer.promised.member;
            candidate.is_empty() || self.answers.get(&candidate).is_some_and(|reply| reply.doubt.is_none())
        })
    }

    /// Returns true if a recent message from a stranger suggests that the set exists already.
    fn is_called_by_stranger(&self, cx: &Context, election_timeout: Duration) -> bool {
        let is_recent = |sent_at: Instant| cx.now.since(sent_at) < 2 * election_timeout;
        self.senders.iter().any(|(member, sent_at)| is_recent(*sent_at) && suggests_existing_set(cx, *member))
    }
}

/// Whether this replica is in the first configuration of a set (number 1), or in none yet (number 0).
const fn is_in_first_configuration(cx: &Context) -> bool {
    cx.configuration.number <= 1
}

/// Whether a message from `sender` suggests a set that this replica does not know. After the first
/// configuration a stranger proves nothing, because messages from former members are normal then.
fn suggests_existing_set(cx: &Context, sender: MemberId) -> bool {
    is_in_first_configuration(cx) && !cx.configuration.members.contains(sender)
}

impl Admission {
    /// Returns why this replica may not vote yet, or `None` if it has lost no data.
    pub(in crate::engine) fn reason_to_wait(
        &self,
        cx: &Context,
        window: &LogWindow,
        circumstances: Circumstances,
    ) -> Option<Wait> {
        match &self.loss {
            Some(_) => match self.find_evidence(cx, window, circumstances) {
                // The evidence is there, and the replica only has to make its log durable.
                Ok(_) => Some(Wait::Learning),
                Err(wait) => Some(wait),
            },
            None => self.lost_vote.map(|missing| Wait::History { decree: missing.decree }),
        }
    }

    /// Decides whether this replica may vote again after a possible data loss. Returns the reason why voting
    /// is safe, or else the reason why the replica must wait.
    pub(super) fn find_evidence(
        &self,
        cx: &Context,
        window: &LogWindow,
        circumstances: Circumstances,
    ) -> Result<RareBranch, Wait> {
        let Some(loss) = self.loss.as_ref() else {
            return Err(Wait::Membership);
        };
        // An inactive replica may have no list of its peers, so that nobody would seem to be silent.
        if !cx.is_member() || cx.role == Role::Inactive {
            return Err(Wait::Membership);
        }
        if loss.known_from.is_some_and(|first| first <= cx.configuration.number) {
            return Ok(RareBranch::AdmittedAsKnown);
        }
        if loss.primary_has_committed_twice(cx) && !loss.log_is_short(cx) {
            return Ok(RareBranch::AdmittedAsServed);
        }
        match loss.judge_answers(cx, window, circumstances, &self.founding_signs) {
            // The operator need not act if a primary is about to end the wait.
            Err(_) if loss.primary_may_commit_soon(cx) && !loss.log_is_short(cx) => Err(Wait::Learning),
            verdict => verdict,
        }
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
        signs: &FoundingSigns,
    ) -> Result<RareBranch, Wait> {
        let silent = self.unanswered_among(cx.voters());

        // Step 1: Catch up with every member that is ahead.
        if self.trails_a_member(cx, window) {
            let all_have_answered = silent.is_empty() && !self.answers.is_empty();
            let needs_no_more_answers = all_have_answered || self.vouched.is_some();
            return Err(if needs_no_more_answers { Wait::Learning } else { Wait::Answers { silent } });
        }

        // Step 2: An operator's vouch is enough, once the others have had the time to answer or to invite.
        if let Some(vouched) = self.vouched {
            let is_done = self.others_had_time_since(cx, vouched) && !circumstances.is_fetching;
            return if is_done { Ok(RareBranch::Vouched) } else { Err(Wait::Learning) };
        }

        // Step 3: The answers are enough if all voters have answered, and those that may have lost data are
        // no majority. The log must also be as long as it once was.
        if self.log_is_short(cx) {
            return Err(Wait::History { decree: self.recorded.chosen });
        }
        if cx.accepted.reconfiguration().is_some() {
            // The change may be chosen, and the answers say nothing about the next configuration.
            return Err(Wait::Change);
        }
        let lost = self.voters_in_doubt(cx);
        let has_all_votes = self.has_recovered_all_votes(cx);
        let is_itself_in_doubt = cx.is_voting && !has_all_votes;
        let in_doubt = lost.len() + usize::from(is_itself_in_doubt);
        if silent.is_empty() && in_doubt < cx.quorum() {
            return Ok(if has_all_votes { RareBranch::RelearnedAll } else { RareBranch::Returned });
        }

        // Step 4: Otherwise the set or the configuration must be new: nobody has a history.
        if self.founding == Founding::ListsDiffer {
            return Err(Wait::OtherMembers);
        }
        if !self.sees_no_history(cx, window, circumstances.is_at_initial_state) {
            return Err(if silent.is_empty() {
                Wait::SoundMembers { lost }
            } else {
                Wait::Answers { silent }
            });
        }
        self.judge_founding(cx, circumstances, signs)
    }

    /// Whether a member has answered with a log that is ahead. A member that has since timed out does not
    /// count if it is non-voting, or if an operator has vouched.
    fn trails_a_member(&self, cx: &Context, window: &LogWindow) -> bool {
        self.answers.iter().any(|(member, answer)| {
            let is_dispensable = self.vouched.is_some() || !cx.is_voter(*member);
            let is_given_up = is_dispensable && self.has_timed_out(cx, answer.heard_at);
            !is_given_up && window.is_ahead(cx, &answer.newest)
        })
    }

    /// Whether, since the operator has vouched, the other members have had the time to answer or to invite
    /// this replica.
    fn others_had_time_since(&self, cx: &Context, vouched: Vouched) -> bool {
        let has_answered_again =
            |member| self.answers.get(member).is_some_and(|answer| answer.number > vouched.last_inquiry);
        let has_asked_all = cx.peers.keys().all(has_answered_again) || self.has_timed_out(cx, vouched.waited);
        let may_be_invited = match self.later_configuration_heard_at {
            Some(heard_at) => !self.has_timed_out(cx, heard_at),
            None => self.awaits_invitation(cx, vouched.waited),
        };
        has_asked_all && self.has_listened() && !may_be_invited
    }

    /// Whether a running set has had the time to contact this replica.
    fn has_listened(&self) -> bool {
        self.listened >= LISTENING_TIME
    }

    /// Decides whether this replica may begin a new set or configuration, in which no known member has a
    /// history.
    fn judge_founding(
        &self,
        cx: &Context,
        circumstances: Circumstances,
        signs: &FoundingSigns,
    ) -> Result<RareBranch, Wait> {
        let knows_later_configuration = self.highest_configuration > cx.configuration.number;
        if knows_later_configuration || self.is_called_by_stranger(cx, circumstances.election_timeout) {
            return Err(Wait::OtherSet);
        }
        if !self.has_listened() {
            return Err(Wait::Learning);
        }
        signs.judge(cx)?;

        // A non-voting member may be the only one that still has the set's history, so include non-voting
        // members among those whose reply is missing.
        let silent = self.unanswered_among(cx.peers.keys().copied());
        if silent.is_empty() {
            Ok(RareBranch::BeganWithAll)
        } else if !circumstances.has_cached_votes && self.founders_suffice(cx) {
            Ok(RareBranch::BeganWithMajority)
        } else if is_in_first_configuration(cx) || matches!(self.founding, Founding::From(_)) {
            // A restored set is new too, whatever the number of its configuration.
            Err(Wait::Founders { silent })
        } else {
            Err(Wait::Answers { silent })
        }
    }
}
