//! The one list of features that the legacy library or an earlier release lacks.
//!
//! A member is *stranded* if its library lacks a feature that the set uses. An example is a legacy member in
//! a set with IPv6 addresses. A membership change that would strand a member is refused. When a set is first
//! started (*founded*), the members can only warn, because a majority starts without waiting for the rest.
//! The warning has to come from them, because a legacy member logs nothing useful itself.

use std::fmt;
use std::time::Duration;

use super::is_too_old;
use crate::engine::Role;
use crate::node::context::{Context, Turn};
use crate::node::right_to_vote::IdentityState;
use crate::types::{Decree, Instant, MemberId, MemberSet};
use crate::wire::Release;

/// The founding of a set counts as in progress for this long after the first election, because protocol
/// version 7 starts only a few entries later.
const FOUNDING_PERIOD: Duration = Duration::from_secs(10);

/// The feature bits of the legacy library, which announces nothing.
pub(crate) const LEGACY_FEATURES: u64 = 0;

/// A feature that a set can use from its founding, and that an older library lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    Pipelining,
    NonVotingMembers,
    Ipv6,
    StateOnDisk,
    Witnesses,
    Compression,
}

impl Obstacle {
    /// The feature, as a refusal names it.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Obstacle::Pipelining => "several votes in flight",
            Obstacle::NonVotingMembers => "non-voting members",
            Obstacle::Ipv6 => "IPv6 addresses",
            Obstacle::StateOnDisk => "a state on disk",
            Obstacle::Witnesses => "witnesses",
            Obstacle::Compression => "compressed checkpoints",
        }
    }

    /// Whether a member that announces `features` is unable to follow a set that uses this feature.
    pub(crate) const fn is_missing_from(self, features: u64) -> bool {
        match self {
            Obstacle::Pipelining | Obstacle::NonVotingMembers | Obstacle::Ipv6 | Obstacle::StateOnDisk => {
                matches!(Release::of(features), Release::Legacy)
            }
            Obstacle::Witnesses | Obstacle::Compression => !Release::of(features).knows_sites(),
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
            Obstacle::Witnesses => "cannot reach a witness, and takes it for a member with a state",
            Obstacle::Compression => "cannot load a compressed checkpoint",
        })
    }
}

/// What a set uses, apart from what its list of members shows.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Usage<'a> {
    pub(crate) is_pipelining: bool,
    pub(crate) stores_state: bool,
    pub(crate) compresses: bool,
    /// The host names that are known to have only IPv6 addresses.
    pub(crate) ipv6_names: &'a [Vec<u8>],
}

/// One use of a feature by a set.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FeatureUse {
    obstacle: Obstacle,
    /// The member that uses the feature, for example by its IPv6 address. `None` if the set as a whole does.
    used_by: Option<MemberId>,
}

/// A stranded member, and one use of a feature that it lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Conflict {
    pub(crate) member: MemberId,
    pub(crate) obstacle: Obstacle,
    /// As in [`FeatureUse`].
    used_by: Option<MemberId>,
    /// Whether the member is a voter that the obstacle keeps from voting. The field only serves to compare
    /// conflicts: it makes the promotion of a stranded member a new conflict.
    costs_vote: bool,
}

/// The members before, during and after a change.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Transition<'a> {
    pub(crate) present: &'a MemberSet,
    pub(crate) during_change: &'a MemberSet,
    pub(crate) wanted: &'a MemberSet,
}

