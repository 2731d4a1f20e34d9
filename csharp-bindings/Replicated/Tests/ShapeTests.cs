// Random values of random types arrive exactly or are refused, and a planted loss is always caught [V7-60].
//
// Each form can show its values as a text. That text is the judge, and shares no code with the library's comparison.

using System.Buffers;
using System.Collections.Concurrent;
using System.Collections.Immutable;

namespace Tests;

static class ShapeTests
{
    [Test(Slow = true)]
    static async Task ACommandAndAnAnswerArriveExactlyOrAreRefused()
    {
        await using var set = await TestSet.StartAsync<Echo>(1, Log.Quiet());
        int refused = 0;
        for (int seed = 0; seed < 40; seed++)
        {
            Form form = Form.Draw(new(seed), levels: 3);
            for (int value = 0; value < 4; value++)
            {
                refused += await form.Send(set[0], (1000 * seed) + value);
            }
        }
        Check(refused is > 20 and < 200, $"{refused} of 320 are refused");
    }

    [Test(Slow = true)]
    static async Task ALossOfAnyOneFieldIsCaught()
    {
        await using var set = await TestSet.StartAsync<Twins>(1, Log.Quiet());
        int caught = 0;
        for (int seed = 0; seed < 80; seed++)
        {
            caught += await Form.Draw(new(seed), levels: 3).Plant(set[0], seed);
        }
        Check(caught > 150, $"{caught} losses were planted");
    }

    /// <summary>Makes the choices for one value. The same seed gives the same value, apart from the planted loss and the order of sets.</summary>
    sealed class Choices(int seed, int planted = -1, bool reverses = false)
    {
        private readonly Random random = new(seed);

        public int Count { get; private set; }

        public T OneOf<T>(params T[] values) => values[(random.Next(values.Length) + (Count++ == planted ? 1 : 0)) % values.Length];

        public T[] Some<T>(Func<Choices, T> make)
        {
            T[] items = [.. Enumerable.Range(0, random.Next(4)).Select(_ => make(this))];
            return Count++ == planted ? [.. items.SkipLast(1)] : items;
        }

        public IEnumerable<T> InAnyOrder<T>(IEnumerable<T> items) => reverses ? items.Reverse() : items;
    }

    abstract class Form
    {
        public static Form Draw(Random random, int levels) => levels == 0 ? Leaf(random) : Draw(random, levels - 1).Wrap(random);

        /// <summary>Returns how many of one command and one answer were refused.</summary>
        public abstract Task<int> Send(IReplicated<Echo> member, int seed);

        /// <summary>Changes each choice of a value in turn, and returns how many of those were losses.</summary>
        public abstract Task<int> Plant(IReplicated<Twins> member, int seed);

        protected abstract Form Wrap(Random random);

        static Form<T> Of<T>(Func<T, string> show, params T[] values) => new(choices => choices.OneOf(values), show, isSound: true);

        static Form Leaf(Random random) => random.Next(9) switch
        {
            0 => Of(number => $"{number}", 0, 1, long.MinValue),
            1 => Of(text => $"'{text}'", "", "a", "A", "\"\u00e9"),
            2 => Of(price => $"{price}", 1m, 1.0m, 1.00m, 0m),
            3 => Of(real => $"{real:R}", 0.0, -0.0, 0.1, double.Epsilon),
            4 => Of(time => $"{time:O}", DateTime.UnixEpoch, new(DateTime.UnixEpoch.Ticks), DateTime.UnixEpoch.AddTicks(1)),
            5 => Of(time => $"{time:O}", DateTimeOffset.UnixEpoch, DateTimeOffset.UnixEpoch.ToOffset(TimeSpan.FromHours(2))),
            6 => Of(uri => uri.OriginalString, new Uri("http://a/#1"), new("http://a/#2"), new("HTTP://a/#2")),
            7 => Of<DayOfWeek?>(day => $"d{day}", null, DayOfWeek.Sunday, DayOfWeek.Friday),
            _ => Of<ValueBytes>(bytes => $"x{bytes}", [], [0], [0, 0], [255]),
        };
    }

    /// <param name="isSound">JSON restores every value of this form, so none may be refused.</param>
    sealed class Form<T>(Func<Choices, T> make, Func<T, string> show, bool isSound) : Form
    {
        public override async Task<int> Send(IReplicated<Echo> member, int seed)
        {
            Parcel<T> parcel = new(make(new(seed)), show, Codec.Json<T>());
            Parcel.Kinds[seed] = parcel;
            string sent = parcel.ToString();
            async Task<int> Try(Parcel command, Failure refusal)
            {
                try
                {
                    Equal((seed, sent), (seed, $"{await member.WriteAsync(new Numbered(seed, command))}".Trim('<', '>')));
                    return 0;
                }
                catch (ReplicatedException error) when (error.Failure == refusal && !isSound)
                {
                    return 1;
                }
            }
            return await Try(parcel, Failure.Invalid) + await Try(new Text(""), Failure.AnswerLost);
        }

        public override async Task<int> Plant(IReplicated<Twins> member, int seed)
        {
            Choices choices = new(seed);
            T value = make(choices);
            int losses = 0;
            for (int planted = -1; planted < choices.Count; planted++)
            {
                T twin = make(new(seed, planted, reverses: true));
                bool isLoss = show(value) != show(twin);
                string? refusal = await Twins.Refusal(member, value, twin);
                Check(isLoss == refusal is not null, $"seed {seed}: {show(value)} and {show(twin)} get '{refusal}'");
                losses += isLoss ? 1 : 0;
            }
            return losses;
        }

