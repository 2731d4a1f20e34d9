// The JSON of commands and answers.

using System.Buffers;
using System.Text.Encodings.Web;
using System.Text.Json;
using System.Text.Json.Serialization;
using System.Text.Json.Serialization.Metadata;
using Rsl.Comparing;

namespace Rsl;

internal sealed class JsonCodec<T> : Codec<T>
{
    private readonly JsonTypeInfo<T> type;

    /// <summary>
    /// The contract that writes new commands. It is that of the log, and also refuses null where the type allows none. Logged commands are
    /// exempt, because they may lack a newer field.
    /// </summary>
    private readonly JsonTypeInfo<T> newCommandContract;

    /// <summary>
    /// The contract of the commands in the log. It leaves out computed properties, which a member with another clock or culture would
    /// mistake for dropped fields.
    /// </summary>
    private readonly JsonTypeInfo<T> logContract;

    /// <summary>The contract that also reads enums by name, as a later build may write them.</summary>
    private readonly Lazy<JsonTypeInfo<T>> enumNameContract;

    /// <summary>Whether the type contains a stack. The serializer reverses a stack, so another order is then a real difference.</summary>
    private bool hasStack;

    internal JsonCodec(JsonSerializerOptions given, IEqualityComparer<T>? comparer)
    {
        Comparer = comparer;
        IJsonTypeInfoResolver resolver = given.TypeInfoResolver ?? JsonSerializerOptions.Default.TypeInfoResolver!;
        JsonSerializerOptions options = new(given)
        {
            TypeInfoResolver = resolver.WithAddedModifier(RefuseDerivedTypes).WithAddedModifier(NoteStack).WithAddedModifier(Recording.WatchProperties),
            IncludeFields = true,
            RespectNullableAnnotations = false,
            // Other languages need not write the tag of a variant first.
            AllowOutOfOrderMetadataProperties = true,
            Encoder = given.Encoder ?? JavaScriptEncoder.UnsafeRelaxedJsonEscaping,
            Converters = { new StrictStrings(), new UniversalTimes() },
        };
        JsonSerializerOptions lean = new(options) { TypeInfoResolver = options.TypeInfoResolver.WithAddedModifier(LeaveOutUnread) };
        JsonSerializerOptions strict = new(lean) { RespectNullableAnnotations = true };
        lean.MakeReadOnly();
        logContract = (JsonTypeInfo<T>)lean.GetTypeInfo(typeof(T));
        options.MakeReadOnly();
        strict.MakeReadOnly();
        type = (JsonTypeInfo<T>)options.GetTypeInfo(typeof(T));
        enumNameContract = new(() => (JsonTypeInfo<T>)new JsonSerializerOptions(options) { Converters = { new JsonStringEnumConverter() } }.GetTypeInfo(typeof(T)));
        newCommandContract = (JsonTypeInfo<T>)strict.GetTypeInfo(typeof(T));
    }

    public override IEqualityComparer<T>? Comparer { get; }

    internal override JsonTypeInfo Contract => type;

    internal override bool IsExact => (typeof(T) == typeof(bool) || typeof(T) == typeof(int)) && Comparer is null
        && type.Converter.GetType().Assembly == typeof(JsonSerializer).Assembly
        && (type.NumberHandling ?? type.Options.NumberHandling) == JsonNumberHandling.Strict;

    /// <summary>The mark at the end of a command that must be read without losing a field. JSON treats it as white space.</summary>
    private static ReadOnlySpan<byte> Seal => " "u8;

    public override void Encode(T value, IBufferWriter<byte> into) => into.Write(Encoded(Recording.Watch(value, type.Options)));

    public override T Decode(ReadOnlySpan<byte> bytes)
    {
        try
        {
            return JsonSerializer.Deserialize(bytes, type)!;
        }
        catch (JsonException)
        {
            return JsonSerializer.Deserialize(bytes, enumNameContract.Value)!;
        }
    }

    internal override Codec<T> With(Action<JsonTypeInfo> modifier) =>
        new JsonCodec<T>(new(type.Options) { TypeInfoResolver = type.Options.TypeInfoResolver!.WithAddedModifier(modifier) }, Comparer);

