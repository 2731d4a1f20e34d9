//! The rehearsal as JUnit XML: a test case for each step, and one for each check.

use std::time::Duration;

use quick_junit::{NonSuccessKind, Report, TestCase, TestCaseStatus, TestSuite};

use super::checks::Check;
use super::report::Rehearsal;

/// The maximum length of a failure's `message` attribute, in characters. The element holds the full
/// text.
const SUMMARY: usize = 200;

/// The first line of `text`, shortened for a list of failures.
fn summary(text: &str) -> String {
    let line = text.trim_start().lines().next().unwrap_or_default();
    match line.char_indices().nth(SUMMARY) {
        Some((end, _)) => format!("{}…", &line[..end]),
        None => line.to_owned(),
    }
}

fn status(failure: Option<&str>) -> TestCaseStatus {
    let Some(why) = failure else { return TestCaseStatus::success() };
    let mut failed = TestCaseStatus::non_success(NonSuccessKind::Failure);
    failed.set_message(summary(why)).set_description(why);
    failed
}

/// The document for a rehearsal that has been run.
pub(super) fn document(rehearsal: &Rehearsal) -> Report {
    let mut cases = Vec::new();
    for (number, step) in (1..).zip(&rehearsal.steps) {
        let mut case = TestCase::new(format!("{number}. {}", step.name), status(step.failed.as_deref()));
        case.set_time(step.ended - step.began);
        cases.push(case);
    }
    for check in Check::ALL {
        let found: Vec<&str> = rehearsal.problems.of(check).collect();
        let failure = (!found.is_empty()).then(|| found.join("\n"));
        cases.push(TestCase::new(check.text(), status(failure.as_deref())));
        for what in rehearsal.problems.omitted(check) {
            cases.push(TestCase::new(what, TestCaseStatus::skipped()));
        }
    }
    report(&rehearsal.name, rehearsal.ended - rehearsal.began, cases)
}

/// The document for a rehearsal that could not be run.
pub(super) fn not_played(name: &str, why: &str) -> Report {
    report(name, Duration::ZERO, vec![TestCase::new("the rehearsal is played", status(Some(why)))])
}

fn report(name: &str, time: Duration, cases: Vec<TestCase>) -> Report {
    let name = format!("rsl upgrade {name}");
    let mut suite = TestSuite::new(&name);
    suite.set_time(time);
    for mut case in cases {
        case.set_classname(&name);
        suite.add_test_case(case);
    }
    let mut report = Report::new(name);
    report.add_test_suite(suite);
    report
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_has_a_summary_and_its_whole_text() {
        let xml = not_played("a<b", "a & b\n  \x1B[31mred\x08").to_string().unwrap();
        assert!(xml.contains("classname=\"rsl upgrade a&lt;b\"") && xml.contains("failures=\"1\""), "{xml}");
        assert!(xml.contains("<failure message=\"a &amp; b\">a &amp; b\n  red</failure>"), "{xml}");
        assert_eq!(summary(&"ü".repeat(201)), "ü".repeat(200) + "…");
    }
}
