//! Checks a membership change before it is proposed: queries the affected members, and refuses the change if
//! it is unsafe.
//!
//! There are two kinds of change. An operator's change (a [`Wish`](crate::Wish)) runs in several steps, so
//! this module queries only the members that are new or get a new address. A legacy service's direct change
//! has only one step, so the primary queries all proposed members. The primary also grants the right to vote
//! to members with a new directory, and refuses a change that would stop the set [HARD-395].
//!
//! A `Probe` is a member's id with its answer to the status query, or with `None` if it was silent. An
//! `Absence` is the reason why a member would not participate in the new configuration.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;

use super::Term;
use super::addresses::{HostNames, is_move, is_same_place, stays_reachable};
use super::judge::{check_roles, votes};
use crate::engine::{Absence, Probe, Status};
use crate::node::legacy_limits::{LEGACY_FEATURES, Obstacle, Transition, Usage};
use crate::node::peers::is_too_old;
use crate::shared::{Cookie, NodeState, Refused};
use crate::types::{MemberId, MemberSet, MemberSetError, Node};
use crate::wire::VotingStatus;

/// The configuration number and ballot under which the last change that involves non-voting members was
/// submitted.
#[derive(Debug, Default)]
pub struct LastChange(Mutex<Option<Term>>);

/// The conditions that a membership change must meet. Each variant is stricter than the one before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Check {
    /// No condition is checked: the change is forced.
    Nothing,
    /// A majority of the voting members of the new configuration must already participate in the set.
    Majority,
    /// Like `Majority`, and every added or promoted member must participate too.
    Newcomers,
    /// Like `Newcomers`, and every member whose address changes must answer at its new address.
    Moved,
}

/// Why a change of the members was not proposed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ChangeRefused {
    /// The replica accepts no change at present.
    #[error(transparent)]
    Refused(#[from] Refused),
    /// The proposed list of members is invalid.
    #[error(transparent)]
    Members(#[from] MemberSetError),
    /// The requested change conflicts with the current list of members. For example, it adds an existing
    /// member or changes an unknown one.
    #[error("{0}")]
    Edit(String),
    /// These members would not participate, and the others do not form a majority.
    #[error("the new set would have no majority: {}", describe_absences(.0))]
    NoMajority(Vec<(MemberId, Absence)>),
    /// The change adds or promotes these members, or gives them new addresses, but they would not participate
    /// in the set.
    #[error("{}", describe_absences(.0))]
    Newcomers(Vec<(MemberId, Absence)>),
    /// A member runs the legacy library, which lacks a feature that the set uses.
    #[error("member {0} runs the legacy library, which does not know {1}: swap it to this release first")]
    LegacyMember(MemberId, &'static str),
    /// A member runs an earlier release of this library, which lacks a feature that the set uses.
    #[error("member {0} runs an earlier release, which does not know {1}: upgrade it to this release first")]
    EarlierRelease(MemberId, &'static str),
    /// A new member runs a release of this library that cannot share a set with this one.
    #[error("member {0} runs a release that is too old for this set: start it with this release")]
    TooOld(MemberId),
    /// A member has never answered, so its release is unknown. It may lack a feature that the change needs.
    #[error(
        "member {0} does not answer: start or remove it first, because it may not know non-voting members, IPv6 addresses or witnesses"
    )]
    UnknownRelease(MemberId),
    /// A new member has an IPv6 address while the primary uses only IPv4, or the reverse.
    #[error(
        "member {0} is at {1}, but the primary listens in the other address family; give it an address in the family of the other members (see docs/ADMINISTRATION.md#addresses)"
    )]
    OtherFamily(MemberId, IpAddr),
    /// A new or moved member runs, but one side refuses the other's certificate or secret, as the text says.
    #[error("member {0} runs, but {1}")]
    Handshake(MemberId, String),
}

fn describe_absences(absent: &[(MemberId, Absence)]) -> String {
    absent.iter().map(|(member, why)| format!("member {member} {why}")).collect::<Vec<_>>().join("; ")
}

