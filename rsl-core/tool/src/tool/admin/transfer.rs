//! `rsl transfer`: repeats the order for a handover until a majority confirms that the named member leads.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use rsl_core::types::{Decree, MemberId};
use rsl_core_protocol::wire::admin::Request;
use serde_json::json;

use super::contact::{Contact, RUNS_LEGACY, with_reasons};
use super::set::{Primary, Set, Step, legacy_primary_error};
use super::{Common, Done, escaped, member_id};
use crate::tool::ask::lead_priority;

/// How long a member may take to become primary once it has applied its [`Backlog`], and the pause before it
/// is asked again.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(15);
const TRANSFER_RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// Make a named member the primary of a running set.
///
/// An overloaded primary first works off its waiting writes, for up to 10 s. The member then applies its
/// backlog. The writes may be slowed meanwhile, and wait for up to 2 s if it stalls. Requests then wait for
/// up to a second and three round trips, which is at most 4 s. No replica restarts. The command needs the
/// setting `admin` at the primary or at that member. Exit code 0: it leads; 1: it does not.
///
/// The command gives up after 15 s without progress on the backlog. The member can still take over within
/// about ten seconds after that. It keeps the lead despite a higher `lead_priority` of others, until it loses
/// the lead for another reason. But the setting `preferred_primary` wins over a transfer: the preferred
/// member asks for the lead again after ten seconds, unless its `lead_priority` is lower than the new
/// primary's. A witness cannot be named.
#[derive(Debug, clap::Args)]
pub struct TransferArgs {
    #[command(flatten)]
    common: Common,
    /// The id of the next primary.
    #[arg(value_parser = member_id)]
    id: MemberId,
}

impl TransferArgs {
    /// Runs the command.
    pub fn run(self) -> ExitCode {
        let id = self.id;
        self.common.run("transfer", |set| {
            transfer(set, id, Request::Transfer(id))?;
            Ok(Done::new(
                escaped(format_args!("member {id} is the primary")),
                json!({ "primary": id.to_string() }),
            ))
        })
    }
}

/// Hands the lead from the primary at `address`, which is about to be restarted, to the member `successor`.
pub(in crate::tool) fn hand_over(
    address: &str,
    successor: MemberId,
    timeout: Duration,
) -> Result<(), String> {
    let primary = Contact::at(address)?;
    let does_primary_obey = primary.would_obey();
    let shows_progress = false;
    let mut set = Set::open(primary, timeout, shows_progress)?;
    // A refused order would leave a warning in the member's log.
    if !does_primary_obey && !set.contact(successor)?.would_obey() {
        return Err("the setting admin lets this machine give no commands".to_owned());
    }
    transfer(&mut set, successor, Request::TransferForRestart(successor))
}

fn transfer(set: &mut Set, id: MemberId, request: Request) -> Result<(), String> {
    set.refuse_witness(id, "cannot be handed the lead")?;
    let mut transfer = Transfer { id, request, last_ordered: None, backlog: Backlog::Unknown };
    set.wait(TRANSFER_TIMEOUT, |set| transfer.poll(set))
}

/// The progress of a handover.
struct Transfer {
    /// The *successor*, which is the member that is to lead.
    id: MemberId,
    request: Request,
    last_ordered: Option<Instant>,
    backlog: Backlog,
}

impl Transfer {
    /// Checks whether the successor leads, and repeats the order from time to time.
    fn poll(&mut self, set: &mut Set) -> Result<Step<()>, String> {
        let id = self.id;
        let successor = set.contact(id).ok();
        if let Some(successor) = &successor
            && successor.leads()
        {
            // A member that leads by chance needs the order too, or it would yield to a higher priority.
            if self.last_ordered.is_none() && (successor.takes_commands().is_ok() || is_outranked(set, id)) {
                successor.command(&self.request)?;
                self.last_ordered = Some(Instant::now());
            }
            return Ok(match set.confirm(successor) {
                Ok(_) => Step::Done(()),
                Err(why) => Step::Waits(why),
            });
        }

        if self.last_ordered.is_none_or(|ordered| ordered.elapsed() >= TRANSFER_RETRY_INTERVAL) {
            self.order(set, successor.as_ref())
        } else {
            Ok(self.explain_wait(set, successor.as_ref()))
        }
    }

    /// Orders the handover, if the successor can take over. `successor` is `None` if it has not answered.
    fn order(&mut self, set: &mut Set, successor: Option<&Contact>) -> Result<Step<()>, String> {
        let id = self.id;
        if !set.node(id)?.is_voting() {
            return Err(format!("member {id} has no vote: promote it first"));
        }
        if successor.is_none() {
            // The search for the primary waits, so it also finds a legacy one that misses a single query.
            if matches!(set.any_primary()?, Primary::Legacy(primary, _) if primary == id) {
                return Ok(Step::Done(()));
            }
            if set.legacy_status(id).is_some() {
                return Err(format!(
                    "member {id} {RUNS_LEGACY}, which cannot be handed leadership: have its service call AttemptPromotion"
                ));
            }
        }
        if let Some((primary, _)) = set.legacy_primary(successor.into_iter()) {
            return Err(legacy_primary_error(primary));
        }
        if let Some(successor) = successor
            && !may_be_asked(successor)
        {
            return Ok(Step::Waits(format!("member {id} is not ready: {}", successor.description.unready)));
        }

        // Either the successor or the primary can take the order.
        if let Some(successor) = successor
            && successor.takes_commands().is_ok()
        {
            successor.command(&self.request)?;
        } else {
            set.command_primary(&self.request)?;
        }
        self.last_ordered = Some(Instant::now());

        if let Some(successor) = successor
            && let Some(applied) = successor.applied()
            && self.backlog.advances(applied, successor.description.passed)
        {
            return Ok(Step::Advances(format!("member {id} is applying its backlog")));
        }
        Ok(self.explain_wait(set, successor))
    }

    fn explain_wait(&self, set: &Set, successor: Option<&Contact>) -> Step<()> {
        if let Some(successor) = successor
            && set.members.contains(successor.description.primary)
            && let Err(why) = set.contact(successor.description.primary)
        {
            return Step::Waits(format!("the primary has not handed over: {why}"));
        }
        let causes = "it is down, is busy, or its application declines to lead";
        Step::Waits(with_reasons(format_args!("member {} has not taken over: {causes}", self.id), successor))
    }
}

/// Whether another voter may have a higher priority than member `id`. That of a silent one is unknown.
fn is_outranked(set: &mut Set, id: MemberId) -> bool {
    let survey = set.survey_full_members();
    let priority = |contact: &Result<Contact, String>| match contact {
        Ok(contact) => contact.findings().map(|findings| lead_priority(&findings)),
        Err(why) if why.contains(RUNS_LEGACY) => Ok(None),
        Err(why) => Err(why.clone()),
    };
    let priorities = Vec::from_iter(set.members.full_voters().map(|node| survey.get(&node.id).map(priority)));
    // Priorities have no effect beside a library that does not know them [V7-71].
    let have_effect = !priorities.contains(&Some(Ok(None)));
    let own = survey.get(&id).and_then(|contact| priority(contact).ok()).flatten();
    have_effect && priorities.iter().any(|other| !matches!(other, Some(Ok(other)) if *other <= own))
}

/// Whether a member is ready, or only its execution lags and the primary will let it catch up.
fn may_be_asked(successor: &Contact) -> bool {
    // A description has the reason only as text, and any graver reason comes first.
    let unready = &successor.description.unready;
    unready.is_empty() || unready.starts_with("its execution lags")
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
