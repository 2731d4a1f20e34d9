//! `rsl member list`: shows the members of a running set, their states, and an unfinished change.

use std::collections::BTreeMap;
use std::time::Duration;

use comfy_table::{ContentArrangement, Table, presets};
use rsl_core::replica::Tls;
use rsl_core::types::{Decree, MemberId, MemberSet, Node};
use serde_json::{Value, json};

use super::contact::{Contact, RUNS_LEGACY};
use super::held_version::Hold;
use super::set::Set;
use super::{Done, escaped, secrets};
use crate::tool::ask::{self, check_release, host};
use crate::tool::service_version;

pub(super) fn names(members: &MemberSet) -> String {
    let name = |node: &Node| {
        let note = match (node.is_witness(), node.is_voting()) {
            (false, true) => "",
            (false, false) => " (no vote)",
            (true, true) => " (witness)",
            (true, false) => " (witness, no vote)",
        };
        format!("{}{note}", node.id)
    };
    members.nodes.iter().map(name).collect::<Vec<_>>().join(", ")
}

pub(super) fn node_json(node: &Node) -> Value {
    json!({
        "id": node.id.to_string(),
        "address": format!("{}:{}", host(node), node.rsl_port),
        "learnPort": node.effective_learn_port(),
        "voting": node.is_voting(),
        "witness": node.is_witness(),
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

    /// The state of a member that has described itself. `claim` is the result of confirming its claim to
    /// lead, if it has made one.
    fn of_described(contact: &Contact, claim: Option<&Result<Contact, String>>) -> MemberState {
        let accepted = contact.description.accepted;
        if !contact.description.unready.is_empty() {
            MemberState::unready(Some(accepted), &contact.description.unready)
        } else if let Some(Err(why)) = claim {
            MemberState::unready(Some(accepted), why)
        } else if contact.leads() {
            MemberState::ready(accepted, "primary")
        } else {
            MemberState::ready(accepted, "secondary")
        }
    }

    /// The state of a member that has not described itself, for the reason `why`. It may work nevertheless:
    /// the primary may list it as a follower, or it may be the legacy primary.
    fn of_undescribed(
        id: MemberId,
        why: &str,
        primary: Option<&Contact>,
        legacy_primary: Option<(MemberId, Decree)>,
    ) -> MemberState {
        if let Some(primary) = primary
            && let Some((_, acknowledged)) =
                primary.description.followers.iter().find(|(follower, _)| *follower == id)
        {
            return MemberState::ready(*acknowledged, "secondary, says the primary");
        }
        if let Some((legacy_id, accepted)) = legacy_primary
            && legacy_id == id
        {
            return MemberState::ready(accepted, &format!("primary, {RUNS_LEGACY}"));
        }
        MemberState::unready(None, why)
    }
}

pub(super) fn list(set: &mut Set) -> Done {
    let contacts = set.survey();
    let findings_of = |contact: &Contact| Some((contact.id(), contact.findings_of_any_release().ok()?));
    let findings: BTreeMap<_, _> = contacts.values().flatten().filter_map(findings_of).collect();
    let limit = LIST_TIMEOUT.min(set.timeout);
    let claimants = contacts.values().flatten().filter(|contact| contact.leads());
    let claims: BTreeMap<_, _> = claimants.map(|contact| (contact.id(), contact.confirmed(limit))).collect();
    let primary = claims.values().flatten().next();
    let legacy_primary =
        if primary.is_none() { set.legacy_primary(contacts.values().flatten()) } else { None };

    let mut table = Table::new();
    table.load_style(presets::UTF8_FULL_CONDENSED).set_content_arrangement(ContentArrangement::Dynamic);
    let shows_versions = findings.values().any(|found| service_version::of_member(found).is_some());
    let version_heading = shows_versions.then_some(service_version::HEADING);
    let own_secrets = Tls::process().secret_fingerprints();
    let shows_secrets = !own_secrets.is_empty() || findings.values().any(|found| !found.secrets.is_empty());
    let headings = version_heading.into_iter().chain(shows_secrets.then_some("secrets")).chain(["state"]);
    let shows_priorities = findings.values().any(|found| found.lead_priority.is_some());
    let headings = shows_priorities.then_some("priority").into_iter().chain(headings);
    table.set_header(["id", "address", "vote", "decree"].into_iter().chain(headings));
    let mut members = Vec::new();
    for node in &set.members.nodes {
        let too_old = findings.get(&node.id).and_then(|found| check_release(node.id, &found.release).err());
        let MemberState { decree, is_ready, text: state } = match (&contacts[&node.id], too_old) {
            (_, Some(why)) => MemberState::unready(None, &why),
            (Err(why), _) if *why == ask::too_old(node.id) => MemberState::unready(None, why),
            (Ok(contact), _) => MemberState::of_described(contact, claims.get(&node.id)),
            (Err(why), _) => MemberState::of_undescribed(node.id, why, primary, legacy_primary),
        };

        let address = format!("{}:{}", host(node), node.rsl_port);
        let vote = if node.is_voting() { "yes" } else { "no" };
        let shown = decree.map(|decree| decree.to_string()).unwrap_or_default();
        let version = findings.get(&node.id).and_then(service_version::of_member);
        let mut row =
            vec![escaped(node.id), escaped(address), ask::marked_role(vote, node.is_witness()), shown];
        let priority = findings.get(&node.id).filter(|_| !node.is_witness()).and_then(ask::lead_priority);
        if shows_priorities {
            row.push(priority.map(|priority| priority.to_string()).unwrap_or_default());
        }
        if shows_versions {
            row.push(version.map(|version| version.to_string()).unwrap_or_default());
        }
        let accepted = findings.get(&node.id).map_or(&[][..], |found| &found.secrets);
        if shows_secrets {
            row.push(secrets::cell(accepted));
        }
        row.push(escaped(&state));
        table.add_row(row);
        let mut member = node_json(node);
        member["decree"] = json!(decree.map(|decree| decree.0));
        member["leadPriority"] = json!(priority);
        member["serviceVersion"] = json!(version);
        member["secrets"] = json!(secrets::names(accepted));
        member["ready"] = is_ready.into();
        member["state"] = state.into();
        members.push(member);
    }

    let primary_id = primary.map(Contact::id).or(legacy_primary.map(|(id, _)| id));
    let primary_name = primary_id.map(|id| id.to_string());
    let mut fields =
        json!({ "configuration": set.configuration, "primary": primary_name, "members": members });
    let mut text = format!("{table}\nconfiguration {}", set.configuration);
    let set_version = service_version::of_set(findings.values());
    fields["setVersion"] = json!(set_version);
    if let Some(version) = set_version {
        text = format!("{text}\n{}", service_version::line(version));
    }
    let pending = service_version::pending(findings.values());
    fields["pendingVersion"] = json!(pending);
    if let Some(version) = pending {
        text = format!("{text}\n{}", service_version::line_of_pending(version));
    }

    let mut current: Vec<&Contact> = contacts
        .values()
        .flatten()
        .filter(|contact| contact.description.configuration == set.configuration)
        .collect();
    // The primary is asked first. The others follow, in case it does not answer.
    current.sort_by_key(|contact| !contact.leads());
    let change = current.into_iter().find_map(Contact::wanted);
    if let Some(change) = change
        && let Some(wanted) = change.wanted
        && let Some(obstacle) = change.obstacle
    {
        let names = names(&wanted);
        text = format!("{text}\n{}", escaped(format_args!("wanted members: {names}; waiting: {obstacle}")));
        fields["wanted"] = wanted.nodes.iter().map(node_json).collect();
        fields["waiting"] = obstacle.to_string().into();
    }
    if let Some(hold) = Hold::of(&findings) {
        for line in hold.lines() {
            text = format!("{text}\n{}", escaped(line));
        }
        fields["hold"] = hold.json();
    }
    if shows_secrets {
        let of_member = |node: &Node| findings.get(&node.id).map_or(&[][..], |found| &found.secrets);
        let of_members: Vec<_> = set.members.nodes.iter().map(of_member).collect();
        text = format!("{text}\n{}", secrets::summary(&own_secrets, &of_members));
        fields["ownSecrets"] = json!(secrets::names(&own_secrets));
    }
    Done::new(text, fields)
}
