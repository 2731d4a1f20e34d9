// The C# member of `cargo xtask languages`, which describes its arguments and its lines.
using System.Buffers.Binary;
using Rsl;

using ILoggerFactory logs = LoggerFactory.Create(
    log => log.SetMinimumLevel(LogLevel.Warning).AddConsole(console => console.LogToStandardErrorThreshold = LogLevel.Trace));
ReplicatedSettings settings = new() { LoggerFactory = logs };
foreach (string[] pair in args.Select(argument => argument.Split('=', 2)))
{
    settings[pair[0]] = pair[1];
}
if (Environment.GetEnvironmentVariable("RESTORE") is string backup)
{
    await Replicated.RestoreAsync(backup, settings);
}
await using IReplicated<Sums> member = await Replicated.StartAsync<Sums>(settings);
while (Console.ReadLine() is string line)
{
    string[] words = line.Split(' ', 3);
    _ = Say(words[0], Answer(words[1], words.ElementAtOrDefault(2) ?? ""));
}

static async Task Say(string tag, Task<ulong> answer)
{
    try
    {
        Console.WriteLine($"{tag} ok {await answer}");
    }
    catch (Exception error)
    {
        Console.WriteLine($"{tag} {(error is ReplicatedException { IsNotExecuted: true } ? "refused" : "unknown")} {error.Message}");
    }
}

async Task<ulong> Answer(string verb, string rest)
{
    ulong[] numbers = [.. rest.Split(' ').Select(word => ulong.TryParse(word, out ulong number) ? number : 0)];
    switch (verb, numbers)
    {
        case ("write", [ulong client, ulong number, ulong key, ulong amount, ulong padding]):
            byte[] command = new byte[9 + padding];
            command[0] = (byte)key;
            BinaryPrimitives.WriteUInt64LittleEndian(command.AsSpan(1), amount);
            WriteOptions options = new() { Id = number == 0 ? null : new(client, number), Timeout = TimeSpan.FromSeconds(1) };
            return await member.WriteAsync(command, options);
        case ("read", [ulong key]):
            return await member.ReadAsync(sums => sums.Values[key]);
        case ("run", _):
            return member.Progress.Loads;
        case ("load", [ulong tasks, ulong milliseconds, ulong size, _]):
            return await new Load(member, (int)tasks, (long)milliseconds, new byte[size]).PerSecond(rest.Split(' ')[^1]);
        default:
            await (verb switch
            {
                "lead" => member.TransferLeadershipAsync(rest),
                "checkpoint" => member.CheckpointAsync(),
                "backup" => member.BackupAsync(rest),
                _ => throw new ArgumentException("no such call", nameof(verb)),
            });
            return 0;
    }
}

internal sealed class Sums : IReplicatedState<byte[], ulong>, IDigestState
{
    public ulong[] Values { get; private set; } = new ulong[4];

    public ulong Apply(byte[] command)
    {
        ulong before = Values[command[0]];
        Values[command[0]] += BinaryPrimitives.ReadUInt64LittleEndian(command.AsSpan(1));
        return before;
    }

    public void Save(Stream stream) => Array.ForEach(Values, new BinaryWriter(stream).Write);

    public void Load(Stream stream) => Values = Array.ConvertAll(Values, _ => new BinaryReader(stream).ReadUInt64());

    public ulong Digest() => Values.Aggregate(0UL, (hash, sum) => unchecked((hash * 31) + sum));
}