    internal override void EncodeCommand(T command, ArrayBufferWriter<byte> into, bool wantsSeal)
    {
        into.Write(JsonSerializer.SerializeToUtf8Bytes(command, newCommandContract));
        into.Write(wantsSeal ? Seal : []);
    }

    internal override T DecodeCommand(ReadOnlySpan<byte> bytes)
    {
        T command = Decode(bytes);
        if (!bytes.EndsWith(Seal) || EncodedOrNull(command) is not byte[] again || bytes[..^Seal.Length].SequenceEqual(again))
        {
            return command;
        }
        // A field that is read and never written is missing too. Unlike a dropped one, it refuses a value that fits no type.
        HashSet<string> lost = JsonScalars.LostKeys(bytes, again, out HashSet<string> kept);
        return lost.Count > 0 && RoundTrip(JsonScalars.WithInvalidValues(bytes, [.. lost.Except(kept)])) is not null
            ? throw new JsonException($"This version does not know the field \"{lost.First()}\" of the command.")
            : command;
    }

    internal override List<string> ValuesWithoutAField(T command, ReadOnlySpan<byte> bytes)
    {
        byte[] kept = EncodedOrNull(command) ?? [];
        return bytes.TrimEnd(Seal).SequenceEqual(kept) ? [] : DroppedValues.Find(bytes.ToArray(), kept, type, RoundTrip);
    }

    /// <summary>Without the real value, only the JSON can show what is written but not read.</summary>
    /// <remarks>A stored answer may come from an earlier build with fewer properties, or from a process with other hash codes.</remarks>
    internal override T DecodeAnswer(ReadOnlySpan<byte> bytes)
    {
        T value = Decode(bytes);
        byte[] again = Encoded(value);
        if (bytes.SequenceEqual(again))
        {
            return value;
        }
        JsonElement written = JsonElement.Parse(bytes);
        JsonElement read = JsonElement.Parse(again);
        // Both sides are rewritten, so that their texts are escaped alike and sort alike.
        JsonElement WithoutRemoved(JsonElement json) => JsonElement.Parse(RemovedValues.Strip(json, type));
        return Difference(written, read) is not null && Difference(WithoutRemoved(written), WithoutRemoved(read)) is string path
            ? throw new JsonException(
                $"${path} of a {typeof(T).Name} does not come back from JSON as it was written. If this build has removed that field, list it in "
                + "[RemovedFields] on its type. Otherwise it needs a public setter, a parameter of the constructor, or the attribute [JsonInclude].")
            : value;
    }

    /// <summary>The serializer writes a derived object as its declared type, without the rest, unless that lists it as derived.</summary>
    private static void RefuseDerivedTypes(JsonTypeInfo declared)
    {
        if (declared.Kind != JsonTypeInfoKind.Object || declared.Type.IsSealed)
        {
            return;
        }
        Action<object>? earlier = declared.OnSerializing;
        declared.OnSerializing = value =>
        {
            if (value.GetType() != declared.Type)
            {
                throw new NotSupportedException(
                    $"A {value.GetType().Name} would be written as a {declared.Type.Name}. "
                    + $"Give {declared.Type.Name} the attribute [JsonDerivedType(typeof({value.GetType().Name}), \"a name\")].");
            }
            earlier?.Invoke(value);
        };
    }

    private static void LeaveOutUnread(JsonTypeInfo declared)
    {
        JsonObjectCreationHandling usual = declared.PreferredPropertyObjectCreationHandling ?? declared.Options.PreferredObjectCreationHandling;
        foreach (JsonPropertyInfo property in declared.Properties)
        {
            bool isFilled = (property.ObjectCreationHandling ?? usual) == JsonObjectCreationHandling.Populate;
            if (property is { Set: null, AssociatedParameter: null, IsExtensionData: false } && !isFilled)
            {
                property.ShouldSerialize = static (_, _) => false;
                // The serializer still runs the getter, which could use up a sequence before that is written.
                property.Order = int.MaxValue;
            }
        }
    }

