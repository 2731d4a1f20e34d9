// What counts as the same value when it comes back from a codec [V7-60].

using System.Collections;
using System.Collections.Concurrent;
using System.Collections.Frozen;
using System.Collections.Immutable;
using System.Collections.Specialized;
using System.Net;
using System.Runtime.CompilerServices;
using System.Text;
using System.Text.Json;
using System.Text.Json.Nodes;
using System.Text.Json.Serialization;

namespace Tests;

static class SamenessTests
{
    [Test]
    static async Task SimpleValuesMustBeExact()
    {
        await using Judge judge = await Judge.Start();
        await judge.Same(double.NaN, -double.NaN);
        await judge.Differs(0.0, -0.0);
        await judge.Differs(1.0m, 1.00m);
        await judge.Same(decimal.Add(-5.0m, 5.0m), 0.0m);
        await judge.Same(decimal.Subtract(1.5m, 1.5m), 0m);
        await judge.Differs(DateTime.UnixEpoch, DateTime.SpecifyKind(DateTime.UnixEpoch, DateTimeKind.Unspecified));
        await judge.Differs(DateTimeOffset.UnixEpoch, DateTimeOffset.UnixEpoch.ToOffset(TimeSpan.FromHours(1)));
        await judge.Differs(new Uri("http://a/#one"), new Uri("http://a/#two"));
        Uri used = new("http://a/b?c");
        Equal("?c", used.Query);
        await judge.Same(used, new Uri("http://a/b?c"));
        await judge.Differs<int?>(null, 0);
        await judge.Differs(null, "");
        await judge.Differs<object>(1, 1L, "has the type Int32, and comes back from the codec as Int64");
        await judge.Same(new StringBuilder("a").Append('b', 99), new StringBuilder($"a{new string('b', 99)}"));
        await judge.Differs(new StringBuilder("a"), new StringBuilder("b"));
        await judge.Same(JsonElement.Parse("""{"a":1,"b":2}"""), JsonElement.Parse("""{ "b":2, "a":1 }"""));
        await judge.Differs(JsonElement.Parse("[1]"), default);
        await judge.Same<JsonNode?>(5, JsonNode.Parse("5"));
        await judge.Differs<JsonNode?>(new JsonArray(5), JsonNode.Parse("[6]"));
    }

    [Test]
    static async Task ACollectionIsItsItemsAndItsComparer()
    {
        await using Judge judge = await Judge.Start();
        await judge.Same(new List<int>(99) { 1, 2 }, [1, 2]);
        await judge.Differs<List<int>>([1, 2], [2, 1], "$.Value[0] ");
        await judge.Differs<int[]>([1, 2], [1]);
        await judge.Same<HashSet<int>>([1, 2, 3], [1, 3, 2]);
        await judge.Differs<HashSet<int>>([1, 2, 3], [1, 4, 2]);
        await judge.Differs<ConcurrentBag<int>>([1, 1, 2], [1, 2, 2]);
        await judge.Same<HashSet<int[]>>([[1], [2]], [[2], [1]]);
        await judge.Same<Dictionary<string, int>>(new() { ["a"] = 1, ["b"] = 2 }, new(StringComparer.Ordinal) { ["b"] = 2, ["a"] = 1 });
        await judge.Differs<Dictionary<string, int>>(new() { ["a"] = 1, ["b"] = 2 }, new() { ["b"] = 1, ["a"] = 2 }, "$.Value[\"a\"] ");
        await judge.Differs<OrderedDictionary<int, int>>(new() { [1] = 1, [2] = 2 }, new() { [2] = 2, [1] = 1 });
        await judge.Same(new SortedSet<string>(["a", "b"], StringComparer.Ordinal), ["a", "b"]);
        await judge.Same(Caseless("a"), Caseless("a"));
        await judge.Differs(Caseless("a"), ["a"], "another comparer");
        await judge.Differs(["a"], Caseless("a"), "another comparer");
        await judge.Differs<IReadOnlySet<string>>(Caseless("a").AsReadOnly(), new HashSet<string> { "a" }, "another comparer");
        await judge.Same(Caseless("a").ToFrozenSet(), FrozenSet.Create("a"));
        await judge.Same(default(ImmutableArray<int>), default);
        await judge.Differs(default(ImmutableArray<int>), []);
        await judge.Same(default(ValueList<int>), []);
        await judge.Same(default(ValueBytes), []);
        await judge.Same(default(ValueMap<int, int>), []);
        await judge.Same<ReadOnlyMemory<byte>>(new byte[] { 0, 1, 2 }.AsMemory(1), new byte[] { 1, 2 });
        await judge.Differs<ReadOnlyMemory<byte>>(new byte[] { 1 }, new byte[] { 2 });
        await judge.Differs(new int[2, 3], new int[3, 2]);
        await judge.Differs(new NameValueCollection { ["a"] = "1" }, new NameValueCollection { ["a"] = "2" });
        Pair pair = default;
        pair[1] = 5;
        await judge.Differs(pair, default);
    }

