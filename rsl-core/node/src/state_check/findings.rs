//! Describes a difference between members (in their requests, answers or state) for the operator, and decides
//! whether this member must stop because of it.

use std::fmt;

use super::Verdict;
use crate::format::Subject;
use crate::service_data::Basis;
use crate::types::{CommandPosition, Decree, MemberId};

const CHOOSE_STATE: &str =
    "To give all members the state of the one that is right, run `rsl choose-state MEMBER ID` with its id";

/// A range of decrees, given by its first and its last decree.
pub(crate) type Decrees = (Decree, Decree);

/// A difference between members, and which side is wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Difference {
    /// The named member has diverged: a majority agrees with this replica.
    Theirs(MemberId, Decrees),
    /// The named member and this replica differ, and neither is known to have a majority on its side.
    Undecided(MemberId, Decrees),
    /// This replica has diverged: a majority agrees on a different value.
    Own(Decrees),
    /// This replica's state does not match a digest in the log. The alert tells the operator to use
    /// `next_version` as the service's version if the digest was changed on purpose. It is `None` if that
    /// advice would lose a saved value.
    Verdict { verdict: Verdict, next_version: Option<u32> },
}

/// A difference, as it is reported to the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Finding {
    pub(crate) subject: Subject,
    pub(crate) difference: Difference,
    /// The first command that was answered differently, if that is known.
    pub(crate) first: Option<CommandPosition>,
    /// Whether a member stops if it differs from a majority in this `Subject` (requests, answers or state).
    pub(crate) stops: bool,
    /// Whether the set has a voting witness, for which the runbook has another entry.
    pub(crate) has_witness: bool,
    /// The names of the values that this build has dropped from commands, if that can explain a verdict.
    pub(crate) dropped: Vec<String>,
}

impl Finding {
    pub(crate) const fn of(subject: Subject, difference: Difference) -> Finding {
        Finding { subject, difference, first: None, stops: true, has_witness: false, dropped: Vec::new() }
    }

    /// The text for the probes, which anybody may read. The name of a dropped value comes from a command.
    pub(crate) fn public_text(&self) -> String {
        let dropped = self.dropped.iter().take(1).map(|_| "(see the log)".to_owned()).collect();
        Finding { dropped, ..*self }.to_string()
    }

    /// Whether the applications differ, and no majority shows which one is right.
    pub(crate) fn is_tie(&self) -> bool {
        self.subject != Subject::Requests && matches!(self.difference, Difference::Undecided(..))
    }

    /// Whether this finding makes the replica not ready.
    pub(crate) const fn is_unready(&self) -> bool {
        self.stops && !matches!(self.difference, Difference::Theirs(..))
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (from, to) = match self.difference {
            Difference::Theirs(_, decrees) | Difference::Undecided(_, decrees) | Difference::Own(decrees) => {
                decrees
            }
            Difference::Verdict { verdict, next_version } => {
                return write_verdict(f, verdict, next_version, &self.dropped);
            }
        };
        let place = match self.first {
            Some(first) => format!("first at position {first}"),
            None if from == to => format!("in decree {from}"),
            None => format!("in the decrees {from} to {to}"),
        };
        let what = self.subject.difference();
        match self.difference {
            Difference::Theirs(member, _) => write!(f, "member {member} has {what} than a majority, {place}"),
            Difference::Undecided(member, _) => {
                write!(
                    f,
                    "member {member} has {what} than this replica, {place}, and no majority shows which are right"
                )
            }
            Difference::Own(_) if self.stops => write!(
                f,
                "this replica has {what} than a majority, {place}: it neither serves nor votes, and keeps its files"
            ),
            Difference::Own(_) | Difference::Verdict { .. } => {
                write!(f, "this replica has {what} than a majority, {place}")
            }
        }?;
        if self.subject == Subject::State && matches!(self.difference, Difference::Undecided(..)) {
            write!(
                f,
                ". Either the states differ, as after an `apply` that is not deterministic, or the digest depends on the \
                 process, as a seeded hash does. `rsl backup MEMBER FILE --on ID --unchecked` saves one member's state. \
                 {CHOOSE_STATE}"
            )?;
        }
        if self.has_witness && self.is_tie() {
            return write!(f, " (see docs/RECOVERY.md#the-full-members-differ)");
        }
        write!(f, " (see {})", self.subject.section())
    }
}

fn write_verdict(
    f: &mut fmt::Formatter<'_>,
    verdict: Verdict,
    next_version: Option<u32>,
    dropped: &[String],
) -> fmt::Result {
    let section = "see docs/RECOVERY.md#a-state-contradicts-the-log";
    write!(f, "this replica has another state after decree {} than ", verdict.record.decree)?;
    match verdict.record.basis {
        Basis::Majority | Basis::Tie => write!(f, "the members have agreed on"),
        Basis::Operator => write!(f, "the member that an operator has chosen"),
        Basis::OlderBuild(version) => {
            write!(
                f,
                "a member with version {version}, and the members have agreed on no digest that shows which is right"
            )
        }
    }?;
    let effect = if verdict.stops {
        "it neither serves nor leads"
    } else {
        "it serves, but the upgrade must not continue"
    };
    if !dropped.is_empty() {
        return write!(
            f,
            ": {effect}. Its build has no field for the value `{}` in commands of an earlier version, and has \
             dropped it. Start the earlier build, and give a renamed field its earlier name. If the value is \
             meant to go, list it as removed, in `json_codec!` or with `[RemovedFields]` ({section})",
            dropped.join("`, `")
        );
    }
    let Some(next_version) = next_version else {
        return write!(
            f,
            ": {effect}. Its build has no field for a saved value, which an earlier alert names. Start the \
             earlier build (see docs/RECOVERY.md#the-application-refuses-a-checkpoint)"
        );
    };
    write!(
        f,
        ": {effect}. If its build is new, start the earlier one. If the digest was meant to change, give the service version {next_version}, \
         and let the build declare that its digest has changed in that version (see docs/SERVICES.md#a-build-that-changes-the-digest). \
         {CHOOSE_STATE} ({section})"
    )
}

/// Sorts the findings, and returns the difference for which this replica must stop now. `stopped_for` is the
/// difference for which it has stopped already.
pub(crate) fn cause_to_stop(
    findings: &mut Vec<Finding>,
    stopped_for: Option<(Subject, Decrees)>,
) -> Option<(Subject, Decrees)> {
    findings.sort_by_key(|finding| finding.subject);
    let cause = |finding: &Finding| match finding.difference {
        Difference::Own(decrees) if finding.stops => Some((finding.subject, decrees)),
        _ => None,
    };
    let Some((subject, decrees)) = stopped_for else { return findings.iter().find_map(cause) };
    // If the replica has stopped because it diverged, keep only the differences in the answers to commands.
    // Those identify the first command whose result differs.
    findings.retain(|finding| {
        finding.subject == Subject::Answers && (!finding.stops || cause(finding).is_some())
    });
    if !findings.iter().any(|finding| finding.subject == subject) {
        findings.insert(0, Finding::of(subject, Difference::Own(decrees)));
    }
    None
}
