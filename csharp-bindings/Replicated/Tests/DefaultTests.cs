// A field that an earlier command lacks gets the value that a load gives it, or a RecordState stops at that command [V7-60].

using System.Text.Json;
using System.Text.Json.Serialization;
using System.Text.Json.Serialization.Metadata;
using Microsoft.Extensions.Logging;

namespace Tests;

#pragma warning disable CS0618 // The tests cover the obsolete JsonState.

static partial class DefaultTests
{
    [Test]
    static async Task AServiceThatHasAlwaysHadTheFieldServesAndReplays()
    {
        using Place place = new();
        await using (var first = await Replicated.StartAsync<Count>(place.Alone()))
        {
            Equal(1, await first.WriteAsync(new Line("a")));
            Equal(1, await first.WriteAsync(new Line("b", 0)));
        }
        Equal(1, Warnings(place.Log, "Line.Quantity"));
        await using var second = await Replicated.StartAsync<Count>(place.Alone());
        Equal(6, await second.WriteAsync(new Line("c", 5)));
    }

    [Test]
    static async Task AnUpgradedMemberStopsAtAnEarlierCommandUntilItIsCured()
    {
        using Place place = new();
        await LogCommand(place, """{"Item":"a"} """);
        string refusal = await Stop<Count>(place);
        Contains("cannot be read", refusal);
        Contains("lacks Line.Quantity", refusal);
        Contains("[method: JsonConstructor]", refusal);
        await using var cured = await Replicated.StartAsync<CuredCount>(place.Alone());
        Equal(6, await cured.WriteAsync(new Marked("b", 5)));
    }

    [Test]
    static async Task ALackingFieldIsFoundWhereverItIs()
    {
        await Task.WhenAll(
            Lacks<Takes<Holder<Line?>>>("Line.Quantity", """{"Value":{"Quantity":1},"Next":{"Value":{}}}"""),
            Lacks<Takes<Dictionary<string, List<Line[]>>>>("Line.Quantity", """{"a":[[{}]]}"""),
            Lacks<Takes<(TwoWays, ValueList<Line>)>>("Line.Quantity", """{"Item1":{"Quantity":1},"Item2":[{}]}"""),
            Lacks<Takes<Change>>("Line.Quantity", """{"$type":"added","Line":{}}"""),
            Lacks<TakesOptional>("Line.Quantity", "\u0001{}"),
            Lacks<InAField>("Line.Quantity", "{}"));
    }

    [Test]
    static async Task AClassCanHaveAnIgnoredDefaultToo()
    {
        await Task.WhenAll(
            Lacks<Takes<TwoWays>>("TwoWays.Quantity", "{}"),
            Lacks<Takes<OtherChosen>>("OtherChosen.Quantity", "{}"),
            Lacks<Takes<NoDefaultChosen>>("NoDefaultChosen.Quantity", "{}"),
            Lacks<Takes<GetOnly>>("GetOnly.Quantity", "{}"),
            Lacks<TakesGenerated>("Initialized.Quantity", "{}"));
    }

    /// <summary>A load gives such a property its initial value, so a replay must not give it zero.</summary>
    [Test]
    static async Task AnInitPropertyThatTheSerializerResetsIsDemanded()
    {
        await Task.WhenAll(
            Lacks<Takes<StructWithInit>>("StructWithInit.Quantity", """{"Item":"a"}"""),
            Lacks<GeneratedWithInit>("WithInit.Quantity", """{"Item":"a"}"""),
            StartsWithoutWarning<Takes<WithInit>>(),
            StartsWithoutWarning<Takes<StructWithZero>>());
    }

    [Test]
    static async Task WhatThisBuildWritesIsAlwaysRead()
    {
        static async Task Passes<TState, T>(params T[] commands)
            where TState : Takes<T>, new()
        {
            using Place place = new();
            await using var member = await Replicated.StartAsync<TState>(place.Alone());
            foreach (T command in commands)
            {
                await member.WriteAsync(command);
                Equal(command, await member.ReadAsync(state => state.Last));
            }
        }
        await Task.WhenAll(
            Passes<Takes<Sparse>, Sparse>(new(0, null, 0), new(2, "a", 0)),
            Passes<Takes<GetOnly>, GetOnly>(new(0), new(2)),
            Passes<OmitsZero<Line>, Line>(new("a", 0), new("a")),
            Passes<OmitsNull<Noted>, Noted>(new(null, 0), new("a")),
            Passes<OmitsByModifier<Line>, Line>(new("a", 0), new("a")),
            Passes<OmitsByModifier<Kept>, Kept>(new(0), new(1)),
            Passes<TakesOptional, Line?>(new Line("a", 0)),
            Passes<TakesGenerated, Initialized>(new() { Quantity = 0 }, new()));
    }

