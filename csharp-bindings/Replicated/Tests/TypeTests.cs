// The types that a JsonState saves, and their changes [V7-60].

using System.Collections.Concurrent;
using System.Collections.Frozen;
using System.Collections.Immutable;
using System.Collections.ObjectModel;
using System.Numerics;
using System.Text;
using System.Text.Json;
using System.Text.Json.Nodes;
using System.Text.Json.Serialization;

namespace Tests;

#pragma warning disable CS0618 // The tests cover the obsolete JsonState.

static class TypeTests
{
    enum Status
    {
        Open,
        Closed,
    }

    enum LaterStatus
    {
        Draft,
        Closed,
        Open,
    }

    [Test]
    static void SimpleValuesComeBack()
    {
        Same((true, byte.MaxValue, long.MinValue, ulong.MaxValue, Int128.MinValue, BigInteger.Pow(7, 99), 'x', (int?)0, (int?)null));
        Same((0.1f, 0.1 + 0.2, double.NaN, double.NegativeInfinity, (Half)1.5, 19.90m, Status.Closed, (Status)7, (Status?)Status.Open));
        Same((DateTime.UnixEpoch.AddTicks(1), DateTimeOffset.MaxValue, DateOnly.MaxValue, TimeOnly.MaxValue, TimeSpan.MinValue));
        Same(("\"\\\0/<\n\u00e9\U0001F600", "", Guid.AllBitsSet, new Uri("http://a/b"), new Version(1, 2), Tuple.Create(1, "a")));
        Same(("cut \uD83D", '\uDE00'), isPlain: false);
        Equal("19.90", Copy(19.90m).ToString(null, System.Globalization.CultureInfo.InvariantCulture));
        Equal("""{"\u003Cref\u003E":[1,null]}""", Copy(JsonNode.Parse("""{"<ref>":[1,null]}"""))!.ToJsonString());
        Equal(1, Copy(JsonElement.Parse("""[1,"\ud83d"]"""))[0].GetInt32());
        Items(new byte[] { 1, 2 });
        Items<List<object?>>([5, 5L, "a", Status.Open, new Seat("a", 1), null], isPlain: false);
        Same(new string('x', 100_000));
    }

    [Test]
    static void CollectionsComeBack()
    {
        int[] some = [3, 1, 2];
        Dictionary<string, int> pairs = new() { ["<id>"] = 0, ["b"] = 2 };
        Items(some);
        Items(new List<int>(some));
        Items(new Queue<int>(some));
        Items(new LinkedList<int>(some));
        Items(new HashSet<int>(some));
        Items(new SortedSet<int>(some));
        Items(new ObservableCollection<int>(some));
        Items(new ConcurrentQueue<int>(some));
        Items(new Stack<int>(some), isPlain: false);
        Items(new ConcurrentStack<int>(some), isPlain: false);
        Items(ImmutableStack.Create(some), isPlain: false);
        Items(ImmutableQueue.Create(some));
        Items(some.ToImmutableArray());
        Items(some.ToImmutableList());
        Items(some.ToImmutableHashSet());
        Items(some.ToImmutableSortedSet());
        Items(some.ToFrozenSet());
        Items(some.AsReadOnly());
        Items(pairs);
        Items(new SortedList<string, int>(pairs));
        Items(new OrderedDictionary<string, int>(pairs));
        Items(pairs.ToImmutableSortedDictionary());
        Items(pairs.AsReadOnly());
        Equal(2, Copy(pairs.ToFrozenDictionary())["b"] + Copy(new ConcurrentDictionary<string, int>(pairs))["<id>"]);
        Equal(6, Copy(new ConcurrentBag<int>(some)).Sum());
        Equal("b", Copy(new PriorityQueue<string, int>([("a", 2), ("b", 1), ("c", 1)])).Dequeue());
        Check(Copy(default(ImmutableArray<int>)).IsEmpty);

        Items<IReadOnlyList<int>>([1, 2]);
        Items<IReadOnlyList<object>>(new List<string> { "a" }, isPlain: false);
        Items<IEnumerable<int>>(some.Select(one => one + 1));
        Items<IReadOnlySet<int>>(new HashSet<int>(some));
        Items<IReadOnlyDictionary<string, int>>(pairs.AsReadOnly());
        Items<IImmutableList<int>>(some.ToImmutableList());
        Check(!Copy<ICollection<int>>(new HashSet<int>(some), isPlain: false).GetType().IsAssignableTo(typeof(List<int>)));
        Check(Copy<IDictionary<string, int>>(new SortedDictionary<string, int>(pairs), isPlain: false) is SortedDictionary<string, int>);

        Items(new Dictionary<Status, Dictionary<DateOnly, int>> { [Status.Closed] = new() { [DateOnly.MaxValue] = 1 } });
        Items(new Dictionary<Seat, int> { [new("a", 1)] = 1 }, isPlain: false);
        Items(new Dictionary<(string, int), int> { [("a", 1)] = 1 }, isPlain: false);
        Items(new Dictionary<string, int> { ["\uD83D"] = 1 }, isPlain: false);
        Check(Digest<int[]>([1, 2]) != Digest<int[]>([2, 1]) && Digest<HashSet<int>>([1, 2]) == Digest<SortedSet<int>>([2, 1]));
    }

