// A field that an earlier command lacks gets the value that a load gives it, or no member starts [V7-60].

using System.Text.Json.Serialization;
using System.Text.Json.Serialization.Metadata;
using Microsoft.Extensions.Logging;

namespace Tests;

static partial class DefaultTests
{
    [Test]
    static async Task ADefaultThatTheCodecIgnoresIsRefusedWhereverItIs()
    {
        string[] refusals =
        [
            await Refusal<Takes<Line>>(),
            await Refusal<Takes<Holder<Line?>>>(),
            await Refusal<Takes<Dictionary<string, List<Line[]>>>>(),
            await Refusal<Takes<(int, ValueList<Line>)>>(),
            await Refusal<Takes<Change>>(),
            await Refusal<TakesOptional>(),
            await Refusal<InAField>(),
        ];
        foreach (string refusal in refusals)
        {
            Contains("Line.Quantity", refusal);
            Contains("[method: JsonConstructor]", refusal);
        }
    }

    [Test]
    static async Task AClassCanHaveAnIgnoredDefaultToo()
    {
        Contains("TwoWays.Quantity", await Refusal<Takes<TwoWays>>());
        Contains("OtherChosen.Quantity", await Refusal<Takes<OtherChosen>>());
        Contains("NoDefaultChosen.Quantity", await Refusal<Takes<NoDefaultChosen>>());
        Equal(0, Codec.Json(Generated.Default.Initialized).Decode("{}"u8).Quantity);
        Contains("Initialized.Quantity", await Refusal<TakesGenerated>());
    }

    [Test]
    static async Task AnAcceptedCommandGetsTheValuesOfALoad()
    {
        static async Task Compare<T>(JsonTypeInfo<T>? generated = null)
        {
            T loaded = new Exact<List<Named>>([new("a")]).Into<Exact<List<T>>>().Data[0];
            Equal(loaded, (generated is null ? Codec.Default<T>() : Codec.Json(generated)).Decode("""{"Item":"a"}"""u8));
            await (await TestSet.StartAsync<Takes<T>>(1)).DisposeAsync();
        }
        await Compare<Marked>();
        await Compare(Generated.Default.Marked);
        await Compare<Zeroes>();
        await Compare<Positional>();
        await Compare(Generated.Default.Positional);
        await Compare<Initialized>();
        await Compare<InitializedStruct>();
        await Compare<LowerCase>();
        await (await TestSet.StartAsync<Takes<Unaffected>>(1)).DisposeAsync();
    }

    /// <summary>Members with an earlier release apply the same log.</summary>
    [Test]
    static async Task AJsonStateWarnsAndReadsCommandsAsBefore()
    {
        using Place place = new();
        await using (var earlier = await Replicated.StartAsync(place.Alone(), () => new Function<Named, long>(_ => 0)))
        {
            await earlier.WriteAsync(new Named("a"));
        }
        await using var later = await Replicated.StartAsync<FrozenCount>(place.Alone());
        Equal(5, await later.WriteAsync(new Line("b", 5)));
        Equal(1, place.Log.Entries.Count(entry => entry.Level == LogLevel.Warning && entry.Text.Contains("Line.Quantity")));
    }

    [Test]
    static void AParameterMayDifferFromItsFieldInCase()
    {
        foreach (IReplicatedState earlier in new IReplicatedState[] { new Exact<List<Named>>([new("a")]), new Frozen<List<Named>>([new("a")]) })
        {
            Equal(new("a"), earlier.Into<Exact<List<LowerCase>>>().Data[0]);
            Equal(1, earlier.Into<Exact<List<BothCases>>>().Data[0].Quantity);
        }
    }

    [Test]
    static async Task TheVersionOfTheSetIsNotSentIntoTheData() =>
        Contains("If it holds the version of the set", await Refusal<Versioned>());

    static async Task<string> Refusal<TState>()
        where TState : class, IReplicatedState, new() => (await Fails(Failure.Failed, async () =>
            await (await TestSet.StartAsync<TState>(1, Log.Quiet())).DisposeAsync())).Message;

