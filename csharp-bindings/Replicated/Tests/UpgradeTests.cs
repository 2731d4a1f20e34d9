// Later builds of a RecordState, and the move to it from a JsonState [V7-60].

using System.Text.Json.Serialization;
using Microsoft.Extensions.Logging;

namespace Tests;

static class UpgradeTests
{
    [Test]
    static async Task ASavedValueIsDroppedOnlyIfItIsListed()
    {
        List<ValueList<Account>> accounts = [[new("a", 50), new("b", 50)]];
        IReplicatedState[] helpers = [new Exact<List<ValueList<Account>>>(accounts), new Frozen<List<ValueList<Account>>>(accounts)];
        foreach (IReplicatedState earlier in helpers)
        {
            string refusal = await Refusal<List<ValueList<Renamed>>>(earlier);
            Contains("the saved Renamed.Credit", refusal);
            Contains("[RemovedFields]", refusal);
            Equal(new("b", 50), earlier.Into<Exact<List<ValueList<KeepsName>>>>().Data[0][1]);
            Equal(new("b"), earlier.Into<Exact<List<ValueList<Removed>>>>().Into<Exact<List<ValueList<NameOnly>>>>().Data[0][1]);
        }
        Contains("payments", await Refusal<Fee>(new Exact<Ledger>()));
        Contains("Item3", await Refusal<(int, int)>(new Exact<(int, int, string?)>()));
    }

    [Test]
    static async Task AMemberRaisesAnAlertForASavedValueWithoutAField()
    {
        static async Task<string> Alerts<TLater>(string release)
            where TLater : class, IReplicatedState, new()
        {
            using Place place = Place.WithKept($"dotnet-ledger-{release}");
            // A member that refuses its checkpoint replays the log instead.
            await (await Replicated.StartAsync<TLater>(place.Alone())).DisposeAsync();
            return string.Concat(place.Log.Entries.Where(entry => entry.Level == LogLevel.Critical).Select(entry => entry.Text));
        }
        string[] alerts =
        [
            await Alerts<Frozen<Fee>>("1.2"),
            await Alerts<Exact<Fee>>("1.2"),
            await Alerts<Exact<Fee>>("1.3"),
        ];
        foreach (string alert in alerts)
        {
            Contains("`Fee.payments`", alert);
            Check(!alert.Contains("declare"), alert);
        }
        Check(!(await Alerts<Frozen<Emptied>>("1.2")).Contains("has no field"));
    }

    /// <summary>[V7-83]</summary>
    [Test]
    static async Task AnUnreadableCommandNamesItsFieldItsPositionAndTheCure()
    {
        using Place place = new();
        await using (var later = await Replicated.StartAsync(place.Alone(), () => new Function<Fee, long>(_ => 0)))
        {
            await later.WriteAsync(new Fee());
        }
        ReplicatedException end = await Fails(Failure.Failed, async () =>
        {
            await using var earlier = await Replicated.StartAsync(place.Alone(), () => new Function<WithInitializer, long>(_ => 0));
            await earlier.EndedAsync();
        });
        Contains("'Name'", end.Message);
        Contains("position", end.Message);
        Contains("a build that reads the command", end.Message);
        Check(!end.Message.Contains("poison") && end.InnerException is System.Text.Json.JsonException);
    }

    [Test]
    static async Task ANewFieldNeedsAStatedValue()
    {
        foreach (IDigestState earlier in new IDigestState[] { new Exact<List<NameOnly>>([new("a")]), new Frozen<List<NameOnly>>([new("a")]) })
        {
            var saved = (IReplicatedState)earlier;
            Equal(new("a"), saved.Into<Exact<List<WithDefaults>>>().Data[0]);
            Equal(new("a"), saved.Into<Exact<List<Limited>>>().Data[0]);
            Equal(new() { Name = "a" }, saved.Into<Exact<List<WithInitializer>>>().Data[0]);
            Equal(earlier.Digest(), saved.Into<Exact<List<Renamed>>>().Digest());
            Contains("Account.Credit, and this build states no value", await Refusal<List<Account>>(saved));
            Contains("Titled.Title, and its initializer", await Refusal<List<Titled>>(saved));
            Contains("Guarded.Limit, and its constructor refuses", await Refusal<List<Guarded>>(saved));
        }
        Contains("Name, and it is required", await Refusal<List<WithInitializer>>(new Exact<List<ValueTuple>>([default])));
        Equal(null, new Exact<List<Titled>>([new("a") { Title = null }]).Into<Exact<List<Titled>>>().Data[0].Title);
        Contains("Sparse.Limit, and a JsonState", await Refusal<List<Sparse>>(new Frozen<List<NameOnly>>([new("a")])));
    }

