// A state on disk, which begins with the backup of a state in memory.
//   rsl init data/1
//   dotnet run -- 1@127.0.0.1:4000
using System.Text.Json;
using Rsl;

ReplicatedSettings settings = new() { Directory = "data", Id = "1", Members = args[0] };
await using (var sum = await Replicated.StartAsync<Sum>(settings))
{
    await sum.WriteAsync(5);
    await sum.BackupAsync("sum.backup");
}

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
