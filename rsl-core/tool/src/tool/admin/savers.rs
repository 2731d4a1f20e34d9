//! Has members save a checkpoint for `rsl checkpoint`, `rsl backup` and `rsl member add`.
//!
//! The tool asks one ready secondary. Only if that one fails or stops writing does it ask another, because a
//! save can pause a member's application. A primary saves only if the operator names it, if it is the only
//! voter, or if it has only witnesses to rely on.

use std::time::{Duration, Instant};

use rsl_core::types::{Decree, MemberId};
use rsl_core_protocol::wire::Checked;
use rsl_core_protocol::wire::admin::{Findings, Request};

use super::contact::Contact;
use super::set::{Set, Step};

/// How long a secondary may take to become ready, as after an election.
pub(super) const READY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a member may take to write the first bytes of its checkpoint. That includes the wait for its
/// turn.
const FIRST_BYTES_TIMEOUT: Duration = Duration::from_secs(15);

/// A member reports decree zero while it has no checkpoint, so a save is always awaited for a later one.
const FIRST_SAVED_DECREE: Decree = Decree(1);

/// Who has chosen the member that saves. Only the operator may have a primary save.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ChosenBy {
    Operator,
    Tool,
}

/// Tells a save that fails or hangs from one that is slow, so that a large state is not saved by all
/// secondaries at once.
struct SaveWatch {
    /// The member's count of written bytes at the start of the current period.
    written: Option<u64>,
    period: Duration,
    period_end: Instant,
}

impl SaveWatch {
    fn new(written: Option<u64>, period: Duration, now: Instant) -> SaveWatch {
        SaveWatch { written, period, period_end: now + period }
    }

    /// Whether the member has written nothing for a whole period. The period doubles while the checkpoint
    /// grows. The member verifies the finished checkpoint without writing, which takes about as long as the
    /// save did, and must not look like a hang.
    fn stands_still(&mut self, now: Instant, written: impl FnOnce() -> Option<u64>) -> bool {
        if now < self.period_end {
            return false;
        }
        let written = written();
        let has_grown = written > self.written;
        let next_period = if has_grown { 2 * self.period } else { self.period };
        *self = SaveWatch::new(written, next_period, now);
        !has_grown
    }
}

/// Has `first` save the state after `decree` or a later one. Whenever the member that was asked last fails,
/// hangs or is gone, another secondary is asked too. Returns the first that has the checkpoint [XFER-57].
pub(super) fn save_at_any(set: &mut Set, first: MemberId, decree: Decree) -> Result<Contact, String> {
    let decree = decree.max(FIRST_SAVED_DECREE);
    let written = |set: &Set, id| set.contact(id).ok()?.written_bytes();
    let begin = |set: &Set, id| {
        announce(set, id, decree);
        SaveWatch::new(written(set, id), FIRST_BYTES_TIMEOUT.min(set.timeout / 10), Instant::now())
    };
    // `saving` has the asked members that have not failed. `watch` follows only `last_asked`.
    let mut asked = vec![first];
    let mut saving = vec![first];
    let mut last_asked = first;
    let mut watch = begin(set, first);
    let mut failures = Vec::new();
    set.wait(set.timeout, |set| {
        let mut waits = Vec::new();
        let mut needs_another = false;
        for id in saving.clone() {
            match order_save(set, id, decree, ChosenBy::Tool) {
                Ok(Step::Done(member)) => return Ok(Step::Done(member)),
                Ok(Step::Waits(why) | Step::Advances(why)) => waits.push(why),
                Err(why) => {
                    saving.retain(|other| *other != id);
                    failures.push(why);
                    needs_another |= id == last_asked || saving.is_empty();
                }
            }
        }
        if needs_another || watch.stands_still(Instant::now(), || written(set, last_asked)) {
            // Wait for another member to become ready only if no save is still running.
            let limit = if saving.is_empty() { READY_TIMEOUT } else { Duration::ZERO };
            if let Ok(next) = choose_saver(set, None, &asked, limit) {
                set.progress(format_args!("member {last_asked} does not get on with its checkpoint"));
                asked.push(next);
                saving.push(next);
                last_asked = next;
                watch = begin(set, next);
            }
        }
        let why = [&failures[..], &waits[..]].concat().join("; ");
        if saving.is_empty() { Err(why) } else { Ok(Step::Waits(why)) }
    })
}

