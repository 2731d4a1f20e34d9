// Starts and stops a member with its host, and reports its health.

using Microsoft.Extensions.Diagnostics.HealthChecks;
using Microsoft.Extensions.Hosting;

namespace Rsl;

internal sealed class HostedMember<TState>(
    Replica<TState> replica, ReplicatedSettings settings, IHostApplicationLifetime? hostToStop, IServiceProvider services)
    : IHostedLifecycleService, IHealthCheck, IAsyncDisposable, IDisposable
{
    /// <summary>The host waits this long for the member before it starts its web server, which has to answer the liveness probe.</summary>
    private static readonly TimeSpan HeadStart = TimeSpan.FromSeconds(1);

    private Task? start;

    internal Replica<TState> Replica => replica;

    // The member starts in the host's first phase and stops in its last, so that it runs for as long as other services and requests do.
    public async Task StartingAsync(CancellationToken cancellationToken)
    {
        start ??= Start(cancellationToken);
        await await Task.WhenAny(start, Task.Delay(HeadStart, CancellationToken.None)).ConfigureAwait(false);
    }

    // The token is ignored. Slow requests may have used up its time, and the member must still hand over the leadership.
    public Task StoppedAsync(CancellationToken cancellationToken) => replica.StopAsync();

    // Code that runs hosted services without a host does not call StartingAsync.
    public Task StartAsync(CancellationToken cancellationToken) => start is null ? start = Start(cancellationToken) : Task.CompletedTask;

    public Task StartedAsync(CancellationToken cancellationToken) => start ?? Task.CompletedTask;

    public Task StoppingAsync(CancellationToken cancellationToken) => Task.CompletedTask;

    public Task StopAsync(CancellationToken cancellationToken) => Task.CompletedTask;

    public Task<HealthCheckResult> CheckHealthAsync(HealthCheckContext context, CancellationToken cancellationToken = default) =>
        Task.FromResult(replica.CheckHealth() switch
        {
            (Readiness.Ready, _) => HealthCheckResult.Healthy(),
            // A restart would not help, so this must not fail a probe of liveness.
            (Readiness.Waits, string why) => HealthCheckResult.Degraded(why),
            (_, string why) => HealthCheckResult.Unhealthy(why, replica.Fault?.InnerException),
        });

    public ValueTask DisposeAsync() => replica.DisposeAsync();

    public void Dispose() => replica.Dispose();

    private async Task Start(CancellationToken token)
    {
        await replica.StartAsync(settings, token).ConfigureAwait(false);
        if (hostToStop is not null)
        {
            _ = replica.EndedAsync(CancellationToken.None).ContinueWith(StopHost, TaskScheduler.Default);
        }
    }

    private void StopHost(Task ended)
    {
        if (ended.Exception is not null && replica.Fault is not null)
        {
            Environment.ExitCode = 1;
            try
            {
                // WindowsServiceLifetime reports a code of its own, and Windows never restarts a service after a 0. Its type is in a
                // package that this one does not need. The container is asked this late because a lifetime may depend on the member.
                object? lifetime = services.GetService(typeof(IHostLifetime));
                lifetime?.GetType().GetProperty("ExitCode", typeof(int))?.SetValue(lifetime, 1);
            }
            finally
            {
                hostToStop?.StopApplication();
            }
        }
    }
}
