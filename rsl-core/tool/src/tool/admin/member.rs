//! `rsl member`: adds, removes, moves, promotes or demotes the members of a running set.
//!
//! Normally the tool only submits the change as a *wish*, and the set takes the steps (`wish.rs`).

use std::process::ExitCode;

use rsl_core::settings::forms::member_entries;
use rsl_core::types::{Decree, MemberId, MemberSet, Node, ProtocolVersion};
use rsl_core_node::{check_list, could_found_second_set, is_same_place};
use rsl_core_protocol::wire::admin::{Edit, Request};
use serde_json::{Value, json};

use super::backup::give_checkpoint;
use super::contact::RUNS_LEGACY;
use super::legacy::check_ready_at_member;
use super::member_list::{list, names, node_json};
use super::set::{Primary, Set, Step};
use super::wish::fulfil;
use super::{Common, Done, escaped, member_id};
use crate::common::member::Member;
use crate::common::text_input::values::warn_about;
use crate::tool::ask::{host, knows_sites};

/// List, set, add, promote, demote, move or remove the members of a running set, or cancel such a change.
///
/// Changes need the setting `admin` at any member, and --force needs it at the primary; see
/// docs/ADMINISTRATION.md. Exit code 0: done; 1: refused, or not known.
#[derive(Debug, clap::Args)]
pub struct MemberArgs {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Show the members, whether they vote or are witnesses, their priorities and states, and the service's
    /// version at each and in the set. It needs no permission.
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
        /// A new witness has /#witness after its address. Commas, semicolons, spaces or line ends separate up
        /// to 64 of them.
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
        /// Give it its vote at once: for sets with legacy members.
        #[arg(long, conflicts_with = "non_voting")]
        voting: bool,
        /// It is a witness, which runs `rsl witness`. /#witness after its address says the same.
        #[arg(long)]
        witness: bool,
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
    let alone = MemberSet { nodes: vec![node.clone()], ..MemberSet::default() };
    alone.verify_entries(ProtocolVersion::V6).map(|()| node).map_err(|why| why.to_string())
}

impl MemberArgs {
    /// Runs the command.
    pub fn run(self) -> ExitCode {
        match self.command {
            Command::List(common) => common.run("member list", |set| Ok(list(set))),
            Command::Set { common, members, force: Force { force } } => {
                common.run("member set", |set| set_members(set, &members, force))
            }
            Command::Cancel(common) => common.run("member cancel", |set| {
                let force = false;
                change(set, Edit::Cancel, force)?;
                let names = names(&set.members);
                Ok(report_change(set, format_args!("the change is cancelled, and the members are {names}")))
            }),
            Command::Add { common, node, non_voting, voting, witness, force: Force { force } } => {
                common.run("member add", |set| {
                    let node = if witness { node.as_witness() } else { node };
                    let node = node.voting(node.is_voting() && !non_voting);
                    if voting {
                        check_new_witnesses(set, std::slice::from_ref(&node))?;
                        change_and_warn(set, |set| add_at_once(set, node.voting(true), force))?;
                    } else {
                        change_and_warn(set, |set| change(set, Edit::Add(node.clone()), force))?;
                    }
                    if !force {
                        await_catch_up(set, node.id)?;
                    }
                    let role = if node.is_witness() { " as a witness" } else { "" };
                    let how = if node.is_voting() { "" } else { " without a vote" };
                    Ok(report_change(set, format_args!("member {} is added{role}{how}", node.id)))
                })
            }
            Command::Promote(Change { common, id, force: Force { force } }) => {
                common.run("member promote", |set| {
                    let id = set.resolve_id(id);
                    change(set, Edit::Promote(id), force)?;
                    Ok(report_change(set, format_args!("member {id} votes")))
                })
            }
            Command::Demote(Change { common, id, force: Force { force } }) => {
                common.run("member demote", |set| {
                    let id = set.resolve_id(id);
                    change(set, Edit::Demote(id), force)?;
                    Ok(report_change(set, format_args!("member {id} is a non-voting member")))
                })
            }
            Command::Move { common, node, force: Force { force } } => common.run("member move", |set| {
                let id = set.resolve_id(node.id);
                let new = Node { id, ..if set.members.is_witness(id) { node.as_witness() } else { node } };
                change(set, Edit::Move(new.clone()), force)?;
                if !force {
                    await_catch_up(set, new.id)
                        .map_err(|why| format!("the address is changed, but {why}"))?;
                }
                Ok(report_change(
                    set,
                    format_args!("member {} is at {}:{}", new.id, host(&new), new.rsl_port),
                ))
            }),
            Command::Remove(Change { common, id, force: Force { force } }) => {
                common.run("member remove", |set| {
                    let id = set.resolve_id(id);
                    let running = if force { running_members(set) } else { Vec::new() };
                    change(set, Edit::Remove(id), force)?;
                    Ok(if force {
                        let advice = keep_former_advice(set, &running);
                        report_change(set, format_args!("member {id} is removed{advice}"))
                    } else {
                        report_change(
                            set,
                            format_args!("member {id} is removed, and its replica can be ended"),
                        )
                    })
                })
            }
        }
    }
}

