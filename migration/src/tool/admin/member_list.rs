//! `rsl member list`: shows the members of a running set, their states, and an unfinished change.

use std::collections::BTreeMap;
use std::time::Duration;

use comfy_table::{ContentArrangement, Table, presets};
use rsl_core::types::{Decree, MemberSet, Node};
use serde_json::{Value, json};

use super::contact::{Contact, RUNS_LEGACY};
use super::set::Set;
use super::{Done, escaped};
use crate::tool::ask::host;

pub(super) fn names(members: &MemberSet) -> String {
    let name = |node: &Node| format!("{}{}", node.id, if node.is_voting() { "" } else { " (no vote)" });
    members.nodes.iter().map(name).collect::<Vec<_>>().join(", ")
}

pub(super) fn node_json(node: &Node) -> Value {
    json!({
        "id": node.id.to_string(),
        "address": format!("{}:{}", host(node), node.rsl_port),
        "learnPort": node.effective_learn_port(),
        "voting": node.is_voting(),
    })
}

/// How long the list lets a primary wait for its majority. It is the legacy library's election delay.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);

/// What `rsl member list` shows of one member.
struct MemberState {
    decree: Option<Decree>,
    is_ready: bool,
    text: String,
}

impl MemberState {
    fn ready(decree: Decree, role: &str) -> MemberState {
        MemberState { decree: Some(decree), is_ready: true, text: role.to_owned() }
    }

    fn unready(decree: Option<Decree>, why: &str) -> MemberState {
        MemberState { decree, is_ready: false, text: why.to_owned() }
    }
}

pub(super) fn list(set: &mut Set) -> Done {
    let all = set.survey();
    let claimants = all.values().flatten().filter(|contact| contact.leads());
    let limit = LIST_TIMEOUT.min(set.timeout);
    let claims: BTreeMap<_, _> = claimants.map(|contact| (contact.id(), contact.confirmed(limit))).collect();
    // Prefer a primary that a majority has confirmed to an earlier release, which only claims to lead.
    let confirmed = claims.values().flatten().min_by_key(|contact| contact.ballot.is_none());
    let primary = confirmed.map(|contact| contact.description.clone());
    let legacy = if primary.is_none() { set.legacy_primary(all.values().flatten()) } else { None };

    let mut table = Table::new();
    table.load_preset(presets::UTF8_FULL_CONDENSED).set_content_arrangement(ContentArrangement::Dynamic);
    table.set_header(["id", "address", "vote", "decree", "state"]);
    let mut members = Vec::new();
    for node in &set.members.nodes {
        let acknowledged =
            primary.iter().flat_map(|description| &description.followers).find(|(id, _)| *id == node.id);
        let MemberState { decree, is_ready, text: state } = match (&all[&node.id], acknowledged) {
            (Ok(contact), _) if !contact.description.unready.is_empty() => {
                MemberState::unready(Some(contact.description.accepted), &contact.description.unready)
            }
            (Ok(contact), _) if let Some(Err(why)) = claims.get(&node.id) => {
                MemberState::unready(Some(contact.description.accepted), why)
            }
            (Ok(contact), _) if contact.leads() => {
                MemberState::ready(contact.description.accepted, "primary")
            }
            (Ok(contact), _) => MemberState::ready(contact.description.accepted, "secondary"),
            (Err(_), Some((_, decree))) => MemberState::ready(*decree, "secondary, says the primary"),
            (Err(why), None) => match legacy {
                Some((id, decree)) if id == node.id => {
                    MemberState::ready(decree, &format!("primary, {RUNS_LEGACY}"))
                }
                _ => MemberState::unready(None, why),
            },
        };

        let address = format!("{}:{}", host(node), node.rsl_port);
        let vote = if node.is_voting() { "yes" } else { "no" };
        let shown = decree.map(|decree| decree.to_string()).unwrap_or_default();
        table.add_row([escaped(node.id), escaped(address), vote.to_owned(), shown, escaped(&state)]);
        let mut member = node_json(node);
        member["decree"] = json!(decree.map(|decree| decree.0));
        member["ready"] = is_ready.into();
        member["state"] = state.into();
        members.push(member);
    }

    let primary =
        primary.map(|description| description.member).or(legacy.map(|(id, _)| id)).map(|id| id.to_string());
    let mut fields = json!({ "configuration": set.configuration, "primary": primary, "members": members });
    let mut text = format!("{table}\nconfiguration {}", set.configuration);

    let mut current: Vec<&Contact> = all
        .values()
        .flatten()
        .filter(|contact| contact.description.configuration == set.configuration)
        .collect();
    current.sort_by_key(|contact| !contact.leads());
    // The other members are asked too, because a primary of an earlier release knows no wishes.
    let state = current.into_iter().find_map(Contact::wanted);
    if let Some((wanted, obstacle)) = state.and_then(|state| state.wanted.zip(state.obstacle)) {
        let names = names(&wanted);
        text = format!("{text}\n{}", escaped(format_args!("wanted members: {names}; waiting: {obstacle}")));
        fields["wanted"] = wanted.nodes.iter().map(node_json).collect();
        fields["waiting"] = obstacle.to_string().into();
    }
    Done::new(text, fields)
}
