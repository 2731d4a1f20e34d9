// The calls that take or return commands. As extensions they let the compiler infer the types of the state.

using System.Buffers;
using System.Runtime.CompilerServices;
using Rsl.Interop;

namespace Rsl;

/// <summary>Writes, and the stream of applied commands.</summary>
public static class ReplicatedExtensions
{
    /// <summary>A reader that gets no command asks again after this time, with a position that the member still keeps.</summary>
    private const uint PollMilliseconds = 5000;

    /// <summary>What a command counts against the setting QueueLimit beyond its length.</summary>
    private const ulong CommandOverhead = 64;

    /// <summary>
    /// Replicates a command, and returns its answer when it is on the disks of a majority and this member has applied it. It works at
    /// any member, waits through elections for 30 s, and is applied once at most.
    /// </summary>
    /// <exception cref="ReplicatedException"><see cref="ReplicatedException.IsNotExecuted"/> says whether a repeat is harmless.</exception>
    /// <exception cref="WriteCanceledException">The token has ended the wait. The command may be applied all the same.</exception>
    public static ValueTask<TAnswer> WriteAsync<TCommand, TAnswer>(
        this IReplicated<IReplicatedState<TCommand, TAnswer>> member, TCommand command, CancellationToken cancellationToken = default) =>
        member.WriteAsync(command, default(WriteOptions), cancellationToken);

    /// <summary>Replicates a command with a request id or a key, only at the leader, or with another time limit.</summary>
    /// <exception cref="ReplicatedException"><see cref="ReplicatedException.IsNotExecuted"/> says whether a repeat is harmless.</exception>
    /// <exception cref="WriteCanceledException">The token has ended the wait. The command may be applied all the same.</exception>
    public static ValueTask<TAnswer> WriteAsync<TCommand, TAnswer>(
        this IReplicated<IReplicatedState<TCommand, TAnswer>> member,
        TCommand command,
        WriteOptions options,
        CancellationToken cancellationToken = default) =>
        member is Replica replica
            ? WriteCall<TCommand, TAnswer>.Start(replica, command, options, cancellationToken)
            : UntypedCalls.WriteAsync<TAnswer>(member, command!, options, cancellationToken);

    /// <summary>Replicates a command exactly once. A repeat with the same id and command, at any member, gets the first answer.</summary>
    /// <exception cref="ReplicatedException">There is no answer. A repeat with the same id is always harmless.</exception>
    /// <exception cref="WriteCanceledException">The token has ended the wait. The command may be applied all the same.</exception>
    public static ValueTask<TAnswer> WriteOnceAsync<TCommand, TAnswer>(
        this IReplicated<IReplicatedState<TCommand, TAnswer>> member,
        RequestId id,
        TCommand command,
        CancellationToken cancellationToken = default) =>
        member.WriteAsync(command, new WriteOptions { Id = id }, cancellationToken);

    /// <summary>
    /// Replicates a command once within the retention of an idempotency key. <paramref name="request"/> is
    /// what the client has asked for, such as the method, path and body of an HTTP request. The same bytes
    /// get the first answer at any member, whatever the command is, and other bytes get
    /// <see cref="Failure.OtherCommand"/>.
    /// </summary>
    /// <exception cref="ReplicatedException">
    /// There is no answer. A repeat is harmless only within the retention, so stop at
    /// <see cref="Advice.ReadState"/>.
    /// </exception>
    /// <exception cref="WriteCanceledException">The token has ended the wait. The command may be applied all the same.</exception>
    public static ValueTask<TAnswer> WriteIdempotentAsync<TCommand, TAnswer>(
        this IReplicated<IReplicatedState<TCommand, TAnswer>> member,
        string key,
        ReadOnlyMemory<byte> request,
        TimeSpan retention,
        TCommand command,
        CancellationToken cancellationToken = default) =>
        member.WriteAsync(command, new WriteOptions { Key = new(key, retention) { Request = request } }, cancellationToken);

    /// <summary>
    /// Replicates commands in this order at less cost, and returns their answers. Only a leader takes them. They are no transaction:
    /// after <see cref="Failure.Unknown"/> any number of the first ones may be applied. They are <see cref="Failure.Invalid"/> if they
    /// exceed both the settings QueueLimit and MaxMessageSize.
    /// </summary>
    /// <exception cref="ReplicatedException"><see cref="ReplicatedException.IsNotExecuted"/> says that none of them was applied.</exception>
    /// <exception cref="OperationCanceledException">The token has ended the wait. The commands may be applied all the same.</exception>
    public static async Task<TAnswer[]> WriteManyAsync<TCommand, TAnswer>(
        this IReplicated<IReplicatedState<TCommand, TAnswer>> member, IEnumerable<TCommand> commands, CancellationToken cancellationToken = default)
    {
        if (member is Replica replica)
        {
            return await WriteMany<TCommand, TAnswer>(replica, commands, cancellationToken).ConfigureAwait(false);
        }
        List<TAnswer> answers = [];
        foreach (TCommand command in commands.ToArray())
        {
            answers.Add(await member.WriteAsync(command, new WriteOptions { AtLeader = true }, cancellationToken).ConfigureAwait(false));
        }
        return [.. answers];
    }