impl Usage<'_> {
    /// The members that can be reached only over IPv6.
    pub(crate) fn at_ipv6(self, members: &MemberSet) -> Vec<MemberId> {
        let is_ipv6 = |host: &[u8]| host.contains(&b':') || self.ipv6_names.iter().any(|name| name == host);
        let nodes = members.nodes.iter().filter(|node| node.ip.is_unspecified() && is_ipv6(node.host()));
        nodes.map(|node| node.id).collect()
    }

    /// Each use of a feature by a set with these members.
    pub(crate) fn feature_uses(self, members: &MemberSet) -> Vec<FeatureUse> {
        let mut uses = Vec::new();
        if self.is_pipelining {
            uses.push(FeatureUse { obstacle: Obstacle::Pipelining, used_by: None });
        }
        for node in members.nodes.iter().filter(|node| !node.is_voting()) {
            uses.push(FeatureUse { obstacle: Obstacle::NonVotingMembers, used_by: Some(node.id) });
        }
        for member in self.at_ipv6(members) {
            uses.push(FeatureUse { obstacle: Obstacle::Ipv6, used_by: Some(member) });
        }
        if self.stores_state {
            uses.push(FeatureUse { obstacle: Obstacle::StateOnDisk, used_by: None });
        }
        for node in members.nodes.iter().filter(|node| node.is_witness()) {
            uses.push(FeatureUse { obstacle: Obstacle::Witnesses, used_by: Some(node.id) });
        }
        if self.compresses {
            uses.push(FeatureUse { obstacle: Obstacle::Compression, used_by: None });
        }
        uses
    }

    fn conflicts(self, members: &MemberSet, lacks: impl Fn(MemberId, Obstacle) -> bool) -> Vec<Conflict> {
        let mut conflicts = Vec::new();
        for FeatureUse { obstacle, used_by } in self.feature_uses(members) {
            for node in members.nodes.iter().filter(|node| lacks(node.id, obstacle)) {
                // A member that does not know non-voting members can still vote.
                let costs_vote = node.is_voting() && obstacle != Obstacle::NonVotingMembers;
                conflicts.push(Conflict { member: node.id, obstacle, used_by, costs_vote });
            }
        }
        conflicts
    }

    /// The conflict for which a change is refused, if any. `lacks` tells whether a member is known to lack a
    /// feature. Some conflicts are tolerated, so that a set can be repaired one member at a time [V7-101].
    pub(crate) fn refusal(
        self,
        Transition { present, during_change, wanted }: Transition<'_>,
        lacks: impl Fn(MemberId, Obstacle) -> bool,
    ) -> Option<Conflict> {
        let before = self.conflicts(present, &lacks);
        let after = self.conflicts(wanted, &lacks);
        let resolves_some_conflict = before.iter().any(|conflict| !after.contains(conflict));

        let is_tolerated = |conflict: &Conflict| {
            let exists_already = before.contains(conflict);
            match conflict.obstacle {
                // A member that counts non-voting members as voters could form a second majority. So even an
                // existing conflict is tolerated only in a change that resolves a conflict.
                Obstacle::NonVotingMembers => exists_already && resolves_some_conflict,
                Obstacle::Witnesses | Obstacle::Compression => exists_already,
                // These conflicts only keep one member from working. A new one is tolerated if it is a
                // temporary effect of a repair.
                Obstacle::Pipelining | Obstacle::Ipv6 | Obstacle::StateOnDisk => {
                    let is_temporary = !after.contains(conflict);
                    let removes_user = conflict.used_by.is_some_and(|user| !wanted.contains(user));
                    let is_repair = resolves_some_conflict || removes_user;
                    exists_already || (is_temporary && is_repair)
                }
            }
        };
        self.conflicts(during_change, &lacks).into_iter().find(|conflict| !is_tolerated(conflict))
    }
}

/// The progress of the set's founding, as this replica has observed it since startup.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Founding {
    /// The replica has seen neither an election nor a chosen decree.
    #[default]
    NotSeen,
    /// The first election has taken place, and the founding counts as in progress until this time.
    Until(Instant),
    Over,
}

impl Founding {
    /// Warns once if a founder is absent when the set is founded, and the set uses a feature that the legacy
    /// library lacks. That founder may still run the legacy library.
    pub(crate) fn watch(&mut self, cx: &Context, identity: &IdentityState, turn: Turn<'_>) {
        let now = turn.now;
        match *self {
            Founding::NotSeen => {
                if cx.core.passed() > Decree::ZERO {
                    // The set was founded before this replica saw an election.
                    *self = Founding::Over;
                } else if matches!(cx.core.role(), Role::Primary | Role::Secondary) {
                    *self = Founding::Until(now + FOUNDING_PERIOD);
                }
            }
            Founding::Until(end) if turn.is_periodic => {
                // After a change of the members, an absent member need not be a founder.
                let is_founding = now < end && cx.core.status().configuration <= 1;
                if !is_founding {
                    *self = Founding::Over;
                } else if cx.core.passed() > Decree::ZERO {
                    self.warn_of_absent_founders(cx, identity);
                }
            }
            Founding::Until(_) | Founding::Over => {}
        }
    }

    fn warn_of_absent_founders(&mut self, cx: &Context, identity: &IdentityState) {
        let unheard = identity.machine.features().filter(|(_, features)| features.is_none());
        let members: Vec<String> = unheard.map(|(member, _)| member.to_string()).collect();
        if members.is_empty() {
            return;
        }
        let Some(obstacles) = Founding::obstacles_for(cx, LEGACY_FEATURES) else { return };
        tracing::warn!(
            members = members.join(", "),
            "the set is founded without these members, which must start with this release: a legacy member {obstacles}"
        );
        *self = Founding::Over;
    }

    /// Reports each member whose own messages show that it is too old, or lacks a feature that the set uses.
    pub(crate) fn report_stranded(cx: &mut Context, identity: &IdentityState, now: Instant) {
        for (member, features) in identity.machine.features() {
            let Some(features) = features else { continue };
            if is_too_old(features) {
                cx.reports.tell_too_old(now, member);
            } else if let Some(obstacles) = Founding::obstacles_for(cx, features) {
                cx.reports.tell_stranded(now, member, Release::of(features), &obstacles);
            }
        }
    }

