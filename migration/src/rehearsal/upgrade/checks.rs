//! The checks of a rehearsal, and their findings.

/// A condition that every rehearsal must satisfy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Check {
    Course,
    History,
    Requests,
    Acknowledged,
    Decided,
    Directories,
    Promises,
}

impl Check {
    pub(super) const ALL: [Check; 7] = [
        Check::Course,
        Check::History,
        Check::Requests,
        Check::Acknowledged,
        Check::Decided,
        Check::Directories,
        Check::Promises,
    ];

    /// The machine-readable name.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Check::Course => "course",
            Check::History => "one-history",
            Check::Requests => "from-requests",
            Check::Acknowledged => "exactly-once",
            Check::Decided => "decided-on-disk",
            Check::Directories => "directories",
            Check::Promises => "nothing-forgotten",
        }
    }

    /// A description of the condition.
    pub(super) const fn text(self) -> &'static str {
        match self {
            Check::Course => "every step was run",
            Check::History => {
                "state hash and count of every decree are equal on all replicas, before and after every swap"
            }
            Check::Requests => "every state hash follows from the requests that were submitted",
            Check::Acknowledged => "every acknowledged request was executed exactly once",
            Check::Decided => {
                "all logs hold the same value for each decided decree, before and after every swap"
            }
            Check::Directories => "every directory was intact, and the next host could start on it",
            Check::Promises => "no replica started with a lower decree or ballot than its directory held",
        }
    }

    /// The unit in which the checked items are counted.
    pub(super) const fn unit(self) -> &'static str {
        match self {
            Check::Course => "steps",
            Check::History | Check::Requests | Check::Acknowledged => "requests",
            Check::Decided => "decrees",
            Check::Directories => "looks",
            Check::Promises => "starts",
        }
    }
}

/// The maximum number of findings displayed per check. One divergence makes every later request a
/// finding.
const SHOWN: usize = 10;

/// The violations found so far, and what could not be checked.
#[derive(Clone, Debug, Default)]
pub(super) struct Findings {
    violations: Vec<(Check, String)>,
    omissions: Vec<(Check, String)>,
}

impl Findings {
    pub(super) fn add(&mut self, check: Check, found: impl IntoIterator<Item = String>) {
        self.violations.extend(found.into_iter().map(|text| (check, text)));
    }

    pub(super) fn append(&mut self, other: Findings) {
        self.violations.extend(other.violations);
        for (check, what) in other.omissions {
            self.omit(check, what);
        }
    }

    /// Notes that a part of a check could not be made. That is no violation.
    pub(super) fn omit(&mut self, check: Check, what: String) {
        if self.omitted(check).all(|known| known != what) {
            self.omissions.push((check, what));
        }
    }

    /// The parts of one check that could not be made.
    pub(super) fn omitted(&self, check: Check) -> impl Iterator<Item = &str> {
        self.omissions.iter().filter(move |(of, _)| *of == check).map(|(_, text)| text.as_str())
    }

    /// Whether there is no violation.
    pub(super) fn is_empty(&self) -> bool {
        self.violations.is_empty()
    }

    /// All findings, one line each.
    pub(super) fn lines(&self) -> impl Iterator<Item = &str> {
        self.violations.iter().map(|(_, text)| text.as_str())
    }

    /// What one check found.
    pub(super) fn of(&self, check: Check) -> impl Iterator<Item = &str> {
        self.violations.iter().filter(move |(of, _)| *of == check).map(|(_, text)| text.as_str())
    }

    /// The findings of one check for display: the first few, and a count of the rest.
    pub(super) fn shown(&self, check: Check) -> Vec<String> {
        let mut shown: Vec<String> = self.of(check).take(SHOWN).map(str::to_owned).collect();
        let more = self.of(check).count() - shown.len();
        if more > 0 {
            shown.push(format!("and {more} more, all in the JSON"));
        }
        shown
    }
}

/// The result of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Ok,
    /// Nothing was wrong, but a host does not report all that the check needs.
    Partial,
    Failed,
    /// There was nothing to check, for example because no process ever started.
    Nothing,
}

impl Verdict {
    /// Derives the verdict from the number of items checked and whether any was wrong.
    pub(super) const fn of(checked_count: u64, wrong: bool) -> Verdict {
        match (checked_count, wrong) {
            (_, true) => Verdict::Failed,
            (0, false) => Verdict::Nothing,
            (_, false) => Verdict::Ok,
        }
    }

    pub(super) const fn word(self) -> &'static str {
        match self {
            Verdict::Ok => "ok",
            Verdict::Partial => "partly checked",
            Verdict::Failed => "FAILED",
            Verdict::Nothing => "nothing to check",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn findings_belong_to_their_check_and_nothing_seen_is_no_success() {
        let mut findings = Findings::default();
        findings.add(Check::Decided, ["a".to_owned(), "b".to_owned()]);
        findings.add(Check::Course, Some("c".to_owned()));
        assert_eq!(findings.of(Check::Decided).collect::<Vec<_>>(), ["a", "b"]);
        assert_eq!(findings.lines().count(), 3);
        assert_eq!(findings.shown(Check::Decided), ["a", "b"]);
        findings.add(Check::Course, (0..20).map(|number| number.to_string()));
        let shown = findings.shown(Check::Course);
        assert_eq!(shown.len(), SHOWN + 1);
        assert_eq!(shown[SHOWN], "and 11 more, all in the JSON");
        assert_eq!(Verdict::of(0, false), Verdict::Nothing);
        assert_eq!(Verdict::of(0, true), Verdict::Failed);
        assert_eq!(Verdict::of(5, false), Verdict::Ok);
    }
}
