// The JSON of a ValueMap.

using System.ComponentModel;
using System.Text.Json;
using System.Text.Json.Serialization;
using Rsl.Records;

namespace Rsl;

/// <summary>Writes a <see cref="ValueMap{TKey, TValue}"/> as an object if its key is a simple value, and otherwise as a list of pairs.</summary>
/// <remarks>A JsonSerializerContext must list IReadOnlyDictionary&lt;TKey, TValue&gt; for the first, or KeyValuePair&lt;TKey, TValue&gt;[].</remarks>
[EditorBrowsable(EditorBrowsableState.Never)]
public sealed class ValueMapConverter : JsonConverterFactory
{
    /// <summary>A checkpoint has pairs for any key, because a name in JSON cannot keep every text or number.</summary>
    internal bool AlwaysWritesPairs { get; init; }

    /// <inheritdoc/>
    public override bool CanConvert(Type typeToConvert) => ValueMap.Is(typeToConvert);

    /// <inheritdoc/>
    public override JsonConverter CreateConverter(Type typeToConvert, JsonSerializerOptions options) => (JsonConverter)Activator.CreateInstance(
        typeof(Typed<,>).MakeGenericType(typeToConvert.GenericTypeArguments), [AlwaysWritesPairs || StandIn(typeToConvert).IsArray])!;

    /// <summary>Returns the type that has the same JSON in a command or an answer.</summary>
    internal static Type StandIn(Type map) => TypeCheck.IsScalar(map.GenericTypeArguments[0])
        ? typeof(IReadOnlyDictionary<,>).MakeGenericType(map.GenericTypeArguments)
        : typeof(KeyValuePair<,>).MakeGenericType(map.GenericTypeArguments).MakeArrayType();

    private sealed class Typed<TKey, TValue>(bool writesPairs) : JsonConverter<ValueMap<TKey, TValue>>
        where TKey : notnull
    {
        public override ValueMap<TKey, TValue> Read(ref Utf8JsonReader reader, Type typeToConvert, JsonSerializerOptions options)
        {
            IEnumerable<KeyValuePair<TKey, TValue>>? entries = writesPairs
                ? JsonSerializer.Deserialize<KeyValuePair<TKey, TValue>[]>(ref reader, options)
                : JsonSerializer.Deserialize<IReadOnlyDictionary<TKey, TValue>>(ref reader, options);
            try
            {
                return ValueMap.CreateRange(entries ?? throw new JsonException());
            }
            catch (ArgumentException error)
            {
                throw new JsonException($"A ValueMap cannot hold all its entries: {error.Message}", error);
            }
        }

        public override void Write(Utf8JsonWriter writer, ValueMap<TKey, TValue> value, JsonSerializerOptions options)
        {
            if (writesPairs)
            {
                JsonSerializer.Serialize<KeyValuePair<TKey, TValue>[]>(writer, [.. value], options);
                return;
            }
            JsonSerializer.Serialize<IReadOnlyDictionary<TKey, TValue>>(writer, value, options);
        }
    }
}
