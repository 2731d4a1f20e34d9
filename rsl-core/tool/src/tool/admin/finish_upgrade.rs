//! `rsl finish-upgrade`: lets the version of a set rise to that of its members' builds [V7-81].

use std::collections::BTreeMap;
use std::process::ExitCode;

use rsl_core::types::MemberId;
use rsl_core_protocol::wire::admin::{Findings, Request};
use serde_json::json;

use super::contact::{Contact, with_reasons};
use super::set::{Set, Step};
use super::{Common, Done};
use crate::tool::service_version;

/// Make the upgrade of a service final.
///
/// Run it when all members run the new build, and you no longer want to go back. The version of the set then
/// rises to that of the new build: its new commands work, the kept logs are deleted, and no earlier build
/// starts any more. All members but the witnesses must run, and must have matched a logged digest. Exit code
/// 0: the set has the version of its members; 1: not done, or not known.
#[derive(Debug, clap::Args)]
pub struct FinishUpgradeArgs {
    #[command(flatten)]
    common: Common,
}

impl FinishUpgradeArgs {
    /// Runs the command.
    pub fn run(self) -> ExitCode {
        self.common.run("finish-upgrade", |set| {
            let version = set.wait(set.timeout, step)?;
            Ok(Done::new(service_version::line(version), json!({ "setVersion": version })))
        })
    }
}

/// Gives or repeats the order, but only while all members answer with the same version.
fn step(set: &mut Set) -> Result<Step<u32>, String> {
    let mut members = Vec::new();
    let mut findings = BTreeMap::new();
    for (id, contact) in set.survey_full_members() {
        match contact.and_then(|contact| Ok((contact.findings()?, contact))) {
            Ok((found, contact)) => {
                findings.insert(id, found);
                members.push(contact);
            }
            Err(why) => return Ok(Step::Waits(format!("all members must answer, but member {id}: {why}"))),
        }
    }
    let goal = common_version(&findings)?;
    // A write at a member that has not applied the rise yet would still be too early.
    if findings.values().all(|found| service_version::of_set([found]) >= Some(goal)) {
        return Ok(Step::Done(goal));
    }
    let can_order =
        |member: &&Contact| member.would_obey() && !findings[&member.id()].release.starts_with("2.");
    let receiver = members.iter().filter(can_order).max_by_key(|member| member.leads());
    match receiver {
        Some(receiver) => drop(receiver.command(&Request::FinishUpgrade)?),
        // Members of that release hold the version only by their setting.
        None if findings.values().all(|found| found.release.starts_with("2.")) => {}
        None => {
            return Err(
                "no member of release 3.0.0 or later takes commands from here: run this on the machine \
                        of one, as its user, or give the secret"
                    .to_owned(),
            );
        }
    }
    Ok(Step::Waits(with_reasons(format_args!("the set has not risen to version {goal} yet"), &members)))
}

/// The version that all members have and allow.
fn common_version(findings: &BTreeMap<MemberId, Findings>) -> Result<u32, String> {
    let goal = findings.values().filter_map(service_version::of_member).max().unwrap_or_default();
    let has_risen = service_version::of_set(findings.values()) >= Some(goal);
    for (id, found) in findings {
        let report = found.service.as_ref().ok_or(format!("member {id} does not run on `Replicated`"))?;
        if report.version < goal {
            let version = report.version;
            return Err(format!(
                "member {id} still has version {version}: restart it with version {goal} first"
            ));
        }
        if let Some(max) = report.max_set_version.filter(|max| *max < goal && !has_risen) {
            return Err(format!(
                "member {id} has the setting max_set_version = {max}: restart it without that first"
            ));
        }
    }
    Ok(goal)
}
