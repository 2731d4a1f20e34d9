// Starts and stops a member with its host, and reports its health.

using Microsoft.Extensions.Diagnostics.HealthChecks;
using Microsoft.Extensions.Hosting;

namespace Rsl;

internal sealed class HostedMember<TState>(Replica<TState> replica, ReplicatedSettings settings)
    : IHostedLifecycleService, IHealthCheck, IAsyncDisposable, IDisposable
{
    private Task? start;

    internal Replica<TState> Replica => replica;

    // The earliest step and the latest, so that the member runs for as long as other services and requests do.
    public Task StartingAsync(CancellationToken cancellationToken) => start ??= replica.StartAsync(settings, cancellationToken);

    // Slow requests may have used up the time of the token, and the handover is due all the same.
    public Task StoppedAsync(CancellationToken cancellationToken) => replica.StopAsync();

    // Whoever runs hosted services without a host skips the step above.
    public Task StartAsync(CancellationToken cancellationToken) => StartingAsync(cancellationToken);

    public Task StartedAsync(CancellationToken cancellationToken) => Task.CompletedTask;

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
}