/// Has a member save the state after `decree` or a later one, and waits for that.
pub(super) fn save(
    set: &mut Set,
    id: MemberId,
    decree: Decree,
    chosen_by: ChosenBy,
) -> Result<Contact, String> {
    set.refuse_witness(id, "saves no checkpoint")?;
    let decree = decree.max(FIRST_SAVED_DECREE);
    announce(set, id, decree);
    set.wait(set.timeout, |set| order_save(set, id, decree, chosen_by))
}

fn announce(set: &Set, id: MemberId, decree: Decree) {
    set.progress(format_args!("member {id} saves a checkpoint of decree {decree} or later"));
}

/// One poll of a save: returns the member if it has the checkpoint, and otherwise tells it to save.
fn order_save(set: &Set, id: MemberId, decree: Decree, chosen_by: ChosenBy) -> Result<Step<Contact>, String> {
    let member = set.contact(id)?;
    if member.description.checkpoint >= decree {
        return Ok(Step::Done(member));
    }
    if !may_be_asked_to_save(&member) && chosen_by == ChosenBy::Tool {
        return Err(format!("member {id} has become the primary meanwhile: repeat the command"));
    }
    // The request is repeated, because a save that was due earlier may have replaced it.
    member.command(&Request::Checkpoint(decree))?;
    Ok(Step::Waits(match member.description.unready.as_str() {
        "" => format!(
            "member {id} has not saved yet; if its application declines or fails, its log says so. No member saves \
             while the states differ: see `rsl check`, and `rsl backup --unchecked`"
        ),
        why => format!("member {id} has not saved yet, and is not ready: {why}"),
    }))
}

/// Whether a member is a primary that the legacy library would never ask to save. A service may apply changes
/// at the primary before it replicates them, so the primary's state may hold changes that are never
/// committed.
pub(super) fn must_not_save(member: &Contact) -> bool {
    member.leads() && member.description.members.voters().count() > 1
}

/// Whether the tool may have this member save if no better one can. A set with a witness serves for long
/// without any secondary that has a state, and its primary is a `Replicated`, whose state is committed.
pub(super) fn may_be_asked_to_save(member: &Contact) -> bool {
    !member.is_witness() && (!must_not_save(member) || member.description.members.has_voting_witness())
}

/// Chooses the member that saves when the operator has named none. `primary` is `None` if the primary takes
/// no commands.
pub(super) fn saver(set: &mut Set, primary: Option<&Contact>) -> Result<MemberId, String> {
    let is_worth_waiting = |member: &Contact| {
        if member.leads() || member.is_witness() || member.takes_commands().is_err() {
            return false;
        }
        member.description.unready.is_empty() || member.findings().is_ok_and(|found| awaits_digest(&found))
    };
    let chosen = choose_saver(set, primary, &[], READY_TIMEOUT);
    if chosen.is_err()
        && let Some(primary) = primary.filter(|primary| may_be_asked_to_save(primary))
        && primary.takes_commands().is_ok()
        && !has_ready_secondary(set)
    {
        return Ok(primary.id());
    }
    // After a start, a slow digest keeps a sound member unready for longer than an election does [V7-58].
    let can_wait_longer = chosen.is_err() && set.timeout > READY_TIMEOUT;
    if can_wait_longer && set.survey().values().flatten().any(is_worth_waiting) {
        let remaining_time = set.timeout.saturating_sub(READY_TIMEOUT);
        return choose_saver(set, primary, &[], remaining_time);
    }
    chosen
}

