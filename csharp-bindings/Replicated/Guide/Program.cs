// The C# of docs/SERVICES.md. `compat-tests/tests/files/manual.rs` checks that the page shows this code.
using System.Text.Json;
using Microsoft.Extensions.Diagnostics.HealthChecks;
using Rsl;

var builder = WebApplication.CreateBuilder(args);
builder.Services.AddReplicated<Sum>(builder.Configuration.GetSection("Rsl"));
await using var app = builder.Build();
var sum = app.Services.GetRequiredService<IReplicated<Sum>>();
WriteOptions options = new() { Timeout = TimeSpan.FromSeconds(10) }; // as long as your clients wait
app.MapPost("/{more}", async (long more, CancellationToken token) => await sum.WriteAsync(more, options, token));
app.MapGet("/", (CancellationToken token) => sum.ReadAsync(state => state.Data, token));
app.MapHealthChecks("/readyz", new() { ResultStatusCodes = { [HealthStatus.Degraded] = 503 } });
app.MapGet("/metrics", Replicated.PrometheusMetrics);
app.MapPost("/backup", (CancellationToken token) => sum.BackupAsync("sum.backup", token));

app.Urls.Add("http://127.0.0.1:0");
await app.StartAsync();
using HttpClient client = new(new HttpClientHandler { UseProxy = false }) { BaseAddress = new(app.Urls.Single()) };
async Task<string> Post(string path) => await (await client.PostAsync(path, null)).EnsureSuccessStatusCode().Content.ReadAsStringAsync();
Console.WriteLine($"wrote {await Post("/5")}");
Console.WriteLine($"read {await client.GetStringAsync("/")}");
await Post("/backup");
await app.StopAsync();

await using var set = await TestSet.StartAsync<Sum>(3);
await set.WriteAsync(5);
await set.StopAsync(await set.LeaderAsync());
if (await set.WriteAsync(2) != 7) throw new InvalidOperationException("a write is lost");

// A record as a key survives a checkpoint.
await using (var stock = await TestSet.StartAsync<Warehouse>(1))
{
    await stock.WriteAsync(new Shelf("north", "nails"));
    await stock[0].CheckpointAsync();
    await stock.RestartAsync(0);
    if (await stock.WriteAsync(new Shelf("north", "nails")) != 2) throw new InvalidOperationException("a count is lost");
}

// The backup of a state in memory becomes a state on disk.
var settings = ReplicatedSettings.From(builder.Configuration.GetSection("Rsl"));
settings.Directory = "stored";
await Replicated.RestoreAsync("sum.backup", settings);
for (int start = 0; start < 2; start++)
{
    await using var stored = await Replicated.StartOnDiskAsync(settings, store => new Stored(new Database(store)));
    Console.WriteLine($"stored {await stored.WriteAsync(1)}");
}

sealed class Sum : RecordState<long>, IReplicatedState<long, long>
{
    public long Apply(long more) => Data += more;
}

sealed record Shelf(string Store, string Item);

sealed class Stock
{
    // In place of Dictionary<string, Dictionary<string, long>>.
    public Dictionary<Shelf, long> Counts { get; } = [];
}

sealed class Warehouse : RecordState<Stock>, IReplicatedState<Shelf, long>
{
    public long Apply(Shelf shelf) => Data.Counts[shelf] = Data.Counts.GetValueOrDefault(shelf) + 1;
}

// Sum, with a Database of your own that has transactions.
sealed class Stored(Database data) : IReplicatedState<long, long>, IDiskState
{
    public void Begin() => data.Begin();
    public long Apply(long more) => data.Sum += more;
    public void Commit(IReadOnlyList<KeyValuePair<uint, byte[]>> notes) => data.Commit(notes);
    public void Rollback() => data.Rollback();
    public void Sync(IReadOnlyList<KeyValuePair<uint, byte[]>> notes) { data.Begin(); data.Commit(notes); data.Flush(); }
    public byte[]? Note(uint key) => data.Find(key);
    public Snapshot Snapshot() { long sum = data.Sum; return new(stream => JsonSerializer.Serialize(stream, sum)); }
    public void Load(Stream stream) { data.Begin(); data.Sum = JsonSerializer.Deserialize<long>(stream); data.Commit([]); }
}

// A database in one file, which only Flush writes.
sealed class Database
{
    private readonly string file;
    private readonly Dictionary<uint, byte[]> notes = [];
    private long before;

    public Database(string store)
    {
        file = Path.Combine(store, "sum");
        if (File.Exists(file))
        {
            (Sum, notes) = JsonSerializer.Deserialize<KeyValuePair<long, Dictionary<uint, byte[]>>>(File.ReadAllBytes(file));
        }
    }

    public long Sum { get; set; }
    public void Begin() => before = Sum;
    public void Commit(IEnumerable<KeyValuePair<uint, byte[]>> added) => added.ToList().ForEach(note => notes[note.Key] = note.Value);
    public void Rollback() => Sum = before;
    public void Flush() => File.WriteAllBytes(file, JsonSerializer.SerializeToUtf8Bytes(KeyValuePair.Create(Sum, notes)));
    public byte[]? Find(uint key) => notes.GetValueOrDefault(key);
}
