// A command or an answer arrives exactly, or its write or the start fails with the path and the cure [V7-60].

using System.Buffers;
using System.Collections.Concurrent;
using System.Collections.ObjectModel;
using System.Text;
using System.Text.Json;
using System.Text.Json.Serialization;
using Microsoft.Extensions.Logging;

namespace Tests;

static partial class ArrivalTests
{
    static readonly JsonSerializerOptions WithFields = new() { IncludeFields = true };

    [Test]
    static async Task ACommandThatWouldChangeIsRefusedWithItsPathAndItsCure()
    {
        string[] twice = ["tea", "tea"];
        await Refuses(new Box<IEnumerable<string>>(twice.Where(new HashSet<string>().Add)), "$.Value of the Box is a sequence", "[.. items]");
        await Refuses(new Counted { Items = twice.Where(new HashSet<string>().Add) }, "$.Items of the Counted is a sequence");
        await Refuses(new Box<HashSet<string>>(new(StringComparer.OrdinalIgnoreCase)), "$.Value ", "default comparer");
        await Refuses(new Dictionary<string, object> { ["tea"] = 1 }, "$[\"tea\"] ", "[field: NonSerialized]");
        await Refuses(new[] { new Basket(), new Basket().With(5) }, "$[1].items ", "[JsonInclude]", "[NonSerialized]");
        await Refuses(new Box<Money>(new(900)), "$.Value.Amount ", "[JsonConstructor]");
        await Refuses(new Stack<int>([1, 2]), "JSON reverses a stack");
        await Refuses(new Order().Ship(), "$._events of the Order is behind a property with [JsonIgnore]", "[NonSerialized]");
    }

    [Test]
    static async Task TheCuresChangeNoBytes()
    {
        const string Json = """{"Value":{"tea":1}} """;
        Dictionary<string, object> loose = new() { ["tea"] = 1 };
        Equal(Json, await Logged(() => new Function<Unchecked, long>(_ => 0), new Unchecked(loose)));
        Equal(Json, await Logged(() => new Lenient<Box<object>>(), new Box<object>(loose)));
        Equal(Json, await Logged(() => new Function<Caseless, long>(_ => 0), new Caseless(new() { ["tea"] = 1 })));
    }

    /// <summary>With its default options, SerializeToElement would drop the fields of the tuple before the comparison sees them.</summary>
    [Test]
    static async Task TheCuresForAnObjectKeepItsFields()
    {
        const string Json = """{"Value":{"tea":{"Item1":1,"Item2":2}}} """;
        Dictionary<string, object> loose = new() { ["tea"] = (1, 2) };
        Equal(Json, await Logged(() => new Function<Unchecked, long>(_ => 0), new Unchecked(loose)));
        Equal(Json, await Logged(() => new Function<Box<object>, long>(_ => 0), new Box<object>(JsonSerializer.SerializeToElement(loose, WithFields))));
    }

    [Test]
    static async Task AWrapperIsCheckedAndMaySayWhatIsTheSame()
    {
        await using var wrapped = await TestSet.StartAsync<Wrapped<Money>>(1);
        Contains("$.Amount ", (await Fails(Failure.Invalid, async () => await wrapped[0].WriteAsync(new Money(900)))).Message);
        await using var trimmed = await TestSet.StartAsync<Trimmed>(1);
        Equal("a", await trimmed.WriteAsync(" a "));
        Contains("codec's Comparer", (await Fails(Failure.Invalid, async () => await trimmed[0].WriteAsync("A"))).Message);
    }

    [Test]
    static async Task EveryCallerLearnsThatAnAnswerHasChanged()
    {
        await using var set = await TestSet.StartAsync(
            1, () => new Function<long, Basket>(item => item == 0 ? new() : new Basket { Name = item == 1 ? "" : $"{item}" }.With(item)));
        Func<Task>[] writes =
        [
            async () => await set[0].WriteAsync(2L),
            () => set[0].WriteUntypedAsync(1L, default),
            () => set.WriteAsync(3L),
            () => set[0].WriteManyAsync([4L]),
            async () => await set[0].WriteOnceAsync(new(1, 1), 5L),
            async () => await set[0].WriteOnceAsync(new(1, 1), 5L),
        ];
        foreach (Func<Task> write in writes)
        {
            ReplicatedException error = await Fails(Failure.AnswerLost, write);
            Contains("$.items of the Basket", error.Message);
            Check(!error.IsNotExecuted);
        }
        // This answer has the same bytes as one that has changed.
        Equal(0, (await set[0].WriteAsync(0L)).Count());
    }

