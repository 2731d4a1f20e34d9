//! `rsl member`: lists the members of a running set, and adds, removes, moves, promotes or demotes them.
//!
//! Normally the tool only submits the change as a *wish*, and the set takes the steps (`wish.rs`).

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use comfy_table::{ContentArrangement, Table, presets};
use rsl_core::node::{check_list, could_found_second_set, is_met, is_same_place};
use rsl_core::settings::forms::member_entries;
use rsl_core::types::{Decree, MemberId, MemberSet, Node, ProtocolVersion};
use rsl_core::wire::Obstacle;
use rsl_core::wire::admin::{Edit, Request};
use serde_json::{Value, json};

use super::backup::give_checkpoint;
use super::contact::{Contact, RUNS_LEGACY};
use super::earlier::{check_moves, works_by_its_own_word};
use super::set::{Primary, Set, Step};
use super::wish::{fulfil, refusal};
use super::{Common, Done, line, member_id};
use crate::common::member::Member;
use crate::common::text_input::values::warn_about;
use crate::tool::ask::host;

/// The advice after a forced change, when the removed members may still have the only copies of the data.
const KEEP_FORMER: &str = "keep former members running until `rsl member list` shows a primary";

/// List, set, add, promote, demote, move or remove the members of a running set, or cancel such a change.
///
/// Changes need the setting `admin` at any member, and --force needs it at the primary; see
/// docs/ADMINISTRATION.md. Exit code 0: done; 1: refused, or not known.
#[derive(Debug, clap::Args)]
pub(crate) struct MemberArgs {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Show the members, whether they vote, and their state. It needs no permission.
    List(Common),
    /// Make the members of the set those of a list.
    ///
    /// Start the new replicas first, without a list of members. They follow without a vote until they have
    /// caught up. Then one change gives them their votes and removes the members that the list lacks. The set
    /// continues by itself if this command ends, or the primary fails, unless it has a legacy member. Another
    /// list replaces this one.
    Set {
        #[command(flatten)]
        common: Common,
        /// All wanted members: ID@HOST:PORT[:LEARNPORT], or the id alone for one that is a member already.
        /// Commas, semicolons, spaces or line ends separate up to 64 of them.
        #[arg(value_name = "LIST", required = true)]
        members: Vec<String>,
        #[command(flatten)]
        force: Force,
    },
    /// End an unfinished change, and return to the members from before it.
    ///
    /// Members that it has moved keep their new addresses. It fails if no change is unfinished.
    Cancel(Common),
    /// Add a member. It joins without a vote, and gets one when it has caught up.
    ///
    /// Start its replica first, without a list of members. The same command continues one that was
    /// interrupted.
    Add {
        #[command(flatten)]
        common: Common,
        /// The new member: ID@HOST:PORT[:LEARNPORT]. An IPv6 address stands in brackets.
        #[arg(value_name = "NEW", value_parser = new_member)]
        node: Node,
        /// Leave it without a vote.
        #[arg(long)]
        non_voting: bool,
        /// Give it its vote at once: for sets with legacy members or earlier releases.
        #[arg(long, conflicts_with = "non_voting")]
        voting: bool,
        #[command(flatten)]
        force: Force,
    },
    /// Give a non-voting member its vote, when it has caught up.
    Promote(Change),
    /// Take a member's right to vote. It keeps applying requests and serving reads, but counts for no
    /// majority and never leads.
    Demote(Change),
    /// Give a member another address.
    ///
    /// Stop its replica, move its directory if the machine changes, and start it at the new address. Then run
    /// this command, while a majority of the other members runs. It waits until the member has caught up.
    Move {
        #[command(flatten)]
        common: Common,
        /// The member with its new address: ID@HOST:PORT[:LEARNPORT].
        #[arg(value_name = "MOVED", value_parser = new_member)]
        node: Node,
        #[command(flatten)]
        force: Force,
    },
    /// Remove a member. Its replica stays inactive until it is ended.
    Remove(Change),
}

#[derive(Debug, clap::Args)]
struct Change {
    #[command(flatten)]
    common: Common,
    /// The id of the member.
    #[arg(value_parser = member_id)]
    id: MemberId,
    #[command(flatten)]
    force: Force,
}