    sealed record Named(string Item);

    readonly record struct Line(string Item, int Quantity = 1);

    sealed record Holder<T>(T Value, Holder<T>? Next);

    [JsonDerivedType(typeof(Added), "added")]
    abstract record Change;

    sealed record Added(Line Line) : Change;

    sealed record TwoWays(string Item, int Quantity = 0)
    {
        public TwoWays()
            : this("", 5)
        {
        }
    }

    sealed record OtherChosen(string Item, int Quantity = 1)
    {
        [JsonConstructor]
        public OtherChosen(string item)
            : this(item, 5)
        {
        }
    }

    sealed record NoDefaultChosen(string Item, int Quantity = 1)
    {
        [JsonConstructor]
        public NoDefaultChosen(int quantity, string item)
            : this(item, quantity)
        {
        }
    }

    [method: JsonConstructor]
    readonly record struct Marked(string Item, int Quantity = 1, DayOfWeek? Day = DayOfWeek.Friday);

    record struct Zeroes(string Item, int Quantity = 0, string? Note = null, ValueList<int> Tags = default, DateTime Since = default);

    sealed record Positional(
        string Item, decimal Price = 1.5m, DayOfWeek? Day = DayOfWeek.Friday, long? Most = 3, string Note = "", Guid Id = default, double Rate = double.NaN);

    sealed record Initialized
    {
        public string? Item { get; init; }

        public int Quantity { get; init; } = 1;
    }

    record struct InitializedStruct()
    {
        public string? Item { get; init; }

        public int Quantity { get; init; } = 1;
    }

    sealed record LowerCase
    {
        public LowerCase(string item, int quantity = 1) => (Item, Quantity) = (item, quantity);

        public string Item { get; }

        public int Quantity { get; }
    }

    sealed record BothCases(string Item, int Quantity = 1)
    {
        public BothCases(char letter, int quantity = 2)
            : this($"{letter}", quantity)
        {
        }
    }

    record struct Demanded([property: JsonRequired] int Quantity = 1);

    sealed class Unaffected
    {
        public Guid Id { get; init; } = Guid.NewGuid();

        public List<Demanded> Lines { get; set; } = [];

        public Line Computed => new($"{Id}");

        public Holder<int>? Chain { get; set; }

        public object? Anything { get; set; }
    }

    class Takes<T> : RecordState<long>, IReplicatedState<T, long>
    {
        public long Apply(T command) => ++Data;
    }

    sealed class TakesOptional : Takes<Line?>, IStateWithCodecs<TakesOptional, Line?, long>
    {
        public static Codec<Line?> CommandCodec => Codec.OptionalValue(Codec.Json<Line>());

        public static Codec<long> AnswerCodec => Codec.Default<long>();
    }

    sealed class TakesGenerated : Takes<Initialized>, IStateWithCodecs<TakesGenerated, Initialized, long>
    {
        public static Codec<Initialized> CommandCodec => Codec.Json(Generated.Default.Initialized);

        public static Codec<long> AnswerCodec => Codec.Default<long>();
    }

    sealed class InAField : IReplicatedState<Line, long>
    {
        private readonly Takes<Line> inner = new();

        public long Apply(Line command) => inner.Apply(command);

        public void Save(Stream stream) => inner.Save(stream);

        public void Load(Stream stream) => inner.Load(stream);
    }

    sealed class FrozenCount : JsonState<long>, IReplicatedState<Line, long>
    {
        public long Apply(Line command) => Data += command.Quantity;
    }

    sealed class Versioned : Takes<long>, IVersionedState<Versioned, long>
    {
        public static uint ServiceVersion => 1;

        public uint Version { get; private set; }

        public static uint RequiredVersion(long command) => 0;

        public void UseSetVersion(uint version) => Version = version;
    }

    [JsonSerializable(typeof(Initialized))]
    [JsonSerializable(typeof(Marked))]
    [JsonSerializable(typeof(Positional))]
    sealed partial class Generated : JsonSerializerContext;
}