    [Test]
    static void ALoadedObjectIsOneThatTheProgramCouldHaveMade()
    {
        Group group = new("staff", 1) { Mails = { "Ann" } };
        group.Sell();
        Group copy = Copy(group);
        Check(copy is { Name: "staff", Left: 0, Cache: not null, Loads: 1 } && copy.View.Single() == "Ann" && copy.Mails.Contains("ANN"));
        Check(Copy(new HashSet<string>(["a"], StringComparer.OrdinalIgnoreCase), isPlain: false).Contains("A"));
        Equal(2, Copy(new SortedSet<int>([1, 2], new Descending()), isPlain: false).Min);
        Check(Copy(new[] { Currency.Euro, Currency.Euro })[1] == Currency.Euro);

        Holder<Configured> fresh = new();
        fresh.Data.Limit = 20;
        fresh.Load(new MemoryStream("""{"Ranks":[1,2]}"""u8.ToArray()));
        Check(fresh.Data is { Limit: 20, Ranks.Min: 2 } && Copy(fresh.Data).Ranks.Min == 2);
    }

    [Test]
    static void AConstructorChangesNothingThatWasLoadedOrIsShared()
    {
        Document document = new(["v1"], isPublic: true) { Lines = ["v1", "edit"], Readers = ["ann"] };
        Check(Copy(document) is { Lines: ["v1", "edit"], Published: ["v1", "made"], Readers: ["ann"] } && Document.Nobody is []);
        Holder<Box<List<string>>> fromFactory = new() { Data = { Value = Document.Nobody } };
        fromFactory.Load(new MemoryStream("""{"Value":["ann"]}"""u8.ToArray()));
        Check(fromFactory.Data.Value is ["ann"] && Document.Nobody is []);

        Check(Changed<Card, Opened>(new("a")) is { Owner: "a", Tags: [] });
        Board board = new("b") { Scores = { ["x"] = 1, ["y"] = 2 } };
        board.Ranks.UnionWith(["x", "y"]);
        Equal("y", Copy(board).Ranks.Min);
    }

    [Test]
    static void ALoadedCollectionComparesAsTheSavedOneDid()
    {
        Equal(1, Copy(new Listing(Status.Open) { Numbers = { 1, 2 } }).Numbers.Min);
        Equal(2, Copy(new Listing(Status.Closed) { Numbers = { 1, 2 } }, isPlain: null).Numbers.Min);
        Check(Copy(new Labels(ignoresCase: true) { All = { "a" } }).All.Contains("A"));
        Check(Copy<IDictionary<string, int>>(new Headers { ["a"] = 1 }, isPlain: false).ContainsKey("A"));
        Check(Copy<IDictionary<string, int>>(new OrderedDictionary<string, int>(), isPlain: false) is OrderedDictionary<string, int>);

        League league = Copy(new League("empty"), isPlain: false);
        (league.Scores["x"], league.Scores["y"]) = (1, 2);
        league.Ranks.UnionWith(["x", "y"]);
        Equal("y", Copy(league, isPlain: false).Ranks.Min);

        // Plain JSON holds no comparers.
        Holder<Box<Listing>> earlier = new();
        earlier.Load(new MemoryStream("""{"Value":{"Status":"Closed","Numbers":[2,1]}}"""u8.ToArray()));
        Equal(2, earlier.Data.Value!.Numbers.Min);
    }