    /// <summary>Returns the path of the first difference. The order of fields is ignored.</summary>
    private string? Difference(JsonElement written, JsonElement read)
    {
        if (JsonElement.DeepEquals(written, read))
        {
            return null;
        }
        if (written.ValueKind == JsonValueKind.Object && read.ValueKind == JsonValueKind.Object)
        {
            foreach (JsonProperty field in written.EnumerateObject())
            {
                if ((read.TryGetProperty(field.Name, out JsonElement kept) ? Difference(field.Value, kept) : "") is string rest)
                {
                    return $".{field.Name}{rest}";
                }
            }
            return null;
        }
        if (written.ValueKind != JsonValueKind.Array || read.ValueKind != JsonValueKind.Array || written.GetArrayLength() != read.GetArrayLength())
        {
            return "";
        }
        bool AreSame(IEnumerable<JsonElement> some, IEnumerable<JsonElement> others) =>
            some.Zip(others).All(pair => Difference(pair.First, pair.Second) is null);
        static IEnumerable<JsonElement> Sorted(JsonElement list) => list.EnumerateArray().OrderBy(item => item.GetRawText(), StringComparer.Ordinal);
        return AreSame(written.EnumerateArray(), read.EnumerateArray()) || (!hasStack && AreSame(Sorted(written), Sorted(read))) ? null : "";
    }

    private void NoteStack(JsonTypeInfo declared) =>
        hasStack |= declared.Kind == JsonTypeInfoKind.Enumerable && declared.Type.GetMethod("Push", [declared.ElementType!]) is not null;

    /// <summary>Decodes a command, and encodes it again. Returns null if it cannot be decoded.</summary>
    private byte[]? RoundTrip(byte[] bytes)
    {
        try
        {
            return EncodedOrNull(Decode(bytes)) ?? [];
        }
        catch (Exception error) when (error is not OutOfMemoryException)
        {
            return null;
        }
    }

    private byte[] Encoded(T value) => JsonSerializer.SerializeToUtf8Bytes(value, type);

    /// <summary>Returns null if the value cannot be encoded, as with a retired variant that the service can only read.</summary>
    private byte[]? EncodedOrNull(T value)
    {
        try
        {
            return JsonSerializer.SerializeToUtf8Bytes(value, logContract);
        }
        catch (Exception error) when (error is not OutOfMemoryException)
        {
            return null;
        }
    }

    /// <summary>The serializer would give each member a time with an offset in the time zone of its own machine.</summary>
    private sealed class UniversalTimes : JsonConverter<DateTime>
    {
        private static JsonConverter<DateTime> Usual => JsonMetadataServices.DateTimeConverter;

        public override DateTime Read(ref Utf8JsonReader reader, Type typeToConvert, JsonSerializerOptions options) =>
            Universal(reader.GetDateTime());

        public override DateTime ReadAsPropertyName(ref Utf8JsonReader reader, Type typeToConvert, JsonSerializerOptions options) =>
            Universal(Usual.ReadAsPropertyName(ref reader, typeToConvert, options));

        public override void Write(Utf8JsonWriter writer, DateTime value, JsonSerializerOptions options) =>
            writer.WriteStringValue(Checked(value));

        public override void WriteAsPropertyName(Utf8JsonWriter writer, DateTime value, JsonSerializerOptions options) =>
            Usual.WriteAsPropertyName(writer, Checked(value), options);

        private static DateTime Universal(DateTime time) => time.Kind == DateTimeKind.Local ? time.ToUniversalTime() : time;

        private static DateTime Checked(DateTime time) => time.Kind == DateTimeKind.Local
            ? throw new NotSupportedException("A local DateTime differs between machines. Use UTC, or a DateTimeOffset.")
            : time;
    }

    /// <summary>The serializer would put a replacement character in place of half a surrogate pair.</summary>
    private sealed class StrictStrings : JsonConverter<string>
    {
        public override string? Read(ref Utf8JsonReader reader, Type typeToConvert, JsonSerializerOptions options) => reader.GetString();

        public override string ReadAsPropertyName(ref Utf8JsonReader reader, Type typeToConvert, JsonSerializerOptions options) =>
            reader.GetString()!;

        public override void Write(Utf8JsonWriter writer, string value, JsonSerializerOptions options) =>
            writer.WriteStringValue(Checked(value));

        public override void WriteAsPropertyName(Utf8JsonWriter writer, string value, JsonSerializerOptions options) =>
            writer.WritePropertyName(Checked(options.DictionaryKeyPolicy?.ConvertName(value) ?? value));

        private static string Checked(string value)
        {
            _ = StringCodec.Strict.GetByteCount(value);
            return value;
        }
    }
}
