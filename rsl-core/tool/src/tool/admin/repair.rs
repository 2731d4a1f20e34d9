//! `rsl choose-state`, `rsl take-state` and `rsl reset-time`: repairs of a running service on `Replicated`.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use rsl_core::types::{Decree, MemberId};
use rsl_core_protocol::wire::admin::{Findings, Request};
use serde_json::json;

use super::contact::with_reasons;
use super::set::{Set, Step};
use super::{Common, Done, escaped, member_id};

/// How long a member may be silent while it restarts for its repair.
const RESTART_TIMEOUT: Duration = Duration::from_secs(15);

/// Name the member whose state is right, and give that state to all members that have another.
///
/// It ends a dispute between an older and a newer build, or a tie between the members beside a witness, and
/// helps when all members contradict the log. The choice becomes a log entry. What only the other states had
/// is lost, so copy their directories and stores before. With the setting `admin` at `socket`, run it on the
/// machine of the chosen member. Exit code 0: done; 1: not done, or not known.
#[derive(Debug, clap::Args)]
pub struct ChooseStateArgs {
    #[command(flatten)]
    common: Common,
    /// The member whose state is right.
    #[arg(value_parser = member_id)]
    id: MemberId,
}

/// The newest decree at which a member has matched a digest in the log, unless its state is wrong or still
/// under repair.
fn last_matched_decree(findings: &Findings) -> Option<Decree> {
    if findings.is_under_repair || findings.has_stopped {
        return None;
    }
    findings.service.as_ref()?.reproduced
}

fn service_version(findings: &Findings) -> u32 {
    findings.service.as_ref().map_or(0, |report| report.version)
}

impl ChooseStateArgs {
    /// Runs the command.
    pub fn run(self) -> ExitCode {
        self.common.run("choose-state", |set| self.choose(set))
    }

    fn choose(&self, set: &mut Set) -> Result<Done, String> {
        let id = set.resolve_id(self.id);
        set.refuse_witness(id, "has no state")?;
        let chosen = set.contact(id).map_err(|why| escaped(format_args!("member {id}: {why}")))?;
        let chosen_findings = chosen.findings()?;
        let mut last_answered = BTreeMap::new();
        for (other, contact) in set.survey_full_members() {
            let Ok(findings) = contact.and_then(|contact| contact.findings()) else { continue };
            last_answered.insert(other, Instant::now());
            // An older build is no obstacle. It is left out, and named in the result.
            let is_older = service_version(&findings) < service_version(&chosen_findings);
            let is_incomparable = has_comparable_digest(&chosen_findings, &findings) == Some(false);
            if is_incomparable && !is_older {
                return Err(escaped(format_args!(
                    "member {other} computes its digest in another way, so it cannot be compared with member {id}: give both the same build, \
                     or use `rsl take-state` with `--from {id}`"
                )));
            }
        }

        // Only digests of decrees after the order reflect the choice. The decree from before the order is a
        // fallback, in case the member does not answer afterwards.
        let before_order = chosen.refreshed()?.description.accepted;
        chosen.command(&Request::ChooseState)?;
        let ordered_at = chosen.refreshed().map_or(before_order, |chosen| chosen.description.accepted);
        let mut choice = Choice { id, chosen_findings, ordered_at, last_answered };
        let left_out = set.wait(set.timeout, |set| {
            // Repeat the order, which expires after a few seconds so that it cannot outlive this command.
            match set.contact(id).and_then(|chosen| chosen.command(&Request::ChooseState)) {
                Ok(_) => Ok(choice.poll(set)),
                Err(why) if choice.may_be_restarting(id) => {
                    Ok(Step::Waits(escaped(format_args!("member {id}: {why}"))))
                }
                Err(why) => Err(escaped(format_args!("member {id}: {why}"))),
            }
        })?;
        for note in &left_out {
            set.progress(note);
        }
        let which = if left_out.is_empty() { "all members have" } else { "the set has" };
        Ok(Done::new(
            escaped(format_args!("{which} the state of member {id}")),
            json!({ "member": id.to_string(), "left": left_out }),
        ))
    }
}

/// Whether the other member computes its digest (hash of the state) like the chosen one, and must therefore
/// match it. `None` if one of them reports no state.
fn has_comparable_digest(chosen: &Findings, other: &Findings) -> Option<bool> {
    let chosen_state = chosen.service.as_ref()?.state.as_ref()?;
    let other_state = other.service.as_ref()?.state.as_ref()?;
    // Each build compares the digests of the service versions from `digest_since` to its own.
    let comparable_versions = other_state.digest_since..=service_version(other);
    let chosen_version = chosen_state.digest_since.max(chosen_state.set_version);
    let has_same_scheme = chosen_state.digest_scheme == other_state.digest_scheme;
    Some(has_same_scheme && comparable_versions.contains(&chosen_version))
}

/// The progress of `rsl choose-state`.
struct Choice {
    id: MemberId,
    /// The findings of the chosen member before the choice.
    chosen_findings: Findings,
    /// A digest after this decree is that of the chosen member.
    ordered_at: Decree,
    /// When each member has last answered.
    last_answered: BTreeMap<MemberId, Instant>,
}

impl Choice {
    /// Whether a silent member has answered so recently that it may just be restarting for its repair.
    fn may_be_restarting(&self, id: MemberId) -> bool {
        self.last_answered.get(&id).is_some_and(|time| time.elapsed() < RESTART_TIMEOUT)
    }

    /// Whether a member runs an older build that cannot take the chosen state.
    fn is_too_old(&self, findings: &Findings) -> bool {
        let is_older = service_version(findings) < service_version(&self.chosen_findings);
        is_older
            && (findings.has_stopped || has_comparable_digest(&self.chosen_findings, findings) == Some(false))
    }

