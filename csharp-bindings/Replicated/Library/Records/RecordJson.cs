// Has System.Text.Json write and read the data of a RecordState [V7-60].
//
// The serializer sees fields only. A constructor or an accessor could change a saved value, or refuse it.

using System.Collections.Concurrent;
using System.Reflection;
using System.Text.Json;
using System.Text.Json.Serialization;
using System.Text.Json.Serialization.Metadata;
using Rsl.Saving;

namespace Rsl.Records;

internal sealed class RecordJson : IJsonTypeInfoResolver
{
    /// <summary>Begins each checkpoint. JsonState never writes it, and reads it as white space.</summary>
    internal const byte Mark = (byte)'\n';

    /// <summary>The check for missing fields in the load on this thread. The serializer passes no context to a contract.</summary>
    [ThreadStatic]
    private static MissingFields? missing;

    /// <summary>The values of the data's own fields, in the copy that this thread writes.</summary>
    [ThreadStatic]
    private static Dictionary<FieldInfo, object?>? copied;

    private readonly ConcurrentDictionary<ObjectShape, StatedValues> stated = [];
    private readonly DefaultJsonTypeInfoResolver usual = new();
    private readonly JsonSerializerOptions strict;
    private readonly JsonSerializerOptions forWriting;
    private readonly Type data;
    private readonly Table? table;

    internal RecordJson(Type data)
    {
        this.data = data;
        table = Table.Of(data);
        strict = new()
        {
            TypeInfoResolver = this,
            NumberHandling = JsonNumberHandling.AllowNamedFloatingPointLiterals,
            MaxDepth = 256,
            Converters =
            {
                new JsonStringEnumConverter(), new ExactStrings(), new ExactChars(), new ExactDecimals(), new ExactTimes(),
                new ValueMapConverter { AlwaysWritesPairs = true },
            },
        };
        strict.MakeReadOnly();
        forWriting = new(strict) { Converters = { new PlainPairs() } };
        forWriting.MakeReadOnly();
    }

    private JsonTypeInfo Contract => strict.GetTypeInfo(table?.SavedAs ?? data);

    public JsonTypeInfo GetTypeInfo(Type type, JsonSerializerOptions options)
    {
        bool hasConverter = options == forWriting && PlainPairs.Takes(type);
        if (hasConverter || Nullable.GetUnderlyingType(type) is not null || Shape.Of(type) is not ObjectShape shape)
        {
            return usual.GetTypeInfo(type, options);
        }
        var contract = JsonTypeInfo.CreateJsonTypeInfo(type, options);
        if (type.IsAbstract)
        {
            AddVariants(contract);
        }
        else
        {
            AddFields(contract, shape);
            AddOtherNames(contract);
        }
        return contract;
    }

    internal static IEnumerable<JsonDerivedTypeAttribute> VariantsOf(Type type) =>
        type.GetCustomAttributes<JsonDerivedTypeAttribute>(inherit: false).Where(one => one.TypeDiscriminator is not null);

    /// <summary>Throws if the serializer cannot tell two names apart.</summary>
    internal void CheckNames() => _ = Contract;

    internal StatedValues StatedBy(ObjectShape shape) =>
        stated.GetOrAdd(shape, static (one, data) => new(one, one.Type == data), data);

    internal void Write(object? value, Stream stream) => JsonSerializer.Serialize(stream, value, forWriting.GetTypeInfo(table?.SavedAs ?? data));

    /// <summary>Returns a function that writes the data as it is now. Only its fields and collections can change.</summary>
    internal Action<Stream> Copy(object? value)
    {
        if (table is not null || data.IsValueType)
        {
            object? copy = CopyOf(data, value);
            return stream => Write(copy, stream);
        }
        Dictionary<FieldInfo, object?> fields = ((ObjectShape)Shape.Of(data)).Fields
            .ToDictionary(field => field.Info, field => CopyOf(field.Info.FieldType, field.Info.GetValue(value)));
        return stream =>
        {
            copied = fields;
            try
            {
                Write(value, stream);
            }
            finally
            {
                copied = null;
            }
        };
    }

