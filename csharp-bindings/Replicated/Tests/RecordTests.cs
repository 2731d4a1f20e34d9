// What a RecordState accepts comes back from a checkpoint, and all else is named at the start [V7-60].

using System.Collections.Immutable;
using System.Text.Json.Serialization;
using Microsoft.Extensions.Logging;

namespace Tests;

static class RecordTests
{
    [Flags]
    enum Rights
    {
        Read = 1,
        Write = 2,
    }

    /// <summary>One of two states is loaded at random moments, also through a JsonState.</summary>
    [Test(Slow = true)]
    static void EveryAcceptedTypeBehavesAlikeAfterALoad()
    {
        for (int seed = 0; seed < 40; seed++)
        {
            Random random = new(seed);
            Exact<Everything> kept = new();
            Exact<Everything> loaded = new();
            for (int step = 0; step < 12; step++)
            {
                int command = random.Next();
                Equal((seed, kept.Data.Apply(new(command))), (seed, loaded.Data.Apply(new(command))));
                loaded = random.Next(4) switch
                {
                    0 => loaded,
                    1 => loaded.Into<Frozen<Everything>>().Into<Exact<Everything>>(),
                    _ => loaded.Into<Exact<Everything>>(),
                };
                Equal((seed, $"{kept.Data}", kept.Digest()), (seed, $"{loaded.Data}", loaded.Digest()));
            }
        }
    }

    [Test]
    static void PlainPairsAreSavedLikeAllOthers()
    {
        static string Saved<TKey, TValue>(params (TKey Key, TValue Value)[] pairs)
            where TKey : notnull
        {
            Exact<Dictionary<TKey, TValue>> state = new();
            Array.ForEach(pairs, pair => state.Data.Add(pair.Key, pair.Value));
            using MemoryStream stream = new();
            state.Save(stream);
            return System.Text.Encoding.UTF8.GetString(stream.ToArray());
        }
        // A short takes the general way.
        Equal(Saved<short, string?>((-1, null), (2, "é<\""), (3, "\uD800")), Saved<long, string?>((-1, null), (2, "é<\""), (3, "\uD800")));
        Equal(Saved<string, short>(("a", 0), ("\uD800", -7)), Saved<string, int>(("a", 0), ("\uD800", -7)));
    }

    [Test]
    static void ASaveAllocatesNothingForEachPlainPair()
    {
        Exact<Dictionary<long, string>> state = new();
        for (int key = 0; key < 100_000; key++)
        {
            state.Data[key] = "text";
        }
        long BytesOfASave()
        {
            long before = GC.GetAllocatedBytesForCurrentThread();
            state.Save(Stream.Null);
            return GC.GetAllocatedBytesForCurrentThread() - before;
        }
        // The serializer itself boxes each pair until the runtime has optimised its code.
        Check(Enumerable.Range(0, 1000).Any(_ => BytesOfASave() < state.Data.Count));
    }

    [Test]
    static void ASnapshotSeesNoLaterCommand()
    {
        static byte[] Written(Action<Stream> save)
        {
            using MemoryStream stream = new();
            save(stream);
            return stream.ToArray();
        }
        static void Compare<T>(Exact<T> state, Action<T> change)
            where T : new()
        {
            byte[] before = Written(state.Save);
            using Snapshot snapshot = state.Snapshot();
            change(state.Data);
            byte[] after = Written(state.Save);
            Check(before.SequenceEqual(Written(snapshot.Save)));
            Check(after.SequenceEqual(Written(state.Save)));
        }
        Exact<Everything> all = new();
        for (int seed = 0; seed < 40; seed++)
        {
            Compare(all, data => data.Apply(new(seed)));
        }
        Compare<Stack<int>>(new(new([1, 2])), data => data.Pop());
        Compare<Dictionary<int, Seat>>(new(new() { [1] = new("a", 1) }), data => data[1] = default);
        Compare<Seat>(new(new("a", 1)), _ => { });
        Compare<int?>(new(null), _ => { });
    }

    [Test]
    static async Task AMemberSavesTheCopyUnlessTheStateHasItsOwnSave()
    {
        using Place place = new();
        for (long count = 1; count <= 2; count++)
        {
            await using var member = await Replicated.StartAsync<Copied>(place.Alone());
            Equal(count, await member.WriteAsync(7L));
            await member.CheckpointAsync();
        }
        Contains("OwnSave has its own Save", await Refusal<OwnSave>());
    }

