//! Warns the operator about stranded members. A member is stranded if its library lacks a feature that the set uses.
//!
//! A running set checks all members before it enables such a feature. A new set cannot do so, because a majority of the founders starts
//! without waiting for the others. A stranded legacy member logs nothing useful itself.

use std::fmt;
use std::time::Duration;

use crate::engine::Role;
use crate::node::context::{Context, Turn};
use crate::node::right_to_vote::IdentityState;
use crate::types::{Decree, Instant, MemberId, MemberSet, Node};
use crate::wire::Announcement;

/// The founding of a set counts as in progress for this long after the first election, because protocol version 7 starts only a few entries
/// later.
const FOUNDING_PERIOD: Duration = Duration::from_secs(10);

/// A feature that a set can use from its founding, and that the legacy library lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Obstacle {
    Pipelining,
    NonVotingMembers,
    Ipv6,
    StateOnDisk,
}

impl Obstacle {
    fn all_in(members: &MemberSet, is_pipelining: bool, stores_state: bool) -> Vec<Obstacle> {
        let is_ipv6 = |node: &Node| node.ip.is_unspecified() && node.host().contains(&b':');
        let used = [
            (Obstacle::Pipelining, is_pipelining),
            (Obstacle::NonVotingMembers, !members.nodes.iter().all(Node::is_voting)),
            (Obstacle::Ipv6, members.nodes.iter().any(is_ipv6)),
            (Obstacle::StateOnDisk, stores_state),
        ];
        used.into_iter().filter_map(|(obstacle, is_used)| is_used.then_some(obstacle)).collect()
    }

    /// Whether a member that announces `features` is unable to follow a set that uses this feature.
    const fn hinders(self, features: u64) -> bool {
        match self {
            Obstacle::Pipelining => features & Announcement::LINKS == 0,
            Obstacle::NonVotingMembers => features & Announcement::OPERATIONS == 0,
            // These features have no bit in the announcement, so only the legacy library, which announces nothing, is known to lack them.
            Obstacle::Ipv6 | Obstacle::StateOnDisk => features == 0,
        }
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Obstacle::Pipelining => {
                "can never participate in version 7 (pipelining; new services begin with it, by found_with_pipelining)"
            }
            Obstacle::NonVotingMembers => {
                "counts the non-voting members, and can form a second majority with them"
            }
            Obstacle::Ipv6 => "cannot reach members at IPv6 addresses",
            Obstacle::StateOnDisk => "cannot copy a state on disk",
        })
    }
}

/// The progress of the set's founding, as this replica has observed it since startup.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Founding {
    #[default]
    NotSeen,
    Until(Instant),
    Over,
}

impl Founding {
    /// Warns once if a founder is absent when the set is founded, and the set uses a feature that the legacy library lacks. That founder
    /// may still run the legacy library.
    pub(crate) fn watch(&mut self, cx: &Context, identity: &IdentityState, turn: Turn<'_>) {
        let now = turn.now;
        match *self {
            Founding::NotSeen if cx.core.passed() > Decree::ZERO => *self = Founding::Over,
            Founding::NotSeen if matches!(cx.core.role(), Role::Primary | Role::Secondary) => {
                *self = Founding::Until(now + FOUNDING_PERIOD);
            }
            Founding::Until(_) if !turn.is_periodic => {}
            // A member that is added later is not a founder.
            Founding::Until(end) if now >= end || cx.core.status().configuration > 1 => {
                *self = Founding::Over
            }
            Founding::Until(_) if cx.core.passed() > Decree::ZERO => {
                let unheard = identity.machine.features().filter(|(_, features)| features.is_none());
                let members: Vec<String> = unheard.map(|(member, _)| member.to_string()).collect();
                if let Some(obstacles) =
                    (!members.is_empty()).then(|| Founding::obstacles_for(cx, 0)).flatten()
                {
                    tracing::warn!(
                        members = members.join(", "),
                        "the set is founded without these members, which must start with this release: a legacy member {obstacles}"
                    );
                    *self = Founding::Over;
                }
            }
            Founding::NotSeen | Founding::Until(_) | Founding::Over => {}
        }
    }

    /// Reports each member whose own messages show that its library lacks a feature that the set uses.
    pub(crate) fn report_stranded(cx: &mut Context, identity: &IdentityState, now: Instant) {
        let hindered = |(member, features): (MemberId, Option<u64>)| {
            Some((member, Founding::obstacles_for(cx, features?)?))
        };
        for (member, obstacles) in identity.machine.features().filter_map(hindered).collect::<Vec<_>>() {
            cx.reports.tell_stranded(now, member, &obstacles);
        }
    }

    /// Returns why a member with these features cannot follow the set, if it cannot. The text is a sentence without a subject, so the
    /// caller must put the member's name in front.
    fn obstacles_for(cx: &Context, features: u64) -> Option<String> {
        let members = cx.state.configuration.lock().members.clone();
        let all = Obstacle::all_in(&members, cx.core.is_pipelining(), cx.state.stored.is_on());
        let texts: Vec<String> =
            all.iter().filter(|obstacle| obstacle.hinders(features)).map(ToString::to_string).collect();
        (!texts.is_empty()).then(|| texts.join("; it "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_obstacle_is_found_and_hinders_only_who_lacks_it() {
        let set = |host: &'static str| {
            let (id, ip) = (MemberId::from_number(1), [0, 0, 0, 0].into());
            let node = Node { id, ip, rsl_port: 1, learn_port: 2, app_port: 0, host_name: host.into() };
            MemberSet { nodes: vec![node], ..MemberSet::default() }
        };
        assert_eq!(Obstacle::all_in(&set("a.example"), false, false), []);
        assert_eq!(Obstacle::all_in(&set("fd00::1"), false, false), [Obstacle::Ipv6]);
        let all = Obstacle::all_in(&set("a#non-voting"), true, true);
        assert_eq!(all, [Obstacle::Pipelining, Obstacle::NonVotingMembers, Obstacle::StateOnDisk]);
        let hindering = |features| all.iter().filter(|obstacle| obstacle.hinders(features)).count();
        assert_eq!(
            [0, Announcement::LINKS, Announcement::LINKS | Announcement::OPERATIONS].map(hindering),
            [3, 1, 0]
        );
    }
}
