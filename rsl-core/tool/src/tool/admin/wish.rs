//! Submits a membership change to a set, and shows its progress. The code calls such a request a *wish*. The
//! set records it and takes all steps by itself, and reports what it waits for as an `Obstacle`.

use std::io::IsTerminal as _;
use std::time::Instant;

use indicatif::{ProgressBar, ProgressStyle};
use rsl_core::replica::Absence;
use rsl_core::types::{MemberId, MemberSet, Node};
use rsl_core_node::{is_met, is_settled};
use rsl_core_protocol::wire::Obstacle;
use rsl_core_protocol::wire::admin::{Answer, Edit, Request, Wanted};

use super::contact::{Contact, Unanswered, with_reasons};
use super::set::{PROGRESS_INTERVAL, Set, Step, legacy_primary_error};
use crate::tool::ask::{for_all, learn_address};

/// The positions of the progress bar. It begins at zero, and is removed before it is full.
const STAGE_CHECKPOINT: u64 = 1;
const STAGE_CATCH_UP: u64 = 2;
const STAGE_FINAL_CHANGE: u64 = 3;
const STAGE_COUNT: u64 = 4;

/// How a recorded wish ends.
enum Ending {
    Met,
    /// The set has recorded another wish in its place.
    Replaced,
}

/// Submits the edit as a wish, and returns when the members match it.
pub(super) fn fulfil(set: &mut Set, edit: &Edit) -> Result<(), String> {
    let shows_bar = set.shows_progress && std::io::stderr().is_terminal();
    let bar = if shows_bar { ProgressBar::new(STAGE_COUNT) } else { ProgressBar::hidden() };
    if let Ok(style) = ProgressStyle::with_template("{bar:20} {elapsed} {wide_msg}") {
        bar.set_style(style);
    }
    // The bar takes the place of the lines of progress.
    let showed_progress = set.shows_progress;
    if shows_bar {
        set.shows_progress = false;
    }
    let fulfilled = submit(set, edit, &bar).and_then(|recorded| watch(set, edit, recorded, &bar));
    bar.finish_and_clear();
    set.shows_progress = showed_progress;
    fulfilled
}

/// Asks the members that a change waits for to describe themselves. If the obstacle names none, asks the
/// member that has reported it.
fn contact_awaited(set: &Set, obstacle: &Obstacle, reporter: MemberId) -> Vec<Contact> {
    let ids = match obstacle {
        Obstacle::CatchUp(ids) | Obstacle::NoMajority(ids) | Obstacle::NoSuccessor(ids) => &ids[..],
        _ => &[reporter],
    };
    for_all(ids, |id| set.contact(*id)).into_iter().flatten().collect()
}

/// Fails if `member` hears no primary because it runs at an address that the set does not list. Waiting would
/// not help then. Succeeds in every case of doubt.
fn check_runs_at_listed_address(set: &mut Set, member: &Contact) -> Result<(), String> {
    let id = member.id();
    let is_ready = member.description.unready.is_empty();
    if is_ready {
        return Ok(());
    }
    let Ok(primary) = set.primary() else { return Ok(()) };
    let Some(listed) = primary.description.members.get(id).map(learn_address) else { return Ok(()) };

    let is_follower = primary.description.followers.iter().any(|(follower, _)| *follower == id);
    if primary.id() == id || is_follower {
        return Ok(());
    }
    let answers_at_listed_address = Contact::at(&listed).is_ok_and(|found| found.id() == id);
    if answers_at_listed_address {
        return Ok(());
    }
    Err(format!(
        "member {id} does not answer at its listed address {listed}, and the others have not taken this command from it: run \
         the command on the machine of another member, such as {}",
        primary.id()
    ))
}

/// Shows the obstacle in the bar, which never moves back. Returns the text that it shows.
fn show_obstacle(bar: &ProgressBar, obstacle: &Obstacle, awaited: &[Contact]) -> String {
    let stage = match obstacle {
        Obstacle::Checkpoint => STAGE_CHECKPOINT,
        Obstacle::CatchUp(_) => STAGE_CATCH_UP,
        // The members also change before the catch-up, when a new one is added.
        Obstacle::Changing if bar.position() >= STAGE_CATCH_UP => STAGE_FINAL_CHANGE,
        _ => 0,
    };
    bar.set_position(bar.position().max(stage));
    let why = with_reasons(obstacle, awaited);
    bar.set_message(super::escaped(&why));
    why
}

