// A write in flight. These objects are pooled, so that a write allocates nothing.

using System.Buffers;
using System.Collections.Concurrent;
using System.Diagnostics;
using System.Threading.Tasks.Sources;

namespace Rsl.Interop;

internal sealed unsafe class WriteCall<TCommand, TAnswer> : Call, IValueTaskSource<TAnswer>
{
    private const int MaxPoolSize = 4096;

    private static readonly ConcurrentQueue<WriteCall<TCommand, TAnswer>> Pool = [];
    private static int poolSize;

    private ManualResetValueTaskSourceCore<TAnswer> source = new() { RunContinuationsAsynchronously = true };
    private Replica? replica;
    private CancellationTokenRegistration registration;
    private AnswerCheck<TAnswer>.Ticket? ticket;

    /// <summary>The timestamp of the start of the write. It is 0 unless the histogram of durations has a listener.</summary>
    private long startTimestamp;

    /// <summary>Whether the outcome or a cancellation has arrived. Only the first of them counts.</summary>
    private bool isSettled;
    private bool isResultTaken;

    /// <summary>
    /// The reference count. The library and the caller each have one reference, and after a cancellation the library's lasts longer.
    /// </summary>
    private int referenceCount;

    internal static ValueTask<TAnswer> Start(Replica replica, TCommand command, in WriteOptions options, CancellationToken token)
    {
        Native.Write write = Describe(options);
        if (replica.Starting is Task start)
        {
            return new(DeferredWrite.Write<TCommand, TAnswer>(start, replica, command, options, token));
        }
        if (Pool.TryDequeue(out WriteCall<TCommand, TAnswer>? call))
        {
            Interlocked.Decrement(ref poolSize);
        }
        call ??= new();
        (call.replica, call.isSettled, call.isResultTaken, call.referenceCount) = (replica, false, false, 2);
        call.startTimestamp = replica.Meters?.TimesWrites == true ? Stopwatch.GetTimestamp() : 0;
        ValueTask<TAnswer> answer = new(call, call.source.Version);
        call.Begin(replica, command, write, options.Key.GetValueOrDefault(), token);
        return answer;
    }

    public TAnswer GetResult(short token)
    {
        if (source.GetStatus(token) == ValueTaskSourceStatus.Pending || Interlocked.Exchange(ref isResultTaken, true))
        {
            throw new InvalidOperationException("The ValueTask of a write must be awaited, and only once. AsTask gives a Task for other uses.");
        }
        try
        {
            return source.GetResult(token);
        }
        finally
        {
            Release();
        }
    }

    public ValueTaskSourceStatus GetStatus(short token) => source.GetStatus(token);

    public void OnCompleted(Action<object?> continuation, object? state, short token, ValueTaskSourceOnCompletedFlags flags) =>
        source.OnCompleted(continuation, state, token, flags);

    protected override void Complete(in Native.Outcome outcome)
    {
        (TAnswer? answer, Exception? failure) = (default, null);
        try
        {
            if (outcome.Code == 0)
            {
                answer = replica!.Typed<TCommand, TAnswer>().DecodeAnswer(Marshalling.Bytes(outcome.Answer, outcome.AnswerLength), ticket);
            }
            else
            {
                failure = Errors.Of(in outcome, isWrite: true, replica!.Application);
            }
        }
        catch (Exception error)
        {
            failure = error;
        }
        Finish(answer, failure);
    }

    private static Native.Write Describe(in WriteOptions options)
    {
        if (options.Timeout is TimeSpan given && (options.AtLeader || (given < TimeSpan.Zero && given != Timeout.InfiniteTimeSpan)))
        {
            throw new ArgumentException("A timeout cannot be negative, and a write with AtLeader has none.", nameof(options));
        }
        if (options.Key is { Request: null })
        {
            throw new ArgumentException("A key needs a Request, which tells a repeat from another request.", nameof(options));
        }
        return new()
        {
            Size = (uint)sizeof(Native.Write),
            Flags = (options.Id is null ? 0 : Native.WriteOnce) | (options.AtLeader ? Native.WriteAtLeader : 0)
                | (options.Key is null ? 0 : Native.WriteKey | Native.WriteRequest),
            RetentionMs = (ulong)Math.Max(Math.Ceiling(options.Key?.Retention.TotalMilliseconds ?? 0), 0),
            Client = options.Id?.Client ?? 0,
            Number = options.Id?.Number ?? 0,
            // To the library, 0 means its usual limit.
            TimeoutMs = options.Timeout is not TimeSpan timeout ? 0
                : timeout == Timeout.InfiniteTimeSpan ? uint.MaxValue
                : (uint)Math.Clamp(Math.Ceiling(timeout.TotalMilliseconds), 1, uint.MaxValue),
        };
    }

