//! Computes the member list that results from an edit. The `rsl` tool, the APIs of all languages, and forced
//! membership changes all use this code [V7-90] [V7-91].
//!
//! A change of the members may take several steps, and the configurations in between record its target list,
//! `wanted`. An edit applies to that target, so it can amend or cancel an unfinished change. During a change,
//! a successor of the primary may get an *early vote*, which is taken back if it does not take over.

use std::collections::BTreeSet;

use super::addresses::{completed, is_move, is_same_entry, stays_reachable};
use crate::types::{Configuration, MemberId, MemberSet, Node};
use crate::wire::admin::{Edit, MAX_LISTED};

const CANCEL_OR_RESTATE: &str = "cancel that change, or state all wanted members";

/// The member lists of a configuration. During a membership change, the library encodes the target list in
/// the configuration cookie. The cookies in these lists have that encoded part removed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Lists {
    pub(crate) number: u32,
    pub(crate) present: MemberSet,
    /// The target members of the membership change in progress, or the current members if there is no such
    /// change.
    pub(crate) wanted: MemberSet,
    /// The current members, without the members and the vote that the pending change has added.
    pub(crate) before: MemberSet,
    /// A change is unfinished, and the configuration records its target.
    pub(crate) has_wish: bool,
}

/// Why a requested membership change is refused.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum EditError {
    /// The edit would change nothing. On a first attempt, the id was probably mistyped. On a retry, the
    /// earlier attempt has succeeded.
    AlreadyDone(String),
    Invalid(String),
}

impl From<EditError> for String {
    fn from((EditError::AlreadyDone(why) | EditError::Invalid(why)): EditError) -> String {
        why
    }
}

impl Lists {
    pub(crate) fn of(Configuration { number, members, .. }: &Configuration) -> Lists {
        let present = members.without_wish().unwrap_or_else(|| MemberSet::clone(members));
        let wanted = members.wish(*number);
        Lists {
            number: *number,
            has_wish: wanted.is_some(),
            wanted: wanted.unwrap_or_else(|| present.clone()),
            before: members.before_wish(*number).unwrap_or_else(|| present.clone()),
            present,
        }
    }

    /// Creates the member lists for a set that has `members` and no membership change in progress.
    pub(crate) fn plain(members: &MemberSet) -> Lists {
        let [present, wanted, before] = [members; 3].map(MemberSet::clone);
        Lists { number: 0, present, wanted, before, has_wish: false }
    }

    /// Returns whether the current or the target member list already contains `node` with the same address.
    /// If so, that address need not be verified with a status query.
    pub(crate) fn knows(&self, node: &Node) -> bool {
        [&self.wanted, &self.present]
            .iter()
            .filter_map(|list| list.get(node.id))
            .any(|known| !is_move(known, node))
    }

    /// Returns the target member list that results from `edit`, or the reason why the edit is refused.
    pub(crate) fn judge(&self, edit: &Edit) -> Result<MemberSet, EditError> {
        let Lists { present, wanted, before, .. } = self;
        let mut members = wanted.clone();
        match edit {
            Edit::Cancel if self.has_wish => return Ok(before.clone()),
            Edit::Cancel => {
                let why = format!(
                    "no change of the members is unfinished: the members are {}",
                    id_list(&present.nodes)
                );
                return Err(EditError::Invalid(why));
            }
            Edit::Set(nodes) => {
                check_list(nodes).map_err(EditError::Invalid)?;
                members.nodes = nodes.iter().map(|node| completed(present, node)).collect();
                // Listing the original voters cancels an unfinished change. That must not remove the
                // non-voting members.
                let voters = MemberSet { nodes: before.voters().cloned().collect(), ..MemberSet::default() };
                let restores_voters = is_same(&members, &voters) && !is_same(&members, wanted);
                if self.has_wish && restores_voters {
                    return Ok(before.clone());
                }
            }
            Edit::Add(node) if !present.contains(node.id) && !wanted.contains(node.id) => {
                members.nodes.push(node.clone());
            }
            Edit::Add(node) if self.conflicts_with_member(node) => {
                let why = format!("there is a member {} already", node.id);
                return Err(if is_met(wanted, edit) {
                    EditError::AlreadyDone(why)
                } else {
                    EditError::Invalid(why)
                });
            }
            // The member is listed, but has no lasting vote yet. The edit continues the change that adds it.
            Edit::Add(node) => {
                let index = self.index_of(node.id)?;
                members.nodes[index] = completed(present, node);
            }
            Edit::Promote(id) | Edit::Demote(id) => {
                let index = self.index_of(*id)?;
                let is_voting = matches!(edit, Edit::Promote(_));
                members.nodes[index] = wanted.nodes[index].voting(is_voting);
            }
            Edit::Move(node) => {
                let index = self.index_of(node.id)?;
                let old = &wanted.nodes[index];
                let moved = if old.is_witness() { node.as_witness() } else { node.clone() };
                members.nodes[index] = Node { app_port: old.app_port, ..moved.voting(old.is_voting()) };
            }
            Edit::Remove(id) if present.contains(*id) || wanted.contains(*id) => {
                members.nodes.retain(|node| node.id != *id)
            }
            Edit::Remove(id) => return Err(EditError::AlreadyDone(self.no_such_member(*id))),
            _ => return Err(EditError::Invalid("this release does not know that change".to_owned())),
        }
        // A whole list states the caller's intent for every member, so it cannot drop one by accident.
        if !matches!(edit, Edit::Set(_)) {
            self.check_replacements(&members)?;
        }
        check_roles(present, &members).map_err(EditError::Invalid)?;
        members.verify_witnesses().map_err(|error| EditError::Invalid(error.to_string()))?;
        Ok(members)
    }