    /// <summary>
    /// Returns what a function reads from the state, and then each later command with its answer. Whenever this member no longer
    /// has the next command, or the position is from before a recovery or a restore, it returns the state again. It waits through elections,
    /// and ends when the member's host begins to stop.
    /// </summary>
    /// <param name="member">The member.</param>
    /// <param name="read">It works as in ReadAsync. Name the type of its parameter, as in (Store store) => store.Count.</param>
    /// <param name="from">The position Next of an earlier subscription, which this one then continues.</param>
    /// <param name="cancellationToken">It ends the subscription.</param>
    /// <exception cref="ReplicatedException">The member has ended, or has not been current for the setting ReadTimeout.</exception>
    public static IAsyncEnumerable<Update<T, TCommand, TAnswer>> SubscribeAsync<TState, T, TCommand, TAnswer>(
        this IReplicated<IReplicatedState<TCommand, TAnswer>> member,
        Func<TState, T> read,
        Position? from = null,
        CancellationToken cancellationToken = default)
        where TState : IReplicatedState<TCommand, TAnswer>
    {
        ArgumentNullException.ThrowIfNull(read);
        return member is Replica replica
            ? Subscribe<TState, T, TCommand, TAnswer>(replica, read, from, cancellationToken)
            : member.SubscribeUntypedAsync(state => read((TState)state), from, cancellationToken).Select(UntypedCalls.Cast<T, object, object, TCommand, TAnswer>);
    }

    /// <summary>
    /// Returns the applied commands from a position on, in order and each once, without an end. FollowAsync gives the first position,
    /// and <see cref="Position.Next"/> continues a stream at any member.
    /// </summary>
    /// <exception cref="ReplicatedException">The reader has fallen behind, or the member has ended or is cut off.</exception>
    public static IAsyncEnumerable<Applied<TCommand>> StreamAsync<TCommand, TAnswer>(
        this IReplicated<IReplicatedState<TCommand, TAnswer>> member,
        Position from,
        CancellationToken cancellationToken = default) =>
        member is Replica replica
            ? Stream<TCommand, TAnswer>(replica, from, cancellationToken)
            : member.StreamUntypedAsync(from, cancellationToken).Select(UntypedCalls.Cast<object, TCommand>);

    /// <summary>Applies a command exactly once, through any election, and returns its answer.</summary>
    public static Task<TAnswer> WriteAsync<TCommand, TAnswer>(this ITestSet<IReplicatedState<TCommand, TAnswer>> set, TCommand command) =>
        set.Steps.WriteAsync<TCommand, TAnswer>(command);

