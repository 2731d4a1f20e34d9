// The native handles, and the threads for native calls that block.

using System.Runtime.InteropServices;

namespace Rsl.Interop;

/// <summary>A handle that is freed after the last call that uses it.</summary>
internal abstract class Handle() : SafeHandle(0, ownsHandle: true)
{
    private readonly TaskCompletionSource freed = new(TaskCreationOptions.RunContinuationsAsynchronously);

    public override bool IsInvalid => handle == 0;

    /// <summary>Completes when every call is completed and every state is disposed.</summary>
    internal Task Freed => freed.Task;

    protected abstract void Free();

    protected override bool ReleaseHandle()
    {
        // Free waits for all callbacks. So it cannot run on this thread, which may be in a callback or be the finalizer thread.
        _ = Threads.Run(() =>
        {
            Free();
            return freed.TrySetResult();
        });
        return true;
    }
}

internal sealed class ReplicaHandle : Handle
{
    protected override void Free() => Native.rsl_replica_free(handle);
}

internal sealed class SetHandle : Handle
{
    protected override void Free() => Native.rsl_test_set_free(handle);
}

internal static class Threads
{
    [ThreadStatic]
    private static int callbackDepth;

    /// <summary>Whether the library has called the code that runs on this thread, and may wait for its return.</summary>
    internal static bool IsInCallback => callbackDepth > 0;

    internal static Callback EnterCallback()
    {
        callbackDepth++;
        return default;
    }

    /// <summary>Runs a call on a thread of its own, because it may block for minutes. Continuations run elsewhere.</summary>
    internal static Task<T> Run<T>(Func<T> call) =>
        Task.Factory.StartNew(
            call,
            CancellationToken.None,
            TaskCreationOptions.LongRunning | TaskCreationOptions.RunContinuationsAsynchronously | TaskCreationOptions.DenyChildAttach,
            TaskScheduler.Default);

    internal readonly struct Callback : IDisposable
    {
        public void Dispose() => callbackDepth--;
    }
}