    /// Whether the id of `node` belongs to a present member that is a voter already, or has another address.
    fn conflicts_with_member(&self, node: &Node) -> bool {
        let Some(known) = self.present.get(node.id) else { return false };
        votes(&self.before, node.id) || !stays_reachable(known, &completed(&self.present, node))
    }

    /// The successor that was promoted before the last step of the unfinished change (see `step.rs`).
    pub(super) fn early_voter(&self) -> Option<MemberId> {
        self.present.voters().map(|node| node.id).find(|member| !votes(&self.before, *member))
    }

    /// The index of a member in the target member list.
    fn index_of(&self, id: MemberId) -> Result<usize, EditError> {
        self.wanted.nodes.iter().position(|node| node.id == id).ok_or_else(|| {
            EditError::Invalid(if self.present.contains(id) {
                format!("the unfinished change removes member {id}: {CANCEL_OR_RESTATE}")
            } else {
                self.no_such_member(id)
            })
        })
    }

    fn no_such_member(&self, id: MemberId) -> String {
        format!("there is no member {id}: the members are {}", id_list(&self.present.nodes))
    }

    /// Refuses an edit that would drop a future voter from the membership change in progress, if that voter
    /// is meant to replace current voters.
    fn check_replacements(&self, after: &MemberSet) -> Result<(), EditError> {
        let leaving: Vec<Node> =
            self.before.voters().filter(|node| !votes(&self.wanted, node.id)).cloned().collect();
        if leaving.is_empty() {
            return Ok(());
        }
        let mut future_voters = self.wanted.voters().filter(|node| !votes(&self.before, node.id));
        match future_voters.find(|node| !votes(after, node.id)) {
            Some(Node { id, .. }) => Err(EditError::Invalid(format!(
                "without member {id}, the unfinished change would still take the vote of {}: {CANCEL_OR_RESTATE}",
                id_list(&leaving)
            ))),
            None => Ok(()),
        }
    }
}

pub(super) fn votes(members: &MemberSet, id: MemberId) -> bool {
    members.get(id).is_some_and(Node::is_voting)
}

/// Refuses to turn a member into a witness, or the reverse. The set would count on a process that stops at
/// that change [V7-72].
pub(super) fn check_roles(present: &MemberSet, wanted: &MemberSet) -> Result<(), String> {
    let changes_role =
        |new: &&Node| present.get(new.id).is_some_and(|old| old.is_witness() != new.is_witness());
    match wanted.nodes.iter().find(changes_role) {
        Some(Node { id, .. }) => Err(format!(
            "member {id} cannot change between a witness and a member that runs the service: replace it by a \
             member with another id"
        )),
        None => Ok(()),
    }
}

fn id_list(nodes: &[Node]) -> String {
    nodes.iter().map(|node| node.id.to_string()).collect::<Vec<_>>().join(", ")
}

/// Checks a list of wanted members for errors that do not depend on the present set.
///
/// # Errors
/// When the list is too long, or names a member twice.
pub fn check_list(nodes: &[Node]) -> Result<(), String> {
    let mut seen = BTreeSet::new();
    if nodes.len() > MAX_LISTED {
        Err(format!("the list has {} members, and may have {MAX_LISTED}", nodes.len()))
    } else if let Some(node) = nodes.iter().find(|node| !seen.insert(node.id)) {
        Err(format!("the list names member {} twice", node.id))
    } else {
        Ok(())
    }
}

/// Whether two lists have the same members, in any order.
pub(super) fn is_same(one: &MemberSet, other: &MemberSet) -> bool {
    let has = |node: &Node| {
        other
            .get(node.id)
            .is_some_and(|known| is_same_entry(node, known) && node.is_voting() == known.is_voting())
    };
    one.nodes.len() == other.nodes.len() && one.nodes.iter().all(has)
}

/// Whether `members` already reflects the edit. Always false for a cancellation, because its result cannot be
/// derived from the edit alone.
#[must_use]
pub fn is_met(members: &MemberSet, edit: &Edit) -> bool {
    let has = |node: &Node| members.get(node.id) == Some(&completed(members, node));
    match edit {
        Edit::Add(node) => has(node),
        Edit::Set(nodes) => nodes.len() == members.nodes.len() && nodes.iter().all(has),
        Edit::Move(node) => members.get(node.id).is_some_and(|known| is_same_entry(known, node)),
        Edit::Promote(id) => votes(members, *id),
        Edit::Demote(id) => members.contains(*id) && !votes(members, *id),
        Edit::Remove(id) => !members.contains(*id),
        _ => false,
    }
}

/// Like [`is_met`] for the present members, but does not rely on an early vote, which may be taken back.
#[must_use]
pub fn is_settled(present: &MemberSet, early_voter: Option<MemberId>, edit: &Edit) -> bool {
    is_met(present, edit) && early_voter.is_none_or(|member| !named_by(edit).contains(&member))
}

/// The members after one edit. The configuration cookie belongs to the application, and is kept.
///
/// # Errors
/// When the edit adds an existing member, or changes an unknown one.
pub fn edited(present: &MemberSet, edit: &Edit) -> Result<MemberSet, String> {
    Ok(Lists::plain(present).judge(edit)?)
}

/// The members that `edit` adds, gives a new address, makes voters, or names in a complete member list.
#[must_use]
pub fn named_by(edit: &Edit) -> Vec<MemberId> {
    match edit {
        Edit::Add(node) | Edit::Move(node) => vec![node.id],
        Edit::Promote(id) => vec![*id],
        Edit::Set(nodes) => nodes.iter().map(|node| node.id).collect(),
        _ => Vec::new(),
    }
}