/// A membership change that has not been submitted to the engine yet. The caller first queries the members
/// that [`to_ask`](Self::to_ask) returns, and passes their answers to [`review`](Self::review). It then sends
/// new members the messages that let them vote (the engine's `introductions`), and calls
/// [`submit`](Self::submit).
#[derive(Clone, Debug)]
pub struct Change {
    /// The number of the configuration that this change replaces.
    number: u32,
    present: Arc<MemberSet>,
    /// The proposed members. For a wish, only those that it adds or moves.
    pub members: MemberSet,
    /// For a wish, all members after its last step. `None` for a direct change.
    goal: Option<MemberSet>,
    /// What the caller has found for the [host names](Self::to_look_up).
    pub names: HostNames,
    /// Whether the members accept each other's messages from any address.
    pub is_known_by_certificate: bool,
    check: Check,
}

impl Change {
    /// Creates a change from the `present` members of configuration `number` to the new `members`.
    ///
    /// # Errors
    /// When `members` is invalid, or the protocol version is below 3 [HARD-568].
    pub fn new(
        state: &NodeState,
        (number, present): (u32, Arc<MemberSet>),
        members: MemberSet,
        check: Check,
    ) -> Result<Change, ChangeRefused> {
        let version = state.progress.version();
        members.verify(version)?;
        if !version.has_configuration() {
            return Err(Refused::InvalidParameter.into());
        }
        Ok(Change {
            number,
            present,
            members,
            goal: None,
            names: HostNames::default(),
            is_known_by_certificate: false,
            check,
        })
    }

    /// Creates a `Change` that is used only to query `nodes`. These are the members that an operator wants to
    /// add, or to move to a new address.
    pub(crate) fn for_wish(
        number: u32,
        present: Arc<MemberSet>,
        goal: MemberSet,
        nodes: Vec<Node>,
        is_forced: bool,
    ) -> Change {
        let check = if is_forced { Check::Nothing } else { Check::Moved };
        let members = MemberSet { nodes, ..MemberSet::default() };
        Change {
            number,
            present,
            members,
            goal: Some(goal),
            names: HostNames::default(),
            is_known_by_certificate: false,
            check,
        }
    }

    const fn is_wish(&self) -> bool {
        self.goal.is_some()
    }

    fn is_forced(&self) -> bool {
        self.check == Check::Nothing
    }

    /// All members after the change.
    fn wanted(&self) -> &MemberSet {
        self.goal.as_ref().unwrap_or(&self.members)
    }

    /// The members while the change is under way. A wish removes members only in its last step.
    fn members_during_change(&self) -> MemberSet {
        let mut members = self.wanted().clone();
        if let Some(goal) = &self.goal {
            let leaving = self.present.nodes.iter().filter(|node| !goal.contains(node.id));
            members.nodes.extend(leaving.cloned());
        }
        members
    }

    /// The present and wanted members that have a host name.
    pub fn to_look_up(&self) -> impl Iterator<Item = &Node> {
        let new = self.wanted().nodes.iter().filter(|node| !self.present.nodes.contains(node));
        new.chain(&self.present.nodes).filter(|node| !node.host().is_empty())
    }

    fn adds_ipv6(&self) -> bool {
        let usage = Usage { ipv6_names: &self.names.only_ipv6(), ..Usage::default() };
        let before = usage.at_ipv6(&self.present);
        usage.at_ipv6(self.wanted()).iter().any(|member| !before.contains(member))
    }

    fn adds_first_witness(&self) -> bool {
        self.wanted().has_witness() && !self.present.has_witness()
    }

    /// The members to ask for their status before a wish. An IPv6 address or a witness concerns the present
    /// members too, and a secondary may not know which library they run.
    #[must_use]
    pub fn to_ask_for_wish(&self, state: &NodeState) -> Vec<&Node> {
        let mut asked: Vec<&Node> = self.members.nodes.iter().collect();
        // The legacy library cannot reach IPv6 addresses, but neither can it be in a set that pipelines.
        let may_have_legacy_member = || !state.progress.is_pipelining();
        if (self.adds_ipv6() && may_have_legacy_member()) || self.adds_first_witness() {
            asked.extend(self.present.nodes.iter().filter(|node| !self.members.contains(node.id)));
        }
        asked
    }

