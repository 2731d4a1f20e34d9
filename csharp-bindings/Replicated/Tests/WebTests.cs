// Tests of what a web service needs: keys, subscriptions, signals, probes and the container.

using System.Diagnostics;
using System.Net;
using Microsoft.AspNetCore.Builder;
using Microsoft.Extensions.Configuration;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;

namespace Tests;

#pragma warning disable CS0618 // The tests cover the obsolete JsonState.

static class WebTests
{
    internal const string StopHostArgument = "--fail-under-a-host";

    static readonly TimeSpan Hour = TimeSpan.FromHours(1);

    [Test]
    static async Task TheBytesOfARequestDecideWhetherItIsARetry()
    {
        await using var set = await TestSet.StartAsync<Bank>(1, Log.Quiet());
        byte[] body = [1, 2], other = [2, 1];
        Equal(7, await set[0].WriteIdempotentAsync("a", body, Hour, new Deposit(7)));
        Equal(7, await set[0].WriteIdempotentAsync("a", body, Hour, new Deposit(8)));
        await Fails(Failure.OtherCommand, async () => await set[0].WriteIdempotentAsync("a", other, Hour, new Deposit(7)));
        // An empty request is compared too.
        await Fails(Failure.OtherCommand, async () => await set[0].WriteIdempotentAsync("a", default, Hour, new Deposit(7)));
        WriteOptions withoutRequest = new() { Key = new("a", Hour) { Request = null } };
        await Throws<ArgumentException>(async () => await set[0].WriteAsync(new Deposit(7), withoutRequest));
        Equal(7, await set[0].ReadAsync(bank => bank.Total));
    }

    [Test]
    static async Task AKeyIsAppliedOnceAndASubscriptionHasTheAnswers()
    {
        ReplicatedSettings settings = Log.Quiet();
        settings["KeyMemory"] = "256 B";
        await using var set = await TestSet.StartAsync<Bank>(3, settings);
        int leader = await set.LeaderAsync();
        IReplicated<Bank> follower = set[(leader + 1) % 3], other = set[(leader + 2) % 3];
        var state = await follower.SubscribeAsync((Bank bank) => bank.Total).FirstAsync();
        Check(state is { HasState: true, State: 0 });

        Equal(7, await follower.WriteIdempotentAsync("a", new byte[] { 7 }, Hour, new Deposit(7)));
        Equal(7, await other.WriteIdempotentAsync("a", new byte[] { 7 }, Hour, new Deposit(7)));
        await Fails(Failure.OtherCommand, async () => await other.WriteIdempotentAsync("a", new byte[] { 8 }, Hour, new Deposit(8)));
        Equal(Advice.Retry, (await Fails(Failure.KeysFull, async () => await other.WriteIdempotentAsync("b", new byte[] { 8 }, Hour, new Deposit(8)))).Advice);
        Contains("empty", (await Fails(Failure.Invalid, async () => await other.WriteIdempotentAsync("", new byte[] { 8 }, Hour, new Deposit(8)))).Message);
        Contains("retention", (await Fails(Failure.Invalid, async () => await other.WriteIdempotentAsync("b", new byte[] { 8 }, default, new Deposit(8)))).Message);

        MemberProgress before = follower.Progress;
        Task<MemberProgress> progress = follower.ProgressChangedAsync(before);
        Equal("8 6", string.Join(' ', await set[leader].WriteManyAsync([new Deposit(1), new Withdraw(2)])));
        Check((await progress).AppliedDecree > before.AppliedDecree);
        var answers = await other.SubscribeAsync((Bank bank) => bank.Total, state.Next).Take(3).Select(update => update.Answer).ToArrayAsync();
        Equal("7 8 6", string.Join(' ', answers));
        Check(await other.SubscribeAsync((Bank bank) => bank.Total, new Position(1UL << 40, 0)).FirstAsync() is { HasState: true, State: 6 });

        string? known = (await follower.LeaderChangedAsync(null))?.Id;
        Equal($"{leader}", known);
        await set.StopAsync(leader);
        while (known is null || known == $"{leader}")
        {
            known = (await follower.LeaderChangedAsync(known))?.Id;
        }
    }