    [Test]
    static void OnlyAStaticInstanceIsLoadedAsThatInstance()
    {
        Cart[] carts = Copy(new[] { Cart.New(), Cart.New(), Cart.Empty }, isPlain: null);
        Check(carts[0] != carts[1] && carts[0] != Cart.Empty && carts[2] == Cart.Empty);
        Check(Copy(Filter.Open) == Filter.Open && Copy(Filter.Closed, isPlain: null) == Filter.Closed);
        Equal((Status)7, Copy(Filter.Of((Status)7), isPlain: null).Rules[0].Value);
        Same(Price.Of(0));
    }

    [Test]
    static void AnEnumOrANullTellsAnEarlierValueFromAStaticInstance()
    {
        Check(FromJson<Filter>("""{"Rules":[{"Value":"Closed"}]}""", prefix: " ") == Filter.Closed);
        Equal(0, FromJson<Quota>("""{"Limit":0}""").Limit);
        Check(FromJson<Quota>("""{"Limit":null}""") == Quota.Unlimited);
    }

    [Test]
    static void MutableObjectsOfAnEarlierCheckpointStayApartFromAStaticInstance()
    {
        Cart[] carts = FromJson<Cart[]>("""[{"Lines":[]},{"Lines":[]}]""");
        Check(carts[0] != carts[1] && carts[0] != Cart.Empty);
        Check(Copy(Cart.Empty) == Cart.Empty);
    }

    [Test]
    static void AnObjectThatDiffersFromAllStaticInstancesStaysPlainJson()
    {
        Cart cart = Cart.New();
        cart.Lines.Add("a");
        Check(Copy(cart).Lines is ["a"]);
        Equal((Status)7, Copy(Filter.Of((Status)7)).Rules[0].Value);
    }

    [Test]
    static void TheComparerOfASampleDropsNoItemOfAnEarlierCheckpoint()
    {
        Folder folder = FromJson<Folder>("""{"IgnoresCase":false,"Names":["a","A"],"Sizes":{"a":1,"A":2}}""");
        Check(folder is { Names.Count: 2, Sizes.Count: 2 });
        folder = Copy(new Folder(ignoresCase: true, ["a"]) { Sizes = { ["a"] = 1 } });
        Check(folder.Names.Contains("A") && folder.Sizes.ContainsKey("A"));
    }

    [Test]
    static void ACollectionStaysInPlaceIfItsComparerHoldsOneOfThePlatform()
    {
        Ranking ranking = Copy(new Ranking { Scores = { ["a"] = 2, ["b"] = 1 }, Names = { "a", "b" } });
        Equal("b", ranking.Names.Min);
    }

    [Test]
    static void AStaticInstanceIsKeptWhenItsClassGainsAList() => Check(Changed<Tier, TierWithPerks>(Tier.Gold) == TierWithPerks.Gold);

    [Test]
    static void AChainIsNotHashedAgainAtEachLink()
    {
        static long BytesFor(int length)
        {
            Trail trail = Enumerable.Range(0, length).Aggregate(Trail.Empty, (rest, _) => rest.Longer());
            long before = GC.GetAllocatedBytesForCurrentThread();
            Copy(trail);
            return GC.GetAllocatedBytesForCurrentThread() - before;
        }
        BytesFor(2);
        Check(BytesFor(200) < 6 * BytesFor(50));
    }

