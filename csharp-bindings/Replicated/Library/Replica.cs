// Starts and stops a member, and holds the handle that its calls use in between.

using Microsoft.Extensions.Logging;
using Rsl.Interop;

namespace Rsl;

internal abstract partial class Replica(Application application) : IReplicated
{
    private readonly Lock lifecycleLock = new();

    /// <summary>The native handle. It is null before the start, and as soon as the stop begins.</summary>
    private volatile ReplicaHandle? handle;
    private volatile bool isDisposed;
    private bool isStopped;
    private bool isOfTestSet;

    /// <summary>Completes when the stopped native replica has been freed.</summary>
    private Task freed = Task.CompletedTask;

    private volatile Task? starting;

    /// <summary>Completes when the member ends. It is null in a test set, where a member may start again.</summary>
    private Task? ended;

    internal Application Application => application;

    internal Meters? Meters { get; private set; }

    /// <summary>Why the member has ended by itself.</summary>
    internal ReplicatedException? Fault => ended?.Exception?.InnerException as ReplicatedException;

    /// <summary>
    /// Cancelled when the host begins to stop. Otherwise its web server would wait for the requests that stream a subscription.
    /// </summary>
    internal CancellationToken HostStopping { get; init; }

    /// <summary>
    /// The task of the start while that is under way, and otherwise null. During a long start, a host already runs its services, whose
    /// calls wait for this task.
    /// </summary>
    internal Task? Starting => handle is null && starting is { IsCompleted: false } start && !isDisposed ? start : null;

    internal ReplicaHandle Handle
    {
        get
        {
            // A callback must not wait for the start, because the start waits for the callback.
            if (Starting is Task start && !Threads.IsInCallback)
            {
                start.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing).GetAwaiter().GetResult();
            }
            return handle ?? throw NotRunningError();
        }
    }

    public Task EndedAsync(CancellationToken cancellationToken = default) =>
        ended is null || isDisposed
            ? Ask(static (handle, context) => Native.rsl_replica_ended(handle, Call.DoneCallback, context), cancellationToken)
            : ended.WaitAsync(cancellationToken);

    public void Dispose() => DisposeAsync().AsTask().GetAwaiter().GetResult();

    public ValueTask DisposeAsync()
    {
        if (isOfTestSet)
        {
            return default;
        }
        Task stopped = Close();
        // A callback must not wait for the stop, because the stop waits for the callback.
        return Threads.IsInCallback ? default : new(stopped);
    }

    internal Binding<TCommand, TAnswer> Typed<TCommand, TAnswer>() => (Binding<TCommand, TAnswer>)application.Binding;

    /// <summary>Gives a call that has raced with the disposal of the handle the same exception as a later call.</summary>
    internal Exception Translate(Exception error) => error is ObjectDisposedException && handle is null ? NotRunningError() : error;

    internal void JoinTestSet(ReplicaHandle member) => (handle, isOfTestSet) = (member, true);

    internal async Task StartAsync(ReplicatedSettings settings, CancellationToken token)
    {
        token.ThrowIfCancellationRequested();
        string[] pairs = settings.Pairs();
        Task start = starting = Threads.Run(() => Start(settings, pairs));
        try
        {
            await start.WaitAsync(token).ConfigureAwait(false);
        }
        catch (Exception)
        {
            // The native start cannot be interrupted. When it returns, it finds the member stopped.
            _ = StopAsync();
            _ = start.ContinueWith(static start => start.Exception, TaskScheduler.Default);
            throw;
        }
    }

    internal Task StopAsync()
    {
        lock (lifecycleLock)
        {
            isStopped = true;
            if (handle is ReplicaHandle running)
            {
                (handle, freed) = (null, running.Freed);
                Meters?.Dispose();
                running.Dispose();
            }
            return freed;
        }
    }

    internal Task Close()
    {
        isDisposed = true;
        return StopAsync();
    }

    private Exception NotRunningError() => isDisposed ? new ObjectDisposedException($"IReplicated<{application.State.Name}>") : Errors.Stopped();

    private bool Start(ReplicatedSettings settings, string[] pairs)
    {
        Errors.CheckLibrary();
        int status = Native.rsl_replica_start(StateCallbacks.Table(application), pairs, (nuint)pairs.Length / 2, out ReplicaHandle started);
        Errors.Check(status, application, settings);
        lock (lifecycleLock)
        {
            if (isStopped)
            {
                started.Dispose();
                return false;
            }
            handle = started;
            Meters = new(this, settings);
            ended = WatchAsync();
            return true;
        }
    }

    /// <summary>
    /// Waits for the end of the member. The pending call refers to this object, so the garbage collector never stops a member.
    /// </summary>
    private async Task WatchAsync()
    {
        try
        {
            await EndedAsync().ConfigureAwait(false);
        }
        catch (ReplicatedException fault)
        {
            application.Log(LogLevel.Critical, $"The member has ended, and needs a restart: {fault.Message}", fault.InnerException);
            throw;
        }
    }
}
