//! The check against release 1.5.0: a program gives the same answers with this library as with that one.
//!
//! For each service, three sets go through the same [`course`] with the same requests. The first has only
//! 1.5.0, and its answers are the reference. The second has only this library. The third is upgraded from
//! 1.5.0 to this library, and goes back.
//!
//! Sets that are restored from an [`archive`] of 1.5.0 are compared with their original. One more set is
//! upgraded [`under_load`], while an operator works on it.

mod archive;
mod course;
mod expected;
mod member;
mod network;
mod other_builds;
mod releases;
mod rust_api;
mod rust_examples;
mod services;
mod set;
mod subscription;
mod under_load;

use std::thread;

use anyhow::{Result, ensure};

use self::expected::{Expected, FRESH_INDEX, REORDERED_REQUEST};
use self::network::Security;
use self::releases::Release::{Current, Previous};
pub(crate) use self::rust_api::compare_rust_api;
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

/// The names of the steps begin with "from 1.5.0".
pub(crate) fn add_steps(steps: &mut Steps) {
    let name = |step: &str| format!("from {Previous}: {step}");
    for (step, security) in [("under load, plain", Security::Plain), ("under load, TLS", Security::Tls)] {
        steps.run(&name(step), || under_load::run(security).map(|()| Outcome::check(true)));
    }
    steps.run(&name("control"), find_known_fault);
    for service in &services::ALL {
        steps.run(&name(service.name), || check(service));
    }
    steps.run(&name("Rust archive"), check_archive);
}

/// The control: the check must fail at the stale index of `json_state!`, unless it expects that difference.
fn find_known_fault() -> Result<Outcome> {
    let mut outcome = Outcome::none();
    for comparison in compare(&SKIPPED_FIELDS)? {
        let passes = judge(&comparison, &[REORDERED_REQUEST]);
        let is_found =
            comparison.differences.iter().any(|difference| FRESH_INDEX.covers(&difference.exchange));
        outcome = outcome.and(Outcome::check(!passes && is_found));
    }
    Ok(outcome)
}

fn check(service: &Service) -> Result<Outcome> {
    let mut outcome = Outcome::none();
    let expected = Expected::of(service);
    for comparison in compare(service)? {
        outcome = outcome.and(Outcome::check(judge(&comparison, &expected)));
    }
    Ok(outcome)
}

fn check_archive() -> Result<Outcome> {
    let mut outcome = Outcome::none();
    for restore in archive::run()? {
        let comparison = Comparison::new(restore.name.to_owned(), &restore.original, restore.restored)?;
        outcome = outcome.and(Outcome::check(judge(&comparison, &[])));
    }
    Ok(outcome)
}

/// Runs the three sets beside each other.
fn compare(service: &Service) -> Result<[Comparison; 2]> {
    let on_old = service.build(Previous)?;
    let on_new = service.build(Current)?;
    let sets: [(&Program, &Program); 3] = [(&on_old, &on_old), (&on_new, &on_new), (&on_old, &on_new)];
    let [reference, only_new, upgraded] = thread::scope(|scope| {
        let threads = sets.map(|(first, second)| scope.spawn(move || course::run(service, first, second)));
        threads.map(|thread| thread.join().expect("a course does not panic"))
    });
    let reference = reference?;
    Ok([
        Comparison::new(format!("{Current} in place of {Previous}"), &reference, only_new?)?,
        Comparison::new(format!("from {Previous} to {Current} and back"), &reference, upgraded?)?,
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
        let Exchange { stage, request, answer, library } = exchange;
        if !expected.iter().any(|expected| expected.covers(exchange)) {
            println!("  {stage}: `{request}` at {library} gives `{answer}`, and not `{reference}`");
            is_sound = false;
        }
    }
    is_sound
}

#[cfg(test)]
mod tests {
    use super::releases::Release;
    use super::*;

    fn comparison(answers: &[(&str, &str, Release)]) -> Comparison {
        let exchange = |&(request, answer, library): &(&str, &str, Release)| Exchange {
            stage: String::new(),
            request: request.to_owned(),
            answer: answer.to_owned(),
            library,
        };
        let reference: Vec<_> =
            answers.iter().map(|(request, ..)| exchange(&(request, "false", Previous))).collect();
        let differences = differences(&reference, answers.iter().map(exchange).collect());
        Comparison { set: String::new(), answers: answers.len(), differences }
    }

    #[test]
    fn only_the_expected_difference_passes_and_it_must_be_there() {
        let expected = [FRESH_INDEX];
        let fresh = ("find early", "true", Current);
        assert!(judge(&comparison(&[fresh, ("show", "false", Current)]), &expected));
        assert!(!judge(&comparison(&[fresh]), &[]));
        assert!(!judge(&comparison(&[("find early", "false", Current)]), &expected));
        assert!(!judge(&comparison(&[fresh, ("show", "true", Current)]), &expected));
        assert!(!judge(&comparison(&[fresh, ("find early", "true", Previous)]), &expected));
    }
}
