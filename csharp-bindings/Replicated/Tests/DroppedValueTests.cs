// Upgrades after which a command in the log, or a stored answer, has a value without a field [V7-86].

using System.Text.Json;
using System.Text.Json.Serialization;
using Microsoft.Extensions.Logging;

namespace Tests;

static class DroppedValueTests
{
    interface IPayment
    {
        decimal Paid();
    }

    [Test]
    static async Task ABuildThatDeclaresANewDigestStopsAtAValueUnlessItListsIt()
    {
        using Place place = await WithPayments(hasCheckpoint: false);
        string why = await Stop<Declaring<Renamed, Plain>>(place.Alone());
        Contains("no field for its value `Amount`", why);
        Contains("a build that reads the command", why);
        Contains("no field for its value `Trace`", await Stop<Declaring<Plain, Plain>>(place.Alone()));
        // Its state has other names, so only the declaration exempts it from the digests in the log.
        Equal("900 50", await Amounts<Declaring<Listed, Renamed>, Renamed>(place.Alone()));
    }

    [Test]
    static async Task AWrongDigestNamesTheValue()
    {
        using Place place = await WithPayments(hasCheckpoint: false);
        await using (await Replicated.StartAsync<Second<Renamed, Plain>>(place.Alone()))
        {
            await Until(() => Alerts(place).Contains("another state"));
        }
        Contains("the value `Amount` in commands", Alerts(place));
    }

    [Test]
    static async Task AnUnusedFieldGoesInSilenceWhileTheDigestsMatch()
    {
        using Place place = await WithPayments(hasCheckpoint: false);
        Equal("900 50", await Amounts<Second<Plain, Plain>, Plain>(place.Alone()));
        Check(!place.Log.Entries.Any(entry => entry.Text.Contains("Trace")));
    }

    [Test]
    static async Task TheLogDoesNotDropTheValueForWhichACheckpointWasRefused()
    {
        using Place place = await WithPayments(hasCheckpoint: true);
        Contains("`Amount`, and has refused a checkpoint", await Stop<Second<Renamed, Renamed>>(place.Alone()));
    }

    [Test]
    static async Task OnlyAValueThatNothingReadsAndNoListNamesStopsABuild()
    {
        static string Line(string type) => $$"""{"$type":"{{type}}","number":1}""";
        // There are more lines than probes of one name.
        static string Lines(string many, string last) => $$"""{"lines":[{{string.Join(',', Enumerable.Repeat(Line(many), 64))}},{{Line(last)}}]}""";
        (string Json, string? Name)[] rows =
        [
            ("""{"a":0,"b":-0.00,"c":false,"d":"","e":null,"f":[],"g":{"h":0},"day":1,"count":1}""", null),
            ("""{"trace":{"id":1},"lines":[{"$type":"cash","note":"é"}],"by":{"a":{"$type":"cash","note":"b"}}}""", null),
            ("""{"fee":5,"price":{"cents":1,"tax":2},"any":{"a":1}}""", null),
            ("""{"tip":1}""", "tip"),
            ("""{"list":[0]}""", "list"),
            ("""{"extra":{"inner":true}}""", "extra"),
            ("""{"cents":900}""", "cents"),
            ("""{"cached":3}""", "cached"),
            ("""{"fee":5,"trace":"web","tip":5}""", "tip"),
            ("""{"price":{"trace":"web"}}""", "trace"),
            ("""{"lines":[{"$type":"cash","note":"a"},{"$type":"card","number":1,"note":"b"}]}""", "note"),
            ("""{"lines":[{"$type":"card","number":1},{"$type":"cash","number":1}]}""", "number"),
            (Lines("card", "cash"), "number"),
            (Lines("voucher", "cash"), "number"),
            (Lines("voucher", "card"), null),
        ];
        using Place place = new();
        string file = Path.Join(place.Path, "history");
        await using var earlier = await TestSet.StartAsync(1, () => new Function<JsonElement, long>(_ => 0), Log.Quiet());
        await using var later = await TestSet.StartAsync<Till>(1, Log.Quiet());
        foreach ((string json, string? name) in rows)
        {
            // Only one of the commands is the row, because the probes of a long one take a while.
            int drawn = 0;
            await earlier.RecordHistoryAsync(file, 1, _ => JsonElement.Parse(drawn++ == 0 ? json : "{}"));
            if (name is null)
            {
                await later.CheckHistoryAsync(file);
                continue;
            }
            Contains($"its value `{name}`", (await Fails(Failure.Failed, () => later.CheckHistoryAsync(file))).Message);
        }
    }

    /// <summary>[V7-86]</summary>
    [Test]
    static async Task AStoredAnswerMayLoseAFieldThatIsListed()
    {
        using Place place = new();
        async Task<TAnswer> Request<TAnswer>(TAnswer answer)
        {
            await using var member = await Replicated.StartAsync(place.Alone(), () => new Function<long, TAnswer>(_ => answer));
            TAnswer given = await member.WriteIdempotentAsync("payment", new byte[1], TimeSpan.FromHours(1), 1L);
            await member.CheckpointAsync();
            return given;
        }
        await Request<ValueList<Traced>>([new(900, "web"), new(50, "")]);
        Equal(ValueList.Create<Listed>(new(900), new(50)), await Request<ValueList<Listed>>([]));
        Contains("[RemovedFields]", (await Fails(Failure.AnswerLost, () => Request<ValueList<Plain>>([]))).Message);
        await Fails(Failure.AnswerLost, () => Request<ValueList<Renamed>>([]));
    }

