// The small values that calls take and return.

using System.Diagnostics.CodeAnalysis;
using System.Globalization;
using System.Text;

namespace Rsl;

/// <summary>The place of a command in the history of a set. It is written DECREE.INDEX.</summary>
/// <param name="Decree">The log entry.</param>
/// <param name="Index">The place in that entry, from 0.</param>
public readonly record struct Position(ulong Decree, uint Index) : IComparable<Position>
{
    /// <summary>Returns where a stream continues after the command at this position.</summary>
    public Position Next() => new(Decree, Index + 1);

    /// <summary>Reads DECREE.INDEX.</summary>
    /// <exception cref="FormatException">The text has another form.</exception>
    public static Position Parse(string text) =>
        TryParse(text, out Position position) ? position : throw new FormatException($"\"{text}\" is not DECREE.INDEX.");

    /// <summary>Reads DECREE.INDEX, and returns whether the text has that form.</summary>
    public static bool TryParse([NotNullWhen(true)] string? text, out Position position)
    {
        position = default;
        if (text?.Split('.') is not [string first, string second]
            || !ulong.TryParse(first, NumberStyles.None, CultureInfo.InvariantCulture, out ulong decree)
            || !uint.TryParse(second, NumberStyles.None, CultureInfo.InvariantCulture, out uint index))
        {
            return false;
        }
        position = new(decree, index);
        return true;
    }

    /// <inheritdoc/>
    public override string ToString() => $"{Decree}.{Index}";

    /// <inheritdoc/>
    public int CompareTo(Position other) => (Decree, Index).CompareTo((other.Decree, other.Index));

    /// <summary>Whether the left one is earlier.</summary>
    public static bool operator <(Position left, Position right) => left.CompareTo(right) < 0;

    /// <summary>Whether the left one is later.</summary>
    public static bool operator >(Position left, Position right) => left.CompareTo(right) > 0;

    /// <summary>Whether the left one is not later.</summary>
    public static bool operator <=(Position left, Position right) => left.CompareTo(right) <= 0;

    /// <summary>Whether the left one is not earlier.</summary>
    public static bool operator >=(Position left, Position right) => left.CompareTo(right) >= 0;
}

/// <summary>Names a request, so that it is applied once however often it is written.</summary>
/// <param name="Client">The client, which has one request at a time.</param>
/// <param name="Number">
/// It is higher for each new request of the client. Use the current time in microseconds, or the last number
/// plus one if that is higher. Low numbers get <see cref="Failure.Forgotten"/> once the set has seen a
/// million clients.
/// </param>
public readonly record struct RequestId(ulong Client, ulong Number);

/// <summary>An idempotency key, as a web client sends it.</summary>
/// <param name="Bytes">The key, which has 1 to 1,024 bytes.</param>
/// <param name="Retention">
/// For how long from the start of the first call a repeat gets the first answer, or
/// <see cref="Failure.AnswerLost"/>.
/// </param>
public readonly record struct IdempotencyKey(ReadOnlyMemory<byte> Bytes, TimeSpan Retention)
{
    /// <summary>Takes the UTF-8 bytes of a text.</summary>
    public IdempotencyKey(string text, TimeSpan retention)
        : this(Encoding.UTF8.GetBytes(text), retention)
    {
    }

    /// <summary>What the client has asked for, as in <see cref="ReplicatedExtensions.WriteIdempotentAsync"/>. A write refuses null.</summary>
    // The type is nullable so that a null does not turn into an empty request, which would match every other one.
    public required ReadOnlyMemory<byte>? Request { get; init; }

    /// <summary>Returns a key that shares no memory with the caller.</summary>
    internal IdempotencyKey Copy() => Request is ReadOnlyMemory<byte> request
        ? new(Bytes.ToArray(), Retention) { Request = request.ToArray() }
        : this;
}

