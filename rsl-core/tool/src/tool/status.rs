//! `rsl status`: asks replicas, old or new, for their status.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use comfy_table::{Table, presets};
use rsl_core::types::{Ballot, Escaped, SetId};
use rsl_core_protocol::wire::admin::Findings;
use serde_json::{Value, json};

use crate::common::output;
use crate::common::text_input::values::duration;
use crate::common::tls::TlsArgs;
use crate::tool::ask::{self, Answer, find, findings_at, first_decree, for_all, release, role, version};
use crate::tool::inspect::identity::{NO_IDENTITY, claim_fields, claim_text};
use crate::tool::service_version;

/// Ask replicas, old or new, for decree, ballot, role, log, checkpoint, replica set and release.
///
/// Each HOST:PORT is a learn port, or a packet port whose learn port is the next one. The query is a
/// StatusQuery in version 1, which every replica can read; it changes nothing. The lines below the table show
/// which replicas belong to which set, and which release they run; legacy replicas do not know their set. For
/// a service on `Replicated`, it also shows the service's version at each member and in the set. Witnesses
/// are marked, and priorities are shown if one is set. Exit code 1 if a replica does not answer.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The replicas.
    #[arg(required = true, value_name = "HOST:PORT", value_delimiter = ',')]
    replicas: Vec<String>,
    /// How long to wait for each replica, such as 5s or 500ms.
    #[arg(long, default_value = "5s", value_name = "TIME", value_parser = duration(Duration::from_millis(1)..=Duration::from_secs(3600)))]
    timeout: Duration,
    /// Print one JSON object: {"replicas": [...]}.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    tls: TlsArgs,
}

impl Args {
    /// Queries all replicas and prints the answers.
    pub fn run(self) -> ExitCode {
        if let Err(why) = self.tls.apply_with_environment() {
            output::print_error(format_args!("rsl status: {why}"));
            return ExitCode::from(2);
        }
        let ask = |name: &String| {
            let (port, answer) = find(name, self.timeout)?;
            let findings = findings_at(port, &answer, self.timeout);
            Ok(Reply { answer, release: release(&answer, findings.as_ref()), findings })
        };
        let replies = for_all(&self.replicas, ask);
        let replicas: Vec<Replica<'_>> =
            self.replicas.iter().zip(replies).map(|(name, reply)| Replica { name, reply }).collect();

        if self.json {
            output::print_line(json!({ "replicas": Value::from_iter(replicas.iter().map(to_json)) }));
        } else {
            output::print(table(&replicas));
            print_notes(&replicas);
        }
        let all_answered = replicas.iter().all(|replica| replica.reply.is_ok());
        if all_answered { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }
}

/// A replica from the command line, and its reply or why there is none.
struct Replica<'a> {
    name: &'a str,
    reply: Result<Reply, String>,
}

struct Reply {
    answer: Answer,
    release: String,
    findings: Option<Findings>,
}

impl Reply {
    fn service_version(&self) -> Option<u32> {
        service_version::of_member(self.findings.as_ref()?)
    }

    fn lead_priority(&self) -> Option<u32> {
        ask::lead_priority(self.findings.as_ref().filter(|_| !self.answer.is_witness())?)
    }
}