    /// The members that the change adds.
    pub fn added(&self) -> impl Iterator<Item = &Node> {
        self.members.nodes.iter().filter(|node| !self.present.contains(node.id))
    }

    /// The members that the change moves, with their new addresses.
    pub fn moved(&self) -> impl Iterator<Item = &Node> {
        self.members.nodes.iter().filter(|node| self.present.contains(node.id) && !self.keeps(node))
    }

    /// Returns whether `node` is already a member at the same address.
    #[must_use]
    pub fn keeps(&self, node: &Node) -> bool {
        let Some(known) = self.present.get(node.id) else { return false };
        if self.check == Check::Moved {
            // Any other address is a move, which has to be checked.
            !is_move(known, node)
        } else {
            // A service's entries are used as given. The same member may appear in them with or without the
            // IP address of its host name, so the comparison is more lenient.
            is_same_place(known, node)
        }
    }

    /// Returns the members whose address changes, each with its old address. The result is empty unless
    /// `check` is `Check::Moved`.
    pub fn left_behind(&self) -> impl Iterator<Item = &Node> {
        let checks_moves = self.check == Check::Moved;
        self.moved().filter_map(move |node| if checks_moves { self.present.get(node.id) } else { None })
    }

    /// Checks the members whose address changes. Compares their answers at the new addresses (`probes`) with
    /// those at the [old addresses](Self::left_behind) (`at_old`).
    ///
    /// # Errors
    /// When a member runs at both its old and its new address.
    pub fn review_moves(&self, probes: &[Probe], at_old: &[Probe]) -> Result<(), ChangeRefused> {
        let mut duplicates = Vec::new();
        for &(member, _) in at_old {
            let Some(new_process) = responder(probes, member) else { continue };
            let Some(old_process) = responder(at_old, member) else { continue };
            // One process may answer at both addresses, as when a host name replaces an IP address.
            let is_one_process = match (new_process, old_process) {
                // Legacy processes cannot be told apart, so the old address may answer only if it stays in
                // the member's entry.
                (Responder::Legacy, Responder::Legacy) => {
                    let entries = self.present.get(member).zip(self.members.get(member));
                    entries.is_some_and(|(old_entry, new_entry)| stays_reachable(old_entry, new_entry))
                }
                _ => new_process == old_process,
            };
            if !is_one_process {
                duplicates.push((member, Absence::Twice));
            }
        }
        if duplicates.is_empty() { Ok(()) } else { Err(ChangeRefused::Newcomers(duplicates)) }
    }

    /// Returns the members that the primary must ask for their status before the change. `own` is the
    /// primary's id, and `connected` returns the members to which it has a connection.
    pub fn to_ask(&self, own: MemberId, connected: impl FnOnce() -> Vec<MemberId>) -> Vec<&Node> {
        // Even a forced change is refused if a member's release lacks a feature, so that must be known.
        let uses_new_feature =
            || has_non_voting(&self.members) || self.adds_ipv6() || self.adds_first_witness();
        let asks_all = !self.is_forced() || uses_new_feature();
        let adds_members = self.added().next().is_some();
        if !asks_all && !adds_members {
            return Vec::new();
        }
        // Query the existing members too. An existing member with a new directory may still be waiting for
        // the right to vote, and the added members cannot grant that right.
        let connected = connected();
        let is_asked = |node: &&Node| match self.present.get(node.id) {
            // The primary asks itself only if its own entry changes.
            Some(known) if node.id == own => asks_all && known != *node,
            Some(_) => asks_all || connected.contains(&node.id),
            None => true,
        };
        self.members.nodes.iter().filter(is_asked).collect()
    }

