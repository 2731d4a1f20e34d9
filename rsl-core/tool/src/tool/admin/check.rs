//! `rsl check`: compares what the members of a running set have executed, answered and stored.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use rsl_core::types::{Decree, MemberId};
use rsl_core_node::samples_differ;
use rsl_core_protocol::wire::admin::{Findings, Request};
use rsl_core_protocol::wire::{Checked, ServiceReport};
use serde_json::json;

use super::set::{Set, Step};
use super::{Common, Done, escaped};

/// The pause between two surveys while the members look for a difference.
const NARROWING_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The members need this long to record a digest, or to find the first position of a difference.
const NARROWING_TIMEOUT: Duration = Duration::from_secs(6);

/// The time that a primary gets to finish a digest that the others already have.
const PRIMARY_DIGEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Compare the members of a running set.
///
/// It compares the requests that they have executed since their starts. For a service on `Replicated` it also
/// compares the answers, and has each member take a digest of its state if the application offers one. Of a
/// witness, it compares only the requests. Exit code 0: all members are the same; 1: some differ, or one
/// cannot be compared.
#[derive(Debug, clap::Args)]
pub struct CheckArgs {
    #[command(flatten)]
    common: Common,
}

/// The findings of the members that answer.
struct Survey {
    found: BTreeMap<MemberId, Findings>,
    /// One line of explanation for each member that cannot be compared.
    not_compared: Vec<String>,
    /// The members in `found` that have requests, but no answers and no state.
    witnesses: BTreeSet<MemberId>,
}

impl Survey {
    fn take(set: &mut Set) -> Survey {
        let mut found = BTreeMap::new();
        let mut not_compared = Vec::new();
        for (id, contact) in set.survey() {
            match contact.and_then(|contact| contact.findings()) {
                Ok(findings) if findings.is_under_repair => {
                    not_compared.push(format!("member {id} is not compared: it is under repair"))
                }
                Ok(findings) => {
                    found.insert(id, findings);
                }
                Err(why) => not_compared.push(format!("member {id} is not compared: {why}")),
            }
        }
        let witnesses = found.keys().copied().filter(|id| set.members.is_witness(*id)).collect();
        Survey { found, not_compared, witnesses }
    }

    /// The reports of the *working* members, which run a `Replicated` service and have a sound state.
    fn working_reports(&self) -> impl Iterator<Item = (MemberId, &ServiceReport)> + Clone {
        let working = self.found.iter().filter(|(_, findings)| !findings.has_stopped);
        let reports = working.filter_map(|(id, findings)| Some((*id, findings.service.as_ref()?)));
        // A member in a dispute shows no digests.
        reports.filter(|(_, report)| report.state.as_ref().is_none_or(|state| state.is_sound))
    }

    fn reports_with_digest(&self) -> impl Iterator<Item = (MemberId, &ServiceReport)> {
        self.working_reports().filter(|(_, report)| report.failed_digest.is_none())
    }

    /// A line for each working member whose state no digest in the log has confirmed.
    fn unchecked(&self) -> impl Iterator<Item = String> {
        self.working_reports().filter_map(|(id, report)| {
            let why = match (&report.failed_digest, report.checked?) {
                (Some(why), _) => String::from_utf8_lossy(why),
                (None, Checked::NoDigest | Checked::Matched) => return None,
                (None, Checked::NotComparable) => "too few members have its kind of digest".into(),
                (None, _) => "it has yet to reproduce an agreed digest".into(),
            };
            Some(format!("the state of member {id} is unchecked: {why}"))
        })
    }

    fn offers_digests(&self) -> bool {
        let mut full = self.found.iter().filter(|(id, _)| !self.witnesses.contains(id));
        full.all(|(_, findings)| findings.has_digest) && self.working_reports().count() > 0
    }

    /// The newest decree for which all working members have a digest, and their digests.
    fn digests(&self) -> Option<(Decree, BTreeMap<MemberId, u64>)> {
        let (_, any_report) = self.reports_with_digest().next()?;
        for (decree, _) in any_report.digests.iter().rev() {
            if let Some(digests) = self.digests_after(*decree) {
                return Some((*decree, digests));
            }
        }
        None
    }

