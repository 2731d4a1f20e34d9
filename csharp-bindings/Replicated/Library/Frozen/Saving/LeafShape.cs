// A value that System.Text.Json writes as a whole: a number, a text, a time, an enum, or a type with a converter.

using System.Buffers;
using System.Collections.Concurrent;
using System.Globalization;
using System.Numerics;
using System.Reflection;
using System.Text;
using System.Text.Json;
using System.Text.Json.Serialization;
using System.Text.Json.Serialization.Metadata;

namespace Rsl.Saving;

internal sealed class LeafShape : Shape
{
    /// <summary>A converter of the service may use them for the parts of its value, so they are part of the stored format.</summary>
    private static readonly JsonSerializerOptions Options = ReadOnly(new()
    {
        TypeInfoResolver = new DefaultJsonTypeInfoResolver().WithAddedModifier(KeepAllFields),
        IncludeFields = true,
        MaxDepth = 256,
        NumberHandling = JsonNumberHandling.AllowNamedFloatingPointLiterals | JsonNumberHandling.AllowReadingFromString,
        Converters = { new JsonStringEnumConverter(), new BigIntegers() },
    });

    private static readonly ConcurrentDictionary<object, ulong> EnumHashes = [];

    private readonly Typed typed;
    private readonly bool isPlain;
    private readonly object? zero;

    /// <param name="type">Its type.</param>
    /// <param name="converter">The converter of its field, if that has one.</param>
    internal LeafShape(Type type, JsonConverter? converter = null)
        : base(type)
    {
        Type plain = Nullable.GetUnderlyingType(type) ?? type;
        converter = converter is JsonConverterFactory factory ? factory.CreateConverter(factory.CanConvert(type) ? type : plain, Options) : converter;
        IsNullable = !type.IsValueType || plain != type;
        typed = (Typed)Activator.CreateInstance(typeof(Typed<>).MakeGenericType(converter?.Type ?? plain), [converter])!;
        isPlain = converter is null;
        zero = plain.IsValueType && !plain.IsEnum ? Array.CreateInstance(plain, 1).GetValue(0) : null;
    }

    private bool IsNullable { get; }

    internal static bool Fits(Type type) =>
        type.IsEnum || type == typeof(byte[]) || type == typeof(Memory<byte>) || type == typeof(ReadOnlyMemory<byte>)
        || (IsOfPlatform(type)
            ? !type.IsGenericType && !type.IsInterface && IsSimple(type)
            : type.IsDefined(typeof(JsonConverterAttribute), inherit: false)
                || FieldsOf(type).Any(field => field.Owner.IsDefined(typeof(JsonExtensionDataAttribute))));

    /// <summary>Whether a text has no half of a surrogate pair, which the writer would replace.</summary>
    internal static bool IsValidUtf16(ReadOnlySpan<char> text)
    {
        for (int at; (at = text.IndexOfAnyInRange('\uD800', '\uDFFF')) >= 0; text = text[(at + 2)..])
        {
            if (Rune.DecodeFromUtf16(text[at..], out _, out _) != OperationStatus.Done)
            {
                return false;
            }
        }
        return true;
    }

    /// <summary>Returns the JSON of a string that contains an unpaired surrogate.</summary>
    internal static string Escaped(string text) => $"\"{string.Concat(text.Select(unit => $"\\u{(int)unit:x4}"))}\"";

    /// <summary>A field of the type object can hold anything. Without a wrapper, a load gives it a JsonElement.</summary>
    internal override Shape For(object value) => Type != typeof(object) || value is JsonElement ? this : base.For(value);

    internal override void Write(object value, Shape declared, Saver saver)
    {
        if (isPlain && value is string or char && value.ToString() is string text && !IsValidUtf16(text))
        {
            saver.Extend();
            saver.Json?.WriteRawValue(Escaped(text), skipInputValidation: true);
            return;
        }
        switch (isPlain ? value : null)
        {
            case string whole:
                saver.Json?.WriteStringValue(whole);
                break;
            case int or long:
                saver.Json?.WriteNumberValue(value is int small ? small : (long)value);
                break;
            default:
                saver.Json?.WriteRawValue(typed.Encode(value), skipInputValidation: true);
                break;
        }
    }

