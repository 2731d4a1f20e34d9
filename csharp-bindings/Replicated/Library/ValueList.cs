// The list that a record of a RecordState can hold.

using System.Collections;
using System.ComponentModel;
using System.Runtime.CompilerServices;
using System.Text.Json;
using System.Text.Json.Serialization;

namespace Rsl;

/// <summary>An immutable list that is compared by its items. <c>[.. list, item]</c> adds one.</summary>
/// <remarks>
/// The immutable collections of .NET are compared by reference. Two records that share one are equal before
/// a load, and differ after it. The default value of this type is the empty list, and its JSON is an array.
/// </remarks>
[CollectionBuilder(typeof(ValueList), nameof(ValueList.Create))]
[JsonConverter(typeof(ValueListConverter))]
public readonly struct ValueList<T> : IReadOnlyList<T>, IEquatable<ValueList<T>>
{
    internal ValueList(T[] items) => Items = items;

    /// <inheritdoc/>
    public int Count => Items.Length;

    internal T[] Items => field ?? [];

    /// <inheritdoc/>
    public T this[int index] => Items[index];

    /// <summary>Whether both lists have equal items in the same order.</summary>
    public static bool operator ==(ValueList<T> left, ValueList<T> right) => left.Equals(right);

    /// <summary>Whether the lists differ in an item or in their order.</summary>
    public static bool operator !=(ValueList<T> left, ValueList<T> right) => !left.Equals(right);

    /// <inheritdoc/>
    public bool Equals(ValueList<T> other) => Enumerable.SequenceEqual(Items, other.Items);

    /// <inheritdoc/>
    public override bool Equals(object? obj) => obj is ValueList<T> other && Equals(other);

    /// <inheritdoc/>
    public override int GetHashCode() => Items.Aggregate(0, HashCode.Combine);

    /// <summary>Returns the items in brackets, so that the text of a record shows them.</summary>
    public override string ToString() => $"[{string.Join(", ", Items)}]";

    /// <inheritdoc/>
    public IEnumerator<T> GetEnumerator() => ((IEnumerable<T>)Items).GetEnumerator();

    IEnumerator IEnumerable.GetEnumerator() => GetEnumerator();
}

/// <summary>Makes a <see cref="ValueList{T}"/>.</summary>
public static class ValueList
{
    /// <summary>Returns a list with a copy of the items.</summary>
    public static ValueList<T> Create<T>(params ReadOnlySpan<T> items) => new(items.ToArray());

    /// <inheritdoc cref="Create"/>
    public static ValueList<T> CreateRange<T>(IEnumerable<T> items) => new([.. items]);

    /// <summary>Returns the item type of a ValueList, or null for any other type.</summary>
    internal static Type? ItemOf(Type type) =>
        type.IsGenericType && type.GetGenericTypeDefinition() == typeof(ValueList<>) ? type.GenericTypeArguments[0] : null;
}

/// <summary>Writes a <see cref="ValueList{T}"/> as an array. A JsonSerializerContext must list T[].</summary>
[EditorBrowsable(EditorBrowsableState.Never)]
public sealed class ValueListConverter : JsonConverterFactory
{
    /// <inheritdoc/>
    public override bool CanConvert(Type typeToConvert) => ValueList.ItemOf(typeToConvert) is not null;

    /// <inheritdoc/>
    public override JsonConverter CreateConverter(Type typeToConvert, JsonSerializerOptions options) =>
        typeToConvert == typeof(ValueList<byte>)
            ? new OfBytes()
            : (JsonConverter)Activator.CreateInstance(typeof(Typed<>).MakeGenericType(typeToConvert.GenericTypeArguments))!;

    /// <summary>The serializer would write a byte[] as Base64, which no other list reads.</summary>
    private sealed class OfBytes : JsonConverter<ValueList<byte>>
    {
        public override ValueList<byte> Read(ref Utf8JsonReader reader, Type typeToConvert, JsonSerializerOptions options) =>
            ValueList.CreateRange(JsonElement.ParseValue(ref reader).EnumerateArray()
                .Select(item => item.TryGetByte(out byte value) ? value : throw new JsonException()));

        public override void Write(Utf8JsonWriter writer, ValueList<byte> value, JsonSerializerOptions options)
        {
            writer.WriteStartArray();
            foreach (byte item in value.Items)
            {
                writer.WriteNumberValue(item);
            }
            writer.WriteEndArray();
        }
    }

    private sealed class Typed<T> : JsonConverter<ValueList<T>>
    {
        public override ValueList<T> Read(ref Utf8JsonReader reader, Type typeToConvert, JsonSerializerOptions options) =>
            new(JsonSerializer.Deserialize<T[]>(ref reader, options) ?? throw new JsonException());

        public override void Write(Utf8JsonWriter writer, ValueList<T> value, JsonSerializerOptions options) =>
            JsonSerializer.Serialize(writer, value.Items, options);
    }
}
