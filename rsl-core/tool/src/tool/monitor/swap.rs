//! Decides whether one replica can safely be stopped now, to replace (*swap*) its library. That requires
//! evidence that every voter works, so that the others remain a majority.

use std::collections::BTreeSet;
use std::time::Duration;

use super::advice::{Urgency, advice};
use super::history::{History, PRIMARY, ReplicaStatus, SECONDARY, Sample};

/// One sample may follow another at once, so an up-to-date replica can lack this many decrees in flight.
pub(super) const LAG_TOLERANCE: u64 = 100;
/// An idle set chooses two heartbeats in this time.
pub(in crate::tool) const PROGRESS_WINDOW: Duration = Duration::from_secs(5);
/// A smaller set has no majority without one of its voters.
pub(in crate::tool) const FEWEST_VOTERS: usize = 3;

/// The reasons why stopping a replica for a swap is unsafe now. Empty if it is safe.
pub(super) fn reasons_against_swap(history: &History) -> Vec<String> {
    [obstacles(history), stalls(history)].concat()
}

/// The reasons that the latest sample shows by itself.
pub(super) fn obstacles(history: &History) -> Vec<String> {
    let Some(latest) = history.last() else { return vec!["nobody was asked yet".to_owned()] };
    let mut reasons = Vec::new();
    if history.voters().count() < FEWEST_VOTERS {
        reasons.push("with fewer than 3 voting members the set stops while one is swapped".to_owned());
    }
    reasons.extend(history.voters().filter_map(|index| match &latest.replicas[index] {
        Ok(status) => lag(status).or_else(|| unreadiness(status)),
        Err(why) => Some(silence(history, index, why)),
    }));
    [reasons, transitions(latest), alarms(history)].concat()
}

/// Says that the replica at `index` has not answered.
pub(in crate::tool) fn silence(history: &History, index: usize, why: &str) -> String {
    format!("{} does not answer: {why}", history.name(index))
}

/// Why a replica does not accept the newest log entries.
pub(in crate::tool) fn lag(status: &ReplicaStatus) -> Option<String> {
    let member = &status.member;
    let distance = status.lag;
    if !matches!(status.role, PRIMARY | SECONDARY) {
        let reason = status.unready.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
        return Some(format!("{member} is {}{reason}", crate::tool::ask::role(status.role)));
    }
    (distance > LAG_TOLERANCE).then(|| format!("{member} lags by {distance} decrees"))
}

pub(in crate::tool) fn unreadiness(status: &ReplicaStatus) -> Option<String> {
    status.unready.as_ref().map(|why| format!("{} is not ready: {why}", status.member))
}

/// The signs of an election or of a change of the members.
pub(in crate::tool) fn transitions(sample: &Sample) -> Vec<String> {
    let mut reasons = Vec::new();
    let primaries = sample.answered().filter(|status| status.role == PRIMARY).count();
    if primaries == 0 {
        reasons.push("there is no primary, or you have not named it".to_owned());
    } else if primaries > 1 {
        reasons.push(format!("there are {primaries} primaries"));
    }
    let configurations: BTreeSet<u32> = sample.answered().map(|status| status.configuration).collect();
    if configurations.len() > 1 {
        reasons.push("the members have different configurations".to_owned());
    }
    reasons
}

/// The signs that the set is down, or that the addresses are not those of one set.
pub(in crate::tool) fn alarms(history: &History) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let answered = history.last().into_iter().flat_map(Sample::answered);
    let duplicates = answered.filter(|status| !seen.insert(&status.member));
    let urgent = advice(history).into_iter().filter(|advice| advice.urgency == Urgency::Alarm);
    let duplicates = duplicates.map(|status| format!("{} is named twice", status.member));
    duplicates.chain(urgent.map(|advice| advice.text)).collect()
}

pub(super) fn stalls(history: &History) -> Vec<String> {
    history.voters().filter_map(|index| stall(history, index)).collect()
}