/// <summary>How a command is written.</summary>
public readonly record struct WriteOptions
{
    /// <summary>With an id, a repeat gets the first answer, and the library itself repeats the write while its outcome is unknown.</summary>
    public RequestId? Id { get; init; }

    /// <summary>A key works like an <see cref="Id"/>, and needs no numbers. It cannot be combined with that, or with <see cref="AtLeader"/>.</summary>
    public IdempotencyKey? Key { get; init; }

    /// <summary>Only a leader takes the write, and others fail with <see cref="Failure.NotLeader"/>. It has no time limit.</summary>
    public bool AtLeader { get; init; }

    /// <summary>How long the write waits for a leader and its answer. Null means 30 s.</summary>
    public TimeSpan? Timeout { get; init; }
}

/// <summary>A command that was applied.</summary>
/// <param name="Position">Its place in the history.</param>
/// <param name="Time">The time of its batch.</param>
/// <param name="HasCommand">False if the state got only the time, which it had asked for.</param>
/// <param name="Command">The command, if there is one.</param>
public readonly record struct Applied<TCommand>(
    Position Position,
    DateTimeOffset Time,
    [property: MemberNotNullWhen(true, "Command")] bool HasCommand,
    TCommand? Command);

/// <summary>One step of a subscription: what was read from the state, which replaces all earlier steps, or else the next command.</summary>
/// <param name="Next">Where a subscription at any member continues this one.</param>
/// <param name="HasState">Whether this step is the state.</param>
/// <param name="State">What was read, if this step is the state.</param>
/// <param name="Applied">The command, if this step is not the state.</param>
/// <param name="HasAnswer">False without a command, or if its answer cannot be encoded and read again.</param>
/// <param name="Answer">The answer to that command.</param>
public readonly record struct Update<T, TCommand, TAnswer>(
    Position Next, bool HasState, T? State, Applied<TCommand> Applied, bool HasAnswer, TAnswer? Answer);

/// <summary>The member that leads the set.</summary>
/// <param name="Id">Its id.</param>
/// <param name="ClientAddress">Where clients reach it, or an empty text.</param>
public sealed record SetLeader(string Id, string ClientAddress);

/// <summary>The role and the progress of a member.</summary>
/// <param name="IsLeader">Whether it leads the set.</param>
/// <param name="HasEnded">Whether it has ended.</param>
/// <param name="AppliedDecree">The last decree that it has applied.</param>
/// <param name="SetVersion">The version of the set, as far as it has applied the log.</param>
/// <param name="Loads">How often it has loaded a state.</param>
public readonly record struct MemberProgress(bool IsLeader, bool HasEnded, ulong AppliedDecree, uint SetVersion, ulong Loads);

/// <summary>A member of the set.</summary>
/// <param name="Id">Its id.</param>
/// <param name="ClientAddress">Where clients reach it, or an empty text.</param>
/// <param name="IsVoting">Whether it has a vote.</param>
/// <param name="IsLeader">Whether it leads, as far as this member knows.</param>
public sealed record Member(string Id, string ClientAddress, bool IsVoting, bool IsLeader)
{
    /// <summary>Whether it is a witness, which votes without running the service, and takes no calls.</summary>
    public bool IsWitness { get; init; }
}

/// <summary>Whether a member is ready, is waiting or has failed.</summary>
public enum Readiness
{
    /// <summary>The member is ready.</summary>
    Ready = 0,

    /// <summary>The member waits for something, and a restart would not help.</summary>
    Waits = 1,

    /// <summary>The member has ended or is stuck, and needs a restart.</summary>
    Fails = 2,
}

/// <summary>The health of a member.</summary>
/// <param name="Readiness">Whether the member is ready, is waiting or has failed.</param>
/// <param name="Reason">Why the member is not ready, or an empty string.</param>
public readonly record struct MemberHealth(Readiness Readiness, string Reason);

/// <summary>The options for restoring a backup.</summary>
public sealed record RestoreOptions
{
    /// <summary>Any text that tells this set from an earlier one of the same backup. It is the same for all members.</summary>
    public string? Token { get; init; }

    /// <summary>The data directory of an old member. Its commands after the backup are restored, too.</summary>
    public string? Logs { get; init; }

    /// <summary>With <see cref="Logs"/>, this is the first command that is left out.</summary>
    public Position? UntilPosition { get; init; }

    /// <summary>With <see cref="Logs"/>, this is the first time that is left out.</summary>
    public DateTimeOffset? UntilTime { get; init; }
}