/// A member that accepts a wish from this machine. The named member comes first, because it may have a local
/// socket.
fn member_for_wish(set: &mut Set) -> Option<Contact> {
    let accepts_wish = |member: &Contact| member.takes_commands().is_ok();
    let follows_primary =
        |member: &Contact| !member.description.primary.is_empty() && member.description.unready.is_empty();

    if let Ok(named) = set.contact(set.named()) {
        let is_working_member = named.description.members.contains(named.id()) && follows_primary(&named);
        if is_working_member && accepts_wish(&named) {
            return Some(named);
        }
    }

    // Prefer the primary, and then the members that follow it.
    let mut members: Vec<Contact> = set.survey().into_values().flatten().collect();
    members.sort_by_key(|member| (!member.leads(), !follows_primary(member)));
    members.into_iter().find(accepts_wish)
}

/// Returns the report of `member` if it is no longer listed and the edit is met. An earlier request for the
/// edit has removed the member then, which is why it fails the repeated one.
fn report_of_removed(member: &Contact, edit: &Edit, configuration_at_start: u32) -> Option<Wanted> {
    let report = member.wanted()?;
    let has_changed = report.configuration > configuration_at_start;
    let is_removed = has_changed && !report.members.contains(member.id());
    if is_removed && is_met(&report.members, edit) { Some(report) } else { None }
}

/// Whether the change that was unfinished in the report `first` has surely been taken back by the report
/// `last`. It may also have been finished, which leaves no wanted list either. A report does not say which
/// non-voting members the change has added, so any that remains leaves a doubt.
fn is_cancelled(first: &Wanted, last: &Wanted) -> bool {
    let Some(target) = &first.wanted else { return false };
    let earlier_voters = first.members.voters().filter(|node| Some(node.id) != first.early_voter);
    let has_only_earlier_voters = is_met(&last.members, &Edit::Set(earlier_voters.cloned().collect()));
    let is_finished = is_met(&last.members, &Edit::Set(target.nodes.clone()));
    let has_ended = last.configuration > first.configuration && last.wanted.is_none();
    has_ended && has_only_earlier_voters && !is_finished
}

/// Repeats the wish until the set has recorded or refused it.
fn submit(set: &mut Set, edit: &Edit, bar: &ProgressBar) -> Result<Wanted, String> {
    let begun = Instant::now();
    let mut is_repeated = false;
    let mut awaits_new_member = false;
    let mut last_report = None::<String>;
    let configuration_at_start = set.configuration;
    let mut before_cancel = None::<Wanted>;
    let submitted = set.wait(set.timeout, |set| {
        let request = Request::Wish { edit: edit.clone(), is_repeated };
        let Some(member) = member_for_wish(set) else {
            if is_repeated {
                return Ok(Step::Waits("no member that takes commands from here answers".to_owned()));
            }
            // No member has taken the wish so far. Fail with the reason why the primary takes no commands
            // from here. If it does take them, it has only just become the primary.
            set.primary()?.command_endpoint_for(&request)?;
            return Ok(Step::Waits("the primary changes".to_owned()));
        };

        if *edit == Edit::Cancel && !is_repeated {
            before_cancel = member.wanted();
        }
        // A repeated cancellation finds no change left if an earlier request has taken it back.
        let report_of_cancelled = || {
            let first = before_cancel.as_ref()?;
            member.wanted().filter(|last| is_cancelled(first, last))
        };

        let answer = member.ask(&request, set.timeout.saturating_sub(begun.elapsed()));
        // The process of a new member may still be starting. The set has recorded nothing then.
        if let Ok((Answer::Failed(why), _)) = &answer
            && why.contains(&Absence::Silent.to_string())
        {
            bar.set_message(super::escaped(why));
            (awaits_new_member, last_report) = (true, Some(why.clone()));
            return Ok(Step::Waits(why.clone()));
        }
        (is_repeated, awaits_new_member) = (true, false);
        match answer {
            Ok((Answer::Wanted(wanted), _)) => Ok(Step::Done(*wanted)),
            Ok((Answer::Waits(obstacle), _)) => {
                if obstacle == Obstacle::NoPrimary {
                    check_runs_at_listed_address(set, &member)?;
                }
                let awaited = contact_awaited(set, &obstacle, member.id());
                let why = show_obstacle(bar, &obstacle, &awaited);
                last_report = Some(obstacle.to_string());
                Ok(Step::Waits(why))
            }
            Ok((Answer::Refused(obstacle), _)) => Err(refusal(edit, &obstacle)),
            Ok((Answer::Failed(why), _)) => {
                let report = report_of_removed(&member, edit, configuration_at_start);
                report.or_else(report_of_cancelled).map(Step::Done).ok_or(why)
            }
            Ok(_) => Err(format!("member {} gives an answer of another kind", member.id())),
            Err(Unanswered(why)) => Ok(Step::Waits(match &last_report {
                Some(report) => format!("{why}; the last report was: {report}"),
                None => why,
            })),
        }
    });
    match submitted {
        Err(why) if begun.elapsed() >= set.timeout && !awaits_new_member => Err(format!(
            "{why}; run this command again: the set may not have recorded the change, and beside a legacy member it never continues by itself"
        )),
        other => other,
    }
}