#[derive(Clone, Copy, Debug, clap::Args)]
struct Force {
    /// Make the change although members do not answer, and wait for nobody. Without a majority the set stops
    /// until one runs.
    #[arg(long)]
    force: bool,
}

fn new_member(text: &str) -> Result<Node, String> {
    let node = text.parse::<Member>().map_err(|error| error.to_string())?.node()?;
    let alone = MemberSet { nodes: vec![node.voting(true)], ..MemberSet::default() };
    alone.verify(ProtocolVersion::V6).map(|()| node).map_err(|why| why.to_string())
}

impl MemberArgs {
    pub(crate) fn run(self) -> ExitCode {
        match self.command {
            Command::List(common) => common.run("member list", |set| Ok(list(set))),
            Command::Set { common, members, force: Force { force } } => common.run("member set", |set| {
                let wanted = set.primary()?.wanted().and_then(|state| state.wanted).unwrap_or_default();
                let is_id = |text: &str| known(set, text, &wanted).is_ok();
                let entries = member_entries(&members.join(","), is_id);
                let nodes =
                    entries.iter().map(|entry| listed(set, entry, &wanted)).collect::<Result<Vec<_>, _>>()?;
                check_list(&nodes)?;
                warn_about(&nodes);
                grow(set, |set| change(set, Edit::Set(nodes), force))?;
                let names = names(&set.members);
                let advice = if force { KEEP_FORMER } else { "the replicas of former ones can be ended" };
                Ok(changed(set, format_args!("the members are {names}; {advice}")))
            }),
            Command::Cancel(common) => common.run("member cancel", |set| {
                change(set, Edit::Cancel, false)?;
                let names = names(&set.members);
                Ok(changed(set, format_args!("the change is cancelled, and the members are {names}")))
            }),
            Command::Add { common, node, non_voting, voting, force: Force { force } } => {
                common.run("member add", |set| {
                    let node = node.voting(node.is_voting() && !non_voting);
                    if voting {
                        grow(set, |set| add_at_once(set, node.voting(true), force))?;
                    } else {
                        grow(set, |set| change(set, Edit::Add(node.clone()), force))?;
                    }
                    if !force {
                        catch_up(set, node.id)?;
                    }
                    let how = if node.is_voting() { "" } else { " without a vote" };
                    Ok(changed(set, format_args!("member {} is added{how}", node.id)))
                })
            }
            Command::Promote(Change { common, id, force: Force { force } }) => {
                common.run("member promote", |set| {
                    let id = set.meant(id);
                    change(set, Edit::Promote(id), force)?;
                    Ok(changed(set, format_args!("member {id} votes")))
                })
            }
            Command::Demote(Change { common, id, force: Force { force } }) => {
                common.run("member demote", |set| {
                    let id = set.meant(id);
                    change(set, Edit::Demote(id), force)?;
                    Ok(changed(set, format_args!("member {id} is a non-voting member")))
                })
            }
            Command::Move { common, node, force: Force { force } } => common.run("member move", |set| {
                let new = Node { id: set.meant(node.id), ..node };
                change(set, Edit::Move(new.clone()), force)?;
                if !force {
                    catch_up(set, new.id).map_err(|why| format!("the address is changed, but {why}"))?;
                }
                Ok(changed(set, format_args!("member {} is at {}:{}", new.id, host(&new), new.rsl_port)))
            }),
            Command::Remove(Change { common, id, force: Force { force } }) => {
                common.run("member remove", |set| {
                    let id = set.meant(id);
                    change(set, Edit::Remove(id), force)?;
                    Ok(if force {
                        changed(set, format_args!("member {id} is removed; {KEEP_FORMER}"))
                    } else {
                        changed(set, format_args!("member {id} is removed, and its replica can be ended"))
                    })
                })
            }
        }
    }
}