/// Whether a secondary could save, if only at a command from another machine.
fn has_ready_secondary(set: &mut Set) -> bool {
    let mut members = set.survey_full_members().into_values().flatten();
    members.any(|member| !member.leads() && member.description.unready.is_empty())
}

/// Whether a member lacks an agreed digest, and knows of nothing that would keep it from matching one.
fn awaits_digest(findings: &Findings) -> bool {
    let Some(report) = &findings.service else { return false };
    report.checked == Some(Checked::Unchecked)
        && report.failed_digest.is_none()
        && findings.differences.is_empty()
}

/// Like [`saver`], among the members that were not `asked` before. Waits for one up to `limit`.
fn choose_saver(
    set: &mut Set,
    primary: Option<&Contact>,
    asked: &[MemberId],
    limit: Duration,
) -> Result<MemberId, String> {
    let is_candidate = |other: &Contact| !other.leads() && !asked.contains(&other.id());
    set.wait(limit, |set| {
        let survey = set.survey_full_members();
        // A missing secret or certificate shows only here, if the primary was reached by its socket.
        let unreached = survey.iter().find_map(|(id, answer)| Some((*id, answer.as_ref().err()?.clone())));
        let others: Vec<Contact> = survey.into_values().flatten().filter(is_candidate).collect();
        let commandable: Vec<&Contact> =
            others.iter().filter(|other| other.takes_commands().is_ok()).collect();
        let ready = commandable.iter().filter(|other| other.description.unready.is_empty());
        let sole_voter = primary.filter(|primary| !must_not_save(primary));
        let best = ready.max_by_key(|other| other.description.checkpoint).copied();
        if let Some(member) = best.or(sole_voter) {
            return Ok(Step::Done(member.id()));
        }
        if let Some(other) = commandable.first() {
            return Ok(Step::Waits(format!(
                "member {} is not ready: {}",
                other.id(),
                other.description.unready
            )));
        }

        // The primary's refusal usually has the same cause, and tells the operator what to do.
        let is_first_choice = asked.is_empty();
        if is_first_choice && let Some(member) = primary.or(others.first()) {
            member.command_endpoint_for(&Request::Checkpoint(member.description.passed))?;
        }
        let cause = unreached.map(|(id, error)| format!(" (member {id}: {error})")).unwrap_or_default();
        Err(format!(
            "no secondary takes commands from here{cause}, and the state of a primary may hold changes that are \
             not replicated yet: run `rsl checkpoint` or `rsl backup` on the machine of a secondary"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// [V7-58]
    #[test]
    fn only_a_member_that_may_still_match_a_digest_is_waited_for() {
        for (checked, failure, differences, expected) in [
            (Some(Checked::Unchecked), None, "", true),
            (Some(Checked::Unchecked), Some("no such column"), "", false),
            (Some(Checked::Unchecked), None, "no majority shows which are right", false),
            (Some(Checked::Contradicted), None, "", false),
            (None, None, "", false),
        ] {
            let mut findings = Findings::default();
            let report = findings.service.get_or_insert_default();
            report.checked = checked;
            report.failed_digest = failure.map(Into::into);
            findings.differences.push_str(differences);
            assert_eq!(awaits_digest(&findings), expected, "{findings:?}");
        }
    }

    /// [XFER-57]
    #[test]
    fn a_save_stands_still_only_after_a_whole_period_without_a_byte() {
        let stands_still_after = |written: fn(u64) -> Option<u64>| {
            let begun = Instant::now();
            let mut watch = SaveWatch::new(written(0), FIRST_BYTES_TIMEOUT, begun);
            (0..1000).find(|&at| watch.stands_still(begun + Duration::from_secs(at), || written(at)))
        };
        assert_eq!(stands_still_after(|_| Some(7)), Some(15));
        assert_eq!(stands_still_after(|_| None), Some(15), "it does not answer");
        assert_eq!(stands_still_after(|at| Some(at.min(100))), Some(225));
        assert_eq!(stands_still_after(Some), None);
    }
}
