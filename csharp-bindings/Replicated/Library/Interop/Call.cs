// Calls that the library completes later, as tasks.

using System.Runtime.CompilerServices;
using System.Runtime.ExceptionServices;
using System.Runtime.InteropServices;

namespace Rsl.Interop;

/// <summary>Makes the result of a call from an outcome without a failure.</summary>
internal delegate T Result<out T>(in Native.Outcome outcome);

/// <summary>What the context of an rsl_done_fn or rsl_read_fn refers to.</summary>
internal abstract unsafe class Call
{
    internal static nint DoneCallback => (nint)(delegate* unmanaged<nint, Native.Outcome*, void>)&OnDone;

    internal static nint ReadCallback => (nint)(delegate* unmanaged<nint, nint, void>)&OnRead;

    /// <summary>For a read that blocks. Its context is the address of a variable on the caller's stack, which holds an IReader.</summary>
    internal static nint BlockingReadCallback => (nint)(delegate* unmanaged<nint, nint, void>)&OnBlockingRead;

    /// <summary>It must not throw, and must not run a continuation.</summary>
    protected abstract void Complete(in Native.Outcome outcome);

    [UnmanagedCallersOnly]
    private static void OnDone(nint context, Native.Outcome* outcome)
    {
        using Threads.Callback inside = Threads.EnterCallback();
        Call call = Marshalling.Target<Call>(context);
        Marshalling.Free(context);
        call.Complete(in *outcome);
    }

    [UnmanagedCallersOnly]
    private static void OnRead(nint context, nint state)
    {
        using Threads.Callback inside = Threads.EnterCallback();
        Marshalling.Target<IReader>(context).Read(Marshalling.Target<Held>(state).Value);
    }

    [UnmanagedCallersOnly]
    private static void OnBlockingRead(nint context, nint state)
    {
        using Threads.Callback inside = Threads.EnterCallback();
        Unsafe.AsRef<IReader>((void*)context).Read(Marshalling.Target<Held>(state).Value);
    }
}

internal interface IReader
{
    /// <summary>It must not throw.</summary>
    void Read(object state);
}

/// <summary>Any call but a write at a member, which is a <see cref="WriteCall{TCommand, TAnswer}"/>.</summary>
internal class Call<T>(Application application, Result<T> result) : Call
{
    private readonly TaskCompletionSource<T> source = new(TaskCreationOptions.RunContinuationsAsynchronously);
    private CancellationTokenRegistration registration;

    /// <summary>
    /// The id with which the library can cancel the call. It is 0 before the call has begun, and for a call that has an effect.
    /// </summary>
    private ulong waitId;

    protected bool IsAbandoned => source.Task.IsCompleted;

    /// <summary>Makes the native call, which gets the context and returns a status.</summary>
    internal Task<T> Start(Func<nint, int> begin, CancellationToken token)
    {
        registration = token.UnsafeRegister(static (call, token) => ((Call<T>)call!).Cancel(token), this);
        if (IsAbandoned)
        {
            return source.Task;
        }
        nint context = Marshalling.AllocContext(this);
        try
        {
            Errors.Check(begin(context), application);
            if (token.CanBeCanceled)
            {
                Interlocked.Exchange(ref waitId, Native.rsl_last_wait());
            }
        }
        catch (Exception error)
        {
            Marshalling.Free(context);
            registration.Unregister();
            source.TrySetException(error);
        }
        // If the token was cancelled before the id was stored, the native call has not been cancelled yet.
        if (source.Task.IsCanceled)
        {
            Cancel(token);
        }
        return source.Task;
    }

    protected override void Complete(in Native.Outcome outcome)
    {
        registration.Unregister();
        try
        {
            _ = outcome.Code == 0 ? source.TrySetResult(result(in outcome)) : source.TrySetException(Errors.Of(in outcome, false, application));
        }
        catch (Exception error)
        {
            source.TrySetException(error);
        }
    }

    private void Cancel(CancellationToken token)
    {
        source.TrySetCanceled(token);
        if (Interlocked.Exchange(ref waitId, 0) is not 0 and ulong number)
        {
            Native.rsl_cancel_wait(number);
        }
    }
}

/// <summary>Runs the service's function on a state, and keeps what it has returned or thrown.</summary>
internal sealed class Reader<TState, T>(Func<TState, T> read) : IReader
{
    private T? value;
    private ExceptionDispatchInfo? thrown;

    internal bool HasRead { get; private set; }

    public void Read(object state)
    {
        HasRead = true;
        try
        {
            value = read((TState)state);
        }
        catch (Exception error)
        {
            thrown = ExceptionDispatchInfo.Capture(error);
        }
    }

    internal T Take()
    {
        thrown?.Throw();
        return value!;
    }
}

internal sealed class ReadCall<T>(Application application, IReader reader, Result<T> result) : Call<T>(application, result), IReader
{
    public void Read(object state)
    {
        // After a cancellation, what the function refers to may have been disposed.
        if (!IsAbandoned)
        {
            reader.Read(state);
        }
    }
}