/// The entry of a present or wanted member. It has a vote if the member votes, or is about to.
fn known(set: &Set, id: &str, wanted: &MemberSet) -> Result<Node, String> {
    let id = set.meant(member_id(id)?);
    let node = wanted.get(id).map_or_else(|| set.node(id), Ok)?;
    Ok(node.voting(node.is_voting() || set.node(id).is_ok_and(Node::is_voting)))
}

/// Parses an entry of the list of `rsl member set`.
fn listed(set: &Set, entry: &str, wanted: &MemberSet) -> Result<Node, String> {
    if !entry.contains('@') {
        return known(set, entry, wanted);
    }
    let node = new_member(entry).map_err(|why| format!("{entry:?}: {why}"))?;
    Ok(Node { id: set.meant(node.id), ..node })
}

/// Applies the edit to the members. Unless `force` is set, waits for the primary of the new members.
fn change(set: &mut Set, edit: Edit, force: bool) -> Result<(), String> {
    let primary = set.primary()?;
    // An earlier release does not answer `wanted`, and neither does a primary that has stopped. A second
    // question tells them apart.
    let takes_wishes = primary.wanted().is_some() || primary.again().is_err();
    if takes_wishes && !force {
        announce(set, &edit);
        let before = set.members.clone();
        fulfil(set, &edit).map_err(|why| with_progress(set, &before, why))?;
        return await_primary(set);
    }
    // A forced change, or a change at an earlier release, is made directly instead of through a wish.
    match edit {
        Edit::Set(_) | Edit::Cancel if !takes_wishes => {
            Err(refusal(&edit, &Obstacle::EarlierPrimary(primary.id())))
        }
        Edit::Promote(_) | Edit::Demote(_) | Edit::Move(_)
            if !takes_wishes && is_met(&set.members, &edit) =>
        {
            Ok(())
        }
        // A forced addition. If an interrupted one has left the member without a vote, only its vote is set.
        Edit::Add(node) if takes_wishes => match set.members.get(node.id) {
            Some(known) if !known.is_voting() && is_same_place(known, &node) => change_at_once(
                set,
                if node.is_voting() { Edit::Promote(node.id) } else { Edit::Demote(node.id) },
                force,
            ),
            _ => add_at_once(set, node, force),
        },
        Edit::Add(node) => {
            // At an earlier release the tool takes both steps itself: add without a vote, then promote.
            if !is_met(&set.members, &Edit::Add(node.voting(false))) {
                add_at_once(set, node.voting(false), force)?;
            }
            if node.is_voting() { change(set, Edit::Promote(node.id), force) } else { Ok(()) }
        }
        Edit::Promote(id) if !force => {
            catch_up(set, id).and_then(|()| change_at_once(set, Edit::Promote(id), force))
        }
        edit => {
            (!force).then(|| check_moves(set, &edit, primary.id())).transpose()?;
            change_at_once(set, edit, force)
        }
    }
}

/// Makes a change that may add members, and warns if a member that still has the earlier list in its settings
/// could start a second set after losing its disk. The tool cannot see those settings. It warns after a
/// failure too, because a failed change may have added members.
fn grow(set: &mut Set, change: impl FnOnce(&mut Set) -> Result<(), String>) -> Result<(), String> {
    let before = set.members.clone();
    let result = change(set);
    if before.nodes.iter().any(|node| could_found_second_set(node.id, &before, &set.members, false)) {
        set.progress(format_args!(
            "warning: a member that loses its disk and starts with the earlier list ({}) could found a second, \
             empty set. Put the present members' list and wait_for_all_founders into the settings of the \
             members, or from protocol version 4 no list (see docs/RECOVERY.md#a-lost-disk)",
            names(&before)
        ));
    }
    result
}

/// Adds to the error of a change which part of it is done.
fn with_progress(set: &mut Set, before: &MemberSet, why: String) -> String {
    if let Some(state) = set.contact(set.named()).ok().and_then(|named| named.wanted()) {
        set.learn(state.configuration, &state.members);
    }
    if set.members.nodes == before.nodes {
        why
    } else {
        format!("{why}. The members so far are {}", names(&set.members))
    }
}

