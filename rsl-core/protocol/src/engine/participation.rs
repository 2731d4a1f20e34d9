//! Determines whether this replica participates in its set, and whether a majority of a proposed
//! configuration would participate.

use std::fmt;

use super::checkpointing::Checkpointing;
use super::context::{Context, Role};
use super::right_to_vote::Wait;
use crate::types::{MemberId, Node};
use crate::wire::{Announcement, StatusResponse};

/// Why a replica does not take part in its set.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Unready {
    /// The replica is not a member.
    Inactive,
    /// The replica is waiting for its right to vote, because its directory may have lost promises or votes.
    Waits(Wait),
    /// Too few members answer the replica.
    NoMajority {
        /// The voting members that do not answer.
        silent: Vec<MemberId>,
    },
    /// The replica is fetching votes or a checkpoint.
    CatchesUp,
    /// The replica is a candidate, or is finding out whether it should start an election.
    Election,
    /// The replica is a secondary, and has acknowledged no vote lately.
    NoVotes,
    /// The replica is the primary, and no vote was chosen lately.
    NothingChosen,
    /// The replica is copying the application's state.
    LacksState,
    /// A write to the replica's log hangs.
    LogHangs,
    /// The replica refuses the votes of the primary, because it has promised a higher ballot.
    HigherPromise,
    /// The application does not let the replica acknowledge votes.
    NoConsent,
}

impl Unready {
    /// Returns why a replica in `role` is not ready, or `None` for a primary or a secondary.
    #[must_use]
    pub const fn of_role(role: Role) -> Option<Unready> {
        match role {
            Role::Primary | Role::Secondary => None,
            Role::Preparing => Some(Unready::Election),
            Role::Initializing => Some(Unready::CatchesUp),
            Role::Inactive => Some(Unready::Inactive),
        }
    }
}

impl fmt::Display for Unready {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Unready::Inactive => Wait::Membership.fmt(f),
            Unready::Waits(wait) => wait.fmt(f),
            Unready::NoMajority { silent } => {
                let silent: Vec<String> = silent.iter().map(ToString::to_string).collect();
                write!(
                    f,
                    "it reaches no majority: check that {} run and can be reached (see docs/RECOVERY.md#no-primary)",
                    silent.join(", ")
                )
            }
            Unready::CatchesUp => Wait::Learning.fmt(f),
            Unready::LacksState => f.write_str(
                "it copies the application's state from another member (see docs/RECOVERY.md#a-member-falls-behind)",
            ),
            Unready::Election => f.write_str("it tries to become primary (see docs/RECOVERY.md#no-primary)"),
            Unready::NoVotes => f.write_str(
                "it has acknowledged no log entry lately: the set has no primary, or the primary cannot reach its packet port \
                 (see docs/RECOVERY.md#a-member-is-not-ready)",
            ),
            Unready::LogHangs => f.write_str("its disk hangs: a write to its log does not end (see docs/RECOVERY.md#a-disk-hangs)"),
            Unready::HigherPromise => f.write_str(
                "it refuses the log entries of the primary, because it has promised a higher ballot to another candidate; a primary of \
                 this release ends that by itself (see docs/RECOVERY.md#a-member-is-not-ready)",
            ),
            Unready::NoConsent => {
                f.write_str("its application declines the messages of the primary, or does not say whether it accepts them \
                 (see docs/RECOVERY.md#a-member-is-not-ready)")
            }
            Unready::NothingChosen => f.write_str(
                "it is primary, but no majority has accepted a log entry lately (see docs/RECOVERY.md#no-primary)",
            ),
        }
    }
}

/// A member of a proposed set, and its answer to
/// [`question_for_newcomers`](super::Engine::question_for_newcomers). `None` means that it has not answered.
pub type Probe = (MemberId, Option<(StatusResponse, Option<Announcement>)>);

