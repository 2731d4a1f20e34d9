// A member whose codec decodes each command to an object of the test's choice, so that a test can plant any loss.

using System.Buffers;
using System.Collections.Concurrent;

namespace Tests;

sealed record Box<T>(T Value);

sealed class Twins() : Function<object, long>(_ => 0), IStateWithCodecs<Twins, object, long>
{
    /// <summary>What each command is decoded to, by the number that is its encoding.</summary>
    static readonly ConcurrentDictionary<long, object> Decoded = [];

    static readonly AsyncLocal<long> Current = new();
    static long last;

    public static Codec<object> CommandCodec => new Planting();

    public static Codec<long> AnswerCodec => Codec.Default<long>();

    /// <summary>Returns why the write of a value is refused if it comes back as the other one, or null if it is applied.</summary>
    internal static async Task<string?> Refusal<T>(IReplicated<Twins> member, T value, T decoded)
    {
        Current.Value = Interlocked.Increment(ref last);
        Decoded[Current.Value] = new Box<T>(decoded);
        try
        {
            await member.WriteAsync((object)new Box<T>(value));
            return null;
        }
        catch (ReplicatedException error) when (error.Failure == Failure.Invalid)
        {
            return error.Message;
        }
        finally
        {
            Decoded.TryRemove(Current.Value, out _);
        }
    }

    sealed class Planting : Codec<object>
    {
        public override void Encode(object value, IBufferWriter<byte> into) => into.Write(BitConverter.GetBytes(Current.Value));

        public override object Decode(ReadOnlySpan<byte> bytes) => Decoded[BitConverter.ToInt64(bytes)];
    }
}