    /// Returns why a member with these features cannot follow the set, if it cannot. The text is a sentence
    /// without a subject, so the caller must put the member's name in front.
    fn obstacles_for(cx: &Context, features: u64) -> Option<String> {
        let members = cx.state.configuration.lock().members.clone();
        let usage = Usage {
            is_pipelining: cx.core.is_pipelining(),
            stores_state: cx.state.stored.is_on(),
            ..Usage::default()
        };
        let used = usage.feature_uses(&members).into_iter().map(|used| used.obstacle);
        let missing = used.filter(|obstacle| obstacle.is_missing_from(features));
        let mut texts: Vec<String> = missing.map(|obstacle| obstacle.to_string()).collect();
        texts.dedup();
        (!texts.is_empty()).then(|| texts.join("; it "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Node;

    /// "a" runs this library, and "A" the legacy one. "a-" has no vote, "a6" has an IPv6 address,
    /// "a?" has the host name "six", and "a!" is a witness.
    fn set(text: &str) -> MemberSet {
        let node = |word: &str| {
            let host = match word.as_bytes().get(1) {
                Some(b'6') => "fd00::1",
                Some(b'?') => "six",
                Some(b'!') => "four#witness",
                _ => "four",
            };
            let id = word[..1].parse().unwrap();
            Node { id, ip: [0; 4].into(), rsl_port: 1, learn_port: 2, app_port: 0, host_name: host.into() }
                .voting(!word.ends_with('-'))
        };
        MemberSet { nodes: text.split(' ').map(node).collect(), ..MemberSet::default() }
    }

    /// Judges "present > wanted", or "present > meanwhile > wanted".
    fn refusal(usage: Usage<'_>, change: &str) -> Option<Obstacle> {
        let sets: Vec<MemberSet> = change.split(" > ").map(set).collect();
        let lacks = |member: MemberId, _| member.as_bytes()[0].is_ascii_uppercase();
        let transition =
            Transition { present: &sets[0], during_change: &sets[1], wanted: sets.last().unwrap() };
        Some(usage.refusal(transition, lacks)?.obstacle)
    }

    #[test]
    fn an_obstacle_hinders_only_who_lacks_it() {
        let all = Usage { is_pipelining: true, stores_state: true, compresses: true, ipv6_names: &[] }
            .feature_uses(&set("a6 b- c!"));
        let hindering = |features| all.iter().filter(|used| used.obstacle.is_missing_from(features)).count();
        // The legacy library, 2.0.0 and 3.0.0.
        assert_eq!([LEGACY_FEATURES, 0x1F9, 0x739].map(hindering), [6, 2, 0]);
    }

    /// [V7-101]
    #[test]
    fn a_change_that_strands_a_member_is_refused() {
        let usage = Usage { ipv6_names: &[b"six".to_vec()], ..Usage::default() };
        for change in [
            "a B > a B c6",
            "a B > a B c?",
            "a B > a6 B",
            "a6 b > a6 b C",
            "a6 B > a6 B c6",
            "a6 B- > a6 B",
            "a B > a B c6 > a c6",
        ] {
            assert_eq!(refusal(usage, change), Some(Obstacle::Ipv6), "{change}");
        }
        for change in ["a B > a B c-", "a b- > a b- C", "a b- > a b- C > a C", "a b C d- > a C d-"] {
            assert_eq!(refusal(usage, change), Some(Obstacle::NonVotingMembers), "{change}");
        }
        assert_eq!(refusal(Usage { is_pipelining: true, ..usage }, "a > a B"), Some(Obstacle::Pipelining));
        assert_eq!(refusal(Usage { stores_state: true, ..usage }, "a > a B"), Some(Obstacle::StateOnDisk));
        assert_eq!(refusal(usage, "a > a B"), None);
        for change in ["a B > a B c!", "a b c! > a b c! D", "a b c! > a b c! D > a c! D"] {
            assert_eq!(refusal(usage, change), Some(Obstacle::Witnesses), "{change}");
        }
        assert_eq!(refusal(Usage { compresses: true, ..usage }, "a > a B"), Some(Obstacle::Compression));
    }

    /// [V7-101]
    #[test]
    fn obstacles_can_be_removed_one_at_a_time() {
        for change in [
            "a6 b6 C > a b6 C",
            "a6 b6 C > a6 C",
            "a6 B C > a6 B",
            "a6 B > a6 B c",
            "a6 B > a6 B c6 > a6 c6",
            "a b6 > a b6 C > a C",
            "a B c- d- > a B c d-",
            "a B c- d- > a B c-",
            "a B C d- > a B d-",
            "a B c- > a B c- d > a c- d",
        ] {
            assert_eq!(refusal(Usage::default(), change), None, "{change}");
        }
        assert_eq!(refusal(Usage { is_pipelining: true, ..Usage::default() }, "a b C D > a b C"), None);
    }
}
