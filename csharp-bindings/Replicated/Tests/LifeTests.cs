// Tests of how a member starts and ends.

using System.Diagnostics;
using System.Runtime.CompilerServices;

namespace Tests;

static class LifeTests
{
    internal const string ExitArgument = "--exit-with-writes-in-flight";

    internal static async Task<int> ExitWithWritesInFlight(string directory)
    {
        var sum = await Replicated.StartAsync<Sum>(new() { Directory = directory, Id = "1", Members = $"1@127.0.0.1:{Place.FreePorts()}" });
        await sum.WriteAsync(1);
        await Task.WhenAny(Enumerable.Range(0, 2000).Select(_ => sum.WriteAsync(1).AsTask()));
        _ = sum.WriteAsync(1).AsTask();
        return 42;
    }

    [Test]
    static async Task AProcessKeepsItsExitCode()
    {
        using Place place = new();
        using Process child = Process.Start(Environment.ProcessPath!, [typeof(LifeTests).Assembly.Location, ExitArgument, place.Path]);
        await child.WaitForExitAsync();
        Equal(42, child.ExitCode);
    }

    [Test]
    static async Task AnExceptionInApplyEndsOnlyThatMember()
    {
        Sum? victim = null;
        Sum Create()
        {
            Sum? own = null;
            return own = new() { OnApply = _ => _ = own == victim ? throw new FormatException("bad luck") : 0 };
        }
        await using var set = await TestSet.StartAsync(3, Create, Log.Quiet());
        (victim, Position next) = await set[0].FollowAsync(sum => sum);
        Task ended = set[0].EndedAsync();
        await set[1].WriteOnceAsync(new(1, 1), 5);
        ReplicatedException why = await Fails(Failure.Failed, () => ended);
        Contains($"at {(await set[1].StreamAsync(next).FirstAsync()).Position} has thrown System.FormatException: bad luck", why.Message);
        Check(why.InnerException is FormatException);
        MemberHealth health = set[0].CheckHealth();
        Equal(Readiness.Fails, health.Readiness);
        Check(!health.Reason.Contains("bad luck"), health.Reason);
        Equal(6, await set[2].WriteOnceAsync(new(1, 2), 1));
    }

    [Test]
    static async Task AFactoryMustMakeANewState()
    {
        using Place place = new();
        ReplicatedException error = await Fails(Failure.Failed, () => Replicated.StartAsync<Sum>(place.Alone(), () => throw new FormatException()));
        Check(error.InnerException is FormatException);
        Sum only = new(), single = new();
        Contains("used before", (await Fails(Failure.Failed, async () =>
        {
            await using (var first = await Replicated.StartAsync(place.Alone(), () => single))
            {
                await first.WriteAsync(1);
            }
            await Replicated.StartAsync(place.Alone(), () => single);
        })).Message);
        Contains("used before", (await Fails(Failure.Failed, () => TestSet.StartAsync(2, () => only, Log.Quiet()))).Message);
    }

    [Test]
    static async Task ACancelledStartEndsTheMember()
    {
        using Place place = new();
        await using (var first = await Replicated.StartAsync<Sum>(place.Alone()))
        {
            await first.WriteAsync(3);
            await first.CheckpointAsync();
        }
        using CancellationTokenSource cancel = new();
        using ManualResetEventSlim mayGo = new();
        int states = 0;
        Sum Slow()
        {
            Interlocked.Increment(ref states);
            return new() { OnLoad = _ => { cancel.Cancel(); mayGo.Wait(); }, OnDispose = () => Interlocked.Decrement(ref states) };
        }
        await Throws<OperationCanceledException>(() => Replicated.StartAsync(place.Alone(), Slow, cancel.Token));
        mayGo.Set();
        await Until(() => states == 0);
        await using var again = await Replicated.StartAsync<Sum>(place.Alone());
        Equal(4, await again.WriteAsync(1));
    }

