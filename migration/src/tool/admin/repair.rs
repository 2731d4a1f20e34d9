//! `rsl take-state` and `rsl reset-time`: repairs of a running service on `Replicated`.

use std::process::ExitCode;

use rsl_core::types::MemberId;
use rsl_core::wire::admin::Request;
use serde_json::json;

use super::set::{Set, Step};
use super::{Common, Done, line, member_id};

/// Make a member give up its state and take that of another member.
///
/// The member restarts in place, copies the state, and keeps its log. It counts for no majority meanwhile. What
/// only its own state had is lost, so copy its directory and its store before. Exit code 0: done; 1: not done, or not known.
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
/// For a set whose time stands still, because a wrong clock has once moved it ahead. The application sees its time go back, and
/// keeps the deadlines that it has stored. All members must run. Exit code 0: done; 1: not done, or not known.
#[derive(Debug, clap::Args)]
pub(crate) struct ResetTimeArgs {
    #[command(flatten)]
    common: Common,
}

impl ResetTimeArgs {
    pub(crate) fn run(self) -> ExitCode {
        self.common.run("reset-time", |set| {
            let before = set.primary()?;
            set.command_primary(&Request::ResetTime)?;
            // A primary that keeps its role commits its requests in order.
            let asked = before.again()?;
            set.wait(set.timeout, |_| match before.again()? {
                now if !now.leads() => {
                    Err("the primary has changed meanwhile: repeat the command".to_owned())
                }
                // Under load the request may have waited for a later entry than that.
                now if now.said.passed >= asked.said.accepted.max(before.said.passed.next())
                    && !now.findings()?.is_time_ahead =>
                {
                    Ok(Step::Done(()))
                }
                _ => Ok(Step::Waits("the new time is not committed yet".to_owned())),
            })?;
            Ok(Done("the time of the set is that of a majority of its clocks".to_owned(), json!({})))
        })
    }
}
