// Maps the probes and the metrics of a host's members.

using Microsoft.AspNetCore.Diagnostics.HealthChecks;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Routing;
using Microsoft.Extensions.Diagnostics.HealthChecks;
using Rsl;

// Extensions that map routes are in this namespace by convention.
namespace Microsoft.AspNetCore.Builder;

/// <summary>The routes that a supervisor and Prometheus need.</summary>
public static class ReplicatedEndpoints
{
    /// <summary>
    /// Maps /healthz, /readyz and /metrics for all members of the host. /healthz fails only if a restart would help, and /readyz also while
    /// a member waits. Both give the reason.
    /// </summary>
    /// <returns>The group of the three routes, for instance to require a host or an authorization.</returns>
    public static IEndpointConventionBuilder MapReplicated(this IEndpointRouteBuilder endpoints)
    {
        RouteGroupBuilder group = endpoints.MapGroup("");
        group.MapHealthChecks("/healthz", Probe(whileWaiting: StatusCodes.Status200OK));
        group.MapHealthChecks("/readyz", Probe(whileWaiting: StatusCodes.Status503ServiceUnavailable));
        group.MapGet("/metrics", static context => Answer(context, Replicated.PrometheusMetrics()));
        return group;
    }

    private static HealthCheckOptions Probe(int whileWaiting) => new()
    {
        Predicate = static check => check.Tags.Contains("rsl"),
        ResultStatusCodes = { [HealthStatus.Degraded] = whileWaiting },
        ResponseWriter = static (context, report) =>
            Answer(context, string.Concat(report.Entries.Select(entry => $"{entry.Key}: {entry.Value.Description ?? "ready"}\n"))),
    };

    private static Task Answer(HttpContext context, string text)
    {
        context.Response.ContentType = "text/plain; charset=utf-8";
        return context.Response.WriteAsync(text, context.RequestAborted);
    }
}
