//! `rsl transfer`: repeats the order for a handover until a majority confirms that the named member leads.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use rsl_core::types::{Decree, MemberId};
use rsl_core::wire::admin::Request;
use serde_json::json;

use super::contact::{Contact, RUNS_LEGACY, with_reasons};
use super::set::{Primary, Set, Step, under_legacy};
use super::{Common, Done, earlier, line, member_id};

/// How long a member may take to become primary once it has applied its [`Backlog`], and the pause before it
/// is asked again.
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
        let mut backlog = Backlog::Unknown;
        self.common.run("transfer", |set| {
            set.wait(TRANSFER_TIMEOUT, |set| {
                // Each poll checks whether the member leads, repeats the order if that is due, and otherwise
                // says what it waits for.
                let next = set.contact(id);
                if let Ok(next) = &next && next.leads() {
                    return Ok(match set.confirm(next) {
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
                    if let Ok(next) = &next
                        && let Some(applied) = next.applied()
                        && backlog.advances(applied, next.said.passed)
                    {
                        return Ok(Step::Advances(format!("member {id} is applying its backlog")));
                    }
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

/// Whether a member is ready, or only its execution lags and the primary will let it catch up. Primaries do
/// so from release 1.3.0 on, and only those report a ballot.
fn may_be_asked(set: &mut Set, next: &Contact) -> Result<bool, String> {
    // A description has the reason only as text, and any graver reason comes first.
    let only_lags = next.said.unready.starts_with("its execution lags");
    Ok(next.said.unready.is_empty() || (only_lags && set.primary()?.ballot.is_some()))
}

/// The committed decrees that the next primary must apply before it can take over.
#[derive(Clone, Copy)]
enum Backlog {
    Unknown,
    /// The member's last report.
    Open {
        applied: Decree,
        committed: Decree,
    },
    /// The member has applied what was committed at its previous report. A later backlog does not count,
    /// because the writes would otherwise be slowed again and again for a member that declines to lead.
    Cleared,
}

impl Backlog {
    /// Records a report. Returns true if the member has made progress, but has yet to catch up.
    fn advances(&mut self, applied: Decree, committed: Decree) -> bool {
        let has_advanced = match *self {
            Backlog::Unknown => false,
            Backlog::Open { applied: before, committed: goal } if applied < goal => applied > before,
            Backlog::Open { .. } | Backlog::Cleared => {
                *self = Backlog::Cleared;
                return false;
            }
        };
        *self = Backlog::Open { applied, committed };
        has_advanced
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_progress_on_the_first_backlog_prolongs_a_transfer() {
        let mut backlog = Backlog::Unknown;
        for (what, applied, committed, prolongs) in [
            ("is first seen", 10, 50, false),
            ("works", 20, 55, true),
            ("hangs", 20, 60, false),
            ("works again", 50, 70, true),
            ("catches up", 70, 90, false),
            ("falls behind again", 75, 120, false),
            ("stays behind", 80, 150, false),
        ] {
            assert_eq!(backlog.advances(Decree(applied), Decree(committed)), prolongs, "it {what}");
        }
    }
}
