// Names each value of a command or an answer that its JSON leaves out, so that the start can refuse the program [V7-60].
//
// The check of a write cannot see such a value, because it compares JSON with JSON. The codec must not begin to
// write it either: a member with an earlier release would then apply another command than the others.

using System.Collections;
using System.Reflection;
using System.Runtime.CompilerServices;
using System.Text;
using System.Text.Json.Serialization;
using System.Text.Json.Serialization.Metadata;
using Rsl.Records;
using Rsl.Saving;

namespace Rsl;

internal static class Omissions
{
    /// <summary>Ends the refusal. In a set that exists, the first cure that comes to mind would stop the members with the earlier build.</summary>
    internal const string Advice =
        "For a type that you cannot change, write a JsonConverter. "
        + "[JsonIgnore] changes no bytes. If the state saves the same type, write [JsonIgnore(Condition = JsonIgnoreCondition.WhenWriting)]. "
        + "Any other cure adds a field, so a set that already runs needs an upgrade of the service (see docs/SERVICES.md#upgrade-your-service).";

    private const string BackingSuffix = ">k__BackingField";

    /// <summary>Returns a sentence with the cure for each such value. A codec without a contract is not judged.</summary>
    internal static List<string> Of(JsonTypeInfo? whole)
    {
        List<string> found = [];
        try
        {
            foreach (JsonTypeInfo contract in whole is null ? [] : Contracts.Within(whole, IsPart))
            {
                found.AddRange(OfType(contract));
            }
        }
        catch (Exception error) when (error is InvalidOperationException or NotSupportedException)
        {
            // The serializer refuses a part, so each write with that part fails. A service that never uses it is correct.
        }
        return found;
    }

    /// <summary>A marked property is left out on purpose, with all that is in it. The serializer heeds only the property's own mark.</summary>
    private static bool IsPart(JsonTypeInfo contract, JsonPropertyInfo property) =>
        !HasMark(property.AttributeProvider as MemberInfo, inherit: false) && (Contracts.IsRead(contract, property) || HoldsValue(property));

    /// <summary>A program can change the object in a property that has no setter.</summary>
    private static bool HoldsValue(JsonPropertyInfo property) =>
        property is { Get: not null, AttributeProvider: MemberInfo source } && !IsMarked(source)
        && (source is not PropertyInfo accessors || IsAutomatic(accessors));

    private static IEnumerable<string> OfType(JsonTypeInfo contract)
    {
        if (contract.Kind == JsonTypeInfoKind.Object && contract.Type == typeof(StringBuilder))
        {
            return ["The text of a StringBuilder is not in the JSON, so it would be lost. Use a string."];
        }
        List<Type> own = [];
        Type? platform = contract.Type;
        for (; platform is not null && !Shape.IsOfPlatform(platform); platform = platform.BaseType)
        {
            own.Add(platform);
        }
        bool isJudged = contract.Kind switch
        {
            // A property that a modifier has made may stand for any field. An abstract type is judged in its variants.
            JsonTypeInfoKind.Object => !contract.Type.IsAbstract && contract.Properties.All(one => one.AttributeProvider is MemberInfo),
            // Any other collection keeps its items in fields of its own.
            JsonTypeInfoKind.Enumerable or JsonTypeInfoKind.Dictionary => !contract.Type.IsArray && typeof(IEnumerable).IsAssignableFrom(platform),
            JsonTypeInfoKind.None or _ => false,
        };
        return from member in isJudged ? own.SelectMany(type => ValuesOf(contract, type)) : []
               where !IsMarked(member) && !contract.Properties.Any(property => Covers(contract, property, member))
               select $"{TypeCheck.NameOf(member.DeclaringType!)}.{(member is FieldInfo field ? Shape.NameOf(field) : member.Name)} is not in the JSON, so its value would be lost. {CureOf(contract, member)}";
    }

    private static string CureOf(JsonTypeInfo contract, MemberInfo member)
    {
        const string OnPurpose = "If it is left out on purpose, give it [JsonIgnore].";
        // This comes first, because a view that the JSON includes is decoded as a separate object.
        const string IfDerived = "If it is a view, an index or a cache of what the JSON has, or is left out on purpose, give it [JsonIgnore].";
        return contract.Properties.FirstOrDefault(property => Is(property, member) && IsDroppedAsReadOnly(property)) switch
        {
            _ when contract.Kind != JsonTypeInfoKind.Object => $"Move it into a record beside the collection. {OnPurpose}",
            null when IsCaptured(member) => $"Let this parameter only initialize a public property with a setter, and use that in its place. {OnPurpose}",
            null when member is FieldInfo { IsPrivate: true } field =>
                $"{IfDerived} Otherwise {(field.IsInitOnly ? "remove `readonly`, and " : "")}make it public or give it [JsonInclude].",
            null when member is FieldInfo { IsInitOnly: true } => $"Remove `readonly`, and make it public or give it [JsonInclude]. {OnPurpose}",
            null => $"Make it public, or give it [JsonInclude]. {OnPurpose}",
            { AssociatedParameter: null } =>
                "If it is constant or computed, give it [JsonIgnore]. Otherwise give it a public setter, because the options ignore what is read-only.",
            _ => $"Give it [JsonIgnore(Condition = JsonIgnoreCondition.Never)], because the options ignore what is read-only. {OnPurpose}",
        };
    }