    internal override object? Read(Loader loader, Place place)
    {
        Tokens tokens = loader.Tokens;
        if (tokens.Current == JsonTokenType.Null && IsNullable)
        {
            return null;
        }
        if (tokens.Current == JsonTokenType.String && isPlain && (Type == typeof(string) || zero is char))
        {
            return zero is char ? char.Parse(tokens.Text()) : tokens.Text();
        }
        ReadOnlySpan<byte> bytes = tokens.WholeValue();
        // A plain object serves as a lock, so the existing one is kept.
        return Type == typeof(object) && place.Made?.GetType() == Type && bytes.SequenceEqual("{}"u8) ? place.Made : typed.Decode(bytes);
    }

    /// <summary>Whether a key of a dictionary can be the name of a member in JSON.</summary>
    internal bool IsName(object key)
    {
        if (key is string or char or int or long or Guid || Type == typeof(object))
        {
            return Type != typeof(object) && (key is not (string or char) || IsValidUtf16(key.ToString()));
        }
        try
        {
            using Utf8JsonWriter trial = new(new ArrayBufferWriter<byte>(), new() { SkipValidation = true });
            typed.WriteName(trial, key);
            return true;
        }
        catch (Exception error) when (error is NotSupportedException or ArgumentException)
        {
            return false;
        }
    }

    internal void WriteName(Utf8JsonWriter json, object key) => typed.WriteName(json, key);

    internal object ReadName(Tokens tokens) => Type == typeof(string) ? tokens.Text() : typed.ReadName([(byte)'{', .. tokens.Bytes, .. ":0}"u8]);

    internal override ulong Hash(object value, Digester digester) => (isPlain ? value : null) switch
    {
        string text => Digester.HashText(text),
        byte[] bytes => Digester.HashBytes(bytes),
        Memory<byte> bytes => Digester.HashBytes(bytes.Span),
        ReadOnlyMemory<byte> bytes => Digester.HashBytes(bytes.Span),
        ValueBytes bytes => Digester.HashBytes(bytes.Span),
        char unit => unit == 0 ? 0 : Digester.HashText([unit]),
        int number => Digester.HashInteger(number),
        long number => Digester.HashInteger(number),
        // Its JSON depends on the time zone of the machine.
        DateTime time => Digester.HashInteger(time.Ticks),
        // The names of flags come in the order of their numbers.
        Enum => EnumHashes.TryGetValue(value, out ulong known) ? known : HashEnum(value),
        JsonElement { ValueKind: JsonValueKind.Undefined } => 0,
        _ => value is not JsonElement && value.Equals(zero) ? 0 : HashJson(JsonElement.Parse(typed.Encode(value), new() { MaxDepth = Options.MaxDepth })),
    };

    private static JsonSerializerOptions ReadOnly(JsonSerializerOptions options)
    {
        options.MakeReadOnly();
        return options;
    }

    private static bool IsSimple(Type type)
    {
        try
        {
            return Options.GetTypeInfo(type) is { Kind: JsonTypeInfoKind.None } info
                && !info.Converter.GetType().Name.StartsWith("Unsupported", StringComparison.Ordinal);
        }
        catch (Exception error) when (error is InvalidOperationException or NotSupportedException or ArgumentException)
        {
            return false;
        }
    }

    /// <summary>Only fields are read and written, because a getter may throw and a setter may do more.</summary>
    private static void KeepAllFields(JsonTypeInfo type)
    {
        if (type.Kind != JsonTypeInfoKind.Object || IsOfPlatform(type.Type))
        {
            return;
        }
        JsonPropertyInfo[] declared = [.. type.Properties];
        type.Properties.Clear();
        foreach ((string name, FieldInfo field, _) in FieldsOf(type.Type))
        {
            JsonPropertyInfo property = declared.FirstOrDefault(property => property.Name == name && property.PropertyType == field.FieldType)
                ?? type.CreateJsonPropertyInfo(field.FieldType, name);
            (property.Get, property.Set) = (field.GetValue, field.SetValue);
            type.Properties.Add(property);
        }
        if (type.CreateObject is null && !type.Type.IsAbstract && Of(type.Type) is ObjectShape { Constructor.TakesOnlyFields: false } shape)
        {
            type.CreateObject = () => shape.Constructor.Sample(1);
        }
    }

