//! `rsl status`: asks replicas, old or new, for their status.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use comfy_table::{Table, presets};
use rsl_core::types::{Ballot, Escaped};
use serde_json::{Value, json};

use crate::common::output;
use crate::common::text_input::values::duration;
use crate::common::tls::TlsArgs;
use crate::tool::ask::{Answer, find, first_decree, for_all, release, role, version};
use crate::tool::inspect::identity::{NO_IDENTITY, claim_fields, claim_text};

/// Ask replicas, old or new, for decree, ballot, role, log, checkpoint, replica set and release.
///
/// Each HOST:PORT is a learn port, or a packet port whose learn port is the next one. The query is a
/// StatusQuery in version 1, which every replica can read; it changes nothing. The lines below the table show
/// which replicas belong to which set, and which release they run; legacy replicas do not know their set.
/// Exit code 1 if a replica does not answer.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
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
    pub(crate) fn run(self) -> ExitCode {
        if let Err(why) = self.tls.apply_with_environment() {
            output::print_error(format_args!("rsl status: {why}"));
            return ExitCode::from(2);
        }
        let ask = |name: &String| {
            find(name, self.timeout).map(|(port, answer)| (answer, release(port, &answer, self.timeout)))
        };
        let found = for_all(&self.replicas, ask);
        let releases: Vec<_> =
            found.iter().map(|found| found.as_ref().ok().map(|(_, release)| release)).collect();
        let answers: Vec<_> = found.iter().cloned().map(|found| found.map(|(answer, _)| answer)).collect();
        let all_answered = answers.iter().all(Result::is_ok);
        let named = self.replicas.iter().zip(&answers);
        if self.json {
            let replicas: Vec<Value> =
                named.zip(releases).map(|((name, answer), release)| to_json(name, answer, release)).collect();
            output::print_line(json!({ "replicas": replicas }));
        } else {
            let mut table = Table::new();
            table.load_preset(presets::UTF8_FULL_CONDENSED);
            table.set_header([
                "replica",
                "id",
                "role",
                "decree",
                "ballot",
                "promised",
                "config",
                "version",
                "log from",
                "checkpoint",
            ]);
            let sets = sets(named.clone());
            for (name, answer) in named.clone() {
                let cells = match answer {
                    Ok(answer) => to_row(name, answer),
                    Err(_) => vec![name.clone(), String::new(), "no answer".to_owned()],
                };
                table.add_row(cells.into_iter().map(Escaped));
            }
            output::print(&table);
            for (name, why) in named.clone().filter_map(|(name, answer)| Some((name, answer.as_ref().err()?)))
            {
                output::print_line(Escaped(format!("{name} does not answer: {why}")));
            }
            for (set, replicas) in sets {
                output::print_line(format_args!("set {set}: {}", replicas.join(", ")));
            }
            let mut by_release: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
            for (name, release) in self.replicas.iter().zip(releases) {
                if let Some(release) = release {
                    by_release.entry(release).or_default().push(name);
                }
            }
            for (release, replicas) in by_release {
                output::print_line(Escaped(format!("release {release}: {}", replicas.join(", "))));
            }
            for line in duplicates(named) {
                output::print_line(Escaped(line));
            }
            // A replica that is neither primary nor secondary may need the operator, so it gets no
            // reassurance.
            let serves_without_identity = |(response, announcement): &Answer| {
                matches!(response.state, 1 | 2)
                    && announcement.is_some_and(|word| word.claim.settled.is_none())
            };
            if answers.iter().flatten().any(serves_without_identity) {
                for line in NO_IDENTITY {
                    output::print_line(line);
                }
            }
        }
        if all_answered { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }
}

/// Groups the replicas by the set identity that they report.
fn sets<'a>(
    answers: impl Iterator<Item = (&'a String, &'a Result<Answer, String>)>,
) -> BTreeMap<String, Vec<&'a str>> {
    let mut sets: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for (name, answer) in answers {
        if let Ok((_, Some(announcement))) = answer {
            sets.entry(claim_text(&announcement.claim)).or_default().push(name);
        }
    }
    sets
}

/// A line for each two processes that have one member id, unless they belong to different sets.
fn duplicates<'a>(answers: impl Iterator<Item = (&'a String, &'a Result<Answer, String>)>) -> Vec<String> {
    let mut first_of_id = BTreeMap::new();
    let mut lines = Vec::new();
    for (name, answer) in answers {
        let Ok((response, Some(word))) = answer else { continue };
        let member = response.header.member;
        let (first_name, first) = *first_of_id.entry(member).or_insert((name, word));
        let is_one_set = first.claim.settled.zip(word.claim.settled).is_none_or(|(one, other)| one == other);
        if first.incarnation != word.incarnation && is_one_set {
            lines.push(format!(
                "two processes run as member {member}, at {first_name} and at {name}: stop the one that the list of members \
                 does not name (see docs/RECOVERY.md#a-member-has-moved)"
            ));
        }
    }
    lines
}

fn to_json(name: &str, answer: &Result<Answer, String>, release: Option<&String>) -> Value {
    let ballot = |ballot: &Ballot| json!([ballot.id, ballot.member.to_string()]);
    let answer @ (response, announcement) = match answer {
        Err(why) => return json!({ "address": name, "error": why }),
        Ok(answer) => answer,
    };
    let mut value = json!({
        "address": name,
        "id": response.header.member.to_string(),
        "role": role(response.state),
        "decree": response.header.decree.0,
        "ballot": ballot(&response.header.ballot),
        "maxBallot": ballot(&response.max_ballot),
        "configuration": response.header.configuration,
        "version": version(answer),
        "release": release,
        "lastReceivedAgoMs": response.last_received_ago,
        "minDecreeInLog": response.log.min_decree_in_log.0,
        "checkpointedDecree": response.log.checkpointed_decree.0,
        "checkpointSize": response.log.checkpoint_size,
    });
    if let Some(announcement) = announcement {
        let mut identity = claim_fields(&announcement.claim);
        identity.insert("directory".into(), announcement.directory.to_string().into());
        value["identity"] = identity.into();
    }
    value
}

fn to_row(name: &str, answer @ (response, _): &Answer) -> Vec<String> {
    let header = &response.header;
    vec![
        name.to_owned(),
        header.member.to_string(),
        role(response.state),
        header.decree.0.to_string(),
        ballot_text(&header.ballot),
        ballot_text(&response.max_ballot),
        header.configuration.to_string(),
        version(answer).to_string(),
        first_decree(response.log.min_decree_in_log.0),
        match response.log.checkpointed_decree.0 {
            0 => "none".to_owned(),
            decree => format!("{decree} ({} bytes)", response.log.checkpoint_size),
        },
    ]
}

fn ballot_text(ballot: &Ballot) -> String {
    format!("{} {}", ballot.id, ballot.member)
}
