//! `rsl choose-state`, `rsl take-state` and `rsl reset-time`: repairs of a running service on `Replicated`.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use rsl_core::types::{Decree, MemberId};
use rsl_core::wire::admin::{Findings, Request};
use serde_json::json;

use super::contact::with_reasons;
use super::set::{Set, Step};
use super::{Common, Done, line, member_id};

/// Name the member whose state is right, and give that state to all members that have another.
///
/// It ends a dispute between an older and a newer build, and helps when all members contradict the log. The
/// choice becomes a log entry. What only the other states had is lost, so copy their directories and stores
/// before. With the setting `admin` at `socket`, run it on the machine of the chosen member. Exit code 0:
/// done; 1: not done, or not known.
#[derive(Debug, clap::Args)]
pub(crate) struct ChooseStateArgs {
    #[command(flatten)]
    common: Common,
    /// The member whose state is right.
    #[arg(value_parser = member_id)]
    id: MemberId,
}

/// The newest decree at which a member has matched a digest in the log, unless its state is wrong or still
/// under repair.
fn matched(findings: &Findings) -> Option<Decree> {
    if findings.is_under_repair || findings.has_stopped {
        return None;
    }
    findings.service.as_ref()?.reproduced
}

fn version(findings: &Findings) -> u32 {
    findings.service.as_ref().map_or(0, |report| report.version)
}

impl ChooseStateArgs {
    pub(crate) fn run(self) -> ExitCode {
        self.common.run("choose-state", |set| self.choose(set))
    }

    fn choose(&self, set: &mut Set) -> Result<Done, String> {
        let id = set.meant(self.id);
        let chosen = set.contact(id).map_err(|why| line(format_args!("member {id}: {why}")))?;
        if chosen.is_before_1_2() {
            return Err(line(format_args!(
                "member {id} runs release 1.1.0 or an earlier one: use `rsl take-state` with `--from {id}` for each member that differs"
            )));
        }
        let own = chosen.findings()?;
        let mut answered = BTreeMap::new();
        for (other, contact) in set.survey() {
            let Ok(findings) = contact.and_then(|contact| contact.findings()) else { continue };
            answered.insert(other, Instant::now());
            if binds(&own, &findings) == Some(false) && version(&findings) >= version(&own) {
                return Err(line(format_args!(
                    "member {other} computes its digest in another way, so it cannot be compared with member {id}: give both the same build, \
                     or use `rsl take-state` with `--from {id}`"
                )));
            }
        }
        // Only digests of decrees after the order reflect the choice. The decree from before the order is a
        // fallback, in case the member does not answer afterwards.
        let after = chosen.again()?.said.accepted;
        chosen.command(&Request::ChooseState)?;
        let after = chosen.again().map_or(after, |chosen| chosen.said.accepted);
        let mut choice = Choice { id, own, after, answered };
        let left = set.wait(set.timeout, |set| {
            // Repeat the order, which expires after a few seconds so that it cannot outlive this command.
            match set.contact(id).and_then(|chosen| chosen.command(&Request::ChooseState)) {
                Ok(_) => Ok(choice.remaining(set)),
                Err(why) if choice.may_restart(id) => {
                    Ok(Step::Waits(line(format_args!("member {id}: {why}"))))
                }
                Err(why) => Err(line(format_args!("member {id}: {why}"))),
            }
        })?;
        for note in &left {
            set.progress(note);
        }
        let which = if left.is_empty() { "all members have" } else { "the set has" };
        Ok(Done(
            line(format_args!("{which} the state of member {id}")),
            json!({ "member": id.to_string(), "left": left }),
        ))
    }
}

/// Whether the other member computes its digest (hash of the state) like the chosen one, and must therefore
/// match it. `None` if one of them runs a release that does not say so.
fn binds(chosen: &Findings, other: &Findings) -> Option<bool> {
    let own = chosen.service.as_ref()?.state.as_ref()?;
    let theirs = other.service.as_ref()?.state.as_ref()?;
    Some(
        // Each build compares the digests of the service versions from `digest_since` to its own.
        own.digest_scheme == theirs.digest_scheme
            && (theirs.digest_since..=version(other)).contains(&own.digest_since.max(own.set_version)),
    )
}

/// The progress of `rsl choose-state`.
struct Choice {
    id: MemberId,
    /// The findings of the chosen member before the choice.
    own: Findings,
    /// A digest after this decree is that of the chosen member.
    after: Decree,
    /// When each member has last answered.
    answered: BTreeMap<MemberId, Instant>,
}

impl Choice {
    /// Whether a silent member has answered so recently that it may just be restarting for its repair.
    fn may_restart(&self, id: MemberId) -> bool {
        self.answered.get(&id).is_some_and(|at| at.elapsed() < Duration::from_secs(15))
    }

