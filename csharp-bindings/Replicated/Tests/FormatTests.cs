// Tests of the bytes of commands and answers, and that nothing is lost on the way.

using System.Buffers;
using System.Text;
using System.Text.Json;
using System.Text.Json.Serialization;

namespace Tests;

static partial class FormatTests
{
    [Test]
    static void PlainValuesHaveTheBytesOfRust()
    {
        static void Has<T>(string hex, T value, Codec<T>? codec = null)
        {
            ArrayBufferWriter<byte> bytes = new();
            (codec ??= Codec.Default<T>()).Encode(value, bytes);
            Equal(hex, Convert.ToHexString(bytes.WrittenSpan));
            Equal(JsonSerializer.Serialize(value), JsonSerializer.Serialize(codec.Decode(bytes.WrittenSpan)));
        }
        Has("00FF", new byte[] { 0, 255 });
        Has("61C3A4", "aä");
        Has("FEFFFFFFFFFFFFFF", -2L);
        Has("0100000000000080", (1UL << 63) + 1);
        Has("", default(ValueTuple));
        Has("3132", 12);
        Has("00", null, Codec.Optional(Codec.Default<string>()));
        Has("0161", "a", Codec.Optional(Codec.Default<string>()));
        Has("010200000000000000", 2, Codec.OptionalValue(Codec.Default<long>()));
    }

    [Test]
    static async Task AJsonCommandIsSealedInTheLog()
    {
        using Place place = new();
        await using (var typed = await Replicated.StartAsync(place.Alone(), () => new Function<Pay, long>(_ => 0)))
        {
            await typed.WriteAsync(new Pay(5, "ä"));
        }
        string? logged = null;
        await using var raw = await Replicated.StartAsync(place.Alone(), () => new Function<string, string>(text => logged = text));
        await raw.ReadyAsync();
        Equal("""{"Amount":5,"To":"ä","Parts":null} """, logged);
    }

    /// <summary>[V7-84] A member of raw bytes stands for a newer build, and writes the log that the older one then reads.</summary>
    [Test]
    static async Task AMemberEndsAtAFieldThatItWouldDrop()
    {
        foreach ((string json, string? dropped) in new[]
        {
            ("""{"To":"a", "Amount":1,"Later":null} """, null),
            ("""{"Amount":1,"Tip":2}""", null),
            ("""{"Amount":1,"To":"a","Tip":0} """, "Tip"),
            ("""{"Amount":1,"Parts":[{"Amount":1},{"Amount":2,"Tip":false}]} """, "Tip"),
            ("""{"Amount":1,"Fee":3} """, "Fee"),
            ("""{"Amount":1,"Hidden":3} """, "Hidden"),
        })
        {
            // A restarted member soon logs that its commands are readable, so each check needs its own directory.
            using Place restarted = new(), place = new();
            foreach (Place each in new[] { restarted, place })
            {
                await using var newer = await Replicated.StartAsync(each.Alone(), () => new Function<string, long>(_ => 0));
                await newer.WriteAsync(json);
            }
            await using (var again = await Replicated.StartAsync(restarted.Alone(), () => new Function<Pay, long>(pay => pay.Amount)))
            {
                // A member does not judge again what it has applied.
                await again.ReadyAsync();
            }
            File.Delete(Directory.GetFiles(place.Alone().Directory!, "execution.txt", SearchOption.AllDirectories).Single());
            long applied = 0;
            async Task Replay()
            {
                await using var older = await Replicated.StartAsync(place.Alone(), () => new Function<Pay, long>(pay => applied += pay.Amount));
                await (dropped is null ? older.ReadyAsync() : older.EndedAsync());
            }
            if (dropped is null)
            {
                await Replay();
            }
            else
            {
                Contains($"\"{dropped}\"", (await Fails(Failure.Failed, Replay)).Message);
            }
            Equal(dropped is null ? 1 : 0, applied);
        }
    }

    [Test]
    static async Task AComputedPropertyMayDifferAtAReplay()
    {
        using Place place = new();
        for (Lease.Clock = 0; Lease.Clock < 2; Lease.Clock++)
        {
            await using var member = await Replicated.StartAsync(place.Alone(), () => new Function<Lease, DateTime>(lease => lease.Until));
            Equal(DateTime.UnixEpoch, await member.WriteAsync(new Lease(DateTime.UnixEpoch)));
        }
    }