    [Test]
    static async Task AFieldThatIsNeverLeftOutIsDemandedWhateverTheOptions()
    {
        await Task.WhenAll(Lacks<OmitsNull<Noted>>("Noted.Quantity", "{}"), Lacks<OmitsZero<Kept>>("Kept.Quantity", "{}"));
    }

    [Test]
    static async Task TheAttemptWithEnumsByNameDemandsTheSame()
    {
        await Lacks<OmitsNull<Dated>>("Dated.Quantity", """{"Day":"Friday"}""");
        using Place place = new();
        await LogCommand(place, """{"Day":"Friday","Quantity":2}""");
        await using var member = await Replicated.StartAsync<OmitsNull<Dated>>(place.Alone());
        Equal(new(DayOfWeek.Friday, 2), await member.ReadAsync(state => state.Last));
    }

    [Test]
    static async Task AnotherFaultIsNotBlamedOnTheDefault()
    {
        using Place place = new();
        await LogCommand(place, """{"Item":5,"Quantity":1}""");
        Contains("$.Item", await Stop<Count>(place));
    }

    /// <summary>A replay is trusted. A new command takes the path that also looks for unknown fields.</summary>
    [Test]
    static async Task ANewCommandOfAnotherBuildIsCheckedToo()
    {
        static async Task<string> StopAt(string command)
        {
            using Place first = new("1"), second = new("2"), third = new("3");
            ReplicatedSettings Of(Place place, string id) => new()
            {
                Directory = place.Path,
                Id = id,
                Members = $"1@{first.Address},2@{second.Address},3@{third.Address}",
                LoggerFactory = place.Log,
            };
            await using var one = await Replicated.StartAsync<Takes<string>>(Of(first, "1"));
            await using var two = await Replicated.StartAsync<Takes<string>>(Of(second, "2"));
            await using var upgraded = await Replicated.StartAsync<Takes<Line>>(Of(third, "3"));
            await upgraded.WriteAsync(new Line("a"));
            await one.WriteAsync(command);
            return (await Throws<ReplicatedException>(async () => await upgraded.EndedAsync())).Message;
        }
        string[] reasons = await Task.WhenAll(StopAt("""{"Item":"a"} """), StopAt("""{"Item":"a","Quantity":1,"Price":7} """));
        Contains("lacks Line.Quantity", reasons[0]);
        Contains("Price", reasons[1]);
    }

    [Test]
    static async Task ACommandThatAConverterLeavesIncompleteNeverReachesTheLog()
    {
        using Place place = new();
        await using var member = await Replicated.StartAsync<Takes<Wrapped>>(place.Alone());
        Contains("lacks Line.Quantity", (await Fails(Failure.Invalid, async () => await member.WriteAsync(new Wrapped(null, new("a", 0))))).Message);
        Equal(1, await member.WriteAsync(new Wrapped(new("a"), new("b"))));
    }

    [Test]
    static async Task AnAcceptedCommandGetsTheValuesOfALoad()
    {
        static async Task Compare<T>(JsonTypeInfo<T>? generated = null)
        {
            T loaded = new Exact<List<Named>>([new("a")]).Into<Exact<List<T>>>().Data[0];
            Equal(loaded, (generated is null ? Codec.Default<T>() : Codec.Json(generated)).Decode("""{"Item":"a"}"""u8));
            await StartsWithoutWarning<Takes<T>>();
        }
        await Compare<Marked>();
        await Compare(Generated.Default.Marked);
        await Compare<Zeroes>();
        await Compare<Positional>();
        await Compare(Generated.Default.Positional);
        await Compare<Initialized>();
        await Compare<InitializedStruct>();
        await Compare<LowerCase>();
        await StartsWithoutWarning<Takes<Unaffected>>();
    }

    /// <summary>A replay of the log must give the state that the set has had.</summary>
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
        Equal(1, Warnings(place.Log, "Line.Quantity"));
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

    static int Warnings(Log log, string part) => log.Entries.Count(entry => entry.Level == LogLevel.Warning && entry.Text.Contains(part));

    static async Task StartsWithoutWarning<TState>()
        where TState : class, IReplicatedState, new()
    {
        Log log = new();
        await (await TestSet.StartAsync<TState>(1, new ReplicatedSettings { LoggerFactory = log })).DisposeAsync();
        Equal(0, Warnings(log, "default"));
    }

    /// <summary>Leaves a log with exactly this command, as an earlier build would.</summary>
    static async Task LogCommand(Place place, string command)
    {
        await using var earlier = await Replicated.StartAsync(place.Alone(), () => new Function<string, long>(_ => 0));
        await earlier.WriteAsync(command);
    }