    [Test]
    static void TheExtendedJsonOfRelease120Loads()
    {
        Holder<Extended> holder = new();
        holder.Load(new MemoryStream("""
            RSLJSON2{"First":{"<id>":1,"<length>":1,"<value>":[1]},"Second":{"<ref>":1},
            "Names":{"<comparer>":{"<kind>":"System.String","<value>":"OrdinalIgnoreCase"},"<value>":["a"]},
            "Any":{"<kind>":"System.Int64","<value>":5},"Seats":[{"Key":{"Row":"b","Number":2},"Value":3}],
            "Cart":{"<static>":"","<value>":{"Lines":[]}}}
            """u8.ToArray()));
        Extended data = holder.Data;
        Check(data.First is [1] && data.First == data.Second);
        Check(data.Names!.Contains("A") && data.Any is 5L);
        Equal(3, data.Seats![new("b", 2)]);
        Check(data.Cart is not null && data.Cart != Cart.Empty);
    }

    [Test]
    static void AReadOnlyViewStillShowsItsCollection()
    {
        List<int> list = [1];
        (ReadOnlyCollection<int> before, List<int> loaded, ReadOnlyCollection<int> after) = Copy((list.AsReadOnly(), list, list.AsReadOnly()), isPlain: false);
        loaded.Add(2);
        Check(before is [1, 2] && after is [1, 2]);
        Check(Copy(new Dictionary<string, int>(StringComparer.OrdinalIgnoreCase) { ["a"] = 1 }.AsReadOnly(), isPlain: false).ContainsKey("A"));
    }

    [Test]
    static void SharedObjectsCyclesAndDerivedTypesComeBack()
    {
        (Node parent, Node child) = (new("parent"), new("child"));
        parent.Children.Add(child);
        child.Children.Add(parent);
        Node[] nodes = Copy(new[] { parent, child }, isPlain: false);
        Check(nodes[0].Children.Single() == nodes[1] && nodes[1].Children.Contains(nodes[0]));
        Check(Digest<HashSet<Node>>([parent, child]) == Digest<HashSet<Node>>([child, parent]));
        ulong before = Digest(parent);
        child.Children.Add(new("grandchild"));
        Check(before != Digest(parent));

        Revision first = new(1, new List<string> { "a" });
        Revision[] revisions = Copy(new[] { first, first with { Number = 2 } }, isPlain: false);
        Check(ReferenceEquals(revisions[0].Lines, revisions[1].Lines));
        object[] team = new object[1];
        team[0] = new Box<object[]> { Value = team };
        (IReadOnlyList<object> seen, object[] held) = Copy<(IReadOnlyList<object>, object[])>((team, team), isPlain: false);
        Check(seen == held && ((Box<object[]>)held[0]).Value == held);
        Card card = new("a");
        Items<Payment[]>([card, card]);
        Items<Payment[]>([new Cash(5)], isPlain: false);
        Items<Card[]>([new GoldCard("a", 2)], isPlain: false);
        // The field with the first place of the object is gone.
        Equal("parent", Changed<(Node, Node), Second>((parent, parent), keepsDigest: false).Item2.Name);
    }

    [Test]
    static async Task DepthHasALimitAndEndsNoProcess()
    {
        static Link Chain(int length) => Enumerable.Range(0, length).Aggregate(new Link(), (rest, _) => new() { Next = rest });
        Copy(Chain(200));
        Copy(Chain(99_000), isPlain: false);
        NotSupportedException refusal = await Throws<NotSupportedException>(() => Task.FromResult(Copy(Chain(1_000_000))));
        Contains("in Link.Next: more than 100,000 objects", refusal.Message);
    }

    [Test]
    static void UsualChangesOfATypeKeepItsCheckpointsAndItsDigest()
    {
        Ticket[] tickets = [new("a", Status.Open, 5, new Card("b")), new("d", Status.Open, 5, null)];
        LaterTicket later = Changed<Ticket[], List<LaterTicket>>(tickets)[0];
        Check(later is { Owner: "a", Status: LaterStatus.Open, Total: 5, Payment: LaterCard("b"), Currency: "EUR", Tags: [], Notes: [], Limit: 100 });
        Changed<Ticket[], List<LaterTicket>>([.. tickets, new("c", Status.Closed, 0, null)]);
        Equal("a", Changed<Ticket[], Card[]>(tickets, keepsDigest: false)[0].Owner);
        Check(Digest<Ticket[]>([.. tickets, tickets[0] with { Status = Status.Closed }]) != Digest<Ticket[]>([.. tickets, .. tickets]));
    }

