// Has System.Text.Json write and read the data of a RecordState [V7-60].
//
// The serializer sees fields only. A constructor or an accessor could change a saved value, or refuse it.

using System.Reflection;
using System.Runtime.CompilerServices;
using System.Text.Json;
using System.Text.Json.Serialization;
using System.Text.Json.Serialization.Metadata;
using Rsl.Saving;

namespace Rsl.Records;

internal sealed class RecordJson : IJsonTypeInfoResolver
{
    /// <summary>Begins each checkpoint. JsonState never writes it, and reads it as white space.</summary>
    internal const byte Mark = (byte)'\n';

    private readonly DefaultJsonTypeInfoResolver usual = new();
    private readonly JsonSerializerOptions strict;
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
            Converters = { new JsonStringEnumConverter(), new ExactStrings(), new ExactChars(), new ExactDecimals(), new ExactTimes() },
        };
        strict.MakeReadOnly();
    }

    private JsonTypeInfo Contract => strict.GetTypeInfo(table?.SavedAs ?? data);

    public JsonTypeInfo GetTypeInfo(Type type, JsonSerializerOptions options)
    {
        if (Nullable.GetUnderlyingType(type) is not null || Shape.Of(type) is not ObjectShape shape)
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
            AddFields(contract, shape.Fields);
            AddOtherNames(contract);
        }
        return contract;
    }

    internal static IEnumerable<JsonDerivedTypeAttribute> VariantsOf(Type type) =>
        type.GetCustomAttributes<JsonDerivedTypeAttribute>(inherit: false).Where(one => one.TypeDiscriminator is not null);

    /// <summary>Throws if the serializer cannot tell two names apart.</summary>
    internal void CheckNames() => _ = Contract;

    internal void Write(object? value, Stream stream) => JsonSerializer.Serialize(stream, value, Contract);

    /// <summary>Returns the data. If that is a collection, it is the new one with the saved items.</summary>
    internal object? Read(Stream stream, object? fresh)
    {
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
                + "Keep the earlier type of a field, and make a new field a parameter with a default value.",
                error);
        }
    }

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
        contract.Properties.Add(rest);
    }

    private static JsonPropertyInfo PropertyOf(JsonTypeInfo contract, Field field)
    {
        Table? table = Table.Of(field.Info.FieldType);
        JsonPropertyInfo property = contract.CreateJsonPropertyInfo(table?.SavedAs ?? field.Info.FieldType, field.Name);
        property.Get = field.Info.GetValue;
        property.Set = table is null
            ? field.Info.SetValue
            : (owner, saved) => table.Refill(field.Name, field.Info.GetValue(owner)!, saved);
        return property;
    }

    /// <summary>The different default values of the parameters that have the field's name and type.</summary>
    private static object?[] DefaultsOf(FieldInfo field, ParameterInfo[] parameters)
    {
        Type plain = Nullable.GetUnderlyingType(field.FieldType) ?? field.FieldType;
        IEnumerable<object?> values = parameters
            .Where(one => one.HasDefaultValue && one.Name == Shape.NameOf(field) && one.ParameterType == field.FieldType)
            .Select(one => one.DefaultValue);
        // Reflection gives the default of a nullable enum as a number.
        return [.. values.Select(value => plain.IsEnum && value is not null ? Enum.ToObject(plain, value) : value).Distinct()];
    }

    /// <summary>A checkpoint may lack a field only if the program states its value.</summary>
    private void AddFields(JsonTypeInfo contract, Field[] fields)
    {
        Type type = contract.Type;
        // The parameter of a record's own type is that of its copy constructor.
        ParameterInfo[] parameters =
            [.. type.GetConstructors(Shape.Declared).SelectMany(one => one.GetParameters()).Where(one => one.ParameterType != type)];
        bool runsInitializers = type == data || parameters.Length == 0;
        List<(FieldInfo Field, object? Value)> defaults = [];
        foreach (Field field in fields)
        {
            JsonPropertyInfo property = PropertyOf(contract, field);
            if (!runsInitializers && DefaultsOf(field.Info, parameters) is [var value])
            {
                defaults.Add((field.Info, value));
            }
            else
            {
                property.IsRequired = !runsInitializers || field.IsRequired;
            }
            contract.Properties.Add(property);
        }
        contract.CreateObject = () =>
        {
            object made = runsInitializers ? Activator.CreateInstance(type, nonPublic: true)! : RuntimeHelpers.GetUninitializedObject(type);
            foreach ((FieldInfo field, object? value) in defaults)
            {
                field.SetValue(made, value);
            }
            return made;
        };
    }
}