    /// <summary>A load makes room for so many items at once, if the collection has a method for that.</summary>
    [Test]
    static void ALargeCollectionKeepsItsItemsAndTheirOrder()
    {
        static void Compare<TData, TItem>(Func<int, TItem> item)
            where TData : ICollection<TItem>, new()
        {
            Exact<TData> state = new();
            for (int number = 2000; number > 0; number--)
            {
                state.Data.Add(item(number));
            }
            Check(state.Data.SequenceEqual(state.Into<Exact<TData>>().Data));
        }
        static KeyValuePair<int, string> Pair(int key) => new(key, $"{key}");
        Compare<List<int>, int>(number => number);
        Compare<HashSet<int>, int>(number => number);
        Compare<LinkedList<int>, int>(number => number);
        Compare<Dictionary<int, string>, KeyValuePair<int, string>>(Pair);
        Compare<OrderedDictionary<int, string>, KeyValuePair<int, string>>(Pair);
        Compare<SortedList<int, string>, KeyValuePair<int, string>>(Pair);
    }

    [Test]
    static void TheDataMayBeAValueOrACollection()
    {
        static T Copy<T>(T data)
            where T : new() => new Exact<T>(data).Into<Exact<T>>().Data;
        Equal(5, Copy(5L));
        Equal(null, Copy<int?>(null));
        Equal(double.NaN, Copy(double.NaN));
        Equal((1, "a"), Copy((1, "a")));
        Equal([1, 2], Copy<ValueList<int>>([1, 2]));
        Equal(2, Copy(new Stack<int>([1, 2])).Pop());
        Caseless names = new() { Data = { "a" } };
        Check(names.Into<Caseless>().Data.Contains("A"));
    }

    [Test]
    static async Task ASaveRefusesAComparerThatACommandHasChanged()
    {
        Caseless names = new Caseless().Into<Caseless>();
        names.Reset();
        Contains("another comparer", (await Throws<NotSupportedException>(() => Task.Run(() => names.Save(Stream.Null)))).Message);
    }

    [Test]
    static async Task OtherTypesAreNamedAtTheStart()
    {
        await AreNamed<Exact<WrongTypes>, Frozen<WrongTypes>>(
            "Meters holds the type Meter", "Meters.Count can change", "Meters.Raised is not saved", "Index is not saved",
            "Replaced is a collection", "Nested holds the collection List", "Tags holds the collection TagSet", "Bytes holds bytes",
            "Anything holds the type Object", "Chain.Next lets Link contain itself", "Chain.Items holds the collection ImmutableArray",
            "Open holds the type Unsealed", "Command can hold a variant without a name", "Converted has [JsonConverter]",
            "Hooked holds the type Listener, which has", "Routes holds a tuple with names");
        await AreNamed<Exact<WrongObjects>, Frozen<WrongObjects>>(
            "Second is null, shared", "Static is null, shared", "Derived is null, shared", "Ranked has a comparer", "ByReference has a comparer");
        string refusal = (await Fails(Failure.Failed, () => TestSet.StartAsync<Beside>(1, Log.Quiet()))).Message;
        Contains("Beside.Meter is beside Data", refusal);
        Equal(2, refusal.Split("is beside Data").Length);
    }

    [Test]
    static async Task TupleNamesAreFoundInBaseTypesAndRecords()
    {
        Contains("Flights.Data holds a tuple with names", await Refusal<Flights>());
        Contains("Data.Legs holds a tuple with names", await Refusal<Exact<List<Trip>>>());
    }

    [Test]
    static async Task NoFieldHoldsOnToTheDataThatALoadReplaces()
    {
        Contains("Lazily.Add is a delegate", await Refusal<Lazily>());
        string refusal = await Refusal<Bound>();
        Contains("Bound.Add holds on", refusal);
        Contains("Bound.Count holds on", refusal);
        Contains("Bound.Names holds on", refusal);
        Equal(4, refusal.Split("holds on").Length);
    }

    [Test]
    static async Task ACommandCanHoldAValueList()
    {
        await using var set = await TestSet.StartAsync(1, () => new Function<Basket, Basket>(basket => basket));
        Basket basket = new([new("a", 1)]);
        Equal(basket, await set.WriteAsync(basket));
    }

    /// <summary>The new helper refuses exactly these fields, and the old one warns of each once.</summary>
    static async Task AreNamed<TExact, TFrozen>(params string[] fields)
        where TExact : class, IReplicatedState, new()
        where TFrozen : class, IReplicatedState, new()
    {
        using Place place = new();
        string refusal = (await Fails(Failure.Failed, () => Replicated.StartAsync<TExact>(place.Alone()))).Message;
        await using var member = await Replicated.StartAsync<TFrozen>(place.Alone());
        await member.ReadyAsync();
        string[] warnings =
            [.. place.Log.Entries.Where(entry => entry.Level == LogLevel.Warning && entry.Text.Contains("RecordState would")).Select(entry => entry.Text)];
        foreach (string field in fields)
        {
            Contains($"Exact.Data.{field}", refusal);
            Contains($"Frozen.Data.{field}", string.Concat(warnings));
        }
        Equal(fields.Length, warnings.Length);
    }

