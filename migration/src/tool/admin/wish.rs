//! Submits a membership change to a set, and shows its progress. The code calls such a request a *wish*. The
//! set records it and takes all steps by itself, and reports what it waits for as an `Obstacle`.

use std::io::IsTerminal as _;
use std::time::Instant;

use indicatif::{ProgressBar, ProgressStyle};
use rsl_core::node::{is_met, is_settled};
use rsl_core::types::{MemberId, MemberSet, Node};
use rsl_core::wire::Obstacle;
use rsl_core::wire::admin::{Answer, Edit, Request, Wanted};

use super::contact::{Contact, Unanswered, with_reasons};
use super::earlier::check_moves;
use super::set::{PROGRESS_INTERVAL, Set, Step, legacy_primary_error};
use crate::tool::ask::{for_all, learn_address};

/// Submits the edit as a wish, and returns when the members match it.
pub(super) fn fulfil(set: &mut Set, edit: &Edit) -> Result<(), String> {
    let shows_bar = set.shows_progress && std::io::stderr().is_terminal();
    let bar = if shows_bar { ProgressBar::new(4) } else { ProgressBar::hidden() };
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

/// Asks the members that a change waits for to describe themselves. `source` has reported the obstacle.
fn contact_awaited(set: &Set, obstacle: &Obstacle, source: MemberId) -> Vec<Contact> {
    let ids = match obstacle {
        Obstacle::CatchUp(ids) | Obstacle::NoMajority(ids) | Obstacle::NoSuccessor(ids) => &ids[..],
        _ => &[source],
    };
    for_all(ids, |id| set.contact(*id)).into_iter().flatten().collect()
}

/// Explains why `member` hears no primary, if the cause is that it runs at an address that the set does not
/// list. Waiting would not help then, so this is an error.
fn check_listed(set: &mut Set, member: &Contact) -> Result<(), String> {
    let id = member.id();
    if member.description.unready.is_empty() {
        return Ok(());
    }
    let Ok(primary) = set.primary() else { return Ok(()) };
    let Some(listed) = primary.description.members.get(id).map(learn_address) else { return Ok(()) };
    let follows = primary.description.followers.iter().any(|(follower, _)| *follower == id);
    if primary.id() == id || follows || Contact::at(&listed).is_ok_and(|found| found.id() == id) {
        return Ok(());
    }
    Err(format!(
        "member {id} does not answer at its listed address {listed}, and the others have not taken this command from it: run \
         the command on the machine of another member, such as {}",
        primary.id()
    ))
}

/// Shows the obstacle in the bar. Its stages are the checkpoint, the catch-up, and the final change.
fn show_obstacle<T>(bar: &ProgressBar, obstacle: &Obstacle, awaited: &[Contact]) -> Step<T> {
    let stage = match obstacle {
        Obstacle::Checkpoint => 1,
        Obstacle::CatchUp(_) => 2,
        Obstacle::Changing if bar.position() >= 2 => 3,
        _ => 0,
    };
    bar.set_position(bar.position().max(stage));
    let why = with_reasons(obstacle, awaited);
    bar.set_message(super::escaped(&why));
    Step::Waits(why)
}

/// A member that accepts a wish from this machine. The named member comes first, because it may have a local
/// socket.
fn member_for_wish(set: &mut Set, edit: &Edit) -> Option<Contact> {
    let knows_edit = |member: &Contact| *edit != Edit::Cancel || !member.is_before_1_2();
    let accepts_wish =
        |member: &Contact| member.takes_commands().is_ok() && member.wanted().is_some() && knows_edit(member);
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

/// Repeats the wish until the set has recorded or refused it.
fn submit(set: &mut Set, edit: &Edit, bar: &ProgressBar) -> Result<Wanted, String> {
    let begun = Instant::now();
    let mut is_repeated = false;
    let mut last_obstacle = None::<Obstacle>;
    let first_configuration = set.configuration;
    let submitted = set.wait(set.timeout, |set| {
        let request = Request::Wish { edit: edit.clone(), is_repeated };
        let Some(member) = member_for_wish(set, edit) else {
            // A member that would take any other edit is only too old to know a cancellation.
            if *edit == Edit::Cancel && member_for_wish(set, &Edit::Set(Vec::new())).is_some() {
                return Err("the members that take commands from here run release 1.1.0: state the earlier members with `rsl member set`".to_owned());
            }
            if is_repeated {
                return Ok(Step::Waits("no member that takes commands from here answers".to_owned()));
            }
            // The primary's refusal tells the operator what is missing.
            set.primary()?.command_endpoint_for(&request)?;
            return Ok(Step::Waits("the primary changes".to_owned()));
        };
        if member.is_before_1_2() {
            check_moves(set, edit, member.id())?;
        }
        let answer = member.ask(&request, set.timeout.saturating_sub(begun.elapsed()));
        is_repeated = true;
        match answer {
            Ok((Answer::Wanted(wanted), _)) => Ok(Step::Done(*wanted)),
            Ok((Answer::Waits(obstacle), _)) => {
                if obstacle == Obstacle::NoPrimary {
                    check_listed(set, &member)?;
                }
                let members = contact_awaited(set, &obstacle, member.id());
                Ok(show_obstacle(bar, last_obstacle.insert(obstacle), &members))
            }
            Ok((Answer::Refused(obstacle), _)) => Err(refusal(edit, &obstacle)),
            // An earlier request for this edit may have removed the member, which then refuses the repeated
            // one.
            Ok((Answer::Failed(why), _)) => {
                let Some(state) = member.wanted() else { return Err(why) };
                let has_changed = state.configuration > first_configuration;
                let is_removed = has_changed && !state.members.contains(member.id());
                if is_removed && is_met(&state.members, edit) { Ok(Step::Done(state)) } else { Err(why) }
            }
            Ok(_) => Err(format!("member {} gives an answer of another kind", member.id())),
            Err(Unanswered(why)) => Ok(Step::Waits(match &last_obstacle {
                Some(obstacle) => format!("{why}; the last report was: {obstacle}"),
                None => why,
            })),
        }
    });
    match submitted {
        Err(why) if begun.elapsed() >= set.timeout => Err(format!(
            "{why}; run this command again: the set may not have recorded the change, and beside a legacy member it never continues by itself"
        )),
        other => other,
    }
}

pub(super) fn refusal(edit: &Edit, obstacle: &Obstacle) -> String {
    match (obstacle, edit) {
        (Obstacle::NoMajority(_) | Obstacle::Apart(_), _) => {
            format!("{obstacle} (--force makes the change all the same)")
        }
        (Obstacle::EarlierRelease(_), Edit::Add(_) | Edit::Set(_)) => format!(
            "{obstacle}. So a new member votes at once: first remove the members that are down, and then add one member at a time with \
             `rsl member add --voting`"
        ),
        (Obstacle::EarlierRelease(_), _) => format!("{obstacle}: swap it to this release first"),
        (Obstacle::EarlierPrimary(primary), _) => {
            format!("{}; then run this command again", legacy_primary_error(*primary))
        }
        _ => obstacle.to_string(),
    }
}

/// Polls one member at a time until the recorded wish is met, or replaced by another. `last_report` starts as
/// the answer to the wish.
fn watch(set: &mut Set, edit: &Edit, mut last_report: Wanted, bar: &ProgressBar) -> Result<(), String> {
    if let Some(advice) = keep_running_advice(&last_report) {
        // Only one of the two is visible.
        bar.println(super::escaped(&advice));
        set.progress(advice);
    }
    let mut source = set.named();
    let mut obstacle = Obstacle::Changing;
    // `rsl member set` with the voters from before the change also cancels it. The non-voting members then
    // stay in the set, so wait for the list that the set has recorded.
    let target = last_report.wanted.as_ref().unwrap_or(&last_report.members);
    let voters = MemberSet { nodes: target.voters().cloned().collect(), ..MemberSet::default() };
    let cancels = *edit == Edit::Cancel || (matches!(edit, Edit::Set(_)) && is_met(&voters, edit));
    let edit = &if cancels { Edit::Set(target.nodes.clone()) } else { edit.clone() };
    let mut awaited_members = Vec::new();
    let mut asked_at = Instant::now();

    // The outer error is a timeout. The inner one says that another wish has replaced this one.
    let watched = set.wait(set.timeout, |set| {
        set.learn(last_report.configuration, &last_report.members);
        if !is_met(last_report.wanted.as_ref().unwrap_or(&last_report.members), edit) {
            return Ok(Step::Done(Err(Obstacle::Replaced.to_string())));
        } else if is_settled(&last_report.members, last_report.early_voter, edit) {
            return Ok(Step::Done(Ok(())));
        }

        let report = set.contact(source).ok().and_then(|member| member.wanted());
        let report = report.filter(|report| report.configuration >= last_report.configuration);
        if report.as_ref().is_none_or(|report| report.obstacle == Some(Obstacle::NoPrimary)) {
            // The source may be down or cut off from the others, so the next member is asked.
            source = next_member(&set.members, source);
        }
        if let Some(report) = report {
            last_report = report;
        }

        // The steps between two attempts to hand over must not hide why the attempts fail.
        let newest = last_report.obstacle.clone().unwrap_or(Obstacle::Changing);
        if !matches!((&obstacle, &newest), (Obstacle::NoSuccessor(_), Obstacle::Changing)) {
            obstacle = newest;
        }
        // Asking a member that is down can take seconds, so the reasons are not refreshed at every poll.
        if asked_at.elapsed() >= PROGRESS_INTERVAL / 2 {
            awaited_members = contact_awaited(set, &obstacle, source);
            asked_at = Instant::now();
        }
        Ok(show_obstacle(bar, &obstacle, &awaited_members))
    });
    watched.map_err(|why| {
        let advice = keep_running_advice(&last_report);
        let advice = advice.map(|advice| format!("; {advice}")).unwrap_or_default();
        format!("{why}; the set continues by itself: `rsl member list` shows its status, and `rsl member cancel` ends the change{advice}")
    })?
}

/// The member after `id` in the list. The first one follows the last one, and any id that is not listed.
fn next_member(members: &MemberSet, id: MemberId) -> MemberId {
    let following = members.nodes.iter().skip_while(|node| node.id != id).nth(1);
    following.or(members.nodes.first()).map_or(id, |node| node.id)
}

/// Names the machines that a change needs if it replaces voters. A new one may get its vote while the old
/// ones still have theirs, and the majority then counts both.
fn keep_running_advice(state: &Wanted) -> Option<String> {
    let wanted = state.wanted.as_ref()?;
    let stays = |node: &Node| wanted.get(node.id).is_some_and(Node::is_voting);
    if state.members.voters().all(stays) {
        return None;
    }
    let leaving = state.members.voters().filter(|node| !stays(node));
    let names: Vec<String> = leaving.chain(wanted.voters()).map(|node| node.id.to_string()).collect();
    Some(format!("stop none of the members {} until the change has ended", names.join(", ")))
}