    /// The digest of each working member after `decree`. `None` if one of them lacks it.
    fn digests_after(&self, decree: Decree) -> Option<BTreeMap<MemberId, u64>> {
        let mut digests = BTreeMap::new();
        for (id, report) in self.reports_with_digest() {
            let (_, digest) = report.digests.iter().find(|(taken_after, _)| *taken_after == decree)?;
            digests.insert(id, *digest);
        }
        Some(digests)
    }

    /// A line for each member that answers, but has stopped or has no sound state. Those that report a
    /// difference themselves are listed by `reported_differences`.
    fn left_out(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (id, findings) in &self.found {
            let is_working = self.working_reports().any(|(other, _)| other == *id);
            let lacks_sound_state = findings.service.is_some() && !is_working;
            if findings.differences.is_empty() && (findings.has_stopped || lacks_sound_state) {
                lines.push(format!(
                    "member {id} is not compared: its state is missing, or differs from that of the set"
                ));
            }
        }
        lines
    }

    /// Whether each other working member has a newer digest than this one.
    fn has_oldest_digest(&self, member: MemberId) -> bool {
        // `None` stands for no digest at all, and compares as the oldest.
        let newest = |report: &ServiceReport| report.digests.last().map(|(decree, _)| *decree);
        let Some((_, own_report)) = self.working_reports().find(|(id, _)| *id == member) else {
            return false;
        };
        let others = self.working_reports().filter(|(id, _)| *id != member);
        let Some(oldest_of_others) = others.map(|(_, report)| newest(report)).min() else { return false };
        newest(own_report) < oldest_of_others
    }

    /// What the samples and digests show, a line each.
    fn differences(&self) -> Vec<String> {
        let mut lines = Vec::new();
        let digests = self.digests();
        // Compare each pair of members once.
        for (one, first) in &self.found {
            for (other, second) in self.found.range(*one..).skip(1) {
                let mut note = |what: &str| lines.push(format!("members {one} and {other} {what}"));
                if samples_differ(&first.requests, &second.requests) {
                    note("have executed different requests");
                }
                let (Some(first), Some(second)) = (&first.service, &second.service) else {
                    continue;
                };
                if first.version != second.version {
                    note("run different versions of the service, so only their requests are compared");
                    continue;
                }
                if samples_differ(&first.answers, &second.answers) {
                    note("have given different answers");
                }
                let scheme =
                    |report: &ServiceReport| report.state.as_ref().map_or(0, |state| state.digest_scheme);
                if scheme(first) != scheme(second) {
                    note(
                        "run releases of the library that compute the digest differently, so their states are not compared",
                    );
                } else if let Some((decree, digests)) = &digests
                    && let Some(digest_of_one) = digests.get(one)
                    && let Some(digest_of_other) = digests.get(other)
                    && digest_of_one != digest_of_other
                {
                    note(&format!("have different states after decree {decree}"));
                }
            }
        }
        lines
    }

    /// Whether members have given different answers, and none has found the first different answer yet.
    fn has_unlocated_difference(&self) -> bool {
        let reports = || self.found.values().filter_map(|findings| findings.service.as_ref());
        let differs = |one: &ServiceReport| {
            reports()
                .any(|other| one.version == other.version && samples_differ(&one.answers, &other.answers))
        };
        reports().any(differs) && !self.found.values().any(|findings| findings.knows_position)
    }

    /// What the members have found by themselves.
    fn reported_differences(&self) -> impl Iterator<Item = String> {
        self.found.iter().flat_map(|(id, findings)| {
            findings.differences.lines().map(move |text| format!("member {id} says: {text}"))
        })
    }
}

impl CheckArgs {
    /// Runs the command.
    pub fn run(self) -> ExitCode {
        self.common.run("check", check)
    }
}

