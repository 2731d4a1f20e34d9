//! Diagnoses problems in a replica set and tells the operator what to do.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use super::history::{History, INACTIVE, PRIMARY, ReplicaStatus, SECONDARY, Sample};

/// The longest election with the default settings.
const LONGEST_ELECTION: Duration = Duration::from_secs(30);
/// A replica that lags by this many decrees, and does not catch up, needs attention.
const LAG_THRESHOLD: u64 = 1000;
/// A lag is compared with the one this many samples ago, to see whether it shrinks.
const LAG_TREND_SAMPLES: usize = 5;

/// How urgent a piece of advice is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Urgency {
    /// Worth knowing.
    Note,
    /// One more failure could stop the set.
    Warning,
    /// The set is not working.
    Alarm,
}

impl fmt::Display for Urgency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Urgency::Note => "note",
            Urgency::Warning => "warning",
            Urgency::Alarm => "alarm",
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Advice {
    pub(super) urgency: Urgency,
    pub(super) text: String,
}

/// Everything that an operator should know now, the most urgent first.
pub(super) fn advice(history: &History) -> Vec<Advice> {
    let Some(now) = history.last() else { return Vec::new() };
    let mut found = AdviceList { advice: Vec::new() };
    let count = history.voters().count();
    let answering = history.voters().filter(|index| now.replicas[*index].is_ok()).count();
    for (index, replica) in now.replicas.iter().enumerate() {
        if let Err(why) = replica {
            let name = history.name(index);
            let text = format!("{name} does not answer ({why}): start it again, or check its learn port");
            found.add(Urgency::Warning, text);
        }
    }
    if answering > count / 2 {
        check_primaries(history, now, &mut found);
    } else {
        let text = format!(
            "only {answering} of {count} replicas answer: without a majority the set takes no requests; start the others again"
        );
        found.add(Urgency::Alarm, text);
    }

    for (index, replica) in now.replicas.iter().enumerate() {
        if let Ok(status) = replica {
            check_lag(history, index, status, &mut found);
            if let Some(why) = &status.unready {
                // The set does not count on a replica that has been removed.
                let is_member = history.members.as_ref().is_none_or(|members| {
                    members.nodes.iter().any(|node| node.id.to_string() == status.member)
                });
                found.add(
                    if is_member { Urgency::Warning } else { Urgency::Note },
                    format!("{} is not ready: {why}", status.member),
                );
            }
        }
    }
    check_agreement(now, &mut found);
    found.advice.sort_by_key(|advice| std::cmp::Reverse(advice.urgency));
    found.advice
}

struct AdviceList {
    advice: Vec<Advice>,
}

impl AdviceList {
    fn add(&mut self, urgency: Urgency, text: String) {
        self.advice.push(Advice { urgency, text });
    }
}

fn check_primaries(history: &History, now: &Sample, found: &mut AdviceList) {
    let primaries_in = |sample: &Sample| -> Vec<String> {
        sample
            .answered()
            .filter(|status| status.role == PRIMARY)
            .map(|status| status.member.clone())
            .collect()
    };
    match &primaries_in(now)[..] {
        [] if makes_progress(history) => {
            found.add(
                Urgency::Warning,
                "the primary is not among these replicas: name all members".to_owned(),
            );
        }
        [] => {
            let time_without_primary = history.duration_while(|sample| primaries_in(sample).is_empty());
            if time_without_primary > LONGEST_ELECTION {
                let text = format!(
                    "no primary for {} s: the set takes no requests; the logs of the replicas say why no election succeeds",
                    time_without_primary.as_secs()
                );
                found.add(Urgency::Alarm, text);
            } else {
                found.add(Urgency::Warning, "no primary: an election is under way".to_owned());
            }
        }
        [_] => {}
        several => {
            let text = format!(
                "{} say that they are primary: the older one steps down as soon as the other one reaches it; if this lasts, \
                 the network between them is broken, or the set has split (see docs/RECOVERY.md#two-primaries)",
                several.join(" and ")
            );
            let lasts = history.duration_while(|sample| primaries_in(sample).len() > 1) > LONGEST_ELECTION;
            found.add(if lasts { Urgency::Alarm } else { Urgency::Warning }, text);
        }
    }
}

/// Whether the replicas keep accepting new decrees although none of them was primary in the last
/// three samples.
pub(super) fn makes_progress(history: &History) -> bool {
    let recent: Vec<&Sample> = history.samples.iter().rev().take(3).collect();
    let [newest, middle, oldest] = recent[..] else { return false };
    let has_primary = recent.iter().any(|sample| sample.answered().any(|status| status.role == PRIMARY));
    let has_advanced = oldest.newest() < middle.newest() && middle.newest() < newest.newest();
    has_advanced && !has_primary
}

fn check_lag(history: &History, index: usize, status: &ReplicaStatus, found: &mut AdviceList) {
    let lag_in = |sample: &Sample| sample.replicas[index].as_ref().map_or(0, |status| status.lag);
    let distance = status.lag;
    if distance < LAG_THRESHOLD {
        return;
    }
    // Without enough samples, the replica is assumed to catch up.
    let earlier_lag = history.samples.iter().rev().nth(LAG_TREND_SAMPLES).map_or(u64::MAX, lag_in);
    if distance >= earlier_lag {
        let text = format!(
            "{} lags by {distance} decrees and does not catch up: check its disk, and its connection to the learn ports",
            status.member
        );
        found.add(Urgency::Warning, text);
    } else {
        found.add(Urgency::Note, format!("{} lags by {distance} decrees and catches up", status.member));
    }
}

