//! The rehearsal as JUnit XML: a test case for each step, and one for each check.

use super::checks::Check;
use super::report::Rehearsal;

/// The maximum length of a failure's `message` attribute, in characters. The element holds the full
/// text.
const SUMMARY: usize = 200;

/// Escapes text for an attribute or an element. Control characters and a few others that XML cannot
/// represent are replaced.
fn escape(text: &str) -> String {
    let allowed = |one: char| !matches!(one, '\0'..='\x08' | '\x0B' | '\x0C' | '\x0E'..='\x1F' | '\x7F'..='\u{9F}' | '\u{FFFE}' | '\u{FFFF}');
    let text: String = text.chars().map(|one| if allowed(one) { one } else { '\u{FFFD}' }).collect();
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;")
        .replace('\r', "&#13;")
}

/// The first line of `text`, shortened for a list of failures.
fn summary(text: &str) -> String {
    let line = text.trim_start().lines().next().unwrap_or_default();
    match line.char_indices().nth(SUMMARY) {
        Some((end, _)) => format!("{}…", &line[..end]),
        None => line.to_owned(),
    }
}

fn case(suite: &str, name: &str, seconds: f64, failure: Option<&str>) -> String {
    let head = format!(
        "  <testcase classname=\"{}\" name=\"{}\" time=\"{seconds:.3}\"",
        escape(suite),
        escape(&name.replace(['\n', '\r', '\t'], " "))
    );
    match failure {
        Some(why) => format!(
            "{head}>\n    <failure message=\"{}\">{}</failure>\n  </testcase>\n",
            escape(&summary(why)),
            escape(why)
        ),
        None => format!("{head}/>\n"),
    }
}

fn skipped_case(suite: &str, name: &str) -> String {
    let suite = escape(suite);
    let name = escape(name);
    format!(
        "  <testcase classname=\"{suite}\" name=\"{name}\" time=\"0.000\">\n    <skipped/>\n  </testcase>\n"
    )
}

/// Renders the JUnit document.
pub(super) fn document(rehearsal: &Rehearsal) -> String {
    let suite = format!("rsl upgrade {}", rehearsal.name);
    let mut cases = String::new();
    let mut failures = 0;
    let mut skipped = 0;
    for (number, step) in (1..).zip(&rehearsal.steps) {
        failures += usize::from(step.failed.is_some());
        let name = format!("{number}. {}", step.name);
        cases += &case(&suite, &name, (step.ended - step.began).as_secs_f64(), step.failed.as_deref());
    }
    for check in Check::ALL {
        let found: Vec<&str> = rehearsal.problems.of(check).collect();
        let failure = (!found.is_empty()).then(|| found.join("\n"));
        failures += usize::from(failure.is_some());
        cases += &case(&suite, check.text(), 0.0, failure.as_deref());
        for what in rehearsal.problems.omitted(check) {
            skipped += 1;
            cases += &skipped_case(&suite, what);
        }
    }
    let seconds = (rehearsal.ended - rehearsal.began).as_secs_f64();
    suite_of(&suite, rehearsal.steps.len() + Check::ALL.len() + skipped, failures, seconds, &cases)
}

/// Renders the document for a rehearsal that could not be run.
pub(super) fn not_played(name: &str, why: &str) -> String {
    let suite = format!("rsl upgrade {name}");
    suite_of(&suite, 1, 1, 0.0, &case(&suite, "the rehearsal is played", 0.0, Some(why)))
}

fn suite_of(suite: &str, tests: usize, failures: usize, seconds: f64, cases: &str) -> String {
    format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuite name=\"{}\" tests=\"{tests}\" failures=\"{failures}\" \
         time=\"{seconds:.3}\">\n{cases}</testsuite>\n",
        escape(suite)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_inside_its_case() {
        assert_eq!(
            case("s", "a<b", 1.5, None),
            "  <testcase classname=\"s\" name=\"a&lt;b\" time=\"1.500\"/>\n"
        );
        let failed = case("s", "x", 0.0, Some("\"no\"\n  \x1B[31mred\u{FFFF}\tü\x08"));
        let failure = "<failure message=\"&quot;no&quot;\">&quot;no&quot;\n  \u{FFFD}[31mred\u{FFFD}\tü\u{FFFD}</failure>";
        assert!(failed.contains(failure), "{failed}");
        assert_eq!(summary(&"ü".repeat(201)), "ü".repeat(200) + "…");
    }
}
