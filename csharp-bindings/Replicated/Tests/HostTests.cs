// Tests of a member in a host: its configuration, log, metrics and health.

using System.Collections.Concurrent;
using System.Diagnostics.Metrics;
using Microsoft.Extensions.Configuration;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Diagnostics.HealthChecks;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;

namespace Tests;

static class HostTests
{
    [Test]
    static async Task AHostRunsAMemberWithMetrics()
    {
        using Place place = new();
        HostApplicationBuilder builder = Builder(place);
        builder.Services.AddReplicated<Bank>(builder.Configuration.GetSection("Rsl"));
        using IHost host = builder.Build();
        var bank = host.Services.GetRequiredService<IReplicated<Bank>>();
        await Fails(Failure.Stopped, async () => await bank.WriteAsync(new Deposit(1)));

        ConcurrentDictionary<string, double> seen = [];
        using MeterListener listener = new();
        listener.InstrumentPublished = (instrument, _) =>
        {
            if (instrument.Meter.Scope == host.Services.GetRequiredService<IMeterFactory>())
            {
                listener.EnableMeasurementEvents(instrument);
            }
        };
        listener.SetMeasurementEventCallback<long>((instrument, value, _, _) => seen[instrument.Name] = value);
        listener.SetMeasurementEventCallback<double>((instrument, value, tags, _) => seen[$"{instrument.Name} {tags[^1].Value}"] = value);
        listener.Start();
        await host.StartAsync();

        (Command command, CancellationToken token) = (new Deposit(5), CancellationToken.None);
        long balance = await bank.WriteAsync(command, token);
        long total = await bank.ReadAsync(b => b.Total, token);
        Equal((5L, 5L), (balance, total));
        await Until(() => Health(host).Status == HealthStatus.Healthy);
        listener.RecordObservableInstruments();
        Check(seen["rsl.leader"] == 1 && seen["rsl.members"] == 1 && seen["rsl.applied_decree"] > 0 && seen["rsl.write.duration Ok"] > 0);
        Contains(place.Address, Replicated.PrometheusMetrics());

        await host.StopAsync();
        await Fails(Failure.Stopped, async () => await bank.WriteAsync(command, token));
        Equal(HealthStatus.Unhealthy, Health(host).Status);
    }

    [Test]
    static async Task AMemberThatEndsIsLoggedAndUnhealthy()
    {
        using Place place = new();
        HostApplicationBuilder builder = Builder(place);
        builder.Services.AddSingleton(new Action<long>(_ => throw new FormatException("bad luck")));
        builder.Services.AddReplicated(
            builder.Configuration.GetSection("Rsl"), services => new Sum { OnApply = services.GetService<Action<long>>() });
        using IHost host = builder.Build();
        await host.StartAsync();
        var sum = host.Services.GetRequiredService<IReplicated<Sum>>();
        Check(!(await Throws<ReplicatedException>(async () => await sum.WriteAsync(1))).IsNotExecuted);
        await Fails(Failure.Failed, () => sum.EndedAsync());
        Check(place.Log.Entries.Any(entry => entry is { Level: LogLevel.Critical, Cause: FormatException }));
        Check(Health(host) is { Status: HealthStatus.Unhealthy, Exception: FormatException });
        // The probes show these texts to anybody, and the message of an exception can hold the service's data.
        await Until(() => sum.CheckHealth().Reason.Contains("its application has failed"));
        foreach (string shown in new[] { sum.CheckHealth().Reason, Health(host).Description! })
        {
            Contains("its log says why", shown);
            Check(!shown.Contains("bad luck") && !shown.Contains(nameof(FormatException)), shown);
        }
        Check(!host.Services.GetRequiredService<IHostApplicationLifetime>().ApplicationStopping.IsCancellationRequested);
        await host.StopAsync();
    }

    [Test]
    static async Task AMemberThatWaitsIsDegraded()
    {
        using Place place = new(), absent = new();
        HostApplicationBuilder builder = Builder(place, $"Members:1=2@{absent.Address}");
        builder.Services.AddReplicated<Sum>(builder.Configuration.GetSection("Rsl"));
        using IHost host = builder.Build();
        await host.StartAsync();
        Equal(HealthStatus.Degraded, Health(host).Status);
        await host.StopAsync();
    }