    internal static async IAsyncEnumerable<Update<T, TCommand, TAnswer>> Subscribe<TState, T, TCommand, TAnswer>(
        Replica replica, Func<TState, T> read, Position? from, [EnumeratorCancellation] CancellationToken cancellationToken)
    {
        Binding<TCommand, TAnswer> binding = replica.Typed<TCommand, TAnswer>();
        using IDisposable subscriber = binding.Answers.AwaitAll();
        using var linked = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken, replica.HostStopping);
        while (true)
        {
            Reader<TState, T> reader = new(read);
            ReadCall<((Applied<byte[]>[], Position), byte[]?[], Position[])> call = new(
                replica.Application, reader, static (in outcome) => (CopyCommands(in outcome), Answers(in outcome), NextPositions(in outcome)));
            Task<((Applied<byte[]>[], Position), byte[]?[], Position[])> outcome =
                replica.Begin(call, (handle, context) => Subscribe(handle, from, context), linked.Token);
            await ((Task)outcome).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            cancellationToken.ThrowIfCancellationRequested();
            if (replica.HostStopping.IsCancellationRequested)
            {
                yield break;
            }
            ((Applied<byte[]>[] batch, Position next), byte[]?[] answers, Position[] positions) = await outcome.ConfigureAwait(false);
            if (reader.HasRead)
            {
                yield return new(next, HasState: true, reader.Take(), default, HasAnswer: false, default);
            }
            foreach (((Position at, DateTimeOffset time, bool hasCommand, byte[]? bytes), byte[]? encoded, Position after) in batch.Zip(answers, positions))
            {
                cancellationToken.ThrowIfCancellationRequested();
                Applied<TCommand> applied = new(at, time, hasCommand, hasCommand ? binding.DecodeCommand(bytes!) : default);
                yield return new(after, HasState: false, default, applied, binding.TryDecodeAnswer(encoded, out TAnswer? answer), answer);
            }
            from = next;
        }
    }

    internal static async IAsyncEnumerable<Applied<TCommand>> Stream<TCommand, TAnswer>(
        Replica replica, Position from, [EnumeratorCancellation] CancellationToken cancellationToken)
    {
        while (true)
        {
            (Applied<byte[]>[] batch, from) = await replica.Ask(
                (handle, context) => Native.rsl_replica_next(handle, in from, PollMilliseconds, Call.DoneCallback, context),
                CopyCommands,
                cancellationToken).ConfigureAwait(false);
            foreach ((Position position, DateTimeOffset time, bool hasCommand, byte[]? bytes) in batch)
            {
                cancellationToken.ThrowIfCancellationRequested();
                yield return new(position, time, hasCommand, hasCommand ? replica.Typed<TCommand, TAnswer>().DecodeCommand(bytes!) : default);
            }
        }
    }

    private static async Task<TAnswer[]> WriteMany<TCommand, TAnswer>(Replica replica, IEnumerable<TCommand> commands, CancellationToken token)
    {
        Binding<TCommand, TAnswer> binding = replica.Typed<TCommand, TAnswer>();
        (ArrayBufferWriter<byte> all, ArrayBufferWriter<byte> one, List<int> lengths, uint version) = (new(), new(), [], 0);
        List<AnswerCheck<TAnswer>.Ticket?> tickets = [];
        // The caller may reuse its list as soon as it has the task, so the commands are encoded even while the member is starting and the
        // limit is unknown.
        ulong limit = replica.Starting is null ? replica.WriteLimit : ulong.MaxValue;
        try
        {
            foreach (TCommand command in commands)
            {
                one.ResetWrittenCount();
                version = Math.Max(version, binding.Encode(command, one));
                all.Write(one.WrittenSpan);
                lengths.Add(one.WrittenCount);
                tickets.Add(binding.Answers.Await(one.WrittenSpan));
                // The library will refuse the call anyway, so the remaining commands are not encoded.
                if ((ulong)all.WrittenCount + ((ulong)lengths.Count * CommandOverhead) > limit)
                {
                    break;
                }
            }
            byte[]?[] answers = await replica.Ask(
                (handle, context) => WriteMany(handle, all.WrittenSpan, lengths, version, context), Answers, token).ConfigureAwait(false);
            return [.. answers.Zip(tickets, (answer, ticket) => binding.DecodeAnswer(answer, ticket))];
        }
        finally
        {
            tickets.ForEach(binding.Answers.Release);
        }
    }

    private static unsafe int Subscribe(ReplicaHandle handle, Position? from, nint context)
    {
        Position at = from.GetValueOrDefault();
        return Native.rsl_replica_subscribe(handle, from is null ? null : &at, PollMilliseconds, Call.ReadCallback, Call.DoneCallback, context);
    }

    private static unsafe int WriteMany(ReplicaHandle handle, ReadOnlySpan<byte> all, List<int> lengths, uint version, nint context)
    {
        var commands = new Native.Slice[lengths.Count];
        fixed (byte* first = all)
        {
            for (int place = 0, begin = 0; place < commands.Length; begin += lengths[place++])
            {
                commands[place] = new() { Bytes = first + begin, Length = (nuint)lengths[place] };
            }
            return Native.rsl_replica_write_many(handle, commands, (nuint)commands.Length, version, Call.DoneCallback, context);
        }
    }

    private static unsafe byte[]?[] Answers(in Native.Outcome outcome)
    {
        var answers = new byte[]?[outcome.AnswerCount];
        for (int place = 0; place < answers.Length; place++)
        {
            Native.Slice answer = outcome.Answers[place];
            answers[place] = answer.Bytes is null ? null : Marshalling.Bytes(answer.Bytes, answer.Length).ToArray();
        }
        return answers;
    }

    private static unsafe Position[] NextPositions(in Native.Outcome outcome) =>
        new ReadOnlySpan<Position>(outcome.NextPositions, (int)outcome.CommandCount).ToArray();

    /// <summary>Copies the commands without decoding them, because all answers of the member wait for this thread.</summary>
    private static unsafe (Applied<byte[]>[], Position) CopyCommands(in Native.Outcome outcome)
    {
        var batch = new Applied<byte[]>[outcome.CommandCount];
        for (int place = 0; place < batch.Length; place++)
        {
            Native.Command command = outcome.Commands[place];
            byte[] bytes = Marshalling.Bytes(command.Bytes, command.Length).ToArray();
            batch[place] = new(command.Position, Marshalling.Time(command.Time), command.Bytes is not null, bytes);
        }
        return (batch, outcome.Position);
    }
}
