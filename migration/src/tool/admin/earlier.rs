//! Fallbacks for sets in which some members run the legacy library or an earlier release.
//!
//! A current replica makes its own checks, and the tool only asks for the result. For older replicas, the
//! tool has to do three things itself:
//!
//! - Find a legacy primary. A legacy replica answers nothing but status queries, so the tool compares the
//!   statuses of the members.
//! - Make sure that a primary still leads. One that is cut off keeps its role for a while, although the
//!   others may have elected a successor. Before release 1.3.0 it cannot be told to ask a majority, so the
//!   tool asks the other members whom they follow.
//! - Check a member's new address. Release 1.1.0 accepts any replica there that has the right id, even one
//!   with an empty or copied directory.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rsl_core::types::{Decree, MemberId, MemberSet, Node};
use rsl_core_node::is_same_place;
use rsl_core_protocol::wire::StatusResponse;
use rsl_core_protocol::wire::admin::{Description, Edit};

use super::contact::{Contact, RUNS_LEGACY, UNCONFIRMED, legacy_status};
use super::savers::READY_TIMEOUT;
use super::set::{Primary, Set, Step};
use crate::tool::ask::{Answer, find, for_all, learn_address};

/// The roles in a status response [WIRE-96].
const PRIMARY: u32 = 1;
const SECONDARY: u32 = 2;

const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const FORCE_HINT: &str = "--force makes the change all the same";

impl Set {
    /// The status of member `id` if it is a legacy replica. `None` if it is silent, or runs a release that
    /// takes commands.
    pub(super) fn legacy_status(&self, id: MemberId) -> Option<StatusResponse> {
        // The replica on the command line is known not to be legacy. Its address may be unreachable from
        // here, so asking it could cost a timeout.
        let node = self.members.get(id)?;
        if id == self.named() {
            return None;
        }
        legacy_status(&learn_address(node)).filter(|status| status.header.member == id)
    }

    /// The statuses of the legacy members in a [survey](Self::survey). Silent members are not asked again,
    /// because that would double the wait for them.
    fn legacy_statuses(&self, all: &BTreeMap<MemberId, Result<Contact, String>>) -> Vec<StatusResponse> {
        all.iter()
            .filter(|(_, contact)| contact.as_ref().is_err_and(|why| why.contains(RUNS_LEGACY)))
            .filter_map(|(id, _)| self.legacy_status(*id))
            .collect()
    }

    /// The legacy primary that one of these members follows. A primary's own status is not enough, because a
    /// deposed one keeps the role.
    pub(super) fn legacy_primary<'a>(
        &self,
        members: impl Iterator<Item = &'a Contact>,
    ) -> Option<(MemberId, Decree)> {
        let followed: BTreeSet<MemberId> = members.map(|member| member.description.primary).collect();
        let statuses = followed.into_iter().filter_map(|id| self.legacy_status(id));
        let newest =
            statuses.filter(|status| status.state == PRIMARY).max_by_key(|status| status.header.decree)?;
        Some((newest.header.member, newest.header.decree))
    }

    /// Finds the primary when only legacy members answer. It is the member that reports that role, provided
    /// that a majority reports being primary or secondary.
    pub(super) fn primary_of_legacy_set(&self) -> Option<(MemberId, Decree)> {
        let statuses =
            for_all(&self.members.nodes, |node| self.legacy_status(node.id).ok_or_else(String::new));
        let current =
            || statuses.iter().flatten().filter(|status| status.header.configuration >= self.configuration);
        let works = |id| {
            current().any(|status| status.header.member == id && matches!(status.state, PRIMARY | SECONDARY))
        };
        let primary =
            current().filter(|status| status.state == PRIMARY).max_by_key(|status| status.header.decree)?;
        if !self.members.has_majority(works) {
            return None;
        }
        Some((primary.header.member, primary.header.decree))
    }
}

impl Primary {
    /// A decree up to which the log contains every acknowledged request.
    fn acknowledged(&self) -> Decree {
        match self {
            Primary::Ours(contact) => contact.description.passed,
            // A legacy status gives only the accepted decree, which is at least the committed one. The
            // secondaries learn of its commit with the next heartbeat, so a wait for it ends.
            Primary::Legacy(_, accepted) => *accepted,
        }
    }
}