    [Test]
    static async Task TheProbesAnswerDuringALongLoadAndCallsWaitForIt()
    {
        using Place place = new();
        using ManualResetEventSlim mayLoad = new();
        await using WebApplication app = Build(place, mayLoad, out string url);
        var slow = app.Services.GetRequiredService<IReplicated<Slow>>();
        Task start = app.StartAsync();
        using HttpClient client = new(new SocketsHttpHandler { UseProxy = false });
        await Until(() => client.GetAsync($"{url}/healthz").ContinueWith(got => got.IsCompletedSuccessfully && got.Result.IsSuccessStatusCode).Result);
        using HttpResponseMessage ready = await client.GetAsync($"{url}/readyz");
        Equal(HttpStatusCode.ServiceUnavailable, ready.StatusCode);
        Contains("loads its state", await ready.Content.ReadAsStringAsync());
        await Fails(Failure.NotTaken, async () => await slow.WriteAsync(1, new WriteOptions { Timeout = TimeSpan.FromMilliseconds(10) }));

        (Task<long> write, Task<int> read) = (slow.WriteAsync(1).AsTask(), slow.ReadAsync(_ => 5));
        Task<long> patient = slow.WriteAsync(1, new WriteOptions { Timeout = TimeSpan.MaxValue }).AsTask();
        Task atLeader = slow.WriteAsync(1, new WriteOptions { AtLeader = true }).AsTask();
        mayLoad.Set();
        await start;
        Check(await patient > 0);
        await atLeader.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        Check(atLeader.Exception?.InnerException is null or ReplicatedException { Failure: Failure.NotLeader });
        Check(await write > 0 && await read == 5 && Applying.Current is null);
        Contains("rsl_replica_info", await client.GetStringAsync($"{url}/metrics"));
        Task<int> updates = slow.SubscribeAsync((Slow _) => 0).CountAsync().AsTask();
        await app.StopAsync();
        Check(await updates <= 1);
    }

    [Test]
    static Task StopHostEndsTheHostWithItsMember() => FailUnderAHost("--Rsl:StopHost=true");

    // The test runs alone, because it shares Environment.ExitCode with the one above.
    [Test(Alone = true)]
    static async Task StopHostGivesAWindowsServiceItsExitCode()
    {
        using Place place = new();
        ServiceLifetime lifetime = new();
        HostApplicationBuilder builder = Host.CreateApplicationBuilder(
            [$"--Rsl:Directory={place.Path}", "--Rsl:Id=1", $"--Rsl:Members=1@{place.Address}", "--Rsl:StopHost=true"]);
        builder.Logging.ClearProviders();
        builder.Services.AddSingleton<IHostLifetime>(lifetime);
        builder.Services.AddReplicated(builder.Configuration.GetSection("Rsl"), _ => new Function<long, long>(_ => throw new FormatException()));
        using IHost host = builder.Build();
        await host.StartAsync();
        await Throws<ReplicatedException>(async () => await host.Services.GetRequiredService<IReplicated<Function<long, long>>>().WriteAsync(1));
        await host.WaitForShutdownAsync();
        Environment.ExitCode = 0;
        Equal(1, lifetime.Reported);
    }

    // The native library does not see a variable that .NET sets in its own process.
    [Test]
    static async Task TheVariableStopsTheHostInOrder()
    {
        ProcessStartInfo start = new(Environment.ProcessPath!);
        start.ArgumentList.Add(typeof(WebTests).Assembly.Location);
        start.ArgumentList.Add(StopHostArgument);
        start.Environment["RSL_STOP_HOST"] = "on";
        using Process child = Process.Start(start)!;
        await child.WaitForExitAsync();
        Equal(42, child.ExitCode);
    }

    /// <summary>Lets a member fail, and returns when its host has stopped in order.</summary>
    internal static async Task FailUnderAHost(string setting)
    {
        using Place place = new();
        using ManualResetEventSlim mayLoad = new(initialState: true);
        await using WebApplication app = Build(place, mayLoad, out _, setting);
        await app.StartAsync();
        await Throws<ReplicatedException>(async () => await app.Services.GetRequiredService<IReplicated<Slow>>().WriteAsync(-1));
        await app.WaitForShutdownAsync();
        Equal(1, Environment.ExitCode);
        Environment.ExitCode = 0;
    }

    static WebApplication Build(Place place, ManualResetEventSlim mayLoad, out string url, params string[] more)
    {
        url = $"http://127.0.0.1:{Place.FreePorts()}";
        WebApplicationBuilder builder = WebApplication.CreateSlimBuilder(
            [$"--Urls={url}", $"--Rsl:Directory={place.Path}", "--Rsl:Id=1", $"--Rsl:Members=1@{place.Address}", .. more]);
        builder.Logging.ClearProviders();
        builder.Services.AddSingleton(mayLoad).AddReplicated<Slow>(builder.Configuration.GetSection("Rsl"));
        WebApplication app = builder.Build();
        app.MapReplicated();
        return app;
    }

    /// <summary>It stands for ServiceBase, which runs only on Windows.</summary>
    class Service
    {
        public int ExitCode { get; set; }
    }

    /// <summary>Like WindowsServiceLifetime, it reports the code of its base class when the host stops.</summary>
    sealed class ServiceLifetime : Service, IHostLifetime
    {
        public int? Reported { get; private set; }

        public Task WaitForStartAsync(CancellationToken cancellationToken) => Task.CompletedTask;

        public Task StopAsync(CancellationToken cancellationToken) => Task.FromResult(Reported = ExitCode);
    }

    /// <summary>The container builds it. It answers with the decree of the command.</summary>
    sealed class Slow : JsonState<long>, IReplicatedState<long, long>
    {
        public Slow(ManualResetEventSlim mayLoad) => mayLoad.Wait();

        public long Apply(long command) => command < 0 ? throw new FormatException() : (long)Applying.Current!.Value.Position.Decree;
    }
}