    /// <summary>Whether the compiler has made this field for a parameter of a primary constructor.</summary>
    private static bool IsCaptured(MemberInfo member) => member is FieldInfo && member.Name.EndsWith(">P", StringComparison.Ordinal);

    /// <summary>The properties that evidently hold a value, the fields that are not private, and the private ones that are lost.</summary>
    private static IEnumerable<MemberInfo> ValuesOf(JsonTypeInfo contract, Type type) =>
    [
        .. type.GetProperties(Shape.Declared).Where(property => IsAutomatic(property) || SetsLostField(contract, property)
            || contract.Properties.Any(one => one.AssociatedParameter is not null && Is(one, property))),
        .. type.GetFields(Shape.Declared).Where(field => !field.IsPrivate),
        .. RunsCode(contract) ? [] : PrivateFields.LostBy(contract, type).Where(field => !field.Name.EndsWith(BackingSuffix, StringComparison.Ordinal)),
    ];

    /// <summary>Whether the JSON sets a property with a body, which may reach any private field.</summary>
    private static bool RunsCode(JsonTypeInfo contract) =>
        contract.Properties.Any(one => one.AttributeProvider is PropertyInfo property && Contracts.IsRead(contract, one) && !IsAutomatic(property));

    /// <summary>Whether others can set the property, and the JSON cannot restore the private field that has its name.</summary>
    private static bool SetsLostField(JsonTypeInfo contract, PropertyInfo property) =>
        property.SetMethod is { IsPrivate: false } && !IsMarked(property) && !contract.Properties.Any(one => Covers(contract, one, property))
        && property.DeclaringType!.GetFields(Shape.Declared).Any(field => field.IsPrivate && IsNamedAfter(field, property) && !IsMarked(field)
            && !contract.Properties.Any(one => Is(one, field)) && FieldTrial.IsLost(contract, property, field));

    /// <summary>A property that has only a getter of its own keeps a computed value in its field.</summary>
    private static bool IsAutomatic(PropertyInfo property) =>
        BackingField(property) is not null && (property.CanWrite || property.GetMethod!.IsDefined(typeof(CompilerGeneratedAttribute)));

    private static FieldInfo? BackingField(PropertyInfo property) =>
        property.DeclaringType!.GetField($"<{property.Name}{BackingSuffix}", Shape.Declared);

    private static bool IsMarked(MemberInfo? member) =>
        HasMark(member, inherit: true) || (member is PropertyInfo property && IsMarked(BackingField(property)));

    /// <summary>A RecordState refuses a plain [JsonIgnore] in its data, but saves a value that has the condition WhenWriting.</summary>
    private static bool HasMark(MemberInfo? member, bool inherit) =>
        member?.GetCustomAttribute<JsonIgnoreAttribute>(inherit)?.Condition is JsonIgnoreCondition.Always or JsonIgnoreCondition.WhenWriting;

    /// <summary>Whether a property of the JSON is the member, overrides it, or is backed by it.</summary>
    private static bool Covers(JsonTypeInfo contract, JsonPropertyInfo property, MemberInfo member)
    {
        var source = (MemberInfo)property.AttributeProvider!;
        if (source.Name == member.Name)
        {
            return !Hides(member, source) && ((property.Get is not null && !IsDroppedAsReadOnly(property)) || IsMarked(source));
        }
        return member is FieldInfo && source is PropertyInfo accessors && BackingField(accessors) is null && Contracts.IsRead(contract, property)
            && IsNamedAfter(member, source);
    }

    private static bool Is(JsonPropertyInfo property, MemberInfo member) =>
        property.AttributeProvider is MemberInfo source && source.HasSameMetadataDefinitionAs(member);

    /// <summary>F# ends the name of a backing field with @.</summary>
    private static bool IsNamedAfter(MemberInfo field, MemberInfo property) =>
        field.Name.Trim('_', '@').Equals(property.Name, StringComparison.OrdinalIgnoreCase);

    /// <summary>Whether the member is declared with `new` in a type that inherits the other one.</summary>
    private static bool Hides(MemberInfo member, MemberInfo inherited) =>
        member.DeclaringType!.IsSubclassOf(inherited.DeclaringType!)
        && (member is not PropertyInfo property || property.GetAccessors(nonPublic: true)[0].GetBaseDefinition().DeclaringType == member.DeclaringType);

    /// <summary>The contract does not show this. The options spare a collection, and a value that has a condition of its own.</summary>
    private static bool IsDroppedAsReadOnly(JsonPropertyInfo property) =>
        property is { Set: null, ShouldSerialize: null, AttributeProvider: MemberInfo source } && !source.IsDefined(typeof(JsonIgnoreAttribute))
        && (source is FieldInfo ? property.Options.IgnoreReadOnlyFields : property.Options.IgnoreReadOnlyProperties)
        && (property.CustomConverter is not null
            || property.Options.GetTypeInfo(property.PropertyType).Kind is JsonTypeInfoKind.Object or JsonTypeInfoKind.None);
}