    [Test]
    static async Task ANewInitPropertyGetsWhatTheConstructorGivesIt()
    {
        foreach (IDigestState earlier in new IDigestState[] { new Exact<List<NameOnly>>([new("abc")]), new Frozen<List<NameOnly>>([new("abc")]) })
        {
            var saved = (IReplicatedState)earlier;
            Equal(3, saved.Into<Exact<List<WithBoth>>>().Data[0].Limit);
            Equal(7, saved.Into<Exact<List<StructWithBoth>>>().Data[0].Limit);
            Equal(new("abc"), saved.Into<Exact<List<Discounted>>>().Data[0]);
            Equal(earlier.Digest(), saved.Into<Exact<List<Discounted>>>().Digest());
            Contains("Stamped.Id, and its constructor gives it another value each time", await Refusal<List<Stamped>>(saved));
            Contains("Demanding.Limit, and it is required", await Refusal<List<Demanding>>(saved));
            Contains("Shortcut.Credit, and this build states no value", await Refusal<List<Shortcut>>(saved));
        }
    }

    [Test]
    static async Task ANewFieldOfTheDataHasTheValueOfANewState()
    {
        foreach (IReplicatedState earlier in new IReplicatedState[] { new Exact<ValueTuple>(), new Frozen<ValueTuple>() })
        {
            Equal(5, earlier.Into<Exact<Fee>>().Data.Amount);
            Equal($"{new Ledger()}", $"{earlier.Into<Exact<Ledger>>().Data}");
            Contains("Fee.Amount, and a new state", (await Throws<InvalidDataException>(() => Task.Run(earlier.Into<HighFee>))).Message);
            Contains("Ledger.Entries, and a new state", (await Throws<InvalidDataException>(() => Task.Run(earlier.Into<Prepaid>))).Message);
            Contains("Limited.Limit, and a new state", await Refusal<Limited>(earlier));
        }
        Equal(5, new Exact<Fee>().Into<HighFee>().Data.Amount);
    }

    [Test]
    static async Task ALoadRefusesWhatTheNewTypeCannotHold()
    {
        Contains("cannot hold all", await Refusal<HashSet<int>>(new Exact<List<int>>([1, 1])));
        Contains("cannot hold all", await Refusal<Dictionary<int, int>>(new Exact<List<KeyValuePair<int, int>>>([new(1, 1), new(1, 2)])));
        Contains("Int32", await Refusal<int>(new Exact<long>(long.MaxValue)));
        Contains("Tier", await Refusal<Ledger.Tier>(new Exact<DayOfWeek>()));
        Contains("another comparer", (await Throws<NotSupportedException>(() =>
            Task.Run(new Frozen<HashSet<string>>(new(StringComparer.OrdinalIgnoreCase)).Into<Exact<HashSet<string>>>))).Message);
    }

    [Test]
    static void TheCuresOfARefusalKeepTheCheckpointsAndTheDigest()
    {
        Frozen<List<MutableCart>> earlier = new([new() { Lines = { "x", "y" }, Picture = [1, 2] }]);
        var later = earlier.Into<Exact<List<Cart>>>();
        Equal(new(["x", "y"], "AQI="), later.Data[0]);
        Equal(earlier.Digest(), later.Digest());
    }