    [Test]
    static async Task WhatCannotBeSavedIsNamedAtTheStart()
    {
        string refusal = (await Fails(Failure.Failed, () => TestSet.StartAsync<Careless>(1))).Message;
        foreach (string part in new[] { "StringBuilder in Careless.Data.Item1:", "Random in Careless.Data.Item2:", "Int32[,] in", "Counted in", "Careless.last", "Careless.log" })
        {
            Contains(part, refusal);
        }
        Check(!refusal.Contains("Careless.cache") && !refusal.Contains("Careless.name"));
        using Place place = new();
        await using var member = await Replicated.StartAsync<Careless>(place.Alone());
        Equal(1, await member.WriteAsync(0L));
        await member.CheckpointAsync();
        await member.WriteAsync(1L);
        Contains("cannot save System.Text.StringBuilder", (await Fails(Failure.Failed, () => member.CheckpointAsync())).Message);
        Check(place.Log.Entries.Any(entry => entry.Level == Microsoft.Extensions.Logging.LogLevel.Critical && entry.Text.Contains("Careless.last, so a restart")));
        Contains("in Box`1.Value: its comparer", (await Throws<NotSupportedException>(() =>
            Task.FromResult(Copy(new SortedSet<int>(Comparer<int>.Create((one, other) => other - one)))))).Message);
    }

    [Test]
    static async Task TheRefusalOfAnInnerComparerNamesItsCure() => Contains("Make the field static", (await Throws<NotSupportedException>(() =>
        Task.FromResult(Copy(new HashSet<string>(new Trimming(StringComparer.OrdinalIgnoreCase)))))).Message);

    /// <summary>ShakeAsync compares the digests with those of a second process.</summary>
    [Test(Slow = true)]
    static async Task DrawnValuesComeBackAndHaveTheSameDigestsInASecondProcess()
    {
        for (int seed = 0; seed < 100; seed++)
        {
            Drawn drawn = new(new Random(seed), 2, null);
            Equal(drawn.ToString(), Copy(drawn, isPlain: null).ToString());
        }
        await using var set = await TestSet.StartAsync<Drawing>(3);
        await set.ShakeAsync(1, 0, random => (long)(random % 1000), state => string.Join(' ', state.Data.OrderBy(one => one.Key)));
    }

    /// <summary>rsl-core/tests/directories/README.md says how the directories were made [V7-61].</summary>
    [Test]
    static async Task TheKeptJsonStatesOpenAndTheirKeysStayValid()
    {
        await OpenKept("dotnet-json-state");
        await OpenKept("dotnet-json-state-1.5");
    }

    static async Task OpenKept(string name)
    {
        using Place place = Place.WithKept(name);
        await using var member = await Replicated.StartAsync<Archive>(place.Alone());
        await member.ReadyAsync();
        Equal(1, (await member.WriteIdempotentAsync("saved", default, TimeSpan.FromHours(1), new Archive.Order("a", ["y", "x"]))).Count);
        Equal(2, (await member.WriteIdempotentAsync("logged", default, TimeSpan.FromHours(1), new Archive.Order("b", ["y", "x"]))).Count);
        await member.CheckpointAsync();
        Equal(
            """a 20 2 null 255 {"$type":"book","Title":"a","Status":1,"Since":"2020-02-29T01:02:03Z","Cover":"AQI="} 2 (Infinity, 19.90) [b, 01:00:00]""",
            await member.ReadAsync(state => state.ToString()));
    }

    /// <summary>[V7-61]</summary>
    [Test]
    static async Task OnlyARepeatWithAKeyGetsItsAnswerAfterTheTypesHaveGainedProperties()
    {
        using Place place = new();
        await using (var earlier = await Replicated.StartAsync(place.Alone(), () => new Function<Card, Card>(card => card)))
        {
            await earlier.WriteOnceAsync(new(1, 1), new Card("a"));
            await earlier.WriteIdempotentAsync("key", "a"u8.ToArray(), TimeSpan.FromHours(1), new Card("a"));
            await earlier.CheckpointAsync();
        }
        await using var later = await Replicated.StartAsync(place.Alone(), () => new Function<Noted, Noted>(_ => new("again")));
        await Fails(Failure.MaybeOtherCommand, async () => await later.WriteOnceAsync(new(1, 1), new Noted("a")));
        Equal(new Noted("a"), await later.WriteIdempotentAsync("key", "a"u8.ToArray(), TimeSpan.FromHours(1), new Noted("a")));
    }

