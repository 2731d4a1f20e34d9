// The formats that are not JSON.

using System.Buffers;
using System.Numerics;
using System.Text;
using System.Text.Json.Serialization.Metadata;

namespace Rsl;

internal sealed class BytesCodec : Codec<byte[]>
{
    internal override bool IsExact => true;

    public override void Encode(byte[] value, IBufferWriter<byte> into) =>
        into.Write(value ?? throw new ArgumentNullException(nameof(value), "A byte array that may be null needs Codec.Optional."));

    public override byte[] Decode(ReadOnlySpan<byte> bytes) => bytes.ToArray();

    internal override byte[] DecodeOwned(byte[] bytes) => bytes;
}

internal sealed class StringCodec : Codec<string?>
{
    /// <summary>It throws where the usual encoding would put in a replacement character.</summary>
    internal static readonly UTF8Encoding Strict = new(encoderShouldEmitUTF8Identifier: false, throwOnInvalidBytes: true);

    /// <summary>
    /// The encoding of null, which valid UTF-8 never contains. It is needed because string? and string are the same type at run time.
    /// </summary>
    private static ReadOnlySpan<byte> Null => [0xFF];

    internal override bool IsExact => true;

    public override void Encode(string? value, IBufferWriter<byte> into)
    {
        if (value is null)
        {
            into.Write(Null);
            return;
        }
        Strict.GetBytes(value, into);
    }

    public override string? Decode(ReadOnlySpan<byte> bytes) => bytes.SequenceEqual(Null) ? null : Strict.GetString(bytes);

    internal override string DecodeCommand(ReadOnlySpan<byte> bytes) => Strict.GetString(bytes);
}

internal sealed class NumberCodec<T> : Codec<T>
    where T : IBinaryInteger<T>, IMinMaxValue<T>
{
    private const int Length = 8;

    internal override bool IsExact => true;

    public override void Encode(T value, IBufferWriter<byte> into) => into.Advance(value.WriteLittleEndian(into.GetSpan(Length)));

    public override T Decode(ReadOnlySpan<byte> bytes) =>
        bytes.Length == Length
            ? T.ReadLittleEndian(bytes, isUnsigned: T.IsZero(T.MinValue))
            : throw new InvalidDataException($"A number has {Length} bytes, and this has {bytes.Length}.");
}

internal sealed class NothingCodec : Codec<ValueTuple>
{
    internal override bool IsExact => true;

    public override void Encode(ValueTuple value, IBufferWriter<byte> into)
    {
    }

    public override ValueTuple Decode(ReadOnlySpan<byte> bytes) => default;
}

internal sealed class OptionalCodec<TOptional, T>(Codec<T> inner, Func<TOptional, T> unwrap, Func<T, TOptional> wrap) : Codec<TOptional>
{
    public override IEqualityComparer<TOptional>? Comparer => inner.Comparer is { } own
        ? EqualityComparer<TOptional>.Create((one, other) =>
            one is null || other is null ? one is null && other is null : own.Equals(unwrap(one), unwrap(other)))
        : null;

    internal override bool IsExact => inner.IsExact;

    internal override JsonTypeInfo? Contract => inner.Contract;

    public override void Encode(TOptional value, IBufferWriter<byte> into)
    {
        if (WriteTag(value, into))
        {
            inner.Encode(unwrap(value), into);
        }
    }

    public override TOptional Decode(ReadOnlySpan<byte> bytes) => HasValue(bytes) ? wrap(inner.Decode(bytes[1..])) : default!;

    internal override Codec<TOptional> With(Action<JsonTypeInfo> modifier) => new OptionalCodec<TOptional, T>(inner.With(modifier), unwrap, wrap);

    internal override void EncodeCommand(TOptional command, ArrayBufferWriter<byte> into, bool wantsSeal)
    {
        if (WriteTag(command, into))
        {
            inner.EncodeCommand(unwrap(command), into, wantsSeal);
        }
    }

    internal override TOptional DecodeCommand(ReadOnlySpan<byte> bytes) => HasValue(bytes) ? wrap(inner.DecodeCommand(bytes[1..])) : default!;

    internal override List<string> ValuesWithoutAField(TOptional command, ReadOnlySpan<byte> bytes) =>
        HasValue(bytes) ? inner.ValuesWithoutAField(unwrap(command), bytes[1..]) : [];

    internal override TOptional DecodeAnswer(ReadOnlySpan<byte> bytes) => HasValue(bytes) ? wrap(inner.DecodeAnswer(bytes[1..])) : default!;

    private static bool WriteTag(TOptional value, IBufferWriter<byte> into)
    {
        into.Write([value is null ? (byte)0 : (byte)1]);
        return value is not null;
    }

    private static bool HasValue(ReadOnlySpan<byte> bytes) => bytes switch
    {
        [0] => false,
        [1, ..] => true,
        _ => throw new InvalidDataException("An optional value is the byte 0, or begins with 1."),
    };
}
