//! Logs the engine's reports for the operator. A peer can cause the same report with every message, so each
//! report is logged at most once a minute per peer [HARD-101].
//!
//! A report that concerns no peer is limited under `MemberId::EMPTY`. The field `left_out` of a logged line
//! counts the repeats that the limit has suppressed.

use std::time::Duration;

use super::readiness::AbsenceReport;
use crate::engine::Report;
use crate::format::Subject;
use crate::state_check::{Difference, Finding};
use crate::types::{Instant, LogLimit, MemberId, TopicLimits};
use crate::wire::{Obstacle, Refusal, Release};

/// Logs reports of the engine.
#[derive(Debug, Default)]
pub(super) struct Reports {
    /// Rate-limits the diagnostic messages, separately for each message text and peer.
    rate_limits: TopicLimits<&'static str, MemberId>,
    /// Rate-limits the alerts about divergence, separately for each peer. The topic is (subject, kind,
    /// whether the position is known).
    differences: TopicLimits<(Subject, &'static str, bool), MemberId>,
    /// Rate-limits the messages that say what a repair waits for. The limit is per text, so that the operator
    /// sees each new reason.
    repairs: LogLimit<String>,
    /// The time since which a legacy member has been connected, although it cannot read the set's log
    /// entries.
    excluded_since: Option<Instant>,
    /// The last refusal of this replica by another member.
    refusal: Option<(Instant, MemberId, Refusal)>,
}

/// The delay before the alert about a legacy member. A member that runs this library looks like a legacy
/// member until it identifies itself, which it does within this time.
const LEGACY_ALERT_DELAY: Duration = Duration::from_secs(10);
/// After a member refuses this replica, the refusal is shown to the operator for this long. If the cause
/// persists, a retry renews the refusal before it expires.
const REFUSAL_MEMORY: Duration = Duration::from_secs(15);

impl Reports {
    /// Logs an error if a legacy member is connected but cannot participate, because the set uses pipelining.
    pub(super) fn check_legacy_members(&mut self, now: Instant, is_excluded: bool) {
        if !is_excluded {
            self.excluded_since = None;
            return;
        }
        let since = *self.excluded_since.get_or_insert(now);
        if now.since(since) >= LEGACY_ALERT_DELAY
            && self.rate_limits.allows(now, ("legacy member", MemberId::EMPTY)).is_some()
        {
            tracing::error!(
                see = "docs/RECOVERY.md#a-legacy-member-cannot-follow",
                "a legacy member is connected, but cannot participate: the set has several log entries in flight; start this member \
                 with this release"
            );
        }
    }

    pub(super) fn tell_stranded(
        &mut self,
        now: Instant,
        member: MemberId,
        release: Release,
        obstacles: &str,
    ) {
        let library = if release == Release::Legacy { "the legacy library" } else { "an earlier release" };
        if self.rate_limits.allows(now, ("stranded", member)).is_some() {
            tracing::error!(
                alert = true,
                see = "docs/RECOVERY.md#a-legacy-member-cannot-follow",
                "member {member} runs {library}: it {obstacles}. Start it with this release"
            );
        }
    }

    pub(super) fn tell_resting_setting(&mut self, now: Instant, member: MemberId, name: &'static str) {
        if self.rate_limits.allows(now, (name, member)).is_some() {
            tracing::warn!(
                "the setting {name} has no effect until member {member} runs release 3.0.0 or later, because its \
                 library does not know that setting"
            );
        }
    }

    pub(super) fn tell_tie(&mut self, now: Instant) {
        if self.rate_limits.allows(now, ("tie", MemberId::EMPTY)).is_some() {
            tracing::error!(
                alert = true,
                see = "docs/RECOVERY.md#the-full-members-differ",
                "the members that run the service have had different states, and a witness cannot tell which is \
                 right. No checkpoint is published and no log is deleted until they agree, or until you run \
                 `rsl choose-state`"
            );
        }
    }

    pub(super) fn tell_unopposed(&mut self, now: Instant) {
        if self.rate_limits.allows(now, ("unopposed", MemberId::EMPTY)).is_some() {
            tracing::warn!(
                alert = true,
                see = "docs/RECOVERY.md#a-full-member-is-alone",
                "too few members that run the service answer, and a witness cannot check a state. The set serves \
                 and saves, but no majority checks its checkpoints until the others are back"
            );
        }
    }