/// Explains why the set refuses an edit, and what the operator can do.
fn refusal(edit: &Edit, obstacle: &Obstacle) -> String {
    match (obstacle, edit) {
        (Obstacle::NoMajority(_), _) => {
            format!("{obstacle} (--force makes the change all the same)")
        }
        (Obstacle::LegacyMembers(_), Edit::Add(_) | Edit::Set(_)) => format!(
            "{obstacle}. So a new member votes at once: first remove the members that are down, and then add one member at a time with \
             `rsl member add --voting`"
        ),
        (Obstacle::LegacyMembers(_), _) => format!("{obstacle}: swap it to this library first"),
        (Obstacle::LegacyPrimary(primary), _) => {
            format!("{}; then run this command again", legacy_primary_error(*primary))
        }
        _ => obstacle.to_string(),
    }
}

/// The members that the set will have in the end: the wanted ones, or the present ones if no wish is pending.
fn final_members(report: &Wanted) -> &MemberSet {
    report.wanted.as_ref().unwrap_or(&report.members)
}

/// The edit whose result the command waits for, after the set has recorded `submitted`.
///
/// That is `submitted` itself, unless it cancels a change. A list of the voters from before the change is a
/// cancellation too. The non-voting members then stay in the set, so only the recorded list says what the
/// result will be.
fn awaited_edit(submitted: &Edit, recorded: &Wanted) -> Edit {
    let members = final_members(recorded);
    let voters = MemberSet { nodes: members.voters().cloned().collect(), ..MemberSet::default() };
    let may_cancel = match submitted {
        Edit::Cancel => true,
        Edit::Set(_) => is_met(&voters, submitted),
        _ => false,
    };
    if may_cancel { Edit::Set(members.nodes.clone()) } else { submitted.clone() }
}

/// Polls one member at a time until the recorded wish is met, or replaced by another.
fn watch(set: &mut Set, submitted: &Edit, recorded: Wanted, bar: &ProgressBar) -> Result<(), String> {
    if let Some(advice) = keep_running_advice(&recorded, || set.down()) {
        // The operator sees either the bar or the lines of progress.
        bar.println(super::escaped(&advice));
        set.progress(advice);
    }

    let edit = awaited_edit(submitted, &recorded);
    let mut last_report = recorded;
    let mut reporter = set.named();
    let mut shown_obstacle = Obstacle::Changing;
    let mut awaited_members = Vec::new();
    let mut awaited_asked_at = Instant::now();
    let ending = set.wait(set.timeout, |set| {
        set.learn(last_report.configuration, &last_report.members);
        if !is_met(final_members(&last_report), &edit) {
            return Ok(Step::Done(Ending::Replaced));
        }
        if is_settled(&last_report.members, last_report.early_voter, &edit) {
            return Ok(Step::Done(Ending::Met));
        }

        // A reporter that is down, out of date or cut off from the primary is replaced by the next member.
        match set.contact(reporter).ok().and_then(|member| member.wanted()) {
            Some(report) if report.configuration >= last_report.configuration => {
                if report.obstacle == Some(Obstacle::NoPrimary) {
                    reporter = next_member(&set.members, reporter);
                }
                last_report = report;
            }
            Some(_) | None => reporter = next_member(&set.members, reporter),
        }

        // The steps between two attempts to hand over must not hide why the attempts fail.
        let obstacle = last_report.obstacle.clone().unwrap_or(Obstacle::Changing);
        let is_between_handovers =
            matches!(shown_obstacle, Obstacle::NoSuccessor(_)) && obstacle == Obstacle::Changing;
        if !is_between_handovers {
            shown_obstacle = obstacle;
        }
        // Asking a member that is down can take seconds, so the reasons are not refreshed at every poll.
        if awaited_asked_at.elapsed() >= PROGRESS_INTERVAL / 2 {
            awaited_members = contact_awaited(set, &shown_obstacle, reporter);
            awaited_asked_at = Instant::now();
        }
        Ok(Step::Waits(show_obstacle(bar, &shown_obstacle, &awaited_members)))
    });

    match ending {
        Ok(Ending::Met) => Ok(()),
        Ok(Ending::Replaced) => Err(Obstacle::Replaced.to_string()),
        // The wait has timed out.
        Err(why) => {
            let advice = keep_running_advice(&last_report, || set.down());
            let advice = advice.map(|advice| format!("; {advice}")).unwrap_or_default();
            Err(format!(
                "{why}; the set continues by itself: `rsl member list` shows its status, and `rsl member cancel` ends the change{advice}"
            ))
        }
    }
}

