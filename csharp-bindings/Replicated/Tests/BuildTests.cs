// States that save themselves, and builds that save or replay wrongly.

using System.Collections.Immutable;
using System.Text;
using System.Text.Json;
using System.Text.Json.Serialization;
using static Tests.Checks;

namespace Tests;

#pragma warning disable CS0618 // The tests cover the obsolete JsonState.

static class BuildTests
{
    enum Role
    {
        Editor,
        Reader,
    }

    /// <summary>[V7-60]</summary>
    [Test(Slow = true)]
    static async Task AJsonStateKeepsAllItsFields()
    {
        await using var set = await TestSet.StartAsync<Shop>(3);
        await set.ShakeAsync(1, 2, random => new Grant($"user {random % 7}", (Role)(random % 2)), shop => shop.ToString());
        Shop known = new();
        known.Apply(new("a", Role.Reader));
        // Logs hold such digests.
        Equal(12782962366263427871UL, known.Digest());
    }

    /// <summary>Texts and bytes are taken in steps, so each length has its own way through the digest [V7-60].</summary>
    [Test]
    static Task EachByteCountsInTheDigest()
    {
        HashSet<ulong> all = [];
        for (int length = 1; length < 400; length++)
        {
            foreach (int at in new HashSet<int> { 0, length / 2, length - 1 })
            {
                byte[] bytes = new byte[length];
                bytes[at] = 1;
                ulong digest = new Holder<byte[]>(bytes).Digest();
                Equal(new Holder<string>(Convert.ToBase64String(bytes)).Digest(), digest);
                Equal(true, all.Add(digest));
            }
        }
        return Task.CompletedTask;
    }

    sealed class Holder<T> : JsonState<Dictionary<int, T>>
    {
        internal Holder(T value) => Data[1] = value;
    }

    [Test]
    static async Task ANewServiceWritesEnumsByNameAndEveryServiceReadsBoth()
    {
        using Place place = new();
        await using (var earlier = await Replicated.StartAsync(place.Alone(), () => new Function<Grant, long>(_ => 0)))
        {
            await earlier.WriteAsync(new Grant("a", Role.Reader));
        }
        await using (var shop = await Replicated.StartAsync<Shop>(place.Alone()))
        {
            Equal(2, await shop.WriteAsync(new Grant("b", Role.Reader)));
        }
        List<string> logged = [];
        await using var raw = await Replicated.StartAsync(place.Alone(), () => new Function<string, bool>(text => { logged.Add(text); return true; }));
        await raw.ReadyAsync();
        Equal("""{"User":"a","Role":1} {"User":"b","Role":"Reader"} """, string.Concat(logged));
        Equal(new Grant("b", Role.Reader), Codec.Default<Grant>().Decode(Encoding.UTF8.GetBytes(logged[1])));
    }

    /// <summary>[V7-59]</summary>
    [Test]
    static async Task ACheckpointThatLosesAPrivateSetterFails()
    {
        await using var set = await TestSet.StartAsync<Lossy>(1);
        await set.WriteAsync(5L);
        Contains("another digest", (await Fails(Failure.Failed, () => set[0].CheckpointAsync())).Message);
    }

    [Test(Slow = true)]
    static async Task ShakeFindsWhatDependsOnTheProcess()
    {
        await using var set = await TestSet.StartAsync<Seeded>(3);
        Contains("in a second process", (await Fails(Failure.Failed, () => set.ShakeAsync(1, 0, random => (long)(random % 9), _ => ""))).Message);
    }

    [Test]
    static async Task ARecordedHistoryTellsTheBuildsApart()
    {
        string file = Path.GetTempFileName();
        await using var first = await TestSet.StartAsync<Sum>(1);
        await first.RecordHistoryAsync(file, 1, random => (long)(random % 9));
        await first.CheckHistoryAsync(file);
        await using var other = await TestSet.StartAsync(1, () => new Function<long, long>(number => number));
        Contains("reads the history differently", (await Fails(Failure.Failed, () => other.CheckHistoryAsync(file))).Message);
        await first.RecordHistoryWithAsync(file, 0, 1, random => (long)(random % 9), _ => "paid");
        await first.CheckHistoryWithAsync(file, _ => "paid");
        Contains("`open` instead of `paid`", (await Fails(Failure.Failed, () => first.CheckHistoryWithAsync(file, _ => "open"))).Message);
        File.Delete(file);
    }

    sealed record Grant(string User, Role Role);

    sealed class Stock
    {
        private double share;

        public int Count { get; private set; }

        public Dictionary<string, Role> Roles { get; } = [];

        public ImmutableHashSet<string> Users { get; set; } = [];

        [JsonIgnore]
        public int Reads { get; set; }

        public int Add(Grant grant)
        {
            (Roles[grant.User], Users, share, Reads) = (grant.Role, Users.Add(grant.User), share + 0.1, Random.Shared.Next());
            return ++Count;
        }

        public override string ToString() => $"{share:R} {Count} {string.Join(' ', Roles.OrderBy(role => role.Key))} {Users.Count}";
    }

    sealed class Shop : JsonState<Stock>, IReplicatedState<Grant, int>
    {
        public int Apply(Grant grant) => Data.Add(grant);

        public override string ToString() => Data.ToString();
    }

    sealed class Lossy : IReplicatedState<long, long>, IDigestState
    {
        public long Total { get; private set; }

        public long Apply(long more) => Total += more;

        public void Save(Stream stream) => JsonSerializer.Serialize(stream, this);

        public void Load(Stream stream) => Total = JsonSerializer.Deserialize<Lossy>(stream)!.Total;

        public ulong Digest() => (ulong)Total;
    }

    sealed class Seeded : Sum, IDigestState
    {
        public ulong Digest() => (ulong)HashCode.Combine(Value);
    }
}