/// Carries out `rsl member set`. `arguments` name the members.
fn set_members(set: &mut Set, arguments: &[String], force: bool) -> Result<Done, String> {
    // An id alone may also name a member that only an unfinished change lists.
    let wanted = set.primary()?.wanted().and_then(|report| report.wanted).unwrap_or_default();
    let is_id = |text: &str| known_node(set, text, &wanted).is_ok();
    let mut nodes = Vec::new();
    for entry in &member_entries(&arguments.join(","), is_id)? {
        nodes.push(parse_list_entry(set, entry, &wanted)?);
    }
    check_list(&nodes)?;
    warn_about(&nodes);

    let running = if force { running_members(set) } else { Vec::new() };
    change_and_warn(set, |set| change(set, Edit::Set(nodes), force))?;
    let names = names(&set.members);
    let advice = if force {
        keep_former_advice(set, &running)
    } else {
        "; the replicas of former ones can be ended".to_owned()
    };
    Ok(report_change(set, format_args!("the members are {names}{advice}")))
}

fn running_members(set: &mut Set) -> Vec<MemberId> {
    let down = set.down();
    set.members.nodes.iter().map(|node| node.id).filter(|id| !down.contains(id)).collect()
}

/// What to append to the report of a forced change, after which the removed members may have the only copies
/// of the data. It names those of them that were `running`.
fn keep_former_advice(set: &Set, running: &[MemberId]) -> String {
    let former = running.iter().filter(|id| !set.members.contains(**id));
    let names: Vec<String> = former.map(ToString::to_string).collect();
    if names.is_empty() {
        return String::new();
    }
    format!("; keep former members running until `rsl member list` shows a primary: {}", names.join(", "))
}

/// The entry of a present or wanted member. It has a vote if the member votes, or is about to.
fn known_node(set: &Set, id: &str, wanted: &MemberSet) -> Result<Node, String> {
    let id = set.resolve_id(member_id(id)?);
    let node = match wanted.get(id) {
        Some(node) => node,
        None => set.node(id)?,
    };
    let votes_now = set.node(id).is_ok_and(Node::is_voting);
    Ok(node.voting(node.is_voting() || votes_now))
}

/// Parses an entry of the list of `rsl member set`.
fn parse_list_entry(set: &Set, entry: &str, wanted: &MemberSet) -> Result<Node, String> {
    if !entry.contains('@') {
        return known_node(set, entry, wanted);
    }
    let node = new_member(entry).map_err(|why| format!("{entry:?}: {why}"))?;
    Ok(Node { id: set.resolve_id(node.id), ..node })
}

/// Applies the edit to the members. Unless `force` is set, waits for the primary of the new members.
fn change(set: &mut Set, edit: Edit, force: bool) -> Result<(), String> {
    // This fails at a legacy primary, and makes `set` learn the newest members.
    set.primary()?;
    if let Edit::Add(node) | Edit::Move(node) = &edit {
        check_new_witnesses(set, std::slice::from_ref(node))?;
    } else if let Edit::Set(nodes) = &edit {
        check_new_witnesses(set, nodes)?;
    }
    // A forced change is made directly instead of through a wish.
    if force {
        return match edit {
            Edit::Add(node) => add_or_set_vote(set, node, force),
            edit => change_at_once(set, edit, force),
        };
    }
    announce(set, &edit);
    let before = set.members.clone();
    fulfil(set, &edit).map_err(|why| with_progress(set, &before, why))?;
    await_primary(set)
}

/// Refuses a first witness among `nodes` while a member's library does not know that role. The set checks
/// this too, but a primary of release 2.0.0 would take the mark for a part of the host name [V7-72].
fn check_new_witnesses(set: &mut Set, nodes: &[Node]) -> Result<(), String> {
    if set.members.has_witness() || !nodes.iter().any(Node::is_witness) {
        return Ok(());
    }
    let refusal = |id: MemberId, runs: &str| {
        Err(format!("member {id} {runs}, which does not know witnesses: upgrade it to this release first"))
    };
    let primary = set.primary()?.id();
    for (id, contact) in set.survey() {
        match contact.and_then(|contact| contact.findings()) {
            Ok(findings) if !knows_sites(&findings) => return refusal(id, "runs an earlier release"),
            Err(why) if why.contains(RUNS_LEGACY) => return refusal(id, RUNS_LEGACY),
            Err(why) if id == primary => {
                return Err(format!("the release of the primary, member {id}, is not known: {why}"));
            }
            // A primary of this release judges the members that do not answer here.
            Ok(_) | Err(_) => {}
        }
    }
    Ok(())
}

