// Names each field that gets another value than its stated one when a command lacks it [V7-60].
//
// A load gives a new field the stated value. A member that replays earlier commands instead must get the same
// one, and the digest leaves such a field out. The codec cannot be corrected, because a member with an earlier
// release or with a JsonState would then read the same log differently.

using System.Reflection;
using System.Runtime.CompilerServices;
using System.Text.Json.Serialization;
using System.Text.Json.Serialization.Metadata;
using Rsl.Saving;

namespace Rsl.Records;

internal static class CommandCheck
{
    internal static List<string> Refusals(JsonTypeInfo command)
    {
        List<string> refusals = [];
        HashSet<Type> seen = [];
        void Visit(Type type)
        {
            if (!seen.Add(type))
            {
                return;
            }
            if ((Nullable.GetUnderlyingType(type) ?? ValueList.ItemOf(type)) is Type inner)
            {
                Visit(inner);
            }
            else if (command.Options.TryGetTypeInfo(type, out JsonTypeInfo? contract))
            {
                refusals.AddRange(RefusalsOfFields(contract));
                PartsOf(contract).ToList().ForEach(Visit);
            }
        }
        Visit(command.Type);
        return refusals;
    }

    private static IEnumerable<Type> PartsOf(JsonTypeInfo contract) =>
    [
        .. contract.ElementType is Type item ? [item] : Type.EmptyTypes,
        .. contract.PolymorphismOptions?.DerivedTypes.Select(variant => variant.DerivedType) ?? [],
        .. contract.Properties.Where(one => one.CustomConverter is null && IsRead(contract, one)).Select(one => one.PropertyType),
    ];

    private static bool IsRead(JsonTypeInfo contract, JsonPropertyInfo property) =>
        property.Set is not null || property.AssociatedParameter is not null
        || (property.ObjectCreationHandling ?? contract.PreferredPropertyObjectCreationHandling ?? contract.Options.PreferredObjectCreationHandling)
            == JsonObjectCreationHandling.Populate;

    private static IEnumerable<string> RefusalsOfFields(JsonTypeInfo contract)
    {
        if (contract.Kind != JsonTypeInfoKind.Object || contract.Type.IsAbstract || Shape.Of(contract.Type) is not ObjectShape shape)
        {
            yield break;
        }
        StatedValues stated = new(shape, isData: false);
        foreach (Field field in shape.Fields)
        {
            if (Cure(contract, stated, field) is string cure)
            {
                yield return $"{TypeCheck.NameOf(shape.Type)}.{Shape.NameOf(field.Info)} has a default value that a command without "
                    + $"this field does not get. {cure}. If the service has applied such commands already, make the value that they got "
                    + "the default instead.";
            }
        }
    }

    private static string? Cure(JsonTypeInfo contract, StatedValues stated, Field field)
    {
        JsonPropertyInfo? property = PropertyOf(contract, field);
        JsonParameterInfo? parameter = property?.AssociatedParameter;
        bool Gives(object? read) => read is not null && Equals(field.Info.GetValue(read), field.Info.GetValue(stated.New()));
        if (property is { IsRequired: true })
        {
            return null;
        }
        if (stated.RunsInitializers)
        {
            // The serializer runs them too, but generated code then assigns each init-only property.
            return parameter is not { IsMemberInitializer: true } || Gives(WithDefault(contract, field, parameter)) ? null
                : "A JsonSerializerContext ignores the initializer of an init-only property, so make that a parameter with a default value";
        }
        return !stated.HasDefault(field) || Gives(parameter is null ? contract.CreateObject?.Invoke() : WithDefault(contract, field, parameter)) ? null
            : "Give the constructor with that default [JsonConstructor], which is [method: JsonConstructor] before a positional record";
    }

    private static JsonPropertyInfo? PropertyOf(JsonTypeInfo contract, Field field)
    {
        JsonPropertyInfo? Find(StringComparison comparison) => contract.Properties.FirstOrDefault(one =>
            string.Equals((one.AttributeProvider as MemberInfo)?.Name, Shape.NameOf(field.Info), comparison));
        return Find(StringComparison.Ordinal) ?? Find(StringComparison.OrdinalIgnoreCase);
    }

    /// <summary>Makes an object whose field has what the serializer passes for the parameter.</summary>
    private static object WithDefault(JsonTypeInfo contract, Field field, JsonParameterInfo parameter)
    {
        object made = RuntimeHelpers.GetUninitializedObject(contract.Type);
        if (parameter.HasDefaultValue && parameter.ParameterType == field.Info.FieldType)
        {
            field.Info.SetValue(made, parameter.DefaultValue);
        }
        return made;
    }
}
