//! Why a call failed.

use std::io;

use super::Leader;
use crate::node::replicated::NoAnswer;

/// Why a write has no answer.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WriteError {
    /// This member does not lead the set. Nothing was executed. Write to the leader, or try again when there
    /// is one.
    #[error("not the leader{}", named(.0))]
    NotLeader(Option<Leader>),
    /// The command was not executed. No leader accepted it in time, or this member is still copying its
    /// state, or this member has clock readings from too few members.
    #[error("no leader has taken the command")]
    NotTaken,
    /// Too many requests are pending, or the set is so overloaded that the write would time out. This call
    /// was not executed, but an earlier one with the same key may have been.
    #[error("too many requests wait; try again")]
    Busy,
    /// The command is too large, cannot be encoded, or cannot be decoded from its own encoding. Nothing was
    /// executed.
    #[error("the command cannot be replicated: {0}")]
    Invalid(io::Error),
    /// The command needs a [version](super::Application::required_version) that the set lacks, because not
    /// all members have it yet, or the upgrade is not finished. Nothing was executed.
    #[error("the command needs version {needs} of the service, and the set has version {version}{}", held(*.held_at, *.is_pending))]
    #[non_exhaustive]
    TooEarly {
        /// The version that the command needs.
        needs: u32,
        /// The version of the set, as far as this member knows.
        version: u32,
        /// The lowest setting `max_set_version` of any member, if that is below `needs`.
        held_at: Option<u32>,
        /// This member has the version, and the set waits for
        /// [`finish_upgrade`](super::Replicated::finish_upgrade).
        is_pending: bool,
    },
    /// The replica has ended, or is being shut down. Nothing was executed.
    #[error("the replica has ended")]
    Stopped,
    /// The member lost the leadership during the call, or the call timed out. The command may have been
    /// executed, or may be executed later. A client that numbers its requests can safely repeat the request.
    #[error("the outcome is unknown{}", named(.0))]
    Unknown(Option<Leader>),
    /// A later request of the same client was executed. The set no longer has the answer to this request.
    #[error("a later request of this client was executed")]
    Outdated,
    /// The request was already executed, but its answer is no longer available. The answer was evicted by
    /// later answers, could not be encoded, or was encoded by another version. A request that an operator has
    /// skipped also gets this error.
    #[error("the request was executed before, and its answer cannot be repeated")]
    AnswerLost,
    /// The set no longer has a record of this client, so it cannot tell whether an earlier attempt was
    /// executed. A retry gets the same error.
    #[error(
        "the outcome is unknown: the set has forgotten which requests of this client up to number {up_to} it has executed"
    )]
    #[non_exhaustive]
    Forgotten {
        /// The client's next request needs a higher number than this.
        up_to: u64,
    },
    /// The request number or idempotency key was already used for a different request, for instance because
    /// the client's counter was reset. This call has executed nothing, but the first command stands.
    #[error(
        "the number or the key of the request was used for another command, and that first command stands"
    )]
    OtherCommand,
    /// The request number was already used, and the set cannot tell whether for this command or for another.
    /// The first command stands. Do not retry, but read the state.
    #[error(
        "the outcome is unknown: the number of the request was used before, and the set cannot tell whether for this command \
         or for another"
    )]
    MaybeOtherCommand,
    /// The set has no room for another idempotency key until earlier keys expire. Nothing was executed.
    #[error(
        "the table of idempotency keys is full: raise key_memory or the memory limit, or shorten the retention"
    )]
    KeysFull,
    /// The retention period of the idempotency key had ended before the request could be applied. An earlier
    /// attempt may have been executed. Do not retry, because the key now counts as new.
    #[error(
        "the outcome is unknown: the retention of the key was over before the request was applied, or the time of the set is ahead \
         (see docs/RECOVERY.md#a-wrong-clock)"
    )]
    KeyExpired,
    /// The checkpoint was taken, but could not be copied to the backup file.
    #[error("the backup cannot be written: {0}")]
    Backup(io::Error),
    /// There is no new checkpoint, because [`save`](super::Application::save) fails, or
    /// [`load`](super::Application::load) does not bring back the state that `save` has written.
    #[error("the application cannot take a checkpoint: {0} (see docs/RECOVERY.md#checkpoints-fail)")]
    Unproven(String),
}

