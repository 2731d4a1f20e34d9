//! Diagnoses problems in a replica set and tells the operator what to do.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use super::history::{History, INACTIVE, PRIMARY, SECONDARY, Said, Sample};

/// The longest election with the default settings.
const ELECTION: Duration = Duration::from_secs(30);
/// A replica that lags by this many decrees, and does not catch up, needs attention.
const FAR: u64 = 1000;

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
    let mut found = Found(Vec::new());
    let count = history.voters().count();
    let answering = history.voters().filter(|place| now.replicas[*place].is_ok()).count();
    for (place, replica) in now.replicas.iter().enumerate() {
        if let Err(why) = replica {
            let name = history.name(place);
            let text = format!("{name} does not answer ({why}): start it again, or check its learn port");
            found.add(Urgency::Warning, text);
        }
    }
    if answering <= count / 2 {
        let text = format!(
            "only {answering} of {count} replicas answer: without a majority the set takes no requests; start the others again"
        );
        found.add(Urgency::Alarm, text);
    }
    // Without a majority no election can succeed.
    if answering > count / 2 {
        primaries(history, now, &mut found);
    }
    for (place, replica) in now.replicas.iter().enumerate() {
        if let Ok(said) = replica {
            lag(history, now, place, said, &mut found);
            if let Some(why) = &said.unready {
                // The set does not count on a replica that has been removed.
                let is_member = history.members.as_ref().is_none_or(|members| {
                    members.nodes.iter().any(|node| node.id.to_string() == said.member)
                });
                found.add(
                    if is_member { Urgency::Warning } else { Urgency::Note },
                    format!("{} is not ready: {why}", said.member),
                );
            }
        }
    }
    agreement(now, &mut found);
    found.0.sort_by_key(|advice| std::cmp::Reverse(advice.urgency));
    found.0
}

struct Found(Vec<Advice>);

impl Found {
    fn add(&mut self, urgency: Urgency, text: String) {
        self.0.push(Advice { urgency, text });
    }
}

