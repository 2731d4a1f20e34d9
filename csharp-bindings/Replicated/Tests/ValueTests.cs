// Classes, ValueMap and ValueBytes as values of a RecordState [V7-60].

using System.Buffers;
using System.Collections.Immutable;
using System.Text;
using System.Text.Json.Serialization;

namespace Tests;

static class ValueTests
{
    /// <summary>Release 3.0.0 has written this checkpoint, digest and command. Never change them.</summary>
    [Test]
    static void TheStoredFormOfRelease300Stays()
    {
        const string Seats = """
            "Seats":[{"Key":{"Row":"b","Number":1},"Value":"y"},{"Key":{"Row":"a","Number":2},"Value":"x"}],"Picture":"+/8A"
            """;
        const string Checkpoint = "\n" + $$$"""
            [{"Prices":[{"Key":"B","Value":[]},{"Key":"b","Value":[{"Key":2,"Value":1.50}]}],{{{Seats}}},"Sku":{"_code":"Tea"}}]
            """;
        const string Command = $$$"""{"Prices":{"B":{},"b":{"2":1.50}},{{{Seats}}},"Sku":{"Code":"Tea"}}""";
        Shelf shelf = new(Map(("b", Map((2, 1.50m))), ("B", default)), Map((new Seat("a", 2), "x"), (new("b", 1), "y")), [0xFB, 0xFF, 0], new("Tea"));

        Exact<List<Shelf>> state = new();
        state.Load(new MemoryStream(Encoding.UTF8.GetBytes(Checkpoint)));
        Equal((shelf, 13248477931298834609), (state.Data.Single(), state.Digest()));
        using MemoryStream saved = new();
        state.Save(saved);
        Equal(Checkpoint, Encoding.UTF8.GetString(saved.ToArray()));

        Equal(shelf, Codec.Default<Shelf>().Decode(Encoding.UTF8.GetBytes(Command)));
        ArrayBufferWriter<byte> bytes = new();
        Codec.Default<Shelf>().Encode(shelf, bytes);
        Equal(Command, Encoding.UTF8.GetString(bytes.WrittenSpan));
    }

    [Test]
    static void AMapBehavesLikeADictionaryAndAlikeAfterALoad()
    {
        Compare(random => random.GetItems(["a", "B", "\uD83D", "b", "", "$id"], 1)[0]);
        Compare(random => random.GetItems([0.0, double.NaN, -1, 2.5], 1)[0]);
        Compare(random => new Sku($"{random.GetItems(['a', 'A', 'b', 'B', 'c'], 1)[0]}"));
        Compare(random => (new Seat($"{random.Next(3)}", random.Next(2)), random.Next(2) == 0 ? (DayOfWeek?)null : DayOfWeek.Monday));
        Compare(random => ValueList.CreateRange(Enumerable.Range(0, random.Next(3)).Select(_ => ValueBytes.Create((byte)random.Next(2)))));
        Compare(random => Map((random.Next(2), random.Next(2))));
        Compare<Payment>(random => random.Next(2) == 0 ? new Cash(random.Next(3)) : new Voucher(random.Next(3)));

        static void Compare<TKey>(Func<Random, TKey> drawKey)
            where TKey : notnull
        {
            for (int seed = 0; seed < 10; seed++)
            {
                Random random = new(seed);
                Dictionary<TKey, decimal> model = [];
                ValueMap<TKey, decimal> map = [];
                for (int step = 0; step < 15; step++)
                {
                    TKey key = drawKey(random);
                    Equal(model.ContainsKey(key), map.ContainsKey(key));
                    map = random.Next(3) == 0 && model.Remove(key) ? map.Remove(key) : map.SetItem(key, model[key] = random.GetItems([1m, 1.0m, 2m], 1)[0]);
                    ValueMap<TKey, decimal> shuffled = ValueMap.CreateRange(model.Reverse());
                    Equal((map, map.GetHashCode(), $"{map}"), (shuffled, shuffled.GetHashCode(), $"{shuffled}"));
                    Check(model.Count == map.Count && model.All(entry => $"{map[entry.Key]}" == $"{entry.Value}"));

                    Exact<ValueMap<TKey, decimal>> state = new(map);
                    var loaded = step % 2 == 0 ? state.Into<Exact<ValueMap<TKey, decimal>>>()
                        : state.Into<Frozen<ValueMap<TKey, decimal>>>().Into<Exact<ValueMap<TKey, decimal>>>();
                    Equal((map, $"{map}", state.Digest()), (loaded.Data, $"{loaded.Data}", loaded.Digest()));
                }
            }
        }
    }

    [Test]
    static async Task AMapHasAFixedOrderAndRefusesWhatItCannotHold()
    {
        Equal("{B: 2, a: 3, b: 1}", $"{Map(("b", 1), ("B", 2), ("a", 3))}");
        Check(Map((1, 1)) != Map((1, 2)) && Map((1, 1)) != Map((2, 1)) && Map((1, 1)).Remove(1) == default);
        Contains("twice", (await Throws<ArgumentException>(() => Task.FromResult(Map((new Sku("a"), 1), (new("A"), 2))))).Message);
        Contains("already", (await Throws<ArgumentException>(() => Task.FromResult(Map((1, 1)).Add(1, 1)))).Message);
        Contains("no value", (await Throws<NotSupportedException>(() => Task.FromResult(Map((new List<int>(), 1))))).Message);
        Exact<ValueList<KeyValuePair<int, int>>> twice = new([new(1, 1), new(1, 2)]);
        Contains("cannot hold all", (await Throws<Exception>(() => Task.Run(twice.Into<Exact<ValueMap<int, int>>>))).Message);
    }

