//! The release check "earlier releases": a program gives the same answers with this library as with its own.
//!
//! For each service and each earlier release, three sets go through the same [`course`] with the same
//! requests. The first has only the earlier library, and its answers are the reference. The second has only
//! this library. The third is upgraded from the earlier library to this one, and goes back.
//!
//! Sets that are restored from an [`archive`] of an earlier release are compared with their original.

mod archive;
mod course;
mod expected;
mod member;
mod other_builds;
mod overload;
mod releases;
mod rust_build;
mod services;
mod set;

use std::thread;

use anyhow::{Result, ensure};

use self::expected::{Expected, REORDERED_COMMAND, STALE_INDEX};
use self::releases::{CURRENT, EARLIER, Release, V1_1, V1_2, V1_4};
use self::services::{SKIPPED_FIELDS, Service};
use self::set::{Exchange, Program};
use crate::base::steps::{Outcome, Steps};

/// An answer that is not the one of the reference.
struct Difference {
    exchange: Exchange,
    reference_answer: String,
}

/// The differences that one set has shown.
struct Comparison {
    set: String,
    answers: usize,
    differences: Vec<Difference>,
}

impl Comparison {
    fn new(set: String, reference: &[Exchange], exchanges: Vec<Exchange>) -> Result<Comparison> {
        ensure!(exchanges.len() == reference.len(), "{set}: the sets got different requests");
        Ok(Comparison { set, answers: exchanges.len(), differences: differences(reference, exchanges) })
    }
}

/// One step for each release and service, one for each release that has archives, and one which shows that
/// the check finds the fault of 1.2.0.
pub(crate) fn add_steps(steps: &mut Steps) {
    steps.run("earlier releases: the fault of 1.2.0 is found", find_known_fault);
    for release in EARLIER {
        for service in services::ALL.iter().filter(|service| release.is_at_least(service.since)) {
            let name = format!("earlier releases, {}: {}", release.name, service.name);
            steps.run(&name, || check(service, release));
        }
        if release.is_at_least(V1_4) {
            let name = format!("earlier releases, {}: Rust archive", release.name);
            steps.run(&name, || check_archive(release));
        }
    }
}

/// The control: between 1.1.0 and 1.2.0, the check must fail unless the stale index is expected.
fn find_known_fault() -> Result<Outcome> {
    let mut outcome = Outcome::none();
    for comparison in compare(&SKIPPED_FIELDS, V1_1, V1_2)? {
        let passes = judge(&comparison, &[REORDERED_COMMAND]);
        let has_stale_index =
            comparison.differences.iter().any(|difference| STALE_INDEX.covers(&difference.exchange));
        outcome = outcome.and(Outcome::check(!passes && has_stale_index));
    }
    Ok(outcome)
}

fn check(service: &Service, release: Release) -> Result<Outcome> {
    let mut outcome = Outcome::none();
    let expected = Expected::of(service, release);
    for comparison in compare(service, release, CURRENT)? {
        outcome = outcome.and(Outcome::check(judge(&comparison, &expected)));
    }
    Ok(outcome)
}

fn check_archive(release: Release) -> Result<Outcome> {
    let mut outcome = Outcome::none();
    for restore in archive::run(release)? {
        let comparison = Comparison::new(restore.name.to_owned(), &restore.original, restore.restored)?;
        outcome = outcome.and(Outcome::check(judge(&comparison, &[])));
    }
    Ok(outcome)
}

/// Runs the three sets for the service of the release `old`, beside each other.
fn compare(service: &Service, old: Release, new: Release) -> Result<[Comparison; 2]> {
    let on_old = service.build(old, old)?;
    let on_new = service.build(old, new)?;
    let sets: [(&Program, &Program); 3] = [(&on_old, &on_old), (&on_new, &on_new), (&on_old, &on_new)];
    let [reference, only_new, upgraded] = thread::scope(|scope| {
        let threads = sets.map(|(first, second)| scope.spawn(move || course::run(service, first, second)));
        threads.map(|thread| thread.join().expect("a course does not panic"))
    });
    let reference = reference?;
    Ok([
        Comparison::new(format!("{} in place of {}", new.name, old.name), &reference, only_new?)?,
        Comparison::new(format!("from {} to {} and back", old.name, new.name), &reference, upgraded?)?,
    ])
}

