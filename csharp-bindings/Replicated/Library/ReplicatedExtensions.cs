// The calls that take or return commands. As extensions they let the compiler infer the types of the state.

using System.Runtime.CompilerServices;
using Rsl.Interop;

namespace Rsl;

/// <summary>Writes, and the stream of applied commands.</summary>
public static class ReplicatedExtensions
{
    /// <summary>A reader that has given up leaves a native call behind for this long.</summary>
    private const uint PollMilliseconds = 5000;

    /// <summary>
    /// Replicates a command, and returns its answer when it is on the disks of a majority and this member has applied it. It works at
    /// any member, waits through elections for 30 s, and is applied once at most.
    /// </summary>
    /// <exception cref="ReplicatedException"><see cref="ReplicatedException.IsNotExecuted"/> says whether a repeat is harmless.</exception>
    /// <exception cref="WriteCanceledException">The token has ended the wait. The command may be applied all the same.</exception>
    public static ValueTask<TAnswer> WriteAsync<TCommand, TAnswer>(
        this IReplicated<IReplicatedState<TCommand, TAnswer>> member, TCommand command, CancellationToken cancellationToken = default) =>
        WriteCall<TCommand, TAnswer>.Start(member.Replica, command, default, cancellationToken);

    /// <summary>Replicates a command with a request id, only at the leader, or with another time limit.</summary>
    /// <exception cref="ReplicatedException"><see cref="ReplicatedException.IsNotExecuted"/> says whether a repeat is harmless.</exception>
    /// <exception cref="WriteCanceledException">The token has ended the wait. The command may be applied all the same.</exception>
    public static ValueTask<TAnswer> WriteAsync<TCommand, TAnswer>(
        this IReplicated<IReplicatedState<TCommand, TAnswer>> member,
        TCommand command,
        WriteOptions options,
        CancellationToken cancellationToken = default) =>
        WriteCall<TCommand, TAnswer>.Start(member.Replica, command, options, cancellationToken);

    /// <summary>Replicates a command exactly once. A repeat with the same id, at any member, gets the first answer.</summary>
    /// <exception cref="ReplicatedException">There is no answer. A repeat with the same id is always harmless.</exception>
    /// <exception cref="WriteCanceledException">The token has ended the wait. The command may be applied all the same.</exception>
    public static ValueTask<TAnswer> WriteOnceAsync<TCommand, TAnswer>(
        this IReplicated<IReplicatedState<TCommand, TAnswer>> member,
        RequestId id,
        TCommand command,
        CancellationToken cancellationToken = default) =>
        WriteCall<TCommand, TAnswer>.Start(member.Replica, command, new() { Id = id }, cancellationToken);

    /// <summary>
    /// Returns the applied commands from a position on, in order and each once, without an end. FollowAsync gives the first position,
    /// and <see cref="Position.Next"/> continues a stream at any member.
    /// </summary>
    /// <exception cref="ReplicatedException">The reader has fallen behind, or the member has ended.</exception>
    public static async IAsyncEnumerable<Applied<TCommand>> StreamAsync<TCommand, TAnswer>(
        this IReplicated<IReplicatedState<TCommand, TAnswer>> member,
        Position from,
        [EnumeratorCancellation] CancellationToken cancellationToken = default)
    {
        Replica replica = member.Replica;
        while (true)
        {
            (Applied<byte[]>[] portion, from) = await replica.Ask(
                (handle, context) => Native.rsl_replica_next(handle, in from, PollMilliseconds, Call.DoneCallback, context),
                Portion,
                cancellationToken).ConfigureAwait(false);
            foreach ((Position position, DateTimeOffset time, bool hasCommand, byte[]? bytes) in portion)
            {
                cancellationToken.ThrowIfCancellationRequested();
                yield return new(position, time, hasCommand, hasCommand ? replica.Typed<TCommand, TAnswer>().DecodeCommand(bytes) : default);
            }
        }
    }

    /// <summary>Applies a command exactly once, through any election, and returns its answer.</summary>
    public static Task<TAnswer> WriteAsync<TCommand, TAnswer>(this ITestSet<IReplicatedState<TCommand, TAnswer>> set, TCommand command) =>
        set.Steps.WriteAsync<TCommand, TAnswer>(command);

    /// <summary>It only copies the commands, because all answers of the member wait for this thread.</summary>
    private static unsafe (Applied<byte[]>[], Position) Portion(in Native.Outcome outcome)
    {
        var portion = new Applied<byte[]>[outcome.CommandCount];
        for (int place = 0; place < portion.Length; place++)
        {
            Native.Command command = outcome.Commands[place];
            byte[] bytes = Marshalling.Bytes(command.Bytes, command.Length).ToArray();
            portion[place] = new(command.Position, Marshalling.Time(command.Time), command.Bytes is not null, bytes);
        }
        return (portion, outcome.Position);
    }
}
