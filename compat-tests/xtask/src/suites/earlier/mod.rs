//! The check against the previous release: a program gives the same answers with this library as with that
//! one.
//!
//! For each service, three sets go through the same [`course`] with the same requests. The first has only the
//! previous release, and its answers are the reference. The second has only this library. The third is
//! upgraded to this library, and goes back.
//!
//! Sets that are restored from an [`archive`] of the previous release are compared with their original. One
//! more set is upgraded [`under_load`], while an operator works on it.

mod archive;
mod course;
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

/// The names of the steps begin with "from" and the number of the previous release.
pub(crate) fn add_steps(steps: &mut Steps) {
    let name = |step: &str| format!("from {Previous}: {step}");
    for (step, security) in [
        ("under load, loopback", Security::Loopback),
        ("under load, plain", Security::Plain),
        ("under load, secret", Security::Secret),
        ("under load, TLS", Security::Tls),
    ] {
        steps.run(&name(step), || under_load::run(security).map(|()| Outcome::check(true)));
    }
    steps.run(&name("control"), find_planted_fault);
    for service in &services::ALL {
        steps.run(&name(service.name), || check(service));
    }
    steps.run(&name("Rust archive"), check_archive);
}

/// The control: the check must fail if a load with this library leaves an index stale.
fn find_planted_fault() -> Result<Outcome> {
    let mut faulty = SKIPPED_FIELDS.build(Current)?;
    faulty.command.env("STALE_INDEX", "1");
    let mut outcome = Outcome::none();
    for comparison in compare(&SKIPPED_FIELDS, &faulty)? {
        let is_found = comparison.differences.iter().any(|found| found.exchange.request == "find early");
        outcome = outcome.and(Outcome::check(!judge(&comparison) && is_found));
    }
    Ok(outcome)
}

fn check(service: &Service) -> Result<Outcome> {
    let mut outcome = Outcome::none();
    for comparison in compare(service, &service.build(Current)?)? {
        outcome = outcome.and(Outcome::check(judge(&comparison)));
    }
    Ok(outcome)
}

fn check_archive() -> Result<Outcome> {
    let mut outcome = Outcome::none();
    for restore in archive::run()? {
        let comparison = Comparison::new(restore.name.to_owned(), &restore.original, restore.restored)?;
        outcome = outcome.and(Outcome::check(judge(&comparison)));
    }
    Ok(outcome)
}

/// Runs the three sets beside each other.
fn compare(service: &Service, on_new: &Program) -> Result<[Comparison; 2]> {
    let on_old = service.build(Previous)?;
    let sets: [(&Program, &Program); 3] = [(&on_old, &on_old), (on_new, on_new), (&on_old, on_new)];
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

/// Prints the differences. True if there is none.
fn judge(comparison: &Comparison) -> bool {
    let Comparison { set, answers, differences } = comparison;
    println!("{set}: {} of {answers} answers differ", differences.len());
    for Difference { exchange, reference_answer: reference } in differences {
        let Exchange { stage, request, answer, library } = exchange;
        println!("  {stage}: `{request}` at {library} gives `{answer}`, and not `{reference}`");
    }
    differences.is_empty()
}
