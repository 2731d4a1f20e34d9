// A unit test needs no member: it can call Apply itself, and can fake IReplicated.

using System.Reflection;

namespace Tests;

static class DoubleTests
{
    [Test]
    static async Task ApplyRunsAtAChosenTime()
    {
        Function<long, DateTimeOffset> state = new(seconds => Applying.Current!.Value.Time.AddSeconds(seconds));
        Applying epoch = Applying.At(DateTimeOffset.UnixEpoch);
        Equal(DateTimeOffset.UnixEpoch.AddSeconds(5), epoch.Run(() => state.Apply(5)));
        Equal((2u, 0u), epoch.Run(() => ((epoch with { SetVersion = 2 }).Run(() => Applying.Current!.Value.SetVersion), Applying.Current!.Value.SetVersion)));
        Equal(null, await Task.Run(async () =>
        {
            await Throws<DivideByZeroException>(() => epoch.Run<Task>(() => throw new DivideByZeroException()));
            return Applying.Current;
        }));
    }

    [Test]
    static async Task AFakeGetsEveryWrite()
    {
        await using Fake fake = new();
        IReplicated<Sum> member = fake;
        Equal(1, await member.WriteAsync(1L));
        Equal(3, await member.WriteOnceAsync(new(7, 1), 2L));
        Equal(new RequestId(7, 1), fake.LastOptions.Id);
        Equal(6, await member.WriteIdempotentAsync("key", default, TimeSpan.FromHours(1), 3L));
        Check(await member.WriteManyAsync([4L, 5L]) is [10, 15]);
        Equal(15, await member.ReadAsync(sum => sum.Value));
        Equal(Advice.Retry, (await Fails(Failure.Busy, async () => await member.WriteAsync(0L))).Advice);
        Contains("SubscribeUntypedAsync", (await Throws<NotSupportedException>(async () => await member.SubscribeAsync((Sum sum) => 0).FirstAsync())).Message);
        Equal(0, await DispatchProxy.Create<IReplicated<Sum>, Forwarding>().WriteAsync(1L));
    }

    [Test]
    static async Task ADecoratorCanPassEveryCallToARealMember()
    {
        await using var set = await TestSet.StartAsync<Sum>(1);
        IReplicated<Sum> decorated = DispatchProxy.Create<IReplicated<Sum>, Forwarding>();
        ((Forwarding)decorated).Target = set[0];
        Position from = (await decorated.FollowAsync(sum => sum.Value)).Next;
        await using var updates = decorated.SubscribeAsync((Sum sum) => sum.Value + 1).GetAsyncEnumerator();
        Check(await updates.MoveNextAsync() && updates.Current is { HasState: true, State: 1 });
        Equal(5, await decorated.WriteAsync(5L));
        Check(await updates.MoveNextAsync() && updates.Current is { Applied.Command: 5, Answer: 5 });
        Equal(5, (await decorated.StreamAsync(from).FirstAsync()).Command);
        Contains("A command is a Int64", (await Throws<ArgumentException>(() => decorated.WriteUntypedAsync("five", default))).Message);
    }

    sealed class Fake : IReplicated<Sum>
    {
        private readonly Sum state = new();

        public WriteOptions LastOptions { get; private set; }

        public Task<object?> WriteUntypedAsync(object command, WriteOptions options, CancellationToken cancellationToken = default)
        {
            LastOptions = options;
            return command is 0L
                ? throw new ReplicatedException(Failure.Busy, isNotExecuted: true, "Too many requests wait.")
                : Task.FromResult<object?>(state.Apply((long)command));
        }

        public Task<T> ReadAsync<T>(Func<Sum, T> read, CancellationToken cancellationToken = default) => Task.FromResult(read(state));

        public void Dispose() => state.Dispose();

        public ValueTask DisposeAsync() => default;
    }

#pragma warning disable CA1852 // The proxy derives from it.
    /// <summary>Without a target it returns null, like a mock without a setup.</summary>
    class Forwarding : DispatchProxy
#pragma warning restore CA1852
    {
        public object? Target { get; set; }

        protected override object? Invoke(MethodInfo? targetMethod, object?[]? args) => Target is null ? null : targetMethod!.Invoke(Target, args);
    }
}