    [Test]
    static async Task OnlyTheOldestOfManyChangedAnswersIsForgotten()
    {
        await using var set = await TestSet.StartAsync(1, () => new Function<long, HashSet<string>>(item => new([$"{item}"], StringComparer.OrdinalIgnoreCase)));
        async Task Request(uint client) => await set[0].WriteOnceAsync(new(client, 1), -client);
        await Fails(Failure.AnswerLost, () => Request(1));
        await Fails(Failure.AnswerLost, () => Request(2));
        await Fails(Failure.AnswerLost, () => set[0].WriteManyAsync(Enumerable.Sequence(1L, 65_535L, 1L)));
        await Fails(Failure.AnswerLost, () => Request(2));
        await Request(1);
    }

    [Test]
    static async Task TheItemsOfALazyAnswerAreComparedInItsOnlyRun()
    {
        int runs = 0;
        IEnumerable<T> Lazy<T>(T item)
        {
            runs++;
            yield return item;
        }
        Contains("$[0].count ", await Loss(() => Answer(Lazy(new Cents(500)))));
        Contains("$.Value[0].count ", await Loss(() => Answer(new Box<IEnumerable<Cents>>(Lazy(new Cents(500))))));
        Contains("$[0][0].count ", await Loss(() => Answer(Lazy(Lazy(new Cents(500))))));
        Contains("default comparer", await Loss(() => Answer(Lazy(new HashSet<string>(StringComparer.OrdinalIgnoreCase)))));
        Equal(7, (await Answer(Lazy(new Box<IEnumerable<int>>(Lazy(7))))).Single().Value.Single());
        Equal(7, runs);

        await using var wrapped = await TestSet.StartAsync(1, () => new WrappedAnswer<IEnumerable<Money>>(amount => Lazy(new Money(amount))));
        Contains("$[0].Amount ", await Loss(() => wrapped.WriteAsync(900L)));
        Equal(0, (await wrapped.WriteAsync(0L)).Single().Amount);
        Equal(9, runs);
    }

    [Test]
    static async Task ALazyAnswerWhoseItemsWereNotSeenIsRefused()
    {
        IEnumerable<long> query = Enumerable.Range(5, 1).Select(number => (long)number);
        Contains("[.. items]", await Loss(() => Answer(new List<IEnumerable<long>> { query })));
        await using var set = await TestSet.StartAsync(1, () => new OwnAnswer(number => number == 0 ? query : [.. query]));
        Contains("[.. items]", await Loss(() => set.WriteAsync(0L)));
        Equal(5, (await set.WriteAsync(1L)).Single());

        using BlockingCollection<int> queue = [5];
        queue.CompleteAdding();
        Equal(5, (await Answer(queue.GetConsumingEnumerable())).Single());
    }

    [Test]
    static async Task ARepeatIsRefusedIfItsBytesCannotShowAField()
    {
        static async Task Refused<T>(T answer, string field) => Contains($"whether {field} comes back", await Loss(() => Repeat(answer)));
        static async Task Arrives<T>(T answer, Func<T, long> number) => Equal(5, number(await Repeat(answer)));
        await Task.WhenAll(
            Refused(new Cents(500), "Cents.count"),
            Refused(new Dictionary<int, Box<Cents?>> { [1] = new(new(500)) }, "Cents.count"),
            Refused(new Fixed(), "Cents.count"),
            Refused(new Basket().With(5), "Basket.items"),
            Refused(new Page { Total = 5 }, "Page.Total"),
            Refused(new Rounded { Cents = 150 }, "Rounded.Cents"),
            Arrives(new Shown<long>(5), shown => shown.Value),
            Arrives(new Box<(int, ValueList<KeyValuePair<int, string>>)>((5, [new(1, "a")])), box => box.Value.Item1),
            Arrives(new Dictionary<string, IEnumerable<int>> { ["tea"] = [5] }, map => map["tea"].Single()),
            Arrives(new Cached(5), cached => cached.Number));
    }

    [Test]
    static async Task AGeneratedContractIsCheckedAlike()
    {
        using Place place = new();
        await using var member = await Replicated.StartAsync(place.Alone(), () => new GeneratedAnswer());
        for (int attempt = 0; attempt < 2; attempt++)
        {
            Equal(5, (await member.WriteIdempotentAsync("payment", new byte[1], TimeSpan.FromHours(1), 5L)).Value.Single().Value);
        }
    }

    [Test]
    static async Task AHiddenFieldOfAnAnswerGetsAWarning()
    {
        using Place place = new();
        await using var member = await Replicated.StartAsync(place.Alone(), () => new Function<long, Cents>(count => new(count)));
        Check(place.Log.Entries.Count(entry => entry.Level == LogLevel.Warning && entry.Text.Contains("Cents.count")) == 1);
    }