/// Why a member of a proposed configuration would not be able to vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Absence {
    /// Nobody answers at the member's learn port.
    Silent,
    /// A different member, with the given id, answers at the proposed member's learn port.
    OtherMember(MemberId),
    /// The member uses the given packet port, but the proposed list of members names a different port.
    OtherPort(u16),
    /// The member belongs to another set.
    OtherSet,
    /// The member is in the set already, and has acknowledged no vote lately.
    NotFollowing,
    /// The member is new, and the primary has no checkpoint from which it could start.
    NoCheckpoint,
    /// The member is a voter with a new address, and the replica at that address uses a different data
    /// directory than the member did.
    OtherDirectory,
    /// The member has a new address, and another process still answers at the old address.
    Twice,
    /// The member is listed as a witness, but its process runs the service.
    NoWitness,
    /// The member is listed as a full one, but its process is a witness.
    Witness,
}

impl fmt::Display for Absence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Absence::Silent => {
                f.write_str("does not answer at its learn port: start it, or correct its address")
            }
            Absence::OtherMember(other) => write!(f, "has the address of member {other}"),
            Absence::OtherPort(port) => write!(f, "takes packets on port {port}: correct its address"),
            Absence::OtherSet => f.write_str("belongs to another set"),
            Absence::OtherDirectory => f.write_str(
                "does not have its directory at the new address: move the directory there, or give the new machine an id of its own",
            ),
            Absence::Twice => f.write_str(
                "still runs at its old address. A copy of its directory lacks what it has acknowledged since: stop both replicas, move \
                 the directory again, and start only the new one",
            ),
            Absence::NoWitness => f.write_str("is listed as a witness, but runs the service: start `rsl witness` there"),
            Absence::Witness => f.write_str("runs `rsl witness`, so its address must end in /#witness"),
            Absence::NotFollowing => f.write_str("has acknowledged no vote lately"),
            Absence::NoCheckpoint => f.write_str("needs a checkpoint to start from: take one first"),
        }
    }
}

/// Why `node` could not vote in a proposed configuration, or `None` if it could. `probe` is `None` if the
/// member was not asked.
pub(super) fn absence(
    cx: &Context,
    checkpoints: &Checkpointing,
    node: &Node,
    probe: Option<&Probe>,
) -> Option<Absence> {
    let is_following = node.id == cx.settings.member || cx.has_recent_ack(node.id);
    let Some((_, reply)) = probe else {
        return if is_following { None } else { Some(Absence::NotFollowing) };
    };
    let Some((answer, announcement)) = reply else { return Some(Absence::Silent) };
    if answer.header.member != node.id {
        return Some(Absence::OtherMember(answer.header.member));
    }

    let runs_as_witness = announcement.is_some_and(|its| its.features & Announcement::WITNESS != 0);
    if runs_as_witness != node.is_witness() {
        return Some(if runs_as_witness { Absence::Witness } else { Absence::NoWitness });
    }

    let current_entry = cx.configuration.members.get(node.id);
    // Allow a port mismatch if the member already has this port in the current configuration, because the
    // application may remap ports.
    let keeps_its_port = current_entry.is_some_and(|entry| entry.rsl_port == node.rsl_port);
    if let Some(announcement) = announcement
        && announcement.rsl_port != node.rsl_port
        && !keeps_its_port
    {
        return Some(Absence::OtherPort(announcement.rsl_port));
    }

    let is_active = answer.state == Role::Primary as u32 || answer.state == Role::Secondary as u32;
    if current_entry.is_some() {
        // A member that has the newest vote counts as following this primary, because its first
        // acknowledgement may still be in flight. This does not apply if the application keeps its state on
        // disk, because a member then receives votes before it has a copy of the state.
        let has_newest_vote = cx.newest_in(&answer.header).position == cx.accepted.position();
        let is_about_to_follow = is_active && has_newest_vote && !cx.settings.stores_state;
        return if is_following || is_about_to_follow { None } else { Some(Absence::NotFollowing) };
    }

    // The member is new to this set. If it is active all the same, and not in an earlier configuration, it
    // must be active in another set.
    if is_active && answer.header.configuration >= cx.configuration.number {
        return Some(Absence::OtherSet);
    }
    let has_no_state = answer.header.configuration == 0;
    if has_no_state && !checkpoints.exists() { Some(Absence::NoCheckpoint) } else { None }
}