    [Test]
    static async Task AWrongSettingFailsTheStartUnderItsName()
    {
        foreach ((string entry, string name) in new[]
        {
            ("ElektionDelay=3 s", "Rsl:ElektionDelay"),
            ("Election:Delay=00:00:03", "Rsl:Election:Delay"),
            ("max-logs=-1", "Rsl:max-logs"),
            ("heartbeat.interval=1 s", "Rsl:heartbeat.interval"),
            ("Tls:Thumbprints:0=12", "Rsl:Tls:Thumbprints"),
            ("Members:1=127.0.0.1:4000", "Rsl:Members"),
            ("Members=1@127.0.0.1:4000", "Rsl:Members:0"),
            ("Members:1:Port=4000", "Rsl:Members:1:Port"),
            ("Directory=", "\"Rsl\""),
            ("Id=1\0", "Rsl:Id"),
        })
        {
            using Place place = new();
            HostApplicationBuilder builder = Builder(place, entry);
            builder.Services.AddReplicated<Sum>(builder.Configuration.GetSection("Rsl"));
            using IHost host = builder.Build();
            Contains(name, (await Fails(Failure.WrongSetting, () => host.StartAsync())).Message);
        }
    }

    [Test]
    static void MembersHaveSeveralForms()
    {
        foreach (string members in new[]
        {
            """ "1@a:1,2@b:2" """,
            """["1@a:1", "2@b:2"]""",
            """[{"Id": 1, "Address": "a:1"}, {"id": "2", "address": "b:2"}]""",
            """{"1": "a:1", "2": "b:2"}""",
        })
        {
            using MemoryStream json = new(System.Text.Encoding.UTF8.GetBytes($$$"""{"Members": {{{members}}}, "Read": {"Timeout": "1 s"}}"""));
            ReplicatedSettings settings = ReplicatedSettings.From(new ConfigurationBuilder().AddJsonStream(json).Build());
            Equal(("1@a:1,2@b:2", "1 s"), (settings.Members, settings["read-timeout"]));
        }
    }

    [Test]
    static async Task ALaterArrayReplacesAnEarlierOne()
    {
        using Place place = new(), absent = new();
        HostApplicationBuilder builder = Builder(place, $"Members:1=2@{absent.Address}");
        builder.Configuration.AddCommandLine([$"Rsl:Members:0=1@{place.Address}"]);
        builder.Services.AddReplicated<Sum>(builder.Configuration.GetSection("Rsl"));
        using IHost host = builder.Build();
        await host.StartAsync();
        Equal(1, host.Services.GetRequiredService<IReplicated<Sum>>().Members.Count);
        await host.StopAsync();

        string[] first = ["Members:0:Id=1", "Members:0:Address=a:1", "Members:1:Id=2", "Members:1:Address=b:2"];
        Equal("1@c:3,2@b:2", ReplicatedSettings.From(new ConfigurationBuilder().AddCommandLine(first).AddCommandLine(["Members:0:Address=c:3"]).Build()).Members);
    }

    [Test]
    static void GenericStatesHaveDistinctHealthChecks()
    {
        IConfiguration empty = new ConfigurationBuilder().Build();
        using ServiceProvider services = new ServiceCollection().AddReplicated<Tagged<int>>(empty).AddReplicated<Tagged<string>>(empty).BuildServiceProvider();
        var checks = services.GetRequiredService<Microsoft.Extensions.Options.IOptions<HealthCheckServiceOptions>>().Value.Registrations;
        Equal("rsl:Tagged<Int32> rsl:Tagged<String>", string.Join(' ', checks.Select(check => check.Name)));
    }

    sealed class Tagged<T> : Sum;

    static HostApplicationBuilder Builder(Place place, params string[] more)
    {
        HostApplicationBuilder builder = Host.CreateEmptyApplicationBuilder(null);
        builder.Logging.AddProvider(place.Log);
        string[] entries = [$"Directory={place.Path}", "Id=1", $"Members:0=1@{place.Address}", .. more];
        builder.Configuration.AddCommandLine([.. entries.Select(entry => $"Rsl:{entry}")]);
        return builder;
    }

    static HealthReportEntry Health(IHost host) =>
        host.Services.GetRequiredService<HealthCheckService>().CheckHealthAsync(check => check.Tags.Contains("rsl")).Result.Entries.Single().Value;
}