    /// Checks whether the members have matched a digest of the chosen state. The result has one line for
    /// each member that cannot, because it is down or too old.
    fn poll(&mut self, set: &mut Set) -> Step<Vec<String>> {
        let mut left_out = Vec::new();
        let mut waits_for = None;
        for (id, contact) in set.survey_full_members() {
            let found = contact.and_then(|contact| Ok((contact.findings()?, contact)));
            if found.is_ok() {
                self.last_answered.insert(id, Instant::now());
            }

            match &found {
                Ok((findings, _)) if self.is_too_old(findings) => {
                    left_out.push(escaped(format_args!(
                        "member {id} runs an older build, which cannot take that state: upgrade it, and repeat the command if it still differs"
                    )));
                }
                // The member has matched a digest of the chosen state.
                Ok((findings, _)) if last_matched_decree(findings) > Some(self.ordered_at) => {}
                Ok((_, contact)) if contact.description.unready.is_empty() => {
                    waits_for =
                        Some(escaped(format_args!("member {id} has yet to confirm and save the state")));
                }
                Ok((_, contact)) => {
                    waits_for = Some(escaped(format_args!("member {id}: {}", contact.description.unready)))
                }
                Err(why) if id == self.id || self.may_be_restarting(id) => {
                    waits_for = Some(escaped(format_args!("member {id}: {why}")))
                }
                Err(why) => left_out.push(escaped(format_args!(
                    "member {id} is not compared, and stops serving if it differs: {why}"
                ))),
            }
        }
        waits_for.map_or(Step::Done(left_out), Step::Waits)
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
pub struct TakeStateArgs {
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
    /// Runs the command.
    pub fn run(self) -> ExitCode {
        self.common.run("take-state", |set| self.take(set))
    }

    fn take(&self, set: &mut Set) -> Result<Done, String> {
        let TakeStateArgs { id, from, .. } = *self;
        set.refuse_witness(id, "has no state")?;
        set.refuse_witness(from, "has no state")?;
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
        set.wait(set.timeout, |set| Ok(poll_repair(set, id)))?;
        renew_witnesses(set, id).map_err(|why| {
            format!("member {id} has the state of member {from}, but {why}. Repeat the command")
        })?;
        let text = escaped(format_args!(
            "member {id} has the state of member {from}; `rsl check` compares all members"
        ));
        Ok(Done::new(text, json!({ "member": id.to_string(), "from": from.to_string() })))
    }
}

/// Tells each witness to copy a checkpoint from after the repair of `repaired`. An empty member could
/// otherwise replay the witness's log into the state that was given up [XFER-62].
fn renew_witnesses(set: &Set, repaired: MemberId) -> Result<(), String> {
    for witness in set.members.nodes.iter().map(|node| node.id).filter(|id| set.members.is_witness(*id)) {
        let request = Request::CopyCheckpoint(set.contact(repaired)?.description.checkpoint);
        set.contact(witness)
            .and_then(|contact| contact.command(&request))
            .map_err(|why| format!("the witness {witness} was not told to copy it: {why}"))?;
    }
    Ok(())
}

/// Checks whether the repair of member `id` has ended.
fn poll_repair(set: &Set, id: MemberId) -> Step<()> {
    let waits = |why: &str| Step::Waits(escaped(format_args!("member {id}: {why}")));
    let member = match set.contact(id) {
        Ok(member) => member,
        Err(why) => return waits(&why),
    };
    match member.findings() {
        Ok(findings) if !findings.is_under_repair && !findings.has_stopped => Step::Done(()),
        Ok(_) if member.description.unready.is_empty() => {
            Step::Waits(format!("member {id} saves its new state"))
        }
        Ok(_) => waits(&member.description.unready),
        Err(why) => waits(&why),
    }
}

/// Set the time of a set back to that of a majority of its clocks.
///
/// For a set whose time stands still, because a wrong clock has once moved it ahead. The application sees its
/// time go back, and keeps the deadlines that it has stored. All members must run. Exit code 0: done; 1: not
/// done, or not known.
#[derive(Debug, clap::Args)]
pub struct ResetTimeArgs {
    #[command(flatten)]
    common: Common,
}

const PRIMARY_CHANGED: &str = "the primary has changed meanwhile: repeat the command";

impl ResetTimeArgs {
    /// Runs the command.
    pub fn run(self) -> ExitCode {
        self.common.run("reset-time", |set| {
            let before = set.primary()?;
            set.command_primary(&Request::ResetTime)?;
            // A primary commits its requests in order, so first wait for all that it has accepted by now.
            // The reset needs at least one decree after those that were chosen before it.
            let after = before.refreshed()?;
            let awaited_decree = after.description.accepted.max(before.description.passed.next());
            set.wait(set.timeout, |set| {
                let primary = before.refreshed()?;
                if !primary.leads() {
                    return Err(PRIMARY_CHANGED.to_owned());
                }
                // Under load the reset may be in a still later entry, so check the time too.
                if primary.description.passed < awaited_decree || primary.findings()?.is_time_ahead {
                    return Ok(Step::Waits(with_reasons("the new time is not committed yet", [&primary])));
                }
                match set.confirm(&primary) {
                    Ok(confirmed) if confirmed.ballot == before.ballot => Ok(Step::Done(())),
                    Ok(_) => Err(PRIMARY_CHANGED.to_owned()),
                    Err(why) => Ok(Step::Waits(why)),
                }
            })?;
            Ok(Done::new("the time of the set is that of a majority of its clocks".to_owned(), json!({})))
        })
    }
}