    [Test]
    static async Task FieldsAndTuplesArrive()
    {
        await using var set = await TestSet.StartAsync(1, () => new Function<(int, Fields), (string, int)>(pair => (pair.Item2.Name, pair.Item1)));
        Equal(("a", 3), await set.WriteAsync((3, new Fields { Name = "a" })));
    }

    [Test]
    static async Task ACommandThatWouldLoseSomethingIsRefused()
    {
        static async Task Refuses<T>(T command, string why)
        {
            bool isApplied = false;
            await using var set = await TestSet.StartAsync(1, () => new Function<T, bool>(_ => isApplied = true));
            ReplicatedException error = await Fails(Failure.Invalid, async () => await set[0].WriteAsync(command));
            Contains(why, error.Message);
            Check(error.IsNotExecuted && !await set[0].ReadAsync(_ => isApplied));
        }
        await Refuses<Plain[]>([new Plain(), new More(1)], "JsonDerivedType(typeof(More)");
        await Refuses(new Sealed(5), "$.Secret");
        await Refuses(new Pay(1, null!), "To");
        await Refuses(new Pay(1, "\ud800"), "D800");
        await Refuses("\ud800", "D800");
        await Refuses<Pay>(null!, "null");
        await Refuses(new[] { DateTime.Now }, "A local DateTime");
        await Refuses(new Dictionary<DateTime, int> { [DateTime.Now] = 1 }, "A local DateTime");
    }

    [Test]
    static async Task AnAnswerWithoutAFormEndsNoMember()
    {
        Log log = new();
        await using var set = await TestSet.StartAsync(
            1, () => new Function<long, string?>(number => number switch { 0 => null, 1 => "\ud800", _ => "" }), new() { LoggerFactory = log });
        Equal(null, await set[0].WriteAsync(0));
        Check(!(await Fails(Failure.AnswerLost, async () => await set[0].WriteAsync(1))).IsNotExecuted);
        Check(log.Entries.Any(entry => entry.Cause is EncoderFallbackException));
        Equal("", await set[0].WriteAsync(2));

        await using var lossy = await TestSet.StartAsync(1, () => new Function<long, Sealed>(number => new(number)));
        Contains("$.Secret", (await Fails(Failure.AnswerLost, () => lossy.WriteAsync(1))).Message);
    }

    [Test]
    static async Task AStateChoosesItsCodecs()
    {
        await using var generated = await TestSet.StartAsync<Generated>(1);
        Equal("a", await generated.WriteAsync(new Fields { Name = "a" }));
        await using var own = await TestSet.StartAsync<Own>(1);
        Equal(8, await own.WriteAsync(7));
        await Fails(Failure.Invalid, async () => await own[0].WriteAsync(0));
    }

    sealed record Pay(long Amount, string To, Pay[]? Parts = null)
    {
        public long Fee { get; }

        [JsonIgnore]
        public long Hidden { get; init; }
    }

    sealed record Lease(DateTime Until)
    {
        internal static long Clock { get; set; }

        public bool IsOver => Until < DateTime.UnixEpoch.AddSeconds(Clock);
    }

    sealed class Fields
    {
        public string Name = "";
    }

    record Plain;

    sealed record More(int Count) : Plain;

    sealed class Sealed
    {
        public Sealed()
        {
        }

        public Sealed(long secret) => Secret = secret;

        public long Secret { get; private set; }
    }

    [JsonSerializable(typeof(Fields))]
    sealed partial class Context : JsonSerializerContext;

    sealed class Generated() : Function<Fields, string>(fields => fields.Name), IStateWithCodecs<Generated, Fields, string>
    {
        public static Codec<Fields> CommandCodec => Codec.Json(Context.Default.Fields);

        public static Codec<string> AnswerCodec => Codec.Default<string>();
    }

    sealed class Own() : Function<int, int>(number => number + 1), IStateWithCodecs<Own, int, int>
    {
        public static Codec<int> CommandCodec => new OneByte();

        public static Codec<int> AnswerCodec => new OneByte();
    }

    /// <summary>It writes 0, but cannot read it.</summary>
    sealed class OneByte : Codec<int>
    {
        public override void Encode(int value, IBufferWriter<byte> into) => into.Write([checked((byte)value)]);

        public override int Decode(ReadOnlySpan<byte> bytes) => bytes is [> 0 and byte value] ? value : throw new InvalidDataException();
    }
}
