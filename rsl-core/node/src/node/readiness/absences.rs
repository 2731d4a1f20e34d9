//! Warns about members that the set cannot count on. After a few election delays, both the member and the
//! primary log the cause.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::engine::{Parameters, Role, Status};
use crate::types::{Ballot, Instant, MemberId};
use crate::wire::Message;

/// The interval between checks, and the interval between repeated warnings about the same member.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);
/// The operator is first warned when a member has been absent for this many election delays.
const DELAYS_BEFORE_WARNING: u32 = 3;

/// A period in which the set cannot count on a member.
#[derive(Clone, Copy, Debug)]
struct Absence {
    since: Instant,
    warned_at: Option<Instant>,
}

/// The last reply that a peer has sent instead of an acknowledgement.
#[derive(Clone, Copy, Debug)]
struct NonAck {
    at: Instant,
    promised: Ballot,
    /// The peer is a secondary, or has answered `NotAccepted`.
    follows: bool,
}

/// A diagnostic message for the operator about an absent member.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum AbsenceReport {
    Absent { member: MemberId, seconds: u64, why: String },
    Returned(MemberId),
}

#[derive(Debug)]
pub(crate) struct Absences {
    own: MemberId,
    /// How long an absence lasts before the first warning.
    warning_delay: Duration,
    /// A member counts as absent once its last acknowledgement is this old.
    ack_timeout: Duration,
    check_at: Instant,
    absent: BTreeMap<MemberId, Absence>,
    last_non_acks: BTreeMap<MemberId, NonAck>,
}

impl Absences {
    pub(crate) fn new(settings: &Parameters) -> Absences {
        Absences {
            own: settings.member,
            warning_delay: settings.election_delay.max(CHECK_INTERVAL) * DELAYS_BEFORE_WARNING,
            ack_timeout: settings.election_delay.max(2 * settings.heartbeat_interval),
            check_at: Instant(0),
            absent: BTreeMap::new(),
            last_non_acks: BTreeMap::new(),
        }
    }

    pub(crate) const fn ack_timeout(&self) -> Duration {
        self.ack_timeout
    }

    pub(crate) const fn check_at(&self) -> Instant {
        self.check_at
    }

    /// Records an absent member's reply, if it is not an acknowledgement, so that the warning can explain the
    /// absence.
    pub(crate) fn hear(&mut self, now: Instant, message: &Message) {
        let (promised, follows) = match message {
            Message::NotAccepted(header) => (header.ballot, true),
            Message::StatusResponse(status) => (status.max_ballot, status.state == Role::Secondary as u32),
            _ => return,
        };
        if self.absent.contains_key(&message.header().member) {
            self.last_non_acks.insert(message.header().member, NonAck { at: now, promised, follows });
        }
    }

    /// Checks this replica and, at the primary, the other members. `unready` is the reason why this replica
    /// is not ready, if any.
    pub(crate) fn check(
        &mut self,
        now: Instant,
        unready: Option<String>,
        status: &Status,
    ) -> Vec<AbsenceReport> {
        self.check_at = now + CHECK_INTERVAL;
        // The cause of each member's absence, or `None` if the member is present.
        let mut causes: BTreeMap<MemberId, Option<String>> = [(self.own, unready)].into();
        if status.role == Role::Primary {
            let members = status.state_members.nodes.iter().map(|node| node.id);
            for peer in members.filter(|member| *member != self.own) {
                let has_recent_ack = status
                    .votes
                    .iter()
                    .any(|(voter, vote)| *voter == peer && now.since(vote.at) < self.ack_timeout);
                let cause = if has_recent_ack { None } else { Some(self.cause(now, peer, status.promised)) };
                causes.insert(peer, cause.map(str::to_owned));
            }
        }

        // Forget the members that this replica does not check any more.
        self.absent.retain(|member, _| causes.contains_key(member));
        self.last_non_acks.retain(|member, _| self.absent.contains_key(member));

        let mut reports = Vec::new();
        for (member, why) in causes {
            reports.extend(self.note(now, member, why));
        }
        reports
    }

    fn cause(&self, now: Instant, member: MemberId, ballot: Ballot) -> &'static str {
        match self.last_non_acks.get(&member).filter(|reply| now.since(reply.at) < self.warning_delay) {
            None => {
                "it does not answer: it is down, is frozen, or cannot be reached (see docs/RECOVERY.md#a-member-is-down)"
            }
            Some(reply) if reply.promised > ballot => {
                "it has promised a higher ballot to another candidate (see docs/RECOVERY.md#a-member-is-not-ready)"
            }
            Some(NonAck { follows: false, .. }) => {
                "it catches up, or waits for the right to vote; its own messages say which (see docs/RECOVERY.md#a-member-is-not-ready)"
            }
            Some(_) => {
                "it answers, but acknowledges no log entry: its disk hangs, or its application declines the entries \
                 (see docs/RECOVERY.md#a-member-is-not-ready)"
            }
        }
    }

    /// Records why a member is absent, or with `None` that it is not. Returns the message that is due, if
    /// any.
    fn note(&mut self, now: Instant, member: MemberId, why: Option<String>) -> Option<AbsenceReport> {
        let Some(why) = why else {
            // The end of an absence is reported only if the operator was warned of it.
            let was_warned = self.absent.remove(&member)?.warned_at.is_some();
            return was_warned.then_some(AbsenceReport::Returned(member));
        };
        let absence = self.absent.entry(member).or_insert(Absence { since: now, warned_at: None });
        let warn_at = absence.warned_at.map_or(absence.since + self.warning_delay, |at| at + REPEAT_INTERVAL);
        if now < warn_at {
            return None;
        }
        absence.warned_at = Some(now);
        Some(AbsenceReport::Absent { member, seconds: now.since(absence.since).as_secs(), why })
    }

    pub(crate) fn check_invariants(&self, now: Instant) {
        assert!(now < self.check_at, "a turn does the periodic work that is due");
        assert!(self.check_at <= now + CHECK_INTERVAL, "the periodic work is due within a second");
        for Absence { since, warned_at } in self.absent.values() {
            let is_early = warned_at.is_some_and(|at| at < *since + self.warning_delay);
            assert!(!is_early, "a short absence causes no warning");
        }
    }
}

#[cfg(all(test, not(rsl_loom)))]
mod tests;
