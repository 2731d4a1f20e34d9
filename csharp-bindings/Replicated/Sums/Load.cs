// The call `load` of this member.
using System.Diagnostics;
using Rsl;

/// <summary>One measurement, which begins when this is created.</summary>
internal sealed class Load(IReplicated<Sums> member, int tasks, long milliseconds, byte[] bytes)
{
    /// <summary>A read that blocks costs about as much as reading the clock.</summary>
    private const int ReadsPerClock = 100;

    private static readonly TimeSpan Retention = TimeSpan.FromSeconds(10);
    private static readonly TimeSpan MaxAge = TimeSpan.FromSeconds(5);

    private readonly Stopwatch time = Stopwatch.StartNew();

    private bool IsOver => time.ElapsedMilliseconds >= milliseconds;

    /// <summary>Measures how often a feature works per second.</summary>
    internal async Task<ulong> PerSecond(string feature)
    {
        Func<Sums, byte[]> copy = _ => bytes.AsSpan().ToArray();
        long count = feature switch
        {
            "write" => await Write(),
            "keyed" => await Repeat((prefix, number) => member.WriteIdempotentAsync($"{prefix}{number}", bytes, Retention, bytes)),
            "read" => await Repeat((_, _) => new ValueTask<byte[]>(member.ReadAsync(copy))),
            "recent" => RepeatHere(() => member.ReadRecent(MaxAge, copy)),
            "local" => RepeatHere(() => member.ReadLocal(copy)),
            "subscription" => await Subscribe(),
            _ => throw new ArgumentException("no such feature", nameof(feature)),
        };
        return (ulong)(count / time.Elapsed.TotalSeconds);
    }

    private Task<long> Write() => Repeat((_, _) => member.WriteAsync(bytes));

    /// <summary>Repeats a call in each task. It gets a text that no other task of any load has, and its own number.</summary>
    private async Task<long> Repeat<T>(Func<string, long, ValueTask<T>> call)
    {
        async Task<long> Run(string prefix)
        {
            long count = 0;
            for (; !IsOver; count++)
            {
                await call(prefix, count);
            }
            return count;
        }
        long run = DateTime.UtcNow.Ticks;
        return (await Task.WhenAll(Enumerable.Range(0, tasks).Select(task => Run($"{run}-{task}-")))).Sum();
    }

    private long RepeatHere(Func<byte[]> read)
    {
        long count = 0;
        for (; count % ReadsPerClock != 0 || !IsOver; count++)
        {
            read();
        }
        return count;
    }

    /// <summary>Returns how many commands a subscriber gets while the tasks write.</summary>
    private async Task<long> Subscribe()
    {
        await using IAsyncEnumerator<Update<ulong, byte[], ulong>> updates = member.SubscribeAsync((Sums sums) => sums.Values[0]).GetAsyncEnumerator();
        await updates.MoveNextAsync();
        async Task<long> Receive()
        {
            long count = 0;
            while (!IsOver && await updates.MoveNextAsync())
            {
                count += updates.Current.HasState ? 0 : 1;
            }
            return count;
        }
        Task<long> received = Receive();
        await Write();
        // The subscriber may be waiting for a command.
        await member.WriteAsync(bytes);
        return await received;
    }
}
