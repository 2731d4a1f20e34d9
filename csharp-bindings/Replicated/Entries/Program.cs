// The C# member of `cargo xtask large` and `cargo xtask bulk`. The first describes its arguments and its lines.
using System.Buffers.Binary;
using System.Diagnostics;
using System.Globalization;
using System.Text.Json;
using Rsl;

using ILoggerFactory logs = LoggerFactory.Create(
    log => log.SetMinimumLevel(LogLevel.Warning).AddConsole(console => console.LogToStandardErrorThreshold = LogLevel.Trace));
ReplicatedSettings settings = new() { LoggerFactory = logs };
foreach (string[] pair in args.Except(["snapshot"]).Select(argument => argument.Split('=', 2)))
{
    settings[pair[0]] = pair[1];
}
await (args.Contains("prove_checkpoints=off") ? Serve<Unchecked>()
    : args.Contains("snapshot") ? Serve<WithSnapshot>()
    : Serve<Entries>());

async Task Serve<TState>()
    where TState : class, IReplicatedState<byte[], long>, new()
{
    await using IReplicated<TState> member = await Replicated.StartAsync<TState>(settings);
    while (Console.ReadLine()?.Split(' ') is [string tag, .. string[] words])
    {
        try
        {
            Console.WriteLine($"{tag} ok {await Answer(member, words)}");
        }
        catch (ReplicatedException error)
        {
            Console.WriteLine($"{tag} unknown {error.Message}");
        }
    }
}

static async Task<long> Answer<TState>(IReplicated<TState> member, string[] words)
    where TState : class, IReplicatedState<byte[], long>
{
    static long Number(string word) => long.Parse(word, CultureInfo.InvariantCulture);
    switch (words)
    {
        case ["write", string first, string count, string padding]:
            byte[] command = new byte[16 + Number(padding)];
            BinaryPrimitives.WriteInt64LittleEndian(command, Number(first));
            BinaryPrimitives.WriteInt64LittleEndian(command.AsSpan(8), Number(count));
            return await member.WriteAsync(command, new WriteOptions { Timeout = TimeSpan.FromSeconds(100) });
        case ["read"]:
            return await member.ReadAsync(_ => 0);
        case ["digest"]:
            return member.ReadLocal(state => Timing.Of(() => ((IDigestState)state).Digest()));
        case ["save" or "load" or "plain-save" or "plain-load"]:
            return member.ReadLocal(state => Timing.OfBytes((Entries)(object)state, words[0]));
        case ["allocated"]:
            return GC.GetTotalAllocatedBytes(precise: true);
        case ["run"]:
            return (long)member.Progress.Loads;
        case ["lead", string id]:
            await member.TransferLeadershipAsync(id);
            return 0;
        default:
            throw new ArgumentException("no such call", nameof(words));
    }
}

/// <summary>Measures in microseconds.</summary>
internal static class Timing
{
    private static readonly MemoryStream Saved = new();

    internal static long Of(Action work)
    {
        // The garbage of earlier calls is no cost of this one.
        GC.Collect();
        Stopwatch time = Stopwatch.StartNew();
        work();
        return (long)time.Elapsed.TotalMicroseconds;
    }

    /// <summary>Times a save into memory or a load from there, by the state helper or by System.Text.Json alone.</summary>
    internal static long OfBytes(Entries state, string verb)
    {
        Saved.Position = 0;
        if (verb.EndsWith("save", StringComparison.Ordinal))
        {
            Saved.SetLength(0);
        }
        return Of(verb switch
        {
            "save" => () => state.Save(Saved),
            "load" => () => new Entries().Load(Saved),
            "plain-save" => () => JsonSerializer.Serialize(Saved, state.Data),
            _ => () => JsonSerializer.Deserialize<Dictionary<long, string>>(Saved),
        });
    }
}

internal class Entries : RecordState<Dictionary<long, string>>, IReplicatedState<byte[], long>
{
    public long Apply(byte[] command)
    {
        long first = BinaryPrimitives.ReadInt64LittleEndian(command);
        long count = BinaryPrimitives.ReadInt64LittleEndian(command.AsSpan(8));
        for (long key = first; key < first + count; key++)
        {
            Data[key] = new string('x', 100);
        }
        return Data.Count;
    }
}

internal sealed class WithSnapshot : Entries, ISnapshotState;

/// <summary>The same state without a digest.</summary>
internal sealed class Unchecked : IReplicatedState<byte[], long>
{
    private readonly Entries entries = new();

    public long Apply(byte[] command) => entries.Apply(command);

    public void Save(Stream stream) => entries.Save(stream);

    public void Load(Stream stream) => entries.Load(stream);
}
