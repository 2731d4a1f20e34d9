//! The evidence that lets a directory vote although it may have lost something [HARD-395].
//!
//! | evidence | why nothing is missing |
//! |---|---|
//! | the primary knew this run before it proposed the configuration | nobody has voted there before the loss |
//! | all other members have answered, and every majority has a sound one | what was chosen, or still can be, is in an answer |
//! | nobody has a history | the set or the configuration is new |
//! | an operator vouches | |

use std::time::Duration;

use super::{Answer, Loss, Wait};
use crate::engine::core::Engine;
use crate::types::{Ballot, Decree, Instant, MemberId, RareBranch};

/// How long a replica listens before it acts on the silence of others. The members of a set call an absent one more often.
const LISTENING: Duration = Duration::from_millis(500);

impl Loss {
    pub(super) fn listens_until(&self) -> Instant {
        self.since + LISTENING
    }

    fn members_with(&self, property: impl Fn(&Answer) -> bool) -> Vec<MemberId> {
        self.answers.iter().filter(|(_, answer)| property(answer)).map(|(member, _)| *member).collect()
    }
}

impl Engine {
    /// Why this replica does not vote although it is a member. `None` if its directory is sound.
    #[must_use]
    pub fn waits_for(&self) -> Option<Wait> {
        match &self.loss {
            Some(_) => Some(self.judge_loss().err().unwrap_or(Wait::Learning)),
            None => self.relearn.map(|missing| Wait::History { decree: missing.decree }),
        }
    }

    /// The evidence that nothing is missing, or what this replica waits for.
    pub(super) fn judge_loss(&self) -> Result<RareBranch, Wait> {
        let Some(loss) = self.loss.as_ref().filter(|_| self.is_member()) else {
            return Err(Wait::Membership);
        };
        if loss.known_from.is_some_and(|first| first <= self.configuration.number) {
            return Ok(RareBranch::AdmittedAsKnown);
        }
        let members = self.configuration.members.nodes.iter().map(|node| node.id);
        let is_silent =
            |member: &MemberId| *member != self.settings.member && !loss.answers.contains_key(member);
        let silent: Vec<MemberId> = members.filter(is_silent).collect();
        let has_all = silent.is_empty() && !loss.answers.is_empty();
        if loss.answers.values().any(|answer| self.is_ahead(&answer.newest)) {
            return Err(if has_all || loss.is_vouched { Wait::Learning } else { Wait::Answers { silent } });
        }
        let has_listened = has_all || self.now >= loss.listens_until();
        if loss.is_vouched {
            return has_listened.then_some(RareBranch::Vouched).ok_or(Wait::Learning);
        }
        if self.is_short(loss) {
            return Err(Wait::History { decree: loss.proved.chosen });
        }
        if self.accepted.reconfiguration().is_some() {
            // The change may be chosen, and the answers say nothing about the next configuration.
            return Err(Wait::Change);
        }
        let lost = loss.members_with(|answer| answer.doubt.is_some());
        let is_whole = self.holds_all(loss);
        if silent.is_empty() && lost.len() + usize::from(!is_whole) < self.majority() {
            return Ok(if is_whole { RareBranch::RelearnedAll } else { RareBranch::Returned });
        }
        if !self.sees_no_history(loss) {
            return Err(if silent.is_empty() {
                Wait::SoundMembers { lost }
            } else {
                Wait::Answers { silent }
            });
        }
        if has_all {
            return Ok(RareBranch::BeganWithAll);
        }
        if let Some(caller) = self.caller_of_another_set(loss) {
            return Err(Wait::OtherSet { caller });
        }
        match (silent.is_empty(), has_listened) {
            (true, true) => Ok(RareBranch::BeganWithAll),
            (false, true) if self.founders_suffice(loss) => Ok(RareBranch::BeganWithMajority),
            (false, true) if self.configuration.number > 1 => Err(Wait::Answers { silent }),
            (false, true) => Err(Wait::Founders { silent }),
            (_, false) => Err(Wait::Learning),
        }
    }

    fn majority(&self) -> usize {
        self.configuration.members.nodes.len() / 2 + 1
    }

    /// The files of this directory prove more than it holds.
    fn is_short(&self, loss: &Loss) -> bool {
        self.accepted.decree() < loss.proved.chosen || self.configuration.number < loss.proved.configuration
    }

    /// The files of this directory prove that it has been in use in this configuration, or beyond what it holds.
    pub(super) fn has_history(&self, loss: &Loss) -> bool {
        self.is_short(loss) || self.configuration.number <= loss.proved.configuration
    }

    /// The directory holds the newest vote of its damaged log again. It may only lack a promise.
    pub(super) fn holds_all(&self, loss: &Loss) -> bool {
        !self.is_short(loss) && loss.proved.newest.is_some_and(|newest| self.newest().covers(newest))
    }

    /// Nothing is known of a vote after the state that this directory begins with: that of a new configuration, or of a
    /// checkpoint which an operator has given to all members. The caller has checked that no answer is ahead.
    fn sees_no_history(&self, loss: &Loss) -> bool {
        let is_at_start = if self.accepted.ballot() == Ballot::EMPTY {
            // The first vote of a configuration makes the one before it defunct.
            self.configuration.number <= 1 || self.invites_members()
        } else {
            let checkpoint = self.checkpoints.current().0;
            checkpoint > Decree::ZERO && self.accepted.decree().follows(checkpoint)
        };
        let had_one = |answer: &Answer| answer.doubt.is_some_and(|doubt| doubt.has_history);
        is_at_start && !self.has_history(loss) && !loss.answers.values().any(had_one)
    }

    /// A majority of the founders has answered, and none of them knows of an election with one of the others.
    fn founders_suffice(&self, loss: &Loss) -> bool {
        let is_present = |owner: MemberId| {
            owner.is_empty() || owner == self.settings.member || loss.answers.contains_key(&owner)
        };
        self.configuration.number <= 1
            && self.accepted.ballot() == Ballot::EMPTY
            && self.vote_cache.is_empty()
            && loss.answers.len() + 1 >= self.majority()
            && loss.answers.values().all(|answer| is_present(answer.promised.member))
    }

    /// A replica that has lately called this one from a later configuration, or without being a founder.
    fn caller_of_another_set(&self, loss: &Loss) -> Option<MemberId> {
        let own = &self.configuration;
        let is_other = |member: MemberId, number: u32| {
            // In a later configuration, those who have left call too.
            number > own.number || (own.number <= 1 && !own.members.contains(member))
        };
        let recent = loss.callers.iter().filter(|(_, (at, _))| self.now.since(*at) < 2 * self.election_delay);
        recent
            .map(|(member, (_, number))| (*member, *number))
            .find(|(member, number)| is_other(*member, *number))
            .map(|(member, _)| member)
    }
}