    static async Task<string> Refusal<TState>()
        where TState : class, IReplicatedState, new() => (await Fails(Failure.Failed, () => TestSet.StartAsync<TState>(1, Log.Quiet()))).Message;

    static T Pick<T>(this Random random, params T[] values) => values[random.Next(values.Length)];

    static string Text(Random random) =>
        string.Concat(random.GetItems(["a", "A", "\\u0041", "\"", "\0\b\n/<", "é", "\uD83D", "\uDE00", "$type"], random.Next(3)));

    sealed record Scalars(
        (bool, byte, sbyte, short, ushort, int, uint, long, ulong, Int128, UInt128) Whole, float Small, double? Real, decimal Price, char Unit,
        string? Name, Guid Id, DateTime Time, DateTimeOffset Moment, DateOnly Day, TimeOnly Hour, TimeSpan Span, Rights Rights, DayOfWeek? Weekday)
    {
        public string Exactly => $"{Time:O} {Moment:O} {Hour:O} {Name?.Length}";

        public static Scalars Draw(Random random)
        {
            long bits = random.Pick(0, -1, long.MinValue, long.MaxValue, random.NextInt64());
            double real = random.Pick(-0.0, double.NaN, double.NegativeInfinity, double.Epsilon, 0.1, BitConverter.Int64BitsToDouble(bits));
            DateTime time = DateTime.UnixEpoch.AddTicks(random.NextInt64(1L << 55));
            return new(
                (bits < 0, (byte)bits, (sbyte)bits, (short)bits, (ushort)bits, (int)bits, (uint)bits, bits, (ulong)bits, (Int128)bits << 64, (UInt128)bits),
                (float)real, random.Pick<double?>(null, real, real), random.Pick(0.00m, 19.90m, decimal.MinValue, 1m / 3), random.Pick('\0', '\\', '\uD800'),
                random.Pick(null, Text(random)), new((int)bits, 1, 2, new byte[8]), DateTime.SpecifyKind(time, (DateTimeKind)random.Next(3)),
                new(time.Ticks, TimeSpan.FromMinutes(random.Next(-840, 840))), DateOnly.FromDateTime(time), TimeOnly.FromDateTime(time), new(bits),
                (Rights)random.Next(-1, 6), random.Pick<DayOfWeek?>(null, (DayOfWeek)random.Next(9)));
        }
    }

    record struct Seat(string Row, int Number);

    [JsonPolymorphic(TypeDiscriminatorPropertyName = "kind")]
    [JsonDerivedType(typeof(Basket), "basket")]
    [JsonDerivedType(typeof(Stock), 2)]
    [JsonDerivedType(typeof(Nothing), "nothing")]
    abstract record Item;

    sealed record Nothing : Item;

    sealed record Basket(ValueList<Seat> Seats, ValueList<ValueList<double>>? Weights = null) : Item;

    /// <summary>Its constructor and its accessor would refuse or change what was saved.</summary>
    sealed record Stock(int Count) : Item
    {
        public int Count { get; init; } = Count > 0 ? Count : throw new ArgumentOutOfRangeException(nameof(Count));

        public int First { get; } = Count;

        public int Doubled { get; init => field = value * 2; }
    }

    class Copied : RecordState<List<long>>, IReplicatedState<long, long>, ISnapshotState
    {
        public long Apply(long number)
        {
            Data.Add(number);
            return Data.Count;
        }
    }

    sealed class OwnSave : Copied, IReplicatedState<long, long>
    {
        public new void Save(Stream stream) => stream.WriteByte(1);
    }

    sealed class Descending : IComparer<int>
    {
        public int Compare(int x, int y) => y.CompareTo(x);
    }

    sealed class Everything
    {
        private readonly List<Item?> list = [new Nothing()];
        private readonly LinkedList<double> linked = new([1]);
        private readonly Queue<Seat?> queue = new([null]);
        private readonly Stack<string> stack = new(["first"]);
        private readonly HashSet<Item> set = [];
        private readonly SortedSet<int> sorted = new(new Descending()) { 1 };
        private readonly Dictionary<(Seat, Rights), Item> byTuple = [];
        private readonly SortedDictionary<string, int> byText = new(StringComparer.OrdinalIgnoreCase) { ["a"] = 1 };
        private readonly SortedList<double, string?> byNumber = [];
        private readonly OrderedDictionary<string, int> ordered = [];
        private Scalars? scalars;
        private Item last = new Nothing();