    [Test]
    static async Task OnlyAnInterfaceMayHoldAnotherClass()
    {
        await using Judge judge = await Judge.Start();
        await judge.Same<IReadOnlyList<int>>([1, 2], new List<int> { 1, 2 });
        await judge.Same(Enumerable.Range(0, 9).Where(number => number > 7), new List<int> { 8 });
        await judge.Same<IDictionary<int, int>>(new SortedDictionary<int, int> { [1] = 1, [2] = 2 }, new Dictionary<int, int> { [2] = 2, [1] = 1 });
        await judge.Differs<ICollection<int>>(new List<int> { 1, 2 }, new HashSet<int> { 2, 1 });
        await judge.Same<IList<int>>(new Page { 1 }, new List<int> { 1 });
        await judge.Differs<List<int>>(new Page { 1 }, [1], "has the type Page");
    }

    [Test]
    static async Task AnArrayMayBeOfADerivedType()
    {
        await using Judge judge = await Judge.Start();
        Page[] pages = [[1], [2]];
        await judge.Same<IReadOnlyList<List<int>>>(pages, new List<List<int>> { new Page { 1 }, new Page { 2 } });
        await judge.Same<List<int>[]>(pages, [new Page { 1 }, new Page { 2 }]);
        await judge.Differs<List<int>[]>(pages, [new Page { 1 }, new Page { 3 }], "$.Value[1][0] ");
        await judge.Same<IEnumerable<IEnumerable<int>>>(pages, new List<List<int>> { new() { 1 }, new() { 2 } });
    }

    [Test]
    static async Task ACollectionOfTheServiceHasItsFieldsToo()
    {
        await using Judge judge = await Judge.Start();
        await judge.Same<Page>([1], [1]);
        await judge.Differs<Page>([1], [2]);
        await judge.Differs(new Page { Total = 3 }, [], "$.Value.Total ");
        await judge.Same(new Roomy([1, 2, 0, 0], 2), new Roomy([1, 2], 2));
        await judge.Differs(new Roomy([1, 2, 0, 0], 2), new Roomy([1, 3], 2));
    }

    [Test]
    static async Task MarkedFieldsDelegatesAndLocksAreSkipped()
    {
        await using Judge judge = await Judge.Start();
        Marked marked = new() { Ignored = 1, OnlySaved = 1, Unchecked = 1, Backed = 1, Callback = () => { } };
        await marked.Gate.WaitAsync();
        await judge.Same(marked, new());
        await judge.Differs(new Marked { Sparse = 1 }, new(), "$.Value.Sparse ");
    }

    [Test]
    static async Task ACacheIsFilledBeforeItCountsAsADifference()
    {
        await using Judge judge = await Judge.Start();
        foreach (Func<Cached, object> use in new Func<Cached, object>[] { one => one.Upper, one => one.GetHashCode(), one => one.Length(), one => one.Inner })
        {
            Cached used = new("a");
            use(used);
            await judge.Same(used, new("a"));
            await judge.Differs(used, new("b"));
        }
        Cached other = new("a");
        other.Doubled();
        await judge.Differs(other, new("a"), "$.Value.doubled ");
        Owner owner = new(new("a"));
        Equal("aa", owner.Text);
        await judge.Same(owner, new(new("a")));
        IPAddress address = IPAddress.Parse("10.0.0.1");
        Equal("10.0.0.1", $"{address.ToString()}");
        await judge.Same(address, IPAddress.Parse("10.0.0.1"));
    }