fn primaries(history: &History, now: &Sample, found: &mut Found) {
    let members = |sample: &Sample| -> Vec<String> {
        sample.answered().filter(|said| said.role == PRIMARY).map(|said| said.member.clone()).collect()
    };
    match &members(now)[..] {
        [] if makes_progress(history) => {
            found.add(
                Urgency::Warning,
                "the primary is not among these replicas: name all members".to_owned(),
            );
        }
        [] => {
            let without = history.since(|sample| members(sample).is_empty());
            if without > ELECTION {
                let text = format!(
                    "no primary for {} s: the set takes no requests; the logs of the replicas say why no election succeeds",
                    without.as_secs()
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
            let lasts = history.since(|sample| members(sample).len() > 1) > ELECTION;
            found.add(if lasts { Urgency::Alarm } else { Urgency::Warning }, text);
        }
    }
}

/// Whether the replicas keep accepting new decrees although none of them was primary in the last
/// three samples.
pub(super) fn makes_progress(history: &History) -> bool {
    let lately = || history.samples.iter().rev().take(3);
    let led = lately().any(|sample| sample.answered().any(|said| said.role == PRIMARY));
    !led && lately().map(Sample::newest).is_sorted_by(|later, earlier| later > earlier)
        && lately().count() == 3
}

fn lag(history: &History, now: &Sample, place: usize, said: &Said, found: &mut Found) {
    let behind = |sample: &Sample| match &sample.replicas[place] {
        Ok(said) => sample.newest().saturating_sub(said.decree),
        Err(_) => 0,
    };
    let distance = behind(now);
    if distance < FAR {
        return;
    }
    let earlier = history.samples.iter().rev().nth(5).map_or(u64::MAX, behind);
    if distance >= earlier {
        let text = format!(
            "{} lags by {distance} decrees and does not catch up: check its disk, and its connection to the learn ports",
            said.member
        );
        found.add(Urgency::Warning, text);
    } else {
        found.add(Urgency::Note, format!("{} lags by {distance} decrees and catches up", said.member));
    }
}

/// Reports replicas that disagree on the set, the configuration or the protocol version, and
/// inactive ones.
fn agreement(now: &Sample, found: &mut Found) {
    let sets: BTreeSet<&String> = now.answered().filter_map(|said| said.set.as_ref()).collect();
    if sets.len() > 1 {
        let text =
            "the replicas belong to different sets: check the addresses, and that no directory was copied";
        found.add(Urgency::Alarm, text.to_owned());
    }
    let newest = now.answered().map(|said| said.configuration).max();
    for said in now.answered().filter(|said| said.role == INACTIVE && said.unready.is_none()) {
        found
            .add(Urgency::Note, format!("{} is inactive: it is no member, or knows no members", said.member));
    }
    let active = now.answered().filter(|said| said.role != INACTIVE);
    for said in active.filter(|said| Some(said.configuration) < newest) {
        let text = format!("{} still has the members of configuration {}", said.member, said.configuration);
        found.add(Urgency::Note, text);
    }
    // A replica that has yet to join reports the version that it has started with.
    let working = now.answered().filter(|said| matches!(said.role, PRIMARY | SECONDARY));
    let versions: BTreeSet<u16> = working.map(|said| said.version).collect();
    if versions.len() > 1 {
        let versions: Vec<String> = versions.iter().map(u16::to_string).collect();
        let text =
            format!("protocol versions {} are mixed: finish the change of version", versions.join(" and "));
        found.add(Urgency::Note, text);
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::time::Instant;

    use super::*;

    pub(in crate::tool::monitor) fn said(member: &str, role: u32, decree: u64) -> Result<Said, String> {
        Ok(Said {
            member: member.to_owned(),
            role,
            decree,
            ballot: 1,
            ballot_of: "1".to_owned(),
            configuration: 1,
            version: 6,
            log_from: 0,
            checkpoint: None,
            set: None,
            is_legacy: true,
            unready: None,
            is_described: false,
        })
    }

    /// A history of samples that were taken every 10 seconds.
    pub(in crate::tool::monitor) fn history(samples: Vec<Vec<Result<Said, String>>>) -> History {
        let mut history =
            History::new((1..=samples[0].len()).map(|place| format!("host{place}:1")).collect());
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
        let healthy =
            history(vec![vec![said("1", PRIMARY, 50), said("2", SECONDARY, 49), said("3", SECONDARY, 50)]]);
        assert_eq!(advice(&healthy), []);
    }

    #[test]
    fn what_stops_a_set_is_an_alarm() {
        let gone = || Err("connection refused".to_owned());
        let one_down = history(vec![vec![said("1", PRIMARY, 5), said("2", SECONDARY, 5), gone()]]);
        assert_eq!(most_urgent(&one_down), Some(Urgency::Warning));
        let two_down = history(vec![vec![said("1", PRIMARY, 5), gone(), gone()]]);
        assert_eq!(most_urgent(&two_down), Some(Urgency::Alarm));
        let leaderless = || vec![said("1", SECONDARY, 5), said("2", 3, 5), said("3", SECONDARY, 5)];
        assert_eq!(most_urgent(&history(vec![leaderless()])), Some(Urgency::Warning));
        let long = history((0..5).map(|_| leaderless()).collect());
        assert_eq!(most_urgent(&long), Some(Urgency::Alarm));
    }

    #[test]
    fn two_primaries_that_last_are_an_alarm() {
        let split = || vec![said("1", PRIMARY, 5), said("2", SECONDARY, 5), said("4", PRIMARY, 9)];
        assert_eq!(most_urgent(&history(vec![split()])), Some(Urgency::Warning));
        assert_eq!(most_urgent(&history((0..5).map(|_| split()).collect())), Some(Urgency::Alarm));
    }

    #[test]
    fn only_working_members_have_mixed_versions() {
        let is_mixed = |role| {
            let newer = said("1", PRIMARY, 5).map(|said| Said { version: 7, ..said });
            advice(&history(vec![vec![newer, said("2", role, 5)]]))
                .iter()
                .any(|found| found.text.contains("mixed"))
        };
        assert_eq!([is_mixed(SECONDARY), is_mixed(4)], [true, false]);
    }

    #[test]
    fn a_primary_that_was_not_named_is_noticed() {
        let sample =
            |decree| vec![said("1", SECONDARY, decree), said("2", SECONDARY, decree), said("3", INACTIVE, 2)];
        let advice = advice(&history((10..14).map(sample).collect()));
        assert!(advice[0].text.contains("name all members"), "{advice:?}");
        assert!(advice[1].text.starts_with("3 is inactive"), "{advice:?}");
    }

    #[test]
    fn only_a_replica_that_does_not_catch_up_needs_attention() {
        let sample = |decree, behind| vec![said("1", PRIMARY, decree), said("2", SECONDARY, decree - behind)];
        let catching_up = history((0..8).map(|number| sample(100_000, 50_000 - number * 5000)).collect());
        assert_eq!(most_urgent(&catching_up), Some(Urgency::Note));
        let stuck = history((0..8).map(|number| sample(100_000 + number, 50_000 + number)).collect());
        assert_eq!(most_urgent(&stuck), Some(Urgency::Warning));
    }
}
