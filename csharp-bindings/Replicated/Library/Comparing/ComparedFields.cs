// Chooses the fields of a type that are compared [V7-60].

using System.Reflection;
using System.Text.Json.Serialization;
using Rsl.Saving;

namespace Rsl.Comparing;

internal static class ComparedFields
{
    /// <summary>Returns all fields, also private and inherited ones, except those of a collection of .NET.</summary>
    internal static List<FieldInfo> AllOf(Type owner, out bool derivesFromCollection)
    {
        List<FieldInfo> all = [];
        Type? type = owner;
        for (; type is not null && !CollectionKind.IsOnlyItems(type); type = type.BaseType)
        {
            all.AddRange(type.GetFields(Shape.Declared));
        }
        derivesFromCollection = type is not null;
        return all;
    }

    internal static bool IsLeftOut(FieldInfo field) =>
        Rule.IsSkipped(field.FieldType) || field.IsDefined(typeof(NonSerializedAttribute)) || IsIgnored(field)
        || (!field.IsDefined(typeof(JsonIncludeAttribute)) && IsIgnored(PropertyOf(field)));

    /// <summary>Whether the field is named after a property with [JsonIgnore]. Without a setter, that mark does not cover the field.</summary>
    internal static bool IsBehindIgnored(FieldInfo field) => !field.IsDefined(typeof(JsonIncludeAttribute))
        && Array.Exists(field.DeclaringType!.GetProperties(Shape.Declared), property => IsNamedAfter(field, property) && IsIgnored(property));

    /// <summary>Returns the property for which the compiler has made the field, or one with a setter after which a private field is named.</summary>
    internal static PropertyInfo? PropertyOf(FieldInfo field) => Array.Find(field.DeclaringType!.GetProperties(Shape.Declared), property =>
        field.Name == $"<{property.Name}>k__BackingField" || (property.CanWrite && IsNamedAfter(field, property)));

    private static bool IsNamedAfter(FieldInfo field, PropertyInfo property) =>
        !field.IsPublic && field.Name.Trim('_', '@').Equals(property.Name, StringComparison.OrdinalIgnoreCase);

    /// <summary>A RecordState refuses a plain [JsonIgnore] in its data, but saves a value that has the condition WhenWriting.</summary>
    private static bool IsIgnored(MemberInfo? member) =>
        member?.GetCustomAttribute<JsonIgnoreAttribute>(inherit: false)?.Condition is JsonIgnoreCondition.Always or JsonIgnoreCondition.WhenWriting;
}