    [Test]
    static async Task TheNewTypesReadTheirPredecessorsWithTheSameDigest()
    {
        static void Compare<TLater>(IDigestState earlier, TLater expected)
            where TLater : new()
        {
            var later = ((IReplicatedState)earlier).Into<Exact<TLater>>();
            Equal((expected, earlier.Digest()), (later.Data, later.Digest()));
        }
        Compare(new Frozen<Dictionary<string, Dictionary<int, int>>>(new() { ["a"] = new() { [1] = 2 } }), Map(("a", Map((1, 2)))));
        Compare(new Exact<Dictionary<Seat, int>>(new() { [new("a", 1)] = 2 }), Map((new Seat("a", 1), 2)));
        Compare(new Frozen<(byte[], int)>(([0xFB, 0xFF], 1)), (ValueBytes.Create(0xFB, 0xFF), 1));
        Compare(new Exact<(string, int)>(("+/8=", 1)), (ValueBytes.Create(0xFB, 0xFF), 1));
        await Throws<System.Text.Json.JsonException>(() => Task.Run(new Frozen<(byte[]?, int)>().Into<Exact<(ValueBytes, int)>>));
        await Throws<System.Text.Json.JsonException>(() => Task.Run(new Frozen<(Dictionary<int, int>?, int)>().Into<Exact<(ValueMap<int, int>, int)>>));
    }

    [Test]
    static async Task ADomainModelIsWrittenSavedAndAnswered()
    {
        using Place place = new();
        Shelf shelf = new(Map(("a", Map((1, 2m)))), Map((new Seat("a", 1), "x")), [1, 2], new("Tea"));
        for (int start = 0; start < 2; start++)
        {
            await using var member = await Replicated.StartAsync<Store>(place.Alone());
            Equal(start == 0 ? null : shelf, await member.WriteAsync(shelf));
            await member.CheckpointAsync();
        }
    }

    [Test]
    static void AClassIsLoadedWithoutItsConstructorAndMayGainAField()
    {
        Exact<List<Weight>> state = new([Weight.Unchecked(-5)]);
        Equal(state.Data[0], state.Into<Exact<List<Weight>>>().Data[0]);
        Equal(new LaterWeight(5, "g"), new Exact<List<Weight>>([new(5)]).Into<Exact<List<LaterWeight>>>().Data[0]);
    }

    [Test]
    static async Task OtherClassesAndTheImmutableCollectionsAreRefused()
    {
        static async Task<string> Refusal<T>() => (await Throws<NotSupportedException>(() => Task.Run(() => new Exact<List<T>>().Save(Stream.Null)))).Message;
        Contains("overrides Equals and GetHashCode", await Refusal<ByReference>());
        Contains("overrides Equals and GetHashCode", await Refusal<Unsealed>());
        Contains("Data.count can change in place", await Refusal<Changing>());
        Contains("Use a ValueList, a ValueMap or ValueBytes", await Refusal<ImmutableDictionary<int, int>>());
        Contains("Use ValueBytes", await Refusal<ValueMap<int, byte[]>>());
    }

    static ValueMap<TKey, TValue> Map<TKey, TValue>(params (TKey Key, TValue Value)[] entries)
        where TKey : notnull => [.. entries.Select(entry => KeyValuePair.Create(entry.Key, entry.Value))];

    record struct Seat(string Row, int Number);

    sealed record Shelf(ValueMap<string, ValueMap<int, decimal>> Prices, ValueMap<Seat, string> Seats, ValueBytes Picture, Sku Sku);

    sealed class Store : RecordState<Dictionary<Sku, Shelf>>, IReplicatedState<Shelf, Shelf?>
    {
        public Shelf? Apply(Shelf shelf) => Data.TryAdd(shelf.Sku, shelf) ? null : Data[shelf.Sku];
    }

    /// <summary>Its equality ignores a difference that its field has.</summary>
    sealed class Sku(string code)
    {
        private readonly string _code = code is "" ? throw new ArgumentException("It is empty.", nameof(code)) : code;

        public string Code => _code;

        public override bool Equals(object? obj) => obj is Sku other && _code.Equals(other._code, StringComparison.OrdinalIgnoreCase);

        public override int GetHashCode() => _code.GetHashCode(StringComparison.OrdinalIgnoreCase);

        public override string ToString() => _code;
    }

    [JsonDerivedType(typeof(Cash), "cash")]
    [JsonDerivedType(typeof(Voucher), "voucher")]
    abstract record Payment;

    sealed record Cash(int Amount) : Payment;

    sealed record Voucher(int Amount) : Payment;

    abstract class ValueObject
    {
        public override bool Equals(object? obj) => obj is ValueObject other && Parts().Equals(other.Parts());

        public override int GetHashCode() => Parts().GetHashCode();

        protected abstract object Parts();
    }

    sealed class Weight : ValueObject
    {
        private readonly int _grams;

        public Weight(int grams) => _grams = grams > 0 ? grams : throw new ArgumentOutOfRangeException(nameof(grams));

        Weight(long grams) => _grams = (int)grams;

        public static Weight Unchecked(long grams) => new(grams);

        protected override object Parts() => _grams;
    }

    sealed class LaterWeight(int grams, string unit = "g") : ValueObject
    {
        private readonly int _grams = grams;
        private readonly string _unit = unit;

        protected override object Parts() => (_grams, _unit);
    }

    sealed class ByReference
    {
        public int Count { get; init; }
    }

#pragma warning disable CA1852 // The test needs a class that is not sealed.
    class Unsealed : ValueObject
#pragma warning restore CA1852
    {
        protected override object Parts() => 0;
    }

    sealed class Changing(int count) : ValueObject
    {
        protected override object Parts() => count;
    }
}