    /// <summary>Returns why a member does not get through its log.</summary>
    static async Task<string> Stop<TState>(Place place)
        where TState : class, IReplicatedState, new() => (await Throws<ReplicatedException>(async () =>
        {
            await using var member = await Replicated.StartAsync<TState>(place.Alone());
            await member.EndedAsync();
        })).Message;

    static async Task Lacks<TState>(string field, string command)
        where TState : class, IReplicatedState, new()
    {
        using Place place = new();
        await LogCommand(place, command);
        Contains($"lacks {field}", await Stop<TState>(place));
        Equal(1, Warnings(place.Log, $"{field} has a default"));
    }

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

    sealed record GetOnly
    {
        [JsonConstructor]
        public GetOnly(int quantity) => Quantity = quantity;

        public GetOnly(bool isDouble, int quantity = 1) => Quantity = isDouble ? 2 * quantity : quantity;

        public int Quantity { get; }
    }

    record struct Sparse(
        [property: JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingDefault)] int Quantity = 1,
        [property: JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingNull)] string? Note = "none",
        [property: JsonIgnore] int Local = 1);

    sealed record Wrapped(Line? Plain, [property: JsonConverter(typeof(ShortLines))] Line Converted);

    sealed class ShortLines : JsonConverter<Line>
    {
        public override Line Read(ref Utf8JsonReader reader, Type typeToConvert, JsonSerializerOptions options) =>
            JsonSerializer.Deserialize<Line>(ref reader, options);

        public override void Write(Utf8JsonWriter writer, Line value, JsonSerializerOptions options) =>
            JsonSerializer.Serialize<object>(writer, value.Quantity == 0 ? new Named(value.Item) : value, options);
    }

    record struct Kept([property: JsonIgnore(Condition = JsonIgnoreCondition.Never)] int Quantity = 1);

    record struct Noted(string? Note = "none", int Quantity = 1);

    record struct Dated(DayOfWeek Day, int Quantity = 1);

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

    sealed record WithInit(string Item)
    {
        public int Quantity { get; init; } = 1;
    }

    record struct StructWithInit(string Item)
    {
        public int Quantity { get; init; } = 1;
    }

    record struct StructWithZero(string Item)
    {
        public int Quantity { get; init; }
    }

    [JsonSerializable(typeof(WithInit))]
    sealed partial class InitContext : JsonSerializerContext;

    sealed class GeneratedWithInit : Takes<WithInit>, IStateWithCodecs<GeneratedWithInit, WithInit, long>
    {
        public static Codec<WithInit> CommandCodec => Codec.Json(InitContext.Default.WithInit);

        public static Codec<long> AnswerCodec => Codec.Default<long>();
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
        [JsonIgnore]
        public T? Last { get; private set; }

        public long Apply(T command)
        {
            Last = command;
            return ++Data;
        }
    }

    sealed class OmitsZero<T> : Takes<T>, IStateWithCodecs<OmitsZero<T>, T, long>
    {
        public static Codec<T> CommandCodec =>
            Codec.Json<T>(new JsonSerializerOptions { DefaultIgnoreCondition = JsonIgnoreCondition.WhenWritingDefault });

        public static Codec<long> AnswerCodec => Codec.Default<long>();
    }

    sealed class OmitsNull<T> : Takes<T>, IStateWithCodecs<OmitsNull<T>, T, long>
    {
        public static Codec<T> CommandCodec =>
            Codec.Json<T>(new JsonSerializerOptions { DefaultIgnoreCondition = JsonIgnoreCondition.WhenWritingNull });

        public static Codec<long> AnswerCodec => Codec.Default<long>();
    }

    sealed class OmitsByModifier<T> : Takes<T>, IStateWithCodecs<OmitsByModifier<T>, T, long>
    {
        public static Codec<T> CommandCodec =>
            Codec.Json<T>(new JsonSerializerOptions { TypeInfoResolver = new DefaultJsonTypeInfoResolver().WithAddedModifier(Omit) });

        public static Codec<long> AnswerCodec => Codec.Default<long>();

        static void Omit(JsonTypeInfo contract) => contract.Properties.ToList().ForEach(one => one.ShouldSerialize = (_, value) => value is not 0);
    }

    sealed class Count : RecordState<long>, IReplicatedState<Line, long>
    {
        public long Apply(Line command) => Data += command.Quantity;
    }

    sealed class CuredCount : RecordState<long>, IReplicatedState<Marked, long>
    {
        public long Apply(Marked command) => Data += command.Quantity;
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