    pub(super) fn tell_too_old(&mut self, now: Instant, member: MemberId) {
        if self.rate_limits.allows(now, ("too old", member)).is_some() {
            tracing::error!(
                alert = true,
                see = "docs/RECOVERY.md#a-member-is-too-old",
                "member {member} runs a release that is too old for this set. Start it with this release"
            );
        }
    }

    pub(super) fn tell_unfinished_change(&mut self, now: Instant, obstacle: &Obstacle) {
        if self.rate_limits.allows(now, ("unfinished change", MemberId::EMPTY)).is_some() {
            tracing::error!(
                alert = true,
                see = "docs/RECOVERY.md#a-change-of-the-members-does-not-end",
                "a change of the members is unfinished, and waits: {obstacle}"
            );
        }
    }

    pub(super) fn tell_silent_connection(&mut self, now: Instant, member: MemberId) {
        if let Some(left_out) = self.rate_limits.allows(now, ("silent connection", member)) {
            tracing::warn!(%member, left_out, "the connection to this member is open, but nothing is answered on it: it is replaced");
        }
    }

    pub(super) fn tell_other_limit(&mut self, now: Instant, member: MemberId, limit: u64, own: u64) {
        if self.rate_limits.allows(now, ("other limit", member)).is_some() {
            let its_mib = limit >> 20;
            let own_mib = own >> 20;
            tracing::warn!(%member, its_mib, own_mib, "this member has another max_message_size: the smallest one counts for all");
        }
    }

    pub(super) fn tell_outdated(&mut self, now: Instant, member: MemberId) {
        if self.rate_limits.allows(now, ("outdated", MemberId::EMPTY)).is_some() {
            tracing::error!(
                alert = true,
                "this directory is an old one: member {member} knows that this member has voted from another directory, or that its \
                 log was once longer. Check which volume is mounted. The replica catches up with the others before it votes \
                 (see docs/RECOVERY.md#an-old-directory)"
            );
        }
    }

    pub(super) fn tell_outdated_list(&mut self, now: Instant) {
        if self.rate_limits.allows(now, ("outdated list", MemberId::EMPTY)).is_some() {
            tracing::warn!(
                "the list of members in this replica's settings is outdated: after the loss of its disk, it could \
                 found a second, empty set. Before its next start, give it the present members' list and \
                 wait_for_all_founders (see docs/RECOVERY.md#a-lost-disk)"
            );
        }
    }

    pub(super) fn tell_refusal(
        &mut self,
        now: Instant,
        member: MemberId,
        refusal: Refusal,
        configuration: u32,
    ) {
        self.refusal = Some((now, member, refusal));
        if self.rate_limits.allows(now, ("refusal", member)).is_some() {
            tracing::warn!(
                "member {member}, which is in configuration {configuration}, does not count this replica: {refusal}"
            );
        }
    }

    /// Returns a message for the operator if one of `members` has recently refused this replica.
    pub(super) fn refusal_by(&self, now: Instant, members: &[MemberId]) -> Option<String> {
        let (at, member, refusal) = self.refusal?;
        (now.since(at) < REFUSAL_MEMORY && members.contains(&member))
            .then(|| format!("member {member} does not count this replica: {refusal}"))
    }

    pub(super) fn tell_no_summaries(&mut self, now: Instant, member: MemberId) {
        if self.rate_limits.allows(now, ("no summaries", member)).is_some() {
            tracing::warn!(
                %member,
                see = "docs/RECOVERY.md#a-member-is-down",
                "this member is connected, but does not say how far its log reaches: an old directory of it could go unnoticed"
            );
        }
    }

    pub(super) fn tell_difference(&mut self, now: Instant, finding: &Finding) {
        // The kinds are never printed. They only give each kind of alert a rate limit of its own.
        let (kind, member) = match finding.difference {
            Difference::Theirs(member, _) => ("it differs", member),
            Difference::Undecided(member, _) => ("both differ", member),
            Difference::Verdict { verdict, .. } if !verdict.stops => ("waits", MemberId::EMPTY),
            Difference::Own(_) | Difference::Verdict { .. } => ("differs", MemberId::EMPTY),
        };
        let knows_position = finding.first.is_some();
        let topic = (finding.subject, kind, knows_position);
        if self.differences.allows(now, (topic, member)).is_some() {
            tracing::error!(alert = true, "{finding}");
        }
    }

