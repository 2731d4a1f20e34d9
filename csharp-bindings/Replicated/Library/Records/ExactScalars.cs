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
        if (LeafShape.IsValidUtf16(text))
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

/// <summary>Keeps the sign of a zero such as -5m + 5m, which decimal.IsNegative shows.</summary>
internal sealed class ExactDecimals : JsonConverter<decimal>
{
    public override decimal Read(ref Utf8JsonReader reader, Type typeToConvert, JsonSerializerOptions options) => reader.GetDecimal();

    public override void Write(Utf8JsonWriter writer, decimal value, JsonSerializerOptions options)
    {
        if (value == 0 && decimal.IsNegative(value))
        {
            writer.WriteRawValue(FormattableString.Invariant($"-{decimal.Abs(value)}"));
            return;
        }
        writer.WriteNumberValue(value);
    }
}

/// <summary>Keeps a local time, which the serializer would move into the zone of the reader.</summary>
internal sealed class ExactTimes : JsonConverter<DateTime>
{
    public override DateTime Read(ref Utf8JsonReader reader, Type typeToConvert, JsonSerializerOptions options)
    {
        DateTime time = reader.GetDateTime();
        long written = time.Kind == DateTimeKind.Local ? reader.GetDateTimeOffset().Ticks : time.Ticks;
        // An hour occurs twice when summer time ends, and only the parsed value knows which one it is in.
        return time.Ticks == written ? time : new(written, DateTimeKind.Local);
    }

    public override void Write(Utf8JsonWriter writer, DateTime value, JsonSerializerOptions options) => writer.WriteStringValue(value);
}
