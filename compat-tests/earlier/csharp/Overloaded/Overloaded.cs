// An overloaded list of jobs, written against the interface of release 1.3.0. ../../rust/overloaded.rs describes its lines and steps.
using System.Diagnostics;
using System.Text.Json;
using Rsl;

const int JobCount = 60;
TimeSpan longTimeout = TimeSpan.FromSeconds(60);
TimeSpan shortTimeout = TimeSpan.FromMilliseconds(500);

using ILoggerFactory logs = LoggerFactory.Create(log => log.AddConsole(console => console.LogToStandardErrorThreshold = LogLevel.Trace));
ReplicatedSettings settings = new() { LoggerFactory = logs };
foreach (string[] pair in args.Select(argument => argument.Split('=', 2)))
{
    settings[pair[0]] = pair[1];
}
await using IReplicated<Jobs> member = await Replicated.StartAsync<Jobs>(settings);
while (Console.ReadLine() is string line)
{
    try
    {
        Console.WriteLine(await Answer(line.Split(' ')));
    }
    catch (ReplicatedException error) when (line.StartsWith("overload"))
    {
        Console.WriteLine($"{(error.IsNotExecuted ? "failed" : "perhaps done")}: {error.Message}");
    }
    catch (ReplicatedException error)
    {
        Console.WriteLine($"not done: {error.Message}");
    }
}

async Task<string> Answer(string[] words)
{
    switch (words)
    {
        case ["overload", string first]:
            return await Overload(int.Parse(first));
        case ["show"]:
            return await member.ReadAsync(jobs => $"{jobs.List.Count} jobs, sum {jobs.List.Sum()}");
        case ["checkpoint"]:
            await member.CheckpointAsync();
            return "0";
        default:
            throw new ArgumentException("no such request", nameof(words));
    }
}

async Task<string> Overload(int first)
{
    Stopwatch watch = Stopwatch.StartNew();
    Jobs.IsStalled = true;
    Task slow = Write(Jobs.NoJob, longTimeout);
    await Task.Delay(200);
    Jobs.IsStalled = false;
    await slow;
    TimeSpan trip = watch.Elapsed;

    Jobs.IsStalled = true;
    Task late = Write(Jobs.NoJob, longTimeout);
    await Task.Delay(TimeSpan.FromSeconds(2) + 4 * trip);

    int[] offered = [.. Enumerable.Range(first, JobCount)];
    ILookup<bool, Task<string>> callsByPatience = offered.ToLookup(IsPatient, Offer);
    string[] others = await Task.WhenAll(callsByPatience[false]);
    Jobs.IsStalled = false;
    string[] patient = await Task.WhenAll(callsByPatience[true]);
    await late;

    await Write(Jobs.NoJob, longTimeout);
    List<long> applied = await member.ReadAsync(jobs => jobs.List.FindAll(job => job >= first));
    foreach (int job in offered.Where(job => CallerOf(job) == "keyed" || !applied.Contains(job)))
    {
        await Write(job, longTimeout);
    }
    return $"{string.Join(' ', others.Concat(patient))} | {string.Join(' ', applied)}";
}

async Task<string> Offer(int job)
{
    string outcome = "answered";
    try
    {
        await Write(job, IsPatient(job) ? longTimeout : shortTimeout);
    }
    catch (ReplicatedException error) when (error.IsNotExecuted || !IsPatient(job))
    {
        outcome = error.Failure == Failure.Busy ? "busy" : error.IsNotExecuted ? "refused" : "unknown";
    }
    return $"{job}:{CallerOf(job)}:{outcome}";
}

Task<long> Write(long job, TimeSpan timeout)
{
    IdempotencyKey? key = CallerOf(job) == "keyed" ? new IdempotencyKey($"{job}", TimeSpan.FromHours(1)) { Request = "job"u8.ToArray() } : null;
    return member.WriteAsync(job, new WriteOptions { Key = key, Timeout = timeout }).AsTask();
}

static string CallerOf(long job) => (job % 3) switch { 0 => "patient", 1 => "hasty", _ => "keyed" };

static bool IsPatient(int job) => CallerOf(job) == "patient";

/// <summary>It is no RecordState, and so has no digest.</summary>
sealed class Jobs : IReplicatedState<long, long>
{
    public const long NoJob = 0;

    public static volatile bool IsStalled;

    public List<long> List { get; private set; } = [];

    public long Apply(long job)
    {
        while (IsStalled)
        {
            Thread.Sleep(5);
        }
        if (job != NoJob)
        {
            List.Add(job);
        }
        return job;
    }

    public void Save(Stream stream) => JsonSerializer.Serialize(stream, List);

    public void Load(Stream stream) => List = JsonSerializer.Deserialize<List<long>>(stream)!;
}