    [Test]
    static async Task CyclesSharingAndDepthEndTheComparison()
    {
        static Link Chain(int length, int last, bool isShared = false) =>
            Enumerable.Range(0, length).Aggregate(new Link { Number = last }, (rest, _) => new() { Next = rest, Other = isShared ? rest : null });
        static Link Ring(int last)
        {
            Link first = new();
            first.Next = new() { Next = first, Other = new() { Number = last } };
            return first;
        }
        await using Judge judge = await Judge.Start();
        await judge.Same(Ring(1), Ring(1));
        await judge.Differs(Ring(1), Ring(2));
        await judge.Same(Chain(200, 1, isShared: true), Chain(200, 1, isShared: true));
        await judge.Differs(Chain(200, 1, isShared: true), Chain(200, 2, isShared: true));
        await judge.Same(Chain(50_000, 1), Chain(50_000, 1));
        await judge.Differs(Chain(50_000, 1), Chain(50_000, 2), ".Next.Number ");
        await judge.Differs(Chain(100_001, 1), Chain(100_001, 1), "more than 100000 objects");
    }

    /// <summary>A search that is quadratic, or doubles at each level, would not end within the time of a test.</summary>
    [Test]
    static async Task LargeAndNestedSetsTakeLinearTime()
    {
        static HashSet<Link> Links(IEnumerable<int> numbers) => [.. numbers.Select(number => new Link { Number = number })];
        static HashSet<object> Nest(int last) => Enumerable.Range(0, 60).Aggregate(new HashSet<object> { last }, (inner, level) => [inner, level]);
        await using Judge judge = await Judge.Start();
        await judge.Same(Links(Enumerable.Range(0, 100_000)), Links(Enumerable.Range(0, 100_000).Reverse()));
        await judge.Differs(Links(Enumerable.Range(0, 100_000)), Links(Enumerable.Range(1, 100_000).Reverse()));
        await judge.Differs(Nest(1), Nest(2));
    }

    static HashSet<string> Caseless(string item) => new([item], StringComparer.OrdinalIgnoreCase);

    sealed class Judge(TestSet<Twins> set) : IAsyncDisposable
    {
        public static async Task<Judge> Start() => new(await TestSet.StartAsync<Twins>(1, Log.Quiet()));

        public async Task Same<T>(T value, T decoded) => Equal(null, await Twins.Refusal(set[0], value, decoded));

        public async Task Differs<T>(T value, T decoded, string why = "$.Value") => Contains(why, await Twins.Refusal(set[0], value, decoded));

        public ValueTask DisposeAsync() => set.DisposeAsync();
    }

    [InlineArray(2)]
    struct Pair
    {
        private int first;
    }

    sealed class Page : List<int>
    {
        public int Total { get; init; }
    }

    sealed class Roomy(int[] items, int count) : IReadOnlyCollection<int>
    {
        public int Count => count;

        public IEnumerator<int> GetEnumerator() => items.Take(count).GetEnumerator();

        IEnumerator IEnumerable.GetEnumerator() => GetEnumerator();
    }

    sealed class Marked
    {
        private int backed;

        [JsonIgnore]
        public int Ignored { get; init; }

        [JsonIgnore(Condition = JsonIgnoreCondition.WhenWriting)]
        public int OnlySaved { get; init; }

        [JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingDefault)]
        public int Sparse { get; init; }

        [field: NonSerialized]
        public int Unchecked { get; init; }

        [JsonIgnore]
        public int Backed { get => backed; init => backed = value; }

        public Action? Callback { get; init; }

        public SemaphoreSlim Gate { get; } = new(1);
    }

    sealed class Cached(string text)
    {
        private readonly Lazy<int> length = new(() => text.Length);
        private string? doubled;
        private int? hash;

        public string Upper => field ??= text.ToUpperInvariant();

        public int Refused => throw new InvalidOperationException(text);

        public ReadOnlySpan<char> Span => text;

        internal string Inner => field ??= $"({text})";

        public int Length() => length.Value;

        public string Doubled() => doubled ??= text + text;

        public override int GetHashCode() => hash ??= text.GetHashCode();
    }

    sealed record Owner(Cached Part)
    {
        public string Text => Part.Doubled();
    }

    sealed class Link
    {
        public Link? Next { get; set; }

        public Link? Other { get; init; }

        public int Number { get; init; }

        public bool IsLast => Next is null;
    }
}