/// The end of the message of [`WriteError::TooEarly`].
fn held(held_at: Option<u32>, is_pending: bool) -> String {
    let why = match held_at {
        Some(max) => format!("a member has the setting max_set_version = {max}"),
        None if is_pending => "the upgrade waits for `rsl finish-upgrade`".to_owned(),
        None => return String::new(),
    };
    format!(": {why} (see docs/SERVICES.md#upgrade-your-service)")
}

/// What a caller should do after a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Advice {
    /// Nothing was executed. A retry may succeed after a pause, or if it is sent to the leader. The matching
    /// HTTP status is 503.
    Retry,
    /// The command may have been executed, and a repeat can find that out. It is safe only with the same
    /// request number, or with the same idempotency key within its retention. The matching HTTP status is
    /// 504.
    RetryIfIdempotent,
    /// Nothing was executed, and a repeat at this member would fail in the same way.
    Refused,
    /// The command was executed or may have been, and no repeat can tell more. Do not repeat it, because it
    /// would be executed again once its key has expired. Read the state instead. The matching HTTP status is
    /// 409.
    ReadState,
}

impl WriteError {
    /// Whether repeating the write is harmless, and whether a repeat may succeed.
    #[must_use]
    pub const fn advice(&self) -> Advice {
        match self {
            WriteError::NotLeader(_)
            | WriteError::NotTaken
            | WriteError::Busy
            | WriteError::KeysFull
            | WriteError::TooEarly { .. } => Advice::Retry,
            WriteError::Unknown(_) => Advice::RetryIfIdempotent,
            WriteError::Invalid(_)
            | WriteError::Stopped
            | WriteError::OtherCommand
            | WriteError::Backup(_)
            | WriteError::Unproven(_) => Advice::Refused,
            WriteError::Outdated
            | WriteError::AnswerLost
            | WriteError::Forgotten { .. }
            | WriteError::MaybeOtherCommand
            | WriteError::KeyExpired => Advice::ReadState,
        }
    }

    pub(super) const fn unanswered(why: NoAnswer) -> WriteError {
        match why {
            NoAnswer::Outdated => WriteError::Outdated,
            NoAnswer::OtherCommand => WriteError::OtherCommand,
            NoAnswer::MaybeOtherCommand => WriteError::MaybeOtherCommand,
            NoAnswer::KeysFull => WriteError::KeysFull,
            NoAnswer::KeyExpired => WriteError::KeyExpired,
            NoAnswer::Lost => WriteError::AnswerLost,
            NoAnswer::Forgotten { up_to } => WriteError::Forgotten { up_to },
        }
    }

    /// Whether the command was certainly not executed, so that it can be written again without harm.
    #[must_use]
    pub const fn is_not_executed(&self) -> bool {
        matches!(self.advice(), Advice::Retry | Advice::Refused)
    }

    /// The member to write to, as far as this member knows.
    #[must_use]
    pub const fn leader(&self) -> Option<&Leader> {
        match self {
            WriteError::NotLeader(leader) | WriteError::Unknown(leader) => leader.as_ref(),
            _ => None,
        }
    }
}

fn named(leader: &Option<Leader>) -> String {
    leader.as_ref().map(|leader| format!("; member {} leads", leader.id)).unwrap_or_default()
}

/// Why a read has no result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// No majority has answered in time, or this member is too far behind.
    #[error("the state could not be brought up to date in time")]
    TimedOut,
    /// The replica has ended.
    #[error("the replica has ended")]
    Stopped,
    /// This member's state is missing, half applied or known to be wrong. For `read_recent`, it may also be
    /// older than the given maximum age.
    #[error("this member has no state of the set, or none that is known to be recent enough")]
    Stale,
}

/// Why a change of the members, or a checkpoint, failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ChangeError {
    /// The request failed with one of the errors that a write can have.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// The membership change failed. The member does not exist, already exists or does not answer, or the
    /// change would leave the set unable to make progress.
    #[error("{0}")]
    Member(String),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_repeat_is_advised_that_cannot_resolve_the_doubt() {
        use NoAnswer::{Forgotten, KeyExpired, Lost, MaybeOtherCommand, Outdated};
        for why in [Outdated, Lost, MaybeOtherCommand, KeyExpired, Forgotten { up_to: 1 }] {
            let error = WriteError::unanswered(why);
            assert_eq!((error.advice(), error.is_not_executed()), (Advice::ReadState, false), "{why:?}");
        }
        assert_eq!(WriteError::Unknown(None).advice(), Advice::RetryIfIdempotent);
    }
}
