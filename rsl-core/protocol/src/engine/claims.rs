//! Limits the engine's trust in a report that comes from only one member [HARD-391].
//!
//! A member may report something wrong: that the set has another configuration, that this replica is behind,
//! that it has a checkpoint. Only a majority's acceptance, or a log or checkpoint that can be fetched,
//! confirms a report. The engine acts on a member's first report. It then ignores that member's reports of
//! the same kind for a while, unless the first one proves right. This backoff doubles each time, up to an
//! election delay.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use super::acceptor::can_outbid;
use super::context::{Context, Role};
use super::emitter::Emitter;
use super::report::Report;
use crate::types::{Decree, Instant, MemberId, Position};

/// The lower bound of the initial backoff. During a backoff, a member's reports are ignored.
const MIN_BACKOFF: Duration = Duration::from_millis(100);
/// How long a wrong report is remembered, as a multiple of the initial backoff.
const REMEMBERED_BACKOFFS: u32 = 64;
/// The operator is informed once this many reports from one member have proved wrong.
const REPORT_AFTER: u32 = 4;
/// How long a primary or candidate waits for a majority to reply after a member has reported it as stale.
const OBJECTION_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum number of JoinRequests sent to a member that reports a later configuration. After that, the
/// member's reports are ignored for a while.
const MAX_JOIN_REQUESTS: u32 = 16;

/// What a member reports about itself or the set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Claim {
    /// The member is in the configuration with this number.
    Configuration(u32),
    /// The configuration with this number is defunct (retired).
    Defunct(u32),
    /// The member has accepted this vote or promised this ballot.
    Position(Position),
    /// The member has a checkpoint of this decree.
    Checkpoint(Decree),
}

impl fmt::Display for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Claim::Configuration(number) => write!(f, "configuration {number} as the current one"),
            Claim::Defunct(number) => write!(f, "configuration {number} as defunct"),
            Claim::Position(position) => {
                write!(f, "decree {} and ballot {}", position.decree, position.ballot)
            }
            Claim::Checkpoint(decree) => write!(f, "a checkpoint of decree {decree}"),
        }
    }
}

/// The topic of an unconfirmed report from another member. After a wrong report, the member is ignored for a
/// while on that topic only, because it may be right on the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    /// The member reports that the set has a later configuration.
    Configuration,
    /// The member reports a later configuration, but has left many `JoinRequest`s unanswered. This backoff is
    /// separate from that of `Configuration`, because the answers may arrive long after the requests.
    UnansweredJoin,
    /// The member reports that this replica's configuration is defunct (retired).
    Defunct,
    /// The member has accepted a vote that this replica does not have.
    Position,
    /// The member has a checkpoint.
    Checkpoint,
    /// The member refused a vote or a Prepare, and this replica gave up its leadership or candidacy as a
    /// result.
    Refusal,
}

#[derive(Clone, Copy, Debug)]
struct Backoff {
    /// The number of consecutive backoffs.
    count: u32,
    /// The duration of the latest backoff.
    duration: Duration,
    /// The member's reports are ignored until this time.
    until: Instant,
}

/// A member's first report that this primary or candidate is stale.
#[derive(Clone, Copy, Debug)]
struct Objection {
    received_at: Instant,
    claim: Claim,
}

/// Members' reports that turned out to be wrong, and reports that are not confirmed yet.
#[derive(Debug, Default)]
pub(super) struct Claims {
    /// The backoff for each member and topic. The member's reports on that topic are ignored until the
    /// backoff ends.
    backoffs: BTreeMap<(MemberId, Subject), Backoff>,
    /// The members that have reported this primary or candidate as stale.
    objections: BTreeMap<MemberId, Objection>,
    /// The number of JoinRequests sent to each member in this configuration.
    join_requests: BTreeMap<MemberId, u32>,
}

impl Claims {
    /// Forgets reports about the previous configuration.
    pub(super) fn configuration_changed(&mut self) {
        self.backoffs.retain(|(_, subject), _| {
            !matches!(subject, Subject::Configuration | Subject::UnansweredJoin | Subject::Defunct)
        });
        self.join_requests.clear();
        self.objections.clear();
    }

    /// Forgets which members have reported this replica as out of date. Those reports applied only to its
    /// previous role.
    pub(super) fn role_changed(&mut self) {
        self.objections.clear();
    }

    /// Whether the engine may act on a report of this member.
    pub(super) fn may_act_on(&self, cx: &Context, member: MemberId, subject: Subject) -> bool {
        self.backoffs.get(&(member, subject)).is_none_or(|backoff| cx.now >= backoff.until)
    }

    /// Returns true if the engine recently acted on a report from `member` about `subject`, and that report
    /// proved wrong.
    pub(super) fn claimed_wrongly(&self, cx: &Context, member: MemberId, subject: Subject) -> bool {
        self.remembered_backoff(cx, member, subject).is_some()
    }

    /// The latest backoff for `member` and `subject`, unless it ended so long ago that it is forgotten.
    fn remembered_backoff(&self, cx: &Context, member: MemberId, subject: Subject) -> Option<Backoff> {
        let backoff = *self.backoffs.get(&(member, subject))?;
        let memory = initial_backoff(cx) * REMEMBERED_BACKOFFS;
        if cx.now.since(backoff.until) < memory { Some(backoff) } else { None }
    }

