// The instruments of a member, in the meter "Rsl".

using System.Diagnostics;
using System.Diagnostics.Metrics;

namespace Rsl;

internal sealed class Meters : IDisposable
{
    private static readonly double[] Buckets = [0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30];

    private readonly Meter meter;
    private readonly Histogram<double> writes;
    private readonly KeyValuePair<string, object?> state;
    private readonly KeyValuePair<string, object?> member;

    /// <summary>Dispose clears this reference, because the meter of a factory keeps its instruments alive.</summary>
    private volatile Replica? replica;

    internal Meters(Replica replica, ReplicatedSettings settings)
    {
        this.replica = replica;
        (state, member) = (new("rsl.state", replica.Application.State.Name), new("rsl.member", settings.Id?.Trim()));
        meter = settings.MeterFactory?.Create(Replicated.MeterName) ?? new(Replicated.MeterName);
        writes = meter.CreateHistogram<double>(
            "rsl.write.duration", "s", "The time from a write to its outcome.", null, new() { HistogramBucketBoundaries = Buckets });
        Gauge("rsl.running", "1 until the member ends.", static current => current.Progress.HasEnded ? 0 : 1);
        Gauge("rsl.ready", "1 while the set can count on the member.", static current => current.CheckHealth().Readiness == Readiness.Ready ? 1 : 0);
        Gauge("rsl.leader", "1 while the member leads.", static current => current.Progress.IsLeader ? 1 : 0);
        Gauge("rsl.applied_decree", "The last decree that the member has applied.", static current => (long)current.Progress.AppliedDecree);
        Gauge("rsl.set_version", "The version of the set.", static current => current.Progress.SetVersion);
        Gauge("rsl.members", "The number of members of the set.", static current => current.Members.Count);
    }

    internal bool TimesWrites => writes.Enabled;

    public void Dispose()
    {
        replica = null;
        // A factory disposes its meters itself.
        if (meter.Scope is null)
        {
            meter.Dispose();
        }
    }

    /// <summary>It never throws, because it runs in a callback.</summary>
    internal void CountWrite(long startTimestamp, Exception? failure)
    {
        if (startTimestamp == 0)
        {
            return;
        }
        string outcome = failure is null ? "Ok" : (failure as ReplicatedException)?.Failure.ToString() ?? failure.GetType().Name;
        try
        {
            writes.Record(Stopwatch.GetElapsedTime(startTimestamp).TotalSeconds, state, member, new("rsl.outcome", outcome));
        }
        catch (Exception)
        {
            // An exception of a listener must not cost a write its answer.
        }
    }

    private void Gauge(string name, string description, Func<Replica, long> read) =>
        meter.CreateObservableGauge(name, () => Observe(read), description: description);

    private Measurement<long>[] Observe(Func<Replica, long> read)
    {
        try
        {
            return replica is Replica running ? [new(read(running), state, member)] : [];
        }
        catch (Exception error) when (error is ObjectDisposedException or ReplicatedException)
        {
            // The member was stopped meanwhile.
            return [];
        }
    }
}
