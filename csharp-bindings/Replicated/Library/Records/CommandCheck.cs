// Names each field that gets another value than its stated one when a command lacks it [V7-60].
//
// A load gives a new field the stated value. A member that replays earlier commands instead must get the same
// one, and the digest leaves such a field out. The codec cannot be corrected, because a member with an earlier
// release or with a JsonState would then read the same log differently. The start cannot be refused either,
// because a service that has always had the field never logs a command without it.

using System.Reflection;
using System.Runtime.CompilerServices;
using System.Text.Json;
using System.Text.Json.Serialization;
using System.Text.Json.Serialization.Metadata;
using Rsl.Saving;

namespace Rsl.Records;

/// <summary>A field whose declared default the serializer ignores when a command lacks the field.</summary>
/// <param name="Name">The type and the field, as in the source.</param>
/// <param name="Cure">What makes the serializer use the default.</param>
/// <param name="Key">Its type and its name in JSON. It is null if this build, too, may write a command without the field.</param>
internal sealed record IgnoredDefault(string Name, string Cure, (Type, string)? Key)
{
    internal string Refusal => $"The command lacks {Name}, and JSON would ignore the default value of that field. {Advice}";

    private string Advice =>
        $"{Cure}. If a build with this field has applied such commands already, make the value that they got the default instead.";

    internal string Warning(bool isDemanded) => $"{Name} has a default value that a command without this field does not get, so "
        + $"{(isDemanded ? "this member would stop at such a command" : "a replay may differ from a load")}. {Advice}";
}

internal static class CommandCheck
{
    private const string OfContext =
        "A JsonSerializerContext ignores the initializer of an init-only property, so make that a parameter with a default value";

    private const string OfConstructor =
        "Give the constructor with that default [JsonConstructor], which is [method: JsonConstructor] before a positional record";

    internal static List<IgnoredDefault> IgnoredDefaults(JsonTypeInfo command) => [.. Contracts.Within(command).SelectMany(OfFields)];

    private static IEnumerable<IgnoredDefault> OfFields(JsonTypeInfo contract)
    {
        if (contract.Kind != JsonTypeInfoKind.Object || contract.Type.IsAbstract || Shape.Of(contract.Type) is not ObjectShape shape)
        {
            yield break;
        }
        StatedValues stated = new(shape, isData: false);
        foreach (Field field in shape.Fields)
        {
            if (Cure(contract, shape, stated, field) is string cure)
            {
                yield return new(
                    $"{TypeCheck.NameOf(shape.Type)}.{Shape.NameOf(field.Info)}",
                    cure,
                    PropertyOf(contract, field) is { } property && IsInEveryCommand(property) ? (contract.Type, property.Name) : null);
            }
        }
    }

    /// <summary>Where the serializer leaves out a zero or a null, a command without the field may mean just that.</summary>
    private static bool IsInEveryCommand(JsonPropertyInfo property)
    {
        if (property is { Get: null } or { Set: null, AssociatedParameter: null } or { IsExtensionData: true })
        {
            return false;
        }
        var member = property.AttributeProvider as MemberInfo;
        if (member?.GetCustomAttribute<JsonIgnoreAttribute>() is { } own)
        {
            // The attribute overrides the options. The serializer makes a predicate of it, which a modifier may have replaced.
            return own.Condition == JsonIgnoreCondition.Never
                && (property.ShouldSerialize is null || property.ShouldSerialize.Method.Module == typeof(JsonPropertyInfo).Module);
        }
        JsonSerializerOptions options = property.Options;
        bool canBeNull = !property.PropertyType.IsValueType || Nullable.GetUnderlyingType(property.PropertyType) is not null;
#pragma warning disable SYSLIB0020 // The obsolete option still works.
        bool omitsNull = options.DefaultIgnoreCondition == JsonIgnoreCondition.WhenWritingNull || options.IgnoreNullValues;
#pragma warning restore SYSLIB0020
        bool omitsReadOnly = member is FieldInfo ? options.IgnoreReadOnlyFields : options.IgnoreReadOnlyProperties;
        return property.ShouldSerialize is null && options.DefaultIgnoreCondition != JsonIgnoreCondition.WhenWritingDefault
            && !(canBeNull && omitsNull) && !(property.Set is null && omitsReadOnly);
    }

    private static string? Cure(JsonTypeInfo contract, ObjectShape shape, StatedValues stated, Field field)
    {
        JsonPropertyInfo? property = PropertyOf(contract, field);
        JsonParameterInfo? parameter = property?.AssociatedParameter;
        bool Gives(object? read) => read is not null && Equals(field.Info.GetValue(read), field.Info.GetValue(stated.New()));
        if (property is { IsRequired: true })
        {
            return null;
        }
        if (stated.IsConstructed(field))
        {
            bool isReset = parameter is { IsMemberInitializer: true };
            bool isBypassed = contract.Type.IsValueType && !stated.IsPrimary(contract.ConstructorAttributeProvider);
            return property is null || !(isReset || isBypassed) || !IsEverInitialized(shape, field) ? null : isReset ? OfContext : OfConstructor;
        }
        if (stated.RunsInitializers)
        {
            // The serializer runs them too, but generated code then assigns each init-only property.
            return parameter is not { IsMemberInitializer: true } || Gives(WithDefault(contract, field, parameter)) ? null : OfContext;
        }
        return !stated.HasDefault(field) || Gives(parameter is null ? contract.CreateObject?.Invoke() : WithDefault(contract, field, parameter)) ? null
            : OfConstructor;
    }

    /// <summary>The value may depend on the parameters, so this tries the constructor with two sets of arguments.</summary>
    private static bool IsEverInitialized(ObjectShape shape, Field field)
    {
        object? zero = field.Info.GetValue(RuntimeHelpers.GetUninitializedObject(shape.Type));
        return Enumerable.Range(0, 2).Any(sample => !Equals(field.Info.GetValue(shape.Constructor.Sample(sample)), zero));
    }

    private static JsonPropertyInfo? PropertyOf(JsonTypeInfo contract, Field field)
    {
        JsonPropertyInfo? Find(string name, StringComparison comparison) =>
            contract.Properties.FirstOrDefault(one => string.Equals((one.AttributeProvider as MemberInfo)?.Name, name, comparison));
        string own = Shape.NameOf(field.Info);
        return Find(own, StringComparison.Ordinal) ?? Find(own.TrimStart('_'), StringComparison.OrdinalIgnoreCase);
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
