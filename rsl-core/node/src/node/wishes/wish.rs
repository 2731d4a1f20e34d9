//! An operator's wish for other members. The member that receives it offers it to each primary until the configuration records it.

use std::collections::BTreeSet;
use std::fmt;

use bytes::Bytes;

use super::step::{is_at, is_same};
use crate::changes::edited;
use crate::types::{MemberId, MemberSet, Node};
use crate::wire::Obstacle;
use crate::wire::admin::Edit;

/// The progress of a wish.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WishState {
    /// Only this member knows the wish, and would forget it at a restart.
    Offered(Obstacle),
    /// The wish is committed, so each primary continues it.
    Recorded(Obstacle),
    /// The set has the wanted members, and the members that the edit names are ready.
    Done,
    /// The wish was given up because of this obstacle.
    Refused(Obstacle),
    /// The edit does not fit the members, or its result is not a valid set.
    Invalid(String),
}

/// Makes the application's cookie for these members.
pub type CookieMaker = Box<dyn Fn(&MemberSet) -> Bytes + Send>;

/// A change of the wanted members.
pub struct Wish {
    /// What changes.
    pub edit: Edit,
    /// Makes the new configuration cookie. `None` keeps the present cookie.
    pub cookie: Option<CookieMaker>,
    /// The caller repeats the wish, which may have been fulfilled since the first attempt.
    pub is_repeated: bool,
    /// The change is made even if no majority of the new voters works.
    pub is_forced: bool,
    /// The features that the new members have announced.
    pub newcomers: Vec<(MemberId, u64)>,
    /// Receives the state several times a second. Returning false withdraws the wish, unless it is recorded already.
    pub watch: Box<dyn FnMut(&WishState) -> bool + Send>,
}

impl fmt::Debug for Wish {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Wish").field("edit", &self.edit).finish_non_exhaustive()
    }
}

/// Whether these members are what the edit asks for.
#[must_use]
pub fn is_met(members: &MemberSet, edit: &Edit) -> bool {
    applied(members, edit).is_some_and(|after| is_same(&after, members))
}

/// Like [`edited`], but an edit that is already made changes nothing. `None` if the edit does not fit these members.
pub(super) fn applied(members: &MemberSet, edit: &Edit) -> Option<MemberSet> {
    match edit {
        Edit::Add(node) if let Some(known) = members.get(node.id) => match node.is_voting() {
            _ if !is_at(known, node) => None,
            true => edited(members, &Edit::Promote(node.id)).ok(),
            false => Some(members.clone()).filter(|_| !known.is_voting()),
        },
        Edit::Remove(id) if !members.contains(*id) => Some(members.clone()),
        _ => edited(members, edit).ok(),
    }
}

/// Refuses a new edit that names the wrong member. An edit that continues an unfinished change is allowed.
pub(super) fn check_edit(present: &MemberSet, wanted: &MemberSet, edit: &Edit) -> Result<(), String> {
    const RESTATE: &str = "state all wanted members instead, as with `rsl member set`";
    let votes = |members: &MemberSet, id| members.get(id).is_some_and(Node::is_voting);
    match edit {
        Edit::Set(nodes) => {
            let mut seen = BTreeSet::new();
            if let Some(node) = nodes.iter().find(|node| !seen.insert(node.id)) {
                return Err(format!("the list names member {} twice", node.id));
            }
        }
        // The change would continue without the member that is to replace the others.
        Edit::Remove(id) | Edit::Demote(id) if votes(wanted, *id) && !votes(present, *id) => {
            let leaving = present.voters().filter(|node| !votes(wanted, node.id));
            let leaving = leaving.map(|node| node.id.to_string()).collect::<Vec<_>>().join(", ");
            if !leaving.is_empty() {
                return Err(format!(
                    "without member {id}, the unfinished change would still take the vote of {leaving}: {RESTATE}"
                ));
            }
        }
        Edit::Promote(id) | Edit::Demote(id) | Edit::Move(Node { id, .. })
            if present.contains(*id) && !wanted.contains(*id) =>
        {
            return Err(format!("the unfinished change removes member {id}: {RESTATE}"));
        }
        _ => {}
    }
    let continues = match edit {
        Edit::Add(node) => present
            .get(node.id)
            .is_some_and(|known| is_at(known, node) && !known.is_voting() && node.is_voting()),
        Edit::Remove(id) => present.contains(*id),
        _ => false,
    };
    if continues {
        return Ok(());
    }
    // A member that is still in the set cannot be added again at another address.
    matches!(edit, Edit::Add(_)).then(|| edited(present, edit)).transpose()?;
    edited(wanted, edit).map(drop)
}

/// The members that the edit adds, moves, promotes or lists.
#[must_use]
pub fn named_by(edit: &Edit) -> Vec<MemberId> {
    match edit {
        Edit::Add(node) | Edit::Move(node) => vec![node.id],
        Edit::Promote(id) => vec![*id],
        Edit::Set(nodes) => nodes.iter().map(|node| node.id).collect(),
        _ => Vec::new(),
    }
}