/// Adds a member without a wish. If the primary reports no checkpoint for it to start from, tries to give the
/// primary one first.
fn add_at_once(set: &mut Set, node: Node, force: bool) -> Result<(), String> {
    let primary = set.primary()?;
    let lacks_one = primary.said.checkpoint == Decree::ZERO && !set.members.contains(node.id);
    // A failure here is not fatal: the checkpoint of a bootstrap is enough for a new member, and only the
    // primary knows whether it has one.
    let lack = lacks_one.then(|| give_checkpoint(set, &primary).err()).flatten();
    if let Some(why) = &lack {
        set.progress(format_args!("no checkpoint was taken: {why}"));
    }
    change_at_once(set, Edit::Add(node), force).map_err(|why| match lack {
        Some(lack) => format!("{why}; no checkpoint was taken, because {lack}"),
        None => why,
    })
}

fn change_at_once(set: &mut Set, edit: Edit, force: bool) -> Result<(), String> {
    announce(set, &edit);
    set.command_primary(&Request::Change { edit, force })?;
    set.survey();
    if force { Ok(()) } else { await_primary(set) }
}

fn await_primary(set: &mut Set) -> Result<(), String> {
    set.any_primary().map(drop).map_err(|why| format!("the change is made, but {why}"))
}

fn announce(set: &Set, edit: &Edit) {
    set.progress(match edit {
        Edit::Add(node) => {
            format!("adding member {}{}", node.id, if node.is_voting() { "" } else { " without a vote" })
        }
        Edit::Promote(id) => format!("giving member {id} its vote"),
        Edit::Demote(id) => format!("taking the right to vote from member {id}"),
        Edit::Move(node) => format!("changing the address of member {}", node.id),
        Edit::Remove(_) => "removing the member".to_owned(),
        Edit::Cancel => "cancelling the change".to_owned(),
        _ => "changing the members".to_owned(),
    });
    if let Edit::Add(node) | Edit::Move(node) = edit {
        let others = set.members.nodes.iter().filter(|other| other.id != node.id);
        warn_about(&others.chain([node]).cloned().collect::<Vec<_>>());
    }
}

/// Waits until the primary hears from a member, and that member is ready.
fn catch_up(set: &mut Set, id: MemberId) -> Result<(), String> {
    set.wait(set.timeout, |set| {
        let primary = match set.any_primary()? {
            Primary::Ours(primary) => primary.said,
            // The election after a change can go to a legacy member, which does not say who follows it.
            Primary::Legacy(..) => return Ok(works_by_its_own_word(set, id)),
        };
        let follows = primary.member == id || primary.followers.iter().any(|(member, _)| *member == id);
        Ok(match set.contact(id).map(|member| member.said) {
            Ok(said) if !said.unready.is_empty() => Step::Waits(format!(
                "member {id} is at decree {} of {}: {}",
                said.accepted, primary.accepted, said.unready
            )),
            // The primary's report suffices, because this machine may not reach the member.
            _ if follows => Step::Done(()),
            Ok(_) => Step::Waits(format!("the primary has no acknowledgement of member {id} yet")),
            Err(why) => Step::Waits(format!("member {id} loads its state or is down: {why}")),
        })
    })
}

fn changed(set: &Set, text: impl std::fmt::Display) -> Done {
    let members: Vec<Value> = set.members.nodes.iter().map(entry).collect();
    Done(line(text), json!({ "configuration": set.configuration, "members": members }))
}

fn names(members: &MemberSet) -> String {
    let name = |node: &Node| format!("{}{}", node.id, if node.is_voting() { "" } else { " (no vote)" });
    members.nodes.iter().map(name).collect::<Vec<_>>().join(", ")
}

fn entry(node: &Node) -> Value {
    json!({
        "id": node.id.to_string(),
        "address": format!("{}:{}", host(node), node.rsl_port),
        "learnPort": node.effective_learn_port(),
        "voting": node.is_voting(),
    })
}

/// How long the list lets a primary wait for its majority. It is the legacy library's election delay.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);

