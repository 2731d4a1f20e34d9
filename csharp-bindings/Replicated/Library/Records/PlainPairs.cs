// Writes the pairs of the usual dictionaries, without the boxing and the reflection that the general way spends on each.

using System.Runtime.CompilerServices;
using System.Text.Json;
using System.Text.Json.Serialization;

namespace Rsl.Records;

/// <summary>Takes the pairs whose key and value are each an int, a long or a string. It gives the same JSON, and cannot read.</summary>
internal sealed class PlainPairs : JsonConverterFactory
{
    private static readonly JsonEncodedText KeyName = JsonEncodedText.Encode("Key");
    private static readonly JsonEncodedText ValueName = JsonEncodedText.Encode("Value");

    internal static bool Takes(Type type) =>
        type.IsGenericType && type.GetGenericTypeDefinition() == typeof(KeyValuePair<,>)
        && type.GenericTypeArguments.All(part => part == typeof(int) || part == typeof(long) || part == typeof(string));

    public override bool CanConvert(Type typeToConvert) => Takes(typeToConvert);

    public override JsonConverter CreateConverter(Type typeToConvert, JsonSerializerOptions options) =>
        (JsonConverter)Activator.CreateInstance(typeof(Typed<,>).MakeGenericType(typeToConvert.GenericTypeArguments))!;

    private static void WriteField<T>(Utf8JsonWriter writer, JsonEncodedText name, T value)
    {
        // A pattern such as `value is int` would box the value until the method is optimised.
        if (typeof(T) == typeof(int))
        {
            writer.WriteNumber(name, Unsafe.As<T, int>(ref value));
        }
        else if (typeof(T) == typeof(long))
        {
            writer.WriteNumber(name, Unsafe.As<T, long>(ref value));
        }
        else if (value is string text)
        {
            writer.WritePropertyName(name);
            ExactStrings.WriteText(writer, text);
        }
        else
        {
            writer.WriteNull(name);
        }
    }

    private sealed class Typed<TKey, TValue> : JsonConverter<KeyValuePair<TKey, TValue>>
    {
        public override KeyValuePair<TKey, TValue> Read(ref Utf8JsonReader reader, Type typeToConvert, JsonSerializerOptions options) =>
            throw new NotSupportedException();

        public override void Write(Utf8JsonWriter writer, KeyValuePair<TKey, TValue> value, JsonSerializerOptions options)
        {
            writer.WriteStartObject();
            WriteField(writer, KeyName, value.Key);
            WriteField(writer, ValueName, value.Value);
            writer.WriteEndObject();
        }
    }
}