/// Says so if the replica at `index` is a legacy one whose decree has not risen lately. That is the only sign
/// of a paused legacy replica. Members with this library are exempt, because they report their own readiness,
/// and log nothing in an idle set.
pub(in crate::tool) fn stall(history: &History, index: usize) -> Option<String> {
    let latest = history.last()?;
    let status = latest.replicas[index].as_ref().ok()?;
    // The latest sample is compared with the previous one, however old, and with all others in the window.
    let mut earlier = history.samples.iter().rev().skip(1);
    let mut recent = Vec::from_iter(earlier.next());
    recent.extend(earlier.take_while(|sample| latest.at - sample.at <= PROGRESS_WINDOW));
    let was_lower =
        |sample: &&Sample| sample.replicas[index].as_ref().is_ok_and(|then| then.decree < status.decree);
    let reports_own_readiness = status.is_described;
    if reports_own_readiness || recent.iter().any(was_lower) {
        return None;
    }
    let problem = if recent.is_empty() {
        "has been asked only once so far"
    } else {
        "is not seen to accept log entries: it may be paused, or cut off from the primary"
    };
    Some(format!("{} {problem}", status.member))
}

#[cfg(test)]
mod tests {
    use rsl_core::types::MemberSet;

    use super::super::advice::tests::{history, status};
    use super::*;

    /// Two samples of members 1, 2 and so on, of which the first leads, with these decrees.
    fn watched(decrees: &[(u64, u64)]) -> History {
        let member =
            |id: usize, decree| status(&id.to_string(), if id == 1 { PRIMARY } else { SECONDARY }, decree);
        let (first, second) =
            (1..).zip(decrees).map(|(id, pair)| (member(id, pair.0), member(id, pair.1))).unzip();
        history(vec![first, second])
    }

    fn members(list: &str) -> MemberSet {
        let node = |text: &str| text.parse::<crate::common::member::Member>().unwrap().node().unwrap();
        MemberSet { nodes: list.split(' ').map(node).collect(), ..MemberSet::default() }
    }

    #[test]
    fn every_member_has_to_advance_and_be_near() {
        assert_eq!(reasons_against_swap(&watched(&[(49, 50), (48, 49), (49, 50)])), [""; 0]);
        assert_eq!(reasons_against_swap(&watched(&[(4, 5), (4, 5)])).len(), 1);
        assert_eq!(
            reasons_against_swap(&watched(&[(499, 500), (499, 500), (4, 5)])),
            ["3 lags by 494 decrees"]
        );
        let paused = reasons_against_swap(&watched(&[(49, 50), (49, 50), (49, 49)]));
        assert!(
            matches!(&paused[..], [only] if only.starts_with("3 is not seen to accept log entries")),
            "{paused:?}"
        );
    }

    #[test]
    fn a_member_that_answers_late_makes_no_other_lag() {
        assert_eq!(reasons_against_swap(&watched(&[(100, 600), (100, 600), (400, 900)])), [""; 0]);
    }

    #[test]
    fn a_lag_counts_even_if_the_members_ahead_answer_for_the_first_time() {
        let behind = || status("3", SECONDARY, 5);
        let all = || vec![status("1", PRIMARY, 500), status("2", SECONDARY, 500), behind()];
        let alone = vec![Err("no".to_owned()), Err("no".to_owned()), behind()];
        for samples in [vec![all()], vec![alone, all()]] {
            assert_eq!(obstacles(&history(samples)), ["3 lags by 495 decrees"]);
        }
    }

    #[test]
    fn members_that_were_not_named_count_if_they_vote() {
        let named = "1@10.0.0.1:10 2@10.0.0.2:10 3@10.0.0.3:10";
        let mut watched = watched(&[(4, 5); 3]);
        watched.follow(members(&format!("{named} 4@10.0.0.4:10")));
        assert_eq!(
            reasons_against_swap(&watched),
            ["4 at 10.0.0.4:11 does not answer: it was not asked yet"]
        );
        let mut without_vote = members(&format!("{named} 4@10.0.0.4:10"));
        without_vote.nodes[3] = without_vote.nodes[3].voting(false);
        watched.follow(without_vote);
        assert_eq!(reasons_against_swap(&watched), [""; 0]);
        watched.follow(members(named));
        assert_eq!(watched.addresses.len(), 3);
    }

    #[test]
    fn one_member_under_two_names_is_not_two() {
        let sample = |decree| {
            vec![status("1", PRIMARY, decree), status("2", SECONDARY, decree), status("2", SECONDARY, decree)]
        };
        assert_eq!(reasons_against_swap(&history(vec![sample(4), sample(5)])), ["2 is named twice"]);
    }
}