    /// <summary>A converter may write a set in any order.</summary>
    private static ulong HashJson(JsonElement json) => json.ValueKind switch
    {
        JsonValueKind.Object => json.EnumerateObject().Aggregate(0UL, (sum, member) =>
            sum + (HashJson(member.Value) is not 0 and var hash ? Digester.Mix(Digester.HashText(member.Name), hash) : 0)),
        JsonValueKind.Array => json.EnumerateArray().Aggregate(0UL, (sum, item) => sum + Digester.Mix(1, HashJson(item))),
        JsonValueKind.String => Digester.HashText(Tokens.Unescaped(json.GetRawText()[1..^1])),
        JsonValueKind.Number => json.TryGetInt64(out long whole) ? Digester.HashInteger(whole) : HashNumber(json.GetRawText()),
        JsonValueKind.True => Digester.HashInteger(1),
        _ => 0,
    };

    /// <summary>A decimal keeps the zeroes at its end.</summary>
    private static ulong HashNumber(string number)
    {
        string shortest = number.Contains('.') && !number.Contains('e', StringComparison.OrdinalIgnoreCase) ? number.TrimEnd('0').TrimEnd('.') : number;
        return long.TryParse(shortest, CultureInfo.InvariantCulture, out long whole) ? Digester.HashInteger(whole) : Digester.HashText(shortest);
    }

    private ulong HashEnum(object value)
    {
        JsonElement json = JsonElement.Parse(typed.Encode(value));
        ulong hash = json.ValueKind != JsonValueKind.String ? HashJson(json)
            : json.GetString()!.Split(", ").Aggregate(0UL, (sum, name) => sum + Digester.HashText(name));
        return Enum.IsDefined(value.GetType(), value) ? EnumHashes[value] = hash : hash;
    }

    private abstract class Typed
    {
        internal abstract byte[] Encode(object value);

        internal abstract object? Decode(ReadOnlySpan<byte> bytes);

        internal abstract void WriteName(Utf8JsonWriter json, object key);

        internal abstract object ReadName(ReadOnlySpan<byte> inObject);
    }

    private sealed class Typed<T>(JsonConverter? converter) : Typed
        where T : notnull
    {
        private JsonTypeInfo<T> Info =>
            field ??= converter is null ? (JsonTypeInfo<T>)Options.GetTypeInfo(typeof(T)) : JsonMetadataServices.CreateValueInfo<T>(Options, converter);

        /// <summary>
        /// The serializer refuses an element with half a surrogate pair. In JSON, only a string can contain the character that marks a
        /// wrapper.
        /// </summary>
        internal override byte[] Encode(object value) => (converter is null ? value : null) switch
        {
            JsonElement { ValueKind: JsonValueKind.Undefined } => [.. "null"u8],
            JsonElement json when json.GetRawText() is string raw && raw.Contains("\\ud", StringComparison.OrdinalIgnoreCase) =>
                Encoding.UTF8.GetBytes(raw.Replace("<", "\\u003C", StringComparison.Ordinal)),
            _ => JsonSerializer.SerializeToUtf8Bytes((T)value, Info),
        };

        internal override object? Decode(ReadOnlySpan<byte> bytes) => JsonSerializer.Deserialize(bytes, Info);

        internal override void WriteName(Utf8JsonWriter json, object key) => ((JsonConverter<T>)Info.Converter).WriteAsPropertyName(json, (T)key, Options);

        internal override object ReadName(ReadOnlySpan<byte> inObject)
        {
            Utf8JsonReader reader = new(inObject);
            _ = reader.Read() && reader.Read();
            return ((JsonConverter<T>)Info.Converter).ReadAsPropertyName(ref reader, typeof(T), Options);
        }
    }

    private sealed class BigIntegers : JsonConverter<BigInteger>
    {
        public override BigInteger Read(ref Utf8JsonReader reader, Type typeToConvert, JsonSerializerOptions options) =>
            BigInteger.Parse(Encoding.UTF8.GetString(reader.ValueSpan), CultureInfo.InvariantCulture);

        public override void Write(Utf8JsonWriter writer, BigInteger value, JsonSerializerOptions options) =>
            writer.WriteRawValue(value.ToString(CultureInfo.InvariantCulture));
    }
}
