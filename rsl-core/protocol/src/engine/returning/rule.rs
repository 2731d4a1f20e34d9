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

use super::{Answer, Loss, Wait};
use crate::engine::core::Engine;
use crate::types::{Ballot, Decree, Instant, MemberId, RareBranch};

/// How long a replica listens before it acts on the silence of others. The members of a set call an absent one more often.
const LISTENING: Duration = Duration::from_millis(500);
/// The most that one turn counts for. A process that was frozen has not listened meanwhile.
const LISTENING_STEP: Duration = Duration::from_millis(125);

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
}

impl Engine {
    /// Why this replica does not vote although it is a member. `None` if its directory is sound.
    #[must_use]
    pub fn waits_for(&self) -> Option<Wait> {
        match &self.returning.loss {
            Some(_) => Some(self.judge_loss().err().unwrap_or(Wait::Learning)),
            None => self.returning.relearn.map(|missing| Wait::History { decree: missing.decree }),
        }
    }

    /// The evidence that nothing is missing, or what this replica waits for.
    pub(super) fn judge_loss(&self) -> Result<RareBranch, Wait> {
        let Some(loss) = self.returning.loss.as_ref().filter(|_| self.is_member()) else {
            return Err(Wait::Membership);
        };
        if loss.known_from.is_some_and(|first| first <= self.configuration.number) {
            return Ok(RareBranch::AdmittedAsKnown);
        }
        let is_silent = |member: &MemberId| !loss.answers.contains_key(member);
        let silent: Vec<MemberId> = self.voters().filter(is_silent).collect();
        let has_all = silent.is_empty() && !loss.answers.is_empty();
        // With an operator's word, nobody waits for what only a silent member holds. Nobody does for a non-voting member.
        let counts = |(member, answer): &(&MemberId, &Answer)| {
            (!loss.is_vouched && self.is_voter(**member))
                || self.now.since(answer.heard_at) < self.election.delay
        };
        if loss.answers.iter().filter(counts).any(|(_, answer)| self.is_ahead(&answer.newest)) {
            return Err(if has_all || loss.is_vouched { Wait::Learning } else { Wait::Answers { silent } });
        }
        let has_listened = loss.listened >= LISTENING;
        if loss.is_vouched {
            return (has_all || has_listened).then_some(RareBranch::Vouched).ok_or(Wait::Learning);
        }
        if self.is_short(loss) {
            return Err(Wait::History { decree: loss.proved.chosen });
        }
        if self.accepted.reconfiguration().is_some() {
            // The change may be chosen, and the answers say nothing about the next configuration.
            return Err(Wait::Change);
        }
        let mut lost = loss.members_with(|answer| answer.doubt.is_some());
        lost.retain(|member| self.is_voter(*member));
        if !self.votes && self.voting_peers - silent.len() - lost.len() >= self.quorum() {
            return Ok(RareBranch::FollowsWithoutVote);
        }
        let is_whole = self.holds_all(loss);
        if self.votes && silent.is_empty() && lost.len() + usize::from(!is_whole) < self.quorum() {
            return Ok(if is_whole { RareBranch::RelearnedAll } else { RareBranch::Returned });
        }
        if !self.sees_no_history(loss) {
            return Err(if silent.is_empty() {
                Wait::SoundMembers { lost }
            } else {
                Wait::Answers { silent }
            });
        }
        if loss.heard_of > self.configuration.number || self.is_called_by_stranger(loss) {
            return Err(Wait::OtherSet);
        }
        // A non-voting member may be the last witness of a history.
        let silent: Vec<MemberId> = self.peers.keys().copied().filter(is_silent).collect();
        match (silent.is_empty(), has_listened) {
            (true, true) => Ok(RareBranch::BeganWithAll),
            (false, true) if self.founders_suffice(loss) => Ok(RareBranch::BeganWithMajority),
            (false, true) if self.configuration.number > 1 => Err(Wait::Answers { silent }),
            (false, true) => Err(Wait::Founders { silent }),
            (_, false) => Err(Wait::Learning),
        }
    }

    /// The files of this directory prove more than it holds.
    fn is_short(&self, loss: &Loss) -> bool {
        self.accepted.decree() < loss.proved.chosen || self.configuration.number < loss.proved.configuration
    }

    /// The files of this directory prove that it has been in use in this configuration, or beyond what it holds.
    pub(super) fn has_history(&self, loss: &Loss) -> bool {
        self.is_short(loss)
            || loss.proved.is_damaged
            || self.configuration.number <= loss.proved.configuration
    }

    /// The directory holds the newest vote of its damaged log again. It may only lack a promise.
    pub(super) fn holds_all(&self, loss: &Loss) -> bool {
        !self.is_short(loss) && loss.proved.newest.is_some_and(|newest| self.newest().covers(newest))
    }

    /// Nothing is known of a vote after the state that this directory begins with: that of a new configuration, or of a
    /// checkpoint which an operator has given to all members.
    fn sees_no_history(&self, loss: &Loss) -> bool {
        let is_at_start = if self.accepted.ballot() == Ballot::EMPTY {
            // The first vote of a configuration makes the one before it defunct.
            self.configuration.number <= 1 || self.invites_members()
        } else {
            let checkpoint = self.checkpoints.current().0;
            checkpoint > Decree::ZERO && self.accepted.decree().follows(checkpoint)
        };
        let had_one = |answer: &Answer| {
            answer.doubt.is_some_and(|doubt| doubt.has_history) || self.is_ahead(&answer.newest)
        };
        is_at_start && !self.has_history(loss) && !loss.answers.values().any(had_one)
    }

    /// A majority of the founders has answered, of the voting ones and of all, and none of them knows of an election with one of
    /// the others. A sole voter needs nobody to make a history, so any silent member may be its only witness.
    fn founders_suffice(&self, loss: &Loss) -> bool {
        // The owner of a ballot has stood for election. Unless it is sound, it may have won and forgotten that.
        let is_sound =
            |owner: MemberId| loss.answers.get(&owner).is_some_and(|answer| answer.doubt.is_none());
        let is_harmless = |promised: Ballot| promised.member.is_empty() || is_sound(promised.member);
        self.configuration.number <= 1
            && self.accepted.ballot() == Ballot::EMPTY
            && self.acceptor.cache.is_empty()
            && self.voters().filter(|member| loss.answers.contains_key(member)).count()
                >= self.others_needed()
            && self.peers.keys().filter(|member| loss.answers.contains_key(member)).count()
                >= if self.decides_alone() { self.peers.len() } else { self.peers.len().div_ceil(2) }
            && loss.answers.values().all(|answer| is_harmless(answer.promised))
    }

    /// Whether a replica that is no founder has called lately. In a later configuration, those who have left call too.
    fn is_called_by_stranger(&self, loss: &Loss) -> bool {
        let is_recent = |at: Instant| self.now.since(at) < 2 * self.silence();
        let is_stranger = |member: MemberId| !self.configuration.members.contains(member);
        self.configuration.number <= 1
            && loss.callers.iter().any(|(member, at)| is_recent(*at) && is_stranger(*member))
    }
}