    /// <summary>The members of a test set share their check, so these are separate ones.</summary>
    [Test]
    static async Task TheCheckOfAnAnswerLetsNoMemberDiffer()
    {
        Place[] places = [new("1"), new("2"), new("3")];
        string members = string.Join(',', places.Select((place, at) => $"{at + 1}@{place.Address}"));
        IReplicated<Numbers>[] set = await Task.WhenAll(places.Select((place, at) =>
            Replicated.StartAsync<Numbers>(new() { Directory = place.Path, Id = $"{at + 1}", Members = members, LoggerFactory = place.Log })));
        try
        {
            await using var updates = set[1].SubscribeAsync((Numbers state) => state.Data).GetAsyncEnumerator();
            await updates.MoveNextAsync();
            Equal("1 2", string.Join(' ', (await set[0].WriteAsync(2L)).Taken));
            await Fails(Failure.AnswerLost, async () => await set[0].WriteAsync(3L));
            Check(await updates.MoveNextAsync() && updates.Current.HasAnswer);
            (Position second, _, _, _, _, _) = updates.Current;
            Check(await updates.MoveNextAsync() && updates.Current is { Applied.Command: 3, HasAnswer: false });
            // Nobody has waited at the third member.
            await using var late = set[2].SubscribeAsync((Numbers state) => state.Data, second).GetAsyncEnumerator();
            Equal(5, await set[2].ReadAsync(state => state.Data));
            Check(await late.MoveNextAsync() && late.Current is { Applied.Command: 3, HasAnswer: false });
            foreach (IReplicated<Numbers> member in set)
            {
                Equal(5, await member.ReadAsync(state => state.Data));
            }
            // No first call may be taken for a repeat, even if all members write the same command.
            Batch[] batches = await Task.WhenAll(Enumerable.Range(0, 300).Select(async at =>
                await set[at % 3].WriteIdempotentAsync($"{at}", new byte[1], TimeSpan.FromHours(1), 1L)));
            Check(batches.Select(batch => batch.Taken.Single()).Order().SequenceEqual(Enumerable.Sequence(6L, 305L, 1L)));
        }
        finally
        {
            await Task.WhenAll(set.Select(member => member.DisposeAsync().AsTask()));
            Array.ForEach(places, place => place.Dispose());
        }
    }

    [Test]
    static async Task ConcurrentCallersOfOneCommandGetTheirOwnAnswers()
    {
        int count = 0;
        await using var set = await TestSet.StartAsync(1, () => new Function<long, Box<int>>(_ => new(++count)));
        Box<int>[] answers = await Task.WhenAll(Enumerable.Range(0, 500).Select(_ => set[0].WriteAsync(1L).AsTask()));
        Check(answers.Select(answer => answer.Value).Order().SequenceEqual(Enumerable.Range(1, 500)));
    }

    [Test]
    static async Task TheStartRefusesATypeOfWhichNoValueCanBeRead()
    {
        static async Task Refused<T>(string type, string cure)
        {
            string why = (await Fails(Failure.Failed, () => TestSet.StartAsync(1, () => new Function<long, T>(_ => default!), Log.Quiet()))).Message;
            Contains($"no value of the type {type}.", why);
            Contains(cure, why);
        }
        await Refused<Outcome>("Outcome", "[JsonConstructor]");
        await Refused<Misnamed>("Misnamed", "names and types");
        await Refused<Shape>("Shape", "[JsonDerivedType");
        await Refused<ReadOnlyCollection<int>>("ReadOnlyCollection", "a List");
        await Refused<Type>("Type", "JsonConverter");
        await Refused<Dictionary<Box<int>, int>>("Box", "ValueMap");
        await Refused<Box<Outcome>>("Outcome", "[JsonConstructor]");
        await Refused<List<(int, Reply)>>("Outcome", "[JsonConstructor]");
        await Fails(Failure.Failed, () => TestSet.StartAsync(1, () => new Function<Outcome, long>(_ => 0), Log.Quiet()));
    }

    [Test]
    static async Task APartThatAValueCanLackOnlyGetsAWarning()
    {
        Log log = new();
        await using var set = await TestSet.StartAsync(
            1, () => new Function<long, Perhaps>(number => new(number == 0 ? null : Outcome.Of("no"), [])), new() { LoggerFactory = log });
        Check(log.Entries.Count(entry => entry.Level == LogLevel.Warning && entry.Text.Contains("no value of the type Outcome")) == 1);
        Equal(null, (await set.WriteAsync(0L)).Outcome);
        await Fails(Failure.AnswerLost, () => set.WriteAsync(1L));
    }

