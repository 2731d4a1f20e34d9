//! Decides whether one replica can safely be stopped now, to replace (*swap*) its library. That requires
//! evidence that every voter works, so that the others remain a majority.

use std::collections::BTreeSet;
use std::time::Duration;

use super::advice::{Urgency, advice};
use super::history::{History, PRIMARY, SECONDARY, Sample};

/// Replicas do not answer at the same moment, so an up-to-date one can seem to lag by this many decrees.
const LAG_TOLERANCE: u64 = 100;
/// An idle set chooses two heartbeats in this time.
pub(super) const PROGRESS_WINDOW: Duration = Duration::from_secs(5);

/// The reasons why stopping a replica for a swap is unsafe now. Empty if it is safe.
pub(super) fn reasons_against_swap(history: &History) -> Vec<String> {
    [obstacles(history), stalls(history)].concat()
}

/// The reasons that the latest sample shows by itself.
pub(super) fn obstacles(history: &History) -> Vec<String> {
    let Some(latest) = history.last() else { return vec!["nobody was asked yet".to_owned()] };
    let mut reasons = Vec::new();
    let mut seen = BTreeSet::new();
    if history.voters().count() < 3 {
        reasons.push("with fewer than 3 voting members the set stops while one is swapped".to_owned());
    }
    for index in history.voters() {
        let status = match &latest.replicas[index] {
            Ok(status) => status,
            Err(why) => {
                reasons.push(format!("{} does not answer: {why}", history.name(index)));
                continue;
            }
        };
        let member = &status.member;
        let is_duplicate = !seen.insert(member);
        if is_duplicate {
            reasons.push(format!("{member} is named twice"));
        } else if !matches!(status.role, PRIMARY | SECONDARY) {
            reasons.push(format!("{member} is {}", crate::tool::ask::role(status.role)));
        } else if latest.newest() - status.decree > LAG_TOLERANCE {
            reasons.push(format!("{member} lags by {} decrees", latest.newest() - status.decree));
        } else if let Some(why) = &status.unready {
            reasons.push(format!("{member} is not ready: {why}"));
        }
    }

    let primaries = latest.answered().filter(|status| status.role == PRIMARY).count();
    if primaries != 1 {
        reasons.push(format!("there are {primaries} primaries"));
    }
    let configurations: BTreeSet<u32> = latest.answered().map(|status| status.configuration).collect();
    if configurations.len() > 1 {
        reasons.push("the members have different configurations".to_owned());
    }
    let urgent = advice(history).into_iter().filter(|advice| advice.urgency == Urgency::Alarm);
    reasons.extend(urgent.map(|advice| advice.text));
    reasons
}

/// Names the legacy voters whose decree has not risen lately. That is the only sign of a paused legacy
/// replica. Members with this library are exempt, because they report their own readiness, and log nothing in
/// an idle set.
pub(super) fn stalls(history: &History) -> Vec<String> {
    let Some(latest) = history.last() else { return Vec::new() };
    // The latest sample is compared with the previous one, however old, and with all others in the window.
    let mut earlier = history.samples.iter().rev().skip(1);
    let mut recent = Vec::from_iter(earlier.next());
    recent.extend(earlier.take_while(|sample| latest.at - sample.at <= PROGRESS_WINDOW));
    let problem = if recent.is_empty() {
        "has been asked only once so far"
    } else {
        "is not seen to accept log entries: it may be paused, or cut off from the primary"
    };

    let mut stalls = Vec::new();
    for index in history.voters() {
        let Ok(status) = &latest.replicas[index] else { continue };
        let was_lower =
            |sample: &&Sample| sample.replicas[index].as_ref().is_ok_and(|then| then.decree < status.decree);
        let reports_own_readiness = status.is_described;
        let is_seen_to_work = reports_own_readiness || recent.iter().any(was_lower);
        if !is_seen_to_work {
            stalls.push(format!("{} {problem}", status.member));
        }
    }
    stalls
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
        assert_eq!(reasons_against_swap(&watched(&[(4, 500), (4, 500), (4, 5)])), ["3 lags by 495 decrees"]);
        let paused = reasons_against_swap(&watched(&[(49, 50), (49, 50), (49, 49)]));
        assert!(
            matches!(&paused[..], [only] if only.starts_with("3 is not seen to accept log entries")),
            "{paused:?}"
        );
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