/// Reports replicas that disagree on the set, the configuration or the protocol version, and
/// inactive ones.
fn check_agreement(now: &Sample, found: &mut AdviceList) {
    let sets: BTreeSet<&String> = now.answered().filter_map(|status| status.set.as_ref()).collect();
    if sets.len() > 1 {
        let text =
            "the replicas belong to different sets: check the addresses, and that no directory was copied";
        found.add(Urgency::Alarm, text.to_owned());
    }
    let newest = now.answered().map(|status| status.configuration).max();
    for status in now.answered().filter(|status| status.role == INACTIVE && status.unready.is_none()) {
        found.add(
            Urgency::Note,
            format!("{} is inactive: it is no member, or knows no members", status.member),
        );
    }
    let active = now.answered().filter(|status| status.role != INACTIVE);
    for status in active.filter(|status| Some(status.configuration) < newest) {
        let text =
            format!("{} still has the members of configuration {}", status.member, status.configuration);
        found.add(Urgency::Note, text);
    }
    // A replica that has yet to join reports the version that it has started with.
    let working = now.answered().filter(|status| matches!(status.role, PRIMARY | SECONDARY));
    let versions: BTreeSet<u16> = working.map(|status| status.version).collect();
    if versions.len() > 1 {
        let versions: Vec<String> = versions.iter().map(u16::to_string).collect();
        let text =
            format!("protocol versions {} are mixed: finish the change of version", versions.join(" and "));
        found.add(Urgency::Note, text);
    }
}

#[cfg(test)]
pub(in crate::tool) mod tests {
    use std::time::Instant;

    use super::*;

    pub(in crate::tool) fn status(member: &str, role: u32, decree: u64) -> Result<ReplicaStatus, String> {
        Ok(ReplicaStatus {
            member: member.to_owned(),
            role,
            decree,
            lag: 0,
            ballot: 1,
            ballot_of: "1".to_owned(),
            configuration: 1,
            version: 6,
            log_from: 0,
            checkpoint: None,
            set: None,
            is_legacy: true,
            is_witness: false,
            unready: None,
            is_described: false,
            process: None,
            followers: Vec::new(),
        })
    }

    /// A history of samples that were taken every 10 seconds.
    pub(in crate::tool) fn history(samples: Vec<Vec<Result<ReplicaStatus, String>>>) -> History {
        let mut history =
            History::new((1..=samples[0].len()).map(|index| format!("host{index}:1")).collect());
        for (number, replicas) in (0u64..).zip(samples) {
            history.add(Sample { at: Instant::now() + Duration::from_secs(10 * number), replicas });
        }
        history
    }

    fn most_urgent(history: &History) -> Option<Urgency> {
        advice(history).first().map(|advice| advice.urgency)
    }

    #[test]
    fn a_healthy_set_needs_no_advice() {
        let healthy = history(vec![vec![
            status("1", PRIMARY, 50),
            status("2", SECONDARY, 49),
            status("3", SECONDARY, 50),
        ]]);
        assert_eq!(advice(&healthy), []);
    }

    #[test]
    fn what_stops_a_set_is_an_alarm() {
        let gone = || Err("connection refused".to_owned());
        let one_down = history(vec![vec![status("1", PRIMARY, 5), status("2", SECONDARY, 5), gone()]]);
        assert_eq!(most_urgent(&one_down), Some(Urgency::Warning));
        let two_down = history(vec![vec![status("1", PRIMARY, 5), gone(), gone()]]);
        assert_eq!(most_urgent(&two_down), Some(Urgency::Alarm));
        let leaderless = || vec![status("1", SECONDARY, 5), status("2", 3, 5), status("3", SECONDARY, 5)];
        assert_eq!(most_urgent(&history(vec![leaderless()])), Some(Urgency::Warning));
        let long = history((0..5).map(|_| leaderless()).collect());
        assert_eq!(most_urgent(&long), Some(Urgency::Alarm));
    }

    #[test]
    fn two_primaries_that_last_are_an_alarm() {
        let split = || vec![status("1", PRIMARY, 5), status("2", SECONDARY, 5), status("4", PRIMARY, 9)];
        assert_eq!(most_urgent(&history(vec![split()])), Some(Urgency::Warning));
        assert_eq!(most_urgent(&history((0..5).map(|_| split()).collect())), Some(Urgency::Alarm));
    }

    #[test]
    fn only_working_members_have_mixed_versions() {
        let is_mixed = |role| {
            let newer = status("1", PRIMARY, 5).map(|status| ReplicaStatus { version: 7, ..status });
            advice(&history(vec![vec![newer, status("2", role, 5)]]))
                .iter()
                .any(|found| found.text.contains("mixed"))
        };
        assert_eq!([is_mixed(SECONDARY), is_mixed(4)], [true, false]);
    }

    #[test]
    fn a_primary_that_was_not_named_is_noticed() {
        let sample = |decree| {
            vec![status("1", SECONDARY, decree), status("2", SECONDARY, decree), status("3", INACTIVE, 2)]
        };
        let advice = advice(&history((10..14).map(sample).collect()));
        assert!(advice[0].text.contains("name all members"), "{advice:?}");
        assert!(advice[1].text.starts_with("3 is inactive"), "{advice:?}");
    }

    #[test]
    fn only_a_replica_that_does_not_catch_up_needs_attention() {
        let sample = |decree, lag| vec![status("1", PRIMARY, decree), status("2", SECONDARY, decree - lag)];
        let catching_up = history((0..8).map(|number| sample(100_000, 50_000 - number * 5000)).collect());
        assert_eq!(most_urgent(&catching_up), Some(Urgency::Note));
        let stuck = history((0..8).map(|number| sample(100_000 + number, 50_000 + number)).collect());
        assert_eq!(most_urgent(&stuck), Some(Urgency::Warning));
    }
}