fn list(set: &mut Set) -> Done {
    let all = set.survey();
    let claimants = all.values().flatten().filter(|contact| contact.leads());
    let limit = LIST_TIMEOUT.min(set.timeout);
    let claims: BTreeMap<_, _> = claimants.map(|contact| (contact.id(), contact.confirmed(limit))).collect();
    // Prefer a primary that a majority has confirmed to an earlier release, which only claims to lead.
    let confirmed = claims.values().flatten().min_by_key(|contact| contact.ballot.is_none());
    let primary = confirmed.map(|contact| contact.said.clone());
    let legacy = primary.is_none().then(|| set.legacy_primary(all.values().flatten())).flatten();
    let mut table = Table::new();
    table.load_preset(presets::UTF8_FULL_CONDENSED).set_content_arrangement(ContentArrangement::Dynamic);
    table.set_header(["id", "address", "vote", "decree", "state"]);
    let mut members = Vec::new();
    for node in &set.members.nodes {
        let acknowledged = primary.iter().flat_map(|said| &said.followers).find(|(id, _)| *id == node.id);
        let (decree, is_ready, state) = match (&all[&node.id], acknowledged) {
            (Ok(contact), _) if !contact.said.unready.is_empty() => {
                (Some(contact.said.accepted), false, contact.said.unready.clone())
            }
            (Ok(contact), _) if let Some(Err(why)) = claims.get(&node.id) => {
                (Some(contact.said.accepted), false, why.clone())
            }
            (Ok(contact), _) => (
                Some(contact.said.accepted),
                true,
                if contact.leads() { "primary" } else { "secondary" }.to_owned(),
            ),
            (Err(_), Some((_, decree))) => (Some(*decree), true, "secondary, says the primary".to_owned()),
            (Err(why), None) => match legacy.filter(|(id, _)| *id == node.id) {
                Some((_, decree)) => (Some(decree), true, format!("primary, {RUNS_LEGACY}")),
                None => (None, false, why.clone()),
            },
        };
        let address = format!("{}:{}", host(node), node.rsl_port);
        let vote = if node.is_voting() { "yes" } else { "no" };
        let shown = decree.map(|decree| decree.to_string()).unwrap_or_default();
        table.add_row([line(node.id), line(address), vote.to_owned(), shown, line(&state)]);
        let mut member = entry(node);
        member["decree"] = json!(decree.map(|decree| decree.0));
        member["ready"] = is_ready.into();
        member["state"] = state.into();
        members.push(member);
    }
    let primary = primary.map(|said| said.member).or(legacy.map(|(id, _)| id)).map(|id| id.to_string());
    let mut fields = json!({ "configuration": set.configuration, "primary": primary, "members": members });
    let mut text = format!("{table}\nconfiguration {}", set.configuration);
    let mut current: Vec<&Contact> =
        all.values().flatten().filter(|contact| contact.said.configuration == set.configuration).collect();
    current.sort_by_key(|contact| !contact.leads());
    // The other members are asked too, because a primary of an earlier release knows no wishes.
    let state = current.into_iter().find_map(Contact::wanted);
    if let Some((wanted, obstacle)) = state.and_then(|state| state.wanted.zip(state.obstacle)) {
        let names = names(&wanted);
        text = format!("{text}\n{}", line(format_args!("wanted members: {names}; waiting: {obstacle}")));
        fields["wanted"] = wanted.nodes.iter().map(entry).collect();
        fields["waiting"] = obstacle.to_string().into();
    }
    Done(text, fields)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_member_has_an_address_or_a_name() {
        let shown = |text| new_member(text).map(|node| entry(&node).to_string());
        let expected = |address: &str, port: u16| {
            Ok(json!({"id": "4", "address": address, "learnPort": port, "voting": true}).to_string())
        };
        assert_eq!(shown(" 4@10.0.0.4:4000 "), expected("10.0.0.4:4000", 4001));
        assert_eq!(shown("4@rsl-3.set:4000:5000"), expected("rsl-3.set:4000", 5000));
        assert_eq!(shown("4@[FD00:0::4]:4000"), expected("[fd00::4]:4000", 4001));
        for wrong in ["4@:4000", "4@fd00::4:4000", "4@host", "host:4000", "4@[::1]"] {
            assert!(shown(wrong).is_err(), "{wrong}");
        }
    }
}