    static ulong Digest<T>(T value) => new Holder<Box<T>> { Data = { Value = value } }.Digest();

    /// <summary>Saves a value, and loads it as another type. Plain JSON has no magic.</summary>
    static TLater Changed<T, TLater>(T value, bool keepsDigest = true, bool? isPlain = null)
    {
        (Holder<Box<T>> saved, Holder<Box<TLater>> loaded) = (new() { Data = { Value = value } }, new());
        using MemoryStream bytes = new();
        saved.Save(bytes);
        bytes.Position = 0;
        loaded.Load(bytes);
        string start = Encoding.UTF8.GetString(bytes.ToArray().AsSpan(0, (int)Math.Min(bytes.Length, 500)));
        Check(keepsDigest == (saved.Digest() == loaded.Digest()), $"the digest of {typeof(T)} in {start}");
        Check(isPlain is null || isPlain == start.TrimStart().StartsWith('{'), $"the form of {typeof(T)} in {start}");
        return loaded.Data.Value!;
    }

    static T FromJson<T>(string json, string prefix = "")
    {
        Holder<Box<T>> holder = new();
        holder.Load(new MemoryStream(Encoding.UTF8.GetBytes(prefix + $$"""{"Value":{{json}}}""")));
        return holder.Data.Value!;
    }

    static T Copy<T>(T value, bool? isPlain = true) => Changed<T, T>(value, isPlain: isPlain);

    static void Same<T>(T value, bool isPlain = true) => Equal(value, Copy(value, isPlain));

    static void Items<T>(T value, bool isPlain = true)
        where T : System.Collections.IEnumerable
    {
        static IEnumerable<object?> Flat(object? one) => one is System.Collections.IEnumerable all and not string ? all.Cast<object?>().SelectMany(Flat)
            : one?.GetType().Name == "KeyValuePair`2" ? one.GetType().GetProperties().SelectMany(part => Flat(part.GetValue(one))) : [one];
        Check(Flat(value).SequenceEqual(Flat(Copy(value, isPlain))), $"the items of {typeof(T)}");
    }

    sealed class Holder<T> : JsonState<T>
        where T : new();

    sealed class Box<T>
    {
        public T? Value { get; set; }
    }

    readonly record struct Seat(string Row, int Number);

    sealed record Second(Node Item2);

    sealed record Revision(int Number, IReadOnlyList<string> Lines);

    sealed record Noted(string Owner, string? Note = null);

    [JsonDerivedType(typeof(Card), "card")]
    abstract record Payment;

    record Card(string Owner) : Payment;

    sealed record GoldCard(string Owner, int Stars) : Card(Owner);

    sealed record Cash(int Amount) : Payment;

    sealed record Ticket(string Owner, Status Status, int Count, Payment? Payment);

    [JsonDerivedType(typeof(LaterCard), "card")]
    abstract record LaterPayment;

    sealed record LaterCard(string Owner) : LaterPayment;

    abstract class Owned(string by)
    {
        public string Owner { get; } = by;
    }

    sealed class LaterTicket(string holder, List<string> notes, string currency = "EUR") : Owned(holder)
    {
        public LaterStatus Status { get; set; }

        [JsonPropertyName("Count")]
        public decimal? Total { get; set; }

        public LaterPayment? Payment { get; set; }

        public string Currency { get; } = currency;

        public List<string> Tags { get; } = [];

        public List<string> Notes { get; } = notes;

        public int Limit { get; set; } = 100;

        public Status Added { get; set; }
    }

    sealed class Group : IJsonOnDeserialized
    {
        public Group(string title, int left)
        {
            ArgumentOutOfRangeException.ThrowIfZero(left);
            (Name, Left, View) = (title, left, Mails);
        }

        public string Name { get; }

        public int Left { get; private set; }

        public HashSet<string> Mails { get; } = new(StringComparer.OrdinalIgnoreCase);