/// Checks that member `id` is ready by asking that member, because a legacy primary does not report who
/// follows it.
pub(super) fn check_ready_at_member(set: &Set, id: MemberId) -> Step<()> {
    let is_working_legacy =
        || set.legacy_status(id).is_some_and(|status| matches!(status.state, PRIMARY | SECONDARY));
    match set.contact(id) {
        Ok(member) if member.description.unready.is_empty() => Step::Done(()),
        Ok(member) => Step::Waits(format!("member {id} is not ready: {}", member.description.unready)),
        Err(_) if is_working_legacy() => Step::Done(()),
        Err(why) => Step::Waits(format!("member {id} catches up or is down: {why}")),
    }
}

/// Checks the claim of member `id` to lead, by asking all members whom they follow.
pub(super) fn check_claim(set: &mut Set, id: MemberId) -> Step<()> {
    let all = set.survey();
    let legacy = set.legacy_statuses(&all);
    let primary_of = |member: MemberId| match all.get(&member)? {
        Ok(contact) => Some(contact.description.primary),
        // A legacy member names no primary, but the ballot of its newest log entry does.
        Err(_) => legacy
            .iter()
            .find(|status| status.header.member == member)
            .map(|status| status.header.ballot.member),
    };
    confirm_primary(&set.members, id, primary_of)
}

/// Accepts the claim of member `id` if a majority does not contradict it. `primary_of` gives the primary that
/// a member follows, or `None` if the member has not answered. Silence does not count against the claim,
/// because the tool's machine may be unable to reach that member.
fn confirm_primary(
    members: &MemberSet,
    id: MemberId,
    primary_of: impl Fn(MemberId) -> Option<MemberId>,
) -> Step<()> {
    if members.has_majority(|member| primary_of(member).is_none_or(|primary| primary == id)) {
        Step::Done(())
    } else {
        Step::Waits(format!("member {id} {UNCONFIRMED}"))
    }
}

/// Has a checkpoint saved that contains every acknowledged request, although `primary` may have been deposed.
/// `save` gets the highest decree that a working member reports.
///
/// If the tool does not reach a majority and its primary, a successor may have acknowledged more. A primary
/// that takes commands must then prove that it still leads, by committing another entry.
pub(super) fn save_acknowledged(
    set: &mut Set,
    primary: &Primary,
    save: impl FnOnce(&mut Set, Decree) -> Result<Contact, String>,
) -> Result<Contact, String> {
    let all = set.survey();
    let known = last_acknowledged(primary, all.values().flatten().map(|member| &member.description));
    // Legacy members may have elected a successor of `primary`. They report only the decree that they have
    // accepted.
    let decree = set
        .legacy_statuses(&all)
        .into_iter()
        .filter(|status| matches!(status.state, PRIMARY | SECONDARY))
        .map(|status| status.header.decree)
        .fold(known, Ord::max);
    let is_confirmed = set.members.has_majority(|id| has_reachable_primary(&all, id));
    let saved = save(set, decree)?;
    if !is_confirmed && let Primary::Ours(primary) = primary {
        await_commit(set, primary)?;
    }
    Ok(saved)
}

/// The highest committed decree that `primary` or one of these members reports. A member that neither leads
/// nor is ready does not count, because it may have another history.
fn last_acknowledged<'a>(primary: &Primary, members: impl Iterator<Item = &'a Description>) -> Decree {
    members
        .filter(|description| description.primary == description.member || description.unready.is_empty())
        .map(|description| description.passed)
        .fold(primary.acknowledged(), Ord::max)
}

/// Whether a member has answered the survey, and so has its primary. A legacy member names no primary, so its
/// own answer is enough.
fn has_reachable_primary(all: &BTreeMap<MemberId, Result<Contact, String>>, id: MemberId) -> bool {
    // Without a description, the member's own entry decides. Its error says whether it is legacy or silent.
    let must_have_answered = match all.get(&id) {
        Some(Ok(member)) => member.description.primary,
        Some(Err(_)) | None => id,
    };
    match all.get(&must_have_answered) {
        Some(Ok(_)) => true,
        Some(Err(why)) => why.contains(RUNS_LEGACY),
        None => false,
    }
}

/// Waits until `primary` has committed another entry, which a deposed primary cannot do. This also works in
/// an idle set, because saving a checkpoint needs one more log entry.
fn await_commit(set: &mut Set, primary: &Contact) -> Result<(), String> {
    let id = primary.id();
    set.wait(READY_TIMEOUT, |set| {
        let current = set.contact(id)?;
        if current.leads() && current.description.passed > primary.description.passed {
            return Ok(Step::Done(()));
        }
        Ok(Step::Waits(format!(
            "no majority confirms that member {id} still leads, so the checkpoint may lack acknowledged requests: repeat the command"
        )))
    })
}