    /// <summary>The digest does not tell null from an empty list.</summary>
    [Test]
    static async Task ASavedNullDoesNotBecomeAnEmptyValueList()
    {
        Frozen<(int, List<int>?)> earlier = new((1, null));
        Contains("Item2. Make that ValueList nullable", await Refusal<(int, ValueList<int>)>(earlier));
        Check(earlier.Into<Exact<(int, ValueList<int>?)>>().Data.Item2 is null);
        Contains("nullable", await Refusal<List<ValueList<int>>>(new Frozen<List<int[]?>>([null])));
        Contains("nullable", await Refusal<Dictionary<int, ValueList<int>>>(new Frozen<Dictionary<int, int[]?>>(new() { [1] = null })));
    }

    [Test]
    static async Task ASavedNullDoesNotBecomeAnEmptyStruct()
    {
        Frozen<List<NameOnly?>> earlier = new([null]);
        Contains("Make that Limited nullable", await Refusal<List<Limited>>(earlier));
        Equal(null, earlier.Into<Exact<List<Limited?>>>().Data[0]);
        Equal(default, earlier.Into<Frozen<List<Limited>>>().Data[0]);
    }

    [Test]
    static async Task AValueListOfBytesIsSavedLikeAnyList()
    {
        Contains("does not fit", await Refusal<ValueList<byte>>(new Exact<ValueList<int>>([256])));
        Contains("does not fit", await Refusal<ValueList<byte>>(new Exact<ValueList<byte>?>()));
        Exact<ValueList<byte>> earlier = new([1, 255]);
        Equal(earlier.Data, earlier.Into<Exact<ValueList<byte>>>().Into<Frozen<ValueList<byte>>>().Data);
        Equal(ValueList.Create(1, 255), earlier.Into<Exact<ValueList<int>>>().Data);
    }

    [Test]
    static void ARepaidDebtKeepsItsSignAndTheDigestOfAJsonState()
    {
        var loaded = new Exact<decimal>(decimal.Add(-5.0m, 5.0m)).Into<Exact<decimal>>();
        Check(loaded.Data == 0 && decimal.IsNegative(loaded.Data) && loaded.Data.Scale == 1);
        Equal(new Frozen<decimal>(0.0m).Digest(), loaded.Digest());
    }

    /// <summary>rsl-core/tests/directories/README.md says how the directories were made.</summary>
    [Test]
    static async Task TheKeptDirectoriesOpenWithBothHelpers()
    {
        foreach (string release in new[] { "1.1", "1.2", "1.3" })
        {
            using Place place = Place.WithKept($"dotnet-ledger-{release}");
            await using (var earlier = await Replicated.StartAsync<Frozen<Ledger>>(place.Alone()))
            {
                Equal(3, await earlier.WriteAsync(new Ledger.Payment("B", 1, Ledger.Tier.Gold)));
            }
            await using var later = await Replicated.StartAsync<Exact<Ledger>>(place.Alone());
            await later.WriteAsync(new Ledger.Payment("c", 2, Ledger.Tier.Basic));
            await later.CheckpointAsync();
            Equal($"4 a={19.90m},Gold b=6,Gold c=2,Basic Paid {{ To = c }}", await later.ReadAsync(state => $"{state.Data}"));
            Check(!place.Log.Entries.Any(entry => entry.Text.Contains("RecordState")));
        }
    }

    /// <summary>The answers are the same, so only the digest can tell the wrong build.</summary>
    [Test]
    static async Task TheDigestOfAJsonStateChecksTheMove()
    {
        using Place place = new();
        string file = Path.Join(place.Path, "history");
        await using var earlier = await TestSet.StartAsync<Frozen<Ledger>>(1);
        await earlier.RecordHistoryAsync(file, 1, random => new Ledger.Payment($"{random % 5}", random % 9, (Ledger.Tier)(random % 2)));
        await using var later = await TestSet.StartAsync<Exact<Ledger>>(1);
        await later.CheckHistoryAsync(file);
        await using var wrong = await TestSet.StartAsync<Doubling>(1);
        Contains("another digest", (await Fails(Failure.Failed, () => wrong.CheckHistoryAsync(file))).Message);
    }