        [JsonIgnore]
        public Dictionary<string, string> Cache { get; } = [];

        [JsonIgnore]
        public int Loads { get; private set; }

        [JsonIgnore]
        public IEnumerable<string> View { get; }

        public void Sell() => Left--;

        public void OnDeserialized() => Loads++;
    }

    sealed class Document
    {
        public static readonly List<string> Nobody = [];

        [JsonIgnore]
        private readonly int views;

        public Document(List<string> lines, bool isPublic)
        {
            (Lines, Published, Readers, views) = (lines, lines, isPublic ? [] : Nobody, 1);
            lines.Add(views > 0 ? "made" : "");
        }

        public List<string> Lines { get; set; }

        public List<string> Published { get; }

        public List<string> Readers { get; set; }
    }

    sealed class Opened(Card command)
    {
        public string Owner { get; } = command.Owner;

        public List<string> Tags { get; } = [];
    }

    sealed class Board
    {
        public Board(string title) => (Name, Ranks) = (title, new(Comparer<string>.Create((one, other) => Scores[other] - Scores[one])));

        public string Name { get; }

        public SortedSet<string> Ranks { get; }

        public Dictionary<string, int> Scores { get; } = [];
    }

    sealed class Configured
    {
        [JsonIgnore]
        public int Limit { get; set; }

        public SortedSet<int> Ranks { get; } = new(Comparer<int>.Create((one, other) => other - one));
    }

    sealed class Descending : IComparer<int>
    {
        public int Compare(int one, int other) => other.CompareTo(one);
    }

    sealed class ByStatus(Status status) : IComparer<int>
    {
        public int Compare(int one, int other) => status == Status.Open ? one - other : other - one;
    }

    sealed class Listing(Status status)
    {
        public Status Status { get; } = status;

        public SortedSet<int> Numbers { get; } = new(new ByStatus(status));
    }

    sealed class Labels(bool ignoresCase)
    {
        public HashSet<string> All { get; } = new(ignoresCase ? StringComparer.OrdinalIgnoreCase : StringComparer.Ordinal);

        [JsonIgnore]
        public int Reads { get; set; }
    }

    sealed class Folder(bool ignoresCase, HashSet<string> names)
    {
        public bool IgnoresCase { get; } = ignoresCase;

        public HashSet<string> Names { get; } = new(names, ignoresCase ? StringComparer.OrdinalIgnoreCase : StringComparer.Ordinal);

        public Dictionary<string, int> Sizes { get; } = new(ignoresCase ? StringComparer.OrdinalIgnoreCase : StringComparer.Ordinal);
    }

    sealed class Trimming(StringComparer inner) : IEqualityComparer<string>
    {
        public bool Equals(string? x, string? y) => inner.Equals(x?.Trim(), y?.Trim());

        public int GetHashCode(string obj) => inner.GetHashCode(obj.Trim());
    }

    sealed class Ranking
    {
        public Ranking()
        {
            Dictionary<string, int> scores = Scores;
            Names = new(Comparer<string>.Create((x, y) => scores[x] - scores[y]));
        }

        public Dictionary<string, int> Scores { get; } = new(new Trimming(StringComparer.Ordinal));

        public SortedSet<string> Names { get; }
    }

    sealed class Tier
    {
        public static readonly Tier Gold = new("gold");

        private Tier(string name) => Name = name;

        public string Name { get; }
    }

    sealed class TierWithPerks
    {
        public static readonly TierWithPerks Gold = new("gold");

        private TierWithPerks(string name) => Name = name;

        public string Name { get; }

        public List<string> Perks { get; } = [];
    }

    sealed class Trail
    {
        public static readonly Trail Empty = new(null);

        private Trail(Trail? rest) => Rest = rest;

        public Trail? Rest { get; }

        public Trail Longer() => new(this);
    }

    sealed class Headers() : Dictionary<string, int>(StringComparer.OrdinalIgnoreCase);

    sealed class ByScore(League league) : IComparer<string>
    {
        public int Compare(string? one, string? other) => league.Scores[other!] - league.Scores[one!];
    }

    sealed class League
    {
        public League(string title) => Ranks = new(new ByScore(this));