    /// <summary>Version 1 has taken payments of 900 and 50, and their digest is in the log.</summary>
    static async Task<Place> WithPayments(bool hasCheckpoint)
    {
        Place place = new();
        await using (var member = await Replicated.StartAsync<First>(place.Alone()))
        {
            await member.WriteAsync(new Traced(900, "web"));
            await member.WriteAsync(new Traced(50, "web"));
            if (hasCheckpoint)
            {
                await member.CheckpointAsync();
            }
        }
        // After a start, a member is ready only when a digest in the log covers its state.
        await using var again = await Replicated.StartAsync<First>(place.Alone());
        await Until(() => again.CheckHealth().Readiness == Readiness.Ready);
        return place;
    }

    static string Alerts(Place place) => string.Concat(place.Log.Entries.Where(entry => entry.Level == LogLevel.Critical).Select(entry => entry.Text));

    static async Task<string> Stop<TState>(ReplicatedSettings settings)
        where TState : class, IReplicatedState, new() => (await Fails(Failure.Failed, () => Replicated.StartAsync<TState>(settings))).Message;

    /// <summary>Runs a build until the set has version 2.</summary>
    static async Task<string> Amounts<TState, TKept>(ReplicatedSettings settings)
        where TState : RecordState<List<TKept>>, IReplicatedState, new()
        where TKept : IPayment
    {
        await using var member = await Replicated.StartAsync<TState>(settings);
        await member.FinishUpgradeAsync();
        await Until(() => member.Progress.SetVersion == 2);
        return await member.ReadAsync(state => string.Join(' ', state.Data.Select(kept => kept.Paid())));
    }

    abstract class Book<TCommand, TKept> : RecordState<List<TKept>>, IReplicatedState<TCommand, long>, IVersionedState
        where TCommand : IPayment
    {
        public static uint RequiredVersion(TCommand command) => 0;

        public void UseSetVersion(uint version)
        {
        }

        public long Apply(TCommand command)
        {
            Data.Add((TKept)Activator.CreateInstance(typeof(TKept), command.Paid())!);
            return Data.Count;
        }
    }

    sealed class First : Book<Traced, Plain>, IVersionedState<First, Traced>
    {
        public static uint ServiceVersion => 1;
    }

    sealed class Second<TCommand, TKept> : Book<TCommand, TKept>, IVersionedState<Second<TCommand, TKept>, TCommand>
        where TCommand : IPayment
    {
        public static uint ServiceVersion => 2;
    }

    sealed class Declaring<TCommand, TKept> : Book<TCommand, TKept>, IChangedDigestState<Declaring<TCommand, TKept>, TCommand>
        where TCommand : IPayment
    {
        public static uint ServiceVersion => 2;

        public static uint DigestChangedInServiceVersion => 2;
    }

    sealed record Traced(decimal Amount, string Trace) : IPayment
    {
        public decimal Paid() => Amount;
    }

    sealed record Plain(decimal Amount) : IPayment
    {
        public decimal Paid() => Amount;
    }

    [RemovedFields("Trace")]
    sealed record Listed(decimal Amount) : IPayment
    {
        public decimal Paid() => Amount;
    }

    [RemovedFields("Trace")]
    sealed record Renamed(decimal Sum) : IPayment
    {
        public decimal Paid() => Sum;
    }

    sealed class Till() : Function<Order, long>(_ => 0), IChangedDigestState<Till, Order>, IStateWithCodecs<Till, Order, long>
    {
        public static uint ServiceVersion => 1;

        public static uint DigestChangedInServiceVersion => 1;

        public static Codec<Order> CommandCodec { get; } =
            Codec.Json<Order>(new JsonSerializerOptions(JsonSerializerDefaults.Web) { Converters = { new JsonStringEnumConverter() } });

        public static Codec<long> AnswerCodec => Codec.Default<long>();

        public static uint RequiredVersion(Order command) => 0;

        public void UseSetVersion(uint version)
        {
        }
    }

    [RemovedFields("Trace")]
    sealed record Order(ValueList<Means> Lines, Dictionary<string, Means>? By, Price? Price, DayOfWeek Day, JsonElement? Any, int Count = 1)
    {
        [JsonIgnore]
        public int Cached { get; init; }

        [JsonIgnore(Condition = JsonIgnoreCondition.WhenWriting)]
        public int Fee { get; init; }
    }

    [RemovedFields("Tax")]
    record struct Price(int Cents);

    [JsonDerivedType(typeof(Cash), "cash")]
    [JsonDerivedType(typeof(Card), "card")]
    [JsonDerivedType(typeof(Voucher), "voucher")]
    abstract record Means;

    [RemovedFields("Note")]
    sealed record Cash : Means;

    sealed record Card(int Number) : Means;

    sealed record Voucher : Means
    {
        public int Code { get; set; }

        public int Number { set => Code = value; }
    }
}
