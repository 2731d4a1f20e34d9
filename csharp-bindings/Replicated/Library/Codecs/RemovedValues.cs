// Takes the values that [RemovedFields] lists out of a command or an answer in JSON [V7-86].

using System.Buffers;
using System.Collections.Concurrent;
using System.Text.Json;
using System.Text.Json.Serialization.Metadata;

namespace Rsl;

/// <summary>The attribute counts only for its own type, so this follows the serializer's contracts through the JSON.</summary>
internal static class RemovedValues
{
    private static readonly ConcurrentDictionary<Type, string[]> Listed = [];

    internal static byte[] Strip(JsonElement json, JsonTypeInfo contract)
    {
        ArrayBufferWriter<byte> bytes = new();
        // The log has this encoder's escapes, and the values are compared as texts.
        using (Utf8JsonWriter writer = new(bytes, new() { Encoder = contract.Options.Encoder }))
        {
            Write(json, contract.Type, contract.Options, writer);
        }
        return bytes.WrittenSpan.ToArray();
    }

    /// <summary>The type is null for a value without a field.</summary>
    private static void Write(JsonElement json, Type? type, JsonSerializerOptions options, Utf8JsonWriter writer)
    {
        if (json.ValueKind is not (JsonValueKind.Object or JsonValueKind.Array) || ContractOf(type, options) is not JsonTypeInfo contract)
        {
            json.WriteTo(writer);
        }
        else if (json.ValueKind == JsonValueKind.Object)
        {
            WriteObject(json, VariantOf(json, contract), writer);
        }
        else
        {
            writer.WriteStartArray();
            foreach (JsonElement item in json.EnumerateArray())
            {
                Write(item, contract.ElementType, options, writer);
            }
            writer.WriteEndArray();
        }
    }

    private static void WriteObject(JsonElement json, JsonTypeInfo contract, Utf8JsonWriter writer)
    {
        JsonSerializerOptions options = contract.Options;
        StringComparer names = options.PropertyNameCaseInsensitive ? StringComparer.OrdinalIgnoreCase : StringComparer.Ordinal;
        string[] removed = Listed.GetOrAdd(contract.Type, static type => [.. RemovedFieldsAttribute.Of(type)]);
        writer.WriteStartObject();
        foreach (JsonProperty entry in json.EnumerateObject())
        {
            string name = entry.Name;
            JsonPropertyInfo? field = contract.Properties.FirstOrDefault(property => names.Equals(property.Name, name));
            bool isRead = field is { Set: not null } or { AssociatedParameter: not null };
            // A list has the names of a checkpoint, to which the codec's naming policy does not apply.
            if (isRead || !removed.Any(one => names.Equals(one, name) || names.Equals(options.PropertyNamingPolicy?.ConvertName(one), name)))
            {
                writer.WritePropertyName(name);
                Write(entry.Value, field?.PropertyType ?? contract.ElementType, options, writer);
            }
        }
        writer.WriteEndObject();
    }

    /// <summary>A type that only a converter of the service can handle may have no valid contract.</summary>
    private static JsonTypeInfo? ContractOf(Type? type, JsonSerializerOptions options)
    {
        try
        {
            return type is not null && options.TryGetTypeInfo(Contracts.StandIn(type), out JsonTypeInfo? contract) ? contract : null;
        }
        catch (Exception error) when (error is InvalidOperationException or NotSupportedException)
        {
            return null;
        }
    }

    private static JsonTypeInfo VariantOf(JsonElement json, JsonTypeInfo contract)
    {
        if (contract.PolymorphismOptions is not { } variants || !json.TryGetProperty(variants.TypeDiscriminatorPropertyName, out JsonElement tag))
        {
            return contract;
        }
        object? given = tag.ValueKind == JsonValueKind.Number && tag.TryGetInt32(out int number) ? number : tag.ToString();
        Type? variant = variants.DerivedTypes.FirstOrDefault(one => given.Equals(one.TypeDiscriminator)).DerivedType;
        return ContractOf(variant, contract.Options) ?? contract;
    }
}