    /// <summary>The earlier build would read the missing field as zero, without an error.</summary>
    [Test]
    static async Task TheEarlierBuildFindsAFieldThatACommandHasDropped()
    {
        using Place place = new();
        string file = Path.Join(place.Path, "history");
        await using var later = await TestSet.StartAsync<FlatRate>(1);
        await later.RecordHistoryWithAsync(file, 0, 1, random => new Ledger.Paid($"{random % 5}"), state => $"{state.Data}");
        await later.CheckHistoryWithAsync(file, state => $"{state.Data}");
        await using var earlier = await TestSet.StartAsync<Exact<Ledger>>(1);
        Contains("instead of", (await Fails(Failure.Failed, () => earlier.CheckHistoryWithAsync(file, state => $"{state.Data}"))).Message);
    }

    static async Task<string> Refusal<TLater>(IReplicatedState earlier)
        where TLater : new() => (await Throws<Exception>(() => Task.Run(earlier.Into<Exact<TLater>>))).Message;

    sealed class Doubling : RecordState<Ledger>, IReplicatedState<Ledger.Payment, long>
    {
        public long Apply(Ledger.Payment payment) => Data.Apply(payment with { Amount = payment.Amount * 2 });
    }

    sealed class FlatRate : RecordState<Ledger>, IReplicatedState<Ledger.Paid, long>
    {
        public long Apply(Ledger.Paid paid) => Data.Apply(new(paid.To, 5, Ledger.Tier.Basic));
    }

    sealed record NameOnly(string Name);

    sealed record Account(string Name, decimal Credit);

    sealed record Renamed(string Name, decimal Balance = 0);

    sealed record KeepsName(string Name, [property: JsonPropertyName("Credit")] decimal Balance);

    [RemovedFields("Credit")]
    sealed record Removed(string Name);

    sealed record WithDefaults(
        string Name, decimal Limit = 1.5m, DayOfWeek? Day = DayOfWeek.Friday, ValueList<int> Tags = default, DateTime Since = default, long? Most = 3);

    sealed record WithInitializer
    {
        public required string Name { get; init; }

        public int Limit { get; init; } = 100;
    }

    sealed record WithBoth(string Name)
    {
        public int Limit { get; init; } = Name.Length;
    }

    record struct StructWithBoth(string Name)
    {
        public int Limit { get; init; } = 7;
    }

    sealed record Discounted(string Name, int Count = 0)
    {
        public Discounted(string name, decimal discount)
            : this(name) => Discount = discount;

        public decimal Discount { get; init; }
    }

    sealed record Stamped(string Name)
    {
        public Guid Id { get; init; } = Guid.NewGuid();
    }

    sealed record Demanding(string Name)
    {
        public required int Limit { get; init; }
    }

    sealed record Shortcut(string Name, decimal Credit)
    {
        public Shortcut(string name)
            : this(name, 5)
        {
        }
    }

    sealed record Titled(string Name, string? Title = null)
    {
        public string? Title { get; init; } = Title ?? Name;
    }

    sealed record Guarded(string Name, int Limit = 0)
    {
        public int Limit { get; } = Limit > 0 ? Limit : throw new ArgumentOutOfRangeException(nameof(Limit));
    }

    sealed record Sparse(string Name, [property: JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingDefault)] int Limit = 7);

    record struct Limited(string? Name = null, int Limit = 7);

    sealed class HighFee() : Exact<Fee>(new() { Amount = 9 });

    sealed class Prepaid() : Exact<Ledger>(new() { Entries = { new Ledger.Paid("a") } });

    sealed class Fee
    {
        public int Amount { get; set; } = 5;
    }

    [RemovedFields("payments", "Accounts", "Entries")]
    sealed class Emptied;

    sealed class MutableCart
    {
        public List<string> Lines { get; } = [];

        public byte[] Picture { get; set; } = [];
    }

    sealed record Cart(ValueList<string> Lines, string Picture);
}