/// The member after `id` in the list. The first one follows the last one, and any id that is not listed.
fn next_member(members: &MemberSet, id: MemberId) -> MemberId {
    let following = members.nodes.iter().skip_while(|node| node.id != id).nth(1);
    following.or(members.nodes.first()).map_or(id, |node| node.id)
}

/// Names the machines that a change needs if it replaces voters. A new one may get its vote while the old
/// ones still have theirs, and the majority then counts both. Members that are down already are left out.
fn keep_running_advice(report: &Wanted, down: impl FnOnce() -> Vec<MemberId>) -> Option<String> {
    let wanted = report.wanted.as_ref()?;
    let stays = |node: &Node| wanted.get(node.id).is_some_and(Node::is_voting);
    if report.members.voters().all(stays) {
        return None;
    }
    let leaving = report.members.voters().filter(|node| !stays(node));
    let down = down();
    let running = leaving.chain(wanted.voters()).filter(|node| !down.contains(&node.id));
    let names: Vec<String> = running.map(|node| node.id.to_string()).collect();
    if names.is_empty() {
        return None;
    }
    Some(format!("stop none of the members {} until the change has ended", names.join(", ")))
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn members(voters: &[u64], others: &[u64]) -> MemberSet {
        let node = |id: &u64| Node {
            id: MemberId::from_number(*id),
            ip: Ipv4Addr::LOCALHOST,
            rsl_port: 4000,
            learn_port: 0,
            app_port: 0,
            host_name: "".into(),
        };
        let nodes = voters.iter().map(node).chain(others.iter().map(|id| node(id).voting(false))).collect();
        MemberSet { nodes, ..MemberSet::default() }
    }

    fn report(members: MemberSet, wanted: Option<MemberSet>) -> Wanted {
        let configuration = if wanted.is_some() { 2 } else { 3 };
        Wanted { configuration, members, wanted, obstacle: None, early_voter: None }
    }

    #[test]
    fn only_running_members_have_to_keep_running() {
        let replaces = report(members(&[1, 2, 3], &[4]), Some(members(&[1, 2, 4], &[])));
        let advice = |down: &[u64]| {
            keep_running_advice(&replaces, || down.iter().map(|id| MemberId::from_number(*id)).collect())
        };
        assert_eq!(advice(&[]).unwrap(), "stop none of the members 3, 1, 2, 4 until the change has ended");
        assert_eq!(advice(&[3]).unwrap(), "stop none of the members 1, 2, 4 until the change has ended");
    }

    #[test]
    fn a_finished_change_is_no_cancelled_one() {
        let (before, target) = (members(&[1, 2, 3], &[]), members(&[4], &[]));
        let adds = report(members(&[1, 2, 3], &[4]), Some(target.clone()));
        let hands_over = Wanted {
            early_voter: Some(MemberId::from_number(4)),
            ..report(members(&[1, 2, 3, 4], &[]), Some(target.clone()))
        };
        for first in [&adds, &hands_over] {
            assert!(is_cancelled(first, &report(before.clone(), None)));
            assert!(!is_cancelled(first, first));
            let newcomer = Wanted { configuration: 1, ..report(before.clone(), None) };
            assert!(!is_cancelled(first, &newcomer), "it only has the list of its settings");
            assert!(!is_cancelled(first, &report(members(&[1, 2, 3], &[4]), None)), "member 4 stays");
            assert!(!is_cancelled(first, &report(target.clone(), None)));
            assert!(!is_cancelled(first, &report(members(&[1, 2], &[]), None)), "another change has won");
        }

        let drops_standby = report(members(&[1, 2, 3], &[4]), Some(before.clone()));
        assert!(!is_cancelled(&drops_standby, &report(before.clone(), None)));
        assert!(!is_cancelled(&report(before.clone(), None), &report(before, None)));
    }
}
