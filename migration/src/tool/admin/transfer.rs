//! `rsl transfer`.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use rsl_core::types::MemberId;
use rsl_core::wire::admin::Request;
use serde_json::json;

use super::contact::{Contact, RUNS_LEGACY, with_reasons};
use super::set::{Primary, Set, Step, under_legacy};
use super::{Common, Done, earlier, line, member_id};

/// How long a member may take to become primary, and the pause before it is asked again.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(15);
const TRANSFER_RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// Make a named member the primary of a running set.
///
/// Requests wait for up to a second and three round trips, and no replica restarts. It needs the setting
/// `admin` at the primary or at that member. Exit code 0: it leads; 1: it does not.
#[derive(Debug, clap::Args)]
pub(crate) struct TransferArgs {
    #[command(flatten)]
    common: Common,
    /// The id of the next primary.
    #[arg(value_parser = member_id)]
    id: MemberId,
}

impl TransferArgs {
    pub(crate) fn run(self) -> ExitCode {
        let id = self.id;
        let mut asked = None::<Instant>;
        self.common.run("transfer", |set| {
            set.wait(TRANSFER_TIMEOUT, |set| {
                let next = set.contact(id);
                if let Ok(next) = &next && next.leads() {
                    return Ok(match next.confirmed() {
                        Ok(primary) if primary.ballot.is_some() => Step::Done(()),
                        Ok(_) => earlier::check_claim(set, id),
                        Err(why) => Step::Waits(why),
                    });
                }
                let primary = next.as_ref().map(|next| next.said.primary).ok();
                if asked.is_none_or(|at| at.elapsed() >= TRANSFER_RETRY_INTERVAL) {
                    if !set.node(id)?.is_voting() {
                        return Err(format!("member {id} has no vote: promote it first"));
                    }
                    if next.is_err() && set.legacy_status(id).is_some() {
                        return match set.any_primary()? {
                            Primary::Legacy(primary, _) if primary == id => Ok(Step::Done(())),
                            Primary::Legacy(..) | Primary::Ours(_) => Err(format!(
                                "member {id} {RUNS_LEGACY}, which cannot be handed leadership: have its service call AttemptPromotion"
                            )),
                        };
                    }
                    if let Some((primary, _)) = set.legacy_primary(next.iter()) {
                        return Err(under_legacy(primary));
                    }
                    match &next {
                        Ok(next) if !may_be_asked(set, next)? => {
                            return Ok(Step::Waits(format!(
                                "member {id} is not ready: {}",
                                next.said.unready
                            )));
                        }
                        Ok(next) if next.takes_commands().is_ok() => {
                            drop(next.command(&Request::Transfer(id))?)
                        }
                        _ => set.command_primary(&Request::Transfer(id))?,
                    }
                    asked = Some(Instant::now());
                }
                if let Some(Err(why)) =
                    primary.filter(|primary| set.node(*primary).is_ok()).map(|primary| set.contact(primary))
                {
                    return Ok(Step::Waits(format!("the primary has not handed over: {why}")));
                }
                let what = "it is down, is busy, or its application declines to lead";
                Ok(Step::Waits(with_reasons(format_args!("member {id} has not taken over: {what}"), &next)))
            })?;
            Ok(Done(line(format_args!("member {id} is the primary")), json!({ "primary": id.to_string() })))
        })
    }
}

/// Whether a member is ready, or only its execution lags. From release 1.3.0 on, the primary lets it catch
/// up.
fn may_be_asked(set: &mut Set, next: &Contact) -> Result<bool, String> {
    // A description has the reason only as text, and any graver reason comes first.
    let only_lags = next.said.unready.starts_with("its execution lags");
    Ok(next.said.unready.is_empty() || (only_lags && set.primary()?.ballot.is_some()))
}
