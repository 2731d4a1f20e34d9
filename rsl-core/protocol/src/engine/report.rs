//! What the engine reports to the operator.

use std::time::Duration;

use super::claims::Claim;
use crate::types::{Decree, MemberId};

/// A condition that the operator should know about.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Report {
    /// The primary steps down, because the vote for this decree timed out waiting for a majority [DEC-2].
    VoteOutstandingTooLong(Decree),
    /// The primary steps down, because it has not heard from a majority for this long.
    MajorityLost(Duration),
    /// The primary steps down, because it has waited this long for a write to its log to become durable.
    LogHangs(Duration),
    /// Votes have waited for this long and none was chosen, so the primary lets the others elect a successor.
    VotesStall(Duration),
    /// The primary has made no progress in applying log entries for this long, so it lets the other members
    /// elect a successor.
    ExecutionStalls(Duration),
    /// Like `ExecutionStalls`, but execution is blocked because the application is saving a checkpoint
    /// directly from its live state, rather than from a snapshot.
    SaveStalls(Duration),
    /// The primary throttles writes, because all secondaries are so far behind in applying the log that none
    /// could take over quickly.
    NoSuccessorNear,
    /// A vote with a wrong message checksum was dropped [HARD-303].
    BadVoteChecksum(MemberId),
    /// A peer has sent two different values under one decree and ballot [DEC-21].
    ConflictingVote(MemberId),
    /// A ballot far above every known one was refused [HARD-306].
    AbsurdBallot(MemberId),
    /// No higher ballot is left for a candidate to choose [HARD-306].
    BallotsExhausted,
    /// A message from the given member was dropped, because the answer would contain a member id that the
    /// current protocol version cannot encode [HARD-13].
    CannotEncode(MemberId),
    /// A ReconfigurationDecision names a vote that changes no configuration [HARD-310].
    BadDecision(MemberId),
    /// RelinquishPrimary was ignored: no other member can take over [HARD-564].
    NoSuccessor,
    /// The given member lags so far behind that it needs more of the log than this replica retains for it.
    CannotGain(MemberId),
    /// This replica copies a newer checkpoint, because the other members no longer serve the log that follows
    /// its current checkpoint.
    CopiesAgain,
    /// The votes of a majority contradict what this member reports [HARD-391].
    Contradicted {
        /// The member.
        member: MemberId,
        /// What the member reports.
        claim: Claim,
    },
    /// The engine has acted on this member's reports several times, and could not confirm them [HARD-391].
    Unproved {
        /// The member.
        member: MemberId,
        /// What the member reports.
        claim: Claim,
    },
}

impl Report {
    /// Returns a link to the section of `docs/RECOVERY.md` that says what to do, or `None` if the operator
    /// can do nothing.
    #[must_use]
    pub const fn entry(&self) -> Option<&'static str> {
        match self {
            Report::VoteOutstandingTooLong(_) | Report::MajorityLost(_) | Report::VotesStall(_) => {
                Some("docs/RECOVERY.md#no-primary")
            }
            Report::LogHangs(_) => Some("docs/RECOVERY.md#a-disk-hangs"),
            Report::ExecutionStalls(_) | Report::SaveStalls(_) | Report::NoSuccessorNear => {
                Some("docs/RECOVERY.md#the-application-is-slow-or-hangs")
            }
            Report::CannotGain(_) | Report::CopiesAgain => Some("docs/RECOVERY.md#a-member-falls-behind"),
            Report::AbsurdBallot(_) | Report::Contradicted { .. } | Report::Unproved { .. } => {
                Some("docs/RECOVERY.md#a-member-reports-wrong-values")
            }
            Report::BadVoteChecksum(_)
            | Report::ConflictingVote(_)
            | Report::BallotsExhausted
            | Report::CannotEncode(_)
            | Report::BadDecision(_)
            | Report::NoSuccessor => None,
        }
    }

    /// The text of this report for the operator, and the peer that caused the report.
    #[must_use]
    pub const fn text(&self) -> (&'static str, Option<MemberId>) {
        match self {
            Report::VoteOutstandingTooLong(_) => {
                ("no majority accepted a log entry in time: the primary steps down", None)
            }
            Report::MajorityLost(_) => ("no majority of the members answers: the primary steps down", None),
            Report::LogHangs(_) => ("the disk hangs: the primary steps down", None),
            Report::VotesStall(_) => (
                "no majority accepts the log entries of this primary: it lets the others elect a successor",
                None,
            ),
            Report::ExecutionStalls(_) => (
                "the application on this primary has stopped executing, and that of another member has not: it lets the others elect \
                 a successor",
                None,
            ),
            Report::SaveStalls(_) => (
                "this primary executes nothing while it saves a checkpoint: it lets the others elect a successor",
                None,
            ),
            Report::NoSuccessorNear => (
                "every secondary executes more slowly than this primary: it slows the writes, so that one of them can take over",
                None,
            ),
            Report::BadVoteChecksum(from) => ("a log entry with a wrong checksum was dropped", Some(*from)),
            Report::ConflictingVote(from) => (
                "a log entry was dropped: the accepted entry of this decree and ballot has another value",
                Some(*from),
            ),
            Report::AbsurdBallot(from) => (
                "a ballot far above all known ballots was refused; if this continues, stop this member and run `rsl \
             verify` on its directory",
                Some(*from),
            ),
            Report::BallotsExhausted => {
                ("the ballot numbers are exhausted: this replica cannot start an election", None)
            }
            Report::CannotEncode(from) => (
                "a message was dropped: the answer cannot be encoded in the version of the message",
                Some(*from),
            ),
            Report::BadDecision(from) => (
                "a ReconfigurationDecision was dropped: its log entry does not change the members",
                Some(*from),
            ),
            Report::Contradicted { member, .. } => (
                "the status that this member reports contradicts a majority and is ignored; stop the member and run `rsl \
             verify` on its directory",
                Some(*member),
            ),
            Report::Unproved { member, .. } => (
                "several transfers from this member did not deliver what its status promised, so this replica tries it \
             less often; check its learn port, and run `rsl verify` on its directory",
                Some(*member),
            ),
            Report::CannotGain(member) => (
                "this member does not catch up before the log that it needs is deleted, so it has to copy a checkpoint; if it \
                 runs, raise its checkpoint_rate, or max_logs and the free space here",
                Some(*member),
            ),
            Report::CopiesAgain => (
                "the others no longer serve the log after this replica's checkpoint, so it copies a newer one. Once is harmless; if \
                 it repeats, the replica falls further behind: raise max_logs at the others, and checkpoint_rate here if it is set",
                None,
            ),
            Report::NoSuccessor => ("relinquishing was ignored: no other member can take over", None),
        }
    }
}