    [Test]
    static async Task DisposalCompletesEveryCall()
    {
        using Place place = new();
        long applied = 0;
        int states = 0;
        Sum Create()
        {
            Interlocked.Increment(ref states);
            return new() { OnApply = _ => applied++, OnDispose = () => Interlocked.Decrement(ref states) };
        }
        var sum = await Replicated.StartAsync(place.Alone(), Create);
        Task ended = sum.EndedAsync(), stream = sum.StreamAsync((await sum.FollowAsync(_ => 0)).Next).CountAsync().AsTask();
        async Task<long> WriteUntilTheEnd()
        {
            for (long answered = 0; ; answered++)
            {
                try
                {
                    await sum.WriteAsync(1);
                }
                catch (Exception error) when (error is ObjectDisposedException or ReplicatedException { IsNotExecuted: true })
                {
                    return answered;
                }
            }
        }
        Task<long[]> writers = Task.WhenAll(Enumerable.Range(0, 16).Select(_ => Task.Run(WriteUntilTheEnd)));
        await Until(() => applied > 100);
        await Task.WhenAll(Task.Run(sum.Dispose), sum.DisposeAsync().AsTask());
        Equal(0, states);
        Equal(applied, (await writers).Sum());
        await ended;
        Check(await Throws<Exception>(() => stream) is ObjectDisposedException or ReplicatedException { Failure: Failure.Stopped });
        await Throws<ObjectDisposedException>(async () => await sum.WriteAsync(1));
        await Throws<ObjectDisposedException>(() => sum.ReadAsync(state => state.Value));
        await Throws<ObjectDisposedException>(() => Task.FromResult(sum.ReadLocal(state => state.Value)));
        await Throws<ObjectDisposedException>(() => Task.FromResult(sum.Progress));
        await Throws<ObjectDisposedException>(() => sum.CheckpointAsync());
    }

    [Test]
    static async Task ACallbackMayDispose()
    {
        foreach (string where in new[] { "apply", "read", "local" })
        {
            using Place place = new();
            IReplicated<Sum>? sum = null;
            sum = await Replicated.StartAsync(place.Alone(), () => new Sum { OnApply = _ => sum!.Dispose() });
            await sum.ReadyAsync();
            long Dispose(Sum state)
            {
                sum.Dispose();
                return state.Value + 1;
            }
            Equal(1, where switch { "apply" => await sum.WriteAsync(1), "read" => await sum.ReadAsync(Dispose), _ => sum.ReadLocal(Dispose) });
            await Throws<ObjectDisposedException>(async () => await sum.WriteAsync(1));
            await sum.DisposeAsync();
        }
    }

    [Test]
    static async Task ATestSetIsDisposedWithCallsInFlight()
    {
        // No timeout ends the calls during the test.
        ReplicatedSettings settings = Log.Quiet();
        settings["ReadTimeout"] = "1 h";
        var set = await TestSet.StartAsync<Sum>(3, settings);
        await set.PartitionAsync(0);
        Task write = set[0].WriteAsync(1, new WriteOptions { Timeout = TimeSpan.FromHours(1) }).AsTask();
        Task read = set[0].ReadAsync(sum => sum.Value);
        await set.DisposeAsync();
        await Throws<ReplicatedException>(() => write);
        await Throws<ReplicatedException>(() => read);
        await Throws<ObjectDisposedException>(() => set.WriteAsync(1));
        await Throws<ObjectDisposedException>(async () => await set[1].WriteAsync(1));
    }

    [Test]
    static async Task TheCollectorEndsAForgottenTestSetButNoMember()
    {
        using Place place = new();
        StrongBox<int> states = new();
        Sum Create()
        {
            Interlocked.Increment(ref states.Value);
            return new() { OnDispose = () => Interlocked.Decrement(ref states.Value) };
        }
        WeakReference<IReplicated<Sum>> member = await Task.Run(async () =>
        {
            await TestSet.StartAsync(1, Create);
            return new WeakReference<IReplicated<Sum>>(await Replicated.StartAsync<Sum>(place.Alone()));
        });
        await Until(() =>
        {
            GC.Collect();
            GC.WaitForPendingFinalizers();
            return states.Value == 0;
        });
        Check(member.TryGetTarget(out IReplicated<Sum>? sum));
        await using (sum)
        {
            Equal(1, await sum!.WriteAsync(1));
        }
    }

    [Test]
    static async Task ALoggerThatThrowsDoesNoHarm()
    {
        using Place place = new();
        place.Log.IsBroken = true;
        await using var sum = await Replicated.StartAsync<Sum>(place.Alone());
        Equal(1, await sum.WriteAsync(1));
        Check(!place.Log.Entries.IsEmpty);
    }
}
