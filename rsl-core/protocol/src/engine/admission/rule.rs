//! The evidence that lets a directory vote although it may have lost something [HARD-395].
//!
//! | evidence | why nothing is missing |
//! |---|---|
//! | the primary knew this run before it proposed the configuration | nobody has voted there before the loss |
//! | all other voting members have answered, and every majority has a sound one | what was chosen, or still can be, is in an answer |
//! | it is non-voting, and a sound majority has answered | no later configuration, where it may have voted, has begun |
//! | nobody has a history | the set or the configuration is new |
//! | an operator vouches | |

use std::time::Duration;

use super::wait::Wait;
use super::{Admission, Answer, Loss};
use crate::engine::context::Context;
use crate::engine::window::LogWindow;
use crate::types::{Ballot, Instant, MemberId, RareBranch};

/// How long a replica listens before it acts on the silence of others. The members of a set call an absent one more often.
const LISTENING: Duration = Duration::from_millis(500);
/// The most that one turn counts for. A process that was frozen has not listened meanwhile.
const LISTENING_STEP: Duration = Duration::from_millis(125);

/// What the rule needs to know from the other parts of the engine.
#[derive(Clone, Copy, Debug)]
pub(in crate::engine) struct Circumstances {
    /// The log holds no vote after the state that the directory begins with.
    pub(in crate::engine) is_at_start: bool,
    /// Votes have arrived, so somebody leads.
    pub(in crate::engine) has_cached_votes: bool,
    /// How long a live primary may be silent.
    pub(in crate::engine) silence: Duration,
}

impl Loss {
    pub(super) fn listen(&mut self, now: Instant) {
        let last = self.listened_at.replace(now).unwrap_or(now);
        self.listened += now.since(last).min(LISTENING_STEP);
    }

    /// When the next turn is due for that.
    pub(super) fn listens_at(&self) -> Option<Instant> {
        let left = LISTENING.checked_sub(self.listened).filter(|left| !left.is_zero())?;
        Some(self.listened_at? + left.min(LISTENING_STEP))
    }

    fn members_with(&self, property: impl Fn(&Answer) -> bool) -> Vec<MemberId> {
        self.answers.iter().filter(|(_, answer)| property(answer)).map(|(member, _)| *member).collect()
    }

    /// The files of this directory prove more than it holds.
    fn is_short(&self, cx: &Context) -> bool {
        cx.accepted.decree() < self.proved.chosen || cx.configuration.number < self.proved.configuration
    }

    /// The files of this directory prove that it has been in use in this configuration, or beyond what it holds.
    pub(super) fn has_history(&self, cx: &Context) -> bool {
        self.is_short(cx) || self.proved.is_damaged || cx.configuration.number <= self.proved.configuration
    }

    /// The directory holds the newest vote of its damaged log again. It may only lack a promise.
    pub(super) fn holds_all(&self, cx: &Context) -> bool {
        !self.is_short(cx) && self.proved.newest.is_some_and(|newest| cx.newest().covers(newest))
    }

    /// Nothing is known of a vote after the state that this directory begins with: that of a new configuration, or of a
    /// checkpoint which an operator has given to all members.
    fn sees_no_history(&self, cx: &Context, window: &LogWindow, is_at_start: bool) -> bool {
        let had_one = |answer: &Answer| {
            answer.doubt.is_some_and(|doubt| doubt.has_history) || window.is_ahead(cx, &answer.newest)
        };
        is_at_start && !self.has_history(cx) && !self.answers.values().any(had_one)
    }

    /// A majority of the founders has answered, of the voting ones and of all, and none of them knows of an election with one of
    /// the others. A sole voter needs nobody to make a history, so any silent member may be its only witness.
    fn founders_suffice(&self, cx: &Context) -> bool {
        // The owner of a ballot has stood for election. Unless it is sound, it may have won and forgotten that.
        let is_sound =
            |owner: MemberId| self.answers.get(&owner).is_some_and(|answer| answer.doubt.is_none());
        let is_harmless = |promised: Ballot| promised.member.is_empty() || is_sound(promised.member);
        cx.configuration.number <= 1
            && cx.accepted.ballot() == Ballot::EMPTY
            && cx.voters().filter(|member| self.answers.contains_key(member)).count() >= cx.others_needed()
            && cx.peers.keys().filter(|member| self.answers.contains_key(member)).count()
                >= if cx.decides_alone() { cx.peers.len() } else { cx.peers.len().div_ceil(2) }
            && self.answers.values().all(|answer| is_harmless(answer.promised))
    }