    private void Begin(Replica target, TCommand command, Native.Write write, in IdempotencyKey key, CancellationToken token)
    {
        ArrayBufferWriter<byte> buffer = Marshalling.RentBuffer();
        nint context = 0;
        try
        {
            ReplicaHandle handle = target.Handle;
            if (token.IsCancellationRequested)
            {
                throw new WriteCanceledException(isNotExecuted: true, token);
            }
            Binding<TCommand, TAnswer> binding = target.Typed<TCommand, TAnswer>();
            write.RequiredVersion = binding.Encode(command, buffer);
            ticket = binding.Answers.Await(buffer.WrittenSpan);
            registration = token.UnsafeRegister(
                static (call, token) => ((WriteCall<TCommand, TAnswer>)call!).Settle(default, new WriteCanceledException(false, token)), this);
            context = Marshalling.AllocContext(this);
            ReadOnlySpan<byte> request = key.Request.GetValueOrDefault().Span;
            fixed (byte* bytes = buffer.WrittenSpan, keyBytes = key.Bytes.Span, requestBytes = request)
            {
                write.Key = new() { Bytes = keyBytes, Length = (nuint)key.Bytes.Length };
                write.Request = new() { Bytes = requestBytes, Length = (nuint)request.Length };
                write.Bytes = bytes;
                write.Length = (nuint)buffer.WrittenCount;
                Errors.Check(Native.rsl_replica_write(handle, in write, DoneCallback, context));
            }
        }
        catch (Exception error)
        {
            if (context != 0)
            {
                Marshalling.Free(context);
            }
            Finish(default, target.Translate(error));
        }
        Marshalling.Return(buffer);
    }

    private void Finish(TAnswer? answer, Exception? failure)
    {
        // This waits for a cancellation that is under way, which must not reach the next use of the object.
        registration.Dispose();
        registration = default;
        if (ticket is not null)
        {
            replica!.Typed<TCommand, TAnswer>().Answers.Release(ticket);
            ticket = null;
        }
        replica!.Meters?.CountWrite(startTimestamp, failure);
        Settle(answer, failure);
        Release();
    }

    private void Settle(TAnswer? answer, Exception? failure)
    {
        if (Interlocked.Exchange(ref isSettled, true))
        {
            return;
        }
        try
        {
            if (failure is null)
            {
                source.SetResult(answer!);
            }
            else
            {
                source.SetException(failure);
            }
        }
        catch (Exception error) when (error is not OutOfMemoryException)
        {
            // The scheduler or the context of the caller has been shut down, so nobody waits. This thread belongs to the library.
        }
    }

    private void Release()
    {
        if (Interlocked.Decrement(ref referenceCount) > 0)
        {
            return;
        }
        source.Reset();
        replica = null;
        if (Volatile.Read(ref poolSize) < MaxPoolSize)
        {
            Interlocked.Increment(ref poolSize);
            Pool.Enqueue(this);
        }
    }
}

/// <summary>A write that comes while a host still starts its member. This class is separate because unsafe code cannot await.</summary>
file static class DeferredWrite
{
    internal static async Task<TAnswer> Write<TCommand, TAnswer>(
        Task start, Replica replica, TCommand command, WriteOptions options, CancellationToken token)
    {
        options = options with { Key = options.Key?.Copy() };
        (TimeSpan timeout, long begun) = (options.Timeout ?? TimeSpan.FromSeconds(30), System.Diagnostics.Stopwatch.GetTimestamp());
        // WaitAsync refuses a longer time.
        TimeSpan longest = TimeSpan.FromMilliseconds(uint.MaxValue - 1L);
        await start.WaitAsync(timeout < longest ? timeout : longest, token).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        TimeSpan left = timeout - System.Diagnostics.Stopwatch.GetElapsedTime(begun);
        if (timeout > TimeSpan.Zero && !options.AtLeader)
        {
            options = options with { Timeout = left > TimeSpan.Zero ? left : TimeSpan.Zero };
        }
        return token.IsCancellationRequested ? throw new WriteCanceledException(isNotExecuted: true, token)
            : !start.IsCompleted ? throw Errors.OfWrite(Failure.NotTaken, isNotExecuted: true, "The member still loads its state.")
            : await WriteCall<TCommand, TAnswer>.Start(replica, command, options, token).ConfigureAwait(false);
    }
}
