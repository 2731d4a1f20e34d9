// The exceptions that say why a call has failed.

namespace Rsl;

/// <summary>Why a call has failed.</summary>
public enum Failure
{
    // The numbers from 1 to 17 are the RSL_OUTCOME codes of the C ABI.

    /// <summary>This member does not lead. The exception names the leader, if one is known.</summary>
    NotLeader = 1,

    /// <summary>No leader has taken the command in time, or this member has no state yet.</summary>
    NotTaken = 2,

    /// <summary>Too many requests wait.</summary>
    Busy = 3,

    /// <summary>The command is too large or does not come back the same from its codec, its key is invalid, or an operator has had it skipped.</summary>
    Invalid = 4,

    /// <summary>
    /// The command needs a version that the set lacks, because not all members have it yet, or the upgrade is
    /// not finished.
    /// </summary>
    TooEarly = 5,

    /// <summary>The member does not run, or is being stopped.</summary>
    Stopped = 6,

    /// <summary>The command may have been applied, or may still be. A write with a <see cref="RequestId"/> can be repeated.</summary>
    Unknown = 7,

    /// <summary>A later request of the same client was applied, and the answer to this one is forgotten.</summary>
    Outdated = 8,

    /// <summary>The command was applied, but its answer is forgotten, or does not come back the same from its codec.</summary>
    AnswerLost = 9,

    /// <summary>The set has forgotten the client. See <see cref="ReplicatedException.ForgottenUpTo"/>.</summary>
    Forgotten = 10,

    /// <summary>The state could not be brought up to date in time.</summary>
    TimedOut = 11,

    /// <summary>The member has the commands of a stream only from <see cref="ReplicatedException.Oldest"/> on.</summary>
    FellBehind = 12,

    /// <summary>Any other failure. The message gives the reason.</summary>
    Failed = 13,

    /// <summary>The number or the key was used for another request, whose command remains in effect.</summary>
    OtherCommand = 14,

    /// <summary>The set has no room for another idempotency key until earlier ones end. See the setting KeyMemory.</summary>
    KeysFull = 15,

    /// <summary>The number was used before, and the set cannot tell whether for this command or for another. Do not retry, but read the state.</summary>
    MaybeOtherCommand = 16,

    /// <summary>
    /// The retention of the key was over before the request could be applied. An earlier attempt may have
    /// been applied.
    /// </summary>
    KeyExpired = 17,

    /// <summary>A setting is missing or wrong. The message has its name as it was written.</summary>
    WrongSetting = 100,

    /// <summary>This member has no state of the set, or for ReadRecent none that is recent enough.</summary>
    Stale = 101,
}

/// <summary>What a caller should do after a failure.</summary>
public enum Advice
{
    /// <summary>Nothing was executed, and a repeat may succeed: after a pause, or at the leader.</summary>
    Retry,

    /// <summary>
    /// The command may have been executed, so repeat it only with its <see cref="RequestId"/>, or with its
    /// key within the retention.
    /// </summary>
    RetryIfIdempotent,

    /// <summary>Nothing was executed, and a repeat at this member would fail in the same way.</summary>
    Refused,

    /// <summary>
    /// The command was executed or may have been, and no repeat can tell more. Do not repeat it, but read the
    /// state.
    /// </summary>
    ReadState,
}

/// <summary>A call has failed.</summary>
public sealed class ReplicatedException : Exception
{
    /// <summary>Makes a failure, as a test double needs to.</summary>
    public ReplicatedException(Failure failure, bool isNotExecuted, string message, Exception? cause = null)
        : base(message, cause) => (Failure, IsNotExecuted) = (failure, isNotExecuted);

    /// <summary>Why it has failed.</summary>
    public Failure Failure { get; }

    /// <summary>Whether the call has certainly had no effect, so that a repeat is harmless.</summary>
    public bool IsNotExecuted { get; }

    /// <summary>Whether a repeat is harmless, and whether it is worth it.</summary>
    public Advice Advice => (IsNotExecuted, Failure) switch
    {
        (true, Failure.NotLeader or Failure.NotTaken or Failure.Busy or Failure.TooEarly or Failure.TimedOut or Failure.KeysFull or Failure.Stale) => Advice.Retry,
        (true, _) => Advice.Refused,
        (false, Failure.Outdated or Failure.AnswerLost or Failure.Forgotten or Failure.MaybeOtherCommand or Failure.KeyExpired) => Advice.ReadState,
        (false, _) => Advice.RetryIfIdempotent,
    };

    /// <summary>After a failed write, this is the id of the member that leads, if one is known.</summary>
    public string? Leader { get; init; }

    /// <summary>Where clients reach that member, if it has the setting ClientAddress.</summary>
    public string? LeaderAddress { get; init; }

    /// <summary>With <see cref="Failure.Forgotten"/>, the next request of the client needs a higher number than this.</summary>
    public ulong ForgottenUpTo { get; init; }

    /// <summary>With <see cref="Failure.FellBehind"/>, this is the first position that the member has.</summary>
    public Position Oldest { get; init; }

    /// <summary>After a refused restore, this is the cut that the message offers, or the earlier of two. A restore to it works.</summary>
    public Position? Cut { get; init; }
}

/// <summary>The caller has stopped waiting for a write. That does not take the command back: it may be applied all the same.</summary>
public sealed class WriteCanceledException : OperationCanceledException
{
    /// <summary>Makes a cancellation, as a test double needs to.</summary>
    public WriteCanceledException(bool isNotExecuted, CancellationToken token)
        : base(
            isNotExecuted
                ? "The write was cancelled before it began. Nothing was executed, so a repeat is harmless."
                : "The wait for the write was cancelled. The command may have been executed, or may still be.",
            token) => IsNotExecuted = isNotExecuted;

    /// <summary>True only if the token was cancelled before the call. Otherwise the outcome is unknown.</summary>
    public bool IsNotExecuted { get; }
}
