//! Decides whether one replica can safely be stopped now, to replace (*swap*) its library. That requires
//! evidence that every voter works, so that the others remain a majority.

use std::collections::BTreeSet;
use std::time::Duration;

use super::advice::{Urgency, advice};
use super::history::{History, PRIMARY, SECONDARY, Sample};

/// Replicas do not answer at the same moment, so an up-to-date one can seem to lag by this many decrees.
const NEAR: u64 = 100;
/// An idle set chooses two heartbeats in this time.
pub(super) const ADVANCE: Duration = Duration::from_secs(5);

/// The reasons why stopping a replica for a swap is unsafe now. Empty if it is safe.
pub(super) fn against_swap(history: &History) -> Vec<String> {
    [obstacles(history), stalls(history)].concat()
}

/// The reasons that the latest sample shows by itself.
pub(super) fn obstacles(history: &History) -> Vec<String> {
    let Some(now) = history.last() else { return vec!["nobody was asked yet".to_owned()] };
    let mut reasons = Vec::new();
    let mut seen = BTreeSet::new();
    if history.voters().count() < 3 {
        reasons.push("with fewer than 3 voting members the set stops while one is swapped".to_owned());
    }
    for place in history.voters() {
        reasons.extend(match &now.replicas[place] {
            Err(why) => Some(format!("{} does not answer: {why}", history.name(place))),
            Ok(said) if !seen.insert(&said.member) => Some(format!("{} is named twice", said.member)),
            Ok(said) if said.role != PRIMARY && said.role != SECONDARY => {
                Some(format!("{} is {}", said.member, crate::tool::ask::role(said.role)))
            }
            Ok(said) if now.newest() - said.decree > NEAR => {
                Some(format!("{} lags by {} decrees", said.member, now.newest() - said.decree))
            }
            Ok(said) => said.unready.as_ref().map(|why| format!("{} is not ready: {why}", said.member)),
        });
    }
    let primaries = now.answered().filter(|said| said.role == PRIMARY).count();
    if primaries != 1 {
        reasons.push(format!("there are {primaries} primaries"));
    }
    let configurations: BTreeSet<u32> = now.answered().map(|said| said.configuration).collect();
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
    let Some(now) = history.last() else { return Vec::new() };
    let earlier = history.samples.iter().rev().skip(1).enumerate();
    let recent: Vec<&Sample> = earlier
        .take_while(|(age, sample)| *age == 0 || now.at - sample.at <= ADVANCE)
        .map(|(_, sample)| sample)
        .collect();
    let stall = |place: usize| {
        let said = now.replicas[place].as_ref().ok().filter(|said| !said.is_described)?;
        let was_lower =
            |sample: &&Sample| sample.replicas[place].as_ref().is_ok_and(|then| then.decree < said.decree);
        let text = if recent.is_empty() {
            "has been asked only once so far"
        } else {
            "is not seen to accept log entries: it may be paused, or cut off from the primary"
        };
        (!recent.iter().any(was_lower)).then(|| format!("{} {text}", said.member))
    };
    history.voters().filter_map(stall).collect()
}

#[cfg(test)]
mod tests {
    use rsl_core::types::MemberSet;

    use super::super::advice::tests::{history, said};
    use super::*;

    /// Two samples of members 1, 2 and so on, of which the first leads, with these decrees.
    fn watched(decrees: &[(u64, u64)]) -> History {
        let member =
            |id: usize, decree| said(&id.to_string(), if id == 1 { PRIMARY } else { SECONDARY }, decree);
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
        assert_eq!(against_swap(&watched(&[(49, 50), (48, 49), (49, 50)])), [""; 0]);
        assert_eq!(against_swap(&watched(&[(4, 5), (4, 5)])).len(), 1);
        assert_eq!(against_swap(&watched(&[(4, 500), (4, 500), (4, 5)])), ["3 lags by 495 decrees"]);
        let paused = against_swap(&watched(&[(49, 50), (49, 50), (49, 49)]));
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
        assert_eq!(against_swap(&watched), ["4 at 10.0.0.4:11 does not answer: it was not asked yet"]);
        let mut without_vote = members(&format!("{named} 4@10.0.0.4:10"));
        without_vote.nodes[3] = without_vote.nodes[3].voting(false);
        watched.follow(without_vote);
        assert_eq!(against_swap(&watched), [""; 0]);
        watched.follow(members(named));
        assert_eq!(watched.addresses.len(), 3);
    }

    #[test]
    fn one_member_under_two_names_is_not_two() {
        let sample = |decree| {
            vec![said("1", PRIMARY, decree), said("2", SECONDARY, decree), said("2", SECONDARY, decree)]
        };
        assert_eq!(against_swap(&history(vec![sample(4), sample(5)])), ["2 is named twice"]);
    }
}