/// Adds a member at once. If an interrupted addition has left it without a vote, only sets its vote.
fn add_or_set_vote(set: &mut Set, node: Node, force: bool) -> Result<(), String> {
    let is_half_added =
        set.members.get(node.id).is_some_and(|known| !known.is_voting() && is_same_place(known, &node));
    if !is_half_added {
        return add_at_once(set, node, force);
    }
    let edit = if node.is_voting() { Edit::Promote(node.id) } else { Edit::Demote(node.id) };
    change_at_once(set, edit, force)
}

/// Makes a change that may add members, and warns if a member that still has the earlier list in its settings
/// could start a second set after losing its disk. The tool cannot see those settings. It warns after a
/// failure too, because a failed change may have added members.
fn change_and_warn(set: &mut Set, change: impl FnOnce(&mut Set) -> Result<(), String>) -> Result<(), String> {
    let before = set.members.clone();
    let result = change(set);
    let waits_for_all_founders = false;
    let could_found =
        |node: &Node| could_found_second_set(node.id, &before, &set.members, waits_for_all_founders);
    let is_risky = before.nodes.iter().any(could_found);
    // A `Replicated` begins no set without `rsl init`.
    let is_guarded = || {
        let findings = || set.contact(set.named()).and_then(|named| named.findings());
        before.has_witness() || findings().is_ok_and(|found| found.service.is_some())
    };
    if is_risky && !is_guarded() {
        set.progress(format_args!(
            "warning: a member that loses its disk and starts with the earlier list ({}) could found a second, \
             empty set. Put the present members' list and wait_for_all_founders into the settings of the \
             members (see docs/RECOVERY.md#a-lost-disk)",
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
    let needs_checkpoint = primary.description.checkpoint == Decree::ZERO && !set.members.contains(node.id);
    // A failure here is not fatal: the checkpoint of a bootstrap is enough for a new member, and only the
    // primary knows whether it has one.
    let checkpoint_error = if needs_checkpoint { give_checkpoint(set, &primary).err() } else { None };
    if let Some(why) = &checkpoint_error {
        set.progress(format_args!("no checkpoint was taken: {why}"));
    }
    change_at_once(set, Edit::Add(node), force).map_err(|why| match checkpoint_error {
        Some(checkpoint_error) => format!("{why}; no checkpoint was taken, because {checkpoint_error}"),
        None => why,
    })
}

fn change_at_once(set: &mut Set, edit: Edit, force: bool) -> Result<(), String> {
    announce(set, &edit);
    set.command_primary(&Request::Change { edit, force })?;
    // This makes `set` learn the new members.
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
fn await_catch_up(set: &mut Set, id: MemberId) -> Result<(), String> {
    set.wait(set.timeout, |set| {
        let primary = match set.any_primary()? {
            Primary::Ours(primary) => primary.description,
            // The election after a change can go to a legacy member, which does not say who follows it.
            Primary::Legacy(..) => return Ok(check_ready_at_member(set, id)),
        };
        let follows = primary.member == id || primary.followers.iter().any(|(member, _)| *member == id);
        Ok(match set.contact(id).map(|member| member.description) {
            Ok(description) if !description.unready.is_empty() => Step::Waits(format!(
                "member {id} is at decree {} of {}: {}",
                description.accepted, primary.accepted, description.unready
            )),
            // The primary's report suffices, because this machine may not reach the member.
            _ if follows => Step::Done(()),
            Ok(_) => Step::Waits(format!("the primary has no acknowledgement of member {id} yet")),
            Err(why) => Step::Waits(format!("member {id} loads its state or is down: {why}")),
        })
    })
}

fn report_change(set: &Set, text: impl std::fmt::Display) -> Done {
    let members: Vec<Value> = set.members.nodes.iter().map(node_json).collect();
    Done::new(escaped(text), json!({ "configuration": set.configuration, "members": members }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_member_has_an_address_or_a_name() {
        let shown = |text| new_member(text).map(|node| node_json(&node).to_string());
        let expected = |address: &str, port: u16| {
            Ok(json!({"id": "4", "address": address, "learnPort": port, "voting": true, "witness": false})
                .to_string())
        };
        assert_eq!(shown(" 4@10.0.0.4:4000 "), expected("10.0.0.4:4000", 4001));
        assert_eq!(shown("4@rsl-3.set:4000:5000"), expected("rsl-3.set:4000", 5000));
        assert_eq!(shown("4@[FD00:0::4]:4000"), expected("[fd00::4]:4000", 4001));
        for wrong in ["4@:4000", "4@fd00::4:4000", "4@host", "host:4000", "4@[::1]"] {
            assert!(shown(wrong).is_err(), "{wrong}");
        }
    }
}