/// Checks each member that the edit moves. `asked` is the member that gets the command.
pub(super) fn check_moves(set: &Set, edit: &Edit, asked: MemberId) -> Result<(), String> {
    let nodes = match edit {
        Edit::Move(node) => std::slice::from_ref(node),
        Edit::Set(nodes) => nodes,
        _ => &[],
    };
    for new in nodes {
        if let Some(old) = set.members.get(new.id)
            && !is_same_place(old, new)
        {
            check_move(old, new, set.node(asked)?)?;
        }
    }
    Ok(())
}

/// One process may answer at two addresses, as when a name replaces an IP address. A legacy replica does not
/// identify its process.
fn is_same_process(one: &Answer, other: &Answer) -> bool {
    match (one.announcement, other.announcement) {
        (Some(one), Some(other)) => one.incarnation == other.incarnation,
        _ => false,
    }
}

/// Refuses unless the member runs at its new address, and only there.
fn check_move(old: &Node, new: &Node, asked: &Node) -> Result<(), String> {
    let id = new.id;
    let (_, at_new) = find(&learn_address(new), PROBE_TIMEOUT).map_err(|why| {
        format!("member {id} does not answer at its new address: {why}; start it there first ({FORCE_HINT})")
    })?;
    let Answer { status, announcement } = &at_new;
    if status.header.member != id {
        return Err(format!("member {} answers at the new address of member {id}", status.header.member));
    }

    let our_set =
        find(&learn_address(asked), PROBE_TIMEOUT).ok().and_then(|(_, answer)| answer.settled_set());
    if let (Some(theirs), Some(ours)) = (at_new.settled_set(), our_set)
        && theirs != ours
    {
        return Err(format!(
            "the member {id} at the new address belongs to another set: its set is {theirs}, and this one is {ours}"
        ));
    }
    if let Some(port) = announcement.map(|own| own.rsl_port).filter(|port| *port != new.rsl_port) {
        return Err(format!("member {id} takes packets on port {port}: correct its address ({FORCE_HINT})"));
    }
    if status.header.configuration == 0 {
        return Err(format!(
            "the replica at the new address does not have the directory of member {id}: move the directory there, or replace the \
             member with `rsl member remove` and `rsl member add`"
        ));
    }

    if let Ok((_, at_old)) = find(&learn_address(old), PROBE_TIMEOUT)
        && at_old.status.header.member == id
        && !is_same_process(&at_old, &at_new)
    {
        return Err(format!(
            "member {id} still runs at its old address. A copy of its directory lacks what it has acknowledged since: stop both \
             replicas, move the directory again, and start only the new one ({FORCE_HINT})"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::member::Member;

    #[test]
    fn a_primary_that_the_others_have_left_ends_no_transfer() {
        let nodes =
            ["1@a:4000", "2@b:4000", "3@c:4000"].map(|text| text.parse::<Member>().unwrap().node().unwrap());
        let [first, second, _] = nodes.each_ref().map(|node| node.id);
        let members = MemberSet { nodes: nodes.to_vec(), ..MemberSet::default() };
        for (of_others, is_done) in
            [(Some(first), true), (None, true), (Some(second), false), (Some(MemberId::EMPTY), false)]
        {
            let primary_of = |member| if member == first { Some(first) } else { of_others };
            assert_eq!(matches!(confirm_primary(&members, first, primary_of), Step::Done(())), is_done);
        }
    }

    #[test]
    fn a_backup_covers_what_the_successor_of_a_deposed_primary_has_acknowledged() {
        let [deposed, successor, secondary] = [1, 2, 3].map(MemberId::from_number);
        let primary = Primary::Legacy(deposed, Decree(5));
        for (member, unready, passed, expected) in [
            (successor, "it lags", 9, 9),
            (secondary, "", 8, 8),
            (secondary, "", 4, 5),
            (secondary, "it differs", 9, 5),
        ] {
            let description = Description {
                member,
                primary: successor,
                passed: Decree(passed),
                unready: unready.to_owned(),
                ..Description::default()
            };
            assert_eq!(last_acknowledged(&primary, std::iter::once(&description)), Decree(expected));
        }
    }
}