    /// Starts an exponential backoff, during which reports from `member` about `subject` are ignored. Called
    /// when the engine acts on a report, and when a report proves wrong.
    pub(super) fn back_off(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        member: MemberId,
        subject: Subject,
        claim: Claim,
    ) {
        let (count, duration) = match self.remembered_backoff(cx, member, subject) {
            Some(previous) => (previous.count.saturating_add(1), previous.duration * 2),
            None => (1, initial_backoff(cx)),
        };
        // Cap the backoff, so that the set recovers quickly if the report was correct and only a connection
        // failed.
        let duration = duration.min(cx.election_delay);

        self.insert(cx, (member, subject), Backoff { count, duration, until: cx.now + duration });
        // Do not alert the operator to refused votes or Prepares. They are normal while several candidates
        // compete.
        if count >= REPORT_AFTER && subject != Subject::Refusal {
            out.report(Report::Unproved { member, claim });
        }
    }

    /// Ignores the reports of `member` about `subject` for an election delay, because this replica has failed
    /// to act on one. That does not count against the member.
    pub(super) fn pause(&mut self, cx: &Context, member: MemberId, subject: Subject) {
        let backoff = Backoff { count: 0, duration: initial_backoff(cx), until: cx.now + cx.election_delay };
        self.insert(cx, (member, subject), backoff);
    }

    /// Whether the reports of `member` about `subject` were last ignored because of a [`pause`](Self::pause).
    pub(super) fn is_paused(&self, cx: &Context, member: MemberId, subject: Subject) -> bool {
        self.remembered_backoff(cx, member, subject).is_some_and(|backoff| backoff.count == 0)
    }

    fn insert(&mut self, cx: &Context, key: (MemberId, Subject), backoff: Backoff) {
        let is_member = |(other, _)| cx.peers.contains_key(&other);
        cx.settings.limits.make_room(&mut self.backoffs, key, is_member, |backoff| backoff.until);
        self.backoffs.insert(key, backoff);
    }

    /// Stops ignoring the reports of `member` about `subject`, because one has proved correct.
    pub(super) fn end_back_off(&mut self, member: MemberId, subject: Subject) {
        self.backoffs.remove(&(member, subject));
    }

    /// Returns true if this replica may send a JoinRequest to `member`, which reports a later configuration.
    /// The number of unanswered JoinRequests is limited.
    pub(super) fn may_request_join(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        member: MemberId,
        configuration: u32,
    ) -> bool {
        // A replica without a configuration has no other way into a running set, so it has no limit.
        if cx.configuration.number == 0 {
            return true;
        }
        let is_trusted = self.may_act_on(cx, member, Subject::Configuration)
            && self.may_act_on(cx, member, Subject::UnansweredJoin);
        if !is_trusted {
            return false;
        }

        let is_member = |other| cx.peers.contains_key(&other);
        cx.settings.limits.make_room(&mut self.join_requests, member, is_member, |requests| *requests);
        let requests = self.join_requests.entry(member).or_insert(0);
        *requests += 1;
        if *requests > MAX_JOIN_REQUESTS {
            *requests = 0;
            self.back_off(cx, out, member, Subject::UnansweredJoin, Claim::Configuration(configuration));
        }
        true
    }

    /// Records that `member` considers this primary or candidate stale. Returns true if the members that have
    /// not objected no longer form a majority.
    pub(super) fn note_objection(&mut self, cx: &Context, member: MemberId, claim: Claim) -> bool {
        debug_assert!(
            matches!(cx.role, Role::Primary | Role::Preparing),
            "only a primary or candidate can be out of date"
        );
        let is_member = |other| cx.peers.contains_key(&other);
        // If the table is full, evict the newest report. The oldest report must stay, because its time
        // determines how long a candidate waits.
        let worth = |objection: &Objection| Reverse(objection.received_at);
        cx.settings.limits.make_room(&mut self.objections, member, is_member, worth);
        self.objections.entry(member).or_insert(Objection { received_at: cx.now, claim });

        let objecting = cx.voters().filter(|peer| self.objections.contains_key(peer)).count();
        cx.voting_peers - objecting < cx.others_needed()
    }

    /// Returns true if a member has reported this primary or candidate as stale, and the wait for a majority
    /// has timed out. `proposed_at` is when the primary proposed its oldest vote in flight.
    pub(super) fn objections_are_confirmed(&self, cx: &Context, proposed_at: Option<Instant>) -> bool {
        let Some(first_objection_at) = self.objections.values().map(|objection| objection.received_at).min()
        else {
            return false;
        };
        let awaits_majority_since = match cx.role {
            Role::Primary => proposed_at,
            Role::Preparing => Some(first_objection_at),
            Role::Inactive | Role::Secondary | Role::Initializing => None,
        };
        let timeout = if cx.settings.fast_failover {
            cx.election_delay.min(OBJECTION_TIMEOUT)
        } else {
            OBJECTION_TIMEOUT
        };
        awaits_majority_since.is_some_and(|since| cx.now.since(since) >= timeout)
    }

    /// Discards the objections that were received up to `proposed_at`. A majority has disproved them by
    /// accepting a vote proposed at that time.
    pub(super) fn refute_objections(&mut self, cx: &Context, out: &mut Emitter, proposed_at: Instant) {
        if self.objections.is_empty() {
            return;
        }
        let refuted: Vec<(MemberId, Objection)> =
            self.objections.extract_if(.., |_, objection| objection.received_at <= proposed_at).collect();
        for (member, Objection { claim, .. }) in refuted {
            match claim {
                // Do not penalize the member. It may really have promised a higher ballot, which would
                // justify its refusal.
                Claim::Position(position) if can_outbid(cx, position) => continue,
                Claim::Position(_) => {}
                Claim::Configuration(_) | Claim::Defunct(_) | Claim::Checkpoint(_) => {
                    out.report(Report::Contradicted { member, claim })
                }
            }
            self.back_off(cx, out, member, Subject::Refusal, claim);
        }
    }
}

fn initial_backoff(cx: &Context) -> Duration {
    cx.settings.initialize_retry_interval.max(MIN_BACKOFF)
}
