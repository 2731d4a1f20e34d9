// The simple values that System.Text.Json alone would not give back as they were.

using System.Buffers;
using System.Text;
using System.Text.Json;
using System.Text.Json.Serialization;
using Rsl.Saving;

namespace Rsl.Records;

/// <summary>Keeps half of a surrogate pair, which remains when a text is cut within an emoji.</summary>
internal sealed class ExactStrings : JsonConverter<string>
{
    public override string Read(ref Utf8JsonReader reader, Type typeToConvert, JsonSerializerOptions options) => ReadText(ref reader);

    public override void Write(Utf8JsonWriter writer, string value, JsonSerializerOptions options) => WriteText(writer, value);

    internal static string ReadText(ref Utf8JsonReader reader) => reader.TokenType == JsonTokenType.String
        ? Tokens.Unescaped(Encoding.UTF8.GetString(reader.HasValueSequence ? reader.ValueSequence.ToArray() : reader.ValueSpan))
        : throw new JsonException();

    internal static void WriteText(Utf8JsonWriter writer, string text)
    {
        if (LeafShape.IsWhole(text))
        {
            writer.WriteStringValue(text);
            return;
        }
        writer.WriteRawValue(LeafShape.Escaped(text), skipInputValidation: true);
    }
}

/// <inheritdoc cref="ExactStrings"/>
internal sealed class ExactChars : JsonConverter<char>
{
    public override char Read(ref Utf8JsonReader reader, Type typeToConvert, JsonSerializerOptions options) =>
        ExactStrings.ReadText(ref reader) is [char unit] ? unit : throw new JsonException();

    public override void Write(Utf8JsonWriter writer, char value, JsonSerializerOptions options) =>
        ExactStrings.WriteText(writer, value.ToString());
}

/// <summary>Keeps a local time, which the serializer would move into the zone of the reader.</summary>
internal sealed class ExactTimes : JsonConverter<DateTime>
{
    public override DateTime Read(ref Utf8JsonReader reader, Type typeToConvert, JsonSerializerOptions options)
    {
        DateTime time = reader.GetDateTime();
        return time.Kind == DateTimeKind.Local ? new(reader.GetDateTimeOffset().Ticks, DateTimeKind.Local) : time;
    }

    public override void Write(Utf8JsonWriter writer, DateTime value, JsonSerializerOptions options) => writer.WriteStringValue(value);
}