    /// Checks the members' answers. `introduce` passes them to
    /// [`ReplicaNode::introduce`](crate::ReplicaNode::introduce), and returns the members that would not
    /// participate.
    ///
    /// # Errors
    /// When the change must not be proposed.
    pub fn review(
        &self,
        state: &NodeState,
        probes: Vec<Probe>,
        introduce: impl FnOnce(Arc<MemberSet>, Vec<Probe>) -> Vec<(MemberId, Absence)>,
    ) -> Result<(), ChangeRefused> {
        let Change { number, present, members, check, .. } = self;
        let announced = announced_features(&probes);
        let silent: Vec<MemberId> =
            probes.iter().filter(|(_, answer)| answer.is_none()).map(|(member, _)| *member).collect();
        let absent = introduce(Arc::new(members.clone()), probes);
        if state.configuration.lock().number != *number {
            // Another change has replaced the configuration on which the caller has based its list.
            return Err(Refused::NotPrimary.into());
        }
        self.check_releases(state, &announced)?;
        self.check_families()?;

        // Evaluate this before `check_absences` consumes the list. Its refusals take precedence.
        let has_state = |id| present.contains(id) && !is_absent(&absent, id);
        let has_voter_with_state = members.nodes.iter().any(|node| node.is_voting() && has_state(node.id));
        check_absences(present, members, absent, *check)?;
        if state.stored.is_on() && !has_voter_with_state {
            // At least one voter of the new configuration must already have the application's state on disk.
            // Checkpoints do not contain that state, and the removed members may be stopped at once.
            let why = "no new voter has the state: add a member first, and remove the last old one when that has caught up";
            return Err(ChangeRefused::Edit(why.to_owned()));
        }
        if !self.is_forced() && has_non_voting(members) {
            self.check_silent_members(state, silent)?;
        }
        Ok(())
    }

    /// Checks that the members that did not answer support non-voting members, using the features that they
    /// last announced.
    fn check_silent_members(&self, state: &NodeState, silent: Vec<MemberId>) -> Result<(), ChangeRefused> {
        for member in silent {
            // A member of a set that has non-voting members already must support them.
            let was_checked_before = has_non_voting(&self.present) && self.present.contains(member);
            if was_checked_before {
                continue;
            }
            match state.features.lock().get(&member) {
                None => return Err(ChangeRefused::UnknownRelease(member)),
                Some(features) if Obstacle::NonVotingMembers.is_missing_from(*features) => {
                    return Err(ChangeRefused::LegacyMember(member, Obstacle::NonVotingMembers.name()));
                }
                Some(_) => {}
            }
        }
        Ok(())
    }

    /// Like [`review`](Self::review), for the members that an operator's request (a [`Wish`](crate::Wish))
    /// adds or moves to a new address. Returns the feature bits of those members.
    ///
    /// # Errors
    /// When such a member does not answer with the expected id, or any member would lack a feature.
    pub fn review_newcomers(
        &self,
        state: &NodeState,
        mut probes: Vec<Probe>,
        introduce: impl FnOnce(Arc<MemberSet>, Vec<Probe>) -> Vec<(MemberId, Absence)>,
    ) -> Result<Vec<(MemberId, u64)>, ChangeRefused> {
        let mut features = announced_features(&probes);
        probes.retain(|(member, _)| self.members.contains(*member));
        let mut absent = introduce(Arc::new(self.members.clone()), probes);
        self.check_releases(state, &features)?;
        self.check_families()?;
        features.retain(|(member, _)| self.members.contains(*member));
        // A member that does not follow the log or has no checkpoint yet is no reason to refuse. A change
        // that is made in steps waits until that member is ready.
        absent.retain(|(_, why)| !matches!(why, Absence::NotFollowing | Absence::NoCheckpoint));
        if absent.is_empty() || self.is_forced() {
            Ok(features)
        } else {
            Err(ChangeRefused::Newcomers(absent))
        }
    }

    /// Returns the members' status replies for a second [`review`](Self::review), or `None` if none is
    /// needed. A member with a new directory needs an [introduction](crate::engine::Engine::introductions),
    /// which is a message that grants it the right to vote. `told` lists the members that have received one.
    /// Any other member with a new directory may be unable to vote, so its reply is removed.
    #[must_use]
    pub fn without_untold(&self, probes: &[Probe], told: &[MemberId]) -> Option<Vec<Probe>> {
        let lacks_introduction = |(member, answer): &Probe| {
            let voting_status = answer.and_then(|(_, announcement)| announcement?.voting_status);
            voting_status == Some(VotingStatus::InDoubt) && !told.contains(member)
        };
        if self.is_forced() || !probes.iter().any(lacks_introduction) {
            return None;
        }
        let mut counted = probes.to_vec();
        for probe in &mut counted {
            if lacks_introduction(probe) {
                let (_, answer) = probe;
                *answer = None;
            }
        }
        Some(counted)
    }