        protected override Form Wrap(Random random) => random.Next(18) switch
        {
            0 => List(items => items),
            1 => List(items => items.ToList()),
            2 => List(items => items.ToImmutableArray()),
            3 => List(items => ValueList.Create<T>(items)),
            4 => List<IReadOnlyList<T>>(items => [.. items]),
            5 => List(items => new Stack<T>(items), restores: false),
            6 => Around(choices => new ConcurrentBag<T>(choices.InAnyOrder(choices.Some(make))), bag => Unordered(bag.Select(show)), restores: false),
            7 => Around(
                choices => choices.InAnyOrder(choices.Some(make)).Select(item => new Private<T>(item)).ToHashSet(),
                items => Unordered(items.Select(item => show(item.Value)))),
            8 => Map(pairs => pairs.ToDictionary()),
            9 => Map(pairs => pairs.ToImmutableDictionary()),
            10 => Map(ValueMap.CreateRange),
            11 => Around(choices => (make(choices), make(choices)), pair => $"({show(pair.Item1)} {show(pair.Item2)})"),
            12 => Around(choices => new Box<T>(make(choices)), box => show(box.Value)),
            13 => Around(choices => new Private<T>(make(choices)), one => show(one.Value)),
            14 => Around(choices => new Hiding<T>(make(choices)).With(choices.OneOf(0, 0, 1)), one => $"{show(one.Value)}+{one.Secret()}", restores: false),
            15 => Around(choices => new Unmarked<T>(make(choices)), one => show(one.Value), restores: false),
            16 => Around(choices => new Loose(make(choices)), one => one.Value is T or null ? show((T)one.Value!) : "?", restores: false),
            _ => Around(choices => new Caching<T> { Value = make(choices) }, one => show(one.All[0])),
        };

        static string Unordered(IEnumerable<string> items) => $"{{{string.Join(' ', items.Order(StringComparer.Ordinal))}}}";

        Form<TOuter> Around<TOuter>(Func<Choices, TOuter> outer, Func<TOuter, string> shown, bool restores = true) =>
            new(outer, value => value is null ? "null" : shown(value), isSound && restores);

        Form<TList> List<TList>(Func<T[], TList> collect, bool restores = true)
            where TList : IEnumerable<T> => Around(choices => collect(choices.Some(make)), items => $"[{string.Join(' ', items.Select(show))}]", restores);

        Form<TMap> Map<TMap>(Func<IEnumerable<KeyValuePair<string, T>>, TMap> collect)
            where TMap : IEnumerable<KeyValuePair<string, T>> => Around(
            choices => collect(choices.InAnyOrder(choices.Some(one => KeyValuePair.Create(one.OneOf("a", "A", "b", "c"), make(one))).DistinctBy(pair => pair.Key))),
            pairs => Unordered(pairs.Select(pair => $"{pair.Key}:{show(pair.Value)}")));
    }

    sealed class Private<T>(T value)
    {
        private readonly T kept = value;

        public T Value => kept;
    }

    abstract record Secretive
    {
        private int secret;

        public int Secret() => secret;

        protected void Hide(int more) => secret = more;
    }

    sealed record Hiding<T>(T Value) : Secretive
    {
        public Hiding<T> With(int secret)
        {
            Hide(secret);
            return this;
        }
    }

    readonly struct Unmarked<T>(T value)
    {
        public T Value { get; } = value;
    }

    sealed record Loose(object? Value);

    sealed class Caching<T>
    {
        public required T Value { get; init; }

        public T[] All => field ??= [Value];
    }

    /// <summary>A value with its codec, so that one member can carry every form.</summary>
    abstract class Parcel
    {
        public static ConcurrentDictionary<int, Parcel> Kinds { get; } = [];

        public abstract void Encode(IBufferWriter<byte> into);

        public abstract Parcel Decode(ReadOnlySpan<byte> bytes);
    }

    sealed class Parcel<T>(T value, Func<T, string> show, Codec<T> codec) : Parcel
    {
        public override void Encode(IBufferWriter<byte> into) => codec.Encode(value, into);

        public override Parcel Decode(ReadOnlySpan<byte> bytes) => new Parcel<T>(codec.Decode(bytes), show, codec);

        public override string ToString() => show(value);
    }

    sealed class Text(string text) : Parcel
    {
        public override void Encode(IBufferWriter<byte> into) => Codec.Default<string>().Encode(text, into);

        public override Parcel Decode(ReadOnlySpan<byte> bytes) => new Text(Codec.Default<string>().Decode(bytes));

        public override string ToString() => text;
    }

    sealed record Numbered(int Seed, Parcel Parcel)
    {
        public override string ToString() => $"<{Parcel}>";
    }

    /// <summary>It answers a value with its text, and a text with the value of that seed.</summary>
    sealed class Echo() : Function<Numbered, Numbered>(one => one with { Parcel = one.Parcel is Text ? Parcel.Kinds[one.Seed] : new Text($"{one.Parcel}") }),
        IStateWithCodecs<Echo, Numbered, Numbered>
    {
        public static Codec<Numbered> CommandCodec => new Wrapping();

        public static Codec<Numbered> AnswerCodec => new Wrapping();
    }

    sealed class Wrapping : Codec<Numbered>
    {
        public override void Encode(Numbered value, IBufferWriter<byte> into)
        {
            into.Write([.. BitConverter.GetBytes(value.Seed), value.Parcel is Text ? (byte)1 : (byte)0]);
            value.Parcel.Encode(into);
        }

        public override Numbered Decode(ReadOnlySpan<byte> bytes)
        {
            int seed = BitConverter.ToInt32(bytes);
            return new(seed, (bytes[4] == 1 ? new Text("") : Parcel.Kinds[seed]).Decode(bytes[5..]));
        }
    }
}