    [Test]
    static async Task AConstructorThatThrowsAtAReplayIsExplained()
    {
        using Place place = new();
        await using (var first = await Replicated.StartAsync(place.Alone(), () => new Function<Delivery, long>(_ => 0)))
        {
            await first.WriteAsync(new Delivery(5));
        }
        Delivery.Today = 6;
        ReplicatedException end = await Fails(Failure.Failed, async () =>
        {
            await using var second = await Replicated.StartAsync(place.Alone(), () => new Function<Delivery, long>(_ => 0));
            Contains("must not read a clock", (await Fails(Failure.Stopped, () => second.ReadAsync(_ => 0))).Message);
            await second.EndedAsync();
        });
        Contains("run again", end.Message);
        Contains("must not read a clock", end.Message);
        Check(end.InnerException is ArgumentOutOfRangeException);
    }

    static async Task Refuses<T>(T command, params string[] parts)
    {
        await using var set = await TestSet.StartAsync(1, () => new Function<T, bool>(_ => true));
        ReplicatedException error = await Fails(Failure.Invalid, async () => await set[0].WriteAsync(command));
        Array.ForEach(parts, part => Contains(part, error.Message));
        Check(error.IsNotExecuted);
    }

    static async Task<string> Loss(Func<Task> write) => (await Fails(Failure.AnswerLost, write)).Message;

    static async Task<T> Answer<T>(T answer)
    {
        await using var set = await TestSet.StartAsync(1, () => new Function<long, T>(_ => answer), Log.Quiet());
        return await set.WriteAsync(1L);
    }

    /// <summary>Returns what a repeat gets after a restart, when only the bytes of the answer are left.</summary>
    static async Task<T> Repeat<T>(T answer)
    {
        using Place place = new();
        async Task<T> Request()
        {
            await using var member = await Replicated.StartAsync(place.Alone(), () => new Function<long, T>(_ => answer));
            try
            {
                return await member.WriteIdempotentAsync("payment", new byte[1], TimeSpan.FromHours(1), 1L);
            }
            finally
            {
                await member.CheckpointAsync();
            }
        }
        await ((Task)Request()).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        return await Request();
    }

    /// <summary>Returns the text that the log has for a command.</summary>
    static async Task<string?> Logged<TState, T>(Func<TState> create, T command)
        where TState : Function<T, long>
    {
        using Place place = new();
        await using (IReplicated<Function<T, long>> typed = await Replicated.StartAsync(place.Alone(), create))
        {
            await typed.WriteAsync(command);
        }
        string? logged = null;
        await using var raw = await Replicated.StartAsync(place.Alone(), () => new Function<string, string>(text => logged = text));
        await raw.ReadyAsync();
        return logged;
    }

    sealed class Counted
    {
        public int Count => Items.Count();

        public IEnumerable<string> Items { get; init; } = [];
    }

    sealed class Basket
    {
        private readonly List<long> items = [];

        public string Name { get; init; } = "";

        public Basket With(long item)
        {
            items.Add(item);
            return this;
        }

        public int Count() => items.Count;
    }

    readonly struct Money(decimal amount)
    {
        public decimal Amount { get; } = amount;
    }

    readonly struct Cents(long count)
    {
        private readonly long count = count;

        public override string ToString() => $"{count}";
    }

    sealed class Fixed
    {
        public Cents Price { get; } = new(500);
    }

    sealed class Page : List<int>
    {
        public int Total { get; init; }
    }

    sealed class Rounded
    {
        public long Cents { get => field / 100 * 100; init; }
    }

    sealed class Shown<T>(T value)
    {
        private readonly T content = value;

        public T Value => content;
    }

    sealed class Cached(int number)
    {
        [NonSerialized]
        private string? text;

        public int Number => number;

        public override string ToString() => text ??= $"{number}";
    }

    [JsonSerializable(typeof(Box<IEnumerable<Box<long>>>))]
    sealed partial class AnswerContext : JsonSerializerContext;

    sealed class GeneratedAnswer() : Function<long, Box<IEnumerable<Box<long>>>>(number => new(new[] { number }.Select(one => new Box<long>(one)))),
        IStateWithCodecs<GeneratedAnswer, long, Box<IEnumerable<Box<long>>>>
    {
        public static Codec<long> CommandCodec => Codec.Default<long>();

        public static Codec<Box<IEnumerable<Box<long>>>> AnswerCodec => Codec.Json<Box<IEnumerable<Box<long>>>>(AnswerContext.Default.Options);
    }

