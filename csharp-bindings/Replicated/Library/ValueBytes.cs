// The bytes that a value of a RecordState can hold.

using System.Collections;
using System.ComponentModel;
using System.Runtime.CompilerServices;
using System.Text.Json;
using System.Text.Json.Serialization;

namespace Rsl;

/// <summary>Immutable bytes that are compared by their content.</summary>
/// <remarks>
/// The default value is empty. Its JSON is Base64, so it reads what a byte array or a string with Base64 has written, and has their digest.
/// </remarks>
[CollectionBuilder(typeof(ValueBytes), nameof(Create))]
[JsonConverter(typeof(ValueBytesConverter))]
public readonly struct ValueBytes : IReadOnlyList<byte>, IEquatable<ValueBytes>
{
    private readonly byte[]? bytes;

    internal ValueBytes(byte[] bytes) => this.bytes = bytes;

    /// <inheritdoc/>
    public int Count => Span.Length;

    /// <summary>The bytes, without a copy.</summary>
    public ReadOnlySpan<byte> Span => bytes;

    /// <summary>The bytes, without a copy, for a call that cannot take a span.</summary>
    public ReadOnlyMemory<byte> Memory => bytes;

    /// <inheritdoc/>
    public byte this[int index] => Span[index];

    /// <summary>Whether both have the same bytes.</summary>
    public static bool operator ==(ValueBytes left, ValueBytes right) => left.Equals(right);

    /// <summary>Whether their bytes differ.</summary>
    public static bool operator !=(ValueBytes left, ValueBytes right) => !left.Equals(right);

    /// <summary>Returns a copy of the bytes as a value.</summary>
    public static ValueBytes Create(params ReadOnlySpan<byte> bytes) => new(bytes.ToArray());

    /// <summary>Returns a copy that the caller may change.</summary>
    public byte[] ToArray() => Span.ToArray();

    /// <inheritdoc/>
    public bool Equals(ValueBytes other) => Span.SequenceEqual(other.Span);

    /// <inheritdoc/>
    public override bool Equals(object? obj) => obj is ValueBytes other && Equals(other);

    /// <inheritdoc/>
    public override int GetHashCode()
    {
        HashCode hash = new();
        hash.AddBytes(Span);
        return hash.ToHashCode();
    }

    /// <summary>Returns the bytes as hexadecimal digits.</summary>
    public override string ToString() => Convert.ToHexString(Span);

    /// <inheritdoc/>
    public IEnumerator<byte> GetEnumerator() => ((IEnumerable<byte>)(bytes ?? [])).GetEnumerator();

    IEnumerator IEnumerable.GetEnumerator() => GetEnumerator();
}

/// <summary>Writes <see cref="ValueBytes"/> as Base64.</summary>
[EditorBrowsable(EditorBrowsableState.Never)]
public sealed class ValueBytesConverter : JsonConverter<ValueBytes>
{
    /// <inheritdoc/>
    public override ValueBytes Read(ref Utf8JsonReader reader, Type typeToConvert, JsonSerializerOptions options) => new(reader.GetBytesFromBase64());

    /// <inheritdoc/>
    public override void Write(Utf8JsonWriter writer, ValueBytes value, JsonSerializerOptions options) => writer.WriteBase64StringValue(value.Span);

    /// <inheritdoc/>
    public override ValueBytes ReadAsPropertyName(ref Utf8JsonReader reader, Type typeToConvert, JsonSerializerOptions options) =>
        new(Convert.FromBase64String(reader.GetString()!));

    /// <inheritdoc/>
    public override void WriteAsPropertyName(Utf8JsonWriter writer, ValueBytes value, JsonSerializerOptions options) =>
        writer.WritePropertyName(Convert.ToBase64String(value.Span));
}