    /// <summary>Returns the data. If that is a collection, it is the new one with the saved items.</summary>
    internal object? Read(Stream stream, object? fresh, MissingFields missingFields)
    {
        missing = missingFields;
        try
        {
            object? saved = JsonSerializer.Deserialize(stream, Contract);
            table?.Refill("Data", fresh!, saved);
            return table is null ? saved : fresh;
        }
        catch (JsonException error)
        {
            throw new JsonException(
                $"The checkpoint does not fit this build at {error.Path ?? "$"}: {error.Message} "
                + "Keep the earlier type of a field.",
                error);
        }
        finally
        {
            missing = null;
        }
    }

    private static object? CopyOf(Type type, object? value) => Table.Of(type)?.Copy(value!) ?? value;

    private static void AddVariants(JsonTypeInfo contract)
    {
        string? tagName = contract.Type.GetCustomAttribute<JsonPolymorphicAttribute>(inherit: false)?.TypeDiscriminatorPropertyName;
        contract.PolymorphismOptions = new() { TypeDiscriminatorPropertyName = tagName };
        foreach (JsonDerivedTypeAttribute variant in VariantsOf(contract.Type))
        {
            contract.PolymorphismOptions.DerivedTypes.Add(variant.TypeDiscriminator is int number
                ? new(variant.DerivedType, number)
                : new(variant.DerivedType, (string)variant.TypeDiscriminator!));
        }
    }

    private static void AddOtherNames(JsonTypeInfo contract)
    {
        foreach (string name in RemovedFieldsAttribute.Of(contract.Type))
        {
            // The serializer skips a property without accessors.
            contract.Properties.Add(contract.CreateJsonPropertyInfo(typeof(object), name));
        }
        UnknownValues unknown = new(contract.Type);
        JsonPropertyInfo rest = contract.CreateJsonPropertyInfo(typeof(IDictionary<string, JsonElement>), "<unknown>");
        rest.IsExtensionData = true;
        rest.Get = _ => unknown;
        // Without a setter, the serializer would skip the values.
        rest.Set = static (_, _) => { };
        // It is empty, but the serializer would enumerate it for each object that it writes.
        rest.ShouldSerialize = static (_, _) => false;
        contract.Properties.Add(rest);
    }

    private JsonPropertyInfo PropertyOf(JsonTypeInfo contract, Field field, ThreadLocal<bool[]> isRead, int at)
    {
        Table? table = Table.Of(field.Info.FieldType);
        JsonPropertyInfo property = contract.CreateJsonPropertyInfo(table?.SavedAs ?? field.Info.FieldType, field.Name);
        property.Get = contract.Type == data
            ? owner => copied is null ? field.Info.GetValue(owner) : copied[field.Info]
            : field.Info.GetValue;
        property.Set = (owner, saved) =>
        {
            if (table is null)
            {
                field.Info.SetValue(owner, saved);
            }
            else
            {
                table.Refill(field.Name, field.Info.GetValue(owner)!, saved);
            }
            isRead.Value![at] = true;
        };
        return property;
    }

    private void AddFields(JsonTypeInfo contract, ObjectShape shape)
    {
        // No type contains itself, so a thread reads only one of its objects at a time.
        ThreadLocal<bool[]> isRead = new(() => new bool[shape.Fields.Length]);
        foreach ((int at, Field field) in shape.Fields.Index())
        {
            contract.Properties.Add(PropertyOf(contract, field, isRead, at));
        }
        contract.CreateObject = StatedBy(shape).New;
        contract.OnDeserializing = _ => Array.Clear(isRead.Value!);
        contract.OnDeserialized = loaded =>
        {
            bool[] wasRead = isRead.Value!;
            for (int at = 0; at < shape.Fields.Length; at++)
            {
                if (!wasRead[at])
                {
                    missing!.Complete(shape, loaded, shape.Fields[at]);
                }
            }
        };
    }
}