    /// Refuses the change if an added or moved member has only IPv4 and another one only IPv6.
    fn check_families(&self) -> Result<(), ChangeRefused> {
        if self.is_forced() || self.is_known_by_certificate {
            return Ok(());
        }
        for new in self.added().chain(self.moved()) {
            if let Some(other) = self.names.of_other_family(new, &self.present, self.wanted(), self.is_wish())
            {
                return Err(ChangeRefused::Edit(format!(
                    "members {} and {other} would drop each other's messages, because one is at IPv4 and the other \
                     at IPv6; list all members in one address family (see docs/ADMINISTRATION.md#addresses)",
                    new.id
                )));
            }
        }
        Ok(())
    }

    /// Refuses the change if a member's release lacks a feature that the set would use. `announced` has the
    /// features of those that answered.
    fn check_releases(&self, state: &NodeState, announced: &[(MemberId, u64)]) -> Result<(), ChangeRefused> {
        for &(member, features) in announced {
            if is_too_old(features) && !self.present.contains(member) {
                return Err(ChangeRefused::TooOld(member));
            }
        }

        check_roles(&self.present, self.wanted()).map_err(ChangeRefused::Edit)?;
        state
            .check_witnesses(MemberId::EMPTY, self.wanted())
            .map_err(|why| ChangeRefused::Edit(why.to_owned()))?;

        let usage = Usage {
            is_pipelining: state.progress.has_pipelined(),
            stores_state: state.stored.is_on(),
            compresses: state.service.set_compresses.load(Ordering::Relaxed),
            ipv6_names: &self.names.only_ipv6(),
        };
        let remembered = state.features.lock().clone();
        let just_announced =
            |member| announced.iter().find(|(id, _)| *id == member).map(|(_, features)| *features);
        let last_announced = |member| just_announced(member).or_else(|| remembered.get(&member).copied());
        let lacks = |member, obstacle: Obstacle| {
            let features = match obstacle {
                // A wish makes new members non-voting for a while, so the primary checks this at each step.
                Obstacle::NonVotingMembers if self.is_wish() => return false,
                // `check_silent_members` covers those that have not answered, unless the change is forced.
                Obstacle::NonVotingMembers if self.wanted().contains(member) => just_announced(member),
                _ => last_announced(member),
            };
            features.is_some_and(|features| obstacle.is_missing_from(features))
        };
        let during_change = &self.members_during_change();
        let transition = Transition { present: &self.present, during_change, wanted: self.wanted() };
        if let Some(conflict) = usage.refusal(transition, lacks) {
            let (member, feature) = (conflict.member, conflict.obstacle.name());
            return Err(match last_announced(member) {
                Some(LEGACY_FEATURES) => ChangeRefused::LegacyMember(member, feature),
                _ => ChangeRefused::EarlierRelease(member, feature),
            });
        }

        // A member that has never answered may run the legacy library, which lacks IPv6. That matters only if
        // the set has not excluded that library already.
        let is_unheard = |node: &&Node| self.present.contains(node.id) && last_announced(node.id).is_none();
        let begins_to_exclude_legacy = || self.adds_ipv6() && usage.feature_uses(&self.present).is_empty();
        if !self.is_forced()
            && (begins_to_exclude_legacy() || self.adds_first_witness())
            && let Some(node) = during_change.nodes.iter().find(is_unheard)
        {
            return Err(ChangeRefused::UnknownRelease(node.id));
        }
        Ok(())
    }