        public SortedSet<string> Ranks { get; }

        public Dictionary<string, int> Scores { get; } = [];
    }

    sealed class Currency
    {
        public static readonly Currency Euro = new("EUR");

        private Currency(string code) => Code = code;

        public string Code { get; }
    }

    sealed class Extended
    {
        public int[]? First { get; set; }

        public int[]? Second { get; set; }

        public HashSet<string>? Names { get; set; }

        public object? Any { get; set; }

        public Dictionary<Seat, int>? Seats { get; set; }

        public Cart? Cart { get; set; }
    }

    sealed class Cart
    {
        public static readonly Cart Empty = new();

        private Cart() => Lines = [];

        public List<string> Lines { get; }

        public static Cart New() => new();
    }

    sealed class Filter
    {
        public static readonly Filter Open = new(Status.Open);
        public static readonly Filter Closed = new(Status.Closed);

        private Filter(Status status) => Rules = [new() { Value = status }];

        public ImmutableArray<Box<Status>> Rules { get; }

        public static Filter Of(Status status) => new(status);
    }

    sealed class Quota
    {
        public static readonly Quota Unlimited = new(null);

        private Quota(int? limit) => Limit = limit;

        public int? Limit { get; }
    }

    sealed record Price
    {
        public static readonly Price Zero = new(0);

        private Price(int cents) => Cents = cents;

        public int Cents { get; }

        public static Price Of(int cents) => new(cents);
    }

    sealed class Node(string name)
    {
        public string Name => name;

        public HashSet<Node> Children { get; } = [];

        public override int GetHashCode() => name.GetHashCode();
    }

    sealed class Link
    {
        public Link? Next { get; set; }
    }

    sealed class Counted : List<int>
    {
        public int Total { get; set; }
    }

    sealed class Careless : JsonState<(StringBuilder?, List<Random>?, int[,]?, Counted?)>, IReplicatedState<long, long>
    {
        private readonly string name = "careless";
        private readonly List<string> log = [];

        [JsonIgnore]
        private readonly List<long> cache = [];

        private long last;

        public long Apply(long command)
        {
            Data = (command > 0 ? new() : null, null, null, null);
            log.Add(name);
            cache.Add(command);
            return ++last;
        }
    }

    sealed class Drawn
    {
        private readonly (double, decimal, DateTimeOffset, Status) simple;
        private readonly string text;
        private readonly Drawn? parent;
        private readonly ImmutableHashSet<string> set;
        private readonly ConcurrentDictionary<Seat, Payment> bySeat = [];
        private readonly Stack<Drawn> children = [];

        public Drawn(Random random, int depth, Drawn? above)
        {
            simple = (BitConverter.Int64BitsToDouble(random.NextInt64()), random.Next() / 100m, new(random.NextInt64(1L << 60), default), (Status)random.Next(3));
            text = new([.. Enumerable.Range(0, random.Next(6)).Select(_ => (char)random.Next(1 << random.Next(17)))]);
            parent = random.Next(4) == 0 ? above : null;
            set = [.. Enumerable.Range(0, random.Next(9)).Select(_ => $"{random.Next(20)}")];
            for (int count = random.Next(-4, 4); count > 0; count--)
            {
                bySeat[new($"{random.Next(9)}", count)] = random.Next(2) == 0 ? new Cash(count) : new Card(text);
            }
            for (int count = depth > 0 ? random.Next(3) : 0; count > 0; count--)
            {
                children.Push(new(random, depth - 1, this));
            }
        }

        public override string ToString() =>
            $"{simple} {simple.Item3.Ticks} {Convert.ToHexString(System.Runtime.InteropServices.MemoryMarshal.AsBytes(text.AsSpan()))} "
            + $"{parent?.children.Contains(this)} {string.Join(',', set.Order())} {string.Join(',', bySeat.Select(one => $"{one}").Order()).Length} "
            + $"({string.Join(',', children)})";
    }

    sealed class Drawing : JsonState<Dictionary<long, Drawn>>, IReplicatedState<long, long>
    {
        public long Apply(long seed)
        {
            Data[seed % 7] = new(new Random((int)seed), 2, null);
            return Data.Count;
        }
    }
}