fn table(replicas: &[Replica<'_>]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::UTF8_FULL_CONDENSED);
    let mut header = vec![
        "replica",
        "id",
        "role",
        "decree",
        "ballot",
        "promised",
        "config",
        "protocol",
        "log from",
        "checkpoint",
    ];
    let replies = || replicas.iter().flat_map(|it| &it.reply);
    let shows_priorities = replies().flat_map(|it| &it.findings).any(|found| found.lead_priority.is_some());
    if shows_priorities {
        header.push("priority");
    }
    let shows_versions = replies().any(|it| it.service_version().is_some());
    if shows_versions {
        header.push(service_version::HEADING);
    }
    table.set_header(header);
    for Replica { name, reply } in replicas {
        let cells = match reply {
            Ok(reply) => to_row(name, reply, shows_priorities),
            Err(_) => vec![(*name).to_owned(), String::new(), "no answer".to_owned()],
        };
        table.add_row(cells.into_iter().map(Escaped));
    }
    table
}

/// Prints the lines below the table.
fn print_notes(replicas: &[Replica<'_>]) {
    let mut answers = Vec::new();
    let mut by_set: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    let mut by_release: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    let mut findings_by_set: BTreeMap<Option<SetId>, Vec<&Findings>> = BTreeMap::new();
    for Replica { name, reply } in replicas {
        match reply {
            Ok(Reply { answer, release, findings }) => {
                findings_by_set.entry(answer.settled_set()).or_default().extend(findings);
                answers.push((*name, answer));
                by_release.entry(release).or_default().push(name);
                if let Some(announcement) = &answer.announcement {
                    by_set.entry(claim_text(&announcement.claim)).or_default().push(name);
                }
            }
            Err(why) => output::print_line(Escaped(format!("{name} does not answer: {why}"))),
        }
    }

    for (set, names) in by_set {
        output::print_line(format_args!("set {set}: {}", names.join(", ")));
    }
    // A replica without an identity may have yet to join, so it does not speak for any set.
    findings_by_set.remove(&None);
    let has_several_sets = findings_by_set.len() > 1;
    for (set, findings) in findings_by_set {
        let Some(version) = service_version::of_set(findings.clone()) else { continue };
        let prefix = set.filter(|_| has_several_sets).map(|set| format!("{set}: ")).unwrap_or_default();
        output::print_line(format_args!("{prefix}{}", service_version::line(version)));
        if let Some(pending) = service_version::pending(findings) {
            output::print_line(format_args!("{prefix}{}", service_version::line_of_pending(pending)));
        }
    }
    for (release, names) in by_release {
        output::print_line(Escaped(format!("release {release}: {}", names.join(", "))));
    }
    for line in duplicates(&answers) {
        output::print_line(Escaped(line));
    }
    if answers.iter().any(|(_, answer)| serves_without_identity(answer)) {
        for line in NO_IDENTITY {
            output::print_line(line);
        }
    }
}

/// Whether the note [`NO_IDENTITY`] applies. It reassures the operator, so it is not for a replica that is
/// neither primary nor secondary, which may need help.
fn serves_without_identity(answer: &Answer) -> bool {
    let is_primary_or_secondary = matches!(answer.status.state, 1 | 2);
    let is_legacy = answer.announcement.is_none();
    is_primary_or_secondary && !is_legacy && answer.settled_set().is_none()
}

/// A line for each two processes that have one member id, unless they belong to different sets.
fn duplicates(answers: &[(&str, &Answer)]) -> Vec<String> {
    let mut first_of_id = BTreeMap::new();
    let mut lines = Vec::new();
    for &(name, answer) in answers {
        let Answer { status, announcement: Some(announcement) } = answer else { continue };
        let member = status.header.member;
        let (first_name, first) = *first_of_id.entry(member).or_insert((name, announcement));
        let is_other_process = first.incarnation != announcement.incarnation;
        let may_be_same_set = match (first.claim.settled, announcement.claim.settled) {
            (Some(one), Some(other)) => one == other,
            _ => true,
        };
        if is_other_process && may_be_same_set {
            lines.push(format!(
                "two processes run as member {member}, at {first_name} and at {name}: stop the one that the list of members \
                 does not name (see docs/RECOVERY.md#a-member-has-moved)"
            ));
        }
    }
    lines
}

fn to_json(Replica { name, reply }: &Replica<'_>) -> Value {
    let ballot = |ballot: &Ballot| json!([ballot.id, ballot.member.to_string()]);
    let reply = match reply {
        Err(why) => return json!({ "address": name, "error": why }),
        Ok(reply) => reply,
    };
    let Reply { answer, release, findings } = reply;
    let Answer { status, announcement } = answer;
    let mut value = json!({
        "address": name,
        "id": status.header.member.to_string(),
        "role": role(status.state),
        "witness": answer.is_witness(),
        "leadPriority": reply.lead_priority(),
        "decree": status.header.decree.0,
        "ballot": ballot(&status.header.ballot),
        "maxBallot": ballot(&status.max_ballot),
        "configuration": status.header.configuration,
        "version": version(answer),
        "serviceVersion": reply.service_version(),
        "setVersion": service_version::of_set(findings),
        "release": release,
        "lastReceivedAgoMs": status.last_received_ago,
        "minDecreeInLog": status.log.min_decree_in_log.0,
        "checkpointedDecree": status.log.checkpointed_decree.0,
        "checkpointSize": status.log.checkpoint_size,
    });
    if let Some(announcement) = announcement {
        let mut identity = claim_fields(&announcement.claim);
        identity.insert("directory".into(), announcement.directory.to_string().into());
        value["identity"] = identity.into();
    }
    value
}

fn to_row(name: &str, reply: &Reply, shows_priorities: bool) -> Vec<String> {
    let answer = &reply.answer;
    let status = &answer.status;
    let header = &status.header;
    let mut row = vec![
        name.to_owned(),
        header.member.to_string(),
        ask::marked_role(&role(status.state), answer.is_witness()),
        header.decree.0.to_string(),
        ballot_text(&header.ballot),
        ballot_text(&status.max_ballot),
        header.configuration.to_string(),
        version(answer).to_string(),
        first_decree(status.log.min_decree_in_log.0),
        match status.log.checkpointed_decree.0 {
            0 => "none".to_owned(),
            decree => format!("{decree} ({} bytes)", status.log.checkpoint_size),
        },
    ];
    if shows_priorities {
        row.push(reply.lead_priority().map(|priority| priority.to_string()).unwrap_or_default());
    }
    row.extend(reply.service_version().map(|version| version.to_string()));
    row
}

fn ballot_text(ballot: &Ballot) -> String {
    format!("{} {}", ballot.id, ballot.member)
}
