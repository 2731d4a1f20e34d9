// How commands and answers become bytes.

using System.Buffers;
using System.Text.Json;
using System.Text.Json.Serialization;
using System.Text.Json.Serialization.Metadata;

namespace Rsl;

/// <summary>
/// How values become bytes. Every build of a service has to read the commands of the earlier ones, which are in its log. Several
/// threads use a codec at once.
/// </summary>
/// <remarks>
/// The library decodes each new command, and each answer that a caller waits for, and compares the result with the real value. It compares
/// all fields, also private ones, except delegates, locks, and those with [JsonIgnore] or [NonSerialized].
/// </remarks>
public abstract class Codec<T>
{
    /// <summary>
    /// Says whether a decoded value is the same as the encoded one, in place of the library's comparison. A codec that changes values on
    /// purpose needs it, and a wrapper should pass on that of its inner codec. It is read at the start, and only its Equals is called.
    /// That must change nothing, because only one member runs it.
    /// </summary>
    public virtual IEqualityComparer<T>? Comparer => null;

    /// <summary>Whether every value that can be encoded is known to come back the same, so that none needs a check.</summary>
    internal virtual bool IsExact => false;

    /// <summary>How the serializer reads a value. It is null unless the format is the library's JSON.</summary>
    internal virtual JsonTypeInfo? Contract => null;

    /// <summary>Writes the bytes of a value. After an exception a command is not replicated, and an answer is lost.</summary>
    public abstract void Encode(T value, IBufferWriter<byte> into);

    /// <summary>
    /// Reads a value from exactly these bytes. It must throw rather than ignore a part, because this member would continue with
    /// another state than the others.
    /// </summary>
    public abstract T Decode(ReadOnlySpan<byte> bytes);

    /// <summary>Writes a new command as it goes into the log.</summary>
    /// <remarks>A seal is a mark at the end of a command. A member that would drop a part of a sealed command ends instead.</remarks>
    internal virtual void EncodeCommand(T command, ArrayBufferWriter<byte> into, bool wantsSeal) => Encode(command, into);

    /// <summary>Returns a codec for the same format whose contracts have this change, if it has any contracts.</summary>
    internal virtual Codec<T> With(Action<JsonTypeInfo> modifier) => this;

    /// <summary>Like Decode, for an array that the value may keep.</summary>
    internal virtual T DecodeOwned(byte[] bytes) => Decode(bytes);

    /// <summary>Reads a command of the log that must not lose a field.</summary>
    internal virtual T DecodeCommand(ReadOnlySpan<byte> bytes) => Decode(bytes);

    /// <summary>Names the values that the command has lost when it was read from these bytes, unless they are empty or listed as removed.</summary>
    internal virtual List<string> ValuesWithoutAField(T command, ReadOnlySpan<byte> bytes) => [];

    /// <summary>Reads an answer whose real value is not at hand. An earlier build may have written it.</summary>
    internal virtual T DecodeAnswer(ReadOnlySpan<byte> bytes) => Decode(bytes);
}

/// <summary>The built-in codecs, whose formats the Rust library has too.</summary>
public static class Codec
{
    /// <summary>
    /// Returns the default format of a type: a byte array as it is, a string as UTF-8, long and ulong as 8 bytes with the lowest first, the
    /// empty <see cref="ValueTuple"/> as no bytes, and anything else as <see cref="Json{T}(JsonSerializerOptions?, IEqualityComparer{T}?)"/>.
    /// </summary>
    public static Codec<T> Default<T>() => Usual<T>(enumsByName: false);

    internal static Codec<T> Usual<T>(bool enumsByName)
    {
        object? plain =
            typeof(T) == typeof(byte[]) ? new BytesCodec()
            : typeof(T) == typeof(string) ? new StringCodec()
            : typeof(T) == typeof(long) ? new NumberCodec<long>()
            : typeof(T) == typeof(ulong) ? new NumberCodec<ulong>()
            : typeof(T) == typeof(ValueTuple) ? new NothingCodec()
            : null;
        return (Codec<T>?)plain ?? Json<T>(enumsByName ? new() { Converters = { new JsonStringEnumConverter() } } : (JsonSerializerOptions?)null);
    }

    /// <summary>
    /// Returns JSON, with the public properties and fields. A command that does not come back the same is refused at the write. If
    /// the service declares no versions, a member ends at a new command with a field that it would ignore, unless that is null.
    /// </summary>
    /// <param name="options">Names, converters and the like. They are copied.</param>
    /// <param name="comparer">See <see cref="Codec{T}.Comparer"/>. It changes no bytes.</param>
    public static Codec<T> Json<T>(JsonSerializerOptions? options = null, IEqualityComparer<T>? comparer = null) =>
        new JsonCodec<T>(options ?? JsonSerializerOptions.Default, comparer);

    /// <summary>Returns JSON as above, for a type of a generated JsonSerializerContext.</summary>
    public static Codec<T> Json<T>(JsonTypeInfo<T> type, IEqualityComparer<T>? comparer = null) => new JsonCodec<T>(type.Options, comparer);

    /// <summary>Returns the format of Rust's Option: the byte 0 for null, or 1 and the value.</summary>
    public static Codec<T?> Optional<T>(Codec<T> codec)
        where T : class => new OptionalCodec<T?, T>(codec, value => value!, value => value);

    /// <summary>Returns the format of Rust's Option for a value type.</summary>
    public static Codec<T?> OptionalValue<T>(Codec<T> codec)
        where T : struct => new OptionalCodec<T?, T>(codec, value => value!.Value, value => value);
}
