// Names each value of a command or an answer that its JSON leaves out, so that the start can refuse the program [V7-60].
//
// The check of a write cannot see such a value, because it compares JSON with JSON. The codec must not begin to
// write it either: a member with an earlier release would then apply another command than the others.

using System.Collections;
using System.Reflection;
using System.Runtime.CompilerServices;
using System.Text.Json.Serialization;
using System.Text.Json.Serialization.Metadata;
using Rsl.Records;
using Rsl.Saving;

namespace Rsl;

internal static class Omissions
{
    /// <summary>Returns a sentence with the cure for each such value. A codec without a contract is not judged.</summary>
    internal static List<string> Of(JsonTypeInfo? whole)
    {
        List<string> found = [];
        try
        {
            foreach (JsonTypeInfo contract in whole is null ? [] : Contracts.Within(whole))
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

    private static IEnumerable<string> OfType(JsonTypeInfo contract)
    {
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
        string cure = contract.Kind == JsonTypeInfoKind.Object
            ? "Make it public, or give it [JsonInclude]"
            : "Move it into a record beside the collection";
        return from member in isJudged ? own.SelectMany(ValuesOf) : []
               where !IsMarked(member) && !contract.Properties.Any(property => Covers(contract, property, member))
               select $"{TypeCheck.NameOf(member.DeclaringType!)}.{member.Name} is not in the JSON, so its value would be lost. {cure}. "
                   + "If it is left out on purpose, give it [JsonIgnore].";
    }

    /// <summary>The auto-properties, and the fields that are not private.</summary>
    private static IEnumerable<MemberInfo> ValuesOf(Type type) =>
    [
        .. type.GetProperties(Shape.Declared).Where(IsAutomatic),
        .. type.GetFields(Shape.Declared).Where(field => !field.IsPrivate),
    ];

    /// <summary>A property that has only a getter of its own keeps a computed value in its field.</summary>
    private static bool IsAutomatic(PropertyInfo property) =>
        BackingField(property) is not null && (property.CanWrite || property.GetMethod!.IsDefined(typeof(CompilerGeneratedAttribute)));

    private static FieldInfo? BackingField(PropertyInfo property) =>
        property.DeclaringType!.GetField($"<{property.Name}>k__BackingField", Shape.Declared);

    /// <summary>A RecordState refuses a plain [JsonIgnore] in its data, but saves a value that has the condition WhenWriting.</summary>
    private static bool IsMarked(MemberInfo? member) =>
        member?.GetCustomAttribute<JsonIgnoreAttribute>()?.Condition is JsonIgnoreCondition.Always or JsonIgnoreCondition.WhenWriting
        || (member is PropertyInfo property && IsMarked(BackingField(property)));

    /// <summary>Whether a property of the JSON is the member, overrides it, or is backed by it.</summary>
    private static bool Covers(JsonTypeInfo contract, JsonPropertyInfo property, MemberInfo member)
    {
        var source = (MemberInfo)property.AttributeProvider!;
        if (source.Name == member.Name)
        {
            return property.Get is not null || IsMarked(source);
        }
        // F# ends the name of a backing field with @.
        return member is FieldInfo && source is PropertyInfo accessors && BackingField(accessors) is null && Contracts.IsRead(contract, property)
            && member.Name.Trim('_', '@').Equals(source.Name, StringComparison.OrdinalIgnoreCase);
    }
}