/// Waits until all working members have a digest of the same decree. The digests are new if the primary
/// accepts the command.
fn survey_with_new_digests(set: &mut Set) -> Result<Survey, String> {
    let primary = set.primary();
    let primary_id = primary.as_ref().ok().map(|primary| primary.description.member);
    // The decree that the new digests must be later than, or why none could be requested.
    let requested_after =
        primary.and_then(|primary| set.command_primary(&Request::Check).map(|()| primary.description.passed));
    if let Err(why) = &requested_after {
        set.progress(escaped(format_args!(
            "no new digests are taken, so the newest ones are compared: {why}"
        )));
    }
    let begun = Instant::now();
    set.wait(set.timeout, |set| {
        let mut survey = Survey::take(set);
        // A primary leaves slow digests to the others, unless it is told to take one.
        if let Some(leader) = primary_id
            && requested_after.is_err()
            && survey.has_oldest_digest(leader)
        {
            if begun.elapsed() < PRIMARY_DIGEST_TIMEOUT {
                return Ok(Step::Waits("the primary has not taken the newest digest".to_owned()));
            }
            survey.found.remove(&leader);
            survey.not_compared.push(format!(
                "member {leader} is not compared: as primary it leaves slow digests to the others. Run this command with the right to \
                 administer it"
            ));
        }

        let Ok(after) = &requested_after else { return Ok(Step::Done(survey)) };
        let has_new_digests = survey.digests().is_some_and(|(decree, _)| decree > *after);
        let expects_digests = survey.offers_digests() && survey.reports_with_digest().next().is_some();
        if expects_digests && !has_new_digests {
            return Ok(Step::Waits("not every member has taken its digest yet".to_owned()));
        }
        Ok(Step::Done(survey))
    })
}

pub(super) fn check(set: &mut Set) -> Result<Done, String> {
    let mut survey = Survey::take(set);
    if survey.offers_digests() {
        survey = survey_with_new_digests(set)?;
    }
    let mut differences = survey.differences();
    let begun = Instant::now();
    // Give the members time to locate a difference, or to confirm a state that is still unchecked.
    while begun.elapsed() < NARROWING_TIMEOUT {
        let awaits_confirmation = differences.is_empty() && survey.unchecked().next().is_some();
        let is_worth_waiting = awaits_confirmation || survey.has_unlocated_difference();
        if !is_worth_waiting {
            break;
        }
        std::thread::sleep(NARROWING_POLL_INTERVAL);
        survey = Survey::take(set);
        // A difference that has been seen once stays in the result.
        if differences.is_empty() {
            differences = survey.differences();
        }
    }

    let digests = if survey.offers_digests() { survey.digests() } else { None };
    let mut problems = differences;
    problems.extend(survey.reported_differences());
    problems.extend(survey.left_out());
    problems.extend(survey.unchecked());
    problems.extend(survey.not_compared.clone());
    if survey.offers_digests() && digests.is_none() {
        problems.push("the members have no digest of the same decree".to_owned());
    }
    let problems: Vec<String> = problems.into_iter().map(escaped).collect();
    if !problems.is_empty() {
        return Err(set.with_findings("the members are not shown to be the same", &problems));
    }

    let ids: BTreeSet<String> = survey.found.keys().map(ToString::to_string).collect();
    let decree = digests.map(|(decree, _)| decree.0);
    let compared = match (decree, survey.working_reports().count() > 0) {
        (Some(decree), _) => format!(
            "the same requests and answers since their starts, and the same state after decree {decree}"
        ),
        (None, true) => {
            "the same requests and answers since their starts; the application offers no digest of its state"
                .to_owned()
        }
        (None, false) => "the same requests since their starts".to_owned(),
    };
    let witnesses: Vec<String> = survey.witnesses.iter().map(ToString::to_string).collect();
    let text = if witnesses.is_empty() {
        format!("all {} members have {compared}", ids.len())
    } else {
        escaped(format_args!(
            "all {} members that run the service have {compared}; these witnesses have the same requests: {}",
            ids.len() - witnesses.len(),
            witnesses.join(", ")
        ))
    };
    Ok(Done::new(text, json!({ "members": ids, "witnesses": witnesses, "digest_decree": decree })))
}
