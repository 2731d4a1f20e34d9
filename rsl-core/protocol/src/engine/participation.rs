//! Who takes part at present: whether this replica does, and whether a majority of proposed members would.

use std::fmt;
use std::time::Duration;

use super::core::{Engine, Role};
use super::returning::Wait;
use crate::types::{Instant, MemberId, MemberSet, Node};
use crate::wire::{Announcement, StatusResponse};

/// Why a replica does not take part in its set.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Unready {
    /// It is no member.
    Inactive,
    /// Its directory may lack something.
    Waits(Wait),
    /// Too few members answer it.
    NoMajority {
        /// The voting members that do not.
        silent: Vec<MemberId>,
    },
    /// It fetches votes or a checkpoint.
    CatchesUp,
    /// It stands for election, or finds out whether it should.
    Election,
    /// It is a secondary, and has acknowledged no vote lately.
    NoVotes,
    /// It is primary, and no vote was chosen lately.
    NothingChosen,
    /// It copies the application's state.
    LacksState,
}

impl fmt::Display for Unready {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Unready::Inactive => Wait::Membership.fmt(f),
            Unready::Waits(wait) => wait.fmt(f),
            Unready::NoMajority { silent } => {
                let silent: Vec<String> = silent.iter().map(ToString::to_string).collect();
                write!(f, "it reaches no majority: check that {} run and can be reached", silent.join(", "))
            }
            Unready::CatchesUp => Wait::Learning.fmt(f),
            Unready::LacksState => f.write_str("it copies the application's state from another member"),
            Unready::Election => f.write_str("it tries to become primary"),
            Unready::NoVotes => f.write_str(
                "it has acknowledged no vote lately: the set has no primary, the primary cannot reach its packet port, or its disk hangs",
            ),
            Unready::NothingChosen => f.write_str("it is primary, but no majority has accepted a vote lately"),
        }
    }
}

/// What a member of a proposed set has answered to [`Engine::question_for_newcomers`]. `None`: nothing.
pub type Probe = (MemberId, Option<(StatusResponse, Option<Announcement>)>);

/// Why a proposed member would not vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Absence {
    /// Nobody answers at its learn port.
    Silent,
    /// This member answers there.
    OtherMember(MemberId),
    /// It takes packets on this port, and the proposal names another.
    OtherPort(u16),
    /// It works in another set.
    OtherSet,
    /// It is a member, and has acknowledged no vote lately.
    NotFollowing,
    /// It is new, and the primary has no checkpoint to start it from.
    NoCheckpoint,
}

impl fmt::Display for Absence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Absence::Silent => {
                f.write_str("does not answer at its learn port: start it, or correct its address")
            }
            Absence::OtherMember(other) => write!(f, "has the address of member {other}"),
            Absence::OtherPort(port) => write!(f, "takes packets on port {port}: correct its address"),
            Absence::OtherSet => f.write_str("works in another set"),
            Absence::NotFollowing => f.write_str("has acknowledged no vote lately"),
            Absence::NoCheckpoint => f.write_str("needs a checkpoint to start from: take one first"),
        }
    }
}

impl Engine {
    /// How old the last acknowledgement of a member may be that takes part.
    pub(super) fn lately(&self) -> Duration {
        self.election.delay.max(2 * self.settings.heartbeat_interval)
    }

    /// Whether this primary has heard an acknowledgement of this member lately.
    pub(super) fn follows(&self, member: MemberId) -> bool {
        let vote = self.peers.get(&member).and_then(|peer| peer.vote);
        vote.is_some_and(|vote| self.now.since(vote.at) < self.lately())
    }

    /// Why this replica does not take part at the time `now`. `None` if it does.
    #[must_use]
    pub fn unready(&self, now: Instant) -> Option<Unready> {
        if let Some(wait) = self.waits_for() {
            return Some(Unready::Waits(wait));
        }
        let is_recent = |at: Option<Instant>| at.is_some_and(|at| now.since(at) < self.lately());
        match self.role {
            Role::Inactive => Some(Unready::Inactive),
            _ if self.lacks_state => Some(Unready::LacksState),
            Role::Preparing => Some(Unready::Election),
            Role::Initializing if self.learner.is_busy() => Some(Unready::CatchesUp),
            Role::Initializing => {
                let silent: Vec<MemberId> =
                    self.voters().filter(|id| !self.learner.has_answer(*id)).collect();
                let has_majority = self.voters().count() - silent.len() >= self.others_needed();
                Some(if has_majority { Unready::Election } else { Unready::NoMajority { silent } })
            }
            Role::Primary => (!is_recent(self.proposer.chosen_at.max(self.pulses.rested_at))
                && !self.rests_alone())
            .then_some(Unready::NothingChosen),
            Role::Secondary => {
                let is_written = self.log.first_pending().is_none_or(|(_, since)| is_recent(Some(since)));
                (!is_recent(self.acceptor.acknowledged_at) || !is_written).then_some(Unready::NoVotes)
            }
        }
    }

    /// The proposed members that would not take part, as this primary sees it. A member without a probe was not asked.
    #[must_use]
    pub fn absent_from(&self, members: &MemberSet, probes: &[Probe]) -> Vec<(MemberId, Absence)> {
        let absence = |node: &Node| {
            let probe = probes.iter().find(|(member, _)| *member == node.id).map(|(_, probe)| probe);
            Some((node.id, self.absence(node, probe)?))
        };
        members.nodes.iter().filter_map(absence).collect()
    }

    fn absence(
        &self,
        node: &Node,
        probe: Option<&Option<(StatusResponse, Option<Announcement>)>>,
    ) -> Option<Absence> {
        let follows = node.id == self.settings.member || self.follows(node.id);
        let (answer, announcement) = match probe {
            Some(Some(answered)) => answered,
            Some(None) => return Some(Absence::Silent),
            None => return (!follows).then_some(Absence::NotFollowing),
        };
        if answer.header.member != node.id {
            return Some(Absence::OtherMember(answer.header.member));
        }
        let known = self.configuration.members.get(node.id);
        // The application may resolve an entry that is in use to another port.
        let is_in_use = known.is_some_and(|known| known.rsl_port == node.rsl_port);
        if let Some(port) =
            announcement.map(|own| own.rsl_port).filter(|port| *port != node.rsl_port && !is_in_use)
        {
            return Some(Absence::OtherPort(port));
        }
        let works = [Role::Primary, Role::Secondary].map(|role| role as u32).contains(&answer.state);
        if known.is_some() {
            // Its acknowledgement of the first vote of this primary may be on its way.
            // But a member has the votes before it has a state on disk.
            let is_level = self.newest_in(&answer.header).position == self.accepted.position();
            let has_vote = works && is_level && !self.checkpoints.are_local;
            return (!follows && !has_vote).then_some(Absence::NotFollowing);
        }
        if works && answer.header.configuration >= self.configuration.number {
            return Some(Absence::OtherSet);
        }
        let has_no_state = answer.header.configuration == 0;
        (has_no_state && !self.checkpoints.exists()).then_some(Absence::NoCheckpoint)
    }
}