    /// Submits the change, unless an earlier change that involves non-voting members is still pending.
    /// `status` returns the engine's status.
    ///
    /// Without that check, this change could undo the earlier one, because a primary that is the only voter
    /// stays primary across a change and keeps its queued requests. Sets without non-voting members queue
    /// their changes as the legacy library does.
    ///
    /// # Errors
    /// When the replica accepts no change at present.
    pub fn submit(
        self,
        state: &NodeState,
        LastChange(last): &LastChange,
        cookie: Cookie,
        status: impl FnOnce() -> Option<Status>,
    ) -> Result<(), Refused> {
        let involves_non_voting = has_non_voting(&self.present) || has_non_voting(&self.members);
        // The last change may be pending until the configuration in which it was submitted has been replaced.
        let may_be_pending = |last: Option<Term>| last.is_some_and(|last| last.configuration >= self.number);
        let needs_term = involves_non_voting || may_be_pending(*last.lock());
        // Do not hold the lock while calling `status`. That call waits for the event loop, where a diagnostic
        // log handler may also be calling `submit`.
        let term = if needs_term { status().as_ref().map(Term::of) } else { None };

        // Allow one membership change per term. An uncommitted change is dropped when its term ends, so it
        // does not block later terms. `last` is read again, because it was unlocked meanwhile.
        let mut last = last.lock();
        let is_restricted = involves_non_voting || may_be_pending(*last);
        let is_first_of_term =
            term.is_some_and(|term| term.configuration == self.number && *last < Some(term));
        if is_restricted && !is_first_of_term {
            return Err(Refused::NotPrimary);
        }
        state.request_queue.change(Arc::new(self.members), state.progress.version(), cookie)?;
        if involves_non_voting {
            *last = term;
        }
        Ok(())
    }
}

/// The process that has answered a status query.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Responder {
    Legacy,
    Incarnation(u64),
}

/// The process that has answered as `member`, if any.
fn responder(probes: &[Probe], member: MemberId) -> Option<Responder> {
    let (_, answer) = probes.iter().find(|(id, _)| *id == member)?;
    let (status, announcement) = (*answer)?;
    if status.header.member != member {
        return None;
    }
    Some(announcement.map_or(Responder::Legacy, |announced| Responder::Incarnation(announced.incarnation)))
}

/// The features of the members that have answered. A legacy member has none.
fn announced_features(probes: &[Probe]) -> Vec<(MemberId, u64)> {
    let mut features = Vec::new();
    for (member, answer) in probes {
        if let Some((_, announcement)) = answer {
            features.push((*member, announcement.map_or(LEGACY_FEATURES, |announced| announced.features)));
        }
    }
    features
}

fn is_absent(absent: &[(MemberId, Absence)], id: MemberId) -> bool {
    absent.iter().any(|(member, _)| *member == id)
}

fn has_non_voting(members: &MemberSet) -> bool {
    members.nodes.iter().any(|node| !node.is_voting())
}

/// Decides whether the change may proceed although the `absent` members would not participate. `check` sets
/// how strict the decision is.
fn check_absences(
    present: &MemberSet,
    members: &MemberSet,
    mut absent: Vec<(MemberId, Absence)>,
    check: Check,
) -> Result<(), ChangeRefused> {
    if !members.has_majority(|id| !is_absent(&absent, id)) {
        let is_forced = check == Check::Nothing;
        if !is_forced {
            return Err(ChangeRefused::NoMajority(absent));
        }
        tracing::warn!(
            absent = describe_absences(&absent),
            "the set stops after this change until a majority of the new members runs; the setting check_changes refuses such changes"
        );
    }

    // Keep only the members that are added, promoted or moved.
    absent.retain(|(member, why)| {
        let is_added = members.contains(*member) && !present.contains(*member);
        let is_promoted = votes(members, *member) && !votes(present, *member);
        let entries = present.get(*member).zip(members.get(*member));
        let stays_in_place = entries.is_some_and(|(old, new)| !is_move(old, new));
        let is_checked_move = check == Check::Moved && !stays_in_place;
        // Ignore `NotFollowing` for a member whose address changes. Acknowledgements from its new address
        // count only after the change, so it cannot be seen to follow the primary yet.
        let is_missing_after_move = is_checked_move && *why != Absence::NotFollowing;
        is_added || is_promoted || is_missing_after_move
    });
    if check >= Check::Newcomers && !absent.is_empty() {
        Err(ChangeRefused::Newcomers(absent))
    } else {
        Ok(())
    }
}