    /// Whether a replica that is no founder has called lately. In a later configuration, those who have left call too.
    fn is_called_by_stranger(&self, cx: &Context, silence: Duration) -> bool {
        let is_recent = |at: Instant| cx.now.since(at) < 2 * silence;
        let is_stranger = |member: MemberId| !cx.configuration.members.contains(member);
        cx.configuration.number <= 1
            && self.callers.iter().any(|(member, at)| is_recent(*at) && is_stranger(*member))
    }
}

impl Admission {
    /// Why this replica does not vote.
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

    /// The evidence that nothing is missing, or what this replica waits for.
    pub(super) fn judge_loss(
        &self,
        cx: &Context,
        window: &LogWindow,
        circumstances: Circumstances,
    ) -> Result<RareBranch, Wait> {
        let Some(loss) = self.loss.as_ref().filter(|_| cx.is_member()) else {
            return Err(Wait::Membership);
        };
        if loss.known_from.is_some_and(|first| first <= cx.configuration.number) {
            return Ok(RareBranch::AdmittedAsKnown);
        }
        let is_silent = |member: &MemberId| !loss.answers.contains_key(member);
        let silent: Vec<MemberId> = cx.voters().filter(is_silent).collect();
        let has_all = silent.is_empty() && !loss.answers.is_empty();
        // With an operator's word, nobody waits for what only a silent member holds. Nobody does for a non-voting member.
        let counts = |(member, answer): &(&MemberId, &Answer)| {
            (!loss.is_vouched && cx.is_voter(**member)) || cx.now.since(answer.heard_at) < cx.election_delay
        };
        if loss.answers.iter().filter(counts).any(|(_, answer)| window.is_ahead(cx, &answer.newest)) {
            return Err(if has_all || loss.is_vouched { Wait::Learning } else { Wait::Answers { silent } });
        }
        let has_listened = loss.listened >= LISTENING;
        if loss.is_vouched {
            return (has_all || has_listened).then_some(RareBranch::Vouched).ok_or(Wait::Learning);
        }
        if loss.is_short(cx) {
            return Err(Wait::History { decree: loss.proved.chosen });
        }
        if cx.accepted.reconfiguration().is_some() {
            // The change may be chosen, and the answers say nothing about the next configuration.
            return Err(Wait::Change);
        }
        let mut lost = loss.members_with(|answer| answer.doubt.is_some());
        lost.retain(|member| cx.is_voter(*member));
        if !cx.votes && cx.voting_peers - silent.len() - lost.len() >= cx.quorum() {
            return Ok(RareBranch::FollowsWithoutVote);
        }
        let is_whole = loss.holds_all(cx);
        if cx.votes && silent.is_empty() && lost.len() + usize::from(!is_whole) < cx.quorum() {
            return Ok(if is_whole { RareBranch::RelearnedAll } else { RareBranch::Returned });
        }
        if !loss.sees_no_history(cx, window, circumstances.is_at_start) {
            return Err(if silent.is_empty() {
                Wait::SoundMembers { lost }
            } else {
                Wait::Answers { silent }
            });
        }
        if loss.heard_of > cx.configuration.number || loss.is_called_by_stranger(cx, circumstances.silence) {
            return Err(Wait::OtherSet);
        }
        // A non-voting member may be the last witness of a history.
        let silent: Vec<MemberId> = cx.peers.keys().copied().filter(is_silent).collect();
        match (silent.is_empty(), has_listened) {
            (true, true) => Ok(RareBranch::BeganWithAll),
            (false, true) if !circumstances.has_cached_votes && loss.founders_suffice(cx) => {
                Ok(RareBranch::BeganWithMajority)
            }
            (false, true) if cx.configuration.number > 1 => Err(Wait::Answers { silent }),
            (false, true) => Err(Wait::Founders { silent }),
            (_, false) => Err(Wait::Learning),
        }
    }
}