    sealed class Order
    {
        private readonly List<string> _events = [];

        [JsonIgnore]
        public IReadOnlyList<string> Events => _events;

        public Order Ship()
        {
            _events.Add("shipped");
            return this;
        }
    }

    sealed class WrappedAnswer<T>(Func<long, T> apply) : Function<long, T>(apply), IStateWithCodecs<WrappedAnswer<T>, long, T>
    {
        public static Codec<long> CommandCodec => Codec.Default<long>();

        public static Codec<T> AnswerCodec => new Wrapper<T>(Codec.Json<T>());
    }

    sealed class OwnAnswer(Func<long, IEnumerable<long>> apply) : Function<long, IEnumerable<long>>(apply), IStateWithCodecs<OwnAnswer, long, IEnumerable<long>>
    {
        public static Codec<long> CommandCodec => Codec.Default<long>();

        public static Codec<IEnumerable<long>> AnswerCodec => new SmallNumbers();
    }

    /// <summary>What it decodes is lazy too.</summary>
    sealed class SmallNumbers : Codec<IEnumerable<long>>
    {
        public override void Encode(IEnumerable<long> value, IBufferWriter<byte> into) => into.Write([.. value.Select(number => (byte)number)]);

        public override IEnumerable<long> Decode(ReadOnlySpan<byte> bytes) => bytes.ToArray().Select(number => (long)number);
    }

    sealed record Unchecked([field: NonSerialized] object Value);

    sealed record Caseless(Dictionary<string, int> Value)
    {
        public Dictionary<string, int> Value { get; } = new(Value, StringComparer.OrdinalIgnoreCase);
    }

    sealed class Lenient<T>() : Function<T, long>(_ => 0), IStateWithCodecs<Lenient<T>, T, long>
    {
        public static Codec<T> CommandCodec => Codec.Json(comparer: EqualityComparer<T>.Create((_, _) => true));

        public static Codec<long> AnswerCodec => Codec.Default<long>();
    }

    sealed class Wrapped<T>() : Function<T, long>(_ => 0), IStateWithCodecs<Wrapped<T>, T, long>
    {
        public static Codec<T> CommandCodec => new Wrapper<T>(Codec.Json<T>());

        public static Codec<long> AnswerCodec => Codec.Default<long>();
    }

    sealed class Wrapper<T>(Codec<T> inner) : Codec<T>
    {
        public override void Encode(T value, IBufferWriter<byte> into) => inner.Encode(value, into);

        public override T Decode(ReadOnlySpan<byte> bytes) => inner.Decode(bytes);
    }

    sealed class Trimmed() : Function<string, string>(text => $"{text} "), IStateWithCodecs<Trimmed, string, string>
    {
        public static Codec<string> CommandCodec => Codec.Optional(new Trimming())!;

        public static Codec<string> AnswerCodec => new Trimming();
    }

    /// <summary>It admits that it trims, but not that it changes the case.</summary>
    sealed class Trimming : Codec<string>
    {
        public override IEqualityComparer<string> Comparer => EqualityComparer<string>.Create((one, other) => one!.Trim() == other!.Trim());

        public override void Encode(string value, IBufferWriter<byte> into) => Encoding.UTF8.GetBytes(value.Trim().ToLowerInvariant(), into);

        public override string Decode(ReadOnlySpan<byte> bytes) => Encoding.UTF8.GetString(bytes);
    }

    sealed record Batch(IEnumerable<long> Taken, Basket Basket);

    /// <summary>Its answer changes the state each time that it is enumerated.</summary>
    sealed class Numbers : RecordState<long>, IReplicatedState<long, Batch>
    {
        public Batch Apply(long count) => new(Take(count), count == 3 ? new Basket().With(1) : new());

        IEnumerable<long> Take(long count)
        {
            for (; count > 0; count--)
            {
                yield return ++Data;
            }
        }
    }

    sealed record Outcome
    {
        Outcome(string error) => Error = error;

        public string Error { get; }

        public static Outcome Of(string error) => new(error);
    }

    sealed class Misnamed(int count)
    {
        public int Total { get; } = count;
    }

    abstract record Shape;

    sealed record Reply(Outcome Outcome);

    sealed record Perhaps(Outcome? Outcome, List<Outcome> Others);

    sealed record Delivery
    {
        public Delivery(int day)
        {
            ArgumentOutOfRangeException.ThrowIfLessThan(day, Today);
            Day = day;
        }

        public static int Today { get; set; }

        public int Day { get; }
    }
}
