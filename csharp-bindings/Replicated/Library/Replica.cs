// The life of a member: its start, its end, and the handle that calls use in between.

using Microsoft.Extensions.Logging;
using Rsl.Interop;

namespace Rsl;

internal abstract partial class Replica(Application application) : IReplicated
{
    private readonly Lock gate = new();

    /// <summary>It is null before the start, and from the beginning of the stop on.</summary>
    private volatile ReplicaHandle? handle;
    private volatile bool isDisposed;
    private bool isStopped;
    private bool isOfTestSet;

    /// <summary>Completes when the native replica is gone that was stopped.</summary>
    private Task freed = Task.CompletedTask;

    private volatile Task? starting;

    /// <summary>How the member has ended, unless it belongs to a test set, where it may start again.</summary>
    private Task? ended;

    Replica IReplicated.Replica => this;

    internal Application Application => application;

    internal Meters? Meters { get; private set; }

    /// <summary>Why the member has ended by itself.</summary>
    internal ReplicatedException? Fault => ended?.Exception?.InnerException as ReplicatedException;

    /// <summary>Cancelled when the host begins to stop. Its web server would wait for the requests that stream a subscription.</summary>
    internal CancellationToken HostStopping { get; init; }

    /// <summary>The start, while it is under way. A host runs beside a long one, and its calls wait for that.</summary>
    internal Task? Starting => handle is null && starting is { IsCompleted: false } start && !isDisposed ? start : null;

    internal ReplicaHandle Handle
    {
        get
        {
            // The start waits for a callback.
            if (Starting is Task start && !Threads.IsInCallback)
            {
                start.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing).GetAwaiter().GetResult();
            }
            return handle ?? throw Absence();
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
        // The stop waits for this callback.
        return Threads.IsInCallback ? default : new(stopped);
    }

    internal Binding<TCommand, TAnswer> Typed<TCommand, TAnswer>() => (Binding<TCommand, TAnswer>)application.Binding;

    /// <summary>A call that has met the disposal of the handle fails like one that came after it.</summary>
    internal Exception Translate(Exception error) => error is ObjectDisposedException && handle is null ? Absence() : error;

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
        lock (gate)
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

    private Exception Absence() => isDisposed ? new ObjectDisposedException($"IReplicated<{application.State.Name}>") : Errors.Stopped();

    private bool Start(ReplicatedSettings settings, string[] pairs)
    {
        Errors.CheckLibrary();
        int status = Native.rsl_replica_start(StateCallbacks.Table(application), pairs, (nuint)pairs.Length / 2, out ReplicaHandle started);
        Errors.Check(status, application, settings);
        lock (gate)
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

    /// <summary>The call in flight refers to this object, so the garbage collector never stops a member.</summary>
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
