//! The checks of a move for a member that runs release 1.1.0 or older. Such a member takes any replica that answers with the right id.

use std::time::Duration;

use rsl_core::node::is_same_place;
use rsl_core::types::{MemberId, Node};
use rsl_core::wire::admin::Edit;

use super::set::Set;
use crate::tool::ask::{find, learn_address};

const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const FORCE: &str = "--force makes the change all the same";

/// Checks each member that the edit moves. `asked` is the member that gets the command.
pub(super) fn check_moves(set: &Set, edit: &Edit, asked: MemberId) -> Result<(), String> {
    let nodes = match edit {
        Edit::Move(node) => std::slice::from_ref(node),
        Edit::Set(nodes) => nodes,
        _ => &[],
    };
    let mut moved = nodes
        .iter()
        .filter_map(|new| Some((set.members.get(new.id).filter(|old| !is_same_place(old, new))?, new)));
    moved.try_for_each(|(old, new)| check_move(old, new, set.node(asked)?))
}

/// Refuses unless the member runs at its new address, and only there.
fn check_move(old: &Node, new: &Node, asked: &Node) -> Result<(), String> {
    let id = new.id;
    let (_, (status, announcement)) = find(&learn_address(new), PROBE_TIMEOUT).map_err(|why| {
        format!("member {id} does not answer at its new address: {why}; start it there first ({FORCE})")
    })?;
    if status.header.member != id {
        return Err(format!("member {} answers at the new address of member {id}", status.header.member));
    }
    let ours = find(&learn_address(asked), PROBE_TIMEOUT).ok().and_then(|(_, (_, own))| own?.claim.settled);
    let theirs = announcement.and_then(|own| own.claim.settled);
    if let Some((theirs, ours)) = theirs.zip(ours).filter(|(theirs, ours)| theirs != ours) {
        return Err(format!(
            "the member {id} at the new address belongs to another set: its set is {theirs}, and this one is {ours}"
        ));
    }
    if let Some(port) = announcement.map(|own| own.rsl_port).filter(|port| *port != new.rsl_port) {
        return Err(format!("member {id} takes packets on port {port}: correct its address ({FORCE})"));
    }
    if status.header.configuration == 0 {
        return Err(format!(
            "the replica at the new address does not have the directory of member {id}: move the directory there, or replace the \
             member with `rsl member remove` and `rsl member add`"
        ));
    }
    // One process may answer at both addresses, as when a name replaces an IP address. A legacy replica does not identify its process.
    let process = announcement.map(|own| own.incarnation);
    let at_old =
        find(&learn_address(old), PROBE_TIMEOUT).ok().filter(|(_, (status, _))| status.header.member == id);
    if at_old.is_some_and(|(_, (_, other))| process.is_none() || other.map(|own| own.incarnation) != process)
    {
        return Err(format!(
            "member {id} still runs at its old address. A copy of its directory lacks what it has acknowledged since: stop both \
             replicas, move the directory again, and start only the new one ({FORCE})"
        ));
    }
    Ok(())
}