    pub(super) fn tell_wrong_clock(&mut self, now: Instant, seconds_ahead: f64) {
        if self.rate_limits.allows(now, ("wrong clock", MemberId::EMPTY)).is_some() {
            tracing::error!(
                alert = true,
                seconds_ahead,
                "the clock of this machine differs from those of a majority, whose time is used in its place (see \
                 docs/RECOVERY.md#a-wrong-clock)"
            );
        }
    }

    pub(super) fn tell_time_ahead(&mut self, now: Instant, ahead: Duration) {
        if self.rate_limits.allows(now, ("time ahead", MemberId::EMPTY)).is_some() {
            tracing::error!(
                alert = true,
                seconds = ahead.as_secs(),
                "the time of the set is ahead of a majority of the clocks, and stands still until they reach it (see \
                 docs/RECOVERY.md#a-wrong-clock)"
            );
        }
    }

    pub(super) fn tell_repair(&mut self, now: Instant, waits_for: &str) {
        if self.repairs.allows(now, waits_for.to_owned()).is_some() {
            tracing::warn!("this replica is under repair: {waits_for}");
        }
    }

    pub(super) fn tell_moved(&mut self, now: Instant, path: &dyn std::fmt::Display) {
        if self.rate_limits.allows(now, ("moved", MemberId::EMPTY)).is_some() {
            tracing::error!(
                alert = true,
                %path,
                see = "docs/RECOVERY.md#deleted-files-or-a-replaced-volume",
                "the member directory was renamed or unmounted: the replica keeps using it, and its next start needs the new path"
            );
        }
    }

    pub(super) fn tell_lost_files(&mut self, now: Instant, problem: &str) {
        if self.rate_limits.allows(now, ("lost files", MemberId::EMPTY)).is_some() {
            tracing::error!(alert = true, "this replica has lost files: {problem}");
        }
    }

    pub(super) fn tell_unwritten_identity(&mut self, now: Instant, error: &std::io::Error) {
        if self.rate_limits.allows(now, ("identity file", MemberId::EMPTY)).is_some() {
            tracing::error!(%error, "the identity file cannot be written");
        }
    }

    pub(super) fn tell_absence(own: MemberId, report: &AbsenceReport) {
        match report {
            AbsenceReport::Absent { member, seconds, why } if *member == own => {
                tracing::warn!(seconds, "the set cannot count on this replica: {why}");
            }
            AbsenceReport::Absent { member, seconds, why } => {
                tracing::warn!(%member, seconds, "the set cannot count on this member: {why}")
            }
            AbsenceReport::Returned(member) => {
                tracing::info!(%member, "the set can count on this member again")
            }
        }
    }

    pub(super) fn tell(&mut self, now: Instant, report: &Report) {
        let (text, from) = report.text();
        let Some(left_out) = self.rate_limits.allows(now, (text, from.unwrap_or(MemberId::EMPTY))) else {
            return;
        };
        let from = from.map(|from| from.to_string());
        let see = report.entry();
        match report {
            Report::NoSuccessor | Report::NoSuccessorNear => tracing::warn!(see, "{text}"),
            Report::VotesStall(time) | Report::SaveStalls(time) => {
                tracing::warn!(seconds = time.as_secs(), left_out, see, "{text}")
            }
            Report::CannotGain(_) | Report::CopiesAgain => {
                tracing::warn!(member = from, left_out, see, "{text}")
            }
            Report::Contradicted { claim, .. } | Report::Unproved { claim, .. } => {
                tracing::warn!(from, %claim, left_out, see, "{text}");
            }
            Report::VoteOutstandingTooLong(decree) => {
                tracing::error!(decree = decree.0, left_out, see, "{text}")
            }
            Report::MajorityLost(time) | Report::LogHangs(time) | Report::ExecutionStalls(time) => {
                tracing::error!(alert = true, seconds = time.as_secs(), left_out, see, "{text}");
            }
            _ => tracing::error!(from, left_out, see, "{text}"),
        }
    }
}