    /// Waits until the members have matched a digest of the chosen state. The result has one line for each
    /// member that cannot, because it is down or too old.
    fn remaining(&mut self, set: &mut Set) -> Step<Vec<String>> {
        let mut left = Vec::new();
        let mut waits = None;
        for (id, contact) in set.survey() {
            let found = contact.and_then(|contact| Ok((contact.findings()?, contact)));
            self.answered.extend(found.is_ok().then(|| (id, Instant::now())));
            let is_older = |findings| version(findings) < version(&self.own);
            match &found {
                Ok((findings, contact)) if contact.is_before_1_2() => left.push(line(format_args!(
                    "member {id} runs an earlier release, and needs `rsl take-state` if it differs{}",
                    if findings.has_stopped { ", as it does" } else { "" }
                ))),
                Ok((findings, _))
                    if is_older(findings)
                        && (findings.has_stopped || binds(&self.own, findings) == Some(false)) =>
                {
                    left.push(line(format_args!(
                        "member {id} runs an older build, which cannot take that state: upgrade it, and repeat the command if it still differs"
                    )));
                }
                Ok((findings, _)) if matched(findings) > Some(self.after) => {}
                Ok((_, contact)) if contact.said.unready.is_empty() => {
                    waits = Some(line(format_args!("member {id} has yet to confirm and save the state")));
                }
                Ok((_, contact)) => waits = Some(line(format_args!("member {id}: {}", contact.said.unready))),
                Err(why) if id == self.id || self.may_restart(id) => {
                    waits = Some(line(format_args!("member {id}: {why}")))
                }
                Err(why) => left.push(line(format_args!(
                    "member {id} is not compared, and stops serving if it differs: {why}"
                ))),
            }
        }
        waits.map_or(Step::Done(left), Step::Waits)
    }
}

/// Make a member give up its state and take that of another member.
///
/// The member restarts in place, copies the state, and keeps its log. It neither serves nor leads meanwhile.
/// What only its own state had is lost, so copy its directory and its store before. Exit code 0: done; 1: not
/// done, or not known.
///
/// With the setting `admin` at `socket`, run it on the machine of that member. If the source fails meanwhile,
/// repeat the command with another one. With a digest, it can time out while no majority has the same state.
/// Use `rsl choose-state` then.
#[derive(Debug, clap::Args)]
pub(crate) struct TakeStateArgs {
    #[command(flatten)]
    common: Common,
    /// The member that gives up its state.
    #[arg(value_parser = member_id)]
    id: MemberId,
    /// The member whose state is right.
    #[arg(long, value_name = "ID", value_parser = member_id)]
    from: MemberId,
}

impl TakeStateArgs {
    pub(crate) fn run(self) -> ExitCode {
        self.common.run("take-state", |set| self.take(set))
    }

    fn take(&self, set: &mut Set) -> Result<Done, String> {
        let TakeStateArgs { id, from, .. } = *self;
        let source = set
            .contact(from)
            .and_then(|source| source.findings())
            .map_err(|why| format!("member {from}: {why}"))?;
        if source.has_stopped || source.is_under_repair {
            return Err(format!(
                "member {from} has no state to give: it has stopped for a difference, or is under repair itself"
            ));
        }
        set.contact(id)?.command(&Request::TakeState(from))?;
        set.wait(set.timeout, |set| {
            Ok(match set.contact(id).and_then(|member| Ok((member.findings()?, member.said.unready))) {
                Ok((findings, _)) if !findings.is_under_repair && !findings.has_stopped => Step::Done(()),
                Ok((_, unready)) if unready.is_empty() => {
                    Step::Waits(format!("member {id} saves its new state"))
                }
                Ok((_, why)) | Err(why) => Step::Waits(line(format_args!("member {id}: {why}"))),
            })
        })?;
        let text = line(format_args!(
            "member {id} has the state of member {from}; `rsl check` compares all members"
        ));
        Ok(Done(text, json!({ "member": id.to_string(), "from": from.to_string() })))
    }
}

/// Set the time of a set back to that of a majority of its clocks.
///
/// For a set whose time stands still, because a wrong clock has once moved it ahead. The application sees its
/// time go back, and keeps the deadlines that it has stored. All members must run. Exit code 0: done; 1: not
/// done, or not known.
#[derive(Debug, clap::Args)]
pub(crate) struct ResetTimeArgs {
    #[command(flatten)]
    common: Common,
}

const PRIMARY_CHANGED: &str = "the primary has changed meanwhile: repeat the command";

impl ResetTimeArgs {
    pub(crate) fn run(self) -> ExitCode {
        self.common.run("reset-time", |set| {
            let before = set.primary()?;
            set.command_primary(&Request::ResetTime)?;
            // A primary commits its requests in order, so first wait for all that it has accepted by now.
            let asked = before.again()?;
            set.wait(set.timeout, |set| match before.again()? {
                now if !now.leads() => Err(PRIMARY_CHANGED.to_owned()),
                // Under load the reset may be in a still later entry, so check the time too.
                now if now.said.passed >= asked.said.accepted.max(before.said.passed.next())
                    && !now.findings()?.is_time_ahead =>
                {
                    match set.confirm(&now) {
                        Ok(now) if now.ballot == before.ballot => Ok(Step::Done(())),
                        Ok(_) => Err(PRIMARY_CHANGED.to_owned()),
                        Err(why) => Ok(Step::Waits(why)),
                    }
                }
                now => Ok(Step::Waits(with_reasons("the new time is not committed yet", [&now]))),
            })?;
            Ok(Done("the time of the set is that of a majority of its clocks".to_owned(), json!({})))
        })
    }
}