        public string Apply(Random random)
        {
            Seat seat = new(Text(random), random.Next(3));
            scalars = Scalars.Draw(random);
            double real = scalars.Real ?? 0;
            last = random.Pick(
                last, last with { }, new Basket([seat, seat], [[real], []]), new Basket(default), new Stock(3) with { Count = 0, Doubled = 2 });
            if (random.Next(4) == 0)
            {
                return $"{list.Remove(last)} {linked.Remove(1)} {queue.TryDequeue(out _)} {stack.TryPop(out _)} {set.Remove(last)} "
                    + $"{sorted.Remove(seat.Number)} {byText.Remove(seat.Row)} {ordered.Remove(seat.Row)}";
            }
            list.Add(random.Pick(last, last, null));
            linked.AddFirst(real);
            queue.Enqueue(seat);
            stack.Push(seat.Row);
            return $"{list.IndexOf(last)} {set.Add(last)} {sorted.Add(seat.Number)} {byTuple.TryAdd((seat, scalars.Rights), last)} "
                + $"{byText.TryAdd(seat.Row, 2)} {byNumber.TryAdd(real, scalars.Name)} {ordered.TryAdd(seat.Row, seat.Number)}";
        }

        public override string ToString() => string.Join(
            '\n', scalars, last, Shown(list), Shown(linked), Shown(queue), Shown(stack), Shown(sorted), Shown(byText), Shown(byNumber),
            Shown(ordered), Unordered(set), Unordered(byTuple));

        static string Shown<T>(IEnumerable<T> items) => string.Join('|', items);

        static string Unordered<T>(IEnumerable<T> items) => Shown(items.Select(item => $"{item}").Order(StringComparer.Ordinal));
    }

    sealed class Caseless() : Exact<HashSet<string>>(new(StringComparer.OrdinalIgnoreCase))
    {
        public void Reset() => Data = [];
    }

    sealed class Meter
    {
        public event Action? Raised;

        public int Count { get; set; }

        public void Raise() => Raised?.Invoke();
    }

    sealed class TagSet : HashSet<string>;

    sealed record Link(Link? Next, ImmutableArray<int> Items);

    abstract record Unnamed;

    sealed record Variant : Unnamed;

    record Unsealed;

    sealed record Subclass : Unsealed;

    sealed record Listener : IJsonOnDeserialized
    {
        public void OnDeserialized() => throw new NotSupportedException();
    }

    sealed class WrongTypes
    {
        public Dictionary<string, Meter> Meters { get; } = [];

        [JsonIgnore]
        public List<int> Index { get; } = [];

        public List<int> Replaced { get; set; } = [];

        public Dictionary<int, List<int>> Nested { get; } = [];

        public TagSet Tags { get; } = [];

        public (int, byte[]) Bytes { get; set; }

        public ValueList<object> Anything { get; set; }

        public Link? Chain { get; set; }

        public Unsealed? Open { get; set; }

        public Unnamed? Command { get; set; }

        [JsonConverter(typeof(JsonNumberEnumConverter<Rights>))]
        public Rights Converted { get; set; }

        public Listener? Hooked { get; set; }

        public Dictionary<(int From, int To), int> Routes { get; } = [];
    }

    sealed class WrongObjects
    {
        static readonly List<int> Shared = [];

        public WrongObjects()
        {
            Second = First;
            Ranked = new(Comparer<int>.Create((one, other) => First[one] - First[other]));
        }

        public List<int> First { get; } = [];

        public List<int> Second { get; }

        public List<int> Static { get; } = Shared;

        public HashSet<string> Derived { get; } = new TagSet();

        public SortedSet<int> Ranked { get; }

        public HashSet<string> ByReference { get; } = new(ReferenceEqualityComparer.Instance);
    }

    class Routes : Exact<List<(int From, int To)>>;

    sealed class Flights : Routes;

    sealed record Trip(ValueList<(int From, int To)> Legs);

    sealed class Lazily : Exact<List<int>>
    {
        public Action<int> Add => field ??= Data.Add;
    }

    sealed class Bound : Exact<Ledger>
    {
        public Bound()
        {
            Ledger data = Data;
            Add = Data.Entries.Add;
            Count = () => data.Entries.Count;
            Names = Data.Accounts.Keys;
            Cleared += Clear;
        }

        [field: JsonIgnore]
        public event Action Cleared;

        [JsonIgnore]
        public Action<Ledger.Entry> Add { get; }

        [JsonIgnore]
        public Func<int> Count { get; }

        [JsonIgnore]
        public IEnumerable<string> Names { get; }

        public void Raise() => Cleared();

        void Clear() => Data.Entries.Clear();
    }

    sealed class Beside : Exact<long>
    {
        public Meter Meter { get; } = new();

        public string Name { get; } = "constant";

        public ILogger? Logger { get; set; }

        [JsonIgnore]
        public int Reads { get; set; }
    }
}