fn differences(reference: &[Exchange], exchanges: Vec<Exchange>) -> Vec<Difference> {
    let mut differences = Vec::new();
    for (reference, exchange) in reference.iter().zip(exchanges) {
        if exchange.answer != reference.answer {
            differences.push(Difference { exchange, reference_answer: reference.answer.clone() });
        }
    }
    differences
}

/// Prints the differences. True if they are exactly the expected ones.
fn judge(comparison: &Comparison, expected: &[Expected]) -> bool {
    let Comparison { set, answers, differences } = comparison;
    println!("{set}: {} of {answers} answers differ", differences.len());
    let mut is_sound = true;
    for expected in expected {
        let count = differences.iter().filter(|difference| expected.covers(&difference.exchange)).count();
        if count == 0 {
            println!("  MISSING is the expected difference that {}", expected.reason);
            is_sound = false;
        } else {
            println!("  {count} are expected, because {}", expected.reason);
        }
    }
    for Difference { exchange, reference_answer: reference } in differences {
        let Exchange { stage, request, answer, library, .. } = exchange;
        if expected.iter().any(|expected| expected.is_chance(exchange, reference)) {
            println!("  {stage}: {} itself varies, and gives `{answer}`", library.name);
        } else if !expected.iter().any(|expected| expected.covers(exchange)) {
            println!("  {stage}: `{request}` at {} gives `{answer}`, and not `{reference}`", library.name);
            is_sound = false;
        }
    }
    is_sound
}

#[cfg(test)]
mod tests {
    use super::expected::{BUSY_BESIDE_IMPORT, NONE_IS_REFUSED};
    use super::*;

    fn comparison(answers: &[(&str, &str, Release)]) -> Comparison {
        let exchange = |&(request, answer, library): &(&str, &str, Release)| Exchange {
            stage: String::new(),
            request: request.to_owned(),
            answer: answer.to_owned(),
            library,
            build: 1,
        };
        let reference: Vec<_> =
            answers.iter().map(|(request, ..)| exchange(&(request, "true", V1_1))).collect();
        let differences = differences(&reference, answers.iter().map(exchange).collect());
        Comparison { set: String::new(), answers: answers.len(), differences }
    }

    #[test]
    fn only_the_expected_difference_passes_and_it_must_be_there() {
        let expected = [STALE_INDEX];
        let stale = ("find early", "false", CURRENT);
        assert!(judge(&comparison(&[stale, ("show", "true", CURRENT)]), &expected));
        assert!(!judge(&comparison(&[stale]), &[]));
        assert!(!judge(&comparison(&[("find early", "true", CURRENT)]), &expected));
        assert!(!judge(&comparison(&[stale, ("show", "false", CURRENT)]), &expected));
        assert!(!judge(&comparison(&[stale, ("find early", "false", V1_1)]), &expected));
    }

    #[test]
    fn only_the_earlier_release_may_vary_and_that_is_not_the_expected_difference() {
        let passes = |answers: &[(&str, &str, Release)]| {
            let mut comparison = comparison(answers);
            for difference in &mut comparison.differences {
                difference.reference_answer = "some writes are Busy".to_owned();
            }
            judge(&comparison, &[BUSY_BESIDE_IMPORT])
        };
        let cured = ("users", NONE_IS_REFUSED, CURRENT);
        let lucky = ("users", NONE_IS_REFUSED, V1_4);
        assert!(passes(&[cured, lucky]));
        assert!(!passes(&[lucky]));
        assert!(!passes(&[cured, ("users", "no write is answered", V1_4)]));
        assert!(!passes(&[cured, ("users", "some writes are Busy", CURRENT)]));
    }
}
